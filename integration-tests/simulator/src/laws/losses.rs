//! What an unclean election, a recovery or the loss of a site's disks may lose.
//!
//! Each puts partitions *in doubt*: some brokers may lead without all committed records. The history of such a partition *forks* at
//! every new leader, and keeps exactly what that leader has. All laws then hold for the new history. A replica that still takes lost
//! records for committed is *astray*, and is judged again once it has dropped them.
//!
//! Never: takes the product's word for what was lost.

use super::Laws;
use super::history::History;
use super::law::{Law, holds};
use crate::node::Node;
use crate::process::Process;
use crate::sometimes::Sometimes;
use crate::told::Told;
use broker_engine::partition::Partition;
use broker_engine::partition::unknown_outcomes::UnknownOutcome;
use controller::decide::command::ReportedEnd;
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::metadata::recovery::{epoch_floor, is_across_recovery};
use protocol::metadata::topics::Topic;
use std::collections::{BTreeMap, BTreeSet};

impl Laws {
    /// From this epoch on, only the trusted brokers need to have the committed records.
    pub(crate) fn doubt(
        &mut self,
        at: TopicPartition,
        since: LeaderEpoch,
        trusted: BTreeSet<BrokerId>,
        image: &MetadataImage,
    ) {
        if self.replicas.is_given_up(at) {
            return;
        }
        self.replicas.doubt(at, since, trusted);
        self.strays.watch(at);
        if !image.cluster.allows(Feature::TransactionOutcomes) {
            self.transactions.give_up(at);
            self.transactions.unmarked.insert(at);
            self.transactions.are_excused |= image.topics.get(at.topic).is_some_and(Topic::is_internal);
        }
    }

    /// That version does not record which replicas of a deleted topic are complete, so a restore needs an unclean election.
    pub(super) fn note_deleted_at_version_1(&mut self, before: &MetadataImage, after: &MetadataImage) {
        if after.cluster.allows(Feature::TopicRestore) && !before.cluster.allows(Feature::TopicRestore) {
            self.without_members.extend(after.topics.deleted_partitions_after(None).map(|(at, _)| at));
        }
        self.without_members.retain(|at| after.topics.partition(*at).is_none_or(|state| state.leader.is_none()));
    }

    pub(crate) fn is_in_doubt(&self, at: TopicPartition) -> bool {
        self.replicas.history(at).is_some_and(|history| history.doubt.is_some())
    }

    /// Whether a partition was ever allowed to lose acknowledged records.
    pub(crate) fn may_have_lost(&self, at: TopicPartition) -> bool {
        self.replicas.is_given_up(at) || self.replicas.history(at).is_some_and(|history| history.fork.is_some())
    }

    /// Whether a partition has had a leader that did not need to have its records.
    pub(crate) fn has_had_doubted_leader(&self, at: TopicPartition) -> bool {
        self.replicas.history(at).is_some_and(|history| history.has_had_doubted_leader)
    }

    /// The leader epoch of the last fork, or 0.
    pub(crate) fn forked_in(&self, at: TopicPartition) -> LeaderEpoch {
        self.replicas.history(at).and_then(|history| history.fork).unwrap_or_default()
    }

    /// Names the history from which a replica answers. None: it is astray.
    pub(crate) fn branch_of(&self, partition: &Partition) -> Option<LeaderEpoch> {
        let is_astray = self.replicas.history(partition.at()).is_some_and(|history| history.is_astray(partition));
        (!is_astray).then(|| self.forked_in(partition.at()))
    }

    /// The end of what has been acknowledged.
    pub(crate) fn acked_end(&self, at: TopicPartition) -> u64 {
        self.replicas.acked_end(at)
    }

    /// A leader has passed its check, and names the end of its log. `acked` is from the time of the question.
    pub(crate) fn end_checked(
        &mut self,
        at: TopicPartition,
        epoch: LeaderEpoch,
        end: u64,
        acked: u64,
    ) -> Result<(), String> {
        self.tally.sometimes(Sometimes::CheckedEndGiven);
        let what = || format!("{at}: the leader of epoch {epoch} ends at {end}, and {acked} was acknowledged before");
        holds(Law::CheckedEndsAreCurrent, end >= acked || epoch < self.forked_in(at), what)
    }

    /// Whether a member has reason to give up its place and reset its log (B21). Either records of that log were lost, or it is from
    /// before a marked epoch or a recovery, and no committed record is left by which to compare it.
    pub(super) fn has_to_reset(&self, id: BrokerId, log: &ReportedEnd) -> bool {
        let marked = self.commits.image().and_then(|image| image.topics.partition(log.at)?.unclean_epoch);
        let predates_mark = log.last_epoch < marked.map(|epoch| epoch.0);
        let Some(history) = self.replicas.history(log.at) else {
            let has_to = self.foreign.has_to_reset(log.at, id, log.leader_epoch, self.is_compacted(log.at));
            return predates_mark && has_to != Some(false);
        };
        let is_incomparable = |last: u32| {
            (predates_mark || is_across_recovery(LeaderEpoch(last), log.leader_epoch))
                && (!history.retains_epoch(last) || history.has_deleted(log.log_end))
        };
        history.may_have_lost_from(log.last_epoch) || log.last_epoch.is_some_and(is_incomparable)
    }

    /// Checks an answer from a history that has forked since. It may have lost records, but no aborted ones, and needs its lease.
    pub(crate) fn observe_astray(&mut self, now: Millis, told: &Told<'_>) -> Result<(), String> {
        match *told {
            Told::Read { who, at, epoch, flagged, upto, .. } => {
                self.served(now, &Told::Read { who, at, epoch, flagged, upto, records: &[] })
            }
            Told::Latest { who, at, epoch, flagged, .. } => {
                self.served(now, &Told::Latest { who, at, epoch, flagged, offset: 0 })
            }
            Told::StableRead { who, at, records, .. } => self.transactions.judge_aborted(who, at, records),
            _ => self.observe(now, told),
        }
    }

    /// A replica has had a turn as the leader. If it is the first one, a history that is in doubt forks.
    pub(crate) fn follow_leader(
        &mut self,
        id: BrokerId,
        partition: &Partition,
        epoch: LeaderEpoch,
    ) -> Result<(), String> {
        let at = partition.at();
        let Some(doubt) = self.replicas.history(at).and_then(|history| history.doubt.as_ref()) else { return Ok(()) };
        if epoch < doubt.since || self.leaders.range((at, epoch)..=(at, LeaderEpoch(u32::MAX))).next().is_some() {
            return Ok(());
        }
        let (is_trusted, acked) = (doubt.trusted.contains(&id), self.acked_end(at));
        self.fork(at, epoch, Some((id, partition)));
        let what = || format!("{at}: broker {id} is trusted, and leads with {} of {acked} records", self.acked_end(at));
        holds(Law::MembersHoldTheAcked, !is_trusted || self.acked_end(at) == acked, what)
    }

    fn fork(&mut self, at: TopicPartition, epoch: LeaderEpoch, leader: Option<(BrokerId, &Partition)>) {
        let end = self.replicas.history(at).map_or(0, History::end);
        let offset = self.replicas.fork(at, epoch, leader);
        self.read.entry(at).or_default().retain(|read, _| *read < offset);
        let lost = self.acked.entry(at).or_default().split_off(&offset);
        self.tally.saw_if(!lost.is_empty(), Sometimes::HistoryForked);
        let values: BTreeSet<u64> = lost.values().copied().collect();
        self.transactions.forget_values(at, |value| values.contains(&value));
        self.transactions.forked(at);
        if offset < end {
            self.transactions.records_lost();
        }
        self.values.forked(at, self.replicas.committed_values(at).map(|(_, value)| value));
        self.strays.lose(at, lost);
        let topic = self.commits.image().and_then(|image| image.topics.get(at.topic)).filter(|it| it.is_internal());
        if let Some(topic) = topic.filter(|_| offset < end) {
            self.tally.sometimes(Sometimes::CoordinatorLostRecords);
            if topic.name == OFFSETS_TOPIC {
                self.transactions.forget_offsets(at.partition, epoch);
                self.groups.forget();
            } else {
                self.transactions.outcomes_lost();
            }
        }
    }

    /// The controllers, whose image was `lost`, were recovered from `survivor`.
    pub(super) fn recovered_controllers(
        &mut self,
        now: Millis,
        lost: &MetadataImage,
        survivor: &MetadataImage,
        first: &MetadataImage,
    ) {
        let since = epoch_floor(first.cluster.incarnation);
        self.depose(now, lost, first);
        let mut at_risk = at_risk_in_recovery(lost, survivor);
        for at in partitions(survivor) {
            for id in self.reinstate(at, lost, survivor) {
                at_risk.entry(at).or_insert_with(|| members(survivor, at)).remove(&id);
            }
        }
        for (at, trusted) in at_risk {
            self.doubt(at, since, trusted, first);
        }
        for at in partitions(lost).filter(|at| survivor.topics.partition(*at).is_none()) {
            self.tally.sometimes(Sometimes::RecoveryLostPartition);
            self.doubt(at, since, BTreeSet::new(), first);
            self.fork(at, since, None);
            self.groups.topic_deleted(at.topic);
            if lost.topics.get(at.topic).is_some_and(|topic| topic.name == OFFSETS_TOPIC) {
                self.groups.coordinator_lost(now);
            }
            let is_internal = lost.topics.get(at.topic).is_some_and(Topic::is_internal);
            self.transactions.are_excused |= is_internal && !first.cluster.allows(Feature::TransactionOutcomes);
            if !first.cluster.allows(Feature::DataCentreLoss) && first.topics.get(at.topic).is_some() {
                self.give_up(at);
                self.has_reused_epochs.insert(at);
                self.leaders.retain(|(there, _), _| *there != at);
                self.deposed.retain(|(there, _), _| *there != at);
            }
        }
        self.transactions.deleted.extend(lost.topics.iter().map(|topic| topic.id));
        self.transactions.deleted.retain(|id| !first.topics.get(*id).is_some_and(Topic::is_live));
        self.replicas.configured(first);
        self.commits.begin_again(first);
    }

    /// Returns the members in `survivor` that need not pass their restart proof: those whose disk was refused in the lost changes, and
    /// those that have left the partition with a move or a restart.
    fn reinstate(&mut self, at: TopicPartition, lost: &MetadataImage, survivor: &MetadataImage) -> BTreeSet<BrokerId> {
        let (causes, mut known, latest) = (&mut self.commits.causes, members(survivor, at), members(lost, at));
        let has_restarted = |id: BrokerId| {
            let registration =
                |image: &MetadataImage| image.brokers.get(id).map(|it| (it.proved, it.epoch, it.last_unfenced_epoch));
            registration(lost) != registration(survivor)
        };
        // Nobody knows any more that they have caught up since their faults.
        for id in latest.iter().filter(|id| has_restarted(**id) || !known.contains(id)) {
            causes.joined_in.remove(&(at, *id));
        }
        let placement =
            |image: &MetadataImage| image.topics.partition(at).map(|it| (it.replicas.clone(), it.adding.clone()));
        known.retain(|id| {
            let unfenced_in = survivor.brokers.get(*id).and_then(|broker| broker.last_unfenced_epoch);
            match latest.contains(id) {
                true => has_restarted(*id) && causes.refused_in.get(id).copied() > unfenced_in,
                false => has_restarted(*id) || placement(lost) != placement(survivor),
            }
        });
        causes.reinstated.extend(known.iter().map(|id| (at, *id)));
        known
    }

    /// Notes the aborts that a broker has reported.
    pub(super) fn note_unknown_outcomes(&mut self, process: &Process) {
        if process.touched.is_empty() || !self.strays.watches_any() {
            return;
        }
        for report in UnknownOutcome::reported(process.data()).unwrap_or_default() {
            if !self.transactions.reported.contains(&report) {
                self.transactions.reported.push(report);
            }
        }
    }

    /// After healing, checks that a broker has set aside the lost records that it had.
    pub(crate) fn judge_strays(&mut self, node: &Node) -> Result<(), String> {
        let is_wanted = |at: TopicPartition, (offset, value): (u64, u64)| {
            let is_deleted =
                self.transactions.deleted.contains(&at.topic) && self.transactions.once_deleted.contains(&at.topic);
            !is_deleted && self.replicas.history(at).is_some_and(|history| history.value(offset) != Some(value))
        };
        self.strays.judge(node, is_wanted, &mut self.tally)
    }
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = TopicPartition> {
    image.topics.iter().flat_map(|topic| {
        (0..).zip(topic.partitions.iter()).map(|(partition, _)| TopicPartition { topic: topic.id, partition })
    })
}

pub(super) fn members(image: &MetadataImage, at: TopicPartition) -> BTreeSet<BrokerId> {
    image.topics.partition(at).into_iter().flat_map(|it| it.isr.iter().chain(&it.elr)).copied().collect()
}

/// The partitions that may lose records if the controllers' image `lost` is replaced by the older `survivor`, each with its members
/// that can be trusted. The others have left the ISR and ELR since.
pub(crate) fn at_risk_in_recovery(
    lost: &MetadataImage,
    survivor: &MetadataImage,
) -> BTreeMap<TopicPartition, BTreeSet<BrokerId>> {
    let risk = |at| {
        let (known, mut trusted) = (members(survivor, at), members(lost, at));
        let has_lost_election = known.is_empty() && !trusted.is_empty();
        trusted.retain(|id| known.contains(id));
        (has_lost_election || trusted != known).then_some((at, trusted))
    };
    partitions(survivor).filter_map(risk).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checked_end_covers_what_was_acknowledged_before() {
        let at = TopicPartition { topic: protocol::ids::TopicId(uuid::Uuid::nil()), partition: 0 };
        assert_eq!([4, 5].map(|end| Laws::default().end_checked(at, LeaderEpoch(1), end, 5).is_ok()), [false, true]);
    }
}
