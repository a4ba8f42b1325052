//! The two regions of `seawall dev --layout 2regions` for one test, in a temporary folder and on free ports. They are removed when dropped.

use crate::kit::cluster::new_folder;
use crate::kit::command::seawall;
use crate::kit::slots::Slot;
use deploy::dev::cluster::Cluster;
use deploy::dev::regions::Regions;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// Ports that both regions need.
const PORT_STEP: u16 = 400;

/// Two linked clusters of real processes.
pub struct TestRegions {
    /// For commands on their nodes.
    pub regions: Regions,
    program: PathBuf,
    folder: tempfile::TempDir,
    slot: Slot,
}

impl TestRegions {
    /// Starts them with these further options of `seawall dev`. No other test cluster runs meanwhile.
    ///
    /// # Panics
    /// When they do not start.
    pub fn start(program: &str, options: &[&str]) -> Self {
        let (slot, folder) = (Slot::alone(), new_folder());
        let place = Cluster::new(&folder.path().join("regions"), Path::new(program)).expect("the path is absolute");
        let regions = Regions::new(&place).expect("the path is absolute");
        let made = Self { regions, program: program.into(), folder, slot };
        for port_base in made.slot.ports.clone().step_by(usize::from(PORT_STEP)) {
            let mut command =
                made.command(&format!("dev --layout 2regions --detach --no-kafka-port --port-base {port_base}"));
            let output = command.args(options).arg("--data-dir").arg(place.root()).output().expect("the program runs");
            if output.status.success() {
                return made;
            }
            let said = String::from_utf8_lossy(&output.stderr);
            assert!(said.contains("is taken"), "{said}");
            made.regions.purge().expect("the test's own folder");
        }
        panic!("no {PORT_STEP} free ports in a row in {:?}", made.slot.ports);
    }

    /// The program with the words of this line as arguments. It finds these regions, and does not touch the user's own record of a cluster.
    pub fn command(&self, line: &str) -> Command {
        let mut command = seawall(&self.program);
        command
            .args(line.split(' '))
            .env("XDG_STATE_HOME", self.folder.path())
            .env("XDG_DATA_HOME", self.folder.path());
        command
    }

    /// Runs a command, and returns its stdout.
    ///
    /// # Panics
    /// When it fails.
    pub fn run(&self, line: &str) -> String {
        let Output { status, stdout, stderr } = self.command(line).output().expect("the program runs");
        let stdout = String::from_utf8_lossy(&stdout).into_owned();
        assert!(status.success(), "seawall {line}: {status}\n{stdout}{}", String::from_utf8_lossy(&stderr));
        stdout
    }
}

impl Drop for TestRegions {
    fn drop(&mut self) {
        if let Err(error) = self.regions.purge() {
            eprintln!("cannot remove the regions: {error}");
        }
    }
}
