//! Whether the disk has room for records. Produce, replication and the watcher of free space share this answer.
//!
//! Each [`Need`] has a floor of free space. Groups and transactions have the lowest, so consumers keep working when
//! producers cannot.
//!
//! Invariant: between two checks of the free space, no more bytes are taken than the last check found above the floor,
//! and none are taken for ordinary records while the reserve is used up. So there is always room for registry entries,
//! log states and end marks.

use log::data_dir::DataDir;
use log::resource_usage::ResourceUsage;
use log::storage::reserve::Reserve;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use transport::machine::{self, SpawnError, Worker};

use super::probe::DiskProbe;
use crate::limits::{
    COMPACTION_LEAVES_BYTES, DESCRIPTORS_COUNTED_EVERY, DISK_CHECK_MS, DISK_COORDINATION_FLOOR_BYTES, DISK_FLOOR_BYTES,
    DISK_REPLICATION_FLOOR_BYTES,
};
use crate::metrics;
use crate::partition::io::Need;
use crate::vitals::progress::Progress;

#[derive(Debug)]
pub struct DiskRoom {
    reserve: Arc<Reserve>,
    /// Whether produced records are refused; the next two say the same for the other needs.
    full: AtomicBool,
    refuses_replicated: AtomicBool,
    refuses_coordination: AtomicBool,
    short: AtomicBool,
    /// The free bytes of the last check, less what was taken since.
    left: AtomicU64,
    /// Free bytes and size of the file system; 0 before the first check.
    space: Mutex<(u64, u64)>,
    /// Whether the free space was ever checked; locked during a check.
    checked: Mutex<bool>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct SpaceCheck {
    /// Records are refused from now on.
    full: bool,
    /// `full` has changed since the previous check.
    changed: bool,
    /// The free bytes at which `full` changes again.
    floor: u64,
}

impl DiskRoom {
    /// Has no room until the free space was checked.
    pub fn new(reserve: Arc<Reserve>) -> Arc<Self> {
        let (full, refuses_replicated, refuses_coordination, short, left, space, checked) = Default::default();
        Arc::new(Self { reserve, full, refuses_replicated, refuses_coordination, short, left, space, checked })
    }

    /// Whether produced records are taken.
    pub fn has_room(&self) -> bool {
        self.has_room_for(Need::Produced)
    }

    pub(crate) fn has_room_for(&self, need: Need) -> bool {
        !self.floor_of(need).1.load(Ordering::SeqCst) && (need == Need::Coordination || self.reserve.is_held())
    }

    /// The free bytes that must be left, and whether the need is refused.
    fn floor_of(&self, need: Need) -> (u64, &AtomicBool) {
        match need {
            Need::Produced => (DISK_FLOOR_BYTES, &self.full),
            Need::Replicated => (DISK_REPLICATION_FLOOR_BYTES, &self.refuses_replicated),
            Need::Coordination => (DISK_COORDINATION_FLOOR_BYTES, &self.refuses_coordination),
        }
    }

    /// Whether the data of deleted topics should be discarded to make room. Becomes true before records are refused,
    /// and stays true until they are accepted again.
    pub fn is_short(&self) -> bool {
        self.short.load(Ordering::SeqCst)
    }

    /// The free bytes that a compaction must leave. A compaction frees space at its end, but needs some first. It must
    /// not make a healthy disk short of room. On a disk that is already short, it may continue as long as records are
    /// still accepted, and on a full disk it may be the only way to free space.
    pub(crate) fn not_for_compaction(&self) -> u64 {
        match (self.has_room(), self.is_short()) {
            (false, _) => COMPACTION_LEAVES_BYTES,
            (true, true) => DISK_FLOOR_BYTES + DISK_FLOOR_BYTES / 2,
            (true, false) => 2 * DISK_FLOOR_BYTES,
        }
    }

    /// Free bytes and size of the file system, as last checked.
    pub fn space(&self) -> Option<(u64, u64)> {
        Some(*self.space.lock()).filter(|(_, total)| *total > 0)
    }

    /// Takes room for `bytes` of records. False: there is none until a later check finds more.
    pub fn take(&self, need: Need, bytes: usize) -> bool {
        if !self.has_room_for(need) {
            return false;
        }
        let (floor, is_refused) = self.floor_of(need);
        let after = |left: u64| left.checked_sub(bytes as u64).filter(|after| *after >= floor);
        let fits = self.left.try_update(Ordering::SeqCst, Ordering::SeqCst, after).is_ok();
        if !fits {
            is_refused.store(true, Ordering::SeqCst);
            // A disk that refuses anything counts as full, and is reported so.
            self.full.store(true, Ordering::SeqCst);
        }
        fits
    }

    pub(crate) fn give_back(&self, bytes: usize) {
        self.left.fetch_add(bytes as u64, Ordering::SeqCst);
    }

    /// Updates the state from a measurement of the free space, and refills the reserve if there is room for it.
    fn check(&self, free: u64) -> SpaceCheck {
        let mut checked = self.checked.lock();
        let first = !std::mem::replace(&mut *checked, true);
        let was_full = !self.has_room();
        // Hysteresis: accepting records again needs twice the floor, or a disk near the limit would flap.
        let floor = if self.full.load(Ordering::SeqCst) { 2 * DISK_FLOOR_BYTES } else { DISK_FLOOR_BYTES };
        let mut free = free;
        if let Err(error) = self.reserve.adopt() {
            tracing::warn!(%error, "the disk reserve cannot be read");
        }
        if !self.reserve.is_held() && free.saturating_sub(floor) >= self.reserve.bytes() {
            match self.reserve.hold() {
                Ok(()) => free -= self.reserve.bytes(),
                Err(error) => tracing::warn!(%error, "the disk reserve cannot be filled"),
            }
        }
        let full = free <= floor || !self.reserve.is_held();
        self.short.store(full || free <= 2 * DISK_FLOOR_BYTES, Ordering::SeqCst);
        self.left.store(free, Ordering::SeqCst);
        // Once a follower has refused records, it waits for as much room as producers do. Otherwise it would keep
        // joining and leaving ISRs.
        let is_behind = self.refuses_replicated.load(Ordering::SeqCst) || free <= DISK_REPLICATION_FLOOR_BYTES;
        self.refuses_replicated.store(full && is_behind, Ordering::SeqCst);
        self.refuses_coordination.store(free <= DISK_COORDINATION_FLOOR_BYTES, Ordering::SeqCst);
        self.full.store(full, Ordering::SeqCst);
        SpaceCheck { full, changed: full != (was_full && !first), floor }
    }

    /// Checks the free space now, and then periodically until stopped. On a full disk records are refused, but reads,
    /// deletes, retention and groups keep working. The checks have a thread of their own, because they hang if the disk
    /// does.
    pub fn watch(
        self: Arc<Self>,
        (data, usage): (Arc<DataDir>, Arc<ResourceUsage>),
        mut probe: DiskProbe,
        progress: Progress,
        stop: CancellationToken,
    ) -> Result<Worker, SpawnError> {
        Worker::start("disk", move || {
            self.measure(&data, &usage);
            Ok::<_, SpawnError>(async move {
                let is_real = machine::simulated().is_none();
                for checks in 0_u64.. {
                    if is_real && checks.is_multiple_of(DESCRIPTORS_COUNTED_EVERY) {
                        usage.count_descriptors();
                    }
                    let pause = tokio::time::sleep(Duration::from_millis(DISK_CHECK_MS));
                    if stop.run_until_cancelled(pause).await.is_none() {
                        return;
                    }
                    progress.during(|| self.measure(&data, &usage));
                    if is_real {
                        probe.check(&progress);
                    }
                }
            })
        })
    }

    pub(crate) fn measure(&self, data: &DataDir, usage: &ResourceUsage) {
        let free = match data.free_space() {
            Ok(free) => free,
            Err(error) => return tracing::warn!(%error, "free space is not known"),
        };
        let total = data.total_space().unwrap_or(0);
        *self.space.lock() = (free, total);
        usage.set_disk(free, total);
        data.spares().set_free_space(free);
        let SpaceCheck { full, changed, floor } = self.check(free);
        if changed && full {
            tracing::warn!(free, floor, "the disk is full: records are refused until there is room");
        } else if changed {
            tracing::info!(free, floor, "the disk has room: records are taken");
        }
        ::metrics::gauge!(metrics::DISK_FULL).set(if full { 1.0 } else { 0.0 });
        ::metrics::gauge!(metrics::DISK_FREE_BYTES).set(free as f64);
        ::metrics::gauge!(metrics::DISK_TOTAL_BYTES).set(total as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::Storage;
    use log::storage::memory::{Call, Fault, MemStorage, Op};
    use std::path::Path;

    const RESERVE: u64 = 1 << 20;

    fn room() -> (MemStorage, Arc<Reserve>, Arc<DiskRoom>) {
        let disk = MemStorage::new();
        let reserve = Reserve::new(Arc::new(disk.clone()), "/reserve".into(), RESERVE);
        let room = DiskRoom::new(reserve.clone());
        (disk, reserve, room)
    }

    #[test]
    fn there_is_no_room_before_the_first_check() {
        let (_, _, room) = room();
        assert!(!room.take(Need::Produced, 1));
        assert!(!room.check(DISK_FLOOR_BYTES + RESERVE + 1).full);
        assert!(room.take(Need::Produced, 1));
    }

    #[test]
    fn a_disk_that_had_room_just_above_the_floor_has_room_after_a_restart() {
        let (disk, reserve, _) = room();
        reserve.hold().expect("room is there");
        disk.kill_process();
        let room = DiskRoom::new(Reserve::new(Arc::new(disk), "/reserve".into(), RESERVE));
        assert!(!room.check(DISK_FLOOR_BYTES + 1).full, "the reserve is there and costs nothing");
    }

    #[test]
    fn room_that_was_not_used_is_given_back() {
        let (_, _, room) = room();
        room.check(u64::MAX);
        room.check(DISK_FLOOR_BYTES + 1_000);
        for _ in 0..10 {
            assert!(room.take(Need::Produced, 600));
            room.give_back(600);
        }
    }

    #[test]
    fn between_two_checks_at_most_the_room_above_the_floor_is_taken() {
        let (_, _, room) = room();
        room.check(u64::MAX);
        room.check(DISK_FLOOR_BYTES + 1_000);
        assert!(room.take(Need::Produced, 600));
        assert!(!room.take(Need::Produced, 600), "that would reach below the floor");
        assert!(!room.take(Need::Produced, 1), "full until a check finds more");
        assert!(room.check(DISK_FLOOR_BYTES + 1_000).full, "just above the floor is not enough to come back");
        assert!(!room.check(2 * DISK_FLOOR_BYTES + 1).full);
        assert!(room.take(Need::Produced, 600));
    }

    #[test]
    fn followers_go_on_longer_than_producers_and_groups_longest() {
        let (_, _, room) = room();
        let taken = |free| {
            room.check(free);
            [Need::Produced, Need::Replicated, Need::Coordination].map(|need| room.take(need, 1))
        };
        assert_eq!(taken(u64::MAX), [true, true, true]);
        assert_eq!(taken(DISK_FLOOR_BYTES), [false, true, true]);
        assert_eq!(taken(DISK_REPLICATION_FLOOR_BYTES), [false, false, true]);
        assert_eq!(taken(DISK_COORDINATION_FLOOR_BYTES + 1), [false, false, true]);
        assert!(!room.take(Need::Coordination, 1), "that would reach below the last floor");
        assert_eq!(taken(DISK_COORDINATION_FLOOR_BYTES), [false, false, false]);
        assert_eq!(taken(2 * DISK_FLOOR_BYTES), [false, false, true]);
        assert_eq!(taken(2 * DISK_FLOOR_BYTES + 1), [true, true, true]);
    }

    #[test]
    fn a_disk_is_short_of_room_before_it_is_full_and_until_it_has_room_again() {
        let (_, _, room) = room();
        let check = |free| {
            let full = room.check(free).full;
            (full, room.is_short())
        };
        assert_eq!(check(u64::MAX), (false, false));
        assert_eq!(check(2 * DISK_FLOOR_BYTES), (false, true));
        assert_eq!(check(DISK_FLOOR_BYTES), (true, true));
        assert_eq!(check(2 * DISK_FLOOR_BYTES), (true, true));
        assert_eq!(check(2 * DISK_FLOOR_BYTES + 1), (false, false));
    }

    #[test]
    fn compaction_may_use_more_of_a_disk_the_less_others_can() {
        let (_, _, room) = room();
        let left = |free| {
            room.check(free);
            room.not_for_compaction()
        };
        let enough = left(u64::MAX);
        assert!(!room.check(enough + 1).full && !room.is_short());
        let short = left(2 * DISK_FLOOR_BYTES);
        assert!(!room.check(short).full);
        let full = left(DISK_FLOOR_BYTES);
        assert!(enough > short && short > full && full > 0);
        assert_eq!(left(2 * DISK_FLOOR_BYTES), full, "records are still refused");
    }

    #[test]
    fn a_disk_without_its_reserve_has_no_room_and_the_reserve_is_filled_first() {
        let (disk, reserve, room) = room();
        assert!(!room.check(u64::MAX).changed);
        let storage = log::storage::reserve::ReservedStorage::new(Arc::new(disk.clone()), reserve.clone());
        let full =
            |call: &Call<'_>| (call.op == Op::CreateDir).then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()));
        disk.set_hook(Some(Box::new(full)));
        storage.create_dir(Path::new("/a")).expect_err("no room, even so");
        disk.set_hook(None);
        assert!(!reserve.is_held());
        assert!(!room.take(Need::Produced, 1), "without waiting for a check");
        assert!(room.check(DISK_FLOOR_BYTES).full);
        assert!(room.check(2 * DISK_FLOOR_BYTES + RESERVE - 1).full, "not even the reserve fits");
        let check = room.check(2 * DISK_FLOOR_BYTES + RESERVE + 1);
        assert!(!check.full && check.changed && reserve.is_held());
    }
}
