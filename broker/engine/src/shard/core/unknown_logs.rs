//! Tells logs that the controllers have lost from those whose purge they never remembered. Purges are remembered only from
//! [`Feature::PurgedTopics`] on, so an empty file, the *mark*, says that no log in this data directory was purged before that.
//!
//! Invariant: the mark is set or removed only while the image knows all logs, so each one is judged by the mark that it was kept under.
//! A log that is unknown in spite of the mark was lost by controllers that have gone back, or its purge has dropped out of their list.

use log::LogError;
use log::data_dir::{DataDir, parse_partition};
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::{CoreIo, ShardCore};
use crate::fatal::Fatal;
use crate::partition::damaged_logs::is_unjudged;

const MARK: &str = "purges-remembered";

fn mark(data: &DataDir) -> PathBuf {
    data.root().join(MARK)
}

impl<Io: CoreIo> ShardCore<Io> {
    /// Whether the controllers should know this partition or its purge, and do not. A mark that cannot be looked for counts as set.
    pub(super) fn is_unaccounted_for(&self, at: TopicPartition) -> bool {
        self.image.has_no_trace_of(at) && self.data.storage().exists(&mark(&self.data)).unwrap_or(true)
    }

    /// Makes the mark follow the `metadata.version`, which controllers that have gone back can lower. A later call tries again.
    pub(super) fn keep_purge_mark(&mut self) {
        let is_wanted = self.image.cluster.allows(Feature::PurgedTopics);
        if !self.planned || self.postponed || self.has_purge_mark == Some(is_wanted) {
            return;
        }
        match self.set_purge_mark(is_wanted) {
            Ok(is_done) => self.has_purge_mark = is_done.then_some(is_wanted),
            Err(error) if error.shortage().is_some() => {}
            Err(error) => self.io.fatal(Fatal::Disk(error.to_string())),
        }
    }

    /// False: some shard has yet to judge a log that the image does not know.
    fn set_purge_mark(&self, is_wanted: bool) -> Result<bool, LogError> {
        let (storage, root, path) = (self.data.storage(), self.data.root(), mark(&self.data));
        if storage.exists(&path).map_err(LogError::room("look for", &path, 0))? == is_wanted {
            return Ok(true);
        }
        let partition_of = |stray: &Path| parse_partition(stray.file_name()?.to_str()?.split('.').next()?);
        let mut logs = self.data.partitions()?;
        logs.extend(
            self.data.strays()?.iter().filter(|stray| is_unjudged(stray)).filter_map(|stray| partition_of(stray)),
        );
        let mut logs = logs.into_iter().map(|(topic, partition)| TopicPartition { topic: TopicId(topic), partition });
        if logs.any(|at| self.image.has_no_trace_of(at)) {
            return Ok(false);
        }
        let changed = if is_wanted { storage.create(&path).map(drop) } else { storage.remove(&path) };
        match changed {
            // Another shard was faster.
            Err(error) if matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {}
            other => other.map_err(LogError::room("change", &path, 0))?,
        }
        storage.sync_dir(root).map_err(LogError::room("sync directory", root, 0))?;
        Ok(true)
    }
}
