//! The brokers and controllers of an overview, each with its place and its state.

use crate::observe::overview::{Overview, Witness};
use client_cli::views::broker::Broker;
use client_cli::views::quorum::Voter;
use client_core::admin::wire_diagnosis::Contact;
use serde::Serialize;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum NodeState {
    Up,
    /// It runs, but a finding names it.
    Troubled,
    Demoted,
    Stopping,
    Down,
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Role {
    Broker,
    Controller,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Node {
    /// As findings name it.
    pub(crate) id: String,
    pub(crate) role: Role,
    pub(crate) number: u32,
    pub(crate) state: NodeState,
    pub(crate) address: String,
    pub(crate) is_active_controller: bool,
    pub(crate) leaders: Option<u32>,
    pub(crate) replicas: Option<u32>,
    #[serde(skip)]
    pub(crate) locality: String,
    /// Why a broker is not active.
    #[serde(skip)]
    pub(crate) why: Vec<String>,
}

impl Node {
    pub(crate) fn is_within(&self, area: &str) -> bool {
        self.locality.strip_prefix(area).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// The controllers, and then the brokers. `is_down`: the cluster has stopped answering since this overview.
pub(crate) fn nodes(overview: &Overview, is_down: bool) -> Vec<Node> {
    let witness = if is_down { &Witness::Nobody } else { &overview.witness };
    let controllers = overview.voters.iter().map(|voter| controller(overview, witness, voter));
    controllers.chain(overview.cluster.brokers.iter().map(|known| broker(overview, witness, known.into()))).collect()
}

/// The kinds of the findings that name a node, without notes.
fn complaints<'a>(overview: &'a Overview, id: &'a String) -> impl Iterator<Item = &'a str> {
    let findings = overview.health.findings.iter().filter(|finding| finding.level != "note");
    findings.filter(|finding| finding.nodes.contains(id)).map(|finding| finding.kind.as_str())
}

/// The state of a node that the active controller does not count as down.
fn by_findings(overview: &Overview, id: &String) -> NodeState {
    let kinds: Vec<_> = complaints(overview, id).collect();
    match kinds[..] {
        [] => NodeState::Up,
        _ if kinds.contains(&"controller-down") => NodeState::Down,
        ["not-heard-yet"] => NodeState::Unknown,
        _ => NodeState::Troubled,
    }
}

fn controller(overview: &Overview, witness: &Witness, voter: &Voter) -> Node {
    let id = format!("controller {}", voter.id);
    let state = match witness {
        Witness::Controller => by_findings(overview, &id),
        Witness::Broker(seen) => match seen.controllers.iter().find(|c| c.id == voter.id).map(|c| c.contact()) {
            Some(Contact::Answers | Contact::Empty) => NodeState::Troubled,
            Some(_) => NodeState::Down,
            None => NodeState::Unknown,
        },
        Witness::Nobody => NodeState::Unknown,
    };
    Node {
        id,
        role: Role::Controller,
        number: voter.id,
        state,
        address: voter.endpoint.clone(),
        is_active_controller: matches!(witness, Witness::Controller) && overview.cluster.active_controller == voter.id,
        leaders: None,
        replicas: None,
        locality: voter.locality.clone(),
        why: Vec::new(),
    }
}

fn broker(overview: &Overview, witness: &Witness, broker: Broker) -> Node {
    let id = format!("broker {}", broker.id);
    let is_silent = matches!(witness, Witness::Broker(seen)
        if !seen.brokers.iter().any(|other| other.id == broker.id && other.contact() == Contact::Answers));
    let state = match (witness, broker.state.as_str(), by_findings(overview, &id)) {
        (Witness::Nobody, ..) => NodeState::Unknown,
        (_, "fenced", _) => NodeState::Down,
        _ if is_silent => NodeState::Down,
        (_, "shutting-down", _) => NodeState::Stopping,
        (.., NodeState::Up) if broker.demoted => NodeState::Demoted,
        (.., state) => state,
    };
    Node {
        id,
        role: Role::Broker,
        number: broker.id,
        state,
        address: broker.client,
        is_active_controller: false,
        leaders: Some(broker.leaders),
        replicas: Some(broker.replicas),
        locality: broker.locality,
        why: broker.why,
    }
}
