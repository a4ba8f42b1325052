//! The index of aborted transactions, so that readers can skip their records. The most recent ones are in memory. Older
//! ones are in pages next to the log, which the caller reads and writes; this index holds only each page's offset
//! range.

use crate::limits::ABORTED_PER_PAGE;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::ops::Range;

/// An aborted transaction. Its records are the producer's records from `first` up to the marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AbortedTransaction {
    /// Offset of its first record.
    pub first: u64,
    /// Id of its producer.
    pub producer: i64,
    /// Offset of its marker.
    pub marker: u64,
}

/// A page with aborted transactions, in the order of their markers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbortedPage {
    /// The page's sequence number within its log.
    pub number: u64,
    /// Lowest offset of a record.
    pub first: u64,
    /// Offsets of the first and the last marker.
    pub markers: (u64, u64),
}

impl AbortedPage {
    /// How many of these offsets, which are in order, lie between its first and its last marker.
    pub fn count_of(&self, markers: &[u64]) -> usize {
        let (first, last) = self.markers;
        markers.partition_point(|marker| *marker <= last) - markers.partition_point(|marker| *marker < first)
    }
}

/// The aborted transactions of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct AbortedIndex {
    /// In order.
    pages: VecDeque<AbortedPage>,
    next_page: u64,
    /// The transactions after the last page, in the order of their markers.
    recent: VecDeque<AbortedTransaction>,
}

impl AbortedIndex {
    pub fn add(&mut self, aborted: AbortedTransaction) {
        self.recent.push_back(aborted);
    }

    /// Handles a truncation to `to`, which must not reach a marker that is already in a page.
    pub fn truncate(&mut self, to: u64) {
        while self.recent.pop_back_if(|aborted| aborted.marker >= to).is_some() {}
    }

    /// The oldest transactions in memory, if they fill a page and none of their markers can be truncated any more: all are
    /// below `settled`.
    pub fn full_page(&self, settled: u64) -> Option<(AbortedPage, Vec<AbortedTransaction>)> {
        let last = self.recent.get(ABORTED_PER_PAGE - 1).filter(|last| last.marker < settled)?;
        let transactions: Vec<_> = self.recent.range(..ABORTED_PER_PAGE).copied().collect();
        let first = transactions.iter().map(|aborted| aborted.first).min()?;
        let markers = (transactions.first()?.marker, last.marker);
        Some((AbortedPage { number: self.next_page, first, markers }, transactions))
    }

    /// Records that the page from [`Self::full_page`] has been stored.
    pub fn page_stored(&mut self, page: AbortedPage) {
        self.recent.drain(..ABORTED_PER_PAGE);
        self.next_page = page.number + 1;
        self.pages.push_back(page);
    }

    /// Forgets transactions whose markers are below the log start, and returns their pages.
    pub fn trim(&mut self, start: u64) -> Vec<AbortedPage> {
        while self.recent.pop_front_if(|aborted| aborted.marker < start).is_some() {}
        std::iter::from_fn(|| self.pages.pop_front_if(|page| page.markers.1 < start)).collect()
    }

    /// Handles compaction's removal of the markers at these sorted offsets, along with all records of their
    /// transactions. Forgets the transactions in memory, and returns the pages that may contain others.
    pub fn compacted(&mut self, markers: &[u64]) -> Vec<AbortedPage> {
        self.recent.retain(|aborted| markers.binary_search(&aborted.marker).is_err());
        self.pages.iter().filter(|page| page.count_of(markers) > 0).copied().collect()
    }

    /// Nothing is left of the transactions in this page.
    pub fn page_removed(&mut self, number: u64) {
        self.pages.retain(|page| page.number != number);
    }

    /// Whether there is no aborted transaction, neither in memory nor in pages.
    pub fn is_empty(&self) -> bool {
        self.recent.is_empty() && self.pages.is_empty()
    }

    /// Where the transaction began that the marker at this offset has aborted, if that is in memory.
    pub(crate) fn first_of(&self, marker: u64) -> Option<u64> {
        let place = self.recent.binary_search_by_key(&marker, |aborted| aborted.marker).ok()?;
        Some(self.recent[place].first)
    }

    /// All pages.
    pub fn pages(&self) -> impl Iterator<Item = &AbortedPage> {
        self.pages.iter()
    }

    /// Pages that may have transactions with records in this range.
    pub fn pages_in(&self, range: Range<u64>) -> impl Iterator<Item = &AbortedPage> {
        let begin = self.pages.partition_point(|page| page.markers.1 < range.start);
        self.pages.range(begin..).filter(move |page| page.first < range.end)
    }

    /// Transactions in memory that may have records in this range.
    pub fn recent_in(&self, range: Range<u64>) -> impl Iterator<Item = &AbortedTransaction> {
        let begin = self.recent.partition_point(|aborted| aborted.marker < range.start);
        self.recent.range(begin..).filter(move |aborted| aborted.first < range.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Transactions of ten records each, of which every third begins much earlier.
    fn aborted(number: u64) -> AbortedTransaction {
        let marker = 10_000 + 10 * number;
        let first = if number.is_multiple_of(3) { marker - 9_000 } else { marker - 9 };
        AbortedTransaction { first, producer: number as i64, marker }
    }

    #[test]
    fn a_million_aborted_transactions_take_little_memory_and_all_are_found() {
        let (mut index, mut stored, count) = (AbortedIndex::default(), Vec::new(), 1_000_000);
        for number in 0..count {
            index.add(aborted(number));
            if let Some((page, transactions)) = index.full_page(aborted(number).marker) {
                index.page_stored(page);
                stored.push(transactions);
            }
        }
        assert!(index.recent.len() <= ABORTED_PER_PAGE && index.pages.len() <= 250);
        for from in [0, 1_000, 5_000_000, aborted(count - 1).marker] {
            let range = from..from + 100;
            let pages = index.pages_in(range.clone()).flat_map(|page| &stored[page.number as usize]);
            let found = pages.chain(index.recent_in(range.clone()));
            let found: Vec<_> = found.filter(|a| a.first < range.end && a.marker >= range.start).copied().collect();
            let all = (0..count).map(aborted);
            let expected: Vec<_> = all.filter(|a| a.first < range.end && a.marker >= range.start).collect();
            assert_eq!(found, expected, "from {from}");
        }
    }

    #[test]
    fn an_index_is_empty_only_if_its_pages_are_gone_as_well() {
        let mut index = AbortedIndex::default();
        assert!(index.is_empty());
        (0..ABORTED_PER_PAGE as u64).for_each(|number| index.add(aborted(number)));
        let (page, _) = index.full_page(u64::MAX).expect("it is full");
        index.page_stored(page);
        assert!(index.recent.is_empty() && !index.is_empty());
        index.page_removed(page.number);
        assert!(index.is_empty());
    }

    #[test]
    fn what_can_still_be_truncated_is_in_no_page_and_what_was_deleted_needs_none() {
        let mut index = AbortedIndex::default();
        let count = 2 * ABORTED_PER_PAGE as u64;
        (0..count).for_each(|number| index.add(aborted(number)));
        let last = aborted(ABORTED_PER_PAGE as u64 - 1).marker;
        assert_eq!(index.full_page(last), None);
        let (page, _) = index.full_page(last + 1).expect("it is full");
        assert_eq!((page.number, page.first, page.markers), (0, aborted(0).first, (aborted(0).marker, last)));
        index.page_stored(page);
        index.truncate(last + 35);
        assert_eq!(index.recent.iter().copied().collect::<Vec<_>>(), [4_096, 4_097, 4_098].map(aborted));
        assert_eq!(index.trim(last), []);
        assert_eq!(index.trim(last + 11), [page]);
        assert_eq!(index.recent.len(), 2);
    }
}
