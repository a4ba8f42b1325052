//! Reads topics as a member of a group. A task does what `membership` decides: it sends heartbeats, takes and gives up partitions, and
//! commits what `progress` counts as done. Also what this task shares with the consumer.

use super::fetcher::Shared;
use super::membership::{Action, Heartbeat, Membership, Part, Settings};
use super::positions::{Key, Reached};
use super::progress::{Done, Progress};
use super::record::{ConsumerRecord, Start};
use crate::config::ConsumerConfig;
use crate::coordinator::Coordinator;
use crate::error::{Effect, Error};
use crate::limits::{COMMITTED_REPORTED_MS, COMMITTED_TOGETHER, IDLE_MS, INSTANCE_PATIENCE_MS};
use crate::nodes::Node;
use crate::retry::{Dice, Retry};
use futures_util::future::{BoxFuture, join_all};
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use protocol::rpc::convert::{uuid, uuid_bytes};
use protocol::rpc::pb::groups::v1 as pb;
use protocol::rpc::pb::txn::v1 as txn;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use std::task::Waker;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use transport::machine;
use uuid::Uuid;

/// Applications filter their logs by this name, so it follows the public crate `client`.
const LOG_TARGET: &str = "client::consumer::group";

/// The topics that a member of a group reads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Topics {
    /// Those with these names. One that does not exist yet is read once it does.
    Named(Vec<String>),
    /// Those whose whole name matches this regular expression (RE2), also if they are created later.
    Matching(String),
}

impl From<&str> for Topics {
    fn from(name: &str) -> Self {
        Self::Named(vec![name.to_owned()])
    }
}

impl<const N: usize> From<[&str; N]> for Topics {
    fn from(names: [&str; N]) -> Self {
        Self::Named(names.map(str::to_owned).to_vec())
    }
}

/// The member epoch of a heartbeat that ends the membership.
const LEAVES: i32 = -1;

/// That of one after which a member with an instance id keeps its place for a while.
const WILL_BE_BACK: i32 = -2;

/// What a consumer knows about its group.
#[derive(Default)]
pub(super) struct GroupState {
    pub(super) progress: Progress,
    joined: Option<Joined>,
    /// Why the membership has ended, until the application hears of it.
    failure: Option<Error>,
}

struct Joined {
    group: Arc<Group>,
    task: JoinHandle<Result<(), Error>>,
}

impl GroupState {
    /// The group, if the consumer is in one.
    pub(super) fn group(&self) -> Option<Arc<Group>> {
        self.joined.as_ref().map(|joined| joined.group.clone())
    }

    /// Whether a member need not hear of this error: a topic was deleted or replaced, and its coordinator gives it other partitions.
    pub(super) fn is_handled(&self, error: &Error) -> bool {
        let is_gone = matches!(error.code(), Some(ErrorCode::UnknownTopic | ErrorCode::UnknownPartition));
        self.joined.is_some() && (is_gone || matches!(error, Error::TopicReplaced { .. }))
    }

    /// Why the membership has ended, once.
    pub(super) fn take_failure(&mut self) -> Option<Error> {
        self.failure.take()
    }

    /// The application got this record, or waits for one (`None`).
    pub(super) fn hand(&mut self, record: Option<&ConsumerRecord>) {
        let Some(joined) = &self.joined else { return };
        let key = |record: &ConsumerRecord| Key { topic: record.topic.clone(), partition: record.partition };
        if self.progress.hand(record.map(|record| (key(record), record.offset))) {
            joined.group.wake.notify_one();
        }
    }
}

/// A membership, as its task and the application's calls see it.
#[derive(Debug)]
pub(super) struct Group {
    name: String,
    topics: Topics,
    member_id: String,
    /// Empty: none.
    instance_id: String,
    coordinator: Coordinator,
    /// The member's epoch, as its coordinator has last said. Commits name it.
    epoch: AtomicI32,
    /// Held during a commit, so that an earlier one never replaces a later one.
    committing: tokio::sync::Mutex<()>,
    /// Wakes the task: the application is done with a record, or leaves the group.
    wake: Notify,
    is_leaving: AtomicBool,
}

/// Joins a group. Returns once its coordinator has accepted the member. Errors: a refusal that no retry can change, or no success within
/// `request.timeout.ms`; a minute, if another member has the instance id.
pub(super) async fn join(shared: &Arc<Shared>, topics: Topics, name: &str) -> Result<(), Error> {
    let config = &shared.config;
    let group = Arc::new(Group {
        name: name.to_owned(),
        topics,
        member_id: machine::uuid_v4().to_string(),
        instance_id: config.group_instance_id.clone(),
        coordinator: Coordinator::new(shared.cluster.clone()),
        epoch: AtomicI32::new(0),
        committing: tokio::sync::Mutex::default(),
        wake: Notify::new(),
        is_leaving: AtomicBool::new(false),
    });
    let settings = Settings {
        patience_ms: config.max_poll_interval_ms,
        commit_every_ms: config.auto_commit.then_some(config.auto_commit_interval_ms),
        backoff: config.client.backoff,
    };
    let now = shared.cluster.clock().now();
    let (accepted, outcome) = oneshot::channel();
    let task = Task {
        shared: shared.clone(),
        group: group.clone(),
        membership: Membership::new(settings, machine::random(), now),
        joining: Some((accepted, now)),
        patience_ms: config.client.request_timeout_ms,
        heartbeat: None,
        releasing: None,
        change: None,
        returning: None,
        commit: None,
    };
    let task = tokio::spawn(task.run());
    shared.state.lock().group.joined = Some(Joined { group, task });
    let outcome = outcome.await.unwrap_or(Err(Error::Closed));
    if outcome.is_err() {
        shared.state.lock().group.joined = None;
    }
    outcome
}

/// Leaves the group, if the consumer is in one. With automatic commits, commits what the application is done with.
pub(super) async fn leave(shared: &Shared) -> Result<(), Error> {
    let joined = shared.state.lock().group.joined.take();
    let Some(Joined { group, task }) = joined else { return Ok(()) };
    group.begin_to_leave();
    task.await.unwrap_or(Err(Error::Closed))
}

fn refused(request: &'static str, error: ApiError) -> Error {
    Error::Refused { request, node: "the group's coordinator".to_owned(), error: Box::new(error) }
}

/// Partitions as messages have them.
fn by_topic<'a>(parts: impl IntoIterator<Item = &'a Part>) -> Vec<pb::TopicPartitions> {
    let mut topics = BTreeMap::<Uuid, Vec<u32>>::new();
    for Part { topic_id, key } in parts {
        topics.entry(*topic_id).or_default().push(key.partition);
    }
    let topic = |(id, partitions)| pb::TopicPartitions { topic_id: uuid_bytes(id), topic: String::new(), partitions };
    topics.into_iter().map(topic).collect()
}

fn offset(done: &Done) -> pb::Offset {
    pb::Offset {
        topic_id: uuid_bytes(done.topic_id),
        partition: done.key.partition,
        offset: done.reached.offset,
        leader_epoch: done.reached.epoch.map_or(-1, i64::from),
        ..Default::default()
    }
}

/// The first refusal to commit, if there is one. The offsets of a deleted topic are of no use.
fn none_refused(refused: Vec<pb::RefusedPartition>) -> Result<(), ApiError> {
    let is_gone = |error: &ApiError| matches!(error.code, ErrorCode::UnknownTopic | ErrorCode::UnknownPartition);
    let mut refusals = refused.into_iter().filter_map(|refused| refused.error).map(ApiError::from);
    refusals.find(|error| !is_gone(error)).map_or(Ok(()), Err)
}

/// The answer to a heartbeat.
struct Heard {
    epoch: i32,
    interval_ms: u64,
    assignment: Option<BTreeSet<Part>>,
}

impl Heard {
    fn read(answer: pb::HeartbeatResponse) -> Result<Self, ApiError> {
        let read = |assignment: pb::Assignment| {
            let mut parts = BTreeSet::new();
            for pb::TopicPartitions { topic_id, topic, partitions } in assignment.partitions {
                let (topic_id, topic): (Uuid, Arc<str>) = (uuid("topic_id", &topic_id)?, topic.into());
                let part = |partition| Part { topic_id, key: Key { topic: topic.clone(), partition } };
                parts.extend(partitions.into_iter().map(part));
            }
            Ok::<_, ApiError>(parts)
        };
        let assignment = answer.assignment.map(read).transpose()?;
        Ok(Self { epoch: answer.member_epoch, interval_ms: answer.heartbeat_interval_ms.into(), assignment })
    }
}

impl Group {
    /// Has the task commit, leave the group, and end.
    pub(super) fn begin_to_leave(&self) {
        self.is_leaving.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Commits what the application is done with. Errors: a refusal that no retry can change, or no success within `request.timeout.ms`.
    pub(super) async fn commit(&self, shared: &Shared) -> Result<(), Error> {
        let _one_at_a_time = self.committing.lock().await;
        let (clock, config) = (shared.cluster.clock(), shared.cluster.config());
        let (begun, mut dice, mut attempt) = (clock.now(), Dice::new(machine::random()), 0);
        loop {
            let (member_epoch, done) = self.done(shared);
            let Err(error) = self.commit_these(shared, member_epoch, &done).await else { return Ok(()) };
            attempt += 1;
            if error.code.next() == Next::GiveUp {
                return Err(refused("commit", error));
            }
            match config.backoff.next(attempt, clock.now(), begun + config.request_timeout_ms, &mut dice) {
                Retry::At(at) => tokio::time::sleep_until(clock.instant(at)).await,
                Retry::Stop => {
                    let (waited_ms, last) = (clock.now() - begun, error.to_string());
                    return Err(Error::Timeout { request: "commit", waited_ms, effect: Effect::Unknown, last });
                }
            }
        }
    }

    /// What the application is done with, and an epoch in which this member had these partitions: the coordinator tells by it if another
    /// member has them since.
    fn done(&self, shared: &Shared) -> (i32, Vec<Done>) {
        let member_epoch = self.epoch.load(Ordering::Acquire);
        let state = shared.state.lock();
        (member_epoch, state.group.progress.uncommitted(&state.positions))
    }

    async fn commit_these(&self, shared: &Shared, member_epoch: i32, done: &[Done]) -> Result<(), ApiError> {
        for some in done.chunks(COMMITTED_TOGETHER) {
            let request = pb::CommitRequest {
                group: self.name.clone(),
                member_id: self.member_id.clone(),
                member_epoch,
                offsets: some.iter().map(offset).collect(),
            };
            none_refused(self.coordinator.ask(&request, Node::commit).await?.refused)?;
            shared.state.lock().group.progress.committed(some);
        }
        Ok(())
    }

    /// Commits what the application is done with as a part of its transaction, and returns it. It counts once that is committed. None: the
    /// transaction must not count, since another member may read some of its records.
    pub(super) async fn commit_in(
        &self,
        shared: &Shared,
        (transactional_id, producer): (&str, txn::Producer),
        opens: impl Fn(),
    ) -> Result<Option<Vec<Done>>, ApiError> {
        let (member_epoch, done) = self.done(shared);
        // Later it does no harm: who gets a partition waits for the outcome before it reads.
        if shared.state.lock().group.progress.is_torn() {
            return Ok(None);
        }
        if !done.is_empty() {
            opens();
        }
        for some in done.chunks(COMMITTED_TOGETHER) {
            let request = txn::CommitOffsetsRequest {
                transactional_id: transactional_id.to_owned(),
                producer: Some(producer),
                group: self.name.clone(),
                member_id: self.member_id.clone(),
                member_epoch,
                offsets: some.iter().map(offset).collect(),
            };
            none_refused(self.coordinator.ask(&request, Node::commit_offsets).await?.refused)?;
        }
        Ok(Some(done))
    }

    /// Has the task read partitions again whose records were part of a transaction that does not count.
    pub(super) fn begin_to_return(&self) {
        self.wake.notify_one();
    }

    /// Commits, unless the application does that.
    async fn commit_automatically(&self, shared: &Shared) {
        if shared.config.auto_commit
            && let Err(error) = self.commit(shared).await
        {
            tracing::warn!(target: LOG_TARGET, group = %self.name, %error, "offsets are not committed, so some records may be read again");
        }
    }

    /// How far the group got in these partitions. Leaves out topics that brokers do not know. Errors: a refusal that no retry can change.
    async fn committed(&self, shared: &Shared, mut parts: BTreeSet<Part>) -> Result<Vec<Begin>, ApiError> {
        let (clock, config) = (shared.cluster.clock(), shared.cluster.config());
        let names: BTreeSet<Arc<str>> = parts.iter().map(|part| part.key.topic.clone()).collect();
        let leaders = names.iter().map(|name| shared.cluster.topic(name, config.request_timeout_ms));
        let known = join_all(leaders).await;
        let known: BTreeSet<&Arc<str>> =
            names.iter().zip(known).filter(|(_, topic)| topic.is_ok()).map(|(name, _)| name).collect();
        parts.retain(|part| known.contains(&part.key.topic));
        if parts.is_empty() {
            return Ok(Vec::new());
        }
        let request = pb::FetchCommittedRequest { group: self.name.clone(), partitions: by_topic(&parts) };
        let (mut dice, mut attempt) = (Dice::new(machine::random()), 0);
        let mut reported_at = clock.now() + COMMITTED_REPORTED_MS;
        let answer = loop {
            match self.coordinator.ask(&request, Node::fetch_committed).await {
                Ok(answer) => break answer,
                Err(error) if error.code.next() == Next::GiveUp => return Err(error),
                Err(error) => {
                    if clock.now() >= reported_at {
                        reported_at = u64::MAX;
                        tracing::warn!(target: LOG_TARGET, group = %self.name, %error, "still waiting for the group's committed offsets");
                    }
                    attempt += 1;
                    let pause = config.backoff.pause(attempt, &mut dice);
                    tokio::time::sleep_until(clock.instant(clock.now() + pause)).await;
                }
            }
        };
        let mut found = BTreeMap::new();
        for offset in answer.offsets {
            let reached = Reached { offset: offset.offset, epoch: u32::try_from(offset.leader_epoch).ok() };
            found.insert((uuid("topic_id", &offset.topic_id)?, offset.partition), reached);
        }
        let begin = |part: Part| {
            let reached = found.get(&(part.topic_id, part.key.partition)).copied();
            (part, reached)
        };
        Ok(parts.into_iter().map(begin).collect())
    }

    fn heartbeat(&self, config: &ConsumerConfig, heartbeat: &Heartbeat) -> pb::HeartbeatRequest {
        let wanted = || match &self.topics {
            Topics::Named(names) => pb::WantedTopics { names: names.clone(), pattern: String::new() },
            Topics::Matching(pattern) => pb::WantedTopics { names: Vec::new(), pattern: pattern.clone() },
        };
        pb::HeartbeatRequest {
            group: self.name.clone(),
            member_id: self.member_id.clone(),
            member_epoch: heartbeat.epoch,
            instance_id: self.instance_id.clone(),
            client_id: config.client.client_id.clone(),
            rebalance_timeout_ms: u32::try_from(config.max_poll_interval_ms).unwrap_or(u32::MAX),
            topics: heartbeat.is_full.then(wanted),
            owned: by_topic(&heartbeat.owned),
            ..Default::default()
        }
    }

    /// How the member leaves when the application ends.
    fn farewell(&self) -> i32 {
        if self.instance_id.is_empty() { LEAVES } else { WILL_BE_BACK }
    }

    /// Tells the group that the member is gone. If that fails, the group finds out after the session timeout.
    async fn say_goodbye(&self, member_epoch: i32) {
        let request = pb::HeartbeatRequest {
            group: self.name.clone(),
            member_id: self.member_id.clone(),
            member_epoch,
            instance_id: self.instance_id.clone(),
            ..Default::default()
        };
        if let Err(error) = self.coordinator.ask(&request, Node::heartbeat).await {
            tracing::debug!(target: LOG_TARGET, group = %self.name, %error, "the group does not know yet that a member has left");
        }
    }

    async fn depart(&self, shared: &Shared, member_epoch: i32) -> Result<(), Error> {
        let committed = if shared.config.auto_commit { self.commit(shared).await } else { Ok(()) };
        self.say_goodbye(member_epoch).await;
        committed
    }
}

/// A partition to read, and how far the group got there if it has committed that.
type Begin = (Part, Option<Reached>);

/// A change of partitions that is complete.
enum Changed {
    Released(BTreeSet<Part>),
    Taken(Vec<Begin>),
    Left,
}

/// Does what the membership decides.
struct Task {
    shared: Arc<Shared>,
    group: Arc<Group>,
    membership: Membership,
    /// Who waits for the first answer, and since when.
    joining: Option<(oneshot::Sender<Result<(), Error>>, Millis)>,
    /// How long that may take, ms.
    patience_ms: u64,
    heartbeat: Option<BoxFuture<'static, Result<Heard, ApiError>>>,
    /// Partitions that are to be released once the application is done with their last record.
    releasing: Option<BTreeSet<Part>>,
    change: Option<BoxFuture<'static, Result<Changed, ApiError>>>,
    /// Finds out from where on to read partitions again.
    returning: Option<BoxFuture<'static, Result<Vec<Begin>, ApiError>>>,
    commit: Option<BoxFuture<'static, ()>>,
}

impl Task {
    /// Runs until the application leaves the group, or the coordinator refuses the member for good.
    async fn run(mut self) -> Result<(), Error> {
        let clock = self.shared.cluster.clock();
        loop {
            let now = clock.now();
            self.observe(now);
            while let Some(action) = self.membership.act(now) {
                self.carry_out(action);
            }
            self.release();
            self.begin_returning();
            let next = self.membership.next_event().clamp(now + 1, now + IDLE_MS);
            let outcome = tokio::select! {
                heard = finished(&mut self.heartbeat) => {
                    self.heartbeat = None;
                    self.heard(heard)
                }
                changed = finished(&mut self.change) => {
                    self.change = None;
                    changed.map(|changed| self.changed(changed)).map_err(|error| refused("read committed offsets", error))
                }
                found = finished(&mut self.returning) => {
                    self.returning = None;
                    found.map(|found| self.returned(found)).map_err(|error| refused("read committed offsets", error))
                }
                () = finished(&mut self.commit) => {
                    self.commit = None;
                    Ok(())
                }
                () = self.group.wake.notified() => Ok(()),
                () = tokio::time::sleep_until(clock.instant(next)) => Ok(()),
            };
            if let Err(error) = outcome {
                return self.end(error).await;
            }
            if self.group.is_leaving.load(Ordering::Acquire) {
                (self.heartbeat, self.change, self.returning, self.commit) = (None, None, None, None);
                let committed = self.group.depart(&self.shared, self.group.farewell()).await;
                self.forget_partitions();
                return committed;
            }
        }
    }

    fn observe(&mut self, now: Millis) {
        let mut state = self.shared.state.lock();
        let progress = &mut state.group.progress;
        self.membership.observe(now, progress.in_hand());
        if self.membership.is_out() {
            progress.watch_hand();
        }
    }

    fn carry_out(&mut self, action: Action) {
        let (shared, group) = (self.shared.clone(), self.group.clone());
        match action {
            Action::Heartbeat(heartbeat) => {
                let request = group.heartbeat(&shared.config, &heartbeat);
                let ask = async move { Heard::read(group.coordinator.ask(&request, Node::heartbeat).await?) };
                self.heartbeat = Some(Box::pin(ask));
            }
            Action::Release(parts) => {
                self.stop_reading(parts.iter().map(|part| &part.key));
                self.releasing = Some(parts);
            }
            Action::Take(parts) => {
                let take = async move { group.committed(&shared, parts).await.map(Changed::Taken) };
                self.change = Some(Box::pin(take));
            }
            Action::Commit if self.commit.is_none() => {
                self.commit = Some(Box::pin(async move { group.commit_automatically(&shared).await }));
            }
            Action::Commit => {}
            Action::Lose => {
                tracing::warn!(target: LOG_TARGET, group = %group.name, "the group has given up on this member, which joins it again");
                (self.change, self.returning, self.releasing) = (None, None, None);
                self.forget_partitions();
            }
            Action::Leave => {
                let limit_ms = shared.config.max_poll_interval_ms;
                tracing::warn!(target: LOG_TARGET, group = %group.name, limit_ms, "a record takes the application too long; others get its partitions");
                (self.heartbeat, self.releasing, self.returning, self.commit) = (None, None, None, None);
                let keys = shared.state.lock().group.progress.keys();
                self.stop_reading(keys.iter());
                let leave = async move {
                    // Others are to get the partitions at once, even if the member has an instance id.
                    group.depart(&shared, LEAVES).await.ok();
                    Ok::<_, ApiError>(Changed::Left)
                };
                self.change = Some(Box::pin(leave));
            }
        }
    }

    /// The application gets nothing more from these partitions.
    fn stop_reading<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let mut state = self.shared.state.lock();
        keys.for_each(|key| state.positions.stop(key));
    }

    /// Commits partitions that are given up, once the application is done with their last record.
    fn release(&mut self) {
        let Some(parts) = self.releasing.take() else { return };
        let is_busy = {
            let mut state = self.shared.state.lock();
            let progress = &mut state.group.progress;
            let is_busy = progress.in_hand().is_some_and(|(key, _)| parts.iter().any(|part| part.key == *key));
            if is_busy {
                progress.watch_hand();
            }
            is_busy
        };
        if is_busy {
            self.releasing = Some(parts);
            return;
        }
        let (shared, group) = (self.shared.clone(), self.group.clone());
        self.change = Some(Box::pin(async move {
            group.commit_automatically(&shared).await;
            Ok::<_, ApiError>(Changed::Released(parts))
        }));
    }

    /// Looks up where partitions go on that have to be read again. While the transaction may still count, the coordinator does not tell.
    fn begin_returning(&mut self) {
        let parts: BTreeSet<Part> = {
            let state = self.shared.state.lock();
            let returning = state.group.progress.returning().into_iter();
            returning.map(|returning| Part { topic_id: returning.topic_id, key: returning.key }).collect()
        };
        if self.returning.is_some() || parts.is_empty() {
            return;
        }
        let (shared, group) = (self.shared.clone(), self.group.clone());
        self.returning = Some(Box::pin(async move { group.committed(&shared, parts).await }));
    }

    /// Reads these partitions again, unless they were given up meanwhile.
    fn returned(&mut self, found: Vec<Begin>) {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        let first: BTreeMap<Key, u64> =
            state.group.progress.returning().into_iter().map(|returning| (returning.key, returning.first)).collect();
        for (Part { topic_id, key }, reached) in found {
            let Some(first) = first.get(&key) else { continue };
            state.positions.resume(key.clone(), reached.unwrap_or(Reached { offset: *first, epoch: None }));
            state.group.progress.begin(key, topic_id, reached.map(|reached| reached.offset));
        }
        self.shared.wake.notify_one();
    }

    fn changed(&mut self, changed: Changed) {
        match changed {
            Changed::Released(parts) => {
                let mut state = self.shared.state.lock();
                for part in &parts {
                    state.positions.remove(&part.key);
                    state.group.progress.end(&part.key);
                }
                drop(state);
                tracing::info!(target: LOG_TARGET, group = %self.group.name, partitions = parts.len(), "gave up partitions");
                self.membership.released(self.shared.cluster.clock().now(), &parts);
            }
            Changed::Taken(begins) => {
                let start = if self.shared.config.begins_at_end { Start::Latest } else { Start::Earliest };
                let mut state = self.shared.state.lock();
                for (Part { topic_id, key }, reached) in &begins {
                    match reached {
                        Some(reached) => state.positions.resume(key.clone(), *reached),
                        None => state.positions.seek(key.clone(), start),
                    }
                    state.group.progress.begin(key.clone(), *topic_id, reached.map(|reached| reached.offset));
                }
                drop(state);
                self.shared.wake.notify_one();
                tracing::info!(target: LOG_TARGET, group = %self.group.name, partitions = begins.len(), "took partitions");
                self.membership.taken(begins.into_iter().map(|(part, _)| part).collect());
            }
            Changed::Left => {
                self.forget_partitions();
                self.membership.left();
            }
        }
    }

    /// Takes note of the answer to a heartbeat. Errors: the membership cannot go on.
    fn heard(&mut self, heard: Result<Heard, ApiError>) -> Result<(), Error> {
        let now = self.shared.cluster.clock().now();
        let error = match heard {
            Ok(Heard { epoch, interval_ms, assignment }) => {
                self.group.epoch.store(epoch, Ordering::Release);
                self.membership.answered(now, epoch, interval_ms, assignment);
                if let Some((accepted, _)) = self.joining.take() {
                    accepted.send(Ok(())).ok();
                }
                return Ok(());
            }
            Err(error) => error,
        };
        tracing::debug!(target: LOG_TARGET, group = %self.group.name, %error, "a heartbeat failed");
        let lacks_id = error.code == ErrorCode::InstanceInUse;
        // Another process has taken the place of a member that was in the group.
        let is_replaced = lacks_id && self.joining.is_none();
        if !self.membership.failed(now, &error) || is_replaced {
            return Err(refused("take part in the group", error));
        }
        if lacks_id {
            // Also if the next attempt fails for another reason.
            self.patience_ms = self.patience_ms.max(INSTANCE_PATIENCE_MS);
        }
        let waited_ms = self.joining.as_ref().map_or(0, |(_, since)| now - since);
        if waited_ms >= self.patience_ms {
            let last = error.to_string();
            return Err(Error::Timeout { request: "join the group", waited_ms, effect: Effect::Unknown, last });
        }
        Ok(())
    }

    /// The membership is over. Whoever waits for it hears why, or else the application with its next record.
    async fn end(mut self, error: Error) -> Result<(), Error> {
        self.forget_partitions();
        match self.joining.take() {
            Some((accepted, _)) => drop(accepted.send(Err(error))),
            None => {
                let mut state = self.shared.state.lock();
                state.group.failure = Some(error);
                let waker = state.waker.take();
                drop(state);
                waker.into_iter().for_each(Waker::wake);
            }
        }
        self.group.say_goodbye(self.group.farewell()).await;
        Ok(())
    }

    fn forget_partitions(&self) {
        let mut state = self.shared.state.lock();
        for key in state.group.progress.keys() {
            state.positions.remove(&key);
            state.group.progress.end(&key);
        }
    }
}

/// The output of a future that may be there. Without one it never comes.
async fn finished<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
