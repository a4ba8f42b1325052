//! The messages of a received body.

use super::message::{HEAD, Readable, too_large};
use super::rope::Rope;
use bytes::Buf;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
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
        std::future::poll_fn(|cx| Pin::new(&mut *self).poll_next(cx)).await.transpose()
    }

    /// The bytes that have come of an incomplete message, and its length.
    pub fn incomplete(&self) -> Option<(usize, usize)> {
        self.length.map(|length| (self.received.len(), length))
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
}

impl<M: Readable> Stream for Messages<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<M, Status>>> {
        let messages = &mut *self;
        while !messages.ended {
            if let Some(message) = messages.take().transpose() {
                messages.ended = message.is_err();
                return Poll::Ready(Some(message));
            }
            messages.received.compact();
            match ready!(http_body::Body::poll_frame(Pin::new(&mut messages.body), cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => messages.received.push(data),
                    Err(frame) => {
                        let status = frame.trailers_ref().and_then(Status::from_header_map);
                        messages.ended = true;
                        return Poll::Ready(status.filter(|status| status.code() != Code::Ok).map(Err));
                    }
                },
                Some(Err(status)) => {
                    messages.ended = true;
                    let caller_left = messages.is_request && status.code() == Code::Cancelled;
                    return Poll::Ready((!caller_left).then_some(Err(status)));
                }
                None => {
                    messages.ended = true;
                    let is_cut_off = messages.length.is_some() || messages.received.len() > 0;
                    return Poll::Ready(is_cut_off.then(|| Err(Status::internal("the stream ends within a message"))));
                }
            }
        }
        Poll::Ready(None)
    }
}
