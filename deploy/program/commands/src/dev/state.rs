//! The state of a dev cluster between commands: its nodes and their processes, in `dev.json` in the cluster's folder. The nodes do not read
//! it.

use super::error::DevError;
use super::layout::{Node, NodeName, Spec};
use super::process::{ProcessId, ProcessState};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use uuid::Uuid;

const VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub version: u32,
    pub cluster_id: Uuid,
    pub spec: Spec,
    /// Its nodes, controllers first.
    pub nodes: Vec<Node>,
    /// Whether all folders are complete. Before that no node has run, and the folders can be created again.
    pub formatted: bool,
    /// Whether its users have been created. They are created only once, so later changes to them stay.
    #[serde(default)]
    pub has_users: bool,
    /// Whether the defaults for a cluster with few brokers still have to be set. They are set only once, so later changes to them stay.
    #[serde(default)]
    pub lacks_settings: bool,
    /// The last process of each node, by the name of the node.
    pub processes: BTreeMap<String, ProcessId>,
    /// The last process of its web console.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub console: Option<ProcessId>,
}

impl State {
    pub fn new(cluster_id: Uuid, spec: Spec, nodes: Vec<Node>) -> Self {
        Self {
            version: VERSION,
            cluster_id,
            spec,
            nodes,
            formatted: false,
            has_users: false,
            lacks_settings: true,
            processes: BTreeMap::new(),
            console: None,
        }
    }

    pub fn node(&self, name: NodeName) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// The last process of a node.
    pub fn process(&self, name: NodeName) -> Option<&ProcessId> {
        self.processes.get(&name.to_string())
    }

    /// The process of a node, unless it has ended.
    pub fn running(&self, name: NodeName) -> Option<&ProcessId> {
        self.process(name).filter(|process| process.state() != ProcessState::Gone)
    }

    pub fn load(root: &Path) -> Result<Self, DevError> {
        let path = file(root);
        let text = std::fs::read_to_string(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => DevError::NoCluster(root.to_path_buf()),
            _ => DevError::io(path.display())(error),
        })?;
        let foreign = |what: String| {
            let advice = "this version of seawall cannot use the cluster: delete its folder or use another --data-dir";
            DevError::Other(format!("{}: {what}; {advice}", path.display()))
        };
        let state: Self = serde_json::from_str(&text).map_err(|error| foreign(error.to_string()))?;
        if state.version != VERSION {
            return Err(foreign(format!("its version is {}, not {VERSION}", state.version)));
        }
        Ok(state)
    }

    pub fn save(&self, root: &Path) -> Result<(), DevError> {
        let path = file(root);
        let fresh = root.join("dev.json.new");
        let text = serde_json::to_string_pretty(self).expect("numbers, texts and maps with text keys are JSON");
        std::fs::write(&fresh, text + "\n")
            .and_then(|()| std::fs::rename(&fresh, &path))
            .map_err(DevError::io(path.display()))
    }

    /// Adds the new process of a node.
    pub(super) fn add_process(root: &Path, name: NodeName, process: ProcessId) -> Result<(), DevError> {
        Self::change(root, |state| {
            state.processes.insert(name.to_string(), process);
        })
    }

    pub(super) fn set_console(root: &Path, process: ProcessId) -> Result<(), DevError> {
        Self::change(root, |state| state.console = Some(process))
    }

    /// Records that the users have been created.
    pub(super) fn add_users(root: &Path) -> Result<(), DevError> {
        Self::change(root, |state| state.has_users = true)
    }

    /// Records that the defaults for a cluster with few brokers have been set.
    pub(super) fn add_settings(root: &Path) -> Result<(), DevError> {
        Self::change(root, |state| state.lacks_settings = false)
    }

    /// Changes a node's port for clients, which it uses from its next start on.
    pub(super) fn set_port(root: &Path, name: NodeName, port: u16) -> Result<(), DevError> {
        Self::change(root, |state| {
            for node in state.nodes.iter_mut().filter(|node| node.name == name) {
                node.port = port;
            }
        })
    }

    /// Changes the saved state. A lock keeps concurrent changes apart.
    fn change(root: &Path, change: impl FnOnce(&mut Self)) -> Result<(), DevError> {
        let path = root.join("dev.lock");
        let lock = File::options().create(true).truncate(false).write(true).open(&path);
        let lock = lock.map_err(DevError::io(path.display()))?;
        lock.lock().map_err(DevError::io(path.display()))?;
        let mut state = Self::load(root)?;
        change(&mut state);
        state.save(root)
    }
}

fn file(root: &Path) -> PathBuf {
    root.join("dev.json")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::layout;

    fn state() -> State {
        let spec = Spec {
            controllers: 1,
            brokers: 1,
            dcs: 1,
            layout: None,
            port_base: 20_000,
            settings: vec![],
            tls: false,
            secure: false,
        };
        let nodes = spec.nodes(Uuid::new_v4).expect("in range");
        State::new(Uuid::new_v4(), spec, nodes)
    }

    #[test]
    fn a_state_can_be_saved_and_loaded() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let written = state();
        written.save(dir.path()).expect("writable");
        assert_eq!(State::load(dir.path()).expect("readable"), written);
        assert_eq!(layout::bootstrap(&written.nodes), ["127.0.0.1:20110"]);
    }

    #[test]
    fn a_missing_and_an_unknown_file_are_different_errors() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        assert!(matches!(State::load(dir.path()), Err(DevError::NoCluster(_))));
        std::fs::write(file(dir.path()), "{\"version\": 99}").expect("writable");
        assert!(State::load(dir.path()).is_err_and(|error| error.to_string().contains("cannot use the cluster")));
    }

    #[test]
    fn concurrent_changes_are_all_kept() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        state().save(dir.path()).expect("writable");
        std::thread::scope(|scope| {
            for id in 1..=8 {
                let (root, process) = (dir.path(), ProcessId { pid: 1, start_ticks: 0, boot_id: String::new() });
                scope.spawn(move || State::add_process(root, NodeName::broker(id), process));
            }
        });
        assert_eq!(State::load(dir.path()).expect("readable").processes.len(), 8);
    }
}
