//! Keeps the reports of transactions that may not have ended as their applications believe, for heartbeats to tell health. Each is one
//! line in a file of its own. They are not in a coordinator's log, because that is what may have lost records.

use log::LogError;
use log::data_dir::DataDir;
use log::storage::{Storage, create_dir_durably, read_up_to};
use protocol::batch::{self, Header, Limits, StoredRecord};
use protocol::ids::TopicPartition;
use protocol::rpc::pb::common::v1::{SetAside, TransactionsInDoubt};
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
/// A name is `TIME-HASH` and one of these.
const REPORTED: &str = ".txt";
const DISMISSED: &str = ".dismissed";
/// The report that is being written.
const UNFINISHED: &str = "new";

/// The reports in a data directory. Cheap to clone. All writers have to be clones of one.
#[derive(Debug, Clone)]
pub struct Doubts {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    /// Where acknowledged records are set aside.
    aside: PathBuf,
    writing: Arc<Mutex<()>>,
    /// Reports that come in numbers queue here first, so that a refused client waits for at most one of them.
    backlog: Arc<Mutex<()>>,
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
        let (doubts, writing) = (self.clone(), Arc::clone(&self.writing).lock_owned().await);
        let store = move || {
            let _writing = writing;
            let stored = doubts.store(&text, &details, clock::wall_ms(), DOUBTS_MAX);
            stored.inspect_err(|error| tracing::warn!(%error, "the report of a transaction cannot be stored"))
        };
        matches!(machine::blocking(store).await, Ok(Ok(())))
    }

    /// Tries until the report is durable.
    pub async fn report_eventually(&self, text: String) {
        let _turn = self.backlog.lock().await;
        while !self.report(text.clone()).await {
            tokio::time::sleep(Duration::from_millis(DOUBT_RETRY_MS)).await;
        }
    }

    fn store(&self, text: &str, details: &str, wall_ms: i64, most: usize) -> io::Result<()> {
        let (storage, unfinished) = (&*self.storage, self.dir.join(UNFINISHED));
        let ending = format!("-{:016x}{REPORTED}", BuildHasherDefault::<DefaultHasher>::default().hash_one(text));
        let kept = [self.names(DISMISSED)?, self.names(REPORTED)?].concat();
        if !kept.iter().any(|name| name.ends_with(&ending)) {
            create_dir_durably(storage, &self.dir)?;
            if storage.exists(&unfinished)? {
                storage.remove(&unfinished)?;
            }
            let file = storage.create(&unfinished)?;
            file.write_at(0, format!("{text}{details}\n").as_bytes())?;
            file.sync()?;
            storage.rename(&unfinished, &self.dir.join(format!("{wall_ms:013}{ending}")))?;
            kept.iter().rev().skip(most - 1).try_for_each(|name| storage.remove(&self.dir.join(name)))?;
        }
        storage.sync_dir(&self.dir)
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
            let file = self.storage.open(&self.dir.join(name));
            match file.and_then(|file| read_up_to(&*file, 0, DOUBT_EXAMPLE_BYTES)) {
                Ok(bytes) => String::from_utf8_lossy(&bytes).trim_end().to_owned(),
                Err(error) => format!("failed to read {name} ({error})"),
            }
        };
        let overflow = (names.len() >= DOUBTS_MAX).then(|| format!("kept only the last {DOUBTS_MAX} reports"));
        let in_doubt = Some(TransactionsInDoubt {
            count: names.len() as u64,
            directory: self.dir.display().to_string(),
            examples: overflow.into_iter().chain(names.iter().rev().take(SET_ASIDE_EXAMPLES).map(read)).collect(),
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
            doubts.store(text, if wall_ms == 11 { " again" } else { "" }, wall_ms, 4).expect("room");
        }
        assert_eq!(reported(), Some((4, "edc".to_owned())));
        doubts.storage.create(&doubts.dir.join(UNFINISHED)).expect("room");
        doubts.dismiss().expect("a sound disk");
        assert_eq!(reported(), None);
        doubts.store("e", "", 1, 4).expect("room");
        assert_eq!(reported(), Some((1, "e".to_owned())));
        assert_eq!(doubts.names("").expect("a sound disk").len(), 4);
    }
}
