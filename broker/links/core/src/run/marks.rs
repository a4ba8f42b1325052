//! Notices that an owner was set back although its metadata shows nothing, as with snapshots that include the machines' memory.
//!
//! Whenever its logs have grown, the owner stores a new *mark* before it answers. The mirror stores that, and shows it in each call. So
//! an owner that lacks a record of any cut that the mirror has got also lacks the mirror's mark.
//!
//! Invariants: such an owner makes no further mark until the mirror has stored that it distrusts its copies, so a lost answer hides
//! nothing. An idle link writes no marks.

use bytes::Bytes;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::names::LINKS_TOPIC;
use protocol::rpc::pb::link::v1::{Mark, SyncRequest, SyncResponse};
use std::collections::BTreeMap;

use super::shared::Shared;
use super::{adoptions, is_kafka};
use crate::context::{Cx, mix, topics_of};
use crate::pending::Pending;
use crate::store::{Kind, Store, key};

fn own_key(cx: &Cx) -> Bytes {
    key(Kind::Mark, cx.link.id, b"own")
}

fn peer_key(cx: &Cx) -> Bytes {
    key(Kind::Mark, cx.link.id, b"peer")
}

/// Rises whenever `__links` may have lost marks for a known reason. The leader epochs show what the logs have lost then.
fn era(mark: &Mark) -> (u64, u64, Option<u32>) {
    (mark.turn, mark.incarnation, mark.unclean_epoch)
}

/// The owner's part.
#[derive(Debug, Default)]
pub(super) struct Marks {
    /// Where the logs ended at the last answer.
    ends: BTreeMap<TopicId, Vec<u64>>,
}

impl Marks {
    /// Checks the mirror's mark, and gives it the latest. `cut` is the one in the response.
    pub(super) fn answer(
        &mut self,
        cx: &mut Cx,
        shared: &Shared,
        request: &SyncRequest,
        cut: Option<&Pending>,
        response: &mut SyncResponse,
    ) {
        let Some(shown) = request.mark.filter(|_| cx.image.cluster.allows(Feature::DistinctEpochs)) else { return };
        let key = own_key(cx);
        let mut last: Mark = cx.store.get(&key).unwrap_or_default();
        let log = cx.image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0));
        let next = Mark {
            number: last.number.max(shown.number).saturating_add(1),
            // A snapshot of the memory repeats the random numbers.
            token: mix(cx.out.unique() ^ cx.now.wall.unsigned_abs()).max(1),
            turn: cx.link.turn,
            incarnation: cx.image.cluster.incarnation,
            unclean_epoch: log.and_then(|log| log.unclean_epoch).map(|epoch| epoch.0),
        };
        let is_known = shown.number < last.number || shown == last;
        if !is_known && shown.token != 0 && era(&next) <= era(&shown) {
            // A deposed coordinator lacks its successor's marks too. It cannot commit this record, and so never answers.
            cx.out.append(vec![Store::nothing()]);
            response.has_lost_mark = true;
            return;
        }
        let has_grown = request.wants_cut && self.note_ends(cx, shared, cut);
        if has_grown || !is_known || era(&next) != era(&last) {
            cx.store.put(cx.out, key, &next);
            last = next;
        }
        response.mark = Some(last);
    }

    /// Returns whether a log has grown. The mirror goes on copying while cuts fail, so the survey stands in for them.
    fn note_ends(&mut self, cx: &Cx, shared: &Shared, cut: Option<&Pending>) -> bool {
        let (mut earlier, mut has_grown) = (std::mem::take(&mut self.ends), false);
        for topic in topics_of(cx.image, cx.link.id) {
            let mut ends = earlier.remove(&topic.id).unwrap_or_default();
            ends.resize(topic.partitions.len(), 0);
            let in_cut = cut.and_then(|cut| cut.topics.get(&topic.id));
            for (partition, known) in (0_u32..).zip(&mut ends) {
                let end = match in_cut {
                    Some(in_cut) => in_cut.get(partition as usize),
                    None => shared.surveys.seen.get(TopicPartition { topic: topic.id, partition }).map(|log| &log.end),
                };
                if let Some(end) = end {
                    has_grown |= std::mem::replace(known, end.high_watermark) < end.high_watermark;
                }
            }
            self.ends.insert(topic.id, ends);
        }
        has_grown
    }
}

/// At a mirror: the mark for its next call.
pub(super) fn shown(cx: &Cx) -> Option<Mark> {
    let keeps_marks = cx.image.cluster.allows(Feature::DistinctEpochs) && !is_kafka(cx.link);
    keeps_marks.then(|| cx.store.get(&peer_key(cx)).unwrap_or_default())
}

/// At a mirror: takes the owner's answer. Returns whether that was set back.
pub(super) fn note(cx: &mut Cx, shared: &mut Shared, response: &SyncResponse) -> bool {
    let (key, Some(shown)) = (peer_key(cx), shown(cx)) else { return false };
    if response.has_lost_mark {
        adoptions::distrust_all(cx, &mut shared.memo);
        // Its next controller would otherwise show the same setback again.
        shared.memo.owner_history = None;
        shared.save_memo(cx);
        cx.store.put(cx.out, key, &Mark { token: 0, ..shown });
    } else if let Some(mark) = &response.mark {
        cx.store.put(cx.out, key, mark);
    }
    response.has_lost_mark
}
