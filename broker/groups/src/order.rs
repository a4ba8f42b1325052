//! Keeps a member's commit that its client has given up from replacing a later one.
//!
//! Commits over gRPC have a sequence number. Kafka's have none, but a connection keeps its requests in order, and carries none from before
//! it was accepted. So a connection is refused if it is older than something that the commit must not undo. A client that still waits
//! retries on a new one.
//!
//! Only a rewind keeps an older connection from advancing offsets. Clients with a pool use such connections all the time, and Sarama makes
//! only a few attempts at its last commit after a coordinator has moved, all on the connection that it has.

use crate::change::Change;
use crate::group::Group;
use crate::requests::Client;
use crate::step::Step;
use kafka::error::KafkaError;
use protocol::ids::Millis;

/// The error for offsets that may be delayed ones. Close their connection then, so that a client which still waits retries on a new one.
pub const OUTDATED_CONNECTION: KafkaError = KafkaError::CoordinatorNotAvailable;

/// What a member's commits so far demand of its next one. Times are not stored, because they mean nothing to another broker.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CommitOrder {
    /// The highest sequence number.
    sequence: u64,
    /// The last one that has skipped a number. Only lower ones can still be under way, so this is all that the log needs.
    pub(crate) stored_sequence: u64,
    /// A connection that was accepted before this must not lower an offset, because the member may have committed elsewhere since.
    committed_at: Millis,
    /// One that was accepted before this must not commit at all, because that could undo a rewind.
    rewound_at: Millis,
}

/// A commit, as far as its order is concerned.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Commit<'a> {
    pub(crate) member_id: &'a str,
    pub(crate) client: &'a Client,
    pub(crate) is_transactional: bool,
    /// Whether one of its offsets is below a committed or pending one.
    pub(crate) sets_back: bool,
}

impl CommitOrder {
    /// Takes the sequence number from the member's record.
    pub(crate) fn restore(&mut self, stored_sequence: u64) {
        (self.sequence, self.stored_sequence) = (self.sequence.max(stored_sequence), stored_sequence);
    }

    /// Notes a commit, unless it may have been overtaken. Returns whether `stored_sequence` has changed.
    fn admit(&mut self, commit: Commit<'_>, now: Millis) -> Result<bool, KafkaError> {
        match (commit.client.connection, commit.client.sequence) {
            (None, 0) => {}
            (None, sequence) => {
                let skips = sequence.checked_sub(self.sequence).ok_or(OUTDATED_CONNECTION)? > 1;
                self.sequence = sequence;
                if skips {
                    self.stored_sequence = sequence;
                }
                return Ok(skips);
            }
            // The producer's connection has been checked by now, and says nothing about the order on the member's.
            (Some(_), _) if commit.is_transactional => self.note(now, commit.sets_back),
            (Some(connection), _) => {
                let at = connection.accepted_at;
                if at < self.rewound_at || (commit.sets_back && at < self.committed_at) {
                    return Err(OUTDATED_CONNECTION);
                }
                self.note(at, commit.sets_back);
            }
        }
        Ok(false)
    }

    /// Notes a commit that may have overtaken those on connections from before `at`.
    fn note(&mut self, at: Millis, sets_back: bool) {
        self.committed_at = self.committed_at.max(at);
        if sets_back {
            self.rewound_at = at;
        }
    }
}

impl Group {
    /// Call this after loading. Any connection that is open by now may carry a commit that was overtaken at an earlier coordinator.
    pub(crate) fn distrust_connections(&mut self, now: Millis) {
        let classic = self.classic.iter_mut().flat_map(|group| group.members.values_mut()).map(|it| &mut it.order);
        let consumer = self.consumer.iter_mut().flat_map(|group| group.members.values_mut()).map(|it| &mut it.order);
        for order in classic.chain(consumer) {
            order.committed_at = now;
        }
    }

    /// Rejects a commit that a later one of its member may have overtaken.
    pub(crate) fn keep_order(&mut self, step: &mut Step<'_>, commit: Commit<'_>) -> Result<(), KafkaError> {
        let (id, now) = (commit.member_id, step.now.mono);
        if let Some(member) = self.classic.as_mut().and_then(|classic| classic.members.get_mut(id)) {
            member.order.admit(commit, now)?;
        } else if let Some(consumer) = &mut self.consumer
            && let Some(member) = consumer.members.get_mut(id)
            && member.order.admit(commit, now)?
        {
            let record = Change::CurrentAssignment(id.to_owned(), Some(member.current.written()));
            consumer.write(step, record);
        }
        Ok(())
    }
}
