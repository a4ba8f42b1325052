//! Runs the jobs of the links' coordinator: requests to the other cluster, to brokers and to the controller.
//!
//! Invariant: every job has one result, within a bounded time, unless the coordinator ends first.

use protocol::error::{ApiError, Effect, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, Millis};
use protocol::rpc::links::link_id;
use protocol::rpc::pb::admin::v1::{ChangeLinkRequest, ChangeLinkResponse};
use protocol::rpc::pb::link::v1::{InspectRequest, InspectResponse, PeerRequest, PeerResponse};
use protocol::rpc::pb::link::v1::{peer_request, peer_response};
use protocol::rpc::pb::links::v1::{BrokerRequest, BrokerResponse, broker_request};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;
use transport::channel::link_nodes_client;

use crate::decider::LinkDecider;
use crate::limits::{BROKER_PATIENCE_MS, COMMAND_PATIENCE_MS, LOG_WORK_PATIENCE_MS};
use crate::lists::{KnownLists, Series};
use crate::parts::Links;
use broker_coordinators::Jobs;
use broker_requests::Caller;
use broker_requests::caller::Method;
use links::{Done, Job};

const CHANGE_LINK: Method = Method::of("admin.ChangeLink");

/// The jobs of one leadership of `__links`.
pub(crate) struct LinkJobs {
    links: Links,
    epoch: LeaderEpoch,
    running: JoinSet<Done>,
}

impl LinkJobs {
    pub(crate) fn new(links: Links, epoch: LeaderEpoch) -> Self {
        Self { links, epoch, running: JoinSet::new() }
    }
}

impl Jobs<LinkDecider> for LinkJobs {
    fn begin(&mut self, job: Job) {
        let (links, coordinator_epoch) = (self.links.clone(), self.epoch.0);
        self.running.spawn(async move {
            match job {
                Job::AskPeer { id, peer, request } => Done::Peer(id, links.ask_peer(&peer, request).await),
                Job::AskBroker { id, to, request } => {
                    Done::Broker(id, links.ask_broker(to, BrokerRequest { coordinator_epoch, ..request }).await)
                }
                Job::Command { id, request } => {
                    Done::Command(id, links.command(ChangeLinkRequest { coordinator_epoch, ..request }).await)
                }
                Job::FindPeer { id, cluster } => Done::PeerFound(id, links.parts.remotes.find(&cluster).await),
            }
        });
    }

    fn end(&mut self) {
        self.running = JoinSet::new();
        *self.links.lists.lock() = KnownLists::default();
    }

    async fn done(&mut self) -> Done {
        match self.running.join_next().await {
            Some(Ok(done)) => done,
            // A job is cancelled only when its thread ends, and a panic ends the process.
            Some(Err(_)) | None => std::future::pending().await,
        }
    }
}

/// Gives up waiting for `who` after a while.
pub async fn within<T>(
    patience_ms: Millis,
    who: &str,
    answer: impl Future<Output = Result<T, ApiError>>,
) -> Result<T, ApiError> {
    let late = |_| Err(ApiError::new(ErrorCode::Timeout, format!("{who} has not answered within {patience_ms} ms")));
    timeout(Duration::from_millis(patience_ms), answer).await.unwrap_or_else(late)
}

/// Whether the outcome of a command belongs in the audit log. A refused one is repeated every second, and health reports it.
fn is_audited(error: Option<&ApiError>) -> bool {
    error.is_none_or(|error| error.code.effect() == Effect::Unknown)
}

impl Links {
    /// Gives a command to the controller. It is audited, because through these the peer changes passwords, ACLs, topics and the owner.
    async fn command(&self, request: ChangeLinkRequest) -> Result<ChangeLinkResponse, ApiError> {
        let own = Caller::own();
        let changing = self.parts.admin.execute(&own, request.clone());
        let outcome = within(COMMAND_PATIENCE_MS, "the controller", changing).await;
        if is_audited(outcome.as_ref().err()) {
            let caller = Caller { audit: self.parts.audit.clone(), method: CHANGE_LINK, ..Caller::own() };
            caller.begin_change(&request).end(outcome.as_ref().err());
        }
        outcome
    }

    pub(crate) async fn inspect_peer(&self, peer: &str, request: InspectRequest) -> Result<InspectResponse, ApiError> {
        let request = PeerRequest { request: Some(peer_request::Request::Inspect(request)) };
        match self.parts.remotes.ask(peer, request).await?.response {
            Some(peer_response::Response::Inspect(response)) => Ok(response),
            _ => Err(ApiError::new(ErrorCode::PeerRefused, format!("peer {peer} has answered another request"))),
        }
    }

    async fn ask_peer(&self, peer: &str, request: PeerRequest) -> Result<PeerResponse, ApiError> {
        let remotes = &self.parts.remotes;
        let Some(peer_request::Request::Sync(whole)) = &request.request else {
            return remotes.ask(peer, request).await;
        };
        let link = link_id(whole.link.as_ref().map_or(&[][..], |link| &link.id[..]))?;
        let mut known = self.lists.lock().take(link, Series::Calls);
        // A second call confirms in full, and is the last.
        loop {
            let call = known.abridge_call(whole.clone());
            let is_whole = call.abridged_confirmed.is_none();
            let mut response =
                remotes.ask(peer, PeerRequest { request: Some(peer_request::Request::Sync(call)) }).await?;
            let Some(peer_response::Response::Sync(answer)) = &mut response.response else { return Ok(response) };
            known.complete_answer(answer)?;
            if is_whole || answer.has_confirmed_lists {
                self.lists.lock().put(&self.parts.context.images.load(), link, Series::Calls, known);
                return Ok(response);
            }
        }
    }

    async fn ask_broker(&self, to: BrokerId, request: BrokerRequest) -> Result<BrokerResponse, ApiError> {
        use broker_request::Request::{FindEnds, Trim};
        let is_slow = matches!(request.request, Some(FindEnds(_) | Trim(_)));
        let patience_ms = if is_slow { LOG_WORK_PATIENCE_MS } else { BROKER_PATIENCE_MS };
        if to == self.parts.me {
            return within(patience_ms, "this broker", self.carry_out(request)).await;
        }
        let ask = |request: BrokerRequest| {
            let call = |channel| async move { link_nodes_client(channel).ask_broker(request).await };
            self.parts.transactions.peers.call(to, patience_ms, call)
        };
        let Some(series) = Series::of(to, &request) else { return ask(request).await };
        let link = link_id(&request.link_id)?;
        let mut known = self.lists.lock().take(link, series);
        let mut response = ask(BrokerRequest { known_lists: known.hashes(), ..request }).await?;
        known.complete_response(&mut response)?;
        self.lists.lock().put(&self.parts.context.images.load(), link, series, known);
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_of_the_coordinator_is_audited_unless_it_has_certainly_changed_nothing() {
        let after = |code| is_audited(Some(&ApiError::new(code, "why")));
        assert_eq!([is_audited(None), after(ErrorCode::Timeout), after(ErrorCode::LinkClash)], [true, true, false]);
    }
}
