//! What consumers get from a broker of either cluster: exactly the committed records, and no offset beyond the cluster's logs.

use super::LinkLaws;
use super::logs::Tree;
use super::outcome::Surviving;
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::sometimes::Sometimes;
use crate::told::Who;
use protocol::batch::{Limits, Record};
use protocol::ids::{BrokerId, Millis, TopicPartition};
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

/// The batches whose transaction has a commit marker in some history.
fn in_committed_transactions(tree: &Tree) -> BTreeSet<usize> {
    let mut found = BTreeSet::new();
    for marker in tree.batches.iter().filter(|batch| batch.commits == Some(true)) {
        let is_own = |number: &usize| tree.batches[*number].header.producer_id == marker.header.producer_id;
        found.extend(tree.back_from(marker.parent).filter(is_own).take_while(|it| tree.batches[*it].commits.is_none()));
    }
    found
}

/// The values that compaction may have removed in either cluster: tombstones, and those whose key has a later committed record.
fn removable(tree: &Tree) -> BTreeSet<u64> {
    let (committed, mut replaced, mut found) = (in_committed_transactions(tree), BTreeSet::new(), BTreeSet::new());
    for (place, batch) in tree.batches.iter().enumerate().rev() {
        let is_decided = committed.contains(&place) || !batch.header.attributes.is_transactional();
        let stored = protocol::batch::records(&batch.bytes, &Limits::default()).into_iter().flatten().flatten();
        let records: Vec<_> = stored.map(|stored| stored.record).zip(&batch.values).collect();
        for (Record { key, value, .. }, (_, number)) in records.into_iter().rev() {
            found.extend((value.is_none() || replaced.contains(&key)).then_some(*number));
            if is_decided && batch.is_committed[batch.writer] {
                replaced.insert(key);
            }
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
        let removable = if tree.is_compacted { removable(tree) } else { BTreeSet::new() };
        let tip = tree.tip(side, broker).filter(|_| tree.generation(side, broker) == Some(generation));
        let mut expected = Vec::new();
        for tip in tip.map_or(0..tree.batches.len(), |tip| tip..tip + 1).rev() {
            let (history, mut found) = (tree.committed_up_to(side, tip), Surviving::default());
            found.read(at, history.iter().copied())?;
            expected = history.iter().flat_map(|batch| batch.values.iter().copied()).collect();
            expected.retain(|(own, value)| (offset..next).contains(own) && found.visible.contains(value));
            expected.retain(|record| records.contains(record) || !removable.contains(&record.1));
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
