//! How a run with a link ends: faults stop, every application has to get on, the link has to come to rest, and the laws judge
//! what has survived.

use super::Side;
use super::laws::{is_outside, link_in, linked_partitions};
use super::operator::OVERTAKEN;
use super::pair::Pair;
use super::plan::{LATE, is_linked};
use super::variations::Variation;
use crate::laws::Law;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::links::{LinkState, RewindTo};
use protocol::rpc::pb::admin::v1::{LinkProblem, LinkTerms};
use protocol::rpc::pb::links::v1::CopyState;

/// Longer than any run goes on.
const FOR_GOOD_MS: Millis = 86_400_000;

/// After this long, no writer that has been stopped still waits for an answer or for its turn.
pub(super) const WRITERS_END_MS: Millis = 2_500;

impl Simulation {
    /// The roles have to settle, and applications have to get on. Then they stop, and both clusters have to end with the same logs.
    pub(crate) fn finish_link(&mut self) -> Result<(), String> {
        self.wait_for_link(Law::LinkComesToRest, Pair::unsettled_roles)?;
        let since = self.now;
        self.wait_for_link(Law::LinkComesToRest, |pair| pair.idle_application(since))?;
        if let Some(pair) = self.link.as_ref().filter(|pair| pair.has(Variation::LargeFetches))
            && pair.worlds[pair.laws.owner().other()].plan.backup.is_some()
        {
            self.link.iter_mut().for_each(|pair| pair.must_keep_up = true);
            self.wait_for_cuts_since(since)?;
            self.tally.sometimes(Sometimes::MirrorCutUnderLoad);
        }
        self.link.iter_mut().for_each(|pair| pair.is_quiet = true);
        self.wait_for_link(Law::FailoverKeepsTransactionsWhole, Pair::hanging_transaction)?;
        let since = self.now;
        self.wait_for_link(Law::LinkComesToRest, |pair| {
            let unequal = || pair.unequal_topics().or_else(|| pair.unequal_logs(&Side::BOTH));
            let reported = || pair.reported_problem(since).or_else(|| pair.pending_divergence());
            pair.unsettled_roles().or_else(unequal).or_else(reported).or_else(|| pair.unstated_start())
        })?;
        self.wait_for_link(Law::MirrorGivesNoRight, |it| it.laws.rights.wider(it.laws.owner().other(), Millis::MAX))?;
        self.link.iter_mut().try_for_each(|pair| pair.laws.judge(&pair.worlds))
    }

    /// The verdict on a run that cannot come to rest, because a partition has no sound copy.
    pub(crate) fn judge_stuck(&mut self) -> Result<(), String> {
        self.clusters().try_for_each(|world| world.judge_lost())?;
        self.link.iter().try_for_each(|pair| pair.laws.judge_sound_partitions(&pair.worlds))
    }

    /// The stages that follow once everything has been judged.
    pub(crate) fn end_link(&mut self) -> Result<(), String> {
        if self.plan.backups().next().is_some() {
            return Ok(());
        }
        self.throttle_link()?;
        self.remove_link()?;
        self.lose_owner_for_good()
    }

    /// The link is deleted under load. The owner has to go on, and the copies have to stay read-only. Then a new link has to copy everything.
    fn remove_link(&mut self) -> Result<(), String> {
        if !self.link.as_ref().is_some_and(|pair| pair.has(Variation::Removal)) {
            return Ok(());
        }
        self.go(self.now + WRITERS_END_MS)?;
        self.link.iter_mut().for_each(Pair::start_writers);
        self.go(self.now + WRITERS_END_MS)?;
        self.link.iter_mut().for_each(Pair::begin_removal);
        self.wait_for_link(Law::LinkComesToRest, |it| it.state(it.laws.owner()).map(|_| "the link stays".to_owned()))?;
        let since = self.now;
        self.wait_for_link(Law::LinkComesToRest, |pair| pair.idle_application(since))?;
        self.link.iter_mut().for_each(|pair| pair.is_quiet = true);
        self.wait_for_link(Law::FailoverKeepsTransactionsWhole, Pair::hanging_transaction)?;
        self.wait_for_link(Law::LinkComesToRest, |pair| {
            let mut copies = linked_partitions(&pair.worlds[pair.laws.owner().other()].quorum.image);
            copies.next().map(|(_, topic)| format!("the copy of {} cannot be deleted", topic.name))
        })?;
        if let Some(pair) = &mut self.link {
            pair.operator.removed.iter_mut().for_each(|(_, is_clearing)| *is_clearing = false);
            pair.laws.link_removed();
            pair.turns.clear();
        }
        self.go(self.now + WRITERS_END_MS)?;
        self.link.iter_mut().for_each(Pair::start_writers);
        self.tally.sometimes(Sometimes::LinkCreatedAgain);
        self.finish_link()
    }

    /// The owner is lost under load, with its controllers. The mirror has to take over and to serve all applications without it.
    fn lose_owner_for_good(&mut self) -> Result<(), String> {
        let Some(pair) = self.link.as_mut().filter(|it| it.has(Variation::RegionLoss)) else {
            return Ok(());
        };
        let (lost, loaded_ms) = (pair.laws.owner(), pair.rng.between(3_000, 6_000));
        self.go(self.now + WRITERS_END_MS)?;
        self.link.iter_mut().for_each(Pair::start_writers);
        self.go(self.now + loaded_ms)?;
        if let Some(pair) = &mut self.link {
            pair.note(format_args!("{lost} is lost for good"));
            pair.has_faults = true;
            pair.take_down(lost, FOR_GOOD_MS, true)?;
            pair.fail_over(lost.other(), FOR_GOOD_MS);
        }
        self.wait_for_link(Law::LinkComesToRest, |it| {
            (it.laws.owner() == lost).then(|| "no failover ends".to_owned())
        })?;
        self.link.iter_mut().for_each(Pair::end_incidents);
        let since = self.now;
        self.wait_for_link(Law::LinkComesToRest, |pair| pair.idle_application(since))?;
        self.link.iter_mut().for_each(|pair| pair.is_quiet = true);
        self.wait_for_link(Law::FailoverKeepsTransactionsWhole, Pair::hanging_transaction)?;
        self.wait_for_link(Law::LinkComesToRest, |pair| pair.unequal_logs(&[lost.other()]))?;
        self.tally.sometimes(Sometimes::OwnerLostForGood);
        self.link.iter_mut().try_for_each(|pair| pair.laws.judge(&pair.worlds))
    }

    pub(super) fn wait_for_link(&mut self, law: Law, amiss: impl Fn(&Pair) -> Option<String>) -> Result<(), String> {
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

    fn begin_removal(&mut self) {
        let link = link_in(&self.worlds[self.laws.owner()].quorum.image);
        self.operator.removed = link.map(|link| (LinkTerms { revision: 0, ..LinkTerms::from(&link.terms) }, true));
        // The east must not create its copies again.
        self.worlds[Side::East].plan.topics.retain(|topic| !is_linked(&topic.name));
    }

    fn unsettled_roles(&self) -> Option<String> {
        let owner = self.laws.owner();
        let [owning, mirroring] = [owner, owner.other()].map(|side| link_in(&self.worlds[side].quorum.image));
        let are_settled = owning.zip(mirroring).is_some_and(|(owning, mirroring)| {
            (owning.state, mirroring.state) == (LinkState::Owning, LinkState::Mirroring)
                && owning.turn == mirroring.turn
                && owning.is_mirrored
                && owning.terms == mirroring.terms
                && !self.worlds.iter().any(|world| is_outside(&world.quorum.image, LATE))
        });
        (!are_settled).then(|| format!("{owner} has {owning:?}, and the other cluster {mirroring:?}"))
    }

    pub(super) fn idle_application(&self, since: Millis) -> Option<String> {
        let mut producers = self.producers.iter().filter(|producer| producer.is_served_by(self.laws.owner()));
        let producer = producers.find(|producer| producer.written_at <= since);
        let pipeline = self.pipelines.values().find(|pipeline| pipeline.committed_at <= since);
        let member = self.members.iter().find(|member| member.committed_at <= since);
        let window = self.window.as_ref().filter(|window| window.written_at <= since);
        let is_idle = producer.is_some() || pipeline.is_some() || member.is_some() || window.is_some();
        is_idle.then(|| format!("these do not get on: {producer:?}, {pipeline:?}, {member:?}, {window:?}"))
    }

    fn hanging_transaction(&self) -> Option<String> {
        let pipeline = self.pipelines.values().find(|pipeline| !pipeline.has_stopped);
        let pipeline = pipeline.map(|pipeline| format!("this has not ended its transaction: {pipeline:?}"));
        pipeline.or_else(|| self.laws.open_transaction(&self.worlds))
    }

    fn unequal_logs(&self, sides: &[Side]) -> Option<String> {
        if let Some(side) = sides.iter().copied().find(|side| !self.worlds[*side].is_healed()) {
            return Some(format!("{side} has not healed: {}", self.worlds[side].unsettled()));
        }
        if let Some(unfinished) = sides.iter().find_map(|side| self.unfinished_rewind(*side)) {
            return Some(unfinished);
        }
        let ends = |side: Side, at: TopicPartition| -> Vec<Option<(u64, u64)>> {
            let world = &self.worlds[side];
            let Some(partition) = world.quorum.image.topics.partition(at) else { return vec![None] };
            partition.hosts().map(|id| world.process(id)?.ends(at)).collect()
        };
        linked_partitions(&self.worlds[sides[0]].quorum.image).find_map(|(at, topic)| {
            let all: Vec<_> = sides.iter().map(|side| ends(*side, at)).collect();
            let end = all[0].first().copied().flatten().map_or(0, |(end, _)| end);
            let are_level = all.iter().flatten().all(|ends| *ends == Some((end, end)));
            (!are_level).then(|| format!("{}/{} has the ends and high watermarks {all:?}", topic.name, at.partition))
        })
    }

    /// A log can be level with its source while an order to rewind it is on its way.
    fn unfinished_rewind(&self, side: Side) -> Option<String> {
        let world = &self.worlds[side];
        linked_partitions(&world.quorum.image).find_map(|(at, topic)| {
            let number = world.quorum.image.links.foreign_log(at).rewinds();
            let id = topic.partition(at.partition)?.hosts().find(|id| {
                world.process(*id).is_some_and(|process| {
                    process.image().links.foreign_log(at).rewinds() < number
                        || process.partition(at).is_some_and(|it| it.replica().rewind_due().is_some())
                })
            })?;
            Some(format!("broker {id} of {side} has yet to rewind {}/{}", topic.name, at.partition))
        })
    }

    /// A log that has diverged can be level with its source, and the mirror takes seconds to be sure of the divergence.
    /// One that the mirror says agrees is not waited for, and breaks `mirror-is-a-prefix`.
    fn pending_divergence(&self) -> Option<String> {
        let mirror = self.laws.owner().other();
        let (_, said) = self.operator.described[mirror].as_ref()?;
        linked_partitions(&self.worlds[mirror].quorum.image).find_map(|(at, topic)| {
            // The description may be from before the link had the topic.
            let mut statuses =
                said.topic_status.iter().filter(|it| it.name == topic.name).flat_map(|it| &it.partitions);
            let agrees = statuses.any(|it| it.partition == at.partition && it.state() == CopyState::Agrees);
            (!agrees && self.laws.ends_differently(&self.worlds, at))
                .then(|| format!("{mirror} does not report that {}/{} has diverged", topic.name, at.partition))
        })
    }

    /// A mirror has to say where a log has begun anew, whether or not it owes a report of the records before that.
    fn unstated_start(&self) -> Option<String> {
        let mirror = self.laws.owner().other();
        let ((_, said), image) = (self.operator.described[mirror].as_ref()?, &self.worlds[mirror].quorum.image);
        let live = linked_partitions(image).filter(|(_, topic)| topic.is_live());
        live.filter(|(at, _)| image.links.of_topic(at.topic).is_some()).find_map(|(at, topic)| {
            let RewindTo::Empty(start @ 1..) = image.links.foreign_log(at).rewind?.to else { return None };
            let named = said.topic_status.iter().filter(|it| it.name == topic.name && it.begins_above_zero);
            let mut statuses = named.flat_map(|it| &it.partitions);
            // A recovery may have lost a later rewind.
            let is_right = |from: u64| from == start || (from > start && image.cluster.incarnation > 1);
            let is_stated = statuses.any(|it| it.partition == at.partition && it.copied_from.is_some_and(is_right));
            (!is_stated).then(|| format!("{mirror} does not say that its copy of {at} begins at {start}"))
        })
    }

    fn reported_problem(&self, since: Millis) -> Option<String> {
        let copied_anew =
            [Sometimes::LinkOvertaken, Sometimes::CompactedLogCopiedAnew, Sometimes::MirrorBeganAboveZero];
        let was_overtaken = copied_anew.iter().any(|event| self.laws.tally.seen.contains_key(event));
        let was_recovered =
            self.worlds.iter().any(|it| it.laws.tally.seen.contains_key(&Sometimes::ControllersRecovered));
        let is_true = |side: Side, problem: &LinkProblem| match problem.kind.as_str() {
            OVERTAKEN => was_overtaken,
            // A broker that is gone for good cannot confirm that it has stored the link.
            "link-bound-unsure" => {
                let mut gone = self.worlds[side.other()].gone.iter();
                gone.any(|id| problem.message.starts_with(&format!("broker {} of the owner has not stored", id.0)))
            }
            "link-recovered" => self.laws.tally.seen.contains_key(&Sometimes::RecoveryLostLinkChange),
            // A mirror cannot tell the ACLs that were removed around a recovery from lost ones.
            "link-owner-recovered" => {
                was_recovered && self.has(Variation::Rights) && !problem.message.contains("offsets")
            }
            _ => false,
        };
        let is_well = |side: &Side| {
            let recent = self.operator.described[*side].as_ref().filter(|(at, _)| *at > since);
            recent.is_some_and(|(_, said)| {
                said.problems.iter().all(|problem| is_true(*side, problem))
                    && said.lag_records.is_none_or(|lag| lag == 0)
            })
        };
        Side::BOTH.into_iter().find_map(|side| {
            let mut problems = self.operator.described[side].iter().flat_map(|(_, said)| &said.problems);
            match self.laws.overtaken[side].filter(|_| !problems.any(|problem| problem.kind == OVERTAKEN)) {
                Some(at) => Some(format!("{side} does not report that {at} was overtaken")),
                None => (!is_well(&side)).then(|| format!("{side} reports a problem or a lag")),
            }
        })
    }
}
