//! Tells a mirror that begins above offset 0 which of the batches below may still be retried. It never gets a part of that list.

use kafka::error::KafkaError;
use kafka::messages::{FetchPartition, FetchResponseDeletedBatch, FetchResponsePartitionData};
use protocol::ids::TopicPartition;
use transport::budget::Held;

use crate::limits::DELETED_BATCHES_MAX;
use crate::service::epoch;
use broker_replica::producers::StoredBatch;
use broker_requests::Context;
use broker_requests::producers::batches_for_mirror;

/// How many batches a response lists so far.
#[derive(Debug, Default)]
pub(super) struct DeletedBatches(usize);

impl DeletedBatches {
    /// Adds them to a partition that was read, or gives it an error after which the mirror asks again.
    pub(super) async fn add(
        &mut self,
        context: &Context,
        (at, asked): (TopicPartition, &FetchPartition),
        partition: &mut FetchResponsePartitionData,
        held: &mut Held,
    ) {
        if partition.error_code != KafkaError::None.code() {
            return;
        }
        let found = match epoch(asked.current_leader_epoch).filter(|_| self.0 < DELETED_BATCHES_MAX) {
            Some(epoch) => batches_for_mirror(context, at, epoch, asked.fetch_offset.cast_unsigned()).await,
            None => None,
        };
        self.0 += found.as_ref().map_or(0, Vec::len);
        match found.filter(|batches| held.resize(held.bytes() + size_of_val(batches.as_slice()))) {
            Some(batches) => partition.deleted_batches = batches.iter().map(message).collect(),
            None => partition.error_code = KafkaError::OffsetNotAvailable.code(),
        }
    }
}

fn message(&StoredBatch { sequence, base, end }: &StoredBatch) -> FetchResponseDeletedBatch {
    FetchResponseDeletedBatch {
        producer_id: sequence.producer,
        producer_epoch: sequence.epoch,
        first_sequence: sequence.first,
        last_sequence: sequence.last,
        max_timestamp: sequence.max_timestamp,
        is_append_time: sequence.is_append_time,
        checksum: sequence.checksum.cast_signed(),
        base_offset: base.cast_signed(),
        end_offset: end.cast_signed(),
    }
}
