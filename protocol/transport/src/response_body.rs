//! The body of a response that holds a part of a memory budget until its last byte has been sent or its connection has ended.
//!
//! If the peer stops reading, the whole connection is closed rather than just the stream: HTTP/2 buffers what it was
//! handed until the peer reads that stream, and a stalled stream can stall the others.

use super::budget::Held;
use super::connection_handle::ConnectionHandle;
use crate::limits as l;
use bytes::Bytes;
use http_body::Frame;
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Response;

/// Connections ended because their peer took nothing of a response.
pub(super) const STALLED_READERS: &str = "seawall_stalled_readers_closed_total";

/// The part of a budget that a response holds. A handler puts it among the extensions of its response.
#[derive(Debug, Clone)]
pub struct ResponseBudget(Arc<ResponseState>);

#[derive(Debug)]
struct ResponseState {
    held: Held,
    /// Counts the pieces that were handed to the HTTP library and those that were sent, so it changes as long as the response makes
    /// progress.
    progress: AtomicUsize,
}

impl ResponseBudget {
    /// For a response that holds this part.
    pub fn new(held: Held) -> Self {
        Self(Arc::new(ResponseState { held, progress: AtomicUsize::new(0) }))
    }
}

/// The response, whose body holds and watches its budget if it has one.
pub(super) fn holding_budget(response: Response<Body>, connection: Option<ConnectionHandle>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let Some(budget) = head.extensions.remove::<ResponseBudget>() else { return Response::from_parts(head, body) };
    if let Some(connection) = connection {
        tokio::spawn(close_if_stalled(Arc::downgrade(&budget.0), connection));
    }
    Response::from_parts(head, Body::new(ResponseBody { body, rest: Bytes::new(), budget }))
}

async fn close_if_stalled(response: Weak<ResponseState>, connection: ConnectionHandle) {
    let (mut progress, mut since) = (0, Instant::now());
    loop {
        sleep(Duration::from_millis(l::STALL_CHECK_MS)).await;
        let Some(response) = response.upgrade() else { return };
        let now = response.progress.load(Ordering::Relaxed);
        if now != progress {
            (progress, since) = (now, Instant::now());
            continue;
        }
        let max_wait = if response.held.budget().has_waiters() { l::CONTENDED_STALL_MS } else { l::STALLED_READER_MS };
        if since.elapsed() >= Duration::from_millis(max_wait) {
            metrics::counter!(STALLED_READERS).increment(1);
            connection.close();
            return;
        }
    }
}

/// Passes frames on in small pieces, so that a slow peer can be distinguished from one that has stopped reading.
struct ResponseBody {
    body: Body,
    /// The rest of the current frame.
    rest: Bytes,
    budget: ResponseBudget,
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rest.is_empty() {
            match Pin::new(&mut self.body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => self.rest = data,
                    Err(other) => return Poll::Ready(Some(Ok(other))),
                },
                other => return other,
            }
        }
        self.budget.0.progress.fetch_add(1, Ordering::Relaxed);
        let length = self.rest.len().min(l::RESPONSE_PIECE_BYTES);
        let piece = Piece { bytes: self.rest.split_to(length), budget: self.budget.clone() };
        Poll::Ready(Some(Ok(Frame::data(Bytes::from_owner(piece)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}

/// Bytes that hold the budget until they have been sent.
struct Piece {
    bytes: Bytes,
    budget: ResponseBudget,
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.budget.0.progress.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;
    use crate::connection_handle::CloseSignal;
    use http_body::Body as _;
    use http_body_util::{BodyExt, Full};
    use std::future::poll_fn;

    const BYTES: usize = 3 * l::RESPONSE_PIECE_BYTES;

    fn answer(budget: &Budget, connection: &ConnectionHandle) -> Body {
        let held = budget.try_take(BYTES).expect("it is free");
        let mut response = Response::new(Body::new(Full::from(vec![7_u8; BYTES])));
        response.extensions_mut().insert(ResponseBudget::new(held));
        holding_budget(response, Some(connection.clone())).into_body()
    }

    async fn piece(body: &mut Body) -> Bytes {
        let frame = body.frame().await.expect("there is more").expect("no error");
        frame.into_data().expect("data")
    }

    fn is_closed(signal: &mut CloseSignal) -> bool {
        let mut cx = Context::from_waker(std::task::Waker::noop());
        signal.check(&mut cx).is_err()
    }

    fn budget() -> Budget {
        Budget::new("test_bytes", BYTES, 1, Duration::from_millis(l::BUDGET_PATIENCE_MS))
    }

    #[tokio::test]
    async fn a_response_holds_its_budget_until_its_last_byte_was_sent() {
        let budget = budget();
        let mut body = answer(&budget, &ConnectionHandle::default());
        let pieces = [piece(&mut body).await, piece(&mut body).await, piece(&mut body).await];
        assert!(body.is_end_stream());
        assert_eq!(pieces.iter().map(Bytes::len).sum::<usize>(), BYTES);
        drop(body);
        let [first, second, last] = pieces;
        drop((first, last));
        assert_eq!(budget.free(), 0, "one piece is not sent yet");
        drop(second);
        assert_eq!(budget.free(), BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_takes_nothing_is_cut_off_and_a_slow_one_is_not() {
        let (budget, connection) = (budget(), ConnectionHandle::default());
        let mut signal = connection.close_signal();
        let mut body = answer(&budget, &connection);
        for _ in 0..3 {
            drop(piece(&mut body).await);
            almost_stall().await;
            assert!(!is_closed(&mut signal), "it is slow");
        }
        // The first check still sees progress.
        almost_stall().await;
        almost_stall().await;
        assert!(is_closed(&mut signal), "nothing was taken for too long");
    }

    /// Advances the paused clock by less than a stall may last.
    async fn almost_stall() {
        tokio::time::advance(Duration::from_millis(l::STALLED_READER_MS * 3 / 4)).await;
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_response_is_given_up_sooner_when_others_wait() {
        let (budget, connection) = (budget(), ConnectionHandle::default());
        let mut signal = connection.close_signal();
        let body = answer(&budget, &connection);
        let begun = Instant::now();
        let waiting = tokio::spawn({
            let budget = budget.clone();
            async move { budget.take(1).await.map(|_| ()) }
        });
        poll_fn(|cx| if signal.check(cx).is_err() { Poll::Ready(()) } else { Poll::Pending }).await;
        assert!(begun.elapsed() < Duration::from_millis(l::BUDGET_PATIENCE_MS));
        drop(body);
        waiting.await.expect("it ends").expect("there is room");
    }
}
