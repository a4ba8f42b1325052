//! The small files next to the Raft log: the vote, the purge marker, and a file that records that the log once had
//! entries. Each is replaced as a whole, and is durable when a call returns. They have their own lock, because a write
//! waits for the disk, and heartbeats must not wait for that write.

use super::types::alias::{LogId, Vote};
use log::storage::Storage;
use log::{Damage, LogError, StateFile};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// What the log is expected to contain, so that lost entries can be told from purged ones.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Marker {
    /// Entries up to this one may be gone.
    pub(super) purged: Option<LogId>,
    /// The log may end before `purged`, because it was truncated to that point, or a snapshot beyond its end was
    /// installed.
    pub(super) reset: bool,
    /// The log has had durable entries, so if it is found empty, they were lost.
    pub(super) has_entries: bool,
}

#[derive(Debug)]
struct Held {
    vote: Option<Vote>,
    marker: Marker,
}

#[derive(Debug)]
pub(super) struct Records {
    vote: StateFile,
    marker: StateFile,
    /// A file outside the Raft directory which records that entries were once durable there. If the directory is emptied, it keeps this
    /// voter from voting as if it were new.
    log_began: StateFile,
    held: Mutex<Held>,
}

impl Records {
    pub(super) fn open(storage: &Arc<dyn Storage>, dir: &Path) -> Result<Self, LogError> {
        let file = |path: PathBuf| StateFile::new(Arc::clone(storage), path);
        let (vote, marker) = (file(dir.join("vote")), file(dir.join("marker")));
        let held = Mutex::new(Held { vote: load(&vote)?, marker: load(&marker)?.unwrap_or_default() });
        Ok(Self { vote, marker, log_began: file(dir.with_extension("began")), held })
    }

    pub(super) fn vote(&self) -> Option<Vote> {
        self.held.lock().vote
    }

    pub(super) fn marker(&self) -> Marker {
        self.held.lock().marker.clone()
    }

    /// Whether entries were ever durable in this directory.
    pub(super) fn log_began(&self) -> Result<bool, LogError> {
        Ok(self.log_began.load()?.is_some())
    }

    /// Durable on return.
    pub(super) fn save_vote(&self, vote: &Vote) -> Result<(), LogError> {
        let mut held = self.held.lock();
        self.vote.store(&encode(vote))?;
        held.vote = Some(*vote);
        Ok(())
    }

    /// Changes the marker, durable on return.
    pub(super) fn mark(&self, change: impl FnOnce(&mut Marker)) -> Result<(), LogError> {
        let mut held = self.held.lock();
        let mut marker = held.marker.clone();
        change(&mut marker);
        if marker != held.marker {
            self.marker.store(&encode(&marker))?;
            held.marker = marker;
        }
        Ok(())
    }

    /// Allows entries up to `upto` to be removed. Durable on return.
    pub(super) fn purge(&self, upto: LogId) -> Result<(), LogError> {
        self.mark(|marker| {
            if marker.purged.is_none_or(|purged| purged.index < upto.index) {
                (marker.purged, marker.reset) = (Some(upto), false);
            }
        })
    }

    /// Records that the log has durable entries. From now on, an empty log counts as damage.
    pub(super) fn entries_are_durable(&self) -> Result<(), LogError> {
        if self.held.lock().marker.has_entries {
            return Ok(());
        }
        self.log_began.store(b"began")?;
        self.mark(|marker| (marker.has_entries, marker.reset) = (true, false))
    }

    /// Reads vote and marker back, and compares them with what was saved.
    pub(super) fn scrub(&self) -> Result<(), LogError> {
        let held = self.held.lock();
        if load(&self.vote)? != held.vote {
            return Err(damaged(&self.vote, "is not the vote last saved"));
        }
        if load::<Marker>(&self.marker)?.unwrap_or_default() != held.marker {
            return Err(damaged(&self.marker, "is not the marker last saved"));
        }
        Ok(())
    }

    /// Checks them past the page cache. That needs no lock, since each file is always a whole record.
    pub(super) fn scrub_disk(&self) -> Result<(), LogError> {
        self.vote.scrub_disk()?;
        self.marker.scrub_disk()
    }
}

fn damaged(file: &StateFile, what: impl Into<String>) -> LogError {
    Damage::new(file.path(), 0, what).into()
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("vote and marker hold only types that postcard can write")
}

fn load<T: for<'a> Deserialize<'a>>(file: &StateFile) -> Result<Option<T>, LogError> {
    let Some(bytes) = file.load()? else { return Ok(None) };
    match postcard::take_from_bytes(&bytes) {
        Ok((value, [])) => Ok(Some(value)),
        Ok((_, rest)) => Err(damaged(file, format!("{} bytes left over", rest.len()))),
        Err(error) => Err(damaged(file, format!("it does not decode: {error:?}"))),
    }
}
