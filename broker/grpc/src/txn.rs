//! The transaction service for applications. It only translates to Kafka's requests and forwards them; coordinators
//! decide.

use kafka::error::KafkaError;
use kafka::messages as k;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert::status;
use protocol::rpc::pb::txn::v1::txn_server::Txn;
use protocol::rpc::pb::txn::v1::*;
use tonic::{Request, Response, Status};
use transactions::{Request as Question, Response as Answer};

use crate::gate::caller;
use crate::group_messages;
use crate::groups::{GroupsService, mismatch};
use broker_links::Named;
use broker_links::steering::Use;
use broker_requests::groups::refused;
use broker_requests::transaction_coordinators::{self as coordinators, Transactions, refusal};
use broker_requests::{Caller, Listener, transaction_offsets};

/// The versions of Kafka's requests whose semantics `txn.v1` has: the producer's epoch rises with each transaction, and
/// brokers add its partitions.
const INIT_PRODUCER: i16 = 5;
const COMMIT_OFFSETS: i16 = 5;
const END: i16 = 5;
/// Requests with one meaning in all versions.
const ANY: i16 = 0;

/// Why a broker does not list its transactional ids.
const TOO_MANY_LISTED: &str = "this broker has too many transactional ids for one list: \
    ask for open transactions only, as `seawall txn list --open-for 1s` does";

/// Cheap to clone.
#[derive(Debug, Clone)]
pub struct TxnService {
    pub groups: GroupsService,
    pub transactions: Transactions,
}

fn application<T>(request: &Request<T>) -> Caller {
    caller(Listener::Client, request.extensions())
}

/// The error of a response, if it has one.
fn check(code: i16, id: &str) -> Result<(), Status> {
    match KafkaError::from_code(code).unwrap_or(KafkaError::UnknownServerError) {
        KafkaError::None => Ok(()),
        error => Err(status(refusal(error, id))),
    }
}

/// Id and epoch of a producer. A client without one says -1.
fn given(producer: Option<Producer>) -> Result<(i64, i16), Status> {
    let Producer { id, epoch } = producer.unwrap_or(Producer { id: -1, epoch: -1 });
    let too_high = |_| ApiError::bad(ErrorCode::InvalidRequest, "epoch", epoch, format!("0 to {}", i16::MAX));
    i16::try_from(epoch).map(|epoch| (id, epoch)).map_err(|error| status(too_high(error)))
}

fn producer(id: i64, epoch: i16) -> Option<Producer> {
    Some(Producer { id, epoch: epoch.into() })
}

fn commit_in_transaction(
    transactional_id: String,
    (producer_id, producer_epoch): (i64, i16),
    commit: k::OffsetCommitRequest,
) -> k::TxnOffsetCommitRequest {
    let partition = |partition: k::OffsetCommitRequestPartition| k::TxnOffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    };
    let topic = |topic: k::OffsetCommitRequestTopic| k::TxnOffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    k::TxnOffsetCommitRequest {
        transactional_id,
        group_id: commit.group_id,
        producer_id,
        producer_epoch,
        generation_id_or_member_epoch: commit.generation_id_or_member_epoch,
        member_id: commit.member_id,
        group_instance_id: commit.group_instance_id,
        topics: commit.topics.into_iter().map(topic).collect(),
    }
}

fn as_commit_answer(answer: k::TxnOffsetCommitResponse) -> k::OffsetCommitResponse {
    let partition = |partition: k::TxnOffsetCommitResponsePartition| k::OffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: partition.error_code,
    };
    let topic = |topic: k::TxnOffsetCommitResponseTopic| k::OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    k::OffsetCommitResponse { topics: answer.topics.into_iter().map(topic).collect(), ..Default::default() }
}

/// Whether an error of an offset commit concerns the transaction rather than the group.
fn is_of_transaction(error: KafkaError) -> bool {
    use KafkaError as K;
    matches!(
        error,
        K::InvalidProducerEpoch
            | K::InvalidProducerIdMapping
            | K::InvalidTxnState
            | K::TransactionAbortable
            | K::TransactionalIdAuthorizationFailed
    )
}

fn described(
    coordinator_id: u32,
    found: k::DescribeTransactionsResponseTransactionState,
) -> DescribeTransactionResponse {
    let topic = |topic: k::DescribeTransactionsResponseTopicData| TopicPartitions {
        topic: topic.topic,
        partitions: topic.partitions.into_iter().map(i32::cast_unsigned).collect(),
    };
    DescribeTransactionResponse {
        coordinator_id,
        producer: producer(found.producer_id, found.producer_epoch),
        state: found.transaction_state,
        timeout_ms: u32::try_from(found.transaction_timeout_ms).unwrap_or_default(),
        started_ms: found.transaction_start_time_ms,
        topics: found.topics.into_iter().map(topic).collect(),
    }
}

impl TxnService {
    /// Asks the coordinator of a transactional id.
    async fn ask(&self, caller: &Caller, id: &str, version: i16, question: Question) -> Result<Answer, Status> {
        if matches!(question, Question::InitProducerId(_) | Question::End(_)) {
            self.groups.links.admit(caller, Named::TransactionalId(id), Use::Write).await.map_err(status)?;
        }
        let answer = coordinators::ask(&self.transactions, &self.groups.admin, caller, id, (version, question)).await;
        answer.map_err(status)
    }
}

#[tonic::async_trait]
impl Txn for TxnService {
    async fn begin_producer(
        &self,
        request: Request<BeginProducerRequest>,
    ) -> Result<Response<BeginProducerResponse>, Status> {
        let (caller, request) = (application(&request), request.into_inner());
        let (producer_id, producer_epoch) = given(request.producer)?;
        let id = request.transactional_id;
        let question = k::InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: i32::try_from(request.timeout_ms).unwrap_or(i32::MAX),
            producer_id,
            producer_epoch,
            ..Default::default()
        };
        let answer = self.ask(&caller, &id, INIT_PRODUCER, Question::InitProducerId(question)).await?;
        let Answer::InitProducerId(answer) = answer else { return Err(status(mismatch())) };
        check(answer.error_code, &id)?;
        Ok(Response::new(BeginProducerResponse { producer: producer(answer.producer_id, answer.producer_epoch) }))
    }

    async fn commit_offsets(
        &self,
        request: Request<CommitOffsetsRequest>,
    ) -> Result<Response<CommitOffsetsResponse>, Status> {
        let caller = Caller { sequence: request.get_ref().sequence, ..application(&request) };
        let request = request.into_inner();
        caller.expect_client().map_err(status)?;
        let (id, group, producer) = (request.transactional_id, request.group, given(request.producer)?);
        let (member_id, member_epoch, offsets) = (request.member_id, request.member_epoch, request.offsets);
        let is_member = !member_id.is_empty();
        let commit = protocol::rpc::pb::groups::v1::CommitRequest {
            group: group.clone(),
            member_id,
            member_epoch,
            offsets,
            sequence: 0,
        };
        let commit = group_messages::commit(commit).map_err(status)?;
        let commit = commit_in_transaction(id.clone(), producer, commit);
        self.groups.links.admit(&caller, Named::Group(&group), Use::Write).await.map_err(status)?;
        let groups = &self.groups.coordinators;
        match transaction_offsets::commit(groups, &self.transactions, &caller, COMMIT_OFFSETS, &commit).await {
            Ok(answer) => {
                let refused = group_messages::commit_answer(&group, is_member, as_commit_answer(answer)).refused;
                Ok(Response::new(CommitOffsetsResponse { refused }))
            }
            Err(error) if is_of_transaction(error) => Err(status(refusal(error, &id))),
            Err(error) => {
                if error == KafkaError::NotCoordinator {
                    transaction_offsets::expect_links_open(&groups.images.load(), &commit).map_err(status)?;
                }
                Err(status(refused(groups, &self.groups.admin, &caller, &group, error).await))
            }
        }
    }

    async fn end_transaction(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Result<Response<EndTransactionResponse>, Status> {
        let (caller, request) = (application(&request), request.into_inner());
        let (producer_id, producer_epoch) = given(request.producer)?;
        let (id, committed) = (request.transactional_id, request.commit);
        let question = k::EndTxnRequest { transactional_id: id.clone(), producer_id, producer_epoch, committed };
        let answer = self.ask(&caller, &id, END, Question::End(question)).await?;
        let Answer::End(answer) = answer else { return Err(status(mismatch())) };
        check(answer.error_code, &id)?;
        Ok(Response::new(EndTransactionResponse { producer: producer(answer.producer_id, answer.producer_epoch) }))
    }

    async fn list_transactions(
        &self,
        request: Request<ListTransactionsRequest>,
    ) -> Result<Response<ListTransactionsResponse>, Status> {
        let caller = application(&request);
        let duration_filter = match request.into_inner().open_for_ms {
            0 => -1,
            open_for_ms => i64::try_from(open_for_ms).unwrap_or(i64::MAX),
        };
        let wanted = k::ListTransactionsRequest { duration_filter, ..Default::default() };
        let before = self.transactions.coordinators.images.load();
        let listed = coordinators::list(&self.transactions, &caller, ANY, &wanted).await;
        if let Some(error) = KafkaError::from_code(listed.error_code).filter(|error| *error != KafkaError::None) {
            let refusal = match error {
                KafkaError::PolicyViolation => ApiError::new(ErrorCode::InvalidRequest, TOO_MANY_LISTED),
                error => ApiError::new(refusal(error, "").code, "not all transactions can be listed yet"),
            };
            return Err(status(refusal));
        }
        let one = |listed: k::ListTransactionsResponseTransactionState| ListedTransaction {
            transactional_id: listed.transactional_id,
            producer_id: listed.producer_id,
            state: listed.transaction_state,
        };
        let transactions = listed.transaction_states.into_iter().map(one).collect();
        let coverage = Some(self.transactions.coordinators.coverage(&before));
        Ok(Response::new(ListTransactionsResponse { transactions, coverage }))
    }

    async fn describe_transaction(
        &self,
        request: Request<DescribeTransactionRequest>,
    ) -> Result<Response<DescribeTransactionResponse>, Status> {
        let (caller, id) = (application(&request), request.into_inner().transactional_id);
        let answer = self.ask(&caller, &id, ANY, Question::Describe(id.clone())).await?;
        let Answer::Describe(found) = answer else { return Err(status(mismatch())) };
        check(found.error_code, &id)?;
        Ok(Response::new(described(self.transactions.me.0, found)))
    }

    async fn abort_transaction(
        &self,
        request: Request<AbortTransactionRequest>,
    ) -> Result<Response<AbortTransactionResponse>, Status> {
        let caller = application(&request);
        let AbortTransactionRequest { transactional_id: id, started_ms } = request.into_inner();
        let target = transactions::AbortTarget { transactional_id: id.clone(), started_ms };
        let answer = self.ask(&caller, &id, END, Question::Abort(target)).await?;
        let Answer::Abort(outcome) = answer else { return Err(status(mismatch())) };
        check(outcome.code(), &id)?;
        Ok(Response::new(AbortTransactionResponse {}))
    }
}
