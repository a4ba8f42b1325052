//! Looks at each committed batch for the rare things that must happen in some run.

use super::laws::Laws;
use super::sometimes::Sometimes;
use super::tally::Tally;
use protocol::ids::TopicId;
use protocol::metadata::batch::MetadataBatch;
use protocol::metadata::brokers::BrokerState;
use protocol::metadata::configs::Placement;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, LossCause};
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::Partition;

/// Counts what this batch shows.
pub(super) fn watch(before: &MetadataImage, after: &MetadataImage, batch: &MetadataBatch, laws: &mut Laws) {
    let tally = &mut laws.tally;
    for fact in &batch.facts {
        match fact {
            Fact::UncleanElection(_) => tally.sometimes(Sometimes::UncleanElection),
            Fact::TopicDeleted(_) => tally.sometimes(Sometimes::TopicDeleted),
            Fact::TopicUndeleted(_) => tally.sometimes(Sometimes::TopicRestored),
            Fact::ConfigSet(_) => tally.sometimes(Sometimes::ConfigsAltered),
            Fact::DataCentreLost(loss) => {
                tally.sometimes(Sometimes::SiteLost);
                if loss.cause == LossCause::CutOff {
                    tally.sometimes(Sometimes::SiteLostBySplit);
                }
            }
            Fact::DataCentreReturned(_) => tally.sometimes(Sometimes::SiteReturned),
            _ => {}
        }
    }
    for broker in after.brokers.iter() {
        let was = before.brokers.get(broker.id).map(|b| b.state);
        if was == Some(BrokerState::Active) && broker.state == BrokerState::Fenced {
            tally.sometimes(Sometimes::BrokerFenced);
        }
        let emptied = before.topics.replica_count_on(broker.id) > 0 && after.topics.replica_count_on(broker.id) == 0;
        if emptied && after.placement(broker.id) == Placement::Drain {
            tally.sometimes(Sometimes::BrokerDrained);
        }
    }
    for topic in after.topics.iter() {
        let Some(old) = before.topics.get(topic.id) else { continue };
        let config = after.topic_config(topic.id);
        if old.partitions.iter().count() < topic.partitions.iter().count() {
            tally.sometimes(Sometimes::PartitionsAdded);
        }
        for (was, is) in old.partitions.iter().zip(topic.partitions.iter()) {
            if was == is {
                continue;
            }
            let elected = is.leader.filter(|_| is.leader_epoch > was.leader_epoch);
            if elected.is_some_and(|leader| was.elr.contains(&leader)) {
                tally.sometimes(Sometimes::ElrMemberElected);
            }
            if is.leader.is_none() && was.leader.is_some() {
                tally.sometimes(Sometimes::Leaderless);
            }
            if is.isr.len() > was.isr.len() {
                tally.sometimes(Sometimes::IsrGrew);
            } else if is.isr.len() < was.isr.len() {
                tally.sometimes(Sometimes::IsrShrank);
            }
            moves(was, is, tally);
            protection(was, is, tally);
            leadership(after, topic.id, was, is, tally);
            let rule = (config.min_insync_replicas as usize).min(is.replicas.len());
            if is.isr.len() < rule && was.isr.len() >= rule {
                tally.sometimes(Sometimes::IsrBelowMinimum);
            }
        }
    }
}

/// What became of a partition's rule and of its observers.
fn protection(was: &Partition, is: &Partition, tally: &mut Tally) {
    let is_in_sync = |p: &Partition| p.promoted.iter().any(|observer| p.isr.contains(observer));
    let (was_degraded, is_degraded) = (was.protection.degraded.is_some(), is.protection.degraded.is_some());
    let events = [
        (is.protection.spread > Goal::Broker, Sometimes::RuleSpansRacksOrSites),
        (is_degraded && !was_degraded, Sometimes::RuleDegraded),
        (was_degraded && !is_degraded, Sometimes::FullRuleRestored),
        (!is.observers.is_empty(), Sometimes::PartitionHadObservers),
        (is.promoted.len() > was.promoted.len(), Sometimes::ObserverPromoted),
        (is.promoted.len() < was.promoted.len(), Sometimes::ObserverDemoted),
        (is_in_sync(is) && !is_in_sync(was), Sometimes::ObserverInIsr),
    ];
    events.into_iter().filter(|(is_seen, _)| *is_seen).for_each(|(_, what)| tally.sometimes(what));
}

/// Why leadership went from one broker to another.
fn leadership(image: &MetadataImage, topic: TopicId, was: &Partition, is: &Partition, tally: &mut Tally) {
    let Some((old, new)) = was.leader.zip(is.leader).filter(|(old, new)| old != new) else { return };
    if image.is_demoted(old) && image.brokers.is_active(old) {
        tally.sometimes(Sometimes::DemotedLeaderGaveWay);
    }
    let wanted = image.leader_areas(topic).first().copied();
    if wanted.zip(image.brokers.get(new)).is_some_and(|(area, broker)| broker.locality.is_within(area)) {
        tally.sometimes(Sometimes::LeaderElectedInWantedArea);
    }
}

/// What became of a reassignment.
fn moves(was: &Partition, is: &Partition, tally: &mut Tally) {
    if !was.is_moving() && is.is_moving() {
        tally.sometimes(Sometimes::MoveBegan);
    }
    if !was.adding.is_empty() && !is.is_moving() && is.replicas == was.target() {
        tally.sometimes(Sometimes::MoveEnded);
    }
    if is.adding.is_empty() && !is.removing.is_empty() {
        tally.sometimes(Sometimes::MoveTakenBackLate);
    }
    if was.leader.is_some_and(|leader| !is.replicas.contains(&leader)) {
        tally.sometimes(Sometimes::LeaderMovedAway);
    }
}
