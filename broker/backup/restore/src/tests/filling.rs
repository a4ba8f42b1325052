//! What leaders append.

use archive::Expiry;
use archive::store::StoreError;
use archive::testing::{Fault, Op, batch, block_on, partition};
use bytes::Bytes;
use parking_lot::Mutex;
use protocol::batch::{self as batches, BatchInfo, Limits, Origin};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, RestoreId};
use protocol::rpc::pb::archivist::v1::{RestoreSurvey, Suspect};
use protocol::rpc::pb::backup::v1::RestoreBackupRequest;
use protocol::rpc::pb::backup::v1::restore_backup_request::Moment;

use super::world::{Log, World, topic, whole};
use crate::goal::Extent;
use crate::lane::{Lane, Tag};
use crate::limits::HOLE_OFFSETS_MAX;
use crate::{Notes, Shape};

fn rounds(count: usize) -> World {
    let mut world = World::new(1);
    (0..count).for_each(|_| _ = world.round());
    world
}

fn survey(world: &World) -> RestoreSurvey {
    world.notes.survey(world.share().restore.id, world.logs.ends())
}

fn filled(world: &World) -> Vec<bool> {
    survey(world).partitions.iter().map(|one| one.is_filled).collect()
}

/// Takes a cut whose pack is then lost. Returns the pack and its name.
fn lose_a_round(world: &mut World) -> (String, Bytes) {
    let before = world.scribe.store.names();
    world.round();
    let mut names = world.scribe.store.names().into_iter();
    let name = names.find(|name| name.contains("packs/") && !before.contains(name)).unwrap();
    let pack = world.scribe.store.get(&name).unwrap();
    world.scribe.store.remove(&name);
    (name, pack)
}

fn left_out(world: &World) -> Vec<Vec<(u64, u64)>> {
    let partitions = survey(world).partitions;
    partitions.iter().map(|one| one.skipped.iter().map(|range| (range.base, range.end)).collect()).collect()
}

#[test]
fn a_log_gets_each_batch_once_whichever_append_fails() {
    for failing in 1..=8 {
        let world = rounds(4);
        world.restore(&whole()).unwrap();
        world.logs.0.lock().failing = Some(failing);
        assert!(world.fill());
        for at in [partition(1, 0), partition(1, 1)] {
            assert_eq!(world.logs.log(at).bytes, world.scribe.log(at), "append {failing} failed");
        }
        assert_eq!(filled(&world), [true, true]);
    }
}

#[test]
fn an_earlier_cut_goes_under_another_name_and_ends_where_it_ended() {
    let world = rounds(3);
    world.restore(&RestoreBackupRequest { moment: Some(Moment::Cut(2)), ..topic("orders", "orders-old") }).unwrap();
    assert!(world.fill());
    let log = world.logs.log(partition(100, 1));
    assert_eq!(log.end, 20);
    assert!(world.scribe.log(partition(1, 1)).starts_with(&log.bytes));
    assert_eq!(world.image().topics.by_name("orders-old").unwrap().id, partition(100, 1).topic);
}

#[test]
fn a_partition_that_cannot_commit_holds_up_no_other_and_follows_later() {
    let world = rounds(3);
    world.restore(&whole()).unwrap();
    world.logs.0.lock().refusing.insert(partition(1, 0));
    assert!(!world.fill());
    assert_eq!(filled(&world), [false, true]);
    let error = ApiError::from(survey(&world).partitions[0].error.clone().unwrap());
    assert_eq!(error.code, ErrorCode::NotEnoughReplicas);
    world.logs.0.lock().refusing.clear();
    assert!(world.fill());
    assert_eq!(world.logs.log(partition(1, 0)).bytes, world.scribe.log(partition(1, 0)));
    assert_eq!(survey(&world).partitions[0].error, None);
}

#[test]
fn a_log_that_is_not_open_is_reported_only_once_the_others_are_filled() {
    let world = rounds(3);
    world.restore(&whole()).unwrap();
    world.logs.0.lock().unopened.insert(partition(1, 0));
    for is_busy in [true, false] {
        world.logs.0.lock().is_frozen = is_busy;
        assert!(!world.fill());
        assert_eq!(filled(&world), [false, !is_busy]);
        assert_eq!(survey(&world).partitions[0].error.is_none(), is_busy);
    }
}

#[test]
fn a_leader_that_waits_for_its_replicas_is_left_alone_unless_its_log_is_complete() {
    let mut world = rounds(4);
    world.restore(&RestoreBackupRequest { skip_damaged: true, ..whole() }).unwrap();
    world.logs.0.lock().awaits_replicas = true;
    assert!(!world.fill());
    assert_eq!(world.logs.0.lock().appends, 0);
    assert!(survey(&world).partitions[0].error.is_some());

    world.logs.0.lock().awaits_replicas = false;
    assert!(world.fill());
    world.logs.0.lock().awaits_replicas = true;
    world.notes = Notes::default();
    assert!(world.fill());
}

#[test]
fn appends_do_not_wait_for_commits_and_nothing_is_filled_without_them() {
    let world = rounds(4);
    world.restore(&whole()).unwrap();
    world.logs.0.lock().is_frozen = true;
    assert!(!world.fill());
    assert!(world.logs.0.lock().appends >= 4);
    assert_eq!(filled(&world), [false, false]);
}

#[test]
fn a_place_that_cannot_be_read_is_passed_on_whether_or_not_it_is_skipped() {
    for skip_damaged in [false, true] {
        let mut world = rounds(1);
        lose_a_round(&mut world);
        let newest = world.round();
        world.restore(&RestoreBackupRequest { skip_damaged, ..whole() }).unwrap();
        let met = Mutex::new(Vec::<Suspect>::new());
        assert_eq!(world.fill_reporting(&|suspect| met.lock().push(suspect)), skip_damaged);
        let first = met.into_inner().remove(0);
        assert_eq!((first.cut, first.place.map(|place| place.base)), (newest, Some(10)));
    }
}

#[test]
fn damage_stops_a_restore_and_is_reported() {
    let mut world = rounds(1);
    lose_a_round(&mut world);
    world.round();
    world.restore(&whole()).unwrap();
    assert!(!world.fill());
    assert_eq!(filled(&world), [false, false]);
    assert!(world.logs.log(partition(1, 0)).end <= 10);
    assert_eq!(ApiError::from(survey(&world).error.unwrap()).code, ErrorCode::BackupDamaged);
}

#[test]
fn skipped_records_are_counted_also_by_a_leader_that_finds_the_log_complete() {
    let mut world = rounds(1);
    lose_a_round(&mut world);
    world.round();
    lose_a_round(&mut world);
    world.restore(&RestoreBackupRequest { skip_damaged: true, ..whole() }).unwrap();
    for _process in 0..2 {
        world.notes = Notes::default();
        assert!(world.fill());
        let report = survey(&world).partitions.remove(0);
        let ranges: Vec<_> = report.skipped.iter().map(|range| (range.base, range.end)).collect();
        assert_eq!((ranges, report.skipped_records), (vec![(10, 20), (30, 40)], 20));
        assert_eq!(world.logs.log(partition(1, 0)).end, 40);
    }
}

#[test]
fn the_report_names_the_holes_of_the_log_however_the_damage_changes() {
    let mut world = rounds(1);
    let (name, pack) = lose_a_round(&mut world);
    // Compaction has removed the offsets 20 to 24, so the next pack begins with a gap.
    for at in [partition(1, 0), partition(1, 1)] {
        world.scribe.row(at).end.as_mut().unwrap().offset += 5;
    }
    let (compacted_name, compacted) = lose_a_round(&mut world);
    world.scribe.store.put(&compacted_name, compacted);
    world.restore(&RestoreBackupRequest { skip_damaged: true, ..whole() }).unwrap();
    // Both partitions skip the pack, but only the hole of the second reaches its log before the pack is back.
    world.logs.0.lock().refusing.insert(partition(1, 0));
    assert!(!world.fill());
    world.logs.0.lock().refusing.clear();
    world.scribe.store.put(&name, pack);
    assert!(world.fill());
    assert_eq!(world.logs.log(partition(1, 0)).bytes, world.scribe.log(partition(1, 0)));
    assert_eq!(left_out(&world), [vec![], vec![(10, 20)]]);
    for is_lost_again in [false, true] {
        if is_lost_again {
            world.scribe.store.remove(&name);
            world.scribe.store.remove(&compacted_name);
        }
        world.notes = Notes::default();
        assert!(world.fill());
        assert_eq!(left_out(&world), [vec![], vec![(10, 20)]], "a new leader; lost again: {is_lost_again}");
    }
}

fn tag() -> Tag {
    Tag::of(RestoreId::default())
}

/// The lane of a restore that skips damage, for a log that has one hole in epoch 3 below `log_end`.
fn lane_with_a_hole(end: u64, log_end: u64) -> Lane {
    let shape = Shape { leader_epoch: LeaderEpoch(9), end: log_end, last_epoch: Some(3), ..Shape::default() };
    let mut lane =
        Lane::new(partition(1, 0), Extent { start: 0, end, epoch: 4, ..Extent::default() }, shape, Some((tag(), 0)));
    let (_, infos) = tag().hole(&(0..log_end), 3).unwrap();
    lane.recall(&[infos[0].header]);
    lane
}

#[test]
fn a_batch_within_which_the_log_ends_is_left_out_if_damage_is_skipped() {
    let mut lane = lane_with_a_hole(20, 9);
    let next = batch(10, 10, 4);
    let bytes = Bytes::from([batch(0, 10, 4), next.clone()].concat());
    let check = |one: Bytes| batches::check(&one, &Limits::default(), Origin::Cluster).unwrap();
    let infos: Vec<BatchInfo> = batches::batches(&bytes).map(Result::unwrap).map(check).collect();
    let append = lane.take(0, &bytes, &infos).unwrap().unwrap();
    assert_eq!((append.from, append.infos.len()), (9, 2));
    assert_eq!(append.batches.to_vec(), [tag().hole(&(9..10), 3).unwrap().0, next].concat());
    assert_eq!(lane.take_left_out().into_iter().flatten().count(), 10);
    assert!(lane.close().unwrap().is_none());
}

#[test]
fn a_hole_at_the_end_of_the_cut_ends_in_the_epoch_of_the_cut() {
    let mut lane = lane_with_a_hole(20, 9);
    let append = lane.skip(9, 20).unwrap().unwrap();
    let hole = |offsets, epoch| tag().hole(&offsets, epoch).unwrap().0;
    assert_eq!(append.batches.to_vec(), [hole(9..19, 3), hole(19..20, 4)].concat());
    assert!(lane.close().unwrap().is_none());
}

#[test]
fn a_log_counts_as_salvaged_if_the_restore_leaves_a_hole_or_its_source_may_have_had_one() {
    let (bytes, infos) = piece(0, 10);
    for (may_have_holes, salvaged_in) in [(false, 0), (true, 9)] {
        let shape = Shape { leader_epoch: LeaderEpoch(9), ..Shape::default() };
        let extent = Extent { end: 20, may_have_holes, ..Extent::default() };
        let mut lane = Lane::new(partition(1, 0), extent, shape, Some((tag(), 0)));
        assert_eq!(lane.take(0, &bytes, &infos).unwrap().unwrap().salvaged_in, salvaged_in);
        assert_eq!(lane.skip(10, 20).unwrap().unwrap().salvaged_in, 9);
    }
}

#[test]
fn a_log_is_restored_as_one_with_holes_if_any_of_its_records_were_uploaded_after_a_salvage() {
    // Cut 2 is complete only with the uploads of cut 3.
    for (cut, has_holes) in [(1, false), (2, true), (3, true)] {
        let (mut world, salvaged, sound) = (rounds(1), partition(1, 0), partition(1, 1));
        world.scribe.produce(salvaged, 10);
        world.scribe.cut(false);
        world.scribe.row(salvaged).copy.as_mut().unwrap().may_have_holes = true;
        world.round();
        world.restore(&RestoreBackupRequest { moment: Some(Moment::Cut(cut)), ..whole() }).unwrap();
        assert!(world.fill());
        let logs = world.logs.0.lock();
        assert_eq!((logs.salvaged_in[&salvaged] > 0, logs.salvaged_in[&sound]), (has_holes, 0), "cut {cut}");
    }
}

#[test]
fn a_hole_is_limited_in_length_and_ends_within_the_cut() {
    let too_far = 10 + HOLE_OFFSETS_MAX;
    assert_eq!(lane_with_a_hole(too_far, 9).skip(9, too_far).unwrap_err().code, ErrorCode::BackupDamaged);
    assert_eq!(lane_with_a_hole(20, 9).skip(9, 21).unwrap_err().code, ErrorCode::BackupDamaged);
}

#[test]
fn a_log_that_has_been_open_is_not_touched() {
    let world = rounds(2);
    world.restore(&whole()).unwrap();
    for at in [partition(1, 0), partition(1, 1)] {
        world.logs.0.lock().logs.insert(at, Log { start: 5, end: 25, bytes: Vec::new() });
    }
    assert!(world.fill());
    assert_eq!(world.logs.0.lock().appends, 0);
    assert_eq!(filled(&world), [true, true]);
}

fn lane(start: u64, end: u64, log_end: u64) -> Lane {
    let shape = Shape { leader_epoch: LeaderEpoch(9), start, end: log_end, ..Shape::default() };
    Lane::new(partition(1, 0), Extent { start, end, ..Extent::default() }, shape, None)
}

fn piece(base: u64, records: u32) -> (Bytes, Vec<BatchInfo>) {
    let bytes = Bytes::from(batch(base, records, 0));
    let info = batches::check(&bytes, &Limits::default(), Origin::Cluster).unwrap();
    (bytes, vec![info])
}

#[test]
fn a_backup_with_a_hole_or_an_early_end_is_an_error_and_never_a_gap() {
    let (bytes, infos) = piece(10, 10);
    assert_eq!(lane(0, 20, 0).take(10, &bytes, &infos).unwrap_err().code, ErrorCode::BackupDamaged);
    assert_eq!(lane(0, 15, 10).take(10, &bytes, &infos).unwrap_err().code, ErrorCode::BackupDamaged);
    let mut short = lane(0, 30, 10);
    assert_eq!(short.take(10, &bytes, &infos).unwrap().unwrap().from, 10);
    assert_eq!(short.close().unwrap_err().code, ErrorCode::BackupDamaged);
}

#[test]
fn only_an_empty_log_takes_a_batch_that_begins_before_its_end() {
    let (bytes, infos) = piece(10, 10);
    assert_eq!(lane(15, 20, 15).take(15, &bytes, &infos).unwrap().unwrap().from, 15);
    assert_eq!(lane(0, 20, 15).take(15, &bytes, &infos).unwrap_err().code, ErrorCode::BackupDamaged);
}

#[test]
fn a_log_is_trimmed_to_a_start_within_a_batch_of_a_sealed_stretch() {
    let mut world = rounds(2);
    let at = partition(1, 0);
    world.scribe.seal(at);
    world.scribe.row(at).start = 15;
    world.round();
    world.restore(&whole()).unwrap();
    // The leader has taken the first batch whole, and has died before it could trim.
    let bytes = world.scribe.batches(at, 10..20);
    world.logs.0.lock().logs.insert(at, Log { start: 10, end: 20, bytes });
    assert!(world.fill());
    let log = world.logs.log(at);
    assert_eq!((log.start, log.bytes), (15, world.scribe.batches(at, 10..30)));
}

/// `has_begun`: the leader has loaded the cut, but has appended nothing.
fn restore_without_a_pin(world: &World, request: &RestoreBackupRequest, has_begun: bool) {
    let denied = || Fault::Before(StoreError::Refused("read only".to_owned()));
    world.scribe.store.set_faults(move |op, _| matches!(op, Op::Create).then(denied));
    world.restore(request).unwrap();
    world.scribe.store.set_faults(|_, _| None);
    if has_begun {
        world.logs.0.lock().unopened.extend([partition(1, 0), partition(1, 1)]);
        assert!(!world.fill());
        world.logs.0.lock().unopened.clear();
    }
}

#[test]
fn a_restore_without_a_pin_takes_nothing_from_a_cut_that_has_replaced_one_of_its_own() {
    // Cut 2 is complete only with the uploads of cut 3.
    for (chosen, has_begun, skip_damaged) in [(3, false, false), (3, true, true), (2, false, true), (2, true, false)] {
        let mut world = rounds(1);
        world.scribe.produce(partition(1, 0), 10);
        world.scribe.cut(false);
        world.round();
        let request = RestoreBackupRequest { moment: Some(Moment::Cut(chosen)), skip_damaged, ..whole() };
        restore_without_a_pin(&world, &request, has_begun);
        let (archive, store, share) = (&world.scribe.archive, &world.scribe.store, world.share());
        let name = store.names().into_iter().find(|name| name.ends_with("/cuts/000000/000/000000000003")).unwrap();
        let (original, mut other) = (store.get(&name).unwrap(), block_on(archive.read_cut(3)).unwrap().cut);
        other.time_ms += 1;
        store.remove(&name);
        block_on(archive.write_cut(&archive.encode_cut(&other, &[]).unwrap())).unwrap();
        assert!(!world.fill());
        assert_eq!(world.logs.0.lock().appends, 0);
        let of_overseer = block_on(crate::load_goal(&world.source, &share.restore, &share.topics)).unwrap_err();
        for error in [survey(&world).error.unwrap().into(), of_overseer, world.refusal(&request)] {
            assert!(error.code == ErrorCode::BackupDamaged && error.message.contains("has lost cut 3"), "{error}");
        }
        store.put(&name, original);
        assert!(world.fill());
    }
}

#[test]
fn a_restore_with_the_random_id_of_an_older_release_goes_on() {
    let world = rounds(2);
    world.restore(&whole()).unwrap();
    let mut share = world.share();
    share.restore.id = protocol::rpc::backup::restore_id(&[7; 16]).unwrap();
    block_on(crate::load_goal(&world.source, &share.restore, &share.topics)).unwrap();
}

#[test]
fn a_cut_that_could_not_be_pinned_and_expires_fills_nothing_and_the_cause_is_named() {
    for (has_begun, skip_damaged) in [(false, false), (true, false), (true, true)] {
        let world = rounds(2);
        restore_without_a_pin(&world, &RestoreBackupRequest { skip_damaged, ..whole() }, has_begun);
        assert_expiry_stops(world);
    }
}

#[test]
fn a_pin_that_the_store_has_refused_is_written_as_soon_as_it_allows_that() {
    let mut world = rounds(2);
    restore_without_a_pin(&world, &whole(), false);
    let restore = world.share().restore;
    block_on(crate::renew_pin(&world.source, &restore, restore.began_ms)).unwrap();
    world.scribe.remove_topic(1);
    (0..5).for_each(|_| _ = world.scribe.cut(true));
    let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
    block_on(world.scribe.archive.expire(&expiry, &|_| {})).unwrap();
    assert!(world.fill());
}

fn assert_expiry_stops(mut world: World) {
    world.scribe.remove_topic(1);
    (0..5).for_each(|_| _ = world.scribe.cut(true));
    let expiry = Expiry { keep_ms: 1, is_dry_run: false, lock_until_ms: None };
    block_on(world.scribe.archive.expire(&expiry, &|_| {})).unwrap();
    assert!(!world.fill());
    assert_eq!(filled(&world), [false, false]);
    let share = world.share();
    let of_overseer = block_on(crate::load_goal(&world.source, &share.restore, &share.topics)).unwrap_err();
    for error in [survey(&world).error.unwrap().into(), of_overseer] {
        assert!(error.code == ErrorCode::NotInBackup && error.message.contains("cut 2 was not pinned"), "{error}");
    }
}
