//! How a run with a link ends: faults stop, every application has to get on, the link has to come to rest, and the laws judge
//! what has survived.

use super::Side;
use super::laws::{link_in, linked_partitions};
use super::operator::OVERTAKEN;
use super::pair::Pair;
use crate::laws::Law;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::links::LinkState;
use protocol::rpc::pb::admin::v1::LinkProblem;

impl Simulation {
    /// The roles have to settle, and applications have to get on. Then they stop, and both clusters have to end with the same logs.
    pub(crate) fn finish_link(&mut self) -> Result<(), String> {
        self.wait_for_link(Law::LinkComesToRest, Pair::unsettled_roles)?;
        let since = self.now;
        self.wait_for_link(Law::LinkComesToRest, |pair| pair.idle_application(since))?;
        self.link.iter_mut().for_each(|pair| pair.is_quiet = true);
        self.wait_for_link(Law::FailoverKeepsTransactionsWhole, Pair::hanging_transaction)?;
        let since = self.now;
        self.wait_for_link(Law::LinkComesToRest, |pair| {
            let unequal = || pair.unequal_topics().or_else(|| pair.unequal_logs());
            pair.unsettled_roles().or_else(unequal).or_else(|| pair.reported_problem(since))
        })?;
        self.link.iter_mut().try_for_each(|pair| pair.laws.judge(&pair.worlds))
    }

    fn wait_for_link(&mut self, law: Law, amiss: impl Fn(&Pair) -> Option<String>) -> Result<(), String> {
        self.wait_for(law, |run| {
            let pair = run.link.as_ref()?;
            let [east, west] = &pair.operator.described;
            Some(format!("{}\n  east says {east:?}\n  west says {west:?}", amiss(pair)?))
        })
    }
}

impl Pair {
    pub(crate) fn end_incidents(&mut self) {
        self.has_faults = false;
        self.wan.heal();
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
        linked_partitions(&self.worlds[Side::East].quorum.image).find_map(|(at, topic)| {
            let all = Side::BOTH.map(|side| ends(side, at));
            let end = all[Side::East].first().copied().flatten().map_or(0, |(end, _)| end);
            let are_level = all.iter().flatten().all(|ends| *ends == Some((end, end)));
            (!are_level).then(|| format!("{}/{} has the ends and high watermarks {all:?}", topic.name, at.partition))
        })
    }

    fn reported_problem(&self, since: Millis) -> Option<String> {
        let copied_anew =
            [Sometimes::LinkOvertaken, Sometimes::CompactedLogCopiedAnew, Sometimes::MirrorBeganAboveZero];
        let was_overtaken = copied_anew.iter().any(|event| self.laws.tally.seen.contains_key(event));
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
