//! What a transactional id remembers of its past, and what it does once the coordinator's log may have lost records.
//!
//! The lost records, or those of the other side of a split, may have given out further epochs of the producer id. So that id retires: it is
//! replaced when its epoch would rise. This disturbs no client, and is done on mere suspicion. If records were given up, or a recovery
//! has gone on without a replica, the coordinator may have forgotten partitions, an abort or a newer producer. It then fences as well.
//!
//! Under `transaction.version` 1 a request does not say which transaction it means, and the coordinator may be several behind. So a producer
//! id that is in doubt adds and commits nothing more under that version.

use crate::limits::COMMITTED_RUNS_MAX;
use crate::marks::{Marks, Position};
use crate::settings::Settings;
use crate::transaction::{Ending, Outcome, Producer};
use protocol::ids::{LeaderEpoch, LinkId, TopicPartition};
use protocol::metadata::names::{TRANSACTIONS_TOPIC, coordinator_index};
use protocol::metadata::recovery::is_across_recovery;
use protocol::metadata::topics::TopicsImage;

/// The leader epochs of the coordinator's own partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogEpochs {
    pub(crate) current: LeaderEpoch,
    /// The latest whose leader was not known to have all records.
    doubtful: Option<LeaderEpoch>,
    /// The latest that began with an unclean election.
    given_up: Option<LeaderEpoch>,
    /// When it or a recovery has lost ids, in ms since 1970, and after how many ms those would have expired.
    pub(crate) lost_ids: Option<(i64, i64)>,
    /// See [`Settings::lossless_since`].
    lossless_since: Option<LeaderEpoch>,
}

impl LogEpochs {
    /// None while no lineage is kept.
    pub(crate) fn of(settings: &Settings, transactional_id: &str) -> Option<Self> {
        let topic = settings.topics.by_name(TRANSACTIONS_TOPIC).filter(|_| settings.keeps_lineage)?;
        let partition = coordinator_index(transactional_id, topic.partitions.len());
        let state = topic.partition(partition)?;
        let election = settings.topics.last_unclean(TopicPartition { topic: topic.id, partition });
        let given_up = election.and_then(|election| election.leader_epoch);
        let lost_at = election.map(|election| election.at_ms).max(settings.lossy_at_ms);
        Some(Self {
            current: state.leader_epoch,
            doubtful: state.unclean_epoch,
            given_up,
            lost_ids: lost_at.map(|at_ms| (i64::try_from(at_ms).unwrap_or(i64::MAX), settings.id_expiration_ms)),
            lossless_since: settings.lossless_since,
        })
    }

    fn has_lossy_recovery_after(self, epoch: LeaderEpoch) -> bool {
        is_across_recovery(epoch, self.current) && self.lossless_since.is_none_or(|lossless| epoch < lossless)
    }
}

/// Consecutive epochs of a producer id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EpochRun {
    pub(crate) producer: i64,
    pub(crate) first: i16,
    pub(crate) last: i16,
}

impl EpochRun {
    fn has(&self, producer: Producer) -> bool {
        self.producer == producer.id && (self.first..=self.last).contains(&producer.epoch)
    }
}

fn extend(runs: &mut Vec<EpochRun>, Producer { id, epoch }: Producer) {
    match runs.last_mut().filter(|run| run.producer == id && run.last.saturating_add(1) >= epoch) {
        Some(run) => run.last = epoch,
        None => runs.push(EpochRun { producer: id, first: epoch, last: epoch }),
    }
    runs.drain(..runs.len().saturating_sub(COMMITTED_RUNS_MAX));
}

/// A link of a commit, and its turn when that was decided.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LinkTurn {
    pub(crate) link: LinkId,
    pub(crate) turn: u64,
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
    /// Epochs with a commit and no abort, oldest first.
    pub(crate) committed: Vec<EpochRun>,
    /// Epochs whose only transaction was aborted, oldest first.
    pub(crate) aborted: Vec<EpochRun>,
    /// The last producer id of which a recovery or an unclean election may have lost records.
    pub(crate) doubted: Option<i64>,
    /// The last one whose open transaction such records may have committed.
    pub(crate) unsettled: Option<i64>,
    /// How many transactions have got a number. Only those of `transaction.version` 1 need one.
    pub(crate) numbered: u64,
    /// Whether the open or latest transaction has one.
    pub(crate) has_number: bool,
    pub(crate) marks: Marks,
    /// Those of the last commit.
    pub(crate) turns: Vec<LinkTurn>,
}

impl Lineage {
    /// Accounts for the losses since the last call. Unless it [needs a record](Self::needs_record), the next coordinator would conclude the same.
    /// `is_unsettled`: a transaction is open, and its producer epoch could still have had a commit.
    /// Returns whether the producer goes on although an unconfirmed election may have lost records.
    pub(crate) fn check(&mut self, current: Producer, is_unsettled: bool, epochs: LogEpochs) -> bool {
        let checked_in = self.checked_in.replace(epochs.current);
        let since = checked_in.unwrap_or_default();
        let (is_doubtful, is_recovered) = (Some(since) < epochs.doubtful, is_across_recovery(since, epochs.current));
        if is_doubtful || is_recovered {
            self.is_retiring = true;
            self.may_have_aborted(current);
        }
        if checked_in.is_none() {
            return false;
        }
        // An election is also doubtful if one broker has started late. Refusing commits then would cost applications more than it saves.
        let is_given_up = checked_in < epochs.given_up;
        let is_lossy = epochs.has_lossy_recovery_after(since);
        if is_given_up || is_lossy {
            self.doubted = Some(current.id);
            self.unsettled = is_unsettled.then_some(current.id).or(self.unsettled);
        }
        // After a recovery, the winner of such an election may long have been out of the ISR.
        let is_unconfirmed = epochs.doubtful.is_some_and(|doubtful| is_across_recovery(since, doubtful));
        self.is_fenced |= is_given_up || is_lossy && is_unconfirmed;
        is_doubtful && self.doubted != Some(current.id)
    }

    /// Whether the result of the next check has to be stored. Otherwise a later loss would go unnoticed in a lineage that was never checked,
    /// and a later unconfirmed election would pass for the first one after a recovery.
    pub(crate) fn needs_record(&self, epochs: LogEpochs) -> bool {
        self.checked_in.is_none_or(|since| epochs.has_lossy_recovery_after(since))
    }

    /// What still holds in another cluster. A link has the same id and turns there, so a commit that another link may have lost is refused.
    pub(crate) fn imported(self) -> Self {
        let Self { is_retiring, is_fenced, retired, doubted, numbered, turns, .. } = self;
        Self { is_retiring, is_fenced, retired, doubted, numbered, turns, ..Self::default() }
    }

    /// A transaction begins. `has_own_epoch`: as under `transaction.version` 2.
    pub(crate) fn opened(&mut self, has_own_epoch: bool) {
        self.has_number = self.checked_in.is_some() && !has_own_epoch;
        self.numbered += u64::from(self.has_number);
    }

    /// That of the open or latest transaction.
    pub(crate) fn number(&self) -> Option<u64> {
        self.has_number.then_some(self.numbered)
    }

    /// A transaction of this producer is decided. `ends_epoch`: the epoch rises with that.
    pub(crate) fn ended(&mut self, producer: Producer, outcome: Outcome, ends_epoch: bool) {
        let is_kept = self.checked_in.is_some();
        if outcome == Outcome::Abort {
            self.may_have_aborted(producer);
            if is_kept && ends_epoch && !self.has_number && self.unsettled != Some(producer.id) {
                extend(&mut self.aborted, producer);
            }
        } else if is_kept && (self.is_without_aborts || ends_epoch) {
            extend(&mut self.committed, producer);
        }
    }

    /// Whether lost records may contradict what these markers would do: a commit could end a later transaction, or an abort one that had
    /// committed.
    pub(crate) fn distrusts(&self, ending: Ending) -> bool {
        match ending.outcome {
            Outcome::Commit => !ending.bumps_epoch && self.numbered > 0 && self.doubted == Some(ending.producer.id),
            Outcome::Abort => self.unsettled == Some(ending.producer.id),
        }
    }

    /// Markers are committed at these positions.
    pub(crate) fn marked(&mut self, ending: Ending, written: &[(TopicPartition, Position)], topics: &TopicsImage) {
        if !self.distrusts(ending) {
            self.marks.add(ending.writer(), ending.outcome, written, topics);
        }
    }

    fn may_have_aborted(&mut self, producer: Producer) {
        self.is_without_aborts = false;
        if let Some(run) = self.committed.pop_if(|run| (run.producer, run.last) == (producer.id, producer.epoch))
            && run.first < run.last
        {
            self.committed.push(EpochRun { last: run.last - 1, ..run });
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
        self.committed.iter().any(|run| run.has(producer))
    }

    pub(crate) fn has_aborted(&self, producer: Producer) -> bool {
        self.aborted.iter().any(|run| run.has(producer))
    }

    /// The producer ids of which outcomes are known. One may come more than once.
    pub(crate) fn producer_ids(&self) -> impl Iterator<Item = i64> {
        let marked = self.marks.by_partition.values().flatten().map(|mark| mark.producer.id);
        self.committed.iter().chain(&self.aborted).map(|run| run.producer).chain(marked)
    }

    pub(crate) fn has_retired(&self, producer_id: i64) -> bool {
        self.retired.is_some_and(|retired| retired.id == producer_id)
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<EpochRun>() * (self.committed.len() + self.aborted.len()) + self.marks.bytes()
    }
}
