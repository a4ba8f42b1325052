//! Keeps the leader epochs that a mirror shows up with those of its batches. If it has diverged, gets it a new one of its owner, by which
//! Kafka's consumers will notice the rewind of a resync.
//!
//! A mirror shows the epoch of a restored owner at once, and so before the rewind. It must not show a higher one than the owner has,
//! because its clients could then not move there. So an owner that was set back to a lower one skips ahead.

use protocol::ids::TopicPartition;
use protocol::limits::ENDED_EPOCHS_MAX;
use protocol::metadata::features::Feature;
use protocol::metadata::links::LinkState;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{EndEpochs, EndedEpoch, ShowEpochs, ShownEpoch, change_link_request::Change};
use protocol::rpc::pb::links::v1::CopyState;

use super::shared::Shared;
use crate::context::{Cx, numbered, topics_of};
use crate::limits::{PARTITIONS_PER_COMMAND, TOPIC_CHANGES_MAX};
use crate::survey::Log;

/// Java's consumer learns the epoch of a batch when it commits or looks up an offset, and then ignores a leader with a lower one.
///
/// This goes by the batches, so that the source's present epoch is still new to consumers if the log has to be rewound.
pub(super) fn follow_batches(cx: &Cx, shared: &Shared) -> Vec<Change> {
    show_last_epochs(cx, shared, |at, log| log.state == CopyState::Agrees || is_copy(cx, shared, at, log))
}

/// Does the same while the link is paused or has no owner, for the batches that arrived just before.
pub(super) fn follow_without_owner(cx: &mut Cx, shared: &mut Shared) {
    if !shared.partition_lane.is_ready(cx) {
        return;
    }
    let changes = show_last_epochs(cx, shared, |at, log| is_copy(cx, shared, at, log));
    if !changes.is_empty() {
        shared.partition_lane.submit(cx, changes);
    }
}

/// Whether a log that no fetcher vouches for has only batches of the source. It has reached a cut of the source, and has grown since
/// only while it agreed. So an earlier survey could have shown the same epoch.
fn is_copy(cx: &Cx, shared: &Shared, at: TopicPartition, log: &Log) -> bool {
    // The cut with which this cluster has handed the link over is of its own logs.
    let handed_cut = shared.switches.latest.as_ref().map(|switch| switch.handed_cut);
    let is_in_cut = shared.cut.as_ref().is_some_and(|cut| Some(cut.head.id) != handed_cut && cut.end(at).is_some());
    is_in_cut && cx.link.state == LinkState::Mirroring && log.state != CopyState::Diverged
}

fn show_last_epochs(cx: &Cx, shared: &Shared, is_trusted: impl Fn(TopicPartition, &Log) -> bool) -> Vec<Change> {
    let (image, link) = (cx.image, cx.link);
    // A switchover is about to show higher epochs anyway.
    if link.state == LinkState::TakingOver || link.is_unchecked || !image.cluster.allows(Feature::DistinctEpochs) {
        return Vec::new();
    }
    let changes = topics_of(image, link.id).filter_map(|topic| {
        let behind = numbered(topic).filter_map(|(at, _)| {
            let leader_epoch = shared.surveys.seen.get(at).filter(|log| is_trusted(at, log))?.end.last_epoch?;
            let is_due = image.links.foreign_log(at).can_show(leader_epoch);
            is_due.then_some(ShownEpoch { partition: at.partition, leader_epoch })
        });
        let partitions: Vec<_> = behind.take(PARTITIONS_PER_COMMAND).collect();
        (!partitions.is_empty())
            .then(|| Change::ShowEpochs(ShowEpochs { topic_id: topic_id_bytes(topic.id), partitions }))
    });
    changes.take(TOPIC_CHANGES_MAX).collect()
}

/// Whether an owner in the epoch `present` has yet to pass `shown`, and may.
fn can_pass(present: u32, shown: u32) -> bool {
    shown.checked_sub(present).is_some_and(|behind| behind < ENDED_EPOCHS_MAX)
}

/// What a call asks the owner to end. An epoch that the log here has reached was given out twice, and a new one would only hide that from
/// the resync, which warns of it. So an owner that is behind skips ahead after the rewind.
pub(super) fn to_end(cx: &Cx, shared: &Shared) -> Vec<EndEpochs> {
    let (seen, mut found) = (&shared.surveys.seen, Vec::new());
    for topic in topics_of(cx.image, cx.link.id).filter(|_| cx.link.state == LinkState::Mirroring) {
        let shown = numbered(topic).filter_map(|(at, _)| {
            let log = seen.get(at)?;
            let has_diverged = log.state == CopyState::Diverged;
            let is_rewound = log.state == CopyState::Agrees && cx.image.links.foreign_log(at).rewinds() > 0;
            let theirs = log.copy.peer_leader_epoch.filter(|_| has_diverged || is_rewound)?;
            let leader_epoch = cx.image.shown_leader_epoch(at).0;
            let is_due = if has_diverged { theirs == leader_epoch } else { theirs < leader_epoch };
            (is_due && can_pass(theirs, leader_epoch) && log.end.last_epoch < Some(leader_epoch))
                .then_some(EndedEpoch { partition: at.partition, leader_epoch })
        });
        let partitions: Vec<_> = shown.take(PARTITIONS_PER_COMMAND).collect();
        if !partitions.is_empty() && found.len() < TOPIC_CHANGES_MAX {
            found.push(EndEpochs { topic_id: topic_id_bytes(topic.id), partitions });
        }
    }
    found
}

/// At the owner: passes that on to the controller.
pub(super) fn end(cx: &mut Cx, shared: &mut Shared, asked: &[EndEpochs]) {
    let (image, link) = (cx.image, cx.link);
    let is_open = |of: &&EndEpochs| {
        let Ok(id) = topic_id(&of.topic_id) else { return false };
        let epoch = |partition| image.outline(id).partition(partition).map(|it| it.leader_epoch.0);
        image.links.of_topic(id).is_some_and(|own| own.id == link.id)
            && of
                .partitions
                .iter()
                .any(|it| epoch(it.partition).is_some_and(|present| can_pass(present, it.leader_epoch)))
    };
    let changes: Vec<_> =
        asked.iter().filter(is_open).take(TOPIC_CHANGES_MAX).cloned().map(Change::EndEpochs).collect();
    let is_allowed = link.state == LinkState::Owning && image.cluster.allows(Feature::DistinctEpochs);
    if is_allowed && !changes.is_empty() && shared.partition_lane.is_ready(cx) {
        shared.partition_lane.submit(cx, changes);
    }
}
