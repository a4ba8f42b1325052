//! A plan holds everything that decides a run: the cluster, its topics, the faults and their rates, the network, the
//! workload, and the seed of the random choices made while it runs. The same plan always gives the same run.
//!
//! Plans are drawn from a seed (`draw`, `features`) or read from a TOML file. A run never looks at how its plan was made,
//! so a stored plan is not affected by changes to the drawing.

use super::backed::BackupPlan;
use super::drills::DRILL_MS_MIN;
use super::faults::Fault;
use super::linked::LinkPlan;
use super::twists::Twist;
use protocol::ids::Millis;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::path::Path;

/// The topic with three synced replicas that a plan gets if it has drawn none. Operators never delete it.
pub(super) const MAIN: &str = "main";

/// The topic that transactional producers write to.
pub(super) const LEDGER: &str = "ledger";

/// The compacted topic. Transactional producers write to it as well.
pub(super) const TABLE: &str = "table";

/// The topic that pipelines read. It has one partition.
pub(super) const INPUT: &str = "input";
/// The topic whose old records are removed, by retention and on request.
pub(super) const EVENTS: &str = "events";
/// The topic that does not sync, so that a power failure of its whole cluster ends in an unclean election.
pub(super) const LOOSE: &str = "loose";

/// The rate of a clock on which a lease lasts 10 % longer, in thousandths. The fault model allows no slower one.
pub(super) const SLOWEST_LEASE_CLOCK: u64 = 910;

/// The longest time that a plan may name: one simulated hour.
pub(super) const DURATION_MAX_MS: Millis = 3_600_000;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TopicPlan {
    pub(super) name: String,
    pub(super) partitions: u32,
    /// 0 leaves the number to the topic's survival goal.
    pub(super) replicas: u32,
    /// The configs that the topic is created with.
    pub(super) configs: BTreeMap<String, String>,
}

impl TopicPlan {
    pub(super) fn with(mut self, configs: &[(&str, &str)]) -> Self {
        self.configs.extend(configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        self
    }

    /// Whether the topic has `flush.policy=sync`, under which no record acknowledged with acks=all may ever be lost.
    pub(super) fn is_sync(&self) -> bool {
        self.configs.get("flush.policy").is_some_and(|policy| policy == "sync")
    }
}

/// Who assigns partitions to the members of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Protocol {
    /// One of the members does.
    Classic,
    /// The coordinator does (KIP-848).
    Consumer,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct GroupPlan {
    pub(super) name: String,
    pub(super) protocol: Protocol,
    /// The largest number of members at one time.
    pub(super) members: u64,
    /// The topics that the members subscribe to.
    pub(super) topics: Vec<String>,
}

impl GroupPlan {
    /// Whether it reads the topic of the transactions' offsets. Its members then leave all commits to transactions.
    pub(super) fn feeds_transactions(&self) -> bool {
        self.topics == [protocol::metadata::names::OFFSETS_TOPIC]
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NetPlan {
    /// The longest usual delay within a data centre.
    pub(super) near_ms: Millis,
    /// The additional delay between data centres.
    pub(super) far_ms: Millis,
    /// How many of a thousand requests, answers and heartbeats are lost.
    pub(super) loss: u64,
    /// How many of a thousand requests arrive twice.
    pub(super) twice: u64,
    /// How many of a thousand messages take up to three seconds.
    pub(super) late: u64,
}

/// What applications and operators do. A link and a backup bring their own applications.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoadPlan {
    /// The longest time between two requests of one producer or consumer.
    pub(super) pause_ms: Millis,
    pub(super) producers: u32,
    pub(super) consumers: u32,
    /// The percentages of writes with acks=0 and with acks=1. The others have acks=all.
    pub(super) acks_0_and_1: (u64, u64),
    /// The percentage of requests that go to a random broker instead of the leader.
    pub(super) stale: u64,
    /// Whether consumers sometimes delete the records that they have read.
    pub(super) deletes: bool,
    /// The number of transactional ids.
    pub(super) transactions: usize,
    /// The mean time between two commands that change topics and configs, elect leaders or stop brokers.
    pub(super) admin_ms: Option<Millis>,
    /// The mean time between two commands that move replicas or drain brokers.
    pub(super) moves_ms: Option<Millis>,
    /// The mean time between two commands that demote brokers or evacuate a data centre, or undo that.
    pub(super) demotions_ms: Option<Millis>,
}

/// A fault that strikes the healed cluster alone, so that what has to follow from it can be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Drill {
    /// One of [`Fault::DRILLS`].
    pub(super) fault: Fault,
    pub(super) lasts_ms: Millis,
    /// A broker elsewhere is already down when a data centre is lost.
    pub(super) one_broker_down: bool,
}

/// Everything that decides a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The seed of the random choices made during the run: delays, and which fault strikes whom and when.
    pub seed: u64,
    /// The declared round-trip time, from which the timers are derived.
    pub(super) rtt_ms: Millis,
    /// The data centre of each broker, beginning with broker 1.
    pub(super) brokers: Vec<u32>,
    /// The rack of each broker within its data centre. If it is empty, each broker has a rack of its own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) racks: Vec<u32>,
    /// So many of the last brokers are added to the cluster during the run.
    #[serde(default)]
    pub(super) spare_brokers: usize,
    /// Whether brokers report their vitals and loads. Those of earlier releases do not.
    #[serde(default)]
    pub(super) vitals: bool,
    /// When the operator sets `configs`.
    #[serde(default)]
    pub(super) configs_at_ms: Millis,
    /// The data centre of each controller.
    pub(super) controllers: Vec<u32>,
    /// The rate of each clock in thousandths: first those of the brokers, then those of the controllers.
    pub(super) clocks: Vec<u64>,
    /// When the first fault strikes.
    pub(super) faults_from_ms: Millis,
    /// When faults end.
    pub(super) faults_until_ms: Millis,
    /// The shortest and the longest time between two faults.
    pub(super) fault_pause_ms: (Millis, Millis),
    /// How long the cluster may take to heal after the faults.
    pub(super) heal_ms: Millis,
    /// The run goes on until then, even if the cluster has healed sooner.
    pub(super) until_ms: Millis,
    /// The percentage of faults that are replaced by the loss of all controllers and their recovery.
    pub(super) recovery_percent: u64,
    /// Disk faults may destroy the last copy of a record. A partition may then stay without a leader or answer with an
    /// error, but it must never serve wrong data.
    pub(super) hopeless: bool,
    /// The buggify points that are on, one bit for each.
    #[serde(with = "super::buggify::by_name")]
    pub(super) buggify: u64,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) twists: BTreeSet<Twist>,
    /// The kinds of faults, with their relative frequencies.
    pub(super) faults: BTreeMap<Fault, u64>,
    /// The configs of the cluster.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) configs: BTreeMap<String, String>,
    pub(super) net: NetPlan,
    #[serde(default)]
    pub(super) load: LoadPlan,
    pub(super) topics: Vec<TopicPlan>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) groups: Vec<GroupPlan>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) drills: Vec<Drill>,
    pub(super) link: Option<LinkPlan>,
    pub(super) backup: Option<BackupPlan>,
}

impl Plan {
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

    /// Whether it has neither a link nor a backup.
    pub(super) fn is_core(&self) -> bool {
        self.link.is_none() && self.backup.is_none()
    }

    /// The simulated time that its faults last, including the outage of a store.
    #[must_use]
    pub fn faults_last_ms(&self) -> Millis {
        self.faults_until_ms + self.backup.as_ref().map_or(0, |backup| backup.outage_ms)
    }

    /// The backups of both clusters.
    pub(super) fn backups(&mut self) -> impl Iterator<Item = &mut BackupPlan> {
        self.backup.iter_mut().chain(self.link.iter_mut().flat_map(|link| &mut link.west.backup))
    }

    /// The rate of its slowest clock in thousandths, and at most 1,000. A bound or an RPO lasts that much longer on it.
    pub(super) fn slowest_clock(&self) -> u64 {
        self.clocks.iter().copied().fold(1_000, u64::min)
    }

    pub(super) fn has_topic(&self, name: &str) -> bool {
        self.topics.iter().any(|topic| topic.name == name)
    }

    /// The brokers that the cluster begins with.
    pub(super) fn first_brokers(&self) -> &[u32] {
        &self.brokers[..self.brokers.len() - self.spare_brokers]
    }

    /// Whether the controllers are split evenly between two data centres, so that neither goes on without an operator.
    pub(super) fn needs_failover(&self) -> bool {
        self.controllers
            .iter()
            .all(|dc| 2 * self.controllers.iter().filter(|other| *other == dc).count() == self.controllers.len())
    }

    /// Refuses values with which the simulator would panic or never end. The controllers check the topics' configs.
    fn validate(&self) -> Result<(), String> {
        self.validate_cluster()?;
        self.link.iter().try_for_each(|link| link.validate(self)).map_err(|error| format!("link: {error}"))?;
        if self.has_plain_clients() {
            within("load.pause_ms", self.load.pause_ms, 5..=DURATION_MAX_MS)?;
            within("load.producers", self.load.producers.into(), 1..=100)?;
            within("load.consumers", self.load.consumers.into(), 0..=100)?;
            within("load.transactions", self.load.transactions as u64, 0..=100)?;
        } else if self.load.consumers > 0 || self.load.admin_ms.is_some() || self.groups.len() + self.twists.len() > 0 {
            return Err("load.producers is 0, but consumers, admin_ms, groups and twists need one".into());
        }
        if self.is_mixed() {
            within("the number of topics for plain clients", self.plain_topics().len() as u64, 1..=100)?;
        }
        if !self.is_core() && self.load.transactions + self.drills.len() > 0 {
            return Err("a plan with a link or a backup can have neither load.transactions nor drills".into());
        }
        let for_groups = self.groups.iter().map(|_| OFFSETS_TOPIC);
        let for_transactions = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, LEDGER].into_iter();
        let for_transactions = for_transactions.filter(|_| self.load.transactions > 0 || !self.is_core());
        let mut needed = for_groups.chain(for_transactions).chain((!self.is_core()).then_some(INPUT));
        match needed.find(|name| !self.has_topic(name)) {
            Some(name) => Err(format!("topics lacks {name}, which the plan's groups or transactions need")),
            None => Ok(()),
        }
    }

    pub(super) fn validate_cluster(&self) -> Result<(), String> {
        let (brokers, nodes) = (self.brokers.len() as u64, (self.brokers.len() + self.controllers.len()) as u64);
        within("the number of brokers", brokers, 3..=24)?;
        within("the number of controllers", self.controllers.len() as u64, 3..=6)?;
        within("spare_brokers", self.spare_brokers as u64, 0..=brokers - 3)?;
        if !self.racks.is_empty() {
            within("the number of racks", self.racks.len() as u64, brokers..=brokers)?;
        }
        for drill in &self.drills {
            within("drills.lasts_ms", drill.lasts_ms, DRILL_MS_MIN..=DURATION_MAX_MS)?;
            if !Fault::DRILLS.contains(&drill.fault) {
                return Err(format!("drills.fault is {:?}, allowed: {:?}", drill.fault, Fault::DRILLS));
            }
        }
        within("the number of clocks", self.clocks.len() as u64, nodes..=nodes)?;
        let is_slow = self.clocks.iter().all(|rate| *rate <= 1_000);
        let slowest = if is_slow { SLOWEST_LEASE_CLOCK } else { 960 };
        self.clocks.iter().try_for_each(|rate| within("a rate in clocks", *rate, slowest..=1_040))?;
        within("rtt_ms", self.rtt_ms, 1..=1_000)?;
        within("faults_until_ms", self.faults_until_ms, 0..=DURATION_MAX_MS)?;
        within("faults_from_ms", self.faults_from_ms, 0..=self.faults_until_ms)?;
        within("the end of fault_pause_ms", self.fault_pause_ms.1, 1..=DURATION_MAX_MS)?;
        within("the start of fault_pause_ms", self.fault_pause_ms.0, 1..=self.fault_pause_ms.1)?;
        within("heal_ms", self.heal_ms, 0..=DURATION_MAX_MS)?;
        within("until_ms", self.until_ms, 0..=DURATION_MAX_MS)?;
        within("recovery_percent", self.recovery_percent, 0..=100)?;
        within("the number of faults", self.faults.len() as u64, 1..=Fault::ALL.len() as u64)?;
        self.faults.values().try_for_each(|weight| within("a weight in faults", *weight, 1..=1_000))?;
        within("net.near_ms", self.net.near_ms, 1..=1_000)?;
        within("net.far_ms", self.net.far_ms, 0..=1_000)?;
        within("the number of topics", self.topics.len() as u64, 1..=100)?;
        self.topics.iter().try_for_each(|topic| within("topics.replicas", topic.replicas.into(), 0..=brokers))?;
        self.groups.iter().try_for_each(|group| within("groups.members", group.members, 1..=100))?;
        self.backup.iter().try_for_each(BackupPlan::validate).map_err(|error| format!("backup: {error}"))
    }
}

pub(super) fn within(field: &str, value: u64, allowed: RangeInclusive<u64>) -> Result<(), String> {
    if allowed.contains(&value) {
        return Ok(());
    }
    Err(format!("{field} is {value}, allowed: {} to {}", allowed.start(), allowed.end()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Feature, Selection};

    #[test]
    fn a_plan_is_read_back_as_it_was_written() {
        for plan in (1..100).map(Plan::of) {
            assert_eq!(Plan::from_toml(&plan.to_toml()), Ok(plan));
        }
    }

    #[test]
    fn a_wrong_plan_is_refused_with_the_name_of_the_field() {
        let text = Selection::only(&[Feature::Link, Feature::MirrorBackup]).plan(1).to_toml();
        for (right, wrong, named) in [
            ("rtt_ms = 20", "rtt_ms = 0", "rtt_ms is 0, allowed: 1 to 1000"),
            ("rtt_ms = 20", "", "missing field `rtt_ms`"),
            ("rtt_ms = 20", "rtt = 20", "unknown field `rtt`"),
            ("clocks = [", "clocks = [1000, ", "the number of clocks"),
            ("faults_until_ms = 45000", "faults_until_ms = 10", "faults_from_ms is"),
            ("link_at_ms = ", "link_at_ms = 99", "link: link_at_ms is"),
            ("store_delay_ms = ", "store_delay_ms = 999", "link: west: backup: store_delay_ms is"),
            ("name = \"input\"", "name = \"other\"", "topics lacks input"),
            ("producers = 0", "producers = 1", "load.pause_ms is 0"),
            ("buggify = [", "buggify = [\"nothing\", ", "nothing"),
        ] {
            let error = Plan::from_toml(&text.replace(right, wrong)).expect_err(wrong);
            assert!(error.contains(named), "{error}");
        }
    }
}
