//! Spreads the purge of many partitions over several turns. Each one costs a rename, which can wait for the thread that deletes the
//! others, and the shard serves nobody meanwhile.

use broker_replica::lease::{Lease, Now};
use protocol::ids::{Millis, TopicPartition};
use std::collections::BTreeSet;

use super::images::complain;
use super::{CoreIo, ShardCore};
use crate::limits::{PURGE_PAUSE_MS, PURGE_TURN_MS};
use crate::metadata::reconcile::Op;

/// The partitions that have lost their role, and wait for their turn.
#[derive(Debug, Default)]
pub(super) struct Purges {
    waiting: BTreeSet<TopicPartition>,
    due: Millis,
}

impl Purges {
    pub(super) fn next_deadline(&self) -> Millis {
        if self.waiting.is_empty() { Millis::MAX } else { self.due }
    }

    pub(super) fn contains(&self, at: TopicPartition) -> bool {
        self.waiting.contains(&at)
    }
}

impl<Io: CoreIo> ShardCore<Io> {
    pub(super) fn purge_later(&mut self, at: TopicPartition, now: Now) {
        self.withdraw(at, now);
        self.purges.waiting.insert(at);
        self.purges.due = now.at + PURGE_PAUSE_MS;
    }

    pub(super) fn purge_some(&mut self, mut now: Now) {
        if now.at < self.purges.next_deadline() {
            return;
        }
        let end = now.at + PURGE_TURN_MS;
        while let Some(&at) = self.purges.waiting.first().filter(|_| now.at < end) {
            self.purge(at, now);
            now = self.io.time_after(now);
        }
        self.purges.due = now.at + PURGE_PAUSE_MS;
    }

    /// A link can create a purged topic again under the same id. That must not find the old logs.
    pub(super) fn purge_returned_topics(&mut self, now: Now) {
        let has_returned = |at: &TopicPartition| self.image.topics.get(at.topic).is_some();
        let returned: Vec<_> = self.purges.waiting.iter().copied().filter(has_returned).collect();
        for at in returned {
            self.purge(at, now);
        }
    }

    /// The next process may not learn of the purge, and would then keep the logs as strays.
    pub(super) fn purge_before_closing(&mut self) {
        let now = self.io.time_after(Now { at: self.purges.due, lease: Lease::NONE });
        while let Some(&at) = self.purges.waiting.first() {
            self.purge(at, now);
        }
    }

    /// If this fails, the next plan repeats it.
    fn purge(&mut self, at: TopicPartition, now: Now) {
        self.purges.waiting.remove(&at);
        let Some(epoch) = self.epoch else { return };
        let is_logged = self.postponed;
        match self.attempt(Op::Purge(at), epoch, now) {
            Ok(shortage) => complain(shortage.as_slice(), is_logged),
            Err(fatal) => self.io.fatal(fatal),
        }
    }
}
