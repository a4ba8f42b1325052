//! Keeps the reports of transactions that may not have ended as their applications believe, for heartbeats to tell health. Each is one
//! line, and those that come together share a file and its syncs. They are not in a coordinator's log, because that is what may have lost
//! records.

use log::LogError;
use log::data_dir::DataDir;
use log::storage::{Storage, create_dir_durably, read_up_to};
use protocol::batch::{self, Header, Limits, StoredRecord};
use protocol::ids::TopicPartition;
use protocol::rpc::pb::common::v1::{SetAside, TransactionsInDoubt};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use transport::{clock, machine};

use crate::limits::{DOUBT_EXAMPLE_BYTES, DOUBT_RETRY_MS, DOUBTS_MAX, SET_ASIDE_EXAMPLES};
use broker_engine::partition::set_aside::acknowledged_dir;

const DIRECTORY: &str = "transactions-in-doubt";
/// A name is `TIME-LINES-HASH` and one of these. The hash is that of the first line without its details.
const REPORTED: &str = ".txt";
const DISMISSED: &str = ".dismissed";
/// The file that is being written.
const UNFINISHED: &str = "new";

/// The reports in a data directory. Cheap to clone. All writers have to be clones of one.
#[derive(Debug, Clone)]
pub struct Doubts {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    /// Where acknowledged records are set aside.
    aside: PathBuf,
    writing: Arc<Mutex<()>>,
    /// Reports that come in numbers queue here first, so that a refused client waits for at most one file of them.
    backlog: Arc<Mutex<()>>,
}

fn lines_in(name: &str) -> usize {
    name.split('-').nth(1).and_then(|lines| lines.parse().ok()).unwrap_or(1)
}

/// What follows the last hyphen in the name of a file that begins with this report.
fn ending(text: &str) -> String {
    format!("{:016x}{REPORTED}", BuildHasherDefault::<DefaultHasher>::default().hash_one(text))
}

impl Doubts {
    pub fn of(data: &DataDir) -> Self {
        Self::new(Arc::clone(data.storage()), data.root().join(DIRECTORY), acknowledged_dir(data))
    }

    fn new(storage: Arc<dyn Storage>, dir: PathBuf, aside: PathBuf) -> Self {
        Self { storage, dir, aside, writing: Arc::default(), backlog: Arc::default() }
    }

    /// Returns whether the report is durable. Repeating it adds nothing until it is dismissed.
    pub async fn report(&self, text: String) -> bool {
        self.report_with(text, String::new()).await
    }

    /// The same with details that follow the text. A repetition may have other ones, and the first stay.
    pub async fn report_with(&self, text: String, details: String) -> bool {
        tracing::warn!(report = text, details, "a transaction is in doubt");
        self.try_storing(vec![text], details).await
    }

    async fn try_storing(&self, texts: Vec<String>, details: String) -> bool {
        let (doubts, writing) = (self.clone(), Arc::clone(&self.writing).lock_owned().await);
        let store = move || {
            let _writing = writing;
            let stored = doubts.store(&texts, &details, clock::wall_ms(), DOUBTS_MAX);
            stored.inspect_err(|error| tracing::warn!(%error, "the report of a transaction cannot be stored"))
        };
        matches!(machine::blocking(store).await, Ok(Ok(())))
    }

    /// Tries until all these reports are durable.
    pub async fn report_eventually(&self, texts: Vec<String>) {
        let _turn = self.backlog.lock().await;
        texts.iter().for_each(|text| tracing::warn!(report = text, "a transaction is in doubt"));
        for texts in texts.chunks(DOUBTS_MAX) {
            while !self.try_storing(texts.to_vec(), String::new()).await {
                tokio::time::sleep(Duration::from_millis(DOUBT_RETRY_MS)).await;
            }
        }
    }

    /// Only a single text may have `details`. Removes the files that have none of the newest `most` reports.
    fn store(&self, texts: &[String], details: &str, wall_ms: i64, most: usize) -> io::Result<()> {
        let (storage, unfinished) = (&*self.storage, self.dir.join(UNFINISHED));
        let (dismissed, reported) = (self.names(DISMISSED)?, self.names(REPORTED)?);
        let mut known = self.endings(&reported);
        let new: Vec<&str> = texts.iter().map(String::as_str).filter(|text| known.insert(ending(text))).collect();
        if let Some(first) = new.first() {
            create_dir_durably(storage, &self.dir)?;
            if storage.exists(&unfinished)? {
                storage.remove(&unfinished)?;
            }
            let file = storage.create(&unfinished)?;
            file.write_at(0, format!("{}{details}\n", new.join("\n")).as_bytes())?;
            file.sync()?;
            storage.rename(&unfinished, &self.dir.join(format!("{wall_ms:013}-{}-{}", new.len(), ending(first))))?;
            let mut kept = new.len();
            for name in dismissed.iter().chain(&reported).rev() {
                if kept >= most {
                    storage.remove(&self.dir.join(name))?;
                }
                kept += lines_in(name);
            }
        }
        storage.sync_dir(&self.dir)
    }

    /// The [`ending`] of each report in these files. One that cannot be read is merely stored again.
    fn endings(&self, names: &[String]) -> BTreeSet<String> {
        let shared = names.iter().filter(|name| lines_in(name) > 1);
        let lines = shared.flat_map(|name| self.lines(name, usize::MAX).unwrap_or_default());
        let first = names.iter().filter_map(|name| Some(name.rsplit_once('-')?.1.to_owned()));
        lines.map(|line| ending(&line)).chain(first).collect()
    }

    /// The lines in the first `most` bytes of a file. Only the first one may be cut short.
    fn lines(&self, name: &str, most: usize) -> io::Result<Vec<String>> {
        let file = self.storage.open(&self.dir.join(name))?;
        let bytes = read_up_to(&*file, 0, most.min(usize::try_from(file.len()?).unwrap_or(most)))?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(text.rsplit_once('\n').map_or(&*text, |(whole, _)| whole).lines().map(str::to_owned).collect())
    }

    /// Oldest first.
    fn names(&self, suffix: &str) -> io::Result<Vec<String>> {
        self.names_in(&self.dir, suffix)
    }

    fn names_in(&self, dir: &Path, suffix: &str) -> io::Result<Vec<String>> {
        let entries = match self.storage.list(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            listed => listed?,
        };
        let mut names: Vec<_> = entries.into_iter().map(|it| it.name).filter(|name| name.ends_with(suffix)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// The names of the tails that these partitions have set aside, and that nobody has dismissed. Blocks.
    pub fn tails_of(&self, partitions: &[TopicPartition]) -> io::Result<Vec<String>> {
        let prefixes: Vec<_> = partitions.iter().map(|at| format!("{}-{}.", at.topic, at.partition)).collect();
        let mut names = self.names_in(&self.aside, ".batches")?;
        names.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
        Ok(names)
    }

    /// Reads such a tail, a batch at a time. Blocks.
    pub fn read_tail(&self, name: &str, mut take: impl FnMut(StoredRecord)) -> io::Result<()> {
        let file = self.storage.open(&self.aside.join(name))?;
        let (mut position, len) = (0, file.len()?);
        while position < len {
            let header = Header::parse(&read_up_to(&*file, position, Header::LEN)?).map_err(io::Error::other)?;
            let bytes = header.total_len().min(batch::limits::MAX_BATCH_BYTES_CEILING);
            let whole = read_up_to(&*file, position, bytes)?.into();
            for record in batch::records(&whole, &Limits::default()).map_err(io::Error::other)? {
                take(record.map_err(io::Error::other)?);
            }
            position += bytes as u64;
        }
        Ok(())
    }

    /// Adds those that nobody has dismissed to what heartbeats report. Blocks.
    pub(crate) fn added_to(&self, aside: Option<SetAside>) -> Result<Option<SetAside>, LogError> {
        let names = self.names(REPORTED).map_err(LogError::room("list", &self.dir, 0))?;
        if names.is_empty() {
            return Ok(aside);
        }
        let read = |name: &String| {
            self.lines(name, DOUBT_EXAMPLE_BYTES)
                .unwrap_or_else(|error| vec![format!("failed to read {name} ({error})")])
        };
        let count: usize = names.iter().map(|name| lines_in(name)).sum();
        let overflow = (count >= DOUBTS_MAX)
            .then(|| format!("reached the limit of {DOUBTS_MAX} reports, so older ones may be gone"));
        let in_doubt = Some(TransactionsInDoubt {
            count: count as u64,
            directory: self.dir.display().to_string(),
            examples: overflow.into_iter().chain(names.iter().rev().flat_map(read).take(SET_ASIDE_EXAMPLES)).collect(),
        });
        Ok(Some(SetAside { in_doubt, ..aside.unwrap_or_default() }))
    }

    /// Blocks.
    pub(crate) fn dismiss(&self) -> Result<(), LogError> {
        let rename_all = || -> io::Result<()> {
            let names = self.names(REPORTED)?;
            for name in &names {
                self.storage.rename(&self.dir.join(name), &self.dir.join(name.replace(REPORTED, DISMISSED)))?;
            }
            if names.is_empty() { Ok(()) } else { self.storage.sync_dir(&self.dir) }
        };
        rename_all().map_err(LogError::room("rename", &self.dir, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::memory::MemStorage;

    #[test]
    fn all_batches_are_read_from_the_tails_of_the_wanted_partitions() {
        let doubts = Doubts::new(Arc::new(MemStorage::new()), "/doubts".into(), "/aside".into());
        let (at, mut builder) = (broker_engine::testing::at(1, 1), batch::BatchBuilder::new(batch::Compression::None));
        builder.push(0, Some(b"id"), None, &[]).expect("small");
        let bytes = builder.build().expect("not empty").repeat(3);
        create_dir_durably(&*doubts.storage, &doubts.aside).expect("room");
        for partition in [1, 10] {
            let file = doubts.storage.create(&doubts.aside.join(format!("{}-{partition}.0-3.1.batches", at.topic)));
            file.and_then(|file| file.write_at(0, &bytes)).expect("room");
        }
        let mut records = 0;
        for name in doubts.tails_of(&[at]).expect("a sound disk") {
            doubts.read_tail(&name, |_| records += 1).expect("a sound disk");
        }
        assert_eq!(records, 3);
    }

    #[test]
    fn the_newest_doubts_are_reported_once_each_until_they_are_dismissed() {
        let doubts = Doubts::new(Arc::new(MemStorage::new()), "/doubts".into(), "/aside".into());
        let reported = || {
            let found = doubts.added_to(None).expect("a sound disk")?.in_doubt?;
            Some((found.count, found.examples.concat()))
        };
        assert_eq!(reported(), None);
        for (wall_ms, text) in (7..).zip(["a", "b", "c", "d", "c", "e"]) {
            doubts.store(&[text.to_owned()], if wall_ms == 11 { " again" } else { "" }, wall_ms, 4).expect("room");
        }
        assert_eq!(reported(), Some((4, "edc".to_owned())));
        doubts.storage.create(&doubts.dir.join(UNFINISHED)).expect("room");
        doubts.dismiss().expect("a sound disk");
        assert_eq!(reported(), None);
        doubts.store(&["e".to_owned()], "", 1, 4).expect("room");
        assert_eq!(reported(), Some((1, "e".to_owned())));
        assert_eq!(doubts.names("").expect("a sound disk").len(), 4);
    }

    #[tokio::test]
    async fn reports_that_come_together_share_one_durable_file_and_are_not_repeated() {
        let disk = MemStorage::new();
        let doubts = Doubts::new(Arc::new(disk.clone()), "/doubts".into(), "/aside".into());
        for ids in [0..1_000, 7..8, 500..1_500] {
            doubts.report_eventually(ids.map(|id: u32| id.to_string()).collect()).await;
        }
        disk.crash(&mut || false);
        let found = doubts.added_to(None).expect("a sound disk").and_then(|aside| aside.in_doubt).expect("reports");
        assert_eq!((found.count, found.examples.len()), (1_500, SET_ASIDE_EXAMPLES));
        assert_eq!(doubts.names("").expect("a sound disk").len(), 2);
    }
}
