//! Stores how much of a failover's wait for the bound has passed, so that the next coordinator waits only for the rest.
//!
//! It is a duration, so no clocks of different brokers are compared. It counts only for the cut and the bound for which it was measured,
//! and only while `__links` can have lost no later record.

use protocol::ids::Millis;
use protocol::metadata::names::LINKS_TOPIC;

use super::fence::Fence;
use super::shared::Shared;
use crate::context::Cx;
use crate::limits::{ROUND_MS, SILENCE_MS};
use crate::stored::FenceWait;

/// The present wait, with nothing of it passed. None while the owner could begin a bound without a cut of this mirror.
fn present(cx: &Cx, shared: &Shared) -> Option<FenceWait> {
    let cut = shared.cut.as_ref().filter(|_| shared.memo.is_fence_sure)?;
    let log = cx.image.topics.by_name(LINKS_TOPIC).and_then(|topic| topic.partition(0));
    Some(FenceWait {
        cut: cut.head.id,
        fence_ms: shared.memo.fence_ms,
        incarnation: cx.image.cluster.incarnation,
        unclean_epoch: log.and_then(|log| log.unclean_epoch).map(|epoch| epoch.0),
        passed_ms: 0,
    })
}

/// For how long earlier coordinators have certainly waited.
pub(super) fn passed_ms(cx: &Cx, shared: &Shared) -> Millis {
    let is_present = |stored: &FenceWait| present(cx, shared) == Some(FenceWait { passed_ms: 0, ..*stored });
    shared.memo.fence_wait.filter(is_present).map_or(0, |stored| stored.passed_ms)
}

/// Appends at most one record in a round, and none while cuts arrive or once the wait is over.
pub(super) fn note(cx: &mut Cx, shared: &mut Shared, fence: &Fence) {
    let whole_rounds = cx.now.mono.saturating_sub(fence.from) / ROUND_MS * ROUND_MS;
    let passed_ms = whole_rounds.min(fence.ends(&shared.memo) - fence.from);
    let wait = present(cx, shared).filter(|_| whole_rounds >= SILENCE_MS).map(|wait| FenceWait { passed_ms, ..wait });
    if std::mem::replace(&mut shared.memo.fence_wait, wait) != wait {
        shared.save_memo(cx);
    }
}
