//! Keeps a transaction's delayed offsets from setting the group back.
//!
//! A request that has failed here may still arrive. The coordinator takes it until the transaction's marker has come, which can be after
//! the commit was answered, and would then prefer it to all that was sent meanwhile. So later offsets wait for that marker.

use super::{AssignedPartition, Group, OffsetToCommit, by_topic};
use crate::nodes::Node;
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::rpc::pb::groups::v1::FetchCommittedRequest;
use protocol::rpc::pb::txn::v1::Producer;
use std::collections::BTreeMap;

/// The partitions whose offsets may still be on their way, each with the producer epoch of that transaction.
#[derive(Debug, Default)]
pub(super) struct LateOffsets(Mutex<BTreeMap<AssignedPartition, Producer>>);

fn partition(done: &OffsetToCommit) -> AssignedPartition {
    AssignedPartition { topic_id: done.topic_id, key: done.key.clone() }
}

impl LateOffsets {
    pub(super) fn add(&self, sent: &[OffsetToCommit], producer: Producer) {
        self.0.lock().extend(sent.iter().map(|done| (partition(done), producer)));
    }
}

impl Group {
    /// Fails with a retriable error while a transaction other than `own` could still replace these offsets.
    pub(super) async fn rule_out_late_offsets(
        &self,
        done: &[OffsetToCommit],
        own: Option<Producer>,
    ) -> Result<(), ApiError> {
        let at_risk: Vec<_> = {
            let late = self.late_offsets.0.lock();
            done.iter().map(partition).filter(|part| late.get(part).is_some_and(|by| Some(*by) != own)).collect()
        };
        if at_risk.is_empty() {
            return Ok(());
        }
        // This is refused while one of the partitions has a pending offset.
        let request = FetchCommittedRequest { group: self.name.clone(), partitions: by_topic(&at_risk) };
        self.coordinator.ask(&request, Node::fetch_committed).await?;
        let mut late = self.late_offsets.0.lock();
        for part in &at_risk {
            late.remove(part);
        }
        Ok(())
    }
}
