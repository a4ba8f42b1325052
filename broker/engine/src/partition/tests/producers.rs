//! Idempotent producers over real logs: restarts, deleted records, full disks, and records dated by the leader.

use super::super::foreign::{ForeignAppend, with_real_times};
use super::super::producers::{DELETED_PAGE, encode_deleted, recover};
use super::foreign::{SOURCE_EPOCH, in_transaction, marker, numbered, plain, stamped};
use super::*;
use broker_replica::input::Inheritance;
use broker_replica::producers::StoredBatch;
use protocol::metadata::links::{LinkState, RewindTo};

/// A batch of producer 7 with one record, which has this sequence number.
fn batch(sequence: i32, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(1_000, None, Some(value.as_bytes()), &[]).expect("small");
    let mut batch = builder.build().expect("not empty");
    batch[43..51].copy_from_slice(&7_i64.to_be_bytes());
    batch[51..53].copy_from_slice(&0_i16.to_be_bytes());
    batch[53..57].copy_from_slice(&sequence.to_be_bytes());
    let crc = crc32c::crc32c(&batch[Header::CRC_FROM..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    batch.into()
}

impl Trio {
    /// What a start of this broker would know of producers, and what it knows.
    fn producers(&self, id: u32) -> [Vec<StoredBatch>; 2] {
        let node = &self.nodes[&BrokerId(id)];
        let disk: Arc<dyn Storage> = Arc::new(node.storage.fork());
        let (mut log, _) = Log::open(disk, node.partition.log.dir(), config()).expect("a whole log");
        let found = recover(&mut log, AT).expect("a sound disk");
        [found.batches(), node.partition.replica.producers().batches()]
    }

    /// A mirror that has jumped to offset 40.
    fn overtaken() -> Self {
        let mut trio = Self::mirror();
        // The topic was once restored, which must not make it forget what it inherits.
        trio.commit(|view| (view.config.replaces_markers, view.foreign.log.restored_below) = (true, LeaderEpoch(2)));
        trio.rewind_to(RewindTo::Empty(0));
        trio.copy(&[stamped(batch(0, "a").to_vec(), 0, SOURCE_EPOCH)]);
        trio.rewind_to(RewindTo::Empty(40));
        trio.wait(100);
        (1..=3).for_each(|id| trio.with(id, |p, _, _| p.renew_snapshot(0)).expect("there is room"));
        trio
    }

    /// Its owner has had the batch with sequence number 4 at offset 30.
    fn inherit(&mut self) {
        self.inherit_batch(&batch(4, "a"));
    }

    fn rename(&mut self) {
        self.commit(|view| view.foreign.log.renamed_below = view.leader_epoch.next());
    }

    fn inherit_batch(&mut self, batch: &[u8]) {
        let sequence = Sequence::of(&Header::parse(batch).expect("a batch")).expect("it has a producer");
        self.requests += 1;
        let (id, batches) = (RequestId(self.requests), vec![StoredBatch { sequence, base: 30, end: 31 }]);
        let inheritance = Inheritance { id, leader_epoch: self.view.leader_epoch, start: 40, batches };
        self.with(1, |p, now, out| p.inherit(inheritance, now, out));
        self.settle();
    }

    /// What this broker answers to a batch once the mirror is the owner.
    fn send_after_switch(&mut self, leader: u32, sequence: i32) -> Option<Result<u64, ErrorCode>> {
        self.lead(leader);
        self.link(|link| (link.state, link.turn) = (LinkState::Owning, 2));
        self.with(leader, |_, _, out| out.permit = Some(Permit { turn: 2, confirmed_at: None }));
        self.wait(100);
        self.send(batch(sequence, "a").to_vec())
    }

    fn leave_no_room_for_deleted_batches(&self, id: u32) {
        self.nodes[&BrokerId(id)].storage.set_hook(Some(Box::new(|call: &Call<'_>| {
            let is_page = call.op == Op::Create && call.path.to_string_lossy().contains("note.deleted.");
            is_page.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
        })));
    }

    fn become_idle(&mut self) {
        for _ in 0..3 {
            (1..=3).for_each(|id| _ = self.with(id, |p, _, out| p.become_idle(out)));
            self.settle();
        }
    }

    /// Offsets and append times that requests to this broker were answered.
    fn answers(&self, id: u32) -> Vec<Option<(u64, Option<i64>)>> {
        let answer = |outcome: &ProduceOutcome| match outcome {
            ProduceOutcome::Written { base, append_time_ms, .. } => Some((*base, *append_time_ms)),
            ProduceOutcome::Refused(_) => None,
        };
        self.nodes[&BrokerId(id)].out.replies.iter().map(|(_, outcome)| answer(outcome)).collect()
    }
}

#[test]
fn after_a_switch_a_batch_is_the_retry_of_a_copied_one_unless_that_was_restored() {
    for (restored_below, offset) in [(SOURCE_EPOCH, 0), (SOURCE_EPOCH + 1, 1)] {
        let mut trio = Trio::mirror();
        trio.commit(|view| view.foreign.log.restored_below = LeaderEpoch(restored_below));
        trio.copy(&[stamped(batch(0, "a").to_vec(), 0, SOURCE_EPOCH)]);
        assert_eq!(trio.send_after_switch(2, 0), Some(Ok(offset)));
    }
}

#[test]
fn after_a_rename_a_retry_is_told_from_a_new_batch_with_the_same_numbers() {
    for (restarts, log_append_time) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut trio = Trio::new();
        let defaults = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
        let config = TopicConfig { log_append_time, ..defaults };
        let values = ["first name", "second name", "third name"];
        for (offset, value) in (0..).zip(values) {
            for leader in [2, 3] {
                trio.lead(leader);
                trio.wait(1_000);
                trio.with(leader, |p, _, _| p.configure(&config));
                assert_eq!(trio.send(batch(0, value).to_vec()), Some(Ok(offset)), "{value}, at broker {leader}");
                assert_eq!(trio.send(batch(0, values[0]).to_vec()), Some(Ok(0)), "a retry, at broker {leader}");
            }
            trio.rename();
            if restarts {
                trio.with(2, |p, _, _| p.renew_snapshot(0)).expect("there is room");
                trio.power_cycle(2);
            }
        }
        trio.lead(2);
        trio.wait(1_000);
        trio.assert_equal(3);
    }
}

#[test]
fn the_first_batch_under_a_new_name_is_not_overtaken_by_one_that_continues_the_old_numbers() {
    let mut trio = Trio::new();
    assert_eq!(trio.send(batch(0, "old").to_vec()), Some(Ok(0)));
    trio.rename();
    trio.lead(2);
    trio.wait(1_000);
    assert_eq!(trio.send(batch(1, "second").to_vec()), Some(Err(ErrorCode::UnknownProducer)));
    assert_eq!(trio.send(batch(0, "first").to_vec()), Some(Ok(1)));
    assert_eq!(trio.send(batch(1, "second").to_vec()), Some(Ok(2)));
}

#[test]
fn a_producer_that_sends_the_id_of_a_renamed_topic_for_both_names_is_refused() {
    for (is_by_id, answer) in [(true, Err(ErrorCode::OutOfOrderSequence)), (false, Ok(0))] {
        let mut trio = Trio::new();
        trio.is_by_id = is_by_id;
        trio.rename();
        trio.lead(2);
        trio.wait(1_000);
        for _ in 0..2 {
            assert_eq!(trio.send(batch(0, "a").to_vec()), Some(Ok(0)));
        }
        trio.send(batch(0, "b").to_vec());
        trio.wait(1_000);
        assert_eq!(trio.last_outcome(), Some(answer), "only a client that sends names may have rebuilt its batch");
    }
}

#[test]
fn after_a_switch_a_copied_batch_from_before_a_rename_is_compared_too() {
    for (value, offset) in [("a", 0), ("b", 1)] {
        let mut trio = Trio::mirror();
        trio.commit(|view| view.foreign.log.renamed_below = LeaderEpoch(SOURCE_EPOCH + 1));
        trio.copy(&[stamped(batch(0, value).to_vec(), 0, SOURCE_EPOCH)]);
        assert_eq!(trio.send_after_switch(2, 0), Some(Ok(offset)));
    }
}

#[test]
fn a_mirror_that_began_after_the_restored_batches_keeps_what_it_has_inherited() {
    let mut trio = Trio::mirror();
    trio.commit(|view| (view.config.replaces_markers, view.foreign.log.restored_below) = (true, LeaderEpoch(2)));
    trio.rewind_to(RewindTo::Empty(40));
    trio.wait(100);
    trio.inherit();
    assert_eq!(trio.send_after_switch(1, 4), Some(Ok(30)));
}

#[test]
fn a_deleted_batch_from_before_a_rename_is_compared_too() {
    for (value, offset) in [("a", 30), ("b", 40)] {
        let mut trio = Trio::mirror();
        trio.commit(|view| view.config.replaces_markers = true);
        trio.rewind_to(RewindTo::Empty(40));
        trio.wait(100);
        trio.inherit_batch(&batch(0, value));
        trio.commit(|view| view.foreign.log.renamed_below = LeaderEpoch(SOURCE_EPOCH + 1));
        assert_eq!(trio.send_after_switch(1, 0), Some(Ok(offset)));
    }
}

#[test]
fn a_retry_is_recognised_after_a_power_failure_of_all_replicas() {
    let mut trio = Trio::new();
    (0..3).for_each(|sequence| trio.produce_batch(1, batch(sequence, "a"), Acks::All));
    trio.settle();
    (1..=3).for_each(|id| trio.power_cycle(id));
    trio.lead(2);
    trio.settle();
    trio.wait(1_000);
    trio.produce_batch(2, batch(1, "a"), Acks::All);
    trio.produce_batch(2, batch(3, "b"), Acks::All);
    trio.settle();
    assert_eq!(trio.answers(2), [Some((1, None)), Some((3, None))]);
    trio.assert_equal(4);
}

#[test]
fn a_start_knows_the_producers_from_the_snapshot_and_the_batches_behind_it() {
    let mut trio = Trio::new();
    trio.produce(1, "of no such producer", 1, Acks::All);
    trio.settle();
    assert!(!trio.nodes[&BrokerId(1)].partition.log.has_producer_snapshot(), "others cost nothing");
    for round in 0..3 {
        (0..4).for_each(|n| trio.produce_batch(1, batch(4 * round + n, "a"), Acks::All));
        trio.settle();
        for id in 1..=3 {
            let [found, known] = trio.producers(id);
            assert_eq!((found, known.len()), (known.clone(), if round == 0 { 4 } else { 6 }), "broker {id}");
        }
        if round == 0 {
            trio.become_idle();
        }
    }
    let node = &trio.nodes[&BrokerId(1)];
    let snapshot = node.partition.log.dir().join("note");
    assert!(node.storage.flip(&snapshot, 9, 3).expect("there is a snapshot"));
    let [found, known] = trio.producers(1);
    assert_eq!(found, known, "the headers are enough");
}

#[test]
fn a_retry_is_recognised_after_a_restart_although_the_records_were_deleted() {
    let mut trio = Trio::new();
    (0..2).for_each(|sequence| trio.produce_batch(1, batch(sequence, "a"), Acks::All));
    trio.settle();
    let delete = Input::DeleteRecords { id: RequestId(0), before: Some(2), deadline: trio.now.at + 1_000 };
    trio.with(1, |p, now, out| p.step(delete, now, out));
    trio.settle();
    assert_eq!(trio.log(2).0, 2);
    for id in 1..=3 {
        let [found, known] = trio.producers(id);
        assert_eq!((found, known.len()), (known.clone(), 2), "broker {id}");
    }
}

#[test]
fn a_retry_is_told_the_time_that_the_leader_gave_the_first_attempt() {
    let (mut trio, begin) = (Trio::new(), 1_800_000_000_000);
    let defaults = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
    let config = TopicConfig { log_append_time: true, ..defaults };
    for id in 1..=3 {
        trio.with(id, |p, _, out| {
            p.configure(&config);
            out.wall_ms = begin + i64::from(id);
        });
    }
    for leader in [1, 1, 2] {
        if leader == 2 {
            trio.lead(2);
            trio.settle();
        }
        trio.produce_batch(leader, batch(0, "a"), Acks::All);
        trio.settle();
        trio.with(leader, |_, _, out| out.wall_ms += 500);
    }
    let first = Some((0, Some(begin + 1)));
    assert_eq!((trio.answers(1), trio.answers(2)), (vec![first, first], vec![first]));
    trio.assert_equal(1);
}

#[test]
fn a_retry_is_answered_although_the_disk_is_full() {
    let (mut trio, value) = (Trio::new(), "x".repeat(1_000));
    trio.produce_batch(1, batch(0, &value), Acks::All);
    trio.settle();
    let full =
        |call: &Call<'_>| (call.op == Op::Preallocate).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()));
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(full)));
    let new = |trio: &mut Trio| trio.produce_batch(1, batch(trio.log(1).1 as i32, &value), Acks::All);
    while trio.answers(1).last() != Some(&None) {
        new(&mut trio);
        trio.settle();
    }
    let end = trio.log(1).1;
    let last = i32::try_from(end - 1).expect("a few batches");
    trio.produce_batch(1, batch(last, &value), Acks::All);
    trio.settle();
    assert_eq!((trio.answers(1).last(), trio.log(1).1), (Some(&Some((end - 1, None))), end));
}

#[test]
fn a_log_without_room_for_its_first_snapshot_takes_no_batch_that_needs_one() {
    let mut trio = Trio::new();
    trio.produce(1, "of no such producer", 1, Acks::All);
    trio.settle();
    let full = |call: &Call<'_>| {
        let is_snapshot = call.op == Op::Create && call.path.ends_with("note.tmp");
        is_snapshot.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    };
    for id in [1, 2] {
        trio.nodes[&BrokerId(id)].storage.set_hook(Some(Box::new(full)));
    }
    trio.produce_batch(1, batch(0, "a"), Acks::All);
    trio.settle();
    assert_eq!((trio.answers(1).last(), trio.log(1).1), (Some(&None), 1), "a start would not know the producer");
    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    trio.produce_batch(1, batch(0, "a"), Acks::All);
    trio.settle();
    assert_eq!([1, 2, 3].map(|id| trio.log(id).1), [2, 1, 2], "nor would a start of this follower");
    trio.nodes[&BrokerId(2)].storage.set_hook(None);
    trio.wait(broker_replica::limits::NO_ROOM_PAUSE_MS);
    trio.assert_equal(2);
}

#[test]
fn after_a_truncation_the_snapshot_ends_within_the_log_again() {
    let mut trio = Trio::new();
    trio.produce_batch(1, batch(0, "a"), Acks::All);
    trio.settle();
    trio.cut_off.insert(BrokerId(1));
    trio.produce_batch(1, batch(1, "b"), Acks::All);
    trio.settle();
    trio.with(1, |p, _, _| p.renew_snapshot(0)).expect("there is room");
    let snapshot = |trio: &Trio| {
        let node = &trio.nodes[&BrokerId(1)];
        node.storage.contents(&node.partition.log.dir().join("note")).expect("there is a snapshot")
    };
    let before = snapshot(&trio);
    trio.lead(2);
    trio.reconnect();
    assert_eq!(trio.log(1).1, 1, "nobody else has the second batch");
    assert_ne!(snapshot(&trio), before);
    let [found, known] = trio.producers(1);
    assert_eq!((found, known.len()), (known.clone(), 1));
}

#[test]
fn a_retry_of_a_deleted_batch_is_recognised_by_a_new_replica_and_after_a_power_failure() {
    // The log starts at its end, between two batches, or inside one.
    for (before, leader, loses_power) in
        [(5, 2, true), (5, 3, false), (5, 3, true), (2, 3, true), (3, 3, false), (3, 3, true)]
    {
        let mut trio = Trio::new();
        (0..2).for_each(|sequence| trio.produce_batch(1, batch(sequence, "a"), Acks::All));
        trio.produce(1, "of no such producer", 3, Acks::All);
        trio.settle();
        trio.with(1, |p, now, out| p.step(Input::Retain { upto: before }, now, out));
        trio.settle();
        trio.replace_disk(3);
        if loses_power {
            trio.power_cycle(leader);
        }
        trio.lead(leader);
        trio.wait(100);
        (1..3).for_each(|sequence| trio.produce_batch(leader, batch(sequence, "a"), Acks::All));
        trio.settle();
        assert_eq!(trio.answers(leader), [Some((1, None)), Some((5, None))], "{before}, {leader}, {loses_power}");
    }
}

#[test]
fn a_new_replica_finds_a_time_that_a_plausible_header_of_an_old_release_hides() {
    let mut builder = BatchBuilder::new(Compression::None);
    for time in [1_000, 3_000] {
        builder.push(time, None, Some(b"a"), &[]).expect("small");
    }
    let mut batch = builder.build().expect("not empty");
    batch[35..43].copy_from_slice(&1_000_i64.to_be_bytes());
    let crc = crc32c::crc32c(&batch[Header::CRC_FROM..]);
    batch[17..21].copy_from_slice(&crc.to_be_bytes());
    protocol::batch::stamp(&mut batch, 0, 1);
    let mut trio = Trio::new();
    trio.with(1, |p, _, _| {
        p.log.expect_times(log::HeaderTimes::Unchecked);
        p.log.append(0, &batch).and_then(|()| p.log.sync()).expect("there is room");
    });
    trio.power_cycle(1);
    trio.lead(1);
    trio.wait(100);
    // The leader has not checked its headers when broker 2 copies them, and has when broker 3 does.
    for id in [2, 1, 3] {
        let found = trio.with(id, |p, _, _| {
            p.log.prepare_search(Some(2_000), u64::MAX, 0).and_then(|_| p.log.offset_for_time(2_000))
        });
        assert_eq!(found.expect("a sound disk"), Some((1, 3_000)), "broker {id}");
        if id == 1 {
            trio.replace_disk(3);
        }
    }
}

#[test]
fn a_retry_of_a_deleted_batch_is_recognised_in_a_restored_topic_when_its_epoch_is_deleted_too() {
    for (leader, loses_power) in [(1, false), (1, true), (3, false), (3, true)] {
        let mut trio = Trio::restoring();
        trio.copy(&[plain(0, 2, 10)]);
        trio.commit(|view| view.foreign.is_restoring = false);
        trio.produce_batch(1, batch(0, "a"), Acks::All);
        trio.settle();
        trio.lead(2);
        trio.produce(2, "later", 2, Acks::All);
        trio.wait(100);
        trio.with(2, |p, now, out| p.step(Input::Retain { upto: 4 }, now, out));
        trio.settle();
        trio.replace_disk(3);
        if loses_power {
            trio.power_cycle(leader);
        }
        trio.lead(leader);
        trio.wait(100);
        trio.produce_batch(leader, batch(0, "a"), Acks::All);
        trio.settle();
        assert_eq!((trio.log(leader).0, trio.last_outcome()), (4, Some(Ok(2))), "{leader}, {loses_power}");
    }
}

#[test]
fn a_restored_topic_tells_its_own_producers_from_restored_ones_after_any_number_of_deleted_epochs() {
    let mut trio = Trio::restoring();
    trio.copy(&[stamped(numbered(8, 0), 0, SOURCE_EPOCH)]);
    trio.commit(|view| view.foreign.is_restoring = false);
    assert_eq!(trio.send(numbered(7, 0)), Some(Ok(1)));
    let end = log::limits::PAST_EPOCHS_MAX as u64 + 10;
    for _ in 2..end {
        trio.lead(1);
        trio.produce(1, "later", 1, Acks::All);
        trio.wait(100);
    }
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: end - 1 }, now, out));
    trio.settle();
    trio.replace_disk(3);
    trio.power_cycle(2);
    for leader in [2, 3, 1] {
        trio.lead(leader);
        trio.wait(1_000);
        assert_eq!(trio.log(leader).0, end - 1);
        assert_eq!(trio.send(numbered(7, 0)), Some(Ok(1)), "a retry at broker {leader}");
        assert_eq!(trio.send(numbered(8, 0)), Some(Ok(end)), "a new batch at broker {leader}");
    }
}

#[test]
fn records_are_deleted_and_producers_saved_on_a_disk_that_cannot_be_read() {
    let mut trio = Trio::new();
    (0..8).for_each(|sequence| trio.produce_batch(1, batch(sequence, &"a".repeat(5_000)), Acks::All));
    trio.settle();
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == Op::Read).then(|| Fault::Fail(std::io::Error::other("a bad sector")))
    })));
    let config = protocol::metadata::image::MetadataImage::default().topic_config(AT.topic);
    trio.with(1, |p, now, out| p.retain(&config, ExpiryTime::exactly(1_000), now, out));
    for upto in [3, 8] {
        trio.with(1, |p, now, out| p.step(Input::Retain { upto }, now, out));
        trio.become_idle();
        assert_eq!(trio.with(1, |p, _, out| (p.log.start_offset(), out.fatal.is_none())), (upto, true));
    }
}

#[test]
fn a_replica_vouches_only_for_headers_that_it_knows_to_be_right() {
    for times in [log::HeaderTimes::Right, log::HeaderTimes::Unchecked, log::HeaderTimes::Doubtful] {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(1_000, None, Some(b"a"), &[]).expect("small");
        let mut batch = builder.build().expect("not empty");
        protocol::batch::stamp(&mut batch, 0, 1);
        let vouches = Trio::new().with(1, |p, _, _| {
            p.log.expect_times(times);
            p.log.append(0, &batch).expect("there is room");
            p.has_right_times(0, &Bytes::copy_from_slice(&batch))
        });
        assert_eq!(vouches, times == log::HeaderTimes::Right, "{times:?}");
    }
}

#[test]
fn all_replicas_of_a_mirror_find_a_time_that_a_plausible_header_hides() {
    let mut builder = BatchBuilder::new(Compression::Lz4);
    for time in [1_000, 3_000] {
        builder.push(time, None, Some(b"a"), &[]).expect("small");
    }
    let mut batch = builder.build().expect("not empty");
    protocol::batch::set_max_timestamp(&mut batch, 1_000);
    protocol::batch::stamp(&mut batch, 0, 1);
    let mut trio = Trio::mirror();
    let (header, batches) = (Header::parse(&batch).expect("a batch"), Bytes::from(batch));
    let infos = with_real_times(&batches, vec![protocol::batch::BatchInfo { header, len: batches.len() }]);
    let (deadline, leader_epoch) = (trio.now.at + 10_000, trio.view.leader_epoch);
    let request = ForeignAppend { id: RequestId(1), deadline, leader_epoch, from: 0, batches, infos, salvaged_in: 0 };
    trio.with(1, |p, now, out| p.append_foreign(request, now, out));
    trio.settle();
    for id in [1, 2, 3] {
        let found = trio.with(id, |p, _, _| {
            p.log.prepare_search(Some(2_000), u64::MAX, 0).and_then(|_| p.log.offset_for_time(2_000))
        });
        assert_eq!(found.expect("a sound disk"), Some((1, 3_000)), "broker {id}");
    }
}

#[test]
fn every_replica_of_a_former_mirror_recognises_a_retry_of_a_batch_that_it_has_skipped() {
    // The first copied batch begins at the log start or below it, or there is none.
    for first in [Some(40), Some(39), None] {
        for (leader, loses_power) in [(1, false), (1, true), (2, false), (2, true), (3, false), (3, true)] {
            let mut trio = Trio::overtaken();
            trio.put_to_sleep(3);
            trio.lead(1);
            trio.wait(100);
            trio.inherit();
            assert_eq!(trio.last_outcome(), Some(Ok(40)));
            if let Some(base) = first {
                trio.copy(&[plain(base, 2, 10)]);
            }
            trio.reconnect();
            trio.wait(100);
            if loses_power {
                trio.power_cycle(leader);
            }
            assert_eq!(trio.send_after_switch(leader, 4), Some(Ok(30)), "{first:?}, {leader}, {loses_power}");
        }
    }
}

#[test]
fn an_inheritance_waits_for_a_follower_without_room_and_outranks_an_older_snapshot() {
    let mut trio = Trio::overtaken();
    trio.commit(|view| view.config.lag_max_ms = 30_000);
    let node = &trio.nodes[&BrokerId(2)];
    let (disk, note) = (node.storage.clone(), node.partition.log.dir().join("note"));
    let older = disk.contents(&note).expect("there is a snapshot");
    trio.leave_no_room_for_deleted_batches(2);
    trio.inherit();
    assert_eq!(trio.last_outcome(), None);
    disk.set_hook(None);
    trio.wait(broker_replica::limits::NO_ROOM_PAUSE_MS);
    assert_eq!(trio.last_outcome(), Some(Ok(40)));
    trio.with(2, |p, _, _| p.log.store_producer_snapshot(&older)).expect("there is room");
    assert_eq!(trio.producers(2).map(|batches| batches.len()), [1, 1]);
}

#[test]
fn a_rewind_to_below_the_log_start_keeps_the_producers_from_before_that_point() {
    for loses_power in [false, true] {
        let mut trio = Trio::mirror();
        trio.copy(&[0, 1, 2, 3].map(|n: u8| stamped(batch(n.into(), "a").to_vec(), n.into(), SOURCE_EPOCH)));
        trio.with(1, |p, now, out| p.step(Input::Retain { upto: 3 }, now, out));
        trio.settle();
        trio.rewind_to(RewindTo::End(2));
        if loses_power {
            trio.power_cycle(2);
        }
        assert_eq!(trio.send_after_switch(2, 1), Some(Ok(1)));
        assert_eq!((trio.send(batch(2, "a").to_vec()), trio.log(2).1), (Some(Ok(2)), 3), "this one was given up");
    }
}

#[test]
fn batches_stay_until_their_producers_are_durable_and_a_log_that_has_lost_those_is_damaged() {
    let mut trio = Trio::new();
    (0..2).for_each(|sequence| trio.produce_batch(1, batch(sequence, "a"), Acks::All));
    trio.settle();
    trio.leave_no_room_for_deleted_batches(1);
    let disk = trio.nodes[&BrokerId(1)].storage.clone();
    for start in [0, 2] {
        trio.with(1, |p, now, out| p.step(Input::Retain { upto: 2 }, now, out));
        assert_eq!(trio.log(1).0, start);
        disk.set_hook(None);
    }
    for (file, is_damaged) in [("note.deleted", false), ("note", true)] {
        trio.with(1, |p, _, _| {
            assert!(disk.flip(&p.log.dir().join(file), 9, 3).expect("it exists"));
            assert_eq!(matches!(recover(&mut p.log, AT), Err(LogError::Damaged(_))), is_damaged);
        });
    }
}

#[test]
fn a_log_keeps_its_own_deleted_batches_if_there_is_no_room_to_reset_it() {
    let mut trio = Trio::mirror();
    trio.rewind_to(RewindTo::Empty(40));
    trio.inherit_batch(&numbered(7, 0));
    let page = |trio: &mut Trio| trio.with(1, |p, _, _| p.log.load_durable_page(DELETED_PAGE)).expect("a sound disk");
    let before = page(&mut trio).expect("it has inherited");
    let disk = trio.nodes[&BrokerId(1)].storage.clone();
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let is_state = call.op == Op::Create && call.path.ends_with("state.tmp");
        is_state.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
    trio.inherit_batch(&numbered(8, 0));
    assert_eq!(trio.last_outcome(), Some(Err(ErrorCode::DiskFull)));
    disk.set_hook(None);
    assert_eq!(page(&mut trio).as_ref(), Some(&before));
    trio.with(1, |p, _, _| p.log.reset(40)).expect("there is room");
    assert_eq!(page(&mut trio), Some(before), "another reset does not take the page that was given up");
}

#[test]
fn a_rewind_that_begins_anew_empties_the_page_of_deleted_batches() {
    let mut trio = Trio::overtaken();
    trio.inherit();
    trio.rewind_to(RewindTo::Empty(40));
    let page = trio.with(1, |p, _, _| p.log.load_durable_page(DELETED_PAGE)).expect("a sound disk");
    assert_eq!(page, Some(encode_deleted(0, &[], &[], &[])));
}

#[test]
fn a_start_does_not_join_a_forgotten_transaction_to_the_next_one() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 7, 0), plain(1, 1, 10)]);
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: 1 }, now, out));
    trio.settle();
    trio.link(|link| link.state = LinkState::Owning);
    trio.write(1, 7, "own");
    trio.settle();
    for id in 1..=3 {
        let mut found = trio.with(id, |p, _, _| recover(&mut p.log, AT)).expect("a sound disk");
        found.transactions_mut().committed(4);
        assert_eq!(found.transactions().last_stable(4), 2, "broker {id}");
    }
}

#[test]
fn a_former_mirror_tells_which_transactions_were_committed_and_which_offsets_it_has_aborted() {
    let mut trio = Trio::mirror();
    trio.copy(&[in_transaction(0, 8, 0), marker(1, 8, true), in_transaction(2, 9, 0)]);
    let trace = |trio: &mut Trio, producer, epoch| {
        trio.with(1, |p, _, _| p.replica.producers().transactions().trace(producer, epoch))
    };
    assert_eq!(trace(&mut trio, 9, 0).as_deref(), Some("open from offset 2 (epoch 0)"));
    trio.send_after_switch(1, 0);
    assert_eq!(trace(&mut trio, 8, 0).as_deref(), Some("committed at offset 1 (epoch 0)"));
    assert_eq!(trace(&mut trio, 9, 0).as_deref(), Some("aborted from offset 2 to 3 (epoch 0)"));
    assert_eq!(trace(&mut trio, 8, 1), None);
    assert_eq!(trace(&mut trio, 8, -2).as_deref(), Some("unknown after a later transaction"));
}

/// A mirror whose logs are empty, and know only the epoch of the records below offset 3.
fn mirror_with_past() -> Trio {
    let mut trio = Trio::mirror();
    trio.copy(&[plain(0, 4, 10)]);
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: 3 }, now, out));
    trio.settle();
    trio.rewind_to(RewindTo::End(3));
    trio.wait(100);
    trio
}

/// The first offset of which this broker's log knows the epoch, and its replica.
fn first_with_epoch(trio: &mut Trio, id: u32) -> [Option<u64>; 2] {
    let both = trio.with(id, |p, _, _| [p.log.epochs().inheritance(3), p.replica.deleted(3).epochs]);
    both.map(|epochs| epochs.first().map(|first| first.start))
}

#[test]
fn a_mirror_keeps_its_past_epochs_if_the_first_batch_reaches_below_its_start() {
    let mut trio = mirror_with_past();
    assert_eq!(trio.copy(&[plain(2, 2, 10)]), Some(Ok(4)));
    for id in 1..=3 {
        assert_eq!(first_with_epoch(&mut trio, id), [Some(0); 2], "broker {id}");
    }
}

#[test]
fn a_rewind_that_begins_anew_drops_the_past_epochs_of_an_empty_log() {
    let mut trio = mirror_with_past();
    assert_eq!(first_with_epoch(&mut trio, 1), [Some(0); 2]);
    trio.rewind_to(RewindTo::Empty(3));
    assert_eq!(first_with_epoch(&mut trio, 1), [None; 2]);
}
