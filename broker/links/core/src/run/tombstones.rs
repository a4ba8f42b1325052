//! Finds compacted topics whose source may have removed tombstones that the mirror has not seen, so that deleted keys would stay.
//!
//! Invariant: every compacted topic has a time from which its lag is counted, also during its first copy and for the next
//! coordinator. A copy that was ordered here is never begun again, since one that always takes too long would never end.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::links::v1::SwitchKind;
use std::collections::BTreeSet;

use super::copying::Copying;
use super::shared::Shared;
use crate::context::{Cx, Moment, numbered, seconds, since_wall, topics_of};
use crate::limits::{RECOPY_LAG_MS_MIN, RECOPY_PAUSE_MS};
use crate::pending::Pending;
use crate::stored::{CatchUp, Recopy, StoredCut};

/// How long the source keeps the tombstones of a topic. None if it is not compacted.
pub(super) fn tombstone_ms(image: &MetadataImage, topic: TopicId) -> Option<Millis> {
    image.topic_config(topic).compaction.map(|compaction| compaction.delete_retention_ms)
}

fn catch_up(shared: &Shared, topic: TopicId) -> Option<&CatchUp> {
    shared.memo.catch_ups.iter().find(|noted| noted.topic_id == topic.0.as_bytes()[..])
}

/// The last time at which a topic had certainly missed no tombstone. None if that is not known.
fn safe_at(cx: &Cx, shared: &Shared, copying: &Copying, topic: &Topic) -> Option<Moment> {
    let noted = catch_up(shared, topic.id).map(|noted| Moment::of_wall(noted.wall, cx.now));
    let is_former_owner =
        shared.switches.running(SwitchKind::Resync).is_some_and(|switch| !switch.uses_cut) && shared.cut.is_none();
    let created = || Moment::of_wall(i64::try_from(topic.created_ms).unwrap_or(i64::MAX), cx.now);
    copying.current_at.get(&topic.id).copied().max(noted).or_else(|| (!is_former_owner).then(created))
}

/// Decides to copy compacted topics anew if they may have missed tombstones, or else reports that. It must run before the survey
/// counts as progress: by then the fetchers may have passed the gap.
pub(super) fn find_missed_tombstones(cx: &mut Cx, shared: &mut Shared, copying: &Copying, newest: &Pending) {
    let (image, link) = (cx.image, cx.link);
    if shared.peer.end.as_ref().is_some_and(|theirs| theirs.holds_back) {
        return;
    }
    for topic in topics_of(image, link.id).filter(|topic| newest.topics.contains_key(&topic.id)) {
        let lag = safe_at(cx, shared, copying, topic).map_or(Millis::MAX, |at| at.until(Moment::at(newest.asked.mono)));
        if lag <= RECOPY_LAG_MS_MIN {
            continue;
        }
        let Some(kept_ms) = tombstone_ms(image, topic.id).filter(|kept_ms| lag > *kept_ms) else { continue };
        let has_moved = |at: &TopicPartition| {
            let stored = shared.cut.as_ref().and_then(|cut| cut.end(*at)).unwrap_or(0);
            newest.end(*at).is_some_and(|end| end.high_watermark > stored)
        };
        let moved: Vec<_> = numbered(topic).map(|(at, _)| at).filter(has_moved).collect();
        let is_ordered = shared.memo.recopies.iter().any(|recopy| recopy.topic_id == topic.id.0.as_bytes()[..]);
        if !moved.is_empty() && !is_ordered {
            copy_anew_or_warn(cx, shared, topic, &moved, kept_ms);
        }
    }
}

fn copy_anew_or_warn(cx: &mut Cx, shared: &mut Shared, topic: &Topic, partitions: &[TopicPartition], kept_ms: Millis) {
    let (topic_id, name) = (topic_id_bytes(topic.id), &topic.name);
    let why = format!("its source keeps tombstones only for {}, and some may have been missed", seconds(kept_ms));
    let last_loss = shared.memo.losses.iter().find(|loss| loss.topic_id == topic_id);
    let recent = last_loss.filter(|loss| since_wall(loss.wall, cx.now) < RECOPY_PAUSE_MS);
    if recent.is_some() || catch_up(shared, topic.id).is_some_and(|noted| noted.is_recopy) {
        let warning = format!("the compacted topic {name} may have keys that were deleted: {why}");
        let message = match recent {
            Some(loss) if loss.warns_of_deleted_keys => return,
            // The report about a log that is set aside must stay.
            Some(loss) => format!("{warning}; before that, {}", loss.message),
            None => warning,
        };
        return shared.note_loss(cx, topic.id, message, true);
    }
    let recopy = |at: &TopicPartition| {
        let number = cx.image.links.foreign_log(*at).rewinds() + 1;
        Recopy { topic_id: topic_id.clone(), partition: at.partition, number }
    };
    shared.memo.recopies.extend(partitions.iter().map(recopy));
    shared.memo.catch_ups.retain(|noted| noted.topic_id != topic_id);
    shared.memo.catch_ups.push(CatchUp { topic_id, wall: cx.now.wall, is_recopy: true });
    shared.note_loss(cx, topic.id, format!("the compacted topic {name} is copied anew: {why}"), false);
}

/// Call before `next` replaces the stored cut, whose time is all that the next coordinator would know about a topic's lag.
pub(super) fn note_catch_ups(cx: &mut Cx, shared: &mut Shared, next: &StoredCut) {
    let (image, memo) = (cx.image, &mut shared.memo);
    let ordered: BTreeSet<_> = memo.recopies.iter().map(|recopy| &recopy.topic_id).collect();
    let is_open = |noted: &CatchUp, id: TopicId| {
        let has_caught_up = next.topics.contains_key(&id) && next.wall_of(id) >= noted.wall;
        image.topics.get(id).is_some() && (!has_caught_up || ordered.contains(&noted.topic_id))
    };
    let open = memo.catch_ups.iter().filter(|noted| topic_id(&noted.topic_id).is_ok_and(|id| is_open(noted, id)));
    let mut catch_ups: Vec<_> = open.cloned().collect();
    if let Some(cut) = &shared.cut {
        let known: BTreeSet<_> = catch_ups.iter().map(|noted| noted.topic_id.clone()).collect();
        let leaving = cut.topics.keys().filter(|id| !next.topics.contains_key(*id));
        let compacted = leaving.filter(|id| image.topics.get(**id).is_some() && tombstone_ms(image, **id).is_some());
        let new = compacted.filter(|id| !known.contains(&topic_id_bytes(**id)));
        catch_ups.extend(new.map(|id| CatchUp {
            topic_id: topic_id_bytes(*id),
            wall: cut.wall_of(*id),
            is_recopy: false,
        }));
    }
    if catch_ups != memo.catch_ups {
        memo.catch_ups = catch_ups;
        shared.save_memo(cx);
    }
}
