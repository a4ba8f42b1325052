//! Remembers which members of an ISR or ELR have restarted since a leader last saw their logs.
//!
//! A restart proof cannot tell a disk from a copy that was made while the previous process ran. So such a member is *unconfirmed*, and
//! only `comparison` elects it. This state is never stored: a new controller doubts every member that is not following a leader.

use crate::decide::command::Heartbeat;
use protocol::ids::{BatchNo, BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use protocol::metadata::topics::Partition;
use std::collections::{BTreeMap, BTreeSet};

/// Brokers that support no such `metadata.version` never set `is_rejoining`.
const REPORTS_REJOINING_SINCE: u16 = 9;

/// The leader epoch of a member's latest report of its log end, and when it first reported in that epoch.
type FirstReport = Option<(LeaderEpoch, Millis)>;

/// At most one entry for each replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct Unconfirmed {
    members: BTreeMap<BrokerId, BTreeMap<TopicPartition, FirstReport>>,
    /// The brokers that have registered with this controller.
    restarted: BTreeSet<BrokerId>,
    /// The brokers whose heartbeats say that leaders have seen all their logs since they started.
    rejoined: BTreeSet<BrokerId>,
    /// They say nothing of deleted topics, so they count only from the batch on that may last have restored one.
    heartbeats_from: BatchNo,
    /// See [`Heartbeat::former_placement`].
    former_placements: BTreeMap<BrokerId, u64>,
    /// Replicas whose restart proof has failed on their own disk, and that have not been in the ISR since.
    failed_proofs: BTreeMap<BrokerId, BTreeSet<TopicPartition>>,
    /// Members that join an ISR in the batch being written.
    joining: Vec<(BrokerId, TopicPartition)>,
}

impl Unconfirmed {
    /// For a controller that knows only the image.
    pub(crate) fn of(image: &MetadataImage) -> Self {
        let mut unconfirmed = Self { heartbeats_from: image.batch_no, ..Self::default() };
        for topic in image.topics.iter() {
            for (partition, state) in (0..).zip(topic.partitions.iter()) {
                let at = TopicPartition { topic: topic.id, partition };
                let members = state.isr.iter().chain(&state.elr);
                for broker in members.filter(|b| !(topic.is_live() && is_in_sync(image, state, **b))) {
                    unconfirmed.members.entry(*broker).or_default().insert(at, None);
                }
            }
        }
        unconfirmed
    }

    pub(crate) fn contains(&self, broker: BrokerId, at: TopicPartition) -> bool {
        self.members.get(&broker).is_some_and(|partitions| partitions.contains_key(&at))
    }

    /// Whether the broker's replicas are unconfirmed only because the controller has changed.
    pub(crate) fn has_rejoined(&self, broker: BrokerId) -> bool {
        self.rejoined.contains(&broker) && !self.restarted.contains(&broker)
    }

    /// Whether the broker says that it has rejoined, as one does that has only restarted itself.
    pub(crate) fn vouches_for_disk(&self, image: &MetadataImage, broker: BrokerId) -> bool {
        self.rejoined.contains(&broker)
            && image.brokers.get(broker).is_some_and(|b| b.max_metadata_version >= REPORTS_REJOINING_SINCE)
    }

    pub(crate) fn former_placement(&self, broker: BrokerId) -> Option<u64> {
        self.former_placements.get(&broker).copied()
    }

    /// Returns true if the heartbeat has news that may allow an election.
    pub(crate) fn on_heartbeat(&mut self, heartbeat: &Heartbeat) -> bool {
        let broker = heartbeat.broker;
        self.former_placements.insert(broker, heartbeat.former_placement);
        if heartbeat.is_rejoining || heartbeat.applied < self.heartbeats_from {
            self.rejoined.remove(&broker);
            return false;
        }
        self.rejoined.insert(broker) && self.has_rejoined(broker) && self.members.contains_key(&broker)
    }

    pub(crate) fn proofs_failed(&mut self, broker: BrokerId, partitions: impl Iterator<Item = TopicPartition>) {
        self.failed_proofs.entry(broker).or_default().extend(partitions);
    }

    pub(crate) fn has_failed_proof(&self, broker: BrokerId, at: TopicPartition) -> bool {
        self.failed_proofs.get(&broker).is_some_and(|partitions| partitions.contains(&at))
    }

    /// Takes a fact of the batch being written. `image` includes it.
    pub(crate) fn note(&mut self, fact: &Fact, image: &MetadataImage) {
        match fact {
            Fact::BrokerRegistered(new) => {
                let deleted = image.topics.deleted_partitions_after(None);
                let deleted = deleted.filter(|(_, state)| state.is_electable(new.broker)).map(|(at, _)| at);
                let replicas = image.topics.replicas_on(new.broker).chain(deleted);
                self.members.insert(new.broker, replicas.map(|at| (at, None)).collect());
                let hosted = &self.members[&new.broker];
                self.failed_proofs.entry(new.broker).or_default().retain(|at| hosted.contains_key(at));
                self.restarted.insert(new.broker);
                self.rejoined.remove(&new.broker);
                self.former_placements.remove(&new.broker);
                self.joining.retain(|(broker, _)| *broker != new.broker);
            }
            Fact::TopicUndeleted(_) => {
                self.rejoined.clear();
                self.heartbeats_from = BatchNo(image.batch_no.0 + 1);
            }
            Fact::PartitionsChanged(changed) => {
                for change in &changed.changes {
                    let at = TopicPartition { topic: changed.topic, partition: change.partition };
                    let Some((_, state)) = crate::decide::lookup::live(image, at) else { continue };
                    for broker in &state.isr {
                        if self.contains(*broker, at) && is_in_sync(image, state, *broker) {
                            self.joining.push((*broker, at));
                        }
                    }
                }
            }
            _ => {}
        }
    }

    pub(crate) fn batch_finished(&mut self, applied: bool) {
        for (broker, at) in std::mem::take(&mut self.joining) {
            if applied && let Some(partitions) = self.members.get_mut(&broker) {
                partitions.remove(&at);
                self.failed_proofs.entry(broker).or_default().remove(&at);
            }
        }
    }

    /// Records that a replica has reported its log end in this leader epoch.
    pub(crate) fn reported(&mut self, broker: BrokerId, at: TopicPartition, epoch: LeaderEpoch, now: Millis) {
        if let Some(first) = self.members.get_mut(&broker).and_then(|partitions| partitions.get_mut(&at)) {
            *first = first.filter(|(reported_in, _)| *reported_in == epoch).or(Some((epoch, now)));
        }
    }

    /// Since when a member that has reported its log end has been waiting for an election.
    pub(crate) fn waits_since(&self, broker: BrokerId, at: TopicPartition) -> Option<Millis> {
        self.members.get(&broker)?.get(&at)?.map(|(_, since)| since)
    }
}

/// A broker leaves every ISR before it is unfenced, so an unfenced member has joined under its current registration.
fn is_in_sync(image: &MetadataImage, state: &Partition, broker: BrokerId) -> bool {
    state.leader.is_some() && state.isr.contains(&broker) && image.brokers.get(broker).is_some_and(|b| !b.is_fenced())
}
