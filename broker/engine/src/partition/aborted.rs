//! The index of aborted transactions: those that have moved from memory into pages of the log's producer snapshot, and
//! the lookup of those that a reader needs.
//!
//! Invariant: a page is trusted only if it is intact and belongs to this history of the log. Otherwise it is rebuilt
//! from the log.

use bytes::Bytes;
use log::{Log, LogError};
use protocol::batch::{self, Header};
use protocol::ids::TopicPartition;
use std::ops::Range;

use super::io::PartitionIo;
use super::producers::{verified_body, with_checksum};
use super::{Partition, markers};
use broker_replica::aborted::{AbortedPage, AbortedTransaction};
use broker_replica::lease::Now;
use broker_replica::read::ReadRefusal;
use broker_replica::transactions::{TransactionStep, Transactions};

/// The format version of pages. Pages of any other version are rebuilt.
const VERSION: u32 = 1;

/// What is in a page: its version, offset and leader epoch of the last marker, and the transactions.
type Content = (u32, u64, Option<u32>, Vec<AbortedTransaction>);

fn name_of(page: &AbortedPage) -> String {
    format!("aborted-{}", page.number)
}

/// Moves aborted transactions from memory into pages, full pages only, and removes pages that are no longer needed.
/// Fails on disk errors, and with `DiskFull`, after which the rest is still in memory.
pub(super) fn store_pages(log: &mut Log, at: TopicPartition, transactions: &mut Transactions) -> Result<(), LogError> {
    for page in transactions.trim(log.start_offset()) {
        log.remove_snapshot_page(&name_of(&page))?;
    }
    while let Some((page, aborted)) = transactions.full_page() {
        store(log, at, &page, aborted)?;
        transactions.page_stored(page);
    }
    Ok(())
}

/// Forgets the transactions whose markers compaction has removed. `markers` must be sorted. Fails on log damage and
/// disk errors.
pub(super) fn forget(
    log: &mut Log,
    at: TopicPartition,
    transactions: &mut Transactions,
    markers: &[u64],
) -> Result<(), LogError> {
    for page in transactions.compacted(markers) {
        // The number of markers says nothing about what is left, since those of commits are among them.
        let mut left = load(log, at, &page)?;
        left.retain(|aborted| markers.binary_search(&aborted.marker).is_err());
        if left.is_empty() {
            log.remove_snapshot_page(&name_of(&page))?;
            transactions.page_removed(page.number);
        } else {
            match store(log, at, &page, left) {
                // On a full disk the old page can stay, because readers are never told of a transaction that has no
                // records.
                Ok(()) | Err(LogError::DiskFull { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

/// Removes all pages, because the log is being reset.
pub(super) fn remove_pages(log: &Log, transactions: &Transactions) -> Result<(), LogError> {
    transactions.aborted().pages().try_for_each(|page| log.remove_snapshot_page(&name_of(page)))
}

/// Removes the pages that the log had `before` a rewind and no longer has `after` it.
pub(super) fn remove_pages_beyond(log: &Log, before: &Transactions, after: &Transactions) -> Result<(), LogError> {
    let last = after.aborted().pages().last().map(|page| page.number);
    let mut gone = before.aborted().pages().filter(|page| Some(page.number) > last);
    gone.try_for_each(|page| log.remove_snapshot_page(&name_of(page)))
}

fn store(log: &mut Log, at: TopicPartition, page: &AbortedPage, all: Vec<AbortedTransaction>) -> Result<(), LogError> {
    let (_, last) = page.markers;
    let content: Content = (VERSION, last, log.epochs().epoch_at(last), all);
    log.store_snapshot_page(&name_of(page), &with_checksum(at, &content))
}

/// The aborted transactions of a page. If that is damaged or missing, it is derived from the log and stored again.
pub(super) fn load(log: &mut Log, at: TopicPartition, page: &AbortedPage) -> Result<Vec<AbortedTransaction>, LogError> {
    let (_, last) = page.markers;
    let expected = (VERSION, last, log.epochs().epoch_at(last));
    let stored = log.load_snapshot_page(&name_of(page))?.unwrap_or_default();
    let content = verified_body(at, &stored).and_then(|body| postcard::from_bytes::<Content>(body).ok());
    if let Some((version, last, epoch, all)) = content
        && (version, last, epoch) == expected
    {
        return Ok(all);
    }
    let found = derive(log, page)?;
    tracing::warn!(partition = %at, page = page.number, "aborted transactions are derived from the log again");
    match store(log, at, page, found.clone()) {
        Ok(()) | Err(LogError::DiskFull { .. }) => Ok(found),
        Err(error) => Err(error),
    }
}

fn derive(log: &Log, page: &AbortedPage) -> Result<Vec<AbortedTransaction>, LogError> {
    let (mut transactions, (first, last)) = (Transactions::default(), page.markers);
    log.headers_and_controls(page.first..last + 1, |header, control| {
        if let Some(step) = markers::step_of(header, control) {
            transactions.appended(step, header.base_offset, header.next_offset());
            transactions.committed(header.next_offset());
        }
    })?;
    Ok(transactions.aborted().recent_in(first..last + 1).copied().collect())
}

impl Partition {
    /// The aborted transactions of which these batches have records, in the order of their first offsets.
    pub(crate) fn aborted_among(
        &mut self,
        batches: &Bytes,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<Vec<AbortedTransaction>, ReadRefusal> {
        let aborted =
            self.find_aborted(batches).map_err(|error| ReadRefusal::Code(self.read_failed(error, now, out)))?;
        self.load.count_read(batches.len());
        Ok(aborted)
    }

    /// The aborted transactions that overlap a range of offsets, in the order of their first offsets.
    pub(super) fn aborted_in(&mut self, range: Range<u64>) -> Result<Vec<AbortedTransaction>, LogError> {
        let index = self.replica.producers().transactions().aborted();
        let mut found: Vec<_> = index.recent_in(range.clone()).copied().collect();
        let pages: Vec<_> = index.pages_in(range.clone()).copied().collect();
        for page in &pages {
            found.extend(load(&mut self.log, self.at, page)?);
        }
        found.retain(|aborted| aborted.first < range.end && aborted.marker >= range.start);
        found.sort_unstable();
        Ok(found)
    }

    fn find_aborted(&mut self, batches: &Bytes) -> Result<Vec<AbortedTransaction>, LogError> {
        // Most partitions have none, and then no header need be read.
        if self.replica.producers().transactions().aborted().is_empty() {
            return Ok(Vec::new());
        }
        let mut written = in_transactions(batches);
        let offsets = || written.iter().map(|(_, base)| *base);
        let (Some(first), Some(last)) = (offsets().min(), offsets().max()) else { return Ok(Vec::new()) };
        written.sort_unstable();
        let mut found = self.aborted_in(first..last + 1)?;
        // Keep only transactions that have records in these batches. Compaction may have removed the others along with
        // their markers, and a reader that was told of one would wait for its marker and skip the producer's later
        // records.
        found.retain(|aborted| {
            let next = written.partition_point(|batch| *batch < (aborted.producer, aborted.first));
            let is_before = |(producer, base): &(i64, u64)| *producer == aborted.producer && *base < aborted.marker;
            written.get(next).is_some_and(is_before)
        });
        Ok(found)
    }
}

/// Producer and first offset of each batch with records of a transaction.
fn in_transactions(batches: &Bytes) -> Vec<(i64, u64)> {
    let headers = batch::batches(batches).filter_map(Result::ok).filter_map(|batch| Header::parse(&batch).ok());
    let written = |header: Header| match TransactionStep::of_records(&header)? {
        TransactionStep::Records { producer, .. } => Some((producer, header.base_offset)),
        TransactionStep::End(_) => None,
    };
    headers.filter_map(written).collect()
}

#[cfg(test)]
mod tests {
    use super::super::producers::recover;
    use super::*;
    use crate::tests::at;
    use broker_replica::limits::ABORTED_PER_PAGE;
    use broker_replica::transactions::Marker;
    use log::LogConfig;
    use log::storage::memory::MemStorage;
    use protocol::batch::{BatchBuilder, Compression, set_transactional, stamp};
    use std::path::Path;
    use std::sync::Arc;

    fn records(producer: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(producer, 0, -1);
        builder.push(0, None, Some(b"a"), &[]).expect("small");
        let mut batch = builder.build().expect("not empty");
        set_transactional(&mut batch, false);
        batch
    }

    /// A log with so many aborted transactions. Two are always open.
    fn log(count: usize) -> Log {
        let (mut log, _) =
            Log::open(Arc::new(MemStorage::new()), Path::new("/log"), LogConfig::default()).expect("an empty disk");
        log.store_producer_snapshot(b"torn").expect("there is room");
        let mut append = |mut batch: Vec<u8>| {
            let end = log.end_offset();
            stamp(&mut batch, end, 1);
            log.append(end, &batch).expect("there is room");
        };
        (0..2).for_each(|producer| append(records(producer)));
        for number in 0..count as i64 {
            let marker = Marker { producer: number % 3, epoch: 0, coordinator_epoch: 0, commit: false };
            append(records((number + 2) % 3));
            append(markers::batch_of(&marker, 0).to_vec());
        }
        log
    }

    #[test]
    fn a_damaged_page_is_derived_from_the_log_and_a_page_of_deleted_records_is_removed() {
        let mut log = log(ABORTED_PER_PAGE + 10);
        let mut producers = recover(&mut log, at(0)).expect("a sound disk");
        let transactions = producers.transactions_mut();
        transactions.committed(log.end_offset());
        store_pages(&mut log, at(0), transactions).expect("there is room");
        let page = *transactions.aborted().pages().next().expect("there are enough for one");
        assert_eq!(transactions.aborted().recent_in(0..u64::MAX).count(), 10);
        let stored = load(&mut log, at(0), &page).expect("a sound disk");
        assert_eq!(stored.len(), ABORTED_PER_PAGE);
        let file = log.load_snapshot_page(&name_of(&page)).expect("a sound disk").expect("it was stored");
        for damaged in [&file[..file.len() - 1], b""] {
            log.store_snapshot_page(&name_of(&page), damaged).expect("there is room");
            assert_eq!(load(&mut log, at(0), &page).expect("a sound disk"), stored);
            assert_eq!(log.load_snapshot_page(&name_of(&page)).expect("a sound disk").as_ref(), Some(&file));
        }
        for (start, is_left) in [(page.markers.1, true), (page.markers.1 + 1, false)] {
            log.drop_head(start).expect("a sound disk");
            store_pages(&mut log, at(0), transactions).expect("there is room");
            assert_eq!(
                log.load_snapshot_page(&name_of(&page)).expect("a sound disk").is_some(),
                is_left,
                "from {start} on"
            );
        }
    }

    #[test]
    fn removed_commit_markers_do_not_count_as_the_aborted_transactions_of_a_page() {
        let (mut log, mut removed) = (log(0), Vec::new());
        for commit in [false, true, true].repeat(ABORTED_PER_PAGE) {
            let marker = Marker { producer: 7, epoch: 0, coordinator_epoch: 0, commit };
            for mut batch in [records(7), markers::batch_of(&marker, 0).to_vec()] {
                let end = log.end_offset();
                stamp(&mut batch, end, 1);
                log.append(end, &batch).expect("there is room");
            }
            removed.push(log.end_offset() - 1);
        }
        // Compaction has reached only the first half of the log.
        removed.truncate(removed.len() / 2);
        let mut producers = recover(&mut log, at(0)).expect("a sound disk");
        let transactions = producers.transactions_mut();
        transactions.committed(log.end_offset());
        store_pages(&mut log, at(0), transactions).expect("there is room");
        forget(&mut log, at(0), transactions, &removed).expect("a sound disk");
        let page = *transactions.aborted().pages().next().expect("half of its transactions still have records");
        assert_eq!(load(&mut log, at(0), &page).expect("a sound disk").len(), ABORTED_PER_PAGE / 2);
    }

    #[test]
    fn transactions_of_which_compaction_has_left_nothing_are_forgotten() {
        let mut log = log(2 * ABORTED_PER_PAGE + 10);
        let mut producers = recover(&mut log, at(0)).expect("a sound disk");
        let transactions = producers.transactions_mut();
        transactions.committed(log.end_offset());
        store_pages(&mut log, at(0), transactions).expect("there is room");
        let pages: Vec<_> = transactions.aborted().pages().copied().collect();
        let [first, second] = pages[..] else { panic!("{pages:?}") };
        let kept = load(&mut log, at(0), &second).expect("a sound disk").pop().expect("it is full");
        let recent: Vec<u64> = transactions.aborted().recent_in(0..u64::MAX).map(|aborted| aborted.marker).collect();
        let mut run = |log: &mut Log, markers: Vec<u64>| {
            forget(log, at(0), transactions, &markers).expect("a sound disk");
            let recent = transactions.aborted().recent_in(0..u64::MAX).count();
            (transactions.aborted().pages().copied().collect::<Vec<_>>(), recent)
        };
        // Every second batch is a marker.
        let markers = |upto: u64| (first.markers.0..upto).step_by(2).collect::<Vec<_>>();
        assert_eq!(run(&mut log, markers(kept.marker)), (vec![second], 10));
        assert_eq!(load(&mut log, at(0), &second).expect("a sound disk"), [kept]);
        assert!(log.load_snapshot_page(&name_of(&first)).expect("a sound disk").is_none());
        assert_eq!(run(&mut log, vec![kept.marker, recent[0]]), (vec![], 9));
        assert!(log.load_snapshot_page(&name_of(&second)).expect("a sound disk").is_none());
    }
}
