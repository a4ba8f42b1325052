//! The features that a run may have on top of its basic plan: workloads, operators' commands, disasters, and circumstances
//! that provoke a rare race.
//!
//! Each feature is drawn from a random stream of its own. A link and a backup bring their own applications and laws, and meet the
//! features of core runs only if the run is mixed. Features only change the plan.

use super::backed::add_backup;
use super::buggify::Point;
use super::draw::{basic_plan, durable_topic, stream, topic};
use super::faults::Fault;
use super::layouts;
use super::linked::{Side, add_link, add_topic_changes};
use super::plan::{GroupPlan, LEDGER, Plan, Protocol, TABLE, TopicPlan};
use super::sometimes::Sometimes;
use super::tally::Tally;
use super::twists::add_twists;
use crate::random::Random;
use protocol::ids::Millis;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::collections::{BTreeMap, BTreeSet};

/// When faults begin in a run whose workload needs its topics to exist first.
const TOPICS_EXIST_MS: Millis = 6_000;

/// The pause between the requests of a client that has to fill segments or keep replication busy.
const BUSY_PAUSE_MS: Millis = 60;

/// With longer pauses between faults, most runs would end before any damage or recovery.
const FAULT_PAUSE_MS_MAX: (Millis, Millis) = (2_000, 9_000);

/// The most features that a run is given to cover missing pairs. With more, the cluster is down too often for all to work.
const COMBINED_MAX: usize = 8;

/// The faults that [`Feature::CoreFaults`] adds, with their weights. None of them destroys a synced record.
const CORE_FAULTS: [(Fault, u64); 15] = [
    (Fault::SickSync, 4),
    (Fault::SickSyncEverywhere, 1),
    (Fault::WriteError, 4),
    (Fault::FullDisk, 4),
    (Fault::HangingDisk, 2),
    (Fault::PauseController, 2),
    (Fault::RestartController, 2),
    (Fault::DcPowerFailure, 1),
    (Fault::DcSplit, 1),
    (Fault::DcSplitOneWay, 1),
    (Fault::Flapping, 1),
    (Fault::LeaderIsolated, 1),
    (Fault::SiteKilled, 2),
    (Fault::SiteFrozen, 1),
    (Fault::SiteIsolated, 1),
];

planted::listed! {
    /// Something that a run may have or lack. On the command line its name is in kebab case.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Feature {
        /// A second cluster mirrors the first, and the operator switches over and fails over.
        Link,
        /// The first cluster has a backup, from which the operator restores topics.
        Backup,
        /// The cluster that begins as the mirror has one.
        MirrorBackup,
        /// In the end, each cluster with a backup is lost and restored into an empty one.
        WholeRestore,
        /// A copy of a cluster with a backup starts beside it.
        Clone,
        /// Linked topics are added, grown and reconfigured, and one is offline for so long that the cuts become partial.
        TopicChanges,
        /// Clusters with a link or a backup also have failing disks, outages of sites and controllers, and any buggify point.
        CoreFaults,
        /// A link or a backup has some of its rarer commands, applications and disasters.
        Variations,
        /// Clusters with a link or a backup also have the plain clients and the features of core runs.
        Mixed,
        /// Brokers scrub their logs, and mend damage from other replicas.
        Mending,
        /// Disks are damaged and replaced, and objects of a backup are damaged and lost.
        Damage,
        /// One of the layouts with 3, 2.5 or 2 data centres, and a drill after the faults.
        Layout,
        /// Two consumer groups, one for each protocol.
        Groups,
        /// Transactional producers, and consumers that read only committed records.
        Transactions,
        /// A compacted topic, and brokers that stay down for longer than its tombstones are kept.
        Compaction,
        /// Topics with `retention.bytes` or `retention.ms`, transactional and compacted ones among them.
        Retention,
        /// Consumers delete the records that they have read, also in transactional and compacted topics.
        DeleteRecords,
        /// Operators move replicas, cancel moves and drain brokers.
        Moves,
        /// Operators delete, restore and grow topics, change configs, elect preferred leaders and stop brokers.
        Administration,
        /// All controllers are lost from time to time, and recovered from a broker's metadata.
        Recoveries,
        /// Disk faults may destroy the last copy of a record.
        Hopeless,
        /// A leader's request to add a follower to the ISR is delayed. Meanwhile the follower restarts with fewer records.
        LateIsrChanges,
        /// A follower acknowledges records, loses them with its power or its disk, and subscribes again. Only then does the
        /// leader read the acknowledgement from the old stream.
        StaleAcks,
        /// An isolated leader begins a flush, then follows another leader and truncates its log. Only then does it learn
        /// that the flush is done, and its power fails.
        LateFlushes,
        /// A topic's flush policy is weakened, and all brokers lose power before they have saved the new policy.
        WeakenedFlushPolicy,
        /// Controllers lag and feeds break, so that a broker follows a controller that is behind it.
        LaggingControllers,
        /// The balancer runs, brokers are added, and brokers are gone for good.
        Balancer,
        /// The cluster has a survival goal, and topics leave their replicas and their rule to it.
        SurvivalGoal,
        /// `dc.loss.policy` is set, and data centres lose power.
        LossPolicy,
        /// Topics have observers.
        Observers,
        /// `leader.locality` is set.
        LeaderLocality,
        /// Operators demote brokers and evacuate data centres.
        Demotions,
        /// Whole data centres are killed, frozen, isolated and split from each other.
        SiteFaults,
        /// Brokers answer heartbeats but are useless: they are isolated from the other brokers, or their disks hang.
        GreyFailures,
        /// Some of the unusual faults, workloads and commands that [`super::Twist`] lists.
        Twists,
    }
}

impl Feature {
    /// The name on the command line.
    #[must_use]
    pub fn name(self) -> String {
        planted::kebab_case(self)
    }

    /// The percentage of seeds that have it.
    fn percent(self) -> u64 {
        match self {
            Self::SurvivalGoal | Self::Variations => 60,
            Self::Twists => 35,
            Self::DeleteRecords | Self::Moves | Self::Administration | Self::Layout => 50,
            Self::Balancer | Self::SiteFaults | Self::GreyFailures | Self::MirrorBackup | Self::WholeRestore => 40,
            Self::LossPolicy | Self::Observers | Self::LeaderLocality | Self::Demotions => 25,
            Self::Groups | Self::Retention | Self::TopicChanges | Self::CoreFaults => 30,
            Self::Transactions | Self::Compaction | Self::Clone | Self::Mixed => 25,
            Self::Recoveries | Self::Backup | Self::Damage => 15,
            Self::Link | Self::Mending => 10,
            Self::Hopeless
            | Self::LateIsrChanges
            | Self::StaleAcks
            | Self::LateFlushes
            | Self::WeakenedFlushPolicy
            | Self::LaggingControllers => 7,
        }
    }

    /// The features of which it needs one to have any effect.
    fn needs(self) -> &'static [Self] {
        match self {
            Self::MirrorBackup | Self::TopicChanges => &[Self::Link],
            Self::CoreFaults | Self::Variations | Self::Mixed => &[Self::Link, Self::Backup],
            Self::WholeRestore | Self::Clone => &[Self::Backup, Self::MirrorBackup],
            _ => &[],
        }
    }

    /// Whether it belongs to core runs, or never occurs in them. None: it belongs to all runs.
    fn is_core(self) -> Option<bool> {
        match self {
            Self::Link | Self::Backup | Self::MirrorBackup | Self::WholeRestore | Self::Clone => Some(false),
            Self::TopicChanges | Self::CoreFaults | Self::Variations | Self::Mixed => Some(false),
            Self::Mending => None,
            Self::Damage | Self::Recoveries | Self::Moves | Self::Demotions | Self::LaggingControllers => None,
            _ => Some(true),
        }
    }

    /// Whether a run can have both without being mixed.
    fn goes_with(self, other: Self) -> bool {
        self.is_core().zip(other.is_core()).is_none_or(|(one, other)| one == other)
    }

    /// Whether a run that had this feature got its work done, rather than only planning it.
    fn worked_in(self, tally: &Tally) -> bool {
        let saw = |what: Sometimes| tally.seen.contains_key(&what);
        match self {
            Self::Link => saw(Sometimes::BatchCopied),
            Self::Backup => saw(Sometimes::CutRead),
            Self::MirrorBackup => saw(Sometimes::MirrorBackedUp),
            Self::WholeRestore => saw(Sometimes::ClusterRestored),
            Self::Clone => saw(Sometimes::CloneNoticed),
            Self::TopicChanges => saw(Sometimes::LinkedTopicAdded) || saw(Sometimes::LinkedTopicGrown),
            Self::CoreFaults => CORE_FAULTS.iter().any(|(fault, _)| tally.faults.contains_key(fault.name())),
            Self::Variations => super::linked::VARIED.iter().chain(super::backed::VARIED).copied().any(saw),
            Self::Mending => saw(Sometimes::DamageMended),
            Self::Damage => tally.wiped > 0 || saw(Sometimes::DamageFound) || saw(Sometimes::DamagedObjectFound),
            Self::Groups => saw(Sometimes::GroupRebalanced) && saw(Sometimes::OffsetCommitted),
            Self::Mixed => saw(Sometimes::MixedRunEnded),
            Self::Transactions => saw(Sometimes::TransactionCommitted) || saw(Sometimes::CutWithinTransaction),
            Self::Compaction => saw(Sometimes::SegmentCompacted),
            Self::Retention => saw(Sometimes::RetentionRan),
            Self::DeleteRecords => saw(Sometimes::RecordsDeleted),
            Self::Moves => saw(Sometimes::MoveEnded),
            Self::Administration => saw(Sometimes::PartitionsAdded) || saw(Sometimes::TopicDeleted),
            Self::Recoveries => saw(Sometimes::ControllersRecovered),
            Self::Hopeless => saw(Sometimes::UnprotectedDiskHurt),
            Self::LateIsrChanges => saw(Sometimes::IsrGrowthDelayed),
            Self::StaleAcks => saw(Sometimes::AckOfBrokenStream),
            Self::LateFlushes => saw(Sometimes::FlushReportedLate),
            Self::WeakenedFlushPolicy => saw(Sometimes::PowerFailureAfterWeakerPolicy),
            Self::LaggingControllers => saw(Sometimes::OlderSnapshotSent),
            Self::Layout | Self::Twists => tally.acked > 0,
            Self::Balancer => saw(Sometimes::BalancerMoved),
            Self::SurvivalGoal => saw(Sometimes::RuleSpansRacksOrSites),
            Self::LossPolicy => saw(Sometimes::SiteLost),
            Self::Observers => saw(Sometimes::PartitionHadObservers),
            Self::LeaderLocality => saw(Sometimes::LeaderElectedInWantedArea),
            Self::Demotions => saw(Sometimes::DemotedLeaderGaveWay),
            Self::SiteFaults => saw(Sometimes::SiteOutage),
            Self::GreyFailures => saw(Sometimes::BrokerAvoided),
        }
    }

    /// Adds the feature to a plan whose first `basic` topics are those of the basic plan.
    fn add_to(self, plan: &mut Plan, basic: usize) {
        let mut rng = stream(plan.seed, &format!("details of {self:?}"));
        match self {
            Self::Link => add_link(plan),
            Self::Backup => add_backup(plan, Side::East),
            Self::MirrorBackup => add_backup(plan, Side::West),
            Self::WholeRestore => plan.backups().for_each(|backup| backup.restores_cluster = true),
            Self::Clone => plan.backups().for_each(|backup| backup.starts_clone = true),
            Self::Damage => plan.backups().for_each(|backup| backup.damages_objects = true),
            Self::TopicChanges => add_topic_changes(plan, &mut rng),
            Self::Variations => {
                super::linked::add_variations(plan);
                super::backed::add_variations(plan);
            }
            Self::CoreFaults => add_points(plan, &mut rng),
            Self::Mixed => super::mixed::add_clients(plan),
            Self::Groups => add_groups(plan, basic, &mut rng),
            // A link and a backup have their pipelines instead.
            Self::Transactions if !plan.is_core() => {}
            Self::Transactions => {
                (plan.load.transactions, plan.load.consumers, plan.faults_from_ms) = (3, 2, TOPICS_EXIST_MS);
                for name in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, LEDGER] {
                    add_topic(plan, durable_topic(name, 2));
                }
            }
            Self::Compaction => add_compaction(plan),
            Self::Retention => add_retention(plan, basic, &mut rng),
            Self::DeleteRecords => {
                (plan.load.deletes, plan.load.consumers) = (true, plan.load.consumers.max(1));
                allow_trimming(plan);
            }
            Self::Moves => plan.load.moves_ms = Some(*rng.one_of(&[3_000, 10_000])),
            Self::Administration => plan.load.admin_ms = Some(*rng.one_of(&[3_000, 8_000])),
            Self::Recoveries => plan.recovery_percent = *rng.one_of(&[10, 25]),
            Self::Hopeless => plan.hopeless = true,
            Self::StaleAcks => {
                // With two of two replicas required, nothing commits while one is down. So the high watermark stays where
                // the stale acknowledgement matters.
                add_topic(plan, topic("unsynced-2", 3, 2, "os", 2));
                (plan.load.pause_ms, plan.fault_pause_ms) = (BUSY_PAUSE_MS, (800, 3_000));
            }
            Self::LateFlushes => plan.load.acks_0_and_1 = (0, 30),
            Self::WeakenedFlushPolicy => {
                add_topic(plan, topic("unsynced-3", 3, 3, "os", 2));
                plan.load.pause_ms = BUSY_PAUSE_MS;
            }
            Self::Layout => layouts::add_layout(plan, &mut rng),
            Self::Balancer => layouts::add_balancer(plan, &mut rng),
            Self::SurvivalGoal => layouts::add_goal(plan, &mut rng),
            Self::LossPolicy => layouts::add_loss_policy(plan, &mut rng),
            Self::Observers => layouts::add_observers(plan, &mut rng),
            Self::LeaderLocality => layouts::add_leader_locality(plan, &mut rng),
            Self::Demotions => plan.load.demotions_ms = Some(*rng.one_of(&[4_000, 10_000])),
            Self::GreyFailures => plan.vitals = true,
            Self::Twists => add_twists(plan),
            Self::LateIsrChanges | Self::LaggingControllers | Self::SiteFaults | Self::Mending => {}
        }
    }

    /// Adds its faults to every cluster of a plan.
    fn add_faults_to(self, plan: &mut Plan) {
        let (points, added) = self.points_and_faults();
        let west = plan.link.as_mut().map(|link| &mut link.west);
        let west = west.map(|west| (&mut west.buggify, &mut west.faults, &mut west.fault_pause_ms));
        for (buggify, faults, pause_ms) in
            west.into_iter().chain([(&mut plan.buggify, &mut plan.faults, &mut plan.fault_pause_ms)])
        {
            *buggify |= Point::bits(points.iter().copied());
            added.iter().for_each(|(fault, weight)| *faults.entry(*fault).or_default() += weight);
            if matches!(self, Self::Damage | Self::Recoveries | Self::Mending | Self::CoreFaults) {
                *pause_ms = FAULT_PAUSE_MS_MAX.min(*pause_ms);
            }
        }
    }

    /// The buggify points that it switches on, and the weights that it adds to faults.
    fn points_and_faults(self) -> (&'static [Point], &'static [(Fault, u64)]) {
        match self {
            Self::Damage => (&[], &[(Fault::Damage, 12), (Fault::MisdirectedWrite, 4), (Fault::DiskReplaced, 4)]),
            Self::CoreFaults => (&[], &CORE_FAULTS),
            Self::Mending => (&[Point::DamageIsMended], &[(Fault::Damage, 30), (Fault::MisdirectedWrite, 6)]),
            Self::Hopeless => {
                (&[], &[(Fault::Damage, 20), (Fault::DiskReplaced, 2), (Fault::OldDisk, 4), (Fault::PowerFailure, 6)])
            }
            Self::LateIsrChanges => (&[Point::LateIsrChanges, Point::QuickRestart], &[(Fault::Kill, 6)]),
            Self::StaleAcks => (
                &[Point::StaleAcks, Point::HalfOpen, Point::OldStreamsDrain, Point::QuickRestart],
                &[(Fault::PowerFailure, 40), (Fault::DiskReplaced, 8)],
            ),
            Self::LateFlushes => (
                &[Point::LateFlushes, Point::QuickRestart],
                &[(Fault::Isolated, 15), (Fault::Pause, 10), (Fault::PowerFailure, 15)],
            ),
            Self::WeakenedFlushPolicy => (&[Point::WeakenedFlushPolicy, Point::SlowRegistry], &[]),
            Self::LaggingControllers => (
                &[Point::OldSnapshots, Point::FeedBreaks, Point::FeedStalls, Point::StandbysLag],
                &[(Fault::LagController, 20)],
            ),
            Self::Balancer => (&[], &[(Fault::NewBroker, 4), (Fault::BrokerGone, 4)]),
            Self::LossPolicy => (&[], &[(Fault::SiteKilled, 10)]),
            Self::SiteFaults => (
                &[],
                &[
                    (Fault::SiteKilled, 6),
                    (Fault::SiteFrozen, 4),
                    (Fault::SiteIsolated, 6),
                    (Fault::SitesSplit, 6),
                    (Fault::SitesSplitOneWay, 4),
                ],
            ),
            Self::GreyFailures => {
                (&[], &[(Fault::LeaderIsolated, 10), (Fault::HangingDisk, 10), (Fault::AllDisksSlow, 3)])
            }
            _ => (&[], &[]),
        }
    }
}

/// Switches further buggify points on in each cluster.
fn add_points(plan: &mut Plan, rng: &mut Random) {
    for buggify in plan.link.iter_mut().map(|link| &mut link.west.buggify).chain([&mut plan.buggify]) {
        *buggify |= Point::bits(Point::ALL.into_iter().filter(|point| point.is_rare() && rng.chance(10)));
    }
}

fn add_topic(plan: &mut Plan, topic: TopicPlan) {
    if !plan.has_topic(&topic.name) {
        plan.topics.push(topic);
    }
}

/// Sets a config of a topic, if the plan has that topic.
fn set(plan: &mut Plan, topic: &str, key: &str, value: &str) {
    if let Some(topic) = plan.topics.iter_mut().find(|planned| planned.name == topic) {
        topic.configs.insert(key.to_owned(), value.to_owned());
    }
}

fn add_retention(plan: &mut Plan, basic: usize, rng: &mut Random) {
    for (place, topic) in plan.topics.iter_mut().take(basic).enumerate() {
        if place == 0 || rng.chance(60) {
            topic.configs.insert("retention.bytes".to_owned(), rng.between(16_384, 40_000).to_string());
        }
    }
    for name in [LEDGER, TABLE] {
        let mut rng = stream(plan.seed, &format!("retention of {name}"));
        if rng.chance(70) && plan.may_expire(name) {
            set(plan, name, "retention.bytes", &rng.between(16_384, 40_000).to_string());
        }
    }
    add_retention_by_time(plan);
    allow_trimming(plan);
}

fn add_retention_by_time(plan: &mut Plan) {
    let whole = plan.clone();
    for topic in plan.topics.iter_mut().filter(|it| !it.name.starts_with("__") && whole.may_expire(&it.name)) {
        let mut rng = stream(plan.seed, &format!("retention time of {}", topic.name));
        if rng.chance(30) {
            topic.configs.insert("retention.ms".to_owned(), rng.between(3_000, 20_000).to_string());
        }
    }
}

/// A topic that is only compacted ignores retention and refuses to delete records. In some plans it stays so.
fn allow_trimming(plan: &mut Plan) {
    if stream(plan.seed, "cleanup policy").chance(70) {
        set(plan, TABLE, "cleanup.policy", "compact,delete");
    }
}

fn add_groups(plan: &mut Plan, basic: usize, rng: &mut Random) {
    let names: Vec<String> = plan.topics.iter().take(basic).map(|topic| topic.name.clone()).collect();
    for (name, protocol) in [("g1", Protocol::Classic), ("g2", Protocol::Consumer)] {
        let mut topics: Vec<String> = names.iter().filter(|_| rng.chance(60)).cloned().collect();
        if topics.is_empty() {
            topics.push(rng.one_of(&names).clone());
        }
        plan.groups.push(GroupPlan { name: name.to_owned(), protocol, members: rng.between(2, 4), topics });
    }
    add_topic(plan, durable_topic(OFFSETS_TOPIC, 2));
}

fn add_compaction(plan: &mut Plan) {
    let configs =
        [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0.01"), ("delete.retention.ms", "500")];
    add_topic(plan, durable_topic(TABLE, 1).with(&configs));
    (plan.load.pause_ms, plan.faults_from_ms) = (BUSY_PAUSE_MS, TOPICS_EXIST_MS);
    plan.buggify |= Point::LongOutages.bit();
}

/// Features that are forced on or off. The seed decides on the others.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selection {
    /// Features that every run has, even if they are also in `without`.
    pub with: BTreeSet<Feature>,
    /// Features that no run has.
    pub without: BTreeSet<Feature>,
}

impl Selection {
    /// These features, what they need, and no others.
    #[must_use]
    pub fn only(features: &[Feature]) -> Self {
        let (with, without) = Feature::ALL.into_iter().partition(|feature| features.contains(feature));
        Self { with, without }
    }

    /// The features of a seed.
    #[must_use]
    pub fn features(&self, seed: u64) -> BTreeSet<Feature> {
        let is_drawn = |feature: &Feature| stream(seed, &format!("feature {feature:?}")).chance(feature.percent());
        let lacks_basis = |it: Feature, all: &BTreeSet<Feature>| {
            it.needs().first().filter(|_| !it.needs().iter().any(|basis| all.contains(basis)))
        };
        let mut features = self.with.clone();
        features.extend(self.with.iter().filter_map(|feature| lacks_basis(*feature, &self.with)));
        if self.with.iter().any(|one| self.with.iter().any(|other| !one.goes_with(*other))) {
            features.insert(Feature::Mixed);
        }
        for feature in Feature::ALL.into_iter().filter(|feature| !self.without.contains(feature) && is_drawn(feature)) {
            let fits = features.contains(&Feature::Mixed) || features.iter().all(|other| other.goes_with(feature));
            if lacks_basis(feature, &features).is_none() && fits {
                features.insert(feature);
            }
        }
        features
    }

    /// The plan of a seed.
    #[must_use]
    pub fn plan(&self, seed: u64) -> Plan {
        let mut plan = basic_plan(seed);
        let basic = plan.topics.len();
        for feature in self.features(seed) {
            feature.add_to(&mut plan, basic);
            feature.add_faults_to(&mut plan);
            plan.link.iter_mut().for_each(|link| link.vary_for(feature));
        }
        let usual =
            Point::bits(Point::USUAL.into_iter().filter(|point| stream(seed, &format!("{point:?}")).chance(50)));
        plan.buggify |= usual;
        plan.link.iter_mut().for_each(|link| link.west.buggify |= usual);
        plan
    }

    /// The arguments of `seawall-sim` that make this selection, each after a space.
    pub(super) fn arguments(&self) -> String {
        let with = self.with.iter().map(|feature| format!(" --with {}", feature.name()));
        with.chain(self.without.iter().map(|feature| format!(" --without {}", feature.name()))).collect()
    }
}

impl Plan {
    /// The plan of a seed, with the features that the seed draws.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        Selection::default().plan(seed)
    }

    /// The same plan with frequent moves, most of which are reversed as soon as they have ended.
    #[must_use]
    pub fn with_reversed_moves(mut self) -> Self {
        self.buggify |= Point::MovesReversed.bit();
        self.load.moves_ms = Some(3_000);
        self
    }
}

/// For each pair of features, the number of runs in which both did their work.
#[derive(Debug, Clone)]
pub(super) struct Pairs(BTreeMap<(Feature, Feature), u64>);

impl Pairs {
    pub(super) fn among(features: &[Feature]) -> Self {
        let pairs = features.iter().flat_map(|a| features.iter().map(move |b| (*a, *b)));
        let mixes = features.contains(&Feature::Mixed);
        Self(pairs.filter(|(a, b)| a < b && (mixes || a.goes_with(*b))).map(|pair| (pair, 0)).collect())
    }

    pub(super) fn missing(&self) -> Vec<(Feature, Feature)> {
        self.0.iter().filter(|(_, runs)| **runs == 0).map(|(pair, _)| *pair).collect()
    }

    /// Takes in a run that had these features. Returns those that did their work in it.
    pub(super) fn record(&mut self, features: &BTreeSet<Feature>, tally: &Tally) -> BTreeSet<Feature> {
        let worked: BTreeSet<Feature> = features.iter().copied().filter(|feature| feature.worked_in(tally)).collect();
        self.0.iter_mut().for_each(|((a, b), runs)| *runs += u64::from(worked.contains(a) && worked.contains(b)));
        worked
    }

    /// The features for a run that may cover many missing pairs: a random pair, and further features that lack a partner among
    /// those chosen. None: no pair is missing.
    pub(super) fn choose(&self, rng: &mut Random) -> Option<BTreeSet<Feature>> {
        let missing = self.missing();
        let (a, b) = *rng.shuffled(&missing).first()?;
        let mut chosen = BTreeSet::from([a, b]);
        for feature in rng.shuffled(&Feature::ALL) {
            let lacks_partner =
                chosen.iter().any(|other| missing.contains(&(feature.min(*other), feature.max(*other))));
            let fits = !a.goes_with(b) || chosen.iter().all(|other| other.goes_with(feature));
            if lacks_partner && chosen.len() < COMBINED_MAX && fits {
                chosen.insert(feature);
            }
        }
        Some(chosen)
    }

    /// A line for each feature, with how often it has met each later one.
    pub(super) fn lines(&self) -> Vec<String> {
        let line = |feature: Feature| {
            let met = self.0.iter().filter(|((first, _), _)| *first == feature);
            let counts: Vec<_> = met.clone().map(|((_, other), runs)| format!("{} {runs}", other.name())).collect();
            met.clone().any(|(_, runs)| *runs > 0).then(|| format!("{} met: {}", feature.name(), counts.join(", ")))
        };
        Feature::ALL.into_iter().filter_map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASES: [Feature; 2] = [Feature::Link, Feature::Backup];

    #[test]
    fn every_pair_of_features_is_drawn_as_often_as_independent_draws_predict() {
        const SEEDS: u64 = 20_000;
        let drawn = |selection: Selection| (1..=SEEDS).map(|seed| selection.features(seed)).collect::<Vec<_>>();
        let (all, core) = (drawn(Selection::default()), drawn(Selection { without: BASES.into(), with: [].into() }));
        let based = drawn(Selection { with: BASES.into(), without: [].into() });
        let mixed = drawn(Selection { with: [BASES[0], BASES[1], Feature::Mixed].into(), without: [].into() });
        for (a, b) in Pairs::among(&Feature::ALL).missing() {
            let is_mixed = !a.goes_with(b);
            let is_based = is_mixed || !(a.needs().is_empty() && b.needs().is_empty());
            let drawn = if is_mixed {
                &mixed
            } else if is_based {
                &based
            } else if BASES.contains(&a) {
                &all
            } else {
                &core
            };
            let is_forced = |it: Feature| (is_based && BASES.contains(&it)) || (is_mixed && it == Feature::Mixed);
            let percent = |it: Feature| if is_forced(it) { 100 } else { it.percent() };
            let found = drawn.iter().filter(|features| features.contains(&a) && features.contains(&b)).count() as u64;
            let expected = SEEDS * percent(a) * percent(b) / 10_000;
            let is_near = found.abs_diff(expected) <= 5 * expected.isqrt();
            assert!(is_near, "{a:?} and {b:?} are in {found} plans, expected: about {expected}");
        }
    }

    #[test]
    fn a_feature_changes_neither_the_other_features_nor_what_they_draw() {
        for seed in 1..50 {
            let plain = Selection {
                without: [Feature::Compaction, Feature::Link, Feature::Backup].into(),
                ..Selection::default()
            };
            let compacting = Selection { with: [Feature::Compaction].into(), ..Selection::default() };
            let (features, more) = (plain.features(seed), compacting.features(seed));
            assert_eq!(more.symmetric_difference(&features).collect::<Vec<_>>(), [&Feature::Compaction]);
            let (plain, mut compacting) = (plain.plan(seed), compacting.plan(seed));
            compacting.topics.retain(|topic| topic.name != TABLE);
            let drawn = |plan: Plan| (plan.topics, plan.groups, plan.faults, plan.net, plan.load.moves_ms);
            assert_eq!(drawn(plain), drawn(compacting));
        }
    }

    #[test]
    fn a_pair_counts_only_if_the_run_had_both_features_and_both_did_their_work() {
        let (mut pairs, mut tally) = (Pairs::among(&Feature::ALL), Tally::default());
        let pair = (Feature::Transactions, Feature::Compaction);
        tally.sometimes(Sometimes::TransactionCommitted);
        pairs.record(&[pair.0, pair.1].into(), &tally);
        tally.sometimes(Sometimes::SegmentCompacted);
        pairs.record(&[pair.0].into(), &tally);
        assert_eq!(pairs.0[&pair], 0);
        pairs.record(&[pair.0, pair.1].into(), &tally);
        assert_eq!(pairs.0[&pair], 1);
    }
}
