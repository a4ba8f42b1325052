//! Operators who move replicas to random brokers at random times, cancel moves, and drain and reopen brokers.

use super::buggify::Point;
use super::sometimes::Sometimes;
use super::world::World;
use protocol::ids::BrokerId;
use protocol::metadata::configs::{PLACEMENT, Placement};
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::rpc::convert::brokers_wire;
use protocol::rpc::pb::admin::v1 as wire;

impl World {
    fn reassign(&mut self, moves: Vec<wire::Move>) {
        self.operate(wire::ReassignRequest {
            moves,
            fewer_dcs: true,
            change_replica_count: true,
            ..Default::default()
        });
    }

    /// Assigns a random partition to random brokers, sometimes with one replica more or fewer.
    pub(super) fn request_move(&mut self) {
        let image = self.quorum.image.clone();
        let topics: Vec<_> = image.topics.iter().filter(|t| t.is_live() && !t.partitions.is_empty()).collect();
        if topics.is_empty() {
            return;
        }
        let topic = *self.rng.one_of(&topics);
        let numbers: Vec<u32> = (0..u32::try_from(topic.partitions.len()).unwrap_or(0)).collect();
        let partition = *self.rng.one_of(&numbers);
        let mut replicas = usize::from(topic.replication_factor);
        if Point::SingleReplicaMoves.is_on(self.plan.buggify) && self.plan.has_plain_clients() && self.rng.chance(30) {
            replicas = if replicas > 1 && self.risk_single_copy() { 1 } else { 2 };
        } else if replicas >= 2 && self.rng.chance(25) {
            replicas = *self.rng.one_of(&[(replicas - 1).max(2), replicas + 1]);
        }
        if replicas == 1
            && topic.partition(partition).is_some_and(|it| it.own_factor.is_some())
            && !self.risk_single_copy()
        {
            return;
        }
        let mut left: Vec<BrokerId> = self.nodes.keys().copied().collect();
        let mut to = Vec::new();
        while to.len() < replicas && !left.is_empty() {
            let place = usize::try_from(self.rng.below(left.len() as u64)).unwrap_or(0);
            to.push(left.swap_remove(place));
        }
        let topic = topic.name.clone();
        self.reassign(vec![wire::Move { topic, partition, to: brokers_wire(&to), take_back: false }]);
    }

    /// Cancels all moves.
    pub(super) fn take_moves_back(&mut self) {
        let image = self.quorum.image.clone();
        let named =
            image.topics.moving().filter_map(|at| Some((image.topics.get(at.topic)?.name.clone(), at.partition)));
        let moves: Vec<_> =
            named.map(|(topic, partition)| wire::Move { topic, partition, to: Vec::new(), take_back: true }).collect();
        if !moves.is_empty() {
            self.laws.tally.sometimes(Sometimes::MoveTakenBack);
            self.reassign(moves);
        }
    }

    fn place(&mut self, id: BrokerId, value: &str) {
        self.set(wire::ResourceKind::ResourceBroker, &id.to_string(), PLACEMENT, value.to_owned());
    }

    /// A broker is drained, closed or opened. At most one is not open, or there would be nowhere to go.
    pub(super) fn change_placement(&mut self) {
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        let away = ids.iter().copied().find(|id| self.quorum.image.placement(*id) != Placement::Open);
        match away {
            Some(id) => self.place(id, "open"),
            None => {
                let (id, value) = (*self.rng.one_of(&ids), *self.rng.one_of(&["drain", "drain", "closed"]));
                self.place(id, value);
            }
        }
    }

    /// After the faults every broker takes replicas again, so that every topic finds room. The operator also cancels
    /// moves by hand to a broker that is gone, and drains it of observers that no other broker can take over.
    pub(super) fn end_drains(&mut self) {
        let waits_for_ever = |at| {
            self.quorum
                .image
                .topics
                .partition(at)
                .is_some_and(|p| p.is_pinned && p.adding.iter().any(|id| self.gone.contains(id)))
        };
        if self.quorum.image.topics.moving().any(waits_for_ever) {
            self.take_moves_back();
        }
        for id in self.nodes.keys().copied().collect::<Vec<_>>() {
            if self.quorum.image.placement(id) != Placement::Open {
                self.place(id, "open");
            }
        }
        for id in self.gone.clone() {
            if self.quorum.image.placement(id) != Placement::Drain && self.has_only_stranded_observers(id) {
                self.place(id, "drain");
            }
            if self.now > self.plan.faults_until_ms + self.plan.heal_ms / 2 {
                self.move_stranded_replicas(id);
            }
        }
    }

    /// A topic that was created after the loss of a broker can need more brokers in that data centre than are left. No planner weakens
    /// its survival goal, so the operator does. A topic that grew after the loss can even have a replica on every broker that is left.
    /// No planner lowers a replication factor either, so the operator gives up the replica that has nowhere to go.
    fn move_stranded_replicas(&mut self, gone: BrokerId) {
        let (image, dc) = (self.quorum.image.clone(), |id: BrokerId| self.net.dc(self.net.broker(id)));
        let stranded = image.topics.replicas_on(gone).filter_map(|at| {
            let (topic, partition) = (image.topics.get(at.topic)?, image.topics.partition(at)?);
            let free: Vec<_> = self.nodes.keys().copied().filter(|id| !partition.replicas.contains(id)).collect();
            let to: Vec<_> = partition.replicas.iter().filter(|id| **id != gone).chain(free.first()).copied().collect();
            let needs_its_site = image.goal(ConfigResource::Topic(at.topic)) == Some(Goal::DataCentre);
            let is_room_elsewhere = !free.is_empty() && free.iter().all(|id| dc(*id) != dc(gone));
            let has_no_place = free.is_empty() || (needs_its_site && is_room_elsewhere);
            let is_stranded = has_no_place && partition.replicas.contains(&gone) && !partition.is_moving();
            let (topic, to) = (topic.name.clone(), brokers_wire(&to));
            is_stranded.then_some(wire::Move { topic, partition: at.partition, to, take_back: false })
        });
        let moves: Vec<_> = stranded.collect();
        if !moves.is_empty() {
            self.reassign(moves);
        }
    }

    /// Moves back replicas that were removed since this batch, before their brokers have heard of the removal.
    pub(super) fn reverse_moves(&mut self, from: usize) {
        if !Point::MovesReversed.is_on(self.plan.buggify) || !self.faults {
            return;
        }
        let (Some(old), Some(new)) = (self.quorum.images.get(from).cloned(), self.quorum.images.last().cloned()) else {
            return;
        };
        for topic in new.topics.iter().filter(|t| t.is_live()) {
            for (partition, now) in (0_u32..).zip(topic.partitions.iter()) {
                let before = old.topics.get(topic.id).and_then(|t| t.partition(partition));
                let left = before.and_then(|p| p.replicas.iter().find(|b| !now.replicas.contains(b))).copied();
                let Some(left) = left.filter(|_| !now.is_moving() && self.rng.chance(60)) else { continue };
                let late = self.now + self.rng.between(50, 400);
                self.slow_feeds.insert(left, late);
                let mut to = now.replicas.clone();
                let place = self.rng.below(to.len() as u64);
                to[usize::try_from(place).unwrap_or(0)] = left;
                let topic = topic.name.clone();
                self.reassign(vec![wire::Move { topic, partition, to: brokers_wire(&to), take_back: false }]);
            }
        }
    }
}
