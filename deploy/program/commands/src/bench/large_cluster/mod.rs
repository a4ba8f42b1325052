//! `seawall bench large-cluster`: measures what the metadata of a large cluster costs, without starting a node. The controller's decisions
//! and the image are real; brokers and the clock are simulated. Counts and bytes are therefore the same in every run.

mod figures;
mod image;
mod kafka_metadata;
mod outage;
mod placement;
mod simulation;
mod steady;

use super::error::BenchError;
use super::goals::Goal;
use super::target::say;
use clap::{Args, value_parser};
use controller::decide::limits::{BROKERS_MAX, CLUSTER_PARTITIONS_MAX, TOPIC_PARTITIONS_MAX};
use figures::Figures;
use protocol::ids::BrokerId;
use simulation::{DATA_CENTRES, FIRST_DATA_CENTRE, Simulation};

#[derive(Debug, Args)]
pub(super) struct LargeClusterArgs {
    /// Number of brokers, in three data centres with up to four racks each
    #[arg(long, default_value_t = 100, value_name = "N")]
    #[arg(value_parser = value_parser!(u32).range(i64::from(DATA_CENTRES)..=BROKERS_MAX as i64))]
    brokers: u32,
    /// Number of partitions, each with three replicas
    #[arg(long, default_value_t = 200_000, value_name = "N", value_parser = partition_count)]
    partitions: u32,
    /// Number of partitions in each topic
    #[arg(long, default_value_t = 100, value_name = "N")]
    #[arg(value_parser = value_parser!(u32).range(1..=i64::from(TOPIC_PARTITIONS_MAX)))]
    topic_partitions: u32,
    /// Number of shards of each broker, for counting replication streams
    #[arg(long, default_value_t = 4, value_name = "N", value_parser = value_parser!(u16).range(1..=64))]
    shards: u16,
}

fn partition_count(text: &str) -> Result<u32, String> {
    let count = text.parse().ok().filter(|count: &u32| (1..=CLUSTER_PARTITIONS_MAX).contains(&(*count as usize)));
    count.ok_or_else(|| format!("expected 1 to {CLUSTER_PARTITIONS_MAX}, the limit for the partitions of a cluster"))
}

pub(super) fn run(args: &LargeClusterArgs) -> Result<Vec<Goal>, BenchError> {
    let mut goals = Vec::new();
    let mut cluster = Simulation::new()?;
    let brokers: Vec<BrokerId> = (1..=args.brokers).map(BrokerId).collect();
    cluster.start(&brokers)?;
    cluster.take_tally();
    cluster.create_topics(args.partitions, args.topic_partitions)?;
    Figures::new(&mut goals, "creating the topics").batches(&cluster.take_tally(), cluster.timers());
    say(&format!("created {} partitions on {} brokers", args.partitions, args.brokers));

    placement::measure(&cluster.image, args.shards.into(), &mut Figures::new(&mut goals, "a broker, at most"));
    image::measure(&cluster.image, &mut Figures::new(&mut goals, "image"))?;
    kafka_metadata::measure(&cluster.image, &mut Figures::new(&mut goals, "Metadata response for all topics"));
    steady::measure(&mut cluster, &mut Figures::new(&mut goals, "steady state"))?;
    steady::measure_scans(&cluster, &mut Figures::new(&mut goals, "one scan"));
    say("measured the steady state");

    let in_first = cluster.image.brokers.iter().filter(|broker| broker.locality.is_within(FIRST_DATA_CENTRE));
    let data_centre: Vec<BrokerId> = in_first.map(|broker| broker.id).collect();
    for (what, lost) in [("a broker", &brokers[..1]), ("a data centre", &data_centre[..])] {
        // Both outages begin with the same healthy cluster.
        let mut cluster = cluster.clone();
        outage::lose(&mut cluster, lost, &mut Figures::new(&mut goals, &format!("loss of {what}")))?;
        outage::bring_back(&mut cluster, lost, &mut Figures::new(&mut goals, &format!("return of {what}")))?;
        say(&format!("measured the loss and the return of {what}"));
    }
    Ok(goals)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_cluster_is_measured_through_both_outages() {
        let args = LargeClusterArgs { brokers: 6, partitions: 60, topic_partitions: 24, shards: 1 };
        let goals = run(&args).expect("the cluster recovers");
        let figure = |what: &str| goals.iter().find(|goal| goal.what == what).expect(what).measured;
        assert_eq!(figure("a broker, at most: replicas"), 30.0);
        assert_eq!(figure("a broker, at most: peers"), 4.0, "the brokers of the other data centres");
        assert_eq!(figure("steady state: heartbeats"), 60.0);
        assert_eq!(figure("return of a broker: ISR changes"), 30.0);
        assert_eq!(figure("return of a data centre: ISR changes"), 60.0);
        let moved = figure("loss of a data centre: leaderships to move");
        assert!(moved > 0.0 && figure("return of a data centre: leaderships back in a minute") == moved);
        assert!(figure("image: snapshot") > 0.0 && figure("Metadata response for all topics: size") > 0.0);
    }

    #[test]
    fn more_partitions_than_a_cluster_may_have_are_refused_with_the_limit() {
        assert_eq!(partition_count("200000"), Ok(200_000));
        for bad in ["0", "200001", "-1", "many"] {
            assert!(partition_count(bad).is_err_and(|error| error.contains("1 to 200000")), "{bad}");
        }
    }
}
