//! Preserves the state of idempotent producers and transactions across restarts. Each log has a producer snapshot (the
//! file `note`) of the replica's state. A start loads it, and reads the batches that were appended
//! since.
//!
//! Invariant: a log that has batches of such producers has a snapshot. It may be torn, or belong to another history of the log. So a
//! log that is large or may have transactions also keeps older copies of it. They are written in rotation, a minute apart, so that no
//! power failure tears two of them. If no copy is usable, the whole log is read. What that cannot bring back, the remembered batches
//! and transactions below the log start, is made durable before they are deleted.

use log::{Damage, EpochStart, EpochTable, Log, LogError};
use protocol::batch::Parts;
use protocol::ids::TopicPartition;
use protocol::metadata::links::RewindTo;
use serde::Serialize;
use std::collections::{BTreeSet, VecDeque};

use super::{Partition, aborted, damage, markers};
use crate::limits;
use broker_replica::input::{ForeignBatches, Input, Pushed};
use broker_replica::producers::deleted::TransactionalProducer;
use broker_replica::producers::{Producers, Sequence, StoredBatch};
use broker_replica::transactions::Transactions;

/// Version of the snapshot. A start ignores those that it does not know.
const VERSION: u32 = 2;

/// The same format, for a log that remembers batches below its start but has no epoch there to compare. Releases up to 0.3 would keep
/// those batches under a leader of another history. They treat this version as a torn snapshot, and read the log instead.
const VERSION_WITH_INHERITANCE: u32 = 3;

/// The snapshot version without transaction state, written for logs that have none.
const VERSION_WITHOUT_TRANSACTIONS: u32 = 1;

/// The durable page with the remembered batches and transactions below the log start. It may grow at its end. Any other change of
/// its format would need another name.
pub(crate) const DELETED_PAGE: &str = log::DELETED_PAGE;

/// How many copies a log may have.
const COPIES: usize = 8;

/// The page with a copy.
fn copy_name(place: usize) -> String {
    format!("copy-{place}")
}

/// The slot for the next copy, after `stored` earlier ones. Slot 0 takes every second copy, slot 1 most of the rest,
/// and so on. So for any truncation point, some copy is only a few times as old, and little has to be read again.
fn copy_place(stored: usize) -> usize {
    let number = stored + 1;
    if number % 2 == 1 { 0 } else { (1 + (number / 2).trailing_zeros() as usize / 2).min(COPIES - 1) }
}

/// A [`StoredBatch`] in the snapshot, without its checksum.
type Row = (i64, i16, i32, i32, i64, bool, u64, u64);

fn row(batch: &StoredBatch) -> Row {
    let StoredBatch { sequence: s, base, end } = *batch;
    (s.producer, s.epoch, s.first, s.last, s.max_timestamp, s.is_append_time, base, end)
}

/// The checksums of the rows, with their version. They end a snapshot and follow the rows in the page of deleted batches, where releases
/// up to 0.3 neither write nor read them.
type Checksums = (u32, Vec<[u8; 4]>);

const CHECKSUMS_VERSION: u32 = 1;

fn checksums(batches: &[StoredBatch]) -> Checksums {
    (CHECKSUMS_VERSION, batches.iter().map(|batch| batch.sequence.checksum.to_be_bytes()).collect())
}

/// The batches of some rows, with the checksums that `rest` has for them.
fn batches_in(rows: Vec<Row>, rest: &[u8]) -> impl Iterator<Item = StoredBatch> + use<> {
    let known = postcard::from_bytes::<Checksums>(rest).ok().filter(|(version, _)| *version == CHECKSUMS_VERSION);
    let checksums = known.into_iter().flat_map(|(_, all)| all).map(u32::from_be_bytes).chain(std::iter::repeat(0));
    rows.into_iter().zip(checksums).map(|(row, checksum)| {
        let (producer, epoch, first, last, max_timestamp, is_append_time, base, end) = row;
        let sequence = Sequence { producer, epoch, first, last, max_timestamp, is_append_time, checksum };
        StoredBatch { sequence, base, end }
    })
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ProducerSnapshot {
    /// Where the log ended.
    end: u64,
    /// Epoch of the record before that. If a log has it, everything below is the same, too (KIP-101).
    epoch: Option<u32>,
    producers: Producers,
}

pub(super) fn epoch_before(log: &Log, offset: u64) -> Option<u32> {
    offset.checked_sub(1).and_then(|last| log.epochs().epoch_at(last))
}

/// Covers the partition, too, so that a snapshot in a wrong place is detected.
fn checksum(at: TopicPartition, body: &[u8]) -> u32 {
    let topic = crc32c::crc32c(at.topic.0.as_bytes());
    crc32c::crc32c_append(crc32c::crc32c_append(topic, &at.partition.to_be_bytes()), body)
}

/// Serializes a value, with its checksum in front.
pub(super) fn with_checksum(at: TopicPartition, value: &impl Serialize) -> Vec<u8> {
    let body = postcard::to_vec(value).expect("plain numbers always serialise");
    [&checksum(at, &body).to_be_bytes()[..], &body[..]].concat()
}

/// The bytes after the checksum, or None if they are damaged.
pub(super) fn verified_body(at: TopicPartition, stored: &[u8]) -> Option<&[u8]> {
    let (expected, body) = stored.split_first_chunk::<4>()?;
    (u32::from_be_bytes(*expected) == checksum(at, body)).then_some(body)
}

/// Encodes the snapshot of a log that ends at `end` and whose last record has `epoch`.
fn encode(at: TopicPartition, end: u64, epoch: Option<u32>, producers: &Producers) -> Vec<u8> {
    let (batches, transactions) = (producers.batches(), producers.transactions());
    let rows: Vec<_> = batches.iter().map(row).collect();
    if *transactions == Transactions::default() {
        // Use the old version, which older releases can read too.
        return with_checksum(at, &(VERSION_WITHOUT_TRANSACTIONS, end, epoch, rows, checksums(&batches)));
    }
    with_checksum(at, &(VERSION, end, epoch, rows, transactions, checksums(&batches)))
}

impl ProducerSnapshot {
    /// None: it is damaged, or of a later version.
    fn decode(at: TopicPartition, snapshot: &[u8]) -> Option<Self> {
        let (version, body) = postcard::take_from_bytes::<u32>(verified_body(at, snapshot)?).ok()?;
        let ((end, epoch, rows), rest) = postcard::take_from_bytes::<(u64, Option<u32>, Vec<Row>)>(body).ok()?;
        let (transactions, rest) = match version {
            VERSION | VERSION_WITH_INHERITANCE => postcard::take_from_bytes::<Transactions>(rest).ok()?,
            VERSION_WITHOUT_TRANSACTIONS => (Transactions::default(), rest),
            _ => return None,
        };
        let mut producers = Producers::default();
        *producers.transactions_mut() = transactions;
        batches_in(rows, rest).for_each(|batch| producers.found(batch));
        Some(Self { end, epoch, producers })
    }

    /// Whether the snapshot can be used with this log: the log has the same history up to the snapshot's end, and still
    /// has the markers of all transactions that were open there. Compaction may have removed such a marker.
    fn is_of(&self, log: &Log) -> bool {
        let is_within = (log.start_offset()..=log.end_offset()).contains(&self.end);
        let has_markers = self.end >= log.forgotten() || !self.producers.transactions().are_open();
        is_within && epoch_before(log, self.end) == self.epoch && has_markers
    }

    /// Whether it is of a log without epochs that has inherited other producers since. Only their page is durable.
    fn is_outranked(&self, log: &Log) -> Result<bool, LogError> {
        if self.end == 0 || self.epoch.is_some() {
            return Ok(false);
        }
        let inherited = known_at_start(log)?;
        let differs = self.producers.transactions().producers().ne(inherited.transactions().producers());
        Ok(differs || self.producers.batches() != inherited.batches())
    }
}

fn snapshot_of(log: &Log, at: TopicPartition, producers: &Producers) -> Vec<u8> {
    let (start, end) = (log.start_offset(), log.end_offset());
    let epoch = epoch_before(log, end);
    if start > 0 && epoch_before(log, start).is_none() {
        let batches = producers.batches();
        if batches.first().is_some_and(|first| first.end <= start) {
            let (rows, transactions) = (batches.iter().map(row).collect::<Vec<_>>(), producers.transactions());
            return with_checksum(at, &(VERSION_WITH_INHERITANCE, end, epoch, rows, transactions, checksums(&batches)));
        }
    }
    encode(at, end, epoch, producers)
}

/// How many bytes a busy log takes before its snapshot is replaced.
pub(super) fn saved_every(producers: &Producers) -> u64 {
    limits::PRODUCERS_SAVED_EVERY_BYTES.max(producers.count() as u64 * limits::UNSAVED_BYTES_PER_PRODUCER)
}

/// Replaces the snapshot of a log, after moving aborted transactions that do not fit into pages.
fn store(log: &mut Log, at: TopicPartition, producers: &mut Producers) -> Result<(), LogError> {
    aborted::store_pages(log, at, producers.transactions_mut())?;
    let snapshot = snapshot_of(log, at, producers);
    log.store_producer_snapshot(&snapshot)
}

/// Rebuilds the producer and transaction state of a log that is being opened or was truncated. Fails on disk errors,
/// and on damage: a replica that went on without that state would store retries twice, and show aborted records.
pub(crate) fn recover(log: &mut Log, at: TopicPartition) -> Result<Producers, LogError> {
    let snapshot = log.load_producer_snapshot()?;
    if snapshot.is_none() && !had_snapshot(log)? {
        return Ok(Producers::default());
    }
    let saved = snapshot.and_then(|snapshot| ProducerSnapshot::decode(at, &snapshot)).filter(|saved| saved.is_of(log));
    let saved = match saved {
        Some(ref saved) if saved.is_outranked(log)? => None,
        other => other,
    };
    let found = match read(log, at, saved.as_ref()) {
        // Retry once: a single failed read does not prove damage.
        Err(LogError::Damaged(_)) => read(log, at, saved.as_ref()),
        other => other,
    };
    match found {
        Ok(producers) if saved.as_ref().is_some_and(|saved| saved.end == log.end_offset()) => Ok(producers),
        // Store a new snapshot now. Otherwise it would fall too far behind after several crashes in a row.
        Ok(mut producers) => match store(log, at, &mut producers) {
            Ok(()) | Err(LogError::DiskFull { .. }) => Ok(producers),
            Err(error) => Err(error),
        },
        other => other,
    }
}

/// Like [`recover`]. None: a damaged batch is in the way, and may yet be mended.
pub(crate) fn try_recovering(log: &mut Log, at: TopicPartition) -> Result<Option<Producers>, LogError> {
    match recover(log, at) {
        Err(error) if damage::mendable(log, &error).is_some() => {
            tracing::warn!(partition = %at, %error, "the producers are not known yet");
            Ok(None)
        }
        other => other.map(Some),
    }
}

/// Whether the log's state says so or, as in a log of release 0.3, a page that is only stored after a snapshot. Every log with
/// transactions has the first copy.
fn had_snapshot(log: &Log) -> Result<bool, LogError> {
    let has = |name: &str| log.load_snapshot_page(name).map(|page| page.is_some());
    Ok(log.end_offset() > 0 && (log.had_producer_snapshot() || has(&copy_name(copy_place(0)))? || has(DELETED_PAGE)?))
}

/// All copies, damaged ones included.
fn load_copies(log: &Log) -> Result<Vec<Vec<u8>>, LogError> {
    (0..COPIES).filter_map(|place| log.load_snapshot_page(&copy_name(place)).transpose()).collect()
}

/// Starts from the snapshot, and applies the batches that follow it.
fn read(log: &mut Log, at: TopicPartition, saved: Option<&ProducerSnapshot>) -> Result<Producers, LogError> {
    let producers = match saved.filter(|saved| saved.end == log.end_offset()) {
        Some(saved) => saved.producers.clone(),
        None => read_behind(log, at, saved)?,
    };
    let start = log.start_offset();
    for page in producers.transactions().aborted().pages().filter(|page| page.markers.1 >= start) {
        match aborted::load(log, at, page) {
            // Only warn here. A client that reads the affected records gets the error.
            Err(LogError::Damaged(damage)) => {
                tracing::warn!(partition = %at, %damage, "some aborted transactions are not known");
            }
            other => drop(other?),
        }
    }
    Ok(producers)
}

fn read_behind(log: &Log, at: TopicPartition, saved: Option<&ProducerSnapshot>) -> Result<Producers, LogError> {
    let earliest = log.offset_before_end(limits::PRODUCERS_READ_BYTES)?;
    let (producers, from) = match saved.filter(|saved| saved.end >= earliest) {
        Some(saved) => (saved.producers.clone(), saved.end),
        None => known_before(log, at, saved, earliest)?,
    };
    replay(log, producers, from, earliest)
}

/// Applies the batches from `from` on. Those below `earliest` count as committed.
fn replay(log: &Log, mut producers: Producers, from: u64, earliest: u64) -> Result<Producers, LogError> {
    log.headers_and_controls(from..log.end_offset(), |header, control| {
        let (base, end) = (header.base_offset, header.next_offset());
        if let Some(step) = markers::step_of(header, control) {
            producers.found_step(step, base, end, log.start_offset());
            // Records this old are hardly ever truncated. If they are, the log is read again.
            producers.transactions_mut().committed(earliest);
        }
        if let Some(sequence) = Sequence::of(header) {
            producers.found(StoredBatch { sequence, base, end });
        }
    })?;
    Ok(producers)
}

/// The state and offset from which to replay the log, if the snapshot is missing or far behind.
fn known_before(
    log: &Log,
    at: TopicPartition,
    saved: Option<&ProducerSnapshot>,
    earliest: u64,
) -> Result<(Producers, u64), LogError> {
    let copies = load_copies(log)?;
    let copies = copies.iter().filter_map(|copy| ProducerSnapshot::decode(at, copy)).filter(|copy| copy.is_of(log));
    let newest = saved.cloned().into_iter().chain(copies).max_by_key(|saved| saved.end);
    if let Some(newest) = newest
        && !newest.is_outranked(log)?
    {
        return Ok((newest.producers, newest.end));
    }
    if earliest > log.start_offset() {
        tracing::warn!(partition = %at, "the whole log is read to find its producers and transactions");
    }
    Ok((known_at_start(log)?, log.start_offset()))
}

/// The version of the transactions that follow the checksums in the page of deleted batches, if there are any.
const DELETED_TRANSACTIONS_VERSION: u32 = 1;

/// `history` has the leader epochs of the records that the transactions were derived from.
pub(super) fn encode_deleted(
    below: u64,
    batches: &[StoredBatch],
    transactions: &[TransactionalProducer],
    history: &[EpochStart],
) -> Vec<u8> {
    let head = (below, batches.iter().map(row).collect::<Vec<_>>(), checksums(batches));
    let page = match transactions {
        [] => postcard::to_vec(&head),
        _ => postcard::to_vec(&(head, DELETED_TRANSACTIONS_VERSION, transactions, history)),
    };
    page.expect("plain numbers always serialise")
}

/// The transactions in what follows the rows of that page, if the log has their history below its start. Releases up to 0.3 keep the
/// page when they give the log another history, and a salvage without the log's state cannot tell whether they have.
fn transactions_in(rest: &[u8], log: &Log) -> Vec<TransactionalProducer> {
    let start = log.start_offset();
    let last_epoch = |history: &[EpochStart]| history.iter().rfind(|it| it.start < start).map(|it| it.epoch);
    let ours = last_epoch(&log.epochs().history_below(start));
    match postcard::take_from_bytes::<(Checksums, u32, Vec<TransactionalProducer>, Vec<EpochStart>)>(rest) {
        Ok(((_, DELETED_TRANSACTIONS_VERSION, transactions, history), _)) if last_epoch(&history) == ours => {
            transactions
        }
        _ => Vec::new(),
    }
}

/// The producers of the deleted batches. Only another replica can replace their page, so without it the log counts as damaged.
fn known_at_start(log: &Log) -> Result<Producers, LogError> {
    let page = match log.load_durable_page(DELETED_PAGE) {
        Err(error) if error.shortage().is_none() => {
            return Err(Damage::new(log.dir(), 0, format!("the producers of deleted batches are lost: {error}")).into());
        }
        other => other?,
    };
    let start = log.start_offset();
    let page = page.as_deref().and_then(|page| postcard::take_from_bytes::<(u64, Vec<Row>)>(page).ok());
    // If an older release has deleted more since, the producers may be further on than the page says.
    let ((below, rows), rest) = page.filter(|((below, _), _)| *below >= start).unwrap_or_default();
    let mut transactions = transactions_in(rest, log);
    // Compaction passes only transactions that have ended, and may have removed their markers since.
    transactions.retain(|known| known.open.is_none() || log.forgotten() <= below);
    Ok(Producers::at_start(&batches_in(rows, rest).collect::<Vec<_>>(), &transactions, start))
}

/// What a log must have before some batches are appended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Needs {
    #[default]
    Nothing,
    /// A snapshot, for idempotent producers.
    Snapshot,
    /// A copy of it, too, for transactions.
    Copy,
}

impl Needs {
    pub(super) fn of(has_sequence: bool, has_transaction: bool) -> Self {
        match (has_sequence, has_transaction) {
            (_, true) => Self::Copy,
            (true, false) => Self::Snapshot,
            (false, false) => Self::Nothing,
        }
    }
}

/// What a partition knows of its log's snapshot.
#[derive(Debug, Default)]
pub(super) struct SnapshotState {
    /// What the batches of the current input need.
    pub(super) needs: Needs,
    /// Bytes received since the snapshot was stored.
    behind: u64,
    /// Bytes that have come since the last copy was stored.
    copy_behind: u64,
    /// Copies that this process has stored.
    copies: usize,
    /// The replica's producers are unknown, or still those from before a rewind has truncated the log. They must not be stored.
    pub(super) is_void: bool,
}

impl SnapshotState {
    pub(super) fn step(&mut self, input: &Input, payload: &VecDeque<Parts>) {
        self.needs = match input {
            Input::Produce(request) => Needs::of(request.sequence.is_some(), request.transaction.is_some()),
            Input::Pushed(Pushed { batches, .. }) | Input::Foreign(ForeignBatches { batches, .. }) => {
                let needs = batches.iter().map(|b| Needs::of(b.sequence.is_some(), b.transaction.is_some()));
                needs.max().unwrap_or_default()
            }
            _ => return,
        };
        let bytes: u64 = payload.iter().map(|batch| batch.len() as u64).sum();
        self.behind = self.behind.saturating_add(bytes);
        self.copy_behind = self.copy_behind.saturating_add(bytes);
    }

    /// Marks the snapshot and its copy as stale, because the log was truncated or compacted below the snapshot's end. A
    /// start could not use them.
    pub(super) fn outdate(&mut self) {
        (self.behind, self.copy_behind) = (u64::MAX, u64::MAX);
    }
}

impl Partition {
    /// Stores the first snapshot and the first copy before batches that need them are appended. Fails on disk errors
    /// and with `DiskFull`. The batches must then not be appended, because a start assumes that a log without these
    /// files has no such batches. The same goes for a new basis.
    pub(super) fn ensure_snapshot(&mut self, needs: Needs) -> Result<(), LogError> {
        self.store_basis()?;
        if needs > Needs::Nothing && !self.log.has_producer_snapshot() {
            self.store_snapshot()?;
        }
        if needs == Needs::Copy && self.snapshot.copies == 0 {
            self.copy_snapshot()?;
        }
        Ok(())
    }

    /// Replaces the snapshot if more than `most` bytes were appended since. On a full disk the old one stays.
    pub(super) fn renew_snapshot(&mut self, most: u64) -> Result<(), LogError> {
        if self.snapshot.behind <= most || self.snapshot.is_void || !self.log.has_producer_snapshot() {
            return Ok(());
        }
        match self.store_snapshot() {
            Err(LogError::DiskFull { .. }) => {
                tracing::debug!(partition = %self.at, "no room to save the idempotent producers");
                // It is tried again once the log is idle, or has grown as much again.
                self.snapshot.behind = 1;
                Ok(())
            }
            other => other,
        }
    }

    /// Brings the snapshot up to date before the head of the log is deleted. A start cannot use one that ends below the
    /// log start, and would forget the producers of the deleted batches.
    pub(super) fn snapshot_before_trim(&mut self) -> Result<(), LogError> {
        let is_behind = self.snapshot.behind > 0;
        self.renew_snapshot(0)?;
        // The batches of the current input were counted, and may still be appended after this.
        self.snapshot.behind = u64::from(is_behind);
        Ok(())
    }

    /// Makes the remembered batches and transactions below an offset durable, before the log starts there. On a full disk this
    /// uses the reserve. If that is not enough, it fails and the records have to stay.
    pub(super) fn save_deleted(&mut self, below: u64) -> Result<(), LogError> {
        let batches = self.replica.producers().batches_below(below);
        let transactions = self.replica.deleted_transactions(below);
        match (batches.as_slice(), transactions.as_slice()) {
            ([], []) if self.log.has_producer_snapshot() => self.log.remove_snapshot_page(DELETED_PAGE),
            ([], []) => Ok(()),
            _ => {
                self.ensure_page_is_read()?;
                let page = encode_deleted(below, &batches, &transactions, &self.log.epochs().history_below(below));
                self.log.store_durable_page(DELETED_PAGE, &page)
            }
        }
    }

    /// The same for those that the leader or a mirror's owner has sent. They replace the log's own when it is reset.
    pub(super) fn save_inherited(&mut self, start: u64) -> Result<(), LogError> {
        let (batches, transactions) = (self.replica.inherited(), self.replica.inherited_transactions());
        // Even nothing has to replace a page of another history, which would count for any log start up to its own.
        if batches.is_empty()
            && transactions.is_empty()
            && (self.replica.keeps_history() || self.log.load_snapshot_page(DELETED_PAGE)?.is_none())
        {
            return Ok(());
        }
        let history = EpochTable::after(self.replica.inherited_epochs(), start).history_below(start);
        let page = encode_deleted(start, batches, transactions, &history);
        self.ensure_page_is_read()?;
        self.log.stage_page(DELETED_PAGE, &page)
    }

    /// An empty snapshot looks torn, so that a start reads the page of deleted batches.
    fn ensure_page_is_read(&mut self) -> Result<(), LogError> {
        if self.log.has_producer_snapshot() { Ok(()) } else { self.log.store_producer_snapshot(&[]) }
    }

    fn store_snapshot(&mut self) -> Result<(), LogError> {
        self.snapshot.behind = 0;
        store(&mut self.log, self.at, self.replica.producers_mut())
    }

    /// Stores what is still unsaved, and replaces an older copy if the log needs copies and has grown. To be called about once a minute.
    pub(super) fn renew_copy(&mut self) -> Result<(), LogError> {
        if self.snapshot.is_void {
            return Ok(());
        }
        match self.store_basis() {
            Err(LogError::DiskFull { .. }) => {}
            other => other?,
        }
        let is_large = || self.log.has_producer_snapshot() && self.log.size_bytes() > limits::PRODUCERS_READ_BYTES;
        let is_due = if self.snapshot.copies == 0 { is_large() } else { self.snapshot.copy_behind > 0 };
        if !is_due {
            return Ok(());
        }
        match self.copy_snapshot() {
            Err(LogError::DiskFull { .. }) => Ok(()),
            other => other,
        }
    }

    fn copy_snapshot(&mut self) -> Result<(), LogError> {
        let snapshot = snapshot_of(&self.log, self.at, self.replica.producers());
        self.log.store_snapshot_page(&copy_name(copy_place(self.snapshot.copies)), &snapshot)?;
        self.snapshot.copies += 1;
        self.snapshot.copy_behind = 0;
        Ok(())
    }

    /// After a truncation that the in-memory transaction state cannot undo, rebuilds the producer state from the log.
    pub(super) fn follow_truncation(&mut self) -> Result<(), LogError> {
        let (producers, end) = (self.replica.producers(), self.log.end_offset());
        let is_foreign = self.replica.foreign().has_foreign_epochs();
        if !producers.transactions().can_truncate(end) || (is_foreign && producers.would_lose_track(end)) {
            match try_recovering(&mut self.log, self.at)? {
                Some(found) => *self.replica.producers_mut() = found,
                None => self.lose_producers(),
            }
        }
        Ok(())
    }

    /// Leaves the replica without a role until its producers are rebuilt.
    pub(super) fn lose_producers(&mut self) {
        self.replica.lose_producers();
        self.snapshot.is_void = true;
        self.compaction.cancel();
    }

    /// The producers of a log that a rewind may have truncated. The replica remembers too few batches to undo such a truncation.
    pub(super) fn producers_after_rewind(&mut self) -> Result<Producers, LogError> {
        if !self.snapshot.is_void {
            return Ok(self.replica.producers().clone());
        }
        let producers = recover(&mut self.log, self.at)?;
        aborted::remove_pages_beyond(&self.log, self.replica.producers().transactions(), producers.transactions())?;
        Ok(producers)
    }

    /// The producers of a log that a rewind has emptied. Below its new start it has the same history as before, unless it begins anew.
    pub(super) fn producers_below(&mut self, to: RewindTo) -> Result<Producers, LogError> {
        let RewindTo::End(start) = to else {
            // A page that was only removed might come back after the rewind is durable.
            if self.log.load_snapshot_page(DELETED_PAGE)?.is_some() {
                self.log.store_durable_page(DELETED_PAGE, &encode_deleted(0, &[], &[], &[]))?;
            }
            return Ok(Producers::default());
        };
        self.save_deleted(start)?;
        Ok(Producers::of_deleted(self.replica.producers().batches_below(start), start))
    }

    /// The latest offset up to `offset` for which a snapshot says which producers have a transaction open, and those producers. The
    /// log start if there is none.
    pub(super) fn open_before(&mut self, offset: u64) -> Result<(u64, BTreeSet<i64>), LogError> {
        let stored = self.log.load_producer_snapshot()?.into_iter().chain(load_copies(&self.log)?);
        let saved = stored.filter_map(|stored| ProducerSnapshot::decode(self.at, &stored));
        let newest = saved.filter(|saved| saved.end <= offset && saved.is_of(&self.log)).max_by_key(|saved| saved.end);
        let open = |saved: ProducerSnapshot| (saved.end, saved.producers.transactions().open_below(saved.end));
        Ok(newest.map_or((self.log.start_offset(), BTreeSet::new()), open))
    }

    /// Removes the snapshot's copies and pages, because the log was reset.
    pub(super) fn forget_pages(&mut self) -> Result<(), LogError> {
        self.snapshot.copies = 0;
        (0..COPIES).try_for_each(|place| self.log.remove_snapshot_page(&copy_name(place)))?;
        aborted::remove_pages(&self.log, self.replica.producers().transactions())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;
    use broker_replica::limits::{PRODUCER_BATCHES, PRODUCERS_MAX};
    use broker_replica::transactions::{Marker, StoredMarker, TransactionStep};
    use log::LogConfig;
    use log::storage::Storage;
    use log::storage::memory::MemStorage;
    use protocol::batch::{BatchBuilder, Compression, Header, set_producer, set_transactional, stamp};
    use std::ops::Range;
    use std::path::Path;
    use std::sync::Arc;

    fn row() -> StoredBatch {
        let sequence = Sequence {
            producer: 7 << 32,
            epoch: 3,
            first: i32::MAX,
            last: 1,
            max_timestamp: -1,
            is_append_time: true,
            checksum: 0x0a0b_0c0d,
        };
        StoredBatch { sequence, base: 5, end: 8 }
    }

    #[test]
    fn the_snapshot_of_a_full_table_fits_its_file_and_adds_little_to_what_is_written() {
        let mut producers = Producers::default();
        for number in 0..PRODUCERS_MAX * (PRODUCER_BATCHES + 1) {
            let (producer, base) = (i64::MAX - (number / (PRODUCER_BATCHES + 1)) as i64, (1 << 40) + number as u64);
            let sequence = Sequence { producer, max_timestamp: 1 << 41, ..row().sequence };
            producers.found(StoredBatch { sequence, base, end: base + 1 });
        }
        let bytes = encode(at(0), u64::MAX, None, &producers).len() as u64;
        assert!(bytes < log::limits::MAX_STATE_FILE_BYTES && bytes < saved_every(&producers) / 16, "{bytes} bytes");
    }

    /// An aborted transaction and an open one.
    fn saved() -> ProducerSnapshot {
        let mut producers = Producers::default();
        producers.found(row());
        let marker = Marker { producer: 7 << 32, epoch: 3, coordinator_epoch: 1, commit: false };
        let records = TransactionStep::Records { producer: 7 << 32, epoch: 3 };
        for (step, base) in [(records, 5), (TransactionStep::End(marker), 8), (records, 9)] {
            producers.transactions_mut().appended(step, base, base + 1);
        }
        ProducerSnapshot { end: 1 << 40, epoch: Some(9), producers }
    }

    #[test]
    fn a_snapshot_with_transactions_has_the_golden_format() {
        let ProducerSnapshot { end, epoch, producers } = saved();
        let hex: String = encode(at(0), end, epoch, &producers)[4..].iter().map(|b| format!("{b:02x}")).collect();
        let golden = include_str!("tests/golden/note-2.hex");
        assert_eq!(hex, golden.replace('\n', "") + "01010a0b0c0d", "the format changed: that is a new version");
    }

    #[test]
    fn a_snapshot_with_inherited_batches_differs_from_the_golden_format_only_in_its_version() {
        // The only batch ends at offset 8.
        for (start, version) in [(7, 2), (8, 3)] {
            let (mut log, producers) = (torn(false), saved().producers);
            log.reset(start).expect("a sound disk");
            let (snapshot, plain) = (snapshot_of(&log, at(0), &producers), encode(at(0), start, None, &producers));
            assert_eq!((snapshot[4], &snapshot[5..]), (version, &plain[5..]));
            let expected = ProducerSnapshot { end: start, epoch: None, producers };
            assert_eq!(ProducerSnapshot::decode(at(0), &snapshot), Some(expected));
        }
    }

    #[test]
    fn no_deleted_batch_is_remembered_after_release_0_3_has_reset_the_log() {
        for (is_reset, remembered) in [(false, 1), (true, 0)] {
            let disk = MemStorage::new();
            let open = || Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("sound").0;
            let mut log = open();
            log.stage_page(DELETED_PAGE, &encode_deleted(9, &[row()], &[], &[])).expect("there is room");
            log.reset(9).expect("a sound disk");
            store(&mut log, at(0), &mut Producers::of_deleted([row()], 9)).expect("there is room");
            log.close_clean().expect("a sound disk");
            if is_reset {
                // The state of an empty log that starts at offset 9 after its second reset.
                let state = log::StateFile::new(Arc::new(disk.clone()), "/log/state");
                state.store(&[2, 9, 1, 0, 0]).expect("there is room");
            }
            let mut log = open();
            assert_eq!(recover(&mut log, at(0)).expect("a sound disk").count(), remembered);
            log.reset(8).expect("a sound disk");
            drop(log);
            assert_eq!(recover(&mut open(), at(0)).expect("a sound disk").count(), remembered, "with a new state");
        }
    }

    #[test]
    fn the_page_of_deleted_batches_has_the_golden_format() {
        let golden = [9, 1, 128, 128, 128, 128, 224, 1, 6, 254, 255, 255, 255, 15, 2, 1, 1, 5, 8];
        let golden = [&golden[..], &[1, 1, 10, 11, 12, 13]].concat();
        assert_eq!(encode_deleted(9, &[row()], &[], &[PAST]), golden);
        let transactions = [1, 1, 128, 128, 128, 128, 224, 1, 6, 1, 5, 1, 128, 128, 128, 128, 224, 1, 4, 2, 1, 3, 4];
        let expected = [&golden[..], &transactions[..], &[1, 2, 0]].concat();
        assert_eq!(encode_deleted(9, &[row()], &[open_at_row()], &[PAST]), expected);
    }

    const PAST: EpochStart = EpochStart { epoch: 2, start: 0 };

    #[test]
    fn the_page_of_deleted_batches_opens_no_transaction_in_a_log_of_another_history() {
        let later = EpochStart { epoch: 3, start: 8 };
        // Release 0.3 keeps no epochs at a reset, and knows one again after a trim. A crash before a trim leaves a lower start.
        for (start, history, is_open) in [
            (9, vec![PAST, later], true),
            (8, vec![PAST], true),
            (9, vec![], false),
            (8, vec![], false),
            (9, vec![PAST], false),
        ] {
            let mut log = torn(false);
            let page = encode_deleted(9, &[row()], &[open_at_row()], &[PAST, later]);
            log.store_durable_page(DELETED_PAGE, &page).expect("there is room");
            log.expect_history(&history);
            log.reset(start).expect("a sound disk");
            let found = recover(&mut log, at(0)).expect("a sound disk");
            assert_eq!(found.transactions().are_open(), is_open, "from {start}, after {history:?}");
        }
    }

    /// A transaction that begins with the batch of `row`, after a committed one.
    fn open_at_row() -> TransactionalProducer {
        let marker = Marker { producer: 7 << 32, epoch: 2, coordinator_epoch: 1, commit: true };
        let last = Some(StoredMarker { marker, base: 3, end: 4 });
        TransactionalProducer { producer: 7 << 32, epoch: 3, open: Some(5), last }
    }

    #[test]
    fn the_page_of_deleted_batches_keeps_a_transaction_open_until_compaction_has_passed_it() {
        for (forgotten, is_open) in [(9, true), (10, false)] {
            let mut log = torn(false);
            log.reset_for_copy(9, forgotten).expect("a sound disk");
            let page = encode_deleted(9, &[row()], &[open_at_row()], &[]);
            log.store_durable_page(DELETED_PAGE, &page).expect("there is room");
            let found = known_at_start(&log).expect("a sound disk");
            assert_eq!((found.batches(), found.transactions().are_open()), (vec![row()], is_open));
        }
    }

    #[test]
    fn a_snapshot_or_copy_of_an_earlier_inheritance_opens_no_transaction() {
        let mut log = torn(false);
        log.reset(9).expect("a sound disk");
        let earlier = encode(at(0), 9, None, &Producers::at_start(&[row()], &[open_at_row()], 9));
        log.store_producer_snapshot(&earlier).expect("there is room");
        log.store_snapshot_page(&copy_name(0), &earlier).expect("there is room");
        assert!(!recover(&mut log, at(0)).expect("a sound disk").transactions().are_open());
    }

    #[test]
    fn a_snapshot_of_an_earlier_inheritance_brings_back_no_batch() {
        let mut log = torn(false);
        log.reset(9).expect("a sound disk");
        let earlier = encode(at(0), 9, None, &Producers::of_deleted([row()], 9));
        log.store_producer_snapshot(&earlier).expect("there is room");
        assert_eq!(recover(&mut log, at(0)).expect("a sound disk").count(), 0);
    }

    #[test]
    fn a_snapshot_is_believed_only_whole_and_in_its_place() {
        let saved = saved();
        let snapshot = encode(at(0), saved.end, saved.epoch, &saved.producers);
        assert_eq!(ProducerSnapshot::decode(at(0), &snapshot), Some(saved));
        assert_eq!(ProducerSnapshot::decode(at(1), &snapshot), None, "of another partition");
        for distance in 0..snapshot.len() {
            assert_eq!(ProducerSnapshot::decode(at(0), &snapshot[..distance]), None, "cut after {distance} bytes");
            let mut flipped = snapshot.clone();
            flipped[distance] ^= 4;
            assert_eq!(ProducerSnapshot::decode(at(0), &flipped), None, "byte {distance}");
        }
    }

    #[test]
    fn programs_that_know_no_transactions_can_read_a_snapshot_without_any_and_write_such() {
        let rows: Vec<Row> = vec![(7 << 32, 3, i32::MAX, 1, -1, true, 5, 8)];
        let snapshot = with_checksum(at(0), &(1_u32, 8_u64, Some(9_u32), rows));
        let mut producers = Producers::default();
        producers.found(StoredBatch { sequence: Sequence { checksum: 0, ..row().sequence }, ..row() });
        assert!(encode(at(0), 8, Some(9), &producers)[4..].starts_with(&snapshot[4..]), "they ignore the rest");
        assert_eq!(
            ProducerSnapshot::decode(at(0), &snapshot),
            Some(ProducerSnapshot { end: 8, epoch: Some(9), producers })
        );
        assert_eq!(
            ProducerSnapshot::decode(at(0), &with_checksum(at(0), &(VERSION_WITH_INHERITANCE + 1, 8_u64))),
            None,
            "of a later program"
        );
    }

    /// Appends batches of producer 7, in a transaction or not.
    fn append(log: &mut Log, is_transactional: bool, sequences: Range<u32>) {
        for sequence in sequences {
            let mut builder = BatchBuilder::new(Compression::None);
            builder.push(1_000, None, Some(b"a"), &[]).expect("small");
            let mut batch = builder.build().expect("not empty");
            set_producer(&mut batch, 7, 0, sequence as i32);
            if is_transactional {
                set_transactional(&mut batch, false);
            }
            stamp(&mut batch, sequence.into(), 1);
            log.append(sequence.into(), &batch).expect("there is room");
        }
    }

    /// A log with a torn snapshot and three of these batches.
    fn torn(is_transactional: bool) -> Log {
        let disk = Arc::new(MemStorage::new());
        let (mut log, _) = Log::open(disk, Path::new("/log"), LogConfig::default()).expect("an empty disk");
        log.store_producer_snapshot(b"torn").expect("there is room");
        append(&mut log, is_transactional, 0..3);
        log
    }

    #[test]
    fn a_start_saves_what_it_had_to_read() {
        let mut log = torn(false);
        let producers = recover(&mut log, at(0)).expect("a sound disk");
        let snapshot = log.load_producer_snapshot().expect("a sound disk").expect("there is one");
        assert_eq!(producers.batches().len(), 3);
        assert_eq!(
            ProducerSnapshot::decode(at(0), &snapshot),
            Some(ProducerSnapshot { end: 3, epoch: Some(1), producers })
        );
    }

    #[test]
    fn damage_that_hides_the_producers_is_reported_even_without_transactions() {
        let disk = MemStorage::new();
        let open = || Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("sound").0;
        let mut log = open();
        store(&mut log, at(0), &mut Producers::default()).expect("there is room");
        for first in [0, 3, 6] {
            append(&mut log, false, first..first + 3);
            log.roll().expect("there is room");
        }
        log.sync().expect("a sound disk");
        drop(log);
        let mut log = open();
        let files = disk.files_below(Path::new("/log")).expect("it exists");
        let oldest =
            files.iter().filter(|path| path.extension().is_some_and(|it| it == "log")).min().expect("one of three");
        let length = disk.contents(oldest).expect("it exists").len();
        disk.damage(oldest, vec![0xff; length]).expect("it exists");
        assert!(matches!(recover(&mut log, at(0)), Err(LogError::Damaged(_))));
    }

    /// Rebuilds the producers of six batches, after damage from the third on. Checks that no snapshot is stored without them.
    fn recover_damaged(is_transactional: bool, spoil: impl FnOnce(&mut [u8])) -> Option<Producers> {
        let disk = MemStorage::new();
        let open = || Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("sound").0;
        let mut log = open();
        store(&mut log, at(0), &mut Producers::default()).expect("there is room");
        for first in [0, 3] {
            append(&mut log, is_transactional, first..first + 3);
            log.roll().expect("there is room");
        }
        log.sync().expect("a sound disk");
        drop(log);
        let mut log = open();
        let oldest = Path::new("/log/00000000000000000000.log");
        let mut bytes = disk.contents(oldest).expect("it exists");
        // Producer id, epoch, sequence and record count, which end the header.
        let fields = [&7_i64.to_be_bytes()[..], &[0, 0, 0, 0, 0, 2][..], &1_i32.to_be_bytes()[..]].concat();
        let id_at = bytes.windows(fields.len()).position(|it| it == &fields[..]).expect("the batch is there");
        spoil(&mut bytes[id_at - 43..]);
        disk.damage(oldest, bytes).expect("it exists");
        let before = log.load_producer_snapshot().expect("a sound disk");
        let found = try_recovering(&mut log, at(0)).expect("a segment can be mended");
        assert_eq!(log.load_producer_snapshot().expect("a sound disk") == before, found.is_none());
        found
    }

    #[test]
    fn one_changed_byte_is_corrected_and_no_producer_is_taken_from_a_batch_with_more() {
        for is_transactional in [false, true] {
            let sound = recover_damaged(is_transactional, |_| {}).expect("a sound disk");
            // From the attributes to the records. The bit is the one that marks a batch as transactional.
            for byte in Header::CRC_FROM..Header::LEN + 7 {
                for (len, expected) in [(1, Some(&sound)), (2, None)] {
                    let flip = |batch: &mut [u8]| batch[byte..byte + len].iter_mut().for_each(|it| *it ^= 0x10);
                    assert_eq!(recover_damaged(is_transactional, flip).as_ref(), expected, "{len} from byte {byte}");
                }
            }
            // These pass for the first batch of producer 0, and for a batch without a producer.
            for filler in [0, 0xff] {
                assert_eq!(recover_damaged(is_transactional, |batch| batch[43..57].fill(filler)), None);
            }
        }
    }

    #[test]
    fn a_transaction_stays_open_if_a_power_failure_spares_its_unsynced_batches_but_not_the_first_snapshot() {
        let disk = MemStorage::new();
        let open = || Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("sound").0;
        let mut log = open();
        store(&mut log, at(0), &mut Producers::default()).expect("there is room");
        append(&mut log, true, 0..3);
        drop(log);
        disk.remove(Path::new("/log/note")).expect("it was stored");
        disk.crash(&mut || true);
        // The next start syncs the batches, and loses power before it has read them.
        drop(open());
        disk.crash(&mut || false);
        let mut log = open();
        let found = recover(&mut log, at(0)).expect("a sound disk");
        assert_eq!((log.end_offset(), found.batches().len(), found.transactions().last_stable(3)), (3, 3, 0));
    }

    #[test]
    fn a_removed_snapshot_is_rebuilt_without_any_page() {
        for earlier in [0, 2] {
            let disk = MemStorage::new();
            let open = || Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("sound").0;
            let mut log = open();
            append(&mut log, false, 0..earlier);
            log.sync().expect("a sound disk");
            store(&mut log, at(0), &mut Producers::default()).expect("there is room");
            append(&mut log, true, earlier..3);
            log.close_clean().expect("a sound disk");
            disk.remove(Path::new("/log/note")).expect("it was stored");
            let found = recover(&mut open(), at(0)).expect("a sound disk");
            assert_eq!(found.transactions().last_stable(3), u64::from(earlier));
        }
    }

    #[test]
    fn a_removed_snapshot_is_rebuilt_if_a_page_shows_that_there_was_one() {
        for is_transactional in [true, false] {
            let disk = MemStorage::new();
            let open = || Log::open(Arc::new(disk.clone()), Path::new("/log"), LogConfig::default()).expect("sound").0;
            let mut log = open();
            store(&mut log, at(0), &mut Producers::default()).expect("there is room");
            let stored = match is_transactional {
                true => log.store_snapshot_page(&copy_name(0), &encode(at(0), 0, None, &Producers::default())),
                false => log.store_durable_page(DELETED_PAGE, &encode_deleted(0, &[], &[], &[])),
            };
            stored.expect("there is room");
            // As under release 0.3, the log's state never learns of it.
            disk.remove(Path::new("/log/note")).expect("it was stored");
            log = open();
            append(&mut log, is_transactional, 0..3);
            log.close_clean().expect("a sound disk");
            let found = recover(&mut open(), at(0)).expect("a sound disk");
            assert_eq!((found.batches().len(), found.transactions().are_open()), (3, is_transactional));
        }
    }

    #[test]
    fn without_a_snapshot_a_start_goes_on_from_the_newest_copy_that_is_whole() {
        let mut log = torn(true);
        let known = recover(&mut log, at(0)).expect("a sound disk");
        let from = |log: &Log| known_before(log, at(0), None, 2).expect("a sound disk").1;
        assert_eq!(from(&log), 0, "a batch may be retried however far back it is");
        let mut from_copies = |copies: [&[u8]; 2]| {
            for (place, copy) in copies.into_iter().enumerate() {
                log.store_snapshot_page(&copy_name(place), copy).expect("there is room");
            }
            from(&log)
        };
        assert_eq!(from_copies([b"torn", b"torn"]), 0);
        let copy = encode(at(0), 3, Some(1), &known);
        assert_eq!(from_copies([b"torn", &copy]), 3);
        assert_eq!(known.transactions().last_stable(3), 0);
    }

    #[test]
    fn a_copy_does_not_open_a_transaction_again_whose_marker_was_compacted_away() {
        for (forgotten, is_open) in [(2, true), (3, false)] {
            let mut log = torn(false);
            let mut producers = Producers::default();
            producers.transactions_mut().appended(TransactionStep::Records { producer: 9, epoch: 0 }, 0, 1);
            // The log that it was copied from has removed the marker.
            log.reset_for_copy(0, forgotten).expect("a sound disk");
            append(&mut log, false, 0..4);
            log.store_snapshot_page(&copy_name(0), &encode(at(0), 2, Some(1), &producers)).expect("there is room");
            let found = recover(&mut log, at(0)).expect("a sound disk");
            assert_eq!(found.transactions().are_open(), is_open, "without markers below {forgotten}");
        }
    }

    #[test]
    fn some_copy_is_a_few_times_as_old_as_any_truncation_is_deep_and_two_in_a_row_have_different_places() {
        let (mut stored, mut last) = ([0; COPIES], None);
        for number in 1..=20_000_usize {
            let place = copy_place(number - 1);
            assert_ne!(last.replace(place), Some(place));
            stored[place] = number;
            for distance in [1, 5, 60, 1_000, 5_000].into_iter().filter(|distance| distance * 8 < number) {
                let nearest = stored.iter().filter(|copy| **copy <= number - distance).max();
                assert!(
                    nearest.is_some_and(|copy| number - copy <= 8 * distance + 2),
                    "{distance} of {number}: {stored:?}"
                );
            }
        }
    }
}
