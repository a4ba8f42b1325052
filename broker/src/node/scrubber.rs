//! Finds damage in a broker's logs, and mends it from another replica or the backup.
//!
//! Three loops run side by side: one reads all logs at `scrub.bytes.per.second`, one mends what readers are waiting for, and one tries
//! again what could not be mended. None of them decides what is safe to write: the log takes only the bytes that it had.
//! Others compare moved replicas with their leaders, and forget damage in records that were deleted.

use futures_util::future::join_all;
use log::data_dir::DataDir;
use log::limits::SCRUB_DISK_EVERY_MS;
use log::storage::Storage;
use log::{Damage, Flaw, LogError, Patch, Scrub, Scrubbed, StateFile};
use protocol::ids::{BrokerId, Millis, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use transport::channel::Dialer;
use transport::clock;
use transport::machine::{self, SpawnError, Worker};

use super::peer_repairs;
use crate::limits::{
    REPAIR_FROM_BACKUP_MS, REPAIR_RETRY_MS, REPAIR_RETRY_MS_MAX, SCRUB_BURST_BYTES, SCRUB_PAUSE_MS, SCRUB_RATE_POLL_MS,
    SCRUB_STEP_BYTES_MIN, URGENT_REPAIRS_MAX,
};
use broker_backup::Backups;
use broker_engine::disk::damage::{KnownDamage, UNMENDED_FILE, is_same_place};
use broker_engine::fatal::{Fatal, Halt};
use broker_engine::mailbox::Shards;
use broker_engine::mailbox::repair::RepairOrder;
use broker_engine::metadata::images::Images;
use broker_engine::partition::moved_logs;
use broker_membership::handles::Handles;
use broker_requests::peers::Peers;

struct Scrubber {
    me: BrokerId,
    images: Arc<Images>,
    shards: Shards,
    known: Arc<KnownDamage>,
    storage: Arc<dyn Storage>,
    unmended: StateFile,
    peers: Peers,
    backups: Backups,
    halt: Halt,
}

/// The thread ends with `handles.stop`. It waits for the disk itself, so that nobody else has to.
pub(super) fn start(
    handles: &Handles,
    data: Arc<DataDir>,
    dialer: Dialer,
    backups: Backups,
    halt: Halt,
) -> Result<Worker, SpawnError> {
    let me = BrokerId(data.identity().node_id);
    let (images, shards, known) = (handles.images.clone(), handles.shards.clone(), handles.damage.clone());
    let unmended = StateFile::new(data.storage().clone(), data.root().join(UNMENDED_FILE));
    if let Err(error) = known.load(&unmended) {
        tracing::error!(%error, "the list of damaged places is unreadable, so they have to be found again");
    }
    let (peers, storage) = (Peers::new(images.clone(), dialer), data.storage().clone());
    let scrubber = Scrubber { me, images, shards, known, storage, unmended, peers, backups, halt };
    let stop = handles.stop.clone();
    let running = async move {
        let urgent = join_all((0..URGENT_REPAIRS_MAX).map(|_| scrubber.serve_readers()));
        stop.run_until_cancelled(async {
            tokio::join!(
                urgent,
                scrubber.pace_readers(),
                scrubber.retry(),
                scrubber.forget_deleted(),
                scrubber.scrub_all(),
                scrubber.search_unlisted(),
                scrubber.keep_saving(),
                scrubber.watch_moved(&data)
            )
        })
        .await;
        scrubber.save();
    };
    Worker::start_with_sockets("scrubber", move || Ok::<_, SpawnError>(running))
}

impl Scrubber {
    async fn scrub_all(&self) {
        let (mut seed, mut schedule) = (None, DiskSchedule::default());
        loop {
            sleep(Duration::from_millis(SCRUB_PAUSE_MS)).await;
            let mut partitions = Vec::new();
            for shard in self.shards.iter() {
                partitions.extend(shard.repair(RepairOrder::List).await.unwrap_or_default());
            }
            // A broker that never runs for a whole pass still gets to all its logs in time.
            let first = *seed.get_or_insert_with(machine::random) % partitions.len().max(1) as u64;
            partitions.rotate_left(first as usize);
            let reads_disk = schedule.begin_pass(clock::now());
            let mut credit = 0;
            for some in partitions.chunks((SCRUB_BURST_BYTES / SCRUB_STEP_BYTES_MIN) as usize) {
                self.scrub_logs(some, reads_disk, &mut credit).await;
            }
        }
    }

    /// Looks again for the places that did not fit into the list, once that has room.
    async fn search_unlisted(&self) {
        let mut credit = 0;
        loop {
            sleep(Duration::from_millis(SCRUB_PAUSE_MS)).await;
            for (at, count) in self.known.unlisted() {
                if self.known.has_room() && self.scrub_log(at, None, true, &mut credit).await {
                    self.known.note_searched(at, count);
                }
            }
        }
    }

    /// Asks for small logs together, because waking a shard for each would cost more than reading it.
    async fn scrub_logs(&self, logs: &[TopicPartition], reads_disk: bool, credit: &mut u64) {
        let small = |at| async move { self.first_scrub(at).await.filter(|it| it.bytes_left() <= SCRUB_STEP_BYTES_MIN) };
        let firsts = join_all(logs.iter().copied().map(small)).await;
        // They may wait for one pause, but not for a large log.
        let fresh_until = clock::now() + 2 * SCRUB_RATE_POLL_MS;
        for (at, first) in logs.iter().zip(firsts) {
            self.scrub_log(*at, first.filter(|_| clock::now() < fresh_until), reads_disk, credit).await;
        }
    }

    async fn first_scrub(&self, at: TopicPartition) -> Option<Scrub> {
        self.shards.of(at).repair(|reply| RepairOrder::Scrub(at, 0, reply)).await.flatten()
    }

    /// Returns whether it has checked the whole log, or the log is gone.
    async fn scrub_log(
        &self,
        at: TopicPartition,
        mut first: Option<Scrub>,
        reads_disk: bool,
        credit: &mut u64,
    ) -> bool {
        // A log that grows faster than it is read must not keep the others from their turn.
        let (mut from, mut end, mut is_whole) = (0, u64::MAX, true);
        while from < end {
            let order = move |reply| RepairOrder::Scrub(at, from, reply);
            let answer = if first.is_some() { Some(first.take()) } else { self.shards.of(at).repair(order).await };
            let Some(next) = answer else { return false };
            let Some(mut scrub) = next else { break };
            if !reads_disk {
                scrub.read_through_cache();
            }
            (from, end) = (scrub.end_offset(), end.min(scrub.log_end()));
            while !scrub.is_done() {
                self.pay_for(SCRUB_STEP_BYTES_MIN, credit).await;
                let Ok(Scrubbed { bytes, flaw }) = self.step(at, &mut scrub) else {
                    is_whole = false;
                    break;
                };
                if let Some(flaw) = flaw
                    && self.mend(at, &flaw).await == Outcome::Outdated
                {
                    is_whole = false;
                    let order = |reply| RepairOrder::ScrubAround(at, flaw.damage.clone(), reply);
                    if let Some(fresh) = self.shards.of(at).repair(order).await {
                        scrub.resume(&flaw, fresh);
                    }
                    // A segment that is missing counts with its whole size, which nobody has read.
                    continue;
                }
                self.pay_for(bytes.saturating_sub(SCRUB_STEP_BYTES_MIN), credit).await;
            }
        }
        is_whole
    }

    /// Waits for as long as these bytes take at the broker's rate. `credit` is what has been waited for in advance.
    async fn pay_for(&self, bytes: u64, credit: &mut u64) {
        while *credit < bytes {
            let rate = self.images.load().scrub_rate(self.me);
            let part = SCRUB_BURST_BYTES.min(rate * SCRUB_RATE_POLL_MS / 1_000);
            let micros = (part * 1_000_000).checked_div(rate).unwrap_or(SCRUB_RATE_POLL_MS * 1_000);
            sleep(Duration::from_micros(micros)).await;
            *credit += part;
        }
        *credit -= bytes;
    }

    fn step(&self, at: TopicPartition, scrub: &mut Scrub) -> Result<Scrubbed, LogError> {
        let step = scrub.step().inspect(|scrubbed| self.known.note_scrubbed(scrubbed.bytes));
        step.inspect_err(|error| {
            if error.is_fatal() {
                self.halt.halt(&Fatal::Disk(error.to_string()));
                return;
            }
            tracing::warn!(partition = %at, %error, "a segment cannot be checked now");
            self.known.note_unreadable(at, error);
        })
    }

    /// A failure does not stop the broker: no record depends on this file, and it may have the only copy of some.
    fn save(&self) {
        if let Err(error) = self.known.save(&self.unmended) {
            tracing::warn!(%error, "the damaged places cannot be stored now");
        }
    }

    async fn keep_saving(&self) {
        loop {
            sleep(Duration::from_millis(REPAIR_RETRY_MS)).await;
            self.save();
        }
    }

    async fn watch_moved(&self, data: &DataDir) {
        loop {
            sleep(Duration::from_millis(REPAIR_RETRY_MS)).await;
            if let Err(error) = self.compare_moved(data).await {
                tracing::warn!(%error, "the moved replicas among the strays cannot be compared now");
            }
        }
    }

    async fn compare_moved(&self, data: &DataDir) -> Result<(), LogError> {
        let mut outcome = Ok(());
        for moved in moved_logs::list(data)? {
            let image = self.images.load();
            let topic = image.topics.get(moved.at.topic).filter(|topic| topic.is_live());
            if let Some(state) = topic.and_then(|topic| topic.partition(moved.at.partition))
                && let Some(leader) = state.leader
                && let Some(history) = peer_repairs::history(&self.peers, leader, moved.at, state.leader_epoch).await
            {
                outcome = moved.compare(data, &image, &history).and(outcome);
            }
        }
        outcome
    }

    async fn serve_readers(&self) {
        loop {
            let (at, damage) = self.known.next_found().await;
            if self.look_at(at, &damage).await {
                self.known.note_fruitless(at);
            } else {
                self.known.done_with(at);
            }
        }
    }

    /// The pause after a failed search must not hold up the next partition, whose replica waits for its search before it gives way.
    async fn pace_readers(&self) {
        loop {
            sleep(Duration::from_millis(REPAIR_RETRY_MS)).await;
            self.known.end_pauses();
        }
    }

    async fn retry(&self) {
        let (mut applied, mut pause_ms) = (self.images.subscribe(), 0);
        loop {
            sleep(Duration::from_millis(REPAIR_RETRY_MS)).await;
            // New metadata may mean that a replica is back.
            timeout(Duration::from_millis(pause_ms), applied.changed()).await.ok();
            let unmended = self.known.unmended();
            pause_ms = if unmended.is_empty() { 0 } else { longer_pause(pause_ms) };
            for (at, damage) in unmended {
                if self.look_at(at, &damage).await {
                    sleep(Duration::from_millis(REPAIR_RETRY_MS)).await;
                }
            }
        }
    }

    /// Health must not wait for the next attempt to mend, which can be minutes away. This asks no other broker, so it needs no backoff.
    async fn forget_deleted(&self) {
        let mut starts = BTreeMap::new();
        loop {
            sleep(Duration::from_millis(REPAIR_RETRY_MS)).await;
            let earlier = std::mem::take(&mut starts);
            for (at, damage) in self.known.unmended() {
                let order = |reply| RepairOrder::ScrubAround(at, damage.clone(), reply);
                let Some(around) = self.shards.of(at).repair(order).await else { continue };
                if let Some(start) = around.as_ref().and_then(Scrub::start_within) {
                    starts.insert(at, start);
                }
                if is_deleted(around, earlier.get(&at).copied(), |scrub| self.step(at, scrub)) {
                    self.known.forget(&damage);
                }
            }
        }
    }

    /// Mends the log from this place on, until a step finds nothing. Returns whether damage may be left there.
    async fn look_at(&self, at: TopicPartition, damage: &Damage) -> bool {
        let order = |reply| RepairOrder::ScrubAround(at, damage.clone(), reply);
        let Some(mut scrub) = self.shards.of(at).repair(order).await else { return true };
        while let Some(scrub) = scrub.as_mut().filter(|scrub| !scrub.is_done()) {
            let Ok(Scrubbed { flaw, .. }) = self.step(at, scrub) else { return true };
            let Some(flaw) = flaw else { break };
            let outcome = self.mend(at, &flaw).await;
            if outcome == Outcome::Unmended && !is_same_place(&flaw.damage, damage) {
                self.known.forget(damage);
            }
            if outcome != Outcome::Mended {
                return true;
            }
        }
        self.known.forget(damage);
        false
    }

    async fn mend(&self, at: TopicPartition, flaw: &Flaw) -> Outcome {
        let (shard, damage) = (self.shards.of(at), &flaw.damage);
        if shard.repair(|reply| RepairOrder::Has(at, flaw.clone(), reply)).await != Some(true) {
            return Outcome::Outdated;
        }
        // The search can take minutes, in which health must not say that all is well.
        let is_news = self.known.note_unmended(at, damage);
        let found = self.find_patch(at, flaw).await;
        // Another loop may have taken the place off the list meanwhile, and a search that has failed is no reason to put it back.
        if found.is_ok() {
            // Once the page cache has the patch, only this list tells the next process that the disk may lack it.
            self.known.note_unmended(at, damage);
        }
        self.save();
        let written = match found {
            Ok((patch, from)) => self.write_patch(at, patch).await.map(|()| from),
            Err(why) => Err(why),
        };
        match written {
            Ok(from) => {
                tracing::warn!(partition = %at, %damage, from, "damage was found and mended; check the disk");
                self.known.note_mended(damage);
                self.save();
                Outcome::Mended
            }
            Err(why) => {
                if is_news {
                    tracing::error!(partition = %at, %damage, why, "damage was found, and cannot be mended now");
                }
                Outcome::Unmended
            }
        }
    }

    async fn write_patch(&self, at: TopicPartition, patch: Patch) -> Result<(), String> {
        let written = self.shards.of(at).repair(|reply| RepairOrder::Mend(at, patch, reply)).await;
        let written = written.transpose().map_err(|error| error.to_string())?.flatten();
        let written = written.ok_or("the log is changing")?;
        let endangers_appends = written.endangers_appends();
        let synced = written.sync().map_err(|error| error.to_string());
        if let Err(error) = &synced
            && endangers_appends
        {
            self.halt.halt(&Fatal::Disk(error.clone()));
        }
        synced
    }

    /// Also returns where the patch is from.
    async fn find_patch(&self, at: TopicPartition, flaw: &Flaw) -> Result<(Patch, String), String> {
        let Some(needs) = flaw.needs() else {
            let patch = flaw.patch(Vec::new()).ok_or("the segment or its index is gone")?;
            return Ok((patch, "memory".to_owned()));
        };
        let remains = flaw.remains(&*self.storage).unwrap_or_else(|error| {
            tracing::warn!(partition = %at, %error, "all batches of a damaged place have to come from elsewhere");
            Vec::new()
        });
        // If only the disk is damaged, the page cache has a sound copy, and it may be the last one.
        if let Some(patch) = flaw.patch_from_remains(&remains) {
            return Ok((patch, "the page cache".to_owned()));
        }
        let mut copies = Copies::new(flaw, remains);
        let image = self.images.load();
        let hosts: Vec<BrokerId> = image.topics.partition(at).into_iter().flat_map(|state| state.hosts()).collect();
        for broker in hosts.into_iter().filter(|broker| *broker != self.me) {
            let batches = peer_repairs::read(&self.peers, broker, at, needs.clone()).await;
            if let Some(found) = copies.add(batches, format!("broker {broker}")) {
                return Ok(found);
            }
        }
        let reading = timeout(Duration::from_millis(REPAIR_FROM_BACKUP_MS), self.backups.stored_batches(at, needs));
        let why = match reading.await.map(|read| read.map(|batches| copies.add(batches, "the backup".to_owned()))) {
            Ok(Ok(Some(found))) => return Ok(found),
            Ok(Ok(None)) => "the backup does not have them either".to_owned(),
            Ok(Err(error)) => error.message,
            Err(_) => "the backup's store takes too long".to_owned(),
        };
        Err(format!("no other replica has sent the same batches, and {why}"))
    }
}

/// Says which passes read past the page cache.
#[derive(Debug, Default)]
struct DiskSchedule {
    due: Millis,
}

impl DiskSchedule {
    /// Returns whether this pass does.
    fn begin_pass(&mut self, now: Millis) -> bool {
        let is_due = now >= self.due;
        if is_due {
            self.due = now + SCRUB_DISK_EVERY_MS;
        }
        is_due
    }
}

/// The pause that follows this one while damage stays unmended.
fn longer_pause(pause_ms: Millis) -> Millis {
    (2 * pause_ms).clamp(REPAIR_RETRY_MS, REPAIR_RETRY_MS_MAX)
}

/// What a search for a patch has collected. Each copy may be damaged itself.
struct Copies<'a> {
    flaw: &'a Flaw,
    remains: Vec<u8>,
    batches: Vec<Vec<u8>>,
    sources: Vec<String>,
}

impl<'a> Copies<'a> {
    fn new(flaw: &'a Flaw, remains: Vec<u8>) -> Self {
        Self { flaw, remains, batches: Vec::new(), sources: Vec::new() }
    }

    /// Returns the patch and where it is from, once the copies are enough.
    fn add(&mut self, batches: Vec<u8>, source: String) -> Option<(Patch, String)> {
        if batches.is_empty() {
            return None;
        }
        self.batches.push(batches);
        self.sources.push(source);
        Some((self.flaw.join(&self.remains, &self.batches)?, self.sources.join(" and ")))
    }
}

/// Whether a damaged place is no longer part of its log. `around` is the scrub that begins there. It takes a `step` only if the log starts
/// within its segment, and elsewhere than at the last look.
fn is_deleted(
    around: Option<Scrub>,
    last_start: Option<u64>,
    step: impl FnOnce(&mut Scrub) -> Result<Scrubbed, LogError>,
) -> bool {
    let Some(mut scrub) = around else { return true };
    let has_moved = scrub.start_within().is_some_and(|start| Some(start) != last_start);
    has_moved && step(&mut scrub).is_ok_and(|scrubbed| scrubbed.flaw.is_none())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Mended,
    Unmended,
    /// The log has changed since it was read, so there may be no damage.
    Outdated,
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::limits::SEGMENT_HEADER_BYTES;
    use log::storage::create_dir_durably;
    use log::storage::memory::MemStorage;
    use log::{Log, LogConfig};
    use protocol::batch::{self, BatchBuilder, Compression};
    use std::path::Path;

    const DIR: &str = "/data/00000000-0000-0000-0000-000000000001-0";

    fn batch_at(offset: u64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(0, None, Some(&[7; 100]), &[]).expect("a small record");
        let mut bytes = builder.build().expect("a small batch");
        batch::stamp(&mut bytes, offset, 1);
        bytes
    }

    /// A log of 400 batches in several segments, with about a dozen in each stretch of its index, and its first flaw.
    fn damaged_at(offsets: &[u64]) -> (MemStorage, Log, Flaw) {
        let disk = MemStorage::new();
        create_dir_durably(&disk, Path::new("/data")).expect("room");
        let config = LogConfig { segment_bytes: 40_000, index_interval_bytes: 2_000, ..LogConfig::default() };
        let (mut log, _) = Log::open(Arc::new(disk.clone()), Path::new(DIR), config).expect("a sound disk");
        (0..400).for_each(|offset| log.append(offset, &batch_at(offset)).expect("room"));
        log.sync().expect("a sound disk");
        let file = disk.open(&Path::new(DIR).join("00000000000000000000.log")).expect("the first segment");
        for offset in offsets {
            let in_value = SEGMENT_HEADER_BYTES + (offset + 1) * batch_at(0).len() as u64 - 10;
            file.write_at(in_value, b"#").and_then(|()| file.sync()).expect("a sound disk");
        }
        let flaw = log.scrub(0).expect("it has records").step().expect("a sound disk").flaw.expect("it is damaged");
        (disk, log, flaw)
    }

    #[test]
    fn copies_that_each_lack_a_damaged_batch_make_a_patch_together() {
        let (disk, mut log, flaw) = damaged_at(&[1, 4]);
        let (offsets, _) = flaw.needs().expect("batches are damaged");
        let without =
            |lost: u64| offsets.clone().filter(|offset| *offset != lost).flat_map(batch_at).collect::<Vec<u8>>();
        let mut copies = Copies::new(&flaw, flaw.remains(&disk).expect("a sound disk"));
        assert!(copies.add(without(1), "broker 2".to_owned()).is_none());
        assert!(copies.add(Vec::new(), "broker 3".to_owned()).is_none());
        let (patch, from) = copies.add(without(4), "the backup".to_owned()).expect("each batch is somewhere");
        assert_eq!(from, "broker 2 and the backup");
        log.mend(patch).expect("room").expect("the log is unchanged").sync().expect("a sound disk");
        assert!(log.scrub(0).expect("it has records").step().expect("a sound disk").flaw.is_none());
    }

    #[test]
    fn the_first_pass_reads_the_disk_and_then_one_in_each_hour() {
        let (mut schedule, hour) = (DiskSchedule::default(), SCRUB_DISK_EVERY_MS);
        let passes = [30, 60, hour + 29, hour + 30, hour + 31, 5 * hour, 5 * hour + 1];
        assert_eq!(passes.map(|now| schedule.begin_pass(now)), [true, false, false, true, false, true, false]);
    }

    #[test]
    fn the_pause_between_searches_doubles_up_to_its_limit() {
        let (shortest, longest) = (REPAIR_RETRY_MS, REPAIR_RETRY_MS_MAX);
        assert_eq!([0, shortest, longest - 1, longest].map(longer_pause), [shortest, 2 * shortest, longest, longest]);
    }

    #[test]
    fn damage_is_forgotten_once_the_log_starts_behind_it() {
        let (_disk, mut log, flaw) = damaged_at(&[4]);
        for (start, expected) in [(0, false), (2, false), (100, true), (399, true)] {
            log.drop_head(start).expect("a sound disk");
            assert_eq!(is_deleted(log.scrub_around(&flaw.damage), None, Scrub::step), expected, "from {start}");
        }
        assert!(log.scrub_around(&flaw.damage).is_none(), "its segment is gone");
    }

    #[test]
    fn a_look_for_deleted_damage_reads_nothing_while_the_log_start_stays() {
        let (_disk, mut log, flaw) = damaged_at(&[4]);
        for (start, last_start) in [(0, None), (2, Some(2))] {
            log.drop_head(start).expect("a sound disk");
            assert!(!is_deleted(log.scrub_around(&flaw.damage), last_start, |_| panic!("it reads from {start}")));
        }
    }
}
