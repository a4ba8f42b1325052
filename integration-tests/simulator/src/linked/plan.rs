//! What a link adds to a plan: the second cluster, the WAN, the topics, the load, and what the operator does.
//!
//! Each part is drawn from a random stream of its own, and most plans lack most faults, so that the ones they have occur often.

use super::Side;
use super::variations::Variation;
use crate::backed::BackupPlan;
use crate::buggify::Point;
use crate::draw::{durable_topic, stream, topic};
use crate::faults::Fault;
use crate::plan::{DURATION_MAX_MS, EVENTS, INPUT, LEDGER, LOOSE, LoadPlan, NetPlan, Plan, TABLE, TopicPlan, within};
use crate::random::Random;
use crate::world::first_prefix;
use protocol::ids::Millis;
use protocol::metadata::names::{LINKS_TOPIC, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How long tombstones are kept in a plan in which the owner stops holding back: the least lag for which a link copies anew.
pub(super) const TOMBSTONES_MS: Millis = links::limits::RECOPY_LAG_MS_MIN;

/// The topic that is created after the link.
pub(super) const LATE: &str = "late";
/// The linked topic with one replica, which no transaction ties to the others.
pub(super) const SCRATCH: &str = "scratch";
/// The offsets of the source connector.
pub(super) const POSITIONS: &str = "positions";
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
        /// The operator creates a topic that the link selects.
        AddTopic,
        /// The operator adds a partition to the pipelines' output.
        GrowTopic,
        /// The operator changes a config of that topic.
        Reconfigure,
        /// One topic is offline at the owner for so long that the cuts become partial.
        TopicOffline,
        /// The operator deletes the topic that was added, or restores it.
        DeleteTopic,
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

/// What the two clusters do not share. The fields are those of [`Plan`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ClusterPlan {
    brokers: Vec<u32>,
    pub(super) clocks: Vec<u64>,
    pub(crate) fault_pause_ms: (Millis, Millis),
    #[serde(with = "crate::buggify::by_name")]
    pub(crate) buggify: u64,
    pub(crate) faults: BTreeMap<Fault, u64>,
    net: NetPlan,
    pub(crate) backup: Option<BackupPlan>,
}

/// The link of a plan. The plan's own cluster is the east.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LinkPlan {
    /// When the operator creates the link.
    pub(super) link_at_ms: Millis,
    /// The link's bound.
    pub(super) max_lag_ms: Option<Millis>,
    /// The shortest and the longest time between the end of one incident and the next.
    pub(super) incident_pause_ms: (Millis, Millis),
    /// The percentage of changes of the link's state after which a broker that coordinates links dies.
    pub(super) crash_percent: u64,
    /// Failovers use `--at-cut`.
    #[serde(default)]
    pub(super) fails_over_at_cut: bool,
    /// Idempotent producers that follow the owner. Each cluster also has one that never leaves it.
    pub(super) producers: usize,
    /// Exactly-once pipelines, each with a group and a transactional id.
    pub(super) pipelines: usize,
    /// The longest time between two batches of a producer, or two transactions of a pipeline.
    pub(super) pause_ms: Millis,
    #[serde(default)]
    pub(super) variations: Vec<Variation>,
    /// The kinds of incidents, with their relative frequencies.
    pub(super) incidents: BTreeMap<Incident, u64>,
    pub(super) wan: WanPlan,
    pub(crate) west: ClusterPlan,
}

/// Whether the link copies the topic of this name. Such topics are created in the east, and all others in both clusters.
pub(crate) fn is_linked(topic: &str) -> bool {
    [INPUT, LEDGER, EVENTS, TABLE, LOOSE, LATE, SCRATCH, POSITIONS].contains(&topic)
}

/// Replaces the cluster, topics and load of a basic plan by those of a link.
pub(crate) fn add_link(plan: &mut Plan) {
    let seed = plan.seed;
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
            Incident::AddTopic | Incident::GrowTopic | Incident::Reconfigure | Incident::TopicOffline => 0,
            Incident::DeleteTopic => 0,
            _ => 50,
        };
        (incident, always + if rng.chance(percent) { rng.between(1, 5) } else { 0 })
    };
    let incidents: BTreeMap<_, _> = Incident::ALL.into_iter().map(weight).filter(|(_, weight)| *weight > 0).collect();
    let tombstones_ms = if incidents.contains_key(&Incident::ShortOfRoom) { TOMBSTONES_MS } else { 500 };
    let near_ms = *rng.one_of(&[5, 40, 75]);
    let mut pick = |calm: &[u64], rough: &[u64]| *rng.one_of(if is_calm { calm } else { rough });
    let wan = WanPlan {
        delay_ms: (near_ms, near_ms + pick(&[2, 30], &[2, 30, 200])),
        loss: pick(&[0], &[0, 0, 3, 10]),
        late: pick(&[0, 0, 10], &[0, 10, 40]),
    };
    let (crash_percent, link_at_ms) = (pick(&[0, 10], &[0, 10, 40]), pick(&[1_500], &[1_500, 4_000, 9_000]));
    plan.link = Some(LinkPlan {
        link_at_ms,
        max_lag_ms: *rng.one_of(&[None, None, Some(5_000), Some(8_000)]),
        incident_pause_ms: *rng.one_of(&[(500, 2_500), (1_500, 5_000)]),
        crash_percent,
        fails_over_at_cut: stream(seed, "at cut").chance(20),
        producers: *rng.one_of(&[1, 2, 3]),
        pipelines: *rng.one_of(&[1, 2, 3]),
        pause_ms: *rng.one_of(&[200, 400]),
        variations: Vec::new(),
        incidents,
        wan,
        west: ClusterPlan::of(&mut stream(seed, "west"), is_calm),
    });
    ClusterPlan::of(&mut stream(seed, "east"), is_calm).apply_to(plan);
    (plan.faults_from_ms, plan.faults_until_ms) = (FAULTS_FROM_MS, 45_000);
    (plan.vitals, plan.load) = (false, LoadPlan::default());
    plan.configs.insert("retention.check.interval.ms".to_owned(), "1000".to_owned());
    let internal = [(OFFSETS_TOPIC, 2), (TRANSACTIONS_TOPIC, 2), (LINKS_TOPIC, 1)];
    plan.topics = internal.map(|(name, partitions)| durable_topic(name, partitions)).into();
    plan.topics.extend(topics(&mut stream(seed, "linked topics"), tombstones_ms));
}

/// Lets the linked topics change, and in half of the plans lets one of them fail.
pub(crate) fn add_topic_changes(plan: &mut Plan, rng: &mut Random) {
    let Some(link) = &mut plan.link else { return };
    link.incidents.extend([(Incident::AddTopic, 5), (Incident::GrowTopic, 5), (Incident::Reconfigure, 3)]);
    link.incidents.insert(Incident::DeleteTopic, 8);
    if rng.chance(50) {
        link.incidents.insert(Incident::TopicOffline, 12);
        plan.topics.push(topic(SCRATCH, 1, 1, "sync", 1));
    }
}

impl LinkPlan {
    /// The plan of one of the two clusters.
    pub(super) fn cluster(&self, whole: &Plan, side: Side) -> Plan {
        let mut seeds = stream(whole.seed, side.name());
        let mut plan = whole.with_seed(seeds.number());
        if side == Side::West {
            if self.variations.contains(&Variation::EqualPrefixes) {
                let of_east = first_prefix(self.cluster(whole, Side::East).seed);
                while first_prefix(plan.seed) != of_east {
                    plan.seed = seeds.number();
                }
            }
            self.west.clone().apply_to(&mut plan);
            if whole.is_mixed() {
                // Goals, observers and spares were drawn for one layout.
                (plan.brokers, plan.controllers) = (whole.brokers.clone(), whole.controllers.clone());
                plan.clocks = self.west.clocks.iter().copied().cycle().take(whole.clocks.len()).collect();
                plan.net.far_ms = whole.net.far_ms;
            }
            plan.topics.retain(|topic| !is_linked(&topic.name));
        }
        plan
    }

    /// Refuses values with which the simulator would panic or never end.
    pub(crate) fn validate(&self, whole: &Plan) -> Result<(), String> {
        self.cluster(whole, Side::West).validate_cluster().map_err(|error| format!("west: {error}"))?;
        within("link_at_ms", self.link_at_ms, 0..=whole.faults_until_ms)?;
        within("the end of incident_pause_ms", self.incident_pause_ms.1, 1..=DURATION_MAX_MS)?;
        within("the start of incident_pause_ms", self.incident_pause_ms.0, 1..=self.incident_pause_ms.1)?;
        within("crash_percent", self.crash_percent, 0..=100)?;
        within("producers", self.producers as u64, 1..=100)?;
        within("pipelines", self.pipelines as u64, 0..=100)?;
        within("pause_ms", self.pause_ms, 20..=DURATION_MAX_MS)?;
        self.incidents.values().try_for_each(|weight| within("a weight in incidents", *weight, 1..=1_000))?;
        within("the end of wan.delay_ms", self.wan.delay_ms.1, 1..=1_000)?;
        within("the start of wan.delay_ms", self.wan.delay_ms.0, 1..=self.wan.delay_ms.1)
    }
}

impl ClusterPlan {
    fn apply_to(self, plan: &mut Plan) {
        plan.controllers = self.brokers.iter().copied().take(3).collect();
        (plan.brokers, plan.clocks, plan.net, plan.backup) = (self.brokers, self.clocks, self.net, self.backup);
        (plan.faults, plan.fault_pause_ms, plan.buggify) = (self.faults, self.fault_pause_ms, self.buggify);
    }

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
            backup: None,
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
    let retained = [("retention.bytes", "40000")];
    let ledger = durable_topic(LEDGER, *rng.one_of(&[2, 3]));
    let mut topics = vec![durable_topic(INPUT, 1), if rng.chance(15) { ledger.with(&retained) } else { ledger }];
    if rng.chance(50) {
        topics.push(durable_topic(EVENTS, 1).with(&retained));
    }
    if rng.chance(50) || tombstones_ms == TOMBSTONES_MS {
        let (policy, kept_ms) = (*rng.one_of(&["compact", "compact,delete"]), tombstones_ms.to_string());
        let configs = [
            ("cleanup.policy", policy),
            ("min.cleanable.dirty.ratio", "0.01"),
            ("delete.retention.ms", kept_ms.as_str()),
        ];
        topics.push(durable_topic(TABLE, 1).with(&configs));
    }
    if rng.chance(30) {
        topics.push(topic(LOOSE, 1, 2, "os", 1));
    }
    topics
}
