//! Kafka's protocol as data: requests, responses, and the records of internal topics. Nothing here opens a connection or decides
//! anything.
//!
//! Untrusted input never causes a panic, and never allocates more memory than [`wire::ELEMENTS_MAX`] elements take, unless the caller
//! allows more.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod error;
pub mod frame;
pub mod messages;
pub mod pattern;
pub mod records;
#[cfg(feature = "testing")]
pub mod value;
#[cfg(feature = "testing")]
pub mod vary;
pub mod wire;

#[cfg(test)]
pub mod tests;
