//! Decides for which deleted topics an owner's cuts list the groups. The mirror drops the offsets of every group that a list lacks.
//!
//! Invariant: a topic is listed only if no group can be missing for any reason but that its offsets were deleted. So it was deleted after
//! this owner's first cut, or every coordinator here had stored the former owner's list when the link opened. A recovery begins anew,
//! because it may have undone a purge, which has taken the offsets with it.

use protocol::metadata::topics::Topic;
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::Cut;

use super::importer::Importer;
use super::shared::Shared;
use crate::context::{Cx, has_older_broker};
use crate::stored::CompleteLists;

/// Call this before a mirror opens as the owner of `turn`.
pub(super) fn note_opening(cx: &mut Cx, shared: &mut Shared, importer: &Importer, turn: u64) {
    // An older group coordinator confirms an import without storing the lists.
    let stored = importer.offsets.stored_common().and_then(Option::as_ref).filter(|_| !has_older_broker(cx.image));
    let imported = stored.iter().flat_map(|it| &it.topics).map(|topic| topic.topic_id.clone()).collect();
    let incarnation = cx.image.cluster.incarnation;
    shared.memo.complete_lists = Some(CompleteLists { turn, incarnation, imported, deleted_from_ms: None });
    shared.save_memo(cx);
}

/// Takes the lists that may be incomplete out of a cut that has just ended.
pub(super) fn keep_complete(cx: &mut Cx, shared: &mut Shared, mut cut: Cut) -> Cut {
    let (image, turn, incarnation) = (cx.image, cx.link.turn, cx.image.cluster.incarnation);
    let noted = shared.memo.complete_lists.clone().filter(|it| (it.turn, it.incarnation) == (turn, incarnation));
    let mut lists = noted.unwrap_or(CompleteLists { turn, incarnation, ..CompleteLists::default() });
    let newest = || image.topics.deleted().filter_map(Topic::deleted_ms).max();
    let from_ms = *lists.deleted_from_ms.get_or_insert_with(|| newest().map_or(0, |ms| ms.saturating_add(1)));
    cut.deleted_topics.retain(|listed| {
        let deleted_ms = topic_id(&listed.topic_id).ok().and_then(|id| image.topics.get(id)?.deleted_ms());
        deleted_ms.is_some_and(|ms| ms >= from_ms) || lists.imported.contains(&listed.topic_id)
    });
    if shared.memo.complete_lists.as_ref() != Some(&lists) {
        shared.memo.complete_lists = Some(lists);
        shared.save_memo(cx);
    }
    cut
}
