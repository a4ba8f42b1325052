//! Views of cluster links: their state and lag, what a new one would copy, and the plans and reports of switches.

use super::{each, uuid};
use client_core::admin::wire;
use client_core::admin::wire_link as wire_peer;
use client_core::admin::wire_links::{self, CopyState, SwitchKind};
use client_core::{Admin, Error};
use serde::Serialize;

fn seconds(ms: u64) -> f64 {
    ms as f64 / 1_000.0
}

fn given(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn kind_of_peer(is_kafka: bool) -> &'static str {
    if is_kafka { "kafka" } else { "seawall" }
}

/// A link in `cluster health`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LinkFigures {
    pub name: String,
    pub state: String,
    pub lag_records: Option<u64>,
    pub rpo_seconds: Option<f64>,
}

/// The RPO is made from a whole number, so it is never NaN.
impl Eq for LinkFigures {}

impl From<&wire::LinkReport> for LinkFigures {
    fn from(report: &wire::LinkReport) -> Self {
        let (name, state) = (report.name.clone(), report.state.clone());
        Self { name, state, lag_records: report.lag_records, rpo_seconds: report.rpo_ms.map(seconds) }
    }
}

/// `link list`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LinkList {
    pub links: Vec<Link>,
}

impl LinkList {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(Self { links: each(&admin.list_links().await?) })
    }
}

/// What the metadata says about this cluster's end of a link.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LinkEnd {
    pub name: String,
    pub id: String,
    /// `mirroring`, `resyncing`, `taking-over`, `stopping`, `owning`, `draining`, `closed` or `fenced`.
    pub state: String,
    pub turn: u64,
    /// The other cluster's name in the brokers' configuration, if they have one for it.
    pub peer: Option<String>,
    pub peer_cluster: String,
    /// `seawall` or `kafka`.
    pub peer_kind: &'static str,
    pub patterns: Patterns,
    pub max_lag_seconds: Option<f64>,
    pub throttle_bytes_per_second: Option<u64>,
    pub redirect: bool,
    pub paused: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Patterns {
    pub topics: Vec<String>,
    pub excluded_topics: Vec<String>,
    pub groups: Vec<String>,
    pub transactional_ids: Vec<String>,
    pub users: Vec<String>,
}

impl From<wire::LinkRecord> for LinkEnd {
    fn from(link: wire::LinkRecord) -> Self {
        let terms = link.terms.unwrap_or_default();
        Self {
            name: link.name,
            id: uuid(&link.id),
            state: link.state,
            turn: link.turn,
            peer: given(&link.peer),
            peer_cluster: link.peer_cluster,
            peer_kind: kind_of_peer(link.is_peer_kafka),
            patterns: Patterns {
                topics: terms.topics,
                excluded_topics: terms.excluded_topics,
                groups: terms.groups,
                transactional_ids: terms.transactional_ids,
                users: terms.users,
            },
            max_lag_seconds: (terms.max_lag_ms > 0).then_some(seconds(terms.max_lag_ms)),
            throttle_bytes_per_second: (terms.throttle > 0).then_some(terms.throttle),
            redirect: terms.redirects,
            paused: terms.is_paused,
        }
    }
}

/// `link describe`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Link {
    #[serde(flatten)]
    pub end: LinkEnd,
    pub topic_count: u32,
    pub partition_count: u64,
    /// The groups whose offsets are in the last cut.
    pub group_count: u64,
    pub lag_records: Option<u64>,
    /// The age of the last cut that the mirror has stored.
    pub rpo_seconds: Option<f64>,
    /// The RPO of the other topics, while some are held back or not in the cut.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partial_rpo_seconds: Option<f64>,
    /// Since the last word from the other cluster.
    pub peer_silent_seconds: Option<f64>,
    pub bytes_per_second: u64,
    pub topics: Vec<LinkTopic>,
    pub problems: Vec<Problem>,
    /// Changes at the source that wait for `delete.grace.ms`.
    pub delayed: Vec<String>,
    /// The ACLs and settings here that may allow more than the owner does.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accepted_access: Vec<String>,
    /// With the partitions: the rights and offsets that the other cluster has lost in its latest recovery.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub lost_by_owner: Vec<String>,
    /// The switch that is under way, or else the last one.
    pub last_switch: Option<Switch>,
}

impl Link {
    pub async fn gather(admin: &Admin, name: &str, with_partitions: bool) -> Result<Self, Error> {
        Ok(Self::from(&admin.describe_link(name, with_partitions).await?))
    }
}

impl From<&wire_links::LinkDescription> for Link {
    fn from(link: &wire_links::LinkDescription) -> Self {
        Self {
            end: link.link.clone().unwrap_or_default().into(),
            topic_count: link.topics,
            partition_count: link.partitions,
            group_count: link.groups,
            lag_records: link.lag_records,
            rpo_seconds: link.rpo_ms.map(seconds),
            partial_rpo_seconds: link.partial_rpo_ms.map(seconds),
            peer_silent_seconds: link.silent_ms.map(seconds),
            bytes_per_second: link.bytes_per_second,
            topics: each(&link.topic_status),
            problems: each(&link.problems),
            delayed: link.delayed.clone(),
            accepted_access: link.accepted_access.clone(),
            lost_by_owner: link.lost_by_owner.clone(),
            last_switch: link.last_switch.as_ref().map(Switch::from),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LinkTopic {
    pub name: String,
    pub partition_count: u32,
    pub lag_records: Option<u64>,
    /// Whether it is in the last cut, so that a failover keeps its transactions whole.
    pub complete: bool,
    /// Whether the mirror's copy of some partition begins above offset 0.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub begins_above_zero: bool,
    /// Empty unless they were requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<LinkPartition>,
}

impl From<&wire_links::TopicStatus> for LinkTopic {
    fn from(topic: &wire_links::TopicStatus) -> Self {
        Self {
            name: topic.name.clone(),
            partition_count: topic.partition_count,
            lag_records: topic.lag_records,
            complete: topic.is_complete,
            begins_above_zero: topic.begins_above_zero,
            partitions: each(&topic.partitions),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LinkPartition {
    pub partition: u32,
    /// How its log compares with the peer's: `agrees`, `diverged`, `overtaken`, `missing` or `failed`. Null while nothing is copied.
    pub state: Option<&'static str>,
    pub high_watermark: Option<u64>,
    pub peer_high_watermark: Option<u64>,
    /// Its offset in the last cut.
    pub cut: Option<u64>,
    /// Where a mirror's copy begins. It may never have had the earlier records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_from: Option<u64>,
    pub detail: Option<String>,
}

impl From<&wire_links::PartitionStatus> for LinkPartition {
    fn from(partition: &wire_links::PartitionStatus) -> Self {
        let state = match partition.state() {
            CopyState::Unspecified => None,
            CopyState::Agrees => Some("agrees"),
            CopyState::Diverged => Some("diverged"),
            CopyState::Overtaken => Some("overtaken"),
            CopyState::Missing => Some("missing"),
            CopyState::Failed => Some("failed"),
        };
        Self {
            partition: partition.partition,
            state,
            high_watermark: partition.high_watermark,
            peer_high_watermark: partition.peer_high_watermark,
            cut: partition.cut,
            copied_from: partition.copied_from,
            detail: given(&partition.detail),
        }
    }
}

/// Its fields are named like those of a finding of `cluster health`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Problem {
    pub kind: String,
    /// `broken` or `weak`.
    pub level: &'static str,
    pub what: String,
    pub next: String,
}

impl From<&wire::LinkProblem> for Problem {
    fn from(problem: &wire::LinkProblem) -> Self {
        let level = if problem.is_critical { "broken" } else { "weak" };
        Self { kind: problem.kind.clone(), level, what: problem.message.clone(), next: problem.cure.clone() }
    }
}

/// `link check` and `link create`: what the link copies, and what it cannot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LinkCheck {
    /// Absent for `link check`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub created: bool,
    /// Whether no gap is blocking.
    pub possible: bool,
    pub peer: String,
    pub peer_cluster: String,
    pub peer_kind: &'static str,
    pub topics: Vec<String>,
    pub partition_count: u64,
    /// Only Kafka lists them.
    pub groups: Vec<String>,
    /// The blocking ones first.
    pub gaps: Vec<Gap>,
}

impl LinkCheck {
    pub fn new(name: Option<&str>, peer: &str, dry_run: bool, answer: wire_links::CreateLinkResponse) -> Self {
        let mut gaps: Vec<Gap> = each(&answer.gaps);
        gaps.sort_by_key(|gap| !gap.blocking);
        let identity = answer.peer.unwrap_or_default();
        Self {
            name: name.map(str::to_owned),
            created: !dry_run,
            possible: gaps.iter().all(|gap| !gap.blocking),
            peer: peer.to_owned(),
            peer_cluster: identity.cluster_id,
            peer_kind: kind_of_peer(identity.is_kafka),
            topics: answer.topics,
            partition_count: answer.partitions,
            groups: answer.groups,
            gaps,
        }
    }
}

/// Something that the source uses, and that a link cannot carry over.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Gap {
    pub kind: String,
    pub subject: String,
    pub message: String,
    pub blocking: bool,
}

impl From<&wire_peer::Gap> for Gap {
    fn from(gap: &wire_peer::Gap) -> Self {
        let (kind, subject, message) = (gap.kind.clone(), gap.subject.clone(), gap.message.clone());
        Self { kind, subject, message, blocking: gap.is_blocking }
    }
}

/// `link alter`, `link pause` and `link resume`.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct LinkChange {
    #[serde(flatten)]
    pub end: LinkEnd,
    pub warnings: Vec<String>,
}

impl From<wire_links::AlterLinkResponse> for LinkChange {
    fn from(answer: wire_links::AlterLinkResponse) -> Self {
        Self { end: answer.link.unwrap_or_default().into(), warnings: answer.warnings }
    }
}

/// `link delete`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LinkDeletion {
    pub deleted: String,
    pub warnings: Vec<String>,
}

/// `link switchover`, `failover`, `resync` and `reopen`: what the switch would do, is doing or has done.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Switch {
    /// `switchover`, `failover`, `resync`, `cancel` or `reopen`.
    pub kind: &'static str,
    pub dry_run: bool,
    pub ended: bool,
    /// What it is waiting for.
    pub step: Option<String>,
    /// Why it has ended without a switch.
    pub failure: Option<String>,
    /// The turn after the switch.
    pub turn: u64,
    pub began_ms: u64,
    pub took_ms: u64,
    /// Of a failover: the age of the cut that it uses.
    pub rpo_seconds: Option<f64>,
    /// Whether every transaction is whole or absent.
    pub atomic: bool,
    pub partition_count: u64,
    pub group_count: u64,
    /// Known to be at the source and not here. More may have been written there since.
    pub lost_records: u64,
    /// Removed from the logs here, and set aside.
    pub rewound_records: u64,
    /// Counted in each partition.
    pub aborted_transactions: u64,
    pub partitions: Vec<Outcome>,
    pub warnings: Vec<String>,
}

/// The word for a kind of switch.
pub fn switch_name(kind: SwitchKind) -> &'static str {
    match kind {
        SwitchKind::Unspecified => "switch",
        SwitchKind::Switchover => "switchover",
        SwitchKind::Failover => "failover",
        SwitchKind::Resync => "resync",
        SwitchKind::Cancel => "cancel",
        SwitchKind::Reopen => "reopen",
    }
}

impl From<&wire_links::SwitchReport> for Switch {
    fn from(report: &wire_links::SwitchReport) -> Self {
        Self {
            kind: switch_name(report.kind()),
            dry_run: false,
            ended: report.has_ended,
            step: given(&report.step),
            failure: given(&report.failure),
            turn: report.turn,
            began_ms: report.began_ms,
            took_ms: report.took_ms,
            rpo_seconds: report.rpo_ms.map(seconds),
            atomic: report.is_atomic,
            partition_count: report.partitions,
            group_count: report.groups,
            lost_records: report.lost_records,
            rewound_records: report.rewound_records,
            aborted_transactions: report.aborted_transactions,
            partitions: each(&report.outcomes),
            warnings: report.warnings.clone(),
        }
    }
}

/// What a switch does to one partition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Outcome {
    pub topic: String,
    pub partition: u32,
    /// The end of its log after the switch.
    pub end: u64,
    pub lost_records: u64,
    pub rewound_records: u64,
    pub aborted_transactions: u32,
    /// It is offline, and follows later.
    pub waiting: bool,
    /// It is not in the cut.
    pub incomplete: bool,
    /// Compaction may have removed the older values of the keys in the rewound and lost records.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_lack_values: bool,
    /// The source has deleted the records before this offset, and this cluster has not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trimmed_before: Option<u64>,
    /// How many those are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revived_records: Option<u64>,
}

impl From<&wire_links::PartitionOutcome> for Outcome {
    fn from(outcome: &wire_links::PartitionOutcome) -> Self {
        Self {
            topic: outcome.topic.clone(),
            partition: outcome.partition,
            end: outcome.end,
            lost_records: outcome.lost_records,
            rewound_records: outcome.rewound_records,
            aborted_transactions: outcome.aborted_transactions,
            waiting: outcome.is_waiting,
            incomplete: outcome.is_incomplete,
            may_lack_values: outcome.may_lack_values,
            trimmed_before: (outcome.trimmed_before > 0).then_some(outcome.trimmed_before),
            revived_records: (outcome.revived_records > 0).then_some(outcome.revived_records),
        }
    }
}
