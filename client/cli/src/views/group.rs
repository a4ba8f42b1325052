//! Views of consumer groups: their members, their committed offsets, and their lag. End offsets come from the partitions' leaders, so
//! gathering needs a [`Consumer`] as well as an [`Admin`]; it needs no assignment and no group.

use super::{TopicPartitions, each};
use client_core::admin::Listing;
use client_core::admin::wire::TopicDescription;
use client_core::admin::wire_groups as wire;
use client_core::limits::GROUPS_ASKED_TOGETHER;
use client_core::{Admin, Consumer, Error, Offsets, Start};
use futures_util::future::{join_all, try_join_all};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// `group list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupList {
    pub groups: Vec<Group>,
}

impl GroupList {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Self::gather_available(admin).await?.complete()
    }

    /// Leaves out the groups that have no coordinator.
    pub async fn gather_available(admin: &Admin) -> Result<Listing<Self>, Error> {
        let Listing { found, missing } = admin.list_available_groups().await?;
        Ok(Listing { found: Self { groups: each(&found) }, missing })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Group {
    pub group: String,
    pub state: String,
    /// The rebalance protocol: `consumer` (KIP-848) or `classic`.
    pub kind: String,
    /// Such as `consumer` or `connect`. Empty if the group only has committed offsets.
    pub protocol_type: String,
}

impl From<&wire::ListedGroup> for Group {
    fn from(listed: &wire::ListedGroup) -> Self {
        let wire::ListedGroup { group, state, kind, protocol_type } = listed.clone();
        Self { group, state, kind, protocol_type }
    }
}

/// Something that is missing from a view of groups, or makes it misleading.
#[derive(Debug, Clone)]
pub enum Gap {
    /// Some groups could not be listed.
    Unlisted(Error),
    /// A group could not be described.
    Group(Error),
    /// The end offsets of a topic could not be read, so the lag in it is unknown.
    EndOffsets { topic: String, error: Error },
    /// An end offset of a topic is from a leader without a lease, whose successor may have more records.
    Unleased { topic: String },
    /// A group's lag in some partitions is 0 only because its offsets are beyond their ends.
    BeyondEnd(BeyondEnd),
}

/// The partitions of a topic in which a group has committed an offset that the log has not reached.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BeyondEnd {
    pub group: String,
    pub topic: String,
    pub partitions: Vec<u32>,
    /// The cluster did not say whether the topic is a mirror, where this is normal.
    pub may_be_mirror: bool,
}

impl BeyondEnd {
    /// `ends` must have been read after `committed`, or a group that keeps up would seem to be beyond them. For the same reason, this
    /// leaves out the topics whose ends may be out of date according to `gaps`.
    fn find(group: &str, committed: &[wire::Offset], ends: &EndOffsets, gaps: &[Gap]) -> Vec<Self> {
        let is_unleased = |name: &str| gaps.iter().any(|gap| matches!(gap, Gap::Unleased { topic } if topic == name));
        let mut beyond = partition_lags(committed, &[], ends);
        beyond.retain(|one| one.log_end_offset.is_some_and(|end| one.current_offset > Some(end)));
        let of_topic = |partitions: &[PartitionLag]| Self {
            group: group.to_owned(),
            topic: partitions[0].topic.clone(),
            partitions: partitions.iter().map(|one| one.partition).collect(),
            may_be_mirror: true,
        };
        let topics = beyond.chunk_by(|one, next| one.topic == next.topic).map(of_topic);
        topics.filter(|one| !is_unleased(&one.topic)).collect()
    }

    /// Leaves out mirrors, whose visible end is held at a cut. It asks the cluster only if something was found, and never fails the view.
    async fn confirm(admin: &Admin, found: Vec<Self>) -> Vec<Gap> {
        if found.is_empty() {
            return Vec::new();
        }
        let names = Vec::from_iter(found.iter().map(|one| one.topic.clone()).collect::<BTreeSet<String>>());
        let topics = admin.describe_topics(&names, false).await.map(|answer| answer.topics).unwrap_or_default();
        Self::outside_mirrors(found, &topics)
    }

    fn outside_mirrors(found: Vec<Self>, topics: &[TopicDescription]) -> Vec<Gap> {
        let gap = |one: Self| match topics.iter().find(|topic| topic.name == one.topic && topic.error.is_none()) {
            Some(topic) if topic.is_mirror => None,
            topic => Some(Gap::BeyondEnd(Self { may_be_mirror: topic.is_none(), ..one })),
        };
        found.into_iter().filter_map(gap).collect()
    }
}

impl std::fmt::Display for BeyondEnd {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { group, topic, partitions, may_be_mirror } = self;
        let named: Vec<String> = partitions.iter().map(|partition| format!("{topic}/{partition}")).collect();
        let stop = if *may_be_mirror { "Unless the topic is a mirror, stop" } else { "Stop" };
        write!(
            out,
            "group {group} has committed beyond the log end of {}, so its lag of 0 there is wrong: it may fail or skip records. \
             {stop} its consumers, and run `seawall group reset-offsets {group} --topic {} --to TIME` with a time before the log lost records",
            named.join(", "),
            named.join(" --topic ")
        )
    }
}

/// The log end offsets of partitions, by topic and number.
pub type EndOffsets = BTreeMap<(String, u32), u64>;

/// `group describe`.
#[derive(Debug, Clone, Default, Serialize)]
pub struct GroupDescriptions {
    pub groups: Vec<GroupDetails>,
    #[serde(skip)]
    pub gaps: Vec<Gap>,
}

impl GroupDescriptions {
    pub async fn gather(admin: &Admin, consumer: &Consumer, names: &[String]) -> Result<Self, Error> {
        let (mut view, mut beyond) = (Self::default(), Vec::new());
        for name in names {
            let group = match admin.describe_group(name).await {
                Ok(group) => group,
                Err(error) => {
                    view.gaps.push(Gap::Group(error));
                    continue;
                }
            };
            let committed = admin.committed_offsets(name).await?;
            let assigned = group.members.iter().flat_map(|member| &member.assigned).map(|part| part.topic.as_str());
            let topics: BTreeSet<&str> = committed.iter().map(|offset| offset.topic.as_str()).chain(assigned).collect();
            let ends = end_offsets(consumer, &topics, &mut view.gaps).await;
            beyond.extend(BeyondEnd::find(name, &committed, &ends, &view.gaps));
            view.groups.push(GroupDetails::new(name, &group, &committed, &ends));
        }
        view.gaps.extend(BeyondEnd::confirm(admin, beyond).await);
        Ok(view)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupDetails {
    #[serde(flatten)]
    pub summary: Group,
    pub assignor: String,
    pub epoch: i32,
    /// The id of the broker that coordinates the group.
    pub coordinator: u32,
    /// The sum over all partitions with a committed offset; `None` if the end offset of one of them is unknown.
    pub lag: Option<u64>,
    pub members: Vec<Member>,
    /// All partitions that have a committed offset or are assigned to a member.
    pub partitions: Vec<PartitionLag>,
}

impl GroupDetails {
    pub fn new(name: &str, group: &wire::DescribeGroupResponse, committed: &[wire::Offset], ends: &EndOffsets) -> Self {
        let partitions = partition_lags(committed, &group.members, ends);
        Self {
            summary: Group {
                group: name.to_owned(),
                state: group.state.clone(),
                kind: group.kind.clone(),
                protocol_type: group.protocol_type.clone(),
            },
            assignor: group.assignor.clone(),
            epoch: group.epoch,
            coordinator: group.coordinator_id,
            lag: total_lag(&partitions),
            members: each(&group.members),
            partitions,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Member {
    pub member_id: String,
    pub instance_id: String,
    pub client_id: String,
    pub host: String,
    /// The topics that it subscribes to by name.
    pub topics: Vec<String>,
    /// The regular expression that it subscribes to, if any.
    pub pattern: String,
    pub assigned: Vec<TopicPartitions>,
}

impl From<&wire::GroupMember> for Member {
    fn from(member: &wire::GroupMember) -> Self {
        let wire::GroupMember { member_id, instance_id, client_id, host, topics, pattern, assigned } = member.clone();
        let assigned =
            assigned.into_iter().map(|part| TopicPartitions { topic: part.topic, partitions: part.partitions });
        Self { member_id, instance_id, client_id, host, topics, pattern, assigned: assigned.collect() }
    }
}

/// How far a group has read a partition, and which member reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionLag {
    pub topic: String,
    pub partition: u32,
    /// The committed offset, if there is one.
    pub current_offset: Option<u64>,
    /// `None` if the leader did not report it.
    pub log_end_offset: Option<u64>,
    /// `None` unless both offsets are known.
    pub lag: Option<u64>,
    pub member_id: Option<String>,
}

/// `group lag`.
#[derive(Debug, Clone, Serialize)]
pub struct LagList {
    pub lag: Vec<TopicLag>,
    #[serde(skip)]
    pub gaps: Vec<Gap>,
}

impl LagList {
    /// The lag of the named groups, or of all groups if `names` is empty.
    pub async fn gather(admin: &Admin, consumer: &Consumer, mut names: Vec<String>) -> Result<Self, Error> {
        let mut gaps = Vec::new();
        if names.is_empty() {
            let Listing { found, missing } = admin.list_available_groups().await?;
            gaps.extend(missing.map(Gap::Unlisted));
            names = found.into_iter().map(|group| group.group).collect();
        } else {
            // Report a group that does not exist. Otherwise it would look like one without committed offsets.
            try_join_all(names.iter().map(|name| admin.describe_group(name))).await?;
        }
        let mut committed = Vec::with_capacity(names.len());
        for chunk in names.chunks(GROUPS_ASKED_TOGETHER) {
            committed.extend(try_join_all(chunk.iter().map(|name| admin.committed_offsets(name))).await?);
        }
        let topics: BTreeSet<&str> = committed.iter().flatten().map(|offset| offset.topic.as_str()).collect();
        let ends = end_offsets(consumer, &topics, &mut gaps).await;
        let mut beyond = Vec::new();
        for (name, offsets) in names.iter().zip(&committed) {
            beyond.extend(BeyondEnd::find(name, offsets, &ends, &gaps));
        }
        gaps.extend(BeyondEnd::confirm(admin, beyond).await);
        let lag = names.iter().zip(&committed).flat_map(|(name, offsets)| TopicLag::of_group(name, offsets, &ends));
        Ok(Self { lag: lag.collect(), gaps })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicLag {
    pub group: String,
    pub topic: String,
    /// `None` if the end offset of a partition is unknown.
    pub lag: Option<u64>,
}

impl TopicLag {
    /// The lag of a group in each topic for which it has committed offsets.
    pub fn of_group(group: &str, committed: &[wire::Offset], ends: &EndOffsets) -> Vec<Self> {
        let partitions = partition_lags(committed, &[], ends);
        let of_topic = |partitions: &[PartitionLag]| Self {
            group: group.to_owned(),
            topic: partitions[0].topic.clone(),
            lag: total_lag(partitions),
        };
        partitions.chunk_by(|one, next| one.topic == next.topic).map(of_topic).collect()
    }
}

/// `group delete`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GroupDeletion {
    /// The names of the groups.
    pub deleted: Vec<String>,
    /// If given, only the groups' offsets for this topic were deleted.
    pub topic: Option<String>,
}

/// The end offsets of all partitions of these topics. A topic whose leaders do not answer is added to `gaps`.
async fn end_offsets(consumer: &Consumer, topics: &BTreeSet<&str>, gaps: &mut Vec<Gap>) -> EndOffsets {
    let requests: Vec<_> = topics.iter().map(|topic| consumer.offsets(topic, None, Start::Latest)).collect();
    ends_of(topics, join_all(requests).await, gaps)
}

/// `answers`: one for each topic.
fn ends_of(topics: &BTreeSet<&str>, answers: Vec<Result<Offsets, Error>>, gaps: &mut Vec<Gap>) -> EndOffsets {
    let mut ends = EndOffsets::new();
    for (topic, answer) in topics.iter().zip(answers) {
        match answer {
            Ok(offsets) => {
                if !offsets.unleased.is_empty() {
                    gaps.push(Gap::Unleased { topic: (*topic).to_owned() });
                }
                let known = offsets.found.into_iter().filter_map(|(partition, end)| Some((partition, end?)));
                ends.extend(known.map(|(partition, end)| (((*topic).to_owned(), partition), end)));
            }
            Err(error) => gaps.push(Gap::EndOffsets { topic: (*topic).to_owned(), error }),
        }
    }
    ends
}

/// All partitions that have a committed offset or are assigned to a member, sorted by topic and number.
fn partition_lags(committed: &[wire::Offset], members: &[wire::GroupMember], ends: &EndOffsets) -> Vec<PartitionLag> {
    let offsets: BTreeMap<(&str, u32), u64> =
        committed.iter().map(|offset| ((offset.topic.as_str(), offset.partition), offset.offset)).collect();
    let mut owners = BTreeMap::<(&str, u32), &str>::new();
    for member in members {
        for part in &member.assigned {
            let numbers = part.partitions.iter();
            owners.extend(numbers.map(|number| ((part.topic.as_str(), *number), member.member_id.as_str())));
        }
    }
    let all: BTreeSet<(&str, u32)> = offsets.keys().chain(owners.keys()).copied().collect();
    let lag = |(topic, partition): (&str, u32)| {
        let current_offset = offsets.get(&(topic, partition)).copied();
        let log_end_offset = ends.get(&(topic.to_owned(), partition)).copied();
        PartitionLag {
            topic: topic.to_owned(),
            partition,
            current_offset,
            log_end_offset,
            lag: log_end_offset.zip(current_offset).map(|(end, current)| end.saturating_sub(current)),
            member_id: owners.get(&(topic, partition)).map(|id| (*id).to_owned()),
        }
    };
    all.into_iter().map(lag).collect()
}

fn total_lag(partitions: &[PartitionLag]) -> Option<u64> {
    partitions.iter().filter(|partition| partition.current_offset.is_some()).map(|partition| partition.lag).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_distance_from_the_committed_offset_to_the_end() {
        let offset = |partition, offset| wire::Offset { topic: "t".into(), partition, offset, ..Default::default() };
        let part = wire::TopicPartitions { topic: "t".into(), partitions: vec![1, 2], ..Default::default() };
        let members = [wire::GroupMember { member_id: "m1".into(), assigned: vec![part], ..Default::default() }];
        let ends = [(("t".to_owned(), 0), 50), (("t".to_owned(), 1), 60), (("t".to_owned(), 2), 70)].into();
        let partitions = partition_lags(&[offset(0, 40), offset(1, 61)], &members, &ends);
        let lags: Vec<_> = partitions.iter().map(|p| (p.partition, p.lag, p.member_id.as_deref())).collect();
        assert_eq!(lags, [(0, Some(10), None), (1, Some(0), Some("m1")), (2, None, Some("m1"))]);
        assert_eq!(total_lag(&partitions), Some(10));
        let partitions = partition_lags(&[offset(0, 40), offset(3, 5)], &members, &ends);
        assert_eq!(total_lag(&partitions), None, "the end of partition 3 is unknown");
    }

    fn beyond_end(partitions: Vec<u32>, may_be_mirror: bool) -> BeyondEnd {
        BeyondEnd { group: "g".into(), topic: "t".into(), partitions, may_be_mirror }
    }

    #[test]
    fn an_offset_beyond_a_current_end_is_found() {
        let offset = |partition, offset| wire::Offset { topic: "t".into(), partition, offset, ..Default::default() };
        let committed = [offset(0, 49), offset(1, 50), offset(2, 51), offset(3, 90), offset(4, 90)];
        let ends: EndOffsets = (0..4).map(|partition| (("t".to_owned(), partition), 50)).collect();
        assert_eq!(BeyondEnd::find("g", &committed, &ends, &[]), [beyond_end(vec![2, 3], true)]);
        assert!(BeyondEnd::find("g", &committed, &ends, &[Gap::Unleased { topic: "t".into() }]).is_empty());
    }

    #[test]
    fn an_offset_beyond_the_end_of_a_mirror_is_not_reported() {
        let topic = |is_mirror| TopicDescription { name: "t".into(), is_mirror, ..Default::default() };
        let gaps = |topics: &[TopicDescription]| BeyondEnd::outside_mirrors(vec![beyond_end(vec![0], true)], topics);
        assert!(gaps(&[topic(true)]).is_empty());
        assert!(matches!(&gaps(&[topic(false)])[..], [Gap::BeyondEnd(one)] if !one.may_be_mirror));
        assert!(matches!(&gaps(&[])[..], [Gap::BeyondEnd(one)] if one.may_be_mirror));
    }

    #[test]
    fn an_end_from_a_leader_without_a_lease_does_not_pass_for_current() {
        let leased = Offsets { found: [(0, Some(7))].into(), ..Offsets::default() };
        let (unleased, mut gaps) = (Offsets { unleased: [0].into(), ..leased.clone() }, Vec::new());
        assert_eq!(ends_of(&BTreeSet::from(["a", "b"]), vec![Ok(leased), Ok(unleased)], &mut gaps).len(), 2);
        assert!(matches!(&gaps[..], [Gap::Unleased { topic }] if topic == "b"), "{gaps:?}");
    }
}
