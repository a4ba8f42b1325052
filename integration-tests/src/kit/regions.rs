//! Two clusters that have each other as peers, with a WAN between them that a test can disturb.

use super::sandbox::Sandbox;
use super::{Cli, Options, Slot, TestCluster, eventually};
use deploy::dev::regions::Regions;
use deploy::dev::wan::Conditions;
use std::path::Path;
use std::sync::Arc;

/// Two regions.
pub struct Pair {
    /// The first owner.
    pub east: TestCluster,
    /// The first mirror.
    pub west: TestCluster,
    /// Their folder and their WAN.
    pub regions: Regions,
}

impl Pair {
    /// Starts two clusters, each with one controller and this many brokers. They have no link yet.
    pub fn start(program: &str, brokers: u32) -> Self {
        Self::launch(program, brokers, false)
    }

    /// Starts two clusters with one broker each, TLS, logins and ACLs. Their peers log in as the user `link`, which does not exist yet.
    pub fn secure(program: &str) -> Self {
        Self::launch(program, 1, true)
    }

    fn launch(program: &str, brokers: u32, secure: bool) -> Self {
        let options = Options { controllers: 1, brokers, dcs: 1, secure, ..Options::default() };
        let sandbox = Sandbox::new(program, Slot::beside_others());
        let regions = Regions::new(&sandbox.place).expect("the path is absolute");
        sandbox.on_free_ports(|port_base| {
            regions.create(&options.spec(port_base), Conditions::default()).and_then(|()| regions.start_wan())
        });
        let pair = Self::open(sandbox);
        for region in pair.both() {
            region.spawn(&region.names());
        }
        for region in pair.both() {
            region.finish_first_start();
            region.run_soon(&format!("config set default.replication.factor={brokers}"));
        }
        pair
    }

    /// Lets `seawall dev --layout 2regions` start and link them, with these further options. No other test cluster runs meanwhile.
    /// The returned command line finds them as a user's does: by `-b east` and `-b west`.
    pub fn by_dev(program: &str, options: &[&str]) -> (Self, Cli) {
        let sandbox = Sandbox::new(program, Slot::alone());
        sandbox.run_dev(Path::new(program), &[&["--layout", "2regions", "--no-kafka-port"][..], options].concat());
        let cli = sandbox.cli(Path::new(program));
        (Self::open(sandbox), cli)
    }

    /// Two stopped regions whose files `unpack` puts into the given folder.
    pub fn stored(program: &str, unpack: impl FnOnce(&Path)) -> Self {
        let sandbox = Sandbox::new(program, Slot::alone());
        unpack(sandbox.place.root());
        Self::open(sandbox)
    }

    fn open(sandbox: Sandbox) -> Self {
        let regions = Regions::new(&sandbox.place).expect("the path is absolute");
        let sandbox = Arc::new(sandbox);
        let [east, west] = regions.clusters().clone().map(|cluster| TestCluster::open(cluster, sandbox.clone()));
        Self { east, west, regions }
    }

    /// East, then west.
    pub fn both(&self) -> [&TestCluster; 2] {
        [&self.east, &self.west]
    }

    /// The addresses of both clusters, for clients that follow a link.
    pub fn bootstrap(&self) -> String {
        format!("{},{}", self.east.bootstrap(), self.west.bootstrap())
    }

    /// The folder with all files of both regions.
    pub fn root(&self) -> &Path {
        self.regions.root()
    }

    /// Changes the WAN.
    pub fn set_wan(&self, conditions: Conditions) {
        self.regions.set_conditions(conditions).unwrap_or_else(|error| panic!("{error}"));
    }

    /// Lets nothing through the WAN.
    pub fn cut(&self) {
        self.set_wan(Conditions { is_cut: true, ..Conditions::default() });
    }

    /// Lets everything through the WAN at once.
    pub fn heal(&self) {
        self.set_wan(Conditions::default());
    }

    /// Waits until both have the same records in a topic, at the same offsets and with the same timestamps. Returns how many.
    pub fn await_equal(&self, topic: &str) -> usize {
        eventually(&format!("both regions have the same {topic}"), || {
            let (east, west) = (self.east.records(topic)?, self.west.records(topic)?);
            let first = east.iter().zip(&west).find(|(ours, theirs)| ours != theirs);
            if east == west {
                Ok(east.len())
            } else {
                Err(format!("{} and {} records; {first:?}", east.len(), west.len()))
            }
        })
    }
}
