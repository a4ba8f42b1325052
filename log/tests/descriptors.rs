//! A process without free file descriptors. In a binary of its own, because it lowers the limit of the whole process.

use std::fs::File;
use std::sync::Arc;

use log::storage::Storage;
use log::storage::file::FileStorage;
use log::{Log, LogConfig};
use protocol::batch::{BatchBuilder, Compression, stamp};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Uses up all free descriptors.
fn take_all(taken: &mut Vec<File>) {
    while let Ok(file) = File::open("/dev/null") {
        taken.push(file);
    }
}

/// Both parts change the limit, so they must not run at the same time.
#[test]
fn a_process_with_few_descriptors_can_use_its_logs() {
    a_log_with_more_segments_than_descriptors_opens();
    directories_are_listed_and_synced_without_a_free_descriptor();
}

fn allow_descriptors(count: u64) {
    let few = Rlimit { current: Some(count), maximum: getrlimit(Resource::Nofile).maximum };
    setrlimit(Resource::Nofile, few).expect("less is always allowed");
}

fn a_log_with_more_segments_than_descriptors_opens() {
    const SEGMENTS: u64 = 100;
    allow_descriptors(64);
    let temp = tempfile::tempdir().expect("temporary directory");
    let config = || LogConfig { segment_bytes: 16 * 1024, ..LogConfig::default() };
    let open = || Log::open(Arc::new(FileStorage::new(temp.path())), &temp.path().join("log"), config());
    let (mut log, _) = open().expect("a new log");
    for offset in 0..SEGMENTS {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(0, None, Some(&[7; 10_000]), &[]).expect("it fits a batch");
        let mut batch = builder.build().expect("it has a record");
        stamp(&mut batch, offset, 1);
        log.append(offset, &batch).and_then(|()| log.sync()).expect("a healthy disk");
    }
    drop(log);
    let (log, _) = open().expect("it ran with these descriptors");
    assert_eq!((log.end_offset(), log.segments().len() as u64), (SEGMENTS, SEGMENTS));
}

fn directories_are_listed_and_synced_without_a_free_descriptor() {
    let temp = tempfile::tempdir().expect("temporary directory");
    let storage = FileStorage::new(temp.path());
    let _lock = storage.lock(&temp.path().join("lock")).expect("nobody else has it");
    allow_descriptors(64);
    let mut taken = Vec::new();
    for round in 0..3 {
        take_all(&mut taken);
        storage.sync_dir(temp.path()).unwrap_or_else(|e| panic!("sync {round}: {e}"));
        take_all(&mut taken);
        storage.try_sync_dir(temp.path()).unwrap_or_else(|e| panic!("sync {round} without a wait: {e}"));
        take_all(&mut taken);
        let entries = storage.list(temp.path()).unwrap_or_else(|e| panic!("list {round}: {e}"));
        assert_eq!(entries.len(), 1, "{entries:?}");
    }
}
