//! Asks several brokers at once, and sorts what leaders say about their partitions.
//!
//! An answer counts only if it comes from the leader, the leader epoch and the rewind that the coordinator's image has.

use protocol::error::ApiError;
use protocol::ids::{BrokerId, Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::PartitionEnd;
use protocol::rpc::pb::links::v1::broker_request::Request;
use protocol::rpc::pb::links::v1::{BrokerResponse, CopyState, PartitionOffset, PartitionSurvey, Survey, TopicOffsets};
use std::collections::{BTreeMap, BTreeSet};

use crate::context::{Cx, is_running};
use crate::effects::JobId;

/// The result of a request to a broker, until the part of the coordinator that has asked takes it.
pub(crate) type Answer = Option<Result<BrokerResponse, ApiError>>;

/// Requests to several brokers.
#[derive(Debug)]
pub(crate) struct Gather {
    pub(crate) began: Millis,
    waiting: BTreeMap<JobId, BrokerId>,
    /// Those that have succeeded. What the others would have said shows as missing.
    pub(crate) answers: Vec<(BrokerId, BrokerResponse)>,
}

impl Gather {
    pub(crate) fn begin(cx: &mut Cx, requests: impl IntoIterator<Item = (BrokerId, Request)>) -> Self {
        let waiting = requests.into_iter().map(|(to, request)| (cx.ask_broker(to, request), to)).collect();
        Self { began: cx.now.mono, waiting, answers: Vec::new() }
    }

    pub(crate) fn survey(cx: &mut Cx, brokers: impl IntoIterator<Item = BrokerId>) -> Self {
        Self::begin(cx, brokers.into_iter().map(|to| (to, Request::Survey(Survey { with_partitions: true }))))
    }

    pub(crate) fn done(&mut self, job: JobId, answer: &mut Answer) {
        if let Some(from) = self.waiting.remove(&job)
            && let Some(Ok(response)) = answer.take()
        {
            self.answers.push((from, response));
        }
    }

    /// Whether every broker has answered or failed. One that has been fenced is not waited for.
    pub(crate) fn is_complete(&self, image: &MetadataImage) -> bool {
        self.waiting.values().all(|broker| !is_running(image, *broker))
    }
}

/// What the leader of a partition has said.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    pub(crate) end: PartitionEnd,
    /// Nothing is on its way into the log, and the leader knows the link's present state.
    pub(crate) is_settled: bool,
    pub(crate) state: CopyState,
    pub(crate) copy: PartitionSurvey,
}

/// The outcome of a survey.
#[derive(Debug, Default)]
pub(crate) struct Seen {
    logs: BTreeMap<TopicId, Vec<Option<Log>>>,
    /// The topics with a partition that cannot be copied. Nobody needs to search the others for one.
    pub(crate) faulty: BTreeSet<TopicId>,
    /// The topics with a rewind that a leader has made, and that the image does not show yet.
    pub(crate) rewound: BTreeSet<TopicId>,
    /// Names the state of the link in which it was made.
    pub(crate) state_batch: u64,
    pub(crate) partitions: u64,
    pub(crate) bytes_per_second: u64,
    pub(crate) copy_error: Option<(BrokerId, ApiError)>,
    pub(crate) short_of_room: Option<BrokerId>,
}

impl Seen {
    /// `state_batch`: an image that has the link's present state.
    pub(crate) fn of(answers: Vec<(BrokerId, BrokerResponse)>, image: &MetadataImage, state_batch: u64) -> Self {
        let mut seen = Self { state_batch, ..Self::default() };
        for (from, response) in answers {
            let Some(survey) = response.survey else { continue };
            seen.bytes_per_second += survey.bytes_per_second;
            seen.copy_error = survey.copy_error.map(|error| (from, error.into())).or(seen.copy_error);
            seen.short_of_room = seen.short_of_room.or(survey.is_short_of_room.then_some(from));
            for topic in survey.topics {
                let Some(known) = topic_id(&topic.topic_id).ok().and_then(|id| image.topics.get(id)) else { continue };
                let logs = seen.logs.entry(known.id).or_insert_with(|| vec![None; known.partitions.len()]);
                let expected = image.outline(known.id);
                for copy in topic.partitions {
                    let Some(end) = copy.end else { continue };
                    let leadership =
                        expected.partition(end.partition).map(|it| (it.leader, it.leader_epoch.0, it.rewinds));
                    if leadership == Some((Some(from), end.leader_epoch, copy.rewinds)) {
                        if !matches!(copy.state(), CopyState::Unspecified | CopyState::Agrees) {
                            seen.faulty.insert(known.id);
                        }
                        let is_settled = end.is_settled && response.batch_no >= state_batch;
                        logs[end.partition as usize] = Some(Log { end, is_settled, state: copy.state(), copy });
                        seen.partitions += 1;
                    } else if leadership.is_some_and(|(.., rewinds)| rewinds < copy.rewinds) {
                        seen.rewound.insert(known.id);
                    }
                }
            }
        }
        seen
    }

    /// Keeps what an earlier survey knew of the source's ends. Fetchers forget them with the source, when a failover needs them.
    pub(crate) fn keep_source_ends(&mut self, earlier: &Self) {
        for (topic, logs) in &mut self.logs {
            for (log, old) in logs.iter_mut().zip(earlier.logs.get(topic).into_iter().flatten()) {
                if let (Some(log), Some(old)) = (log, old) {
                    log.copy.peer_high_watermark = log.copy.peer_high_watermark.or(old.copy.peer_high_watermark);
                }
            }
        }
    }

    pub(crate) fn get(&self, at: TopicPartition) -> Option<&Log> {
        self.logs.get(&at.topic)?.get(at.partition as usize)?.as_ref()
    }
}

/// Offsets as a message.
pub(crate) fn topic_offsets(offsets: impl IntoIterator<Item = (TopicPartition, u64)>) -> Vec<TopicOffsets> {
    let mut topics: BTreeMap<TopicId, Vec<PartitionOffset>> = BTreeMap::new();
    for (at, offset) in offsets {
        topics.entry(at.topic).or_default().push(PartitionOffset { partition: at.partition, offset });
    }
    topics.into_iter().map(|(topic, partitions)| TopicOffsets { topic_id: topic_id_bytes(topic), partitions }).collect()
}

/// Offsets by the leaders of their partitions. Those without a leader are left out.
pub(crate) fn by_leader(
    image: &MetadataImage,
    offsets: Vec<(TopicPartition, u64)>,
) -> impl Iterator<Item = (BrokerId, Vec<TopicOffsets>)> + use<> {
    let mut leaders: BTreeMap<BrokerId, Vec<(TopicPartition, u64)>> = BTreeMap::new();
    for (at, offset) in offsets {
        if let Some(leader) = image.topics.partition(at).and_then(|partition| partition.leader) {
            leaders.entry(leader).or_default().push((at, offset));
        }
    }
    leaders.into_iter().map(|(leader, offsets)| (leader, topic_offsets(offsets)))
}
