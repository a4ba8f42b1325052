//! Compares the batches that a backup gives back with those that were committed. They have to be the same, byte by byte. Of a compacted
//! topic, each record has to be one that was written at its offset, and each key has to have the value that it had, or none.
//! A batch in which the log starts may lack records below that start, and no others.

use super::history::{Batch, History, Record, committed};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use bytes::Bytes;
use protocol::batch::{self, Header, Limits};
use protocol::extract::Position;
use std::collections::BTreeMap;

/// The last committed record of each key, from an offset on.
pub(super) fn latest<'a>(batches: impl IntoIterator<Item = &'a Batch>, start: u64) -> BTreeMap<&'a Bytes, &'a Record> {
    let mut records = committed(batches);
    records.sort_unstable_by_key(|record| record.offset);
    let keyed = records.into_iter().filter(|record| record.offset >= start);
    keyed.filter_map(|record| Some((record.key.as_ref()?, record))).collect()
}

/// Whether a batch is the one that was written, but for records below the start.
fn is_same(written: &Batch, (header, bytes): &(Header, Bytes), start: u64) -> bool {
    let rest = |bytes: &Bytes| match batch::compact(bytes, &Limits::default(), None, |record| record.offset >= start) {
        Ok(batch::Compacted::Part(rest)) => Bytes::from(rest),
        _ => bytes.clone(),
    };
    written.bytes == *bytes || (header.base_offset < start && rest(&written.bytes) == rest(bytes))
}

/// Says how `found` differs from the history between `start` and `end`.
pub(super) fn compare(
    history: &History,
    span: (u64, Position),
    found: Vec<(Header, Bytes)>,
    tally: &mut Tally,
) -> Result<(), String> {
    compare_except(history, span, found, |_| false, tally)
}

/// The same, but some keys need not have their latest value.
pub(super) fn compare_except(
    history: &History,
    (start, end): (u64, Position),
    mut found: Vec<(Header, Bytes)>,
    may_differ: impl Fn(&Bytes) -> bool,
    tally: &mut Tally,
) -> Result<(), String> {
    if end.offset > start && !history.has_committed(end) {
        return Err(format!("no log was ever committed up to {end:?}"));
    }
    let counts = |header: &Header| header.next_offset() > start && header.record_count > 0;
    let mut written = history.before(end);
    written.retain(|batch| counts(&batch.header));
    found.retain(|(header, _)| counts(header));
    let same = written.iter().zip(&found).take_while(|(written, found)| is_same(written, found, start)).count();
    if same == written.len().max(found.len()) {
        return Ok(());
    }
    if !history.is_compacted {
        let (written, found) = (written.get(same).map(|batch| batch.header), found.get(same).map(|batch| batch.0));
        return Err(format!("where the log had {written:?}, there is {found:?}"));
    }
    let found: Vec<_> = found.into_iter().map(|(header, bytes)| Batch::new(header, bytes)).collect();
    let all: Vec<_> = written.iter().flat_map(|batch| &batch.records).collect();
    let was_written =
        |record: &Record| all.binary_search_by_key(&record.offset, |it| it.offset).is_ok_and(|at| all[at] == record);
    if let Some(record) = found.iter().flat_map(|batch| &batch.records).find(|record| !was_written(record)) {
        return Err(format!("the log never had {record:?}"));
    }
    let (then, now) = (latest(written, start), latest(&found, start));
    let value = |record: Option<&&Record>| record.filter(|record| !record.is_tombstone).map(|record| record.offset);
    let is_wrong = |key: &Bytes| value(then.get(key)) != value(now.get(key)) && !may_differ(key);
    if let Some(key) = then.keys().chain(now.keys()).find(|key| is_wrong(key)) {
        return Err(format!("key {key:?} had {:?}, and has {:?}", then.get(*key), now.get(*key)));
    }
    tally.sometimes(Sometimes::CompactedCutRead);
    tally.saw_if(then.len() > now.len(), Sometimes::ForgottenKeyStayedDeleted);
    Ok(())
}
