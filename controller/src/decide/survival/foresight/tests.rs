//! Forecasts agree with what then happens, and say what the controllers' layout adds.

use super::sites::{Losses, Voter, loss_of_nodes};
use super::*;
use crate::decide::limits::WORK_PARTITIONS_MAX;
use crate::decide::tests::scene::{Scene, THREE_SITES};
use crate::decide::tests::world::{World, timers};
use protocol::metadata::names::OFFSETS_TOPIC;
use protocol::rpc::pb::admin::v1 as wire;

const THREE: &[&str] = &["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2", "eu/c/1", "eu/c/2"];
const TWO: &[&str] = &["eu/a/1", "eu/a/2", "eu/b/1", "eu/b/2"];

/// Topics that survive the loss of a data centre, that wait for it, and that have one replica.
fn cluster(localities: &[&str]) -> World {
    let mut world = World::at(localities);
    let replicas = if localities.len() == 4 { 4 } else { 3 };
    world.topic("safe", 6, replicas, &[("survive", "dc")]);
    world.topic("strict", 4, replicas, &[("survive", "dc"), ("dc.loss.policy", "block")]);
    world.topic("single", u32::try_from(localities.len()).expect("few"), 1, &[]);
    world
}

/// Voters at these localities. The first is active.
fn voters(localities: &[&str]) -> Vec<Voter> {
    let voter = |(index, at): (usize, &&str)| Voter { locality: at.parse().ok(), answers: true, is_active: index == 0 };
    localities.iter().enumerate().map(voter).collect()
}

fn described(world: &World, voters: &[Voter], area: &str) -> wire::DescribeSitesResponse {
    let losses = Losses::foresee(&world.image, &world.sessions, world.now(), voters);
    losses.describe(&world.image, voters, area).expect("the area has nodes")
}

fn loss(world: &World, voters: &[Voter], area: &str) -> wire::SiteLoss {
    described(world, voters, area).sites.remove(0).loss.expect("it was foreseen")
}

fn names(affected: &Option<wire::AffectedTopics>) -> Vec<&str> {
    affected.iter().flat_map(|affected| &affected.names).map(String::as_str).collect()
}

#[test]
fn the_loss_of_single_nodes_is_foreseen_like_that_of_a_site() {
    let (world, voters) = (cluster(THREE), voters(&["eu/a/1", "eu/b/1", "eu/c/1"]));
    let of = |brokers: &BTreeSet<BrokerId>, seats: &[usize]| {
        let seats = seats.iter().copied().collect();
        let answer = loss_of_nodes(&world.image, &world.sessions, world.now(), &voters, brokers, &seats);
        answer.loss_of_nodes.expect("it was foreseen")
    };
    let (broker, none) = (brokers_within(&world.image, "eu/a/1"), BTreeSet::new());
    assert_eq!(of(&broker, &[0]), loss(&world, &voters, "eu/a/1"));
    assert_eq!(names(&of(&broker, &[]).offline), ["single"]);
    assert!(of(&broker, &[]).pause_after_kill_ms < of(&broker, &[0]).pause_after_kill_ms, "no takeover is needed");
    assert!(of(&none, &[0]).controllers_continue && names(&of(&none, &[0]).offline).is_empty());
    assert_eq!(of(&none, &[0, 1]).by_hand, "quorum-recover");
}

#[test]
fn a_forecast_is_what_happens_when_the_area_is_lost() {
    let mut seen = BTreeSet::new();
    for (localities, down) in [(THREE, None), (THREE, Some(3)), (TWO, None), (TWO, Some(3))] {
        for area in ["eu/a", "eu/b", "eu/a/1", "eu/b/2", "eu"] {
            let mut world = cluster(localities);
            world.kill(down.as_slice());
            let forecast = foresee(&world.image, &world.sessions, world.now(), area);
            let gone: Vec<u32> = brokers_within(&world.image, area).iter().map(|b| b.0).chain(down).collect();
            world.kill(&gone);
            world.kill(&gone);
            for foreseen in &forecast.partitions {
                let (topic, partition) = live(&world.image, foreseen.at).expect("it exists");
                let happened = Writes::of(&world.image, topic, partition);
                assert_eq!(foreseen.after, happened, "{area} with {down:?} down: {} {partition:?}", topic.name);
                seen.insert(happened);
            }
        }
    }
    assert_eq!(Vec::from_iter(seen), [Writes::Continue, Writes::Degraded, Writes::Refused, Writes::Offline]);
}

#[test]
fn records_have_no_other_copy_while_a_partition_is_degraded() {
    let mut world = cluster(TWO);
    let mut voters = voters(&["eu/a/1", "eu/b/1", "eu/c/1"]);
    let before = loss(&world, &voters, "eu/a");
    assert_eq!((names(&before.degraded), names(&before.refused)), (vec!["safe"], vec!["strict"]));
    assert_eq!((names(&before.offline), names(&before.only_copy)), (vec!["single"], vec!["single"]));
    assert_eq!((before.exposed_partitions, before.by_hand.as_str()), (0, ""));

    world.kill(&[3, 4]);
    voters[1].answers = false;
    let after = loss(&world, &voters, "eu/a");
    assert_eq!(names(&after.only_copy), ["safe", "single"], "the topic that blocked has its ELR in the other one");
    assert_eq!((after.exposed_partitions, after.by_hand.as_str()), (6, "start-controllers"));
    let all = described(&world, &voters, "");
    let states: Vec<_> = all.sites.iter().filter(|site| !site.is_rack).map(|site| site.state.as_str()).collect();
    assert_eq!((states, all.stopped_partitions), (vec!["up", "lost", "up"], 4 + 2));
}

#[test]
fn without_a_majority_everything_stops_until_an_operator_acts() {
    let world = cluster(TWO);
    let halves = loss(&world, &voters(TWO), "eu/a");
    assert!(!halves.controllers_continue && !halves.groups_continue && !halves.transactions_continue);
    assert_eq!((halves.by_hand.as_str(), names(&halves.degraded)), ("dc-failover", vec![]));
    let count = |affected: &Option<wire::AffectedTopics>| affected.as_ref().map_or(0, |affected| affected.partitions);
    assert_eq!(count(&halves.offline) + count(&halves.refused), 6 + 4 + 2);
    assert_eq!(names(&halves.stopped_afterwards), ["single", "strict"]);
    assert!(loss(&world, &voters(TWO), "eu/a/1").controllers_continue);
    assert_eq!(loss(&world, &voters(&["eu/a/1", "eu/a/1", "eu/a/2"]), "eu/a").by_hand, "quorum-recover");
    assert!(foresee_without_majority(&world.image, "eu/a").partitions.iter().all(|p| !p.after.go_on()));
}

#[test]
fn a_site_with_only_a_controller_has_a_row_and_costs_nothing() {
    let (world, voters) = (cluster(TWO), voters(&["eu/c/1", "eu/a/1", "eu/b/1"]));
    let rows: Vec<_> = described(&world, &voters, "").sites.into_iter().map(|site| site.name).collect();
    assert_eq!(rows, ["eu/a", "eu/a/1", "eu/a/2", "eu/b", "eu/b/1", "eu/b/2", "eu/c", "eu/c/1"]);
    let loss = loss(&world, &voters, "eu/c");
    assert!(loss.controllers_continue && loss.groups_continue && names(&loss.offline).is_empty(), "{loss:?}");
    assert_eq!((loss.pause_after_kill_ms, loss.pause_after_silence_ms), (0, 0));
    let losses = Losses::foresee(&world.image, &world.sessions, world.now(), &voters);
    assert_eq!(losses.describe(&world.image, &voters, "e").expect_err("no such region").field, "area");
}

#[test]
fn the_pause_is_longer_after_silence_and_without_the_active_controller() {
    let (world, voters) = (cluster(THREE), voters(&["eu/a/1", "eu/b/1", "eu/c/1"]));
    let (with, without) = (loss(&world, &voters, "eu/b"), loss(&world, &voters, "eu/a"));
    assert!(timers().fence_after_reset_ms < with.pause_after_kill_ms, "{with:?}");
    assert!(with.pause_after_kill_ms < without.pause_after_kill_ms, "{without:?}");
    assert!(timers().session_timeout_ms < with.pause_after_silence_ms, "{with:?}");
}

#[test]
fn groups_stop_with_one_partition_of_their_topic() {
    let mut world = World::at(&["eu/a/1", "eu/a/2", "eu/b/1"]);
    world.topic(OFFSETS_TOPIC, 2, 3, &[]);
    let voters = voters(&["eu/a/1", "eu/b/1", "eu/c/1"]);
    let (large, small) = (loss(&world, &voters, "eu/a"), loss(&world, &voters, "eu/b"));
    assert!(!large.groups_continue && large.transactions_continue && small.groups_continue, "{large:?} {small:?}");
}

#[test]
fn an_observer_in_a_third_site_keeps_the_full_rule() {
    let mut world = World::at(&["eu/a/1", "eu/b/1", "eu/c/1"]);
    let at = world.topic("t", 1, 2, &[("min.insync.dcs", "2"), ("observers", "eu/c:1")]);
    world.pass(1_000, &[1, 2, 3]);
    assert_eq!(world.partition(at).observers, [BrokerId(3)]);
    let foreseen = foresee(&world.image, &world.sessions, world.now(), "eu/a").partitions[0];
    assert_eq!((foreseen.after, foreseen.needs_observer, foreseen.is_only_copy), (Writes::Continue, true, false));
}

#[test]
fn a_replica_whose_disk_hangs_is_not_counted_on() {
    let mut scene = Scene::at(&THREE_SITES);
    scene.topic("t", &[1, 2, 3], &[("min.insync.replicas", "2")]);
    let after = |world: &World| foresee(&world.image, &world.sessions, world.now(), "eu/dc1").partitions[0].after;
    assert_eq!(after(&scene.world), Writes::Continue);
    scene.behind.insert(3);
    scene.hang(3);
    scene.pass(3_000);
    assert_eq!(after(&scene.world), Writes::Refused);
}

#[test]
fn a_loss_that_takes_several_batches_is_foreseen_to_its_end() {
    let mut world = World::of(3);
    let count = WORK_PARTITIONS_MAX + 100;
    world.topic("t", u32::try_from(count).expect("it is small"), 3, &[("survive", "dc")]);
    let forecast = foresee(&world.image, &world.sessions, world.now(), "eu/dc1");
    let goes_on = |p: &&PartitionForecast| p.after == Writes::Continue && p.leader != Some(BrokerId(1));
    assert_eq!(forecast.partitions.iter().filter(goes_on).count(), count);
}

#[test]
fn a_replica_that_waits_for_an_unclean_election_is_not_dispensable() {
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{LeaderChange, PartitionChange, PartitionsChanged};
    let mut world = World::at(&["eu/a/1"]);
    let topic = world.topic("t", 1, 1, &[]).topic;
    let (isr, elr) = (Some(Vec::new()), Some(Vec::new()));
    let changes = vec![PartitionChange { leader: LeaderChange::Nobody, isr, elr, ..PartitionChange::default() }];
    world.image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic, changes }));
    assert!(foresee_without_majority(&world.image, "eu/a").partitions[0].is_only_copy);
}
