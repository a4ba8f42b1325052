//! The metadata that a backup keeps: topics, configs, users, ACLs and quotas.
//!
//! It leaves out what belongs to the cluster's brokers, such as leaders and replicas, so a catalog changes rarely.

use bytes::Bytes;
use protocol::metadata::configs::{self, groups::GROUP_SCHEMA};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::PeerKind;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::access::{credential_wire, quota_wire};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::admin::v1::{Acl, ConfigEntry, ResourceKind};
use protocol::rpc::pb::archive::v1::{Catalog, CatalogConfigs, CatalogTopic};
use std::collections::BTreeMap;

/// The catalog of the cut after `last_cut`, whose catalog is `previous`.
pub fn catalog(image: &MetadataImage, previous: &Catalog, last_cut: u64) -> Catalog {
    let access = &image.access;
    let credentials =
        access.credentials.iter().flat_map(|(user, all)| all.iter().map(move |one| credential_wire(user, one)));
    let left_out = image.topics.iter().filter(|topic| topic.is_live() && image.is_left_out_of_backup(topic));
    Catalog {
        left_out_topics: left_out.map(|topic| topic.name.clone()).collect(),
        metadata_version: image.cluster.metadata_version.into(),
        producer_prefix: image.cluster.producer_prefix().into(),
        known_prefixes: image.cluster.other_prefixes().iter().map(Into::into).collect(),
        life: image.cluster.life,
        topics: topics(image, previous, last_cut),
        configs: other_configs(image),
        acls: access.authorizer.acls.iter().map(|acl| Acl::from(&acl)).collect(),
        credentials: credentials.collect(),
        quotas: access.quotas.iter().map(|(kind, entity, value)| quota_wire(entity, kind, value)).collect(),
    }
}

fn entry((key, value): (&str, &str)) -> ConfigEntry {
    ConfigEntry { key: key.to_owned(), value: value.to_owned() }
}

fn topics(image: &MetadataImage, previous: &Catalog, last_cut: u64) -> Vec<CatalogTopic> {
    let last_live: BTreeMap<&Bytes, u64> =
        previous.topics.iter().map(|topic| (&topic.id, topic.last_live_cut.unwrap_or(last_cut))).collect();
    let is_inherited =
        |key: &str, value: &str| configs::definition(key).is_some_and(|known| known.topic && known.default != value);
    let defaults: Vec<_> =
        image.configs.of(ConfigResource::Cluster).filter(|(key, value)| is_inherited(key, value)).collect();
    let topics = image.topics.iter().filter(|topic| image.is_backed_up(topic)).map(|topic| {
        let (id, resource) = (topic_id_bytes(topic.id), ConfigResource::Topic(topic.id));
        let inherited = defaults.iter().copied().filter(|(key, _)| image.configs.get(resource, key).is_none());
        CatalogTopic {
            has_suspended_rights: image.has_suspended_rights(&topic.name),
            is_kafka_mirror: image
                .links
                .of_topic(topic.id)
                .is_some_and(|link| link.peer_kind == PeerKind::Kafka && !link.state.owns()),
            last_live_cut: (!topic.is_live()).then(|| last_live.get(&id).copied().unwrap_or(0)),
            id,
            name: topic.name.clone(),
            partitions: u32::try_from(topic.partitions.len()).expect("partition counts are limited far below 2^32"),
            replicas: topic.replication_factor.into(),
            follows_goal: topic.follows_goal,
            configs: image.configs.of(resource).map(entry).collect(),
            inherited: inherited.map(entry).collect(),
        }
    });
    topics.collect()
}

/// Those of the cluster, of brokers and of groups.
fn other_configs(image: &MetadataImage) -> Vec<CatalogConfigs> {
    let mut all: BTreeMap<(ResourceKind, String), Vec<ConfigEntry>> = BTreeMap::new();
    for (resource, key, value) in image.configs.iter() {
        let owner = match resource {
            ConfigResource::Cluster => (ResourceKind::ResourceCluster, String::new()),
            ConfigResource::Broker(broker) => (ResourceKind::ResourceBroker, broker.0.to_string()),
            ConfigResource::Topic(_) => continue,
        };
        all.entry(owner).or_default().push(entry((key, value)));
    }
    for group in image.group_configs.groups() {
        let own = GROUP_SCHEMA.iter().filter_map(|known| Some((known.key, image.group_configs.get(group, known.key)?)));
        all.insert((ResourceKind::ResourceGroup, group.to_owned()), own.map(entry).collect());
    }
    all.into_iter().map(|((kind, name), configs)| CatalogConfigs { kind: kind.into(), name, configs }).collect()
}
