//! The consumer's background task: it asks the leaders for offsets and records, and passes the answers to `positions`, which
//! decides what to ask next. A partition is part of at most one request at a time. This file also has the state that the task
//! shares with the consumer.

use super::aborted::Aborted;
use super::epoch_lookup;
use super::epoch_search::Before;
use super::group::GroupState;
use super::positions::{After, Ask, Key, Marks, Positions, Reached, Work};
use super::progress::Awaited;
use super::record::{ConsumerRecord, Skipped, Start};
use crate::cluster::{Cluster, Refused};
use crate::config::ConsumerConfig;
use crate::error::Error;
use crate::limits;
use crate::nodes::Node;
use crate::routes::{ClusterNo, Routes};
use crate::routing::{Leader, Routing};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::data::v1 as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;
use tokio::sync::Notify;
use transport::limits::MESSAGE_ARRIVAL_MS;

/// Applications filter their logs by this name, so it follows the public crate `client`.
const LOG_TARGET: &str = "client::consumer::fetcher";

/// Called when records were skipped, from the consumer's own task: it must not block.
pub type OnSkipped = Arc<dyn Fn(&Skipped) + Send + Sync>;

pub(super) struct ConsumerInner {
    pub(super) cluster: Cluster,
    pub(super) config: ConsumerConfig,
    pub(super) state: Mutex<State>,
    /// Wakes the fetcher: a position changed, there is room for more records, or the consumer is closed.
    pub(super) wake: Notify,
    pub(super) on_skipped: Option<OnSkipped>,
}

pub(super) struct State {
    pub(super) positions: Positions,
    /// Topics of which every partition is read, with the number of partitions known so far.
    pub(super) whole_topics: BTreeMap<Arc<str>, u32>,
    pub(super) group: GroupState,
    /// Wakes the application's task that is waiting for the next record.
    pub(super) waker: Option<Waker>,
    pub(super) closed: bool,
}

impl State {
    /// The next record or error for the application, and whether a batch left a queue, so that more can be fetched.
    pub(super) fn next_item(&mut self) -> (Option<Result<ConsumerRecord, Error>>, bool) {
        if self.group.progress.begin_read(&mut self.positions) {
            self.group.request_rewind();
        }
        if let Some(error) = self.group.take_lost_seeks().or_else(|| self.group.take_left_behind()) {
            self.group.delivered(None);
            return (Some(Err(error)), false);
        }
        let mut has_room = false;
        let next = loop {
            let (next, freed) = self.positions.next_noting_room();
            has_room |= freed;
            match next {
                Some(Err(error)) if self.group.is_handled(&error) => {
                    tracing::info!(target: LOG_TARGET, %error, "a topic that the group reads is gone")
                }
                next => break next,
            }
        };
        self.group.delivered(next.as_ref().and_then(|next| next.as_ref().ok()));
        (next.or_else(|| self.group.take_failure().map(Err)), has_room)
    }

    /// The leader to ask for a partition. A group's partition has none while the routing and the assignment disagree about the topic's
    /// id, because the offsets of one topic would be used for the other.
    fn leader(&self, routes: &Routes, key: &Key) -> Option<Leader> {
        let leader = routes.leader(&key.topic, key.partition)?;
        (!self.group.progress.is_of_other_topic(key, leader.topic_id)).then_some(leader)
    }

    /// Reads partitions that were added to `whole_topics` from their first record, unless the application has assigned them itself.
    pub(super) fn add_new_partitions(&mut self, routes: &Routes) {
        for (topic, known) in &mut self.whole_topics {
            let Some(info) = routes.topic(topic) else { continue };
            let count = info.partitions.len() as u32;
            for partition in *known..count {
                if self.positions.begin(Key { topic: topic.clone(), partition }, Start::Earliest) {
                    tracing::info!(target: LOG_TARGET, %topic, partition, "a new partition is read from its beginning");
                }
            }
            *known = count.max(*known);
        }
    }
}

/// Work, and the leader to ask.
pub(super) type Routed = (Work, Leader);

/// The answer for one partition. The number at the end is the leader epoch that the broker has shown with it.
pub(super) enum Answer {
    /// The offset with the epoch before it, and whether the leader had a lease.
    Offset(Option<Reached>, bool, Marks, u32),
    Records(Bytes, Aborted, Marks, u32),
    Failed(ApiError, Option<Marks>),
}

/// What the partitions of one request have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Source {
    cluster: ClusterNo,
    broker: u32,
    /// A mirror redirects a request as a whole, which must not hold up topics outside its link.
    link: Bytes,
}

/// A broker's answer for each partition of a request.
type BrokerResponse = (Source, Vec<(Work, Answer)>);

pub(super) struct Fetcher {
    shared: Arc<ConsumerInner>,
    calls: FuturesUnordered<BoxFuture<'static, BrokerResponse>>,
    /// Lookups of the epoch before a position. They hold up no fetch.
    epoch_lookups: FuturesUnordered<BoxFuture<'static, Vec<(Routed, Before)>>>,
    /// Number of unanswered requests.
    unanswered: BTreeMap<Source, usize>,
}

impl Fetcher {
    /// Runs until the consumer is dropped, and its last commit waits for no lookup.
    pub(super) async fn run(shared: Arc<ConsumerInner>) {
        let mut changes = shared.cluster.changes();
        let (calls, epoch_lookups) = (FuturesUnordered::new(), FuturesUnordered::new());
        let mut fetcher = Self { shared, calls, epoch_lookups, unanswered: BTreeMap::new() };
        let clock = fetcher.shared.cluster.clock();
        loop {
            let now = clock.now();
            fetcher.start(now);
            let next = {
                let state = fetcher.shared.state.lock();
                if state.closed && state.group.progress.unresolved(&state.positions, Awaited::All).is_none() {
                    return;
                }
                state.positions.next_event()
            };
            let wait = clock.instant(next.unwrap_or(now + limits::IDLE_MS).max(now + 1));
            tokio::select! {
                Some(done) = fetcher.calls.next(), if !fetcher.calls.is_empty() => fetcher.finish(done),
                Some(found) = fetcher.epoch_lookups.next(), if !fetcher.epoch_lookups.is_empty() => fetcher.epochs_found(found),
                () = fetcher.shared.wake.notified() => {}
                Ok(()) = changes.changed() => fetcher.shared.state.lock().positions.unblock_all(),
                () = tokio::time::sleep_until(wait) => {}
            }
        }
    }

    /// Sends requests for all partitions that are due, one for each source and kind.
    fn start(&mut self, now: u64) {
        let cluster = self.shared.cluster.clone();
        let routes = cluster.routes();
        let mut offsets: BTreeMap<Source, Vec<Routed>> = BTreeMap::new();
        let mut fetches: BTreeMap<Source, Vec<Routed>> = BTreeMap::new();
        let (mut waker, mut prompt, mut looking_back) = (None, BTreeSet::new(), BTreeSet::new());
        let mut state = self.shared.state.lock();
        state.add_new_partitions(&routes);
        for work in state.positions.work(now) {
            let Some(leader) = state.leader(&routes, &work.key) else {
                // A new topic of this name may lack the partition, which then never gets a leader.
                if routes.topic(&work.key.topic).is_some_and(|topic| state.positions.stop_if_replaced(&work, topic.id))
                {
                    waker = state.waker.take().or(waker);
                } else {
                    state.positions.postpone(&work, now + limits::LEADERLESS_PAUSE_MS);
                    cluster.refresh_soon();
                }
                continue;
            };
            let link = routes.topic(&work.key.topic).map(|topic| topic.link.clone()).unwrap_or_default();
            let source = Source { cluster: routes.place(&work.key.topic), broker: leader.broker, link };
            if self.unanswered.get(&source).is_some_and(|n| *n >= limits::FETCHES_PER_BROKER) {
                continue;
            }
            if !state.positions.asked(&work, leader.topic_id) {
                // The position has an error to report: wake whoever waits for a record.
                waker = state.waker.take().or(waker);
                continue;
            }
            state.positions.note_leader_epoch(&work, leader.epoch);
            if state.positions.is_unconfirmed(&work) {
                prompt.insert(source.clone());
            }
            if state.positions.begin_look_back(&work) {
                looking_back.insert(work.key.clone());
            }
            let group = if matches!(work.ask, Ask::Offset(_)) { &mut offsets } else { &mut fetches };
            group.entry(source).or_default().push((work, leader));
        }
        drop(state);
        waker.into_iter().for_each(Waker::wake);
        for (source, work) in offsets {
            // The end of a leader that has been replaced would make the consumer start too early.
            let committed_only = self.shared.config.committed_only;
            let options = pb::ListOffsetsRequest { committed_only, current_only: true, ..Default::default() };
            self.call(source, list_offsets(cluster.clone(), work, options));
        }
        for (source, work) in fetches {
            let mut request = self.fetch_request(routes.cluster(source.cluster), &work);
            for (wanted, (work, _)) in request.partitions.iter_mut().zip(&work) {
                wanted.offset -= u64::from(looking_back.contains(&work.key));
            }
            if prompt.contains(&source) {
                request.max_wait_ms = 0;
            }
            self.call(source, fetch(cluster.clone(), work, request));
        }
    }

    fn call(&mut self, source: Source, answers: impl Future<Output = Vec<(Work, Answer)>> + Send + 'static) {
        *self.unanswered.entry(source.clone()).or_default() += 1;
        self.calls.push(Box::pin(async move { (source, answers.await) }));
    }

    fn fetch_request(&self, routing: &Routing, work: &[Routed]) -> pb::FetchRequest {
        let config = &self.shared.config;
        let partition = |(work, leader): &Routed| {
            let Ask::Records { offset, last_epoch } = work.ask else { unreachable!("only records are fetched") };
            pb::FetchPartition {
                topic_id: uuid_bytes(leader.topic_id),
                partition: work.key.partition,
                offset,
                max_bytes: config.partition_fetch_bytes as u32,
                leader_epoch: i64::from(leader.epoch),
                last_fetched_epoch: last_epoch.map_or(-1, i64::from),
            }
        };
        pb::FetchRequest {
            max_wait_ms: config.fetch_max_wait_ms as u32,
            min_bytes: config.fetch_min_bytes as u32,
            max_bytes: config.fetch_max_bytes as u32,
            partitions: work.iter().map(partition).collect(),
            cluster_id: routing.cluster_id().map(uuid_bytes).unwrap_or_default(),
            committed_only: config.committed_only,
        }
    }

    fn finish(&mut self, (source, answers): BrokerResponse) {
        if let Some(count) = self.unanswered.get_mut(&source) {
            *count = count.saturating_sub(1);
        }
        let now = self.shared.cluster.clock().now();
        let node = format!("broker {}", source.broker);
        let (mut without_epoch, mut at_log_start) = (Vec::new(), BTreeSet::new());
        let mut state = self.shared.state.lock();
        for (work, answer) in answers {
            match answer {
                Answer::Offset(found, _, marks, shown) => {
                    state.positions.note_shown_epoch(&work, shown);
                    state.positions.resolved_at(&work, found);
                    state.positions.note_bounds(&work, marks);
                    if work.ask == Ask::Offset(Start::Earliest) {
                        at_log_start.insert(work.key.clone());
                    }
                    without_epoch.extend(state.positions.epoch_lookup(&work).map(|lookup| (lookup, shown)));
                }
                Answer::Records(bytes, aborted, marks, shown) => {
                    state.positions.note_shown_epoch(&work, shown);
                    state.positions.fetched_without(&work, bytes, &aborted, marks);
                    without_epoch.extend(state.positions.epoch_lookup(&work).map(|lookup| (lookup, shown)));
                }
                Answer::Failed(error, marks) => {
                    tracing::debug!(target: LOG_TARGET, topic = %work.key.topic, partition = work.key.partition, %error, "fetch failed");
                    let hint = error.hint.clone();
                    if state.positions.failed(&work, error, marks, &node, now) == After::Refresh {
                        self.shared.cluster.follow(&work.key.topic, work.key.partition, hint.as_deref());
                    }
                }
            }
        }
        let (waker, skipped) = (state.waker.take(), state.positions.take_skipped());
        drop(state);
        for skipped in skipped {
            tracing::warn!(target: LOG_TARGET, "{skipped}");
            if let Some(on_skipped) = &self.shared.on_skipped {
                on_skipped(&skipped);
            }
        }
        waker.into_iter().for_each(Waker::wake);
        if !without_epoch.is_empty() {
            self.look_up_epochs(&source, without_epoch, at_log_start);
        }
    }

    /// Asks the broker that has just answered for these partitions what precedes their positions. Each comes with the leader epoch that
    /// the answer has shown, which at a mirror can be ahead of the routing.
    fn look_up_epochs(&mut self, source: &Source, fetches: Vec<(Work, u32)>, at_log_start: BTreeSet<Key>) {
        let (cluster, mut routed) = (&self.shared.cluster, Vec::new());
        let routes = cluster.routes();
        for (work, shown) in fetches {
            let is_there =
                |leader: &Leader| (routes.place(&work.key.topic), leader.broker) == (source.cluster, source.broker);
            match routes.leader(&work.key.topic, work.key.partition).filter(is_there) {
                Some(leader) => routed.push((work, Leader { epoch: leader.epoch.max(shown), ..leader })),
                None => {
                    self.shared.state.lock().positions.looked_up(&work, Before::Unanswered, 0, cluster.clock().now());
                }
            }
        }
        let request = self.fetch_request(routes.cluster(source.cluster), &routed);
        self.epoch_lookups.push(Box::pin(epoch_lookup::look_up(cluster.clone(), routed, request, at_log_start)));
    }

    fn epochs_found(&self, found: Vec<(Routed, Before)>) {
        let (now, mut state) = (self.shared.cluster.clock().now(), self.shared.state.lock());
        for ((work, leader), before) in found {
            state.positions.looked_up(&work, before, leader.epoch, now);
        }
        let waker = state.waker.take();
        drop(state);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Waits for a leader's answer. Once `stall_timeout` has passed, it gives up as soon as a newer leader is known.
async fn unless_replaced<T>(
    cluster: &Cluster,
    work: &[Routed],
    stall_timeout: Duration,
    call: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let mut changes = cluster.changes();
    tokio::pin!(call);
    if let Ok(answer) = tokio::time::timeout(stall_timeout, &mut call).await {
        return answer;
    }
    loop {
        let moved = |routes: &Routes| {
            work.iter()
                .any(|(w, l)| routes.of(&w.key.topic).moved_on(&w.key.topic, l.topic_id, w.key.partition, l.epoch))
        };
        if moved(&cluster.routes()) {
            return Err(ApiError::new(ErrorCode::Timeout, "no answer, and there is a newer leader"));
        }
        cluster.refresh_soon();
        let pause = tokio::time::sleep(Duration::from_millis(limits::STALL_MS));
        tokio::select! {
            answer = &mut call => return answer,
            Ok(()) = changes.changed() => {}
            () = pause => {}
        }
    }
}

/// Asks the leader of these partitions. `wait_ms` is how long it may hold the request; `read` takes one partition's part of the response.
async fn ask<P, F: Future<Output = Result<Vec<P>, ApiError>>>(
    cluster: &Cluster,
    work: Vec<Routed>,
    wait_ms: u64,
    call: impl FnOnce(Node) -> F,
    read: impl Fn(P) -> ((Bytes, u32), Answer),
) -> Vec<(Work, Answer)> {
    let Some(address) = work.first().map(|(_, leader)| leader.address.clone()) else { return Vec::new() };
    let stall_timeout = Duration::from_millis(wait_ms + limits::STALL_MS);
    let outcome = match cluster.nodes().node(&address) {
        Ok(node) => unless_replaced(cluster, &work, stall_timeout, call(node)).await,
        Err(error) => Err(error),
    };
    cluster.record_outcome(&address, outcome.as_ref().err());
    let mut found: BTreeMap<_, _> = match outcome {
        Ok(partitions) => partitions.into_iter().map(read).collect(),
        Err(error) => {
            let error = cluster.redirected(error, Refused::Topic);
            return work.into_iter().map(|(work, _)| (work, Answer::Failed(error.clone(), None))).collect();
        }
    };
    let missing = "the answer does not contain this partition";
    let answer = |(work, leader): Routed| {
        let answer = match found.remove(&(uuid_bytes(leader.topic_id), work.key.partition)) {
            Some(Answer::Failed(error, marks)) => Answer::Failed(cluster.redirected(error, Refused::Topic), marks),
            Some(answer) => answer,
            None => Answer::Failed(ApiError::new(ErrorCode::OperationNotAttempted, missing), None),
        };
        (work, answer)
    };
    work.into_iter().map(answer).collect()
}

pub(super) async fn fetch(cluster: Cluster, work: Vec<Routed>, request: pb::FetchRequest) -> Vec<(Work, Answer)> {
    let wait_ms = u64::from(request.max_wait_ms);
    // The answer may contain a batch of the largest size and come over a slow link.
    let within = Duration::from_millis(wait_ms + cluster.config().request_timeout_ms + MESSAGE_ARRIVAL_MS);
    let call = |node: Node| async move { node.fetch(request, within).await.map(|answer| answer.partitions) };
    let read = |fetched: pb::FetchedPartition| {
        let marks = fetched.state.as_ref().map(marks);
        let shown = fetched.state.map_or(0, |state| state.leader_epoch);
        let answer = match fetched.error {
            Some(error) => Answer::Failed(error.into(), marks),
            None => Answer::Records(fetched.batches, fetched.aborted.into(), marks.unwrap_or_default(), shown),
        };
        ((fetched.topic_id, fetched.partition), answer)
    };
    ask(&cluster, work, wait_ms, call, read).await
}

/// Asks one leader whether its logs lack what was read. Partitions of which it cannot tell now are left out.
pub(super) async fn truncations(
    cluster: Cluster,
    work: Vec<Routed>,
    read: &BTreeMap<u32, Reached>,
) -> Vec<(u32, bool)> {
    let partition = |(work, leader): &Routed| pb::FetchPartition {
        topic_id: uuid_bytes(leader.topic_id),
        partition: work.key.partition,
        offset: read[&work.key.partition].offset,
        max_bytes: 1,
        leader_epoch: i64::from(leader.epoch),
        last_fetched_epoch: read[&work.key.partition].epoch.map_or(-1, i64::from),
    };
    let cluster_id = work.first().and_then(|(work, _)| cluster.routes().of(&work.key.topic).cluster_id());
    let request = pb::FetchRequest {
        max_bytes: 1,
        partitions: work.iter().map(partition).collect(),
        cluster_id: cluster_id.map(uuid_bytes).unwrap_or_default(),
        ..Default::default()
    };
    let answers = fetch(cluster.clone(), work, request).await;
    let verdict = |(work, answer): (Work, Answer)| match answer {
        // Without that field, the records were merely deleted.
        Answer::Failed(error, _) if error.code == ErrorCode::OffsetOutOfRange => {
            Some((work.key.partition, error.field == "last_fetched_epoch"))
        }
        Answer::Failed(error, _) => {
            cluster.follow(&work.key.topic, work.key.partition, error.hint.as_deref());
            None
        }
        Answer::Records(..) | Answer::Offset(..) => Some((work.key.partition, false)),
    };
    answers.into_iter().filter_map(verdict).collect()
}

/// `options` is the request without its partitions.
pub(super) async fn list_offsets(
    cluster: Cluster,
    work: Vec<Routed>,
    options: pb::ListOffsetsRequest,
) -> Vec<(Work, Answer)> {
    let partition = |(work, leader): &Routed| pb::ListOffsetsPartition {
        topic_id: uuid_bytes(leader.topic_id),
        partition: work.key.partition,
        timestamp_ms: match work.ask {
            Ask::Offset(Start::Earliest) => -2,
            Ask::Offset(Start::Time(ms)) => ms.max(0),
            _ => -1,
        },
        leader_epoch: i64::from(leader.epoch),
    };
    let request = pb::ListOffsetsRequest { partitions: work.iter().map(partition).collect(), ..options };
    let within = Duration::from_millis(cluster.config().request_timeout_ms);
    let call = |node: Node| async move { node.list_offsets(request, within).await.map(|answer| answer.partitions) };
    let read = |listed: pb::ListedOffset| {
        let answer = match listed.error {
            Some(error) => Answer::Failed(error.into(), listed.state.as_ref().map(marks)),
            None => {
                let leased = listed.state.is_none_or(|state| !state.unleased);
                let (epoch, shown) = (listed.epoch_before, listed.state.map_or(0, |state| state.leader_epoch));
                let found = u64::try_from(listed.offset).ok().map(|offset| Reached { offset, epoch });
                Answer::Offset(found, leased, listed.state.as_ref().map(marks).unwrap_or_default(), shown)
            }
        };
        ((listed.topic_id, listed.partition), answer)
    };
    ask(&cluster, work, 0, call, read).await
}

fn marks(state: &pb::DataState) -> Marks {
    Marks { high_watermark: u64::try_from(state.high_watermark).ok(), log_start: state.log_start }
}

/// Groups partitions by their leader, for [`list_offsets`], and returns those without one.
pub(super) fn by_leader(
    cluster: &Cluster,
    topic: &Arc<str>,
    partitions: &[u32],
    start: Start,
) -> (BTreeMap<u32, Vec<Routed>>, Vec<u32>) {
    let routes = cluster.routes();
    let (mut groups, mut without) = (BTreeMap::<u32, Vec<Routed>>::new(), Vec::new());
    for partition in partitions {
        let key = Key { topic: topic.clone(), partition: *partition };
        match routes.leader(topic, *partition) {
            Some(leader) => {
                let work = Work { key, generation: 0, ask: Ask::Offset(start) };
                groups.entry(leader.broker).or_default().push((work, leader));
            }
            None => without.push(*partition),
        }
    }
    (groups, without)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::positions::tests::settings;
    use crate::routing::tests::answer;

    #[test]
    fn a_member_reads_only_the_topic_that_its_group_has_assigned() {
        let mut routes = Routes::new();
        routes.apply(answer(1, &[(1, 1); 4])).expect("well formed");
        let key = Key { topic: "t".into(), partition: 0 };
        let (positions, whole_topics) = (Positions::new(settings(), 1), BTreeMap::new());
        let mut state = State { positions, whole_topics, group: GroupState::default(), waker: None, closed: false };
        let routed = state.leader(&routes, &key).expect("without a group, the name decides").topic_id;
        state.group.progress.begin(key.clone(), uuid::Uuid::from_u128(!routed.as_u128()), Some(100));
        assert!(state.leader(&routes, &key).is_none(), "offset 100 belongs to another topic");
        state.group.progress.begin(key.clone(), routed, None);
        assert!(state.leader(&routes, &key).is_some());
    }

    #[test]
    fn a_new_partition_that_the_application_has_assigned_keeps_its_position() {
        let mut routes = Routes::new();
        routes.apply(answer(1, &[(1, 1); 4])).expect("well formed");
        let key = |partition| Key { topic: "t".into(), partition };
        let (positions, whole_topics) = (Positions::new(settings(), 1), [("t".into(), 2)].into());
        let mut state = State { positions, whole_topics, group: GroupState::default(), waker: None, closed: false };
        state.positions.seek(key(2), Start::Offset(100));
        state.add_new_partitions(&routes);
        assert_eq!(state.positions.position(&key(2)), Some(100));
        assert_eq!(state.positions.keys().cloned().collect::<Vec<_>>(), [key(2), key(3)], "the other one is added");
    }
}
