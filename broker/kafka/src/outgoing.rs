//! Answers on their way to a client: written in as few calls as possible, and without copying records.

use bytes::{Buf, Bytes};
use protocol::error::ApiError;
use protocol::limits::BULK_BYTES_MIN;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use transport::budget::{Budget, Held};
use transport::limits::MESSAGE_FREE_BYTES;

/// Pieces in one write: a head and the records of some dozen partitions.
const PIECES_PER_WRITE: usize = 64;

/// An answer as it is sent. Empty if the client wants none.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) pieces: Vec<Bytes>,
    /// Its part of the budget for answers, until it has left.
    pub(crate) held: Option<Held>,
    /// The connection ends after it.
    pub(crate) is_last: bool,
}

impl From<Vec<Bytes>> for Answer {
    fn from(pieces: Vec<Bytes>) -> Self {
        Self { pieces, ..Self::default() }
    }
}

/// Reserves the budget for a response of this size, to be held until it is sent. None if the response is small.
async fn part(budget: &Budget, bytes: usize) -> Result<Option<Held>, ApiError> {
    if bytes > MESSAGE_FREE_BYTES { budget.take(bytes).await.map(Some) } else { Ok(None) }
}

/// Like `part`, but waits as long as necessary instead of failing, because a producer whose connection is closed may
/// lose records.
pub(crate) async fn part_in_the_end(budget: &Budget, bytes: usize) -> Option<Held> {
    let mut held = budget.try_take(0).filter(|_| bytes > MESSAGE_FREE_BYTES)?;
    held.grow(bytes).await;
    Some(held)
}

impl Answer {
    /// Builds a response that may be large, such as the metadata of all topics, and reserves whatever budget `held`
    /// does not cover yet. Many clients could request such a response and never read it.
    pub(crate) async fn within(budget: &Budget, pieces: Vec<Bytes>, held: Option<Held>) -> Result<Self, ApiError> {
        let bytes: usize = pieces.iter().map(Bytes::len).sum();
        // A response that is larger than the budget takes all of it, and must not wait for itself.
        let missing = bytes.min(budget.bytes()).saturating_sub(held.as_ref().map_or(0, Held::bytes));
        let held = match (held, part(budget, missing).await?) {
            (Some(mut held), Some(part)) => {
                held.merge(part);
                Some(held)
            }
            (held, part) => held.or(part),
        };
        Ok(Self { pieces, held, is_last: false })
    }
}

#[derive(Debug)]
pub(crate) struct Outgoing<S> {
    stream: S,
    /// None of them is empty.
    pieces: VecDeque<Bytes>,
    bytes: usize,
    held: Vec<Held>,
}

impl<S: AsyncWrite + Unpin> Outgoing<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, pieces: VecDeque::new(), bytes: 0, held: Vec::new() }
    }

    pub(crate) fn push(&mut self, answer: Answer) {
        for piece in answer.pieces.into_iter().filter(|piece| !piece.is_empty()) {
            self.bytes += piece.len();
            self.pieces.push_back(piece);
        }
        self.held.extend(answer.held);
    }

    /// Whether so much has gathered that it should not wait for further answers.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BULK_BYTES_MIN
    }

    /// Sends everything that was pushed.
    pub(crate) async fn send(&mut self) -> io::Result<()> {
        if self.pieces.is_empty() {
            return Ok(());
        }
        while !self.pieces.is_empty() {
            let written = self.write().await?;
            if written == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            self.written(written);
        }
        // TLS may still be buffering written bytes.
        self.stream.flush().await?;
        self.bytes = 0;
        self.held.clear();
        Ok(())
    }

    async fn write(&mut self) -> io::Result<usize> {
        let Self { stream, pieces, .. } = self;
        poll_fn(|cx| {
            let mut slices = [IoSlice::new(&[]); PIECES_PER_WRITE];
            for (slice, piece) in slices.iter_mut().zip(&*pieces) {
                *slice = IoSlice::new(piece);
            }
            let count = pieces.len().min(PIECES_PER_WRITE);
            Pin::new(&mut *stream).poll_write_vectored(cx, &slices[..count])
        })
        .await
    }

    /// Removes the first `count` bytes.
    fn written(&mut self, mut count: usize) {
        while let Some(piece) = self.pieces.front_mut().filter(|_| count > 0) {
            let from_piece = count.min(piece.len());
            count -= from_piece;
            piece.advance(from_piece);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
    }

    /// Ends the connection in this direction.
    pub(crate) async fn end(mut self) -> io::Result<()> {
        self.stream.shutdown().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, duplex};

    #[tokio::test]
    async fn answers_arrive_whole_and_in_order_however_little_a_write_takes() {
        let pieces: Vec<Bytes> = (0..500_usize).map(|n| vec![n as u8; n * 7 % 300].into()).collect();
        let expected = pieces.concat();
        for room in [1, 100, 100_000] {
            let (server, mut client) = duplex(room);
            let mut out = Outgoing::new(server);
            for pieces in pieces.chunks(3) {
                out.push(pieces.to_vec().into());
            }
            let sends = async {
                out.send().await.expect("it is read");
                out.end().await.expect("it is open");
            };
            let mut received = Vec::new();
            let (read, ()) = tokio::join!(client.read_to_end(&mut received), sends);
            read.expect("it ends");
            assert!(received == expected, "{room} bytes at a time");
        }
    }

    #[tokio::test]
    async fn an_answer_holds_its_part_of_the_budget_until_it_has_left() {
        let budget = Budget::new("test_bytes", 100, 1, Duration::ZERO);
        let (server, mut client) = duplex(60);
        let mut out = Outgoing::new(server);
        out.push(Answer { pieces: vec![vec![7; 100].into()], held: budget.try_take(100), is_last: false });
        let reads = async {
            client.read_exact(&mut [0; 40]).await.expect("it comes");
            let free = budget.free();
            client.read_exact(&mut [0; 60]).await.expect("it comes");
            free
        };
        let (sent, free) = tokio::join!(out.send(), reads);
        sent.expect("it is read");
        assert_eq!((free, budget.free()), (0, 100));
    }

    #[tokio::test]
    async fn a_large_answer_without_records_takes_its_part_of_the_budget() {
        let budget = Budget::new("test_bytes", 3 * MESSAGE_FREE_BYTES, 1, Duration::ZERO);
        let answer = async |length, held| Answer::within(&budget, vec![Bytes::from(vec![7; length])], held).await;
        let small = answer(MESSAGE_FREE_BYTES, None).await.expect("it needs none");
        assert!(small.held.is_none());
        let records = budget.try_take(MESSAGE_FREE_BYTES / 2);
        let large = answer(2 * MESSAGE_FREE_BYTES, records).await.expect("there is room");
        assert_eq!(large.held.as_ref().map(Held::bytes), Some(2 * MESSAGE_FREE_BYTES), "no more than its size");
        answer(2 * MESSAGE_FREE_BYTES, None).await.expect_err("the first one has not left");
    }
}
