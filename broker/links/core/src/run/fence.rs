//! Tells a mirror how long a failover must wait until an owner with `--max-lag` has certainly stopped taking writes.
//!
//! The owner's brokers write for one bound after they took part in a confirmed cut. So the wait is the largest bound that they may
//! have, which is stored, counted from the last cut that can still be confirmed to them.

use protocol::ids::Millis;
use protocol::metadata::links::Link;

use super::shared::Shared;
use crate::context::Cx;
use crate::limits::FENCE_MARGIN_SHARE;
use crate::pending::Pending;
use crate::stored::Memo;

#[derive(Debug)]
pub(super) struct Fence {
    /// Every cut that can extend the owner's right to write was taken before this time.
    pub(super) from: Millis,
}

impl Fence {
    /// When the old owner has certainly stopped writing, if it has a bound.
    pub(super) fn ends(&self, memo: &Memo) -> Millis {
        self.from + memo.fence_ms + memo.fence_ms.div_ceil(FENCE_MARGIN_SHARE)
    }

    /// Takes the record of the owner's end.
    pub(super) fn heard_owner(&mut self, cx: &Cx, memo: &mut Memo, theirs: &Link) {
        widen_fence(memo, theirs.terms.max_lag_ms);
        // An owner in a new turn has no bound yet, and may begin one at any moment with a cut of its own.
        memo.is_fence_sure &= theirs.is_mirrored && theirs.turn == cx.link.turn;
        if !memo.is_fence_sure {
            self.from = cx.now.mono;
        }
    }

    /// Every broker of the owner has taken part in a cut under its present terms, so none believes in an older bound.
    pub(super) fn settle(&mut self, cx: &mut Cx, shared: &mut Shared, theirs: &Link) {
        let bound_ms = cx.link.terms.max_lag_ms.unwrap_or(0);
        if enforces(theirs, cx.link) && bound_ms != shared.memo.fence_ms {
            shared.memo.fence_ms = bound_ms;
            // The owner began its bound with a cut of its own.
            self.from = cx.now.mono;
            shared.save_memo(cx);
        }
    }
}

/// Whether the owner's brokers write only with permits, under the terms and in the turn of this mirror.
pub(super) fn enforces(theirs: &Link, link: &Link) -> bool {
    theirs.terms == link.terms && theirs.turn == link.turn && theirs.is_mirrored
}

/// Allows for a bound that the owner may have from now on, or for its having none.
pub(super) fn widen_fence(memo: &mut Memo, bound: Option<Millis>) {
    memo.fence_ms = memo.fence_ms.max(bound.unwrap_or(0));
    memo.is_fence_sure &= bound.is_some();
}

/// The bound limits a failover's loss only from the first stored cut that was taken under it. What a new owner has written
/// before it began to enforce the bound would be lost on top of it.
pub(super) fn trust_bound(cx: &mut Cx, shared: &mut Shared, stored: &Pending) {
    let link = cx.link;
    let is_under_bound = link.terms.max_lag_ms.is_some()
        && stored.enforced == Some((link.turn, link.terms.revision))
        && shared.peer.end.as_ref().is_some_and(|theirs| enforces(theirs, link));
    if is_under_bound && !std::mem::replace(&mut shared.memo.is_fence_sure, true) {
        shared.save_memo(cx);
    }
}
