//! What a page gets of a record: the beginning of each of its parts. A view never keeps the record's batch alive. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::{DETAIL_HEADERS_MAX, DETAIL_LABEL_BYTES, DETAIL_VALUE_BYTES};
use crate::limits::{LISTED_HEADERS_MAX, LISTED_LABEL_BYTES, LISTED_VALUE_BYTES};
use client_core::{ConsumerRecord, RecordHeader};
use serde::Serialize;
use uuid::Uuid;

/// How much of a record is shown.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    value_bytes: usize,
    /// Of the key, and of each header's name and value.
    label_bytes: usize,
    headers: usize,
}

pub(super) const LISTED: Extent =
    Extent { value_bytes: LISTED_VALUE_BYTES, label_bytes: LISTED_LABEL_BYTES, headers: LISTED_HEADERS_MAX };

pub(super) const DETAILED: Extent =
    Extent { value_bytes: DETAIL_VALUE_BYTES, label_bytes: DETAIL_LABEL_BYTES, headers: DETAIL_HEADERS_MAX };

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct RecordView {
    pub(super) partition: u32,
    pub(super) offset: u64,
    pub(super) timestamp: i64,
    #[serde(skip)]
    leader_epoch: Option<u32>,
    key: Option<Payload>,
    value: Option<Payload>,
    headers: Vec<HeaderView>,
    header_count: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct HeaderView {
    key: String,
    value: Option<Payload>,
}

/// The beginning of some bytes, either as text or in hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Payload {
    size: usize,
    truncated: bool,
    text: Option<String>,
    hex: Option<String>,
}

/// A view with the [`identity`] by which the page asks for more of the same record.
#[derive(Debug, Serialize)]
pub(super) struct Identified {
    #[serde(flatten)]
    view: RecordView,
    identity: String,
}

/// Tells a record from one that takes its offset, in a new topic of the same name or after a truncation.
pub(super) fn identity(topic_id: Uuid, leader_epoch: Option<u32>, timestamp: i64) -> String {
    format!("{topic_id}.{}.{timestamp}", leader_epoch.map_or(-1, i64::from))
}

impl RecordView {
    pub(super) fn identified(self, topic_id: Uuid) -> Identified {
        Identified { identity: identity(topic_id, self.leader_epoch, self.timestamp), view: self }
    }

    pub(super) fn new(record: &ConsumerRecord, extent: Extent) -> Self {
        let label = |bytes: &[u8]| Payload::new(bytes, extent.label_bytes);
        let header = |header: &RecordHeader| {
            let shown = &header.key[..header.key.floor_char_boundary(extent.label_bytes)];
            let ellipsis = if shown.len() < header.key.len() { "…" } else { "" };
            HeaderView { key: format!("{shown}{ellipsis}"), value: header.value.as_deref().map(label) }
        };
        Self {
            partition: record.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            leader_epoch: record.leader_epoch,
            key: record.key.as_deref().map(label),
            value: record.value.as_deref().map(|bytes| Payload::new(bytes, extent.value_bytes)),
            headers: record.headers.iter().take(extent.headers).map(header).collect(),
            header_count: record.headers.len(),
        }
    }
}

impl Payload {
    fn new(bytes: &[u8], shown_max: usize) -> Self {
        let (shown, truncated) = (&bytes[..bytes.len().min(shown_max)], bytes.len() > shown_max);
        let text = match std::str::from_utf8(shown) {
            // Only the cut has broken the last character.
            Err(error) if truncated && error.error_len().is_none() => str::from_utf8(&shown[..error.valid_up_to()]),
            decoded => decoded,
        };
        // Binary formats are often valid UTF-8 by chance, but text has no zero bytes.
        let text = text.ok().filter(|text| !text.contains('\0')).map(str::to_owned);
        let digits = shown.iter().flat_map(|byte| [byte >> 4, byte & 15]);
        let hex = text.is_none().then(|| digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect());
        Self { size: bytes.len(), truncated, text, hex }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(bytes: &[u8], shown_max: usize) -> (Option<String>, Option<String>, bool) {
        let payload = Payload::new(bytes, shown_max);
        assert_eq!(payload.size, bytes.len());
        (payload.text, payload.hex, payload.truncated)
    }

    #[test]
    fn text_that_is_cut_within_a_character_stays_text() {
        assert_eq!(shown("aé".as_bytes(), 3), (Some("aé".into()), None, false));
        assert_eq!(shown("aé".as_bytes(), 2), (Some("a".into()), None, true));
        assert_eq!(shown(b"", 2), (Some(String::new()), None, false));
    }

    #[test]
    fn other_bytes_are_shown_in_hex() {
        assert_eq!(shown(b"a\xc3", 8), (None, Some("61c3".into()), false));
        assert_eq!(shown(b"\0\0\x01\x0a", 3), (None, Some("000001".into()), true));
    }
}
