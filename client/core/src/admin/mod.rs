//! Administration: topics, configs, brokers, voters, elections, consumer groups, transactions, cluster links, backups. Bootstrap addresses
//! may be those of brokers or controllers.
//!
//! A request is repeated until the deadline, which is safe because a command names the state that it wants: doing it twice has the
//! same result as doing it once. Only a deletion is not repeated once it may have been done, since somebody may have made another
//! topic of that name.

mod access;
mod backup;
mod balance;
mod calls;
mod diagnosis;
mod events;
mod groups;
mod links;
mod listing;
mod sites;
mod transactions;

use crate::cluster::Cluster;
use crate::config::{ClientConfig, ConfigError, ConsumerConfig, ProducerConfig, parse_address, show_address};
use crate::consumer::Consumer;
use crate::error::{Effect, Error};
use crate::limits;
use crate::nodes::Node;
use crate::producer::Producer;
use crate::routing::Routing;
use calls::{Attempts, refused};
use protocol::error::ErrorCode;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::admin::v1 as pb;
use protocol::rpc::pb::common::v1 as pb_common;
use protocol::rpc::pb::data::v1 as data;
use std::sync::Arc;
use std::time::Duration;

pub use diagnosis::{Diagnosed, Outage};
pub use listing::Listing;
pub use protocol::rpc::pb::admin::v1 as wire;
pub use protocol::rpc::pb::backup::v1 as wire_backup;
pub use protocol::rpc::pb::common::v1 as wire_common;
pub use protocol::rpc::pb::diagnosis::v1 as wire_diagnosis;
pub use protocol::rpc::pb::groups::v1 as wire_groups;
pub use protocol::rpc::pb::link::v1 as wire_link;
pub use protocol::rpc::pb::links::v1 as wire_links;
pub use protocol::rpc::pb::txn::v1 as wire_txn;

/// Administers a cluster. Cheap to clone. Every method fails with [`Error::Unreachable`] or [`Error::Timeout`] if no node answers in time.
///
/// A command is meant for the cluster that it is sent to. So an admin never follows a cluster link, and neither do the consumers and
/// producers that it makes: they report the refusal of a mirror. If the bootstrap addresses are of several clusters, set `home.cluster`.
/// Without it, creating, restoring, deleting, growing or configuring a topic, or deleting its records, fails with
/// [`Error::AmbiguousTopic`] once two clusters have answered at those addresses, unless the name is that of a live topic in a link.
#[derive(Debug, Clone)]
pub struct Admin {
    cluster: Cluster,
    timeout_ms: u64,
}

/// A topic to create.
#[derive(Debug, Clone, Default)]
pub struct NewTopic {
    /// Must not be the name of an existing topic.
    pub name: String,
    /// Number of partitions.
    pub partitions: u32,
    /// Replicas of each, 0 for the cluster's default.
    pub replicas: u32,
    /// Configs set on it.
    pub configs: Vec<(String, String)>,
}

impl Admin {
    /// A handle; must be made inside a tokio runtime. `request.timeout.ms` bounds each call as a whole.
    pub fn new(config: ClientConfig) -> Self {
        let timeout_ms = config.request_timeout_ms;
        Self { cluster: Cluster::stationary(config), timeout_ms }
    }

    /// The same handle with another deadline for each call.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { cluster: self.cluster.clone(), timeout_ms: timeout.as_millis() as u64 }
    }

    /// A consumer that shares this handle's connections and login, which makes it cheap enough for a single read. `configure` gets
    /// the default options, and may set those of [`CONSUMER_OPTIONS`](crate::config::CONSUMER_OPTIONS).
    pub fn consumer(
        &self,
        configure: impl FnOnce(ConsumerConfig) -> Result<ConsumerConfig, ConfigError>,
    ) -> Result<Consumer, Error> {
        let config = configure(ConsumerConfig::with_client(self.cluster.config().clone()))?;
        Ok(Consumer::build(self.cluster.clone(), config, None))
    }

    /// Like [`Admin::consumer`], for a single write. `configure` may set the options of [`PRODUCER_OPTIONS`](crate::config::PRODUCER_OPTIONS).
    pub fn producer(
        &self,
        configure: impl FnOnce(ProducerConfig) -> Result<ProducerConfig, ConfigError>,
    ) -> Result<Producer, Error> {
        let config = configure(ProducerConfig::with_client(self.cluster.config().clone()))?;
        Ok(Producer::build(self.cluster.clone(), config, None))
    }

    /// Creates a topic; with `dry_run` only checks. Committed when this returns; [`Admin::await_leaders`] waits until it can be used.
    /// Errors: `TopicExists` (unless an earlier attempt of this call may have created it as requested), bad names, counts, configs.
    pub async fn create_topic(&self, topic: &NewTopic, dry_run: bool) -> Result<pb::CreateTopicResponse, Error> {
        let request = pb::CreateTopicRequest {
            name: topic.name.clone(),
            partitions: topic.partitions,
            replicas: topic.replicas,
            configs: entries(&topic.configs),
            validate_only: dry_run,
            ..Default::default()
        };
        let mut attempts = Attempts::default();
        match self.unless_ambiguous(&topic.name).await?.execute("create topic", request, &mut attempts).await {
            Err(error) if error.code() == Some(ErrorCode::TopicExists) && attempts.maybe_done => {
                self.created_before(topic).await.ok_or(error)
            }
            outcome => outcome.map_err(|error| attempts.final_error(error)),
        }
    }

    /// The topic, if an attempt of unknown effect has created it as requested.
    async fn created_before(&self, topic: &NewTopic) -> Option<pb::CreateTopicResponse> {
        let found = self.describe_topics(std::slice::from_ref(&topic.name), true).await.ok()?;
        let described = found.topics.into_iter().find(|t| t.name == topic.name && t.error.is_none())?;
        let same = described.partition_count == topic.partitions
            && (topic.replicas == 0 || described.replication_factor == topic.replicas);
        same.then_some(pb::CreateTopicResponse {
            topic_id: described.topic_id,
            batch_no: found.batch_no,
            partitions: described.partitions,
        })
    }

    /// Deletes a topic. [`Admin::restore_topic`] can restore it until `delete.grace.ms` has passed, or a disk needs the room. Errors:
    /// `UnknownTopic`. If an attempt has an unknown effect, there is no second one, which could delete a topic that somebody has created
    /// since. Then the result is a success with an empty id if no topic has that name, and otherwise an unknown outcome.
    pub async fn delete_topic(&self, name: &str) -> Result<pb::DeleteTopicResponse, Error> {
        let request = pb::DeleteTopicRequest { name: name.to_owned(), ..Default::default() };
        let mut attempts = Attempts::once();
        match self.unless_ambiguous(name).await?.execute("delete topic", request, &mut attempts).await {
            Err(_) if attempts.maybe_done && self.is_gone(name).await => Ok(Default::default()),
            outcome => outcome.map_err(|error| attempts.final_error(error)),
        }
    }

    /// Succeeds if a topic of this name exists. Errors: `UnknownTopic`.
    pub async fn expect_topic(&self, name: &str) -> Result<(), Error> {
        self.cluster.topic(name, self.timeout_ms).await.map(drop)
    }

    /// Forgets the leaders of the topics that no call has named for this long. Each refresh of the routing fetches those of all known
    /// topics, so a handle that lives long should call this now and then. `idle` must be longer than its consumers and producers live.
    pub fn forget_topics(&self, idle: Duration) {
        self.cluster.forget_topics(idle.as_millis() as u64);
    }

    /// Whether it is certain that no topic has that name.
    async fn is_gone(&self, name: &str) -> bool {
        let Ok(found) = self.describe_topics(&[name.to_owned()], false).await else { return false };
        let unknown = |error: &pb_common::Error| ErrorCode::from_wire(error.code) == ErrorCode::UnknownTopic;
        found.topics.iter().filter(|t| t.name == name).all(|t| t.error.as_ref().is_some_and(unknown))
    }

    /// Deleted topics that the cluster still knows.
    pub async fn deleted_topics(&self) -> Result<Vec<pb::TopicDescription>, Error> {
        let request = pb::DescribeTopicsRequest { include_deleted: true, ..Default::default() };
        let found = self.query("describe topics", request, Node::describe_topics).await?;
        Ok(found.topics.into_iter().filter(|topic| topic.deleted).collect())
    }

    /// Restores a deleted topic, by name or id, with its records, offsets and configs. Committed when this returns;
    /// [`Admin::await_leaders`] waits until it can be used. Errors: `UnknownTopic` if no deleted topic with its data is called that
    /// (unless an earlier attempt of this call may have restored it), `TopicExists` if the name is taken, `UnsupportedVersion` below
    /// `metadata.version` 2, `RefusedBySafetyRule` if it would have more readers than before.
    pub async fn restore_topic(&self, topic: &str, new_name: Option<&str>) -> Result<pb::RestoreTopicResponse, Error> {
        self.restore_topic_with(topic, new_name, false).await
    }

    /// Like [`Admin::restore_topic`]. `allow_wider_access` accepts readers whom its name has got since the deletion, and needs the right
    /// to change ACLs.
    pub async fn restore_topic_with(
        &self,
        topic: &str,
        new_name: Option<&str>,
        allow_wider_access: bool,
    ) -> Result<pb::RestoreTopicResponse, Error> {
        let request = pb::RestoreTopicRequest {
            topic: topic.to_owned(),
            new_name: new_name.unwrap_or_default().to_owned(),
            allow_wider_access,
            allow_incomplete_copy: false,
        };
        self.restore_topic_as_asked(&request).await
    }

    /// Like [`Admin::restore_topic`], with all options. A link's copy is refused unless `allow_incomplete_copy` accepts that it may lack
    /// the last records.
    pub async fn restore_topic_as_asked(
        &self,
        request: &pb::RestoreTopicRequest,
    ) -> Result<pb::RestoreTopicResponse, Error> {
        let (topic, new_name) = (&request.topic, Some(request.new_name.as_str()).filter(|name| !name.is_empty()));
        let admin = self.unless_ambiguous(new_name.unwrap_or(topic)).await?;
        let mut attempts = Attempts::default();
        match admin.execute("restore topic", request.clone(), &mut attempts).await {
            Err(error) if error.code() == Some(ErrorCode::UnknownTopic) && attempts.maybe_done => {
                self.restored_before(topic, new_name).await.ok_or(error)
            }
            outcome => outcome.map_err(|error| attempts.final_error(error)),
        }
    }

    /// The live topic, if an attempt of unknown effect has restored it.
    async fn restored_before(&self, topic: &str, new_name: Option<&str>) -> Option<pb::RestoreTopicResponse> {
        let found = self.describe_topics(&[], false).await.ok()?;
        let id = |t: &pb::TopicDescription| uuid::Uuid::from_slice(&t.topic_id).is_ok_and(|id| id.to_string() == topic);
        let restored = found.topics.into_iter().find(|t| t.name == new_name.unwrap_or(topic) || id(t))?;
        let (name, topic_id, batch_no) = (restored.name, restored.topic_id, found.batch_no);
        Some(pb::RestoreTopicResponse { name, topic_id, batch_no, unproved: Vec::new() })
    }

    /// Grows a topic to `total` partitions. Errors: `InvalidPartitions` unless it grows, `UnknownTopic`.
    pub async fn create_partitions(
        &self,
        topic: &str,
        total: u32,
        dry_run: bool,
    ) -> Result<pb::CreatePartitionsResponse, Error> {
        let admin = self.unless_ambiguous(topic).await?;
        let topic = topic.to_owned();
        let request = pb::CreatePartitionsRequest { topic, total, validate_only: dry_run, ..Default::default() };
        admin.command("add partitions", request).await
    }

    /// Describes topics, all if `names` is empty. For a name that does not exist, the response has an item with an error.
    pub async fn describe_topics(
        &self,
        names: &[String],
        with_partitions: bool,
    ) -> Result<pb::DescribeTopicsResponse, Error> {
        let request = pb::DescribeTopicsRequest { names: names.to_vec(), with_partitions, ..Default::default() };
        self.query("describe topics", request, Node::describe_topics).await
    }

    /// Describes all topics and their partitions as one broker has last seen them. This needs no controller, but may be out of date.
    pub async fn topics_as_last_seen(&self) -> Result<pb::DescribeTopicsResponse, Error> {
        let request = pb::DescribeTopicsRequest { with_partitions: true, as_last_seen: true, ..Default::default() };
        self.query("describe topics", request, Node::describe_topics).await
    }

    /// Sets and unsets configs. Errors: `InvalidConfig` naming key, value and limit; then nothing was changed.
    pub async fn alter_configs(
        &self,
        kind: pb::ResourceKind,
        name: &str,
        set: &[(String, String)],
        unset: &[String],
        dry_run: bool,
    ) -> Result<pb::AlterConfigsResponse, Error> {
        let request = pb::AlterConfigsRequest {
            kind: kind.into(),
            name: name.to_owned(),
            set: entries(set),
            unset: unset.to_vec(),
            validate_only: dry_run,
            ..Default::default()
        };
        let admin =
            if kind == pb::ResourceKind::ResourceTopic { self.unless_ambiguous(name).await? } else { self.clone() };
        admin.command("alter configs", request).await
    }

    /// Effective configs with their sources. Errors: unknown topic or broker.
    pub async fn describe_configs(
        &self,
        kind: pb::ResourceKind,
        name: &str,
    ) -> Result<pb::DescribeConfigsResponse, Error> {
        let request = pb::DescribeConfigsRequest { kind: kind.into(), name: name.to_owned() };
        self.query("describe configs", request, Node::describe_configs).await
    }

    /// Brokers and counts.
    pub async fn describe_cluster(&self) -> Result<pb::DescribeClusterResponse, Error> {
        self.query("describe cluster", pb::DescribeClusterRequest {}, Node::describe_cluster).await
    }

    /// Voters, learners, and what the loss of each data centre would do.
    pub async fn describe_quorum(&self) -> Result<pb::DescribeQuorumResponse, Error> {
        self.query("describe quorum", pb::DescribeQuorumRequest {}, Node::describe_quorum).await
    }

    /// Changes the set of voters in one step. Waits for new ones to catch up, which may take a while. Errors: `VoterLayoutRefused` unless
    /// forced, `VoterNotCaughtUp`, `MembershipInProgress`.
    pub async fn change_voters(&self, request: pb::ChangeVotersRequest) -> Result<pb::ChangeVotersResponse, Error> {
        let mut attempts = Attempts::default();
        let outcome = self.call("change voters", request, &mut attempts, Node::change_voters).await;
        outcome.map_err(|error| attempts.final_error(error))
    }

    /// Raises `metadata.version`, or says (`dry_run`) what every node supports. It never falls. Errors: `UnsupportedVersion` naming the
    /// nodes that do not support the version asked for.
    pub async fn upgrade_cluster(
        &self,
        request: pb::UpgradeClusterRequest,
    ) -> Result<pb::UpgradeClusterResponse, Error> {
        self.command("upgrade cluster", request).await
    }

    /// Elects leaders: the preferred ones, or (unclean) one that may lose records. Refusals are items of the response.
    pub async fn elect_leaders(&self, request: pb::ElectLeadersRequest) -> Result<pb::ElectLeadersResponse, Error> {
        self.command("elect leaders", request).await
    }

    /// Starts or cancels moves of replicas, and does not wait for them to finish. The response has one result for each move, in
    /// order, which may be a refusal.
    pub async fn reassign(&self, request: pb::ReassignRequest) -> Result<pb::ReassignResponse, Error> {
        self.command("reassign", request).await
    }

    /// What is being reassigned, what each move waits for, and which brokers are being drained.
    pub async fn list_reassignments(&self) -> Result<pb::ListReassignmentsResponse, Error> {
        self.query("list reassignments", pb::ListReassignmentsRequest {}, Node::list_reassignments).await
    }

    /// Why a partition is in its state, and what the loss of each node or data centre would do. Errors: unknown topic or partition.
    pub async fn explain_partition(&self, topic: &str, partition: u32) -> Result<pb::ExplainPartitionResponse, Error> {
        let request = pb::ExplainPartitionRequest { topic: topic.to_owned(), partition };
        self.query("explain partition", request, Node::explain_partition).await
    }

    /// Stops a broker after its leaderships have moved to others. Errors: `UnknownBroker`; `RefusedBySafetyRule` naming partitions that
    /// would become unavailable ([`Admin::force_shutdown_broker`] accepts that).
    pub async fn shutdown_broker(&self, broker: u32) -> Result<pb::ShutdownBrokerResponse, Error> {
        self.command("shut down broker", pb::ShutdownBrokerRequest { broker_id: broker, force: false }).await
    }

    /// Like [`Admin::shutdown_broker`], even if partitions become unavailable until the broker is back. Errors: `UnknownBroker`.
    pub async fn force_shutdown_broker(&self, broker: u32) -> Result<pb::ShutdownBrokerResponse, Error> {
        self.command("shut down broker", pb::ShutdownBrokerRequest { broker_id: broker, force: true }).await
    }

    /// Gives every partition of a topic this many replicas. When this returns, the change is committed but the new replicas may
    /// still be copying; [`Admin::list_reassignments`] shows them. Errors: `InvalidReplication` if there are not enough brokers;
    /// `InvalidConfig` if `min.insync.replicas` needs more replicas; `UnsupportedVersion` before `metadata.version` 2.
    pub async fn alter_replication(
        &self,
        topic: &str,
        replicas: u32,
        dry_run: bool,
    ) -> Result<pb::AlterReplicationResponse, Error> {
        let topic = topic.to_owned();
        let request = pb::AlterReplicationRequest { topic, replicas, validate_only: dry_run, ..Default::default() };
        self.command("alter replication", request).await
    }

    /// Makes the cluster forget a broker that is stopped and has no replicas. If it starts again, it counts as a new one. `force`: even
    /// if it has the only copy of deleted topics, which then cannot be restored any more. Errors: `UnknownBroker`; `RefusedBySafetyRule`
    /// saying what has to be done first; `UnsupportedVersion` before `metadata.version` 2.
    pub async fn remove_broker(&self, broker: u32, force: bool) -> Result<pb::RemoveBrokerResponse, Error> {
        let request = pb::RemoveBrokerRequest { broker_id: broker, force };
        let mut attempts = Attempts::default();
        match self.execute("remove broker", request, &mut attempts).await {
            // An earlier attempt, which was not answered, has removed it.
            Err(error) if attempts.maybe_done && error.code() == Some(ErrorCode::UnknownBroker) => {
                Ok(Default::default())
            }
            outcome => outcome.map_err(|error| attempts.final_error(error)),
        }
    }

    /// The metadata hash of one node, by address.
    pub async fn metadata_hash(&self, address: &Endpoint) -> Result<pb::MetadataHashResponse, Error> {
        self.call_at("metadata hash", address, pb::MetadataHashRequest {}, Node::metadata_hash).await
    }

    /// The state of one replica, as its broker sees it. Errors: the broker does not answer, or has no such replica.
    pub async fn describe_replica(
        &self,
        address: &Endpoint,
        topic_id: &[u8],
        partition: u32,
    ) -> Result<data::DescribeReplicaResponse, Error> {
        let request = data::DescribeReplicaRequest { topic_id: topic_id.to_vec().into(), partition };
        let mut answer = self.call_at("describe replica", address, request, Node::describe_replica).await?;
        match answer.error.take() {
            Some(error) => Err(refused("describe replica", show_address(address), error.into())),
            None => Ok(answer),
        }
    }

    /// Deletes the records of a partition below `before` (`None` = the high watermark). Returns the new log start. Errors: unknown topic
    /// or partition, `OffsetOutOfRange` above the high watermark.
    pub async fn delete_records(&self, topic: &str, partition: u32, before: Option<u64>) -> Result<u64, Error> {
        let admin = self.unless_ambiguous(topic).await?;
        let info = admin.cluster.current_topic(topic, admin.timeout_ms).await?;
        let request = data::DeleteRecordsRequest {
            topic_id: protocol::rpc::convert::uuid_bytes(info.id),
            partition,
            before_offset: protocol::rpc::convert::known_or_minus_one(before),
            timeout_ms: u32::try_from(admin.timeout_ms).unwrap_or(u32::MAX),
        };
        let answer = admin.at_leader("delete records", topic, partition, |node, within| {
            let request = request.clone();
            async move {
                let mut answer = node.delete_records(request, within).await?;
                answer.error.take().map_or(Ok(answer), |error| Err(error.into()))
            }
        });
        Ok(answer.await?.log_start)
    }

    /// Refreshes and returns the routing data, which includes the brokers and their addresses.
    pub async fn routing(&self) -> Result<Arc<Routing>, Error> {
        self.cluster.refresh().await?;
        Ok(self.cluster.routing())
    }

    /// Waits until the brokers' routing shows a leader for every partition of a topic. Errors: [`Error::Timeout`] naming the partitions
    /// without one.
    pub async fn await_leaders(&self, topic: &str, within: Duration) -> Result<(), Error> {
        let clock = self.cluster.clock();
        let start = clock.now();
        loop {
            let left = within.as_millis() as u64;
            let info = self.cluster.topic(topic, left).await?;
            self.cluster.refresh().await?;
            let info = self.cluster.routing().topic(topic).cloned().unwrap_or(info);
            let leaderless: Vec<String> = (0_u32..)
                .zip(&info.partitions)
                .filter(|(_, p)| p.leader.is_none())
                .map(|(number, _)| number.to_string())
                .collect();
            if leaderless.is_empty() {
                return Ok(());
            }
            let waited_ms = clock.now() - start;
            if waited_ms >= left {
                let last = format!("partitions {} of {topic} have no leader", leaderless.join(", "));
                return Err(Error::Timeout {
                    request: "wait for leaders",
                    waited_ms,
                    effect: Effect::NotWritten,
                    last,
                });
            }
            tokio::time::sleep(Duration::from_millis(limits::POLL_PAUSE_MS)).await;
        }
    }
}

fn entries(configs: &[(String, String)]) -> Vec<pb::ConfigEntry> {
    configs.iter().map(|(key, value)| pb::ConfigEntry { key: key.clone(), value: value.clone() }).collect()
}

/// Parses `HOST:PORT`. An IPv6 address must be in brackets.
pub fn address(text: &str) -> Option<Endpoint> {
    parse_address(text)
}
