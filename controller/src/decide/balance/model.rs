//! The cluster as the planner changes it: where each partition will be, and what each broker will then hold and lead.
//!
//! Moves in progress count at their targets, so nothing is planned twice. Brokers and partitions are known by their index, because the
//! planner compares millions of pairs.

use super::gauge::{Gauge, Tally};
use super::snapshot::{Disk, Presence, Snapshot, Weight};
use super::survival::keeps_survival;
use super::{Reason, Step, Timing};
use crate::decide::limits::{
    BALANCE_BYTES_FLOOR, BALANCE_DISK_TARGET_PERCENT, BALANCE_SHAPE_REPLICAS_MAX, BALANCE_SHARED_DISK_PERCENT,
};
use crate::decide::links::guards;
use crate::decide::replicas::placement::spread_rank;
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::{LEADER_LOCALITY, OBSERVERS, Placement, SURVIVE};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::{Partition, Topic};
use std::collections::BTreeMap;

/// A broker.
pub(super) struct Node<'i> {
    pub(super) broker: &'i Broker,
    pub(super) presence: Presence,
    pub(super) placement: Placement,
    /// Numbers that brokers in the same data centre, or in the same rack, have in common.
    pub(super) dc: usize,
    rack: usize,
    /// Its disk is nearly full, and seems to be a file system that another broker uses too.
    pub(super) shares_disk: bool,
    /// Bytes that moves will still add to its disk, and remove from it.
    arriving: u64,
    leaving: u64,
}

impl Node<'_> {
    pub(super) fn can_lead(&self) -> bool {
        self.broker.is_active() && !self.presence.is_avoided
    }

    pub(super) fn takes_replicas(&self) -> bool {
        self.can_lead() && self.placement == Placement::Open
    }

    /// Its disk, if it has reported the size.
    pub(super) fn disk(&self) -> Option<Disk> {
        self.presence.disk.filter(|disk| disk.total > 0)
    }

    /// Whether its disk stays below this percentage with these bytes more. Replicas that leave free their space too late to count.
    pub(super) fn has_room(&self, bytes: u64, percent: u64) -> bool {
        let percent = if self.shares_disk { BALANCE_SHARED_DISK_PERCENT } else { percent };
        let fits =
            |disk: Disk| disk.total == 0 || disk.used.saturating_add(self.arriving + bytes) <= disk.part(percent);
        self.presence.disk.is_some_and(|disk| !disk.is_full && fits(disk))
    }

    /// By how many bytes its disk will be above this percentage once all moves have ended.
    pub(super) fn excess(&self, percent: u64) -> u64 {
        let above =
            |disk: Disk| disk.used.saturating_add(self.arriving).saturating_sub(self.leaving + disk.part(percent));
        self.disk().map_or(0, above)
    }
}

/// Which brokers may get a replica. Each includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pool {
    Usual,
    /// Also demoted brokers. They follow as well as any, but may soon be stopped.
    Demoted,
    /// Also the partition's observers.
    Observers,
}

/// What a topic's settings mean for its partitions. Topics with the same settings share it.
pub(super) struct Rules {
    pub(super) goal: Option<Goal>,
    /// For each broker: of a partition's replicas, the first with the lowest rank leads.
    pub(super) leader_ranks: Vec<usize>,
    /// For each broker, whether it is in an area that is meant for observers.
    pub(super) is_for_observers: Vec<bool>,
}

impl Rules {
    fn of(image: &MetadataImage, topic: TopicId, nodes: &[Node<'_>]) -> Self {
        let (areas, observed) = (image.leader_areas(topic), image.wanted_observers(topic));
        let rank = |node: &Node<'_>| {
            let area = areas.iter().position(|area| node.broker.locality.is_within(area)).unwrap_or(areas.len());
            if node.can_lead() { area } else { areas.len() + 1 + area }
        };
        let is_observed = |node: &Node<'_>| observed.iter().any(|(area, _)| node.broker.locality.is_within(area));
        Self {
            goal: image.goal(ConfigResource::Topic(topic)),
            leader_ranks: nodes.iter().map(rank).collect(),
            is_for_observers: nodes.iter().map(is_observed).collect(),
        }
    }

    pub(super) fn leader_of(&self, replicas: &[usize]) -> usize {
        let first = replicas.iter().copied().min_by_key(|node| self.leader_ranks[*node]);
        first.expect("a partition has replicas")
    }
}

/// A partition.
pub(super) struct Part<'i> {
    pub(super) at: TopicPartition,
    pub(super) topic: &'i Topic,
    pub(super) state: &'i Partition,
    rules: usize,
    /// The replicas that it has, or is moving to.
    pub(super) from: Vec<usize>,
    /// The replicas that the plan gives it.
    pub(super) to: Vec<usize>,
    /// Zero unless `is_weighed`.
    pub(super) weight: Weight,
    pub(super) is_weighed: bool,
    /// Why it is copied, unless that is to even out disks.
    pub(super) reason: Option<Reason>,
}

impl Part<'_> {
    /// Whether it may be moved just to even out the load.
    pub(super) fn is_free(&self) -> bool {
        let Partition { replicas, isr, .. } = self.state;
        let is_whole = replicas.len() == usize::from(self.topic.factor_of(self.state))
            && replicas.iter().all(|broker| isr.contains(broker));
        let is_repaired = self.reason.is_some_and(Reason::is_repair);
        is_whole && self.is_weighed && !is_repaired && !self.state.is_pinned && !self.state.is_moving()
    }

    /// Whether its load is unknown, although it has a leader that will report it.
    pub(super) fn lacks_report(&self) -> bool {
        !self.is_weighed && self.state.leader.is_some()
    }

    pub(super) fn is_copied(&self) -> bool {
        self.to.iter().any(|node| !self.from.contains(node))
    }

    /// Its planned replicas with one of them replaced.
    pub(super) fn replacing(&self, old: usize, new: usize) -> Vec<usize> {
        self.to.iter().map(|node| if *node == old { new } else { *node }).collect()
    }
}

pub(super) struct Model<'i> {
    pub(super) image: &'i MetadataImage,
    pub(super) snapshot: &'i Snapshot,
    pub(super) timing: Timing,
    /// Ordered by id.
    pub(super) nodes: Vec<Node<'i>>,
    /// Ordered by topic id and number.
    pub(super) parts: Vec<Part<'i>>,
    /// The partitions that a restore keeps where they are. Their load counts, but nothing is planned for them.
    pub(super) staying: Vec<Part<'i>>,
    rules: Vec<Rules>,
    /// Bytes and replicas of each broker, including observers, once the plan has been carried out.
    pub(super) held: Tally,
    /// Traffic and leaderships, likewise.
    pub(super) led: Tally,
    /// The repairs that wait for no spare broker any more, by the broker that is gone (None for survival goals).
    pub(super) overdue: Vec<Option<BrokerId>>,
    /// Every change of a partition, with the replicas before it.
    journal: Vec<(usize, Vec<usize>)>,
}

impl<'i> Model<'i> {
    pub(super) fn new(image: &'i MetadataImage, snapshot: &'i Snapshot, timing: Timing) -> Self {
        let nodes = nodes(image, snapshot);
        let (held, led) = (Tally::new(nodes.len()), Tally::new(nodes.len()));
        let parts = Vec::with_capacity(image.topics.partition_count());
        let mut model = Self {
            image,
            snapshot,
            timing,
            nodes,
            parts,
            staying: Vec::new(),
            rules: Vec::new(),
            held,
            led,
            overdue: Vec::new(),
            journal: Vec::new(),
        };
        let mut known = BTreeMap::new();
        for topic in image.topics.iter().filter(|topic| topic.is_live()) {
            let resource = ConfigResource::Topic(topic.id);
            let settings = [SURVIVE, LEADER_LOCALITY, OBSERVERS].map(|key| image.config_value(resource, key));
            let rules = *known.entry(settings).or_insert_with(|| {
                model.rules.push(Rules::of(image, topic.id, &model.nodes));
                model.rules.len() - 1
            });
            for (partition, state) in (0_u32..).zip(topic.partitions.iter()) {
                model.add(TopicPartition { topic: topic.id, partition }, topic, state, rules);
            }
        }
        model.find_shared_disks();
        model
    }

    fn add(&mut self, at: TopicPartition, topic: &'i Topic, state: &'i Partition, rules: usize) {
        let Some(from) = self.indexes(&state.target()).filter(|from| !from.is_empty()) else { return };
        let weighed = self.snapshot.weight(at, state);
        let weight = weighed.unwrap_or_default();
        for node in self.indexes(&state.observers).unwrap_or_default() {
            self.held.add(node, weight.bytes);
        }
        for node in self.indexes(&state.removing).unwrap_or_default() {
            self.nodes[node].leaving += weight.bytes;
        }
        let (to, is_weighed) = (from.clone(), weighed.is_some());
        let part = Part { at, topic, state, rules, from, to, weight, is_weighed, reason: None };
        for node in self.indexes(&state.adding).unwrap_or_default() {
            self.nodes[node].arriving += self.left_to_copy(&part, self.id(node));
        }
        self.parts.push(part);
        self.count(self.parts.len() - 1, true);
        if guards::must_stay(self.image, topic.id) {
            self.staying.extend(self.parts.pop());
        }
    }

    /// Brokers on one file system report the same size and nearly the same free space. Separate disks that were filled alike do so too, so
    /// the brokers must also be on one host, or else hold so little that a mistake does no harm.
    fn find_shared_disks(&mut self) {
        let crowded = |node: usize| {
            let disk = self.nodes[node].disk().filter(|_| self.nodes[node].broker.is_active())?;
            (disk.used > disk.part(BALANCE_DISK_TARGET_PERCENT)).then_some((node, disk, self.held.amounts[node]))
        };
        let crowded: Vec<_> = (0..self.nodes.len()).filter_map(crowded).collect();
        let hosts: Vec<&'i str> = self.image.brokers.iter().map(|broker| broker.internal.host.as_str()).collect();
        for (node, disk, bytes) in &crowded {
            self.nodes[*node].shares_disk = crowded.iter().any(|(other, theirs, their_bytes)| {
                let looks_alike = theirs.total == disk.total && theirs.used.abs_diff(disk.used) <= disk.part(1);
                let room = if hosts[*other] == hosts[*node] { disk.used } else { disk.part(1) };
                other != node && looks_alike && bytes + their_bytes <= room
            });
        }
    }

    /// How much a replica that is being added still lacks.
    pub(super) fn left_to_copy(&self, part: &Part<'_>, broker: BrokerId) -> u64 {
        let copied = || self.snapshot.load(broker, part.at).map_or(0, |load| load.size_bytes);
        if part.state.is_copying(broker) { part.weight.bytes.saturating_sub(copied()) } else { 0 }
    }

    pub(super) fn id(&self, node: usize) -> BrokerId {
        self.nodes[node].broker.id
    }

    pub(super) fn ids(&self, nodes: &[usize]) -> Vec<BrokerId> {
        nodes.iter().map(|node| self.id(*node)).collect()
    }

    pub(super) fn index(&self, broker: BrokerId) -> Option<usize> {
        self.nodes.binary_search_by_key(&broker, |node| node.broker.id).ok()
    }

    pub(super) fn indexes(&self, brokers: &[BrokerId]) -> Option<Vec<usize>> {
        brokers.iter().map(|broker| self.index(*broker)).collect()
    }

    pub(super) fn rules(&self, part: &Part<'_>) -> &Rules {
        &self.rules[part.rules]
    }

    /// The broker that will lead the partition.
    pub(super) fn leader(&self, part: &Part<'_>) -> usize {
        self.rules(part).leader_of(&part.to)
    }

    /// Whether the broker has been active for this long, and has reported its vitals.
    pub(super) fn has_settled(&self, node: &Node<'_>, wait: Millis) -> bool {
        node.presence.disk.is_some() && (self.timing == Timing::AtOnce || node.presence.active_for >= wait)
    }

    /// Measures the bytes and replicas of the brokers that take replicas, in proportion to the sizes of their disks.
    pub(super) fn size_gauge(&self) -> Gauge {
        let members = (0..self.nodes.len()).filter(|node| self.nodes[*node].takes_replicas()).collect();
        let capacity = |node: usize| self.nodes[node].disk().map_or(0, |disk| disk.total);
        Gauge::new(&self.held, members, capacity, BALANCE_BYTES_FLOOR)
    }

    /// Adds the partition to the tallies, or takes it out of them.
    fn count(&mut self, index: usize, adds: bool) {
        let part = &self.parts[index];
        let tally: fn(&mut Tally, usize, u64) = if adds { Tally::add } else { Tally::remove };
        let bytes = part.weight.bytes;
        let update = |sum: &mut u64| *sum = if adds { *sum + bytes } else { *sum - bytes };
        tally(&mut self.led, self.rules[part.rules].leader_of(&part.to), part.weight.traffic);
        for node in &part.to {
            // An observer that becomes a replica keeps its copy, which is counted already.
            if part.state.observers.contains(&self.nodes[*node].broker.id) {
                continue;
            }
            tally(&mut self.held, *node, bytes);
            if !part.from.contains(node) {
                update(&mut self.nodes[*node].arriving);
            }
        }
        for node in part.from.iter().filter(|node| !part.to.contains(node)) {
            update(&mut self.nodes[*node].leaving);
        }
    }

    fn replace(&mut self, index: usize, to: Vec<usize>) -> Vec<usize> {
        self.count(index, false);
        let before = std::mem::replace(&mut self.parts[index].to, to);
        self.count(index, true);
        before
    }

    /// Plans these replicas for a partition.
    pub(super) fn set(&mut self, index: usize, to: Vec<usize>) {
        let before = self.replace(index, to);
        self.journal.push((index, before));
    }

    /// Like [`Self::set`]. A partition that changes for several reasons keeps the first.
    pub(super) fn set_for(&mut self, index: usize, to: Vec<usize>, reason: Reason) {
        self.parts[index].reason.get_or_insert(reason);
        self.set(index, to);
    }

    /// A point to which [`Self::roll_back`] can return.
    pub(super) fn mark(&self) -> usize {
        self.journal.len()
    }

    pub(super) fn roll_back(&mut self, mark: usize) {
        for (index, before) in self.journal.split_off(mark).into_iter().rev() {
            self.replace(index, before);
            if !self.parts[index].is_copied() {
                self.parts[index].reason = None;
            }
        }
    }

    /// How many of the partition's other replicas would be in the data centre, and in the rack, of `new` if it replaced `old`.
    pub(super) fn neighbours(&self, part: &Part<'_>, old: usize, new: usize) -> (usize, usize) {
        let Node { dc, rack, .. } = self.nodes[new];
        let others = part.to.iter().filter(|node| **node != old).map(|node| &self.nodes[*node]);
        others.fold((0, 0), |(in_dc, in_rack), other| {
            (in_dc + usize::from(other.dc == dc), in_rack + usize::from(other.rack == rack))
        })
    }

    /// Rules out most replacements that [`Self::keeps_survival`] would refuse, at a fraction of its cost.
    pub(super) fn may_keep_spread(&self, part: &Part<'_>, old: usize, new: usize) -> bool {
        self.neighbours(part, old, new) <= self.neighbours(part, old, old)
    }

    pub(super) fn keeps_survival(&self, part: &Part<'_>, to: &[usize]) -> bool {
        let (from, to) = (self.ids(&part.from), self.ids(to));
        let has_same_shape =
            to.len() <= BALANCE_SHAPE_REPLICAS_MAX && spread_rank(self.image, &to) == spread_rank(self.image, &from);
        has_same_shape || keeps_survival(self.image, part.topic, part.state, &to)
    }

    /// Whether the broker may get a replica of this partition, leaving aside where it is and how full.
    pub(super) fn is_candidate(&self, part: &Part<'_>, new: usize, pool: Pool) -> bool {
        let Node { broker, presence, placement, .. } = self.nodes[new];
        let is_barred = if pool == Pool::Usual { presence.is_avoided } else { presence.is_unfit };
        broker.is_active()
            && placement == Placement::Open
            && !is_barred
            && !part.to.contains(&new)
            && !part.state.removing.contains(&broker.id)
            && (pool == Pool::Observers || !self.observes(part, new))
    }

    pub(super) fn observes(&self, part: &Part<'_>, node: usize) -> bool {
        part.state.observers.contains(&self.id(node))
    }

    /// Whether `new` may replace `old` just to even out the load. That never takes a leader out of its preferred area.
    pub(super) fn may_even_out(&self, part: &Part<'_>, old: usize, new: usize) -> bool {
        let Rules { leader_ranks: ranks, is_for_observers, .. } = self.rules(part);
        let can_lead_as_well = |other: &usize| *other != old && ranks[*other] <= ranks[old];
        self.may_keep_spread(part, old, new)
            && self.is_candidate(part, new, Pool::Usual)
            && (ranks[new] <= ranks[old] || part.to.iter().any(can_lead_as_well))
            && (!is_for_observers[new] || is_for_observers[old])
            && (part.from.contains(&new) || self.nodes[new].has_room(part.weight.bytes, BALANCE_DISK_TARGET_PERCENT))
    }

    /// Plans a step of an earlier plan again, unless it has begun or is no longer possible.
    pub(super) fn keep_step(&mut self, step: &Step) {
        let Ok(index) = self.parts.binary_search_by_key(&step.at, |part| part.at) else { return };
        let (part, Some(to)) = (&self.parts[index], self.indexes(&step.to)) else { return };
        let fits = |new: &usize| {
            self.is_candidate(part, *new, Pool::Usual)
                && self.nodes[*new].has_room(part.weight.bytes, BALANCE_DISK_TARGET_PERCENT)
        };
        let is_possible = part.is_free()
            && part.state.replicas == step.from
            && to.iter().all(|node| part.from.contains(node) || fits(node))
            && self.keeps_survival(part, &to);
        if is_possible {
            self.parts[index].reason =
                Some(step.reason).filter(|reason| ![Reason::Leader, Reason::Size].contains(reason));
            self.set(index, to);
        }
    }
}

fn nodes<'i>(image: &'i MetadataImage, snapshot: &Snapshot) -> Vec<Node<'i>> {
    let (mut dcs, mut racks) = (BTreeMap::new(), BTreeMap::new());
    let numbered = image.brokers.iter().enumerate();
    let nodes = numbered.map(|(index, broker)| Node {
        broker,
        presence: snapshot.brokers.get(&broker.id).copied().unwrap_or_default(),
        placement: image.placement(broker.id),
        dc: *dcs.entry(broker.locality.data_centre()).or_insert(index),
        rack: *racks.entry(&broker.locality).or_insert(index),
        shares_disk: false,
        arriving: 0,
        leaving: 0,
    });
    nodes.collect()
}
