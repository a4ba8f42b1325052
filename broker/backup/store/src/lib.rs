//! Object stores and directories that hold backups, and their configuration.
//!
//! * [`config`] checks the keys `store.NAME.*`, and [`Stores`] keeps a broker's stores up to date with them.
//! * `directory` and `bucket` are the two kinds of [`archive::store::Store`]. A bucket's requests are made and signed by the crate
//!   `object_store`, except those in `s3`, and sent by `connector`.
//!
//! Nothing is connected to but the store and the source of credentials that the settings name. No error shows a secret.
#![allow(missing_docs, reason = "the crate is internal, and the lint would force comments that only repeat names")]

mod bucket;
pub mod config;
mod connector;
mod directory;
mod failure;
mod host;
pub mod limits;
mod open;
mod s3;
mod stores;
#[cfg(test)]
mod tests;
mod xml;

pub use host::RealHost;
pub use open::{Opened, open};
pub use stores::Stores;
