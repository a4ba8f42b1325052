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
    told: BTreeMap<TopicPartition, Wanted>,
}

impl Session {
    /// The request that makes the source read exactly the partitions of `fetch`.
    pub(crate) fn request(&mut self, fetch: &Fetch) -> FetchRequest {
        let mut before = std::mem::replace(&mut self.told, fetch.partitions.iter().map(|new| (new.at, *new)).collect());
        let changed = fetch.partitions.iter().filter(|new| before.remove(&new.at).as_ref() != Some(*new));
        // The limit of each partition is constant, or all of them would change with the limit of the request.
        let request = wire::fetch_request(fetch, changed, FETCH_BYTES_MAX);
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
