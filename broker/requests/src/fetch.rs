//! Fetch: reads the partitions shard by shard. If there is too little data, waits until one of them changes or the time
//! is up.

mod catch_up;
mod quiet;

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::locality::Locality;
use protocol::metadata::image::MetadataImage;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;
use transport::budget::{Budget, Held};
use transport::limits::{BUDGET_PATIENCE_MS, HUGE_MESSAGE_BYTES};

use crate::charged::charged;
use crate::context::{room_for_partitions, stopping, unknown_topics_deadline};
use crate::lookup::exists;
use crate::metrics::BYTES_OUT;
use crate::{Caller, Context, leader_check, limits};
use broker_engine::mailbox::answer::{Batches, PartitionAnswer};
use broker_engine::mailbox::message::{PartitionRead, Read, Request};
use broker_engine::mailbox::room::{Exceeding, Room};
use broker_engine::mailbox::watch::Watch;
use broker_replica::lease::Guard;
use broker_replica::read::FetchQuery;

pub use quiet::QuietPartitions;

#[derive(Debug)]
pub struct Fetch {
    /// How long to wait for `min_bytes` at most.
    pub max_wait_ms: Millis,
    /// Respond as soon as this many bytes are available in total.
    pub min_bytes: usize,
    /// The limit on the total bytes, except as `exceeding` allows.
    pub max_bytes: usize,
    /// Which batches may be larger than the limits.
    pub exceeding: Exceeding,
    /// The partitions to read, or the error for a part that could not be parsed. Errors are boxed to keep the entries
    /// small, because thousands of them wait in memory.
    pub partitions: Vec<Result<FetchPartition, Box<ApiError>>>,
}

impl Fetch {
    /// Turns the fetch into one that returns only the partitions' state, with no records and no waiting.
    pub fn look_only(&mut self) {
        self.max_wait_ms = 0;
        self.partitions.iter_mut().flatten().for_each(|partition| partition.max_bytes = 0);
    }
}

/// One partition of a fetch.
#[derive(Debug)]
pub struct FetchPartition {
    pub at: TopicPartition,
    /// The offset to read from, and the leader epochs that the client expects.
    pub query: FetchQuery,
    /// Bytes of this partition at most, unless a batch may exceed them. 0: none.
    pub max_bytes: usize,
}

impl FetchPartition {
    fn read(&self) -> PartitionRead {
        let Self { at, query, max_bytes } = *self;
        PartitionRead { at, query, max_bytes }
    }
}

#[derive(Debug)]
pub struct Fetched {
    /// Whole batches for each partition, in the order of the request.
    pub partitions: Vec<PartitionAnswer<Batches>>,
    /// The response's share of the fetch budget. Drop it once the bytes have been sent.
    pub held: Held,
}

pub fn budget() -> Budget {
    let patience = Duration::from_millis(BUDGET_PATIENCE_MS);
    Budget::new(
        "fetched_bytes",
        transport::memory::share(limits::FETCH_BUDGET_BYTES),
        limits::FETCH_WAITERS_MAX,
        patience,
    )
}

/// The metric for [`Context::bytes_out`].
pub fn bytes_out() -> metrics::Counter {
    metrics::counter!(BYTES_OUT)
}

/// Reserves budget for a response of `wanted` bytes. Reserves less when little is free, so that every reader makes
/// progress.
async fn share(budget: &Budget, wanted: usize, least: usize) -> Result<Held, ApiError> {
    let part = budget.free() / limits::FETCH_BUDGET_SHARE;
    budget.take(part.min(wanted).max(least)).await
}

/// Admits a huge response before it takes its share of the fetch budget. Huge responses queue here, so that ordinary
/// fetches do not queue behind them. None if the response is not huge.
async fn turn_for(bytes: usize) -> Result<Option<Held>, ApiError> {
    static HUGE: LazyLock<Budget> = LazyLock::new(|| {
        let patience = Duration::from_millis(BUDGET_PATIENCE_MS);
        Budget::new("fetched_huge_bytes", limits::HUGE_FETCHES_BYTES, limits::FETCH_WAITERS_MAX, patience)
    });
    if bytes > HUGE_MESSAGE_BYTES { HUGE.take(bytes).await.map(Some) } else { Ok(None) }
}

/// Holds a huge response's admission until its largest partition's batches have been sent.
fn keep_turn(partitions: &mut [PartitionAnswer<Batches>], turn: Held) {
    let read = partitions.iter_mut().filter_map(|answer| answer.outcome.as_mut().ok());
    if let Some(largest) = read.max_by_key(|batches| batches.bytes.len()) {
        largest.bytes = charged(std::mem::take(&mut largest.bytes), turn);
    }
}

/// Reads from partitions that this broker leads, or follows if the query allows it. An error that concerns one
/// partition is returned in that partition's answer.
pub async fn fetch(context: &Context, caller: &Caller, request: Fetch) -> Result<Fetched, ApiError> {
    fetch_again(context, caller, request, &mut QuietPartitions::default()).await
}

/// Like [`fetch`], for a reader that keeps `quiet` from one request to the next.
pub async fn fetch_again(
    context: &Context,
    caller: &Caller,
    request: Fetch,
    quiet: &mut QuietPartitions,
) -> Result<Fetched, ApiError> {
    caller.expect_client()?;
    let Fetch { max_wait_ms, min_bytes, max_bytes, exceeding, partitions: mut wanted } = request;
    let _room = room_for_partitions(wanted.len()).await?;
    let mut found_at = None;
    let deadline = Instant::now() + Duration::from_millis(max_wait_ms.min(limits::FETCH_WAIT_MS_MAX));
    let min_bytes = if catch_up::give_way(context, caller, &mut wanted).await { 1 } else { min_bytes.max(1) };
    let max_bytes = max_bytes.clamp(1, limits::FETCH_BYTES_MAX);
    let unknown_until = unknown_topics_deadline();
    let (mut least, mut most, mut reads) = (limits::FETCH_BYTES_LEAST, max_bytes, 0);
    // Wait for unknown partitions before reading any, so that the lease of one answer cannot expire while the request
    // waits for another partition.
    let image = context.images.load();
    for unknown in wanted.iter().flatten().filter(|wanted| exists(&image, wanted.at).is_err()) {
        context.image_with(unknown.at, unknown_until).await.ok();
    }
    drop(image);
    loop {
        let turn = turn_for(least).await?;
        let mut held = share(&context.fetch_budget, max_bytes, least).await?;
        let room = most.min(held.bytes());
        // A batch that is larger than the budget takes all of it.
        let batch_max = held.bytes().max(least).max(limits::FETCH_UNBUDGETED_BATCH_BYTES);
        let whole = Room::new(room, exceeding).with_batch_max(batch_max);
        let (mut partitions, left) = read_all(context, caller, &wanted, whole, min_bytes, quiet).await;
        let bytes: usize = partitions.iter().map(PartitionAnswer::needed_bytes).sum();
        let is_withheld = partitions.iter().any(|answer| answer.needed_bytes() > answer.record_bytes());
        if is_withheld || !held.resize(bytes.min(context.fetch_budget.bytes())) {
            // The batches are larger than the reserved share. Reserve their real size, then repeat the read.
            (least, most, reads) = (bytes, room, reads + 1);
            if reads == limits::FETCH_READS_MAX {
                return Err(context.fetch_budget.refusal(bytes));
            }
            continue;
        }
        (most, reads) = (max_bytes, 0);
        let is_refused = partitions.iter().any(|answer| answer.outcome.is_err());
        // A response that has reached its size limit gains nothing by waiting.
        let is_enough = bytes >= min_bytes.min(room) || left.is_too_small;
        if is_enough || is_refused || wanted.is_empty() || Instant::now() >= deadline {
            if is_refused {
                leader_check::check_all(context, refused_as_ahead(&wanted, &mut partitions)).await;
            }
            let now = context.lease.now();
            partitions.iter_mut().for_each(|answer| answer.check_lease(&now));
            partitions.iter_mut().filter_map(|answer| answer.outcome.as_mut().err()).for_each(|e| caller.keep_hint(e));
            quiet.has_all &= now.permits(Guard::Lease) && partitions.iter().all(|answer| answer.outcome.is_ok());
            if let Some(turn) = turn {
                keep_turn(&mut partitions, turn);
            }
            context.bytes_out.increment(partitions.iter().map(|answer| answer.record_bytes() as u64).sum());
            catch_up::count(context, caller, &wanted, &partitions);
            return Ok(Fetched { partitions, held });
        }
        drop((partitions, held, turn));
        if bytes > 0
            && let Some(pause) = reread_pause(bytes, found_at.get_or_insert_with(Instant::now).elapsed())
        {
            tokio::time::sleep_until(deadline.min(Instant::now() + pause)).await;
        }
        tokio::time::timeout_at(deadline, quiet.watch.woken()).await.ok();
    }
}

/// For a reader that repeats its last fetch: waits for as long as that would get the same answers, without looking at any partition.
/// Returns what is left of the wait, or None if it has passed without a change.
pub async fn await_change(context: &Context, quiet: &QuietPartitions, max_wait_ms: Millis) -> Option<Millis> {
    let deadline = Instant::now() + Duration::from_millis(max_wait_ms.min(limits::FETCH_WAIT_MS_MAX));
    while quiet.is_unchanged(context.lease.now(), &context.images.load()) {
        if Instant::now() >= deadline {
            return None;
        }
        tokio::time::timeout_at(deadline, quiet.watch.woken()).await.ok();
    }
    Some(deadline.saturating_duration_since(Instant::now()).as_micros().div_ceil(1_000) as Millis)
}

/// The answers that call a position out of range or truncated, although the reader may have reached it at a successor.
fn refused_as_ahead<'a>(
    wanted: &[Result<FetchPartition, Box<ApiError>>],
    answers: &'a mut [PartitionAnswer<Batches>],
) -> Vec<(TopicPartition, &'a mut PartitionAnswer<Batches>)> {
    let refused = wanted.iter().zip(answers).filter_map(|(wanted, answer)| {
        let (FetchPartition { at, query, .. }, state) = (wanted.as_ref().ok()?, answer.state?);
        let is_ahead = query.offset > state.high_watermark.unwrap_or(state.log_start)
            || query.last_fetched_epoch > Some(state.leader_epoch);
        (is_ahead && answer.outcome.as_ref().err()?.code == ErrorCode::OffsetOutOfRange).then_some((*at, answer))
    });
    refused.collect()
}

/// The least time until a fetch that has found only `bytes` reads again. A waiting fetch holds no memory, so each read starts over.
/// Without the pause, a large `min_bytes` would have all earlier records read again for every new one.
fn reread_pause(bytes: usize, waited: Duration) -> Option<Duration> {
    let millis = ((bytes / limits::REREAD_BYTES_PER_MS) as u64).min(limits::REREAD_PAUSE_MS_MAX);
    (millis > 0).then(|| Duration::from_millis(millis).min(waited / limits::REREAD_PAUSE_DIVISOR))
}

/// The partitions of one shard, with their indexes in the request.
#[derive(Debug)]
struct Group {
    shard: usize,
    places: Vec<usize>,
    partitions: Vec<PartitionRead>,
}

/// Reads shard by shard until `room` is used up; the remaining partitions only report their state. Partitions are read
/// in groups, because a consumer may have hundreds and one message for each would cost more than reading the new
/// records. Also returns the remaining room.
async fn read_all(
    context: &Context,
    caller: &Caller,
    wanted: &[Result<FetchPartition, Box<ApiError>>],
    mut room: Room,
    enough_bytes: usize,
    quiet: &mut QuietPartitions,
) -> (Vec<PartitionAnswer<Batches>>, Room) {
    let (now, image) = (context.lease.now(), context.images.load());
    quiet.refresh(now, &image);
    let (groups, mut answers) = by_shard(context, (caller, &image), wanted, quiet);
    quiet.has_all = groups.is_empty() && !answers.is_empty();
    let changed = &quiet.watch.clone();
    for Group { shard, places, partitions } in groups {
        let mut read = read_shard(context, shard, partitions, room, (enough_bytes, changed)).await.into_iter();
        for place in places {
            let answer = read.next().unwrap_or_else(|| PartitionAnswer::without_replica(Err(stopping())));
            if let Ok(wanted) = &wanted[place] {
                room.take(&wanted.query, wanted.max_bytes, &answer);
                quiet.learn(&image, wanted, &answer);
            }
            answers[place] = answer;
        }
    }
    if room.may_pass_over()
        && let Some((place, partition)) = passed_over(wanted, &answers)
    {
        let shard = context.shards.index_of(partition.at);
        let one_batch = Room::new(1, Exceeding::First).with_batch_max(room.batch_max);
        let read = read_shard(context, shard, vec![partition], one_batch, (enough_bytes, changed)).await;
        // Clients expect at most one batch beyond their limits, and some cannot accept two huge ones.
        for answer in answers.iter_mut().filter(|answer| answer.record_bytes() > limits::FETCH_BYTES_MAX) {
            answer.outcome = Ok(Batches::default());
        }
        answers[place] = read.into_iter().next().unwrap_or_else(|| PartitionAnswer::without_replica(Err(stopping())));
    }
    (answers, room)
}

/// Reads from partitions of one shard, in their order.
async fn read_shard(
    context: &Context,
    shard: usize,
    partitions: Vec<PartitionRead>,
    room: Room,
    (enough_bytes, changed): (usize, &Arc<Watch>),
) -> Vec<PartitionAnswer<Batches>> {
    let (reply, answer) = oneshot::channel();
    let read = Read { partitions, room, enough_bytes, waiter: Arc::downgrade(changed), reply };
    context.shards.at(shard).request(Request::Read(read)).await;
    answer.await.unwrap_or_default()
}

/// The first requested partition that has records, if it got none because a shard that was read earlier used up the
/// room. The caller reads one batch from it, or it would starve for as long as the others have records.
fn passed_over(
    wanted: &[Result<FetchPartition, Box<ApiError>>],
    answers: &[PartitionAnswer<Batches>],
) -> Option<(usize, PartitionRead)> {
    let wanted = wanted.iter().zip(answers).enumerate();
    let wanted = wanted.filter_map(|(place, (wanted, answer))| Some((place, wanted.as_ref().ok()?, answer)));
    let mut with_records = wanted.filter(|(_, wanted, answer)| {
        let end = answer.state.and_then(|state| state.readable_to(wanted.query.stable_only));
        let end = end.filter(|_| answer.outcome.is_ok());
        wanted.max_bytes > 0 && end.is_some_and(|end| end > wanted.query.offset)
    });
    let (place, wanted, _) = with_records.next().filter(|(.., answer)| answer.needed_bytes() == 0)?;
    Some((place, wanted.read()))
}

/// Groups by shard the partitions that the client may read, unless they are quiet. The first group starts with the first of them, so
/// that partition always finds room. Also returns an initial answer for each partition: its error, or no batches.
fn by_shard(
    context: &Context,
    (caller, image): (&Caller, &MetadataImage),
    wanted: &[Result<FetchPartition, Box<ApiError>>],
    quiet: &QuietPartitions,
) -> (Vec<Group>, Vec<PartitionAnswer<Batches>>) {
    let mut groups = Vec::<Group>::new();
    // Partitions of a topic are usually adjacent, so remember the last topic that passed the ACL check.
    let mut permitted = None;
    let mut enter = |place, wanted: &FetchPartition| {
        if permitted != Some(wanted.at.topic) {
            caller.check_topic(image, wanted.at.topic)?;
            permitted = Some(wanted.at.topic);
        }
        if let Some(answer) = quiet.answer(wanted) {
            return Ok(answer);
        }
        exists(image, wanted.at)?;
        let (shard, partition) = (context.shards.index_of(wanted.at), wanted.read());
        let has_room = |group: &&mut Group| group.shard == shard && group.places.len() < limits::READ_TOGETHER;
        match groups.iter_mut().rev().find(has_room) {
            Some(group) => {
                group.places.push(place);
                group.partitions.push(partition);
            }
            None => groups.push(Group { shard, places: vec![place], partitions: vec![partition] }),
        }
        Ok(PartitionAnswer::without_replica(Ok(Batches::default())))
    };
    let answer = |(place, wanted): (usize, &Result<FetchPartition, Box<ApiError>>)| {
        let entered = wanted.as_ref().map_err(|error| (**error).clone()).and_then(|wanted| enter(place, wanted));
        entered.unwrap_or_else(|error| PartitionAnswer::without_replica(Err(error)))
    };
    let answers = wanted.iter().enumerate().map(answer).collect();
    (groups, answers)
}

/// The preferred read replica for a client in `rack` (KIP-392): an active ISR member, or an observer that `keeps_up`,
/// that is nearer than the leader. None if the leader is just as near.
///
/// Redirect the client only if the leader has read from its offset without an error, and serve a client that returns
/// with the same offset. A follower cannot tell what is out of range, so it sends back clients that it cannot serve.
pub fn nearest(
    image: &MetadataImage,
    at: TopicPartition,
    rack: &str,
    keeps_up: impl Fn(BrokerId) -> bool,
) -> Option<BrokerId> {
    let partition = image.topics.partition(at)?;
    let shared = |id: BrokerId| image.brokers.get(id).map_or(0, |broker| shared_parts(&broker.locality, rack));
    let from_leader = shared(partition.leader?);
    let serves = |id: &BrokerId| partition.isr.contains(id) && image.brokers.is_active(*id);
    // Ties go to the first replica in the assignment, which differs between partitions.
    let members = partition.replicas.iter().chain(&partition.promoted).rev().copied().filter(serves);
    let member = members.max_by_key(|id| shared(*id)).filter(|id| shared(*id) > from_leader);
    // An observer has to be nearer than every member, because it may lag.
    let to_beat = member.map_or(from_leader, shared);
    let is_better = |id: &BrokerId| shared(*id) > to_beat && image.brokers.is_active(*id) && keeps_up(*id);
    partition.observers.iter().rev().copied().filter(is_better).max_by_key(|id| shared(*id)).or(member)
}

/// How many levels of locality a client shares with a broker, counted from the left. The client gives its locality as
/// `region/dc/rack`, or as consecutive parts of that, such as `dc1`.
fn shared_parts(broker: &Locality, client: &str) -> usize {
    let (place, client) = ([&*broker.region, &*broker.dc, &*broker.rack], client.split('/').collect::<Vec<_>>());
    let shared = |part: &[&str]| part.iter().zip(&client).take_while(|(ours, theirs)| ours == theirs).count();
    place.windows(client.len()).map(shared).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{STATE, context};
    use broker_engine::mailbox::answer::ReplicaState;
    use broker_engine::mailbox::{ShardQueues, ShardSender, Shards};
    use broker_engine::testing::{at, image};
    use broker_replica::lease::Lease;
    use bytes::Bytes;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{BrokerRef, Fact, PartitionChange, PartitionsChanged};
    use std::sync::atomic::{AtomicU64, Ordering};

    #[test]
    fn parts_of_a_place_are_compared_at_the_level_that_the_client_names() {
        let broker: Locality = "eu/dc1/r1".parse().expect("a legal locality");
        let cases = [
            ("eu/dc1/r1", 3),
            ("eu/dc1/r2", 2),
            ("eu/dc2/r1", 1),
            ("us/dc1/r1", 0),
            ("eu/dc1", 2),
            ("dc1/r1", 2),
            ("dc1/r2", 1),
            ("dc1", 1),
            ("r1", 1),
            ("dc", 0),
            ("", 0),
            ("eu/dc1/r1/host", 0),
        ];
        for (client, shared) in cases {
            assert_eq!(shared_parts(&broker, client), shared, "{client:?}");
        }
    }

    /// Broker 1 in `dc1` leads partition 0, broker 2 in `dc2` follows.
    #[test]
    fn a_client_is_sent_to_a_follower_only_if_that_is_nearer_and_takes_part() {
        let mut image = image();
        let sent = |image: &MetadataImage, partition, rack| nearest(image, at(10, partition), rack, |_| true);
        assert_eq!(sent(&image, 0, "dc2"), Some(BrokerId(2)));
        assert_eq!(sent(&image, 0, "eu/dc2/other"), Some(BrokerId(2)));
        for rack in ["dc1", "eu", "eu/dc3/r", "nowhere", ""] {
            assert_eq!(sent(&image, 0, rack), None, "{rack:?}");
        }
        assert_eq!(sent(&image, 2, "dc2"), None, "broker 2 has no replica of it");
        let broker =
            BrokerRef { broker: BrokerId(2), epoch: image.brokers.get(BrokerId(2)).expect("registered").epoch };
        image.fold(&Fact::BrokerFenced(broker));
        assert_eq!(sent(&image, 0, "dc2"), None);
    }

    /// Broker 1 in `dc1` leads partition 2, and broker 2 in `dc2` observes it.
    #[test]
    fn a_client_is_sent_to_an_observer_only_if_that_is_nearer_and_keeps_up() {
        let (mut image, observer) = (image(), BrokerId(2));
        let change = PartitionChange { partition: 2, observers: Some(vec![observer]), ..PartitionChange::default() };
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 2).topic, changes: vec![change] }));
        let sent = |rack, keeps_up| nearest(&image, at(10, 2), rack, |_| keeps_up);
        assert_eq!([sent("dc2", true), sent("dc2", false), sent("eu", true)], [Some(observer), None, None]);
    }

    /// A shard whose partitions have one batch each, or none.
    async fn serve(mut queues: ShardQueues, lease: Lease) {
        const BATCHES: [usize; 3] = [0, 5_000, 10];
        while let Some(Request::Read(read)) = queues.requests.recv().await {
            let answers = read.answers(|wanted, room| {
                let bytes = BATCHES[wanted.at.partition as usize];
                let fits = bytes <= wanted.max_bytes.min(room.bytes) || room.may_be_exceeded();
                let state = ReplicaState { high_watermark: Some(u64::from(bytes > 0)), log_start: 0, ..STATE };
                let records = Bytes::from(vec![7; if fits { bytes } else { 0 }]);
                PartitionAnswer { outcome: Ok(records.into()), state: Some(state), lease }
            });
            read.reply.send(answers).expect("it is waited for");
        }
    }

    #[tokio::test]
    async fn a_reader_that_comes_back_asks_only_for_partitions_that_have_changed() {
        let (context, mut queues) = context();
        let query = FetchQuery {
            offset: 9,
            leader_epoch: None,
            last_fetched_epoch: None,
            from_replica: false,
            stable_only: false,
        };
        let (caller, lease, mut quiet) = (Caller::client(), context.lease.get(), QuietPartitions::default());
        let mut asked = Vec::new();
        let shard = async {
            while let Some(Request::Read(read)) = queues.requests.recv().await {
                asked.push(read.partitions.iter().map(|wanted| wanted.at.partition).collect::<Vec<_>>());
                let outcome = Ok(Batches { is_watched: true, ..Batches::default() });
                let answers =
                    read.answers(|_, _| PartitionAnswer { outcome: outcome.clone(), state: Some(STATE), lease });
                if asked.len() == 1 {
                    // It changes before the reader has the answer that says it is quiet.
                    read.waiter.upgrade().expect("the reader waits").wake(at(10, 2));
                }
                read.reply.send(answers).expect("it is waited for");
            }
        };
        let reader = async {
            for _ in 0..3 {
                let partitions =
                    [0, 2].map(|number| Ok(FetchPartition { at: at(10, number), query, max_bytes: 100 })).into();
                let request =
                    Fetch { max_wait_ms: 0, min_bytes: 1, max_bytes: 1_000, exceeding: Exceeding::First, partitions };
                let fetched = fetch_again(&context, &caller, request, &mut quiet).await.expect("it is legal");
                assert!(fetched.partitions.iter().all(|answer| answer.outcome.is_ok() && answer.state == Some(STATE)));
            }
        };
        tokio::select! {
            () = reader => {}
            () = shard => panic!("the shard has ended"),
        }
        assert_eq!(asked[..2], [vec![0, 2], vec![2]]);
    }

    #[tokio::test]
    async fn a_large_batch_comes_although_a_later_partition_of_another_shard_has_smaller_ones() {
        let ((mut context, _), shards) = (context(), [ShardSender::new(), ShardSender::new()]);
        let [(first, first_queues), (second, second_queues)] = shards;
        context.shards = Shards::new(vec![first, second]);
        let owners = [0, 1, 2].map(|partition| context.shards.index_of(at(10, partition)));
        assert!(owners[0] == owners[2] && owners[0] != owners[1], "{owners:?}");
        let query = FetchQuery {
            offset: 0,
            leader_epoch: None,
            last_fetched_epoch: None,
            from_replica: false,
            stable_only: false,
        };
        let partition = |partition| Ok(FetchPartition { at: at(10, partition), query, max_bytes: 100 });
        let partitions = (0..3).map(partition).collect();
        let request = Fetch { max_wait_ms: 0, min_bytes: 1, max_bytes: 1_000, exceeding: Exceeding::First, partitions };
        let (caller, lease) = (Caller::client(), context.lease.get());
        let fetched = tokio::select! {
            fetched = fetch(&context, &caller, request) => fetched.expect("it is legal"),
            () = serve(first_queues, lease) => panic!("the first shard has ended"),
            () = serve(second_queues, lease) => panic!("the second shard has ended"),
        };
        let bytes: Vec<_> = fetched.partitions.iter().map(PartitionAnswer::record_bytes).collect();
        assert_eq!(bytes, [0, 5_000, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn two_hundred_large_fetches_leave_room_for_the_next() {
        let budget = budget();
        let mut held = Vec::new();
        for _ in 0..200 {
            held.push(share(&budget, limits::FETCH_BYTES_MAX, limits::FETCH_BYTES_LEAST).await.expect("a share"));
        }
        assert_eq!(held[0].bytes(), limits::FETCH_BUDGET_BYTES / limits::FETCH_BUDGET_SHARE);
        assert!(held.windows(2).all(|pair| pair[0].bytes() >= pair[1].bytes()));
        assert!(budget.free() >= limits::FETCH_BYTES_LEAST, "{} bytes are free", budget.free());
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_larger_than_the_share_of_a_fetch_gets_room_or_a_refusal() {
        let budget = budget();
        let large = share(&budget, 1, limits::FETCH_BYTES_MAX).await.expect("all is free");
        assert_eq!(large.bytes(), limits::FETCH_BYTES_MAX);
        let _rest = budget.try_take(budget.free()).expect("it is free");
        let refused = share(&budget, 1, limits::FETCH_BYTES_LEAST).await.expect_err("nothing is left");
        assert_eq!((refused.code, refused.field.as_str()), (ErrorCode::Overloaded, "fetched_bytes"));
    }

    #[tokio::test]
    async fn a_huge_batch_is_read_only_once_its_part_of_the_budget_is_held_also_among_many_partitions() {
        const HUGE: usize = 40 << 20;
        let (context, mut queues) = context();
        let query = FetchQuery {
            offset: 0,
            leader_epoch: None,
            last_fetched_epoch: None,
            from_replica: false,
            stable_only: false,
        };
        let partition = |partition| Ok(FetchPartition { at: at(10, partition), query, max_bytes: 100 });
        let partitions = std::iter::once(0).chain(std::iter::repeat_n(2, 12_000)).map(partition).collect();
        let request = Fetch { max_wait_ms: 0, min_bytes: 1, max_bytes: 1_000, exceeding: Exceeding::First, partitions };
        let (caller, lease) = (Caller::client(), context.lease.get());
        let shard = async {
            while let Some(Request::Read(read)) = queues.requests.recv().await {
                let answers = read.answers(|wanted, room| {
                    let batches = match wanted.at.partition {
                        0 if room.batch_max < HUGE => Batches { withheld: HUGE, ..Batches::default() },
                        0 => {
                            assert!(context.fetch_budget.free() <= limits::FETCH_BUDGET_BYTES - HUGE);
                            Bytes::from(vec![0; HUGE]).into()
                        }
                        _ => Batches::default(),
                    };
                    PartitionAnswer { outcome: Ok(batches), state: Some(STATE), lease }
                });
                read.reply.send(answers).expect("it is waited for");
            }
        };
        let fetched = tokio::select! {
            fetched = fetch(&context, &caller, request) => fetched.expect("it is legal"),
            () = shard => panic!("the shard has ended"),
        };
        assert_eq!((fetched.partitions[0].record_bytes(), fetched.held.bytes()), (HUGE, HUGE));
        assert!(crate::check_count(fetched.partitions.len()).is_ok());
        let mut next = std::pin::pin!(turn_for(100 << 20));
        assert!(futures_util::poll!(next.as_mut()).is_pending(), "the first one has not left");
        assert!(!context.fetch_budget.has_waiters(), "ordinary fetches do not queue behind it");
        drop(fetched);
        assert!(next.await.is_ok_and(|turn| turn.is_some()));
    }

    /// Lets time pass on the paused clock.
    async fn simulated_pause(time: Duration) {
        tokio::time::sleep(time).await;
    }

    /// Fetches from a partition that gets 1,000 bytes every millisecond. Returns the bytes in the response, and all that were read.
    async fn fetch_from_trickle(min_bytes: usize, max_wait_ms: Millis) -> (usize, usize) {
        let ((context, mut queues), began, mut read_bytes) = (context(), Instant::now(), 0);
        let counted = Arc::new(AtomicU64::new(0));
        let context = Context { bytes_out: metrics::Counter::from_arc(counted.clone()), ..context };
        let (caller, lease) = (Caller::client(), context.lease.get());
        let shard = async {
            while let Some(Request::Read(read)) = queues.requests.recv().await {
                let records = Bytes::from(vec![7; 1_000 * began.elapsed().as_millis() as usize]);
                read_bytes += records.len();
                let answers = read.answers(|_, _| PartitionAnswer {
                    outcome: Ok(records.clone().into()),
                    state: Some(STATE),
                    lease,
                });
                let reader = read.waiter.upgrade().expect("the reader waits");
                read.reply.send(answers).expect("it is waited for");
                simulated_pause(Duration::from_millis(1)).await;
                reader.wake(at(10, 0));
            }
        };
        let query = FetchQuery {
            offset: 2,
            leader_epoch: None,
            last_fetched_epoch: None,
            from_replica: false,
            stable_only: false,
        };
        let max_bytes = 1 << 20;
        let partitions = vec![Ok(FetchPartition { at: at(10, 0), query, max_bytes })];
        let request = Fetch { max_wait_ms, min_bytes, max_bytes, exceeding: Exceeding::First, partitions };
        let fetched = tokio::select! {
            fetched = fetch(&context, &caller, request) => fetched.expect("it is legal"),
            () = shard => panic!("the shard has ended"),
        };
        let returned = fetched.partitions[0].record_bytes();
        assert_eq!(counted.load(Ordering::Relaxed), returned as u64, "only the response counts as bytes out");
        (returned, read_bytes)
    }

    #[tokio::test(start_paused = true)]
    async fn a_fetch_that_waits_for_many_bytes_does_not_read_them_again_for_every_record() {
        let (returned, read) = fetch_from_trickle(400_000, 10_000).await;
        assert!((400_000..=450_000).contains(&returned), "{returned} bytes were returned");
        assert!(read < 10 * returned, "{read} bytes were read");
        assert_eq!(fetch_from_trickle(400_000, 300).await.0, 300_000, "no pause outlasts the deadline");
        assert_eq!(fetch_from_trickle(1, 300).await.0, 1_000, "a reader that takes any amount does not pause");
    }
}
