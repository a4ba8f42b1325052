//! Calls to the active controller: finds it, follows hints, retries, and keeps a deadline.
//!
//! Invariant: a call that may have had an effect is repeated only if the caller says that this is harmless. Otherwise
//! the caller gets "outcome unknown".

use parking_lot::Mutex;
use protocol::error::{ApiError, Effect, ErrorCode, Next};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::from_status;
use std::collections::{BTreeMap, HashMap};
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::{Response, Status};
use transport::channel::{Dialer, Traffic};
use transport::commands::Calls;
use transport::tls::ExpectedPeer;

use crate::history::History;
use crate::limits;
use broker_engine::backoff::jittered;

/// Whether a call whose outcome is unknown may be sent again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repeat {
    /// The command is idempotent or a compare-and-set.
    Harmless,
    /// Only a definite refusal may be followed by another attempt.
    OnlyIfRefused,
}

#[derive(Debug, Clone, Copy)]
pub struct CallOptions {
    pub(crate) repeat: Repeat,
    pub deadline: Duration,
    /// Only the active controller answers this call, so an answer shows who it is.
    pub(crate) answer_shows_active: bool,
}

impl CallOptions {
    /// A command that only the active controller takes.
    pub fn command(repeat: Repeat, deadline: Duration) -> Self {
        Self { repeat, deadline, answer_shows_active: true }
    }

    /// A question that standbys may answer too.
    pub fn question(deadline: Duration) -> Self {
        Self { repeat: Repeat::Harmless, deadline, answer_shows_active: false }
    }
}

/// The pauses of a call that is repeated.
struct Pace {
    pause: Duration,
    /// Hints followed one after the other.
    redirects: u32,
}

#[derive(Debug, Default)]
struct Known {
    /// The configured ones, and then the others in the order in which they were learned.
    endpoints: Vec<Endpoint>,
    configured: usize,
    turn: usize,
    /// A controller that has more than the source of the metadata feed.
    ahead: Option<Endpoint>,
    /// One connection for each runtime: a call over another runtime's connection would wake two more threads.
    calls: BTreeMap<Endpoint, HashMap<runtime::Id, Arc<Calls>>>,
}

/// The controllers that this broker knows, and the one that it believes to be active. Shared, cheap to clone.
#[derive(Debug, Clone)]
pub struct Controllers {
    known: Arc<Mutex<Known>>,
    active: Arc<watch::Sender<Option<Endpoint>>>,
    voters: Arc<watch::Sender<Vec<Endpoint>>>,
    pub dialer: Dialer,
    pub history: History,
}

impl Controllers {
    pub fn new(endpoints: Vec<Endpoint>, dialer: Dialer, history: History) -> Self {
        let known = Arc::new(Mutex::new(Known { configured: endpoints.len(), endpoints, ..Known::default() }));
        let (active, voters) = (Arc::new(watch::Sender::new(None)), Arc::new(watch::Sender::new(Vec::new())));
        Self { known, active, voters, dialer, history }
    }

    pub fn all(&self) -> Vec<Endpoint> {
        self.known.lock().endpoints.clone()
    }

    pub(crate) fn active(&self) -> Option<Endpoint> {
        self.active.borrow().clone()
    }

    /// Waits until another controller than this one is believed to be active.
    pub(crate) async fn active_other_than(&self, endpoint: &Endpoint) -> Endpoint {
        let mut active = self.active.subscribe();
        loop {
            if let Some(other) = active.borrow_and_update().clone().filter(|active| active != endpoint) {
                return other;
            }
            // This cannot fail, because `self` has the sender.
            _ = active.changed().await;
        }
    }

    pub(crate) fn set_active(&self, endpoint: &Endpoint) {
        self.active.send_if_modified(|active| active.replace(endpoint.clone()).as_ref() != Some(endpoint));
    }

    pub(crate) fn set_ahead(&self, endpoint: Option<Endpoint>) {
        self.known.lock().ahead = endpoint;
    }

    /// The controller that the metadata feed should try next, once.
    pub(crate) fn take_ahead(&self) -> Option<Endpoint> {
        self.known.lock().ahead.take()
    }

    /// Adds a controller learned from a hint or a membership change. At the limit, it replaces the one that was learned first, among
    /// those that neither vote nor are active.
    pub fn learn(&self, endpoint: Endpoint) {
        let (active, voters) = (self.active(), self.voters.borrow().clone());
        let mut known = self.known.lock();
        if known.endpoints.contains(&endpoint) {
            return;
        }
        if known.endpoints.len() >= limits::CONTROLLERS_MAX {
            let is_unused = |it: &Endpoint| !voters.contains(it) && active.as_ref() != Some(it);
            let oldest = (known.configured..known.endpoints.len()).find(|at| is_unused(&known.endpoints[*at]));
            let Some(oldest) = oldest else { return };
            let forgotten = known.endpoints.remove(oldest);
            known.calls.remove(&forgotten);
        }
        known.endpoints.push(endpoint);
    }

    pub fn set_voters(&self, voters: Vec<Endpoint>) {
        self.voters.send_replace(voters);
    }

    /// The voters as last listed; empty until then.
    pub(crate) fn voters(&self) -> watch::Receiver<Vec<Endpoint>> {
        self.voters.subscribe()
    }

    /// Whether a voter is known to listen there. The same controller may be configured under other names.
    pub(crate) fn is_voter(&self, endpoint: &Endpoint) -> bool {
        self.voters.borrow().contains(endpoint)
    }

    /// The controller to ask: the active one, else the next in turn.
    fn candidate(&self) -> Option<Endpoint> {
        if let Some(active) = self.active() {
            return Some(active);
        }
        let mut known = self.known.lock();
        known.turn = known.turn.wrapping_add(1);
        let at = known.turn % known.endpoints.len().max(1);
        known.endpoints.get(at).cloned()
    }

    /// Handles a failed call: the controller is no longer considered active, and its connection is dropped if `broken`.
    fn failed(&self, endpoint: &Endpoint, broken: bool) {
        self.active.send_if_modified(|active| active.take_if(|active| active == endpoint).is_some());
        if broken {
            self.known.lock().calls.remove(endpoint);
        }
    }

    async fn calls(&self, endpoint: &Endpoint) -> Result<Arc<Calls>, ApiError> {
        let here = runtime::Handle::current().id();
        if let Some(calls) = self.known.lock().calls.get(endpoint).and_then(|calls| calls.get(&here)) {
            return Ok(Arc::clone(calls));
        }
        let channel = self.dialer.connect(endpoint, ExpectedPeer::AnyController, Traffic::Control).await?;
        let calls = Arc::new(Calls::new(channel));
        self.known.lock().calls.entry(endpoint.clone()).or_default().insert(here, Arc::clone(&calls));
        Ok(calls)
    }

    /// Calls the active controller until it answers, refuses for good, or the deadline passes. `OutcomeUnknown`: the
    /// call may have had an effect and may not be repeated.
    pub async fn call<T, F, Fut>(&self, options: CallOptions, operation: F) -> Result<T, ApiError>
    where
        F: Fn(Arc<Calls>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let end = Instant::now() + options.deadline;
        let mut pace = Pace { pause: Duration::from_millis(broker_engine::limits::RETRY_PAUSE_MS_MIN), redirects: 0 };
        loop {
            let Some(endpoint) = self.candidate() else {
                return Err(ApiError::new(ErrorCode::NotReachable, "no controller is configured"));
            };
            let error = match self.attempt(&endpoint, end, options.repeat, &operation).await {
                Ok(answer) => {
                    if options.answer_shows_active {
                        self.set_active(&endpoint);
                    }
                    return Ok(answer);
                }
                Err(error) => error,
            };
            let redirected = self.judge(&endpoint, &error, options.repeat)?;
            if Instant::now() + pace.pause >= end {
                return Err(error);
            }
            self.wait(&mut pace, redirected).await;
        }
    }

    /// Waits before the next attempt. Separate from [`Self::call`], so that it is compiled once and not for each kind
    /// of call.
    async fn wait(&self, pace: &mut Pace, redirected: bool) {
        pace.redirects = if redirected { pace.redirects + 1 } else { 0 };
        match pace.redirects {
            0 => self.pause(jittered(pace.pause)).await,
            // Follow the first hint at once. Later ones wait, because two controllers may each name the other as
            // active.
            1 => return,
            // While hints go round in a circle they say nothing about the active controller.
            _ => tokio::time::sleep(jittered(pace.pause)).await,
        }
        pace.pause = (pace.pause * 2).min(Duration::from_millis(broker_engine::limits::RETRY_PAUSE_MS_MAX));
    }

    /// Waits for `pause`, or until a controller becomes known as active, which a heartbeat answer may reveal first.
    async fn pause(&self, pause: Duration) {
        let mut active = self.active.subscribe();
        let known = async {
            active.changed().await.ok();
            active.wait_for(Option::is_some).await.ok();
        };
        tokio::time::timeout(pause, known).await.ok();
    }

    /// Makes one attempt. A call that is safe to repeat is abandoned as soon as another controller is active, since the
    /// one that was asked may be frozen.
    async fn attempt<T, F, Fut>(
        &self,
        endpoint: &Endpoint,
        end: Instant,
        repeat: Repeat,
        operation: &F,
    ) -> Result<T, ApiError>
    where
        F: Fn(Arc<Calls>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let calls = self.calls(endpoint).await?;
        let operation = tokio::time::timeout_at(end, operation(calls));
        let outcome = tokio::select! {
            biased;
            outcome = operation => outcome,
            () = self.another_active(endpoint), if repeat == Repeat::Harmless => {
                let text = format!("{}:{} has not answered, and another controller is active", endpoint.host, endpoint.port);
                return Err(ApiError::new(ErrorCode::Timeout, text));
            }
        };
        match outcome {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.history.judge(from_status(&status))),
            Err(_) => {
                let text = format!("controller {}:{} did not answer in time", endpoint.host, endpoint.port);
                Err(ApiError::new(ErrorCode::Timeout, text))
            }
        }
    }

    async fn another_active(&self, endpoint: &Endpoint) {
        let other = |active: &Option<Endpoint>| active.as_ref().is_some_and(|active| active != endpoint);
        self.active.subscribe().wait_for(other).await.ok();
    }

    /// Decides whether to retry after an error. `Ok` means retry, with true if the peer has named the active
    /// controller. `Err` is the error to give up with.
    fn judge(&self, endpoint: &Endpoint, error: &ApiError, repeat: Repeat) -> Result<bool, ApiError> {
        if error.code.effect() == Effect::Unknown {
            self.failed(endpoint, true);
            return match repeat {
                Repeat::Harmless => Ok(false),
                Repeat::OnlyIfRefused => {
                    let text = format!("the command may have taken effect: {}", error.message);
                    Err(ApiError::new(ErrorCode::OutcomeUnknown, text))
                }
            };
        }
        match (error.code, error.code.next()) {
            (ErrorCode::NotReachable, _) => {
                self.failed(endpoint, true);
                Ok(false)
            }
            (_, Next::FindController) => {
                self.failed(endpoint, false);
                Ok(self.redirect(endpoint, error))
            }
            (ErrorCode::Overloaded, _) => Ok(false),
            _ => Err(error.clone()),
        }
    }

    fn redirect(&self, from: &Endpoint, error: &ApiError) -> bool {
        let Some(hint) = error.hint.as_ref().filter(|h| !h.host.is_empty() && h.port > 0) else { return false };
        let endpoint = Endpoint { host: hint.host.clone(), port: hint.port };
        if endpoint == *from {
            return false;
        }
        self.learn(endpoint.clone());
        self.set_active(&endpoint);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::error::Hint;

    fn endpoint(port: u16) -> Endpoint {
        Endpoint { host: "h".into(), port }
    }

    fn controllers() -> Controllers {
        Controllers::new(vec![endpoint(1), endpoint(2), endpoint(3)], Dialer::plain(), History::default())
    }

    #[test]
    fn the_controller_named_by_a_refusal_is_asked_and_remembered() {
        let controllers = controllers();
        let hint = Hint { node_id: 9, host: "h".into(), port: 9, leader_epoch: None };
        let error = ApiError::new(ErrorCode::NotController, "not me").with_hint(hint);
        assert_eq!(controllers.judge(&endpoint(1), &error, Repeat::OnlyIfRefused), Ok(true));
        assert_eq!(controllers.candidate(), Some(endpoint(9)));
        assert_eq!(controllers.all().len(), 4);
    }

    #[test]
    fn controllers_are_asked_at_the_addresses_that_the_quorum_lists() {
        let controllers = controllers();
        assert!(!controllers.is_voter(&endpoint(1)), "nobody has said who votes");
        controllers.set_voters(vec![endpoint(9)]);
        assert_eq!([1, 9].map(|port| controllers.is_voter(&endpoint(port))), [false, true]);
    }

    #[test]
    fn a_new_controller_takes_the_place_of_a_former_one_at_the_limit() {
        let controllers = controllers();
        controllers.set_voters(vec![endpoint(4)]);
        controllers.set_active(&endpoint(5));
        (4..=100).for_each(|port| controllers.learn(endpoint(port)));
        let ports: Vec<u16> = controllers.all().iter().map(|known| known.port).collect();
        assert_eq!(
            (ports.len(), &ports[..5], ports.last()),
            (limits::CONTROLLERS_MAX, &[1, 2, 3, 4, 5][..], Some(&100))
        );
    }

    /// Two controllers that accept connections and answer nothing themselves.
    async fn listening() -> (Controllers, Vec<Endpoint>, Vec<tokio::net::TcpListener>) {
        let mut listeners = Vec::new();
        for _ in 0..2 {
            listeners.push(tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port"));
        }
        let port = |l: &tokio::net::TcpListener| l.local_addr().expect("it is bound").port();
        let endpoints: Vec<_> =
            listeners.iter().map(|l| Endpoint { host: "127.0.0.1".into(), port: port(l) }).collect();
        (Controllers::new(endpoints.clone(), Dialer::plain(), History::default()), endpoints, listeners)
    }

    #[tokio::test]
    async fn controllers_that_refer_to_each_other_are_asked_with_pauses() {
        let (controllers, endpoints, _listeners) = listening().await;
        let asked = std::sync::atomic::AtomicUsize::new(0);
        let options = CallOptions::command(Repeat::OnlyIfRefused, Duration::from_millis(300));
        let answer = controllers.call(options, |_| {
            let n = asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            let Endpoint { host, port } = endpoints[n % 2].clone();
            let hint = Hint { node_id: 9, host, port, leader_epoch: None };
            let error = ApiError::new(ErrorCode::NotController, "ask the other").with_hint(hint);
            std::future::ready(Err::<Response<()>, _>(Status::from(error)))
        });
        assert_eq!(answer.await.map_err(|e| e.code), Err(ErrorCode::NotController));
        let pauses_at_least = 300 / (broker_engine::limits::RETRY_PAUSE_MS_MIN as usize / 2);
        assert!(asked.into_inner() <= 2 + pauses_at_least);
    }

    #[tokio::test]
    async fn a_harmless_call_moves_on_from_a_frozen_controller_once_another_is_active() {
        let (controllers, endpoints, _listeners) = listening().await;
        controllers.set_active(&endpoints[0]);
        let asked = std::sync::atomic::AtomicUsize::new(0);
        let options = CallOptions::command(Repeat::Harmless, Duration::from_secs(20));
        let answer = controllers.call(options, |_| {
            let first = asked.fetch_add(1, std::sync::atomic::Ordering::Relaxed) == 0;
            if first {
                controllers.set_active(&endpoints[1]);
            }
            async move { if first { std::future::pending().await } else { Ok(Response::new(7)) } }
        });
        assert_eq!(answer.await, Ok(7));
        assert_eq!(controllers.active(), Some(endpoints[1].clone()));
    }

    #[test]
    fn a_hint_to_the_same_controller_is_ignored() {
        let hint = Hint { node_id: 1, host: "h".into(), port: 1, leader_epoch: None };
        let error = ApiError::new(ErrorCode::NotController, "not me").with_hint(hint);
        assert_eq!(controllers().judge(&endpoint(1), &error, Repeat::Harmless), Ok(false));
    }

    #[test]
    fn an_unknown_outcome_is_repeated_only_when_harmless() {
        let error = ApiError::new(ErrorCode::Timeout, "silence");
        assert_eq!(controllers().judge(&endpoint(1), &error, Repeat::Harmless), Ok(false));
        let refused = controllers().judge(&endpoint(1), &error, Repeat::OnlyIfRefused);
        assert_eq!(refused.map_err(|e| e.code), Err(ErrorCode::OutcomeUnknown));
    }

    #[test]
    fn a_final_refusal_is_passed_on_and_the_controller_stays_the_active_one() {
        let controllers = controllers();
        controllers.set_active(&endpoint(2));
        let error = ApiError::new(ErrorCode::VoterNotCaughtUp, "controller 4 did not catch up");
        assert_eq!(controllers.judge(&endpoint(2), &error, Repeat::OnlyIfRefused), Err(error));
        assert_eq!(controllers.active(), Some(endpoint(2)));
    }

    #[test]
    fn without_an_active_controller_all_are_asked_in_turn() {
        let controllers = controllers();
        let mut asked: Vec<_> = (0..3).filter_map(|_| controllers.candidate()).map(|e| e.port).collect();
        asked.sort_unstable();
        assert_eq!(asked, vec![1, 2, 3]);
    }
}
