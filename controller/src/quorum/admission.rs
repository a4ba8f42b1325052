//! Checks messages from other members before Raft sees them, since Raft trusts its input: an entry that does not decode stops the node when
//! it is applied, and entries out of order break an assertion. A message that no controller would send is refused with the field that is
//! wrong. Facts of unknown kinds or versions pass: a newer release wrote them, and applying them stops the node with that reason.

use super::types::alias::{LogId, Payload, Vote};
use super::types::{BatchBytes, SnapshotHead, TypeConfig, VoterId, VoterNode};
use crate::limits::{RAFT_INDEX_MAX, RAFT_TERM_MAX};
use openraft::raft::{
    AppendEntriesRequest, StreamAppendError, StreamAppendResult, TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, Membership};
use protocol::ids::BatchNo;
use protocol::limits::BATCH_BYTES_MAX;
use protocol::metadata::batch::{BatchDecodeError, MetadataBatch};
use protocol::metadata::record::FactError;
use std::collections::BTreeSet;

/// A message that no controller would send.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} is {found}, allowed: {rule}")]
pub struct Inadmissible {
    pub field: &'static str,
    pub found: String,
    pub rule: String,
}

type Admitted = Result<(), Inadmissible>;

/// The local state that incoming messages are checked against. It may be slightly out of date, but its values only
/// grow, so they are safe lower bounds.
#[derive(Debug, Clone, Copy)]
pub(super) struct LocalState {
    pub(super) me: VoterId,
    /// Term of this node's vote.
    pub(super) term: u64,
    /// Last entry that this node knows to be committed.
    pub(super) committed: Option<LogId>,
    /// Number of the last batch in this node's image.
    pub(super) batch_no: BatchNo,
}

fn refuse<T>(field: &'static str, found: impl ToString, rule: impl ToString) -> Result<T, Inadmissible> {
    Err(Inadmissible { field, found: found.to_string(), rule: rule.to_string() })
}

/// Checks an append of entries, or a heartbeat, which has none.
pub(super) fn append(request: &AppendEntriesRequest<TypeConfig>, local: &LocalState) -> Admitted {
    let term = leader("vote", &request.vote, local.me)?;
    let prev = request.prev_log_id;
    id_within("prev_log_id", prev.as_ref(), term)?;
    id_within("leader_commit", request.leader_commit.as_ref(), term)?;
    let known = local.committed.filter(|_| term >= local.term);
    let mut last = prev;
    agree("leader_commit", request.leader_commit.as_ref(), prev.as_ref())?;
    agree("prev_log_id", prev.as_ref(), known.as_ref())?;
    for entry in &request.entries {
        let id = entry.log_id;
        let next = last.map_or(0, |last| last.index + 1);
        if id.index != next {
            return refuse("entries.index", id.index, format!("{next}, the one after its predecessor"));
        }
        id_within("entries.log_id", Some(&id), term)?;
        agree("entries.log_id", Some(&id), last.as_ref())?;
        agree("entries.log_id", Some(&id), known.as_ref())?;
        agree("leader_commit", request.leader_commit.as_ref(), Some(&id))?;
        payload(&entry.payload)?;
        last = Some(id);
    }
    agree("leader_commit", request.leader_commit.as_ref(), known.as_ref())
}

/// Checks a request for a vote or a pre-vote.
pub(super) fn vote(request: &VoteRequest<TypeConfig>, local: &LocalState) -> Admitted {
    let term = term_of("vote", &request.vote)?;
    if request.vote.committed {
        return refuse("vote.committed", true, "false: a leader does not ask for votes");
    }
    not_me("vote", &request.vote, local.me)?;
    id_within("last_log_id", request.last_log_id.as_ref(), term)
}

/// Checks a leader's request to take over.
pub(super) fn transfer(request: &TransferLeaderRequest<TypeConfig>, local: &LocalState) -> Admitted {
    let term = leader("from_leader", request.from_leader(), local.me)?;
    id_within("last_log_id", request.last_log_id(), term)
}

/// Checks a snapshot that decoded to an image whose last batch is `batch_no`.
pub(super) fn snapshot(head: &SnapshotHead, batch_no: BatchNo, local: &LocalState) -> Admitted {
    let term = leader("vote", &head.vote, local.me)?;
    let Some(last) = head.meta.last_log_id else {
        return refuse("meta.last_log_id", "missing", "the last entry in the snapshot");
    };
    id_within("meta.last_log_id", Some(&last), term)?;
    let stored = &head.meta.last_membership;
    let Some(at) = *stored.log_id() else {
        return refuse("meta.last_membership.log_id", "missing", "the entry of the membership");
    };
    if at.index > last.index {
        return refuse("meta.last_membership.log_id", at, format!("up to {last}, the last in the snapshot"));
    }
    agree("meta.last_membership.log_id", Some(&at), Some(&last))?;
    members("meta.last_membership", stored.membership())?;
    let Some(committed) = local.committed.filter(|_| term >= local.term) else { return Ok(()) };
    agree("meta.last_log_id", Some(&last), Some(&committed))?;
    if last.index > committed.index && batch_no < local.batch_no {
        return refuse("data.batch_no", batch_no, format!("{} or more: an image does not go back", local.batch_no));
    }
    Ok(())
}

/// The entries of an append request that was sent, against which its answer is checked.
#[derive(Debug, Clone, Copy)]
pub(super) struct SentAppend {
    pub(super) me: VoterId,
    pub(super) term: u64,
    pub(super) prev: Option<LogId>,
    pub(super) last: Option<LogId>,
}

impl SentAppend {
    pub(super) fn of(me: VoterId, request: &AppendEntriesRequest<TypeConfig>) -> Self {
        let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
        Self { me, term: request.vote.leader_id.term, prev: request.prev_log_id, last }
    }
}

/// Checks an answer on a stream of appends. `asked` is None if no request is unanswered.
pub(super) fn streamed(answer: &StreamAppendResult<TypeConfig>, asked: Option<&SentAppend>) -> Admitted {
    let Some(asked) = asked else { return refuse("answer", "one more", "one for each request") };
    let text = |id: &Option<LogId>| id.map_or_else(|| "nothing".to_owned(), |id| id.to_string());
    match answer {
        Ok(upto) if *upto == asked.last => Ok(()),
        Ok(upto) => refuse("answer.matching", text(upto), format!("{}, the last that was sent", text(&asked.last))),
        Err(StreamAppendError::Conflict(at)) => match asked.prev {
            Some(prev) if prev == *at => Ok(()),
            Some(prev) => refuse("answer.conflict", at, format!("{prev}, the entry asked about")),
            None => refuse("answer.conflict", "a conflict", "none: nothing comes before the first entry"),
        },
        Err(StreamAppendError::HigherVote(vote)) => another_vote("answer.vote", vote, asked.me, asked.term),
    }
}

/// Checks the answer to a request for a vote in `term`.
pub(super) fn voted(answer: &VoteResponse<TypeConfig>, me: VoterId, term: u64) -> Admitted {
    another_vote("answer.vote", &answer.vote, me, term)?;
    id_within("answer.last_log_id", answer.last_log_id.as_ref(), RAFT_TERM_MAX)
}

/// Checks the vote in a peer's answer to a request of `term`. A vote for this node, `me`, must not be from a later
/// term. (An honest peer can send such a vote in answer to an old request, but nobody is waiting for that answer any
/// more.)
pub(super) fn another_vote(field: &'static str, vote: &Vote, me: VoterId, term: u64) -> Admitted {
    if term_of(field, vote)? > term && vote.leader_id.voted_for == me {
        return refuse(field, vote, format!("a vote for another, or in a term up to {term}"));
    }
    Ok(())
}

fn term_of(field: &'static str, vote: &Vote) -> Result<u64, Inadmissible> {
    let term = vote.leader_id.term;
    if term > RAFT_TERM_MAX {
        return refuse(field, vote, format!("a term up to {RAFT_TERM_MAX}"));
    }
    Ok(term)
}

fn not_me(field: &'static str, vote: &Vote, me: VoterId) -> Admitted {
    if vote.leader_id.voted_for == me {
        return refuse(field, vote, "a vote for the sender, not for the receiver");
    }
    Ok(())
}

/// Checks that a message's vote is that of an elected leader other than this node, and returns its term.
fn leader(field: &'static str, vote: &Vote, me: VoterId) -> Result<u64, Inadmissible> {
    let term = term_of(field, vote)?;
    if !vote.committed {
        return refuse(field, vote, "a vote that a majority granted: only leaders send this");
    }
    not_me(field, vote, me)?;
    Ok(term)
}

/// Checks that an entry's term is not later than `term`, the sender's, and that its index is within the limit.
fn id_within(field: &'static str, id: Option<&LogId>, term: u64) -> Admitted {
    let Some(id) = id else { return Ok(()) };
    if id.leader_id.term > term {
        return refuse(field, id, format!("an entry of a term up to {term}"));
    }
    if id.index > RAFT_INDEX_MAX {
        return refuse(field, id, format!("an index up to {RAFT_INDEX_MAX}"));
    }
    Ok(())
}

/// Checks that two entries can be in the same log: terms never fall, and an index has one term.
fn agree(field: &'static str, id: Option<&LogId>, with: Option<&LogId>) -> Admitted {
    let (Some(id), Some(with)) = (id, with) else { return Ok(()) };
    let (index, term) = (id.index.cmp(&with.index), id.leader_id.term.cmp(&with.leader_id.term));
    let contradicts = if index.is_eq() { term.is_ne() } else { term == index.reverse() };
    if contradicts {
        return refuse(field, id, format!("an entry that can be in one log with {with}"));
    }
    Ok(())
}

fn payload(payload: &Payload) -> Admitted {
    match payload {
        EntryPayload::Blank => Ok(()),
        EntryPayload::Normal(batch) => facts(batch),
        EntryPayload::Membership(membership) => members("entries.membership", membership),
    }
}

fn facts(batch: &BatchBytes) -> Admitted {
    if batch.0.len() > BATCH_BYTES_MAX {
        return refuse("entries.batch", format!("{} bytes", batch.0.len()), format!("up to {BATCH_BYTES_MAX} bytes"));
    }
    match MetadataBatch::decode(&batch.0) {
        Ok(_) | Err(BatchDecodeError::Fact(FactError::UnknownKind { .. } | FactError::UnknownVersion { .. })) => Ok(()),
        Err(error) => refuse("entries.batch", error, "facts"),
    }
}

/// Checks a membership: one or two sets of voters, none empty. One with a voter that has no node does not decode.
fn members(field: &'static str, membership: &Membership<VoterId, VoterNode>) -> Admitted {
    let configs = membership.get_joint_config();
    if !(1..=2).contains(&configs.len()) {
        return refuse(field, format!("{} sets of voters", configs.len()), "one set, or the old and the new");
    }
    if configs.iter().any(BTreeSet::is_empty) {
        return refuse(field, "an empty set of voters", "one voter or more in each set");
    }
    if membership.nodes().any(|(voter, _)| voter.id == 0) {
        return refuse(field, "a member with the id 0", "ids from 1 on");
    }
    Ok(())
}

#[cfg(test)]
mod tests;
