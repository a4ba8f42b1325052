//! What the parts of the coordinator work with during one step: the image, the time, the log, and the list of effects.

use protocol::error::{ApiError, ErrorCode, Next};
use protocol::ids::{BrokerId, LinkId, Millis, TopicPartition};
use protocol::limits::ERROR_TEXT_BYTES_MAX;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::Link;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::links::link_id_bytes;
use protocol::rpc::pb::admin::v1::{ChangeLinkRequest, change_link_request::Change};
use protocol::rpc::pb::link::v1::{PeerRequest, peer_request};
use protocol::rpc::pb::links::v1::{BrokerRequest, CoordinatorResponse, broker_request, coordinator_response};
use std::collections::BTreeMap;

use crate::effects::{Done, Effect, Job, JobId, Now, Record, RequestId};
use crate::limits::{APPEND_BYTES, JOB_PATIENCE_MS, PROBLEM_AFTER_MS};
use crate::store::Store;

/// A job that has no result yet.
#[derive(Debug)]
struct Running {
    link: LinkId,
    until: Millis,
    /// Its result if the shell gives none.
    lost: fn(JobId, ApiError) -> Done,
}

/// Collects effects, and gives out ids.
#[derive(Debug)]
pub(crate) struct Out {
    effects: Vec<Effect>,
    jobs: BTreeMap<JobId, Running>,
    last_job: JobId,
    random: u64,
    pub(crate) now: Now,
}

impl Out {
    pub(crate) fn new(seed: u64) -> Self {
        // Jobs are numbered from a random start, so that a result for an earlier coordinator matches none.
        let last_job = mix(!seed) >> 1;
        Self { effects: Vec::new(), jobs: BTreeMap::new(), last_job, random: mix(seed), now: Now::exactly(0, 0) }
    }

    pub(crate) fn take(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// A number that no coordinator has had before, and that is not 0.
    pub(crate) fn unique(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random).max(1)
    }

    /// Appends in order, in as many batches as it takes. A crash may leave any number of them in the log.
    pub(crate) fn append(&mut self, records: Vec<Record>) {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for record in records {
            bytes += record.key.len() + record.value.as_ref().map_or(0, |value| value.len());
            batch.push(record);
            if bytes >= APPEND_BYTES {
                self.effects.push(Effect::Append(std::mem::take(&mut batch)));
                bytes = 0;
            }
        }
        if !batch.is_empty() {
            self.effects.push(Effect::Append(batch));
        }
    }

    pub(crate) fn reply(&mut self, to: RequestId, response: Result<coordinator_response::Response, ApiError>) {
        self.effects.push(Effect::Reply(to, response.map(|response| CoordinatorResponse { response: Some(response) })));
    }

    pub(crate) fn reply_now(&mut self, to: RequestId, response: Result<coordinator_response::Response, ApiError>) {
        let response = response.map(|response| CoordinatorResponse { response: Some(response) });
        self.effects.push(Effect::ReplyNow(to, response));
    }

    fn begin(&mut self, link: LinkId, lost: fn(JobId, ApiError) -> Done, job: impl FnOnce(JobId) -> Job) -> JobId {
        self.last_job += 1;
        self.jobs.insert(self.last_job, Running { link, until: self.now.mono + JOB_PATIENCE_MS, lost });
        self.effects.push(Effect::Do(job(self.last_job)));
        self.last_job
    }

    pub(crate) fn ask_peer(&mut self, link: LinkId, peer: &str, request: peer_request::Request) -> JobId {
        let (peer, request) = (peer.to_owned(), PeerRequest { request: Some(request) });
        self.begin(link, |id, error| Done::Peer(id, Err(error)), |id| Job::AskPeer { id, peer, request })
    }

    pub(crate) fn command(&mut self, link: LinkId, request: ChangeLinkRequest) -> JobId {
        self.begin(link, |id, error| Done::Command(id, Err(error)), |id| Job::Command { id, request })
    }

    pub(crate) fn find_peer(&mut self, link: &Link) -> JobId {
        let cluster = link.peer_cluster.clone();
        self.begin(link.id, |id, _| Done::PeerFound(id, None), |id| Job::FindPeer { id, cluster })
    }

    /// The link that a job was for. None if it has had its result.
    pub(crate) fn finish(&mut self, done: &Done) -> Option<LinkId> {
        let (Done::Peer(id, _) | Done::Broker(id, _) | Done::Command(id, _) | Done::PeerFound(id, _)) = done;
        self.jobs.remove(id).map(|running| running.link)
    }

    /// A failure for the oldest job, if its result is overdue.
    pub(crate) fn overdue(&self) -> Option<Done> {
        let (id, running) = self.jobs.first_key_value().filter(|(_, running)| running.until <= self.now.mono)?;
        Some((running.lost)(*id, ApiError::new(ErrorCode::Timeout, format!("no result within {JOB_PATIENCE_MS} ms"))))
    }

    pub(crate) fn next_overdue(&self) -> Option<Millis> {
        self.jobs.first_key_value().map(|(_, running)| running.until)
    }
}

/// One step for one link.
pub(crate) struct Cx<'a> {
    pub(crate) image: &'a MetadataImage,
    pub(crate) link: &'a Link,
    pub(crate) now: Now,
    pub(crate) out: &'a mut Out,
    pub(crate) store: &'a mut Store,
    /// The earliest time for which this step has set a timer.
    pub(crate) wake: Option<Millis>,
}

impl<'a> Cx<'a> {
    pub(crate) fn new(image: &'a MetadataImage, link: &'a Link, out: &'a mut Out, store: &'a mut Store) -> Self {
        Self { image, link, now: out.now, out, store, wake: None }
    }

    /// Whether this time has come. A part that waits for it also names it in its `set_timers`.
    pub(crate) fn is_due(&self, at: Millis) -> bool {
        at <= self.now.mono
    }

    /// Asks for another step at this time, unless it has passed. `Millis::MAX` never comes.
    pub(crate) fn wake_at(&mut self, at: Millis) {
        if at > self.now.mono && at < Millis::MAX {
            self.wake = Some(self.wake.map_or(at, |wake| wake.min(at)));
        }
    }

    /// Asks a broker, which first waits for the image of this step.
    pub(crate) fn ask_broker(&mut self, to: BrokerId, request: broker_request::Request) -> JobId {
        let (link_id, batch_no) = (link_id_bytes(self.link.id), self.image.batch_no.0);
        let request = BrokerRequest { link_id, batch_no, request: Some(request), ..BrokerRequest::default() };
        self.out.begin(self.link.id, |id, error| Done::Broker(id, Err(error)), |id| Job::AskBroker { id, to, request })
    }
}

/// A command that the controller refuses unless the link is still at this step.
pub(crate) fn command(link: &Link, change: Change) -> ChangeLinkRequest {
    let link_id = link_id_bytes(link.id);
    ChangeLinkRequest { link_id, step: link.step, change: Some(change), ..ChangeLinkRequest::default() }
}

/// Whether a broker of release 0.3 may coordinate anything here. One that is down can come back.
pub(crate) fn has_older_broker(image: &MetadataImage) -> bool {
    image.brokers.iter().any(|broker| !Feature::CutOrder.is_allowed_at(broker.max_metadata_version))
}

pub(crate) fn topics_of(image: &MetadataImage, link: LinkId) -> impl Iterator<Item = &Topic> {
    image.links.topics_of(link).filter_map(|topic| image.topics.get(topic))
}

pub(crate) fn numbered(topic: &Topic) -> impl Iterator<Item = (TopicPartition, &Partition)> {
    (0..).zip(topic.partitions.iter()).map(|(partition, state)| (TopicPartition { topic: topic.id, partition }, state))
}

pub(crate) fn partitions_of(image: &MetadataImage, link: LinkId) -> impl Iterator<Item = (TopicPartition, &Partition)> {
    topics_of(image, link).flat_map(numbered)
}

/// A partition as operators know it.
pub(crate) fn name_of(image: &MetadataImage, at: TopicPartition) -> String {
    image.topics.get(at.topic).map_or_else(|| at.to_string(), |topic| format!("{}/{}", topic.name, at.partition))
}

/// Whether a broker may lead and write.
pub(crate) fn is_running(image: &MetadataImage, broker: BrokerId) -> bool {
    image.brokers.get(broker).is_some_and(|broker| !broker.is_fenced())
}

/// Whether the peer has answered, and would answer the same again.
pub(crate) fn is_refusal(error: &ApiError) -> bool {
    error.code.next() == Next::GiveUp && error.code != ErrorCode::PeerUnreachable
}

/// A text from outside, truncated to a length that can be stored and shown.
pub(crate) fn shortened(text: &str) -> String {
    text.char_indices().take_while(|(at, _)| *at < ERROR_TEXT_BYTES_MAX).map(|(_, letter)| letter).collect()
}

/// A duration for operators.
pub(crate) fn seconds(ms: Millis) -> String {
    if ms < 10_000 { format!("{}.{} s", ms / 1_000, ms % 1_000 / 100) } else { format!("{} s", ms / 1_000) }
}

/// Scatters the bits of a number (the last step of SplitMix64).
pub(crate) fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// A time on the monotonic clock, which may lie before the clock began.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(i128);

impl Moment {
    pub(crate) fn at(mono: Millis) -> Self {
        Self(mono.into())
    }

    pub(crate) fn ago(ms: Millis, now: Now) -> Self {
        Self(i128::from(now.mono) - i128::from(ms))
    }

    /// Of a time that another broker may have stored, so it is only as exact as their clocks agree.
    pub(crate) fn of_wall(wall: i64, now: Now) -> Self {
        Self::ago(since_wall(wall, now), now)
    }

    pub(crate) fn until(self, later: Self) -> Millis {
        Millis::try_from((later.0 - self.0).max(0)).unwrap_or(Millis::MAX)
    }

    pub(crate) fn age(self, now: Now) -> Millis {
        self.until(Self::at(now.mono))
    }
}

pub(crate) fn since_wall(wall: i64, now: Now) -> Millis {
    now.wall.saturating_sub(wall).max(0).unsigned_abs()
}

/// The time since a date that was taken from [`Now::latest`], for reports.
pub(crate) fn since_latest(wall: i64, now: Now) -> Millis {
    now.latest.saturating_sub(wall).max(0).unsigned_abs()
}

/// Like [`since_wall`], but neither a clock that is ahead nor a leap of all clocks adds to it.
pub(crate) fn surely_since(wall: i64, now: Now) -> Millis {
    now.gaps.age(wall, now.earliest).max(0).unsigned_abs()
}

/// Something that keeps failing.
#[derive(Debug, Default)]
pub(crate) struct Trouble(Option<(Millis, String)>);

impl Trouble {
    pub(crate) fn note(&mut self, now: Now, why: String) {
        self.0 = Some((self.0.as_ref().map_or(now.mono, |(since, _)| *since), why));
    }

    pub(crate) fn clear(&mut self) {
        self.0 = None;
    }

    pub(crate) fn latest(&self) -> Option<&str> {
        self.0.as_ref().map(|(_, why)| why.as_str())
    }

    /// The latest reason, once it has lasted long enough to be reported.
    pub(crate) fn lasting(&self, now: Now) -> Option<&str> {
        self.0.as_ref().filter(|(since, _)| now.mono >= since + PROBLEM_AFTER_MS).map(|(_, why)| why.as_str())
    }
}
