//! The files with which a controller changes its incarnation. Each holds a version byte and a Protobuf message.
//!
//! ```text
//! raft/standing      this controller is sealed, or has left the incarnation of this Raft directory
//! raft/lineage       how that incarnation began, and the nodes of the one before it
//! raft/rivals        the nodes that belonged to rivals of that incarnation when they were last heard of
//! raft-next/         the Raft directory of the next incarnation; it counts only once `switch` exists
//! switch             the next start puts raft-next in the place of raft
//! raft-before-N/     the Raft directory that was set aside for incarnation N; only an operator deletes it
//! ```
//!
//! Older programs do not know these files, and would vote in the old incarnation. So while a controller must not vote, its directory has a
//! format that they refuse. Only such a controller prepares a switch.

use crate::format::write_first_voters;
use crate::quorum::VoterSpec;
use crate::quorum::recovery::write_first_state;
use bytes::Bytes;
use log::data_dir::DataDir;
use log::storage::{Storage, create_dir_durably, remove_tree};
use log::{Damage, LogError, StateFile};
use prost::Message;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert;
use protocol::rpc::pb::recovery::v1::{Lineage, Rival, SealRequest};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

const VERSION: u8 = 1;

const STANDING: &str = "raft/standing";
const RIVALS: &str = "raft/rivals";
const LINEAGE: &str = "lineage";
const RAFT: &str = "raft";
/// Says that `raft` once had entries, which is not true of the directory that takes its place.
const RAFT_BEGAN: &str = "raft.began";
const NEXT: &str = "raft-next";
const SWITCH: &str = "switch";

/// Why a controller does not vote. The default: it does.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Standing {
    #[prost(message, optional, tag = "1")]
    pub(crate) seal: Option<SealRequest>,
    /// The newer incarnation that it has heard of, or 0.
    #[prost(uint64, tag = "2")]
    pub(crate) successor: u64,
    /// `region/dc`, if a failover began that incarnation.
    #[prost(string, tag = "3")]
    pub(crate) failed_over_from: String,
}

#[derive(Clone, PartialEq, Message)]
struct Switch {
    #[prost(uint64, tag = "1")]
    incarnation: u64,
    /// The directory id under which the controller goes on.
    #[prost(bytes = "bytes", tag = "2")]
    directory: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct Rivals {
    #[prost(message, repeated, tag = "1")]
    nodes: Vec<Rival>,
}

fn encode(message: &impl Message) -> Vec<u8> {
    [vec![VERSION], message.encode_to_vec()].concat()
}

/// The files in one data directory. All calls block, and are durable on return.
#[derive(Clone)]
pub(crate) struct Files {
    storage: Arc<dyn Storage>,
    root: PathBuf,
}

impl Files {
    pub(crate) fn new(storage: &Arc<dyn Storage>, root: &Path) -> Self {
        Self { storage: Arc::clone(storage), root: root.to_owned() }
    }

    fn file(&self, name: impl AsRef<Path>) -> StateFile {
        StateFile::new(Arc::clone(&self.storage), self.root.join(name))
    }

    fn load<M: Message + Default>(&self, name: impl AsRef<Path>) -> Result<Option<M>, LogError> {
        let file = self.file(name);
        let Some(bytes) = file.load()? else { return Ok(None) };
        let decoded = match bytes.split_first() {
            Some((&VERSION, message)) => M::decode(message).map_err(|error| error.to_string()),
            _ => Err(format!("it has version {:?}, this build reads {VERSION}", bytes.first())),
        };
        decoded.map(Some).map_err(|what| Damage::new(file.path(), 0, what).into())
    }

    pub(super) fn standing(&self) -> Result<Standing, LogError> {
        Ok(self.load(STANDING)?.unwrap_or_default())
    }

    pub(super) fn store_standing(&self, directory: &DataDir, standing: &Standing) -> Result<(), LogError> {
        if *standing != Standing::default() {
            directory.shut_out_older_builds(true)?;
        }
        self.file(STANDING).store(&encode(standing))
    }

    /// Opens the directory to older programs again once its controller may vote. Call it at the start, after [`Self::finish_switch`].
    pub(crate) fn settle_format(&self, directory: &DataDir) -> Result<(), LogError> {
        directory.shut_out_older_builds(self.standing()? != Standing::default())
    }

    pub(super) fn rivals(&self) -> Result<Vec<Rival>, LogError> {
        Ok(self.load::<Rivals>(RIVALS)?.unwrap_or_default().nodes)
    }

    pub(super) fn store_rivals(&self, nodes: Vec<Rival>) -> Result<(), LogError> {
        self.file(RIVALS).store(&encode(&Rivals { nodes }))
    }

    pub(super) fn lineage(&self) -> Result<Option<Lineage>, LogError> {
        self.load(Path::new(RAFT).join(LINEAGE))
    }

    pub(crate) fn store_lineage(&self, lineage: &Lineage) -> Result<(), LogError> {
        self.file(Path::new(RAFT).join(LINEAGE)).store(&encode(lineage))
    }

    /// Makes the next start that of `me`, the only voter of the incarnation that begins with `image`.
    pub(super) fn prepare_founder(
        &self,
        me: &VoterSpec,
        image: &MetadataImage,
        lineage: &Lineage,
    ) -> Result<(), LogError> {
        self.prepare(me.voter.directory, lineage, |next| write_first_state(&self.storage, next, me, image))
    }

    /// Makes the next start that of a controller with a new disk, which asks `voters` to let it in. They include its former self.
    pub(super) fn prepare_follower(
        &self,
        directory: Uuid,
        voters: &[VoterSpec],
        lineage: &Lineage,
    ) -> Result<(), LogError> {
        self.prepare(directory, lineage, |next| write_first_voters(&self.storage, next, voters))
    }

    fn prepare(
        &self,
        directory: Uuid,
        lineage: &Lineage,
        fill: impl FnOnce(&Path) -> Result<(), LogError>,
    ) -> Result<(), LogError> {
        let next = self.root.join(NEXT);
        if self.exists(&next)? {
            remove_tree(&*self.storage, &next).map_err(LogError::room("remove", &next, 0))?;
        }
        create_dir_durably(&*self.storage, &next).map_err(LogError::room("create directory", &next, 0))?;
        fill(&next)?;
        self.file(Path::new(NEXT).join(LINEAGE)).store(&encode(lineage))?;
        let switch = Switch { incarnation: lineage.incarnation, directory: convert::uuid_bytes(directory) };
        self.file(SWITCH).store(&encode(&switch))
    }

    /// Carries out a switch that was prepared, from wherever an earlier start has left it. Returns whether there was one. The directory
    /// then has to be opened again, because it has another id.
    pub(crate) fn finish_switch(&self, directory: &DataDir) -> Result<bool, LogError> {
        let Some(switch) = self.load::<Switch>(SWITCH)? else { return Ok(false) };
        let id = Uuid::from_slice(&switch.directory);
        let id = id.map_err(|error| Damage::new(&self.root.join(SWITCH), 0, error.to_string()))?;
        let (raft, next) = (self.root.join(RAFT), self.root.join(NEXT));
        if self.exists(&next)? {
            if self.exists(&raft)? {
                self.rename(&raft, &self.root.join(format!("raft-before-{}", switch.incarnation)))?;
            }
            self.file(RAFT_BEGAN).delete()?;
            self.rename(&next, &raft)?;
        }
        directory.rename(id)?;
        self.file(SWITCH).delete()?;
        Ok(true)
    }

    fn exists(&self, path: &Path) -> Result<bool, LogError> {
        self.storage.exists(path).map_err(LogError::room("look for", path, 0))
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), LogError> {
        self.storage.rename(from, to).map_err(LogError::room("rename", from, 0))?;
        self.storage.sync_dir(&self.root).map_err(LogError::room("sync directory", &self.root, 0))
    }
}

#[cfg(test)]
mod tests;
