//! Sets aside the records of transactions whose commit marker a resync removes, as far as they lie before the rewind.
//!
//! The new owner has those records too, and has aborted them. So they stay in the log, where no reader of committed records sees them and
//! compaction removes them. This never changes the log, and writes the same file again if it is repeated.

use log::LogError;
use log::storage::{Shortage, create_dir_durably};
use protocol::batch::{Header, batches};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::PathBuf;

use super::{Partition, end_of, markers, set_aside, strays};
use crate::limits::{
    DISK_COORDINATION_FLOOR_BYTES, DISK_FLOOR_BYTES, END_SEARCH_STEP_BATCHES, SMALL_COPY_BYTES, TAIL_COPY_STEP_BYTES,
};
use broker_replica::transactions::TransactionStep;

/// How far the work has come.
#[derive(Debug, Default)]
pub(super) enum LostCommits {
    #[default]
    NotBegun,
    /// Reads the tail, to find whether each producer's first marker there is a commit.
    Markers {
        next: u64,
        commits: BTreeMap<i64, bool>,
    },
    Search(Search),
    Copy(Copying),
    Done,
}

/// Finds the transactions that those producers have open where the log will end.
#[derive(Debug)]
pub(super) struct Search {
    producers: BTreeSet<i64>,
    from: u64,
    next: u64,
    open: BTreeMap<i64, Transaction>,
}

#[derive(Debug, Default)]
struct Transaction {
    /// None: it began before the search did.
    first: Option<u64>,
    offsets: u64,
}

#[derive(Debug)]
pub(super) struct Copying {
    /// By producer.
    firsts: BTreeMap<i64, u64>,
    next: u64,
    path: PathBuf,
    position: u64,
}

impl Partition {
    /// Takes the next step for a log that is to end at `end`. True: all such records are kept durably.
    pub(super) fn keep_lost_commits(&mut self, state: &mut LostCommits, end: u64) -> Result<bool, LogError> {
        loop {
            let following = match state {
                LostCommits::NotBegun if end <= self.log.start_offset() => Some(LostCommits::Done),
                LostCommits::NotBegun => Some(LostCommits::Markers { next: end, commits: BTreeMap::new() }),
                LostCommits::Markers { next, commits } => self.read_lost_markers(next, commits, end)?,
                LostCommits::Search(search) => self.search_lost_records(search, end)?,
                LostCommits::Copy(copy) => self.copy_lost_records(copy, end)?.then_some(LostCommits::Done),
                LostCommits::Done => return Ok(true),
            };
            let Some(following) = following else { return Ok(false) };
            *state = following;
        }
    }

    fn read_lost_markers(
        &mut self,
        next: &mut u64,
        commits: &mut BTreeMap<i64, bool>,
        end: u64,
    ) -> Result<Option<LostCommits>, LogError> {
        *next = self.log.some_headers(*next, END_SEARCH_STEP_BATCHES, |header, control| {
            if let Some(TransactionStep::End(marker)) = markers::step_of(header, control) {
                commits.entry(marker.producer).or_insert(marker.commit);
            }
        })?;
        if *next < self.log.end_offset() {
            return Ok(None);
        }
        let producers: BTreeSet<_> = commits.iter().filter(|(_, is_commit)| **is_commit).map(|(id, _)| *id).collect();
        Ok(Some(if producers.is_empty() { LostCommits::Done } else { self.search_before(end, producers)? }))
    }

    fn search_before(&mut self, offset: u64, producers: BTreeSet<i64>) -> Result<LostCommits, LogError> {
        let (from, open) = self.open_before(offset)?;
        let open = open.intersection(&producers).filter(|_| from > self.log.start_offset());
        let open = open.map(|producer| (*producer, Transaction::default())).collect();
        Ok(LostCommits::Search(Search { producers, from, next: from, open }))
    }

    fn search_lost_records(&mut self, search: &mut Search, end: u64) -> Result<Option<LostCommits>, LogError> {
        let Search { producers, from, next, open } = search;
        *next = self.log.some_headers(*next, END_SEARCH_STEP_BATCHES, |header, control| {
            let base = header.base_offset;
            match markers::step_of(header, control).filter(|_| base < end && producers.contains(&header.producer_id)) {
                Some(TransactionStep::End(marker)) => _ = open.remove(&marker.producer),
                Some(TransactionStep::Records { producer, .. }) => {
                    let transaction = open.entry(producer).or_insert(Transaction { first: Some(base), offsets: 0 });
                    transaction.offsets += header.next_offset() - base;
                }
                None => {}
            }
        })?;
        if *next < end {
            return Ok(None);
        }
        let firsts: Option<BTreeMap<_, _>> = open.iter().map(|(producer, of)| Some((*producer, of.first?))).collect();
        let Some(firsts) = firsts else { return self.search_before(*from - 1, producers.clone()).map(Some) };
        let Some(first) = firsts.values().min().copied() else { return Ok(Some(LostCommits::Done)) };
        // Health counts the offsets in the name, so it leaves out those of other producers in between.
        let upto = first + open.values().map(|transaction| transaction.offsets).sum::<u64>();
        let (at, epoch) = (self.at, self.log.epochs().epoch_at(first).unwrap_or(0));
        let name = format!("{}-{}.{first}-{upto}.{epoch}-commits.batches", at.topic, at.partition);
        let path = set_aside::acknowledged_dir(&self.data).join(name);
        Ok(Some(LostCommits::Copy(Copying { firsts, next: first.max(self.log.start_offset()), path, position: 0 })))
    }

    /// True: the copy is complete.
    fn copy_lost_records(&self, copy: &mut Copying, end: u64) -> Result<bool, LogError> {
        let read = self.log.read(copy.next, usize::try_from(TAIL_COPY_STEP_BYTES).unwrap_or(usize::MAX), end, true)?;
        let is_lost = |header: Header| {
            let first = copy.firsts.get(&header.producer_id).filter(|_| header.attributes.is_transactional());
            first.is_some_and(|first| header.base_offset >= *first)
        };
        let lost: Vec<_> = batches(&read).flatten().filter(|batch| Header::parse(batch).is_ok_and(is_lost)).collect();
        let (bytes, storage, dir) = (lost.concat(), self.data.storage(), set_aside::acknowledged_dir(&self.data));
        let (wanted, free, path) = (bytes.len() as u64, self.data.free_space()?, &copy.path);
        if wanted
            > free
                .saturating_sub(DISK_FLOOR_BYTES)
                .max(SMALL_COPY_BYTES.min(free.saturating_sub(DISK_COORDINATION_FLOOR_BYTES)))
        {
            return Err(LogError::DiskFull { shortage: Shortage::Space, path: dir, wanted });
        }
        create_dir_durably(&**storage, &dir).map_err(LogError::room("create directory", &dir, 0))?;
        strays::spare_if_different(&self.data, path, copy.position, &bytes)?;
        let file = match storage.create(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => storage.open(path),
            // An operator has dismissed the first part, or the file was that of an earlier loss.
            Ok(_) if copy.position > 0 => {
                let first = copy.firsts.values().min().copied().unwrap_or(0);
                (copy.next, copy.position) = (first.max(self.log.start_offset()), 0);
                return Ok(false);
            }
            other => other,
        };
        let file = file.map_err(LogError::room("create", path, 0))?;
        file.write_at(copy.position, &bytes).map_err(LogError::room("write", path, wanted))?;
        let synced = file.sync().and_then(|()| storage.sync_dir(&dir));
        synced.map_err(|source| LogError::Io { op: "sync", path: path.clone(), source })?;
        (copy.next, copy.position) = (end_of(&read).unwrap_or(end), copy.position + wanted);
        Ok(copy.next >= end)
    }
}
