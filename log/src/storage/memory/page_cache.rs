//! Which bytes of the simulated disk can be read without waiting. All of them can, until a test evicts them.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::thread::{self, ThreadId};

use super::SECTOR_BYTES;

/// The state since the last eviction.
#[derive(Debug, Default)]
pub(super) struct PageCache {
    sectors: BTreeSet<(PathBuf, u64)>,
    /// The threads whose reads had to wait, once for each read.
    pub(super) waited: Vec<ThreadId>,
}

fn sectors(path: &Path, bytes: Range<u64>) -> impl Iterator<Item = (PathBuf, u64)> {
    (bytes.start / SECTOR_BYTES..bytes.end.div_ceil(SECTOR_BYTES)).map(|sector| (path.to_owned(), sector))
}

impl PageCache {
    pub(super) fn has(&self, path: &Path, bytes: Range<u64>) -> bool {
        sectors(path, bytes).all(|sector| self.sectors.contains(&sector))
    }

    pub(super) fn read(&mut self, path: &Path, bytes: Range<u64>) {
        if !self.has(path, bytes.clone()) {
            self.waited.push(thread::current().id());
            self.sectors.extend(sectors(path, bytes));
        }
    }
}
