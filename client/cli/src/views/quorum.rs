//! Views of the controllers' quorum, and of a change of its voters.

use super::health::Finding;
use super::{each, endpoint, nonnegative, nonzero, outage, uuid};
use client_core::admin::{Diagnosed, Outage, wire};
use client_core::{Admin, Error};
use serde::Serialize;

/// `quorum status`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct QuorumStatus {
    pub leader: Option<u32>,
    pub term: u64,
    pub last_log_index: u64,
    pub committed_index: u64,
    pub snapshot_index: u64,
    /// How long ago a majority answered the leader. Only the leader knows this.
    pub last_quorum_ack_ms: Option<u64>,
    /// Whether a change of voters is unfinished (Raft's joint consensus).
    pub joint: bool,
    pub answered_by_leader: bool,
    pub voters: Vec<Voter>,
    pub learners: Vec<Voter>,
    pub verdicts: Vec<DataCentreLoss>,
    /// Why there is no leader, and what to do.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<Finding>,
}

impl QuorumStatus {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(match admin.quorum_or_outage().await? {
            Diagnosed::Answer(quorum) => Self::from(&quorum),
            Diagnosed::Outage(outage) => Self::during(&outage),
        })
    }

    /// The quorum as last known, without what only a working leader can know.
    fn during(outage: &Outage) -> Self {
        let mut view = Self::from(&outage.known_quorum().cloned().unwrap_or_default());
        let inspected = outage.best().map_or(&[][..], |best| &best.controllers);
        for voter in view.voters.iter_mut().chain(&mut view.learners) {
            let found = inspected.iter().find(|c| c.id == voter.id && endpoint(c.endpoint.as_ref()) == voter.endpoint);
            (voter.matched_index, voter.state) = (None, found.map(|c| outage::contact_text(c.contact())));
        }
        let problem = outage::findings(outage).into_iter().next();
        Self { leader: None, last_quorum_ack_ms: None, answered_by_leader: false, problem, ..view }
    }
}

impl From<&wire::DescribeQuorumResponse> for QuorumStatus {
    fn from(quorum: &wire::DescribeQuorumResponse) -> Self {
        Self {
            leader: nonzero(quorum.leader_id),
            term: quorum.term,
            last_log_index: quorum.last_log_index,
            committed_index: quorum.committed_index,
            snapshot_index: quorum.snapshot_index,
            last_quorum_ack_ms: nonnegative(quorum.last_quorum_ack_ms),
            joint: quorum.joint,
            answered_by_leader: quorum.answered_by_leader,
            voters: each(&quorum.voters),
            learners: each(&quorum.learners),
            verdicts: each(&quorum.verdicts),
            problem: None,
        }
    }
}

/// `quorum add`, `remove` and `replace`: the quorum after the change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VoterChange {
    pub dry_run: bool,
    pub voters: Vec<Voter>,
    pub verdicts: Vec<DataCentreLoss>,
}

impl VoterChange {
    pub fn new(dry_run: bool, answer: &wire::ChangeVotersResponse) -> Self {
        Self { dry_run, voters: each(&answer.voters), verdicts: each(&answer.verdicts) }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Voter {
    pub id: u32,
    /// The id of its data directory.
    pub directory: String,
    pub endpoint: String,
    pub locality: String,
    /// The last log entry that it is known to have.
    pub matched_index: Option<u64>,
    /// While there is no leader: whether it answers a broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<&'static str>,
}

impl From<&wire::VoterDescription> for Voter {
    fn from(voter: &wire::VoterDescription) -> Self {
        Self {
            id: voter.id,
            directory: uuid(&voter.directory),
            endpoint: endpoint(voter.endpoint.as_ref()),
            locality: voter.locality.clone(),
            matched_index: nonnegative(voter.matched_index),
            state: None,
        }
    }
}

/// What the loss of one data centre would do to the quorum.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DataCentreLoss {
    pub dc: String,
    /// The number of voters in it.
    pub voters: u32,
    /// Whether the other voters are still a majority.
    pub continues: bool,
    /// Whether the other voters certainly have every committed change.
    pub provably_lossless: bool,
    /// The reason.
    pub text: String,
}

impl From<&wire::DataCentreVerdict> for DataCentreLoss {
    fn from(verdict: &wire::DataCentreVerdict) -> Self {
        let wire::DataCentreVerdict { dc, voters, continues, provably_lossless, text } = verdict.clone();
        Self { dc, voters, continues, provably_lossless, text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::admin::wire_diagnosis::{Contact, InspectResponse, InspectedController};

    #[test]
    fn without_a_majority_the_dead_leader_is_not_named() {
        let voters = vec![wire::VoterDescription { id: 1, matched_index: 9, ..Default::default() }];
        let quorum =
            wire::DescribeQuorumResponse { leader_id: 1, answered_by_leader: true, voters, ..Default::default() };
        let controllers = vec![InspectedController { id: 1, contact: Contact::Refused.into(), ..Default::default() }];
        let inspection = InspectResponse { quorum: Some(quorum), controllers, ..Default::default() };
        let view = QuorumStatus::during(&Outage { inspections: [(1, inspection)].into(), ..Outage::default() });
        assert_eq!((view.leader, view.last_quorum_ack_ms, view.answered_by_leader), (None, None, false));
        assert_eq!((view.voters[0].state, view.voters[0].matched_index), (Some("is not running"), None));
        assert_eq!(view.problem.map(|problem| problem.kind).as_deref(), Some("no-active-controller"));
    }
}
