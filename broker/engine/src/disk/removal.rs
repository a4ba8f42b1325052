//! A thread that deletes the data of partitions that were moved away or purged. It also prepares dropped segment files
//! for new segments (`log::spares`). Shards move such directories into the folder `removed/`, which is the queue:
//! whatever is in it gets deleted, by this process or the next. A deletion that fails is tried again.
//!
//! A file system frees and discards blocks in its next commit, for which every sync waits. So the thread syncs after a few small files or
//! one large one, and then leaves the disk alone for as long as that has taken.

use log::LogError;
use log::data_dir::DataDir;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::{Instant, sleep, timeout};
use transport::machine::{self, SpawnError, Worker};

use crate::fatal::{Fatal, Halt};
use crate::limits::{
    DISK_FLOOR_BYTES, REMOVAL_PAUSE_MS_MAX, REMOVAL_RETRY_MS, REMOVAL_SLICE_BYTES, REMOVAL_SLICE_FILES,
};

/// Wakes the remover. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Remover {
    wakes: Sender<()>,
}

impl Remover {
    /// Starts the thread, which first deletes what an earlier process has left. It exits when every clone is dropped,
    /// even if work remains.
    pub fn start(data: Arc<DataDir>, halt: Halt) -> Result<(Self, Worker), SpawnError> {
        // One wake-up is enough however much there is to delete.
        let (wakes, woken) = channel(1);
        let thread = Worker::start("removal", move || Ok::<_, SpawnError>(work(data, woken, halt)))?;
        Ok((Self { wakes }, thread))
    }

    pub(crate) fn wake(&self) {
        self.wakes.try_send(()).ok();
    }
}

async fn work(data: Arc<DataDir>, mut woken: Receiver<()>, halt: Halt) {
    loop {
        machine::pause().await;
        let asked_to_end = match delete_all(&data, &woken).await {
            Err(error) => return halt.halt(&Fatal::Disk(error.to_string())),
            Ok(None) => woken.recv().await.is_none(),
            Ok(Some(error)) => {
                tracing::warn!(%error, "removed data could not be deleted yet");
                let again = timeout(Duration::from_millis(REMOVAL_RETRY_MS), woken.recv()).await;
                again.is_ok_and(|wake| wake.is_none())
            }
        };
        if asked_to_end {
            return;
        }
    }
}

/// Deletes what it can, and returns the last failure that calls for another attempt. After an error the process must stop.
async fn delete_all(data: &DataDir, woken: &Receiver<()>) -> Result<Option<LogError>, LogError> {
    let found = data.removed().and_then(|found| {
        if !found.is_empty() {
            data.sync_partition_names()?;
        }
        Ok(found)
    });
    let (mut left, mut failure) = match found {
        Ok(found) => (found, None),
        Err(error) if error.is_fatal() => return Err(error),
        Err(error) => (Vec::new(), Some(error)),
    };
    let unless_short = |error: LogError| if error.shortage().is_some() { Ok(()) } else { Err(error) };
    loop {
        let began = Instant::now();
        let slice = delete_slice(data, &mut left, &|| !woken.is_closed());
        failure = slice.failure.or(failure);
        data.spares().prepare().or_else(unless_short)?;
        let Some(next) = slice.unfinished.filter(|_| !woken.is_closed()) else { return Ok(failure) };
        data.sync_removed(&next).or_else(unless_short)?;
        // Records may be waiting for the room.
        if data.free_space().is_ok_and(|free| free > 2 * DISK_FLOOR_BYTES) {
            sleep(began.elapsed().min(Duration::from_millis(REMOVAL_PAUSE_MS_MAX))).await;
        }
    }
}

/// The deletions between two syncs.
#[derive(Default)]
struct Slice {
    files: usize,
    bytes: u64,
    /// The directory of the first file that has to wait.
    unfinished: Option<PathBuf>,
    failure: Option<LogError>,
}

impl Slice {
    fn takes(&mut self, data: &DataDir, file: &Path) -> bool {
        // A file that cannot be opened can still be deleted, and may be large.
        self.bytes += data.storage().open(file).and_then(|file| file.len()).unwrap_or(REMOVAL_SLICE_BYTES);
        self.files += 1;
        self.files == 1 || (self.files <= REMOVAL_SLICE_FILES && self.bytes <= REMOVAL_SLICE_BYTES)
    }
}

/// Deletes a few files, and takes the directories that are gone or have failed off the list.
fn delete_slice(data: &DataDir, left: &mut Vec<PathBuf>, go_on: &dyn Fn() -> bool) -> Slice {
    let mut slice = Slice::default();
    while let Some(dir) = left.last() {
        let deleted = data.delete_removed(dir, &mut |file| {
            let is_taken = go_on() && slice.takes(data, file);
            slice.unfinished = file.parent().filter(|_| !is_taken).map(Path::to_owned);
            is_taken
        });
        slice.failure = deleted.err().or(slice.failure);
        if slice.unfinished.is_some() {
            break;
        }
        left.pop();
    }
    slice
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{Fatals, data_dir, recording};
    use log::storage::memory::{Call, Fault, MemStorage, Op};
    use parking_lot::Mutex;
    use std::io;
    use std::sync::mpsc::channel as plain_channel;
    use uuid::Uuid;

    fn remove(data: &DataDir, partition: u32) {
        let dir = data.partition_dir(Uuid::nil(), partition);
        data.storage().create_dir(&dir).expect("room");
        data.storage().create(&dir.join("segment")).expect("room");
        data.remove_partition(Uuid::nil(), partition).expect("a sound disk");
    }

    fn start(data: &Arc<DataDir>) -> (Remover, Worker, Fatals) {
        let (halt, fatals) = recording();
        let (remover, thread) = Remover::start(data.clone(), halt).expect("threads start");
        (remover, thread, fatals)
    }

    /// Returns a function that waits until another directory is deleted, or a call refused.
    fn watch(disk: &MemStorage, refuse: impl Fn(&Call<'_>) -> bool + Send + Sync + 'static) -> impl Fn() {
        let (gone, goes) = plain_channel();
        let gone = Mutex::new(gone);
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let refused = refuse(call);
            if call.op == Op::RemoveDir || refused {
                gone.lock().send(()).ok();
            }
            refused.then(|| Fault::Fail(io::Error::other("the disk is ill")))
        })));
        move || goes.recv().expect("the hook lives")
    }

    #[tokio::test]
    async fn data_left_by_an_earlier_process_are_deleted_too() {
        let disk = MemStorage::new();
        let data = data_dir(&disk);
        remove(&data, 1);
        let gone = watch(&disk, |_| false);
        let (remover, thread, fatals) = start(&data);
        gone();
        remove(&data, 2);
        remover.wake();
        gone();
        drop(remover);
        assert!(thread.join().await, "it ends with its senders");
        assert_eq!((data.removed().expect("lists").len(), fatals.lock().len()), (0, 0));
    }

    #[tokio::test]
    async fn a_deletion_that_fails_stops_neither_the_others_nor_the_process() {
        let disk = MemStorage::new();
        let data = data_dir(&disk);
        (1..=2).for_each(|n| remove(&data, n));
        let ill = |call: &Call<'_>| call.op == Op::Remove && call.path.to_string_lossy().contains("-1.0");
        let happened = watch(&disk, ill);
        let (remover, thread, fatals) = start(&data);
        happened();
        happened();
        disk.set_hook(None);
        remover.wake();
        while !data.removed().expect("lists").is_empty() {
            tokio::task::yield_now().await;
        }
        drop(remover);
        assert!(thread.join().await);
        assert_eq!(*fatals.lock(), []);
    }

    #[tokio::test]
    async fn a_failed_sync_stops_the_process_before_anything_is_deleted() {
        let disk = MemStorage::new();
        let data = data_dir(&disk);
        remove(&data, 1);
        let failed = watch(&disk, |call| call.op == Op::SyncDir);
        let (_remover, thread, fatals) = start(&data);
        failed();
        assert!(thread.join().await);
        assert!(matches!(fatals.lock().as_slice(), [Fatal::Disk(_)]));
        assert_eq!(data.removed().expect("lists").len(), 1);
    }

    #[test]
    fn large_files_are_deleted_one_at_a_time_also_in_a_former_log() {
        let data = data_dir(&MemStorage::new());
        remove(&data, 1);
        let mut left = data.removed().expect("lists");
        let former = left[0].join("former");
        data.storage().create_dir(&former).expect("room");
        for (name, len) in [("a", REMOVAL_SLICE_BYTES + 1), ("b", REMOVAL_SLICE_BYTES), ("c", 1), ("d", 1)] {
            data.storage().create(&former.join(name)).and_then(|file| file.set_len(len)).expect("room");
        }
        for files_left in [3, 2] {
            assert_eq!(delete_slice(&data, &mut left, &|| true).unfinished.as_ref(), Some(&former));
            assert_eq!(data.storage().list(&former).expect("lists").len(), files_left);
        }
        assert_eq!(delete_slice(&data, &mut left, &|| true).unfinished, None);
        assert!(data.removed().expect("lists").is_empty());
    }

    #[tokio::test]
    async fn no_sync_has_to_free_more_than_a_slice_of_files() {
        let (disk, unsynced) = (MemStorage::new(), Mutex::new(0));
        let data = data_dir(&disk);
        (0..40).for_each(|n| remove(&data, n));
        let large = data.removed().expect("lists").remove(20);
        for n in 0..40 {
            data.storage().create(&large.join(n.to_string())).expect("room");
        }
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let mut unsynced = unsynced.lock();
            *unsynced = if call.op == Op::SyncDir { 0 } else { *unsynced + usize::from(call.op == Op::Remove) };
            assert!(*unsynced <= REMOVAL_SLICE_FILES);
            None
        })));
        let (_wakes, woken) = channel(1);
        assert!(matches!(delete_all(&data, &woken).await, Ok(None)));
        assert!(data.removed().expect("lists").is_empty());
    }
}
