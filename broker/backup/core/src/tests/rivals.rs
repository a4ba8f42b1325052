//! No restore takes a cut by itself if two clusters have used the history.

use archive::store::StoreError;
use archive::testing::{Fault, Op, block_on};
use archive::{ArchiveError, Chosen, Expiry, Moment, Rival, Topics, Wanted};
use protocol::rpc::pb::archive::v1::Pin;

use super::world::{INTERVAL_MS, Running, SMALL, World};
use crate::limits::{RIVAL_WAIT_MS, RIVALS_LIST_MS};
use crate::{DISPUTED, HALTED, SUPERSEDED};

fn choose(world: &World, moment: Moment) -> Result<Chosen, ArchiveError> {
    block_on(world.archive.choose(&Wanted { moment, topics: Topics::All, groups: true, inexact: false }))
}

fn rivals(world: &World) -> Vec<Rival> {
    block_on(world.archive.rivals()).unwrap()
}

fn object(world: &World, ending: &str) -> String {
    world.store.names().into_iter().find(|name| name.ends_with(ending)).unwrap()
}

fn damage_object(world: &World, name: &str) {
    world.store.put(name, world.store.get(name).unwrap().slice(1..));
}

fn damage(world: &World, cut: u64) {
    damage_object(world, &object(world, &format!("/cuts/000000/000/{cut:012}")));
}

fn has_witness(world: &World, rival: Rival) -> bool {
    world.store.names().iter().any(|name| name.contains("/witnesses/") && name.ends_with(&rival.pin_name()))
}

/// Lets the archivist halt and write its pin, while the store refuses witnesses. Returns the rival and the object of its pin.
fn pin_without_witness(world: &mut World, running: &mut Running) -> (Rival, String) {
    world.store.set_faults(|op, name| {
        let is_witness = op == Op::Create && name.contains("/witnesses/");
        is_witness.then(|| Fault::Before(StoreError::Refused("the store is full".to_owned())))
    });
    world.run(running, INTERVAL_MS + RIVAL_WAIT_MS);
    world.store.set_faults(|_, _| None);
    assert_eq!(world.problems(running), [HALTED, DISPUTED]);
    let rival = rivals(world)[0];
    (rival, object(world, &format!("/pins/{}", rival.pin_name())))
}

/// An original with the cuts 1 and 2, and a clone with the records of cut 1 that has written the cuts 3 to 23 after `dc failover`.
fn overtaken() -> (World, Running, World, Running) {
    let mut original = World::new(1, SMALL);
    original.produce(0, 40);
    let mut running = original.appoint();
    let mut clone = World { next_term_id: 200, ..original.clone() };
    original.produce(0, 5);
    original.round(&mut running);
    clone.now = original.now;
    clone.image.cluster.incarnation = 1_500_000_000;
    (0..protocol::limits::RECOVERY_GAP).for_each(|_| clone.elect(0, false));
    let mut of_clone = clone.appoint();
    clone.run(&mut of_clone, 20 * INTERVAL_MS);
    original.now = clone.now;
    (original, running, clone, of_clone)
}

#[test]
fn once_the_original_has_halted_no_restore_takes_the_cuts_of_its_clone_unless_it_names_them() {
    for has_new_archivist in [false, true] {
        let (mut original, mut running, mut clone, mut of_clone) = overtaken();
        if has_new_archivist {
            running = original.appoint();
        }
        original.run(&mut running, INTERVAL_MS + RIVAL_WAIT_MS);
        let rival = Rival { last_own: 2, seen: clone.newest_cut() };
        assert_eq!(rivals(&original), [rival]);
        for moment in [Moment::Latest, Moment::Time(clone.now.wall)] {
            let refusal = choose(&original, moment).unwrap_err();
            assert!(matches!(&refusal, ArchiveError::Conflict(why) if why.contains(&rival.pin_name())), "{refusal}");
        }
        assert!(original.restored(Moment::Pin(rival.pin_name())) == original.records());
        let warns = |warnings: Vec<String>| warnings.iter().any(|warning| warning.contains(&rival.pin_name()));
        assert!(warns(choose(&original, Moment::Cut(rival.seen)).unwrap().warnings));
        assert!(warns(block_on(original.archive.summary()).unwrap().warnings));

        // The clone is told and goes on, as the side that a real failover has chosen must.
        clone.run(&mut of_clone, RIVALS_LIST_MS + INTERVAL_MS);
        let problems = of_clone.archivist.report(clone.now).problems;
        assert!(problems.iter().any(|it| it.kind == DISPUTED && it.message.contains("erased")), "{problems:?}");
        assert!(clone.newest_cut() > rival.seen);
        let mut next = original.appoint();
        original.run(&mut next, RIVAL_WAIT_MS);
        assert_eq!(rivals(&original), [rival], "one pin is enough");

        block_on(clone.archive.unpin(&rival.pin_name())).unwrap();
        clone.run(&mut of_clone, RIVALS_LIST_MS + INTERVAL_MS);
        assert!(!clone.problems(&of_clone).contains(&DISPUTED.to_owned()));
        assert!(clone.restored(Moment::Latest) == clone.records());
    }
}

#[test]
fn a_take_over_ends_the_dispute_for_its_own_cuts_but_not_for_those_in_between() {
    let (mut original, _, clone, _) = overtaken();
    original.now.mono += INTERVAL_MS;
    original.now.wall = original.now.mono;
    let mut running = original.begin_term(true);
    original.run(&mut running, INTERVAL_MS);
    assert_eq!(original.problems(&running), [SUPERSEDED]);
    assert!(original.restored(Moment::Latest) == original.records());
    assert!(matches!(choose(&original, Moment::Time(clone.now.wall)), Err(ArchiveError::Conflict(_))));
}

#[test]
fn a_take_over_disputes_the_cuts_of_a_clone_whose_newest_one_is_damaged() {
    for has_lost_own_cuts in [false, true] {
        let (mut original, _, clone, _) = overtaken();
        let seen = clone.newest_cut();
        for cut in if has_lost_own_cuts { vec![1, 2, seen] } else { vec![seen] } {
            damage(&original, cut);
        }
        original.now.mono += INTERVAL_MS;
        original.now.wall = original.now.mono;
        let mut running = original.begin_term(true);
        original.run(&mut running, INTERVAL_MS);
        let rival = Rival { last_own: if has_lost_own_cuts { 0 } else { 2 }, seen };
        assert_eq!(rivals(&original), [rival]);
        assert!(rival.disputes(&block_on(original.archive.read_cut(seen - 1)).unwrap().cut));
        assert!(original.restored(Moment::Latest) == original.records());
    }
}

#[test]
fn a_take_over_from_a_damaged_cut_of_the_same_cluster_disputes_nothing() {
    let mut world = World::new(1, SMALL);
    let mut running = world.appoint();
    world.round(&mut running);
    damage(&world, world.newest_cut());
    let mut running = world.begin_term(true);
    world.run(&mut running, INTERVAL_MS + RIVAL_WAIT_MS);
    assert_eq!(rivals(&world), []);
}

#[test]
fn a_cluster_whose_logs_lack_records_keeps_the_cut_that_has_them() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 40);
    world.appoint();
    let before = world.records();
    world.log(0).epochs.truncate(30);
    let mut running = world.appoint();
    world.run(&mut running, RIVAL_WAIT_MS);
    assert!(matches!(choose(&world, Moment::Latest), Err(ArchiveError::Conflict(_))));
    assert!(world.restored(Moment::Pin("rival-0-1".to_owned())) == before);
}

#[test]
fn the_pin_of_an_earlier_dispute_does_not_stand_in_for_the_cut_with_the_lacking_records() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 40);
    let mut running = world.appoint();
    let earlier = Rival { last_own: 0, seen: 1 };
    block_on(world.archive.pin(&Pin { name: earlier.pin_name(), cut: 1, lasts_ms: 0, hash: None })).unwrap();
    world.produce(0, 10);
    world.round(&mut running);
    let (before, later) = (world.records(), Rival { last_own: 0, seen: world.newest_cut() });
    world.log(0).epochs.truncate(45);
    for _ in 0..2 {
        let mut running = world.appoint();
        world.run(&mut running, RIVAL_WAIT_MS);
        assert_eq!(rivals(&world), [earlier, later]);
    }
    assert!(world.restored(Moment::Pin(later.pin_name())) == before);
}

#[test]
fn a_pin_whose_witness_has_failed_gets_it_from_the_next_attempt() {
    for has_new_archivist in [false, true] {
        let (mut original, mut running, mut clone, mut of_clone) = overtaken();
        let (rival, pin) = pin_without_witness(&mut original, &mut running);
        if has_new_archivist {
            // It sees a later cut, so its own pin would have another name.
            clone.round(&mut of_clone);
            running = original.appoint();
        }
        original.run(&mut running, INTERVAL_MS + RIVAL_WAIT_MS);
        assert_eq!(original.problems(&running), [HALTED]);
        original.store.remove(&pin);
        assert_eq!(rivals(&original), [rival]);
        assert!(matches!(choose(&original, Moment::Latest), Err(ArchiveError::Conflict(_))));
    }
}

#[test]
fn a_pin_that_has_lost_the_race_with_an_expiry_is_followed_by_one_that_keeps_a_cut() {
    let (mut original, mut running, mut clone, mut of_clone) = overtaken();
    let (refused, pin) = pin_without_witness(&mut original, &mut running);
    // The pin reaches the store only after the expiry has looked for it.
    let bytes = original.store.get(&pin).unwrap();
    original.store.remove(&pin);
    for _ in 0..30 {
        clone.store.set_time(clone.now.wall);
        clone.round(&mut of_clone);
    }
    let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
    assert!(block_on(clone.archive.expire(&expiry, &|_| {})).unwrap().floor > refused.last_own);
    original.store.put(&pin, bytes);

    original.run(&mut running, RIVAL_WAIT_MS);
    let second = Rival { last_own: 0, ..refused };
    assert_eq!(rivals(&original), [second, refused]);
    assert!(has_witness(&original, second) && !has_witness(&original, refused));
    assert!(original.restored(Moment::Pin(second.pin_name())) == clone.records());
    assert_eq!(original.problems(&running), [HALTED]);
}

#[test]
fn a_damaged_pin_is_followed_by_another_unless_it_has_a_witness() {
    for is_witnessed in [false, true] {
        let (mut original, mut running, _, _) = overtaken();
        let (first, pin) = pin_without_witness(&mut original, &mut running);
        if is_witnessed {
            original.run(&mut running, RIVAL_WAIT_MS);
        }
        damage_object(&original, &pin);
        let expected = if is_witnessed { vec![first] } else { vec![Rival { last_own: 0, ..first }, first] };
        for _ in 0..2 {
            let mut running = original.appoint();
            original.run(&mut running, INTERVAL_MS + RIVAL_WAIT_MS);
            assert_eq!(rivals(&original), expected);
            assert_eq!(original.problems(&running), [HALTED]);
        }
        assert!(has_witness(&original, expected[0]));
        assert!(original.restored(Moment::Pin(expected[0].pin_name())) == original.records());
    }
}

#[test]
fn a_spoiled_pin_that_has_the_only_name_is_reported_until_it_is_removed() {
    let mut world = World::new(1, SMALL);
    world.produce(0, 40);
    world.appoint();
    let before = world.records();
    world.log(0).epochs.truncate(30);
    let mut running = world.appoint();
    let (rival, pin) = pin_without_witness(&mut world, &mut running);
    damage_object(&world, &pin);
    world.run(&mut running, RIVAL_WAIT_MS);
    let problems = running.archivist.report(world.now).problems;
    let flaw = format!("pin {} keeps no cut", rival.pin_name());
    assert!(problems.iter().any(|it| it.kind == DISPUTED && it.message.contains(&flaw)), "{problems:?}");

    block_on(world.archive.unpin(&rival.pin_name())).unwrap();
    world.run(&mut running, RIVAL_WAIT_MS);
    assert_eq!(world.problems(&running), [HALTED]);
    assert!(has_witness(&world, rival) && world.restored(Moment::Pin(rival.pin_name())) == before);
}

#[test]
fn an_archivist_without_a_lease_does_not_take_its_successor_for_a_rival() {
    let mut world = World::new(1, SMALL);
    let mut replaced = world.appoint();
    let mut successor = world.appoint();
    world.round(&mut successor);
    world.run_until(&mut replaced, INTERVAL_MS, |_| false);
    assert!(world.halted(&replaced).contains("another cluster"));
    world.now.has_lease = false;
    world.run_until(&mut replaced, 3 * RIVAL_WAIT_MS, |_| false);
    assert_eq!(rivals(&world), []);
}

#[test]
fn a_take_over_that_was_replaced_does_not_take_its_successor_for_a_rival() {
    let mut world = World::new(1, SMALL);
    let mut replaced = world.begin_term(true);
    world.appoint();
    world.run_until(&mut replaced, INTERVAL_MS, |_| false);
    world.now.has_lease = false;
    world.run_until(&mut replaced, 3 * RIVAL_WAIT_MS, |_| false);
    assert_eq!(rivals(&world), []);
}
