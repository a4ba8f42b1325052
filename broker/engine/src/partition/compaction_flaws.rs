//! Where a compacted log does not hold just the latest value of each key: a batch that compaction has to skip, or values that it has
//! removed for the sake of records which were then given up. A page keeps both for health, since no later compaction may find them again.

use log::LogError;
use protocol::ids::{LeaderEpoch, Millis};
use serde::{Deserialize, Serialize};

use super::Partition;
use super::io::PartitionIo;
use super::notices::{Kind, Notice};
use super::set_aside::Label;
use crate::limits::LOSS_NOTED_MS;
use broker_replica::RoleName;

/// Another format would need another name.
const PAGE: &str = "flaws";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Flaws {
    /// The offset and the epoch of the first batch that the last compaction has skipped.
    skipped: Option<(u64, u32)>,
    /// The last edition that this replica has begun after a loss, its offset, and the day. That is erased when health stops telling of it.
    edition: Option<(u32, u64, Label)>,
}

/// The flaws that are known, and those in the page.
pub(super) type KnownFlaws = Option<Box<(Flaws, Flaws)>>;

impl Partition {
    fn flaws(&mut self) -> &mut (Flaws, Flaws) {
        self.compaction.flaws.get_or_insert_with(|| {
            let page = self.log.load_durable_page(PAGE).unwrap_or_else(|error| {
                tracing::warn!(partition = %self.at, %error, "what compaction has skipped is not known until it runs again");
                None
            });
            let stored: Flaws = page.and_then(|page| postcard::from_bytes(&page).ok()).unwrap_or_default();
            Box::new((stored, stored))
        })
    }

    /// A compaction has skipped the batch at this offset, or has read the whole log without skipping one.
    pub(super) fn note_skipped(&mut self, offset: Option<u64>) {
        let skipped = offset.and_then(|offset| Some((offset, self.log.epochs().epoch_at(offset)?)));
        if std::mem::replace(&mut self.flaws().0.skipped, skipped) != skipped && skipped.is_some() {
            let what = "compaction keeps a batch that it cannot read, and all tombstones behind it";
            tracing::warn!(partition = %self.at, offset, "{what}");
        }
    }

    /// Notes an edition that this leader has begun after a loss, and stores what has changed. On a full disk, a later call tries again.
    pub(crate) fn keep_flaws(&mut self, out: &mut dyn PartitionIo) {
        let basis = self.replica.basis();
        if self.dead || basis.end == 0 {
            return;
        }
        let has_begun = self.replica.edition_of_loss() == Some(basis.edition)
            && self.replica.role() == RoleName::Leader(LeaderEpoch(basis.edition));
        let (flaws, stored) = self.flaws();
        let is_new = has_begun && flaws.edition.is_none_or(|(edition, ..)| edition != basis.edition);
        if is_new {
            flaws.edition = Some((basis.edition, basis.end, Label::today(out.wall_ms())));
        }
        let changed = (flaws != stored).then_some(*flaws);
        if is_new {
            self.compaction.loss_noted_since = None;
        }
        let Some(flaws) = changed else { return };
        match self.log.store_durable_page(PAGE, &postcard::to_vec(&flaws).expect("plain numbers always serialise")) {
            Ok(()) => self.flaws().1 = flaws,
            Err(LogError::DiskFull { .. }) => {}
            Err(error) => self.fail("storing what compaction has skipped", &error, out),
        }
    }

    /// Ends the note about lost values once its day is past. That may come from a wrong clock, so this process must have shown it for a day, too.
    fn end_note_if_due(&mut self, wall_ms: i64, now: Millis) {
        let edition = self.compaction.flaws.as_mut().and_then(|flaws| flaws.0.edition.as_mut());
        let Some((.., day)) = edition else { return };
        let since = *self.compaction.loss_noted_since.get_or_insert(now);
        if now >= since + LOSS_NOTED_MS && !day.is_recent(wall_ms) {
            *day = Label::None;
        }
    }

    /// What health has to say. A skipped batch counts for as long as the log has it.
    pub(crate) fn compaction_notices(&mut self, wall_ms: i64, now: Millis) -> impl Iterator<Item = Notice> + use<> {
        self.end_note_if_due(wall_ms, now);
        let Flaws { skipped, edition } = self.compaction.flaws.as_ref().map(|flaws| flaws.0).unwrap_or_default();
        let (log, at) = (&self.log, self.at);
        let is_there = |(offset, epoch): &(u64, u32)| {
            (log.start_offset()..log.end_offset()).contains(offset) && log.epochs().epoch_at(*offset) == Some(*epoch)
        };
        let skipped = skipped.filter(is_there).map(|(offset, _)| (Kind::BatchSkipped, format!("offset {offset}")));
        let lost = edition.filter(|(.., day)| *day != Label::None);
        let lost = lost.map(|(_, end, _)| (Kind::ValuesLost, format!("below offset {end}")));
        skipped.into_iter().chain(lost).map(move |(kind, offsets)| Notice { kind, at, offsets })
    }
}
