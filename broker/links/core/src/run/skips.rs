//! Reports the offsets that a mirror skips because the source has deleted them.
//!
//! To leave out those that were gone before their topic was linked, it stores where each log of the source began when the link first
//! saw it. A topic that may have been linked from its first record on counts from offset 0.

use bytes::Bytes;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::links::LinkState;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use std::collections::BTreeMap;
use std::ops::Range;

use super::reports::is_shown;
use super::shared::Shared;
use super::tombstones::delays_recopy;
use crate::context::{Cx, name_of, numbered, topics_of};
use crate::pending::Pending;
use crate::store::Kind;
use crate::stored::{FirstStarts, Skipped};
use crate::survey::Log;

const UNSEEN: i64 = -1;

/// For each partition, the offset from which the link has to copy it.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// By topic id. None until they are loaded.
    rows: Option<BTreeMap<Bytes, FirstStarts>>,
    is_stored: bool,
}

impl Origins {
    /// Notes the partitions that the link sees for the first time.
    pub(super) fn note(&mut self, cx: &mut Cx, shared: &Shared, newest: Option<&Pending>) {
        let (image, link) = (cx.image, cx.link);
        let rows = self.rows.get_or_insert_with(|| cx.store.named(Kind::FirstStarts, link.id).into_iter().collect());
        let before = rows.len();
        rows.retain(|name, _| topic_id(name).is_ok_and(|id| image.links.of_topic(id).is_some()));
        self.is_stored &= rows.len() == before;
        for topic in topics_of(image, link.id) {
            let old = rows.get(&topic.id.0.as_bytes()[..]);
            if old.is_some_and(|row| !row.offsets.contains(&UNSEEN)) {
                continue;
            }
            // It is younger than the cut, or this cluster has owned the link.
            let is_all_owed = shared.cut.as_ref().map_or(link.turn > 1, |cut| cut.covers(topic));
            let first = |at: TopicPartition| {
                let log = shared.surveys.seen.get(at);
                if is_all_owed || log.is_some_and(|log| log.end.high_watermark > 0) {
                    return Some(0);
                }
                let start = log.and_then(|log| log.copy.peer_log_start).or_else(|| Some(newest?.end(at)?.log_start));
                i64::try_from(start?).ok()
            };
            let offsets = numbered(topic).map(|(at, _)| match old.map_or(UNSEEN, |row| row.of(at)) {
                UNSEEN => first(at).unwrap_or(UNSEEN),
                known => known,
            });
            let row = FirstStarts { offsets: offsets.collect() };
            self.is_stored &= old == Some(&row);
            rows.insert(topic_id_bytes(topic.id), row);
        }
        if !self.is_stored && image.cluster.allows(Feature::LinkInventory) {
            cx.store.replace_all(cx.out, (Kind::FirstStarts, link.id), &*rows);
            self.is_stored = true;
        }
    }

    /// The first offset that the link was to copy and that a log is known not to have got.
    pub(super) fn first_missing(&self, at: TopicPartition, log: &Log) -> u64 {
        if log.end.high_watermark > 0 {
            return log.copy.diverges_at.filter(|_| !log.copy.is_fork_unknown).unwrap_or(log.end.high_watermark);
        }
        let row = self.rows.as_ref().and_then(|rows| rows.get(&at.topic.0.as_bytes()[..]));
        row.and_then(|row| u64::try_from(row.of(at)).ok()).unwrap_or(0)
    }
}

impl FirstStarts {
    /// A partition that was added later has been linked from its first record on.
    fn of(&self, at: TopicPartition) -> i64 {
        self.offsets.get(at.partition as usize).copied().unwrap_or(0)
    }
}

/// Stores the report about these offsets. Those of a topic must follow each other.
pub(super) fn report(cx: &mut Cx, shared: &mut Shared, skips: &[(TopicPartition, Range<u64>)]) {
    for of_topic in skips.chunk_by(|one, other| one.0.topic == other.0.topic) {
        report_topic(cx, shared, of_topic[0].0.topic, of_topic);
    }
    if !skips.is_empty() {
        shared.save_losses(cx);
    }
}

fn report_topic(cx: &Cx, shared: &mut Shared, topic: TopicId, skips: &[(TopicPartition, Range<u64>)]) {
    let (at, Range { start: from, end }) = skips[0].clone();
    let mut new = Skipped { partition: at.partition, from, end, others: skips.len() as u64 - 1, has_earlier: false };
    let last = shared.memo.losses.iter().find(|loss| loss.topic_id == topic.0.as_bytes()[..]);
    // A topic has one report, and a log can be overtaken again before it has copied anything.
    if let Some(old) = last.filter(|loss| is_shown(loss.wall)).and_then(|loss| loss.skipped) {
        let continues = old.partition == at.partition && (old.from..=old.end).contains(&from);
        new.from = if continues { old.from } else { from };
        new.has_earlier = old.has_earlier || !continues || old.others > new.others;
    }
    let warns = last.is_some_and(|loss| loss.warns_of_deleted_keys);
    let mut logs = skips.iter().filter_map(|(at, _)| shared.surveys.seen.get(*at));
    let wastes_copy =
        cx.link.state != LinkState::Resyncing && logs.any(|log| log.end.high_watermark > log.end.log_start);
    let allows_recopy = !(warns || wastes_copy || last.is_some_and(|loss| delays_recopy(cx, loss)));
    let keys = if warns { ", and the topic may have keys that were deleted" } else { "" };
    shared.note_loss(cx, topic, in_words(cx, topic, new) + keys, warns);
    let loss = shared.memo.losses.last_mut().expect("a loss was just noted");
    (loss.skipped, loss.allows_recopy) = (Some(new), allows_recopy);
}

/// The sentence that names a topic's skipped offsets.
pub(super) fn in_words(cx: &Cx, topic: TopicId, skipped: Skipped) -> String {
    let Skipped { partition, from, end, others, has_earlier } = skipped;
    let name = name_of(cx.image, TopicPartition { topic, partition });
    let others = if others > 0 { format!(", and others of {others} more partitions,") } else { String::new() };
    let lost = format!("the records of {name} from offset {from} to {}{others}", end - 1);
    let earlier = if has_earlier { ", as it did with others of that topic earlier" } else { "" };
    format!("the source has deleted {lost} before they were copied{earlier}")
}
