//! Transactions of the fake cluster. The broker that coordinates groups coordinates them, too.

use super::{Fault, Node, World};
use protocol::batch::Header;
use protocol::error::{ApiError, ErrorCode, Hint};
use protocol::rpc::convert::uuid;
use protocol::rpc::pb::groups::v1::RefusedPartition;
use protocol::rpc::pb::txn::v1::txn_server::Txn;
use protocol::rpc::pb::txn::v1::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use tonic::{Request, Response, Status};
use uuid::Uuid;

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    known: BTreeMap<String, Known>,
    /// How the next requests to end a transaction fail.
    pub(crate) faults: VecDeque<Fault>,
    /// Whether the next request with offsets times out.
    pub(crate) delays_offsets: bool,
    /// Whether the next request with offsets finds one of its topics deleted.
    pub(crate) lacks_topic: bool,
    /// How many fetches of committed offsets are refused, because a marker is on its way.
    pub(crate) unstable_fetches: usize,
    /// Ids and epochs of the producers whose transactions were committed.
    committed: BTreeSet<(i64, i32)>,
}

#[derive(Debug)]
struct Known {
    /// Who may write.
    producer: Producer,
    /// Whether the transaction of the epoch before was committed. None: a newer producer has begun.
    last: Option<bool>,
    /// Offsets of groups that count once the transaction is committed.
    offsets: Vec<(String, (Uuid, u32), u64)>,
}

impl Known {
    fn was(&self, producer: Producer) -> bool {
        self.last.is_some() && producer.epoch + 1 == self.producer.epoch
    }
}

fn refusal(code: ErrorCode) -> Status {
    ApiError::new(code, "refused by the fake cluster").into()
}

impl World {
    fn known(&mut self, me: u32, id: &str) -> Result<&mut Known, Status> {
        let (broker, address) = (self.coordinator.broker, self.addresses[&self.coordinator.broker]);
        if broker != me {
            let (host, port) = (address.ip().to_string(), address.port());
            let hint = Hint { node_id: broker, host, port, leader_epoch: None };
            return Err(ApiError::new(ErrorCode::NotCoordinator, "ask another").with_hint(hint).into());
        }
        let producer = Producer { id: 1_000 + self.txn.known.len() as i64, epoch: -1 };
        let new = || Known { producer, last: None, offsets: Vec::new() };
        Ok(self.txn.known.entry(id.to_owned()).or_insert_with(new))
    }

    /// The values in a partition that count, in log order.
    pub(crate) fn committed(&self, topic: &str, partition: u32) -> Vec<String> {
        let limits = protocol::batch::Limits::default();
        let counts = |batch: &&bytes::Bytes| {
            let header = Header::parse(batch).unwrap();
            assert!(header.attributes.is_transactional());
            self.txn.committed.contains(&(header.producer_id, header.producer_epoch.into()))
        };
        let batches = self.topics[topic].partitions[partition as usize].batches.iter().filter(counts);
        let records = batches.flat_map(|batch| protocol::batch::records(batch, &limits).unwrap());
        records.map(|record| String::from_utf8(record.unwrap().record.value.unwrap().to_vec()).unwrap()).collect()
    }
}

#[tonic::async_trait]
impl Txn for Node {
    async fn begin_producer(
        &self,
        request: Request<BeginProducerRequest>,
    ) -> Result<Response<BeginProducerResponse>, Status> {
        let request = request.into_inner();
        let mut world = self.fake.world.lock();
        let known = world.known(self.id, &request.transactional_id)?;
        if request.producer.is_some_and(|producer| producer != known.producer && !known.was(producer)) {
            return Err(refusal(ErrorCode::ProducerFenced));
        }
        known.producer.epoch += 1;
        known.last = request.producer.map(|_| false);
        known.offsets.clear();
        Ok(Response::new(BeginProducerResponse { producer: Some(known.producer) }))
    }

    async fn commit_offsets(
        &self,
        request: Request<CommitOffsetsRequest>,
    ) -> Result<Response<CommitOffsetsResponse>, Status> {
        let request = request.into_inner();
        let mut world = self.fake.world.lock();
        world.writable()?;
        let known = world.known(self.id, &request.transactional_id)?;
        if request.producer != Some(known.producer) {
            return Err(refusal(ErrorCode::ProducerFenced));
        }
        for offset in request.offsets {
            let at = (uuid("topic_id", &offset.topic_id)?, offset.partition);
            known.offsets.push((request.group.clone(), at, offset.offset));
        }
        if std::mem::take(&mut world.txn.delays_offsets) {
            return Err(refusal(ErrorCode::Timeout));
        }
        if std::mem::take(&mut world.txn.lacks_topic) {
            let error = Some(ApiError::new(ErrorCode::UnknownTopic, "it is deleted").into());
            let refused = vec![RefusedPartition { error, ..Default::default() }];
            return Ok(Response::new(CommitOffsetsResponse { refused }));
        }
        Ok(Response::new(CommitOffsetsResponse::default()))
    }

    async fn end_transaction(
        &self,
        request: Request<EndTransactionRequest>,
    ) -> Result<Response<EndTransactionResponse>, Status> {
        let EndTransactionRequest { transactional_id, producer, commit } = request.into_inner();
        let mut world = self.fake.world.lock();
        let fault = world.txn.faults.pop_front();
        if let Some(Fault::Refuse(code)) = fault {
            return Err(refusal(code));
        }
        let known = world.known(self.id, &transactional_id)?;
        let producer = producer.expect("clients say who they are");
        if producer == known.producer {
            known.producer.epoch += 1;
            known.last = Some(commit);
            let offsets = std::mem::take(&mut known.offsets);
            if commit {
                world.txn.committed.insert((producer.id, producer.epoch));
                for (group, at, offset) in offsets {
                    world.coordinator.groups.get_mut(&group).expect("it has members").offsets.insert(at, offset);
                }
            }
        } else if !known.was(producer) {
            return Err(refusal(ErrorCode::ProducerFenced));
        } else if known.last != Some(commit) {
            return Err(refusal(ErrorCode::NotInTransaction));
        }
        if let Some(Fault::LoseAnswer) = fault {
            return Err(refusal(ErrorCode::Timeout));
        }
        let producer = Some(world.known(self.id, &transactional_id)?.producer);
        Ok(Response::new(EndTransactionResponse { producer }))
    }

    async fn list_transactions(
        &self,
        _: Request<ListTransactionsRequest>,
    ) -> Result<Response<ListTransactionsResponse>, Status> {
        Err(Status::unimplemented("not needed"))
    }

    async fn describe_transaction(
        &self,
        _: Request<DescribeTransactionRequest>,
    ) -> Result<Response<DescribeTransactionResponse>, Status> {
        Err(Status::unimplemented("not needed"))
    }

    async fn abort_transaction(
        &self,
        _: Request<AbortTransactionRequest>,
    ) -> Result<Response<AbortTransactionResponse>, Status> {
        Err(Status::unimplemented("not needed"))
    }
}
