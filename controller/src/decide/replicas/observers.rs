//! Keeps the observers of each partition as the setting `observers` asks: it adds and removes them, and replaces those whose broker is
//! being drained or is gone.
//!
//! A broker that has a replica cannot also observe the partition. So an area gets fewer observers if too many of its brokers have one.

use super::placement::choose;
use crate::decide::changes::Work;
use crate::decide::limits::{OBSERVER_CHANGES_MAX, OBSERVER_CHECK_MS, OBSERVER_PASS_MS, OBSERVER_SCAN_MAX};
use crate::decide::resources::topics::takes_replicas;
use crate::decide::survival::goals::is_repairing;
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::{BROKER_GONE, Placement};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, PartitionChange};
use protocol::metadata::topics::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// How far a pass over all partitions has got.
#[derive(Debug, Clone, Default)]
pub(crate) struct ObserverProgress {
    check_at: Millis,
    /// The partition with which the pass continues.
    from: Option<TopicPartition>,
    /// This pass has met a partition that has or wants observers, so another pass follows.
    has_found: bool,
    /// The last pass found none. Most clusters stay like this, and are never scanned again.
    is_idle: bool,
    /// Since when this controller has seen each broker inactive.
    away_since: BTreeMap<BrokerId, Millis>,
}

impl ObserverProgress {
    /// Makes sure that a whole pass follows, because some topic may want observers now.
    pub(crate) fn wake(&mut self) {
        (self.is_idle, self.has_found) = (false, true);
    }

    /// Notes which brokers are away, and returns those that have been away for `broker.gone.ms`.
    ///
    /// An outage must not start a storm of copies. So the time does not run while a whole data centre is away, and begins again when a
    /// broker there returns, because the others are probably about to.
    fn gone(&mut self, image: &MetadataImage, now: Millis) -> BTreeSet<BrokerId> {
        let mut is_steady = BTreeMap::new();
        for broker in image.brokers.iter().filter(|b| b.is_active()) {
            *is_steady.entry(broker.locality.data_centre()).or_insert(true) &=
                !self.away_since.contains_key(&broker.id);
        }
        let since = |b: &Broker| {
            let runs = is_steady.get(&b.locality.data_centre()) == Some(&true);
            (b.id, self.away_since.get(&b.id).copied().filter(|_| runs).unwrap_or(now))
        };
        self.away_since = image.brokers.iter().filter(|b| !b.is_active()).map(since).collect();
        let limit = image.config_number(ConfigResource::Cluster, BROKER_GONE).unwrap_or(Millis::MAX);
        self.away_since.iter().filter(|(_, since)| now.saturating_sub(**since) >= limit).map(|(id, _)| *id).collect()
    }
}

/// Those of these brokers that are in none of the areas in which the topic wants observers.
pub(crate) fn outside_areas<'b>(image: &MetadataImage, topic: TopicId, brokers: &[&'b Broker]) -> Vec<&'b Broker> {
    let areas = image.wanted_observers(topic);
    brokers.iter().copied().filter(|broker| !areas.iter().any(|(area, _)| broker.locality.is_within(area))).collect()
}

/// Why this observer cannot be taken from the partition now, if it cannot.
pub(crate) fn why_needed(partition: &Partition, observer: BrokerId) -> Option<&'static str> {
    if partition.leader.is_none() {
        Some("the partition has no leader, and this observer may have records that no replica has")
    } else if partition.promoted.contains(&observer) {
        Some("this observer is promoted, and stands in for replicas that are not in sync")
    } else {
        None
    }
}

/// The brokers that may get observers, and those that should give theirs up.
struct Hosts<'i> {
    image: &'i MetadataImage,
    /// Each with its number of replicas and observers.
    open: Vec<(&'i Broker, u64)>,
    gone: BTreeSet<BrokerId>,
}

impl<'i> Hosts<'i> {
    fn new(image: &'i MetadataImage, gone: BTreeSet<BrokerId>) -> Self {
        let open = image.brokers.iter().filter(|b| takes_replicas(image, b) && image.loss_around(b.id).is_none());
        Self { image, open: open.map(|b| (b, image.topics.replica_count_on(b.id) as u64)).collect(), gone }
    }

    /// The observers that the partition should have in these areas. One whose broker is gone stays unless another broker takes over, so
    /// nothing is copied while a whole area is away.
    fn observers(&mut self, areas: &[(&str, usize)], old: &Partition, seed: u64) -> Vec<BrokerId> {
        let image = self.image;
        let mut chosen: Vec<_> = old.observers.iter().copied().filter(|b| why_needed(old, *b).is_some()).collect();
        for (area, count) in areas {
            let counts = |id: &BrokerId| {
                image.brokers.get(*id).is_some_and(|b| b.locality.is_within(area))
                    && image.placement(*id) != Placement::Drain
            };
            for _ in chosen.iter().filter(|b| counts(b)).count()..*count {
                let present = old.observers.iter().copied().filter(|b| counts(b) && !chosen.contains(b));
                let present = present.min_by_key(|b| self.gone.contains(b));
                let well = present.filter(|b| !self.gone.contains(b));
                let Some(next) = well.or_else(|| self.add(area, old, &chosen, seed)).or(present) else { break };
                chosen.push(next);
            }
        }
        chosen
    }

    fn add(&mut self, area: &str, partition: &Partition, chosen: &[BrokerId], seed: u64) -> Option<BrokerId> {
        let within = self.open.iter().filter(|(broker, _)| broker.locality.is_within(area));
        let candidates: Vec<_> = within.map(|(broker, load)| (broker.id, *load)).collect();
        let new = choose(self.image, None, &[&partition.replicas, chosen].concat(), &candidates, seed)?;
        self.open.iter_mut().filter(|(broker, _)| broker.id == new).for_each(|(_, load)| *load += 1);
        Some(new)
    }
}

/// Gives new partitions their observers. An area that is away gets its observers once it is back.
pub(crate) fn assign(image: &MetadataImage, topic: TopicId, partitions: &mut [Partition], seed: u64) {
    let areas = image.wanted_observers(topic);
    if areas.is_empty() {
        return;
    }
    let mut hosts = Hosts::new(image, BTreeSet::new());
    for (number, partition) in (0_u64..).zip(partitions) {
        partition.observers = hosts.observers(&areas, partition, seed ^ (number << 32));
    }
}

/// Examines the next few partitions, and changes the observers of those that need it.
pub(crate) fn maintain(work: &mut Work<'_>) {
    let (progress, now) = (&mut work.sessions.progress.observers, work.now.mono);
    if progress.is_idle || now < progress.check_at || !work.draft.state().cluster.allows(Feature::Observers) {
        return;
    }
    progress.check_at = now + OBSERVER_CHECK_MS;
    let image = work.draft.state().clone();
    let gone = Some(progress.gone(&image, now)).filter(|_| is_repairing(&image)).unwrap_or_default();
    let (from, mut hosts) = (progress.from, Hosts::new(&image, gone));
    let (mut scans_left, mut changes_left) = (OBSERVER_SCAN_MAX, OBSERVER_CHANGES_MAX);
    for topic in image.topics.iter_from(from.map(|at| at.topic)).filter(|topic| topic.is_live()) {
        let areas = image.wanted_observers(topic.id);
        let first = from.filter(|at| at.topic == topic.id).map_or(0, |at| at.partition);
        for (partition, old) in (first..).map_while(|number| Some((number, topic.partition(number)?))) {
            let at = TopicPartition { topic: topic.id, partition };
            if scans_left == 0 || changes_left == 0 || work.budget.is_spent() {
                work.sessions.progress.observers.from = Some(at);
                return;
            }
            scans_left -= 1;
            work.budget.count_scan();
            if areas.is_empty() && old.observers.is_empty() {
                continue;
            }
            work.sessions.progress.observers.has_found = true;
            if old.leader.is_some()
                && let Some(change) = change(partition, old, hosts.observers(&areas, old, u64::from(partition) << 32))
            {
                work.change(at, change);
                changes_left -= 1;
            }
        }
    }
    let progress = &mut work.sessions.progress.observers;
    (progress.from, progress.check_at) = (None, now + OBSERVER_PASS_MS);
    progress.is_idle = !std::mem::take(&mut progress.has_found);
    if progress.is_idle {
        progress.away_since.clear();
    }
}

/// The change that gives a partition these observers. None if it has them already.
fn change(partition: u32, old: &Partition, observers: Vec<BrokerId>) -> Option<PartitionChange> {
    let leaves = old.observers.iter().any(|b| !observers.contains(b));
    if !leaves && observers.len() == old.observers.len() {
        return None;
    }
    Some(PartitionChange {
        partition,
        observers: Some(observers),
        // If the broker observes again, with an empty log, the positions that it reported before must not count.
        bump_leader_epoch: leaves,
        ..PartitionChange::default()
    })
}

#[cfg(test)]
mod tests;
