//! Offsets that are committed by a transaction.

use crate::consumer::Member;
use crate::support::*;
use groups::{Client, Confirmation, Effect, Marker, OUTDATED_CONNECTION, Request, RequestId};
use kafka::error::KafkaError;
use kafka::messages::*;

const UNSTABLE: i16 = 88;

/// A request of producer 7 to commit an offset for partition 0 of `events`.
pub(crate) fn request(epoch: i16, offset: i64) -> TxnOffsetCommitRequest {
    let partition = TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() };
    let topic =
        TxnOffsetCommitRequestTopic { name: "events".into(), partitions: vec![partition], ..Default::default() };
    TxnOffsetCommitRequest {
        group_id: "g".into(),
        producer_id: 7,
        producer_epoch: epoch,
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    }
}

/// The marker of a coordinator under `transaction.version` 1.
pub(crate) fn marker(epoch: i16, coordinator_epoch: i32, commit: bool) -> Marker {
    Marker { producer: 7, epoch, coordinator_epoch, commit, bumps_epoch: false, number: None }
}

impl World {
    pub(crate) fn send_offsets(
        &mut self,
        request: TxnOffsetCommitRequest,
        confirmation: Option<Confirmation>,
    ) -> Result<i16, Confirmation> {
        let response: Result<TxnOffsetCommitResponse, Confirmation> =
            self.ask(5, Request::CommitInTransaction(request, confirmation));
        response.map(|response| response.topics[0].partitions[0].error_code)
    }

    /// Commits an offset in a transaction that its coordinator confirms whenever it is asked.
    pub(crate) fn transact(&mut self, epoch: i16, offset: i64) {
        let mut sent = self.send_offsets(request(epoch, offset), None);
        if let Err(needed) = sent {
            sent = self.send_offsets(request(epoch, offset), Some(needed));
        }
        assert_eq!(sent, Ok(0));
    }

    pub(crate) fn end(&mut self, marker: Marker) -> KafkaError {
        self.ask(0, Request::EndTransaction(marker))
    }

    /// The offset that a reader gets who does not care for transactions.
    fn unstable(&mut self) -> i64 {
        let topics =
            vec![OffsetFetchRequestTopics { name: "events".into(), partition_indexes: vec![0], ..Default::default() }];
        let request = OffsetFetchRequestGroup { group_id: "g".into(), topics: Some(topics), ..Default::default() };
        let response: OffsetFetchResponseGroup = self.ask(8, Request::FetchOffsets(request, false));
        response.topics[0].partitions[0].committed_offset
    }
}

#[test]
fn offsets_of_a_transaction_count_once_it_is_committed_whoever_coordinates_then() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 3)), 0);
    for (offset, is_committed, expected) in [(10, true, 10), (20, false, 10), (30, true, 30)] {
        let before = world.unstable();
        world.transact(0, offset);
        world.fail_over();
        assert_eq!((world.committed(0).error_code, world.unstable()), (UNSTABLE, before));
        assert_eq!(world.committed(1).error_code, 0, "the transaction has nothing there");
        assert_eq!(world.end(marker(0, 1, is_committed)), KafkaError::None);
        world.fail_over();
        let committed = world.committed(0);
        assert_eq!((committed.error_code, committed.committed_offset), (0, expected));
    }
}

#[test]
fn a_transaction_that_may_have_ended_needs_a_new_confirmation() {
    let mut world = World::new();
    let needed = world.send_offsets(request(0, 5), None).expect_err("nobody has confirmed it");
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    let again = world.send_offsets(request(0, 5), Some(needed)).expect_err("the marker will not come again");
    assert_eq!(world.send_offsets(request(0, 5), Some(again)), Ok(0));
    assert_eq!(world.send_offsets(request(0, 6), None), Ok(0), "its transaction is open here");
    assert_eq!(world.end(marker(0, 1, false)), KafkaError::None);
    let needed = world.send_offsets(request(0, 7), None).expect_err("it has ended");
    world.fail_over();
    assert!(world.send_offsets(request(0, 7), Some(needed)).is_err(), "the next coordinator knows no markers");
}

#[test]
fn delayed_offsets_of_an_aborted_transaction_do_not_count_with_the_next() {
    let mut world = World::new();
    let abandoned = world.connect();
    world.connect();
    world.transact(0, 20);
    assert_eq!(world.end(marker(0, 1, false)), KafkaError::None);
    world.connect();
    world.transact(0, 10);
    world.connection = abandoned;
    let delayed = world.send_offsets(request(0, 20), None);
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    assert_eq!((world.committed(0).committed_offset, delayed), (10, Ok(OUTDATED_CONNECTION.code())));
    // The next process with this transactional id may have connected earlier.
    world.transact(1, 30);
}

#[test]
fn offsets_that_were_never_retried_do_not_join_the_transaction_after_an_abort() {
    let send = |world: &mut World, offset| {
        let mut ask = |confirmation| -> Result<TxnOffsetCommitResponse, Confirmation> {
            world.ask(3, Request::CommitInTransaction(request(0, offset), confirmation))
        };
        let needed = ask(None).err();
        ask(needed).map(|response| response.topics[0].partitions[0].error_code)
    };
    for moves in [false, true] {
        let mut world = World::new();
        world.connect();
        assert_eq!(world.end(marker(0, 1, false)), KafkaError::None);
        if moves {
            world.fail_over();
        }
        assert_eq!(send(&mut world, 20), Ok(OUTDATED_CONNECTION.code()));
        world.connect();
        assert_eq!(send(&mut world, 10), Ok(0));
    }
}

#[test]
fn kafkajs_keeps_its_connection_after_an_abort_and_at_a_new_coordinator() {
    let mut world = World::new();
    world.connect();
    world.fail_over();
    for offset in [20, 10] {
        let mut ask = |confirmation| -> Result<TxnOffsetCommitResponse, Confirmation> {
            world.ask(1, Request::CommitInTransaction(request(0, offset), confirmation))
        };
        let needed = ask(None).err();
        assert_eq!(ask(needed).map(|response| response.topics[0].partitions[0].error_code), Ok(0));
        assert_eq!(world.end(marker(0, 1, false)), KafkaError::None);
    }
}

#[test]
fn a_new_coordinator_lets_no_delayed_offsets_replace_later_ones_of_their_transaction() {
    let mut world = World::new();
    let abandoned = world.connect();
    world.connect();
    world.transact(0, 20);
    world.fail_over();
    world.connection = abandoned;
    assert_eq!(world.send_offsets(request(0, 10), None), Ok(OUTDATED_CONNECTION.code()));
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    assert_eq!(world.committed(0).committed_offset, 20);
}

#[test]
fn a_late_marker_does_not_end_the_next_transaction() {
    let mut world = World::new();
    world.transact(0, 1);
    assert_eq!(world.end(marker(0, 5, true)), KafkaError::None);
    world.transact(0, 2);
    assert_eq!(world.end(marker(0, 4, true)), KafkaError::TransactionCoordinatorFenced);
    assert_eq!(world.committed(0).error_code, UNSTABLE);
    assert_eq!(world.end(marker(0, 5, false)), KafkaError::None);
    // Where the epoch rises, a marker that comes twice is not the next one's.
    let rising = Marker { bumps_epoch: true, ..marker(1, 5, true) };
    world.transact(0, 3);
    assert_eq!(world.end(rising), KafkaError::None);
    world.transact(1, 4);
    assert_eq!(world.end(rising), KafkaError::None);
    assert_eq!((world.committed(0).error_code, world.unstable()), (UNSTABLE, 3));
    assert_eq!(world.end(Marker { epoch: 2, ..rising }), KafkaError::None);
    assert_eq!(world.committed(0).committed_offset, 4);
}

#[test]
fn an_offset_that_was_committed_by_itself_is_not_replaced_by_an_older_one() {
    let mut world = World::new();
    world.transact(0, 1);
    assert_eq!(world.commit(8, commit("", -1, 0, 2)), 0);
    assert_eq!(world.committed(0).committed_offset, 2);
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    assert_eq!(world.committed(0).committed_offset, 2);
}

#[test]
fn a_member_that_joins_a_new_group_of_the_same_name_cannot_commit_what_it_read_in_the_former() {
    let ends: [fn(&mut World); 3] = [
        |world| assert_eq!(world.ask::<KafkaError>(2, Request::Delete("g".to_owned())), KafkaError::None),
        |world| world.pass(3 * world.settings.retention_check_interval_ms),
        |world| {
            world.classic_members(1);
            world.pass(60_000);
        },
    ];
    for (case, end) in ends.into_iter().enumerate() {
        let mut world = World::new();
        let former = Member::join(&mut world, "a");
        assert_eq!(former.leave(&mut world, -1), 0);
        end(&mut world);
        let present = Member::join(&mut world, "a");
        world.fail_over();
        let needed = world.send_offsets(request(0, 1), None).expect_err("nobody has confirmed it");
        let errors = [former, present].map(|Member { id: member_id, epoch, .. }| {
            let named = TxnOffsetCommitRequest { member_id, generation_id_or_member_epoch: epoch, ..request(0, 1) };
            world.send_offsets(named, Some(needed))
        });
        assert_eq!(errors, [Ok(KafkaError::IllegalGeneration.code()), Ok(0)], "case {case}");
    }
}

#[test]
fn a_static_member_that_returns_cannot_commit_with_an_epoch_from_before_its_return() {
    for id in ["a", "successor"] {
        let mut world = World::new();
        let away = Member::join_as(&mut world, "a", "pod");
        assert_eq!(away.leave(&mut world, -2), 0);
        assert_eq!(Member::join(&mut world, "b").leave(&mut world, -1), 0);
        let mut back = Member::join_as(&mut world, id, "pod");
        let returned = back.epoch;
        assert_eq!(Member::join(&mut world, "c").leave(&mut world, -1), 0);
        back.beat(&mut world);
        assert!(away.epoch < returned && returned < back.epoch);
        world.fail_over();
        let needed = world.send_offsets(request(0, 1), None).expect_err("nobody has confirmed it");
        // The first epoch stands for one of an earlier group of this name.
        let errors = [1, away.epoch, returned, back.epoch].map(|epoch| {
            let member_id = id.to_owned();
            let named = TxnOffsetCommitRequest { member_id, generation_id_or_member_epoch: epoch, ..request(0, 1) };
            world.send_offsets(named, Some(needed))
        });
        let refused = Ok(KafkaError::IllegalGeneration.code());
        assert_eq!(errors, [refused, refused, Ok(0), Ok(0)], "as {id}");
    }
}

#[test]
fn only_members_of_the_newest_generation_commit_with_a_transaction_if_they_say_who_they_are() {
    let mut world = World::new();
    let (members, generation) = world.classic_members(1);
    let mut sent = |member_id: &str, generation| {
        let named = TxnOffsetCommitRequest {
            member_id: member_id.into(),
            generation_id_or_member_epoch: generation,
            ..request(0, 1)
        };
        match world.send_offsets(named.clone(), None) {
            Err(needed) => world.send_offsets(named, Some(needed)),
            sent => sent,
        }
    };
    assert_eq!(sent(&members[0], generation - 1), Ok(KafkaError::IllegalGeneration.code()));
    assert_eq!(sent("other", generation), Ok(KafkaError::UnknownMemberId.code()));
    assert_eq!((sent(&members[0], generation), sent("", -1)), (Ok(0), Ok(0)));
}

#[test]
fn pending_offsets_are_in_snapshots_and_go_with_their_group() {
    let mut world = World::new();
    for epoch in 0..3 {
        world.transact(epoch, epoch.into());
    }
    let (whole, mut parts) = (world.coordinator.snapshot(None, usize::MAX), Vec::new());
    while let part = world.coordinator.snapshot(parts.last(), 1)
        && !part.is_empty()
    {
        parts.extend(part);
    }
    assert_eq!((whole.len(), &whole), (3, &parts));
    world.log = parts;
    world.fail_over();
    assert_eq!(world.committed(0).error_code, UNSTABLE);
    let deleted: KafkaError = world.ask(2, Request::Delete("g".into()));
    assert_eq!(deleted, KafkaError::None);
    assert_eq!((world.committed(0).error_code, world.coordinator.snapshot(None, 1).len()), (0, 0));
}

#[test]
fn a_transaction_does_not_bring_deleted_offsets_back() {
    let mut world = World::new();
    world.transact(0, 8);
    let partitions = vec![OffsetDeleteRequestPartition { partition_index: 0 }];
    let topics = vec![OffsetDeleteRequestTopic { name: "events".to_owned(), partitions }];
    let deleted: OffsetDeleteResponse =
        world.ask(0, Request::DeleteOffsets(OffsetDeleteRequest { group_id: "g".to_owned(), topics }));
    assert_eq!((deleted.error_code, deleted.topics[0].partitions[0].error_code), (0, 0));
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    assert_eq!((world.committed(0).error_code, world.committed(0).committed_offset), (0, -1));
    world.fail_over();
    assert_eq!(world.committed(0).committed_offset, -1);
}

#[test]
fn offsets_of_a_topic_that_is_deleted_before_its_transaction_ends_come_back_with_it() {
    let mut world = World::new();
    world.transact(0, 8);
    let id = world.topics.hide("events");
    world.topics.set("events", 4);
    world.tick();
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    assert_eq!(world.committed(0).committed_offset, -1, "that is another topic");
    world.topics.delete("events");
    world.topics.restore(id, "events");
    world.tick();
    assert_eq!(world.committed(0).committed_offset, 8);
}

#[test]
fn an_older_offset_does_not_replace_one_that_is_committed_just_after_its_topic_was_deleted() {
    let mut world = World::new();
    world.transact(0, 5);
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    world.transact(0, 8);
    let id = world.topics.hide("events");
    assert_eq!(world.end(marker(0, 1, true)), KafkaError::None);
    world.tick();
    world.topics.restore(id, "events");
    world.tick();
    assert_eq!(world.committed(0).committed_offset, 8);
}

/// The error and the offset that a reader of partition 0 of `renamed` gets.
fn stable_in_renamed(world: &mut World) -> (i16, i64) {
    let topics =
        vec![OffsetFetchRequestTopics { name: "renamed".into(), partition_indexes: vec![0], ..Default::default() }];
    let request = OffsetFetchRequestGroup { group_id: "g".into(), topics: Some(topics), ..Default::default() };
    let response: OffsetFetchResponseGroup = world.ask(8, Request::FetchOffsets(request, true));
    let partition = &response.topics[0].partitions[0];
    (partition.error_code, partition.committed_offset)
}

#[test]
fn pending_offsets_follow_a_topic_that_is_restored_under_another_name() {
    for (is_committed, expected) in [(true, 8), (false, 5)] {
        let mut world = World::new();
        assert_eq!(world.commit(8, commit("", -1, 0, 5)), 0);
        world.transact(0, 8);
        let id = world.topics.hide("events");
        world.topics.restore(id, "renamed");
        world.tick();
        world.pass(8 * 24 * 3_600_000);
        assert_eq!(stable_in_renamed(&mut world), (UNSTABLE, -1));
        assert_eq!(world.end(marker(0, 1, is_committed)), KafkaError::None);
        assert_eq!(stable_in_renamed(&mut world), (0, expected));
    }
}

#[test]
fn a_topic_has_its_offsets_under_its_new_name_before_the_coordinator_has_looked() {
    let mut world = World::new();
    assert_eq!(world.commit(8, commit("", -1, 0, 5)), 0);
    world.tick();
    let id = world.topics.hide("events");
    world.topics.restore(id, "renamed");
    assert_eq!(stable_in_renamed(&mut world), (0, 5));
}

/// Otherwise the client could begin its next transaction, and ask for the offset before it counts.
#[test]
fn a_marker_is_answered_once_its_offsets_count() {
    let mut world = World::new();
    world.transact(0, 5);
    let client = Client {
        id: "b".into(),
        host: String::new(),
        viewer: groups::Viewer::default(),
        sequence: 0,
        connection: None,
        version: 0,
    };
    let (request, now) = (Request::EndTransaction(marker(0, 1, true)), world.now());
    let effects = world.coordinator.handle(RequestId(u64::MAX), &client, request, &world.topics, now);
    let [Effect::Append(records), Effect::Reply(RequestId(u64::MAX), _)] = &effects[..] else { panic!("{effects:?}") };
    assert_eq!(records.len(), 2, "the offset counts, and is pending no longer");
}

#[test]
fn offsets_that_lost_their_marker_are_not_committed_with_a_later_transaction() {
    for later in [marker(1, 1, true), Marker { bumps_epoch: true, ..marker(2, 1, true) }] {
        let mut world = World::new();
        assert_eq!(world.commit(8, commit("", -1, 0, 3)), 0);
        world.transact(0, 10);
        assert_eq!(world.end(later), KafkaError::None);
        assert_eq!((world.committed(0).error_code, world.unstable()), (0, 3));
    }
}

impl World {
    fn only_pending(&mut self) -> groups::PendingOffsets {
        let mut listed: Vec<groups::PendingOffsets> = self.ask(0, Request::ListPending);
        assert_eq!(listed.len(), 1);
        listed.remove(0)
    }
}

#[test]
fn offsets_whose_marker_is_lost_end_without_it_and_never_in_place_of_later_ones() {
    for (is_committed, expected) in [(true, 20), (false, 10)] {
        let mut world = World::new();
        world.transact(0, 10);
        let earlier = world.only_pending();
        world.end(marker(0, 1, true));
        world.pass(1);
        world.transact(0, 20);
        world.fail_over();
        assert!(!world.ask::<bool>(0, Request::EndPending(earlier, true)));
        let lost = world.only_pending();
        assert!(world.ask::<bool>(0, Request::EndPending(lost, is_committed)));
        world.fail_over();
        assert_eq!((world.committed(0).error_code, world.unstable()), (0, expected));
    }
}

#[test]
fn offsets_whose_marker_is_lost_do_not_set_a_group_back() {
    let mut world = World::new();
    world.transact(0, 10);
    let lost = world.only_pending();
    let later = TxnOffsetCommitRequest { producer_id: 8, ..request(0, 20) };
    let needed = world.send_offsets(later.clone(), None).err();
    assert_eq!(world.send_offsets(later, needed), Ok(0));
    world.end(Marker { producer: 8, ..marker(0, 1, true) });
    assert!(!world.ask::<bool>(0, Request::EndPending(lost, true)));
    assert_eq!(world.committed(0).committed_offset, 20);
}

/// As with a pool of producers: a commit is answered before its markers are written.
#[test]
fn the_last_offset_that_was_sent_and_committed_counts_whichever_marker_comes_first() {
    for order in [[7, 8], [8, 7]] {
        for (second, is_committed, expected) in [(20, true, 20), (5, true, 5), (20, false, 10)] {
            let mut world = World::new();
            world.transact(0, 10);
            let later = TxnOffsetCommitRequest { producer_id: 8, ..request(0, second) };
            let needed = world.send_offsets(later.clone(), None).err();
            assert_eq!(world.send_offsets(later, needed), Ok(0));
            for producer in order {
                world.fail_over();
                assert_eq!(
                    world.end(Marker { producer, ..marker(0, 1, producer == 7 || is_committed) }),
                    KafkaError::None
                );
            }
            assert_eq!(world.committed(0).committed_offset, expected, "{order:?}");
        }
    }
}

#[test]
fn a_marker_of_version_1_ends_only_the_offsets_with_its_number() {
    let cases = [(1, true, Some(2), 10), (1, false, Some(2), 20), (2, false, Some(1), 10), (2, true, None, 20)];
    for (ended, is_committed, left, expected) in cases {
        let mut world = World::new();
        for (number, offset) in [(1, 10), (2, 20)] {
            let needed = world.send_offsets(request(0, offset), None).expect_err("it may be another transaction");
            assert_eq!(world.send_offsets(request(0, offset), Some(needed.with_number(Some(number)))), Ok(0));
            world.fail_over();
        }
        world.end(Marker { number: Some(ended), ..marker(0, 1, is_committed) });
        if left.is_some() {
            let lost = world.only_pending();
            assert_eq!(lost.number, left);
            assert!(world.ask::<bool>(0, Request::EndPending(lost, !is_committed)));
        }
        assert_eq!((world.committed(0).error_code, world.unstable()), (0, expected));
    }
}

#[test]
fn a_later_marker_leaves_offsets_with_an_unknown_outcome_pending_unless_it_replaces_them() {
    for (is_committed, expected) in [(true, 5), (false, 10)] {
        let mut world = World::with(groups::Settings { replaces_markers: true, ..groups::Settings::default() });
        world.transact(0, 10);
        let lost = world.only_pending();
        world.transact(1, 5);
        world.end(Marker { bumps_epoch: true, ..marker(2, 1, is_committed) });
        assert_eq!(world.ask::<bool>(0, Request::EndPending(lost, true)), !is_committed);
        assert_eq!((world.committed(0).error_code, world.unstable()), (0, expected));
    }
}

#[test]
fn offsets_are_hidden_from_the_moment_their_topic_is_deleted_until_it_is_restored() {
    let mut world = World::new();
    let hides = |world: &mut World, group: &str| world.ask::<bool>(0, Request::HasHiddenOffsets(group.to_owned()));
    assert_eq!(world.commit(8, commit("", -1, 0, 3)), 0);
    assert!(!hides(&mut world, "g"));
    let id = world.topics.hide("events");
    assert!(hides(&mut world, "g"));
    world.tick();
    assert!(hides(&mut world, "g") && !hides(&mut world, "other"));
    world.topics.restore(id, "events");
    assert!(!hides(&mut world, "g"));
}

#[test]
fn discarded_offsets_wait_for_their_report_and_no_marker_commits_them() {
    let mut world = World::new();
    world.transact(0, 10);
    let earlier = world.only_pending();
    world.end(marker(0, 1, true));
    assert!(!world.ask::<bool>(0, Request::DiscardPending(earlier)), "their marker came first");
    world.transact(0, 20);
    for _ in 0..2 {
        let lost = world.only_pending();
        assert!(world.ask::<bool>(0, Request::DiscardPending(lost)));
        world.fail_over();
        world.end(marker(0, 1, true));
        assert_eq!((world.committed(0).error_code, world.unstable()), (UNSTABLE, 10));
    }
    let discarded = world.only_pending();
    assert!(discarded.is_discarded);
    assert!(world.ask::<bool>(0, Request::EndPending(discarded, true)));
    assert_eq!((world.committed(0).error_code, world.unstable()), (0, 10));
}
