//! What backup and restore mean for groups.
//!
//! * The backup asks for the offsets of all groups every few seconds, and gets only those of groups that have changed. Versions count the
//!   changes in memory. Each coordinator begins at a random number, so it knows a version of its own from that of any other.
//! * A topic that is being restored counts as deleted and restorable. So no member is assigned its partitions, no client commits in it,
//!   and its restored offsets wait with those of deleted topics. They appear when it opens, and go if the restore is cancelled.

use crate::change::Change;
use crate::group::Group;
use crate::links::{Committed, GroupOffsets};
use crate::step::Step;
use crate::topics::Topics;
use std::collections::BTreeMap;

/// All groups of a coordinator that have offsets.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// What to name in the next request.
    pub version: u64,
    /// None: as at the version that the request has named.
    pub groups: BTreeMap<String, Option<GroupOffsets>>,
}

/// The versions of one coordinator's offsets.
#[derive(Debug)]
pub(crate) struct Versions {
    first: u64,
    pub(crate) present: u64,
}

impl Versions {
    /// Neighbouring seeds give versions that are far apart.
    pub(crate) fn new(seed: u64) -> Self {
        let first = 1 + (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 1);
        Self { first, present: first }
    }

    pub(crate) fn raise(&mut self) -> u64 {
        self.present += 1;
        self.present
    }

    /// The one among these that this coordinator has given out.
    pub(crate) fn own(&self, versions: &[u64]) -> Option<u64> {
        versions.iter().copied().filter(|version| (self.first..=self.present).contains(version)).min()
    }
}

impl Group {
    /// Its offsets, also in topics that are deleted or being restored: such a topic may be open by the time the cut reads its ends.
    pub(crate) fn backed_up(&self, topics: &dyn Topics) -> GroupOffsets {
        let mut found = self.committed(topics);
        for (at, value) in self.offsets_set_aside() {
            found.entry(at).or_insert_with(|| Committed::of(value));
        }
        found
    }

    /// Stores offsets of topics that are being restored. Returns false if some were left out for lack of room.
    pub(crate) fn restore_offsets(&mut self, step: &mut Step<'_>, offsets: &GroupOffsets, keeps_known: bool) -> bool {
        for (&(id, partition), committed) in offsets {
            let is_known = self.deleted_topic_offsets.get(&id).is_some_and(|known| known.contains_key(&partition));
            if is_known && keeps_known {
                continue;
            }
            if step.is_full && !is_known {
                return false;
            }
            let value = committed.value(id, step.now.latest);
            self.write(step, Change::DeletedTopicOffset(id, partition, Some(value)));
            step.may_split();
        }
        true
    }
}
