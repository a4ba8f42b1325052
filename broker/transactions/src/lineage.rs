//! What a transactional id remembers of its past, and what it does once the coordinator's log may have lost records.
//!
//! The lost records, or those of the other side of a split, may have given out further epochs of the producer id. So that id retires: it is
//! replaced when its epoch would rise. This disturbs no client, and is done on mere suspicion. If records were given up, the coordinator
//! may have forgotten partitions of the open transaction, and the producer is fenced as well.

use crate::limits::COMMITTED_RUNS_MAX;
use crate::settings::Settings;
use crate::transaction::{Outcome, Producer};
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::metadata::names::{TRANSACTIONS_TOPIC, coordinator_index};
use protocol::metadata::recovery::is_across_recovery;

/// The leader epochs of the coordinator's own partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogEpochs {
    pub(crate) current: LeaderEpoch,
    /// The latest whose leader was not known to have all records.
    doubtful: Option<LeaderEpoch>,
    /// The latest that began with an unclean election.
    given_up: Option<LeaderEpoch>,
}

impl LogEpochs {
    /// None while no lineage is kept.
    pub(crate) fn of(settings: &Settings, transactional_id: &str) -> Option<Self> {
        let topic = settings.topics.by_name(TRANSACTIONS_TOPIC).filter(|_| settings.keeps_lineage)?;
        let partition = coordinator_index(transactional_id, topic.partitions.len());
        let state = topic.partition(partition)?;
        let election = settings.topics.last_unclean(TopicPartition { topic: topic.id, partition });
        let given_up = election.and_then(|election| election.leader_epoch);
        Some(Self { current: state.leader_epoch, doubtful: state.unclean_epoch, given_up })
    }
}

/// Consecutive epochs of a producer id. Each had a commit and no abort.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CommittedRun {
    pub(crate) producer: i64,
    pub(crate) first: i16,
    pub(crate) last: i16,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// The leader epoch up to which losses are accounted for. None until a coordinator here keeps the lineage.
    pub(crate) checked_in: Option<LeaderEpoch>,
    /// The producer id gets no further epoch.
    pub(crate) is_retiring: bool,
    /// Every running producer is refused, until a new one begins.
    pub(crate) is_fenced: bool,
    /// No transaction of the current producer epoch can have been aborted.
    pub(crate) is_without_aborts: bool,
    /// The producer id that retired last, with its last epoch.
    pub(crate) retired: Option<Producer>,
    /// Oldest first.
    pub(crate) committed: Vec<CommittedRun>,
}

impl Lineage {
    /// Accounts for the losses since the last call. That needs no record: the next coordinator would conclude the same.
    pub(crate) fn check(&mut self, current: Producer, epochs: LogEpochs) {
        let checked_in = self.checked_in.replace(epochs.current);
        let since = checked_in.unwrap_or_default();
        if Some(since) < epochs.doubtful || is_across_recovery(since, epochs.current) {
            self.is_retiring = true;
            self.may_have_aborted(current);
        }
        self.is_fenced |= checked_in.is_some() && checked_in < epochs.given_up;
    }

    /// What still holds in another cluster.
    pub(crate) fn imported(self) -> Self {
        Self { checked_in: None, is_without_aborts: false, committed: Vec::new(), ..self }
    }

    /// A transaction of this producer is decided. `has_own_epoch`: as under `transaction.version` 2.
    pub(crate) fn ended(&mut self, producer: Producer, outcome: Outcome, has_own_epoch: bool) {
        if outcome == Outcome::Abort {
            return self.may_have_aborted(producer);
        }
        if self.checked_in.is_none() || !(self.is_without_aborts || has_own_epoch) {
            return;
        }
        let Producer { id, epoch } = producer;
        match self.committed.last_mut().filter(|run| run.producer == id && run.last.saturating_add(1) >= epoch) {
            Some(run) => run.last = epoch,
            None => self.committed.push(CommittedRun { producer: id, first: epoch, last: epoch }),
        }
        self.committed.drain(..self.committed.len().saturating_sub(COMMITTED_RUNS_MAX));
    }

    fn may_have_aborted(&mut self, producer: Producer) {
        self.is_without_aborts = false;
        if let Some(run) = self.committed.pop_if(|run| (run.producer, run.last) == (producer.id, producer.epoch))
            && run.first < run.last
        {
            self.committed.push(CommittedRun { last: run.last - 1, ..run });
        }
    }

    /// `next` is the current producer from now on. It may be the same as before.
    pub(crate) fn advance(&mut self, former: Option<Producer>, next: Producer) {
        if former != Some(next) {
            self.is_without_aborts = self.checked_in.is_some();
        }
        if self.is_retiring && former.is_some_and(|former| former.id != next.id) {
            (self.is_retiring, self.retired) = (false, former);
        }
    }

    /// Whether all decided transactions of this producer epoch are known to have committed.
    pub(crate) fn has_committed(&self, producer: Producer) -> bool {
        self.committed.iter().any(|run| run.producer == producer.id && (run.first..=run.last).contains(&producer.epoch))
    }

    pub(crate) fn has_retired(&self, producer_id: i64) -> bool {
        self.retired.is_some_and(|retired| retired.id == producer_id)
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of_val(self.committed.as_slice())
    }
}
