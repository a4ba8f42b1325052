//! One chain of cuts, whatever happens to archivists and to the store.

use archive::store::StoreError;
use archive::testing::{Fault, Op, block_on};
use archive::{Moment, Topics, Wanted};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, LinkId};
use protocol::limits::RECOVERY_GAP;
use protocol::metadata::backup::Tenure;
use protocol::metadata::links::{Link, Patterns, Rewind, RewindTo, Terms};
use protocol::metadata::record::{
    Assignment, ConfigResource, EpochsRaised, Fact, LeaderChange, LinkRemoved, PartitionChange, PartitionsChanged,
    PartitionsCreated, PartitionsRewound, RaisedEpoch, RewoundPartition, TopicCreated, TopicDeleted, TopicLinked,
    TopicPurged,
};
use protocol::metadata::recovery::next_incarnation;
use protocol::rpc::pb::archivist::v1::broker_request::Request;

use super::world::{INTERVAL_MS, Running, SMALL, World, at};
use crate::limits::{FIRST_CUT_MS, RECOVERY_LOOKS_MAX, RECOVERY_QUIET_MS, SUPERSEDED_MS};
use crate::{Done, Job, StoreJob, Tuning};

const NONE: [&str; 0] = [];

fn is_write(job: &Job) -> bool {
    matches!(job, Job::Store { job: StoreJob::Write(_), .. })
}

fn away() -> StoreError {
    StoreError::Unreachable("no answer".to_owned())
}

/// Two partitions with some records, all of them backed up.
fn begun() -> (World, Running) {
    let mut world = World::new(2, SMALL);
    world.produce(0, 40);
    world.produce(1, 3);
    let running = world.appoint();
    world.assert_backed_up();
    (world, running)
}

#[test]
fn quiet_partitions_take_one_object_for_each_broker_and_round_and_nothing_is_listed() {
    let mut world = World::new(600, Tuning::default());
    let mut running = world.appoint();
    let calls = |world: &World| [Op::Create, Op::List].map(|op| world.store.calls(op));
    let [creates, lists] = calls(&world);
    for _ in 0..3 {
        (0..600).for_each(|partition| world.produce(partition, 1));
        world.round(&mut running);
        assert_eq!(running.archivist.report(world.now).rpo_ms, Some(0));
    }
    assert_eq!(calls(&world), [creates + 3 * 3, lists]);
    world.round(&mut running);
    assert_eq!(calls(&world), [creates + 3 * 3 + 1, lists], "an idle round writes only its cut");
    world.assert_backed_up();
}

#[test]
fn after_an_hour_without_the_store_the_backup_catches_up_and_nothing_was_given_up_meanwhile() {
    let (mut world, mut running) = begun();
    world.store.set_faults(|_, _| Some(Fault::Before(away())));
    world.produce(0, 100);
    world.run(&mut running, 2 * INTERVAL_MS);
    assert_eq!(world.problems(&running), NONE, "a short outage is no news");
    world.produce(0, 400);
    world.run(&mut running, 3_600_000);
    assert_eq!(world.problems(&running), ["backup-store", "backup-behind"]);
    let report = running.archivist.report(world.now);
    assert!(report.rpo_ms > Some(3_600_000) && report.problems[1].is_critical, "{report:?}");
    assert!(world.keeps.iter().all(|(_, stored)| *stored <= 40), "{:?}", world.keeps);

    world.store.set_faults(|_, _| None);
    world.round(&mut running);
    assert_eq!(world.problems(&running), NONE);
    assert!(world.keeps.iter().any(|(_, stored)| *stored == 540));
    world.assert_backed_up();
}

#[test]
fn a_cut_whose_answer_was_lost_is_not_written_twice() {
    let (mut world, mut running) = begun();
    world.produce(1, 2);
    world.run_until(&mut running, INTERVAL_MS, is_write);
    world.store.set_faults(|op, _| match op {
        Op::Describe => None,
        Op::Create => Some(Fault::After(away())),
        _ => Some(Fault::Before(away())),
    });
    world.run(&mut running, 1_000);
    world.store.set_faults(|_, _| None);
    let lists = world.store.calls(Op::List);
    world.run(&mut running, 1_000);
    assert_eq!(world.store.calls(Op::List), lists, "it has recognized its own cut, and loaded nothing");
    assert_eq!(running.archivist.describe(false, world.now).complete.map(|cut| cut.number), Some(2));
    world.assert_backed_up();
}

#[test]
fn a_frozen_archivist_that_wakes_causes_no_gap_and_no_second_chain() {
    for wakes_first in [false, true] {
        let (mut world, mut frozen) = begun();
        world.produce(0, 20);
        world.run_until(&mut frozen, INTERVAL_MS, is_write);
        world.produce(0, 20);
        let mut successor = world.begin_term(false);
        world.run_until(&mut successor, 0, is_write);
        if wakes_first {
            world.run_until(&mut frozen, 0, |_| false);
        }
        world.round(&mut successor);
        world.run_until(&mut frozen, INTERVAL_MS, |_| false);
        assert!(world.halted(&frozen).contains("another cluster"), "it has not heard of its successor");
        world.produce(1, 5);
        world.round(&mut successor);
        assert_eq!(world.problems(&successor), NONE);
        world.assert_backed_up();
    }
}

#[test]
fn an_archivist_without_a_lease_writes_nothing() {
    let (mut world, mut running) = begun();
    world.now.has_lease = false;
    world.run(&mut running, 3 * INTERVAL_MS);
    assert_eq!(world.newest_cut(), 1);
    world.now.has_lease = true;
    world.run(&mut running, 1_000);
    assert_eq!(world.newest_cut(), 2);
}

#[test]
fn a_clone_stops_and_says_why_and_a_take_over_uploads_its_own_records() {
    let (mut original, _) = begun();
    let mut clone = World { next_term_id: 200, ..original.clone() };
    original.produce(0, 5);
    let mut running = original.appoint();
    clone.produce(0, 9);
    let stopped = clone.appoint();
    assert!(clone.halted(&stopped).contains("cut 2 was written by another cluster"));
    original.assert_backed_up();

    let mut taking_over = clone.begin_term(true);
    clone.run(&mut taking_over, 0);
    assert_eq!((clone.problems(&taking_over), clone.copy(1).generation), (vec![crate::SUPERSEDED.to_owned()], 3));
    clone.assert_backed_up();
    original.round(&mut running);
    assert!(original.halted(&running).contains("cut 3 was written by another cluster"));
    assert!(original.restored(Moment::Cut(2)) == original.records());
}

#[test]
fn a_clone_whose_controllers_were_recovered_halts_without_a_cut_while_the_original_writes_them() {
    let (mut original, mut running) = begun();
    let mut clone = World { next_term_id: 200, ..original.clone() };
    clone.image.cluster.incarnation = next_incarnation(1, 7);
    let mut recovered = clone.appoint();
    for _ in 0..u64::from(RECOVERY_LOOKS_MAX) * (1 + RECOVERY_QUIET_MS / INTERVAL_MS) {
        assert_eq!(recovered.archivist.report(clone.now).rpo_ms, None);
        original.produce(0, 5);
        clone.produce(0, 5);
        original.round(&mut running);
        clone.round(&mut recovered);
    }
    assert!(clone.halted(&recovered).contains("another cluster has kept writing cuts"));
    assert_eq!(original.problems(&running), NONE);
    clone.run(&mut recovered, 600_000);
    original.assert_backed_up();

    // The original is shut down, and the operator starts the backup again.
    let last = original.newest_cut();
    let mut again = clone.appoint();
    clone.run(&mut again, RECOVERY_QUIET_MS);
    assert!(clone.newest_cut() > last);
    clone.assert_backed_up();
}

#[test]
fn the_side_that_a_failover_has_chosen_goes_on_at_once_and_the_one_that_it_has_given_up_halts() {
    let (mut given_up, mut running) = begun();
    let mut chosen = World { next_term_id: 200, ..given_up.clone() };
    chosen.image.cluster.incarnation = 1_500_000_000;
    assert!(chosen.image.cluster.began_with_failover());
    chosen.produce(0, 5);
    let successor = chosen.appoint();
    assert_eq!((chosen.newest_cut(), chosen.problems(&successor).len()), (2, 0));
    given_up.round(&mut running);
    assert!(given_up.halted(&running).contains("was written by another cluster"));
    chosen.assert_backed_up();
}

#[test]
fn a_recovered_cluster_goes_on_after_a_late_cut_of_its_former_archivist_whatever_that_ones_clock_shows() {
    let (mut world, _) = begun();
    let mut former = world.clone();
    former.now.wall = 1 << 40;
    let mut frozen = former.begin_term(false);
    former.run_until(&mut frozen, 0, is_write);
    (world.next_term_id, world.image.cluster.incarnation) = (200, next_incarnation(1, 7));
    let mut running = world.appoint();
    former.run_until(&mut frozen, 0, |_| false);
    world.produce(0, 5);
    world.run(&mut running, INTERVAL_MS + RECOVERY_QUIET_MS);
    assert_eq!(world.newest_cut(), 2);
    world.run(&mut running, INTERVAL_MS + RECOVERY_QUIET_MS);
    assert_eq!((world.newest_cut(), world.problems(&running).len()), (3, 0));
    world.assert_backed_up();
}

#[test]
fn a_recovered_cluster_with_a_long_interval_says_why_it_has_no_cut_and_no_rpo() {
    let (mut world, _) = begun();
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "600000");
    world.image.cluster.incarnation = next_incarnation(1, 7);
    let mut running = world.appoint();
    world.run(&mut running, FIRST_CUT_MS);
    assert_eq!(world.problems(&running), ["backup-behind"]);
    let report = running.archivist.report(world.now);
    assert_eq!(report.rpo_ms, None);
    assert!(report.problems[0].message.contains("waits another 590 s"), "{report:?}");
    world.run(&mut running, 590_000);
    assert_eq!((world.newest_cut(), world.problems(&running).len()), (2, 0));
}

#[test]
fn every_archivist_names_the_cut_with_the_records_that_a_recovery_has_lost_for_a_week() {
    for is_topic_lost in [false, true] {
        let (mut world, _) = begun();
        let before = world.records();
        if is_topic_lost {
            world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
            world.fold(Fact::TopicPurged(TopicPurged { topic: at(0).topic }));
            world.logs.0.clear();
        } else {
            // The leader epoch jumps as it does in a recovery.
            (0..RECOVERY_GAP).for_each(|_| world.elect(0, false));
            world.log(0).epochs.truncate(30);
        }
        let mut running = world.recover();
        for _ in 0..2 {
            assert_eq!(world.problems(&running), ["backup-superseded"]);
            assert!(running.archivist.report(world.now).problems[0].message.starts_with("cut 1 has records"));
            running = world.appoint();
        }
        assert!(world.restored(Moment::Cut(1)) == before);
        world.now.mono += SUPERSEDED_MS;
        world.round(&mut running);
        assert!(world.problems(&running).iter().all(|kind| kind != "backup-superseded"));
    }
}

#[test]
fn a_restore_of_a_cut_from_an_old_clone_names_the_last_cut_of_the_original() {
    for (incarnation, is_old) in [(next_incarnation(1, 7), true), (1_500_000_000, true), (1_500_000_000, false)] {
        let (mut original, mut running) = begun();
        let mut clone = World { next_term_id: 200, ..original.clone() };
        original.produce(0, if is_old { 5 } else { 0 });
        original.round(&mut running);
        clone.image.cluster.incarnation = incarnation;
        (0..RECOVERY_GAP).for_each(|_| clone.elect(0, false));
        let mut running = clone.appoint();
        clone.run(&mut running, 2 * INTERVAL_MS + RECOVERY_QUIET_MS);
        clone.assert_backed_up();

        let warnings = |moment: Moment| {
            let wanted = Wanted { moment, topics: Topics::All, groups: true, inexact: false };
            block_on(clone.archive.choose(&wanted)).unwrap().warnings
        };
        let latest = warnings(Moment::Latest);
        let lacks =
            if is_old { "lacks records that cut 2 has" } else { "may lack offsets and settings that cut 2 has" };
        assert!(matches!(&latest[..], [warning] if warning.contains(lacks)), "{latest:?}");
        assert_eq!(block_on(clone.archive.summary()).unwrap().warnings, latest);
        assert_eq!(warnings(Moment::Cut(2)), NONE);
    }
}

#[test]
fn a_log_that_has_gone_back_for_no_reason_halts_the_backup_before_it_writes() {
    let (mut world, _) = begun();
    world.log(0).epochs.truncate(30);
    let running = world.appoint();
    assert!(world.halted(&running).contains("partition 0 of orders lacks records"));
    assert_eq!(world.newest_cut(), 1);
}

#[test]
fn a_topic_that_is_purged_and_created_again_with_its_id_between_two_cuts_is_uploaded_anew() {
    for has_new_archivist in [false, true] {
        let (mut world, mut running) = begun();
        world.elect(0, false);
        world.round(&mut running);
        world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
        world.fold(Fact::TopicPurged(TopicPurged { topic: at(0).topic }));
        world.create_topic(2, world.now.wall + 1);
        world.produce(0, 7);
        if has_new_archivist {
            running = world.begin_term(false);
        }
        world.round(&mut running);
        assert_eq!(world.problems(&running), NONE);
        world.assert_backed_up();
    }
}

#[test]
fn after_an_unclean_election_earlier_cuts_keep_the_lost_records_and_later_ones_have_the_new() {
    let (mut world, mut running) = begun();
    let before = world.records();
    world.elect(0, true);
    world.log(0).epochs.truncate(30);
    // The log ends where it did, with other records.
    world.produce(0, 10);
    world.round(&mut running);
    assert_eq!(world.problems(&running), NONE);
    world.assert_backed_up();
    assert!(world.restored(Moment::Cut(1)) == before && before != world.records());
}

#[test]
fn a_store_that_was_emptied_is_noticed_and_gets_no_further_cuts() {
    let (mut world, mut running) = begun();
    world.store.names().iter().for_each(|name| world.store.remove(name));
    world.run(&mut running, 3 * INTERVAL_MS);
    assert!(world.halted(&running).contains("no longer has history"));
    let objects = world.store.names();
    world.run(&mut running, 3 * INTERVAL_MS);
    assert_eq!(world.store.names(), objects);
}

#[test]
fn a_damaged_history_is_loaded_ever_less_often_and_goes_on_after_its_repair() {
    let (mut world, _) = begun();
    let name = world.store.names().into_iter().find(|name| name.contains("/catalogs/")).unwrap();
    let (catalog, lists) = (world.store.get(&name).unwrap(), world.store.calls(Op::List));
    world.store.remove(&name);
    world.store.remove(&format!("{}_0_0", name.replace("/catalogs/", "/stand-ins/")));
    let mut running = world.appoint();
    world.run(&mut running, 1);
    assert_eq!(world.problems(&running), ["backup-store"], "one bad answer is no reason to upload everything anew");
    world.run(&mut running, 600_000);
    assert!(world.halted(&running).contains(&name));
    assert!(world.store.calls(Op::List) - lists < 200);
    world.store.put(&name, catalog);
    world.run(&mut running, 30_000);
    assert_eq!(world.problems(&running), NONE);
}

#[test]
fn a_store_that_comes_back_in_an_older_state_gets_the_lost_records_again() {
    let (mut world, mut running) = begun();
    let snapshot = world.store.names();
    world.produce(0, 20);
    world.run(&mut running, 2 * INTERVAL_MS);
    world.store.set_faults(|op, _| (op == Op::Create).then(|| Fault::Before(away())));
    world.round(&mut running);
    world.store.names().iter().filter(|name| !snapshot.contains(name)).for_each(|name| world.store.remove(name));
    world.store.set_faults(|_, _| None);
    world.round(&mut running);
    assert_eq!((world.newest_cut(), world.problems(&running).len()), (2, 0));
    world.assert_backed_up();
}

#[test]
fn no_later_archivist_states_an_rpo_by_a_cut_from_before_a_take_over() {
    let (mut world, mut running) = begun();
    world.round(&mut running);
    let set_leader = |world: &mut World, leader| {
        let changes = vec![PartitionChange { leader, ..Default::default() }];
        world.fold(Fact::PartitionsChanged(PartitionsChanged { topic: at(0).topic, changes }));
        world.log(0).leader_epoch = world.image.topics.partition(at(0)).unwrap().leader_epoch.0;
    };
    set_leader(&mut world, LeaderChange::Nobody);
    for takes_over in [true, false, false] {
        running = world.begin_term(takes_over);
        world.run(&mut running, 0);
        assert_eq!(running.archivist.report(world.now).rpo_ms, None);
    }
    assert_eq!(world.newest_cut(), 5);
    set_leader(&mut world, LeaderChange::Broker(BrokerId(1)));
    world.round(&mut running);
    assert!(running.archivist.report(world.now).rpo_ms.is_some());
}

#[test]
fn a_cut_from_the_future_gives_no_rpo() {
    let (mut world, _) = begun();
    (world.now.mono, world.now.wall) = (86_401_000, 1);
    let mut running = world.begin_term(false);
    world.run_until(&mut running, 0, |job| matches!(job, Job::AskBroker { .. }));
    assert_eq!(running.archivist.report(world.now).rpo_ms, None);
}

#[test]
fn a_backup_that_is_started_again_has_time_for_a_cut_before_its_old_one_is_reported() {
    let (mut world, _) = begun();
    (world.now.mono, world.now.wall) = (86_401_000, 86_401_000);
    let mut running = world.begin_term(false);
    world.run_until(&mut running, 0, |job| matches!(job, Job::AskBroker { .. }));
    assert_eq!((running.archivist.report(world.now).rpo_ms, world.problems(&running).len()), (Some(86_400_000), 0));
    world.now.mono += 60_000;
    assert_eq!(world.problems(&running), ["backup-behind"]);
}

#[test]
fn a_log_with_other_records_under_the_same_epochs_does_not_continue_the_copy() {
    for is_explained in [false, true] {
        let (mut world, mut running) = begun();
        world.log(0).others = 35..50;
        world.produce(0, 10);
        world.elect(0, is_explained);
        world.round(&mut running);
        if is_explained {
            world.assert_backed_up();
        } else {
            assert!(world.halted(&running).contains("partition 0 of orders lacks records"));
        }
    }
}

#[test]
fn epochs_that_a_link_has_raised_explain_no_loss_but_a_recovery_before_them_does() {
    for is_recovered in [false, true] {
        let (mut world, mut running) = begun();
        let (id, topic) = (LinkId(uuid::Uuid::from_u128(3)), at(0).topic);
        let terms = Terms { topics: Patterns(vec!["*".to_owned()]), ..Terms::default() };
        world.fold(Fact::LinkSet(Link { id, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() }));
        world.fold(Fact::TopicLinked(TopicLinked { topic, link: Some(id) }));
        let partitions = vec![RaisedEpoch { partition: 0, own_from: LeaderEpoch(1 << 20) }];
        world.fold(Fact::EpochsRaised(EpochsRaised { topic, partitions }));
        world.fold(Fact::LinkRemoved(LinkRemoved { link: id }));
        world.log(0).others = 35..50;
        world.produce(0, 10);
        world.log(0).leader_epoch = world.image.topics.partition(at(0)).unwrap().leader_epoch.0;
        if is_recovered {
            running = world.recover();
            world.round(&mut running);
            world.assert_backed_up();
        } else {
            world.round(&mut running);
            assert!(world.halted(&running).contains("partition 0 of orders lacks records"));
        }
    }
}

#[test]
fn records_that_a_resync_has_replaced_are_uploaded_again_although_the_log_ends_as_before() {
    let (mut world, mut running) = begun();
    let (id, topic) = (LinkId(uuid::Uuid::from_u128(3)), at(0).topic);
    let terms = Terms { topics: Patterns(vec!["*".to_owned()]), ..Terms::default() };
    world.fold(Fact::LinkSet(Link { id, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() }));
    world.fold(Fact::TopicLinked(TopicLinked { topic, link: Some(id) }));
    let partitions = vec![RewoundPartition { partition: 0, rewind: Rewind { number: 1, to: RewindTo::End(10) } }];
    world.fold(Fact::PartitionsRewound(PartitionsRewound { topic, partitions }));
    world.fold(Fact::LinkRemoved(LinkRemoved { link: id }));
    let log = world.log(0);
    (log.others, log.rewinds, log.leader_epoch) = (10..20, 1, 1);
    world.round(&mut running);
    world.assert_backed_up();
}

#[test]
fn a_time_finds_its_cut_around_wrong_clocks_and_is_refused_if_it_came_twice() {
    const DAY_MS: u64 = 86_400_000;
    let mut world = World::new(1, SMALL);
    // Cut 3 is a day behind, cuts 5 to 7 are a day ahead, and the clock is set back a little before cut 11.
    for seconds in [10, 20, -86_000, 40, 90_000, 90_010, 90_020, 7_080, 7_090, 7_100, 7_085, 7_095, 7_105] {
        world.now.wall = DAY_MS.saturating_add_signed(seconds * 1_000);
        world.appoint();
    }
    let cut_at = |seconds: u64| {
        let moment = Moment::Time(DAY_MS + seconds * 1_000);
        let chosen =
            block_on(world.archive.choose(&Wanted { moment, topics: Topics::All, groups: true, inexact: false }));
        chosen.map(|chosen| chosen.state.head().number)
    };
    assert_eq!([15, 25, 45, 7_082, 7_110].map(cut_at), [1, 2, 4, 8, 13].map(Ok));
    assert!(cut_at(7_092).unwrap_err().to_string().contains("both cut 9 and cut 11"));
}

#[test]
fn neither_late_uploads_nor_a_pin_wait_for_a_long_interval() {
    let mut world = World::new(1, SMALL);
    world.configure(ConfigResource::Cluster, "backup.interval.ms", "600000");
    world.produce(0, 5);
    let mut running = world.begin_term(false);
    world.run_until(
        &mut running,
        0,
        |job| matches!(job, Job::AskBroker { request, .. } if matches!(request.request, Some(Request::Upload(_)))),
    );
    let upload = running.jobs.pop_front().unwrap();
    world.run(&mut running, 4 * INTERVAL_MS);
    assert_eq!((world.newest_cut(), running.archivist.report(world.now).rpo_ms), (1, None));
    running.jobs.push_back(upload);
    world.run(&mut running, 4 * INTERVAL_MS);
    assert_eq!(world.newest_cut(), 2);
    world.assert_backed_up();
    running.archivist.hurry();
    world.run(&mut running, 4 * INTERVAL_MS);
    assert_eq!(world.newest_cut(), 3);
}

#[test]
fn a_topic_that_is_created_again_is_uploaded_anew_even_if_its_epochs_and_its_last_batch_agree() {
    let (mut world, mut running) = begun();
    world.fold(Fact::TopicDeleted(TopicDeleted { topic: at(0).topic, at_ms: 1 }));
    world.fold(Fact::TopicPurged(TopicPurged { topic: at(0).topic }));
    world.create_topic(2, world.now.wall + 1);
    world.produce(0, 50);
    world.log(0).others = 10..20;
    world.round(&mut running);
    world.assert_backed_up();
}

#[test]
fn a_clone_that_has_used_the_same_epochs_halts_although_its_last_batch_agrees_and_the_original_goes_on() {
    let restart = |world: &mut World, id| world.fold(Fact::TenureBegan(Tenure { id, after: world.image.batch_no }));
    let (mut original, mut running) = begun();
    restart(&mut original, 1);
    let mut clone = World { next_term_id: 200, ..original.clone() };
    restart(&mut clone, 2);
    clone.log(0).others = 40..45;
    for world in [&mut original, &mut clone] {
        world.elect(0, false);
        world.produce(0, 10);
    }
    original.round(&mut running);
    for id in [3, 4] {
        let stopped = clone.appoint();
        assert!(clone.halted(&stopped).contains("cut 2 was written by another cluster"));
        restart(&mut clone, id);
    }
    restart(&mut original, 5);
    let running = original.appoint();
    assert_eq!((original.problems(&running).len(), original.newest_cut()), (0, 3));
}

#[test]
fn an_archivist_that_was_copied_with_its_memory_does_not_continue_the_cuts_of_its_twin() {
    let (mut world, mut running) = begun();
    let term = *world.image.backup.term().unwrap();
    let archivist = crate::Archivist::new(term, world.image.clone(), SMALL, 1, world.now);
    world.run(&mut Running { archivist, jobs: Default::default() }, 0);
    world.round(&mut running);
    assert!(world.halted(&running).contains("cut 2 was written by another cluster"));
}

/// `orders` has had records that cannot be uploaded for 20 rounds. Topic 2 is `quiet`, and is backed up.
fn held_up() -> (World, Running) {
    let (mut world, mut running) = begun();
    let (topic, name) = (archive::testing::partition(2, 0).topic, "quiet".to_owned());
    world.fold(Fact::TopicCreated(TopicCreated { topic, name, replication_factor: 1, created_ms: 0 }));
    let (replicas, leader) = (vec![BrokerId(1)], Some(BrokerId(1)));
    let assignments = vec![Assignment { leader, isr: replicas.clone(), replicas, ..Assignment::default() }];
    world.fold(Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments }));
    world.logs.0.entry(archive::testing::partition(2, 0)).or_default();
    world.produce(0, 10);
    world.log(0).damaged_below = 50;
    world.run(&mut running, 20 * INTERVAL_MS);
    (world, running)
}

#[test]
fn there_is_no_rpo_of_all_else_once_a_seal_has_met_damage() {
    let (mut world, mut running) = held_up();
    world.logs.0.get_mut(&archive::testing::partition(2, 0)).unwrap().epochs.push(0);
    world.configure(ConfigResource::Cluster, "backup.seal.ms", &(4 * INTERVAL_MS).to_string());
    running.archivist.set_image(world.image.clone());
    world.run_until(
        &mut running,
        20 * INTERVAL_MS,
        |job| matches!(job, Job::AskBroker { request, .. } if matches!(request.request, Some(Request::Seal(_)))),
    );
    assert!(running.archivist.describe(false, world.now).partial.is_some());
    let Some(Job::AskBroker { id, .. }) = running.jobs.pop_front() else { panic!("a seal is due") };
    let damage = ApiError::new(ErrorCode::BackupDamaged, "an index is damaged");
    running.jobs.extend(running.archivist.done(Done::Broker(id, Err(damage)), world.now));
    let described = running.archivist.describe(false, world.now);
    assert_eq!((described.rpo_ms, described.partial), (None, None));
}

#[test]
fn a_topic_that_holds_up_the_backup_is_named_with_the_rpo_of_all_else() {
    let (mut world, mut running) = held_up();
    let described = running.archivist.describe(false, world.now);
    let partial = described.partial.unwrap();
    assert_eq!((described.rpo_ms, partial.rpo_ms), (Some(20 * INTERVAL_MS), INTERVAL_MS));
    assert!(described.problems[0].message.ends_with("the RPO is 5 s"), "{:?}", described.problems);
    let (moment, topics) =
        (Moment::Cut(partial.cut.unwrap().number), Topics::Except(partial.except_topics.into_iter().collect()));
    block_on(world.archive.choose(&Wanted { moment, topics, groups: true, inexact: false })).unwrap();
    world.log(0).damaged_below = 0;
    world.round(&mut running);
    assert_eq!(running.archivist.describe(false, world.now).partial, None);
}

#[test]
fn a_take_over_after_a_damaged_cut_is_no_fork_when_that_cut_is_put_back() {
    let (mut world, _) = begun();
    let name = world.store.names().into_iter().find(|name| name.contains("/cuts/")).unwrap();
    let intact = world.store.get(&name).unwrap();
    world.store.put(&name, intact.slice(1..));
    let mut running = world.begin_term(true);
    world.run(&mut running, 0);
    world.store.put(&name, intact);
    assert_eq!(world.newest_cut(), 2);
    world.assert_backed_up();
}

#[test]
fn cuts_are_mapped_and_a_lost_map_is_written_again() {
    let mut world = World::new(1, Tuning { map_cuts: 8, ..SMALL });
    world.produce(0, 3);
    let mut running = world.appoint();
    let maps = |world: &World| Vec::from_iter(world.store.names().into_iter().filter(|name| name.contains("/maps/")));
    world.run(&mut running, 17 * INTERVAL_MS);
    assert_eq!(maps(&world).len(), 2);
    world.store.remove(&maps(&world)[1]);
    let mut running = world.appoint();
    world.run(&mut running, 3 * INTERVAL_MS);
    assert_eq!(maps(&world).len(), 2);
    world.assert_backed_up();
}
