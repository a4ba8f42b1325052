//! One client's connection, served by one task. Responses are sent in the order of their requests.
//!
//! The batches of a produce request go to their shards as soon as the request arrives, and its response is awaited when
//! its turn comes. Any other request starts only when its turn comes, because the client may rely on the effects of all
//! earlier ones.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadHalf, WriteHalf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::coop::unconstrained;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;
use transport::{clock, machine};

use crate::closed::Closed;
use crate::fetch::FetchState;
use crate::frames::{Expected, Frame, Frames};
use crate::limits::{LAST_ANSWER_MS, PRODUCE_ANSWER_BYTES, RECONNECT_LINGER_MS, RECONNECT_SPREAD_MS};
use crate::outgoing::{Answer, Outgoing};
use crate::produce::Producing;
use crate::stranded::Stranded;

/// Handles the requests of a connection.
pub(crate) trait Requests: Sync {
    /// Returns when the next request may be read.
    fn is_open(&self) -> impl Future<Output = ()> + Send;

    /// The deadline for logging in, after which the connection is closed. None once the client is authenticated.
    fn login_until(&self) -> Option<Instant>;

    /// What the next frame may be. Until the client has logged in, only small frames are accepted.
    fn expects(&self) -> Expected;

    /// Whether only another broker can answer this request. The connection then ends before it.
    fn is_for_another_broker(&self, frame: &Frame) -> impl Future<Output = bool> + Send;

    /// Hands the batches of a produce request to their shards.
    fn produce(&self, frame: Frame) -> impl Future<Output = Result<Producing, Closed>> + Send;

    /// Answers any other request.
    fn answer(&self, frame: Frame, remembered: &mut FetchState) -> impl Future<Output = Result<Answer, Closed>> + Send;
}

/// A request that has not been answered yet.
enum Pending {
    Producing(Producing),
    /// A request that has not started. Releasing the permit lets the next such request be queued.
    Waiting(Frame, OwnedSemaphorePermit),
}

/// The unanswered requests, in order.
///
/// The receiving half of a connection fills the pipeline and the answering half empties it. One task polls both, in
/// that order, so no waker is needed.
#[derive(Default)]
struct Pipeline(Mutex<PendingRequests>);

#[derive(Default)]
struct PendingRequests {
    places: VecDeque<Pending>,
    /// No further request comes.
    has_ended: bool,
}

impl Pipeline {
    fn push(&self, place: Pending) {
        self.0.lock().places.push_back(place);
    }

    fn end(&self) {
        self.0.lock().has_ended = true;
    }

    /// The next request, or None after the last one.
    async fn next(&self) -> Option<Pending> {
        poll_fn(|_| {
            let mut pipeline = self.0.lock();
            match pipeline.places.pop_front() {
                None if !pipeline.has_ended => Poll::Pending,
                next => Poll::Ready(next),
            }
        })
        .await
    }
}

/// Serves a connection until the client closes it or violates the protocol, or until `stop`. Requests that have already
/// arrived are still answered. `reconnect`, which `stop` must cancel too, and `stranded` end the connection between two
/// requests.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite>(
    stream: S,
    requests: &impl Requests,
    stop: &CancellationToken,
    reconnect: &CancellationToken,
    stranded: &Stranded,
) -> Result<(), Closed> {
    let (mut reader, writer) = tokio::io::split(stream);
    let (pipeline, may_end, is_ending) = (Pipeline::default(), AtomicBool::new(false), AtomicBool::new(false));
    // Poll only one token while all is well, because each poll takes its lock.
    let ending = async {
        let delay_ms = tokio::select! {
            biased;
            () = reconnect.cancelled() => machine::random() % RECONNECT_SPREAD_MS,
            () = stranded.recognised() => 0,
        };
        is_ending.store(true, Ordering::Relaxed);
        stop.run_until_cancelled(moment_to_end(delay_ms, &may_end)).await;
    };
    let receiving = async {
        let received = tokio::select! {
            biased;
            received = receive(&mut reader, requests, &pipeline, &may_end, stranded) => received,
            () = ending => Ok(()),
        };
        pipeline.end();
        received
    };
    // Exempt the answering half from tokio's cooperative budget. A steady stream of requests would use up that budget,
    // and no response would be sent. There are never more responses than requests, so it cannot run for ever.
    let mut answering = pin!(unconstrained(answer(writer, requests, &pipeline)));
    let received = tokio::select! {
        biased;
        received = receiving => received,
        answered = &mut answering => return answered,
    };
    if let Err(Closed::Io(error)) = received {
        return Err(error.into());
    }
    answering.await?;
    if matches!(received, Err(Closed::LeftBehind)) || (received.is_ok() && is_ending.load(Ordering::Relaxed)) {
        let mut discarded = tokio::io::sink();
        let until_closed =
            timeout(Duration::from_millis(RECONNECT_LINGER_MS), tokio::io::copy(&mut reader, &mut discarded));
        stop.run_until_cancelled(until_closed).await;
    }
    received
}

/// Waits out the delay, and then until the connection may end. It is polled after the receiving half, which sets the
/// flag, so no waker is needed.
async fn moment_to_end(delay_ms: u64, may_end: &AtomicBool) {
    sleep(Duration::from_millis(delay_ms)).await;
    poll_fn(|_| if may_end.load(Ordering::Relaxed) { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Waits for `next`, unless the client has not logged in by `until`. The last request of a login is answered during that wait.
async fn until_login<T>(requests: &impl Requests, until: Instant, next: impl Future<Output = T>) -> Result<T, Closed> {
    let mut next = pin!(next);
    match timeout_at(until, next.as_mut()).await {
        Ok(next) => Ok(next),
        Err(_) if requests.login_until().is_none() => Ok(next.await),
        Err(_) => Err(Closed::LoginFailed),
    }
}

/// `may_end` is set while no request has been begun without being queued for its response.
async fn receive<S: AsyncRead>(
    reader: &mut ReadHalf<S>,
    requests: &impl Requests,
    pipeline: &Pipeline,
    may_end: &AtomicBool,
    stranded: &Stranded,
) -> Result<(), Closed> {
    let (mut frames, turn) = (Frames::new(reader), Arc::new(Semaphore::new(1)));
    // A producer with acks=0 would not learn which of its requests were left unread, so it is not told to reconnect.
    let mut retries = true;
    loop {
        may_end.store(retries, Ordering::Relaxed);
        // Wait out a throttle before reading, because a buffered request would take memory from other clients.
        requests.is_open().await;
        let next = frames.next(|| requests.expects());
        let next = match requests.login_until() {
            Some(until) => until_login(requests, until, next).await?,
            None => next.await,
        };
        let Some(frame) = next? else { return Ok(()) };
        may_end.store(false, Ordering::Relaxed);
        if !frame.is_bare {
            stranded.observe(&frame.bytes, clock::now);
        }
        if frame.is_produce() {
            let producing = requests.produce(frame).await?;
            retries &= producing.is_answered;
            let answers = producing.in_flight.num_permits() * PRODUCE_ANSWER_BYTES;
            pipeline.push(Pending::Producing(producing));
            // A small request may name many partitions.
            frames.turn.spend(answers);
            continue;
        }
        // Such a broker has no lease, so it would refuse the records with acks=0 that are left unread.
        if requests.is_for_another_broker(&frame).await {
            return Err(Closed::LeftBehind);
        }
        let frame = frame.alone();
        // Queue only one such request at a time. More would take memory, and be served no sooner.
        let turn = Arc::clone(&turn).acquire_owned().await.expect("it is never closed");
        pipeline.push(Pending::Waiting(frame, turn));
    }
}

async fn answer<S: AsyncWrite>(
    writer: WriteHalf<S>,
    requests: &impl Requests,
    pipeline: &Pipeline,
) -> Result<(), Closed> {
    let (mut out, mut remembered) = (Outgoing::new(writer), FetchState::default());
    loop {
        let mut next = pin!(next_answer(requests, pipeline, &mut remembered));
        let answer = match futures_util::poll!(next.as_mut()) {
            Poll::Ready(answer) => answer,
            // Before waiting, send the responses that are ready, in one write.
            Poll::Pending => {
                out.send().await?;
                next.await
            }
        };
        match answer {
            Ok(Some(answer)) if answer.is_last => {
                out.push(answer);
                out.send().await?;
                // Delay the close, because some clients stop reading as soon as they see that the connection has ended.
                sleep(Duration::from_millis(LAST_ANSWER_MS)).await;
                return Ok(out.end().await?);
            }
            Ok(Some(answer)) => out.push(answer),
            Ok(None) => {
                out.send().await?;
                return Ok(out.end().await?);
            }
            Err(closed) => {
                out.send().await?;
                return Err(closed);
            }
        }
        if out.is_full() {
            out.send().await?;
        }
    }
}

/// The next answer. None: there are no further requests.
async fn next_answer(
    requests: &impl Requests,
    pipeline: &Pipeline,
    remembered: &mut FetchState,
) -> Result<Option<Answer>, Closed> {
    match pipeline.next().await {
        None => Ok(None),
        Some(Pending::Producing(producing)) => producing.answer().await.map(Some),
        Some(Pending::Waiting(frame, turn)) => {
            drop(turn);
            requests.answer(frame, remembered).await.map(Some)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka::frame::{self, Request, RequestHeader};
    use kafka::messages::{HeartbeatRequest, HeartbeatResponse, ProduceRequest, ProduceResponse};
    use std::collections::BTreeMap;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
    use tokio::sync::oneshot;
    use tokio::task::coop::consume_budget;

    const VERSION: i16 = 3;

    /// Answers heartbeats at once, and records when the test says so.
    #[derive(Default)]
    struct Fake {
        /// By correlation id.
        producing: Mutex<BTreeMap<i32, oneshot::Sender<ProduceResponse>>>,
        /// Other requests that have begun.
        begun: Mutex<Vec<i32>>,
        /// The shards end without an answer.
        loses_records: bool,
        /// The shards answer at once. Has a permit for each request that may be without its answer.
        quick: Option<Arc<Semaphore>>,
        /// Records have acks=0.
        is_unanswered: bool,
        /// The way to the shards takes one of these permits.
        room: Option<Semaphore>,
        /// Heartbeats have to go to another broker.
        is_left_behind: bool,
        /// The client has to log in by then. Its first heartbeat stands for that.
        login_until: Option<Instant>,
    }

    impl Fake {
        fn written(&self, correlation_id: i32) {
            let shard = self.producing.lock().remove(&correlation_id).expect("it was handed over");
            shard.send(ProduceResponse::default()).expect("it is waited for");
        }

        /// Waits until the shards have so many requests.
        async fn has(&self, count: usize) {
            while self.producing.lock().len() < count {
                tokio::task::yield_now().await;
            }
        }
    }

    impl Requests for Fake {
        async fn is_open(&self) {}

        fn login_until(&self) -> Option<Instant> {
            self.login_until.filter(|_| self.begun.lock().is_empty())
        }

        fn expects(&self) -> Expected {
            Expected::any()
        }

        async fn is_for_another_broker(&self, _: &Frame) -> bool {
            self.is_left_behind
        }

        async fn produce(&self, frame: Frame) -> Result<Producing, Closed> {
            let (_, version, correlation_id) = RequestHeader::read_fixed(&frame.bytes)?;
            if let Some(room) = &self.room {
                room.acquire().await.expect("it is never closed").forget();
            }
            let (done, response) = oneshot::channel();
            let mut in_flight = Arc::new(Semaphore::new(0)).try_acquire_many_owned(0).expect("nothing is always free");
            if let Some(places) = &self.quick {
                // As much as the way to a shard.
                consume_budget().await;
                in_flight = Arc::clone(places).try_acquire_owned().expect("the answers before it have left");
                done.send(ProduceResponse::default()).expect("it is waited for");
            } else if !self.loses_records {
                self.producing.lock().insert(correlation_id, done);
            }
            Ok(Producing { version, correlation_id, is_answered: !self.is_unanswered, response, in_flight, held: None })
        }

        async fn answer(&self, frame: Frame, _: &mut FetchState) -> Result<Answer, Closed> {
            let (key, version, correlation_id) = RequestHeader::read_fixed(&frame.bytes)?;
            if key != HeartbeatRequest::KEY {
                return Err(Closed::NotServed { key, version });
            }
            self.begun.lock().push(correlation_id);
            let response = HeartbeatResponse::default();
            Ok(frame::response::<HeartbeatRequest>(version, correlation_id, &response).into())
        }
    }

    fn request<R: Request>(correlation_id: i32) -> Vec<u8> {
        let header = RequestHeader { key: R::KEY, version: VERSION, correlation_id, client_id: None };
        frame::request(&header, &R::default()).concat()
    }

    fn produce(correlation_id: i32) -> Vec<u8> {
        request::<ProduceRequest>(correlation_id)
    }

    fn heartbeat(correlation_id: i32) -> Vec<u8> {
        request::<HeartbeatRequest>(correlation_id)
    }

    /// The correlation id of the next answer. None: the connection has ended.
    async fn answered(client: &mut DuplexStream) -> Option<i32> {
        let length = client.read_u32().await.ok()? as usize;
        let correlation_id = client.read_i32().await.expect("every answer has one");
        client.read_exact(&mut vec![0; length - 4]).await.expect("the rest of the answer");
        Some(correlation_id)
    }

    /// Serves a client until its story is over and the connection has ended.
    async fn serve_client(
        fake: &Fake,
        stop: &CancellationToken,
        story: impl AsyncFnOnce(DuplexStream),
    ) -> Result<(), Closed> {
        let (client, server) = duplex(1 << 16);
        let stranded = Stranded::default();
        tokio::join!(serve(server, fake, stop, stop, &stranded), story(client)).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_may_stay_idle_beyond_the_time_for_its_login_only_if_it_has_logged_in() {
        for logs_in in [true, false] {
            let until = Instant::now() + Duration::from_millis(crate::limits::LOGIN_MS_MAX);
            let (fake, stop) = (Fake { login_until: Some(until), ..Fake::default() }, CancellationToken::new());
            let story = async |mut client: DuplexStream| {
                if logs_in {
                    client.write_all(&heartbeat(1)).await.expect("it is open");
                    assert_eq!(answered(&mut client).await, Some(1));
                    tokio::time::sleep_until(until + Duration::from_secs(1)).await;
                    client.write_all(&heartbeat(2)).await.expect("it is open");
                }
                assert_eq!(answered(&mut client).await, logs_in.then_some(2));
            };
            let outcome = serve_client(&fake, &stop, story).await;
            assert_eq!(matches!(outcome, Err(Closed::LoginFailed)), !logs_in, "{outcome:?}");
        }
    }

    #[tokio::test]
    async fn answers_leave_in_the_order_of_their_requests() {
        let (fake, stop) = (Fake::default(), CancellationToken::new());
        let story = async |mut client: DuplexStream| {
            let requests = [produce(1), produce(2), heartbeat(3), produce(4), heartbeat(5)].concat();
            client.write_all(&requests).await.expect("it is open");
            fake.has(3).await;
            assert!(fake.begun.lock().is_empty(), "the records before it are not written yet");
            for written in [4, 2, 1] {
                fake.written(written);
            }
            for expected in 1..=5 {
                assert_eq!(answered(&mut client).await, Some(expected));
            }
        };
        serve_client(&fake, &stop, story).await.expect("the client ends it");
        assert_eq!(*fake.begun.lock(), [3, 5]);
    }

    #[tokio::test]
    async fn answers_leave_while_requests_come_without_a_pause() {
        let places = Some(Arc::new(Semaphore::new(300)));
        let (fake, stop) = (Fake { quick: places, ..Fake::default() }, CancellationToken::new());
        let story = async |mut client: DuplexStream| {
            let requests: Vec<u8> = (1..=2_000).flat_map(produce).collect();
            client.write_all(&requests).await.expect("it is open");
            for expected in 1..=2_000 {
                assert_eq!(answered(&mut client).await, Some(expected));
            }
        };
        serve_client(&fake, &stop, story).await.expect("the client ends it");
    }

    #[tokio::test]
    async fn a_client_that_has_ended_still_gets_its_answers() {
        let (fake, stop) = (Fake::default(), CancellationToken::new());
        let story = async |mut client: DuplexStream| {
            client.write_all(&[produce(1), heartbeat(2)].concat()).await.expect("it is open");
            client.shutdown().await.expect("it is open");
            fake.has(1).await;
            fake.written(1);
            let answers = [answered(&mut client).await, answered(&mut client).await, answered(&mut client).await];
            assert_eq!(answers, [Some(1), Some(2), None]);
        };
        serve_client(&fake, &stop, story).await.expect("the client ends it");
    }

    #[tokio::test]
    async fn a_broker_that_stops_reads_no_more_requests_and_answers_those_it_has() {
        let (fake, stop) = (Fake::default(), CancellationToken::new());
        let story = async |mut client: DuplexStream| {
            client.write_all(&produce(1)).await.expect("it is open");
            fake.has(1).await;
            stop.cancel();
            fake.written(1);
            assert_eq!((answered(&mut client).await, answered(&mut client).await), (Some(1), None));
        };
        serve_client(&fake, &stop, story).await.expect("nothing was wrong");
    }

    #[tokio::test]
    async fn no_records_are_written_after_a_request_for_another_broker() {
        let (fake, stop) = (Fake { is_left_behind: true, ..Fake::default() }, CancellationToken::new());
        let story = async |mut client: DuplexStream| {
            client.write_all(&[produce(1), heartbeat(2), produce(3)].concat()).await.expect("it is open");
            fake.has(1).await;
            fake.written(1);
            assert_eq!((answered(&mut client).await, answered(&mut client).await), (Some(1), None));
            client.write_all(&produce(4)).await.expect("a late request does not reset the connection");
        };
        assert!(matches!(serve_client(&fake, &stop, story).await, Err(Closed::LeftBehind)));
        assert!(fake.producing.lock().is_empty(), "the client will send these records again");
    }

    #[tokio::test]
    async fn a_producer_that_gets_no_responses_is_sent_to_another_broker_too() {
        let quick = Some(Arc::new(Semaphore::new(1)));
        let fake = Fake { is_left_behind: true, is_unanswered: true, quick, ..Fake::default() };
        let story = async |mut client: DuplexStream| {
            client.write_all(&[produce(1), heartbeat(2)].concat()).await.expect("it is open");
            assert_eq!(answered(&mut client).await, None);
        };
        assert!(matches!(serve_client(&fake, &CancellationToken::new(), story).await, Err(Closed::LeftBehind)));
    }

    /// Like `serve_client`, for a client that is told to reconnect from the start.
    async fn dismiss_client(fake: &Fake, story: impl AsyncFnOnce(DuplexStream)) {
        let ((client, server), stop) = (duplex(1 << 16), CancellationToken::new());
        let reconnect = stop.child_token();
        reconnect.cancel();
        let stranded = Stranded::default();
        let ((), ended) = tokio::join!(story(client), serve(server, fake, &stop, &reconnect, &stranded));
        ended.expect("nothing was wrong");
    }

    async fn stays_open(client: &mut DuplexStream) -> bool {
        timeout(Duration::from_millis(2 * RECONNECT_SPREAD_MS), answered(client)).await.is_err()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_is_made_to_reconnect_first_gets_a_response_to_every_request_that_was_begun() {
        let fake = Fake { room: Some(Semaphore::new(0)), ..Fake::default() };
        let story = async |mut client: DuplexStream| {
            client.write_all(&produce(1)).await.expect("it is open");
            assert!(stays_open(&mut client).await, "the records are on their way to the shards");
            fake.room.as_ref().expect("set above").add_permits(1);
            assert!(stays_open(&mut client).await, "they are being written");
            client.write_all(&heartbeat(2)).await.expect("it is open");
            fake.written(1);
            assert_eq!((answered(&mut client).await, answered(&mut client).await), (Some(1), None));
            client.write_all(&heartbeat(3)).await.expect("a late request does not reset the connection");
        };
        dismiss_client(&fake, story).await;
        assert!(fake.begun.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_producer_that_gets_no_responses_is_not_made_to_reconnect() {
        let fake = Fake { is_unanswered: true, quick: Some(Arc::new(Semaphore::new(1))), ..Fake::default() };
        let story = async |mut client: DuplexStream| {
            client.write_all(&produce(1)).await.expect("it is open");
            assert!(stays_open(&mut client).await);
        };
        dismiss_client(&fake, story).await;
    }

    #[tokio::test]
    async fn a_connection_that_breaks_the_protocol_is_closed_after_the_answers_before() {
        let unknown = [&heartbeat(1)[..4], &[0x7f; 20]].concat();
        for wrong in [vec![0xff; 8], vec![0; 8], unknown] {
            let (fake, stop) = (Fake::default(), CancellationToken::new());
            let story = async |mut client: DuplexStream| {
                client.write_all(&[produce(1), heartbeat(2), wrong].concat()).await.expect("it is open");
                fake.has(1).await;
                fake.written(1);
                let answers = [answered(&mut client).await, answered(&mut client).await, answered(&mut client).await];
                assert_eq!(answers, [Some(1), Some(2), None]);
            };
            let closed = serve_client(&fake, &stop, story).await.expect_err("it cannot go on");
            assert!(matches!(closed, Closed::Length { .. } | Closed::NotServed { .. }), "{closed}");
        }
    }

    /// A small generator of numbers, so that a failure can be repeated.
    fn next(seed: &mut u64) -> u64 {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *seed >> 33
    }

    #[tokio::test]
    async fn no_bytes_keep_a_connection_busy_or_make_it_panic() {
        let mut seed = 7;
        for _ in 0..2_000 {
            let (fake, stop) = (Fake { loses_records: true, ..Fake::default() }, CancellationToken::new());
            // Small numbers are plausible lengths and APIs.
            let mut byte = || if next(&mut seed).is_multiple_of(8) { next(&mut seed) as u8 } else { 0 };
            let mut bytes = heartbeat(1);
            bytes.extend((0..60).map(|_| byte()));
            let story = async |mut client: DuplexStream| {
                client.write_all(&bytes).await.expect("it is open");
                assert_eq!(answered(&mut client).await, Some(1));
            };
            // The client leaves, so its connection ends, in whatever way.
            let ended = serve_client(&fake, &stop, story).await;
            assert!(fake.begun.lock().starts_with(&[1]), "{ended:?}");
        }
    }
}
