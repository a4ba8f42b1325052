//! What a broker does for links: it hosts their coordinator and runs its jobs, and passes on what operators and the other cluster ask.
//! `orders` does what the coordinator asks of a broker, and `copying` what the mirror's planner asks.
//!
//! Never: decides anything about a link. Invariant: every call has one outcome, within a bounded time.

mod commits;
mod copying;
mod inquiries;
mod orders;
mod reports;

pub(crate) use copying::{CopyRequest, CopyResponse};

use super::Process;
use super::coordinators::{Coordinator, Coordinators, Whose, partition_of_name};
use crate::linked::outside::{LinkMessage, LinkOut, LinkOutcome, LinkRequest, LinkResponse, Return};
use crate::wire::{Asks, Caller};
use broker_coordinators::link_gates::with_permits;
use broker_links::decider::LinkDecider;
use copying::Copying;
use links::catalog::Reader;
use links::{Done, Gate, Job, JobId, inspect};
use orders::Orders;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::admin::v1::ChangeLinkRequest;
use protocol::rpc::pb::link::v1::{InspectRequest, PeerRequest, PeerResponse, peer_request, peer_response};
use protocol::rpc::pb::links::v1::{BrokerRequest, CoordinatorRequest, CoordinatorResponse, PeerSync};
use protocol::rpc::pb::links::v1::{coordinator_request, coordinator_response};
use std::collections::BTreeMap;

/// The name that the brokers of each cluster have for the other one.
pub(crate) const PEER: &str = "other";

/// How long a broker waits for the response to a call.
const PATIENCE_MS: Millis = broker_links::limits::BROKER_PATIENCE_MS;
/// The same for a request that it has passed on to the coordinator.
const COORDINATOR_PATIENCE_MS: Millis = broker_links::limits::COORDINATOR_PATIENCE_MS;
/// The pause before it looks for the coordinator again.
const RETRY_MS: Millis = 4 * broker_links::limits::COORDINATOR_RETRY_MS;

/// Why a broker has made a call.
#[derive(Debug)]
enum Purpose {
    /// For a job of a coordinator, which has ended its jobs this many times before.
    Job(Whose, u64, JobKind, JobId),
    /// It has passed a request on to the coordinator.
    Forward(Forward),
    /// It waits before it does so again.
    Retry(Forward),
    Copy(broker_mirror::planner::JobId),
}

#[derive(Debug)]
enum JobKind {
    Peer,
    Broker,
    Command,
    FindPeer(String),
}

#[derive(Debug)]
struct Forward {
    from: Return,
    request: CoordinatorRequest,
    /// Until when the coordinator is looked for.
    until: Millis,
}

#[derive(Debug, Default)]
pub(crate) struct LinkShell {
    pub(super) coordinators: Coordinators<LinkDecider>,
    gate: Gate,
    /// Calls without a response, and until when each is waited for.
    calls: BTreeMap<u64, (Purpose, Millis)>,
    /// Who waits for the answers of the coordinator here.
    asked: BTreeMap<u64, Return>,
    last_number: u64,
    orders: Orders,
    copying: Copying,
    commits: commits::Commits,
    inquiries: inquiries::Inquiries,
    pub(crate) reporting: reports::Reporting,
    /// What the broker says about its disk.
    pub(crate) is_short_of_room: bool,
    /// As the link's plan says.
    pub(crate) spares_mirror: bool,
    pub(crate) serves_large_fetches: bool,
    pub(crate) takes_throttle_grants: bool,
    /// The bytes of records that its fetches have brought.
    pub(crate) fetched_bytes: u64,
    /// The same when it last sent a fetch that a throttle has to allow.
    pub(crate) allowed_bytes: u64,
    /// To be sent in this turn.
    pub(crate) out: Vec<LinkOut>,
}

impl LinkShell {
    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Notes a call, and returns its number.
    fn expect(&mut self, purpose: Purpose, until: Millis) -> u64 {
        let number = self.number();
        self.calls.insert(number, (purpose, until));
        number
    }

    fn respond(&mut self, to: Return, outcome: LinkOutcome) {
        self.out.push(LinkOut::Respond(to, outcome));
    }
}

impl Coordinator for LinkDecider {
    /// How often the coordinator has ended its jobs.
    type Jobs = u64;

    fn of(process: &mut Process) -> &mut Coordinators<Self> {
        &mut process.links.coordinators
    }

    fn settings(image: &MetadataImage) -> MetadataImage {
        image.clone()
    }

    fn jobs(_: LeaderEpoch) -> u64 {
        0
    }

    fn begin_job(process: &mut Process, whose: Whose, job: Job, now: Millis) -> Option<Done> {
        let (ended, coordinator_epoch) = (process.hosted::<Self>(whose.at, whose.number)?.jobs, whose.epoch.0);
        let (until, from) = (process.now(now).at + PATIENCE_MS, inspect::identity(process.image()));
        let mut expect = |kind, id| process.links.expect(Purpose::Job(whose, ended, kind, id), until);
        let out = match job {
            Job::AskPeer { id, peer, .. } if peer != PEER => {
                return Some(Done::Peer(id, Err(ApiError::bad(ErrorCode::UnknownPeer, "peer", peer, PEER))));
            }
            Job::AskPeer { id, request, .. } => {
                LinkOut::CallPeer(expect(JobKind::Peer, id), None, LinkRequest::Peer(request))
            }
            Job::AskBroker { id, to, request } => {
                let request = LinkRequest::Broker(BrokerRequest { coordinator_epoch, ..request });
                LinkOut::Call(expect(JobKind::Broker, id), to, request)
            }
            Job::Command { id, request } => {
                LinkOut::Change(expect(JobKind::Command, id), ChangeLinkRequest { coordinator_epoch, ..request })
            }
            Job::FindPeer { id, cluster } => {
                let request = peer_request::Request::Inspect(InspectRequest { from: Some(from), ..Default::default() });
                let request = LinkRequest::Peer(PeerRequest { request: Some(request) });
                LinkOut::CallPeer(expect(JobKind::FindPeer(cluster), id), None, request)
            }
        };
        process.links.out.push(out);
        None
    }

    fn end_jobs(ended: &mut u64) {
        *ended += 1;
    }

    fn first_batch() -> Option<bytes::Bytes> {
        None
    }
}

/// The client in whose name a broker asks its own coordinators.
pub(super) fn own_client() -> groups::Client {
    groups::Client {
        id: String::new(),
        host: String::new(),
        viewer: groups::Viewer::default(),
        sequence: 0,
        connection: None,
        version: 0,
    }
}

fn peer_response(response: peer_response::Response) -> LinkResponse {
    LinkResponse::Peer(PeerResponse { response: Some(response) })
}

fn job_done(kind: JobKind, id: JobId, outcome: LinkOutcome) -> Done {
    let error = |outcome: LinkOutcome| outcome.expect_err("a response is of the kind of its request");
    match (kind, outcome) {
        (JobKind::Peer, Ok(LinkResponse::Peer(response))) => Done::Peer(id, Ok(response)),
        // A broker says the same about every peer that it cannot reach.
        (JobKind::Peer, Err(error)) if error.code == ErrorCode::Timeout => {
            Done::Peer(id, Err(ApiError::new(ErrorCode::PeerUnreachable, error.message)))
        }
        (JobKind::Peer, outcome) => Done::Peer(id, Err(error(outcome))),
        (JobKind::Broker, Ok(LinkResponse::Broker(response))) => Done::Broker(id, Ok(response)),
        (JobKind::Broker, outcome) => Done::Broker(id, Err(error(outcome))),
        (JobKind::Command, Ok(LinkResponse::Changed(response))) => Done::Command(id, Ok(response)),
        (JobKind::Command, outcome) => Done::Command(id, Err(error(outcome))),
        (JobKind::FindPeer(cluster), outcome) => {
            let Ok(LinkResponse::Peer(PeerResponse { response: Some(peer_response::Response::Inspect(found)) })) =
                outcome
            else {
                return Done::PeerFound(id, None);
            };
            Done::PeerFound(id, found.identity.filter(|found| found.cluster_id == cluster).map(|_| PEER.to_owned()))
        }
    }
}

impl Process {
    /// The first producer id of this process, if its cluster is one of two.
    pub(super) fn first_prefixed_id(&self) -> Option<i64> {
        self.image().cluster.first_producer_id(self.epoch().filter(|_| self.setup.is_linked)?)
    }

    /// An id for an idempotent producer, and what it would be without the cluster's prefix.
    pub(crate) fn prefixed_producer_id(&mut self) -> Option<(i64, i64)> {
        let (first, epoch, counter) = (self.first_prefixed_id()?, self.epoch()?, self.given_ids);
        self.given_ids += 1;
        Some((first + counter, (i64::try_from(epoch.0).ok()? << 32) + counter))
    }

    pub(super) fn with_permits(&self, request: transactions::Request) -> transactions::Request {
        with_permits(self.image(), request, |link| self.links.gate.permits(link))
    }

    /// Whether a deletion of records is refused because the mirror lacks them.
    pub(super) fn waits_for_mirror(&self, at: TopicPartition, before: Option<u64>) -> bool {
        let link = self.image().links.of_topic(at.topic).filter(|link| self.links.spares_mirror && link.holds_back);
        self.core.partition(at).zip(link).is_some_and(|(it, link)| it.expect_mirrored(link, before).is_err())
    }

    /// When the work for links wants its next turn, on this node's clock.
    pub(super) fn links_due(&self) -> Millis {
        let calls = self.links.calls.values().map(|(_, until)| *until);
        calls.chain(self.links.orders.due()).chain(self.links.copying.due()).min().unwrap_or(Millis::MAX)
    }

    pub(super) fn take_for_link(&mut self, message: LinkMessage, now: Millis) {
        match message {
            LinkMessage::Response(number, Ok(LinkResponse::Fates(fates))) => {
                self.links.inquiries.answered(number, fates)
            }
            LinkMessage::Request(from, LinkRequest::Inquire(at, epoch, all)) => {
                self.answer_inquiry(from, (at, epoch), all, now)
            }
            LinkMessage::Response(number, outcome) => self.link_call_ended(number, outcome, now),
            LinkMessage::Request(from, LinkRequest::Broker(order)) => {
                self.links.orders.take(from, order, self.now(now).at)
            }
            LinkMessage::Request(from, LinkRequest::Copy(request)) => self.serve_copy(from, request, now),
            LinkMessage::Request(from, LinkRequest::Command(request)) => self.begin_forward(from, request, now),
            LinkMessage::Request(from, LinkRequest::Peer(request)) => self.answer_peer(from, request, now),
            LinkMessage::Request(from, LinkRequest::Coordinator(request)) => {
                let Some(at) = partition_of_name(self.image(), LINKS_TOPIC, "") else {
                    return self.links.respond(from, Err(not_coordinator()));
                };
                let caller = Caller { asks: Asks::Link, call: self.links.number(), taken_at: now };
                self.links.asked.insert(caller.call, from);
                self.ask_partition::<LinkDecider>(caller, at, &own_client(), request, now);
            }
        }
    }

    /// Does what is due before the coordinators have their turn.
    pub(super) fn run_links(&mut self, now: Millis) {
        if !self.setup.is_linked {
            return;
        }
        let local = self.now(now).at;
        let late = self.links.calls.iter().filter(|(_, (_, until))| *until <= local);
        for number in late.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.link_call_ended(number, Err(ApiError::new(ErrorCode::Timeout, "no answer")), now);
        }
        self.run_orders(now);
        self.run_planner(now);
        self.ask_for_report(now);
    }

    /// Passes on what the coordinators and the partitions have come to in this turn.
    pub(super) fn take_answers_for_links(&mut self, now: Millis) {
        if !self.setup.is_linked {
            return;
        }
        for (caller, answer) in std::mem::take(&mut self.links.coordinators.answers) {
            let outcome = answer.unwrap_or_else(|_| Err(not_coordinator())).map(LinkResponse::Coordinator);
            if let Some(to) = self.links.asked.remove(&caller.call) {
                self.links.respond(to, outcome);
            } else if caller.call == self.links.reporting.call {
                self.links.reporting.answered(outcome);
            }
        }
        self.take_answers_for_orders();
        self.answer_polls(now);
    }

    fn link_call_ended(&mut self, number: u64, outcome: LinkOutcome, now: Millis) {
        match self.links.calls.remove(&number).map(|(purpose, _)| purpose) {
            Some(Purpose::Job(whose, ended, kind, id)) => {
                let time = self.coordinators_time(now);
                if let Some(hosted) = self.hosted::<LinkDecider>(whose.at, whose.number).filter(|h| h.jobs == ended) {
                    hosted.core.done(job_done(kind, id, outcome), time);
                }
            }
            Some(Purpose::Forward(forward)) => self.forwarded(forward, outcome, now),
            Some(Purpose::Retry(forward)) => self.forward(forward, now),
            Some(Purpose::Copy(id)) => self.copy_call_ended(id, outcome, now),
            None => {}
        }
    }

    fn answer_peer(&mut self, from: Return, request: PeerRequest, now: Millis) {
        match request.request.expect("a simulated peer always asks something") {
            peer_request::Request::Inspect(request) => {
                let answer = inspect::answer(self.image(), &request, &Reader { is_encrypted: true, login: "" });
                self.links.respond(from, answer.map(peer_response::Response::Inspect).map(peer_response));
            }
            peer_request::Request::Sync(request) => {
                let sync = PeerSync { request: Some(request), is_encrypted: true, login: String::new() };
                let request = CoordinatorRequest { request: Some(coordinator_request::Request::Sync(sync)) };
                self.begin_forward(from, request, now);
            }
        }
    }

    fn begin_forward(&mut self, from: Return, request: CoordinatorRequest, now: Millis) {
        let until = self.now(now).at + broker_links::limits::COORDINATOR_SEARCH_MS;
        self.forward(Forward { from, request, until }, now);
    }

    fn forward(&mut self, forward: Forward, now: Millis) {
        let Some(to) = self.coordinator_of(LINKS_TOPIC, "") else {
            return self.forwarded(forward, Err(not_coordinator()), now);
        };
        let (request, until) = (forward.request.clone(), self.now(now).at + COORDINATOR_PATIENCE_MS);
        let number = self.links.expect(Purpose::Forward(forward), until);
        self.links.out.push(LinkOut::Call(number, to, LinkRequest::Coordinator(request)));
    }

    fn forwarded(&mut self, forward: Forward, outcome: LinkOutcome, now: Millis) {
        use coordinator_response::Response::Sync;
        let local = self.now(now).at;
        let is_elsewhere = |error: &ApiError| matches!(error.code, ErrorCode::NotCoordinator | ErrorCode::NotReachable);
        match outcome {
            Err(error) if is_elsewhere(&error) && local < forward.until => {
                self.links.expect(Purpose::Retry(forward), local + RETRY_MS);
            }
            Ok(LinkResponse::Coordinator(CoordinatorResponse { response: Some(Sync(response)) })) => {
                self.links.respond(forward.from, Ok(peer_response(peer_response::Response::Sync(response))));
            }
            outcome => self.links.respond(forward.from, outcome),
        }
    }
}

fn not_coordinator() -> ApiError {
    ApiError::new(ErrorCode::NotCoordinator, "this broker does not coordinate links at the moment")
}
