//! Finds out how transactions ended. A transaction's records precede its marker, so all markers are read in a separate
//! pass first.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::BTreeMap;

use protocol::batch::{self, Header};

use crate::limits::COMPACTION_ABORTED_MAX;

/// The marker type in a control record's key, where it follows a two-byte version.
const ABORT: [u8; 2] = [0, 0];
const COMMIT: [u8; 2] = [0, 1];

/// Whether a control batch is a commit marker (true) or an abort marker (false). `None` if it is another kind of
/// control batch, or has lost its record.
pub(super) fn is_commit(control: &[u8]) -> Option<bool> {
    let mut kind = None;
    let read = batch::keys(control, |record| {
        kind = record.key.and_then(|key| key.get(2..4)).and_then(|kind| <[u8; 2]>::try_from(kind).ok());
    });
    match kind.filter(|_| read.is_ok())? {
        COMMIT => Some(true),
        ABORT => Some(false),
        _ => None,
    }
}

/// The transactions in a part of the log.
#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// First offset of each transaction that has no marker yet, by producer.
    open: BTreeMap<i64, u64>,
    /// First offset of each aborted transaction, by producer and offset of the abort marker.
    aborted: BTreeMap<(i64, u64), u64>,
}

impl Transactions {
    /// Processes the next batch. Returns false, and ignores the batch, if the limit on tracked aborted transactions is
    /// reached.
    pub(super) fn read(&mut self, header: &Header, batch: &[u8]) -> bool {
        let producer = header.producer_id;
        if !header.attributes.is_control() {
            if header.attributes.is_transactional() {
                self.open.entry(producer).or_insert(header.base_offset);
            }
            return true;
        }
        let Some(is_commit) = is_commit(batch) else { return true };
        if !is_commit && self.open.contains_key(&producer) && self.aborted.len() >= COMPACTION_ABORTED_MAX {
            return false;
        }
        if let Some(first) = self.open.remove(&producer).filter(|_| !is_commit) {
            self.aborted.insert((producer, header.base_offset), first);
        }
        true
    }

    /// First offset of all transactions without a marker; `None` if there is none.
    pub(super) fn first_open(&self) -> Option<u64> {
        self.open.values().copied().min()
    }

    /// Whether a batch with records belongs to an aborted transaction.
    pub(super) fn is_aborted(&self, header: &Header) -> bool {
        let (producer, at) = (header.producer_id, header.base_offset);
        let next = self.aborted.range((producer, at)..=(producer, u64::MAX)).next();
        header.attributes.is_transactional() && next.is_some_and(|(_, first)| *first <= at)
    }
}
