//! Aborts the transactions whose outcome may have been in a skipped range.
//!
//! If an abort marker is skipped, the producer's next commit marker would commit the aborted records too. Nothing tells that from a single
//! transaction across the range. So the first marker after it becomes an abort, and the records that it ends count as left out.

use bytes::Bytes;
use protocol::batch::{self, BatchBuilder, BatchError, BatchInfo, Compression, Header, Limits, Origin};
use std::collections::BTreeMap;
use std::ops::Range;

/// The keys of markers: two bytes of version, and two of type.
const ABORT: &[u8] = &[0, 0, 0, 0];
const COMMIT: &[u8] = &[0, 0, 0, 1];

#[derive(Debug)]
enum Open {
    /// Nothing was skipped since its first record. These are its offsets.
    Whole(Vec<Range<u64>>),
    Undecided,
}

/// The open transactions of one partition, as far as it has been read.
#[derive(Debug)]
pub(crate) struct Transactions {
    open: BTreeMap<i64, Open>,
    /// Where the transactions begin that were open at `log_end`. An earlier pass may have skipped other ranges than this one does.
    open_in_log: BTreeMap<i64, u64>,
    /// Where the log ended when this pass began.
    log_end: u64,
    aborted: Vec<Range<u64>>,
}

impl Transactions {
    /// Reading must begin no later than any transaction that is open in the log.
    pub(crate) fn new(open_in_log: BTreeMap<i64, u64>, log_end: u64) -> Self {
        Self { open: BTreeMap::new(), open_in_log, log_end, aborted: Vec::new() }
    }

    /// The offsets from those read so far up to `end` are skipped.
    pub(crate) fn skip(&mut self, end: u64) {
        let logged = self.open_in_log.iter().filter(|(_, first)| **first < end).map(|(producer, _)| producer);
        let producers: Vec<i64> = self.open.keys().chain(logged).copied().collect();
        for producer in producers {
            self.give_up(producer);
        }
    }

    /// The offsets of the records that were given up since the last call. They are aborted by their producer's next marker, or when
    /// the topic opens.
    pub(crate) fn take_aborted(&mut self) -> Vec<Range<u64>> {
        std::mem::take(&mut self.aborted)
    }

    /// Reads the next batches. If they are not restored as they are, returns those that take their place.
    pub(crate) fn read(
        &mut self,
        batches: &Bytes,
        infos: &[BatchInfo],
    ) -> Result<Option<(Bytes, Vec<BatchInfo>)>, BatchError> {
        let (mut changed, mut restored, mut position) = (None::<Vec<u8>>, Vec::new(), 0);
        for info in infos {
            let original = batches.slice(position..position + info.len);
            let abort = if self.ends_undecided(&info.header) { as_abort(&info.header, &original)? } else { None };
            if let Some(abort) = abort {
                restored.push(batch::check(&abort, &Limits::default(), Origin::Cluster)?);
                changed.get_or_insert_with(|| batches[..position].to_vec()).extend(abort);
            } else {
                restored.push(*info);
                if let Some(changed) = &mut changed {
                    changed.extend_from_slice(&original);
                }
            }
            position += info.len;
        }
        Ok(changed.map(|changed| (changed.into(), restored)))
    }

    /// Takes note of a batch, and says whether it is a marker that ends an undecided transaction.
    fn ends_undecided(&mut self, header: &Header) -> bool {
        if !header.attributes.is_transactional() || header.record_count == 0 {
            return false;
        }
        let (producer, offsets) = (header.producer_id, header.base_offset..header.next_offset());
        if !header.attributes.is_control() {
            match self.open.entry(producer).or_insert(Open::Whole(Vec::new())) {
                Open::Whole(whole) => extend(whole, offsets),
                Open::Undecided => extend(&mut self.aborted, offsets),
            }
            return false;
        }
        if offsets.start >= self.log_end {
            self.open_in_log.remove(&producer);
        } else if self.open_in_log.get(&producer).is_some_and(|first| *first < offsets.start) {
            // The log lacks this marker, because an earlier pass could not read it.
            self.give_up(producer);
            return false;
        }
        matches!(self.open.remove(&producer), Some(Open::Undecided))
    }

    fn give_up(&mut self, producer: i64) {
        if let Some(Open::Whole(offsets)) = self.open.insert(producer, Open::Undecided) {
            self.aborted.extend(offsets);
        }
    }
}

fn extend(ranges: &mut Vec<Range<u64>>, offsets: Range<u64>) {
    match ranges.last_mut().filter(|last| last.end == offsets.start) {
        Some(last) => last.end = offsets.end,
        None => ranges.push(offsets),
    }
}

/// The abort marker that replaces this marker, if it is a commit.
fn as_abort(header: &Header, marker: &Bytes) -> Result<Option<Vec<u8>>, BatchError> {
    let record = batch::records(marker, &Limits::default())?.next().transpose()?.map(|stored| stored.record);
    let is_commit = |key: &Bytes| key.get(2..4) == COMMIT.get(2..4);
    let commit = record.filter(|record| record.key.as_ref().is_some_and(is_commit));
    commit.map(|commit| marker_like(header, commit.timestamp, ABORT, commit.value.as_deref())).transpose()
}

/// A marker with the producer, the offset and the leader epoch of `header`.
fn marker_like(header: &Header, timestamp: i64, key: &[u8], value: Option<&[u8]>) -> Result<Vec<u8>, BatchError> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(header.producer_id, header.producer_epoch, header.base_sequence);
    builder.push(timestamp, Some(key), value, &[])?;
    let mut marker = builder.build()?;
    batch::set_transactional(&mut marker, true);
    batch::stamp(&mut marker, header.base_offset, header.leader_epoch.unwrap_or(0));
    Ok(marker)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Shape;
    use crate::goal::Extent;
    use crate::lane::Lane;
    use archive::testing::partition;
    use protocol::ids::LeaderEpoch;

    /// A batch of one record of this producer's transaction, or its marker.
    fn stored(offset: u64, producer: i64, marker: Option<&[u8]>) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(producer, 0, if marker.is_some() { -1 } else { 0 });
        builder.push(5, marker, Some(&[0; 6]), &[]).unwrap();
        let mut bytes = builder.build().unwrap();
        batch::set_transactional(&mut bytes, marker.is_some());
        batch::stamp(&mut bytes, offset, 1);
        bytes
    }

    fn take(lane: &mut Lane, batches: &[Vec<u8>]) -> Option<Vec<u8>> {
        let check = |one: &Vec<u8>| batch::check(one, &Limits::default(), Origin::Cluster).unwrap();
        let infos: Vec<_> = batches.iter().map(check).collect();
        let append = lane.take(infos[0].header.base_offset, &batches.concat().into(), &infos).unwrap()?;
        assert_eq!(append.infos.iter().map(|info| info.len).sum::<usize>(), append.batches.len());
        Some(append.batches.to_vec())
    }

    fn lane(log_end: u64, open: &[(i64, u64)], checked: u64) -> Lane {
        let shape =
            Shape { leader_epoch: LeaderEpoch(9), start: 0, end: log_end, open: open.iter().copied().collect() };
        Lane::new(partition(1, 0), Extent { start: 0, end: 10, epoch: 1, bytes: 0 }, shape, Some(checked))
    }

    fn aborted(lane: &mut Lane) -> Vec<u64> {
        lane.take_aborted().into_iter().flatten().collect()
    }

    /// The offsets below 3. The transaction of producer 7 stays open.
    fn before() -> Vec<Vec<u8>> {
        vec![stored(0, 8, None), stored(1, 7, None), stored(2, 8, Some(COMMIT))]
    }

    /// The offsets from 4 on. `outcome` is the next marker of producer 7.
    fn after(outcome: &[u8]) -> Vec<Vec<u8>> {
        let later = [stored(6, 8, None), stored(7, 8, Some(COMMIT)), stored(8, 7, None), stored(9, 7, Some(COMMIT))];
        [vec![stored(4, 7, None), stored(5, 7, Some(outcome))], later.to_vec()].concat()
    }

    #[test]
    fn records_whose_abort_marker_may_be_skipped_are_not_committed_with_the_next_transaction() {
        for outcome in [COMMIT, ABORT] {
            let mut lane = lane(0, &[], 0);
            assert_eq!(take(&mut lane, &before()), Some(before().concat()));
            lane.skip(3, 4).unwrap();
            assert_eq!(aborted(&mut lane), [1], "no further marker may come");
            assert_eq!(take(&mut lane, &after(outcome)), Some(after(ABORT).concat()));
            assert_eq!(aborted(&mut lane), [4]);
        }
    }

    #[test]
    fn a_later_pass_goes_by_the_transactions_that_are_open_in_the_log() {
        let all = [before(), vec![stored(3, 7, Some(ABORT))], after(COMMIT)].concat();
        // An earlier pass has skipped offset 3, and appended offset 4. Now another range is unreadable, or none.
        for unreadable in [3..4, 1..2, 5..5] {
            let mut lane = lane(5, &[(7, 1)], 5);
            assert_eq!(lane.read, 1);
            let mut appended = Vec::new();
            for offset in 1..10 {
                if unreadable.contains(&offset) {
                    lane.skip(offset, offset + 1).unwrap();
                } else {
                    appended.extend(take(&mut lane, &all[usize::try_from(offset).unwrap()..][..1]));
                }
            }
            assert_eq!(appended, after(ABORT)[1..], "{unreadable:?}");
            let reported = if unreadable.contains(&1) { vec![4] } else { vec![1, 4] };
            assert_eq!(aborted(&mut lane), reported, "{unreadable:?}");
        }
    }

    #[test]
    fn a_transaction_that_is_open_in_the_log_commits_if_nothing_of_it_was_skipped() {
        let mut lane = lane(5, &[(7, 4)], 0);
        assert_eq!(take(&mut lane, &[before(), vec![stored(3, 7, Some(ABORT))]].concat()), None);
        assert_eq!(take(&mut lane, &after(COMMIT)), Some(after(COMMIT)[1..].concat()));
        assert!(aborted(&mut lane).is_empty());
    }
}
