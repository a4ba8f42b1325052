//! Finds the leaders that reach their followers, but send so slowly that they have to drop them from the ISR.
//!
//! Such a broker is treated as if it were demoted. It stays in its ISRs and no rule is degraded, so a wrong verdict costs one change of
//! leaders. After a time that doubles, it tests its links with the most traffic that it would have led. It reports the verdict until they pass, so
//! the next controller knows of it too.

use super::stalls::Stalls;
use super::{Cause, Reports, Unwell, delay};
use crate::decide::leaders::leader_preference::area_rank;
use crate::decide::limits::{
    DRAINING_PARTITIONS_MAX, RELAPSE_WINDOW_MS, SLOW_LINK_CHECK_MS, SLOW_LINK_DOUBLINGS_MAX, SLOW_LINK_GAP_MS,
    SLOW_LINK_HOLD_MS, SLOW_LINK_WAIT_FACTOR, SLOW_SYNC_MS,
};
use crate::decide::lookup::live;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerEpoch, BrokerId, Millis, PartitionEpoch, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::vitals::SlowLinkOrder;
use std::collections::{BTreeMap, BTreeSet};

/// A broker whose followers have not kept up.
#[derive(Debug, Clone, Default)]
struct Suspect {
    epoch: BrokerEpoch,
    followers: BTreeSet<BrokerId>,
    /// Its present run of stalls, added up: followers catch up while writes are refused, and then fall behind again.
    stalled_ms: Millis,
    seen_at: Millis,
    gives_way: bool,
    /// How often it has had to give way.
    verdicts: u32,
}

impl Suspect {
    fn hold_ms(&self) -> Millis {
        SLOW_LINK_HOLD_MS << self.verdicts.saturating_sub(1).min(SLOW_LINK_DOUBLINGS_MAX)
    }

    fn is_held(&self, now: Millis) -> bool {
        now.saturating_sub(self.seen_at) < self.hold_ms()
    }

    fn is_recent(&self, now: Millis) -> bool {
        now.saturating_sub(self.seen_at) < SLOW_LINK_GAP_MS
    }
}

/// What the controller has concluded from the stalled partitions so far.
#[derive(Debug, Clone, Default)]
pub(in crate::decide) struct SlowLinks {
    pub(in crate::decide) stalls: Stalls,
    /// The stalled partitions whose slow or demoted leader gives way to the ELR.
    pub(in crate::decide) to_relieve: BTreeMap<TopicPartition, PartitionEpoch>,
    suspects: BTreeMap<BrokerId, Suspect>,
    orders: BTreeMap<BrokerId, SlowLinkOrder>,
    check_at: Millis,
}

impl SlowLinks {
    pub(super) fn take_over(&mut self, image: &MetadataImage, now: Millis) {
        (self.stalls, self.check_at) = (Stalls::inherited(image, now), 0);
        self.orders.clear();
    }

    pub(super) fn update(
        &mut self,
        image: &MetadataImage,
        sessions: &Sessions,
        reports: &Reports<'_>,
        patience_ms: Millis,
        now: Millis,
    ) {
        if now < self.check_at {
            return;
        }
        self.check_at = now + SLOW_LINK_CHECK_MS;
        self.stalls.update(image, sessions, now);
        self.follow_verdicts(image, reports, now);
        let mut due = Vec::new();
        for (id, followers) in senders_at_fault(image, reports, &self.stalls) {
            let suspect = self.suspects.entry(id).or_default();
            let stalled_ms = SLOW_LINK_CHECK_MS + if suspect.is_recent(now) { suspect.stalled_ms } else { 0 };
            *suspect = Suspect { epoch: reports[&id].broker.epoch, followers, stalled_ms, seen_at: now, ..*suspect };
            due.extend((stalled_ms >= SLOW_LINK_WAIT_FACTOR * patience_ms).then_some(id));
        }
        if !due.is_empty() {
            self.judge(reports, &due, patience_ms, now);
        }
        let slow = self.brokers();
        self.to_relieve = self.stalls.at_rest(image);
        self.to_relieve.retain(|at, _| {
            let leader = image.topics.partition(*at).and_then(|partition| partition.leader);
            leader.is_some_and(|leader| slow.contains(&leader) || image.is_demoted(leader))
        });
        let order = |id: BrokerId| {
            let is_test_due = !self.suspects[&id].is_held(now);
            let traffic = traffic_as_leader(image, sessions, id, is_test_due);
            (id, SlowLinkOrder { traffic, is_test_due, ..SlowLinkOrder::default() })
        };
        self.orders = slow.iter().copied().map(order).collect();
        for (leader, at) in self.stalls.drain(image, &slow, now) {
            let draining = &mut self.orders.entry(leader).or_default().draining;
            draining.extend((draining.len() < DRAINING_PARTITIONS_MAX).then_some(at));
        }
    }

    /// Ends the verdicts whose time is up and whose links have passed, and takes on those of earlier controllers.
    fn follow_verdicts(&mut self, image: &MetadataImage, reports: &Reports<'_>, now: Millis) {
        self.suspects.retain(|id, suspect| {
            suspect.gives_way &= suspect.is_held(now) || reports.get(id).is_some_and(|r| r.vitals.has_slow_links);
            let matters = suspect.gives_way || now.saturating_sub(suspect.seen_at) < RELAPSE_WINDOW_MS;
            matters && image.brokers.get(*id).is_some_and(|broker| broker.epoch == suspect.epoch)
        });
        for (id, report) in reports.iter().filter(|(_, report)| report.vitals.has_slow_links) {
            let inherited = || Suspect { epoch: report.broker.epoch, seen_at: now, verdicts: 1, ..Suspect::default() };
            self.suspects.entry(*id).or_insert_with(inherited).gives_way = true;
        }
    }

    /// The brokers that are `due` give way, unless leaders in another failure domain have the same trouble.
    fn judge(&mut self, reports: &Reports<'_>, due: &[BrokerId], patience_ms: Millis, now: Millis) {
        let troubled = self.suspects.iter().filter(|(_, s)| s.is_recent(now) && s.stalled_ms >= patience_ms / 2);
        let domains: BTreeSet<_> = troubled.filter_map(|(id, _)| Some(reports.get(id)?.domain)).collect();
        for (id, suspect) in self.suspects.iter_mut().filter(|(_, suspect)| suspect.is_recent(now)) {
            if suspect.gives_way {
                // If the trouble has followed the leaderships, it would follow them back too.
                suspect.seen_at = now;
            } else if domains.len() == 1 && due.contains(id) {
                suspect.gives_way = true;
                suspect.verdicts += 1;
            }
        }
    }

    /// The brokers that give up their leaderships.
    pub(in crate::decide) fn brokers(&self) -> BTreeSet<BrokerId> {
        self.suspects.iter().filter(|(_, suspect)| suspect.gives_way).map(|(id, _)| *id).collect()
    }

    pub(super) fn unwell(&self) -> impl Iterator<Item = Unwell> {
        self.suspects.iter().filter(|(_, suspect)| suspect.gives_way).map(|(id, suspect)| Unwell {
            broker: *id,
            cause: Cause::SlowLinks { peers: suspect.followers.iter().copied().collect(), retry_ms: suspect.hold_ms() },
            is_avoided: true,
            is_brief_stall: false,
            hold_ms: None,
        })
    }
}

impl Sessions {
    /// What a broker has to do because its links are slow, if they are.
    pub(crate) fn slow_link_order(&self, broker: BrokerId) -> Option<&SlowLinkOrder> {
        self.watch.cases.slow_links.orders.get(&broker)
    }
}

/// The bytes per second that a broker would send to each follower if it had its leaderships back. Its own loads would not do, because its
/// links have held the producers back. Followers that lag behind the present leader would fail a test through their own fault.
fn traffic_as_leader(
    image: &MetadataImage,
    sessions: &Sessions,
    broker: BrokerId,
    is_for_test: bool,
) -> BTreeMap<BrokerId, u64> {
    let mut rates = BTreeMap::<_, u64>::new();
    for at in image.topics.replicas_on(broker) {
        let Some((topic, partition)) = live(image, at) else { continue };
        let load = partition.leader.and_then(|leader| sessions.loads().get(&leader)?.get(&at));
        let areas = image.leader_areas(topic.id);
        // Its own demotion does not count: that may be meant to last only until the test is passed.
        let rank = |b: &BrokerId| (*b != broker && image.is_demoted(*b), area_rank(image, &areas, *b));
        if partition.replicas.iter().copied().min_by_key(rank) == Some(broker) {
            for follower in
                partition.electable().filter(|b| *b != broker && (!is_for_test || partition.isr.contains(b)))
            {
                let rate = rates.entry(follower).or_default();
                *rate = rate.saturating_add(load.map_or(0, |load| load.in_bytes_per_second));
            }
        }
    }
    rates
}

/// The brokers that best explain the stalls, each with the followers that lag.
fn senders_at_fault(
    image: &MetadataImage,
    reports: &Reports<'_>,
    stalls: &Stalls,
) -> BTreeMap<BrokerId, BTreeSet<BrokerId>> {
    // Bad disks and broken links explain lag too, and are judged elsewhere.
    let works_with = |id: BrokerId, peer: BrokerId| {
        let vitals = reports.get(&id).map(|report| report.vitals);
        vitals.is_some_and(|v| delay(v) < SLOW_SYNC_MS && !v.is_disk_full && !v.unreachable.contains_key(&peer))
    };
    let domain = |id: &BrokerId| reports.get(id).map(|report| report.domain);
    let mut lagging: BTreeMap<BrokerId, BTreeSet<BrokerId>> = BTreeMap::new();
    let mut reach_neighbours = BTreeSet::new();
    for partition in stalls.partitions(image) {
        let is_confined = |leader: &BrokerId| partition.isr.iter().all(|b| domain(b) == domain(leader));
        let Some(leader) = partition.leader.filter(is_confined) else { continue };
        let behind = partition.electable().filter(|b| !partition.isr.contains(b) && !partition.is_copying(*b));
        lagging.entry(leader).or_default().extend(behind.filter(|b| works_with(*b, leader) && works_with(leader, *b)));
        reach_neighbours.extend((partition.isr.len() > 1).then_some(leader));
    }
    let domains = reports.keys().map(domain).collect::<BTreeSet<_>>().len();
    let mut at_fault = BTreeMap::new();
    for (leader, followers) in lagging {
        // One follower, or one of several other domains, may just as well be slow itself.
        let is_widespread = domains == 2 || followers.iter().map(domain).collect::<BTreeSet<_>>().len() >= 2;
        if followers.len() < 2 || !is_widespread {
            continue;
        }
        // If its neighbours keep up, the way out of the domain is slow, and they would lead no better.
        let shares_fault = |b: &BrokerId| reach_neighbours.contains(&leader) && domain(b) == domain(&leader);
        let senders = reports.keys().copied().filter(|b| *b == leader || shares_fault(b));
        at_fault.extend(senders.map(|b| (b, followers.clone())));
    }
    at_fault
}

#[cfg(test)]
mod tests;
