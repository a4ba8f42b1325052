//! Starts a cluster under `strace`, writes to it, and reads traces and files after all processes have ended.

use super::http2::Sent;
use super::line::Effect;
use super::proof::{Disks, FileRange};
use super::{Moment, trace};
use crate::kit::{PATIENCE, script, sh};
use crate::wire;
use bytes::Bytes;
use deploy::dev::layout::Node;
use log::inspect::{StoredBatch, inspect};
use log::storage::Storage;
use log::storage::file::FileStorage;
use planted::Bug;
use prost::Message;
use protocol::batch::{BatchBuilder, Compression};
use protocol::rpc::pb::data::v1::{ProduceRequest, ProduceResponse};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The `strace` command line. With `-D`, tracing changes neither a node's process id nor its parent.
const STRACE: [&str; 11] = [
    "strace",
    "-D",
    "-f",
    "--seccomp-bpf",
    "-yy",
    "-xx",
    "-s",
    "1048576",
    "--absolute-timestamps=format:unix,precision:ns",
    "-e",
    "trace=pwrite64,pwritev,fdatasync,fsync,open,openat,mkdir,mkdirat,write,writev,sendto,sendmsg",
];

/// Makes syncs 5 ms slower, so that answers that do not wait for them are noticed.
const SLOW_DISK: &str = "'-e' 'inject=fdatasync:delay_enter=5000'";

/// The upper half of our correlation ids, by which the answers are found.
const MARK: u64 = 0x5ea_3a11 << 32;

/// Unanswered requests on a stream.
const WINDOW: usize = 8;

/// Number of different batch sizes.
const SIZES: u64 = 7;

/// Why `strace` does not work on this machine, or None if it does.
pub fn refusal() -> Option<String> {
    sh(STRACE[0], &[&STRACE[1..], &["-o", "/dev/null", "/bin/true"]].concat()).err()
}

/// Makes a script that runs `program` with planted bugs. Nodes are traced into `folder`, other commands are not.
///
/// # Panics
/// When the script cannot be written.
pub fn traced(program: &str, folder: &Path, bugs: &[Bug]) -> String {
    let path = folder.join("seawall-traced");
    let (strace, folder) = (STRACE.map(|word| format!("'{word}'")).join(" "), folder.display());
    let slow = if bugs.contains(&Bug::AnswerBeforeSync) { SLOW_DISK } else { "" };
    let bugs = bugs.iter().map(|bug| bug.name()).collect::<Vec<_>>().join(",");
    let plant = if bugs.is_empty() { String::new() } else { format!("export {}={bugs}\n", planted::VARIABLE) };
    let node = format!("exec {strace} {slow} -o '{folder}'/$$.trace '{program}' \"$@\"");
    script(&path, &format!("{plant}if [ \"$2\" = --config ]; then {node}; fi\nexec '{program}' \"$@\""))
}

/// The traces in a folder. Each must include the end of its process.
///
/// # Errors
/// A trace is not complete.
pub fn complete(folder: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = std::fs::read_dir(folder).map_err(|error| error.to_string())?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let traces: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|e| e == "trace")).collect();
    for trace in &traces {
        let text = std::fs::read(trace).map_err(|error| error.to_string())?;
        let tail = String::from_utf8_lossy(&text[text.len().saturating_sub(200)..]).into_owned();
        if !tail.trim_end().ends_with("+++") {
            return Err(format!("{} goes on: {tail}", trace.display()));
        }
    }
    Ok(traces)
}

/// What all traces show.
#[derive(Debug, Default)]
pub struct Traces {
    /// What was written and synced.
    pub disks: Disks,
    /// All messages that were sent from each port.
    pub sent: BTreeMap<u16, Vec<super::http2::Message>>,
}

/// Reads the traces, and the messages that were sent from `ports`.
///
/// # Errors
/// A trace cannot be read or understood.
pub fn read(traces: &[PathBuf], ports: &[u16]) -> Result<Traces, String> {
    let mut found = Traces::default();
    for path in traces {
        let in_file = |error: String| format!("{}: {error}", path.display());
        let file = File::open(path).map_err(|error| in_file(error.to_string()))?;
        let mut connections: BTreeMap<String, Sent> = BTreeMap::new();
        for call in trace::read(BufReader::new(file), ports).map_err(in_file)? {
            found.disks.add(&call);
            if let Effect::Send { port, connection, bytes } = call.effect {
                let messages = connections.entry(connection).or_default().feed(call.begin, &bytes).map_err(in_file)?;
                found.sent.entry(port).or_default().extend(messages);
            }
        }
    }
    Ok(found)
}

impl Traces {
    /// The acknowledgements of [`produce`] that a node sent: base offset and time by correlation id.
    pub fn acknowledged(&self, node: &Node) -> BTreeMap<u64, (u64, Moment)> {
        let messages = self.sent.get(&node.port).into_iter().flatten();
        let answers =
            messages.filter_map(|message| Some((ProduceResponse::decode(&*message.bytes).ok()?, message.sent)));
        let ours = answers.filter(|(answer, _)| answer.correlation >> 32 == MARK >> 32 && answer.error.is_none());
        ours.map(|(answer, sent)| (answer.correlation, (answer.base_offset, sent))).collect()
    }

    /// When one of the nodes first sent a message with these bytes.
    pub fn first_sent(&self, nodes: &[&Node], needle: &[u8]) -> Option<Moment> {
        let messages = nodes.iter().filter_map(|node| self.sent.get(&node.port)).flatten();
        messages.filter(|m| m.bytes.windows(needle.len()).any(|w| w == needle)).map(|m| m.sent).min()
    }
}

/// Writes `count` batches with acks=all on one stream. Returns their base offsets by correlation id; the ids begin at
/// `first`.
///
/// # Errors
/// A batch was refused.
pub async fn produce(
    address: &str,
    topic: Bytes,
    partition: u32,
    first: u64,
    count: u64,
) -> Result<BTreeMap<u64, u64>, String> {
    let (requests, inbox) = mpsc::channel::<ProduceRequest>(WINDOW);
    let outbound =
        futures_util::stream::unfold(inbox, async |mut inbox| inbox.recv().await.map(|request| (request, inbox)));
    let mut waiting = (first..first + count).map(|number| request(topic.clone(), partition, number));
    for request in waiting.by_ref().take(WINDOW) {
        requests.send(request).await.map_err(|error| error.to_string())?;
    }
    let mut client = wire::data(address);
    let all = async {
        let mut answers = client.produce(outbound).await.map_err(|status| status.to_string())?.into_inner();
        let mut offsets = BTreeMap::new();
        while (offsets.len() as u64) < count {
            let answer = answers.message().await.map_err(|status| status.to_string())?.ok_or("the stream ended")?;
            if let Some(error) = answer.error {
                return Err(format!("{error:?}"));
            }
            offsets.insert(answer.correlation, answer.base_offset);
            if let Some(request) = waiting.next() {
                requests.send(request).await.map_err(|error| error.to_string())?;
            }
        }
        Ok(offsets)
    };
    tokio::time::timeout(PATIENCE, all).await.map_err(|_| "no answer in time".to_owned())?
}

fn request(topic: Bytes, partition: u32, number: u64) -> ProduceRequest {
    let value = vec![b'v'; usize::try_from(number % SIZES * 90 + 40).expect("a remainder of few sizes fits")];
    let mut batch = BatchBuilder::new(Compression::None);
    batch.push(0, Some(&number.to_be_bytes()), Some(&value), &[]).expect("a small record");
    ProduceRequest {
        correlation: MARK | number,
        topic_id: topic,
        partition,
        leader_epoch: -1,
        acks: -1,
        timeout_ms: u32::try_from(PATIENCE.as_millis()).expect("a minute or so"),
        batch: batch.build().expect("a small batch").into(),
        ..Default::default()
    }
}

/// Where the batches of a partition are stored on a broker, by base offset.
///
/// # Panics
/// When the files cannot be read.
pub fn batches(data_dir: &Path, topic: uuid::Uuid, partition: u32) -> BTreeMap<u64, FileRange> {
    let mut ranges = BTreeMap::new();
    walk(&data_dir.join("partitions").join(format!("{topic}-{partition}")), |batch| {
        ranges.insert(batch.header.base_offset, range_of(batch));
    });
    ranges
}

/// Where the first Raft entry with these bytes is stored on a controller.
///
/// # Panics
/// When the files cannot be read.
pub fn entry(data_dir: &Path, needle: &[u8]) -> Option<FileRange> {
    let mut found = None;
    walk(&data_dir.join("raft").join("log"), |batch| {
        if found.is_none() && batch.bytes.windows(needle.len()).any(|window| window == needle) {
            found = Some(range_of(batch));
        }
    });
    found
}

fn range_of(batch: &StoredBatch<'_>) -> FileRange {
    FileRange { path: batch.file.to_owned(), from: batch.position, to: batch.position + batch.bytes.len() as u64 }
}

fn walk(dir: &Path, mut visit: impl FnMut(&StoredBatch<'_>)) {
    let storage: Arc<dyn Storage> = Arc::new(FileStorage::new(dir));
    let report = inspect(&storage, dir, &mut visit).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    assert!(report.damage.is_none(), "{}: {report:?}", dir.display());
}
