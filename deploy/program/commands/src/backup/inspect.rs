//! `seawall backup list` and `verify`. They only read.

use super::place::{Finding, Findings, Source, history};
use super::upkeep::window_ms;
use super::{failed, show};
use crate::output::table;
use archive::{CutSummary, Damage, Pinned, TopicSummary};
use clap::Args;
use client::admin::wire_backup::CutLabel;
use client::cli::views::backup::{Cut, time};
use client::cli::{Exit, Failure, Output, StatusLine, cells, counted, facts, size};
use protocol::ids::HistoryId;
use serde_json::{Value, json};
use store::Opened;
use transport::clock::wall_ms;

const VERIFY_HELP: &str = "Exits with 3 if anything that a kept cut relies on is damaged or missing, or the newest cut is older than --max-age, and with 4 if the store holds no backup, or a history has no cut.";

#[derive(Debug, Args)]
pub(crate) struct List {
    /// Also list this many of the newest cuts
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=archive::limits::LISTED_CUTS_MAX), value_name = "N")]
    cuts: Option<u64>,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Args)]
#[command(after_help = VERIFY_HELP)]
pub(crate) struct Verify {
    /// Also download all records, and check their checksums
    #[arg(long)]
    read_data: bool,
    /// Exit with 3 if the newest cut is older than this, such as 5m: later ones were removed, or never written
    #[arg(long, value_parser = window_ms, value_name = "TIME")]
    max_age: Option<u64>,
    #[command(flatten)]
    source: Source,
}

pub(super) fn cut_json(label: Option<CutLabel>) -> Value {
    json!(label.as_ref().map(Cut::from))
}

pub(super) fn cut_text(label: Option<CutLabel>) -> String {
    label.map_or_else(|| "none".to_owned(), |label| Cut::from(&label).to_string())
}

/// A table after an empty line, or nothing if it has no rows.
fn section(head: &[&str], rows: Vec<Vec<String>>) -> String {
    if rows.is_empty() { String::new() } else { format!("\n{}\n", table(head, rows.into_iter())) }
}

pub(super) async fn list(arguments: &List, out: Output) -> Result<Exit, Failure> {
    let opened = arguments.source.open()?;
    let mut findings = Findings::default();
    for id in arguments.source.histories(&opened).await? {
        findings.add(id, summarize(&opened, id, arguments.cuts).await);
    }
    out.print(&findings.json(&opened), || findings.text())?;
    Ok(findings.exit())
}

async fn summarize(opened: &Opened, id: HistoryId, cuts: Option<u64>) -> Result<Finding, Failure> {
    let archive = history(opened, id).await?;
    let summary = archive.summary().await.map_err(failed)?;
    let cuts = match (cuts, summary.oldest, summary.newest) {
        (Some(count), Some(oldest), Some(newest)) => {
            let first = newest.number.saturating_sub(count - 1).max(oldest.number);
            archive.cuts(first..=newest.number).await.map_err(failed)?
        }
        _ => Vec::new(),
    };
    let (cluster, began) = (&archive.history().cluster_id, time(archive.history().began_ms));
    let json = json!({
        "cluster_id": cluster,
        "began": began,
        "encrypted": archive.is_encrypted(),
        "oldest_cut": cut_json(summary.oldest),
        "newest_cut": cut_json(summary.newest),
        "complete_cut": cut_json(summary.complete),
        "group_count": summary.groups,
        "topics": summary.topics.iter().map(topic_json).collect::<Value>(),
        "pins": summary.pins.iter().map(pin_json).collect::<Value>(),
        "cuts": cuts.iter().map(|cut| json!({ "cut": cut_json(Some(cut.label)), "inexact": cut.inexact })).collect::<Value>(),
        "warnings": summary.warnings,
    });
    let mut lines = vec![
        ("cluster", format!("{cluster}, since {began}")),
        ("encrypted", if archive.is_encrypted() { "yes" } else { "NO" }.to_owned()),
        ("oldest cut", cut_text(summary.oldest)),
        ("newest cut", cut_text(summary.newest)),
        ("complete cut", cut_text(summary.complete)),
        ("groups", summary.groups.to_string()),
    ];
    lines.extend(summary.warnings.iter().map(|warning| ("warning", warning.clone())));
    let topic = |topic: &TopicSummary| {
        let name = format!("{}{}", topic.name, if topic.is_deleted { " (deleted)" } else { "" });
        cells(&[&name, &topic.partitions, &topic.records, &topic.lag_records, &size(topic.bytes)])
    };
    let pin = |pinned: &Pinned| {
        let until = pin_end(pinned).unwrap_or_else(|| "never".to_owned());
        cells(&[&pinned.pin.name, &pinned.pin.cut, &time(pinned.created_ms), &until])
    };
    let cut = |cut: &CutSummary| {
        let exact = cut.inexact.as_ref().map_or_else(|| "yes".to_owned(), |why| format!("no: {why}"));
        cells(&[&cut.label.number, &time(cut.label.time_ms), &exact])
    };
    let parts = [
        facts(&lines),
        section(&["TOPIC", "PARTITIONS", "RECORDS", "NOT STORED", "SIZE"], summary.topics.iter().map(topic).collect()),
        section(&["PIN", "CUT", "CREATED", "EXPIRES"], summary.pins.iter().map(pin).collect()),
        section(&["CUT", "TIME", "EXACT"], cuts.iter().map(cut).collect()),
    ];
    Ok(Finding { json, text: parts.concat(), exit: Exit::Ok })
}

fn topic_json(topic: &TopicSummary) -> Value {
    json!({
        "name": topic.name,
        "id": topic.id.to_string(),
        "partition_count": topic.partitions,
        "records": topic.records,
        "lag_records": topic.lag_records,
        "bytes": topic.bytes,
        "deleted": topic.is_deleted,
    })
}

/// None: it lasts until it is removed.
fn pin_end(pinned: &Pinned) -> Option<String> {
    (pinned.pin.lasts_ms > 0).then(|| time(pinned.created_ms.saturating_add(pinned.pin.lasts_ms)))
}

fn pin_json(pinned: &Pinned) -> Value {
    json!({ "name": pinned.pin.name, "cut": pinned.pin.cut, "created": time(pinned.created_ms), "until": pin_end(pinned) })
}

pub(super) async fn verify(arguments: &Verify, out: Output) -> Result<Exit, Failure> {
    let opened = arguments.source.open()?;
    let mut findings = Findings::default();
    for id in arguments.source.histories(&opened).await? {
        findings.add(id, check(&opened, id, arguments).await);
    }
    out.print(&findings.json(&opened), || findings.text())?;
    Ok(findings.exit())
}

async fn check(opened: &Opened, id: HistoryId, arguments: &Verify) -> Result<Finding, Failure> {
    // The newest cut is the one at the start, and verifying can take hours.
    let (read_data, now_ms) = (arguments.read_data, u64::try_from(wall_ms()).unwrap_or(0));
    let due_ms = arguments.max_age.map_or(0, |age_ms| now_ms.saturating_sub(age_ms));
    let (archive, line) = (history(opened, id).await?, StatusLine::new());
    let found = archive.verify(read_data, &|progress| show(&line, "verifying", progress)).await.map_err(failed)?;
    let count = found.damage.len() as u64 + found.omitted;
    let (exit, verdict) = match (count, found.cuts, read_data) {
        (0, 0, _) => (Exit::NotFound, "NOTHING TO RESTORE: the window has no cut".to_owned()),
        (0, _, _) if found.newest.is_some_and(|cut| cut.time_ms < due_ms) => {
            (Exit::ConditionFalse, format!("TOO OLD: there is no cut since {}", time(due_ms)))
        }
        (0, _, true) if !found.harmless.is_empty() => (Exit::Ok, "no kept cut is damaged; see the warnings".to_owned()),
        (0, _, true) => (Exit::Ok, "no damage".to_owned()),
        (0, _, false) => (Exit::Ok, "no damage; the records themselves are checked only with --read-data".to_owned()),
        _ => (Exit::ConditionFalse, format!("DAMAGED: {}", counted(count, "finding"))),
    };
    let warnings: Vec<String> = found.harmless.iter().map(harmless_text).chain(found.warnings).collect();
    let json = json!({
        "sound": exit == Exit::Ok,
        "read_data": read_data,
        "oldest_cut": cut_json(found.oldest),
        "newest_cut": cut_json(found.newest),
        "cuts": found.cuts,
        "objects": found.objects,
        "bytes": found.bytes,
        "damage": found.damage.iter().map(damage_json).collect::<Value>(),
        "omitted_damage": found.omitted,
        "warnings": warnings,
    });
    let (cuts, objects) = (counted(found.cuts, "cut"), counted(found.objects, "object"));
    let mut text = facts(&[
        ("oldest cut", cut_text(found.oldest)),
        ("newest cut", cut_text(found.newest)),
        ("checked", format!("{cuts}, {objects}, {}", size(found.bytes))),
        ("result", verdict),
    ]);
    text.extend(warnings.iter().map(|warning| format!("\nwarning: {warning}\n")));
    text.extend(found.damage.iter().map(damage_text));
    text.extend((found.omitted > 0).then(|| format!("\nand {} more\n", found.omitted)));
    Ok(Finding { json, text, exit })
}

fn damage_json(damage: &Damage) -> Value {
    let records = damage.records.as_ref().map(|lost| {
        json!({
            "topic": lost.topic,
            "partition": lost.at.partition,
            "first_offset": lost.offsets.start,
            "end_offset": lost.offsets.end,
            "max_timestamp": lost.max_timestamp,
        })
    });
    let [first, last] = [damage.cuts.map(|cuts| cuts.0), damage.cuts.map(|cuts| cuts.1)].map(cut_json);
    json!({
        "object": damage.object,
        "reason": damage.reason,
        "records": records,
        "first_cut": first,
        "last_cut": last,
        "lost_cut": damage.lost_cut,
    })
}

fn harmless_text(damage: &Damage) -> String {
    let records = damage.records.as_ref().map(|lost| {
        let (first, last) = (lost.offsets.start, lost.offsets.end.saturating_sub(1));
        format!(" ({}/{}, offsets {first} to {last})", lost.topic, lost.at.partition)
    });
    format!("{}: {}{}; no kept cut needs what is damaged", damage.object, damage.reason, records.unwrap_or_default())
}

fn damage_text(damage: &Damage) -> String {
    let records = damage.records.as_ref().map(|lost| {
        let newest = lost.max_timestamp.and_then(|ms| u64::try_from(ms).ok()).map(|ms| format!(", up to {}", time(ms)));
        let (first, last) = (lost.offsets.start, lost.offsets.end.saturating_sub(1));
        let newest = newest.unwrap_or_default();
        format!("  records:  {}/{}, offsets {first} to {last}{newest}\n", lost.topic, lost.at.partition)
    });
    let cuts = match (damage.cuts, damage.lost_cut) {
        (Some((first, last)), _) => format!("from {} to {}", Cut::from(&first), Cut::from(&last)),
        (None, Some(cut)) => format!("the pinned cut {cut} cannot be restored"),
        (None, None) => "none needs it".to_owned(),
    };
    format!("\n{}: {}\n{}  cuts:     {cuts}\n", damage.object, damage.reason, records.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pinned_cut_that_was_replaced_is_reported_as_lost() {
        let (object, reason) = ("pins/kept".to_owned(), "replaced".to_owned());
        let damage = Damage { object, reason, records: None, cuts: None, lost_cut: Some(5) };
        assert!(damage_text(&damage).ends_with("the pinned cut 5 cannot be restored\n"));
        assert_eq!(damage_json(&damage)["lost_cut"], 5);
    }
}
