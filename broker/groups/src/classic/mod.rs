//! A group under the classic protocol: members join, one of them assigns partitions for all, and everybody gets its part.
//!
//! The coordinator treats members' metadata and assignments as opaque, except to learn which topics consumers subscribe
//! to. Only a completed assignment is written to the log. A rebalance in progress is lost when the coordinator fails
//! over, and members then rejoin.

mod join;
mod members;
mod rebalance;
mod sync;

pub(crate) use join::{JoinAttempt, delete_empty, join};
pub(crate) use members::{heartbeat, leave};
pub(crate) use sync::sync;

use crate::change::{Change, detached};
use crate::limits::MEMBER_BYTES;
use crate::order::CommitOrder;
use crate::requests::{Now, RequestId};
use crate::step::{Step, millis};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::{read_subscription, write_subscription};
use std::collections::{BTreeMap, BTreeSet};

/// The protocol type of consumers. Other applications, such as Connect, use groups with types of their own.
pub(crate) const CONSUMER: &str = "consumer";

/// The id of the member that stands for an unfinished rebalance. Those of clients end in a UUID.
const REBALANCE_MEMBER: &str = "rebalance";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClassicGroupState {
    Empty,
    /// Members are joining.
    PreparingRebalance,
    /// All have joined, and the leader assigns.
    CompletingRebalance,
    /// Everybody can get its assignment.
    Stable,
}

impl ClassicGroupState {
    /// As Kafka's tools spell it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) instance: Option<String>,
    pub(crate) client_id: String,
    pub(crate) client_host: String,
    pub(crate) rebalance_timeout_ms: i32,
    pub(crate) session_timeout_ms: i32,
    /// The protocols that it supports, in order of preference, each with its metadata for the leader.
    pub(crate) protocols: Vec<(String, Bytes)>,
    /// Its part of the last assignment.
    pub(crate) assignment: Bytes,
    /// When its session expires, unless it is waiting for a JoinGroup or SyncGroup response.
    pub(crate) deadline: u64,
    /// Its pending JoinGroup request.
    pub(crate) joining: Option<RequestId>,
    /// Its pending SyncGroup request.
    pub(crate) syncing: Option<RequestId>,
    /// Whether the member has not yet received its first JoinGroup response.
    pub(crate) is_new: bool,
    /// Whether it has yet to send SyncGroup in this generation.
    pub(crate) is_sync_pending: bool,
    /// By this, its delayed commits are recognised.
    pub(crate) order: CommitOrder,
}

impl Member {
    /// Whether its session is kept alive because it is waiting for a response. That does not apply to a new member, which may have given up
    /// and joined again under another id.
    fn waits(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }

    /// Its metadata for this protocol.
    pub(crate) fn metadata(&self, protocol: &str) -> Bytes {
        self.protocols
            .iter()
            .find(|(name, _)| name == protocol)
            .map(|(_, metadata)| metadata.clone())
            .unwrap_or_default()
    }

    fn protocol_bytes(&self) -> usize {
        self.protocols.iter().map(|(name, metadata)| name.len() + metadata.len()).sum()
    }

    fn bytes(&self) -> usize {
        MEMBER_BYTES + self.client_id.len() + self.client_host.len() + self.protocol_bytes() + self.assignment.len()
    }
}

#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) phase: ClassicGroupState,
    pub(crate) generation: i32,
    pub(crate) protocol_type: Option<String>,
    pub(crate) protocol: Option<String>,
    pub(crate) leader: Option<String>,
    pub(crate) members: BTreeMap<String, Member>,
    /// Member ids that were handed out and have not been used to join yet, with their expiry times.
    pub(crate) pending: BTreeMap<String, u64>,
    /// When the phase began, in milliseconds since 1970.
    pub(crate) since: i64,
    /// When joining ends.
    join_deadline: Option<u64>,
    /// During the initial rebalance delay: by how much `join_deadline` may still be extended.
    initial_delay_left_ms: Option<u64>,
    /// Whether a member has joined since the delay was last extended.
    has_grown: bool,
    /// When members that have not asked for their assignment are removed.
    sync_deadline: Option<u64>,
    /// The topics that this generation's consumers subscribe to, or `None` if a subscription cannot be parsed.
    pub(crate) topics: Option<BTreeSet<String>>,
    /// What the log has of the group.
    pub(crate) saved: Option<GroupMetadataValue>,
}

impl Default for ClassicGroup {
    fn default() -> Self {
        Self {
            phase: ClassicGroupState::Empty,
            generation: 0,
            protocol_type: None,
            protocol: None,
            leader: None,
            members: BTreeMap::new(),
            pending: BTreeMap::new(),
            since: 0,
            join_deadline: None,
            initial_delay_left_ms: None,
            has_grown: false,
            sync_deadline: None,
            topics: None,
            saved: None,
        }
    }
}

impl ClassicGroup {
    /// The group as the log has it.
    pub(crate) fn restored(mut saved: GroupMetadataValue) -> Self {
        let protocol = saved.protocol.clone().unwrap_or_default();
        for member in &mut saved.members {
            member.subscription = detached(&member.subscription);
            member.assignment = detached(&member.assignment);
        }
        let restore = |member: &MemberMetadata| {
            let restored = Member {
                instance: member.group_instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout,
                session_timeout_ms: member.session_timeout,
                protocols: vec![(protocol.clone(), member.subscription.clone())],
                assignment: member.assignment.clone(),
                deadline: u64::MAX,
                joining: None,
                syncing: None,
                is_new: false,
                is_sync_pending: false,
                order: CommitOrder::default(),
            };
            (member.member_id.clone(), restored)
        };
        let mut group = Self {
            phase: if saved.members.is_empty() { ClassicGroupState::Empty } else { ClassicGroupState::Stable },
            generation: saved.generation,
            protocol_type: Some(saved.protocol_type.clone()).filter(|kind| !kind.is_empty()),
            protocol: saved.protocol.clone(),
            leader: saved.leader.clone(),
            members: saved.members.iter().map(restore).collect(),
            since: saved.current_state_timestamp,
            saved: Some(saved),
            ..Self::default()
        };
        group.topics = group.subscribed_topics();
        group
    }

    /// Gives every member a full session timeout, after the log was replayed or the group was converted from the other protocol.
    pub(crate) fn begin(&mut self, now: Now) {
        for member in self.members.values_mut() {
            member.deadline = now.mono.saturating_add(millis(member.session_timeout_ms));
        }
    }

    /// Writes the group into the log.
    pub(crate) fn save(&mut self, step: &mut Step<'_>) {
        self.save_as(step, self.value(self.protocol.as_deref()));
    }

    /// Writes the group into the log so that a coordinator which replays it begins a rebalance.
    pub(crate) fn save_rebalance(&mut self, step: &mut Step<'_>) {
        let saved = self.unfinished_rebalance().unwrap_or_else(|| self.value(self.protocol.as_deref()));
        self.save_as(step, saved);
    }

    fn save_as(&mut self, step: &mut Step<'_>, saved: GroupMetadataValue) {
        step.record(&Change::ClassicGroup(Some(saved.clone())));
        self.saved = Some(saved);
    }

    /// The record from which another coordinator begins this rebalance again, in the present generation, so that the members can still
    /// commit. None if no member has had a generation yet.
    ///
    /// Kafka's record has no phase. So it gets one more member, whose session ends at once, also after the log was replayed.
    /// It subscribes to nothing, so that the record still fits a batch. No leader gets that subscription, whatever the protocol type.
    pub(crate) fn unfinished_rebalance(&self) -> Option<GroupMetadataValue> {
        let is_common = |name: &String| {
            self.members.values().all(|member| member.protocols.iter().any(|(offered, _)| offered == name))
        };
        let protocol = self.protocol.clone().filter(is_common).or_else(|| self.select_protocol())?;
        let mut value = self.value(Some(&protocol));
        // A new member has nothing to commit, and may not know its id.
        value.members.retain(|member| !self.members[&member.member_id].is_new);
        let (member_id, model) = (REBALANCE_MEMBER.to_owned(), value.members.first()?.clone());
        value.members.push(MemberMetadata {
            member_id,
            group_instance_id: None,
            session_timeout: 0,
            subscription: write_subscription(&ConsumerProtocolSubscription::default(), 0),
            assignment: Bytes::new(),
            ..model
        });
        Some(value)
    }

    fn value(&self, protocol: Option<&str>) -> GroupMetadataValue {
        let member = |(id, member): (&String, &Member)| MemberMetadata {
            member_id: id.clone(),
            group_instance_id: member.instance.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout: member.rebalance_timeout_ms,
            session_timeout: member.session_timeout_ms,
            subscription: member.metadata(protocol.unwrap_or_default()),
            assignment: member.assignment.clone(),
        };
        GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: protocol.map(str::to_owned),
            leader: self.leader.clone(),
            current_state_timestamp: self.since,
            members: self.members.iter().map(member).collect(),
        }
    }

    fn enter(&mut self, phase: ClassicGroupState, now: Now) {
        self.phase = phase;
        self.since = now.latest;
    }

    /// Whether nothing is left of it, in memory or in the log.
    pub(crate) fn is_gone(&self) -> bool {
        self.phase == ClassicGroupState::Empty && self.saved.is_none() && self.pending.is_empty()
    }

    /// Whether it consists of consumers.
    pub(crate) fn has_consumers(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// The topics that a consumer subscribes to, or `None` if its subscription cannot be parsed.
    fn topics_of(&self, member: &Member) -> Option<BTreeSet<String>> {
        let protocol = self.protocol.as_deref().filter(|_| self.has_consumers())?;
        Some(read_subscription(&member.metadata(protocol)).ok()?.topics.into_iter().collect())
    }

    fn subscribed_topics(&self) -> Option<BTreeSet<String>> {
        let all = self.members.values().map(|member| self.topics_of(member)).collect::<Option<Vec<_>>>()?;
        Some(all.into_iter().flatten().collect())
    }

    pub(crate) fn id_of_instance(&self, instance: &str) -> Option<&String> {
        self.members.iter().find(|(_, member)| member.instance.as_deref() == Some(instance)).map(|(id, _)| id)
    }

    /// Rejects a member that does not exist, or whose instance id now belongs to another member.
    pub(crate) fn check_member(&self, id: &str, instance: Option<&str>) -> Result<(), KafkaError> {
        let member = self.members.get(id);
        match instance {
            None => member.map(|_| ()).ok_or(KafkaError::UnknownMemberId),
            Some(instance) if member.is_some_and(|member| member.instance.as_deref() == Some(instance)) => Ok(()),
            Some(instance) if self.id_of_instance(instance).is_some() => Err(KafkaError::FencedInstanceId),
            Some(_) => Err(KafkaError::UnknownMemberId),
        }
    }

    /// Restarts the member's session timeout.
    pub(crate) fn touch(&mut self, step: &mut Step<'_>, id: &str) {
        if let Some(member) = self.members.get_mut(id) {
            member.deadline = step.after(millis(member.session_timeout_ms));
        }
    }

    /// The largest rebalance timeout of any member.
    fn rebalance_timeout_ms(&self) -> u64 {
        self.members.values().map(|member| millis(member.rebalance_timeout_ms)).max().unwrap_or(0)
    }

    pub(crate) fn next_deadline(&self) -> Option<u64> {
        let members = self.members.values().filter(|member| !member.waits()).map(|member| member.deadline);
        let pending = self.pending.values().copied();
        members.chain(pending).chain(self.join_deadline).chain(self.sync_deadline).min()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.members.iter().map(|(id, member)| id.len() + member.bytes()).sum::<usize>()
            + self.pending.len() * MEMBER_BYTES
    }
}
