//! Decides whether the disk has room to keep a [former log](super::former) that the partition can do without.
//!
//! A broker that returns after a long time copies all its compacted partitions at once. Each copy earmarks the room that it has yet to
//! fill, so that they do not all count on the same free space. No copy waits: its records matter more than the outdated ones.

use log::Log;
use log::data_dir::{DataDir, Earmark};
use std::path::Path;

use super::Partition;
use super::strays::room;
use crate::limits::FORMER_LOG_FLOOR_BYTES;

/// For what is left of a copy, if one is under way. The size of the former log is the best guess for that of its copy.
pub(super) fn earmark_rest(log: &Log, data: &DataDir) -> Option<Earmark> {
    log.former().map(|former| data.earmark(size_of(data, &former).saturating_sub(log.size_bytes())))
}

/// Files that cannot be read are left out, since this is only an estimate.
fn size_of(data: &DataDir, dir: &Path) -> u64 {
    let len = |name: &str| data.storage().open(&dir.join(name)).and_then(|file| file.len()).ok();
    data.storage().list(dir).iter().flatten().filter_map(|entry| len(&entry.name)).sum()
}

impl Partition {
    /// Whether the former log has to make way, because the copy or other logs have grown until producers are about to be refused.
    pub(super) fn is_former_in_the_way(&self) -> bool {
        self.log.former().is_some()
            && self.replica.can_be_spared()
            && self.data.free_space().is_ok_and(|free| free < FORMER_LOG_FLOOR_BYTES)
    }

    /// Whether this log is kept while it is copied anew. If so, this earmarks the room for the copy.
    pub(super) fn keeps_during_copy(&mut self, is_needed: bool) -> bool {
        let bytes = self.log.size_bytes();
        // Taken first, because other shards may be deciding too.
        self.copy_room = Some(self.data.earmark(bytes));
        let is_kept = is_needed || bytes == 0 || room(&self.data).is_ok_and(|room| self.data.earmarked() <= room);
        if !is_kept {
            self.copy_room = None;
            tracing::warn!(partition = %self.at, bytes, "no room to keep the old log during its copy: it is deleted");
        }
        is_kept
    }
}
