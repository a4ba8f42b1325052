//! Drills: once the cluster has healed, one fault strikes it alone. So what has to happen while the fault lasts can be checked:
//! writes resume, the forecast comes true, and nothing moves that should not.
//!
//! Groups and transactional producers go on during a drill, and all other laws hold as always.

use super::faults::Fault;
use super::laws::{Law, Rule, holds, may_degrade};
use super::plan::Drill;
use super::sites::area;
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::world::World;
use controller::decide::limits::COMPARISON_WAIT_MS;
use controller::decide::survival::foresight::{Forecast, Writes, foresee};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::configs::BALANCE_PAUSED;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, LossCause};
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::pb::admin::v1::ResourceKind;
use std::collections::{BTreeMap, BTreeSet};

/// How long the cluster has to find its way around a fault. It includes the operator's failover, and controllers that take a second
/// for each batch.
const RESUMES_IN_MS: Millis = 15_000;
/// For how long each partition is then offered records.
const PROBES_MS: Millis = 4_000;
/// The shortest drill.
pub(super) const DRILL_MS_MIN: Millis = RESUMES_IN_MS + PROBES_MS + 1_000;
/// How long groups and transactions may take after that: a session, a rebalance and a transaction may each have to time out.
pub(super) const APPLICATIONS_RESUME_IN_MS: Millis = 30_000;
/// How long a broker has been down when the data centre is lost.
const DOWN_BEFORE_MS: Millis = 6_000;
/// Leaders that have not moved for this long, while no broker was avoided, are not about to return to their preferred brokers.
const LEADERS_REST_MS: Millis = 45_000;

impl World {
    /// Runs the plan's drills.
    pub(super) fn drills(&mut self) -> Result<(), String> {
        for drill in self.plan.drills.clone() {
            self.settling_writes = false;
            if !self.is_ready_for_drill()? {
                break;
            }
            self.trace.note(self.now, None, format_args!("drill: {drill:?}"));
            if drill.fault == Fault::AllDisksSlow {
                self.slow_all_disks(drill)?
            } else {
                self.drill(drill)?
            }
            self.heal()?;
        }
        self.settling_writes = true;
        Ok(())
    }

    /// Damage that nobody has read yet could strike as a second fault, so such a run has no drill.
    pub(super) fn is_ready_for_drill(&mut self) -> Result<bool, String> {
        Ok(!self.plan.hopeless && self.nodes.values().all(|node| !node.latent) && self.wait_until_calm()?)
    }

    /// Returns whether the cluster became calm. If it did not, the end of the run says why.
    fn wait_until_calm(&mut self) -> Result<bool, String> {
        while self.now < self.healed_at + self.plan.heal_ms {
            let awake = self.nodes.values().all(|node| node.frozen_until.max(node.hangs_until) <= self.now)
                && self.quorum.members.iter().all(|member| member.frozen_until <= self.now);
            let rests = self.quorum.active.is_some()
                && !self.quorum.is_writing()
                && self.quorum.image.topics.moving().next().is_none()
                && !self.quorum.image.topics.iter().any(is_changing_its_factor);
            // A message that an earlier split has held up can still cost a follower its place in the ISR.
            let flows = self.replication_stalled_until.values().all(|until| *until < self.now);
            if awake && flows && rests && self.is_healed() && self.avoided().is_empty() && self.are_all_logs_open() {
                return Ok(true);
            }
            self.go(self.now + 200)?;
        }
        Ok(false)
    }

    /// Whether every replica and every observer runs.
    fn are_all_logs_open(&self) -> bool {
        let has = |id: BrokerId, at| self.nodes.get(&id).and_then(|node| node.process.as_ref()?.ends(at)).is_some();
        self.partitions().iter().all(|(at, partition)| partition.hosts().all(|id| has(id, *at)))
    }

    fn leaders(&self) -> BTreeMap<TopicPartition, Option<BrokerId>> {
        self.partitions().into_iter().map(|(at, partition)| (at, partition.leader)).collect()
    }

    fn slow_all_disks(&mut self, drill: Drill) -> Result<(), String> {
        // The balancer moves leaders when their traffic changes, which it does here.
        self.set(ResourceKind::ResourceCluster, "", BALANCE_PAUSED, "true".to_owned());
        let (mut leaders, mut rests_since) = (self.leaders(), self.now);
        while self.now < rests_since + LEADERS_REST_MS {
            let what = || format!("leaders keep moving without a fault; {}", self.unsettled());
            holds(Law::EverythingHeals, self.now < self.healed_at + 2 * self.plan.heal_ms, what)?;
            self.go(self.now + 1_000)?;
            // A broker that is avoided gets its leaderships back later, however long they have rested elsewhere.
            if leaders != self.leaders() || !self.avoided().is_empty() {
                (leaders, rests_since) = (self.leaders(), self.now);
            }
        }
        self.settling_writes = true;
        self.inflict_for(drill.fault, BrokerId(1), drill.lasts_ms)?;
        self.struck(drill.fault);
        // The disks do not all seem well again at the same moment.
        let until = self.now + drill.lasts_ms + RESUMES_IN_MS;
        while self.now < until {
            self.go(self.now + 100)?;
            let what = || format!("leaders were {leaders:?}; {}", self.unsettled());
            holds(Law::LeadersStayOnSlowDisks, leaders == self.leaders(), what)?;
        }
        self.laws.tally.sometimes(Sometimes::LeadersStayedOnSlowDisks);
        self.set(ResourceKind::ResourceCluster, "", BALANCE_PAUSED, "false".to_owned());
        Ok(())
    }

    fn drill(&mut self, mut drill: Drill) -> Result<(), String> {
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        let victim = *self.rng.one_of(&ids);
        let dc = self.net.dc(self.net.broker(victim));
        let site = self.brokers_in(dc);
        (self.healed_at, self.settling_writes) = (Millis::MAX, true);
        let elsewhere: Vec<_> = ids.into_iter().filter(|id| drill.one_broker_down && !site.contains(id)).collect();
        let down = (!elsewhere.is_empty()).then(|| *self.rng.one_of(&elsewhere));
        let replaced = down.filter(|_| self.has_balancer());
        let repaired: Vec<_> = replaced.into_iter().flat_map(|id| self.quorum.image.topics.replicas_on(id)).collect();
        if let Some(id) = down {
            self.hold_down(id, self.now + DOWN_BEFORE_MS + drill.lasts_ms)?;
            self.go(self.now + DOWN_BEFORE_MS)?;
        }
        let sessions = self.quorum.active_sessions(self.now).filter(|_| drill.fault.is_loss_of_site());
        let forecast = sessions.map(|(sessions, now)| foresee(&self.quorum.image, sessions, now, &area(dc)));
        let before = self.quorum.image.clone();
        let waiting =
            forecast.as_ref().zip(down).map(|(forecast, id)| self.may_wait_for(forecast, id)).unwrap_or_default();
        if let Some(node) = down.filter(|_| !waiting.is_empty()).and_then(|id| self.nodes.get_mut(&id)) {
            drill.lasts_ms += COMPARISON_WAIT_MS;
            node.down_until = node.down_until.max(self.now + drill.lasts_ms);
        }
        let (began, first_image) = (self.now, self.quorum.images.len());
        if self.inflict_for(drill.fault, victim, drill.lasts_ms)? {
            self.struck(drill.fault);
        }
        self.go(began + RESUMES_IN_MS)?;
        let mut writes = self.try_writes()?;
        let mut promised = self.promised(&before, drill.fault, victim, down);
        let exposed =
            self.exposed_by_moves(first_image, (victim, down), |image| self.promised(image, drill.fault, victim, down));
        promised.retain(|at| !exposed.contains(at));
        let stopped: Vec<_> =
            promised.iter().filter(|at| writes.get(*at).is_some_and(|writes| !writes.go_on())).collect();
        let what = || format!("{drill:?} on broker {victim}: {stopped:?} take no writes; {}", self.unsettled());
        holds(Law::WritesResume, stopped.is_empty(), what)?;
        if !promised.is_empty() {
            self.laws.tally.sometimes(Sometimes::WritesResumedInDrill);
        }
        let is_offline = |at: &TopicPartition| writes.get(at) == Some(&Writes::Offline);
        if self.quorum.image.cluster.began_with_failover() && waiting.iter().any(is_offline) {
            self.go(began + RESUMES_IN_MS + COMPARISON_WAIT_MS)?;
            writes.extend(self.try_writes()?.into_iter().filter(|(at, _)| waiting.contains(at)));
        }
        if let Some(forecast) = forecast {
            let helped = self.helped_by_copies(&site, first_image, &repaired);
            let rescued = self.rescued_by_copies(&site, first_image);
            self.judge_forecast(&forecast, &writes, &helped, &rescued)?;
        }
        self.settling_writes = false;
        self.await_applications(&promised, began + drill.lasts_ms)?;
        self.go(began + drill.lasts_ms)?;
        if drill.fault.is_loss_of_site() && down.is_none() { self.judge_copies(&site, first_image) } else { Ok(()) }
    }

    /// In a long drill, each transactional id has to commit, and groups have to read all partitions and commit, if their topics are
    /// promised to take writes.
    fn await_applications(&mut self, promised: &[TopicPartition], until: Millis) -> Result<(), String> {
        let needed: Vec<_> = self.leaders().into_keys().filter(|at| self.is_for_coordinators(*at)).collect();
        let can_work = !self.plan.twists.contains(&Twist::ApplicationsAreSplit) && !self.laws.transactions.are_excused;
        if !(self.now + APPLICATIONS_RESUME_IN_MS <= until && can_work && needed.iter().all(|at| promised.contains(at)))
        {
            return Ok(());
        }
        let offsets = |world: &Self| world.laws.tally.seen.get(&Sometimes::OffsetCommitted).copied();
        let (commits_before, offsets_before) = (self.work.committed.clone(), offsets(self));
        loop {
            let idle =
                (0..self.plan.load.transactions).find(|id| self.work.committed.get(id) == commits_before.get(id));
            let (unread, groups_commit) = (
                self.unread(),
                self.plan.groups.iter().all(super::plan::GroupPlan::feeds_transactions)
                    || offsets(self) > offsets_before,
            );
            if idle.is_none() && unread.is_empty() && groups_commit {
                self.laws.tally.saw_if(self.plan.load.transactions > 0, Sometimes::ApplicationsGotOnInDrill);
                return Ok(());
            }
            let what = || {
                format!("idle id: {idle:?}, unread: {unread:?}, groups commit: {groups_commit}; {}", self.unsettled())
            };
            holds(Law::WritesResume, self.now + 200 < until, what)?;
            self.go(self.now + 200)?;
        }
    }

    /// The partitions that will only serve reads, and have this broker in their ELR. After a failover, their elections wait for it.
    fn may_wait_for(&self, forecast: &Forecast, down: BrokerId) -> Vec<TopicPartition> {
        let refused =
            forecast.partitions.iter().filter(|foretold| foretold.after == Writes::Refused).map(|foretold| foretold.at);
        refused
            .filter(|at| self.quorum.image.topics.partition(*at).is_some_and(|partition| partition.elr.contains(&down)))
            .collect()
    }

    /// The partitions of the image from before a fault that have enough replicas left. After a split between sites, that is without the
    /// site which the controllers have given up or, if there is none, without any one.
    pub(super) fn promised(
        &self,
        image: &MetadataImage,
        fault: Fault,
        victim: BrokerId,
        down: Option<BrokerId>,
    ) -> Vec<TopicPartition> {
        let losses: Vec<Vec<BrokerId>> = match fault {
            Fault::LeaderIsolated | Fault::HangingDisk => vec![vec![victim]],
            Fault::SitesSplit | Fault::SitesSplitOneWay if !self.quorum.image.cluster.lost_dcs.is_empty() => {
                vec![self.nodes.keys().copied().filter(|id| self.quorum.image.loss_around(*id).is_some()).collect()]
            }
            Fault::SitesSplit | Fault::SitesSplitOneWay => {
                self.plan.brokers.iter().map(|dc| self.brokers_in(*dc)).collect()
            }
            _ => vec![self.brokers_in(self.net.dc(self.net.broker(victim)))],
        };
        let survives = |at: TopicPartition, partition: &Partition, lost: &[BrokerId]| {
            let is_left = |id: &BrokerId| !lost.contains(id) && Some(*id) != down;
            let in_sync: Vec<_> = partition.isr.iter().copied().filter(is_left).collect();
            let with_observers: Vec<_> = partition
                .observers
                .iter()
                .copied()
                .filter(|id| is_left(id) && !in_sync.contains(id))
                .chain(in_sync.clone())
                .collect();
            let rule = Rule::full(image, at);
            let is_enough = rule.is_met_by(image, &with_observers)
                || (may_degrade(image, at.topic) && in_sync.len() >= rule.replicas);
            !in_sync.is_empty() && is_enough
        };
        let partitions = self.partitions().into_iter().filter_map(|(at, _)| Some((at, image.topics.partition(at)?)));
        partitions
            .filter(|(at, partition)| losses.iter().all(|lost| survives(*at, partition, lost)))
            .map(|(at, _)| at)
            .collect()
    }

    /// The partitions that had too few replicas left when a site was declared cut off, because a move had just taken one, or an observer,
    /// from another site. If the site was declared down instead, or only a broker has failed, only a removed observer counts.
    ///
    /// Until then the controllers cannot know which side of a split will go on. Only the goal of surviving a data centre binds such a move.
    fn exposed_by_moves(
        &self,
        first_image: usize,
        (victim, down): (BrokerId, Option<BrokerId>),
        promised: impl Fn(&MetadataImage) -> Vec<TopicPartition>,
    ) -> Vec<TopicPartition> {
        let images = &self.quorum.images[first_image - 1..];
        let is_cut_off = |image: &MetadataImage| image.cluster.lost_dcs.iter().any(|it| it.cause == LossCause::CutOff);
        let cut_off = images.iter().position(|image| is_cut_off(image));
        let declared = cut_off.or_else(|| images.iter().position(|image| !image.cluster.lost_dcs.is_empty()));
        // The loss of a single broker is not declared.
        let declared = declared.or_else(|| images.iter().position(|image| has_left_an_isr(&images[0], image, victim)));
        let Some(declared) = declared.filter(|index| *index > 0) else { return Vec::new() };
        let (first, unaware) = (&images[0], &images[declared - 1]);
        let still_promised = promised(unaware);
        let is_exposed = |at: &TopicPartition| {
            let Some((old, new)) = first.topics.partition(*at).zip(unaware.topics.partition(*at)) else { return false };
            let was_dropped = |id: &BrokerId| !new.is_electable(*id) && images[declared].loss_around(*id).is_none();
            let is_bound = cut_off.is_none() || first.goal(ConfigResource::Topic(at.topic)) == Some(Goal::DataCentre);
            let in_sync = old.isr.iter().filter(|id| old.replicas.contains(id) && !is_bound);
            // The topic's `observers` decide about these, whatever its goal.
            let surplus_observers = old.observers.iter().filter(|id| !new.observers.contains(id));
            in_sync.chain(surplus_observers).filter(|id| Some(**id) != down).any(was_dropped)
                && !still_promised.contains(at)
        };
        self.leaders().into_keys().filter(is_exposed).collect()
    }

    /// What becomes of writes to each partition. Only coordinators write to internal topics, so those are judged by their ISR.
    pub(super) fn try_writes(&mut self) -> Result<BTreeMap<TopicPartition, Writes>, String> {
        let is_internal =
            |world: &Self, at: TopicPartition| world.quorum.image.topics.get(at.topic).is_some_and(Topic::is_internal);
        self.due = self.leaders().into_keys().filter(|at| !is_internal(self, *at)).collect();
        let until = self.now + PROBES_MS;
        while self.now < until && !self.due.is_empty() {
            self.probe()?;
            self.go(self.now + 500)?;
        }
        let (refused, image) = (std::mem::take(&mut self.due), &self.quorum.image);
        let writes = |at: TopicPartition, partition: &Partition| {
            let is_short = is_internal(self, at) && !Rule::of(image, at).is_met_by(image, &partition.isr);
            match partition.leader {
                None => Writes::Offline,
                Some(_) if is_short || refused.contains(&at) => Writes::Refused,
                Some(_) if partition.protection.degraded.is_some() => Writes::Degraded,
                Some(_) => Writes::Continue,
            }
        };
        Ok(self.partitions().iter().map(|(at, partition)| (*at, writes(*at, partition))).collect())
    }

    /// The partitions that meet their rule only with a copy on which no forecast can count, because it may never be finished.
    ///
    /// Until the site is fenced, the controllers cannot tell its loss from late heartbeats, and may begin any copy. After that, only
    /// partitions that are `repaired` for another broker may get one, and those that lacked an observer already.
    fn helped_by_copies(
        &self,
        site: &[BrokerId],
        first_image: usize,
        repaired: &[TopicPartition],
    ) -> Vec<TopicPartition> {
        let (images, image) = (&self.quorum.images[first_image - 1..], &self.quorum.image);
        let fenced = images.iter().find(|image| site.iter().all(|id| !image.brokers.is_active(*id)));
        let is_helped = |(at, now): &(TopicPartition, Partition)| {
            let last = if repaired.contains(at) { Some(now) } else { fenced.and_then(|it| it.topics.partition(*at)) };
            let Some((foretold, last)) = images[0].topics.partition(*at).zip(last) else { return false };
            let fills_gap = |id| fills_gap(image, *at, id, foretold, now);
            let is_new = |id| is_new_copy(id, foretold, if fills_gap(id) { now } else { last });
            let rest: Vec<_> = now.isr.iter().copied().filter(|id| !is_new(*id)).collect();
            let rule = Rule::of(image, *at);
            rule.is_met_by(image, &now.isr) && !rule.is_met_by(image, &rest)
        };
        self.partitions().into_iter().filter(is_helped).map(|(at, _)| at).collect()
    }

    /// The partitions that have a leader only because a copy joined the ISR between the forecast and the fencing of the site.
    fn rescued_by_copies(&self, site: &[BrokerId], first_image: usize) -> Vec<TopicPartition> {
        let images = &self.quorum.images[first_image - 1..];
        let is_left = |id: BrokerId| !site.contains(&id) && self.quorum.image.brokers.is_active(id);
        let states = |at: TopicPartition| images.iter().filter_map(move |image| image.topics.partition(at));
        self.leaders().into_keys().filter(|at| is_rescued(states(*at), is_left)).collect()
    }

    fn judge_forecast(
        &mut self,
        forecast: &Forecast,
        writes: &BTreeMap<TopicPartition, Writes>,
        helped: &[TopicPartition],
        rescued: &[TopicPartition],
    ) -> Result<(), String> {
        for foretold in &forecast.partitions {
            let Some(found) = writes.get(&foretold.at).copied() else { continue };
            let was_rescued = foretold.after == Writes::Offline && rescued.contains(&foretold.at);
            let may_be_better = was_rescued || helped.contains(&foretold.at);
            let is_only_copy = foretold.is_only_copy && !was_rescued;
            let is_right = found == foretold.after || (may_be_better && found < foretold.after);
            let what = || format!("foretold: {foretold:?}, found: {found:?}; {}", self.unsettled());
            holds(Law::ForecastComesTrue, is_right && (found == Writes::Offline || !is_only_copy), what)?;
            self.laws.tally.forecasts_bettered += u64::from(found < foretold.after);
            if !found.go_on() {
                let what = if is_only_copy { Sometimes::OnlyCopyForetold } else { Sometimes::StopForetold };
                self.laws.tally.sometimes(what);
            }
        }
        Ok(())
    }

    /// No partition has got a new host since the controllers fenced the last broker of the lost data centre.
    fn judge_copies(&mut self, site: &[BrokerId], first_image: usize) -> Result<(), String> {
        let images = self.quorum.images.iter().skip(first_image);
        let mut images = images.skip_while(|image| site.iter().any(|id| image.brokers.is_active(*id)));
        let Some(mut before) = images.next() else { return Ok(()) };
        // The balancer does not wait for a site that holds nothing.
        if site.iter().all(|id| before.topics.replica_count_on(*id) == 0) {
            return Ok(());
        }
        let partitions: BTreeSet<_> = self.leaders().into_keys().collect();
        for after in images {
            // A recovery repeats its first image for all the batch numbers that it leaves out.
            for at in partitions.iter().filter(|_| after.batch_no != before.batch_no) {
                let Some((old, new)) = before.topics.partition(*at).zip(after.topics.partition(*at)) else { continue };
                let what = || format!("{at} is copied while {site:?} are away: {old:?} to {new:?}");
                // An observer that was missing anyway is not a reaction to the outage.
                let keeps_all = old.observers.iter().all(|b| new.observers.contains(b));
                let is_fine =
                    |host| old.hosts().any(|was| was == host) || (keeps_all && fills_gap(after, *at, host, old, new));
                holds(Law::OutageCopiesNothing, new.hosts().all(is_fine), what)?;
            }
            before = after;
        }
        if self.has_balancer() {
            self.laws.tally.sometimes(Sometimes::NothingCopiedInOutage);
        }
        Ok(())
    }
}

fn has_left_an_isr(before: &MetadataImage, after: &MetadataImage, id: BrokerId) -> bool {
    let is_in_sync = |image: &MetadataImage, at| image.topics.partition(at).is_some_and(|it| it.isr.contains(&id));
    before.topics.replicas_on(id).any(|at| is_in_sync(before, at) && !is_in_sync(after, at))
}

/// Whether some partitions have got the topic's new replication factor, and the moves of the others are still to come.
fn is_changing_its_factor(topic: &Topic) -> bool {
    let mut counts = topic.partitions.iter().filter(|it| it.own_factor.is_none()).map(|it| it.replicas.len());
    topic.is_live() && counts.next().is_some_and(|first| counts.any(|count| count != first))
}

/// Whether a broker is an observer in an area that had too few in the old state of a partition, and has not too many in the new one.
fn fills_gap(image: &MetadataImage, at: TopicPartition, id: BrokerId, old: &Partition, new: &Partition) -> bool {
    let is_gap = |(area, wanted): (&str, usize)| {
        let is_there = |id: BrokerId| image.brokers.get(id).is_some_and(|broker| broker.locality.is_within(area));
        let count = |state: &Partition| state.observers.iter().filter(|id| is_there(**id)).count();
        is_there(id) && count(old) < wanted && count(new) <= wanted
    };
    new.observers.contains(&id) && image.wanted_observers(at.topic).into_iter().any(is_gap)
}

/// Whether a broker has been made a replica or an observer between two states of a partition, or was still copying for a move in the first.
fn is_new_copy(id: BrokerId, old: &Partition, new: &Partition) -> bool {
    let is_new_observer = new.observers.contains(&id) && !old.observers.contains(&id);
    !old.isr.contains(&id) && !old.before_move().contains(&id) && (new.replicas.contains(&id) || is_new_observer)
}

/// Whether the first leader among the brokers that are left was elected cleanly, when only new copies could be. `states` are those of one
/// partition, from the forecast on.
fn is_rescued<'a>(mut states: impl Iterator<Item = &'a Partition>, is_left: impl Fn(BrokerId) -> bool) -> bool {
    let Some(old) = states.next() else { return false };
    let mut were_in_sync = BTreeSet::<BrokerId>::new();
    let mut states =
        states.inspect(|state| were_in_sync.extend(state.isr.iter().filter(|id| Some(**id) != state.leader)));
    let Some(new) = states.find(|state| state.leader.is_some_and(&is_left)) else { return false };
    // After `dc failover`, the election of a former member is marked too.
    let is_clean = new.unclean_epoch == old.unclean_epoch || new.leader.is_some_and(|id| were_in_sync.contains(&id));
    let mut eligible = new.isr.iter().chain(&new.elr).copied().filter(|id| is_left(*id));
    is_clean && eligible.all(|id| !old.elr.contains(&id) && is_new_copy(id, old, new))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::LeaderEpoch;

    #[test]
    fn only_the_clean_election_of_a_new_copy_rescues_a_partition() {
        let ids = |ids: &[u32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        // Broker 1 is lost, 2 is a follower, and 3 is being added.
        let state = |isr: &[u32], elr: &[u32]| Partition {
            replicas: ids(&[1, 2, 3]),
            adding: ids(&[3]),
            leader: isr.first().copied().map(BrokerId),
            isr: ids(isr),
            elr: ids(elr),
            ..Partition::default()
        };
        let rescued = |states: &[Partition]| is_rescued(states.iter(), |id| id != BrokerId(1));
        assert!(rescued(&[state(&[1], &[]), state(&[1, 3], &[]), state(&[3], &[1]), state(&[3, 2], &[])]));
        assert!(!rescued(&[state(&[1], &[]), state(&[], &[1])]));
        assert!(!rescued(&[state(&[1, 3], &[]), state(&[3], &[1])]));
        assert!(!rescued(&[state(&[1], &[3]), state(&[3], &[1])]));
        assert!(!rescued(&[state(&[1, 2], &[]), state(&[3, 2], &[])]));
        assert!(!rescued(&[state(&[1], &[2]), state(&[3], &[1, 2])]));
        let unclean = Partition { unclean_epoch: Some(LeaderEpoch(1)), ..state(&[3], &[]) };
        assert!(rescued(&[state(&[1], &[]), state(&[1, 3], &[]), state(&[], &[1, 3]), unclean.clone()]));
        assert!(!rescued(&[state(&[1], &[]), unclean]));
    }

    #[test]
    fn a_forecast_answers_for_followers_observers_and_newcomers_that_are_in_sync() {
        let ids = |ids: &[u32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let (replicas, adding, observers) = (ids(&[1, 2, 3, 4]), ids(&[3, 4]), ids(&[5]));
        let old = Partition { replicas, adding, observers, isr: ids(&[1, 3]), ..Partition::default() };
        let new = Partition { replicas: ids(&[1, 3, 4, 6]), observers: ids(&[2, 5, 7]), ..Partition::default() };
        let excused: Vec<_> = (1..=8).filter(|id| is_new_copy(BrokerId(*id), &old, &new)).collect();
        assert_eq!(excused, [4, 6, 7]);
    }
}
