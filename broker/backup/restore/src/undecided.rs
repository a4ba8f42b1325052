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

/// The open transactions of one partition, as far as it has been read. Reading must begin no later than any of them.
#[derive(Debug, Default)]
pub(crate) struct Transactions {
    open: BTreeMap<i64, Open>,
    left_out: Vec<Range<u64>>,
}

impl Transactions {
    /// These offsets, which follow those read so far, are missing in the log.
    pub(crate) fn skip(&mut self, offsets: Range<u64>) {
        for open in self.open.values_mut() {
            if let Open::Whole(records) = std::mem::replace(open, Open::Undecided) {
                self.left_out.extend(records);
            }
        }
        extend(&mut self.left_out, offsets);
    }

    /// The offsets that were skipped since the last call, and those of the records that were given up. These are aborted by their
    /// producer's next marker, or when the topic opens.
    pub(crate) fn take_left_out(&mut self) -> Vec<Range<u64>> {
        std::mem::take(&mut self.left_out)
    }

    /// Takes note of a batch that is in the log already.
    pub(crate) fn recall(&mut self, header: &Header) {
        self.ends_undecided(header);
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
                Open::Undecided => extend(&mut self.left_out, offsets),
            }
            return false;
        }
        matches!(self.open.remove(&producer), Some(Open::Undecided))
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
    use crate::lane::{Lane, Tag};
    use archive::testing::partition;
    use protocol::ids::{LeaderEpoch, RestoreId};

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
        let shape = Shape {
            leader_epoch: LeaderEpoch(9),
            end: log_end,
            open: open.iter().copied().collect(),
            ..Shape::default()
        };
        Lane::new(
            partition(1, 0),
            Extent { start: 0, end: 10, epoch: 1, ..Extent::default() },
            shape,
            Some((tag(), checked)),
        )
    }

    fn tag() -> Tag {
        Tag::of(RestoreId::default())
    }

    fn hole(tag: Tag, offset: u64) -> Vec<u8> {
        tag.hole(&(offset..offset + 1), 1).unwrap().0
    }

    fn left_out(lane: &mut Lane) -> Vec<u64> {
        lane.take_left_out().into_iter().flatten().collect()
    }

    fn recall(lane: &mut Lane, log: &[Vec<u8>]) {
        let headers: Vec<Header> = log.iter().map(|one| Header::parse(one).unwrap()).collect();
        lane.recall(&headers);
        assert_eq!(lane.unrecalled(), None);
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
            assert_eq!(lane.skip(3, 4).unwrap().unwrap().batches.to_vec(), hole(tag(), 3));
            assert_eq!(left_out(&mut lane), [1, 3], "no further marker may come");
            assert_eq!(take(&mut lane, &after(outcome)), Some(after(ABORT).concat()));
            assert_eq!(left_out(&mut lane), [4]);
        }
    }

    #[test]
    fn a_later_pass_goes_by_the_holes_of_the_log_although_the_backup_is_whole_again() {
        let mut lane = lane(5, &[(7, 1)], 0);
        recall(&mut lane, &[before(), vec![hole(tag(), 3), stored(4, 7, None)]].concat());
        let all = [before(), vec![stored(3, 7, Some(ABORT))], after(COMMIT)].concat();
        assert_eq!(take(&mut lane, &all), Some(after(ABORT)[1..].concat()));
        assert_eq!(left_out(&mut lane), [1, 3, 4]);
    }

    #[test]
    fn a_transaction_commits_across_a_gap_of_compaction_or_the_hole_of_an_earlier_restore() {
        let earlier = Tag::of(protocol::rpc::backup::restore_id(&[7; 16]).unwrap());
        for gap in [batch::gap(3, 4, 1), hole(earlier, 3)] {
            let mut lane = lane(5, &[(7, 1)], 0);
            recall(&mut lane, &[before(), vec![gap, stored(4, 7, None)]].concat());
            // The backup has lost by now what the log was filled from.
            assert!(lane.skip(0, 5).unwrap().is_none());
            let rest = after(COMMIT);
            assert_eq!(take(&mut lane, &rest[1..]), Some(rest[1..].concat()));
            assert!(left_out(&mut lane).is_empty());
        }
    }

    #[test]
    fn a_transaction_that_is_open_in_the_log_commits_if_the_log_has_all_of_it() {
        let mut lane = lane(3, &[(7, 1)], 3);
        assert_eq!(lane.read, 1);
        recall(&mut lane, &before()[1..]);
        assert!(lane.skip(1, 3).unwrap().is_none());
        let rest = [vec![stored(3, 7, None)], after(COMMIT)].concat();
        assert_eq!(take(&mut lane, &rest), Some(rest.concat()));
        assert!(left_out(&mut lane).is_empty());
    }

    #[test]
    fn a_transaction_that_is_open_in_the_log_is_aborted_by_a_later_hole() {
        let mut lane = lane(3, &[(7, 1)], 3);
        recall(&mut lane, &before()[1..]);
        lane.skip(3, 4).unwrap();
        assert_eq!(take(&mut lane, &after(COMMIT)), Some(after(ABORT).concat()));
        assert_eq!(left_out(&mut lane), [1, 3, 4]);
    }
}
