//! A small file system in the place of a node's data directory, for tests that fill a disk. It is
//! unmounted when dropped. Needs root.

use super::sh;
use std::path::{Path, PathBuf};

/// Its size: more than a broker needs to accept records.
const SIZE: &str = "768M";

/// Free space on a full disk.
const LEFT: u64 = 4 << 20;

/// A mounted file system.
#[derive(Debug)]
pub struct SmallDisk {
    at: PathBuf,
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        if let Err(why) = sh("umount", &["-l", &self.at.to_string_lossy()]) {
            eprintln!("{why}");
        }
    }
}

impl SmallDisk {
    /// Creates a file system in the file `image`, copies the contents of the folder `at` into it, and mounts it there.
    ///
    /// # Errors
    /// There is no root, loop device or `mkfs.ext4`.
    pub fn mount(image: &Path, at: &Path) -> Result<Self, String> {
        let file = image.to_string_lossy();
        sh("truncate", &["-s", SIZE, &file])?;
        sh("mkfs.ext4", &["-q", "-F", "-m", "0", &file])?;
        // The kernel frees the loop device when it is unmounted.
        Self::mount_with(&["-o", "loop", &file], at)
    }

    /// Like [`Self::mount`], with a file system of this size in memory.
    ///
    /// # Errors
    /// There is no root.
    pub fn in_memory(size: &str, at: &Path) -> Result<Self, String> {
        Self::mount_with(&["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"], at)
    }

    fn mount_with(options: &[&str], at: &Path) -> Result<Self, String> {
        let (place, aside) = (at.to_string_lossy(), at.with_extension("aside").display().to_string());
        sh("cp", &["-a", &format!("{place}/."), &aside])?;
        sh("mount", &[options, &[&*place]].concat())?;
        let mounted = Self { at: at.to_path_buf() };
        sh("cp", &["-a", &format!("{aside}/."), &place])?;
        Ok(mounted)
    }

    /// Why `mount` does not work on this machine, if so. It is given an empty folder.
    pub fn refusal(mount: impl FnOnce(&Path) -> Result<Self, String>) -> Option<String> {
        let folder = tempfile::tempdir().expect("a temporary folder can be made");
        let at = folder.path().join("at");
        std::fs::create_dir(&at).expect("the test's own folder");
        mount(&at).err()
    }

    /// Free space in bytes.
    ///
    /// # Errors
    /// The file system does not answer.
    pub fn available(&self) -> Result<u64, String> {
        let stat = rustix::fs::statvfs(&self.at).map_err(|error| error.to_string())?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    /// Fills nearly all of it.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn fill(&self) -> Result<(), String> {
        self.take(self.available()?.saturating_sub(LEFT))
    }

    /// Fills so many bytes of it.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn take(&self, bytes: u64) -> Result<(), String> {
        sh("fallocate", &["-l", &bytes.to_string(), &self.ballast().to_string_lossy()]).map(drop)
    }

    /// Frees space until so much is free.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn leave(&self, free: u64) -> Result<(), String> {
        let more = free.saturating_sub(self.available()?).to_string();
        sh("truncate", &["-s", &format!("-{more}"), &self.ballast().to_string_lossy()]).map(drop)
    }

    /// Frees what was filled, if anything was.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn free(&self) -> Result<(), String> {
        sh("rm", &["-f", &self.ballast().to_string_lossy()]).map(drop)
    }

    fn ballast(&self) -> PathBuf {
        self.at.join("ballast")
    }
}
