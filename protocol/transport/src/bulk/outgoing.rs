//! Messages as the body of a request or of a response.

use super::message::{Bulk, Payloads, encode};
use crate::limits::BULK_BUFFER_BYTES;
use bytes::{Bytes, BytesMut};
use http_body::Frame;
use protocol::limits::BULK_BYTES_MIN;
use std::pin::Pin;
use std::task::{Context, Poll};
use tonic::codegen::http::HeaderMap;
use tonic::codegen::tokio_stream::Stream;
use tonic::{Code, Status};

/// An HTTP body made from a stream of messages. Small messages that are ready at the same time are sent together.
pub(super) struct Outgoing<S> {
    source: Pin<Box<S>>,
    limit: usize,
    buffer: BytesMut,
    /// Large payloads to send after the contents of `buffer`.
    payloads: Payloads,
    /// The status with which the source ended, kept until it has been sent.
    ended: Option<Status>,
    /// A response ends with its status, a request just ends.
    is_response: bool,
    done: bool,
}

impl<S> Outgoing<S> {
    /// The body of a request. No message may be larger than `limit` bytes.
    pub(super) fn request(source: S, limit: usize) -> Self {
        Self {
            source: Box::pin(source),
            limit,
            buffer: BytesMut::new(),
            payloads: Payloads::new(),
            ended: None,
            is_response: false,
            done: false,
        }
    }

    pub(super) fn response(source: S, limit: usize) -> Self {
        Self { is_response: true, ..Self::request(source, limit) }
    }

    fn end(&mut self) -> Option<Result<Frame<Bytes>, Status>> {
        let status = self.ended.take().filter(|_| !self.done)?;
        self.done = true;
        if !self.is_response {
            return (status.code() != Code::Ok).then_some(Err(status));
        }
        let mut trailers = HeaderMap::new();
        Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)))
    }
}

impl<S, M> http_body::Body for Outgoing<S>
where
    S: Stream<Item = Result<M, Status>>,
    M: Bulk,
{
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let body = &mut *self;
        if let Some(payload) = body.payloads.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(payload))));
        }
        let mut is_waiting = false;
        while !body.done && body.ended.is_none() && body.payloads.is_empty() && body.buffer.len() < BULK_BYTES_MIN {
            match body.source.as_mut().poll_next(cx) {
                Poll::Pending => {
                    is_waiting = true;
                    break;
                }
                Poll::Ready(None) => body.ended = Some(Status::ok("")),
                Poll::Ready(Some(Err(status))) => body.ended = Some(status),
                Poll::Ready(Some(Ok(message))) => {
                    body.buffer.reserve(BULK_BUFFER_BYTES);
                    match encode(message, body.limit, &mut body.buffer) {
                        Ok(payloads) => body.payloads = payloads,
                        Err(too_large) => body.ended = Some(too_large),
                    }
                }
            }
        }
        if !body.buffer.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(body.buffer.split().freeze()))));
        }
        if is_waiting { Poll::Pending } else { Poll::Ready(body.end()) }
    }
}
