//! Ends the transactions whose markers were lost, or that their coordinators have forgotten. A partition does not know their
//! transactional ids, so all coordinators are asked.
//!
//! A transaction is listed before the inquiry, and ended only if it is still the same afterwards. A coordinator lets go of it only once
//! its marker is committed. So without a loss, this changes no decided outcome.

mod lost_records;
pub mod schedule;

use futures_util::future::{join, join_all};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::names::TRANSACTIONS_TOPIC;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::transactions::v1 as wire;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use transactions::{Fate, Inquiry, Place, Position};
use transport::channel::transactions_client;

use crate::transaction_coordinators::{Transactions, own};
use crate::{Context, check_count};
use broker_coordinators::leaderships::leads;
use broker_coordinators::limits::{INQUIRIES_MAX, INQUIRY_INTERVAL_MS, INQUIRY_PATIENCE_MS};
use broker_engine::mailbox::message::Request;
use broker_replica::lease::Guard;
use broker_replica::transactions::Ruling;
use schedule::{Schedule, Unmarked};

const PATIENCE: Duration = Duration::from_millis(INQUIRY_PATIENCE_MS);

/// Runs until it is dropped.
pub async fn watch(context: Context, transactions: Transactions) {
    join(watch_markers(context.clone(), transactions.clone()), lost_records::watch(&context, &transactions.doubts))
        .await;
}

async fn watch_markers(context: Context, transactions: Transactions) {
    let mut schedule = Schedule::default();
    loop {
        sleep(Duration::from_millis(INQUIRY_INTERVAL_MS)).await;
        let (image, now) = (context.images.load(), context.lease.now());
        let may_act = image.cluster.allows(Feature::TransactionOutcomes) && now.permits(Guard::Lease);
        let Some(coordinators) = image.topics.by_name(TRANSACTIONS_TOPIC).filter(|_| may_act) else { continue };
        let mut found = open_records(&context).await;
        if schedule.is_full(now.at) {
            found.extend(pending_offsets(&transactions).await.into_iter().map(|pending| (pending, false)));
        }
        for chosen in schedule.choose(found, now.at).chunks(INQUIRIES_MAX) {
            let fates = inquire(&transactions, coordinators, chosen).await;
            for (unmarked, fate) in chosen.iter().zip(fates) {
                if let Some(ruling) = ruling(fate) {
                    end(&context, &transactions, unmarked, ruling).await;
                }
            }
        }
    }
}

async fn open_records(context: &Context) -> Vec<(Unmarked, bool)> {
    let mut found = Vec::new();
    for shard in context.shards.iter() {
        let (reply, listed) = oneshot::channel();
        shard.request(Request::OpenTransactions { reply }).await;
        let listed = listed.await.unwrap_or_default().into_iter();
        found.extend(listed.map(|(at, open, is_suspect)| (Unmarked::Records(at, open), is_suspect)));
    }
    found
}

/// Leaves out the coordinators that do not answer. The next full round asks them again.
async fn pending_offsets(transactions: &Transactions) -> Vec<Unmarked> {
    join_all(transactions.groups.partitions().into_iter().map(|at| pending_in(transactions, at))).await.concat()
}

async fn pending_in(transactions: &Transactions, at: TopicPartition) -> Vec<Unmarked> {
    match timeout(PATIENCE, transactions.groups.ask_partition(at, own(0), groups::Request::ListPending)).await {
        Ok(Ok(groups::Response::ListPending(all))) => all.into_iter().map(|one| Unmarked::Offsets(at, one)).collect(),
        _ => Vec::new(),
    }
}

async fn end(context: &Context, transactions: &Transactions, unmarked: &Unmarked, ruling: Ruling) {
    match unmarked.clone() {
        Unmarked::Records(at, open) => context.shards.of(at).request(Request::ReplaceMarker { at, open, ruling }).await,
        Unmarked::Offsets(at, pending) if ruling == Ruling::Unknown || pending.is_discarded => {
            // Only a committed discard is reported. After a failure they are still listed, here or at the next coordinator.
            if is_done(transactions, at, groups::Request::DiscardPending(pending.clone())).await
                && timeout(PATIENCE, transactions.doubts.report(discard_report(&pending))).await == Ok(true)
            {
                end_offsets(transactions, at, groups::PendingOffsets { is_discarded: true, ..pending }, false).await;
            }
        }
        Unmarked::Offsets(..) if ruling == Ruling::Open => {}
        Unmarked::Offsets(at, pending) => end_offsets(transactions, at, pending, ruling == Ruling::Commit).await,
    }
}

async fn end_offsets(transactions: &Transactions, at: TopicPartition, pending: groups::PendingOffsets, commit: bool) {
    if is_done(transactions, at, groups::Request::EndPending(pending.clone(), commit)).await {
        tracing::warn!(
            group = pending.group,
            producer = pending.producer,
            commit,
            "ended a transaction that lacked its marker"
        );
    }
}

async fn is_done(transactions: &Transactions, at: TopicPartition, request: groups::Request) -> bool {
    let answer = timeout(PATIENCE, transactions.groups.ask_partition(at, own(0), request)).await;
    matches!(answer, Ok(Ok(groups::Response::EndPending(true))))
}

/// Equal reports count as one, so this tells the transactions of one epoch apart.
fn discard_report(pending: &groups::PendingOffsets) -> String {
    let groups::PendingOffsets { group, producer, epoch, number, sent_ms, .. } = pending;
    let number = number.map(|number| format!(", transaction {number}")).unwrap_or_default();
    format!(
        "discarded the pending offsets of group {group:?} (producer {producer}, epoch {epoch}{number}), sent at {sent_ms} ms since 1970"
    )
}

/// Asks the coordinators in all partitions of their topic, with one call for each broker.
async fn inquire(transactions: &Transactions, topic: &Topic, chosen: &[Unmarked]) -> Vec<Fate> {
    let mut by_leader = BTreeMap::<_, Vec<_>>::new();
    for (partition, state) in (0..).zip(topic.partitions.iter()) {
        let asked = wire::AskedCoordinator { partition, leader_epoch: state.leader_epoch.0 };
        by_leader.entry(state.leader).or_default().push(asked);
    }
    let inquiries: Vec<_> = chosen.iter().map(Unmarked::inquiry).map(write_inquiry).collect();
    let ask = |(leader, coordinators)| {
        ask_broker(transactions, leader, wire::InquireRequest { coordinators, inquiries: inquiries.clone() })
    };
    let answers = join_all(by_leader.into_iter().map(ask)).await;
    combined(chosen.len(), &answers)
}

/// Empty if there is no answer.
async fn ask_broker(transactions: &Transactions, broker: Option<BrokerId>, request: wire::InquireRequest) -> Vec<Fate> {
    let Some(broker) = broker else { return Vec::new() };
    let response = if broker == transactions.me {
        answer(transactions, request).await
    } else {
        let call = |channel| async move { transactions_client(channel).inquire(request).await };
        // Wait longer than the broker does, so that one slow coordinator does not hide the answers of its others.
        transactions.peers.call(broker, 2 * INQUIRY_PATIENCE_MS, call).await
    };
    let response = response.inspect_err(|error| tracing::debug!(%broker, %error, "an inquiry has no answer"));
    response.unwrap_or_default().fates.into_iter().map(read_fate).collect()
}

/// Answers an inquiry from the coordinators on this broker.
pub async fn answer(
    transactions: &Transactions,
    request: wire::InquireRequest,
) -> Result<wire::InquireResponse, ApiError> {
    check_count(request.coordinators.len())?;
    if request.inquiries.len() > INQUIRIES_MAX {
        return Err(ApiError::bad(ErrorCode::InvalidRequest, "inquiries", request.inquiries.len(), INQUIRIES_MAX));
    }
    let inquiries: Arc<[Inquiry]> = request.inquiries.iter().map(read_inquiry).collect::<Result<_, _>>()?;
    let ask = |asked| ask_coordinator(transactions, asked, Arc::clone(&inquiries));
    let answers = join_all(request.coordinators.into_iter().map(ask)).await;
    let fates = combined(inquiries.len(), &answers);
    Ok(wire::InquireResponse { fates: fates.into_iter().map(write_fate).collect() })
}

/// Empty if there is no answer. The leader epoch keeps the other side of a split from answering.
async fn ask_coordinator(
    transactions: &Transactions,
    asked: wire::AskedCoordinator,
    inquiries: Arc<[Inquiry]>,
) -> Vec<Fate> {
    let image = transactions.coordinators.images.load();
    let at = image
        .topics
        .by_name(TRANSACTIONS_TOPIC)
        .map(|topic| TopicPartition { topic: topic.id, partition: asked.partition });
    let Some(at) = at.filter(|at| leads(&image, transactions.me, *at) == Some(LeaderEpoch(asked.leader_epoch))) else {
        return Vec::new();
    };
    let request = transactions::Request::Inquire(inquiries);
    match timeout(PATIENCE, transactions.coordinators.ask_partition(at, own(0), request)).await {
        Ok(Ok(transactions::Response::Inquire(fates))) => fates,
        _ => Vec::new(),
    }
}

/// What several answers to `count` inquiries say together. An empty one stands for silence.
pub fn combined(count: usize, answers: &[Vec<Fate>]) -> Vec<Fate> {
    let greatest =
        |place: usize| answers.iter().map(|fates| fates.get(place).copied().unwrap_or(Fate::Unanswered)).max();
    (0..count).map(|place| greatest(place).unwrap_or(Fate::Unanswered)).collect()
}

/// What follows from the answers of all coordinators. None: they have to be asked again.
pub fn ruling(fate: Fate) -> Option<Ruling> {
    match fate {
        Fate::Unanswered => None,
        Fate::UnknownProducer | Fate::Forgotten => Some(Ruling::Unknown),
        Fate::Aborted => Some(Ruling::Abort),
        Fate::Committed => Some(Ruling::Commit),
        Fate::Open => Some(Ruling::Open),
    }
}

fn write_place(place: Place) -> Option<wire::inquiry::Place> {
    let write = |Position { leader_epoch, offset }| wire::Position { leader_epoch: leader_epoch.0, offset };
    match place {
        Place::Log { position, previous_marker, is_suspect } => {
            let place = wire::LogPlace {
                position: Some(write(position)),
                previous_marker: previous_marker.map(write),
                is_suspect,
            };
            Some(wire::inquiry::Place::Log(place))
        }
        Place::Group(number) => number.map(wire::inquiry::Place::Number),
    }
}

fn read_place(place: Option<wire::inquiry::Place>) -> Place {
    let read = |wire::Position { leader_epoch, offset }| Position { leader_epoch: LeaderEpoch(leader_epoch), offset };
    match place {
        Some(wire::inquiry::Place::Log(wire::LogPlace { position, previous_marker, is_suspect })) => Place::Log {
            position: read(position.unwrap_or_default()),
            previous_marker: previous_marker.map(read),
            is_suspect,
        },
        Some(wire::inquiry::Place::Number(number)) => Place::Group(Some(number)),
        None => Place::Group(None),
    }
}

fn write_inquiry(Inquiry { at, producer, epoch, place }: Inquiry) -> wire::Inquiry {
    wire::Inquiry {
        topic_id: topic_id_bytes(at.topic),
        partition: at.partition,
        producer_id: producer,
        producer_epoch: epoch.into(),
        place: write_place(place),
    }
}

fn read_inquiry(inquiry: &wire::Inquiry) -> Result<Inquiry, ApiError> {
    let at = TopicPartition { topic: topic_id(&inquiry.topic_id)?, partition: inquiry.partition };
    let refused = |_| ApiError::bad(ErrorCode::InvalidRequest, "producer_epoch", inquiry.producer_epoch, i16::MAX);
    Ok(Inquiry {
        at,
        producer: inquiry.producer_id,
        epoch: i16::try_from(inquiry.producer_epoch).map_err(refused)?,
        place: read_place(inquiry.place),
    })
}

fn write_fate(fate: Fate) -> i32 {
    i32::from(match fate {
        Fate::Unanswered => wire::Fate::Unanswered,
        Fate::UnknownProducer => wire::Fate::UnknownProducer,
        Fate::Forgotten => wire::Fate::Forgotten,
        Fate::Aborted => wire::Fate::Aborted,
        Fate::Committed => wire::Fate::Committed,
        Fate::Open => wire::Fate::Open,
    })
}

fn read_fate(number: i32) -> Fate {
    match wire::Fate::try_from(number) {
        Ok(wire::Fate::Unanswered) | Err(_) => Fate::Unanswered,
        Ok(wire::Fate::UnknownProducer) => Fate::UnknownProducer,
        Ok(wire::Fate::Forgotten) => Fate::Forgotten,
        Ok(wire::Fate::Aborted) => Fate::Aborted,
        Ok(wire::Fate::Committed) => Fate::Committed,
        Ok(wire::Fate::Open) => Fate::Open,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_discarded_transaction_of_an_epoch_has_its_own_report() {
        let report = |number, sent_ms| {
            discard_report(&groups::PendingOffsets {
                group: "g".to_owned(),
                producer: 7,
                epoch: 0,
                number,
                sent_ms,
                is_discarded: true,
            })
        };
        assert_ne!(report(None, 1), report(None, 2));
        assert_ne!(report(Some(1), 1), report(Some(2), 1));
    }

    #[test]
    fn an_unknown_producer_is_aborted_only_if_every_coordinator_has_answered() {
        let fates = [Fate::UnknownProducer, Fate::Forgotten, Fate::Aborted, Fate::Committed, Fate::Open];
        for (other, unknown) in [(vec![Fate::UnknownProducer; 5], Some(Ruling::Unknown)), (Vec::new(), None)] {
            let answers = [fates.map(write_fate).map(read_fate).to_vec(), other];
            let rulings: Vec<_> = combined(5, &answers).into_iter().map(ruling).collect();
            assert_eq!(rulings[0], unknown);
            assert_eq!(rulings[1..], [Ruling::Unknown, Ruling::Abort, Ruling::Commit, Ruling::Open].map(Some));
        }
    }
}
