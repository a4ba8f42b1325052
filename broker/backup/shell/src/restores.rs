//! What a broker keeps in memory of restores. None of it is needed after a restart.

use parking_lot::Mutex;
use protocol::metadata::backup::RestoreState;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::RestoreRecord;
use protocol::rpc::pb::backup::v1::RestoreProgress;
use restore::Notes;
use std::sync::Arc;

/// Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Restores {
    pub(crate) notes: Notes,
    /// What this broker last knew as the overseer.
    pub(crate) overseen: Arc<Mutex<RestoreProgress>>,
    /// Held while a request is planned and executed, since each has a whole cut in memory.
    pub(crate) planning: Arc<tokio::sync::Mutex<()>>,
}

impl Restores {
    /// Of the restore under way, or the last one. Only a broker that has overseen it knows more than the image does.
    pub(crate) fn progress(&self, image: &MetadataImage) -> Option<RestoreProgress> {
        let restore = image.backup.restore.as_ref()?;
        let record = RestoreRecord::from(restore);
        let overseen = self.overseen.lock().clone();
        let is_same = overseen.restore.as_ref().is_some_and(|known| known.id == record.id);
        let known = RestoreProgress { restore: Some(record), ..if is_same { overseen } else { Default::default() } };
        Some(match restore.state {
            RestoreState::Running if is_same => known,
            RestoreState::Running => RestoreProgress { step: "beginning".to_owned(), ..known },
            RestoreState::Done | RestoreState::Cancelled => {
                RestoreProgress { step: String::new(), problems: Vec::new(), bytes_per_second: 0, ..known }
            }
        })
    }
}
