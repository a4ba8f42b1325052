//! The files that were used so recently that opening them will not wait for the disk. Linux could tell with `openat2`, but systemd's
//! sandbox forbids that call.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::limits::{RECENT_NAME_MS, RECENT_NAMES_MAX};

#[derive(Debug, Default)]
pub(super) struct RecentNames(Mutex<HashMap<PathBuf, Instant>>);

impl RecentNames {
    pub(super) fn used(&self, path: &Path, now: Instant) {
        let mut names = self.0.lock();
        if names.len() >= RECENT_NAMES_MAX {
            names.clear();
        }
        names.insert(path.to_owned(), now);
    }

    pub(super) fn has(&self, path: &Path, now: Instant) -> bool {
        self.0.lock().get(path).is_some_and(|used| now < *used + Duration::from_millis(RECENT_NAME_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_recent_for_a_while_after_its_use() {
        let (names, path, now) = (RecentNames::default(), Path::new("/a"), Instant::now());
        assert!(!names.has(path, now));
        names.used(path, now);
        assert_eq!([0, RECENT_NAME_MS].map(|ms| names.has(path, now + Duration::from_millis(ms))), [true, false]);
    }
}
