//! Tells a partition what has become of a transaction that is open in it, so that it can replace a lost marker.
//!
//! A partition knows only the producer's id and epoch. Under `transaction.version` 1 many transactions share those, so a commit is
//! reported only if none of them was aborted.

use crate::partitions::Partitions;
use crate::transaction::{Ending, Producer, Transaction, TransactionMetadata, TransactionState};
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};

/// Names a transaction that is open in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inquiry {
    pub at: TopicPartition,
    pub producer: i64,
    /// The producer epoch of its records.
    pub epoch: i16,
}

/// The answer to an [`Inquiry`]. Among those of all coordinators, the greatest counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    UnknownProducer,
    /// Stands in for a coordinator that has not answered.
    Unanswered,
    /// It was aborted, or its outcome is forgotten.
    NoCommit,
    Committed,
    /// It is undecided, or its marker is on its way.
    Open,
}

impl Fate {
    /// Whether the partition has to commit or to abort. None: it has to wait.
    pub fn commits(self) -> Option<bool> {
        match self {
            Self::UnknownProducer | Self::NoCommit => Some(false),
            Self::Committed => Some(true),
            Self::Unanswered | Self::Open => None,
        }
    }
}

/// Also returns the ids whose running producer has to be fenced first. The records that will be aborted may be a forgotten part of its
/// open transaction, and it must not commit the rest.
pub(crate) fn answer(
    transactions: &BTreeMap<String, Transaction>,
    inquiries: &[Inquiry],
) -> (Vec<Fate>, BTreeSet<String>) {
    let mut places = BTreeMap::<i64, Vec<usize>>::new();
    for (place, inquiry) in inquiries.iter().enumerate() {
        places.entry(inquiry.producer).or_default().push(place);
    }
    let mut fates = vec![Fate::UnknownProducer; inquiries.len()];
    let mut to_fence = BTreeSet::new();
    for (id, transaction) in transactions {
        let Some(metadata) = &transaction.metadata else { continue };
        let deferred = transaction.deferred.iter().map(|deferred| deferred.ending.producer.id);
        let committed = metadata.lineage.committed.iter().map(|run| run.producer);
        let producers = deferred.chain(committed).chain([metadata.producer.id]);
        for &place in producers.filter_map(|producer| places.get(&producer)).flatten() {
            let (inquiry, lineage) = (&inquiries[place], &metadata.lineage);
            let fate = fate(transaction, metadata, inquiry);
            let is_running = metadata.current() == Producer { id: inquiry.producer, epoch: inquiry.epoch };
            if fate == Fate::NoCommit && is_running && (lineage.is_retiring || lineage.is_without_aborts) {
                to_fence.insert(id.clone());
            }
            fates[place] = fates[place].max(fate);
        }
    }
    (fates, to_fence)
}

fn fate(transaction: &Transaction, metadata: &TransactionMetadata, inquiry: &Inquiry) -> Fate {
    let producer = Producer { id: inquiry.producer, epoch: inquiry.epoch };
    let has_committed = metadata.lineage.has_committed(producer);
    let will_mark = |ending: Ending, partitions: &Partitions| {
        let epoch = ending.producer.epoch.saturating_sub(ending.bumps_epoch.into());
        producer == Producer { epoch, ..ending.producer } && partitions.may_have(inquiry.at)
    };
    let is_open = match metadata.ending() {
        // After an unclean election, a partition takes no commit marker of version 1 without this answer.
        Some(ending) => will_mark(ending, &metadata.partitions) && (ending.bumps_epoch || !has_committed),
        None => {
            (metadata.state, metadata.producer) == (TransactionState::Ongoing, producer)
                && (metadata.bumps_epoch || metadata.partitions.may_have(inquiry.at))
        }
    };
    if is_open || transaction.deferred.iter().any(|deferred| will_mark(deferred.ending, &deferred.partitions)) {
        return Fate::Open;
    }
    if has_committed { Fate::Committed } else { Fate::NoCommit }
}
