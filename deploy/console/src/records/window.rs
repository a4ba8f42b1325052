//! The stretch of one partition that one round reads, and what was found there. Pure.
//!
//! Logs can only be read forwards. A listing that begins with the newest record therefore reads a window that ends where the last
//! one began, and can use it only if it has reached that end. If a window has too many bytes for that, the next one is narrower.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::cursor::{Order, Span};
use super::preview::{LISTED, RecordView};
use super::search::Search;
use crate::limits::{RECORD_OVERHEAD_BYTES, WINDOW_GROWTH_MAX};
use client_core::ConsumerRecord;
use std::collections::VecDeque;

#[derive(Debug)]
pub(super) struct Window {
    order: Order,
    /// What was left of the partition before this round.
    span: Span,
    start: u64,
    /// Everything from `start` up to here has been looked at.
    position: u64,
    bytes: u64,
    /// The bytes that it should have.
    share: u64,
    /// The most matches that are of use.
    limit: usize,
    /// In the order of their offsets.
    found: VecDeque<RecordView>,
    /// The time of the record that is nearest to what stays unread.
    edge_time: Option<i64>,
    /// The offset after the last match that had to make room for a newer one.
    dropped_before: Option<u64>,
}

impl Window {
    pub(super) fn new(order: Order, span: Span, share: u64, limit: usize) -> Self {
        let start = match order {
            Order::NewestFirst => span.to.saturating_sub(span.width.max(1)).max(span.from),
            Order::OldestFirst => span.from,
        };
        let (found, position) = (VecDeque::new(), start);
        Self { order, span, start, position, bytes: 0, share, limit, found, edge_time: None, dropped_before: None }
    }

    pub(super) fn position(&self) -> u64 {
        self.position
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether it wants more records.
    pub(super) fn is_open(&self) -> bool {
        let has_room = match self.order {
            // The width is only an estimate, and giving up wastes all that was read.
            Order::NewestFirst => self.bytes < 2 * self.share,
            Order::OldestFirst => self.bytes < self.share && self.found.len() < self.limit,
        };
        has_room && self.position < self.span.to
    }

    /// Takes the partition's next record.
    pub(super) fn see(&mut self, record: &ConsumerRecord, search: &mut Search) {
        self.pass(record.offset);
        if !self.is_open() {
            return;
        }
        self.position = record.offset + 1;
        self.bytes += size(record);
        if self.order == Order::OldestFirst || self.edge_time.is_none() {
            self.edge_time = Some(record.timestamp);
        }
        if search.matches(record) {
            self.found.push_back(RecordView::new(record, LISTED));
        }
        if self.found.len() > self.limit
            && let Some(dropped) = self.found.pop_front()
        {
            (self.dropped_before, self.edge_time) = (Some(dropped.offset + 1), Some(dropped.timestamp));
        }
    }

    /// Notes that there are no further records before this offset.
    pub(super) fn pass(&mut self, offset: u64) {
        if self.is_open() {
            self.position = offset.max(self.position).min(self.span.to);
        }
    }

    /// Notes that the records before this offset have been deleted.
    pub(super) fn trimmed(&mut self, log_start: u64) {
        self.pass(log_start);
        self.span.from = self.span.from.max(log_start);
    }

    /// The matches in the order of the listing, and what is left of the partition after all of them.
    pub(super) fn finish(self) -> (VecDeque<RecordView>, Span) {
        let Self { order, span, start, position, found, .. } = self;
        let rank = self.edge_time.map_or(span.rank, |time| order.rank(time));
        if position == start {
            return (found, span);
        }
        if order == Order::OldestFirst {
            return (found, Span { from: position.max(span.from), rank, has_match: false, ..span });
        }
        if position < span.to {
            return (VecDeque::new(), Span { width: (position - start).min(span.to - position), ..span });
        }
        let (to, read) = (self.dropped_before.unwrap_or(start), span.to - start);
        let growth = if found.len() < self.limit { WINDOW_GROWTH_MAX } else { 1 };
        let width = (read.saturating_mul(self.share) / self.bytes.max(1)).min(read.saturating_mul(growth));
        (found.into_iter().rev().collect(), Span { to, width, rank, has_match: false, ..span })
    }
}

fn size(record: &ConsumerRecord) -> u64 {
    let length = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
    let headers: usize = record.headers.iter().map(|header| header.key.len() + length(header.value.as_deref())).sum();
    RECORD_OVERHEAD_BYTES + (length(record.key.as_deref()) + length(record.value.as_deref()) + headers) as u64
}
