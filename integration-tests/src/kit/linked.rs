//! Two small clusters of real processes that have each other as peers, with a WAN between them that a test can cut. They have no link yet.
//!
//! Commands are given as lines, as an operator would type them. Waits check what the command line shows, not the nodes' insides.

use crate::kit::cluster::{TestCluster, new_folder};
use crate::kit::slots::Slot;
use crate::kit::wait::{PATIENCE, eventually};
use deploy::dev::cluster::{Cluster, DevError};
use deploy::dev::layout::Spec;
use deploy::dev::regions::Regions;
use deploy::dev::secure;
use deploy::dev::wan::Conditions;
use serde_json::Value;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::process::Output;

/// Ports that both regions need.
const PORT_STEP: u16 = 400;

/// The name of the link that the methods of [`Region`] are about.
pub const LINK: &str = "dr";

/// Creates that link in `west`, for everything that begins with `shop.`.
pub const CREATE: &str = "link create dr --peer east --topics shop.* --groups shop.* --transactional-ids shop.*";

/// Two regions. They are removed when dropped.
pub struct Pair {
    /// The first owner.
    pub east: Region,
    /// The first mirror.
    pub west: Region,
    /// It comes after the regions, which print their logs when a test fails.
    ground: Ground,
}

struct Ground {
    regions: Regions,
    folder: tempfile::TempDir,
    slot: Slot,
}

impl Drop for Ground {
    fn drop(&mut self) {
        if std::thread::panicking() && std::env::var_os("SEAWALL_TEST_KEEP").is_some() {
            // The WAN ends when its conditions are gone.
            let _ = std::fs::remove_file(self.regions.root().join("wan.json"));
            self.folder.disable_cleanup(true);
            eprintln!("kept {}", self.folder.path().display());
        } else if let Err(error) = self.regions.purge() {
            eprintln!("cannot remove the regions: {error}");
        }
    }
}

impl Ground {
    fn new(program: &str, brokers: u32, secure: bool) -> Self {
        let (slot, folder) = (Slot::beside_others(), new_folder());
        let place = Cluster::new(&folder.path().join("regions"), Path::new(program)).expect("the path is absolute");
        let ground = Self { regions: Regions::new(&place).expect("the path is absolute"), folder, slot };
        let ports = &ground.slot.ports;
        for port_base in (ports.start..ports.end - PORT_STEP).step_by(usize::from(PORT_STEP)) {
            let spec = Spec {
                controllers: 1,
                brokers,
                dcs: 1,
                layout: None,
                port_base,
                settings: Vec::new(),
                tls: secure,
                secure,
            };
            match ground.regions.create(&spec, Conditions::default()).and_then(|()| ground.regions.start_wan()) {
                Ok(()) => return ground,
                Err(DevError::PortTaken { .. }) => ground.regions.purge().expect("the test's own folder"),
                Err(error) => panic!("cannot lay out the regions: {error}"),
            }
        }
        panic!("no {PORT_STEP} free ports in a row in {ports:?}");
    }
}

impl Pair {
    /// Starts two clusters, each with one controller and this many brokers.
    ///
    /// # Panics
    /// When a node does not start.
    pub fn start(program: &str, brokers: u32) -> Self {
        Self::launch(program, brokers, false)
    }

    /// Starts two clusters with one broker each, TLS, logins and ACLs. Their peers log in as the user `link`, which does not exist yet.
    ///
    /// # Panics
    /// When a node does not start.
    pub fn secure(program: &str) -> Self {
        Self::launch(program, 1, true)
    }

    fn launch(program: &str, brokers: u32, is_secure: bool) -> Self {
        let ground = Ground::new(program, brokers, is_secure);
        let [east, west] = ground.regions.clusters().each_ref().map(Region::of);
        let pair = Self { east, west, ground };
        for region in pair.both() {
            region.cluster.start(&region.names()).unwrap_or_else(|error| panic!("{error}"));
        }
        for region in pair.both() {
            region.cluster.wait_ready(&region.names(), PATIENCE, |_| ()).unwrap_or_else(|error| panic!("{error}"));
            if is_secure {
                let runtime = tokio::runtime::Runtime::new().expect("a runtime starts");
                runtime.block_on(secure::set_up(region.cluster.root(), region.nodes())).expect("users can be created");
            }
            region.run_soon(&format!("config set default.replication.factor={brokers}"));
        }
        pair
    }

    /// East, then west.
    pub fn both(&self) -> [&Region; 2] {
        [&self.east, &self.west]
    }

    /// The addresses of both clusters, for clients that follow a link.
    pub fn bootstrap(&self) -> String {
        format!("{},{}", self.east.bootstrap(), self.west.bootstrap())
    }

    /// The folder with all files of both regions.
    pub fn root(&self) -> &Path {
        self.ground.regions.root()
    }

    /// Changes the WAN.
    ///
    /// # Panics
    /// When it does not run.
    pub fn set_wan(&self, conditions: Conditions) {
        self.ground.regions.set_conditions(conditions).unwrap_or_else(|error| panic!("{error}"));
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

/// One of the two clusters.
pub struct Region(TestCluster);

impl Deref for Region {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn said(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// The kinds of a list of findings or problems.
fn kinds(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(|item| item["kind"].as_str())
}

impl Region {
    /// A cluster that has been created elsewhere. The caller holds its slot.
    pub fn of(cluster: &Cluster) -> Self {
        Self(TestCluster::of_region(cluster))
    }

    /// Runs a command, and returns its stdout.
    ///
    /// # Errors
    /// All that it printed, if it fails.
    pub fn try_run(&self, line: &str) -> Result<String, String> {
        let output = self.cli(&words(line));
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(said(&output))
        }
    }

    /// Runs a command, which must succeed.
    pub fn run(&self, line: &str) -> String {
        self.cli_ok(&words(line))
    }

    /// Repeats a command until it succeeds.
    pub fn run_soon(&self, line: &str) -> String {
        eventually(&format!("`{line}` succeeds"), || self.try_run(line))
    }

    /// Runs a command, which must succeed, with `-o json`.
    pub fn report(&self, line: &str) -> Value {
        self.json(&words(line))
    }

    /// Runs a command, which must fail and name each of these causes.
    ///
    /// # Panics
    /// When it does not.
    #[track_caller]
    pub fn refuses(&self, line: &str, causes: &[&str]) {
        let text = self.try_run(line).expect_err(line);
        assert!(causes.iter().all(|cause| text.contains(cause)), "`{line}` does not name {causes:?}: {text}");
    }

    /// Waits until a command prints JSON for which `holds` is true, whatever its exit code, and returns that.
    pub fn await_report(&self, line: &str, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(&format!("`{line}` shows that {what}"), || {
            let output = self.cli(&words(&format!("{line} -o json")));
            serde_json::from_slice(&output.stdout).ok().filter(|report| holds(report)).ok_or_else(|| said(&output))
        })
    }

    /// Waits until `link describe` shows something.
    pub fn await_link(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        self.await_report(&format!("link describe {LINK}"), what, holds)
    }

    /// Waits until the link is in this state.
    pub fn await_state(&self, state: &str) -> Value {
        self.await_link(&format!("it is {state}"), |link| link["state"] == state)
    }

    /// Waits until this mirror has stored a cut with this many topics, all of them complete, and knows of no lag.
    pub fn await_caught_up(&self, topics: usize) -> Value {
        self.await_link(&format!("{topics} topics have caught up"), |link| {
            let complete = link["topics"].as_array().into_iter().flatten().filter(|topic| topic["complete"] == true);
            let is_recent = link["rpo_seconds"].as_f64().is_some_and(|rpo| rpo < 3.0);
            link["state"] == "mirroring" && complete.count() == topics && link["lag_records"] == 0 && is_recent
        })
    }

    /// Waits until health has a finding of this kind, and returns it.
    pub fn await_finding(&self, kind: &str) -> Value {
        let health =
            self.await_report("cluster health", kind, |health| kinds(&health["findings"]).any(|found| found == kind));
        health["findings"]
            .as_array()
            .into_iter()
            .flatten()
            .find(|finding| finding["kind"] == kind)
            .cloned()
            .unwrap_or_default()
    }

    /// Waits until health shows the link in this state, and has no finding about any link.
    pub fn await_sound(&self, state: &str) {
        self.await_report("cluster health", &format!("the link is {state} and sound"), |health| {
            let mut links = health["links"].as_array().into_iter().flatten();
            links.any(|link| link["name"] == LINK && link["state"] == state)
                && !kinds(&health["findings"]).any(|kind| kind.starts_with("link-"))
        });
    }

    /// Makes this mirror the owner, as soon as a dry run allows it, and returns the report.
    pub fn switch_over(&self) -> Value {
        self.run_soon(&format!("link switchover {LINK} --dry-run"));
        self.report(&format!("link switchover {LINK} --yes"))
    }

    /// Tries for a second to write a line.
    ///
    /// # Errors
    /// All that the command printed, if the line was not acknowledged.
    pub fn try_write(&self, topic: &str, line: &str) -> Result<(), String> {
        let arguments = ["produce", topic, "-X", "delivery.timeout.ms=1000", "-X", "request.timeout.ms=900"];
        let output = self.cli_with(&arguments, format!("{line}\n").as_bytes());
        if output.status.success() { Ok(()) } else { Err(said(&output)) }
    }

    /// Every record of a topic with its partition, offset, timestamp, key and value, sorted.
    ///
    /// # Errors
    /// The topic cannot be read.
    pub fn records(&self, topic: &str) -> Result<Vec<String>, String> {
        let text = self.try_run(&format!("consume {topic} --from earliest --until-end --format %p/%o/%d/%k=%v\\n"))?;
        let mut records: Vec<String> = text.lines().map(str::to_owned).collect();
        records.sort_unstable();
        Ok(records)
    }

    /// The numbers that readers of committed records find in a topic, in order.
    ///
    /// # Panics
    /// When there is another line, or reading fails.
    pub fn committed(&self, topic: &str) -> Vec<u64> {
        let text = self.run(&format!("consume {topic} --from earliest --until-end --committed"));
        let mut numbers: Vec<u64> = text.lines().map(|line| line.parse().expect("only numbers were written")).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Starts all nodes again, and waits until they are ready.
    pub fn start_all(&self) {
        self.start_nodes(&self.names());
    }

    /// The file with the password that this cluster logs in with at its peer.
    pub fn link_password_file(&self) -> PathBuf {
        secure::login(self.cluster.root()).password_file.with_file_name("link.password")
    }
}
