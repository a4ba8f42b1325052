//! The processes: a controller and a broker in each data centre, each in its own namespace, with configuration files as
//! users write them.

use super::Failure;
use super::net::{CLIENTS, DCS, Net, address};
use crate::chaos::applications::INPUT;
use crate::chaos::history::Watched;
use crate::kit::command::sh;
use crate::kit::wait::{eventually, within_patience};
use deploy::dev::layout::{NodeName, Role};
use deploy::dev::process::{self, ProcessId, ProcessState, Signal};
use deploy::http;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// Port for clients, and of controllers for other nodes.
const PORT: u16 = 9_092;

/// Port of brokers for other nodes.
const INTERNAL_PORT: u16 = 9_093;

/// Port for metrics and health.
const METRICS_PORT: u16 = 9_094;

/// The last part of a node's address, by the first letter of its namespace.
pub const SLOTS: [(&str, u32); 2] = [("c", 1), ("b", 2)];

/// A topic of which no record may be lost.
pub const CHECKED: Watched = Watched { topic: "checked", partitions: 6, retention: false };

/// A topic whose oldest records a client deletes.
pub const CUT: Watched = Watched { topic: "cut", partitions: 2, retention: false };

/// The topics that are judged.
pub const TOPICS: [Watched; 3] = [CHECKED, CUT, INPUT];

/// The cluster under test.
#[derive(Debug)]
pub struct Nodes {
    net: Net,
    program: PathBuf,
    folder: PathBuf,
    cluster_id: Uuid,
    processes: BTreeMap<NodeName, ProcessId>,
}

/// The namespace of a node.
pub fn namespace_of(node: NodeName) -> String {
    match node.role {
        Role::Controller => format!("c{}", node.id),
        Role::Broker => format!("b{}", node.id),
    }
}

/// The address of a node, without port. Node N is in data centre N.
pub fn address_of(node: NodeName) -> String {
    address(node.id, if node.role == Role::Controller { 1 } else { 2 })
}

/// Every node, controllers first.
pub fn all() -> Vec<NodeName> {
    (1..=DCS).map(NodeName::controller).chain((1..=DCS).map(NodeName::broker)).collect()
}

/// The brokers' addresses for clients.
pub fn bootstrap() -> String {
    (1..=DCS).map(|dc| format!("{}:{PORT}", address_of(NodeName::broker(dc)))).collect::<Vec<_>>().join(",")
}

/// The controllers' addresses.
pub fn controllers() -> Vec<String> {
    (1..=DCS).map(|dc| format!("{}:{PORT}", address_of(NodeName::controller(dc)))).collect()
}

impl Nodes {
    /// Writes configuration files and formats data directories. `settings` are added to each file.
    ///
    /// # Errors
    /// A file cannot be written, or the program refuses to format.
    pub fn format(net: Net, program: &Path, folder: &Path, settings: &[&str]) -> Result<Self, Failure> {
        let cluster_id = Uuid::new_v4();
        let directories: Vec<Uuid> = (1..=DCS).map(|_| Uuid::new_v4()).collect();
        let voter = |(dc, directory): (u32, &Uuid)| {
            let at = address_of(NodeName::controller(dc));
            format!("\"{dc}@{at}:{PORT}@local/dc{dc}/r1#{directory}\"")
        };
        let voters = (1..=DCS).zip(&directories).map(voter).collect::<Vec<_>>().join(", ");
        let nodes = Self {
            net,
            program: program.to_path_buf(),
            folder: folder.to_path_buf(),
            cluster_id,
            processes: BTreeMap::new(),
        };
        for node in all() {
            let home = folder.join(node.to_string());
            std::fs::create_dir_all(&home).map_err(|error| format!("{}: {error}", home.display()))?;
            let text = nodes.config(node, &voters, settings);
            let file = home.join("node.toml");
            std::fs::write(&file, text).map_err(|error| format!("{}: {error}", file.display()))?;
            let (role, id) = (node.role.to_string(), cluster_id.to_string());
            let (file, program) = (file.to_string_lossy().into_owned(), program.to_string_lossy().into_owned());
            let directory = directories[node.id as usize - 1].to_string();
            let mut arguments = vec!["format", &role, "--config", &file, "--cluster-id", &id];
            if node.role == Role::Controller {
                arguments.extend(["--directory-id", &directory]);
            }
            sh(&program, &arguments)?;
        }
        Ok(nodes)
    }

    fn config(&self, node: NodeName, voters: &str, settings: &[&str]) -> String {
        let at = address_of(node);
        let mut lines = vec![
            format!("\"node.id\" = {}", node.id),
            format!("\"node.locality\" = \"local/dc{}/r1\"", node.id),
            format!("\"data.dir\" = {:?}", self.data_dir(node).to_string_lossy()),
            format!("\"metrics.listen\" = \"{at}:{METRICS_PORT}\""),
        ];
        match node.role {
            Role::Controller => {
                lines.push(format!("\"listen\" = \"{at}:{PORT}\"\n\"advertise\" = \"{at}:{PORT}\""));
                lines.push(format!("\"voters\" = [{voters}]"));
            }
            Role::Broker => {
                for (name, port) in [("client", PORT), ("internal", INTERNAL_PORT)] {
                    lines.push(format!("\"{name}.listen\" = \"{at}:{port}\"\n\"{name}.advertise\" = \"{at}:{port}\""));
                }
                let controllers = controllers().iter().map(|at| format!("{at:?}")).collect::<Vec<_>>().join(", ");
                lines.push(format!("\"controllers\" = [{controllers}]"));
            }
        }
        lines.extend(settings.iter().map(|line| (*line).to_owned()));
        lines.join("\n") + "\n"
    }

    /// The network.
    pub fn net(&self) -> &Net {
        &self.net
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> Uuid {
        self.cluster_id
    }

    /// A node's data directory.
    pub fn data_dir(&self, node: NodeName) -> PathBuf {
        self.folder.join(node.to_string()).join("data")
    }

    /// Starts nodes without waiting for them.
    ///
    /// # Errors
    /// A process cannot be started.
    pub fn start(&mut self, nodes: &[NodeName]) -> Result<(), Failure> {
        for node in nodes {
            let (name, role) = (self.net.name(&namespace_of(*node)), node.role.to_string());
            let home = self.folder.join(node.to_string());
            let (program, config) = (self.program.to_string_lossy(), home.join("node.toml"));
            let arguments = ["netns", "exec", &name, &program, &role, "--config", &config.to_string_lossy()];
            let process = process::spawn(Path::new("ip"), &arguments, &home.join("process.log"))
                .map_err(|error| format!("{node}: {error}"))?;
            self.processes.insert(*node, process);
        }
        Ok(())
    }

    /// Waits until every node is ready.
    ///
    /// # Errors
    /// That takes too long. The message has the last lines of the node's log.
    pub fn wait_ready(&self) -> Result<(), Failure> {
        for node in all() {
            let at = format!("{}:{METRICS_PORT}", address_of(node));
            within_patience(&format!("{node} is ready"), || match http::get(&at, "/readyz") {
                Ok(answer) if answer.status == 200 => Ok(()),
                Ok(answer) => Err(format!("{}; its log ends with: {}", answer.body.trim(), self.last_lines(node))),
                Err(error) => Err(format!("{error}; its log ends with: {}", self.last_lines(node))),
            })?;
        }
        Ok(())
    }

    fn last_lines(&self, node: NodeName) -> String {
        let text = std::fs::read_to_string(self.folder.join(node.to_string()).join("process.log")).unwrap_or_default();
        text.lines().rev().take(2).collect::<Vec<_>>().join(" | ")
    }

    /// Whether a node runs, is frozen or gone.
    pub fn state(&self, node: NodeName) -> ProcessState {
        self.processes.get(&node).map_or(ProcessState::Gone, ProcessId::state)
    }

    /// Sends a signal.
    ///
    /// # Errors
    /// The kernel refuses, or the process died by itself.
    pub fn signal(&self, node: NodeName, signal: Signal) -> Result<(), Failure> {
        let process = self.processes.get(&node).ok_or_else(|| format!("{node} was never started"))?;
        match process.signal(signal) {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.died(node)),
            Err(error) => Err(format!("{node}: {error}")),
        }
    }

    fn died(&self, node: NodeName) -> Failure {
        format!("{node} died by itself; its log ends with: {}", self.last_lines(node))
    }

    /// Checks that no node died by itself.
    ///
    /// # Errors
    /// The first that did.
    pub fn check_alive(&self) -> Result<(), Failure> {
        let gone = self.processes.iter().find(|(_, process)| process.state() == ProcessState::Gone);
        gone.map_or(Ok(()), |(node, _)| Err(self.died(*node)))
    }

    /// Checks that no log has a panic or an error.
    ///
    /// # Errors
    /// The lines that have.
    pub fn check_logs(&self) -> Result<(), Failure> {
        let mut found = vec![];
        for node in all() {
            let file = self.folder.join(node.to_string()).join("process.log");
            let bytes = std::fs::read(&file).map_err(|error| format!("{}: {error}", file.display()))?;
            let text = String::from_utf8_lossy(&bytes);
            found.extend(text.lines().filter(|line| is_error(line)).map(|line| format!("{node}: {line}")));
        }
        if found.is_empty() { Ok(()) } else { Err(format!("{} lines with errors:\n{}", found.len(), found.join("\n"))) }
    }

    /// Kills nodes at once and waits until they are gone.
    ///
    /// # Errors
    /// The kernel refuses, or a node died by itself.
    ///
    /// # Panics
    /// When a node does not die.
    pub fn kill(&self, nodes: &[NodeName]) -> Result<(), Failure> {
        for node in nodes {
            self.signal(*node, Signal::KILL)?;
        }
        eventually("killed nodes are gone", || {
            let alive = nodes.iter().filter(|node| self.state(**node) != ProcessState::Gone).count();
            if alive == 0 { Ok(()) } else { Err(format!("{alive} still run")) }
        });
        Ok(())
    }

    /// Kills all nodes that run.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn kill_remaining(&self) -> Result<(), Failure> {
        let living: Vec<_> = all().into_iter().filter(|node| self.state(*node) != ProcessState::Gone).collect();
        self.kill(&living)
    }

    /// Runs a command as a client and returns its output.
    ///
    /// # Errors
    /// The command failed.
    pub fn cli(&self, arguments: &[&str]) -> Result<String, Failure> {
        let name = self.net.name(CLIENTS);
        let (program, brokers) = (self.program.to_string_lossy(), format!("SEAWALL_BOOTSTRAP={}", bootstrap()));
        sh("ip", &[&["netns", "exec", &name, "env", &brokers, &program][..], arguments].concat())
    }
}

impl Nodes {
    /// The leader of the controllers, or of the first partition of [`CHECKED`] that has one.
    ///
    /// # Errors
    /// There is none for too long.
    pub fn leader(&self, role: Role) -> Result<NodeName, Failure> {
        let question = match role {
            Role::Controller => ["quorum", "status", "-o", "json"].to_vec(),
            Role::Broker => ["topic", "describe", CHECKED.topic, "-o", "json"].to_vec(),
        };
        within_patience(&format!("a {role} leads"), || {
            let text = self.cli(&question)?;
            let id = leader_in(&text).ok_or(text)?;
            Ok(NodeName { role, id })
        })
    }
}

fn leader_in(json: &str) -> Option<u32> {
    let mut leaders = json.split("\"leader\":").skip(1).filter_map(|rest| {
        let digits: String = rest.trim_start().chars().take_while(char::is_ascii_digit).collect();
        digits.parse().ok()
    });
    leaders.next()
}

/// A line with one of these is an error.
const ERRORS: [&str; 6] = ["panicked at", "fatal", "cannot start", "stopping at once", "halts:", " ERROR "];

/// An allowed panic: after a power cut sled panics on a damaged checkpoint. The broker catches that and rebuilds the
/// checkpoint from the log.
fn is_in_sled(line: &str) -> bool {
    line.split_once("panicked at ").is_some_and(|(_, place)| {
        let file = place.split(':').next().unwrap_or_default();
        file.contains("/sled-")
    })
}

fn is_error(line: &str) -> bool {
    ERRORS.iter().any(|word| line.contains(word)) && !is_in_sled(line)
}

impl Drop for Nodes {
    fn drop(&mut self) {
        for process in self.processes.values() {
            // It may have ended. Removing the network kills the rest.
            let _ = process.signal(Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_leader_that_is_known_is_found() {
        assert_eq!(leader_in(r#"{"leader": 3, "term": 9}"#), Some(3));
        assert_eq!(leader_in(r#"[{"leader":null,"leader_epoch":7},{"leader":12}]"#), Some(12));
        assert_eq!(leader_in(r#"{"leader":null}"#), None);
    }

    #[test]
    fn lines_with_errors_are_found() {
        for line in [
            "thread 'broker-shard' panicked at broker/src/x.rs:1:1:",
            "2026-01-01T00:00:00Z ERROR controller::quorum::halt: the controller halts reason=\"x\"",
            "error: cannot start the broker: data.dir",
            "2026-01-01T00:00:00Z ERROR broker: /c/sled-0.34.7/src/a.rs",
            "thread 'x' panicked at broker/src/a.rs:1:1: /c/sled-0.34.7/src/a.rs",
        ] {
            assert!(is_error(line), "{line}");
        }
        for line in [
            "2026-01-01T00:00:00Z  WARN broker: no controller answers",
            "thread 'x' panicked at /c/sled-0.34.7/src/a.rs:1",
        ] {
            assert!(!is_error(line), "{line}");
        }
    }
}
