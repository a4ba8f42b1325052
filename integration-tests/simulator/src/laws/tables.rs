//! The laws of compacted partitions, checked as by a consumer that reads a whole log with `read_committed` and keeps the
//! latest value of each key. They do not say which records a replica should have removed.

use super::history::History;
use super::law::{Law, holds};
use super::transactions::is_commit;
use crate::process::value_of;
use bytes::Bytes;
use log::Log;
use protocol::batch::{Header, Limits, batches, records};
use protocol::ids::{BrokerId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// Offset and value by key.
pub(crate) type Table = BTreeMap<Bytes, (u64, u64)>;

/// Key and value by offset. A tombstone has no value.
type Records = BTreeMap<u64, (Bytes, Option<u64>)>;

#[derive(Debug, Default)]
struct Reader {
    /// Records that belong to no transaction, or to a committed one.
    visible: Records,
    /// Records that wait for their marker, by producer.
    open: BTreeMap<i64, Records>,
}

impl Reader {
    fn read(&mut self, batch: &Bytes) {
        let Ok(header) = Header::parse(batch) else { return };
        if header.attributes.is_control() {
            let Some(commit) = is_commit(batch) else { return };
            let ended = self.open.remove(&header.producer_id).filter(|_| commit);
            return self.visible.extend(ended.unwrap_or_default());
        }
        let is_transactional = header.attributes.is_transactional();
        let into = if is_transactional { self.open.entry(header.producer_id).or_default() } else { &mut self.visible };
        for stored in records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok) {
            let Some(key) = stored.record.key.clone() else { continue };
            let value = stored.record.value.as_ref().map(|_| value_of(&stored.record).unwrap_or(u64::MAX));
            into.insert(stored.offset, (key, value));
        }
    }

    /// The table of a consumer that begins at this offset.
    fn into_table(mut self, start: u64) -> Table {
        let mut table = Table::new();
        for (offset, (key, value)) in self.visible.split_off(&start) {
            match value {
                Some(value) => table.insert(key, (offset, value)),
                None => table.remove(&key),
            };
        }
        table
    }
}

/// A log up to its high watermark gives the same table as everything that was committed from its start offset on. How far the start
/// may rise is the matter of [`Law::TrimsAreCommitted`]. Keys that occur in the batches `lost` are not compared.
pub(crate) fn judge<'a>(
    at: TopicPartition,
    id: BrokerId,
    committed: impl Iterator<Item = &'a Bytes>,
    lost: &[&Bytes],
    log: &Log,
    high_watermark: u64,
) -> Result<(), String> {
    let mut expected = Reader::default();
    committed.for_each(|batch| expected.read(batch));
    let found = table_of(at, id, log, high_watermark)?;
    compare(at, id, expected.into_table(log.start_offset()), found, &keys_in(lost.iter().copied()))
}

/// The same for a history that may have forked. Compaction may have removed the older values of a lost record's key, so that key is
/// compared only once it has been written again. Nor is a key compared whose latest record, or its marker, lies beyond the high
/// watermark. Returns the log's table.
pub(super) fn judge_history(
    at: TopicPartition,
    id: BrokerId,
    history: &History,
    log: &Log,
    high_watermark: u64,
) -> Result<Table, String> {
    let (mut expected, mut lost) = (Reader::default(), keys_in(history.lost.iter()));
    let is_reached = |batch: &&Bytes| Header::parse(batch).is_ok_and(|header| header.next_offset() <= high_watermark);
    let (reached, later): (Vec<_>, Vec<_>) = history.batches_from(0).partition(is_reached);
    reached.into_iter().for_each(|batch| expected.read(batch));
    for (offset, (key, _)) in &expected.visible {
        if history.lost_keys.get(key).is_some_and(|since| offset >= since) {
            lost.remove(key);
        }
    }
    if !later.is_empty() {
        lost.extend(keys_in(later.into_iter()));
        lost.extend(expected.open.values().flat_map(Records::values).map(|(key, _)| key.clone()));
    }
    let found = table_of(at, id, log, high_watermark)?;
    compare(at, id, expected.into_table(log.start_offset()), found.clone(), &lost).map(|()| found)
}

pub(super) fn keys_in<'a>(batches: impl Iterator<Item = &'a Bytes>) -> BTreeSet<Bytes> {
    let stored = batches.flat_map(|batch| records(batch, &Limits::default()).into_iter().flatten());
    stored.filter_map(|it| it.ok()?.record.key).collect()
}

fn table_of(at: TopicPartition, id: BrokerId, log: &Log, high_watermark: u64) -> Result<Table, String> {
    let (mut found, mut next) = (Reader::default(), log.start_offset());
    while next < high_watermark {
        let read = log.read(next, 1, high_watermark, true).map_err(|e| format!("{at}: {e}"))?;
        let batch = batches(&read).next().and_then(Result::ok);
        let upto = batch.as_ref().and_then(|batch| Header::parse(batch).ok()).map(|header| header.next_offset());
        let what =
            || format!("{at}: broker {id} has nothing to read at {next}, its high watermark is {high_watermark}");
        let Some((batch, upto)) = batch.zip(upto).filter(|(_, upto)| *upto > next) else {
            return Err(Law::EveryOffsetIsReadable.broken(what()));
        };
        for offset in next + 1..upto {
            let same = log.read(offset, 1, high_watermark, true).map_err(|e| format!("{at}: {e}"))?;
            let what = || format!("{at}: broker {id} has nothing to read at {offset}");
            holds(Law::EveryOffsetIsReadable, !same.is_empty(), what)?;
        }
        found.read(&batch);
        next = upto;
    }
    Ok(found.into_table(log.start_offset()))
}

fn compare(
    at: TopicPartition,
    id: BrokerId,
    mut expected: Table,
    mut found: Table,
    lost: &BTreeSet<Bytes>,
) -> Result<(), String> {
    expected.retain(|key, _| !lost.contains(key));
    found.retain(|key, _| !lost.contains(key));
    for (key, expected) in &expected {
        let found = found.get(key);
        let what = || format!("{at}: {key:?} is {expected:?}, and broker {id} has {found:?}");
        holds(Law::LatestValuesStay, found == Some(expected), what)?;
    }
    let back = found.iter().find(|(key, _)| !expected.contains_key(*key));
    holds(Law::LatestValuesStay, back.is_none(), || format!("{at}: {back:?} was deleted, and broker {id} has it"))
}
