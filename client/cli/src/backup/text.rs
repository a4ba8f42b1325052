//! The tables and texts of `seawall backup`.

use crate::output::{cells, counted, facts, id, printable, seconds, size, table};
use crate::views::backup::{
    BackupStart, BackupStatus, Cut, Difference, PlannedTopic, Restore, RestoreProgress, TopicBackup, read_back,
};
use crate::views::link::Problem;
use std::collections::BTreeSet;
use std::time::Duration;

/// Characters of the progress bar.
const BAR_WIDTH: u64 = 20;

fn encryption(is_encrypted: bool) -> &'static str {
    if is_encrypted { "encrypted" } else { "NOT encrypted" }
}

fn problem(problem: &Problem) -> String {
    format!("\n{}: {}\n  to do:     {}\n", problem.level, problem.what, problem.next)
}

pub(super) fn start(view: &BackupStart) -> String {
    let which = if view.new_history { "in the new" } else { "continuing" };
    let history = view.backup.history.as_deref().unwrap_or_default();
    format!("backup to {} started, {}, {which} history {history}", view.url, encryption(view.backup.encrypted))
}

pub(super) fn status(view: &BackupStatus) -> String {
    let backup = &view.backup;
    let mut lines = match (&backup.store, &backup.history) {
        (Some(store), Some(history)) => vec![
            ("backup", format!("{}, {}", backup.state, encryption(backup.encrypted))),
            ("store", format!("{store} ({})", view.url.as_deref().unwrap_or("not configured here"))),
            ("history", history.clone()),
        ],
        _ => vec![
            ("backup", "never started; `seawall backup start --store NAME` starts it".to_owned()),
            ("stores", if view.stores.is_empty() { "none is configured".to_owned() } else { view.stores.join(", ") }),
        ],
    };
    if backup.state == "running" {
        let cut = |cut: &Option<Cut>| cut.as_ref().map_or_else(|| "none known".to_owned(), Cut::to_string);
        let (topics, partitions) = (counted(view.topic_count, "topic"), counted(view.partition_count, "partition"));
        lines.extend([
            ("RPO", seconds(view.rpo_seconds)),
            ("complete cut", cut(&view.complete_cut)),
            ("newest cut", cut(&view.newest_cut)),
            ("contents", format!("{topics}, {partitions}, {}", counted(view.group_count, "group"))),
            ("stored", size(view.stored_bytes)),
            ("read back", read_back(view.unread_seconds)),
            ("lag", counted(view.lag_records, "record")),
            ("uploading", format!("{}/s", size(view.bytes_per_second))),
            ("archivist", id(view.archivist)),
        ]);
        if let Some(partial) = &view.partial {
            let (rpo, topics) = (seconds(Some(partial.rpo_seconds)), partial.except_topics.join(","));
            lines.push(("partial RPO", format!("{rpo}, in cut {}, except {topics}", partial.cut.number)));
        }
        let yielded = "no longer waits for the backup, because a disk is filling up";
        lines.extend((!backup.holds_back).then(|| ("retention", yielded.to_owned())));
    }
    let mut problems: Vec<&Problem> = view.problems.iter().collect();
    if let Some(restore) = &view.restore {
        let what = format!("{} from cut {}", counted(restore.topic_count, "topic"), restore.cut);
        lines.push(("restore", format!("{}: {what}, begun at {}", restore.state, restore.began)));
        lines.extend((restore.state == "running").then(|| ("progress", progress(restore))));
        lines.extend(left_out(restore));
        problems.extend(restore.problems.iter().filter(|problem| !view.problems.contains(problem)));
    }
    let row = |t: &TopicBackup| {
        cells(&[
            &t.name,
            &t.partition_count,
            &t.lag_records,
            &size(t.stored_bytes),
            &if t.exact { "yes" } else { "NO" },
        ])
    };
    let topics = section(&["topic", "partitions", "lag", "stored", "exact"], view.topics.iter().map(row).collect());
    format!("{}{topics}{}", facts(&lines), problems.into_iter().map(problem).collect::<String>())
}

/// A table after an empty line, or nothing if it has no rows.
fn section(head: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() { String::new() } else { format!("\n{}\n", table(head, rows.into_iter())) }
}

fn left_out(progress: &RestoreProgress) -> Vec<(&'static str, String)> {
    let all = (progress.skipped_records > 0).then(|| counted(progress.skipped_records, "record"));
    all.into_iter().chain(progress.skipped.iter().cloned()).map(|text| ("LEFT OUT", text)).collect()
}

pub(super) fn plan(view: &Restore) -> String {
    let what = if view.whole { "the whole cluster" } else { "a part of the cluster" };
    let lines = [
        ("restore", format!("{what}{}", if view.continued { "; it is under way already" } else { "" })),
        ("history", format!("{}, of cluster {}, {}", view.history, view.cluster_id, encryption(view.encrypted))),
        ("cut", format!("{}, {}", view.cut, if view.exact { "exact" } else { "INEXACT" })),
    ];
    let topic = |t: &PlannedTopic| {
        cells(&[&t.name, &t.restored_as, &t.partition_count, &t.replicas, &t.records, &size(t.bytes), &t.group_count])
    };
    let head = ["topic", "restored as", "partitions", "replicas", "records", "size", "groups"];
    let topics = section(&head, view.topics.iter().map(topic).collect());
    let difference = |it: &Difference| {
        let [now, then] = [&it.now, &it.then].map(|value| value.as_deref().unwrap_or("-"));
        cells(&[&it.kind, &it.subject, &now, &then, &if it.kept { "stays" } else { "restored" }])
    };
    let head = ["kind", "subject", "now", "at the cut", "outcome"];
    let mut differences = section(&head, view.differences.iter().map(difference).collect());
    if view.omitted_differences > 0 {
        differences += &format!("and {} more\n", view.omitted_differences);
    }
    let warnings: String = view.warnings.iter().map(|warning| format!("\nwarning: {}\n", printable(warning))).collect();
    format!("{}{topics}{differences}{warnings}", facts(&lines))
}

pub(super) fn restored(view: &Restore) -> String {
    let changes = |kind: &'static str| view.differences.iter().filter(move |it| !it.kept && it.kind == kind);
    // A user has a difference for each mechanism, whose name follows in brackets.
    let users: BTreeSet<&str> =
        changes("user").map(|it| it.subject.rsplit_once(" (").map_or(it.subject.as_str(), |(user, _)| user)).collect();
    let count = |kind| changes(kind).count();
    let counts = [
        (view.topics.len(), "topic"),
        (count("offset"), "offset"),
        (users.len(), "user"),
        (count("acl"), "ACL"),
        (count("quota"), "quota"),
        (count("config"), "config"),
    ];
    let parts: Vec<_> =
        counts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| counted(count, what)).collect();
    let what = if parts.is_empty() { "nothing".to_owned() } else { parts.join(", ") };
    let more = if view.omitted_differences > 0 { "at least " } else { "" };
    let lost = view.progress.as_ref().map(left_out).unwrap_or_default();
    format!("restored {more}{what} from cut {}\n{}", view.cut, facts(&lost))
}

/// One line, with a bar.
pub(super) fn progress(view: &RestoreProgress) -> String {
    let (done, all) =
        if view.bytes > 0 { (view.bytes_done, view.bytes) } else { (view.partitions_done, view.partitions) };
    let percent = (done.min(all) as f64 * 100.0 / all.max(1) as f64) as u64;
    let bar: String = (0..BAR_WIDTH).map(|at| if at < percent * BAR_WIDTH / 100 { '#' } else { '-' }).collect();
    let left = view.seconds_left.map(|left| format!("{} left", humantime::format_duration(Duration::from_secs(left))));
    let parts = [
        left,
        Some(format!("{} of {}", size(view.bytes_done), size(view.bytes))),
        Some(format!("{}/s", size(view.bytes_per_second))),
        Some(format!("{} of {}", view.partitions_done, counted(view.partitions, "partition"))),
        view.step.clone(),
    ];
    format!("[{bar}] {percent}%, {}", parts.into_iter().flatten().collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use client_core::admin::wire_backup;

    #[test]
    fn the_bar_shows_the_share_of_bytes_and_the_time_left() {
        let line = |bytes, bytes_done, bytes_per_second| {
            let figures = wire_backup::RestoreProgress { bytes, bytes_done, bytes_per_second, ..Default::default() };
            progress(&RestoreProgress::from(&wire_backup::RestoreProgress { partitions: 2, ..figures }))
        };
        assert_eq!(
            line(1_000, 250, 10),
            "[#####---------------] 25%, 1m 15s left, 250 B of 1000 B, 10 B/s, 0 of 2 partitions"
        );
        assert_eq!(line(0, 0, 0), "[--------------------] 0%, 0 B of 0 B, 0 B/s, 0 of 2 partitions");
        assert!(line(10, 11, 1).starts_with("[####################] 100%, 0s left"));
    }

    #[test]
    fn a_restore_that_is_stuck_promises_no_time() {
        let problems = vec![client_core::admin::wire::BackupProblem { is_critical: true, ..Default::default() }];
        let stuck = wire_backup::RestoreProgress { bytes: 1_000, bytes_per_second: 10, problems, ..Default::default() };
        assert!(!progress(&RestoreProgress::from(&stuck)).contains("left"));
    }

    #[test]
    fn a_plan_shows_what_changes_and_what_stays() {
        let difference = |subject: &str, is_kept: bool| wire_backup::Difference {
            kind: "user".to_owned(),
            subject: subject.to_owned(),
            now: is_kept.then(|| "exists".to_owned()),
            then: (!is_kept).then(|| "exists".to_owned()),
            is_kept,
        };
        let mut answer = wire_backup::RestoreBackupResponse {
            cut: Some(wire_backup::CutLabel { number: 7, time_ms: 1_500 }),
            differences: vec![difference("bob", true)],
            ..Default::default()
        };
        assert!(Restore::new(&answer, false).changes_nothing());
        answer.differences.push(difference("ann", false));
        let view = Restore::new(&answer, false);
        let text = plan(&view);
        assert!(!view.changes_nothing() && text.contains("7 at 1970-01-01T00:00:01.500Z, INEXACT"), "{text}");
        assert!(
            text.ends_with("user  bob      exists  -           stays\nuser  ann      -       exists      restored\n"),
            "{text}"
        );
        assert_eq!(restored(&view), "restored 1 user from cut 7 at 1970-01-01T00:00:01.500Z\n");
    }
}
