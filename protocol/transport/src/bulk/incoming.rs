//! The messages of a received body.

use super::message::{HEAD, Readable, too_large};
use super::rope::Rope;
use crate::budget::{Budget, Held};
use crate::limits::RESERVED_SILENCE_MS;
use bytes::Buf;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::body::Body;
use tonic::codegen::tokio_stream::Stream;
use tonic::{Code, Status};

/// The messages of a received body, one after the other.
#[derive(Debug)]
pub struct Messages<M> {
    body: Body,
    limit: usize,
    received: Rope,
    /// Length of the current message, once its head has come.
    length: Option<usize>,
    /// In a request body, cancellation by the caller ends the stream without an error.
    is_request: bool,
    ended: bool,
    _of: PhantomData<fn() -> M>,
}

impl<M: Readable> Messages<M> {
    /// Those of a response. No message may be larger than `limit` bytes.
    pub(super) fn response(body: Body, limit: usize) -> Self {
        let (received, length) = (Rope::default(), None);
        Self { body, limit, received, length, is_request: false, ended: false, _of: PhantomData }
    }

    pub(super) fn request(body: Body, limit: usize) -> Self {
        Self { is_request: true, ..Self::response(body, limit) }
    }

    /// The next message. None after the last one.
    /// Nothing follows an error.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }

    /// Like [`Self::message`], but a message of more than `large` bytes stays with its sender until the budget has room for it. It fails
    /// if its sender then falls silent while others are waiting for the budget.
    pub async fn message_within(&mut self, budget: &Budget, large: usize) -> Result<Option<(M, Option<Held>)>, Status> {
        let length = match poll_fn(|cx| self.poll_up_to(cx, large)).await.transpose()? {
            Some(message) => return Ok(Some((message, None))),
            None => self.length.filter(|_| !self.ended),
        };
        let Some(length) = length else { return Ok(None) };
        let held = budget.reserve(length).await;
        loop {
            let before = self.received.len();
            if let Ok(outcome) = tokio::time::timeout(Duration::from_millis(RESERVED_SILENCE_MS), self.message()).await
            {
                return Ok(outcome?.map(|message| (message, Some(held))));
            }
            if self.received.len() == before && budget.has_waiters() {
                self.ended = true;
                return Err(Status::deadline_exceeded("a large message has stalled while others wait for its memory"));
            }
        }
    }

    /// Takes the next message if all of it has come.
    fn take(&mut self) -> Result<Option<M>, Status> {
        if self.length.is_none() && self.received.len() >= HEAD {
            if self.received.get_u8() != 0 {
                return Err(Status::unimplemented("a compressed message: batches are compressed by themselves"));
            }
            let length = self.received.get_u32() as usize;
            if length > self.limit {
                return Err(too_large(length, self.limit));
            }
            self.length = Some(length);
        }
        match self.length {
            Some(length) if length <= self.received.len() => {
                self.length = None;
                let message = M::read(self.received.split_to(length));
                message.map(Some).map_err(|error| Status::internal(format!("a message does not decode: {error}")))
            }
            _ => Ok(None),
        }
    }

    /// Reads the next message. None: the body has ended, or that message has more than `largest` bytes and is still incomplete.
    fn poll_up_to(&mut self, cx: &mut Context<'_>, largest: usize) -> Poll<Option<Result<M, Status>>> {
        while !self.ended {
            if let Some(message) = self.take().transpose() {
                self.ended = message.is_err();
                return Poll::Ready(Some(message));
            }
            if self.length.is_some_and(|length| length > largest) {
                break;
            }
            self.received.compact();
            match ready!(http_body::Body::poll_frame(Pin::new(&mut self.body), cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.received.push(data),
                    Err(frame) => {
                        let status = frame.trailers_ref().and_then(Status::from_header_map);
                        self.ended = true;
                        return Poll::Ready(status.filter(|status| status.code() != Code::Ok).map(Err));
                    }
                },
                Some(Err(status)) => {
                    self.ended = true;
                    let caller_left = self.is_request && status.code() == Code::Cancelled;
                    return Poll::Ready((!caller_left).then_some(Err(status)));
                }
                None => {
                    self.ended = true;
                    let is_cut_off = self.length.is_some() || self.received.len() > 0;
                    return Poll::Ready(is_cut_off.then(|| Err(Status::internal("the stream ends within a message"))));
                }
            }
        }
        Poll::Ready(None)
    }
}

impl<M: Readable> Stream for Messages<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<M, Status>>> {
        self.poll_up_to(cx, usize::MAX)
    }
}
