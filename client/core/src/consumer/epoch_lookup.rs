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
/// Most consumers wait at the end of the log, whose lookup names the epoch. For the others, it reads the batch before or, if the log
/// starts at the offset, the first one.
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
        let before = match end {
            Answer::Offset(Some(end), _, marks, _) if end.offset == wanted.offset => end
                .epoch
                .map(|epoch| if marks.log_start == end.offset { Before::Deleted(epoch) } else { Before::Epoch(epoch) }),
            _ => None,
        };
        match before {
            Some(before) => found.push(((work, leader), before)),
            None => {
                others.push((work, leader));
                partitions.push(pb::FetchPartition { offset: wanted.offset.saturating_sub(1), ..wanted });
            }
        }
    }
    // A batch may belong to an open transaction. Only its header is used.
    let request = pb::FetchRequest { partitions, max_wait_ms: 0, committed_only: false, ..request };
    let answers = fetch(cluster.clone(), others.clone(), request.clone()).await;

    let (mut at_start, mut partitions) = (Vec::new(), Vec::new());
    for ((routed, wanted), (_, answer)) in others.into_iter().zip(request.partitions).zip(answers) {
        match read_at(wanted.offset, &answer) {
            Before::LogStart { .. } => {
                at_start.push(routed);
                partitions.push(pb::FetchPartition { offset: wanted.offset + 1, ..wanted });
            }
            before => found.push((routed, before)),
        }
    }
    let answers = fetch(cluster, at_start.clone(), pb::FetchRequest { partitions, ..request }).await;
    let befores = answers.iter().map(|(_, answer)| Before::LogStart { next_epoch: first_epoch(answer) });
    found.extend(at_start.into_iter().zip(befores));
    found
}

fn first_epoch(answer: &Answer) -> Option<u32> {
    let Answer::Records(batches, ..) = answer else { return None };
    Header::parse(batches).ok()?.leader_epoch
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
            Before::LogStart { next_epoch: None }
        }
        Answer::Failed(..) | Answer::Offset(..) => Before::Unanswered,
    }
}
