//! Finds the logs in a data directory.

use std::io;
use std::path::{Path, PathBuf};

/// The directories with segments at or below `path`, sorted. For the path of a segment, its directory. Errors: a directory cannot be read,
/// or a file is not a segment.
pub fn logs(path: &Path) -> io::Result<Vec<PathBuf>> {
    let path = std::path::absolute(path)?;
    if path.is_file() {
        let parent = path.parent().filter(|_| is_segment(&path));
        return parent.map(|parent| vec![parent.to_path_buf()]).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "the file is not a segment, whose name is 20 digits and .log")
        });
    }
    let mut found = Vec::new();
    walk(&path, &mut found)?;
    found.sort();
    Ok(found)
}

fn walk(dir: &Path, found: &mut Vec<PathBuf>) -> io::Result<()> {
    let mut has_segments = false;
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() && !path.is_symlink() {
            walk(&path, found)?;
        } else if is_segment(&path) {
            has_segments = true;
        }
    }
    if has_segments {
        found.push(dir.to_path_buf());
    }
    Ok(())
}

fn is_segment(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
    name.strip_suffix(".log").is_some_and(|stem| stem.len() == 20 && stem.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_with_segments_are_found() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        for folder in ["partitions/a-0", "partitions/b-0", "raft"] {
            std::fs::create_dir_all(dir.path().join(folder)).expect("writable");
        }
        let segment = dir.path().join("partitions/a-0/00000000000000000007.log");
        std::fs::write(&segment, b"").expect("writable");
        std::fs::write(dir.path().join("raft/process.log"), b"").expect("writable");
        let expected = vec![dir.path().join("partitions/a-0")];
        assert_eq!(logs(dir.path()).expect("readable"), expected);
        assert_eq!(logs(&segment).expect("readable"), expected);
        assert!(logs(&dir.path().join("raft/process.log")).is_err());
        assert!(logs(&dir.path().join("nowhere")).is_err());
    }
}
