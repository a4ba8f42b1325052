//! Consumes as a member of a group: the state that the member's background `task` shares with the consumer, and the requests with which
//! both commit and fetch offsets. It decides nothing: `membership` says what the member does, and `progress` what is processed.

mod late_offsets;
mod task;

use super::fetcher::{ConsumerInner, State};
use super::membership::{AssignedPartition, Heartbeat};
use super::positions::{Key, Reached};
use super::progress::{Awaited, OffsetToCommit, Progress};
use super::record::ConsumerRecord;
use crate::config::ConsumerConfig;
use crate::coordinator::Coordinator;
use crate::error::{Effect, Error};
use crate::limits::{COMMITTED_REPORTED_MS, COMMITTED_TOGETHER, POLL_PAUSE_MS};
use crate::nodes::Node;
use crate::retry::{Dice, Retry};
use futures_util::future::join_all;
use late_offsets::LateOffsets;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::rpc::convert::{uuid, uuid_bytes};
use protocol::rpc::pb::groups::v1 as pb;
use protocol::rpc::pb::txn::v1 as txn;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::task::Waker;
use std::time::Duration;
use tokio::sync::Notify;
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

    /// Whether nothing remains to be read without these topics.
    fn are_all_in(&self, topics: &BTreeSet<String>) -> bool {
        matches!(self, Self::Named(names) if names.iter().all(|name| topics.contains(name)))
    }

    /// The subscription without these topics, unless it would be empty. A pattern cannot leave any out.
    fn without(&self, left_out: &BTreeSet<String>) -> pb::WantedTopics {
        match self {
            Self::Named(names) => {
                let mut names = names.clone();
                if !self.are_all_in(left_out) {
                    names.retain(|name| !left_out.contains(name));
                }
                pb::WantedTopics { names, pattern: String::new() }
            }
            Self::Matching(pattern) => pb::WantedTopics { names: Vec::new(), pattern: pattern.clone() },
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
    /// The task of the previous group, until it is known to have ended. The lock is held while the consumer leaves or joins a group.
    leaving: Arc<tokio::sync::Mutex<Option<MemberTask>>>,
    /// The error that ended the membership, until it is returned to the application.
    failure: Option<Error>,
    /// The error that names the topics which the member goes on without, until it is returned to the application.
    left_behind: Option<Error>,
    /// The partitions that were given up with an uncommitted seek, each with the cause, until the application is told.
    lost_seeks: BTreeMap<Key, String>,
}

type MemberTask = JoinHandle<Result<(), Error>>;

struct Joined {
    group: Arc<Group>,
    task: MemberTask,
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

    /// Takes the error that names the topics which the member goes on without, so that it is reported once.
    pub(super) fn take_left_behind(&mut self) -> Option<Error> {
        self.left_behind.take()
    }

    /// Takes the error that names all lost seeks, so that they are reported once.
    pub(super) fn take_lost_seeks(&mut self) -> Option<Error> {
        if self.lost_seeks.is_empty() {
            return None;
        }
        let describe = |(key, cause): (Key, String)| format!("{}/{} ({cause})", key.topic, key.partition);
        let lost: Vec<String> = std::mem::take(&mut self.lost_seeks).into_iter().map(describe).collect();
        let text = format!("the next owner may continue as if there had been no seek in {}", lost.join(", "));
        Some(refused("commit a seek", ApiError::new(ErrorCode::OffsetNotAvailable, text)))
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

/// Leaves the group, if the consumer is in one. With automatic commits, commits what the application is done with.
pub(super) async fn leave(shared: &ConsumerInner) -> Result<(), Error> {
    let leaving = shared.state.lock().group.leaving.clone();
    let mut leaving = leaving.lock().await;
    end_membership(shared, &mut leaving).await
}

/// Leaves the previous group and joins this one. Concurrent calls take turns, because two tasks would share the consumer's partitions.
pub(super) async fn subscribe(shared: &Arc<ConsumerInner>, topics: Topics, name: &str) -> Result<(), Error> {
    let leaving = shared.state.lock().group.leaving.clone();
    let mut leaving = leaving.lock().await;
    end_membership(shared, &mut leaving).await?;
    task::join(shared, topics, name).await
}

async fn end_membership(shared: &ConsumerInner, leaving: &mut Option<MemberTask>) -> Result<(), Error> {
    let joined = shared.state.lock().group.joined.take();
    if let Some(Joined { group, task }) = joined {
        group.request_leave();
        *leaving = Some(task);
    }
    wait_for_end(leaving).await
}

/// If this is cancelled, the task stays for the next call. Until it ends, it commits and drops whatever partitions the consumer has.
async fn wait_for_end(leaving: &mut Option<MemberTask>) -> Result<(), Error> {
    let Some(task) = leaving.as_mut() else { return Ok(()) };
    let outcome = task.await;
    *leaving = None;
    outcome.unwrap_or(Err(Error::Closed))
}

fn refused(request: &'static str, error: ApiError) -> Error {
    Error::Refused { request, node: "the group's coordinator".to_owned(), error: Box::new(error) }
}

/// The error of a commit that comes too late. It has the code with which the coordinator would refuse it.
pub(super) fn removed() -> Error {
    let text = "the member was removed from the group before its records were committed, or a link has taken the group away \
                from their topic, so they are read again";
    refused("commit", ApiError::new(ErrorCode::UnknownMember, text))
}

/// Keeps the topics that the group has left behind out of the next commit. The member may still own their partitions, because a
/// takeover imports the members of a group.
fn note_left_behind(shared: &ConsumerInner) {
    let topics = shared.cluster.routes().left_behind();
    let mut guard = shared.state.lock();
    let state = &mut *guard;
    state.group.progress.set_left_behind(&topics, &state.positions);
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

impl Group {
    /// Tells the task to commit, leave the group, and end.
    pub(super) fn request_leave(&self) {
        self.is_leaving.store(true, Ordering::Release);
        self.wake.notify_one();
    }

    /// Commits what the application is done with, and waits for the `awaited` offsets of seeks. The other partitions are committed
    /// first. Errors: a refusal that no retry can change, or no success within `request.timeout.ms`.
    pub(super) async fn commit(&self, shared: &ConsumerInner, awaited: Awaited) -> Result<(), Error> {
        let _one_at_a_time = self.committing.lock().await;
        let (clock, config) = (shared.cluster.clock(), shared.cluster.config());
        let (begun, mut dice, mut attempt) = (clock.now(), Dice::new(machine::random()), 0);
        loop {
            let (member_epoch, done, unresolved) = self.uncommitted(shared, awaited);
            let outcome = self.commit_offsets(shared, member_epoch, &done).await;
            let Some(error) = outcome.err().or(unresolved) else { return Ok(()) };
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
    /// reject the commit if a partition has been reassigned since. The error, which is retriable, says that an offset is still missing.
    fn uncommitted(&self, shared: &ConsumerInner, awaited: Awaited) -> (i32, Vec<OffsetToCommit>, Option<ApiError>) {
        note_left_behind(shared);
        let member_epoch = self.epoch.load(Ordering::Acquire);
        let state = shared.state.lock();
        let unresolved = state.group.progress.unresolved(&state.positions, awaited).map(|Key { topic, partition }| {
            let text = format!("{topic}/{partition}: the offset to continue at is not known yet");
            ApiError::new(ErrorCode::OffsetNotAvailable, text)
        });
        (member_epoch, state.group.progress.uncommitted(&state.positions), unresolved)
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
            shared.state.lock().group.progress.sending(some);
            first_refusal(self.send_offsets(shared, some, &request, Node::commit).await?.refused)?;
            shared.state.lock().group.progress.committed(some);
        }
        Ok(())
    }

    /// Sends a request with these offsets, unless the group has left one of their topics behind since they were chosen. The search for
    /// the coordinator can itself move the group, so that is checked last. The error is retriable.
    async fn send_offsets<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        shared: &ConsumerInner,
        offsets: &[OffsetToCommit],
        request: &Q,
        call: impl Fn(Node, Q, Duration) -> F,
    ) -> Result<A, ApiError> {
        let checked = move |node: Node, request: Q, within: Duration| {
            let left_behind = shared.cluster.routes().left_behind();
            let may_send = offsets.iter().all(|done| !left_behind.contains(&*done.key.topic));
            let answer = may_send.then(|| call(node, request, within));
            async move {
                match answer {
                    Some(answer) => answer.await,
                    None => Err(ApiError::new(ErrorCode::LinkClosed, "the group has moved to another cluster")),
                }
            }
        };
        self.coordinator.ask(request, checked).await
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
        note_left_behind(shared);
        let replays = {
            let state = shared.state.lock();
            state.group.progress.replays(&state.positions)
        };
        self.commit_offsets(shared, member_epoch, &replays).await?;
        let (member_epoch, done, unresolved) = self.uncommitted(shared, Awaited::All);
        // Losing a partition after this check is harmless: its new owner waits for the transaction's outcome before it reads.
        if shared.state.lock().group.progress.has_lost_input() {
            return Ok(Err(Error::InputLost));
        }
        if let Some(error) = unresolved {
            return Err(error);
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
            let answer = self.send_offsets(shared, some, &request, Node::commit_offsets).await;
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
    async fn commit_automatically(&self, shared: &ConsumerInner, awaited: Awaited) -> Result<(), Error> {
        if !shared.config.auto_commit {
            return Ok(());
        }
        self.commit(shared, awaited).await.inspect_err(|error| {
            tracing::warn!(target: LOG_TARGET, group = %self.name, %error, "offsets are not committed, so some records may be read again");
        })
    }

    /// The automatic commit before these partitions go to other members. Its failure can only repeat records, unless it had a seek to
    /// commit. Even a successful one leaves out a seek whose lookup was refused, or that goes past the record in progress.
    async fn commit_before_handover(&self, shared: &ConsumerInner, keys: &[Key]) -> Result<(), Error> {
        note_left_behind(shared);
        shared.state.lock().group.progress.seal(keys);
        if !shared.config.auto_commit {
            return Ok(());
        }
        let outcome = self.commit_automatically(shared, Awaited::Sealed).await;
        let waker = self.report_lost_seeks(&mut shared.state.lock(), outcome.as_ref().err());
        waker.into_iter().for_each(Waker::wake);
        outcome
    }

    /// Tells the application of the uncommitted seeks in sealed partitions, because it may count on reading records again. `failure`
    /// is what has prevented their commit, if anything has. Returns the reader to wake once the state is unlocked.
    fn report_lost_seeks(&self, state: &mut State, failure: Option<&Error>) -> Option<Waker> {
        let mut waker = None;
        for key in state.group.progress.take_uncommitted_seeks(&state.positions) {
            let cause = match state.positions.error(&key).or(failure) {
                Some(error) => error.to_string(),
                None if state.group.progress.is_left_behind(&key) => "the group is in another cluster".to_owned(),
                None if state.positions.position(&key).is_none() => "its offset was not found".to_owned(),
                None => "an earlier record was not processed yet".to_owned(),
            };
            // A consumer that was dropped has only the log.
            tracing::warn!(target: LOG_TARGET, group = %self.name, topic = %key.topic, partition = key.partition, %cause, "a partition is given up although its seek is not committed");
            state.group.lost_seeks.insert(key, cause);
            waker = state.waker.take().or(waker);
        }
        waker
    }

    /// Fetches the group's committed offsets for these partitions. Topics that the client does not know by this id are left out. It
    /// retries until it succeeds or is refused permanently.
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
        // Their offsets here may be those of a namesake. The next heartbeat takes them out of the assignment.
        let drop_left_behind = |parts: &mut BTreeSet<AssignedPartition>| {
            let left_behind = shared.cluster.routes().left_behind();
            parts.retain(|part| !left_behind.contains(&*part.key.topic));
        };
        drop_left_behind(&mut parts);
        // Another id is that of a namesake, or of a topic that was created again since the routing or the assignment was sent.
        let ids: BTreeSet<Uuid> = known.into_iter().flatten().map(|topic| topic.id).collect();
        if parts.iter().any(|part| !ids.contains(&part.topic_id)) {
            shared.cluster.refresh_soon();
        }
        parts.retain(|part| ids.contains(&part.topic_id));
        if parts.is_empty() {
            if !names.is_empty() {
                tokio::time::sleep_until(clock.instant(clock.now() + POLL_PAUSE_MS)).await;
            }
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
        // A retry may have followed the group to another cluster.
        drop_left_behind(&mut parts);
        starting_points(parts, answer)
    }

    fn heartbeat(
        &self,
        config: &ConsumerConfig,
        heartbeat: &Heartbeat,
        left_out: &BTreeSet<String>,
    ) -> pb::HeartbeatRequest {
        pb::HeartbeatRequest {
            group: self.name.clone(),
            member_id: self.member_id.clone(),
            member_epoch: heartbeat.epoch,
            instance_id: self.instance_id.clone(),
            client_id: config.client.client_id.clone(),
            rebalance_timeout_ms: u32::try_from(config.max_poll_interval_ms).unwrap_or(u32::MAX),
            topics: heartbeat.is_full.then(|| self.topics.without(left_out)),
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

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[tokio::test]
    async fn the_task_of_a_cancelled_leave_is_awaited_by_the_next() {
        let mut leaving: Option<MemberTask> = Some(tokio::spawn(async { Err(Error::NoGroup) }));
        assert!(wait_for_end(&mut leaving).now_or_never().is_none(), "the task has not run yet");
        assert!(matches!(wait_for_end(&mut leaving).await, Err(Error::NoGroup)));
        assert!(wait_for_end(&mut leaving).await.is_ok());
    }
}
