//! Vote, log and snapshots: openraft's own test suite, power failures at every storage call, and damage to every byte.

use super::super::disk::Disk;
use super::super::halt::Halt;
use super::super::log_store::LogStore;
use super::super::snapshot::{ImageBytes, Snapshot, SnapshotStore};
use super::super::state_machine::StateMachine;
use super::super::types::alias::{CommittedLeaderId, Entry, LogId, Payload, SnapshotMeta, Vote};
use super::super::types::{BatchBytes, TypeConfig, VoterId};
use crate::feed::Feed;
use bytes::Bytes;
use futures_util::FutureExt;
use log::LogError;
use log::storage::Storage;
use log::storage::memory::{Fault, MemStorage, Op};
use openraft::StorageError;
use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use protocol::metadata::image::MetadataImage;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const SEGMENT: u64 = 64 << 10;

fn dir() -> PathBuf {
    PathBuf::from("/raft")
}

fn no_halt() -> Halt {
    Halt::recording(|reason| eprintln!("halt: {reason}"))
}

fn open(storage: &MemStorage) -> Result<Disk, LogError> {
    let storage: Arc<dyn Storage> = Arc::new(storage.clone());
    Disk::open(&storage, &dir(), SEGMENT).map(|(disk, _)| disk)
}

fn start(storage: &MemStorage) -> LogStore {
    LogStore::start(open(storage).expect("an undamaged disk"), no_halt()).expect("a thread").0
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(CommittedLeaderId::new(term), index)
}

fn entry(term: u64, index: u64) -> Entry {
    let bytes = Bytes::from(format!("entry {index} of term {term}").into_bytes());
    Entry::new_normal(id(term, index), BatchBytes(bytes))
}

fn vote(term: u64) -> Vote {
    Vote::new(term, VoterId::from(1))
}

async fn append(store: &mut LogStore, entries: impl IntoIterator<Item = Entry>) -> std::io::Result<()> {
    let entries: Vec<Entry> = entries.into_iter().collect();
    store.blocking_append(entries).await.map_err(std::io::Error::other)
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, ()> for Builder {
    async fn build(&self) -> Result<((), LogStore, StateMachine), StorageError<TypeConfig>> {
        let disk = MemStorage::new();
        let store = start(&disk);
        let snapshots = SnapshotStore::open(Arc::new(disk), Path::new("/snapshots")).expect("an empty disk");
        let machine = StateMachine::new(Arc::new(Feed::default()), Arc::new(snapshots), no_halt());
        Ok(((), store, machine))
    }
}

#[tokio::test]
async fn passes_the_suite_of_the_consensus_library() {
    Suite::test_all(Builder).await.expect("the storage keeps its contract");
}

#[tokio::test]
async fn what_was_acknowledged_is_there_after_a_power_failure() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(3)).await.expect("saved");
    append(&mut store, (0..50).map(|i| entry(3, i))).await.expect("appended");
    disk.crash(&mut || false);
    let mut store = start(&disk);
    assert_eq!(store.read_vote().await.expect("a vote"), Some(vote(3)));
    let entries = store.try_get_log_entries(0..100).await.expect("readable");
    assert_eq!(entries, (0..50).map(|i| entry(3, i)).collect::<Vec<_>>());
    store.truncate_after(Some(id(3, 29))).await.expect("truncated");
    store.purge(id(3, 9)).await.expect("taken");
    // A purge does not report when it is durable. But jobs are done in order.
    store.save_vote(&vote(3)).await.expect("saved");
    disk.crash(&mut || false);
    let mut store = start(&disk);
    let state = store.get_log_state().await.expect("readable");
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(3, 9)), Some(id(3, 29))));
    assert_eq!(store.try_get_log_entries(..).await.expect("readable").len(), 20);
    store.save_vote(&vote(4)).await.expect("saved");
    append(&mut store, [entry(4, 30)]).await.expect("appended after the cut");
    disk.crash(&mut || false);
    let mut store = start(&disk);
    assert_eq!(store.try_get_log_entries(29..).await.expect("readable"), vec![entry(3, 29), entry(4, 30)]);
}

#[tokio::test]
async fn a_purge_beyond_the_end_resets_the_log() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(1)).await.expect("saved");
    append(&mut store, (0..5).map(|i| entry(1, i))).await.expect("appended");
    store.purge(id(1, 100)).await.expect("purged");
    disk.crash(&mut || false);
    let mut store = start(&disk);
    let state = store.get_log_state().await.expect("readable");
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(1, 100)), Some(id(1, 100))));
    append(&mut store, [entry(1, 101)]).await.expect("appended");
    disk.crash(&mut || false);
    assert_eq!(start(&disk).try_get_log_entries(..).await.expect("readable"), vec![entry(1, 101)]);
}

/// While Raft waits for a purge, it sends no heartbeats.
#[tokio::test]
async fn nobody_waits_for_a_purge_on_a_slow_disk() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(1)).await.expect("saved");
    append(&mut store, (0..10).map(|i| entry(1, i))).await.expect("appended");
    let (waits, waiting) = std::sync::mpsc::channel();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = parking_lot::Mutex::new(released);
    disk.set_hook(Some(Box::new(move |call| {
        if call.op == Op::Sync && call.path.ends_with("marker.tmp") {
            waits.send(()).expect("the test waits for this");
            released.lock().recv().expect("the test lets it go on");
        }
        None
    })));
    assert!(matches!(store.purge(id(1, 3)).now_or_never(), Some(Ok(()))), "it is done in the background");
    waiting.recv().expect("the marker is synced");
    let read = store.limited_get_log_entries(0, 6).now_or_never().expect("nobody has to wait for").expect("readable");
    assert_eq!(read, [entry(1, 4), entry(1, 5)], "purged entries are not returned");
    release.send(()).expect("the disk waits for this");
    store.close().await.expect("closed");
    disk.kill_process();
    assert_eq!(open(&disk).expect("undamaged").purged, Some(id(1, 3)));
}

/// If a snapshot conflicts with the first entries, Raft truncates the whole log, and resets it only when the snapshot is installed.
#[tokio::test]
async fn a_log_that_was_truncated_to_nothing_is_not_damaged() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(1)).await.expect("saved");
    append(&mut store, (0..5).map(|i| entry(1, i))).await.expect("appended");
    store.truncate_after(None).await.expect("cut");
    disk.crash(&mut || false);
    let mut store = start(&disk);
    assert_eq!(store.get_log_state().await.expect("readable").last_log_id, None);
    append(&mut store, [entry(1, 0)]).await.expect("appended");
    disk.crash(&mut || false);
    assert_eq!(start(&disk).try_get_log_entries(..).await.expect("readable"), vec![entry(1, 0)]);
}

/// Repeats the same steps and cuts the power at each storage call in turn. What was acknowledged before is there after a restart, which
/// never fails.
#[tokio::test]
async fn a_power_failure_at_any_call_loses_nothing_acknowledged() {
    let mut fails_at = 0;
    loop {
        let disk = MemStorage::new();
        disk.set_hook(Some(Box::new(move |call| {
            (call.number >= fails_at).then(|| Fault::Fail(std::io::Error::other("power is gone")))
        })));
        let acknowledged = run(&disk).await;
        let finished = acknowledged.last_step == STEPS;
        let mut odd = fails_at;
        disk.crash(&mut || {
            odd = odd.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            odd >> 63 == 1
        });
        let mut store = start(&disk);
        let voted = store.read_vote().await.expect("a vote or none").map_or(0, |v| v.leader_id.term);
        assert!(voted >= acknowledged.vote, "cut at call {fails_at}: vote {voted} after {}", acknowledged.vote);
        let entries = store.try_get_log_entries(..).await.expect("readable");
        for expected in &acknowledged.entries {
            let purged = store.get_log_state().await.expect("readable").last_purged_log_id;
            if purged.is_some_and(|p| p.index >= expected.index()) {
                continue;
            }
            assert!(entries.contains(expected), "cut at call {fails_at}: {expected} is gone");
        }
        if finished {
            return;
        }
        fails_at += 1;
    }
}

const STEPS: u32 = 7;

#[derive(Default)]
struct Acknowledged {
    vote: u64,
    entries: Vec<Entry>,
    last_step: u32,
}

/// Votes, appends, truncates, purges and closes, up to the first failure. Returns what was acknowledged and not removed since.
async fn run(disk: &MemStorage) -> Acknowledged {
    let mut done = Acknowledged::default();
    let Ok(opened) = open(disk) else { return done };
    let (store, flusher) = LogStore::start(opened, Halt::recording(|_| ())).expect("a thread");
    steps(store, &mut done).await;
    assert!(flusher.join().await, "it panicked");
    done
}

async fn steps(mut store: LogStore, done: &mut Acknowledged) {
    for step in 1..=STEPS {
        let kept = done.entries.clone();
        let outcome = match step {
            1 => store.save_vote(&vote(1)).await.map(|()| done.vote = 1),
            2 => append(&mut store, (0..10).map(|i| entry(1, i))).await.map(|()| {
                done.entries = (0..10).map(|i| entry(1, i)).collect();
            }),
            3 => {
                done.entries.retain(|e| e.index() <= 6);
                store.truncate_after(Some(id(1, 6))).await
            }
            4 => store.save_vote(&vote(2)).await.map(|()| done.vote = 2),
            5 => append(&mut store, (7..20).map(|i| entry(2, i))).await.map(|()| {
                done.entries = kept.into_iter().chain((7..20).map(|i| entry(2, i))).collect();
            }),
            // It finishes in the background, before the log is closed.
            6 => store.purge(id(1, 3)).await,
            _ => store.close().await,
        };
        if outcome.is_err() {
            return;
        }
        done.last_step = step;
    }
}

fn flipped(disk: &MemStorage, file: &Path, position: usize) -> MemStorage {
    let copy = disk.fork();
    let mut bytes = copy.contents(file).expect("the file is there");
    bytes[position] ^= 0x10;
    copy.damage(file, bytes).expect("damaged");
    copy
}

/// A damaged byte stops the controller with the name of the file, or does not change what is read.
#[tokio::test]
async fn every_flipped_byte_of_vote_log_and_marker_is_detected_or_harmless() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(7)).await.expect("saved");
    append(&mut store, (0..12).map(|i| entry(7, i))).await.expect("appended");
    store.purge(id(7, 2)).await.expect("purged");
    store.close().await.expect("closed");
    disk.kill_process();
    let read = |disk: &MemStorage| {
        let opened = open(disk)?;
        let entries = opened.read_all(0, u64::MAX)?;
        Ok::<_, LogError>((opened.records.vote(), opened.purged, entries))
    };
    let expected = read(&disk.fork()).expect("undamaged");
    let (mut detected, mut harmless) = (0, 0);
    for file in disk.files_below(Path::new("/")).expect("listed") {
        for position in 0..disk.contents(&file).expect("there").len() {
            match read(&flipped(&disk, &file, position)) {
                Err(error) => {
                    let text = error.to_string();
                    assert!(text.contains(file.to_str().expect("utf-8")), "{text} does not name {}", file.display());
                    detected += 1;
                }
                Ok(found) => {
                    assert_eq!(found, expected, "{} byte {position}", file.display());
                    harmless += 1;
                }
            }
        }
    }
    assert!(detected > 1000, "{detected} detected, {harmless} harmless");
}

/// A missing vote, marker or log is not taken for a new directory.
#[tokio::test]
async fn a_missing_file_is_damage() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(7)).await.expect("saved");
    append(&mut store, (0..12).map(|i| entry(7, i))).await.expect("appended");
    let before_purge = disk.fork();
    store.purge(id(7, 2)).await.expect("purged");
    store.close().await.expect("closed");
    disk.kill_process();
    let without = |disk: &MemStorage, name: &str| {
        let copy = disk.fork();
        copy.kill_process();
        let path = if name.is_empty() { dir() } else { dir().join(name) };
        log::storage::remove_tree(&copy, &path).or_else(|_| copy.remove(&path)).expect("removed");
        open(&copy).err().map(|e| e.to_string())
    };
    // "" is the whole directory.
    for name in ["vote", "log", "marker", ""] {
        for disk in [&disk, &before_purge] {
            if let Some(error) = without(disk, name) {
                assert!(error.contains("damage"), "{name:?}: {error}");
            } else {
                // Without a purge, the marker has no information that is not in the log.
                assert!(name == "marker" && std::ptr::eq(disk, &before_purge), "{name:?} is gone and nobody noticed");
            }
        }
    }
}

fn snapshot(index: u64) -> Snapshot {
    let image = MetadataImage { batch_no: protocol::ids::BatchNo(index), ..MetadataImage::default() };
    let meta = SnapshotMeta { last_log_id: Some(id(1, index)), ..SnapshotMeta::default() };
    Snapshot { meta, snapshot: ImageBytes::encode(&image) }
}

fn open_snapshots(disk: &MemStorage) -> Result<SnapshotStore, LogError> {
    SnapshotStore::open(Arc::new(disk.clone()), Path::new("/snapshots"))
}

#[test]
fn every_flipped_byte_of_a_snapshot_is_detected() {
    let disk = MemStorage::new();
    let store = open_snapshots(&disk).expect("empty");
    store.store(snapshot(5)).expect("stored");
    store.store(snapshot(9)).expect("stored");
    let files = disk.files_below(Path::new("/snapshots")).expect("listed");
    assert_eq!(files.len(), 1, "the older one is gone: {files:?}");
    for position in 0..disk.contents(&files[0]).expect("there").len() {
        let error = open_snapshots(&flipped(&disk, &files[0], position)).expect_err("detected").to_string();
        assert!(error.contains("damage in") && error.contains(files[0].to_str().expect("utf-8")), "{error}");
    }
    assert!(store.scrub().is_ok());
    let damaged = flipped(&disk, &files[0], 30);
    disk.damage(&files[0], damaged.contents(&files[0]).expect("there")).expect("damaged");
    assert!(store.scrub().is_err(), "a running controller notices too");
}

#[test]
fn a_power_failure_while_a_snapshot_is_written_leaves_the_old_or_the_new_one() {
    let mut fails_at = 0;
    loop {
        let disk = MemStorage::new();
        let store = open_snapshots(&disk).expect("empty");
        store.store(snapshot(5)).expect("stored");
        let from = disk.calls() + fails_at;
        disk.set_hook(Some(Box::new(move |call| {
            (call.number >= from).then(|| Fault::Fail(std::io::Error::other("power is gone")))
        })));
        let stored = store.store(snapshot(9)).is_ok();
        let mut odd = fails_at;
        disk.crash(&mut || {
            odd = odd.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            odd >> 63 == 1
        });
        let found = open_snapshots(&disk).expect("one of the two").last_log_id().expect("a snapshot");
        assert!(found == id(1, 9) || (found == id(1, 5) && !stored), "cut at call {fails_at}: {found}");
        if stored {
            return;
        }
        fails_at += 1;
    }
}

/// If the writer dies between the rename and the sync of the directory, the next start finds the snapshot and may purge entries
/// for it. So the snapshot must survive a power failure.
#[test]
fn a_snapshot_that_a_start_has_found_survives_a_power_failure() {
    let disk = MemStorage::new();
    let store = open_snapshots(&disk).expect("empty");
    store.store(snapshot(5)).expect("stored");
    disk.set_hook(Some(Box::new(|call| {
        (call.op == Op::SyncDir).then(|| Fault::Fail(std::io::Error::other("the process dies here")))
    })));
    store.store(snapshot(9)).expect_err("not acknowledged");
    disk.kill_process();
    let found = open_snapshots(&disk).expect("whole").last_log_id();
    disk.crash(&mut || false);
    assert_eq!(open_snapshots(&disk).expect("whole").last_log_id(), found);
    assert_eq!(found, Some(id(1, 9)));
}

#[tokio::test]
async fn a_running_log_is_read_back_in_pieces_and_damage_is_noticed() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    store.save_vote(&vote(1)).await.expect("saved");
    let large = |index| Entry::new_normal(id(1, index), BatchBytes(Bytes::from(vec![7; 600 << 10])));
    append(&mut store, (0..8).map(large)).await.expect("appended");
    store.close().await.expect("closed");
    let reopened = open(&disk).expect("undamaged");
    let mut pieces = Vec::new();
    let mut next = reopened.scrub_entries(0).expect("undamaged");
    while let Some(from) = next {
        pieces.push(from);
        next = reopened.scrub_entries(from).expect("undamaged");
    }
    assert_eq!(pieces, (1..=8).collect::<Vec<_>>(), "two of 600 KiB are more than a piece");
    drop(reopened);
    let store = start(&disk);
    assert!(store.scrub().is_ok());
    let files = disk.files_below(&dir().join("log")).expect("listed");
    let segment = files.into_iter().max_by_key(|file| disk.contents(file).map_or(0, |c| c.len())).expect("a segment");
    let damaged = flipped(&disk, &segment, 100_000);
    disk.damage(&segment, damaged.contents(&segment).expect("there")).expect("damaged");
    assert!(store.scrub().is_err());
}

/// Damages a byte on the disk, while the page cache keeps the right one.
fn damage_under_cache(disk: &MemStorage, path: &Path, position: u64) {
    let file = disk.open(path).expect("there");
    let byte = file.read_new(position, 1).expect("readable");
    disk.flip(path, position, 0).expect("there");
    file.write_at(position, &byte).expect("writable");
    disk.set_hook(Some(Box::new(|_| Some(Fault::Fail(std::io::Error::other("the disk is dying"))))));
    file.sync().expect_err("the disk keeps the wrong byte");
    disk.set_hook(None);
}

#[tokio::test]
async fn damage_under_the_page_cache_is_noticed() {
    for (name, position) in [("vote", 20), ("log/00000000000000000000.log", 4_160)] {
        let disk = MemStorage::new();
        let mut store = start(&disk);
        store.save_vote(&vote(1)).await.expect("saved");
        append(&mut store, (0..8).map(|index| entry(1, index))).await.expect("appended");
        store.close().await.expect("closed");
        let store = start(&disk);
        assert!(store.scrub_disk().is_ok());
        damage_under_cache(&disk, &dir().join(name), position);
        assert!(store.scrub().is_ok() && store.scrub_disk().is_err(), "{name}");
    }
    let disk = MemStorage::new();
    let store = open_snapshots(&disk).expect("empty");
    store.store(snapshot(5)).expect("stored");
    assert!(store.scrub_disk().is_ok());
    damage_under_cache(&disk, &disk.files_below(Path::new("/snapshots")).expect("listed")[0], 30);
    assert!(store.scrub().is_ok() && store.scrub_disk().is_err());
}

#[tokio::test]
async fn a_flipped_term_is_never_believed_above_the_end_mark_either() {
    let disk = MemStorage::new();
    let mut store = start(&disk);
    // A vote in a much later term, so that wrong terms of entries do not contradict it.
    store.save_vote(&vote(1_000)).await.expect("saved");
    let written: Vec<Entry> = (0..4).map(|index| entry(4, index)).collect();
    for entry in written.clone() {
        append(&mut store, [entry]).await.expect("appended");
    }
    drop(store);
    disk.crash(&mut || false);
    let files = disk.files_below(&dir().join("log")).expect("listed");
    let segment = files.into_iter().max_by_key(|file| disk.contents(file).map_or(0, |c| c.len())).expect("a segment");
    let mut whole = 0;
    for position in 0..disk.contents(&segment).expect("there").len() {
        let Ok(opened) = open(&flipped(&disk, &segment, position)) else { continue };
        let read = opened.read_all(0, 10).expect("what was opened can be read");
        assert_eq!(read, written[..read.len()], "byte {position}");
        whole += usize::from(read.len() == written.len());
    }
    assert!(whole > 0, "some bytes matter to no entry");
}

#[test]
fn an_entry_of_the_last_term_that_a_peer_may_name_can_be_written_and_so_can_later_ones() {
    use crate::limits::RAFT_TERM_MAX;
    let storage: Arc<dyn Storage> = Arc::new(MemStorage::new());
    let dir = std::path::Path::new("/raft");
    log::storage::create_dir_durably(&*storage, &dir.join("log")).expect("a healthy disk");
    let (mut disk, _) = Disk::open(&storage, dir, 1 << 16).expect("empty");
    let terms = [RAFT_TERM_MAX, RAFT_TERM_MAX + 1, RAFT_TERM_MAX + 1_000_000];
    for (index, term) in (0..).zip(terms) {
        let id = LogId::new(CommittedLeaderId::new(term), index);
        disk.append(&Entry::new_blank(id)).expect("a frame holds it");
    }
    let read = disk.read_all(0, u64::MAX).expect("a healthy disk");
    assert_eq!(read.iter().map(|entry| entry.log_id.leader_id.term).collect::<Vec<_>>(), terms);
}

#[test]
fn a_frame_with_more_offsets_than_entries_is_damage() {
    use protocol::batch::{BatchBuilder, Compression, stamp};
    let memory = MemStorage::new();
    let storage: Arc<dyn Storage> = Arc::new(memory.clone());
    let dir = std::path::Path::new("/raft");
    log::storage::create_dir_durably(&memory, &dir.join("log")).expect("a healthy disk");
    let (mut log, _) =
        log::Log::open(Arc::clone(&storage), &dir.join("log"), log::LogConfig::default()).expect("empty");
    let payload = postcard::to_vec(&Payload::Blank).expect("a blank can be written");
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, Some(&0u32.to_be_bytes()), Some(&payload), &[]).expect("a small record");
    let mut frame = builder.build().expect("a small batch");
    // The last offset in the header is one too high, with a correct checksum.
    frame[23..27].copy_from_slice(&1i32.to_be_bytes());
    let crc = crc32c::crc32c(&frame[21..]);
    frame[17..21].copy_from_slice(&crc.to_be_bytes());
    stamp(&mut frame, 0, 0);
    log.append(0, &frame).expect("a batch by its header");
    log.close_clean().expect("a healthy disk");
    let refused = Disk::open(&storage, dir, 1 << 16).err().expect("no controller writes such a frame");
    assert!(refused.to_string().contains("frame of 2 entries"), "{refused}");
}
