//! The survival goals of a cluster that calls itself healthy. Each loss that a goal names is tried on the machines as they are: the
//! rest must have the acknowledged records, and be enough to take writes.
//!
//! Never: asks the product what a partition survives, or where a machine stands.

use super::law::{Law, holds};
use super::rule::{Rule, may_degrade, setting};
use crate::sometimes::Sometimes;
use crate::world::World;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::record::ConfigResource;
use protocol::metadata::survival::Goal;
use protocol::metadata::topics::Partition;
use std::collections::BTreeMap;

/// For how long health may go on counting on a broker that has died, frozen or restarted: a session timeout and a slow commit.
const NOTICED_IN_MS: Millis = 8_000;

#[derive(Debug, Default)]
pub(crate) struct Goals {
    /// Since when health has said "healthy" although a broker was away.
    away_since: BTreeMap<BrokerId, Millis>,
}

impl Goals {
    /// `notes` name the topics of which health says that their settings override the goal.
    pub(crate) fn judge(&mut self, world: &mut World, notes: &[String]) -> Result<(), String> {
        let image = &world.quorum.image;
        for broker in image.brokers.iter() {
            let is_registered = world.process(broker.id).is_some_and(|process| process.epoch() == Some(broker.epoch));
            if is_registered && world.nodes[&broker.id].frozen_until <= world.now {
                self.away_since.remove(&broker.id);
            } else {
                self.away_since.entry(broker.id).or_insert(world.now);
            }
        }
        let is_noted = |name: &str| notes.iter().any(|note| note.split([' ', ',']).any(|word| word == name));
        let mut has_goal = false;
        for topic in image.topics.iter().filter(|topic| topic.is_live() && !is_noted(&topic.name)) {
            let Some(goal) = image.goal(ConfigResource::Topic(topic.id)) else { continue };
            has_goal = true;
            for (partition, state) in (0..).zip(topic.partitions.iter()) {
                let at = TopicPartition { topic: topic.id, partition };
                state.replicas.iter().try_for_each(|lost| self.judge_loss(world, (at, state), goal, *lost))?;
            }
        }
        world.laws.tally.saw_if(has_goal, Sometimes::GoalFoundTrue);
        Ok(())
    }

    fn judge_loss(
        &self,
        world: &World,
        (at, state): (TopicPartition, &Partition),
        goal: Goal,
        lost: BrokerId,
    ) -> Result<(), String> {
        let image = &world.quorum.image;
        let counts = |id: &&BrokerId| self.away_since.get(*id).is_none_or(|since| world.now < since + NOTICED_IN_MS);
        let (gone, left): (Vec<BrokerId>, Vec<BrokerId>) =
            state.isr.iter().filter(counts).partition(|id| fail_together(world, goal, lost, **id));
        let without = |what: &str| format!("{at} is to survive a {goal}, but without {gone:?} {what}: {state:?}");

        // Nobody can know yet what a broker has lost that is away, or whose disk was hurt.
        let may_hold = |id: &BrokerId| {
            let end = world.process(*id).and_then(|process| process.log_of(at)).map_or(0, log::Log::end_offset);
            self.away_since.contains_key(id)
                || world.nodes[id].tainted
                || world.laws.replicas.is_doubted(at, *id)
                || end >= world.laws.replicas.acked_end(at)
        };
        holds(Law::HealthIsTrue, left.iter().any(may_hold), || without("acknowledged records are lost"))?;
        let rule = Rule::of(image, at);
        holds(Law::HealthIsTrue, !rule.is_met_by(image, &gone), || without("the next records may be lost"))?;

        let is_site_lost = !left.iter().any(|id| fail_together(world, Goal::DataCentre, lost, *id));
        let may_lower = setting(image, at.topic, "dc.loss.policy") == Some("degrade");
        let fewest = if may_lower { rule.replicas.min(2) } else { rule.replicas };
        let degrades = is_site_lost && may_degrade(image, at.topic) && left.len() >= fewest;
        holds(Law::HealthIsTrue, degrades || rule.is_met_by(image, &left), || without("writes stop"))
    }
}

fn fail_together(world: &World, failure: Goal, one: BrokerId, other: BrokerId) -> bool {
    let dc = |id: BrokerId| world.net.dc(world.net.broker(id));
    match failure {
        Goal::Broker => one == other,
        Goal::Rack => (dc(one), world.rack(one)) == (dc(other), world.rack(other)),
        Goal::DataCentre => dc(one) == dc(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::draw::durable_topic;
    use crate::plan::{MAIN, Plan};
    use crate::testing::{begun, calm_plan};

    #[test]
    fn a_goal_is_not_true_if_two_brokers_share_a_rack_unknown_to_the_controllers() {
        let configs = [("survive".to_owned(), "rack".to_owned())].into();
        let mut world = begun(Plan { topics: vec![durable_topic(MAIN, 1)], configs, ..calm_plan() });
        assert_eq!(world.go(8_000), Ok(()));
        assert!(world.laws.tally.seen.contains_key(&Sometimes::GoalFoundTrue));
        world.plan.racks = vec![1, 1, 2];
        assert_eq!(world.go(12_000).err().and_then(|text| Law::named_in(&text)), Some(Law::HealthIsTrue));
    }
}
