//! Ends the reports about lost records, and about what a recovery has cost.
//!
//! It never goes by a report's date: one from a clock that was behind looks like an old one, and would hide the loss. A coordinator shows
//! each report for a day by its monotonic clock, and then erases the date, so that no later one shows it again.

use bytes::Bytes;
use protocol::ids::Millis;
use std::collections::BTreeMap;

use super::shared::Shared;
use crate::context::Cx;
use crate::effects::Now;
use crate::limits::LOSS_SHOWN_MS;

/// The date of a report that has ended. Whatever computes its age, as earlier releases do, finds it long past.
const ENDED: i64 = 0;

/// The date for a report that is made now.
pub(super) fn date(now: Now) -> i64 {
    now.wall.max(ENDED + 1)
}

/// Whether the report with this date has yet to end.
pub(super) fn is_shown(wall: i64) -> bool {
    wall != ENDED
}

/// When this coordinator has made its reports. Those that it has found in the log count from when it took the link on.
#[derive(Debug, Default)]
pub(super) struct ReportTimes {
    /// By topic id.
    pub(super) losses: BTreeMap<Bytes, Millis>,
    pub(super) owner_recovery: Option<Millis>,
    /// No report ends before this, not even one that is still to be made.
    next_end: Millis,
}

/// Ends the reports whose time is over, and asks for a step when the next one may be.
pub(super) fn end_due(cx: &mut Cx, shared: &mut Shared) {
    if cx.is_due(shared.reports.next_end) {
        let Shared { began, memo, reports, .. } = &mut *shared;
        let (now, mut has_ended) = (cx.now.mono, false);
        let losses = memo.losses.iter_mut().map(|loss| (&mut loss.wall, reports.losses.get(&loss.topic_id).copied()));
        let own = memo.own_recovery.as_mut().map(|loss| (&mut loss.wall, None));
        let owners = memo.owner_recovery.as_mut().map(|loss| (&mut loss.wall, reports.owner_recovery));
        let mut next_end = now + LOSS_SHOWN_MS;
        for (wall, made) in losses.chain(own).chain(owners).filter(|(wall, _)| is_shown(**wall)) {
            let end = made.unwrap_or(*began) + LOSS_SHOWN_MS;
            if end <= now {
                (*wall, has_ended) = (ENDED, true);
            } else {
                next_end = next_end.min(end);
            }
        }
        reports.losses.retain(|_, made| *made + LOSS_SHOWN_MS > now);
        reports.next_end = next_end;
        if has_ended {
            shared.save_losses(cx);
        }
    }
    cx.wake_at(shared.reports.next_end);
}
