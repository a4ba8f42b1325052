//! How much disk space and how many file descriptors a node has left, for its health report.

use parking_lot::Mutex;

/// How many files this process may have open.
pub fn descriptors_allowed() -> u64 {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The latest numbers; 0 if unknown.
#[derive(Debug, Default)]
pub struct ResourceUsage {
    disk: Mutex<(u64, u64)>,
    descriptors: Mutex<(u64, u64)>,
}

impl ResourceUsage {
    /// Sets the free bytes and the size of the data directory's file system.
    pub fn set_disk(&self, free: u64, total: u64) {
        *self.disk.lock() = (free, total);
    }

    /// Counts the open descriptors of this process. Takes longer the more there are.
    pub fn count_descriptors(&self) {
        let Ok(open) = std::fs::read_dir("/proc/self/fd") else { return };
        *self.descriptors.lock() = (open.count() as u64, descriptors_allowed());
    }

    /// Free bytes and size of the file system.
    pub fn disk(&self) -> (u64, u64) {
        *self.disk.lock()
    }

    /// Number of open file descriptors, and the limit.
    pub fn descriptors(&self) -> (u64, u64) {
        *self.descriptors.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_opened_file_counts() {
        let usage = ResourceUsage::default();
        assert_eq!(usage.descriptors(), (0, 0));
        let opened: Vec<_> = (0..100).filter_map(|_| std::fs::File::open("/proc/self/exe").ok()).collect();
        usage.count_descriptors();
        let (used, allowed) = usage.descriptors();
        assert!(used > opened.len() as u64 && used < allowed, "{used} of {allowed}");
    }
}
