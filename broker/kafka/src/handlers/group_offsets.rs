//! Offsets of consumer groups. Requests name topics, or their ids from some version on; coordinators get both.

use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::TopicId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;
use std::collections::BTreeMap;
use uuid::Uuid;

use super::groups::{answer, ask};
use crate::service::{Asked, Service};
use broker_coordinators::is_retriable;
use broker_requests::Caller;
use broker_requests::admin::each;
use broker_requests::groups::{group_access, missing_offsets};

/// The first version of OffsetCommit and OffsetFetch that has ids of topics and no names.
const TOPIC_IDS_SINCE: i16 = 10;
/// The first version of OffsetFetch that asks for several groups.
const SEVERAL_GROUPS_SINCE: i16 = 8;
/// Stands for "no offset".
const NO_OFFSET: i64 = -1;
/// What librdkafka takes to mean "start at the committed offset": its `RD_KAFKA_OFFSET_STORED`.
const STORED_OFFSET: i64 = -1000;

/// Resolves a topic by name or id, depending on the version. Unauthorized callers do not learn whether it exists.
fn find<'a>(
    image: &'a MetadataImage,
    caller: &Caller,
    version: i16,
    name: &str,
    id: Uuid,
) -> Result<&'a Topic, KafkaError> {
    let is_named = version < TOPIC_IDS_SINCE;
    if !group_access::permits(caller, image, if is_named { name } else { "" }, id) {
        return Err(KafkaError::TopicAuthorizationFailed);
    }
    if is_named {
        return image.topics.by_name(name).ok_or(KafkaError::UnknownTopicOrPartition);
    }
    image.topics.get(TopicId(id)).filter(|topic| topic.is_live()).ok_or(KafkaError::UnknownTopicId)
}

fn has_partition(topic: &Topic, number: i32) -> bool {
    u32::try_from(number).is_ok_and(|number| topic.partition(number).is_some())
}

pub(crate) async fn commit(service: &Service, asked: &Asked, mut request: OffsetCommitRequest) -> OffsetCommitResponse {
    let image = service.context.images.load();
    let may_use = group_access::check_group(&asked.caller, &image, &request.group_id);
    let mut response = refuse_unknown(&image, asked, &mut request);
    if let Err(error) = may_use {
        let partitions = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
        partitions.for_each(|partition| partition.error_code = error.code());
        return response;
    }
    if request.topics.is_empty() {
        return response;
    }
    let group = request.group_id.clone();
    let answer = answer!(ask(service, asked, &group, ::groups::Request::Commit(request)), Commit);
    let is_outdated =
        |result: &OffsetCommitResponsePartition| result.error_code == ::groups::OUTDATED_CONNECTION.code();
    if answer.iter().flat_map(|answer| &answer.topics).flat_map(|topic| &topic.partitions).any(is_outdated)
        && let Some(reconnect) = &asked.caller.reconnect
    {
        reconnect.cancel();
    }
    take_outcome(&image, &mut response, answer);
    response
}

/// Takes partitions that do not exist out of a request, and completes names and ids of the others. Returns the response
/// so far, with an entry for every partition.
fn refuse_unknown(image: &MetadataImage, asked: &Asked, request: &mut OffsetCommitRequest) -> OffsetCommitResponse {
    let mut topics = Vec::with_capacity(request.topics.len());
    request.topics.retain_mut(|wanted| {
        let found = find(image, &asked.caller, asked.version, &wanted.name, wanted.topic_id);
        let code = |number| match found {
            Ok(topic) if has_partition(topic, number) => KafkaError::None,
            Ok(_) => KafkaError::UnknownTopicOrPartition,
            Err(error) => error,
        };
        let partition = |wanted: &OffsetCommitRequestPartition| OffsetCommitResponsePartition {
            partition_index: wanted.partition_index,
            error_code: code(wanted.partition_index).code(),
        };
        let partitions = wanted.partitions.iter().map(partition).collect();
        if let Ok(topic) = found {
            wanted.partitions.retain(|wanted| has_partition(topic, wanted.partition_index));
            (wanted.name, wanted.topic_id) = (topic.name.clone(), topic.id.0);
        }
        topics.push(OffsetCommitResponseTopic { name: wanted.name.clone(), topic_id: wanted.topic_id, partitions });
        found.is_ok() && !wanted.partitions.is_empty()
    });
    OffsetCommitResponse { topics, ..Default::default() }
}

/// Fills in what became of the partitions that the coordinator was asked to commit.
fn take_outcome(
    image: &MetadataImage,
    response: &mut OffsetCommitResponse,
    answer: Result<OffsetCommitResponse, KafkaError>,
) {
    let mut codes = BTreeMap::new();
    for topic in answer.iter().flat_map(|answer| &answer.topics) {
        let id = id_of(image, &topic.name, topic.topic_id);
        codes.extend(topic.partitions.iter().map(|partition| ((id, partition.partition_index), partition.error_code)));
    }
    let other = answer.err().unwrap_or(KafkaError::UnknownServerError).code();
    for topic in &mut response.topics {
        for partition in topic.partitions.iter_mut().filter(|partition| partition.error_code == 0) {
            let code = codes.get(&(topic.topic_id, partition.partition_index));
            partition.error_code = code.copied().unwrap_or(other);
        }
    }
}

/// The id of a topic that may be given by name only. Nil: there is no such topic any more.
fn id_of(image: &MetadataImage, name: &str, id: Uuid) -> Uuid {
    if id.is_nil() { image.topics.by_name(name).map_or(id, |topic| topic.id.0) } else { id }
}

pub(crate) async fn fetch_committed(
    service: &Service,
    asked: &Asked,
    request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    let OffsetFetchRequest { group_id, topics, groups, require_stable } = request;
    let lists_all =
        groups.iter().any(|group| group.topics.is_none()) || (asked.version < SEVERAL_GROUPS_SINCE && topics.is_none());
    let is_current =
        missing_offsets::catch_up(lists_all, &service.context.images.load(), service.admin.newest_image_if_leased())
            .await;
    if asked.version >= SEVERAL_GROUPS_SINCE {
        // Tools ask for all groups of a coordinator at once, and each answer may wait for an append.
        let groups = each(groups, |group| fetch_group(service, asked, group, require_stable, is_current)).await;
        return prevent_reset(&asked.caller, OffsetFetchResponse { groups, ..Default::default() });
    }
    let topics = among_groups(topics);
    let group = OffsetFetchRequestGroup { group_id, topics: topics.clone(), ..Default::default() };
    let mut answer = fetch_group(service, asked, group, require_stable, is_current).await;
    if let Some(error) = KafkaError::from_code(answer.error_code).filter(|error| *error != KafkaError::None) {
        // Some clients look for the error only in the partitions.
        answer.topics =
            without_any_offsets(topics, in_partitions(error, knows_unstable(&asked.caller, require_stable)));
    }
    let topics = answer.topics.into_iter().map(alone).collect();
    prevent_reset(&asked.caller, OffsetFetchResponse { topics, error_code: answer.error_code, ..Default::default() })
}

/// The response that makes a client look up the coordinator of its group again, in the formats of all versions.
pub(crate) fn refuse_fetch(caller: &Caller, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let (error, OffsetFetchRequest { topics, groups, require_stable, .. }) = (KafkaError::NotCoordinator, request);
    let knows_unstable = knows_unstable(caller, require_stable);
    let groups = groups.into_iter().map(|group| unanswered(group.group_id, group.topics, error, knows_unstable));
    let topics = without_any_offsets(among_groups(topics), in_partitions(error, knows_unstable)).into_iter().map(alone);
    let (groups, topics) = (groups.collect(), topics.collect());
    prevent_reset(caller, OffsetFetchResponse { groups, topics, error_code: error.code(), ..Default::default() })
}

/// If its assignment has changed during the request, librdkafka starts a partition with an unstable offset at whatever
/// offset the response gives. "No offset" would make it apply `auto.offset.reset`, and skip or repeat records.
fn prevent_reset(caller: &Caller, mut response: OffsetFetchResponse) -> OffsetFetchResponse {
    if !caller.is_librdkafka {
        return response;
    }
    let amend = |error_code: i16, offset: &mut i64| {
        if error_code == KafkaError::UnstableOffsetCommit.code() {
            *offset = STORED_OFFSET;
        }
    };
    for partition in response.topics.iter_mut().flat_map(|topic| &mut topic.partitions) {
        amend(partition.error_code, &mut partition.committed_offset);
    }
    let topics = response.groups.iter_mut().flat_map(|group| &mut group.topics);
    for partition in topics.flat_map(|topic| &mut topic.partitions) {
        amend(partition.error_code, &mut partition.committed_offset);
    }
    response
}

/// Converts topics to the format of the versions that have several groups.
fn among_groups(topics: Option<Vec<OffsetFetchRequestTopic>>) -> Option<Vec<OffsetFetchRequestTopics>> {
    let topic = |OffsetFetchRequestTopic { name, partition_indexes }| OffsetFetchRequestTopics {
        name,
        partition_indexes,
        ..Default::default()
    };
    topics.map(|topics| topics.into_iter().map(topic).collect())
}

/// Converts a topic to the format of the versions that have a single group.
fn alone(topic: OffsetFetchResponseTopics) -> OffsetFetchResponseTopic {
    let partition = |partition: OffsetFetchResponsePartitions| OffsetFetchResponsePartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        metadata: partition.metadata,
        error_code: partition.error_code,
    };
    OffsetFetchResponseTopic { name: topic.name, partitions: topic.partitions.into_iter().map(partition).collect() }
}

/// The response for a topic whose offsets cannot be returned.
fn without_offsets(topic: OffsetFetchRequestTopics, error: KafkaError) -> OffsetFetchResponseTopics {
    let partition = |partition_index| OffsetFetchResponsePartitions {
        partition_index,
        committed_offset: NO_OFFSET,
        metadata: Some(String::new()),
        error_code: error.code(),
        ..Default::default()
    };
    let partitions = topic.partition_indexes.into_iter().map(partition).collect();
    OffsetFetchResponseTopics { name: topic.name, topic_id: topic.topic_id, partitions }
}

fn without_any_offsets(
    topics: Option<Vec<OffsetFetchRequestTopics>>,
    error: KafkaError,
) -> Vec<OffsetFetchResponseTopics> {
    topics.into_iter().flatten().map(|topic| without_offsets(topic, error)).collect()
}

/// Whether a client asks again after `UNSTABLE_OFFSET_COMMIT`. librdkafka does under either isolation level.
fn knows_unstable(caller: &Caller, require_stable: bool) -> bool {
    require_stable || caller.is_librdkafka
}

/// The error code for the partitions of a group that has this error. librdkafka looks up the coordinator again after a
/// group-level error, but resends the request only if a partition has an unstable offset; otherwise it never consumes
/// these partitions (<https://github.com/confluentinc/librdkafka/issues/5586>). Clients that may not know that code
/// expect the group's error here too.
fn in_partitions(error: KafkaError, knows_unstable: bool) -> KafkaError {
    if knows_unstable && is_retriable(error) { KafkaError::UnstableOffsetCommit } else { error }
}

/// The answer about a group whose coordinator did not answer.
fn unanswered(
    group_id: String,
    topics: Option<Vec<OffsetFetchRequestTopics>>,
    error: KafkaError,
    knows_unstable: bool,
) -> OffsetFetchResponseGroup {
    let unstable = Some(in_partitions(error, knows_unstable)).filter(|code| *code != error);
    let topics = unstable.map(|code| without_any_offsets(topics, code)).unwrap_or_default();
    OffsetFetchResponseGroup { group_id, topics, error_code: error.code() }
}

async fn fetch_group(
    service: &Service,
    asked: &Asked,
    mut group: OffsetFetchRequestGroup,
    require_stable: bool,
    is_current: bool,
) -> OffsetFetchResponseGroup {
    let knows_unstable = knows_unstable(&asked.caller, require_stable);
    if !is_current
        && group.topics.is_none()
        && let Err(error) = missing_offsets::expect_whole_list(&service.groups, &asked.caller, &group.group_id).await
    {
        return unanswered(group.group_id, None, service.coordinator_error(error), knows_unstable);
    }
    let image = service.context.images.load();
    let refused =
        if asked.version < TOPIC_IDS_SINCE { Vec::new() } else { name_topics(&image, &asked.caller, &mut group) };
    let (group_id, wanted) = (group.group_id.clone(), group.topics.clone());
    let question = ::groups::Request::FetchOffsets(group, require_stable);
    let (groups, caller) = (&service.groups, &asked.caller);
    let asks = group_access::ask(groups, caller, asked.version, &group_id, question, !require_stable);
    match answer!(asks, FetchOffsets) {
        Ok(mut answer) => {
            // After a failover, the coordinator itself refuses a group whose offsets may be outdated.
            if let Some(error) = KafkaError::from_code(answer.error_code).filter(|error| is_retriable(*error)) {
                return unanswered(group_id, wanted, error, knows_unstable);
            }
            if let Err(error) = missing_offsets::confirm(&answer.topics, &image, service.admin.newest_image()).await {
                return unanswered(group_id, wanted, error, knows_unstable);
            }
            if asked.version >= TOPIC_IDS_SINCE {
                answer.topics.iter_mut().for_each(|topic| topic.topic_id = id_of(&image, &topic.name, topic.topic_id));
                // Without an id, a client could not tell which topic that was.
                answer.topics.retain(|topic| !topic.topic_id.is_nil());
            }
            answer.topics.extend(refused);
            answer
        }
        Err(error) => unanswered(group_id, wanted, service.coordinator_error(error), knows_unstable),
    }
}

/// Adds the names of topics that were given by id. Takes out those that do not exist, and returns the answer about
/// them.
fn name_topics(
    image: &MetadataImage,
    caller: &Caller,
    group: &mut OffsetFetchRequestGroup,
) -> Vec<OffsetFetchResponseTopics> {
    let mut refused = Vec::new();
    for mut wanted in group.topics.as_mut().map(std::mem::take).into_iter().flatten() {
        match find(image, caller, TOPIC_IDS_SINCE, "", wanted.topic_id) {
            Ok(topic) => {
                wanted.name.clone_from(&topic.name);
                group.topics.get_or_insert_default().push(wanted);
            }
            Err(error) => refused.push(without_offsets(wanted, error)),
        }
    }
    refused
}

pub(crate) async fn delete_committed(
    service: &Service,
    asked: &Asked,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let group = request.group_id.clone();
    let question = ::groups::Request::DeleteOffsets(request);
    let answer = answer!(ask(service, asked, &group, question), DeleteOffsets);
    answer.unwrap_or_else(|error| OffsetDeleteResponse { error_code: error.code(), ..Default::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::asked;
    use broker_engine::testing::image;

    const UNKNOWN: i16 = 3;

    /// Commits by name or id. The image has topic `t10`, whose id is 10, with three partitions.
    fn commit_of(topics: &[(&str, u128, &[i32])]) -> OffsetCommitRequest {
        let partition = |number: &i32| OffsetCommitRequestPartition { partition_index: *number, ..Default::default() };
        let topic = |(name, id, partitions): &(&str, u128, &[i32])| OffsetCommitRequestTopic {
            name: (*name).to_owned(),
            topic_id: Uuid::from_u128(*id),
            partitions: partitions.iter().map(partition).collect(),
        };
        OffsetCommitRequest { topics: topics.iter().map(topic).collect(), ..Default::default() }
    }

    fn codes(response: &OffsetCommitResponse) -> Vec<i16> {
        response.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code).collect()
    }

    #[test]
    fn partitions_that_do_not_exist_are_refused_and_the_others_committed() {
        let mut by_name = commit_of(&[("t10", 0, &[0, 3, -1]), ("gone", 0, &[0])]);
        let mut response = refuse_unknown(&image(), &asked(9), &mut by_name);
        assert_eq!(codes(&response), [0, UNKNOWN, UNKNOWN, UNKNOWN]);
        assert_eq!((by_name.topics.len(), by_name.topics[0].topic_id), (1, Uuid::from_u128(10)));
        assert_eq!(by_name.topics[0].partitions.len(), 1);
        take_outcome(&image(), &mut response, Err(KafkaError::NotCoordinator));
        assert_eq!(codes(&response), [KafkaError::NotCoordinator.code(), UNKNOWN, UNKNOWN, UNKNOWN]);
    }

    #[test]
    fn a_commit_by_id_is_answered_by_id() {
        let mut by_id = commit_of(&[("", 11, &[0]), ("", 10, &[2, 1])]);
        let mut response = refuse_unknown(&image(), &asked(10), &mut by_id);
        assert_eq!(codes(&response), [KafkaError::UnknownTopicId.code(), 0, 0]);
        assert_eq!(by_id.topics[0].name, "t10");
        let partition = |partition_index, error_code| OffsetCommitResponsePartition { partition_index, error_code };
        let partitions = vec![partition(1, 27), partition(2, 0)];
        let topic = OffsetCommitResponseTopic { name: "t10".into(), topic_id: Uuid::nil(), partitions };
        take_outcome(&image(), &mut response, Ok(OffsetCommitResponse { topics: vec![topic], ..Default::default() }));
        assert_eq!(codes(&response), [KafkaError::UnknownTopicId.code(), 0, 27]);
        assert_eq!(response.topics[1].topic_id, Uuid::from_u128(10));
    }

    #[test]
    fn a_client_that_waits_for_stable_offsets_asks_again_while_there_is_no_coordinator() {
        let topic = OffsetFetchRequestTopics { name: "t10".into(), partition_indexes: vec![0], ..Default::default() };
        let answered = |error, require_stable| {
            let answer = unanswered("g".into(), Some(vec![topic.clone()]), error, require_stable);
            let partition = answer.topics.first().map(|topic| topic.partitions[0].error_code);
            (answer.error_code, partition)
        };
        for error in [KafkaError::NotCoordinator, KafkaError::CoordinatorNotAvailable] {
            assert_eq!(answered(error, true), (error.code(), Some(KafkaError::UnstableOffsetCommit.code())));
            assert_eq!((answered(error, false), in_partitions(error, false)), ((error.code(), None), error));
        }
        let refused = KafkaError::UnknownMemberId;
        assert_eq!(in_partitions(refused, true), refused, "it must not ask again");
    }

    #[test]
    fn librdkafka_asks_again_and_keeps_its_position_under_either_isolation_level() {
        let refused = |is_librdkafka, require_stable| {
            let topics = Some(vec![OffsetFetchRequestTopic { name: "t10".into(), partition_indexes: vec![0] }]);
            let groups = vec![OffsetFetchRequestGroup { topics: among_groups(topics.clone()), ..Default::default() }];
            let request = OffsetFetchRequest { topics, groups, require_stable, ..Default::default() };
            let response = refuse_fetch(&Caller { is_librdkafka, ..Caller::client() }, request);
            let old = &response.topics[0].partitions[0];
            let new = response.groups[0].topics.first().map(|topic| &topic.partitions[0]);
            ((old.error_code, old.committed_offset), new.map(|new| (new.error_code, new.committed_offset)))
        };
        let unstable = KafkaError::UnstableOffsetCommit.code();
        for require_stable in [false, true] {
            assert_eq!(refused(true, require_stable), ((unstable, STORED_OFFSET), Some((unstable, STORED_OFFSET))));
        }
        assert_eq!(refused(false, true), ((unstable, NO_OFFSET), Some((unstable, NO_OFFSET))));
        assert_eq!(refused(false, false), ((KafkaError::NotCoordinator.code(), NO_OFFSET), None));
    }

    #[test]
    fn librdkafka_still_learns_that_nothing_is_committed() {
        let topic = OffsetFetchRequestTopics { partition_indexes: vec![0], ..Default::default() };
        let topics = vec![alone(without_offsets(topic, KafkaError::None))];
        let caller = Caller { is_librdkafka: true, ..Caller::client() };
        let response = prevent_reset(&caller, OffsetFetchResponse { topics, ..Default::default() });
        assert_eq!(response.topics[0].partitions[0].committed_offset, NO_OFFSET);
    }

    #[test]
    fn an_unknown_topic_id_has_no_offset_and_says_so() {
        let topic = |id| OffsetFetchRequestTopics {
            topic_id: Uuid::from_u128(id),
            partition_indexes: vec![0],
            ..Default::default()
        };
        let mut group = OffsetFetchRequestGroup { topics: Some(vec![topic(10), topic(11)]), ..Default::default() };
        let refused = name_topics(&image(), &asked(10).caller, &mut group);
        assert_eq!((refused.len(), refused[0].topic_id), (1, Uuid::from_u128(11)));
        let partition = &refused[0].partitions[0];
        assert_eq!((partition.error_code, partition.committed_offset), (KafkaError::UnknownTopicId.code(), -1));
        let known = group.topics.expect("not all topics were asked for");
        assert_eq!((known.len(), known[0].name.as_str()), (1, "t10"));
        let mut all = OffsetFetchRequestGroup::default();
        assert!(name_topics(&image(), &asked(10).caller, &mut all).is_empty() && all.topics.is_none());
    }
}
