//! The operator's copy of the backup. A pass may fail, or report damage, only for a fault that it has met or a window that it has left.

use super::cluster::Backed;
use super::tasks::Port;
use super::variations::Variation;
use crate::laws::{Law, holds};
use archive::testing::{MemoryStore, block_on};
use archive::{Archive, ArchiveError, Copied};
use std::sync::Arc;

const LAW: Law = Law::CutsRestoreTheirEnds;

/// What may have kept a pass from succeeding.
#[derive(Debug, Default)]
struct Causes {
    /// A call to the store got no answer.
    has_failed: bool,
    /// The store has given damaged data or a stale listing.
    was_misled: bool,
    /// The source has expired a cut that the copy may lack.
    is_left_behind: bool,
}

impl Causes {
    fn explain(&self, error: &ArchiveError) -> bool {
        match error {
            ArchiveError::Unreachable(_) if self.has_failed => true,
            ArchiveError::Conflict(_) if self.is_left_behind => true,
            _ => self.was_misled,
        }
    }
}

/// Follows the backup until the faults end. It begins anew if the source has expired beyond the copy, or has given it damage.
pub(super) async fn copy(port: Port, archive: Archive) {
    loop {
        let store = MemoryStore::new();
        let mut copier = archive.copier(store.clone());
        let mut next_cut = port.with(|run| run.laws.cuts.first_of_window()).await;
        loop {
            port.rest(1_000, 5_000).await;
            let began = port.with(|run| (run.world.faults, run.bucket.damaged_reads, run.world.now));
            let (true, reads, began_at) = began.await else {
                return port.with(move |run| run.operator.copy = Some(store)).await;
            };
            let (outcome, store) = (copier.catch_up(&|_| {}).await, store.clone());
            next_cut = outcome.as_ref().ok().and_then(|copied| copied.newest).map_or(next_cut, |newest| newest + 1);
            let goes_on = port.with(move |run| {
                run.note(format_args!("copying has led to {outcome:?}"));
                let causes = Causes {
                    has_failed: run.bucket.failed_at.get(&None) >= Some(&began_at),
                    was_misled: run.bucket.misled_at.get(&None) >= Some(&began_at),
                    is_left_behind: next_cut < run.laws.cuts.first_of_window(),
                };
                match outcome {
                    Err(error) => {
                        run.check(holds(LAW, causes.explain(&error), || format!("a copy fails: {error}; {causes:?}")));
                        !matches!(error, ArchiveError::Conflict(_)) && run.bucket.damaged_reads == reads
                    }
                    Ok(copied) => {
                        let may_find_damage = causes.was_misled || !run.refused_pins().is_empty();
                        let verdict = run.judge_pass(store, &copied, may_find_damage);
                        run.check(verdict);
                        copied.damage.is_empty()
                    }
                }
            });
            if !goes_on.await {
                break;
            }
        }
    }
}

impl Backed {
    fn judge_pass(&mut self, store: Arc<MemoryStore>, copied: &Copied, may_find_damage: bool) -> Result<(), String> {
        holds(LAW, may_find_damage || copied.damage.is_empty(), || {
            format!("a copy of intact objects reports {copied:?}")
        })?;
        let verdict = self.laws.judge_copy(&self.world, store, self.plan.keys(), copied);
        verdict.map_err(|text| format!("{text}, in the copy of the backup"))
    }

    /// Another process continues the copy, or begins a new one if the window has left that behind.
    pub(super) fn finish_copy(&mut self) -> Result<(), String> {
        let Some(source) = self.laws.cuts.archive.clone().filter(|_| self.plan.has(Variation::Copy)) else {
            return Ok(());
        };
        let is_in_window = |store: &Arc<MemoryStore>| {
            let cuts = store.names().into_iter().filter(|name| name.contains("/cuts/"));
            let newest = cuts.filter_map(|name| name.rsplit_once('/')?.1.parse::<u64>().ok()).max();
            block_on(source.floor()).is_ok_and(|floor| newest.unwrap_or(0) + 1 >= floor)
        };
        let store = self.operator.copy.take().filter(is_in_window).unwrap_or_default();
        let copied = block_on(source.copier(store.clone()).catch_up(&|_| {}));
        let copied = copied.map_err(|error| LAW.broken(format!("a copy fails after the faults: {error}")))?;
        let newest = self.laws.cuts.newest().map(|state| state.head().number);
        holds(LAW, copied.newest >= newest, || format!("the backup has cut {newest:?}, and its copy {copied:?}"))?;
        self.judge_pass(store, &copied, false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_explains_only_its_own_kind_of_error() {
        let errors = [ArchiveError::Unreachable(String::new()), ArchiveError::Conflict(String::new())];
        let explained = |causes: Causes| errors.each_ref().map(|error| causes.explain(error));
        assert_eq!(explained(Causes { has_failed: true, ..Causes::default() }), [true, false]);
        assert_eq!(explained(Causes { is_left_behind: true, ..Causes::default() }), [false, true]);
    }
}
