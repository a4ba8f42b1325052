//! Damage that a read has found. The broker gets time to mend it, and only then does the replica hear of it and give way.

use log::{Damage, LogError, Patch, WrittenPatch};

use super::Partition;
use super::io::PartitionIo;
use crate::limits::{DAMAGE_FORGOTTEN_MS, REPAIR_PATIENCE_MS};
use broker_replica::lease::Now;

impl Partition {
    /// Asks for a repair. False if there is no more hope for one.
    pub(super) fn awaits_repair(&mut self, damage: &Damage, now: Now, out: &mut dyn PartitionIo) -> bool {
        let recent = self.damage_found.filter(|(_, last)| now.at < last + DAMAGE_FORGOTTEN_MS);
        let first = recent.map_or(now.at, |(first, _)| first);
        self.damage_found = Some((first, now.at));
        out.repair(self.at, damage) && now.at < first + REPAIR_PATIENCE_MS
    }

    pub(crate) fn mend(&mut self, patch: Patch) -> Result<Option<WrittenPatch>, LogError> {
        let written = if self.dead { None } else { self.log.mend(patch)? };
        self.damage_found.take_if(|_| written.is_some());
        Ok(written)
    }
}
