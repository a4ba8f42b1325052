//! Damage that cannot be mended. A fatal error panics in these tests.

use super::lending::{change, diverge, elect, following, run_lent};
use super::recoveries::{noticed, recovered_image, reported};
use super::*;
use crate::disk::checkpoints::{Checkpoints, NoCheckpoints};
use crate::disk::recovery::{recover, recover_keeping};
use crate::mailbox::repair::RepairOrder;
use crate::partition::notices::{Kind, Notice, of_last_writes};
use crate::partition::recent_tails::RecentTails;
use crate::partition::{damaged_logs, moved_logs, set_aside};
use log::registry::Registry;
use protocol::metadata::record::{RecoveryState, UncleanElection};

fn lost_writes(core: &Core) -> Vec<Notice> {
    let recent = RecentTails::default().list(&core.data, core.io.wall_ms(), 0).expect("lists");
    of_last_writes(&core.data, &recent).expect("lists")
}

fn damage(core: &Core, disk: &MemStorage, file: &str, position: u64) {
    let path = core.data.partition_dir(at(10, 0).topic.0, 0).join(file);
    assert!(disk.flip(&path, position, 1).expect("it exists"));
}

fn tick(core: &mut Core) {
    core.finish_turn(NOW);
    core.run_housekeeping(NOW);
}

fn role(core: &Core) -> RoleName {
    core.partition(at(10, 0)).expect("it is placed here").replica().role()
}

fn only(id: u32) -> Option<Vec<BrokerId>> {
    Some(vec![BrokerId(id)])
}

#[test]
fn a_damaged_leader_refuses_requests_and_is_copied_anew_once_another_leads() {
    let (mut core, first) = (following(&MemStorage::new()), at(10, 0));
    change(&mut core, elect(1));
    core.step(first, Input::DamageFound, NOW);
    core.plan_everything(NOW);
    core.check_leader(first, RequestId(1), None, NOW);
    assert_eq!(core.io.replies, [ProduceOutcome::Refused(ErrorCode::NotLeader)]);
    tick(&mut core);
    assert_eq!((&core.io.reports[..], end(&core, first)), (&[first][..], Some(1)));
    change(&mut core, elect(2));
    tick(&mut core);
    assert_eq!((role(&core), end(&core, first)), (RoleName::Idle, Some(1)), "it is still in the ISR");
    change(&mut core, PartitionChange { isr: only(2), ..PartitionChange::default() });
    tick(&mut core);
    assert!(matches!(role(&core), RoleName::Follower(..)));
    assert_eq!((end(&core, first), core.data.strays().expect("lists").len(), reported(&core)), (Some(0), 1, 0));
}

#[test]
fn an_empty_log_that_replaces_a_lost_one_counts_as_new_once_it_is_in_the_isr() {
    let (disk, first) = (MemStorage::new(), at(10, 0));
    let mut core = following(&disk);
    core.step(first, Input::DamageFound, NOW);
    tick(&mut core);
    change(&mut core, PartitionChange { isr: only(2), bump_leader_epoch: true, ..PartitionChange::default() });
    core.io.saves.clear();
    tick(&mut core);
    assert_eq!((end(&core, first), core.io.saves.len()), (Some(0), 0));
    change(&mut core, PartitionChange { isr: Some(vec![ME, BrokerId(2)]), ..PartitionChange::default() });
    core.step(first, Input::Tick, NOW);
    assert_eq!(core.io.saves, [RegistryEntry::Nothing]);
}

#[test]
fn an_empty_log_that_replaces_a_stray_counts_as_new_once_it_is_in_the_isr() {
    let (mut core, first) = (following(&MemStorage::new()), at(10, 0));
    change(&mut core, PartitionChange { isr: only(2), bump_leader_epoch: true, ..PartitionChange::default() });
    core.carry_out(Op::SetAside(first), EPOCH, NOW).expect("a sound disk");
    core.io.saves.clear();
    core.plan_everything(NOW);
    tick(&mut core);
    assert_eq!((end(&core, first), core.io.saves.len()), (Some(0), 0), "outside the ISR it proves nothing");
    change(&mut core, PartitionChange { isr: Some(vec![ME, BrokerId(2)]), ..PartitionChange::default() });
    core.step(first, Input::Tick, NOW);
    assert_eq!(core.io.saves, [RegistryEntry::Nothing]);
}

#[test]
fn a_follower_whose_truncation_meets_damage_keeps_its_log_until_the_next_leader_epoch() {
    let (disk, first) = (MemStorage::new(), at(10, 0));
    let mut core = following(&disk);
    change(&mut core, PartitionChange { isr: only(2), ..PartitionChange::default() });
    damage(&core, &disk, "00000000000000000000.log", log::limits::SEGMENT_HEADER_BYTES + 65);
    diverge(&mut core);
    run_lent(&mut core);
    tick(&mut core);
    assert_eq!((role(&core), end(&core, first)), (RoleName::Idle, Some(1)), "its leader may be adding it to the ISR");
    change(&mut core, PartitionChange { bump_leader_epoch: true, ..PartitionChange::default() });
    tick(&mut core);
    assert!(matches!((role(&core), end(&core, first)), (RoleName::Follower(..), Some(0))));
}

/// A shard that is named as leader after a start that had to read an open transaction, whose batch has lost its transactional bit and
/// its producer. Returns that batch as it was.
fn elected_without_producers(disk: &MemStorage) -> (Core, Vec<u8>) {
    let (mut core, first) = (core(disk), at(10, 0));
    let (mut log, _) = core.data.open_partition(first.topic.0, 0, LogConfig::default()).expect("a new log");
    log.store_producer_snapshot(b"torn").expect("room");
    let batches = [0, 1, 2].map(|offset| {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(7, 0, offset as i32);
        builder.push(0, None, Some(b"old"), &[]).expect("a small record");
        let mut batch = builder.build().expect("a small batch");
        protocol::batch::set_transactional(&mut batch, false);
        stamp(&mut batch, offset, 1);
        log.append(offset, &batch).expect("room");
        log.roll().expect("room");
        log.sync().expect("a sound disk");
        batch
    });
    let oldest = log.dir().join("00000000000000000000.log");
    log.close_clean().expect("a sound disk");
    for byte in [22, 50] {
        assert!(disk.flip(&oldest, log::limits::SEGMENT_HEADER_BYTES + byte, 4).expect("it exists"));
    }
    let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
    core.recovered = recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers").partitions;
    core.local.insert(first, Local::Closed);
    (core.io.mends, core.io.lent) = (true, Some(VecDeque::new()));
    take(&mut core, image());
    for id in [2, 1] {
        change(&mut core, elect(id));
    }
    turn_after(&mut core, 0);
    let [sound, ..] = batches;
    (core, sound)
}

fn turn_after(core: &mut Core, ms: Millis) {
    core.finish_turn(Now { at: NOW.at + ms, ..NOW });
    run_lent(core);
}

#[test]
fn a_replica_whose_producers_are_behind_damage_leads_only_once_that_is_mended() {
    let (mut core, sound) = elected_without_producers(&MemStorage::new());
    let first = at(10, 0);
    turn_after(&mut core, limits::STORE_RETRY_MS);
    assert_eq!((role(&core), end(&core, first), core.io.subscriptions.len()), (RoleName::Idle, Some(3), 0));
    let partition = core.partitions.get_mut(&first).expect("it is placed here");
    let flaw = partition.log().scrub(0).expect("it has records").step().expect("it opens").flaw.expect("damaged");
    let written = partition.mend(flaw.patch(sound).expect("the same batch")).expect("a sound disk");
    written.expect("the log is unchanged").sync().expect("a sound disk");
    turn_after(&mut core, 2 * limits::STORE_RETRY_MS);
    assert!(matches!(role(&core), RoleName::Leader(_)));
    let producers = core.partition(first).expect("it is placed here").replica().producers();
    assert_eq!((producers.count(), producers.batches().len(), producers.transactions().last_stable(3)), (1, 3, 0));
}

#[test]
fn a_replica_whose_producers_stay_behind_damage_retires() {
    let (mut core, _) = elected_without_producers(&MemStorage::new());
    let is_retired = |core: &Core| core.partition(at(10, 0)).expect("it is placed here").is_retired();
    turn_after(&mut core, limits::REPAIR_PATIENCE_MS - 1);
    assert!(!is_retired(&core));
    let late = Now { at: NOW.at + limits::REPAIR_PATIENCE_MS_MAX, ..NOW };
    core.io.lent = None;
    core.finish_turn(late);
    assert!(is_retired(&core));
}

/// A leader with three batches in one stretch, the first of which is damaged. Returns the other two.
fn leading_with_damage() -> (Core, Vec<u8>) {
    let (disk, first) = (MemStorage::new(), at(10, 0));
    let mut core = core(&disk);
    let (mut log, _) = core.data.open_partition(first.topic.0, 0, LogConfig::default()).expect("a new log");
    ["first", "second", "third"].into_iter().for_each(|value| append(&mut log, value));
    let later = log.read(2, 1 << 20, u64::MAX, true).expect("a sound disk").to_vec();
    log.close_clean().expect("a sound disk");
    let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
    core.recovered = recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers").partitions;
    core.local.insert(first, Local::Closed);
    core.io.mends = true;
    take(&mut core, image());
    for id in [2, 1] {
        change(&mut core, elect(id));
    }
    core.finish_turn(NOW);
    damage(&core, &disk, "00000000000000000000.log", log::limits::SEGMENT_HEADER_BYTES + 65);
    (core, later)
}

#[test]
fn a_damaged_replica_sends_another_what_is_left_of_a_stretch() {
    let (mut core, later) = leading_with_damage();
    let (reply, mut answer) = tokio::sync::oneshot::channel();
    core.on_repair_order(RepairOrder::Read(at(10, 0), 0..6, reply));
    assert_eq!(answer.try_recv().expect("it answers"), later);
}

#[test]
fn a_leader_gives_way_only_once_the_search_for_a_patch_has_failed() {
    let (mut core, first) = (leading_with_damage().0, at(10, 0));
    let found = log::Damage::new(Path::new("0.log"), 0, "flipped");
    let mut waits_after = |ms: Millis, seeking: Option<TopicPartition>| {
        core.io.seeking = seeking;
        let partition = core.partitions.get_mut(&first).expect("it is placed here");
        partition.awaits_repair(&found, Now { at: NOW.at + ms, ..NOW }, &mut core.io)
    };
    let late = 4 * limits::REPAIR_PATIENCE_MS;
    assert!(waits_after(0, None) && waits_after(late, Some(first)));
    assert!(!waits_after(late, None));
    let mut times = (late..limits::REPAIR_PATIENCE_MS_MAX).step_by(60_000);
    assert!(times.all(|ms| waits_after(ms, Some(first))) && !waits_after(limits::REPAIR_PATIENCE_MS_MAX, Some(first)));
}

/// An earlier start has found the log damaged, and died.
fn after_damaged_start(image: MetadataImage) -> Core {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    write(&core, at(10, 0));
    damage(&core, &disk, "state", 0);
    let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
    assert!(recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers").partitions[&at(10, 0)].damaged);
    tick(&mut core);
    take(&mut core, image);
    core
}

#[test]
fn a_log_that_a_start_has_found_damaged_is_reported_if_a_recovery_may_have_overruled_it() {
    let mut core = after_damaged_start(recovered_image(None));
    tick(&mut core);
    assert_eq!(reported(&core), 1);
}

#[test]
fn a_damaged_log_is_reported_unless_a_complete_replica_takes_over() {
    let none = PartitionChange { elr: Some(Vec::new()), ..PartitionChange::default() };
    let elected = PartitionChange { isr: only(2), elr: Some(Vec::new()), ..elect(2) };
    for (next, expected) in [(none, 1), (elected, 0)] {
        let mut core = after_damaged_start(image());
        let (leader, isr) = (LeaderChange::Nobody, Some(Vec::new()));
        change(&mut core, PartitionChange { leader, isr, elr: only(2), ..PartitionChange::default() });
        tick(&mut core);
        assert_eq!(reported(&core), 0);
        change(&mut core, next);
        tick(&mut core);
        assert_eq!(reported(&core), expected);
        assert!(!has_unjudged(&core));
    }
}

/// Broker 2 leads alone. This one keeps an old log with the offsets 0 to 3, and the copy that was to replace it is damaged.
fn with_damaged_copy() -> Core {
    with_damaged_copy_on(&MemStorage::new())
}

fn with_damaged_copy_on(disk: &MemStorage) -> Core {
    let mut core = core(disk);
    let (mut log, _) = core.data.open_partition(at(10, 0).topic.0, 0, LogConfig::default()).expect("a new log");
    ["first", "second"].into_iter().for_each(|value| append(&mut log, value));
    log.set_aside_for_copy(0, 4).expect("room");
    append(&mut log, "copied");
    log.close_clean().expect("a sound disk");
    damaged_logs::set_aside(&core.data, at(10, 0)).expect("a sound disk");
    take(&mut core, changed_image(PartitionChange { isr: only(2), ..elect(2) }));
    tick(&mut core);
    core
}

fn has_unjudged(core: &Core) -> bool {
    core.data.strays().expect("lists").iter().any(|path| damaged_logs::is_unjudged(path))
}

#[test]
fn the_old_log_in_a_damaged_copy_is_reported_and_compared_if_the_leader_is_lost() {
    let mut core = with_damaged_copy();
    assert_eq!((reported(&core), has_unjudged(&core)), (0, true));
    let (leader, isr, elr) = (LeaderChange::Nobody, Some(Vec::new()), Some(Vec::new()));
    change(&mut core, PartitionChange { leader, isr, elr, ..PartitionChange::default() });
    tick(&mut core);
    let history =
        moved_logs::History { epochs: vec![log::EpochStart { epoch: 1, start: 0 }], high_watermark: 2, basis: None };
    for log in moved_logs::list(&core.data).expect("lists") {
        log.compare(&core.data, &core.image, &history).expect("reads");
    }
    assert_eq!((noticed(&core), has_unjudged(&core)), (vec![(Kind::Lacking, "offsets 2 to 3".to_owned())], false));
}

#[test]
fn a_damaged_copy_is_reported_with_its_old_log_inside_if_that_is_unreadable_but_not_for_a_shortage() {
    use std::io::ErrorKind::{Other, StorageFull};
    for (kind, expected) in [(Other, (2, false, true)), (StorageFull, (0, true, false))] {
        let disk = MemStorage::new();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let is_old_log = call.path.starts_with("/data/strays") && call.path.ends_with("former");
            (call.op == DiskOp::List && is_old_log).then(|| Fault::Fail(kind.into()))
        })));
        let core = with_damaged_copy_on(&disk);
        disk.set_hook(None);
        let is_reported =
            |(path, _): &(std::path::PathBuf, u64)| path.starts_with(set_aside::acknowledged_dir(&core.data));
        let old_log = places(&disk, Path::new("/data"), "second");
        assert_eq!(old_log.len(), 1, "it is kept in any case");
        assert_eq!((reported(&core), has_unjudged(&core), old_log.iter().any(is_reported)), expected, "{kind:?}");
    }
}

/// Broker 2 leads alone after an unclean election. Returns its epoch too.
fn elected_uncleanly() -> (MetadataImage, LeaderEpoch) {
    let recovery = Some(RecoveryState::Recovering);
    // The test's batches have epoch 1, so the election has to begin a later one.
    let mut image = changed_image(PartitionChange { bump_leader_epoch: true, ..PartitionChange::default() });
    let changes = vec![PartitionChange { isr: only(2), recovery, ..elect(2) }];
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes }));
    let epoch = image.topics.partition(at(10, 0)).expect("it exists").leader_epoch;
    image.fold(&Fact::UncleanElection(UncleanElection {
        topic: at(10, 0).topic,
        partition: 0,
        leader: BrokerId(2),
        leader_epoch: Some(epoch),
        last_epoch: Some(1),
        log_end: 2,
        forced_now: false,
        at_ms: 0,
    }));
    (image, epoch)
}

#[test]
fn an_old_log_that_an_unclean_election_may_have_overruled_is_compared_only_once_the_next_copy_is_in_sync() {
    let mut core = with_damaged_copy();
    take(&mut core, elected_uncleanly().0);
    tick(&mut core);
    assert_eq!((reported(&core), has_unjudged(&core)), (0, true));
    let (isr, recovery) = (Some(vec![ME, BrokerId(2)]), Some(RecoveryState::Recovered));
    change(&mut core, PartitionChange { isr, recovery, ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!((reported(&core), has_unjudged(&core)), (4, false));
}

#[test]
fn the_old_log_waits_by_itself_even_if_its_damaged_copy_is_reported() {
    let (mut core, (image, epoch)) = (core(&MemStorage::new()), elected_uncleanly());
    let (mut log, _) = core.data.open_partition(at(10, 0).topic.0, 0, LogConfig::default()).expect("a new log");
    append(&mut log, "first");
    let page = postcard::to_vec(&(epoch.0, 0_u64, 2_u64)).expect("plain numbers");
    log.store_durable_page("former-agreed", &page).expect("room");
    log.set_aside_for_copy(0, 4).expect("room");
    log.close_clean().expect("a sound disk");
    damaged_logs::set_aside(&core.data, at(10, 0)).expect("a sound disk");
    take(&mut core, image);
    tick(&mut core);
    assert_eq!((reported(&core), has_unjudged(&core)), (1, true), "the empty copy counts as one offset");
    let mut restarted = registered(core.data.clone());
    take(&mut restarted, (*core.image).clone());
    let (leader, isr) = (LeaderChange::Nobody, Some(Vec::new()));
    change(&mut restarted, PartitionChange { leader, isr, ..PartitionChange::default() });
    tick(&mut restarted);
    assert_eq!((reported(&restarted), has_unjudged(&restarted)), (3, false));
}

#[test]
fn a_salvaged_old_log_is_not_compared_with_its_own_copy() {
    let mut core = with_damaged_copy();
    let (leader, isr, elr) = (LeaderChange::Nobody, Some(Vec::new()), Some(Vec::new()));
    change(&mut core, PartitionChange { leader, isr, elr, ..PartitionChange::default() });
    tick(&mut core);
    let (storage, dir) = (core.data.storage(), set_aside::acknowledged_dir(&core.data));
    let names = storage.list(&dir).expect("lists");
    let stray = dir.join(&names.iter().find(|entry| entry.name.ends_with(set_aside::MOVED)).expect("it is kept").name);
    let found = log::salvage::DamagedFiles::open(storage, &stray).and_then(|files| files.examine()).expect("reads");
    crate::disk::salvage::put_back(&core.data, at(10, 0), &stray, &found).expect("room");
    assert!(noticed(&core).iter().any(|(kind, _)| *kind == Kind::Salvaged));
    assert!(moved_logs::list(&core.data).expect("lists").is_empty());
}

#[test]
fn the_old_log_in_a_damaged_copy_is_an_ordinary_stray_once_the_next_copy_is_in_sync() {
    let mut core = with_damaged_copy();
    change(&mut core, PartitionChange { isr: Some(vec![ME, BrokerId(2)]), ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!((reported(&core), has_unjudged(&core)), (0, false));
}

#[test]
fn a_retired_log_does_not_come_back_after_a_clean_stop() {
    let mut core = following(&MemStorage::new());
    core.step(at(10, 0), Input::DamageFound, NOW);
    assert!(core.close());
    assert_eq!((core.data.partitions().expect("lists").len(), core.data.strays().expect("lists").len()), (0, 1));
}

#[test]
fn a_retired_replica_without_a_leader_is_replaced_and_the_scrubber_finds_nothing_there() {
    let (mut core, first) = (following(&MemStorage::new()), at(10, 0));
    let file = core.data.partition_dir(first.topic.0, 0).join("00000000000000000000.log");
    let is_there =
        |core: &Core| core.log_of(first).and_then(|log| log.scrub_around(&log::Damage::new(&file, 0, ""))).is_some();
    core.step(first, Input::DamageFound, NOW);
    core.finish_turn(NOW);
    let (leader, isr, elr) = (LeaderChange::Nobody, Some(Vec::new()), Some(vec![BrokerId(1), BrokerId(2)]));
    change(&mut core, PartitionChange { leader, isr, elr, ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!((&core.io.reports[..], is_there(&core)), (&[first][..], true));
    change(&mut core, PartitionChange { elr: only(2), ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!((role(&core), is_there(&core)), (RoleName::Leaderless, false));
}

/// Appends a batch of two records with this value.
fn append(log: &mut Log, value: &str) {
    let mut builder = BatchBuilder::new(Compression::None);
    (0..2).for_each(|_| builder.push(0, None, Some(value.as_bytes()), &[]).expect("a small record"));
    let mut batch = builder.build().expect("a small batch");
    stamp(&mut batch, log.end_offset(), 1);
    log.append(log.end_offset(), &batch).expect("room");
}

/// The files below `dir` that have this text, and its position.
fn places(disk: &MemStorage, dir: &Path, text: &str) -> Vec<(std::path::PathBuf, u64)> {
    let find = |path: std::path::PathBuf| {
        let position = disk.contents(&path).ok()?.windows(text.len()).position(|bytes| bytes == text.as_bytes())?;
        Some((path, position as u64))
    };
    disk.files_below(dir).expect("lists").into_iter().filter_map(find).collect()
}

fn damage_text(disk: &MemStorage, text: &str) {
    let (path, position) = places(disk, Path::new("/data"), text).remove(0);
    assert!(disk.flip(&path, position, 1).expect("it exists"));
}

/// The only copy has the offsets 0 to 7, and is set aside because 2 and 3 are damaged.
fn with_damaged_batch() -> Core {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    let (mut log, _) = core.data.open_partition(at(10, 0).topic.0, 0, LogConfig::default()).expect("a new log");
    ["first", "second", "third", "fourth"].into_iter().for_each(|value| append(&mut log, value));
    log.close_clean().expect("a sound disk");
    damage_text(&disk, "second");
    damaged_logs::set_aside(&core.data, at(10, 0)).expect("a sound disk");
    take(&mut core, image());
    let (leader, isr, elr) = (LeaderChange::Nobody, Some(Vec::new()), Some(Vec::new()));
    change(&mut core, PartitionChange { leader, isr, elr, ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!(noticed(&core), [(Kind::Damaged, "offsets 0 to 7".to_owned())]);
    core
}

#[test]
fn after_a_salvage_only_the_lost_offsets_are_reported_and_no_comparison_ends_that() {
    let core = with_damaged_batch();
    let (storage, dir) = (core.data.storage(), set_aside::acknowledged_dir(&core.data));
    let stray = dir.join(&storage.list(&dir).expect("lists")[0].name);
    let found = log::salvage::DamagedFiles::open(storage, &stray).and_then(|files| files.examine()).expect("reads");
    damaged_logs::Losses::store(&core.data, &stray, &found, false).expect("room");
    assert_eq!((reported(&core), noticed(&core)[0].0), (8, Kind::Damaged), "an interrupted salvage");
    crate::disk::salvage::put_back(&core.data, at(10, 0), &stray, &found).expect("room");
    assert_eq!((reported(&core), noticed(&core)), (2, vec![(Kind::Salvaged, "offsets 2 to 3 lost".to_owned())]));
    assert!(moved_logs::list(&core.data).expect("lists").is_empty());
}

#[test]
fn a_damaged_log_is_compared_by_its_intact_batches() {
    let cases =
        [(8, None), (6, Some((Kind::Lacking, "offsets 6 to 7"))), (4, Some((Kind::Uncompared, "offsets 2 to 7")))];
    for (high_watermark, expected) in cases {
        let core = with_damaged_batch();
        let history =
            moved_logs::History { epochs: vec![log::EpochStart { epoch: 1, start: 0 }], high_watermark, basis: None };
        moved_logs::list(&core.data).expect("lists")[0].compare(&core.data, &core.image, &history).expect("reads");
        assert_eq!(noticed(&core).pop(), expected.map(|(kind, offsets)| (kind, offsets.to_owned())));
    }
}

#[test]
fn a_damaged_log_stays_reported_if_another_replica_was_salvaged() {
    let (core, basis) = (with_damaged_batch(), Some(log::Basis { end: 8, epoch: 1, edition: 2, salvaged_in: 2 }));
    let epochs = vec![log::EpochStart { epoch: 1, start: 0 }];
    let history = moved_logs::History { epochs, high_watermark: 8, basis };
    moved_logs::list(&core.data).expect("lists")[0].compare(&core.data, &core.image, &history).expect("reads");
    assert_eq!(noticed(&core), [(Kind::Uncompared, "offsets 0 to 7".to_owned())]);
}

/// What shows that there was a last write.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Witness {
    Segment,
    Journal,
    HighWatermark,
}

impl Checkpoints for Witness {
    fn recall(&self, _: TopicPartition) -> Option<Checkpoint> {
        let high_watermark = if *self == Self::HighWatermark { 6 } else { 4 };
        Some(Checkpoint { high_watermark, epoch: LeaderEpoch(1) })
    }
    fn remember(&self, _: &[(TopicPartition, Checkpoint)]) {}
}

/// Loses the offsets 4 and 5 in a power failure, and starts twice. The power fails after each start, too. Before that, one start
/// fails for each of the `refused` calls.
fn after_lost_write(disk: &MemStorage, witness: Witness, refused: &[DiskOp]) -> Core {
    let data = data(disk).with_journal(log::JournalConfig { file_bytes: 8 << 10, least_jobs: 1, range_bytes: 1_500 });
    assert!(data.journal().replay().expect("a sound disk").is_none());
    let (mut log, _) = data.open_partition(at(10, 0).topic.0, 0, LogConfig::default()).expect("a new log");
    let flush = |log: &mut Log| {
        let journal = (witness == Witness::Journal).then(|| data.journal());
        let done = log::make_durable(journal, Vec::from_iter(log.flush_job())).remove(0);
        log.flushed(done.expect("a sound disk")).expect("a sound disk");
    };
    // The journal takes neither the first flush of a log, nor the first that it is offered.
    for _ in 0..2 {
        append(&mut log, "first");
        flush(&mut log);
    }
    data.journal().upkeep().expect("a sound disk");
    if witness != Witness::HighWatermark {
        append(&mut log, "second");
        flush(&mut log);
    }
    disk.crash(&mut || false);
    drop((log, data));
    if witness != Witness::HighWatermark {
        damage_text(disk, "second");
    }
    let expected = Expected { cluster_id: None, node_id: ME.0, role: Role::Broker };
    let open = || DataDir::open(Arc::new(disk.clone()), Path::new("/data"), &expected).expect("formatted");
    for op in refused {
        let data = open();
        let mut registry = Registry::open(data.storage(), &data.registry_dir()).expect("formatted");
        disk.set_free_space(0);
        refuse_among_strays(disk, *op);
        assert!(recover_keeping(&data, &mut registry, &witness, 1).is_err_and(|error| error.shortage().is_some()));
        disk.set_hook(None);
    }
    for _ in 0..2 {
        let data = open();
        let mut registry = Registry::open(data.storage(), &data.registry_dir()).expect("formatted");
        let recovered = recover_keeping(&data, &mut registry, &witness, 1).expect("recovers");
        assert_eq!(recovered.partitions[&at(10, 0)].log.end_offset(), 4, "{witness:?}");
        disk.crash(&mut || false);
    }
    registered(Arc::new(open()))
}

fn changed_image(change: PartitionChange) -> MetadataImage {
    let mut image = image();
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes: vec![change] }));
    image
}

fn registered(data: Arc<DataDir>) -> Core {
    let parts = CoreParts { shard: (0, 1), me: ME, data, recovered: BTreeMap::new(), slots: Arc::default() };
    let mut core = ShardCore::new(parts, TestIo::default(), NOW.at);
    core.register(EPOCH, NOW);
    core
}

#[test]
fn a_damaged_last_write_is_kept_and_reported_unless_another_replica_takes_over() {
    for witness in [Witness::Segment, Witness::Journal, Witness::HighWatermark] {
        for (leader, expected) in [(1, Some("offsets 4 to 5")), (2, None)] {
            let disk = MemStorage::new();
            let mut core = after_lost_write(&disk, witness, &[]);
            // Broker 2 may be dead, too.
            take(&mut core, changed_image(PartitionChange { isr: only(2), elr: only(1), ..elect(2) }));
            tick(&mut core);
            change(
                &mut core,
                PartitionChange { isr: Some(vec![ME, BrokerId(2)]), elr: Some(Vec::new()), ..elect(leader) },
            );
            tick(&mut core);
            let notices = BTreeSet::from_iter(lost_writes(&core));
            assert!(notices.iter().map(|notice| &notice.offsets[..]).eq(expected), "{witness:?}: {notices:?}");
            let kept = places(&disk, &set_aside::dismissed_dir(&core.data), "second");
            assert_eq!(kept.is_empty(), witness == Witness::HighWatermark, "{witness:?}");
        }
    }
}

fn refuse_among_strays(disk: &MemStorage, op: DiskOp) {
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let is_refused = call.op == op && call.path.starts_with("/data/strays");
        is_refused.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
}

#[test]
fn the_note_of_a_last_write_needs_no_room_and_outlasts_a_power_failure_right_after_the_election() {
    let disk = MemStorage::new();
    let mut core = after_lost_write(&disk, Witness::Segment, &[]);
    let notes = |core: &Core| lost_writes(core).len();
    assert_eq!(notes(&core), 0);
    assert!(core.data.strays().expect("lists").iter().all(|path| damaged_logs::is_unjudged(path)));
    refuse_among_strays(&disk, DiskOp::Rename);
    take(&mut core, changed_image(elect(1)));
    disk.crash(&mut || false);
    disk.set_hook(None);
    let expected = Expected { cluster_id: None, node_id: ME.0, role: Role::Broker };
    let data = DataDir::open(Arc::new(disk), Path::new("/data"), &expected).expect("formatted");
    let mut core = registered(Arc::new(data));
    take(&mut core, changed_image(elect(2)));
    assert_eq!(notes(&core), 1);
    tick(&mut core);
    assert_eq!((notes(&core), core.data.strays().expect("lists")), (1, vec![set_aside::dismissed_dir(&core.data)]));
}

#[test]
fn a_full_disk_hides_no_damaged_last_write_even_if_its_broker_hands_the_leadership_over() {
    for witness in [Witness::Segment, Witness::Journal, Witness::HighWatermark] {
        let disk = MemStorage::new();
        let mut core = after_lost_write(&disk, witness, &[DiskOp::Create, DiskOp::Rename]);
        refuse_among_strays(&disk, DiskOp::CreateDir);
        take(&mut core, image());
        for leader in [1, 2] {
            change(&mut core, elect(leader));
            tick(&mut core);
            let notices = lost_writes(&core);
            assert_eq!(notices.first().map(|notice| &notice.offsets[..]), Some("offsets 4 to 5"), "{witness:?}");
        }
    }
}

/// Below version 9, a start of release 0.3 may have replayed and removed it.
#[test]
fn a_log_is_not_whole_without_its_journal_from_metadata_version_9_on() {
    for version in [8, 9] {
        let disk = MemStorage::new();
        let sizes = log::JournalConfig { file_bytes: 8 << 10, least_jobs: 1, range_bytes: 1_500 };
        let data = Arc::new(data(&disk).with_journal(sizes));
        assert!(data.journal().replay().expect("a sound disk").is_none());
        let mut image = MetadataImage::default();
        image.cluster.metadata_version = version;
        registered(data.clone()).take_image(Arc::new(image), &Change::default(), NOW);
        let (mut log, _) = data.open_partition(at(10, 0).topic.0, 0, LogConfig::default()).expect("a new log");
        for _ in 0..3 {
            append(&mut log, "record");
            let done = log::make_durable(Some(data.journal()), Vec::from_iter(log.flush_job())).remove(0);
            log.flushed(done.expect("a sound disk")).expect("a sound disk");
            data.journal().upkeep().expect("a sound disk");
        }
        drop((log, data));
        disk.crash(&mut || false);
        log::storage::remove_tree(&disk, Path::new("/data/journal")).expect("a sound disk");
        let expected = Expected { cluster_id: None, node_id: ME.0, role: Role::Broker };
        let data = DataDir::open(Arc::new(disk.clone()), Path::new("/data"), &expected).expect("formatted");
        let mut registry = Registry::open(data.storage(), &data.registry_dir()).expect("formatted");
        let recovered = recover(&data, &mut registry, &NoCheckpoints, 1).expect("recovers");
        assert_eq!(recovered.found[&at(10, 0)].whole, version == 8);
    }
}
