//! Damage that a read has found. The broker gets time to mend it, and only then does the replica hear of it and give way.
//! It does so by *retiring*: it takes no role any more, and its shard has it replaced.

use log::{Damage, LogError, Patch, WrittenPatch};

use super::Partition;
use super::io::PartitionIo;
use crate::fatal::Fatal;
use crate::limits::{DAMAGE_FORGOTTEN_MS, REPAIR_PATIENCE_MS};
use broker_replica::RoleName;
use broker_replica::lease::Now;

impl Partition {
    /// Asks for a repair. False if there is no more hope for one.
    pub(super) fn awaits_repair(&mut self, damage: &Damage, now: Now, out: &mut dyn PartitionIo) -> bool {
        let recent = self.damage_found.filter(|(_, last)| now.at < last + DAMAGE_FORGOTTEN_MS);
        let first = recent.map_or(now.at, |(first, _)| first);
        self.damage_found = Some((first, now.at));
        out.repair(self.at, damage) && now.at < first + REPAIR_PATIENCE_MS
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

    /// A truncation or a rewind has failed for good. A leader cannot retire here, because the request behind it would get no answer.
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
        self.damage_found.take_if(|_| written.is_some());
        Ok(written)
    }
}
