//! Reports the tails that keep erased records of other partitions in the store beyond the deadline.
//!
//! A tail shares its packs until it is sealed, and only the leader of a live topic's partition can seal it. Nothing here gives a tail up:
//! the backup may have the last copy of those records.

use archive::{stored_offset, tail_base};
use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::pb::admin::v1::BackupProblem;
use protocol::rpc::pb::archive::v1 as pb;
use std::collections::BTreeSet;

use super::status::problem;
use super::{Archivist, named};
use crate::limits::{ERASURE_SEAL_PERIODS, SEAL_TROUBLE_MS};

/// The kind of the problem that a tail which nobody can seal is older than the deadline for erasure.
pub const ERASURE_LATE: &str = "backup-erasure-late";

/// How long the row has had a tail, if some of that is in packs that other partitions may share.
fn shared_ms(row: &pb::Row, elapsed_ms: u64) -> Option<Millis> {
    let copy = row.copy.as_ref()?;
    let own: u64 = row.reusable.iter().map(|place| place.end.saturating_sub(place.base)).sum();
    (stored_offset(copy).saturating_sub(tail_base(copy)) > own).then_some(elapsed_ms.saturating_sub(copy.tail_began_ms))
}

impl Archivist {
    /// As of the newest cut. It names the oldest such tail.
    pub(super) fn erasure_problem(&self) -> Option<BackupProblem> {
        let (image, work) = (&self.image, &self.work);
        let deadline_ms = (ERASURE_SEAL_PERIODS * image.backup_settings().seal_ms).max(SEAL_TROUBLE_MS);
        let is_stranded = |at: TopicPartition| {
            image.topics.get(at.topic).is_some_and(|topic| {
                !topic.is_live() || topic.partition(at.partition).is_some_and(|state| state.leader.is_none())
            })
        };
        let tails = work.state.rows().iter().filter_map(|(at, row)| Some((shared_ms(row, work.head.elapsed_ms)?, *at)));
        let late: Vec<_> = tails.filter(|(age_ms, at)| *age_ms >= deadline_ms && is_stranded(*at)).collect();
        let (age_ms, at) = late.iter().copied().max()?;
        let topic = image.topics.get(at.topic)?;
        let (who, cure) = match topic.is_live() {
            true => (format!("{}, which has no leader,", named(image, at)), "give the partition a leader"),
            false => (
                format!("the deleted topic {}", topic.name),
                "restore the topic until it is sealed, or let it be purged; a lower `delete.grace.ms` purges all deleted topics sooner",
            ),
        };
        let topics: BTreeSet<_> = late.iter().map(|(_, at)| at.topic).collect();
        let rest = match topics.len() - 1 {
            0 => String::new(),
            others => format!("; {others} more topic(s) cannot be sealed either"),
        };
        let hours = age_ms / 3_600_000;
        let message = format!(
            "erased records of other topics may stay in the store beyond their deadline: {who} has had unsealed records in \
             shared packs for {hours} h{rest}"
        );
        Some(problem(ERASURE_LATE, false, message, cure))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tail_counts_only_while_some_of_it_is_outside_packs_of_its_own() {
        let position = |offset| Some(pb::Position { offset, epoch: Some(0) });
        let age = |sealed: u64, own_end: u64| {
            let copy =
                pb::Copy { sealed: position(sealed), stored: position(30), tail_began_ms: 100, ..pb::Copy::default() };
            let reusable = vec![pb::Place { base: sealed, end: own_end, ..pb::Place::default() }];
            shared_ms(&pb::Row { copy: Some(copy), reusable, ..pb::Row::default() }, 500)
        };
        assert_eq!([age(10, 29), age(10, 30), age(30, 30)], [Some(400), None, None]);
    }
}
