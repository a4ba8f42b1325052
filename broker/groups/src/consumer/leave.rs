//! How members leave a group of the consumer protocol: by themselves, or because they are gone.

use super::heartbeat::Refusal;
use super::{ConsumerGroup, CurrentAssignment, STATIC_MEMBER_LEFT_EPOCH, member_tombstones};
use crate::change::Change;
use crate::group::Group;
use crate::migration;
use crate::step::Step;
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::{BTreeMap, BTreeSet};

/// Answers the last heartbeat of a member.
pub(crate) fn leave(
    group: &mut Group,
    step: &mut Step<'_>,
    request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let is_temporary = request.member_epoch == STATIC_MEMBER_LEFT_EPOCH;
    if request.member_id.is_empty() || is_temporary && request.instance_id.is_none() {
        return Err((
            KafkaError::InvalidRequest,
            "MemberId and, to be back soon, InstanceId must be there.".to_owned(),
        ));
    }
    let Some(consumer) = &mut group.consumer else {
        return Err((KafkaError::UnknownMemberId, format!("group {} has no such members", step.group)));
    };
    let id = &request.member_id;
    let known = consumer.check_member(id, request.instance_id.as_deref());
    let member =
        known.map_err(|error| (error, format!("group {} has no member {id} with this instance id", step.group)))?;
    if is_temporary {
        // A static member keeps its partitions until its session expires.
        let current =
            CurrentAssignment { epoch: STATIC_MEMBER_LEFT_EPOCH, revoking: BTreeMap::new(), ..member.current.clone() };
        consumer.write(step, Change::CurrentAssignment(id.clone(), Some(current.written())));
    } else {
        remove(group, step, &BTreeSet::from([id.clone()]));
    }
    let response = ConsumerGroupHeartbeatResponse {
        member_id: Some(request.member_id),
        member_epoch: request.member_epoch,
        ..ConsumerGroupHeartbeatResponse::default()
    };
    Ok(response)
}

/// Removes members. If only members of the classic protocol remain, the group goes back to it.
pub(crate) fn remove(group: &mut Group, step: &mut Step<'_>, ids: &BTreeSet<String>) {
    let Some(consumer) = &mut group.consumer else { return };
    if ids.is_empty() {
        return;
    }
    for change in ids.iter().flat_map(|id| member_tombstones(id)) {
        consumer.write(step, change);
    }
    consumer.trim_expressions(step);
    if consumer.has_only_classic_members() {
        migration::downgrade(group, step);
    } else {
        consumer.advance(step);
    }
}

impl ConsumerGroup {
    /// Whether the group need not have the consumer protocol any more.
    pub(crate) fn has_only_classic_members(&self) -> bool {
        !self.members.is_empty() && self.members.values().all(super::Member::is_classic)
    }
}
