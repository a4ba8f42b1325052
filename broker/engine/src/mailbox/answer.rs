//! A replica's answers to clients, and whether they may still be sent. The lease is checked when an answer is sent, not
//! when it is computed, because another broker may have become the leader in between.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch};

use broker_replica::aborted::AbortedTransaction;
use broker_replica::effect::ProduceOutcome;
use broker_replica::lease::{Guard, Lease, Now};

/// The state of the replica that gave an answer.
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
    /// The first offset that readers may not see yet. `stable_only` selects the limit for `read_committed` readers.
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

    /// Converts the successful outcome, and keeps the rest of the answer.
    pub fn map<U>(self, form: impl FnOnce(T) -> U) -> PartitionAnswer<U> {
        PartitionAnswer { outcome: self.outcome.map(form), state: self.state, lease: self.lease }
    }

    /// Call this just before the answer is sent. Without a valid lease the answer is flagged as unleased, and after the
    /// grace time it becomes an error.
    ///
    /// Both the current lease and the one under which the answer was computed must hold. A lease that has since been
    /// revoked permits nothing, and a renewed one belongs to a newer image, in which another broker may lead.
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
    /// For `read_committed` readers only: the aborted transactions that have records in these batches, ordered by their
    /// first offsets.
    pub aborted: Vec<AbortedTransaction>,
    /// The size of the next batch, if it was not read because the reader must first reserve memory for it.
    pub withheld: usize,
    /// The reader's [`super::watch::Watch`] will learn of the partition's next change.
    pub is_watched: bool,
    /// The largest timestamp in each header is known to be that of its records.
    pub has_right_times: bool,
    /// See [`log::Basis::salvaged_in`]. An answer without batches may have 0 instead.
    pub salvaged_in: u32,
}

impl From<Bytes> for Batches {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, ..Self::default() }
    }
}

impl PartitionAnswer<Batches> {
    /// Size of the records that it brings.
    pub fn record_bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |batches| batches.bytes.len())
    }

    /// The size of the records, including a withheld batch.
    pub fn needed_bytes(&self) -> usize {
        self.outcome.as_ref().map_or(0, |batches| batches.bytes.len() + batches.withheld)
    }
}

/// The answer to a producer, after checking the lease: the offset of its first record.
pub fn produced(outcome: ProduceOutcome, now: &Now) -> Result<u64, ErrorCode> {
    match outcome {
        ProduceOutcome::Written { base, guard, .. } if now.permits(guard) => Ok(base),
        ProduceOutcome::Written { .. } => Err(ErrorCode::LeaseExpiredAfterAppend),
        ProduceOutcome::Refused(code) => Err(code),
    }
}

/// The answer to a request to delete records, after checking the lease: the new log start.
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
        let lease = Lease { valid_from: 0, valid_until: 400, grace_until: 1_000 };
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
