//! Reports the offsets that a mirror skips because the source has deleted them.
//!
//! To leave out those that were gone before their topic was linked, it stores where each log of the source began when the link first
//! saw it, whether or not the mirror has the topic by then. A topic that may have been linked from its first record on counts from
//! offset 0. Where it cannot tell which offsets are missing, it names all that may be, and says so.
//!
//! No source tells when it has deleted a record, so one that went between the linking and that first sight passes for gone before. The
//! mirror therefore also states where each copy begins, which needs no word of the source and raises no alarm.

use bytes::Bytes;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Rewind, RewindTo};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::link::v1::Catalog;
use protocol::rpc::pb::links::v1::CopyState;
use std::collections::BTreeMap;

use super::reports::is_shown;
use super::shared::Shared;
use super::tombstones::{DELETED_KEYS_0_3, delays_recopy};
use crate::context::{Cx, name_of, topics_of};
use crate::limits::MIRROR_TOPIC_PARTITIONS_MAX;
use crate::pending::Pending;
use crate::store::Kind;
use crate::stored::{FirstStarts, Skipped};
use crate::survey::Log;

const UNSEEN: i64 = -1;
/// Counts as offset 0, but the source may have deleted records before the topic was linked.
const ASSUMED: i64 = -2;

/// The offsets from `from` to before `end`, which a log will not get.
#[derive(Debug, Clone, Copy)]
pub(super) struct Skip {
    at: TopicPartition,
    from: u64,
    end: u64,
    /// The log may have had some of them, or they may have been gone before it was linked.
    is_upper_bound: bool,
}

/// A topic that the link has to copy.
struct ToCopy<'a> {
    name: &'a str,
    partitions: usize,
    /// The source's catalog says that it is restored from a backup.
    is_listed_as_restored: bool,
}

/// The link's topics here, and those of the source that the mirror has yet to create or to take over.
fn topics_to_copy<'a>(
    image: &'a MetadataImage,
    link: &Link,
    catalog: Option<&'a Catalog>,
) -> BTreeMap<TopicId, ToCopy<'a>> {
    let mut topics = BTreeMap::new();
    for topic in topics_of(image, link.id) {
        let partitions = topic.partitions.len();
        topics.insert(topic.id, ToCopy { name: &topic.name, partitions, is_listed_as_restored: false });
    }
    for topic in catalog.iter().flat_map(|catalog| &catalog.topics) {
        let Ok(id) = topic_id(&topic.topic_id) else { continue };
        if !topics.contains_key(&id) && link.terms.selects_topic(&topic.name) {
            let partitions = topic.leader_epochs.len().min(MIRROR_TOPIC_PARTITIONS_MAX);
            let is_listed_as_restored = !topic.restored_below.is_empty();
            topics.insert(id, ToCopy { name: &topic.name, partitions, is_listed_as_restored });
        }
    }
    topics
}

/// For each partition, the offset from which the link has to copy it.
#[derive(Debug, Default)]
pub(super) struct Origins {
    /// By topic id. None until they are loaded.
    rows: Option<BTreeMap<Bytes, FirstStarts>>,
    is_stored: bool,
}

impl Origins {
    /// Notes the partitions that the link sees for the first time.
    pub(super) fn note(&mut self, cx: &mut Cx, shared: &Shared, catalog: Option<&Catalog>, newest: Option<&Pending>) {
        let (image, link) = (cx.image, cx.link);
        let rows = self.rows.get_or_insert_with(|| cx.store.named(Kind::FirstStarts, link.id).into_iter().collect());
        let (before, topics) = (rows.len(), topics_to_copy(image, link, catalog));
        // A new coordinator has no catalog at first, and so cannot tell which topics are still to come.
        rows.retain(|name, _| catalog.is_none() || topic_id(name).is_ok_and(|id| topics.contains_key(&id)));
        self.is_stored &= rows.len() == before;
        for (id, topic) in topics {
            let old = rows.get(&id.0.as_bytes()[..]);
            if old.is_some_and(|row| row.offsets.iter().all(|offset| *offset >= 0)) {
                continue;
            }
            let presumed = presumed_origin(cx, shared, id, &topic);
            let first = |at: TopicPartition, presumed: i64| {
                let log = shared.surveys.seen.get(at);
                if log.is_some_and(|log| log.end.high_watermark > 0) {
                    return 0;
                }
                // No survey has shown yet whether a copy from before this coordinator's time has records.
                let is_older = image.topics.get(id).is_some() && shared.cut.as_ref().is_some_and(|cut| cut.knows(id));
                if log.is_none() && presumed == UNSEEN && is_older {
                    return ASSUMED;
                }
                let start = log.and_then(|log| log.copy.peer_log_start).or_else(|| Some(newest?.end(at)?.log_start));
                // A log that is seen to begin at 0 confirms the assumption.
                let start = start.filter(|start| *start == 0 || presumed == UNSEEN);
                start.and_then(|start| i64::try_from(start).ok()).unwrap_or(presumed)
            };
            let partitions = (0..).take(topic.partitions).map(|partition| TopicPartition { topic: id, partition });
            let offsets = partitions.map(|at| match old.map_or(UNSEEN, |row| row.of(at)) {
                UNSEEN => first(at, presumed),
                ASSUMED => first(at, ASSUMED),
                known => known,
            });
            let row = FirstStarts { offsets: offsets.collect() };
            self.is_stored &= old == Some(&row);
            rows.insert(topic_id_bytes(id), row);
        }
        if !self.is_stored && image.cluster.allows(Feature::LinkInventory) {
            cx.store.replace_all(cx.out, (Kind::FirstStarts, link.id), &*rows);
            self.is_stored = true;
        }
    }

    /// The offsets that the link was to copy, and that a log may lack if it begins anew at `end`.
    pub(super) fn skip(&self, at: TopicPartition, log: &Log, end: u64) -> Option<Skip> {
        let (from, is_upper_bound) = if log.end.high_watermark > 0 && !log.copy.is_fork_unknown {
            (log.copy.diverges_at.unwrap_or(log.end.high_watermark), false)
        } else {
            let row = self.rows.as_ref().and_then(|rows| rows.get(&at.topic.0.as_bytes()[..]));
            let origin = row.and_then(|row| u64::try_from(row.of(at)).ok());
            // After an unknown fork, any of the log's records may be the source's, or none.
            (origin.unwrap_or(0), origin.is_none() || log.copy.is_fork_unknown)
        };
        (from < end).then_some(Skip { at, from, end, is_upper_bound })
    }
}

/// The origin of a topic's logs by the stored cut alone: 0, [`ASSUMED`], or [`UNSEEN`] if it is where they are first seen to begin.
fn presumed_origin(cx: &Cx, shared: &Shared, id: TopicId, topic: &ToCopy) -> i64 {
    match &shared.cut {
        Some(cut) if cut.topics.contains_key(&id) => 0,
        Some(cut) if cut.covers_named(id, topic.name) => {
            // Kafka does not tell a new topic from one that it has hidden, and a restored log can begin at any offset.
            let is_restored = topic.is_listed_as_restored
                || cx.image.topics.get(id).is_some_and(|here| !cx.image.restored_epochs(here).is_empty());
            let is_new = cut.head.newest_topic_ms > 0 && !is_restored;
            if is_new { 0 } else { ASSUMED }
        }
        // This cluster has owned the link, and nothing shows when the topic has joined it.
        None if cx.link.turn > 1 => ASSUMED,
        _ => UNSEEN,
    }
}

impl FirstStarts {
    /// A partition that was added later has been linked from its first record on.
    fn of(&self, at: TopicPartition) -> i64 {
        self.offsets.get(at.partition as usize).copied().unwrap_or(0)
    }
}

/// Where a mirror's copy begins: it may never have had the earlier records. None in any other role, and while it is not known.
///
/// A log skips offsets only by a rewind that empties it. The image has only the last rewind, and a recovery may have lost later ones.
/// Where it may not show the right one, the log's start stands in for it.
pub(super) fn copied_from(shared: &Shared, image: &MetadataImage, link: &Link, at: TopicPartition) -> Option<u64> {
    if !link.state.copies() {
        return None;
    }
    // A new log is at offset 0 before anybody has asked where the source's begins.
    let begun = shared.surveys.seen.get(at).filter(|log| log.end.high_watermark > 0 || log.state == CopyState::Agrees);
    let was_recovered = image.cluster.incarnation > 1;
    match image.links.foreign_log(at).rewind {
        Some(Rewind { to: RewindTo::Empty(start), .. }) if !was_recovered => Some(start),
        None | Some(Rewind { number: 1, .. }) if !was_recovered => begun.map(|_| 0),
        _ => begun.map(|log| log.end.log_start),
    }
}

/// Whether [`copied_from`] is above 0. It is asked for every partition after each survey, so it searches the image only if it must.
pub(super) fn begins_above_zero(shared: &Shared, image: &MetadataImage, link: &Link, at: TopicPartition) -> bool {
    shared.surveys.seen.get(at).is_none_or(|log| log.end.log_start > 0)
        && copied_from(shared, image, link, at).is_some_and(|from| from > 0)
}

/// Stores the report about these offsets. Those of a topic must follow each other.
pub(super) fn report(cx: &mut Cx, shared: &mut Shared, skips: &[Skip]) {
    for of_topic in skips.chunk_by(|one, other| one.at.topic == other.at.topic) {
        report_topic(cx, shared, of_topic[0].at.topic, of_topic);
    }
    if !skips.is_empty() {
        shared.save_losses(cx);
    }
}

fn report_topic(cx: &Cx, shared: &mut Shared, topic: TopicId, skips: &[Skip]) {
    let Skip { at, from, end, .. } = skips[0];
    let (others, is_upper_bound) = (skips.len() as u64 - 1, skips.iter().any(|skip| skip.is_upper_bound));
    let mut new = Skipped { partition: at.partition, from, end, others, has_earlier: false, is_upper_bound };
    let last = shared.memo.losses.iter().find(|loss| loss.topic_id == topic.0.as_bytes()[..]);
    // A topic has one report, and a log can be overtaken again before it has copied anything.
    if let Some(old) = last.filter(|loss| is_shown(loss.wall)).and_then(|loss| loss.skipped) {
        let continues = old.partition == at.partition && (old.from..=old.end).contains(&from);
        if continues {
            (new.from, new.end) = (old.from, old.end.max(end));
        }
        new.has_earlier = old.has_earlier || !continues || old.others > new.others;
        new.is_upper_bound |= old.is_upper_bound;
    }
    let warns = last.is_some_and(|loss| loss.warns_of_deleted_keys);
    let mut logs = skips.iter().filter_map(|skip| shared.surveys.seen.get(skip.at));
    let wastes_copy =
        cx.link.state != LinkState::Resyncing && logs.any(|log| log.end.high_watermark > log.end.log_start);
    let allows_recopy = !(warns || wastes_copy || last.is_some_and(|loss| delays_recopy(cx, loss)));
    let keys = if warns { format!(", and the topic {DELETED_KEYS_0_3}") } else { String::new() };
    shared.note_loss(cx, topic, in_words(cx, topic, new) + &keys, warns);
    let loss = shared.memo.losses.last_mut().expect("a loss was just noted");
    (loss.skipped, loss.allows_recopy) = (Some(new), allows_recopy);
}

/// The sentence that names a topic's skipped offsets.
pub(super) fn in_words(cx: &Cx, topic: TopicId, skipped: Skipped) -> String {
    let Skipped { partition, from, end, others, has_earlier, is_upper_bound } = skipped;
    let name = name_of(cx.image, TopicPartition { topic, partition });
    let others = if others > 0 { format!(", and others of {others} more partitions,") } else { String::new() };
    let at_most = if is_upper_bound { "at most " } else { "" };
    let lost = format!("{at_most}the records of {name} from offset {from} to {}{others}", end - 1);
    let earlier = if has_earlier { ", as it did with others of that topic earlier" } else { "" };
    format!("the source has deleted {lost} before they were copied{earlier}")
}
