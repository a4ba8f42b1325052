//! Consumer groups of the fake cluster. One broker coordinates all of them. Partitions go to the members in turn, and none goes to a
//! member while another one may still read it.

use super::{Node, World};
use protocol::error::{ApiError, ErrorCode, Hint};
use protocol::rpc::convert::{uuid, uuid_bytes};
use protocol::rpc::pb::groups::v1::groups_server::Groups;
use protocol::rpc::pb::groups::v1::*;
use std::collections::{BTreeMap, BTreeSet};
use tonic::{Request, Response, Status};
use uuid::Uuid;

/// A topic and a partition.
type At = (Uuid, u32);

#[derive(Debug, Default)]
pub(crate) struct Group {
    pub(crate) members: BTreeMap<String, Member>,
    pub(crate) offsets: BTreeMap<At, u64>,
    /// How often somebody could not join because a member has the instance id.
    pub(crate) turned_away: usize,
    epoch: i32,
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Member {
    topics: Vec<String>,
    /// Its instance id; empty: none.
    pub(crate) instance: String,
    /// It has left, and its partitions wait for the next one with its instance id.
    is_away: bool,
    /// What it may read.
    pub(crate) held: BTreeSet<At>,
}

impl Group {
    /// Adds a member. With an instance id it gets the place of the former one.
    fn join(&mut self, id: &str, instance: &str) -> Result<(), Status> {
        let is_same = |(known, member): &(&String, &Member)| *known != id && member.instance == instance;
        let former = self.members.iter().find(|member| !instance.is_empty() && is_same(member));
        let former = former.map(|(id, member)| (id.clone(), member.clone()));
        let mut member = Member::of_instance(instance);
        if let Some((former, place)) = former {
            if !place.is_away {
                self.turned_away += 1;
                return Err(refusal(ErrorCode::InstanceInUse));
            }
            self.members.remove(&former);
            member.held = place.held;
        }
        self.members.insert(id.to_owned(), member);
        self.epoch += 1;
        Ok(())
    }

    /// How many members have their turn before this one.
    fn turn(&self, id: &str) -> usize {
        let own = self.members[id].name(id);
        self.members.iter().filter(|(id, member)| member.name(id) < own).count()
    }
}

impl Member {
    pub(crate) fn of_instance(instance: &str) -> Self {
        Self { instance: instance.to_owned(), ..Self::default() }
    }

    /// What stays the same when it restarts.
    fn name<'a>(&'a self, id: &'a str) -> &'a str {
        if self.instance.is_empty() { id } else { &self.instance }
    }
}

#[derive(Debug)]
pub(crate) struct Coordinator {
    /// The broker that coordinates.
    pub(crate) broker: u32,
    pub(crate) groups: BTreeMap<String, Group>,
    /// Members are refused with this error.
    pub(crate) refuses: Option<ErrorCode>,
    /// How often that has happened.
    pub(crate) refused: usize,
    /// Commits are refused, with an error that allows a retry.
    pub(crate) refuses_commits: bool,
    pub(crate) heartbeat_ms: u32,
}

impl Default for Coordinator {
    fn default() -> Self {
        Self {
            broker: 1,
            groups: BTreeMap::new(),
            refuses: None,
            refused: 0,
            refuses_commits: false,
            heartbeat_ms: 100,
        }
    }
}

fn refusal(code: ErrorCode) -> Status {
    ApiError::new(code, "refused by the fake cluster").into()
}

fn read(parts: &[TopicPartitions]) -> BTreeSet<At> {
    let numbers = |part: &TopicPartitions| {
        let id = uuid("topic_id", &part.topic_id).expect("clients send ids");
        part.partitions.iter().map(move |number| (id, *number)).collect::<Vec<_>>()
    };
    parts.iter().flat_map(numbers).collect()
}

impl World {
    /// A group, if this broker coordinates it.
    fn group(&mut self, me: u32, name: &str) -> Result<&mut Group, Status> {
        self.writable()?;
        let (broker, address) = (self.coordinator.broker, self.addresses[&self.coordinator.broker]);
        if broker != me {
            let (host, port) = (address.ip().to_string(), address.port());
            let hint = Hint { node_id: broker, host, port, leader_epoch: None };
            return Err(ApiError::new(ErrorCode::NotCoordinator, "ask another").with_hint(hint).into());
        }
        Ok(self.coordinator.groups.entry(name.to_owned()).or_default())
    }

    fn wire(&self, parts: &BTreeSet<At>) -> Vec<TopicPartitions> {
        let named = |(id, number): &At| {
            let (name, _) = self.topics.iter().find(|(_, topic)| topic.id == *id)?;
            Some(TopicPartitions { topic_id: uuid_bytes(*id), topic: name.clone(), partitions: vec![*number] })
        };
        parts.iter().filter_map(named).collect()
    }

    /// All partitions of these topics, in order.
    fn partitions(&self, topics: &[String]) -> Vec<At> {
        let found = topics.iter().filter_map(|name| self.topics.get(name));
        found.flat_map(|topic| (0..topic.partitions.len() as u32).map(|number| (topic.id, number))).collect()
    }
}

#[tonic::async_trait]
impl Groups for Node {
    async fn heartbeat(&self, request: Request<HeartbeatRequest>) -> Result<Response<HeartbeatResponse>, Status> {
        let request = request.into_inner();
        let (id, mut world) = (&request.member_id, self.fake.world.lock());
        if let Some(code) = world.coordinator.refuses {
            world.coordinator.refused += 1;
            return Err(refusal(code));
        }
        let heartbeat_interval_ms = world.coordinator.heartbeat_ms;
        let group = world.group(self.id, &request.group)?;
        if request.member_epoch == -1 {
            group.members.remove(id);
            return Ok(Response::new(HeartbeatResponse { member_epoch: -1, ..Default::default() }));
        }
        if request.member_epoch == -2 {
            let member = group.members.get_mut(id).ok_or_else(|| refusal(ErrorCode::UnknownMember))?;
            assert!(!member.instance.is_empty(), "nobody could take its place");
            member.is_away = true;
            return Ok(Response::new(HeartbeatResponse { member_epoch: -2, ..Default::default() }));
        }
        if request.member_epoch == 0 {
            assert!(request.owned.is_empty(), "whoever joins owns nothing");
            group.join(id, &request.instance_id)?;
        }
        let member_epoch = group.epoch;
        let Some(member) = group.members.get_mut(id) else { return Err(refusal(ErrorCode::UnknownMember)) };
        if let Some(wanted) = request.topics {
            // The only patterns here are lists of names.
            let matching = wanted.pattern.split_terminator('|').map(str::to_owned);
            member.topics = wanted.names.into_iter().chain(matching).collect();
        }
        let topics = member.topics.clone();
        let partitions = world.partitions(&topics);
        let group = world.group(self.id, &request.group)?;
        let target = partitions.into_iter().skip(group.turn(id)).step_by(group.members.len());
        let others = group.members.iter().filter(|(member, _)| *member != id);
        let taken: BTreeSet<At> = others.flat_map(|(_, member)| member.held.clone()).collect();
        let assigned: BTreeSet<At> = target.filter(|at| !taken.contains(at)).collect();
        let held = &read(&request.owned) | &assigned;
        group.members.get_mut(id).expect("it has joined").held = held;
        let assignment = Some(Assignment { partitions: world.wire(&assigned) });
        Ok(Response::new(HeartbeatResponse { member_epoch, heartbeat_interval_ms, assignment }))
    }

    async fn commit(&self, request: Request<CommitRequest>) -> Result<Response<CommitResponse>, Status> {
        assert!(
            request.get_ref().member_id.is_empty() || request.get_ref().sequence > 0,
            "members number their commits"
        );
        let request = request.into_inner();
        let mut world = self.fake.world.lock();
        if world.coordinator.refuses_commits {
            return Err(refusal(ErrorCode::CoordinatorLoading));
        }
        let group = world.group(self.id, &request.group)?;
        let mut refused = Vec::new();
        for Offset { topic_id, partition, offset, .. } in request.offsets {
            let at = (uuid("topic_id", &topic_id)?, partition);
            let error = match group.members.get(&request.member_id) {
                Some(member) if member.held.contains(&at) => None,
                Some(_) => Some(ErrorCode::StaleMember),
                None if request.member_id.is_empty() && group.members.is_empty() => None,
                None if request.member_id.is_empty() => Some(ErrorCode::GroupInUse),
                None => Some(ErrorCode::UnknownMember),
            };
            match error {
                None => drop(group.offsets.insert(at, offset)),
                Some(code) => {
                    let error = Some(ApiError::new(code, "refused").into());
                    refused.push(RefusedPartition { topic_id, partition, error });
                }
            }
        }
        Ok(Response::new(CommitResponse { refused }))
    }

    async fn fetch_committed(
        &self,
        request: Request<FetchCommittedRequest>,
    ) -> Result<Response<FetchCommittedResponse>, Status> {
        let request = request.into_inner();
        let mut world = self.fake.world.lock();
        let committed = world.group(self.id, &request.group)?.offsets.clone();
        if world.txn.unstable_fetches > 0 {
            world.txn.unstable_fetches -= 1;
            return Err(refusal(ErrorCode::CoordinatorLoading));
        }
        let wanted = read(&request.partitions);
        let mut offsets = Vec::new();
        for (at, offset) in committed.into_iter().filter(|(at, _)| wanted.is_empty() || wanted.contains(at)) {
            for TopicPartitions { topic_id, topic, .. } in world.wire(&[at].into()) {
                offsets.push(Offset {
                    topic_id,
                    topic,
                    partition: at.1,
                    offset,
                    leader_epoch: -1,
                    ..Default::default()
                });
            }
        }
        Ok(Response::new(FetchCommittedResponse { offsets }))
    }

    async fn list_groups(&self, _: Request<ListGroupsRequest>) -> Result<Response<ListGroupsResponse>, Status> {
        let world = self.fake.world.lock();
        let groups = world.coordinator.groups.keys().filter(|_| world.coordinator.broker == self.id);
        let listed = groups.map(|name| ListedGroup { group: name.clone(), ..Default::default() });
        Ok(Response::new(ListGroupsResponse { groups: listed.collect(), coverage: None }))
    }

    async fn describe_group(
        &self,
        request: Request<DescribeGroupRequest>,
    ) -> Result<Response<DescribeGroupResponse>, Status> {
        let mut world = self.fake.world.lock();
        let group = world.group(self.id, &request.into_inner().group)?;
        let held: Vec<_> = group.members.iter().map(|(id, member)| (id.clone(), member.held.clone())).collect();
        let member = |(member_id, held)| GroupMember { member_id, assigned: world.wire(&held), ..Default::default() };
        let members = held.into_iter().map(member).collect();
        Ok(Response::new(DescribeGroupResponse { coordinator_id: self.id, members, ..Default::default() }))
    }

    async fn delete_group(
        &self,
        request: Request<DeleteGroupRequest>,
    ) -> Result<Response<DeleteGroupResponse>, Status> {
        let name = request.into_inner().group;
        let mut world = self.fake.world.lock();
        let group = world.group(self.id, &name)?;
        if !group.members.is_empty() {
            return Err(refusal(ErrorCode::GroupInUse));
        }
        world.coordinator.groups.remove(&name);
        Ok(Response::new(DeleteGroupResponse {}))
    }

    async fn delete_offsets(
        &self,
        request: Request<DeleteOffsetsRequest>,
    ) -> Result<Response<DeleteOffsetsResponse>, Status> {
        let request = request.into_inner();
        let mut world = self.fake.world.lock();
        let group = world.group(self.id, &request.group)?;
        for at in read(&request.partitions) {
            group.offsets.remove(&at);
        }
        Ok(Response::new(DeleteOffsetsResponse::default()))
    }
}
