//! Replication factors of single partitions, for moves that change the number of replicas of a few partitions at a time.
//!
//! Such a move first gives the partition a factor of its own, equal to its number of replicas before the move. The
//! durability rule uses that number while the move is in progress, and the new number from the batch that completes the
//! move. Once all partitions of a topic have the same factor, it becomes the topic's factor. The controller never
//! changes the other partitions by itself.

use super::replication::{count, goal, least, listed, next, waits_for_moves};
use super::space::Space;
use crate::decide::admin::to_u32;
use crate::decide::changes::{Changes, Work, push_changes};
use crate::decide::limits::{MOVES_MAX, REPLICATION_LISTED_MAX, REPLICATION_MAX};
use crate::decide::lookup::live;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicId, TopicPartition};
use protocol::metadata::draft::Draft;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Fact, PartitionChange, PartitionReplicationChanged, TopicReplicationChanged};
use protocol::metadata::topics::{Partition, Topic, changed};
use protocol::rpc::pb::admin::v1 as wire;

/// The fact that sets a partition's own replication factor, or clears it if the factor is None.
pub(crate) fn own_factor(at: TopicPartition, replication_factor: Option<u16>) -> Fact {
    Fact::PartitionReplicationChanged(PartitionReplicationChanged { at, replication_factor })
}

fn as_factor(replicas: usize) -> u16 {
    u16::try_from(replicas).expect("limited by REPLICATION_MAX")
}

/// Whether some partition of the topic has a factor of its own.
pub(crate) fn has_any(topic: &Topic) -> bool {
    topic.partitions.iter().any(|partition| partition.own_factor.is_some())
}

/// The partition's own factor once its move has ended.
pub(crate) fn factor_after_move(partition: &Partition) -> Option<u16> {
    partition.own_factor.map(|_| as_factor(count(partition)))
}

/// If this partition cannot get `wanted` replicas, says what is allowed instead, for the error message.
pub(crate) fn obstacle(image: &MetadataImage, topic: &Topic, old: &Partition, wanted: usize) -> Option<String> {
    let (has, least) = (old.before_move().len(), least(image, topic));
    let factor = usize::from(topic.replication_factor);
    let follows_topic = old.own_factor.is_none() && (count(old) != factor || has != factor);
    if !image.cluster.allows(Feature::PartitionReplicationFactor) {
        let since = Feature::PartitionReplicationFactor.since();
        Some(format!(
            "{has} brokers until metadata.version is {since} (`seawall cluster upgrade`), unless all \
             partitions of the topic get the same new number at once"
        ))
    } else if wanted > REPLICATION_MAX as usize {
        Some(format!("at most {REPLICATION_MAX} brokers"))
    } else if wanted < least {
        Some(format!("at least {least} brokers: consumer groups or transactions depend on {}", topic.name))
    } else if goal(image, topic) != factor || follows_topic {
        Some(format!(
            "{has} brokers until all partitions have their replicas: the topic's replication factor is changing"
        ))
    } else {
        None
    }
}

/// Pushes the change that starts a move to these brokers. If the move changes the number of replicas, the partition
/// first gets a factor of its own.
pub(crate) fn push_move(
    draft: &mut Draft<MetadataImage>,
    at: TopicPartition,
    to: &[BrokerId],
    change: PartitionChange,
) {
    let old = draft.state().topics.partition(at).filter(|old| old.own_factor.is_none());
    if let Some(before) = old.map(|old| old.before_move().len()).filter(|before| *before != to.len()) {
        draft.push(own_factor(at, Some(as_factor(before))));
    }
    push_changes(draft, vec![(at, change)]);
}

/// Makes the new number of replicas the factor of a partition whose move has just ended. This has to be in the same batch, because the ISR
/// was checked against the new durability rule.
pub(crate) fn move_ended(work: &mut Work<'_>, at: TopicPartition) {
    let Some(partition) = work.draft.state().topics.partition(at) else { return };
    let (before, after) = (partition.own_factor, factor_after_move(partition));
    if before != after {
        work.push(own_factor(at, after));
    }
    if after.is_some() {
        work.sessions.progress.check_replication(at.topic);
    }
}

/// For a topic without moves in progress: if all its partitions have the same factor, makes that the topic's factor.
/// Then clears each partition's own factor that equals the topic's. No partition's durability rule changes. Returns
/// false if the budget is spent.
pub(crate) fn settle(work: &mut Work<'_>, topic: &Topic) -> bool {
    let mut factors = topic.partitions.iter().map(|partition| topic.factor_of(partition));
    let common = factors.next().filter(|first| factors.all(|factor| factor == *first));
    let replication_factor = common.unwrap_or(topic.replication_factor);
    if replication_factor != topic.replication_factor {
        work.push(Fact::TopicReplicationChanged(TopicReplicationChanged { topic: topic.id, replication_factor }));
    }
    let numbered = (0_u32..).zip(topic.partitions.iter());
    for (partition, _) in numbered.filter(|(_, state)| state.own_factor == Some(replication_factor)) {
        if work.budget.is_spent() {
            return false;
        }
        work.push(own_factor(TopicPartition { topic: topic.id, partition }, None));
    }
    true
}

/// Changes the factor of a whole topic in which some partitions have their own. The moves of all partitions with a
/// different number of replicas start at once. `chosen` holds the moves for the command's explicit assignments, if it
/// has any.
pub(crate) fn alter_each(
    draft: &mut Draft<MetadataImage>,
    space: &mut Space,
    id: TopicId,
    command: &wire::AlterReplicationRequest,
    chosen: Changes,
) -> Result<wire::AlterReplicationResponse, ApiError> {
    let topic = draft.state().topics.get(id).cloned().expect("the caller found it by name");
    let wanted = command.replicas as usize;
    let mut moves = Vec::new();
    let mut begin = |draft: &mut Draft<MetadataImage>, at: TopicPartition, change: PartitionChange| {
        let Some(to) = live(draft.state(), at).map(|(_, old)| changed(old, &change).target()) else { return };
        moves.push(listed(&topic, at.partition, Some(&change)));
        push_move(draft, at, &to, change);
    };
    let numbered = (0_u32..).zip(topic.partitions.iter());
    let differing: Vec<_> =
        numbered.filter(|(_, old)| command.assignments.is_empty() && count(old) != wanted).collect();
    if differing.len() > MOVES_MAX {
        let limit = format!("a number that at most {MOVES_MAX} partitions lack; move the others with `partition move`");
        return Err(ApiError::bad(ErrorCode::InvalidReplication, "replicas", wanted, limit));
    }
    for (partition, old) in differing {
        let Some(change) = next(draft.state(), space, &topic, partition, old, wanted) else {
            return Err(ApiError::new(ErrorCode::RefusedBySafetyRule, waits_for_moves(&topic.name, partition, old)));
        };
        begin(draft, TopicPartition { topic: id, partition }, change);
    }
    chosen.into_iter().for_each(|(at, change)| begin(draft, at, change));
    // Some partitions have the wanted number of replicas only because an earlier change of the topic's factor has not
    // reached them yet. A factor of their own keeps that change away from them.
    let has_wanted = |old: &Partition| old.own_factor.is_none() && !old.is_moving() && count(old) == wanted;
    for (partition, old) in (0_u32..).zip(topic.partitions.iter()) {
        if has_wanted(old) && wanted != usize::from(topic.replication_factor) {
            draft.push(own_factor(TopicPartition { topic: id, partition }, Some(as_factor(wanted))));
        }
    }
    let total = to_u32(moves.len());
    moves.truncate(REPLICATION_LISTED_MAX);
    Ok(wire::AlterReplicationResponse { batch_no: 0, before: topic.replication_factor.into(), total, moves })
}

#[cfg(test)]
mod tests;
