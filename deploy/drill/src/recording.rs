//! What a drill has recorded: plain observations, without any judgement.
//!
//! Every point in time is a `Duration` since the workload began, on one clock.

use crate::promise::{Loss, Pause};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The name in [`Subject::setup`] for what a copy of a running cluster lacks. It limits what the verdict says, so every report shows it.
pub const NOT_COPIED: &str = "not copied";

/// One run of one drill.
#[derive(Debug, Clone, Default)]
pub struct Recording {
    pub subject: Subject,
    /// The failure comes first. Later steps that may pause writes again follow in their order, such as the way back.
    pub disruptions: Vec<Disruption>,
    /// What the cluster has said about acknowledged records.
    pub loss: Loss,
    /// What shows that the failure has really happened. The run is invalid unless there is some, and all of it holds.
    pub evidence: Vec<Check>,
    /// What else has to hold for the drill to pass, such as that each step of the recovery has worked.
    pub checks: Vec<Check>,
    pub events: Vec<Event>,
    pub workload: Workload,
}

/// Which drill has run, and on what.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Subject {
    /// Such as `node`.
    pub scenario: String,
    /// Such as `freeze-broker`. Empty if the scenario has only one fault.
    pub fault: String,
    /// Such as `3dc`.
    pub layout: String,
    /// What happens, as a clause: `data centre local/dc1 loses power`.
    pub failure: String,
    /// When the workload began, in RFC 3339.
    pub began: String,
    /// Seawall's version.
    pub version: String,
    /// Names and values that describe the cluster and the workload.
    pub setup: Vec<(String, String)>,
}

/// Something that may pause writes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disruption {
    /// A noun that can follow "after": `the failure`, `the switchover`.
    pub name: String,
    /// Taken just before it is caused.
    pub at: Duration,
    pub pause: Pause,
}

/// A statement that the drill has tested.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// What should be true, as a clause: `broker 1 is fenced`.
    pub what: String,
    pub holds: bool,
    /// What was seen. May be empty.
    pub detail: String,
}

impl Check {
    pub fn new(what: impl Into<String>, holds: bool, detail: impl Into<String>) -> Self {
        Self { what: what.into(), holds, detail: detail.into() }
    }
}

/// An entry of the timeline.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    pub at: Duration,
    pub kind: EventKind,
    /// For a command, its command line.
    pub text: String,
    /// For how long a command has run.
    pub took: Option<Duration>,
    /// What a command has printed. May be empty.
    pub output: String,
}

impl Event {
    pub fn new(at: Duration, kind: EventKind, text: impl Into<String>) -> Self {
        Self { at, kind, text: text.into(), took: None, output: String::new() }
    }

    pub fn command(at: Duration, line: impl Into<String>, took: Duration, output: impl Into<String>) -> Self {
        Self { at, kind: EventKind::Command, text: line.into(), took: Some(took), output: output.into() }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// The drill breaks something.
    Fault,
    /// Partitions or the controllers have a new leader.
    Election,
    /// A command of the manual.
    Command,
    /// The drill starts nodes again, or repairs the network.
    Repair,
    /// Anything else that was observed.
    Note,
}

/// What the applications have done and seen.
#[derive(Debug, Clone, Default)]
pub struct Workload {
    pub partitions: Vec<PartitionLog>,
    /// When the producers stopped sending. A partition without an acknowledgement until then has paused until then.
    pub stopped: Duration,
    /// Whether the producers are idempotent, so that no record may be stored twice or out of order.
    pub is_idempotent: bool,
    /// When the pipeline committed each of its transactions.
    pub commits: Vec<Duration>,
}

/// The history of one partition that the producers write to.
///
/// A record is known by its *sequence*, a number in its value. Sequences rise within a partition, and none is sent twice.
#[derive(Debug, Clone)]
pub struct PartitionLog {
    pub topic: String,
    pub partition: u32,
    pub acks: Vec<Ack>,
    /// The sequences that a new reader finds afterwards, in the order of the log, or why it cannot read the partition.
    pub read_back: Result<Vec<u64>, String>,
    /// The offset at which that reader has found each sequence.
    pub offsets: BTreeMap<u64, u64>,
    /// The newest sequence that the group is known to have committed before the failure, and when that was seen.
    pub committed: Option<(u64, Duration)>,
    /// Each record of this partition that the group has received, and when.
    pub consumed: Vec<(u64, Duration)>,
    /// The sequences from this partition that are in the pipeline's committed output afterwards, each as often as it is there.
    pub piped: Vec<u64>,
}

impl PartitionLog {
    /// As `orders/0`.
    pub fn name(&self) -> String {
        format!("{}/{}", self.topic, self.partition)
    }
}

/// An acknowledged record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    pub sequence: u64,
    pub offset: u64,
    pub sent: Duration,
    pub acked: Duration,
}
