//! Refuses to leave `flush.policy=sync` while that would void restart proofs.
//!
//! After a power failure, a synced log counts as complete only if its topic still syncs: otherwise the disk could be a snapshot from before
//! the change. So a change made while the replicas are down would force an unclean election on logs that have lost nothing.

use crate::decide::membership::fencing::is_alive;
use crate::decide::sessions::Sessions;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::{Partition, Topic};

/// Checks a change of the configs of `resource`, which turns the image `before` into `after`.
pub(super) fn check(
    before: &MetadataImage,
    after: &MetadataImage,
    resource: ConfigResource,
    sessions: &Sessions,
    now: Millis,
) -> Result<(), ApiError> {
    // A controller that has just started takes every broker for alive, including those that it has never heard from.
    let runs = |id: &BrokerId| {
        before.brokers.get(*id).is_some_and(|broker| {
            !broker.is_fenced() && sessions.contact(*id, broker.epoch).is_some() && is_alive(sessions, broker, now)
        })
    };
    let awaited = |state: &Partition| {
        let is_served = state.leader.is_some() && state.isr.iter().any(runs);
        state
            .isr
            .iter()
            .chain(&state.elr)
            .copied()
            .find(|id| !is_served && before.brokers.get(*id).is_some() && !runs(id))
    };
    let syncs = |image: &MetadataImage, topic: &Topic| image.topic_config(topic.id).flush_policy == FlushPolicy::Sync;
    let stops_syncing = |topic: &&Topic| {
        [ConfigResource::Cluster, ConfigResource::Topic(topic.id)].contains(&resource)
            && (topic.is_live() || topic.is_restorable())
            && !syncs(after, topic)
            && syncs(before, topic)
    };
    for topic in before.topics.iter().filter(stops_syncing) {
        let mut partitions = topic.partitions.iter().enumerate();
        if let Some((number, broker)) = partitions.find_map(|(number, state)| Some((number, awaited(state)?))) {
            let limit = format!(
                "sync while {}/{number}{} waits for broker {broker}, which could otherwise not prove that it has every record; \
                 start that broker first",
                topic.name,
                if topic.is_live() { "" } else { " of a deleted topic" }
            );
            let policy = after.topic_config(topic.id).flush_policy.name();
            return Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, "flush.policy", policy, limit));
        }
    }
    Ok(())
}
