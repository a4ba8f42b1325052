//! What a restart finds after a crash of the process or the machine, and which partitions it may prove complete.

use super::fixture::{ROOT, at, batch, format, open};
use broker::checkpoints::NoCheckpoints;
use broker::recovery::{Recovered, read_restart_state, recover, store_epoch};
use broker::registry_writer::key;
use broker::restart_state::{Found, RestartState};
use log::data_dir::DataDir;
use log::registry::{Event, Registry};
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::{JournalConfig, Log, LogConfig, make_durable};
use protocol::batch::stamp;
use protocol::ids::BrokerEpoch;
use protocol::metadata::configs::FlushPolicy;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::SeqCst;

const EPOCH: BrokerEpoch = BrokerEpoch(5);

struct Node {
    disk: MemStorage,
}

impl Node {
    fn new() -> Self {
        let disk = MemStorage::new();
        format(&disk);
        Self { disk }
    }

    fn registry(data: &DataDir) -> Registry {
        Registry::open(data.storage(), &data.registry_dir()).expect("the registry opens")
    }

    /// What a running broker does before and at its first appends, under a policy.
    fn write(&self, records: u64, policy: FlushPolicy, synced: bool) {
        let data = open(&self.disk);
        let mut registry = Self::registry(&data);
        let entries = [Event::PolicySaved(policy), Event::DirCreated];
        registry.record(&entries.map(|event| (key(at()), event))).expect("records");
        let mut log = open_log(&data);
        for n in 0..records {
            append(&mut log, &format!("record {n}"));
        }
        if synced {
            log.sync().expect("syncs");
        }
    }

    fn start(&self) -> (DataDir, Recovered) {
        let data = open(&self.disk);
        let mut registry = Self::registry(&data);
        let recovered = recover(&data, &mut registry, &NoCheckpoints, 1).expect("recovers");
        (data, recovered)
    }

    fn proves(&self, same_boot: bool) -> bool {
        let (_, recovered) = self.start();
        restart_state(recovered.found, same_boot).proves(at(), EPOCH, FlushPolicy::Sync)
    }
}

fn open_log(data: &DataDir) -> Log {
    let dir = data.partition_dir(at().topic.0, at().partition);
    Log::open(data.storage().clone(), &dir, LogConfig::default()).expect("the log opens").0
}

fn append(log: &mut Log, text: &str) {
    let mut bytes = batch(text).to_vec();
    stamp(&mut bytes, log.end_offset(), 1);
    log.append(log.end_offset(), &bytes).expect("appends");
}

/// Appends one record to the partition and syncs it.
fn write_one(data: &DataDir) {
    let mut log = open_log(data);
    append(&mut log, "record");
    log.sync().expect("syncs");
}

fn restart_state(found: BTreeMap<protocol::ids::TopicPartition, Found>, same_boot: bool) -> RestartState {
    RestartState { epoch: EPOCH.0, same_boot, found, ..RestartState::default() }
}

#[test]
fn a_partition_that_never_had_a_record_is_proved_complete() {
    let node = Node::new();
    node.disk.crash(&mut || false);
    assert!(node.proves(false));
}

#[test]
fn synced_records_survive_a_power_loss_and_are_proved_complete() {
    let node = Node::new();
    node.write(20, FlushPolicy::Sync, true);
    node.disk.crash(&mut || false);
    let (_, recovered) = node.start();
    assert_eq!(recovered.partitions[&at()].log.end_offset(), 20);
    assert!(restart_state(recovered.found, false).proves(at(), EPOCH, FlushPolicy::Sync));
}

#[test]
fn unsynced_records_are_proved_when_the_process_died_and_not_when_the_machine_did() {
    let node = Node::new();
    node.write(20, FlushPolicy::Os, false);
    node.disk.kill_process();
    assert!(node.proves(true), "the page cache did not die");
    let node = Node::new();
    node.write(20, FlushPolicy::Os, false);
    node.disk.crash(&mut || false);
    assert!(!node.proves(false));
}

/// A start as far as the proof. Returns whether it proves the partition; None if it fails.
fn start_and_prove(disk: &MemStorage) -> Option<bool> {
    start_and_prove_under(disk, FlushPolicy::Sync)
}

fn start_and_prove_under(disk: &MemStorage, topic_policy: FlushPolicy) -> Option<bool> {
    let data = open(disk);
    let state = read_restart_state(&data).ok()?;
    let mut registry = Registry::open(data.storage(), &data.registry_dir()).ok()?;
    let found = recover(&data, &mut registry, &NoCheckpoints, 1).ok()?.found;
    Some(RestartState { found, ..state }.proves(at(), EPOCH, topic_policy))
}

/// A registered broker that was killed with records in the page cache.
fn killed_with_unsynced_records() -> Node {
    let node = Node::new();
    store_epoch(&open(&node.disk), EPOCH, BrokerEpoch(0)).expect("stores");
    node.write(20, FlushPolicy::Os, false);
    node.disk.kill_process();
    node
}

#[test]
fn a_start_that_runs_out_of_descriptors_at_any_call_or_ends_later_keeps_the_proof() {
    for allowed in 0.. {
        let node = killed_with_unsynced_records();
        let opens = AtomicU32::new(0);
        node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let is_open = call.op == Op::Open && call.path.starts_with(Path::new(ROOT).join("partitions"));
            // EMFILE
            (is_open && opens.fetch_add(1, SeqCst) >= allowed)
                .then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)))
        })));
        let first = start_and_prove(&node.disk);
        node.disk.set_hook(None);
        node.disk.kill_process();
        assert_eq!(start_and_prove(&node.disk), Some(true), "after {allowed} opened files");
        if first.is_some() {
            assert!(allowed > 0 && first == Some(true), "{allowed}: {first:?}");
            return;
        }
    }
}

#[test]
fn starts_that_die_after_registering_neither_lose_a_proof_nor_gain_one() {
    type Mishap = fn(&Node);
    let lose_power: Mishap = |node| node.disk.crash(&mut || true);
    let faults: [(Mishap, bool); 3] = [(|_| {}, true), (damage_the_third_batch, false), (lose_power, false)];
    for (fault, is_proved) in faults {
        let node = killed_with_unsynced_records();
        fault(&node);
        for epoch in EPOCH.0 + 1..EPOCH.0 + 4 {
            assert_eq!(start_and_prove(&node.disk), Some(is_proved), "before epoch {epoch}");
            store_epoch(&open(&node.disk), BrokerEpoch(epoch), EPOCH).expect("stores");
            if is_proved {
                // One more start dies halfway through storing its epoch.
                open(&node.disk).store_unbroken_epoch(Some(epoch + 1)).expect("stores");
            }
            node.disk.kill_process();
        }
        lose_power(&node);
        assert_eq!(start_and_prove(&node.disk), Some(false));
    }
}

fn damage_the_third_batch(node: &Node) {
    let files = node.disk.files_below(&Path::new(ROOT).join("partitions")).expect("there is a partition");
    let segment = files.iter().find(|file| file.extension().is_some_and(|e| e == "log")).expect("it has a segment");
    let in_third_batch = log::limits::SEGMENT_HEADER_BYTES + 3 * batch("record 0").len() as u64 - 2;
    assert!(node.disk.flip(segment, in_third_batch, 1).expect("flips"));
}

#[test]
fn a_long_tail_that_one_start_has_truncated_keeps_later_ones_from_proving_the_partition() {
    let node = killed_with_unsynced_records();
    damage_the_third_batch(&node);
    for start in 0..3 {
        assert_eq!(start_and_prove(&node.disk), Some(false), "start {start}");
        node.disk.kill_process();
    }
}

/// No crash of the process leaves such a tail, so the disk may be a snapshot from before the topic's change.
#[test]
fn a_synced_log_with_a_long_tail_is_proved_only_while_its_topic_syncs() {
    for (policy, is_proved) in [(FlushPolicy::Os, false), (FlushPolicy::Sync, true)] {
        let node = Node::new();
        store_epoch(&open(&node.disk), EPOCH, BrokerEpoch(0)).expect("stores");
        node.write(20, FlushPolicy::Sync, false);
        damage_the_third_batch(&node);
        for start in 0..3 {
            node.disk.kill_process();
            assert_eq!(start_and_prove_under(&node.disk, policy), Some(is_proved), "start {start}");
        }
    }
}

#[test]
fn one_flipped_read_above_the_end_mark_costs_no_record() {
    let (first, len) = (log::limits::SEGMENT_HEADER_BYTES, batch("record 0").len() as u64);
    for position in (0..64).chain(first..first + 2 * len) {
        let node = Node::new();
        node.write(2, FlushPolicy::Os, false);
        node.disk.kill_process();
        let reads = AtomicU32::new(0);
        node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let is_segment = call.path.starts_with(Path::new(ROOT).join("partitions"))
                && call.path.extension().is_some_and(|e| e == "log");
            let within = position.checked_sub(call.position).filter(|within| *within < call.len as u64)?;
            (call.op == Op::Read && is_segment && reads.fetch_add(1, SeqCst) == 0).then_some(Fault::Flip(within * 8))
        })));
        assert_eq!(node.start().1.partitions[&at()].log.end_offset(), 2, "byte {position}");
    }
}

#[test]
fn after_a_failed_sync_in_recovery_the_page_cache_proves_nothing() {
    let node = killed_with_unsynced_records();
    // This one is opened first. Its error, which says nothing about the page cache, is the one that the start reports.
    let unreadable = open(&node.disk).partition_dir(uuid::Uuid::from_u128(1), 0);
    log::storage::Storage::create_dir(&node.disk, &unreadable).expect("creates");
    node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let is_sync = call.op == Op::Sync && call.path.starts_with(Path::new(ROOT).join("partitions"));
        let fails = is_sync || (call.op == Op::List && call.path == unreadable.as_path());
        fails.then(|| Fault::Fail(std::io::Error::other("the disk has failed")))
    })));
    assert_eq!(start_and_prove(&node.disk), None);
    node.disk.set_hook(None);
    node.disk.kill_process();
    assert_eq!(start_and_prove(&node.disk), Some(false));
}

#[test]
fn the_clean_shutdown_marker_counts_until_another_epoch_is_stored() {
    let data = open(&Node::new().disk);
    data.mark_clean_shutdown(EPOCH.0).expect("stores");
    store_epoch(&data, BrokerEpoch(6), EPOCH).expect("stores");
    let state = read_restart_state(&data).expect("reads");
    assert_eq!((state.epoch, state.earlier, state.clean), (6, Some(EPOCH.0), None));
}

/// Several flushes, the later ones through the journal.
fn write_through_the_journal(node: &Node) {
    node.write(1, FlushPolicy::Sync, true);
    let data = open(&node.disk).with_journal(JournalConfig { least_jobs: 1, ..JournalConfig::default() });
    recover(&data, &mut Node::registry(&data), &NoCheckpoints, 1).expect("recovers");
    let mut log = open_log(&data);
    for n in 0..6 {
        append(&mut log, &format!("late record {n}"));
        for done in make_durable(Some(data.journal()), log.flush_job().into_iter().collect()) {
            log.flushed(done.expect("a healthy disk")).expect("applies");
        }
        data.journal().upkeep().expect("a healthy disk");
    }
    assert_eq!(log.durable_end(), 7);
}

#[test]
fn records_that_only_the_journal_has_survive_a_power_loss() {
    let node = Node::new();
    write_through_the_journal(&node);
    node.disk.crash(&mut || false);
    let (_, recovered) = node.start();
    assert_eq!(recovered.partitions[&at()].log.end_offset(), 7);
    assert!(restart_state(recovered.found, false).proves(at(), EPOCH, FlushPolicy::Sync));
}

#[test]
fn after_damage_in_the_journal_a_partition_is_not_proved_complete() {
    let node = Node::new();
    write_through_the_journal(&node);
    node.disk.crash(&mut || false);
    let files = node.disk.files_below(Path::new(ROOT).join("journal").as_path()).expect("there is a journal");
    assert!(node.disk.flip(&files[0], 100, 1).expect("flips"), "the damage is in the first group");
    for start in 0..3 {
        let (data, recovered) = node.start();
        assert!(recovered.partitions[&at()].log.end_offset() > 0, "start {start}: the records stay");
        assert!(recovered.partitions[&at()].damaged, "start {start}");
        assert!(!restart_state(recovered.found, true).proves(at(), EPOCH, FlushPolicy::Sync), "start {start}");
        drop(data);
        node.disk.kill_process();
    }
}

#[test]
fn a_deleted_partition_directory_stays_a_loss_at_every_start() {
    let node = Node::new();
    node.write(20, FlushPolicy::Sync, true);
    let data = open(&node.disk);
    data.delete_partition(at().topic.0, at().partition).expect("somebody deletes it");
    drop(data);
    for start in 0..3 {
        let (data, recovered) = node.start();
        assert!(!restart_state(recovered.found, true).proves(at(), EPOCH, FlushPolicy::Sync), "start {start}");
        assert!(recovered.partitions[&at()].damaged);
        drop(data);
        node.disk.kill_process();
    }
}

#[test]
fn a_damaged_log_is_set_aside_and_no_later_start_proves_the_empty_one() {
    let node = Node::new();
    node.write(20, FlushPolicy::Sync, true);
    let data = open(&node.disk);
    let dir = data.partition_dir(at().topic.0, at().partition);
    drop(data);
    for file in node.disk.files_below(&dir).expect("lists") {
        let mut bytes = node.disk.contents(&file).expect("reads");
        if let Some(spot) = bytes.windows(8).position(|w| w == b"record 7") {
            bytes[spot] ^= 0x40;
            node.disk.damage(&file, bytes).expect("writes");
        }
    }
    for start in 0..3 {
        let (data, recovered) = node.start();
        assert_eq!(recovered.partitions[&at()].log.end_offset(), 0, "start {start}");
        assert!(!restart_state(recovered.found, true).proves(at(), EPOCH, FlushPolicy::Sync), "start {start}");
        assert_eq!(data.strays().expect("lists").len(), 1, "the damaged bytes are kept, once");
        drop(data);
        node.disk.kill_process();
    }
}

/// Damages the second of three batches in a closed segment, which a start reads only to find transactions.
fn damage_a_closed_segment(node: &Node, has_transactions: bool) {
    let data = open(&node.disk);
    let mut log = open_log(&data);
    log.store_producer_snapshot(b"torn").expect("there is room");
    if has_transactions {
        log.store_snapshot_page("copy-0", b"torn").expect("there is room");
    }
    (0..3).for_each(|n| append(&mut log, &format!("record {n}")));
    log.roll().expect("there is room");
    append(&mut log, "the last one");
    log.sync().expect("syncs");
    let within = |bytes: &[u8]| bytes.windows(8).position(|window| window == b"record 1");
    let text_at = within(&batch("record 1")).expect("it is not compressed");
    for file in node.disk.files_below(log.dir()).expect("lists") {
        let mut bytes = node.disk.contents(&file).expect("reads");
        if let Some(spot) = within(&bytes) {
            // The version of the batch.
            bytes[spot - text_at + 16] ^= 0x40;
            node.disk.damage(&file, bytes).expect("writes");
        }
    }
}

/// With incomplete producers, retries would be stored twice, and readers of committed records would be shown all others, too.
#[test]
fn a_log_whose_producers_or_transactions_cannot_be_found_is_kept_without_them_for_a_repair() {
    for has_transactions in [false, true] {
        let node = Node::new();
        node.write(0, FlushPolicy::Sync, true);
        damage_a_closed_segment(&node, has_transactions);
        node.disk.kill_process();
        let (data, recovered) = node.start();
        let found = &recovered.partitions[&at()];
        assert_eq!((found.log.end_offset(), found.damaged), (4, false));
        assert!(found.producers.is_none(), "transactions: {has_transactions}");
        assert_eq!(data.strays().expect("lists").len(), 0);
    }
}

#[test]
fn a_log_that_is_opened_again_for_lack_of_descriptors_is_judged_by_what_the_first_attempt_truncated() {
    for has_long_tail in [false, true] {
        let node = killed_with_unsynced_records();
        if has_long_tail {
            damage_the_third_batch(&node);
        }
        let left = AtomicU32::new(1);
        node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            // It is read once the log is recovered.
            let is_producer_snapshot = call.op == Op::Open && call.path.ends_with("note");
            let hit = is_producer_snapshot && left.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
            hit.then(|| Fault::Fail(std::io::Error::from_raw_os_error(24)))
        })));
        assert_eq!(node.proves(true), !has_long_tail);
    }
}

#[test]
fn one_failed_read_does_not_give_a_log_up() {
    let node = Node::new();
    node.write(20, FlushPolicy::Sync, true);
    let dir = open(&node.disk).partition_dir(at().topic.0, at().partition);
    let left = AtomicU32::new(1);
    node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let segment = call.path.starts_with(&dir) && call.path.extension().is_some_and(|e| e == "log");
        let hit = call.op == Op::Read && segment && left.try_update(SeqCst, SeqCst, |left| left.checked_sub(1)).is_ok();
        hit.then(|| Fault::Fail(std::io::Error::other("medium error")))
    })));
    let (data, recovered) = node.start();
    assert_eq!(recovered.partitions[&at()].log.end_offset(), 20);
    assert!(!recovered.found[&at()].truncated_little, "it is unknown what the first attempt cut off");
    assert!(
        restart_state(recovered.found, true).proves(at(), EPOCH, FlushPolicy::Sync),
        "by `sync` nothing that counted can have been cut"
    );
    assert!(data.strays().expect("lists").is_empty());
}

#[test]
fn a_log_that_lost_everything_unsynced_is_not_taken_for_an_empty_one() {
    let node = Node::new();
    node.write(3, FlushPolicy::Os, false);
    node.disk.crash(&mut || false);
    let (_, recovered) = node.start();
    let found = recovered.found[&at()];
    assert!(!found.empty && !restart_state(recovered.found, false).proves(at(), EPOCH, FlushPolicy::Sync), "{found:?}");
}

/// The first acknowledgement of a partition waits for the sync and until the registry has the directory, but not for
/// the policy.
#[test]
fn records_acknowledged_before_a_policy_was_saved_are_proved_after_a_power_loss() {
    let node = Node::new();
    let data = open(&node.disk);
    Node::registry(&data).record(&[(key(at()), Event::DirCreated)]).expect("records");
    write_one(&data);
    drop(data);
    node.disk.crash(&mut || false);
    assert!(node.proves(false), "nothing that counted was unsynced");
}

/// Nothing is acknowledged before the registry has the directory. If such a log were not proved, a power failure during the
/// first write would leave its partition without a leader.
#[test]
fn a_log_whose_first_write_was_interrupted_by_a_power_loss_is_proved() {
    let node = Node::new();
    let data = open(&node.disk);
    write_one(&data);
    drop(data);
    for start in 0..3 {
        node.disk.crash(&mut || false);
        assert!(node.proves(false), "start {start}");
    }
}

#[test]
fn the_start_that_finds_a_directory_saves_it_in_the_registry() {
    let node = Node::new();
    let data = open(&node.disk);
    let mut registry = Node::registry(&data);
    let policy = Event::PolicySaved(FlushPolicy::Sync);
    registry.record(&[(key(at()), policy)]).expect("the last entry before the crash");
    write_one(&data);
    drop((registry, data));
    node.disk.kill_process();
    let (data, recovered) = node.start();
    assert!(recovered.partitions[&at()].directory_saved);
    drop(recovered);
    data.delete_partition(at().topic.0, at().partition).expect("somebody deletes it");
    drop(data);
    node.disk.crash(&mut || false);
    assert!(!node.proves(false), "what the previous start served is gone");
}

#[test]
fn a_partition_that_was_set_aside_and_has_no_new_directory_stays_unproved() {
    let node = Node::new();
    node.write(20, FlushPolicy::Sync, true);
    let data = open(&node.disk);
    Node::registry(&data).record(&[(key(at()), Event::SetAside)]).expect("records");
    drop(data);
    for start in 0..3 {
        let (data, recovered) = node.start();
        assert!(!recovered.partitions[&at()].directory_saved, "start {start}: only a new log saves it");
        assert!(!restart_state(recovered.found, true).proves(at(), EPOCH, FlushPolicy::Sync), "start {start}");
        drop(data);
        node.disk.kill_process();
    }
}
