//! The damage that a broker knows of in its logs: what reads have just found, what could not be mended, and the flaws of compaction.

use log::{Damage, LogError, StateFile};
use parking_lot::Mutex;
use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::common::v1::LogNotice;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::path::Path;
use tokio::sync::Notify;

use crate::limits::UNMENDED_MAX;
use crate::metrics::{REPAIRS, SCRUBBED_BYTES};
use crate::partition::notices::{Notice, summarise};

pub type Finding = (TopicPartition, Damage);

/// The file in the data directory that lists the unmended places. Another format would need another name.
pub const UNMENDED_FILE: &str = "unmended";

/// As that file has it: the partition, the damaged file, and the position in it.
type Place = (TopicPartition, String, u64);

#[derive(Debug, Default)]
pub struct KnownDamage {
    /// At most one for each partition. A reader that tries again reports the next.
    found: Mutex<VecDeque<Finding>>,
    /// The partitions that are in `found`, or were taken from it and are not done.
    reported: Mutex<BTreeSet<TopicPartition>>,
    has_found: Notify,
    unmended: Mutex<VecDeque<Finding>>,
    /// What [`UNMENDED_FILE`] holds.
    saved: Mutex<Vec<Place>>,
    /// By shard.
    compaction: Mutex<BTreeMap<usize, Vec<Notice>>>,
}

/// Whether two findings are about the same bytes.
pub fn is_same_place(one: &Damage, other: &Damage) -> bool {
    (&one.file, one.position) == (&other.file, other.position)
}

impl KnownDamage {
    pub(crate) fn report(&self, at: TopicPartition, damage: &Damage) {
        if self.reported.lock().insert(at) {
            self.found.lock().push_back((at, damage.clone()));
            self.has_found.notify_one();
        }
    }

    /// Waits for damage that a read has found.
    pub async fn next_found(&self) -> Finding {
        loop {
            let next = self.found.lock().pop_front();
            match next {
                Some(finding) => return finding,
                None => self.has_found.notified().await,
            }
        }
    }

    /// Call this after [`Self::next_found`], or the partition reports nothing more.
    pub fn done_with(&self, at: TopicPartition) {
        self.reported.lock().remove(&at);
    }

    /// Returns whether that is news.
    pub fn note_unmended(&self, at: TopicPartition, damage: &Damage) -> bool {
        let mut unmended = self.unmended.lock();
        let is_new = unmended.len() < UNMENDED_MAX && !unmended.iter().any(|(_, known)| is_same_place(known, damage));
        unmended.extend(is_new.then(|| (at, damage.clone())));
        is_new
    }

    /// Counts a segment that cannot be opened as damaged, unless it was deleted or the broker is short of something.
    pub fn note_unreadable(&self, at: TopicPartition, error: &LogError) {
        if let LogError::Read { path, source } = error
            && error.shortage().is_none()
            && source.kind() != ErrorKind::NotFound
        {
            self.note_unmended(at, &Damage::new(&path.with_extension("log"), 0, error.to_string()));
        }
    }

    /// Recalls what earlier processes could not mend. The scrubber may take days to find it again. Blocks.
    pub fn load(&self, file: &StateFile) -> Result<(), LogError> {
        let Some(bytes) = file.read()? else { return Ok(()) };
        let places: Vec<Place> =
            postcard::from_bytes(&bytes).map_err(|error| Damage::new(file.path(), 0, error.to_string()))?;
        for (at, path, position) in &places {
            self.note_unmended(*at, &Damage::new(Path::new(path), *position, "it was found before a restart"));
        }
        *self.saved.lock() = places;
        Ok(())
    }

    /// Stores the unmended places, if they have changed. Blocks.
    pub fn save(&self, file: &StateFile) -> Result<(), LogError> {
        let mut saved = self.saved.lock();
        let place = |(at, damage): Finding| (at, damage.file.display().to_string(), damage.position);
        let places: Vec<Place> = self.unmended().into_iter().map(place).collect();
        if places != *saved {
            file.store(&postcard::to_stdvec(&places).expect("plain values always serialise"))?;
            *saved = places;
        }
        Ok(())
    }

    pub fn note_mended(&self, damage: &Damage) {
        metrics::counter!(REPAIRS).increment(1);
        self.forget(damage);
    }

    pub fn note_scrubbed(&self, bytes: u64) {
        metrics::counter!(SCRUBBED_BYTES).increment(bytes);
    }

    pub fn forget(&self, damage: &Damage) {
        self.unmended.lock().retain(|(_, known)| !is_same_place(known, damage));
    }

    pub fn unmended(&self) -> Vec<Finding> {
        self.unmended.lock().iter().cloned().collect()
    }

    pub(crate) fn set_compaction(&self, shard: usize, notices: Vec<Notice>) {
        self.compaction.lock().insert(shard, notices);
    }

    /// For health.
    pub fn of_compaction(&self, image: &MetadataImage) -> Vec<LogNotice> {
        summarise(self.compaction.lock().values().flatten().cloned(), image)
    }

    /// For health. Empty if everything is mended.
    pub fn summary(&self, image: &MetadataImage) -> String {
        let unmended = self.unmended.lock();
        let Some((at, Damage { position, file, .. })) = unmended.front() else { return String::new() };
        let name = image.topics.get(at.topic).map_or_else(|| at.topic.to_string(), |topic| topic.name.clone());
        let more = if unmended.len() > 1 { format!(", and {} more places", unmended.len() - 1) } else { String::new() };
        format!(
            "{name}/{} from byte {position} of {}{more}",
            at.partition,
            file.file_name().unwrap_or_default().display()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{at, image};
    use log::storage::create_dir_durably;
    use log::storage::memory::MemStorage;
    use std::sync::Arc;

    #[test]
    fn damage_is_reported_after_a_restart_until_it_is_mended() {
        let disk = MemStorage::new();
        create_dir_durably(&disk, Path::new("/data")).expect("room");
        let file = StateFile::new(Arc::new(disk), "/data/unmended");
        let restart = |old: KnownDamage| {
            let new = KnownDamage::default();
            old.save(&file).and_then(|()| new.load(&file)).expect("a sound disk");
            new
        };
        let (known, damage) = (KnownDamage::default(), Damage::new(Path::new("/0.log"), 99, "a wrong checksum"));
        known.note_unmended(at(10, 2), &damage);
        let known = restart(known);
        assert_eq!(known.summary(&image()), "t10/2 from byte 99 of 0.log");
        let golden = [&[1_u8, 16][..], &10_u128.to_be_bytes()[..], &b"\x02\x06/0.log\x63"[..]].concat();
        assert_eq!(file.read().expect("a sound disk"), Some(golden));
        known.note_mended(&damage);
        assert_eq!(restart(known).summary(&image()), "");
    }

    #[test]
    fn a_segment_that_cannot_be_opened_is_reported_unless_it_was_deleted() {
        for (kind, expected) in [(ErrorKind::NotFound, ""), (ErrorKind::PermissionDenied, "t10/2 from byte 0 of 0.log")]
        {
            let known = KnownDamage::default();
            known.note_unreadable(at(10, 2), &LogError::Read { path: "/0.index".into(), source: kind.into() });
            assert_eq!(known.summary(&image()), expected);
        }
    }
}
