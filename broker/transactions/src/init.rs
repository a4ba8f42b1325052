//! InitProducerId: fences the previous producer with the same transactional id, and aborts its open transaction.

use crate::end::EpochChange;
use crate::partitions::Partitions;
use crate::reach::Reach;
use crate::step::Step;
use crate::transaction::{Outcome, PRODUCER_EPOCH_MAX, Producer, Transaction, TransactionMetadata, TransactionState};
use kafka::error::KafkaError;
use kafka::messages::InitProducerIdRequest;

impl Transaction {
    /// Assigns the producer id and epoch.
    pub(crate) fn init(
        &mut self,
        step: &mut Step<'_>,
        request: &InitProducerIdRequest,
    ) -> Result<Producer, KafkaError> {
        let (id, epoch, timeout_ms) = (request.producer_id, request.producer_epoch, request.transaction_timeout_ms);
        // A client that sends its current id and epoch is recovering from an error (KIP-360). That works unless another producer has fenced
        // it.
        let client = (id >= 0).then_some(Producer { id, epoch });
        let Some(metadata) = &self.metadata else {
            if client.is_some() && step.may_have_lost_id() {
                return Err(KafkaError::ProducerFenced);
            }
            if step.is_full {
                return Err(KafkaError::PolicyViolation);
            }
            let producer = Producer { id: step.new_producer_id()?, epoch: 0 };
            return Ok(self.begin(step, producer, None, timeout_ms));
        };
        let current = metadata.current();
        let is_repeated = client.is_some_and(|client| metadata.is_from_before_bump(client));
        if client.is_some_and(|client| client != current) && !is_repeated {
            return Err(KafkaError::ProducerFenced);
        }
        match metadata.state {
            TransactionState::Empty | TransactionState::Complete(_) => {}
            TransactionState::Prepare(_) => return Err(KafkaError::ConcurrentTransactions),
            TransactionState::Ongoing => {
                self.close(
                    step,
                    Outcome::Abort,
                    if client.is_some() { EpochChange::Bump } else { EpochChange::Fence },
                )?;
                return self.init(step, request);
            }
        }
        let producer = match current {
            // A retry: the response with the current epoch was lost.
            _ if is_repeated => current,
            _ if current.epoch >= PRODUCER_EPOCH_MAX || metadata.lineage.is_retiring => {
                Producer { id: step.new_producer_id()?, epoch: 0 }
            }
            Producer { id, epoch } => Producer { id, epoch: epoch + 1 },
        };
        Ok(self.begin(step, producer, client.map(|client| client.id), timeout_ms))
    }

    fn begin(
        &mut self,
        step: &mut Step<'_>,
        producer: Producer,
        previous_id: Option<i64>,
        timeout_ms: i32,
    ) -> Producer {
        let former = self.metadata.as_ref().map(TransactionMetadata::current);
        let mut lineage = self.metadata.take().map(|metadata| metadata.lineage).unwrap_or_default();
        (lineage.checked_in, lineage.is_fenced) = (step.epochs.map(|epochs| epochs.current), false);
        lineage.advance(former, producer);
        self.metadata = Some(TransactionMetadata {
            state: TransactionState::Empty,
            producer,
            next_id: None,
            previous_id,
            timeout_ms,
            partitions: Partitions::default(),
            started: -1,
            updated: step.changed(),
            bumps_epoch: false,
            lineage,
            reach: Reach::default(),
        });
        producer
    }
}
