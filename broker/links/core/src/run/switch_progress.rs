//! Says what a running switch is waiting for, and ends it when it has succeeded, failed or run out of time.

use protocol::ids::Millis;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::pb::links::v1::SwitchKind;

use super::mirror::Mirror;
use super::role::Role;
use super::shared::Shared;
use super::switches::{add_ends, new_switch};
use super::{claims, hand_back, is_kafka};
use crate::context::{Cx, seconds};
use crate::effects::Now;
use crate::limits::{CLOSED_MS_MAX, SILENCE_MS, SWITCHOVER_MS_MAX};
use crate::split_offsets;
use crate::stored::Switch;

/// When a switchover is given up.
struct Deadlines {
    /// By an owner that is still closed.
    closed: Millis,
    /// By an owner whose mirror has not called again.
    silent: Millis,
    total: Millis,
}

impl Deadlines {
    fn of(shared: &Shared, link: &Link) -> Self {
        let since = shared.switches.since;
        // A Seawall source gives up before its mirror, because it knows better why.
        let margin = if shared.switches.is_giving() || is_kafka(link) { 0 } else { SILENCE_MS };
        Self {
            closed: shared.state_since + CLOSED_MS_MAX,
            silent: shared.peer.called_at.unwrap_or(0).max(since) + 2 * SILENCE_MS,
            total: since + SWITCHOVER_MS_MAX + margin,
        }
    }
}

pub(super) fn set_timers(cx: &mut Cx, shared: &Shared) {
    if shared.switches.running(SwitchKind::Switchover).is_some() {
        let Deadlines { closed, silent, total } = Deadlines::of(shared, cx.link);
        for at in [closed, silent, total] {
            cx.wake_at(at);
        }
    }
}

/// Ends the switch if it has succeeded or failed. Begins one if this cluster must open and none is running.
pub(super) fn conclude(cx: &mut Cx, shared: &mut Shared, role: &Role) {
    let link = cx.link;
    if let Some(outcome) = outcome(cx, shared, role) {
        if outcome.is_ok() && link.state.owns() {
            complete_report(cx, shared);
        }
        shared.switches.end(cx, outcome.err());
    }
    hand_back::take_back(cx, shared);
    let is_taking =
        shared.switches.running(SwitchKind::Switchover).or(shared.switches.running(SwitchKind::Failover)).is_some();
    let has_last = shared.cut.as_ref().is_some_and(|cut| cut.head.is_last);
    let (kind, turn) = match shared.handed_turn(link) {
        _ if is_taking => return,
        // The switchover was cancelled here after the owner had handed the link over.
        Some(turn) => (SwitchKind::Switchover, turn),
        None if link.state != LinkState::Stopping => return,
        None => (if has_last { SwitchKind::Switchover } else { SwitchKind::Failover }, link.turn),
    };
    let switch = Switch { uses_cut: true, ..new_switch(cx, kind, turn) };
    shared.switches.begin(cx, switch);
}

fn complete_report(cx: &Cx, shared: &mut Shared) {
    let Some(switch) = &mut shared.switches.latest else { return };
    if let Some(cut) = shared.cut.as_ref().filter(|_| switch.report.kind() == SwitchKind::Switchover) {
        add_ends(cx, &mut switch.report, cut);
        // A group can have begun to read another link's topic since the plan.
        split_offsets::warn(&mut switch.report.warnings, cut.head.split_offsets.as_ref());
    }
}

/// How the running switch has ended. None while it goes on.
fn outcome(cx: &Cx, shared: &Shared, role: &Role) -> Option<Result<(), String>> {
    let (link, switch) = (cx.link, shared.switches.latest.as_ref().filter(|switch| !switch.report.has_ended)?);
    let is_overtaken = || Some(Err(format!("the other cluster has become the owner, in turn {}", link.turn)));
    let deadlines = Deadlines::of(shared, link);
    let has_stood_still = role.mirror().is_some_and(|mirror| mirror.has_stood_still(shared, link));
    match switch.report.kind() {
        SwitchKind::Resync => None,
        SwitchKind::Switchover if switch.is_giving => match link.state {
            LinkState::Fenced => is_overtaken(),
            state if !state.owns() => Some(Ok(())),
            _ if shared.switches.has_handed_over(link) => None,
            state => {
                let is_stuck = state == LinkState::Closed && cx.is_due(deadlines.closed);
                let is_alone = cx.is_due(deadlines.silent);
                let why = if is_alone {
                    "the mirror to answer".to_owned()
                } else {
                    awaited(shared, role, cx.image, link, cx.now)
                };
                (is_stuck || is_alone || cx.is_due(deadlines.total))
                    .then(|| Err(format!("the source has waited in vain for {why}")))
            }
        },
        _ if link.state.owns() => Some(Ok(())),
        _ if link.state == LinkState::Stopping => None,
        SwitchKind::Switchover if shared.memo.declines_link => Some(Err(hand_back::FAILURE.to_owned())),
        _ if link.turn >= switch.report.turn => is_overtaken(),
        SwitchKind::Switchover if shared.handed_turn(link).is_none() && !has_stood_still => {
            let has_other = shared.peer.end.as_ref().filter(|theirs| theirs.turn > link.turn && claims(theirs.state));
            if let Some(theirs) = has_other {
                return Some(Err(format!("the other cluster has become the owner, in turn {}", theirs.turn)));
            }
            let why = format!(
                "it has waited {} for {}",
                seconds(SWITCHOVER_MS_MAX),
                awaited(shared, role, cx.image, link, cx.now)
            );
            cx.is_due(deadlines.total).then_some(Err(why))
        }
        _ => None,
    }
}

/// What the running switch is waiting for.
pub(super) fn awaited(shared: &Shared, role: &Role, image: &MetadataImage, link: &Link, now: Now) -> String {
    let because = |what: &str, why: Option<&str>| why.map_or(what.to_owned(), |why| format!("{what} ({why})"));
    let controller = because("the controller", shared.record_lane.trouble.latest());
    match (role, link.state) {
        _ if !shared.record_lane.is_idle(image) || shared.record_lane.error.is_some() => controller,
        (Role::Owner(owner), LinkState::Draining | LinkState::Closed) => match (owner.no_cut.latest(), &owner.not_last)
        {
            (Some(why), _) => because("a cut", Some(why)),
            (None, Some(what)) => what.clone(),
            (None, None) => "the mirror to store the last cut".to_owned(),
        },
        (Role::Mirror(mirror), LinkState::TakingOver) => awaited_while_taking_over(shared, mirror, link, now),
        (Role::Mirror(mirror), LinkState::Resyncing) => {
            let what = mirror.repairs.unresolved.as_deref().unwrap_or("the owner's first cut");
            because(what, shared.partition_lane.trouble.latest())
        }
        (Role::Mirror(mirror), LinkState::Stopping) => {
            let left_ms = mirror.fence.ends(&shared.memo).saturating_sub(now.mono);
            let import =
                mirror.importer.offsets.trouble.latest().or(mirror.importer.transactional_ids.trouble.latest());
            match &mirror.opening.waits_for {
                Some(what) => because(what, shared.partition_lane.trouble.latest()),
                None if hand_back::needs_consent(shared) => {
                    "an operator to choose the owner, because both clusters may have lost records".to_owned()
                }
                None if import.is_none() && left_ms > 0 && shared.switches.running(SwitchKind::Failover).is_some() => {
                    format!("the old owner's bound to run out, in {}", seconds(left_ms))
                }
                None => because("the coordinators of groups and transactions", import),
            }
        }
        _ => controller,
    }
}

fn awaited_while_taking_over(shared: &Shared, mirror: &Mirror, link: &Link, now: Now) -> String {
    let is_final = mirror.copying.queue.newest().is_some_and(|cut| cut.head.is_last);
    if let Some(error) = shared.peer.error.as_ref().filter(|_| !shared.peer.is_present(now)) {
        format!("the source to answer ({})", error.message)
    } else if let Some(why) = mirror.copying.no_cut.latest() {
        format!("a cut ({why})")
    } else if !is_final && is_kafka(link) {
        format!(
            "Kafka to stand still{}",
            mirror.copying.moved.as_ref().map_or(String::new(), |what| format!(" ({what})"))
        )
    } else if !is_final {
        "the source to end its transactions and close".to_owned()
    } else if let Some(why) = &mirror.copying.behind {
        format!("the last records ({why})")
    } else if !mirror.following.has_everything(shared) {
        let why = mirror.following.catalog_lane.trouble.latest().or(mirror
            .following
            .problems
            .first()
            .map(|problem| problem.message.as_str()));
        format!("all topics and settings of the source{}", why.map_or(String::new(), |why| format!(" ({why})")))
    } else {
        "the source to hand the link over".to_owned()
    }
}
