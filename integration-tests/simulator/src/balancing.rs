//! Runs the balancer's rounds, as the active controller's shell does, and gives it work: new brokers, and brokers that are gone for good.

use super::sometimes::Sometimes;
use super::wire::{Event, Origin, ToController};
use super::world::World;
use controller::decide::balance::{self, Snapshot};
use protocol::ids::{BrokerId, TopicId};
use protocol::metadata::configs::BALANCE_MODE;
use protocol::metadata::topics::Partition;

impl World {
    pub(super) fn has_balancer(&self) -> bool {
        self.plan.configs.get(BALANCE_MODE).is_some_and(|mode| mode != "off")
    }

    /// One round. The plan takes a while to arrive, so it may meet an image that has changed.
    pub(super) fn balance(&mut self) {
        let Some((sessions, now)) = self.quorum.active_sessions(self.now).filter(|_| self.has_balancer()) else {
            self.balancer = balance::Plan::default();
            return;
        };
        let image = &self.quorum.image;
        self.balancer = balance::plan(image, &Snapshot::take(image, sessions, now.mono), &self.balancer);
        if let Some(command) = self.balancer.next_command(image) {
            let delay = self.rng.between(1, if self.faults { 500 } else { 10 });
            self.after(delay, Event::Controller(ToController::Command(Box::new(command), Origin::Nobody)));
        }
    }

    /// Starts a spare broker, if there is one left.
    pub(super) fn add_broker(&mut self) -> bool {
        let Some(node) = self.spares.pop() else { return false };
        self.after(1, Event::Start(node.id));
        self.nodes.insert(node.id, node);
        true
    }

    /// Takes a machine away for good. That happens only if no record is lost with it, and a spare can take its place.
    pub(super) fn lose_broker(&mut self, id: BrokerId) -> Result<bool, String> {
        let (image, dc) = (&self.quorum.image, |id: BrokerId| self.net.dc(self.net.broker(id)));
        let has_spare = self.spares.iter().any(|spare| dc(spare.id) == dc(id));
        let has_copy = |partition: &Partition| partition.isr.iter().any(|member| *member != id);
        let hosted: Vec<_> = image.topics.replicas_on(id).chain(image.topics.deleted_replicas_on(id)).collect();
        let is_replaceable =
            !hosted.is_empty() && hosted.iter().all(|at| image.topics.partition(*at).is_some_and(has_copy));
        if !(self.has_balancer() && self.gone.is_empty() && has_spare && is_replaceable && self.has_other_copies(id)) {
            return Ok(false);
        }
        self.strike(id, true)?;
        self.nodes.remove(&id);
        self.gone.insert(id);
        Ok(true)
    }

    /// Whether some partition still counts on a broker that is gone.
    pub(super) fn misses_a_broker(&self) -> bool {
        self.gone.iter().any(|id| self.quorum.image.topics.replica_count_on(*id) > 0)
    }

    /// Whether a broker that is gone has only observers left, and one of them stays because every other broker of its area has that
    /// partition already.
    pub(super) fn has_only_stranded_observers(&self, id: BrokerId) -> bool {
        let image = &self.quorum.image;
        let hosted = image.topics.replicas_on(id).filter_map(|at| Some((at.topic, image.topics.partition(at)?)));
        let hosted: Vec<_> = hosted.collect();
        let is_stranded = |topic: TopicId, partition: &Partition| {
            let areas = image.wanted_observers(topic);
            let mut within = image.brokers.iter().filter(|b| areas.iter().any(|(area, _)| b.locality.is_within(area)));
            within.all(|broker| partition.hosts().any(|host| host == broker.id))
        };
        hosted.iter().all(|(_, partition)| partition.observers.contains(&id))
            && hosted.iter().any(|(topic, partition)| is_stranded(*topic, partition))
    }

    /// Counts what the balancer has achieved by the end of the run.
    pub(super) fn count_balanced(&mut self) {
        let mut added = (1..).map(BrokerId).take(self.plan.brokers.len()).skip(self.plan.first_brokers().len());
        let is_filled = added.any(|id| self.quorum.image.topics.replica_count_on(id) > 0);
        if self.plan.load.moves_ms.is_some() || !self.laws.tally.seen.contains_key(&Sometimes::BalancerMoved) {
            return;
        }
        if is_filled {
            self.laws.tally.sometimes(Sometimes::NewBrokerFilled);
        }
        if !self.gone.is_empty() && !self.misses_a_broker() {
            self.laws.tally.sometimes(Sometimes::GoneBrokerReplaced);
        }
    }
}
