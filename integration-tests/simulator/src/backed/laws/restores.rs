//! What a restore promises: each replica of a restored topic has the records of the cut when the topic opens, its groups have the cut's
//! offsets, and producers lose no write to it afterwards.

use super::contents::compare;
use super::cuts::{is_exact_for, live_rows, span};
use super::exactness::offsets_in;
use super::history::History;
use super::{BackupLaws, Election, PIPELINE};
use crate::backed::cluster::Backed;
use crate::laws::{Law, holds};
use crate::linked::read;
use crate::plan::INPUT;
use crate::sometimes::Sometimes;
use crate::world::World;
use archive::{Moment, Wanted};
use protocol::extract::Position;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeSet;

const LAW: Law = Law::RestoredTopicEqualsItsCut;

/// Where a restored partition has come from.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    pub(super) at: TopicPartition,
    pub(super) cut: u64,
}

impl BackupLaws {
    /// The controllers have opened the topics that were being restored `before`.
    pub(super) fn restore_has_ended(&mut self, world: &World, before: &MetadataImage, cut: u64) -> Result<(), String> {
        for (topic, source) in &before.backup.restoring {
            self.tally.sometimes(Sometimes::RestoredFromBackup);
            let is_exact = self.cuts.get(cut).is_some_and(|(state, _)| is_exact_for(state, *source));
            holds(LAW, is_exact, || format!("topic {source} was restored from cut {cut}, which is inexact for it"))?;
            let partitions = before.topics.get(*topic).into_iter().flat_map(|topic| topic.partitions.iter());
            for (number, partition) in (0..).zip(partitions) {
                let at = TopicPartition { topic: *topic, partition: number };
                let origin = Origin { at: TopicPartition { topic: *source, ..at }, cut };
                self.restored.insert(at, origin);
                let has_moved = partition.leader_epoch > before.links.foreign_log(at).restored_below;
                self.tally.saw_if(has_moved, Sometimes::RestoreOutlivedLeader);
                // An unclean election may lose anything.
                for id in partition.isr.iter().filter(|_| partition.unclean_epoch.is_none()) {
                    let judged = self.judge_replica(world, (*id, at), origin);
                    judged.map_err(|how| LAW.broken(format!("{at} on broker {id}, from {origin:?}: {how}")))?;
                }
            }
        }
        let is_whole = before.backup.running_restore().is_some_and(|restore| restore.is_whole);
        let Some((state, _)) = self.cuts.get(cut).filter(|_| is_whole) else { return Ok(()) };
        let then: BTreeSet<_> =
            live_rows(state).iter().filter_map(|at| Some((&state.topic(at.topic)?.name, at.partition))).collect();
        let now =
            self.restored.keys().filter_map(|at| Some((&before.topics.get(at.topic)?.name, at.partition))).collect();
        holds(LAW, then == now, || format!("cut {cut} has {then:?}, and its whole restore {now:?}"))
    }

    /// Whether a restore may take this cut.
    pub(in crate::backed) fn is_wanted(&mut self, cut: u64, wanted: &Wanted) -> bool {
        match &wanted.moment {
            Moment::Latest => true,
            Moment::Cut(number) => *number == cut,
            Moment::Time(ms) => {
                self.tally.sometimes(Sometimes::RestoredToTime);
                self.cuts.get(cut).is_some_and(|(state, _)| state.head().time_ms <= *ms)
            }
            Moment::Pin(name) => {
                self.tally.sometimes(Sometimes::RestoredToPin);
                self.cuts.pins.get(name) == Some(&cut)
            }
        }
    }

    pub(in crate::backed) fn topic_names(&self, cut: u64) -> Vec<String> {
        let topics = self.cuts.get(cut).into_iter().flat_map(|(state, _)| state.live_topics());
        topics.map(|(_, topic)| topic.name.clone()).collect()
    }

    /// The offset of each group in the input, as a restore of this cut has to commit it.
    pub(in crate::backed) fn input_offsets(&self, cut: u64) -> Vec<(String, u64)> {
        let (state, _) = self.cuts.get(cut).expect("only a cut that was written is restored");
        let input = live_rows(state).into_iter().filter(|at| state.topic(at.topic).is_some_and(|it| it.name == INPUT));
        input.flat_map(|at| offsets_in(state, at)).map(|(group, offset)| (group.to_owned(), offset)).collect()
    }

    fn judge_replica(
        &mut self,
        world: &World,
        (id, at): (BrokerId, TopicPartition),
        origin: Origin,
    ) -> Result<(), String> {
        let registered =
            world.quorum.image.brokers.get(id).filter(|broker| !broker.is_fenced()).map(|broker| broker.epoch);
        let process = world.process(id).filter(|process| registered.is_some() && process.epoch() == registered);
        let process = process.filter(|_| !world.nodes[&id].tainted);
        let Some(log) = process.and_then(|process| process.log_of(at)) else { return Ok(()) };
        let (start, end) =
            self.cuts.get(origin.cut).and_then(|(state, _)| span(state, origin.at)).ok_or("the cut has no row")?;
        let (first, last) = (log.start_offset(), log.end_offset());
        if first > start || last != end.offset.max(start) {
            return Err(format!("the log has {first}..{last}, and the cut {start}..{}", end.offset));
        }
        let sources = self.lost_histories.as_ref().unwrap_or(&self.histories);
        let history = sources.get(&origin.at).ok_or("no broker has had the partition")?;
        compare(history, (start, end), world.nodes[&id].disk.unhooked(|| read(log, start, last))?, &mut self.tally)
    }

    /// Nobody commits offsets in a restored topic, so the newest cut shows what the restore has committed.
    pub(super) fn judge_restored_groups(&mut self) -> Result<(), String> {
        for (at, origin) in &self.restored {
            let Some((newest, (cut, _))) = self.cuts.newest().zip(self.cuts.get(origin.cut)) else { continue };
            let (mut then, now) = (offsets_in(cut, origin.at), offsets_in(newest, *at));
            let end = span(cut, origin.at).map_or(0, |(_, end)| end.offset);
            then.values_mut().for_each(|offset| *offset = end.min(*offset));
            holds(LAW, then == now, || format!("{at} has the offsets {now:?}, and {origin:?} has {then:?}"))?;
            self.tally.saw_if(now.keys().any(|group| group.starts_with(PIPELINE)), Sometimes::PipelineRestored);
        }
        Ok(())
    }

    /// Nobody has written transactions to a restored topic, so a marker beyond the cut ends one that was open there. It must abort.
    pub(in crate::backed) fn judge_restored_markers(&self) -> Result<(), String> {
        for (at, origin) in &self.restored {
            let Some((_, end)) = self.cuts.get(origin.cut).and_then(|(cut, _)| span(cut, origin.at)) else { continue };
            let mut batches = self.histories.get(at).into_iter().flat_map(|history| history.batches());
            let commit = batches.find(|batch| batch.commits == Some(true) && batch.header.base_offset >= end.offset);
            holds(LAW, commit.is_none(), || format!("{at} commits what was open at {origin:?}: {commit:?}"))?;
        }
        Ok(())
    }

    pub(super) fn law_of_writes(&self, at: TopicPartition) -> Law {
        if self.restored.contains_key(&at) { LAW } else { Law::StoredOnceInOrder }
    }

    pub(in crate::backed) fn hanging_transaction(&self, world: &World) -> Option<String> {
        self.restored.keys().find_map(|at| {
            let leader = world.process(world.quorum.image.topics.partition(*at)?.leader?)?;
            let replica = leader.partition(*at)?.replica();
            let stable = replica.last_stable_offset();
            (stable < replica.log_end()).then(|| format!("a transaction hangs in {at} at offset {stable}"))
        })
    }
}

impl Backed {
    /// A producer's batch was acknowledged.
    pub(in crate::backed) fn acknowledged(&mut self, at: TopicPartition, producer: i64, base: u64, values: &[u64]) {
        let Some(history) = self.laws.histories.get(&at).filter(|_| !self.laws.is_clone()) else {
            return;
        };
        let restored_below = Some(self.image().links.foreign_log(at).restored_below.0);
        let own = || history.batches().filter(|batch| batch.header.producer_id == producer);
        let stored = own().find(|batch| {
            batch.header.base_offset == base
                && batch.records.iter().map(|record| record.value).eq(values.iter().copied())
        });
        // A restored topic may store a retry again once the first copy has been deleted.
        let from = if self.laws.restored.contains_key(&at) { history.deleted_to } else { 0 };
        let earlier = stored.map(|batch| history.before(Position { offset: base, epoch: batch.header.leader_epoch }));
        let mut earlier = earlier.into_iter().flatten().flat_map(|batch| &batch.records);
        let twice = earlier.find(|record| record.offset >= from && values.contains(&record.value)).map(|it| it.offset);
        let (law, is_stored) = (self.laws.law_of_writes(at), stored.is_some());
        let is_old = own().any(|batch| batch.header.leader_epoch < restored_below);
        self.saw_if(is_old, Sometimes::RestoredProducerWroteAgain);
        self.check(holds(law, twice.is_none(), || format!("{at} has {values:?} at {twice:?} and at {base}")));
        self.check(holds(law, is_stored, || {
            format!("{at} has acknowledged {values:?} at {base}, and never had them there")
        }));
    }

    /// That is fatal for a real producer. An unclean election may have lost the batch before, which ended at `acknowledged_to`.
    pub(in crate::backed) fn refused_as_out_of_order(
        &mut self,
        at: TopicPartition,
        sequence: i32,
        acknowledged_to: u64,
    ) {
        // In a mixed run a synced topic may lose records too, and the core's laws judge whether it had the right to.
        let may_lose =
            self.world.plan.is_mixed() || self.image().topic_config(at.topic).flush_policy != FlushPolicy::Sync;
        let previous = self.laws.histories.get(&at).into_iter().flat_map(History::batches).map(|batch| batch.header);
        let previous: Vec<_> = previous
            .filter(|header| header.next_offset() == acknowledged_to)
            .filter(|header| header.base_sequence.checked_add_unsigned(header.record_count) == Some(sequence))
            .collect();
        // A log that is long enough lacks the batch too, if it ends in an earlier epoch.
        let has_lost = |it: &Election| {
            it.log_end < acknowledged_to
                || previous.iter().any(|header| it.last_epoch < header.leader_epoch && header.leader_epoch < it.epoch)
        };
        let is_excused = may_lose && self.laws.unclean.get(&at).into_iter().flatten().any(has_lost);
        self.check(holds(self.laws.law_of_writes(at), is_excused, || {
            format!("{at} refuses a producer's batch {sequence} as out of order")
        }));
    }
}
