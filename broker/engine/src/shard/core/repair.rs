//! A shard's part in finding and mending damage. It writes patches itself, so that none can meet a truncation.

use bytes::Bytes;
use log::LogError;

use super::{CoreIo, ShardCore};
use crate::limits::REPAIR_READ_BYTES;
use crate::mailbox::repair::RepairOrder;
use crate::partition::Partition;

impl<Io: CoreIo> ShardCore<Io> {
    /// None if the partition is not here, or nobody waits for the answer.
    pub fn on_repair_order(&mut self, order: RepairOrder) -> Option<()> {
        match order {
            RepairOrder::List(reply) => {
                let has_records = |it: &&Partition| it.log().start_offset() < it.log().end_offset();
                reply.send(self.partitions().filter(has_records).map(Partition::at).collect()).ok()
            }
            RepairOrder::Scrub(at, ..) | RepairOrder::ScrubAround(at, ..)
                if self.recovered.contains_key(&at) || self.lent.contains_key(&at) =>
            {
                None
            }
            RepairOrder::Scrub(at, from, reply) => {
                reply.send(self.partition(at).and_then(|partition| partition.log().scrub(from))).ok()
            }
            RepairOrder::ScrubAround(at, damage, reply) => {
                reply.send(self.partition(at).and_then(|partition| partition.log().scrub_around(&damage))).ok()
            }
            RepairOrder::Has(at, flaw, reply) => reply.send(self.partition(at)?.log().has(&flaw)).ok(),
            RepairOrder::Mend(at, patch, reply) => reply.send(self.partitions.get_mut(&at)?.mend(patch)).ok(),
            RepairOrder::History(at, epoch, reply) => reply.send(self.partition(at)?.history(epoch)?).ok(),
            RepairOrder::Read(at, offsets, reply) => {
                let log = self.partition(at)?.log();
                let mut read = log.read_stored(offsets.start, REPAIR_READ_BYTES, offsets.end);
                if let Err(LogError::Damaged(damage)) = read {
                    read = log.read_remains(offsets.start, offsets.end);
                    self.io.repair_if_new(at, &damage);
                }
                // The read may have opened the file of an idle log, which housekeeping then closes again.
                self.touched.insert(at);
                let failed = |error: LogError| {
                    tracing::warn!(partition = %at, %error, "a damaged replica on another broker cannot be helped");
                    Bytes::new()
                };
                reply.send(read.unwrap_or_else(failed)).ok()
            }
        }
    }
}
