//! Has maps written of the cuts that a restore of the newest one reads, and goes round them to replace those that are damaged or missing.
//!
//! It has one job at a time, and new cuts go first. No cut ever waits for a map.

use archive::Mapped;
use archive::limits::MAP_PLACES;
use protocol::ids::Millis;
use protocol::rpc::pb::archive::v1 as pb;

use super::checks::{Depth, needed_cuts};
use super::{Archivist, Asked, Now};
use crate::jobs::{Job, StoreJob};
use crate::limits::{MAP_PASS_PAUSE_MS, MAP_RETRY_MS};

#[derive(Debug, Default)]
pub(super) struct Maps {
    /// The last cut that is in a map, and the last that should be.
    pub(super) mapped: u64,
    due: u64,
    /// Those of the cuts after that.
    places: usize,
    /// The last cut whose map the pass has checked, and when it goes on.
    checked: u64,
    check_at: Millis,
    /// No job begins earlier.
    free_at: Millis,
}

impl Maps {
    pub(super) fn new(head: &pb::Cut, map_cuts: u64) -> Self {
        Self { mapped: head.mapped, due: head.number - head.number % map_cuts, ..Self::default() }
    }
}

impl Archivist {
    /// After this cut was written.
    pub(super) fn order_map(&mut self, cut: &pb::Cut, now: Now) {
        let maps = &mut self.work.maps;
        maps.places += cut.topics.iter().flat_map(|topic| &topic.rows).map(|row| row.places.len()).sum::<usize>();
        if maps.places >= MAP_PLACES || cut.number.is_multiple_of(self.tuning.map_cuts) {
            (maps.due, maps.places) = (cut.number, 0);
        }
        let is_check = maps.due <= maps.mapped;
        let may_check = now.mono >= maps.check_at && self.image.backup_settings().check_bytes_per_second > 0;
        if now.mono < maps.free_at || (is_check && !may_check) {
            return;
        }
        let (done, last) = if is_check { (maps.checked, maps.mapped) } else { (maps.mapped, maps.due) };
        let cuts = needed_cuts(&self.work.state).start.max(done + 1)..=last;
        if !cuts.is_empty() {
            maps.free_at = Millis::MAX;
            let id = self.begin_job(Asked::Map { is_check });
            let job = StoreJob::Map { cuts, section_bytes: self.tuning.map_section_bytes };
            self.jobs.push(Job::Store { id, job });
        } else if is_check {
            (maps.checked, maps.check_at) = (0, now.mono + MAP_PASS_PAUSE_MS);
        } else {
            maps.due = maps.mapped;
        }
    }

    pub(super) fn mapped(&mut self, is_check: bool, Mapped { upto, bytes }: Mapped, now: Now) {
        self.work.maps.free_at = 0;
        if is_check {
            self.work.maps.check_at = self.pay_for_check(Depth::Records, bytes, now);
            self.work.maps.checked = upto;
        } else {
            self.work.maps.mapped = upto.min(self.work.head.number);
        }
    }

    /// The rounds report a store that takes nothing, the checks a cut that cannot be read, and `verify` the maps that are lacking.
    pub(super) fn map_failed(&mut self, now: Now) {
        self.work.maps.free_at = now.mono + MAP_RETRY_MS;
    }
}
