//! Transactions in this partition: which are open, what may join or end them, and where the last stable offset is.
//!
//! Each replica derives this state from its own log, so a new leader already has it. Uncommitted batches may be
//! truncated, and their changes are then undone.

use super::aborted::{AbortedIndex, AbortedPage, AbortedTransaction};
use super::deleted::TransactionalProducer;
use super::request::Produce;
use crate::limits::{OPEN_TRANSACTIONS_MAX, TRANSACTIONAL_PRODUCERS_MAX};
use crate::producers::Verdict;
use protocol::batch::Header;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, Millis};
use serde::{Deserialize, Serialize};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The coordinator epoch of a marker that aborts a restored transaction. No coordinator has it.
const RESTORED_ABORT: i32 = -1;

/// Ends a producer's transaction in this partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Marker {
    /// Id of the producer.
    pub producer: i64,
    /// The producer epoch. After this marker, batches of lower epochs are refused.
    pub epoch: i16,
    /// The epoch of the coordinator that sent the marker. Markers from earlier coordinators are refused.
    pub coordinator_epoch: i32,
    /// True for a commit, false for an abort.
    pub commit: bool,
}

/// What a batch in the log does to its producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionStep {
    /// The batch has records of the transaction, and opens it if it is not open yet.
    Records {
        /// Id of the producer.
        producer: i64,
        /// Its epoch.
        epoch: i16,
    },
    /// The batch is the marker that ends the transaction.
    End(Marker),
}

impl TransactionStep {
    /// The step for a data batch. None for a control batch, a non-transactional batch, or a batch that compaction has
    /// emptied, whose marker may be gone too.
    pub fn of_records(header: &Header) -> Option<Self> {
        let Header { attributes, producer_id: producer, producer_epoch: epoch, record_count, .. } = *header;
        let has_records = attributes.is_transactional() && !attributes.is_control() && record_count > 0;
        (has_records && producer >= 0).then_some(Self::Records { producer, epoch })
    }
}

/// The role of a batch to be appended in its producer's transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionBatch {
    /// The batch has records of the transaction.
    Records {
        /// Id of the producer.
        producer: i64,
        /// Its epoch.
        epoch: i16,
        /// Needed if the transaction is not open here yet.
        confirmation: Option<Confirmation>,
    },
    /// The batch is the marker that ends the transaction.
    Marker {
        /// The marker.
        marker: Marker,
        /// True under `transaction.version` 2, where the marker's epoch is higher than that of the transaction's
        /// records. Then no other transaction has a marker with the same epoch.
        bumps_epoch: bool,
    },
}

impl TransactionBatch {
    /// The same batch after its coordinator has given no answer. The replica refuses it, and lets no later one overtake it.
    pub fn unanswered(mut self) -> Self {
        if let Self::Records { confirmation: Some(token), .. } = &mut self {
            token.is_void = true;
        }
        self
    }

    pub fn step(&self) -> TransactionStep {
        match *self {
            Self::Records { producer, epoch, .. } => TransactionStep::Records { producer, epoch },
            Self::Marker { marker, .. } => TransactionStep::End(marker),
        }
    }
}

/// A token that lets a producer's next batch open a transaction. It is valid only if, after it was issued
/// ([`crate::Replica::confirmation`]), the coordinator confirmed that the partition belongs to an open transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    leader_epoch: LeaderEpoch,
    /// The log end when the token was issued. A marker after this offset may have ended the confirmed transaction.
    log_end: u64,
    /// Whether the producer's epoch rises with each transaction. If so, such a marker already fences the batch by its
    /// epoch.
    bumps_epoch: bool,
    /// See [`crate::view::Unclean::of_coordinators`].
    coordinator_losses: u64,
    pub(crate) issued_at: Millis,
    /// See [`TransactionBatch::unanswered`].
    is_void: bool,
}

impl Confirmation {
    pub(crate) fn new(leader_epoch: LeaderEpoch, log_end: u64, bumps_epoch: bool) -> Self {
        Self { leader_epoch, log_end, bumps_epoch, coordinator_losses: 0, issued_at: 0, is_void: false }
    }

    pub(crate) fn issued(self, issued_at: Millis, coordinator_losses: u64) -> Self {
        Self { coordinator_losses, issued_at, ..self }
    }

    pub(crate) fn is_from(self, leader_epoch: LeaderEpoch, coordinator_losses: u64) -> bool {
        !self.is_void && (self.leader_epoch, self.coordinator_losses) == (leader_epoch, coordinator_losses)
    }

    pub(crate) fn bumps_epoch(self) -> bool {
        self.bumps_epoch
    }

    /// Handed out by a leader without records.
    #[cfg(any(test, feature = "testing"))]
    pub fn of_an_empty_log() -> Self {
        Self::new(LeaderEpoch(1), 0, true)
    }
}

/// A transaction that is open at a leader. It differs after each further batch, and in each leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct OpenTransaction {
    pub producer: i64,
    pub epoch: i16,
    /// Its first offset.
    pub first: u64,
    /// The offset after its last batch, if that is known.
    pub end: Option<u64>,
    pub leader_epoch: LeaderEpoch,
    /// The leader epoch and the offset of its first record. If that epoch is forgotten, those of a later record.
    pub position: (LeaderEpoch, u64),
    /// Those of this cluster's last marker with the same producer epoch.
    pub previous_marker: Option<(LeaderEpoch, u64)>,
    /// The log may have lost records since it began, and its marker among them.
    pub is_suspect: bool,
}

/// What the coordinators have said about an [`OpenTransaction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ruling {
    /// It is its producer's current one.
    Open,
    Commit,
    Abort,
    /// Nobody knows its outcome, so it is aborted and reported.
    Unknown,
}

/// A marker in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMarker {
    pub marker: Marker,
    /// Its offset.
    pub base: u64,
    /// The offset after it.
    pub end: u64,
}

/// What is known of a producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Known {
    /// Batches of lower epochs are refused.
    pub epoch: i16,
    /// First offset of its open transaction.
    pub open: Option<u64>,
    pub last: Option<StoredMarker>,
    /// The marker `last` did not raise the epoch, so batches of the ended transaction have the same epoch as those of
    /// the next. Only the leader that appended the marker knows this. Others need not, because a confirmation is valid
    /// in only one leader epoch.
    #[serde(skip)]
    epoch_stayed: bool,
}

impl Known {
    /// The last marker, unless it lies below this offset.
    pub(crate) fn marker_after(&self, offset: u64) -> Option<Marker> {
        self.last.filter(|last| last.end > offset).map(|last| last.marker)
    }
}

/// What a batch has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Change {
    /// Offset after the batch.
    end: u64,
    producer: i64,
    /// What was known of the producer before.
    before: Option<Known>,
    /// First offset of the transaction that the batch has ended.
    ended: Option<u64>,
}

/// The transactions of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Transactions {
    known: BTreeMap<i64, Known>,
    /// First offsets of transactions that are open, or whose markers are not committed.
    unstable: BTreeSet<u64>,
    /// The undo log for uncommitted batches, in order.
    changes: VecDeque<Change>,
    /// What was changed below this offset cannot be undone any more.
    settled: u64,
    /// The highest end offset among the last markers of evicted producers.
    forgotten: u64,
    aborted: AbortedIndex,
    /// The batches below this offset came from a backup. From `metadata.version` 9 on, a replica sets it when it is made the leader.
    #[serde(skip)]
    pub(crate) restored_end: u64,
}

/// The state derived from the log.
impl Transactions {
    /// A batch was appended, or is found in the log when that is opened. Call it for each, in order. Between two transactions, the
    /// epoch falls if another producer has got the id of a restored one.
    pub fn appended(&mut self, step: TransactionStep, base: u64, end: u64) {
        match step {
            TransactionStep::Records { producer, epoch } => {
                let before = self.known.get(&producer).copied();
                if before.is_some_and(|known| known.open.is_some() && epoch <= known.epoch) {
                    return;
                }
                let first = before.and_then(|known| known.open).unwrap_or(base);
                self.unstable.insert(first);
                let (last, epoch_stayed) = before.map_or((None, false), |known| (known.last, known.epoch_stayed));
                self.change(end, producer, Known { epoch, open: Some(first), last, epoch_stayed }, None);
            }
            TransactionStep::End(marker) => {
                let before = self.known.get(&marker.producer).copied();
                let ended = before.and_then(|known| known.open);
                if let Some(first) = ended.filter(|_| !marker.commit) {
                    self.aborted.add(AbortedTransaction { first, producer: marker.producer, marker: base });
                }
                let epoch =
                    before.filter(|_| ended.is_some()).map_or(marker.epoch, |known| known.epoch.max(marker.epoch));
                let last = Some(StoredMarker { marker, base, end });
                self.change(end, marker.producer, Known { epoch, open: None, last, epoch_stayed: false }, ended);
            }
        }
    }

    /// Takes over what is known of a producer at the log start, before any batch is appended.
    pub(super) fn inherit(&mut self, inherited: TransactionalProducer) {
        let TransactionalProducer { producer, epoch, open, last } = inherited;
        if let Entry::Vacant(entry) = self.known.entry(producer) {
            entry.insert(Known { epoch, open, last, epoch_stayed: false });
            self.unstable.extend(open);
        }
    }

    /// Lets a producer's open transaction begin with this batch. Its former beginning counts until the batch is committed.
    pub(super) fn begin_again(&mut self, producer: i64, epoch: i16, base: u64, end: u64) {
        let Some((first, &known)) = self.open_of(producer) else { return };
        self.unstable.insert(base);
        self.change(end, producer, Known { epoch, open: Some(base), ..known }, Some(first));
    }

    /// This replica leads, and has appended a marker that has the same epoch as the records of its transaction.
    pub(crate) fn epoch_stayed(&mut self, producer: i64) {
        if let Some(known) = self.known.get_mut(&producer) {
            known.epoch_stayed = true;
        }
    }

    fn change(&mut self, end: u64, producer: i64, known: Known, ended: Option<u64>) {
        if !self.known.contains_key(&producer) {
            self.make_room();
        }
        let before = self.known.insert(producer, known);
        self.changes.push_back(Change { end, producer, before, ended });
    }

    /// If too many producers have no open transaction, evicts an eighth of them: those whose last transaction ended
    /// first.
    fn make_room(&mut self) {
        if self.known.len() < TRANSACTIONAL_PRODUCERS_MAX + self.open_at_most() {
            return;
        }
        let idle = self.known.iter().filter(|(_, known)| known.open.is_none());
        let mut idle: Vec<_> = idle.map(|(id, known)| (known.last.map_or(0, |last| last.end), *id)).collect();
        idle.sort_unstable();
        for (end, id) in idle.into_iter().take(TRANSACTIONAL_PRODUCERS_MAX / 8) {
            self.known.remove(&id);
            self.forgotten = self.forgotten.max(end);
        }
    }

    /// Everything below the high watermark is committed, and is not truncated any more.
    pub fn committed(&mut self, high_watermark: u64) {
        while let Some(change) = self.changes.pop_front_if(|change| change.end <= high_watermark) {
            self.settled = change.end;
            if let Some(first) = change.ended {
                self.unstable.remove(&first);
            }
        }
    }

    /// Whether a truncation to `to` can be undone in memory. After a deeper one, the state must be rebuilt from the
    /// log.
    pub fn can_truncate(&self, to: u64) -> bool {
        to >= self.settled
    }

    /// The log was truncated at `to`.
    pub fn truncate(&mut self, to: u64) {
        while let Some(change) = self.changes.pop_back_if(|change| change.end > to) {
            match change.before {
                Some(known) => self.known.insert(change.producer, known),
                None => self.known.remove(&change.producer),
            };
        }
        self.unstable.retain(|first| *first < to);
        self.aborted.truncate(to);
    }

    /// The last stable offset: the first that `read_committed` readers must not see. All transactions with records
    /// below it have ended.
    pub fn last_stable(&self, high_watermark: u64) -> u64 {
        self.unstable.first().map_or(high_watermark, |first| high_watermark.min(*first))
    }

    /// An upper bound on the number of producers with an open transaction.
    pub(crate) fn open_at_most(&self) -> usize {
        self.unstable.len()
    }

    /// Whether some transaction is open.
    pub fn are_open(&self) -> bool {
        self.first_open().is_some()
    }

    /// Where the oldest open transaction begins.
    pub(crate) fn first_open(&self) -> Option<u64> {
        self.known.values().filter_map(|known| known.open).min()
    }

    /// Where a producer's open transaction begins, and what else is known of the producer.
    pub(crate) fn open_of(&self, producer: i64) -> Option<(u64, &Known)> {
        self.known.get(&producer).and_then(|known| Some((known.open?, known)))
    }

    /// What has become of a producer's last transaction, in the words of a report. None if that is from before this producer epoch.
    pub fn trace(&self, producer: i64, epoch: i16) -> Option<String> {
        let known = self.known.get(&producer).filter(|known| known.epoch >= epoch)?;
        // Its own marker raises the epoch by at most one.
        if known.epoch > epoch.saturating_add(known.open.is_none().into()) {
            return Some("unknown after a later transaction".to_owned());
        }
        if let Some(first) = known.open {
            return Some(format!("open from offset {first} (epoch {})", known.epoch));
        }
        let StoredMarker { marker: Marker { commit, epoch, .. }, base, .. } = known.last?;
        Some(match self.aborted.first_of(base) {
            Some(first) => format!("aborted from offset {first} to {base} (epoch {epoch})"),
            None => format!("{} at offset {base} (epoch {epoch})", if commit { "committed" } else { "aborted" }),
        })
    }

    /// All producers that are known here, in order of their ids.
    pub fn producers(&self) -> impl Iterator<Item = (i64, &Known)> {
        self.known.iter().map(|(id, known)| (*id, known))
    }

    /// The index of aborted transactions.
    pub fn aborted(&self) -> &AbortedIndex {
        &self.aborted
    }

    /// Aborted transactions that are to be stored as a page, if there are enough.
    pub fn full_page(&self) -> Option<(AbortedPage, Vec<AbortedTransaction>)> {
        self.aborted.full_page(self.settled)
    }

    /// Records that the page from `full_page` has been stored, and frees its transactions from memory.
    pub fn page_stored(&mut self, page: AbortedPage) {
        self.aborted.page_stored(page);
    }

    /// Compaction has removed these markers, see [`AbortedIndex::compacted`].
    pub fn compacted(&mut self, markers: &[u64]) -> Vec<AbortedPage> {
        self.aborted.compacted(markers)
    }

    /// Nothing is left of the transactions in this page.
    pub fn page_removed(&mut self, number: u64) {
        self.aborted.page_removed(number);
    }

    /// Forgets aborted transactions whose records are below the log start, and returns their pages.
    pub fn trim(&mut self, start: u64) -> Vec<AbortedPage> {
        self.aborted.trim(start)
    }
}

/// Transactions that other coordinators have run: those of the batches below `foreign_end`.
impl Transactions {
    /// The marker as it is to be judged. The epochs of other coordinators cannot be compared with this cluster's, so a foreign marker
    /// makes no coordinator stale.
    pub(crate) fn outranking_foreign(&self, marker: Marker, foreign_end: u64) -> Marker {
        let last = self.known.get(&marker.producer).and_then(|known| known.last).filter(|last| last.end <= foreign_end);
        last.map_or(marker, |last| Marker { coordinator_epoch: last.marker.coordinator_epoch, ..marker })
    }

    /// The markers that abort the open foreign transactions. They keep the producer's epoch, which may live on at a coordinator
    /// here, and have the lowest coordinator epoch.
    pub(crate) fn foreign_aborts(&self, foreign_end: u64) -> Vec<Marker> {
        if self.unstable.first().is_none_or(|first| *first >= foreign_end) {
            return Vec::new();
        }
        let open = self.producers().filter(|(_, known)| known.open.is_some_and(|first| first < foreign_end));
        let abort = |(producer, known): (i64, &Known)| {
            let coordinator_epoch = if known.open < Some(self.restored_end) { RESTORED_ABORT } else { 0 };
            Marker { producer, epoch: known.epoch, coordinator_epoch, commit: false }
        };
        open.map(abort).collect()
    }

    /// A producer's last marker, unless that has ended a restored transaction.
    fn unrestored_marker(&self, known: &Known) -> Option<StoredMarker> {
        let is_restored =
            |last: &StoredMarker| last.end <= self.restored_end || last.marker.coordinator_epoch == RESTORED_ABORT;
        known.last.filter(|last| self.restored_end == 0 || !is_restored(last))
    }

    /// Whether a producer with this epoch has been replaced. Restored transactions replace nobody, since their ids may be given out again.
    fn is_fenced(&self, known: &Known, epoch: i16) -> bool {
        epoch < known.epoch
            && (self.restored_end == 0 || known.open.is_some() || self.unrestored_marker(known).is_some())
    }

    /// Forgets the open transactions that begin below the log start and have no record left. `is_deleted` says that of a producer.
    pub(crate) fn forget_deleted(&mut self, start: u64, is_deleted: impl Fn(i64) -> bool) {
        if self.unstable.first().is_none_or(|first| *first >= start) {
            return;
        }
        for (producer, known) in &mut self.known {
            if let Some(first) = known.open.take_if(|first| *first < start && is_deleted(*producer)) {
                self.unstable.remove(&first);
            }
        }
    }

    /// Whether this producer has a transaction open.
    pub(crate) fn is_open(&self, producer: i64) -> bool {
        self.known.get(&producer).is_some_and(|known| known.open.is_some())
    }

    /// Whether it has one open, or would have after a truncation of what is not committed.
    pub(crate) fn may_be_open(&self, producer: i64) -> bool {
        let is_uncommitted = |last: StoredMarker| self.changes.front().is_some_and(|first| first.end <= last.end);
        self.is_open(producer) || self.known.get(&producer).and_then(|known| known.last).is_some_and(is_uncommitted)
    }

    /// The offset from which no transaction has a record or a marker. None while one is open, or its marker is not committed.
    pub(crate) fn plain_from(&self) -> Option<u64> {
        let markers = self.known.values().filter_map(|known| known.last);
        self.unstable.is_empty().then(|| markers.map(|last| last.end).fold(self.forgotten, u64::max))
    }

    /// Whether the log may have a marker at or after this offset.
    pub fn may_have_markers_from(&self, offset: u64) -> bool {
        self.forgotten > offset || self.known.values().any(|known| known.last.is_some_and(|last| last.end > offset))
    }

    /// The producers whose open transactions begin below this offset.
    pub fn open_below(&self, offset: u64) -> BTreeSet<i64> {
        self.producers().filter(|(_, known)| known.open.is_some_and(|first| first < offset)).map(|(id, _)| id).collect()
    }
}

/// A leader's checks before it appends.
impl Transactions {
    /// Issues a confirmation token. None if the producer's transaction is already open in this epoch, so the
    /// coordinator need not be asked.
    pub fn confirmation(
        &self,
        (producer, epoch): (i64, i16),
        bumps_epoch: bool,
        leader_epoch: LeaderEpoch,
        log_end: u64,
    ) -> Option<Confirmation> {
        let is_open = |known: &Known| known.open.is_some() && known.epoch == epoch;
        let is_open = self.known.get(&producer).is_some_and(is_open);
        (!is_open).then_some(Confirmation::new(leader_epoch, log_end, bumps_epoch))
    }

    /// Why a client's batch must not be appended in this leader epoch; None if nothing is wrong with it.
    pub fn refusal(&self, request: &Produce, leader_epoch: LeaderEpoch) -> Option<ErrorCode> {
        let Some(TransactionBatch::Records { producer, epoch, confirmation }) = request.transaction else {
            // While its transaction is open, a producer writes nothing else.
            let known = request.sequence.and_then(|batch| self.known.get(&batch.producer));
            return known.is_some_and(|known| known.open.is_some()).then_some(ErrorCode::NotInTransaction);
        };
        let known = self.known.get(&producer);
        match known {
            Some(known) if self.is_fenced(known, epoch) => return Some(ErrorCode::InvalidProducerEpoch),
            Some(known) if known.open.is_some() && epoch == known.epoch => return None,
            // If an earlier transaction is still open, its marker was lost, as in an unclean election: the coordinator
            // confirms no new one until the previous one has ended everywhere. The leader ends it first (`orphan_before`).
            _ => {}
        }
        let Some(confirmation) = confirmation else { return Some(ErrorCode::UnconfirmedTransaction) };
        // The token is from another leader epoch. Do not return an epoch error: the client named no epoch, and some
        // clients give up on that error.
        if confirmation.leader_epoch != leader_epoch {
            return Some(ErrorCode::UnconfirmedTransaction);
        }
        let may_have_ended = match known.and_then(|known| Some((known.last?, known.epoch_stayed))) {
            Some((last, epoch_stayed)) => {
                let has_its_epoch = !confirmation.bumps_epoch || epoch_stayed && last.marker.epoch == epoch;
                last.end > confirmation.log_end && (has_its_epoch || epoch < last.marker.epoch)
            }
            None => self.forgotten > confirmation.log_end,
        };
        if may_have_ended {
            return Some(ErrorCode::UnconfirmedTransaction);
        }
        (self.unstable.len() >= OPEN_TRANSACTIONS_MAX).then_some(ErrorCode::Overloaded)
    }

    /// Decides what to do with a marker. No coordinator has been told that a record at or after `uncommitted` is
    /// committed.
    pub(crate) fn judge_marker(&self, marker: &Marker, bumps_epoch: bool, uncommitted: u64) -> Verdict {
        let Some(known) = self.known.get(&marker.producer) else { return Verdict::Append };
        if let Some(StoredMarker { marker: last, base, end }) = self.unrestored_marker(known) {
            if marker.coordinator_epoch < last.coordinator_epoch {
                return Verdict::Refuse(ErrorCode::StaleCoordinator);
            }
            let is_same = (last.epoch, last.commit) == (marker.epoch, marker.commit);
            // Without a rising epoch, the next transaction's marker looks the same. But that transaction starts only
            // after this marker is committed, so a match with an uncommitted marker is a retry.
            let is_repeated = bumps_epoch || (*marker == last && known.open.is_none() && end > uncommitted);
            if is_same && is_repeated {
                return Verdict::Marked { base, end };
            }
        }
        let is_late =
            self.is_fenced(known, marker.epoch) || (bumps_epoch && marker.epoch == known.epoch && known.open.is_some());
        if is_late { Verdict::Refuse(ErrorCode::InvalidProducerEpoch) } else { Verdict::Append }
    }
}

#[cfg(test)]
mod tests;
