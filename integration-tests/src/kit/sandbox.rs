//! The temporary folder and the ports of a cluster, or of two regions. What `seawall dev` has there is purged when this is dropped.

use super::watchdog::Watchdog;
use super::{Cli, Slot};
use deploy::dev::cluster::{Cluster, DevError};
use deploy::dev::regions::Regions;
use std::path::Path;

/// Ports that a test may need: enough for two regions, or for nine controllers and two dozen brokers.
const PORTS_NEEDED: u16 = 400;

/// With less free space, health reports that a disk is almost full, and tests would only time out.
const FREE_PERCENT_MIN: u64 = 10;

pub(super) struct Sandbox {
    /// The `--data-dir` of `seawall dev`, and the program of its nodes.
    pub(super) place: Cluster,
    /// Whether the files stay even if the test does not panic.
    pub(super) keep: bool,
    folder: tempfile::TempDir,
    slot: Slot,
    _watchdog: Watchdog,
}

impl Sandbox {
    pub(super) fn new(program: &str, slot: Slot) -> Self {
        let folder =
            tempfile::Builder::new().prefix("seawall-test-").tempdir().expect("a temporary folder can be made");
        let disk = rustix::fs::statvfs(folder.path()).expect("the disk tells its size");
        let free_percent = disk.f_bavail * 100 / (disk.f_blocks - disk.f_bfree + disk.f_bavail).max(1);
        assert!(
            free_percent >= FREE_PERCENT_MIN,
            "the disk of {} has {free_percent} % free, and tests of clusters need {FREE_PERCENT_MIN} %: make room, or set TMPDIR",
            folder.path().display()
        );
        let place = Cluster::new(&folder.path().join("cluster"), Path::new(program)).expect("the path is absolute");
        Self { _watchdog: Watchdog::start(program, place.root()), place, keep: false, folder, slot }
    }

    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Calls `create` with one port base after the other, as long as it finds a port taken.
    pub(super) fn on_free_ports<T, E: ToString>(&self, create: impl Fn(u16) -> Result<T, E>) {
        let ports = &self.slot.ports;
        for port_base in (ports.start..=ports.end - PORTS_NEEDED).step_by(100) {
            let Err(why) = create(port_base).map_err(|error| error.to_string()) else { return };
            assert!(why.contains("is taken"), "cannot create a cluster: {why}");
            self.purge();
        }
        panic!("no {PORTS_NEEDED} free ports in a row in {ports:?}");
    }

    /// Runs `seawall dev` with these further options.
    pub(super) fn run_dev(&self, program: &Path, options: &[&str]) {
        let root = self.place.root().to_string_lossy();
        self.on_free_ports(|port_base| {
            let port_base = port_base.to_string();
            let usual = ["dev", "--detach", "--port-base", &port_base, "--data-dir", &root];
            self.cli(program).try_run(&[&usual[..], options].concat())
        });
    }

    /// A command line that finds what [`Self::run_dev`] has started, and never the user's own dev cluster.
    pub(super) fn cli(&self, program: &Path) -> Cli {
        Cli::new(program).with("XDG_STATE_HOME", self.folder()).with("XDG_DATA_HOME", self.folder())
    }

    pub(super) fn is_kept(&self) -> bool {
        self.keep || (std::thread::panicking() && std::env::var_os("SEAWALL_TEST_KEEP").is_some())
    }

    fn purge(&self) {
        match Regions::at(&self.place).map_or_else(|| self.place.purge(), |regions| regions.purge()) {
            Ok(()) | Err(DevError::NoCluster(_)) => {}
            Err(error) => eprintln!("cannot purge {}: {error}", self.place.root().display()),
        }
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if !self.is_kept() {
            return self.purge();
        }
        // The WAN between two regions ends when its conditions are gone.
        let _ = std::fs::remove_file(self.place.root().join("wan.json"));
        self.folder.disable_cleanup(true);
        if !self.keep {
            eprintln!("kept {}", self.folder().display());
        }
    }
}
