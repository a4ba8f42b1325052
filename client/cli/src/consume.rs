//! `seawall consume`: prints the records of a topic.

use super::arguments::{pair, start};
use super::context::Context;
use super::exit::{Exit, Failure};
use super::format::{LANGUAGE, RecordFormat};
use crate::views::record::Record;
use clap::Args;
use client_core::Error;
use client_core::config::{ConsumerConfig, OffsetReset};
use client_core::consumer::{Consumer, ConsumerRecord, Offsets, Start};
use client_core::limits::AUTO_COMMIT_INTERVAL_MS;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::BTreeMap;
use std::io::{BufWriter, ErrorKind, Stdout, Write};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use transport::errln;

const HELP: &str = "\
--from takes earliest, latest, an offset, a time ago (-2h), ms since 1970 (@1700000000000) or a UTC time
(2026-11-21T10:00:00). Without --until-end or --count the command waits for new records until Ctrl-C.
--until-end fails if the topic is deleted or a log is truncated meanwhile. It waits for a partition without a leader.
With --group, several commands share the partitions. Each begins where the group has stopped; --from says where a new group
begins, earliest or latest. What was printed is committed. With -X group.instance.id=NAME a command gets the same partitions
again if it is back within the session timeout (45 s by default).
A record counts as printed once a pipe has taken it, even if it is never read, so use --count instead of `| head` with --group.
With -o json each record is a JSON object on one line; binary keys and values are in key_base64 and value_base64.";

const EXAMPLES: &str = "\
Examples:
  seawall consume orders --from earliest --until-end
  seawall consume orders --partition 3 --from -15m --format '%p %o %k=%v\\n'
  seawall consume orders --group billing --from earliest

Exit codes: 0 done, 4 no such topic or partition, 7 no answer in time, 2 wrong usage, 1 other";

/// What follows the options in `--help`.
pub(super) fn help() -> String {
    format!("{HELP}\n\n{LANGUAGE}\n\n{EXAMPLES}")
}

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topic to read
    topic: String,
    /// Read only this partition; can be repeated
    #[arg(short, long = "partition", value_name = "N")]
    partitions: Vec<u32>,
    /// Read as a member of this consumer group
    #[arg(short, long, conflicts_with_all = ["partitions", "until_end"], value_name = "NAME")]
    group: Option<String>,
    /// Where to start: earliest, latest, an offset or a time
    #[arg(short, long, value_parser = start, default_value = "latest", allow_hyphen_values = true, value_name = "START")]
    from: Start,
    /// Stop at the current end of each partition
    #[arg(short = 'e', long)]
    until_end: bool,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    /// Leave out records of transactions that are open or aborted
    #[arg(long)]
    committed: bool,
    /// Skip records that cannot be decoded, with a warning, instead of stopping
    #[arg(long)]
    skip_undecodable: bool,
    /// How to print a record, such as '%k=%v\n'
    #[arg(short = 'F', long, value_parser = RecordFormat::parse, value_name = "FORMAT")]
    format: Option<RecordFormat>,
    /// Set a consumer option by its Kafka name, such as fetch.max.wait.ms=100; can be repeated
    #[arg(short = 'X', value_parser = pair, value_name = "KEY=VALUE")]
    options: Vec<(String, String)>,
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    // Records at the starting point may be deleted before they are fetched. Then start at the first record that is left.
    let mut config = ConsumerConfig::with_client(context.client_config()?).offset_reset(OffsetReset::Earliest);
    if arguments.group.is_some() {
        config = config.new_groups_start_at_end(begins_at_end(arguments.from)?);
        // An automatic commit would include records that were received but are not printed yet.
        config = config.set("enable.auto.commit", "false")?;
    }
    if arguments.committed {
        config = config.set("isolation.level", "read_committed")?;
    }
    for (key, value) in &arguments.options {
        config = config.set(key, value)?;
    }
    let mut consumer = Consumer::with_reports(config, Arc::new(|skipped| errln!("warning: {skipped}")));
    let partitions = (!arguments.partitions.is_empty()).then_some(arguments.partitions.as_slice());
    let (topic, start) = (arguments.topic.as_str(), arguments.from);
    let ends = match arguments.until_end {
        true => Some(ends(&consumer, topic, partitions, start).await?),
        false => None,
    };
    let wanted: Option<Vec<u32>> = ends.as_ref().map(|ends| ends.keys().copied().collect());
    if wanted.as_ref().is_some_and(Vec::is_empty) || arguments.count == Some(0) {
        return Ok(Exit::Ok);
    }
    match &arguments.group {
        Some(group) => {
            // A group would wait for a topic that does not exist, but a person has mistyped its name.
            consumer.offsets(topic, Some(&[]), start).await?;
            consumer.subscribe(topic, group).await?;
        }
        None => drop(consumer.assign(topic, wanted.as_deref().or(partitions), start).await?),
    }
    let format = (!context.out.is_json()).then(|| arguments.format.unwrap_or_default());
    let commits = arguments.group.as_ref().map(|_| Instant::now() + COMMIT_INTERVAL);
    let stop = Stop { ends, left: arguments.count, skip_undecodable: arguments.skip_undecodable, commits };
    let no_signals = |error| Failure::new(Exit::Other, format!("cannot listen to signals: {error}"));
    let mut terminated = signal(SignalKind::terminate()).map_err(no_signals)?;
    let outcome = tokio::select! {
        // Ctrl-C also ends the reader of a pipe, which must not prevent the last commit.
        biased;
        _ = tokio::signal::ctrl_c() => Ok(()),
        _ = terminated.recv() => Ok(()),
        outcome = print_records(&mut consumer, topic, format.as_ref(), stop) => outcome,
    };
    let committed = match &arguments.group {
        Some(_) if outcome.is_ok() => consumer.commit().await,
        _ => Ok(()),
    };
    consumer.close().await?;
    outcome?;
    committed?;
    Ok(Exit::Ok)
}

/// Whether a new group begins at the end of the topic.
fn begins_at_end(from: Start) -> Result<bool, Failure> {
    match from {
        Start::Latest => Ok(true),
        Start::Earliest => Ok(false),
        Start::Offset(_) | Start::Time(_) => {
            let failure = Failure::new(Exit::Usage, "with --group, --from can only be earliest or latest");
            Err(failure.advise("`seawall group reset-offsets` moves a group to an offset or a time"))
        }
    }
}

/// The current end of each partition that has records from `start` on.
async fn ends(
    consumer: &Consumer,
    topic: &str,
    partitions: Option<&[u32]>,
    start: Start,
) -> Result<BTreeMap<u32, u64>, Failure> {
    let latest = consumer.offsets(topic, partitions, Start::Latest).await?;
    if !latest.unleased.is_empty() {
        let partitions: Vec<String> = latest.unleased.iter().map(u32::to_string).collect();
        errln!(
            "warning: {topic}, partitions {}: the leaders do not reach a controller, so there may be newer records elsewhere",
            partitions.join(",")
        );
    }
    let begin = match start {
        Start::Offset(_) => consumer.offsets(topic, partitions, Start::Earliest).await?.found,
        start => consumer.offsets(topic, partitions, start).await?.found,
    };
    let begins = |partition: &u32| match (start, begin.get(partition).copied().flatten()) {
        (Start::Offset(offset), first) => Some(offset.max(first.unwrap_or(0))),
        (_, first) => first,
    };
    let end = |(partition, end): (u32, Option<u64>)| {
        let end = end?;
        begins(&partition).filter(|begin| *begin < end).map(|_| (partition, end))
    };
    Ok(latest.found.into_iter().filter_map(end).collect())
}

struct Stop {
    /// Ends that are not reached yet, by partition.
    ends: Option<BTreeMap<u32, u64>>,
    /// Number of records to print.
    left: Option<u64>,
    skip_undecodable: bool,
    /// When a member of a group next commits what was printed.
    commits: Option<Instant>,
}

/// Prints records until it is time to stop, as JSON without a `format`. All that was printed is flushed before a wait, and at the end.
async fn print_records(
    consumer: &mut Consumer,
    topic: &str,
    format: Option<&RecordFormat>,
    mut stop: Stop,
) -> Result<(), Failure> {
    let mut out = BufWriter::with_capacity(256 * 1024, std::io::stdout());
    let mut check_at = Instant::now() + END_CHECK_INTERVAL;
    loop {
        if stop.commits.is_some_and(|due| due <= Instant::now()) {
            flush_to_reader(&mut out)?;
            if let Err(error) = consumer.commit().await {
                errln!("warning: the group may read some records again: {error}");
            }
            stop.commits = Some(Instant::now() + COMMIT_INTERVAL);
        }
        let next = match consumer.try_recv() {
            Some(next) => next,
            None => {
                flush_to_reader(&mut out)?;
                // An end can be reached without a record at it: a marker may be there, or records were deleted.
                if stop.reached(|p| consumer.position(topic, p)) {
                    break;
                }
                let Some(next) = await_record(consumer, topic, &stop, &mut check_at).await? else { continue };
                next
            }
        };
        let record = match next {
            Err(Error::Undecodable { partition, offset, next, error, .. }) if stop.skip_undecodable => {
                errln!("warning: {topic}/{partition}: skipped offsets {offset} to {}: {error}", next.saturating_sub(1));
                consumer.seek(topic, partition, Start::Offset(next));
                continue;
            }
            next => next?,
        };
        let beyond =
            stop.ends.as_ref().is_some_and(|ends| ends.get(&record.partition).is_none_or(|end| record.offset >= *end));
        if !beyond {
            match format {
                Some(format) => format.print(&record, &mut out)?,
                None => print_json(&record, &mut out)?,
            }
            if let Some(left) = &mut stop.left {
                *left -= 1;
                if *left == 0 {
                    break;
                }
            }
        }
        if stop.passed(&record) {
            break;
        }
    }
    out.flush()?;
    Ok(())
}

/// Flushes, and fails if the reader is gone even when there was nothing to write. Otherwise a member with no new records would keep
/// its partitions, and commit what `head` has left in the pipe.
fn flush_to_reader(out: &mut BufWriter<Stdout>) -> std::io::Result<()> {
    out.flush()?;
    let mut stdout = [PollFd::new(out.get_ref(), PollFlags::OUT)];
    rustix::io::retry_on_intr(|| poll(&mut stdout, Some(&Timespec::default())))?;
    if stdout[0].revents().intersects(PollFlags::ERR | PollFlags::HUP) {
        return Err(ErrorKind::BrokenPipe.into());
    }
    Ok(())
}

/// Waits for the next record. `None`: it is time to compare the positions with the ends, or to commit.
async fn await_record(
    consumer: &mut Consumer,
    topic: &str,
    stop: &Stop,
    check_at: &mut Instant,
) -> Result<Option<Result<ConsumerRecord, Error>>, Failure> {
    if stop.ends.is_none() && stop.commits.is_none() {
        return Ok(Some(consumer.recv().await));
    }
    let next = tokio::time::timeout(CHECK_INTERVAL, consumer.recv()).await.ok();
    let Some(ends) = &stop.ends else { return Ok(next) };
    if next.as_ref().is_some_and(|next| next.as_ref().is_ok_and(|record| ends.contains_key(&record.partition))) {
        *check_at = Instant::now() + END_CHECK_INTERVAL;
    } else if next.as_ref().is_none_or(Result::is_ok) && *check_at <= Instant::now() {
        // A consumer waits for a deleted topic to be restored, and for a shortened log to grow.
        let partitions: Vec<u32> = ends.keys().copied().collect();
        match consumer.offsets(topic, Some(&partitions), Start::Latest).await {
            Ok(latest) => expect_reachable(topic, ends, &latest)?,
            Err(error @ (Error::Timeout { .. } | Error::Unreachable { .. })) => {
                errln!("warning: still waiting for {topic}: {error}");
            }
            Err(error) => return Err(error.into()),
        }
        *check_at = Instant::now() + END_CHECK_INTERVAL;
    }
    Ok(next)
}

/// Fails if a partition now ends before the offset up to which it is to be read.
fn expect_reachable(topic: &str, ends: &BTreeMap<u32, u64>, latest: &Offsets) -> Result<(), Failure> {
    for (partition, end) in ends {
        if latest.unleased.contains(partition) {
            // It may have been replaced by a leader that has more.
            errln!("warning: still waiting for {topic}/{partition}: its leader does not reach a controller");
        } else if let Some(now) = latest.found.get(partition).copied().flatten().filter(|now| now < end) {
            let text = format!("{topic}/{partition} ended at offset {end} when reading began, and now ends at {now}");
            return Err(Failure::new(Exit::Other, text).advise("the topic was replaced, or has lost records"));
        }
    }
    Ok(())
}

/// After this time without progress, `--until-end` checks that its ends can still be reached.
const END_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often positions are compared with the ends, and commits made, while no record comes.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Time between two commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(AUTO_COMMIT_INTERVAL_MS);

impl Stop {
    /// Takes note of a record. Returns whether all ends are reached.
    fn passed(&mut self, record: &ConsumerRecord) -> bool {
        let Some(ends) = &mut self.ends else { return false };
        if ends.get(&record.partition).is_some_and(|end| record.offset + 1 >= *end) {
            ends.remove(&record.partition);
        }
        ends.is_empty()
    }

    /// Returns whether the positions have reached all ends.
    fn reached(&mut self, position: impl Fn(u32) -> Option<u64>) -> bool {
        let Some(ends) = &mut self.ends else { return false };
        ends.retain(|partition, end| position(*partition).is_none_or(|at| at < *end));
        ends.is_empty()
    }
}

fn print_json(record: &ConsumerRecord, out: &mut impl Write) -> std::io::Result<()> {
    serde_json::to_writer(&mut *out, &Record::from(record))?;
    writeln!(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(partition: u32, offset: u64, value: &'static [u8]) -> ConsumerRecord {
        ConsumerRecord {
            topic: "t".into(),
            partition,
            offset,
            timestamp: 5,
            leader_epoch: Some(1),
            key: None,
            value: Some(value.into()),
            headers: vec![],
        }
    }

    #[test]
    fn a_record_is_one_line_of_json_with_sorted_keys() {
        let mut out = Vec::new();
        print_json(&record(0, 1, b"a\"b"), &mut out).expect("a vector accepts all bytes");
        let line = r#"{"key":null,"leader_epoch":1,"offset":1,"partition":0,"timestamp":5,"topic":"t","value":"a\"b"}"#;
        assert_eq!(String::from_utf8_lossy(&out), format!("{line}\n"));
    }

    #[test]
    fn a_new_group_begins_at_an_end_of_the_topic() {
        assert!(begins_at_end(Start::Latest).is_ok_and(|at_end| at_end));
        assert!(begins_at_end(Start::Earliest).is_ok_and(|at_end| !at_end));
        assert_eq!(begins_at_end(Start::Offset(5)).unwrap_err().exit, Exit::Usage);
    }

    #[test]
    fn an_end_is_out_of_reach_once_a_leader_with_a_lease_has_a_shorter_log() {
        let ends = [(0, 10), (1, 5)].into();
        let mut latest = Offsets::default();
        latest.found.extend([(0, Some(10)), (1, Some(4))]);
        let text = expect_reachable("t", &ends, &latest).unwrap_err().text;
        assert_eq!(text, "t/1 ended at offset 5 when reading began, and now ends at 4");
        latest.unleased.insert(1);
        assert!(expect_reachable("t", &ends, &latest).is_ok());
    }

    #[test]
    fn ends_are_reached_by_records_or_by_positions() {
        let mut stop =
            Stop { ends: Some([(0, 10), (1, 5)].into()), left: None, skip_undecodable: false, commits: None };
        assert!(!stop.passed(&record(0, 8, b"")));
        assert!(!stop.passed(&record(0, 9, b"")));
        assert!(!stop.reached(|_| Some(4)));
        assert!(stop.reached(|_| Some(5)));
        assert!(
            !Stop { ends: None, left: None, skip_undecodable: false, commits: None }.passed(&record(0, 9, b"")),
            "without ends it never stops"
        );
    }
}
