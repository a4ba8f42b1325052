//! Counts the free space that logs expect to fill, so that several copies do not all count on the same bytes.
//!
//! An earmark takes no space and refuses no write. It is not stored: its holder takes it again after a restart.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::DataDir;

/// Counts in [`DataDir::earmarked`] until it is dropped.
#[derive(Debug)]
pub struct Earmark {
    total: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for Earmark {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::SeqCst);
    }
}

impl DataDir {
    /// Announces that this many bytes will be written, whether or not they fit.
    pub fn earmark(&self, bytes: u64) -> Earmark {
        self.earmarked.fetch_add(bytes, Ordering::SeqCst);
        Earmark { total: self.earmarked.clone(), bytes }
    }

    /// The bytes of all earmarks.
    pub fn earmarked(&self) -> u64 {
        self.earmarked.load(Ordering::SeqCst)
    }
}
