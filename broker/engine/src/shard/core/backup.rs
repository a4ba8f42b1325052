//! What a shard does for the backup and for a restore: it reads committed batches, holds back deletions, and reports where its logs end.

use log::Attempts;
use protocol::error::ErrorCode;
use protocol::extract::{Extract, ExtractRequest, Position};
use protocol::ids::{HistoryId, TopicPartition};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::cuts::v1::TopicEnds;

use super::foreign::partition_end;
use super::partitions::LedEnd;
use super::{CoreIo, Deferred, ShardCore};
use crate::limits::{EXTRACT_STEP_BYTES, EXTRACT_STEP_PARTITIONS};
use crate::mailbox::message::Which;
use crate::partition::Partition;
use crate::partition::extract::ExtractRoom;
use broker_replica::RoleName;
use broker_replica::lease::Now;

impl<Io: CoreIo> ShardCore<Io> {
    /// Answers the first of these requests. The others have to be sent again, so that producers get their turn.
    /// In an attempt, it stops before a request that would wait for the disk.
    pub fn extract(
        &mut self,
        requests: &[ExtractRequest],
        room: &mut ExtractRoom,
        now: Now,
    ) -> Vec<Result<Extract, ErrorCode>> {
        let (mut answers, mut bytes) = (Vec::new(), 0);
        for request in requests.iter().take(EXTRACT_STEP_PARTITIONS) {
            self.io.progressed();
            let answer = match self.partitions.get_mut(&request.at) {
                Some(partition) => partition.extract(request, room, now, &mut self.io),
                None => Err(self.why_absent(request.at)),
            };
            // A read may have found damage, or opened the file of an idle log, which housekeeping then closes again.
            if !answer.as_ref().is_ok_and(|extract| extract.batches.is_empty()) {
                self.touched.insert(request.at);
            }
            if Attempts::has_missed() {
                break;
            }
            bytes += answer.as_ref().map_or(0, |extract| extract.batches.len());
            answers.push(answer);
            if bytes >= EXTRACT_STEP_BYTES {
                break;
            }
        }
        answers
    }

    /// This history of the backup has the records before these positions. Partitions that are not here are skipped.
    pub fn keep_stored(&mut self, history: HistoryId, stored: &[(TopicPartition, Position)]) {
        for (at, position) in stored {
            if !self.partitions.keep_stored(at, history, *position)
                && let Some(deferred) = self.lent.get_mut(at)
            {
                deferred.push(Deferred::KeepStored(history, *position));
            }
        }
    }

    /// The ends of the partitions that are led here, under the lease, with a known high watermark. In order.
    pub fn ends(&self, which: Which, now: Now) -> Vec<TopicEnds> {
        let all = self.partitions.ends(.., now);
        match which {
            Which::Backed => Self::by_topic(all.filter(|(_, end)| end.is_backed_up)),
            Which::Restoring => {
                let is_restoring = |partition: &Partition| partition.replica().foreign().is_restoring;
                Self::by_topic(all.filter(|(at, _)| self.partition(*at).is_some_and(is_restoring)))
            }
            Which::Ordered(order) => {
                let topics = self.image.topics.iter().filter(|topic| self.image.cut_order(topic) == order);
                let at = |topic, partition| TopicPartition { topic, partition };
                Self::by_topic(
                    topics.flat_map(|topic| self.partitions.ends(at(topic.id, 0)..=at(topic.id, u32::MAX), now)),
                )
            }
        }
    }

    fn by_topic(ends: impl Iterator<Item = (TopicPartition, LedEnd)>) -> Vec<TopicEnds> {
        let mut topics = Vec::<TopicEnds>::new();
        for (at, led) in ends {
            let end = partition_end(at, &led.committed);
            match topics.last_mut().filter(|last| last.topic_id[..] == at.topic.0.as_bytes()[..]) {
                Some(last) => last.partitions.push(end),
                None => topics.push(TopicEnds { topic_id: topic_id_bytes(at.topic), partitions: vec![end] }),
            }
        }
        topics
    }

    /// Whether deleting the records below an offset, None = the high watermark, has to wait for the backup. A request that the replica
    /// refuses for good does not.
    pub(super) fn waits_for_backup(&self, at: TopicPartition, before: Option<u64>) -> bool {
        self.partition(at).is_some_and(|partition| {
            let (replica, committed) = (partition.replica(), partition.replica().high_watermark());
            let to = before.unwrap_or(committed);
            matches!(replica.role(), RoleName::Leader(_)) && to <= committed && to > partition.held_for_backup()
        })
    }
}
