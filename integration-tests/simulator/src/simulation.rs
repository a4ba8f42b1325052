//! A run: its event loop, and the order of its stages. Each cluster and the link have a queue of their own, and the earliest event
//! of all comes next, so that they advance in one simulated time.
//!
//! Never: draws a random number. So a feature that a plan lacks has no effect on its run.

use super::cluster::Cluster;
use super::laws::Law;
use super::linked::{Pair, Side};
use super::plan::Plan;
use super::sometimes::Sometimes;
use super::tally::Tally;
use super::trace::{Detail, Trace};
use protocol::ids::Millis;

/// How long each stage of the healing may take. It has room for an unclean election, a resync and the longest backoff.
const HEALS_IN_MS: Millis = 90_000;

/// The time between two looks at whether a stage is over.
const LOOK_MS: Millis = 250;

pub(super) struct Simulation {
    pub(super) plan: Plan,
    pub(super) detail: Detail,
    pub(super) now: Millis,
    /// The link, with its two clusters.
    pub(super) link: Option<Pair>,
    /// The only cluster of a run without a link, a clone, or the target of a whole restore.
    pub(super) unlinked: Vec<Cluster>,
    /// What has happened in clusters that no longer run.
    pub(super) tally: Tally,
    /// A stage has not ended, and a partition that it needs has no sound copy.
    is_stuck: bool,
}

/// Runs a plan to its end.
///
/// # Errors
/// The law that broke, with what broke it.
pub fn run(plan: Plan) -> Result<Tally, String> {
    run_aloud(plan, Detail::None)
}

/// The same, and prints what happens.
pub(super) fn run_aloud(plan: Plan, detail: Detail) -> Result<Tally, String> {
    let mut run = Simulation::new(plan, detail);
    let outcome = run.run_until_healed().and_then(|()| run.start_clone()).and_then(|()| run.restore_clusters());
    let outcome = if run.is_stuck { run.judge_stuck() } else { outcome };
    run.tally.saw_if(run.is_stuck, Sometimes::LostAndKnown);
    outcome.map_err(|text| format!("seed {} at {} ms: {text}", run.plan.seed, run.now))?;
    run.shut_down();
    Ok(Tally { simulated_ms: run.now, ..run.tally })
}

impl Simulation {
    pub(super) fn new(plan: Plan, detail: Detail) -> Self {
        let link = plan.link.clone().map(|link| Pair::new(&plan, link, detail));
        let only = link.is_none().then(|| Cluster::start(plan.clone(), Trace::new("", detail)));
        Self {
            plan,
            detail,
            now: 1,
            link,
            unlinked: only.into_iter().collect(),
            tally: Tally::default(),
            is_stuck: false,
        }
    }

    /// The faults, the healing, and the verdict on what is left.
    pub(super) fn run_until_healed(&mut self) -> Result<(), String> {
        self.go(self.plan.faults_until_ms)?;
        self.link.iter_mut().for_each(Pair::end_incidents);
        self.clusters().try_for_each(Cluster::end_faults)?;
        if let [Cluster::Plain(world)] = &mut self.unlinked[..] {
            let verdict = world.finish();
            self.now = world.now;
            return verdict;
        }
        // A mirror has no complete cut until it has caught up, and over a slow WAN it does that only once applications have stopped.
        self.finish_link()?;
        self.heal_backups()?;
        self.finish_backups()?;
        self.finish_mixed()?;
        self.end_link()
    }

    /// All clusters, those of the link first.
    pub(super) fn clusters(&mut self) -> impl Iterator<Item = &mut Cluster> {
        self.link.iter_mut().flat_map(|link| &mut link.worlds).chain(&mut self.unlinked)
    }

    /// Takes all clusters out of the run.
    pub(super) fn shut_down(&mut self) -> Vec<Cluster> {
        self.link.iter().for_each(|link| self.tally.add(&link.tally()));
        let linked = self.link.take().into_iter().flat_map(|link| link.worlds);
        let mut clusters: Vec<_> = linked.chain(self.unlinked.drain(..)).collect();
        clusters.iter_mut().for_each(|cluster| cluster.report_to(&mut self.tally));
        clusters
    }

    /// Lets everything happen that is due until then.
    pub(super) fn go(&mut self, until: Millis) -> Result<(), String> {
        loop {
            let mut next = (self.link.as_ref().map_or(Millis::MAX, Pair::next_at), None);
            for (place, cluster) in self.clusters().enumerate() {
                next = next.min((cluster.poll().map_err(|text| cluster.trace.locate(text))?, Some(place)));
            }
            let now = self.now.max(next.0.min(until));
            self.now = now;
            self.link.iter_mut().for_each(|link| link.now = now);
            self.clusters().for_each(|cluster| cluster.now = now);
            match next {
                (at, _) if at > until => return Ok(()),
                (_, None) => self.link.iter_mut().try_for_each(Pair::step)?,
                (_, Some(place)) => self.step(place).map_err(|text| self.cluster(place).trace.locate(text))?,
            }
        }
    }

    pub(super) fn cluster(&mut self, place: usize) -> &mut Cluster {
        self.clusters().nth(place).expect("places are counted among the clusters that run")
    }

    fn step(&mut self, place: usize) -> Result<(), String> {
        let cluster = self.cluster(place);
        let broker = cluster.step()?;
        let outbound = cluster.outside.as_mut().map(|outside| std::mem::take(&mut outside.outbound));
        // The clone of a linked cluster reaches no peer.
        if let Some((link, side)) = self.link.as_mut().zip(Side::BOTH.get(place)) {
            link.observe(*side, broker)?;
            outbound.into_iter().flatten().try_for_each(|outbound| link.carry(*side, outbound))?;
        }
        let cluster = self.cluster(place);
        cluster.dying.take().map_or(Ok(()), |(who, wish)| cluster.grant(who.id, who.life, wish))
    }

    /// Goes on until nothing is amiss any more. The law is broken if that takes too long.
    pub(super) fn wait_for(&mut self, law: Law, amiss: impl Fn(&mut Self) -> Option<String>) -> Result<(), String> {
        self.wait_longer_for(law, 0, amiss)
    }

    pub(super) fn wait_longer_for(
        &mut self,
        law: Law,
        extra_ms: Millis,
        amiss: impl Fn(&mut Self) -> Option<String>,
    ) -> Result<(), String> {
        let patience_ms = extra_ms + if self.plan.is_mixed() { self.plan.heal_ms } else { HEALS_IN_MS };
        let until = self.now + patience_ms;
        while let Some(what) = amiss(self) {
            if self.now >= until {
                self.is_stuck = law != Law::MirrorGivesNoRight && self.lacks_last_copy();
                return Err(law.broken(format!("after {patience_ms} ms, {what}")));
            }
            self.go(self.now + LOOK_MS)?;
        }
        Ok(())
    }
}
