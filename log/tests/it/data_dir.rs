//! Formatting, opening and locking a data directory, and the partitions in it.

use std::path::Path;
use std::sync::Arc;

use log::data_dir::{BrokerState, DataDir, DataDirError, Expected, Identity, Role, parse_partition};
use log::storage::memory::{Call, Fault, MemStorage, Op};
use log::storage::{Storage, create_dir_durably};
use log::{LogError, StateFile};
use uuid::Uuid;

use crate::common::*;

const ROOT: &str = "/data/broker-1";

fn identity() -> Identity {
    Identity { cluster_id: Uuid::from_u128(1), node_id: 1, role: Role::Broker, directory: Uuid::from_u128(77) }
}

fn expected() -> Expected {
    Expected { cluster_id: Some(Uuid::from_u128(1)), node_id: 1, role: Role::Broker }
}

fn shared(disk: &MemStorage) -> Arc<dyn Storage> {
    Arc::new(disk.clone())
}

fn formatted() -> MemStorage {
    let disk = disk();
    DataDir::format(&shared(&disk), Path::new(ROOT), &identity()).expect("format");
    disk
}

fn open(disk: &MemStorage) -> Result<DataDir, DataDirError> {
    DataDir::open(shared(disk), Path::new(ROOT), &expected())
}

#[test]
fn a_directory_is_formatted_once_and_survives_power_failures() {
    let disk = formatted();
    disk.crash(&mut || false);
    let dir = open(&disk).expect("open");
    assert_eq!(dir.identity(), &identity());
    let again = DataDir::format(&shared(&disk), Path::new(ROOT), &identity());
    assert!(matches!(again, Err(DataDirError::AlreadyFormatted { found, .. }) if found == identity()));
}

#[test]
fn a_directory_of_another_format_is_refused() {
    let disk = formatted();
    let file = StateFile::new(shared(&disk), Path::new(ROOT).join("identity"));
    let bytes = file.load().expect("reads").expect("it is formatted");
    assert_eq!(postcard::from_bytes(&bytes), Ok((3_u32, identity())), "the format of c2f7606");
    let store = |format: u32| {
        file.store(&postcard::to_vec(&(format, identity())).expect("serialises")).expect("stored");
        open(&disk).expect_err("another format")
    };
    for format in [1, 2] {
        let refused = store(format);
        assert!(refused.to_string().contains(&format!("format {format}, this build reads 3")), "{refused}");
    }
    let refused = store(6);
    assert!(matches!(refused, DataDirError::TooNew { found: 6, known: 5, .. }), "{refused}");
    assert!(refused.to_string().contains("start the newer release again"), "{refused}");
}

/// Releases before the first one that compacts refuse every format above 3.
#[test]
fn once_partitions_may_be_compacted_older_releases_refuse_the_directory() {
    let disk = formatted();
    let stored = || {
        let file = StateFile::new(shared(&disk), Path::new(ROOT).join("identity"));
        let bytes = file.load().expect("reads").expect("it is formatted");
        postcard::from_bytes::<(u32, Identity)>(&bytes).expect("an identity")
    };
    let dir = open(&disk).expect("open");
    let other = Uuid::from_u128(78);
    dir.rename(other).expect("stored");
    for _ in 0..2 {
        dir.allow_compaction().expect("stored");
        assert_eq!(stored(), (4, Identity { directory: other, ..identity() }), "nothing else changes");
    }
    drop(dir);
    disk.crash(&mut || false);
    open(&disk).expect("this build reads it").allow_compaction().expect("it is allowed");
    assert_eq!(stored().0, 4);
    open(&disk).expect("this build reads it").allow_covered_epochs().expect("stored");
    open(&disk).expect("this build reads it").allow_compaction().expect("it is allowed");
    assert_eq!(stored().0, 5, "the format never falls");
}

#[test]
fn opening_an_unformatted_and_formatting_a_used_directory_are_refused() {
    let disk = disk();
    assert!(matches!(open(&disk), Err(DataDirError::Unformatted { .. })));
    create_dir_durably(&disk, &Path::new(ROOT).join("photos")).expect("create");
    assert!(matches!(open(&disk), Err(DataDirError::Unformatted { .. })));
    let format = DataDir::format(&shared(&disk), Path::new(ROOT), &identity());
    assert!(matches!(format, Err(DataDirError::NotEmpty { name, .. }) if name == "photos"));
}

#[test]
fn a_directory_with_a_voter_set_can_be_formatted() {
    let disk = disk();
    let raft = Path::new(ROOT).join("raft");
    create_dir_durably(&disk, &raft).expect("create");
    StateFile::new(shared(&disk), raft.join("bootstrap")).store(b"voters").expect("store");
    DataDir::format(&shared(&disk), Path::new(ROOT), &identity()).expect("nothing in it is foreign");
    assert_eq!(DataDir::peek(&shared(&disk), Path::new(ROOT)).expect("readable"), Some(identity()));
}

#[test]
fn only_one_process_can_open_a_directory() {
    let disk = formatted();
    let first = open(&disk).expect("open");
    assert!(matches!(open(&disk), Err(DataDirError::Locked { .. })));
    drop(first);
    let second = open(&disk).expect("the lock went with its holder");
    disk.kill_process();
    drop(second);
    open(&disk).expect("and dies with the process");
}

#[test]
fn another_cluster_node_or_role_is_refused() {
    let disk = formatted();
    let with = |expected: Expected| DataDir::open(shared(&disk), Path::new(ROOT), &expected);
    let other = Expected { cluster_id: Some(Uuid::from_u128(2)), ..expected() };
    assert!(matches!(with(other), Err(DataDirError::WrongCluster { .. })));
    assert!(matches!(with(Expected { node_id: 2, ..expected() }), Err(DataDirError::WrongNode { found: 1, .. })));
    let controller = Expected { role: Role::Controller, ..expected() };
    assert!(matches!(with(controller), Err(DataDirError::WrongNode { .. })));
    with(Expected { cluster_id: None, ..expected() }).expect("the directory names the cluster");
}

#[test]
fn every_flipped_byte_of_the_identity_is_damage() {
    let disk = formatted();
    let path = Path::new(ROOT).join("identity");
    let good = disk.contents(&path).expect("identity");
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x40;
        disk.damage(&path, bad).expect("damage");
        let result = open(&disk);
        assert!(
            matches!(&result, Err(DataDirError::Log(LogError::Damaged(d))) if d.file == path),
            "byte {at}: {result:?}"
        );
    }
}

#[test]
fn formatting_can_be_repeated_after_a_power_failure_at_any_call() {
    let mut stop = 0;
    loop {
        let disk = disk();
        let begin = disk.calls();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            (call.number >= begin + stop).then(|| Fault::Fail(std::io::Error::other("power is gone")))
        })));
        let done = DataDir::format(&shared(&disk), Path::new(ROOT), &identity()).is_ok();
        let mut dice = Dice(stop);
        disk.crash(&mut || dice.below(2) == 0);
        if open(&disk).is_err() {
            assert!(!done, "formatted means durable");
            DataDir::format(&shared(&disk), Path::new(ROOT), &identity()).expect("again");
        }
        open(&disk).expect("open");
        if done {
            assert!(stop > 20, "every call was reached");
            return;
        }
        stop += 1;
    }
}

#[test]
fn the_broker_state_and_the_clean_shutdown_marker_are_durable() {
    let disk = formatted();
    let dir = open(&disk).expect("open");
    assert_eq!(dir.broker_state().expect("load"), None);
    let state = BrokerState { broker_epoch: 9, earlier_epoch: Some(7), boot_id: dir.boot_id().expect("boot id") };
    dir.store_broker_state(&state).expect("store");
    dir.mark_clean_shutdown(9).expect("mark");
    disk.crash(&mut || false);
    let dir = open(&disk).expect("open");
    assert_eq!(dir.broker_state().expect("load"), Some(state.clone()));
    assert_ne!(dir.boot_id().expect("boot id"), state.boot_id, "another boot");
    assert_eq!(dir.clean_shutdown().expect("load"), Some(9));
    dir.clear_clean_shutdown().expect("clear");
    disk.crash(&mut || false);
    assert_eq!(open(&disk).expect("open").clean_shutdown().expect("load"), None);
}

#[test]
fn partitions_are_set_aside_and_only_then_deleted() {
    let disk = formatted();
    let dir = open(&disk).expect("open");
    let topic = Uuid::from_u128(5);
    for _ in 0..2 {
        disk.create_dir(&dir.partition_dir(topic, 3)).expect("create");
        disk.create(&dir.partition_dir(topic, 3).join("x")).expect("create");
        assert_eq!(dir.partitions().expect("list"), [(topic, 3)]);
        dir.set_aside(topic, 3).expect("set aside");
        disk.sync_dir(&dir.partition_dir(topic, 3)).expect_err("it is gone from its place");
    }
    disk.crash(&mut || false);
    let dir = open(&disk).expect("open");
    assert_eq!(dir.partitions().expect("list"), []);
    let strays = dir.strays().expect("strays");
    assert_eq!(strays.len(), 2);
    assert!(dir.delete_stray(&dir.raft_dir()).is_err(), "nothing else can be deleted that way");
    dir.delete_stray(&strays[0]).expect("delete");
    assert_eq!(dir.strays().expect("strays"), strays[1..]);
    dir.delete_partition(topic, 4).expect("a missing one is fine");
}

/// Creates a partition with three files, durably.
fn with_partition(dir: &DataDir, topic: Uuid) {
    let (storage, path) = (dir.storage(), dir.partition_dir(topic, 3));
    storage.create_dir(&path).expect("create");
    for name in ["a", "b", "c"] {
        storage.create(&path.join(name)).expect("create").sync().expect("sync");
    }
    storage.sync_dir(&path).expect("sync");
    dir.sync_partition_names().expect("sync");
}

fn delete_all(dir: &DataDir) -> Result<(), LogError> {
    let found = dir.removed()?;
    dir.sync_partition_names()?;
    found.iter().try_for_each(|one| dir.delete_removed(one, &mut |_| true))
}

#[test]
fn a_power_failure_during_a_removal_leaves_all_of_the_partition_or_nothing() {
    let topic = Uuid::from_u128(5);
    for stop in 0.. {
        let mut dice = Dice(stop);
        let disk = formatted();
        let dir = open(&disk).expect("open");
        with_partition(&dir, topic);
        let from = disk.calls();
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            (call.number >= from + stop).then(|| Fault::Fail(std::io::Error::other("power cut")))
        })));
        let done = dir.remove_partition(topic, 3).and_then(|()| delete_all(&dir)).is_ok();
        disk.set_hook(None);
        disk.crash(&mut || dice.below(2) == 0);
        drop(dir);
        let dir = open(&disk).expect("open");
        if dir.partitions().expect("list") == [(topic, 3)] {
            assert_eq!(disk.list(&dir.partition_dir(topic, 3)).expect("list").len(), 3, "cut at call {stop}");
        }
        delete_all(&dir).expect("the next process goes on");
        assert_eq!(dir.removed().expect("list"), [] as [std::path::PathBuf; 0]);
        if done {
            assert!(stop > 8, "every call was reached");
            return;
        }
    }
}

#[test]
fn a_partition_can_begin_again_before_its_old_data_are_deleted() {
    let disk = formatted();
    let dir = open(&disk).expect("open");
    let topic = Uuid::from_u128(5);
    dir.remove_partition(topic, 3).expect("a missing one is fine");
    for _ in 0..2 {
        with_partition(&dir, topic);
        dir.remove_partition(topic, 3).expect("remove");
    }
    with_partition(&dir, topic);
    assert_eq!(dir.removed().expect("list").len(), 2);
    delete_all(&dir).expect("delete");
    assert_eq!(dir.removed().expect("list").len(), 0);
    assert_eq!(disk.list(&dir.partition_dir(topic, 3)).expect("list").len(), 3, "the new one is untouched");
}

#[test]
fn a_partition_that_cannot_be_moved_for_lack_of_space_is_deleted_at_once() {
    let disk = formatted();
    let dir = open(&disk).expect("open");
    let topic = Uuid::from_u128(5);
    with_partition(&dir, topic);
    let grows = |call: &Call<'_>| call.op.takes_room() || call.op == Op::Rename;
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        grows(call).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
    dir.remove_partition(topic, 3).expect("deletes");
    disk.set_hook(None);
    assert_eq!((dir.partitions().expect("list"), dir.removed().expect("list").len()), (vec![], 0));
}

#[test]
fn only_canonical_directory_names_are_partitions() {
    let topic = Uuid::from_u128(0xabc);
    assert_eq!(parse_partition(&format!("{topic}-12")), Some((topic, 12)));
    for name in [
        format!("{topic}-012"),
        format!("{topic}-+1"),
        format!("{topic}"),
        format!("{}-1", topic.simple()),
        format!("{topic}-1").to_uppercase(),
        "lost+found".into(),
    ] {
        assert_eq!(parse_partition(&name), None, "{name}");
    }
}
