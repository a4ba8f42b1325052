//! Puts what is intact in a damaged stray back as its partition's log, while the broker is stopped.
//!
//! Invariant: the registry calls the partition damaged before the new log appears. So its restart proof fails, and only an unclean
//! election can make it the leader.

use log::data_dir::DataDir;
use log::registry::{Event, Registry};
use log::salvage::{DamagedFiles, Salvage};
use log::storage::remove_tree;
use log::{LogError, StateFile};
use protocol::ids::TopicPartition;
use std::path::Path;

use super::checkpoints::NoCheckpoints;
use super::recovery::recover_keeping;
use super::registry_writer::key;
use crate::partition::damaged_logs::Losses;
use crate::partition::producers::DELETED_PAGE;

#[derive(Debug, thiserror::Error)]
pub enum SalvageError {
    #[error("the partition has another log by now, which ends at offset {0}; it is not replaced")]
    Occupied(u64),
    #[error(transparent)]
    Log(#[from] LogError),
}

/// The stray keeps its records, and gets a list of the losses for health. After a failure or a crash, the call can be repeated.
pub fn put_back(data: &DataDir, at: TopicPartition, stray: &Path, examined: &Salvage) -> Result<(), SalvageError> {
    let storage = data.storage();
    let mut registry = Registry::open(storage, &data.registry_dir())?;
    // Only a recovery shows whether the partition has records, since they may be in the journal.
    let present = recover_keeping(data, &mut registry, &NoCheckpoints, 1)?.partitions.remove(&at);
    if let Some(end) = present.map(|opened| opened.log.end_offset()).filter(|end| *end > 0) {
        return Err(SalvageError::Occupied(end));
    }
    let unfinished = data.strays_dir().join("salvaging");
    let clear = || remove_tree(&**storage, &unfinished).map_err(LogError::room("remove", &unfinished, 0));
    clear()?;
    if let Err(error) = write(data, stray, examined, &unfinished) {
        clear()?;
        return Err(error.into());
    }
    Losses::store(data, stray, examined, false)?;
    registry.record(&[(key(at), Event::SetAside)])?;
    data.delete_partition(at.topic.0, at.partition)?;
    let dir = data.partition_dir(at.topic.0, at.partition);
    storage.rename(&unfinished, &dir).map_err(LogError::room("rename", &unfinished, 0))?;
    data.sync_partition_names()?;
    let strays = data.strays_dir();
    storage.sync_dir(&strays).map_err(LogError::room("sync of directory", &strays, 0))?;
    Ok(Losses::store(data, stray, examined, true)?)
}

fn write(data: &DataDir, stray: &Path, examined: &Salvage, to: &Path) -> Result<(), LogError> {
    let files = DamagedFiles::open(data.storage(), stray)?;
    let mut log = files.write(examined, to)?;
    match StateFile::new(data.storage().clone(), stray.join(format!("note.{DELETED_PAGE}"))).load() {
        Ok(Some(page)) if !files.is_of_earlier_release() => log.store_durable_page(DELETED_PAGE, &page)?,
        Ok(_) => {}
        Err(error) => tracing::error!(%error, "a retry of a deleted batch may be stored again"),
    }
    log.close_clean()
}
