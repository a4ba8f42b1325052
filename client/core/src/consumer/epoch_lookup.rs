//! Finds the leader epoch of the record before a position at which the consumer has read nothing yet. Without it, a leader that has
//! lost records below that position could not tell the consumer so (KIP-320).

use super::epoch_search::Before;
use super::fetcher::{Answer, Routed, fetch, list_offsets};
use super::positions::{Ask, Work};
use super::record::Start;
use crate::cluster::Cluster;
use protocol::batch::Header;
use protocol::error::ErrorCode;
use protocol::rpc::pb::data::v1 as pb;

/// Asks one leader what precedes the offsets of these fetches. `request` is the consumer's request for them, in the same order.
/// Most consumers wait at the end of the log, whose lookup names the epoch. For the others, it reads the batch before.
pub(super) async fn look_up(
    cluster: Cluster,
    fetches: Vec<Routed>,
    request: pb::FetchRequest,
) -> Vec<(Routed, Before)> {
    let for_end = |(work, leader): &Routed| (Work { ask: Ask::Offset(Start::Latest), ..work.clone() }, leader.clone());
    let options = pb::ListOffsetsRequest { committed_only: request.committed_only, ..Default::default() };
    let ends = list_offsets(cluster.clone(), fetches.iter().map(for_end).collect(), options).await;

    let (mut found, mut others, mut partitions) = (Vec::new(), Vec::new(), Vec::new());
    for (((work, leader), wanted), (_, end)) in fetches.into_iter().zip(request.partitions).zip(ends) {
        let epoch = match end {
            Answer::Offset(Some(end), ..) if end.offset == wanted.offset => end.epoch,
            _ => None,
        };
        match epoch {
            Some(epoch) => found.push(((work, leader), Before::Epoch(epoch))),
            None => {
                others.push((work, leader));
                partitions.push(pb::FetchPartition { offset: wanted.offset.saturating_sub(1), ..wanted });
            }
        }
    }
    let offsets: Vec<u64> = partitions.iter().map(|wanted| wanted.offset).collect();
    // The batch may belong to an open transaction. Only its header is used.
    let request = pb::FetchRequest { partitions, max_wait_ms: 0, committed_only: false, ..request };
    let answers = fetch(cluster, others.clone(), request).await;
    let befores = answers.iter().zip(offsets).map(|((_, answer), offset)| read_at(offset, answer));
    found.extend(others.into_iter().zip(befores));
    found
}

/// What the answer to a fetch from `offset` says about the record there. A failure is not reported, since the next fetch meets its cause.
fn read_at(offset: u64, answer: &Answer) -> Before {
    match answer {
        Answer::Records(batches, ..) => match Header::parse(batches).map(|it| (it.base_offset, it.leader_epoch)) {
            Ok((base, Some(epoch))) if base <= offset => Before::Epoch(epoch),
            Ok((_, Some(next_epoch))) => Before::Gap { next_epoch },
            Ok((_, None)) | Err(_) => Before::Unanswered,
        },
        Answer::Failed(error, Some(marks))
            if error.code == ErrorCode::OffsetOutOfRange && marks.log_start == offset + 1 =>
        {
            Before::LogStart
        }
        Answer::Failed(..) | Answer::Offset(..) => Before::Unanswered,
    }
}
