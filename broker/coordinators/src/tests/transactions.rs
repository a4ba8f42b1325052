//! The same shell with transactions: their outcomes are in the log before anybody hears of them, and no marker gets lost.

use groups::Client;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::ErrorCode;
use protocol::ids::LeaderEpoch;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use transactions::{Coordinator, Request, Response};

use super::fake_cluster::FakeCluster;
use super::fake_log::FakeLog;
use super::{LOADING, client, wait_until};
use crate::core::Answer;
use crate::handle::Question;
use crate::transaction_jobs::TransactionJobs;
use crate::{limits, task};

/// The coordinator of one leadership, and the producer that it has let begin with the transactional id `t`.
struct Transactions {
    questions: mpsc::Sender<Question<Coordinator>>,
    _task: JoinSet<()>,
}

impl Transactions {
    fn begin(log: &Arc<FakeLog>, cluster: &Arc<FakeCluster>, epoch: u32) -> Self {
        let (questions, queue) = mpsc::channel(limits::QUEUE);
        let jobs = TransactionJobs::new(Arc::clone(cluster), LeaderEpoch(epoch));
        let mut task = JoinSet::new();
        task.spawn(task::run(Arc::clone(log), jobs, queue, 0));
        Self { questions, _task: task }
    }

    async fn ask(&self, request: Request) -> Answer<Coordinator> {
        let (answer, answered) = oneshot::channel();
        // The epochs of these clients stay the same from transaction to transaction.
        let client = Client { version: 3, ..client() };
        let question = Question { client, request, answer };
        assert!(self.questions.send(question).await.is_ok(), "the leadership goes on");
        answered.await.expect("every question is answered")
    }

    /// Lets a producer begin. Returns its id and epoch.
    async fn init(&self) -> (i64, i16) {
        let request = InitProducerIdRequest {
            transactional_id: Some("t".into()),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let mut begun = None;
        wait_until(async || {
            let answer = self.ask(Request::InitProducerId(request.clone())).await;
            if let Ok(Response::InitProducerId(response)) = answer
                && response.error_code == 0
            {
                begun = Some((response.producer_id, response.producer_epoch));
            }
            begun.is_some()
        })
        .await;
        begun.expect("it was waited for")
    }

    /// The transaction gets these partitions of topic `t10`.
    async fn add(&self, (producer_id, producer_epoch): (i64, i16), partitions: &[i32]) {
        let topics = vec![AddPartitionsToTxnTopic { name: "t10".into(), partitions: partitions.to_vec() }];
        let transactional_id = "t".to_owned();
        let request =
            AddPartitionsToTxnTransaction { transactional_id, producer_id, producer_epoch, verify_only: false, topics };
        let Ok(Response::AddPartitions(response)) = self.ask(Request::AddPartitions(request)).await else {
            panic!("the coordinator answers")
        };
        assert_eq!(response.topic_results[0].results_by_partition[0].partition_error_code, 0);
    }

    async fn end(&self, (producer_id, producer_epoch): (i64, i16), committed: bool) -> Result<i16, KafkaError> {
        let request = EndTxnRequest { transactional_id: "t".into(), producer_id, producer_epoch, committed };
        match self.ask(Request::End(request)).await? {
            Response::End(response) => Ok(response.error_code),
            other => panic!("the answer to another request: {other:?}"),
        }
    }

    async fn state(&self) -> Result<String, KafkaError> {
        match self.ask(Request::Describe("t".into())).await? {
            Response::Describe(described) => Ok(described.transaction_state),
            other => panic!("the answer to another request: {other:?}"),
        }
    }

    async fn wait_for(&self, state: &str) {
        wait_until(async || self.state().await.as_deref() == Ok(state)).await;
    }
}

/// Producer, outcome and partitions of markers, in order.
fn facts(markers: &[WritableTxnMarker]) -> Vec<(i64, bool, Vec<i32>)> {
    let partitions = |marker: &WritableTxnMarker| marker.topics[0].partition_indexes.clone();
    let fact = |marker: &WritableTxnMarker| (marker.producer_id, marker.transaction_result, partitions(marker));
    let mut facts: Vec<_> = markers.iter().map(fact).collect();
    facts.sort();
    facts
}

#[tokio::test(start_paused = true)]
async fn each_partition_gets_its_marker_although_the_coordinator_moves() {
    let (log, cluster) = (FakeLog::new(), FakeCluster::new());
    let former = Transactions::begin(&log, &cluster, 1);
    let producer = former.init().await;
    former.add(producer, &[0, 1, 2]).await;
    cluster.hold(true);
    assert_eq!(former.end(producer, true).await, Ok(0), "the outcome is decided");
    assert_eq!(former.state().await.as_deref(), Ok("PrepareCommit"));
    drop(former);
    cluster.hold(false);
    let next = Transactions::begin(&log, &cluster, 2);
    next.wait_for("CompleteCommit").await;
    let written = cluster.take_written();
    // Broker 1 leads partitions 0 and 2.
    assert_eq!(facts(&written), [(producer.0, true, vec![0, 2]), (producer.0, true, vec![1])]);
    assert!(written.iter().all(|marker| marker.coordinator_epoch >= 2 << 12), "those of the former one are refused");
    assert!(next.init().await.0 == producer.0 && cluster.take_written().is_empty());
}

#[tokio::test(start_paused = true)]
async fn no_marker_tells_of_an_outcome_that_is_not_in_the_log() {
    let (log, cluster) = (FakeLog::new(), FakeCluster::new());
    let transactions = Transactions::begin(&log, &cluster, 1);
    let producer = transactions.init().await;
    transactions.add(producer, &[0]).await;
    log.hold(true);
    let end = transactions.end(producer, true);
    let early = tokio::time::timeout(Duration::from_secs(1), end).await;
    assert!(early.is_err() && cluster.take_written().is_empty(), "{early:?}");
    log.hold(false);
    transactions.wait_for("CompleteCommit").await;
    assert_eq!(facts(&cluster.take_written()), [(producer.0, true, vec![0])]);

    transactions.add(producer, &[1]).await;
    log.fail_next(ErrorCode::Timeout, false);
    assert_eq!(transactions.end(producer, false).await, Err(LOADING));
    transactions.wait_for("Ongoing").await;
    assert!(cluster.take_written().is_empty(), "the client may still commit it");
    assert_eq!(transactions.end(producer, true).await, Ok(0));
    transactions.wait_for("CompleteCommit").await;
    assert_eq!(facts(&cluster.take_written()), [(producer.0, true, vec![1])]);
}
