//! Decides when a log may be copied anew. The [former log](super::former) stays during the copy, so the disk needs room for both.
//!
//! A broker that returns after a long time copies all its compacted partitions. They take turns as far as the free space demands, so
//! that they do not fill the disk with copies of which none can finish. A replica that waits keeps its log as it is.

use log::Log;
use log::data_dir::{DataDir, Earmark};
use std::path::Path;

use super::Partition;
use super::strays::room;

#[derive(Debug, Default)]
pub(super) struct CopyRoom {
    /// The size of the former log, which is the best guess for that of its copy.
    earmark: Option<Earmark>,
    /// The wait for room has been logged.
    is_awaited: bool,
}

impl CopyRoom {
    /// Earmarks what is left of a copy that began before the log was opened.
    pub(super) fn of(log: &Log, data: &DataDir) -> Self {
        let left = log.former().map(|former| size_of(data, &former).saturating_sub(log.size_bytes()));
        Self { earmark: left.map(|bytes| data.earmark(bytes)), is_awaited: false }
    }

    pub(super) fn release(&mut self) {
        self.earmark = None;
    }
}

/// Files that cannot be read are left out, since this is only an estimate.
fn size_of(data: &DataDir, dir: &Path) -> u64 {
    let len = |name: &str| data.storage().open(&dir.join(name)).and_then(|file| file.len()).ok();
    data.storage().list(dir).iter().flatten().filter_map(|entry| len(&entry.name)).sum()
}

impl Partition {
    /// Earmarks the room for a copy of this log. False: the copy has to wait. One that the partition needs begins in any case, since it
    /// may be smaller than the old log.
    pub(super) fn find_room_for_copy(&mut self) -> bool {
        // A copy that begins again has its earmark already.
        if self.log.former().is_some() {
            return true;
        }
        let bytes = self.log.size_bytes();
        self.copy_room.earmark = Some(self.data.earmark(bytes));
        let fits = || room(&self.data).is_ok_and(|room| self.data.earmarked() <= room);
        let may_begin = bytes == 0 || !self.replica.can_be_spared() || fits();
        let was_awaited = std::mem::replace(&mut self.copy_room.is_awaited, !may_begin);
        if !may_begin {
            self.copy_room.release();
            if !was_awaited {
                tracing::warn!(partition = %self.at, bytes, "no room to copy the log anew beside the old one: the replica waits");
            }
        }
        may_begin
    }
}
