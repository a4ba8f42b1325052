//! Timeouts for a Kafka client: for finishing a request, for reading responses, and for being idle.
//!
//! Kafka's protocol has no pings, and a client may wait minutes for a response, so silence does not mean that the
//! client is gone. The kernel detects hosts that vanish ([`crate::socket`]).

use super::budget::Budget;
use super::message_progress::{MessageProgress, Pace};
use super::request_body::for_huge_messages;
use super::response_body::STALLED_READERS;
use crate::limits as l;
use std::error::Error;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Sleep, sleep};

/// Bytes before each request: its length.
const HEAD: usize = 4;

/// Measures, in fixed steps, how long a client keeps this process waiting. While the process is busy and not polling,
/// at most one step elapses, so that time is not held against the client.
#[derive(Debug)]
struct Wait {
    step_ms: u64,
    steps: u64,
    /// The end of the current step.
    end: Option<Pin<Box<Sleep>>>,
}

impl Wait {
    fn in_steps_of(step_ms: u64) -> Self {
        Self { step_ms, steps: 0, end: None }
    }

    fn restart(&mut self) {
        self.steps = 0;
    }

    /// The time waited since the restart, ms. The first step does not count, as it may have begun before.
    fn waited_ms(&self) -> u64 {
        self.steps.saturating_sub(1) * self.step_ms
    }

    /// Pends until the end of a step.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let step = Duration::from_millis(self.step_ms);
        ready!(self.end.get_or_insert_with(|| Box::pin(sleep(step))).as_mut().poll(cx));
        self.end = None;
        self.steps += 1;
        Poll::Ready(())
    }
}

/// What a Kafka client has sent and taken so far.
#[derive(Debug)]
pub(super) struct KafkaClient {
    request: MessageProgress<HEAD>,
    /// Waits for the rest of a request.
    arriving: Wait,
    pace: Pace,
    /// Waits for the client to read more of a response.
    stalled: Wait,
    /// Waits for any activity of the client.
    idle: Wait,
    /// The budget that large requests are charged to while they arrive.
    received: Budget,
    /// The budget that huge requests are charged to instead.
    huge: Budget,
    /// The budget that responses hold until they are sent.
    responses: Option<Budget>,
}

impl KafkaClient {
    pub(super) fn new(received: &Budget) -> Self {
        Self {
            request: MessageProgress::default(),
            arriving: Wait::in_steps_of(l::STALL_CHECK_MS),
            pace: Pace::default(),
            stalled: Wait::in_steps_of(l::STALL_CHECK_MS),
            idle: Wait::in_steps_of(l::KAFKA_IDLE_CHECK_MS),
            received: received.clone(),
            huge: for_huge_messages().clone(),
            responses: None,
        }
    }

    /// Names the budget that responses hold until they are sent.
    pub(super) fn responses_hold(&mut self, budget: &Budget) {
        self.responses = Some(budget.clone());
    }

    pub(super) fn received(&mut self, bytes: &[u8]) {
        self.idle.restart();
        self.request.follow(bytes);
        let began_with_these = self.request.received_with_head() <= bytes.len();
        if began_with_these {
            self.arriving.restart();
            self.pace = Pace::default();
        }
    }

    /// Whether a request has begun and is not complete.
    pub(super) fn is_within_request(&self) -> bool {
        !self.request.is_between()
    }

    pub(super) fn sent(&mut self) {
        self.idle.restart();
        self.stalled.restart();
    }

    /// Stays pending until the client has been silent for too long, either in the middle of a request or while idle
    /// between requests.
    pub(super) fn poll_silent(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.request.is_between() {
            while self.idle.waited_ms() < l::KAFKA_IDLE_MS {
                ready!(self.idle.poll_step(cx));
            }
            return Poll::Ready(timed_out(format!("the client was idle for {} ms", self.idle.waited_ms())));
        }
        loop {
            ready!(self.arriving.poll_step(cx));
            if let Some(error) = self.overdue() {
                return Poll::Ready(error);
            }
        }
    }

    /// Returns the error that ends the connection if the current request is taking too long. That is always the case
    /// after its arrival deadline, and earlier if the request is slow while others are waiting for the budget.
    fn overdue(&mut self) -> Option<io::Error> {
        let (waited_ms, bytes_received, length) =
            (self.arriving.waited_ms(), self.request.bytes_received(), self.request.length);
        if waited_ms >= self.request.arrival_ms() {
            return Some(timed_out(format!(
                "only {bytes_received} of a request's {length} bytes came within {waited_ms} ms"
            )));
        }
        let is_slow = self.pace.is_slow(waited_ms, bytes_received);
        let budget = if self.request.is_huge() { &self.huge } else { &self.received };
        let is_in_the_way = (self.request.is_huge() || self.request.charged() > 0) && budget.has_waiters();
        (is_in_the_way && is_slow).then(|| {
            let refusal = budget.refusal(length);
            timed_out(format!(
                "a request has stalled after {bytes_received} bytes while others wait for its memory ({refusal})"
            ))
        })
    }

    /// Stays pending until the client has read nothing of a response for too long: [`l::STALLED_READER_MS`], or less if
    /// others are waiting for the response budget.
    pub(super) fn poll_stalled_reader(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        loop {
            ready!(self.stalled.poll_step(cx));
            let is_in_the_way = self.responses.as_ref().is_some_and(Budget::has_waiters);
            let patience_ms = if is_in_the_way { l::CONTENDED_STALL_MS } else { l::STALLED_READER_MS };
            if self.stalled.waited_ms() >= patience_ms {
                metrics::counter!(STALLED_READERS).increment(1);
                return Poll::Ready(timed_out(format!("the client took nothing of a response for {patience_ms} ms")));
            }
        }
    }
}

fn timed_out(why: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, why)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tokio::time::{Instant, advance, timeout};

    const LARGE: usize = l::MESSAGE_FREE_BYTES * 4;

    const HOUR_MS: u64 = 3_600_000;

    fn budget() -> Budget {
        Budget::new("test_bytes", 1, 1, Duration::from_millis(HOUR_MS))
    }

    /// A budget for which somebody waits for an hour.
    async fn contended() -> Budget {
        let budget = budget();
        let (held, other) = (budget.try_take(1).expect("it is free"), budget.clone());
        tokio::spawn(async move {
            other.take(1).await.expect_err("it stays in use");
            drop(held);
        });
        while !budget.has_waiters() {
            tokio::task::yield_now().await;
        }
        budget
    }

    /// The first bytes of a request of this length.
    fn begins(length: usize, bytes_received: usize) -> Vec<u8> {
        let head = u32::try_from(length).expect("small").to_be_bytes();
        [&head[..], &vec![0xee; bytes_received]].concat()
    }

    /// Waits for a client. The time until it was given up, ms. None: it was not within `longest_ms`.
    async fn given_up(longest_ms: u64, poll: impl FnMut(&mut Context<'_>) -> Poll<io::Error>) -> Option<u64> {
        let begun = Instant::now();
        let error = timeout(Duration::from_millis(longest_ms), poll_fn(poll)).await.ok()?;
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        Some(begun.elapsed().as_millis() as u64)
    }

    /// Timers may each be a little late.
    #[track_caller]
    fn assert_about(given_up: Option<u64>, expected_ms: u64, step_ms: u64) {
        let after = given_up.expect("it was given up");
        assert!((expected_ms..=expected_ms + step_ms + expected_ms / 50).contains(&after), "after {after} ms");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_must_arrive_in_time_however_often_a_byte_comes() {
        let mut client = KafkaClient::new(&budget());
        client.received(&begins(100, 1));
        let part = l::MESSAGE_ARRIVAL_MS / 4;
        for _ in 0..3 {
            assert_eq!(given_up(part, |cx| client.poll_silent(cx)).await, None);
            client.received(&[0xee]);
        }
        assert_about(given_up(HOUR_MS, |cx| client.poll_silent(cx)).await, part, l::STALL_CHECK_MS);
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_has_its_own_time() {
        let mut client = KafkaClient::new(&budget());
        client.received(&begins(10, 9));
        for _ in 0..3 {
            assert_eq!(given_up(l::MESSAGE_ARRIVAL_MS * 3 / 4, |cx| client.poll_silent(cx)).await, None);
            client.received(&[&[0xee][..], &begins(10, 9)].concat());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn time_in_which_nobody_reads_does_not_count_against_a_request() {
        let mut client = KafkaClient::new(&budget());
        client.received(&begins(100, 1));
        assert_eq!(given_up(1, |cx| client.poll_silent(cx)).await, None);
        advance(Duration::from_millis(l::MESSAGE_ARRIVAL_MS * 10)).await;
        assert_eq!(given_up(l::MESSAGE_ARRIVAL_MS * 3 / 4, |cx| client.poll_silent(cx)).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_request_is_given_up_sooner_when_others_wait_for_the_budget() {
        let budget = contended().await;
        let mut client = KafkaClient::new(&budget);
        client.received(&begins(100, 50));
        assert_eq!(
            given_up(l::MESSAGE_ARRIVAL_MS / 2, |cx| client.poll_silent(cx)).await,
            None,
            "a small one holds nothing"
        );
        let mut client = KafkaClient::new(&budget);
        client.received(&begins(LARGE, 50));
        assert_about(
            given_up(l::MESSAGE_ARRIVAL_MS, |cx| client.poll_silent(cx)).await,
            l::CONTENDED_STALL_MS,
            l::STALL_CHECK_MS,
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_begins_quickly_and_stops_is_given_up_when_others_wait_for_the_budget() {
        let mut client = KafkaClient::new(&contended().await);
        client.received(&begins(LARGE, LARGE - 1));
        let longest = l::MESSAGE_ARRIVAL_MS;
        let given_up = given_up(longest, |cx| client.poll_silent(cx)).await;
        assert_about(given_up, 2 * l::CONTENDED_STALL_MS, l::STALL_CHECK_MS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_is_idle_when_nothing_was_sent_or_received_for_ten_minutes() {
        let mut client = KafkaClient::new(&budget());
        client.received(&begins(10, 10));
        assert_eq!(
            given_up(l::KAFKA_IDLE_MS * 9 / 10, |cx| client.poll_silent(cx)).await,
            None,
            "it waits for an answer"
        );
        client.sent();
        assert_about(given_up(HOUR_MS, |cx| client.poll_silent(cx)).await, l::KAFKA_IDLE_MS, l::KAFKA_IDLE_CHECK_MS);
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_nothing_is_cut_off_and_a_slow_one_is_not() {
        let mut client = KafkaClient::new(&budget());
        for _ in 0..3 {
            assert_eq!(given_up(l::STALLED_READER_MS * 3 / 4, |cx| client.poll_stalled_reader(cx)).await, None);
            client.sent();
        }
        assert_about(
            given_up(HOUR_MS, |cx| client.poll_stalled_reader(cx)).await,
            l::STALLED_READER_MS,
            l::STALL_CHECK_MS,
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_takes_nothing_is_cut_off_sooner_when_others_wait_for_the_budget() {
        let mut client = KafkaClient::new(&budget());
        client.responses_hold(&contended().await);
        assert_about(
            given_up(l::STALLED_READER_MS, |cx| client.poll_stalled_reader(cx)).await,
            l::CONTENDED_STALL_MS,
            l::STALL_CHECK_MS,
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_huge_request_has_more_time_unless_it_stalls_while_others_wait_for_its_memory() {
        let mut client = KafkaClient { huge: budget(), ..KafkaClient::new(&contended().await) };
        client.received(&begins(3 * l::HUGE_MESSAGE_BYTES, 50));
        let after = given_up(HOUR_MS, |cx| client.poll_silent(cx)).await;
        assert_about(after, 3 * l::MESSAGE_ARRIVAL_MS, l::STALL_CHECK_MS);
        let mut client = KafkaClient { huge: contended().await, ..KafkaClient::new(&budget()) };
        client.received(&begins(3 * l::HUGE_MESSAGE_BYTES, 0));
        assert_about(given_up(HOUR_MS, |cx| client.poll_silent(cx)).await, l::CONTENDED_STALL_MS, l::STALL_CHECK_MS);
    }
}
