//! Plans the operations that make this broker's partitions match the applied image. A plan can safely be repeated.
//!
//! Data is removed only because of a committed fact about the same topic id: the topic was purged or discarded, or a
//! reassignment moved the replica away and the ISR of the others satisfies the durability rule. A partition that is
//! merely absent from the image is set aside as a stray (docs/design.md, "Moving and deleting data"). Nothing is
//! planned before the image shows this process's registration, because an older image may lack partitions that have
//! directories here.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use broker_replica::view::PartitionView;
use protocol::ids::{BrokerEpoch, BrokerId, TopicId, TopicPartition};
use protocol::metadata::delta::Delta;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// The state of a partition on this broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Local {
    /// There may be a directory, but no replica runs.
    Closed,
    /// Its replica runs.
    Open,
    /// Its topic is deleted. The data is kept until the topic is purged.
    Parked,
    /// This process ran its replica until a reassignment moved it away. The data is kept until the ISR of the others
    /// satisfies the durability rule.
    Leaving,
}

/// What to do with a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Remove the data: the topic was purged, or discarded for want of room.
    Purge(TopicPartition),
    /// Remove the data: a reassignment moved the replica away, and the ISR of the others satisfies the durability rule.
    Remove(TopicPartition),
    /// Stop the replica but keep the data: the replica was moved away, and the others do not satisfy the rule yet.
    Leave(TopicPartition),
    /// Stop the replica and set the data aside: the image has no replica here.
    SetAside(TopicPartition),
    /// Stop the replica but keep the data: the topic is deleted and can be restored.
    Park(TopicPartition),
    /// Start a replica. Its directory is made with its first record.
    Open(TopicPartition),
    /// Give the replica its part of the image.
    Assign(TopicPartition, Box<PartitionView>),
}

/// Which partitions a plan covers.
#[derive(Debug, Clone, Copy)]
pub enum Scope<'a> {
    /// All: for the first plan.
    Everything,
    /// Those that a change of the image may concern.
    Touched(&'a Delta),
}

/// The broker for which a plan is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Me {
    /// The broker.
    pub id: BrokerId,
    /// The registration of this process.
    pub epoch: BrokerEpoch,
}

/// Returns the operations that make one shard's partitions (`mine`) match the image. `purged` has the topics that
/// `TopicPurged` facts have named since the last plan, since the image [may not remember](MetadataImage::is_purged) them.
/// Returns None if the image does not show this process's registration yet; the next plan must then cover `Everything`.
#[must_use]
pub fn plan(
    local: &BTreeMap<TopicPartition, Local>,
    image: &MetadataImage,
    me: Me,
    scope: Scope<'_>,
    purged: &BTreeSet<TopicId>,
    mine: impl Fn(TopicPartition) -> bool,
) -> Option<Vec<Op>> {
    let registered = image.brokers.get(me.id).is_some_and(|b| b.epoch == me.epoch);
    if !registered {
        return None;
    }
    let mut ops: Vec<Op> = candidates(local, image, me, scope)
        .into_iter()
        .filter(|at| mine(*at))
        .flat_map(|at| plan_one(at, local.get(&at).copied(), image, me, purged))
        .collect();
    ops.sort_by_key(order);
    Some(ops)
}

/// Data is removed before new replicas need room.
fn order(op: &Op) -> u8 {
    match op {
        Op::Purge(_) | Op::Remove(_) => 0,
        Op::SetAside(_) => 1,
        Op::Park(_) | Op::Leave(_) => 2,
        Op::Open(_) | Op::Assign(..) => 3,
    }
}

fn candidates(
    local: &BTreeMap<TopicPartition, Local>,
    image: &MetadataImage,
    me: Me,
    scope: Scope<'_>,
) -> BTreeSet<TopicPartition> {
    let everywhere = || image.topics.replicas_on(me.id).chain(local.keys().copied());
    let delta = match scope {
        Scope::Everything => return everywhere().collect(),
        Scope::Touched(delta) => delta,
    };
    let for_all = [ConfigResource::Cluster, ConfigResource::Broker(me.id)];
    if for_all.iter().any(|resource| delta.configs.contains(resource)) || delta.brokers.contains(&me.id) {
        return everywhere().collect();
    }
    let mut at: BTreeSet<_> = delta.partitions.clone();
    if !delta.brokers.is_empty() {
        let shares = |at: &TopicPartition| {
            let partition = image.topics.partition(*at);
            partition.is_some_and(|p| p.replicas.iter().chain(&p.observers).any(|b| delta.brokers.contains(b)))
        };
        at.extend(image.topics.replicas_on(me.id).filter(shares));
        at.extend(local.iter().filter(|(_, local)| **local == Local::Leaving).map(|(at, _)| *at));
    }
    let configured = delta.configs.iter().filter_map(|resource| match resource {
        ConfigResource::Topic(topic) => Some(topic),
        ConfigResource::Cluster | ConfigResource::Broker(_) => None,
    });
    for topic in delta.topics.iter().chain(configured) {
        let partition = |partition| TopicPartition { topic: *topic, partition };
        at.extend(local.range(partition(0)..=partition(u32::MAX)).map(|(at, _)| *at));
    }
    at
}

fn plan_one(
    at: TopicPartition,
    local: Option<Local>,
    image: &MetadataImage,
    me: Me,
    purged: &BTreeSet<TopicId>,
) -> Vec<Op> {
    let topic = image.topics.get(at.topic);
    let partition = topic.and_then(|t| t.partition(at.partition));
    let placed = partition.is_some_and(|p| p.replicas.contains(&me.id) || p.observers.contains(&me.id));
    match (topic, local) {
        (None, Some(_)) if purged.contains(&at.topic) || image.is_purged(at.topic) => vec![Op::Purge(at)],
        (Some(topic), Some(_)) if !topic.is_live() && !topic.is_restorable() => vec![Op::Purge(at)],
        (Some(topic), Some(local @ (Local::Open | Local::Leaving))) if !placed && partition.is_some() => {
            let suffices = |p: &Partition| p.leader.is_some() && image.satisfies(topic, p, &p.isr);
            match local {
                _ if topic.is_live() && partition.is_some_and(suffices) => vec![Op::Remove(at)],
                Local::Open => vec![Op::Leave(at)],
                _ => Vec::new(),
            }
        }
        (_, Some(_)) if !placed => vec![Op::SetAside(at)],
        (Some(topic), Some(Local::Closed | Local::Open)) if !topic.is_live() => vec![Op::Park(at)],
        (Some(topic), _) if placed && topic.is_live() => {
            let view = PartitionView::of(image, at, me.id).map(|view| Op::Assign(at, Box::new(view)));
            let open = (local != Some(Local::Open)).then_some(Op::Open(at));
            open.into_iter().chain(view).collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
#[path = "reconcile/tests.rs"]
mod tests;
