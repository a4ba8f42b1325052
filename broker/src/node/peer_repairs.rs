//! Both ends of the service by which a broker gets batches for its damaged replica from another one, and epochs for a moved one.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, TopicPartition};
use protocol::rpc::convert::{status, topic_id, topic_id_bytes};
use protocol::rpc::pb::replication::v1::repair_server::Repair;
use protocol::rpc::pb::replication::v1::{
    Basis, EpochStart, ReadEpochsRequest, ReadEpochsResponse, ReadStoredRequest, ReadStoredResponse,
};
use std::ops::Range;
use tonic::{Request, Response, Status};
use transport::channel::repair_client;

use crate::limits::REPAIR_READ_MS;
use broker_engine::mailbox::Shards;
use broker_engine::mailbox::repair::RepairOrder;
use broker_engine::partition::end_of;
use broker_engine::partition::moved_logs::History;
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

    async fn read_epochs(&self, request: Request<ReadEpochsRequest>) -> Result<Response<ReadEpochsResponse>, Status> {
        let ReadEpochsRequest { topic_id: id, partition, leader_epoch } = request.into_inner();
        let at = TopicPartition { topic: topic_id(&id).map_err(status)?, partition };
        let history = self.0.of(at).repair(|reply| RepairOrder::History(at, LeaderEpoch(leader_epoch), reply)).await;
        let refusal =
            || status(ApiError::new(ErrorCode::NotLeader, "no high watermark of that leader epoch is known here"));
        let History { epochs, high_watermark, basis } = history.ok_or_else(refusal)?;
        let epochs = epochs.iter().map(|it| EpochStart { epoch: it.epoch, start_offset: it.start }).collect();
        let basis =
            basis.map(|log::Basis { end, epoch, edition, salvaged_in }| Basis { end, epoch, edition, salvaged_in });
        Ok(Response::new(ReadEpochsResponse { epochs, high_watermark, basis }))
    }
}

/// None if the broker does not lead in this epoch, or does not answer.
pub(super) async fn history(
    peers: &Peers,
    leader: BrokerId,
    at: TopicPartition,
    epoch: LeaderEpoch,
) -> Option<History> {
    let request =
        ReadEpochsRequest { topic_id: topic_id_bytes(at.topic), partition: at.partition, leader_epoch: epoch.0 };
    let call = |channel| async move { repair_client(channel).read_epochs(request).await };
    let ReadEpochsResponse { epochs, high_watermark, basis } = peers.call(leader, REPAIR_READ_MS, call).await.ok()?;
    let epochs = epochs.iter().map(|it| log::EpochStart { epoch: it.epoch, start: it.start_offset }).collect();
    let basis = basis.map(|Basis { end, epoch, edition, salvaged_in }| log::Basis { end, epoch, edition, salvaged_in });
    Some(History { epochs, high_watermark, basis })
}

/// Another broker's batches with these offsets, up to about `bytes`, as far as it has them and answers.
pub(super) async fn read(
    peers: &Peers,
    broker: BrokerId,
    at: TopicPartition,
    (mut offsets, bytes): (Range<u64>, usize),
) -> Vec<u8> {
    let mut batches = Vec::new();
    while !offsets.is_empty() && batches.len() < bytes {
        let (topic_id, partition) = (topic_id_bytes(at.topic), at.partition);
        let request = ReadStoredRequest { topic_id, partition, from: offsets.start, upto: offsets.end };
        let call = |channel| async move { repair_client(channel).read_stored(request).await };
        let Ok(ReadStoredResponse { batches: part }) = peers.call(broker, REPAIR_READ_MS, call).await else { break };
        let Some(end) = end_of(&part) else { break };
        offsets.start = end;
        batches.extend_from_slice(&part);
    }
    batches
}
