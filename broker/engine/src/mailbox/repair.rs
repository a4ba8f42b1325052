//! What the scrubber asks of shards. A shard that does not have the partition usually drops the sender for the answer.

use bytes::Bytes;
use log::{Damage, Flaw, LogError, Patch, Scrub, WrittenPatch};
use protocol::ids::{LeaderEpoch, TopicPartition};
use std::ops::Range;
use tokio::sync::oneshot::{self, Sender};

use super::ShardSender;
use super::message::Request;
use crate::partition::moved_logs::History;

#[derive(Debug)]
pub enum RepairOrder {
    /// The partitions that have records.
    List(Sender<Vec<TopicPartition>>),
    /// The first segment with records at or after an offset. It answers None if the log is gone, and nothing if it is here but not open.
    Scrub(TopicPartition, u64, Sender<Option<Scrub>>),
    /// Answers like `Scrub`.
    ScrubAround(TopicPartition, Damage, Sender<Option<Scrub>>),
    Has(TopicPartition, Flaw, Sender<bool>),
    Mend(TopicPartition, Patch, Sender<Result<Option<WrittenPatch>, LogError>>),
    /// For another broker.
    Read(TopicPartition, Range<u64>, Sender<Bytes>),
    /// For a broker with a moved log. Only the leader of this epoch answers.
    History(TopicPartition, LeaderEpoch, Sender<History>),
}

impl ShardSender {
    pub async fn repair<T>(&self, order: impl FnOnce(Sender<T>) -> RepairOrder) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.request(Request::Repair(Box::new(order(reply)))).await;
        answer.await.ok()
    }
}
