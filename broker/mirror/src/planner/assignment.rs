//! Which partitions a broker has to copy or compare, according to an image.

use protocol::ids::{BrokerId, LeaderEpoch, LinkId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, PeerKind};
use std::collections::BTreeMap;

/// One broker's work for one link.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Assignment {
    pub origin: Origin,
    /// A resync has to count what only this cluster has. So a log has diverged unless the source shows that it has had its records.
    pub counts_losses: bool,
    /// This broker's share of the link's throttle, in bytes per second.
    pub throttle: Option<u64>,
    pub partitions: BTreeMap<TopicPartition, Led>,
}

/// Where a link copies from, and how. If this changes, the planner forgets all that it knows about the source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub peer: String,
    pub cluster: String,
    pub kind: PeerKind,
    pub turn: u64,
    /// False: the logs are only compared.
    pub copies: bool,
}

/// A partition that this broker leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Led {
    pub leader_epoch: LeaderEpoch,
    pub own_from: LeaderEpoch,
    /// Its readers may have read records that are gone, so its leader needs to know where the source's log ends.
    pub is_rewound: bool,
}

/// The links for which broker `me` has work.
pub fn assignments(image: &MetadataImage, me: BrokerId) -> BTreeMap<LinkId, Assignment> {
    let active = image.links.iter().filter_map(|link| Some((link.id, without_partitions(link)?)));
    let mut assignments: BTreeMap<LinkId, Assignment> = active.collect();
    if assignments.is_empty() {
        return assignments;
    }
    for at in image.topics.led_by(me) {
        let Some(assignment) = image.links.of_topic(at.topic).and_then(|link| assignments.get_mut(&link.id)) else {
            continue;
        };
        let foreign = image.links.foreign_log(at);
        if let Some(partition) = image.topics.partition(at).filter(|_| !foreign.is_waiting) {
            let (own_from, is_rewound) = (foreign.own_from, foreign.rewind.is_some());
            assignment.partitions.insert(at, Led { leader_epoch: partition.leader_epoch, own_from, is_rewound });
        }
    }
    assignments.retain(|_, assignment| !assignment.partitions.is_empty());
    for (link, assignment) in &mut assignments {
        let topics = image.links.topics_of(*link).filter_map(|topic| image.topics.get(topic));
        let (led, all) = (assignment.partitions.len(), topics.map(|topic| topic.partitions.len()));
        assignment.throttle = assignment.throttle.map(|rate| share(rate, led, all.sum()));
    }
    assignments
}

fn without_partitions(link: &Link) -> Option<Assignment> {
    let is_mirror = link.state.copies() && !link.terms.is_paused;
    let copies = is_mirror && !link.access.awaits_acls;
    let is_active = (is_mirror || link.state == LinkState::Fenced) && !link.peer.is_empty() && !link.is_unchecked;
    is_active.then(|| {
        let (peer, cluster) = (link.peer.clone(), link.peer_cluster.clone());
        let origin = Origin { peer, cluster, kind: link.peer_kind, turn: link.turn, copies };
        let counts_losses = matches!(link.state, LinkState::Fenced | LinkState::Resyncing);
        Assignment { origin, counts_losses, throttle: link.terms.throttle, partitions: BTreeMap::new() }
    })
}

fn share(rate: u64, led: usize, all: usize) -> u64 {
    let share = u128::from(rate) * led as u128 / all.max(led) as u128;
    u64::try_from(share).unwrap_or(rate).max(1)
}
