//! Where logs may start. Only retention and requests remove records, and a mirror that this overtakes has to report it.

use super::LinkLaws;
use super::logs::Tree;
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::plan::{INPUT, LEDGER, TABLE};
use crate::process::Process;
use crate::sometimes::Sometimes;
use crate::world::World;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Rewind;

/// What has been removed from a partition, in either cluster.
#[derive(Debug, Default)]
pub(super) struct Trimmed {
    start: u64,
    asked: u64,
    led: [Option<Led>; 2],
    /// It had no record yet when its topic was in the mirror's cut, so the link has to copy it from offset 0.
    is_linked_from_zero: bool,
}

/// The log of a cluster's leader, when one last knew its high watermark.
#[derive(Debug, Clone, Copy)]
struct Led {
    rewind: Option<Rewind>,
    high_watermark: u64,
    end: u64,
}

/// Whether the last records before the start of a log are older than `retention.ms`, in some history.
fn has_expired(tree: &Tree, process: &Process, partition: &Partition, now: Millis) -> bool {
    let limit = process.image().topic_config(partition.at().topic).retention_ms;
    let Some(limit) = limit.filter(|ms| *ms <= crate::plan::DURATION_MAX_MS) else { return false };
    let (time, start) = (process.setup.clock.latest_for_retention(now), partition.log().start_offset());
    (0..tree.batches.len()).filter(|last| tree.batches[*last].header.next_offset() == start).any(|last| {
        let records = tree.back_from(Some(last)).map(|it| &tree.batches[it]).find(|it| it.commits.is_none());
        records.is_none_or(|batch| batch.header.max_timestamp <= time.saturating_sub_unsigned(limit))
    })
}

impl LinkLaws {
    /// A replica has had its turn.
    pub(super) fn judge_start(
        &mut self,
        side: Side,
        world: &World,
        process: &Process,
        partition: &Partition,
    ) -> Result<(), String> {
        let (at, start, image) = (partition.at(), partition.log().start_offset(), process.image());
        let (tree, known, asked) =
            (&self.trees[&at], self.trimmed.entry(at).or_default(), world.laws.deletion_asked(at));
        if asked > known.asked.max(known.start) {
            let link = image.links.of_topic(at.topic).filter(|_| process.links.spares_mirror);
            let waits = link.is_some_and(|it| it.is_mirrored && it.holds_back && !it.terms.is_paused);
            let copied = tree.highest[side.other()];
            let what = || format!("{at}: the records before {asked} are deleted, and the mirror has got to {copied}");
            holds(Law::MirrorIsAPrefix, !waits || asked <= copied, what)?;
            let name = image.topics.get(at.topic).map_or("", |topic| &topic.name);
            self.tally.saw_if(name == INPUT, Sometimes::InputTrimmed);
            self.tally.saw_if([LEDGER, TABLE].contains(&name), Sometimes::OutputTrimmed);
        }
        known.asked = known.asked.max(asked);
        if start > known.start.max(known.asked) {
            let (limit, kept) = (image.topic_config(at.topic).retention_bytes, tree.most_bytes_from(start));
            let what = || format!("{at} starts at {start}, which leaves {kept} bytes; retention.bytes is {limit:?}");
            let has_expired = has_expired(tree, process, partition, world.now);
            self.tally.saw_if(has_expired, Sometimes::LinkedRecordsExpired);
            holds(Law::TrimsAreCommitted, has_expired || limit.is_some_and(|limit| kept >= limit), what)?;
        }
        known.start = known.start.max(start);
        let (replica, state) = (partition.replica(), world.quorum.image.topics.partition(at));
        let leads = state.is_some_and(|state| replica.role() == RoleName::Leader(state.leader_epoch));
        if let Some(high_watermark) = replica.wire_state().high_watermark.filter(|_| leads) {
            let (rewind, end) = (replica.foreign().log.rewind, replica.log_end());
            known.led[side] = Some(Led { rewind, high_watermark, end });
        }
        Ok(())
    }

    /// Topics may have joined the mirror's cut, left the link or got partitions.
    pub(super) fn note_empty_logs(&mut self) {
        for (at, tree) in &self.trees {
            let known = self.trimmed.entry(*at).or_default();
            known.is_linked_from_zero =
                self.bounds.has_begun(at.topic) && (known.is_linked_from_zero || tree.batches.is_empty());
        }
    }

    /// The controllers order a mirror's log to begin anew at `start`. It was overtaken if it ends earlier, unless this is the first copy
    /// of a log that may have had records before it was linked.
    pub(super) fn note_overtaking(&mut self, side: Side, before: &MetadataImage, at: TopicPartition, start: u64) {
        let Some(known) = self.trimmed.get(&at) else { return };
        let Some(led) = known.led[side].filter(|led| led.rewind == before.links.foreign_log(at).rewind) else { return };
        if (led.high_watermark > 0 || known.is_linked_from_zero) && led.end < start {
            self.tally.saw_if(led.high_watermark == 0, Sometimes::EmptyLogOvertaken);
            self.overtaken[side] = Some(at);
        }
    }
}
