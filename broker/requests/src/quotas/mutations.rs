//! The quota `controller_mutation_rate`: how many partitions a client may create and delete through this broker.

use access::limits::QUOTA_DEBT_MS_MAX;
use access::quotas::{Quota, QuotaKind};
use protocol::error::{ApiError, Effect};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::commands::AdminCommand;
use transport::clock;

use super::{QuotaUsage, exceeded, quota_of};
use crate::Caller;

/// How many partitions a command would create or delete.
fn mutations(image: &MetadataImage, command: &AdminCommand) -> usize {
    let present = |name: &str| image.topics.by_name(name).map(|topic| topic.partitions.len());
    match command {
        AdminCommand::CreateTopic(request) if !request.validate_only => {
            match request.assignments.len().max(request.partitions as usize) {
                0 => image.config_number::<u32>(ConfigResource::Cluster, "num.partitions").unwrap_or(1) as usize,
                count => count,
            }
        }
        AdminCommand::CreatePartitions(request) if !request.validate_only => {
            present(&request.topic).map_or(0, |present| (request.total as usize).saturating_sub(present))
        }
        AdminCommand::DeleteTopic(request) => present(&request.name).unwrap_or(0),
        _ => 0,
    }
}

/// What a command was charged for the partitions that it creates or deletes.
#[derive(Debug)]
pub struct Mutations(Option<(Quota, f64)>);

impl QuotaUsage {
    /// Charges for the partitions that a command creates or deletes. As in Kafka, a command of any size passes while the quota is not used
    /// up. After that it is refused, if its client `understands` such a refusal.
    pub fn begin_mutations(
        &self,
        image: &MetadataImage,
        caller: &Caller,
        command: &AdminCommand,
        understands: bool,
    ) -> Result<Mutations, ApiError> {
        let charge = quota_of(image, caller, QuotaKind::Mutations).map(|quota| (quota, mutations(image, command)));
        let Some((quota, count @ 1..)) = charge else { return Ok(Mutations(None)) };
        let (mut usage, now) = (self.0.lock(), clock::now());
        let debt_ms = usage.add(&quota, 0.0, now);
        if debt_ms > 0 && understands {
            return Err(exceeded(QuotaKind::Mutations, debt_ms));
        }
        // Charge no more than the quota can record as debt. Otherwise the refund for a huge command that fails would
        // also wipe out earlier charges.
        let count = (count as f64).min(quota.per_second() * QUOTA_DEBT_MS_MAX.saturating_sub(debt_ms) as f64 / 1_000.0);
        usage.add(&quota, count, now);
        Ok(Mutations(Some((quota, count))))
    }

    /// Takes the charge for a command back if its error says that it has changed nothing.
    pub fn mutations_failed(&self, mutations: Mutations, error: &ApiError) {
        if let Some((quota, count)) = mutations.0.filter(|_| error.code.effect() == Effect::None) {
            self.0.lock().add(&quota, -count, clock::now());
        }
    }
}
