//! Mixed runs: a link or a backup meets the features of core runs. Each cluster also has the topics and plain clients of a core run.
//! Its layout, goals, balancer and faults apply to all its topics.

use super::buggify::Point;
use super::draw::{basic_plan, stream};
use super::laws::Law;
use super::linked::is_linked;
use super::plan::{INPUT, LEDGER, LOOSE, LoadPlan, MAIN, Plan, TABLE, TopicPlan};
use super::simulation::Simulation;
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::world::World;

/// The plain clients number their calls and values from here on, above those of a link and a backup.
pub(super) const CLIENT_NUMBERS: u64 = 1 << 40;

/// The twists that a mixed run may have.
pub(super) const TWISTS: [Twist; 18] = [
    Twist::HugeBatches,
    Twist::StrikesMidway,
    Twist::OpensFail,
    Twist::StartsMisread,
    Twist::LastWriteDamaged,
    Twist::AnyFileDamaged,
    Twist::DisksStayFull,
    Twist::PoliciesChange,
    Twist::TopicsRenamed,
    Twist::EveryFlushTried,
    Twist::ManyRecoveries,
    Twist::HastyRecoveries,
    Twist::ApplicationsAreSplit,
    Twist::TwoRegions,
    Twist::DisksFillUp,
    Twist::PartitionsLent,
    Twist::EndsChecked,
    Twist::OutagesOverlap,
];

/// Puts the topics of the basic plan first, where the other features expect them.
pub(super) fn add_clients(plan: &mut Plan) {
    let Plan { topics, load, .. } = basic_plan(plan.seed);
    plan.topics.splice(..0, topics.into_iter().map(|topic| topic.with(&[("min.insync.dcs", "1")])));
    (plan.load, plan.vitals) = (LoadPlan { producers: 1, consumers: 1, pause_ms: 200, ..load }, true);
    let mut rng = stream(plan.seed, "mixed points");
    let points = [Point::PipelinedBatches, Point::SingleReplicaMoves, Point::PowerFailsMidway, Point::GoalsChange];
    for buggify in plan.link.iter_mut().map(|link| &mut link.west.buggify).chain([&mut plan.buggify]) {
        *buggify |= Point::bits(points.into_iter().filter(|_| rng.chance(30)));
    }
}

impl Plan {
    pub(super) fn is_mixed(&self) -> bool {
        !self.is_core() && self.load.producers > 0
    }

    /// Whether it has the faults and commands of core runs.
    pub(super) fn has_plain_clients(&self) -> bool {
        self.is_core() || self.is_mixed()
    }

    /// Whether plain clients and the operator of a core run use this topic. A link and a backup keep theirs to themselves.
    pub(super) fn is_for_plain_clients(&self, topic: &str) -> bool {
        let is_numbered = matches!(topic.as_bytes(), [b't', b'0'..=b'9', ..]);
        self.is_core() || is_numbered || topic == MAIN || topic.starts_with("unsynced-")
    }

    pub(super) fn plain_topics(&self) -> Vec<TopicPlan> {
        self.topics.iter().filter(|topic| self.is_for_plain_clients(&topic.name)).cloned().collect()
    }

    /// Whether retention may trim this topic. Pipelines have to read all their input, and the laws of backups all their output.
    pub(super) fn may_expire(&self, topic: &str) -> bool {
        let has_backup = self.backup.is_some() || self.link.as_ref().is_some_and(|link| link.west.backup.is_some());
        self.is_core() || !(topic == INPUT || (has_backup && [LEDGER, TABLE].contains(&topic)))
    }

    /// Takes the plain clients out of the plan of an empty cluster that is to get their topics from a backup.
    pub(super) fn remove_plain_clients(&mut self) {
        (self.load.producers, self.load.consumers, self.load.admin_ms, self.hopeless) = (0, 0, None, false);
        self.groups.clear();
        self.twists.clear();
    }
}

impl Simulation {
    /// The applications of the link and the backup have stopped. Each cluster now has to end as that of a core run does.
    pub(super) fn finish_mixed(&mut self) -> Result<(), String> {
        if !self.plan.is_mixed() {
            return Ok(());
        }
        for place in 0..self.clusters().count() {
            let world: &mut World = self.cluster(place);
            let topics = &world.quorum.image.topics;
            let partitions = world.partitions().into_iter().map(|(at, _)| at);
            world.due = partitions
                .filter(|at| topics.get(at.topic).is_some_and(|it| world.plan.is_for_plain_clients(&it.name)))
                .collect();
            self.wait_for(Law::EverythingHeals, |run| {
                let world = run.cluster(place);
                let lost = world.lost();
                world.due.retain(|at| lost.iter().all(|(other, _)| other != at));
                let unanswered = world.unanswered_batch().map(|(at, _)| at);
                let (due, unread): (Vec<_>, _) = (world.due.iter().chain(&unanswered).collect(), world.unread());
                let what = || format!("{due:?} take no write, and nobody reads {unread:?}; {}", world.unsettled());
                (!due.is_empty() || !unread.is_empty()).then(what)
            })?;
            self.cluster(place).silence_members();
            self.wait_for(Law::EverythingHeals, |run| {
                let world = run.cluster(place);
                (!world.is_settled()).then(|| world.unsettled())
            })?;
            let world: &mut World = self.cluster(place);
            let verdict = world.judge_lost().and_then(|()| world.judge());
            let verdict =
                verdict.and_then(|()| world.nodes.values().try_for_each(|node| world.laws.judge_strays(node)));
            verdict.map_err(|text| world.trace.locate(text))?;
        }
        self.tally.sometimes(Sometimes::MixedRunEnded);
        Ok(())
    }

    /// Whether a partition that the link or a backup needs has no sound copy left, while all others have healed.
    pub(super) fn lacks_last_copy(&mut self) -> bool {
        self.plan.is_mixed()
            && self.clusters().all(|it| it.is_healed())
            && self.clusters().any(|it| it.lacks_needed_copy())
    }
}

impl World {
    fn lacks_needed_copy(&self) -> bool {
        self.lost().iter().filter_map(|(at, _)| self.quorum.image.topics.get(at.topic)).any(|topic| {
            if topic.is_internal() || is_linked(&topic.name) {
                self.plan.hopeless || topic.name == LOOSE
            } else {
                self.plan.backup.is_some()
            }
        })
    }
}
