//! Writing a compacted segment into a temporary file. It is complete and durable before the log learns of it.
//!
//! The new segment ends at the same offset as the segments that it replaces, and each leader epoch starts where it did
//! before. If the records at those places were removed, empty batches take their place.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use protocol::batch::{self, Header};

use super::cleaner::BatchRetention;
use super::reader::Source;
use crate::error::LogError;
use crate::limits::{COMPACTION_SYNC_BYTES, SCAN_CHUNK_BYTES, SEGMENT_HEADER_BYTES};
use crate::segment::{
    Compacted, Dates, EndMark, Identity, Owner, Salt, SegmentIndex, Times, chain_seed, mix, segment_path,
};
use crate::storage::{Storage, StorageFile, remove_if_exists};

/// Suffix of unfinished files, which are deleted at startup or by a later compaction.
pub(super) const TEMPORARY: &str = "log.tmp";

#[derive(Debug)]
pub(super) struct Output {
    path: PathBuf,
    file: Arc<dyn StorageFile>,
    identity: Identity,
    /// Offset up to which records are compacted.
    upto: u64,
    index: SegmentIndex,
    index_interval_bytes: u64,
    /// The last batches, which are not written yet.
    held: Vec<u8>,
    /// Position up to which the file is synced.
    synced: u64,
    /// The header of the last batch, if that batch was deleted.
    gone: Option<Header>,
}

impl Output {
    /// Creates the file for a segment that replaces `first` and some that follow it.
    pub(super) fn create(
        storage: &dyn Storage,
        dir: &Path,
        first: &Source,
        upto: u64,
        index_interval_bytes: u64,
    ) -> Result<Output, LogError> {
        let base = first.identity.base;
        let path = segment_path(dir, base).with_extension(TEMPORARY);
        remove_if_exists(storage, &path).map_err(LogError::io("remove", &path))?;
        let file = storage.create(&path).map_err(LogError::room("create", &path, 0))?;
        // Seed the chain hash differently for each compaction, so that the index of another version of the segment
        // cannot match.
        let chain = mix(chain_seed(base), upto);
        let owner = Owner::of_dir(dir).or(first.identity.owner);
        let identity = Identity { chain, salt: Salt::NONE, owner, compacted: None, ..first.identity };
        Ok(Output {
            path,
            file,
            identity,
            upto,
            index: SegmentIndex::new(&identity),
            index_interval_bytes,
            held: Vec::new(),
            synced: SEGMENT_HEADER_BYTES,
            gone: None,
        })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Length of the file so far.
    pub(super) fn end(&self) -> u64 {
        self.index.end
    }

    /// Keeps, replaces or drops the next batch of the old segments, as the cleaner has decided.
    pub(super) fn take(&mut self, header: &Header, batch: &[u8], retention: BatchRetention) -> Result<(), LogError> {
        match retention {
            BatchRetention::Retain => self.add(header, batch),
            BatchRetention::Postpone => {
                self.upto = self.upto.min(header.base_offset);
                self.add(header, batch)
            }
            BatchRetention::Rewrite(batch) => self.add(&Header::parse(&batch).map_err(LogError::Batch)?, &batch),
            BatchRetention::Delete if header.leader_epoch != self.index.epoch() => self.add_gap(header),
            BatchRetention::Delete => {
                self.gone = Some(*header);
                Ok(())
            }
        }
    }

    /// Adds a batch without records in place of this one.
    fn add_gap(&mut self, header: &Header) -> Result<(), LogError> {
        let epoch = header.leader_epoch.expect("a reader returns no batch without a leader epoch");
        let batch = batch::gap(header.base_offset, header.next_offset(), epoch);
        self.add(&Header::parse(&batch).map_err(LogError::Batch)?, &batch)
    }

    fn add(&mut self, header: &Header, batch: &[u8]) -> Result<(), LogError> {
        self.gone = None;
        self.index.add(header, self.index_interval_bytes);
        self.held.extend_from_slice(batch);
        if self.held.len() < SCAN_CHUNK_BYTES {
            return Ok(());
        }
        self.write()?;
        if self.index.end - self.synced >= COMPACTION_SYNC_BYTES {
            self.synced = self.index.end;
            self.file.sync().map_err(LogError::io("sync", &self.path))?;
        }
        Ok(())
    }

    fn write(&mut self) -> Result<(), LogError> {
        let len = self.held.len() as u64;
        let written = self.file.write_at(self.index.end - len, &self.held);
        written.map_err(LogError::room("write", &self.path, len))?;
        self.held.clear();
        Ok(())
    }

    /// Completes the file and makes it durable. `had_right_times`: all headers of the old segments were right.
    pub(super) fn finish(mut self, dates: Option<Dates>, had_right_times: bool) -> Result<Finished, LogError> {
        if let Some(last) = self.gone.take() {
            self.add_gap(&last)?;
        }
        self.write()?;
        self.index.dates = dates;
        if had_right_times {
            self.index.times = Times::InHeaders;
        }
        let Output { path, file, identity, upto, index, .. } = self;
        let mark = index.mark(true);
        let identity = Identity { compacted: Some(Compacted { upto, chain: mark.chain }), ..identity };
        let page = identity.complete_page(&mark);
        file.write_at(0, &page).map_err(LogError::room("write", &path, page.len() as u64))?;
        file.sync().map_err(LogError::io("sync", &path))?;
        Ok(Finished { path, identity, mark, index })
    }
}

/// A complete segment that still has its temporary name.
#[derive(Debug)]
pub(crate) struct Finished {
    pub(crate) path: PathBuf,
    pub(crate) identity: Identity,
    pub(crate) mark: EndMark,
    pub(crate) index: SegmentIndex,
}
