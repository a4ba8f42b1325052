//! What the topics of a restore have to contain once it is done. Topics have the ids that they have in the backup.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{TopicId, TopicPartition};
use protocol::rpc::pb::cuts::v1::GroupOffsets;
use std::collections::{BTreeMap, BTreeSet};

/// The records of one partition at the cut.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Extent {
    pub(crate) start: u64,
    /// Never below the start.
    pub(crate) end: u64,
    /// No batch has a higher leader epoch.
    pub(crate) epoch: u32,
    /// An estimate.
    pub(crate) bytes: u64,
    /// The log that was backed up may have had holes.
    pub(crate) may_have_holes: bool,
}

impl Extent {
    pub(crate) fn records(&self) -> u64 {
        self.end - self.start
    }

    /// Whether a log has all these records, and has taken writes or deleted records since. That happens when a recovery of the
    /// controllers has lost the end of a restore.
    pub(crate) fn is_outgrown(&self, start: u64, end: u64) -> bool {
        end > self.end || end == self.end && start > self.start
    }

    /// An estimate of the bytes below an offset.
    pub(crate) fn bytes_below(&self, offset: u64) -> u64 {
        let done = u128::from(offset.clamp(self.start, self.end) - self.start);
        let share = (u128::from(self.bytes) * done).checked_div(self.records().into());
        share.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(self.bytes)
    }
}

/// The ends and the groups' offsets of a cut.
#[derive(Debug, Clone, Default)]
pub struct Goal {
    pub(crate) extents: BTreeMap<TopicPartition, Extent>,
    pub(crate) groups: Vec<GroupOffsets>,
    /// Of the producer ids in the records.
    pub(crate) producer_prefixes: BTreeSet<u32>,
}

impl Goal {
    pub(crate) fn extent(&self, at: TopicPartition) -> Result<Extent, ApiError> {
        let missing = || ApiError::new(ErrorCode::BackupDamaged, format!("the cut has no row for partition {at}"));
        self.extents.get(&at).copied().ok_or_else(missing)
    }

    /// The partitions of a topic, in order.
    pub(crate) fn extents_of(&self, topic: TopicId) -> impl Iterator<Item = &Extent> {
        let at = |partition| TopicPartition { topic, partition };
        self.extents.range(at(0)..=at(u32::MAX)).map(|(_, extent)| extent)
    }
}
