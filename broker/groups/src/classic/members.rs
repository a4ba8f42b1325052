//! Heartbeat and LeaveGroup under the classic protocol.

use super::{ClassicGroup, ClassicGroupState};
use crate::step::Step;
use kafka::error::KafkaError;
use kafka::messages::*;

/// Notes that a member is alive, and tells it whether to join again.
pub(crate) fn heartbeat(
    group: &mut ClassicGroup,
    step: &mut Step<'_>,
    request: &HeartbeatRequest,
) -> Result<(), KafkaError> {
    group.check_member(&request.member_id, request.group_instance_id.as_deref())?;
    if request.generation_id != group.generation {
        return Err(KafkaError::IllegalGeneration);
    }
    group.touch(step, &request.member_id);
    if group.phase == ClassicGroupState::PreparingRebalance { Err(KafkaError::RebalanceInProgress) } else { Ok(()) }
}

/// Removes members, and says what became of each.
pub(crate) fn leave(
    group: &mut ClassicGroup,
    step: &mut Step<'_>,
    members: Vec<MemberIdentity>,
) -> Vec<MemberResponse> {
    let mut has_changed = false;
    let mut removed = |group: &mut ClassicGroup, member: MemberIdentity| {
        let result = group.leaving(&member);
        if let Ok(id) = &result {
            group.remove(step, id);
            has_changed = true;
        }
        let error_code = result.err().unwrap_or(KafkaError::None).code();
        MemberResponse { member_id: member.member_id, group_instance_id: member.group_instance_id, error_code }
    };
    let responses = members.into_iter().map(|member| removed(group, member)).collect();
    if has_changed && group.phase != ClassicGroupState::Empty {
        group.rebalance_or_complete(step);
    }
    responses
}

impl ClassicGroup {
    /// Resolves the id of the leaving member. Operators identify a static member by its instance id alone.
    fn leaving(&self, member: &MemberIdentity) -> Result<String, KafkaError> {
        let instance = member.group_instance_id.as_deref();
        if member.member_id.is_empty() {
            let known = instance.and_then(|instance| self.id_of_instance(instance));
            return known.cloned().ok_or(KafkaError::UnknownMemberId);
        }
        if !self.pending.contains_key(&member.member_id) {
            self.check_member(&member.member_id, instance)?;
        }
        Ok(member.member_id.clone())
    }
}
