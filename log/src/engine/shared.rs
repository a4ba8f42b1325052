//! What a log shares with its flush jobs on other threads: whether it is poisoned, its generation, and the state stored
//! in its directory.
//!
//! The lock is not held while records are synced, so appends and truncations do not wait for that. A job of an older
//! generation writes no end marks.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, MutexGuard};
use postcard::{DeserializerError, UnexpectedEnd};
use serde::{Deserialize, Serialize};

use super::truncate::remove_segment;
use crate::compaction::LaterHorizons;
use crate::epochs::EpochStart;
use crate::error::{Damage, LogError};
use crate::journal::Journal;
use crate::limits::{LATER_HORIZONS_VERSION, PROVENANCE_VERSION, SNAPSHOT_FLAG_VERSION};
use crate::segment::{SegmentEnd, SegmentFile, SegmentIndex, write_index};
use crate::state_file::StateFile;
use crate::storage::Storage;

/// Which history of its partition a log belongs to. A reset keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Provenance {
    /// The number of the last rewind that was applied to the log.
    pub rewinds: u32,
    /// When its topic was created, which tells two topics with the same id apart. None if that was never recorded.
    pub topic_created_ms: Option<u64>,
}

/// The records for whose sake compaction may have removed older ones, in this log or in the one that it was copied from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Basis {
    /// They lie below this offset.
    pub end: u64,
    /// Leader epoch of the last one.
    pub epoch: u32,
    /// The epoch of the last leader that had lost its basis, if this log is that leader's or a copy of it. Otherwise 0.
    pub edition: u32,
    /// The epoch of the last election since which this log may have holes where earlier leaders had records. 0 if there was none, and
    /// `u32::MAX` while a salvaged log waits for its election. Unlike an edition, it does not change when only the log's end is lost.
    /// A restore with holes sets it too, and a mirror has that of the log which it has copied.
    pub salvaged_in: u32,
}

/// What is stored in the log's directory beside its segments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct DirState {
    /// How often the log was reset. Segments with a lower count are garbage.
    pub(crate) reset_count: u64,
    pub(crate) start: u64,
    /// Nothing has been made durable since the last reset, so missing segments are not damage.
    pub(crate) empty: bool,
    /// A truncation to this end is in progress. Recovery completes it after a crash.
    pub(crate) truncating: Option<SegmentEnd>,
    /// Leader epoch of the record just before the log start, saved when the log start was last raised.
    pub(crate) epochs: Vec<EpochStart>,
    /// See [`crate::Log::forgotten`]. Stored after the other fields, where older versions ignore it.
    #[serde(skip)]
    pub(crate) forgotten: u64,
    /// Stored with `unfilled` after `forgotten`, behind [`PROVENANCE_VERSION`], unless both have their defaults.
    #[serde(skip)]
    pub(crate) provenance: Provenance,
    /// A rewind to this offset is in progress, and has to fill the offsets below it with a gap of this epoch.
    #[serde(skip)]
    pub(crate) unfilled: Option<EpochStart>,
    /// Stored next, where older versions ignore it, unless it is the default.
    #[serde(skip)]
    pub(crate) basis: Basis,
    /// The epochs before those in `epochs`, from `EpochTable::stored_past`. Stored after `basis`, unless there are none
    /// and the log starts at 0.
    #[serde(skip)]
    pub(crate) past: Vec<EpochStart>,
    /// See [`crate::Log::had_producer_snapshot`]. Stored after `past`, behind [`SNAPSHOT_FLAG_VERSION`], if it is set.
    #[serde(skip)]
    pub(crate) had_snapshot: bool,
    /// Until when the tombstones of copied batches stay, where the batches do not say so. Stored after `had_snapshot`,
    /// behind [`LATER_HORIZONS_VERSION`], unless there are none.
    #[serde(skip)]
    pub(crate) later_horizons: LaterHorizons,
    /// The log starts above 0 and `past` is not stored, so a release up to 0.3 has written this. See [`crate::DELETED_PAGE`].
    #[serde(skip)]
    pub(crate) is_of_earlier_release: bool,
}

impl DirState {
    /// A log that never had any records.
    pub(crate) fn new() -> DirState {
        DirState {
            reset_count: 0,
            start: 0,
            empty: true,
            truncating: None,
            epochs: Vec::new(),
            forgotten: 0,
            provenance: Provenance::default(),
            unfilled: None,
            basis: Basis::default(),
            past: Vec::new(),
            had_snapshot: false,
            later_horizons: LaterHorizons::default(),
            is_of_earlier_release: false,
        }
    }

    fn encode(&self) -> Vec<u8> {
        let encoded = match self.forgotten {
            forgotten if self.later_horizons != LaterHorizons::default() => {
                let later = (self.provenance, self.unfilled, self.basis, &self.past);
                let last = (SNAPSHOT_FLAG_VERSION, self.had_snapshot, LATER_HORIZONS_VERSION, &self.later_horizons);
                postcard::to_vec(&(self, forgotten, PROVENANCE_VERSION, later, last))
            }
            forgotten if self.had_snapshot => {
                let later = (self.provenance, self.unfilled, self.basis, &self.past, SNAPSHOT_FLAG_VERSION, true);
                postcard::to_vec(&(self, forgotten, PROVENANCE_VERSION, later))
            }
            forgotten if !self.past.is_empty() || (self.start > 0 && !self.is_of_earlier_release) => {
                let later = (self.provenance, self.unfilled, self.basis, &self.past);
                postcard::to_vec(&(self, forgotten, PROVENANCE_VERSION, later))
            }
            forgotten if self.basis != Basis::default() => {
                postcard::to_vec(&(self, forgotten, PROVENANCE_VERSION, self.provenance, self.unfilled, self.basis))
            }
            forgotten if self.provenance != Provenance::default() || self.unfilled.is_some() => {
                postcard::to_vec(&(self, forgotten, PROVENANCE_VERSION, self.provenance, self.unfilled))
            }
            0 => postcard::to_vec(self),
            forgotten => postcard::to_vec(&(self, forgotten)),
        };
        encoded.expect("plain records always serialise")
    }

    fn decode(record: &[u8]) -> Result<DirState, DeserializerError<UnexpectedEnd, Infallible>> {
        let (state, behind) = postcard::take_from_bytes::<DirState>(record)?;
        if behind.is_empty() {
            return Ok(DirState { is_of_earlier_release: state.start > 0, ..state });
        }
        let (forgotten, behind) = postcard::take_from_bytes::<u64>(behind)?;
        let ((provenance, unfilled), behind) = match behind.split_first() {
            None => ((Provenance::default(), None), behind),
            Some((&PROVENANCE_VERSION, rest)) => postcard::take_from_bytes(rest)?,
            Some(_) => return Err(serde::de::Error::custom("unknown version")),
        };
        let (basis, behind) =
            if behind.is_empty() { (Basis::default(), behind) } else { postcard::take_from_bytes(behind)? };
        let is_of_earlier_release = state.start > 0 && behind.is_empty();
        let (past, behind) = if behind.is_empty() { (Vec::new(), behind) } else { postcard::take_from_bytes(behind)? };
        let (had_snapshot, behind) = match behind.split_first() {
            None => (false, behind),
            Some((&SNAPSHOT_FLAG_VERSION, rest)) => postcard::take_from_bytes::<bool>(rest)?,
            Some(_) => return Err(serde::de::Error::custom("unknown version")),
        };
        let later_horizons = match behind.split_first() {
            None => LaterHorizons::default(),
            Some((&LATER_HORIZONS_VERSION, rest)) => postcard::from_bytes(rest)?,
            Some(_) => return Err(serde::de::Error::custom("unknown version")),
        };
        Ok(DirState {
            forgotten,
            provenance,
            unfilled,
            basis,
            past,
            had_snapshot,
            later_horizons,
            is_of_earlier_release,
            ..state
        })
    }
}

pub(crate) fn state_path(dir: &Path) -> PathBuf {
    dir.join("state")
}

/// Reads the state, which may not be durable; `None` if none was stored.
pub(crate) fn load_state(storage: &Arc<dyn Storage>, dir: &Path) -> Result<Option<DirState>, LogError> {
    let file = StateFile::new(storage.clone(), state_path(dir));
    let damaged = |e| LogError::from(Damage::new(file.path(), 0, format!("record does not decode: {e:?}")));
    file.read()?.map(|record| DirState::decode(&record).map_err(damaged)).transpose()
}

pub(crate) fn store_state(storage: &Arc<dyn Storage>, dir: &Path, state: &DirState) -> Result<(), LogError> {
    StateFile::new(storage.clone(), state_path(dir)).store(&state.encode())
}

/// The state that `SharedLogState::locked` protects.
#[derive(Debug)]
pub(crate) struct Locked {
    pub(crate) generation: u64,
    pub(crate) state: DirState,
}

#[derive(Debug)]
pub(crate) struct SharedLogState {
    storage: Arc<dyn Storage>,
    dir: PathBuf,
    /// The first failed write or sync.
    poison: OnceLock<String>,
    locked: Mutex<Locked>,
    /// `Some` from a switch to a compacted segment until the switch is durable. Lists the other segments that were
    /// replaced, whose files still exist. The mutex is held while those files are removed, and its holder must not wait
    /// for `locked`.
    replaced: Mutex<Option<Vec<u64>>>,
    /// A copy of `Locked::generation` for the journal, which must not wait for the lock.
    generation: AtomicU64,
    /// Set once the journal has taken any bytes of this log.
    journal: OnceLock<Arc<Journal>>,
    /// The log's name in the journal, once that has asked. Finding it anew would cost more than copying a small record.
    journal_name: OnceLock<Option<Box<str>>>,
}

impl SharedLogState {
    pub(crate) fn new(storage: Arc<dyn Storage>, dir: &Path, state: DirState) -> SharedLogState {
        SharedLogState {
            storage,
            dir: dir.to_owned(),
            poison: OnceLock::new(),
            locked: Mutex::new(Locked { generation: 0, state }),
            replaced: Mutex::new(None),
            generation: AtomicU64::new(0),
            journal: OnceLock::new(),
            journal_name: OnceLock::new(),
        }
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn storage(&self) -> &dyn Storage {
        &*self.storage
    }

    /// Syncs a directory's entries. `DiskFull` means that no file descriptor was available, and the call can be
    /// retried.
    pub(crate) fn sync_dir(&self, dir: &Path) -> Result<(), LogError> {
        self.storage.sync_dir(dir).map_err(LogError::opening("sync of directory", dir))
    }

    /// Fails after the first failed write or sync.
    pub(crate) fn check(&self) -> Result<(), LogError> {
        match self.poison.get() {
            None => Ok(()),
            Some(cause) => Err(LogError::Poisoned { dir: self.dir.clone(), cause: cause.clone() }),
        }
    }

    /// Poisons the log if `result` is a failed write or sync.
    pub(crate) fn guard<T>(&self, result: Result<T, LogError>) -> Result<T, LogError> {
        if result.as_ref().is_err_and(LogError::is_fatal) { self.guard_steps(result) } else { result }
    }

    /// Poisons the log on any error: for steps that must not stop half way.
    pub(crate) fn guard_steps<T>(&self, result: Result<T, LogError>) -> Result<T, LogError> {
        if let Err(error) = &result
            && self.poison.set(error.to_string()).is_ok()
        {
            tracing::error!(dir = %self.dir.display(), %error, "log is poisoned");
        }
        result
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Locked> {
        self.locked.lock()
    }

    #[cfg(test)]
    pub(crate) fn is_free(&self) -> bool {
        self.locked.try_lock().is_some()
    }

    /// Locks the log for a job; `None` if its generation is over. Fails if the log was poisoned while the job ran.
    pub(crate) fn lock_current(&self, generation: u64) -> Result<Option<MutexGuard<'_, Locked>>, LogError> {
        let locked = self.lock();
        self.check()?;
        Ok(Some(locked).filter(|locked| locked.generation == generation))
    }

    /// Records that the log has switched to a compacted segment, which also replaces the segments at these base
    /// offsets.
    pub(crate) fn switched(&self, replaced: &[u64]) {
        self.replaced.lock().get_or_insert_default().extend(replaced);
    }

    /// Makes the last switch to a compacted segment durable, and then removes the segments that were replaced. Must be
    /// called before the next switch, and before the log is truncated or reset: otherwise a crash could bring back some
    /// of the old segments. Also writes the new segment's `index`.
    ///
    /// This can be slow, so a compaction calls it without holding the log's lock, and flushes continue meanwhile.
    /// Ending a generation waits for this call to finish.
    pub(crate) fn finish_switch(&self, index: Option<&SegmentIndex>) -> Result<(), LogError> {
        let mut replaced = self.replaced.lock();
        self.check()?;
        let Some(bases) = &*replaced else { return Ok(()) };
        let removed = self.sync_dir(&self.dir).and_then(|()| {
            bases.iter().try_for_each(|base| remove_segment(&*self.storage, &self.dir, *base))?;
            index.map_or(Ok(()), |index| self.write_index(index))
        });
        // On a fatal error, poison the log while `replaced` is still locked, so that no other thread can retry the
        // sync.
        self.guard(removed)?;
        *replaced = None;
        Ok(())
    }

    /// Starts a new generation, so that older jobs write neither end marks nor journal frames, and releases the log
    /// from the journal. Call this before truncating any bytes, and before the directory can pass to another log.
    pub(crate) fn begin_generation(&self, locked: &mut Locked) -> Result<(), LogError> {
        self.end_generation(locked);
        if let Some(journal) = self.journal.get() {
            journal.release(&self.dir)?;
        }
        Ok(())
    }

    /// Like [`Self::begin_generation`], but does not release the log, so the journal may still replay its frames.
    pub(crate) fn end_generation(&self, locked: &mut Locked) {
        // If the log is being closed, the next start removes the replaced segments.
        *self.replaced.lock() = None;
        locked.generation += 1;
        self.generation.store(locked.generation, Ordering::Release);
        // Together with the fence in `is_journaled`: either the journal sees the new generation, or this thread sees
        // the journal.
        fence(Ordering::SeqCst);
    }

    /// Whether `generation` is still current. If it is not, the bytes of its jobs may have been truncated.
    pub(crate) fn is_current(&self, generation: u64) -> bool {
        self.generation.load(Ordering::Acquire) == generation
    }

    /// `None` if the journal cannot take bytes of this log.
    pub(crate) fn journal_name(&self, journal: &Journal) -> Option<&str> {
        self.journal_name.get_or_init(|| journal.name(&self.dir).map(Box::from)).as_deref()
    }

    /// Records that the journal is about to take bytes of this log. From now on the log must be released from the
    /// journal before it is truncated or closed.
    pub(crate) fn is_journaled(&self, journal: &Arc<Journal>) {
        self.journal.get_or_init(|| journal.clone());
        fence(Ordering::SeqCst);
    }

    /// Changes the state durably. If that fails, the state is as before.
    pub(crate) fn change_state(&self, locked: &mut Locked, change: impl FnOnce(&mut DirState)) -> Result<(), LogError> {
        let mut new = locked.state.clone();
        change(&mut new);
        self.guard(store_state(&self.storage, &self.dir, &new))?;
        locked.state = new;
        Ok(())
    }

    /// Writes the final end mark of a frozen segment, syncs it, and writes the index file. Returns false if the
    /// generation is over.
    pub(crate) fn finalize(
        &self,
        generation: u64,
        file: &Arc<SegmentFile>,
        index: &SegmentIndex,
    ) -> Result<bool, LogError> {
        let Some(locked) = self.lock_current(generation)? else { return Ok(false) };
        let mut slots = file.slots();
        if !slots.mark.finalized {
            let finalized = file.write_mark(&mut slots, index.mark(true)).and_then(|()| file.sync());
            self.guard(finalized)?;
            self.write_index(index)?;
        }
        drop((slots, locked));
        if let Some(journal) = self.journal.get() {
            journal.segment_finalized(&self.dir, file);
        }
        Ok(true)
    }

    /// Writes a segment's index file. The caller must hold the segment's `slots` lock.
    pub(crate) fn write_index(&self, index: &SegmentIndex) -> Result<(), LogError> {
        write_index(&*self.storage, &self.dir, index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_read_back_also_by_older_versions_and_from_them() {
        let old = DirState { start: 7, empty: false, is_of_earlier_release: true, ..DirState::new() };
        let new = DirState { forgotten: 300, ..old.clone() };
        assert_eq!(DirState::decode(&old.encode()), Ok(old.clone()));
        assert_eq!(DirState::decode(&new.encode()), Ok(new.clone()));
        assert_eq!(old.encode(), postcard::to_vec(&old).expect("plain numbers"), "as it always was");
        let ours = DirState { is_of_earlier_release: false, ..old };
        let stored = DirState { forgotten: 300, ..ours.clone() }.encode();
        assert_eq!(postcard::from_bytes::<DirState>(&stored), Ok(ours), "an older version reads what it knows");
    }

    #[test]
    fn a_basis_follows_what_older_versions_read() {
        let basis = Basis { end: 9, epoch: 2, edition: 4, salvaged_in: 3 };
        let state = DirState { start: 7, basis, ..DirState::new() };
        let stored = [0, 7, 1, 0, 0, 0, 1, 0, 0, 0, 9, 2, 4, 3, 0];
        assert_eq!((state.encode(), DirState::decode(&stored)), (stored.to_vec(), Ok(state)));
        assert_eq!(postcard::from_bytes(&stored[7..]), Ok((Provenance::default(), None::<EpochStart>)));
    }

    #[test]
    fn a_state_that_starts_above_0_shows_whether_an_earlier_release_has_written_it() {
        let ours = [0, 7, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(DirState { start: 7, ..DirState::new() }.encode(), ours);
        let is_earlier = |stored: &[u8]| DirState::decode(stored).expect("a state").is_of_earlier_release;
        assert!(!is_earlier(&ours));
        // Earlier releases end it after the epochs, after `forgotten`, or after `unfilled`.
        for len in [5, 6, 10] {
            let state = DirState::decode(&ours[..len]).expect("a state");
            assert!(state.is_of_earlier_release, "{len} bytes");
            assert!(is_earlier(&state.encode()), "a recovery may store it again before the pages are removed");
        }
    }

    #[test]
    fn past_epochs_follow_what_older_versions_read() {
        let state = DirState { start: 7, past: vec![EpochStart { epoch: 2, start: 3 }], ..DirState::new() };
        let stored = [0, 7, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 1, 2, 3];
        assert_eq!((state.encode(), DirState::decode(&stored)), (stored.to_vec(), Ok(state)));
    }

    #[test]
    fn the_snapshot_flag_has_a_version_and_follows_what_older_versions_read() {
        let old = DirState { start: 7, ..DirState::new() };
        let new = DirState { had_snapshot: true, ..old.clone() };
        let mut stored = [0, 7, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 1];
        assert_eq!((new.encode(), DirState::decode(&stored)), (stored.to_vec(), Ok(new)));
        let in_release_0_3 = postcard::from_bytes::<(DirState, u64, u8, Provenance, Option<EpochStart>)>(&stored);
        assert_eq!(in_release_0_3, Ok((old, 0, 1, Provenance::default(), None)));
        stored[15] = SNAPSHOT_FLAG_VERSION + 1;
        assert!(DirState::decode(&stored).is_err());
    }

    #[test]
    fn later_horizons_have_a_version_and_follow_what_older_versions_read() {
        let old = DirState { start: 7, ..DirState::new() };
        let mut new = old.clone();
        new.later_horizons.without_room.insert(8, 5);
        new.later_horizons.hold(9);
        new.later_horizons.hold(11);
        let mut stored = [0, 7, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, 1, 8, 10, 1, 9, 11, 0];
        assert_eq!((new.encode(), DirState::decode(&stored)), (stored.to_vec(), Ok(new)));
        let in_release_0_3 = postcard::from_bytes::<(DirState, u64, u8, Provenance, Option<EpochStart>)>(&stored);
        assert_eq!(in_release_0_3, Ok((old, 0, 1, Provenance::default(), None)));
        stored[17] = LATER_HORIZONS_VERSION + 1;
        assert!(DirState::decode(&stored).is_err());
    }

    #[test]
    fn a_provenance_has_a_version_and_follows_what_older_versions_stored() {
        let old = DirState { start: 7, empty: false, forgotten: 3, is_of_earlier_release: true, ..DirState::new() };
        assert_eq!(DirState::decode(&[0, 7, 0, 0, 0, 3]), Ok(old.clone()));
        let provenance = Provenance { rewinds: 2, topic_created_ms: Some(9) };
        let new = DirState { provenance, unfilled: Some(EpochStart { epoch: 4, start: 8 }), ..old };
        let mut stored = [0, 7, 0, 0, 0, 3, 1, 2, 1, 9, 1, 4, 8];
        assert_eq!((new.encode(), DirState::decode(&stored)), (stored.to_vec(), Ok(new)));
        stored[6] = PROVENANCE_VERSION + 1;
        assert!(DirState::decode(&stored).is_err());
    }
}
