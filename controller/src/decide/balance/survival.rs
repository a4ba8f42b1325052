//! The rule that no move of the balancer lowers what a partition survives. The planner and the decider both apply it.

use crate::decide::replicas::placement::spread_rank;
use crate::decide::survival::goals::survived;
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::{Partition, Topic};

/// Whether the partition is spread at least as well on the brokers `to` as on its present target, and survives at least as much.
pub(super) fn keeps_survival(image: &MetadataImage, topic: &Topic, partition: &Partition, to: &[BrokerId]) -> bool {
    let from = partition.target();
    let survives = |replicas: &[BrokerId]| {
        let (protection, own_factor) = (partition.protection, partition.own_factor);
        survived(
            image,
            topic,
            &Partition { replicas: replicas.to_vec(), protection, own_factor, ..Partition::default() },
        )
    };
    spread_rank(image, to) >= spread_rank(image, &from) && survives(to) >= survives(&from)
}
