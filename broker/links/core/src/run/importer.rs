//! Gives the coordinators of groups and transactions their share of a cut.

use protocol::metadata::links::{AwaitedCoordinators, Link, LinkState};
use protocol::rpc::convert::topic_id;
use protocol::rpc::pb::cuts::v1::{DeletedTopic, GroupOffsets, TransactionalId};
use protocol::rpc::pb::links::v1::GroupsOfDeletedTopics;

use super::shared::Shared;
use crate::context::Cx;
use crate::effects::{JobId, Now};
use crate::imports::Imports;
use crate::stored::Head;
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

/// What a cut says of the topics that are deleted here too. A copy that is deleted later changes the result, and so is imported then.
fn groups_of_deleted_topics(cx: &Cx, head: &Head) -> Option<GroupsOfDeletedTopics> {
    let is_deleted_here = |listed: &&DeletedTopic| {
        let topic = topic_id(&listed.topic_id).ok().and_then(|id| cx.image.topics.get(id));
        topic.is_some_and(|topic| topic.is_restorable() && cx.image.link_purging(topic).is_some())
    };
    let topics: Vec<_> = head.deleted_topics.iter().filter(is_deleted_here).cloned().collect();
    let patterns = head.groups.as_ref().filter(|_| !topics.is_empty())?.patterns.clone();
    Some(GroupsOfDeletedTopics { topics, patterns })
}

impl Importer {
    pub(super) fn state_changed(&mut self) {
        self.is_forgetting = false;
    }

    /// Call this before the offsets of the stored cut are wanted.
    pub(super) fn want_deleted_topics(&mut self, cx: &Cx, shared: &Shared) {
        self.offsets.want_common(shared.cut.as_ref().and_then(|cut| groups_of_deleted_topics(cx, &cut.head)));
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
