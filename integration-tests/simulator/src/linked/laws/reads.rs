//! What consumers get from a broker of either cluster: exactly the committed records, and no offset beyond the cluster's logs.

use super::LinkLaws;
use super::logs::Tree;
use super::outcome::Surviving;
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::process::Process;
use crate::sometimes::Sometimes;
use crate::told::Who;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use bytes::Bytes;
use protocol::batch::Limits;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use std::collections::BTreeSet;

/// An offset that a member has committed, with its time and era.
pub(super) type Commit = (i64, (Millis, usize));

/// A fetch with `read_committed` that is under way.
#[derive(Debug, Clone, Copy)]
pub(in crate::linked) struct Reading {
    from: (Side, BrokerId),
    at: TopicPartition,
    offset: u64,
    generation: (Who, u32, u64),
}

/// The batches of a compacted partition that a cluster has got to only after `delete.retention.ms`, by their places in the tree.
#[derive(Debug, Default)]
pub(super) struct Lags {
    /// The first offset of each batch, and when it was written.
    written: Vec<(u64, Millis)>,
    /// The newest leader of each cluster, and where its log ends.
    reached: [(LeaderEpoch, u64); 2],
    late: [BTreeSet<usize>; 2],
    /// The lowest and the highest error that a replica's wall clock has had.
    wall_errors: (i64, i64),
}

impl Lags {
    /// A replica has had its turn.
    pub(super) fn look(&mut self, side: Side, tree: &Tree, process: &Process, partition: &Partition, now: Millis) {
        let Some(config) = process.image().topic_config(partition.at().topic).compaction else { return };
        let (known, error) = (self.written.len(), process.setup.clock.wall_error);
        self.written.extend(tree.batches[known..].iter().map(|batch| (batch.header.base_offset, now)));
        self.wall_errors = (self.wall_errors.0.min(error), self.wall_errors.1.max(error));
        // With a wrong clock a broker may extrapolate the controllers', at a rate that is up to 4 % off in either direction.
        let spread = self.wall_errors.0.abs_diff(self.wall_errors.1);
        let latest = if spread == 0 { now } else { now + spread + now / 12 };
        if let RoleName::Leader(epoch) = partition.replica().role() {
            self.reach(side, (epoch, partition.log().end_offset()), latest.checked_sub(config.delete_retention_ms));
        }
    }

    /// `expired`: tombstones that were written by this time may be gone.
    fn reach(&mut self, side: Side, (epoch, end): (LeaderEpoch, u64), expired: Option<Millis>) {
        if epoch < self.reached[side].0 {
            return;
        }
        let (_, from) = std::mem::replace(&mut self.reached[side], (epoch, end));
        let old = self.written.iter().take_while(|(_, time)| from < end && Some(*time) <= expired).enumerate();
        self.late[side].extend(old.filter(|(_, (base, _))| (from..end).contains(base)).map(|(place, _)| place));
    }

    /// After a switch, a cluster may have copied the other one's copy.
    fn is_late(&self, side: Side, has_switched: bool, place: usize) -> bool {
        self.late[side].contains(&place) || (has_switched && self.late[side.other()].contains(&place))
    }
}

/// A record of the compacted topic.
#[derive(Debug)]
struct Keyed {
    /// Its batch's place in the tree.
    place: usize,
    key: Option<Bytes>,
    /// Its offset and value, as a reader reports them.
    name: (u64, u64),
    is_tombstone: bool,
}

fn keyed_records(tree: &Tree) -> Vec<Keyed> {
    let mut found = Vec::new();
    for (place, batch) in tree.batches.iter().enumerate() {
        let stored = protocol::batch::records(&batch.bytes, &Limits::default()).into_iter().flatten().flatten();
        for (record, name) in stored.map(|stored| stored.record).zip(&batch.values) {
            found.push(Keyed { place, is_tombstone: record.value.is_none(), key: record.key, name: *name });
        }
    }
    found
}

/// The batches that may replace values in a log that is committed up to `tip`: those that count in its history, or in one that
/// continues it. The first `unheld` ones may be of any history, since compaction did not wait for the link then.
fn replacing(tree: &Tree, tip: Option<usize>, unheld: usize) -> BTreeSet<usize> {
    let mut related: BTreeSet<usize> = tip.into_iter().collect();
    for (place, batch) in tree.batches.iter().enumerate() {
        if batch.parent.is_some_and(|parent| related.contains(&parent)) {
            related.insert(place);
        }
    }
    related.extend(tree.back_from(tip).chain(0..unheld));
    let mut found = BTreeSet::new();
    for place in related {
        let batch = &tree.batches[place];
        if batch.commits == Some(true) {
            let is_own = |number: &usize| tree.batches[*number].header.producer_id == batch.header.producer_id;
            found.extend(
                tree.back_from(batch.parent).filter(is_own).take_while(|it| tree.batches[*it].commits.is_none()),
            );
        } else if !batch.header.attributes.is_transactional() {
            found.insert(place);
        }
    }
    found.retain(|place| tree.batches[*place].is_committed[tree.batches[*place].writer]);
    found
}

/// The records that an answer may lack: replaced ones, and tombstones that delete no `served` value. A mirror may have missed any
/// tombstone in the `missable` batches.
fn removable(
    all: &[Keyed],
    replacing: &BTreeSet<usize>,
    missable: impl Fn(usize) -> bool,
    served: &[(u64, u64)],
) -> BTreeSet<(u64, u64)> {
    let (mut replaced, mut shown, mut found) = (BTreeSet::<Option<&[u8]>>::new(), BTreeSet::new(), BTreeSet::new());
    for record in all.iter().rev() {
        found.extend(replaced.contains(&record.key.as_deref()).then_some(record.name));
        replaced.extend(replacing.contains(&record.place).then_some(record.key.as_deref()));
    }
    for record in all {
        let key = record.key.as_deref();
        match (served.contains(&record.name), record.is_tombstone) {
            (true, false) => _ = shown.insert(key),
            (true, true) => _ = shown.remove(&key),
            (false, true) if missable(record.place) || !shown.contains(&key) => _ = found.insert(record.name),
            (false, _) => {}
        }
    }
    found
}

impl LinkLaws {
    /// The owner has acknowledged a member's commit, at this time and in this era.
    pub(in crate::linked) fn offset_committed(&mut self, at: TopicPartition, offset: i64, when: (Millis, usize)) {
        self.offsets.entry(at).or_default().push((offset, when));
    }

    /// The owner has told a member its group's offset, in answer to a request of this time and era.
    pub(in crate::linked) fn judge_position(
        &mut self,
        side: Side,
        at: TopicPartition,
        offset: i64,
        asked: (Millis, usize),
    ) -> Result<(), String> {
        let mut commits = self.offsets.get(&at).into_iter().flatten();
        if let Some((least, when)) = commits.rfind(|(_, (time, era))| *time < asked.0 && self.owners.keeps(*era, *time))
        {
            self.tally.saw_if(when.1 < asked.1, Sometimes::OffsetOutlivedSwitch);
            let what = || format!("{at}: {least} was committed at (time, era) {when:?}, and {side} gives {offset}");
            holds(Law::CommittedOffsetsStay, offset >= *least, what)?;
        }
        self.judge_offset(side, at, offset)
    }

    pub(in crate::linked) fn read_begins(
        &self,
        from: (Side, BrokerId),
        at: TopicPartition,
        offset: u64,
    ) -> Option<Reading> {
        Some(Reading { from, at, offset, generation: self.trees.get(&at)?.generation(from.0, from.1)? })
    }

    /// The records have to be those of the replica's history. If its log was cut off during the fetch, any history will do.
    pub(in crate::linked) fn judge_read(
        &mut self,
        reading: &Reading,
        records: &[(u64, u64)],
        next: u64,
    ) -> Result<(), String> {
        let Reading { from: (side, broker), at, offset, generation } = *reading;
        let tree = &self.trees[&at];
        let keyed = if tree.is_compacted { keyed_records(tree) } else { Vec::new() };
        let unheld = self.unheld.get(&at).copied().unwrap_or(0);
        let tip = tree.tip(side, broker).filter(|_| tree.generation(side, broker) == Some(generation));
        let mut expected: Vec<(u64, u64)> = Vec::new();
        for tip in tip.map_or(0..tree.batches.len(), |tip| tip..tip + 1).rev() {
            let (history, mut found) = (tree.committed_up_to(side, tip), Surviving::default());
            found.read(at, history.iter().copied())?;
            expected = history.iter().flat_map(|batch| batch.values.iter().copied()).collect();
            expected.retain(|(own, value)| (offset..next).contains(own) && found.visible.contains(value));
            if tree.is_compacted && expected.len() > records.len() {
                let last = tree.back_from(Some(tip)).find(|it| tree.batches[*it].is_committed[side]);
                let is_late =
                    |place| self.lags.get(&at).is_some_and(|lags| lags.is_late(side, tree.has_switched, place));
                let missable = |place: usize| place < unheld.max(tree.before_copy) && is_late(place);
                let removable = removable(&keyed, &replacing(tree, last, unheld), missable, records);
                expected.retain(|record| records.contains(record) || !removable.contains(record));
            }
            if expected == records {
                break;
            }
        }
        self.tally.saw_if(side != self.owners.owner(), Sometimes::TransactionsReadAtMirror);
        self.tally.saw_if(side != self.owners.owner() && tree.is_compacted, Sometimes::TableReadAtMirror);
        self.tally.saw_if(records.is_empty(), Sometimes::EmptyAnswerJudged);
        let what = || format!("{reading:?} gives {records:?} up to {next}, and committed are {expected:?}");
        holds(Law::FailoverKeepsTransactionsWhole, expected == records, what)
    }

    /// A cluster in any role has told a group's offset. A former owner keeps its own offsets until it has stored a cut.
    pub(in crate::linked) fn judge_offset(
        &mut self,
        side: Side,
        at: TopicPartition,
        offset: i64,
    ) -> Result<(), String> {
        let end = self.trees.get(&at).map_or(0, |tree| tree.highest[side]);
        self.tally.saw_if(side != self.owners.owner() && offset > 0, Sometimes::OffsetReadAtMirror);
        let what = || format!("a group is at offset {offset} of {at}, and {side} has committed nothing beyond {end}");
        holds(Law::OffsetsMatchTheOutput, offset <= end.cast_signed(), what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_goes_only_if_it_is_replaced_and_its_tombstone_only_with_it() {
        let (value, tombstone) = ((0, 10), (1, 11));
        let all = [(0, value), (1, tombstone)].map(|(place, name)| Keyed {
            place,
            key: None,
            name,
            is_tombstone: place == 1,
        });
        let both = BTreeSet::from([0, 1]);
        assert_eq!(removable(&all, &both, |_| false, &[]), BTreeSet::from([value, tombstone]));
        assert!(
            !removable(&all, &BTreeSet::from([0]), |_| false, &[]).contains(&value),
            "a failover has lost the tombstone"
        );
        assert!(!removable(&all, &both, |place| place == 0, &[value]).contains(&tombstone));
        assert!(removable(&all, &both, |_| true, &[value]).contains(&tombstone));
    }

    #[test]
    fn a_mirror_may_miss_a_tombstone_only_if_that_has_expired_when_it_gets_there() {
        let mut lags = Lags { written: vec![(0, 100), (1, 100), (2, 200)], ..Lags::default() };
        let mut reach = |end, expired| {
            lags.reach(Side::West, (LeaderEpoch(1), end), Some(expired));
            [0, 1, 2].map(|place| lags.is_late(Side::West, false, place))
        };
        assert_eq!(reach(1, 99), [false; 3]);
        assert_eq!(reach(3, 100), [false, true, false]);
        assert_eq!(reach(0, 200), [false, true, false]);
        assert_eq!(reach(3, 200), [true; 3], "it has copied the log anew");
        assert!(!lags.is_late(Side::East, false, 0));
    }
}
