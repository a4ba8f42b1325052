//! Which errors of the operating system mean that something has run out, and not that the disk has failed.

use std::fmt;
use std::io;

use rustix::io::Errno;

/// The resource that has run out. A shortage never stops the process, because the resource may become available again
/// at any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// The file system is full.
    Space,
    /// The owner of the process has used up their disk quota.
    Quota,
    /// The process or the whole system has as many open files as allowed.
    Descriptors,
}

impl Shortage {
    /// `None`: the call failed for another reason.
    pub fn of(error: &io::Error) -> Option<Shortage> {
        match error.kind() {
            io::ErrorKind::StorageFull => Some(Shortage::Space),
            io::ErrorKind::QuotaExceeded => Some(Shortage::Quota),
            _ => match Errno::from_io_error(error) {
                Some(Errno::MFILE | Errno::NFILE) => Some(Shortage::Descriptors),
                _ => None,
            },
        }
    }

    /// Whether deleting files helps.
    pub fn is_disk_space(self) -> bool {
        matches!(self, Shortage::Space | Shortage::Quota)
    }
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Shortage::Space => "no space",
            Shortage::Quota => "no disk quota",
            Shortage::Descriptors => "no file descriptor",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_told_from_a_failure() {
        let of = |errno: Errno| Shortage::of(&errno.into());
        assert_eq!(of(Errno::NOSPC), Some(Shortage::Space));
        assert_eq!(of(Errno::DQUOT), Some(Shortage::Quota));
        assert_eq!([of(Errno::MFILE), of(Errno::NFILE)], [Some(Shortage::Descriptors); 2]);
        assert_eq!([of(Errno::IO), of(Errno::NOENT), of(Errno::ROFS)], [None; 3]);
        assert_eq!(Shortage::of(&io::ErrorKind::StorageFull.into()), Some(Shortage::Space));
        assert_eq!(Shortage::of(&io::Error::other("the disk has failed")), None);
    }
}
