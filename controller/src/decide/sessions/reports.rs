//! The latest vitals and loads that brokers have reported. This only keeps them; other modules judge them.

use super::Sessions;
use protocol::ids::{BrokerEpoch, BrokerId, Millis, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::BrokerRef;
use protocol::vitals::{Load, Vitals};
use rpds::RedBlackTreeMapSync;
use std::collections::BTreeMap;

/// The loads of one broker's replicas. A persistent map, because the sessions are cloned for every check of health.
pub type Loads = RedBlackTreeMapSync<TopicPartition, Load>;

#[derive(Debug, Clone, Default)]
pub(super) struct Reports {
    /// Each with the registration that sent it, and the time of its arrival.
    vitals: BTreeMap<BrokerId, (BrokerEpoch, Millis, Vitals)>,
    loads: BTreeMap<BrokerId, Loads>,
    /// How many loads of each broker remained after the last sweep for replicas that it no longer has.
    swept: BTreeMap<BrokerId, usize>,
}

impl Reports {
    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.vitals.remove(&broker);
        self.loads.remove(&broker);
        self.swept.remove(&broker);
    }
}

fn is_current(image: &MetadataImage, from: BrokerRef) -> bool {
    image.brokers.get(from.broker).is_some_and(|broker| broker.epoch == from.epoch)
}

impl Sessions {
    /// Records the vitals in a heartbeat, unless they come from another registration than the current one.
    pub fn on_vitals(&mut self, image: &MetadataImage, from: BrokerRef, vitals: Vitals, now: Millis) {
        if is_current(image, from) {
            self.reports.vitals.insert(from.broker, (from.epoch, now, vitals));
        }
    }

    /// The latest vitals of the broker's current registration, and when they arrived.
    pub fn vitals(&self, broker: &Broker) -> Option<(&Vitals, Millis)> {
        let (epoch, at, vitals) = self.reports.vitals.get(&broker.id)?;
        (*epoch == broker.epoch).then_some((vitals, *at))
    }

    /// Records the loads in a heartbeat, for partitions of which the broker has a copy in this image. Brokers do not report that a
    /// replica is gone, so such loads are removed whenever the number of loads has doubled.
    pub fn on_loads(
        &mut self,
        image: &MetadataImage,
        from: BrokerRef,
        loads: impl IntoIterator<Item = (TopicPartition, Load)>,
    ) {
        if !is_current(image, from) {
            return;
        }
        let known = self.reports.loads.entry(from.broker).or_default();
        let is_hosted = |at: TopicPartition| {
            image.topics.partition(at).is_some_and(|partition| partition.hosts().any(|host| host == from.broker))
        };
        for (at, load) in loads {
            if is_hosted(at) {
                known.insert_mut(at, load);
            }
        }
        let swept = self.reports.swept.entry(from.broker).or_default();
        if known.size() > 2 * *swept {
            let gone: Vec<TopicPartition> = known.keys().copied().filter(|at| !is_hosted(*at)).collect();
            for at in &gone {
                known.remove_mut(at);
            }
            *swept = known.size();
        }
    }

    pub(in crate::decide) fn forget_load(&mut self, broker: BrokerId, at: TopicPartition) {
        if let Some(known) = self.reports.loads.get_mut(&broker) {
            known.remove_mut(&at);
        }
    }

    /// The latest loads of each broker's replicas. They may include replicas that it no longer has.
    pub fn loads(&self) -> &BTreeMap<BrokerId, Loads> {
        &self.reports.loads
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::tests::world::{World, b};
    use protocol::metadata::record::{Fact, TopicPurged};

    #[test]
    fn the_loads_of_purged_topics_do_not_pile_up() {
        let mut world = World::of(3);
        let from = BrokerRef { broker: b(1), epoch: world.epoch(1) };
        let kept = world.topic("kept", 1, 3, &[]);
        world.sessions.on_loads(&world.image, from, [(kept, Load::default())]);
        for number in 0..20 {
            let name = format!("brief-{number}");
            let at = world.topic(&name, 1, 3, &[]);
            world.sessions.on_loads(&world.image, from, [(at, Load::default())]);
            let loads = &world.sessions.loads()[&b(1)];
            assert!(loads.contains_key(&kept) && loads.contains_key(&at));
            assert!(loads.size() <= 4, "{} loads for two replicas", loads.size());
            world.delete(&name);
            world.apply(vec![Fact::TopicPurged(TopicPurged { topic: at.topic })]);
        }
    }
}
