//! Keeps the observers of each partition as the setting `observers` asks: it adds and removes them, and replaces those whose broker is
//! being drained or is gone.
//!
//! A broker that has a replica cannot also observe the partition. So an area gets fewer observers if too many of its brokers have one.
//! Each new observer copies its whole partition, so it waits until its broker has room for that, and has nearly finished earlier copies.

use super::placement::choose;
use super::space::Space;
use crate::decide::changes::Work;
use crate::decide::limits::{
    OBSERVER_BACKLOG_BYTES, OBSERVER_CHANGES_MAX, OBSERVER_CHECK_MS, OBSERVER_PASS_MS, OBSERVER_SCAN_MAX,
    OBSERVER_SIZE_WAIT_MS, OBSERVER_STALL_MS, PLACEMENT_BYTES_MIN,
};
use crate::decide::links::guards;
use crate::decide::lookup::live;
use crate::decide::resources::topics::takes_replicas;
use crate::decide::survival::goals::is_repairing;
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::locality::Locality;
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
    /// No pass runs, whatever wakes it.
    is_stopped: bool,
    /// Since when this controller has seen each broker inactive.
    away_since: BTreeMap<BrokerId, Millis>,
    /// New observers that are catching up, each with the least that it has lacked, and since when.
    copying: BTreeMap<(TopicPartition, BrokerId), (u64, Millis)>,
    /// This pass began after the sizes were reported. Once such a pass has ended, `copying` has the copies of earlier controllers too.
    has_sizes: bool,
    knows_copies: bool,
    /// For how many observers the last whole pass found no room, and this one so far.
    pub(in crate::decide) without_room: usize,
    without_room_so_far: usize,
}

impl ObserverProgress {
    /// The observers that are catching up, each with whether it has stopped gaining on its leader.
    pub(super) fn copies(&self) -> impl Iterator<Item = (TopicPartition, BrokerId, bool)> {
        self.copying.iter().map(|((at, broker), (_, since))| (*at, *broker, since + OBSERVER_STALL_MS <= self.check_at))
    }

    /// Notes the progress of the copies, and forgets those that have ended.
    fn follow_copies(&mut self, image: &MetadataImage, space: &Space, now: Millis) {
        self.copying.retain(|(at, broker), (least, since)| {
            let lacking = space.lacking(image, *at, *broker);
            if lacking < *least {
                (*least, *since) = (lacking, now);
            }
            space.is_behind(image, *at, *broker)
                && live(image, *at).is_some_and(|(_, state)| state.observers.contains(broker))
        });
    }

    /// Makes sure that a whole pass follows, because some topic may want observers now.
    pub(crate) fn wake(&mut self) {
        (self.is_idle, self.has_found) = (false, true);
    }

    /// Leaves all observers where they are from now on, for a forecast.
    pub(in crate::decide) fn stop(&mut self) {
        self.is_stopped = true;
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

/// Why a partition gets no further observer in an area now.
enum Missing {
    NoBroker,
    /// It waits for sizes, for room, or for earlier copies.
    Waits,
}

/// The brokers of one data centre that may get observers.
#[derive(Default)]
struct Ranking<'i> {
    /// Each broker's number of replicas and observers, and its index into [`Hosts::open`].
    brokers: BTreeSet<(usize, usize)>,
    racks: BTreeSet<&'i Locality>,
}

/// The brokers that may get observers, and those that should give theirs up.
struct Hosts<'i> {
    image: &'i MetadataImage,
    /// Each with its number of replicas and observers.
    open: Vec<(&'i Broker, usize)>,
    /// For each area that was asked for, its racks as indexes into `open`.
    racks: BTreeMap<String, Vec<Vec<usize>>>,
    /// For each area that new partitions have asked for, its data centres.
    ranked: BTreeMap<String, BTreeMap<(&'i str, &'i str), Ranking<'i>>>,
    gone: BTreeSet<BrokerId>,
    space: Space,
    /// The sizes of partitions are probably about to be reported.
    awaits_sizes: bool,
    knows_copies: bool,
    /// The large copies that were decided on, and the number of those that no disk had room for.
    begun: Vec<(TopicPartition, BrokerId)>,
    without_room: usize,
}

impl<'i> Hosts<'i> {
    fn new(image: &'i MetadataImage, gone: BTreeSet<BrokerId>) -> Self {
        let open = image.brokers.iter().filter(|b| takes_replicas(image, b) && image.loss_around(b.id).is_none());
        let open = open.map(|b| (b, image.topics.replica_count_on(b.id))).collect();
        let (racks, space) = (BTreeMap::new(), Space::default());
        Self {
            image,
            open,
            racks,
            ranked: BTreeMap::new(),
            gone,
            space,
            awaits_sizes: false,
            knows_copies: false,
            begun: Vec::new(),
            without_room: 0,
        }
    }

    /// The observers that the partition should have in these areas. One whose broker is gone stays unless another broker takes over, so
    /// nothing is copied while a whole area is away. `at` is None for a new partition, which has nothing to copy.
    fn observers(
        &mut self,
        areas: &[(&str, usize)],
        at: Option<TopicPartition>,
        old: &Partition,
        seed: u64,
    ) -> Vec<BrokerId> {
        let image = self.image;
        let mut chosen: Vec<_> = old.observers.iter().copied().filter(|b| why_needed(old, *b).is_some()).collect();
        for (area, count) in areas {
            let is_within = |id: &BrokerId| image.brokers.get(*id).is_some_and(|b| b.locality.is_within(area));
            let counts = |id: &BrokerId| is_within(id) && image.placement(*id) != Placement::Drain;
            for _ in chosen.iter().filter(|b| counts(b)).count()..*count {
                let present = old.observers.iter().copied().filter(|b| counts(b) && !chosen.contains(b));
                let present = present.min_by_key(|b| self.gone.contains(b));
                let well = present.filter(|b| !self.gone.contains(b));
                let kept = || [&old.replicas[..], &chosen[..]].concat();
                let draining = || old.observers.iter().copied().find(|b| is_within(b) && !chosen.contains(b));
                let next = match well.map_or_else(|| self.add(area, at, &kept(), seed), Ok) {
                    Ok(next) => Some(next),
                    Err(Missing::NoBroker) => present,
                    Err(Missing::Waits) => present.or_else(draining),
                };
                let Some(next) = next else { break };
                chosen.push(next);
            }
        }
        chosen
    }

    /// The best broker of each rack of the area for a partition of this size, leaving out those in `kept`.
    fn candidates(&mut self, area: &str, kept: &[BrokerId], bytes: u64) -> Vec<(BrokerId, (u64, usize))> {
        let (open, space) = (&self.open, &self.space);
        let racks = self.racks.entry(area.to_owned()).or_insert_with(|| {
            let mut racks: BTreeMap<_, Vec<usize>> = BTreeMap::new();
            for (index, (broker, _)) in open.iter().enumerate().filter(|(_, (b, _))| b.locality.is_within(area)) {
                racks.entry(&broker.locality).or_default().push(index);
            }
            racks.into_values().collect()
        });
        let best = |rack: &Vec<usize>| {
            let free = rack.iter().map(|index| open[*index]).filter(|(broker, _)| !kept.contains(&broker.id));
            free.map(|(broker, count)| (broker.id, space.load(broker.id, bytes, count))).min_by_key(|(_, load)| *load)
        };
        racks.iter().filter_map(best).collect()
    }

    /// [`Self::candidates`] for a new partition, in a time that does not grow with the cluster. Each data centre offers its best racks:
    /// one more than `kept` can occupy.
    fn shortlist(&mut self, area: &str, kept: &[BrokerId]) -> Vec<(BrokerId, (u64, usize))> {
        let open = &self.open;
        let dcs = self.ranked.entry(area.to_owned()).or_insert_with(|| {
            let mut dcs: BTreeMap<_, Ranking<'i>> = BTreeMap::new();
            for (index, &(broker, count)) in open.iter().enumerate().filter(|(_, (b, _))| b.locality.is_within(area)) {
                let dc = dcs.entry(broker.locality.data_centre()).or_default();
                dc.brokers.insert((count, index));
                dc.racks.insert(&broker.locality);
            }
            dcs
        });
        let offers = dcs.values().flat_map(|dc| {
            let free =
                dc.brokers.iter().map(|(_, index)| open[*index]).filter(|(broker, _)| !kept.contains(&broker.id));
            let mut racks = BTreeSet::new();
            free.filter(move |&(broker, _)| racks.insert(&broker.locality)).take(dc.racks.len().min(kept.len() + 1))
        });
        offers.map(|(broker, count)| (broker.id, self.space.load(broker.id, 0, count))).collect()
    }

    fn count_observer(&mut self, new: BrokerId) {
        let index = self.open.binary_search_by_key(&new, |(broker, _)| broker.id).expect("brokers are ordered by id");
        let (broker, count) = self.open[index];
        self.open[index].1 += 1;
        for dc in self.ranked.values_mut().filter_map(|dcs| dcs.get_mut(&broker.locality.data_centre())) {
            if dc.brokers.remove(&(count, index)) {
                dc.brokers.insert((count + 1, index));
            }
        }
    }

    fn add(
        &mut self,
        area: &str,
        at: Option<TopicPartition>,
        kept: &[BrokerId],
        seed: u64,
    ) -> Result<BrokerId, Missing> {
        let size = at.and_then(|at| self.space.size(self.image, at));
        let bytes = size.unwrap_or(0);
        let mut candidates = if at.is_some() { self.candidates(area, kept, bytes) } else { self.shortlist(area, kept) };
        if candidates.is_empty() {
            return Err(Missing::NoBroker);
        }
        candidates.retain(|(id, _)| self.space.has_room(*id, bytes));
        self.without_room += usize::from(candidates.is_empty());
        let new = choose(self.image, None, kept, &candidates, seed);
        let new = new.filter(|_| size.is_some() || !self.awaits_sizes).ok_or(Missing::Waits)?;
        if let Some(at) = at.filter(|_| bytes >= PLACEMENT_BYTES_MIN) {
            if !self.knows_copies || self.space.arriving(new) >= OBSERVER_BACKLOG_BYTES {
                return Err(Missing::Waits);
            }
            self.space.reserve(self.image, at, new);
            self.begun.push((at, new));
        }
        self.count_observer(new);
        Ok(new)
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
        partition.observers = hosts.observers(&areas, None, partition, seed ^ (number << 32));
    }
}

/// Examines the next few partitions, and changes the observers of those that need it.
pub(crate) fn maintain(work: &mut Work<'_>) {
    let (progress, now) = (&mut work.sessions.progress.observers, work.now.mono);
    let rests = progress.is_idle || progress.is_stopped;
    if rests || now < progress.check_at || !work.draft.state().cluster.allows(Feature::Observers) {
        return;
    }
    progress.check_at = now + OBSERVER_CHECK_MS;
    let image = work.draft.state().clone();
    let mut gone = progress.gone(&image, now);
    if !is_repairing(&image) {
        gone.clear();
    }
    let space = Space::of(&image, work.sessions);
    work.sessions.progress.observers.follow_copies(&image, &space, now);
    let awaits_sizes = work.sessions.active_since().is_some_and(|since| now < since + OBSERVER_SIZE_WAIT_MS);
    let progress = &mut work.sessions.progress.observers;
    progress.has_sizes |= progress.from.is_none() && !awaits_sizes;
    let mut hosts = Hosts { space, awaits_sizes, knows_copies: progress.knows_copies, ..Hosts::new(&image, gone) };
    let next = examine(work, &mut hosts);
    // The broker may have had the partition before, and what it reported then would pass for progress.
    hosts.begun.iter().for_each(|(at, broker)| work.sessions.forget_load(*broker, *at));
    let progress = &mut work.sessions.progress.observers;
    progress.copying.extend(hosts.begun.into_iter().map(|copy| (copy, (u64::MAX, now))));
    progress.without_room_so_far += hosts.without_room;
    progress.from = next;
    if next.is_none() {
        progress.knows_copies = progress.has_sizes;
        progress.check_at = now + OBSERVER_PASS_MS;
        progress.without_room = std::mem::take(&mut progress.without_room_so_far);
        progress.is_idle = !std::mem::take(&mut progress.has_found);
    }
    if progress.is_idle {
        progress.away_since.clear();
    }
}

/// Takes one step of the pass. Returns the partition with which it continues, or None at its end.
fn examine(work: &mut Work<'_>, hosts: &mut Hosts<'_>) -> Option<TopicPartition> {
    let (image, from) = (hosts.image, work.sessions.progress.observers.from);
    let (mut scans_left, mut changes_left) = (OBSERVER_SCAN_MAX, OBSERVER_CHANGES_MAX);
    for topic in image.topics.iter_from(from.map(|at| at.topic)).filter(|topic| topic.is_live()) {
        let areas = image.wanted_observers(topic.id);
        let first = from.filter(|at| at.topic == topic.id).map_or(0, |at| at.partition);
        for (partition, old) in (first..).map_while(|number| Some((number, topic.partition(number)?))) {
            let at = TopicPartition { topic: topic.id, partition };
            if scans_left == 0 || changes_left == 0 || work.budget.is_spent() {
                return Some(at);
            }
            scans_left -= 1;
            work.budget.count_scan();
            if areas.is_empty() && old.observers.is_empty() {
                continue;
            }
            work.sessions.progress.observers.has_found = true;
            let is_behind =
                |b: &&BrokerId| hosts.space.held(at, **b).is_some() && hosts.space.is_behind(image, at, **b);
            for observer in old.observers.iter().filter(|b| image.brokers.is_active(**b)).filter(is_behind) {
                work.sessions.progress.observers.copying.entry((at, *observer)).or_insert((u64::MAX, work.now.mono));
            }
            if old.leader.is_some()
                && !guards::must_stay(image, topic.id)
                && let Some(change) =
                    change(partition, old, hosts.observers(&areas, Some(at), old, u64::from(partition) << 32))
            {
                work.change(at, change);
                changes_left -= 1;
            }
        }
    }
    None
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
