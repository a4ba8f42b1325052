//! What a backup needs of a bucket or directory. Names are relative to the store's URL, and have `/` between their parts.
//!
//! Every call ends within a bounded time, and is made once: callers decide about retries.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::fmt::Debug;
use std::ops::Range;

/// Why a call has failed. The texts name the cause, and never a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("the store has no object {0}")]
    NotFound(String),
    #[error("the store already has an object {0}")]
    Exists(String),
    #[error("object {name} has {size} bytes, and the limit is {limit}")]
    TooLarge { name: String, size: u64, limit: u64 },
    /// Credentials, permissions or the bucket are wrong, or an object is locked. Trying again does not help.
    #[error("{0}")]
    Refused(String),
    /// No answer, or one that says to try again. A write may have taken effect, or may still do so.
    #[error("{0}")]
    Unreachable(String),
}

pub type Call<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    pub size: u64,
    /// Since 1970, by the store's clock.
    pub created_ms: u64,
}

/// What lies directly in a folder, sorted by name. Names are whole, and those of folders do not end in `/`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Listing {
    pub objects: Vec<Entry>,
    pub folders: Vec<String>,
}

pub trait Store: Debug + Send + Sync {
    /// Creates an object durably and all at once, unless the name is taken.
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()>;

    /// Reads a whole object. A larger one than `max_bytes` is refused before it is read.
    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes>;

    /// Returns fewer bytes, or none, if the object ends before the range does.
    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes>;

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry>;

    /// The empty name is the top. A folder that does not exist is empty.
    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing>;

    /// Brokers never call this. An object that does not exist counts as deleted.
    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()>;

    /// Extends the object's lock to this time since 1970, unless it lasts longer already. Brokers never call this.
    fn lock<'a>(&'a self, name: &'a str, until_ms: u64) -> Call<'a, ()>;
}
