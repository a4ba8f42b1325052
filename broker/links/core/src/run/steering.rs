//! Decides the next change of a link's record: of its state first, and then of the rest.
//!
//! Each change names the step that it was decided on, so of two that contradict each other the controller takes only one.

use protocol::metadata::links::{Link, LinkState, Terms};
use protocol::rpc::pb::admin::v1::{RemoveLink, change_link_request::Change};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::problems::first_of;
use super::{Run, claims, is_kafka};
use crate::context::{Cx, Moment, partitions_of, since_wall};
use crate::limits::{HOLD_BACK_MS, ROOM_AGAIN_MS};
use crate::store::Store;

/// A pattern of the new terms that matches a user whom the old ones do not.
pub(super) fn added_users<'a>(old: &Terms, new: &'a Terms) -> Option<&'a str> {
    new.users.0.iter().map(String::as_str).find(|pattern| match pattern.strip_suffix('*') {
        Some(prefix) => !old.users.match_all_with(prefix),
        None => !old.users.matches(pattern),
    })
}

impl Run {
    pub(super) fn steer(&mut self, cx: &mut Cx, store: &mut Store) {
        if !self.record_lane.is_idle(cx.image) {
            return;
        }
        // Partitions that a failover has left waiting would otherwise take writes without their rewind.
        let has_waiting =
            || partitions_of(cx.image, cx.link.id).any(|(at, _)| cx.image.links.foreign_log(at).is_waiting);
        if self.peer.rejection.is_some() || (self.peer.has_dismissed_us && !has_waiting()) {
            if self.record_lane.is_ready(cx) {
                self.remove(cx, store);
            }
            return;
        }
        let Some(next) = self.next_state(cx).or_else(|| self.next_upkeep(cx)) else {
            return self.record_lane.submit(cx, Vec::new());
        };
        // A change that keeps being refused does not delay another one.
        if self.last_set.as_ref() != Some(&next) || self.record_lane.is_ready(cx) {
            if next.state == LinkState::Owning && cx.link.state == LinkState::Stopping {
                self.note_unimported(cx, store);
            }
            self.set(cx, next);
        }
    }

    pub(super) fn set(&mut self, cx: &mut Cx, next: Link) {
        self.record_lane.submit(cx, vec![Change::Set((&next).into())]);
        self.last_set = Some(next);
    }

    pub(super) fn remove(&mut self, cx: &mut Cx, store: &mut Store) {
        store.note_deleted(cx.out, cx.link.id);
        self.record_lane.submit(cx, vec![Change::Remove(RemoveLink {})]);
    }

    /// What it costs to open without the coordinators that have not stored the cut's offsets, or have not forgotten stale transactional
    /// ids. None if there are none.
    pub(super) fn risk_of_opening(&self) -> Option<String> {
        let (mut groups, mut risks) = (self.offsets.unstored(), Vec::new());
        if let Some(first) = groups.next() {
            let groups = first_of(first, groups.count() + 1);
            risks.push(format!("group {groups} may go on from older offsets than the cut's, or from none"));
        }
        // Under `transaction.version` 1, every commit of a producer looks like a retry of the last one that it made here.
        if self.opening.has_stale_ids && !self.transactional_ids.is_exact() {
            risks.push("a running producer may be told that a lost transaction was committed".to_owned());
        }
        (!risks.is_empty()).then(|| risks.join(", and "))
    }

    fn note_unimported(&mut self, cx: &mut Cx, store: &mut Store) {
        if self.offsets.is_exact() && self.transactional_ids.is_exact() {
            return;
        }
        let why =
            self.offsets.trouble.latest().or(self.transactional_ids.trouble.latest()).unwrap_or("it does not answer");
        let warning = self.risk_of_opening().map_or_else(
            || format!("a coordinator may keep offsets or transactional ids that the cut does not have: {why}"),
            |loss| format!("{loss}: {why}"),
        );
        if let Some(mut switch) = self.switch.take_if(|switch| !switch.report.warnings.contains(&warning)) {
            switch.report.warnings.push(warning);
            self.set_switch(cx, store, switch);
        }
    }

    fn next_state(&self, cx: &mut Cx) -> Option<Link> {
        let link = cx.link;
        let (state, turn) = if claims(link.state) { self.next_of_owner(cx)? } else { self.next_of_mirror(link)? };
        let mut next = Link { state, turn, ..link.clone() };
        next.is_mirrored &= state.owns() && turn == link.turn;
        if link.state == LinkState::Stopping && state == LinkState::Owning {
            // The old owner needs the tombstones when it comes back. Kafka never does.
            next.holds_back = !is_kafka(link);
        }
        Some(next)
    }

    fn next_of_owner(&self, cx: &mut Cx) -> Option<(LinkState, u64)> {
        let link = cx.link;
        if self.has_handed_over(link) {
            return Some((LinkState::Mirroring, link.turn + 1));
        }
        if let Some(turn) = self.peer.outranking(cx.image, link) {
            return Some((LinkState::Fenced, turn));
        }
        let state = match (link.state, self.is_giving(), self.owner.open_transactions) {
            (LinkState::Stopping, ..) => self.may_open(cx).then_some(LinkState::Owning)?,
            (LinkState::Owning, true, _) => LinkState::Draining,
            (LinkState::Draining | LinkState::Closed, false, _) => LinkState::Owning,
            (LinkState::Draining, true, Some(0)) => LinkState::Closed,
            // A transaction cannot end while the link is closed, so it drains once more.
            (LinkState::Closed, true, Some(1..)) => LinkState::Owning,
            _ => return None,
        };
        Some((state, link.turn))
    }

    fn next_of_mirror(&self, link: &Link) -> Option<(LinkState, u64)> {
        if let Some(failover) = self.running(SwitchKind::Failover) {
            return Some((LinkState::Stopping, failover.report.turn));
        }
        let is_taking = self.running(SwitchKind::Switchover).is_some();
        let handed = self.handed_turn(link).or(self.has_stood_still(link).then_some(link.turn + 1));
        if let Some(turn) = handed.filter(|_| is_taking) {
            return Some((LinkState::Stopping, turn));
        }
        let state = match (link.state, is_taking, self.running(SwitchKind::Resync).is_some()) {
            (LinkState::Mirroring, true, _) => LinkState::TakingOver,
            (LinkState::Mirroring | LinkState::Fenced, _, true) => LinkState::Resyncing,
            (LinkState::TakingOver, false, _) | (LinkState::Resyncing, _, false) => LinkState::Mirroring,
            _ => {
                let theirs = self.peer.end.as_ref().filter(|theirs| claims(theirs.state) && theirs.turn > link.turn)?;
                return Some((link.state, theirs.turn));
            }
        };
        Some((state, link.turn))
    }

    /// The change that a controller may refuse comes last, so that it keeps back no other.
    fn next_upkeep(&self, cx: &mut Cx) -> Option<Link> {
        let link = cx.link;
        if matches!(link.state, LinkState::Draining | LinkState::Closed | LinkState::Stopping) {
            return None;
        }
        // From now on brokers need permits, and with a bound a confirmed cut. They get both first, so that no write is refused.
        if link.state == LinkState::Owning && !link.is_mirrored && self.peer.is_mirror(link) && !self.peer.is_gone {
            let has_baseline = link.terms.max_lag_ms.is_none() || self.owner.baseline.is_some();
            if has_baseline && self.grants.has_reached_all(cx.image) {
                return Some(Link { is_mirrored: true, ..link.clone() });
            }
        }
        if let Some(peer) = self.peer.name.as_ref().filter(|name| link.peer.is_empty() && !name.is_empty()) {
            return Some(Link { peer: peer.clone(), ..link.clone() });
        }
        let holds_back = self.should_hold_back(cx);
        if holds_back != link.holds_back {
            return Some(Link { holds_back, ..link.clone() });
        }
        let terms = self.newer_terms(link).filter(|_| self.refused_terms(link).is_none())?;
        Some(Link { terms: terms.clone(), ..link.clone() })
    }

    /// Why a mirror does not take the peer's newer terms. With more users, the owner could set the password of anybody here.
    pub(super) fn refused_terms(&self, link: &Link) -> Option<String> {
        let users = added_users(&link.terms, self.newer_terms(link).filter(|_| !claims(link.state))?)?;
        Some(format!("the other cluster has added the users {users:?}, which only the mirror may do"))
    }

    /// The peer's terms, if they win: by their revision, or on a tie because it is the owner.
    pub(super) fn newer_terms(&self, link: &Link) -> Option<&Terms> {
        let theirs = &self.peer.end.as_ref()?.terms;
        let wins_tie = theirs.revision == link.terms.revision && !claims(link.state) && self.peer.is_owner(link);
        (*theirs != link.terms && (theirs.revision > link.terms.revision || wins_tie)).then_some(theirs)
    }

    /// Surveys come often enough to notice when one of these times has passed.
    fn should_hold_back(&self, cx: &Cx) -> bool {
        let (link, now) = (cx.link, cx.now);
        let is_overdue = since_wall(self.memo.confirmed_wall, now) >= HOLD_BACK_MS;
        if link.holds_back {
            return !is_overdue && self.seen.short_of_room.is_none();
        }
        // The mirror has then seen that nothing was held back, and a resync has dealt with it.
        let has_new_cut = self.confirmed > Some(Moment::at(self.unheld_since));
        let has_room = self.short_of_room_at.is_none_or(|at| now.mono >= at + ROOM_AGAIN_MS);
        let is_steady = link.state == LinkState::Mirroring || link.is_mirrored;
        has_new_cut && has_room && is_steady && !is_overdue
    }
}
