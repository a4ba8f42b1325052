//! Findings about the backup and a restore. The archivist finds most problems and reports them in its heartbeats. The controller adds
//! that it has fallen silent, that deletions no longer wait for the backup, and that no backup runs any more. A report that has grown
//! old counts as none.

use super::finding::{Finding, Kind};
use crate::decide::limits::{BACKUP_SILENT_MS, BACKUP_YIELD_FREE_PERCENT};
use crate::decide::sessions::BackupHeard;
use crate::decide::text::counted;
use protocol::ids::Millis;
use protocol::metadata::backup::{BackupImage, RestoreState, Term};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::admin::v1::BackupProblem;

pub(super) fn findings(image: &MetadataImage, heard: &BackupHeard, now: Millis, found: &mut Vec<Finding>) {
    found.extend(not_running(&image.backup));
    if let Some((problem, at)) = &heard.lost_start
        && image.backup.backup.is_none()
        && now < at + BACKUP_SILENT_MS
    {
        found.push(reported(problem));
    }
    let Some(term) = image.backup.term() else { return };
    match heard.silent_ms(now) {
        ..BACKUP_SILENT_MS if heard.is_inherited() => found.push(not_heard_yet(term)),
        ..BACKUP_SILENT_MS => found.extend(heard.report().problems.iter().map(reported)),
        silent_ms => found.push(unreported(term, silent_ms)),
    }
    if image.backup.running().is_some_and(|backup| !backup.holds_back) {
        found.push(yielded());
    }
    if let Some(restore) = image.backup.running_restore() {
        let what = format!(
            "a restore of {} from store {} is under way",
            counted(restore.topic_count as usize, "topic"),
            restore.store
        );
        found.push(Finding {
            cost: "its topics serve no client until it is done".to_owned(),
            next: "`seawall backup status` shows how far it has come".to_owned(),
            ..Finding::new(Kind::RestoreRunning, what)
        });
    }
}

/// For a cluster whose topics once had a backup. It is only a note, because an operator may want none.
fn not_running(image: &BackupImage) -> Option<Finding> {
    let (kind, what, store) = match (&image.backup, &image.restore) {
        (Some(backup), _) if !backup.is_running => {
            (Kind::BackupStopped, "the backup is stopped", backup.store.as_str())
        }
        (None, Some(restore)) if restore.state == RestoreState::Done => {
            (Kind::BackupNotStarted, "no backup was started after the restore", "NAME")
        }
        _ => return None,
    };
    Some(Finding {
        cost: "what is written now cannot be restored".to_owned(),
        next: format!("run `seawall backup start --store {store}`, unless this cluster needs no backup"),
        ..Finding::new(kind, what)
    })
}

fn reported(problem: &BackupProblem) -> Finding {
    let kind = match problem.is_critical {
        true => Kind::BackupBroken,
        // It lasts until those cuts expire.
        false if problem.kind == Kind::BackupWindowDamaged.name() => Kind::BackupWindowDamaged,
        // An operator may have chosen not to pay for the downloads.
        false if problem.kind == Kind::BackupUnread.name() => Kind::BackupUnread,
        // It is about a loss in the past, and the backup of what is left is sound.
        false if problem.kind == Kind::BackupSuperseded.name() => Kind::BackupSuperseded,
        false => Kind::BackupWeak,
    };
    Finding {
        reported_kind: Some(problem.kind.clone()),
        next: problem.cure.clone(),
        ..Finding::new(kind, problem.message.clone())
    }
}

fn not_heard_yet(term: &Term) -> Finding {
    Finding {
        why: format!("broker {} is the archivist, and has not reported since the controller took over", term.broker),
        next: "ask again in a moment".to_owned(),
        ..Finding::new(Kind::NotHeardYet, "the state of backup and restore is not known yet")
    }
}

fn unreported(term: &Term, silent_ms: Millis) -> Finding {
    let (broker, seconds) = (term.broker, silent_ms / 1_000);
    Finding {
        why: format!("broker {broker} writes the cuts and sees restores through, and has not reported for {seconds} s"),
        cost: "the age of the backup is unknown, and a restore does not end".to_owned(),
        next: format!("read the log of broker {broker}; another broker takes over if you restart it"),
        ..Finding::new(Kind::BackupUnreported, "backup and restore have no working archivist")
    }
}

fn yielded() -> Finding {
    Finding {
        why: format!(
            "a broker is short of room, or has under {BACKUP_YIELD_FREE_PERCENT} % free while the backup is behind"
        ),
        cost: "records that are deleted or compacted before they are uploaded will be in no backup".to_owned(),
        next: "`seawall backup status` shows what holds the backup up; this ends by itself once there is room"
            .to_owned(),
        ..Finding::new(Kind::BackupYielded, "retention, compaction and deletions no longer wait for the backup")
    }
}
