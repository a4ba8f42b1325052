//! A partition that is backed up or being restored, over real logs.

use super::super::extract::ExtractRoom;
use super::compaction::compacted_topic;
use super::foreign::{SOURCE_EPOCH, in_transaction, marker, numbered, plain, stamped};
use super::*;
use broker_replica::foreign::BackupView;
use protocol::batch::batches;
use protocol::extract::{Extract, ExtractRequest, Position};
use protocol::ids::HistoryId;
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::image::MetadataImage;
use std::sync::atomic::AtomicUsize;

const HISTORY: HistoryId = HistoryId(Uuid::from_u128(3));

fn position(offset: u64, epoch: LeaderEpoch) -> Position {
    Position { offset, epoch: Some(epoch.0) }
}

fn request(from: u64, upto: u64) -> ExtractRequest {
    ExtractRequest { at: AT, from, upto, max_bytes: 1 << 20, checks: Vec::new(), with_aborted: false }
}

/// First offset, end and number of records of each batch.
fn spans(extract: &Extract) -> Vec<(u64, u64, u32)> {
    let headers = batches(&extract.batches).map(|batch| Header::parse(&batch.expect("whole")).expect("whole"));
    headers.map(|header| (header.base_offset, header.next_offset(), header.record_count)).collect()
}

impl Trio {
    pub(super) fn restoring() -> Self {
        let mut trio = Self::new();
        trio.commit(|view| {
            view.leader_epoch = LeaderEpoch(SOURCE_EPOCH + LINK_EPOCH_GAP);
            (view.foreign.log.own_from, view.foreign.log.restored_below) = (view.leader_epoch, view.leader_epoch);
            (view.config.takes_gaps, view.foreign.is_restoring) = (true, true);
        });
        trio.settle();
        trio
    }

    fn back_up(&mut self, history: HistoryId, holds_back: bool) {
        self.commit(|view| view.foreign.backup = Some(BackupView { history, holds_back }));
    }

    fn extract(&mut self, id: u32, request: &ExtractRequest) -> Result<Extract, ErrorCode> {
        self.with(id, |p, now, out| p.extract(request, &mut ExtractRoom::new(1 << 20), now, out))
    }

    fn agrees(&mut self, id: u32, checks: &[Position]) -> Vec<bool> {
        self.extract(id, &ExtractRequest { checks: checks.to_vec(), ..request(0, 0) }).expect("it leads").agrees
    }

    /// The log start after retention has deleted all that it may.
    fn retain_nothing(&mut self, id: u32) -> u64 {
        let config = TopicConfig { retention_bytes: Some(0), ..MetadataImage::default().topic_config(AT.topic) };
        self.with(id, |p, now, out| p.retain(&config, ExpiryTime::exactly(1_000), now, out));
        self.settle();
        self.log(id).0
    }
}

#[test]
fn a_mirror_takes_the_holes_of_its_source_only_while_it_is_empty_and_a_restore_at_any_time() {
    for (is_restore, named, expected) in [(false, [5, 0], 5), (false, [0, 5], 0), (true, [0, 5], 5), (true, [5, 0], 5)]
    {
        let mut trio = if is_restore { Trio::restoring() } else { Trio::mirror() };
        for (offset, salvaged_in) in (0..2).zip(named) {
            trio.offer_salvaged(offset, &[plain(offset, 1, 10)], salvaged_in);
            trio.settle();
            assert_eq!(trio.last_outcome(), Some(Ok(offset + 1)));
        }
        assert_eq!([1, 2, 3].map(|id| trio.with(id, |p, _, _| p.log.basis().salvaged_in)), [expected; 3]);
        assert_eq!(trio.with(1, |p, _, _| p.replica().log_shape()).expect("it leads").salvaged_in, expected);
        let epoch = trio.view.leader_epoch;
        let history = trio.with(1, |p, _, _| p.history(epoch)).expect("it knows its high watermark");
        assert_eq!(history.basis.unwrap_or_default().salvaged_in, expected);
    }
}

#[test]
fn only_a_leader_with_a_lease_gives_out_batches_and_only_committed_ones() {
    let mut trio = Trio::new();
    (0..2).for_each(|_| trio.produce(1, "a", 2, Acks::All));
    trio.settle();
    trio.produce(1, "b", 2, Acks::All);
    let all = trio.extract(1, &request(0, 100)).expect("it leads");
    assert_eq!((spans(&all), all.high_watermark, all.compacted), (vec![(0, 2, 2), (2, 4, 2)], 4, Position::default()));
    let mut of = |from, upto| spans(&trio.extract(1, &request(from, upto)).expect("it leads"));
    assert_eq!([of(0, 2), of(0, 1), of(4, 6), of(9, 12)], [vec![(0, 2, 2)], vec![(0, 2, 2)], vec![], vec![]]);
    assert_eq!(trio.extract(2, &request(0, 4)), Err(ErrorCode::NotLeader));
    trio.now.lease.valid_until = 0;
    assert_eq!(trio.extract(1, &request(0, 4)), Err(ErrorCode::LeaseExpired));
}

#[test]
fn only_the_first_batch_of_all_may_exceed_the_room() {
    let mut trio = Trio::new();
    (0..2).for_each(|_| trio.produce(1, &"a".repeat(1_000), 1, Acks::All));
    trio.settle();
    for (bytes, expected) in [(0, [0, 0]), (10, [1, 0]), (1_500, [1, 0]), (3_000, [1, 1])] {
        let (mut room, small) = (ExtractRoom::new(bytes), ExtractRequest { max_bytes: 1, ..request(0, 2) });
        let mut count =
            || spans(&trio.with(1, |p, now, out| p.extract(&small, &mut room, now, out)).expect("led")).len();
        assert_eq!([count(), count()], expected, "with room for {bytes} bytes");
    }
}

#[test]
fn a_position_is_found_only_in_the_history_that_has_led_to_it() {
    let mut trio = Trio::new();
    let first = trio.view.leader_epoch;
    trio.produce(1, "a", 2, Acks::All);
    trio.settle();
    trio.lead(2);
    trio.settle();
    let second = trio.view.leader_epoch;
    trio.produce(2, "b", 2, Acks::All);
    trio.settle();
    let began_at = |offset| Position { offset, epoch: None };
    let checks =
        [position(2, first), position(4, second), position(4, first), position(5, second), began_at(0), began_at(2)];
    assert_eq!(trio.agrees(2, &checks), [true, true, false, false, true, false]);
    trio.with(2, |p, now, out| p.step(Input::Retain { upto: 4 }, now, out));
    assert_eq!(trio.agrees(2, &checks), [true, true, false, false, true, true]);
}

#[test]
fn missing_offsets_raise_the_horizon_also_in_a_replica_that_never_compacted() {
    let mut trio = Trio::compacted();
    (0..4).for_each(|_| trio.put("key", Some("value")));
    trio.finalize_segment();
    trio.compact(1, 1_000);
    let end = position(5, trio.view.leader_epoch);
    trio.replace_disk(3);
    for id in [1, 3] {
        trio.lead(id);
        trio.settle();
        let mut read = |from, upto| trio.extract(id, &request(from, upto)).expect("it leads");
        let (whole, within, behind) = (read(0, 4), read(1, 2), read(4, 5));
        assert_eq!((spans(&whole).last(), whole.compacted), (Some(&(3, 4, 1)), end), "broker {id}");
        assert_eq!((spans(&within), within.compacted), (vec![(1, 2, 0)], end), "broker {id}");
        assert_eq!((spans(&behind), behind.compacted), (vec![(4, 5, 1)], Position::default()), "broker {id}");
    }
}

#[test]
fn nothing_is_deleted_or_compacted_beyond_what_this_history_of_the_backup_has() {
    let mut trio = Trio::compacted();
    trio.back_up(HISTORY, true);
    for _ in 0..3 {
        trio.put("key", Some("value"));
        trio.finalize_segment();
    }
    let epoch = trio.view.leader_epoch;
    let mut with_keep = |history, stored| {
        (1..=2).for_each(|id| trio.with(id, |p, _, _| p.keep_stored(history, stored)));
        let compacts =
            trio.with(2, |p, _, _| p.compaction_need(&compacted_topic(), ExpiryTime::exactly(1_000))).is_some();
        (compacts, trio.retain_nothing(1))
    };
    assert_eq!(with_keep(HistoryId::default(), position(6, epoch)), (false, 0), "of another history");
    assert_eq!(with_keep(HISTORY, position(6, epoch.next())), (false, 0), "of records that this log does not have");
    assert_eq!(with_keep(HISTORY, position(2, epoch)), (true, 1), "the second segment ends at 3");
    trio.back_up(HISTORY, false);
    assert_eq!(trio.retain_nothing(1), 5);
}

#[test]
fn uncommitted_records_do_not_count_towards_the_size_that_retention_keeps() {
    let mut trio = Trio::new();
    let config = TopicConfig { retention_bytes: Some(1_500), ..MetadataImage::default().topic_config(AT.topic) };
    let value = "a".repeat(1_000);
    for _ in 0..3 {
        trio.produce(1, &value, 1, Acks::All);
        trio.settle();
        trio.with(1, |p, _, _| p.log.roll()).expect("room");
        trio.settle();
    }
    trio.produce(1, "small", 1, Acks::All);
    trio.settle();
    trio.produce(1, &value, 2, Acks::All);
    for (high_watermark, start) in [(4, 1), (6, 3)] {
        assert_eq!(trio.with(1, |p, _, _| (p.replica.high_watermark(), p.log.end_offset())), (high_watermark, 6));
        trio.with(1, |p, now, out| p.retain(&config, ExpiryTime::exactly(1_000), now, out));
        trio.settle();
        assert_eq!(trio.log(1).0, start);
    }
}

#[test]
fn a_keep_counts_only_up_to_where_its_epoch_ends_in_this_log() {
    let mut trio = Trio::new();
    trio.back_up(HISTORY, true);
    let lost = position(9, trio.view.leader_epoch);
    trio.produce(1, "a", 2, Acks::All);
    trio.settle();
    trio.lead(2);
    trio.settle();
    trio.produce(2, "b", 10, Acks::All);
    trio.settle();
    trio.with(2, |p, _, _| p.keep_stored(HISTORY, lost));
    assert_eq!(trio.with(2, |p, _, _| p.held_for_backup()), 2);
}

#[test]
fn a_partition_that_is_being_restored_serves_no_client_and_loses_no_record() {
    let mut trio = Trio::restoring();
    assert_eq!(trio.copy(&[plain(0, 2, 10), in_transaction(2, 7, 0)]), Some(Ok(3)));
    let restoring = ErrorCode::TopicRestoring;
    assert_eq!(trio.send(plain(0, 1, 10)), Some(Err(restoring)));
    assert_eq!(trio.fetch_at(0, None, None), Err(ReadRefusal::Code(restoring)));
    assert_eq!(trio.view.foreign.delete_refusal(), Some(restoring));
    assert_eq!(trio.end_transaction(7), Some(Ok(3)), "a live transaction has nothing to end here");
    trio.with(1, |p, _, _| p.log.roll()).expect("room");
    assert_eq!(trio.copy(&[plain(3, 1, 10)]), Some(Ok(4)));
    assert_eq!(trio.retain_nothing(1), 0);
    trio.commit(|view| view.foreign.is_restoring = false);
    trio.settle();
    trio.assert_equal(5);
    let all = trio.extract(1, &ExtractRequest { with_aborted: true, ..request(0, 5) }).expect("it leads");
    assert_eq!((all.aborted, all.last_stable), (vec![(7, 2)], 5));
    assert_eq!(trio.copy(&[plain(5, 1, 10)]), Some(Err(ErrorCode::WrongLinkState)));
}

#[test]
fn no_replica_waits_for_a_restored_transaction_whose_records_were_trimmed() {
    let mut trio = Trio::restoring();
    trio.put_to_sleep(3);
    // Otherwise the leader would remember that broker 3 is caught up.
    trio.lead(1);
    trio.wait(1_000);
    assert_eq!(trio.copy(&[in_transaction(0, 7, 0), plain(1, 1, 10), plain(2, 1, 10)]), Some(Ok(3)));
    // Broker 3 copies the log from its new start. Broker 2 hears of that start only when the restore has ended.
    trio.cut_off.insert(BrokerId(2));
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: 2 }, now, out));
    trio.settle();
    trio.cut_off.remove(&BrokerId(3));
    trio.commit(|view| _ = view.isr.remove(&BrokerId(2)));
    trio.lead(1);
    trio.wait(1_000);
    assert_eq!((trio.log(3).0, trio.log(2).0, trio.view.isr.len()), (2, 0, 2));
    trio.lead(3);
    trio.commit(|view| view.foreign.is_restoring = false);
    trio.reconnect();
    trio.assert_equal(3);
    for (id, node) in &trio.nodes {
        assert_eq!(node.partition.replica.last_stable_offset(), 3, "broker {id}");
    }
}

#[test]
fn a_new_leader_of_a_restore_that_skips_damage_appends_only_once_no_replica_has_another_tail() {
    let mut trio = Trio::restoring();
    trio.commit(|view| view.foreign.skips_damaged = true);
    assert_eq!(trio.copy(&[plain(0, 1, 10)]), Some(Ok(1)));
    // Broker 3 gets a hole at offset 1, which broker 2 can read when it leads.
    trio.cut_off.insert(BrokerId(2));
    assert_eq!(trio.copy(&[plain(2, 1, 10)]), None);
    trio.cut_off.clear();
    trio.cut_off.insert(BrokerId(3));
    trio.lead(2);
    trio.wait(1_000);
    let whole = [plain(1, 1, 10), plain(2, 1, 10)];
    assert_eq!(trio.copy(&whole), Some(Err(ErrorCode::NotEnoughReplicas)));
    assert_eq!(trio.with(2, |p, _, _| p.replica().log_shape().map(|shape| shape.awaits_replicas)), Ok(true));
    trio.reconnect();
    assert_eq!(trio.copy(&whole), Some(Ok(3)));
    trio.assert_equal(3);
}

#[test]
fn a_live_producers_batch_never_passes_for_a_retry_of_a_restored_one() {
    for restarts in [false, true] {
        let mut trio = Trio::restoring();
        trio.copy(&[stamped(numbered(7, 0), 0, SOURCE_EPOCH), in_transaction(1, 8, 0), marker(2, 8, true)]);
        trio.commit(|view| view.foreign.is_restoring = false);
        if restarts {
            trio.power_cycle(2);
        }
        for leader in [2, 3] {
            trio.lead(leader);
            trio.wait(1_000);
            assert_eq!(trio.send(numbered(7, 0)), Some(Ok(3)), "stored once, with broker {leader} as leader");
        }
        trio.assert_equal(4);
    }
}

#[test]
fn many_small_foreign_batches_take_few_writes_in_every_replica() {
    let (mut trio, writes) = (Trio::restoring(), Arc::new(AtomicUsize::new(0)));
    for node in trio.nodes.values() {
        let writes = writes.clone();
        node.storage.set_hook(Some(Box::new(move |call: &Call<'_>| {
            writes.fetch_add(usize::from(call.op == Op::Write), Ordering::Relaxed);
            None
        })));
    }
    let all: Vec<_> = (0..600).map(|base| plain(base, 1, 10)).collect();
    assert_eq!(trio.copy(&all), Some(Ok(600)));
    assert!(writes.load(Ordering::Relaxed) < 200, "{writes:?} for 1,800 batches");
    trio.assert_equal(600);
    trio.power_cycle(3);
    assert!(trio.log(3).2 == all.concat());
}
