//! Requests to transaction coordinators, on this broker or any other.

pub mod traces;

use access::ResourceType;
use groups::Client;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use transactions::{Coordinator, Doubt, LinkRequest, LinkResponse, Links, Partition, Reach, Request, Response};

use crate::admin::Admin;
use crate::coordinators::{coordinator_routing, exists_after_all, refer};
use crate::groups::client;
use crate::groups::group_access::{check_group, denied_as};
use crate::limits::{CONFIRMATION_MS, TRANSACTIONS_LISTED_BYTES_MAX};
use crate::peers::Peers;
use crate::transactions::{TransactionCoordinators, expect_transactions};
use crate::{Caller, has_metadata};
use broker_coordinators::link_gates::{expect_commit_allowed, expect_id_open, permits, with_permits};
use broker_coordinators::{Coordinators, is_retriable};
use broker_engine::limits::{RETRY_PAUSE_MS_MAX, RETRY_PAUSE_MS_MIN};
use broker_engine::time::lease_cell::LeaseCell;
use broker_membership::doubts::Doubts;
use broker_replica::transactions::Marker;

/// The version of AddPartitionsToTxn that brokers send to each other. It supports every error code.
const VERSION: i16 = 5;

/// Reaches the coordinator of any transactional id. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Transactions {
    pub me: BrokerId,
    /// The transaction coordinators on this broker.
    pub coordinators: Coordinators<Coordinator>,
    pub(crate) groups: Coordinators,
    pub peers: Peers,
    pub doubts: Doubts,
    /// Has this broker's permits to write to links.
    lease: LeaseCell,
    /// Creates the topic of the coordinators.
    admin: Admin,
}

/// Names a partition of `__consumer_offsets` as a participant of a transaction.
pub fn offsets_partition(number: u32) -> Partition {
    Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: i32::try_from(number).unwrap_or(i32::MAX) }
}

/// Sends a client's request to the coordinator of a transactional id. If that is another broker, returns an error whose
/// hint names it.
pub async fn ask(
    transactions: &Transactions,
    admin: &Admin,
    caller: &Caller,
    id: &str,
    (version, request): (i16, Request),
) -> Result<Response, ApiError> {
    caller.expect_client()?;
    let (coordinators, begins) = (&transactions.coordinators, matches!(request, Request::InitProducerId(_)));
    let image = coordinators.images.load();
    has_metadata(&image)?;
    if (begins || matches!(request, Request::End(_)))
        && let Err(closed) = expect_id_open(&image, id)
    {
        // Whoever may not use the id does not learn of its link.
        check_id(caller, &image, id).map_err(|denied| refusal(denied, id))?;
        return Err(closed);
    }
    if begins {
        expect_transactions(&image)?;
    } else if image.topics.by_name(TRANSACTIONS_TOPIC).is_none() {
        check_id(caller, &image, id).map_err(|denied| refusal(denied, id))?;
        if !exists_after_all(TRANSACTIONS_TOPIC, admin).await? {
            return Err(refusal(KafkaError::TransactionalIdNotFound, id));
        }
    }
    match ask_own(transactions, caller, version, id, request).await {
        Ok(Response::End(ended)) if ended.error_code == KafkaError::NotCoordinator.code() => {
            Err(transactions.closed_link(id).await)
        }
        Ok(response) => Ok(response),
        Err(error @ KafkaError::NotCoordinator) => {
            Err(refer(coordinators, admin, caller, id, refusal(error, id)).await)
        }
        Err(error) => Err(refusal(error, id)),
    }
}

/// Checks the client's permissions and asks the local coordinator. Fails if another broker coordinates the id.
pub async fn ask_own(
    transactions: &Transactions,
    caller: &Caller,
    version: i16,
    id: &str,
    request: Request,
) -> Result<Response, KafkaError> {
    let image = transactions.coordinators.images.load();
    check_id(caller, &image, id)?;
    if let Request::AddOffsets(request, _) = &request {
        check_group(caller, &image, &request.group_id)?;
    }
    let abort = matches!(request, Request::Abort(_)).then(|| caller.begin_change(&request));
    let is_linked_commit = !image.links.is_empty() && matches!(&request, Request::End(end) if end.committed);
    // Older controllers would take the report for one of records that were set aside.
    let doubt = Doubt::if_refused(&request).filter(|_| image.cluster.allows(Feature::TransactionOutcomes));
    let request = with_permits(&image, request, |link| transactions.lease.permits(link));
    let answer = transactions.coordinators.ask(id, client(caller, version), request).await;
    if let (Some(change), Ok(Response::Abort(outcome)) | Err(outcome)) = (abort, &answer) {
        change.end((*outcome != KafkaError::None).then(|| refusal(*outcome, id)).as_ref());
    }
    let mut answer = answer?;
    // The client asks again until the report is stored, so no refusal goes unreported.
    if let Some(doubt) = doubt.filter(|_| Doubt::is_refusal(&answer))
        && !transactions
            .doubts
            .report_with(doubt.to_string(), traces::details_of(&doubt, &transactions.peers, &image).await)
            .await
    {
        return Err(KafkaError::CoordinatorLoadInProgress);
    }
    if let Response::Describe(described) = &mut answer {
        described.topics.retain(|topic| caller.may_see(&image, ResourceType::Topic, &topic.topic));
    }
    // The permit may have run out while the decision was appended. This error leaves the outcome open, so the client asks again.
    if is_linked_commit
        && matches!(&answer, Response::End(ended) if ended.error_code == KafkaError::None.code())
        && !transactions.may_acknowledge(id).await
    {
        return Err(KafkaError::CoordinatorLoadInProgress);
    }
    Ok(answer)
}

/// Refuses what the client may not do with a transactional id.
pub fn check_id(caller: &Caller, image: &MetadataImage, id: &str) -> Result<(), KafkaError> {
    let refused = |error| denied_as(KafkaError::TransactionalIdAuthorizationFailed, &error);
    caller.check(image, ResourceType::TransactionalId, id).map_err(refused)
}

/// Lists the transactional ids that this broker coordinates and that the client may see. If the list would be
/// incomplete, returns an error that clients retry. If it is too large for one response, returns `PolicyViolation`.
pub async fn list(
    transactions: &Transactions,
    caller: &Caller,
    version: i16,
    request: &ListTransactionsRequest,
) -> ListTransactionsResponse {
    let (image, client) = (transactions.coordinators.images.load(), client(caller, version));
    let refused = |error: KafkaError| ListTransactionsResponse { error_code: error.code(), ..Default::default() };
    let (coordinators, mut all) = (&transactions.coordinators, ListTransactionsResponse::default());
    let mut room = TRANSACTIONS_LISTED_BYTES_MAX;
    for at in coordinators.partitions() {
        let listed = match coordinators.ask_partition(at, client.clone(), Request::List(request.clone())).await {
            Ok(Response::List(mut listed)) if listed.error_code == KafkaError::None.code() => {
                let ids = &mut listed.transaction_states;
                ids.retain(|one| caller.may_see(&image, ResourceType::TransactionalId, &one.transactional_id));
                listed
            }
            Ok(Response::List(refusal)) => return refusal,
            Ok(_) => return refused(KafkaError::UnknownServerError),
            // Another broker has taken over this partition, and lists its transactional ids.
            Err(KafkaError::NotCoordinator) => continue,
            Err(error) => return refused(error),
        };
        room = match room_after(room, &listed.transaction_states) {
            Ok(room) => room,
            Err(error) => return refused(error),
        };
        all.transaction_states.extend(listed.transaction_states);
        // Every coordinator reports the same unknown filters.
        all.unknown_state_filters = listed.unknown_state_filters;
    }
    all
}

/// The bytes of `room` that remain after adding these ids to a response of either protocol.
fn room_after(room: usize, listed: &[ListTransactionsResponseTransactionState]) -> Result<usize, KafkaError> {
    // Besides its strings, each entry has a producer id and some length fields.
    let bytes =
        |one: &ListTransactionsResponseTransactionState| 24 + one.transactional_id.len() + one.transaction_state.len();
    room.checked_sub(listed.iter().map(bytes).sum()).ok_or(KafkaError::PolicyViolation)
}

/// What a coordinator's error means to clients of our own protocol.
pub fn refusal(error: KafkaError, id: &str) -> ApiError {
    use KafkaError as K;
    let (code, why) = match error {
        K::NotCoordinator => (ErrorCode::NotCoordinator, "another broker coordinates it"),
        K::CoordinatorLoadInProgress => (ErrorCode::CoordinatorLoading, "its coordinator is reading the log"),
        K::CoordinatorNotAvailable => (ErrorCode::Overloaded, "its coordinator has too much to do"),
        K::PolicyViolation => (ErrorCode::Overloaded, "there is no room for more transactional ids or partitions"),
        K::ConcurrentTransactions => (ErrorCode::TransactionEnding, "its last transaction is still ending"),
        K::ProducerFenced | K::InvalidProducerEpoch => {
            (ErrorCode::ProducerFenced, "another producer has begun with it, or the cluster does not know this one")
        }
        K::InvalidProducerIdMapping => {
            (ErrorCode::UnassignedProducer, "it was unused for long, or another producer has it")
        }
        K::InvalidTxnState | K::TransactionAbortable => (ErrorCode::NotInTransaction, "it has no open transaction"),
        K::OperationNotAttempted => (ErrorCode::NotInTransaction, "that transaction has ended, and another has begun"),
        K::TransactionalIdNotFound => (ErrorCode::UnknownTransactionalId, "nobody has used it lately"),
        K::InvalidTransactionTimeout => {
            (ErrorCode::InvalidRequest, "the timeout is 0, or above the cluster's transaction.max.timeout.ms")
        }
        K::InvalidRequest => (ErrorCode::InvalidRequest, "that is no transactional id"),
        K::TransactionalIdAuthorizationFailed | K::GroupAuthorizationFailed => {
            (ErrorCode::NotAuthorized, "no ACL permits this")
        }
        _ => (ErrorCode::Internal, "its coordinator has failed"),
    };
    let refusal = ApiError::new(code, format!("transactional id {id}: {why}"));
    if code == ErrorCode::NotAuthorized {
        return ApiError { field: "transactional-id".to_owned(), value: id.to_owned(), ..refusal };
    }
    refusal
}

/// Describes this broker as a coordinator's client.
pub(crate) fn own(version: i16) -> Client {
    client(&Caller::own(), version)
}

impl Transactions {
    pub fn new(
        me: BrokerId,
        groups: &Coordinators,
        peers: Peers,
        lease: LeaseCell,
        admin: Admin,
        doubts: Doubts,
    ) -> Self {
        let coordinators = Coordinators::new(me, Arc::clone(&groups.images));
        Self { me, coordinators, groups: groups.clone(), peers, doubts, lease, admin }
    }

    /// Whether the links of a commit let this broker acknowledge it. The coordinator is asked for them only if some link would not.
    async fn may_acknowledge(&self, id: &str) -> bool {
        let allows = |reach: Option<&Reach>| {
            let image = self.coordinators.images.load();
            let permits = permits(&image, |link| self.lease.permits(link));
            Links::of(&image).may_acknowledge(id, reach, &permits, self.lease.now().at)
        };
        allows(None) || self.reach(id).await.is_some_and(|reach| allows(Some(&reach)))
    }

    async fn reach(&self, id: &str) -> Option<Reach> {
        match self.coordinators.ask(id, own(0), Request::Link(LinkRequest::Reach(id.to_owned()))).await {
            Ok(Response::Link(Ok(LinkResponse::Reach(reach)))) => Some(reach),
            _ => None,
        }
    }

    /// Finds out which link has made the coordinator refuse the end of a transaction.
    async fn closed_link(&self, id: &str) -> ApiError {
        let reach = self.reach(id).await.unwrap_or_default();
        let image = self.coordinators.images.load();
        let permits = permits(&image, |link| self.lease.permits(link));
        let allowed = expect_commit_allowed(&image, id, &reach, &permits, self.lease.now().at);
        let was_closed = || ApiError::new(ErrorCode::LinkClosed, format!("transactional id {id}: its link was closed"));
        allowed.err().unwrap_or_else(was_closed)
    }

    /// Asks the coordinator of the transactional id once.
    async fn ask(&self, request: AddPartitionsToTxnTransaction) -> Result<AddPartitionsToTxnResult, KafkaError> {
        let (at, leader) = {
            // This creates the topic if there is none. After a failover, a producer from the other cluster may be the first with a
            // transaction here, and only a coordinator can refuse it.
            let routing = coordinator_routing(&self.coordinators, &self.admin, &Caller::own()).await;
            let routing = routing.map_err(|_| KafkaError::CoordinatorNotAvailable)?;
            let at = routing.partition(&request.transactional_id);
            (at, routing.image.topics.partition(at).and_then(|partition| partition.leader))
        };
        let leader = leader.ok_or(KafkaError::CoordinatorNotAvailable)?;
        if leader == self.me {
            let question = Request::AddPartitions(request);
            return match self.coordinators.ask_partition(at, own(VERSION), question).await? {
                Response::AddPartitions(result) => Ok(result),
                _ => Err(KafkaError::UnknownServerError),
            };
        }
        let request = AddPartitionsToTxnRequest { transactions: vec![request], ..Default::default() };
        let answer = self.peers.ask(leader, VERSION, &request, CONFIRMATION_MS).await;
        let mut answer = answer.map_err(|error| {
            tracing::debug!(broker = %leader, %error, "a coordinator of transactions has not answered");
            KafkaError::CoordinatorNotAvailable
        })?;
        let result = answer.results_by_transaction.pop().ok_or(KafkaError::UnknownServerError)?;
        // A remote coordinator that cannot serve the request reports the same error for every partition.
        let first = result.topic_results.first().and_then(|topic| topic.results_by_partition.first());
        let first = first.and_then(|partition| KafkaError::from_code(partition.partition_error_code));
        first.filter(|error| is_retriable(*error)).map_or(Ok(result), Err)
    }
}

impl TransactionCoordinators for Transactions {
    /// Retries until a coordinator answers. The caller sets the timeout.
    async fn add_partitions(
        &self,
        request: AddPartitionsToTxnTransaction,
    ) -> Result<AddPartitionsToTxnResult, KafkaError> {
        let mut pause_ms = RETRY_PAUSE_MS_MIN;
        loop {
            match self.ask(request.clone()).await {
                Err(error) if is_retriable(error) => sleep(Duration::from_millis(pause_ms)).await,
                answer => return answer,
            }
            pause_ms = (pause_ms * 2).min(RETRY_PAUSE_MS_MAX);
        }
    }

    async fn end_offsets(
        &self,
        at: TopicPartition,
        marker: Marker,
        bumps_epoch: bool,
        number: Option<u64>,
    ) -> Result<(), ApiError> {
        let Marker { producer, epoch, coordinator_epoch, commit } = marker;
        let marker = groups::Marker { producer, epoch, coordinator_epoch, commit, bumps_epoch, number };
        let answer = self.groups.ask_partition(at, own(0), groups::Request::EndTransaction(marker)).await;
        let (code, why) = match answer {
            Ok(groups::Response::EndTransaction(KafkaError::None)) => return Ok(()),
            Ok(groups::Response::EndTransaction(_)) => (ErrorCode::StaleCoordinator, "the marker comes too late"),
            Ok(_) => (ErrorCode::Internal, "the coordinator has answered another question"),
            Err(KafkaError::NotCoordinator) => (ErrorCode::NotCoordinator, "another broker coordinates its groups"),
            Err(_) => (ErrorCode::CoordinatorLoading, "the coordinator of its groups is busy"),
        };
        Err(ApiError::new(code, format!("partition {at}: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka::frame;
    use protocol::error::Effect;

    #[test]
    fn a_list_that_is_not_refused_fits_a_message() {
        let listed = |id: &str| ListTransactionsResponseTransactionState {
            transactional_id: id.to_owned(),
            producer_id: i64::MAX,
            transaction_state: "CompleteCommit".to_owned(),
        };
        let listed = ["", "t", &"x".repeat(4_096)].map(listed);
        let response = ListTransactionsResponse { transaction_states: listed.to_vec(), ..Default::default() };
        let size = frame::response::<ListTransactionsRequest>(2, 0, &response).concat().len();
        assert_eq!(room_after(size - 1, &listed), Err(KafkaError::PolicyViolation));
        assert!(room_after(2 * size, &listed).is_ok_and(|room| room > size / 2));
    }

    /// Kafka's clients begin anew after the one, and end after the other.
    #[test]
    fn an_id_that_was_forgotten_is_not_taken_for_another_producers() {
        let codes = [KafkaError::InvalidProducerIdMapping, KafkaError::ProducerFenced].map(|e| refusal(e, "t").code);
        assert_eq!(codes, [ErrorCode::UnassignedProducer, ErrorCode::ProducerFenced]);
    }

    #[test]
    fn a_request_that_may_have_been_done_is_never_refused_for_certain() {
        let unclear =
            [KafkaError::CoordinatorLoadInProgress, KafkaError::UnknownServerError, KafkaError::RequestTimedOut];
        for error in KafkaError::ALL {
            let refusal = refusal(*error, "t");
            assert!(
                !unclear.contains(error) || refusal.code.effect() == Effect::Unknown,
                "{error:?} becomes {refusal}"
            );
        }
    }
}
