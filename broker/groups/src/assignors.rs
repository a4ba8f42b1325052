//! The server-side assignors `uniform` and `range`.
//!
//! Both are sticky: they move a partition only to improve the balance, so running one again on its own result changes nothing. A partition
//! that has to move goes to a member in a rack with one of its replicas, if there is such a member.

use crate::topics::Partition;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// A member as assignors see it.
#[derive(Debug, Default)]
pub(crate) struct Subscriber {
    pub(crate) rack: Option<String>,
    pub(crate) topics: BTreeSet<Uuid>,
    pub(crate) previous_assignment: BTreeSet<Partition>,
}

/// Topics with the same subscribers, whose partitions any of them can have.
struct Pool {
    subscribers: Vec<usize>,
    items: Vec<Item>,
}

/// One partition, or for `range` the partitions with the same number.
struct Item {
    /// The subscriber that has it.
    owner: Option<usize>,
    /// Whether the owner already had it in the previous assignment.
    is_kept: bool,
    /// The racks with a replica.
    racks: Vec<String>,
}

impl Item {
    fn new(owner: Option<&usize>, racks: Vec<String>) -> Self {
        Self { owner: owner.copied(), is_kept: owner.is_some(), racks }
    }
}

/// The loads of members, to find the least and the most loaded.
struct Loads<'a> {
    members: &'a [Subscriber],
    loads: Vec<usize>,
    /// Breaks ties.
    ranks: &'a [usize],
    order: BTreeSet<(usize, usize, usize)>,
}

impl<'a> Loads<'a> {
    fn new(members: &'a [Subscriber], ranks: &'a [usize]) -> Self {
        let order = ranks.iter().enumerate().map(|(member, rank)| (0, *rank, member)).collect();
        Self { members, loads: vec![0; members.len()], ranks, order }
    }

    fn set(&mut self, member: usize, load: usize) {
        self.order.remove(&(self.loads[member], self.ranks[member], member));
        self.loads[member] = load;
        self.order.insert((load, self.ranks[member], member));
    }

    fn least(&self, subscribers: &[usize], fits: impl Fn(usize) -> bool) -> Option<usize> {
        let is_subscriber = |member: &usize| subscribers.binary_search(member).is_ok() && fits(*member);
        self.order.iter().map(|(.., member)| *member).find(is_subscriber)
    }

    fn is_in_rack(&self, member: usize, item: &Item) -> bool {
        self.members[member].rack.as_ref().is_some_and(|rack| item.racks.contains(rack))
    }

    /// Gives every item of the pools an owner, so that no move makes the loads more even.
    fn spread(&mut self, pools: &mut [Pool]) {
        for owner in pools.iter().flat_map(|pool| &pool.items).filter_map(|item| item.owner) {
            self.set(owner, self.loads[owner] + 1);
        }
        for pool in &mut *pools {
            let share = pool.items.len().div_ceil(pool.subscribers.len().max(1));
            for item in pool.items.iter_mut().filter(|item| item.owner.is_none()) {
                let near = |member: usize| self.loads[member] < share && self.is_in_rack(member, item);
                let near = if item.racks.is_empty() { None } else { self.least(&pool.subscribers, near) };
                let Some(owner) = near.or_else(|| self.least(&pool.subscribers, |_| true)) else { continue };
                (item.owner, item.is_kept) = (Some(owner), false);
                self.set(owner, self.loads[owner] + 1);
            }
        }
        // Each move narrows the gap between two members' loads, so the loop terminates.
        while pools.iter_mut().map(|pool| self.even_out(pool)).fold(false, |any, moved| any | moved) {}
    }

    fn even_out(&mut self, pool: &mut Pool) -> bool {
        let mut held = BTreeMap::<usize, BTreeSet<usize>>::new();
        for (at, item) in pool.items.iter().enumerate() {
            held.entry(item.owner.unwrap_or_default()).or_default().insert(at);
        }
        let mut has_moved = false;
        while let Some(to) = self.least(&pool.subscribers, |_| true) {
            let holds = |member: &usize| held.get(member).is_some_and(|items| !items.is_empty());
            let Some(from) = self.order.iter().rev().map(|(.., member)| *member).find(holds) else { break };
            if self.loads[from] <= self.loads[to] + 1 {
                break;
            }
            let gain = |at: &usize| {
                let item = &pool.items[*at];
                (self.is_in_rack(to, item), !item.is_kept, !self.is_in_rack(from, item), *at)
            };
            let Some(at) = held.get(&from).and_then(|items| items.iter().copied().max_by_key(gain)) else { break };
            held.entry(from).or_default().remove(&at);
            held.entry(to).or_default().insert(at);
            (pool.items[at].owner, pool.items[at].is_kept) = (Some(to), false);
            self.set(from, self.loads[from] - 1);
            self.set(to, self.loads[to] + 1);
            has_moved = true;
        }
        has_moved
    }
}

/// Groups the subscribed topics by their set of subscribers. Groups with the fewest subscribers come first, since they
/// leave the least choice.
fn by_subscribers(members: &[Subscriber]) -> Vec<(Vec<usize>, Vec<Uuid>)> {
    let mut topics = BTreeMap::<Uuid, Vec<usize>>::new();
    for (at, member) in members.iter().enumerate() {
        member.topics.iter().for_each(|topic| topics.entry(*topic).or_default().push(at));
    }
    let mut pools = BTreeMap::<_, Vec<_>>::new();
    topics.into_iter().for_each(|(topic, subscribers)| pools.entry(subscribers).or_default().push(topic));
    let mut pools = pools.into_iter().collect::<Vec<_>>();
    pools.sort_by_key(|(subscribers, _)| subscribers.len());
    pools
}

fn owners(members: &[Subscriber]) -> BTreeMap<Partition, usize> {
    let wanted = |(at, member): (usize, &Subscriber)| {
        let previous_assignment =
            member.previous_assignment.iter().filter(|partition| member.topics.contains(&partition.0));
        previous_assignment.map(|partition| (*partition, at)).collect::<Vec<_>>()
    };
    members.iter().enumerate().flat_map(wanted).collect()
}

/// Gives all members the same number of partitions, as far as their subscriptions permit it.
pub(crate) fn uniform(
    members: &[Subscriber],
    partitions: &BTreeMap<Uuid, i32>,
    racks: &dyn Fn(Partition) -> Vec<String>,
) -> Vec<BTreeSet<Partition>> {
    let owners = owners(members);
    let (mut pools, mut keys) = (Vec::new(), Vec::new());
    for (subscribers, topics) in by_subscribers(members) {
        let all = |topic: &Uuid| {
            let topic = *topic;
            (0..partitions.get(&topic).copied().unwrap_or(0)).map(move |partition| (topic, partition))
        };
        let parts = topics.iter().flat_map(all).collect::<Vec<_>>();
        let item = |partition: &Partition| Item::new(owners.get(partition), racks(*partition));
        pools.push(Pool { subscribers, items: parts.iter().map(item).collect() });
        keys.push(parts);
    }
    let ranks = vec![0; members.len()];
    Loads::new(members, &ranks).spread(&mut pools);
    let mut assignment = vec![BTreeSet::new(); members.len()];
    for (pool, keys) in pools.into_iter().zip(keys) {
        for (item, key) in pool.items.into_iter().zip(keys) {
            if let Some(owner) = item.owner {
                assignment[owner].insert(key);
            }
        }
    }
    assignment
}

/// Assigns each topic separately. Topics with the same subscribers and the same partition count are assigned
/// identically, so that records with the same key reach the same member (co-partitioning).
pub(crate) fn range(
    members: &[Subscriber],
    partitions: &BTreeMap<Uuid, i32>,
    racks: &dyn Fn(Partition) -> Vec<String>,
) -> Vec<BTreeSet<Partition>> {
    let owners = owners(members);
    let mut assignment = vec![BTreeSet::new(); members.len()];
    for (subscribers, topics) in by_subscribers(members) {
        let mut alike = BTreeMap::<i32, Vec<Uuid>>::new();
        for topic in topics {
            alike.entry(partitions.get(&topic).copied().unwrap_or(0)).or_default().push(topic);
        }
        for (count, topics) in alike {
            let item = |partition: i32| {
                let owner = topics.iter().find_map(|topic| owners.get(&(*topic, partition)));
                Item::new(owner, topics.iter().flat_map(|topic| racks((*topic, partition))).collect())
            };
            let mut pool = [Pool { subscribers: subscribers.clone(), items: (0..count).map(item).collect() }];
            let ranks = assignment.iter().map(BTreeSet::len).collect::<Vec<_>>();
            Loads::new(members, &ranks).spread(&mut pool);
            let [pool] = pool;
            for (partition, item) in (0..count).zip(pool.items) {
                let Some(owner) = item.owner else { continue };
                assignment[owner].extend(topics.iter().map(|topic| (*topic, partition)));
            }
        }
    }
    assignment
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members that subscribe to topics by number, with what they had.
    fn members(topics: &[&[u128]], previous_assignment: &[BTreeSet<Partition>]) -> Vec<Subscriber> {
        let member = |(at, topics): (usize, &&[u128])| Subscriber {
            rack: None,
            topics: topics.iter().map(|topic| Uuid::from_u128(*topic)).collect(),
            previous_assignment: previous_assignment.get(at).cloned().unwrap_or_default(),
        };
        topics.iter().enumerate().map(member).collect()
    }

    fn partitions(counts: &[i32]) -> BTreeMap<Uuid, i32> {
        (0..).map(Uuid::from_u128).zip(counts.iter().copied()).collect()
    }

    fn no_racks(_: Partition) -> Vec<String> {
        Vec::new()
    }

    fn loads(assignment: &[BTreeSet<Partition>]) -> Vec<usize> {
        assignment.iter().map(BTreeSet::len).collect()
    }

    #[test]
    fn members_that_read_the_same_get_equal_parts_and_as_few_partitions_as_possible_move() {
        let mut assignment = Vec::new();
        // Members and partitions per topic come and go.
        for (count, sizes) in
            [(3, [7, 4]), (4, [7, 4]), (9, [7, 4]), (2, [9, 4]), (5, [2, 30]), (5, [2, 30]), (13, [6, 6])]
        {
            let members = members(&vec![&[0, 1][..]; count], &assignment);
            let exists = |partition: &&Partition| partition.1 < sizes[usize::from(partition.0 == Uuid::from_u128(1))];
            let previous_assignment = members
                .iter()
                .map(|member| member.previous_assignment.iter().filter(exists).count())
                .collect::<Vec<_>>();
            let total = usize::try_from(sizes[0] + sizes[1]).expect("it is small");
            let (share, larger) = (total / count, total % count);
            let may_keep =
                previous_assignment.iter().map(|previous_assignment| *previous_assignment.min(&share)).sum::<usize>()
                    + larger.min(
                        previous_assignment.iter().filter(|previous_assignment| **previous_assignment > share).count(),
                    );

            let next = uniform(&members, &partitions(&sizes), &no_racks);
            assert_eq!(next.iter().flatten().collect::<BTreeSet<_>>().len(), total);
            assert!(loads(&next).iter().all(|load| [share, share + 1].contains(load)), "{:?}", loads(&next));
            let kept =
                next.iter().zip(&members).map(|(next, member)| next.intersection(&member.previous_assignment).count());
            assert_eq!(kept.sum::<usize>(), may_keep);
            assignment = next;
        }
    }

    #[test]
    fn members_that_read_different_topics_get_parts_as_equal_as_possible_and_keep_them() {
        let topics: [&[u128]; 4] = [&[0, 1], &[0, 2], &[1], &[2, 3]];
        let sizes = partitions(&[4, 4, 2, 6]);
        let first = uniform(&members(&topics, &[]), &sizes, &no_racks);
        // Only the last member reads the topic with six partitions.
        assert_eq!(loads(&first), [3, 4, 3, 6]);
        let second = uniform(&members(&topics, &first), &sizes, &no_racks);
        assert_eq!(first, second);
    }

    #[test]
    fn range_gives_partitions_with_the_same_number_to_the_same_member_also_when_members_come() {
        let sizes = partitions(&[5, 5, 3]);
        let mut previous_assignment = Vec::new();
        for count in 1..7 {
            previous_assignment =
                range(&members(&vec![&[0, 1, 2][..]; count], &previous_assignment), &sizes, &no_racks);
            for part in &previous_assignment {
                let numbers = |topic: u128| {
                    let of_topic = part.iter().filter(move |partition| partition.0 == Uuid::from_u128(topic));
                    of_topic.map(|partition| partition.1).collect::<Vec<_>>()
                };
                assert_eq!(numbers(0), numbers(1));
            }
            assert_eq!(loads(&previous_assignment).iter().sum::<usize>(), 13);
            assert_eq!(
                range(&members(&vec![&[0, 1, 2][..]; count], &previous_assignment), &sizes, &no_racks),
                previous_assignment
            );
        }
    }

    #[test]
    fn partitions_go_to_members_near_a_replica_as_far_as_parts_stay_equal() {
        let racks = |(_, partition): Partition| vec![if partition < 4 { "x" } else { "y" }.to_owned()];
        let mut members = members(&[&[0], &[0], &[0]], &[]);
        for (member, rack) in members.iter_mut().zip(["y", "x", "x"]) {
            member.rack = Some(rack.to_owned());
        }
        let numbers = |part: &BTreeSet<Partition>| part.iter().map(|partition| partition.1).collect::<Vec<_>>();
        for assignor in [uniform, range] {
            let assignment = assignor(&members, &partitions(&[6]), &racks);
            assert_eq!(numbers(&assignment[0]), [4, 5]);
            assert_eq!(loads(&assignment), [2, 2, 2]);
        }
    }
}
