//! Formats a controller's data directory: writes its identity, and the first voters of a new cluster. Only a command does this, never a
//! starting process: otherwise a majority of empty disks could elect a leader that lacks committed facts.

use crate::quorum::{ChangeError, VoterSpec, check_first_voters};
use log::data_dir::{DataDir, DataDirError, Identity, Role};
use log::storage::{Storage, create_dir_durably};
use log::{Damage, LogError, StateFile};
use protocol::ids::ControllerId;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// Name of the file with the first voters.
const BOOTSTRAP: &str = "bootstrap";

/// Directory of the Raft state within a data directory.
const RAFT: &str = "raft";

/// Why a directory was not formatted.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The directory is in use or formatted already, or a call failed.
    #[error(transparent)]
    Directory(#[from] DataDirError),
    /// The file with the first voters could not be written.
    #[error(transparent)]
    Record(#[from] LogError),
    /// These voters would not be allowed by a change of voters, either.
    #[error("first voter set: {0}")]
    Voters(#[from] ChangeError),
    /// The first voters name this controller with another directory.
    #[error("voter {id} of the first voter set has directory {named}, this directory is {directory}")]
    AnotherDirectory {
        id: u32,
        /// The directory id in the list of first voters.
        named: Uuid,
        /// The id of the directory being formatted.
        directory: Uuid,
    },
}

/// Formats a directory for a controller. `voters` are the first voters, the same on each of them; none for a controller that will be added
/// to a running cluster.
/// Changes nothing in a directory that was formatted before.
pub fn format_controller(
    storage: &Arc<dyn Storage>,
    path: &Path,
    cluster_id: Uuid,
    node_id: ControllerId,
    directory: Uuid,
    voters: &[VoterSpec],
) -> Result<(), FormatError> {
    if let Some(spec) = voters.iter().find(|v| v.voter.id == node_id.0 && v.voter.directory != directory) {
        return Err(FormatError::AnotherDirectory { id: node_id.0, named: spec.voter.directory, directory });
    }
    if !voters.is_empty() {
        check_first_voters(voters)?;
    }
    let identity = Identity { cluster_id, node_id: node_id.0, role: Role::Controller, directory };
    // The identity is written last, so that a formatted directory has its voters.
    if DataDir::peek(storage, path)?.is_none() && !voters.is_empty() {
        let raft = path.join(RAFT);
        create_dir_durably(&**storage, &raft).map_err(LogError::room("create directory", &raft, 0))?;
        write_first_voters(storage, &raft, voters)?;
    }
    Ok(DataDir::format(storage, path, &identity)?)
}

pub(crate) fn write_first_voters(
    storage: &Arc<dyn Storage>,
    raft: &Path,
    voters: &[VoterSpec],
) -> Result<(), LogError> {
    let bytes = postcard::to_vec(voters).expect("voters hold only types that postcard can write");
    StateFile::new(Arc::clone(storage), raft.join(BOOTSTRAP)).store(&bytes)
}

/// The first voters as given to [`format_controller`]. They may name this controller with another directory: then its disk was replaced.
pub fn read_first_voters(storage: &Arc<dyn Storage>, raft: &Path) -> Result<Vec<VoterSpec>, LogError> {
    let file = StateFile::new(Arc::clone(storage), raft.join(BOOTSTRAP));
    let Some(bytes) = file.load()? else { return Ok(Vec::new()) };
    let voters = postcard::from_bytes(&bytes);
    Ok(voters.map_err(|e| Damage::new(file.path(), 0, format!("the first voter set does not decode: {e:?}")))?)
}
