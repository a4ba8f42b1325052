//! Remembers the rewinds of failovers and resyncs, and each partition's first own epoch, because a recovery can lose both.
//!
//! A replica that has missed a lost rewind may lead afterwards, with commits that the other partitions lack. So its partition waits like
//! one that was offline in the failover, and is rewound again unless its log ends in a batch of this cluster's own. The rewind of a resync
//! is made again if the log ends in the epochs that it has set aside.

use bytes::Bytes;
use protocol::ids::{TopicId, TopicPartition};
use protocol::limits::{LINK_EPOCH_GAP, LINKED_EPOCH_MAX};
use protocol::metadata::features::Feature;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1::{PartitionRewind, RestoreEpochs, ShownEpoch, change_link_request::Change};
use protocol::rpc::pb::links::v1::PartitionOutcome;
use std::collections::BTreeMap;

use super::copying::rewinds;
use super::shared::Shared;
use super::witness;
use crate::context::{Cx, numbered, partitions_of, topics_of};
use crate::limits::TAILS_MAX;
use crate::store::{Kind, key};
use crate::stored::{CutTopic, StoredCut, Tail, Tails};
use crate::survey::Log;

fn name(topic_id: &[u8], partition: u32) -> Bytes {
    [topic_id, &partition.to_be_bytes()].concat().into()
}

/// Call this before a failover gives these commands.
pub(super) fn note_orders(cx: &mut Cx, changes: &[Change]) {
    if !cx.image.cluster.allows(Feature::LinkRecovery) {
        return;
    }
    for change in changes {
        let Change::Rewind(orders) = change else { continue };
        let mut rows: BTreeMap<_, PartitionRewind> =
            cx.store.named(Kind::FinalRewind, cx.link.id).into_iter().collect();
        rows.extend(orders.partitions.iter().map(|order| (name(&order.topic_id, order.partition), order.clone())));
        cx.store.replace_all(cx.out, (Kind::FinalRewind, cx.link.id), &rows);
    }
}

/// Where the failover has ended a partition, if the image lacks that rewind.
pub(super) fn end_of(cx: &Cx, at: TopicPartition) -> Option<u64> {
    let order: PartitionRewind =
        cx.store.get(&key(Kind::FinalRewind, cx.link.id, &name(at.topic.0.as_bytes(), at.partition)))?;
    (cx.image.links.foreign_log(at).rewinds() < order.number).then_some(order.offset)
}

fn name_of_row(at: TopicPartition) -> Bytes {
    name(at.topic.0.as_bytes(), at.partition)
}

fn tails(cx: &Cx, at: TopicPartition) -> Vec<Tail> {
    cx.store.get::<Tails>(&key(Kind::Tails, cx.link.id, &name_of_row(at))).unwrap_or_default().tails
}

fn is_in_image(cx: &Cx, at: TopicPartition, tail: &Tail) -> bool {
    tail.number <= cx.image.links.foreign_log(at).rewinds()
}

impl Tail {
    /// Whether a log with this end has a part of it. What has replaced it has higher epochs, or those of a cluster that is a gap below.
    fn is_in(&self, end: u64, last_epoch: Option<u32>) -> bool {
        let below = last_epoch.and_then(|epoch| self.last_epoch.checked_sub(epoch));
        end > self.from && below.is_some_and(|below| below < LINK_EPOCH_GAP / 2)
    }
}

/// Call this before a resync rewinds these partitions. It adds their earlier rewinds to their outcomes, unless one is only repeated.
pub(super) fn note_tails(
    cx: &mut Cx,
    shared: &Shared,
    partitions: &[TopicPartition],
    outcomes: &mut [PartitionOutcome],
) {
    if partitions.is_empty() || !cx.image.cluster.allows(Feature::LinkRecovery) {
        return;
    }
    let mut rows: BTreeMap<_, Tails> = cx.store.named(Kind::Tails, cx.link.id).into_iter().collect();
    for (at, outcome) in partitions.iter().copied().zip(outcomes) {
        let Some(log) = shared.surveys.seen.get(at) else { continue };
        let Some(last_epoch) = log.end.last_epoch else { continue };
        let number = cx.image.links.foreign_log(at).rewinds() + 1;
        let tails = &mut rows.entry(name_of_row(at)).or_default().tails;
        let so_far = shared.switches.latest.as_ref().map_or(0, |switch| switch.rewound_so_far(outcome));
        let repeated = tails.iter().find(|tail| tail.number == number);
        let earlier_records = repeated.map_or(so_far, |tail| tail.earlier_records.min(so_far));
        outcome.rewound_records += earlier_records;
        tails.retain(|tail| tail.number < number);
        // A partition that the owner lacks goes as a whole.
        tails.push(Tail { number, from: log.copy.diverges_at.unwrap_or(0), last_epoch, earlier_records });
        tails.drain(..tails.len().saturating_sub(TAILS_MAX));
    }
    cx.store.replace_all(cx.out, (Kind::Tails, cx.link.id), &rows);
}

/// Call this before the link opens. It forgets the tails that were not removed after all, and those that the right log could be taken for.
pub(super) fn check_tails(cx: &mut Cx, shared: &Shared) {
    let row = |(at, _): (TopicPartition, _)| {
        let in_cut = shared.cut.as_ref().and_then(|cut| Some((cut.end(at)?, cut.last_epoch(at))));
        // A partition that waits has yet to show whether it has missed a lost rewind.
        let waits = in_cut.is_some() && cx.image.links.foreign_log(at).is_waiting;
        let surveyed = shared.surveys.seen.get(at).filter(|_| !waits);
        let surveyed = surveyed.map(|log| (log.end.high_watermark, log.end.last_epoch));
        let is_distinct = |tail: &Tail| in_cut.into_iter().chain(surveyed).all(|(end, epoch)| !tail.is_in(end, epoch));
        let mut tails = tails(cx, at);
        tails.retain(|tail| (waits || is_in_image(cx, at, tail)) && is_distinct(tail));
        (!tails.is_empty()).then(|| (name_of_row(at), Tails { tails }))
    };
    let rows = partitions_of(cx.image, cx.link.id).filter_map(row).collect();
    cx.store.replace_all(cx.out, (Kind::Tails, cx.link.id), &rows);
}

/// How many of the resyncs' rewinds that the image lacks can be made again.
pub(super) fn lost_tails(cx: &Cx, at: TopicPartition) -> u64 {
    tails(cx, at).iter().filter(|tail| !is_in_image(cx, at, tail)).count() as u64
}

/// Whether the image lacks a rewind that can be made again.
pub(super) fn is_lost(cx: &Cx, at: TopicPartition) -> bool {
    end_of(cx, at).is_some() || lost_tails(cx, at) > 0
}

/// Makes a cut count only the rewinds that the image has. Lost ones came before the cut, so they take no topic out of it.
pub(super) fn recount(cx: &mut Cx, cut: &mut StoredCut) {
    let if_lost = |(id, topic): (&TopicId, &CutTopic)| {
        cx.image.links.of_topic(*id)?;
        let lost = topic.rewinds.saturating_sub(rewinds(cx.image, *id, topic.ends.len()));
        (lost > 0).then_some((*id, lost, topic.ends.len()))
    };
    let losses: Vec<_> = cut.topics.iter().filter_map(if_lost).collect();
    for (topic, lost, count) in losses.iter().copied() {
        let known = (0..).take(count).flat_map(|partition| tails_before(cx, cut, TopicPartition { topic, partition }));
        let is_unknown = (known.count() as u64) < lost;
        cut.head.has_unknown_rewind |= is_unknown;
        cut.topics.entry(topic).and_modify(|topic| topic.rewinds -= lost);
    }
    if !losses.is_empty() {
        cx.store.write_cut(cx.out, cx.link.id, cut);
    }
}

/// The tails whose rewinds are lost, and that can be told from the log of a cut.
fn tails_before(cx: &Cx, cut: &StoredCut, at: TopicPartition) -> Vec<Tail> {
    let is_distinct = |tail: &Tail| cut.end(at).is_some_and(|end| !tail.is_in(end, cut.last_epoch(at)));
    tails(cx, at).into_iter().filter(|tail| !is_in_image(cx, at, tail) && is_distinct(tail)).collect()
}

/// Where a log that a failover has yet to open leaves the history of the cut, if it has missed the lost rewind of a resync.
pub(super) fn stale_from(cx: &Cx, cut: &StoredCut, at: TopicPartition, log: &Log) -> Option<u64> {
    let is_left = |tail: &Tail| tail.is_in(log.end.high_watermark, log.end.last_epoch);
    let from = tails_before(cx, cut, at).into_iter().filter(is_left).map(|tail| tail.from).min()?;
    (!cx.link.state.owns() || witness::awaits_failover(cx, at)).then_some(from.max(log.end.log_start))
}

/// Where a partition ends that waits because a rewind was lost. The report of its switch has that already.
pub(super) fn end_after_recovery(cx: &Cx, at: TopicPartition, log: &Log) -> Option<u64> {
    let foreign = Some(cx.image.links.foreign_log(at)).filter(|foreign| foreign.is_waiting && is_lost(cx, at))?;
    // This cluster has written to the log, which it does only after the rewind. Fencing raises `own_from`, but by less than that margin.
    let is_rewound =
        log.end.last_epoch.is_none_or(|epoch| epoch.saturating_add(LINK_EPOCH_GAP / 2) > foreign.own_from.0);
    let of_failover = end_of(cx, at).map(|end| if is_rewound { u64::MAX } else { end });
    let is_left = |tail: &Tail| !is_in_image(cx, at, tail) && tail.is_in(log.end.high_watermark, log.end.last_epoch);
    let of_resyncs = tails(cx, at).into_iter().filter(is_left).map(|tail| tail.from);
    let end =
        of_resyncs.chain(of_failover).min().or_else(|| (!witness::awaits_failover(cx, at)).then_some(u64::MAX))?;
    Some(end.max(log.end.log_start))
}

fn epochs(cx: &Cx, topic: &Topic) -> RestoreEpochs {
    let own_from = numbered(topic).map(|(at, _)| cx.image.links.foreign_log(at).own_from.0.min(LINKED_EPOCH_MAX));
    let restored_below = cx.image.restored_epochs(topic);
    let shown = numbered(topic)
        .map(|(at, _)| ShownEpoch { partition: at.partition, leader_epoch: cx.image.links.foreign_log(at).shown.0 })
        .filter(|it| it.leader_epoch > 0)
        .collect();
    RestoreEpochs { topic_id: topic_id_bytes(topic.id), own_from: own_from.collect(), restored_below, shown }
}

/// Stores what a new image says.
pub(super) fn note_image(cx: &mut Cx) {
    let rows = topics_of(cx.image, cx.link.id).map(|topic| (topic_id_bytes(topic.id), epochs(cx, topic)));
    let rows = rows.filter(|(_, row)| row.own_from.iter().any(|epoch| *epoch > 0)).collect();
    cx.store.replace_all(cx.out, (Kind::WitnessedEpochs, cx.link.id), &rows);
    if cx.link.state.copies() {
        cx.store.remove_all(cx.out, cx.link.id, &[Kind::FinalRewind]);
    }
}

/// The commands that make the same batches foreign and restored as before a recovery, and show the same epochs.
pub(super) fn lost_epochs(cx: &Cx) -> Vec<Change> {
    let if_lost = |topic: &Topic| {
        let row: RestoreEpochs = cx.store.get(&key(Kind::WitnessedEpochs, cx.link.id, topic.id.0.as_bytes()))?;
        let log = |partition| cx.image.links.foreign_log(TopicPartition { topic: topic.id, partition });
        let is_lost = epochs(cx, topic).own_from.iter().zip(&row.own_from).any(|(is, was)| is < was)
            || row.shown.iter().any(|it| log(it.partition).can_show(it.leader_epoch))
            || cx.image.restore_to_mirror(topic.id, &row.restored_below, &[]).is_some();
        (is_lost && cx.link.is_unchecked).then_some(Change::RestoreEpochs(row))
    };
    topics_of(cx.image, cx.link.id).filter_map(if_lost).collect()
}
