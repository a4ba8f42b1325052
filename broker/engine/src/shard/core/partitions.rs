//! A shard's partitions, and which of them may have changed, so that surveys and the measuring of loads need not visit the others.
//!
//! Invariant: every way to a mutable partition leads through this file, and forgets what is remembered of it.

use protocol::extract::Position;
use protocol::ids::{HistoryId, Millis, TopicId, TopicPartition};
use protocol::vitals::Load;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Deref, DerefMut, RangeBounds, RangeInclusive};
use std::sync::{Arc, OnceLock};

use super::foreign::partition_end;
use crate::mailbox::survey::LedLog;
use crate::partition::Partition;
use broker_replica::lease::{Guard, Now};
use broker_replica::{CommittedEnd, RoleName};

/// Boxed: a map's nodes are half empty, and a partition takes a kilobyte.
type ByPlace = BTreeMap<TopicPartition, Box<Partition>>;

#[derive(Debug, Default)]
pub(super) struct Partitions {
    all: ByPlace,
    changes: Changes,
}

#[derive(Debug, Default)]
struct Changes {
    /// Since the ends were last remembered.
    recent: Vec<TopicPartition>,
    /// Has all that may be led here, or have no leader. None: the replica has to be asked.
    ends: BTreeMap<TopicPartition, Option<LedEnd>>,
    /// The same by topic, from the first survey that has found all its ends remembered.
    lists: BTreeMap<TopicId, OnceLock<Arc<[LedLog]>>>,
    /// Those whose load may not be the one that was last measured.
    unmeasured: BTreeSet<TopicPartition>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct LedEnd {
    pub(super) committed: CommittedEnd,
    pub(super) is_backed_up: bool,
}

impl LedEnd {
    fn of(partition: &Partition, now: Now) -> Option<Self> {
        let replica = partition.replica();
        Some(Self { committed: replica.committed_end(now).ok()?, is_backed_up: replica.foreign().backup.is_some() })
    }
}

impl Changes {
    fn note(&mut self, partition: &mut Partition) {
        if !partition.is_changed() {
            partition.set_changed(true);
            self.recent.push(partition.at());
            self.ends.insert(partition.at(), None);
            self.lists.insert(partition.at().topic, OnceLock::new());
            self.unmeasured.insert(partition.at());
        }
    }
}

impl Deref for Partitions {
    type Target = ByPlace;

    fn deref(&self) -> &ByPlace {
        &self.all
    }
}

/// For a pass over all of them.
impl DerefMut for Partitions {
    fn deref_mut(&mut self) -> &mut ByPlace {
        self.all.values_mut().for_each(|partition| self.changes.note(partition));
        &mut self.all
    }
}

impl Partitions {
    pub(super) fn get_mut(&mut self, at: &TopicPartition) -> Option<&mut Partition> {
        let partition = self.all.get_mut(at)?;
        self.changes.note(partition);
        Some(partition)
    }

    pub(super) fn insert(&mut self, at: TopicPartition, mut partition: Box<Partition>) {
        partition.set_changed(false);
        self.changes.note(&mut partition);
        self.all.insert(at, partition);
    }

    pub(super) fn remove(&mut self, at: &TopicPartition) -> Option<Box<Partition>> {
        self.changes.ends.remove(at);
        self.changes.lists.remove(&at.topic);
        if self.all.range(whole(at.topic)).any(|(other, _)| other != at) {
            self.changes.lists.insert(at.topic, OnceLock::new());
        }
        self.changes.unmeasured.remove(at);
        self.all.remove(at)
    }

    /// This changes neither an end nor a load, so nothing is forgotten. False: the partition is not here.
    pub(super) fn keep_stored(&mut self, at: &TopicPartition, history: HistoryId, stored: Position) -> bool {
        let Some(partition) = self.all.get_mut(at) else { return false };
        partition.keep_stored(history, stored);
        true
    }

    pub(super) fn into_values(self) -> impl Iterator<Item = Box<Partition>> {
        self.all.into_values()
    }

    /// Remembers the ends of the changed partitions that a link or the backup will ask for.
    pub(super) fn remember_ends(&mut self, now: Now) {
        for at in std::mem::take(&mut self.changes.recent) {
            let Some(partition) = self.all.get_mut(&at) else { continue };
            partition.set_changed(false);
            let foreign = partition.replica().foreign();
            if !matches!(partition.replica().role(), RoleName::Leader(_) | RoleName::Leaderless) {
                self.changes.ends.remove(&at);
            } else if foreign.link.is_some() || foreign.backup.is_some() {
                self.changes.ends.insert(at, LedEnd::of(partition, now));
            }
        }
    }

    /// The ends of those that are led here, under the lease, with a known high watermark. In order.
    pub(super) fn ends(
        &self,
        range: impl RangeBounds<TopicPartition>,
        now: Now,
    ) -> impl Iterator<Item = (TopicPartition, LedEnd)> {
        self.changes.ends.range(range).filter_map(move |(at, remembered)| {
            let remembered = remembered.filter(|_| now.permits(Guard::Lease));
            Some((*at, remembered.or_else(|| LedEnd::of(self.all.get(at)?, now))?))
        })
    }

    /// [`Self::ends`] of one topic.
    pub(super) fn led_logs(&self, topic: TopicId, now: Now) -> Arc<[LedLog]> {
        let log = |(at, LedEnd { committed, .. })| LedLog {
            end: partition_end(at, &committed),
            rewinds: committed.rewinds,
            own_start: committed.own_start,
        };
        let list = || self.ends(whole(topic), now).map(log).collect();
        let are_remembered = || self.changes.ends.range(whole(topic)).all(|(_, end)| end.is_some());
        match self.changes.lists.get(&topic).filter(|_| now.permits(Guard::Lease)) {
            Some(known) if known.get().is_some() || are_remembered() => Arc::clone(known.get_or_init(list)),
            _ => list(),
        }
    }

    /// All that have no leader, and some others. In order.
    pub(super) fn maybe_leaderless(&self) -> impl Iterator<Item = (&TopicPartition, &Partition)> {
        let unknown = self.changes.ends.iter().filter(|(_, end)| end.is_none());
        unknown.filter_map(|(at, _)| Some((at, &**self.all.get(at)?)))
    }

    /// Measures the next partition whose load may have changed. Returns it, with its load if that is news.
    pub(super) fn measure_next(
        &mut self,
        after: Option<TopicPartition>,
        now: Millis,
    ) -> Option<(TopicPartition, Option<Load>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let at = *self.changes.unmeasured.range((from, Bound::Unbounded)).next()?;
        let partition = self.all.get_mut(&at)?;
        let load = partition.measure_load(now);
        if !partition.is_changed() && !partition.has_traffic() {
            self.changes.unmeasured.remove(&at);
        }
        Some((at, load))
    }
}

fn whole(topic: TopicId) -> RangeInclusive<TopicPartition> {
    TopicPartition { topic, partition: 0 }..=TopicPartition { topic, partition: u32::MAX }
}
