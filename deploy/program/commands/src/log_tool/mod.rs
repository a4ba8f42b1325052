//! `seawall log`: reads the logs of partitions and controllers from disk, without a running node and without changing them. Only
//! `purge-strays` and `salvage` write: they delete or put back what a broker has set aside.

pub mod find;
pub mod inspect;
mod overlay;
mod salvage;
mod strays;
mod tails;

use bytes::Bytes;
use clap::{Args, Subcommand};
use client::cli::{Exit, Failure, Format};
use protocol::batch::{Header, Limits, records};
use serde::Serialize;
use std::path::{Path, PathBuf};
use transport::stdio::is_stdout_lost;
use transport::{errln, outln};

#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Print the batches of logs, one a line; the node may be running
    Dump(DumpArgs),
    /// Check all data of logs; the node may be running. Exits with 3 if something is damaged
    Verify {
        /// Data directory, directory of a log, or a segment
        path: PathBuf,
    },
    /// List the data that a stopped broker has set aside, such as damaged logs and partitions that it no longer has
    Strays {
        /// Data directory of the broker
        dir: PathBuf,
    },
    /// Put the intact records of a damaged log back into its partition on a stopped broker, and list the lost offsets
    Salvage {
        /// Directory of the log, below `strays` in the broker's data directory
        path: PathBuf,
        /// Write the new log; without this option the offsets are only listed
        #[arg(long)]
        yes: bool,
        /// At a mirror whose source is gone: keep the records after the damage, instead of leaving them to the link
        #[arg(long)]
        keep_holes: bool,
    },
    /// Delete the data that a stopped broker has set aside
    PurgeStrays {
        /// Data directory of the broker
        dir: PathBuf,
        /// Delete the data for good; without this option it is only listed
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
struct DumpArgs {
    /// Data directory, directory of a log, or a segment; or records that were set aside: a .batches file or its directory
    path: PathBuf,
    /// First offset to print
    #[arg(long, value_name = "OFFSET", default_value_t = 0)]
    from: u64,
    /// Print at most this many batches of each log
    #[arg(long, value_name = "N")]
    count: Option<u64>,
    /// Also print the records
    #[arg(long)]
    records: bool,
}

pub(crate) fn run(args: &LogArgs, output: Format) -> Result<Exit, Failure> {
    match &args.verb {
        Verb::Dump(args) => dump_all(args, output),
        Verb::Verify { path } => each(path, |log| verify(log, output)),
        Verb::Strays { dir } => show_strays(dir, false, output).map(|_| Exit::Ok),
        Verb::Salvage { path, yes, keep_holes } => salvage::run(path, *yes, *keep_holes, output),
        Verb::PurgeStrays { dir, yes } => {
            let any = show_strays(dir, *yes, output)?;
            if any && !yes && output == Format::Table {
                outln!("nothing was deleted; use --yes to delete this data");
            }
            Ok(Exit::Ok)
        }
    }
}

/// Runs `run` for all logs at or below the path, and returns the first exit code that is not 0.
fn each(path: &Path, run: impl FnMut(&PathBuf) -> Exit) -> Result<Exit, Failure> {
    let logs = find::logs(path).map_err(strays::unreadable(path))?;
    if logs.is_empty() {
        return Err(Failure::new(Exit::NotFound, format!("there are no logs in {}", path.display())));
    }
    Ok(first_failure(logs.iter().map(run).collect()))
}

fn first_failure(exits: Vec<Exit>) -> Exit {
    exits.into_iter().find(|exit| *exit != Exit::Ok).unwrap_or(Exit::Ok)
}

/// Prints the kept tails at the path, and the logs at or below it.
fn dump_all(args: &DumpArgs, output: Format) -> Result<Exit, Failure> {
    let tails = tails::files(&args.path);
    let mut exits: Vec<Exit> = tails.iter().map(|file| dump_tail(file, args, output)).collect();
    if tails.is_empty() || find::logs(&args.path).is_ok_and(|logs| !logs.is_empty()) {
        exits.push(each(&args.path, |log| if is_stdout_lost() { Exit::Ok } else { dump(log, args, output) })?);
    }
    Ok(first_failure(exits))
}

fn dump_tail(file: &Path, args: &DumpArgs, output: Format) -> Exit {
    if output == Format::Table {
        outln!("{}:", file.display());
    }
    let mut left = args.count.unwrap_or(u64::MAX);
    let read = tails::walk(file, |header, batch| {
        if header.next_offset() <= args.from {
            return true;
        }
        let is_wanted = left > 0;
        left = left.saturating_sub(1);
        if is_wanted {
            print_batch(file, header, batch, args.records, output);
        }
        is_wanted && !is_stdout_lost()
    });
    let Err(error) = read else { return Exit::Ok };
    errln!("error: {}: {error}", file.display());
    Exit::ConditionFalse
}

/// Returns whether there are any.
fn show_strays(dir: &Path, purge: bool, output: Format) -> Result<bool, Failure> {
    let found = strays::set_aside(dir, purge)?;
    if output == Format::Json {
        outln!("{}", serde_json::to_string(&found).expect("paths and numbers are JSON"));
        return Ok(!found.is_empty());
    }
    for stray in &found {
        let done = if stray.deleted { "deleted" } else { "set aside" };
        outln!("{}: {} bytes, {done}", stray.path.display(), stray.bytes);
    }
    if found.is_empty() {
        outln!("there are no strays in {}", dir.display());
    }
    Ok(!found.is_empty())
}

fn verify(dir: &Path, output: Format) -> Exit {
    let summary = match inspect::summary(dir) {
        Ok(summary) => summary,
        Err(error) => {
            errln!("error: {error}");
            return Exit::Other;
        }
    };
    let damaged = summary.damage.is_some();
    if output == Format::Json {
        outln!("{}", serde_json::to_string(&summary).expect("numbers and texts are JSON"));
    } else {
        let verdict = summary.damage.as_ref().map_or("ok".to_owned(), |damage| format!("DAMAGED: {damage}"));
        outln!(
            "{}: offsets {}..{}, {} segments, {} batches, {} records, {} bytes: {verdict}",
            dir.display(),
            summary.start,
            summary.end,
            summary.segments,
            summary.batches,
            summary.records,
            summary.bytes
        );
        if let Some(tail) = &summary.torn_tail {
            outln!("  incomplete end, which the node cuts off when it starts: {tail}");
        }
        if let Some(once) = &summary.found_once {
            outln!("  found only once (normal while the node runs; otherwise check the disk): {once}");
        }
    }
    if damaged { Exit::ConditionFalse } else { Exit::Ok }
}

fn dump(dir: &Path, args: &DumpArgs, output: Format) -> Exit {
    let (mut left, mut from, mut tries) = (args.count.unwrap_or(u64::MAX), args.from, 1);
    let mut begun = false;
    let mut read = || {
        let (log, _) = inspect::open(dir)?;
        if begun && log.start_offset() > from {
            errln!("{}: offsets {from}..{} were deleted while the log was read", dir.display(), log.start_offset());
        }
        if !std::mem::replace(&mut begun, true) && output == Format::Table {
            outln!("{}: offsets {}..{}", dir.display(), log.start_offset(), log.end_offset());
        }
        from = from.max(log.start_offset());
        if let Some(lost) = tails::lost_from(dir, &args.path).filter(|lost| *lost > from) {
            errln!("{}: the lost records begin at {lost}; give this path to print the earlier ones too", dir.display());
            from = lost;
        }
        inspect::walk(&log, from, |header, batch| {
            if left == 0 {
                return false;
            }
            (left, from) = (left - 1, header.next_offset());
            print_batch(dir, header, batch, args.records, output);
            !is_stdout_lost()
        })
    };
    let mut outcome = read();
    // A running node may have deleted the segment that was read: then reading continues at the new start. Damage must be found twice.
    while let Some(before) = outcome.as_ref().err().map(ToString::to_string).filter(|_| tries < inspect::TRIES) {
        (outcome, tries) = (read(), tries + 1);
        if outcome.as_ref().is_err_and(|now| now.to_string() == before) {
            break;
        }
    }
    match outcome {
        Ok(()) => Exit::Ok,
        Err(error) => {
            errln!("error: {error}");
            Exit::ConditionFalse
        }
    }
}

/// A batch in the output of `log dump`. The JSON has its keys in this order, which is alphabetical.
#[derive(Debug, Serialize)]
struct BatchView {
    base_offset: u64,
    base_timestamp: i64,
    bytes: usize,
    compression: String,
    crc: String,
    last_offset: u64,
    leader_epoch: Option<u32>,
    log: String,
    max_timestamp: i64,
    records: u32,
    /// Only with `--records`.
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<Vec<String>>,
}

/// Prints a batch whose checksum has been verified.
fn print_batch(dir: &Path, header: &Header, batch: &Bytes, with_records: bool, output: Format) {
    let compression = header.attributes.compression();
    let view = BatchView {
        base_offset: header.base_offset,
        base_timestamp: time_of(header),
        bytes: batch.len(),
        compression: compression.map_or_else(|error| error.to_string(), |known| known.name().to_owned()),
        crc: format!("{:08x}", header.crc),
        last_offset: header.last_offset(),
        leader_epoch: header.leader_epoch,
        log: dir.display().to_string(),
        max_timestamp: header.max_timestamp,
        records: header.record_count,
        values: with_records.then(|| values(batch)),
    };
    if output == Format::Json {
        outln!("{}", serde_json::to_string(&view).expect("numbers and texts are JSON"));
        return;
    }
    let BatchView { base_offset, last_offset, records, bytes, compression, base_timestamp: time, crc, .. } = &view;
    let epoch = view.leader_epoch.unwrap_or_default();
    outln!(
        "  {base_offset}..{last_offset} epoch {epoch} records {records} bytes {bytes} {compression} time {time} crc {crc}"
    );
    view.values.iter().flatten().for_each(|value| outln!("    {value}"));
}

/// The time of a batch's first record, or that of its last one if the batch does not say: compaction overwrites it with
/// the time until which tombstones have to stay.
fn time_of(header: &Header) -> i64 {
    let has_first = !header.attributes.is_log_append_time() && !header.attributes.has_delete_horizon();
    if has_first { header.base_timestamp } else { header.max_timestamp }
}

/// The records as text: offset, key and value.
fn values(batch: &Bytes) -> Vec<String> {
    let text = |bytes: Option<Bytes>| bytes.map_or("null".to_owned(), |b| String::from_utf8_lossy(&b).into_owned());
    match records(batch, &Limits::default()) {
        Ok(records) => records
            .map(|stored| match stored {
                Ok(stored) => format!("{} {} {}", stored.offset, text(stored.record.key), text(stored.record.value)),
                Err(error) => error.to_string(),
            })
            .collect(),
        Err(error) => vec![error.to_string()],
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::batch::{BatchBuilder, Compacted, Compression, compact};

    #[test]
    fn a_batch_with_tombstones_is_not_shown_in_the_future() {
        let mut builder = BatchBuilder::new(Compression::None);
        for time in [1_000, 2_000] {
            builder.push(time, Some(b"key"), None, &[]).expect("a small record");
        }
        let batch = builder.build().expect("a small batch");
        let time = |batch: &[u8]| time_of(&Header::parse(batch).expect("a batch"));
        assert_eq!(time(&batch), 1_000);
        let Ok(Compacted::Part(compacted)) = compact(&batch, &Limits::default(), Some(9_000), |_| true) else {
            panic!("it gets a time until which it stays");
        };
        assert_eq!(time(&compacted), 2_000);
    }
}
