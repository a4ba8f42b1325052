//! Finds out which controllers and brokers answer this broker, and which brokers still have a lease.
//!
//! One task asks all of them at once: on request, and regularly while this broker has no lease. Requests that arrive
//! together share one survey, so callers cannot multiply the load. The result serves diagnosis, and tells when clients are better
//! off elsewhere. Nothing that keeps records safe depends on it.

use futures_util::future::join_all;
use parking_lot::Mutex;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::brokers::Broker;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::{self, from_status};
use protocol::rpc::pb::admin::v1::{DescribeQuorumRequest, DescribeQuorumResponse};
use protocol::rpc::pb::diagnosis::v1::{Contact, InspectedController, PingRequest, PingResponse};
use protocol::timers::Timers;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tonic::{Response, Status};
use transport::channel::{Channel, Traffic, admin_client, diagnosis_client};
use transport::tls::ExpectedPeer;

use crate::limits::{SURVEY_ANSWER_MS, SURVEY_INTERVAL_MS};
use broker_membership::handles::Handles;
use broker_replica::lease::{Guard, Lease, Now};

/// Who answered this broker at one time.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Survey {
    /// When it began, in ms of the boot-time clock.
    pub at: Millis,
    /// The best answer of a controller, or the last one if none has answered this time.
    pub quorum: Option<DescribeQuorumResponse>,
    /// Whether a controller has answered that leads a majority.
    pub has_active_controller: bool,
    pub controllers: Vec<InspectedController>,
    /// The other brokers that are not fenced. Older builds answer, but say nothing about their lease.
    pub brokers: BTreeMap<BrokerId, (Contact, Option<PingResponse>)>,
    /// How long the controllers may take to replace their leader.
    pub election_ms: Millis,
}

impl Survey {
    /// Another broker that was found to have a lease after this one's had expired. The cluster then goes on without this one.
    pub fn leased_peer(&self, now: Now) -> Option<BrokerId> {
        let leased = self.brokers.iter().find(|(_, (_, lease))| lease.is_some_and(|lease| lease.has_lease));
        leased.map(|(id, _)| *id).filter(|_| self.at >= now.lease.valid_until)
    }
}

/// Gives access to surveys. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Scout(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    wanted: Notify,
    latest: watch::Sender<Arc<Survey>>,
    /// The image does not name the controllers, and when all are gone there is nobody to ask.
    quorum: Mutex<Option<DescribeQuorumResponse>>,
}

/// A broker's lease, as it tells others.
pub fn lease_state(now: Now) -> PingResponse {
    let serves_for_ms = now.lease.grace_until.max(now.lease.valid_until).saturating_sub(now.at);
    PingResponse { has_lease: now.permits(Guard::Lease), serves_for_ms }
}

impl Scout {
    /// Keeps a controller's description of the quorum for the time when none answers.
    pub fn remember(&self, quorum: &DescribeQuorumResponse) {
        if !quorum.voters.is_empty() {
            *self.0.quorum.lock() = Some(quorum.clone());
        }
    }

    /// The last survey, however old it is.
    pub fn latest(&self) -> Arc<Survey> {
        Arc::clone(&self.0.latest.borrow())
    }

    /// Waits for the survey that is under way, or else for a new one.
    pub async fn survey(&self) -> Arc<Survey> {
        let mut next = self.0.latest.subscribe();
        self.0.wanted.notify_one();
        next.changed().await.expect("this handle keeps the sender");
        self.latest()
    }

    /// Makes surveys until the broker stops.
    pub async fn run(self, me: BrokerId, handles: Handles, timers: Timers) {
        let mut asker = Asker { handles, channels: BTreeMap::new() };
        let stop = asker.handles.stop.clone();
        let surveys = async {
            loop {
                let pause = Duration::from_millis(SURVEY_INTERVAL_MS);
                let is_wanted = timeout(pause, self.0.wanted.notified()).await.is_ok();
                if is_wanted || has_lost_lease(asker.handles.lease.now(), timers) {
                    let survey = self.ask_all(&mut asker, me, timers).await;
                    self.0.latest.send_replace(Arc::new(survey));
                } else {
                    asker.channels.clear();
                }
            }
        };
        stop.run_until_cancelled(surveys).await;
    }

    async fn ask_all(&self, asker: &mut Asker, me: BrokerId, timers: Timers) -> Survey {
        let (at, image) = (asker.handles.lease.now().at, asker.handles.images.load());
        let known = self.0.quorum.lock().clone();
        let addresses: BTreeSet<_> =
            asker.handles.controllers.all().into_iter().chain(voters(known.as_ref())).collect();
        let others = image.brokers.iter().filter(|broker| broker.id != me && !broker.is_fenced());
        let pings = join_all(others.map(|broker| asker.ping(broker)));
        let (brokers, mut answers) = tokio::join!(pings, asker.describe_quorum(addresses));
        let best = answers.values().flatten().filter(|quorum| !quorum.voters.is_empty());
        let best = best.max_by_key(|quorum| (is_active(quorum, timers), quorum.term, quorum.committed_index)).cloned();
        // Voters may listen at other addresses than those in this broker's configuration.
        let unasked = voters(best.as_ref()).filter(|address| !answers.contains_key(address)).collect();
        answers.extend(asker.describe_quorum(unasked).await);
        best.iter().for_each(|quorum| self.remember(quorum));
        let has_active_controller = answers.values().flatten().any(|quorum| is_active(quorum, timers));
        let quorum = best.or(known);
        let (controllers, brokers) = (controllers(quorum.as_ref(), &answers), brokers.into_iter().collect());
        Survey { at, quorum, has_active_controller, controllers, brokers, election_ms: timers.session_timeout_ms }
    }
}

/// A lease lapses during every election of the controllers, which does not count. Nor does a broker that has just started, or
/// has heard from a controller that it is fenced.
fn has_lost_lease(now: Now, timers: Timers) -> bool {
    now.lease != Lease::NONE && now.at.saturating_sub(now.lease.valid_until) > timers.election_max_ms
}

type QuorumAnswers = BTreeMap<Endpoint, Result<DescribeQuorumResponse, ApiError>>;

/// Sends the questions. It keeps its connections only while surveys follow one another.
struct Asker {
    handles: Handles,
    channels: BTreeMap<Endpoint, Channel>,
}

impl Asker {
    fn channel(&mut self, address: &Endpoint, peer: ExpectedPeer) -> Result<Channel, ApiError> {
        if let Some(channel) = self.channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = self.handles.controllers.dialer.lazy(address, peer, Traffic::Control)?;
        self.channels.insert(address.clone(), channel.clone());
        Ok(channel)
    }

    fn ping(&mut self, broker: &Broker) -> impl Future<Output = (BrokerId, (Contact, Option<PingResponse>))> + use<> {
        let (id, channel) = (broker.id, self.channel(&broker.internal, ExpectedPeer::Broker(broker.id)));
        async move {
            let answer = ask(channel, |channel| async move { diagnosis_client(channel).ping(PingRequest {}).await });
            let answer = answer.await;
            (id, (answer.as_ref().map_or_else(contact_of, |_| Contact::Answers), answer.ok()))
        }
    }

    async fn describe_quorum(&mut self, addresses: BTreeSet<Endpoint>) -> QuorumAnswers {
        let one = |address: Endpoint| {
            let channel = self.channel(&address, ExpectedPeer::AnyController);
            let call = |channel| async move { admin_client(channel).describe_quorum(DescribeQuorumRequest {}).await };
            async move { (address, ask(channel, call).await) }
        };
        let questions: Vec<_> = addresses.into_iter().map(one).collect();
        join_all(questions).await.into_iter().collect()
    }
}

async fn ask<T, F: Future<Output = Result<Response<T>, Status>>>(
    channel: Result<Channel, ApiError>,
    call: impl FnOnce(Channel) -> F,
) -> Result<T, ApiError> {
    let call = call(channel?);
    match timeout(Duration::from_millis(SURVEY_ANSWER_MS), call).await {
        Ok(answer) => answer.map(Response::into_inner).map_err(|status| from_status(&status)),
        Err(_) => Err(ApiError::new(ErrorCode::Timeout, "no answer")),
    }
}

fn contact_of(error: &ApiError) -> Contact {
    match error.code {
        // The gRPC library passes on only the text of the operating system's error.
        ErrorCode::NotReachable if error.message.to_lowercase().contains("connection refused") => Contact::Refused,
        ErrorCode::NotReachable | ErrorCode::Timeout | ErrorCode::Internal => Contact::Silent,
        // A refusal is an answer, too. Older brokers refuse because they do not know the method.
        _ => Contact::Answers,
    }
}

fn is_active(quorum: &DescribeQuorumResponse, timers: Timers) -> bool {
    quorum.answered_by_leader && u64::try_from(quorum.last_quorum_ack_ms).is_ok_and(|ms| ms <= timers.election_max_ms)
}

fn voters(quorum: Option<&DescribeQuorumResponse>) -> impl Iterator<Item = Endpoint> {
    let voters = quorum.into_iter().flat_map(|quorum| &quorum.voters);
    voters.filter_map(|voter| convert::endpoint("endpoint", voter.endpoint.clone()).ok())
}

/// The voters with what came of asking them, or all addresses that were asked if the voters are not known.
fn controllers(quorum: Option<&DescribeQuorumResponse>, answers: &QuorumAnswers) -> Vec<InspectedController> {
    let at = |address: &Endpoint| {
        let contact = match answers.get(address) {
            Some(Ok(answer)) if answer.voters.is_empty() => Contact::Empty,
            Some(Ok(_)) => Contact::Answers,
            Some(Err(error)) => contact_of(error),
            None => Contact::Silent,
        };
        let answer = answers.get(address).and_then(|answer| answer.as_ref().ok());
        let sealed_for = answer.map(|answer| answer.sealed_for.clone()).unwrap_or_default();
        InspectedController {
            endpoint: Some(address.into()),
            contact: contact.into(),
            sealed_for,
            ..Default::default()
        }
    };
    let Some(quorum) = quorum else { return answers.keys().map(at).collect() };
    let voters = quorum.voters.iter().filter_map(|voter| {
        let address = convert::endpoint("endpoint", voter.endpoint.clone()).ok()?;
        Some(InspectedController { id: voter.id, locality: voter.locality.clone(), ..at(&address) })
    });
    voters.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::rpc::pb::admin::v1::VoterDescription;
    use transport::channel::Dialer;

    #[tokio::test]
    async fn a_closed_port_is_told_from_a_node_that_says_nothing() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = Endpoint { host: "127.0.0.1".into(), port: listener.local_addr().expect("it is bound").port() };
        let contact = async || {
            let channel = Dialer::plain().lazy(&address, ExpectedPeer::Host, Traffic::Control);
            let answer = ask(channel, |channel| async move { diagnosis_client(channel).ping(PingRequest {}).await });
            contact_of(&answer.await.expect_err("nobody serves there"))
        };
        assert_eq!(contact().await, Contact::Silent);
        drop(listener);
        assert_eq!(contact().await, Contact::Refused);
    }

    #[test]
    fn the_seal_of_a_controller_is_passed_on() {
        let sealed = DescribeQuorumResponse { sealed_for: "eu/dc1".into(), ..Default::default() };
        let answers = QuorumAnswers::from([(Endpoint { host: "h".into(), port: 1 }, Ok(sealed))]);
        assert_eq!(controllers(None, &answers)[0].sealed_for, "eu/dc1");
    }

    #[test]
    fn surveys_go_on_after_the_grace_time() {
        let is_due = |at, lease| has_lost_lease(Now { at, lease }, Timers::default());
        let without_grace = Lease { valid_from: 0, valid_until: 1_000, grace_until: 1_000 };
        assert!(is_due(60_000, without_grace));
        assert!(!is_due(1_001, without_grace));
        assert!(!is_due(60_000, Lease::NONE));
    }

    #[test]
    fn a_leader_that_no_majority_answers_is_not_active() {
        let quorum = |answered_by_leader, last_quorum_ack_ms| {
            let quorum = DescribeQuorumResponse { answered_by_leader, last_quorum_ack_ms, ..Default::default() };
            is_active(&quorum, Timers::default())
        };
        assert!(quorum(true, 90));
        assert_eq!([quorum(true, 900), quorum(true, -1), quorum(false, -1)], [false; 3]);
    }

    #[test]
    fn a_voter_that_was_formatted_again_does_not_count_as_answering() {
        let address = |port| Endpoint { host: "h".into(), port };
        let voter =
            |id: u16| VoterDescription { id: id.into(), endpoint: Some((&address(id)).into()), ..Default::default() };
        let quorum = DescribeQuorumResponse { voters: [1, 2, 3].map(voter).into(), ..Default::default() };
        let answers = QuorumAnswers::from([
            (address(1), Ok(quorum.clone())),
            (address(2), Ok(DescribeQuorumResponse::default())),
            (address(3), Err(ApiError::new(ErrorCode::Timeout, "no answer"))),
            (address(9), Ok(quorum.clone())),
        ]);
        let found: Vec<_> = controllers(Some(&quorum), &answers).iter().map(|c| (c.id, c.contact())).collect();
        assert_eq!(found, [(1, Contact::Answers), (2, Contact::Empty), (3, Contact::Silent)]);
        assert_eq!(controllers(None, &answers).len(), 4);
    }
}
