//! Makes readers that catch up give way to writes, at the pace that strained shards ask for.
//!
//! An answer is paid for by the fetch that continues it. So no records are held while a reader waits, and the time that it takes by itself
//! counts towards the wait. A reader is a connection, or all those of a mirror's broker; the broker's own reads never wait.

use kafka::messages::LINK_SOFTWARE;
use protocol::error::ApiError;
use std::net::SocketAddr;
use transport::clock;

use super::FetchPartition;
use crate::limits::CATCH_UP_BYTES_MIN;
use crate::quotas::hold;
use crate::{Caller, Context};
use broker_engine::mailbox::answer::{Batches, PartitionAnswer};
use broker_engine::mailbox::paced_readers::{Step, mirror_gives_way};
use broker_engine::partition::end_of;

type Wanted = Result<FetchPartition, Box<ApiError>>;

fn is_mirror(caller: &Caller) -> bool {
    caller.client_id.as_deref() == Some(LINK_SOFTWARE)
}

fn reader(caller: &Caller) -> Option<SocketAddr> {
    caller.address.map(|address| if is_mirror(caller) { SocketAddr::new(address.ip(), 0) } else { address })
}

/// Waits for the reader's turn, if this fetch continues an answer that has left it far behind. True if it has also lowered the limit of
/// a partition, so that the answer may stay below the reader's minimum although there are more records.
pub(super) async fn give_way(context: &Context, caller: &Caller, wanted: &mut [Wanted]) -> bool {
    let now = clock::now();
    let us_per_mib = context.shards.catch_up_us_per_mib(now);
    let Some(address) = reader(caller).filter(|_| us_per_mib > 0) else { return false };
    let (position, mut is_lowered) = (|wanted: &FetchPartition| (wanted.at, wanted.query.offset), false);
    let wait_ms = if is_mirror(caller) {
        context.catching_up.0.lock().mirror_wait_ms(address, wanted.iter().flatten().map(position), now)
    } else {
        let readers = context.catching_up.0.lock();
        for wanted in wanted.iter_mut().flatten() {
            let piece = readers.piece_bytes(address, position(wanted), us_per_mib, now);
            if let Some(piece) = piece.filter(|piece| *piece < wanted.max_bytes) {
                (wanted.max_bytes, is_lowered) = (piece, true);
            }
        }
        readers.wait_ms(address, wanted.iter().flatten().map(position), now)
    };
    hold(wait_ms).await;
    is_lowered
}

/// Counts an answer that is about to be sent.
pub(super) fn count(context: &Context, caller: &Caller, wanted: &[Wanted], answers: &[PartitionAnswer<Batches>]) {
    let bytes: usize = answers.iter().map(PartitionAnswer::record_bytes).sum();
    let Some(address) = reader(caller).filter(|_| bytes >= CATCH_UP_BYTES_MIN) else { return };
    let now = clock::now();
    let cost_us = (bytes as u64 * context.shards.catch_up_us_per_mib(now)) >> 20;
    if cost_us == 0 {
        return;
    }
    let steps = wanted.iter().zip(answers).filter_map(|(wanted, answer)| {
        let FetchPartition { at, query, .. } = wanted.as_ref().ok()?;
        let end = answer.state?.readable_to(query.stable_only).filter(|end| *end > query.offset)?;
        let next = end_of(&answer.outcome.as_ref().ok()?.bytes).unwrap_or(query.offset);
        Some((*at, Step { read: next.saturating_sub(query.offset), next, end }))
    });
    let steps: Vec<_> = steps.collect();
    let Some((at, _)) = steps.iter().find(|(_, step)| step.is_far_behind()) else { return };
    let image = context.images.load();
    if !is_mirror(caller) || image.links.of_topic(at.topic).is_some_and(|link| mirror_gives_way(link, &steps, bytes)) {
        context.catching_up.0.lock().answered(address, &steps, cost_us, now);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Fetch, fetch};
    use super::*;
    use crate::testing::{STATE, context};
    use broker_engine::mailbox::answer::ReplicaState;
    use broker_engine::mailbox::message::Request;
    use broker_engine::mailbox::room::Exceeding;
    use broker_engine::testing::at;
    use broker_replica::read::FetchQuery;
    use bytes::Bytes;
    use protocol::batch::{BatchBuilder, Compression, stamp};
    use protocol::ids::Millis;

    #[tokio::test(start_paused = true)]
    async fn a_fetch_waits_only_if_a_shard_is_strained_and_its_reader_is_far_behind() {
        let cases = [
            (true, 100, "app", true),
            (false, 100, "app", false),
            (true, 3, "app", false),
            (true, 100, LINK_SOFTWARE, false),
        ];
        for (is_strained, end, client_id, waits) in cases {
            let (context, mut queues) = context();
            let caller = Caller {
                address: Some(([127, 0, 0, 1], 1).into()),
                client_id: Some(client_id.to_owned()),
                ..Caller::client()
            };
            let lease = context.lease.get();
            context.shards.at(0).pace.adjust(is_strained, Millis::MAX / 2);
            tokio::spawn(async move {
                while let Some(Request::Read(read)) = queues.requests.recv().await {
                    let answers = read.answers(|wanted, _| {
                        assert_eq!(wanted.max_bytes < 1 << 20, waits && wanted.query.offset == 2);
                        let mut builder = BatchBuilder::new(Compression::None);
                        builder.push(0, None, Some(&vec![7; CATCH_UP_BYTES_MIN]), &[]).expect("it fits");
                        let mut batch = builder.build().expect("not empty");
                        stamp(&mut batch, wanted.query.offset, 0);
                        let state = Some(ReplicaState { high_watermark: Some(end), ..STATE });
                        PartitionAnswer { outcome: Ok(Bytes::from(batch).into()), state, lease }
                    });
                    read.reply.send(answers).ok();
                }
            });
            let (begun, max_bytes) = (tokio::time::Instant::now(), 1 << 20);
            for offset in 0..3 {
                // The machine's clock is not paused, and must not reach the turn by itself.
                context.catching_up.0.lock().postpone_turns(60_000);
                let query = FetchQuery {
                    offset,
                    leader_epoch: None,
                    last_fetched_epoch: None,
                    from_replica: false,
                    stable_only: false,
                };
                let partitions = vec![Ok(FetchPartition { at: at(10, 0), query, max_bytes })];
                let request =
                    Fetch { max_wait_ms: 0, min_bytes: 1, max_bytes, exceeding: Exceeding::First, partitions };
                assert!(fetch(&context, &caller, request).await.expect("it is legal").partitions[0].outcome.is_ok());
            }
            assert_eq!(!begun.elapsed().is_zero(), waits, "{is_strained}, {end}, {client_id}");
        }
    }
}
