//! A model of what the storage has promised, kept independently of the storage.
//!
//! A call that succeeded leaves one possible state. One that failed or never returned leaves two: the old and the new one.

use std::collections::BTreeMap;

use bytes::Bytes;
use protocol::batch::{self, Header, Limits, Record};

/// The states that a restart may find, newest last.
#[derive(Debug, Clone)]
pub(super) struct OneOf<T>(Vec<T>);

impl<T: Clone + PartialEq> OneOf<T> {
    pub(super) fn certain(value: T) -> OneOf<T> {
        OneOf(vec![value])
    }

    /// Begins a change to `value`.
    pub(super) fn begin(&mut self, value: T) {
        self.0.push(value);
    }

    /// The last change has succeeded.
    pub(super) fn done(&mut self) {
        self.0.drain(..self.0.len() - 1);
    }

    /// The last change was refused and had no effect.
    pub(super) fn refused(&mut self) {
        self.0.pop();
    }

    pub(super) fn newest(&self) -> &T {
        self.0.last().expect("there is always a state")
    }

    pub(super) fn newest_mut(&mut self) -> &mut T {
        self.0.last_mut().expect("there is always a state")
    }

    pub(super) fn all(&self) -> &[T] {
        &self.0
    }

    pub(super) fn all_mut(&mut self) -> &mut [T] {
        &mut self.0
    }

    pub(super) fn allows(&self, found: &T) -> bool {
        self.0.contains(found)
    }
}

/// A log as a restart found it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct FoundLog {
    pub(super) start: u64,
    pub(super) end: u64,
    pub(super) batches: Vec<Bytes>,
    /// Whether the restart proof includes this log.
    pub(super) whole: bool,
}

/// One state of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LogState {
    pub(super) start: u64,
    /// All batches that were appended and not truncated.
    pub(super) batches: Vec<Bytes>,
    /// Records below this offset were acknowledged as durable.
    pub(super) durable: u64,
    /// The value of `durable` before the last flush. An end mark covers these records.
    pub(super) durable_before: u64,
    /// Records below this offset are below an end mark that is itself on disk.
    pub(super) marked: u64,
    /// The log may be missing, because it was set aside or deleted.
    pub(super) given_up: bool,
    /// Below this offset, only the latest record of each key must be there.
    pub(super) compacted: u64,
}

pub(super) fn header(batch: &[u8]) -> Header {
    Header::parse(batch).expect("batches of the torture are whole")
}

impl LogState {
    pub(super) fn new() -> LogState {
        let (batches, given_up) = (Vec::new(), false);
        LogState { start: 0, batches, durable: 0, durable_before: 0, marked: 0, given_up, compacted: 0 }
    }

    pub(super) fn end(&self) -> u64 {
        self.batches.last().map_or(self.start, |b| header(b).next_offset())
    }

    pub(super) fn flushed(&mut self, upto: u64) {
        if upto > self.durable {
            self.durable_before = self.durable;
            self.durable = upto;
        }
    }

    /// The state after a truncation to `to`. It removes whole batches.
    pub(super) fn truncated(&self, to: u64) -> LogState {
        let mut shorter = self.clone();
        shorter.batches.retain(|b| header(b).next_offset() <= to);
        let end = shorter.end();
        shorter.durable = shorter.durable.min(end);
        shorter.durable_before = shorter.durable_before.min(end);
        shorter.marked = shorter.marked.min(end);
        shorter
    }

    pub(super) fn without_head(&self, upto: u64) -> LogState {
        let mut shorter = self.clone();
        shorter.start = upto;
        shorter.batches.retain(|b| header(b).next_offset() > upto);
        shorter
    }

    /// How many of these batches may be compacted.
    fn compacted_in(&self, batches: &[Bytes]) -> usize {
        batches.partition_point(|batch| header(batch).base_offset < self.compacted)
    }

    /// How a log differs from this state. It may end early, but not before `floor`.
    pub(super) fn mismatch(&self, found: &FoundLog, floor: u64) -> Option<String> {
        if found.start != self.start {
            return Some(format!("starts at {}, not at {}", found.start, self.start));
        }
        if found.end < floor {
            return Some(format!("ends at {}, records up to {floor} were promised", found.end));
        }
        let (compacted, rest) = found.batches.split_at(self.compacted_in(&found.batches));
        let (old, promised) = self.batches.split_at(self.compacted_in(&self.batches));
        if let Some(why) = lost_by_compaction(old, compacted) {
            return Some(why);
        }
        let same = rest.iter().zip(promised).take_while(|(a, b)| a == b).count();
        if same < rest.len() {
            return Some(format!("batch {} of {} is another one", compacted.len() + same, found.batches.len()));
        }
        let end = found.batches.last().map_or(found.start, |b| header(b).next_offset());
        (end != found.end).then(|| format!("says it ends at {}, its batches end at {end}", found.end))
    }
}

/// What is wrong with the compacted part of a log that had these batches.
fn lost_by_compaction(old: &[Bytes], found: &[Bytes]) -> Option<String> {
    let records = |batches: &[Bytes]| -> BTreeMap<u64, Record> {
        let records = batches.iter().flat_map(|batch| batch::records(batch, &Limits::default()));
        records.flatten().filter_map(Result::ok).map(|stored| (stored.offset, stored.record)).collect()
    };
    let (written, there) = (records(old), records(found));
    if let Some((offset, _)) = there.iter().find(|(offset, record)| written.get(*offset) != Some(*record)) {
        return Some(format!("record {offset} is another one"));
    }
    let latest: BTreeMap<_, u64> = written.iter().map(|(offset, record)| (&record.key, *offset)).collect();
    if let Some(offset) = latest.into_values().find(|offset| !there.contains_key(offset)) {
        return Some(format!("record {offset} is gone, and it was the latest of its key"));
    }
    let end = |batches: &[Bytes]| batches.last().map(|batch| header(batch).next_offset());
    (end(old) != end(found)).then(|| format!("compacted part ends at {:?}, not at {:?}", end(found), end(old)))
}

/// A batch with leader epoch 0. No checksum covers that field above an end mark.
fn without_epoch(batch: &Bytes) -> Vec<u8> {
    let mut bytes = batch.to_vec();
    bytes[12..16].fill(0);
    bytes
}

impl LogState {
    /// Like [`LogState::mismatch`], but batches above `floor` may have another leader epoch.
    pub(super) fn mismatch_except_epochs(&self, found: &FoundLog, floor: u64) -> Option<String> {
        let mut found = found.clone();
        let (compacted, of) = (self.compacted_in(&found.batches), self.compacted_in(&self.batches));
        for (batch, promised) in found.batches[compacted..].iter_mut().zip(&self.batches[of..]) {
            if header(promised).base_offset >= floor && without_epoch(batch) == without_epoch(promised) {
                *batch = promised.clone();
            }
        }
        self.mismatch(&found, floor)
    }
}

impl OneOf<LogState> {
    /// Why a log that was found after a power failure fits none of the states.
    pub(super) fn violation(&self, found: &FoundLog) -> Option<String> {
        let mut whys = Vec::new();
        for state in self.all() {
            let promised = state.durable > state.start;
            if state.given_up || (!found.whole && !promised && found.end == state.start) {
                return None;
            }
            if !found.whole {
                whys.push("is called damaged or lost".to_owned());
                continue;
            }
            whys.push(state.mismatch(found, state.durable)?);
        }
        Some(whys.join("; or "))
    }
}
