//! Notices that new cuts keep erased records too long, whatever the cause: a rewrite or a pruning stays due, or a tail stays in shared
//! packs.
//!
//! It never repairs anything and never calls the store. No cut says since when a rewrite has been due, so that wait begins again
//! whenever the history is loaded.

use protocol::ids::{Millis, TopicPartition};
use protocol::rpc::pb::admin::v1::BackupProblem;
use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::erasure::{HOUR_MS, late, shared_ms};
use super::{Archivist, named};
use crate::limits::{ERASURE_SEAL_PERIODS, SEAL_TROUBLE_MS};

#[derive(Debug, Default)]
pub(super) struct Overdue {
    /// The `elapsed_ms` since which a rewrite or a pruning has been due.
    due_since: BTreeMap<TopicPartition, u64>,
}

impl Overdue {
    /// Takes all live partitions for which a rewrite or a pruning is due. A deleted topic keeps its own records until it is purged.
    pub(super) fn note_due(&mut self, due: impl Iterator<Item = TopicPartition>, elapsed_ms: u64) {
        let before = mem::take(&mut self.due_since);
        self.due_since = due.map(|at| (at, before.get(&at).copied().unwrap_or(elapsed_ms))).collect();
    }

    /// The next one may be due at once.
    pub(super) fn note_done(&mut self, at: TopicPartition) {
        self.due_since.remove(&at);
    }
}

impl Archivist {
    /// As of the newest cut, once its seals are ordered. It leaves out the partitions that another finding has `explained`.
    pub(super) fn overdue_copies(&self, explained: &BTreeSet<TopicPartition>) -> Option<BackupProblem> {
        let (work, elapsed_ms) = (&self.work, self.work.head.elapsed_ms);
        let rewrites = work.overdue.due_since.iter().map(|(at, since_ms)| (elapsed_ms.saturating_sub(*since_ms), *at));
        let tails = work.state.rows().iter().filter_map(|(at, row)| Some((shared_ms(row, elapsed_ms)?, *at)));
        let causes = [
            self.name_oldest(rewrites, 1, explained, "has been due to be uploaded again or pruned"),
            self.name_oldest(tails, ERASURE_SEAL_PERIODS, explained, "has had unsealed records in shared packs"),
        ];
        let causes: Vec<String> = causes.into_iter().flatten().collect();
        let cure =
            "see the other findings; otherwise check the connection to the store and `backup.upload.bytes.per.second`";
        (!causes.is_empty()).then(|| late(&causes.join("; "), cure))
    }

    /// The work may take so many `backup.seal.ms`, and two more cuts: one orders it, and another adopts it.
    fn name_oldest(
        &self,
        ages: impl Iterator<Item = (Millis, TopicPartition)>,
        periods: u64,
        explained: &BTreeSet<TopicPartition>,
        what: &str,
    ) -> Option<String> {
        let settings = self.image.backup_settings();
        let allowed_ms =
            (periods * settings.seal_ms).max(SEAL_TROUBLE_MS).saturating_add(settings.interval_ms.saturating_mul(2));
        let old: Vec<_> = ages
            .filter(|(age_ms, at)| {
                *age_ms >= allowed_ms && !explained.contains(at) && self.image.topics.get(at.topic).is_some()
            })
            .collect();
        let (age_ms, at) = old.iter().copied().max()?;
        let rest = match old.len() - 1 {
            0 => String::new(),
            others => format!(", and {others} more partition(s) are overdue too"),
        };
        Some(format!("{} {what} for {} h{rest}", named(&self.image, at), age_ms / HOUR_MS))
    }
}
