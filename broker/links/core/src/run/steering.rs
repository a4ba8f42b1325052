//! Decides the next change of a link's record: of its state first, and then of the rest.
//!
//! Each change names the step that it was decided on, so of two that contradict each other the controller takes only one.

use protocol::metadata::links::{AwaitedCoordinators, Link, LinkAccess, LinkState};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::role::Role;
use super::shared::Shared;
use super::{claims, deleted_lists, hand_back, is_kafka, late_imports, own_names, witness};
use crate::catalog::suspension;
use crate::context::{Cx, Moment, partitions_of, surely_since};
use crate::limits::{HOLD_BACK_MS, ROOM_AGAIN_MS};

pub(super) fn steer(cx: &mut Cx, shared: &mut Shared, role: &Role) {
    if !shared.record_lane.is_idle(cx.image) {
        return;
    }
    // Partitions that a failover has left waiting would otherwise take writes without their rewind.
    let has_waiting = || {
        !cx.link.awaited.is_empty()
            || partitions_of(cx.image, cx.link.id).any(|(at, _)| cx.image.links.foreign_log(at).is_waiting)
    };
    let suspends = cx.link.access.suspended.occur_in(&cx.image.access.authorizer);
    if shared.peer.rejection.is_some() || (shared.peer.has_mirror_left && !has_waiting() && !suspends) {
        if shared.record_lane.is_ready(cx) {
            shared.remove_record(cx);
        }
        return;
    }
    let next = next_state(cx, shared, role).or_else(|| own_names::overrule(cx, shared));
    let Some(next) = next.or_else(|| next_upkeep(cx, shared, role)) else {
        return shared.record_lane.submit(cx, Vec::new());
    };
    // A change that keeps being refused does not delay another one.
    if shared.last_set.as_ref() != Some(&next) || shared.record_lane.is_ready(cx) {
        if cx.link.state == LinkState::Stopping {
            witness::note_awaited(cx, &next.awaited);
        } else if next.awaited != cx.link.awaited {
            // A release that an earlier coordinator has ordered may still take effect.
            let left = witness::awaited(cx).combine(&next.awaited, |noted, stays| noted && stays);
            witness::note_awaited(cx, &left);
        }
        if next.state == LinkState::Owning
            && let Role::Mirror(mirror) = role
        {
            mirror.opening.note_unimported(cx, shared, &mirror.importer);
            deleted_lists::note_opening(cx, shared, &mirror.importer, next.turn);
            witness::note_opening(cx);
        }
        shared.set_record(cx, next);
    }
}

fn next_access(cx: &Cx, role: &Role) -> LinkAccess {
    match role.mirror() {
        Some(mirror) => mirror.following.access(cx.image, cx.link),
        None => suspension::carried_on(cx.image, cx.link),
    }
}

fn next_state(cx: &Cx, shared: &Shared, role: &Role) -> Option<Link> {
    let link = cx.link;
    let (state, turn) =
        if claims(link.state) { next_of_owner(cx, shared, role)? } else { next_of_mirror(shared, role, link)? };
    let mut next = Link { state, turn, access: next_access(cx, role), ..link.clone() };
    if link.state == LinkState::Fenced && state.copies() {
        next.access.awaits_acls = next.access.is_guarded && !shared.peer.refuses_nobody;
    }
    if !link.state.copies() && state.copies() {
        next.access = suspension::of_new_mirror(cx.image, next.access);
    }
    // As the owner, this cluster would take the terms that it has refused as the mirror.
    if let Some(refused) =
        shared.peer.newer_terms(link).filter(|_| claims(state) && !shared.peer.own_names.allow_terms())
    {
        next.terms.revision = refused.revision.saturating_add(1);
    }
    next.is_mirrored &= state.owns() && turn == link.turn;
    if link.state == LinkState::Stopping && state == LinkState::Owning {
        // The old owner needs the tombstones when it comes back. Kafka never does.
        next.holds_back = !is_kafka(link);
        if let Some(awaited) = role.mirror().and_then(|mirror| mirror.opening.left_behind(cx, shared, &mirror.importer))
        {
            next.awaited = awaited;
        }
    } else if state.copies() {
        next.awaited = AwaitedCoordinators::default();
    }
    Some(next)
}

fn next_of_owner(cx: &Cx, shared: &Shared, role: &Role) -> Option<(LinkState, u64)> {
    let link = cx.link;
    if shared.switches.has_handed_over(link) {
        return Some((LinkState::Mirroring, link.turn + 1));
    }
    if let Some(turn) = shared.peer.outranking(cx.image, link) {
        return Some((LinkState::Fenced, turn));
    }
    if let Role::Mirror(mirror) = role {
        return mirror
            .opening
            .may_open(cx, shared, &mirror.fence, &mirror.importer)
            .then_some((LinkState::Owning, link.turn));
    }
    let state = match (link.state, shared.switches.is_giving(), role.owner()?.open_transactions) {
        (LinkState::Owning, true, _) => LinkState::Draining,
        (LinkState::Draining | LinkState::Closed, false, _) => LinkState::Owning,
        (LinkState::Draining, true, Some(0)) => LinkState::Closed,
        // A transaction cannot end while the link is closed, so it drains once more.
        (LinkState::Closed, true, Some(1..)) => LinkState::Owning,
        _ => return None,
    };
    Some((state, link.turn))
}

fn next_of_mirror(shared: &Shared, role: &Role, link: &Link) -> Option<(LinkState, u64)> {
    if let Some(failover) = shared.switches.running(SwitchKind::Failover) {
        return Some((LinkState::Stopping, failover.report.turn));
    }
    let is_taking = shared.switches.running(SwitchKind::Switchover).is_some();
    let has_stood_still = role.mirror().is_some_and(|mirror| mirror.has_stood_still(shared, link));
    let handed = shared.handed_turn(link).or(has_stood_still.then_some(link.turn + 1));
    if let Some(turn) = handed.filter(|_| is_taking) {
        return Some((LinkState::Stopping, turn));
    }
    let state = match (link.state, is_taking, shared.switches.running(SwitchKind::Resync).is_some()) {
        (LinkState::Mirroring, true, _) => LinkState::TakingOver,
        (LinkState::Mirroring | LinkState::Fenced, _, true) => LinkState::Resyncing,
        (LinkState::TakingOver, false, _) | (LinkState::Resyncing, _, false) => LinkState::Mirroring,
        _ => {
            let theirs = shared.peer.end.as_ref().filter(|theirs| claims(theirs.state) && theirs.turn > link.turn);
            return Some((link.state, theirs.map(|theirs| theirs.turn).or(hand_back::next_turn(shared, link))?));
        }
    };
    Some((state, link.turn))
}

/// The change that a controller may refuse comes last, so that it keeps back no other.
fn next_upkeep(cx: &Cx, shared: &Shared, role: &Role) -> Option<Link> {
    let link = cx.link;
    if matches!(link.state, LinkState::Draining | LinkState::Closed | LinkState::Stopping) {
        return None;
    }
    if let Some(next) =
        role.owner().and_then(|owner| late_imports::released(link, shared, owner.offline.importer.as_ref()?))
    {
        return Some(next);
    }
    let access = next_access(cx, role);
    if access != link.access {
        return Some(Link { access, ..link.clone() });
    }
    // The link stays only for its suspension, so writes and retention must not wait for a mirror.
    if shared.peer.has_mirror_left && access.suspended.occur_in(&cx.image.access.authorizer) {
        return (link.is_mirrored || link.holds_back).then(|| Link {
            is_mirrored: false,
            holds_back: false,
            ..link.clone()
        });
    }
    // From now on brokers need permits, and with a bound a confirmed cut. They get both first, so that no write is refused.
    if link.state == LinkState::Owning && !link.is_mirrored && shared.peer.is_mirror(link) && !shared.peer.is_gone {
        let has_baseline =
            link.terms.max_lag_ms.is_none() || role.owner().is_some_and(|owner| owner.baseline.is_some());
        // A mirror's terms are taken unchecked, so those of the former owner are judged first.
        if has_baseline && shared.peer.own_names.allow_terms() && shared.grants.has_reached_all(cx.image) {
            return Some(Link { is_mirrored: true, ..link.clone() });
        }
    }
    if let Some(peer) = shared.peer.name.as_ref().filter(|name| link.peer.is_empty() && !name.is_empty()) {
        return Some(Link { peer: peer.clone(), ..link.clone() });
    }
    let holds_back = should_hold_back(cx, shared);
    if holds_back != link.holds_back {
        return Some(Link { holds_back, ..link.clone() });
    }
    let terms = shared.peer.newer_terms(link).filter(|_| shared.peer.refused_terms(cx.image, link).is_none())?;
    shared.peer.own_names.allow_terms().then(|| Link { terms: terms.clone(), ..link.clone() })
}

/// Surveys come often enough to notice when one of these times has passed.
fn should_hold_back(cx: &Cx, shared: &Shared) -> bool {
    let (link, now) = (cx.link, cx.now);
    let is_overdue = surely_since(shared.memo.confirmed_wall, now) >= HOLD_BACK_MS;
    if link.holds_back {
        return !is_overdue && shared.surveys.seen.short_of_room.is_none();
    }
    // The mirror has then seen that nothing was held back, and a resync has dealt with it.
    let has_new_cut = shared.confirmed > Some(Moment::at(shared.unheld_since));
    let has_room = shared.surveys.short_of_room_at.is_none_or(|at| now.mono >= at + ROOM_AGAIN_MS);
    let is_steady = link.state == LinkState::Mirroring || link.is_mirrored;
    has_new_cut && has_room && is_steady && !is_overdue
}
