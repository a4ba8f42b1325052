//! `seawall partition move`, `status` and `cancel`: replicas that move to other brokers, and their progress.
//! A follower reports its progress as an offset; the bytes copied are estimated from that and the size of the leader's log.

use super::arguments::{TopicPartition, duration_ms, partition};
use super::context::Context;
use super::exit::{Exit, Failure, exit_of_all};
use super::output::{cells, error_json, id, ids, size, table};
use super::status_line::StatusLine;
use super::topic::{find_partition, partition_json};
use clap::Args;
use client_core::admin::{Admin, wire};
use client_core::limits::{MOVE_LOOK_MS, MOVES_MEASURED_MAX};
use protocol::error::ApiError;
use protocol::rpc::pb::data::v1::DescribeReplicaResponse;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Args)]
#[command(
    after_help = "The old replicas are removed once all new ones are in sync. The config reassignment.bytes.per.second limits the speed.

Example: seawall partition move orders/0 --to 4,2,3"
)]
pub struct Move {
    /// The partition, such as orders/0
    #[arg(value_parser = partition, value_name = "TOPIC/PARTITION")]
    partition: TopicPartition,
    /// Brokers of the new replicas, the preferred leader first; as many as there are replicas now
    #[arg(long, value_delimiter = ',', required = true, value_name = "ID,...")]
    to: Vec<u32>,
    /// Allow brokers in fewer data centres than now
    #[arg(long)]
    fewer_dcs: bool,
    /// Allow more or fewer brokers than the partition has replicas now
    #[arg(long)]
    change_replica_count: bool,
    /// Only check whether the move is possible
    #[arg(long)]
    dry_run: bool,
    /// Wait until the move is finished, for at most TIME (1h if not given)
    #[arg(long, value_parser = duration_ms, value_name = "TIME", num_args = 0..=1, default_missing_value = "1h")]
    wait: Option<u64>,
}

#[derive(Debug, Args)]
pub struct Cancel {
    /// Partitions, such as orders/0
    #[arg(value_parser = partition, value_name = "TOPIC/PARTITION", required_unless_present = "all")]
    partitions: Vec<TopicPartition>,
    /// Cancel all unfinished moves
    #[arg(long, conflicts_with = "partitions")]
    all: bool,
}

pub(super) async fn begin(arguments: Move, context: &Context) -> Result<Exit, Failure> {
    let Move { partition, to, fewer_dcs, change_replica_count, dry_run, wait } = arguments;
    let admin = context.admin()?;
    let wanted = to.clone();
    let moves =
        vec![wire::Move { topic: partition.topic.clone(), partition: partition.partition, to, take_back: false }];
    let answer = admin
        .reassign(wire::ReassignRequest { moves, fewer_dcs, validate_only: dry_run, change_replica_count })
        .await?;
    if let (Some(wait_ms), false, Exit::Ok) = (wait, dry_run, exit_of_results(&answer.results)) {
        let mine = |m: &wire::Moving| {
            m.topic == partition.topic && m.state.as_ref().is_some_and(|s| s.partition == partition.partition)
        };
        await_moves(&admin, wait_ms, mine, is_cut).await?;
        return print_end(&admin, &partition, &wanted, context).await;
    }
    print_results(&answer.results, dry_run, context)
}

/// Whether there are more moves than the answer lists.
fn is_cut(answer: &wire::ListReassignmentsResponse) -> bool {
    answer.total as usize > answer.moving.len()
}

/// Prints where the partition is after a move: it may also have been cancelled, or replaced by another move.
async fn print_end(
    admin: &Admin,
    partition: &TopicPartition,
    wanted: &[u32],
    context: &Context,
) -> Result<Exit, Failure> {
    let (_, state) = find_partition(admin, partition).await?;
    let there = state.replicas == wanted && state.adding.is_empty() && state.removing.is_empty();
    let mut document = partition_json(&state);
    document["topic"] = partition.topic.clone().into();
    document["moved"] = there.into();
    context.out.print(&document, || {
        let verdict = if there { "moved" } else { "NOT moved: the move was cancelled or replaced by another one" };
        format!("{partition} {verdict}; its replicas are {}", ids(&state.replicas))
    })?;
    Ok(if there { Exit::Ok } else { Exit::Partial })
}

pub(super) async fn cancel(arguments: Cancel, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let results = if arguments.all {
        cancel_moves(&admin, |_| true).await?
    } else {
        let moves = arguments.partitions.into_iter().map(|p| cancelled(p.topic, p.partition)).collect();
        admin.reassign(wire::ReassignRequest { moves, fewer_dcs: true, ..Default::default() }).await?.results
    };
    if results.is_empty() {
        return context.done(&json!({ "results": [] }), || "nothing is moving".to_owned());
    }
    print_results(&results, false, context)
}

fn cancelled(topic: String, partition: u32) -> wire::Move {
    wire::Move { topic, partition, to: Vec::new(), take_back: true }
}

/// Cancels all moves that `mine` selects. An answer lists only some thousands, so this asks until there are no others.
pub(super) async fn cancel_moves(
    admin: &Admin,
    mine: impl Fn(&wire::PartitionState) -> bool,
) -> Result<Vec<wire::MoveResult>, Failure> {
    let (mut results, mut seen) = (Vec::new(), BTreeSet::new());
    loop {
        let answer = admin.list_reassignments().await?;
        let cut = is_cut(&answer);
        let moves = unseen(answer.moving, &mine, &mut seen);
        if !moves.is_empty() {
            let request = wire::ReassignRequest { moves, fewer_dcs: true, ..Default::default() };
            results.extend(admin.reassign(request).await?.results);
        } else if cut {
            // A cancelled move stays in the list until enough of the old replicas are in sync, and can hide others.
            let text = "there are more moves than the controller lists, and all that it lists are cancelled";
            return Err(Failure::new(Exit::Partial, text).advise("repeat the command when some of them have ended"));
        }
        if !cut {
            return Ok(results);
        }
    }
}

/// Requests to cancel the moves in an answer that were not seen before.
fn unseen(
    moving: Vec<wire::Moving>,
    mine: impl Fn(&wire::PartitionState) -> bool,
    seen: &mut BTreeSet<(String, u32)>,
) -> Vec<wire::Move> {
    let states = moving.into_iter().filter_map(|m| Some((m.topic, m.state?)));
    let wanted = states.filter(|(_, state)| mine(state)).map(|(topic, state)| (topic, state.partition));
    wanted.filter(|at| seen.insert(at.clone())).map(|(topic, partition)| cancelled(topic, partition)).collect()
}

fn print_results(results: &[wire::MoveResult], dry_run: bool, context: &Context) -> Result<Exit, Failure> {
    let document = |r: &wire::MoveResult| {
        json!({ "topic": r.topic, "partition": r.partition, "replicas": r.replicas, "adding": r.adding,
            "removing": r.removing, "text": r.text, "error": error_json(r.error.as_ref()) })
    };
    let documents: Vec<Value> = results.iter().map(document).collect();
    context.out.print(&json!({ "dry_run": dry_run, "results": documents }), || {
        let row = |r: &wire::MoveResult| {
            let outcome = r.error.clone().map_or_else(|| r.text.clone(), |error| ApiError::from(error).to_string());
            vec![format!("{}/{}", r.topic, r.partition), ids(&r.replicas), ids(&r.adding), ids(&r.removing), outcome]
        };
        table(&["partition", "replicas", "adding", "removing", "result"], results.iter().map(row))
    })?;
    Ok(exit_of_results(results))
}

fn exit_of_results(results: &[wire::MoveResult]) -> Exit {
    exit_of_all(results.iter().map(|result| result.error.as_ref()))
}

/// How much of a move is copied, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Copied {
    done: u64,
    total: u64,
}

/// How much the new replica on this broker has copied, by the leader's description of its log and followers.
fn copied(leader: &DescribeReplicaResponse, newcomer: u32) -> Copied {
    let total = leader.size_bytes;
    let offsets = leader.log_end.saturating_sub(leader.log_start);
    let follower = leader.followers.iter().find(|f| f.broker_id == newcomer);
    let reached = follower.map_or(leader.log_start, |f| f.log_end.clamp(leader.log_start, leader.log_end));
    let part = u128::from(reached - leader.log_start) * u128::from(total);
    let done = part.checked_div(u128::from(offsets)).unwrap_or_else(|| u128::from(total));
    Copied { done: u64::try_from(done).unwrap_or(total), total }
}

fn name(moving: &wire::Moving) -> String {
    format!("{}/{}", moving.topic, moving.state.as_ref().map_or(0, |s| s.partition))
}

/// The progress of moves, by partition.
type Progress = BTreeMap<String, Copied>;

/// Asks the leaders for the progress of the first [`MOVES_MEASURED_MAX`] moves.
async fn measure(admin: &Admin, moving: &[wire::Moving]) -> Result<Progress, Failure> {
    let routing = admin.routing().await?;
    let mut progress = Progress::new();
    for moving in moving.iter().take(MOVES_MEASURED_MAX) {
        let Some(state) = &moving.state else { continue };
        let Some(broker) = routing.brokers().get(&state.leader_id) else { continue };
        let leader = admin.describe_replica(&broker.address, &moving.topic_id, state.partition).await;
        let Ok(leader) = leader else { continue };
        let mut sum = Copied::default();
        for part in state.adding.iter().map(|newcomer| copied(&leader, *newcomer)) {
            sum = Copied { done: sum.done + part.done, total: sum.total + part.total };
        }
        progress.insert(name(moving), sum);
    }
    Ok(progress)
}

/// Bytes that are left to copy.
fn left(progress: &Progress) -> u64 {
    progress.values().map(|copied| copied.total.saturating_sub(copied.done)).sum()
}

pub(super) async fn status(context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let answer = admin.list_reassignments().await?;
    let begin = Instant::now();
    let progress = measure(&admin, &answer.moving).await?;
    let mut rate = None;
    if !answer.moving.is_empty() {
        tokio::time::sleep(Duration::from_millis(MOVE_LOOK_MS)).await;
        let later = measure(&admin, &answer.moving).await?;
        let sum = |progress: &Progress| progress.values().map(|copied| copied.done).sum::<u64>();
        rate = Some((sum(&later).saturating_sub(sum(&progress)) as f64 / begin.elapsed().as_secs_f64()) as u64);
    }
    let left = left(&progress);
    let estimate = rate.and_then(|rate| left.checked_div(rate));
    let moving = |m: &wire::Moving| {
        let copied = progress.get(&name(m));
        json!({ "topic": m.topic, "state": m.state.as_ref().map(partition_json), "waits_for": m.waits_for,
            "copied_bytes": copied.map(|c| c.done), "copy_bytes": copied.map(|c| c.total) })
    };
    let draining = |d: &wire::Draining| json!({ "broker": d.broker_id, "replicas": d.replicas, "blocked": blocked_json(&d.blocked) });
    let document = json!({ "moving": answer.moving.iter().map(moving).collect::<Vec<_>>(), "total": answer.total,
        "draining": answer.draining.iter().map(draining).collect::<Vec<_>>(),
        "bytes_left": left, "bytes_per_second": rate, "seconds_left": estimate });
    context.done(&document, || text(&answer, &progress, rate, estimate))
}

fn text(
    answer: &wire::ListReassignmentsResponse,
    progress: &Progress,
    rate: Option<u64>,
    estimate: Option<u64>,
) -> String {
    let mut text = if answer.moving.is_empty() {
        "nothing is moving".to_owned()
    } else {
        let row = |m: &wire::Moving| {
            let state = m.state.clone().unwrap_or_default();
            let copied = progress.get(&name(m));
            let copied = copied.map(|c| format!("{} of {}", size(c.done), size(c.total)));
            let copied = copied.unwrap_or_else(|| "unknown".to_owned());
            let [isr, adding, removing] = [&state.isr, &state.adding, &state.removing].map(|list| ids(list));
            cells(&[&name(m), &id(state.leader_id), &isr, &adding, &removing, &copied, &m.waits_for])
        };
        let columns = ["partition", "leader", "isr", "adding", "removing", "copied", "waits for"];
        let table = table(&columns, answer.moving.iter().map(row));
        let pace = rate.map(|rate| format!(", {}/s", size(rate))).unwrap_or_default();
        let left = estimate.map(|s| format!(", about {s} s left")).unwrap_or_default();
        format!("{table}\n\n{} partitions are moving{pace}{left}", answer.total)
    };
    for drain in &answer.draining {
        let blocked = blocked_text(&drain.blocked);
        text.push_str(&format!("\nbroker {} is being drained: {} replicas left", drain.broker_id, drain.replicas));
        text.push_str(&blocked);
    }
    text
}

/// Replicas that no other broker can take.
pub(super) fn blocked_json(blocked: &[wire::BlockedReplica]) -> Vec<Value> {
    blocked.iter().map(|b| json!({ "topic": b.topic, "partition": b.partition, "why": b.why })).collect()
}

pub(super) fn blocked_text(blocked: &[wire::BlockedReplica]) -> String {
    blocked.iter().map(|b| format!("\n  {}/{} cannot move: {}", b.topic, b.partition, b.why)).collect()
}

/// Waits until no move that `mine` selects is left, and `more` says that no other will come. Shows the progress on stderr.
pub(super) async fn await_moves(
    admin: &Admin,
    wait_ms: u64,
    mine: impl Fn(&wire::Moving) -> bool,
    more: impl Fn(&wire::ListReassignmentsResponse) -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_millis(wait_ms);
    let line = StatusLine::new();
    let mut pace = Pace::default();
    loop {
        match admin.list_reassignments().await {
            Ok(answer) => {
                let moving: Vec<_> = answer.moving.iter().filter(|m| mine(m)).cloned().collect();
                if moving.is_empty() && !more(&answer) {
                    return Ok(());
                }
                let progress = measure(admin, &moving).await.unwrap_or_default();
                line.show(&pace.line(moving.len(), progress, &answer));
                if Instant::now() >= deadline {
                    let why = moving.iter().take(3).map(|m| format!("{} waits for {}", name(m), m.waits_for));
                    let why = why.collect::<Vec<_>>().join("; ");
                    let text = format!("{} partitions are still moving: {why}", moving.len());
                    return Err(Failure::new(Exit::Unreachable, text)
                        .advise("they continue; `seawall partition status` shows the progress"));
                }
            }
            // The moves continue even if no controller answers at the moment.
            Err(error) if Instant::now() >= deadline => return Err(error.into()),
            Err(_) => {}
        }
        tokio::time::sleep(Duration::from_millis(MOVE_LOOK_MS)).await;
    }
}

/// The speed of copies, from one measurement to the next.
#[derive(Debug, Default)]
struct Pace {
    last: Progress,
    at: Option<Instant>,
    rate: f64,
}

impl Pace {
    fn line(&mut self, moving: usize, progress: Progress, answer: &wire::ListReassignmentsResponse) -> String {
        let arrived = |(name, copied): (&String, &Copied)| {
            self.last.get(name).map_or(0, |before| copied.done.saturating_sub(before.done))
        };
        let arrived: u64 = progress.iter().map(arrived).sum();
        let now = Instant::now();
        if let Some(at) = self.at.replace(now) {
            let seconds = (now - at).as_secs_f64().max(0.001);
            self.rate = 0.5 * self.rate + 0.5 * (arrived as f64 / seconds);
        }
        let left = left(&progress);
        self.last = progress;
        let waiting: u32 = answer.draining.iter().map(|d| d.replicas).sum();
        let behind = if waiting > 0 { format!(", {waiting} replicas on drained brokers") } else { String::new() };
        let estimate =
            if self.rate >= 1.0 { format!(", about {:.0} s", left as f64 / self.rate) } else { String::new() };
        let (left, rate) = (size(left), size(self.rate as u64));
        format!("{moving} moving{behind}: {left} to copy at {rate}/s{estimate}")
    }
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

    #[test]
    fn each_move_is_cancelled_once_however_often_it_is_listed() {
        let listed = |numbers: std::ops::Range<u32>| {
            let state = |partition| wire::PartitionState { partition, ..wire::PartitionState::default() };
            let moving = |n| wire::Moving { topic: "t".into(), state: Some(state(n)), ..wire::Moving::default() };
            numbers.map(moving).collect::<Vec<_>>()
        };
        let mut seen = BTreeSet::new();
        let mut asked = |numbers| unseen(listed(numbers), |state| state.partition != 3, &mut seen);
        let partitions = |moves: Vec<wire::Move>| moves.iter().map(|m| m.partition).collect::<Vec<_>>();
        assert_eq!(partitions(asked(0..5)), [0, 1, 2, 4]);
        assert_eq!(partitions(asked(2..7)), [5, 6], "the next answer, where some have not ended");
        assert_eq!(partitions(asked(0..7)), [0; 0]);
    }
}
