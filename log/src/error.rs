//! The errors of the storage engine. All errors except `Io` and `Poisoned` leave the log unchanged.

use std::io;
use std::path::{Path, PathBuf};

use protocol::batch::BatchError;
use thiserror::Error;

use crate::storage::Shortage;

/// Bytes that were durable are corrupt or missing. The log never truncates them, and replaces them only with the same bytes from elsewhere.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("damage in {} at byte {position}: {what}", file.display())]
pub struct Damage {
    pub file: PathBuf,
    /// Position in it, in bytes.
    pub position: u64,
    pub what: String,
}

impl Damage {
    /// Damage of `file` at `position`.
    pub fn new(file: &Path, position: u64, what: impl Into<String>) -> Damage {
        Damage { file: file.to_owned(), position, what: what.into() }
    }
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LogError {
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// A disk call failed. After a write or sync the log is poisoned and the process must stop: nobody knows what is on
    /// the disk, and another sync could succeed without writing anything.
    #[error("{op} of {} failed: {source}", path.display())]
    Io { op: &'static str, path: PathBuf, source: io::Error },
    /// A file could not be opened or a directory not listed, for example for lack of file descriptors. Nothing changed.
    #[error("reading {} failed: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    /// An earlier write or sync failed. The log refuses everything.
    #[error("log {} is poisoned by an earlier failure: {cause}", dir.display())]
    Poisoned { dir: PathBuf, cause: String },
    /// Space, quota or file descriptors have run out. The log is as before.
    #[error("{shortage} for {wanted} more bytes in {}", path.display())]
    DiskFull { shortage: Shortage, path: PathBuf, wanted: u64 },
    /// Only within [`crate::Attempts::run`], which returns the remedy.
    #[error("the read would wait for the disk")]
    Cold,
    #[error("offset {offset} is below the log start {start}")]
    BelowStart { offset: u64, start: u64 },
    #[error("offset {offset} is above the log end {end}")]
    AboveEnd { offset: u64, end: u64 },
    #[error("append refused: {0}")]
    NotNext(String),
    /// The bytes to be appended are not one batch, or exceed a limit. The log never reports what is wrong inside a
    /// stored batch.
    #[error(transparent)]
    Batch(BatchError),
}

impl LogError {
    /// For `map_err`: a failed disk call.
    pub(crate) fn io<'a>(op: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> LogError + 'a {
        move |source| LogError::Io { op, path: path.to_owned(), source }
    }

    /// For `map_err`: a call that needs `wanted` more bytes, and that can safely be retried if there was no room for
    /// them.
    pub fn room<'a>(op: &'static str, path: &'a Path, wanted: u64) -> impl FnOnce(io::Error) -> LogError + 'a {
        move |source| match Shortage::of(&source) {
            Some(shortage) => LogError::DiskFull { shortage, path: path.to_owned(), wanted },
            None => LogError::Io { op, path: path.to_owned(), source },
        }
    }

    /// For `map_err`: a call that syncs or lists directories. It can be retried if no file descriptor was available.
    /// Running out of space during a sync is fatal, because the changes being synced may be lost.
    pub(crate) fn opening<'a>(op: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> LogError + 'a {
        move |source| match Shortage::of(&source) {
            Some(shortage @ Shortage::Descriptors) => LogError::DiskFull { shortage, path: path.to_owned(), wanted: 0 },
            _ => LogError::Io { op, path: path.to_owned(), source },
        }
    }

    /// For `map_err`: a call that only reads.
    pub(crate) fn read(path: &Path) -> impl FnOnce(io::Error) -> LogError + '_ {
        move |source| LogError::Read { path: path.to_owned(), source }
    }

    /// Whether the error is caused by the disk or its contents, rather than by the caller.
    pub fn is_storage_error(&self) -> bool {
        use LogError::{AboveEnd, Batch, BelowStart, NotNext};
        !matches!(self, BelowStart { .. } | AboveEnd { .. } | NotNext(_) | Batch(_))
    }

    /// The exhausted resource, if a shortage is the only problem. In that case the call can be retried.
    pub fn shortage(&self) -> Option<Shortage> {
        match self {
            LogError::DiskFull { shortage, .. } => Some(*shortage),
            LogError::Read { source, .. } => Shortage::of(source),
            _ => None,
        }
    }

    /// Whether the process must stop, because nobody knows what is on the disk.
    pub fn is_fatal(&self) -> bool {
        matches!(self, LogError::Io { .. } | LogError::Poisoned { .. })
    }
}
