//! Committed offsets.

use crate::consumer::Member;
use crate::support::*;
use crate::transactions::{self, marker};
use groups::{Request, limits};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::metadata::time::{Gap, Gaps};
use uuid::Uuid;

const DAY_MS: u64 = 24 * 3_600_000;

#[test]
fn an_offset_comes_back_with_all_that_was_committed_also_after_a_failover() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 2, 500)), 0);
    world.fail_over();
    let committed = world.committed(2);
    assert_eq!((committed.committed_offset, committed.committed_leader_epoch), (500, 5));
    assert_eq!(committed.metadata.as_deref(), Some("note"));
}

#[test]
fn the_progress_of_a_group_has_its_members_and_the_offsets_of_topics_that_exist() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 2, 500)), 0);
    world.classic_members(2);
    let progress: Vec<groups::Progress> = world.ask(0, Request::Progress);
    assert_eq!((progress.len(), progress[0].members), (1, 2));
    assert_eq!(progress[0].offsets, [(world.topics.id("events"), vec![(2, 500)])]);
    world.topics.delete("events");
    let progress: Vec<groups::Progress> = world.ask(0, Request::Progress);
    assert_eq!(progress[0].offsets, []);
}

#[test]
fn what_was_never_committed_is_no_error() {
    let mut world = World::new();
    let committed = world.committed(2);
    assert_eq!((committed.committed_offset, committed.committed_leader_epoch, committed.error_code), (-1, -1, 0));
    assert_eq!(committed.metadata.as_deref(), Some(""));
    let all = OffsetFetchRequestGroup { group_id: "none".to_owned(), topics: None, ..Default::default() };
    let response: OffsetFetchResponseGroup = world.ask(8, Request::FetchOffsets(all, false));
    assert_eq!((response.error_code, response.topics.len()), (0, 0));
}

#[test]
fn offsets_of_a_living_group_never_expire_even_if_it_commits_nothing() {
    let mut world = World::new();
    let (members, generation) = world.classic_members(1);
    assert_eq!(world.commit(8, commit(&members[0], generation, 0, 1)), 0);
    for _ in 0..8 * DAY_MS / 9_000 {
        world.pass(9_000);
        assert_eq!(world.beat(&members[0], generation, None), 0);
    }
    assert_eq!(world.committed(0).committed_offset, 1);
}

#[test]
fn a_rebalance_endangers_no_offsets() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 1)), 0);
    world.pass(7 * DAY_MS - 60_000);
    // A member that reads the topic is about to join while the offset expires.
    let (members, generation) = world.classic_members(1);
    let mut waiting = world.send(5, Request::Join(join("", None)));
    for _ in 0..100 {
        world.pass(9_000);
        if world.beat(&members[0], generation, None) != 0 {
            waiting = world.send(5, Request::Join(join(&members[0], None)));
        }
    }
    let _ = waiting;
    assert_eq!(world.committed(0).committed_offset, 1);
}

#[test]
fn offsets_age_from_the_time_when_the_last_member_leaves_under_both_protocols() {
    for is_classic in [true, false] {
        let mut world = World::new();
        if is_classic {
            let (members, generation) = world.classic_members(1);
            assert_eq!(world.commit(8, commit(&members[0], generation, 0, 1)), 0);
            world.pass(6 * DAY_MS);
        } else {
            let mut member = Member::join(&mut world, "a");
            assert_eq!(world.commit(9, commit("a", member.epoch, 0, 1)), 0);
            for _ in 0..6 * DAY_MS / 40_000 {
                world.pass(40_000);
                member.beat(&mut world);
            }
            assert_eq!(member.leave(&mut world, -1), 0);
        }
        world.fail_over();
        let left = if is_classic { 10_000 } else { 6 * DAY_MS };
        world.pass(left + 7 * DAY_MS - world.ms - 60_000);
        assert_eq!(world.committed(0).committed_offset, 1, "classic: {is_classic}");
        world.pass(60_000 + world.settings.retention_check_interval_ms);
        assert_eq!(world.committed(0).committed_offset, -1, "classic: {is_classic}");
    }
}

#[test]
fn no_offset_expires_early_because_a_clock_leaps_ahead_or_was_behind_at_the_commit() {
    let error_ms = (8 * DAY_MS).cast_signed();
    for (at_commit, later) in [(0, error_ms), (-error_ms, 0)] {
        for retention_time_ms in [-1, (7 * DAY_MS).cast_signed()] {
            let mut world = World::new();
            world.clock_error_ms = at_commit;
            assert_eq!(world.commit(4, OffsetCommitRequest { retention_time_ms, ..commit("", -1, 0, 9) }), 0);
            world.clock_error_ms = later;
            world.pass(6 * DAY_MS);
            assert_eq!(world.committed(0).committed_offset, 9, "{at_commit}, {retention_time_ms}");
            world.pass(2 * DAY_MS);
            assert_eq!(world.committed(0).committed_offset, -1, "{at_commit}, {retention_time_ms}");
        }
    }
}

#[test]
fn no_offset_expires_early_because_all_clocks_leap() {
    for retention_time_ms in [-1, (7 * DAY_MS).cast_signed()] {
        let mut world = World::new();
        assert_eq!(world.commit(4, OffsetCommitRequest { retention_time_ms, ..commit("", -1, 0, 9) }), 0);
        let from_ms = world.now().wall;
        world.ms += 30 * DAY_MS;
        world.gaps = Gaps::of([Gap { from_ms, to_ms: world.now().wall }]);
        for (passed_ms, offset) in [(6 * DAY_MS, 9), (2 * DAY_MS, -1)] {
            world.pass(passed_ms);
            assert_eq!(world.committed(0).committed_offset, offset, "{retention_time_ms}");
        }
    }
}

#[test]
fn groups_that_nobody_uses_any_more_leave_nothing_behind() {
    let mut world = World::new();
    for group in 0..500 {
        let request = OffsetCommitRequest { group_id: format!("tmp{group}"), ..commit("", -1, 0, 1) };
        assert_eq!(world.commit(8, request), 0);
    }
    let (members, _) = world.classic_members(1);
    let _: LeaveGroupResponse = world.ask(5, Request::Leave(leave(&members[0], None)));
    world.pass(7 * DAY_MS + 2 * world.settings.retention_check_interval_ms);
    let groups: Vec<ListedGroup> = world.ask(5, Request::List(ListGroupsRequest::default()));
    assert_eq!(groups.len(), 0);
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 0, "each has its tombstones");
}

#[test]
fn a_client_may_choose_how_long_its_offsets_stay() {
    let mut world = World::new();
    let request = OffsetCommitRequest { retention_time_ms: 3_600_000, ..commit("", -1, 0, 9) };
    assert_eq!(world.commit(4, request), 0);
    world.fail_over();
    world.pass(3_500_000);
    assert_eq!(world.committed(0).committed_offset, 9);
    world.pass(1_000_000);
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn a_topic_that_is_created_anew_begins_without_offsets() {
    let mut world = World::new();
    let old = world.topics.id("events");
    assert_eq!(world.commit(8, commit("", -1, 0, 10)), 0);
    world.topics.delete("events");
    world.topics.set("events", 4);
    assert_eq!(world.committed(0).committed_offset, -1, "also before the coordinator has cleaned up");
    world.tick();
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 0);

    // A late commit for the deleted topic is refused, if the client says which one it means.
    let mut late = commit("", -1, 0, 10);
    late.topics[0].topic_id = old;
    assert_eq!(world.commit(10, late.clone()), 100);
    late.topics[0].topic_id = world.topics.id("events");
    assert_eq!(world.commit(10, late), 0);
}

#[test]
fn a_restored_topic_has_its_offsets_again_whatever_its_name_was_used_for() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 10)), 0);
    assert_eq!(world.commit(8, commit("", -1, 1, 11)), 0);
    let old = world.topics.hide("events");
    assert_eq!(world.committed(0).committed_offset, -1);
    // Another topic has the name, and the group reads that before the coordinator has looked.
    world.topics.set("events", 4);
    assert_eq!(world.commit(8, commit("", -1, 0, 3)), 0);
    world.tick();
    world.fail_over();
    assert_eq!([0, 1].map(|partition| world.committed(partition).committed_offset), [3, -1]);

    world.topics.delete("events");
    world.topics.restore(old, "events");
    assert_eq!(world.committed(0).committed_offset, 10, "also before the coordinator has looked");
    assert_eq!(world.commit(8, commit("", -1, 1, 20)), 0);
    world.tick();
    world.fail_over();
    assert_eq!([0, 1].map(|partition| world.committed(partition).committed_offset), [10, 20]);
}

#[test]
fn offsets_that_are_deleted_just_after_their_topic_was_restored_do_not_come_back() {
    let mut world = World::new();
    world.topics.set("other", 1);
    let mut request = commit("", -1, 0, 10);
    request.topics.push(OffsetCommitRequestTopic { name: "other".to_owned(), ..request.topics[0].clone() });
    assert_eq!(world.commit(8, request), 0);
    let events = world.topics.hide("events");
    world.tick();
    world.topics.restore(events, "events");
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic { name: "events".to_owned(), partitions }];
    let delete = OffsetDeleteRequest { group_id: "g".to_owned(), topics };
    let response: OffsetDeleteResponse = world.ask(0, Request::DeleteOffsets(delete));
    assert_eq!((response.error_code, response.topics[0].partitions[0].error_code), (0, 0));
    world.tick();
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn a_group_is_back_as_soon_as_its_only_topic_is() {
    let restored = || {
        let mut world = World::new();
        assert_eq!(world.commit(8, commit("", -1, 0, 10)), 0);
        let events = world.topics.hide("events");
        world.tick();
        assert_eq!(world.state(), "none");
        world.topics.restore(events, "events");
        world
    };
    assert_eq!(restored().state(), "Empty");
    let described: DescribeGroupsResponseDescribedGroup = restored().ask(6, Request::Describe("g".to_owned()));
    assert_eq!((described.error_code, described.group_state.as_str()), (0, "Empty"));
    let mut world = restored();
    assert_eq!(world.ask::<KafkaError>(2, Request::Delete("g".to_owned())), KafkaError::None);
    world.fail_over();
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn offsets_of_a_deleted_topic_are_hidden_until_it_is_gone_for_good() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 10)), 0);
    let delete_group = |world: &mut World| world.ask::<KafkaError>(2, Request::Delete("g".to_owned()));
    for is_purged in [true, false] {
        let old = world.topics.hide("events");
        world.tick();
        let groups: Vec<ListedGroup> = world.ask(5, Request::List(ListGroupsRequest::default()));
        assert_eq!(groups.len(), 0);
        assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 1);
        match is_purged {
            true => world.topics.purge(old),
            false => assert_eq!(delete_group(&mut world), KafkaError::GroupIdNotFound),
        }
        world.tick();
        assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 0, "purged: {is_purged}");
        world.topics.set("events", 4);
        assert_eq!(world.commit(8, commit("", -1, 0, 10)), 0);
    }
}

#[test]
fn a_change_of_topics_concerns_only_groups_that_use_them() {
    let mut world = World::new();
    for group in 0..1_000 {
        let request = OffsetCommitRequest { group_id: format!("g{group}"), ..commit("", -1, 0, 1) };
        assert_eq!(world.commit(8, request), 0);
    }
    world.tick();
    let mut looks = |change: fn(&mut Metadata)| {
        change(&mut world.topics);
        let before = world.topics.looks.get();
        world.tick();
        world.topics.looks.get() - before
    };
    assert!(looks(|topics| topics.set("other", 3)) < 10);
    assert!(looks(|topics| topics.set("events", 5)) >= 1_000, "it concerns all of them");
    assert!(looks(|topics| topics.delete("events")) >= 1_000);
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 0, "all have forgotten their offsets");
}

#[test]
fn each_refused_commit_has_the_code_that_clients_of_that_version_know() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("x", 3, 0, 1)), 22);
    assert_eq!(world.commit(9, commit("x", 3, 0, 1)), 25);
    assert_eq!(world.commit(9, commit("", -1, 4, 1)), 3, "there is no such partition");
    let mut unknown = commit("", -1, 0, 1);
    unknown.topics[0].name = "unknown".to_owned();
    assert_eq!(world.commit(9, unknown.clone()), 3);
    unknown.topics[0].topic_id = Uuid::from_u128(9);
    assert_eq!(world.commit(10, unknown), 100);
    let mut long = commit("", -1, 0, 1);
    long.topics[0].partitions[0].committed_metadata = Some("x".repeat(4_097));
    assert_eq!(world.commit(9, long), 12);

    let (members, generation) = world.classic_members(1);
    assert_eq!(world.commit(9, commit("", -1, 0, 1)), 25, "the group is in use");
    assert_eq!(world.commit(9, commit(&members[0], generation + 1, 0, 1)), 22);
    let mut fenced = commit("old", generation, 0, 1);
    fenced.group_instance_id = Some("pod".to_owned());
    assert_eq!(world.commit(9, fenced), 25);
}

#[test]
fn a_member_may_commit_with_an_older_epoch_what_it_had_in_that_epoch() {
    let mut world = World::new();
    let mut a = Member::join(&mut world, "a");
    let first = a.epoch;
    let mut b = Member::join(&mut world, "b");
    (0..3).for_each(|_| [&mut a, &mut b].into_iter().for_each(|member| member.beat(&mut world)));
    let (kept, given) = (*a.reads.first().expect("half"), *b.reads.first().expect("half"));
    assert_eq!(world.commit(9, commit("a", first, kept, 1)), 0);
    assert_eq!(world.commit(9, commit("a", first, given, 1)), 113);
    assert_eq!(world.commit(9, commit("b", first, given, 1)), 113, "it got the partition later");
    assert_eq!(world.commit(9, commit("a", a.epoch + 1, kept, 1)), 113);
    assert_eq!(world.commit(8, commit("a", a.epoch, kept, 1)), 35);

    let fetch = |epoch: i32| OffsetFetchRequestGroup {
        group_id: "g".to_owned(),
        member_id: Some("a".to_owned()),
        member_epoch: epoch,
        topics: None,
    };
    let errors = [a.epoch, first]
        .map(|epoch| world.ask::<OffsetFetchResponseGroup>(9, Request::FetchOffsets(fetch(epoch), false)).error_code);
    assert_eq!(errors, [0, 113], "reading needs the present epoch");
}

#[test]
fn offsets_and_groups_are_deleted_only_if_nobody_uses_them() {
    let mut world = World::new();
    world.topics.set("old", 1);
    let mut request = commit("", -1, 0, 1);
    request.topics.push(OffsetCommitRequestTopic { name: "old".to_owned(), ..request.topics[0].clone() });
    assert_eq!(world.commit(8, request), 0);
    let (members, _) = world.classic_members(1);
    let topic = |name: &str| OffsetDeleteRequestTopic {
        name: name.to_owned(),
        partitions: vec![OffsetDeleteRequestPartition { partition_index: 0 }],
    };
    let delete =
        OffsetDeleteRequest { group_id: "g".to_owned(), topics: ["events", "old", "none"].map(topic).to_vec() };
    let response: OffsetDeleteResponse = world.ask(0, Request::DeleteOffsets(delete));
    let errors = response.topics.iter().map(|topic| topic.partitions[0].error_code).collect::<Vec<_>>();
    assert_eq!((response.error_code, errors), (0, vec![86, 0, 3]));
    assert_eq!(world.ask::<KafkaError>(2, Request::Delete("g".to_owned())), KafkaError::NonEmptyGroup);
    let _: LeaveGroupResponse = world.ask(5, Request::Leave(leave(&members[0], None)));
    assert_eq!(world.ask::<KafkaError>(2, Request::Delete("g".to_owned())), KafkaError::None);
    assert_eq!(world.ask::<KafkaError>(2, Request::Delete("g".to_owned())), KafkaError::GroupIdNotFound);
    assert_eq!(world.committed(0).committed_offset, -1);
    assert_eq!(world.replayed().snapshot(None, usize::MAX).len(), 0);
}

#[test]
fn lists_have_the_groups_that_filters_name() {
    let mut world = World::new();
    let simple = OffsetCommitRequest { group_id: "simple".to_owned(), ..commit("", -1, 0, 1) };
    assert_eq!(world.commit(8, simple), 0);
    Member::join(&mut world, "a");
    let mut names = |states: &[&str], types: &[&str]| {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let request = ListGroupsRequest { states_filter: owned(states), types_filter: owned(types) };
        let groups: Vec<ListedGroup> = world.ask(5, Request::List(request));
        groups.into_iter().map(|group| group.group_id).collect::<Vec<_>>()
    };
    assert_eq!(names(&[], &[]), ["g", "simple"]);
    assert_eq!(names(&["Stable"], &[]), ["g"]);
    assert_eq!(names(&[], &["Classic"]), ["simple"]);
    assert_eq!(names(&["stable", "empty"], &["consumer"]), ["g"]);
}

/// Fills the coordinator with the offsets of groups `big0`, `big1` and so on.
fn fill(world: &mut World) {
    let each = limits::OFFSET_BYTES + 4_096;
    world.topics.set("events", 10_000);
    let mut request = commit("", -1, 0, 1);
    let partition = |index: usize| OffsetCommitRequestPartition {
        partition_index: i32::try_from(index).expect("few"),
        committed_metadata: Some("x".repeat(4_096)),
        ..Default::default()
    };
    request.topics[0].partitions = (0..10_000).map(partition).collect();
    let groups = limits::STATE_BYTES_MAX / (10_000 * each) + 1;
    for group in 0..groups {
        let request = OffsetCommitRequest { group_id: format!("big{group}"), ..request.clone() };
        assert_eq!(world.commit(8, request), 0);
    }
}

#[test]
fn a_coordinator_that_is_full_takes_changes_but_nothing_more() {
    let mut world = World::new();
    fill(&mut world);
    assert_eq!(world.commit(8, commit("", -1, 0, 1)), 28);
    let known = OffsetCommitRequest { group_id: "big0".to_owned(), ..commit("", -1, 0, 2) };
    assert_eq!(world.commit(8, known), 0);
    assert_eq!(Member::join(&mut world, "a").error, 81);
    assert_eq!(world.ask::<KafkaError>(2, Request::Delete("big0".to_owned())), KafkaError::None);
    assert_eq!(world.commit(8, commit("", -1, 0, 1)), 0);
}

#[test]
fn a_pipeline_goes_on_and_can_restart_while_its_coordinator_is_full() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 1)), 0);
    fill(&mut world);
    let send = |world: &mut World, producer_id: i64, partition: i32| {
        let mut request = TxnOffsetCommitRequest { producer_id, ..transactions::request(0, 10) };
        request.topics[0].partitions[0].partition_index = partition;
        let needed = world.send_offsets(request.clone(), None).err();
        world.send_offsets(request, needed).expect("it is confirmed")
    };
    for producer in (7..).take(limits::PENDING_WHEN_FULL_MAX) {
        assert_eq!(send(&mut world, producer, 0), 0);
    }
    assert_eq!(send(&mut world, 99, 0), KafkaError::CoordinatorLoadInProgress.code());
    assert_eq!(send(&mut world, 7, 0), 0, "it replaces its own");
    assert_eq!(send(&mut world, 7, 1), KafkaError::InvalidCommitOffsetSize.code());
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    assert_eq!(world.committed(0).committed_offset, 10);
    assert_eq!(send(&mut world, 99, 0), 0);
    assert_eq!(Member::join(&mut world, "a").error, 0);
}

#[test]
fn an_old_offset_outlasts_the_absence_of_its_reader_while_other_members_stay() {
    for is_classic in [true, false] {
        let mut world = World::with(groups::Settings {
            offsets_retention_ms: 5_000,
            retention_check_interval_ms: 100,
            ..World::new().settings
        });
        world.topics.set("other", 1);
        let mut request = commit("", -1, 0, 1);
        request.topics[0].name = "other".to_owned();
        assert_eq!(world.commit(8, request), 0);
        world.pass(4_000);
        // The reader of `events` is back first.
        if is_classic {
            world.classic_members(1);
        } else {
            Member::join(&mut world, "a");
        }
        world.fail_over();
        for (ms, topics) in [(4_000, 1), (2_000, 0)] {
            world.pass(ms);
            let progress: Vec<groups::Progress> = world.ask(0, Request::Progress);
            assert_eq!((progress[0].members, progress[0].offsets.len()), (1, topics), "classic: {is_classic}");
        }
    }
}

#[test]
fn an_offset_does_not_expire_under_a_transaction_that_aborts() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 1)), 0);
    world.pass(7 * DAY_MS - 1);
    world.transact(0, 5);
    world.pass(world.settings.retention_check_interval_ms);
    assert_eq!(world.end(marker(0, 1, false)), KafkaError::None);
    assert_eq!(world.committed(0).committed_offset, 1);
}

#[test]
fn the_retention_of_a_transactional_offset_begins_with_its_marker() {
    let mut world = World::new();
    world.transact(0, 5);
    world.pass(8 * DAY_MS);
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    world.fail_over();
    world.pass(6 * DAY_MS);
    assert_eq!(world.committed(0).committed_offset, 5);
    world.pass(2 * DAY_MS);
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn an_idle_partition_keeps_its_offset_while_others_of_its_topic_are_committed() {
    let mut world = World::new();
    for partition in [0, 1] {
        assert_eq!(world.commit(8, commit("", -1, partition, 1)), 0);
        world.pass(6 * DAY_MS);
    }
    assert_eq!(world.committed(0).committed_offset, 1);
    world.pass(2 * DAY_MS);
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn an_offset_with_its_own_retention_belongs_to_its_topic_too() {
    let mut world = World::with(groups::Settings { tags_expiry: true, ..World::new().settings });
    assert_eq!(world.commit(4, OffsetCommitRequest { retention_time_ms: 3_600_000, ..commit("", -1, 0, 9) }), 0);
    let stored = world.log[0].value.clone().expect("it is no tombstone");
    let plain: OffsetCommitValue = kafka::records::read_value(&stored).expect("it fits Kafka's schema");
    assert_eq!((plain.offset, plain.topic_id), (9, world.topics.id("events")));
    let old = world.topics.hide("events");
    world.topics.set("events", 4);
    world.fail_over();
    assert_eq!(world.committed(0).committed_offset, -1);
    world.topics.delete("events");
    world.topics.restore(old, "events");
    world.fail_over();
    assert_eq!(world.committed(0).committed_offset, 9);
    world.pass(DAY_MS);
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn an_expiry_time_stays_where_earlier_releases_find_it_until_the_upgrade() {
    let mut world = World::new();
    assert_eq!(world.commit(4, OffsetCommitRequest { retention_time_ms: 1_000, ..commit("", -1, 0, 9) }), 0);
    let stored = world.log[0].value.clone().expect("it is no tombstone");
    let plain: OffsetCommitValue = kafka::records::read_value(&stored).expect("it fits Kafka's schema");
    assert_eq!((plain.expire_timestamp, kafka::records::write_value(&plain, 1)), (BEGIN + 1_000, stored));
}

#[test]
fn a_commit_on_an_older_connection_neither_sets_an_offset_back_nor_undoes_a_rewind() {
    let mut world = World::new();
    let (members, generation) = world.classic_members(1);
    for (accepted_at, offset, expected) in [(2, 20, 20), (1, 10, 20), (1, 30, 30), (2, 5, 5), (1, 20, 5)] {
        world.connection = Some(protocol::ids::ConnectionId::new(accepted_at, 1));
        let error = if offset == expected { 0 } else { groups::OUTDATED_CONNECTION.code() };
        assert_eq!(world.commit(8, commit(&members[0], generation, 0, offset)), error);
        assert_eq!(world.committed(0).committed_offset, expected);
    }
}

#[test]
fn a_new_coordinator_lets_a_member_lower_an_offset_only_on_a_new_connection() {
    for is_classic in [true, false] {
        let mut world = World::new();
        let (id, generation) = if is_classic {
            let (members, generation) = world.classic_members(1);
            (members[0].clone(), generation)
        } else {
            ("a".to_owned(), Member::join(&mut world, "a").epoch)
        };
        let abandoned = world.connect();
        world.connect();
        assert_eq!(world.commit(9, commit(&id, generation, 0, 20)), 0);
        world.fail_over();
        world.connection = abandoned;
        assert_eq!(world.commit(9, commit(&id, generation, 0, 10)), groups::OUTDATED_CONNECTION.code());
        assert_eq!(world.commit(9, commit(&id, generation, 0, 30)), 0, "an ordinary commit needs no new connection");
        world.connect();
        assert_eq!(world.commit(9, commit(&id, generation, 0, 5)), 0);
    }
}

#[test]
fn a_delayed_commit_of_a_kafka_client_does_not_replace_the_offsets_of_a_later_transaction() {
    // In the second case, the transaction is a rewind.
    for (before, delayed) in [(5, 10), (25, 30)] {
        let mut world = World::new();
        let epoch = Member::join(&mut world, "a").epoch;
        let (of_producer, of_member) = (world.connect(), world.connect());
        assert_eq!(world.commit(9, commit("a", epoch, 0, before)), 0);
        let later = TxnOffsetCommitRequest {
            member_id: "a".into(),
            generation_id_or_member_epoch: epoch,
            ..transactions::request(0, 20)
        };
        world.connection = of_producer;
        let needed = world.send_offsets(later.clone(), None).err();
        assert_eq!(world.send_offsets(later, needed), Ok(0));
        world.connection = of_member;
        for _ in 0..2 {
            assert_eq!(world.commit(9, commit("a", epoch, 0, delayed)), groups::OUTDATED_CONNECTION.code());
            world.end(marker(0, 1, true));
            assert_eq!(world.committed(0).committed_offset, 20);
        }
        world.connect();
        assert_eq!(world.commit(9, commit("a", epoch, 0, delayed)), 0);
    }
}

#[test]
fn a_new_coordinator_refuses_a_numbered_commit_that_was_overtaken() {
    let mut world = World::new();
    let epoch = Member::join(&mut world, "a").epoch;
    for (sequence, records) in [(1, 1), (3, 2), (4, 1)] {
        let before = world.log.len();
        world.sequence = sequence;
        assert_eq!(world.commit(9, commit("a", epoch, 0, 20)), 0);
        assert_eq!(world.log.len() - before, records, "only a skipped number costs a record");
    }
    for _ in 0..2 {
        world.fail_over();
        world.sequence = 2;
        assert_eq!(world.commit(9, commit("a", epoch, 0, 10)), groups::OUTDATED_CONNECTION.code());
        world.log = world.coordinator.snapshot(None, 1 << 20);
    }
    world.sequence = 5;
    assert_eq!(world.commit(9, commit("a", epoch, 0, 5)), 0);
}

#[test]
fn a_numbered_commit_never_replaces_a_later_one() {
    let mut world = World::new();
    let member = Member::join(&mut world, "a");
    for (sequence, offset, expected) in [(3, 20, 20), (1, 10, 20), (2, 30, 20), (4, 5, 5), (0, 1, 1)] {
        world.sequence = sequence;
        assert_eq!(world.commit(9, commit("a", member.epoch, 0, offset)) == 0, offset == expected);
        assert_eq!(world.committed(0).committed_offset, expected);
    }
}

#[test]
fn a_numbered_commit_never_replaces_the_offsets_of_a_later_transaction() {
    let mut world = World::new();
    let member = Member::join(&mut world, "a");
    let later = TxnOffsetCommitRequest {
        member_id: "a".into(),
        generation_id_or_member_epoch: member.epoch,
        ..transactions::request(0, 20)
    };
    world.sequence = 2;
    let needed = world.send_offsets(later.clone(), None).err();
    assert_eq!(world.send_offsets(later, needed), Ok(0));
    world.sequence = 1;
    for _ in 0..2 {
        assert_eq!(world.commit(9, commit("a", member.epoch, 0, 10)), groups::OUTDATED_CONNECTION.code());
        world.end(marker(0, 1, true));
        assert_eq!(world.committed(0).committed_offset, 20);
    }
}
