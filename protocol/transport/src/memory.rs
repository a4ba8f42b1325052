//! The memory that this process may use, from which a broker's large budgets follow.

use std::path::Path;
use std::sync::OnceLock;

use crate::limits::{MEMORY_FULL_BYTES, MEMORY_LEAST_BYTES};

static LIMIT: OnceLock<Option<u64>> = OnceLock::new();

/// Reads the limit once, and applies it to all budgets that are made afterwards. None if the system does not tell it.
pub fn adopt_limit() -> Option<u64> {
    *LIMIT.get_or_init(|| find_limit(&|path| std::fs::read_to_string(path).ok()))
}

/// The size of a budget that has `full` bytes where memory is plentiful.
pub fn share(full: usize) -> usize {
    share_under(LIMIT.get().copied().flatten().unwrap_or(u64::MAX), full)
}

fn share_under(limit: u64, full: usize) -> usize {
    (full as u64 * limit.clamp(MEMORY_LEAST_BYTES, MEMORY_FULL_BYTES) / MEMORY_FULL_BYTES) as usize
}

/// The least of the machine's memory and the limits of the process's cgroup and those above it.
fn find_limit(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let text = |path: &Path| read(path).unwrap_or_default();
    let total = |line: &str| line.strip_prefix("MemTotal:")?.trim().strip_suffix(" kB")?.parse::<u64>().ok();
    let mut limits = Vec::from_iter(text(Path::new("/proc/meminfo")).lines().find_map(total).map(|kib| kib * 1024));
    for line in text(Path::new("/proc/self/cgroup")).lines() {
        let [_, controllers, group] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { continue };
        let (root, files) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            "memory" => ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..]),
            _ => continue,
        };
        // A container may have its own group mounted as the root.
        for folder in Path::new(group.trim_start_matches('/')).ancestors().map(|group| Path::new(root).join(group)) {
            limits.extend(files.iter().filter_map(|file| text(&folder.join(file)).trim().parse::<u64>().ok()));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit(groups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let all =
            [&[("/proc/self/cgroup", groups), ("/proc/meminfo", "MemTotal:   8 kB\nMemFree: 1 kB\n")], files].concat();
        find_limit(&|path| all.iter().find(|(name, _)| Path::new(name) == path).map(|(_, text)| (*text).to_owned()))
    }

    #[test]
    fn the_lowest_limit_counts_under_systemd_and_in_containers() {
        let unit = [("/sys/fs/cgroup/a.slice/b/memory.max", "max\n"), ("/sys/fs/cgroup/a.slice/memory.max", "700\n")];
        assert_eq!(limit("0::/a.slice/b\n", &unit), Some(700));
        assert_eq!(limit("0::/\n", &[("/sys/fs/cgroup/memory.max", "600\n")]), Some(600));
        assert_eq!(
            limit("4:memory:/docker/x\n0::/\n", &[("/sys/fs/cgroup/memory/memory.limit_in_bytes", "5")]),
            Some(5)
        );
        assert_eq!(limit("0::/\n", &[]), Some(8_192));
    }

    #[test]
    fn budgets_shrink_to_an_eighth_and_never_grow() {
        let shares = [1, 1 << 29, 1 << 31, u64::MAX].map(|limit| share_under(limit, 256 << 20) >> 20);
        assert_eq!(shares, [32, 32, 128, 256]);
    }
}
