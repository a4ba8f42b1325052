//! One cluster as a coordinator sees it: a controller, and one broker with logs, offsets and transactional ids.

use bytes::Bytes;
use cuts::Extent;
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::links::{Link, LinkState, Rewind, RewindTo, Terms};
use protocol::metadata::names::coordinator_index;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use protocol::metadata::record::*;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::links;
use protocol::rpc::pb::admin::v1::{
    ChangeLinkRequest, ChangeLinkResponse, EndEpochs, RestoreEpochs, ShowEpochs, change_link_request::Change,
};
use protocol::rpc::pb::cuts::v1::{
    CommittedOffset, Coordinated, CutRequest, CutResponse, DeletedTopic, GroupOffsets, Ties,
};
use protocol::rpc::pb::cuts::v1::{PartitionEnd, SplitOffsets, Step, TopicEnds, TransactionalId};
use protocol::rpc::pb::links::v1::{BrokerRequest, BrokerResponse, FoundEnd, PartitionSurvey, SurveyResponse};
use protocol::rpc::pb::links::v1::{GroupsOfDeletedTopics, TopicOffsets, TopicSurvey, broker_request::Request};
use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::testing::{Cluster, id};
use crate::context::partitions_of;
use crate::{Coordinator, Gate, Record};

/// A record of a transaction, or its commit marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) epoch: u32,
    pub(super) transaction: u64,
    pub(super) is_commit: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Log {
    pub(super) start: u64,
    pub(super) entries: Vec<Entry>,
}

impl Log {
    pub(super) fn end(&self) -> u64 {
        self.start + self.entries.len() as u64
    }

    pub(super) fn get(&self, offset: u64) -> Option<Entry> {
        self.entries.get(offset.checked_sub(self.start)? as usize).copied()
    }

    pub(super) fn trim(&mut self, before: u64) {
        let start = before.clamp(self.start, self.end());
        self.entries.drain(..(start - self.start) as usize);
        self.start = start;
    }

    pub(super) fn committed(&self) -> Vec<u64> {
        self.entries.iter().filter(|entry| entry.is_commit).map(|entry| entry.transaction).collect()
    }
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    pub(super) coordinator: Coordinator,
    /// Counts its coordinators.
    pub(super) epoch: u64,
    pub(super) records: Vec<Record>,
    pub(super) gate: Gate,
    pub(super) logs: BTreeMap<TopicPartition, Log>,
    /// What the fetcher has found.
    pub(super) copies: BTreeMap<TopicPartition, PartitionSurvey>,
    pub(super) groups: Vec<GroupOffsets>,
    /// What its group coordinators report.
    pub(super) deleted_topics: Vec<DeletedTopic>,
    /// What they were last told.
    pub(super) imported_deleted: Option<GroupsOfDeletedTopics>,
    pub(super) transactional_ids: Vec<TransactionalId>,
    pub(super) open_transactions: u64,
    /// Until then a cut holds commits.
    pub(super) held_until: Millis,
    pub(super) set_aside: u64,
    /// The source's leader epoch in the last order to rewind.
    pub(super) rewound_for_epoch: Option<u32>,
    /// Partitions whose leader does not answer for them.
    pub(super) offline: BTreeSet<TopicPartition>,
    pub(super) is_short_of_room: bool,
    pub(super) is_owner_open: bool,
    /// By the controllers' time, for the deleted topics that are not kept for the other cluster.
    pub(super) is_grace_over: bool,
    pub(super) is_link_unstored: bool,
    pub(super) refuses_holds: bool,
    pub(super) refuses_links: bool,
    pub(super) refuses_all_but_rights: bool,
    pub(super) refuses_rewinds: bool,
    pub(super) refuses_topics: bool,
    /// A partition of `__consumer_offsets` that cannot be written.
    pub(super) unwritable: Option<u32>,
    pub(super) is_transaction_log_down: bool,
    pub(super) unmarked_topics: Vec<String>,
    pub(super) split_offsets: Option<SplitOffsets>,
    pub(super) ties: Ties,
    /// Below which offset the first partition of each topic has forgotten tombstones. None: the leaders do not say.
    pub(super) forgotten: Option<u64>,
    pub(super) compacted_to: u64,
}

fn offsets_in(topics: &[TopicOffsets]) -> Vec<(TopicPartition, u64)> {
    let mut offsets = Vec::new();
    for of in topics {
        let topic = topic_id(&of.topic_id).unwrap();
        offsets.extend(of.partitions.iter().map(|at| (TopicPartition { topic, partition: at.partition }, at.offset)));
    }
    offsets
}

impl Site {
    pub(super) fn new(number: u8) -> Self {
        let mut cluster = Cluster::new(number);
        cluster.create(id(50), OFFSETS_TOPIC);
        cluster.create(id(51), TRANSACTIONS_TOPIC);
        Self {
            coordinator: Coordinator::new(cluster.image.clone(), 0),
            cluster,
            epoch: 0,
            records: Vec::new(),
            gate: Gate::default(),
            logs: BTreeMap::new(),
            copies: BTreeMap::new(),
            groups: Vec::new(),
            deleted_topics: Vec::new(),
            imported_deleted: None,
            transactional_ids: Vec::new(),
            open_transactions: 0,
            held_until: 0,
            set_aside: 0,
            rewound_for_epoch: None,
            offline: BTreeSet::new(),
            is_short_of_room: false,
            is_owner_open: false,
            is_grace_over: false,
            is_link_unstored: false,
            refuses_holds: false,
            refuses_links: false,
            refuses_all_but_rights: false,
            refuses_rewinds: false,
            refuses_topics: false,
            unwritable: None,
            is_transaction_log_down: false,
            unmarked_topics: Vec::new(),
            split_offsets: None,
            forgotten: None,
            compacted_to: 0,
            ties: Ties { span_ms: u64::MAX, ..Ties::default() },
        }
    }

    pub(super) fn link(&self) -> Option<&Link> {
        self.cluster.image.links.iter().next()
    }

    pub(super) fn state(&self) -> Option<LinkState> {
        self.link().map(|link| link.state)
    }

    pub(super) fn log(&self, at: TopicPartition) -> Log {
        self.logs.get(&at).cloned().unwrap_or_default()
    }

    pub(super) fn leader_epoch(&self, at: TopicPartition) -> u32 {
        self.cluster.image.topics.partition(at).unwrap().leader_epoch.0
    }

    pub(super) fn takes_writes(&self, at: TopicPartition, now: Millis) -> bool {
        let image = &self.cluster.image;
        let is_allowed =
            |link: &Link| link.writing(self.gate.permits(link.id).map(|all| all.of_topic(at.topic)), now).is_allowed();
        let is_open = image.links.of_topic(at.topic).is_none_or(is_allowed) && !image.links.foreign_log(at).is_waiting;
        image.topics.partition(at).is_some() && is_open
    }

    /// The offset that the one group has committed.
    pub(super) fn offset(&self) -> Option<i64> {
        Some(self.groups.first()?.offsets.first()?.offset)
    }

    pub(super) fn commit_offset(&mut self, at: TopicPartition, offset: u64) {
        let (topic_id, partition, offset) = (topic_id_bytes(at.topic), at.partition, offset as i64);
        let offsets = vec![CommittedOffset { topic_id, partition, offset, leader_epoch: -1, metadata: String::new() }];
        self.groups = vec![GroupOffsets { group: "shop.billing".to_owned(), offsets, ..GroupOffsets::default() }];
    }

    pub(super) fn begin_producer(&mut self) {
        self.transactional_ids =
            vec![TransactionalId { id: "shop.app".to_owned(), record_value: Bytes::from("state") }];
    }

    pub(super) fn end(&self, at: TopicPartition) -> PartitionEnd {
        let log = self.logs.get(&at);
        PartitionEnd {
            partition: at.partition,
            high_watermark: log.map_or(0, Log::end),
            last_epoch: log.and_then(|log| log.entries.last()).map(|entry| entry.epoch),
            log_start: log.map_or(0, |log| log.start),
            leader_epoch: self.leader_epoch(at),
            is_settled: true,
            forgotten: self.forgotten.map(|below| if at.partition == 0 { below } else { 0 }),
            compacted_to: self.compacted_to,
            plain_from: Some(
                log.and_then(|log| Some(log.start + 1 + log.entries.iter().rposition(|it| it.is_commit)? as u64))
                    .unwrap_or(0),
            ),
        }
    }

    pub(super) fn online(&self) -> Vec<TopicPartition> {
        let all = self.link().into_iter().flat_map(|link| partitions_of(&self.cluster.image, link.id));
        all.map(|(at, _)| at).filter(|at| !self.offline.contains(at)).collect()
    }

    pub(super) fn command(&mut self, request: ChangeLinkRequest) -> Result<ChangeLinkResponse, ApiError> {
        let link = links::link_id(&request.link_id)?;
        if self.cluster.image.links.get(link).map_or(0, |link| link.step) != request.step {
            return Err(ApiError::new(ErrorCode::WrongLinkState, "another step"));
        }
        match request.change {
            Some(change) if self.refuses_all_but_rights && !matches!(change, Change::MirrorAccess(_)) => {
                return Err(ApiError::new(ErrorCode::Timeout, "no controller answers"));
            }
            Some(Change::Set(_)) if self.refuses_links => {
                return Err(ApiError::new(ErrorCode::LinkClash, "it clashes"));
            }
            Some(Change::Set(record)) => {
                self.cluster.apply(Fact::LinkSet(Link { step: request.step + 1, ..links::link(&record)? }));
            }
            Some(Change::Remove(_)) => self.cluster.apply(Fact::LinkRemoved(LinkRemoved { link })),
            Some(Change::MirrorTopic(_)) if self.refuses_topics => {
                return Err(ApiError::new(ErrorCode::Timeout, "no answer"));
            }
            Some(Change::MirrorTopic(request)) => self.cluster.mirror_topic(request),
            Some(Change::RecreateTopic(request)) => {
                let topic = topic_id(&request.topic_id)?;
                self.cluster.create(topic, &request.name);
                self.cluster.grow(topic, request.source_epochs.len());
                self.cluster.apply(Fact::TopicLinked(TopicLinked { topic, link: Some(link) }));
            }
            Some(Change::RecreatePartitions(order)) => {
                self.cluster.grow(topic_id(&order.topic_id)?, order.total as usize)
            }
            Some(Change::RestoreEpochs(order)) => self.restore_epochs(order),
            Some(Change::EndEpochs(order)) => self.end_epochs(&order),
            Some(Change::ShowEpochs(order)) => self.show_epochs(&order),
            Some(Change::MirrorAccess(request)) => self.cluster.mirror_access(request),
            Some(Change::DeleteMirror(request)) => self.cluster.delete(topic_id(&request.topic_id)?),
            Some(Change::PurgeCopies(request)) => self.purge_if_due(request.topic_ids),
            Some(Change::InheritConfigs(request)) => {
                for config in request.configs {
                    let resource = ConfigResource::Topic(topic_id(&config.topic_id)?);
                    match config.new_value {
                        Some(value) => self.cluster.set(resource, &config.key, &value),
                        None => self.cluster.apply(Fact::ConfigUnset(ConfigUnset { resource, key: config.key })),
                    }
                }
            }
            Some(Change::Rewind(_)) if self.refuses_rewinds => {
                return Err(ApiError::new(ErrorCode::Timeout, "no answer"));
            }
            Some(Change::Rewind(rewinds)) => {
                for order in rewinds.partitions {
                    let at = TopicPartition { topic: topic_id(&order.topic_id)?, partition: order.partition };
                    let to = if order.is_empty { RewindTo::Empty(order.offset) } else { RewindTo::End(order.offset) };
                    self.rewind(at, Rewind { number: order.number, to });
                    self.rewound_for_epoch = order.source_epoch;
                }
            }
            Some(Change::AwaitPartitions(order)) => {
                let (topic, partitions, is_waiting) = (topic_id(&order.topic_id)?, order.partitions, order.is_waiting);
                self.cluster.apply(Fact::PartitionsWaiting(PartitionsWaiting { topic, partitions, is_waiting }));
            }
            None => self.cluster.note_prefixes(&request),
        }
        Ok(ChangeLinkResponse { batch_no: self.cluster.image.batch_no.0 })
    }

    fn end_epochs(&mut self, order: &EndEpochs) {
        let bump = |partition| PartitionChange { partition, bump_leader_epoch: true, ..Default::default() };
        let topic = topic_id(&order.topic_id).unwrap();
        for ended in &order.partitions {
            while self.leader_epoch(TopicPartition { topic, partition: ended.partition }) <= ended.leader_epoch {
                let changes = vec![bump(ended.partition)];
                self.cluster.apply(Fact::PartitionsChanged(PartitionsChanged { topic, changes }));
            }
        }
    }

    fn show_epochs(&mut self, order: &ShowEpochs) {
        let topic = topic_id(&order.topic_id).unwrap();
        for shown in &order.partitions {
            let log = self.cluster.image.links.foreign_log(TopicPartition { topic, partition: shown.partition });
            if log.can_show(shown.leader_epoch) {
                let partitions =
                    vec![ShownPartition { partition: shown.partition, epoch: LeaderEpoch(shown.leader_epoch) }];
                self.cluster.apply(Fact::EpochsShown(EpochsShown { topic, partitions }));
            }
        }
    }

    fn restore_epochs(&mut self, order: RestoreEpochs) {
        let topic = topic_id(&order.topic_id).unwrap();
        for (partition, own_from) in (0..).zip(order.own_from.into_iter().map(LeaderEpoch)) {
            if self.cluster.image.links.foreign_log(TopicPartition { topic, partition }).own_from < own_from {
                let partitions = vec![RaisedEpoch { partition, own_from }];
                self.cluster.apply(Fact::EpochsRaised(EpochsRaised { topic, partitions }));
            }
        }
        self.show_epochs(&ShowEpochs { topic_id: order.topic_id, partitions: order.shown });
    }

    fn purge_if_due(&mut self, mut ids: Vec<Bytes>) {
        let image = &self.cluster.image;
        ids.retain(|id| {
            let topic = image.topics.get(topic_id(id).unwrap());
            topic.is_some_and(|topic| self.is_grace_over || image.link_keeping(topic).is_some())
        });
        self.purge(&ids);
    }

    pub(super) fn purge(&mut self, ids: &[Bytes]) {
        for topic in ids.iter().map(|id| topic_id(id).unwrap()) {
            self.cluster.apply(Fact::TopicPurged(TopicPurged { topic }));
            self.logs.retain(|at, _| at.topic != topic);
        }
    }

    pub(super) fn rewind(&mut self, at: TopicPartition, rewind: Rewind) {
        let partitions = vec![RewoundPartition { partition: at.partition, rewind }];
        self.cluster.apply(Fact::PartitionsRewound(PartitionsRewound { topic: at.topic, partitions }));
        self.copies.remove(&at);
        let log = self.logs.entry(at).or_default();
        let before = log.entries.len();
        match rewind.to {
            RewindTo::End(end) => log.entries.truncate((end - log.start) as usize),
            RewindTo::Empty(start) => *log = Log { start, entries: Vec::new() },
        }
        self.set_aside += (before - log.entries.len()) as u64;
    }

    pub(super) fn handle_broker_request(
        &mut self,
        request: BrokerRequest,
        now: Millis,
    ) -> Result<BrokerResponse, ApiError> {
        let link = links::link_id(&request.link_id)?;
        let mut response = BrokerResponse { batch_no: self.cluster.image.batch_no.0, ..BrokerResponse::default() };
        match request.request.unwrap() {
            Request::Cut(step) => {
                self.gate.took_part(link, step.id, now);
                self.held_until = if step.step() == Step::Release { 0 } else { now + 10 };
                let extent = Extent::of(&self.cluster.image, link).fingerprint();
                response.cut = Some(CutResponse { extent, batch_no: response.batch_no, ..self.cut(&step) });
            }
            Request::Survey(_) => {
                let permit_turn = self.gate.permit(link).map(|permit| permit.turn);
                let (topics, is_short_of_room) = (self.survey(), self.is_short_of_room);
                response.survey = Some(SurveyResponse { permit_turn, topics, is_short_of_room, ..Default::default() });
            }
            Request::Grant(grant) => {
                self.gate.grant(link, &grant);
                self.is_owner_open = grant.is_owner_open;
                response.is_link_unstored = self.is_link_unstored;
            }
            Request::FindEnds(search) => {
                response.ends =
                    offsets_in(&search.from).into_iter().map(|(at, from)| self.find_end(at, from)).collect();
            }
            Request::FindNames(wanted) => {
                response.found_name = self.find_name(&links::terms(&wanted.terms.unwrap())?)?
            }
            Request::Trim(trim) => {
                for (at, before) in offsets_in(&trim.before) {
                    self.logs.entry(at).or_default().trim(before);
                }
            }
            _ if self.link().is_some_and(|link| link.state.owns() && link.awaited.is_empty()) => {
                return Err(ApiError::new(ErrorCode::WrongLinkState, "it owns"));
            }
            Request::ImportOffsets(import) => {
                if self.unwritable.is_some_and(|partition| import.partitions.contains(&partition)) {
                    return Err(ApiError::new(ErrorCode::CoordinatorLoading, "it is loading"));
                }
                let count = self.cluster.image.topics.by_name(OFFSETS_TOPIC).unwrap().partitions.len();
                self.groups.retain(|old| !import.partitions.contains(&coordinator_index(&old.group, count)));
                self.groups.extend(import.groups);
                self.imported_deleted = import.deleted;
            }
            Request::ImportTransactions(_) if self.is_transaction_log_down => {
                return Err(ApiError::new(ErrorCode::CoordinatorLoading, "it is loading"));
            }
            Request::ImportTransactions(import) => {
                self.transactional_ids.retain(|old| self.cluster.image.links.of_transactional_id(&old.id).is_none());
                self.transactional_ids.extend(import.ids);
            }
        }
        Ok(response)
    }

    fn cut(&self, step: &CutRequest) -> CutResponse {
        let coordinators = vec![Coordinated { partition: 0, leader_epoch: 0, version: 0 }];
        let topic = if step.step() == Step::Offsets { OFFSETS_TOPIC } else { TRANSACTIONS_TOPIC };
        let is_awaited = self.link().is_some_and(|link| link.awaited.has(topic, 0));
        match step.step() {
            Step::Hold | Step::Offsets | Step::Release if is_awaited => CutResponse::default(),
            Step::Hold if self.refuses_holds => CutResponse::default(),
            Step::Hold => {
                let is_wanted = step.scope.as_ref().is_some_and(|scope| !scope.transactional_ids.is_empty());
                let transactional_ids = if is_wanted { self.transactional_ids.clone() } else { Vec::new() };
                let (open_transactions, unmarked_topics) = (self.open_transactions, self.unmarked_topics.clone());
                CutResponse {
                    coordinators,
                    transactional_ids,
                    open_transactions,
                    unmarked_topics,
                    ties: Some(self.ties.clone()),
                    ..CutResponse::default()
                }
            }
            Step::Offsets => {
                let (groups, deleted_topics) = (self.groups.clone(), self.deleted_topics.clone());
                let split_offsets = self.split_offsets.clone();
                CutResponse { coordinators, groups, deleted_topics, split_offsets, ..CutResponse::default() }
            }
            Step::Ends => CutResponse { topics: self.ends(&self.online()), ..CutResponse::default() },
            _ => CutResponse { coordinators, ..CutResponse::default() },
        }
    }

    pub(super) fn ends(&self, partitions: &[TopicPartition]) -> Vec<TopicEnds> {
        let end =
            |at: &TopicPartition| TopicEnds { topic_id: topic_id_bytes(at.topic), partitions: vec![self.end(*at)] };
        partitions.iter().map(end).collect()
    }

    fn survey(&self) -> Vec<TopicSurvey> {
        let of = |at: TopicPartition| {
            let copy = self.copies.get(&at).cloned().unwrap_or_default();
            let rewinds = self.cluster.image.links.foreign_log(at).rewinds();
            let own_from = self.cluster.image.links.foreign_log(at).own_from.0;
            let own_start = self
                .logs
                .get(&at)
                .and_then(|log| Some(log.start + log.entries.iter().position(|it| it.epoch >= own_from)? as u64));
            PartitionSurvey { end: Some(self.end(at)), rewinds, own_start, ..copy }
        };
        let of_topic = |partitions: &[TopicPartition]| TopicSurvey {
            topic_id: topic_id_bytes(partitions[0].topic),
            partitions: partitions.iter().copied().map(of).collect(),
        };
        self.online().chunk_by(|one, other| one.topic == other.topic).map(of_topic).collect()
    }

    fn find_name(&self, terms: &Terms) -> Result<String, ApiError> {
        if self.is_transaction_log_down {
            return Err(ApiError::new(ErrorCode::CoordinatorLoading, "it is loading"));
        }
        let is_added = |id: &&String| {
            terms.transactional_ids.matches(id) && self.cluster.image.links.of_transactional_id(id).is_none()
        };
        Ok(self.transactional_ids.iter().map(|state| &state.id).find(is_added).cloned().unwrap_or_default())
    }

    fn find_end(&self, at: TopicPartition, from: u64) -> FoundEnd {
        let log = self.log(at);
        let high_watermark = log.end();
        let end = (from..high_watermark).find(|offset| log.get(*offset).unwrap().is_commit).unwrap_or(high_watermark);
        let open = end.checked_sub(1).and_then(|last| log.get(last)).filter(|entry| !entry.is_commit);
        let open_producers = open.map(|entry| entry.transaction as i64).into_iter().collect();
        FoundEnd {
            topic_id: topic_id_bytes(at.topic),
            partition: at.partition,
            end,
            high_watermark,
            open_producers,
            compacted_to: 0,
        }
    }
}
