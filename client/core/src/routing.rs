//! What the client knows about one cluster: brokers with their addresses, topics, and the leader of each partition.
//! Brokers lag behind each other for moments after a change, so an older answer never replaces newer knowledge: a
//! partition's leader epoch never falls while the topic id stays. Pure.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use bytes::Bytes;
use protocol::batch::limits::MAX_BATCH_BYTES_CEILING;
use protocol::cluster_id;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::data::v1 as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// A broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BrokerInfo {
    /// Where it listens for clients.
    pub address: Endpoint,
    /// `region/dc/rack`.
    pub locality: String,
    /// Whether it was fenced, and so led no partition.
    pub fenced: bool,
}

/// A partition.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PartitionInfo {
    /// The leader, if there is one.
    pub leader: Option<u32>,
    /// Its leader epoch, or that of the last leader.
    pub epoch: u32,
    /// All replicas.
    pub replicas: Vec<u32>,
    /// Replicas in sync.
    pub isr: Vec<u32>,
}

/// A topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicInfo {
    /// Its id.
    pub id: Uuid,
    /// By partition number.
    pub partitions: Vec<PartitionInfo>,
    /// Size of the largest batch that it accepts, in bytes.
    pub max_message_bytes: usize,
    /// Number of the metadata batch that this comes from.
    as_of: u64,
    pub(crate) claim: Claim,
    /// The id of its link. It is empty without one, and from brokers of release 0.3.
    pub(crate) link: Bytes,
}

/// A cluster's claim to a topic of a link. The higher one wins. The default stands for a topic without a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    pub(crate) turn: u64,
    pub(crate) is_owner: bool,
}

/// A cluster's end of a link.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkEnd {
    pub(crate) claim: Claim,
    pub(crate) peer: Option<Uuid>,
    /// The client's transactional id belongs to the link.
    pub(crate) has_transactional_id: bool,
    /// Whether the client's group does. `None`: the cluster has not been asked about this group.
    pub(crate) has_group: Option<bool>,
}

impl LinkEnd {
    /// Whether the link is known to have the client's group or transactional id.
    pub(crate) fn has_coordinator(&self) -> bool {
        self.has_transactional_id || self.has_group == Some(true)
    }
}

impl Claim {
    /// The claim of the cluster that a link begins with.
    pub(crate) const FIRST_OWNER: Self = Self { turn: 1, is_owner: true };

    fn of(topic: &pb::RoutingTopic) -> Self {
        Self { turn: topic.link_turn, is_owner: topic.link_turn > 0 && !topic.is_mirror }
    }
}

impl TopicInfo {
    /// Refuses the number of a partition that the topic does not have.
    pub(crate) fn check_partition(&self, topic: &str, partition: u32) -> Result<(), ApiError> {
        if (partition as usize) < self.partitions.len() {
            return Ok(());
        }
        let limit = format!("0 to {} in topic {topic}", self.partitions.len().saturating_sub(1));
        Err(ApiError::bad(ErrorCode::UnknownPartition, "partition", partition, limit))
    }
}

/// A partition's leader, and what a request to it needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leader {
    /// Broker id.
    pub broker: u32,
    /// Where it listens.
    pub address: Endpoint,
    /// Its leader epoch.
    pub epoch: u32,
    /// The topic's id.
    pub topic_id: Uuid,
}

/// Why an answer cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum RoutingError {
    #[error("cluster {found}, expected {expected}")]
    OtherCluster { expected: Uuid, found: Uuid },
    #[error("{0}")]
    Malformed(&'static str),
}

/// The brokers and topics that the client knows. Clones share the topics' data.
#[derive(Debug, Clone, Default)]
pub struct Routing {
    cluster: Option<Uuid>,
    incarnation: u64,
    batch_no: u64,
    brokers: BTreeMap<u32, BrokerInfo>,
    topics: BTreeMap<String, Arc<TopicInfo>>,
    /// By the id of the link.
    pub(crate) links: BTreeMap<Bytes, LinkEnd>,
    /// The brokers of the cluster that [`Self::apply`] has left. Their late hints are ignored.
    left: BTreeSet<Endpoint>,
}

impl Routing {
    /// The routing of a cluster of which only the id is known.
    pub(crate) fn named(cluster: Uuid) -> Self {
        Self { cluster: Some(cluster), ..Self::default() }
    }

    /// Whether this cluster was named, and has not answered yet.
    pub(crate) fn is_only_named(&self) -> bool {
        self.cluster.is_some() && self.brokers.is_empty()
    }

    /// What another cluster has to beat to take a topic from this one, at least. The first owner of a link has taken nothing over, but
    /// may stand in for a cluster that has never answered.
    pub(crate) fn least_claim(&self) -> Claim {
        if self.is_only_named() { Claim::default() } else { Claim::FIRST_OWNER }
    }

    /// The cluster's id, once known.
    pub fn cluster_id(&self) -> Option<Uuid> {
        self.cluster
    }

    /// Brokers by id.
    pub fn brokers(&self) -> &BTreeMap<u32, BrokerInfo> {
        &self.brokers
    }

    /// A topic, if known.
    pub fn topic(&self, name: &str) -> Option<&Arc<TopicInfo>> {
        self.topics.get(name)
    }

    /// Names of the known topics.
    pub fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    pub(crate) fn keep_topics(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.topics.retain(|name, _| is_kept(name));
    }

    /// A partition's leader, if there is one whose address is known.
    pub fn leader(&self, topic: &str, partition: u32) -> Option<Leader> {
        let topic = self.topics.get(topic)?;
        let state = topic.partitions.get(partition as usize)?;
        let broker = state.leader?;
        let address = self.brokers.get(&broker)?.address.clone();
        Some(Leader { broker, address, epoch: state.epoch, topic_id: topic.id })
    }

    /// Whether the partition has a leader with a higher epoch than `epoch`, or the name belongs to another topic.
    pub fn moved_on(&self, topic: &str, topic_id: Uuid, partition: u32, epoch: u32) -> bool {
        let Some(topic) = self.topics.get(topic) else { return false };
        topic.id != topic_id
            || topic.partitions.get(partition as usize).is_some_and(|p| p.epoch > epoch && p.leader.is_some())
    }

    /// Whether both know the same brokers, topics and leaders.
    pub fn agrees_with(&self, other: &Routing) -> bool {
        let same = |a: &TopicInfo, b: &TopicInfo| {
            a.id == b.id && a.partitions == b.partitions && a.max_message_bytes == b.max_message_bytes
        };
        self.cluster == other.cluster
            && self.brokers == other.brokers
            && self.topics.len() == other.topics.len()
            && self.topics.iter().all(|(name, topic)| other.topics.get(name).is_some_and(|o| same(topic, o)))
    }

    /// Whether this address is known not to be that of a broker in the cluster.
    pub(crate) fn is_stranger(&self, address: &Endpoint) -> bool {
        self.cluster.is_some() && self.brokers.values().all(|broker| broker.address != *address)
    }

    /// Merges an answer into the routing, except for the parts that are older than what is known. The answer of another cluster
    /// replaces the routing if that cluster has taken over all known topics through a link, and is refused otherwise.
    pub fn apply(&mut self, answer: pb::RoutingResponse) -> Result<(), RoutingError> {
        let cluster = cluster_of(&answer)?;
        if self.cluster.is_some_and(|known| known != cluster) && self.is_taken_over(&answer) {
            let left = self.brokers.values().map(|broker| broker.address.clone()).collect();
            *self = Self { left, ..Self::default() };
        }
        self.update(answer)
    }

    /// Whether the cluster that has sent this answer has taken over all known topics or, if none is known, all in the answer.
    fn is_taken_over(&self, answer: &pb::RoutingResponse) -> bool {
        let claims: BTreeMap<&[u8], _> = answer.topics.iter().map(|t| (&t.topic_id[..], Claim::of(t))).collect();
        let beats = |theirs: &Claim, known: Claim| theirs.is_owner && *theirs > known;
        if self.topics.is_empty() {
            return !claims.is_empty() && claims.values().all(|theirs| beats(theirs, Claim::FIRST_OWNER));
        }
        let mut known = self.topics.values();
        known.all(|topic| claims.get(&topic.id.as_bytes()[..]).is_some_and(|theirs| beats(theirs, topic.claim)))
    }

    /// Like [`Self::apply`], but refuses the answers of all other clusters.
    pub(crate) fn update(&mut self, answer: pb::RoutingResponse) -> Result<(), RoutingError> {
        let cluster = cluster_of(&answer)?;
        if let Some(expected) = self.cluster.filter(|known| *known != cluster) {
            return Err(RoutingError::OtherCluster { expected, found: cluster });
        }
        if answer.incarnation < self.incarnation {
            return Ok(());
        }
        let newer = answer.incarnation > self.incarnation || answer.batch_no >= self.batch_no;
        if answer.incarnation > self.incarnation {
            self.topics.clear();
        }
        self.cluster = Some(cluster);
        self.incarnation = answer.incarnation;
        for broker in answer.brokers {
            self.update_broker(broker, newer);
        }
        for topic in answer.topics {
            self.update_topic(topic, answer.batch_no)?;
        }
        if newer {
            self.batch_no = answer.batch_no;
            let end = |link: pb::RoutingLink| {
                let claim = Claim { turn: link.turn, is_owner: !link.is_mirror };
                let peer = cluster_id::parse(&link.peer_cluster).ok();
                let (has_transactional_id, has_group) = (link.has_transactional_id, Some(link.has_group));
                (link.id, LinkEnd { claim, peer, has_transactional_id, has_group })
            };
            self.links = answer.links.into_iter().map(end).collect();
        }
        Ok(())
    }

    fn update_broker(&mut self, broker: pb::RoutingBroker, newer: bool) {
        let Some(address) = broker.client.and_then(|e| Endpoint::try_from(e).ok()) else { return };
        self.left.remove(&address);
        let info = BrokerInfo { address, locality: broker.locality, fenced: broker.fenced };
        if newer {
            self.brokers.insert(broker.id, info);
        } else {
            self.brokers.entry(broker.id).or_insert(info);
        }
    }

    fn update_topic(&mut self, topic: pb::RoutingTopic, batch_no: u64) -> Result<(), RoutingError> {
        let known = self.topics.get(&topic.name);
        let newer = known.is_none_or(|k| batch_no >= k.as_of);
        if topic.error.is_some() {
            if newer {
                self.topics.remove(&topic.name);
            }
            return Ok(());
        }
        let id = Uuid::from_slice(&topic.topic_id).map_err(|_| RoutingError::Malformed("topic id is not a uuid"))?;
        let claim = known.filter(|_| !newer).map_or(Claim::of(&topic), |known| known.claim);
        let link = known.filter(|_| !newer).map_or(topic.link_id, |known| known.link.clone());
        let mut listed = topic.partitions;
        listed.sort_by_key(|p| p.partition);
        if (0..).zip(&listed).any(|(number, p)| p.partition != number) {
            return Err(RoutingError::Malformed("partition numbers are not dense"));
        }
        let info = |p: pb::RoutingPartition| {
            let leader = Some(p.leader_id).filter(|id| *id != 0);
            PartitionInfo { leader, epoch: p.leader_epoch, replicas: p.replicas, isr: p.isr }
        };
        let mut partitions: Vec<PartitionInfo> = listed.into_iter().map(info).collect();
        match known {
            Some(known) if known.id == id => merge(&mut partitions, &known.partitions, newer),
            Some(_) if !newer => return Ok(()),
            _ => {}
        }
        let as_of = known.filter(|k| k.id == id).map_or(batch_no, |k| k.as_of.max(batch_no));
        let max_message_bytes = (topic.max_message_bytes as usize).min(MAX_BATCH_BYTES_CEILING);
        self.topics.insert(topic.name, Arc::new(TopicInfo { id, partitions, max_message_bytes, as_of, claim, link }));
        Ok(())
    }

    /// Applies the leader hint of a refusal: this broker leads the partition in that epoch. Returns whether the routing changed.
    pub fn follow(&mut self, topic: &str, partition: u32, broker: u32, address: Option<Endpoint>, epoch: u32) -> bool {
        if address.as_ref().is_some_and(|address| self.left.contains(address)) {
            return false;
        }
        let Some(known) = self.topics.get_mut(topic) else { return false };
        let Some(state) = known.partitions.get(partition as usize) else { return false };
        let better = epoch > state.epoch || (epoch == state.epoch && state.leader.is_none());
        let reachable = address.is_some() || self.brokers.contains_key(&broker);
        if broker == 0 || !better || !reachable {
            return false;
        }
        let state = &mut Arc::make_mut(known).partitions[partition as usize];
        (state.leader, state.epoch) = (Some(broker), epoch);
        if let Some(address) = address {
            let info = self.brokers.entry(broker).or_insert_with(|| BrokerInfo {
                address: address.clone(),
                locality: String::new(),
                fenced: false,
            });
            info.address = address;
        }
        true
    }
}

pub(crate) fn cluster_of(answer: &pb::RoutingResponse) -> Result<Uuid, RoutingError> {
    Uuid::from_slice(&answer.cluster_id).map_err(|_| RoutingError::Malformed("cluster id is not a uuid"))
}

/// Keeps what is `known` of a partition if its epoch is higher, if the epochs are equal and the answer is not `newer`, or if the
/// answer does not have the partition yet.
fn merge(fresh: &mut Vec<PartitionInfo>, known: &[PartitionInfo], newer: bool) {
    for (partition, old) in known.iter().enumerate() {
        match fresh.get_mut(partition) {
            None => fresh.push(old.clone()),
            Some(new) if old.epoch > new.epoch || (old.epoch == new.epoch && !newer) => *new = old.clone(),
            Some(_) => {}
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
