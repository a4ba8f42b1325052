//! Which rates apply to a copy for a new replica.
//!
//! `reassignment.bytes.per.second` applies, unless Kafka's leader throttle replaces it. Kafka's follower throttle
//! applies in addition. Since leaders push, they enforce that one too: each takes an equal share of the follower's
//! rate.

use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::configs::REASSIGNMENT_RATE;
use protocol::metadata::configs::throttles::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, names_replica,
};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use std::collections::{BTreeMap, BTreeSet};

use super::{Limit, Limits};

/// A cache of the limits under one image. Create a new one for each image.
#[derive(Debug, Default)]
pub(crate) struct CopyRates {
    copies: BTreeMap<(TopicPartition, BrokerId), Limits>,
    /// How many leaders copy to each of these followers.
    senders: BTreeMap<BrokerId, u64>,
}

impl CopyRates {
    /// The limits on the copy of a partition from this leader to this follower.
    pub(crate) fn limits(
        &mut self,
        image: &MetadataImage,
        leader: BrokerId,
        at: TopicPartition,
        follower: BrokerId,
    ) -> Limits {
        *self.copies.entry((at, follower)).or_insert_with(|| {
            let sending = match throttled(image, (LEADER_RATE, LEADER_REPLICAS), at, leader) {
                Some(rate) => (Limit::Leader, rate),
                None => (Limit::Reassignment, rate(image, leader, REASSIGNMENT_RATE)),
            };
            let receiving = throttled(image, (FOLLOWER_RATE, FOLLOWER_REPLICAS), at, follower).map(|rate| {
                let senders = *self.senders.entry(follower).or_insert_with(|| senders(image, follower));
                (Limit::Follower(follower), rate.div_ceil(senders))
            });
            Limits { sending, receiving }
        })
    }
}

fn rate(image: &MetadataImage, broker: BrokerId, key: &str) -> u64 {
    image.config_number(ConfigResource::Broker(broker), key).expect("values were checked before they entered the log")
}

/// The broker's rate, if it has one and the topic's list names its replica.
fn throttled(
    image: &MetadataImage,
    (rate_key, list_key): (&str, &str),
    at: TopicPartition,
    broker: BrokerId,
) -> Option<u64> {
    let list = image.configs.get(ConfigResource::Topic(at.topic), list_key)?;
    let rate = rate(image, broker, rate_key);
    (rate < i64::MAX.unsigned_abs() && names_replica(list, at.partition, broker)).then_some(rate)
}

/// The number of leaders that copy partitions to a broker, at least 1.
fn senders(image: &MetadataImage, follower: BrokerId) -> u64 {
    let partitions = image.topics.replicas_on(follower).filter_map(|at| image.topics.partition(at));
    let copied =
        partitions.filter(|partition| partition.adding.contains(&follower) && !partition.isr.contains(&follower));
    let leaders: BTreeSet<_> = copied.filter_map(|partition| partition.leader).collect();
    leaders.len().max(1) as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    #[test]
    fn kafkas_throttles_apply_to_the_replicas_that_the_topic_names() {
        let (leader, follower) = (BrokerId(1), BrokerId(2));
        let mut image = MetadataImage::default();
        for (resource, key, value) in [
            (ConfigResource::Broker(leader), LEADER_RATE, "1000"),
            (ConfigResource::Cluster, FOLLOWER_RATE, "500"),
            (ConfigResource::Topic(at(0).topic), LEADER_REPLICAS, "0:1,1:3"),
            (ConfigResource::Topic(at(0).topic), FOLLOWER_REPLICAS, "0:2,10:2"),
        ] {
            image = image.with_configs(resource, &[(key.to_owned(), Some(value.to_owned()))].into());
        }
        let limits = |partition| CopyRates::default().limits(&image, leader, at(partition), follower);
        let both = Limits { sending: (Limit::Leader, 1_000), receiving: Some((Limit::Follower(follower), 500)) };
        assert_eq!(limits(0), both);
        assert_eq!(limits(1), Limits { sending: (Limit::Reassignment, 52_428_800), receiving: None });
    }
}
