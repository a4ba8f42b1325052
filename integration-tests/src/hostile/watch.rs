//! Watches how much memory the nodes use during an attack.

use deploy::dev::layout::NodeName;
use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

/// How often memory is read.
const POLL: Duration = Duration::from_millis(50);

/// Resident memory of a process, KiB.
#[must_use]
pub fn resident_kib(pid: i32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    line.and_then(|rest| rest.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// Records the highest resident memory of each process until it is ended.
#[derive(Debug)]
pub struct Watch {
    stop: Sender<()>,
    thread: JoinHandle<BTreeMap<NodeName, u64>>,
}

impl Watch {
    /// Starts a thread that samples the memory of these processes.
    #[must_use]
    pub fn start(pids: BTreeMap<NodeName, i32>) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut highest: BTreeMap<NodeName, u64> = BTreeMap::new();
            while stopped.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                for (name, pid) in &pids {
                    let most = highest.entry(*name).or_default();
                    *most = (*most).max(resident_kib(*pid));
                }
            }
            highest
        });
        Self { stop, thread }
    }

    /// Stops sampling, and returns the highest resident memory of each node, in KiB.
    #[must_use]
    pub fn end(self) -> BTreeMap<NodeName, u64> {
        drop(self.stop);
        self.thread.join().unwrap_or_default()
    }
}
