//! Orders the rewinds of a mirror's partitions that cannot be copied any further.
//!
//! Invariants: a diverged log is rewound only in `Resyncing`. Records are set aside only after the report about them is in the log.
//! A partition is rewound again only once all its in-sync replicas have applied the last rewind.

use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{LinkState, RewindTo};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{AwaitPartitions, PartitionRewind, RewindPartitions, change_link_request::Change};
use protocol::rpc::pb::links::v1::{CopyState, PartitionOutcome, SwitchKind};
use std::collections::{BTreeMap, BTreeSet};

use super::copying::Copying;
use super::problems::first_of;
use super::shared::Shared;
use super::skips::{self, Origins};
use super::tombstones::{Watches, keep_nothing, may_keep, tombstone_ms};
use super::{lost_rewinds, orphans, shown_epochs};
use crate::context::{Cx, name_of, numbered, partitions_of, topics_of};
use crate::limits::{PARTITIONS_PER_COMMAND, PROBLEM_AFTER_MS};
use crate::pending::Pending;
use crate::survey::Log;

#[derive(Debug, Default)]
pub(super) struct Repairs {
    watches: Watches,
    pub(super) origins: Origins,
    /// What a resync waits for.
    pub(super) unresolved: Option<String>,
    /// The partitions in which this resync has found nothing left that the owner lacks. Retention may overtake them again and again.
    pub(super) resolved: BTreeSet<TopicPartition>,
}

/// The commands for these rewinds.
pub(super) fn rewind(image: &MetadataImage, rewinds: &[(TopicPartition, RewindTo)]) -> Vec<Change> {
    rewind_showing(image, rewinds, |_| None)
}

/// The same, with the leader epochs that clients are to be shown afterwards.
fn rewind_showing(
    image: &MetadataImage,
    rewinds: &[(TopicPartition, RewindTo)],
    epoch: impl Fn(TopicPartition) -> Option<u32>,
) -> Vec<Change> {
    let order = |(at, to): &(TopicPartition, RewindTo)| {
        let (RewindTo::End(offset) | RewindTo::Empty(offset)) = *to;
        let (number, is_empty) = (image.links.foreign_log(*at).rewinds() + 1, matches!(to, RewindTo::Empty(_)));
        let (topic_id, source_epoch) = (topic_id_bytes(at.topic), epoch(*at));
        PartitionRewind { topic_id, partition: at.partition, number, offset, is_empty, source_epoch }
    };
    let command = |some: &[_]| Change::Rewind(RewindPartitions { partitions: some.iter().map(order).collect() });
    rewinds.chunks(PARTITIONS_PER_COMMAND).map(command).collect()
}

/// The commands that make these partitions wait, or stop waiting. Those of a topic should follow each other.
pub(super) fn wait(partitions: &[TopicPartition], is_waiting: bool) -> Vec<Change> {
    let of_topics = partitions.chunk_by(|one, other| one.topic == other.topic);
    let command = |some: &[TopicPartition]| {
        let partitions = some.iter().map(|at| at.partition).collect();
        Change::AwaitPartitions(AwaitPartitions { topic_id: topic_id_bytes(some[0].topic), partitions, is_waiting })
    };
    of_topics.flat_map(|all| all.chunks(PARTITIONS_PER_COMMAND)).map(command).collect()
}

fn may_be_rewound(image: &MetadataImage, at: TopicPartition, log: &Log) -> bool {
    // A log that is being copied is rarely settled, but its high watermark passes a rewind only with all in-sync replicas.
    let has_passed = |(RewindTo::End(offset) | RewindTo::Empty(offset)): RewindTo| log.end.high_watermark > offset;
    log.is_settled || image.links.foreign_log(at).rewind.is_none_or(|rewind| has_passed(rewind.to))
}

fn records(log: &Log) -> u64 {
    log.end.high_watermark.saturating_sub(log.end.log_start)
}

impl Repairs {
    pub(super) fn resume(cx: &Cx, shared: &Shared) -> Self {
        Self { watches: Watches::resume(cx, shared), ..Self::default() }
    }

    /// Acts on a survey. Returns whether the next one should follow soon.
    pub(super) fn repair(&mut self, cx: &mut Cx, shared: &mut Shared, copying: &Copying) -> bool {
        assert!(cx.link.state.copies(), "only a mirror gives up records for the sake of its source");
        let (image, link) = (cx.image, cx.link);
        if link.terms.is_paused || !shared.peer.is_present(cx.now) || !shared.peer.is_owner(link) {
            shown_epochs::follow_without_owner(cx, shared);
            return false;
        }
        if let Some(newest) = copying.queue.newest() {
            self.watches.find_missed(cx, shared, copying, newest);
        }
        if !shared.partition_lane.is_ready(cx) {
            return true;
        }
        let recopies = recopies(cx, shared);
        let (mut rewinds, mut outcomes, mut released) = (Vec::new(), Vec::new(), Vec::new());
        let (mut skipped, mut diverged, mut unkept) = (Vec::new(), Vec::new(), Vec::new());
        let is_any_wanted = link.state == LinkState::Resyncing || !recopies.is_empty();
        let has_fault = |id| shared.surveys.seen.faulty.contains(&id) || image.outline(id).first_waiting.is_some();
        for topic in topics_of(image, link.id).filter(|topic| is_any_wanted || has_fault(topic.id)) {
            for (at, _) in numbered(topic) {
                // What a failover has left undone here is found as a divergence.
                released.extend(image.links.foreign_log(at).is_waiting.then_some(at));
                let Some(log) = shared.surveys.seen.get(at).filter(|log| may_be_rewound(image, at, log)) else {
                    continue;
                };
                let start = source_start(copying.queue.newest(), at, log);
                let is_overtaken = log.state == CopyState::Overtaken && start > log.end.high_watermark;
                if let Some((to, outcome)) = resync_of(cx, shared, copying.queue.newest(), topic, at)
                    .filter(|_| link.state == LinkState::Resyncing && !is_overtaken)
                {
                    rewinds.push((at, to));
                    outcomes.push(outcome);
                    diverged.push(at);
                } else if is_overtaken || recopies.contains_key(&at) {
                    let ordered = recopies.get(&at).copied().flatten().filter(|_| !is_overtaken);
                    let kept = ordered.filter(|end| may_keep(cx, shared, at, *end));
                    unkept.extend((kept != ordered).then_some(at));
                    rewinds.push((at, kept.map_or(RewindTo::Empty(start), RewindTo::End)));
                }
                if rewinds.last() == Some(&(at, RewindTo::Empty(start))) {
                    skipped.extend(self.origins.skip(at, log, start));
                }
            }
        }
        keep_nothing(cx, shared, &unkept);
        skips::report(cx, shared, &skipped);
        let has_diverged = !outcomes.is_empty();
        lost_rewinds::note_tails(cx, shared, &diverged, &mut outcomes);
        for warning in resync_warnings(cx, shared, &diverged) {
            shared.switches.warn(cx, warning);
        }
        shared.switches.report(cx, SwitchKind::Resync, outcomes);
        note_ordered(image, shared, &rewinds);
        let mut changes = rewind_showing(image, &rewinds, |at| shared.surveys.seen.get(at)?.copy.peer_leader_epoch);
        changes.extend(wait(&released, false).into_iter().chain(shown_epochs::follow_batches(cx, shared)));
        if link.state == LinkState::Resyncing {
            changes.extend(orphans::settle(cx, shared));
            self.check_resync(cx, shared, copying, has_diverged || !released.is_empty() || !recopies.is_empty());
        }
        let is_busy = !changes.is_empty();
        shared.partition_lane.submit(cx, changes);
        is_busy || (link.state == LinkState::Resyncing && cx.now.mono < shared.state_since + PROBLEM_AFTER_MS)
    }

    /// Ends a resync once every log has agreed or been empty. One that the owner hides or does not replace is reported and not waited for.
    fn check_resync(&mut self, cx: &mut Cx, shared: &mut Shared, copying: &Copying, is_busy: bool) {
        let mut first = None;
        for (at, _) in partitions_of(cx.image, cx.link.id) {
            let log = shared.surveys.seen.get(at);
            let is_rewound = log.is_some_and(|log| may_be_rewound(cx.image, at, log));
            match log.map(|log| (log.state, records(log))) {
                Some((CopyState::Agrees, _) | (CopyState::Overtaken, 0)) if is_rewound => _ = self.resolved.insert(at),
                Some((CopyState::Missing, _)) if is_rewound => continue,
                Some((CopyState::Diverged, _)) => _ = self.resolved.remove(&at),
                _ => {}
            }
            first = first.or((!self.resolved.contains(&at)).then_some(at));
        }
        self.unresolved = match first {
            Some(at) => Some(format!("{} to agree with the owner's log", name_of(cx.image, at))),
            None => orphans::unsettled(cx, shared)
                .map(|names| format!("the owner to get topic {names} (if its health says that it cannot, exclude it)")),
        };
        let has_compared = copying.queue.newest().is_some();
        if self.unresolved.is_none()
            && has_compared
            && !is_busy
            && shared.switches.running(SwitchKind::Resync).is_some()
        {
            let warnings = orphans::warnings(cx, shared);
            if let Some(switch) = &mut shared.switches.latest {
                switch.report.warnings.extend(warnings);
            }
            shared.switches.end(cx, None);
        }
    }
}

/// An order that has failed is forgotten once its log agrees with the source, and so gives no cause for another.
fn note_ordered(image: &MetadataImage, shared: &mut Shared, rewinds: &[(TopicPartition, RewindTo)]) {
    let next = |at: TopicPartition| image.links.foreign_log(at).rewinds() + 1;
    shared.ordered_rewinds.retain(|at, number| {
        let agrees = shared.surveys.seen.get(*at).is_some_and(|log| log.state == CopyState::Agrees);
        *number == next(*at) && !agrees && image.topics.partition(*at).is_some()
    });
    shared.ordered_rewinds.extend(rewinds.iter().map(|(at, _)| (*at, next(*at))));
}

/// The warnings about the rewinds of those of these partitions that have diverged.
pub(super) fn resync_warnings(cx: &Cx, shared: &Shared, partitions: &[TopicPartition]) -> Vec<String> {
    let count = upper_bound(cx.image, shared, partitions.iter().copied());
    count.into_iter().chain(unnoticed_rewinds(cx, shared, partitions)).collect()
}

/// Whether a resync begins from a mirror, and not from a fenced owner.
fn was_mirror(cx: &Cx, shared: &Shared) -> bool {
    shared.switches.running(SwitchKind::Resync).map_or(cx.link.state.copies(), |switch| switch.uses_cut)
}

/// Kafka's consumers notice a rewind only by a higher epoch than they know. A mirror can show none above its source's. They then
/// go back only to where their own epoch ends at the source.
fn unnoticed_rewinds(cx: &Cx, shared: &Shared, partitions: &[TopicPartition]) -> Option<String> {
    let mut unnoticed = partitions.iter().copied().filter(|at| {
        let shown = was_mirror(cx, shared).then(|| cx.image.shown_leader_epoch(*at).0);
        let log = shared.surveys.seen.get(*at).filter(|log| log.state == CopyState::Diverged);
        log.is_some_and(|log| log.copy.is_fork_hidden || log.copy.peer_leader_epoch <= log.end.last_epoch.max(shown))
    });
    let names = first_of(&name_of(cx.image, unnoticed.next()?), 1 + unnoticed.count());
    Some(format!(
        "Kafka consumers here may miss the rewind of {names}, because the owner's leader epochs do not show it; stop them, and set them back to where the logs part"
    ))
}

/// The warning of a resync that may count too many lost records in some of these partitions.
fn upper_bound(
    image: &MetadataImage,
    shared: &Shared,
    partitions: impl Iterator<Item = TopicPartition>,
) -> Option<String> {
    let is_unknown = |log: &Log| log.copy.is_fork_unknown && records(log) > 0;
    let mut unknown = partitions.filter(|at| shared.surveys.seen.get(*at).is_some_and(is_unknown));
    let names = first_of(&name_of(image, unknown.next()?), 1 + unknown.count());
    Some(format!(
        "the owner can no longer show which records of {names} it has had, so all are set aside; their count is an upper bound of the loss"
    ))
}

/// Where the source's log starts, or lower.
fn source_start(newest: Option<&Pending>, at: TopicPartition, log: &Log) -> u64 {
    let in_cut = || Some(newest?.end(at)?.log_start);
    log.copy.peer_log_start.or_else(in_cut).unwrap_or(0)
}

/// What a resync does to a partition, if that has diverged.
pub(super) fn resync_of(
    cx: &Cx,
    shared: &Shared,
    newest: Option<&Pending>,
    topic: &Topic,
    at: TopicPartition,
) -> Option<(RewindTo, PartitionOutcome)> {
    let outcome = |end, rewound_records| {
        let (topic, partition) = (topic.name.clone(), at.partition);
        PartitionOutcome { topic, partition, end, rewound_records, ..PartitionOutcome::default() }
    };
    if let Some(log) = shared.surplus(at).filter(|log| log.end.high_watermark > 0) {
        return Some((RewindTo::Empty(0), outcome(0, records(log))));
    }
    let log = shared.surveys.seen.get(at).filter(|log| log.state == CopyState::Diverged)?;
    let from = log.copy.diverges_at.filter(|from| *from < log.end.high_watermark)?;
    // Compaction may have removed values for the sake of records that go now. A former owner has compacted only below what
    // the new one has, and a mirror below its cuts.
    let is_below_cut =
        was_mirror(cx, shared) && shared.cut.as_ref().and_then(|cut| cut.end(at)).is_none_or(|end| from < end);
    let may_lack_values = (is_below_cut || !cx.link.holds_back) && tombstone_ms(cx.image, topic.id).is_some();
    let (to, end, rewound_records) = if may_lack_values || log.copy.is_fork_unknown || from < log.end.log_start {
        let start = source_start(newest, at, log);
        (RewindTo::Empty(start), start, records(log))
    } else {
        (RewindTo::End(from), from, log.end.high_watermark - from)
    };
    Some((to, outcome(end, rewound_records)))
}

/// The partitions that still have to be copied anew, and from which offset if not wholly.
fn recopies(cx: &mut Cx, shared: &mut Shared) -> BTreeMap<TopicPartition, Option<u64>> {
    let (image, mut open) = (cx.image, BTreeMap::new());
    let before = shared.memo.recopies.len();
    shared.memo.recopies.retain(|recopy| {
        let Ok(topic) = topic_id(&recopy.topic_id) else { return false };
        let at = TopicPartition { topic, partition: recopy.partition };
        let log = image.links.foreign_log(at);
        // A rewind to a divergence that has taken the number leaves the order open.
        let is_enough = |to: RewindTo| match to {
            RewindTo::End(end) => Some(end) <= recopy.kept,
            RewindTo::Empty(_) => true,
        };
        let is_done = log.rewind.is_some_and(|last| last.number >= recopy.number && is_enough(last.to));
        !is_done && image.links.of_topic(topic).is_some() && open.insert(at, recopy.kept).is_none()
    });
    if shared.memo.recopies.len() != before {
        shared.save_memo(cx);
    }
    open
}
