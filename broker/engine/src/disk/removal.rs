//! A thread that deletes the data of partitions that were moved away or purged. It also prepares dropped segment files
//! for new segments (`log::spares`). Shards move such directories into the folder `removed/`, which is the queue:
//! whatever is in it gets deleted, by this process or the next. A deletion that fails is tried again.

use log::LogError;
use log::data_dir::DataDir;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::timeout;
use transport::machine::{self, SpawnError, Worker};

use crate::fatal::{Fatal, Halt};
use crate::limits::REMOVAL_RETRY_MS;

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
        let found = data.removed().and_then(|found| {
            if !found.is_empty() {
                data.sync_partition_names()?;
            }
            Ok(found)
        });
        if let Err(error) = &found
            && error.is_fatal()
        {
            return halt.halt(&Fatal::Disk(error.to_string()));
        }
        let deleted = delete(&data, found, &|| !woken.is_closed());
        if let Err(error) = data.spares().prepare()
            && error.shortage().is_none()
        {
            return halt.halt(&Fatal::Disk(error.to_string()));
        }
        let asked_to_end = match deleted {
            Ok(()) => woken.recv().await.is_none(),
            Err(error) => {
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

/// Deletes what it can, and returns the last error.
fn delete(data: &DataDir, found: Result<Vec<PathBuf>, LogError>, go_on: &dyn Fn() -> bool) -> Result<(), LogError> {
    let mut outcome = Ok(());
    for dir in found? {
        outcome = data.delete_removed(&dir, go_on).and(outcome);
    }
    outcome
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
}
