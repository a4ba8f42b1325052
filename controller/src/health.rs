//! Collects reports of brokers and controllers about themselves, for `decide::health`, which judges them. Standbys also ask the other
//! controllers, since an active one needs the smallest `max.inter.dc.rtt.ms` and everybody's clocks from its first moment.

use crate::clock;
use crate::decide::health::DiskTrend;
use crate::decide::health::{
    BrokerReport, Certificate, Condition, ControllerReport, Descriptors, Disk, Finding, PartitionProblems, Reports,
    problems, verdict,
};
use crate::decide::health::{Incarnations, LinksHeard, LogNotice, SetAside};
use crate::decide::sessions::ClockOwner;
use crate::limits::{MEMBER_ANSWER_DEADLINE, MEMBER_POLL_INTERVAL};
use crate::quorum::{Member, VoterId};
use crate::rpc::Context;
use crate::rpc::derived::CachedScan;
use crate::succession::absentees::{absentees, is_left_behind};
use crate::succession::voter_wire;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::{BrokerEpoch, BrokerId, ControllerId, Millis};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::LinkReport;
use protocol::rpc::pb::common::v1::{ExpiringCertificate, NodeReport};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Health {
    brokers: Mutex<BTreeMap<BrokerId, LastReport>>,
    controllers: Mutex<BTreeMap<VoterId, Condition>>,
    /// The voters that a failover has sealed, each with the data centre that was taken for lost.
    seals: Mutex<BTreeMap<VoterId, String>>,
    /// They outlast a broker's registration, as its disk does.
    broker_disks: Mutex<BTreeMap<BrokerId, DiskTrend>>,
    controller_disks: Mutex<BTreeMap<VoterId, DiskTrend>>,
    links: Mutex<LinksHeard>,
    /// The last findings about each broker.
    of_brokers: Mutex<BTreeMap<BrokerId, Vec<String>>>,
    problems: CachedScan<Arc<PartitionProblems>>,
}

/// What a broker has said in its last heartbeat.
#[derive(Clone)]
struct LastReport {
    epoch: BrokerEpoch,
    condition: Condition,
    /// False while the broker has not been able to count the records that it has set aside.
    has_counted: bool,
}

impl LastReport {
    fn new(epoch: BrokerEpoch, report: &NodeReport, condition: Condition) -> Self {
        Self { epoch, condition, has_counted: report.set_aside.as_ref().is_none_or(crate::disk_counters::is_counted) }
    }

    /// Whether it says what this registration of the broker has set aside.
    fn covers(&self, epoch: BrokerEpoch) -> bool {
        self.epoch == epoch && self.has_counted
    }
}

/// `arrived`: by this controller's wall clock.
fn condition(report: &NodeReport, arrived: Millis) -> Condition {
    let known = |number: u64| (number > 0).then_some(number);
    let signed = |ms: Millis| i64::try_from(ms).unwrap_or(i64::MAX);
    let disk = Disk { free: report.disk_free_bytes, total: report.disk_total_bytes, full: report.disk_full };
    let certificate = |reported: &ExpiringCertificate| Certificate {
        set: reported.set.clone(),
        is_trusted_ca: reported.is_trusted_ca,
        subject: reported.subject.clone(),
        expiry: transport::tls::date(reported.not_after),
        seconds_left: reported.not_after.saturating_sub(signed(report.wall_clock_ms) / 1_000),
        lifetime_seconds: reported.not_after.saturating_sub(reported.not_before),
    };
    let kept = |aside: protocol::rpc::pb::common::v1::SetAside| SetAside {
        partitions: aside.partitions,
        records: aside.records,
        directory: aside.directory,
        examples: aside.examples,
        aborted_transactions: aside.aborted_transactions,
        aborted_examples: aside.aborted_examples,
        in_doubt: aside.in_doubt.map(|doubts| (doubts.count, doubts.directory, doubts.examples)),
    };
    Condition {
        clock_ahead_ms: known(report.wall_clock_ms).map(|theirs| signed(theirs).saturating_sub(signed(arrived))),
        disk: (disk != Disk::default()).then_some(disk),
        disk_full_in_ms: None,
        descriptors: known(report.descriptors_allowed)
            .map(|allowed| Descriptors { used: report.descriptors_used, allowed }),
        rtt_ms: known(report.max_inter_dc_rtt_ms),
        stalled_transactions: report.stalled_transactions,
        set_aside: report.set_aside.clone().filter(crate::disk_counters::is_counted).map(kept),
        recent_tails: report.recent_tails.clone().filter(|tails| tails.partitions > 0).map(kept),
        log_notices: LogNotice::all_in(report),
        certificates: report.certificates.iter().map(certificate).collect(),
        unmended_damage: Some(report.unmended_damage.clone()).filter(|damage| !damage.is_empty()),
        unreadable_records: Some(report.unreadable_records.clone()).filter(|places| !places.is_empty()),
        token_keys_error: Some(report.token_keys_error.clone()).filter(|error| !error.is_empty()),
    }
}

/// Adds the disk's state to its history, and the resulting estimate to the condition.
fn with_trend(condition: Condition, trend: &mut DiskTrend) -> Condition {
    let Some(disk) = condition.disk.filter(|disk| disk.total > 0) else { return condition };
    trend.record(disk.free, disk.total, transport::clock::now());
    Condition { disk_full_in_ms: trend.full_in_ms(disk.free), ..condition }
}

impl Health {
    /// Records the report in a broker's heartbeat. Returns false, and ignores the report, if it comes from another registration than the
    /// current one.
    pub(crate) fn heard(
        &self,
        image: &MetadataImage,
        broker: BrokerId,
        epoch: BrokerEpoch,
        report: &NodeReport,
    ) -> bool {
        let counts = image.brokers.get(broker).is_some_and(|known| known.epoch == epoch);
        if counts {
            let condition =
                with_trend(condition(report, clock::wall()), self.broker_disks.lock().entry(broker).or_default());
            self.brokers.lock().insert(broker, LastReport::new(epoch, report, condition));
        }
        counts
    }

    /// Records the reports about cluster links in a broker's heartbeat.
    pub(crate) fn heard_of_links(&self, image: &MetadataImage, broker: BrokerId, reports: &[LinkReport]) {
        if !reports.is_empty() {
            self.links.lock().record(image, broker, reports, transport::clock::now());
        }
    }

    /// The state, lag and RPO of each cluster link.
    pub(crate) fn links(&self, image: &MetadataImage) -> Vec<LinkReport> {
        self.links.lock().figures(image.links.iter(), transport::clock::now())
    }

    /// Records the answers of the controllers. A controller that did not answer keeps its last report.
    fn update_controllers(&self, members: &[Member]) {
        let now = clock::wall();
        let mut known = self.controllers.lock();
        known.retain(|voter, _| members.iter().any(|member| member.voter == *voter));
        let reports = members.iter().filter_map(|m| Some((m.voter, condition(m.description.report.as_ref()?, now))));
        let mut disks = self.controller_disks.lock();
        disks.retain(|voter, _| known.contains_key(voter));
        known.extend(reports.map(|(voter, condition)| (voter, with_trend(condition, disks.entry(voter).or_default()))));
    }

    pub(crate) fn set_seals(&self, seals: BTreeMap<VoterId, String>) {
        *self.seals.lock() = seals;
    }

    /// The smallest `max.inter.dc.rtt.ms` of all controllers. Any of them may be active next, and then fences brokers by its own.
    pub(crate) fn rtt_ms(&self, own: Millis) -> Millis {
        self.controllers.lock().values().filter_map(|condition| condition.rtt_ms).fold(own, Millis::min)
    }

    pub(crate) fn of_broker(&self, broker: BrokerId) -> Vec<String> {
        self.of_brokers.lock().get(&broker).cloned().unwrap_or_default()
    }

    fn save_findings(&self, image: &MetadataImage, found: &[Finding]) {
        let of = |broker: BrokerId| {
            let name = format!("broker {broker}");
            let concern = found.iter().filter(|finding| finding.nodes.contains(&name));
            let texts: Vec<_> = concern.map(|finding| format!("{}: {}", finding.what, finding.why)).collect();
            (!texts.is_empty()).then_some((broker, texts))
        };
        *self.of_brokers.lock() = image.brokers.iter().filter_map(|broker| of(broker.id)).collect();
    }
}

fn reports(context: &Context, image: &MetadataImage, problems: Arc<PartitionProblems>, now: Millis) -> Reports {
    let sessions = context.decider.sessions().lock().clone();
    let status = context.quorum.status();
    let (own, others) = (context.health.brokers.lock().clone(), context.health.controllers.lock().clone());
    let ago = |silent: Duration| u64::try_from(silent.as_millis()).unwrap_or(u64::MAX);
    let controllers = status.voters.iter().map(|voter| ControllerReport {
        id: voter.voter.id,
        host: voter.node.host.clone(),
        active: voter.voter == context.quorum.me(),
        heard: voter.silent.map(|silent| now.saturating_sub(ago(silent))),
        lag: voter.matched.map(|matched| status.committed.unwrap_or(0).saturating_sub(matched)),
        sealed_for: context.health.seals.lock().get(&voter.voter).cloned(),
        condition: others.get(&voter.voter).cloned().unwrap_or_default(),
    });
    let mut known = Reports::of_sessions(image, &sessions, now);
    for (id, BrokerReport { condition, .. }) in &mut known.brokers {
        let reported = own.get(id).filter(|last| image.brokers.get(*id).is_some_and(|b| b.epoch == last.epoch));
        *condition = reported.map(|last| last.condition.clone()).unwrap_or_default();
    }
    let is_unheard = |broker: &&Broker| {
        own.get(&broker.id).is_none_or(|last| !last.covers(broker.epoch)) || is_left_behind(image, broker)
    };
    let fatal = status.verdicts.iter().filter(|v| !v.continues && status.verdicts.len() > 1);
    context.health.links.lock().expect(image.links.iter(), known.active_since, now);
    let links = context.health.links.lock().clone();
    let voters: Vec<_> = status.voters.iter().map(|voter| voter_wire(voter.voter, &voter.node)).collect();
    Reports {
        timers: context.timers,
        wall_ms: sessions.time_reached(clock::now()),
        controllers: controllers.collect(),
        joint: status.joint,
        incarnations: Incarnations {
            voters: status.verdicts.iter().map(|verdict| (verdict.dc.clone(), verdict.voters)).collect(),
            failed_over_from: context.succession.failed_over_from(),
            rivals: context.succession.rivals(now),
            absentees: absentees(image, &context.succession.lineage().unwrap_or_default(), &voters),
        },
        set_aside_on: context.disk_counters.set_aside_on(),
        unheard: image.brokers.iter().filter(is_unheard).map(|broker| broker.id).collect(),
        stuck_repairs: context.balancer.stuck(),
        critical_data_centres: fatal.map(|verdict| (verdict.dc.clone(), verdict.text.clone())).collect(),
        links,
        problems,
        ..known
    }
}

/// Everything that is wrong in the cluster, as the active controller sees it.
pub(crate) async fn findings(context: &Context) -> Result<Vec<Finding>, ApiError> {
    let (image, problems) = context.health.problems.of(&context.feed, |image| Arc::new(problems(image))).await?;
    let now = transport::clock::now();
    let found = verdict(&image, &reports(context, &image, problems, now), now);
    context.health.save_findings(&image, &found);
    Ok(found)
}

/// Passes the other controllers' clocks to the decider, since its own may be wrong.
fn share_clocks(context: &Context, members: &[Member]) {
    let (me, now) = (context.quorum.me(), transport::clock::now());
    let mut sessions = context.decider.sessions().lock();
    for member in members.iter().filter(|member| member.voter != me) {
        let wall = member.description.report.as_ref().map_or(0, |report| report.wall_clock_ms);
        sessions.on_clock(ClockOwner::Controller(ControllerId(member.voter.id)), wall, now);
    }
}

/// Regularly asks the other controllers for reports, and updates the findings while this controller is active.
pub(crate) async fn watch(context: Arc<Context>) {
    let mut active = context.decider.active.clone();
    loop {
        active.mark_unchanged();
        let members = context.quorum.members(MEMBER_ANSWER_DEADLINE).await;
        context.health.update_controllers(&members);
        share_clocks(&context, &members);
        context.quorum.use_least_rtt(context.health.rtt_ms(context.timers.rtt_ms));
        if context.decider.is_active() && findings(&context).await.is_err() {
            return;
        }
        tokio::select! {
            () = tokio::time::sleep(MEMBER_POLL_INTERVAL) => {}
            changed = active.changed() => if changed.is_err() { return },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_values_are_unknown_and_clocks_are_compared() {
        assert_eq!(condition(&NodeReport::default(), 5), Condition::default());
        let report =
            NodeReport { wall_clock_ms: 1_000, disk_full: true, max_inter_dc_rtt_ms: 7, ..NodeReport::default() };
        let condition = condition(&report, 8_000);
        assert_eq!((condition.clock_ahead_ms, condition.rtt_ms), (Some(-7_000), Some(7)));
        assert_eq!(condition.disk.map(|disk| disk.full), Some(true));
    }

    #[test]
    fn a_report_from_before_the_count_says_nothing_about_set_aside_records() {
        let covers = |set_aside, epoch| {
            let report = NodeReport { set_aside, ..NodeReport::default() };
            LastReport::new(BrokerEpoch(3), &report, Condition::default()).covers(BrokerEpoch(epoch))
        };
        assert_eq!([covers(None, 3), covers(None, 4), covers(Some(Default::default()), 3)], [true, false, false]);
    }
}
