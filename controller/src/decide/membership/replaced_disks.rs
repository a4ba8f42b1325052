//! Remembers which brokers came back with another disk, until they have caught up.
//!
//! A registration says only whether the disk is that of the process before it. After one more restart, a new and empty disk would pass for
//! one that has lost no more than its page cache, and `unclean` could elect its empty logs. So the mark is kept in the image, as a setting
//! of the broker.

use crate::decide::changes::Work;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::brokers::Broker;
use protocol::metadata::configs::DISK_REPLACED;
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{ConfigResource, ConfigSet, ConfigUnset, Fact};
use protocol::metadata::topics::Partition;

fn is_marked(image: &MetadataImage, broker: BrokerId) -> bool {
    image.configs.get(ConfigResource::Broker(broker), DISK_REPLACED).is_some()
}

/// Whether the broker's logs hold everything that it has ever synced, or it has caught up since they did not.
pub(crate) fn has_own_disk(image: &MetadataImage, broker: &Broker) -> bool {
    broker.proof_admissible && !is_marked(image, broker.id)
}

/// Whether the broker may lack records of a partition that is offline, or that a power failure would take offline.
fn has_to_catch_up(image: &MetadataImage, broker: BrokerId) -> bool {
    let is_synced =
        |at: TopicPartition| image.shown_config(ConfigResource::Topic(at.topic), "flush.policy") == Some("sync");
    let lacks_records = |(at, state): (TopicPartition, &Partition)| {
        let is_complete = state.isr.contains(&broker) || state.elr.contains(&broker);
        state.is_electable(broker) && !is_complete && (state.leader.is_none() || !is_synced(at))
    };
    let live = image.topics.replicas_on(broker).filter_map(|at| Some((at, image.topics.partition(at)?)));
    // A deleted topic may be restored. Nobody catches up on it, so it counts only if no complete copy is left.
    let is_in_doubt =
        |(at, state): &(TopicPartition, &Partition)| state.isr.is_empty() && state.elr.is_empty() && !is_synced(*at);
    live.chain(image.topics.deleted_partitions_after(None).filter(is_in_doubt)).any(lacks_records)
}

/// Marks a broker that is being unfenced, if it has another disk than when it was last active. That is in time: only a process that
/// follows an unfenced one can prove its disk. `broker` is its state before the unfencing.
pub(crate) fn mark(draft: &mut Draft<MetadataImage>, broker: &Broker) {
    let image = draft.state();
    let is_replaced = !broker.proof_admissible && broker.last_unfenced_epoch.is_some_and(|last| last != broker.epoch);
    let is_news = is_replaced && image.cluster.allows(Feature::AutomaticRecovery) && !is_marked(image, broker.id);
    if is_news && has_to_catch_up(image, broker.id) {
        let (resource, key) = (ConfigResource::Broker(broker.id), DISK_REPLACED.to_owned());
        draft.push(Fact::ConfigSet(ConfigSet { resource, key, value: "true".to_owned() }));
    }
}

/// Removes the marks of the brokers that have caught up.
pub(crate) fn unmark(work: &mut Work<'_>) {
    let image = work.draft.state();
    let marked = image.brokers.iter().map(|broker| broker.id).filter(|id| is_marked(image, *id));
    let caught_up: Vec<_> = marked.filter(|id| !has_to_catch_up(image, *id)).collect();
    for id in caught_up {
        if !work.budget.is_spent() {
            let (resource, key) = (ConfigResource::Broker(id), DISK_REPLACED.to_owned());
            work.push(Fact::ConfigUnset(ConfigUnset { resource, key }));
        }
    }
}

/// Refuses a change of the mark.
pub(crate) fn check_key(key: &str) -> Result<(), ApiError> {
    if key == DISK_REPLACED {
        let limit = "a key that commands may set; the controller removes this one when the broker has caught up";
        return Err(ApiError::bad(ErrorCode::InvalidConfig, "config key", key, limit));
    }
    Ok(())
}
