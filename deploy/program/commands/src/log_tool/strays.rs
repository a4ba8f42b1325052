//! `seawall log strays` and `purge-strays`: lists and deletes what a broker has set aside in its data directory. The broker must not run:
//! its lock is taken.

use broker::partition::damaged_logs::is_unjudged;
use broker::partition::set_aside::acknowledged_dir;
use client::cli::{Exit, Failure};
use log::data_dir::{DataDir, DataDirError, Expected, Role};
use log::storage::Storage;
use log::storage::file::FileStorage;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Data that a broker has set aside.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub(super) struct Stray {
    pub(super) path: PathBuf,
    /// Size of its files.
    pub(super) bytes: u64,
    pub(super) deleted: bool,
}

/// A path from the command line cannot be read.
pub(super) fn unreadable(path: &Path) -> impl FnOnce(std::io::Error) -> Failure {
    move |error| {
        let exit = if error.kind() == std::io::ErrorKind::NotFound { Exit::NotFound } else { Exit::Usage };
        Failure::new(exit, format!("{}: {error}", path.display()))
    }
}

pub(super) fn open(dir: &Path) -> Result<DataDir, Failure> {
    let root = std::fs::canonicalize(dir).map_err(unreadable(dir))?;
    let wrong = |text: String| Failure::new(Exit::Usage, format!("{} {text}", root.display()));
    let refused = |error: DataDirError| {
        let exit = if matches!(error, DataDirError::Locked { .. }) { Exit::Refused } else { Exit::Other };
        Failure::new(exit, error.to_string())
    };
    let storage: Arc<dyn Storage> = Arc::new(FileStorage::new(root.clone()));
    let identity = DataDir::peek(&storage, &root).map_err(refused)?;
    let identity = identity.ok_or_else(|| wrong("is not a formatted data directory".to_owned()))?;
    let (role, node_id) = (identity.role, identity.node_id);
    if role != Role::Broker {
        return Err(wrong(format!("belongs to controller {node_id}; only brokers have strays")));
    }
    let expected = Expected { cluster_id: Some(identity.cluster_id), node_id, role };
    DataDir::open(storage, &root, &expected).map_err(refused)
}

/// The strays in the data directory of a stopped broker. They are deleted if `purge` is set, except for acknowledged records that nobody
/// has dismissed, and damaged logs and last writes that may turn out to be such. If this fails, some may have been deleted.
pub(super) fn set_aside(dir: &Path, purge: bool) -> Result<Vec<Stray>, Failure> {
    let failed = |error: log::LogError| Failure::new(Exit::Other, error.to_string());
    let data = open(dir)?;
    let mut found = Vec::new();
    for path in data.strays().map_err(failed)? {
        let bytes = size_of(&path).map_err(unreadable(&path))?;
        let deleted = purge && !is_unjudged(&path) && (bytes == 0 || path != acknowledged_dir(&data));
        if deleted {
            data.delete_stray(&path).map_err(failed)?;
        }
        found.push(Stray { path, bytes, deleted });
    }
    Ok(found)
}

/// The size of all files at or below a path, in bytes. Links are not followed.
fn size_of(path: &Path) -> std::io::Result<u64> {
    let meta = std::fs::symlink_metadata(path)?;
    if !meta.is_dir() {
        return Ok(meta.len());
    }
    std::fs::read_dir(path)?.map(|entry| size_of(&entry?.path())).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::data_dir::Identity;
    use uuid::Uuid;

    fn format(root: &Path, role: Role) {
        let storage: Arc<dyn Storage> = Arc::new(FileStorage::new(root.to_owned()));
        let (cluster_id, directory) = (Uuid::from_u128(1), Uuid::from_u128(2));
        let identity = Identity { cluster_id, node_id: 7, role, directory };
        DataDir::format(&storage, root, &identity).expect("an empty directory");
    }

    /// A data directory with a partition, and with another one that was set aside.
    fn with_stray() -> (tempfile::TempDir, PathBuf, PathBuf) {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let root = folder.path().canonicalize().expect("it exists");
        format(&root, Role::Broker);
        let data = open(&root).expect("not in use");
        let keep = data.partition_dir(Uuid::from_u128(3), 0);
        let aside = data.partition_dir(Uuid::from_u128(4), 1);
        for dir in [&keep, &aside] {
            std::fs::create_dir(dir).expect("a new directory");
            std::fs::write(dir.join("00000000000000000000.log"), [7; 100]).expect("writes");
        }
        let to = data.set_aside(Uuid::from_u128(4), 1).expect("renamed");
        (folder, keep, to)
    }

    #[test]
    fn only_strays_are_deleted_and_only_by_purge() {
        let (folder, keep, aside) = with_stray();
        let listed = set_aside(folder.path(), false).expect("lists");
        assert_eq!(listed, [Stray { path: aside.clone(), bytes: 100, deleted: false }]);
        assert!(aside.exists());
        let purged = set_aside(folder.path(), true).expect("deletes");
        assert_eq!(purged, [Stray { path: aside.clone(), bytes: 100, deleted: true }]);
        assert!(!aside.exists() && keep.join("00000000000000000000.log").exists());
        assert_eq!(set_aside(folder.path(), true).expect("nothing is left"), []);
    }

    #[test]
    fn acknowledged_records_are_not_purged_before_they_are_dismissed() {
        let (folder, _, aside) = with_stray();
        let acknowledged = aside.with_file_name("acknowledged");
        std::fs::rename(&aside, &acknowledged).expect("a free name");
        let purged = set_aside(folder.path(), true).expect("lists");
        assert_eq!(purged, [Stray { path: acknowledged.clone(), bytes: 100, deleted: false }]);
        assert!(acknowledged.exists());
    }

    #[test]
    fn the_empty_files_that_stand_for_a_lost_write_are_not_purged() {
        let (folder, _, aside) = with_stray();
        let files = ["4-6.0.torn", "4-6.0.torn.undecided", "0.6.0.cut"].map(|end| aside.with_extension(end));
        for file in &files {
            std::fs::write(file, []).expect("writes");
        }
        set_aside(folder.path(), true).expect("deletes");
        assert!(files.iter().all(|file| file.exists()));
    }

    #[test]
    fn the_directory_of_a_running_broker_is_refused() {
        let (folder, _, aside) = with_stray();
        let running = open(folder.path()).expect("not in use");
        let error = set_aside(folder.path(), true).expect_err("the lock is taken");
        assert_eq!(error.exit, Exit::Refused, "{error:?}");
        assert!(aside.exists());
        drop(running);
        set_aside(folder.path(), true).expect("not in use");
    }

    #[test]
    fn other_directories_are_refused() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let error = set_aside(folder.path(), true).expect_err("not formatted");
        assert!(error.exit == Exit::Usage && error.text.contains("is not a formatted"), "{error:?}");
        assert_eq!(set_aside(&folder.path().join("none"), true).expect_err("missing").exit, Exit::NotFound);
        format(&folder.path().canonicalize().expect("it exists"), Role::Controller);
        let error = set_aside(folder.path(), true).expect_err("the directory of a controller");
        assert!(error.exit == Exit::Usage && error.text.contains("controller 7"), "{error:?}");
    }
}
