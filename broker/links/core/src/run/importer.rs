//! Gives the coordinators of groups and transactions their share of a cut. An owner imports nothing.

use protocol::metadata::links::LinkState;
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

impl Importer {
    pub(super) fn state_changed(&mut self) {
        self.is_forgetting = false;
    }

    pub(super) fn done(&mut self, job: JobId, answer: &Answer, now: Now) {
        self.offsets.done(job, answer, now);
        self.transactional_ids.done(job, answer, now);
    }

    /// Runs the imports. A former owner forgets the link's transactional ids, or it would later hand out old producer epochs.
    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let link = cx.link;
        let is_former = link.state == LinkState::Fenced || (link.state.copies() && link.turn > 1);
        if is_former && shared.memo.forgotten_turn < link.turn && !link.terms.transactional_ids.0.is_empty() {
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
