//! Deleted topics: they are restored on request, discarded early when a disk needs their space, and purged after
//! `delete.grace.ms`.
//!
//! As long as a deleted topic can be restored, the ISR and ELR of its partitions contain only replicas that hold every
//! committed record. Nothing is committed to a deleted topic, so a fenced broker can stay a member. It is removed only
//! if it restarts and cannot prove its data.

use super::upgrade;
use crate::decide::changes::{Work, push_changes, scan};
use crate::decide::command::Now;
use crate::decide::limits::{CLUSTER_PARTITIONS_MAX, IDS_NAMED_MAX, PURGE_CHECK_MS, PURGES_MAX, ROOM_CHECK_MS};
use crate::decide::links::guards;
use crate::decide::membership::{fencing, replaced_disks};
use crate::decide::progress::ScanReason;
use crate::decide::sessions::Sessions;
use crate::decide::{Decide, Deciding, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LinkId, Millis, TopicId};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names;
use protocol::metadata::record::{
    BrokerRef, ConfigResource, Fact, LeaderChange, PartitionChange, TopicDiscarded, TopicPurged, TopicUndeleted,
};
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;
use uuid::Uuid;

/// Restores a topic by name or id. Its partitions get leaders as background work.
impl Decide for wire::RestoreTopicRequest {
    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::RestoreTopicResponse, ApiError> {
        let image = on.draft.state();
        upgrade::require(image, Feature::TopicRestore, "restoring a topic")?;
        let topic = find(image, &self.topic)?;
        let name = if self.new_name.is_empty() { topic.name.clone() } else { self.new_name.clone() };
        let id = topic.id;
        check_readers(image, &topic.name, &name)?;
        if !self.allow_wider_access {
            image.check_former_readers(id, &name)?;
        }
        if image.is_deleted_copy(id) && !self.allow_incomplete_copy {
            guards::check_name(image, &name)?;
            let limit = "a topic that this cluster owned; this one is a link's copy, and lacks whatever had not arrived when the other \
                 cluster deleted it. It can also bring back the offsets of groups that were deleted there. Restore it there, \
                 or accept that with --allow-incomplete-copy";
            return Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, "topic", &self.topic, limit));
        }
        if name != topic.name && image.cluster.allows(Feature::MirroredRestores) {
            check_deletion_is_applied(on, topic)?;
        }
        restore(on, id, &name)?;
        guards::join(on.draft, id, &name)?;
        let partitions = on.draft.state().topics.get(id).into_iter().flat_map(|t| t.partitions.iter());
        let unproved = (0u32..).zip(partitions).filter(|(_, p)| p.isr.is_empty() && p.elr.is_empty()).map(|(n, _)| n);
        Ok(wire::RestoreTopicResponse {
            name,
            topic_id: convert::topic_id_bytes(id),
            batch_no: position(on.draft).0,
            unproved: unproved.collect(),
        })
    }
}

/// ACLs go by name, so another name could show the records to users who were refused them.
fn check_readers(image: &MetadataImage, former: &str, name: &str) -> Result<(), ApiError> {
    image.cluster.refuse_internal("new_name", name)?;
    let [copy, original] = [name, former].map(|name| image.authorizer_for(None, access::ResourceType::Topic, name));
    let Some(excess) = copy.excess_reader(name, &original, former) else { return Ok(()) };
    let limit = format!("a name with no more readers than {former}, but {excess} {name}; set its ACLs first");
    Err(ApiError::bad(ErrorCode::RefusedBySafetyRule, "new_name", name, limit))
}

/// A broker that has missed the deletion may still lead under the old name. If it were elected, a batch for the new name could reach
/// it by the topic's id, and pass for a retry. A fenced broker gives up its leaderships before it can be elected again.
fn check_deletion_is_applied(on: &Deciding<'_>, topic: &Topic) -> Result<(), ApiError> {
    let image = on.draft.state();
    // The batch of the last deletion may never have been committed.
    let deleted_by = on.sessions.last_deletion.max(on.sessions.base).min(position(on.draft));
    // An observer can lead too, once it is promoted.
    let is_host = |broker: &BrokerId| topic.partitions.iter().flat_map(Partition::hosts).any(|host| host == *broker);
    let Some(behind) = on.sessions.yet_to_apply(image, deleted_by).into_iter().find(is_host) else { return Ok(()) };
    let text = format!("broker {behind} may not know yet that the topic was deleted; try again, or stop that broker");
    Err(ApiError::new(ErrorCode::Overloaded, text))
}

/// Restores a topic that is restorable.
pub(crate) fn restore(on: &mut Deciding<'_>, id: TopicId, name: &str) -> Result<(), ApiError> {
    let image = on.draft.state();
    let topic = image.topics.get(id).expect("the caller has found it in this draft");
    names::check(name)?;
    image.cluster.refuse_internal("new_name", name)?;
    if image.topics.by_name(name).is_some() {
        let limit = "a name that no live topic has; the topic can be restored under another one (--as)";
        return Err(ApiError::bad(ErrorCode::TopicExists, "name", name, limit));
    }
    let count = topic.partitions.len();
    let room = CLUSTER_PARTITIONS_MAX.saturating_sub(image.topics.partition_count());
    if count > room {
        let limit = format!("{room} more, of {CLUSTER_PARTITIONS_MAX} for the whole cluster");
        return Err(ApiError::bad(ErrorCode::InvalidPartitions, "partitions", count, limit));
    }
    let gone = |p: &Partition| !p.replicas.iter().any(|b| image.brokers.get(*b).is_some());
    if let Some(lost) = topic.partitions.iter().position(gone) {
        let limit = "partitions with a replica on a broker that was not removed";
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "topic", format!("{}/{lost}", topic.name), limit));
    }
    on.draft.push(Fact::TopicUndeleted(TopicUndeleted { topic: id, name: name.to_owned() }));
    replaced_disks::restored(on.draft, id);
    on.sessions.progress.rescan_all();
    // The topic may lack replicas, because brokers may have been removed while it was deleted.
    on.sessions.progress.check_replication(id);
    on.sessions.progress.observers.wake();
    Ok(())
}

/// Finds the restorable deleted topic with this name, or with this id if no deleted topic has the name.
fn find<'i>(image: &'i MetadataImage, wanted: &str) -> Result<&'i Topic, ApiError> {
    let mut named: Vec<&Topic> = image.topics.deleted().filter(|t| t.name == wanted).collect();
    if named.is_empty()
        && let Ok(id) = wanted.parse::<Uuid>()
    {
        named.extend(image.topics.get(TopicId(id)).filter(|t| !t.is_live()));
    }
    let bad = |code, limit: &str| Err(ApiError::bad(code, "topic", wanted, limit));
    let restorable: Vec<&Topic> = named.iter().copied().filter(|t| t.is_restorable()).collect();
    match restorable[..] {
        [topic] => Ok(topic),
        [] if named.is_empty() => {
            bad(ErrorCode::UnknownTopic, "the name or id of a deleted topic that was not purged yet")
        }
        [] => {
            let limit = "a topic that still has its data; this one's was removed early because a disk was short of \
                 space, or its restore from a backup was cancelled";
            bad(ErrorCode::UnknownTopic, limit)
        }
        _ => {
            let ids: Vec<String> = restorable.iter().take(IDS_NAMED_MAX).map(|t| t.id.to_string()).collect();
            let limit =
                format!("the id of one of the {} deleted topics with that name: {}", restorable.len(), ids.join(", "));
            bad(ErrorCode::InvalidRequest, &limit)
        }
    }
}

/// Takes a restarted broker out of ISR and ELR of deleted partitions whose data it has not proved. Returns true when it has finished.
pub(crate) fn drop_unproved(work: &mut Work<'_>, at: BrokerRef) -> bool {
    let image = work.draft.state();
    if !image.cluster.allows(Feature::TopicRestore) {
        return true;
    }
    let position = work.sessions.progress.scan_of(at, ScanReason::UnprovedDeleted);
    let proved = work.sessions.complete_proof(at);
    let deleted = |after| image.topics.deleted_partitions_after(after).map(|(partition, _)| partition);
    let (changes, position) = scan(&mut work.budget, position.last, deleted, |partition| {
        let old = image.topics.partition(partition)?;
        let is_member = old.isr.contains(&at.broker) || old.elr.contains(&at.broker);
        let is_proved = proved.is_some_and(|proved| proved.contains(&partition));
        (is_member && !is_proved).then(|| without(partition.partition, old, at.broker))
    });
    push_changes(work.draft, changes);
    work.sessions.progress.set_scan_of(at, ScanReason::UnprovedDeleted, position);
    position.done
}

fn without(partition: u32, old: &Partition, broker: BrokerId) -> PartitionChange {
    let others = |list: &[BrokerId]| Some(list.iter().copied().filter(|b| *b != broker).collect());
    let leader = if old.leader == Some(broker) { LeaderChange::Nobody } else { LeaderChange::Unchanged };
    PartitionChange { partition, leader, isr: others(&old.isr), elr: others(&old.elr), ..PartitionChange::default() }
}

/// Discards deleted topics, oldest first, while a live broker that would delete their logs reports low disk space. Brokers report that
/// before they start to refuse records. Returns false if the budget is spent.
pub(crate) fn discard_for_disk_space(work: &mut Work<'_>) -> bool {
    let image = work.draft.state();
    let is_alive =
        |id: &&BrokerId| image.brokers.get(**id).is_some_and(|b| fencing::is_alive(work.sessions, b, work.now.mono));
    let offers = &work.sessions.discardable;
    let can_gain = |id: &BrokerId| offers.get(id).is_none_or(|topics| !topics.is_empty());
    let short: Vec<BrokerId> = work.sessions.short_of_room.iter().filter(is_alive).copied().filter(can_gain).collect();
    if short.is_empty() {
        work.sessions.progress.last_discarded = 0;
        return true;
    }
    if work.now.mono < work.sessions.progress.room_check_at || !work.sessions.has_all_changes(work.now.mono) {
        return true;
    }
    let offered: BTreeSet<TopicId> = short.iter().filter_map(|id| offers.get(id)).flatten().copied().collect();
    // A broker of release 0.3 makes no offer, so each of its replicas counts.
    let older: Vec<BrokerId> = short.into_iter().filter(|id| !offers.contains_key(id)).collect();
    let makes_room =
        |t: &&Topic| offered.contains(&t.id) || t.partitions.iter().any(|p| p.hosts().any(|b| older.contains(&b)));
    let mut oldest: Vec<_> = image.topics.deleted().filter(|t| t.is_restorable()).filter(makes_room).collect();
    oldest.sort_by_key(|t| (t.deleted_ms(), t.id));
    // Discarding one topic may free enough, but there may also be thousands of small ones, so the number doubles with each step.
    let count = (2 * work.sessions.progress.last_discarded).clamp(1, PURGES_MAX);
    let last_discarded: Vec<TopicId> = oldest.iter().take(count).map(|t| t.id).collect();
    let can_discard = image.cluster.allows(Feature::TopicRestore);
    for topic in last_discarded.iter().copied() {
        if work.budget.is_spent() {
            return false;
        }
        work.push(match can_discard {
            true => Fact::TopicDiscarded(TopicDiscarded { topic }),
            false => Fact::TopicPurged(TopicPurged { topic }),
        });
    }
    work.sessions.progress.last_discarded = last_discarded.len();
    work.sessions.progress.room_check_at = work.now.mono + ROOM_CHECK_MS;
    true
}

/// The topics that were deleted at least `delete.grace.ms` ago, by a time that tolerates one node with a wrong clock, and that this link
/// may purge, or the controller by itself. A topic of any name may have left a link by a restore, so the coordinator has to see each go.
pub(crate) fn due(image: &MetadataImage, sessions: &mut Sessions, now: Now, asker: Option<LinkId>) -> Vec<TopicId> {
    let grace = image.config_number::<Millis>(ConfigResource::Cluster, "delete.grace.ms").unwrap_or(Millis::MAX);
    let mut topics = sessions.clocks.deleted_for(image, grace, now);
    let needs_link = !image.links.is_empty() && image.cluster.allows(Feature::KeptCopies);
    topics.retain(|id| match image.topics.get(*id).and_then(|topic| image.link_purging(topic)) {
        Some(link) => asker == Some(link.id),
        None => asker.is_some() || !needs_link,
    });
    topics
}

/// Purges the topics that are due, unless a link has to ask for that. Returns false if there are more than fit into this batch.
pub(crate) fn purge(work: &mut Work<'_>) -> bool {
    if work.now.mono < work.sessions.progress.purge_check_at || !work.sessions.has_all_changes(work.now.mono) {
        return true;
    }
    let image = work.draft.state();
    let topics = due(image, work.sessions, work.now, None);
    for topic in topics.iter().take(PURGES_MAX) {
        if work.budget.is_spent() {
            return false;
        }
        work.push(Fact::TopicPurged(TopicPurged { topic: *topic }));
    }
    if topics.len() > PURGES_MAX {
        return false;
    }
    work.sessions.progress.purge_check_at = work.now.mono + PURGE_CHECK_MS;
    true
}

#[cfg(test)]
mod tests;
