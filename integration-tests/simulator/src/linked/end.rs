//! How a run with a link ends: faults stop, every application has to get on, the link has to come to rest, and the laws judge
//! what has survived.

use super::Side;
use super::laws::{link_in, partitions_in};
use super::operator::OVERTAKEN;
use super::pair::Pair;
use super::scenes::{LinkTally, Scene};
use crate::laws::{Law, holds};
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::links::LinkState;
use protocol::rpc::pb::admin::v1::LinkProblem;

/// How long each stage of the healing may take. It has room for an unclean election, a resync and the longest backoff.
const HEALS_IN_MS: Millis = 90_000;

/// The time between two looks at whether a stage is over.
const LOOK_MS: Millis = 250;

impl Pair {
    /// The whole run.
    pub(super) fn run(&mut self) -> Result<LinkTally, String> {
        self.go(self.plan.faults_until_ms)?;
        self.note(format_args!("faults end, everything heals"));
        self.has_faults = false;
        self.wan.heal();
        for world in &mut self.worlds {
            world.faults = false;
            world.outside.iter_mut().for_each(|outside| outside.short_until = 0);
            world.heal()?;
        }
        self.wait_for(Law::LinkComesToRest, Self::unsettled_roles)?;
        let since = self.now;
        self.wait_for(Law::LinkComesToRest, |pair| pair.idle_application(since))?;
        self.is_quiet = true;
        self.wait_for(Law::FailoverKeepsTransactionsWhole, Self::hanging_transaction)?;
        let since = self.now;
        self.wait_for(Law::LinkComesToRest, |pair| {
            pair.unsettled_roles().or_else(|| pair.unequal_logs()).or_else(|| pair.reported_problem(since))
        })?;
        self.laws.judge(&self.worlds)?;
        let mut tally = std::mem::take(&mut self.laws.tally);
        for world in &self.worlds {
            world.laws.tally.faults.iter().for_each(|(class, count)| tally.fault(class, *count));
            tally.events += world.laws.tally.events;
            self.trace.fold([world.trace.hash(), tally.acked, tally.commits]);
        }
        (tally.simulated_ms, tally.trace) = (self.now, self.trace.hash());
        Ok(tally)
    }

    /// Goes on until nothing is amiss any more. The law is broken if that takes too long.
    fn wait_for(&mut self, law: Law, amiss: impl Fn(&Self) -> Option<String>) -> Result<(), String> {
        let until = self.now + HEALS_IN_MS;
        while self.now < until && amiss(self).is_some() {
            self.go(self.now + LOOK_MS)?;
        }
        let amiss = amiss(self);
        holds(law, amiss.is_none(), || {
            let said = Side::BOTH.map(|side| format!("{side} says {:?}", self.operator.described[side]));
            format!("after {HEALS_IN_MS} ms, {}\n  {}", amiss.unwrap_or_default(), said.join("\n  "))
        })
    }

    fn unsettled_roles(&self) -> Option<String> {
        let owner = self.laws.owner();
        let [owning, mirroring] = [owner, owner.other()].map(|side| link_in(&self.worlds[side].quorum.image));
        let are_settled = owning.zip(mirroring).is_some_and(|(owning, mirroring)| {
            (owning.state, mirroring.state) == (LinkState::Owning, LinkState::Mirroring)
                && owning.turn == mirroring.turn
                && owning.is_mirrored
        });
        (!are_settled).then(|| format!("{owner} has {owning:?}, and the other cluster {mirroring:?}"))
    }

    fn idle_application(&self, since: Millis) -> Option<String> {
        let mut producers = self.producers.iter().filter(|producer| producer.is_served_by(self.laws.owner()));
        let producer = producers.find(|producer| producer.written_at <= since);
        let pipeline = self.pipelines.values().find(|pipeline| pipeline.committed_at <= since);
        let is_idle = producer.is_some() || pipeline.is_some();
        is_idle.then(|| format!("these do not get on: {producer:?}, {pipeline:?}"))
    }

    fn hanging_transaction(&self) -> Option<String> {
        let pipeline = self.pipelines.values().find(|pipeline| !pipeline.has_stopped);
        let pipeline = pipeline.map(|pipeline| format!("this has not ended its transaction: {pipeline:?}"));
        pipeline.or_else(|| self.laws.open_transaction(&self.worlds))
    }

    fn unequal_logs(&self) -> Option<String> {
        if let Some(side) = Side::BOTH.into_iter().find(|side| !self.worlds[*side].is_healed()) {
            return Some(format!("{side} has not healed: {}", self.worlds[side].unsettled()));
        }
        let ends = |side: Side, at: TopicPartition| -> Vec<Option<(u64, u64)>> {
            let world = &self.worlds[side];
            let Some(partition) = world.quorum.image.topics.partition(at) else { return vec![None] };
            partition.hosts().map(|id| world.process(id)?.ends(at)).collect()
        };
        partitions_in(&self.worlds[Side::East].quorum.image).find_map(|(at, topic)| {
            let all = Side::BOTH.map(|side| ends(side, at));
            let end = all[Side::East].first().copied().flatten().map_or(0, |(end, _)| end);
            let are_level = all.iter().flatten().all(|ends| *ends == Some((end, end)));
            (!are_level).then(|| format!("{}/{} has the ends and high watermarks {all:?}", topic.name, at.partition))
        })
    }

    fn reported_problem(&self, since: Millis) -> Option<String> {
        let copied_anew = [Scene::LinkOvertaken, Scene::CompactedLogCopiedAnew, Scene::MirrorBeganAboveZero];
        let was_overtaken = copied_anew.iter().any(|scene| self.laws.tally.seen.contains_key(scene));
        let is_true = |problem: &LinkProblem| was_overtaken && problem.kind == OVERTAKEN;
        let is_well = |side: &Side| {
            let recent = self.operator.described[*side].as_ref().filter(|(at, _)| *at > since);
            recent.is_some_and(|(_, said)| {
                said.problems.iter().all(is_true) && said.lag_records.is_none_or(|lag| lag == 0)
            })
        };
        Side::BOTH.into_iter().find(|side| !is_well(side)).map(|side| format!("{side} reports a problem or a lag"))
    }
}
