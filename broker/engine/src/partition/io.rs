//! The interface through which a partition reaches everything outside its log: replies, streams, flushes, the registry
//! and the controller. The shard implements it with tasks and sockets, a simulation with queues.

use log::retention::Arrival;
use log::{FlushJob, Prefetch};
use protocol::batch::{Header, Parts};
use protocol::error::ErrorCode;
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, Millis, PartitionEpoch, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::links::Writing;

use crate::fatal::Fatal;
use broker_replica::Checkpoint;
use broker_replica::effect::{LogEndReport, ProduceOutcome, ToLeader};
use broker_replica::foreign::LinkView;
use broker_replica::input::{Deleted, Produce, PushNotes, RequestId, SubscriptionId, ToFollower};
use broker_replica::read::WireState;
use broker_replica::transactions::TransactionBatch;

/// Batches for a follower, with the leader's positions that accompany them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PushedBatches {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// First offset of `batches`.
    pub base: u64,
    /// None = unknown in this epoch.
    pub high_watermark: Option<u64>,
    /// The leader's log start.
    pub log_start: u64,
    /// Whole batches; empty = only the positions moved.
    pub batches: Parts,
    pub notes: PushNotes,
    /// Only without batches: see [`broker_replica::Input::Deleted`].
    pub deleted: Deleted,
}

/// One instance of a partition in this process, from its opening to its closing. Completions name it, so that nothing
/// done for a partition that was closed counts for the one opened in its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionInstance {
    /// Which partition.
    pub at: TopicPartition,
    /// As [`broker_replica::Identity::slot`].
    pub slot: u32,
}

/// What the data directory's registry has to keep about a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RegistryEntry {
    /// The partition's directory is being created. From then on, a missing directory means data loss, not an empty log.
    Directory,
    /// The flush policy in force.
    Policy(FlushPolicy),
    /// Everything about the partition is forgotten, as if it never had a record here.
    Nothing,
}

/// What room on the disk is needed for. As a disk fills up, these are refused in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Records from a producer.
    Produced,
    /// Records that a leader has accepted.
    Replicated,
    /// What consumers need to go on: the markers that end transactions. Everything in the coordinators' topics counts
    /// as this, too.
    Coordination,
}

impl Need {
    /// The need of batches that a leader has pushed.
    pub(crate) fn of_pushed<'a>(batches: impl IntoIterator<Item = &'a Parts>) -> Self {
        let is_marker =
            |batch: &Parts| Header::parse(batch.parts()[0]).is_ok_and(|header| header.attributes.is_control());
        if batches.into_iter().all(is_marker) { Self::Coordination } else { Self::Replicated }
    }

    /// The need of a batch that this leader is about to append.
    pub(crate) fn of_produced(request: &Produce) -> Self {
        match request.transaction {
            Some(TransactionBatch::Marker { .. }) => Self::Coordination,
            _ => Self::Produced,
        }
    }
}

/// A change of the ISR to ask for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsrProposal {
    /// Who asks; to be returned with the result.
    pub instance: PartitionInstance,
    /// To be returned with the result.
    pub attempt: u64,
    /// The controller refuses the change unless this is the current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The controller refuses the change unless this is the current partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// All members of the proposed ISR, each with its broker epoch.
    pub new_isr: Vec<(BrokerId, BrokerEpoch)>,
}

/// One follower's subscription to one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subscription {
    /// Which partition.
    pub at: TopicPartition,
    /// Who follows.
    pub follower: BrokerId,
    /// Distinguishes this subscription from the follower's earlier attempts.
    pub number: SubscriptionId,
}

/// Everything outside its own log that a partition acts on.
pub trait PartitionIo {
    /// Answers a produce request.
    fn reply(&mut self, at: TopicPartition, id: RequestId, outcome: ProduceOutcome, state: WireState);
    /// Answers a request to delete records.
    fn delete_reply(&mut self, at: TopicPartition, id: RequestId, outcome: Result<u64, ErrorCode>, state: WireState);
    /// Answers a follower's handshake.
    fn to_follower(&mut self, to: Subscription, message: ToFollower);
    /// Whether the follower has granted credit for another push.
    fn may_push(&self, to: Subscription) -> bool;
    /// Whether the reassignment throttle allows another push to a replica that is being added. After false,
    /// [`super::Partition::flush_and_push`] is called again once the throttle allows it.
    fn may_copy(&mut self, to: Subscription, now: Millis) -> bool;
    /// Charges the throttle for bytes pushed to a replica that is being added.
    fn copied(&mut self, to: Subscription, bytes: usize);
    /// Sends batches or positions to a follower.
    fn push(&mut self, to: Subscription, push: PushedBatches);
    /// Claims memory for the next push, which goes to a replica that catches up. After false,
    /// [`super::Partition::flush_and_push`] is called again once there is some.
    fn claim(&mut self, _to: Subscription, _bytes: usize) -> bool {
        true
    }
    /// Gives back a claim that no push has used.
    fn release_claim(&mut self) {}
    /// The budget for batches that are kept for followers. None: there is no limit.
    fn kept_budget(&self) -> Option<&transport::budget::Budget> {
        None
    }
    /// Whether there are threads for [`Self::prefetch`]. Otherwise reads wait for the disk themselves.
    fn can_prefetch(&self) -> bool {
        false
    }
    /// Runs the prefetch for a follower on another thread, then calls [`super::Partition::prefetched`]. Unless its records are
    /// committed, producers may be waiting for it.
    fn prefetch(&mut self, _to: Subscription, _prefetch: Prefetch, _is_committed: bool) {}
    /// Whether there are threads for [`Self::lend`]. Otherwise records are set aside on this one.
    fn can_lend(&self) -> bool {
        false
    }
    /// Runs [`super::Partition::cut_some`] on another thread, then hands the partition back to its shard.
    fn lend(&mut self, _partition: Box<super::Partition>) {}
    /// Has this damage mended in the background. False if nothing does that.
    fn repair(&mut self, _at: TopicPartition, _damage: &log::Damage) -> bool {
        false
    }
    /// The same for damage that a read for another damaged replica has found.
    fn repair_if_new(&mut self, _at: TopicPartition, _damage: &log::Damage) {}
    /// Whether such a repair has been asked for, and has not failed yet.
    fn seeks_patch(&self, _at: TopicPartition) -> bool {
        false
    }
    /// Whether the disk has room for records that a leader pushes. Room for produced records is reserved earlier.
    fn has_room(&self, at: TopicPartition, need: Need) -> bool;
    /// Whether the disk is about to refuse records, or does.
    fn is_short_of_room(&self, at: TopicPartition) -> bool {
        !self.has_room(at, Need::Produced)
    }
    /// The timestamp for LogAppendTime records, in ms since 1970.
    fn wall_ms(&self) -> i64;
    /// The time at which records arrive, for their retention: two times if this broker's clock and the controllers'
    /// differ, since either may be wrong.
    fn arrival(&self) -> Arrival {
        Arrival::at(self.wall_ms())
    }
    /// Sends a handshake or an acknowledgement to a leader.
    fn to_leader(&mut self, at: TopicPartition, leader: BrokerId, message: ToLeader);
    /// Runs the job, then calls [`super::Partition::flushed`].
    fn flush(&mut self, instance: PartitionInstance, job: FlushJob);
    /// Makes the entry durable in the registry, then calls [`super::Partition::saved`].
    fn save(&mut self, instance: PartitionInstance, entry: RegistryEntry);
    /// Asks the active controller, then calls [`super::Partition::isr_result`].
    fn alter(&mut self, proposal: IsrProposal);
    /// Tells the active controller what this replica of a leaderless partition has.
    fn report_log_end(&mut self, at: TopicPartition, report: LogEndReport);
    /// The high watermark, the log start or the leader changed: wakes readers and remembers the checkpoint.
    fn moved(&mut self, at: TopicPartition, checkpoint: Option<Checkpoint>);
    /// The last stable offset has changed: wakes `read_committed` readers.
    fn stable_moved(&mut self, _at: TopicPartition) {}
    /// Whether this broker may write to a partition of a link, by its permit. `now` is the time at which the step began.
    fn writing(&self, link: &LinkView, _at: TopicPartition, now: Millis) -> Writing {
        link.writing(None, now)
    }
    /// Stops the process.
    fn fatal(&mut self, fatal: Fatal);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::markers::batch_of;
    use broker_replica::transactions::Marker;
    use bytes::Bytes;
    use protocol::batch::{BatchBuilder, Compression};

    #[test]
    fn only_a_push_of_nothing_but_markers_may_use_the_room_of_coordinators() {
        let marker = Parts::from(batch_of(&Marker { producer: 7, epoch: 0, coordinator_epoch: 0, commit: true }, 0));
        let mut records = BatchBuilder::new(Compression::None);
        records.push(0, None, Some(b"a"), &[]).expect("small");
        let records = Parts::from(Bytes::from(records.build().expect("not empty")));
        assert_eq!(Need::of_pushed([&marker, &marker]), Need::Coordination);
        assert_eq!(Need::of_pushed([&marker, &records]), Need::Replicated);
    }
}
