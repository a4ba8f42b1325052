//! The metadata log, commit by commit: what may follow from what, and that every node has the fold of it.
//!
//! Owns: the images by number, when leaders were deposed, when brokers were called and last heard. Never: knows how a
//! decision is made; it looks at the image before and after each fact.

use super::causes::Causes;
use super::law::{Law, holds};
use super::rule::satisfied;
use super::sites::degraded_by_policy;
use crate::told::Who;
use controller::decide::command::{Command, Reply, ReportedEnd};
use protocol::error::ApiError;
use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::limits::RECOVERY_GAP;
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, LossCause};
use protocol::metadata::recovery::is_across_recovery;
use protocol::metadata::topics::Partition;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// A broker let in: who, under which registration, and the batch that its image must hold.
pub(super) type LetIn = (BrokerId, BrokerEpoch, BatchNo);

#[derive(Debug, Default)]
pub(super) struct Commits {
    /// By batch number.
    images: Vec<Arc<MetadataImage>>,
    /// Last batch that registered or fenced a broker.
    called_at: BTreeMap<BrokerId, BatchNo>,
    /// When a heartbeat was last answered with "you take part".
    heard_at: BTreeMap<BrokerId, Millis>,
    /// Which life of its broker a process is.
    lives: BTreeMap<Uuid, u64>,
    /// Brokers that a batch fences whose fate is open.
    fencing: BTreeSet<BrokerId>,
    /// Replicas that have reported their log in a leader epoch. If it has a leader, they have asked to leave the ISR and ELR.
    /// Each has its reports, oldest first.
    reported: BTreeMap<(TopicPartition, LeaderEpoch, BrokerId), Vec<ReportedEnd>>,
    pub(super) causes: Causes,
    /// Members to look at: a place was gained, or a restart was proved.
    pub(super) gained: Vec<(TopicPartition, BrokerId)>,
    pub(super) let_in: Vec<LetIn>,
    /// Marked elections, each with the only member that a failover has left.
    pub(super) left_alone: Vec<(TopicPartition, LeaderEpoch, BrokerId)>,
    /// Brokers that were fenced, and the registration that ended with it.
    pub(super) fenced: Vec<(BrokerId, BrokerEpoch)>,
}

impl Commits {
    /// The controllers' image.
    pub(super) fn image(&self) -> Option<&MetadataImage> {
        self.images.last().map(Arc::as_ref)
    }

    /// A process began.
    pub(super) fn started(&mut self, who: Who, incarnation: Uuid) {
        self.lives.insert(incarnation, who.life);
    }

    /// A broker is told that it takes part.
    pub(super) fn heard(&mut self, now: Millis, broker: BrokerId) -> Result<(), String> {
        self.heard_at.insert(broker, now);
        let what = || format!("broker {broker} is told that it takes part while a batch that fences it is written");
        holds(Law::FencedUnanswered, !self.fencing.contains(&broker), what)
    }

    /// A batch that was being written has a fate now.
    pub(super) fn settled(&mut self, batch: &MetadataBatch) {
        for fact in &batch.facts {
            if let Fact::BrokerFenced(f) = fact {
                self.fencing.remove(&f.broker);
            }
        }
    }

    /// Whoever wrote is not the active controller any more, and does not answer for it.
    pub(super) fn nobody_answers(&mut self) {
        self.fencing.clear();
    }

    /// A node's image is now this one.
    pub(super) fn image_of(&self, who: Who, before: BatchNo, image: &MetadataImage) -> Result<(), String> {
        let (id, at) = (who.id, image.batch_no);
        holds(Law::ImageNeverFalls, at >= before, || format!("broker {id} went from batch {before} back to {at}"))?;
        let fold = usize::try_from(at.0).ok().and_then(|at| self.images.get(at)).map(Arc::as_ref);
        let what = || format!("broker {id} has another image of batch {at} than the fold of the log");
        let begun = !self.images.is_empty() || at > BatchNo::default();
        holds(Law::ImageIsTheFold, !begun || fold == Some(image), what)
    }

    /// Controllers have begun anew with this image, which leaves numbers out.
    pub(super) fn begin_again(&mut self, first: &MetadataImage) {
        let length = usize::try_from(first.batch_no.0).map_or(0, |last| last + 1);
        self.images.resize(length, Arc::new(first.clone()));
        self.fencing.clear();
        self.gained.clear();
        self.let_in.clear();
        self.fenced.clear();
    }

    /// A batch is committed.
    pub(super) fn committed(
        &mut self,
        batch: &MetadataBatch,
        before: &MetadataImage,
        after: &MetadataImage,
    ) -> Result<(), String> {
        let (base, at) = (batch.base, before.batch_no);
        holds(Law::DecidedOnWhatItChanges, base == at, || format!("a batch decided on {base} was folded into {at}"))?;
        if self.images.is_empty() {
            self.images.push(Arc::new(before.clone()));
        }
        self.images.push(Arc::new(after.clone()));
        let mut image = before.clone();
        for fact in &batch.facts {
            let step = MetadataBatch { base: image.batch_no, facts: vec![fact.clone()] };
            let Ok((next, _)) = image.apply(&step, &[]) else { break };
            self.fact(batch, fact, &image, &next, after.batch_no)?;
            image = next;
        }
        self.let_in_with_places(batch, before, after)
    }

    fn fact(
        &mut self,
        batch: &MetadataBatch,
        fact: &Fact,
        before: &MetadataImage,
        after: &MetadataImage,
        number: BatchNo,
    ) -> Result<(), String> {
        match fact {
            Fact::BrokerRegistered(f) => {
                self.causes.refused_in.extend((!f.proof_admissible).then_some((f.broker, f.epoch)));
                self.called_at.insert(f.broker, number);
                let old = before.brokers.get(f.broker).and_then(|b| self.lives.get(&b.process_id));
                let new = self.lives.get(&f.process_id);
                let what = || format!("broker {}: life {new:?} takes the place of life {old:?}", f.broker);
                holds(Law::NewestIsRegistered, new >= old, what)?;
            }
            Fact::BrokerFenced(f) => {
                self.called_at.insert(f.broker, number);
                self.fenced.extend(before.brokers.get(f.broker).map(|b| (f.broker, b.epoch)));
            }
            Fact::BrokerUnfenced(f) => {
                let needed = self.called_at.get(&f.broker).copied().unwrap_or_default();
                self.let_in.push((f.broker, f.epoch, needed));
                let proved = before.brokers.get(f.broker).is_some_and(|b| b.proved);
                let what = || format!("broker {} is let in, and its restart is not proved", f.broker);
                holds(Law::UnfencedWhenFit, proved, what)?;
            }
            Fact::BrokerProved(f) => {
                let places = after.topics.replicas_on(f.broker);
                let member = |at: &TopicPartition| {
                    after.topics.partition(*at).is_some_and(|p| p.isr.contains(&f.broker) || p.elr.contains(&f.broker))
                };
                self.gained.extend(places.filter(member).map(|at| (at, f.broker)));
            }
            Fact::PartitionsChanged(f) => {
                for change in &f.changes {
                    let at = TopicPartition { topic: f.topic, partition: change.partition };
                    let (Some(old), Some(new)) = (before.topics.partition(at), after.topics.partition(at)) else {
                        continue;
                    };
                    let unclean = batch.facts.iter().any(|fact| {
                        matches!(fact, Fact::UncleanElection(u) if u.topic == at.topic && u.partition == at.partition)
                    });
                    if !unclean {
                        let ends_move = old.is_moving() && !new.is_moving();
                        let with_factor = ends_move.then(|| with_next_factor(batch, fact, at, after)).flatten();
                        let after = with_factor.as_ref().unwrap_or(after);
                        let reports = |b: BrokerId| self.reported.get(&(at, old.leader_epoch, b));
                        elected(at, old, new, before, reports)?;
                        let has_left = |b| reports(b).into_iter().flatten().any(|end| withdraws(end, old.leader));
                        let dropped = eligible(at, old, new, before, after, has_left)?;
                        let report = |b| old.leader.and(reports(b)).and_then(|all| all.last().copied());
                        // Brokers have removed the logs of a deleted topic that was discarded for room.
                        if after.topics.get(at.topic).is_some_and(|topic| topic.is_live() || topic.is_restorable()) {
                            self.causes.dropped.extend(dropped.into_iter().map(|b| (at, b, report(b))));
                        }
                        moved(at, old, new, before, after)?;
                        degraded_by_policy(at, old, new, after)?;
                        self.left_alone.extend(lone_member(old, new, before).map(|id| (at, new.leader_epoch, id)));
                    }
                    new.isr.iter().filter(|b| !old.isr.contains(b)).for_each(|b| self.joined(at, *b, after));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether a partition's only member is in its ELR, and has reported an empty log.
    pub(super) fn has_only_empty_member(&self, at: TopicPartition, state: &Partition) -> bool {
        let ([], &[member]) = (&state.isr[..], &state.elr[..]) else { return false };
        self.reported.get(&(at, state.leader_epoch, member)).into_iter().flatten().any(|end| end.log_end == 0)
    }

    fn joined(&mut self, at: TopicPartition, id: BrokerId, image: &MetadataImage) {
        self.gained.push((at, id));
        self.causes.reinstated.remove(&(at, id));
        let life = image.brokers.get(id).and_then(|broker| self.lives.get(&broker.process_id));
        self.causes.joined_in.extend(life.map(|life| ((at, id), *life)));
    }

    /// Nobody is let in with a place from before.
    fn let_in_with_places(
        &self,
        batch: &MetadataBatch,
        before: &MetadataImage,
        after: &MetadataImage,
    ) -> Result<(), String> {
        for fact in &batch.facts {
            let Fact::BrokerUnfenced(f) = fact else { continue };
            let mut kept = after.topics.in_sync_replicas_on(f.broker).filter(|at| {
                let (old, new) = (before.topics.partition(*at), after.topics.partition(*at));
                let epoch = |p: Option<&Partition>| p.map(|p| p.partition_epoch);
                old.is_some_and(|p| p.isr.contains(&f.broker)) && epoch(old) == epoch(new)
            });
            let kept = kept.next();
            let what = || format!("broker {} is let in with its place in {kept:?} from before its fencing", f.broker);
            holds(Law::UnfencedWhenFit, kept.is_none(), what)?;
        }
        Ok(())
    }

    /// A batch was decided, and these commands with it.
    pub(super) fn decided(
        &mut self,
        now: Millis,
        lease_ms: Millis,
        facts: &[Fact],
        decided: &[(Command, Result<Reply, ApiError>)],
    ) -> Result<(), String> {
        for fact in facts {
            let Fact::BrokerFenced(f) = fact else { continue };
            self.fencing.insert(f.broker);
            let replaced = facts.iter().any(|fact| matches!(fact, Fact::BrokerRegistered(r) if r.broker == f.broker));
            let silence = self.heard_at.get(&f.broker).map(|at| now.saturating_sub(*at));
            // Clocks may differ by a little.
            let enough = silence.is_none_or(|ms| ms * 20 >= lease_ms * 19);
            let what = || {
                let broker = f.broker;
                format!("broker {broker} is fenced {silence:?} ms after it was told that it takes part: {facts:?}")
            };
            holds(Law::FencedAfterSilence, replaced || enough, what)?;
        }
        for (command, _) in decided {
            if let Command::ReportLogEnds(report) = command {
                for end in &report.ends {
                    let reports = self.reported.entry((end.at, end.leader_epoch, report.broker)).or_default();
                    reports.push(*end);
                    reports.dedup();
                }
            }
        }
        let Some(image) = self.image() else { return Ok(()) };
        for (command, reply) in decided {
            let (Command::AlterPartitions(command), Ok(Reply::Altered(results))) = (command, reply) else { continue };
            for (proposal, _) in command.partitions.iter().zip(results).filter(|(_, r)| r.error.is_none()) {
                let registered_here = |b: BrokerId| {
                    facts.iter().find_map(|f| match f {
                        Fact::BrokerRegistered(r) if r.broker == b => Some(r.epoch),
                        _ => None,
                    })
                };
                let lives = |(b, epoch): &(BrokerId, BrokerEpoch)| {
                    let known = image.brokers.get(*b).map(|known| known.epoch);
                    known == Some(*epoch) || registered_here(*b) == Some(*epoch)
                };
                let gone = proposal.isr.iter().find(|member| !lives(member));
                let what =
                    || format!("{}: an ISR with {gone:?} was taken, who is no longer registered so", proposal.at);
                holds(Law::IsrNamesTheLiving, gone.is_none(), what)?;
            }
        }
        Ok(())
    }
}

/// If this change is a marked election and a failover has given up all members but one, that one.
fn lone_member(old: &Partition, new: &Partition, image: &MetadataImage) -> Option<BrokerId> {
    let is_given_up = |id: &BrokerId| image.loss_around(*id).is_some_and(|loss| loss.cause == LossCause::Failover);
    let (given_up, left): (Vec<_>, Vec<_>) = old.isr.iter().chain(&old.elr).copied().partition(is_given_up);
    let is_marked = new.leader_epoch > old.leader_epoch && new.unclean_epoch == Some(new.leader_epoch);
    (is_marked && !given_up.is_empty() && left.len() == 1).then(|| left[0])
}

fn elected<'a>(
    at: TopicPartition,
    old: &Partition,
    new: &Partition,
    before: &MetadataImage,
    reported: impl Fn(BrokerId) -> Option<&'a Vec<ReportedEnd>>,
) -> Result<(), String> {
    let rises = new.leader_epoch >= old.leader_epoch && new.partition_epoch > old.partition_epoch;
    holds(Law::OneLeaderPerEpoch, rises, || format!("{at}: its epochs do not rise: {old:?} to {new:?}"))?;
    let Some(leader) = new.leader.filter(|_| new.leader_epoch > old.leader_epoch) else { return Ok(()) };
    let member = old.isr.contains(&leader) || old.elr.contains(&leader);
    let what = || format!("{at}: broker {leader} leads, from outside of ISR {:?} and ELR {:?}", old.isr, old.elr);
    // Such a leader must have exposed a member's log as too short or outdated, and still has to hold everything acknowledged.
    let members = || old.isr.iter().chain(&old.elr).filter_map(|b| reported(*b)).flatten();
    let (unclean, lossless_since) =
        (before.topics.last_unclean(at).and_then(|it| it.leader_epoch), before.cluster.lossless_since);
    let is_newer = |own: &ReportedEnd, member: &ReportedEnd| {
        let milestones = [old.leader_epoch.0.checked_sub(1), unclean.map(|epoch| epoch.0)];
        milestones.iter().any(|epoch| member.last_epoch < *epoch && *epoch <= own.last_epoch)
    };
    let beats_a_member = |own: &ReportedEnd| {
        members().any(|end| end.log_end < own.log_end || is_newer(own, end) || supersedes(own, end, lossless_since))
    };
    let exposes = reported(leader).into_iter().flatten().any(beats_a_member);
    let is_marked = new.unclean_epoch == Some(new.leader_epoch);
    holds(Law::ElectedFromMembers, member || (is_marked && exposes), what)
}

/// Whether a log wins by its epoch, because a recovery may have lost its joining (docs/operations/recover-controllers.md, "Which log wins").
fn supersedes(own: &ReportedEnd, member: &ReportedEnd, lossless_since: Option<LeaderEpoch>) -> bool {
    let Some(last) = own.last_epoch.map(LeaderEpoch) else { return false };
    let predates_loss = is_across_recovery(last, own.leader_epoch) && lossless_since.is_none_or(|since| last < since);
    // Recoveries add whole gaps, and the end of a leadership adds one.
    let known_since = own.leader_epoch.0.saturating_sub(last.0) % RECOVERY_GAP;
    let has_successor = (2..=RECOVERY_GAP / 2).contains(&known_since);
    let is_usable = !own.damaged && own.log_start >= member.log_start;
    own.last_epoch > member.last_epoch && predates_loss && !has_successor && is_usable
}

/// The image with the replication factor that the same batch gives a partition after `fact`, if it does. A move that changes the number of
/// replicas ends with both facts, and no node sees the state between them.
fn with_next_factor(
    batch: &MetadataBatch,
    fact: &Fact,
    at: TopicPartition,
    image: &MetadataImage,
) -> Option<MetadataImage> {
    let mut later = batch.facts.iter().skip_while(|other| !std::ptr::eq(*other, fact));
    // A factor is cleared only once the topic has got the same one.
    let factor = later.find(
        |later| matches!(later, Fact::PartitionReplicationChanged(f) if f.at == at && f.replication_factor.is_some()),
    )?;
    let step = MetadataBatch { base: image.batch_no, facts: vec![factor.clone()] };
    image.apply(&step, &[]).ok().map(|(next, _)| next)
}

/// Replicas came or went: whoever was in sync enough is so still, and a newcomer became a replica only in the ISR.
fn moved(
    at: TopicPartition,
    old: &Partition,
    new: &Partition,
    before: &MetadataImage,
    after: &MetadataImage,
) -> Result<(), String> {
    let lost = |b: &&BrokerId| {
        let arrived = new.isr.contains(b) || new.adding.contains(b) || new.removing.contains(b);
        new.replicas.contains(b) && !arrived
    };
    let early = old.adding.iter().find(lost);
    let what = || format!("{at}: broker {early:?} is no newcomer any more and not in the ISR: {old:?} to {new:?}");
    holds(Law::MovesKeepTheRule, early.is_none(), what)?;
    let kept = old.replicas == new.replicas || !satisfied(before, at, &old.isr) || satisfied(after, at, &new.isr);
    let what =
        || format!("{at}: replicas {:?} to {:?}, ISR {:?} to {:?}", old.replicas, new.replicas, old.isr, new.isr);
    holds(Law::MovesKeepTheRule, kept, what)
}

/// Whether a report asks for its replica to leave the ISR and ELR. Without a leader, only that of a retired replica does, and the others
/// stand for election. [`Causes::judge_dropped`] then demands a faulty disk.
fn withdraws(end: &ReportedEnd, leader: Option<BrokerId>) -> bool {
    leader.is_some() || (end.damaged && end.log_end == 0)
}

/// Returns the members that are dropped while the ISR does not meet the rule.
fn eligible(
    at: TopicPartition,
    old: &Partition,
    new: &Partition,
    before: &MetadataImage,
    after: &MetadataImage,
    has_left: impl Fn(BrokerId) -> bool,
) -> Result<Vec<BrokerId>, String> {
    if satisfied(after, at, &new.isr) {
        return Ok(Vec::new());
    }
    let keeps = |b: &&BrokerId| new.isr.contains(b) || new.elr.contains(b);
    let restarted = |b: &&BrokerId| before.brokers.get(**b).is_none_or(|b| !b.proved);
    let lost = old.isr.iter().chain(&old.elr).find(|b| !keeps(b) && !restarted(b) && !has_left(**b));
    let what = || format!("{at}: broker {lost:?} is not eligible any more, and ISR {:?} does not suffice", new.isr);
    holds(Law::EligibleStay, lost.is_none(), what)?;
    Ok(old.isr.iter().chain(&old.elr).filter(|b| !keeps(b)).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_leader_only_a_retired_replica_withdraws() {
        let at = TopicPartition { topic: protocol::ids::TopicId(Uuid::nil()), partition: 0 };
        let report = |log_end, damaged| ReportedEnd {
            at,
            leader_epoch: LeaderEpoch(1),
            last_epoch: None,
            log_end,
            log_start: 0,
            damaged,
        };
        assert!(withdraws(&report(0, true), None));
        assert!(!withdraws(&report(9, true), None), "it may have the last copy");
        assert!(!withdraws(&report(0, false), None), "a sound log stands for election");
        assert!(withdraws(&report(9, false), Some(BrokerId(1))));
    }

    #[test]
    fn a_shorter_log_wins_only_by_an_epoch_that_a_recovery_may_have_lost() {
        let at = TopicPartition { topic: protocol::ids::TopicId(Uuid::nil()), partition: 0 };
        let log = |last: u32, log_end: u64| ReportedEnd {
            at,
            leader_epoch: LeaderEpoch(70_008),
            last_epoch: Some(last),
            log_end,
            log_start: 0,
            damaged: false,
        };
        let (own, member) = (log(40_009, 16), log(40_007, 19));
        assert!(supersedes(&own, &member, None));
        assert!(!supersedes(&own, &member, Some(LeaderEpoch(40_000))), "nothing was lost");
        assert!(!supersedes(&log(40_007, 16), &member, None), "the same epoch");
        assert!(!supersedes(&log(70_007, 16), &member, None), "from after the recovery");
        assert!(!supersedes(&log(40_006, 16), &log(40_005, 19), None), "a later leader is known");
        assert!(!supersedes(&ReportedEnd { damaged: true, ..own }, &member, None));
        assert!(!supersedes(&own, &ReportedEnd { log_start: 1, ..member }, None));
    }
}
