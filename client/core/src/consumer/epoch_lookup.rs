//! Finds the leader epoch of the record before a position at which the consumer has read nothing yet. Without it, a leader that has
//! lost records below that position could not tell the consumer so (KIP-320).

use super::epoch_search::Before;
use super::fetcher::{Answer, Routed, fetch, list_offsets};
use super::positions::{Ask, Key, Work, first_epoch};
use super::record::Start;
use crate::cluster::Cluster;
use protocol::batch::Header;
use protocol::error::ErrorCode;
use protocol::rpc::pb::data::v1 as pb;
use std::collections::BTreeSet;

/// A fetch, and its part of the consumer's request.
type Wanted = (Routed, pb::FetchPartition);

/// Asks one leader what precedes the offsets of these fetches. `request` is the consumer's request for them, in the same order.
/// Most consumers wait at the end of the log, whose lookup names the epoch. For the others, it reads the batch before or, if the log
/// starts at the offset, the first one. For the partitions in `at_log_start`, the leader has just said that it does.
pub(super) async fn look_up(
    cluster: Cluster,
    fetches: Vec<Routed>,
    request: pb::FetchRequest,
    at_log_start: BTreeSet<Key>,
) -> Vec<(Routed, Before)> {
    let (mut at_start, others): (Vec<Wanted>, Vec<Wanted>) = fetches
        .into_iter()
        .zip(request.partitions.clone())
        .partition(|((work, _), _)| at_log_start.contains(&work.key));
    let for_end =
        |((work, leader), _): &Wanted| (Work { ask: Ask::Offset(Start::Latest), ..work.clone() }, leader.clone());
    let options = pb::ListOffsetsRequest { committed_only: request.committed_only, ..Default::default() };
    let ends = list_offsets(cluster.clone(), others.iter().map(for_end).collect(), options).await;

    let (mut found, mut within) = (Vec::new(), Vec::new());
    for ((routed, wanted), (_, end)) in others.into_iter().zip(ends) {
        let before = match end {
            Answer::Offset(Some(end), _, marks, _) if end.offset == wanted.offset => end
                .epoch
                .map(|epoch| if marks.log_start == end.offset { Before::Deleted(epoch) } else { Before::Epoch(epoch) }),
            _ => None,
        };
        match before {
            Some(before) => found.push((routed, before)),
            None => within.push((routed, wanted)),
        }
    }
    let answers = fetch_one_batch(&cluster, &within, 1, &request).await;
    for ((routed, wanted), (_, answer)) in within.into_iter().zip(answers) {
        match read_at(wanted.offset.saturating_sub(1), &answer) {
            Before::LogStart { .. } => at_start.push((routed, wanted)),
            before => found.push((routed, before)),
        }
    }
    let answers = fetch_one_batch(&cluster, &at_start, 0, &request).await;
    for ((routed, wanted), (_, answer)) in at_start.into_iter().zip(answers) {
        found.push((routed, read_log_start(wanted.offset, &answer)));
    }
    found
}

/// Fetches the batch that lies `back` records before each offset. It may belong to an open transaction, since only its header is used.
async fn fetch_one_batch(
    cluster: &Cluster,
    fetches: &[Wanted],
    back: u64,
    request: &pb::FetchRequest,
) -> Vec<(Work, Answer)> {
    // The first batch of each partition may exceed its limit.
    let one_batch = |(_, wanted): &Wanted| pb::FetchPartition {
        offset: wanted.offset.saturating_sub(back),
        max_bytes: 1,
        ..wanted.clone()
    };
    let partitions = fetches.iter().map(one_batch).collect();
    let request = pb::FetchRequest { partitions, max_wait_ms: 0, committed_only: false, ..request.clone() };
    let work = fetches.iter().map(|(routed, _)| routed.clone()).collect();
    fetch(cluster.clone(), work, request).await
}

/// What the answer to a fetch from `offset` says about a log that has started there.
fn read_log_start(offset: u64, answer: &Answer) -> Before {
    match answer {
        Answer::Records(_, _, marks, _) if marks.is_empty_at(offset) => Before::Empty,
        Answer::Records(batches, _, marks, _) if marks.log_start == offset => {
            Before::LogStart { next_epoch: first_epoch(batches) }
        }
        Answer::Records(..) | Answer::Failed(..) | Answer::Offset(..) => Before::Unanswered,
    }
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
