//! Counts what a broker writes to a store, and the calls that fail.

use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

use archive::store::{Call, Entry, Listing, Store, StoreError};

const UPLOADED_BYTES: &str = "seawall_backup_uploaded_bytes_total";
const UPLOADED_OBJECTS: &str = "seawall_backup_uploaded_objects_total";
const STORE_ERRORS: &str = "seawall_backup_store_errors_total";

pub(crate) fn counted(store: Arc<dyn Store>) -> Arc<dyn Store> {
    Arc::new(Counted(store))
}

#[derive(Debug)]
struct Counted(Arc<dyn Store>);

/// That an object exists, or does not, is an answer and no failure.
fn watched<'a, T: 'a>(name: &'static str, call: Call<'a, T>) -> Call<'a, T> {
    Box::pin(async move {
        let outcome = call.await;
        let has_failed = matches!(outcome, Err(StoreError::Refused(_) | StoreError::Unreachable(_)));
        // Adding 0 makes the counter exist, so that its first failure shows as a rise.
        metrics::counter!(STORE_ERRORS, "call" => name).increment(has_failed.into());
        outcome
    })
}

impl Store for Counted {
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()> {
        Box::pin(async move {
            let bytes: usize = parts.iter().map(Bytes::len).sum();
            watched("create", self.0.create(name, parts)).await?;
            metrics::counter!(UPLOADED_BYTES).increment(bytes as u64);
            metrics::counter!(UPLOADED_OBJECTS).increment(1);
            Ok(())
        })
    }

    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes> {
        watched("read", self.0.read(name, max_bytes))
    }

    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes> {
        watched("read", self.0.read_range(name, range))
    }

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry> {
        watched("read", self.0.describe(name))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing> {
        watched("list", self.0.list(folder))
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.0.delete(name)
    }

    fn lock<'a>(&'a self, name: &'a str, until_ms: u64) -> Call<'a, ()> {
        self.0.lock(name, until_ms)
    }
}
