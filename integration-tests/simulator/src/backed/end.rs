//! How a run with a backup ends: faults stop, the store is away once more while nothing else is wrong, the backup has to catch up, and
//! the laws judge every cut that is left.

use super::cluster::Backed;
use super::operator::PIN;
use super::plan::{BackupPlan, DISK_BYTES, HOUR_MS};
use super::store::flipped;
use crate::cluster::Cluster;
use crate::laws::{Law, holds};
use crate::linked::partitions_in;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use archive::Rival;
use protocol::ids::Millis;

/// How long an application may get nothing done in a healed cluster, beside its pauses. Leaders may still move.
const IDLE_MS: Millis = 15_000;
/// The longest pauses of producers and of pipelines while the store is away for an hour.
const SLOW_PAUSES_MS: (Millis, Millis) = (10_000, 20_000);
/// How long the operator lets a backup catch up before raising its limit for uploads.
const THROTTLED_MS: Millis = 60_000;
/// How many objects a plan with damage spoils.
const DAMAGED_OBJECTS: usize = 8;

impl Simulation {
    /// The places of the clusters whose backup has such a plan.
    pub(super) fn backups(&mut self, wanted: fn(&BackupPlan) -> bool) -> Vec<usize> {
        let backups = self.clusters().enumerate().filter(|(_, it)| it.plan.backup.as_ref().is_some_and(wanted));
        backups.map(|(place, _)| place).collect()
    }

    pub(super) fn backed(&mut self, place: usize) -> &mut Backed {
        self.cluster(place).backed().expect("the cluster at this place has a backup")
    }

    /// Applications have to get on, also without the store, and restores have to end.
    pub(crate) fn heal_backups(&mut self) -> Result<(), String> {
        let since = self.now;
        self.wait_for_backups(Law::EverythingHeals, |run| {
            run.offline_partition().or_else(|| run.idle_application(since))
        })?;
        self.wait_for_backups(Law::RestoredTopicEqualsItsCut, Backed::unfinished_restore)?;
        self.backups(|plan| plan.outage_ms > 0).into_iter().try_for_each(|place| self.outage(place))
    }

    /// Applications stop, and a complete cut has to get everything.
    pub(crate) fn finish_backups(&mut self) -> Result<(), String> {
        self.clusters().filter_map(Cluster::backed).for_each(|run| run.is_quiet = true);
        self.wait_for_backups(Law::EverythingHeals, |run| Some(format!("{} goes on", run.progress.keys().next()?)))?;
        self.wait_for_backups(Law::EverythingHeals, |run| run.operator.is_pinning.then(|| "a pin goes on".to_owned()))?;
        self.wait_for_backups(Law::RestoredTopicEqualsItsCut, |run| run.laws.hanging_transaction(&run.world))?;
        self.wait_for_backups(Law::CutsResume, |run| run.laws.missing_in_newest_cut(&run.world))?;
        self.wait_for_backups(Law::CutsResume, |run| {
            let what =
                || format!("retention does not wait for the backup; the disks have {:?}", run.segments_on_disks());
            (!run.image().backup.holds_back()).then(what)
        })?;
        self.judge_backed_logs()?;
        for run in self.clusters().filter_map(Cluster::backed) {
            let of_rivals = run.objects_of_rivals();
            run.laws
                .judge_disputes()
                .and_then(|()| run.laws.judge_pins_of_rivals(&run.world, &of_rivals))
                .map_err(|text| run.world.trace.locate(text))?;
            // No clone is left, so the operator ends all disputes.
            run.refused_pins().iter().chain(&of_rivals).for_each(|object| run.bucket.objects.remove(object));
            run.laws
                .judge(&run.world)
                .and_then(|()| run.finish_copy())
                .and_then(|()| run.damage_objects())
                .map_err(|text| run.world.trace.locate(text))?;
        }
        self.mend_backups()
    }

    /// The store is away. Applications have to get on, and no disk may fill up. Then the backup has to catch up with them.
    fn outage(&mut self, place: usize) -> Result<(), String> {
        let (began, run) = (self.now, self.backed(place));
        let (plan, until) = (run.plan.clone(), began + run.plan.outage_ms);
        run.note(format_args!("the store is away until {until}"));
        run.bucket.away_until = until;
        run.failures.clear();
        if plan.outage_ms >= HOUR_MS {
            (run.plan.pause_ms, run.plan.pipeline_pause_ms) = SLOW_PAUSES_MS;
            run.laws.tally.sometimes(Sometimes::StoreAwayForAnHour);
        }
        // A disk that has filled up during the faults need only not grow much more.
        let most = DISK_BYTES + run.world.nodes.keys().map(|id| run.disk_bytes(*id)).max().unwrap_or(0) / 2;
        while self.now < until {
            self.go(self.now + 1_000)?;
            let run = self.backed(place);
            let since = run.world.now.saturating_sub(IDLE_MS + 20 * run.plan.pipeline_pause_ms);
            let idle = run.idle_application(since).filter(|_| since > began).or_else(|| run.stalled_partition());
            holds(Law::OutageStopsNoProducer, idle.is_none(), || idle.clone().unwrap_or_default())?;
            let full = run.world.nodes.keys().find(|id| run.disk_bytes(**id) > most);
            holds(Law::OutageStopsNoProducer, full.is_none(), || format!("the disk of {full:?} is full"))?;
        }
        self.backed(place).plan = plan;
        self.wait_for_cuts_since(until)
    }

    /// The load may exceed the limit for uploads. If that takes long, the operator raises the limit, as health advises.
    pub(crate) fn wait_for_cuts_since(&mut self, since: Millis) -> Result<(), String> {
        let raises_at = self.now + THROTTLED_MS;
        self.wait_for(Law::CutsResume, |all| {
            if all.now >= raises_at {
                for place in all.backups(|_| true) {
                    let limit = all.backed(place).world.plan.configs.get_mut("backup.upload.bytes.per.second");
                    limit.into_iter().for_each(|limit| *limit = (1 << 30).to_string());
                }
            }
            all.amiss_in_backups(|run| {
                (!run.laws.has_cut_since(since)).then(|| format!("no cut since {since} ms is complete"))
            })
        })
    }

    /// Nobody writes any more. All replicas have to catch up, and are then compared with what was acknowledged and restored.
    pub(super) fn judge_backed_logs(&mut self) -> Result<(), String> {
        self.wait_for_backups(Law::EverythingHeals, |run| run.offline_partition().or_else(|| run.lagging_replica()))?;
        let mut all = self.clusters().filter_map(Cluster::backed);
        all.try_for_each(|run| run.laws.judge_logs(&run.world).map_err(|text| run.world.trace.locate(text)))
    }

    pub(super) fn wait_for_backups(
        &mut self,
        law: Law,
        amiss: impl Fn(&Backed) -> Option<String>,
    ) -> Result<(), String> {
        self.wait_for(law, |all| all.amiss_in_backups(&amiss))
    }

    fn amiss_in_backups(&mut self, amiss: impl Fn(&Backed) -> Option<String>) -> Option<String> {
        self.clusters().filter_map(Cluster::backed).find_map(|run| {
            let what = run.world.trace.locate(amiss(run)?);
            Some(format!("{what}\n  the archivist says {:?}", run.operator.report))
        })
    }
}

impl Backed {
    pub(crate) fn end_incidents(&mut self) {
        (self.bucket.away_until, self.operator.short_until, self.operator.paused_until) = (0, 0, 0);
        self.bucket.damaged.clear();
    }

    /// Flips a bit in an object or removes it, in a copy of the store, and lets the laws read that. Then the same for others, first
    /// one at a time, and then more and more at once.
    fn damage_objects(&mut self) -> Result<(), String> {
        if !std::mem::take(&mut self.plan.damages_objects) {
            return Ok(());
        }
        let (sound, damaged) = (self.bucket.objects.clone(), self.bucket.objects.duplicate());
        for (number, name) in self.rng.shuffled(&sound.names()).into_iter().take(DAMAGED_OBJECTS).enumerate() {
            let bytes = sound.get(&name).expect("it was listed");
            // Nothing shows that the newest cuts were removed.
            if self.rng.chance(70) || name.contains("cuts/") {
                damaged.put(&name, flipped(self, true, bytes.clone()));
            } else {
                damaged.remove(&name);
            }
            self.laws.tally.fault("damaged object");
            self.laws.judge_damaged(damaged.clone(), self.plan.keys()).map_err(|text| format!("{text}: {name}"))?;
            if number < DAMAGED_OBJECTS / 2 {
                damaged.put(&name, bytes);
            }
        }
        Ok(())
    }

    /// A pin of the operator that has lost the race with an expiry stays until it is removed, and `verify` rightly misses its cut.
    pub(super) fn refused_pins(&self) -> Vec<String> {
        self.objects_of_pins(|name| name.starts_with(PIN) && !self.laws.cuts.pins.contains_key(name))
    }

    pub(super) fn objects_of_rivals(&self) -> Vec<String> {
        self.objects_of_pins(|name| Rival::of_pin(name).is_some())
    }

    /// The pins with such names, and their witnesses.
    fn objects_of_pins(&self, is_meant: impl Fn(&str) -> bool) -> Vec<String> {
        let mut objects = self.bucket.objects.names();
        objects.retain(|object| {
            let pin = object.split_once("/pins/").map(|(_, name)| name);
            let pin = pin.or_else(|| Some(object.split_once("/witnesses/")?.1.split_once('-')?.1));
            pin.is_some_and(&is_meant)
        });
        objects
    }

    fn offline_partition(&self) -> Option<String> {
        let is_whole = |at| {
            self.image().topics.partition(at).is_some_and(|it| it.leader.is_some() && it.isr.len() == it.replicas.len())
        };
        let is_missing = self.world.unwanted_until.keys().any(|name| self.image().topics.by_name(name).is_none());
        (is_missing || partitions_in(self.image()).any(|(at, _)| !is_whole(at))).then(|| self.world.unsettled())
    }

    fn lagging_replica(&self) -> Option<String> {
        partitions_in(self.image()).find_map(|(at, topic)| {
            let replicas = topic.partition(at.partition)?.replicas.iter();
            let ends: Vec<_> = replicas.map(|id| self.world.process(*id)?.ends(at)).collect();
            let end = ends.iter().flatten().map(|(end, _)| *end).max().unwrap_or(0);
            ends.iter()
                .any(|it| *it != Some((end, end)))
                .then(|| format!("{at} has the ends and high watermarks {ends:?}"))
        })
    }

    pub(super) fn idle_application(&self, since: Millis) -> Option<String> {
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
