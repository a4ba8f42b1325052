//! One broker's part in a step of a cut: what its coordinators are asked, and how their answers become the response.
//!
//! Invariants: the response has the number of an image that is no newer than any that a coordinator or a shard has answered from. And it
//! is given only if the cut has the same extent in that image and in the one that requests are served from at the end.
//!
//! The backup discards no cut, so it always gets a response. That leaves out the coordinators that have failed, and has the extent and the
//! number of the image at the end.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use cuts::Extent;
use cuts::limits::SPLIT_OFFSETS_NAMED_MAX;
use groups::{GroupOffsets, GroupState, Record};
use kafka::error::KafkaError;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, LinkId, TopicId, TopicPartition};
use protocol::metadata::configs::cut_order::CutOrder;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{LinkState, LinksImage, Patterns};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id_bytes, uuid};
use protocol::rpc::pb::cuts::v1 as wire;
use protocol::ties::Ties;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use transactions::{Hold, LinkRefusal, LinkRequest, LinkResponse};

use crate::core::Answer;

/// What a broker has to do for a step.
#[derive(Debug, Clone, PartialEq)]
pub enum Work {
    /// Ask the transaction coordinators in these partitions.
    Transactions(Vec<TopicPartition>, transactions::Request),
    /// Ask the group coordinators in these partitions.
    Groups(Vec<TopicPartition>, groups::Request),
    /// Ask the shards about the partitions of this link.
    Survey(LinkId),
    /// Ask the shards for the ends of all partitions that are backed up.
    Ends,
    /// Ask the shards for the ends of the topics with this order. The cutter ignores those that are not in its cut.
    OrderedEnds(CutOrder),
}

/// A step that is being carried out.
#[derive(Debug)]
pub struct CutStep {
    /// None: the cut is the backup's.
    link: Option<(LinkId, Extent)>,
    links: LinksImage,
    work: Work,
    /// The coordinators that are asked.
    led: BTreeMap<TopicPartition, LeaderEpoch>,
    response: wire::CutResponse,
    /// The names of the topics of commits that lack a marker.
    torn_topics: BTreeSet<String>,
    /// The link's deleted topics, each with the groups that have offsets in it.
    deleted_topics: BTreeMap<TopicId, Vec<String>>,
    /// The link's groups, each with a topic of another link to the same peer in which it has offsets.
    split_offsets: BTreeSet<(String, TopicId)>,
    /// With their span, if the cut may be partial.
    ties: Option<(Ties, u64)>,
    /// Why the first coordinator has failed.
    failure: Option<ApiError>,
}

impl CutStep {
    /// `image` has to be loaded before any of the work begins.
    pub fn new(image: &MetadataImage, me: BrokerId, request: &wire::CutRequest) -> Result<Self, ApiError> {
        let bad = |field, value: &str, limit| ApiError::bad(ErrorCode::InvalidRequest, field, value, limit);
        let scope = request.scope.as_ref().ok_or_else(|| bad("scope", "absent", "what the cut covers"))?;
        // A link that has been deleted has no topics, which discards the cut. Its holds are still released.
        let holder = (!scope.holder.is_empty()).then(|| uuid("holder", &scope.holder)).transpose()?.map(LinkId);
        let link = holder.map(|holder| (holder, Extent::of(image, holder)));
        let step = request.step();
        let awaited = holder.and_then(|holder| image.links.get(holder)).map(|link| &link.awaited);
        let led = match step {
            wire::Step::Hold | wire::Step::Release => led_by(image, TRANSACTIONS_TOPIC, me)
                .into_iter()
                .filter(|(at, _)| !awaited.is_some_and(|awaited| awaited.has(TRANSACTIONS_TOPIC, at.partition)))
                .collect(),
            // One that a failover awaits has older offsets than the records, so it still counts as down.
            wire::Step::Offsets => led_by(image, OFFSETS_TOPIC, me)
                .into_iter()
                .filter(|(at, _)| !image.links.awaits_offsets_in(at.partition))
                .collect(),
            wire::Step::Ends | wire::Step::Unspecified => BTreeMap::new(),
        };
        let partitions = led.keys().copied().collect();
        let work = match step {
            wire::Step::Hold => {
                let hold = match &link {
                    Some((holder, extent)) => hold(image, (*holder, extent), scope, request),
                    None => {
                        Hold { cut: request.id, ms: request.hold_ms.into(), is_for_backup: true, ..Hold::default() }
                    }
                };
                Work::Transactions(partitions, transactions::Request::Link(LinkRequest::Hold(Arc::new(hold))))
            }
            wire::Step::Offsets if link.is_none() => {
                let known = scope.known.iter().map(|coordinated| coordinated.version).collect();
                Work::Groups(partitions, groups::Request::Link(groups::LinkRequest::Changes(known)))
            }
            wire::Step::Offsets => {
                let offsets = groups::LinkRequest::Offsets(Patterns(scope.groups.clone()));
                Work::Groups(partitions, groups::Request::Link(offsets))
            }
            wire::Step::Ends => match request.only() {
                wire::Order::Before => Work::OrderedEnds(CutOrder::Before),
                wire::Order::After => Work::OrderedEnds(CutOrder::After),
                wire::Order::Unspecified => holder.map_or(Work::Ends, Work::Survey),
            },
            wire::Step::Release => {
                Work::Transactions(partitions, transactions::Request::Link(LinkRequest::Release(request.id)))
            }
            wire::Step::Unspecified => return Err(bad("step", &request.step.to_string(), "1 to 4")),
        };
        let extent = link.as_ref().map_or(0, |(_, extent)| extent.fingerprint());
        let response = wire::CutResponse { batch_no: image.batch_no.0, extent, ..Default::default() };
        let ties = (scope.may_be_partial && step == wire::Step::Hold).then(|| (Ties::default(), u64::MAX));
        let deleted_in = |link| image.topics.deleted().filter(move |topic| is_restorable_in(image, link, topic));
        let deleted = holder.filter(|_| step == wire::Step::Offsets).into_iter().flat_map(deleted_in);
        let deleted_topics = deleted.map(|topic| (topic.id, Vec::new())).collect();
        let (links, torn_topics, split_offsets) = (image.links.clone(), BTreeSet::new(), BTreeSet::new());
        Ok(Self { link, links, work, led, response, torn_topics, deleted_topics, split_offsets, ties, failure: None })
    }

    pub fn work(&self) -> Work {
        self.work.clone()
    }

    /// Takes an answer to [`Work::Transactions`].
    pub fn transactions_answered(&mut self, at: TopicPartition, answer: Answer<transactions::Coordinator>) {
        let outcome = transactions_outcome(at, answer).map(|response| {
            let LinkResponse::Held(held) = response else { return };
            self.response.open_transactions += held.open_transactions;
            self.response.unmarked_topics.extend(held.unmarked_topics);
            let ids = held.ids.into_iter().map(|(id, record_value)| wire::TransactionalId { id, record_value });
            self.response.transactional_ids.extend(ids);
            self.torn_topics.extend(held.torn_topics);
            if let Some((ties, span_ms)) = &mut self.ties {
                held.ties.sets().for_each(|set| ties.add(set.iter().copied()));
                *span_ms = held.ties_ms.min(*span_ms);
            }
        });
        self.coordinated(at, outcome.map(|()| 0));
    }

    /// Takes an answer to [`Work::Groups`].
    pub fn groups_answered(&mut self, at: TopicPartition, answer: Answer) {
        let outcome = groups_outcome(at, answer).map(|response| self.take_groups(response));
        self.coordinated(at, outcome);
    }

    /// Returns the version of the coordinator's offsets, if the backup has asked.
    fn take_groups(&mut self, response: groups::LinkResponse) -> u64 {
        match (response, &self.link) {
            (groups::LinkResponse::Offsets(groups), Some((holder, extent))) => {
                for (group, state) in &groups {
                    for topic in &state.topics {
                        if let Some(readers) = self.deleted_topics.get_mut(&TopicId(*topic)) {
                            readers.push(group.clone());
                        }
                        if is_in_sibling_link(&self.links, *holder, TopicId(*topic)) {
                            self.split_offsets.insert((group.clone(), TopicId(*topic)));
                        }
                    }
                }
                let groups = groups.into_iter().map(|(group, state)| group_offsets(extent, group, state));
                self.response
                    .groups
                    .extend(groups.filter(|group| !group.offsets.is_empty() || !group.members.is_empty()));
                0
            }
            // No offset is left out, not even one beyond this cut's partitions: it would not be sent again.
            (groups::LinkResponse::Changes(changes), _) => {
                self.response.groups.extend(changes.groups.into_iter().map(|(group, offsets)| wire::GroupOffsets {
                    group,
                    is_unchanged: offsets.is_none(),
                    offsets: committed(offsets.unwrap_or_default(), |_| true),
                    members: Vec::new(),
                }));
                changes.version
            }
            _ => 0,
        }
    }

    fn coordinated(&mut self, at: TopicPartition, version: Result<u64, ApiError>) {
        match version {
            Ok(version) => {
                let coordinated =
                    |epoch: &LeaderEpoch| wire::Coordinated { partition: at.partition, leader_epoch: epoch.0, version };
                self.response.coordinators.extend(self.led.get(&at).map(coordinated));
            }
            Err(error) => _ = self.failure.get_or_insert(error),
        }
    }

    /// Takes the answer to [`Work::Survey`], [`Work::Ends`] or [`Work::OrderedEnds`].
    pub fn ends_read(&mut self, topics: Vec<wire::TopicEnds>) {
        self.response.topics = topics;
    }

    /// `image` has to be loaded after all of the work has ended.
    pub fn finish(self, image: &MetadataImage) -> Result<wire::CutResponse, ApiError> {
        let Some((holder, extent)) = &self.link else { return Ok(self.finish_for_backup(image)) };
        if let Some(failure) = self.failure {
            return Err(failure);
        }
        if image.batch_no.0 != self.response.batch_no && Extent::of(image, *holder) != *extent {
            return Err(ApiError::new(ErrorCode::LeaderNotAvailable, "topics or partitions came or went meanwhile"));
        }
        let set = |set: &[TopicId]| wire::TiedTopics { topic_ids: set.iter().copied().map(topic_id_bytes).collect() };
        let ties = self.ties.as_ref().map(|(ties, span_ms)| wire::Ties {
            sets: ties.sets().map(set).collect(),
            span_ms: *span_ms,
            ..wire::Ties::default()
        });
        let inexact = self.inexact(image, |topic| extent.contains(TopicPartition { topic: topic.id, partition: 0 }));
        let split_offsets = name_split_offsets(image, &self.split_offsets);
        // Coordinators drop the offsets in a topic that is purged, but the mirror may still restore its copy.
        let deleted = self.deleted_topics.into_iter();
        let deleted_topics = deleted
            .filter(|(id, _)| image.topics.get(*id).is_some_and(Topic::is_restorable))
            .map(|(id, groups)| wire::DeletedTopic { topic_id: topic_id_bytes(id), groups })
            .collect();
        Ok(wire::CutResponse { ties, inexact, deleted_topics, split_offsets, ..self.response })
    }

    fn finish_for_backup(self, image: &MetadataImage) -> wire::CutResponse {
        let has_ends = matches!(self.work, Work::Ends | Work::OrderedEnds(_));
        wire::CutResponse {
            batch_no: image.batch_no.0,
            extent: if has_ends { Extent::of_backup(image).fingerprint() } else { 0 },
            inexact: self.inexact(image, |topic| image.is_backed_up(topic)),
            ..self.response
        }
    }

    fn inexact(&self, image: &MetadataImage, is_in_cut: impl Fn(&Topic) -> bool) -> Option<wire::Inexact> {
        let reason = match &self.failure {
            Some(failure) => failure.message.clone(),
            None if self.torn_topics.is_empty() => return None,
            None => "a transaction is committed, and one of its partitions does not take the marker".to_owned(),
        };
        let torn = self.torn_topics.iter().filter_map(|name| image.topics.by_name(name));
        let topic_ids = torn.filter(|topic| is_in_cut(topic)).map(|topic| topic_id_bytes(topic.id)).collect();
        Some(wire::Inexact { everything: false, topic_ids, groups: self.torn_topics.contains(OFFSETS_TOPIC), reason })
    }
}

/// Whether this is a deleted topic of the link that can be restored.
pub(crate) fn is_restorable_in(image: &MetadataImage, link: LinkId, topic: &Topic) -> bool {
    topic.is_restorable() && image.link_purging(topic).is_some_and(|its| its.id == link)
}

/// Whether another link shares this topic with the same peer. Any other topic has no copy there that a group could go on reading.
fn is_in_sibling_link(links: &LinksImage, link: LinkId, topic: TopicId) -> bool {
    let both = links.get(link).zip(links.of_topic(topic));
    both.is_some_and(|(own, other)| own.id != other.id && own.peer_cluster == other.peer_cluster)
}

fn name_split_offsets(image: &MetadataImage, pairs: &BTreeSet<(String, TopicId)>) -> Option<wire::SplitOffsets> {
    let all: BTreeSet<_> = pairs.iter().filter_map(|(group, id)| Some((group, &image.topics.get(*id)?.name))).collect();
    let first = all.iter().take(SPLIT_OFFSETS_NAMED_MAX);
    let named =
        first.map(|&(group, topic)| wire::GroupAndTopic { group: group.clone(), topic: topic.clone() }).collect();
    (!all.is_empty()).then_some(wire::SplitOffsets { named, count: all.len() as u64 })
}

fn led_by(image: &MetadataImage, topic: &str, me: BrokerId) -> BTreeMap<TopicPartition, LeaderEpoch> {
    let Some(topic) = image.topics.by_name(topic) else { return BTreeMap::new() };
    let led = (0..).zip(topic.partitions.iter()).filter(|(_, state)| state.leader == Some(me));
    led.map(|(partition, state)| (TopicPartition { topic: topic.id, partition }, state.leader_epoch)).collect()
}

fn hold(
    image: &MetadataImage,
    (holder, extent): (LinkId, &Extent),
    scope: &wire::Scope,
    request: &wire::CutRequest,
) -> Hold {
    let link = image.links.get(holder);
    let topics = extent.topics().filter_map(|(id, _)| image.topics.get(id));
    Hold {
        cut: request.id,
        ms: request.hold_ms.into(),
        topics: topics.map(|topic| topic.name.clone()).collect(),
        is_for_backup: false,
        may_be_partial: scope.may_be_partial,
        has_groups: !scope.groups.is_empty(),
        counted_ids: link.map(|link| link.terms.transactional_ids.clone()).unwrap_or_default(),
        counted_groups: Patterns(scope.groups.clone()),
        carried_ids: Patterns(scope.transactional_ids.clone()),
        is_exact: !scope.transactional_ids.is_empty() || link.is_some_and(|link| link.state != LinkState::Owning),
    }
}

fn committed(offsets: GroupOffsets, is_wanted: impl Fn(TopicPartition) -> bool) -> Vec<wire::CommittedOffset> {
    let offsets = offsets.into_iter().filter_map(|((topic, partition), committed)| {
        let at = TopicPartition { topic: TopicId(topic), partition: u32::try_from(partition).ok()? };
        let groups::Committed { offset, leader_epoch, metadata } = committed;
        let (topic_id, partition) = (topic_id_bytes(at.topic), at.partition);
        is_wanted(at).then_some(wire::CommittedOffset { topic_id, partition, offset, leader_epoch, metadata })
    });
    offsets.collect()
}

/// The offsets of a group in the partitions of the cut, and its members.
fn group_offsets(extent: &Extent, group: String, state: GroupState) -> wire::GroupOffsets {
    let member = |record: Record| wire::MemberRecord { key: record.key, value: record.value.unwrap_or_default() };
    wire::GroupOffsets {
        group,
        offsets: committed(state.offsets, |at| extent.contains(at)),
        members: state.members.into_iter().map(member).collect(),
        is_unchanged: false,
    }
}

/// What a transaction coordinator has answered to a [`LinkRequest`].
pub(crate) fn transactions_outcome(
    at: TopicPartition,
    answer: Answer<transactions::Coordinator>,
) -> Result<LinkResponse, ApiError> {
    let refusal = match answer {
        Ok(transactions::Response::Link(Ok(response))) => return Ok(response),
        Ok(transactions::Response::Link(Err(refusal))) => refusal,
        other => return Err(unanswered(TRANSACTIONS_TOPIC, at, other.err())),
    };
    let code = match refusal {
        LinkRefusal::NotHeld => ErrorCode::CoordinatorLoading,
        LinkRefusal::TooManyHolds => ErrorCode::Overloaded,
        LinkRefusal::Stuck(_) | LinkRefusal::StillOpen(_) => ErrorCode::TransactionEnding,
        LinkRefusal::NotAMirror => ErrorCode::WrongLinkState,
        LinkRefusal::BadState(_) => ErrorCode::InvalidRequest,
    };
    Err(ApiError::new(code, format!("partition {} of {TRANSACTIONS_TOPIC}: {refusal}", at.partition)))
}

/// What a group coordinator has answered to a [`groups::LinkRequest`].
pub(crate) fn groups_outcome(at: TopicPartition, answer: Answer) -> Result<groups::LinkResponse, ApiError> {
    let refusal = match answer {
        Ok(groups::Response::Link(Ok(response))) => return Ok(response),
        Ok(groups::Response::Link(Err(refusal))) => refusal,
        other => return Err(unanswered(OFFSETS_TOPIC, at, other.err())),
    };
    let code = match refusal {
        groups::LinkRefusal::NotAMirror => ErrorCode::WrongLinkState,
        groups::LinkRefusal::Overtaken => ErrorCode::StaleCoordinator,
        groups::LinkRefusal::Full(_) => ErrorCode::GroupFull,
        groups::LinkRefusal::NotRestoring(_) => ErrorCode::WrongBackupState,
    };
    Err(ApiError::new(code, format!("partition {} of {OFFSETS_TOPIC}: {refusal}", at.partition)))
}

fn unanswered(topic: &str, at: TopicPartition, error: Option<KafkaError>) -> ApiError {
    let (code, why) = match error {
        Some(KafkaError::NotCoordinator) => (ErrorCode::NotCoordinator, "another broker leads it"),
        Some(KafkaError::CoordinatorLoadInProgress) => (ErrorCode::CoordinatorLoading, "its coordinator is loading"),
        Some(KafkaError::CoordinatorNotAvailable) => (ErrorCode::Overloaded, "its coordinator has too much to do"),
        _ => (ErrorCode::Internal, "its coordinator has failed"),
    };
    ApiError::new(code, format!("partition {} of {topic}: {why}", at.partition))
}
