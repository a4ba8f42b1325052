//! Elections, and moves of replicas to other brokers.

use ::kafka::error::KafkaError;
use ::kafka::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest, ElectLeadersResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, OngoingPartitionReassignment,
    OngoingTopicReassignment, PartitionResult, ReassignablePartitionResponse, ReassignableTopicResponse,
    ReplicaElectionResult,
};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::TopicPartition;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert;
use protocol::rpc::pb::admin::v1 as admin;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::metadata::node_ids;
use super::topics::{broker_ids, find, outcome};
use crate::limits::MOVES_PER_COMMAND;
use crate::service::{Asked, Service};
use broker_requests::admin::each;
use broker_requests::limits::APPLIED_EVERYWHERE_MS_MAX;

/// Kinds of elections, as messages number them.
const PREFERRED: i8 = 0;
const UNCLEAN: i8 = 1;

/// Why one partition got no new leader. Clients know two errors for "nobody may lead", one for each kind of election.
fn election_error(error: &ApiError, unclean: bool) -> i16 {
    match error.code {
        ErrorCode::EligibleLeadersNotAvailable | ErrorCode::RefusedBySafetyRule if unclean => {
            KafkaError::EligibleLeadersNotAvailable.code()
        }
        ErrorCode::EligibleLeadersNotAvailable => KafkaError::PreferredLeaderNotAvailable.code(),
        _ => outcome::<()>(&Err(error.clone())).0,
    }
}

fn elected(partition_id: i32, result: Result<(), ApiError>, unclean: bool) -> PartitionResult {
    let (error_code, error_message) = match result {
        Ok(()) => (KafkaError::None.code(), None),
        Err(error) => (election_error(&error, unclean), Some(error.message)),
    };
    PartitionResult { partition_id, error_code, error_message }
}

/// Whether an election could change anything.
fn check_needed(image: &MetadataImage, topic: &str, number: i32, unclean: bool) -> Result<(), ApiError> {
    let topic = find(image, topic)?;
    let partition = u32::try_from(number).ok().and_then(|number| topic.partition(number)).ok_or_else(|| {
        let limit = format!("0 to {}", topic.partitions.len().saturating_sub(1));
        ApiError::bad(ErrorCode::UnknownPartition, "partition", number, limit)
    })?;
    let Some(leader) = partition.leader else { return Ok(()) };
    if unclean || partition.replicas.first() == Some(&leader) {
        return Err(ApiError::new(ErrorCode::ElectionNotNeeded, format!("broker {leader} leads already")));
    }
    Ok(())
}

async fn elect_one(
    service: &Service,
    asked: &Asked,
    (topic, number): (&str, i32),
    unclean: bool,
) -> Result<(), ApiError> {
    check_needed(&*service.context.cluster_image(&asked.caller)?, topic, number, unclean)?;
    let (topic, partition) = (topic.to_owned(), i64::from(number));
    let request = admin::ElectLeadersRequest { topic, partition, unclean, ..Default::default() };
    let results = service.admin.execute(&asked.caller, request).await?.results;
    results.into_iter().try_for_each(|result| convert::outcome(result.error))
}

/// Elects leaders wherever that changes something.
async fn elect_all(
    service: &Service,
    asked: &Asked,
    unclean: bool,
) -> Result<Vec<(String, PartitionResult)>, ApiError> {
    let request = admin::ElectLeadersRequest { partition: -1, unclean, ..Default::default() };
    let results = service.admin.execute(&asked.caller, request).await?.results;
    let one = |result: admin::ElectionResult| {
        let outcome = elected(result.partition.cast_signed(), convert::outcome(result.error), unclean);
        (result.topic, outcome)
    };
    Ok(results.into_iter().map(one).collect())
}

fn by_topic<T>(results: impl IntoIterator<Item = (String, T)>) -> BTreeMap<String, Vec<T>> {
    let mut topics: BTreeMap<String, Vec<T>> = BTreeMap::new();
    for (topic, result) in results {
        topics.entry(topic).or_default().push(result);
    }
    topics
}

pub(crate) async fn elect_leaders(
    service: &Service,
    asked: &Asked,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let failed = |error_code: i16| ElectLeadersResponse { error_code, ..Default::default() };
    let unclean = match request.election_type {
        PREFERRED => false,
        UNCLEAN => true,
        _ => return failed(KafkaError::InvalidRequest.code()),
    };
    let results = match request.topic_partitions {
        None => match elect_all(service, asked, unclean).await {
            Ok(results) => results,
            Err(error) => return failed(election_error(&error, unclean)),
        },
        Some(topics) => {
            let named = topics.into_iter().flat_map(|named| {
                let partitions = named.partitions.into_iter();
                partitions.map(move |partition| (named.topic.clone(), partition))
            });
            let named: BTreeSet<(String, i32)> = named.collect();
            let results = each(named.into_iter().collect(), |(topic, partition): (String, i32)| async move {
                let result = elect_one(service, asked, (&topic, partition), unclean).await;
                (topic, elected(partition, result, unclean))
            });
            results.await
        }
    };
    let result = |(topic, partition_result)| ReplicaElectionResult { topic, partition_result };
    ElectLeadersResponse { replica_election_results: by_topic(results).into_iter().map(result).collect(), ..failed(0) }
}

/// Parses a requested reassignment. A `to` of None cancels the one in progress.
fn wanted_move(topic: &str, partition: i32, to: Option<&[i32]>) -> Result<admin::Move, ApiError> {
    let unknown = || ApiError::bad(ErrorCode::UnknownPartition, "partition", partition, "0 or more");
    let number = u32::try_from(partition).map_err(|_| unknown())?;
    if to.is_some_and(<[i32]>::is_empty) {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "to", "empty", "the brokers to move to"));
    }
    Ok(admin::Move {
        topic: topic.to_owned(),
        partition: number,
        to: broker_ids("to", to.unwrap_or_default())?,
        take_back: to.is_none(),
    })
}

/// The error code and message for a move. Every problem with the target brokers is INVALID_REPLICA_ASSIGNMENT, except a
/// wrong number of them.
fn move_outcome(result: Result<(), ApiError>) -> (i16, Option<String>) {
    let (code, message) = outcome(&result);
    match result {
        Err(error) if error.field == "to" && error.code == ErrorCode::InvalidReplication => {
            (KafkaError::InvalidReplicationFactor.code(), message)
        }
        Err(error) if error.field == "to" => (KafkaError::InvalidReplicaAssignment.code(), message),
        _ => (code, message),
    }
}

/// Finds the topics whose partitions are all moved to the same new replication factor, and returns one command for
/// each. Before `metadata.version` 5, that is the only way to change the replication factor.
fn recounted(image: &MetadataImage, moves: &[admin::Move]) -> Vec<admin::AlterReplicationRequest> {
    let mut named: BTreeMap<&str, BTreeMap<u32, &[u32]>> = BTreeMap::new();
    for wanted in moves {
        named.entry(&wanted.topic).or_default().insert(wanted.partition, &wanted.to);
    }
    let command = |(name, lists): (&str, BTreeMap<u32, &[u32]>)| {
        let partitions = &image.topics.by_name(name)?.partitions;
        let replicas = lists.values().next().map(|to| to.len()).filter(|count| *count > 0)?;
        let has_all = lists.keys().copied().eq((0_u32..).zip(partitions.iter()).map(|(number, _)| number));
        let is_even = lists.values().all(|to| to.len() == replicas);
        let changes = partitions.iter().any(|partition| partition.before_move().len() != replicas);
        (has_all && is_even && changes).then(|| admin::AlterReplicationRequest {
            topic: name.to_owned(),
            replicas: u32::try_from(replicas).unwrap_or(u32::MAX),
            assignments: lists.into_values().map(|to| admin::Assignment { replicas: to.to_vec() }).collect(),
            ..Default::default()
        })
    };
    named.into_iter().filter_map(command).collect()
}

/// Starts or cancels moves, and returns an outcome for each, in order. With `recounts`, they may change the replication
/// factor.
async fn reassign(
    service: &Service,
    asked: &Asked,
    moves: Vec<admin::Move>,
    recounts: bool,
) -> Vec<Result<(), ApiError>> {
    // Authorize up front. Each command is checked too, but which one is refused would reveal a topic's partition and
    // replica counts.
    let image = match service.context.cluster_image(&asked.caller) {
        Ok(image) => image,
        Err(error) => return moves.iter().map(|_| Err(error.clone())).collect(),
    };
    let by_topic = recounts && !image.cluster.allows(Feature::PartitionReplicationFactor);
    let commands = if by_topic { recounted(&image, &moves) } else { Vec::new() };
    let (mut altered, mut last) = (BTreeMap::new(), 0);
    for command in commands {
        let topic = command.topic.clone();
        let outcome = service.admin.execute(&asked.caller, command).await.map(|response| response.batch_no);
        last = last.max(outcome.as_ref().copied().unwrap_or(0));
        altered.insert(topic, outcome.map(drop));
    }
    let others: Vec<_> = moves.iter().filter(|wanted| !altered.contains_key(&wanted.topic)).cloned().collect();
    let mut outcomes = Vec::with_capacity(others.len());
    for some in others.chunks(MOVES_PER_COMMAND) {
        let request =
            admin::ReassignRequest { moves: some.to_vec(), change_replica_count: recounts, ..Default::default() };
        match service.admin.execute(&asked.caller, request).await {
            Ok(response) => {
                last = last.max(response.batch_no);
                outcomes.extend(response.results.into_iter().map(|result| convert::outcome(result.error)));
            }
            Err(error) => outcomes.extend(some.iter().map(|_| Err(error.clone()))),
        }
    }
    if last > 0 {
        service.admin.applied_everywhere(last, Duration::from_millis(APPLIED_EVERYWHERE_MS_MAX)).await;
    }
    let mut outcomes = outcomes.into_iter();
    let unanswered = || Err(ApiError::new(ErrorCode::Internal, "the controller has not answered this part"));
    let outcome = |wanted: admin::Move| match altered.get(&wanted.topic) {
        Some(outcome) => outcome.clone(),
        None => outcomes.next().unwrap_or_else(unanswered),
    };
    moves.into_iter().map(outcome).collect()
}

pub(crate) async fn alter_reassignments(
    service: &Service,
    asked: &Asked,
    request: AlterPartitionReassignmentsRequest,
) -> AlterPartitionReassignmentsResponse {
    let recounts = request.allow_replication_factor_change;
    let named = request.topics.iter().flat_map(|topic| topic.partitions.iter().map(|p| (&topic.name, p)));
    let read = named
        .map(|(topic, p)| (topic, p.partition_index, wanted_move(topic, p.partition_index, p.replicas.as_deref())));
    let (mut moves, mut places, mut results) = (Vec::new(), Vec::new(), Vec::new());
    for (topic, partition, wanted) in read {
        let refused = wanted.map(|wanted| {
            moves.push(wanted);
            places.push(results.len());
        });
        results.push((topic.clone(), partition, refused));
    }
    for (place, outcome) in places.into_iter().zip(reassign(service, asked, moves, recounts).await) {
        results[place].2 = outcome;
    }
    let result = |(topic, partition_index, result)| {
        let (error_code, error_message) = move_outcome(result);
        (topic, ReassignablePartitionResponse { partition_index, error_code, error_message })
    };
    let topic = |(name, partitions)| ReassignableTopicResponse { name, partitions };
    AlterPartitionReassignmentsResponse {
        allow_replication_factor_change: request.allow_replication_factor_change,
        responses: by_topic(results.into_iter().map(result)).into_iter().map(topic).collect(),
        ..Default::default()
    }
}

/// The partitions whose replicas are moving, out of those that a client asks for.
fn moving(image: &MetadataImage, request: &ListPartitionReassignmentsRequest) -> Vec<OngoingTopicReassignment> {
    let at: BTreeSet<TopicPartition> = match &request.topics {
        None => image.topics.moving().collect(),
        Some(topics) => {
            let known = topics.iter().filter_map(|named| Some((image.topics.by_name(&named.name)?, named)));
            let partitions = known.flat_map(|(topic, named)| {
                let numbers = named.partition_indexes.iter().filter_map(|number| u32::try_from(*number).ok());
                numbers.map(move |partition| TopicPartition { topic: topic.id, partition })
            });
            partitions.collect()
        }
    };
    let described = at.into_iter().filter_map(|at| {
        let (topic, partition) = (image.topics.get(at.topic)?, image.topics.partition(at)?);
        let ongoing = OngoingPartitionReassignment {
            partition_index: at.partition.cast_signed(),
            replicas: node_ids(&partition.replicas),
            adding_replicas: node_ids(&partition.adding),
            removing_replicas: node_ids(&partition.removing),
        };
        partition.is_moving().then(|| (topic.name.clone(), ongoing))
    });
    by_topic(described).into_iter().map(|(name, partitions)| OngoingTopicReassignment { name, partitions }).collect()
}

pub(crate) async fn list_reassignments(
    service: &Service,
    asked: &Asked,
    request: ListPartitionReassignmentsRequest,
) -> ListPartitionReassignmentsResponse {
    match service.context.cluster_image(&asked.caller) {
        Ok(image) => {
            // Tools take a move that is not listed for finished. But an error would fail `kafka-topics --describe`.
            let image = service.admin.newest_image_if_leased().await.unwrap_or(image);
            ListPartitionReassignmentsResponse { topics: moving(&image, &request), ..Default::default() }
        }
        Err(error) => {
            let (error_code, error_message) = outcome::<()>(&Err(error));
            ListPartitionReassignmentsResponse { error_code, error_message, ..Default::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ::kafka::messages::ListPartitionReassignmentsTopics;
    use broker_engine::testing::{at, image, led_by};
    use protocol::ids::BrokerId;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::names::OFFSETS_TOPIC;
    use protocol::metadata::record::{Fact, PartitionChange, PartitionsChanged};

    #[test]
    fn an_election_is_refused_where_it_changes_nothing() {
        let image = image();
        let name = &image.topics.get(at(10, 0).topic).expect("it exists").name;
        let code = |topic: &str, number| {
            let result = check_needed(&image, topic, number, false);
            elected(number, result, false).error_code
        };
        assert_eq!(code(name, 0), KafkaError::ElectionNotNeeded.code());
        let unknown = KafkaError::UnknownTopicOrPartition.code();
        assert_eq!([code(name, 9), code(name, -1), code("missing", 0)], [unknown; 3]);
    }

    #[test]
    fn nobody_to_elect_has_an_error_for_each_kind_of_election() {
        let error = ApiError::new(ErrorCode::EligibleLeadersNotAvailable, "nobody");
        assert_eq!(election_error(&error, false), KafkaError::PreferredLeaderNotAvailable.code());
        assert_eq!(election_error(&error, true), KafkaError::EligibleLeadersNotAvailable.code());
    }

    #[test]
    fn a_move_without_brokers_is_a_cancellation() {
        let cancelled = wanted_move("t", 3, None).expect("legal");
        assert_eq!((cancelled.partition, cancelled.to.len(), cancelled.take_back), (3, 0, true));
        let begun = wanted_move("t", 3, Some(&[2, 1])).expect("legal");
        assert_eq!((begun.to, begun.take_back), (vec![2, 1], false));
        let illegal = KafkaError::InvalidReplicaAssignment.code();
        assert_eq!(move_outcome(wanted_move("t", 3, Some(&[])).map(drop)).0, illegal);
        let twice = ApiError::bad(ErrorCode::InvalidRequest, "to", "1,1", "each broker once");
        assert_eq!(move_outcome(Err(twice)).0, illegal);
        let more = ApiError::bad(ErrorCode::InvalidReplication, "to", "1,2,3", "2 brokers");
        assert_eq!(move_outcome(Err(more)).0, KafkaError::InvalidReplicationFactor.code());
    }

    #[test]
    fn the_number_of_replicas_changes_if_all_partitions_are_named_with_another_one() {
        let image = led_by(BrokerId(1), 2);
        let commands = |lists: &[(u32, &[u32])]| {
            let one = |(partition, to): &(u32, &[u32])| admin::Move {
                topic: OFFSETS_TOPIC.to_owned(),
                partition: *partition,
                to: to.to_vec(),
                take_back: to.is_empty(),
            };
            recounted(&image, &lists.iter().map(one).collect::<Vec<_>>())
        };
        let found = commands(&[(1, &[2, 3, 1]), (0, &[1, 2, 3])]);
        let assignments: Vec<_> = found[0].assignments.iter().map(|list| list.replicas.clone()).collect();
        assert_eq!((found.len(), found[0].replicas, assignments), (1, 3, vec![vec![1, 2, 3], vec![2, 3, 1]]));
        let others: [&[(u32, &[u32])]; 5] = [
            &[(0, &[1, 2, 3])],
            &[(0, &[1, 2, 3]), (7, &[1, 2, 3])],
            &[(0, &[1, 2, 3]), (1, &[1])],
            &[(0, &[2, 1]), (1, &[2, 1])],
            &[(0, &[]), (1, &[])],
        ];
        for moves in others {
            assert!(commands(moves).is_empty(), "{moves:?}");
        }
    }

    #[test]
    fn only_partitions_that_move_are_listed() {
        let mut image = image();
        let topic = at(10, 0).topic;
        let name = image.topics.get(topic).expect("it exists").name.clone();
        let change = PartitionChange {
            partition: 1,
            replicas: Some(vec![BrokerId(1), BrokerId(2)]),
            adding: Some(vec![BrokerId(1)]),
            removing: Some(vec![BrokerId(2)]),
            ..PartitionChange::default()
        };
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic, changes: vec![change] }));
        let listed = |topics| moving(&image, &ListPartitionReassignmentsRequest { timeout_ms: 0, topics });
        let some =
            |partition_indexes| Some(vec![ListPartitionReassignmentsTopics { name: name.clone(), partition_indexes }]);
        let all = listed(None);
        let ongoing = &all[0].partitions[0];
        assert_eq!((ongoing.partition_index, ongoing.replicas.as_slice()), (1, &[1, 2][..]));
        assert_eq!((ongoing.adding_replicas.as_slice(), ongoing.removing_replicas.as_slice()), (&[1][..], &[2][..]));
        assert_eq!(listed(some(vec![0, 1, 2])), all);
        assert!(listed(some(vec![0, 2])).is_empty() && listed(Some(vec![])).is_empty());
    }
}
