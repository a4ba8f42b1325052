//! Gives the coordinators of groups and transactions their share of a cut.

use protocol::metadata::links::{AwaitedCoordinators, Link, LinkState};
use protocol::rpc::pb::cuts::v1::{GroupOffsets, TransactionalId};

use super::shared::Shared;
use crate::context::Cx;
use crate::effects::{JobId, Now};
use crate::imports::Imports;
use crate::survey::Answer;

#[derive(Debug, Default)]
pub(super) struct Importer {
    pub(super) offsets: Imports<GroupOffsets>,
    pub(super) transactional_ids: Imports<TransactionalId>,
    is_forgetting: bool,
}

/// Whether this is a fenced owner whose logs may still lack the marker of a commit. A failover would abort those records.
pub(super) fn may_be_committing(shared: &Shared, link: &Link) -> bool {
    link.state == LinkState::Fenced && shared.memo.forgotten_turn < link.turn
}

impl Importer {
    pub(super) fn state_changed(&mut self) {
        self.is_forgetting = false;
    }

    /// Call this before the offsets of the stored cut are wanted.
    pub(super) fn want_dropped_offsets(&mut self, shared: &Shared) {
        self.offsets.want_common(shared.cut.iter().flat_map(|cut| &cut.head.dropped_offsets).cloned().collect());
    }

    /// For each coordinator, whether it has yet to confirm what is wanted.
    pub(super) fn silent(&self) -> Option<AwaitedCoordinators> {
        Some(AwaitedCoordinators { groups: self.offsets.silent()?, transactions: self.transactional_ids.silent()? })
    }

    pub(super) fn done(&mut self, job: JobId, answer: &Answer, now: Now) {
        self.offsets.done(job, answer, now);
        self.transactional_ids.done(job, answer, now);
    }

    /// Runs the imports. A former owner forgets the link's transactional ids, or it would later hand out old producer epochs.
    /// A fenced one asks even if the link has no ids, because the answers show that its commits have all their markers.
    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let link = cx.link;
        let may_have_ids = link.state.copies() && link.turn > 1 && !link.terms.transactional_ids.0.is_empty();
        if may_be_committing(shared, link) || (may_have_ids && shared.memo.forgotten_turn < link.turn) {
            if !std::mem::replace(&mut self.is_forgetting, true) {
                self.transactional_ids.want_anew(Vec::new());
            } else if self.transactional_ids.is_done() {
                shared.memo.forgotten_turn = link.turn;
                shared.save_memo(cx);
            }
        }
        self.offsets.advance(cx);
        self.transactional_ids.advance(cx);
    }

    pub(super) fn set_timers(&self, cx: &mut Cx) {
        self.offsets.set_timers(cx);
        self.transactional_ids.set_timers(cx);
    }
}
