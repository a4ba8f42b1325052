//! Reading finalized segments batch by batch, with pauses anywhere.

use std::path::Path;
use std::sync::Arc;

use protocol::batch::Header;

use crate::error::{Damage, LogError};
use crate::segment::walk::{Stop, Walker};
use crate::segment::{EndMark, Identity, SegmentIndex, segment_path};
use crate::storage::{Storage, StorageFile, read_up_to};

/// A finalized segment of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) identity: Identity,
    pub(crate) mark: EndMark,
}

/// A callback for each batch. Returning false pauses the reader in front of that batch.
pub(super) type Visit<'a> = dyn FnMut(&Header, &[u8]) -> Result<bool, LogError> + 'a;

/// Why a reader has paused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pause {
    /// It has read enough.
    More,
    /// The visitor did not want the next batch. The reader stands in front of it.
    Refused,
    /// The segment is at its end.
    End,
}

#[derive(Debug)]
pub(super) struct Reader {
    source: Source,
    file: Arc<dyn StorageFile>,
    /// Ends behind the last batch that was read.
    index: SegmentIndex,
    /// Bytes that were read ahead, and their position.
    ahead: (u64, Vec<u8>),
    confirms_offsets: bool,
}

impl Reader {
    pub(super) fn open(storage: &dyn Storage, dir: &Path, source: Source) -> Result<Reader, LogError> {
        let path = segment_path(dir, source.identity.base);
        let file = storage.open(&path).map_err(LogError::read(&path))?;
        Ok(Reader {
            source,
            file,
            index: SegmentIndex::new(&source.identity),
            ahead: (0, Vec::new()),
            confirms_offsets: false,
        })
    }

    /// For a visitor that cannot take back what it has learned. A compacted segment has gaps, and no checksum covers a batch's offset,
    /// so a misread one may show only at the segment's end. This reads it twice.
    pub(super) fn confirming_offsets(self) -> Reader {
        Reader { confirms_offsets: self.source.identity.compacted.is_some(), ..self }
    }

    pub(super) fn file(&self) -> &Arc<dyn StorageFile> {
        &self.file
    }

    /// Position in the file.
    pub(super) fn position(&self) -> u64 {
        self.index.end
    }

    /// Passes about `bytes` of batches to `visit`, stopping early if it returns false. Errors: those of `visit`;
    /// damage, reported without retrying the read.
    pub(super) fn read(&mut self, dir: &Path, bytes: u64, visit: &mut Visit<'_>) -> Result<Pause, LogError> {
        let Source { identity, mark } = self.source;
        let until = self.index.end.saturating_add(bytes);
        let damage = |at: u64, why: String| Damage::new(&segment_path(dir, identity.base), at, why);
        let ahead = std::mem::take(&mut self.ahead);
        let mut walker = Walker::new(&*self.file, &identity, mark.end).with_read(ahead);
        let pause = loop {
            let at = self.index.end;
            let (header, batch) = match walker.next(&self.index) {
                Ok(Ok(found)) => found,
                Ok(Err(Stop::Limit)) if self.index.matches(&identity, &mark) => break Pause::End,
                Ok(Err(stop)) => return Err(damage(at, format!("below the end mark: {stop:?}")).into()),
                Err(error) => return Err(damage(at, format!("cannot be read: {error}")).into()),
            };
            let offset = header.base_offset.to_be_bytes();
            if self.confirms_offsets && !read_up_to(&*self.file, at, offset.len()).is_ok_and(|again| again == offset) {
                return Err(damage(at, "a second read does not confirm the batch's offset".into()).into());
            }
            if !visit(&header, batch)? {
                break Pause::Refused;
            }
            self.index.add(&header, u64::MAX);
            if self.index.end >= until {
                break Pause::More;
            }
        };
        self.ahead = walker.into_read();
        Ok(pause)
    }
}
