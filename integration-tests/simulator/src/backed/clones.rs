//! A clone: a copy of all machines of a cluster starts beside it, takes other writes, and backs up into the same history.
//!
//! One of the two has to halt. The operator then shuts the clone down and takes the history over, and every cut of the original has to
//! have its own records. The copy is made by running the plan once more, which gives the same disks and metadata.

use super::cluster::Backed;
use super::plan::HOUR_MS;
use super::variations::Variation;
use crate::draw::stream;
use crate::laws::Law;
use crate::linked::partitions_in;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use crate::trace::{Detail, Trace};
use log::Log;
use protocol::ids::Millis;

/// For how long both take writes before a late clone reaches the store, at least.
const APART_MS: Millis = 5_000;

impl Simulation {
    /// Clones one of the clusters whose plan asks for it.
    pub(crate) fn start_clone(&mut self) -> Result<(), String> {
        let mut rng = stream(self.plan.seed, "clone");
        let Some(original) = rng.shuffled(&self.backups(|plan| plan.starts_clone)).pop() else { return Ok(()) };
        let mut again = Self::new(self.plan.clone(), Detail::None);
        again.run_until_healed()?;
        let (clone, trace) = (self.clusters().count(), Trace::new("clone", self.detail));
        self.unlinked.push(again.shut_down().swap_remove(original));
        let (objects, run) = (self.backed(original).bucket.objects.clone(), self.backed(clone));
        (run.bucket.objects, run.world.trace, run.laws.is_copy) = (objects, trace, true);
        let history = run.image().backup.backup.as_ref().expect("the backup has been judged").history;
        run.laws.cuts.open(run.bucket.objects.clone(), run.plan.keys(), history);
        (run.rng, run.world.rng) = (stream(rng.number(), "run"), stream(rng.number(), "world"));
        run.tasks.reseed(stream(rng.number(), "tasks"));
        let is_late = run.plan.has(Variation::LateClone);
        for place in [clone, original] {
            let run = self.backed(place);
            (run.is_quiet, run.laws.cuts.is_shared) = (false, true);
            run.start_producers();
            // If the original was stopped for the copy, the clone may be the faster one.
            if (place == clone && !is_late) || rng.chance(50) {
                run.world.healed_at = run.world.now;
                let brokers: Vec<_> = run.world.nodes.keys().copied().collect();
                brokers.into_iter().try_for_each(|id| run.world.kill(id, false))?;
            }
        }
        if is_late {
            self.admit_late(clone, original)?;
        }
        self.wait_for(Law::CutsResume, |all| {
            let is_noticed = all.backed(original).has_halted() || all.backed(clone).has_halted();
            (!is_noticed).then(|| "neither the cluster nor its clone has halted".to_owned())
        })?;
        self.tally.sometimes(Sometimes::CloneNoticed);
        if self.backed(original).plan.has(Variation::Disputes) {
            self.await_dispute(original)?;
        }
        self.unlinked.pop().iter_mut().for_each(|clone| clone.report_to(&mut self.tally));
        self.resume_cuts(original, self.now)?;
        self.finish_backups()
    }

    /// Both clusters run on. The one that has halted has to write a pin, which keeps restores from the other's cuts.
    fn await_dispute(&mut self, original: usize) -> Result<(), String> {
        self.wait_for(Law::CutsResume, |all| {
            let run = all.backed(original);
            let verdict = run.laws.note_cuts_of_clone(run.world.now);
            run.check(verdict);
            run.objects_of_rivals().is_empty().then(|| "a halted cluster does not dispute the other's cuts".to_owned())
        })?;
        self.tally.sometimes(Sometimes::HaltedClusterDisputed);
        let run = self.backed(original);
        run.laws.judge_disputes().map_err(|text| run.world.trace.locate(text))
    }

    /// Waits for a complete cut from after this time. The operator takes the history over if the original has halted.
    fn resume_cuts(&mut self, original: usize, since: Millis) -> Result<(), String> {
        let upload_ms = self.backed(original).time_to_upload_everything();
        self.wait_longer_for(Law::CutsResume, upload_ms, |all| {
            let run = all.backed(original);
            if run.has_halted() {
                run.start_backup(true);
            }
            (!run.laws.has_cut_since(since)).then(|| format!("no cut follows the clone: {:?}", run.operator.report))
        })
    }

    /// The clone lacks records of the newest cut when it reaches the store, so it has to halt.
    fn admit_late(&mut self, clone: usize, original: usize) -> Result<(), String> {
        let since = self.now + APART_MS;
        self.backed(clone).bucket.away_until = since + HOUR_MS;
        self.resume_cuts(original, since)?;
        self.backed(clone).bucket.away_until = 0;
        self.wait_for(Law::CutsResume, |all| {
            (!all.backed(clone).has_halted()).then(|| "a clone that lacks records of the backup goes on".to_owned())
        })?;
        self.tally.sometimes(Sometimes::LateCloneHalted);
        Ok(())
    }
}

impl Backed {
    /// At the rate that the operator allows. After a takeover, no earlier upload may be trusted.
    fn time_to_upload_everything(&self) -> Millis {
        let size = |at| self.world.process(self.image().topics.partition(at)?.leader?)?.log_of(at).map(Log::size_bytes);
        let bytes: u64 = partitions_in(self.image()).filter_map(|(at, _)| size(at)).sum();
        self.image().backup_settings().upload_bytes_per_second.map_or(0, |rate| 1_000 * bytes / rate)
    }

    fn has_halted(&self) -> bool {
        let term = self.image().backup.term().map(|term| term.number);
        let report = self.operator.report.iter().filter(|report| Some(report.term) == term);
        report.flat_map(|report| &report.problems).any(|problem| problem.kind == backup::HALTED)
    }
}
