//! Reads length-prefixed requests from a connection.
//!
//! Small requests share a buffer. A large one gets its own allocation, in which its records can stay, and reserves the
//! budget for received bytes before reading them: while that budget is exhausted, the rest of the request stays with
//! the client. A huge request first reserves its whole length, in a separate budget. The connection limits how long a
//! client may take ([`transport::connections`]).

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka::frame::Request;
use kafka::messages::{JoinGroupRequest, ProduceRequest};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::task::yield_now;
use transport::budget::{Budget, Held};
use transport::limits::{HUGE_MESSAGE_BYTES, MESSAGE_FREE_BYTES};
use transport::request_body::{for_huge_messages, from_applications};

use crate::closed::Closed;
use crate::limits;
use broker_requests::charged::charged;

pub(crate) const LENGTH_BYTES: usize = 4;

/// What a client may send next.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Expected {
    /// The largest request size, unless the API has a lower limit.
    pub(crate) bytes_max: usize,
    /// The frame is a SASL token without a request header.
    pub(crate) is_bare: bool,
}

#[cfg(test)]
impl Expected {
    /// Whatever its API permits.
    pub(crate) fn any() -> Self {
        Self { bytes_max: usize::MAX, is_bare: false }
    }
}

/// The shortest frame: a login's token with a user and a password of one letter each.
const BYTES_MIN: usize = 4;

/// A request, without its length.
#[derive(Debug)]
pub(crate) struct Frame {
    pub(crate) bytes: Bytes,
    /// Its part of the budget. None: it is small, and shares its memory with other requests.
    pub(crate) held: Option<Held>,
    /// The frame is a SASL token without a request header.
    pub(crate) is_bare: bool,
}

impl Frame {
    pub(crate) fn is_produce(&self) -> bool {
        self.has_key(ProduceRequest::KEY)
    }

    pub(crate) fn has_key(&self, key: i16) -> bool {
        !self.is_bare && self.bytes.starts_with(&key.to_be_bytes())
    }

    /// Takes the share of the budget to hold until the request is answered. A JoinGroup holds none that long: it may
    /// wait minutes for the other members, and would starve their requests. The coordinator copies what it needs. Until
    /// then a huge JoinGroup's bytes stay charged, because many could be queued for the coordinator.
    pub(crate) fn held_until_answered(&mut self) -> Option<Held> {
        let waits_for_others = self.bytes.starts_with(&JoinGroupRequest::KEY.to_be_bytes());
        let held = self.held.take()?;
        if !waits_for_others {
            return Some(held);
        }
        if self.bytes.len() > HUGE_MESSAGE_BYTES {
            self.bytes = charged(std::mem::take(&mut self.bytes), held);
        }
        None
    }

    /// Copies a small frame out of the shared buffer, because it may have to wait, and parts of it may be kept.
    pub(crate) fn alone(self) -> Self {
        match self.held {
            Some(_) => self,
            None => Self { bytes: Bytes::copy_from_slice(&self.bytes), ..self },
        }
    }
}

/// Makes a connection yield to the others on its thread. The runtime counts reads regardless of their size, so a client
/// that sends without a pause could otherwise keep the thread until other clients time out.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    spent: usize,
}

impl Turn {
    /// Counts bytes that were received or have to be answered.
    pub(crate) fn spend(&mut self, bytes: usize) {
        self.spent += bytes;
    }

    /// Yields if this turn has lasted long enough. Call it only before a read: a stopping broker cancels reads, but
    /// must answer every request that has fully arrived.
    async fn rest(&mut self) {
        if self.spent >= limits::KAFKA_TURN_BYTES {
            self.spent = 0;
            yield_now().await;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Frames<S> {
    stream: S,
    buffer: BytesMut,
    /// For large requests.
    budget: Budget,
    /// For huge ones.
    huge: Budget,
    pub(crate) turn: Turn,
}

impl<S: AsyncRead + Unpin> Frames<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self::within(from_applications(), stream)
    }

    fn within(budget: &Budget, stream: S) -> Self {
        let (budget, huge) = (budget.clone(), for_huge_messages().clone());
        Self { stream, buffer: BytesMut::new(), budget, huge, turn: Turn::default() }
    }

    /// Reads the next request. `expected` is evaluated once the request's first bytes have arrived. None if the client
    /// has closed the connection.
    pub(crate) async fn next(&mut self, expected: impl Fn() -> Expected) -> Result<Option<Frame>, Closed> {
        while self.buffer.len() < LENGTH_BYTES {
            // If no earlier request still references the buffer, this read reuses it from the front.
            let is_new = self.buffer.is_empty();
            if self.read(MESSAGE_FREE_BYTES - self.buffer.len()).await? == 0 {
                return if is_new { Ok(None) } else { Err(cut_off()) };
            }
        }
        let Expected { is_bare, bytes_max } = expected();
        let length = self.length(bytes_max)?;
        self.buffer.advance(LENGTH_BYTES);
        if length > MESSAGE_FREE_BYTES {
            return self.receive_large(length).await.map(Some);
        }
        while self.buffer.len() < length {
            if self.read(length - self.buffer.len()).await? == 0 {
                return Err(cut_off());
            }
        }
        Ok(Some(Frame { bytes: self.buffer.split_to(length).freeze(), held: None, is_bare }))
    }

    /// Reads what has come, with room for `room` bytes at least.
    async fn read(&mut self, room: usize) -> io::Result<usize> {
        self.turn.rest().await;
        self.buffer.reserve(room);
        let came = self.stream.read_buf(&mut self.buffer).await?;
        self.turn.spend(came);
        Ok(came)
    }

    /// The length at the beginning of the buffer.
    fn length(&self, bytes_max: usize) -> Result<usize, Closed> {
        let (length, limit) =
            ((&self.buffer[..LENGTH_BYTES]).get_i32(), limits::KAFKA_REQUEST_BYTES_MAX.min(bytes_max));
        match usize::try_from(length) {
            Ok(length) if (BYTES_MIN..=limit).contains(&length) => Ok(length),
            _ => Err(Closed::Length { length, limit }),
        }
    }

    async fn receive_large(&mut self, length: usize) -> Result<Frame, Closed> {
        let came = self.buffer.len().min(length);
        // Reserve the budget before allocating, because any number of clients may be waiting here.
        let (mut held, mut paid) = if length > HUGE_MESSAGE_BYTES {
            (self.huge.reserve(length).await, length)
        } else {
            let paid = length.min(came + limits::KAFKA_REQUEST_STEP_BYTES);
            let mut held = self.budget.try_take(0).expect("nothing is always free");
            held.grow(paid).await;
            (held, paid)
        };
        let mut bytes = BytesMut::with_capacity(length.min(limits::KAFKA_REQUEST_RESERVED_BYTES));
        bytes.put(self.buffer.split_to(came));
        while bytes.len() < length {
            if bytes.len() == paid {
                let step = (length - paid).min(limits::KAFKA_REQUEST_STEP_BYTES);
                held.grow(step).await;
                paid += step;
            }
            if bytes.len() == bytes.capacity() {
                bytes.reserve(length - bytes.len());
            }
            self.turn.rest().await;
            let room = (paid - bytes.len()).min(limits::KAFKA_TURN_BYTES);
            match self.stream.read_buf(&mut (&mut bytes).limit(room)).await? {
                0 => return Err(cut_off()),
                came => self.turn.spend(came),
            }
        }
        Ok(Frame { bytes: bytes.freeze(), held: Some(held), is_bare: false })
    }
}

fn cut_off() -> Closed {
    Closed::Io(io::ErrorKind::UnexpectedEof.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use kafka::messages::MetadataRequest;
    use std::cell::Cell;
    use std::pin::pin;
    use std::time::Duration;
    use tokio::io::{AsyncWriteExt, duplex};

    /// A request of this API and length, behind its length.
    fn framed(key: i16, length: usize) -> Vec<u8> {
        let mut frame = i32::try_from(length).expect("small").to_be_bytes().to_vec();
        frame.extend(key.to_be_bytes());
        frame.resize(LENGTH_BYTES + length, 0xee);
        frame
    }

    async fn lengths(mut frames: Frames<impl AsyncRead + Unpin>) -> Result<Vec<usize>, Closed> {
        let mut lengths = Vec::new();
        while let Some(frame) = frames.next(Expected::any).await? {
            lengths.push(frame.bytes.len());
        }
        Ok(lengths)
    }

    #[tokio::test]
    async fn requests_are_found_however_their_bytes_are_cut() {
        let expected = [8, 100, MESSAGE_FREE_BYTES, 9, MESSAGE_FREE_BYTES + 1, 3 << 20, 60_000, 50_000, 8];
        let all: Vec<u8> = expected.iter().flat_map(|length| framed(ProduceRequest::KEY, *length)).collect();
        for piece in [700, 4_096, 65_537, all.len()] {
            let (mut client, server) = duplex(piece);
            let sends = async {
                for bytes in all.chunks(piece) {
                    client.write_all(bytes).await.expect("it is read");
                }
                drop(client);
            };
            let (received, ()) = tokio::join!(lengths(Frames::new(server)), sends);
            assert_eq!(received.expect("they are legal"), expected, "pieces of {piece}");
        }
    }

    #[tokio::test]
    async fn a_client_that_sends_without_a_pause_lets_others_have_their_turn() {
        const REQUESTS: usize = 8;
        for length in [MESSAGE_FREE_BYTES, 2 * limits::KAFKA_TURN_BYTES] {
            let (all, turns) = (framed(ProduceRequest::KEY, length).repeat(REQUESTS), Cell::new(0));
            // Everything is there from the beginning, so only a turn's end can interrupt it.
            let others = async {
                loop {
                    turns.set(turns.get() + 1);
                    yield_now().await;
                }
            };
            tokio::select! {
                biased;
                received = lengths(Frames::new(&all[..])) => assert_eq!(received.expect("they are legal").len(), REQUESTS),
                () = others => unreachable!("it has no end"),
            }
            // The last read of a turn may bring as much again, and nothing follows the last turn.
            let expected = REQUESTS * length / (2 * limits::KAFKA_TURN_BYTES) - 1;
            assert!(turns.get() >= expected, "{} turns, {expected} expected", turns.get());
        }
    }

    #[tokio::test]
    async fn a_length_that_no_request_has_is_refused_before_memory_is_taken() {
        let too_long = i32::try_from(limits::KAFKA_REQUEST_BYTES_MAX + 1).expect("small");
        for length in [-1, 0, 3, i32::MAX, i32::MIN, too_long] {
            let (mut client, server) = duplex(64);
            client.write_all(&length.to_be_bytes()).await.expect("it fits");
            let refused = Frames::new(server).next(Expected::any).await.expect_err("no request has this length");
            assert!(matches!(refused, Closed::Length { length: refused, .. } if refused == length), "{refused}");
        }
    }

    #[tokio::test]
    async fn a_client_that_leaves_within_a_request_has_not_ended() {
        for length in [100, 2 * MESSAGE_FREE_BYTES] {
            for came in [1, 5, 50] {
                let (mut client, server) = duplex(64);
                client.write_all(&framed(ProduceRequest::KEY, length)[..came]).await.expect("it fits");
                drop(client);
                let cut = Frames::new(server).next(Expected::any).await.expect_err("the request is incomplete");
                assert!(matches!(&cut, Closed::Io(error) if error.kind() == io::ErrorKind::UnexpectedEof), "{cut}");
            }
        }
    }

    #[tokio::test]
    async fn requests_for_which_there_is_no_memory_wait_with_their_clients_and_all_arrive() {
        let length = 4 * limits::KAFKA_REQUEST_STEP_BYTES;
        let (budget, request) =
            (Budget::new("test_bytes", 2 * length, 1, Duration::ZERO), framed(ProduceRequest::KEY, length));
        let (budget, request) = (&budget, &request);
        let clients = (0..20).map(|_| async move {
            let (mut client, server) = duplex(MESSAGE_FREE_BYTES);
            let mut frames = Frames::within(budget, server);
            let (received, sent) = tokio::join!(frames.next(Expected::any), client.write_all(request));
            sent.expect("it is read");
            received.expect("it is legal").expect("it came").bytes.len()
        });
        assert_eq!(join_all(clients).await, [length; 20]);
        assert_eq!(budget.free(), 2 * length);
    }

    #[tokio::test]
    async fn a_request_that_waits_for_its_part_of_the_budget_has_reserved_nothing() {
        let budget = Budget::new("test_bytes", 10, 1, Duration::ZERO);
        let mut spent = budget.try_take(10).expect("it is free");
        spent.grow(1).await;
        let (mut client, server) = duplex(MESSAGE_FREE_BYTES);
        let request = framed(ProduceRequest::KEY, 2 * MESSAGE_FREE_BYTES);
        client.write_all(&request[..1_000]).await.expect("it fits");
        let mut frames = Frames::within(&budget, server);
        assert!(futures_util::poll!(pin!(frames.next(Expected::any))).is_pending());
        assert_eq!(frames.buffer.len(), 1_000 - LENGTH_BYTES, "it has no memory of its own yet");
    }

    #[tokio::test]
    async fn a_member_that_waits_for_others_keeps_no_part_of_the_budget_from_them() {
        let length = 2 * MESSAGE_FREE_BYTES;
        for (key, held) in [(JoinGroupRequest::KEY, None), (MetadataRequest::KEY, Some(length))] {
            let (mut client, server) = duplex(2 * length);
            client.write_all(&framed(key, length)).await.expect("it fits");
            let mut frame = Frames::new(server).next(Expected::any).await.expect("it is legal").expect("it came");
            assert_eq!(frame.held_until_answered().as_ref().map(Held::bytes), held);
        }
    }

    #[tokio::test]
    async fn a_large_request_holds_its_bytes_and_shares_its_memory_with_no_other() {
        let (length, next) = (2 * MESSAGE_FREE_BYTES, framed(ProduceRequest::KEY, 8));
        let (mut client, server) = duplex(4 * MESSAGE_FREE_BYTES);
        client.write_all(&[framed(ProduceRequest::KEY, length), next].concat()).await.expect("it fits");
        let mut frames = Frames::new(server);
        let large = frames.next(Expected::any).await.expect("it is legal").expect("it came");
        assert_eq!(large.held.as_ref().map(Held::bytes), Some(length));
        assert!(large.alone().bytes.try_into_mut().is_ok(), "nobody else has a part of it");
        let small = frames.next(Expected::any).await.expect("it is legal").expect("it came");
        assert!(small.held.is_none());
        assert!(small.alone().bytes.try_into_mut().is_ok(), "it was copied");
    }

    #[tokio::test]
    async fn huge_requests_take_turns_and_leave_the_budget_of_ordinary_ones_alone() {
        let length = HUGE_MESSAGE_BYTES + 1;
        let [ordinary, huge] = [10, length * 3 / 2].map(|bytes| Budget::new("test_bytes", bytes, 1, Duration::ZERO));
        let (ordinary, huge, request) = (&ordinary, &huge, &framed(MetadataRequest::KEY, length));
        let clients = (0..4).map(|_| async move {
            let mut frames = Frames { huge: huge.clone(), ..Frames::within(ordinary, &request[..]) };
            let frame = frames.next(Expected::any).await.expect("it is legal").expect("it came");
            (frame.bytes.len(), frame.held.as_ref().map(Held::bytes), ordinary.has_waiters())
        });
        assert_eq!(join_all(clients).await, [(length, Some(length), false); 4]);
        assert_eq!(huge.free(), length * 3 / 2);
    }
}
