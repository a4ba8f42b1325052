//! The background task of a member. It carries out what `membership` decides: it sends heartbeats, takes and releases partitions, and
//! commits the offsets that `progress` reports as processed.

use super::late_offsets::LateOffsets;
use super::{Group, Joined, LEAVE_EPOCH, LOG_TARGET, StartingPoint, Topics, refused, removed};
use crate::consumer::fetcher::ConsumerInner;
use crate::consumer::membership::{Action, AssignedPartition, Membership, Settings};
use crate::consumer::positions::Key;
use crate::consumer::progress::Awaited;
use crate::consumer::record::Start;
use crate::coordinator::Coordinator;
use crate::error::{Effect, Error};
use crate::limits::{IDLE_MS, INSTANCE_PATIENCE_MS};
use crate::nodes::Node;
use crate::routes::ClusterNo;
use futures_util::future::{BoxFuture, join_all};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::rpc::convert::uuid;
use protocol::rpc::pb::groups::v1 as pb;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::task::Waker;
use tokio::sync::{Notify, oneshot};
use transport::machine;
use uuid::Uuid;

/// Joins a group, and returns when the coordinator has accepted the member. Errors: a permanent refusal, or no success within
/// `request.timeout.ms`. If another member has the instance id, it tries for at least [`INSTANCE_PATIENCE_MS`].
pub(super) async fn join(shared: &Arc<ConsumerInner>, topics: Topics, name: &str) -> Result<(), Error> {
    let config = &shared.config;
    if shared.cluster.edit_routes(|routes| routes.set_group(name)) {
        shared.cluster.refresh_soon();
    }
    shared.cluster.edit_routes(|routes| routes.group_topics = topics.names().iter().cloned().collect());
    let began = shared.cluster.clock().now();
    shared.cluster.place_topics(topics.names()).await?;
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
        joining: Some((accepted, began)),
        join_timeout_ms: config.client.request_timeout_ms,
        heartbeat: None,
        releasing: None,
        change: None,
        rewinding: None,
        rewind_number: 0,
        commit: None,
        looked_up_in: 0,
        left_out: BTreeSet::new(),
        reported: BTreeSet::new(),
    };
    shared.state.lock().group.left_behind = None;
    shared.state.lock().group.progress.forget_removal();
    let task = tokio::spawn(task.run());
    shared.state.lock().group.joined = Some(Joined { group, task });
    let outcome = outcome.await.unwrap_or(Err(Error::Closed));
    if outcome.is_err() {
        shared.state.lock().group.joined = None;
    }
    outcome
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
    /// The topics that were left behind in another cluster when the subscription was last sent.
    left_out: BTreeSet<String>,
    /// Those that are left behind, and that the application has been told of.
    reported: BTreeSet<String>,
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
                let keys = self.shared.state.lock().group.progress.keys();
                self.stop_reading(keys.iter());
                let committed = self.group.commit_before_handover(&self.shared, &keys).await;
                self.group.send_leave(self.group.leave_epoch()).await;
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
                if heartbeat.is_full {
                    self.left_out = shared.cluster.routes().left_behind();
                }
                let request = group.heartbeat(&shared.config, &heartbeat, &self.left_out);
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
                self.commit = Some(Box::pin(async move {
                    group.commit_automatically(&shared, Awaited::Nothing).await.ok();
                }));
            }
            Action::Commit => {}
            Action::Lose => {
                tracing::warn!(target: LOG_TARGET, group = %group.name, "the group has given up on this member, which joins it again");
                (self.change, self.rewinding, self.releasing) = (None, None, None);
                self.forget_partitions(&removed());
            }
            Action::Leave => {
                let limit_ms = shared.config.max_poll_interval_ms;
                tracing::warn!(target: LOG_TARGET, group = %group.name, limit_ms, "a record takes the application too long; others get its partitions");
                (self.heartbeat, self.releasing, self.rewinding, self.commit) = (None, None, None, None);
                let keys = shared.state.lock().group.progress.keys();
                self.stop_reading(keys.iter());
                let leave = async move {
                    group.commit_before_handover(&shared, &keys).await.ok();
                    // Others are to get the partitions at once, even if the member has an instance id.
                    group.send_leave(LEAVE_EPOCH).await;
                    Ok::<_, ApiError>(Changed::Left)
                };
                self.change = Some(Box::pin(leave));
            }
        }
    }

    /// The application gets no more records from these partitions. The offsets of their seeks are still looked up.
    fn stop_reading<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let mut state = self.shared.state.lock();
        keys.for_each(|key| state.positions.revoke(key));
        self.shared.wake.notify_one();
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
        let keys: Vec<Key> = parts.iter().map(|part| part.key.clone()).collect();
        self.change = Some(Box::pin(async move {
            group.commit_before_handover(&shared, &keys).await.ok();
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
                if !begins.is_empty() {
                    tracing::info!(target: LOG_TARGET, group = %self.group.name, partitions = begins.len(), "took partitions");
                }
                self.membership.taken(begins.into_iter().map(|(part, _)| part).collect());
            }
            Changed::Left => {
                self.forget_partitions(&removed());
                self.membership.left();
            }
        }
    }

    /// The topics that a link has taken the group away from. Tells the application of new ones, since the coordinator would leave them
    /// out without a word. Fails if the member has no others, or has been given a topic that needs `home.cluster`.
    fn check_clusters(&mut self) -> Result<BTreeSet<String>, Error> {
        let routes = self.shared.cluster.routes();
        routes.group_topics.iter().try_for_each(|name| routes.check_home(name))?;
        if std::mem::replace(&mut self.looked_up_in, routes.main()) != routes.main() {
            // The next check then also covers the topics that this member was never assigned.
            let (cluster, group) = (self.shared.cluster.clone(), self.group.clone());
            tokio::spawn(async move {
                let within_ms = cluster.config().request_timeout_ms;
                join_all(group.topics.names().iter().map(|name| cluster.topic(name, within_ms))).await;
            });
        }
        let left_behind = routes.left_behind();
        let is_known = left_behind.is_subset(&self.reported);
        self.reported.clone_from(&left_behind);
        if !is_known && let Err(error) = routes.check_group(&self.group.name) {
            if self.group.topics.are_all_in(&left_behind) {
                return Err(error);
            }
            tracing::warn!(target: LOG_TARGET, group = %self.group.name, %error, "a member goes on without some of its topics");
            let mut state = self.shared.state.lock();
            state.group.left_behind = Some(error);
            let waker = state.waker.take();
            drop(state);
            waker.into_iter().for_each(Waker::wake);
        }
        Ok(left_behind)
    }

    /// Fails if the membership cannot continue.
    fn on_heartbeat_response(&mut self, response: Result<HeartbeatResponse, ApiError>) -> Result<(), Error> {
        let now = self.shared.cluster.clock().now();
        let error = match response {
            Ok(HeartbeatResponse { epoch, interval_ms, mut assignment }) => {
                let left_behind = self.check_clusters()?;
                if let Some(parts) = &mut assignment {
                    // Those are partitions of namesakes.
                    parts.retain(|part| !left_behind.contains(&*part.key.topic));
                }
                self.group.epoch.store(epoch, Ordering::Release);
                self.membership.answered(now, epoch, interval_ms, assignment);
                if left_behind != self.left_out {
                    self.membership.resubscribe(now);
                }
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
        self.forget_partitions(&error);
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
        // The fetcher of a dropped consumer may still be running for one of them.
        self.shared.wake.notify_one();
    }

    /// Drops the partitions of a member that was removed, which its next commit reports. With automatic commits, its next read reports
    /// the seeks that are lost with them.
    fn forget_partitions(&self, cause: &Error) {
        let mut guard = self.shared.state.lock();
        let state = &mut *guard;
        let keys = state.group.progress.keys();
        state.group.progress.seal(&keys);
        let waker =
            if self.shared.config.auto_commit { self.group.report_lost_seeks(state, Some(cause)) } else { None };
        state.group.progress.end_all(&mut state.positions);
        drop(guard);
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Awaits the future, or waits forever if there is none.
async fn finished<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
