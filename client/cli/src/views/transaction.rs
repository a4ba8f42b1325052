//! Views of transactional ids and their transactions.

use super::TopicPartitions;
use client_core::admin::Listing;
use client_core::admin::wire_txn as wire;
use client_core::limits::TRANSACTIONS_ASKED_TOGETHER;
use client_core::{Admin, Error};
use futures_util::future::join_all;
use protocol::error::ErrorCode;
use serde::Serialize;
use std::time::Duration;

/// Whether a transaction in this state holds up consumers with `isolation.level=read_committed`.
pub fn is_open(state: &str) -> bool {
    matches!(state, "Ongoing" | "PrepareCommit" | "PrepareAbort")
}

/// `txn list`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TransactionList {
    pub transactions: Vec<Transaction>,
}

impl TransactionList {
    /// All transactional ids, or only those whose transaction has been open for longer than `open_for`, or is open and has written
    /// to `topic`.
    pub async fn gather(admin: &Admin, open_for: Option<Duration>, topic: Option<&str>) -> Result<Self, Error> {
        Self::gather_available(admin, open_for, topic).await?.complete()
    }

    /// Leaves out the ids that have no coordinator.
    pub async fn gather_available(
        admin: &Admin,
        open_for: Option<Duration>,
        topic: Option<&str>,
    ) -> Result<Listing<Self>, Error> {
        if let Some(topic) = topic {
            admin.expect_topic(topic).await?;
        }
        // Only open transactions have topics. The shortest duration makes the brokers leave out all others.
        let open_for = open_for.or(topic.map(|_| Duration::from_millis(1)));
        let Listing { found: listed, missing } = admin.list_available_transactions(open_for).await?;
        let mut transactions = Vec::with_capacity(listed.len());
        for chunk in listed.chunks(TRANSACTIONS_ASKED_TOGETHER) {
            let requests: Vec<_> = chunk.iter().map(|listed| describe_if_open(admin, listed)).collect();
            for (listed, answer) in chunk.iter().zip(join_all(requests).await) {
                let open = match answer {
                    // The id has expired since it was listed.
                    Err(error) if error.code() == Some(ErrorCode::UnknownTransactionalId) => continue,
                    answer => answer?,
                };
                if topic.is_none_or(|topic| open.iter().flat_map(|open| &open.topics).any(|part| part.topic == topic)) {
                    transactions.push(Transaction::new(listed, open.as_ref()));
                }
            }
        }
        Ok(Listing { found: Self { transactions }, missing })
    }
}

/// `None` if the transaction was not open when it was listed, or has ended since.
async fn describe_if_open(
    admin: &Admin,
    listed: &wire::ListedTransaction,
) -> Result<Option<wire::DescribeTransactionResponse>, Error> {
    if !is_open(&listed.state) {
        return Ok(None);
    }
    let described = admin.describe_transaction(&listed.transactional_id).await?;
    Ok(is_open(&described.state).then_some(described))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Transaction {
    pub transactional_id: String,
    pub state: String,
    pub producer_id: i64,
    /// When the open transaction began, in ms since 1970.
    pub started_ms: Option<i64>,
    /// The number of partitions in the open transaction.
    pub partitions: Option<usize>,
}

impl Transaction {
    /// `open` describes the transaction if it is open.
    pub fn new(listed: &wire::ListedTransaction, open: Option<&wire::DescribeTransactionResponse>) -> Self {
        Self {
            transactional_id: listed.transactional_id.clone(),
            state: open.map_or(&listed.state, |open| &open.state).clone(),
            producer_id: listed.producer_id,
            started_ms: open.map(|open| open.started_ms),
            partitions: open.map(|open| open.topics.iter().map(|topic| topic.partitions.len()).sum()),
        }
    }
}

/// `txn describe`.
#[derive(Debug, Clone, Default, Serialize)]
pub struct TransactionDescriptions {
    pub transactions: Vec<TransactionDetails>,
    /// Why the other requested ids could not be described.
    #[serde(skip)]
    pub errors: Vec<Error>,
}

impl TransactionDescriptions {
    pub async fn gather(admin: &Admin, ids: &[String]) -> Self {
        let mut view = Self::default();
        for id in ids {
            match admin.describe_transaction(id).await {
                Ok(answer) => view.transactions.push(TransactionDetails::new(id, &answer)),
                Err(error) => view.errors.push(error),
            }
        }
        view
    }
}

/// The latest transaction of a transactional id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct TransactionDetails {
    pub transactional_id: String,
    pub state: String,
    pub producer_id: i64,
    pub producer_epoch: i32,
    /// The id of the broker that coordinates it.
    pub coordinator: u32,
    pub timeout_ms: u32,
    /// In ms since 1970; `None` if the id has not had a transaction yet.
    pub started_ms: Option<i64>,
    /// The partitions of an open transaction. While it is ending, those that do not have its marker yet.
    pub topics: Vec<TopicPartitions>,
}

impl TransactionDetails {
    pub fn new(transactional_id: &str, answer: &wire::DescribeTransactionResponse) -> Self {
        let producer = answer.producer.unwrap_or_default();
        let topic = |part: &wire::TopicPartitions| TopicPartitions {
            topic: part.topic.clone(),
            partitions: part.partitions.clone(),
        };
        Self {
            transactional_id: transactional_id.to_owned(),
            state: answer.state.clone(),
            producer_id: producer.id,
            producer_epoch: producer.epoch,
            coordinator: answer.coordinator_id,
            timeout_ms: answer.timeout_ms,
            started_ms: (answer.started_ms >= 0).then_some(answer.started_ms),
            topics: answer.topics.iter().map(topic).collect(),
        }
    }
}

/// `txn abort`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AbortedTransactions {
    /// Their transactional ids.
    pub aborted: Vec<String>,
}
