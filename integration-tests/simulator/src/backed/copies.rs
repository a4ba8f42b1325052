//! The operator's copy of the backup. During the faults a pass may fail, or report damage that it has met. Afterwards it has to succeed.

use super::cluster::Backed;
use super::tasks::Port;
use super::variations::Variation;
use crate::laws::{Law, holds};
use archive::testing::{MemoryStore, block_on};
use archive::{Archive, ArchiveError, Copied};
use std::sync::Arc;

const LAW: Law = Law::CutsRestoreTheirEnds;

/// Follows the backup until the faults end. It begins anew if the source has expired beyond the copy, or has given it damage.
pub(super) async fn copy(port: Port, archive: Archive) {
    loop {
        let store = MemoryStore::new();
        let mut copier = archive.copier(store.clone());
        loop {
            port.rest(1_000, 5_000).await;
            let began = port.with(|run| (run.world.faults, run.bucket.damaged_reads, run.world.now));
            let (true, reads, began_at) = began.await else {
                return port.with(move |run| run.operator.copy = Some(store)).await;
            };
            let (outcome, store) = (copier.catch_up(&|_| {}).await, store.clone());
            let goes_on = port.with(move |run| {
                run.note(format_args!("copying has led to {outcome:?}"));
                match outcome {
                    Err(error) => !matches!(error, ArchiveError::Conflict(_)) && run.bucket.damaged_reads == reads,
                    Ok(copied) => {
                        let was_misled = run.bucket.misled_at.get(&None) >= Some(&began_at);
                        let verdict = run.judge_pass(store, &copied, was_misled || !run.refused_pins().is_empty());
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
