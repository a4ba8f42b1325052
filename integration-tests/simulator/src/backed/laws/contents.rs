//! Compares the batches that a backup gives back with those that were committed. They have to be the same, byte by byte. Of a compacted
//! topic, each record has to be one that was written at its offset, and each key has to have the value that it had, or none.
//! A batch from a backup may lack its first records, up to the start of the cut.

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

/// Whether a batch is the one that was written, or exactly its rest from an offset of at most `erased_to`.
fn is_same(written: &Bytes, found: &Bytes, erased_to: u64) -> bool {
    if written == found {
        return true;
    }
    let limits = Limits::default();
    let decode = |bytes: &Bytes| batch::records(bytes, &limits).ok()?.collect::<Result<Vec<_>, _>>().ok();
    let Some((all, left)) = decode(written).zip(decode(found)) else { return false };
    let from = left.first().map_or(0, |first| first.offset.min(erased_to));
    let rest = batch::compact(written, &limits, None, |record| record.offset >= from);
    // The backup calls `compact` too, so the records are also compared without it.
    left.len() < all.len()
        && all.iter().filter(|record| record.offset >= from).eq(&left)
        && matches!(rest, Ok(batch::Compacted::Part(rest)) if rest[..] == found[..])
}

/// Says how `found` differs from the history between `start` and `end`.
pub(super) fn compare(
    history: &History,
    span: (u64, Position),
    found: Vec<(Header, Bytes)>,
    tally: &mut Tally,
) -> Result<(), String> {
    compare_except(history, span, span.0, found, |_| false, tally)
}

/// The same, but only records below `erased_to` may have been erased, and some keys need not have their latest value.
pub(super) fn compare_except(
    history: &History,
    (start, end): (u64, Position),
    erased_to: u64,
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
    let same =
        written.iter().zip(&found).take_while(|(written, found)| is_same(&written.bytes, &found.1, erased_to)).count();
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_may_lack_only_its_first_records_and_only_erased_ones() {
        let of = |epoch: u32, kept: &[u64]| {
            let whole = archive::testing::batch(0, 4, epoch);
            match batch::compact(&whole, &Limits::default(), None, |record| kept.contains(&record.offset)) {
                Ok(batch::Compacted::Part(part)) => Bytes::from(part),
                _ => Bytes::from(whole),
            }
        };
        let (whole, rest) = (of(0, &[0, 1, 2, 3]), of(0, &[2, 3]));
        assert_eq!([0, 1, 2, 3].map(|erased_to| is_same(&whole, &rest, erased_to)), [false, false, true, true]);
        for wrong in [of(0, &[0, 2, 3]), of(0, &[2]), of(1, &[2, 3])] {
            assert!(!is_same(&whole, &wrong, 2));
        }
        assert!(!is_same(&rest, &whole, 2));
    }
}
