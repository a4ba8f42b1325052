//! The committed batches of one partition, each copied from the first log in which it was seen. Every
//! other log, acknowledgement and read is compared with them.
//!
//! The history never forgets a batch. It skips what a log cannot read, because other laws deal with damage.

use super::law::{Law, holds};
use crate::disks::FIRST_BATCH_AT;
use crate::node::Node;

use crate::process::value_of;
use bytes::Bytes;
use log::{EpochStart, Log};
use protocol::batch::{Header, Limits, batches, records};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct History {
    batches: BTreeMap<u64, Bytes>,
    values: BTreeMap<u64, u64>,
    end: u64,
    /// Replicas keep the latest record of each key, and each removes the others when it likes.
    pub(super) is_compacted: bool,
    /// The highest log start offset that any replica has had.
    pub(super) trimmed_to: u64,
    /// When a log was first seen to end at each offset.
    pub(super) reached_at: BTreeMap<u64, Millis>,
    /// The batches that are not committed, by its leader epoch and first offset. A log may lose one in the turn in which it is committed.
    written: BTreeMap<(u32, u64), (Header, Bytes)>,
    /// The leader epochs of each replica when it was last seen.
    epochs: BTreeMap<BrokerId, Vec<EpochStart>>,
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

    /// The time of the newest batch at these offsets, or None unless all are known. A marker that a broker's clock has dated in the
    /// future counts from its arrival.
    pub(super) fn newest_in(&self, offsets: std::ops::Range<u64>) -> Option<i64> {
        let arrival = |header: &Header| {
            let reached = self.reached_at.range(header.next_offset()..).map(|(_, at)| crate::clock::wall(*at));
            header.attributes.is_control().then(|| reached.min()).flatten().unwrap_or(i64::MAX)
        };
        let headers = self.batches.range(..offsets.end).rev().filter_map(|(_, batch)| Header::parse(batch).ok());
        let within = headers.take_while(|header| header.next_offset() > offsets.start);
        within.map(|header| header.max_timestamp.min(arrival(&header))).max().filter(|_| offsets.end <= self.end)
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
                match self.batches.get(&base) {
                    Some(known) if *known == batch => {}
                    None if committed && base >= self.end => self.take(&header, &batch, fresh),
                    _ if self.is_compacted => self.compare_records(&batch)?,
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
        for stored in records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok) {
            let value = value_of(&stored.record).unwrap_or(u64::MAX);
            self.values.insert(stored.offset, value);
            fresh.push(value);
        }
    }
}

/// The batches of an epoch from an offset on, straight from the files. A log refuses to read even new batches if damage is next to them.
fn from_files(node: &Node, at: TopicPartition, log: &Log, from: u64, epoch: u32) -> Option<Vec<(Header, Bytes)>> {
    let (dir, mut stored) = (node.process.as_ref()?.dir_of(at), Vec::new());
    for segment in log.segments().iter().filter(|segment| segment.next > from) {
        let file = node.disk.contents(&dir.join(format!("{:020}.log", segment.base))).ok()?;
        stored.extend(
            file.into_iter().skip(usize::try_from(FIRST_BATCH_AT).ok()?).take(usize::try_from(segment.bytes).ok()?),
        );
    }
    let stored = Bytes::from(stored);
    (0..stored.len()).rev().filter(|start| stored[*start..].starts_with(&from.to_be_bytes())).find_map(|start| {
        let rest = stored.slice(start..);
        let found: Vec<_> = batches(&rest)
            .map_while(Result::ok)
            .map_while(|batch| Some((Header::parse(&batch).ok()?, batch)))
            .collect();
        (found.first()?.0.leader_epoch == Some(epoch) && found.last()?.0.next_offset() == log.end_offset())
            .then_some(found)
    })
}
