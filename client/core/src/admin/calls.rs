//! Retries a request until it succeeds, fails permanently or times out, and tracks whether an attempt may have had an effect.

use super::Admin;
use crate::config::show_address;
use crate::error::{Effect, Error};
use crate::limits;
use crate::nodes::Node;
use crate::retry::{Dice, Retry};
use futures_util::future::join_all;
use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use protocol::rpc::commands::AdminRequest;
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;
use transport::machine::random;

impl Admin {
    /// Sends a command that may be repeated: doing it twice has the same result as doing it once.
    pub(super) async fn command<R: AdminRequest>(&self, what: &'static str, request: R) -> Result<R::Response, Error> {
        let mut attempts = Attempts::default();
        let outcome = self.execute(what, request, &mut attempts).await;
        outcome.map_err(|error| attempts.final_error(error))
    }

    /// Like [`Admin::command`], for callers that need to know whether an earlier attempt may have taken effect.
    pub(super) async fn execute<R: AdminRequest>(
        &self,
        what: &'static str,
        request: R,
        attempts: &mut Attempts,
    ) -> Result<R::Response, Error> {
        self.call(what, request, attempts, Node::command).await
    }

    /// Like [`Admin::command`], for a request that is not for the controller.
    pub(super) async fn change<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        what: &'static str,
        request: Q,
        call: impl Fn(Node, Q, Duration) -> F,
    ) -> Result<A, Error> {
        let mut attempts = Attempts::default();
        let outcome = self.call(what, request, &mut attempts, call).await;
        outcome.map_err(|error| attempts.final_error(error))
    }

    /// Fails if a change of this topic could reach either of two clusters. Returns a handle with the time that is left for the change.
    pub(super) async fn unless_ambiguous(&self, topic: &str) -> Result<Self, Error> {
        let clock = self.cluster.clock();
        let start = clock.now();
        let deadline = start + limits::ROUTING_TIMEOUT_MS.min(self.timeout_ms / 2);
        self.cluster.check_topic_change(topic, deadline).await?;
        let spent_ms = clock.now().min(deadline) - start;
        Ok(self.with_timeout(Duration::from_millis(self.timeout_ms - spent_ms)))
    }

    /// Sends a read-only request. Its errors never have an unknown effect.
    pub(super) async fn query<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        what: &'static str,
        request: Q,
        call: impl Fn(Node, Q, Duration) -> F,
    ) -> Result<A, Error> {
        let answer = self.call(what, request, &mut Attempts::default(), call).await;
        answer.map_err(|error| match error {
            Error::Timeout { request, waited_ms, last, .. } => {
                Error::Timeout { request, waited_ms, effect: Effect::NotWritten, last }
            }
            error => error,
        })
    }

    /// Tries one node after the other until one does it, refuses for good, or time is up.
    pub(super) async fn call<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        what: &'static str,
        request: Q,
        attempts: &mut Attempts,
        call: impl Fn(Node, Q, Duration) -> F,
    ) -> Result<A, Error> {
        let mut retry_loop = RetryLoop::new(self, what, attempts);
        self.cluster.await_home(self.timeout_ms).await?;
        loop {
            let (node, left) = retry_loop.next_node()?;
            match call(node.clone(), request.clone(), left).await {
                Ok(answer) => {
                    self.cluster.record_outcome(node.endpoint(), None);
                    return Ok(answer);
                }
                Err(error) => tokio::time::sleep_until(retry_loop.failed(&node, error)?).await,
            }
        }
    }

    /// Sends a request to the node at this address, once.
    pub(super) async fn call_at<Q, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        what: &'static str,
        address: &Endpoint,
        request: Q,
        call: impl FnOnce(Node, Q, Duration) -> F,
    ) -> Result<A, Error> {
        let within = Duration::from_millis(self.timeout_ms.min(limits::ADMIN_ATTEMPT_MS));
        let answer = match self.cluster.nodes().node(address) {
            Ok(node) => call(node, request, within).await,
            Err(error) => Err(error),
        };
        answer.map_err(|error| refused(what, show_address(address), error))
    }

    /// Sends a read-only request to every active broker, and retries until all of them answer or time is up.
    pub(super) async fn ask_all<Q: Clone, A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        what: &'static str,
        request: Q,
        call: impl Fn(Node, Q, Duration) -> F,
    ) -> Result<Vec<A>, Error> {
        let clock = self.cluster.clock();
        let begun = clock.now();
        let deadline = begun + self.timeout_ms;
        loop {
            let routing = self.routing().await?;
            let active = routing.brokers().values().filter(|broker| !broker.fenced);
            let ask = |address| self.call_at(what, address, request.clone(), &call);
            let answers = join_all(active.map(|broker| ask(&broker.address))).await;
            match answers.into_iter().collect::<Result<Vec<_>, _>>() {
                Err(error) if error.is_retriable() && clock.now() + limits::POLL_PAUSE_MS < deadline => {
                    tokio::time::sleep(Duration::from_millis(limits::POLL_PAUSE_MS)).await;
                }
                Err(Error::Refused { node, error, .. }) if error.code.next() != Next::GiveUp => {
                    let (waited_ms, last) = (clock.now() - begun, format!("{node}: {error}"));
                    return Err(Error::Timeout { request: what, waited_ms, effect: Effect::NotWritten, last });
                }
                answers => return answers,
            }
        }
    }

    /// Sends a command to the leader of a partition until it is done, refused for good, or time is up.
    pub(super) async fn at_leader<A, F: Future<Output = Result<A, ApiError>>>(
        &self,
        what: &'static str,
        topic: &str,
        partition: u32,
        call: impl Fn(Node, Duration) -> F,
    ) -> Result<A, Error> {
        let clock = self.cluster.clock();
        let (start, mut dice) = (clock.now(), Dice::new(random()));
        let deadline = start + self.timeout_ms;
        // An attempt without enough time would replace a definite outcome by an unknown one.
        let last_start = deadline.saturating_sub(limits::ADMIN_LEAST_ATTEMPT_MS).max(start + self.timeout_ms / 2);
        let mut attempts = Attempts::default();
        loop {
            let info = self.cluster.topic(topic, self.timeout_ms).await?;
            info.check_partition(topic, partition).map_err(|error| refused(what, "the client".to_owned(), error))?;
            let leader = self.cluster.routing().leader(topic, partition);
            match leader.and_then(|leader| self.cluster.nodes().node(&leader.address).ok()) {
                None => {
                    attempts.last = format!("partition {topic}/{partition} has no leader");
                    attempts.count += 1;
                    self.cluster.refresh_soon();
                }
                Some(node) => {
                    let left = Duration::from_millis(deadline.saturating_sub(clock.now()).max(1));
                    match call(node.clone(), left).await {
                        Ok(answer) => return Ok(answer),
                        Err(error) if error.code.next() == Next::GiveUp => {
                            return Err(attempts.final_error(refused(what, node.address(), error)));
                        }
                        Err(error) => {
                            attempts.failed(&error, &node);
                            self.cluster.follow(topic, partition, error.hint.as_deref());
                        }
                    }
                }
            }
            match self.cluster.config().backoff.next(attempts.count, clock.now(), last_start, &mut dice) {
                Retry::At(at) => tokio::time::sleep_until(clock.instant(at)).await,
                Retry::Stop => return Err(attempts.give_up(what, clock.now() - start)),
            }
        }
    }
}

/// Chooses the node and the time of the next attempt. It is not generic over the request, so it is compiled only once.
struct RetryLoop<'a> {
    admin: &'a Admin,
    what: &'static str,
    attempts: &'a mut Attempts,
    start: Millis,
    dice: Dice,
    /// The node that the last refusal named.
    hinted: Option<Endpoint>,
    nodes: std::vec::IntoIter<Node>,
}

impl<'a> RetryLoop<'a> {
    fn new(admin: &'a Admin, what: &'static str, attempts: &'a mut Attempts) -> Self {
        let (start, nodes) = (admin.cluster.clock().now(), admin.cluster.candidates().into_iter());
        Self { admin, what, attempts, start, dice: Dice::new(random()), hinted: None, nodes }
    }

    /// The next node to ask, and the time that is left.
    fn next_node(&mut self) -> Result<(Node, Duration), Error> {
        let cluster = &self.admin.cluster;
        let named = self.hinted.take().and_then(|address| cluster.nodes().node(&address).ok());
        let node = match named.or_else(|| self.nodes.next()) {
            Some(node) => node,
            None => {
                self.nodes = cluster.candidates().into_iter();
                self.nodes.next().ok_or_else(|| cluster.no_candidates_error(self.what))?
            }
        };
        let deadline = self.start + self.admin.timeout_ms;
        Ok((node, Duration::from_millis(deadline.saturating_sub(cluster.clock().now()).max(1))))
    }

    /// Returns when to retry after a failure, or the error with which the call ends.
    fn failed(&mut self, node: &Node, error: ApiError) -> Result<Instant, Error> {
        let (cluster, clock) = (&self.admin.cluster, self.admin.cluster.clock());
        cluster.record_outcome(node.endpoint(), Some(&error));
        self.attempts.failed(&error, node);
        if error.code.next() == Next::GiveUp {
            return Err(refused(self.what, node.address(), error));
        }
        if cluster.routes().has_home() {
            // Only its brokers are asked, and their addresses may have changed.
            cluster.refresh_soon();
        }
        let waited = clock.now() - self.start;
        if self.attempts.once && self.attempts.maybe_done {
            return Err(self.attempts.give_up(self.what, waited));
        }
        self.hinted = hint(&error, node.endpoint());
        // An attempt without enough time would replace a definite outcome by an unknown one.
        let whole = self.admin.timeout_ms;
        let last_start = self.start + whole.saturating_sub(limits::ADMIN_LEAST_ATTEMPT_MS).max(whole / 2);
        match cluster.config().backoff.next(self.attempts.count, clock.now(), last_start, &mut self.dice) {
            Retry::At(at) => Ok(clock.instant(at)),
            Retry::Stop => Err(self.attempts.give_up(self.what, waited)),
        }
    }
}

/// The attempts of one call so far.
#[derive(Debug, Default)]
pub(super) struct Attempts {
    count: u32,
    reached: bool,
    /// An attempt may have taken effect.
    pub(super) maybe_done: bool,
    /// Stop after an attempt that may have taken effect.
    once: bool,
    asked: Vec<String>,
    last: String,
    /// The last failure that a node gave a reason for. The deadline often cuts the last attempt short, which explains nothing.
    refusal: Option<String>,
}

impl Attempts {
    /// For a command that must not be done twice.
    pub(super) fn once() -> Self {
        Self { once: true, ..Self::default() }
    }

    /// The error of the whole call. If a retry was refused, an earlier attempt may have carried out the command and so caused the
    /// refusal. The outcome is then unknown.
    pub(super) fn final_error(&self, error: Error) -> Error {
        let Error::Refused { request, node, error: refusal } = error else { return error };
        if !self.maybe_done || Effect::of(refusal.code) == Effect::Unknown {
            return Error::Refused { request, node, error: refusal };
        }
        let message = format!("an earlier attempt may have taken effect; the repeat was refused: {refusal}");
        let error = Box::new(ApiError { code: ErrorCode::OutcomeUnknown, message, ..*refusal });
        Error::Refused { request, node, error }
    }

    fn failed(&mut self, error: &ApiError, node: &Node) {
        self.count += 1;
        self.reached |= error.code != ErrorCode::NotReachable;
        self.maybe_done |= Effect::of(error.code) == Effect::Unknown;
        self.last = format!("{}: {error}", node.address());
        if !matches!(error.code, ErrorCode::Timeout | ErrorCode::NotReachable) {
            self.refusal = Some(self.last.clone());
        } else if let Some(refusal) = &self.refusal {
            self.last = format!("{}; an earlier attempt: {refusal}", self.last);
        }
        if !self.asked.contains(&node.address()) {
            self.asked.push(node.address());
        }
    }

    fn give_up(&self, request: &'static str, waited_ms: u64) -> Error {
        if self.reached {
            let effect = if self.maybe_done { Effect::Unknown } else { Effect::NotWritten };
            return Error::Timeout { request, waited_ms, effect, last: self.last.clone() };
        }
        Error::Unreachable { asked: self.asked.join(","), waited_ms, cause: self.last.clone() }
    }
}

/// The node that a refusal names, unless it is the one that refused.
fn hint(error: &ApiError, from: &Endpoint) -> Option<Endpoint> {
    let hint = error.hint.as_deref().filter(|h| !h.host.is_empty())?;
    let address = Endpoint { host: hint.host.clone(), port: hint.port };
    (address != *from).then_some(address)
}

pub(super) fn refused(request: &'static str, node: String, error: ApiError) -> Error {
    if error.code == ErrorCode::NotReachable {
        return Error::Unreachable { asked: node, waited_ms: 0, cause: error.message };
    }
    Error::Refused { request, node, error: Box::new(error) }
}
