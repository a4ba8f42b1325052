//! Dispatches each request to its handler, or holds it until the previous transaction is complete.
//!
//! Kafka answers `CONCURRENT_TRANSACTIONS` in that case, and clients then back off for longer than completion usually takes.

use crate::describe;
use crate::fates::Fate;
use crate::limits::ID_BYTES_MAX;
use crate::notes;
use crate::reach::group_entry;
use crate::requests::{LinkRefusal, Request, RequestId, Response};
use crate::settings::Settings;
use crate::step::Step;
use crate::transaction::{Producer, Transaction};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::ConnectionId;

/// The first version of AddPartitionsToTxn that brokers send.
pub(crate) const SENT_BY_BROKERS_SINCE: i16 = 4;

#[derive(Debug)]
pub(crate) struct PendingRequest {
    pub(crate) id: RequestId,
    pub(crate) version: i16,
    pub(crate) connection: Option<ConnectionId>,
    pub(crate) request: Request,
    /// Until when it may wait for the previous transaction.
    pub(crate) deadline: u64,
}

impl PendingRequest {
    /// Answers at once with an error. The error must not depend on uncommitted state.
    pub(crate) fn refuse(self, step: &mut Step<'_>, error: KafkaError) {
        step.reply_now(self.id, self.response(Err(error)));
    }

    /// Builds the response. On success, `result` has the producer id and epoch with which the client continues.
    pub(crate) fn response(&self, result: Result<Producer, KafkaError>) -> Response {
        let error = result.err().map_or(KafkaError::None, |error| self.error_for_version(error));
        let (error_code, throttle_time_ms) = (error.code(), 0);
        let Producer { id: producer_id, epoch: producer_epoch } = result.unwrap_or(Producer { id: -1, epoch: -1 });
        match &self.request {
            Request::InitProducerId(_) => {
                let response = InitProducerIdResponse { error_code, producer_id, producer_epoch, ..Default::default() };
                Response::InitProducerId(response)
            }
            Request::AddPartitions(request) => Response::AddPartitions(by_partition(request, |_, _| error)),
            Request::AddOffsets(..) => Response::AddOffsets(AddOffsetsToTxnResponse { throttle_time_ms, error_code }),
            Request::End(_) | Request::EndWithPermits(..) => {
                Response::End(EndTxnResponse { throttle_time_ms, error_code, producer_id, producer_epoch })
            }
            Request::Describe(id) => Response::Describe(describe::unknown(id, error)),
            Request::List(_) => Response::List(ListTransactionsResponse { error_code, ..Default::default() }),
            Request::Abort(_) => Response::Abort(error),
            Request::Link(_) => Response::Link(Err(LinkRefusal::NotHeld)),
            Request::Inquire(inquiries) => Response::Inquire(vec![Fate::Unanswered; inquiries.len()]),
        }
    }

    /// Replaces errors that this request version does not have by their older equivalents.
    fn error_for_version(&self, error: KafkaError) -> KafkaError {
        let (fenced_since, abortable_since) = match self.request {
            Request::InitProducerId(_) => (4, 5),
            Request::AddPartitions(_) => (2, 5),
            _ => (2, 4),
        };
        match error {
            KafkaError::ProducerFenced if self.version < fenced_since => KafkaError::InvalidProducerEpoch,
            KafkaError::TransactionAbortable if self.version < abortable_since => KafkaError::InvalidTxnState,
            error => error,
        }
    }
}

/// The transactional id that a request is about.
pub(crate) fn transactional_id(request: &Request) -> &str {
    match request {
        Request::InitProducerId(request) => request.transactional_id.as_deref().unwrap_or_default(),
        Request::AddPartitions(request) => &request.transactional_id,
        Request::AddOffsets(request, _) => &request.transactional_id,
        Request::End(request) | Request::EndWithPermits(request, _) => &request.transactional_id,
        Request::Describe(id) => id,
        Request::Abort(target) => &target.transactional_id,
        Request::List(_) | Request::Link(_) | Request::Inquire(_) => "",
    }
}

/// Whether granting the request can increase the coordinator's memory use.
pub(crate) fn adds_state(request: &Request) -> bool {
    match request {
        Request::InitProducerId(_) | Request::AddOffsets(..) => true,
        Request::AddPartitions(request) => !request.verify_only,
        Request::End(_) | Request::EndWithPermits(..) | Request::Abort(_) => false,
        Request::Describe(_) | Request::List(_) | Request::Link(_) | Request::Inquire(_) => false,
    }
}

/// Whether the request comes from a producer that has an id already.
fn continues_producer(request: &Request) -> bool {
    match request {
        Request::InitProducerId(request) => request.producer_id >= 0,
        Request::AddPartitions(_) | Request::AddOffsets(..) | Request::End(_) | Request::EndWithPermits(..) => true,
        Request::Abort(_) | Request::Describe(_) | Request::List(_) | Request::Link(_) | Request::Inquire(_) => false,
    }
}

/// Refuses requests that make no sense, whatever the state.
pub(crate) fn check(request: &Request, settings: &Settings) -> Result<(), KafkaError> {
    if !(1..=ID_BYTES_MAX).contains(&transactional_id(request).len()) {
        return Err(KafkaError::InvalidRequest);
    }
    match request {
        Request::InitProducerId(request)
            if !(1..=settings.transaction_timeout_max_ms).contains(&request.transaction_timeout_ms) =>
        {
            Err(KafkaError::InvalidTransactionTimeout)
        }
        _ => Ok(()),
    }
}

/// Answers a request about a transactional id, or leaves that to a later step.
pub(crate) fn answer(transaction: &mut Transaction, step: &mut Step<'_>, pending: PendingRequest) {
    if let Some(error) = transaction.refusal_by_links(step, &pending) {
        return pending.refuse(step, error);
    }
    let is_fenced = transaction.metadata.as_ref().is_some_and(|metadata| metadata.lineage.is_fenced);
    let result = match &pending.request {
        request if is_fenced && continues_producer(request) => Err(KafkaError::ProducerFenced),
        Request::InitProducerId(request) => transaction.init(step, request),
        Request::AddPartitions(request) => {
            let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
            if request.verify_only {
                let added = transaction.add_namesakes(step, producer, &request.topics);
                let error = |topic: &str, partition: i32| {
                    let verified = transaction.verify(producer, topic, partition).and(added);
                    verified.err().map_or(KafkaError::None, |error| pending.error_for_version(error))
                };
                let mut result = by_partition(request, error);
                let number = transaction.metadata.as_ref().and_then(|metadata| metadata.lineage.number());
                result.topic_results.extend(number.map(notes::for_confirmation));
                return step.reply(pending.id, Response::AddPartitions(result));
            }
            transaction.add(step, producer, &request.topics, pending.version >= SENT_BY_BROKERS_SINCE)
        }
        Request::AddOffsets(request, partition) => {
            let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };
            let partitions = vec![partition.index];
            let topic = AddPartitionsToTxnTopic { name: partition.topic.clone(), partitions };
            // This saves the append for the group's confirmation. If its link is closed, its coordinator tells the client.
            let is_open = step.links.all.of_group(&request.group_id).is_none_or(|link| link.state.takes_writes());
            let topics: Vec<_> = [topic].into_iter().chain(is_open.then(|| group_entry(&request.group_id))).collect();
            transaction.add(step, producer, &topics, false)
        }
        Request::End(request) | Request::EndWithPermits(request, _) => {
            transaction.end(step, request, pending.version, pending.connection)
        }
        Request::Abort(target) => match target.started_ms.zip(transaction.metadata.as_ref()) {
            Some((started, metadata)) if started != metadata.started => Err(KafkaError::OperationNotAttempted),
            _ => transaction.abort(step),
        },
        Request::Describe(id) => {
            return step.reply(pending.id, Response::Describe(describe::one(id, transaction)));
        }
        Request::List(_) | Request::Link(_) | Request::Inquire(_) => Err(KafkaError::InvalidRequest),
    };
    if result.is_ok() && matches!(pending.request, Request::AddPartitions(_) | Request::AddOffsets(..)) {
        transaction.opening.added_on(pending.connection);
    }
    let pending = match result {
        Err(KafkaError::ConcurrentTransactions) => transaction.postpone(step, pending),
        _ => Some(pending),
    };
    if let Some(pending) = pending {
        step.reply(pending.id, pending.response(result));
    }
}

/// A result for each partition of the request.
fn by_partition(
    request: &AddPartitionsToTxnTransaction,
    error: impl Fn(&str, i32) -> KafkaError,
) -> AddPartitionsToTxnResult {
    let topic = |topic: &AddPartitionsToTxnTopic| {
        let partition = |partition: &i32| AddPartitionsToTxnPartitionResult {
            partition_index: *partition,
            partition_error_code: error(&topic.name, *partition).code(),
        };
        let results_by_partition = topic.partitions.iter().map(partition).collect();
        AddPartitionsToTxnTopicResult { name: topic.name.clone(), results_by_partition }
    };
    let topic_results = request.topics.iter().map(topic).collect();
    AddPartitionsToTxnResult { transactional_id: request.transactional_id.clone(), topic_results }
}
