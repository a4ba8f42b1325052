//! The errors of this crate, each of which names its peer, and what may be shown of a peer's own words.

use crate::limits::{SHOWN_CHARS_MAX, SHOWN_ITEMS_MAX};
use kafka::error::KafkaError;
use protocol::error::{ApiError, ErrorCode};
use std::fmt::Display;

/// `what` goes on from "peer NAME".
pub(crate) fn about(code: ErrorCode, peer: &str, what: impl Display) -> ApiError {
    ApiError { field: "peer".to_owned(), value: peer.to_owned(), ..ApiError::new(code, format!("peer {peer} {what}")) }
}

pub(crate) fn unreachable(peer: &str, what: impl Display) -> ApiError {
    about(ErrorCode::PeerUnreachable, peer, what)
}

pub(crate) fn refused(peer: &str, what: impl Display) -> ApiError {
    about(ErrorCode::PeerRefused, peer, what)
}

/// A text from the other cluster, cut short and on one line.
pub(crate) fn quoted(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// The first few items, and how many more there are.
pub(crate) fn some_of<T: AsRef<str>>(items: &[T], separator: &str) -> String {
    let shown: Vec<String> = items.iter().take(SHOWN_ITEMS_MAX).map(|item| quoted(item.as_ref())).collect();
    match items.len() - shown.len() {
        0 => shown.join(separator),
        more => format!("{} and {more} more", shown.join(separator)),
    }
}

/// One of Kafka's error codes, with its name if that is known.
pub(crate) fn code_name(code: i16) -> String {
    KafkaError::from_code(code).map_or_else(|| format!("error {code}"), |known| format!("{known:?}"))
}
