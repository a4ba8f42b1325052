//! The client's side of a fetch session (KIP-227): a poll names only the partitions whose position has changed, and the
//! source answers only for those with news.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use kafka::messages::{FetchRequest, ForgottenTopic};
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;

use crate::limits::FETCH_BYTES_MAX;
use crate::planner::{Fetch, Wanted};
use crate::wire;

/// The default is no session, and its first request asks for one.
#[derive(Debug, Default)]
pub(crate) struct Session {
    id: i32,
    epoch: i32,
    /// What the source has been told.
    told: Vec<Wanted>,
}

impl Session {
    /// The request that makes the source read exactly the partitions of `fetch`.
    pub(crate) fn request(&mut self, fetch: &Fetch) -> FetchRequest {
        let (mut before, mut changed) = (BTreeMap::new(), Vec::new());
        if self.told != fetch.partitions {
            before = self.told.iter().map(|old| (old.at, *old)).collect();
            changed.extend(fetch.partitions.iter().filter(|new| before.remove(&new.at).as_ref() != Some(*new)));
            self.told.clone_from(&fetch.partitions);
        }
        // The limit of each partition is constant, or all of them would change with the limit of the request.
        let request = wire::fetch_request(fetch, changed.into_iter(), FETCH_BYTES_MAX);
        let gone: Vec<TopicPartition> = before.into_keys().collect();
        let forget = |of_topic: &[TopicPartition]| ForgottenTopic {
            topic_id: of_topic[0].topic.0,
            partitions: of_topic.iter().map(|at| at.partition.cast_signed()).collect(),
            ..Default::default()
        };
        let forgotten_topics_data = gone.chunk_by(|a, b| a.topic == b.topic).map(forget).collect();
        FetchRequest { session_id: self.id, session_epoch: self.epoch, forgotten_topics_data, ..request }
    }

    /// Takes the session id of a response. With 0 the source keeps no session, so the next request names everything.
    pub(crate) fn answered(&mut self, id: i32) {
        if id == 0 || (self.id != 0 && id != self.id) {
            *self = Self::default();
        } else {
            (self.id, self.epoch) = (id, self.epoch.checked_add(1).unwrap_or(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::at;

    /// Polls these partitions at these offsets. Returns the session's id and epoch, and the partitions named and forgotten.
    fn poll(session: &mut Session, offsets: &[(u32, u64)]) -> (i32, i32, Vec<i32>, Vec<i32>) {
        let wanted = |&(partition, offset): &(u32, u64)| Wanted {
            max_bytes: None,
            at: at(1, partition),
            leader_epoch: 0,
            offset,
            last_epoch: None,
        };
        let partitions = offsets.iter().map(wanted).collect();
        let request = session.request(&Fetch { max_wait_ms: 0, max_bytes: 1, reserved_bytes: 1, partitions });
        let named = request.topics.iter().flat_map(|topic| &topic.partitions).map(|wanted| wanted.partition).collect();
        let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| topic.partitions.clone()).collect();
        (request.session_id, request.session_epoch, named, forgotten)
    }

    #[test]
    fn only_changes_are_sent_while_the_source_keeps_the_session() {
        let mut session = Session::default();
        assert_eq!(poll(&mut session, &[(0, 5), (1, 5), (2, 5)]), (0, 0, vec![0, 1, 2], vec![]));
        session.answered(9);
        assert_eq!(poll(&mut session, &[(0, 5), (2, 6), (3, 0)]), (9, 1, vec![2, 3], vec![1]));
        session.answered(9);
        assert_eq!(poll(&mut session, &[(0, 5), (2, 6), (3, 0)]), (9, 2, vec![], vec![]));
        session.answered(0);
        assert_eq!(poll(&mut session, &[(0, 5), (2, 6)]), (0, 0, vec![0, 2], vec![]));
    }
}
