//! Deals with a `__links` that has lost the cut of a failover, while partitions or coordinators still wait for their share of it.
//!
//! Invariant: they get no older cut, which would take back commits that the others have kept. Nothing shows what they should have, so
//! they stay closed until the operator gives the cut up, and then open as they are.

use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{AwaitedCoordinators, Link};
use protocol::rpc::pb::links::v1::{SwitchKind, SwitchLinkRequest, SwitchReport};

use super::late_imports;
use super::problems::first_of;
use super::role::Role;
use super::shared::Shared;
use super::switches::new_switch;
use crate::context::{Cx, name_of};
use crate::store::{Kind, key};
use crate::stored::{Memo, Switch};

/// Whether the stored cut is the one by which this turn's failover was planned. Its offsets are right only from the opening on.
pub(super) fn is_still_right(cx: &Cx) -> bool {
    let switch = cx.store.get::<Switch>(&key(Kind::Switch, cx.link.id, &[]));
    cx.link.awaited.groups.is_empty() && switch.is_some_and(|it| it.is_planned && it.report.turn == cx.link.turn)
}

/// Drops whichever cut is left. Call it before the link runs.
pub(super) fn note(cx: &mut Cx) {
    let key = key(Kind::Memo, cx.link.id, &[]);
    let memo = Memo { has_lost_cut: true, ..cx.store.get(&key).unwrap_or_default() };
    cx.store.put(cx.out, key, &memo);
    cx.store.remove_cut(cx.out, cx.link.id);
}

pub(super) fn is_given_up(shared: &Shared, link: &Link) -> bool {
    shared.switches.latest.as_ref().is_some_and(|switch| switch.gives_up_cut && switch.report.turn == link.turn)
}

/// What it costs an owner to give the cut up. None if nothing waits for a lost one.
fn cost(shared: &Shared, role: &Role, image: &MetadataImage, link: &Link) -> Option<String> {
    let groups = AwaitedCoordinators { groups: link.awaited.groups.clone(), transactions: Vec::new() };
    let groups = late_imports::names(&groups)
        .filter(|_| shared.cut.is_none())
        .map(|names| format!("the link's groups in {names} may go on from other offsets than the cut's, or from none"));
    let partitions = role.waiting().filter(|_| shared.memo.has_lost_cut).map(|(count, first)| {
        format!("{} may keep commits that other partitions lack", first_of(&name_of(image, first), count))
    });
    let costs: Vec<_> = groups.into_iter().chain(partitions).collect();
    (link.state.owns() && !costs.is_empty()).then(|| costs.join(", and "))
}

/// What ends the wait of the partitions and coordinators that a failover has gone on without.
pub(super) fn cure(shared: &Shared, role: &Role, image: &MetadataImage, link: &Link) -> String {
    match cost(shared, role, image, link).filter(|_| !is_given_up(shared, link)) {
        Some(cost) => format!("the cut is lost; `seawall link failover {{}} --keep-all` ends the wait, but {cost}"),
        None => "bring its replicas back; it then follows by itself".to_owned(),
    }
}

/// Takes `--keep-all` at an owner, and adds the cost to the report of its failover.
pub(super) fn give_up(
    cx: &mut Cx,
    shared: &mut Shared,
    role: &Role,
    request: &SwitchLinkRequest,
) -> Option<SwitchReport> {
    let (turn, cost) = (cx.link.turn, cost(shared, role, cx.image, cx.link).filter(|_| request.keep_all)?);
    let is_failover = |switch: &Switch| (switch.report.kind(), switch.report.turn) == (SwitchKind::Failover, turn);
    let failover = shared.switches.latest.clone().filter(is_failover);
    let failover = failover.unwrap_or_else(|| new_switch(cx, SwitchKind::Failover, turn));
    let mut report = SwitchReport { is_atomic: false, has_ended: true, ..failover.report };
    if !report.warnings.contains(&cost) {
        report.warnings.push(cost);
    }
    if request.dry_run {
        report.id = 0;
    } else {
        let unlisted = failover.unlisted;
        shared.switches.set(cx, Switch { report: report.clone(), unlisted, gives_up_cut: true, ..Switch::default() });
    }
    Some(report)
}
