//! Finds where a failover would end each log, by a survey and then a search for commit markers beyond the cut. It changes no log.

use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::features::Feature;
use protocol::metadata::links::{Link, RewindTo};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::links::v1::{CopyState, FindEnds, FoundEnd, PartitionOutcome, broker_request::Request};
use std::collections::{BTreeMap, BTreeSet};

use super::copying::rewinds;
use super::hand_back::is_taken_back;
use super::is_kafka;
use super::lost_rewinds::{end_after_recovery, stale_from};
use super::shared::Shared;
use crate::context::{Cx, numbered, partitions_of, topics_of};
use crate::effects::JobId;
use crate::limits::{CONFIRMATION_STORED_MS, SILENCE_MS, SURVEY_MS_MIN};
use crate::pending::Pending;
use crate::store::{Kind, key};
use crate::stored::Starts;
use crate::survey::{Answer, Gather, Seen, by_leader};

/// How the partitions of a pass are treated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    pub(super) uses_cut: bool,
    pub(super) keeps_all: bool,
    /// Ordinary topics go back to exactly the cut, too.
    pub(super) is_at_cut: bool,
    /// The pass is about the partitions that wait, instead of the others.
    pub(super) is_for_waiting: bool,
    /// False in a dry run, during which the mirror goes on copying.
    pub(super) needs_settled: bool,
}

/// One pass: a survey, and then the search for commit markers.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) options: Options,
    pub(super) gather: Gather,
    /// Some during the search.
    seen: Option<Seen>,
}

/// What a pass has found.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) outcomes: Vec<PartitionOutcome>,
    pub(super) rewinds: Vec<(TopicPartition, RewindTo)>,
    /// Partitions that have to be looked at later.
    pub(super) offline: Vec<TopicPartition>,
    /// Where the others end, or will.
    pub(super) ends: BTreeMap<TopicPartition, u64>,
    /// A partition that has lost records of the cut.
    pub(super) short: Option<TopicPartition>,
    /// The topics of all such partitions and, in a dry run, those that a rewind is taking out of the cut. No RPO holds for them.
    pub(super) leaving: Vec<String>,
}

/// Repeats passes, one at a time.
#[derive(Debug, Default)]
pub(super) struct Passes {
    pub(super) probe: Option<Probe>,
    pub(super) next_at: Millis,
}

impl Options {
    fn has(self, cx: &Cx, at: TopicPartition) -> bool {
        cx.image.links.foreign_log(at).is_waiting == self.is_for_waiting
    }
}

impl Probe {
    pub(super) fn begin(cx: &mut Cx, options: Options) -> Self {
        let partitions = partitions_of(cx.image, cx.link.id).filter(|(at, _)| options.has(cx, *at));
        let leaders: BTreeSet<BrokerId> = partitions.filter_map(|(_, partition)| partition.leader).collect();
        Self { options, gather: Gather::survey(cx, leaders), seen: None }
    }

    /// Takes a pass further. Its survey is not waited for beyond `until`.
    pub(super) fn poll(
        &mut self,
        cx: &mut Cx,
        shared: &Shared,
        newest: Option<&Pending>,
        until: Option<Millis>,
    ) -> Option<Plan> {
        let (image, options) = (cx.image, self.options);
        if self.seen.is_none() {
            let limit = until.map(|until| until.max(self.gather.began + SURVEY_MS_MIN));
            if !self.gather.is_complete(image) && !limit.is_some_and(|limit| cx.is_due(limit)) {
                return None;
            }
            let seen = Seen::of(std::mem::take(&mut self.gather.answers), image, shared.state_batch);
            let mut from = Vec::new();
            for topic in topics_of(image, cx.link.id) {
                let goes_back = is_in_cut(shared, options, topic) && !options.keeps_all;
                for (at, _) in numbered(topic).filter(|(at, _)| options.has(cx, *at)) {
                    let Some(log) = seen.get(at).filter(|log| log.is_settled || !options.needs_settled) else {
                        continue;
                    };
                    let offset = if goes_back { shared.cut_end(at).max(log.end.log_start) } else { u64::MAX };
                    from.push((at, offset.min(log.end.high_watermark)));
                }
            }
            let searches = by_leader(image, from).map(|(leader, from)| (leader, Request::FindEnds(FindEnds { from })));
            (self.gather, self.seen) = (Gather::begin(cx, searches), Some(seen));
        }
        let seen = self.seen.as_ref().filter(|_| self.gather.is_complete(image))?;
        let ends = self.gather.answers.iter().flat_map(|(_, answer)| &answer.ends);
        let found = ends.filter_map(|end| {
            Some((TopicPartition { topic: topic_id(&end.topic_id).ok()?, partition: end.partition }, end))
        });
        Some(plan(cx, shared, newest, options, seen, &found.collect()))
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        cx.wake_at(self.gather.began + SURVEY_MS_MIN);
    }
}

impl Passes {
    /// Begins a pass when one is due, and returns its plan when it ends.
    pub(super) fn advance(
        &mut self,
        cx: &mut Cx,
        shared: &Shared,
        newest: Option<&Pending>,
        options: Options,
        until: Option<Millis>,
    ) -> Option<Plan> {
        let mut probe = match self.probe.take() {
            Some(probe) => probe,
            None if shared.partition_lane.is_ready(cx) && cx.is_due(self.next_at) => Probe::begin(cx, options),
            None => return None,
        };
        let plan = probe.poll(cx, shared, newest, until);
        self.probe = plan.is_none().then_some(probe);
        plan
    }

    pub(super) fn done(&mut self, job: JobId, answer: &mut Answer) {
        if let Some(probe) = &mut self.probe {
            probe.gather.done(job, answer);
        }
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        match &self.probe {
            Some(probe) => probe.set_timers(cx),
            None => cx.wake_at(self.next_at),
        }
    }
}

/// Whether a topic's partitions go back to the cut.
fn is_in_cut(shared: &Shared, options: Options, topic: &Topic) -> bool {
    options.uses_cut && shared.cut.as_ref().is_some_and(|cut| cut.covers(topic))
}

/// Whether they keep no record at all beyond it.
fn ends_at_cut(cx: &Cx, shared: &Shared, options: Options, topic: &Topic) -> bool {
    match shared.cut_order(cx.image, topic) {
        CutOrder::Before => true,
        CutOrder::Normal => options.is_at_cut,
        // Running producers may use the schemas beyond the cut.
        CutOrder::After => is_taken_back(shared, cx.link),
    }
}

/// A cut covers a younger partition as an empty one. That ends if the source has deleted records of it before they were copied.
fn has_skipped_start(cx: &Cx, shared: &Shared, at: TopicPartition) -> bool {
    let rewind = cx.image.links.foreign_log(at).rewind;
    rewind.is_some_and(|rewind| matches!(rewind.to, RewindTo::Empty(1..)))
        && shared.cut.as_ref().is_some_and(|cut| cut.end(at).is_none())
}

/// Whether the stored cut still has a topic that has been rewound since, or is about to be. Only a dry run can meet that: a failover
/// waits for the rewinds that were ordered, and takes their topics out of the cut.
fn is_leaving_cut(cx: &Cx, shared: &Shared, seen: &Seen, topic: &Topic) -> bool {
    let stored = shared.cut.as_ref().and_then(|cut| cut.topics.get(&topic.id));
    let is_due = |at| {
        let is_ordered = shared.ordered_rewinds.get(&at) > Some(&cx.image.links.foreign_log(at).rewinds());
        let is_overtaken = seen.get(at).is_some_and(|log| log.state == CopyState::Overtaken);
        is_ordered || (is_overtaken && shared.peer.is_present(cx.now))
    };
    stored.is_some_and(|stored| rewinds(cx.image, topic.id, stored.ends.len()) != stored.rewinds)
        || seen.rewound.contains(&topic.id)
        || numbered(topic).any(|(at, _)| is_due(at))
}

/// Takes the owner's record at a mirror. A failover has to know of a gap in holding back until a cut from after it is stored.
pub(super) fn note_holding(cx: &mut Cx, theirs: &Link) {
    let is_held = cx.link.holds_back && theirs.holds_back;
    let needed = cx.now.wall.saturating_add_unsigned(SILENCE_MS);
    if !is_held && unheld_until(cx) < Some(needed) && cx.image.cluster.allows(Feature::LinkRecovery) {
        cx.store.put(
            cx.out,
            key(Kind::UnheldUntil, cx.link.id, &[]),
            &needed.saturating_add_unsigned(CONFIRMATION_STORED_MS),
        );
    }
}

fn unheld_until(cx: &Cx) -> Option<i64> {
    cx.store.get(&key(Kind::UnheldUntil, cx.link.id, &[]))
}

/// Whether a follower here, or the source before it was copied, may have compacted beyond the cut.
pub(super) fn may_be_compacted(cx: &Cx, shared: &Shared, topic: &Topic) -> bool {
    let was_held =
        shared.cut.as_ref().is_some_and(|cut| cut.covers(topic) && unheld_until(cx) < Some(cut.wall_of(topic.id)));
    let is_held = was_held && cx.link.holds_back && !is_kafka(cx.link);
    !is_held && cx.image.topic_config(topic.id).compaction.is_some()
}

/// The first partition that has records in the cut, and that a recovery has taken from its topic.
fn lost_partition(shared: &Shared, topic: &Topic) -> Option<TopicPartition> {
    let ends = &shared.cut.as_ref()?.topics.get(&topic.id)?.ends;
    let (partition, _) = (0..).zip(ends).skip(topic.partitions.len()).find(|(_, end)| **end > 0)?;
    Some(TopicPartition { topic: topic.id, partition })
}

fn plan(
    cx: &Cx,
    shared: &Shared,
    newest: Option<&Pending>,
    options: Options,
    seen: &Seen,
    found: &BTreeMap<TopicPartition, &FoundEnd>,
) -> Plan {
    let (image, mut plan) = (cx.image, Plan::default());
    for topic in topics_of(image, cx.link.id) {
        let is_leaving = !options.needs_settled && is_leaving_cut(cx, shared, seen, topic);
        let is_in_cut = is_in_cut(shared, options, topic);
        let mut short = lost_partition(shared, topic).filter(|_| is_in_cut && !options.is_for_waiting);
        let (is_exact, starts) = (ends_at_cut(cx, shared, options, topic), Starts::of(cx, topic.id));
        for (at, partition) in numbered(topic).filter(|(at, _)| options.has(cx, *at)) {
            let mut outcome = PartitionOutcome {
                topic: topic.name.clone(),
                partition: at.partition,
                is_incomplete: !is_in_cut || is_leaving || has_skipped_start(cx, shared, at),
                ..PartitionOutcome::default()
            };
            // The search counts only if it was in the log that the survey has seen.
            let log = seen.get(at).filter(|log| log.end.leader_epoch == partition.leader_epoch.0);
            if let Some(found) = found.get(&at).filter(|_| log.is_some()) {
                let stale = shared.cut.as_ref().zip(log).and_then(|(cut, log)| stale_from(cx, cut, at, log));
                let repeated = log.filter(|_| stale.is_none()).and_then(|log| end_after_recovery(cx, at, log));
                if let Some(end) = repeated.map(|end| end.min(found.high_watermark)) {
                    plan.rewinds.extend((end < found.high_watermark).then_some((at, RewindTo::End(end))));
                    plan.ends.insert(at, end);
                    continue;
                }
                let at_cut = shared.cut_end(at).max(log.map_or(0, |log| log.end.log_start));
                let end = if is_exact { found.end.min(at_cut) } else { found.end };
                let end = stale.map_or(end, |from| from.min(end));
                let goes_back = is_in_cut && !options.keeps_all && end < found.high_watermark;
                outcome.end = if goes_back { end } else { found.high_watermark };
                outcome.rewound_records = found.high_watermark - outcome.end;
                let source_end =
                    log.and_then(|log| log.copy.peer_high_watermark).unwrap_or(0).max(shared.source_end(newest, at));
                let source_end = if is_taken_back(shared, cx.link) { shared.cut_end(at) } else { source_end };
                outcome.lost_records = source_end.saturating_sub(stale.unwrap_or(found.high_watermark));
                let lacks_records = goes_back || (options.uses_cut && outcome.lost_records > 0);
                outcome.may_lack_values =
                    (goes_back && found.compacted_to > end) || (lacks_records && may_be_compacted(cx, shared, topic));
                outcome.aborted_transactions = u32::try_from(found.open_producers.len()).unwrap_or(u32::MAX);
                plan.rewinds.extend(goes_back.then_some((at, RewindTo::End(end))));
                plan.ends.insert(at, outcome.end);
                short = short.or((is_in_cut && outcome.end < shared.cut_end(at)).then_some(at));
            } else if options.is_for_waiting || (is_in_cut && !options.keeps_all) {
                (outcome.end, outcome.is_waiting) = (shared.cut_end(at), true);
                plan.offline.push(at);
            } else {
                // Nothing has to be done to it, so it opens whenever it comes back.
                let known = log.or(shared.surveys.seen.get(at)).map(|log| log.end.high_watermark);
                outcome.end = known.unwrap_or(0).max(shared.cut_end(at));
                plan.ends.insert(at, outcome.end);
            }
            plan.outcomes.push(starts.add_to(outcome, log.map(|log| log.end.log_start)));
        }
        plan.leaving.extend(((is_leaving && is_in_cut) || short.is_some()).then(|| topic.name.clone()));
        plan.short = plan.short.or(short);
    }
    plan
}
