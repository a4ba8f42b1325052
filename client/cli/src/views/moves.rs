//! Views of replicas that move to other brokers, and of their progress. A follower reports its progress as an offset, so the bytes
//! that it has copied are estimated from that offset and the size of the leader's log.

use super::partition::{self, LookupError, Partition};
use super::{ItemError, each};
use client_core::admin::wire;
use client_core::limits::{MOVE_LOOK_MS, MOVES_MEASURED_MAX};
use client_core::{Admin, Error};
use protocol::rpc::pb::data::v1::DescribeReplicaResponse;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// `partition move` and `partition cancel`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MoveResults {
    /// Absent if there was no move to cancel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dry_run: Option<bool>,
    pub results: Vec<MoveResult>,
}

impl MoveResults {
    pub fn new(dry_run: bool, results: &[wire::MoveResult]) -> Self {
        Self { dry_run: (!results.is_empty()).then_some(dry_run), results: each(results) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MoveResult {
    pub topic: String,
    pub partition: u32,
    /// Includes those that are being added and removed.
    pub replicas: Vec<u32>,
    pub adding: Vec<u32>,
    pub removing: Vec<u32>,
    /// The outcome, in words.
    pub text: String,
    pub error: Option<ItemError>,
}

impl From<&wire::MoveResult> for MoveResult {
    fn from(result: &wire::MoveResult) -> Self {
        let wire::MoveResult { topic, partition, replicas, adding, removing, text, error } = result.clone();
        Self { topic, partition, replicas, adding, removing, text, error: error.as_ref().map(ItemError::from) }
    }
}

/// `partition move --wait`: where a partition is after its move has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FinishedMove {
    pub topic: String,
    #[serde(flatten)]
    pub state: Partition,
    /// False if the move was cancelled, or replaced by another one.
    pub moved: bool,
}

impl FinishedMove {
    /// `target` is the list of brokers that the move asked for.
    pub fn new(topic: &str, state: Partition, target: &[u32]) -> Self {
        let moved = state.replicas == target && state.adding.is_empty() && state.removing.is_empty();
        Self { topic: topic.to_owned(), state, moved }
    }

    pub async fn gather(admin: &Admin, topic: &str, partition: u32, target: &[u32]) -> Result<Self, LookupError> {
        let (_, state) = partition::find(admin, topic, partition).await?;
        Ok(Self::new(topic, state, target))
    }
}

/// `partition status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct MoveStatus {
    /// The controller lists a limited number of moves.
    pub moving: Vec<Move>,
    /// The number of all moves.
    pub total: u32,
    pub draining: Vec<Drain>,
    /// Counts only the moves whose progress is known.
    pub bytes_left: u64,
    pub bytes_per_second: Option<u64>,
    pub seconds_left: Option<u64>,
}

impl MoveStatus {
    pub fn new(answer: &wire::ListReassignmentsResponse, progress: &Progress, bytes_per_second: Option<u64>) -> Self {
        let with_progress = |moving: &wire::Moving| {
            let copied = progress.get(&name(moving));
            Move {
                topic: moving.topic.clone(),
                state: moving.state.as_ref().map(Partition::from),
                waits_for: moving.waits_for.clone(),
                copied_bytes: copied.map(|copied| copied.done),
                copy_bytes: copied.map(|copied| copied.total),
            }
        };
        let bytes_left = bytes_left(progress);
        Self {
            moving: answer.moving.iter().map(with_progress).collect(),
            total: answer.total,
            draining: each(&answer.draining),
            bytes_left,
            bytes_per_second,
            seconds_left: bytes_per_second.and_then(|rate| bytes_left.checked_div(rate)),
        }
    }

    /// If anything is moving, this takes at least [`MOVE_LOOK_MS`]: it measures twice to find the speed.
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        let answer = admin.list_reassignments().await?;
        let begin = Instant::now();
        let progress = measure(admin, &answer.moving).await?;
        let mut rate = None;
        if !answer.moving.is_empty() {
            tokio::time::sleep(Duration::from_millis(MOVE_LOOK_MS)).await;
            let later = measure(admin, &answer.moving).await?;
            let sum = |progress: &Progress| progress.values().map(|copied| copied.done).sum::<u64>();
            rate = Some((sum(&later).saturating_sub(sum(&progress)) as f64 / begin.elapsed().as_secs_f64()) as u64);
        }
        Ok(Self::new(&answer, &progress, rate))
    }
}

/// An unfinished move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Move {
    pub topic: String,
    pub state: Option<Partition>,
    pub waits_for: String,
    pub copied_bytes: Option<u64>,
    /// How much has to be copied in all.
    pub copy_bytes: Option<u64>,
}

/// A broker that is being drained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Drain {
    pub broker: u32,
    /// The number of replicas that it still has.
    pub replicas: u32,
    pub blocked: Vec<BlockedReplica>,
}

impl From<&wire::Draining> for Drain {
    fn from(drain: &wire::Draining) -> Self {
        Self { broker: drain.broker_id, replicas: drain.replicas, blocked: each(&drain.blocked) }
    }
}

/// A replica that no other broker can take.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct BlockedReplica {
    pub topic: String,
    pub partition: u32,
    pub why: String,
}

impl From<&wire::BlockedReplica> for BlockedReplica {
    fn from(blocked: &wire::BlockedReplica) -> Self {
        Self { topic: blocked.topic.clone(), partition: blocked.partition, why: blocked.why.clone() }
    }
}

/// How much of a move is copied, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Copied {
    pub done: u64,
    pub total: u64,
}

/// The progress of moves, by `TOPIC/PARTITION`.
pub type Progress = BTreeMap<String, Copied>;

/// `TOPIC/PARTITION`.
pub(crate) fn name(moving: &wire::Moving) -> String {
    format!("{}/{}", moving.topic, moving.state.as_ref().map_or(0, |state| state.partition))
}

pub(crate) fn bytes_left(progress: &Progress) -> u64 {
    progress.values().map(|copied| copied.total.saturating_sub(copied.done)).sum()
}

/// Asks the leaders for the progress of the first [`MOVES_MEASURED_MAX`] moves. A move whose leader does not answer is left out.
pub async fn measure(admin: &Admin, moving: &[wire::Moving]) -> Result<Progress, Error> {
    let routing = admin.routing().await?;
    let mut progress = Progress::new();
    for moving in moving.iter().take(MOVES_MEASURED_MAX) {
        let Some(state) = &moving.state else { continue };
        let Some(broker) = routing.brokers().get(&state.leader_id) else { continue };
        let leader = admin.describe_replica(&broker.address, &moving.topic_id, state.partition).await;
        let Ok(leader) = leader else { continue };
        let mut sum = Copied::default();
        for part in state.adding.iter().map(|new_replica| copied(&leader, *new_replica)) {
            sum = Copied { done: sum.done + part.done, total: sum.total + part.total };
        }
        progress.insert(name(moving), sum);
    }
    Ok(progress)
}

/// How much the new replica on this broker has copied, according to its leader.
fn copied(leader: &DescribeReplicaResponse, broker: u32) -> Copied {
    let total = leader.size_bytes;
    let offsets = leader.log_end.saturating_sub(leader.log_start);
    let follower = leader.followers.iter().find(|f| f.broker_id == broker);
    let reached = follower.map_or(leader.log_start, |f| f.log_end.clamp(leader.log_start, leader.log_end));
    let part = u128::from(reached - leader.log_start) * u128::from(total);
    let done = part.checked_div(u128::from(offsets)).unwrap_or_else(|| u128::from(total));
    Copied { done: u64::try_from(done).unwrap_or(total), total }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::data::v1::FollowerState;

    #[test]
    fn progress_is_measured_in_offsets() {
        let follower = |log_end| FollowerState { broker_id: 4, log_end, ..FollowerState::default() };
        let leader = |followers| DescribeReplicaResponse {
            log_start: 100,
            log_end: 200,
            size_bytes: 1_000,
            followers,
            ..DescribeReplicaResponse::default()
        };
        assert_eq!(copied(&leader(vec![follower(150)]), 4), Copied { done: 500, total: 1_000 });
        assert_eq!(
            copied(&leader(vec![follower(0)]), 4),
            Copied { done: 0, total: 1_000 },
            "a copy begins at the start of the log"
        );
        assert_eq!(copied(&leader(vec![]), 4), Copied { done: 0, total: 1_000 }, "it has not begun");
        let empty = DescribeReplicaResponse { log_start: 7, log_end: 7, ..DescribeReplicaResponse::default() };
        assert_eq!(copied(&empty, 4), Copied { done: 0, total: 0 });
    }
}
