//! Writes the offsets that a restore leaves out into the log, so that every later leader finds them there, whatever the backup has by then.
//!
//! A *hole* is an empty batch like those in the gaps of compaction, except for a tag in its base timestamp, which means nothing without
//! records. The tag follows from the restore's id, because a restored log is backed up again, and its holes are gaps to the next restore.
//!
//! Compaction would drop the tag, but waits for the end of the restore. A read that begins or ends within a hole would drop it too, so a
//! hole never reaches across the log's start.

use protocol::batch::{self, BatchError, BatchInfo, Header, Limits, Origin};
use protocol::ids::RestoreId;
use std::ops::Range;

/// The timestamps of a gap, and the largest timestamp of a hole.
const NO_TIMESTAMP: i64 = -1;

/// The base timestamp of the holes of one restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Tag(i64);

impl Tag {
    /// The last 6 bytes of an id are random in every release. The tag is negative, so that it never passes for a time.
    pub(crate) fn of(restore: RestoreId) -> Self {
        let random = restore.0.as_bytes()[10..].iter().fold(0_i64, |high, byte| (high << 8) | i64::from(*byte));
        Self(NO_TIMESTAMP - 1 - random)
    }

    pub(crate) fn is_on(self, header: &Header) -> bool {
        header.record_count == 0 && header.base_timestamp == self.0 && header.max_timestamp == NO_TIMESTAMP
    }

    /// The batches of a hole. There are several if one cannot span all its offsets.
    pub(crate) fn hole(self, offsets: &Range<u64>, epoch: u32) -> Result<(Vec<u8>, Vec<BatchInfo>), BatchError> {
        let (mut batches, mut infos, mut base) = (Vec::new(), Vec::new(), offsets.start);
        while base < offsets.end {
            let gap = Header::parse(&batch::gap(base, offsets.end, epoch))?;
            // That takes both timestamps from the largest one.
            let mut one = batch::without_records(&Header { max_timestamp: self.0, ..gap });
            batch::set_max_timestamp(&mut one, NO_TIMESTAMP);
            infos.push(batch::check(&one, &Limits::default(), Origin::Cluster)?);
            batches.extend(one);
            base = gap.next_offset();
        }
        Ok((batches, infos))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::backup::restore_id;

    fn tag(byte: u8) -> Tag {
        Tag::of(restore_id(&[byte; 16]).unwrap())
    }

    #[test]
    fn a_hole_differs_from_a_gap_only_by_the_tag_of_its_own_restore() {
        let (_, infos) = tag(7).hole(&(3..9), 2).unwrap();
        let (hole, gap) = (infos[0].header, Header::parse(&batch::gap(3, 9, 2)).unwrap());
        // The next release has to find the holes that this one has written.
        assert_eq!(hole, Header { base_timestamp: -0x0707_0707_0709, crc: hole.crc, ..gap });
        assert!(tag(7).is_on(&hole) && !tag(8).is_on(&hole));
        assert!(!Tag::of(RestoreId::default()).is_on(&gap));
    }

    #[test]
    fn a_hole_with_more_offsets_than_a_batch_can_span_is_tagged_throughout() {
        let (batches, infos) = tag(7).hole(&(5..5_000_000_000), 2).unwrap();
        let ends: Vec<u64> = infos.iter().map(|info| info.header.next_offset()).collect();
        assert_eq!(ends, [2_147_483_653, 4_294_967_301, 5_000_000_000]);
        assert!(infos.iter().all(|info| tag(7).is_on(&info.header)));
        assert_eq!(batches.len(), 3 * Header::LEN);
    }
}
