//! The files of a change of incarnation: their format, and power failures while they are written.

use super::*;
use crate::format::{format_controller, read_first_voters};
use crate::quorum::{VoterId, VoterNode};
use log::data_dir::{Expected, Role};
use log::storage::memory::{Fault, MemStorage};
use protocol::ids::ControllerId;

const OLD: Uuid = Uuid::from_u128(1);
const NEW: Uuid = Uuid::from_u128(2);

fn voters(directory: Uuid) -> Vec<VoterSpec> {
    let node = VoterNode { host: "c3".to_owned(), port: 9093, locality: "eu/dc2/r1".to_owned() };
    vec![VoterSpec { voter: VoterId { id: 3, directory }, node }]
}

/// Opens the directory as a starting controller does.
fn start(files: &Files) -> Option<DataDir> {
    let expected = Expected { cluster_id: None, node_id: 3, role: Role::Controller };
    loop {
        let directory = DataDir::open(Arc::clone(&files.storage), &files.root, &expected).ok()?;
        if !files.finish_switch(&directory).ok()? {
            files.settle_format(&directory).ok()?;
            return Some(directory);
        }
    }
}

/// Released programs open a controller's directory only if it has format 1.
fn is_open_to_older_programs(files: &Files) -> bool {
    files.file("identity").load().expect("readable").expect("it is formatted")[0] == 1
}

#[test]
fn older_programs_refuse_the_directory_for_as_long_as_its_controller_must_not_vote() {
    let (storage, root): (Arc<dyn Storage>, _) = (Arc::new(MemStorage::new()), Path::new("/data"));
    format_controller(&storage, root, Uuid::nil(), ControllerId(3), OLD, &voters(OLD)).expect("an empty disk");
    let files = Files::new(&storage, root);
    let sealed = Standing { seal: Some(SealRequest::default()), ..Standing::default() };
    for standing in [sealed, Standing { successor: 7, ..Standing::default() }] {
        let directory = start(&files).expect("it starts");
        assert!(is_open_to_older_programs(&files));
        files.store_standing(&directory, &standing).expect("a sound disk");
        assert!(!is_open_to_older_programs(&files));
        drop(directory);
        let directory = start(&files).expect("this program still starts");
        assert!(!is_open_to_older_programs(&files));
        files.store_standing(&directory, &Standing::default()).expect("a sound disk");
    }
}

#[test]
fn a_power_failure_during_a_switch_leaves_the_sealed_old_incarnation_or_the_whole_new_one() {
    let sealed = Standing { seal: Some(SealRequest::default()), ..Standing::default() };
    let lineage = Lineage { incarnation: 7, ..Lineage::default() };
    for (calls, keeps) in (0..).flat_map(|calls| [(calls, false), (calls, true)]) {
        let disk = MemStorage::new();
        let (storage, root): (Arc<dyn Storage>, _) = (Arc::new(disk.clone()), Path::new("/data"));
        format_controller(&storage, root, Uuid::nil(), ControllerId(3), OLD, &voters(OLD)).expect("an empty disk");
        let files = Files::new(&storage, root);
        files.store_standing(&start(&files).expect("it starts"), &sealed).expect("a sound disk");
        files.file(RAFT_BEGAN).store(b"began").expect("a sound disk");

        let fails_at = disk.calls() + calls;
        disk.set_hook(Some(Box::new(move |call| {
            (call.number >= fails_at).then(|| Fault::Fail(std::io::Error::other("power is gone")))
        })));
        let is_confirmed = files.prepare_founder(&voters(NEW)[0], &MetadataImage::default(), &lineage).is_ok();
        let is_finished = is_confirmed && start(&files).is_some();
        disk.set_hook(None);
        disk.crash(&mut || keeps);

        let was_open = is_open_to_older_programs(&files);
        assert!(!was_open || !files.exists(&root.join(SWITCH)).expect("readable"), "after {calls} calls");
        let directory = start(&files).expect("it starts").identity().directory;
        assert_eq!(is_open_to_older_programs(&files), directory == NEW, "after {calls} calls");
        let began = files.file(RAFT_BEGAN).load().expect("readable").is_some();
        let found = (files.standing().expect("readable"), files.lineage().expect("readable"), began);
        if directory == NEW {
            assert_eq!(found, (Standing::default(), Some(lineage.clone()), false), "after {calls} calls");
            assert_eq!(read_first_voters(&storage, &root.join("raft-before-7")).expect("readable"), voters(OLD));
        } else {
            assert_eq!((is_confirmed, found), (false, (sealed.clone(), None, true)), "after {calls} calls");
        }
        if is_finished {
            return assert!(calls > 20, "only {calls} calls were tried");
        }
    }
}

#[test]
fn version_1_of_the_files_stays_readable() {
    let seal = SealRequest { cluster: None, lost: "e/a".to_owned(), survivors: vec![3, 4], overrules: false };
    let standing = Standing { seal: Some(seal), successor: 7, failed_over_from: "e/b".to_owned() };
    assert_eq!(encode(&standing), b"\x01\x0a\x09\x12\x03e/a\x1a\x02\x03\x04\x10\x07\x1a\x03e/b");
    assert_eq!(encode(&Switch { incarnation: 7, directory: Bytes::from_static(b"d") }), b"\x01\x08\x07\x12\x01d");
    assert_eq!(encode(&Rivals { nodes: vec![Rival { incarnation: 7, address: None }] }), b"\x01\x0a\x02\x08\x07");
    let lineage = Lineage { incarnation: 7, lost: "e/a".to_owned(), ..Lineage::default() };
    assert_eq!(encode(&lineage), b"\x01\x08\x07\x12\x03e/a");

    let storage: Arc<dyn Storage> = Arc::new(MemStorage::new());
    create_dir_durably(&*storage, Path::new("/data/raft")).expect("an empty disk");
    let files = Files::new(&storage, Path::new("/data"));
    files.file(STANDING).store(b"\x02").expect("a sound disk");
    assert!(files.standing().is_err(), "a newer version must not be read as a controller that may vote");
}
