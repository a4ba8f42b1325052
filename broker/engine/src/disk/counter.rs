//! A rising counter in the data directory. The controllers hear it in heartbeats, and so recognise an older copy of the disk.
//!
//! Invariant: a value is durable in both files before it is reported, so the real disk does not look old even if one is lost. The counter
//! stands still until the process has been unfenced, so a copy cannot catch up before it is judged.

use log::storage::Storage;
use log::{Damage, LogError, StateFile};
use protocol::ids::BrokerEpoch;
use protocol::metadata::brokers::Broker;
use std::path::Path;
use std::sync::Arc;

/// Each has the counter as eight bytes in little-endian order. Another format would need other names.
const FILE_NAMES: [&str; 2] = ["disk-counter", "disk-counter-copy"];

/// The value of a disk without an intact file, which is thus older than any that has counted. 0 stands for a release without the counter.
const FIRST: u64 = 1;

/// The counter, as one process knows it.
#[derive(Debug)]
pub struct DiskCounter {
    files: [StateFile; 2],
    value: u64,
}

impl DiskCounter {
    /// Reads the counter of this data directory. Fails if no file can be read now, but one may be intact.
    pub fn load(storage: Arc<dyn Storage>, dir: &Path) -> Result<Self, LogError> {
        let files = FILE_NAMES.map(|name| StateFile::new(Arc::clone(&storage), dir.join(name)));
        let (mut values, mut failure) = (Vec::new(), None);
        for file in &files {
            let found = read(file).or_else(|_| read(file));
            match found.inspect_err(|error| tracing::error!(%error, "a copy of the disk's counter cannot be read")) {
                Ok(value) => values.extend(value),
                Err(LogError::Damaged(_)) => {}
                Err(error) => failure = Some((file, error)),
            }
        }
        // They differ after an interrupted step, whose value was never reported.
        let value = values.into_iter().min();
        match (value, failure) {
            (None, Some((_, error))) => return Err(error),
            // It may be a step behind, and readable at the next start.
            (Some(value), Some((unread, _))) => unread.store(&u64::to_le_bytes(value))?,
            (_, None) => {}
        }
        Ok(Self { files, value: value.unwrap_or(FIRST) })
    }

    /// The durable value.
    pub fn value(&self) -> u64 {
        self.value
    }

    /// Raises the counter, if the broker has been unfenced under this process's registration.
    pub fn step(&mut self, broker: Option<&Broker>, registered: Option<BrokerEpoch>) -> Result<(), LogError> {
        if registered.is_some() && broker.is_some_and(|broker| broker.last_unfenced_epoch == registered) {
            self.files.iter().try_for_each(|file| file.store(&(self.value + 1).to_le_bytes()))?;
            self.value += 1;
        }
        Ok(())
    }
}

fn read(file: &StateFile) -> Result<Option<u64>, LogError> {
    let Some(bytes) = file.load()? else { return Ok(None) };
    let bytes: [u8; 8] = bytes.try_into().map_err(|_| Damage::new(file.path(), 0, "record is no counter"))?;
    Ok(Some(u64::from_le_bytes(bytes)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::memory::{Call, Fault, MemStorage};
    use protocol::ids::BrokerId;

    #[test]
    fn a_failed_read_does_not_make_a_disk_look_old() {
        let disk = MemStorage::new();
        disk.set_hook(Some(Box::new(|_: &Call<'_>| Some(Fault::Fail(std::io::Error::other("the disk is ill"))))));
        assert!(DiskCounter::load(Arc::new(disk), Path::new("/")).is_err());
    }

    #[test]
    fn one_lost_file_costs_nothing_and_a_disk_that_has_lost_both_looks_as_old_as_any() {
        let (image, root) = (crate::testing::brokers(), Path::new("/"));
        for (lost, expected) in [(&FILE_NAMES[..1], 3), (&FILE_NAMES[1..], 3), (&FILE_NAMES[..], FIRST)] {
            for is_missing in [false, true] {
                let disk = MemStorage::new();
                let load = || DiskCounter::load(Arc::new(disk.clone()), root).expect("a sound disk");
                for _ in 0..2 {
                    load().step(image.brokers.get(BrokerId(1)), Some(BrokerEpoch(1))).expect("a sound disk");
                }
                disk.crash(&mut || false);
                for path in lost.iter().map(|name| root.join(name)) {
                    let harmed = if is_missing { disk.remove(&path) } else { disk.damage(&path, vec![0; 28]) };
                    harmed.expect("it exists");
                }
                assert_eq!(load().value(), expected, "{lost:?}");
            }
        }
    }
}
