//! Holding back retention and compaction, so that a copy elsewhere can still get every record, and a rewind can still bring back the
//! older value of a key. Tombstones and markers are removed only by a compaction that reaches them, so they are held back, too.
//!
//! Invariant: while its link holds back, a replica deletes and compacts only below the offset that it was told last, and nothing if it
//! was told none. The offset is kept in memory only.

use protocol::ids::LinkId;

use super::Partition;

impl Partition {
    /// `holder` allows retention and compaction below this offset.
    pub fn keep_from(&mut self, holder: LinkId, offset: u64) {
        if self.replica.foreign().link.is_some_and(|link| link.id == holder) {
            self.kept_from = Some((holder, offset));
        }
    }

    /// The first offset that retention and compaction must leave alone.
    pub(super) fn held_from(&self) -> u64 {
        match self.replica.foreign().link.filter(|link| link.holds_back) {
            Some(link) => self.kept_from.filter(|(holder, _)| *holder == link.id).map_or(0, |(_, offset)| offset),
            None => u64::MAX,
        }
    }
}
