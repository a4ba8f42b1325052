//! Finds where a log has to end so that it has no commit marker beyond a cut, and which transactions are open there.
//!
//! The search begins at the last producer snapshot before the cut, and reads headers in steps. It counts only within one leader epoch,
//! because a rewind or another leader may change the log.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use log::LogError;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, TopicPartition};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::links::v1::FoundEnd;
use std::collections::BTreeSet;

use super::io::PartitionIo;
use super::{Partition, markers};
use crate::limits::END_SEARCH_STEP_BATCHES;
use broker_replica::lease::Now;
use broker_replica::transactions::TransactionStep;

/// The search in one partition.
#[derive(Debug)]
pub struct EndSearch {
    pub at: TopicPartition,
    /// The cut. Commit markers below it do not count.
    from: u64,
    walk: Option<Walk>,
}

#[derive(Debug)]
struct Walk {
    leader_epoch: LeaderEpoch,
    /// The high watermark when the search began.
    upto: u64,
    next: u64,
    /// The producers whose transactions are open at `next`.
    open: BTreeSet<i64>,
}

impl EndSearch {
    pub fn new(at: TopicPartition, from: u64) -> Self {
        Self { at, from, walk: None }
    }
}

impl Partition {
    /// Takes the next step of a search, if this replica leads and has a lease. None: there is more to read.
    pub fn search_end(
        &mut self,
        search: &mut EndSearch,
        now: Now,
        out: &mut dyn PartitionIo,
    ) -> Result<Option<FoundEnd>, ErrorCode> {
        let committed = self.replica.committed_end(now)?;
        let (leader_epoch, upto) = (committed.leader_epoch, committed.high_watermark);
        let transactions = self.replica.producers().transactions();
        let Some(walk) = &mut search.walk else {
            // Most partitions have no marker after the cut, and need not be read.
            if !transactions.may_have_markers_from(search.from.min(upto)) {
                return Ok(Some(found(self, upto, upto, &transactions.open_below(upto))));
            }
            let before = unless_cold(self.open_before(search.from.min(upto)));
            let before = before.map_err(|error| self.read_failed(error, now, out))?;
            search.walk = before.map(|(next, open)| Walk { leader_epoch, upto, next, open });
            return Ok(None);
        };
        if walk.leader_epoch != leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        let end = unless_cold(self.walk_on(walk, search.from)).map_err(|error| self.read_failed(error, now, out))?;
        Ok(end.flatten().map(|end| found(self, end, walk.upto, &walk.open)))
    }

    /// Reads some more headers. Returns the end once it is known.
    fn walk_on(&self, walk: &mut Walk, from: u64) -> Result<Option<u64>, LogError> {
        let (upto, mut commit) = (walk.upto, None);
        walk.next = self.log.some_headers(walk.next, END_SEARCH_STEP_BATCHES, |header, control| {
            let base = header.base_offset;
            match markers::step_of(header, control).filter(|_| commit.is_none() && base < upto) {
                Some(TransactionStep::End(marker)) if marker.commit && base >= from => commit = Some(base),
                Some(TransactionStep::End(marker)) => _ = walk.open.remove(&marker.producer),
                Some(TransactionStep::Records { producer, .. }) => _ = walk.open.insert(producer),
                None => {}
            }
        })?;
        Ok(commit.or((walk.next >= upto).then_some(upto)))
    }
}

/// None: the step is repeated after a prefetch. Headers that it then sees again leave the same transactions open.
fn unless_cold<T>(step: Result<T, LogError>) -> Result<Option<T>, LogError> {
    if matches!(step, Err(LogError::Cold)) { Ok(None) } else { step.map(Some) }
}

fn found(of: &Partition, end: u64, high_watermark: u64, open: &BTreeSet<i64>) -> FoundEnd {
    let (topic_id, open_producers) = (topic_id_bytes(of.at.topic), open.iter().copied().collect());
    FoundEnd {
        topic_id,
        partition: of.at.partition,
        end,
        high_watermark,
        open_producers,
        compacted_to: of.log.basis().end,
    }
}
