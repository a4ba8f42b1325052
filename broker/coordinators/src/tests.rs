//! Coordinators on a log in memory. Time is simulated.

mod backup;
pub(crate) mod fake_cluster;
mod fake_log;
mod links;
mod transactions;

use crate::core::Answer;
use crate::handle::{Coordinators, Question};
use crate::jobs::NoJobs;
use crate::{limits, task};
use broker_engine::testing::{deposed, groups_topic, led_by};
use fake_log::FakeLog;
use futures_util::future::join_all;
use groups::{Client, Coordinator, Request, Response};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use uuid::Uuid;

const ME: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);
const LOADING: KafkaError = KafkaError::CoordinatorLoadInProgress;
/// A topic of the image, and its id.
const TOPIC: (&str, Uuid) = ("t10", Uuid::from_u128(10));

fn client() -> Client {
    Client {
        id: "test".into(),
        host: "/127.0.0.1".into(),
        viewer: groups::Viewer::default(),
        sequence: 0,
        connection: None,
        version: 9,
    }
}

/// A commit as tools make it, for a group without members.
fn commit(group: &str, committed_offset: i64, metadata: &str) -> Request {
    let committed_metadata = Some(metadata.to_owned());
    let partition = OffsetCommitRequestPartition { committed_offset, committed_metadata, ..Default::default() };
    let topic = OffsetCommitRequestTopic { name: TOPIC.0.into(), topic_id: TOPIC.1, partitions: vec![partition] };
    Request::Commit(OffsetCommitRequest { group_id: group.into(), topics: vec![topic], ..Default::default() })
}

fn fetch(group: &str) -> Request {
    let topic = OffsetFetchRequestTopics { name: TOPIC.0.into(), topic_id: TOPIC.1, partition_indexes: vec![0] };
    let topics = Some(vec![topic]);
    Request::FetchOffsets(OffsetFetchRequestGroup { group_id: group.into(), topics, ..Default::default() }, false)
}

async fn wait_until(mut holds: impl AsyncFnMut() -> bool) {
    while !holds().await {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

/// The task of one leadership.
struct Groups {
    questions: mpsc::Sender<Question<Coordinator>>,
    _task: JoinSet<()>,
}

impl Groups {
    /// Begins a leadership, and waits until the log is read.
    async fn begin(log: &Arc<FakeLog>) -> Self {
        let groups = Self::new(log, 0);
        groups.loaded().await;
        groups
    }

    fn new(log: &Arc<FakeLog>, quiet_ms: Millis) -> Self {
        let (questions, queue) = mpsc::channel(limits::QUEUE);
        let mut task = JoinSet::new();
        task.spawn(task::run(Arc::clone(log), NoJobs, queue, quiet_ms));
        Self { questions, _task: task }
    }

    async fn loaded(&self) {
        wait_until(async || self.offset("nobody").await != Err(LOADING)).await;
    }

    async fn ask(&self, request: Request) -> Answer {
        let (answer, answered) = oneshot::channel();
        let question = Question { client: client(), request, answer };
        assert!(self.questions.send(question).await.is_ok(), "the leadership goes on");
        answered.await.expect("every question is answered")
    }

    async fn commit(&self, group: &str, offset: i64, metadata: &str) -> Result<(), KafkaError> {
        let Response::Commit(response) = self.ask(commit(group, offset, metadata)).await? else {
            panic!("the answer to another request")
        };
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
        Ok(())
    }

    async fn offset(&self, group: &str) -> Result<i64, KafkaError> {
        let Response::FetchOffsets(response) = self.ask(fetch(group)).await? else {
            panic!("the answer to another request")
        };
        assert_eq!(response.error_code, 0);
        Ok(response.topics[0].partitions[0].committed_offset)
    }
}

#[tokio::test(start_paused = true)]
async fn requests_are_refused_until_the_log_is_read_and_then_answered_from_it() {
    let log = FakeLog::new();
    assert_eq!(Groups::begin(&log).await.commit("g", 7, "").await, Ok(()));
    log.hold(true);
    let groups = Groups::new(&log, 0);
    assert_eq!(groups.offset("g").await, Err(LOADING));
    log.hold(false);
    groups.loaded().await;
    assert_eq!(groups.offset("g").await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn nobody_is_answered_while_a_former_leader_may_still_answer() {
    let (log, begin) = (FakeLog::new(), tokio::time::Instant::now());
    Groups::new(&log, 400).loaded().await;
    assert!(begin.elapsed() >= Duration::from_millis(400));
}

#[tokio::test(start_paused = true)]
async fn after_a_failed_append_the_log_decides_what_was_committed() {
    let log = FakeLog::new();
    let groups = Groups::begin(&log).await;
    assert_eq!(groups.commit("g", 10, "").await, Ok(()));
    for (is_written, expected) in [(false, 10), (true, 20)] {
        log.fail_next(ErrorCode::Timeout, is_written);
        assert_eq!(groups.commit("g", 20, "").await, Err(LOADING));
        groups.loaded().await;
        assert_eq!(groups.offset("g").await, Ok(expected));
    }
    assert_eq!(groups.commit("g", 30, "").await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_slow_append_has_clients_ask_again_and_is_waited_for() {
    let log = FakeLog::new();
    let groups = Groups::begin(&log).await;
    let before = log.appends();
    log.hold(true);
    assert_eq!(groups.commit("g", 1, "").await, Err(LOADING));
    assert_eq!(groups.offset("g").await, Err(LOADING), "the offset may not be committed yet");
    log.hold(false);
    assert_eq!((groups.offset("g").await, log.appends()), (Ok(1), before + 1), "nobody has read the log again");
}

#[tokio::test(start_paused = true)]
async fn what_clients_send_again_during_a_slow_append_does_not_pile_up() {
    let log = FakeLog::new();
    let groups = Groups::begin(&log).await;
    log.hold(true);
    let clients = limits::OPEN_REQUESTS_MAX / 2 + 100;
    let commit_all = || join_all((0..clients).map(|_| groups.commit("g", 1, "")));
    assert!(commit_all().await.iter().all(|outcome| *outcome == Err(LOADING)));
    assert!(commit_all().await.contains(&Err(KafkaError::CoordinatorNotAvailable)), "as many writes wait");
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_neither_confirmed_nor_seen_before_it_is_in_the_log() {
    let log = FakeLog::new();
    let groups = Groups::begin(&log).await;
    log.hold(true);
    let answers = async { tokio::join!(groups.commit("g", 1, ""), groups.offset("g")) };
    let mut answers = std::pin::pin!(answers);
    let early = tokio::time::timeout(Duration::from_secs(1), &mut answers).await;
    assert!(early.is_err(), "{early:?}");
    log.hold(false);
    assert_eq!(answers.await, (Ok(()), Ok(1)));
}

#[tokio::test(start_paused = true)]
async fn whoever_waits_when_the_leadership_ends_is_sent_to_another_broker() {
    let log = FakeLog::new();
    let groups = Groups::begin(&log).await;
    let coordinators = <Coordinators>::new(ME, Arc::default());
    let ask = |request| {
        let coordinators = coordinators.clone();
        tokio::spawn(async move { coordinators.ask("g", client(), request).await.err() })
    };
    let image = led_by(ME, 1);
    coordinators.images.publish(Arc::new(image.clone()));
    assert_eq!(ask(fetch("g")).await.expect("it ends"), Some(LOADING), "its task has not begun");
    let at = TopicPartition { topic: groups_topic(), partition: 0 };
    coordinators.tasks.store(Arc::new(BTreeMap::from([(at, groups.questions.clone())])));
    assert_eq!(ask(fetch("g")).await.expect("it ends"), None);

    log.hold(true);
    let (before, waiting) = (log.appends(), ask(commit("g", 1, "")));
    wait_until(async || log.appends() > before).await;
    coordinators.images.publish(Arc::new(deposed(&image, OTHER)));
    drop(groups);
    assert_eq!(waiting.await.expect("it ends"), Some(KafkaError::NotCoordinator));
    assert_eq!(ask(fetch("g")).await.expect("it ends"), Some(KafkaError::NotCoordinator));
    assert!(coordinators.partitions().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_waits_when_the_leadership_ends_has_an_unknown_outcome() {
    let coordinators = Coordinators::<::transactions::Coordinator>::new(ME, Arc::default());
    let (at, (task, mut questions)) = (TopicPartition { topic: groups_topic(), partition: 0 }, mpsc::channel(1));
    coordinators.tasks.store(Arc::new(BTreeMap::from([(at, task)])));
    let commit = ::transactions::Request::End(EndTxnRequest { committed: true, ..Default::default() });
    let ask = || coordinators.ask_partition(at, client(), commit.clone());
    let (answer, ()) = tokio::join!(ask(), async { drop(questions.recv().await) });
    assert_eq!(answer.err(), Some(LOADING));
    drop(questions);
    assert_eq!(ask().await.err(), Some(KafkaError::NotCoordinator), "the retry has reached no coordinator");
}

#[tokio::test(start_paused = true)]
async fn a_patient_question_waits_until_this_broker_coordinates_the_group() {
    let groups = Groups::begin(&FakeLog::new()).await;
    let coordinators = <Coordinators>::new(ME, Arc::default());
    let ask = || coordinators.ask_patiently("g", client(), fetch("g"));
    coordinators.images.publish(Arc::new(led_by(OTHER, 1)));
    assert_eq!(ask().await.err(), Some(KafkaError::NotCoordinator), "it is not patient for ever");
    let mut answer = std::pin::pin!(ask());
    let early = tokio::time::timeout(Duration::from_millis(limits::PATIENCE_MS / 2), &mut answer).await;
    assert!(early.is_err(), "{early:?}");
    coordinators.images.publish(Arc::new(led_by(ME, 1)));
    let at = TopicPartition { topic: groups_topic(), partition: 0 };
    coordinators.tasks.store(Arc::new(BTreeMap::from([(at, groups.questions.clone())])));
    assert!(answer.await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn without_a_lease_the_isr_has_to_confirm_the_leader_before_each_answer() {
    let log = FakeLog::new();
    let groups = Groups::begin(&log).await;
    assert_eq!(groups.commit("g", 10, "").await, Ok(()));
    let before = log.appends();
    assert_eq!((groups.offset("g").await, log.appends()), (Ok(10), before));
    log.set_leased(false);
    assert_eq!((groups.offset("g").await, log.appends()), (Ok(10), before + 1));
    log.fail_next(ErrorCode::FencedLeaderEpoch, false);
    assert_eq!(groups.offset("g").await, Err(LOADING), "another broker may have confirmed a newer offset");
}

#[tokio::test(start_paused = true)]
async fn a_log_that_is_mostly_outdated_is_replaced_by_a_snapshot() {
    let (log, metadata) = (FakeLog::new(), "x".repeat(4_000));
    let groups = Groups::begin(&log).await;
    for group in 0..100 {
        assert_eq!(groups.commit(&format!("idle-{group}"), group, "").await, Ok(()));
    }
    let mut offset = 0;
    while log.start() == 0 {
        offset += 1;
        assert!(offset < 5_000, "{} bytes and no snapshot", log.bytes());
        assert_eq!(groups.commit("busy", offset, &metadata).await, Ok(()));
    }
    assert!(log.bytes() < limits::COMPACTED_BYTES_MIN / limits::COMPACTED_SHARE, "{} bytes are left", log.bytes());
    drop(groups);
    let groups = Groups::begin(&log).await;
    assert_eq!(groups.offset("busy").await, Ok(offset));
    for group in 0..100 {
        assert_eq!(groups.offset(&format!("idle-{group}")).await, Ok(group));
    }
}

#[tokio::test(start_paused = true)]
async fn thousands_of_groups_share_a_few_appends_and_are_all_there_afterwards() {
    let (log, names) = (FakeLog::new(), (0..5_000).map(|group| format!("g{group}")).collect::<Vec<_>>());
    let groups = Groups::begin(&log).await;
    let before = log.appends();
    let commits = join_all(names.iter().map(|group| groups.commit(group, 3, ""))).await;
    assert!(commits.into_iter().all(|outcome| outcome == Ok(())));
    assert!(log.appends() - before < 50, "{} appends", log.appends() - before);
    drop(groups);
    let groups = Groups::begin(&log).await;
    let offsets = join_all(names.iter().map(|group| groups.offset(group))).await;
    assert!(offsets.into_iter().all(|offset| offset == Ok(3)));
}

#[test]
fn a_list_covers_only_the_partitions_that_were_led_all_the_while() {
    let (coordinators, led) = (<Coordinators>::new(ME, Arc::default()), led_by(ME, 1));
    let moved = deposed(&led, OTHER);
    for (before, after, listed) in [(&led, &led, vec![0]), (&led, &moved, vec![]), (&moved, &led, vec![])] {
        coordinators.images.publish(Arc::new(after.clone()));
        let coverage = coordinators.coverage(before);
        assert_eq!((coverage.partitions, coverage.listed), (1, listed));
    }
}
