//! What shards have for the active controller: ISR changes, and the log ends of partitions without a leader. Shards only
//! queue them and never wait for a controller.

use protocol::ids::TopicPartition;
use tokio::sync::mpsc;

use crate::mailbox::ShardSender;
use crate::partition::io::IsrProposal;
use broker_replica::effect::LogEndReport;

pub type Proposal = (IsrProposal, ShardSender);
pub type Report = (TopicPartition, LogEndReport);

/// The shards' end. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ControllerQueue {
    proposals: mpsc::UnboundedSender<Proposal>,
    reports: mpsc::UnboundedSender<Report>,
}

impl ControllerQueue {
    pub fn new() -> (Self, ControllerQueueEnd) {
        let (proposals, proposals_end) = mpsc::unbounded_channel();
        let (reports, reports_end) = mpsc::unbounded_channel();
        (Self { proposals, reports }, ControllerQueueEnd { proposals: proposals_end, reports: reports_end })
    }

    /// Asks for a change; the shard gets the result. The queue is bounded by the number of partitions: each has one
    /// change at a time.
    pub(crate) fn alter(&self, proposal: IsrProposal, shard: &ShardSender) {
        self.proposals.send((proposal, shard.clone())).ok();
    }

    /// Reports what a replica of a leaderless partition has. There is no answer: reports are repeated now and then, and
    /// when another controller becomes active.
    pub fn report(&self, at: TopicPartition, report: LogEndReport) {
        self.reports.send((at, report)).ok();
    }
}

/// The receiving end.
#[derive(Debug)]
pub struct ControllerQueueEnd {
    pub proposals: mpsc::UnboundedReceiver<Proposal>,
    pub reports: mpsc::UnboundedReceiver<Report>,
}
