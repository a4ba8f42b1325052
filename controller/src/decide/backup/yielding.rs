//! Lets retention and compaction go on without the backup when a disk fills up, and makes them wait for it again afterwards.
//!
//! A backup that is behind must never stop producers. It yields if a broker is short of room, or if a disk is nearly full and the backup
//! is behind. It holds back again once there has been a margin to both for some time, which a new controller has to observe anew.

use crate::decide::changes::Work;
use crate::decide::limits::{
    BACKUP_BEHIND_MS, BACKUP_RESUME_FREE_PERCENT, BACKUP_RESUME_MS, BACKUP_YIELD_FREE_PERCENT,
};
use crate::decide::membership::fencing::is_alive;
use protocol::metadata::backup::Backup;
use protocol::metadata::brokers::Broker;
use protocol::metadata::record::Fact;

/// Ends `holds_back` if a disk needs that.
pub(in crate::decide) fn yield_for_room(work: &mut Work<'_>) {
    work.sessions.backup.follow(work.draft.state(), work.now.mono);
    if work.draft.state().backup.holds_back() && is_pressed(work, BACKUP_YIELD_FREE_PERCENT, 1) {
        work.sessions.backup.pressed_at = work.now.mono;
        set(work, false);
    }
}

/// Sets `holds_back` again. Call it after [`yield_for_room`].
pub(in crate::decide) fn resume(work: &mut Work<'_>) {
    if work.draft.state().backup.running().is_none_or(|backup| backup.holds_back) {
        return;
    }
    if is_pressed(work, BACKUP_RESUME_FREE_PERCENT, 2) {
        work.sessions.backup.pressed_at = work.now.mono;
    } else if work.now.mono.saturating_sub(work.sessions.backup.pressed_at) >= BACKUP_RESUME_MS {
        set(work, true);
    }
}

/// `strictness` divides the age of the newest complete cut at which the backup counts as behind.
fn is_pressed(work: &Work<'_>, free_percent: u64, strictness: u64) -> bool {
    let (image, sessions, now) = (work.draft.state(), &*work.sessions, work.now.mono);
    let behind_ms = BACKUP_BEHIND_MS.max(3 * image.backup_settings().interval_ms) / strictness;
    // A link that lags is no reason to give up records of all topics. It yields by itself.
    let is_behind = sessions.backup.behind_ms(now).saturating_sub(sessions.backup.report().link_lag_ms) > behind_ms;
    let is_low = |broker: &Broker| {
        sessions
            .vitals(broker)
            .is_some_and(|(vitals, _)| vitals.disk_free_bytes < vitals.disk_total_bytes / 100 * free_percent)
    };
    let mut running = image.brokers.iter().filter(|broker| is_alive(sessions, broker, now));
    running.any(|broker| sessions.short_of_room.contains(&broker.id) || (is_behind && is_low(broker)))
}

fn set(work: &mut Work<'_>, holds_back: bool) {
    if let Some(old) = work.draft.state().backup.running().cloned().filter(|_| !work.budget.is_spent()) {
        work.push(Fact::BackupSet(Backup { holds_back, ..old }));
    }
}
