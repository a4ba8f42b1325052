//! Members of the classic protocol in a group of the consumer protocol, while its clients are being migrated. They join, ask for their
//! assignment and send heartbeats as ever; the coordinator assigns for them too.

use super::{ConsumerGroup, Member, MemberState};
use crate::change::{Change, detached};
use crate::classic::{CONSUMER, JoinAttempt};
use crate::group::Group;
use crate::limits::{GROUP_BYTES_MAX, MEMBERS_MAX};
use crate::migration;
use crate::requests::{RequestId, Response};
use crate::step::{Step, millis};
use crate::topics::{Partition, Topics};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::{read_subscription, write_assignment};
use std::collections::BTreeSet;

/// Answers a request to join. Nobody has to wait for others.
pub(crate) fn join(group: &mut Group, step: &mut Step<'_>, joining: JoinAttempt<'_>) {
    let Some(consumer) = &mut group.consumer else { return };
    let mut id = joining.request.member_id.clone();
    let subscription = match consumer.admit_classic(step, &joining) {
        Ok(subscription) => subscription,
        Err(error) => return joining.refuse(step, &id, error),
    };
    let is_unknown = id.is_empty();
    if is_unknown {
        id = joining.new_member_id(step);
    }
    if joining.needs_id() {
        return joining.refuse(step, &id, KafkaError::MemberIdRequired);
    }
    if let Some(instance) = joining.request.group_instance_id.as_deref() {
        let former = consumer.id_of_instance(instance).cloned();
        match former {
            Some(former) if is_unknown => consumer.replace(step, &former, &id),
            Some(former) if former != id => return joining.refuse(step, &id, KafkaError::FencedInstanceId),
            None if !is_unknown => return joining.refuse(step, &id, KafkaError::UnknownMemberId),
            _ => {}
        }
    }
    let owned = owned(&subscription, step.topics);
    if !consumer.members.contains_key(&id) && !owned.is_empty() {
        // The member was removed from the group, so its partitions may already belong to others.
        return joining.refuse(step, &id, KafkaError::UnknownMemberId);
    }
    let has_changed_topics = consumer.subscribe_classic(step, &id, &joining, subscription);
    consumer.assign(step);
    consumer.reconcile(step, &id, Some(&owned), has_changed_topics);
    let member = consumer.members.entry(id.clone()).or_default();
    member.touch(step);
    member.timers.join = None;
    member.timers.sync = Some(step.after(millis(joining.request.rebalance_timeout_ms)));
    let response = JoinGroupResponse {
        generation_id: member.current.epoch,
        protocol_type: Some(CONSUMER.to_owned()),
        protocol_name: joining.request.protocols.first().map(|protocol| protocol.name.clone()),
        member_id: id,
        ..JoinGroupResponse::default()
    };
    step.reply(joining.id, Response::Join(response));
    if consumer.has_only_classic_members() {
        // The last member of the other protocol was replaced.
        migration::downgrade(group, step);
    }
}

/// Answers a request for a member's assignment.
pub(crate) fn sync(group: &mut ConsumerGroup, step: &mut Step<'_>, id: RequestId, request: SyncGroupRequest) {
    let response = match group.try_sync(step, &request) {
        Ok(assignment) => SyncGroupResponse {
            protocol_type: request.protocol_type,
            protocol_name: request.protocol_name,
            assignment,
            ..SyncGroupResponse::default()
        },
        Err(error) => SyncGroupResponse { error_code: error.code(), ..SyncGroupResponse::default() },
    };
    step.reply(id, Response::Sync(response));
}

/// The partitions that the member reports as owned in its subscription.
pub(crate) fn owned(subscription: &ConsumerProtocolSubscription, topics: &dyn Topics) -> BTreeSet<Partition> {
    let parts = subscription.owned_partitions.iter();
    let known = parts.filter_map(|part| Some((topics.by_name(&part.topic)?.id, &part.partitions)));
    known.flat_map(|(topic, partitions)| partitions.iter().map(move |partition| (topic, *partition))).collect()
}

impl ConsumerGroup {
    fn admit_classic(
        &self,
        step: &Step<'_>,
        joining: &JoinAttempt<'_>,
    ) -> Result<ConsumerProtocolSubscription, KafkaError> {
        let request = &joining.request;
        let instance = request.group_instance_id.as_deref();
        let id = instance.and_then(|instance| self.id_of_instance(instance)).unwrap_or(&request.member_id);
        let known = self.members.get(id);
        let replaced = known.into_iter().flat_map(Member::classic_protocols).map(|protocol| protocol.metadata.len());
        let offered = request.protocols.iter().map(|protocol| protocol.metadata.len());
        let bytes = self.bytes() - replaced.sum::<usize>() + offered.sum::<usize>();
        if known.is_none() && (self.members.len() >= MEMBERS_MAX || step.is_full) || bytes > GROUP_BYTES_MAX {
            return Err(KafkaError::GroupMaxSizeReached);
        }
        let others = self.members.iter().filter(|(id, member)| **id != request.member_id && member.is_classic());
        let others = others.map(|(_, member)| member).collect::<Vec<_>>();
        let is_common =
            |name: &str| others.iter().all(|member| member.classic_protocols().any(|offered| offered.name == name));
        let is_compatible = request.protocols.iter().any(|protocol| is_common(&protocol.name));
        if request.protocol_type != CONSUMER || !is_compatible {
            return Err(KafkaError::InconsistentGroupProtocol);
        }
        let first = request.protocols.first().ok_or(KafkaError::InconsistentGroupProtocol)?;
        read_subscription(&first.metadata).map_err(|_| KafkaError::InconsistentGroupProtocol)
    }

    /// Updates the member's metadata from the request. Returns whether its subscription has changed.
    fn subscribe_classic(
        &mut self,
        step: &mut Step<'_>,
        id: &str,
        joining: &JoinAttempt<'_>,
        subscription: ConsumerProtocolSubscription,
    ) -> bool {
        let known = self.members.get(id);
        let before = known.map(|member| member.metadata.clone()).unwrap_or_default();
        let request = &joining.request;
        let protocols = request.protocols.iter();
        let protocols = protocols
            .map(|offered| ClassicProtocol { name: offered.name.clone(), metadata: detached(&offered.metadata) });
        let classic = ClassicMemberMetadata {
            session_timeout_ms: request.session_timeout_ms,
            supported_protocols: protocols.collect(),
        };
        let mut names = subscription.topics;
        names.sort();
        names.dedup();
        let metadata = ConsumerGroupMemberMetadataValue {
            instance_id: request.group_instance_id.clone(),
            rack_id: subscription.rack_id.or_else(|| before.rack_id.clone()),
            client_id: joining.client.id.clone(),
            client_host: joining.client.host.clone(),
            subscribed_topic_names: names,
            subscribed_topic_regex: Some(String::new()),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            server_assignor: None,
            classic_member_metadata: Some(classic),
        };
        let had_expression = before.subscribed_topic_regex.as_ref().is_some_and(|expression| !expression.is_empty());
        let has_changed_topics = before.subscribed_topic_names != metadata.subscribed_topic_names || had_expression;
        let is_new = known.is_none();
        if is_new || before != metadata {
            self.write(step, Change::Member(id.to_owned(), Some(metadata)));
        }
        self.trim_expressions(step);
        if is_new || has_changed_topics {
            self.advance(step);
        }
        has_changed_topics
    }

    fn check_classic(&self, id: &str, instance: Option<&str>, generation: i32) -> Result<&Member, KafkaError> {
        let member = self.check_member(id, instance)?;
        match () {
            () if !member.is_classic() => Err(KafkaError::UnknownMemberId),
            () if member.current.epoch != generation => Err(KafkaError::IllegalGeneration),
            () => Ok(member),
        }
    }

    fn try_sync(&mut self, step: &mut Step<'_>, request: &SyncGroupRequest) -> Result<Bytes, KafkaError> {
        let instance = request.group_instance_id.as_deref();
        let member = self.check_classic(&request.member_id, instance, request.generation_id)?;
        let protocol = member.classic_protocols().next();
        let protocol = protocol.map(|protocol| (protocol.name.as_str(), protocol.metadata.clone())).unwrap_or_default();
        let differs = |asked: &Option<String>, known: &str| asked.as_ref().is_some_and(|asked| asked != known);
        if differs(&request.protocol_type, CONSUMER) || differs(&request.protocol_name, protocol.0) {
            return Err(KafkaError::InconsistentGroupProtocol);
        }
        if member.current.epoch != self.target_epoch && member.current.state != MemberState::UnrevokedPartitions {
            self.await_join(step, &request.member_id);
            return Err(KafkaError::RebalanceInProgress);
        }
        let assignment = assignment(member.current.assigned.keys(), &protocol.1, step.topics);
        if let Some(member) = self.members.get_mut(&request.member_id) {
            member.timers.sync = None;
            member.touch(step);
        }
        Ok(assignment)
    }

    /// Notes that a member is alive, and tells it whether to join again.
    pub(crate) fn classic_heartbeat(
        &mut self,
        step: &mut Step<'_>,
        request: &HeartbeatRequest,
    ) -> Result<(), KafkaError> {
        let id = &request.member_id;
        let member = self.check_classic(id, request.group_instance_id.as_deref(), request.generation_id)?;
        let is_free = |partition: &&Partition| {
            !member.current.assigned.contains_key(partition) && !self.is_held_by_other(partition, id)
        };
        let has_news = match member.current.state {
            _ if member.current.epoch != self.target_epoch => true,
            MemberState::UnrevokedPartitions => true,
            MemberState::UnreleasedPartitions => member.target.iter().any(|partition| is_free(&partition)),
            MemberState::Stable => false,
        };
        if let Some(member) = self.members.get_mut(id) {
            member.touch(step);
        }
        if !has_news {
            return Ok(());
        }
        self.await_join(step, id);
        Err(KafkaError::RebalanceInProgress)
    }

    /// Gives the member a limited time to join again.
    fn await_join(&mut self, step: &mut Step<'_>, id: &str) {
        if let Some(member) = self.members.get_mut(id)
            && member.timers.join.is_none()
        {
            member.timers.join = Some(step.after(millis(member.metadata.rebalance_timeout_ms)));
        }
    }
}

impl Member {
    /// What it offered when it joined through the classic protocol.
    pub(crate) fn classic_protocols(&self) -> impl Iterator<Item = &ClassicProtocol> {
        self.metadata.classic_member_metadata.iter().flat_map(|classic| &classic.supported_protocols)
    }
}

/// Encodes an assignment for a classic consumer, in the same version as that member's subscription.
pub(crate) fn assignment<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
    metadata: &Bytes,
    topics: &dyn Topics,
) -> Bytes {
    let parts = super::by_topic(partitions).into_iter();
    let named = parts.filter_map(|(topic, partitions)| Some((topics.by_id(topic)?.name.to_owned(), partitions)));
    let assigned = named.map(|(topic, partitions)| ConsumerProtocolAssignmentTopicPartition { topic, partitions });
    let assignment = ConsumerProtocolAssignment { assigned_partitions: assigned.collect(), user_data: None };
    let version = metadata.first_chunk().map_or(0, |version| i16::from_be_bytes(*version));
    write_assignment(&assignment, version.clamp(0, 3))
}
