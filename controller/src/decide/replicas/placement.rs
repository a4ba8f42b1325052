//! Chooses the brokers on which new replicas are placed.
//!
//! Every replica is picked by [`best`]: those of new partitions through [`place`], and those that drains, changes of the replication
//! factor, observers and the balancer add through [`choose`].

use super::observers;
use super::space::Space;
use crate::decide::survival::goals;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::locality::Locality;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::survival::Goal;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// How many of a partition's replicas are in the data centre, and in the rack, of a broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Neighbours {
    in_dc: usize,
    in_rack: usize,
}

impl Neighbours {
    fn of(locality: &Locality, replicas: &[&Locality]) -> Self {
        let in_dc = replicas.iter().filter(|other| other.data_centre() == locality.data_centre());
        Self { in_dc: in_dc.clone().count(), in_rack: in_dc.filter(|other| other.rack == locality.rack).count() }
    }
}

/// How a partition's replicas are spread. Unlike [`Goal::is_met_by`], it can be extended by one replica without allocating, which is done
/// for many brokers and every replica of a new topic.
#[derive(Debug, Clone, Copy, Default)]
struct Shape {
    replicas: usize,
    racks: usize,
    dcs: usize,
    /// Data centres with at least two replicas.
    doubled_dcs: usize,
    /// Pairs of replicas that share a data centre, and pairs that share a rack.
    pairs: Neighbours,
}

impl Shape {
    fn of(replicas: &[&Locality]) -> Self {
        let neighbours = replicas.iter().enumerate().map(|(at, locality)| Neighbours::of(locality, &replicas[..at]));
        neighbours.fold(Self::default(), Self::with)
    }

    fn with(self, new: Neighbours) -> Self {
        Self {
            replicas: self.replicas + 1,
            racks: self.racks + usize::from(new.in_rack == 0),
            dcs: self.dcs + usize::from(new.in_dc == 0),
            doubled_dcs: self.doubled_dcs + usize::from(new.in_dc == 1),
            pairs: Neighbours { in_dc: self.pairs.in_dc + new.in_dc, in_rack: self.pairs.in_rack + new.in_rack },
        }
    }

    /// The widest goal that is met, up to this one.
    fn widest(self, goal: Option<Goal>) -> Option<Goal> {
        let is_met = |goal: Goal| match goal {
            Goal::Broker => self.replicas >= 3,
            Goal::Rack => self.racks >= 3,
            Goal::DataCentre => self.dcs >= 3 || self.doubled_dcs >= 2,
        };
        Goal::WIDEST_FIRST.into_iter().find(|met| Some(*met) <= goal && is_met(*met))
    }
}

/// Picks one more replica beside those that are kept: the one that meets the widest goal, then the one with the fewest neighbours in its
/// data centre, then in its rack, then the one with the lowest cost.
fn best<T, C: Ord>(goal: Option<Goal>, kept: Shape, offers: impl Iterator<Item = (T, Neighbours, C)>) -> Option<T> {
    let keyed = offers.map(|(offer, near, cost)| (offer, (Reverse(kept.with(near).widest(goal)), near, cost)));
    keyed.min_by(|(_, one), (_, other)| one.cmp(other)).map(|(offer, _)| offer)
}

/// Chooses the broker for one more replica beside `kept`: by spread first, then by the load that each candidate comes with. The seed
/// decides between equal choices.
pub(crate) fn choose<L: Ord + Copy>(
    image: &MetadataImage,
    goal: Option<Goal>,
    kept: &[BrokerId],
    candidates: &[(BrokerId, L)],
    seed: u64,
) -> Option<BrokerId> {
    let others = image.localities(kept);
    let offer = |(id, load): &(BrokerId, L)| {
        let broker = image.brokers.get(*id).filter(|_| !kept.contains(id))?;
        Some((*id, Neighbours::of(&broker.locality, &others), (*load, tie_break(seed, 0, 0, *id))))
    };
    best(goal, Shape::of(&others), candidates.iter().filter_map(offer))
}

/// [`choose`] for a partition that exists, by the brokers' disks and numbers of replicas. The areas of the topic's
/// observers get the replica only if the partition survives more that way.
pub(crate) fn choose_for_topic(
    image: &MetadataImage,
    space: &Space,
    at: TopicPartition,
    kept: &[BrokerId],
    brokers: &[&Broker],
) -> Option<BrokerId> {
    let (topic, bytes) = (at.topic, space.size(image, at).unwrap_or(0));
    let goal = goals::ceiling(image, topic);
    let load = |id: BrokerId| space.load(id, bytes, image.topics.replica_count_on(id));
    let met = |new: BrokerId| goals::met_by(image, goal.or(Some(Goal::DataCentre)), &[kept, &[new]].concat());
    let dcs = |new: BrokerId| coverage(image, &[kept, &[new]].concat());
    let among = |brokers: &[&Broker]| {
        let mut loads: Vec<_> = brokers.iter().map(|b| (b.id, load(b.id))).collect();
        let seed = u64::from(at.partition) << 32;
        let widest = choose(image, goal, kept, &loads, seed)?;
        if space.has_room(widest, bytes) {
            return Some(widest);
        }
        // A spread that the goal does not need is not worth a full disk.
        loads.retain(|(id, _)| space.has_room(*id, bytes));
        let is_as_safe = |new: &BrokerId| met(*new) >= met(widest) && dcs(*new) >= dcs(widest);
        choose(image, goal, kept, &loads, seed).filter(is_as_safe).or(Some(widest))
    };
    let (any, outside) = (among(brokers)?, observers::outside_areas(image, topic, brokers));
    if outside.len() == brokers.len() {
        return Some(any);
    }
    among(&outside).filter(|new| met(*new) >= met(any)).or(Some(any))
}

/// Higher for replicas that are spread better. Only the ranks of equally many replicas can be compared.
pub(crate) fn spread_rank(image: &MetadataImage, replicas: &[BrokerId]) -> impl Ord + Copy + use<> {
    let shape = Shape::of(&image.localities(replicas));
    let Neighbours { in_dc, in_rack } = shape.pairs;
    (shape.widest(Some(Goal::DataCentre)), shape.dcs, Reverse(in_dc), shape.racks, Reverse(in_rack))
}

/// A broker that may get replicas.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) id: BrokerId,
    pub(crate) active: bool,
    pub(crate) locality: Locality,
    /// Number of this topic's replicas on the broker.
    pub(crate) in_topic: usize,
    /// Number of this topic's partitions whose first replica, the preferred leader, is on the broker.
    pub(crate) first_in_topic: usize,
    /// Number of replicas of all topics on the broker.
    pub(crate) in_cluster: usize,
    /// Number of partitions of all topics whose first replica is on the broker. They count even if the broker does not
    /// lead them now, because leadership returns to it.
    pub(crate) first_in_cluster: usize,
}

/// Brokers for each of these partitions, in preference order. The same arguments always give the same result. There
/// must be at least `replicas` candidates.
///
/// Each aim matters only among the choices that the earlier ones leave:
/// 1. Active brokers are used first: a replica on another broker is no copy until that broker is back. With a survival
///    goal, this comes second.
/// 2. The replicas of a partition are spread evenly over data centres, whatever their size, then over the racks of
///    each.
/// 3. The replicas of the topic are spread evenly over brokers, then those of the whole cluster.
/// 4. So are the first replicas, which are the preferred leaders.
///
/// The seed decides between equal choices.
pub(crate) fn place(
    candidates: Vec<Candidate>,
    goal: Option<Goal>,
    partitions: std::ops::Range<u32>,
    replicas: usize,
    seed: u64,
) -> Vec<Vec<BrokerId>> {
    let replicas = replicas.min(candidates.len());
    let mut topology = Topology::new(candidates, seed);
    let mut placed: Vec<_> = partitions.map(|number| topology.place_one(goal, number, replicas, seed)).collect();
    topology.balance_firsts(&mut placed);
    placed.into_iter().map(|members| members.into_iter().map(|i| topology.candidates[i].id).collect()).collect()
}

/// A data centre or a rack: how many candidates it has, and how many replicas they have.
#[derive(Debug, Clone, Copy, Default)]
struct Area {
    brokers: usize,
    in_topic: usize,
    in_cluster: usize,
    in_partition: usize,
}

impl Area {
    /// The sort key for choosing an area, lowest first: its replicas of the current partition, then its replicas per
    /// broker of the topic and of the cluster, in thousandths.
    fn cost(&self) -> (usize, usize, usize) {
        let per_broker = |load: usize| load * 1_000 / self.brokers.max(1);
        (self.in_partition, per_broker(self.in_topic), per_broker(self.in_cluster))
    }
}

/// A candidate's place in its rack, the best first: whether it is away, its replicas of the topic and of the cluster, a tie-break, its index.
type Rank = (bool, usize, usize, u64, usize);

/// A rack's place in its data centre: whether all its brokers are away, its cost, and its best broker.
type RackRank = (bool, (usize, usize, usize), Rank);

/// The candidates with their data centres and racks.
struct Topology {
    candidates: Vec<Candidate>,
    /// For each candidate, its index in `dcs` and in `racks`.
    areas: Vec<(usize, usize)>,
    dcs: Vec<Area>,
    racks: Vec<Area>,
    /// For each candidate, its entry in `by_rack`.
    ranks: Vec<Option<Rank>>,
    by_rack: Vec<BTreeSet<Rank>>,
    /// For each rack, its entry in `by_dc`.
    rack_ranks: Vec<Option<RackRank>>,
    by_dc: Vec<BTreeSet<RackRank>>,
}

impl Topology {
    fn new(candidates: Vec<Candidate>, seed: u64) -> Self {
        let (mut dc_numbers, mut rack_numbers) = (BTreeMap::new(), BTreeMap::new());
        let mut areas = Vec::with_capacity(candidates.len());
        for candidate in &candidates {
            let dcs = dc_numbers.len();
            let dc = *dc_numbers.entry(candidate.locality.data_centre()).or_insert(dcs);
            let racks = rack_numbers.len();
            areas.push((dc, *rack_numbers.entry(&candidate.locality).or_insert(racks)));
        }
        let (dcs, racks) = (vec![Area::default(); dc_numbers.len()], vec![Area::default(); rack_numbers.len()]);
        let mut topology = Self {
            ranks: vec![None; candidates.len()],
            by_rack: vec![BTreeSet::new(); racks.len()],
            rack_ranks: vec![None; racks.len()],
            by_dc: vec![BTreeSet::new(); dcs.len()],
            candidates: candidates.clone(),
            areas,
            dcs,
            racks,
        };
        for (index, candidate) in candidates.iter().enumerate() {
            topology.update_areas(index, |area| {
                area.brokers += 1;
                area.in_topic += candidate.in_topic;
                area.in_cluster += candidate.in_cluster;
            });
            topology.rank(index, u32::MAX, seed);
        }
        topology
    }

    /// Sorts a candidate and its rack in again, after their loads have changed.
    fn rank(&mut self, index: usize, number: u32, seed: u64) {
        let (c, (dc, rack)) = (&self.candidates[index], self.areas[index]);
        let new = (!c.active, c.in_topic, c.in_cluster, tie_break(seed.rotate_left(7), number, 0, c.id), index);
        if let Some(old) = self.ranks[index].replace(new) {
            self.by_rack[rack].remove(&old);
        }
        self.by_rack[rack].insert(new);
        let first = *self.by_rack[rack].first().expect("one was just inserted");
        let new = (first.0, self.racks[rack].cost(), first);
        if let Some(old) = self.rack_ranks[rack].replace(new) {
            self.by_dc[dc].remove(&old);
        }
        self.by_dc[dc].insert(new);
    }

    /// The candidates for the next partition. It cannot use more racks of a data centre, or more brokers of a rack, than it has replicas,
    /// so only that many of the best matter.
    fn shortlist(&self, replicas: usize) -> Vec<usize> {
        let racks = self.by_dc.iter().flat_map(|racks| racks.iter().take(replicas));
        let brokers = racks.flat_map(|(.., (.., first))| self.by_rack[self.areas[*first].1].iter().take(replicas));
        brokers.map(|(.., index)| *index).collect()
    }

    fn update_areas(&mut self, candidate: usize, mut update: impl FnMut(&mut Area)) {
        let (dc, rack) = self.areas[candidate];
        update(&mut self.dcs[dc]);
        update(&mut self.racks[rack]);
    }

    fn neighbours(&self, candidate: usize) -> Neighbours {
        let (dc, rack) = self.areas[candidate];
        Neighbours { in_dc: self.dcs[dc].in_partition, in_rack: self.racks[rack].in_partition }
    }

    fn place_one(&mut self, goal: Option<Goal>, number: u32, replicas: usize, seed: u64) -> Vec<usize> {
        let (mut chosen, mut shape) = (Vec::with_capacity(replicas), Shape::default());
        let shortlist = self.shortlist(replicas);
        for slot in 0..replicas {
            let offer = |index: usize| {
                let (c, (dc, rack)) = (&self.candidates[index], self.areas[index]);
                let near = self.neighbours(index);
                // Without a goal, the loads of data centres count before the racks.
                let near = if goal.is_some() { near } else { Neighbours { in_rack: 0, ..near } };
                let tie = tie_break(seed, number, slot, c.id);
                (index, near, (!c.active, self.dcs[dc].cost(), self.racks[rack].cost(), c.in_topic, c.in_cluster, tie))
            };
            let free = shortlist.iter().copied().filter(|index| !chosen.contains(index));
            let counts = |index: &usize| goal.is_some() || self.candidates[*index].active;
            let next = best(goal, shape, free.clone().filter(counts).map(offer));
            let Some(next) = next.or_else(|| best(goal, shape, free.map(offer))) else { break };
            chosen.push(next);
            shape = shape.with(self.neighbours(next));
            self.update_areas(next, |area| area.in_partition += 1);
        }
        for member in &chosen {
            self.candidates[*member].in_topic += 1;
            self.candidates[*member].in_cluster += 1;
            self.update_areas(*member, |area| {
                area.in_partition = 0;
                area.in_topic += 1;
                area.in_cluster += 1;
            });
            self.rank(*member, number, seed);
        }
        self.choose_first(&mut chosen, number, seed);
        chosen
    }

    /// Moves the broker with the fewest preferred leaderships to the front. The order of the others is random, so that
    /// the leaderships of a failed broker are spread over several brokers.
    fn choose_first(&mut self, chosen: &mut [usize], number: u32, seed: u64) {
        let candidates = &mut self.candidates;
        chosen.sort_by_key(|i| tie_break(seed ^ u64::MAX, number, 0, candidates[*i].id));
        let load = |at: &usize| (candidates[chosen[*at]].first_in_topic, candidates[chosen[*at]].first_in_cluster, *at);
        if let Some(first) = (0..chosen.len()).min_by_key(load) {
            chosen[..=first].rotate_right(1);
            candidates[chosen[0]].first_in_topic += 1;
            candidates[chosen[0]].first_in_cluster += 1;
        }
    }

    /// Changes which replica comes first in partitions, as long as that evens out the brokers' numbers of preferred
    /// leaderships. Each swap lowers the sum of the squares of these numbers, so the loop terminates.
    fn balance_firsts(&mut self, placed: &mut [Vec<usize>]) {
        let mut swapped = true;
        while std::mem::take(&mut swapped) {
            for members in placed.iter_mut() {
                let count = |member: usize| self.candidates[member].first_in_topic;
                let Some(least) = (0..members.len()).min_by_key(|at| (count(members[*at]), *at)) else { continue };
                if count(members[0]) > count(members[least]) + 1 {
                    self.candidates[members[0]].first_in_topic -= 1;
                    self.candidates[members[least]].first_in_topic += 1;
                    members.swap(0, least);
                    swapped = true;
                }
            }
        }
    }
}

/// A hash of all arguments (the last steps of splitmix64).
fn tie_break(seed: u64, number: u32, slot: usize, broker: BrokerId) -> u64 {
    let mut x = seed ^ (u64::from(number) << 32) ^ u64::from(broker.0).rotate_left(17) ^ (slot as u64) << 24;
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// How many data centres these brokers are in.
pub(crate) fn coverage(image: &MetadataImage, brokers: &[BrokerId]) -> usize {
    image.localities(brokers).into_iter().map(Locality::data_centre).collect::<BTreeSet<_>>().len()
}

#[cfg(test)]
mod tests;
