//! Says what a failover costs: in the report of a real one, and in the answers to dry runs.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::link::v1::Catalog;
use protocol::rpc::pb::links::v1::coordinator_response::Response;
use protocol::rpc::pb::links::v1::{SwitchKind, SwitchLinkResponse, SwitchReport};
use std::collections::BTreeSet;

use super::describe::{state_rpo, uncovered_groups};
use super::following::topics_left_out;
use super::probe::{Options, Plan, Probe, may_be_compacted};
use super::problems::first_of;
use super::role::Role;
use super::shared::Shared;
use super::short_copies::without_copy;
use super::switches::add_outcomes;
use super::{deleted_copies, hand_back, is_kafka, lost_creation, partial_cuts, trims};
use crate::catalog::added_topics;
use crate::catalog::findings::shown;
use crate::catalog::topics::misnamed;
use crate::context::{Cx, Out, has_older_broker, name_of, seconds, topics_of};
use crate::effects::{JobId, RequestId};
use crate::limits::{DRY_RUNS_MAX, HELD_TOPICS_NAMED_MAX, OFFLINE_PATIENCE_MS};
use crate::state_topics::{compacted_offsets, lost_schemas, offsets_in_other_links};
use crate::stored::Switch;
use crate::survey::Answer;

const KEEPS_ALL: &str = "--keep-all keeps what came after the cut";

#[derive(Debug)]
struct DryRun {
    id: RequestId,
    report: SwitchReport,
    probe: Probe,
}

#[derive(Debug, Default)]
pub(super) struct DryRuns(Vec<DryRun>);

impl DryRuns {
    pub(super) fn begin(&mut self, cx: &mut Cx, id: RequestId, switch: Switch) -> Result<(), ApiError> {
        if self.0.len() >= DRY_RUNS_MAX {
            return Err(ApiError::bad(ErrorCode::Overloaded, "dry runs", self.0.len() + 1, DRY_RUNS_MAX));
        }
        let options = Options {
            uses_cut: switch.uses_cut,
            keeps_all: switch.keeps_all,
            is_at_cut: switch.report.is_at_cut,
            is_for_waiting: false,
            needs_settled: false,
        };
        self.0.push(DryRun { id, report: switch.report, probe: Probe::begin(cx, options) });
        Ok(())
    }

    pub(super) fn done(&mut self, job: JobId, answer: &mut Answer) {
        self.0.iter_mut().for_each(|dry_run| dry_run.probe.gather.done(job, answer));
    }

    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &Shared, role: &Role) {
        for mut dry_run in std::mem::take(&mut self.0) {
            let until = dry_run.probe.gather.began + OFFLINE_PATIENCE_MS;
            let Some(plan) = dry_run.probe.poll(cx, shared, role.newest_cut(), Some(until)) else {
                self.0.push(dry_run);
                continue;
            };
            let fence_ends = role.mirror().map_or(0, |mirror| mirror.fence.ends(&shared.memo));
            assess(cx, shared, role.catalog(), fence_ends, dry_run.probe.options, &plan, &mut dry_run.report);
            add_outcomes(&mut dry_run.report, plan.outcomes);
            cx.out.reply_now(dry_run.id, Ok(Response::Switch(SwitchLinkResponse { report: Some(dry_run.report) })));
        }
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        for DryRun { probe, .. } in &self.0 {
            probe.set_timers(cx);
            cx.wake_at(probe.gather.began + OFFLINE_PATIENCE_MS);
        }
    }

    pub(super) fn end(self, out: &mut Out, error: &ApiError) {
        self.0.iter().for_each(|dry_run| out.reply(dry_run.id, Err(error.clone())));
    }
}

/// Names the topics that lose records for their order, since that may be a guess from the name.
fn offsets_go_back(cx: &Cx, shared: &Shared, plan: &Plan) -> Option<String> {
    let topics = plan.rewinds.iter().filter_map(|(at, _)| cx.image.topics.get(at.topic));
    let before = topics.filter(|topic| shared.cut_order(cx.image, topic) == CutOrder::Before);
    let names: BTreeSet<&str> = before.map(|topic| topic.name.as_str()).collect();
    let names = first_of(names.first()?, names.len());
    Some(format!(
        "topic {names} goes back to the cut, because it seems to hold offsets of source connectors; see cut.order"
    ))
}

/// The warnings about the offsets of connectors, and about schemas.
fn of_state_topics(cx: &Cx, shared: &Shared, plan: &Plan) -> Vec<String> {
    let (image, link, outcomes) = (cx.image, cx.link.id, &plan.outcomes);
    let compacted = compacted_offsets(image, link, outcomes, |topic| may_be_compacted(cx, shared, topic));
    let offsets = [offsets_go_back(cx, shared, plan), offsets_in_other_links(image, link), compacted];
    offsets.into_iter().flatten().chain(lost_schemas(image, outcomes)).collect()
}

/// The warning for a failover that cannot keep the order of the cut.
fn offsets_may_be_ahead(cx: &Cx, shared: &Shared) -> Option<String> {
    let mut topics =
        topics_of(cx.image, cx.link.id).filter(|topic| shared.cut_order(cx.image, topic) == CutOrder::Before);
    let first = topics.next()?;
    let names = first_of(&first.name, 1 + topics.count());
    Some(format!(
        "topic {names} may be ahead of the records; reset the offsets of source connectors, or they skip some"
    ))
}

/// The warning for topics of the source that have no copy here. They may be younger than the cut, which then does not name them.
fn uncreated_topics(cx: &Cx, catalog: Option<&Catalog>) -> Option<String> {
    let mut missing = catalog.into_iter().flat_map(|catalog| &catalog.topics).filter(|topic| {
        cx.link.terms.selects_topic(&topic.name)
            && topic_id(&topic.topic_id).is_ok_and(|id| cx.image.topics.get(id).is_none())
    });
    let what = match missing.next() {
        Some(first) => format!("topic {}", first_of(&shown(&first.name), 1 + missing.count())),
        None if topics_of(cx.image, cx.link.id).next().is_none() => "any topic".to_owned(),
        None => return None,
    };
    Some(format!("this cluster has no copy of {what} of the source; those records stay behind, and are not counted"))
}

/// The warning for partitions that the source is known to have added, and that have no copy here.
fn uncreated_partitions(cx: &Cx, catalog: Option<&Catalog>) -> Option<String> {
    let mut smaller = catalog.into_iter().flat_map(|catalog| &catalog.topics).filter_map(|theirs| {
        let ours = cx.image.topics.get(topic_id(&theirs.topic_id).ok()?)?;
        (ours.is_live() && ours.partitions.len() < theirs.leader_epochs.len()).then_some(&ours.name)
    });
    let names = first_of(smaller.next()?, 1 + smaller.count());
    Some(format!(
        "topic {names} has more partitions at the source; their records stay behind, and the resync adds them here"
    ))
}

/// The warning for the partitions whose outcome says that keys may be left without a value.
pub(super) fn lost_values(plan: &Plan) -> Option<String> {
    let mut ranges = plan.outcomes.iter().filter(|outcome| outcome.may_lack_values).map(|of| {
        format!(
            "{}/{} from offset {} to {}",
            of.topic,
            of.partition,
            of.end,
            of.end + of.rewound_records + of.lost_records - 1
        )
    });
    let ranges = first_of(&ranges.next()?, 1 + ranges.count());
    Some(format!(
        "compaction was not held back, so the keys in the records of {ranges} may be left without an older value"
    ))
}

/// A warning for each reason why a failover is not atomic.
fn tears(cx: &Cx, shared: &Shared, catalog: Option<&Catalog>, options: Options, plan: &Plan) -> Vec<String> {
    let cut = shared.cut.as_ref().filter(|_| options.uses_cut);
    let mut torn = Vec::new();
    match cut {
        None => torn.push("there is no cut, so the logs and the offsets of groups stay as they are".to_owned()),
        Some(_) if options.keeps_all => torn.push(KEEPS_ALL.to_owned()),
        Some(cut) if !cut.head.is_atomic => torn.push("Kafka gives no consistent cuts".to_owned()),
        Some(cut) if cut.head.has_unknown_rewind => {
            torn.push("a recovery has lost a rewind, which a replica that was away may have missed".to_owned());
        }
        Some(_) => {}
    }
    if let Some(cut) = cut {
        let incomplete = plan.outcomes.iter().filter(|outcome| outcome.is_incomplete);
        let mut left_out: BTreeSet<String> = incomplete.map(|outcome| shown(&outcome.topic)).collect();
        left_out.extend(topics_left_out(catalog, cx.image, cut).iter().map(|name| shown(name)));
        left_out.extend(without_copy(shared, catalog, cx.image, cx.link).into_values());
        // The source may not have listed these yet. A cluster that takes its link back has them all.
        if !hand_back::is_taken_back(shared, cx.link) {
            left_out.extend(added_topics(&cut.selection(), &cx.link.terms));
        }
        torn.extend(leaves_out(&left_out));
        let groups = uncovered_groups(shared, cx.link);
        torn.extend(groups.map(|groups| format!("the cut is from before group {groups} joined the link")));
    }
    torn.extend(plan.short.map(|at| format!("{} has lost records of the cut", name_of(cx.image, at))));
    torn.iter().map(|why| format!("this failover is not atomic, and may tear transactions: {why}")).collect()
}

/// Names all of these topics, or says how many more there are: the operator judges by them which applications are at risk.
fn leaves_out(topics: &BTreeSet<String>) -> Option<String> {
    let named: Vec<&str> = topics.iter().take(HELD_TOPICS_NAMED_MAX).map(String::as_str).collect();
    let list = first_of(&named.join(", "), 1 + topics.len() - named.len());
    match topics.len() {
        0 => None,
        1 => Some(format!("the cut leaves out topic {list}, which has not caught up")),
        _ => Some(format!("the cut leaves out topics {list}, which have not caught up")),
    }
}

/// Corrects the report of a running failover if a later pass finds a loss, as after a recovery or an unclean election.
pub(super) fn reassess(cx: &mut Cx, shared: &mut Shared, catalog: Option<&Catalog>, options: Options, plan: &Plan) {
    // The report knows of `--keep-all`, unless that has come after the rewinds.
    let mut torn = tears(cx, shared, catalog, options, plan);
    torn.retain(|warning| !warning.ends_with(KEEPS_ALL));
    let is_outdated = |it: &&Switch| options.uses_cut && torn.iter().any(|new| !it.report.warnings.contains(new));
    let Some(mut switch) = shared.switches.latest.as_ref().filter(is_outdated).cloned() else { return };
    let mut found = SwitchReport { warnings: torn, ..SwitchReport::default() };
    found.warnings.extend(offsets_may_be_ahead(cx, shared));
    state_rpo(cx, shared, catalog, &plan.leaving, &mut found);
    let report = &mut switch.report;
    (report.is_atomic, report.rpo_ms) = (false, found.rpo_ms.and(report.rpo_ms));
    found.warnings.retain(|new| !report.warnings.contains(new));
    report.warnings.extend(found.warnings);
    shared.switches.set(cx, switch);
}

/// Fills in what a failover's report says about the link as a whole.
pub(super) fn assess(
    cx: &Cx,
    shared: &Shared,
    catalog: Option<&Catalog>,
    fence_ends: Millis,
    options: Options,
    plan: &Plan,
    report: &mut SwitchReport,
) {
    let (link, cut) = (cx.link, shared.cut.as_ref().filter(|_| options.uses_cut));
    if let Some(cut) = cut {
        state_rpo(cx, shared, catalog, &plan.leaving, report);
        report.warnings.extend(partial_cuts::summary(shared, link, cx.now));
        report.groups = cut.groups.len() as u64;
    }
    let torn = tears(cx, shared, catalog, options, plan);
    report.is_atomic = torn.is_empty();
    // A cut from Kafka may tear transactions, but it has the order.
    let is_only_from_kafka = torn.len() == 1 && !options.keeps_all && cut.is_some_and(|cut| !cut.head.is_atomic);
    let keeps_order = (report.is_atomic || is_only_from_kafka) && cut.is_some_and(|cut| cut.head.is_ordered);
    // An older coordinator could take the failover over, and would keep the offsets beyond the cut.
    if options.uses_cut && (!keeps_order || has_older_broker(cx.image)) {
        report.warnings.extend(offsets_may_be_ahead(cx, shared));
    }
    report.warnings.extend(torn);
    report.warnings.extend(of_state_topics(cx, shared, plan));
    report.warnings.extend(uncreated_topics(cx, catalog).into_iter().chain(uncreated_partitions(cx, catalog)));
    report.warnings.extend(misnamed(cx.image, link, catalog));
    if !hand_back::is_taken_back(shared, link) {
        warn_of_old_owner(cx, shared, fence_ends, options, report);
    }
    report.warnings.extend(lost_values(plan));
    report.warnings.extend(trims::warning(cx, SwitchKind::Failover, &plan.outcomes));
    report.warnings.extend(deleted_copies::warning(cx, catalog, SwitchKind::Failover));
}

/// Says until when the old owner may take writes.
fn warn_of_old_owner(cx: &Cx, shared: &Shared, fence_ends: Millis, options: Options, report: &mut SwitchReport) {
    let link = cx.link;
    if is_kafka(link) {
        report
            .warnings
            .push("nothing keeps producers from writing to Kafka if it is still running; stop them".to_owned());
    } else if !options.uses_cut || !shared.memo.is_fence_sure {
        let until = "if the other cluster is still running, it takes writes until it hears of this failover";
        report.warnings.push(format!("{until}; a resync there sets them aside"));
        if link.terms.max_lag_ms.is_some() {
            report.warnings.push("no cut has been stored under the bound, so more than that may be lost".to_owned());
        }
    }
    report.warnings.extend(lost_creation::doubt_of_bound(&shared.memo));
    let wait_ms = fence_ends.saturating_sub(cx.now.mono);
    if options.uses_cut && shared.memo.fence_ms > 0 && wait_ms > 0 {
        let bound = seconds(shared.memo.fence_ms);
        report
            .warnings
            .push(format!("writes begin in {}, when the old owner's bound of {bound} has run out", seconds(wait_ms)));
    }
}
