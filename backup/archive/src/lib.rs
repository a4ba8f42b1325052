//! The format of a backup, and how to read, verify, expire and copy one.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod store;
