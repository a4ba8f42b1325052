//! A whole run: writes records and metadata to a traced cluster and judges its answers. Also a detector of planted bugs.

use super::probe::{self, Traces};
use super::proof::{Claim, Proof};
use crate::kit::{Options, TestCluster, eventually, hold_fault, runtime};
use crate::mutants::{self, Detector};
use bytes::Bytes;
use deploy::dev::layout::{Node, NodeName, Role};
use planted::Bug;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;
use uuid::Uuid;

/// The detector makes only one run for each bug, because a run takes several seconds.
pub(crate) const DETECTOR: Detector =
    Detector { name: "system calls", bugs: BUGS, attempt, parallel: false, runs_max: 1 };

const BUGS: &[Bug] = &[Bug::PartitionSync, Bug::RaftAppendSync, Bug::MissingDirectoryFsync, Bug::AnswerBeforeSync];

/// Number of records and topics in a run with a planted bug.
const BUG_RUN: (u64, u64) = (300, 5);

/// Number of partitions of the topic.
pub const PARTITIONS: u32 = 3;

/// With this many, so many flushes wait at once that brokers use their journals.
pub const JOURNALED_PARTITIONS: u32 = 32;

/// After this time an idle log writes an end mark, which is judged as well.
const IDLE: Duration = Duration::from_millis(1_500);

/// The results of a run.
#[derive(Debug)]
pub struct Run {
    /// Acknowledgements of records.
    pub records: Proof,
    /// Confirmations of new topics.
    pub metadata: Proof,
    /// Number of segments with records on all brokers.
    pub segments: usize,
    /// Number of ranges of segments that were copied into journals.
    pub journaled: usize,
}

fn partitions(cluster: &TestCluster) -> Vec<Value> {
    let answer = cluster.json("topic describe proven");
    answer["topics"][0]["partitions"].as_array().cloned().unwrap_or_default()
}

/// Waits until all replicas are in sync. Returns the partitions.
fn wait_until_in_sync(cluster: &TestCluster) -> Vec<Value> {
    eventually("every replica is in the ISR", || {
        let now = partitions(cluster);
        let full = |p: &Value| p["isr"].as_array().is_some_and(|isr| isr.len() == 3) && p["leader"].is_u64();
        if !now.is_empty() && now.iter().all(full) { Ok(now) } else { Err(format!("{now:?}")) }
    })
}

/// Creates a topic and returns its id.
fn create(cluster: &TestCluster, name: &str, more: &[&str]) -> Uuid {
    let answer = cluster.json(&[&["topic", "create", name, "--replicas", "3"][..], more].concat());
    let id = answer["topic_id"].as_str().and_then(|text| Uuid::parse_str(text).ok());
    id.unwrap_or_else(|| panic!("no id in {answer}"))
}

/// For each partition its leader, and the base offsets that the client received, by correlation id.
type Acknowledged = Vec<(NodeName, BTreeMap<u64, u64>)>;

fn write(cluster: &TestCluster, topic: Uuid, acks: u64) -> Acknowledged {
    let leaders: Vec<NodeName> = wait_until_in_sync(cluster).iter().map(leader).collect();
    let each = acks.div_ceil(leaders.len() as u64);
    let addresses: Vec<String> = leaders.iter().map(|name| cluster.node(*name).address()).collect();
    let topic = Bytes::copy_from_slice(topic.as_bytes());
    let runtime = runtime();
    // Pause between two rounds, so that the logs become idle and then active again.
    let round = |round: u64| {
        let count = if round == 0 { each / 2 } else { each - each / 2 };
        let streams = addresses.iter().enumerate().map(|(p, address)| {
            let p = u32::try_from(p).expect("few partitions");
            probe::produce(address, topic.clone(), p, u64::from(p) * each + round * (each / 2), count)
        });
        runtime.block_on(futures_util::future::try_join_all(streams)).unwrap_or_else(|error| panic!("{error}"))
    };
    let mut acknowledged = round(0);
    hold_fault(IDLE);
    for (acknowledged, more) in acknowledged.iter_mut().zip(round(1)) {
        acknowledged.extend(more);
    }
    leaders.into_iter().zip(acknowledged).collect()
}

fn leader(partition: &Value) -> NodeName {
    NodeName::broker(
        partition["leader"]
            .as_u64()
            .and_then(|id| u32::try_from(id).ok())
            .expect("no broker died, so every partition is led"),
    )
}

/// With acks=all, a record must be durable on every member of the ISR, which here means all three brokers.
fn record_claims(cluster: &TestCluster, topic: Uuid, acknowledged: &Acknowledged, traces: &Traces) -> Vec<Claim> {
    let mut claims = Vec::new();
    for (partition, (leader, acknowledged)) in acknowledged.iter().enumerate() {
        let partition = u32::try_from(partition).expect("few partitions");
        let sent = traces.acknowledged(cluster.node(*leader));
        let brokers = cluster.of_role(Role::Broker);
        let held: Vec<_> = brokers.iter().map(|b| probe::batches(&cluster.data_dir(*b), topic, partition)).collect();
        for (correlation, offset) in acknowledged {
            let (in_trace, sent) =
                sent.get(correlation).copied().expect("the trace has every answer that the client received");
            assert_eq!(in_trace, *offset, "the client received another offset than was sent");
            let ranges = held.iter().filter_map(|ranges| ranges.get(offset)).cloned().collect();
            claims.push(Claim { what: format!("{partition}@{offset}"), sent, ranges, needed: 3 });
        }
    }
    claims
}

/// A topic must be durable on a majority of the controllers before one of them mentions it to others.
fn metadata_claims(cluster: &TestCluster, topics: &[Uuid], traces: &Traces) -> Vec<Claim> {
    let names = cluster.of_role(Role::Controller);
    let nodes: Vec<&Node> = names.iter().map(|name| cluster.node(*name)).collect();
    let claim = |topic: &Uuid| {
        let sent = traces.first_sent(&nodes, topic.as_bytes()).expect("the creation of a topic was answered");
        let ranges = names.iter().filter_map(|name| probe::entry(&cluster.data_dir(*name), topic.as_bytes())).collect();
        Claim { what: format!("topic {topic}"), sent, ranges, needed: 2 }
    };
    topics.iter().map(claim).collect()
}

/// Runs a traced cluster with planted bugs and judges it.
///
/// # Errors
/// `strace` does not work here.
///
/// # Panics
/// When the run would prove nothing.
pub fn traced(program: &str, bugs: &[Bug], partition_count: u32, acks: u64, topics: u64) -> Result<Run, String> {
    if let Some(why) = probe::refusal() {
        return Err(why);
    }
    let folder = tempfile::Builder::new().prefix("seawall-traces-").tempdir().expect("a temporary folder");
    let program = probe::traced(program, folder.path(), bugs);
    let cluster = TestCluster::start(&program, &Options::default().alone());
    let count = partition_count.to_string();
    let config = ["--partitions", &count, "--config", "segment.bytes=65536", "--config", "flush.policy=sync"];
    let proven = create(&cluster, "proven", &config);
    let before = wait_until_in_sync(&cluster);
    let acknowledged = write(&cluster, proven, acks);
    let topics: Vec<Uuid> =
        (0..topics).map(|n| create(&cluster, &format!("topic-{n}"), &["--partitions", "1"])).collect();
    assert_eq!(
        partitions(&cluster),
        before,
        "the run is invalid: the ISR changed, so who an answer rests on is not known"
    );

    cluster.kill_all();
    let traces = eventually("the traces are complete", || probe::complete(folder.path()));
    assert_eq!(traces.len(), cluster.names().len(), "a trace of each node");
    let ports: Vec<u16> = cluster.nodes().iter().map(|node| node.port).collect();
    let traces = probe::read(&traces, &ports).unwrap_or_else(|error| panic!("{error}"));
    let claims = record_claims(&cluster, proven, &acknowledged, &traces);
    let files: BTreeSet<&PathBuf> = claims.iter().flat_map(|claim| &claim.ranges).map(|range| &range.path).collect();
    let records = traces.disks.prove(&claims);
    let metadata = traces.disks.prove(&metadata_claims(&cluster, &[&[proven], &topics[..]].concat(), &traces));
    let syncs = traces.disks.syncs();
    eprintln!("{} ranges were copied into journals", traces.disks.copies());
    for (what, proof) in [("acknowledgements", &records), ("metadata writes", &metadata)] {
        let (claims, ranges, mismatches) = (proof.claims, proof.ranges, proof.mismatches.len());
        eprintln!("{claims} {what}, {ranges} ranges covered by {syncs} syncs, {mismatches} mismatches");
        proof.mismatches.iter().take(3).for_each(|mismatch| eprintln!("  {mismatch}"));
    }
    Ok(Run { records, metadata, segments: files.len(), journaled: traces.disks.copies() })
}

/// The program in which bugs can be planted.
fn program() -> Result<String, String> {
    let own = std::env::current_exe().map_err(|error| error.to_string())?;
    let path = own.with_file_name("seawall-power-loss");
    if path.is_file() { Ok(path.to_string_lossy().into_owned()) } else { Err(format!("{} is missing", path.display())) }
}

fn attempt(bug: Bug, _run: u64) -> mutants::Seen {
    // A failure does not count if it also happens without the bug.
    static HEALTHY: OnceLock<Result<Option<String>, String>> = OnceLock::new();
    let run = |bugs: &[Bug]| program().and_then(|program| traced(&program, bugs, PARTITIONS, BUG_RUN.0, BUG_RUN.1));
    match run(&[bug]).map(|run| verdict(&run)) {
        Err(why) => mutants::Seen::NotPermitted(why),
        Ok(None) => mutants::Seen::Nothing,
        Ok(Some(by)) => match HEALTHY.get_or_init(|| run(&[]).map(|run| verdict(&run))) {
            Ok(None) => mutants::Seen::By(by),
            Ok(Some(_)) => mutants::Seen::Nothing,
            Err(why) => mutants::Seen::NotPermitted(why.clone()),
        },
    }
}

/// The name of the violated rule.
fn verdict(run: &Run) -> Option<String> {
    let of = |proof: &Proof, name: &str| (!proof.mismatches.is_empty()).then(|| name.to_owned());
    of(&run.records, "ack-follows-its-syncs").or_else(|| of(&run.metadata, "metadata-follows-its-syncs"))
}
