//! Keeps a link from trusting a log that may have other records than the source's under the same leader epochs.
//!
//! That is a deleted topic which the link brings back, since it may come from a restore or another link; and every topic once the owner's
//! logs were replaced. The fetchers find a difference by comparing batches, but compaction can leave none to compare, and can have removed
//! tombstones that the log never got. Nor do they find a hole in the middle of a log, so one that may have a hole is always emptied.
//!
//! Invariant: such a topic is marked as *unproven*, and is in no new cut until its last batches were found equal or it has been emptied.

use bytes::Bytes;
use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::backup::{Restore, RestoreState};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use protocol::rpc::pb::cuts::v1::PartitionEnd;
use protocol::rpc::pb::links::v1::CopyState;
use std::collections::{BTreeMap, BTreeSet};

use super::problems::first_of;
use super::reports::is_shown;
use super::shared::Shared;
use super::tombstones::{copy_anew, is_ordered, name_in, tombstone_ms};
use crate::context::{Cx, numbered};
use crate::limits::{DELETED_TOPICS_MAX, FINDINGS_NAMED_MAX, PARTITIONS_PER_COMMAND};
use crate::pending::Pending;
use crate::stored::Memo;
use crate::survey::Log;

/// Call before these changes go to the controller.
pub(super) fn note_changes(cx: &mut Cx, shared: &mut Shared, changes: &[Change]) {
    let image = cx.image;
    let topic = |id: &Bytes| image.topics.get(topic_id(id).ok()?);
    let is_deleted = |id: &Bytes| topic(id).is_some_and(|topic| !topic.is_live() && topic.is_restorable());
    let mut own: BTreeSet<_> = shared.memo.own_deletions.iter().filter(|id| is_deleted(id)).cloned().collect();
    let mut unproven: BTreeSet<_> = shared.memo.unproven.iter().filter(|id| topic(id).is_some()).cloned().collect();
    let mut has_new_unprovable = false;
    for change in changes {
        match change {
            Change::DeleteMirror(old) if own.len() < DELETED_TOPICS_MAX => {
                let is_sound = topic(&old.topic_id).is_some_and(|topic| !is_ordered(shared, topic.id));
                own.extend(is_sound.then(|| old.topic_id.clone()));
            }
            Change::MirrorTopic(new) if is_deleted(&new.topic_id) && !own.contains(&new.topic_id) => {
                // A coordinator of an older release would drop both lists.
                let is_marked = image.cluster.allows(Feature::DistinctEpochs);
                unproven.extend(is_marked.then(|| new.topic_id.clone()));
                // This is stored now, because the change overwrites the epochs that show a restore.
                let is_unprovable = is_marked && topic(&new.topic_id).is_some_and(|old| may_have_holes(image, old));
                if is_unprovable && !shared.memo.unprovable.contains(&new.topic_id) {
                    shared.memo.unprovable.push(new.topic_id.clone());
                    has_new_unprovable = true;
                }
            }
            _ => {}
        }
    }
    if has_new_unprovable || !own.iter().eq(&shared.memo.own_deletions) || !unproven.iter().eq(&shared.memo.unproven) {
        (shared.memo.own_deletions, shared.memo.unproven) = (Vec::from_iter(own), Vec::from_iter(unproven));
        shared.save_memo(cx);
    }
}

/// Whether a restore or a salvage may have left out records. A salvaged log comes back by an unclean election.
fn may_have_holes(image: &MetadataImage, topic: &Topic) -> bool {
    let is_restored = !image.restored_epochs(topic).is_empty();
    topic.partitions.iter().any(|partition| partition.unclean_epoch.is_some())
        || (is_restored && !is_from_complete_restore(image, topic))
}

/// Whether the cluster's last restore has made this topic, and could leave nothing out. The image knows no earlier restore, and only a
/// whole one keeps the ids of topics.
fn is_from_complete_restore(image: &MetadataImage, topic: &Topic) -> bool {
    let is_complete = |last: &Restore| last.state == RestoreState::Done && !last.skips_damaged && !last.is_inexact;
    let has_made_it = |last: &Restore| last.is_whole && last.began_ms <= topic.created_ms;
    // A mirror of a log that another cluster has restored has raised its own epochs further.
    let mut logs = topic.numbered().map(|(at, _)| image.links.foreign_log(at));
    logs.all(|log| log.own_from == log.restored_below)
        && image.backup.restore.as_ref().is_some_and(|last| is_complete(last) && has_made_it(last))
}

/// Marks all topics of the link. The deleted ones are marked if they come back.
pub(super) fn distrust_all(cx: &Cx, memo: &mut Memo) {
    memo.own_deletions.clear();
    memo.unproven.extend(cx.image.links.topics_of(cx.link.id).map(topic_id_bytes));
    memo.unproven.sort();
    memo.unproven.dedup();
}

/// Whether the link has deleted a copy because the source had deleted the topic.
pub(super) fn is_own_deletion(shared: &Shared, topic: TopicId) -> bool {
    shared.memo.own_deletions.binary_search_by(|id| id[..].cmp(&topic.0.as_bytes()[..])).is_ok()
}

fn is_unproven(shared: &Shared, topic: TopicId) -> bool {
    shared.memo.unproven.binary_search_by(|id| id[..].cmp(&topic.0.as_bytes()[..])).is_ok()
}

/// Whether a topic has records that may be set aside.
pub(super) fn is_to_be_replaced(shared: &Shared, topic: TopicId) -> bool {
    is_unproven(shared, topic) || is_ordered(shared, topic)
}

/// Trusts the unproven logs whose last batches are equal, unless they are compacted, and orders new copies of the others.
pub(super) fn settle_unproven(
    cx: &mut Cx,
    shared: &mut Shared,
    newest: &Pending,
    compacted_at_source: &BTreeMap<TopicId, Millis>,
) {
    if shared.memo.unproven.is_empty() && shared.memo.unprovable.is_empty() {
        return;
    }
    let image = cx.image;
    // While a log has diverged, or may yet turn out to, the operator can still prefer this cluster's records, and fail over.
    let mut states = newest.iter().filter_map(|(at, _)| Some(shared.surveys.seen.get(at)?.state));
    let is_undecided = states.any(|state| matches!(state, CopyState::Diverged | CopyState::Unspecified));
    let mut unprovable: BTreeSet<Bytes> = shared.memo.unprovable.iter().cloned().collect();
    for marked in shared.memo.unproven.clone() {
        let id = topic_id(&marked).ok().filter(|id| image.links.of_topic(*id).is_some_and(|of| of.id == cx.link.id));
        let Some(topic) = id.and_then(|id| image.topics.get(id)) else { continue };
        // This is stored, because the next leader would compare a batch that has been copied since.
        for (at, _) in numbered(topic) {
            let lacks_proof = |log: &Log| log.copy.is_unproven || has_met_compaction(log, newest.end(at));
            if shared.surveys.seen.get(at).is_some_and(lacks_proof) && !unprovable.contains(&key_of(at)) {
                unprovable.insert(if unprovable.len() < PARTITIONS_PER_COMMAND { key_of(at) } else { marked.clone() });
            }
        }
        if tombstone_ms(image, topic.id).is_some() || compacted_at_source.contains_key(&topic.id) {
            unprovable.insert(marked.clone());
        }
        let Some(mut partitions) = agreeing_logs(shared, newest, topic.id) else { continue };
        partitions.retain(|at| unprovable.contains(&marked) || unprovable.contains(&key_of(*at)));
        // All orders are in one record.
        if !partitions.is_empty() && (is_undecided || shared.memo.recopies.len() >= PARTITIONS_PER_COMMAND) {
            continue;
        }
        shared.memo.unproven.retain(|other| *other != marked);
        if !partitions.is_empty() {
            copy_anew(cx, shared, topic, &partitions, "its old copy cannot be shown to have the source's records");
            shared.memo.losses.last_mut().expect("a loss was just noted").needs_rereading = true;
        }
    }
    unprovable.retain(|key| shared.memo.unproven.iter().any(|id| key.starts_with(id)));
    shared.memo.unprovable = Vec::from_iter(unprovable);
    shared.save_losses(cx);
}

/// The clause of `link-overtaken` about the unproven copies that were replaced. Their consumers notice nothing: the new copy has the same
/// leader epochs, and the source cannot say where the logs part.
pub(super) fn rereading(shared: &Shared, image: &MetadataImage) -> Option<String> {
    let mut losses = shared.memo.losses.iter().filter(|loss| loss.needs_rereading && is_shown(loss.wall));
    let names: Vec<_> = losses.by_ref().take(FINDINGS_NAMED_MAX).map(|loss| name_in(image, loss)).collect();
    (!names.is_empty()).then(|| {
        let names = first_of(&names.join(", "), 1 + losses.count());
        format!(
            "; consumers in this cluster may have read other records than the source has, and must read {names} again from the start"
        )
    })
}

/// Whether either cluster has compacted offsets that this log has. An earlier leader may then have copied on without a comparison.
fn has_met_compaction(log: &Log, theirs: Option<&PartitionEnd>) -> bool {
    theirs.into_iter().chain([&log.end]).any(|end| end.compacted_to > log.end.log_start)
}

/// How `Memo::unprovable` names one partition. The id alone stands for the whole topic.
fn key_of(at: TopicPartition) -> Bytes {
    [&at.topic.0.as_bytes()[..], &at.partition.to_be_bytes()[..]].concat().into()
}

/// The partitions of a topic that have records. None until all of those agree with the source.
fn agreeing_logs(shared: &Shared, newest: &Pending, topic: TopicId) -> Option<Vec<TopicPartition>> {
    let mut found = Vec::new();
    for end in newest.topics.get(&topic)? {
        let at = TopicPartition { topic, partition: end.partition };
        let log = shared.surveys.seen.get(at)?;
        if log.end.high_watermark > log.end.log_start {
            found.push((log.state == CopyState::Agrees).then_some(at)?);
        }
    }
    Some(found)
}
