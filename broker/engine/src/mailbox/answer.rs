//! What a replica's answers say, and whether they may still be sent. The lease is checked when an answer is sent, not
//! when it is made: another broker may have become the leader in between.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch};

use replica::aborted::AbortedTransaction;
use replica::effect::ProduceOutcome;
use replica::lease::{Guard, Lease, Now};

/// What an answer says of the replica that gave it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReplicaState {
    /// The replica's broker.
    pub broker: BrokerId,
    /// Leader epoch that it acts in.
    pub leader_epoch: LeaderEpoch,
    /// None = not known yet in this epoch.
    pub high_watermark: Option<u64>,
    /// The last stable offset; None if the high watermark is not known.
    pub last_stable: Option<u64>,
    /// First offset.
    pub log_start: u64,
    /// The broker had no valid lease: another one may lead.
    pub unleased: bool,
}

impl ReplicaState {
    /// The first offset that readers may not see yet. `stable_only`: those who read up to the last stable offset.
    pub fn readable_to(&self, stable_only: bool) -> Option<u64> {
        if stable_only { self.last_stable } else { self.high_watermark }
    }
}

/// The answer about one of the partitions that a request names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionAnswer<T> {
    /// What was asked for, or why it is refused.
    pub outcome: Result<T, ApiError>,
    /// None: no replica was asked.
    pub state: Option<ReplicaState>,
    /// The lease that the broker had when it made the answer.
    pub lease: Lease,
}

impl<T> PartitionAnswer<T> {
    /// An answer for which no replica was asked.
    pub fn without_replica(outcome: Result<T, ApiError>) -> Self {
        Self { outcome, state: None, lease: Lease::NONE }
    }

    /// The same answer with what was asked for in another form.
    pub fn map<U>(self, form: impl FnOnce(T) -> U) -> PartitionAnswer<U> {
        PartitionAnswer { outcome: self.outcome.map(form), state: self.state, lease: self.lease }
    }

    /// Call when the answer is sent. Without a lease it is flagged; after the grace time it becomes a refusal.
    ///
    /// Both leases must hold, the one of `now` and the one that the answer was made under. One that was revoked since
    /// permits nothing, and one that was renewed since belongs to a newer image, in which another broker may lead.
    pub fn check_lease(&mut self, now: &Now) {
        let Some(state) = &mut self.state else { return };
        let now = Now { at: now.at, lease: now.lease.and(&self.lease) };
        if self.outcome.is_err() || now.permits(Guard::Lease) {
            return;
        }
        state.unleased = true;
        if !now.permits(Guard::Grace) {
            self.outcome = Err(ApiError::new(ErrorCode::LeaseExpired, "this broker's lease has run out"));
        }
    }
}

/// What is read of one partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Batches {
    /// Whole batches.
    pub bytes: Bytes,
    /// For readers of stable records only: transactions whose records among these do not count, in the order of their
    /// first offsets.
    pub aborted: Vec<AbortedTransaction>,
    /// Size of the next batch, if there are no `bytes` because the reader has to get the memory for it first.
    pub withheld: usize,
}

impl From<Bytes> for Batches {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, aborted: Vec::new(), withheld: 0 }
    }
}

impl PartitionAnswer<Batches> {
    /// Size of the records that it brings.
    pub fn record_bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |batches| batches.bytes.len())
    }

    /// The same, with a batch that is withheld.
    pub fn needed_bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |batches| batches.bytes.len() + batches.withheld)
    }
}

/// What a producer is answered now: the offset of its first record.
pub fn produced(outcome: ProduceOutcome, now: &Now) -> Result<u64, ErrorCode> {
    match outcome {
        ProduceOutcome::Written { base, guard, .. } if now.permits(guard) => Ok(base),
        ProduceOutcome::Written { .. } => Err(ErrorCode::LeaseExpiredAfterAppend),
        ProduceOutcome::Refused(code) => Err(code),
    }
}

/// What a request to delete records is answered now: the new log start.
pub fn deleted(outcome: Result<u64, ErrorCode>, now: &Now) -> Result<u64, ErrorCode> {
    let leased = now.permits(Guard::Lease);
    outcome.and_then(|start| leased.then_some(start).ok_or(ErrorCode::LeaseExpiredAfterAppend))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATE: ReplicaState = ReplicaState {
        broker: BrokerId(1),
        leader_epoch: LeaderEpoch(1),
        high_watermark: Some(9),
        last_stable: Some(9),
        log_start: 0,
        unleased: false,
    };

    #[test]
    fn an_answer_that_was_read_under_the_lease_is_checked_again_when_it_is_sent() {
        let lease = Lease { valid_until: 400, grace_until: 1_000 };
        for (at, unleased, refused) in
            [(399, false, false), (400, true, false), (999, true, false), (1_000, true, true)]
        {
            let mut answer = PartitionAnswer { outcome: Ok(7), state: Some(STATE), lease };
            answer.check_lease(&Now { at, lease });
            assert_eq!(answer.state.map(|state| state.unleased), Some(unleased), "at {at}");
            let expected = if refused { Err(ErrorCode::LeaseExpired) } else { Ok(7) };
            assert_eq!(answer.outcome.map_err(|error| error.code), expected, "at {at}");
        }
    }

    #[test]
    fn a_refusal_is_sent_unchanged() {
        let refusal = ApiError::new(ErrorCode::NotLeader, "elsewhere");
        let made = PartitionAnswer::<()> { outcome: Err(refusal), state: Some(STATE), lease: Lease::NONE };
        let mut answer = made.clone();
        answer.check_lease(&Now { at: 9, lease: Lease::NONE });
        assert_eq!(answer, made);
    }
}
