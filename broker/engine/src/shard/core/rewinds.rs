//! Schedules the rewinds of a shard's partitions: a few steps in each turn, and the partitions in rotation, so that neither a
//! thousand rewinds nor one long tail keeps the others waiting. A rebuild of producers that damage has put off is scheduled like a rewind.

use protocol::ids::{Millis, TopicPartition};
use std::collections::BTreeSet;

use super::{CoreIo, ShardCore};
use crate::limits::{REWIND_STEPS_PER_TURN, STORE_RETRY_MS};
use crate::partition::RewindProgress;
use broker_replica::lease::Now;

#[derive(Debug, Default)]
pub(super) struct Rewinds {
    /// When each partition takes its next step, and among equal times in the order of queueing.
    queue: BTreeSet<(Millis, u64, TopicPartition)>,
    queued: BTreeSet<TopicPartition>,
    tickets: u64,
    is_stopped: bool,
}

impl Rewinds {
    fn push(&mut self, at: TopicPartition, due: Millis) {
        if self.queued.insert(at) {
            self.tickets += 1;
            self.queue.insert((due, self.tickets, at));
        }
    }

    fn pop(&mut self, now: Millis) -> Option<TopicPartition> {
        self.next_deadline().filter(|due| *due <= now)?;
        let (.., at) = self.queue.pop_first()?;
        self.queued.take(&at)
    }

    pub(super) fn next_deadline(&self) -> Option<Millis> {
        self.queue.first().filter(|_| !self.is_stopped).map(|(due, ..)| *due)
    }
}

impl<Io: CoreIo> ShardCore<Io> {
    /// Queues a partition if its image asks for a rewind, or it lacks its producers.
    pub(super) fn queue_rewind(&mut self, at: TopicPartition, now: Now) {
        if self.partition(at).is_some_and(|partition| partition.is_cut_due()) {
            self.rewinds.push(at, now.at);
        }
    }

    pub(super) fn rewind_some(&mut self, now: Now) {
        for _ in 0..REWIND_STEPS_PER_TURN {
            let Some(at) = self.rewinds.pop(now.at) else { return };
            let Some(partition) = self.partitions.get_mut(&at) else { continue };
            if partition.waits_for_repair(now, &mut self.io) {
                self.rewinds.push(at, now.at.saturating_add(STORE_RETRY_MS));
                continue;
            }
            // An image may have withdrawn the order, and given the replica a role.
            if self.io.can_lend() && partition.is_cut_due() {
                self.lend(at);
                continue;
            }
            self.io.progressed();
            let progress = partition.rewind(self.io.time_after(now), &mut self.io);
            self.after_cut(at, progress, now);
        }
    }

    pub(super) fn after_cut(&mut self, at: TopicPartition, progress: RewindProgress, now: Now) {
        // The partition has forgotten or missed what its link has allowed.
        self.kept.clear();
        match progress {
            RewindProgress::Done => {}
            RewindProgress::Working => self.rewinds.push(at, now.at),
            RewindProgress::NoRoom => self.rewinds.push(at, now.at.saturating_add(STORE_RETRY_MS)),
        }
        self.touched.insert(at);
    }

    /// The broker is stopping, so no more steps begin.
    pub(crate) fn stop_rewinds(&mut self) {
        self.rewinds.is_stopped = true;
    }
}
