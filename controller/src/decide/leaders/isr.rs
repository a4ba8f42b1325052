//! ISR changes, which leaders propose (KIP-497, KIP-903). The controller checks them, and keeps unwell brokers out.
//!
//! A proposal must name the current leader epoch and partition epoch. So a delayed or repeated proposal never brings a
//! former member back into the ISR.

use super::electorate::Electorate;
use crate::decide::changes::push_changes;
use crate::decide::command::{AlterPartition, AlterPartitions, AlterResult, Now, Reply};
use crate::decide::limits::ALTERATIONS_MAX;
use crate::decide::lookup::{self, live};
use crate::decide::sessions::Sessions;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, PartitionEpoch};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::PartitionChange;
use protocol::metadata::topics::Partition;
use std::collections::BTreeSet;

/// Decides on each proposal separately. If a partition is named twice, the second proposal has an outdated partition
/// epoch.
pub(crate) fn alter(
    draft: &mut Draft<MetadataImage>,
    sessions: &Sessions,
    now: Now,
    command: &AlterPartitions,
) -> Result<Reply, ApiError> {
    lookup::registration(draft.state(), command.broker, command.epoch)?;
    if command.partitions.len() > ALTERATIONS_MAX {
        let (count, limit) = (command.partitions.len(), format!("at most {ALTERATIONS_MAX}"));
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "partitions", count, limit));
    }
    let results = command.partitions.iter().map(|proposal| {
        let checked = check(draft.state(), sessions, now, command.broker, proposal);
        let done = checked.map(|change| push_changes(draft, vec![(proposal.at, change)]));
        result(draft.state(), proposal, done.err())
    });
    Ok(Reply::Altered(results.collect()))
}

/// Checks a proposal, in the same order as Kafka (KIP-497). The first error counts.
fn check(
    image: &MetadataImage,
    sessions: &Sessions,
    now: Now,
    asker: BrokerId,
    proposal: &AlterPartition,
) -> Result<PartitionChange, ErrorCode> {
    if image.topics.get(proposal.at.topic).is_none_or(|t| !t.is_live()) {
        return Err(ErrorCode::UnknownTopic);
    }
    let (topic, old) = live(image, proposal.at).ok_or(ErrorCode::UnknownPartition)?;
    if proposal.leader_epoch > old.leader_epoch || proposal.partition_epoch > old.partition_epoch {
        return Err(ErrorCode::NotController);
    }
    if proposal.leader_epoch < old.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if old.leader != Some(asker) {
        return Err(ErrorCode::InvalidRequest);
    }
    if proposal.partition_epoch < old.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    if !is_well_formed(old, asker, &proposal.isr) {
        return Err(ErrorCode::InvalidRequest);
    }
    if !proposal.isr.iter().all(|(broker, epoch)| is_eligible(image, *broker, *epoch)) {
        return Err(ErrorCode::IneligibleReplica);
    }
    let isr: Vec<_> = proposal.isr.iter().map(|(broker, _)| *broker).collect();
    let grows = isr.iter().any(|b| !old.isr.contains(b));
    let electorate = Electorate::new(image, topic).deciding(sessions.standing(), now.wall);
    let change = electorate.adopt(proposal.at.partition, old, isr);
    // The rest of a proposal is adopted without its unwell newcomers. If there is no rest, a refusal makes the leader pause before it
    // asks again.
    let is_same = |new: &Vec<BrokerId>| new.len() == old.isr.len() && new.iter().all(|b| old.isr.contains(b));
    if grows && change.isr.as_ref().is_none_or(is_same) {
        return Err(ErrorCode::IneligibleReplica);
    }
    Ok(change)
}

/// Whether the proposed members are distinct replicas of the partition, include the leader, and include no observer that is not promoted.
fn is_well_formed(old: &Partition, leader: BrokerId, isr: &[(BrokerId, BrokerEpoch)]) -> bool {
    let members: BTreeSet<_> = isr.iter().map(|(broker, _)| *broker).collect();
    members.len() == isr.len() && members.contains(&leader) && members.iter().all(|b| old.is_electable(*b))
}

/// Whether the broker is active, under the registration that the leader knows.
fn is_eligible(image: &MetadataImage, broker: BrokerId, epoch: BrokerEpoch) -> bool {
    image.brokers.get(broker).is_some_and(|b| b.is_active() && b.epoch == epoch)
}

fn result(image: &MetadataImage, proposal: &AlterPartition, error: Option<ErrorCode>) -> AlterResult {
    let state = live(image, proposal.at).map(|(_, partition)| partition);
    AlterResult {
        at: proposal.at,
        error,
        leader: state.and_then(|p| p.leader),
        leader_epoch: state.map_or(LeaderEpoch(0), |p| p.leader_epoch),
        partition_epoch: state.map_or(PartitionEpoch(0), |p| p.partition_epoch),
        isr: state.map_or_else(Vec::new, |p| p.isr.clone()),
    }
}

#[cfg(test)]
mod tests;
