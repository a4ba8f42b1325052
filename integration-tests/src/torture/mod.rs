//! Storage torture: runs the code that reads and writes data directories on a simulated disk, with power failures at every
//! disk call, failing calls, misdirected writes, and every kind of damage to every file.
//!
//! After a power failure a restart must find everything that was promised. After damage it must find the same as before, or
//! name the damaged file. One exception: at most the last flush of a log may be missing, if the restart reports that it
//! cut the log.

mod batch;
mod broker;
mod checkpoints;
mod controller;
mod corruption;
mod crash;
mod damage;
mod detector;
mod errors;
mod misdirect;
mod promised;
mod report;

pub use broker::Broker;
pub use checkpoints::{Checkpoints, damage_checkpoints};
pub use controller::Controller;
pub use crash::{Crashes, crash_everywhere};
pub use damage::{Damages, damage_everything};
pub(crate) use detector::DETECTOR;
pub use errors::{Errors, fail_everywhere};
pub use misdirect::{Misdirected, misdirect_everywhere};
pub use report::main;

use std::fmt::{self, Debug};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use log::LogError;
use log::data_dir::DataDirError;
use log::storage::memory::MemStorage;
use parking_lot::Mutex;

/// Why a script ended early.
#[derive(Debug)]
pub enum Stop {
    /// The disk is full. The step had no effect.
    Full,
    /// An error that stops the process.
    Dead(String),
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Stop {
        match error {
            LogError::DiskFull { .. } => Stop::Full,
            other => Stop::Dead(other.to_string()),
        }
    }
}

impl From<DataDirError> for Stop {
    fn from(error: DataDirError) -> Stop {
        Stop::Dead(error.to_string())
    }
}

impl From<io::Error> for Stop {
    fn from(error: io::Error) -> Stop {
        Stop::Dead(error.to_string())
    }
}

/// Why a data directory cannot be opened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// It is not formatted.
    NothingThere,
    /// A damaged file.
    Damaged {
        /// The file.
        file: PathBuf,
        /// The message, with the position in the file.
        text: String,
    },
    /// Anything else.
    Failed(String),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Refusal::NothingThere => f.write_str("nothing there"),
            Refusal::Damaged { text, .. } | Refusal::Failed(text) => f.write_str(text),
        }
    }
}

impl From<LogError> for Refusal {
    fn from(error: LogError) -> Refusal {
        let text = error.to_string();
        match error {
            LogError::Damaged(damage) => Refusal::Damaged { file: damage.file, text },
            _ => Refusal::Failed(text),
        }
    }
}

impl From<DataDirError> for Refusal {
    fn from(error: DataDirError) -> Refusal {
        match error {
            DataDirError::Log(error) => error.into(),
            DataDirError::Unformatted { .. } => Refusal::NothingThere,
            other => Refusal::Failed(other.to_string()),
        }
    }
}

/// How a restart with a damaged file differs from one without the damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Difference {
    /// The log or directory that the file belongs to is reported as damaged. Nothing else differs.
    Reported,
    /// The newest batches of the log are missing, all of them above the end mark.
    Missing {
        /// Number of missing batches.
        batches: u64,
        /// How many of them were acknowledged. They belong to the last flush.
        acknowledged: u64,
    },
    /// Batches above the end mark have another leader epoch.
    Epochs {
        /// Number of batches whose epoch differs.
        batches: u64,
    },
}

/// A kind of data directory: a script that writes to it, and what a restart must find in it.
pub trait Subject: Sync + Debug {
    /// What the storage has promised so far.
    type Promised: Clone + Default + Debug + Send + Sync;
    /// What a restart finds.
    type Found: Clone + PartialEq + Debug + Send + Sync;
    /// Its name in tables.
    const NAME: &'static str;
    /// Number of stages in the script. It can be stopped after each.
    const STAGES: u32 = 3;

    /// Number of parts. To test damage, the script runs once for each part, with only a little data in each, because
    /// every bit of that data gets damaged.
    const PARTS: u32;

    /// Runs the whole script. It updates `promised` before and after each step.
    ///
    /// # Errors
    /// What ended it early.
    fn run_script(disk: &MemStorage, promised: &Mutex<Self::Promised>, seed: u64) -> Result<(), Stop>;

    /// Runs the script up to the end of a stage, with only the data of one part.
    ///
    /// # Errors
    /// What ended it early.
    fn run_script_until(
        disk: &MemStorage,
        promised: &Mutex<Self::Promised>,
        seed: u64,
        stage: u32,
        part: u32,
    ) -> Result<(), Stop>;

    /// Whether this file gets damaged when this part runs.
    fn belongs_to_part(part: u32, file: &Path) -> bool;

    /// Opens the directory as a restart does, and reads everything.
    ///
    /// # Errors
    /// The directory cannot be opened.
    fn restart(disk: &MemStorage) -> Result<Self::Found, Refusal>;

    /// Like [`Subject::restart`], but opens only what `file` belongs to and takes the rest from `before`. It is faster,
    /// and its result is regularly compared with that of a whole restart.
    ///
    /// # Errors
    /// The directory cannot be opened.
    fn restart_partly(disk: &MemStorage, before: &Self::Found, file: &Path) -> Result<Self::Found, Refusal>;

    /// Describes the promise that a restart after a power failure has broken, or None if all were kept.
    fn violation(promised: &Self::Promised, found: &Result<Self::Found, Refusal>) -> Option<String>;

    /// Like [`Subject::violation`], but data that the restart reports as damaged may be missing. With
    /// `allow_last_flush`, the last flush of a log may be missing too.
    fn unreported_violation(promised: &Self::Promised, found: &Self::Found, allow_last_flush: bool) -> Option<String>;

    /// How the second of two restarts differs, if it lacks something that the first one showed.
    fn changed_by_restart(first: &Self::Found, again: &Self::Found) -> Option<String>;

    /// Writes a little more where `file` belongs, cuts the power, and checks that a restart finds `found` and the new data.
    ///
    /// # Errors
    /// What is wrong.
    fn accepts_more(disk: &MemStorage, found: &Self::Found, file: &Path) -> Result<(), String>;

    /// How a restart with damage in `file` differs from one without.
    ///
    /// # Errors
    /// Damage must not have this effect.
    fn classify(
        promised: &Self::Promised,
        before: &Self::Found,
        after: &Self::Found,
        file: &Path,
    ) -> Result<Difference, String>;

    /// Whether a restart reports that it truncated the log of `file`.
    fn reports_truncation(disk: &MemStorage, file: &Path) -> bool;

    /// What an error about damage in `file` must name: this path or a file below it.
    fn named_in_errors(file: &Path) -> &Path;

    /// What kind of file it is, for tables.
    fn kind(file: &Path) -> String;
}

/// Calls `work` with the numbers below `count`, in `jobs` threads.
fn in_parallel(jobs: usize, count: usize, work: impl Fn(usize) + Sync) {
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..jobs.max(1) {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= count {
                        return;
                    }
                    work(number);
                }
            });
        }
    });
}
