//! The balancer: decides which replicas and leaderships should move. Each goal matters only within what the earlier ones leave:
//!
//! 1. Every partition meets its survival goal.
//! 2. The replicas of a broker that is gone are made again elsewhere.
//! 3. No disk is too full.
//! 4. Bytes, leaders' traffic and the numbers of replicas and leaders are even.
//!
//! Planning looks at every partition, so it is not part of a batch. The caller takes a [`Snapshot`], calls [`plan`] on another thread, and
//! queues what [`Plan::next_command`] returns. The decider checks each step again (`begin`), so an outdated plan does no harm.

pub(super) mod begin;
pub(crate) mod describe;
mod gauge;
mod leaders;
mod model;
mod repair;
mod schedule;
mod sizes;
mod snapshot;
mod summary;
mod survival;
mod waits;

pub use snapshot::Snapshot;

use model::Model;
use protocol::ids::{BrokerId, Millis, PartitionEpoch, TopicPartition};
use protocol::metadata::configs::{BALANCE_MODE, BALANCE_PAUSED};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use std::collections::BTreeMap;

/// The setting `balance.mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Off,
    /// Goals 1 to 3.
    Repair,
    /// All goals.
    Continuous,
}

impl Mode {
    pub fn of(image: &MetadataImage) -> Self {
        match image.config_value(ConfigResource::Cluster, BALANCE_MODE) {
            Some("continuous") => Self::Continuous,
            Some("repair") => Self::Repair,
            _ => Self::Off,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Repair => "repair",
            Self::Continuous => "continuous",
        }
    }

    fn allows(self, reason: Reason) -> bool {
        self == Self::Continuous || (self == Self::Repair && reason.is_repair())
    }
}

fn is_paused(image: &MetadataImage) -> bool {
    image.config_value(ConfigResource::Cluster, BALANCE_PAUSED) == Some("true")
}

/// Why a partition changes, the most urgent first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A move is cancelled, because the broker that it copies to is away.
    TargetAway,
    /// A replica is on a broker that is gone.
    BrokerGone,
    /// The replicas are not spread as the survival goal asks.
    Goal,
    /// A replica is on a disk that is too full.
    DiskFull,
    /// Another replica leads, to even out traffic or the number of leaders. Nothing is copied.
    Leader,
    /// Evens out bytes or the number of replicas.
    Size,
    /// Evens out leaders' traffic where changing leaders is not enough.
    Traffic,
}

impl Reason {
    pub const ALL: [Self; 7] =
        [Self::TargetAway, Self::BrokerGone, Self::Goal, Self::DiskFull, Self::Leader, Self::Size, Self::Traffic];

    /// Its name in metrics and in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::TargetAway => "target-away",
            Self::BrokerGone => "broker-gone",
            Self::Goal => "survival-goal",
            Self::DiskFull => "disk-full",
            Self::Leader => "even-leaders",
            Self::Size => "even-disks",
            Self::Traffic => "even-traffic",
        }
    }

    pub fn is_repair(self) -> bool {
        self < Self::Leader
    }

    /// Whether an observer of the partition may become a replica. That would not relieve a full disk, whose broker may get the next observer.
    fn may_take_observer(self) -> bool {
        matches!(self, Self::BrokerGone | Self::Goal)
    }
}

/// One planned change of one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub at: TopicPartition,
    /// The state for which the step was planned.
    pub partition_epoch: PartitionEpoch,
    /// The replicas that the partition has, or is moving to.
    pub from: Vec<BrokerId>,
    /// The replicas that it gets, in order of preference.
    pub to: Vec<BrokerId>,
    pub reason: Reason,
    /// How much has to be copied.
    pub bytes: u64,
    /// For how long evening out rests after this step has begun. It grows with the partition's share of all traffic.
    pub rest_ms: Millis,
}

impl Step {
    fn added(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }

    fn removed(&self) -> impl Iterator<Item = BrokerId> + '_ {
        self.from.iter().copied().filter(|broker| !self.to.contains(broker))
    }
}

/// A repair that cannot be made until somebody acts, or that has long waited for a spare broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stuck {
    pub what: String,
    pub why: String,
    /// What to do, with commands in backquotes.
    pub next: String,
}

/// An amount of work.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Effort {
    pub moves: u64,
    pub bytes: u64,
}

/// What one broker holds and leads.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Share {
    pub replicas: u64,
    pub bytes: u64,
    pub leaders: u64,
    /// Bytes a second that are written to and read from the partitions that it leads.
    pub traffic: u64,
}

/// A broker's share now, and once the plan has been carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BrokerShare {
    pub broker: BrokerId,
    pub now: Share,
    pub planned: Share,
    /// How full its disk is, if that is known.
    pub disk_percent: Option<u64>,
}

/// Everything that the balancer wants to do. A controller that becomes active starts from the default.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// In the order in which they should begin, at most one for each partition.
    pub steps: Vec<Step>,
    /// Why more steps may follow later.
    pub waits_for: Vec<String>,
    /// Whether one of those waits may hold up a repair.
    pub may_repair_later: bool,
    pub stuck: Vec<Stuck>,
    /// What is left as it is on purpose.
    pub notes: Vec<String>,
    pub shares: Vec<BrokerShare>,
    /// The steps, and the rest of the moves in progress.
    pub left: Effort,
    /// All work since there was last nothing to do, including what is left.
    pub total: Effort,
    /// How long what is left takes, at `reassignment.bytes.per.second` and with the rests between steps.
    pub seconds_left: u64,
    /// For how many milliseconds of rest steps may begin. Negative while evening out rests.
    credit_ms: i64,
    made_at: Millis,
    /// Since when every plan has found the leaders uneven.
    leaders_uneven_since: Option<Millis>,
    /// When each broker was last seen to have lost a replica. Its disk shows that only a while later.
    shrank_at: BTreeMap<BrokerId, Millis>,
    /// Since when repairs have waited for a spare broker, by the broker that is gone (None for survival goals).
    spare_awaited_since: BTreeMap<Option<BrokerId>, Millis>,
}

/// Whether a plan waits for brokers to settle and for an imbalance to last.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Timing {
    Patient,
    AtOnce,
}

/// Plans what `balance.mode` allows. Steps of `previous` that have not begun are kept while they still make sense, so that the balancer
/// finishes what it has started instead of stopping at the edge of its tolerance.
pub fn plan(image: &MetadataImage, snapshot: &Snapshot, previous: &Plan) -> Plan {
    plan_for(image, snapshot, previous, Mode::of(image), Timing::Patient)
}

/// What the balancer would do in the mode `continuous`, once its waiting times are over. It is only for showing.
pub fn preview(image: &MetadataImage, snapshot: &Snapshot, previous: &Plan) -> Plan {
    plan_for(image, snapshot, previous, Mode::Continuous, Timing::AtOnce)
}

fn plan_for(image: &MetadataImage, snapshot: &Snapshot, previous: &Plan, mode: Mode, timing: Timing) -> Plan {
    let mut model = Model::new(image, snapshot, timing);
    let (shrank_at, credit_ms) = (summary::shrank_at(&model, previous), previous.credit_at(image, snapshot.now));
    let mut plan = Plan { shrank_at, credit_ms, made_at: snapshot.now, ..Plan::default() };
    if mode != Mode::Off {
        plan.waits_for = waits::absences(&model);
        repair::repair(&mut model, previous, &mut plan);
        plan.may_repair_later = !plan.waits_for.is_empty();
    }
    if mode == Mode::Continuous && plan.waits_for.is_empty() {
        even_out(&mut model, previous, &mut plan);
    }
    summary::finish(&model, previous, plan)
}

fn even_out(model: &mut Model<'_>, previous: &Plan, plan: &mut Plan) {
    plan.waits_for = waits::unrest(model);
    if !plan.waits_for.is_empty() {
        return;
    }
    for step in previous.steps.iter().filter(|step| !step.reason.is_repair()) {
        model.keep_step(step);
    }
    plan.waits_for.extend(waits::unknown_loads(model));
    if plan.waits_for.is_empty() {
        let replicas_move = sizes::even_out(model);
        leaders::even_out(model, replicas_move, previous, plan);
    }
}

#[cfg(test)]
mod tests;
