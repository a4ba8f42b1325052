//! `seawall produce`: writes each line of stdin as a record. Exits with 0 only if every line that was read was acknowledged (with
//! acks=0: sent), also after a signal.

use super::arguments::pair;
use super::context::Context;
use super::exit::{Exit, Failure};
use super::format::delimiter;
use super::lines::{Lines, Stop};
use super::status_line::StatusLine;
use crate::views::record::ProduceSummary;
use bytes::Bytes;
use clap::Args;
use client_core::config::ProducerConfig;
use client_core::limits::CLI_TIMEOUT_MS;
use client_core::producer::{BatchReport, Producer, ProducerRecord, SendError};
use client_core::{Effect, Error, RecordHeader};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use transport::errln;

pub(super) const HELP: &str = "\
Each line is the value of a record. With --key-delimiter, the part before the first delimiter is the key; a line
without a delimiter has no key. A batch whose acknowledgement was lost is sent again; with acks=all it is stored only
once. Ctrl-C or SIGTERM stops the reading and waits for the acknowledgements; a second one ends the command at once.

Examples:
  seawall produce orders < lines.txt
  echo 'user7:login' | seawall produce events --key-delimiter :
  echo 'user7:' | seawall produce profiles --key-delimiter : --tombstone
  seawall produce invoices --whole --key 1042 --header type=pdf < invoice.pdf
  seawall produce orders --compression zstd -X linger.ms=50 < lines.txt

Exit codes: 0 all lines acknowledged, 8 some were not, 4 no such topic, 7 no answer in time, 2 wrong usage, 1 other";

/// How long to wait for acknowledgements if the command cannot continue.
const LAST_WAIT: Duration = Duration::from_secs(5);

/// Time between two updates of the counts on a terminal.
const PROGRESS_PAUSE: Duration = Duration::from_millis(200);

/// Number of failures that are all shown. After that only some are.
const FAILURES_SHOWN: u64 = 10;

/// Number of failures that may wait to be printed.
const FAILURES_WAITING: usize = 64;

#[derive(Debug, Args)]
pub struct Arguments {
    /// The topic to write to
    topic: String,
    /// Acknowledge a record once all in-sync replicas have it (all), once the leader has it (1), or never (0)
    #[arg(long, value_parser = ["all", "1", "0"], default_value = "all", hide_possible_values = true)]
    acks: String,
    /// Character between the key and the value of a line, such as : or \t
    #[arg(short, long, value_parser = delimiter, value_name = "CHAR")]
    key_delimiter: Option<u8>,
    /// Give every record this key
    #[arg(long, conflicts_with = "key_delimiter")]
    key: Option<String>,
    /// Give every record this header; can be repeated
    #[arg(short = 'H', long = "header", value_parser = pair, value_name = "NAME=VALUE")]
    headers: Vec<(String, String)>,
    /// Write all of stdin as one record, with its line breaks
    #[arg(long, conflicts_with = "key_delimiter")]
    whole: bool,
    /// Write an empty value as none, which deletes the key from a compacted topic
    #[arg(short = 'Z', long)]
    tombstone: bool,
    /// Compress batches
    #[arg(short = 'z', long, value_parser = ["none", "gzip", "snappy", "lz4", "zstd"], default_value = "none",
        value_name = "TYPE")]
    compression: String,
    /// Write all records to this partition
    #[arg(short, long, value_name = "N")]
    partition: Option<u32>,
    /// Set a producer option by its Kafka name, such as linger.ms=50; can be repeated
    #[arg(short = 'X', value_parser = pair, value_name = "KEY=VALUE")]
    options: Vec<(String, String)>,
}

/// Lines by what became of them.
#[derive(Debug, Clone, Default)]
struct Counts {
    read: u64,
    acked: u64,
    failed: u64,
    /// Lines that may have been written.
    unknown: u64,
    /// Number of batches that were sent again.
    retried: u64,
    /// Number of failed batches and lines.
    failures: u64,
    first_error: Option<String>,
}

/// Shared by the producer, which reports its batches, and the command.
#[derive(Debug)]
struct Progress {
    counts: parking_lot::Mutex<Counts>,
    /// Takes the failures that are shown.
    messages: mpsc::Sender<String>,
}

/// Whether the failure with this number is shown: the first ones, then one whenever there are twice as many.
fn is_shown(number: u64) -> bool {
    number <= FAILURES_SHOWN || number.is_power_of_two()
}

impl Progress {
    fn add_batch(&self, report: &BatchReport<'_>) {
        if report.attempts > 1 {
            self.counts.lock().retried += 1;
        }
        match &report.outcome {
            Ok(_) => self.counts.lock().acked += u64::from(report.records),
            Err((effect, error)) => self.add_failure(report.records, *effect, error),
        }
    }

    fn add_failure(&self, lines: u32, effect: Effect, error: &Error) {
        let mut counts = self.counts.lock();
        let (count, outcome) = match effect {
            Effect::NotWritten => (&mut counts.failed, "were not written"),
            Effect::Unknown => (&mut counts.unknown, "may not have been written"),
        };
        *count += u64::from(lines);
        counts.first_error.get_or_insert_with(|| error.to_string());
        counts.failures += 1;
        let number = counts.failures;
        if is_shown(number) {
            let rest = if number == FAILURES_SHOWN { "; not every further failure is shown" } else { "" };
            // This fails only while the terminal accepts no output. The summary counts all failures.
            let _ = self.messages.try_send(format!("failure {number}: {lines} lines {outcome}: {error}{rest}"));
        }
    }
}

impl Counts {
    fn text(&self) -> String {
        let Self { read, acked, failed, unknown, retried, .. } = self;
        format!("read {read}, acked {acked}, failed {failed}, unknown {unknown}, retried batches {retried}")
    }
}

pub(super) async fn run(arguments: Arguments, context: &Context) -> Result<Exit, Failure> {
    let mut config = ProducerConfig::with_client(context.client_config()?)
        .set("buffer.memory", &client_core::limits::CLI_BUFFER_MEMORY_BYTES.to_string())?
        .set("acks", &arguments.acks)?
        .set("compression.type", &arguments.compression)?;
    for (key, value) in &arguments.options {
        config = config.set(key, value)?;
    }
    if let Some(id) = config.get("transactional.id") {
        let text = format!("transactional.id is {id}, allowed: none, as this command has no transactions");
        return Err(Failure::new(Exit::Usage, text));
    }
    let signals = Signals::listen()?;
    let (messages, mut failures) = mpsc::channel(FAILURES_WAITING);
    let progress = Arc::new(Progress { counts: Default::default(), messages });
    let reported = progress.clone();
    let producer = Producer::with_reports(config, Arc::new(move |report| reported.add_batch(report)));
    let topic: Arc<str> = arguments.topic.as_str().into();
    producer.prepare(&topic, Duration::from_millis(context.globals.timeout.unwrap_or(CLI_TIMEOUT_MS))).await?;
    let (begun, stop) = (Instant::now(), Stop::default());
    let work = async {
        let stopped = send_all(&producer, &topic, &arguments, &progress, stop.clone()).await;
        let settled = match stopped {
            None => {
                producer.flush().await;
                true
            }
            Some(_) => tokio::time::timeout(LAST_WAIT, producer.flush()).await.is_ok(),
        };
        (stopped, settled)
    };
    let (stopped, settled) = tokio::select! {
        ended = work => ended,
        () = signals.second(&stop) => (None, false),
        () = show_progress(&progress, &mut failures) => (None, false),
    };
    while let Ok(failure) = failures.try_recv() {
        errln!("{failure}");
    }
    let seconds = begun.elapsed().as_secs_f64();
    let mut counts = progress.counts.lock().clone();
    if !settled {
        // The other batches have no outcome.
        counts.unknown = counts.read.saturating_sub(counts.acked + counts.failed);
    }
    if stop.left_out() > 0 {
        errln!("warning: stopped within a line; {} bytes of it were read and not sent", stop.left_out());
    }
    errln!("{} in {seconds:.2} s ({:.0} lines/s)", counts.text(), counts.acked as f64 / seconds.max(0.001));
    if context.out.is_json() {
        let Counts { read, acked, failed, unknown, retried: retried_batches, .. } = counts;
        let view =
            ProduceSummary { topic: arguments.topic.clone(), read, acked, failed, unknown, retried_batches, seconds };
        context.out.show(&view, String::new)?;
    }
    conclude(stopped, counts)
}

/// SIGINT and SIGTERM, listened to from the start.
struct Signals([Signal; 2]);

impl Signals {
    fn listen() -> Result<Self, Failure> {
        let on = |kind| signal(kind).map_err(|e| Failure::new(Exit::Other, format!("cannot listen to signals: {e}")));
        Ok(Self([on(SignalKind::interrupt())?, on(SignalKind::terminate())?]))
    }

    /// Stops the reading at the first signal, and returns at the second.
    async fn second(self, stop: &Stop) {
        let Self([mut interrupt, mut terminate]) = self;
        for _ in 0..2 {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
            }
            stop.stop();
        }
    }
}

/// Shows the counts if stderr is a terminal, and prints failures as they happen. Never returns.
async fn show_progress(progress: &Progress, failures: &mut mpsc::Receiver<String>) {
    let line = StatusLine::new();
    loop {
        // Not under the lock: a blocked terminal would hold the producer.
        let text = progress.counts.lock().text();
        line.show(&text);
        if let Ok(Some(failure)) = tokio::time::timeout(PROGRESS_PAUSE, failures.recv()).await {
            line.clear();
            errln!("{failure}");
        }
    }
}

fn conclude(stopped: Option<Failure>, counts: Counts) -> Result<Exit, Failure> {
    let Counts { read, acked, first_error, .. } = counts;
    if let Some(failure) = stopped {
        let exit = if acked > 0 && failure.exit == Exit::Unreachable { Exit::Partial } else { failure.exit };
        return Err(Failure { exit, ..failure });
    }
    if acked == read {
        return Ok(Exit::Ok);
    }
    let why = first_error.unwrap_or_else(|| "interrupted before they were acknowledged".to_owned());
    let text = format!("{} of {read} lines were not acknowledged; the first failure: {why}", read - acked);
    Err(Failure::new(Exit::Partial, text))
}

/// Sends every line. Returns a failure if it cannot continue.
async fn send_all(
    producer: &Producer,
    topic: &Arc<str>,
    arguments: &Arguments,
    progress: &Progress,
    stop: Stop,
) -> Option<Failure> {
    let mut lines = Lines::read(std::io::stdin(), stop);
    if arguments.whole {
        let value = match lines.whole().await {
            Ok(value) => value,
            Err(why) => return Some(Failure::new(Exit::Other, why)),
        };
        return send(producer, record(topic, value, arguments), progress).await;
    }
    while let Some(block) = lines.next().await {
        let mut rest: Bytes = match block {
            Ok(block) => block,
            Err(why) => return Some(Failure::new(Exit::Other, why)),
        };
        while !rest.is_empty() {
            let end = rest.iter().position(|b| *b == b'\n').unwrap_or(rest.len());
            let line = rest.split_to(end);
            let _newline = rest.split_to(rest.len().min(1));
            if let Some(failure) = send(producer, record(topic, line, arguments), progress).await {
                return Some(failure);
            }
        }
    }
    None
}

/// Returns a failure if no further record can be sent.
async fn send(producer: &Producer, record: ProducerRecord, progress: &Progress) -> Option<Failure> {
    progress.counts.lock().read += 1;
    let SendError { error, .. } = producer.send(record).await.err()?;
    progress.add_failure(1, Effect::NotWritten, &error);
    (!matches!(error, Error::Batch { .. })).then(|| Failure::from(error))
}

fn record(topic: &Arc<str>, line: Bytes, arguments: &Arguments) -> ProducerRecord {
    let split = arguments.key_delimiter.and_then(|delimiter| line.iter().position(|b| *b == delimiter));
    let mut record = match split {
        Some(at) => ProducerRecord::new(topic.clone(), line.slice(at + 1..)).key(line.slice(..at)),
        None => ProducerRecord::new(topic.clone(), line),
    };
    record.partition = arguments.partition;
    record.key = record.key.or_else(|| arguments.key.clone().map(Bytes::from));
    let header = |(key, value): &(String, String)| RecordHeader { key: key.clone(), value: Some(value.clone().into()) };
    record.headers = arguments.headers.iter().map(header).collect();
    record.value = record.value.filter(|value| !arguments.tombstone || !value.is_empty());
    record
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_signal_stops_the_reading_and_the_second_the_command() {
        let (signals, stop) = (Signals::listen().expect("the runtime has signals"), Stop::default());
        let kill = || {
            let kill = format!("kill -TERM {}", std::process::id());
            assert!(std::process::Command::new("sh").args(["-c", &kill]).status().is_ok_and(|status| status.success()));
        };
        let mut ends = Box::pin(signals.second(&stop));
        kill();
        while !stop.is_stopped() {
            tokio::select! {
                () = &mut ends => panic!("one is not enough"),
                () = tokio::task::yield_now() => {}
            }
        }
        kill();
        ends.await;
    }

    #[test]
    fn the_first_ten_failures_are_shown_and_then_only_some() {
        let shown = (1..=10_000).filter(|number| is_shown(*number)).count();
        assert_eq!(shown, 10 + 10, "the first ten, then 16, 32 and so on up to 8,192");
        assert!(is_shown(1) && is_shown(FAILURES_SHOWN) && !is_shown(FAILURES_SHOWN + 1) && is_shown(1 << 40));
    }

    #[test]
    fn keys_are_split_at_the_first_delimiter() {
        let mut arguments = Arguments {
            topic: "t".into(),
            acks: "all".into(),
            key_delimiter: Some(b':'),
            key: None,
            headers: vec![],
            whole: false,
            tombstone: false,
            compression: "none".into(),
            partition: None,
            options: vec![],
        };
        let of = |line: &'static str, arguments: &Arguments| {
            let record = record(&"t".into(), Bytes::from(line), arguments);
            (record.key, record.value)
        };
        assert_eq!(of("k:v:w", &arguments), (Some("k".into()), Some("v:w".into())));
        assert_eq!(of("plain", &arguments), (None, Some("plain".into())));
        assert_eq!(of(":v", &arguments), (Some("".into()), Some("v".into())));
        assert_eq!(of("k:", &arguments), (Some("k".into()), Some("".into())));
        arguments.tombstone = true;
        assert_eq!(of("k:", &arguments), (Some("k".into()), None));
        assert_eq!(of("k:v", &arguments), (Some("k".into()), Some("v".into())));
    }
}
