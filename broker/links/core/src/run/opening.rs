//! Makes a mirror that has stopped copying ready to take writes, and lets partitions follow that were offline then.
//!
//! Invariant: before a partition in the cut takes a write after a failover, its log has no commit marker beyond the cut. A pass
//! surveys, searches for such markers and rewinds. It finds nothing to do in a log that has been rewound, so passes are repeated
//! until one finds nothing at all, and it does not matter which of them a crash has interrupted.
//!
//! A topic with `cut.order=before` keeps no record at all beyond the cut, because it may describe records that have not arrived.

use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::links::{AwaitedCoordinators, LinkState};
use protocol::rpc::pb::cuts::v1::TransactionalId;
use protocol::rpc::pb::links::v1::SwitchKind;
use std::collections::BTreeMap;

use super::assessment::{assess, lost_values, reassess};
use super::copying::Copying;
use super::fence::Fence;
use super::following::Following;
use super::importer::Importer;
use super::owner::history;
use super::probe::{Options, Passes};
use super::problems::first_of;
use super::repairs::{rewind, wait};
use super::shared::Shared;
use super::{hand_back, is_kafka, late_imports, lost_cut, lost_rewinds, trims, witness};
use crate::context::{Cx, name_of, partitions_of};
use crate::effects::Now;
use crate::limits::{OFFLINE_PATIENCE_MS, POLL_MS, ROUND_MS};

#[derive(Debug, Default)]
pub(super) struct Opening {
    pub(super) passes: Passes,
    /// Until then, what does not answer is waited for.
    patience_until: Millis,
    /// The fewest partitions that were not ready in any pass since the last rewinds were ordered.
    fewest_unready: Option<usize>,
    /// The partitions are as they should be, and the imports have begun.
    pub(super) is_importing: bool,
    /// The history of the logs at the last pass of a failover.
    checked_history: Option<u64>,
    /// This is a failover to a former owner that has not yet forgotten the transactional ids of its own turn.
    has_stale_ids: bool,
    pub(super) waits_for: Option<String>,
}

impl Opening {
    pub(super) fn new(now: Now) -> Self {
        Self { patience_until: now.mono + OFFLINE_PATIENCE_MS, ..Self::default() }
    }

    /// Goes back to the passes if a log may have lost records since the last one.
    pub(super) fn restart_if_outdated(&mut self, cx: &Cx) {
        if self.checked_history.is_some_and(|checked| checked != history(cx.image, cx.link)) {
            *self = Self::new(cx.now);
        }
    }

    pub(super) fn fail_over(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        copying: &mut Copying,
        following: &Following,
        fence: &Fence,
        importer: &mut Importer,
    ) {
        assert!(!self.is_importing, "offsets are imported only after the last rewind");
        let Some(switch) = shared.switches.running(SwitchKind::Failover) else { return };
        let (uses_cut, keeps_all, is_planned) = (switch.uses_cut, switch.keeps_all, switch.is_planned);
        let options = Options {
            uses_cut,
            keeps_all,
            is_at_cut: switch.report.is_at_cut,
            is_for_waiting: false,
            needs_settled: true,
        };
        match (&self.passes.probe, is_planned) {
            (None, false) => copying.drop_rewound(cx, shared),
            (None, true) => shared.cut.iter_mut().for_each(|cut| lost_rewinds::recount(cx, cut)),
            (Some(_), _) => {}
        }
        let Some(mut plan) =
            self.passes.advance(cx, shared, copying.queue.newest(), options, Some(self.patience_until))
        else {
            return;
        };
        if is_planned {
            self.note_progress(cx.now, plan.offline.len());
        }
        if let Some(at) = plan.offline.first().filter(|_| cx.now.mono < self.patience_until) {
            self.waits_for = Some(format!("the replicas of {} to have the same records", name_of(cx.image, *at)));
            self.passes.next_at = cx.now.mono + POLL_MS;
            return;
        }
        if is_planned {
            reassess(cx, shared, following.catalog.as_ref(), options, &plan);
            plan.outcomes.retain(|it| it.is_waiting || it.rewound_records > 0 || plan.leaving.contains(&it.topic));
        } else if let Some(mut switch) = shared.switches.latest.take() {
            assess(
                cx,
                shared,
                following.catalog.as_ref(),
                fence.ends(&shared.memo),
                options,
                &plan,
                &mut switch.report,
            );
            switch.is_planned = true;
            switch.add_outcomes(std::mem::take(&mut plan.outcomes));
            shared.switches.set(cx, switch);
        }
        shared.switches.report(cx, SwitchKind::Failover, std::mem::take(&mut plan.outcomes));
        let mut changes = rewind(cx.image, &plan.rewinds);
        lost_rewinds::note_orders(cx, &changes);
        changes.extend(wait(&plan.offline, true));
        if changes.is_empty() {
            shared.partition_lane.trouble.clear();
            self.checked_history = Some(history(cx.image, cx.link));
            return self.begin_imports(cx, shared, copying, importer, uses_cut.then_some(&plan.ends), false);
        }
        if !plan.rewinds.is_empty() {
            (self.patience_until, self.fewest_unready) = (cx.now.mono + OFFLINE_PATIENCE_MS, None);
        }
        self.waits_for = Some(format!("the rewinds of {} partitions", plan.rewinds.len()));
        shared.partition_lane.submit(cx, changes);
    }

    /// Brokers rewind a few logs at a time, so they are waited for as long as further ones become ready.
    fn note_progress(&mut self, now: Now, unready: usize) {
        let fewest = self.fewest_unready.get_or_insert(unready);
        if unready < *fewest {
            (*fewest, self.patience_until) = (unready, now.mono + OFFLINE_PATIENCE_MS);
        }
    }

    /// Gives groups the offsets of the cut, within `ends`. Only a switchover carries transactional ids; a failover forgets them.
    pub(super) fn begin_imports(
        &mut self,
        cx: &mut Cx,
        shared: &Shared,
        copying: &Copying,
        importer: &mut Importer,
        ends: Option<&BTreeMap<TopicPartition, u64>>,
        is_switchover: bool,
    ) {
        assert_eq!(cx.link.state, LinkState::Stopping, "the last import comes between copying and opening");
        lost_rewinds::check_tails(cx, shared);
        let terms = &cx.link.terms;
        if shared.cut.is_some() && (is_switchover || ends.is_some()) && !terms.groups.0.is_empty() {
            let offsets = copying.offsets_within(cx, shared, |at| ends?.get(&at).copied());
            importer.want_deleted_topics(cx, shared);
            importer.offsets.want_anew(offsets);
        }
        if !terms.transactional_ids.0.is_empty() {
            let ids = shared.cut.iter().filter(|_| is_switchover).flat_map(|cut| &cut.transactional_ids);
            let ids = ids.map(|(id, value)| TransactionalId { id: id.clone(), record_value: value.clone() });
            importer.transactional_ids.want_anew(ids.collect());
            // The mirror of the first turn has never been the owner.
            self.has_stale_ids = !is_switchover && shared.memo.forgotten_turn.max(1) + 1 < cx.link.turn;
        } else if !is_switchover && !is_kafka(cx.link) && cx.image.cluster.allows(Feature::LateImports) {
            // This finds the coordinators that are down. Cuts can do without them only if they are awaited.
            importer.transactional_ids.want_anew(Vec::new());
        }
        (self.is_importing, self.waits_for) = (true, None);
        self.patience_until = cx.now.mono + OFFLINE_PATIENCE_MS;
    }

    /// Whether a link in `Stopping` may take writes. Coordinators that have nothing new to store are not waited for long.
    ///
    /// Neither are the others, if they can get their share later. Otherwise only `--keep-all` opens: their groups would go on from older
    /// offsets, and their producers would get the outcomes of older transactions.
    pub(super) fn may_open(&self, cx: &Cx, shared: &Shared, fence: &Fence, importer: &Importer) -> bool {
        if hand_back::needs_consent(shared) {
            return false;
        }
        let is_done = importer.offsets.is_done() && importer.transactional_ids.is_done();
        let keeps_all = shared.switches.running(SwitchKind::Failover).is_some_and(|switch| switch.keeps_all);
        let has_stored = keeps_all
            || self.left_behind(cx, shared, importer).is_some()
            || (self.risk(importer).is_none() && importer.transactional_ids.has_stored_all());
        let is_imported = self.is_importing && (is_done || (has_stored && cx.is_due(self.patience_until)));
        let needs_fence = shared.switches.running(SwitchKind::Failover).is_some_and(|it| it.uses_cut && !it.takes_back);
        is_imported && (!needs_fence || cx.is_due(fence.ends(&shared.memo)))
    }

    /// The coordinators that a failover has to await after it has opened. None if it need not, or cannot.
    pub(super) fn left_behind(&self, cx: &Cx, shared: &Shared, importer: &Importer) -> Option<AwaitedCoordinators> {
        shared.switches.running(SwitchKind::Failover).filter(|_| cx.image.cluster.allows(Feature::LateImports))?;
        let awaited = cx.link.awaited.combine(&importer.silent()?, |was_awaited, is_silent| was_awaited || is_silent);
        // Kafka never becomes a mirror, so no cut has to do without them.
        let is_needed = !is_kafka(cx.link) || self.risk(importer).is_some();
        (is_needed && !awaited.is_empty()).then_some(awaited)
    }

    /// What it costs to open without the coordinators that have not stored the cut's offsets, or have not forgotten stale transactional
    /// ids. None if there are none.
    pub(super) fn risk(&self, importer: &Importer) -> Option<String> {
        let (mut groups, mut risks) = (importer.offsets.unstored(), Vec::new());
        if let Some(first) = groups.next() {
            let groups = first_of(first, groups.count() + 1);
            risks.push(format!("group {groups} may go on from older offsets than the cut's, or from none"));
        }
        // Under `transaction.version` 1, every commit of a producer looks like a retry of the last one that it made here.
        if self.has_stale_ids && !importer.transactional_ids.is_exact() {
            risks.push("a running producer may be told that a lost transaction was committed".to_owned());
        }
        (!risks.is_empty()).then(|| risks.join(", and "))
    }

    pub(super) fn note_unimported(&self, cx: &mut Cx, shared: &mut Shared, importer: &Importer) {
        if let Some(warning) = self.left_behind(cx, shared, importer).as_ref().and_then(late_imports::summary) {
            late_imports::keep_offsets(cx, shared, importer);
            return shared.switches.warn(cx, warning);
        }
        if importer.offsets.is_exact() && importer.transactional_ids.is_exact() {
            return;
        }
        let why = importer
            .offsets
            .trouble
            .latest()
            .or(importer.transactional_ids.trouble.latest())
            .unwrap_or("it does not answer");
        let warning = self.risk(importer).map_or_else(
            || format!("a coordinator may keep offsets or transactional ids that the cut does not have: {why}"),
            |loss| format!("{loss}: {why}"),
        );
        shared.switches.warn(cx, warning);
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        self.passes.set_timers(cx);
        cx.wake_at(self.patience_until);
    }
}

/// The partitions that were offline in the failover by which this cluster became the owner.
#[derive(Debug, Default)]
pub(super) struct OfflinePartitions {
    pub(super) passes: Passes,
    /// How many wait for their rewind, and the first of them.
    pub(super) waiting: Option<(usize, TopicPartition)>,
    /// For those of the internal topics.
    pub(super) importer: Option<Importer>,
}

impl OfflinePartitions {
    /// Rewinds and releases the partitions that a failover has gone on without. Then the cut is needed no longer.
    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let (image, link) = (cx.image, cx.link);
        if self.passes.probe.is_none() {
            if !shared.partition_lane.is_ready(cx) || !cx.is_due(self.passes.next_at) {
                return;
            }
            let all = partitions_of(image, link.id).map(|(at, _)| at);
            let waiting: Vec<_> = all.filter(|at| image.links.foreign_log(*at).is_waiting).collect();
            self.waiting = waiting.first().map(|first| (waiting.len(), *first));
            if waiting.is_empty() && std::mem::take(&mut shared.memo.has_lost_cut) {
                shared.save_memo(cx);
            }
            let lacks_cut = shared.memo.has_lost_cut && !lost_cut::is_given_up(shared, link);
            if lacks_cut || (waiting.is_empty() && !link.awaited.is_empty()) {
                self.passes.next_at = cx.now.mono + ROUND_MS / 2;
                return;
            }
            if waiting.is_empty() && shared.cut.take().is_some() {
                cx.store.remove_cut(cx.out, link.id);
            }
            // Only `Stopping` makes partitions wait, and a fenced owner leaves them to its resync.
            if waiting.is_empty() || link.state == LinkState::Fenced {
                self.passes.next_at = Millis::MAX;
                return;
            }
        }
        let is_at_cut = shared.switches.latest.as_ref().is_some_and(|switch| switch.report.is_at_cut);
        let options =
            Options { uses_cut: true, keeps_all: false, is_at_cut, is_for_waiting: true, needs_settled: true };
        let Some(mut plan) = self.passes.advance(cx, shared, None, options, None) else { return };
        // Once the cut is gone, only rewinds that the report has already are made again.
        plan.outcomes.retain(|outcome| !outcome.is_waiting && shared.cut.is_some());
        if let Some(at) = plan.short {
            shared.switches.latest.iter_mut().for_each(|it| (it.report.is_atomic, it.report.rpo_ms) = (false, None));
            let name = name_of(image, at);
            shared
                .switches
                .warn(cx, format!("{name} has come back without records of the cut, which may tear transactions"));
        }
        for warning in lost_values(&plan).into_iter().chain(trims::warning(cx, SwitchKind::Failover, &plan.outcomes)) {
            shared.switches.warn(cx, warning);
        }
        shared.switches.report(cx, SwitchKind::Failover, plan.outcomes);
        for (at, _) in &plan.rewinds {
            plan.ends.remove(at);
        }
        let mut changes = rewind(image, &plan.rewinds);
        lost_rewinds::note_orders(cx, &changes);
        let released: Vec<_> = plan.ends.into_keys().collect();
        witness::note_release(cx, &released);
        changes.extend(wait(&released, false));
        self.passes.next_at = cx.now.mono + if changes.is_empty() { ROUND_MS / 2 } else { POLL_MS };
        shared.partition_lane.submit(cx, changes);
    }
}
