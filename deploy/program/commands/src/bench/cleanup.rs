//! Removes what a benchmark has created, even if it fails or is interrupted: clusters with six processes, and folders with gigabytes of data.
//! Only SIGKILL leaves them.

use super::error::BenchError;
use crate::dev::cluster::{Cluster, DevError};
use crate::signals::Signals;
use client::cli::Exit;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Once;
use transport::errln;

/// Something that exists only during a benchmark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Temporary {
    Cluster(Cluster),
    Folder(PathBuf),
}

/// What is to be removed.
static LIST: Mutex<Vec<Temporary>> = Mutex::new(Vec::new());

/// Runs `work`, which may create `made`, and then removes it.
pub(super) fn with<T>(made: Temporary, work: impl FnOnce() -> Result<T, BenchError>) -> Result<T, BenchError> {
    static WATCH: Once = Once::new();
    WATCH.call_once(|| drop(std::thread::spawn(remove_when_interrupted)));
    LIST.lock().push(made.clone());
    let outcome = work();
    // The lock is held until it is removed, so that `remove_when_interrupted` does not remove it at the same time.
    let mut list = LIST.lock();
    list.retain(|other| *other != made);
    let removed = remove(&made);
    drop(list);
    outcome.and_then(|value| removed.map(|()| value))
}

fn remove(made: &Temporary) -> Result<(), BenchError> {
    match made {
        Temporary::Cluster(cluster) => match cluster.purge() {
            // It may not have been created.
            Ok(()) | Err(DevError::NoCluster(_)) => Ok(()),
            Err(error) => Err(error.into()),
        },
        Temporary::Folder(folder) if folder.exists() => {
            std::fs::remove_dir_all(folder).map_err(BenchError::io(folder.display()))
        }
        Temporary::Folder(_) => Ok(()),
    }
}

/// Waits for a signal, removes everything and ends the process.
fn remove_when_interrupted() {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return };
    let interrupted = runtime.block_on(async { std::io::Result::Ok(Signals::install()?.next().await) });
    if interrupted.is_ok() {
        let mut list = LIST.lock();
        while let Some(made) = list.pop() {
            if let Err(error) = remove(&made) {
                errln!("interrupted, but not everything was removed: {error}");
            }
        }
        std::process::exit(Exit::Other as i32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_temporary_folder_is_removed_even_after_an_error() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let folder = dir.path().join("made");
        let outcome: Result<(), BenchError> = with(Temporary::Folder(folder.clone()), || {
            std::fs::create_dir(&folder).map_err(BenchError::io("made"))?;
            Err(BenchError::Other("expected".to_owned()))
        });
        assert!(outcome.is_err_and(|error| error.to_string().contains("expected")));
        assert!(!folder.exists());
    }
}
