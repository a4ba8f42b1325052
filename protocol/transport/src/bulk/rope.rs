//! Received bytes in several pieces.

use crate::limits::BULK_SHARED_BYTES_MIN;
use bytes::{Buf, Bytes, BytesMut};
use protocol::limits::BULK_BYTES_MIN;
use std::collections::VecDeque;

/// Received bytes, held as a sequence of buffers. Small buffers are coalesced as they arrive, so a peer that sends a
/// few bytes at a time costs no more memory than those bytes.
#[derive(Debug, Default)]
pub struct Rope {
    pieces: VecDeque<Bytes>,
    /// The coalesced small buffers, which come after the last of `pieces`.
    gathered: BytesMut,
    length: usize,
}

impl Rope {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    pub(super) fn push(&mut self, bytes: Bytes) {
        self.length += bytes.len();
        if bytes.len() >= BULK_BYTES_MIN {
            self.close_gathered();
            self.pieces.push_back(bytes);
        } else {
            self.gathered.extend_from_slice(&bytes);
        }
    }

    #[cfg(test)]
    pub(super) fn pieces(&self) -> usize {
        self.pieces.len()
    }

    #[cfg(test)]
    pub(super) fn gathered_capacity(&self) -> usize {
        self.gathered.capacity()
    }

    /// Turns the coalesced bytes into a piece, and hands over their whole allocation. Keeping the spare capacity would
    /// pin the largest message's memory for as long as the stream is idle.
    fn close_gathered(&mut self) {
        if !self.gathered.is_empty() {
            self.pieces.push_back(std::mem::take(&mut self.gathered).freeze());
        }
    }

    /// Copies a small last piece, so that it does not keep a much larger buffer alive. To be called before a wait for more bytes, which may
    /// take minutes.
    pub(super) fn compact(&mut self) {
        if self.gathered.is_empty()
            && let Some(last) = self.pieces.pop_back_if(|last| last.len() < BULK_SHARED_BYTES_MIN)
        {
            self.gathered.extend_from_slice(&last);
        }
    }

    /// The bytes, if they are in two pieces of which the second is too large to be copied.
    pub(super) fn as_two(&self) -> Option<(&Bytes, &Bytes)> {
        let (front, rest) = (self.pieces.front()?, self.pieces.get(1)?);
        (self.pieces.len() == 2 && rest.len() >= BULK_SHARED_BYTES_MIN).then_some((front, rest))
    }

    /// Takes the first `length` bytes, which must be there.
    pub(super) fn split_to(&mut self, length: usize) -> Self {
        self.close_gathered();
        let mut first = Self { length, ..Self::default() };
        self.length -= length;
        let mut missing = length;
        while missing > 0 {
            let piece = self.pieces.front_mut().expect("so many bytes are there");
            let taken = piece.split_to(missing.min(piece.len()));
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            missing -= taken.len();
            first.pieces.push_back(taken);
        }
        first
    }
}

impl Buf for Rope {
    fn remaining(&self) -> usize {
        self.length
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&self.gathered, |piece| piece)
    }

    fn advance(&mut self, count: usize) {
        assert!(count <= self.length, "{count} bytes of {}", self.length);
        self.length -= count;
        let mut left = count;
        while left > 0 {
            let Some(piece) = self.pieces.front_mut() else { return self.gathered.advance(left) };
            let taken = left.min(piece.len());
            piece.advance(taken);
            left -= taken;
            if piece.is_empty() {
                self.pieces.pop_front();
            }
        }
    }

    /// Shares a large piece and copies everything else.
    fn copy_to_bytes(&mut self, length: usize) -> Bytes {
        assert!(length <= self.length, "{length} bytes of {}", self.length);
        if let Some(piece) =
            self.pieces.front_mut().filter(|piece| piece.len() >= length && length >= BULK_SHARED_BYTES_MIN)
        {
            self.length -= length;
            let taken = piece.split_to(length);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            return taken;
        }
        let mut copy = BytesMut::with_capacity(length);
        while copy.len() < length {
            let chunk = self.chunk();
            let taken = chunk.len().min(length - copy.len());
            copy.extend_from_slice(&chunk[..taken]);
            self.advance(taken);
        }
        copy.freeze()
    }
}
