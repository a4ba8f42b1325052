//! What consumers get from a broker of either cluster: exactly the committed records, and no offset beyond the cluster's logs.

use super::LinkLaws;
use super::outcome::Surviving;
use crate::laws::{Law, holds};
use crate::linked::Side;
use crate::sometimes::Sometimes;
use crate::told::Who;
use protocol::ids::{BrokerId, TopicPartition};

/// A fetch with `read_committed` that is under way.
#[derive(Debug, Clone, Copy)]
pub(in crate::linked) struct Reading {
    from: (Side, BrokerId),
    at: TopicPartition,
    offset: u64,
    generation: (Who, u32, u64),
}

impl LinkLaws {
    pub(in crate::linked) fn read_begins(
        &self,
        from: (Side, BrokerId),
        at: TopicPartition,
        offset: u64,
    ) -> Option<Reading> {
        Some(Reading { from, at, offset, generation: self.trees.get(&at)?.generation(from.0, from.1)? })
    }

    /// The records have to be those of the replica's history. If its log was cut off during the fetch, any history will do.
    pub(in crate::linked) fn judge_read(&mut self, reading: &Reading, records: &[(u64, u64)]) -> Result<(), String> {
        let Reading { from: (side, broker), at, offset, generation } = *reading;
        let (tree, Some(&(last, _))) = (&self.trees[&at], records.last()) else { return Ok(()) };
        let tip = tree.tip(side, broker).filter(|_| tree.generation(side, broker) == Some(generation));
        let mut expected = Vec::new();
        for tip in tip.map_or(0..tree.batches.len(), |tip| tip..tip + 1).rev() {
            let (history, mut found) = (tree.committed_up_to(side, tip), Surviving::default());
            found.read(at, history.iter().copied())?;
            expected = history.iter().flat_map(|batch| batch.values.iter().copied()).collect();
            expected.retain(|(own, value)| (offset..=last).contains(own) && found.visible.contains(value));
            if expected == records {
                break;
            }
        }
        self.tally.saw_if(side != self.owners.owner(), Sometimes::TransactionsReadAtMirror);
        let what = || format!("{reading:?} gives {records:?}, and committed are {expected:?}");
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
