//! The cluster under test: a controller and a broker in each data centre, each in its own namespace.

use super::Failure;
use super::net::{DCS, Net, address};
use crate::chaos::applications::INPUT;
use crate::chaos::history::Watched;
use crate::kit::{Options, TestCluster, script, within_patience};
use deploy::dev::layout::{NodeName, Role};
use std::path::Path;

/// The last part of a node's address, by the first letter of its namespace.
pub const SLOTS: [(&str, u32); 2] = [("c", 1), ("b", 2)];

/// A topic of which no record may be lost.
pub const CHECKED: Watched = Watched { topic: "checked", partitions: 6, retention: false };

/// A topic whose oldest records a client deletes.
pub const TRIMMED: Watched = Watched { topic: "cut", partitions: 2, retention: false };

/// The topics that are judged.
pub const TOPICS: [Watched; 3] = [CHECKED, TRIMMED, INPUT];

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

/// Starts a new cluster in the network, and waits until it is ready. Its files stay, and [`super::outer`] removes them.
pub fn start(net: &Net, program: &Path, folder: &Path, options: Options) -> TestCluster {
    let run = format!("'{}' \"$@\"", program.display());
    // A node is started as `ROLE --config FILE`. Other commands stay in the namespace of the clients.
    let case = |node| format!("*/{node}/node.toml) exec ip netns exec {} {run} ;;\n", net.name(&namespace_of(node)));
    let cases: String = (1..=DCS).flat_map(|dc| [NodeName::controller(dc), NodeName::broker(dc)]).map(case).collect();
    let program = script(&folder.join("seawall-in-namespace"), &format!("case \"$3\" in\n{cases}esac\nexec {run}"));
    let size = Options { controllers: DCS, brokers: DCS, dcs: DCS, ..options };
    TestCluster::start(&program, &Options { host_of: Some(address_of), keep: true, ..size })
}

/// Checks that no log has a panic or an error.
///
/// # Errors
/// The lines that have, or a node without a log.
pub fn check_logs(nodes: &TestCluster) -> Result<(), Failure> {
    let mut found = vec![];
    for node in nodes.names() {
        let text = nodes.log_text(node);
        if text.is_empty() {
            return Err(format!("{node} has no log"));
        }
        found.extend(text.lines().filter(|line| is_error(line)).map(|line| format!("{node}: {line}")));
    }
    if found.is_empty() { Ok(()) } else { Err(format!("{} lines with errors:\n{}", found.len(), found.join("\n"))) }
}

/// The leader of the controllers, or of the first partition of [`CHECKED`] that has one.
///
/// # Errors
/// There is none for too long.
pub fn leader(nodes: &TestCluster, role: Role) -> Result<NodeName, Failure> {
    let question = match role {
        Role::Controller => ["quorum", "status", "-o", "json"].to_vec(),
        Role::Broker => ["topic", "describe", CHECKED.topic, "-o", "json"].to_vec(),
    };
    within_patience(&format!("a {role} leads"), || {
        let text = nodes.try_run(&question)?;
        let id = leader_in(&text).ok_or(text)?;
        Ok(NodeName { role, id })
    })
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

/// An allowed panic: after a power failure sled panics on a damaged checkpoint. The broker catches that and rebuilds the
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
