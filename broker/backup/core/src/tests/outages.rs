//! Cuts while the store or a transaction coordinator is away.

use archive::store::StoreError;
use archive::testing::{Fault, block_on, partition};
use archive::{Moment, Topics, Wanted};
use protocol::ids::BrokerId;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::record::{Assignment, Fact, LeaderChange, PartitionChange, PartitionsChanged};
use protocol::metadata::record::{PartitionsCreated, TopicCreated};

use super::world::{INTERVAL_MS, Running, SMALL, World};
use crate::limits::QUEUED_CUTS_MAX;

/// The first cut has a transaction.
fn without_coordinator() -> (World, Running) {
    let mut world = World::new(2, SMALL);
    world.produce(0, 5);
    world.log(0).plain_from = 5;
    let running = world.appoint();
    let (topic, name, replicas) = (partition(9, 0).topic, TRANSACTIONS_TOPIC.to_owned(), vec![BrokerId(1)]);
    world.fold(Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    let assignment = Assignment { leader: Some(BrokerId(1)), isr: replicas.clone(), replicas, ..Assignment::default() };
    world.fold(Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments: vec![assignment] }));
    let changes = vec![PartitionChange { leader: LeaderChange::Nobody, isr: Some(Vec::new()), ..Default::default() }];
    world.fold(Fact::PartitionsChanged(PartitionsChanged { topic, changes }));
    (world, running)
}

/// The cut that an exact restore of `orders` takes.
fn exact_cut(world: &World, groups: bool) -> u64 {
    let topics = Topics::Named(vec!["orders".to_owned()]);
    let chosen = block_on(world.archive.choose(&Wanted { moment: Moment::Latest, topics, groups, inexact: false }));
    chosen.unwrap().state.head().number
}

#[test]
fn without_a_coordinator_a_topic_stays_exact_until_a_transaction_may_have_touched_it() {
    let touches: [fn(&mut World); 3] =
        [|world| world.log(1).open_from = Some(0), |world| world.log(0).plain_from = 9, |world| world.elect(0, true)];
    for touch in touches {
        let (mut world, mut running) = without_coordinator();
        world.produce(0, 3);
        world.run(&mut running, 2 * INTERVAL_MS);
        assert_eq!((exact_cut(&world, false), exact_cut(&world, true)), (3, 1));
        (0..2).for_each(|number| world.produce(number, 1));
        touch(&mut world);
        world.run(&mut running, 2 * INTERVAL_MS);
        assert_eq!((exact_cut(&world, false), world.newest_cut()), (3, 5));
    }
}

#[test]
fn moments_all_over_an_outage_of_the_store_can_be_restored_afterwards() {
    let mut world = World::new(2, SMALL);
    let mut running = world.appoint();
    world.store.set_faults(|_, _| Some(Fault::Before(StoreError::Unreachable("no answer".to_owned()))));
    let mut moments = Vec::new();
    for _ in 0..10 {
        world.produce(0, 7);
        world.run(&mut running, 20 * INTERVAL_MS);
        moments.push((world.now.wall, world.records()));
        world.elect(0, false);
    }
    world.store.set_faults(|_, _| None);
    world.run(&mut running, 1_000);
    let newest = world.newest_cut();
    assert_eq!(newest, QUEUED_CUTS_MAX as u64 + 3, "a new cut follows at once");
    assert!(block_on(world.archive.read_cut(newest)).unwrap().cut.complete <= 2, "no pin may take a queued cut");
    for (time_ms, records) in moments {
        assert!(world.restored(Moment::Time(time_ms)) == records, "other records at {time_ms} ms");
    }
    world.assert_backed_up();
}
