//! A small file system on a loop device in the place of a node's data directory, for tests that fill a disk. It is
//! unmounted when dropped. Needs root.

use crate::kit::command::sh;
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
        let (file, place) = (image.to_string_lossy().into_owned(), at.to_string_lossy().into_owned());
        let aside = image.with_extension("aside").to_string_lossy().into_owned();
        sh("truncate", &["-s", SIZE, &file])?;
        sh("mkfs.ext4", &["-q", "-F", "-m", "0", &file])?;
        sh("cp", &["-a", &format!("{place}/."), &aside])?;
        // The kernel frees the loop device when it is unmounted.
        sh("mount", &["-o", "loop", &file, &place])?;
        let mounted = Self { at: at.to_path_buf() };
        sh("cp", &["-a", &format!("{aside}/."), &place])?;
        Ok(mounted)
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
        let length = self.available()?.saturating_sub(LEFT).to_string();
        sh("fallocate", &["-l", &length, &self.ballast().to_string_lossy()]).map(drop)
    }

    /// Frees space until so much is free.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn leave(&self, free: u64) -> Result<(), String> {
        let more = free.saturating_sub(self.available()?).to_string();
        sh("truncate", &["-s", &format!("-{more}"), &self.ballast().to_string_lossy()]).map(drop)
    }

    /// Frees what [`Self::fill`] took.
    ///
    /// # Errors
    /// It was not filled.
    pub fn free(&self) -> Result<(), String> {
        std::fs::remove_file(self.ballast()).map_err(|error| error.to_string())
    }

    fn ballast(&self) -> PathBuf {
        self.at.join("ballast")
    }
}

/// Why this machine cannot mount a small file system, if so.
#[must_use]
pub fn refusal() -> Option<String> {
    let folder = match tempfile::tempdir() {
        Ok(folder) => folder,
        Err(error) => return Some(error.to_string()),
    };
    let at = folder.path().join("at");
    std::fs::create_dir(&at)
        .err()
        .map(|e| e.to_string())
        .or_else(|| SmallDisk::mount(&folder.path().join("image"), &at).err())
}
