//! Heartbeats of the consumer protocol: a member joins, reports its subscription and owned partitions, and receives its
//! assignment.

use super::{
    ConsumerGroup, CurrentAssignment, Member, MemberState, STATIC_MEMBER_LEFT_EPOCH, by_topic, target, target_change,
};
use crate::change::Change;
use crate::expression::compile;
use crate::group::Group;
use crate::limits::{EXPRESSIONS_MAX, ID_BYTES_MAX, MEMBERS_MAX, REMOVED_MS, SUBSCRIBED_TOPICS_MAX};
use crate::migration;
use crate::requests::Client;
use crate::step::{Step, millis};
use crate::topics::Partition;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::pattern::Pattern;
use std::collections::BTreeSet;

/// Why a heartbeat is refused, with a text for people.
pub(crate) type Refusal = (KafkaError, String);

fn refused<T>(error: KafkaError, why: impl Into<String>) -> Result<T, Refusal> {
    Err((error, why.into()))
}

/// Handles any heartbeat but one that leaves the group.
pub(crate) fn heartbeat(
    group: &mut Group,
    step: &mut Step<'_>,
    client: &Client,
    mut request: ConsumerGroupHeartbeatRequest,
) -> Result<ConsumerGroupHeartbeatResponse, Refusal> {
    let expression = check(&request, client.version)?;
    let joins = request.member_epoch == 0;
    if request.member_id.is_empty() {
        request.member_id = step.ids.next().to_string();
    }
    if joins {
        make_room(group, step, &request)?;
    }
    let wake = group.wake;
    let Some(consumer) = &mut group.consumer else {
        // Members outlive their group in a failover or a restore. This makes them join again, whereas `GroupIdNotFound` is fatal.
        return refused(KafkaError::UnknownMemberId, format!("group {} has no consumers of this protocol", step.group));
    };
    let replaced = consumer.admit(&request)?;
    if let (Some(text), Some(_)) = (&request.subscribed_topic_regex, &expression)
        && consumer.expressions.len() >= EXPRESSIONS_MAX
        && !consumer.expressions.contains_key(text)
    {
        return refused(
            KafkaError::InvalidRegularExpression,
            format!("a group may have {EXPRESSIONS_MAX} expressions"),
        );
    }
    if let Some(replaced) = replaced {
        consumer.replace(step, &replaced, &request.member_id);
    }
    let id = request.member_id.clone();
    let mut response = consumer.update(step, client, request, expression);
    // Usually no session expires before the next heartbeat, so the members need not be scanned.
    if wake.is_some_and(|wake| wake < step.now.mono + millis(response.heartbeat_interval_ms)) {
        response.heartbeat_interval_ms = consumer.heartbeat_interval_ms(step, &id);
    }
    Ok(response)
}

/// Validates the request. Returns its compiled regular expression, if it has one.
fn check(request: &ConsumerGroupHeartbeatRequest, version: i16) -> Result<Option<Pattern>, Refusal> {
    let invalid = |why: &str| refused(KafkaError::InvalidRequest, why);
    let is_empty = |text: &Option<String>| text.as_deref() == Some("");
    if request.member_id.is_empty() && (version >= 1 || request.member_epoch != 0) {
        return invalid("MemberId can't be empty.");
    }
    if is_empty(&request.instance_id) || is_empty(&request.rack_id) {
        return invalid("InstanceId and RackId can't be empty.");
    }
    if request.member_epoch == 0 {
        if request.rebalance_timeout_ms == -1 {
            return invalid("RebalanceTimeoutMs must be provided in first request.");
        }
        if request.topic_partitions.as_ref().is_none_or(|owned| !owned.is_empty()) {
            return invalid("TopicPartitions must be empty when (re-)joining.");
        }
        if request.subscribed_topic_names.is_none() && request.subscribed_topic_regex.is_none() {
            return invalid("Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.");
        }
    }
    if request.member_epoch < STATIC_MEMBER_LEFT_EPOCH {
        return invalid("MemberEpoch is invalid.");
    }
    let ids = [Some(&request.member_id), request.instance_id.as_ref(), request.rack_id.as_ref()];
    let names = request.subscribed_topic_names.as_ref();
    if ids.into_iter().flatten().any(|id| id.len() > ID_BYTES_MAX) {
        return invalid("an id is too long");
    }
    if names.is_some_and(|names| names.len() > SUBSCRIBED_TOPICS_MAX) {
        return invalid("there are too many topics");
    }
    if let Some(assignor) = &request.server_assignor
        && ![target::UNIFORM, target::RANGE].contains(&assignor.as_str())
    {
        let why = format!("there is no assignor {assignor}, only {} and {}", target::UNIFORM, target::RANGE);
        return refused(KafkaError::UnsupportedAssignor, why);
    }
    let expression = request.subscribed_topic_regex.as_ref().filter(|expression| !expression.is_empty());
    let expression = expression.map(|expression| compile(expression)).transpose();
    expression.map_err(|why| (KafkaError::InvalidRegularExpression, why.to_string()))
}

/// Converts the group to the consumer protocol if necessary, and checks that it has room for one more member.
fn make_room(group: &mut Group, step: &mut Step<'_>, request: &ConsumerGroupHeartbeatRequest) -> Result<(), Refusal> {
    let consumers = group.consumer.as_ref().map_or(0, |group| group.members.len());
    let classic = group.classic.as_ref().map_or(0, |group| group.members.len());
    let is_known = group.consumer.as_ref().is_some_and(|group| {
        let instance = request.instance_id.as_deref();
        group.members.contains_key(&request.member_id) || instance.and_then(|id| group.id_of_instance(id)).is_some()
    });
    if !is_known && (consumers + classic >= MEMBERS_MAX || step.is_full) {
        return refused(KafkaError::GroupMaxSizeReached, "there is no room for more members");
    }
    if classic > 0 {
        return migration::upgrade(group, step).map_err(|why| (KafkaError::GroupIdNotFound, why.to_owned()));
    }
    crate::classic::delete_empty(group, step);
    group.consumer.get_or_insert_with(|| ConsumerGroup::new(step));
    Ok(())
}

fn partitions(request: &ConsumerGroupHeartbeatRequest) -> Option<BTreeSet<Partition>> {
    let parts = request.topic_partitions.as_ref()?.iter();
    Some(parts.flat_map(|part| part.partitions.iter().map(|partition| (part.topic_id, *partition))).collect())
}

impl ConsumerGroup {
    /// Checks that the member may stay or join. Returns the id of the static member that it replaces, if any.
    fn admit(&self, request: &ConsumerGroupHeartbeatRequest) -> Result<Option<String>, Refusal> {
        let (id, instance) = (&request.member_id, request.instance_id.as_deref());
        if request.member_epoch != 0 {
            let known = self.check_member(id, instance);
            let member = known.map_err(|error| (error, format!("group has no member {id} with this instance id")))?;
            return member.check_epoch(request).map(|()| None);
        }
        let Some(former) = instance.and_then(|instance| self.id_of_instance(instance)) else { return Ok(None) };
        if former == id {
            return Ok(None);
        }
        let is_free = |member: &Member| member.is_classic() || member.current.epoch == STATIC_MEMBER_LEFT_EPOCH;
        if !self.members.get(former).is_some_and(is_free) {
            return refused(KafkaError::UnreleasedInstanceId, format!("the instance id is in use by member {former}"));
        }
        Ok(Some(former.clone()))
    }

    /// A static member has restarted: the new process takes over the place of the old one.
    pub(super) fn replace(&mut self, step: &mut Step<'_>, former: &str, id: &str) {
        let Some(member) = self.members.get(former).cloned() else { return };
        for change in super::member_tombstones(former) {
            self.write(step, change);
        }
        let current = CurrentAssignment { epoch: 0, previous_epoch: 0, state: MemberState::Stable, ..member.current };
        self.write(step, Change::Member(id.to_owned(), Some(member.metadata)));
        self.write(step, target_change(id, &member.target));
        self.write(step, Change::CurrentAssignment(id.to_owned(), Some(current.written())));
    }

    fn update(
        &mut self,
        step: &mut Step<'_>,
        client: &Client,
        request: ConsumerGroupHeartbeatRequest,
        expression: Option<Pattern>,
    ) -> ConsumerGroupHeartbeatResponse {
        let id = request.member_id.clone();
        let owned = partitions(&request);
        let is_full = request.rebalance_timeout_ms != -1
            && (request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some())
            && owned.is_some();
        let before = self.members.get(&id).map(|member| member.current.clone()).unwrap_or_default();
        let received = request.member_epoch;
        let has_changed_topics = self.subscribe(step, client, request, expression);
        self.assign(step);
        self.reconcile(step, &id, owned.as_ref(), has_changed_topics);
        let member = self.members.entry(id.clone()).or_default();
        member.touch(step);
        let current = &member.current;
        // A member that sends an older epoch has missed a response.
        let tells = received != before.epoch || is_full || !before.assigned.keys().eq(current.assigned.keys());
        let parts = by_topic(current.assigned.keys()).into_iter();
        let topic_partitions =
            parts.map(|(topic_id, partitions)| ConsumerGroupHeartbeatResponseTopicPartitions { topic_id, partitions });
        ConsumerGroupHeartbeatResponse {
            member_epoch: current.epoch,
            member_id: Some(id),
            heartbeat_interval_ms: step.settings.consumer_heartbeat_interval_ms,
            assignment: tells
                .then(|| ConsumerGroupHeartbeatResponseAssignment { topic_partitions: topic_partitions.collect() }),
            ..ConsumerGroupHeartbeatResponse::default()
        }
    }

    /// The heartbeat interval to return to a member. If another member will time out before the usual interval ends,
    /// the heartbeat is scheduled just after that, so that this member promptly gets its share of the freed partitions.
    fn heartbeat_interval_ms(&self, step: &Step<'_>, id: &str) -> i32 {
        let usual = step.settings.consumer_heartbeat_interval_ms;
        let others = self.members.iter().filter(|(other, _)| other.as_str() != id);
        let removal = others.filter_map(|(_, member)| member.timers.next()).min();
        let until = removal.map(|removal| removal.saturating_sub(step.now.mono) + REMOVED_MS);
        until.and_then(|until| i32::try_from(until).ok()).map_or(usual, |until| until.min(usual))
    }

    /// Updates the member's metadata from the request. Returns whether its subscription has changed.
    fn subscribe(
        &mut self,
        step: &mut Step<'_>,
        client: &Client,
        request: ConsumerGroupHeartbeatRequest,
        expression: Option<Pattern>,
    ) -> bool {
        let id = request.member_id;
        let known = self.members.get(&id);
        let before = known.map(|member| member.metadata.clone()).unwrap_or_default();
        let none = Some(String::new());
        let mut names = request.subscribed_topic_names.unwrap_or_else(|| before.subscribed_topic_names.clone());
        names.sort();
        names.dedup();
        let metadata = ConsumerGroupMemberMetadataValue {
            instance_id: request.instance_id.or_else(|| before.instance_id.clone()),
            rack_id: request.rack_id.or_else(|| before.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            subscribed_topic_names: names,
            subscribed_topic_regex: request
                .subscribed_topic_regex
                .or_else(|| before.subscribed_topic_regex.clone())
                .or(none),
            rebalance_timeout_ms: match request.rebalance_timeout_ms {
                -1 => before.rebalance_timeout_ms,
                timeout => timeout,
            },
            server_assignor: request.server_assignor.or_else(|| before.server_assignor.clone()),
            classic_member_metadata: None,
        };
        if known.is_some() && before == metadata {
            let has_changed_topics = self.identify(step, &id, &client.viewer);
            if has_changed_topics {
                self.advance(step);
            }
            return has_changed_topics;
        }
        let assignor = self.assignor().to_owned();
        let mut has_changed_topics = before.subscribed_topic_names != metadata.subscribed_topic_names
            || before.subscribed_topic_regex != metadata.subscribed_topic_regex;
        let is_new = known.is_none();
        let text = metadata.subscribed_topic_regex.clone();
        self.write(step, Change::Member(id.clone(), Some(metadata)));
        has_changed_topics |= match (text, expression) {
            (Some(text), Some(expression)) if has_changed_topics => {
                self.subscribe_to(step, &id, &client.viewer, (&text, &expression))
            }
            _ => self.identify(step, &id, &client.viewer),
        };
        self.trim_expressions(step);
        if is_new || has_changed_topics || assignor != self.assignor() {
            self.advance(step);
        }
        has_changed_topics
    }

    /// Moves the member towards its target.
    pub(super) fn reconcile(
        &mut self,
        step: &mut Step<'_>,
        id: &str,
        owned: Option<&BTreeSet<Partition>>,
        has_changed_topics: bool,
    ) {
        let Some(member) = self.members.get(id) else { return };
        if member.current.is_reconciled(self.target_epoch) && !has_changed_topics {
            return;
        }
        let topics = self.topic_ids_of(member, step.topics);
        let (epoch, target) = (self.target_epoch, &member.target);
        let goal = super::reconcile::ReconciliationTarget { epoch, target, topics: &topics, has_changed_topics, owned };
        let current = member.current.reconcile_towards(&goal, |partition| self.is_held_by_other(partition, id));
        if current == member.current {
            return;
        }
        let (is_revoking, timeout) =
            (current.state == MemberState::UnrevokedPartitions, millis(member.metadata.rebalance_timeout_ms));
        let has_timer = is_revoking && !member.is_classic();
        self.write(step, Change::CurrentAssignment(id.to_owned(), Some(current.written())));
        if let Some(member) = self.members.get_mut(id) {
            member.timers.revoke = has_timer.then(|| step.after(timeout));
        }
    }
}

impl Member {
    /// Fences a member whose epoch is too old, or newer than the coordinator's.
    fn check_epoch(&self, request: &ConsumerGroupHeartbeatRequest) -> Result<(), Refusal> {
        let (received, current) = (request.member_epoch, &self.current);
        // Accept the previous epoch too, because the response with the current epoch may have been lost.
        let owns_nothing_else = || {
            partitions(request)
                .is_some_and(|owned| owned.iter().all(|partition| current.assigned.contains_key(partition)))
        };
        if received == current.epoch
            || received == current.previous_epoch && received < current.epoch && owns_nothing_else()
        {
            return Ok(());
        }
        let why = format!(
            "the member is in epoch {}, not {received}; it must give up its partitions and rejoin",
            current.epoch
        );
        refused(KafkaError::FencedMemberEpoch, why)
    }
}
