//! The damage that a broker knows of in its logs: what reads have just found, what could not be mended, and the flaws of compaction.

use log::{Damage, LogError, StateFile};
use parking_lot::Mutex;
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::common::v1::LogNotice;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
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

/// What that file holds: the places, and the logs that have further ones.
type Stored = (Vec<Place>, Vec<TopicPartition>);

/// How far the search for a patch has got.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Search {
    /// It is under way, or waits for its turn.
    Open,
    Failed,
    /// It had failed before the last [`KnownDamage::end_pauses`].
    Pausing,
}

#[derive(Debug, Default)]
pub struct KnownDamage {
    /// At most one for each partition. A reader that tries again reports the next.
    found: Mutex<VecDeque<Finding>>,
    /// The partitions that are in `found`, or were taken from it and are not done.
    reported: Mutex<BTreeMap<TopicPartition, Search>>,
    has_found: Notify,
    unmended: Mutex<VecDeque<Finding>>,
    /// The logs with damage for which `unmended` had no room, and how often that happened.
    unlisted: Mutex<BTreeMap<TopicPartition, u64>>,
    saved: Mutex<Stored>,
    /// By shard.
    compaction: Mutex<BTreeMap<usize, Vec<Notice>>>,
}

/// Whether two findings are about the same bytes.
pub fn is_same_place(one: &Damage, other: &Damage) -> bool {
    (&one.file, one.position) == (&other.file, other.position)
}

impl KnownDamage {
    pub(crate) fn report(&self, at: TopicPartition, damage: &Damage) {
        if let Entry::Vacant(entry) = self.reported.lock().entry(at) {
            entry.insert(Search::Open);
            self.found.lock().push_back((at, damage.clone()));
            self.has_found.notify_one();
        }
    }

    /// Reports damage only in a log that has none listed, or two damaged replicas would ask each other without end.
    pub(crate) fn report_if_new(&self, at: TopicPartition, damage: &Damage) {
        let is_listed = self.unmended.lock().iter().any(|(known, _)| *known == at);
        if !is_listed && !self.unlisted.lock().contains_key(&at) {
            self.report(at, damage);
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

    /// Whether the search for a patch that a read has asked for is under way, or waits for its turn.
    pub(crate) fn is_seeking(&self, at: TopicPartition) -> bool {
        self.reported.lock().get(&at) == Some(&Search::Open)
    }

    /// That search has failed. Reads start no other until the second [`Self::end_pauses`] from now.
    pub fn note_fruitless(&self, at: TopicPartition) {
        self.reported.lock().insert(at, Search::Failed);
    }

    /// Lets reads ask again for the searches that had failed before the last call. A replica gives way only during such a pause, so that
    /// must not be cut short.
    pub fn end_pauses(&self) {
        let mut reported = self.reported.lock();
        reported.retain(|_, search| *search != Search::Pausing);
        reported.values_mut().filter(|search| **search == Search::Failed).for_each(|search| *search = Search::Pausing);
    }

    /// Call this or [`Self::note_fruitless`] after [`Self::next_found`], or the partition reports nothing more.
    pub fn done_with(&self, at: TopicPartition) {
        self.reported.lock().remove(&at);
    }

    /// Returns whether that is news.
    pub fn note_unmended(&self, at: TopicPartition, damage: &Damage) -> bool {
        let mut unmended = self.unmended.lock();
        let is_new = !unmended.iter().any(|(_, known)| is_same_place(known, damage));
        if is_new && unmended.len() >= UNMENDED_MAX {
            *self.unlisted.lock().entry(at).or_default() += 1;
            return false;
        }
        unmended.extend(is_new.then(|| (at, damage.clone())));
        is_new
    }

    /// The logs with damaged places that are not listed, each with a count for [`Self::note_searched`].
    pub fn unlisted(&self) -> BTreeMap<TopicPartition, u64> {
        self.unlisted.lock().clone()
    }

    pub fn has_room(&self) -> bool {
        self.unmended.lock().len() < UNMENDED_MAX
    }

    /// The whole log was read. All its damage is listed now, unless its count has risen meanwhile.
    pub fn note_searched(&self, at: TopicPartition, count: u64) {
        let mut unlisted = self.unlisted.lock();
        if unlisted.get(&at) == Some(&count) {
            unlisted.remove(&at);
        }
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
        let (places, logs): Stored = postcard::from_bytes(&bytes)
            .map_err(|error| Damage::new(file.path(), 0, format!("it does not decode: {error:?}")))?;
        for (at, path, position) in &places {
            self.note_unmended(*at, &Damage::new(Path::new(path), *position, "it was found before a restart"));
        }
        self.unlisted.lock().extend(logs.iter().map(|at| (*at, 0)));
        *self.saved.lock() = (places, logs);
        Ok(())
    }

    /// Stores the unmended places, if they have changed. Blocks.
    pub fn save(&self, file: &StateFile) -> Result<(), LogError> {
        let mut saved = self.saved.lock();
        let place = |(at, damage): Finding| (at, damage.file.display().to_string(), damage.position);
        let stored: Stored = (self.unmended().into_iter().map(place).collect(), self.unlisted().into_keys().collect());
        if stored != *saved {
            file.store(&postcard::to_vec(&stored).expect("plain values always serialise"))?;
            *saved = stored;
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
        self.summary_where(image, |_| true)
    }

    /// The part of that which consumers run into, since this broker leads the partitions.
    pub fn summary_of_led(&self, image: &MetadataImage, me: BrokerId) -> String {
        self.summary_where(image, |at| image.topics.partition(at).is_some_and(|state| state.leader == Some(me)))
    }

    fn summary_where(&self, image: &MetadataImage, counts: impl Fn(TopicPartition) -> bool) -> String {
        let (places, logs) = (self.unmended.lock(), self.unlisted.lock());
        let unmended: Vec<&Finding> = places.iter().filter(|(at, _)| counts(*at)).collect();
        let unlisted: Vec<TopicPartition> = logs.keys().copied().filter(|at| counts(*at)).collect();
        let name = |at: &TopicPartition| {
            let topic = image.topics.get(at.topic).map_or_else(|| at.topic.to_string(), |topic| topic.name.clone());
            format!("{topic}/{}", at.partition)
        };
        let first = |(at, Damage { position, file, .. }): &Finding| {
            format!("{} from byte {position} of {}", name(at), file.file_name().unwrap_or_default().display())
        };
        let parts = [
            unmended.first().copied().map(first),
            (unmended.len() > 1).then(|| format!("{} more places", unmended.len() - 1)),
            unlisted.first().map(|at| format!("uncounted places in {}", name(at))),
            (unlisted.len() > 1).then(|| format!("in {} more logs", unlisted.len() - 1)),
        ];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", and ")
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
        let golden = [&[1_u8, 16][..], &10_u128.to_be_bytes()[..], &b"\x02\x06/0.log\x63\x00"[..]].concat();
        assert_eq!(file.read().expect("a sound disk"), Some(golden));
        known.note_mended(&damage);
        assert_eq!(restart(known).summary(&image()), "");
    }

    #[test]
    fn reads_do_not_prolong_a_search_that_has_failed() {
        let (known, log) = (KnownDamage::default(), at(10, 2));
        let seeks_after_read = || {
            known.report(log, &Damage::new(Path::new("/0.log"), 99, "a wrong checksum"));
            known.is_seeking(log)
        };
        assert!(!known.is_seeking(log) && seeks_after_read());
        known.note_fruitless(log);
        assert!(!seeks_after_read());
        known.end_pauses();
        assert!(!seeks_after_read(), "the search may have failed only a moment ago");
        known.end_pauses();
        assert!(!known.is_seeking(log) && seeks_after_read());
        known.end_pauses();
        assert!(known.is_seeking(log));
        known.done_with(log);
        assert!(!known.is_seeking(log));
    }

    #[test]
    fn only_damage_at_the_leader_keeps_records_from_being_read() {
        let known = KnownDamage::default();
        known.note_unmended(at(10, 1), &Damage::new(Path::new("/1/0.log"), 7, "a wrong checksum"));
        assert_eq!(known.summary_of_led(&image(), BrokerId(1)), "");
        known.note_unmended(at(10, 2), &Damage::new(Path::new("/2/0.log"), 99, "a wrong checksum"));
        assert_eq!(known.summary_of_led(&image(), BrokerId(1)), "t10/2 from byte 99 of 0.log");
    }

    #[test]
    fn another_replica_starts_a_search_only_in_a_log_without_listed_damage() {
        let (known, damage) = (KnownDamage::default(), Damage::new(Path::new("/0.log"), 99, "a wrong checksum"));
        known.note_unmended(at(10, 0), &damage);
        let searches = [at(10, 0), at(10, 2)].map(|log| {
            known.report_if_new(log, &damage);
            known.is_seeking(log)
        });
        assert_eq!(searches, [false, true]);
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

    #[test]
    fn damage_beyond_the_list_is_reported_until_a_search_has_listed_all_of_it() {
        let file = StateFile::new(Arc::new(MemStorage::new()), "/unmended");
        let place = |position: usize| Damage::new(Path::new("/0.log"), position as u64, "a wrong checksum");
        let (old, new, log) = (KnownDamage::default(), KnownDamage::default(), at(10, 2));
        for position in 0..=UNMENDED_MAX {
            old.note_unmended(log, &place(position));
        }
        let count = old.unlisted()[&log];
        old.note_unmended(log, &place(UNMENDED_MAX));
        old.note_searched(log, count);
        old.unmended.lock().clear();
        old.save(&file).and_then(|()| new.load(&file)).expect("a sound disk");
        assert_eq!(new.summary(&image()), "uncounted places in t10/2");
        new.note_searched(log, new.unlisted()[&log]);
        assert_eq!(new.summary(&image()), "");
    }
}
