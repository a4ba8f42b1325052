//! Questions of other brokers about transactions. Most are requests of Kafka's protocol, and have the same handlers.

use bytes::Bytes;
use kafka::frame::{Request as _, RequestHeader};
use kafka::messages::WriteTxnMarkersRequest;
use protocol::error::{ApiError, ErrorCode};
use protocol::rpc::convert::status;
use protocol::rpc::pb::transactions::v1::transactions_server::Transactions;
use protocol::rpc::pb::transactions::v1::{InquireRequest, InquireResponse, KafkaMessage, TraceRequest, TraceResponse};
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use tonic::{Request, Response, Status};

use crate::limits::TRANSACTION_QUESTIONS_MAX;
use broker_requests::lost_markers;
use broker_requests::transaction_coordinators::traces;

/// The gRPC service `transactions.v1`, which passes Kafka's requests to their handlers.
#[derive(Debug, Clone)]
pub(crate) struct TransactionsService {
    kafka: broker_kafka::Service,
    places: Arc<Semaphore>,
}

impl TransactionsService {
    pub(crate) fn new(kafka: broker_kafka::Service) -> Self {
        Self { kafka, places: Arc::new(Semaphore::new(TRANSACTION_QUESTIONS_MAX)) }
    }
}

/// Takes a slot for a request to a coordinator. A broker that gets none retries. WriteTxnMarkers needs no slot, because
/// the requests that hold slots may be waiting for its markers.
fn place<'a>(places: &'a Semaphore, frame: &Bytes) -> Result<Option<SemaphorePermit<'a>>, ApiError> {
    if RequestHeader::read_fixed(frame).is_ok_and(|(key, ..)| key == WriteTxnMarkersRequest::KEY) {
        return Ok(None);
    }
    let full = |_| ApiError::new(ErrorCode::Overloaded, "too many questions wait for coordinators of transactions");
    places.try_acquire().map(Some).map_err(full)
}

#[tonic::async_trait]
impl Transactions for TransactionsService {
    async fn ask(&self, request: Request<KafkaMessage>) -> Result<Response<KafkaMessage>, Status> {
        let frame = request.into_inner().frame;
        let _place = place(&self.places, &frame).map_err(status)?;
        let frame = self.kafka.answer_broker(frame).await.map_err(status)?;
        Ok(Response::new(KafkaMessage { frame }))
    }

    async fn trace(&self, request: Request<TraceRequest>) -> Result<Response<TraceResponse>, Status> {
        Ok(Response::new(traces::answer(&self.kafka.context, request.into_inner()).await))
    }

    async fn inquire(&self, request: Request<InquireRequest>) -> Result<Response<InquireResponse>, Status> {
        lost_markers::answer(&self.kafka.transactions, request.into_inner()).await.map(Response::new).map_err(status)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka::messages::AddPartitionsToTxnRequest;

    #[test]
    fn markers_are_written_while_many_questions_wait_for_them() {
        let places = Semaphore::new(1);
        let frame = |key: i16| Bytes::from([&key.to_be_bytes()[..], &[0; 6]].concat());
        let (question, marker) = (frame(AddPartitionsToTxnRequest::KEY), frame(WriteTxnMarkersRequest::KEY));
        let waiting = place(&places, &question);
        assert!(waiting.as_ref().is_ok_and(Option::is_some));
        assert_eq!(place(&places, &question).map(drop).map_err(|error| error.code), Err(ErrorCode::Overloaded));
        assert!(place(&places, &marker).is_ok());
        drop(waiting);
        assert!(place(&places, &question).is_ok());
    }
}
