//! The consumer. It reads either partitions that the application assigns, and keeps their positions in memory, or partitions that a
//! group assigns, and commits their positions to the group. Between two seeks, the records of a partition come in offset order,
//! without gaps or repeats. The only exception is when `auto.offset.reset` skips records, which is reported. An error stops its
//! partition until a seek; the other partitions continue.

mod aborted;
mod epoch_lookup;
mod epoch_search;
mod fetcher;
mod group;
mod membership;
pub mod positions;
mod progress;
mod record;
mod starting_point;
mod transaction;

pub use fetcher::OnSkipped;
pub use group::Topics;
pub use record::{ConsumerRecord, Offsets, Skipped, Start};
pub(crate) use transaction::TransactionInput;

use crate::cluster::Cluster;
use crate::config::ConsumerConfig;
use crate::error::{Effect, Error};
use crate::limits;
use fetcher::{Answer, ConsumerInner, Fetcher, State};
use futures_util::Stream;
use futures_util::future::BoxFuture;
use group::GroupState;
use parking_lot::Mutex;
use positions::{Key, Positions, Reached, Settings};
use progress::Awaited;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::rpc::pb::data::v1::ListOffsetsRequest;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::Notify;

/// The offsets that leaders have listed, and the same as positions to read from.
type Listed = (Offsets, BTreeMap<u32, Reached>);

/// Reads partitions. It is a [`Stream`] of records; [`Consumer::recv`] returns the next one. Both are cancellation safe.
pub struct Consumer {
    shared: Arc<ConsumerInner>,
}

impl std::fmt::Debug for Consumer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consumer").field("config", &self.shared.config).finish_non_exhaustive()
    }
}

impl Consumer {
    /// A consumer without partitions. Must be called inside a tokio runtime. It fetches from [`Consumer::assign`] on.
    pub fn new(config: ConsumerConfig) -> Self {
        Self::build(Cluster::new(config.client.clone()), config, None)
    }

    /// A consumer that reports which records it skipped because some were deleted before it had read them.
    pub fn with_reports(config: ConsumerConfig, on_skipped: OnSkipped) -> Self {
        Self::build(Cluster::new(config.client.clone()), config, Some(on_skipped))
    }

    pub(crate) fn build(cluster: Cluster, config: ConsumerConfig, on_skipped: Option<OnSkipped>) -> Self {
        let settings = Settings {
            partition_bytes: config.partition_fetch_bytes,
            queued_bytes: config.queued_max_bytes,
            reset: config.offset_reset,
            check_crcs: config.check_crcs,
            backoff: config.client.backoff,
        };
        let positions = Positions::new(settings, transport::machine::random());
        let shared = Arc::new(ConsumerInner {
            cluster,
            config,
            state: Mutex::new(State {
                positions,
                whole_topics: BTreeMap::new(),
                group: GroupState::default(),
                waker: None,
                closed: false,
            }),
            wake: Notify::new(),
            on_skipped,
        });
        tokio::spawn(Fetcher::run(shared.clone()));
        Self { shared }
    }

    /// Reads these partitions of a topic (`None` = all) from `start` on, also if they are assigned already. Returns the partitions.
    /// With `None`, partitions that are added to the topic later are read too, from their first record; they are found within
    /// `metadata.max.age.ms`. Errors: the topic or partition does not exist, or no broker answers within `request.timeout.ms`. Then
    /// nothing was assigned.
    pub async fn assign(&self, topic: &str, partitions: Option<&[u32]>, start: Start) -> Result<Vec<u32>, Error> {
        let all = partitions.is_none();
        let partitions = self.partitions(topic, partitions).await?;
        let topic: Arc<str> = topic.into();
        let mut state = self.shared.state.lock();
        if all {
            state.whole_topics.insert(topic.clone(), partitions.len() as u32);
        }
        for partition in &partitions {
            state.positions.seek(Key { topic: topic.clone(), partition: *partition }, start);
        }
        drop(state);
        self.shared.wake.notify_one();
        Ok(partitions)
    }

    /// Joins a group, whose members share the partitions of these topics, and returns when the group has accepted this consumer. A
    /// partition starts at the group's committed offset. Without one it starts at its first record, or with
    /// `auto.offset.reset=latest` at its end. During a rebalance, the partitions that this consumer keeps are read without a pause.
    ///
    /// A record counts as processed when the application asks for the next one. With `enable.auto.commit`, the offsets of processed
    /// records are committed every `auto.commit.interval.ms`, and before a partition goes to another member. The new owner reads
    /// all other records again. An application that takes longer than `max.poll.interval.ms` for one record loses its partitions,
    /// and rejoins the group when it asks for the next record.
    ///
    /// With `group.instance.id` the consumer is a static member. After it is closed, its partitions are kept for it until the
    /// group's session timeout (45 s by default), and it gets them again if it rejoins in time. Each member needs an id of its own.
    /// If its process was killed, it can rejoin only after that timeout.
    ///
    /// A consumer is in one group at a time, so this leaves the previous group, and concurrent calls take turns. Do not also
    /// [`assign`](Consumer::assign) partitions of these topics.
    ///
    /// Errors: the group refuses the member, or there is no success within `request.timeout.ms`. If another member
    /// has the instance id, this tries for at least a minute. [`Error::AmbiguousTopic`]: one of the topics is in no link, and needs
    /// `home.cluster`. For a pattern, [`recv`](Consumer::recv) says that, and the member leaves its group.
    /// [`Error::SpansClusters`]: the group is in another cluster than all of them.
    pub async fn subscribe(&self, topics: impl Into<Topics>, group: &str) -> Result<(), Error> {
        let topics = topics.into();
        group::subscribe(&self.shared, topics, group).await
    }

    /// Commits the positions in the partitions that this group member owns. Every record that was returned so far counts as processed.
    /// As in Kafka, partitions that it has handed over in a rebalance are left out. After a [seek](Consumer::seek), it waits until
    /// the new offset is known.
    ///
    /// Errors: [`Error::NoGroup`]; no success within `request.timeout.ms`; the code `UnknownMember` if the member was removed from the
    /// group with uncommitted records, even if it has rejoined. Those records are read again. Keep reading, and commits succeed again.
    /// The same code says that a link has taken the group away from a topic with uncommitted records. The other topics are committed.
    pub async fn commit(&self) -> Result<(), Error> {
        let group = self.begin_commit().ok_or(Error::NoGroup)?;
        let outcome = group.commit(&self.shared, Awaited::All).await;
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        state.group.delivered(None);
        outcome?;
        state.group.progress.settle(&state.positions);
        if state.group.progress.report_removal() { Err(group::removed()) } else { Ok(()) }
    }

    fn begin_commit(&self) -> Option<Arc<group::Group>> {
        let mut state = self.shared.state.lock();
        state.group.progress.begin_commit();
        state.group.group()
    }

    /// Closes the consumer. Every record that was returned counts as processed, and with `enable.auto.commit` is committed. The
    /// consumer leaves its group, so that other members get its partitions at once. Dropping a consumer does the same in the
    /// background, except that the last record does not count as processed. Both wait for the offset of a seek, as
    /// [`Consumer::commit`] does. Errors: those of that method, and a lost seek that [`Consumer::recv`] has not reported yet.
    /// A dropped consumer can only log these.
    pub async fn close(self) -> Result<(), Error> {
        let commits = self.begin_commit().is_some() && self.shared.config.auto_commit;
        group::leave(&self.shared).await?;
        let mut state = self.shared.state.lock();
        if commits && state.group.progress.was_just_removed() {
            return Err(group::removed());
        }
        state.group.take_lost_seeks().map_or(Ok(()), Err)
    }

    /// Continues an assigned partition at `start`. Returns false if it is not assigned, or is already being handed over
    /// to another member. With `enable.auto.commit`, a later handover commits the seek first, or else [`Consumer::recv`] or
    /// [`Consumer::close`] fails. A forward seek is committed only once the record in progress counts as processed.
    ///
    /// An aborted transaction rewinds no further than to here. Only if an error had stopped the partition do the uncommitted records
    /// before the seek come again, and the error with them.
    pub fn seek(&self, topic: &str, partition: u32, start: Start) -> bool {
        let key = Key { topic: topic.into(), partition };
        let mut state = self.shared.state.lock();
        let assigned = state.positions.marks(&key).is_some() && !state.group.progress.is_sealed(&key);
        if assigned {
            let state = &mut *state;
            state.group.progress.seek(&key, &state.positions);
            state.positions.seek(key, start);
        }
        drop(state);
        self.shared.wake.notify_one();
        assigned
    }

    /// Stops reading these partitions of a topic (`None` = all).
    pub fn unassign(&self, topic: &str, partitions: Option<&[u32]>) {
        let mut state = self.shared.state.lock();
        if partitions.is_none() {
            state.whole_topics.remove(topic);
        }
        let gone = |key: &&Key| &*key.topic == topic && partitions.is_none_or(|list| list.contains(&key.partition));
        let gone: Vec<Key> = state.positions.keys().filter(gone).cloned().collect();
        gone.iter().for_each(|key| state.positions.remove(key));
    }

    /// Waits for the next record. An error stops its partition until a seek, not the consumer. Errors: [`Error::OffsetOutOfRange`],
    /// [`Error::LogTruncated`], [`Error::StartUnverified`], [`Error::TopicReplaced`], [`Error::Undecodable`] (seek to its `next` to skip
    /// such records), and refusals that no retry can change. The code `OffsetNotAvailable` stops nothing: it says that a partition
    /// was handed over or lost before an automatic commit covered its seek. The message names the partitions and the causes.
    /// [`Error::SpansClusters`] comes once, and stops the topics that it names. If the member has named no others, it leaves its group.
    pub async fn recv(&mut self) -> Result<ConsumerRecord, Error> {
        std::future::poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&self, cx: &mut Context<'_>) -> Poll<Result<ConsumerRecord, Error>> {
        let mut state = self.shared.state.lock();
        let (next, freed) = state.next_item();
        if next.is_none() {
            state.waker = Some(cx.waker().clone());
        }
        drop(state);
        if freed {
            self.shared.wake.notify_one();
        }
        next.map_or(Poll::Pending, Poll::Ready)
    }

    /// The next record, if one is fetched already.
    pub fn try_recv(&mut self) -> Option<Result<ConsumerRecord, Error>> {
        match self.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(item) => Some(item),
            Poll::Pending => None,
        }
    }

    /// The offset of a partition's next record; `None` while the starting point is looked up.
    pub fn position(&self, topic: &str, partition: u32) -> Option<u64> {
        self.shared.state.lock().positions.position(&Key { topic: topic.into(), partition })
    }

    /// The [position](Self::position) with the leader epoch of the batch before it, for [`Self::truncations`].
    pub fn reached(&self, topic: &str, partition: u32) -> Option<Reached> {
        self.shared.state.lock().positions.reached(&Key { topic: topic.into(), partition })
    }

    /// For each partition, whether its log has lost records that were read up to this position, as after an unclean election. Each
    /// leader is asked once, and its partitions are left out if it cannot tell in time. Errors: those of [`Self::assign`].
    pub async fn truncations(
        &self,
        topic: &str,
        read: &BTreeMap<u32, Reached>,
        within: Duration,
    ) -> Result<BTreeMap<u32, bool>, Error> {
        let (cluster, asked) = (&self.shared.cluster, Vec::from_iter(read.keys().copied()));
        let partitions = self.partitions(topic, Some(&asked)).await?;
        let (groups, _) = fetcher::by_leader(cluster, &Arc::from(topic), &partitions, Start::Latest);
        let calls = groups
            .into_values()
            .map(|work| tokio::time::timeout(within, fetcher::truncations(cluster.clone(), work, read)));
        let answers = futures_util::future::join_all(calls).await;
        Ok(answers.into_iter().flatten().flatten().collect())
    }

    /// The high watermark in the last answer of a partition's leader.
    pub fn high_watermark(&self, topic: &str, partition: u32) -> Option<u64> {
        let key = Key { topic: topic.into(), partition };
        self.shared.state.lock().positions.marks(&key).and_then(|marks| marks.high_watermark)
    }

    /// The offset of a starting point in each of these partitions (`None` = all).
    ///
    /// A leader without a lease may have been replaced without knowing it, for example because the network is cut. Then this looks for
    /// another leader for [`limits::UNLEASED_PATIENCE_MS`], or half of `request.timeout.ms`, before it accepts the answer and lists
    /// the partition in [`Offsets::unleased`]. Errors: the topic or partition does not exist; [`Error::Timeout`] if a leader does not
    /// answer within `request.timeout.ms`.
    pub async fn offsets(&self, topic: &str, partitions: Option<&[u32]>, start: Start) -> Result<Offsets, Error> {
        Ok(self.offsets_with_epochs(topic, partitions, start).await?.0)
    }

    /// Like [`Self::offsets`], and also returns them as positions for [`Self::truncations`]. Brokers up to release 0.3 give no epochs.
    pub async fn offsets_with_epochs(
        &self,
        topic: &str,
        partitions: Option<&[u32]>,
        start: Start,
    ) -> Result<(Offsets, BTreeMap<u32, Reached>), Error> {
        self.list_offsets(topic, partitions, start, false).await
    }

    /// Like [`Self::offsets`], but a leader without a lease answers only if its ISR confirms that it has not been replaced. Brokers up
    /// to release 0.3 answer without that check.
    pub async fn current_offsets(
        &self,
        topic: &str,
        partitions: Option<&[u32]>,
        start: Start,
    ) -> Result<Offsets, Error> {
        Ok(self.list_offsets(topic, partitions, start, true).await?.0)
    }

    fn list_offsets<'a>(
        &'a self,
        topic: &'a str,
        partitions: Option<&'a [u32]>,
        start: Start,
        current_only: bool,
    ) -> BoxFuture<'a, Result<Listed, Error>> {
        // Boxed, so that it is compiled once.
        Box::pin(async move {
            let (cluster, within_ms) = (&self.shared.cluster, self.shared.config.client.request_timeout_ms);
            let known = cluster.topic(topic, within_ms).await?.id;
            let outcome = self.ask_leaders(topic, partitions, start, current_only).await;
            let is_gone = outcome.as_ref().is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopic));
            if is_gone && cluster.current_topic(topic, within_ms).await?.id != known {
                return self.ask_leaders(topic, partitions, start, current_only).await;
            }
            outcome
        })
    }

    async fn ask_leaders(
        &self,
        topic: &str,
        partitions: Option<&[u32]>,
        start: Start,
        current_only: bool,
    ) -> Result<Listed, Error> {
        let cluster = &self.shared.cluster;
        let mut open = self.partitions(topic, partitions).await?;
        let name: Arc<str> = topic.into();
        let clock = cluster.clock();
        let begun = clock.now();
        let lease_wait_ms = limits::UNLEASED_PATIENCE_MS.min(cluster.config().request_timeout_ms / 2);
        let (mut offsets, mut positions) = (Offsets::default(), BTreeMap::new());
        let mut last = "no leader is known".to_owned();
        while !open.is_empty() {
            let (groups, without) = fetcher::by_leader(cluster, &name, &open, start);
            let committed_only = self.shared.config.committed_only;
            let options = ListOffsetsRequest { committed_only, current_only, ..Default::default() };
            let calls = groups.into_values().map(|work| fetcher::list_offsets(cluster.clone(), work, options.clone()));
            let answers = futures_util::future::join_all(calls).await;
            open = without;
            for (work, answer) in answers.into_iter().flatten() {
                let partition = work.key.partition;
                match answer {
                    // A stale log start offset is harmless, so it is accepted from a leader without a lease.
                    Answer::Offset(found, leased, ..) if leased || start == Start::Earliest => {
                        offsets.found.insert(partition, found.map(|found| found.offset));
                        positions.extend(found.map(|found| (partition, found)));
                    }
                    Answer::Offset(found, ..) if clock.now() - begun >= lease_wait_ms => {
                        offsets.found.insert(partition, found.map(|found| found.offset));
                        positions.extend(found.map(|found| (partition, found)));
                        offsets.unleased.insert(partition);
                    }
                    Answer::Offset(..) | Answer::Records(..) => {
                        last = format!("{topic}/{partition}: its leader has no lease");
                        open.push(partition);
                    }
                    Answer::Failed(error, _) if error.code.next() == Next::GiveUp => {
                        return Err(refused("list offsets", error));
                    }
                    Answer::Failed(error, _) => {
                        last = format!("{topic}/{partition}: {error}");
                        cluster.follow(topic, partition, error.hint.as_deref());
                        open.push(partition);
                    }
                }
            }
            let waited_ms = clock.now() - begun;
            if open.is_empty() {
                break;
            }
            if waited_ms >= cluster.config().request_timeout_ms {
                return Err(Error::Timeout { request: "list offsets", waited_ms, effect: Effect::NotWritten, last });
            }
            cluster.refresh_soon();
            tokio::time::sleep(Duration::from_millis(limits::LEADERLESS_PAUSE_MS)).await;
        }
        Ok((offsets, positions))
    }

    /// These partitions (`None` = all), if the topic has them.
    async fn partitions(&self, topic: &str, partitions: Option<&[u32]>) -> Result<Vec<u32>, Error> {
        let info = self.shared.cluster.topic(topic, self.shared.config.client.request_timeout_ms).await?;
        let Some(partitions) = partitions else { return Ok((0..info.partitions.len() as u32).collect()) };
        for partition in partitions {
            info.check_partition(topic, *partition).map_err(|error| refused("assign", error))?;
        }
        Ok(partitions.to_vec())
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumerRecord, Error>;

    /// Never ends.
    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll(cx).map(Some)
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        state.closed = true;
        if let Some(group) = state.group.group() {
            group.request_leave();
        }
        drop(state);
        self.shared.wake.notify_one();
    }
}

fn refused(request: &'static str, error: ApiError) -> Error {
    Error::Refused { request, node: "the cluster".to_owned(), error: Box::new(error) }
}
