//! What shards answer when a link asks where their logs end, and how the answers become one message.
//!
//! A shard answers with the same shared list for as long as a topic is idle, so it spends no time on the topic's partitions.

use protocol::ids::TopicId;
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::cuts::v1::{PartitionEnd, TopicEnds};
use protocol::rpc::pb::links::v1::{PartitionSurvey, TopicSurvey};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A partition that is led here, under the lease, with a known high watermark.
#[derive(Debug, Clone, Copy)]
pub struct LedLog {
    pub end: PartitionEnd,
    pub rewinds: u32,
    pub own_start: Option<u64>,
}

/// The answer of one shard. Each list is in order, and none is empty.
pub type LedLogs = Vec<(TopicId, Arc<[LedLog]>)>;

fn merged<T>(answers: &[LedLogs], show: impl Fn(&LedLog) -> T) -> impl Iterator<Item = (TopicId, Vec<T>)> {
    let mut topics = BTreeMap::<TopicId, Vec<&LedLog>>::new();
    for (topic, logs) in answers.iter().flatten() {
        topics.entry(*topic).or_default().extend(logs.iter());
    }
    topics.into_iter().map(move |(topic, mut logs)| {
        logs.sort_by_key(|log| log.end.partition);
        (topic, logs.into_iter().map(&show).collect())
    })
}

/// For a cut, in order.
pub fn topic_ends(answers: &[LedLogs]) -> Vec<TopicEnds> {
    let topics = merged(answers, |log| log.end);
    topics.map(|(topic, partitions)| TopicEnds { topic_id: topic_id_bytes(topic), partitions }).collect()
}

/// For a survey, in order.
pub fn topic_surveys(answers: &[LedLogs]) -> Vec<TopicSurvey> {
    let show = |log: &LedLog| PartitionSurvey {
        end: Some(log.end),
        rewinds: log.rewinds,
        own_start: log.own_start,
        ..Default::default()
    };
    merged(answers, show)
        .map(|(topic, partitions)| TopicSurvey { topic_id: topic_id_bytes(topic), partitions })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lists_of_several_shards_are_merged_in_order() {
        let list = |topic, partitions: &[u32]| {
            let log = |partition| LedLog {
                end: PartitionEnd { partition, ..Default::default() },
                rewinds: 0,
                own_start: None,
            };
            (TopicId(uuid::Uuid::from_u128(topic)), partitions.iter().copied().map(log).collect())
        };
        let topics = topic_ends(&[vec![list(2, &[1, 4])], vec![list(1, &[7]), list(2, &[0, 2])]]);
        let numbers = |topic: &TopicEnds| topic.partitions.iter().map(|end| end.partition).collect::<Vec<_>>();
        assert_eq!(topics.iter().map(numbers).collect::<Vec<_>>(), [vec![7], vec![0, 1, 2, 4]]);
    }
}
