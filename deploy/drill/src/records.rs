//! Compares what was acknowledged with what could be read afterwards: the RPO, and what the group and the pipeline have made of it.
//!
//! Records are compared one by one, by their sequences. Equal counts prove nothing, since a duplicate would hide a loss.

use crate::promise::{Kept, Loss};
use crate::recording::{Ack, PartitionLog};
use crate::units::Seconds;
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// What has become of the records of one partition.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Tally {
    pub acknowledged: u64,
    /// Acknowledged, and not readable afterwards.
    pub lost: u64,
    /// When the first and the last of those were acknowledged.
    #[serde(rename = "lost_between_seconds")]
    pub lost_between: Option<(Seconds, Seconds)>,
    /// Why the partition could not be read. All its records then count as lost.
    pub unreadable: Option<String>,
    /// Further copies of a record in the log.
    pub duplicates: u64,
    /// Records that stand behind one that was sent later.
    pub out_of_order: u64,
    /// Readable at another offset than the acknowledged one.
    pub moved: u64,
    /// Readable, and never received by the group.
    pub group_missed: u64,
    /// Further deliveries of a record to the group, which Kafka's semantics permit.
    pub group_repeated: u64,
    /// Those of them that the group had committed before the failure, which means that its offsets were lost.
    pub group_rewound: u64,
    /// Readable, and not in the pipeline's output.
    pub pipeline_missed: u64,
    /// Outputs beyond one for each copy of a record in the log.
    pub pipeline_surplus: u64,
}

fn count(items: impl Iterator) -> u64 {
    items.count() as u64
}

fn readable(log: &PartitionLog) -> &[u64] {
    log.read_back.as_deref().unwrap_or_default()
}

fn lost(log: &PartitionLog) -> Vec<&Ack> {
    let found: BTreeSet<_> = readable(log).iter().collect();
    log.acks.iter().filter(|ack| !found.contains(&ack.sequence)).collect()
}

fn span<'a>(acks: impl Iterator<Item = &'a Ack> + Clone) -> Option<(Seconds, Seconds)> {
    let times = acks.map(|ack| Seconds(ack.acked));
    times.clone().min().zip(times.max())
}

/// How many items of `these` are left when each item of `those` has cancelled one that equals it.
fn excess(these: &[u64], those: &[u64]) -> u64 {
    let (mut these, mut those) = (these.to_vec(), those.to_vec());
    these.sort_unstable();
    those.sort_unstable();
    let mut those = those.into_iter().peekable();
    count(these.into_iter().filter(|this| {
        while those.next_if(|that| that < this).is_some() {}
        those.next_if_eq(this).is_none()
    }))
}

impl Tally {
    pub(crate) fn new(log: &PartitionLog) -> Self {
        let (lost, readable) = (lost(log), readable(log));
        let mut distinct = BTreeSet::new();
        let firsts: Vec<u64> = readable.iter().copied().filter(|sequence| distinct.insert(*sequence)).collect();
        let consumed: BTreeSet<u64> = log.consumed.iter().map(|(sequence, _)| *sequence).collect();
        let has_moved = |ack: &&Ack| log.offsets.get(&ack.sequence).is_some_and(|offset| *offset != ack.offset);
        let was_committed = |(sequence, at): &&(u64, Duration)| {
            log.committed.is_some_and(|(newest, seen)| *sequence <= newest && *at > seen)
        };
        Self {
            acknowledged: log.acks.len() as u64,
            lost: lost.len() as u64,
            lost_between: span(lost.iter().copied()),
            unreadable: log.read_back.as_ref().err().cloned(),
            duplicates: (readable.len() - firsts.len()) as u64,
            out_of_order: count(firsts.windows(2).filter(|pair| pair[0] > pair[1])),
            moved: count(log.acks.iter().filter(has_moved)),
            group_missed: count(distinct.difference(&consumed)),
            group_repeated: (log.consumed.len() - consumed.len()) as u64,
            group_rewound: count(log.consumed.iter().filter(was_committed)),
            pipeline_missed: excess(readable, &log.piped),
            pipeline_surplus: if log.read_back.is_ok() { excess(&log.piped, readable) } else { 0 },
        }
    }
}

/// The acknowledged records that cannot be read afterwards, beside what the cluster has promised.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Rpo {
    pub records: u64,
    /// From the acknowledgement of the first of them to that of the last.
    pub seconds: Seconds,
    /// None if the cluster has only said that records may be lost.
    pub predicted_records: Option<u64>,
    pub predicted_seconds: Option<Seconds>,
    /// Whether the records that are lost are those that the cluster has named, or has warned of.
    pub as_predicted: bool,
}

impl Rpo {
    pub(crate) fn new(logs: &[PartitionLog], promise: &Loss) -> Self {
        let lost: Vec<Vec<&Ack>> = logs.iter().map(lost).collect();
        let records = count(lost.iter().flatten());
        let seconds = span(lost.iter().flatten().copied()).map_or(Duration::ZERO, |(first, last)| last.0 - first.0);
        let (predicted_records, predicted_seconds, as_predicted) = match promise {
            Loss::Nothing => (Some(0), Some(Seconds::default()), records == 0),
            Loss::Possible { .. } => (None, None, true),
            Loss::Tail { kept, until, reported, since_report } => {
                let (predicted, is_exact) = tail(logs, &lost, kept, *until);
                (Some(predicted), Some(Seconds(*reported + *since_report)), is_exact)
            }
        };
        Self { records, seconds: Seconds(seconds), predicted_records, predicted_seconds, as_predicted }
    }
}

/// How many records the plan of a recovery gives up, and whether exactly those are lost.
fn tail(logs: &[PartitionLog], lost: &[Vec<&Ack>], kept: &Kept, until: Duration) -> (u64, bool) {
    let (mut given_up, mut at_risk, mut is_exact) = (0, 0, true);
    for (log, lost) in logs.iter().zip(lost) {
        let end = match kept {
            // A partition that the plan does not name was not promised to lose anything.
            Kept::Before(ends) => ends.get(&log.name()).copied(),
            // The plan has only a total, but each partition must still lose nothing other than its end.
            Kept::Records(_) => lost.iter().map(|ack| ack.offset).min(),
        };
        let risked = log.acks.iter().filter(|ack| ack.acked < until);
        let beyond: Vec<&Ack> = risked.clone().filter(|ack| end.is_some_and(|end| ack.offset >= end)).collect();
        at_risk += count(risked);
        given_up += beyond.len() as u64;
        is_exact &= beyond == *lost;
    }
    match kept {
        Kept::Before(_) => (given_up, is_exact),
        Kept::Records(kept) => (at_risk.saturating_sub(*kept), is_exact && at_risk == kept + given_up),
    }
}
