//! Makes a mirror that has stopped copying ready to take writes, and lets partitions follow that were offline then.
//!
//! Invariant: before a partition in the cut takes a write after a failover, its log has no commit marker beyond the cut. A pass
//! surveys, searches for such markers and rewinds. It finds nothing to do in a log that has been rewound, so passes are repeated
//! until one finds nothing at all, and it does not matter which of them a crash has interrupted.
//!
//! A topic with `cut.order=before` keeps no record at all beyond the cut, because it may describe records that have not arrived.

use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::links::{LinkState, RewindTo};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::TransactionalId;
use protocol::rpc::pb::links::v1::SwitchLinkResponse;
use protocol::rpc::pb::links::v1::{FindEnds, FoundEnd, PartitionOutcome, SwitchKind, SwitchReport};
use protocol::rpc::pb::links::v1::{broker_request::Request, coordinator_response::Response};
use std::collections::{BTreeMap, BTreeSet};

use super::problems::first_of;
use super::repairs::{rewind, wait};
use super::switches::add_outcomes;
use super::{Run, is_kafka};
use crate::context::{Cx, name_of, numbered, partitions_of, seconds, topics_of};
use crate::effects::{Now, RequestId};
use crate::limits::{FENCE_MARGIN_SHARE, OFFLINE_PATIENCE_MS, POLL_MS, ROUND_MS, SURVEY_MS_MIN};
use crate::store::Store;
use crate::survey::{Gather, Seen, by_leader};

/// How the partitions of a pass are treated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Aim {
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
    aim: Aim,
    pub(super) gather: Gather,
    /// Some during the search.
    seen: Option<Seen>,
}

/// What a pass has found.
#[derive(Debug, Default)]
struct Plan {
    outcomes: Vec<PartitionOutcome>,
    rewinds: Vec<(TopicPartition, RewindTo)>,
    /// Partitions that have to be looked at later.
    offline: Vec<TopicPartition>,
    /// Where the others end, or will.
    ends: BTreeMap<TopicPartition, u64>,
    /// A partition that has lost records of the cut.
    short: Option<TopicPartition>,
}

#[derive(Debug, Default)]
pub(super) struct Opening {
    pub(super) probe: Option<Probe>,
    next_at: Millis,
    /// Until then, what does not answer is waited for.
    patience_until: Millis,
    /// The partitions are as they should be, and the imports have begun.
    pub(super) is_importing: bool,
    /// This is a failover to a former owner that has not yet forgotten the transactional ids of its own turn.
    pub(super) has_stale_ids: bool,
    pub(super) waits_for: Option<String>,
    /// Partitions of an owner that wait for their rewind, and the first of them.
    pub(super) waiting: Option<(usize, TopicPartition)>,
}

#[derive(Debug)]
pub(super) struct DryRun {
    pub(super) id: RequestId,
    pub(super) report: SwitchReport,
    pub(super) probe: Probe,
}

impl Opening {
    pub(super) fn new(now: Now) -> Self {
        Self { patience_until: now.mono + OFFLINE_PATIENCE_MS, ..Self::default() }
    }
}

impl Aim {
    fn has(self, cx: &Cx, at: TopicPartition) -> bool {
        cx.image.links.foreign_log(at).is_waiting == self.is_for_waiting
    }
}

impl Probe {
    pub(super) fn begin(cx: &mut Cx, aim: Aim) -> Self {
        let partitions = partitions_of(cx.image, cx.link.id).filter(|(at, _)| aim.has(cx, *at));
        let leaders: BTreeSet<BrokerId> = partitions.filter_map(|(_, partition)| partition.leader).collect();
        Self { aim, gather: Gather::survey(cx, leaders), seen: None }
    }
}

/// Names the topics that lose records for their order, since that may be a guess from the name.
fn offsets_go_back(cx: &Cx, plan: &Plan) -> Option<String> {
    let topics = plan.rewinds.iter().filter_map(|(at, _)| cx.image.topics.get(at.topic));
    let before = topics.filter(|topic| cx.image.cut_order(topic) == CutOrder::Before);
    let names: BTreeSet<&str> = before.map(|topic| topic.name.as_str()).collect();
    let names = first_of(names.first()?, names.len());
    Some(format!(
        "topic {names} goes back to the cut, because it seems to hold offsets of source connectors; see cut.order"
    ))
}

/// The warning for a failover that cannot keep the order of the cut.
fn offsets_may_be_ahead(cx: &Cx) -> Option<String> {
    let mut topics = topics_of(cx.image, cx.link.id).filter(|topic| cx.image.cut_order(topic) == CutOrder::Before);
    let first = topics.next()?;
    let names = first_of(&first.name, 1 + topics.count());
    Some(format!(
        "topic {names} may be ahead of the records; reset the offsets of source connectors, or they skip some"
    ))
}

impl Run {
    /// Whether a topic's partitions go back to the cut.
    fn is_cut(&self, aim: Aim, topic: &Topic) -> bool {
        aim.uses_cut && self.cut.as_ref().is_some_and(|cut| cut.covers(topic))
    }

    /// Where a partition of such a topic ended at the cut.
    fn floor(&self, at: TopicPartition) -> u64 {
        self.cut.as_ref().and_then(|cut| cut.end(at)).unwrap_or(0)
    }

    /// Takes a pass further. Its survey is not waited for beyond `until`.
    fn poll(&self, cx: &mut Cx, probe: &mut Probe, until: Option<Millis>) -> Option<Plan> {
        let (image, aim) = (cx.image, probe.aim);
        if probe.seen.is_none() {
            let limit = until.map(|until| until.max(probe.gather.began + SURVEY_MS_MIN));
            if !probe.gather.is_complete(image) && !limit.is_some_and(|limit| cx.is_due(limit)) {
                return None;
            }
            let seen = Seen::of(std::mem::take(&mut probe.gather.answers), image, self.state_batch);
            let mut from = Vec::new();
            for topic in topics_of(image, cx.link.id) {
                let goes_back = self.is_cut(aim, topic) && !aim.keeps_all;
                for (at, _) in numbered(topic).filter(|(at, _)| aim.has(cx, *at)) {
                    let Some(log) = seen.get(at).filter(|log| log.is_settled || !aim.needs_settled) else { continue };
                    let offset = if goes_back { self.floor(at).max(log.end.log_start) } else { u64::MAX };
                    from.push((at, offset.min(log.end.high_watermark)));
                }
            }
            let searches = by_leader(image, from).map(|(leader, from)| (leader, Request::FindEnds(FindEnds { from })));
            (probe.gather, probe.seen) = (Gather::begin(cx, searches), Some(seen));
        }
        let seen = probe.seen.as_ref().filter(|_| probe.gather.is_complete(image))?;
        let ends = probe.gather.answers.iter().flat_map(|(_, answer)| &answer.ends);
        let found = ends.filter_map(|end| {
            Some((TopicPartition { topic: topic_id(&end.topic_id).ok()?, partition: end.partition }, end))
        });
        Some(self.plan(cx, aim, seen, &found.collect()))
    }

    fn plan(&self, cx: &Cx, aim: Aim, seen: &Seen, found: &BTreeMap<TopicPartition, &FoundEnd>) -> Plan {
        let (image, mut plan) = (cx.image, Plan::default());
        for topic in topics_of(image, cx.link.id) {
            let is_cut = self.is_cut(aim, topic);
            let is_exact = match image.cut_order(topic) {
                CutOrder::Before => true,
                CutOrder::Normal => aim.is_at_cut,
                // Running producers may use the schemas beyond the cut.
                CutOrder::After => false,
            };
            for (at, partition) in numbered(topic).filter(|(at, _)| aim.has(cx, *at)) {
                let mut outcome = PartitionOutcome {
                    topic: topic.name.clone(),
                    partition: at.partition,
                    is_incomplete: !is_cut,
                    ..PartitionOutcome::default()
                };
                // The search counts only if it was in the log that the survey has seen.
                let log = seen.get(at).filter(|log| log.end.leader_epoch == partition.leader_epoch.0);
                if let Some(found) = found.get(&at).filter(|_| log.is_some()) {
                    let at_cut = self.floor(at).max(log.map_or(0, |log| log.end.log_start));
                    let end = if is_exact { found.end.min(at_cut) } else { found.end };
                    let goes_back = is_cut && !aim.keeps_all && end < found.high_watermark;
                    outcome.end = if goes_back { end } else { found.high_watermark };
                    outcome.rewound_records = found.high_watermark - outcome.end;
                    let source_end =
                        log.and_then(|log| log.copy.peer_high_watermark).unwrap_or(0).max(self.source_end(at));
                    outcome.lost_records = source_end.saturating_sub(found.high_watermark);
                    outcome.aborted_transactions = u32::try_from(found.open_producers.len()).unwrap_or(u32::MAX);
                    plan.rewinds.extend(goes_back.then_some((at, RewindTo::End(end))));
                    plan.ends.insert(at, outcome.end);
                    plan.short = plan.short.or((is_cut && outcome.end < self.floor(at)).then_some(at));
                } else if aim.is_for_waiting || (is_cut && !aim.keeps_all) {
                    (outcome.end, outcome.is_waiting) = (self.floor(at), true);
                    plan.offline.push(at);
                } else {
                    // Nothing has to be done to it, so it opens whenever it comes back.
                    let known = log.or(self.seen.get(at)).map(|log| log.end.high_watermark);
                    outcome.end = known.unwrap_or(0).max(self.floor(at));
                    plan.ends.insert(at, outcome.end);
                }
                plan.outcomes.push(outcome);
            }
        }
        plan
    }

    /// The highest offset that the source is known to have had.
    pub(super) fn source_end(&self, at: TopicPartition) -> u64 {
        let in_cut = self.mirror.queue.newest().and_then(|cut| cut.end(at).map(|end| end.high_watermark));
        in_cut.max(self.seen.get(at).and_then(|log| log.copy.peer_high_watermark)).unwrap_or(0).max(self.floor(at))
    }

    /// When the old owner has certainly stopped writing, if it has a bound.
    pub(super) fn fence_ends(&self) -> Millis {
        self.fence_from + self.memo.fence_ms + self.memo.fence_ms.div_ceil(FENCE_MARGIN_SHARE)
    }

    /// Fills in what a failover's report says about the link as a whole.
    fn assess(&self, cx: &Cx, aim: Aim, plan: &Plan, report: &mut SwitchReport) {
        let (link, cut) = (cx.link, self.cut.as_ref().filter(|_| aim.uses_cut));
        let mut torn = Vec::new();
        match cut {
            None => torn.push("there is no cut, so the logs and the offsets of groups stay as they are".to_owned()),
            Some(_) if aim.keeps_all => torn.push("--keep-all keeps what came after the cut".to_owned()),
            Some(cut) if !cut.head.is_atomic => torn.push("Kafka gives no consistent cuts".to_owned()),
            Some(_) => {}
        }
        if let Some(cut) = cut {
            let left_out =
                plan.outcomes.iter().find(|outcome| outcome.is_incomplete).map(|outcome| outcome.topic.clone());
            let left_out = left_out.or_else(|| self.left_out(cx.image, cut).into_iter().next());
            torn.extend(left_out.map(|topic| format!("the cut leaves out topic {topic}, which has not caught up")));
            report.rpo_ms = self.confirmed.filter(|_| !cut.is_hollow()).map(|asked| asked.age(cx.now));
            report.groups = cut.groups.len() as u64;
        }
        torn.extend(plan.short.map(|at| format!("{} has lost records of the cut", name_of(cx.image, at))));
        report.is_atomic = torn.is_empty();
        // A cut from Kafka may tear transactions, but it has the order.
        let is_only_from_kafka = torn.len() == 1 && !aim.keeps_all && cut.is_some_and(|cut| !cut.head.is_atomic);
        let keeps_order = (report.is_atomic || is_only_from_kafka) && cut.is_some_and(|cut| cut.head.is_ordered);
        if aim.uses_cut && !keeps_order {
            report.warnings.extend(offsets_may_be_ahead(cx));
        }
        report.warnings.extend(
            torn.into_iter().map(|why| format!("this failover is not atomic, and may tear transactions: {why}")),
        );
        report.warnings.extend(offsets_go_back(cx, plan));
        if is_kafka(link) {
            report
                .warnings
                .push("nothing keeps producers from writing to Kafka if it is still running; stop them".to_owned());
        } else if !aim.uses_cut || !self.memo.is_fence_sure {
            let until = "if the other cluster is still running, it takes writes until it hears of this failover";
            report.warnings.push(format!("{until}; a resync there sets them aside"));
            if link.terms.max_lag_ms.is_some() {
                report
                    .warnings
                    .push("no cut has been stored under the bound, so more than that may be lost".to_owned());
            }
        }
        let wait_ms = self.fence_ends().saturating_sub(cx.now.mono);
        if aim.uses_cut && self.memo.fence_ms > 0 && wait_ms > 0 {
            let bound = seconds(self.memo.fence_ms);
            report.warnings.push(format!(
                "writes begin in {}, when the old owner's bound of {bound} has run out",
                seconds(wait_ms)
            ));
        }
        if !link.holds_back && !plan.rewinds.is_empty() {
            report.warnings.push(
                "compaction was not held back, so keys in rewound records may lose their older values".to_owned(),
            );
        }
    }

    pub(super) fn open(&mut self, cx: &mut Cx, store: &mut Store) {
        for mut dry_run in std::mem::take(&mut self.dry_runs) {
            let until = dry_run.probe.gather.began + OFFLINE_PATIENCE_MS;
            let Some(plan) = self.poll(cx, &mut dry_run.probe, Some(until)) else {
                self.dry_runs.push(dry_run);
                continue;
            };
            self.assess(cx, dry_run.probe.aim, &plan, &mut dry_run.report);
            add_outcomes(&mut dry_run.report, plan.outcomes);
            cx.out.reply_now(dry_run.id, Ok(Response::Switch(SwitchLinkResponse { report: Some(dry_run.report) })));
        }
        match cx.link.state {
            LinkState::Stopping if self.opening.is_importing => {}
            LinkState::Stopping if self.running(SwitchKind::Switchover).is_some() => self.begin_imports(cx, None, true),
            LinkState::Stopping => self.fail_over(cx, store),
            LinkState::Owning | LinkState::Draining | LinkState::Fenced => self.bring_up_the_rest(cx, store),
            _ => {}
        }
    }

    /// Begins a pass when one is due, and returns its plan when it ends.
    fn pass(&mut self, cx: &mut Cx, aim: Aim, until: Option<Millis>) -> Option<Plan> {
        let mut probe = match self.opening.probe.take() {
            Some(probe) => probe,
            None if self.partition_lane.is_ready(cx) && cx.is_due(self.opening.next_at) => Probe::begin(cx, aim),
            None => return None,
        };
        let plan = self.poll(cx, &mut probe, until);
        self.opening.probe = plan.is_none().then_some(probe);
        plan
    }

    fn fail_over(&mut self, cx: &mut Cx, store: &mut Store) {
        let Some(switch) = self.running(SwitchKind::Failover) else { return };
        let (uses_cut, keeps_all, is_planned) = (switch.uses_cut, switch.keeps_all, switch.is_planned);
        let aim =
            Aim { uses_cut, keeps_all, is_at_cut: switch.report.is_at_cut, is_for_waiting: false, needs_settled: true };
        if !is_planned && self.opening.probe.is_none() {
            self.drop_rewound(cx, store);
        }
        let Some(mut plan) = self.pass(cx, aim, Some(self.opening.patience_until)) else { return };
        if let Some(at) = plan.offline.first().filter(|_| cx.now.mono < self.opening.patience_until) {
            self.opening.waits_for =
                Some(format!("the replicas of {} to have the same records", name_of(cx.image, *at)));
            self.opening.next_at = cx.now.mono + POLL_MS;
            cx.is_due(self.opening.next_at);
            return;
        }
        if is_planned {
            plan.outcomes.retain(|outcome| outcome.is_waiting || outcome.rewound_records > 0);
        } else if let Some(mut switch) = self.switch.take() {
            self.assess(cx, aim, &plan, &mut switch.report);
            switch.is_planned = true;
            add_outcomes(&mut switch.report, std::mem::take(&mut plan.outcomes));
            self.set_switch(cx, store, switch);
        }
        self.report(cx, store, SwitchKind::Failover, std::mem::take(&mut plan.outcomes));
        let mut changes = rewind(cx.image, &plan.rewinds);
        changes.extend(wait(&plan.offline, true));
        if changes.is_empty() {
            self.partition_lane.trouble.clear();
            return self.begin_imports(cx, uses_cut.then_some(&plan.ends), false);
        }
        if !plan.rewinds.is_empty() {
            self.opening.patience_until = cx.now.mono + OFFLINE_PATIENCE_MS;
        }
        self.opening.waits_for = Some(format!("the rewinds of {} partitions", plan.rewinds.len()));
        self.partition_lane.submit(cx, changes);
    }

    /// Gives groups the offsets of the cut, within `ends`. Only a switchover carries transactional ids; a failover forgets them.
    fn begin_imports(&mut self, cx: &mut Cx, ends: Option<&BTreeMap<TopicPartition, u64>>, is_switchover: bool) {
        let terms = &cx.link.terms;
        if self.cut.is_some() && (is_switchover || ends.is_some()) && !terms.groups.0.is_empty() {
            let offsets = self.offsets_within(cx, |at| ends?.get(&at).copied());
            self.offsets.want_anew(offsets);
        }
        if !terms.transactional_ids.0.is_empty() {
            let ids = self.cut.iter().filter(|_| is_switchover).flat_map(|cut| &cut.transactional_ids);
            let ids = ids.map(|(id, value)| TransactionalId { id: id.clone(), record_value: value.clone() });
            self.transactional_ids.want_anew(ids.collect());
            // The mirror of the first turn has never been the owner.
            self.opening.has_stale_ids = !is_switchover && self.memo.forgotten_turn.max(1) + 1 < cx.link.turn;
        }
        (self.opening.is_importing, self.opening.waits_for) = (true, None);
        self.opening.patience_until = cx.now.mono + OFFLINE_PATIENCE_MS;
    }

    /// Whether a link in `Stopping` may take writes. Coordinators that have nothing new to store are not waited for long.
    ///
    /// The others are, unless the operator has given up atomicity. Nothing is imported once the link is open, so their groups would
    /// go on from older offsets, and their producers would get the outcomes of older transactions.
    pub(super) fn may_open(&self, cx: &mut Cx) -> bool {
        let is_done = self.offsets.is_done() && self.transactional_ids.is_done();
        let keeps_all = self.running(SwitchKind::Failover).is_some_and(|switch| switch.keeps_all);
        let has_stored = keeps_all || (self.risk_of_opening().is_none() && self.transactional_ids.has_stored_all());
        let is_imported =
            self.opening.is_importing && (is_done || (has_stored && cx.is_due(self.opening.patience_until)));
        let needs_fence = self.running(SwitchKind::Failover).is_some_and(|switch| switch.uses_cut);
        is_imported && (!needs_fence || cx.is_due(self.fence_ends()))
    }

    /// Rewinds and releases the partitions that a failover has gone on without. Then the cut is needed no longer.
    fn bring_up_the_rest(&mut self, cx: &mut Cx, store: &mut Store) {
        let (image, link) = (cx.image, cx.link);
        if self.opening.probe.is_none() {
            if !self.partition_lane.is_ready(cx) || !cx.is_due(self.opening.next_at) {
                return;
            }
            let all = partitions_of(image, link.id).map(|(at, _)| at);
            let waiting: Vec<_> = all.filter(|at| image.links.foreign_log(*at).is_waiting).collect();
            self.opening.waiting = waiting.first().map(|first| (waiting.len(), *first));
            if waiting.is_empty() && self.cut.take().is_some() {
                store.remove_cut(cx.out, link.id);
            }
            // Only `Stopping` makes partitions wait, and a fenced owner leaves them to its resync.
            if waiting.is_empty() || link.state == LinkState::Fenced {
                self.opening.next_at = Millis::MAX;
                return;
            }
        }
        let is_at_cut = self.switch.as_ref().is_some_and(|switch| switch.report.is_at_cut);
        let aim = Aim { uses_cut: true, keeps_all: false, is_at_cut, is_for_waiting: true, needs_settled: true };
        let Some(mut plan) = self.pass(cx, aim, None) else { return };
        plan.outcomes.retain(|outcome| !outcome.is_waiting);
        self.report(cx, store, SwitchKind::Failover, plan.outcomes);
        for (at, _) in &plan.rewinds {
            plan.ends.remove(at);
        }
        let mut changes = rewind(image, &plan.rewinds);
        changes.extend(wait(&plan.ends.into_keys().collect::<Vec<_>>(), false));
        self.opening.next_at = cx.now.mono + if changes.is_empty() { ROUND_MS / 2 } else { POLL_MS };
        cx.is_due(self.opening.next_at);
        self.partition_lane.submit(cx, changes);
    }
}
