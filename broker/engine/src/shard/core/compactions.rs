//! Schedules the compactions of a shard's partitions, one at a time. Among logs that become due together, the most
//! urgent goes first. Logs that become due later queue behind them, so none starves.

use log::{Compaction, LogError};
use protocol::ids::TopicPartition;
use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};

use super::{CoreIo, Deferred, ShardCore};
use crate::partition::compaction_choice::Need;
use crate::partition::io::PartitionInstance;
use broker_replica::lease::Now;

#[derive(Debug, Default)]
pub(super) struct Compactions {
    /// The queue of partitions that need compaction. Each retention run checks whether they still do.
    due: VecDeque<TopicPartition>,
    running: Option<PartitionInstance>,
}

impl Compactions {
    /// Updates the queue from the partitions' current needs.
    fn look(&mut self, mut needs: Vec<(Need, TopicPartition)>) {
        needs.sort_unstable_by_key(|(need, at)| (Reverse(*need), *at));
        let needed: BTreeSet<TopicPartition> = needs.iter().map(|(_, at)| *at).collect();
        self.due.retain(|at| needed.contains(at));
        let known = self.due.iter().copied().chain(self.running.map(|instance| instance.at));
        let known: BTreeSet<TopicPartition> = known.collect();
        self.due.extend(needs.into_iter().map(|(_, at)| at).filter(|at| !known.contains(at)));
    }
}

impl<Io: CoreIo> ShardCore<Io> {
    /// Updates the queue, and starts the first compaction unless one is running.
    pub(super) fn compact(&mut self, needs: Vec<(Need, TopicPartition)>, now: Now) {
        self.compactions.look(needs);
        self.compact_next(now);
    }

    fn compact_next(&mut self, now: Now) {
        let time = self.expiry_time(now);
        while self.compactions.running.is_none()
            && let Some(at) = self.compactions.due.pop_front()
        {
            let (config, Some(partition)) = (self.image.topic_config(at.topic), self.partitions.get_mut(&at)) else {
                continue;
            };
            if let Some(compaction) = partition.begin_compaction(&config, time, now, &mut self.io) {
                self.compactions.running = Some(partition.instance());
                self.io.compact(partition.instance(), compaction);
            }
            self.touched.insert(at);
        }
    }

    /// Switches a log to a segment that a compaction has ready. False: the compaction has to end.
    pub fn switch(&mut self, instance: PartitionInstance, compaction: &mut Compaction, now: Now) -> bool {
        let partition = self.partitions.get_mut(&instance.at).filter(|partition| partition.instance() == instance);
        let goes_on = partition.is_some_and(|partition| partition.switch(compaction, now, &mut self.io));
        self.touched.insert(instance.at);
        goes_on
    }

    /// A compaction has ended.
    pub fn compacted(&mut self, instance: PartitionInstance, outcome: Result<(), LogError>, now: Now) {
        self.compactions.running = None;
        self.end_compaction(instance, outcome, now);
        self.compact_next(now);
    }

    pub(super) fn end_compaction(&mut self, instance: PartitionInstance, outcome: Result<(), LogError>, now: Now) {
        if let Some(partition) = self.partitions.get_mut(&instance.at).filter(|p| p.instance() == instance) {
            partition.compacted(outcome, now, &mut self.io);
            self.touched.insert(instance.at);
        } else if let Some(deferred) = self.lent.get_mut(&instance.at) {
            deferred.push(Deferred::Compacted(instance, outcome));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    #[test]
    fn a_log_that_waits_is_not_overtaken_by_others_that_become_due_later() {
        let mut compactions = Compactions::default();
        compactions.look(vec![(Need::Dirty(1), at(1)), (Need::Dirty(3), at(3)), (Need::Overdue(2), at(2))]);
        assert_eq!(compactions.due, [at(2), at(3), at(1)], "the one that needs it most is the first");
        let slot = 1;
        compactions.running = compactions.due.pop_front().map(|at| PartitionInstance { at, slot });
        let busy = [at(2), at(4), at(5)].map(|at| (Need::Overdue(9), at));
        compactions.look([&busy[..], &[(Need::Dirty(1), at(1))]].concat());
        assert_eq!(compactions.due, [at(1), at(4), at(5)], "one runs, and one does not need it any more");
    }
}
