//! Requests to the data service of a broker.

use super::Depth;
use super::records::batch_of;
use super::replica::{Attacked, at};
use super::services::tagged;
use crate::random::Random;
use broker::grpc::translate;
use broker::replica::input::{Input, RequestId};
use broker::requests::produce::check_batch;
use prost::Message;
use protocol::batch::Compression;
use protocol::batch::{RecordRules, check_records};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::data::v1 as data;
use std::collections::VecDeque;
use uuid::Uuid;

/// The first byte chooses the kind of request.
pub(super) fn body(bytes: &[u8]) -> Depth {
    let Some((kind, bytes)) = bytes.split_first() else { return Depth::Refused };
    let config = MetadataImage::default().topic_config(at().topic);
    let taken = match kind % 4 {
        0 => {
            let Ok(request) = data::ProduceRequest::decode(bytes) else { return Depth::Refused };
            let Ok(request) = translate::produce(request, Uuid::nil()) else { return Depth::Decoded };
            let rules = RecordRules { needs_key: false, earliest: 0, latest: 1_700_000_000_000 };
            let Ok(info) = check_batch(&request.batch, &config) else { return Depth::Decoded };
            check_records(&request.batch, &info.header, &rules, 1 << 20).is_ok_and(|found| found.violations.is_empty())
        }
        1 => {
            let Ok(request) = data::FetchRequest::decode(bytes) else { return Depth::Refused };
            request.partitions.iter().filter(|wanted| fetched(wanted, request.committed_only)).count() > 0
        }
        2 => {
            let Ok(request) = data::ListOffsetsRequest::decode(bytes) else { return Depth::Refused };
            request.partitions.iter().filter(|wanted| listed(wanted, request.committed_only)).count() > 0
        }
        _ => {
            let Ok(request) = data::DeleteRecordsRequest::decode(bytes) else { return Depth::Refused };
            let Ok(request) = translate::delete_records(&request) else { return Depth::Decoded };
            let (before, deadline) = (request.before, request.timeout_ms);
            let delete = Input::DeleteRecords { id: RequestId(77), before, deadline };
            Attacked::new(1).step(delete, VecDeque::new());
            true
        }
    };
    if taken { Depth::Accepted } else { Depth::Decoded }
}

fn listed(wanted: &data::ListOffsetsPartition, committed_only: bool) -> bool {
    let Ok(query) = translate::offset_query(wanted, committed_only) else { return false };
    let mut answered = false;
    Attacked::new(1).ask(|partition, now, out| {
        answered = partition.offset_for(query.question, query.leader_epoch, now, out).is_ok();
    });
    answered
}

fn fetched(wanted: &data::FetchPartition, committed_only: bool) -> bool {
    let Ok(wanted) = translate::fetch_partition(wanted, committed_only) else { return false };
    let most = wanted.max_bytes.min(1 << 20);
    let mut leader = Attacked::new(1);
    let high = leader.partition.replica().high_watermark();
    let mut answered = false;
    leader.ask(|partition, now, out| {
        let Ok(bytes) = partition.read(&wanted.query, most, now, out) else { return };
        answered = true;
        if let Some(end) = broker::partition::end_of(&bytes) {
            assert!(end <= high, "a reader was given what is not committed");
        }
    });
    answered
}

/// Corrects length and checksum of the batch in a produce request.
pub(super) fn fix_checksums(_: &mut Random, bytes: &mut Vec<u8>) {
    let Some((kind, rest)) = bytes.split_first() else { return };
    let Ok(mut request) = data::ProduceRequest::decode(rest) else { return };
    if kind % 4 == 0 {
        let mut batch = request.batch.to_vec();
        super::checksums::batch(&mut batch);
        request.batch = batch.into();
        *bytes = tagged(*kind, &request);
    }
}

pub(super) fn corpus() -> Vec<Vec<u8>> {
    let topic = topic_id_bytes(at().topic);
    let batch = batch_of(Compression::Lz4, 3, b"produced");
    let fetch = data::FetchPartition {
        topic_id: topic.clone(),
        offset: 2,
        max_bytes: 900,
        leader_epoch: 3,
        last_fetched_epoch: 3,
        ..Default::default()
    };
    let list = data::ListOffsetsPartition {
        topic_id: topic.clone(),
        timestamp_ms: 1_001,
        leader_epoch: -1,
        ..Default::default()
    };
    vec![
        tagged(
            0,
            &data::ProduceRequest {
                correlation: 1,
                topic_id: topic.clone(),
                leader_epoch: -1,
                acks: -1,
                timeout_ms: 9,
                batch: batch.into(),
                ..Default::default()
            },
        ),
        tagged(1, &data::FetchRequest { partitions: vec![fetch.clone(), fetch], max_bytes: 7, ..Default::default() }),
        tagged(2, &data::ListOffsetsRequest { partitions: vec![list], committed_only: true, current_only: false }),
        tagged(3, &data::DeleteRecordsRequest { topic_id: topic, partition: 0, before_offset: 2, timeout_ms: 9 }),
    ]
}
