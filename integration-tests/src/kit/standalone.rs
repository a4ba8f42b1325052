//! A node of `seawall standalone`. It chooses its own port, so it needs no slot and can run beside a cluster that has taken all.

use super::{Cli, eventually};
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::ops::Deref;
use std::path::Path;
use std::process::{Child, Command};

/// A single node. It is killed when dropped.
pub struct Standalone {
    process: Child,
    cli: Cli,
}

impl Standalone {
    /// Starts it with its files in `folder` and only these environment variables, and waits until it is ready.
    pub fn start(program: &str, folder: &Path, variables: &[(&str, &str)]) -> Self {
        let mut node = Self::spawn(program, folder, variables, "127.0.0.1:0");
        let address = eventually("the node is ready", || {
            let text = std::fs::read_to_string(folder.join("log")).expect("readable");
            assert_eq!(node.process.try_wait().expect("our child"), None, "{text}");
            let line = text.split_once("  bootstrap  ").and_then(|(_, rest)| rest.split_once('\n'));
            line.map(|(address, _)| address.to_owned()).ok_or(text)
        });
        node.cli = Cli::new(program).with("SEAWALL_BOOTSTRAP", address);
        node
    }

    /// Starts it at this address, without waiting.
    pub fn spawn(program: &str, folder: &Path, variables: &[(&str, &str)], address: &str) -> Self {
        let log = File::create(folder.join("log")).expect("writable");
        let mut command = Command::new(program);
        command.env_clear().envs(variables.iter().copied());
        command.args(["standalone", "--listen", address, "--data-dir"]).arg(folder.join("data"));
        let process = command.stdout(log.try_clone().expect("a descriptor")).stderr(log).spawn().expect("it starts");
        Self { process, cli: Cli::new(program).with("SEAWALL_BOOTSTRAP", address) }
    }

    /// Stops it cleanly (SIGTERM), and checks its exit code.
    pub fn stop(mut self) {
        kill_process(Pid::from_child(&self.process), Signal::TERM).expect("it runs");
        assert!(self.process.wait().expect("our child").success());
    }
}

impl Deref for Standalone {
    type Target = Cli;

    fn deref(&self) -> &Cli {
        &self.cli
    }
}

impl Drop for Standalone {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
