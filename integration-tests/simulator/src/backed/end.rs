//! How a run with a backup ends: faults stop, the store is away once more while nothing else is wrong, the backup has to catch up, and
//! the laws judge every cut that is left.

use super::cluster::Backed;
use super::operator::PIN;
use super::plan::{DISK_BYTES, HOUR_MS};
use super::scenes::{BackupTally, Scene};
use crate::laws::{Law, holds};
use crate::linked::partitions_in;
use protocol::ids::Millis;

/// How long each stage of the healing may take. It has room for an unclean election and the longest backoff.
const HEALS_IN_MS: Millis = 90_000;
/// The time between two looks at whether a stage is over.
const LOOK_MS: Millis = 250;
/// How long an application may get nothing done in a healed cluster, beside its pauses. Leaders may still move.
const IDLE_MS: Millis = 15_000;
/// The longest pauses of producers and of pipelines while the store is away for an hour.
const SLOW_PAUSES_MS: (Millis, Millis) = (10_000, 20_000);

impl Backed {
    /// The whole run.
    pub(super) fn run(&mut self) -> Result<BackupTally, String> {
        self.go(self.plan.cluster.faults_until_ms)?;
        self.note(format_args!("faults end, everything heals"));
        self.world.faults = false;
        (self.bucket.away_until, self.operator.short_until, self.operator.paused_until) = (0, 0, 0);
        self.world.heal()?;
        let since = self.world.now;
        self.wait_for(Law::EverythingHeals, |run| run.offline_partition().or_else(|| run.idle_application(since)))?;
        self.wait_for(Law::RestoredTopicEqualsItsCut, Self::unfinished_restore)?;
        if self.plan.outage_ms > 0 {
            self.outage()?;
        }
        self.is_quiet = true;
        self.wait_for(Law::EverythingHeals, |run| run.progress.keys().next().map(|name| format!("{name} goes on")))?;
        self.wait_for(Law::RestoredTopicEqualsItsCut, |run| run.laws.hanging_transaction(&run.world))?;
        self.wait_for(Law::CutsResume, |run| run.laws.missing_in_newest_cut(&run.world))?;
        let yields = |run: &Self| {
            (!run.image().backup.holds_back()).then(|| "retention does not wait for the backup".to_owned())
        };
        self.wait_for(Law::CutsResume, yields)?;
        self.remove_refused_pins();
        self.laws.judge(&self.world)?;
        let mut tally = std::mem::take(&mut self.laws.tally);
        tally.faults.clone_from(&self.world.laws.tally.faults);
        (tally.simulated_ms, tally.trace) = (self.world.now, self.world.trace.hash());
        Ok(tally)
    }

    /// The store is away. Applications have to get on, and no disk may fill up. Then the backup has to catch up with them.
    fn outage(&mut self) -> Result<(), String> {
        let (began, is_long) = (self.world.now, self.plan.outage_ms >= HOUR_MS);
        let (pauses_ms, until) = ((self.plan.pause_ms, self.plan.pipeline_pause_ms), began + self.plan.outage_ms);
        self.note(format_args!("the store is away until {until}"));
        self.bucket.away_until = until;
        self.failures.clear();
        (self.plan.pause_ms, self.plan.pipeline_pause_ms) = if is_long { SLOW_PAUSES_MS } else { pauses_ms };
        // A disk that has filled up during the faults need only not grow much more.
        let most = DISK_BYTES + self.world.nodes.keys().map(|id| self.disk_bytes(*id)).max().unwrap_or(0) / 2;
        while self.world.now < until {
            self.go(self.world.now + 4 * LOOK_MS)?;
            let since = self.world.now.saturating_sub(IDLE_MS + 20 * self.plan.pipeline_pause_ms);
            let idle = self.idle_application(since).filter(|_| since > began).or_else(|| self.stalled_partition());
            holds(Law::OutageStopsNoProducer, idle.is_none(), || idle.clone().unwrap_or_default())?;
            let full = self.world.nodes.keys().find(|id| self.disk_bytes(**id) > most);
            holds(Law::OutageStopsNoProducer, full.is_none(), || format!("the disk of {full:?} is full"))?;
        }
        (self.plan.pause_ms, self.plan.pipeline_pause_ms) = pauses_ms;
        let behind =
            |run: &Self| (!run.laws.has_cut_since(until)).then(|| "no cut since the outage is complete".to_owned());
        self.wait_for(Law::CutsResume, behind)?;
        self.saw_if(is_long, Scene::StoreAwayForAnHour);
        Ok(())
    }

    /// A pin of the operator that has lost the race with an expiry stays until it is removed, and `verify` rightly misses its cut.
    fn remove_refused_pins(&self) {
        for object in self.bucket.objects.names() {
            let pin = object.split_once("/pins/").map(|(_, name)| name);
            if pin.is_some_and(|name| name.starts_with(PIN) && !self.laws.cuts.pins.contains_key(name)) {
                self.bucket.objects.remove(&object);
            }
        }
    }

    /// Goes on until nothing is amiss any more. The law is broken if that takes too long.
    fn wait_for(&mut self, law: Law, amiss: impl Fn(&Self) -> Option<String>) -> Result<(), String> {
        let until = self.world.now + HEALS_IN_MS;
        while self.world.now < until && amiss(self).is_some() {
            self.go(self.world.now + LOOK_MS)?;
        }
        let amiss = amiss(self);
        holds(law, amiss.is_none(), || {
            format!(
                "after {HEALS_IN_MS} ms, {}\n  the archivist says {:?}",
                amiss.unwrap_or_default(),
                self.operator.report
            )
        })
    }

    fn offline_partition(&self) -> Option<String> {
        let is_whole = |at| {
            self.image().topics.partition(at).is_some_and(|it| it.leader.is_some() && it.isr.len() == it.replicas.len())
        };
        partitions_in(self.image()).any(|(at, _)| !is_whole(at)).then(|| self.world.unsettled())
    }

    fn idle_application(&self, since: Millis) -> Option<String> {
        let idle = self.progress.iter().find(|(_, at)| **at <= since);
        idle.map(|(name, at)| format!("{name} has got nothing done since {at} ms"))
    }

    /// A write may fail when a leader moves, but not again and again.
    fn stalled_partition(&self) -> Option<String> {
        let is_long = |times: &[Millis]| matches!(times, [first, _, .., last] if last - first > IDLE_MS);
        let stalled = self.failures.iter().find(|(_, times)| is_long(times));
        stalled.map(|(at, times)| format!("{at} has failed every write since {} ms", times[0]))
    }

    fn unfinished_restore(&self) -> Option<String> {
        let is_open = self.operator.restores_planned > 0 || self.image().backup.running_restore().is_some();
        is_open.then(|| format!("a restore has not ended: {:?}", self.operator.restore_progress))
    }
}
