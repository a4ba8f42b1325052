//! How the store is called: again after a pause if it does not answer, several calls at a time, and with a test of the one promise that a
//! backup depends on.

use crate::error::{ArchiveError, Result};
use crate::limits::RETRY_PAUSES_MS;
use crate::names::hex;
use crate::store::{Call, Store, StoreError};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join};
use futures_util::stream::{self, BoxStream, StreamExt};
use std::fmt::Debug;

/// What pure code needs of the machine that it runs on.
pub trait Host: Debug + Send + Sync {
    /// Bytes that nobody can predict, and that never repeat. Keys are derived from them.
    fn random(&self) -> [u8; 16];

    /// A monotonic clock.
    fn now_ms(&self) -> u64;

    fn pause(&self, ms: u64) -> BoxFuture<'static, ()>;
}

/// Repeats a call a few times while the store does not answer.
pub(crate) async fn patiently<'a, T: Send>(
    host: &dyn Host,
    call: impl Fn() -> Call<'a, T> + Send + Sync,
) -> Result<T, StoreError> {
    for pause in RETRY_PAUSES_MS {
        let answer = call().await;
        if !matches!(answer, Err(StoreError::Unreachable(_))) {
            return answer;
        }
        host.pause(pause).await;
    }
    call().await
}

/// The results in the order of the calls.
pub(crate) fn concurrently<'a, T: Send + 'a>(calls: Vec<BoxFuture<'a, T>>, at_once: usize) -> BoxStream<'a, T> {
    stream::iter(calls).buffered(at_once).boxed()
}

/// Refuses a store that lets two writers create the same object. Two archivists could otherwise overwrite each other's cuts.
pub async fn check_conditional_writes(store: &dyn Store, host: &dyn Host) -> Result<()> {
    let name = format!("checks/{}", hex(&host.random()));
    let create = |text: &'static str| store.create(&name, vec![Bytes::from_static(text.as_bytes())]);
    let unsafe_store = |what: &str| {
        Err(ArchiveError::Refused(format!("the store ignores conditional writes, so it cannot hold a backup: {what}")))
    };
    let raced = join(create("first"), create("second")).await;
    let winner = match raced {
        (Ok(()), Ok(())) => return unsafe_store("two writers have created the same object at once"),
        (Ok(()), Err(_)) => "first",
        (Err(_), Ok(())) => "second",
        (Err(StoreError::Exists(_)), Err(error)) | (Err(error), Err(_)) => return Err(error.into()),
    };
    let late = patiently(host, || create("third")).await;
    match late {
        Ok(()) => return unsafe_store("an object that exists was created again"),
        Err(StoreError::Exists(_)) => {}
        Err(error) => return Err(error.into()),
    }
    let stored = patiently(host, || store.read(&name, "second".len() as u64)).await?;
    if stored == winner { Ok(()) } else { unsafe_store("a write that it refused has taken effect") }
}
