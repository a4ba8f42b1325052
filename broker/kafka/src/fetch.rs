//! Fetch: reads the partitions of a request or of its session, and tells the client what it needs to go on: how far
//! each log reaches, a nearer replica, or the new leader.

mod aborted;
mod deleted;

use access::quotas::QuotaKind;
use kafka::error::KafkaError;
use kafka::messages::{
    FetchRequest, FetchResponse, FetchResponseEpochEndOffset, FetchResponseLeaderIdAndEpoch, FetchResponseNodeEndpoint,
    FetchResponsePartitionData, FetchableTopicResponse, LINK_SOFTWARE,
};
use kafka::wire::Records;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::known_or_minus_one;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use transport::budget::{Budget, Held};
use transport::{clock, machine};

use crate::service::{Asked, epoch, partition_of};
use crate::sessions::{Begun, FetchSession, TopicKey, WITHOUT_SESSION, Wanted};
use crate::{error, limits};
use broker_engine::mailbox::answer::{Batches, PartitionAnswer};
use broker_engine::mailbox::room::Exceeding;
use broker_replica::read::FetchQuery;
use broker_requests::fetch::{self, Fetch, FetchPartition, Fetched, QuietPartitions};
use broker_requests::quotas::fetch_bytes_max;
use broker_requests::{Caller, Context, check_count, read_parts, topic_id};

/// The first version in which a follower may serve the request, and a leader name a nearer replica.
const REPLICAS_SINCE: i16 = 11;

/// The isolation level that returns only non-transactional records and those of committed transactions.
pub(crate) const READ_COMMITTED: i8 = 1;

/// The memory budget for the fetch sessions of all connections.
static SESSIONS: LazyLock<Budget> =
    LazyLock::new(|| Budget::new("fetch_session_bytes", limits::FETCH_SESSIONS_BYTES, 0, Duration::ZERO));

/// What a connection remembers from one fetch to the next.
#[derive(Debug, Default)]
pub(crate) struct FetchState {
    session: FetchSession,
    quiet: QuietPartitions,
    held: Option<Held>,
    /// Who has been told about all partitions of the session by the last fetch, in which version and isolation level.
    told: Option<(Caller, i16, i8)>,
}

impl FetchState {
    pub(crate) const fn session(&self) -> &FetchSession {
        &self.session
    }

    /// Waits while a request that repeats the last one has nothing new to be told. True: its time is up, and its response is empty.
    /// Otherwise the request is left with the rest of its time.
    async fn rest(&mut self, context: &Context, asked: &Asked, request: &mut FetchRequest) -> bool {
        let Some(told) = self.told.take().filter(|_| self.session.is_repeated_by(request)) else { return false };
        let (caller, version, isolation_level) = &told;
        // Which replica is nearest depends on the time.
        let is_same = Arc::ptr_eq(&caller.session, &asked.caller.session)
            && (*version, *isolation_level) == (asked.version, request.isolation_level)
            && request.rack_id.is_empty();
        if !is_same || context.quota_usage.debt(&context.images.load(), &asked.caller, QuotaKind::BytesOut) > 0 {
            return false;
        }
        let wait_ms = u64::try_from(request.max_wait_ms).unwrap_or(0);
        if let Some(left_ms) = fetch::await_change(context, &self.quiet, wait_ms).await {
            request.max_wait_ms = delay(left_ms);
            return false;
        }
        self.session.skip();
        self.told = Some(told);
        true
    }

    fn begin(&mut self, request: &mut FetchRequest) -> Result<Begun, KafkaError> {
        // A random id of at least 1, so that a client that reconnects does not find its old id in use on the new
        // connection.
        let new_id = (machine::random() as i32 & i32::MAX).max(1);
        let begun = self.session.begin(request, new_id)?;
        self.fit_budget();
        Ok(begun)
    }

    /// Forgets as much as the budget has no room for.
    fn fit_budget(&mut self) {
        let held = self.held.get_or_insert_with(|| SESSIONS.try_take(0).expect("nothing is always free"));
        // Half of the budget is kept for sessions, which save more.
        let has_room = SESSIONS.free() >= limits::FETCH_SESSIONS_BYTES / 2;
        if has_room && held.resize(self.session.bytes() + self.quiet.bytes()) {
            return;
        }
        self.quiet = QuietPartitions::default();
        if !held.resize(self.session.bytes()) {
            // Without a session, the client names all its partitions each time.
            self.session.end();
            held.resize(0);
        }
    }
}

/// A requested partition, resolved against the metadata.
struct Located {
    wanted: Wanted,
    at: Result<TopicPartition, ApiError>,
    /// A replica that serves the client better than this leader.
    nearer: Option<BrokerId>,
}

/// Answers a fetch. Also returns the share of the budget that the response holds until it is sent.
pub(crate) async fn fetch(
    context: &Context,
    me: BrokerId,
    asked: &Asked,
    mut request: FetchRequest,
    remembered: &mut FetchState,
) -> (FetchResponse, Option<Held>) {
    if remembered.rest(context, asked, &mut request).await {
        return (FetchResponse { session_id: request.session_id, ..Default::default() }, None);
    }
    let Begun { is_full, wanted } = match remembered.begin(&mut request) {
        Ok(begun) => begun,
        Err(refusal) => return (FetchResponse { error_code: refusal.code(), ..Default::default() }, None),
    };
    // A sessionless request leaves the connection's session, if there is one, out of the response.
    let is_alone = request.session_epoch == WITHOUT_SESSION;
    let session_id = if is_alone { 0 } else { remembered.session.id() };
    // A client that is over its quota gets no records until the throttle time has passed.
    let (quotas, image) = (&context.quota_usage, context.images.load());
    let debt_ms = quotas.debt(&image, &asked.caller, QuotaKind::BytesOut);
    if debt_ms > 0 {
        return (FetchResponse { session_id, throttle_time_ms: delay(debt_ms), ..Default::default() }, None);
    }
    if let Some(bytes) = fetch_bytes_max(&image, &asked.caller) {
        request.max_bytes = request.max_bytes.min(i32::try_from(bytes).unwrap_or(i32::MAX));
    }
    // Check the count before the lookups, because an error for each partition would take memory.
    if let Err(error) = check_count(wanted.len()) {
        return (FetchResponse { session_id, ..refused(&error) }, None);
    }
    let located = locate(context, me, asked, &request, wanted);
    let fetched = read(context, asked, &request, &located, &mut remembered.quiet).await;
    remembered.fit_budget();
    let Fetched { partitions, mut held } = match fetched {
        Ok(fetched) => fetched,
        Err(error) => return (FetchResponse { session_id, ..refused(&error) }, None),
    };
    let bytes: usize = partitions.iter().map(PartitionAnswer::record_bytes).sum();
    let delay_ms = quotas.charge(&image, &asked.caller, QuotaKind::BytesOut, bytes as f64);
    let mut response = FetchResponse { session_id, throttle_time_ms: delay(delay_ms), ..Default::default() };
    let is_link = asked.caller.client_id.as_deref() == Some(LINK_SOFTWARE);
    let mut deleted = deleted::DeletedBatches::default();
    for (Located { wanted, nearer, at }, answer) in located.into_iter().zip(partitions) {
        let mut partition = partition_response(&mut response, request.isolation_level, &wanted, nearer, answer);
        if !is_link {
            (partition.has_right_times, partition.salvaged_in) = (false, 0);
        }
        if let Some(at) = at.ok().filter(|_| is_link && wanted.partition.wants_deleted_batches) {
            deleted.add(context, (at, &wanted.partition), &mut partition, &mut held).await;
        }
        if is_alone || remembered.session.is_news(&wanted, &partition) || is_full {
            add(&mut response.responses, &wanted.topic, partition);
        }
    }
    for endpoint in &mut response.node_endpoints {
        endpoint.rack = error::rack(&context.images.load(), endpoint.node_id);
    }
    remembered.told = (!is_alone && bytes == 0).then(|| (asked.caller.clone(), asked.version, request.isolation_level));
    (response, (held.bytes() > 0).then_some(held))
}

fn delay(delay_ms: Millis) -> i32 {
    i32::try_from(delay_ms).unwrap_or(i32::MAX)
}

fn locate(context: &Context, me: BrokerId, asked: &Asked, request: &FetchRequest, wanted: Vec<Wanted>) -> Vec<Located> {
    let image = context.images.load();
    let has_place = asked.version >= REPLICAS_SINCE && !request.rack_id.is_empty();
    let one = |wanted: Wanted| {
        let topic = match &wanted.topic {
            TopicKey::Name(name) => topic_id(&asked.caller, &image, name),
            TopicKey::Id(id) => Ok(TopicId(*id)),
        };
        let at = topic.and_then(|topic| partition_of(&asked.caller, &image, topic, wanted.partition.partition));
        let nearer =
            at.as_ref().ok().filter(|_| has_place).and_then(|at| nearer(context, &image, me, *at, &request.rack_id));
        Located { wanted, at, nearer }
    };
    wanted.into_iter().map(one).collect()
}

/// The replica that a client should read from instead of this leader. Only leaders redirect, so that clients cannot be
/// sent in circles.
fn nearer(context: &Context, image: &MetadataImage, me: BrokerId, at: TopicPartition, rack: &str) -> Option<BrokerId> {
    image.topics.partition(at).filter(|partition| partition.leader == Some(me))?;
    let keeps_up = |observer| context.images.current_observers.keeps_up(at, observer, clock::now());
    fetch::nearest(image, at, rack, keeps_up)
}

async fn read(
    context: &Context,
    asked: &Asked,
    request: &FetchRequest,
    located: &[Located],
    quiet: &mut QuietPartitions,
) -> Result<Fetched, ApiError> {
    let partition = |located: &Located| {
        let partition_max_bytes = located.wanted.partition.partition_max_bytes;
        Ok(FetchPartition {
            at: located.at.clone().map_err(Box::new)?,
            query: query(asked.version, request.isolation_level, &located.wanted),
            // A client that is redirected to another replica gets no records here.
            max_bytes: if located.nearer.is_some() { 0 } else { bytes_max(partition_max_bytes).max(1) },
        })
    };
    let is_sent_elsewhere = located.iter().any(|located| located.nearer.is_some());
    let request = Fetch {
        max_wait_ms: if is_sent_elsewhere { 0 } else { u64::try_from(request.max_wait_ms).unwrap_or(0) },
        min_bytes: bytes_max(request.min_bytes),
        max_bytes: bytes_max(request.max_bytes),
        exceeding: Exceeding::First,
        partitions: read_parts(located, partition)?,
    };
    fetch::fetch_again(context, &asked.caller, request, quiet).await
}

fn bytes_max(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

fn query(version: i16, isolation_level: i8, wanted: &Wanted) -> FetchQuery {
    let partition = &wanted.partition;
    FetchQuery {
        // Turn a negative offset into one that is out of range, so that the replica's error reports the valid range.
        offset: u64::try_from(partition.fetch_offset).unwrap_or(u64::MAX),
        leader_epoch: epoch(partition.current_leader_epoch),
        last_fetched_epoch: epoch(partition.last_fetched_epoch),
        from_replica: version >= REPLICAS_SINCE,
        stable_only: isolation_level == READ_COMMITTED,
    }
}

/// The response to a request that could not be served at all. If memory is short, the client is asked to pause.
fn refused(error: &ApiError) -> FetchResponse {
    tracing::debug!(%error, "a fetch is refused");
    if error.code == ErrorCode::Overloaded {
        return FetchResponse { throttle_time_ms: limits::FETCH_PAUSE_MS, ..Default::default() };
    }
    FetchResponse { error_code: error::code(error).code(), ..Default::default() }
}

/// One partition of the response. Adds the address of its leader if the client has asked the wrong broker.
fn partition_response(
    response: &mut FetchResponse,
    isolation_level: i8,
    wanted: &Wanted,
    nearer: Option<BrokerId>,
    answer: PartitionAnswer<Batches>,
) -> FetchResponsePartitionData {
    let high_watermark = known_or_minus_one(answer.state.and_then(|state| state.high_watermark));
    let is_committed_only = isolation_level == READ_COMMITTED;
    let mut partition = FetchResponsePartitionData {
        partition_index: wanted.partition.partition,
        high_watermark,
        last_stable_offset: known_or_minus_one(answer.state.and_then(|state| state.last_stable)),
        log_start_offset: known_or_minus_one(answer.state.map(|state| state.log_start)),
        aborted_transactions: is_committed_only.then(Vec::new),
        ..Default::default()
    };
    let readable = partition.log_start_offset..=high_watermark;
    let error = match (answer.outcome, nearer) {
        (Err(error), _) => error,
        // Redirect only for an offset that is in range, because a follower cannot tell that one is out of range.
        (Ok(_), Some(nearer)) if readable.contains(&wanted.partition.fetch_offset) => {
            partition.preferred_read_replica = i32::try_from(nearer.0).unwrap_or(-1);
            return partition;
        }
        (Ok(Batches { bytes, aborted, has_right_times, salvaged_in, .. }), _) => {
            partition.aborted_transactions = is_committed_only.then(|| aborted::list(&aborted, &bytes));
            (partition.records, partition.has_right_times) = (Records(bytes), has_right_times);
            partition.salvaged_in = i32::try_from(salvaged_in).unwrap_or(i32::MAX);
            return partition;
        }
    };
    if let Some(diverging) = divergence(&error) {
        partition.diverging_epoch = diverging;
        return partition;
    }
    partition.error_code = code(&error, matches!(wanted.topic, TopicKey::Id(_))).code();
    if let Some(leader) = error::leader(&error) {
        let (leader_id, leader_epoch) = (leader.id, leader.epoch);
        partition.current_leader = FetchResponseLeaderIdAndEpoch { leader_id, leader_epoch };
        if response.node_endpoints.iter().all(|endpoint| endpoint.node_id != leader_id) {
            let (host, port) = (leader.host.to_owned(), leader.port);
            let endpoint = FetchResponseNodeEndpoint { node_id: leader_id, host, port, rack: None };
            response.node_endpoints.push(endpoint);
        }
    }
    partition
}

/// Where the client's history diverges from the log. A client that sends `last_fetched_epoch` expects this in the
/// response instead of an error.
fn divergence(error: &ApiError) -> Option<FetchResponseEpochEndOffset> {
    let is_divergence = error.code == ErrorCode::OffsetOutOfRange && error.field == "last_fetched_epoch";
    let end_offset = error.limit.parse().ok().filter(|_| is_divergence)?;
    Some(FetchResponseEpochEndOffset { epoch: error.value.parse().unwrap_or(-1), end_offset })
}

/// The error code for a fetched partition. Java consumers handle only a few codes here, and throw any other to the
/// application.
fn code(error: &ApiError, by_id: bool) -> KafkaError {
    use KafkaError as K;
    match error::code(error) {
        K::UnknownTopicOrPartition if by_id && error.code == ErrorCode::UnknownTopic => K::UnknownTopicId,
        code @ (K::UnknownServerError
        | K::OffsetOutOfRange
        | K::UnknownTopicOrPartition
        | K::NotLeaderOrFollower
        | K::KafkaStorageError
        | K::FencedLeaderEpoch
        | K::UnknownLeaderEpoch
        | K::OffsetNotAvailable
        | K::TopicAuthorizationFailed) => code,
        K::LeaderNotAvailable => K::NotLeaderOrFollower,
        // After this code, clients refresh their metadata and retry.
        _ => K::ReplicaNotAvailable,
    }
}

/// Appends a partition to the last topic of the response if that is its topic, and otherwise starts a new topic.
fn add(topics: &mut Vec<FetchableTopicResponse>, topic: &TopicKey, partition: FetchResponsePartitionData) {
    let (name, topic_id) = match topic {
        TopicKey::Name(name) => (&**name, Default::default()),
        TopicKey::Id(id) => ("", *id),
    };
    match topics.last_mut().filter(|last| last.topic == name && last.topic_id == topic_id) {
        Some(last) => last.partitions.push(partition),
        None => {
            topics.push(FetchableTopicResponse { topic: name.to_owned(), topic_id, partitions: vec![partition] });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{asked, batch};
    use broker_engine::mailbox::ShardQueues;
    use broker_engine::mailbox::message::{PartitionRead, ProducersOrder, Request, Sequence, StoredBatch};
    use broker_requests::testing::{STATE, context};
    use kafka::messages::{AbortedTransaction, FetchPartition as Partition, FetchTopic};

    type Outcome = Result<Batches, ApiError>;

    /// The only shard. It has this to read, and the same state of every partition.
    async fn serve(context: Context, mut queues: ShardQueues, outcome: impl Fn(&PartitionRead) -> Outcome) {
        let lease = context.lease.get();
        while let Some(request) = queues.requests.recv().await {
            let read = match request {
                Request::Read(read) => read,
                Request::CheckLeader { reply, .. } => {
                    reply.send(Ok(0)).expect("it is waited for");
                    continue;
                }
                Request::AboutProducers(ProducersOrder::Deleted { start, reply, .. }) => {
                    let sequence = Sequence {
                        producer: 7,
                        epoch: 0,
                        first: 0,
                        last: 0,
                        max_timestamp: 0,
                        is_append_time: false,
                        checksum: 0,
                    };
                    let batches = vec![StoredBatch { sequence, base: 0, end: start }; limits::DELETED_BATCHES_MAX];
                    reply.send(Some(batches)).expect("it is waited for");
                    continue;
                }
                other => panic!("not asked: {other:?}"),
            };
            let answers = read.answers(|wanted, room| PartitionAnswer {
                outcome: if room.bytes == 0 { Ok(Batches::default()) } else { outcome(wanted) },
                state: Some(STATE),
                lease,
            });
            read.reply.send(answers).expect("it is waited for");
        }
    }

    fn request(partitions: &[i32]) -> FetchRequest {
        let partition = |partition: &i32| Partition {
            partition: *partition,
            fetch_offset: 5,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let partitions = partitions.iter().map(partition).collect();
        let topics = vec![FetchTopic { topic: "t10".to_owned(), partitions, ..Default::default() }];
        FetchRequest { max_wait_ms: 0, min_bytes: 1, topics, ..Default::default() }
    }

    async fn answered(
        requests: impl IntoIterator<Item = FetchRequest>,
        outcome: impl Fn(&PartitionRead) -> Outcome,
    ) -> Vec<FetchResponse> {
        let (context, queues) = context();
        let shard = serve(context.clone(), queues, outcome);
        let (mut remembered, mut responses) = (FetchState::default(), Vec::new());
        let asks = async {
            for mut request in requests {
                if request.session_epoch > 0 {
                    request.session_id = remembered.session.id();
                }
                responses.push(fetch(&context, BrokerId(1), &asked(12), request, &mut remembered).await.0);
            }
        };
        tokio::select! {
            () = asks => {}
            () = shard => panic!("the shard has ended"),
        }
        responses
    }

    /// Partition, error and size of its records, for all partitions.
    fn facts(response: &FetchResponse) -> Vec<(i32, i16, usize)> {
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|p| (p.partition_index, p.error_code, p.records.0.len())).collect()
    }

    #[tokio::test]
    async fn a_full_answer_has_every_partition_with_the_bounds_of_its_log() {
        let records = batch(100);
        let bytes = records.len();
        let request = FetchRequest { max_bytes: 1, isolation_level: READ_COMMITTED, ..request(&[2, 0, -1]) };
        let response = answered([request], move |_| Ok(records.clone().into())).await.remove(0);
        assert_eq!(facts(&response), [(2, 0, bytes), (0, 0, 0), (-1, 3, 0)], "there is room for one batch");
        for partition in &response.responses[0].partitions[..2] {
            let bounds = (partition.log_start_offset, partition.last_stable_offset, partition.high_watermark);
            assert_eq!(bounds, (2, 9, 9));
            assert_eq!(partition.aborted_transactions, Some(Vec::new()));
        }
    }

    #[tokio::test]
    async fn readers_of_committed_records_learn_of_aborted_transactions_and_others_do_not() {
        let aborted = broker_replica::aborted::AbortedTransaction { first: 6, producer: 7, marker: 8 };
        let mut stored = broker_requests::testing::batch_in_transaction();
        protocol::batch::stamp(&mut stored, 6, 0);
        let outcome = |read: &PartitionRead| {
            let aborted = if read.query.stable_only { vec![aborted] } else { Vec::new() };
            Ok(Batches { bytes: stored.clone().into(), aborted, ..Batches::default() })
        };
        let requests = [0, READ_COMMITTED].map(|isolation_level| FetchRequest { isolation_level, ..request(&[0]) });
        let responses = answered(requests, outcome).await;
        let told = responses.iter().map(|response| response.responses[0].partitions[0].aborted_transactions.clone());
        let expected = AbortedTransaction { producer_id: 7, first_offset: 6 };
        assert_eq!(told.collect::<Vec<_>>(), [None, Some(vec![expected])]);
    }

    #[tokio::test]
    async fn a_link_has_to_ask_again_for_the_deleted_batches_that_do_not_fit() {
        let ((context, queues), mut asked, mut remembered) = (context(), asked(12), FetchState::default());
        asked.caller.client_id = Some(LINK_SOFTWARE.to_owned());
        let mut request = request(&[0, 2]);
        for partition in &mut request.topics[0].partitions {
            (partition.wants_deleted_batches, partition.current_leader_epoch) = (true, 1);
        }
        let (response, _) = tokio::select! {
            answer = fetch(&context, BrokerId(1), &asked, request, &mut remembered) => answer,
            () = serve(context.clone(), queues, |_| Ok(batch(10).into())) => panic!("the shard has ended"),
        };
        let told = response.responses[0].partitions.iter().map(|it| (it.error_code, it.deleted_batches.len()));
        assert_eq!(
            told.collect::<Vec<_>>(),
            [(0, limits::DELETED_BATCHES_MAX), (KafkaError::OffsetNotAvailable.code(), 0)]
        );
    }

    #[tokio::test]
    async fn only_a_link_is_told_that_timestamps_are_right() {
        for (client, has_right_times, is_told) in
            [(LINK_SOFTWARE, true, true), (LINK_SOFTWARE, false, false), ("app", true, false)]
        {
            let ((context, queues), mut asked, mut remembered) = (context(), asked(12), FetchState::default());
            asked.caller.client_id = Some(client.to_owned());
            let shard = serve(context.clone(), queues, |_| Ok(Batches { has_right_times, ..Batches::from(batch(10)) }));
            let (response, _) = tokio::select! {
                answer = fetch(&context, BrokerId(1), &asked, request(&[0]), &mut remembered) => answer,
                () = shard => panic!("the shard has ended"),
            };
            assert_eq!(response.responses[0].partitions[0].has_right_times, is_told);
        }
    }

    #[tokio::test]
    async fn only_a_link_is_told_of_a_salvage() {
        for (client, told) in [(LINK_SOFTWARE, 5), ("app", 0)] {
            let ((context, queues), mut asked, mut remembered) = (context(), asked(12), FetchState::default());
            asked.caller.client_id = Some(client.to_owned());
            let shard = serve(context.clone(), queues, |_| Ok(Batches { salvaged_in: 5, ..Batches::from(batch(10)) }));
            let (response, _) = tokio::select! {
                answer = fetch(&context, BrokerId(1), &asked, request(&[0]), &mut remembered) => answer,
                () = shard => panic!("the shard has ended"),
            };
            assert_eq!(response.responses[0].partitions[0].salvaged_in, told);
        }
    }

    #[tokio::test]
    async fn a_session_is_told_only_what_is_new() {
        let session = |session_epoch, partitions| FetchRequest { session_epoch, ..request(partitions) };
        let requests = [session(0, &[0, 2]), session(1, &[]), session(2, &[1]), session(1, &[])];
        let responses = answered(requests, |_| Ok(Batches::default())).await;
        assert_eq!(facts(&responses[0]), [(0, 0, 0), (2, 0, 0)]);
        assert!(responses[1].responses.is_empty());
        assert_eq!(facts(&responses[2]), [(1, 0, 0)]);
        let ids: Vec<_> = responses.iter().map(|response| response.session_id).collect();
        assert!(ids[0] > 0 && ids[1..] == [ids[0], ids[0], 0], "{ids:?}");
        assert_eq!(responses[3].error_code, KafkaError::InvalidFetchSessionEpoch.code());
    }

    #[tokio::test]
    async fn a_request_without_a_session_is_no_part_of_that_of_its_connection() {
        let session = |session_epoch, partitions| FetchRequest { session_epoch, ..request(partitions) };
        let requests = [session(0, &[0]), session(1, &[]), session(WITHOUT_SESSION, &[0]), session(2, &[])];
        let responses = answered(requests, |_| Ok(Batches::default())).await;
        let facts: Vec<_> = responses.iter().map(|r| (r.session_id > 0, r.error_code, r.responses.len())).collect();
        assert_eq!(facts, [(true, 0, 1), (true, 0, 0), (false, 0, 1), (true, 0, 0)]);
    }

    #[tokio::test]
    async fn a_client_near_a_follower_is_sent_there_unless_its_offset_is_wrong() {
        let near = |offset| {
            let mut request = FetchRequest { rack_id: "eu/dc2/r".to_owned(), max_wait_ms: i32::MAX, ..request(&[0]) };
            request.topics[0].partitions[0].fetch_offset = offset;
            request
        };
        let outcome = |read: &PartitionRead| match read.query.offset {
            5 => Ok(Batches::default()),
            _ => Err(ApiError::new(ErrorCode::OffsetOutOfRange, "")),
        };
        let responses = answered([near(5), near(100), near(-7)], outcome).await;
        let facts = responses.iter().map(|response| &response.responses[0].partitions[0]);
        let facts: Vec<_> = facts.map(|p| (p.error_code, p.preferred_read_replica, p.log_start_offset)).collect();
        assert_eq!(facts, [(0, 2, 2), (1, -1, 2), (1, -1, 2)]);
    }

    #[tokio::test]
    async fn a_client_learns_where_its_history_parts_from_the_log() {
        let outcome = |_: &PartitionRead| Err(ApiError::bad(ErrorCode::OffsetOutOfRange, "last_fetched_epoch", 2, 4));
        let response = answered([request(&[0])], outcome).await.remove(0);
        let partition = &response.responses[0].partitions[0];
        let expected = FetchResponseEpochEndOffset { epoch: 2, end_offset: 4 };
        assert_eq!((partition.error_code, &partition.diverging_epoch), (0, &expected));
    }

    #[test]
    fn consumers_get_only_codes_that_they_know() {
        let known = [-1, 1, 3, 6, 9, 56, 74, 75, 78, 100, 103];
        for ours in ErrorCode::ALL {
            for by_id in [false, true] {
                let code = code(&ApiError::new(*ours, ""), by_id).code();
                assert!(known.contains(&code), "{ours} becomes {code}");
            }
        }
    }

    #[test]
    fn a_client_is_asked_to_pause_when_memory_is_short() {
        let response = refused(&ApiError::new(ErrorCode::Overloaded, ""));
        assert_eq!((response.error_code, response.throttle_time_ms), (0, limits::FETCH_PAUSE_MS));
    }

    #[tokio::test]
    async fn an_idle_session_rests_unless_its_request_differs() {
        let ((context, queues), asked) = (context(), asked(12));
        let shard = serve(context.clone(), queues, |_| Ok(Batches { is_watched: true, ..Batches::default() }));
        let changes: [fn(&mut FetchRequest); 4] = [
            |next| next.topics = request(&[2]).topics,
            |next| next.isolation_level = READ_COMMITTED,
            |next| next.rack_id = "dc2".to_owned(),
            |next| next.session_epoch += 1,
        ];
        let asks = async {
            for change in changes {
                let (mut state, mut first) =
                    (FetchState::default(), FetchRequest { session_epoch: 0, ..request(&[0]) });
                first.topics[0].partitions[0].fetch_offset = 9;
                let session_id = fetch(&context, BrokerId(1), &asked, first, &mut state).await.0.session_id;
                let next =
                    |session_epoch| FetchRequest { session_id, session_epoch, topics: Vec::new(), ..request(&[]) };
                fetch(&context, BrokerId(1), &asked, next(1), &mut state).await;
                assert!(state.rest(&context, &asked, &mut next(2)).await);
                assert!(state.rest(&context, &asked, &mut next(3)).await);
                let mut other = next(4);
                change(&mut other);
                assert!(!state.rest(&context, &asked, &mut other).await);
            }
        };
        tokio::select! {
            () = asks => {}
            () = shard => panic!("the shard has ended"),
        }
    }
}
