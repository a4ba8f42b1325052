//! Decides whether a record contains a text. The time that this takes grows only with the size of the record, whatever the text is. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::SEARCH_PIECE_BYTES;
use client_core::ConsumerRecord;
use memchr::memmem::Finder;

/// A text to find, ignoring the case of ASCII letters. The empty text is in every record.
#[derive(Debug)]
pub(super) struct Search {
    finder: Finder<'static>,
    /// A piece of the record, in lower case.
    piece: Vec<u8>,
}

impl Search {
    pub(super) fn new(text: &str) -> Self {
        Self { finder: Finder::new(&text.to_ascii_lowercase()).into_owned(), piece: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.finder.needle().is_empty()
    }

    pub(super) fn matches(&mut self, record: &ConsumerRecord) -> bool {
        let headers = record.headers.iter().flat_map(|header| [Some(header.key.as_bytes()), header.value.as_deref()]);
        let mut parts = [record.key.as_deref(), record.value.as_deref()].into_iter().chain(headers).flatten();
        self.is_empty() || parts.any(|part| self.is_in(part))
    }

    fn is_in(&mut self, bytes: &[u8]) -> bool {
        // The pieces overlap, so that none of their borders hides a match.
        let length = SEARCH_PIECE_BYTES + self.finder.needle().len();
        (0..bytes.len()).step_by(SEARCH_PIECE_BYTES).any(|start| {
            self.piece.clear();
            self.piece.extend_from_slice(&bytes[start..bytes.len().min(start + length)]);
            self.piece.make_ascii_lowercase();
            self.finder.find(&self.piece).is_some()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::record;
    use client_core::RecordHeader;

    #[test]
    fn keys_values_and_headers_are_searched_whatever_their_case() {
        let headers = vec![RecordHeader { key: "Trace".into(), value: Some("Zürich".into()) }];
        let record = ConsumerRecord { key: Some("User-7".into()), headers, ..record(0, 0, 0, "Hello".into()) };
        for text in ["user-7", "ELL", "trace", "zürich", ""] {
            assert!(Search::new(text).matches(&record), "{text}");
        }
        assert!(!Search::new("7Hello").matches(&record));
    }

    #[test]
    fn a_match_is_found_across_the_border_of_two_pieces() {
        for before in SEARCH_PIECE_BYTES - 7..=SEARCH_PIECE_BYTES {
            let value = format!("{}needle", ".".repeat(before));
            assert!(Search::new("NEEDLE").matches(&record(0, 0, 0, value.into())), "{before}");
        }
    }
}
