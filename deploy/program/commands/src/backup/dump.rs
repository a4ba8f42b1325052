//! `seawall backup dump`: prints the records that a topic had at a cut, as `seawall consume` would.
//!
//! Whether a transaction has committed is known only at its marker. So a partition is printed as it is read until its first transactional
//! batch. From there it is read twice: to find the outcomes, and to print. A transaction that is open at the cut counts as aborted, as in a
//! restore, and so does one that is open where damaged records are skipped, since its marker may be among them.

use super::failed;
use super::place::{Source, history, listed};
use archive::{Archive, ArchiveError, Chosen, Moment, Part, Topics, Wanted};
use bytes::Bytes;
use clap::Args;
use client::ConsumerRecord;
use client::admin::wire_backup::restore_backup_request::Moment as Asked;
use client::cli::format::{LANGUAGE, RecordFormat};
use client::cli::views::backup::Cut;
use client::cli::views::record::Record;
use client::cli::{Exit, Failure, MomentArguments, Output};
use futures_util::StreamExt;
use protocol::batch::{BatchError, Header, Limits, batches, records};
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::io::{BufWriter, Write};
use std::sync::Arc;
use transport::errln;

const HELP: &str = "\
Records of transactions that are aborted, or open at the cut, are left out. With -o json each record is a JSON object on one line.
Exits with 3 at damage, or with --skip-damaged, with 8 after it.

Example: seawall backup dump --from file:///backups --topic orders --at '1h ago' --format '%p %o %k=%v\\n'";

#[derive(Debug, Args)]
#[command(after_help = format!("{HELP}\n\n{LANGUAGE}"))]
pub(crate) struct Arguments {
    /// The topic to print
    #[arg(long, value_name = "NAME")]
    topic: String,
    /// Print only this partition; can be repeated
    #[arg(short, long = "partition", value_name = "N")]
    partitions: Vec<u32>,
    /// Begin at this offset in each partition
    #[arg(long, default_value_t = 0, value_name = "N")]
    offset: u64,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N")]
    count: Option<u64>,
    #[command(flatten)]
    moment: MomentArguments,
    /// Also print the records of transactions that are open or aborted
    #[arg(long)]
    uncommitted: bool,
    /// Accept a cut that may tear transactions, or that lacks records
    #[arg(long)]
    inexact: bool,
    /// Skip records that cannot be read, with a warning, instead of stopping
    #[arg(long)]
    skip_damaged: bool,
    /// How to print a record, such as '%k=%v\n'
    #[arg(short = 'F', long, value_parser = RecordFormat::parse, value_name = "FORMAT")]
    format: Option<RecordFormat>,
    #[command(flatten)]
    source: Source,
}

pub(super) async fn run(arguments: &Arguments, out: Output) -> Result<Exit, Failure> {
    let (archive, chosen) = choose(arguments).await?;
    errln!("cut {} of history {}", Cut::from(&archive::label(chosen.state.head())), archive.id());
    chosen.warnings.iter().for_each(|warning| errln!("warning: {warning}"));
    let count = chosen.spans.len();
    if let Some(missing) = arguments.partitions.iter().find(|partition| **partition as usize >= count) {
        let what =
            format!("--partition is {missing}, and topic {} has {count} partitions at this cut", arguments.topic);
        return Err(Failure::new(Exit::NotFound, what));
    }
    let is_wanted =
        |at: &&TopicPartition| arguments.partitions.is_empty() || arguments.partitions.contains(&at.partition);
    let from = |at: &TopicPartition| (*at, arguments.offset.max(chosen.spans[at].start));
    let mut from: BTreeMap<_, _> = chosen.spans.keys().filter(is_wanted).map(from).collect();
    let mut stdout = BufWriter::new(std::io::stdout().lock());
    let mut printer = Printer::new(arguments, out, &mut stdout);
    while !from.is_empty() && printer.left > 0 {
        let mut parts = archive.records(&chosen, &from, arguments.skip_damaged);
        while printer.left > 0
            && let Some(part) = parts.next().await
        {
            match part.map_err(failed)? {
                Part::Piece(piece) => printer.batches(piece.at, from[&piece.at], &piece.batches)?,
                Part::Skipped { at, base, end, .. } => printer.skipped(at, base, end),
            }
        }
        from = printer.end_pass();
    }
    let exit = if printer.has_skipped { Exit::Partial } else { Exit::Ok };
    stdout.flush()?;
    Ok(exit)
}

/// The cut to print, in the only history that has the topic.
async fn choose(arguments: &Arguments) -> Result<(Archive, Chosen), Failure> {
    let opened = arguments.source.open()?;
    let moment = match arguments.moment.moment() {
        None => Moment::Latest,
        Some(Asked::AtMs(ms)) => Moment::Time(ms),
        Some(Asked::Cut(number)) => Moment::Cut(number),
        Some(Asked::Pin(name)) => Moment::Pin(name),
    };
    let topics = Topics::Named(vec![arguments.topic.clone()]);
    let wanted = Wanted { moment, topics, groups: false, inexact: arguments.inexact };
    let (mut found, mut lacks) = (Vec::new(), Vec::new());
    for id in arguments.source.histories(&opened).await? {
        let archive = history(&opened, id).await?;
        match archive.choose(&wanted).await {
            Ok(chosen) => found.push((archive, chosen)),
            Err(ArchiveError::NotInBackup(why)) => lacks.push(format!("history {id}: {why}")),
            Err(error) => return Err(failed(error)),
        }
    }
    if found.len() > 1 {
        let ids = listed(&found.iter().map(|(archive, _)| archive.id()).collect::<Vec<_>>());
        let failure = Failure::new(Exit::Usage, format!("several histories have topic {}: {ids}", arguments.topic));
        return Err(failure.advise("choose one with --history; `seawall backup list` describes them"));
    }
    found.pop().ok_or_else(|| Failure::new(Exit::NotFound, lacks.join("; ")))
}

/// The transactions of one partition.
#[derive(Debug, Default)]
struct Outcomes {
    /// The first offset of each open one, by producer.
    open: BTreeMap<i64, u64>,
    /// Where each aborted one ends, by producer and first offset.
    aborted: BTreeMap<(i64, u64), u64>,
    /// Ranges that were skipped in the first pass. Their markers are unknown, even if they can be read in the second.
    skipped: Vec<(u64, u64)>,
}

impl Outcomes {
    fn note(&mut self, batch: &Bytes, header: &Header) -> Result<(), BatchError> {
        if !header.attributes.is_control() {
            if header.attributes.is_transactional() {
                self.open.entry(header.producer_id).or_insert(header.base_offset);
            }
            return Ok(());
        }
        // The key of a marker has two numbers of 16 bits: a version, and 1 for a commit.
        let marker = records(batch, &Limits::default())?.next().transpose()?.and_then(|stored| stored.record.key);
        let is_commit = marker.is_some_and(|key| key.ends_with(&[0, 1]));
        if let Some(first) = self.open.remove(&header.producer_id).filter(|_| !is_commit) {
            self.aborted.insert((header.producer_id, first), header.base_offset);
        }
        Ok(())
    }

    fn abort_open(&mut self, end: u64) {
        self.aborted.extend(std::mem::take(&mut self.open).into_iter().map(|open| (open, end)));
    }

    fn hides(&self, header: &Header) -> bool {
        let (producer, offset) = (header.producer_id, header.base_offset);
        let last = self.aborted.range((producer, 0)..=(producer, offset)).next_back();
        let is_unknown = self.skipped.iter().any(|(base, end)| (*base..*end).contains(&offset));
        header.attributes.is_transactional() && (is_unknown || last.is_some_and(|(_, end)| offset < *end))
    }
}

struct Printer<'a> {
    arguments: &'a Arguments,
    topic: Arc<str>,
    /// None: JSON.
    format: Option<RecordFormat>,
    out: &'a mut dyn Write,
    /// Records that may still be printed.
    left: u64,
    /// The partitions that have transactions, with the offset from which the first pass has printed nothing.
    postponed: BTreeMap<TopicPartition, (u64, Outcomes)>,
    is_second_pass: bool,
    has_skipped: bool,
}

impl<'a> Printer<'a> {
    fn new(arguments: &'a Arguments, output: Output, out: &'a mut dyn Write) -> Self {
        Self {
            arguments,
            topic: arguments.topic.as_str().into(),
            format: (!output.is_json()).then(|| arguments.format.clone().unwrap_or_default()),
            out,
            left: arguments.count.unwrap_or(u64::MAX),
            postponed: BTreeMap::new(),
            is_second_pass: false,
            has_skipped: false,
        }
    }

    /// Where to read in the next pass; nothing after the last.
    fn end_pass(&mut self) -> BTreeMap<TopicPartition, u64> {
        if std::mem::replace(&mut self.is_second_pass, true) {
            return BTreeMap::new();
        }
        self.postponed.values_mut().for_each(|(_, outcomes)| outcomes.abort_open(u64::MAX));
        self.postponed.iter().map(|(at, (from, _))| (*at, *from)).collect()
    }

    fn skipped(&mut self, at: TopicPartition, base: u64, end: u64) {
        self.has_skipped = true;
        match self.postponed.get_mut(&at) {
            // The second pass warns.
            Some((_, outcomes)) if !self.is_second_pass => {
                outcomes.abort_open(end);
                outcomes.skipped.push((base, end));
            }
            _ => {
                let last = end.saturating_sub(1);
                errln!("warning: {}/{}: skipped the damaged offsets {base} to {last}", self.topic, at.partition);
            }
        }
    }

    /// Records before `from` are not printed.
    fn batches(&mut self, at: TopicPartition, from: u64, bytes: &Bytes) -> Result<(), Failure> {
        for batch in batches(bytes) {
            let batch = batch.map_err(|error| self.undecodable(at, &error))?;
            let header = Header::parse(&batch).map_err(|error| self.undecodable(at, &error))?;
            if !self.is_second_pass && !self.arguments.uncommitted && header.attributes.is_transactional() {
                self.postponed.entry(at).or_insert_with(|| (header.base_offset.max(from), Outcomes::default()));
            }
            let decoded = match self.postponed.get_mut(&at).map(|(_, outcomes)| outcomes) {
                Some(outcomes) if !self.is_second_pass => outcomes.note(&batch, &header),
                Some(outcomes) if outcomes.hides(&header) => Ok(()),
                _ if header.attributes.is_control() => Ok(()),
                _ => self.print(at, from, &batch, &header)?,
            };
            match decoded {
                Err(_) if self.arguments.skip_damaged => self.skipped(at, header.base_offset, header.next_offset()),
                other => other.map_err(|error| self.undecodable(at, &error))?,
            }
        }
        Ok(())
    }

    fn undecodable(&self, at: TopicPartition, error: &BatchError) -> Failure {
        Failure::new(
            Exit::ConditionFalse,
            format!("{}/{}: a batch cannot be decoded: {error}", self.topic, at.partition),
        )
    }

    /// The outer error is that of the output.
    fn print(
        &mut self,
        at: TopicPartition,
        from: u64,
        batch: &Bytes,
        header: &Header,
    ) -> std::io::Result<Result<(), BatchError>> {
        let all = match records(batch, &Limits::with_max_batch_bytes(usize::MAX)) {
            Ok(all) => all,
            Err(error) => return Ok(Err(error)),
        };
        for stored in all {
            let (offset, record) = match stored {
                _ if self.left == 0 => break,
                Ok(stored) if stored.offset < from => continue,
                Ok(stored) => (stored.offset, stored.record),
                Err(error) => return Ok(Err(error)),
            };
            let record = ConsumerRecord {
                topic: Arc::clone(&self.topic),
                partition: at.partition,
                offset,
                timestamp: record.timestamp,
                leader_epoch: header.leader_epoch,
                key: record.key,
                value: record.value,
                headers: record.headers,
            };
            match &self.format {
                Some(format) => format.print(&record, &mut self.out)?,
                None => {
                    serde_json::to_writer(&mut self.out, &Record::from(&record))?;
                    writeln!(self.out)?;
                }
            }
            self.left -= 1;
        }
        Ok(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use client::cli::Format;
    use protocol::batch::{BatchBuilder, Compression, set_producer, set_transactional, stamp};
    use protocol::ids::TopicId;

    #[derive(Debug, Parser)]
    struct Cli {
        #[command(flatten)]
        arguments: Arguments,
    }

    /// The offsets that are printed of a log with one record in each batch. `1` is a record of that producer's transaction, `1+` and `1-`
    /// are its markers, `p` is a plain record, and `?` is damaged.
    fn printed(log: &str, options: &str) -> String {
        let line = format!("dump --from file:///b --topic t -F %o,{options}");
        let arguments = Cli::try_parse_from(line.split(' ')).unwrap().arguments;
        let at = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: 0 };
        let mut out = Vec::new();
        let mut printer = Printer::new(&arguments, Output::new(Format::Table), &mut out);
        let mut next = Some(arguments.offset);
        while let Some(from) = next {
            for (offset, word) in (0..).zip(log.split(' ')).filter(|(offset, _)| *offset >= from) {
                match word {
                    "?" => printer.skipped(at, offset, offset + 1),
                    _ => printer.batches(at, from, &batch(offset, word)).unwrap(),
                }
            }
            next = printer.end_pass().get(&at).copied();
        }
        String::from_utf8(out).unwrap()
    }

    fn batch(offset: u64, word: &str) -> Bytes {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(0, Some(&[0, 0, 0, u8::from(word.ends_with('+'))]), Some(b"v"), &[]).unwrap();
        let mut batch = builder.build().unwrap();
        if let Ok(producer) = word[..1].parse() {
            set_producer(&mut batch, producer, 0, 0);
            set_transactional(&mut batch, word.len() > 1);
        }
        stamp(&mut batch, offset, 0);
        batch.into()
    }

    #[test]
    fn only_committed_records_are_printed_once_and_in_order() {
        let log = "p 1 2 p 1- 1 2+ 1+ 2 p";
        assert_eq!(printed(log, ""), "0,2,3,5,9,");
        assert_eq!(printed(log, " --offset 3"), "3,5,9,");
        assert_eq!(printed(log, " -n 2"), "0,2,");
        assert_eq!(printed(log, " --uncommitted"), "0,1,2,3,5,8,9,");
    }

    #[test]
    fn a_lost_abort_marker_does_not_commit_its_records_with_the_next_transaction() {
        assert_eq!(printed("1 ? 1 1+", " --skip-damaged"), "2,");
    }
}
