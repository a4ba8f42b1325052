//! The store as expiry sees it: an object is missing only if the listing of its folder lacks it too.
//!
//! A cache or a lagging replica can deny an object that exists. Readers survive that, but expiry would delete what the object needs.

use crate::store::{Call, Entry, Listing, Store, StoreError};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct CrossChecked(pub(crate) Arc<dyn Store>);

impl CrossChecked {
    fn checked<'a, T: Send + 'a>(&'a self, name: &'a str, call: Call<'a, T>) -> Call<'a, T> {
        Box::pin(async move {
            let answer = call.await;
            if matches!(answer, Err(StoreError::NotFound(_))) {
                let folder = name.rsplit_once('/').map_or("", |(folder, _)| folder);
                if self.0.list(folder).await?.objects.iter().any(|entry| entry.name == name) {
                    return Err(StoreError::Unreachable(format!(
                        "the store lists object {name}, but does not find it"
                    )));
                }
            }
            answer
        })
    }
}

impl Store for CrossChecked {
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()> {
        self.0.create(name, parts)
    }

    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes> {
        self.checked(name, self.0.read(name, max_bytes))
    }

    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes> {
        self.checked(name, self.0.read_range(name, range))
    }

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry> {
        self.checked(name, self.0.describe(name))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing> {
        self.0.list(folder)
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.0.delete(name)
    }

    fn lock<'a>(&'a self, name: &'a str, until_ms: u64) -> Call<'a, ()> {
        self.checked(name, self.0.lock(name, until_ms))
    }
}
