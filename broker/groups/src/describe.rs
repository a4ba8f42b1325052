//! What tools ask about groups.

use crate::classic::{CONSUMER, ClassicGroup, ClassicGroupState};
use crate::consumer::{ConsumerGroup, Member, by_topic};
use crate::group::Group;
use crate::requests::{Client, Progress};
use crate::topics::{Partition, Topics};
use kafka::error::KafkaError;
use kafka::messages::*;

/// The first version of DescribeGroups that has an error for groups that do not exist.
const GROUP_NOT_FOUND_SINCE: i16 = 6;

/// A group under the classic protocol. Any other counts as dead.
pub(crate) fn classic(group: Option<&Group>, id: String, client: &Client) -> DescribeGroupsResponseDescribedGroup {
    let found = group.filter(|group| group.consumer.is_none() && !group.is_gone());
    let Some(found) = found else {
        let knows = client.version >= GROUP_NOT_FOUND_SINCE;
        return DescribeGroupsResponseDescribedGroup {
            error_code: if knows { KafkaError::GroupIdNotFound.code() } else { 0 },
            error_message: knows.then(|| format!("Group {id} not found.")),
            group_id: id,
            group_state: "Dead".to_owned(),
            ..DescribeGroupsResponseDescribedGroup::default()
        };
    };
    let simple = ClassicGroup::default();
    let group = found.classic.as_ref().unwrap_or(&simple);
    // Members' metadata is meaningful only once the group has settled on a protocol.
    let protocol = group.protocol.as_deref().filter(|_| group.phase == ClassicGroupState::Stable);
    let member = |(member_id, member): (&String, &crate::classic::Member)| DescribedGroupMember {
        member_id: member_id.clone(),
        group_instance_id: member.instance.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        member_metadata: protocol.map(|protocol| member.metadata(protocol)).unwrap_or_default(),
        member_assignment: member.assignment.clone(),
    };
    DescribeGroupsResponseDescribedGroup {
        group_id: id,
        group_state: group.phase.name().to_owned(),
        protocol_type: group.protocol_type.clone().unwrap_or_default(),
        protocol_data: protocol.unwrap_or_default().to_owned(),
        members: group.members.iter().map(member).collect(),
        ..DescribeGroupsResponseDescribedGroup::default()
    }
}

/// A group under the consumer protocol.
pub(crate) fn consumer(
    group: Option<&Group>,
    id: String,
    topics: &dyn Topics,
) -> ConsumerGroupDescribeResponseDescribedGroup {
    let Some(group) = group.and_then(|group| group.consumer.as_ref()) else {
        return ConsumerGroupDescribeResponseDescribedGroup {
            error_code: KafkaError::GroupIdNotFound.code(),
            error_message: Some(format!("Group {id} is not a consumer group.")),
            group_id: id,
            ..ConsumerGroupDescribeResponseDescribedGroup::default()
        };
    };
    ConsumerGroupDescribeResponseDescribedGroup {
        group_id: id,
        group_state: group.state_name().to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.target_epoch,
        assignor_name: group.assignor().to_owned(),
        members: group.members.iter().map(|(id, member)| consumer_member(id, member, topics)).collect(),
        ..ConsumerGroupDescribeResponseDescribedGroup::default()
    }
}

fn consumer_member(id: &str, member: &Member, topics: &dyn Topics) -> kafka::messages::Member {
    let metadata = &member.metadata;
    kafka::messages::Member {
        member_id: id.to_owned(),
        instance_id: metadata.instance_id.clone(),
        rack_id: metadata.rack_id.clone(),
        member_epoch: member.current.epoch,
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        subscribed_topic_names: metadata.subscribed_topic_names.clone(),
        subscribed_topic_regex: metadata.subscribed_topic_regex.clone(),
        assignment: described(member.current.assigned.keys(), topics),
        target_assignment: described(&member.target, topics),
        member_type: i8::from(!member.is_classic()),
    }
}

fn described<'a>(
    partitions: impl IntoIterator<Item = &'a Partition>,
    topics: &dyn Topics,
) -> ConsumerGroupDescribeResponseAssignment {
    let named = by_topic(partitions).into_iter().filter_map(|(topic_id, partitions)| {
        let topic_name = topics.by_id(topic_id)?.name.to_owned();
        Some(ConsumerGroupDescribeResponseTopicPartitions { topic_id, topic_name, partitions })
    });
    ConsumerGroupDescribeResponseAssignment { topic_partitions: named.collect() }
}

/// A line of a list of groups.
pub(crate) fn listed(id: &str, group: &Group) -> ListedGroup {
    let classic = group.classic.as_ref();
    let state = group
        .consumer
        .as_ref()
        .map_or_else(|| classic.map_or("Empty", |group| group.phase.name()), ConsumerGroup::state_name);
    let is_consumer = group.consumer.is_some();
    let protocol_type =
        if is_consumer { CONSUMER } else { classic.and_then(|group| group.protocol_type.as_deref()).unwrap_or("") };
    ListedGroup {
        group_id: id.to_owned(),
        protocol_type: protocol_type.to_owned(),
        group_state: state.to_owned(),
        group_type: if is_consumer { "consumer" } else { "classic" }.to_owned(),
    }
}

/// A group with the offsets that a fetch of all of them would return.
pub(crate) fn progress(id: &str, group: &Group, topics: &dyn Topics) -> Progress {
    let classic = || group.classic.as_ref().map_or(0, |classic| classic.members.len());
    let members = group.consumer.as_ref().map_or_else(classic, |consumer| consumer.members.len());
    let offsets = group.committed_topics(topics).into_iter().filter_map(|committed| {
        let topic = topics.by_id(committed.topic_id)?;
        let partitions = committed.partition_indexes.into_iter().filter_map(|partition| {
            let offset = group.offset_of(topic, partition)?.offset;
            Some((u32::try_from(partition).ok()?, u64::try_from(offset).ok()?))
        });
        Some((topic.id, partitions.collect::<Vec<_>>())).filter(|(_, partitions)| !partitions.is_empty())
    });
    Progress { listed: listed(id, group), members, offsets: offsets.collect() }
}

/// Whether a list with these filters has the group. Without a filter it has all.
pub(crate) fn is_wanted(group: &ListedGroup, request: &ListGroupsRequest) -> bool {
    let has =
        |filter: &[String], value: &str| filter.is_empty() || filter.iter().any(|one| one.eq_ignore_ascii_case(value));
    has(&request.states_filter, &group.group_state) && has(&request.types_filter, &group.group_type)
}
