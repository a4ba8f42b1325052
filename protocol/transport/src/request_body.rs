//! The body of an incoming request. The bytes of a large message are charged to a budget as they arrive, before the
//! gRPC library buffers them.
//!
//! A message is charged for the bytes received, not for its announced length, because otherwise a few false
//! announcements could exhaust the budget. Only a huge message reserves its whole length, in a separate budget. A
//! message that does not arrive in time ends its stream.

use super::budget::{Budget, Held};
use super::message_progress::{MessageProgress, Pace};
use crate::limits as l;
use bytes::Bytes;
use http_body::Frame;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert::status;
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;
use tonic::body::Body;

/// For large messages of applications, over all listeners of this process.
pub(super) static FROM_APPLICATIONS: LazyLock<Budget> =
    LazyLock::new(|| budget("received_bytes", crate::memory::share(l::RECEIVE_BUDGET_BYTES)));

/// For large messages of nodes. Apart from the other one, so that applications cannot hold up votes and appends.
pub(super) static FROM_NODES: LazyLock<Budget> =
    LazyLock::new(|| budget("received_from_nodes_bytes", l::NODE_RECEIVE_BUDGET_BYTES));

static HUGE: LazyLock<Budget> = LazyLock::new(|| budget("received_huge_bytes", l::HUGE_RECEIVE_BUDGET_BYTES));

/// The budget for messages above [`l::HUGE_MESSAGE_BYTES`], whatever their protocol. Only applications send them.
pub fn for_huge_messages() -> &'static Budget {
    &HUGE
}

/// The budget for large messages of applications, whatever their protocol.
pub fn from_applications() -> &'static Budget {
    &FROM_APPLICATIONS
}

fn budget(name: &'static str, bytes: usize) -> Budget {
    Budget::new(name, bytes, l::BUDGET_WAITERS_MAX, Duration::from_millis(l::BUDGET_PATIENCE_MS))
}

/// Bytes before each gRPC message: a flag and the message's length.
const HEAD: usize = 5;

type PendingReservation = Pin<Box<dyn Future<Output = Result<Held, ApiError>> + Send>>;

/// What a stream has of the budget for huge messages.
enum Reservation {
    None,
    Awaited(PendingReservation),
    /// For the current message.
    Held(Held),
    /// For a message that is complete, until the reader has taken it.
    Complete {
        _held: Held,
    },
}

pub(super) struct RequestBody {
    body: Body,
    message: MessageProgress<HEAD>,
    /// The budget held for the received bytes of large messages that the reader has not consumed yet.
    held: Held,
    /// A frame that waits for its part of the budget.
    waiting: Option<(Frame<Bytes>, PendingReservation)>,
    /// The budget for huge messages.
    huge: Budget,
    reservation: Reservation,
    /// When the current message began to come.
    begun: Instant,
    pace: Pace,
    next_check: Option<Pin<Box<Sleep>>>,
}

impl RequestBody {
    pub(super) fn new(body: Body, budget: &Budget) -> Self {
        let held = budget.try_take(0).expect("nothing is always free");
        let (message, pace, begun) = (MessageProgress::default(), Pace::default(), Instant::now());
        let (huge, reservation) = (HUGE.clone(), Reservation::None);
        Self { body, message, held, waiting: None, huge, reservation, begun, pace, next_check: None }
    }

    /// Releases the budget held by complete messages. A reader that polls for the next frame has consumed them.
    fn release_complete(&mut self) {
        let _it_shrinks = self.held.resize(self.message.charged());
        if matches!(self.reservation, Reservation::Complete { .. }) {
            self.reservation = Reservation::None;
        }
    }

    /// Reserves the full length of a huge message. This happens only when the reader polls for more of the message,
    /// which shows that it has seen the length and accepted it.
    fn poll_reservation(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), ApiError>> {
        if self.message.is_huge() && matches!(self.reservation, Reservation::None) {
            let (budget, length) = (self.huge.clone(), self.message.length);
            self.reservation = Reservation::Awaited(Box::pin(async move { budget.take(length).await }));
        }
        if let Reservation::Awaited(taking) = &mut self.reservation {
            self.reservation = Reservation::Held(ready!(taking.as_mut().poll(cx))?);
            // Time spent waiting for the budget does not count against the message's pace.
            let (age_ms, bytes_received) = (self.age_ms(), self.message.bytes_received());
            self.pace.begin(age_ms, bytes_received);
        }
        Poll::Ready(Ok(()))
    }

    /// Follows the bytes of a frame. Returns how many of them are charged.
    fn follow(&mut self, data: &[u8]) -> usize {
        let charge = self.message.follow(data);
        let is_another_message = self.message.received_with_head() <= data.len();
        if is_another_message {
            (self.begun, self.pace) = (Instant::now(), Pace::default());
            if let Reservation::Held(held) = std::mem::replace(&mut self.reservation, Reservation::None) {
                self.reservation = Reservation::Complete { _held: held };
            }
        }
        charge
    }

    /// Time since the current message began to come.
    fn age_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the error that ends the stream if the current message is taking too long. That is always the case after
    /// its arrival deadline, and earlier if the message is slow while other requests are waiting for the budget.
    fn overdue(&mut self) -> Option<ApiError> {
        let (age_ms, bytes_received) = (self.age_ms(), self.message.bytes_received());
        if age_ms >= self.message.arrival_ms() {
            let given = format!("{bytes_received} of {} bytes after {age_ms} ms", self.message.length);
            let limit = format!("{} ms", self.message.arrival_ms());
            return Some(ApiError::bad(ErrorCode::Timeout, "message", given, limit));
        }
        let is_slow = self.pace.is_slow(age_ms, bytes_received);
        let held = if let Reservation::Held(reserved) = &self.reservation { reserved } else { &self.held };
        let is_in_the_way = held.bytes() > 0 && held.budget().has_waiters();
        (is_in_the_way && is_slow).then(|| held.budget().refusal(self.message.length))
    }

    fn poll_overdue(&mut self, cx: &mut Context<'_>) -> Poll<ApiError> {
        loop {
            let interval = Duration::from_millis(l::STALL_CHECK_MS);
            ready!(self.next_check.get_or_insert_with(|| Box::pin(sleep(interval))).as_mut().poll(cx));
            self.next_check = None;
            if let Some(error) = self.overdue() {
                return Poll::Ready(error);
            }
        }
    }

    fn refuse(&mut self, error: ApiError) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        tracing::debug!(%error, "a message was not waited for");
        (self.body, self.message) = (Body::empty(), MessageProgress::default());
        self.reservation = Reservation::None;
        self.release_complete();
        Poll::Ready(Some(Err(status(error))))
    }
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some((frame, mut taking)) = self.waiting.take() {
            return match taking.as_mut().poll(cx) {
                Poll::Pending => {
                    self.waiting = Some((frame, taking));
                    Poll::Pending
                }
                Poll::Ready(Ok(part)) => {
                    self.held.merge(part);
                    // Time spent waiting for the budget does not count against the message's pace.
                    let (age_ms, bytes_received) = (self.age_ms(), self.message.bytes_received());
                    self.pace.begin(age_ms, bytes_received);
                    Poll::Ready(Some(Ok(frame)))
                }
                Poll::Ready(Err(error)) => self.refuse(error),
            };
        }
        self.release_complete();
        if let Err(error) = ready!(self.poll_reservation(cx)) {
            return self.refuse(error);
        }
        let frame = match Pin::new(&mut self.body).poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => frame,
            Poll::Pending if self.message.is_between() => {
                self.next_check = None;
                return Poll::Pending;
            }
            Poll::Pending => {
                let error = ready!(self.poll_overdue(cx));
                return self.refuse(error);
            }
            other => return other,
        };
        let Some(data) = frame.data_ref() else { return Poll::Ready(Some(Ok(frame))) };
        let charge = self.follow(data);
        if charge == 0 {
            return Poll::Ready(Some(Ok(frame)));
        }
        if let Some(part) = self.held.budget().try_take(charge) {
            self.held.merge(part);
            return Poll::Ready(Some(Ok(frame)));
        }
        let budget = self.held.budget().clone();
        self.waiting = Some((frame, Box::pin(async move { budget.take(charge).await })));
        self.poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::StreamExt;
    use http_body_util::{BodyExt, StreamBody};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    const LARGE: usize = l::MESSAGE_FREE_BYTES * 4;

    /// A body whose frames come through a channel.
    fn fed(budget: &Budget) -> (mpsc::UnboundedSender<Bytes>, RequestBody) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let frames = UnboundedReceiverStream::new(receiver).map(|data| Ok::<_, Status>(Frame::data(data)));
        (sender, RequestBody::new(Body::new(StreamBody::new(frames)), budget))
    }

    fn head(length: usize) -> Bytes {
        let mut bytes = vec![0];
        bytes.extend_from_slice(&u32::try_from(length).expect("small").to_be_bytes());
        bytes.into()
    }

    fn of(bytes: usize) -> Budget {
        Budget::new("test_bytes", bytes, 1, Duration::from_millis(l::BUDGET_PATIENCE_MS))
    }

    async fn next(body: &mut RequestBody) -> Option<Result<usize, ErrorCode>> {
        let length = body.frame().await?.map(|frame| frame.into_data().map_or(0, |data| data.len()));
        Some(length.map_err(|status| protocol::rpc::convert::from_status(&status).code))
    }

    #[tokio::test]
    async fn a_large_message_holds_the_bytes_that_came_until_the_next_frame_is_asked_for() {
        let budget = of(LARGE * 2);
        let (sender, mut body) = fed(&budget);
        for piece in [head(LARGE), vec![1; LARGE / 2].into(), vec![1; LARGE / 2].into(), head(10)] {
            sender.send(piece).expect("it is read");
        }
        assert_eq!(next(&mut body).await, Some(Ok(5)));
        assert_eq!(budget.free(), LARGE * 2, "announced bytes cost nothing");
        assert_eq!(next(&mut body).await, Some(Ok(LARGE / 2)));
        assert_eq!(budget.free(), LARGE * 2 - LARGE / 2);
        assert_eq!(next(&mut body).await, Some(Ok(LARGE / 2)));
        assert_eq!(budget.free(), LARGE);
        assert_eq!(next(&mut body).await, Some(Ok(5)));
        assert_eq!(budget.free(), LARGE * 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_that_does_not_arrive_in_time_ends_its_stream() {
        let budget = of(LARGE);
        let (sender, mut body) = fed(&budget);
        sender.send([head(LARGE), vec![1; 100].into()].concat().into()).expect("it is read");
        assert_eq!(next(&mut body).await, Some(Ok(105)));
        let begun = Instant::now();
        assert_eq!(next(&mut body).await, Some(Err(ErrorCode::Timeout)));
        assert!(begun.elapsed() >= Duration::from_millis(l::MESSAGE_ARRIVAL_MS));
        assert_eq!(budget.free(), LARGE);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_message_gives_its_part_up_when_others_wait() {
        let budget = of(LARGE);
        let (sender, mut slow) = fed(&budget);
        sender.send([head(LARGE), vec![1; LARGE - 1].into()].concat().into()).expect("it is read");
        assert!(next(&mut slow).await.is_some_and(|read| read.is_ok()));
        let (other, mut quick) = fed(&budget);
        other.send([head(LARGE), vec![1; LARGE / 2].into()].concat().into()).expect("it is read");
        let begun = Instant::now();
        let (slow, quick) = tokio::join!(next(&mut slow), next(&mut quick));
        assert_eq!((slow, quick), (Some(Err(ErrorCode::Overloaded)), Some(Ok(LARGE / 2 + 5))));
        assert!(begun.elapsed() < Duration::from_millis(l::BUDGET_PATIENCE_MS));
    }

    #[tokio::test(start_paused = true)]
    async fn a_huge_message_waits_for_its_whole_length_and_takes_nothing_from_ordinary_ones() {
        const LENGTH: usize = l::HUGE_MESSAGE_BYTES + 1;
        let (ordinary, huge) = (of(LARGE), of(LENGTH));
        let [(to_first, mut first), (to_second, mut second)] = [(); 2].map(|()| fed(&ordinary));
        (first.huge, second.huge) = (huge.clone(), huge.clone());
        for piece in [head(LENGTH), vec![1; LENGTH].into(), head(10)] {
            to_first.send(piece.clone()).expect("it is read");
            to_second.send(piece).expect("it is read");
        }
        assert_eq!((next(&mut first).await, next(&mut second).await), (Some(Ok(5)), Some(Ok(5))));
        assert_eq!(huge.free(), LENGTH, "the reader may still refuse the length");
        assert_eq!(next(&mut first).await, Some(Ok(LENGTH)));
        assert!(futures_util::poll!(std::pin::pin!(next(&mut second))).is_pending());
        assert_eq!((ordinary.free(), huge.free()), (LARGE, 0));
        assert_eq!((next(&mut first).await, next(&mut second).await), (Some(Ok(5)), Some(Ok(LENGTH))));
    }
}
