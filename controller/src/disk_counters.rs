//! Remembers how far the counter on each broker's disk has risen, to recognise a snapshot of that disk (docs/design.md, "Restarts").
//!
//! Every controller hears all heartbeats, and keeps a file of its own, so this writes nothing to the Raft log. Each vote brings the
//! voter's counters, so a new leader knows what a majority knows. Forgetting a value never accuses a real disk; it only leaves a
//! snapshot to the comparison of logs.
//!
//! With each counter goes whether that disk has set-aside records, so that health knows of them while their broker is stopped.

use crate::decide::command::{Heartbeat, Register};
use crate::limits::DISK_COUNTERS_SAVE;
use log::storage::Storage;
use log::{LogError, StateFile};
use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, BrokerId};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::common::v1::SetAside;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

/// Another format would need another name.
const FILE_NAME: &str = "disk-counters";

/// For each broker id, the epoch under which it was last unfenced, the last counter that it has reported in it, and whether
/// it has set-aside records.
type Counters = BTreeMap<u32, (u64, u64, bool)>;

#[derive(Debug)]
pub struct DiskCounters {
    file: StateFile,
    heard: Mutex<Counters>,
    saved: Mutex<Counters>,
}

fn encode(counters: &Counters) -> Vec<u8> {
    postcard::to_vec(counters).expect("plain numbers always serialise")
}

fn read(file: &StateFile) -> Result<Counters, String> {
    let Some(bytes) = file.load().map_err(|error| error.to_string())? else { return Ok(Counters::new()) };
    postcard::from_bytes(&bytes).map_err(|error| format!("it does not decode: {error:?}"))
}

/// A broker sends an empty report until it has been able to count its set-aside records, and no report if it has none.
pub(crate) fn is_counted(report: &SetAside) -> bool {
    *report != SetAside::default()
}

impl DiskCounters {
    pub fn load(storage: Arc<dyn Storage>, dir: &Path) -> Arc<Self> {
        let file = StateFile::new(storage, dir.join(FILE_NAME));
        let saved = read(&file).unwrap_or_else(|error| {
            tracing::error!(%error, "the brokers' disk counters are not known until their next heartbeats");
            Counters::new()
        });
        Arc::new(Self { file, heard: Mutex::new(saved.clone()), saved: Mutex::new(saved) })
    }

    /// Notes the counter in a heartbeat, if its process has been unfenced.
    pub fn on_heartbeat(&self, image: &MetadataImage, heartbeat: &Heartbeat, counter: u64) {
        if image.brokers.get(heartbeat.broker).is_some_and(|known| known.last_unfenced_epoch == Some(heartbeat.epoch)) {
            self.heard(heartbeat.broker, heartbeat.epoch, counter);
        }
    }

    /// Returns whether a registration comes from an old copy of a disk. It then loses its previous epoch, so that no proof is admitted.
    pub fn expose(&self, register: &mut Register, counter: u64) -> bool {
        let broker = register.broker;
        register.previous_epoch.take_if(|epoch| self.is_old(broker, *epoch, counter)).is_some()
    }

    fn heard(&self, broker: BrokerId, epoch: BrokerEpoch, counter: u64) {
        let mut heard = self.heard.lock();
        let known = heard.entry(broker.0).or_default();
        *known = (epoch.0, counter, known.2);
    }

    /// Notes what the current process of a broker reports. Transactions in doubt alone are only a note, and do not count.
    pub(crate) fn on_set_aside(&self, broker: BrokerId, report: Option<&SetAside>) {
        if !report.is_none_or(is_counted) {
            return;
        }
        let has_some =
            report.is_some_and(|it| it.partitions > 0 || it.aborted_transactions > 0 || !it.notices.is_empty());
        self.heard.lock().entry(broker.0).or_default().2 = has_some;
    }

    pub(crate) fn set_aside_on(&self) -> BTreeSet<BrokerId> {
        self.heard.lock().iter().filter(|(_, known)| known.2).map(|(broker, _)| BrokerId(*broker)).collect()
    }

    pub fn encoded(&self) -> Vec<u8> {
        encode(&self.heard.lock())
    }

    /// Takes what another controller has [encoded](Self::encoded). Most answers have nothing, as do all from older releases.
    pub fn merge(&self, encoded: &[u8]) {
        for (broker, theirs) in postcard::from_bytes::<Counters>(encoded).unwrap_or_default() {
            self.heard.lock().entry(broker).and_modify(|ours| *ours = theirs.max(*ours)).or_insert(theirs);
        }
    }

    /// Whether a disk with this counter was copied before the process with this epoch ended. 0 is an unknown counter.
    fn is_old(&self, broker: BrokerId, epoch: BrokerEpoch, counter: u64) -> bool {
        self.heard.lock().get(&broker.0).is_some_and(|(of, last, _)| *of == epoch.0 && (1..*last).contains(&counter))
    }

    pub fn save(&self) -> Result<(), LogError> {
        let heard = self.heard.lock().clone();
        let mut saved = self.saved.lock();
        if heard != *saved {
            self.file.store(&encode(&heard))?;
            *saved = heard;
        }
        Ok(())
    }

    pub(crate) async fn keep_saving(self: Arc<Self>) {
        let mut is_failing = false;
        loop {
            tokio::time::sleep(DISK_COUNTERS_SAVE).await;
            let counters = Arc::clone(&self);
            let Ok(saved) = transport::machine::blocking(move || counters.save()).await else { return };
            if let Some(error) = saved.as_ref().err().filter(|_| !is_failing) {
                tracing::warn!(%error, "the brokers' disk counters cannot be saved");
            }
            is_failing = saved.is_err();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::memory::MemStorage;

    #[test]
    fn a_controller_that_was_away_learns_from_its_voters_and_they_forget_nothing() {
        for stale in [(5, 2), (4, 20)] {
            let [away, voter] = [stale, (5, 9)].map(|(epoch, counter)| {
                let counters = DiskCounters::load(Arc::new(MemStorage::new()), Path::new("/"));
                counters.heard(BrokerId(2), BrokerEpoch(epoch), counter);
                counters
            });
            voter.merge(&away.encoded());
            away.merge(&voter.encoded());
            assert!(away.is_old(BrokerId(2), BrokerEpoch(5), 8));
        }
    }

    #[test]
    fn only_a_lower_counter_of_the_same_process_is_old_also_after_a_power_failure() {
        let (disk, broker) = (MemStorage::new(), BrokerId(2));
        let load = || DiskCounters::load(Arc::new(disk.clone()), Path::new("/"));
        let counters = load();
        counters.heard(broker, BrokerEpoch(5), 9);
        counters.save().expect("a sound disk");
        disk.crash(&mut || false);
        let counters = load();
        assert_eq!(counters.file.load().expect("a sound disk"), Some(vec![1, 2, 5, 9, 0]), "the stored format");
        for (epoch, counter, is_old) in [(5, 8, true), (5, 1, true), (5, 9, false), (5, 0, false), (6, 1, false)] {
            assert_eq!(counters.is_old(broker, BrokerEpoch(epoch), counter), is_old, "{epoch}, {counter}");
        }
    }

    #[test]
    fn set_aside_records_are_known_after_a_restart_and_an_election_until_they_are_dismissed() {
        let (disk, broker) = (MemStorage::new(), BrokerId(2));
        let load = || DiskCounters::load(Arc::new(disk.clone()), Path::new("/"));
        let (voter, away) = (load(), load());
        voter.on_set_aside(broker, Some(&SetAside { partitions: 1, ..Default::default() }));
        voter.on_set_aside(broker, Some(&SetAside::default()));
        voter.heard(broker, BrokerEpoch(5), 9);
        voter.save().expect("a sound disk");
        away.merge(&load().encoded());
        assert_eq!(away.set_aside_on(), BTreeSet::from([broker]));
        away.on_set_aside(broker, None);
        away.heard(broker, BrokerEpoch(5), 10);
        away.merge(&voter.encoded());
        assert!(away.set_aside_on().is_empty());
    }
}
