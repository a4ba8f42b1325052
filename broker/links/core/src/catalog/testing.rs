//! Clusters for the tests of catalogs: images that facts are applied to, and a controller that carries out what a follower asks for.

use super::{Followed, Follower, Reader, entry, of_image};
use access::scram::{Credential, ScramMechanism};
use access::{Acl, Change as AccessChange, Secret};
use protocol::ids::{BrokerEpoch, BrokerId, LinkId, Millis, TopicId, TopicPartition};
use protocol::metadata::draft::Fold;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState, Patterns, PeerKind, Terms};
use protocol::metadata::record::*;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use protocol::rpc::pb::link::v1::{Catalog, CatalogTopic};
use protocol::rpc::{access as rights, convert};

pub(crate) const OVER_TLS: Reader<'static> = Reader { is_encrypted: true, login: "shop-link" };

pub(crate) fn id(number: u8) -> TopicId {
    convert::topic_id(&[number; 16]).expect("it has 16 bytes")
}

pub(crate) fn patterns(list: &[&str]) -> Patterns {
    Patterns(list.iter().map(|pattern| (*pattern).to_owned()).collect())
}

pub(crate) fn terms() -> Terms {
    Terms {
        topics: patterns(&["shop.*"]),
        groups: patterns(&["shop.*"]),
        users: patterns(&["shop*"]),
        ..Terms::default()
    }
}

/// Reads `EFFECT USER OPERATION RESOURCE NAME`, where a name that ends in `*` is a prefix.
pub(crate) fn acl(text: &str) -> Acl {
    let words: Vec<String> = text.split(' ').map(str::to_owned).collect();
    let [effect, user, operation, resource, name] = words.try_into().expect("five words");
    let prefix = name.strip_suffix('*').filter(|prefix| !prefix.is_empty());
    let (pattern, name) = prefix.map_or(("literal", name.as_str()), |prefix| ("prefixed", prefix));
    let (pattern, name, principal, host) =
        (pattern.to_owned(), name.to_owned(), format!("User:{user}"), "*".to_owned());
    rights::acl(&wire::Acl { resource, pattern, name, principal, host, operation, effect }).expect("it is an ACL")
}

/// A topic with one partition, as a source lists it.
pub(crate) fn listed(number: u8, name: &str, configs: &[(&str, &str)]) -> CatalogTopic {
    let configs = configs.iter().map(|(key, value)| entry(key, value)).collect();
    CatalogTopic {
        topic_id: convert::topic_id_bytes(id(number)),
        name: name.to_owned(),
        leader_epochs: vec![0],
        restored_below: Vec::new(),
        renamed_below: Vec::new(),
        configs,
        own_configs: Vec::new(),
        created_ms: 0,
    }
}

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) image: MetadataImage,
    pub(crate) follower: Follower,
    /// The time at which topics are created.
    pub(crate) wall_ms: u64,
}

impl Cluster {
    /// A cluster with one broker, which is enough for its topics.
    pub(crate) fn new(number: u8) -> Self {
        let mut cluster = Self { image: MetadataImage::default(), follower: Follower::default(), wall_ms: 0 };
        let (uuid, endpoint) = (id(number).0, Endpoint { host: "b1".to_owned(), port: 9_092 });
        let at = BrokerRef { broker: BrokerId(1), epoch: BrokerEpoch(1) };
        cluster.apply(Fact::ClusterFormed(ClusterFormed {
            cluster_id: uuid,
            incarnation: 1,
            metadata_version: METADATA_VERSION_MAX,
        }));
        cluster.apply(Fact::BrokerRegistered(BrokerRegistered {
            broker: at.broker,
            epoch: at.epoch,
            process_id: uuid,
            internal: endpoint.clone(),
            client: endpoint,
            locality: "eu/dc1/r1".parse().expect("it is a locality"),
            directories: vec![uuid],
            min_metadata_version: 1,
            max_metadata_version: METADATA_VERSION_MAX,
            seen: BrokerView::default(),
            proof_admissible: false,
        }));
        cluster.apply(Fact::BrokerProved(at));
        cluster.apply(Fact::BrokerUnfenced(at));
        cluster.apply(Fact::AccessChanged(AccessChange::SecretChosen(Secret(vec![7; 32]))));
        cluster.set(ConfigResource::Cluster, "default.replication.factor", "1");
        cluster
    }

    /// Registers a broker of release 0.3, which stays fenced. Call it before the link exists, since it lowers the `metadata.version`.
    pub(crate) fn add_older_broker(&mut self) {
        self.image.cluster.metadata_version = 8;
        let endpoint = Endpoint { host: "b2".to_owned(), port: 9_092 };
        self.apply(Fact::BrokerRegistered(BrokerRegistered {
            broker: BrokerId(2),
            epoch: BrokerEpoch(2),
            process_id: id(98).0,
            internal: endpoint.clone(),
            client: endpoint,
            locality: "eu/dc1/r2".parse().expect("it is a locality"),
            directories: vec![id(98).0],
            min_metadata_version: 1,
            max_metadata_version: 8,
            seen: BrokerView::default(),
            proof_admissible: false,
        }));
    }

    pub(crate) fn apply(&mut self, fact: Fact) {
        self.image.fold(&fact);
        self.image.batch_no = self.image.batch_no.next();
    }

    /// Carries out a command that has no change.
    pub(crate) fn note_prefixes(&mut self, request: &wire::ChangeLinkRequest) {
        let named = request.prefixes.iter().filter_map(protocol::rpc::links::known_prefix);
        for known in self.image.cluster.prefixes_to_learn(named) {
            self.apply(Fact::PrefixLearned(known));
        }
        if request.peer_prefix == u32::from(self.image.cluster.producer_prefix()) {
            let prefix = self.image.cluster.next_prefix().expect("there is a higher one");
            self.apply(Fact::ProducerPrefixChosen(ProducerPrefixChosen { prefix }));
        }
    }

    pub(crate) fn set_link(&mut self, state: LinkState, terms: Terms) {
        let step = self.image.links.iter().next().map_or(1, |old| old.step + 1);
        self.apply(Fact::LinkSet(Link {
            id: LinkId(id(99).0),
            name: "dr".to_owned(),
            terms,
            state,
            turn: 1,
            step,
            ..Link::default()
        }));
    }

    pub(super) fn take_peer_for_kafka(&mut self) {
        let link = self.link();
        self.apply(Fact::LinkSet(Link { peer_kind: PeerKind::Kafka, step: link.step + 1, ..link }));
    }

    pub(crate) fn link(&self) -> Link {
        self.image.links.iter().next().expect("it has a link").clone()
    }

    pub(crate) fn set(&mut self, resource: ConfigResource, key: &str, value: &str) {
        self.apply(Fact::ConfigSet(ConfigSet { resource, key: key.to_owned(), value: value.to_owned() }));
    }

    pub(crate) fn create(&mut self, topic: TopicId, name: &str) {
        self.apply(Fact::TopicCreated(TopicCreated {
            topic,
            name: name.to_owned(),
            replication_factor: 1,
            created_ms: self.wall_ms,
        }));
        self.grow(topic, 1);
    }

    pub(crate) fn grow(&mut self, topic: TopicId, total: usize) {
        let has = self.image.topics.get(topic).map_or(0, |topic| topic.partitions.len());
        let one = vec![BrokerId(1)];
        let assignment =
            Assignment { replicas: one.clone(), isr: one, leader: Some(BrokerId(1)), ..Assignment::default() };
        let (first, assignments) = (has as u32, vec![assignment; total.saturating_sub(has)]);
        self.apply(Fact::PartitionsCreated(PartitionsCreated { topic, first, assignments }));
    }

    pub(crate) fn delete(&mut self, topic: TopicId) {
        self.apply(Fact::TopicDeleted(TopicDeleted { topic, at_ms: 0 }));
    }

    /// Restores a deleted topic, and elects its leaders.
    pub(crate) fn restore(&mut self, topic: TopicId, name: &str) {
        self.apply(Fact::TopicUndeleted(TopicUndeleted { topic, name: name.to_owned() }));
        let count = self.image.topics.get(topic).map_or(0, |topic| topic.partitions.len());
        let elect =
            |partition| PartitionChange { partition, leader: LeaderChange::Broker(BrokerId(1)), ..Default::default() };
        self.apply(Fact::PartitionsChanged(PartitionsChanged {
            topic,
            changes: (0..).take(count).map(elect).collect(),
        }));
    }

    /// In the topic's first partition.
    pub(crate) fn elect_uncleanly(&mut self, topic: TopicId) {
        let (leader, recovery) = (LeaderChange::Broker(BrokerId(1)), Some(RecoveryState::Recovering));
        let changes = vec![PartitionChange { leader, recovery, ..Default::default() }];
        self.apply(Fact::PartitionsChanged(PartitionsChanged { topic, changes }));
    }

    pub(crate) fn add_acls(&mut self, acls: &[&str]) {
        acls.iter().for_each(|text| self.apply(Fact::AccessChanged(AccessChange::AclAdded(acl(text)))));
    }

    pub(crate) fn set_password(&mut self, user: &str, key: u8) {
        let credential = Credential::stored(ScramMechanism::Sha256, 4_096, vec![key; 8], [vec![key; 32], vec![2; 32]]);
        let credential = credential.expect("it is sound");
        self.apply(Fact::AccessChanged(AccessChange::CredentialSet { user: user.to_owned(), credential }));
    }

    pub(crate) fn catalog(&self) -> Catalog {
        of_image(&self.image, &terms(), None, &OVER_TLS)
    }

    /// Follows the catalog until nothing is left to change, and returns that last round.
    pub(crate) fn follow(&mut self, catalog: &Catalog, now: Millis) -> Followed {
        for _ in 0..10 {
            let link = self.link();
            let followed = self.follower.follow(&self.image, &link, catalog, now);
            if followed.changes.is_empty() {
                return followed;
            }
            for change in followed.changes {
                match change {
                    Change::MirrorTopic(request) => self.mirror_topic(request),
                    Change::DeleteMirror(request) => {
                        self.delete(convert::topic_id(&request.topic_id).expect("it is an id"))
                    }
                    Change::MirrorAccess(request) => self.mirror_access(request),
                    other => panic!("no follower asks for {other:?}"),
                }
            }
        }
        panic!("the changes do not end");
    }

    pub(crate) fn mirror_topic(&mut self, request: wire::MirrorTopic) {
        let topic = convert::topic_id(&request.topic_id).expect("it is an id");
        match self.image.topics.get(topic).map(|known| known.is_live()) {
            None => self.create(topic, &request.name),
            Some(false) => self.restore(topic, &request.name),
            Some(true) if self.image.topics.by_name(&request.name).is_some() => {}
            Some(true) => {
                self.delete(topic);
                self.restore(topic, &request.name);
            }
        }
        self.apply(Fact::TopicLinked(TopicLinked { topic, link: Some(self.link().id) }));
        self.grow(topic, request.source_epochs.len());
        request.configs.iter().for_each(|config| self.set(ConfigResource::Topic(topic), &config.key, &config.value));
        let raised = (0..).zip(request.source_epochs.iter().copied()).filter_map(|(partition, epoch)| {
            let own_from = self.image.links.foreign_log(TopicPartition { topic, partition }).raised_for(epoch)?;
            Some(RaisedEpoch { partition, own_from })
        });
        let partitions = raised.collect();
        self.apply(Fact::EpochsRaised(EpochsRaised { topic, partitions }));
        if let Some(fact) = self.image.restore_to_mirror(topic, &request.restored_below, &request.source_epochs) {
            self.apply(Fact::RestoreMirrored(fact));
        }
        if let Some(fact) = self.image.rename_to_mirror(topic, &request.renamed_below, &request.source_epochs) {
            self.apply(Fact::RestoreMirrored(fact));
        }
    }

    pub(crate) fn mirror_access(&mut self, request: wire::MirrorAccess) {
        let (acls, users, quotas) =
            (request.acls.unwrap_or_default(), request.users.unwrap_or_default(), request.quotas.unwrap_or_default());
        let mut changes = Vec::new();
        for filter in acls.remove.iter().map(|filter| rights::acl_filter(filter).expect("it is a filter")) {
            changes.extend(
                self.image
                    .access
                    .authorizer
                    .acls
                    .iter()
                    .filter(|acl| filter.matches(acl))
                    .map(AccessChange::AclRemoved),
            );
        }
        changes.extend(acls.add.iter().map(|acl| AccessChange::AclAdded(rights::acl(acl).expect("it is an ACL"))));
        for old in users.remove {
            let mechanism = rights::mechanism(&old.mechanism).expect("it is a mechanism");
            changes.push(AccessChange::CredentialRemoved { user: old.user, mechanism });
        }
        for new in users.set {
            let credential = rights::credential(&new).expect("it is a credential");
            changes.push(AccessChange::CredentialSet { user: new.user, credential });
        }
        let key = |quota: &wire::Quota| rights::quota_key(quota).expect("it is a quota");
        changes.extend(quotas.remove.iter().map(key).map(|(entity, kind)| AccessChange::QuotaRemoved { entity, kind }));
        for quota in &quotas.set {
            let (entity, kind) = key(quota);
            changes.push(AccessChange::QuotaSet { entity, kind, value: quota.value });
        }
        changes.into_iter().for_each(|change| self.apply(Fact::AccessChanged(change)));
        for wire::AlterConfigsRequest { name, set, unset, .. } in request.group_configs {
            let set = set.into_iter().map(|config| (config.key, Some(config.value)));
            for (key, value) in set.chain(unset.into_iter().map(|key| (key, None))) {
                self.apply(Fact::GroupConfigChanged(GroupConfigChanged { group: name.clone(), key, value }));
            }
        }
    }
}
