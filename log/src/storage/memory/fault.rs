//! Faults of the simulated disk: a test's hook sees each call and may change what it does.

use std::io;
use std::path::{Path, PathBuf};

/// Which method is called.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Op {
    Create,
    Open,
    Rename,
    Remove,
    CreateDir,
    RemoveDir,
    List,
    SyncDir,
    Lock,
    BootId,
    FreeSpace,
    Write,
    Read,
    Sync,
    SetLen,
    Preallocate,
    Len,
}

impl Op {
    /// Whether the call changes the disk or makes a change durable.
    pub fn changes_disk(self) -> bool {
        !matches!(self, Op::Open | Op::List | Op::Lock | Op::BootId | Op::FreeSpace | Op::Read | Op::Len)
    }

    /// Whether the call may need space.
    pub fn takes_room(self) -> bool {
        matches!(self, Op::Create | Op::CreateDir | Op::Write | Op::Preallocate)
    }
}

/// A call that is about to be made.
#[derive(Debug, Clone)]
pub struct Call<'a> {
    /// Number of the call on this disk, from 0.
    pub number: u64,
    /// The method.
    pub op: Op,
    /// The path, or the one under which the file was opened.
    pub path: &'a Path,
    /// Position of a read or write, or the new length.
    pub position: u64,
    /// Number of bytes to read or write.
    pub len: usize,
}

/// What happens instead of the call.
#[derive(Debug)]
pub enum Fault {
    /// It fails and does nothing. A failed sync also drops the unsynced changes.
    Fail(io::Error),
    /// A write writes its first bytes, then fails.
    Short(usize, io::Error),
    /// It succeeds and does nothing: a lost write.
    Lost,
    /// A write succeeds, but its bytes go to this position of this file. They are lost if there is no such file.
    Elsewhere(PathBuf, u64),
    /// A read returns its bytes with this bit flipped, counted from the first byte and modulo the number of bits read.
    /// The next read is right.
    Flip(u64),
}

impl Fault {
    /// The error that the call returns; `None`: it succeeds.
    pub(super) fn error(self) -> Option<io::Error> {
        match self {
            Fault::Fail(e) | Fault::Short(_, e) => Some(e),
            Fault::Lost | Fault::Elsewhere(..) | Fault::Flip(_) => None,
        }
    }
}

/// Decides about each call; `None`: nothing is wrong.
pub type Hook = Box<dyn Fn(&Call<'_>) -> Option<Fault> + Send + Sync>;
