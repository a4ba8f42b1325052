//! A backup, and a cluster whose controller, coordinators and logs do just enough for a restore.

use access::scram::{Credential, ScramMechanism};
use access::{Change as AccessChange, Principal, Secret};
use archive::testing::{Scribe, TestHost, block_on, keys, partition};
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending, ready};
use parking_lot::Mutex;
use protocol::batch::{self, Header};
use protocol::error::{ApiError, ErrorCode};
use protocol::extract::{Extract, ExtractRequest};
use protocol::ids::{BrokerEpoch, BrokerId, LeaderEpoch, TopicId, TopicPartition};
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::configs::synonyms::resolve;
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::*;
use protocol::rpc::commands::{AdminCommand, AdminOutcome};
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::archive::v1::CatalogConfigs;
use protocol::rpc::pb::archivist::v1::broker_request::Request;
use protocol::rpc::pb::archivist::v1::{BrokerRequest, BrokerResponse, GroupNow, StoreChecked};
use protocol::rpc::pb::backup::v1::{RestoreBackupRequest, RestoreBackupResponse, TopicChoice};
use protocol::rpc::pb::cuts::v1::{GroupOffsets, PartitionEnd, TopicEnds};
use protocol::rpc::{access as rights, backup, convert};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::{Append, Asker, Cluster, Notes, OnDamage, Plan, Shape, Share, Source, Target};

/// It leads every partition.
pub(crate) const LEADER: BrokerId = BrokerId(1);

pub(crate) fn id(number: u8) -> TopicId {
    partition(number, 0).topic
}

pub(crate) fn entries(configs: &[(&str, &str)]) -> Vec<wire::ConfigEntry> {
    configs
        .iter()
        .map(|(key, value)| wire::ConfigEntry { key: (*key).to_owned(), value: (*value).to_owned() })
        .collect()
}

pub(crate) fn password(key: u8) -> Credential {
    Credential::stored(ScramMechanism::Sha256, 4_096, vec![1; 8], [vec![key; 32], vec![2; 32]]).unwrap()
}

pub(crate) fn whole() -> RestoreBackupRequest {
    RestoreBackupRequest { store: "far".to_owned(), ..Default::default() }
}

pub(crate) fn topic(name: &str, new_name: &str) -> RestoreBackupRequest {
    RestoreBackupRequest {
        topics: vec![TopicChoice { name: name.to_owned(), new_name: new_name.to_owned() }],
        ..whole()
    }
}

#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) image: MetadataImage,
    /// Commands and resets that were carried out.
    pub(crate) changes: usize,
    /// The controller refuses changes once there have been so many.
    pub(crate) changes_max: Option<usize>,
    pub(crate) free_bytes: u64,
    pub(crate) is_restricted: bool,
    /// What the leader answers to a survey.
    pub(crate) ends: Vec<TopicEnds>,
    pub(crate) groups: BTreeMap<String, GroupNow>,
    pub(crate) resets: Vec<GroupOffsets>,
}

impl State {
    pub(crate) fn apply(&mut self, fact: Fact) {
        self.image.fold(&fact);
        self.image.batch_no = self.image.batch_no.next();
    }

    pub(crate) fn set(&mut self, resource: ConfigResource, key: &str, value: &str) {
        self.apply(Fact::ConfigSet(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() }));
    }

    pub(crate) fn set_password(&mut self, user: &str, credential: Credential) {
        self.apply(Fact::AccessChanged(AccessChange::CredentialSet { user: user.to_owned(), credential }));
    }

    pub(crate) fn create(&mut self, topic: TopicId, name: &str, partitions: usize) {
        self.apply(Fact::TopicCreated(TopicCreated {
            topic,
            name: name.to_owned(),
            replication_factor: 1,
            created_ms: 0,
        }));
        let one =
            Assignment { replicas: vec![LEADER], isr: vec![LEADER], leader: Some(LEADER), ..Assignment::default() };
        self.apply(Fact::PartitionsCreated(PartitionsCreated { topic, first: 0, assignments: vec![one; partitions] }));
    }

    pub(crate) fn elect_again(&mut self, at: TopicPartition) {
        let change = PartitionChange { partition: at.partition, bump_leader_epoch: true, ..Default::default() };
        self.apply(Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes: vec![change] }));
    }

    fn configure(
        &mut self,
        resource: ConfigResource,
        set: &[wire::ConfigEntry],
        unset: &[String],
    ) -> Result<(), ApiError> {
        let set = set.iter().map(|entry| (entry.key.clone(), Some(entry.value.clone())));
        let changes = set.chain(unset.iter().map(|key| (key.clone(), None))).collect();
        for (key, value) in resolve(&self.image, resource, changes)? {
            match value {
                Some(value) => self.set(resource, &key, &value),
                None if self.image.configs.get(resource, &key).is_none() => {}
                None => self.apply(Fact::ConfigUnset(ConfigUnset { resource, key })),
            }
        }
        Ok(())
    }

    fn begin(&mut self, begin: wire::BeginRestore) -> Result<(), ApiError> {
        let named = begin.prefixes.iter().filter_map(protocol::rpc::links::known_prefix);
        for known in self.image.cluster.prefixes_to_learn(named) {
            self.apply(Fact::PrefixLearned(known));
        }
        if begin.producer_prefix == u32::from(self.image.cluster.producer_prefix()) {
            let prefix = self.image.cluster.next_prefix().unwrap();
            self.apply(Fact::ProducerPrefixChosen(ProducerPrefixChosen { prefix }));
        }
        let restore = backup::restore(&begin.restore.unwrap())?;
        match self.image.backup.running_restore() {
            Some(running) => assert_eq!(*running, restore),
            None => self.apply(Fact::RestoreBegan(restore.clone())),
        }
        for asked in begin.topics {
            let source = convert::topic_id(&asked.source_id)?;
            let topic = if restore.is_whole { source } else { id(100 + self.image.backup.restoring.size() as u8) };
            self.create(topic, &asked.name, asked.partitions.len());
            self.configure(ConfigResource::Topic(topic), &asked.configs, &[])?;
            let log = |one: &wire::RestoredPartition| RestoredLog {
                start: one.start,
                own_from: LeaderEpoch(one.last_epoch + LINK_EPOCH_GAP),
            };
            let partitions = asked.partitions.iter().map(log).collect();
            self.apply(Fact::TopicRestoring(TopicRestoring { topic, source, partitions }));
        }
        Ok(())
    }

    /// Returns whether the command only validates.
    fn decide(&mut self, command: AdminCommand) -> Result<bool, ApiError> {
        match command {
            AdminCommand::AlterConfigs(request) => {
                let topic = self.image.topics.by_name(&request.name).map(|topic| ConfigResource::Topic(topic.id));
                self.configure(topic.unwrap_or(ConfigResource::Cluster), &request.set, &request.unset)?;
                Ok(request.validate_only)
            }
            AdminCommand::AlterUsers(request) => {
                request.set.iter().for_each(|one| self.set_password(&one.user, rights::credential(one).unwrap()));
                Ok(false)
            }
            AdminCommand::AlterAcls(request) => {
                for acl in &request.add {
                    self.apply(Fact::AccessChanged(AccessChange::AclAdded(rights::acl(acl)?)));
                }
                Ok(request.validate_only)
            }
            AdminCommand::AlterQuotas(request) => {
                for quota in &request.set {
                    let (entity, kind) = rights::quota_key(quota)?;
                    self.apply(Fact::AccessChanged(AccessChange::QuotaSet { entity, kind, value: quota.value }));
                }
                Ok(request.validate_only)
            }
            AdminCommand::ChangeBackup(wire::ChangeBackupRequest {
                change: Some(wire::change_backup_request::Change::BeginRestore(begin)),
                validate_only,
            }) => self.begin(begin).map(|()| validate_only),
            AdminCommand::ChangeBackup(wire::ChangeBackupRequest {
                change: Some(wire::change_backup_request::Change::EndRestore(end)),
                validate_only,
            }) => {
                let (id, is_cancelled) = (backup::restore_id(&end.id)?, end.cancel);
                self.apply(Fact::RestoreEnded(RestoreEnded { id, is_cancelled, skipped_records: 0, at_ms: 1 }));
                Ok(validate_only)
            }
            other => panic!("a plan gave {other:?}"),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Site(pub(crate) Mutex<State>);

impl Cluster for Site {
    fn image(&self) -> Arc<MetadataImage> {
        Arc::new(self.0.lock().image.clone())
    }

    fn command(&self, command: AdminCommand) -> BoxFuture<'_, Result<AdminOutcome, ApiError>> {
        let mut state = self.0.lock();
        let mut draft = State { image: state.image.clone(), ..State::default() };
        let outcome = match draft.decide(command) {
            Ok(false) if state.changes_max == Some(state.changes) => {
                Err(ApiError::new(ErrorCode::Timeout, "no answer"))
            }
            Ok(false) => {
                state.image = draft.image;
                state.changes += 1;
                Ok(())
            }
            outcome => outcome.map(drop),
        };
        ready(outcome.map(|()| AdminOutcome::ChangeBackup(Default::default()))).boxed()
    }

    fn ask_broker(&self, _: BrokerId, request: BrokerRequest) -> BoxFuture<'_, Result<BrokerResponse, ApiError>> {
        let (mut state, mut response) = (self.0.lock(), BrokerResponse::default());
        match request.request.unwrap() {
            Request::CheckStore(_) => response.store_checked = Some(StoreChecked { free_bytes: state.free_bytes }),
            Request::ReadGroups(read) => {
                response.groups_now.push(state.groups.get(&read.groups[0]).cloned().unwrap_or_default());
            }
            Request::ResetOffsets(reset) => {
                state.changes += 1;
                state.resets.extend(reset.groups);
            }
            Request::SurveyRestore(_) => {
                response.restore_survey = Some(Notes::default().survey(Default::default(), state.ends.clone()));
            }
            other => panic!("a plan asked {other:?}"),
        }
        ready(Ok(response)).boxed()
    }

    fn expect_super_user(&self, action: &str) -> Result<(), ApiError> {
        if self.0.lock().is_restricted { Err(ApiError::new(ErrorCode::NotAuthorized, action)) } else { Ok(()) }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Log {
    pub(crate) start: u64,
    pub(crate) end: u64,
    pub(crate) bytes: Vec<u8>,
}

#[derive(Debug, Default)]
pub(crate) struct LogsState {
    pub(crate) logs: BTreeMap<TopicPartition, Log>,
    pub(crate) epochs: BTreeMap<TopicPartition, LeaderEpoch>,
    pub(crate) refusing: BTreeSet<TopicPartition>,
    pub(crate) unopened: BTreeSet<TopicPartition>,
    pub(crate) awaits_replicas: bool,
    /// Appends are taken, and never committed.
    pub(crate) is_frozen: bool,
    pub(crate) appends: usize,
    /// What the last append to each log has named.
    pub(crate) salvaged_in: BTreeMap<TopicPartition, u32>,
    /// This append is taken, and then fails.
    pub(crate) failing: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct Logs(pub(crate) Mutex<LogsState>);

impl Logs {
    pub(crate) fn log(&self, at: TopicPartition) -> Log {
        self.0.lock().logs.get(&at).cloned().unwrap_or_default()
    }

    pub(crate) fn ends(&self) -> Vec<TopicEnds> {
        let state = self.0.lock();
        let end = |(at, epoch): (&TopicPartition, &LeaderEpoch)| {
            let Log { start, end, .. } = state.logs.get(at).cloned().unwrap_or_default();
            let end = PartitionEnd {
                partition: at.partition,
                high_watermark: end,
                last_epoch: None,
                log_start: start,
                leader_epoch: epoch.0,
                is_settled: true,
                plain_from: None,
                forgotten: None,
                compacted_to: 0,
            };
            TopicEnds { topic_id: convert::topic_id_bytes(at.topic), partitions: vec![end] }
        };
        state.epochs.iter().map(end).collect()
    }
}

impl Target for Logs {
    fn shape(&self, at: TopicPartition) -> BoxFuture<'static, Result<Shape, ApiError>> {
        if self.0.lock().unopened.contains(&at) {
            return ready(Err(ApiError::new(ErrorCode::NotLeader, "not open"))).boxed();
        }
        let Log { start, end, bytes } = self.log(at);
        let all = bytes::Bytes::from(bytes);
        let epochs = batch::batches(&all).filter_map(|one| Header::parse(&one.unwrap()).unwrap().leader_epoch);
        let last_epoch = epochs.max();
        let state = self.0.lock();
        let (leader_epoch, awaits_replicas) = (state.epochs[&at], state.awaits_replicas);
        ready(Ok(Shape { leader_epoch, start, end, last_epoch, open: BTreeMap::new(), awaits_replicas })).boxed()
    }

    /// Gives one batch at a time.
    fn read_back(&self, request: ExtractRequest) -> BoxFuture<'static, Result<Extract, ApiError>> {
        let all = bytes::Bytes::from(self.log(request.at).bytes);
        let is_wanted = |one: &bytes::Bytes| Header::parse(one).unwrap().next_offset() > request.from;
        let batches = batch::batches(&all).map(Result::unwrap).find(is_wanted).unwrap_or_default();
        ready(Ok(Extract { leader_epoch: self.0.lock().epochs[&request.at], batches, ..Extract::default() })).boxed()
    }

    fn append(&self, append: Append) -> BoxFuture<'static, Result<u64, ApiError>> {
        let mut state = self.0.lock();
        state.appends += 1;
        state.salvaged_in.insert(append.at, append.salvaged_in);
        if state.is_frozen {
            return pending().boxed();
        }
        let (is_refused, fails) = (state.refusing.contains(&append.at), state.failing == Some(state.appends));
        let log = state.logs.entry(append.at).or_default();
        if is_refused || log.end != append.from {
            return ready(Err(ApiError::new(ErrorCode::NotEnoughReplicas, "refused"))).boxed();
        }
        log.end = append.infos.last().unwrap().header.next_offset();
        log.bytes.extend_from_slice(&append.batches);
        ready(if fails { Err(ApiError::new(ErrorCode::Timeout, "no answer")) } else { Ok(log.end) }).boxed()
    }

    fn trim(&self, before: Vec<(TopicPartition, u64)>) -> BoxFuture<'static, Result<(), ApiError>> {
        for (at, start) in before {
            self.0.lock().logs.entry(at).or_default().start = start;
        }
        ready(Ok(())).boxed()
    }
}

pub(crate) struct World {
    pub(crate) scribe: Scribe,
    pub(crate) source: Source,
    pub(crate) site: Site,
    pub(crate) logs: Logs,
    pub(crate) notes: Notes,
    pub(crate) asker: Asker,
}

impl World {
    /// The backup has no cut yet, and the topic `orders` with two partitions and three replicas. The brokers share a rack.
    pub(crate) fn new(brokers: u32) -> Self {
        let mut scribe = Scribe::new(true);
        scribe.create_topic(1, "orders", 2);
        (scribe.catalog.topics[0].replicas, scribe.catalog.topics[0].follows_goal) = (3, false);
        let source = Source { store: scribe.store.clone(), keys: keys(1), host: TestHost::new(7) };
        let (mut state, uuid) = (State { free_bytes: 1 << 30, ..State::default() }, id(200).0);
        let formed = ClusterFormed { cluster_id: uuid, incarnation: 1, metadata_version: METADATA_VERSION_MAX };
        state.apply(Fact::ClusterFormed(formed));
        for number in 1..=brokers {
            let at = BrokerRef { broker: BrokerId(number), epoch: BrokerEpoch(number.into()) };
            let (uuid, endpoint) = (id(200 + number as u8).0, Endpoint { host: format!("b{number}"), port: 9_092 });
            state.apply(Fact::BrokerRegistered(BrokerRegistered {
                broker: at.broker,
                epoch: at.epoch,
                process_id: uuid,
                internal: endpoint.clone(),
                client: endpoint,
                locality: "eu/dc1/r1".parse().unwrap(),
                directories: vec![uuid],
                min_metadata_version: 1,
                max_metadata_version: METADATA_VERSION_MAX,
                seen: BrokerView::default(),
                proof_admissible: false,
            }));
            state.apply(Fact::BrokerProved(at));
            state.apply(Fact::BrokerUnfenced(at));
        }
        state.apply(Fact::AccessChanged(AccessChange::SecretChosen(Secret(vec![7; 32]))));
        let (site, asker) = (Site(Mutex::new(state)), Asker { principal: Principal::user("ann"), wall_ms: 10_000 });
        Self { scribe, source, site, logs: Logs::default(), notes: Notes::default(), asker }
    }

    /// Writes ten records to each partition of `orders`, and takes a cut.
    pub(crate) fn round(&mut self) -> u64 {
        self.scribe.produce(partition(1, 0), 10);
        self.scribe.produce(partition(1, 1), 10);
        self.scribe.upload();
        self.scribe.cut(false)
    }

    pub(crate) fn back_up_settings(&mut self, configs: &[(&str, &str)]) {
        let kind = wire::ResourceKind::ResourceCluster.into();
        self.scribe.catalog.configs = vec![CatalogConfigs { kind, name: String::new(), configs: entries(configs) }];
    }

    pub(crate) fn image(&self) -> MetadataImage {
        self.site.0.lock().image.clone()
    }

    pub(crate) fn plan(&self, request: &RestoreBackupRequest) -> Result<Plan, ApiError> {
        let before = self.site.0.lock().changes;
        let plan = block_on(crate::plan(&self.source, &self.site, &self.asker, request));
        assert_eq!(self.site.0.lock().changes, before, "planning has changed something");
        plan
    }

    pub(crate) fn refusal(&self, request: &RestoreBackupRequest) -> ApiError {
        self.plan(request).unwrap_err()
    }

    pub(crate) fn restore(&self, request: &RestoreBackupRequest) -> Result<RestoreBackupResponse, ApiError> {
        block_on(self.plan(request)?.execute(&self.site))
    }

    /// The leader's share, whose epochs its logs take.
    pub(crate) fn share(&self) -> Share {
        let share = Share::of(&self.image(), LEADER).unwrap();
        self.logs.0.lock().epochs = share.partitions.iter().map(|(at, led)| (*at, led.leader_epoch)).collect();
        share
    }

    /// Fills for a while, and returns whether that has ended.
    pub(crate) fn fill(&self) -> bool {
        self.fill_reporting(&|_| {})
    }

    pub(crate) fn fill_reporting(&self, on_damage: OnDamage<'_>) -> bool {
        let share = self.share();
        let mut filling = Box::pin(crate::fill(&self.source, &self.logs, &share, &self.notes, on_damage));
        (0..1_000).any(|_| filling.as_mut().now_or_never().is_some())
    }
}

pub(crate) fn warns(response: &RestoreBackupResponse, text: &str) -> bool {
    response.warnings.iter().any(|warning| warning.contains(text))
}
