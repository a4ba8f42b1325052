//! AddPartitionsToTxn. Adding the first partition opens the transaction.

use crate::limits::{PARTITION_BYTES, PARTITIONS_BYTES_MAX, TOPIC_BYTES};
use crate::step::Step;
use crate::transaction::{Outcome, Producer, Transaction, TransactionState};
use kafka::error::KafkaError;
use kafka::messages::AddPartitionsToTxnTopic;

impl Transaction {
    /// Adds partitions to the producer's transaction. `bumps_epoch`: its client follows `transaction.version` 2.
    pub(crate) fn add(
        &mut self,
        step: &mut Step<'_>,
        producer: Producer,
        topics: &[AddPartitionsToTxnTopic],
        bumps_epoch: bool,
    ) -> Result<Producer, KafkaError> {
        let metadata = self.metadata.as_mut().ok_or(KafkaError::InvalidProducerIdMapping)?;
        if matches!(
            metadata.state,
            TransactionState::Prepare(Outcome::Abort) | TransactionState::Complete(Outcome::Abort)
        ) && metadata.is_from_before_bump(producer)
        {
            // The coordinator has already aborted the transaction (timeout or operator). The client learns its new epoch when it aborts,
            // too.
            return Err(KafkaError::TransactionAbortable);
        }
        metadata.validate_producer(producer)?;
        if matches!(metadata.state, TransactionState::Prepare(_)) {
            return Err(KafkaError::ConcurrentTransactions);
        }
        let has_all = |topic: &AddPartitionsToTxnTopic| {
            topic.partitions.iter().all(|partition| metadata.partitions.has(&topic.name, *partition))
        };
        if topics.iter().all(has_all) {
            return Ok(producer);
        }
        if step.links.is_draining_for(step.transactional_id, metadata, topics) {
            return Err(KafkaError::ConcurrentTransactions);
        }
        let bytes =
            |topic: &AddPartitionsToTxnTopic| TOPIC_BYTES + topic.name.len() + PARTITION_BYTES * topic.partitions.len();
        let bytes = metadata.partitions.bytes() + topics.iter().map(bytes).sum::<usize>();
        if step.is_full || bytes > PARTITIONS_BYTES_MAX {
            return Err(KafkaError::PolicyViolation);
        }
        if metadata.state != TransactionState::Ongoing {
            (metadata.state, metadata.previous_id, metadata.started) = (TransactionState::Ongoing, None, step.now.wall);
            let timeout_ms = u64::try_from(metadata.timeout_ms).unwrap_or(0);
            self.timeout_at = Some(step.now.mono.saturating_add(timeout_ms));
        }
        for topic in topics {
            topic.partitions.iter().for_each(|partition| metadata.partitions.add(&topic.name, *partition));
        }
        let updated = step.changed();
        metadata.bumps_epoch = bumps_epoch;
        // While a link drains, this time says when that began.
        if self.abort_at.is_none() {
            metadata.updated = updated;
        }
        Ok(producer)
    }

    /// Refuses records for a partition that does not belong to the producer's open transaction.
    pub(crate) fn verify(&self, producer: Producer, topic: &str, partition: i32) -> Result<(), KafkaError> {
        let metadata = self.metadata.as_ref().ok_or(KafkaError::InvalidProducerIdMapping)?;
        metadata.validate_producer(producer)?;
        let belongs = metadata.state == TransactionState::Ongoing && metadata.partitions.has(topic, partition);
        if belongs { Ok(()) } else { Err(KafkaError::TransactionAbortable) }
    }
}
