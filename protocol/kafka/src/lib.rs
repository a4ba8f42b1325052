//! Kafka's protocol as data: requests, responses, and the records of internal topics. Nothing here opens a connection or decides
//! anything.
//!
//! Foreign bytes never cause a panic, and never more memory than [`wire::ELEMENTS_MAX`] elements take.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod error;
pub mod frame;
#[expect(missing_docs, reason = "fields have the names and the meaning of Kafka's message definitions")]
pub mod messages;
pub mod pattern;
pub mod records;
#[cfg(feature = "testing")]
pub mod value;
#[cfg(feature = "testing")]
pub mod vary;
pub mod wire;

#[cfg(test)]
#[expect(missing_docs, reason = "only other tests use it")]
pub mod tests;
