//! Which versions of segments a broker writes and reads.

use super::*;
use crate::disk::checkpoints::NoCheckpoints;
use crate::disk::recovery::recover;
use log::registry::Registry;
use log::{CompactionRules, Verify};

/// The partition of which this broker has the only replica.
fn own() -> TopicPartition {
    at(10, 2)
}

fn take_version(core: &mut Core, version: u16) {
    let mut image = image();
    image.cluster.metadata_version = version;
    core.take_image(Arc::new(image), &Change::default(), NOW);
}

/// The format versions of a log's segments.
fn versions(disk: &MemStorage, log: &Log) -> Vec<u8> {
    let version = |base: u64| disk.contents(&log.dir().join(format!("{base:020}.log"))).expect("it exists")[8];
    log.segments().iter().map(|segment| version(segment.base)).collect()
}

fn after_producing(disk: &MemStorage, core: &mut Core) -> Vec<u8> {
    produce_one(core, own());
    versions(disk, core.log_of(own()).expect("it is placed here"))
}

fn reopen(disk: &MemStorage) -> DataDir {
    let expected = Expected { cluster_id: None, node_id: ME.0, role: Role::Broker };
    DataDir::open(Arc::new(disk.clone()), Path::new("/data"), &expected).expect("formatted")
}

fn open(data: &DataDir, config: LogConfig) -> Log {
    data.open_partition(own().topic.0, own().partition, config).expect("a whole log").0
}

/// Appends a batch in an epoch of its own, and returns it. All have the same key.
fn append(log: &mut Log) -> Vec<u8> {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, Some(b"key"), Some(b"value"), &[]).expect("a small record");
    let (mut batch, base) = (builder.build().expect("a small batch"), log.end_offset());
    stamp(&mut batch, base, u32::try_from(base).expect("a short log"));
    log.append(base, &batch).expect("room");
    batch
}

#[test]
fn a_partition_switches_to_segments_of_version_4_at_metadata_version_9_and_not_before() {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    take_version(&mut core, 8);
    for _ in 0..2 {
        assert_eq!(after_producing(&disk, &mut core), [2]);
    }
    assert!(!core.data.covers_epochs());
    take_version(&mut core, 9);
    for _ in 0..2 {
        assert_eq!(after_producing(&disk, &mut core), [2, 4]);
    }
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        assert!(!call.path.ends_with("identity.tmp"), "the format is raised only once");
        None
    })));
    core.plan_everything(NOW);
}

#[test]
fn a_partition_stays_writable_without_room_to_raise_the_format_and_switches_once_there_is_some() {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        let is_refused = call.op == DiskOp::Create && call.path.ends_with("identity.tmp");
        is_refused.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    })));
    take_version(&mut core, 9);
    assert_eq!(after_producing(&disk, &mut core), [2]);
    disk.set_hook(None);
    core.run_housekeeping(NOW);
    assert!(!core.postponed);
    assert_eq!(after_producing(&disk, &mut core).last(), Some(&4));
}

#[test]
fn a_reopened_log_covers_epochs_before_it_has_a_role_and_after_a_reset() {
    let disk = MemStorage::new();
    data(&disk).allow_covered_epochs().expect("room");
    disk.crash(&mut || false);
    let data = reopen(&disk);
    let mut log = open(&data, LogConfig::default());
    append(&mut log);
    log.roll().expect("room");
    assert_eq!(versions(&disk, &log), [4, 4]);
    log.reset(9).expect("room");
    append(&mut log);
    assert_eq!(versions(&disk, &log), [4]);
}

/// Leaves a compacted segment and one without a salt in `dir`, as release 0.3 does. Returns the batches that have their records.
fn write_old_log(disk: &MemStorage, dir: &Path) -> Vec<Vec<u8>> {
    // Segments get no salt where the path names no partition.
    let unsalted = Path::new("/data/unsalted");
    let (mut log, _) = Log::open(Arc::new(disk.clone()), unsalted, LogConfig::default()).expect("a new log");
    append(&mut log);
    let kept = append(&mut log);
    log.roll().expect("room");
    log.sync().expect("a sound disk");
    let rules = CompactionRules { replicated: u64::MAX, keys_bytes: 1 << 16, ..CompactionRules::default() };
    let mut compaction = log.compaction(2, rules).expect("a sound log").expect("there is no other");
    loop {
        match compaction.step(u64::MAX).expect("a sound disk") {
            Progress::Working(_) => {}
            Progress::Ready => assert!(log.switch(&mut compaction).expect("a sound disk").is_some()),
            Progress::Done => break,
        }
    }
    drop(compaction);
    let last = append(&mut log);
    log.close_clean().expect("a sound disk");
    for base in [0_u64, 2] {
        // That release writes no owner.
        let file = disk.open(&unsalted.join(format!("{base:020}.log"))).expect("it exists");
        file.write_at(128, &[0; 20]).expect("a sound disk");
    }
    disk.rename(unsalted, dir).expect("the name is free");
    vec![kept, last]
}

#[test]
fn a_log_with_segments_of_versions_1_to_4_opens_completely() {
    let disk = MemStorage::new();
    let data = data(&disk);
    let mut written = write_old_log(&disk, &data.partition_dir(own().topic.0, own().partition));
    let mut log = open(&data, LogConfig::default());
    written.push(append(&mut log));
    log.close_clean().expect("a sound disk");
    data.allow_covered_epochs().expect("room");
    let mut log = open(&data, LogConfig::default());
    written.push(append(&mut log));
    log.sync().expect("a sound disk");
    written.push(append(&mut log));
    drop((log, data));
    disk.kill_process();

    let data = reopen(&disk);
    let check = |log: &Log| {
        assert_eq!((versions(&disk, log), log.end_offset()), (vec![3, 1, 2, 4], 6));
        for (offset, batch) in (1_u64..).zip(&written) {
            assert_eq!(log.read(offset, 1, offset + 1, true).expect("it is sound"), *batch);
        }
    };
    let mut registry = Registry::open(data.storage(), &data.registry_dir()).expect("formatted");
    let recovered = recover(&data, &mut registry, &NoCheckpoints, 1).expect("recovers");
    assert!(recovered.found[&own()].whole);
    check(&recovered.partitions[&own()].log);
    drop(recovered);
    check(&open(&data, LogConfig { verify: Verify::Everything, ..LogConfig::default() }));
}
