//! What the admin service answers to questions: the image, sessions and the quorum's status as messages.

use crate::decide::admin::to_u32;
use crate::decide::health::{Finding, is_under_replicated};
use crate::decide::leaders::leader_preference::preferred_leader;
use crate::decide::membership::brokers::why_fenced;
use crate::decide::membership::standing::Standing;
use crate::decide::replicas::{drain, moves};
use crate::decide::sessions::Sessions;
use crate::quorum::guard::DcVerdict;
use crate::quorum::{Lead, QuorumStatus, VoterId, VoterNode, VoterSpec, VoterStatus};
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::configs::groups::{GROUP_SCHEMA, cluster_key};
use protocol::metadata::configs::{self, CLEANUP_POLICY, Definition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::INTERNAL_CLEANUP_POLICY;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::common::v1::Endpoint;

pub(super) fn unknown_topic(name: &str, error: ApiError) -> wire::TopicDescription {
    wire::TopicDescription { name: name.to_owned(), error: Some(error.into()), ..wire::TopicDescription::default() }
}

pub(super) fn health(
    found: Vec<Finding>,
    links: Vec<wire::LinkReport>,
    backup: Option<wire::BackupReport>,
) -> wire::Health {
    let finding = |finding: Finding| wire::Finding {
        kind: finding.reported_kind.unwrap_or_else(|| finding.kind.name().to_owned()),
        severity: finding.kind.severity().name().to_owned(),
        what: finding.what,
        why: finding.why,
        cost: finding.cost,
        next_loss: finding.next_loss,
        next: finding.next,
        nodes: finding.nodes,
    };
    wire::Health { findings: found.into_iter().map(finding).collect(), links, backup }
}

/// Every key that may be set on the resource, with its effective value and where that comes from.
pub(super) fn config_values(image: &MetadataImage, resource: ConfigResource) -> Vec<wire::ConfigValue> {
    let of_internal_topic =
        matches!(resource, ConfigResource::Topic(topic) if image.topics.get(topic).is_some_and(Topic::is_internal));
    let value = |d: &Definition| {
        let is_set = |resource| image.own_config(resource, d.key).is_some();
        let source = match resource {
            ConfigResource::Broker(_) if is_set(resource) => "broker",
            ConfigResource::Topic(_) if is_set(resource) => "topic",
            _ if is_set(ConfigResource::Cluster) => "cluster",
            _ => "default",
        };
        wire::ConfigValue {
            key: d.key.to_owned(),
            value: match d.key {
                CLEANUP_POLICY if of_internal_topic => INTERNAL_CLEANUP_POLICY,
                key => image.shown_config(resource, key).unwrap_or_default(),
            }
            .to_owned(),
            source: source.to_owned(),
            doc: d.doc.to_owned(),
        }
    };
    configs::SCHEMA.iter().filter(|d| d.allowed_on(resource)).map(value).collect()
}

/// Like [`config_values`], for a consumer group.
pub(super) fn group_config_values(image: &MetadataImage, group: &str) -> Vec<wire::ConfigValue> {
    let value = |d: &Definition| {
        let own = image.group_configs.get(group, d.key).map(|value| (value, "group"));
        let of_cluster = cluster_key(d.key).and_then(|key| image.configs.get(ConfigResource::Cluster, key));
        let (value, source) = own.or(of_cluster.map(|value| (value, "cluster"))).unwrap_or((d.default, "default"));
        wire::ConfigValue {
            key: d.key.to_owned(),
            value: value.to_owned(),
            source: source.to_owned(),
            doc: d.doc.to_owned(),
        }
    };
    GROUP_SCHEMA.iter().map(value).collect()
}

/// Counts over the whole image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ClusterCounts {
    pub(crate) topics: u32,
    pub(crate) partitions: u32,
    pub(crate) offline: u32,
    pub(crate) under_replicated: u32,
    pub(crate) under_min_isr: u32,
    pub(crate) degraded: u32,
    pub(crate) not_preferred: u32,
}

pub(crate) fn cluster_counts(image: &MetadataImage) -> ClusterCounts {
    let (mut found, brokers) = (ClusterCounts::default(), image.brokers.iter().count());
    for topic in image.topics.iter().filter(|t| t.is_live()) {
        found.topics += 1;
        for partition in topic.partitions.iter() {
            found.partitions += 1;
            found.offline += u32::from(partition.leader.is_none());
            found.under_replicated += u32::from(is_under_replicated(topic, partition, brokers));
            found.under_min_isr += u32::from(!image.satisfies(topic, partition, &partition.isr));
            found.degraded += u32::from(partition.protection.degraded.is_some());
            let preferred = preferred_leader(image, topic, partition);
            found.not_preferred += u32::from(partition.leader.is_some() && partition.leader != preferred);
        }
    }
    found
}

pub(super) fn broker(
    image: &MetadataImage,
    sessions: &Sessions,
    broker: &Broker,
    now: Millis,
) -> wire::BrokerDescription {
    let contact = sessions.contact(broker.id, broker.epoch);
    let age = contact.map(|c| now.saturating_sub(c.last));
    wire::BrokerDescription {
        id: broker.id.0,
        epoch: broker.epoch.0,
        state: match broker.state {
            BrokerState::Active => "active".to_owned(),
            BrokerState::Fenced => "fenced".to_owned(),
            BrokerState::ShuttingDown => "shutting-down".to_owned(),
        },
        client: Some((&broker.client).into()),
        internal: Some((&broker.internal).into()),
        locality: broker.locality.to_string(),
        leaders: to_u32(image.topics.led_count(broker.id)),
        replicas: to_u32(image.topics.replica_count_on(broker.id)),
        last_contact_ms: convert::known_or_minus_one(age),
        why: if broker.is_fenced() { why_fenced(image, sessions, broker, now) } else { Vec::new() },
        incarnation: convert::uuid_bytes(broker.process_id),
        applied_batch_no: contact.map_or(0, |c| c.applied.0),
        demoted: image.is_demoted(broker.id),
    }
}

pub(super) fn member(status: &VoterStatus) -> wire::VoterDescription {
    wire::VoterDescription {
        id: status.voter.id,
        directory: convert::uuid_bytes(status.voter.directory),
        endpoint: Some(Endpoint { host: status.node.host.clone(), port: u32::from(status.node.port) }),
        locality: status.node.locality.clone(),
        matched_index: convert::known_or_minus_one(status.matched),
    }
}

pub(super) fn verdict(verdict: DcVerdict) -> wire::DataCentreVerdict {
    wire::DataCentreVerdict {
        dc: verdict.dc,
        voters: to_u32(verdict.voters),
        continues: verdict.continues,
        provably_lossless: verdict.provably_lossless,
        text: verdict.text,
    }
}

pub(super) fn quorum(me: VoterId, status: QuorumStatus) -> wire::DescribeQuorumResponse {
    let (leader_id, answered_by_leader) = match &status.lead {
        Lead::Me { .. } => (me.id, true),
        Lead::Other { voter, .. } => (voter.id, false),
        Lead::Nobody => (0, false),
    };
    let age = status.quorum_ack_age.filter(|_| answered_by_leader);
    let age = age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
    wire::DescribeQuorumResponse {
        leader_id,
        term: status.term,
        last_log_index: status.last_index.unwrap_or(0),
        committed_index: status.committed.unwrap_or(0),
        last_quorum_ack_ms: convert::known_or_minus_one(age),
        voters: status.voters.iter().map(member).collect(),
        learners: status.learners.iter().map(member).collect(),
        verdicts: status.verdicts.into_iter().map(verdict).collect(),
        joint: status.joint,
        snapshot_index: status.snapshot.unwrap_or(0),
        answered_by_leader,
        lost_changes: String::new(),
        sealed_for: String::new(),
    }
}

pub(crate) fn voter_id(field: &str, spec: &wire::VoterSpec) -> Result<VoterId, ApiError> {
    let directory = convert::uuid(&format!("{field}.directory"), &spec.directory)?;
    Ok(VoterId { id: spec.id, directory })
}

pub(crate) fn voter(spec: wire::VoterSpec) -> Result<VoterSpec, ApiError> {
    let voter = voter_id("add", &spec)?;
    let endpoint = convert::endpoint("add.endpoint", spec.endpoint)?;
    Ok(VoterSpec { voter, node: VoterNode { host: endpoint.host, port: endpoint.port, locality: spec.locality } })
}

pub(super) fn voter_wire(spec: VoterSpec) -> wire::VoterDescription {
    member(&VoterStatus { voter: spec.voter, node: spec.node, matched: None, silent: None })
}

/// All moves and drains that are under way.
pub(super) fn reassignments(image: &MetadataImage, standing: &Standing) -> wire::ListReassignmentsResponse {
    wire::ListReassignmentsResponse {
        moving: moves::describe(image, standing),
        total: to_u32(image.topics.moving_count()),
        draining: drain::describe(image),
    }
}
