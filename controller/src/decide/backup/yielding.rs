//! Lets retention and compaction go on without the backup when a disk fills up, and makes them wait for it again afterwards.
//!
//! A backup that is behind must never stop producers. It yields if a broker is short of room, or if a disk is nearly full and the backup
//! is behind. It holds back again once there has been a margin to both for some time, which a new controller has to observe anew.

use crate::decide::changes::Work;
use crate::decide::limits::{
    BACKUP_BEHIND_MS, BACKUP_RESUME_FREE_PERCENT, BACKUP_RESUME_MS, BACKUP_YIELD_FREE_PERCENT,
};
use crate::decide::membership::fencing::is_alive;
use protocol::ids::Millis;
use protocol::metadata::backup::Backup;
use protocol::metadata::brokers::Broker;
use protocol::metadata::record::Fact;

/// Ends `holds_back` if a disk needs that.
pub(in crate::decide) fn yield_for_room(work: &mut Work<'_>) {
    work.sessions.backup.follow(work.draft.state(), work.now.mono);
    // Deletions may have kept every cut from being completed, so the backup gets time for one when they wait again.
    let resumed_ms = work.sessions.backup.resumed_at.map(|at| work.now.mono.saturating_sub(at));
    let is_behind = behind_ms(work) > most_behind_ms(work) && resumed_ms.is_none_or(|ms| ms > BACKUP_BEHIND_MS);
    if work.draft.state().backup.holds_back() && is_pressed(work, BACKUP_YIELD_FREE_PERCENT, is_behind) {
        work.sessions.backup.pressed_at = work.now.mono;
        set(work, false);
    }
}

/// Sets `holds_back` again. Call it after [`yield_for_room`].
pub(in crate::decide) fn resume(work: &mut Work<'_>) {
    if work.draft.state().backup.running().is_none_or(|backup| backup.holds_back) {
        return;
    }
    if is_pressed(work, BACKUP_RESUME_FREE_PERCENT, behind_ms(work) > most_behind_ms(work) / 2) {
        work.sessions.backup.pressed_at = work.now.mono;
    } else if work.now.mono.saturating_sub(work.sessions.backup.pressed_at) >= BACKUP_RESUME_MS {
        work.sessions.backup.resumed_at = Some(work.now.mono);
        set(work, true);
    }
}

/// The age of the newest complete cut, without a link's lag. That is no reason to give up records of all topics: a link yields by itself.
fn behind_ms(work: &Work<'_>) -> Millis {
    let heard = &work.sessions.backup;
    heard.behind_ms(work.now.mono).saturating_sub(heard.report().link_lag_ms)
}

fn most_behind_ms(work: &Work<'_>) -> Millis {
    BACKUP_BEHIND_MS.max(3 * work.draft.state().backup_settings().interval_ms)
}

fn is_pressed(work: &Work<'_>, free_percent: u64, is_behind: bool) -> bool {
    let (image, sessions, now) = (work.draft.state(), &*work.sessions, work.now.mono);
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
