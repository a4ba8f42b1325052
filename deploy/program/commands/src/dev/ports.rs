//! The ports of a dev cluster on this machine: which are free, and whether the last broker serves clients on Kafka's port, where Kafka programs
//! look for a cluster. It never takes a port that another program uses.

use super::error::DevError;
use super::layout::{self, Node};
use super::state::State;
use std::io;
use std::net::IpAddr;
use std::path::Path;
use tokio::net::TcpSocket;

/// Fails if a program listens on this port. The socket itself does not listen, so it is in nobody's way: a process that another thread
/// is starting keeps a copy of it for a moment.
pub(crate) fn probe(host: &str, port: u16) -> io::Result<TcpSocket> {
    let host: IpAddr = host.parse().map_err(io::Error::other)?;
    let socket = if host.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind((host, port).into())?;
    Ok(socket)
}

/// Fails if another program uses a port of the nodes. Those in a network of their own cannot be checked from here.
pub(super) fn check(nodes: &[Node]) -> Result<(), DevError> {
    for node in nodes.iter().filter(|node| node.host.is_none()) {
        for port in node.ports() {
            probe(layout::HOST, port).map_err(|error| DevError::PortTaken(port, node.name, error))?;
        }
    }
    Ok(())
}

/// Lets the last broker serve clients on `port` if that is free. The last one, because people who try out failures begin with the first.
/// Addresses that the user has set are kept. No node may run.
pub(super) fn offer(root: &Path, port: u16) -> Result<(), DevError> {
    let state = State::load(root)?;
    let used = state.nodes.iter().any(|node| node.ports().contains(&port));
    let set = state.spec.settings.iter().any(|setting| layout::ADDRESS_KEYS.contains(&setting.key.as_str()));
    match state.nodes.last() {
        Some(broker) if !used && !set && is_free(port) => State::set_port(root, broker.name, port),
        _ => Ok(()),
    }
}

/// Gives each node its usual port, also one that had Kafka's port before. No node may run.
pub(super) fn withdraw(root: &Path) -> Result<(), DevError> {
    let state = State::load(root)?;
    let mut moved = state.nodes.iter().filter(|node| node.port != node.usual_port());
    moved.try_for_each(|node| State::set_port(root, node.name, node.usual_port()))
}

/// The nodes to start. One whose port for clients was taken by another program gets its usual port back.
pub(super) fn without_taken(root: &Path, nodes: Vec<Node>) -> Result<Vec<Node>, DevError> {
    let replaced = |node: Node| {
        let usual = node.usual_port();
        if node.port == usual || is_free(node.port) {
            return Ok(node);
        }
        State::set_port(root, node.name, usual)?;
        Ok(Node { port: usual, ..node })
    };
    nodes.into_iter().map(replaced).collect()
}

/// Whether no other program would answer on this port of `localhost`. It may listen on the IPv6 address alone, which many clients try first.
fn is_free(port: u16) -> bool {
    let in_use = |error: io::Error| error.kind() == io::ErrorKind::AddrInUse;
    probe(layout::HOST, port).is_ok() && !probe("::1", port).is_err_and(in_use)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::layout::{NodeName, Setting, Spec};
    use crate::limits;
    use std::net::TcpListener;
    use uuid::Uuid;

    /// The state of a cluster of two brokers in `root`.
    fn saved(root: &Path, settings: Vec<Setting>) -> State {
        let port_base = limits::DEV_PORT_BASE;
        let spec =
            Spec { controllers: 1, brokers: 2, dcs: 1, layout: None, port_base, settings, tls: false, secure: false };
        let nodes = spec.nodes(Uuid::new_v4).expect("in range");
        let state = State::new(Uuid::new_v4(), spec, nodes);
        state.save(root).expect("writable");
        state
    }

    fn listener() -> (TcpListener, u16) {
        let listener = TcpListener::bind((layout::HOST, 0)).expect("there is a free port");
        let port = listener.local_addr().expect("it is bound").port();
        (listener, port)
    }

    #[test]
    fn a_probe_finds_a_listener_and_leaves_the_port_free_even_while_it_is_open() {
        let inherited = probe(layout::HOST, 0).expect("there is a free port");
        let port = inherited.local_addr().expect("it is bound").port();
        assert!(is_free(port));
        let _node = TcpListener::bind((layout::HOST, port)).expect("the probe is not in its way");
        assert!(!is_free(port));
    }

    #[test]
    fn the_last_broker_uses_an_offered_port_until_another_program_takes_it() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let usual = saved(dir.path(), vec![]).nodes;
        let nodes = || State::load(dir.path()).expect("readable").nodes;

        let (other, port) = listener();
        offer(dir.path(), port).expect("writable");
        assert_eq!(nodes(), usual, "the port of another program is left alone");

        drop(other);
        offer(dir.path(), port).expect("writable");
        let with_port = nodes();
        assert_eq!(with_port.iter().map(|node| node.port).collect::<Vec<_>>(), [19100, 19200, port]);
        assert_eq!(with_port[2].name, NodeName::broker(2));
        assert_eq!(without_taken(dir.path(), nodes()).expect("writable"), with_port, "it stays while it is free");

        let other = TcpListener::bind((layout::HOST, port)).expect("it is free");
        assert_eq!(without_taken(dir.path(), nodes()).expect("writable"), usual);
        assert_eq!(nodes(), usual);
        drop(other);
    }

    #[test]
    fn a_port_that_was_offered_before_can_be_given_back() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let usual = saved(dir.path(), vec![]).nodes;
        State::set_port(dir.path(), NodeName::broker(2), limits::KAFKA_PORT).expect("writable");
        withdraw(dir.path()).expect("writable");
        assert_eq!(State::load(dir.path()).expect("readable").nodes, usual);
    }

    #[test]
    fn ports_of_other_nodes_and_addresses_from_the_user_are_kept() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let usual = saved(dir.path(), vec![]).nodes;
        offer(dir.path(), usual[0].port).expect("writable");
        assert_eq!(State::load(dir.path()).expect("readable").nodes, usual);

        let setting = "broker:client.advertise=host:19210".parse().expect("a setting");
        let usual = saved(dir.path(), vec![setting]).nodes;
        let (other, port) = listener();
        drop(other);
        offer(dir.path(), port).expect("writable");
        assert_eq!(State::load(dir.path()).expect("readable").nodes, usual);
    }
}
