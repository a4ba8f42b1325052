//! Writes a batch, and provides the two barriers that precede a decision. A write names the term in which it was
//! decided, and is refused before it is appended unless this node still leads in that term. A write that was not
//! definitely refused may still commit.

use super::member::Quorum;
use super::types::alias::CommittedLeaderId;
use super::types::{BatchBytes, Lead, Verdict};
use crate::limits::{BARRIER_DEADLINE, DISK_WRITE_FLOOR_BYTES, WRITE_DEADLINE_BASE, deadline_for};
use bytes::Bytes;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, ForwardReason};
use openraft::impls::ProgressResponder;
use std::time::Duration;
use tokio::time::Instant;

/// Why a batch has no verdict.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// The batch was not appended, because this node does not lead in that term.
    #[error("this controller does not lead in term {term}")]
    NotLeader { term: u64 },
    /// The batch was not appended, because this controller's disk is nearly full.
    #[error(
        "the controller's disk has less than {DISK_WRITE_FLOOR_BYTES} bytes of room: free some, nothing was written"
    )]
    DiskFull,
    /// The batch may have been committed, or may still be committed later.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
}

/// Pause before retrying a write that was refused because the leader had no valid lease, as happens right after an
/// election.
const LEASE_RETRY: Duration = Duration::from_millis(10);

impl Quorum {
    /// Writes one batch as one entry, and returns the result of applying it.
    /// After [`WriteError::Unknown`] the caller must pass [`Self::resolve_write`] before it decides again in this term.
    pub async fn write(&self, term: u64, batch: Bytes) -> Result<Verdict, WriteError> {
        if self.refuses_writes() {
            return Err(WriteError::DiskFull);
        }
        self.write_on_full_disk(term, batch).await
    }

    /// Like [`Self::write`], but allowed on a nearly full disk. For batches that help to free space.
    pub async fn write_on_full_disk(&self, term: u64, batch: Bytes) -> Result<Verdict, WriteError> {
        let limit = Duration::from_millis(self.timers.write_deadline_ms(batch.len()));
        let limit = limit.max(deadline_for(WRITE_DEADLINE_BASE, batch.len()));
        let deadline = Instant::now() + limit;
        loop {
            match tokio::time::timeout_at(deadline, self.write_once(term, batch.clone())).await {
                Ok(Ok(Some(verdict))) => return Ok(verdict),
                Ok(Ok(None)) if Instant::now() + LEASE_RETRY < deadline => tokio::time::sleep(LEASE_RETRY).await,
                Ok(Ok(None)) => return Err(WriteError::NotLeader { term }),
                Ok(Err(error)) => return Err(error),
                Err(_) => return Err(WriteError::Unknown(format!("the batch was not applied within {limit:?}"))),
            }
        }
    }

    /// Returns None if the leader had no valid lease and refused the write before appending it. The write may then be repeated in the same
    /// term.
    async fn write_once(&self, term: u64, batch: Bytes) -> Result<Option<Verdict>, WriteError> {
        let (responder, answer) = ProgressResponder::complete_only();
        self.raft
            .write(BatchBytes(batch))
            .with_leader(CommittedLeaderId::new(term))
            .responder(responder)
            .await
            .map_err(|fatal| WriteError::Unknown(fatal.to_string()))?;
        match answer.await {
            Ok(Ok(written)) => Ok(Some(written.data)),
            Ok(Err(ClientWriteError::ForwardToLeader(forward))) => {
                let still_leads = *self.lead.borrow() == Lead::Me { term };
                let may_repeat = forward.reason == ForwardReason::LeaseExpired && still_leads;
                if may_repeat { Ok(None) } else { Err(WriteError::NotLeader { term }) }
            }
            Ok(Err(other)) => Err(WriteError::Unknown(other.to_string())),
            Err(_) => Err(WriteError::Unknown("raft dropped the write".to_owned())),
        }
    }

    /// The read barrier. It waits until a majority has confirmed that this node leads in `term`, and until this node
    /// has applied an entry of this term and everything that was committed before the call.
    pub async fn barrier(&self, term: u64) -> Result<(), WriteError> {
        let confirmed = tokio::time::timeout(BARRIER_DEADLINE, self.raft.ensure_linearizable(ReadPolicy::ReadIndex));
        match confirmed.await {
            Ok(Ok(_)) if *self.lead.borrow() == (Lead::Me { term }) => return Ok(()),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, term, "read barrier refused"),
            Err(_) => tracing::warn!(term, "read barrier not passed in {BARRIER_DEADLINE:?}"),
        }
        Err(WriteError::NotLeader { term })
    }

    /// Finds out what became of earlier writes in this term: writes an empty entry and waits until it is applied here. Every earlier
    /// write is then applied too, or will never be. The read barrier is not enough, since it does not wait for entries that are in the
    /// log but not committed.
    pub async fn resolve_write(&self, term: u64) -> Result<(), WriteError> {
        match tokio::time::timeout(BARRIER_DEADLINE, self.raft.write_blank()).await {
            Ok(Ok(written)) if written.log_id.leader_id.term == term => return Ok(()),
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::debug!(%error, term, "the empty entry was refused"),
            Err(_) => {
                return Err(WriteError::Unknown(format!("an empty entry was not applied in {BARRIER_DEADLINE:?}")));
            }
        }
        Err(WriteError::NotLeader { term })
    }
}
