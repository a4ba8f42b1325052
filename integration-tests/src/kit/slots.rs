//! Limits how many test clusters run at once on a machine, and gives each its own range of ports.
//!
//! A slot is a locked file, so the limit also holds between test programs, and a test that dies frees its slot.

use std::fs::{File, TryLockError};
use std::ops::Range;

/// The variable that sets how many clusters may run at once. The default is one for every two cores, which suits
/// unoptimised nodes.
const VARIABLE: &str = "SEAWALL_TEST_CLUSTERS";

/// The ports of all slots. They are below 32768, where systems begin to assign ports by themselves.
const PORTS: Range<u16> = 20_000..32_000;

/// The most clusters that can run at once.
const SLOTS_MAX: u16 = 8;

const PORTS_PER_SLOT: u16 = (PORTS.end - PORTS.start) / SLOTS_MAX;

/// The right to run a cluster, until it is dropped.
#[derive(Debug)]
pub struct Slot {
    /// Ports that no other test cluster uses. Other programs may.
    pub ports: Range<u16>,
    _locks: Vec<File>,
}

impl Slot {
    /// Waits for a free slot.
    ///
    /// # Panics
    /// When `SEAWALL_TEST_CLUSTERS` is invalid, or the temporary folder is not writable.
    pub fn beside_others() -> Self {
        let (slots, _first_in_line) = (configured(), locked("queue"));
        super::wait::without_deadline(|| (0..slots).find_map(Self::if_free))
    }

    /// Waits until no other cluster runs, and keeps it that way. This is for tests that measure rates, load the machine
    /// so much that others' timers would expire, or need particular ports.
    ///
    /// # Panics
    /// When the temporary folder is not writable.
    pub fn alone() -> Self {
        let _first_in_line = locked("queue");
        Self { ports: PORTS, _locks: (0..SLOTS_MAX).map(|slot| locked(&slot.to_string())).collect() }
    }

    fn if_free(slot: u16) -> Option<Self> {
        let file = lock_file(&slot.to_string());
        let first = PORTS.start + slot * PORTS_PER_SLOT;
        match file.try_lock() {
            Ok(()) => Some(Self { ports: first..first + PORTS_PER_SLOT, _locks: vec![file] }),
            Err(TryLockError::WouldBlock) => None,
            Err(TryLockError::Error(error)) => panic!("cannot lock the file of slot {slot}: {error}"),
        }
    }
}

fn configured() -> u16 {
    let Ok(text) = std::env::var(VARIABLE) else {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        return u16::try_from(cores / 2).unwrap_or(SLOTS_MAX).clamp(1, SLOTS_MAX);
    };
    let slots = text.parse().ok().filter(|slots| (1..=SLOTS_MAX).contains(slots));
    slots.unwrap_or_else(|| panic!("{VARIABLE} is {text:?}, allowed: 1 to {SLOTS_MAX}"))
}

fn locked(name: &str) -> File {
    let file = lock_file(name);
    file.lock().expect("the temporary folder supports locks");
    file
}

fn lock_file(name: &str) -> File {
    let path = std::env::temp_dir().join(format!("seawall-test-cluster-{name}.lock"));
    File::options().create(true).truncate(false).write(true).open(path).expect("the temporary folder is writable")
}
