//! What operators see of transactions.

use crate::limits::{PATTERN_BYTES_MAX, PATTERN_PROGRAM_BYTES_MAX};
use crate::requests::Now;
use crate::transaction::{STATES, Transaction};
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::pattern::{Alphabet, Options, Pattern};

/// States that Kafka's tools know, but that this coordinator never reports.
const UNUSED_KAFKA_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

/// Transactional ids can be any text.
const ID_PATTERNS: Options = Options {
    alphabet: Alphabet::Unicode,
    text_bytes_max: PATTERN_BYTES_MAX,
    program_bytes_max: PATTERN_PROGRAM_BYTES_MAX,
};

/// Describes one transactional id. While its transaction is being completed, only the partitions that still lack a
/// marker are listed.
pub(crate) fn one(id: &str, transaction: &Transaction) -> DescribeTransactionsResponseTransactionState {
    let Some(metadata) = &transaction.metadata else { return unknown(id, KafkaError::TransactionalIdNotFound) };
    let partitions =
        transaction.pending_markers.as_ref().map_or(&metadata.partitions, |pending_markers| &pending_markers.left);
    let topic = |(topic, partitions)| DescribeTransactionsResponseTopicData { topic, partitions };
    DescribeTransactionsResponseTransactionState {
        error_code: 0,
        transactional_id: id.to_owned(),
        transaction_state: metadata.state.name().to_owned(),
        transaction_timeout_ms: metadata.timeout_ms,
        transaction_start_time_ms: metadata.started,
        producer_id: metadata.producer.id,
        producer_epoch: metadata.producer.epoch,
        topics: partitions.topics().map(topic).collect(),
    }
}

/// A description that consists only of an error.
pub(crate) fn unknown(id: &str, error: KafkaError) -> DescribeTransactionsResponseTransactionState {
    let transactional_id = id.to_owned();
    DescribeTransactionsResponseTransactionState { error_code: error.code(), transactional_id, ..Default::default() }
}

/// The transactional ids that pass all filters of the request.
pub(crate) fn list<'a>(
    transactions: impl Iterator<Item = (&'a String, &'a Transaction)>,
    request: &ListTransactionsRequest,
    now: Now,
) -> ListTransactionsResponse {
    let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
    let Ok(pattern) = pattern.map(|text| Pattern::new(text, ID_PATTERNS)).transpose() else {
        let error_code = KafkaError::InvalidRegularExpression.code();
        return ListTransactionsResponse { error_code, ..Default::default() };
    };
    let (states, producers) = (&request.state_filters, &request.producer_id_filters);
    let lasts = |transaction: &Transaction, started: i64| {
        transaction.is_open() && now.wall.saturating_sub(started) > request.duration_filter
    };
    let listed = transactions.filter_map(|(id, transaction)| {
        let metadata = transaction.metadata.as_ref()?;
        let state = metadata.state.name();
        let is_wanted = (states.is_empty() || states.iter().any(|wanted| wanted == state))
            && (producers.is_empty() || producers.contains(&metadata.producer.id))
            && (request.duration_filter < 0 || lasts(transaction, metadata.started))
            && pattern.as_ref().is_none_or(|pattern| pattern.matches(id));
        is_wanted.then(|| ListTransactionsResponseTransactionState {
            transactional_id: id.clone(),
            producer_id: metadata.producer.id,
            transaction_state: state.to_owned(),
        })
    });
    let is_known = |state: &str| STATES.iter().any(|(_, name)| *name == state) || UNUSED_KAFKA_STATES.contains(&state);
    ListTransactionsResponse {
        transaction_states: listed.collect(),
        unknown_state_filters: states.iter().filter(|state| !is_known(state)).cloned().collect(),
        ..Default::default()
    }
}
