//! A damaged or hostile flush journal, from which a restart restores logs.

use super::Depth;
use super::records::{batch_of, crc32c};
use crate::random::Random;
use log::storage::Storage;
use log::storage::memory::MemStorage;
use log::{Journal, JournalConfig, Log, LogConfig, LogError, make_durable};
use protocol::batch::{Compression, stamp};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

const ROOT: &str = "/data";
/// A log outside of the data directory. No journal may change it.
const OUTSIDE: &str = "/other";
const LOGS: [&str; 2] = ["/data/one", "/data/two"];
const SIZES: JournalConfig = JournalConfig { file_bytes: 8 * 1_024, least_jobs: 1, range_bytes: 1_024 };
/// Size of a sector, size of a group's header, and where the header has the length of the body.
const SECTOR: usize = 512;
const HEAD: usize = 60;
const LENGTH_AT: usize = 40;

fn shared(disk: &MemStorage) -> Arc<dyn Storage> {
    Arc::new(disk.clone())
}

fn journal(disk: &MemStorage) -> Arc<Journal> {
    Arc::new(Journal::new(shared(disk), Path::new(ROOT), SIZES))
}

fn open(disk: &MemStorage, dir: &str) -> Option<Log> {
    Log::open(shared(disk), Path::new(dir), LogConfig { preallocate: false, ..LogConfig::default() })
        .ok()
        .map(|(log, _)| log)
}

fn ends(disk: &MemStorage) -> [Option<u64>; 2] {
    LOGS.map(|dir| open(disk, dir).map(|log| log.end_offset()))
}

/// A disk after a power failure, on which only the journal has the last records; and the files of the journal.
fn after_power_failure() -> &'static (MemStorage, Vec<PathBuf>) {
    static STATE: OnceLock<(MemStorage, Vec<PathBuf>)> = OnceLock::new();
    STATE.get_or_init(|| {
        let disk = MemStorage::new();
        for dir in [ROOT, OUTSIDE] {
            disk.create_dir(Path::new(dir)).and_then(|()| disk.sync_dir(Path::new("/"))).expect("an empty disk");
        }
        let journal = journal(&disk);
        assert!(journal.replay().expect("nothing there").is_none());
        let mut logs: Vec<Log> = LOGS.iter().chain([&OUTSIDE]).filter_map(|dir| open(&disk, dir)).collect();
        for round in 0..5 {
            for log in &mut logs {
                let mut batch = batch_of(Compression::None, 1, &[round; 50]);
                stamp(&mut batch, log.end_offset(), 1);
                log.append(log.end_offset(), &batch).expect("a legal batch");
            }
            let jobs = logs.iter().filter_map(Log::flush_job).collect();
            for (log, done) in logs.iter_mut().zip(make_durable(Some(&journal), jobs)) {
                log.flushed(done.expect("a healthy disk")).expect("applied");
            }
            journal.upkeep().expect("a healthy disk");
        }
        disk.crash(&mut || false);
        let files = disk.files_below(&Path::new(ROOT).join("journal")).expect("there is a journal");
        assert!(ends(&disk.fork()).iter().any(|end| *end < Some(5)), "the files have all of it");
        (disk, files)
    })
}

/// Whatever the journal contains, a restart succeeds and changes nothing outside of the data directory, and the next
/// one finds the same.
pub(super) fn body(bytes: &[u8]) -> Depth {
    let (disk, files) = after_power_failure();
    let disk = disk.fork();
    let mut file = bytes.to_vec();
    file.resize(usize::try_from(SIZES.file_bytes).unwrap_or(0), 0);
    disk.damage(&files[0], file).expect("the file exists");
    let before = ends(&disk.fork());
    let outside = |disk: &MemStorage| {
        let files = disk.files_below(Path::new(OUTSIDE)).expect("it is there");
        files.iter().map(|file| disk.contents(file).expect("it is there")).collect::<Vec<_>>()
    };
    let untouched = outside(&disk);
    let outcome = journal(&disk).replay();
    assert_eq!(outside(&disk), untouched, "a journal wrote outside of its directory");
    if let Err(LogError::Read { .. }) = outcome {
        assert!(disk.exists(&files[0]).expect("a healthy disk"), "a journal of another version was deleted");
        return Depth::Refused;
    }
    let doubt = outcome.expect("a healthy disk");
    assert_eq!(journal(&disk).replay().expect("a healthy disk"), doubt, "the loss is reported until it is recorded");
    disk.crash(&mut || false);
    let after = ends(&disk);
    disk.crash(&mut || false);
    assert_eq!(ends(&disk), after, "the next restart finds something else");
    match doubt.is_none() {
        false => Depth::Refused,
        true if after == before => Depth::Decoded,
        true => Depth::Accepted,
    }
}

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let (disk, files) = after_power_failure();
    let mut bytes = disk.contents(&files[0]).expect("it is there");
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| (last + 1).next_multiple_of(SECTOR)));
    // The first groups, and all of them.
    let first = |sectors: usize| bytes[..sectors * SECTOR].to_vec();
    vec![first(1), first(2), bytes.clone()]
}

/// Corrects length and checksums of the first group. The groups after it become invalid, because they depend on it.
#[expect(clippy::ptr_arg, reason = "all fixes of checksums have one type, and some make the input longer")]
pub(super) fn fix_checksums(_: &mut Random, bytes: &mut Vec<u8>) {
    if bytes.len() < SECTOR {
        return;
    }
    let body = bytes.chunks(SECTOR).enumerate().flat_map(|(at, sector)| &sector[if at == 0 { HEAD } else { 1 }..]);
    let body: Vec<u8> = body.copied().collect();
    let said = u64::from_le_bytes(std::array::from_fn(|byte| bytes[LENGTH_AT + byte]));
    let len = usize::try_from(said).unwrap_or(usize::MAX).min(body.len());
    let words = [len as u64, u64::from(crc32c(&body[..len]))];
    for (at, word) in (LENGTH_AT..).step_by(8).zip(words) {
        bytes[at..at + 8].copy_from_slice(&word.to_le_bytes());
    }
    let crc = crc32c(&bytes[..HEAD - 4]);
    bytes[HEAD - 4..HEAD].copy_from_slice(&crc.to_le_bytes());
}
