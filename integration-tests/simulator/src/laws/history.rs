//! The committed batches of one partition, each copied from the first log in which it was seen. Every
//! other log, acknowledgement and read is compared with them.
//!
//! The history forgets batches only in a [fork](super::losses). It skips what a log cannot read, because other laws deal with damage.

use super::law::{Law, holds};
use crate::disks::FIRST_BATCH_AT;
use crate::node::Node;

use crate::process::value_of;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use bytes::Bytes;
use log::inspect::SegmentHeader;
use log::{EpochStart, Log};
use protocol::batch::{Header, Limits, batches, records};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// From 2017 until long after any run, in ms since 1970.
const PLAUSIBLE_TIMES: std::ops::Range<i64> = 1_483_228_800_000..2_000_000_000_000;

/// Leaders may lack committed records, unless they are trusted.
#[derive(Debug)]
pub(super) struct Doubt {
    pub(super) since: LeaderEpoch,
    /// It ends with the commit of a record of this epoch or a later one.
    pub(super) renewed_in: LeaderEpoch,
    pub(super) trusted: BTreeSet<BrokerId>,
}

#[derive(Debug, Default)]
pub(super) struct History {
    batches: BTreeMap<u64, Bytes>,
    values: BTreeMap<u64, u64>,
    end: u64,
    /// Replicas keep the latest record of each key, and each removes the others when it likes.
    pub(super) is_compacted: bool,
    /// The last comparison has met a gap, or a batch that compaction has changed.
    pub(super) met_rewritten: bool,
    /// The highest log start offset that any replica has had.
    pub(super) trimmed_to: u64,
    /// When a log was first seen to end at each offset.
    pub(super) reached_at: BTreeMap<u64, Millis>,
    /// The batches that are not committed, by its leader epoch and first offset. A log may lose one in the turn in which it is committed.
    written: BTreeMap<(u32, u64), (Header, Bytes)>,
    /// The leader epochs of each replica when it was last seen.
    epochs: BTreeMap<BrokerId, Vec<EpochStart>>,
    pub(super) doubt: Option<Doubt>,
    /// The leader epoch of the last fork.
    pub(super) fork: Option<LeaderEpoch>,
    /// The committed batches that forks have removed.
    pub(super) lost: Vec<Bytes>,
    /// Their keys, each with the offset from which a record counts as written since.
    pub(super) lost_keys: BTreeMap<Bytes, u64>,
    pub(super) has_had_doubted_leader: bool,
}

impl History {
    /// Offset after the last committed record.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// The committed value at an offset.
    pub(super) fn value(&self, offset: u64) -> Option<u64> {
        self.values.get(&offset).copied()
    }

    /// Every committed value, by offset.
    pub(super) fn values(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.values.iter().map(|(offset, value)| (*offset, *value))
    }

    /// Committed batches from an offset on, where one begins.
    pub(super) fn batches_from(&self, offset: u64) -> impl Iterator<Item = &Bytes> {
        self.batches.range(offset..).map(|(_, batch)| batch)
    }

    /// The time of the newest batch at these offsets, or None unless all are known. A batch that is dated in the future or before
    /// 2017 counts from its arrival. Those in the `holes` of a log do not count, because a copy of a compacted log cannot know their age.
    pub(super) fn newest_in(&self, offsets: std::ops::Range<u64>, holes: &[std::ops::Range<u64>]) -> Option<i64> {
        let time = |header: Header| {
            let reached = self.reached_at.range(header.next_offset()..).map(|(_, at)| crate::clock::wall(*at));
            let (arrival, stamp) = (reached.min().unwrap_or(i64::MAX), header.max_timestamp);
            match header.attributes.is_control() {
                true => stamp.min(arrival),
                false if PLAUSIBLE_TIMES.contains(&stamp) => stamp,
                false => arrival,
            }
        };
        let headers = self.batches.range(..offsets.end).rev().filter_map(|(_, batch)| Header::parse(batch).ok());
        let within = headers.take_while(|header| header.next_offset() > offsets.start);
        let is_gone = |header: &Header| holes.iter().any(|hole| hole.contains(&header.base_offset));
        let times = within.map(|it| if is_gone(&it) { i64::MIN } else { time(it) });
        times.max().filter(|_| offsets.end <= self.end)
    }

    /// The size of the batches that were written at these offsets of a log with these epochs, or None unless all are known.
    pub(super) fn bytes_in(&self, epochs: &[EpochStart], offsets: std::ops::Range<u64>) -> Option<u64> {
        let (mut next, mut bytes) = (offsets.start, 0);
        while next < offsets.end {
            let epoch = epoch_at(epochs, next)?;
            let batch = self.written.get(&(epoch, next)).map(|(_, batch)| batch).or_else(|| self.batches.get(&next))?;
            next = Header::parse(batch).ok().filter(|header| header.leader_epoch == Some(epoch))?.next_offset();
            bytes += batch.len() as u64;
        }
        Some(bytes)
    }

    /// Whether one committed batch begins at `base` and goes on past `offset`, which is not before it.
    pub(super) fn covers(&self, base: u64, offset: u64) -> bool {
        let next = self.batches.get(&base).and_then(|batch| Header::parse(batch).ok()).map(|h| h.next_offset());
        next.is_some_and(|next| base <= offset && offset < next)
    }

    /// Compares the batches of a log in `from..upto`. `committed`: that much is known to be committed, so what history
    /// lacks is taken in, and told to `fresh`. Returns the first offset that was not compared.
    pub(super) fn compare(
        &mut self,
        log: &Log,
        from: u64,
        upto: u64,
        committed: bool,
        fresh: &mut Vec<u64>,
    ) -> Result<u64, String> {
        let mut next = from;
        self.met_rewritten = false;
        while next < upto {
            let Ok(bytes) = log.read(next, 1 << 20, upto, true) else { return Ok(next) };
            let before = next;
            for batch in batches(&bytes) {
                let Some((batch, header)) = batch.ok().and_then(|b| Header::parse(&b).ok().map(|h| (b, h))) else {
                    return Ok(next);
                };
                let base = header.base_offset;
                let what = || format!("its log goes from {next} to {base}: a hole");
                holds(Law::ReplicasAgree, base <= next || self.is_compacted, what)?;
                self.met_rewritten |= base > next;
                match self.batches.get(&base) {
                    Some(known) if *known == batch => {}
                    None if committed && base >= self.end => self.take(&header, &batch, fresh),
                    _ if self.is_compacted => {
                        self.met_rewritten = true;
                        self.compare_records(&batch)?;
                    }
                    known => {
                        let here = (base, header.next_offset(), header.leader_epoch, header.crc);
                        let there = known.and_then(|b| Header::parse(b).ok());
                        let there = there.map(|h| (h.base_offset, h.next_offset(), h.leader_epoch, h.crc));
                        let what = format!("its log has (base, end, epoch, crc) {here:?}, committed is {there:?}");
                        return Err(Law::ReplicasAgree.broken(what));
                    }
                }
                next = header.next_offset();
            }
            if next == before {
                break;
            }
        }
        Ok(next)
    }

    /// Notes what a replica has appended, and takes in what it has committed, even if it can no longer read that. Returns those values.
    pub(super) fn follow(&mut self, node: &Node, at: TopicPartition, log: &Log, high_watermark: u64) -> Vec<u64> {
        let (epochs, mut fresh) = (log.epochs().entries(), Vec::new());
        if let Some(last) = epochs.last() {
            let noted = self.written.range((last.epoch, 0)..=(last.epoch, u64::MAX)).next_back();
            let from =
                noted.map_or(last.start, |(_, (header, _))| header.next_offset()).max(self.end).max(log.start_offset());
            let appended = crate::linked::read(log, from, log.end_offset()).ok();
            for (header, batch) in appended.or_else(|| from_files(node, at, log, from, last.epoch)).unwrap_or_default()
            {
                self.written.insert((last.epoch, header.base_offset), (header, batch));
            }
        }
        let earlier = self.epochs.insert(node.id, epochs.to_vec()).unwrap_or_default();
        while self.end < high_watermark {
            let known = if self.end < log.start_offset() { &earlier[..] } else { epochs };
            let epoch = known.iter().rfind(|epoch| epoch.start <= self.end);
            let Some((header, batch)) = epoch.and_then(|it| self.written.remove(&(it.epoch, self.end))) else { break };
            self.take(&header, &batch, &mut fresh);
        }
        fresh
    }

    /// Up to where a log continues this history, by its leader epochs.
    fn shared_with(&self, log: &Log) -> u64 {
        let epochs = log.epochs().history_below(log.end_offset());
        let is_shared = |header: &Header| {
            header.next_offset() <= log.end_offset() && epoch_at(&epochs, header.last_offset()) == header.leader_epoch
        };
        let mut headers = self.batches.range(..log.end_offset()).rev().filter_map(|(_, it)| Header::parse(it).ok());
        let unknown_below = epochs.first().map_or(log.end_offset(), |first| first.start).min(self.end);
        headers.find(is_shared).map_or(unknown_below, |header| header.next_offset())
    }

    /// Whether a log has no record from after the last fork.
    pub(super) fn predates_fork(&self, log: &Log) -> bool {
        self.fork.is_some_and(|fork| log.epochs().last().is_none_or(|last| last.epoch < fork.0))
    }

    /// Whether a log that ends in this epoch may have records that a fork has removed.
    pub(super) fn may_have_lost_from(&self, last_epoch: Option<u32>) -> bool {
        !self.lost.is_empty() && last_epoch < self.fork.map(|fork| fork.0)
    }

    /// Whether a committed batch of this epoch or an earlier one is left, which no replica has deleted.
    pub(super) fn retains_epoch(&self, epoch: u32) -> bool {
        let first = self.batches_from(self.trimmed_to).next().and_then(|batch| Header::parse(batch).ok());
        first.is_some_and(|header| header.leader_epoch <= Some(epoch))
    }

    /// Whether some replica has deleted the record at this offset, so that a log which ends there cannot be continued from it.
    pub(super) fn has_deleted(&self, offset: u64) -> bool {
        offset < self.trimmed_to
    }

    /// Whether a replica still takes records for committed that a fork has removed.
    pub(super) fn is_astray(&self, partition: &Partition) -> bool {
        let (replica, log) = (partition.replica(), partition.log());
        match (self.fork, replica.role()) {
            (Some(fork), RoleName::Leader(epoch)) => epoch < fork,
            _ => self.predates_fork(log) && self.shared_with(log) < replica.high_watermark(),
        }
    }

    /// Goes on with what a new leader has, or with nothing. Returns the offset from which the history may have changed.
    pub(super) fn fork(&mut self, epoch: LeaderEpoch, leader: Option<&Partition>) -> u64 {
        let offset = leader.map_or(0, |leader| self.shared_with(leader.log()));
        for (base, batch) in self.batches.split_off(&offset) {
            // A later leader may have it again.
            let header = Header::parse(&batch).expect("it was parsed when it was taken");
            self.written.insert((header.leader_epoch.unwrap_or(0), base), (header, batch.clone()));
            self.lost_keys.extend(super::tables::keys_in([&batch].into_iter()).into_iter().map(|key| (key, offset)));
            self.lost.push(batch);
        }
        self.lost_keys.values_mut().for_each(|since| *since = offset.min(*since));
        self.values.retain(|at, _| *at < offset);
        (self.end, self.fork) = (offset, Some(epoch));
        let Some(log) = leader.map(Partition::log) else { return offset };
        let epochs = log.epochs().history_below(log.end_offset());
        while self.end < log.start_offset() {
            match epoch_at(&epochs, self.end).and_then(|epoch| self.written.remove(&(epoch, self.end))) {
                Some((header, batch)) if header.next_offset() <= log.end_offset() => {
                    self.take(&header, &batch, &mut Vec::new());
                }
                _ => self.end = log.start_offset(),
            }
        }
        offset
    }

    /// Checks that the records which compaction has left in a batch are the committed ones.
    fn compare_records(&self, batch: &Bytes) -> Result<(), String> {
        for stored in records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok) {
            let (found, value) = (value_of(&stored.record), self.value(stored.offset));
            let what = || format!("its log has {found:?} at {}, committed is {value:?}", stored.offset);
            holds(Law::ReplicasAgree, value.is_none() || value == found, what)?;
        }
        Ok(())
    }

    fn take(&mut self, header: &Header, batch: &Bytes, fresh: &mut Vec<u64>) {
        self.batches.insert(header.base_offset, Bytes::copy_from_slice(batch));
        self.end = header.next_offset();
        self.doubt.take_if(|doubt| header.leader_epoch >= Some(doubt.renewed_in.0));
        // After a loss, leaders write markers that nobody has asked for.
        let was_asked = !(header.attributes.is_control() && self.fork.is_some());
        for stored in records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok) {
            let value = value_of(&stored.record).unwrap_or(u64::MAX);
            self.values.insert(stored.offset, value);
            fresh.extend(was_asked.then_some(value));
        }
    }
}

pub(super) fn epoch_at(epochs: &[EpochStart], offset: u64) -> Option<u32> {
    epochs.iter().rfind(|it| it.start <= offset).map(|it| it.epoch)
}

/// The batches of an epoch from an offset on, straight from the files. A log refuses to read even new batches if damage is next to them.
pub(crate) fn from_files(
    node: &Node,
    at: TopicPartition,
    log: &Log,
    from: u64,
    epoch: u32,
) -> Option<Vec<(Header, Bytes)>> {
    let (dir, mut segments) = (node.process.as_ref()?.dir_of(at), Vec::new());
    for segment in log.segments().iter().filter(|segment| segment.next > from) {
        let file = node.disk.contents(&dir.join(format!("{:020}.log", segment.base))).ok()?;
        let first = usize::try_from(FIRST_BATCH_AT).ok()?;
        let stored: Vec<u8> = file.iter().copied().skip(first).take(usize::try_from(segment.bytes).ok()?).collect();
        segments.push((SegmentHeader::parse(&file), stored));
    }
    let unsalted = |header: &Option<SegmentHeader>, stored: &[u8]| {
        let mut batches = stored.to_vec();
        header.iter().for_each(|header| header.remove_salt(&mut batches));
        batches
    };
    let ((header, first), later) = segments.split_first()?;
    let later: Vec<u8> = later.iter().flat_map(|(header, stored)| unsalted(header, stored)).collect();
    let fronts = first.windows(Header::LEN).enumerate().rev();
    fronts.filter(|(_, front)| unsalted(header, front).starts_with(&from.to_be_bytes())).find_map(|(start, _)| {
        let rest = Bytes::from([&unsalted(header, &first[start..])[..], &later].concat());
        let found: Vec<_> = batches(&rest)
            .map_while(Result::ok)
            .map_while(|batch| Some((Header::parse(&batch).ok()?, batch)))
            .collect();
        (found.first()?.0.leader_epoch == Some(epoch) && found.last()?.0.next_offset() == log.end_offset())
            .then_some(found)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_hides_the_age_of_a_batch_only_in_the_log_that_has_the_hole() {
        let (mut history, batch) = (History::default(), Bytes::copy_from_slice(&protocol::batch::gap(0, 2, 7)));
        history.take(&Header::parse(&batch).expect("a gap is a batch"), &batch, &mut Vec::new());
        history.reached_at.insert(2, 100);
        assert_eq!(history.newest_in(0..2, &[0..2, 5..6]), Some(i64::MIN));
        assert_eq!(history.newest_in(0..2, &[]), Some(crate::clock::wall(100)));
    }

    #[test]
    fn a_tail_has_a_size_only_if_all_its_batches_are_known() {
        let (mut history, batch) = (History::default(), Bytes::copy_from_slice(&protocol::batch::gap(0, 2, 7)));
        history.written.insert((7, 0), (Header::parse(&batch).unwrap(), batch.clone()));
        let size = |epoch, end| history.bytes_in(&[EpochStart { epoch, start: 0 }], 0..end);
        assert_eq!([size(7, 2), size(7, 3), size(8, 2)], [Some(batch.len() as u64), None, None]);
    }
}
