//! The ledger of the data directories that were formatted, stored outside of them. With it, an empty directory that has lost its data can
//! be told from a new one, and is not formatted again unless the operator says so.

use crate::node::{NodeName, Role};
use log::data_dir::Identity;
use log::storage::Storage;
use log::{LogError, StateFile};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use uuid::Uuid;

/// The data directories of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Ledger {
    pub(super) cluster_id: Uuid,
    /// By node name.
    pub(super) nodes: BTreeMap<String, Entry>,
}

/// The data directory of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) directory: Uuid,
    /// Whether it was formatted. An entry is saved before and after, so that an interrupted run can be repeated.
    pub(super) formatted: bool,
    /// Whether the node was added or replaced later: such a controller is not one of the first voters.
    pub(super) joins: bool,
}

/// A configured node, and the identity in its data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    pub(super) name: NodeName,
    pub(super) dir: PathBuf,
    pub(super) identity: Option<Identity>,
}

/// Why nothing is formatted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "{name}: {} was formatted before, but is empty. Nothing is formatted, because the node would start without its data as if \
         it had lost nothing. Check its disk or volume. If the data is lost for good, use `--replace {name}`: {then}",
        dir.display()
    )]
    Vanished { name: NodeName, dir: PathBuf, then: &'static str },
    #[error(
        "the file given with --record is missing. {formatted} is formatted and {empty} is not, so {empty} may have lost its data. \
         Restore the file, or format {empty} with `seawall format {}`", empty.role
    )]
    LedgerVanished { formatted: NodeName, empty: NodeName },
    #[error(
        "{name}: {} belongs to {} {} of cluster {}, not to cluster {expected}",
        dir.display(), found.role, found.node_id, found.cluster_id
    )]
    Foreign { name: NodeName, dir: PathBuf, found: Identity, expected: Uuid },
    #[error(
        "{0} is not one of the first controllers of this cluster; use `--replace {0}`, start it, and add it with `seawall quorum add`"
    )]
    LateController(NodeName),
    #[error("--replace {name}: {} still has data; to replace the node anyway, stop it and empty the directory", dir.display())]
    NotVanished { name: NodeName, dir: PathBuf },
    #[error("--replace {0}: there is no configuration file for this node")]
    UnknownNode(NodeName),
}

/// The new ledger: entries that are not `formatted` are to be formatted. `replace` are the nodes whose data the operator has given up;
/// `fresh` makes ids.
pub(super) fn decide(
    ledger: Option<Ledger>,
    found: &[Found],
    replace: &[NodeName],
    mut fresh: impl FnMut() -> Uuid,
) -> Result<Ledger, Refusal> {
    if let Some(unknown) = replace.iter().find(|name| found.iter().all(|found| found.name != **name)) {
        return Err(Refusal::UnknownNode(*unknown));
    }
    let first = ledger.is_none();
    let mut ledger = match ledger {
        Some(ledger) => ledger,
        None => Ledger { cluster_id: existing_cluster(found)?.unwrap_or_else(&mut fresh), nodes: BTreeMap::new() },
    };
    for node in found {
        let known = ledger.nodes.get(&node.name.to_string()).copied();
        let replaced = replace.contains(&node.name);
        let entry = match (node.identity, known) {
            (Some(_), _) if replaced => {
                return Err(Refusal::NotVanished { name: node.name, dir: node.dir.clone() });
            }
            (Some(found), known) => {
                check_owner(node, &found, ledger.cluster_id)?;
                let joins = known.is_some_and(|known| known.joins || known.directory != found.directory);
                Entry { directory: found.directory, formatted: true, joins }
            }
            (None, _) if replaced => Entry { directory: fresh(), formatted: false, joins: true },
            (None, Some(known)) if known.formatted => {
                return Err(Refusal::Vanished {
                    name: node.name,
                    dir: node.dir.clone(),
                    then: replacement(node.name.role),
                });
            }
            (None, Some(unfinished)) => unfinished,
            (None, None) if !first && node.name.role == Role::Controller => {
                return Err(Refusal::LateController(node.name));
            }
            (None, None) => Entry { directory: fresh(), formatted: false, joins: !first },
        };
        ledger.nodes.insert(node.name.to_string(), entry);
    }
    Ok(ledger)
}

/// Without a ledger: the cluster of the directories, or None if all are empty.
fn existing_cluster(found: &[Found]) -> Result<Option<Uuid>, Refusal> {
    let formatted = found.iter().find_map(|node| node.identity.map(|identity| (node.name, identity.cluster_id)));
    let empty = found.iter().find(|node| node.identity.is_none());
    match (formatted, empty) {
        (Some((formatted, _)), Some(empty)) => Err(Refusal::LedgerVanished { formatted, empty: empty.name }),
        (formatted, _) => Ok(formatted.map(|(_, cluster)| cluster)),
    }
}

fn check_owner(node: &Found, found: &Identity, cluster: Uuid) -> Result<(), Refusal> {
    let expected = Identity { cluster_id: cluster, node_id: node.name.id, role: node.name.role.into(), ..*found };
    if *found == expected {
        return Ok(());
    }
    Err(Refusal::Foreign { name: node.name, dir: node.dir.clone(), found: *found, expected: cluster })
}

/// What happens after `--replace`.
fn replacement(role: Role) -> &'static str {
    match role {
        Role::Broker => "it will start empty, and copy its partitions from their leaders.",
        Role::Controller => "it will be a new voter, to be added with `seawall quorum replace`.",
    }
}

impl Ledger {
    pub(super) fn load(storage: &Arc<dyn Storage>, path: PathBuf) -> Result<Option<Self>, LogError> {
        let file = StateFile::new(Arc::clone(storage), path.clone());
        let Some(bytes) = file.load()? else { return Ok(None) };
        let ledger = serde_json::from_slice(&bytes);
        Ok(Some(ledger.map_err(|e| log::Damage::new(&path, 0, format!("it cannot be decoded: {e}")))?))
    }

    /// Writes and syncs the ledger.
    pub(super) fn store(&self, storage: &Arc<dyn Storage>, path: PathBuf) -> Result<(), LogError> {
        let bytes = serde_json::to_vec(self).expect("texts, flags and a map with text keys are JSON");
        StateFile::new(Arc::clone(storage), path).store(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids() -> impl FnMut() -> Uuid {
        let mut next = 0;
        move || {
            next += 1;
            Uuid::from_u128(next)
        }
    }

    fn found(names: &[NodeName]) -> Vec<Found> {
        names.iter().map(|name| Found { name: *name, dir: PathBuf::from(name.to_string()), identity: None }).collect()
    }

    /// Six nodes after the first run, and the ledger before and after they were formatted.
    fn first_run() -> (Vec<Found>, Ledger, Ledger) {
        let names = (1..=3).map(NodeName::controller).chain((1..=3).map(NodeName::broker));
        let mut nodes = found(&names.collect::<Vec<_>>());
        let first = decide(None, &nodes, &[], ids()).expect("no refusal");
        let mut done = first.clone();
        for node in &mut nodes {
            let entry = done.nodes.get_mut(&node.name.to_string()).expect("every node has an entry");
            entry.formatted = true;
            let (cluster_id, node_id, role) = (first.cluster_id, node.name.id, node.name.role.into());
            node.identity = Some(Identity { cluster_id, node_id, role, directory: entry.directory });
        }
        (nodes, first, done)
    }

    #[test]
    fn the_first_run_formats_everything_and_the_second_nothing() {
        let (nodes, first, done) = first_run();
        assert!(first.nodes.values().all(|entry| !entry.formatted && !entry.joins));
        let second = decide(Some(done.clone()), &nodes, &[], || panic!("no new id"));
        assert_eq!(second, Ok(done));
    }

    #[test]
    fn an_interrupted_run_is_completed_with_the_same_ids() {
        let (mut nodes, first, done) = first_run();
        nodes[4].identity = None;
        nodes[5].identity = None;
        let again = decide(Some(first.clone()), &nodes, &[], || panic!("no new id")).expect("no refusal");
        assert_eq!(again.nodes["broker-2"], first.nodes["broker-2"]);
        assert_eq!(again.nodes["broker-1"], done.nodes["broker-1"]);
    }

    #[test]
    fn a_directory_that_lost_its_data_is_refused_unless_it_is_replaced() {
        let (mut nodes, _, done) = first_run();
        nodes[1].identity = None;
        let name = NodeName::controller(2);
        let refused = decide(Some(done.clone()), &nodes, &[], ids()).expect_err("its data is lost");
        assert!(matches!(&refused, Refusal::Vanished { name: named, .. } if *named == name), "{refused}");
        assert!(refused.to_string().contains("--replace controller-2"), "{refused}");
        let mut late = ids();
        (0..10).for_each(|_| assert!(!late().is_nil()));
        let replaced = decide(Some(done.clone()), &nodes, &[name], late).expect("it is replaced");
        let entry = replaced.nodes["controller-2"];
        assert!(entry.joins && !entry.formatted && entry.directory != done.nodes["controller-2"].directory);
        // Only configured nodes without data can be replaced.
        nodes[1].identity = nodes[0].identity.map(|first| Identity { node_id: 2, ..first });
        let kept = decide(Some(done.clone()), &nodes, &[NodeName::broker(1)], ids());
        assert!(matches!(kept, Err(Refusal::NotVanished { .. })));
        let unknown = decide(Some(done), &nodes, &[NodeName::broker(9)], ids());
        assert_eq!(unknown, Err(Refusal::UnknownNode(NodeName::broker(9))));
    }

    #[test]
    fn a_lost_ledger_is_restored_only_if_no_directory_lost_its_data() {
        let (mut nodes, _, done) = first_run();
        assert_eq!(decide(None, &nodes, &[], || panic!("no new id")), Ok(done));
        nodes[5].identity = None;
        let refused = decide(None, &nodes, &[], ids());
        assert!(matches!(refused, Err(Refusal::LedgerVanished { empty, .. }) if empty == NodeName::broker(3)));
    }

    #[test]
    fn brokers_can_be_added_later_but_not_controllers_or_other_nodes() {
        let (mut nodes, _, done) = first_run();
        let mut more = nodes.clone();
        more.extend(found(&[NodeName::broker(4)]));
        let grown = decide(Some(done.clone()), &more, &[], ids()).expect("a new broker");
        assert!(!grown.nodes["broker-4"].formatted);
        more.extend(found(&[NodeName::controller(4)]));
        let late = decide(Some(done.clone()), &more, &[], ids());
        assert_eq!(late, Err(Refusal::LateController(NodeName::controller(4))));
        nodes[4].identity = nodes[3].identity;
        assert!(matches!(decide(Some(done), &nodes, &[], ids()), Err(Refusal::Foreign { .. })));
    }
}
