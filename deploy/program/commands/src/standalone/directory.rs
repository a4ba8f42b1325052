//! The folder of a single node: the data directories `controller/` and `broker/`, and the record `standalone`.
//!
//! The record is written before both are formatted, and again after that. So a first start that was killed is completed, while a
//! directory that has been lost later is never replaced by an empty one. Other files in the folder, such as `lost+found`, are left alone.

use crate::format::format_node;
use crate::node::{NodeName, Role};
use crate::role::{self, failed};
use client::cli::{Exit, Failure};
use controller::quorum::{VoterId, VoterNode, VoterSpec};
use log::StateFile;
use log::data_dir::DataDir;
use log::storage::{Storage, StorageLock, create_dir_durably};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

const RECORD: &str = "standalone";
const LOCK: &str = "standalone.lock";
const VERSION: u32 = 1;

/// Files that show that the folder holds something else's data, each with a description of its owner. Starting empty beside such data
/// would look like losing it.
const FOREIGN: [(&str, &str); 3] = [
    ("meta.properties", "Kafka, which Seawall cannot read"),
    ("data/meta.properties", "Kafka, which Seawall cannot read"),
    ("identity", "a node of a Seawall cluster"),
];

/// Stored as JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    version: u32,
    cluster_id: Uuid,
    broker_id: u32,
    /// Whether both directories were formatted. Before that, no node has run.
    formatted: bool,
    /// The cluster settings that the configuration had at the last start.
    applied: BTreeMap<String, String>,
}

/// The locked folder.
pub(super) struct Directory {
    root: PathBuf,
    storage: Arc<dyn Storage>,
    record: Record,
    _lock: Box<dyn StorageLock>,
}

fn refused(text: String) -> Failure {
    Failure::new(Exit::Refused, text)
}

impl Directory {
    /// Locks the folder, and formats it on first use. Ids that are given must be those of its data.
    pub(super) fn open(
        root: &Path,
        cluster_id: Option<Uuid>,
        broker_id: Option<u32>,
        controller: &VoterNode,
    ) -> Result<Self, Failure> {
        let (root, storage) = role::storage(root, false)?;
        let place = root.display().to_string();
        let locked = create_dir_durably(&*storage, &root).and_then(|()| storage.lock(&root.join(LOCK)));
        let lock = locked.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => refused(format!("another process uses {place}")),
            _ => failed(format!("cannot write to {place}: {error}")).advise(
                "give the folder to the user who runs Seawall (10001 in the image), or name another with --data-dir",
            ),
        })?;
        let stored = StateFile::new(Arc::clone(&storage), root.join(RECORD)).load().map_err(failed)?;
        let record = match &stored {
            Some(bytes) => decode(bytes).map_err(|why| refused(format!("{place}/{RECORD}: {why}")))?,
            None => Record {
                version: VERSION,
                cluster_id: cluster_id.unwrap_or_else(Uuid::new_v4),
                broker_id: broker_id.unwrap_or(1),
                formatted: false,
                applied: BTreeMap::new(),
            },
        };
        let other = |what: &str, has: String, wanted: String| {
            refused(format!("the data in {place} has the {what} {has}, not {wanted}: use that id, or an empty folder"))
        };
        if let Some(wanted) = cluster_id.filter(|wanted| *wanted != record.cluster_id) {
            let form = protocol::cluster_id::kafka_form;
            return Err(other("cluster id", form(record.cluster_id), form(wanted)));
        }
        if let Some(wanted) = broker_id.filter(|wanted| *wanted != record.broker_id) {
            return Err(other("node id", record.broker_id.to_string(), wanted.to_string()));
        }
        let mut directory = Self { root, storage, record, _lock: lock };
        if stored.is_none() {
            directory.refuse_other_data()?;
            directory.store()?;
        }
        directory.format(controller)?;
        Ok(directory)
    }

    fn refuse_other_data(&self) -> Result<(), Failure> {
        let place = self.root.display();
        if let Some((_, whose)) = FOREIGN.iter().find(|(file, _)| self.root.join(file).exists()) {
            return Err(refused(format!("{place} has data of {whose}: use an empty folder or volume")));
        }
        if self.is_formatted(Role::Controller)? || self.is_formatted(Role::Broker)? {
            return Err(refused(format!("{place} has data, but no file {RECORD}: restore it, or use an empty folder")));
        }
        Ok(())
    }

    fn is_formatted(&self, role: Role) -> Result<bool, Failure> {
        Ok(DataDir::peek(&self.storage, &self.of(role)).map_err(failed)?.is_some())
    }

    fn format(&mut self, controller: &VoterNode) -> Result<(), Failure> {
        for name in [NodeName::controller(1), NodeName::broker(self.record.broker_id)] {
            let dir = self.of(name.role);
            if self.is_formatted(name.role)? {
                continue;
            }
            if self.record.formatted {
                let (dir, root) = (dir.display(), self.root.display());
                return Err(refused(format!(
                    "the data in {dir} is missing: restore it, or empty {root} to start anew"
                )));
            }
            let directory = Uuid::new_v4();
            let voters = [VoterSpec { voter: VoterId { id: name.id, directory }, node: controller.clone() }];
            format_node(&dir, self.record.cluster_id, name, directory, &voters)?;
        }
        if std::mem::replace(&mut self.record.formatted, true) { Ok(()) } else { self.store() }
    }

    fn store(&self) -> Result<(), Failure> {
        let bytes = serde_json::to_vec(&self.record).expect("numbers, texts and maps with text keys are JSON");
        StateFile::new(Arc::clone(&self.storage), self.root.join(RECORD)).store(&bytes).map_err(failed)
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// The data directory of one of the two nodes.
    pub(super) fn of(&self, role: Role) -> PathBuf {
        self.root.join(role.to_string())
    }

    pub(super) fn broker_id(&self) -> u32 {
        self.record.broker_id
    }

    /// The cluster settings that the configuration had at the last start.
    pub(super) fn applied(&self) -> &BTreeMap<String, String> {
        &self.record.applied
    }

    pub(super) fn store_applied(&mut self, applied: BTreeMap<String, String>) -> Result<(), Failure> {
        if applied == self.record.applied {
            return Ok(());
        }
        self.record.applied = applied;
        self.store()
    }
}

fn decode(bytes: &[u8]) -> Result<Record, String> {
    let record: Record = serde_json::from_slice(bytes).map_err(|error| error.to_string())?;
    if record.version != VERSION {
        return Err(format!("its version is {}, and this program reads only {VERSION}", record.version));
    }
    Ok(record)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(root: &Path, cluster_id: Option<u128>, broker_id: Option<u32>) -> Result<Directory, String> {
        let controller = VoterNode { host: "127.0.0.1".to_owned(), port: 1, locality: "a/b/c".to_owned() };
        Directory::open(root, cluster_id.map(Uuid::from_u128), broker_id, &controller).map_err(|failure| failure.text)
    }

    fn refusal(root: &Path, cluster_id: Option<u128>, broker_id: Option<u32>) -> String {
        open(root, cluster_id, broker_id).map(drop).expect_err("it is refused")
    }

    #[test]
    fn the_folder_is_formatted_once_and_keeps_its_ids() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let root = folder.path();
        std::fs::create_dir(root.join("lost+found")).expect("writable");
        let first = open(root, Some(5), Some(7)).expect("it is empty");
        assert!(refusal(root, None, None).contains("another process"));
        drop(first);
        let again = open(root, None, None).expect("it is formatted").record;
        assert_eq!((again.cluster_id.as_u128(), again.broker_id), (5, 7));
        assert!(refusal(root, Some(6), None).contains("cluster id"));
        assert!(refusal(root, None, Some(1)).contains("node id 7, not 1"));
    }

    #[test]
    fn a_first_start_that_was_killed_is_completed() {
        for unfinished in [&["broker"][..], &["broker", "controller"]] {
            let folder = tempfile::tempdir().expect("a temporary directory");
            let mut directory = open(folder.path(), None, None).expect("it is empty");
            directory.record.formatted = false;
            directory.store().expect("writable");
            drop(directory);
            for node in unfinished {
                let identity = folder.path().join(node).join("identity");
                std::fs::rename(&identity, identity.with_extension("tmp")).expect("it was written");
            }
            let directory = open(folder.path(), None, None).expect("no node has run");
            assert!(
                [Role::Broker, Role::Controller].iter().all(|role| directory.is_formatted(*role).expect("readable"))
            );
        }
    }

    #[test]
    fn lost_data_is_never_replaced_by_an_empty_directory() {
        for (lost, error) in
            [("controller/identity", "is missing"), ("broker/identity", "is missing"), (RECORD, "no file")]
        {
            let folder = tempfile::tempdir().expect("a temporary directory");
            drop(open(folder.path(), None, None).expect("it is empty"));
            std::fs::remove_file(folder.path().join(lost)).expect("it was written");
            assert!(refusal(folder.path(), None, None).contains(error), "{lost}");
        }
    }

    #[test]
    fn a_volume_with_data_of_kafka_is_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        std::fs::write(folder.path().join("meta.properties"), "version=1").expect("writable");
        assert!(refusal(folder.path(), None, None).contains("data of Kafka"));
    }

    #[test]
    fn the_record_of_version_1_stays_readable() {
        let golden = include_str!("golden/record-1.json").trim_end();
        let record = decode(golden.as_bytes()).expect("version 1");
        assert_eq!((record.broker_id, record.applied["retention.ms"].as_str()), (7, "-1"));
        assert_eq!(serde_json::to_string(&record).expect("JSON"), golden);
        assert!(decode(golden.replace("\"version\":1", "\"version\":2").as_bytes()).is_err());
    }
}
