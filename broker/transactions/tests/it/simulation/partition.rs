//! The leader of a partition, as far as it has to do with transactions.

use crate::support::{Producer, WriteMarkers};
use std::collections::BTreeMap;

/// A transaction whose records are neither committed nor aborted yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Open {
    pub(super) name: usize,
    pub(super) transaction: u64,
    pub(super) since: u64,
}

#[derive(Debug)]
struct Known {
    epoch: i16,
    coordinator_epoch: i32,
    markers: u64,
    open: Option<Open>,
}

/// What a leader does with records.
pub(super) enum Verdict {
    /// They belong to a transaction that is open here.
    Append,
    /// The coordinator has to confirm them. They are taken only if no more markers have come by then.
    Ask(u64),
    /// Their producer has a higher epoch.
    Refuse,
}

#[derive(Debug, Default)]
pub(super) struct Partition(BTreeMap<i64, Known>);

impl Partition {
    pub(super) fn judge(&self, (id, epoch): Producer) -> Verdict {
        match self.0.get(&id) {
            None => Verdict::Ask(0),
            Some(known) if epoch < known.epoch => Verdict::Refuse,
            Some(known) if known.open.is_some() && epoch == known.epoch => Verdict::Append,
            Some(known) => Verdict::Ask(known.markers),
        }
    }

    /// Takes the first records of a transaction, unless a marker has come since they were judged.
    pub(super) fn open(&mut self, (id, epoch): Producer, markers: u64, open: Open) -> bool {
        let known = self.0.entry(id).or_insert(Known { epoch, coordinator_epoch: 0, markers: 0, open: None });
        let may = known.markers == markers && known.epoch <= epoch;
        if may {
            known.epoch = epoch;
            known.open.get_or_insert(open);
        }
        may
    }

    /// Takes a marker, and returns the transaction that it ends. None: it comes too late.
    pub(super) fn mark(&mut self, mark: &WriteMarkers, coordinator_epoch: i32) -> Option<Option<Open>> {
        let (id, epoch) = mark.producer;
        let known = self.0.entry(id).or_insert(Known { epoch, coordinator_epoch, markers: 0, open: None });
        let is_for_another = mark.version == 2 && known.open.is_some() && epoch == known.epoch;
        if coordinator_epoch < known.coordinator_epoch || epoch < known.epoch || is_for_another {
            return None;
        }
        (known.epoch, known.coordinator_epoch, known.markers) = (epoch, coordinator_epoch, known.markers + 1);
        Some(known.open.take())
    }

    pub(super) fn open_transactions(&self) -> impl Iterator<Item = Open> {
        self.0.values().filter_map(|known| known.open)
    }
}
