//! Spreads the purge of many partitions over several turns. Each one costs a rename, which can wait for the thread that deletes the
//! others, and the shard serves nobody meanwhile.
//!
//! It also remembers which purges this shard has seen, since the image may not. Any other log that the image does not know may have been
//! lost by controllers that have gone back.

use broker_replica::lease::{Lease, Now};
use protocol::ids::{Millis, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

use super::images::complain;
use super::{CoreIo, ShardCore};
use crate::limits::{PURGE_PAUSE_MS, PURGE_TURN_MS};
use crate::metadata::reconcile::Op;

/// The purges that this shard has not finished.
#[derive(Debug, Default)]
pub(super) struct Purges {
    /// The partitions that have lost their role, and wait for their turn.
    waiting: BTreeSet<TopicPartition>,
    due: Millis,
    /// The purged topics whose logs may still be here, each with the time of its creation if the image before the purge had it.
    seen: BTreeMap<TopicId, Option<u64>>,
}

impl Purges {
    pub(super) fn next_deadline(&self) -> Millis {
        if self.waiting.is_empty() { Millis::MAX } else { self.due }
    }

    pub(super) fn contains(&self, at: TopicPartition) -> bool {
        self.waiting.contains(&at)
    }

    /// Whether the topic of a log was seen to be purged. A log that names its topic's creation may belong to a later one with that id.
    pub(super) fn explains(&self, topic: TopicId, created_ms: Option<u64>) -> bool {
        self.seen.get(&topic).is_some_and(|purged| created_ms.is_none() || created_ms == *purged)
    }
}

impl<Io: CoreIo> ShardCore<Io> {
    /// Call it before the image that lacks these topics replaces the present one.
    pub(super) fn note_purges(&mut self, purged: &BTreeSet<TopicId>) {
        for id in purged {
            self.purges.seen.insert(*id, self.image.topics.get(*id).map(|topic| topic.created_ms));
        }
    }

    /// Part of housekeeping, after the damaged logs have been judged.
    pub(super) fn forget_finished_purges(&mut self) {
        let is_purging = self.postponed || !self.unpurged.is_empty() || !self.purges.waiting.is_empty();
        if !is_purging && self.damaged.is_listed() {
            self.purges.seen.clear();
        }
    }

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
