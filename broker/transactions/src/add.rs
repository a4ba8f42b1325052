//! AddPartitionsToTxn. Adding the first partition opens the transaction.

use crate::late_ends::Opening;
use crate::limits::{PARTITION_BYTES, PARTITIONS_BYTES_MAX, TOPIC_BYTES};
use crate::reach::{Reach, groups_in};
use crate::step::Step;
use crate::topic_ids;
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
        let (admission, deferred_bytes) = (self.admit(step, topics), self.deferred_bytes());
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
        if !bumps_epoch && metadata.lineage.doubted == Some(producer.id) {
            // Clients abort, and ask for a new producer id.
            return Err(KafkaError::InvalidProducerIdMapping);
        }
        if matches!(metadata.state, TransactionState::Prepare(_)) {
            return Err(KafkaError::ConcurrentTransactions);
        }
        admission?;
        let has_all = |topic: &AddPartitionsToTxnTopic| {
            metadata.partitions.has_all(&topic.name, step.topic_id(&topic.name), &topic.partitions)
        };
        if topics.iter().all(has_all) && groups_in(topics).all(|group| metadata.reach.groups.contains(group)) {
            return Ok(producer);
        }
        if step.links.is_draining_for(step.transactional_id, metadata, topics) {
            return Err(KafkaError::ConcurrentTransactions);
        }
        let bytes =
            |topic: &AddPartitionsToTxnTopic| TOPIC_BYTES + topic.name.len() + PARTITION_BYTES * topic.partitions.len();
        let bytes = metadata.partitions.bytes() + deferred_bytes + with_partitions(topics).map(bytes).sum::<usize>();
        let is_ongoing = metadata.state == TransactionState::Ongoing;
        let mut reach = if is_ongoing { metadata.reach.clone() } else { Reach::default() };
        reach.groups.extend(groups_in(topics).map(str::to_owned));
        if step.is_full || bytes + reach.bytes() > PARTITIONS_BYTES_MAX {
            return Err(KafkaError::PolicyViolation);
        }
        metadata.reach = reach;
        if !is_ongoing {
            (metadata.state, metadata.previous_id, metadata.started) = (TransactionState::Ongoing, None, step.now.wall);
            metadata.lineage.opened(bumps_epoch);
            let timeout_ms = u64::try_from(metadata.timeout_ms).unwrap_or(0);
            self.timeout_at = Some(step.now.mono.saturating_add(timeout_ms));
            self.opening = Opening::at(step.now.mono);
        }
        for topic in topics {
            metadata.partitions.add(&topic.name, step.topic_id(&topic.name), &topic.partitions);
        }
        let updated = step.changed();
        metadata.bumps_epoch = bumps_epoch;
        // While a link drains, this time says when that began.
        if self.abort_at.is_none() {
            metadata.updated = updated;
        }
        Ok(producer)
    }

    /// Makes the sender retry if it means another topic by a name, or a topic lacks the marker of an earlier transaction. So does a
    /// partition that is newer than the coordinator's image, because it would get no marker.
    fn admit(&self, step: &Step<'_>, topics: &[AddPartitionsToTxnTopic]) -> Result<(), KafkaError> {
        let has_unknown = |wanted: &AddPartitionsToTxnTopic| {
            let count = step.topics.by_name(&wanted.name).map(|topic| topic.partitions.len());
            count.is_some_and(|count| {
                !wanted.partitions.iter().all(|at| usize::try_from(*at).is_ok_and(|at| at < count))
            })
        };
        if topics.iter().any(|topic| topic_ids::mismatched(&topic.name, step.topics).is_some() || has_unknown(topic)) {
            return Err(KafkaError::UnknownTopicOrPartition);
        }
        let must_wait = with_partitions(topics).any(|topic| self.lacks_marker(step.topic_id(&topic.name)));
        if must_wait { Err(KafkaError::ConcurrentTransactions) } else { Ok(()) }
    }

    /// Call this before [`Self::verify`]. A client adds a partition once, by name. If another topic has taken the name since, its
    /// partition joins the transaction here, because it needs a marker too. So does a group that the request names.
    pub(crate) fn add_namesakes(
        &mut self,
        step: &mut Step<'_>,
        producer: Producer,
        topics: &[AddPartitionsToTxnTopic],
    ) -> Result<(), KafkaError> {
        let mut verified = topics.to_vec();
        for AddPartitionsToTxnTopic { name, partitions } in &mut verified {
            partitions.retain(|partition| self.verify(producer, name, *partition).is_ok());
        }
        if with_partitions(&verified).next().is_none() {
            return Ok(());
        }
        let bumps_epoch = self.metadata.as_ref().is_some_and(|metadata| metadata.bumps_epoch);
        self.add(step, producer, &verified, bumps_epoch).map(drop)
    }

    /// Refuses records for a partition that does not belong to the producer's open transaction.
    pub(crate) fn verify(&self, producer: Producer, topic: &str, partition: i32) -> Result<(), KafkaError> {
        let metadata = self.metadata.as_ref().ok_or(KafkaError::InvalidProducerIdMapping)?;
        metadata.validate_producer(producer)?;
        let belongs = metadata.state == TransactionState::Ongoing && metadata.partitions.has_named(topic, partition);
        if belongs { Ok(()) } else { Err(KafkaError::TransactionAbortable) }
    }
}

/// Leaves out the entries of [`topic_ids`].
fn with_partitions(topics: &[AddPartitionsToTxnTopic]) -> impl Iterator<Item = &AddPartitionsToTxnTopic> {
    topics.iter().filter(|topic| !topic.partitions.is_empty())
}
