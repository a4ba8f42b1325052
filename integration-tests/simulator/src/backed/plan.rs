//! What a backup adds to a plan: the store, the sizes of the backup, the load, and what the operator does.
//!
//! Each part is drawn from a random stream of its own, and most plans lack most faults, so that the ones they have occur often.

use super::incidents::Incident;
use super::variations::Variation;
use crate::buggify::Point;
use crate::draw::{basic_plan, durable_topic, stream, topic};
use crate::faults::Fault;
use crate::linked::{FAULTS, POINTS, Side};
use crate::plan::{EVENTS, INPUT, LEDGER, LOOSE, LoadPlan, NetPlan, Plan, TABLE, TopicPlan, within};
use crate::random::Random;
use archive::Keys;
use backup::Tuning;
use protocol::ids::Millis;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The topic with one replica, which is offline whenever that is. The operator's mistakes hit it.
pub(super) const SINGLE: &str = "single";

/// With a log of [`EVENTS`] of this size, a broker says that its disk is nearly full, and then that it is short of room.
pub(super) const DISK_LOW_BYTES: u64 = 90_000;
pub(super) const DISK_SHORT_BYTES: u64 = 160_000;
/// With this size, its disk would be full.
pub(super) const DISK_BYTES: u64 = 400_000;

pub(super) const HOUR_MS: Millis = 3_600_000;

#[derive(Serialize, Deserialize)]
#[serde(remote = "Tuning", deny_unknown_fields)]
struct TuningFields {
    pack_bytes: usize,
    own_bytes: usize,
    read_bytes: usize,
    full_after_ms: Millis,
    #[serde(default = "usual_map_cuts")]
    map_cuts: u64,
    #[serde(default = "usual_map_section_bytes")]
    map_section_bytes: usize,
    #[serde(default = "usual_anchor_ms")]
    anchor_ms: Millis,
}

fn usual_anchor_ms() -> Millis {
    Tuning::default().anchor_ms
}

fn usual_map_cuts() -> u64 {
    Tuning::default().map_cuts
}

fn usual_map_section_bytes() -> usize {
    Tuning::default().map_section_bytes
}

/// The backup of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupPlan {
    /// When the operator starts the backup.
    pub(super) start_at_ms: Millis,
    pub(super) is_encrypted: bool,
    #[serde(with = "TuningFields")]
    pub(super) tuning: Tuning,
    /// The longest usual time that a call takes to the store, and back.
    pub(super) store_delay_ms: Millis,
    /// How many of a thousand calls to the store go wrong.
    pub(super) store_faults: u64,
    /// How many of a hundred requests between brokers are slow, so that applications get on between the steps of a cut.
    pub(super) slow_requests: u64,
    /// For how long the store is away once all other faults have ended.
    pub(crate) outage_ms: Millis,
    /// The window of the operator's expiry. None: nothing expires.
    pub(super) keep_ms: Option<Millis>,
    pub(super) restores: u64,
    /// The longest time until a leader begins to fill the partitions of a restore.
    pub(super) fill_delay_ms: Millis,
    pub(super) incidents: Vec<Incident>,
    /// The longest time between two of them.
    pub(super) incident_pause_ms: Millis,
    #[serde(default)]
    pub(super) variations: Vec<Variation>,
    /// The first has transactions whose epoch rises, the second the older kind, and so on.
    pub(super) pipelines: usize,
    /// The longest time between two batches of a producer or of the copier.
    pub(super) pause_ms: Millis,
    /// The same for the transactions of a pipeline, each of which costs as much as seven batches.
    pub(super) pipeline_pause_ms: Millis,
    /// Once the cluster has healed, objects in the store are damaged and removed.
    pub(crate) damages_objects: bool,
    /// Then a copy of all its machines starts, with the same store.
    pub(crate) starts_clone: bool,
    /// Then it is lost, and restored into an empty cluster.
    pub(crate) restores_cluster: bool,
}

impl BackupPlan {
    fn of(seed: u64) -> Self {
        let mut rng = stream(seed, "backup");
        let has = |incident: &Incident| stream(seed, &format!("incident {incident:?}")).chance(45);
        // Most of what can go wrong with a copy needs an unclean election, so some plans have nothing else.
        let incidents: Vec<_> = if rng.chance(15) {
            vec![Incident::UncleanElection]
        } else {
            Incident::ALL.into_iter().filter(has).collect()
        };
        // Only a long window shows whether a wrong clock shortens it.
        let keeps_ms: &[_] = if incidents.contains(&Incident::WrongClocks) {
            &[Some(1_000), Some(15_000)]
        } else {
            &[None, Some(1_000), Some(1_000), Some(4_000)]
        };
        let tuning = Tuning {
            pack_bytes: *rng.one_of(&[8_192, 65_536]),
            own_bytes: *rng.one_of(&[2_048, 16_384]),
            read_bytes: *rng.one_of(&[1_024, 16_384]),
            full_after_ms: *rng.one_of(&[5_000, 20_000]),
            ..Tuning::default()
        };
        Self {
            start_at_ms: *rng.one_of(&[1_500, 1_500, 1_500, 6_000, 12_000]),
            is_encrypted: rng.chance(30),
            tuning,
            store_delay_ms: *rng.one_of(&[5, 30, 120]),
            store_faults: *rng.one_of(&[0, 5, 20, 60]),
            slow_requests: *rng.one_of(&[0, 10, 25]),
            // An hour takes as long as twenty other runs.
            outage_ms: match (seed % 200, rng.below(10)) {
                (100, _) => HOUR_MS,
                (_, 0) => 10_000,
                (_, 1) => 70_000,
                _ => 0,
            },
            keep_ms: *rng.one_of(keeps_ms),
            restores: rng.between(0, 3),
            fill_delay_ms: *rng.one_of(&[0, 0, 6_000]),
            incidents,
            incident_pause_ms: *rng.one_of(&[4_000, 8_000, 16_000]),
            pipelines: *rng.one_of(&[1, 2, 2]),
            pause_ms: *rng.one_of(&[200, 350]),
            pipeline_pause_ms: *rng.one_of(&[800, 1_600]),
            variations: Vec::new(),
            damages_objects: false,
            starts_clone: false,
            restores_cluster: false,
        }
    }

    /// Refuses values with which the simulator would panic or never end.
    pub(crate) fn validate(&self) -> Result<(), String> {
        within("store_delay_ms", self.store_delay_ms, 1..=1_000)?;
        within("pipelines", self.pipelines as u64, 0..=100)?;
        within("map_cuts", self.tuning.map_cuts, 1..=usual_map_cuts())?;
        within("map_section_bytes", self.tuning.map_section_bytes as u64, 1..=1 << 30)?;
        let Tuning { pack_bytes, own_bytes, read_bytes, .. } = self.tuning;
        for bytes in [pack_bytes, own_bytes, read_bytes] {
            within("a size in tuning", bytes as u64, 1_024..=1 << 30)?;
        }
        let times = [
            ("start_at_ms", self.start_at_ms, 0),
            ("anchor_ms", self.tuning.anchor_ms, 1),
            ("outage_ms", self.outage_ms, 0),
            ("keep_ms", self.keep_ms.unwrap_or(0), 0),
            ("fill_delay_ms", self.fill_delay_ms, 0),
            ("incident_pause_ms", self.incident_pause_ms, 500),
            ("pause_ms", self.pause_ms, 20),
            ("pipeline_pause_ms", self.pipeline_pause_ms, 20),
        ];
        times.into_iter().try_for_each(|(field, ms, least)| within(field, ms, least..=HOUR_MS))
    }

    pub(super) fn has(&self, variation: Variation) -> bool {
        self.variations.contains(&variation)
    }

    /// Those of the operator and the laws. They encrypt with the first key, and can read what was written with the second.
    pub(super) fn keys(&self) -> Arc<Keys> {
        self.key_file(&[2, 1])
    }

    pub(super) fn key_file(&self, numbers: &[u8]) -> Arc<Keys> {
        let lines: Vec<_> = numbers.iter().map(|number| Keys::new_line([*number; 32])).collect();
        let keys = self.is_encrypted.then(|| Keys::parse(&lines.join("\n")).expect("a new line is a key"));
        Arc::new(keys.unwrap_or_else(Keys::none))
    }
}

/// Gives one of the linked clusters a backup. Without a link, it replaces the cluster, topics and load of a basic plan.
pub(crate) fn add_backup(plan: &mut Plan, side: Side) {
    let alone = cluster(plan.seed);
    let Some(link) = &mut plan.link else { return *plan = alone };
    let backup = BackupPlan::of(stream(plan.seed, side.name()).number());
    // A long outage costs too much with two clusters.
    let backup = BackupPlan { outage_ms: backup.outage_ms.min(10_000), pipelines: 0, ..backup };
    *[&mut plan.backup, &mut link.west.backup][side] = Some(backup);
    plan.configs.extend(alone.configs);
    plan.vitals = true;
    if !plan.has_topic(SINGLE) {
        plan.topics.extend(alone.topics.into_iter().filter(|topic| topic.name == SINGLE));
    }
}

fn cluster(seed: u64) -> Plan {
    let mut rng = stream(seed, "backed cluster");
    let brokers = vec![0; *rng.one_of(&[3, 3, 4])];
    let (slowest, fastest) = *rng.one_of(&[(1_000, 1_000), (960, 1_040)]);
    let mut faults = BTreeMap::from([(Fault::Kill, 2)]);
    for fault in FAULTS.into_iter().chain([Fault::FullDisk]) {
        if rng.chance(35) {
            *faults.entry(fault).or_default() += rng.between(1, 6);
        }
    }
    let configs = [
        ("retention.check.interval.ms", 1_000),
        ("backup.interval.ms", *rng.one_of(&[300, 500, 1_000, 2_000])),
        ("backup.seal.bytes", *rng.one_of(&[8_192, 30_000, 1 << 28])),
        ("backup.seal.ms", *rng.one_of(&[4_000, 12_000])),
        ("backup.upload.bytes.per.second", *rng.one_of(&[65_536, 1 << 30, 1 << 30])),
    ];
    Plan {
        controllers: vec![0; 3],
        vitals: true,
        clocks: (0..brokers.len() + 3).map(|_| rng.between(slowest, fastest)).collect(),
        brokers,
        faults_from_ms: rng.between(4_000, 12_000),
        faults_until_ms: *rng.one_of(&[25_000, 35_000, 45_000]),
        fault_pause_ms: *rng.one_of(&[(2_000, 9_000), (5_000, 20_000), (15_000, 40_000)]),
        buggify: Point::bits(POINTS.into_iter().filter(|_| rng.chance(12))),
        faults,
        configs: configs.into_iter().map(|(key, value): (&str, u64)| (key.to_owned(), value.to_string())).collect(),
        net: NetPlan {
            near_ms: *rng.one_of(&[2, 6, 25]),
            far_ms: 0,
            loss: *rng.one_of(&[0, 0, 2, 5]),
            twice: *rng.one_of(&[0, 0, 30]),
            late: *rng.one_of(&[0, 0, 3]),
        },
        topics: topics(&mut rng),
        load: LoadPlan::default(),
        backup: Some(BackupPlan::of(seed)),
        ..basic_plan(seed)
    }
}

fn topics(rng: &mut Random) -> Vec<TopicPlan> {
    let policy = *rng.one_of(&["compact", "compact,delete"]);
    // A copy that misses tombstones begins again, which hides what else compaction has done to it.
    let tombstones_ms = *rng.one_of(&["500", "500", "600000"]);
    let compacted =
        [("cleanup.policy", policy), ("min.cleanable.dirty.ratio", "0.01"), ("delete.retention.ms", tombstones_ms)];
    let loose = topic(LOOSE, 1, 2, "os", 1);
    vec![
        durable_topic(OFFSETS_TOPIC, 2),
        durable_topic(TRANSACTIONS_TOPIC, 2),
        durable_topic(INPUT, 1),
        durable_topic(LEDGER, 2),
        durable_topic(EVENTS, 1).with(&[("retention.bytes", "40000")]),
        durable_topic(TABLE, 1).with(&compacted),
        if rng.chance(70) { loose.with(&compacted) } else { loose },
        topic(SINGLE, 1, 1, "sync", 1),
    ]
}
