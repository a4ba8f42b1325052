//! Consumer groups: finding their coordinator, membership, and what tools ask about them.

use access::ResourceType;
use futures_util::future::join_all;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::transactions::image_once;
use crate::error::code;
use crate::limits::{JOIN_HELD_MS_MAX, JOIN_RETRY_MS};
use crate::service::{Asked, Service};
use broker_coordinators::limits;
use broker_requests::Caller;
use broker_requests::coordinators::{CoordinatorRouting, coordinator_routing};
use broker_requests::groups::group_access;
use broker_requests::transactions::needs_upgrade;

/// The first version of FindCoordinator that asks for several keys.
pub(crate) const KEYS_SINCE: i16 = 4;
/// What FindCoordinator calls a group.
pub(crate) const GROUP_KEY: i8 = 0;
/// What FindCoordinator calls a transactional id.
pub(crate) const TRANSACTION_KEY: i8 = 1;

/// Asks the coordinator of a group.
pub(crate) async fn ask(
    service: &Service,
    asked: &Asked,
    group: &str,
    question: ::groups::Request,
) -> Result<::groups::Response, KafkaError> {
    let answer = group_access::ask(&service.groups, &asked.caller, asked.version, group, question, false).await;
    answer.map_err(|error| service.coordinator_error(error))
}

/// Waits for the answer of a coordinator, which is of the same kind as the request.
macro_rules! answer {
    ($answer:expr, $kind:ident) => {
        match $answer.await {
            Ok(::groups::Response::$kind(response)) => Ok(response),
            Ok(_) => Err(::kafka::error::KafkaError::UnknownServerError),
            Err(error) => Err(error),
        }
    };
}
pub(crate) use answer;

pub(crate) async fn find_coordinator(
    service: &Service,
    asked: &Asked,
    request: FindCoordinatorRequest,
) -> FindCoordinatorResponse {
    let FindCoordinatorRequest { key, key_type, coordinator_keys } = request;
    let keys = if asked.version < KEYS_SINCE { vec![key] } else { coordinator_keys };
    let (admin, caller) = (&service.admin, &asked.caller);
    let has_transactions = |image: &MetadataImage| needs_upgrade(image).is_none();
    let mut coordinators: Vec<_> = match key_type {
        GROUP_KEY => {
            let routing = coordinator_routing(&service.groups, admin, caller).await;
            let found = |key| coordinator(routing.as_ref(), caller, ResourceType::Group, key);
            keys.into_iter().map(found).collect()
        }
        // This refusal is fatal for a producer, which may have learned of the upgrade before this broker. So wait
        // briefly for newer metadata.
        TRANSACTION_KEY if has_transactions(&*image_once(service, has_transactions).await) => {
            let routing = coordinator_routing(&service.transactions.coordinators, admin, caller).await;
            let found = |key| coordinator(routing.as_ref(), caller, ResourceType::TransactionalId, key);
            keys.into_iter().map(found).collect()
        }
        _ => keys.into_iter().map(|key| no_coordinators(asked.version, key_type, key)).collect(),
    };
    // Producers ask for one key. Tools that ask for many would have to wait for a probe of every broker.
    if let (TRANSACTION_KEY, [only]) = (key_type, coordinators.as_mut_slice()) {
        withhold_if_ended(service, only).await;
    }
    let Coordinator { node_id, host, port, error_code, error_message, .. } =
        coordinators.first().cloned().unwrap_or_default();
    FindCoordinatorResponse { error_code, error_message, node_id, host, port, coordinators, ..Default::default() }
}

/// Makes the client ask again if this coordinator's process has ended, and its successor is yet to be elected.
async fn withhold_if_ended(service: &Service, found: &mut Coordinator) {
    let image = service.context.images.load();
    let other = u32::try_from(found.node_id).ok().map(BrokerId).filter(|id| *id != service.me);
    let Some(broker) = other.and_then(|id| image.brokers.get(id)) else { return };
    if service.reconnects.probes.has_just_ended(broker).await {
        let message = format!("broker {} refuses connections", broker.id);
        *found = no_coordinator(std::mem::take(&mut found.key), KafkaError::CoordinatorNotAvailable, message);
    }
}

fn coordinator(
    routing: Result<&CoordinatorRouting, &ApiError>,
    caller: &Caller,
    resource: ResourceType,
    key: String,
) -> Coordinator {
    let found = routing.map_err(Clone::clone).and_then(|routing| {
        caller.check(&routing.image, resource, &key)?;
        routing.endpoint(caller, &key)
    });
    match found {
        Ok((broker, endpoint)) => Coordinator {
            key,
            node_id: broker.0 as i32,
            host: endpoint.host.clone(),
            port: endpoint.port.into(),
            ..Default::default()
        },
        Err(error) if error.code == ErrorCode::NotAuthorized => no_coordinator(key, code(&error), error.message),
        // Clients ask again.
        Err(error) => no_coordinator(key, KafkaError::CoordinatorNotAvailable, error.message),
    }
}

fn no_coordinator(key: String, error: KafkaError, message: String) -> Coordinator {
    let (error_code, error_message) = (error.code(), Some(message));
    Coordinator { key, node_id: -1, port: -1, error_code, error_message, ..Default::default() }
}

/// The error for a key type that has no coordinators. librdkafka, which uses old versions, keeps retrying after any
/// error but TRANSACTIONAL_ID_AUTHORIZATION_FAILED. Other clients get INVALID_REQUEST, whose message they show.
fn no_coordinators(version: i16, key_type: i8, key: String) -> Coordinator {
    let is_old = version < KEYS_SINCE && key_type == TRANSACTION_KEY;
    let error = if is_old { KafkaError::TransactionalIdAuthorizationFailed } else { KafkaError::InvalidRequest };
    let message = format!(
        "key_type is {key_type}, allowed: {GROUP_KEY} (groups), and {TRANSACTION_KEY} (transactions) once `seawall cluster upgrade` has run"
    );
    no_coordinator(key, error, message)
}

pub(crate) async fn join_group(service: &Service, asked: &Asked, request: JoinGroupRequest) -> JoinGroupResponse {
    let (group, member_id) = (request.group_id.clone(), request.member_id.clone());
    let question = ::groups::Request::Join(request);
    let answer = answer!(once_loaded(|| ask(service, asked, &group, question.clone())), Join);
    answer.unwrap_or_else(|error| JoinGroupResponse { error_code: error.code(), member_id, ..Default::default() })
}

/// Holds a join while its coordinator loads, because KafkaJS treats COORDINATOR_LOAD_IN_PROGRESS as fatal there. If that takes long,
/// the client is told to look for the coordinator, after which all clients join again.
async fn once_loaded<T, F: Future<Output = Result<T, KafkaError>>>(join: impl Fn() -> F) -> Result<T, KafkaError> {
    let deadline = Instant::now() + Duration::from_millis(JOIN_HELD_MS_MAX);
    loop {
        match join().await {
            Err(KafkaError::CoordinatorLoadInProgress) if Instant::now() < deadline => {}
            Err(KafkaError::CoordinatorLoadInProgress) => return Err(KafkaError::NotCoordinator),
            answer => return answer,
        }
        sleep(Duration::from_millis(JOIN_RETRY_MS)).await;
    }
}

pub(crate) async fn sync_group(service: &Service, asked: &Asked, request: SyncGroupRequest) -> SyncGroupResponse {
    let group = request.group_id.clone();
    let answer = answer!(ask(service, asked, &group, ::groups::Request::Sync(request)), Sync);
    answer.unwrap_or_else(|error| SyncGroupResponse { error_code: sync_error(error).code(), ..Default::default() })
}

/// Java clients treat COORDINATOR_LOAD_IN_PROGRESS as fatal in SyncGroup. After REBALANCE_IN_PROGRESS they rejoin.
fn sync_error(error: KafkaError) -> KafkaError {
    match error {
        KafkaError::CoordinatorLoadInProgress => KafkaError::RebalanceInProgress,
        error => error,
    }
}

pub(crate) async fn heartbeat(service: &Service, asked: &Asked, request: HeartbeatRequest) -> HeartbeatResponse {
    let group = request.group_id.clone();
    let question = ::groups::Request::Heartbeat(request);
    let answer = answer!(ask(service, asked, &group, question), Heartbeat);
    answer.unwrap_or_else(|error| HeartbeatResponse { error_code: heartbeat_error(error).code(), ..Default::default() })
}

/// Java clients treat COORDINATOR_LOAD_IN_PROGRESS as fatal in Heartbeat too. Reporting success is safe, because every
/// member gets a fresh session timeout when the load finishes.
fn heartbeat_error(error: KafkaError) -> KafkaError {
    match error {
        KafkaError::CoordinatorLoadInProgress => KafkaError::None,
        error => error,
    }
}

pub(crate) async fn leave_group(service: &Service, asked: &Asked, request: LeaveGroupRequest) -> LeaveGroupResponse {
    let group = request.group_id.clone();
    let answer = answer!(ask(service, asked, &group, ::groups::Request::Leave(request)), Leave);
    answer.unwrap_or_else(|error| LeaveGroupResponse { error_code: error.code(), ..Default::default() })
}

pub(crate) async fn consumer_heartbeat(
    service: &Service,
    asked: &Asked,
    request: ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupHeartbeatResponse {
    let group = request.group_id.clone();
    let question = ::groups::Request::ConsumerHeartbeat(request);
    let answer = answer!(ask(service, asked, &group, question), ConsumerHeartbeat);
    answer.unwrap_or_else(|error| ConsumerGroupHeartbeatResponse { error_code: error.code(), ..Default::default() })
}

/// Asks about many groups, some at a time. The answers are in the order of the groups.
async fn each<T, F: Future<Output = T>>(groups: Vec<String>, ask: impl Fn(String) -> F) -> Vec<T> {
    let (mut groups, mut answers) = (groups.into_iter(), Vec::new());
    loop {
        let some: Vec<F> = groups.by_ref().take(limits::ASKED_TOGETHER).map(&ask).collect();
        if some.is_empty() {
            return answers;
        }
        answers.extend(join_all(some).await);
    }
}

pub(crate) async fn describe_groups(
    service: &Service,
    asked: &Asked,
    request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    let mut groups = each(request.groups, |group| describe_group(service, asked, group)).await;
    if request.include_authorized_operations {
        let image = service.groups.images.load();
        let operations = |group: &str| asked.caller.operations(&image, ResourceType::Group, group);
        groups.iter_mut().for_each(|group| group.authorized_operations = operations(&group.group_id));
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

async fn describe_group(service: &Service, asked: &Asked, group_id: String) -> DescribeGroupsResponseDescribedGroup {
    let question = ::groups::Request::Describe(group_id.clone());
    let answer = answer!(ask(service, asked, &group_id, question), Describe);
    answer.unwrap_or_else(|error| DescribeGroupsResponseDescribedGroup {
        error_code: error.code(),
        group_id,
        ..Default::default()
    })
}

pub(crate) async fn describe_consumer_groups(
    service: &Service,
    asked: &Asked,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = each(request.group_ids, |group| describe_consumer_group(service, asked, group)).await;
    if request.include_authorized_operations {
        let image = service.groups.images.load();
        let operations = |group: &str| asked.caller.operations(&image, ResourceType::Group, group);
        groups.iter_mut().for_each(|group| group.authorized_operations = operations(&group.group_id));
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

async fn describe_consumer_group(
    service: &Service,
    asked: &Asked,
    group_id: String,
) -> ConsumerGroupDescribeResponseDescribedGroup {
    let question = ::groups::Request::DescribeConsumer(group_id.clone());
    let answer = answer!(ask(service, asked, &group_id, question), DescribeConsumer);
    answer.unwrap_or_else(|error| ConsumerGroupDescribeResponseDescribedGroup {
        error_code: error.code(),
        group_id,
        ..Default::default()
    })
}

/// Lists the groups that this broker coordinates; clients ask every broker. If the list is not complete, it has an
/// error as well.
pub(crate) async fn list_groups(service: &Service, asked: &Asked, request: ListGroupsRequest) -> ListGroupsResponse {
    let (groups, incomplete) =
        broker_requests::groups::list(&service.groups, &asked.caller, asked.version, &request).await;
    let error_code = incomplete.unwrap_or(KafkaError::None).code();
    ListGroupsResponse { groups, error_code, ..Default::default() }
}

pub(crate) async fn delete_groups(
    service: &Service,
    asked: &Asked,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let results = each(request.groups_names, |group| delete_group(service, asked, group)).await;
    DeleteGroupsResponse { results, ..Default::default() }
}

async fn delete_group(service: &Service, asked: &Asked, group_id: String) -> DeletableGroupResult {
    let question = ::groups::Request::Delete(group_id.clone());
    let answer = answer!(ask(service, asked, &group_id, question), Delete);
    let (Ok(outcome) | Err(outcome)) = answer;
    DeletableGroupResult { group_id, error_code: outcome.code(), ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::error::ErrorCode;

    #[test]
    fn a_group_without_a_coordinator_is_asked_for_again() {
        let error = ApiError::new(ErrorCode::LeaderNotAvailable, "no leader now");
        let answer = coordinator(Err(&error), &Caller::own(), ResourceType::Group, "g".into());
        assert_eq!((answer.error_code, answer.node_id), (KafkaError::CoordinatorNotAvailable.code(), -1));
        assert_eq!((answer.key.as_str(), answer.error_message.as_deref()), ("g", Some("no leader now")));
    }

    #[test]
    fn without_transactions_their_ids_get_an_error_that_ends_the_search() {
        let codes = [2, 4].map(|version| no_coordinators(version, 1, "t".into()).error_code);
        assert_eq!(
            codes,
            [KafkaError::TransactionalIdAuthorizationFailed, KafkaError::InvalidRequest].map(KafkaError::code)
        );
        assert_eq!(no_coordinators(2, 3, "t".into()).error_code, KafkaError::InvalidRequest.code());
        assert!(no_coordinators(6, 1, "t".into()).error_message.is_some_and(|text| text.contains("cluster upgrade")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_join_never_learns_that_its_coordinator_is_loading() {
        for (loading_ms, expected) in [(300, Ok(())), (2 * JOIN_HELD_MS_MAX, Err(KafkaError::NotCoordinator))] {
            let loaded = Instant::now() + Duration::from_millis(loading_ms);
            let join =
                || async { (Instant::now() >= loaded).then_some(()).ok_or(KafkaError::CoordinatorLoadInProgress) };
            assert_eq!(once_loaded(join).await, expected);
        }
    }

    #[test]
    fn members_stay_while_their_coordinator_is_loading() {
        let loading = KafkaError::CoordinatorLoadInProgress;
        assert_eq!(
            (heartbeat_error(loading), sync_error(loading)),
            (KafkaError::None, KafkaError::RebalanceInProgress)
        );
        let moved = KafkaError::NotCoordinator;
        assert_eq!((heartbeat_error(moved), sync_error(moved)), (moved, moved));
    }
}
