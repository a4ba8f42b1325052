//! Both ends of the service by which a broker gets batches for its damaged replica from another one.

use protocol::ids::{BrokerId, TopicPartition};
use protocol::rpc::convert::{status, topic_id, topic_id_bytes};
use protocol::rpc::pb::replication::v1::repair_server::Repair;
use protocol::rpc::pb::replication::v1::{ReadStoredRequest, ReadStoredResponse};
use std::ops::Range;
use tonic::{Request, Response, Status};
use transport::channel::repair_client;

use crate::limits::REPAIR_READ_MS;
use broker_engine::mailbox::Shards;
use broker_engine::mailbox::repair::RepairOrder;
use broker_engine::partition::end_of;
use broker_requests::peers::Peers;

#[derive(Debug, Clone)]
pub(super) struct RepairService(pub(super) Shards);

#[tonic::async_trait]
impl Repair for RepairService {
    async fn read_stored(&self, request: Request<ReadStoredRequest>) -> Result<Response<ReadStoredResponse>, Status> {
        let ReadStoredRequest { topic_id: id, partition, from, upto } = request.into_inner();
        let at = TopicPartition { topic: topic_id(&id).map_err(status)?, partition };
        let batches = self.0.of(at).repair(|reply| RepairOrder::Read(at, from..upto, reply)).await;
        Ok(Response::new(ReadStoredResponse { batches: batches.unwrap_or_default() }))
    }
}

/// Another broker's batches with these offsets, up to about `bytes`. None if it does not have them, or does not answer.
pub(super) async fn read(
    peers: &Peers,
    broker: BrokerId,
    at: TopicPartition,
    (mut offsets, bytes): (Range<u64>, usize),
) -> Option<Vec<u8>> {
    let mut batches = Vec::new();
    while !offsets.is_empty() && batches.len() < bytes {
        let (topic_id, partition) = (topic_id_bytes(at.topic), at.partition);
        let request = ReadStoredRequest { topic_id, partition, from: offsets.start, upto: offsets.end };
        let call = |channel| async move { repair_client(channel).read_stored(request).await };
        let part = peers.call(broker, REPAIR_READ_MS, call).await.ok()?.batches;
        offsets.start = end_of(&part)?;
        batches.extend_from_slice(&part);
    }
    Some(batches)
}
