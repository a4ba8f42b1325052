//! What the row of a partition says: where its tail is, and whether the copy has everything below its end.

use crate::pb;
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::pb::backup::v1::CutLabel;
use std::fmt;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::{Duration, UNIX_EPOCH};
use uuid::Uuid;

/// Where the sealed stretches end, and the tail begins.
pub fn tail_base(copy: &pb::Copy) -> u64 {
    copy.first.max(copy.sealed.map_or(0, |sealed| sealed.offset))
}

pub fn stored_offset(copy: &pb::Copy) -> u64 {
    copy.stored.map_or(copy.first, |stored| stored.offset)
}

pub fn label(cut: &pb::Cut) -> CutLabel {
    CutLabel { number: cut.number, time_ms: cut.time_ms }
}

/// A time since 1970, for messages.
pub fn time_text(ms: u64) -> String {
    /// The end of the year 9999.
    const LATEST_MS: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms.min(LATEST_MS))).to_string()
}

/// Whether a cut may come after one with this hash. A take-over that could not read the cut before names zeroes. It uses nothing of
/// earlier cuts, so it still fits when that one has been put back.
pub(crate) fn follows(cut: &pb::Cut, hash: &[u8; 32]) -> bool {
    let begins_anew = || cut.full == cut.number && rows_of(cut).all(|(_, row)| copy_of(row).generation == cut.number);
    cut.previous[..] == *hash || (cut.previous[..] == [0; 32] && begins_anew())
}

pub(crate) fn copy_of(row: &pb::Row) -> &pb::Copy {
    static EMPTY: LazyLock<pb::Copy> = LazyLock::new(pb::Copy::default);
    row.copy.as_ref().unwrap_or(LazyLock::force(&EMPTY))
}

pub(crate) fn end_of(row: &pb::Row) -> u64 {
    row.end.map_or(0, |end| end.offset)
}

/// The offsets that a restore of the row has.
pub(crate) fn span_of(row: &pb::Row) -> Range<u64> {
    row.start.min(end_of(row))..end_of(row)
}

pub(crate) fn topic_id(id: &[u8]) -> Option<TopicId> {
    Uuid::from_slice(id).ok().map(TopicId)
}

pub(crate) fn rows_of(cut: &pb::Cut) -> impl Iterator<Item = (TopicPartition, &pb::Row)> {
    let topics = cut.topics.iter().filter_map(|topic| Some((topic_id(&topic.topic_id)?, &topic.rows)));
    topics
        .flat_map(|(topic, rows)| rows.iter().map(move |row| (TopicPartition { topic, partition: row.partition }, row)))
}

/// Why a cut cannot restore a partition as it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LackCause {
    NoRow,
    NotStored,
    BeginsLater,
    Compacted,
    Diverged,
}

impl fmt::Display for LackCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            LackCause::NoRow => "the backup had not yet learned of the partition",
            LackCause::NotStored => "its last records have not been uploaded",
            LackCause::BeginsLater => "its first records were deleted before they were uploaded",
            LackCause::Compacted => "compaction had removed values of that time before they were uploaded",
            LackCause::Diverged => "its log had lost records, and the backup has other ones than the cut",
        })
    }
}

/// A copy on its way to the end that some cut has for it.
#[derive(Debug, Clone)]
pub(crate) struct Approach {
    pub(crate) start: u64,
    pub(crate) end: pb::Position,
    pub(crate) generation: u64,
    pub(crate) first: u64,
    pub(crate) stored: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    Complete,
    Waiting,
    Lacking(LackCause),
}

impl Approach {
    /// How the copy stands in the cut's own row.
    pub(crate) fn begin(row: &pb::Row) -> (Approach, Standing) {
        let (copy, end) = (copy_of(row), row.end.unwrap_or_default());
        let stored = stored_offset(copy);
        let approach = Approach { start: row.start, end, generation: copy.generation, first: copy.first, stored };
        let standing = if end.offset <= row.start {
            Standing::Complete
        } else if copy.first > row.start {
            Standing::Lacking(LackCause::BeginsLater)
        } else if stored > end.offset
            || (stored == end.offset && !approach.ends_in(copy.stored.and_then(|at| at.epoch)))
        {
            Standing::Lacking(LackCause::Diverged)
        } else {
            approach.judge(copy)
        };
        (approach, standing)
    }

    /// How it stands after the partition's row in a later cut.
    pub(crate) fn advance(&mut self, row: &pb::Row) -> Standing {
        let copy = copy_of(row);
        if copy.generation != self.generation {
            return Standing::Lacking(LackCause::NotStored);
        }
        for place in &row.places {
            if place.base != self.stored {
                return Standing::Lacking(LackCause::NotStored);
            }
            if place.end >= self.end.offset && !self.ends_in(Some(place.epoch)) {
                return Standing::Lacking(LackCause::Diverged);
            }
            self.stored = place.end.min(self.end.offset);
            if self.stored == self.end.offset {
                return self.judge(copy);
            }
        }
        if stored_offset(copy) == self.stored { self.judge(copy) } else { Standing::Lacking(LackCause::NotStored) }
    }

    /// The offsets that the copy can give, if not as they were.
    pub(crate) fn usable(&self) -> Range<u64> {
        let start = self.start.max(self.first);
        start..self.stored.max(start)
    }

    /// An end without an epoch was read from another kind of cluster, which does not tell it.
    fn ends_in(&self, epoch: Option<u32>) -> bool {
        self.end.epoch.is_none() || self.end.epoch == epoch
    }

    fn judge(&self, copy: &pb::Copy) -> Standing {
        if copy.horizon.is_some_and(|horizon| horizon.offset > self.end.offset) {
            Standing::Lacking(LackCause::Compacted)
        } else if self.stored == self.end.offset {
            Standing::Complete
        } else {
            Standing::Waiting
        }
    }
}
