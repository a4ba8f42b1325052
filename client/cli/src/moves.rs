//! `seawall partition move`, `status` and `cancel`: replicas that move to other brokers, and their progress.

use super::arguments::{TopicPartition, duration_ms, partition};
use super::context::Context;
use super::exit::{Exit, Failure, exit_of, exit_of_all};
use super::output::{cells, counted, id, ids, size, table};
use super::status_line::StatusLine;
use crate::views::moves::{
    self as views, BlockedReplica, Copied, FinishedMove, MoveResult, MoveResults, MoveStatus, Progress, bytes_left,
    measure, name,
};
use crate::views::topic::TopicList;
use clap::Args;
use client_core::admin::{Admin, wire};
use client_core::limits::{MOVE_LOOK_MS, UNPINS_PER_REQUEST};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Args)]
#[command(
    after_help = "The old replicas are removed once all new ones are in sync. The config reassignment.bytes.per.second limits the speed.
The partition is pinned: the balancer leaves it where it is, until you use --unpin.

Example: seawall partition move orders/0 --to 4,2,3"
)]
pub struct Move {
    /// The partition, such as orders/0
    #[arg(value_parser = partition, value_name = "TOPIC/PARTITION")]
    partition: TopicPartition,
    /// Brokers of the new replicas, the preferred leader first; as many as there are replicas now
    #[arg(long, value_delimiter = ',', required_unless_present = "unpin", value_name = "ID,...")]
    to: Vec<u32>,
    /// Let the balancer move the partition again; without --to, nothing else changes
    #[arg(long)]
    unpin: bool,
    /// Allow brokers in fewer data centres than now, or brokers that do not meet the topic's survival goal
    #[arg(long)]
    fewer_dcs: bool,
    /// Allow more or fewer brokers than the partition has replicas now
    #[arg(long)]
    change_replica_count: bool,
    /// Only check whether the move is possible
    #[arg(long)]
    dry_run: bool,
    /// Wait until the move is finished, for at most TIME (1h if not given)
    #[arg(long, requires = "to", value_parser = duration_ms, value_name = "TIME", num_args = 0..=1, default_missing_value = "1h")]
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
    let Move { partition, to, unpin, fewer_dcs, change_replica_count, dry_run, wait } = arguments;
    let admin = context.admin()?;
    let wanted = to.clone();
    let moves =
        vec![wire::Move { topic: partition.topic.clone(), partition: partition.partition, to, take_back: false }];
    let answer = admin
        .reassign(wire::ReassignRequest { moves, fewer_dcs, validate_only: dry_run, change_replica_count, unpin })
        .await?;
    let view = MoveResults::new(dry_run, &answer.results);
    if let (Some(wait_ms), false, Exit::Ok) = (wait, dry_run, exit_of_results(&view)) {
        let is_selected = |m: &wire::Moving| {
            m.topic == partition.topic && m.state.as_ref().is_some_and(|s| s.partition == partition.partition)
        };
        await_moves(&admin, wait_ms, is_selected, is_truncated).await?;
        return print_end(&admin, &partition, &wanted, context).await;
    }
    print_results(&view, context)
}

/// Unpins every pinned partition of a topic.
pub(super) async fn unpin_topic(name: &str, dry_run: bool, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let list = TopicList::gather_details(&admin, &[name.to_owned()], false).await?;
    if let Some((_, error)) = list.errors.first() {
        return Err(Failure::new(exit_of(error.code), error.to_string()));
    }
    let pinned = list.topics.iter().flat_map(|topic| &topic.partitions).filter(|state| state.pinned);
    let moves: Vec<_> = pinned
        .map(|state| wire::Move { topic: name.to_owned(), partition: state.partition, ..Default::default() })
        .collect();
    let mut results = Vec::new();
    for some in moves.chunks(UNPINS_PER_REQUEST) {
        let request =
            wire::ReassignRequest { moves: some.to_vec(), unpin: true, validate_only: dry_run, ..Default::default() };
        results.extend(admin.reassign(request).await?.results);
    }
    let view = MoveResults::new(dry_run, &results);
    if view.results.is_empty() {
        return context.done(&view, || format!("no partition of topic {name} is pinned"));
    }
    print_results(&view, context)
}

/// Whether there are more moves than the answer lists.
fn is_truncated(answer: &wire::ListReassignmentsResponse) -> bool {
    answer.total as usize > answer.moving.len()
}

/// Prints where the partition is after a move: it may also have been cancelled, or replaced by another move.
async fn print_end(
    admin: &Admin,
    partition: &TopicPartition,
    wanted: &[u32],
    context: &Context,
) -> Result<Exit, Failure> {
    let view = FinishedMove::gather(admin, &partition.topic, partition.partition, wanted).await?;
    context.out.show(&view, || {
        let verdict = if view.moved { "moved" } else { "NOT moved: the move was cancelled or replaced by another one" };
        format!("{partition} {verdict}; its replicas are {}", ids(&view.state.replicas))
    })?;
    Ok(if view.moved { Exit::Ok } else { Exit::Partial })
}

pub(super) async fn cancel(arguments: Cancel, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let results = if arguments.all {
        cancel_moves(&admin, |_| true).await?
    } else {
        let moves = arguments.partitions.into_iter().map(|p| cancelled(p.topic, p.partition)).collect();
        admin.reassign(wire::ReassignRequest { moves, fewer_dcs: true, ..Default::default() }).await?.results
    };
    let view = MoveResults::new(false, &results);
    if view.results.is_empty() {
        return context.done(&view, || "nothing is moving".to_owned());
    }
    print_results(&view, context)
}

fn cancelled(topic: String, partition: u32) -> wire::Move {
    wire::Move { topic, partition, to: Vec::new(), take_back: true }
}

/// Cancels all moves that `is_selected` selects. An answer lists only some thousands, so this asks until there are no others.
pub(super) async fn cancel_moves(
    admin: &Admin,
    is_selected: impl Fn(&wire::PartitionState) -> bool,
) -> Result<Vec<wire::MoveResult>, Failure> {
    let (mut results, mut seen) = (Vec::new(), BTreeSet::new());
    loop {
        let answer = admin.list_reassignments().await?;
        let truncated = is_truncated(&answer);
        let moves = unseen(answer.moving, &is_selected, &mut seen);
        if !moves.is_empty() {
            let request = wire::ReassignRequest { moves, fewer_dcs: true, ..Default::default() };
            results.extend(admin.reassign(request).await?.results);
        } else if truncated {
            // A cancelled move stays in the list until enough of the old replicas are in sync, and can hide others.
            let text = "there are more moves than the controller lists, and all that it lists are cancelled";
            return Err(Failure::new(Exit::Partial, text).advise("repeat the command when some of them have ended"));
        }
        if !truncated {
            return Ok(results);
        }
    }
}

/// Requests to cancel the moves in an answer that were not seen before.
fn unseen(
    moving: Vec<wire::Moving>,
    is_selected: impl Fn(&wire::PartitionState) -> bool,
    seen: &mut BTreeSet<(String, u32)>,
) -> Vec<wire::Move> {
    let states = moving.into_iter().filter_map(|m| Some((m.topic, m.state?)));
    let wanted = states.filter(|(_, state)| is_selected(state)).map(|(topic, state)| (topic, state.partition));
    wanted.filter(|at| seen.insert(at.clone())).map(|(topic, partition)| cancelled(topic, partition)).collect()
}

fn print_results(view: &MoveResults, context: &Context) -> Result<Exit, Failure> {
    context.out.show(view, || {
        let row = |r: &MoveResult| {
            let outcome = r.error.as_ref().map_or_else(|| r.text.clone(), ToString::to_string);
            vec![format!("{}/{}", r.topic, r.partition), ids(&r.replicas), ids(&r.adding), ids(&r.removing), outcome]
        };
        table(&["partition", "replicas", "adding", "removing", "result"], view.results.iter().map(row))
    })?;
    Ok(exit_of_results(view))
}

fn exit_of_results(view: &MoveResults) -> Exit {
    exit_of_all(view.results.iter().map(|result| result.error.as_ref()))
}

pub(super) async fn status(context: &Context) -> Result<Exit, Failure> {
    let view = MoveStatus::gather(&context.admin()?).await?;
    context.done(&view, || status_text(&view))
}

fn status_text(view: &MoveStatus) -> String {
    let mut text = if view.moving.is_empty() {
        "nothing is moving".to_owned()
    } else {
        let row = |m: &views::Move| {
            let state = m.state.clone().unwrap_or_default();
            let copied = match m.copied_bytes.zip(m.copy_bytes) {
                Some((done, total)) => format!("{} of {}", size(done), size(total)),
                None => "unknown".to_owned(),
            };
            let partition = format!("{}/{}", m.topic, state.partition);
            let [isr, adding, removing] = [&state.isr, &state.adding, &state.removing].map(|list| ids(list));
            cells(&[&partition, &id(state.leader), &isr, &adding, &removing, &copied, &m.waits_for])
        };
        let columns = ["partition", "leader", "isr", "adding", "removing", "copied", "waits for"];
        let table = table(&columns, view.moving.iter().map(row));
        let speed = view.bytes_per_second.map(|rate| format!(", {}/s", size(rate))).unwrap_or_default();
        let left = view.seconds_left.map(|s| format!(", about {s} s left")).unwrap_or_default();
        let are = if view.total == 1 { "is" } else { "are" };
        format!("{table}\n\n{} {are} moving{speed}{left}", counted(view.total, "partition"))
    };
    for drain in &view.draining {
        text.push_str(&format!(
            "\nbroker {} is being drained: {} left",
            drain.broker,
            counted(drain.replicas, "replica")
        ));
        text.push_str(&blocked_text(&drain.blocked));
    }
    text
}

pub(super) fn blocked_text(blocked: &[BlockedReplica]) -> String {
    blocked.iter().map(|b| format!("\n  {}/{} cannot move: {}", b.topic, b.partition, b.why)).collect()
}

/// Waits until no move that `is_selected` selects is left, and `expects_more` says that no other will come. Shows the progress on stderr.
pub(super) async fn await_moves(
    admin: &Admin,
    wait_ms: u64,
    is_selected: impl Fn(&wire::Moving) -> bool,
    expects_more: impl Fn(&wire::ListReassignmentsResponse) -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + Duration::from_millis(wait_ms);
    let line = StatusLine::new();
    let mut speed = Speed::default();
    loop {
        match admin.list_reassignments().await {
            Ok(answer) => {
                let moving: Vec<_> = answer.moving.iter().filter(|m| is_selected(m)).cloned().collect();
                if moving.is_empty() && !expects_more(&answer) {
                    return Ok(());
                }
                let progress = measure(admin, &moving).await.unwrap_or_default();
                line.show(&speed.line(moving.len(), progress, &answer));
                if Instant::now() >= deadline {
                    let why = moving.iter().take(3).map(|m| format!("{} waits for {}", name(m), m.waits_for));
                    let why = why.collect::<Vec<_>>().join("; ");
                    let text = format!("{} still moving: {why}", counted(moving.len(), "partition"));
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
struct Speed {
    last: Progress,
    at: Option<Instant>,
    rate: f64,
}

impl Speed {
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
        let left = bytes_left(&progress);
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
