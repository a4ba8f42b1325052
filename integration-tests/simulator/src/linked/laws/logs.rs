//! Every batch that a leader of either cluster has ever written to one partition, as a tree: a batch's parent is the batch that was
//! before it in its writer's log. A history is a path from the root. Each replica's log is read as anybody could read it, and has
//! to lie on one path.
//!
//! The tree never forgets a batch, so a history also has what retention and compaction have removed.

use crate::laws::{Law, from_files, holds, is_commit};
use crate::linked::Side;
use crate::node::Node;
use crate::process::value_of;
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use crate::told::Who;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use bytes::Bytes;
use log::Log;
use protocol::batch::{Header, Limits, batches, records};
use protocol::ids::BrokerId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A batch, as its writer stored it.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) bytes: Bytes,
    pub(super) header: Header,
    /// By offset. A marker has none.
    pub(super) values: Vec<(u64, u64)>,
    /// For a marker: whether it commits.
    pub(super) commits: Option<bool>,
    pub(super) parent: Option<usize>,
    pub(super) writer: Side,
    /// Where its writer's log began, if that cluster has been a mirror. It may store a retry of an earlier batch again.
    pub(super) forgotten_below: u64,
    /// Whether it has been below a high watermark in each cluster.
    pub(super) is_committed: [bool; 2],
    /// Whether the other cluster has had an empty log that starts after it, as a mirror does once its source has overtaken it.
    pub(super) is_skipped: bool,
}

/// How far a replica's log has been read.
#[derive(Debug)]
struct Cursor {
    /// The process, the partition's slot in it, and the log's generation. If any changes, the log is read again.
    of: (Who, u32, u64),
    next: u64,
    last: Option<usize>,
    /// The leader epoch of the record before `next`, if the log knows it.
    epoch: Option<u32>,
    uncommitted: VecDeque<usize>,
    /// Below this offset, the log may lack committed batches of its history.
    skipped_to: u64,
}

#[derive(Debug, Default)]
pub(super) struct Tree {
    pub(super) is_compacted: bool,
    /// The link has had another owner.
    pub(super) has_switched: bool,
    pub(super) batches: Vec<Written>,
    /// How many of them there were when a copy last began, or was rewound. Compaction need not keep their tombstones for it.
    pub(super) before_copy: usize,
    /// By leader epoch and first offset.
    named: BTreeMap<(u32, u64), usize>,
    cursors: BTreeMap<(Side, BrokerId), Cursor>,
    /// Below these offsets, each cluster may have passed batches that were deleted or compacted before it could copy them.
    skipped_to: [u64; 2],
    /// The highest high watermark that each cluster has had.
    pub(super) highest: [u64; 2],
    /// By leader epoch, where the log of a leader ended when its disk stopped it. It cannot show what it wrote in that turn, nor the
    /// batch at that end, which went to the followers before its append failed.
    pub(super) last_turns: BTreeMap<(Side, u32), u64>,
    /// The newest epochs that each broker was told to lead, and that it has been seen to lead.
    pub(super) led: BTreeMap<(Side, BrokerId), [u32; 2]>,
}

/// The batches of a log from an offset up to another.
pub(crate) fn read(log: &Log, mut next: u64, upto: u64) -> Result<Vec<(Header, Bytes)>, String> {
    let mut found = Vec::new();
    while next < upto {
        let (bytes, before) = (log.read(next, 1 << 20, upto, true).map_err(|error| error.to_string())?, next);
        for batch in batches(&bytes) {
            let batch = batch.map_err(|error| error.to_string())?;
            let header = Header::parse(&batch).map_err(|error| error.to_string())?;
            next = header.next_offset();
            found.push((header, batch));
        }
        if next == before {
            break;
        }
    }
    Ok(found)
}

/// The leader epoch of the record before an offset, even if that record is deleted.
fn epoch_before(log: &Log, offset: u64) -> Option<u32> {
    log.epochs().history_below(offset).last().map(|last| last.epoch)
}

/// Whether damage keeps a log from being read.
pub(super) fn is_unreadable(node: &Node, partition: &Partition) -> bool {
    let log = partition.log();
    node.damaged.contains(&partition.at()) && read(log, log.start_offset(), log.end_offset()).is_err()
}

/// The records of a batch, as offsets and values.
pub(super) fn values_in(batch: &Bytes) -> Vec<(u64, u64)> {
    let stored = records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok);
    stored.map(|stored| (stored.offset, value_of(&stored.record).unwrap_or(u64::MAX))).collect()
}

/// The producers of which a log has records in a transaction, and no marker after them.
pub(super) fn open_in(log: &Log) -> Result<BTreeSet<i64>, String> {
    let mut open = BTreeSet::new();
    for (header, _) in read(log, log.start_offset(), log.end_offset())? {
        if header.attributes.is_control() {
            open.remove(&header.producer_id);
        } else if header.attributes.is_transactional() && header.record_count > 0 {
            open.insert(header.producer_id);
        }
    }
    Ok(open)
}

impl Tree {
    /// Reads what is new in a replica's log, and notes what it has committed.
    pub(super) fn look(
        &mut self,
        (side, who): (Side, Who),
        partition: &Partition,
        node: &Node,
        tally: &mut Tally,
    ) -> Result<(), String> {
        let (log, is_damaged) = (partition.log(), node.damaged.contains(&partition.at()));
        // It refuses reads. Its process stops in this turn, and the next one shows the whole log.
        if log.is_poisoned() {
            return Ok(());
        }
        let (of, start, end) =
            ((who, partition.instance().slot, log.generation()), log.start_offset(), log.end_offset());
        let known = self.cursors.remove(&(side, who.id));
        let known = known.filter(|cursor| cursor.of == of && (start..=end).contains(&cursor.next));
        if known.is_none() && start == end {
            let passed = self.batches.iter_mut().filter(|it| it.writer != side && it.header.next_offset() <= start);
            passed.for_each(|batch| batch.is_skipped = true);
        }
        let fresh = Cursor { of, next: start, last: None, epoch: None, uncommitted: VecDeque::new(), skipped_to: 0 };
        let mut cursor = known.unwrap_or(fresh);
        let found = match read(log, cursor.next, end) {
            Err(_) if is_damaged => self.read_past_damage(node, partition, &mut cursor).unwrap_or_default(),
            found => found?,
        };
        for (header, batch) in found {
            let epoch = header.leader_epoch.unwrap_or_default();
            let is_own = matches!(partition.replica().role(), RoleName::Leader(led) if led.0 == epoch);
            let is_from_last_turn = self.last_turns.get(&(side, epoch)).is_some_and(|end| header.base_offset <= *end);
            if (is_own || is_from_last_turn)
                && header.record_count > 0
                && self.covering(epoch, header.base_offset).is_none()
            {
                let parent = self.ending_at(header.base_offset, cursor.last, epoch_before(log, header.base_offset));
                self.take(side, &batch, header, parent, start);
            }
            if let Some(number) = self.identify(&header, &batch)? {
                self.judge_place(side, cursor.last, number)?;
                cursor.last = Some(number);
                cursor.uncommitted.push_back(number);
            }
            cursor.next = header.next_offset();
        }
        cursor.epoch = epoch_before(log, cursor.next);
        let high_watermark = partition.replica().high_watermark();
        self.highest[side] = self.highest[side].max(high_watermark);
        cursor.skipped_to = if self.is_compacted { high_watermark } else { start };
        self.skipped_to[side] = self.skipped_to[side].max(cursor.skipped_to);
        while let Some(number) = cursor.uncommitted.pop_front_if(|n| self.end_of(*n) <= high_watermark) {
            self.commit(side, number, tally);
        }
        // The batches that a damaged log cannot read are known only by their epochs.
        let last = high_watermark.checked_sub(1).filter(|last| is_damaged && *last >= start);
        if let Some(number) = last.and_then(|last| self.covering(log.epochs().epoch_at(last)?, last)) {
            self.commit(side, number, tally);
        }
        self.cursors.insert((side, who.id), cursor);
        Ok(())
    }

    /// Goes on at the last segment. If that is damaged too, it skips the batches that are known already, and takes the others straight from the files.
    fn read_past_damage(
        &self,
        node: &Node,
        partition: &Partition,
        cursor: &mut Cursor,
    ) -> Option<Vec<(Header, Bytes)>> {
        let log = partition.log();
        let base = log.segments().last()?.base.max(cursor.next);
        if let Ok(found) = read(log, base, log.end_offset()) {
            (cursor.next, cursor.last) = (base, None);
            return Some(found);
        }
        let newest = log.epochs().entries().last()?;
        let known = self.named.range((newest.epoch, 0)..=(newest.epoch, u64::MAX)).next_back();
        cursor.next =
            known.map_or(newest.start, |(_, number)| self.end_of(*number)).clamp(log.start_offset(), log.end_offset());
        cursor.last = cursor.next.checked_sub(1).and_then(|last| self.covering(log.epochs().epoch_at(last)?, last));
        from_files(node, partition.at(), log, cursor.next, newest.epoch)
    }

    /// Whether a cluster has committed a batch, or the gap in its place.
    pub(super) fn has_reached(&self, side: Side, number: usize) -> bool {
        self.batches[number].is_committed[side] || self.end_of(number) <= self.skipped_to[side]
    }

    fn end_of(&self, number: usize) -> u64 {
        self.batches[number].header.next_offset()
    }

    /// The batch of this epoch that has this offset.
    fn covering(&self, epoch: u32, offset: u64) -> Option<usize> {
        let (_, number) = self.named.range((epoch, 0)..=(epoch, offset)).next_back()?;
        (offset < self.end_of(*number)).then_some(*number)
    }

    fn take(&mut self, writer: Side, batch: &Bytes, header: Header, parent: Option<usize>, log_start: u64) {
        let is_marker = header.attributes.is_control();
        // What the other cluster had at this offset was of another history.
        self.skipped_to[writer.other()] = self.skipped_to[writer.other()].min(header.base_offset);
        self.named.insert((header.leader_epoch.unwrap_or_default(), header.base_offset), self.batches.len());
        self.batches.push(Written {
            bytes: Bytes::copy_from_slice(batch),
            header,
            values: if is_marker { Vec::new() } else { values_in(batch) },
            commits: is_marker.then(|| is_commit(batch)).flatten(),
            parent,
            writer,
            forgotten_below: if self.has_switched { log_start } else { 0 },
            is_committed: [false; 2],
            is_skipped: false,
        });
    }

    /// The batch with which a history ends at `end`, if `last` is the last one that a log still has of it. Several histories
    /// can have a batch there, so the epoch that the log has before `end` decides. Failing that, the newest batch is taken.
    fn ending_at(&self, end: u64, last: Option<usize>, epoch: Option<u32>) -> Option<usize> {
        let fits = |number: &usize| {
            let batch = &self.batches[*number];
            let covers = batch.header.base_offset < end && end <= batch.header.next_offset();
            covers && batch.is_committed[batch.writer] && last.is_none_or(|last| self.leads_to(last, *number))
        };
        last.filter(|last| self.end_of(*last) == end)
            .or_else(|| self.covering(epoch?, end.checked_sub(1)?).filter(fits))
            .or_else(|| (0..self.batches.len()).rev().find(fits))
    }

    /// Whether a batch is in the history that ends with `later`.
    pub(super) fn leads_to(&self, number: usize, later: usize) -> bool {
        self.back_from(Some(later)).find(|other| *other <= number) == Some(number)
    }

    /// The history that ends with this batch, last batch first.
    pub(super) fn back_from(&self, last: Option<usize>) -> impl Iterator<Item = usize> + '_ {
        std::iter::successors(last, |number| self.batches[*number].parent)
    }

    /// Which written batch a stored one is. None: compaction has left no record in it.
    fn identify(&self, header: &Header, batch: &Bytes) -> Result<Option<usize>, String> {
        let (epoch, base) = (header.leader_epoch.unwrap_or_default(), header.base_offset);
        let unknown = |offset| Law::MirrorIsAPrefix.broken(format!("no leader wrote offset {offset} in epoch {epoch}"));
        let differs = |number: usize| {
            let Written { writer, values, .. } = &self.batches[number];
            format!("epoch {epoch} and offset {base} name {values:?} of {writer}, and {:?}", values_in(batch))
        };
        let whole = self.covering(epoch, base);
        if whole.is_some_and(|number| self.batches[number].bytes == *batch) {
            return Ok(whole);
        }
        if !self.is_compacted {
            return Err(whole.map_or_else(|| unknown(base), |n| Law::EpochAndOffsetNameOneBatch.broken(differs(n))));
        }
        let mut found = None;
        for (offset, value) in values_in(batch) {
            let number = self.covering(epoch, offset).ok_or_else(|| unknown(offset))?;
            let is_left = values_in(&self.batches[number].bytes).contains(&(offset, value));
            holds(Law::EpochAndOffsetNameOneBatch, is_left, || differs(number))?;
            found = Some(number);
        }
        Ok(found)
    }

    /// Checks that a batch may follow `last` in a log of this cluster.
    fn judge_place(&self, side: Side, last: Option<usize>, number: usize) -> Result<(), String> {
        let Written { header, writer, parent, is_committed, .. } = &self.batches[number];
        let name = |header: &Header| format!("offset {} of epoch {:?}", header.base_offset, header.leader_epoch);
        let what = || format!("it has {}, which {writer} has not committed", name(header));
        holds(Law::MirrorIsAPrefix, *writer == side || is_committed[*writer], what)?;
        let Some(last) = last else { return Ok(()) };
        let follows = *parent == Some(last) || (self.is_compacted && self.leads_to(last, number));
        let what = || format!("{} follows {}, which it never did", name(header), name(&self.batches[last].header));
        holds(Law::MirrorIsAPrefix, follows, what)
    }

    fn commit(&mut self, side: Side, number: usize, tally: &mut Tally) {
        let mut next = Some(number);
        while let Some(batch) = next.map(|number| &mut self.batches[number]).filter(|batch| !batch.is_committed[side]) {
            batch.is_committed[side] = true;
            tally.saw_if(batch.writer != side, Sometimes::BatchCopied);
            next = batch.parent;
        }
    }

    /// The last batch of the history that a replica's log belongs to.
    pub(super) fn tip(&self, side: Side, broker: BrokerId) -> Option<usize> {
        let cursor = self.cursors.get(&(side, broker))?;
        self.ending_at(cursor.next, cursor.last, cursor.epoch)
    }

    /// It changes whenever a replica's log may have lost batches at its end.
    pub(super) fn generation(&self, side: Side, broker: BrokerId) -> Option<(Who, u32, u64)> {
        self.cursors.get(&(side, broker)).map(|cursor| cursor.of)
    }

    /// Where the longest log of a cluster ended when it was last seen.
    pub(super) fn longest_log(&self, side: Side) -> u64 {
        self.cursors.iter().filter(|((of, _), _)| *of == side).map(|(_, cursor)| cursor.next).max().unwrap_or(0)
    }

    /// The history that ends with this batch, as far as a cluster has committed it, first batch first.
    pub(super) fn committed_up_to(&self, side: Side, last: usize) -> Vec<&Written> {
        let all = self.back_from(Some(last)).map(|number| &self.batches[number]);
        let mut committed: Vec<_> = all.filter(|batch| batch.is_committed[side]).collect();
        committed.reverse();
        committed
    }

    /// The most bytes that any history has had from this offset on.
    pub(super) fn most_bytes_from(&self, start: u64) -> u64 {
        let mut sums: Vec<u64> = Vec::new();
        for batch in &self.batches {
            let own = if batch.header.next_offset() > start { batch.bytes.len() as u64 } else { 0 };
            sums.push(own + batch.parent.map_or(0, |parent| sums[parent]));
        }
        sums.into_iter().max().unwrap_or(0)
    }

    /// Whether a replica's log goes on from a batch that the other cluster has committed, and removed before it was copied.
    fn has_skipped(&self, side: Side, broker: BrokerId, number: usize) -> bool {
        self.batches[number].is_committed[side.other()]
            && self.cursors.get(&(side, broker)).is_some_and(|cursor| self.end_of(number) <= cursor.skipped_to)
            && self.tip(side, broker).is_some_and(|tip| self.leads_to(number, tip))
    }

    /// The batch that has these values from `base` on, and that this cluster has committed or this broker has skipped.
    pub(super) fn committed_with(
        &self,
        side: Side,
        broker: Option<BrokerId>,
        base: u64,
        values: &[u64],
    ) -> Option<usize> {
        let wanted: Vec<(u64, u64)> = (base..).zip(values.iter().copied()).collect();
        (0..self.batches.len()).rfind(|number| {
            let batch = &self.batches[*number];
            batch.values == wanted
                && (batch.is_committed[side] || broker.is_some_and(|id| self.has_skipped(side, id, *number)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_log_is_of_the_history_that_has_its_last_epoch() {
        let mut tree = Tree::default();
        // Both clusters have written offset 0, and the second has done so later.
        for (number, (side, epoch)) in [(Side::West, 7), (Side::East, 3)].into_iter().enumerate() {
            let bytes = Bytes::from(archive::testing::batch(0, 1, epoch));
            tree.take(side, &bytes, Header::parse(&bytes).unwrap(), None, 0);
            tree.commit(side, number, &mut Tally::default());
        }
        assert_eq!([Some(7), Some(3), None].map(|epoch| tree.ending_at(1, None, epoch)), [Some(0), Some(1), Some(1)]);
    }

    #[test]
    fn a_retry_may_name_a_batch_that_was_never_copied_only_if_the_log_goes_on_from_it() {
        let mut tree = Tree::default();
        // Each batch has its number as its value. The first is of a history that was lost.
        for (number, (base, epoch)) in [(0, 0), (0, 1), (1, 1)].into_iter().enumerate() {
            let bytes = Bytes::from(archive::testing::batch(base, 1, epoch));
            tree.take(Side::East, &bytes, Header::parse(&bytes).unwrap(), tree.ending_at(base, None, None), 0);
            tree.batches[number].values = vec![(base, number as u64)];
            tree.commit(Side::East, number, &mut Tally::default());
        }
        let id = BrokerId(1);
        let of = (Who { id, life: 1 }, 0, 0);
        // The log starts at offset 1. It is empty, or has a copy that is not committed yet.
        for (next, last) in [(1, None), (2, Some(2))] {
            let cursor = Cursor { of, next, last, epoch: None, uncommitted: last.into_iter().collect(), skipped_to: 1 };
            tree.cursors.insert((Side::West, id), cursor);
            assert_eq!(tree.committed_with(Side::West, Some(id), 0, &[1]), Some(1));
            assert_eq!(tree.committed_with(Side::West, Some(id), 0, &[0]), None);
            assert_eq!(tree.committed_with(Side::West, Some(id), 1, &[2]), None);
            assert_eq!(tree.committed_with(Side::West, Some(BrokerId(2)), 0, &[1]), None);
        }
    }
}
