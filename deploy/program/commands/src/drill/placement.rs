//! Where the replicas are when a site fails.
//!
//! Seawall spreads replicas over the sites whatever the survival goal is, but only the goal makes it keep them so. A drill tests the promise
//! and not today's luck, so with a weaker goal it first moves one partition into a single site, as that goal permits.

use super::plan::Scenario;
use super::run::Run;
use super::shape::Shape;
use super::testbed::Testbed;
use crate::node::{NodeName, Role};
use ::drill::EventKind;
use client::cli::Failure;
use protocol::locality::Locality;
use protocol::metadata::survival::Goal;

/// Moves a partition into one rack or data centre, if its topic's goal does not ask to survive the loss of one.
pub(super) async fn worsen(run: &Run, cluster: &Testbed<'_>, scenario: Scenario) -> Result<(), Failure> {
    let name = &run.shape.topics[0].name;
    let topics = cluster.admin.describe_topics(std::slice::from_ref(name), true).await?.topics;
    let goal = Goal::WIDEST_FIRST.into_iter().find(|goal| topics.iter().any(|topic| topic.goal == goal.name()));
    let Some((goal, [first, second])) = goal.and_then(|goal| Some((goal, neighbours(&run.shape, scenario, goal)?)))
    else {
        return Ok(());
    };
    let site = if scenario == Scenario::Dc { "data centre" } else { "rack" };
    run.journal
        .event(EventKind::Note, format!("survive={} permits all replicas of a partition in one {site}", goal.name()));
    let (partition, to) = (format!("{name}/0"), format!("{first},{second}"));
    let command = ["partition", "move", &partition, "--to", &to, "--fewer-dcs", "--change-replica-count", "--wait"];
    cluster.must(&command).await.map(drop)
}

/// Two brokers that this scenario takes away together, although the goal counts them as independent.
fn neighbours(shape: &Shape, scenario: Scenario, goal: Goal) -> Option<[u32; 2]> {
    let are_neighbours = |one: &Locality, other: &Locality| match (scenario, goal) {
        (Scenario::Dc, Goal::Broker) => one.data_centre() == other.data_centre(),
        (Scenario::Dc, Goal::Rack) => one.data_centre() == other.data_centre() && one != other,
        (Scenario::Rack, Goal::Broker) => one == other,
        _ => false,
    };
    let brokers = shape.named(Role::Broker);
    let mut pairs = brokers.iter().flat_map(|one| brokers.iter().map(move |other| (one, other)));
    let (one, other) =
        pairs.find(|(one, other)| one < other && are_neighbours(&shape.nodes[one], &shape.nodes[other]))?;
    Some([one.id, other.id])
}

/// The partitions of these topics that have all their replicas on these nodes.
pub(super) async fn confined(
    cluster: &Testbed<'_>,
    topics: &[String],
    nodes: &[NodeName],
) -> Result<Vec<(String, u32)>, Failure> {
    let mut confined = Vec::new();
    for topic in cluster.admin.describe_topics(topics, true).await?.topics {
        let inside =
            topic.partitions.iter().filter(|it| it.replicas.iter().all(|id| nodes.contains(&NodeName::broker(*id))));
        confined.extend(inside.map(|partition| (topic.name.clone(), partition.partition)));
    }
    Ok(confined)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::shape::Layout;

    #[test]
    fn a_partition_is_moved_only_where_the_goal_promises_nothing() {
        let (three, one) = (Shape::of(Layout::Three), Shape::of(Layout::One));
        assert_eq!(neighbours(&three, Scenario::Dc, Goal::Broker), Some([1, 4]));
        assert_eq!(neighbours(&three, Scenario::Dc, Goal::DataCentre), None);
        assert_eq!(neighbours(&three, Scenario::Node, Goal::Broker), None);
        assert_eq!(neighbours(&one, Scenario::Rack, Goal::Broker), None, "each rack has only one broker");
    }
}
