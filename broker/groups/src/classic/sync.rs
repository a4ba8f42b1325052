//! SyncGroup: the leader sends the assignment, and each member fetches its part.

use super::{ClassicGroup, ClassicGroupState};
use crate::change::detached;
use crate::limits::GROUP_BYTES_MAX;
use crate::requests::{RequestId, Response};
use crate::step::{Step, millis};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use std::collections::BTreeMap;

/// Answers a request for a member's assignment, perhaps only once the leader has brought it.
pub(crate) fn sync(group: &mut ClassicGroup, step: &mut Step<'_>, id: RequestId, request: SyncGroupRequest) {
    step.changed_members = true;
    if let Err(error) = group.try_sync(step, id, request) {
        let response = SyncGroupResponse { error_code: error.code(), ..SyncGroupResponse::default() };
        step.reply_now(id, Response::Sync(response));
    }
}

impl ClassicGroup {
    fn try_sync(&mut self, step: &mut Step<'_>, id: RequestId, request: SyncGroupRequest) -> Result<(), KafkaError> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(KafkaError::IllegalGeneration);
        }
        let differs =
            |asked: &Option<String>, known: &Option<String>| asked.is_some() && known.is_some() && asked != known;
        if differs(&request.protocol_type, &self.protocol_type) || differs(&request.protocol_name, &self.protocol) {
            return Err(KafkaError::InconsistentGroupProtocol);
        }
        if matches!(self.phase, ClassicGroupState::Empty | ClassicGroupState::PreparingRebalance) {
            return Err(KafkaError::RebalanceInProgress);
        }
        let leads = self.leader.as_ref() == Some(&request.member_id);
        if leads && self.phase == ClassicGroupState::CompletingRebalance && !self.can_store(&request.assignments) {
            return Err(KafkaError::UnknownServerError);
        }
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.is_sync_pending = false;
            if let Some(forgotten) = member.syncing.replace(id) {
                // The client has retried the request, so it no longer waits for this answer.
                let error_code = KafkaError::RebalanceInProgress.code();
                let response = SyncGroupResponse { error_code, ..SyncGroupResponse::default() };
                step.reply_now(forgotten, Response::Sync(response));
            }
        }
        if self.members.values().all(|member| !member.is_sync_pending) {
            self.sync_deadline = None;
        }
        if leads && self.phase == ClassicGroupState::CompletingRebalance {
            self.assign(step, request.assignments);
        }
        if self.phase == ClassicGroupState::Stable {
            self.propagate_assignment(step);
        }
        Ok(())
    }

    /// Whether there is room for this assignment in place of the last one.
    fn can_store(&self, assignments: &[SyncGroupRequestAssignment]) -> bool {
        let replaced = self.members.values().map(|member| member.assignment.len()).sum::<usize>();
        let assigned = assignments.iter().map(|part| part.assignment.len()).sum::<usize>();
        self.bytes() - replaced + assigned <= GROUP_BYTES_MAX
    }

    /// Takes the leader's assignment. Members that it left out get nothing.
    fn assign(&mut self, step: &mut Step<'_>, assignments: Vec<SyncGroupRequestAssignment>) {
        let mut assignments: BTreeMap<String, Bytes> =
            assignments.into_iter().map(|part| (part.member_id, detached(&part.assignment))).collect();
        for (id, member) in &mut self.members {
            member.assignment = assignments.remove(id).unwrap_or_default();
        }
        self.enter(ClassicGroupState::Stable, step.now);
        self.save(step);
    }

    /// Answers everybody who waits for its assignment.
    fn propagate_assignment(&mut self, step: &mut Step<'_>) {
        for member in self.members.values_mut() {
            let Some(id) = member.syncing.take() else { continue };
            member.deadline = step.after(millis(member.session_timeout_ms));
            let response = SyncGroupResponse {
                protocol_type: self.protocol_type.clone(),
                protocol_name: self.protocol.clone(),
                assignment: member.assignment.clone(),
                ..SyncGroupResponse::default()
            };
            step.reply(id, Response::Sync(response));
        }
    }
}
