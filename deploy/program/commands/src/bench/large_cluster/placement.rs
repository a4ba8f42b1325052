//! Counts what the controller's placement asks of the busiest brokers: replicas, peers and replication streams.

use super::figures::Figures;
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// With whom one broker replicates.
#[derive(Default)]
struct Peers {
    /// Its leaders and its followers.
    all: BTreeSet<BrokerId>,
    /// How many partitions it follows from each leader.
    followed: BTreeMap<BrokerId, usize>,
}

impl Peers {
    /// Each shard has one stream to each of its leaders. This assumes that a leader's partitions are on as many shards as possible.
    fn streams(&self, shards: usize) -> usize {
        self.followed.values().map(|partitions| shards.min(*partitions)).sum()
    }
}

pub(super) fn measure(image: &MetadataImage, shards: usize, figures: &mut Figures<'_>) {
    let mut peers: BTreeMap<BrokerId, Peers> = BTreeMap::new();
    for partition in image.topics.iter().flat_map(|topic| topic.partitions.iter()) {
        let Some(leader) = partition.leader else { continue };
        for follower in partition.hosts().filter(|host| *host != leader) {
            peers.entry(leader).or_default().all.insert(follower);
            let of_follower = peers.entry(follower).or_default();
            of_follower.all.insert(leader);
            *of_follower.followed.entry(leader).or_default() += 1;
        }
    }
    figures.count("replicas", image.brokers.iter().map(|b| image.topics.replica_count_on(b.id)).max().unwrap_or(0));
    figures.count("peers", peers.values().map(|peers| peers.all.len()).max().unwrap_or(0));
    figures.count("streams to its leaders", peers.values().map(|peers| peers.streams(shards)).max().unwrap_or(0));
}
