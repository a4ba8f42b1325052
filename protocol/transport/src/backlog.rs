//! Charges a budget for the bytes that wait in the buffers of HTTP/2: a connection has received them, and no call has read them yet.
//!
//! A window cannot be taken back, so a connection whose backlog finds no room is not read, and the rest stays with its client. It goes on
//! as soon as its own calls have read what is there, whatever other connections hold.
//!
//! The HTTP library tells neither what it holds nor which stream a call has. So the backlog is the difference of two sums: what has come
//! on the open streams, and what the open calls have read. That is too much while a stream outlasts its call, or the library discards
//! its data. If the end of that stream then depends on a frame that is not read, the connection waits for room, or is closed.

use super::budget::{Budget, Held};
use crate::limits as l;
use bytes::Bytes;
use http_body::Frame;
use http_body_util::BodyExt;
use parking_lot::Mutex;
use protocol::error::ApiError;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};
use tonic::body::Body;

/// The backlog of one connection. Its calls have clones, because their data outlasts the connection.
#[derive(Debug, Clone)]
pub(super) struct Backlog(Arc<Mutex<Ledger>>);

#[derive(Debug)]
struct Ledger {
    /// What has come on each open stream.
    received: Tally,
    last_stream: u32,
    /// What each call has read whose response has not ended.
    read: Tally,
    last_call: u32,
    /// The calls that still have their request's body, and whether their response has ended.
    readers: BTreeMap<u32, bool>,
    /// How many of those responses have ended. What is left of such a request is unknown, so it counts as a whole window.
    orphans: u64,
    /// Calls that a quota holds back.
    throttled: usize,
    /// A quota has caused this backlog. That stays so between its delays, until the backlog is gone.
    is_over_quota: bool,
    held: Held,
    /// The connection, while it is not read.
    paused: Option<Waker>,
}

/// Bytes for each of some numbers, and their sum.
#[derive(Debug, Default)]
struct Tally {
    each: BTreeMap<u32, u64>,
    sum: u64,
}

impl Tally {
    fn add(&mut self, number: u32, bytes: usize) {
        if let Some(count) = self.each.get_mut(&number) {
            *count += bytes as u64;
            self.sum += bytes as u64;
        }
    }

    fn remove(&mut self, number: u32) {
        self.sum -= self.each.remove(&number).unwrap_or(0);
    }
}

impl Ledger {
    /// What the connection has to hold of the budget.
    fn charge(&self) -> usize {
        let unread = self.received.sum.saturating_sub(self.read.sum) + self.orphans * u64::from(l::STREAM_WINDOW_BYTES);
        (unread.min(l::CONNECTION_WINDOW_BYTES.into()) as usize).saturating_sub(l::BACKLOG_FREE_BYTES)
    }

    /// Takes or gives back what the charge has changed by. False if there is no room. A backlog that a quota causes can last, so it
    /// leaves half of the budget to others.
    fn settle(&mut self) -> bool {
        let (charge, budget) = (self.charge(), self.held.budget());
        self.is_over_quota = self.throttled > 0 || (self.is_over_quota && charge > 0);
        let more = charge.saturating_sub(self.held.bytes());
        (!self.is_over_quota || more == 0 || budget.free() >= more + budget.bytes() / 2) && self.held.resize(charge)
    }
}

/// A time in which a connection is not read.
#[derive(Debug)]
pub(super) struct Pause {
    since: Instant,
    /// Other connections wake nobody when they give their parts back.
    next_check: Pin<Box<Sleep>>,
}

impl Backlog {
    pub(super) fn of_application() -> Self {
        static BUDGET: LazyLock<Budget> = LazyLock::new(|| {
            Budget::new("received_unread_bytes", crate::memory::share(l::BACKLOG_BUDGET_BYTES), 0, Duration::ZERO)
        });
        Self::new(&BUDGET)
    }

    fn new(budget: &Budget) -> Self {
        Self(Arc::new(Mutex::new(Ledger {
            received: Tally::default(),
            last_stream: 0,
            read: Tally::default(),
            last_call: 0,
            readers: BTreeMap::new(),
            orphans: 0,
            throttled: 0,
            is_over_quota: false,
            held: budget.try_take(0).expect("nothing is always free"),
            paused: None,
        })))
    }

    /// Headers have come. Those of an earlier stream are its trailers.
    pub(super) fn opened(&self, stream: u32) {
        let mut ledger = self.0.lock();
        if stream > ledger.last_stream {
            ledger.last_stream = stream;
            ledger.received.each.insert(stream, 0);
        }
    }

    /// A frame with so many bytes has begun to come.
    pub(super) fn arrives(&self, stream: u32, bytes: usize) {
        self.0.lock().received.add(stream, bytes);
    }

    /// A stream was reset, or its response is complete.
    pub(super) fn ended(&self, stream: u32) {
        self.change(|ledger| ledger.received.remove(stream));
    }

    /// Makes a change after which the connection may need less, and go on.
    fn change(&self, change: impl FnOnce(&mut Ledger)) {
        let mut ledger = self.0.lock();
        change(&mut ledger);
        if ledger.settle()
            && let Some(connection) = ledger.paused.take()
        {
            drop(ledger);
            connection.wake();
        }
    }

    /// Ready when the connection may be read. Fails if that takes too long.
    pub(super) fn poll_room(&self, pause: &mut Option<Pause>, cx: &mut Context<'_>) -> Poll<Result<(), ApiError>> {
        let mut ledger = self.0.lock();
        if ledger.settle() {
            (*pause, ledger.paused) = (None, None);
            return Poll::Ready(Ok(()));
        }
        ledger.paused = Some(cx.waker().clone());
        let (now, interval) = (Instant::now(), Duration::from_millis(l::STALL_CHECK_MS));
        let pause = pause.get_or_insert_with(|| Pause { since: now, next_check: Box::pin(sleep(interval)) });
        // Its calls are not stuck: they read again when the quota lets them.
        if ledger.throttled > 0 {
            pause.since = now;
        }
        if now - pause.since >= Duration::from_millis(l::BACKLOG_PAUSE_MS_MAX) {
            return Poll::Ready(Err(ledger.held.budget().refusal(ledger.charge())));
        }
        loop {
            ready!(pause.next_check.as_mut().poll(cx));
            pause.next_check.as_mut().reset(Instant::now() + interval);
        }
    }

    pub(super) fn throttled(&self) -> Throttled {
        self.change(|ledger| ledger.throttled += 1);
        Throttled(self.clone())
    }

    pub(super) fn call(&self) -> Call {
        let mut ledger = self.0.lock();
        // A connection has fewer than 2^31 streams.
        ledger.last_call += 1;
        let number = ledger.last_call;
        ledger.read.each.insert(number, 0);
        Call { backlog: self.clone(), number }
    }
}

/// Lasts as long as a quota delays a call.
pub(super) struct Throttled(Backlog);

impl Drop for Throttled {
    fn drop(&mut self) {
        self.0.change(|ledger| ledger.throttled -= 1);
    }
}

/// A call, until its response has ended.
pub(super) struct Call {
    backlog: Backlog,
    number: u32,
}

impl Call {
    /// Counts what is read from the request's body.
    pub(super) fn request(&self, body: Body) -> Body {
        self.backlog.0.lock().readers.insert(self.number, false);
        let reader = Reader { backlog: self.backlog.clone(), number: self.number };
        Body::new(body.map_frame(move |frame| reader.count(frame)))
    }

    /// Lets the call last as long as the response's body.
    pub(super) fn response(self, body: Body) -> Body {
        Body::new(body.map_frame(move |frame| {
            let _call = &self;
            frame
        }))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.backlog.change(|ledger| {
            ledger.read.remove(self.number);
            if let Some(is_orphan) = ledger.readers.get_mut(&self.number) {
                *is_orphan = true;
                ledger.orphans += 1;
            }
        });
    }
}

/// Lasts as long as the body of a call's request.
struct Reader {
    backlog: Backlog,
    number: u32,
}

impl Reader {
    fn count(&self, frame: Frame<Bytes>) -> Frame<Bytes> {
        self.backlog.change(|ledger| ledger.read.add(self.number, frame.data_ref().map_or(0, Bytes::len)));
        frame
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.backlog.change(|ledger| ledger.orphans -= u64::from(ledger.readers.remove(&self.number) == Some(true)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connection::{Connection, Protocol};
    use crate::peer::Peer;
    use crate::server::{ServerOptions, other, server};
    use futures_util::{StreamExt, stream};
    use http_body_util::{Full, StreamBody};
    use hyper::client::conn::http2::{SendRequest, handshake};
    use hyper_util::rt::{TokioExecutor, TokioIo};
    use std::convert::Infallible;
    use tokio::sync::mpsc;
    use tonic::codegen::http::{Request, Response};

    const MIB: usize = 1 << 20;

    /// A connection to a real server, whose calls the test serves. A response ends when its sender is dropped.
    struct Line {
        client: SendRequest<Full<Bytes>>,
        calls: mpsc::UnboundedReceiver<(Body, mpsc::Sender<()>)>,
        backlog: Backlog,
    }

    impl Line {
        async fn new(budget: &Budget) -> Self {
            let ((ours, theirs), (called, calls)) = (tokio::io::duplex(64 << 10), mpsc::unbounded_channel());
            let (backlog, long) = (Backlog::new(budget), Duration::from_secs(5));
            let peer = Peer { backlog: Some(backlog.clone()), ..Peer::default() };
            let connection = Connection::new(Box::new(theirs), peer, Protocol::Grpc, long, long, Box::new(()));
            let service = other(tower::service_fn(move |request: Request<Body>| {
                let (open, mut ends) = mpsc::channel(1);
                called.send((request.into_body(), open)).ok();
                let frames = stream::poll_fn(move |cx| ends.poll_recv(cx));
                let frames = frames.map(|()| Ok::<_, Infallible>(Frame::data(Bytes::new())));
                std::future::ready(Ok::<_, Infallible>(Response::new(Body::new(StreamBody::new(frames)))))
            }));
            let incoming = stream::iter([Ok::<_, Infallible>(connection)]).chain(stream::pending());
            tokio::spawn(server(&ServerOptions::client()).serve_with_incoming(service, incoming));
            let (client, driver) = handshake(TokioExecutor::new(), TokioIo::new(ours)).await.expect("it is served");
            tokio::spawn(driver);
            Self { client, calls, backlog }
        }

        /// Begins a call with one message. Returns its request's body, and both ends of its response.
        async fn call(&mut self, bytes: usize) -> (Body, mpsc::Sender<()>, hyper::body::Incoming) {
            let mut message = vec![0; bytes];
            message[1..5].copy_from_slice(&(bytes as u32 - 5).to_be_bytes());
            let request = Request::post("http://broker/a/b").body(Full::from(message)).expect("it is legal");
            let response = self.client.send_request(request).await.expect("it is answered");
            let (body, open) = self.calls.recv().await.expect("it is served");
            simulated_pause().await;
            (body, open, response.into_body())
        }

        fn received(&self) -> usize {
            self.backlog.0.lock().received.sum as usize
        }
    }

    /// The paused clock moves only when all tasks wait.
    async fn simulated_pause() {
        sleep(Duration::from_millis(1)).await;
    }

    fn budget(bytes: usize) -> Budget {
        Budget::new("test_bytes", bytes, 0, Duration::ZERO)
    }

    #[tokio::test(start_paused = true)]
    async fn calls_that_do_not_read_share_the_budget_and_hold_up_no_other_connection() {
        let (budget, mut all) = (budget(4 * MIB), Vec::new());
        for _ in 0..4 {
            let mut line = Line::new(&budget).await;
            all.push((line.call(12 * MIB).await, line));
        }
        let received: usize = all.iter().map(|(_, line)| line.received()).sum();
        assert!((4 * MIB..=4 * MIB + 4 * 2 * l::BACKLOG_FREE_BYTES).contains(&received), "{received}");
        let begun = Instant::now();
        // The last one has got the least of the budget.
        for ((body, open, response), line) in all.into_iter().rev() {
            assert_eq!(body.collect().await.expect("all comes").to_bytes().len(), 12 * MIB);
            assert_eq!((line.received(), line.backlog.0.lock().held.bytes()), (12 * MIB, 0));
            drop(open);
            response.collect().await.expect("it ends");
            let ledger = line.backlog.0.lock();
            assert!(ledger.received.each.is_empty() && ledger.read.each.is_empty() && ledger.readers.is_empty());
        }
        assert_eq!((budget.free(), begun.elapsed()), (4 * MIB, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn the_data_of_a_cancelled_call_is_charged_until_its_reader_lets_go() {
        let budget = budget(64 * MIB);
        let mut line = Line::new(&budget).await;
        let (body, _open, response) = line.call(12 * MIB).await;
        let free = budget.free();
        assert_eq!(free, 52 * MIB + l::BACKLOG_FREE_BYTES);
        drop(response);
        simulated_pause().await;
        assert!(line.received() == 0 && budget.free() <= free, "{:?}", line.backlog);
        drop(body);
        assert_eq!(budget.free(), 64 * MIB);
    }

    #[tokio::test(start_paused = true)]
    async fn throttled_connections_share_half_of_the_budget_and_lose_nothing() {
        let (budget, mut all) = (budget(32 * MIB), Vec::new());
        for _ in 0..4 {
            let mut line = Line::new(&budget).await;
            let throttled = line.backlog.throttled();
            all.push((line.call(12 * MIB).await, line));
            drop(throttled);
            simulated_pause().await;
        }
        let received: usize = all.iter().map(|(_, line)| line.received()).sum();
        assert!(budget.free() >= 16 * MIB && received <= 16 * MIB + 4 * 2 * l::BACKLOG_FREE_BYTES, "{received}");
        all[0].1.call(100).await.0.collect().await.expect("other calls pass while there is room");
        let mut other = Line::new(&budget).await;
        let _call = other.call(12 * MIB).await;
        assert_eq!(other.received(), 12 * MIB);
        for ((body, _open, _response), line) in all.into_iter().rev() {
            assert_eq!(body.collect().await.expect("all comes").to_bytes().len(), 12 * MIB);
            assert!(!line.backlog.0.lock().is_over_quota);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_that_never_finds_room_is_closed() {
        let (budget, begun) = (budget(2 * MIB), Instant::now());
        let mut line = Line::new(&budget).await;
        let (body, open, response) = line.call(12 * MIB).await;
        response.collect().await.expect_err("the connection ends");
        assert_eq!(begun.elapsed().as_secs(), l::BACKLOG_PAUSE_MS_MAX / 1_000);
        drop((body, open, line));
        simulated_pause().await;
        assert_eq!(budget.free(), 2 * MIB);
    }
}
