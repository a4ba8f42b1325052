//! Holding back retention and compaction, so that a copy elsewhere can still get every record, and a rewind can still bring back the
//! older value of a key. Tombstones and markers are removed only by a compaction that reaches them, so they are held back, too.
//!
//! Invariant: while its link or the backup holds back, a replica deletes and compacts only below what each has told it last, and
//! nothing if it was told nothing. That is kept in memory only. A log that is being restored is left alone altogether.
//! Without a lease, no compaction begins unless the disk is short of room, and then only below what was stable under the lease.

use protocol::error::{ApiError, ErrorCode};
use protocol::extract::Position;
use protocol::ids::{HistoryId, LinkId};
use protocol::metadata::links::Link;

use super::Partition;
use super::io::PartitionIo;
use broker_replica::RoleName;
use broker_replica::lease::{Guard, Now};

/// How far retention and compaction may go, and who has said so.
#[derive(Debug, Default)]
pub(super) struct Keeps {
    link: Option<(LinkId, u64)>,
    backup: Option<(HistoryId, Position)>,
    /// The log's generation and its last stable offset when it was last looked at under a lease.
    leased: (u64, u64),
}

impl Partition {
    /// `holder` allows retention and compaction below this offset.
    pub fn keep_from(&mut self, holder: LinkId, offset: u64) {
        if self.replica.foreign().link.is_some_and(|link| link.id == holder) {
            self.keeps.link = Some((holder, offset));
        }
    }

    /// This history of the backup has the records before `stored`.
    pub fn keep_stored(&mut self, history: HistoryId, stored: Position) {
        self.keeps.backup = Some((history, stored));
    }

    /// Remembers how far the log may be compacted if the lease ends.
    pub(super) fn note_leased(&mut self, now: Now) {
        if let Some(stable) = self.replica.compactable_to().filter(|_| now.permits(Guard::Lease)) {
            self.keeps.leased = (self.log.generation(), stable);
        }
    }

    /// Cuts do not wait for a fenced broker, so one without a lease may not know that a link holds this partition back. What is stable
    /// under the lease is below every cut of such a link. Retention need not wait, because a mirror notices what that has removed.
    pub(super) fn compaction_limit(&self, now: Now, out: &dyn PartitionIo) -> u64 {
        match self.keeps.leased {
            _ if now.permits(Guard::Lease) => u64::MAX,
            (generation, stable) if generation == self.log.generation() && out.is_short_of_room(self.at) => stable,
            _ => 0,
        }
    }

    /// The first offset that retention and compaction must leave alone.
    pub(super) fn held_from(&self) -> u64 {
        let foreign = self.replica.foreign();
        let for_link = match foreign.link.filter(|link| link.holds_back) {
            Some(link) => self.kept_for(link.id),
            None if foreign.is_restoring => 0,
            None => u64::MAX,
        };
        for_link.min(self.held_for_backup())
    }

    pub(super) fn kept_for(&self, link: LinkId) -> u64 {
        self.keeps.link.filter(|(holder, _)| *holder == link).map_or(0, |(_, offset)| offset)
    }

    /// Refuses to delete records that the mirror lacks, since it would have to set its whole log aside. None = the high watermark.
    /// A request that the replica refuses for good passes.
    pub fn expect_mirrored(&self, link: &Link, before: Option<u64>) -> Result<(), ApiError> {
        let (committed, copied) = (self.replica.high_watermark(), self.kept_for(link.id).max(self.log.start_offset()));
        let (to, leads) = (before.unwrap_or(committed), matches!(self.replica.role(), RoleName::Leader(_)));
        let is_copied = link.is_mirrored && link.state.takes_writes() && !link.terms.is_paused;
        if !leads || !is_copied || to <= copied || to > committed {
            return Ok(());
        }
        let name = &link.name;
        let message = format!(
            "the mirror of link {name} has confirmed only the records before offset {copied}; wait for it, or run \
             `seawall link pause {name}` here and resume it afterwards. Nothing is copied meanwhile, --max-lag stops \
             writes, and the mirror sets its copy of this partition aside"
        );
        Err(ApiError { message, ..ApiError::bad(ErrorCode::LagBoundReached, "before", to, copied) })
    }

    /// The first offset that must not be deleted, because the backup may lack it.
    pub fn held_for_backup(&self) -> u64 {
        let Some(backup) = self.replica.foreign().backup.filter(|backup| backup.holds_back) else { return u64::MAX };
        let stored = self.keeps.backup.filter(|(history, _)| *history == backup.history);
        stored.map_or(0, |(_, stored)| self.shared_with(stored)).max(self.log.start_offset())
    }

    /// Up to where this log is known to have the records that lead to a position. After an unclean election it has others.
    fn shared_with(&self, position: Position) -> u64 {
        let Some(epoch) = position.epoch else { return 0 };
        let ours = self.log.epochs().end_offset_for(epoch, self.log.end_offset());
        if ours.epoch == Some(epoch) { ours.end.min(position.offset) } else { 0 }
    }
}
