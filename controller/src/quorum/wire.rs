//! The messages between controllers whose bytes differ from those of openraft's own types. Postcard encodes by position,
//! and controllers of different releases exchange these during a rolling upgrade, so they never change. The tests also
//! pin the bytes of the openraft types that are sent as they are.

use super::types::TypeConfig;
use super::types::alias::{LogId, Vote};
use openraft::raft::{AppendError, AppendResult, StreamAppendResult, VoteRequest};
use serde::{Deserialize, Serialize};

/// A request for a vote or a pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SentVoteRequest {
    pub(super) vote: Vote,
    pub(super) last_log_id: Option<LogId>,
    /// The leader of the term before `vote` has told the candidate to take over, so its lease does not count.
    pub(super) handed_over: bool,
}

impl SentVoteRequest {
    pub(super) fn of(request: &VoteRequest<TypeConfig>) -> Self {
        let VoteRequest { vote, last_log_id, leadership_transfer_from } = *request;
        Self { vote, last_log_id, handed_over: leadership_transfer_from.is_some() }
    }

    /// The request as Raft takes it from a voter whose own vote is `own`. Raft wants to know which leader handed over.
    /// A successor stands in the term after that leader's, and a term has one leader, so the term identifies it. The
    /// lease of any other leader still counts.
    pub(super) fn received(self, own: Vote) -> VoteRequest<TypeConfig> {
        let Self { vote, last_log_id, handed_over } = self;
        let follows_it = own.committed && own.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
        VoteRequest { vote, last_log_id, leadership_transfer_from: (handed_over && follows_it).then_some(own) }
    }
}

/// An answer as it is sent on a stream of appends, which has no room for a hint about a conflict.
pub(super) fn streamed(answer: AppendResult<TypeConfig>) -> StreamAppendResult<TypeConfig> {
    answer.map_err(Into::into)
}

/// The answer to an append that came as a call of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum AppendOnceAnswer {
    Success,
    /// Never sent. It keeps the positions of the others.
    PartialSuccess(Option<LogId>),
    Conflict,
    HigherVote(Vote),
}

impl AppendOnceAnswer {
    pub(super) fn of(answer: &AppendResult<TypeConfig>) -> Self {
        match answer {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::types::alias::{CommittedLeaderId, Entry, SnapshotMeta, StoredMembership};
    use super::super::types::{BatchBytes, SnapshotHead, VoterId, VoterNode, encode};
    use super::*;
    use bytes::Bytes;
    use openraft::Membership;
    use openraft::entry::RaftEntry;
    use openraft::raft::{AppendEntriesRequest, ConflictHint, SnapshotResponse, TransferLeaderRequest, VoteResponse};
    use std::collections::{BTreeMap, BTreeSet};

    const VOTER: VoterId = VoterId { id: 3, directory: uuid::Uuid::from_bytes([7; 16]) };
    const VOTER_BYTES: &[u8] = &[3, 16, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7];

    fn at(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(5), index)
    }

    fn led(term: u64) -> Vote {
        Vote::new_committed(term, VOTER)
    }

    fn assert_bytes(message: &impl Serialize, parts: &[&[u8]]) {
        assert_eq!(encode(message).to_vec(), parts.concat());
    }

    #[test]
    fn elections_keep_their_bytes() {
        let vote = Vote::new(6, VOTER);
        for (leadership_transfer_from, flag) in [(None, 0), (Some(led(5)), 1)] {
            let request = VoteRequest::<TypeConfig> { vote, last_log_id: Some(at(9)), leadership_transfer_from };
            assert_bytes(&SentVoteRequest::of(&request), &[&[6, 1], VOTER_BYTES, &[0, 1, 5, 9, flag]]);
        }
        let answer = VoteResponse::<TypeConfig> { vote, vote_granted: true, last_log_id: Some(at(9)) };
        assert_bytes(&answer, &[&[6, 1], VOTER_BYTES, &[0, 1, 1, 5, 9]]);
        let transfer = TransferLeaderRequest::<TypeConfig>::new(led(5), VOTER, Some(at(9)));
        assert_bytes(&transfer, &[&[5, 1], VOTER_BYTES, &[1], VOTER_BYTES, &[1, 5, 9]]);
    }

    #[test]
    fn entries_and_snapshots_keep_their_bytes() {
        let nodes = BTreeMap::from([(VOTER, VoterNode::default())]);
        let voters = Membership::new(vec![BTreeSet::from([VOTER])], nodes).expect("a voter with its node");
        let parts: [&[u8]; 5] = [&[1, 1], VOTER_BYTES, &[1], VOTER_BYTES, &[0, 0, 0]];
        let voters_bytes = parts.concat();
        let entries = vec![
            Entry::new_blank(at(7)),
            Entry::new_normal(at(8), BatchBytes(Bytes::from_static(&[42]))),
            Entry::new_membership(at(9), voters.clone()),
        ];
        let append =
            AppendEntriesRequest::<TypeConfig> { vote: led(5), prev_log_id: Some(at(6)), entries, leader_commit: None };
        let middle = [1, 1, 5, 6, 3, 5, 7, 0, 5, 8, 1, 1, 42, 5, 9, 2];
        assert_bytes(&append, &[&[5, 1], VOTER_BYTES, &middle, &voters_bytes, &[0]]);
        let last_membership = StoredMembership::new(Some(at(8)), voters);
        let head = SnapshotHead { vote: led(5), meta: SnapshotMeta { last_log_id: Some(at(9)), last_membership } };
        assert_bytes(&head, &[&[5, 1], VOTER_BYTES, &[1, 1, 5, 9, 1, 5, 8], &voters_bytes, &[0]]);
        assert_bytes(&SnapshotResponse::<TypeConfig> { vote: led(5) }, &[&[5, 1], VOTER_BYTES, &[1]]);
    }

    #[test]
    fn answers_to_appends_keep_their_bytes() {
        let accepted: AppendResult<TypeConfig> = Ok(Some(at(9)));
        assert_bytes(&AppendOnceAnswer::of(&accepted), &[&[0]]);
        assert_bytes(&streamed(accepted), &[&[0, 1, 5, 9]]);
        let hint = Some(ConflictHint::new(vec![at(2)]));
        let conflict: AppendResult<TypeConfig> = Err(AppendError::Conflict { log_id: at(9), hint });
        assert_bytes(&AppendOnceAnswer::of(&conflict), &[&[2]]);
        assert_bytes(&streamed(conflict), &[&[1, 0, 5, 9]]);
        let higher: AppendResult<TypeConfig> = Err(AppendError::HigherVote(led(6)));
        assert_bytes(&AppendOnceAnswer::of(&higher), &[&[3, 6, 1], VOTER_BYTES, &[1]]);
        assert_bytes(&streamed(higher), &[&[1, 1, 6, 1], VOTER_BYTES, &[1]]);
    }

    #[test]
    fn a_hand_over_ends_only_the_lease_of_the_leader_that_handed_over() {
        let from = |handed_over, own| {
            let request = SentVoteRequest { vote: Vote::new(6, VOTER), last_log_id: None, handed_over };
            request.received(own).leadership_transfer_from
        };
        assert_eq!(from(true, led(5)), Some(led(5)));
        assert_eq!(from(false, led(5)), None);
        for other in [led(4), led(6), Vote::new(5, VOTER)] {
            assert_eq!(from(true, other), None, "{other}");
        }
    }
}
