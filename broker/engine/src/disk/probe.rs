//! Writes and syncs a small file while the disk has nothing else to sync. Without that, an idle broker could not tell
//! that its disk hangs, and a broker that was relieved of its work could not tell that its disk has recovered.

use log::storage::{Storage, StorageFile, create_dir_durably};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::limits::DISK_PROBED_EVERY;
use crate::vitals::Monitor;
use crate::vitals::progress::Progress;

#[derive(Debug)]
pub struct DiskProbe {
    storage: Arc<dyn Storage>,
    directory: PathBuf,
    monitor: Arc<Monitor>,
    file: Option<Arc<dyn StorageFile>>,
    /// The number of all syncs so far, and for how many checks it has not changed.
    syncs: u64,
    quiet_checks: u64,
    is_failing: bool,
}

impl DiskProbe {
    /// A probe with a file in this directory. `storage` must not draw on the disk's reserve, which is for real data.
    pub fn new(storage: Arc<dyn Storage>, directory: PathBuf, monitor: Arc<Monitor>) -> Self {
        Self { storage, directory, monitor, file: None, syncs: 0, quiet_checks: 0, is_failing: false }
    }

    /// Syncs the file if it is time to. Call this with each check of the free space.
    pub(super) fn check(&mut self, progress: &Progress) {
        let syncs = self.monitor.disk.syncs();
        self.quiet_checks = if syncs == self.syncs { self.quiet_checks + 1 } else { 0 };
        if self.quiet_checks >= DISK_PROBED_EVERY {
            self.quiet_checks = 0;
            // A failure stops nothing, because no record depends on this file. The disk may simply be full.
            let failure = self.sync(progress).err();
            if let Some(error) = failure.as_ref().filter(|_| !self.is_failing) {
                tracing::warn!(%error, directory = %self.directory.display(), "the disk probe cannot sync its file");
            }
            self.is_failing = failure.is_some();
        }
        self.syncs = self.monitor.disk.syncs();
    }

    fn sync(&mut self, progress: &Progress) -> io::Result<()> {
        let file = self.file.take().map_or_else(|| progress.during(|| self.open()), Ok)?;
        progress.sync(|| file.write_at(0, &self.syncs.to_le_bytes()).and_then(|()| file.sync()))?;
        self.file = Some(file);
        Ok(())
    }

    fn open(&self) -> io::Result<Arc<dyn StorageFile>> {
        create_dir_durably(&*self.storage, &self.directory)?;
        let path = self.directory.join("probe");
        match self.storage.open(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => self.storage.create(&path),
            opened => opened,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::memory::{Call, MemStorage, Op};
    use parking_lot::Mutex;

    #[test]
    fn only_an_idle_disk_is_probed_and_the_probe_counts_as_work_while_it_lasts() {
        let (disk, monitor) = (MemStorage::new(), Arc::new(Monitor::default()));
        let (own, flusher) = (monitor.disk.add(), monitor.disk.add());
        let mut probe = DiskProbe::new(Arc::new(disk.clone()), "/cache".into(), monitor.clone());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (watched, record) = (monitor.clone(), seen.clone());
        disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            record.lock().extend((call.op == Op::Sync).then(|| watched.disk.read()[0].idle_until));
            None
        })));
        for _ in 0..10 {
            flusher.sync(|| ());
            probe.check(&own);
        }
        assert!(seen.lock().is_empty());
        (0..2 * DISK_PROBED_EVERY).for_each(|_| probe.check(&own));
        assert_eq!(*seen.lock(), [0, 0]);
        assert_eq!(monitor.disk.read()[0].syncs, 2);
    }
}
