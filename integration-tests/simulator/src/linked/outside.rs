//! What a cluster with a link exchanges with everything outside of it, and how the calls of links travel within it.
//!
//! A cluster never sees the other one: it leaves its messages here, and `pair` carries them.

use crate::told::Who;
use crate::wire::{Heard, Origin, ToBroker};
use crate::world::{World, uuid};
use controller::decide::command::Reply;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::rpc::commands::AdminOutcome;
use protocol::rpc::pb::admin::v1::{ChangeLinkRequest, ChangeLinkResponse};
use protocol::rpc::pb::cuts::v1::Step;
use protocol::rpc::pb::link::v1::{PeerRequest, PeerResponse};
use protocol::rpc::pb::links::v1::broker_request;
use protocol::rpc::pb::links::v1::{BrokerRequest, BrokerResponse, CoordinatorRequest, CoordinatorResponse};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Debug, Clone)]
pub(crate) enum LinkRequest {
    /// From the coordinator of links.
    Broker(BrokerRequest),
    /// For the coordinator of links, if it is on the broker that gets this.
    Coordinator(CoordinatorRequest),
    /// From the operator, for any broker.
    Command(CoordinatorRequest),
    /// From the other cluster, for any broker.
    Peer(PeerRequest),
    /// From a mirror's fetcher.
    Copy(crate::process::CopyRequest),
    /// For the coordinator of transactions that leads this partition in this epoch. It also occurs without a link.
    Inquire(TopicPartition, LeaderEpoch, Arc<[transactions::Inquiry]>),
}

#[derive(Debug)]
pub(crate) enum LinkResponse {
    Broker(BrokerResponse),
    Coordinator(CoordinatorResponse),
    Peer(PeerResponse),
    Changed(ChangeLinkResponse),
    Copy(crate::process::CopyResponse),
    Fates(Vec<transactions::Fate>),
}

pub(crate) type LinkOutcome = Result<LinkResponse, ApiError>;

/// Who waits for a response, and the number of its call.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Return {
    Broker(Who, u64),
    /// A broker of the other cluster.
    Peer(Who, u64),
    Operator(u64),
}

/// What a broker gets.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it travels in a box")]
pub(crate) enum LinkMessage {
    Request(Return, LinkRequest),
    Response(u64, LinkOutcome),
}

/// What a broker sends. A call has a number, by which its response comes back.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "it is moved once, at the end of the turn")]
pub(crate) enum LinkOut {
    Call(u64, BrokerId, LinkRequest),
    /// To a broker of the other cluster. None: to any.
    CallPeer(u64, Option<BrokerId>, LinkRequest),
    Change(u64, ChangeLinkRequest),
    Respond(Return, LinkOutcome),
}

/// What leaves a cluster.
#[derive(Debug)]
pub(crate) enum Outbound {
    /// The answer to an application's call.
    Application(u64, Heard),
    Operator(u64, LinkOutcome),
    Request {
        from: Who,
        number: u64,
        to: Option<BrokerId>,
        request: LinkRequest,
    },
    Response {
        to: Who,
        number: u64,
        outcome: LinkOutcome,
    },
}

#[derive(Debug, Default)]
pub(crate) struct Outside {
    pub(crate) outbound: Vec<Outbound>,
    /// The calls that applications still wait for. One that gives up closes its connection.
    pub(crate) waited_for: BTreeSet<u64>,
    /// Until when the last cut may hold commits.
    pub(super) holds_until: Millis,
    /// Until when brokers say that their disks are short of room.
    pub(crate) short_until: Millis,
}

impl LinkMessage {
    pub(crate) fn response(number: u64, outcome: LinkOutcome) -> ToBroker {
        ToBroker::Link(Box::new(Self::Response(number, outcome)))
    }

    pub(crate) fn request(from: Return, request: LinkRequest) -> ToBroker {
        ToBroker::Link(Box::new(Self::Request(from, request)))
    }

    /// The controllers' answer to a change of a link.
    pub(crate) fn changed(number: u64, reply: Result<Reply, ErrorCode>) -> ToBroker {
        let refused = |code| ApiError::new(code, "the controllers have not changed the link");
        let outcome = match reply {
            Ok(Reply::Executed(AdminOutcome::ChangeLink(response))) => Ok(LinkResponse::Changed(response)),
            Ok(Reply::Executed(AdminOutcome::Refused(error))) => Err(error.into()),
            Ok(other) => Err(other.unexpected()),
            Err(code) => Err(refused(code)),
        };
        Self::response(number, outcome)
    }
}

impl World {
    /// Leaves something for whoever is outside.
    pub(crate) fn send_out(&mut self, outbound: Outbound) {
        if let Some(outside) = &mut self.outside {
            outside.outbound.push(outbound);
        }
    }

    /// Carries what a broker has sent.
    pub(crate) fn carry_for_link(&mut self, from: Who, out: LinkOut) {
        match out {
            LinkOut::Call(number, to, request) => {
                self.note_hold(&request);
                let Some(delay) = self.way(from.id, to) else { return };
                match self.process(to).map(|process| process.who().life) {
                    Some(life) => {
                        self.to_broker(to, life, delay, LinkMessage::request(Return::Broker(from, number), request))
                    }
                    None => {
                        let refused = ApiError::new(ErrorCode::NotReachable, format!("broker {to} is down"));
                        self.to_broker(from.id, from.life, delay, LinkMessage::response(number, Err(refused)));
                    }
                }
            }
            LinkOut::CallPeer(number, to, request) => self.send_out(Outbound::Request { from, number, to, request }),
            LinkOut::Change(number, request) => {
                let (id, seed) = (uuid(&mut self.rng), self.rng.number());
                let command = self.admin_command(request, id, seed);
                self.ask(from.id, command, Origin::Link(from.id, from.life, number));
            }
            LinkOut::Respond(Return::Broker(to, number), outcome) => {
                if let Some(delay) = self.way(from.id, to.id) {
                    self.to_broker(to.id, to.life, delay, LinkMessage::response(number, outcome));
                }
            }
            LinkOut::Respond(Return::Peer(to, number), outcome) => {
                self.send_out(Outbound::Response { to, number, outcome })
            }
            LinkOut::Respond(Return::Operator(number), outcome) => self.send_out(Outbound::Operator(number, outcome)),
        }
    }

    /// How long a message between two brokers takes. None: it is lost.
    fn way(&mut self, from: BrokerId, to: BrokerId) -> Option<Millis> {
        if from == to {
            return Some(0);
        }
        self.net.send(self.net.broker(from), self.net.broker(to), self.now, &mut self.rng)
    }

    fn note_hold(&mut self, request: &LinkRequest) {
        let LinkRequest::Broker(BrokerRequest { request: Some(broker_request::Request::Cut(cut)), .. }) = request
        else {
            return;
        };
        match (&mut self.outside, cut.step()) {
            (Some(outside), Step::Hold) => outside.holds_until = self.now + Millis::from(cut.hold_ms),
            (Some(outside), Step::Release) => outside.holds_until = 0,
            _ => {}
        }
    }
}
