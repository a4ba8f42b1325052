//! What every request needs, and the checks with which most of them begin.

use access::ResourceType;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{TopicId, TopicPartition};
use protocol::limits::TOPIC_NAME_MAX;
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore};
use tokio::time::Instant;
use transport::budget::{Budget, Held};
use transport::limits::{BUDGET_PATIENCE_MS, BUDGET_WAITERS_MAX};

use crate::caller::Caller;
use crate::limits;
use crate::lookup::{exists, has_metadata};
use crate::paced_readers::CatchingUp;
use crate::producer_ids::ProducerIds;
use crate::quotas::QuotaUsage;
use crate::schema_scan::Scan;
use broker_engine::mailbox::Shards;
use broker_engine::metadata::images::Images;
use broker_engine::time::lease_cell::LeaseCell;
use broker_engine::time::wall_clock::WallClock;

/// What requests need. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Context {
    pub images: Arc<Images>,
    pub shards: Shards,
    /// The lease, for answers that were put together over several turns.
    pub lease: LeaseCell,
    /// The wall clock against which record timestamps are validated.
    pub wall: WallClock,
    /// Budget for batches being written, in units of [`limits::BUDGET_UNIT_BYTES`].
    pub produce_budget: Arc<Semaphore>,
    /// Limits how many compressed batches are checked off the shard threads at a time.
    pub compressed_checks: Arc<Semaphore>,
    /// Budget for transactional batches that wait long for their coordinator's confirmation, in the same units.
    pub unconfirmed: Arc<Semaphore>,
    /// Budget for responses that have not been sent yet.
    pub fetch_budget: Budget,
    pub catching_up: CatchingUp,
    /// Counts the bytes of batches in fetch responses.
    pub bytes_out: metrics::Counter,
    pub producer_ids: ProducerIds,
    /// What clients have used of their quotas.
    pub quota_usage: QuotaUsage,
    pub schema_ids: SchemaIds,
}

/// What this broker has read of a registry's topic as its leader, for each context. The flag marks scans of the whole log.
pub(crate) type Scans = BTreeMap<(bool, String), Scan>;

/// The scans of the topics in `schema.topic`. Each topic has its own lock, so one that cannot commit holds up no other registry.
#[derive(Debug, Clone, Default)]
pub struct SchemaIds(Arc<Mutex<BTreeMap<TopicId, Arc<Mutex<Scans>>>>>);

impl SchemaIds {
    /// Locks the scans of a topic. Those of topics that have left the list are forgotten once nobody uses them.
    pub(crate) async fn lock(&self, image: &MetadataImage, topic: TopicId) -> OwnedMutexGuard<Scans> {
        let scans = {
            let mut known = self.0.lock().await;
            if !known.contains_key(&topic) {
                let is_listed = |id: TopicId| image.schema_topics().any(|listed| listed.id == id);
                known.retain(|id, scans| Arc::strong_count(scans) > 1 || is_listed(*id));
            }
            Arc::clone(known.entry(topic).or_default())
        };
        scans.lock_owned().await
    }
}

/// Parses the per-partition parts of a request. An invalid part gets its own error, and does not fail the whole
/// request.
pub fn read_parts<T, U, E>(parts: &[T], read: impl Fn(&T) -> Result<U, E>) -> Result<Vec<Result<U, E>>, ApiError> {
    check_count(parts.len())?;
    Ok(parts.iter().map(read).collect())
}

/// Refuses a request that names too many partitions.
pub fn check_count(partitions: usize) -> Result<(), ApiError> {
    let limit = limits::REQUEST_PARTITIONS_MAX;
    if partitions > limit {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "partitions", partitions, limit));
    }
    Ok(())
}

/// Reserves memory for a request that names very many partitions; hold it until the response is sent. None if the
/// request is small enough to be free.
pub(crate) async fn room_for_partitions(partitions: usize) -> Result<Option<Held>, ApiError> {
    static LISTS: LazyLock<Budget> = LazyLock::new(|| {
        let patience = Duration::from_millis(BUDGET_PATIENCE_MS);
        Budget::new("partition_lists_bytes", limits::PARTITION_LISTS_BYTES, BUDGET_WAITERS_MAX, patience)
    });
    match partitions.saturating_sub(limits::REQUEST_PARTITIONS_FREE) {
        0 => Ok(None),
        charged => LISTS.take(charged * limits::REQUEST_PARTITION_BYTES).await.map(Some),
    }
}

/// The deadline for waiting on topics that this broker does not know yet. All topics of a request share it.
pub(crate) fn unknown_topics_deadline() -> Instant {
    Instant::now() + Duration::from_millis(limits::UNKNOWN_TOPIC_PATIENCE_MS)
}

impl Context {
    /// The image for a client, once this broker has one.
    pub fn image(&self, caller: &Caller) -> Result<Arc<MetadataImage>, ApiError> {
        caller.expect_client()?;
        let image = self.images.load();
        has_metadata(&image)?;
        Ok(image)
    }

    /// Like `image`, but also checks that the client may call its method on the cluster.
    pub fn cluster_image(&self, caller: &Caller) -> Result<Arc<MetadataImage>, ApiError> {
        let image = self.image(caller)?;
        caller.check_cluster(&image)?;
        Ok(image)
    }

    /// [`Self::image_with`], with an authorization check. Unauthorized callers do not learn whether the partition
    /// exists.
    pub(crate) async fn image_for(&self, caller: &Caller, at: TopicPartition) -> Result<Arc<MetadataImage>, ApiError> {
        let known = self.image_with(at, unknown_topics_deadline()).await;
        let image = known.map_err(|error| caller.hide(&self.images.load(), at.topic, error))?;
        caller.check_topic(&image, at.topic)?;
        Ok(image)
    }

    /// An image that contains this partition. Waits until `deadline` for one, because a client may learn of a new topic
    /// before this broker does.
    pub(crate) async fn image_with(
        &self,
        at: TopicPartition,
        deadline: Instant,
    ) -> Result<Arc<MetadataImage>, ApiError> {
        let image = self.images.load();
        if exists(&image, at).is_ok() {
            return Ok(image);
        }
        let mut applied = self.images.subscribe();
        loop {
            let image = self.images.load();
            let Err(error) = exists(&image, at) else { return Ok(image) };
            let waited = tokio::time::timeout_at(deadline, applied.changed()).await;
            if !matches!(waited, Ok(Ok(()))) {
                return Err(error);
            }
        }
    }
}

/// The id of a topic that a request names. Whoever may not use a topic does not learn whether it exists.
pub fn topic_id(caller: &Caller, image: &MetadataImage, name: &str) -> Result<TopicId, ApiError> {
    caller.check(image, ResourceType::Topic, name)?;
    if let Some(topic) = image.topics.by_name(name) {
        return Ok(topic.id);
    }
    has_metadata(image)?;
    // The error is repeated for every partition that the request names.
    let shown = &name[..name.floor_char_boundary(TOPIC_NAME_MAX)];
    Err(ApiError::bad(ErrorCode::UnknownTopic, "topic", shown, "a topic that exists"))
}

pub(crate) fn stopping() -> ApiError {
    ApiError::new(ErrorCode::ShuttingDown, "this broker is stopping")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Listener;
    use crate::fetch::{self, Fetch, FetchPartition};
    use crate::offsets::{self, EpochQuery, FoundOffset, OffsetQuery, StaleEnds};
    use broker_engine::mailbox::answer::{Batches, PartitionAnswer, ReplicaState};
    use broker_engine::mailbox::message::Request;
    use broker_engine::mailbox::room::Exceeding;
    use broker_engine::mailbox::{ShardQueues, ShardSender};
    use broker_engine::partition::OffsetQuestion;
    use broker_engine::testing::{at, image};
    use broker_replica::lease::Lease;
    use broker_replica::read::FetchQuery;
    use protocol::ids::{BrokerId, LeaderEpoch, TopicId};
    use std::sync::LazyLock;
    use tokio::sync::watch;
    use transport::clock;
    use uuid::Uuid;

    /// Longer than any test.
    const LONG_MS: u64 = 3_600_000;

    const FOUND: FoundOffset =
        FoundOffset { offset: 7, time_ms: 0, leader_epoch: Some(LeaderEpoch(3)), epoch_before: None };

    static CLIENT: LazyLock<Caller> = LazyLock::new(Caller::client);

    fn context(shard: ShardSender) -> Context {
        Context {
            images: Arc::default(),
            shards: Shards::new(vec![shard]),
            lease: LeaseCell::default(),
            wall: WallClock::default(),
            produce_budget: Arc::new(Semaphore::new(1)),
            compressed_checks: Arc::new(Semaphore::new(1)),
            unconfirmed: Arc::new(Semaphore::new(1)),
            fetch_budget: fetch::budget(),
            catching_up: CatchingUp::default(),
            bytes_out: fetch::bytes_out(),
            producer_ids: ProducerIds::new(watch::Sender::new(None).subscribe()),
            quota_usage: QuotaUsage::default(),
            schema_ids: SchemaIds::default(),
        }
    }

    fn list_request(partitions: impl Iterator<Item = TopicPartition>) -> Vec<Result<OffsetQuery, ApiError>> {
        let query = |at| Ok(OffsetQuery { at, question: OffsetQuestion::Latest, leader_epoch: None });
        partitions.map(query).collect()
    }

    fn fetch_request(partitions: impl Iterator<Item = TopicPartition>) -> Fetch {
        let query = FetchQuery {
            offset: 0,
            leader_epoch: None,
            last_fetched_epoch: None,
            from_replica: false,
            stable_only: false,
        };
        let partitions = partitions.map(|at| Ok(FetchPartition { at, query, max_bytes: 0 })).collect();
        Fetch { max_wait_ms: 0, min_bytes: 0, max_bytes: 100, exceeding: Exceeding::First, partitions }
    }

    /// The lease under which a shard answers each of two questions, and the one that the broker has when the second is
    /// answered.
    #[derive(Clone, Copy)]
    struct Leases {
        made_under: [Lease; 2],
        at_last: Lease,
    }

    impl Leases {
        /// The first ended there and then, its grace `grace` later; the broker renewed it before the second answer.
        fn renewed(grace: u64) -> Self {
            let now = clock::now();
            let renewed = Lease { valid_from: 0, valid_until: now + LONG_MS, grace_until: now + LONG_MS };
            Self {
                made_under: [Lease { valid_from: 0, valid_until: now, grace_until: now + grace }, renewed],
                at_last: renewed,
            }
        }

        /// Both hold for long, but the broker has learned that it is fenced.
        fn revoked() -> Self {
            let until = clock::now() + LONG_MS;
            Self {
                made_under: [Lease { valid_from: 0, valid_until: until, grace_until: until }; 2],
                at_last: Lease::NONE,
            }
        }
    }

    async fn answer_two(mut queues: ShardQueues, lease: LeaseCell, leases: Leases) {
        let mut made_under = leases.made_under.into_iter().peekable();
        while made_under.peek().is_some() {
            answer(queues.requests.recv().await.expect("two questions"), &mut made_under);
        }
        lease.set(leases.at_last);
    }

    fn made<T>(outcome: T, lease: Lease) -> PartitionAnswer<T> {
        let leader_epoch = LeaderEpoch(1);
        let state = ReplicaState {
            broker: BrokerId(1),
            leader_epoch,
            high_watermark: None,
            last_stable: None,
            log_start: 0,
            unleased: false,
        };
        PartitionAnswer { outcome: Ok(outcome), state: Some(state), lease }
    }

    /// Answers about each partition under the next lease.
    fn answer(message: Request, leases: &mut impl Iterator<Item = Lease>) {
        let mut next = || leases.next().expect("one for each partition");
        match message {
            Request::Read(read) => {
                let answers = read.answers(|_, _| made(bytes::Bytes::from_static(b"records").into(), next()));
                read.reply.send(answers).expect("it is waited for");
            }
            Request::ListOffset(list) => {
                list.reply.send(made(Some(FOUND), next())).expect("it is waited for");
            }
            other => panic!("not asked: {other:?}"),
        }
    }

    /// Whether an answer is flagged as unleased, and what it brings.
    type Left<T> = (bool, Result<T, ErrorCode>);

    fn left<T>(answers: Vec<PartitionAnswer<T>>) -> Vec<Left<T>> {
        let one = |answer: PartitionAnswer<T>| {
            (answer.state.is_some_and(|state| state.unleased), answer.outcome.map_err(|error| error.code))
        };
        answers.into_iter().map(one).collect()
    }

    /// What two partitions of one request are answered.
    async fn two_answers<T>(leases: Leases, ask: impl AsyncFnOnce(Context) -> Result<T, ApiError>) -> T {
        let (sender, queues) = ShardSender::new();
        let context = context(sender);
        context.images.publish(Arc::new(image()));
        let shard = answer_two(queues, context.lease.clone(), leases);
        tokio::join!(ask(context), shard).0.expect("an answer")
    }

    async fn two_fetched(leases: Leases) -> Vec<Left<usize>> {
        let request = fetch_request([0, 1].map(|partition| at(10, partition)).into_iter());
        let fetched = two_answers(leases, async move |context| fetch::fetch(&context, &CLIENT, request).await).await;
        let bytes = |(unleased, outcome): Left<Batches>| (unleased, outcome.map(|batches| batches.bytes.len()));
        left(fetched.partitions).into_iter().map(bytes).collect()
    }

    async fn two_listed(leases: Leases) -> Vec<Left<Option<FoundOffset>>> {
        let request = list_request([0, 1].map(|partition| at(10, partition)).into_iter());
        left(
            two_answers(leases, async move |context| {
                offsets::list_offsets(&context, &CLIENT, request, StaleEnds::Accepted).await
            })
            .await,
        )
    }

    const REFUSED: ErrorCode = ErrorCode::LeaseExpired;

    #[tokio::test]
    async fn a_fetch_read_without_a_lease_is_not_sent_under_a_later_one() {
        assert_eq!(two_fetched(Leases::renewed(LONG_MS)).await, [(true, Ok(7)), (false, Ok(7))]);
        assert_eq!(two_fetched(Leases::renewed(0)).await, [(true, Err(REFUSED)), (false, Ok(7))]);
    }

    #[tokio::test]
    async fn an_offset_read_without_a_lease_is_not_sent_under_a_later_one() {
        let found = Ok(Some(FOUND));
        assert_eq!(two_listed(Leases::renewed(LONG_MS)).await, [(true, found), (false, found)]);
        assert_eq!(two_listed(Leases::renewed(0)).await, [(true, Err(REFUSED)), (false, found)]);
    }

    #[tokio::test]
    async fn ends_of_epochs_are_answered_under_the_lease_like_other_offsets() {
        let ends = async |leases: Leases| {
            let query =
                |partition| Ok(EpochQuery { at: at(10, partition), current_epoch: None, epoch: LeaderEpoch(4) });
            let request = Vec::from([0, 1].map(query));
            left(two_answers(leases, async move |context| offsets::epoch_ends(&context, &CLIENT, request).await).await)
        };
        let found = Ok((Some(LeaderEpoch(3)), 7));
        assert_eq!(ends(Leases::renewed(LONG_MS)).await, [(true, found), (false, found)]);
        assert_eq!(ends(Leases::revoked()).await, [(true, Err(REFUSED)), (true, Err(REFUSED))]);
    }

    #[tokio::test]
    async fn no_answer_is_sent_after_its_lease_was_revoked() {
        assert_eq!(two_fetched(Leases::revoked()).await, [(true, Err(REFUSED)), (true, Err(REFUSED))]);
        assert_eq!(two_listed(Leases::revoked()).await, [(true, Err(REFUSED)), (true, Err(REFUSED))]);
    }

    #[tokio::test]
    async fn a_fetch_asks_each_shard_once_and_is_answered_in_the_order_of_the_request() {
        let ((even, even_queues), (odd, odd_queues)) = (ShardSender::new(), ShardSender::new());
        let context = Context { shards: Shards::new(vec![even, odd]), ..context(ShardSender::new().0) };
        context.images.publish(Arc::new(image()));
        let until = clock::now() + LONG_MS;
        let lease = Lease { valid_from: 0, valid_until: until, grace_until: until };
        context.lease.set(lease);
        let shard = async |mut queues: ShardQueues| {
            let Some(Request::Read(read)) = queues.requests.recv().await else { panic!("nothing was to be read") };
            let records = |partition: u32| bytes::Bytes::from(vec![7; partition as usize + 1]);
            let answers = read.answers(|wanted, _| made(records(wanted.at.partition).into(), lease));
            read.reply.send(answers).expect("it is waited for");
        };
        let request = fetch_request([2, 1, 0].map(|partition| at(10, partition)).into_iter());
        let fetch = fetch::fetch(&context, &CLIENT, request);
        let (fetched, (), ()) = tokio::join!(fetch, shard(even_queues), shard(odd_queues));
        let sizes: Vec<_> = fetched.expect("an answer").partitions.iter().map(PartitionAnswer::record_bytes).collect();
        assert_eq!(sizes, [3, 2, 1]);
    }

    #[tokio::test(start_paused = true)]
    async fn offsets_of_several_partitions_are_asked_for_together() {
        let (sender, mut queues) = ShardSender::new();
        let context = context(sender);
        context.images.publish(Arc::new(image()));
        let shard = async {
            let questions = [queues.requests.recv().await, queues.requests.recv().await];
            for question in questions.into_iter().flatten() {
                answer(question, &mut std::iter::repeat(Lease::NONE));
            }
        };
        let request = list_request([0, 1].map(|partition| at(10, partition)).into_iter());
        let both =
            async { tokio::join!(offsets::list_offsets(&context, &CLIENT, request, StaleEnds::Accepted), shard).0 };
        let listed = tokio::time::timeout(Duration::from_millis(LONG_MS), both).await.expect("none waits for another");
        assert_eq!(listed.expect("an answer").len(), 2);
    }

    /// How long after the request the shard was asked for the partition that exists; the other one is of a topic that
    /// this broker has not heard of.
    async fn asked_after<T>(ask: impl AsyncFnOnce(Context, [TopicPartition; 2]) -> Result<T, ApiError>) -> Duration {
        let (sender, mut queues) = ShardSender::new();
        let context = context(sender);
        context.images.publish(Arc::new(image()));
        let begin = Instant::now();
        let shard = async {
            answer(queues.requests.recv().await.expect("a question"), &mut std::iter::repeat(Lease::NONE));
            begin.elapsed()
        };
        let unknown = TopicPartition { topic: TopicId(Uuid::from_u128(99)), partition: 0 };
        let (answer, asked) = tokio::join!(ask(context, [at(10, 0), unknown]), shard);
        answer.map(|_| asked).expect("an answer")
    }

    #[tokio::test(start_paused = true)]
    async fn no_partition_is_read_while_the_fetch_waits_for_an_unknown_one() {
        let patience = Duration::from_millis(limits::UNKNOWN_TOPIC_PATIENCE_MS);
        let fetched = asked_after(async |context, partitions: [TopicPartition; 2]| {
            fetch::fetch(&context, &CLIENT, fetch_request(partitions.into_iter())).await
        });
        assert!(fetched.await >= patience);
        let listed = asked_after(async |context, partitions: [TopicPartition; 2]| {
            offsets::list_offsets(&context, &CLIENT, list_request(partitions.into_iter()), StaleEnds::Accepted).await
        });
        assert!(listed.await >= patience);
    }

    /// Two patiences pass before the twenty of one request would have.
    #[tokio::test]
    async fn a_request_waits_once_for_all_its_unknown_partitions() {
        let context = context(ShardSender::new().0);
        let partitions = || (0..20).map(|partition| TopicPartition { topic: TopicId(Uuid::from_u128(1)), partition });
        let both = async {
            tokio::join!(
                offsets::list_offsets(&context, &CLIENT, list_request(partitions()), StaleEnds::Accepted),
                fetch::fetch(&context, &CLIENT, fetch_request(partitions()))
            )
        };
        let all = Duration::from_millis(20 * limits::UNKNOWN_TOPIC_PATIENCE_MS);
        let (listed, fetched) = tokio::time::timeout(all / 2, both).await.expect("one patience for all");
        assert!(listed.expect("an answer").iter().all(|answer| answer.outcome.is_err()));
        assert!(fetched.expect("an answer").partitions.iter().all(|answer| answer.outcome.is_err()));
    }

    #[tokio::test]
    async fn applications_are_served_on_the_client_listener_only() {
        let context = context(ShardSender::new().0);
        let node = Caller { listener: Listener::Internal, ..CLIENT.clone() };
        let refused =
            fetch::fetch(&context, &node, fetch_request(std::iter::empty())).await.expect_err("the wrong listener");
        assert!(refused.message.contains("use the client listener"), "{refused}");
    }
}
