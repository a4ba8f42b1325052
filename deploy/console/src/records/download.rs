//! Sends a key or a value to the browser. Only a few downloads hold a record at a time. One whose browser takes nothing lets go of its
//! record and its turn, and reads the record again when the browser goes on. So a paused download keeps nobody else waiting.

use crate::error::{ApiError, Kind};
use crate::limits::{DOWNLOAD_PIECE_BYTES, DOWNLOAD_STALL};
use axum::body::Body;
use bytes::Bytes;
use std::io;
use tokio::sync::{SemaphorePermit, mpsc};
use tokio::time::timeout;

/// What is being downloaded, and the turn that permits holding it.
pub(super) struct Held {
    pub(super) bytes: Bytes,
    /// With the length, it tells the record from one that has taken its offset.
    pub(super) timestamp: i64,
    pub(super) _turn: SemaphorePermit<'static>,
}

/// The body of a download. `again` reads the record once more. If that fails, the body ends too early, which the browser reports.
pub(super) fn body<F>(first: Held, again: impl Fn() -> F + Send + 'static) -> Body
where
    F: Future<Output = Result<Held, ApiError>> + Send + 'static,
{
    let (pieces, mut sent) = mpsc::channel(1);
    tokio::spawn(send(first, again, pieces));
    Body::from_stream(futures_util::stream::poll_fn(move |context| sent.poll_recv(context)))
}

async fn send<F>(first: Held, again: impl Fn() -> F, pieces: mpsc::Sender<io::Result<Bytes>>)
where
    F: Future<Output = Result<Held, ApiError>>,
{
    let (size, timestamp) = (first.bytes.len(), first.timestamp);
    let same = |held: Held| match (held.bytes.len(), held.timestamp) == (size, timestamp) {
        true => Ok(held),
        false => Err(ApiError::new(Kind::NotFound, "another record has taken the offset")),
    };
    let mut kept = Some(first);
    for at in (0..size).step_by(DOWNLOAD_PIECE_BYTES) {
        let room = match timeout(DOWNLOAD_STALL, pieces.reserve()).await {
            Ok(room) => room,
            Err(_) => {
                kept = None;
                pieces.reserve().await
            }
        };
        let Ok(room) = room else { return };
        let held = match kept.take() {
            Some(held) => held,
            None => match again().await.and_then(same) {
                Ok(held) => held,
                Err(error) => return room.send(Err(io::Error::other(error.message))),
            },
        };
        // A copy, because a slice would keep the whole record in memory.
        room.send(Ok(Bytes::copy_from_slice(&held.bytes[at..size.min(at + DOWNLOAD_PIECE_BYTES)])));
        kept = Some(held);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::to_bytes;
    use tokio::sync::Semaphore;

    async fn read(turns: &'static Semaphore, timestamp: i64) -> Result<Held, ApiError> {
        let bytes = (0..3 * DOWNLOAD_PIECE_BYTES + 1).map(|at| (at % 251) as u8).collect();
        Ok(Held { bytes, timestamp, _turn: turns.acquire().await.unwrap() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_paused_download_gives_its_turn_away_and_later_goes_on() {
        static TURNS: Semaphore = Semaphore::const_new(1);
        let paused = body(read(&TURNS, 1).await.unwrap(), || read(&TURNS, 1));
        let other = timeout(crate::limits::READ_TURN_WAIT, read(&TURNS, 1)).await.unwrap().unwrap();
        let whole = other.bytes.clone();
        drop(other);
        assert!(to_bytes(paused, usize::MAX).await.unwrap() == whole);
    }

    #[tokio::test(start_paused = true)]
    async fn it_does_not_go_on_with_another_record() {
        static TURNS: Semaphore = Semaphore::const_new(1);
        let paused = body(read(&TURNS, 1).await.unwrap(), || read(&TURNS, 2));
        drop(TURNS.acquire().await);
        assert!(to_bytes(paused, usize::MAX).await.is_err());
    }
}
