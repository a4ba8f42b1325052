//! Views of topics, and of the results of changing them.

use super::config::Config;
use super::partition::Partition;
use super::{as_object, each, uuid};
use client_core::admin::wire;
use client_core::{Admin, Error};
use protocol::error::ApiError;
use serde::Serialize;

/// `topic list` and `topic describe`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct TopicList {
    pub topics: Vec<Topic>,
    /// The requested names that could not be described, and why.
    #[serde(skip)]
    pub errors: Vec<(String, ApiError)>,
}

impl TopicList {
    pub fn new(answer: &wire::DescribeTopicsResponse) -> Self {
        let mut list = Self::default();
        for topic in &answer.topics {
            match &topic.error {
                Some(error) => list.errors.push((topic.name.clone(), error.clone().into())),
                None => list.topics.push(topic.into()),
            }
        }
        list
    }

    /// All topics, without their partitions.
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(Self::new(&admin.describe_topics(&[], false).await?))
    }

    /// The named topics with their partitions and, if `with_configs`, their effective configs.
    pub async fn gather_details(admin: &Admin, names: &[String], with_configs: bool) -> Result<Self, Error> {
        let mut list = Self::new(&admin.describe_topics(names, true).await?);
        if with_configs {
            for topic in &mut list.topics {
                let configs = admin.describe_configs(wire::ResourceKind::ResourceTopic, &topic.name).await?;
                topic.effective_configs = Some(each(&configs.entries));
            }
        }
        Ok(list)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Topic {
    pub name: String,
    pub topic_id: String,
    pub partition_count: u32,
    pub replication_factor: u32,
    pub min_insync_replicas: u32,
    pub min_insync_dcs: u32,
    /// Whether the replication factor rises if the survival goal needs that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_goal: bool,
    /// The survival goal: `broker`, `rack` or `dc`. This and the next two come only with the partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub goal: Option<String>,
    /// The widest loss that every partition survives.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub survives: Option<String>,
    /// What the ISR of every partition has to span two of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<String>,
    /// The cluster link that it belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// Whether the link's other cluster owns it, so that it can only be read here.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_mirror: bool,
    /// The configs that are set on the topic itself.
    #[serde(serialize_with = "as_object")]
    pub configs: Vec<(String, String)>,
    /// Empty unless they were requested.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<Partition>,
    /// All configs that apply to the topic, if they were requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub effective_configs: Option<Vec<Config>>,
}

impl From<&wire::TopicDescription> for Topic {
    fn from(topic: &wire::TopicDescription) -> Self {
        let given = |name: &String| Some(name.clone()).filter(|name| !name.is_empty());
        Self {
            name: topic.name.clone(),
            topic_id: uuid(&topic.topic_id),
            partition_count: topic.partition_count,
            replication_factor: topic.replication_factor,
            min_insync_replicas: topic.min_insync_replicas,
            min_insync_dcs: topic.min_insync_dcs,
            follows_goal: topic.follows_goal,
            goal: given(&topic.goal),
            survives: given(&topic.survives),
            spread: given(&topic.spread),
            link: given(&topic.link),
            is_mirror: topic.is_mirror,
            configs: topic.configs.iter().map(|config| (config.key.clone(), config.value.clone())).collect(),
            partitions: each(&topic.partitions),
            effective_configs: None,
        }
    }
}

/// `topic list --deleted`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DeletedTopicList {
    pub topics: Vec<DeletedTopic>,
}

impl DeletedTopicList {
    pub async fn gather(admin: &Admin) -> Result<Self, Error> {
        Ok(Self { topics: each(&admin.deleted_topics().await?) })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DeletedTopic {
    pub name: String,
    pub topic_id: String,
    pub partition_count: u32,
    /// In ms since 1970. It is 0 if the active controller runs a build that does not record it.
    pub deleted_ms: u64,
    pub restorable: bool,
    pub restorable_until_ms: Option<u64>,
}

impl From<&wire::TopicDescription> for DeletedTopic {
    fn from(topic: &wire::TopicDescription) -> Self {
        let restorable = topic.restorable_until_ms > 0;
        Self {
            name: topic.name.clone(),
            topic_id: uuid(&topic.topic_id),
            partition_count: topic.partition_count,
            deleted_ms: topic.deleted_ms,
            restorable,
            restorable_until_ms: restorable.then_some(topic.restorable_until_ms),
        }
    }
}

/// `topic create`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicCreation {
    pub name: String,
    pub topic_id: String,
    /// `created`, or `could be created` after a dry run.
    pub state: &'static str,
    pub batch_no: u64,
    pub partitions: Vec<Partition>,
}

impl TopicCreation {
    pub fn new(name: &str, dry_run: bool, answer: &wire::CreateTopicResponse) -> Self {
        Self {
            name: name.to_owned(),
            topic_id: uuid(&answer.topic_id),
            state: if dry_run { "could be created" } else { "created" },
            batch_no: answer.batch_no,
            partitions: each(&answer.partitions),
        }
    }
}

/// `topic alter`, for partitions and configs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicChange {
    pub name: String,
    /// `altered`, or `could be altered` after a dry run.
    pub state: &'static str,
    pub batch_no: u64,
}

impl TopicChange {
    pub fn new(name: &str, dry_run: bool, batch_no: u64) -> Self {
        Self { name: name.to_owned(), state: if dry_run { "could be altered" } else { "altered" }, batch_no }
    }
}

/// `topic alter --replicas`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplicationChange {
    #[serde(flatten)]
    pub topic: TopicChange,
    pub replicas_before: u32,
    pub replicas: u32,
    /// The number of partitions that change.
    pub partitions: u32,
    /// The first of these partitions; the controller does not list all of a large topic.
    pub moves: Vec<ReplicaChange>,
}

impl ReplicationChange {
    pub fn new(name: &str, replicas: u32, dry_run: bool, answer: &wire::AlterReplicationResponse) -> Self {
        Self {
            topic: TopicChange::new(name, dry_run, answer.batch_no),
            replicas_before: answer.before,
            replicas,
            partitions: answer.total,
            moves: each(&answer.moves),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReplicaChange {
    pub partition: u32,
    pub replicas: Vec<u32>,
    pub adding: Vec<u32>,
    pub removing: Vec<u32>,
}

impl From<&wire::MoveResult> for ReplicaChange {
    fn from(result: &wire::MoveResult) -> Self {
        Self {
            partition: result.partition,
            replicas: result.replicas.clone(),
            adding: result.adding.clone(),
            removing: result.removing.clone(),
        }
    }
}

/// `topic delete`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicDeletion {
    pub deleted: Vec<TopicIdentity>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicIdentity {
    pub name: String,
    pub topic_id: String,
}

impl TopicIdentity {
    pub fn new(name: &str, topic_id: &[u8]) -> Self {
        Self { name: name.to_owned(), topic_id: uuid(topic_id) }
    }
}

/// `topic restore`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TopicRestoration {
    pub name: String,
    pub topic_id: String,
    pub batch_no: u64,
    /// Partitions in which no replica is known to have all records. They need an unclean election.
    pub unproved: Vec<u32>,
}

impl From<&wire::RestoreTopicResponse> for TopicRestoration {
    fn from(answer: &wire::RestoreTopicResponse) -> Self {
        Self {
            name: answer.name.clone(),
            topic_id: uuid(&answer.topic_id),
            batch_no: answer.batch_no,
            unproved: answer.unproved.clone(),
        }
    }
}

/// `topic trim`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TrimmedPartition {
    pub topic: String,
    pub partition: u32,
    pub log_start: u64,
}
