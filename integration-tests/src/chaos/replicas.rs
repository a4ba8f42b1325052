//! Compares the logs of replicas on disk, batch by batch, after all processes were killed.

use super::read_back::ReadBack;
use super::stamp::Partition;
use bytes::Bytes;
use deploy::log_tool::inspect;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The log of a replica.
#[derive(Debug, Clone, Default)]
pub struct Replica {
    /// First offset.
    pub start: u64,
    /// Offset after the last record.
    pub end: u64,
    /// Number of segments.
    pub segments: usize,
    /// Batches by base offset.
    pub batches: BTreeMap<u64, Bytes>,
}

/// Reads the log of a partition in a broker's data directory. None if it never had data.
///
/// # Panics
/// When the log is damaged.
pub fn read(data_dir: &Path, topic: uuid::Uuid, partition: u32) -> Option<Replica> {
    let dir: PathBuf = data_dir.join("partitions").join(format!("{topic}-{partition}"));
    if !dir.exists() {
        return None;
    }
    let (log, _) = inspect::open(&dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut batches = BTreeMap::new();
    inspect::walk(&log, 0, |header, batch| {
        batches.insert(header.base_offset, batch.clone());
        true
    })
    .unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    Some(Replica { start: log.start_offset(), end: log.end_offset(), segments: log.segments().len(), batches })
}

/// Whether the oldest records may have been deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Heads {
    /// No: all replicas have the same first offset.
    Kept,
    /// Yes: a replica may have older segments than another.
    Removed,
}

/// How much [`compare`] has found in all replicas together.
#[derive(Debug, Default)]
pub struct Compared {
    /// Number of batches.
    pub batches: usize,
    /// Number of segments.
    pub segments: usize,
}

/// Compares every two replicas of each partition, up to where it was read while all were in the ISR. `dirs` are the data directories of
/// brokers 1, 2 and so on. Only the `trimmed` topics may have lost their oldest records.
///
/// # Errors
/// A replica is missing, ends too early, or differs from another.
pub fn compare(
    dirs: &[PathBuf],
    partitions: &BTreeMap<Partition, ReadBack>,
    trimmed: &[&str],
) -> Result<Compared, String> {
    let mut compared = Compared::default();
    for ((topic, partition), ReadBack { topic_id, upto, .. }) in partitions {
        let heads = if trimmed.contains(&topic.as_str()) { Heads::Removed } else { Heads::Kept };
        let mut earlier = Vec::new();
        for (broker, dir) in (1..).zip(dirs) {
            let place = format!("{topic}/{partition}: broker {broker}");
            let log = read(dir, *topic_id, *partition).ok_or_else(|| format!("{place} has no log"))?;
            if log.end < *upto {
                return Err(format!("{place} has it up to {}, and it was read up to {upto}", log.end));
            }
            for (other, theirs) in (1..).zip(&earlier) {
                if let Some(why) = difference(&log, theirs, *upto, heads) {
                    return Err(format!("{place} differs from broker {other}: {why}"));
                }
            }
            compared.batches += log.batches.len();
            compared.segments += log.segments;
            earlier.push(log);
        }
    }
    Ok(compared)
}

/// How two replicas differ below `upto`, if they do.
pub fn difference(one: &Replica, other: &Replica, upto: u64, heads: Heads) -> Option<String> {
    if heads == Heads::Kept && one.start != other.start {
        return Some(format!("the one begins at {}, the other at {}", one.start, other.start));
    }
    let start = one.start.max(other.start);
    let common = |replica: &Replica| -> BTreeMap<u64, Bytes> {
        replica
            .batches
            .range(start..)
            .take_while(|(base, _)| **base < upto)
            .map(|(b, bytes)| (*b, bytes.clone()))
            .collect()
    };
    let (ours, theirs) = (common(one), common(other));
    let bases: std::collections::BTreeSet<u64> = ours.keys().chain(theirs.keys()).copied().collect();
    for base in bases {
        match (ours.get(&base), theirs.get(&base)) {
            (Some(a), Some(b)) if a == b => {}
            (Some(_), Some(_)) => return Some(format!("the batches at offset {base} differ")),
            (Some(_), None) => return Some(format!("the batch at offset {base} is missing in the other")),
            (None, _) => return Some(format!("the batch at offset {base} is missing in the one")),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(start: u64, batches: &[(u64, &'static [u8])]) -> Replica {
        let batches = batches.iter().map(|(base, bytes)| (*base, Bytes::from_static(bytes))).collect();
        Replica { start, end: 10, segments: 1, batches }
    }

    #[test]
    fn differences_below_the_bound_are_found() {
        let one = replica(0, &[(0, b"a"), (2, b"b"), (4, b"c")]);
        assert_eq!(difference(&one, &one, 10, Heads::Kept), None);
        assert!(difference(&one, &replica(0, &[(0, b"a"), (2, b"x"), (4, b"c")]), 10, Heads::Kept).is_some());
        assert!(difference(&one, &replica(0, &[(0, b"a"), (4, b"c")]), 10, Heads::Kept).is_some());
        assert_eq!(difference(&one, &replica(2, &[(2, b"b")]), 4, Heads::Removed), None);
        // Records are missing although none were deleted.
        assert!(difference(&one, &replica(2, &[(2, b"b"), (4, b"c")]), 10, Heads::Kept).is_some());
    }
}
