//! Makes the data directory of the controller that begins a new incarnation of the cluster, after most controllers were lost. The identity
//! is written last. Until then the next run deletes what an interrupted one left behind, but never anything else.

use crate::clock;
use crate::decide::events::record_incarnation;
use crate::quorum::VoterSpec;
use crate::quorum::recovery::{is_untouched, write_first_state};
use crate::succession::files::Files;
use crate::succession::lineage_of;
use log::data_dir::{DataDir, DataDirError, Identity, Role};
use log::storage::{Storage, create_dir_durably, remove_tree};
use log::{LogError, StateFile};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::recovery::v1::Voter;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Name of the file that says that a recovery made the Raft directory, and for which incarnation.
const RECOVERED: &str = "recovered";
const RAFT: &str = "raft";

/// Why a directory was not made.
#[derive(Debug, thiserror::Error)]
pub enum RecoveryError {
    /// It has an identity, or something else is in it.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// An earlier recovery made it, and its controller has started since.
    #[error("data directory {} belongs to {} {}, which has led its cluster since a recovery made it", path.display(), found.role, found.node_id)]
    HasLed {
        path: PathBuf,
        /// The identity found in the directory.
        found: Identity,
    },
    /// It has a Raft directory that no recovery made.
    #[error("{0} holds a Raft log without an identity: move it away, or name an empty data.dir")]
    NotEmpty(PathBuf),
    /// A call failed, or a file is damaged.
    #[error(transparent)]
    Disk(#[from] LogError),
}

fn mark(storage: &Arc<dyn Storage>, root: &Path) -> StateFile {
    StateFile::new(Arc::clone(storage), root.join(RECOVERED))
}

/// The incarnation that begins with this directory, if a recovery has made it and its controller has not started yet. None: there is no
/// directory, or a run was interrupted.
/// Refuses a directory that was made in another way, or with which a controller has led since.
pub fn recovered_incarnation(storage: &Arc<dyn Storage>, root: &Path) -> Result<Option<u64>, RecoveryError> {
    let Some(found) = DataDir::peek(storage, root)? else { return Ok(None) };
    let taken = || DataDirError::AlreadyFormatted { path: root.to_owned(), found };
    let raft = root.join(RAFT);
    let bytes = mark(storage, &raft).load()?.ok_or_else(taken)?;
    if !is_untouched(storage, &raft)? {
        return Err(RecoveryError::HasLed { path: root.to_owned(), found });
    }
    Ok(Some(<[u8; 8]>::try_from(&bytes[..]).map(u64::from_le_bytes).map_err(|_| taken())?))
}

/// Adds the time and the event of a recovery to the first image of its incarnation.
pub fn record_recovery(first: &mut MetadataImage) {
    record_incarnation(first, None, clock::wall());
}

/// Makes `root` the data directory of controller `me`, the only voter of the incarnation that begins with `image`.
/// `former` are the addresses of the old controllers, which it is going to tell of that. May be repeated after a failure.
pub fn format_recovered(
    storage: &Arc<dyn Storage>,
    root: &Path,
    me: &VoterSpec,
    image: &MetadataImage,
    former: &[Endpoint],
) -> Result<(), RecoveryError> {
    if let Some(found) = DataDir::peek(storage, root)? {
        return Err(DataDirError::AlreadyFormatted { path: root.to_owned(), found }.into());
    }
    let raft = root.join(RAFT);
    if mark(storage, &raft).load()?.is_some() {
        remove_tree(&**storage, &raft).map_err(LogError::room("remove", &raft, 0))?;
    }
    create_dir_durably(&**storage, &raft).map_err(LogError::room("create directory", &raft, 0))?;
    if !storage.list(&raft).map_err(LogError::room("list", &raft, 0))?.is_empty() {
        return Err(RecoveryError::NotEmpty(raft));
    }
    mark(storage, &raft).store(&image.cluster.incarnation.to_le_bytes())?;
    write_first_state(storage, &raft, me, image)?;
    let former = former.iter().map(|address| Voter { endpoint: Some(address.into()), ..Voter::default() });
    Files::new(storage, root).store_lineage(&lineage_of(image, String::new(), former.collect()))?;
    let identity = Identity {
        cluster_id: image.cluster.cluster_id,
        node_id: me.voter.id,
        role: Role::Controller,
        directory: me.voter.directory,
    };
    Ok(DataDir::format_recovered(storage, root, &identity)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::recovery::lead_again;
    use crate::quorum::{VoterId, VoterNode};
    use log::storage::memory::MemStorage;
    use protocol::metadata::recovery::{begin_again, next_incarnation};
    use protocol::testing::{FactGen, applied};
    use uuid::Uuid;

    #[test]
    fn an_interrupted_recovery_is_repeated_and_a_finished_one_is_recognised() {
        let storage: Arc<dyn Storage> = Arc::new(MemStorage::new());
        let (root, raft) = (Path::new("/data"), Path::new("/data/raft"));
        let old = applied(&MetadataImage::default(), &FactGen::history(5, 50)).0;
        let image = begin_again(&old, next_incarnation(1, 9), 3);
        let voter = VoterId { id: 2, directory: Uuid::from_u128(7) };
        let me = VoterSpec { voter, node: VoterNode { host: "c2".into(), port: 9093, locality: "eu/dc1/r1".into() } };

        create_dir_durably(&*storage, raft).expect("a sound disk");
        mark(&storage, raft).store(&[0; 8]).expect("a sound disk");
        write_first_state(&storage, raft, &me, &old).expect("a sound disk");
        assert_eq!(recovered_incarnation(&storage, root).expect("nothing is wrong"), None);
        format_recovered(&storage, root, &me, &image, &[]).expect("the rest of the first run is deleted");
        let found = recovered_incarnation(&storage, root).expect("it was recovered");
        assert_eq!(found, Some(image.cluster.incarnation));
        assert!(matches!(format_recovered(&storage, root, &me, &old, &[]), Err(RecoveryError::Directory(_))));
        // Months later the cluster needs another recovery. This directory is not its result.
        lead_again(&storage, raft, me.voter).expect("a sound disk");
        let refused = recovered_incarnation(&storage, root).expect_err("it is in use");
        assert!(matches!(refused, RecoveryError::HasLed { .. }), "{refused:?}");
        assert!(refused.to_string().contains("/data belongs to controller 2, which has led"), "{refused}");
    }

    #[test]
    fn a_raft_log_that_no_recovery_made_is_never_deleted() {
        let storage: Arc<dyn Storage> = Arc::new(MemStorage::new());
        let image = applied(&MetadataImage::default(), &FactGen::history(5, 50)).0;
        let me = VoterSpec { voter: VoterId { id: 2, directory: Uuid::from_u128(7) }, node: VoterNode::default() };
        create_dir_durably(&*storage, Path::new("/data/raft/log")).expect("a sound disk");
        let refused = format_recovered(&storage, Path::new("/data"), &me, &image, &[]);
        assert!(matches!(refused, Err(RecoveryError::NotEmpty(_))), "{refused:?}");
    }
}
