//! A second offset in each transaction, of a topic that operators delete. It is added to a producer's requests, and taken out of the
//! answers before the producer reads them.

use crate::plan::LEDGER;
use crate::twists::Twist;
use crate::wire::Heard;
use crate::world::World;
use groups::{Request, Response};
use kafka::messages::{OffsetFetchRequestTopics, TxnOffsetCommitRequestTopic};
use protocol::ids::TopicId;

impl World {
    pub(super) fn add_second_offset(&mut self, call: u64, request: &mut Request) {
        let ledger = self.quorum.image.topics.by_name(LEDGER);
        let Some(ledger) = ledger.filter(|_| self.plan.twists.contains(&Twist::SecondOffsets)) else { return };
        let topic_id = ledger.id.0;
        match request {
            Request::CommitInTransaction(commit, _) => {
                commit.topics.push(TxnOffsetCommitRequestTopic {
                    name: LEDGER.to_owned(),
                    topic_id,
                    ..commit.topics[0].clone()
                });
            }
            Request::FetchOffsets(fetch, _) => {
                let Some(topics) = &mut fetch.topics else { return };
                topics.push(OffsetFetchRequestTopics { topic_id, ..topics[0].clone() });
            }
            _ => return,
        }
        self.work.second_topics.insert(call, ledger.id);
    }
}

/// Removes what an answer says of the second topic. Unless that is an error, returns the topic and its offset, or -1 for a commit.
pub(super) fn take_second(topic: TopicId, heard: &mut Heard) -> Option<(TopicId, i64)> {
    let (error, offset) = match heard {
        Heard::Group(Ok(Response::CommitInTransaction(Ok(response)))) => {
            let second = response.topics.extract_if(.., |it| it.name == LEDGER).next()?;
            (second.partitions.first()?.error_code, -1)
        }
        Heard::Group(Ok(Response::FetchOffsets(response))) => {
            let second = response.topics.extract_if(.., |it| it.topic_id == topic.0).next()?;
            second.partitions.first().map(|it| (it.error_code, it.committed_offset))?
        }
        _ => return None,
    };
    (error == 0).then_some((topic, offset))
}
