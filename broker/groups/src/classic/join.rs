//! Requests to join a group of the classic protocol.

use super::{CONSUMER, ClassicGroup, ClassicGroupState, Member};
use crate::change::{Change, detached};
use crate::consumer::{self, ConsumerGroup};
use crate::group::Group;
use crate::limits::{GROUP_BYTES_MAX, ID_BYTES_MAX, MEMBERS_MAX, NEW_MEMBER_JOIN_TIMEOUT_MS};
use crate::order::CommitOrder;
use crate::requests::{Client, RequestId, Response};
use crate::step::{Step, millis};
use kafka::error::KafkaError;
use kafka::messages::*;

/// The first version whose clients join a second time with the id that they got.
const MEMBER_ID_REQUIRED_SINCE: i16 = 4;
/// The first version of JoinGroup with `skip_assignment`.
const SKIPS_ASSIGNMENT_SINCE: i16 = 9;

/// A request to join, with what is needed to answer it.
pub(crate) struct JoinAttempt<'a> {
    pub(crate) id: RequestId,
    pub(crate) client: &'a Client,
    pub(crate) request: JoinGroupRequest,
}

impl JoinAttempt<'_> {
    pub(crate) fn refuse(&self, step: &mut Step<'_>, member_id: &str, error: KafkaError) {
        let refusal = JoinGroupResponse {
            error_code: error.code(),
            member_id: member_id.to_owned(),
            ..JoinGroupResponse::default()
        };
        step.reply_now(self.id, Response::Join(refusal));
    }

    /// Whether the client must first get a member id and then join again with it (KIP-394). Static members are identified by their instance
    /// id instead.
    pub(crate) fn needs_id(&self) -> bool {
        let request = &self.request;
        let is_nameless = request.member_id.is_empty() && request.group_instance_id.is_none();
        is_nameless && self.client.version >= MEMBER_ID_REQUIRED_SINCE
    }

    /// A new id for the member.
    pub(crate) fn new_member_id(&self, step: &mut Step<'_>) -> String {
        let name = self.request.group_instance_id.as_ref().unwrap_or(&self.client.id);
        format!("{}-{}", &name[..name.floor_char_boundary(ID_BYTES_MAX / 2)], step.ids.next())
    }

    /// The member as this request describes it.
    fn member(&self, step: &mut Step<'_>) -> Member {
        let request = &self.request;
        let protocols = request.protocols.iter().map(|protocol| (protocol.name.clone(), detached(&protocol.metadata)));
        Member {
            instance: request.group_instance_id.clone(),
            client_id: self.client.id.clone(),
            client_host: self.client.host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: protocols.collect(),
            assignment: Default::default(),
            deadline: step.after(NEW_MEMBER_JOIN_TIMEOUT_MS),
            joining: Some(self.id),
            syncing: None,
            is_new: true,
            is_sync_pending: false,
            order: CommitOrder::default(),
        }
    }
}

/// Answers a request to join, perhaps only once all others have joined too.
pub(crate) fn join(group: &mut Group, step: &mut Step<'_>, mut joining: JoinAttempt<'_>) {
    let request = &mut joining.request;
    if request.rebalance_timeout_ms < 0 {
        request.rebalance_timeout_ms = request.session_timeout_ms;
    }
    let allowed = step.settings.session_timeout_min_ms..=step.settings.session_timeout_max_ms;
    let ids = [Some(&request.member_id), request.group_instance_id.as_ref()];
    let error = match () {
        _ if !allowed.contains(&request.session_timeout_ms) => KafkaError::InvalidSessionTimeout,
        _ if ids.into_iter().flatten().any(|id| id.len() > ID_BYTES_MAX) => KafkaError::InvalidRequest,
        _ => return admit(group, step, joining),
    };
    joining.refuse(step, &joining.request.member_id, error);
}

fn admit(group: &mut Group, step: &mut Step<'_>, joining: JoinAttempt<'_>) {
    step.changed_members = true;
    if group.consumer.as_ref().is_some_and(|group| !group.members.is_empty()) {
        return consumer::join(group, step, joining);
    }
    let member_id = joining.request.member_id.clone();
    if (group.is_gone() || group.consumer.is_some()) && !member_id.is_empty() {
        return joining.refuse(step, &member_id, KafkaError::UnknownMemberId);
    }
    if let Some(consumer) = &group.consumer {
        let (emptied, tombstones) = (ClassicGroup::emptied(consumer), consumer.tombstones());
        tombstones.into_iter().for_each(|change| group.write(step, change));
        group.write(step, Change::ClassicGroup(Some(emptied)));
    }
    let classic = group.classic.get_or_insert_default();
    if !classic.has_room_for(&joining) || (step.is_full && member_id.is_empty()) {
        return joining.refuse(step, "", KafkaError::GroupMaxSizeReached);
    }
    if !classic.supports(&joining.request) {
        return joining.refuse(step, &member_id, KafkaError::InconsistentGroupProtocol);
    }
    if member_id.is_empty() {
        classic.join_new_member(step, joining);
    } else if classic.pending.remove(&member_id).is_some() {
        classic.add(step, member_id, joining);
    } else {
        classic.rejoin(step, joining);
    }
}

impl ClassicGroup {
    /// The record of an empty classic group that replaces this consumer group. The retention time of its offsets keeps
    /// running.
    fn emptied(group: &ConsumerGroup) -> GroupMetadataValue {
        GroupMetadataValue {
            protocol_type: CONSUMER.to_owned(),
            generation: group.epoch,
            current_state_timestamp: group.assigned_at,
            ..GroupMetadataValue::default()
        }
    }

    fn has_room_for(&self, joining: &JoinAttempt<'_>) -> bool {
        let JoinGroupRequest { member_id, group_instance_id, .. } = &joining.request;
        // A static member that has restarted does not know its id.
        let id = group_instance_id.as_deref().and_then(|instance| self.id_of_instance(instance)).unwrap_or(member_id);
        let is_known = self.members.contains_key(id) || self.pending.contains_key(id);
        let offered = joining.request.protocols.iter().map(|protocol| protocol.name.len() + protocol.metadata.len());
        let replaced = self.members.get(id).map_or(0, Member::protocol_bytes);
        (is_known || self.members.len() + self.pending.len() < MEMBERS_MAX)
            && self.bytes() - replaced + offered.sum::<usize>() <= GROUP_BYTES_MAX
    }

    /// Whether the member supports a protocol that all other members support, too.
    fn supports(&self, request: &JoinGroupRequest) -> bool {
        if self.phase == ClassicGroupState::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        let is_common = |name: &str| {
            let offers = |member: &Member| member.protocols.iter().any(|(offered, _)| offered == name);
            self.members.values().all(offers)
        };
        self.protocol_type.as_deref() == Some(&request.protocol_type)
            && request.protocols.iter().any(|protocol| is_common(&protocol.name))
    }

    fn join_new_member(&mut self, step: &mut Step<'_>, joining: JoinAttempt<'_>) {
        let member_id = joining.new_member_id(step);
        if joining.needs_id() {
            let deadline = step.after(millis(joining.request.session_timeout_ms));
            self.pending.insert(member_id.clone(), deadline);
            return joining.refuse(step, &member_id, KafkaError::MemberIdRequired);
        }
        let instance = joining.request.group_instance_id.as_deref();
        match instance.and_then(|instance| self.id_of_instance(instance)).cloned() {
            Some(replaced) => self.replace(step, &replaced, member_id, joining),
            None => self.add(step, member_id, joining),
        }
    }

    fn add(&mut self, step: &mut Step<'_>, member_id: String, joining: JoinAttempt<'_>) {
        if self.members.is_empty() {
            self.protocol_type = Some(joining.request.protocol_type.clone());
        }
        self.leader.get_or_insert_with(|| member_id.clone());
        self.has_grown = true;
        let member = joining.member(step);
        self.members.insert(member_id, member);
        self.rebalance_or_complete(step);
    }

    /// A member asks to join again, for example because the group rebalances.
    fn rejoin(&mut self, step: &mut Step<'_>, joining: JoinAttempt<'_>) {
        let request = &joining.request;
        let member_id = request.member_id.clone();
        if let Err(error) = self.check_member(&member_id, request.group_instance_id.as_deref()) {
            return joining.refuse(step, &member_id, error);
        }
        let offers = |member: &Member| {
            let offered = request.protocols.iter().map(|protocol| (&protocol.name, &protocol.metadata));
            offered.eq(member.protocols.iter().map(|(name, metadata)| (name, metadata)))
        };
        let is_unchanged = self.members.get(&member_id).is_some_and(offers);
        let leads = self.leader.as_ref() == Some(&member_id);
        // In a stable group, a rejoin of the leader causes a rebalance even if its request is unchanged: the input of its assignment may
        // have changed, such as the partitions of a topic.
        let knows_generation = match self.phase {
            ClassicGroupState::Empty | ClassicGroupState::PreparingRebalance => false,
            ClassicGroupState::CompletingRebalance => is_unchanged,
            ClassicGroupState::Stable => is_unchanged && !leads,
        };
        if knows_generation {
            let response = self.joined(&member_id, leads);
            return step.reply(joining.id, Response::Join(response));
        }
        self.update(step, &member_id, &joining);
        self.rebalance_or_complete(step);
    }

    fn update(&mut self, step: &mut Step<'_>, member_id: &str, joining: &JoinAttempt<'_>) {
        let offered = joining.member(step);
        let Some(member) = self.members.get_mut(member_id) else { return };
        if let Some(forgotten) = member.joining.replace(joining.id) {
            // The client has retried the request, so it no longer waits for this answer.
            let error_code = KafkaError::RebalanceInProgress.code();
            let response =
                JoinGroupResponse { error_code, member_id: member_id.to_owned(), ..JoinGroupResponse::default() };
            step.reply_now(forgotten, Response::Join(response));
        }
        member.protocols = offered.protocols;
        member.rebalance_timeout_ms = offered.rebalance_timeout_ms;
        member.session_timeout_ms = offered.session_timeout_ms;
    }

    /// A static member has restarted: the new process replaces the old one.
    fn replace(&mut self, step: &mut Step<'_>, replaced: &str, member_id: String, joining: JoinAttempt<'_>) {
        let Some(mut former) = self.members.remove(replaced) else { return };
        Self::fence(step, &mut former, replaced);
        let leads = self.leader.as_deref() == Some(replaced);
        if leads {
            self.leader = Some(member_id.clone());
        }
        let deadline = step.after(millis(joining.request.session_timeout_ms));
        let topics = self.topics_of(&former);
        let (assignment, is_sync_pending) = (former.assignment, former.is_sync_pending);
        let member = Member { assignment, is_sync_pending, deadline, is_new: false, ..joining.member(step) };
        let reads_the_same = self.topics_of(&member) == topics;
        self.members.insert(member_id.clone(), member);
        match self.phase {
            ClassicGroupState::Stable if reads_the_same && self.select_protocol() == self.protocol => {
                // Every member keeps its partitions, so no rebalance is needed.
                self.save(step);
                let knows_better = joining.client.version >= SKIPS_ASSIGNMENT_SINCE;
                let mut response = self.joined(&member_id, leads && knows_better);
                response.skip_assignment = leads && knows_better;
                if leads && !knows_better {
                    // An older client that is told it is the leader would compute a new assignment.
                    response.leader = replaced.to_owned();
                }
                if let Some(member) = self.members.get_mut(&member_id) {
                    member.joining = None;
                }
                step.reply(joining.id, Response::Join(response));
            }
            ClassicGroupState::PreparingRebalance => self.complete_if_joined(step),
            // The leader may be computing an assignment with the old member id.
            _ => self.prepare(step),
        }
    }

    /// Answers the open requests of a replaced static member with `FENCED_INSTANCE_ID`.
    fn fence(step: &mut Step<'_>, former: &mut Member, member_id: &str) {
        let error_code = KafkaError::FencedInstanceId.code();
        if let Some(id) = former.joining.take() {
            let response =
                JoinGroupResponse { error_code, member_id: member_id.to_owned(), ..JoinGroupResponse::default() };
            step.reply_now(id, Response::Join(response));
        }
        if let Some(id) = former.syncing.take() {
            step.reply_now(id, Response::Sync(SyncGroupResponse { error_code, ..SyncGroupResponse::default() }));
        }
    }

    /// The JoinGroup response of a member. The leader also gets the list of members.
    pub(super) fn joined(&self, member_id: &str, with_members: bool) -> JoinGroupResponse {
        let protocol = self.protocol.clone().unwrap_or_default();
        let members = self.members.iter().filter(|_| with_members).map(|(id, member)| JoinGroupResponseMember {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            metadata: member.metadata(&protocol),
        });
        JoinGroupResponse {
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            member_id: member_id.to_owned(),
            members: members.collect(),
            ..JoinGroupResponse::default()
        }
    }
}

/// Deletes a group that has no members, when a consumer joins it under the other protocol.
pub(crate) fn delete_empty(group: &mut Group, step: &mut Step<'_>) {
    if group.classic.as_ref().is_some_and(|classic| classic.saved.is_some()) {
        group.write(step, Change::ClassicGroup(None));
    }
    group.classic = None;
}
