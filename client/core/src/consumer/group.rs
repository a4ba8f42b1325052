//! Consumes as a member of a group. A background task carries out what `membership` decides: it sends heartbeats, takes and
//! releases partitions, and commits the offsets that `progress` reports as processed. This file also has the state that the task
//! shares with the consumer.

mod late_offsets;

use super::fetcher::ConsumerInner;
use super::membership::{Action, AssignedPartition, Heartbeat, Membership, Settings};
use super::positions::{Key, Reached};
use super::progress::{OffsetToCommit, Progress};
use super::record::{ConsumerRecord, Start};
use crate::config::ConsumerConfig;
use crate::coordinator::Coordinator;
use crate::error::{Effect, Error};
use crate::limits::{COMMITTED_REPORTED_MS, COMMITTED_TOGETHER, IDLE_MS, INSTANCE_PATIENCE_MS, POLL_PAUSE_MS};
use crate::nodes::Node;
use crate::retry::{Dice, Retry};
use crate::routes::ClusterNo;
use futures_util::future::{BoxFuture, join_all};
use late_offsets::LateOffsets;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use protocol::rpc::convert::{uuid, uuid_bytes};
use protocol::rpc::pb::groups::v1 as pb;
use protocol::rpc::pb::txn::v1 as txn;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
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

impl Topics {
    fn names(&self) -> &[String] {
        match self {
            Self::Named(names) => names,
            Self::Matching(_) => &[],
        }
    }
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

/// The member epoch of a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;

/// The member epoch with which a static member leaves temporarily. It keeps its assignment until its session expires.
const STATIC_LEAVE_EPOCH: i32 = -2;

/// What a consumer knows about its group.
#[derive(Default)]
pub(super) struct GroupState {
    pub(super) progress: Progress,
    joined: Option<Joined>,
    /// The error that ended the membership, until it is returned to the application.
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

    /// Whether this error can be hidden from the application: a topic was deleted or replaced, and the coordinator will send a new
    /// assignment.
    pub(super) fn is_handled(&self, error: &Error) -> bool {
        let is_gone = matches!(error.code(), Some(ErrorCode::UnknownTopic | ErrorCode::UnknownPartition));
        self.joined.is_some() && (is_gone || matches!(error, Error::TopicReplaced { .. }))
    }

    /// Takes the error that ended the membership, so that it is reported once.
    pub(super) fn take_failure(&mut self) -> Option<Error> {
        self.failure.take()
    }

    /// Wakes the task, so that it rewinds the input of an aborted transaction.
    pub(super) fn request_rewind(&self) {
        if let Some(joined) = &self.joined {
            joined.group.wake.notify_one();
        }
    }

    /// Records that the application received this record, or (`None`) is waiting for one.
    pub(super) fn delivered(&mut self, record: Option<&ConsumerRecord>) {
        let Some(joined) = &self.joined else { return };
        let key = |record: &ConsumerRecord| Key { topic: record.topic.clone(), partition: record.partition };
        if self.progress.delivered(record.map(|record| (key(record), record.offset))) {
            joined.group.wake.notify_one();
        }
    }
}

/// The state of a membership that its task and the application's calls share.
#[derive(Debug)]
pub(super) struct Group {
    name: String,
    topics: Topics,
    member_id: String,
    /// Empty unless this is a static member.
    instance_id: String,
    coordinator: Coordinator,
    /// The member epoch from the last heartbeat response. Commits carry it.
    epoch: AtomicI32,
    /// Held during a commit, so that an earlier one never replaces a later one.
    committing: tokio::sync::Mutex<()>,
    /// The number of the next commit request. By it, the coordinator recognises one that comes late.
    sequence: AtomicU64,
    late_offsets: LateOffsets,
    /// Wakes the task: the application is done with a record, or leaves the group.
    wake: Notify,
    is_leaving: AtomicBool,
}

/// Joins a group, and returns when the coordinator has accepted the member. Errors: a permanent refusal, or no success within
/// `request.timeout.ms`. If another member has the instance id, it tries for at least [`INSTANCE_PATIENCE_MS`].
pub(super) async fn join(shared: &Arc<ConsumerInner>, topics: Topics, name: &str) -> Result<(), Error> {
    let config = &shared.config;
    shared.cluster.refuse_namesakes(topics.names()).await?;
    shared.cluster.edit_routes(|routes| routes.group_topics = topics.names().iter().cloned().collect());
    let group = Arc::new(Group {
        name: name.to_owned(),
        topics,
        member_id: machine::uuid_v4().to_string(),
        instance_id: config.group_instance_id.clone(),
        coordinator: Coordinator::new(shared.cluster.clone()),
        epoch: AtomicI32::new(0),
        committing: tokio::sync::Mutex::default(),
        sequence: AtomicU64::new(1),
        late_offsets: LateOffsets::default(),
        wake: Notify::new(),
        is_leaving: AtomicBool::new(false),
    });
    let settings = Settings {
        max_poll_interval_ms: config.max_poll_interval_ms,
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
        join_timeout_ms: config.client.request_timeout_ms,
        heartbeat: None,
        releasing: None,
        change: None,
        rewinding: None,
        rewind_number: 0,
        commit: None,
        looked_up_in: 0,
    };
    shared.state.lock().group.progress.forget_removal();
    let task = tokio::spawn(task.run());
    shared.state.lock().group.joined = Some(Joined { group, task });
    let outcome = outcome.await.unwrap_or(Err(Error::Closed));
    if outcome.is_err() {
        shared.state.lock().group.joined = None;
    }
    outcome
}

/// Leaves the group, if the consumer is in one. With automatic commits, commits what the application is done with.
pub(super) async fn leave(shared: &ConsumerInner) -> Result<(), Error> {
    let joined = shared.state.lock().group.joined.take();
    let Some(Joined { group, task }) = joined else { return Ok(()) };
    group.request_leave();
    task.await.unwrap_or(Err(Error::Closed))
}

fn refused(request: &'static str, error: ApiError) -> Error {
    Error::Refused { request, node: "the group's coordinator".to_owned(), error: Box::new(error) }
}

/// The error of a commit that comes too late. It has the code with which the coordinator would refuse it.
pub(super) fn removed() -> Error {
    let text = "the member was removed from the group before its records were committed, so they are read again";
    refused("commit", ApiError::new(ErrorCode::UnknownMember, text))
}

/// Groups partitions by topic, as requests list them.
fn by_topic<'a>(parts: impl IntoIterator<Item = &'a AssignedPartition>) -> Vec<pb::TopicPartitions> {
    let mut topics = BTreeMap::<Uuid, Vec<u32>>::new();
    for AssignedPartition { topic_id, key } in parts {
        topics.entry(*topic_id).or_default().push(key.partition);
    }
    let topic = |(id, partitions)| pb::TopicPartitions { topic_id: uuid_bytes(id), topic: String::new(), partitions };
    topics.into_iter().map(topic).collect()
}

fn offset(done: &OffsetToCommit) -> pb::Offset {
    pb::Offset {
        topic_id: uuid_bytes(done.topic_id),
        partition: done.key.partition,
        offset: done.reached.offset,
        leader_epoch: done.reached.epoch.map_or(-1, i64::from),
        ..Default::default()
    }
}

/// Fails with the first partition whose commit was refused, unless its topic was deleted. Returns whether there is such a topic.
fn first_refusal(refused: Vec<pb::RefusedPartition>) -> Result<bool, ApiError> {
    let is_gone = |error: &ApiError| matches!(error.code, ErrorCode::UnknownTopic | ErrorCode::UnknownPartition);
    let mut refusals = refused.into_iter().filter_map(|refused| refused.error).map(ApiError::from);
    refusals.try_fold(false, |_, error| if is_gone(&error) { Ok(true) } else { Err(error) })
}

struct HeartbeatResponse {
    epoch: i32,
    interval_ms: u64,
    assignment: Option<BTreeSet<AssignedPartition>>,
}

impl HeartbeatResponse {
    fn read(answer: pb::HeartbeatResponse) -> Result<Self, ApiError> {
        let read = |assignment: pb::Assignment| {
            let mut parts = BTreeSet::new();
            for pb::TopicPartitions { topic_id, topic, partitions } in assignment.partitions {
                let (topic_id, topic): (Uuid, Arc<str>) = (uuid("topic_id", &topic_id)?, topic.into());
                let part = |partition| AssignedPartition { topic_id, key: Key { topic: topic.clone(), partition } };
                parts.extend(partitions.into_iter().map(part));
            }
            Ok::<_, ApiError>(parts)
        };
        let assignment = answer.assignment.map(read).transpose()?;
        Ok(Self { epoch: answer.member_epoch, interval_ms: answer.heartbeat_interval_ms.into(), assignment })
    }
}

impl Group {
    /// Tells the task to commit, leave the group, and end.
    pub(super) fn request_leave(&self) {
        self.is_leaving.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Commits what the application is done with. Errors: a refusal that no retry can change, or no success within `request.timeout.ms`.
    pub(super) async fn commit(&self, shared: &ConsumerInner) -> Result<(), Error> {
        let _one_at_a_time = self.committing.lock().await;
        let (clock, config) = (shared.cluster.clock(), shared.cluster.config());
        let (begun, mut dice, mut attempt) = (clock.now(), Dice::new(machine::random()), 0);
        loop {
            let (member_epoch, done) = self.uncommitted(shared);
            let Err(error) = self.commit_offsets(shared, member_epoch, &done).await else { return Ok(()) };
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

    /// The offsets to commit, and a member epoch in which this member owned their partitions. The coordinator uses the epoch to
    /// reject the commit if a partition has been reassigned since.
    fn uncommitted(&self, shared: &ConsumerInner) -> (i32, Vec<OffsetToCommit>) {
        let member_epoch = self.epoch.load(Ordering::Acquire);
        let state = shared.state.lock();
        (member_epoch, state.group.progress.uncommitted(&state.positions))
    }

    async fn commit_offsets(
        &self,
        shared: &ConsumerInner,
        member_epoch: i32,
        done: &[OffsetToCommit],
    ) -> Result<(), ApiError> {
        for some in done.chunks(COMMITTED_TOGETHER) {
            self.rule_out_late_offsets(some, None).await?;
            let request = pb::CommitRequest {
                group: self.name.clone(),
                member_id: self.member_id.clone(),
                member_epoch,
                offsets: some.iter().map(offset).collect(),
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            };
            first_refusal(self.coordinator.ask(&request, Node::commit).await?.refused)?;
            shared.state.lock().group.progress.committed(some);
        }
        Ok(())
    }

    /// Adds the offsets of the processed records to a transaction, and returns them. They take effect when it commits. The inner
    /// error says why the transaction must be aborted: some of its input would count twice.
    pub(super) async fn commit_in(
        &self,
        shared: &ConsumerInner,
        (transactional_id, producer): (&str, txn::Producer),
        mark_open: impl Fn(),
    ) -> Result<Result<Vec<OffsetToCommit>, Error>, ApiError> {
        if self.is_input_committed(shared).await? {
            return Ok(Err(Error::InputCommitted));
        }
        let member_epoch = self.epoch.load(Ordering::Acquire);
        let replays = {
            let state = shared.state.lock();
            state.group.progress.replays(&state.positions)
        };
        self.commit_offsets(shared, member_epoch, &replays).await?;
        let (member_epoch, done) = self.uncommitted(shared);
        // Losing a partition after this check is harmless: its new owner waits for the transaction's outcome before it reads.
        if shared.state.lock().group.progress.has_lost_input() {
            return Ok(Err(Error::InputLost));
        }
        if !done.is_empty() {
            mark_open();
        }
        for some in done.chunks(COMMITTED_TOGETHER) {
            self.rule_out_late_offsets(some, Some(producer)).await?;
            let request = txn::CommitOffsetsRequest {
                transactional_id: transactional_id.to_owned(),
                producer: Some(producer),
                group: self.name.clone(),
                member_id: self.member_id.clone(),
                member_epoch,
                offsets: some.iter().map(offset).collect(),
                sequence: self.sequence.fetch_add(1, Ordering::Relaxed),
            };
            let answer = self.coordinator.ask(&request, Node::commit_offsets).await;
            let answer = answer.inspect_err(|_| self.late_offsets.add(some, producer))?;
            // A deleted topic can be restored. Without their offsets, its records would then be processed a second time.
            if first_refusal(answer.refused)? {
                return Ok(Err(Error::InputLost));
            }
        }
        shared.state.lock().group.progress.offer(&done);
        Ok(Ok(done))
    }

    /// Whether a transaction with an unknown outcome has committed the records that the application retries.
    async fn is_input_committed(&self, shared: &ConsumerInner) -> Result<bool, ApiError> {
        let parts = shared.state.lock().group.progress.in_doubt();
        if parts.is_empty() {
            return Ok(false);
        }
        let request = pb::FetchCommittedRequest { group: self.name.clone(), partitions: by_topic(&parts) };
        let answer = self.coordinator.ask(&request, Node::fetch_committed).await?;
        let found = starting_points(parts, answer)?;
        let mut state = shared.state.lock();
        Ok(found.into_iter().any(|(part, reached)| state.group.progress.resolve(&part.key, reached)))
    }

    /// Commits if `enable.auto.commit` is set, and logs a failure.
    async fn commit_automatically(&self, shared: &ConsumerInner) {
        if shared.config.auto_commit
            && let Err(error) = self.commit(shared).await
        {
            tracing::warn!(target: LOG_TARGET, group = %self.name, %error, "offsets are not committed, so some records may be read again");
        }
    }

    /// Fetches the group's committed offsets for these partitions. Topics that the brokers do not know are left out. It retries
    /// until it succeeds or is refused permanently.
    async fn committed(
        &self,
        shared: &ConsumerInner,
        mut parts: BTreeSet<AssignedPartition>,
    ) -> Result<Vec<StartingPoint>, ApiError> {
        let (clock, config) = (shared.cluster.clock(), shared.cluster.config());
        let names: BTreeSet<Arc<str>> = parts.iter().map(|part| part.key.topic.clone()).collect();
        shared.cluster.edit_routes(|routes| routes.group_topics.extend(names.iter().map(|name| name.to_string())));
        let leaders = names.iter().map(|name| shared.cluster.topic(name, config.request_timeout_ms));
        let known = join_all(leaders).await;
        if shared.cluster.routes().check_group(&self.name).is_err() {
            // The offsets here may be those of a namesake. The next heartbeat reports it.
            tokio::time::sleep_until(clock.instant(clock.now() + POLL_PAUSE_MS)).await;
            return Ok(Vec::new());
        }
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
        starting_points(parts, answer)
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

    /// The member epoch to send when the application closes the consumer.
    fn leave_epoch(&self) -> i32 {
        if self.instance_id.is_empty() { LEAVE_EPOCH } else { STATIC_LEAVE_EPOCH }
    }

    /// Tells the group that the member is gone. If that fails, the group finds out after the session timeout.
    async fn send_leave(&self, member_epoch: i32) {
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

    async fn commit_and_leave(&self, shared: &ConsumerInner, member_epoch: i32) -> Result<(), Error> {
        let committed = if shared.config.auto_commit { self.commit(shared).await } else { Ok(()) };
        self.send_leave(member_epoch).await;
        committed
    }
}

/// A partition to read, and the group's committed position in it if there is one.
type StartingPoint = (AssignedPartition, Option<Reached>);

fn starting_points(
    parts: BTreeSet<AssignedPartition>,
    answer: pb::FetchCommittedResponse,
) -> Result<Vec<StartingPoint>, ApiError> {
    let mut found = BTreeMap::new();
    for offset in answer.offsets {
        let reached = Reached { offset: offset.offset, epoch: u32::try_from(offset.leader_epoch).ok() };
        found.insert((uuid("topic_id", &offset.topic_id)?, offset.partition), reached);
    }
    let begin = |part: AssignedPartition| {
        let reached = found.get(&(part.topic_id, part.key.partition)).copied();
        (part, reached)
    };
    Ok(parts.into_iter().map(begin).collect())
}

/// A change of partitions that is complete.
enum Changed {
    Released(BTreeSet<AssignedPartition>),
    Taken(Vec<StartingPoint>),
    Left,
}

/// Carries out the actions that [`Membership`] decides on.
struct Task {
    shared: Arc<ConsumerInner>,
    group: Arc<Group>,
    membership: Membership,
    /// Until the first heartbeat response: the channel to the waiting [`join`] call, and when it began.
    joining: Option<(oneshot::Sender<Result<(), Error>>, Millis)>,
    join_timeout_ms: u64,
    heartbeat: Option<BoxFuture<'static, Result<HeartbeatResponse, ApiError>>>,
    /// Partitions that are to be released once the application is done with their last record.
    releasing: Option<BTreeSet<AssignedPartition>>,
    change: Option<BoxFuture<'static, Result<Changed, ApiError>>>,
    /// Fetches the committed offsets of the partitions that are being rewound.
    rewinding: Option<BoxFuture<'static, Result<Vec<StartingPoint>, ApiError>>>,
    /// The latest rewind when that fetch began.
    rewind_number: u64,
    commit: Option<BoxFuture<'static, ()>>,
    /// The cluster in which the group was when its topics were last looked up.
    looked_up_in: ClusterNo,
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
            self.begin_rewinding();
            let next = self.membership.next_event().clamp(now + 1, now + IDLE_MS);
            let outcome = tokio::select! {
                response = finished(&mut self.heartbeat) => {
                    self.heartbeat = None;
                    self.on_heartbeat_response(response)
                }
                changed = finished(&mut self.change) => {
                    self.change = None;
                    changed.map(|changed| self.changed(changed)).map_err(|error| refused("read committed offsets", error))
                }
                found = finished(&mut self.rewinding) => {
                    self.rewinding = None;
                    found.map(|found| self.rewind(found)).map_err(|error| refused("read committed offsets", error))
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
                (self.heartbeat, self.change, self.rewinding, self.commit) = (None, None, None, None);
                let committed = self.group.commit_and_leave(&self.shared, self.group.leave_epoch()).await;
                self.give_up_partitions();
                return committed;
            }
        }
    }

    fn observe(&mut self, now: Millis) {
        let mut state = self.shared.state.lock();
        let progress = &mut state.group.progress;
        self.membership.observe(now, progress.unprocessed());
        if self.membership.is_out() {
            progress.request_wakeup();
        }
    }

    fn carry_out(&mut self, action: Action) {
        let (shared, group) = (self.shared.clone(), self.group.clone());
        match action {
            Action::Heartbeat(heartbeat) => {
                let request = group.heartbeat(&shared.config, &heartbeat);
                let ask =
                    async move { HeartbeatResponse::read(group.coordinator.ask(&request, Node::heartbeat).await?) };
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
                (self.change, self.rewinding, self.releasing) = (None, None, None);
                self.forget_partitions();
            }
            Action::Leave => {
                let limit_ms = shared.config.max_poll_interval_ms;
                tracing::warn!(target: LOG_TARGET, group = %group.name, limit_ms, "a record takes the application too long; others get its partitions");
                (self.heartbeat, self.releasing, self.rewinding, self.commit) = (None, None, None, None);
                let keys = shared.state.lock().group.progress.keys();
                self.stop_reading(keys.iter());
                let leave = async move {
                    // Others are to get the partitions at once, even if the member has an instance id.
                    group.commit_and_leave(&shared, LEAVE_EPOCH).await.ok();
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
            let is_busy = progress.in_progress().is_some_and(|(key, _)| parts.iter().any(|part| part.key == *key));
            if is_busy {
                progress.request_wakeup();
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

    /// Starts fetching the committed offsets of the partitions to rewind. The coordinator withholds them until the transaction's
    /// outcome is decided.
    fn begin_rewinding(&mut self) {
        let (number, parts) = self.shared.state.lock().group.progress.rewinding();
        if self.rewinding.is_some() || parts.is_empty() {
            return;
        }
        let (shared, group) = (self.shared.clone(), self.group.clone());
        self.rewind_number = number;
        self.rewinding = Some(Box::pin(async move { group.committed(&shared, parts).await }));
    }

    /// Rewinds these partitions, unless they were released or moved in the meantime.
    fn rewind(&mut self, found: Vec<StartingPoint>) {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        for (AssignedPartition { key, .. }, committed) in found {
            if let Some(reached) = state.group.progress.rewind(self.rewind_number, &key, committed) {
                state.positions.resume(key, reached);
            }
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
                for (AssignedPartition { topic_id, key }, reached) in &begins {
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

    /// Fails if a link has taken the group away from some of its topics. Its coordinator would leave them out without a word.
    fn check_clusters(&mut self) -> Result<(), Error> {
        let routes = self.shared.cluster.routes();
        if std::mem::replace(&mut self.looked_up_in, routes.main()) != routes.main() {
            // The next check then also covers the topics that this member was never assigned.
            let (cluster, group) = (self.shared.cluster.clone(), self.group.clone());
            tokio::spawn(async move {
                let within_ms = cluster.config().request_timeout_ms;
                join_all(group.topics.names().iter().map(|name| cluster.topic(name, within_ms))).await;
            });
        }
        routes.check_group(&self.group.name)
    }

    /// Fails if the membership cannot continue.
    fn on_heartbeat_response(&mut self, response: Result<HeartbeatResponse, ApiError>) -> Result<(), Error> {
        let now = self.shared.cluster.clock().now();
        let error = match response {
            Ok(HeartbeatResponse { epoch, interval_ms, assignment }) => {
                self.check_clusters()?;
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
        let instance_id_in_use = error.code == ErrorCode::InstanceInUse;
        // Another process has taken the place of a member that was in the group.
        let is_replaced = instance_id_in_use && self.joining.is_none();
        if !self.membership.failed(now, &error) || is_replaced {
            return Err(refused("take part in the group", error));
        }
        if instance_id_in_use {
            // The longer timeout stays in force even if the next attempt fails for another reason.
            self.join_timeout_ms = self.join_timeout_ms.max(INSTANCE_PATIENCE_MS);
        }
        let waited_ms = self.joining.as_ref().map_or(0, |(_, since)| now - since);
        if waited_ms >= self.join_timeout_ms {
            let last = error.to_string();
            return Err(Error::Timeout { request: "join the group", waited_ms, effect: Effect::Unknown, last });
        }
        Ok(())
    }

    /// Ends the membership with an error. A pending [`join`] returns it; otherwise the application gets it instead of its next
    /// record.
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
        self.group.send_leave(self.group.leave_epoch()).await;
        Ok(())
    }

    /// Drops the partitions of a member that leaves because the application says so.
    fn give_up_partitions(&self) {
        let mut state = self.shared.state.lock();
        for key in state.group.progress.keys() {
            state.positions.remove(&key);
            state.group.progress.end(&key);
        }
    }

    /// Drops the partitions of a member that was removed, which its next commit reports.
    fn forget_partitions(&self) {
        let mut state = self.shared.state.lock();
        let state = &mut *state;
        state.group.progress.end_all(&mut state.positions);
    }
}

/// Awaits the future, or waits forever if there is none.
async fn finished<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
