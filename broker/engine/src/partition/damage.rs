//! Damage that a read has found. The broker gets time to mend it, and only then does the replica hear of it and give way.
//! It does so by *retiring*: it takes no role any more, and its shard has it replaced. It waits for the end of a search that is
//! under way: all replicas may have the same damage, and then only a backup can help, however slow it is.
//!
//! A rewind or a rebuild of the producers cannot go on without the damaged batch, so its replica has no role until that is mended.

use log::{Damage, Log, LogError, Patch, WrittenPatch};
use protocol::ids::Millis;

use super::Partition;
use super::io::PartitionIo;
use crate::fatal::Fatal;
use crate::limits::{DAMAGE_FORGOTTEN_MS, REPAIR_PATIENCE_MS, REPAIR_PATIENCE_MS_MAX};
use broker_replica::RoleName;
use broker_replica::lease::Now;

/// A rewind or a rebuild that has met damage.
#[derive(Debug)]
pub(super) struct RepairWait {
    damage: Damage,
    began: Millis,
    /// When the step last failed.
    tried: Millis,
    /// When the replica last had to [wait for another broker](broker_replica::Replica::awaits_peer).
    peer_awaited: Millis,
}

impl RepairWait {
    fn is_over(&self, now: Millis, is_seeking: bool) -> bool {
        now >= self.began + REPAIR_PATIENCE_MS_MAX || (!is_seeking && now >= self.peer_awaited + REPAIR_PATIENCE_MS)
    }
}

/// The damage behind an error, if it is in a segment, for which another copy may have the bytes.
pub(super) fn mendable<'a>(log: &Log, error: &'a LogError) -> Option<&'a Damage> {
    let LogError::Damaged(damage) = error else { return None };
    (!log.is_poisoned() && log.scrub_around(damage).is_some()).then_some(damage)
}

impl Partition {
    /// Whether the next step of a rewind or a rebuild has to wait. If so, this asks for the repair again, and for the
    /// partition to go on without this replica.
    pub(crate) fn waits_for_repair(&mut self, now: Now, out: &mut dyn PartitionIo) -> bool {
        if !self.is_cut_due() {
            self.repair_wait = None;
        }
        let Some(wait) = &mut self.repair_wait else { return false };
        if self.replica.awaits_peer() {
            wait.peer_awaited = now.at;
        }
        // Asking for the repair starts another search, so this comes first.
        let is_over = wait.is_over(now.at, out.seeks_patch(self.at));
        // Reads may have failed only for a while, and then no repair ends the wait.
        let waits = out.repair(self.at, &wait.damage) && !is_over && now.at < wait.tried + REPAIR_PATIENCE_MS;
        if waits && let Some(report) = self.replica.withdrawal() {
            out.report_log_end(self.at, report);
        }
        waits
    }

    /// Whether a step that has failed is to be repeated after a repair.
    pub(super) fn waits_after(&mut self, error: &LogError, now: Now, out: &mut dyn PartitionIo) -> bool {
        let Some(damage) = mendable(&self.log, error).cloned() else { return false };
        tracing::error!(partition = %self.at, %damage, "the replica cannot go on until the damage is mended");
        let earlier = self.repair_wait.take();
        let (began, peer_awaited) = earlier.map_or((now.at, now.at), |wait| (wait.began, wait.peer_awaited));
        self.repair_wait = Some(Box::new(RepairWait { damage, began, tried: now.at, peer_awaited }));
        self.waits_for_repair(now, out)
    }

    /// Asks for a repair. False if there is no more hope for one.
    pub(crate) fn awaits_repair(&mut self, damage: &Damage, now: Now, out: &mut dyn PartitionIo) -> bool {
        let recent = self.damage_found.filter(|(_, last)| now.at < last + DAMAGE_FORGOTTEN_MS);
        let first = recent.map_or(now.at, |(first, _)| first);
        self.damage_found = Some((first, now.at));
        // Asking for the repair starts another search, so this comes first.
        let patience = if out.seeks_patch(self.at) { REPAIR_PATIENCE_MS_MAX } else { REPAIR_PATIENCE_MS };
        out.repair(self.at, damage) && now.at < first + patience
    }

    /// Whether the controllers can release a retired replica. If not, it stops the broker instead.
    pub(crate) fn allow_retiring(&mut self, is_allowed: bool) {
        self.may_retire = is_allowed;
    }

    /// Whether it has given up its role because of damage, and waits to be replaced.
    pub fn is_retired(&self) -> bool {
        self.is_retired
    }

    /// Queues the effects that end the replica's role.
    pub(super) fn retire(&mut self, out: &mut dyn PartitionIo) {
        tracing::error!(partition = %self.at, "the damage cannot be mended: this replica gives way, to be copied anew");
        // The log may have been cut without the replica's knowledge.
        (self.is_retired, self.snapshot.is_void) = (true, true);
        self.compaction.cancel();
        self.replica.retire(&mut self.scratch);
        self.effects.extend(self.scratch.drain(..));
        out.moved(self.at, None);
    }

    /// A truncation, a rewind or a rebuild has failed for good. A leader cannot retire here, because the request behind it would get no answer.
    pub(super) fn cut_failed(&mut self, op: &str, error: &LogError, out: &mut dyn PartitionIo) -> Result<(), Fatal> {
        let leads = matches!(self.replica.role(), RoleName::Leader(_));
        if !matches!(error, LogError::Damaged(_)) || !self.may_retire || leads || self.log.is_poisoned() {
            return Err(self.failed(op, error));
        }
        tracing::error!(partition = %self.at, %error, op, "found damage");
        self.retire(out);
        Ok(())
    }

    pub(crate) fn mend(&mut self, patch: Patch) -> Result<Option<WrittenPatch>, LogError> {
        let written = if self.dead { None } else { self.log.mend(patch)? };
        if written.is_some() {
            (self.damage_found, self.repair_wait) = (None, None);
        }
        Ok(written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    #[test]
    fn a_broker_that_is_away_prolongs_the_wait_for_a_repair_but_not_for_ever() {
        let is_over = |peer_awaited, now| {
            let damage = Damage::new(Path::new("0.log"), 0, "flipped");
            RepairWait { damage, began: 0, tried: 0, peer_awaited }.is_over(now, false)
        };
        assert!(!is_over(0, REPAIR_PATIENCE_MS - 1) && is_over(0, REPAIR_PATIENCE_MS));
        assert!(!is_over(REPAIR_PATIENCE_MS_MAX - 1, REPAIR_PATIENCE_MS_MAX - 1));
        assert!(is_over(REPAIR_PATIENCE_MS_MAX, REPAIR_PATIENCE_MS_MAX));
    }
}
