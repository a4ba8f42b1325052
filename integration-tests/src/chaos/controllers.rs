//! Compares the controllers: their images while they run, and their Raft logs on disk after they were killed.

use crate::kit::eventually_async;
use crate::wire;
use bytes::Bytes;
use deploy::log_tool::{find, inspect};
use protocol::rpc::pb::admin::v1::{DescribeQuorumRequest, DescribeQuorumResponse, MetadataHashRequest};
use std::collections::BTreeMap;
use std::path::Path;

/// The Raft log of one controller.
#[derive(Debug, Clone, Default)]
pub struct RaftLog {
    /// The first index. Older entries are in a snapshot.
    pub start: u64,
    /// The index after the last entry.
    pub end: u64,
    /// Entries by index: term and bytes.
    pub entries: BTreeMap<u64, (Option<u32>, Bytes)>,
}

/// What all controllers agree on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Agreement {
    /// A Raft index that every voter has reached and that is committed.
    pub committed: u64,
    /// A metadata batch that all have applied, with the same image.
    pub batch_no: u64,
}

/// Waits until every voter has all committed entries and all images are equal.
///
/// # Panics
/// When that takes too long, or two images of the same batch differ.
pub async fn wait_for_agreement(controllers: &[String]) -> Agreement {
    let committed = eventually_async("every voter holds what is committed", || async {
        let mut why = "no controller leads".to_owned();
        for address in controllers {
            match wire::call(wire::admin(address).describe_quorum(DescribeQuorumRequest {})).await {
                Ok(quorum) if quorum.answered_by_leader => return reached_by_all(&quorum),
                Ok(_) => {}
                Err(error) => why = error,
            }
        }
        Err(why)
    })
    .await;
    let batch_no = eventually_async("every controller has applied the same batch", || async {
        let mut hashes = vec![];
        for address in controllers {
            let hash = wire::call(wire::admin(address).metadata_hash(MetadataHashRequest {})).await?;
            hashes.push((hash.batch_no, hash.chain_hash, hash.image_hash));
        }
        let same = hashes.windows(2).all(|two| two[0].0 == two[1].0);
        let equal = hashes.windows(2).all(|two| two[0] == two[1]);
        assert!(!same || equal, "at one batch the controllers' images differ: {hashes:x?}");
        hashes.first().filter(|_| equal).map(|(batch_no, ..)| *batch_no).ok_or_else(|| format!("{hashes:x?}"))
    })
    .await;
    Agreement { committed, batch_no }
}

fn reached_by_all(quorum: &DescribeQuorumResponse) -> Result<u64, String> {
    let behind = |voter: &&protocol::rpc::pb::admin::v1::VoterDescription| {
        u64::try_from(voter.matched_index).is_ok_and(|matched| matched < quorum.committed_index)
            || voter.matched_index < 0
    };
    match quorum.voters.iter().find(behind) {
        Some(voter) => Err(format!("{} of {}: {voter:?}", voter.matched_index, quorum.committed_index)),
        None => Ok(quorum.committed_index),
    }
}

/// Reads the Raft log in a controller's data directory.
///
/// # Panics
/// When there is no log, or several, or it is damaged.
pub fn read(data_dir: &Path) -> RaftLog {
    let logs = find::logs(data_dir).unwrap_or_else(|error| panic!("{}: {error}", data_dir.display()));
    let [dir] = &logs[..] else { panic!("{}: one log, not {logs:?}", data_dir.display()) };
    let (log, _) = inspect::open(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut entries = BTreeMap::new();
    inspect::walk(&log, 0, |header, batch| {
        entries.insert(header.base_offset, (header.leader_epoch, batch.clone()));
        true
    })
    .unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    RaftLog { start: log.start_offset(), end: log.end_offset(), entries }
}

/// Compares the entries of two logs up to the index `committed`. Returns how many entries both have.
///
/// # Errors
/// An entry differs, or a log ends too early.
pub fn compare(one: &RaftLog, other: &RaftLog, committed: u64) -> Result<usize, String> {
    for log in [one, other] {
        if log.end <= committed {
            return Err(format!("a log ends at {}, and {committed} was committed on every voter", log.end));
        }
    }
    let start = one.start.max(other.start);
    let within = |log: &RaftLog| -> BTreeMap<u64, (Option<u32>, Bytes)> {
        log.entries.range(start..=committed).map(|(index, entry)| (*index, entry.clone())).collect()
    };
    let (ours, theirs) = (within(one), within(other));
    if let Some(index) = ours.keys().chain(theirs.keys()).find(|index| ours.get(index) != theirs.get(index)) {
        let term = |log: &BTreeMap<u64, (Option<u32>, Bytes)>| log.get(index).map(|(term, bytes)| (*term, bytes.len()));
        return Err(format!("entry {index} is (term, bytes) {:?} here and {:?} there", term(&ours), term(&theirs)));
    }
    Ok(ours.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(start: u64, entries: &[(u32, &'static [u8])]) -> RaftLog {
        let entry =
            |(index, (term, bytes)): (u64, &(u32, &'static [u8]))| (index, (Some(*term), Bytes::from_static(bytes)));
        let entries: BTreeMap<_, _> = (start..).zip(entries).map(entry).collect();
        RaftLog { start, end: start + entries.len() as u64, entries }
    }

    #[test]
    fn entries_that_differ_below_the_commit_index_are_found() {
        let one = log(1, &[(1, b"a"), (1, b"b"), (2, b"c")]);
        assert_eq!(compare(&one, &one, 3), Ok(3));
        assert!(compare(&one, &log(1, &[(1, b"a"), (1, b"x"), (2, b"c")]), 3).is_err());
        assert!(compare(&one, &log(1, &[(1, b"a"), (2, b"b"), (2, b"c")]), 3).is_err(), "another term");
        assert!(compare(&one, &log(1, &[(1, b"a"), (1, b"b")]), 3).is_err(), "it ends below");
        // Entries that are not committed may differ, and those in a snapshot cannot be compared.
        assert_eq!(compare(&one, &log(1, &[(1, b"a"), (1, b"b"), (3, b"d")]), 2), Ok(2));
        assert_eq!(compare(&one, &log(2, &[(1, b"b"), (2, b"c")]), 3), Ok(2));
    }
}
