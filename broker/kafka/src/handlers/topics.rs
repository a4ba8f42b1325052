//! Creates, extends and deletes topics. Each named topic has a result of its own, in the order of the request.
//!
//! An answer waits until every broker has applied the change, so that a client may go on with any of them.

pub(crate) mod mutations;

use ::access::ResourceType;
use ::access::quotas::QuotaKind;
use ::kafka::error::KafkaError;
use ::kafka::messages::{
    CreatableTopic, CreatableTopicConfigs, CreatableTopicResult, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreatePartitionsTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicId;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1 as admin;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

use super::configs;
use crate::error::code;
use crate::service::{Asked, Service};
use broker_requests::Caller;
use broker_requests::admin::each;
use broker_requests::caller::Method;

/// The first `metadata.version` at which every controller places partitions as a request says.
const ASSIGNED_SINCE: u16 = Feature::ManualAssignment.since();

const CREATE: Method = Method::of("CreateTopics");
const DESCRIBE_CONFIGS: Method = Method::of("DescribeConfigs");

/// Code and text of one item in a response.
pub(crate) fn outcome<T>(result: &Result<T, ApiError>) -> (i16, Option<String>) {
    let Err(error) = result else { return (KafkaError::None.code(), None) };
    let code = match error.field.as_str() {
        "assignments" => KafkaError::InvalidReplicaAssignment,
        field if field == QuotaKind::Mutations.name() => KafkaError::ThrottlingQuotaExceeded,
        _ => code(error),
    };
    (code.code(), Some(error.message.clone()))
}

/// The items that occur more than once.
pub(crate) fn repeated<T: Ord + Clone>(items: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    items.filter(|item| !seen.insert(item.clone())).collect()
}

/// Keeps the first item for each key, with a flag that says whether the key was repeated.
pub(crate) fn distinct<T, K: Ord + Clone>(items: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, bool)> {
    let (twice, mut kept) = (repeated(items.iter().map(&key)), BTreeSet::new());
    let mut distinct = Vec::with_capacity(items.len());
    for item in items {
        let key = key(&item);
        let is_repeated = twice.contains(&key);
        if kept.insert(key) {
            distinct.push((item, is_repeated));
        }
    }
    distinct
}

/// A topic by its name.
pub(crate) fn find<'i>(image: &'i MetadataImage, name: &str) -> Result<&'i Topic, ApiError> {
    image.topics.by_name(name).ok_or_else(|| match names::check_form(name) {
        Ok(()) => ApiError::bad(ErrorCode::UnknownTopic, "topic", name, "a topic that exists"),
        Err(illegal) => illegal,
    })
}

/// Finds a topic for a client. Unauthorized callers do not learn whether it exists.
pub(crate) fn find_for<'i>(caller: &Caller, image: &'i MetadataImage, name: &str) -> Result<&'i Topic, ApiError> {
    caller.check(image, ResourceType::Topic, name)?;
    find(image, name)
}

/// The ids of brokers that a client has chosen.
pub(crate) fn broker_ids(field: &str, ids: &[i32]) -> Result<Vec<u32>, ApiError> {
    let read = |id: &i32| {
        let id = u32::try_from(*id).ok().filter(|id| *id > 0);
        id.ok_or_else(|| ApiError::bad(ErrorCode::InvalidRequest, field, format!("{ids:?}"), "ids from 1 on"))
    };
    ids.iter().map(read).collect()
}

fn patience(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

fn named_twice() -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, "the request names this topic more than once")
}

/// Replicas for new partitions, as a client has chosen them.
fn assignments<'r>(
    image: &MetadataImage,
    lists: impl Iterator<Item = &'r Vec<i32>>,
) -> Result<Vec<admin::Assignment>, ApiError> {
    let list = |ids: &'r Vec<i32>| broker_ids("assignments", ids).map(|replicas| admin::Assignment { replicas });
    let lists: Vec<_> = lists.map(list).collect::<Result<_, ApiError>>()?;
    if !lists.is_empty() && image.cluster.metadata_version < ASSIGNED_SINCE {
        let text = format!(
            "choosing replicas needs metadata.version {ASSIGNED_SINCE}: run `seawall cluster upgrade` once every node is upgraded"
        );
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, text));
    }
    Ok(lists)
}

/// A topic that was created, or could be.
#[derive(Debug)]
pub(crate) struct Created {
    id: Uuid,
    pub(crate) batch_no: u64,
    partitions: usize,
    replicas: usize,
    /// None: the client may not describe them.
    configs: Option<Vec<CreatableTopicConfigs>>,
}

/// The command that creates a topic as a client asks.
fn command(image: &MetadataImage, topic: &CreatableTopic) -> Result<admin::CreateTopicRequest, ApiError> {
    names::check(&topic.name)?;
    if image.topics.by_name(&topic.name).is_some() {
        return Err(ApiError::bad(ErrorCode::TopicExists, "name", &topic.name, "a name that no topic has"));
    }
    let (partitions, replicas) = counts(image, topic)?;
    let mut chosen: Vec<_> = topic.assignments.iter().collect();
    chosen.sort_by_key(|assignment| assignment.partition_index);
    if let Some((_, gap)) = (0..).zip(&chosen).find(|(number, chosen)| chosen.partition_index != *number) {
        let limit = "every partition from 0 on, once";
        return Err(ApiError::bad(ErrorCode::InvalidReplication, "assignments", gap.partition_index, limit));
    }
    let settings = configs::of_new_topic(image, &topic.name, &topic.configs)?;
    Ok(admin::CreateTopicRequest {
        name: topic.name.clone(),
        partitions,
        replicas,
        configs: settings.into_iter().map(|(key, value)| admin::ConfigEntry { key, value }).collect(),
        validate_only: false,
        assignments: assignments(image, chosen.into_iter().map(|assignment| &assignment.broker_ids))?,
    })
}

/// The numbers of partitions and replicas, where 0 leaves them to the controller. -1 stands for the cluster's default.
fn counts(image: &MetadataImage, topic: &CreatableTopic) -> Result<(u32, u32), ApiError> {
    let (partitions, replicas) = (topic.num_partitions, i32::from(topic.replication_factor));
    if !topic.assignments.is_empty() {
        if (partitions, replicas) == (-1, -1) {
            return Ok((0, 0));
        }
        let text = "with chosen replicas, the numbers of partitions and replicas must be -1";
        return Err(ApiError::new(ErrorCode::InvalidRequest, text));
    }
    let read = |code, field, number: i32| {
        let positive = u32::try_from(number).ok().filter(|number| *number > 0);
        positive.ok_or_else(|| ApiError::bad(code, field, number, "1 or more, or -1 for the default"))
    };
    let partitions = match partitions {
        -1 => image.config_number(ConfigResource::Cluster, "num.partitions").unwrap_or(1),
        number => read(ErrorCode::InvalidPartitions, "partitions", number)?,
    };
    let replicas = if replicas == -1 { 0 } else { read(ErrorCode::InvalidReplication, "replicas", replicas)? };
    Ok((partitions, replicas))
}

/// Creates a topic. It may take a moment until all brokers know it.
pub(crate) async fn create(
    service: &Service,
    asked: &Asked,
    topic: &CreatableTopic,
    validate_only: bool,
) -> Result<Created, ApiError> {
    // Metadata requests can auto-create topics too, and need the permission of CreateTopics to do so.
    let (caller, image) = (asked.caller.calling(CREATE), service.context.image(&asked.caller)?);
    caller.check(&image, ResourceType::Topic, &topic.name)?;
    let request = admin::CreateTopicRequest { validate_only, ..command(&image, topic)? };
    let settings = request.configs.iter().map(|entry| (entry.key.clone(), entry.value.clone())).collect();
    let created = mutations::execute(service, asked, &caller, request).await?;
    let may_describe = caller.calling(DESCRIBE_CONFIGS).may_see(&image, ResourceType::Topic, &topic.name);
    Ok(Created {
        id: topic_id(&created.topic_id)?.0,
        batch_no: created.batch_no,
        partitions: created.partitions.len(),
        replicas: created.partitions.first().map_or(0, |partition| partition.replicas.len()),
        configs: may_describe.then(|| configs::describe_new_topic(&image, &topic.name, settings)),
    })
}

fn created(name: String, result: Result<Created, ApiError>) -> CreatableTopicResult {
    let (error_code, error_message) = outcome(&result);
    let failed = CreatableTopicResult { name, error_code, error_message, configs: Some(vec![]), ..Default::default() };
    let Ok(created) = result else { return failed };
    CreatableTopicResult {
        topic_id: created.id,
        num_partitions: i32::try_from(created.partitions).unwrap_or(i32::MAX),
        replication_factor: i16::try_from(created.replicas).unwrap_or(i16::MAX),
        topic_config_error_code: created.configs.as_ref().map_or(KafkaError::TopicAuthorizationFailed.code(), |_| 0),
        configs: Some(created.configs.unwrap_or_default()),
        ..failed
    }
}

pub(crate) async fn create_topics(
    service: &Service,
    asked: &Asked,
    request: CreateTopicsRequest,
) -> CreateTopicsResponse {
    let CreateTopicsRequest { topics, timeout_ms, validate_only } = request;
    let topics = distinct(topics, |topic| topic.name.clone());
    let results = each(topics, |(topic, is_repeated)| async move {
        let result = match is_repeated {
            true => Err(named_twice()),
            false => create(service, asked, &topic, validate_only).await,
        };
        (topic.name, result)
    });
    let results = results.await;
    let last = results.iter().filter_map(|(_, result)| Some(result.as_ref().ok()?.batch_no)).max();
    if let Some(batch_no) = last.filter(|_| !validate_only) {
        service.admin.applied_everywhere(batch_no, patience(timeout_ms)).await;
    }
    let topics: Vec<_> = results.into_iter().map(|(name, result)| created(name, result)).collect();
    let throttle_time_ms = mutations::retry_after_ms(service, asked, topics.iter().map(|topic| topic.error_code));
    CreateTopicsResponse { throttle_time_ms, topics }
}

/// Deletes a topic given by name or by id. Returns the name and the id, where known, and the number of the metadata
/// batch that deleted it.
async fn delete(
    service: &Service,
    asked: &Asked,
    wanted: DeleteTopicState,
) -> (Option<String>, Uuid, Result<u64, ApiError>) {
    let found = service.context.image(&asked.caller).and_then(|image| match (&wanted.name, wanted.topic_id) {
        (Some(name), id) if id.is_nil() => {
            find_for(&asked.caller, &image, name).map(|topic| (topic.name.clone(), topic.id))
        }
        (None, id) if !id.is_nil() => {
            let topic = image.topics.get(TopicId(id)).filter(|topic| topic.is_live());
            let unknown = || ApiError::bad(ErrorCode::UnknownTopic, "topic_id", id, "the id of a topic that exists");
            topic.map(|topic| (topic.name.clone(), topic.id)).ok_or_else(unknown)
        }
        _ => Err(ApiError::new(ErrorCode::InvalidRequest, "a topic has to be named by either its name or its id")),
    });
    let (name, id) = match found {
        Ok(found) => found,
        Err(error) => return (wanted.name, wanted.topic_id, Err(error)),
    };
    // By now the name may belong to a newer topic.
    let meant = if wanted.name.is_none() { topic_id_bytes(id) } else { bytes::Bytes::new() };
    let request = admin::DeleteTopicRequest { name: name.clone(), topic_id: meant };
    let deleted = mutations::execute(service, asked, &asked.caller, request).await;
    let id = deleted.as_ref().ok().and_then(|deleted| topic_id(&deleted.topic_id).ok()).unwrap_or(id);
    // An unauthorized caller who sent an id must not learn the topic's name.
    let is_refused = deleted.as_ref().is_err_and(|error| error.code == ErrorCode::NotAuthorized);
    (if is_refused { wanted.name } else { Some(name) }, id.0, deleted.map(|deleted| deleted.batch_no))
}

pub(crate) async fn delete_topics(
    service: &Service,
    asked: &Asked,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let named = |name| DeleteTopicState { name: Some(name), ..Default::default() };
    let topics = request.topics.into_iter().chain(request.topic_names.into_iter().map(named)).collect();
    let topics = distinct(topics, |topic: &DeleteTopicState| (topic.name.clone(), topic.topic_id));
    let results = each(topics, |(topic, is_repeated)| async move {
        let by_id = topic.name.is_none();
        let (name, topic_id, result) = match is_repeated {
            true => (topic.name, topic.topic_id, Err(named_twice())),
            false => delete(service, asked, topic).await,
        };
        let (mut error_code, error_message) = outcome(&result);
        if by_id && error_code == KafkaError::UnknownTopicOrPartition.code() {
            error_code = KafkaError::UnknownTopicId.code();
        }
        (DeletableTopicResult { name, topic_id, error_code, error_message }, result.ok())
    });
    let (responses, batches): (Vec<_>, Vec<_>) = results.await.into_iter().unzip();
    if let Some(batch_no) = batches.into_iter().flatten().max() {
        service.admin.applied_everywhere(batch_no, patience(request.timeout_ms)).await;
    }
    let throttle_time_ms = mutations::retry_after_ms(service, asked, responses.iter().map(|topic| topic.error_code));
    DeleteTopicsResponse { throttle_time_ms, responses }
}

async fn grow(
    service: &Service,
    asked: &Asked,
    wanted: &CreatePartitionsTopic,
    validate_only: bool,
) -> Result<u64, ApiError> {
    let image = service.context.image(&asked.caller)?;
    let topic = find_for(&asked.caller, &image, &wanted.name)?.name.clone();
    let total = u32::try_from(wanted.count).unwrap_or(0);
    let lists = wanted.assignments.iter().flatten().map(|assignment| &assignment.broker_ids);
    let assignments = assignments(&image, lists)?;
    let request = admin::CreatePartitionsRequest { topic, total, validate_only, assignments };
    Ok(mutations::execute(service, asked, &asked.caller, request).await?.batch_no)
}

pub(crate) async fn create_partitions(
    service: &Service,
    asked: &Asked,
    request: CreatePartitionsRequest,
) -> CreatePartitionsResponse {
    let CreatePartitionsRequest { topics, timeout_ms, validate_only } = request;
    let topics = distinct(topics, |topic| topic.name.clone());
    let results = each(topics, |(topic, is_repeated)| async move {
        let result = match is_repeated {
            true => Err(named_twice()),
            false => grow(service, asked, &topic, validate_only).await,
        };
        let (error_code, error_message) = outcome(&result);
        (CreatePartitionsTopicResult { name: topic.name, error_code, error_message }, result.ok())
    });
    let (results, batches): (Vec<_>, Vec<_>) = results.await.into_iter().unzip();
    if let Some(batch_no) = batches.into_iter().flatten().max().filter(|_| !validate_only) {
        service.admin.applied_everywhere(batch_no, patience(timeout_ms)).await;
    }
    let throttle_time_ms = mutations::retry_after_ms(service, asked, results.iter().map(|topic| topic.error_code));
    CreatePartitionsResponse { throttle_time_ms, results }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::kafka::messages::{CreatableReplicaAssignment, CreatableTopicConfig};
    use broker_engine::testing::{at, image};

    fn topic(partitions: i32, replicas: i16, assigned: &[(i32, &[i32])]) -> CreatableTopic {
        let assignment = |(partition_index, ids): &(i32, &[i32])| CreatableReplicaAssignment {
            partition_index: *partition_index,
            broker_ids: ids.to_vec(),
        };
        CreatableTopic {
            name: "t".to_owned(),
            num_partitions: partitions,
            replication_factor: replicas,
            assignments: assigned.iter().map(assignment).collect(),
            configs: Vec::new(),
        }
    }

    fn refused(topic: &CreatableTopic) -> i16 {
        outcome(&command(&image(), topic)).0
    }

    #[test]
    fn a_topic_gets_the_numbers_that_the_client_names_or_the_defaults() {
        let numbers =
            |topic: CreatableTopic| command(&image(), &topic).map(|request| (request.partitions, request.replicas));
        assert_eq!(numbers(topic(6, 3, &[])), Ok((6, 3)));
        assert_eq!(numbers(topic(-1, -1, &[])), Ok((1, 0)));
        assert_eq!(refused(&topic(0, 3, &[])), KafkaError::InvalidPartitions.code());
        assert_eq!(refused(&topic(1, 0, &[])), KafkaError::InvalidReplicationFactor.code());
        assert_eq!(refused(&topic(1, -2, &[])), KafkaError::InvalidReplicationFactor.code());
    }

    #[test]
    fn chosen_replicas_are_passed_on_by_partition() {
        let request = command(&image(), &topic(-1, -1, &[(1, &[2]), (0, &[1])])).expect("legal");
        let replicas: Vec<_> = request.assignments.into_iter().map(|assignment| assignment.replicas).collect();
        assert_eq!((request.partitions, request.replicas, replicas), (0, 0, vec![vec![1], vec![2]]));
        assert_eq!(refused(&topic(2, -1, &[(0, &[1]), (1, &[1])])), KafkaError::InvalidRequest.code());
        let illegal: [&[(i32, &[i32])]; 4] =
            [&[(1, &[1])], &[(0, &[1]), (0, &[1])], &[(0, &[1]), (2, &[1])], &[(0, &[-1])]];
        for chosen in illegal {
            assert_eq!(refused(&topic(-1, -1, chosen)), KafkaError::InvalidReplicaAssignment.code(), "{chosen:?}");
        }
    }

    #[test]
    fn names_are_judged_before_anything_else() {
        let bad_config = CreatableTopicConfig { name: "nonsense".to_owned(), value: Some("1".to_owned()) };
        let named = |name: &str| {
            refused(&CreatableTopic { name: name.to_owned(), configs: vec![bad_config.clone()], ..topic(1, 1, &[]) })
        };
        let image = image();
        let existing = &image.topics.get(at(10, 0).topic).expect("it exists").name;
        assert_eq!(named(existing), KafkaError::TopicAlreadyExists.code());
        assert_eq!(named("a b"), KafkaError::InvalidTopic.code());
        assert_eq!(named("__share_group_state"), KafkaError::InvalidTopic.code());
        assert_eq!(named("new"), KafkaError::InvalidConfig.code());
    }

    #[test]
    fn an_item_that_is_named_twice_has_one_result() {
        let found = distinct(vec!["a", "b", "a", "c", "a"], |name| *name);
        assert_eq!(found, [("a", true), ("b", false), ("c", false)]);
    }
}
