//! The durability of partitions that get batches from a link or a restore. Whatever a leader has committed, every member of the ISR
//! and the ELR holds, until the controllers order a rewind. It survives a site as in any other partition, and has nothing that this
//! cluster has refused, unless another one wrote it.
//!
//! Never: compares records. Only the laws of links and backups know the histories that they come from.

use super::counted::Counted;
use super::history::epoch_at;
use super::law::{Law, holds};
use super::rule::satisfied;
use super::sites::survives_a_site;
use super::values::Values;
use crate::node::Node;
use crate::process::{Process, value_of};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use crate::told::Who;
use broker_engine::partition::Partition;
use broker_replica::RoleName;
use log::EpochStart;
use protocol::batch::{Limits, records};
use protocol::ids::{BatchNo, BrokerId, LeaderEpoch, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::RewindTo;
use std::collections::{BTreeMap, BTreeSet};

/// A power failure is tried when a log's durable end reaches a multiple of this. Each try copies the whole disk.
const TRIAL_EVERY: u64 = 64;

#[derive(Debug, Clone, Copy, Default)]
struct Committed {
    /// A broker with an older image may have records that were given up since.
    since: BatchNo,
    end: u64,
    /// The same under `flush.policy=sync`.
    synced: u64,
}

/// A replica after its last turn.
#[derive(Debug, Clone, Copy)]
struct Seen {
    /// Its process, its role, and the generation of its log.
    of: (Who, RoleName, u64),
    high_watermark: u64,
    durable: u64,
    met_rule: bool,
}

/// A log after its last turn, without its records.
#[derive(Debug, Clone)]
struct Outline {
    start: u64,
    end: u64,
    epochs: Vec<EpochStart>,
}

/// What decides whether a follower has to reset its log. Outlines are kept from a partition's first marked epoch on.
#[derive(Debug, Default)]
struct Outlines {
    /// How far the records of each epoch have ever been committed.
    committed: BTreeMap<u32, u64>,
    replicas: BTreeMap<BrokerId, Outline>,
    leaders: BTreeMap<LeaderEpoch, Outline>,
}

impl Outlines {
    fn note(&mut self, id: BrokerId, partition: &Partition, is_marked: bool) {
        let (log, upto) = (partition.log(), partition.replica().high_watermark());
        if let Some(epoch) = upto.checked_sub(1).and_then(|last| log.epochs().epoch_at(last)) {
            self.committed.entry(epoch).and_modify(|it| *it = upto.max(*it)).or_insert(upto);
        }
        if is_marked {
            let (start, end) = (log.start_offset(), log.end_offset());
            let outline = Outline { start, end, epochs: log.epochs().history_below(end) };
            if let RoleName::Leader(epoch) = partition.replica().role() {
                self.leaders.insert(epoch, outline.clone());
            }
            self.replicas.insert(id, outline);
        }
    }

    fn has_to_reset(&self, id: BrokerId, epoch: LeaderEpoch, compacts: bool) -> bool {
        let Some((own, leader)) = self.replicas.get(&id).zip(self.leaders.get(&epoch)) else { return false };
        let first = own.start.max(leader.start);
        let shares_record =
            first < own.end.min(leader.end) && epoch_at(&own.epochs, first) == epoch_at(&leader.epochs, first);
        let is_lost = |(epoch, end): (&u32, &u64)| {
            *end > leader.end || epoch_at(&leader.epochs, *end - 1).is_some_and(|found| found != *epoch)
        };
        (!shares_record && !own.epochs.is_empty())
            || ((compacts || !shares_record) && self.committed.iter().any(is_lost))
    }
}

#[derive(Debug, Default)]
pub(super) struct Foreign {
    partitions: BTreeMap<TopicPartition, Committed>,
    seen: BTreeMap<(TopicPartition, BrokerId), Seen>,
    outlines: BTreeMap<TopicPartition, Outlines>,
    /// The leader epochs in which this cluster has written batches of its own.
    own_epochs: BTreeMap<TopicPartition, BTreeSet<u32>>,
    /// How far each leader's log has been searched for refused records.
    searched: BTreeMap<(TopicPartition, BrokerId), u64>,
}

fn syncs(image: &MetadataImage, at: TopicPartition) -> bool {
    image.topic_config(at.topic).flush_policy == FlushPolicy::Sync
}

impl Foreign {
    /// The controllers have committed a batch. Returns the partitions that have ever been mirrored here, fenced or restored.
    pub(super) fn committed(&mut self, before: &MetadataImage, after: &MetadataImage) -> Vec<TopicPartition> {
        for topic in after.topics.iter() {
            let is_copy = after.links.selecting(&topic.name).is_some_and(|link| !link.state.owns());
            for at in (0..).take(topic.partitions.len()).map(|partition| TopicPartition { topic: topic.id, partition })
            {
                if is_copy || after.backup.is_restoring(topic.id) || !after.links.foreign_log(at).is_untouched() {
                    self.partitions.entry(at).or_default();
                }
            }
        }
        for (at, known) in &mut self.partitions {
            let [old, new] = [before, after].map(|image| image.links.foreign_log(*at).rewind);
            let is_gone = after.topics.get(at.topic).is_none_or(|topic| !topic.is_live() && !topic.is_restorable());
            let kept = match new.filter(|_| old != new).map(|rewind| rewind.to) {
                _ if is_gone || before.topics.last_unclean(*at) != after.topics.last_unclean(*at) => Some(0),
                Some(RewindTo::End(end)) => Some(end),
                Some(RewindTo::Empty(_)) => Some(0),
                None => None,
            };
            if let Some(kept) = kept {
                *known = Committed { since: after.batch_no, end: known.end.min(kept), synced: known.synced.min(kept) };
            }
            if !syncs(after, *at) {
                known.synced = 0;
            }
        }
        self.partitions.keys().copied().collect()
    }

    /// Whether a truncation cannot make a log continue that of the leader of this epoch: they have no record left in common, or
    /// compaction may have relied on records that are lost. None: no link or restore has filled the partition.
    pub(super) fn has_to_reset(
        &self,
        at: TopicPartition,
        id: BrokerId,
        epoch: LeaderEpoch,
        compacts: bool,
    ) -> Option<bool> {
        let has_to = self.outlines.get(&at).is_some_and(|it| it.has_to_reset(id, epoch, compacts));
        self.partitions.contains_key(&at).then_some(has_to)
    }

    pub(super) fn has_records(&self, at: TopicPartition) -> bool {
        self.partitions.get(&at).is_some_and(|known| known.end > 0)
    }

    /// Whether a link or a restore fills the partition, and no replica has ever had a record below its high watermark. The committed end
    /// alone does not show that, because a rewind or an unclean election lowers it.
    pub(super) fn has_never_committed(&self, at: TopicPartition) -> bool {
        self.partitions.get(&at).is_some_and(|known| known.end == 0)
            && self.outlines.get(&at).is_none_or(|it| it.committed.is_empty())
    }

    /// A broker has had its turn. `image` is the controllers'. Returns the high watermarks that it has raised as a leader.
    pub(super) fn look(
        &mut self,
        node: &Node,
        nodes: &BTreeMap<BrokerId, Node>,
        image: &MetadataImage,
        tally: &mut Tally,
    ) -> Result<Vec<(TopicPartition, u64)>, String> {
        let mut risen = Vec::new();
        let Some(process) = &node.process else { return Ok(risen) };
        for at in &process.touched {
            if let Some(partition) = process.partition(*at) {
                let is_marked = image.topics.partition(*at).is_some_and(|state| state.unclean_epoch.is_some());
                self.outlines.entry(*at).or_default().note(node.id, partition, is_marked);
            }
            if self.follow(node, process, *at, image)? {
                risen.extend(process.partition(*at).map(|it| (*at, it.replica().high_watermark())));
                tally.sometimes(Sometimes::CopyFoundDurable);
                nodes.values().try_for_each(|node| self.member_holds(*at, node, image))?;
            }
            self.member_holds(*at, node, image)?;
        }
        Ok(risen)
    }

    /// A leader has committed or acknowledged the records below `end`.
    pub(super) fn judge_sites(
        &self,
        (at, end): (TopicPartition, u64),
        leader: &Process,
        nodes: &BTreeMap<BrokerId, Node>,
        image: &MetadataImage,
        counted: &Counted,
    ) -> Result<(), String> {
        let is_current = self.partitions.get(&at).is_some_and(|known| leader.image().batch_no >= known.since);
        let is_live = image.topics.get(at.topic).is_some_and(|topic| topic.is_live());
        if is_current && is_live { survives_a_site(at, end, image, leader.image(), nodes, counted) } else { Ok(()) }
    }

    /// Checks that a leader has committed no record which this cluster has written and yet refused.
    pub(super) fn judge_refused(
        &mut self,
        process: &Process,
        at: TopicPartition,
        values: &mut Values,
    ) -> Result<(), String> {
        let Some(partition) = process.partition(at) else { return Ok(()) };
        let (log, replica) = (partition.log(), partition.replica());
        let RoleName::Leader(epoch) = replica.role() else { return Ok(()) };
        if !replica.foreign().copies() && log.epochs().last().is_some_and(|last| last.epoch == epoch.0) {
            self.own_epochs.entry(at).or_default().insert(epoch.0);
        }
        let Some(own) = self.own_epochs.get(&at).filter(|_| self.partitions.contains_key(&at)) else { return Ok(()) };
        let upto = replica.high_watermark();
        let from = self.searched.insert((at, process.who().id), upto).unwrap_or(0).max(log.start_offset());
        for (header, batch) in crate::linked::read(log, from, upto).unwrap_or_default() {
            if !header.attributes.is_control() && header.leader_epoch.is_some_and(|epoch| own.contains(&epoch)) {
                let stored = records(&batch, &Limits::default()).into_iter().flatten().flatten();
                stored.filter_map(|it| value_of(&it.record)).try_for_each(|value| values.appeared(at, value))?;
            }
        }
        Ok(())
    }

    /// Returns whether the replica leads, and has committed more.
    fn follow(
        &mut self,
        node: &Node,
        process: &Process,
        at: TopicPartition,
        image: &MetadataImage,
    ) -> Result<bool, String> {
        let own = process.image();
        let known = self.partitions.get_mut(&at).filter(|known| own.batch_no >= known.since);
        let Some((known, partition)) = known.zip(process.partition(at)) else { return Ok(false) };
        let (id, log, replica) = (node.id, partition.log(), partition.replica());
        let now = Seen {
            of: (process.who(), replica.role(), log.generation()),
            high_watermark: replica.high_watermark(),
            durable: log.durable_end(),
            met_rule: own.topics.partition(at).is_some_and(|state| satisfied(own, at, &state.isr)),
        };
        let Some(before) = self.seen.insert((at, id), now).filter(|before| before.of == now.of) else {
            return Ok(false);
        };
        if now.durable > before.durable && now.durable.is_multiple_of(TRIAL_EVERY) && !node.tainted {
            let found = process.after_power_cut(at, &node.disk);
            let what = || format!("{at}: broker {id} has {now:?}; after a power failure: {found:?}");
            holds(Law::DurableSurvives, found.as_ref().is_ok_and(|end| *end >= now.durable), what)?;
        }
        if !matches!(replica.role(), RoleName::Leader(_)) || now.high_watermark <= before.high_watermark {
            return Ok(false);
        }
        let what = || format!("{at}: broker {id} goes from {before:?} to {now:?}");
        holds(Law::AckNeedsTheRule, before.met_rule || now.met_rule, what)?;
        known.end = known.end.max(now.high_watermark);
        if syncs(own, at) && syncs(image, at) {
            known.synced = known.synced.max(now.high_watermark);
        }
        Ok(true)
    }

    /// A member may lack records after a restart on the same terms as in any other partition.
    fn member_holds(&self, at: TopicPartition, node: &Node, image: &MetadataImage) -> Result<(), String> {
        let Some((known, process)) = self.partitions.get(&at).zip(node.process.as_ref()) else { return Ok(()) };
        let (id, is_live) = (node.id, image.topics.get(at.topic).is_some_and(|topic| topic.is_live()));
        let state = image.topics.partition(at).filter(|it| is_live && (it.isr.contains(&id) || it.elr.contains(&id)));
        let Some(state) = state else { return Ok(()) };
        let is_proved = image.brokers.get(id).is_some_and(|it| Some(it.epoch) == process.epoch() && it.proved);
        let is_trusted = is_proved && (state.leader == Some(id) || !(node.is_from_snapshot || node.torn.contains(&at)));
        if (node.tainted && !is_trusted) || (!is_proved && !process.is_whole(at)) {
            return Ok(());
        }
        let (end, durable) = process.log_of(at).map_or((0, 0), |log| (log.end_offset(), log.durable_end()));
        let what = || {
            let foreign = image.links.foreign_log(at);
            format!("{at}: broker {id} holds up to {end}, durably {durable}, of {known:?}; {foreign:?}, {state:?}")
        };
        holds(Law::MembersHoldTheAcked, (end >= known.end || !is_proved) && durable >= known.synced, what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::INPUT;
    use crate::simulation::Simulation;
    use crate::trace::Detail;
    use crate::{Feature, Selection};
    use protocol::ids::TopicId;

    #[test]
    fn a_record_that_this_cluster_has_written_must_have_an_attempt_that_was_not_refused() {
        let mut run = Simulation::new(Selection::only(&[Feature::Link]).plan(1), Detail::None);
        run.go(run.plan.faults_from_ms - 1).unwrap();
        let world = &*run.cluster(0);
        let image = &world.quorum.image;
        let at = TopicPartition { topic: image.topics.by_name(INPUT).unwrap().id, partition: 0 };
        let process = world.process(image.topics.partition(at).unwrap().leader.unwrap()).unwrap();
        let log = process.log_of(at).unwrap();
        let (_, batch) = crate::linked::read(log, log.start_offset(), log.end_offset()).unwrap().remove(0);
        let value = value_of(&records(&batch, &Limits::default()).unwrap().next().unwrap().unwrap().record).unwrap();
        let passes = [1, 2].map(|attempts| {
            let mut values = Values::default();
            values.asked(&vec![value; attempts]);
            values.refused(at, &[value], protocol::error::ErrorCode::ReadOnlyMirror).unwrap();
            let partitions = [(at, Committed::default())].into();
            Foreign { partitions, ..Foreign::default() }.judge_refused(process, at, &mut values).is_ok()
        });
        assert_eq!(passes, [false, true]);
    }

    #[test]
    fn a_member_has_to_hold_what_is_committed_and_to_have_synced_it() {
        let mut run = Simulation::new(Selection::only(&[Feature::Link]).plan(1), Detail::None);
        run.go(run.plan.faults_from_ms - 1).unwrap();
        let world = &*run.cluster(0);
        let image = &world.quorum.image;
        let at = TopicPartition { topic: image.topics.by_name(INPUT).unwrap().id, partition: 0 };
        let node = &world.nodes[&image.topics.partition(at).unwrap().leader.unwrap()];
        let log = node.process.as_ref().unwrap().log_of(at).unwrap();
        let passes = [(0, 0), (1, 0), (0, 1)].map(|(missing, unsynced)| {
            let (end, synced) = (log.end_offset() + missing, log.durable_end() + unsynced);
            let partitions = [(at, Committed { end, synced, ..Committed::default() })].into();
            Foreign { partitions, ..Foreign::default() }.member_holds(at, node, image).is_ok()
        });
        assert_eq!(passes, [true, false, false]);
    }

    #[test]
    fn a_partition_has_never_committed_only_if_it_is_followed_and_no_high_watermark_has_covered_a_record() {
        let at = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: 0 };
        let never = |end: u64, ever: &[(u32, u64)]| {
            let partitions = [(at, Committed { end, ..Committed::default() })].into();
            let outlines = [(at, Outlines { committed: ever.iter().copied().collect(), ..Outlines::default() })].into();
            Foreign { partitions, outlines, ..Foreign::default() }.has_never_committed(at)
        };
        assert_eq!([never(0, &[]), never(5, &[]), never(0, &[(0, 5)])], [true, false, false]);
        assert!(!Foreign::default().has_never_committed(at));
    }

    #[test]
    fn a_log_that_shares_a_record_with_its_leader_is_reset_only_if_it_is_compacted_and_records_are_lost() {
        let log = |start, end| Outline { start, end, epochs: vec![EpochStart { epoch: 1, start: 0 }] };
        let (id, epoch) = (BrokerId(1), LeaderEpoch(2));
        let resets = |start: u64, committed: u64| {
            let (replicas, leaders) = ([(id, log(0, 9))].into(), [(epoch, log(start, 5))].into());
            let outlines = Outlines { committed: [(1, committed)].into(), replicas, leaders };
            [false, true].map(|compacts| outlines.has_to_reset(id, epoch, compacts))
        };
        assert_eq!([resets(4, 5), resets(4, 6), resets(5, 5)], [[false, false], [false, true], [true, true]]);
    }
}
