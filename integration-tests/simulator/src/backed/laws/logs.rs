//! The logs at the end of a run: every replica has what was acknowledged and what was restored. A link's laws judge its own topics.
//!
//! A log is compared from its start on, so each trim needs a reason. The core's laws check that, except in restored partitions.

use super::contents::{compare_except, latest};
use super::cuts::span;
use super::history::{Batch, History, committed};
use super::{BackupLaws, Election};
use crate::clock::{Clock, wall};
use crate::laws::{Law, holds};
use crate::linked::{is_linked, partitions_in, read};
use crate::process::Process;
use crate::told::Who;
use crate::world::World;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use bytes::Bytes;
use log::Log;
use protocol::batch::{Header, batches};
use protocol::extract::Position;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

fn end_of(log: &Log) -> Position {
    let offset = log.end_offset();
    Position { offset, epoch: offset.checked_sub(1).and_then(|last| log.epochs().epoch_at(last)) }
}

impl Election {
    /// Whether the batch with this end is older than the election, and was not in the elected log.
    fn gives_up(&self, history: &History, end: Position) -> bool {
        end.epoch < self.epoch && !history.leads(end, Position { offset: self.log_end, epoch: self.last_epoch })
    }
}

/// Whether a key has lost a record or its commit marker from before this epoch, and has not been written since.
fn is_key_lost(history: &History, span: (u64, Position), key: &Bytes, epoch: Option<u32>) -> bool {
    let since = committed(history.before(span.1).into_iter().filter(|batch| batch.header.leader_epoch >= epoch));
    let mut all = history.batches().flat_map(|batch| &batch.records).filter(|it| it.key.as_ref() == Some(key));
    since.iter().all(|it| it.key.as_ref() != Some(key)) && all.any(|it| history.has_lost(span, it.value, epoch))
}

/// Compares each batch that a damaged log still gives out.
fn judge_readable(history: &History, log: &Log) -> Result<(), String> {
    let (start, end) = (log.start_offset(), end_of(log));
    let written = history.before(end);
    for batch in written.iter().filter(|it| it.header.next_offset() > start && it.header.record_count > 0) {
        let Ok(bytes) = log.read(batch.header.base_offset.max(start), 1, end.offset, true) else { continue };
        let found = batches(&bytes).next().transpose().map_err(|error| error.to_string())?;
        let Some(found) = found.filter(|found| *found != batch.bytes) else { continue };
        let found = Batch::new(Header::parse(&found).map_err(|error| error.to_string())?, found);
        let is_rest = found.records.iter().all(|record| written.iter().any(|it| it.records.contains(record)));
        if !(history.is_compacted && is_rest) {
            return Err(format!("where the log had {:?}, there is {:?}", batch.header, found.header));
        }
    }
    Ok(())
}

/// The offsets of the values that count in a compacted log, from `start` on. None: it is damaged.
fn table_of(log: &Log, start: u64) -> Option<BTreeSet<u64>> {
    let found = read(log, start, log.end_offset()).ok()?;
    let found: Vec<_> = found.into_iter().map(|(header, bytes)| Batch::new(header, bytes)).collect();
    Some(latest(&found, start).values().filter(|it| !it.is_tombstone).map(|it| it.offset).collect())
}

/// A replica, and what retention goes by in it.
#[derive(Debug, Clone, Copy)]
struct Shown {
    who: Who,
    role: RoleName,
    /// The highest log start that its broker has had.
    start: u64,
    end: Position,
    retention_ms: Option<u64>,
    retention_bytes: Option<u64>,
    clock: Clock,
}

/// How far the logs of a partition were trimmed.
#[derive(Debug, Default)]
pub(super) struct Starts {
    first_seen: Millis,
    replicas: BTreeMap<BrokerId, Shown>,
    by_leader: BTreeMap<LeaderEpoch, u64>,
}

impl Starts {
    /// Returns the replica as it was last seen, and how far it or its leaders had trimmed.
    fn show(&mut self, shown: Shown) -> (Shown, u64) {
        let before = self.replicas.get(&shown.who.id).copied().unwrap_or(Shown { start: 0, ..shown });
        self.replicas.insert(shown.who.id, Shown { start: shown.start.max(before.start), ..shown });
        let mut from = before.start;
        for role in [before.role, shown.role] {
            if let RoleName::Leader(epoch) | RoleName::Follower(_, epoch) = role {
                from = from.max(self.by_leader.get(&epoch).copied().unwrap_or(0));
            }
        }
        // Only now, or a leader's trim would excuse itself.
        for role in [before.role, shown.role] {
            if let RoleName::Leader(epoch) = role {
                let by_leader = self.by_leader.entry(epoch).or_default();
                *by_leader = shown.start.max(*by_leader);
            }
        }
        (before, from)
    }
}

impl BackupLaws {
    /// A replica has had its turn. In a restored partition, only the cut, a request, its leader or retention may have trimmed it.
    pub(super) fn judge_start(
        &mut self,
        world: &World,
        process: &Process,
        partition: &Partition,
    ) -> Result<(), String> {
        let (at, who, start, image) = (partition.at(), process.who(), partition.log().start_offset(), process.image());
        let config = image.topic_config(at.topic);
        let shown = Shown {
            who,
            role: partition.replica().role(),
            start,
            end: end_of(partition.log()),
            retention_ms: config.retention_ms,
            retention_bytes: config.retention_bytes,
            clock: process.setup.clock,
        };
        let starts = self.starts.entry(at).or_insert_with(|| Starts { first_seen: world.now, ..Starts::default() });
        let ((before, from), arrival) = (starts.show(shown), wall(starts.first_seen));
        let Some(origin) = self.restored.get(&at).filter(|_| image.links.of_topic(at.topic).is_none()) else {
            return Ok(());
        };
        let from = from.max(world.laws.deletion_asked(at));
        if start <= from {
            return Ok(());
        }
        let row = self.cuts.get(origin.cut).and_then(|(state, _)| span(state, origin.at));
        let from = from.max(row.map_or(0, |(first, _)| first));
        let has_restarted = before.who != who;
        if start <= from || (has_restarted && !process.is_whole(at)) {
            return Ok(());
        }
        // The turn in which a process is killed is not seen, so a trim in it goes by the log and the settings before it.
        let (trimmer, upto) =
            if has_restarted { (before, before.end.offset) } else { (shown, partition.replica().high_watermark()) };
        let written = self.histories[&at].before(trimmer.end);
        let between = |after: u64, upto: u64| {
            written.iter().filter(move |it| (after + 1..=upto).contains(&it.header.next_offset()))
        };
        let kept: u64 = between(start, upto).map(|it| it.bytes.len() as u64).sum();
        // The timestamps of a lost cluster may lie in its successor's future.
        let restored_below = Some(image.links.foreign_log(at).restored_below.0);
        let times = between(from, start).filter(|it| !it.records.is_empty()).map(|it| {
            it.header.max_timestamp.min(if it.header.leader_epoch < restored_below { arrival } else { i64::MAX })
        });
        let (newest, now) = (times.max(), trimmer.clock.latest_for_retention(world.now));
        let has_expired = trimmer.retention_ms.is_some_and(|ms| newest <= Some(now.saturating_sub_unsigned(ms)));
        let what = || format!("{at}: broker {} drops {from}..{start} of {newest:?} ms, and keeps {kept} bytes", who.id);
        holds(Law::TrimsAreCommitted, has_expired || trimmer.retention_bytes.is_some_and(|limit| kept >= limit), what)
    }

    pub(in crate::backed) fn judge_logs(&mut self, world: &World) -> Result<(), String> {
        let image = &world.quorum.image;
        for (at, topic) in partitions_in(image).filter(|(_, it)| world.plan.link.is_none() || !is_linked(&it.name)) {
            let mut tables = BTreeSet::new();
            for id in topic.partition(at.partition).into_iter().flat_map(|it| &it.replicas) {
                let Some(log) = world.process(*id).and_then(|process| process.log_of(at)) else { continue };
                self.judge_log(at, log, world.nodes[id].damaged.contains(&at)).map_err(|how| {
                    self.law_of_writes(at).broken(format!("{} ({at}) on broker {id}: {how}", topic.name))
                })?;
                let history = self.histories.get(&at).filter(|it| it.is_compacted && self.unclean.contains_key(&at));
                tables.extend(history.and_then(|history| table_of(log, history.deleted_to)));
            }
            holds(Law::ReplicasAgree, tables.len() <= 1, || format!("the replicas of {at} have values at {tables:?}"))?;
        }
        Ok(())
    }

    fn judge_log(&mut self, at: TopicPartition, log: &Log, is_damaged: bool) -> Result<(), String> {
        let (start, end, unwritten) = (log.start_offset(), end_of(log), History::default());
        let history = self.histories.get(&at).unwrap_or(&unwritten);
        let elections = self.unclean.get(&at).map(Vec::as_slice).unwrap_or_default();
        // The elected log may have been compacted for the sake of records that it lacked.
        let may_differ = |key: &Bytes| elections.iter().any(|it| is_key_lost(history, (start, end), key, it.epoch));
        match read(log, start, end.offset) {
            Err(_) if is_damaged => judge_readable(history, log)?,
            found => compare_except(history, (start, end), 0, found?, may_differ, &mut self.tally)?,
        }
        let given_up = history.batches().filter(|batch| {
            let end = Position { offset: batch.header.next_offset(), epoch: batch.header.leader_epoch };
            elections.iter().any(|election| election.gives_up(history, end))
        });
        let written = history.before(end);
        let records = written.iter().copied().chain(given_up).flat_map(|batch| &batch.records);
        let records: BTreeSet<_> = records.map(|it| (it.offset, it.value)).collect();
        let restored_below = self.restored.get(&at).map(|_| self.image.links.foreign_log(at).restored_below.0);
        let restored = history.batches().filter(|batch| batch.header.leader_epoch < restored_below);
        let restored = restored.flat_map(|batch| &batch.records).map(|it| (it.offset, it.value));
        let owed = self.acknowledged.get(&at).into_iter().flatten().copied().chain(restored);
        if let Some((offset, value)) = owed.filter(|it| it.0 >= start && !records.contains(it)).min() {
            return Err(format!("{value} was acknowledged or restored at offset {offset}, and is not there"));
        }
        if !elections.is_empty() {
            return Ok(());
        }
        // Later writes may have replaced restored values in the log, but not in its history.
        let written = written.iter().map(|batch| (batch.header, batch.bytes.clone())).collect();
        self.judge_origin(at, start, written)
    }

    /// Compares the batches of a restored partition with its cut, from the start of its log on.
    fn judge_origin(&mut self, at: TopicPartition, start: u64, mut found: Vec<(Header, Bytes)>) -> Result<(), String> {
        let Some(origin) = self.restored.get(&at) else { return Ok(()) };
        let row = self.cuts.get(origin.cut).and_then(|(state, _)| span(state, origin.at));
        let sources = self.lost_histories.as_ref().unwrap_or(&self.histories);
        let ((first, end), history) = row.zip(sources.get(&origin.at)).ok_or("the cut has no row")?;
        found.retain(|(header, _)| header.base_offset < end.offset);
        compare_except(history, (start.max(first), end), first, found, |_| false, &mut self.tally)
            .map_err(|how| format!("{how}; from {origin:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_may_trim_as_far_as_its_leader_and_not_as_far_as_any_other() {
        let mut starts = Starts::default();
        let mut show = |id, role, start| {
            let (who, end, clock) = (Who { id: BrokerId(id), life: 1 }, Position::default(), Clock::new(1_000, 0));
            starts.show(Shown { who, role, start, end, retention_ms: None, retention_bytes: None, clock }).1
        };
        show(1, RoleName::Leader(LeaderEpoch(10)), 21);
        assert_eq!(show(2, RoleName::Follower(BrokerId(1), LeaderEpoch(10)), 21), 21);
        assert_eq!(show(3, RoleName::Leader(LeaderEpoch(11)), 21), 0);
    }

    #[test]
    fn an_election_gives_up_only_older_batches_that_the_elected_log_lacks() {
        let place = |epoch, offset| Position { offset, epoch: Some(epoch) };
        let history = History::with_epochs(&[Position::default(), place(0, 3), place(1, 5)]);
        let election = Election { log_end: 5, last_epoch: Some(1), cuts: 0, epoch: Some(2) };
        let ends = [place(0, 3), place(0, 4), place(1, 5), place(1, 6), place(2, 6)];
        assert_eq!(ends.map(|end| election.gives_up(&history, end)), [false, true, false, true, false]);
    }
}
