//! Sends the shards' ISR changes, and the log ends of leaderless partitions, to the active controller in batched
//! requests.
//!
//! Invariant: every ISR change gets exactly one result, which may be "unknown", so that no replica waits for ever.

use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, PartitionEpoch, TopicPartition};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::lifecycle::v1 as wire;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use transport::channel::lifecycle_client;

use crate::controllers::{CallOptions, Repeat};
use crate::handles::Handles;
use crate::limits;
use broker_engine::mailbox::message::Control;
use broker_engine::shard::controller_queue::{ControllerQueueEnd, Proposal, Report};
use broker_replica::effect::LogEndReport;
use broker_replica::input::IsrOutcome;

/// Sends everything in the queue until all shards have stopped. Nothing is sent before this broker is registered.
pub async fn send_all(
    mut queue: ControllerQueueEnd,
    me: BrokerId,
    mut registered: watch::Receiver<Option<BrokerEpoch>>,
    handles: Handles,
) {
    let Some(epoch) = registered.wait_for(Option::is_some).await.ok().and_then(|epoch| *epoch) else { return };
    let sender = Sender { me, epoch, handles };
    let reporting = send_reports(&mut queue.reports, |reports| sender.report(reports));
    tokio::join!(sender.run_proposals(queue.proposals), reporting);
}

struct Sender {
    me: BrokerId,
    epoch: BrokerEpoch,
    handles: Handles,
}

impl Sender {
    async fn run_proposals(&self, mut queue: mpsc::UnboundedReceiver<Proposal>) {
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, limits::ISR_CHANGES_PER_REQUEST).await > 0 {
            let request = self.alter_request(&batch);
            let deadline = Duration::from_millis(limits::ISR_DEADLINE_MS);
            // Do not retry here after an unknown outcome. A refusal of the second attempt would say nothing about the
            // first, and a replica that withdrew its proposal would count too few ISR members.
            let options = CallOptions::command(Repeat::OnlyIfRefused, deadline);
            let call = self.handles.controllers.call(options, |calls| {
                let (mut client, request) = (lifecycle_client(calls.channel()), request.clone());
                async move { client.alter_partitions(request).await }
            });
            let outcomes = match call.await {
                Ok(response) => outcomes(&response),
                Err(error) => {
                    tracing::info!(%error, changes = batch.len(), "ISR changes got no answer");
                    BTreeMap::new()
                }
            };
            for (proposal, shard) in batch.drain(..) {
                let outcome = outcomes.get(&proposal.instance.at).copied().unwrap_or(IsrOutcome::Unknown);
                shard.control(Control::Isr { instance: proposal.instance, attempt: proposal.attempt, outcome });
            }
        }
    }

    fn alter_request(&self, batch: &[Proposal]) -> wire::AlterPartitionsRequest {
        let member =
            |(broker, epoch): &(BrokerId, BrokerEpoch)| wire::IsrMember { broker_id: broker.0, broker_epoch: epoch.0 };
        let partitions = batch.iter().map(|(proposal, _)| wire::AlterPartition {
            topic_id: topic_id_bytes(proposal.instance.at.topic),
            partition: proposal.instance.at.partition,
            leader_epoch: proposal.leader_epoch.0,
            partition_epoch: proposal.partition_epoch.0,
            new_isr: proposal.new_isr.iter().map(member).collect(),
        });
        wire::AlterPartitionsRequest {
            cluster: Some(self.handles.images.cluster()),
            broker_id: self.me.0,
            broker_epoch: self.epoch.0,
            partitions: partitions.collect(),
        }
    }

    async fn report(&self, reports: Vec<Report>) {
        let request = wire::ReportLogEndsRequest {
            cluster: Some(self.handles.images.cluster()),
            broker_id: self.me.0,
            broker_epoch: self.epoch.0,
            ends: reports.iter().map(|(at, report)| wire_report(*at, report)).collect(),
        };
        let options = CallOptions::command(Repeat::Harmless, Duration::from_millis(limits::REPORT_DEADLINE_MS));
        let call = self.handles.controllers.call(options, |calls| {
            let (mut client, request) = (lifecycle_client(calls.channel()), request.clone());
            async move { client.report_log_ends(request).await }
        });
        if let Err(error) = call.await {
            tracing::info!(%error, partitions = reports.len(), "log ends of leaderless partitions could not be reported");
        }
    }
}

/// Sends reports until the queue is closed and empty. The queue is drained during a request too, so that at most one
/// report for each partition waits while a controller does not answer.
async fn send_reports<F>(queue: &mut mpsc::UnboundedReceiver<Report>, send: impl Fn(Vec<Report>) -> F)
where
    F: Future<Output = ()>,
{
    let (mut waiting, mut new) = (Waiting::default(), Vec::new());
    loop {
        let reports = waiting.next_request(limits::REPORTS_PER_REQUEST);
        if reports.is_empty() {
            if queue.recv_many(&mut new, limits::REPORTS_PER_REQUEST).await == 0 {
                return;
            }
            waiting.fold(&mut new);
            continue;
        }
        let mut sending = pin!(send(reports));
        let mut open = true;
        loop {
            tokio::select! {
                () = &mut sending => break,
                count = queue.recv_many(&mut new, limits::REPORTS_PER_REQUEST), if open => open = count > 0,
            }
            waiting.fold(&mut new);
        }
    }
}

/// Reports that were not sent yet, the newest of each partition.
#[derive(Debug, Default)]
struct Waiting {
    newest: BTreeMap<TopicPartition, LogEndReport>,
    /// The last partition sent. The next request starts after it, so that partitions that report often do not starve
    /// others.
    sent: Option<TopicPartition>,
}

impl Waiting {
    fn fold(&mut self, new: &mut Vec<Report>) {
        self.newest.extend(new.drain(..));
    }

    fn next_request(&mut self, count: usize) -> Vec<Report> {
        let after = self.sent.map_or(Unbounded, Excluded);
        let mut next: Vec<_> = self.newest.range((after, Unbounded)).take(count).map(|(at, _)| *at).collect();
        if next.is_empty() {
            next = self.newest.keys().take(count).copied().collect();
        }
        self.sent = next.last().copied();
        next.into_iter().filter_map(|at| self.newest.remove_entry(&at)).collect()
    }
}

fn wire_report(at: TopicPartition, report: &LogEndReport) -> wire::LogEnd {
    wire::LogEnd {
        topic_id: topic_id_bytes(at.topic),
        partition: at.partition,
        leader_epoch: report.leader_epoch.0,
        last_epoch: report.last_epoch.map_or(0, |e| e.0),
        log_end: report.log_end,
        log_start: report.log_start,
        damaged: report.damaged,
    }
}

fn outcomes(response: &wire::AlterPartitionsResponse) -> BTreeMap<TopicPartition, IsrOutcome> {
    let outcome = |result: &wire::AlterPartitionResult| {
        let at = TopicPartition { topic: topic_id(&result.topic_id).ok()?, partition: result.partition };
        let outcome = match result.error_code {
            0 => IsrOutcome::Committed(PartitionEpoch(result.partition_epoch)),
            code => IsrOutcome::Refused(ErrorCode::from_wire(code)),
        };
        Some((at, outcome))
    };
    response.results.iter().filter_map(outcome).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::shard::controller_queue::ControllerQueue;
    use protocol::ids::{LeaderEpoch, TopicId};
    use std::cell::RefCell;

    fn at(partition: u32) -> TopicPartition {
        TopicPartition { topic: TopicId::default(), partition }
    }

    fn report(log_end: u64) -> LogEndReport {
        LogEndReport { leader_epoch: LeaderEpoch(1), last_epoch: None, log_end, log_start: 0, damaged: false }
    }

    /// Partitions of the requests that were sent, and the log ends in them.
    type Requests = RefCell<Vec<Vec<(u32, u64)>>>;

    fn summary(reports: &[Report]) -> Vec<(u32, u64)> {
        reports.iter().map(|(at, report)| (at.partition, report.log_end)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn reports_do_not_pile_up_while_a_controller_does_not_answer() {
        let (shards, mut end) = ControllerQueue::new();
        let requests = Requests::default();
        let controller = |reports: Vec<Report>| {
            requests.borrow_mut().push(summary(&reports));
            std::future::pending()
        };
        shards.report(at(0), report(0));
        {
            let mut sending = pin!(send_reports(&mut end.reports, controller));
            // The paused clock advances only when every task is idle.
            let idle = Duration::from_secs(3_600);
            assert!(tokio::time::timeout(idle, &mut sending).await.is_err());
            assert_eq!(*requests.borrow(), [[(0, 0)]]);
            for round in 1..=3 * limits::REPORTS_PER_REQUEST as u64 {
                shards.report(at(1), report(round));
                shards.report(at(0), report(round));
            }
            assert!(tokio::time::timeout(idle, &mut sending).await.is_err());
        }
        assert!(end.reports.is_empty(), "all was taken from the queue");
        assert_eq!(requests.borrow().len(), 1, "the first is not answered yet");
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_slow_answer_only_the_newest_report_of_each_partition_is_sent() {
        let (shards, mut end) = ControllerQueue::new();
        let requests = Requests::default();
        let controller = |reports: Vec<Report>| {
            requests.borrow_mut().push(summary(&reports));
            // No answer: the call ends with its deadline.
            let deadline = Duration::from_millis(limits::REPORT_DEADLINE_MS);
            async move { drop(tokio::time::timeout(deadline, std::future::pending::<()>()).await) }
        };
        shards.report(at(7), report(0));
        let reporting = async {
            tokio::task::yield_now().await;
            for round in 1..=3 * limits::REPORTS_PER_REQUEST as u64 {
                shards.report(at(1), report(round));
                shards.report(at(0), report(round));
            }
            drop(shards);
        };
        tokio::join!(send_reports(&mut end.reports, controller), reporting);
        let last = 3 * limits::REPORTS_PER_REQUEST as u64;
        assert_eq!(*requests.borrow(), [vec![(7, 0)], vec![(0, last), (1, last)]]);
    }

    #[test]
    fn partitions_that_report_often_do_not_starve_others() {
        let mut waiting = Waiting::default();
        let mut turns = Vec::new();
        for round in 0..4 {
            waiting.fold(&mut (0..5).map(|partition| (at(partition), report(round))).collect());
            turns.push(summary(&waiting.next_request(2)));
        }
        let expected =
            [[(0, 0), (1, 0)].to_vec(), [(2, 1), (3, 1)].to_vec(), [(4, 2)].to_vec(), [(0, 3), (1, 3)].to_vec()];
        assert_eq!(turns, expected);
    }
}
