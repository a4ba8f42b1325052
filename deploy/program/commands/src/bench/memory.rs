//! Prepares the memory of the machine for a run: no dirty pages, and no unused memory. Virtual machines give unused memory back to their
//! host, and it is slow to get it again. Machines that have run for an hour have none, because the page cache fills it.

use super::error::BenchError;
use super::usage;
use std::cell::Cell;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Size of the empty file, in bytes: more than the memory of any machine, and allowed by all file systems.
const FILE_BYTES: u64 = 1 << 40;
/// Number of bytes read between two checks of the unused memory.
const STEP: u64 = 64 << 20;
const CHUNK: usize = 1 << 20;
/// The number of steps without less unused memory after which filling ends.
const STEPS_WITHOUT_EFFECT_MAX: u32 = 8;

/// A large file without data. Reading it fills the page cache.
#[derive(Debug)]
pub(super) struct Memory {
    file: File,
    read: Cell<u64>,
}

impl Memory {
    /// Creates the file in `folder`. It is deleted when this value is dropped.
    pub(super) fn new(folder: &Path) -> Result<Self, BenchError> {
        let path = folder.join("empty");
        let file = File::options().create(true).truncate(true).read(true).write(true).open(&path);
        let make = || {
            let file = file?;
            std::fs::remove_file(&path)?;
            file.set_len(FILE_BYTES)?;
            Ok(Self { file, read: Cell::new(0) })
        };
        make().map_err(BenchError::io(path.display()))
    }

    /// Fills the unused memory with page cache, as far as the limits of a container allow.
    pub(super) fn fill(&self) -> Result<(), BenchError> {
        self.fill_until(usage::free_bytes)
    }

    fn fill_until(&self, mut free_bytes: impl FnMut() -> Result<u64, BenchError>) -> Result<(), BenchError> {
        let mut chunk = vec![0; CHUNK];
        let mut least = free_bytes()?;
        let mut without_effect = 0;
        while least > STEP && without_effect < STEPS_WITHOUT_EFFECT_MAX && self.read.get() + STEP <= FILE_BYTES {
            let end = self.read.get() + STEP;
            while self.read.get() < end {
                let read = self.file.read_at(&mut chunk, self.read.get()).map_err(BenchError::io("the empty file"))?;
                self.read.set(self.read.get() + read as u64);
            }
            let free = free_bytes()?;
            without_effect = if free + STEP / 2 > least { without_effect + 1 } else { 0 };
            least = least.min(free);
        }
        Ok(())
    }
}

/// Writes all dirty pages to disk. Otherwise they would be written during the run.
pub(super) fn write_back() {
    rustix::fs::sync();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_is_filled_until_none_is_unused_or_there_is_no_effect() {
        let folder = tempfile::tempdir().expect("a folder");
        let steps = |free: &[u64]| {
            let memory = Memory::new(folder.path()).expect("a file");
            let mut checks = free.iter().map(|steps| steps * STEP);
            memory.fill_until(|| Ok(checks.next().expect("no more checks"))).expect("readable");
            memory.read.get() / STEP
        };
        assert_eq!(steps(&[1]), 0);
        assert_eq!(steps(&[4, 3, 2, 1]), 3);
        assert_eq!(steps(&[9; 9]), 8, "the limit of a container");
        assert_eq!(steps(&[3, 3, 4, 2, 1]), 4, "others use less memory");
        let swings = [9, 3, 5, 3, 5, 3, 5, 3, 5, 3, 5];
        assert_eq!(steps(&swings), 9, "the unused memory goes up and down");
        assert_eq!(std::fs::read_dir(folder.path()).expect("readable").count(), 0, "the file is deleted");
    }
}
