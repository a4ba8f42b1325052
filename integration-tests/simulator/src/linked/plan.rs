//! A plan holds everything that decides a run with a link: both clusters and their faults, the WAN, the topics, the load, and
//! what the operator does. The same plan always gives the same run.
//!
//! Each part is drawn from a random stream of its own, and most plans lack most faults, so that the ones they have occur often.

use super::Side;
use crate::buggify::Point;
use crate::draw::{basic_plan, durable_topic, stream, topic};
use crate::faults::Fault;
use crate::plan::{DURATION_MAX_MS, LEDGER, NetPlan, Plan, TABLE, TopicPlan, within};
use crate::random::Random;
use protocol::ids::Millis;
use protocol::metadata::names::{LINKS_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

/// The topic that pipelines read. It has one partition.
pub(super) const INPUT: &str = "input";
/// The topic whose old records are removed, by retention and on request.
pub(super) const EVENTS: &str = "events";
/// The topic that does not sync, so that a power failure of its whole cluster ends in an unclean election.
pub(super) const LOOSE: &str = "loose";

/// How long tombstones are kept in a plan in which the owner stops holding back: the least lag for which a link copies anew.
pub(super) const TOMBSTONES_MS: Millis = links::limits::RECOPY_LAG_MS_MIN;

/// When the first fault strikes. The topics exist by then.
const FAULTS_FROM_MS: Millis = 5_000;

/// Faults within a cluster. None of them destroys a synced record, so every loss is the link's.
pub(crate) const FAULTS: [Fault; 14] = [
    Fault::Kill,
    Fault::PowerFailure,
    Fault::Blackout,
    Fault::Pause,
    Fault::Stop,
    Fault::Depose,
    Fault::DeposeInFlight,
    Fault::LagController,
    Fault::PairSplit,
    Fault::OneWaySplit,
    Fault::Isolated,
    Fault::ControllersUnreachable,
    Fault::SlowDisk,
    Fault::WallClockJump,
];

/// The buggify points that a cluster may have.
pub(crate) const POINTS: [Point; 16] = [
    Point::SlowFlush,
    Point::FlushAtOnce,
    Point::SlowRegistry,
    Point::LateTimers,
    Point::FeedTrickles,
    Point::FeedSnapshots,
    Point::FeedCoalesces,
    Point::StandbysLag,
    Point::SlowCommit,
    Point::CommandsWait,
    Point::AnswersLost,
    Point::LargeBatches,
    Point::QuickRestart,
    Point::LongOutages,
    Point::StreamsBreak,
    Point::NoJournal,
];

planted::listed! {
    /// Something that the operator does, or that happens to a whole cluster or to the WAN.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Incident {
        /// A switchover.
        Switchover,
        /// A switchover that is cancelled a moment later, in either cluster.
        CancelledSwitchover,
        /// A switchover during which the owner is lost, and a failover.
        InterruptedSwitchover,
        /// All brokers of the owner die for a while, and the operator fails over.
        OwnerLost,
        /// The WAN is split, the owner runs on, and the operator fails over.
        FailoverBehindSplit,
        /// The operator fails over although nothing is wrong.
        NeedlessFailover,
        /// The WAN is split in both directions or in one.
        Split,
        /// All brokers of one cluster lose power.
        Blackout,
        /// A broker of the mirror stays down for a long time.
        LongSleep,
        /// The WAN is split, and records are deleted at the owner.
        Overtake,
        /// The WAN is split for longer than tombstones are kept, while the owner is short of room and stops holding back.
        ShortOfRoom,
        /// The operator pauses the link in either cluster, and resumes it later in either.
        Pause,
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WanPlan {
    /// The shortest and the longest usual time that a message takes in one direction.
    pub(super) delay_ms: (Millis, Millis),
    /// How many of a thousand messages are lost.
    pub(super) loss: u64,
    /// How many of a thousand messages take up to three seconds.
    pub(super) late: u64,
}

/// One of the clusters. The fields are those of [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterPlan {
    brokers: Vec<u32>,
    clocks: Vec<u64>,
    fault_pause_ms: (Millis, Millis),
    #[serde(with = "crate::buggify::by_name")]
    buggify: u64,
    faults: BTreeMap<Fault, u64>,
    net: NetPlan,
}

/// Everything that decides a run with a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkPlan {
    /// The seed of the random choices made during the run.
    pub seed: u64,
    /// When the operator creates the link.
    pub(super) link_at_ms: Millis,
    /// When faults and incidents end.
    pub(super) faults_until_ms: Millis,
    /// The link's bound.
    pub(super) max_lag_ms: Option<Millis>,
    /// The shortest and the longest time between the end of one incident and the next.
    pub(super) incident_pause_ms: (Millis, Millis),
    /// The percentage of changes of the link's state after which a broker that coordinates links dies.
    pub(super) crash_percent: u64,
    /// Idempotent producers that follow the owner. Each cluster also has one that never leaves it.
    pub(super) producers: usize,
    /// Exactly-once pipelines, each with a group and a transactional id.
    pub(super) pipelines: usize,
    /// The longest time between two batches of a producer, or two transactions of a pipeline.
    pub(super) pause_ms: Millis,
    /// The kinds of incidents, with their relative frequencies.
    pub(super) incidents: BTreeMap<Incident, u64>,
    pub(super) wan: WanPlan,
    east: ClusterPlan,
    west: ClusterPlan,
    /// The link's topics, which are created in the east.
    pub(super) topics: Vec<TopicPlan>,
}

impl LinkPlan {
    /// The plan of a seed.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let mut rng = stream(seed, "link");
        // A mirror refuses a switchover unless it is well, so some plans have few faults between their incidents.
        let is_calm = rng.chance(40);
        let weight = |incident: Incident| {
            let mut rng = stream(seed, &format!("incident {incident:?}"));
            let always = match incident {
                Incident::Switchover if is_calm => 10,
                Incident::Switchover | Incident::OwnerLost => 3,
                _ => 0,
            };
            let percent = match incident {
                Incident::ShortOfRoom => 12,
                Incident::Pause => 25,
                _ => 50,
            };
            (incident, always + if rng.chance(percent) { rng.between(1, 5) } else { 0 })
        };
        let incidents: BTreeMap<_, _> =
            Incident::ALL.into_iter().map(weight).filter(|(_, weight)| *weight > 0).collect();
        let tombstones_ms = if incidents.contains_key(&Incident::ShortOfRoom) { TOMBSTONES_MS } else { 500 };
        let near_ms = *rng.one_of(&[5, 40, 75]);
        let mut pick = |calm: &[u64], rough: &[u64]| *rng.one_of(if is_calm { calm } else { rough });
        let wan = WanPlan {
            delay_ms: (near_ms, near_ms + pick(&[2, 30], &[2, 30, 200])),
            loss: pick(&[0], &[0, 0, 3, 10]),
            late: pick(&[0, 0, 10], &[0, 10, 40]),
        };
        let (crash_percent, link_at_ms) = (pick(&[0, 10], &[0, 10, 40]), pick(&[1_500], &[1_500, 4_000, 9_000]));
        Self {
            seed,
            link_at_ms,
            faults_until_ms: 45_000,
            max_lag_ms: *rng.one_of(&[None, None, Some(5_000), Some(8_000)]),
            incident_pause_ms: *rng.one_of(&[(500, 2_500), (1_500, 5_000)]),
            crash_percent,
            producers: *rng.one_of(&[1, 2, 3]),
            pipelines: *rng.one_of(&[1, 2, 3]),
            pause_ms: *rng.one_of(&[200, 400]),
            incidents,
            wan,
            east: ClusterPlan::of(&mut stream(seed, "east"), is_calm),
            west: ClusterPlan::of(&mut stream(seed, "west"), is_calm),
            topics: topics(&mut stream(seed, "linked topics"), tombstones_ms),
        }
    }

    /// Reads a plan file.
    ///
    /// # Errors
    /// The file cannot be read, or is not a valid plan. The message names the file and the field.
    pub fn read(path: &Path) -> Result<Self, String> {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        text.and_then(|text| Self::from_toml(&text)).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Parses the text of a plan file.
    ///
    /// # Errors
    /// A field is missing, unknown or out of range.
    pub fn from_toml(text: &str) -> Result<Self, String> {
        let plan: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        plan.validate()?;
        Ok(plan)
    }

    /// The text of a plan file.
    #[must_use]
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("a plan has only numbers, strings, lists and tables")
    }

    /// The same circumstances with other random choices during the run.
    #[must_use]
    pub fn with_seed(&self, seed: u64) -> Self {
        Self { seed, ..self.clone() }
    }

    /// The plan of one cluster. Its own applications never start, so its load plays no part.
    pub(super) fn cluster(&self, side: Side) -> Plan {
        let ClusterPlan { brokers, clocks, fault_pause_ms, buggify, faults, net } =
            [&self.east, &self.west][side].clone();
        let internal = [(OFFSETS_TOPIC, 2), (TRANSACTIONS_TOPIC, 2), (LINKS_TOPIC, 1)];
        let internal = internal.into_iter().map(|(name, partitions)| durable_topic(name, partitions));
        let linked = self.topics.iter().filter(|_| side == Side::East).cloned();
        Plan {
            seed: stream(self.seed, side.name()).number(),
            controllers: brokers.iter().copied().take(3).collect(),
            brokers,
            vitals: false,
            clocks,
            faults_from_ms: FAULTS_FROM_MS.min(self.faults_until_ms),
            faults_until_ms: self.faults_until_ms,
            fault_pause_ms,
            buggify,
            faults,
            configs: [("retention.check.interval.ms".to_owned(), "1000".to_owned())].into(),
            net,
            topics: internal.chain(linked).collect(),
            ..basic_plan(0)
        }
    }

    /// Refuses values with which the simulator would panic or never end.
    fn validate(&self) -> Result<(), String> {
        for side in Side::BOTH {
            self.cluster(side).validate().map_err(|error| format!("{side}: {error}"))?;
        }
        within("link_at_ms", self.link_at_ms, 0..=self.faults_until_ms)?;
        within("the end of incident_pause_ms", self.incident_pause_ms.1, 1..=DURATION_MAX_MS)?;
        within("the start of incident_pause_ms", self.incident_pause_ms.0, 1..=self.incident_pause_ms.1)?;
        within("crash_percent", self.crash_percent, 0..=100)?;
        within("producers", self.producers as u64, 1..=100)?;
        within("pipelines", self.pipelines as u64, 0..=100)?;
        within("pause_ms", self.pause_ms, 20..=DURATION_MAX_MS)?;
        self.incidents.values().try_for_each(|weight| within("a weight in incidents", *weight, 1..=1_000))?;
        within("the end of wan.delay_ms", self.wan.delay_ms.1, 1..=1_000)?;
        within("the start of wan.delay_ms", self.wan.delay_ms.0, 1..=self.wan.delay_ms.1)?;
        match [INPUT, LEDGER].into_iter().find(|name| self.topics.iter().all(|topic| topic.name != *name)) {
            Some(name) => Err(format!("topics lacks {name}, which the pipelines need")),
            None => Ok(()),
        }
    }
}

impl ClusterPlan {
    fn of(rng: &mut Random, is_calm: bool) -> Self {
        let dcs = *rng.one_of(&[1, 1, 3]);
        let brokers: Vec<u32> = (0..*rng.one_of(&[3_u32, 3, 4])).map(|number| number % dcs).collect();
        // Often all clocks of a cluster err in the same direction, which is the worst case for the bound.
        let (slowest, fastest) = *rng.one_of(&[(1_000, 1_000), (960, 1_040), (960, 960), (1_040, 1_040)]);
        let mut faults = BTreeMap::from([(Fault::Kill, 2)]);
        for fault in FAULTS {
            if rng.chance(35) {
                *faults.entry(fault).or_default() += rng.between(1, 6);
            }
        }
        let pauses_ms = [(2_000, 9_000), (5_000, 20_000), (15_000, 40_000)];
        Self {
            clocks: (0..brokers.len() + 3).map(|_| rng.between(slowest, fastest)).collect(),
            brokers,
            fault_pause_ms: if is_calm { (20_000, 50_000) } else { *rng.one_of(&pauses_ms) },
            buggify: Point::bits(POINTS.into_iter().filter(|_| rng.chance(if is_calm { 8 } else { 20 }))),
            faults,
            net: NetPlan {
                near_ms: rng.between(2, 6),
                far_ms: if dcs == 1 { 0 } else { rng.between(0, 8) },
                loss: if is_calm { 0 } else { *rng.one_of(&[0, 0, 2, 5]) },
                twice: *rng.one_of(&[0, 0, 30]),
                late: *rng.one_of(&[0, 0, 3]),
            },
        }
    }
}

fn topics(rng: &mut Random, tombstones_ms: Millis) -> Vec<TopicPlan> {
    let with = |mut topic: TopicPlan, configs: &[(&str, &str)]| {
        topic.configs.extend(configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        topic
    };
    let retained = [("retention.bytes", "40000")];
    let ledger = durable_topic(LEDGER, *rng.one_of(&[2, 3]));
    let mut topics = vec![durable_topic(INPUT, 1), if rng.chance(15) { with(ledger, &retained) } else { ledger }];
    if rng.chance(50) {
        topics.push(with(durable_topic(EVENTS, 1), &retained));
    }
    if rng.chance(50) || tombstones_ms == TOMBSTONES_MS {
        let (policy, kept_ms) = (*rng.one_of(&["compact", "compact,delete"]), tombstones_ms.to_string());
        let configs = [
            ("cleanup.policy", policy),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("delete.retention.ms", kept_ms.as_str()),
        ];
        topics.push(with(durable_topic(TABLE, 1), &configs));
    }
    if rng.chance(30) {
        topics.push(topic(LOOSE, 1, 2, "os", 1));
    }
    topics
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_is_read_back_as_it_was_written() {
        for plan in (1..50).map(LinkPlan::of) {
            assert_eq!(LinkPlan::from_toml(&plan.to_toml()), Ok(plan));
        }
    }

    #[test]
    fn a_wrong_plan_is_refused_with_the_name_of_the_field() {
        let text = LinkPlan::of(1).to_toml();
        for (right, wrong, named) in [
            ("faults_until_ms = 45000", "faults_until_ms = 10", "link_at_ms is"),
            ("clocks = [", "clocks = [1000, ", "east: the number of clocks"),
            ("name = \"input\"", "name = \"other\"", "topics lacks input"),
        ] {
            let error = LinkPlan::from_toml(&text.replace(right, wrong)).expect_err(wrong);
            assert!(error.contains(named), "{error}");
        }
    }
}
