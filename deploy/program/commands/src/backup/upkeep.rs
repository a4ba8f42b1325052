//! `seawall backup expire`, `pin-cut`, `unpin` and `copy`: the commands that change a store. Each may be interrupted, and repeated.

use super::inspect::{cut_json, cut_text};
use super::place::{Finding, Findings, Source, Target, history, listed};
use super::{failed, show};
use crate::limits::BACKUP_FOLLOW_PAUSE;
use archive::{Amount, Copier, Expiry};
use clap::Args;
use client::cli::views::backup::time;
use client::cli::{Exit, Failure, Output, StatusLine, confirm, counted, facts, size};
use protocol::ids::HistoryId;
use protocol::rpc::pb::archive::v1::Pin;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use store::Opened;
use transport::clock::wall_ms;

const EXPIRE_HELP: &str = "\
Without --execute it only prints what it would delete. The window counts back from the newest complete cut of each history, so a backup
that has stopped never expires altogether. Exits with 8 if the store has refused some deletions.

Example: seawall backup expire --store far --config broker.toml --keep 14d --execute --yes";

const COPY_HELP: &str = "\
Copies what the other store lacks, each cut after its objects. The copy has the same keys. Nothing is deleted there, so run expire for it
too. Exits with 3 if the source is damaged.";

#[derive(Debug, Args)]
#[command(after_help = EXPIRE_HELP)]
pub(crate) struct Expire {
    /// How far back a restore must be able to go, such as 14d
    #[arg(long, value_parser = window_ms, value_name = "TIME")]
    keep: u64,
    /// For S3 with object lock: extend the locks of all that stays, so that they last as long as --keep from now
    #[arg(long)]
    lock: bool,
    /// Delete
    #[arg(long)]
    execute: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Args)]
pub(crate) struct PinCut {
    /// The name of the pin
    name: String,
    /// The number of the cut
    #[arg(long, value_name = "NUMBER")]
    cut: u64,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Args)]
pub(crate) struct Unpin {
    /// The name of the pin
    name: String,
    #[command(flatten)]
    source: Source,
}

#[derive(Debug, Args)]
#[command(after_help = COPY_HELP)]
pub(crate) struct Copying {
    /// Go on copying new cuts until Ctrl-C
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    target: Target,
}

/// Unlike other times, this one needs a unit: whoever writes 14 does not mean seconds.
pub(super) fn window_ms(text: &str) -> Result<u64, String> {
    let ms = humantime::parse_duration(text).ok().and_then(|window| u64::try_from(window.as_millis()).ok());
    ms.filter(|ms| *ms > 0).ok_or_else(|| "write a time with its unit, such as 36h or 14d".to_owned())
}

fn amount_json(amount: Amount) -> Value {
    json!({ "objects": amount.objects, "bytes": amount.bytes })
}

fn amount_text(amount: Amount) -> String {
    format!("{}, {}", counted(amount.objects, "object"), size(amount.bytes))
}

pub(super) async fn expire(arguments: &Expire, out: Output) -> Result<Exit, Failure> {
    let opened = arguments.source.open_to_delete()?;
    let histories = arguments.source.histories(&opened).await?;
    let lock_until_ms = arguments.lock.then(|| u64::try_from(wall_ms()).unwrap_or(0).saturating_add(arguments.keep));
    let pass = async |is_dry_run| {
        let mut findings = Findings::default();
        let expiry = Expiry { keep_ms: arguments.keep, is_dry_run, lock_until_ms };
        for id in &histories {
            findings.add(*id, expire_one(&opened, *id, &expiry).await);
        }
        findings
    };
    if arguments.execute && !arguments.yes {
        confirm(&pass(true).await.text(), false)?;
    }
    let findings = pass(!arguments.execute).await;
    let end = if arguments.execute { "" } else { "\nnothing was changed; --execute does this" };
    out.print(&findings.json(&opened), || findings.text() + end)?;
    Ok(findings.exit())
}

async fn expire_one(opened: &Opened, id: HistoryId, expiry: &Expiry) -> Result<Finding, Failure> {
    let (archive, line) = (history(opened, id).await?, StatusLine::new());
    let expired = archive.expire(expiry, &|progress| show(&line, "expiring", progress)).await.map_err(failed)?;
    let json = json!({
        "executed": !expiry.is_dry_run,
        "oldest_cut": cut_json(expired.oldest),
        "deleted": amount_json(expired.deleted),
        "kept": amount_json(expired.kept),
        "refused": amount_json(expired.refused),
        "refusal": expired.refusal,
        "locked_objects": expired.locked,
        "locked_until": expiry.lock_until_ms.map(time),
        "warnings": expired.warnings,
    });
    let mut lines = vec![
        ("window begins", format!("with cut {}", cut_text(expired.oldest))),
        (if expiry.is_dry_run { "to delete" } else { "deleted" }, amount_text(expired.deleted)),
        ("kept", amount_text(expired.kept)),
    ];
    lines.extend(expiry.lock_until_ms.map(|until| match expiry.is_dry_run {
        true => ("to lock", format!("all that is kept, until {}", time(until))),
        false => ("locked", format!("{}, until {}", counted(expired.locked, "object"), time(until))),
    }));
    lines.extend(expired.refusal.as_ref().map(|why| ("REFUSED", format!("{}: {why}", amount_text(expired.refused)))));
    lines.extend(expired.warnings.iter().map(|warning| ("warning", warning.clone())));
    Ok(Finding { json, text: facts(&lines), exit: if expired.refusal.is_some() { Exit::Partial } else { Exit::Ok } })
}

pub(super) async fn pin_cut(PinCut { name, cut, source }: &PinCut, out: Output) -> Result<Exit, Failure> {
    let opened = source.open_to_delete()?;
    let histories = source.histories(&opened).await?;
    let [id] = histories[..] else {
        let text = format!("the store has several histories: {}", listed(&histories));
        return Err(Failure::new(Exit::Usage, text).advise("use --history"));
    };
    history(&opened, id)
        .await?
        .pin(&Pin { name: name.clone(), cut: *cut, lasts_ms: 0, hash: None })
        .await
        .map_err(failed)?;
    let json = json!({ "pinned": name, "cut": cut, "history": id.to_string() });
    out.print(&json, || format!("cut {cut} is pinned as {name}")).map(|()| Exit::Ok)
}

pub(super) async fn unpin(Unpin { name, source }: &Unpin, out: Output) -> Result<Exit, Failure> {
    let opened = source.open_to_delete()?;
    let mut found = Vec::new();
    for id in source.histories(&opened).await? {
        let archive = history(&opened, id).await?;
        if archive.has_pin(name).await.map_err(failed)? {
            found.push(archive);
        }
    }
    match &found[..] {
        [] => {
            Err(Failure::new(Exit::NotFound, format!("there is no pin {name}"))
                .advise("`seawall backup list` lists them"))
        }
        [archive] => {
            archive.unpin(name).await.map_err(failed)?;
            let json = json!({ "unpinned": name, "history": archive.id().to_string() });
            out.print(&json, || format!("pin {name} removed")).map(|()| Exit::Ok)
        }
        several => {
            let ids = listed(&several.iter().map(|archive| archive.id()).collect::<Vec<_>>());
            Err(Failure::new(Exit::Usage, format!("several histories have a pin {name}: {ids}"))
                .advise("use --history"))
        }
    }
}

pub(super) async fn copy(arguments: &Copying, out: Output) -> Result<Exit, Failure> {
    let (from, to) = (arguments.source.open()?, arguments.source.open_target(&arguments.target)?);
    let (mut copiers, mut is_first) = (BTreeMap::new(), true);
    loop {
        let mut findings = Findings::default();
        let mut has_news = std::mem::take(&mut is_first);
        // A cluster that was restored begins a new history.
        let histories = match arguments.source.histories(&from).await {
            Err(failure) if arguments.follow && failure.exit == Exit::Unreachable => {
                failure.print();
                Vec::new()
            }
            other => other?,
        };
        for id in histories {
            let copied = copy_one(&mut copiers, id, &from, &to).await;
            has_news |= copied.as_ref().is_ok_and(|(_, is_news)| *is_news);
            findings.add(id, copied.map(|(finding, _)| finding));
        }
        if has_news || !arguments.follow {
            out.print(&findings.json(&to), || findings.text())?;
        }
        // Damage was copied as it is, and must not keep later cuts from being copied.
        if !(arguments.follow && matches!(findings.exit(), Exit::Ok | Exit::Unreachable | Exit::ConditionFalse)) {
            return Ok(findings.exit());
        }
        tokio::time::sleep(BACKUP_FOLLOW_PAUSE).await;
    }
}

/// Also returns whether it has copied or found anything.
async fn copy_one(
    copiers: &mut BTreeMap<HistoryId, Copier>,
    id: HistoryId,
    from: &Opened,
    to: &Opened,
) -> Result<(Finding, bool), Failure> {
    let copier = match copiers.entry(id) {
        Entry::Occupied(entry) => entry.into_mut(),
        Entry::Vacant(entry) => entry.insert(history(from, id).await?.copier(Arc::clone(&to.store))),
    };
    let line = StatusLine::new();
    let done = copier.catch_up(&|progress| show(&line, "copying", progress)).await.map_err(failed)?;
    let json = json!({ "newest_cut": done.newest, "cuts": done.cuts, "copied": amount_json(done.copied), "damage": done.damage });
    let mut lines = vec![
        ("copied", format!("{}, {}", counted(done.cuts, "cut"), amount_text(done.copied))),
        ("newest cut", done.newest.map_or_else(|| "none".to_owned(), |number| number.to_string())),
    ];
    lines.extend(done.damage.iter().map(|what| ("DAMAGED", what.clone())));
    let exit = if done.damage.is_empty() { Exit::Ok } else { Exit::ConditionFalse };
    Ok((Finding { json, text: facts(&lines), exit }, done.copied.objects > 0 || exit != Exit::Ok))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_needs_a_unit() {
        assert_eq!(window_ms("14d"), Ok(14 * 86_400_000));
        assert!(["14", "0", "0s", ""].iter().all(|text| window_ms(text).is_err()));
    }
}
