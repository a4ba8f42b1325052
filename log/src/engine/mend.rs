//! Writes over damaged bytes with a copy from elsewhere.
//!
//! Invariant: only the bytes that were there before are written. A copy is taken only if it has the size and the chain hash that this
//! log's index has for the place. So its source need not be trusted to have the same history, and a crash halfway makes nothing worse.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::batch::{self, Header, Limits, Origin};

use super::Log;
use super::join::{Gap, candidates};
use super::shared::SharedLogState;
use crate::error::{Damage, LogError};
use crate::limits::{SCAN_CHUNK_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::{ChainPoint, Identity, chain_next, finalized_page, segment_path};
use crate::storage::{Storage, StorageFile, read_up_to};

/// Damage that a [`crate::Scrub`] has found.
#[derive(Debug, Clone)]
pub struct Flaw {
    pub damage: Damage,
    pub(super) place: Place,
    pub(super) identity: Identity,
    /// A later log in the same directory can have the same generation and identities, with other batches.
    pub(super) log: Weak<SharedLogState>,
    pub(super) generation: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Place {
    Header,
    Batches {
        from: ChainPoint,
        to: ChainPoint,
    },
    /// The file is missing, or its index is damaged too.
    Unknown,
}

/// Checked bytes for the place of a flaw.
#[derive(Debug)]
pub struct Patch {
    flaw: Flaw,
    /// As they are stored. A header is made anew by the log.
    bytes: Vec<u8>,
}

/// A patch that can be read, and is not durable yet.
#[derive(Debug)]
#[must_use = "it has to be synced"]
pub struct WrittenPatch {
    file: Arc<dyn StorageFile>,
    path: PathBuf,
    is_finalized: bool,
}

/// Checks that these are exactly the batches between two points, and returns where each begins.
pub(super) fn check_batches(bytes: &[u8], from: ChainPoint, to: ChainPoint) -> Result<Vec<usize>, String> {
    let limits = Limits { max_batch_bytes: MAX_BATCH_BYTES_CEILING, ..Limits::default() };
    let (mut reached, mut rest, mut starts) = (from, bytes, Vec::new());
    while !rest.is_empty() {
        let header = Header::parse(rest).map_err(|error| error.to_string())?;
        let (batch, later) = rest.split_at_checked(header.total_len()).ok_or("a batch has a wrong length")?;
        batch::check(batch, &limits, Origin::Cluster).map_err(|error| error.to_string())?;
        starts.push(bytes.len() - rest.len());
        let (position, chain) = (reached.position + batch.len() as u64, chain_next(reached.chain, &header));
        (reached, rest) = (ChainPoint { offset: header.next_offset(), position, chain }, later);
    }
    if reached == to { Ok(starts) } else { Err("the batches are not the ones that were written".to_owned()) }
}

impl Flaw {
    /// The offsets of the batches that a patch needs, and their size. None if no batches can help.
    pub fn needs(&self) -> Option<(Range<u64>, usize)> {
        let Place::Batches { from, to } = self.place else { return None };
        Some((from.offset..to.offset, (to.position - from.position) as usize))
    }

    /// Whether a patch for it would cover this byte of its segment, or there can be no patch.
    pub(super) fn covers(&self, position: u64) -> bool {
        match self.place {
            Place::Header => position < SEGMENT_HEADER_BYTES,
            Place::Batches { from, to } => (from.position..to.position).contains(&position),
            Place::Unknown => true,
        }
    }

    /// None unless these are the batches that were there. A header needs none.
    pub fn patch(&self, mut batches: Vec<u8>) -> Option<Patch> {
        let starts = match self.place {
            Place::Header => Vec::new(),
            Place::Batches { from, to } => check_batches(&batches, from, to).ok()?,
            Place::Unknown => return None,
        };
        starts.into_iter().for_each(|start| self.identity.salt.add_to(&mut batches[start..]));
        Some(Patch { flaw: self.clone(), bytes: batches })
    }

    /// What the file has in its place now, for [`Self::join`]. Waits for the disk.
    pub fn remains(&self, storage: &dyn Storage) -> Result<Vec<u8>, LogError> {
        let Place::Batches { from, to } = self.place else { return Ok(Vec::new()) };
        let (path, len) = (&self.damage.file, (to.position - from.position) as usize);
        storage.open(path).and_then(|file| read_up_to(&*file, from.position, len)).map_err(LogError::read(path))
    }

    /// None unless the [remains](Self::remains) are sound, as they are when the page cache hides the damage.
    pub fn patch_from_remains(&self, remains: &[u8]) -> Option<Patch> {
        let mut batches = remains.to_vec();
        self.identity.salt.restore(&mut batches);
        self.patch(batches)
    }

    /// Like [`Self::patch`], but each batch may come from any of the copies, or from the remains.
    pub fn join(&self, remains: &[u8], copies: &[Vec<u8>]) -> Option<Patch> {
        let Place::Batches { from, to } = self.place else { return None };
        let gap = Gap { from, to, salt: self.identity.salt, is_compacted: self.identity.compacted.is_some() };
        // The search may give up, which must not hide a copy that is whole.
        copies.iter().find_map(|copy| self.patch(copy.clone())).or_else(|| self.patch(gap.join(remains, copies)?))
    }
}

impl WrittenPatch {
    /// Whether its segment may have unsynced appends, which a failed sync can lose with the patch. If not, the log stays usable.
    pub fn endangers_appends(&self) -> bool {
        !self.is_finalized
    }

    /// Waits for the disk. If that refuses the patch, readers may still get it from the page cache, but a scrub of the disk finds the damage again.
    pub fn sync(self) -> Result<(), LogError> {
        self.file.sync().map_err(LogError::io("sync", &self.path))
    }
}

impl Log {
    /// Whether the flaw is of this log, which still needs its place, and has certainly not changed it since the scrub began.
    pub fn has(&self, flaw: &Flaw) -> bool {
        let frozen = self.frozen.get(&flaw.identity.base).map(|frozen| (frozen.identity, frozen.mark.next));
        let segment = frozen.or(self.active.as_ref().map(|active| (active.file.identity, active.index.next)));
        // A job that deletes segments may have removed the file, or hand it to another log at any moment.
        flaw.log.ptr_eq(&Arc::downgrade(&self.shared))
            && flaw.generation == self.generation
            && Arc::strong_count(&self.head_jobs) == 1
            && segment.is_some_and(|(identity, end)| {
                identity == flaw.identity && flaw.needs().map_or(end, |(offsets, _)| offsets.end) > self.start
            })
    }

    /// For a replica that is damaged, where [`Self::read_stored`] finds damage too: the batches with a right checksum, from the first
    /// stretch that has any, within about a megabyte. No hash has confirmed them, so only [`Flaw::join`] can use them.
    pub fn read_remains(&self, mut from: u64, upto: u64) -> Result<Bytes, LogError> {
        self.shared.check()?;
        let first = self.frozen.keys().next().copied().or(self.active.as_ref().map(|active| active.index.base));
        let mut searched = 0;
        while first.is_some_and(|first| first <= from) && from < upto.min(self.end) && searched < SCAN_CHUNK_BYTES {
            let segment = self.segment_at(from)?;
            let to = segment.index.chain_point_after(from);
            let Some(entry) = segment.index.floor(from).filter(|_| from < to.offset) else { break };
            let read = read_up_to(&*segment.file, entry.position, (to.position - entry.position) as usize);
            let stored = read.map_err(LogError::read(&segment.path))?;
            let found = candidates(&stored, segment.identity.salt, &(from..to.offset.min(upto)));
            if !found.is_empty() {
                return Ok(found.into_iter().flat_map(|it| it.bytes).collect());
            }
            (from, searched) = (to.offset, searched + stored.len());
        }
        Ok(Bytes::new())
    }

    /// None if the log no longer [has](Self::has) the flaw. An error leaves the log usable.
    pub fn mend(&mut self, patch: Patch) -> Result<Option<WrittenPatch>, LogError> {
        self.shared.check()?;
        let Patch { flaw, bytes } = patch;
        if !self.has(&flaw) {
            return Ok(None);
        }
        let (position, bytes) = match (flaw.place, self.frozen.get(&flaw.identity.base)) {
            (Place::Batches { from, .. }, _) => (from.position, bytes),
            (Place::Header, Some(frozen)) => (0, finalized_page(&frozen.identity, &frozen.mark)),
            _ => return Ok(None),
        };
        let path = segment_path(&self.dir, flaw.identity.base);
        let file = self.storage.open(&path).map_err(LogError::read(&path))?;
        file.write_at(position, &bytes).map_err(LogError::io("write", &path))?;
        let is_finalized = self.frozen.get(&flaw.identity.base).is_some_and(|frozen| frozen.pending.is_none());
        Ok(Some(WrittenPatch { file, path, is_finalized }))
    }
}
