//! Kafka's configs, ACLs and quotas as a catalog. Pure.
//!
//! ACLs and quotas are passed on whole, even those that Seawall cannot express: the mirror chooses what belongs to the link, and reports
//! what it cannot apply. A list that could not be read is marked as missing, so that nothing is removed for being absent from it.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::layout::Layout;
use super::offsets::Size;
use crate::errors::code_name;
use crate::limits::CONFIGS_READ_MAX;
use access::{Effect, Operation, PatternType, ResourceType};
use fnv::FnvHasher;
use kafka::error::KafkaError;
use kafka::messages::*;
use prost::Message;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::metadata::configs::copied::{is_copied, is_local};
use protocol::metadata::configs::cut_order::{CutOrder, SCHEMA_TOPIC_DEFAULT};
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::admin::v1::{Acl, ConfigEntry, Quota, QuotaEntity};
use protocol::rpc::pb::link::v1::{Authorization, Catalog, CatalogGroup, CatalogTopic};
use std::collections::BTreeMap;
use std::hash::Hasher;
use uuid::Uuid;

/// Kafka's numbers for the resources that have configs.
const TOPIC: i8 = 2;
pub(super) const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;

/// Kafka's numbers for where a value comes from.
pub(super) const BUILT_IN: i8 = 5;
const SET_FOR_GROUP: i8 = 8;

/// In a filter for ACLs, this matches every value.
const ANY: i8 = 1;

/// Configs that say how Kafka stores a topic. They become gaps, and mean nothing to the mirror.
pub(super) const TIERED: &str = "remote.storage.enable";
pub(super) const FORMAT: &str = "message.format.version";

pub(super) fn describe<'a>(resource_type: i8, names: impl Iterator<Item = &'a str>) -> DescribeConfigsRequest {
    let resource = |name: &str| DescribeConfigsResource {
        resource_type,
        resource_name: name.to_owned(),
        configuration_keys: None,
    };
    DescribeConfigsRequest { resources: names.take(CONFIGS_READ_MAX).map(resource).collect(), ..Default::default() }
}

/// The configs of the link's topics, as they were last read.
#[derive(Debug, Clone, Default)]
pub(super) struct Configs(BTreeMap<Uuid, TopicConfigs>);

#[derive(Debug, Clone, Default)]
pub(super) struct TopicConfigs {
    /// Empty: they were never read.
    pub(super) entries: Vec<ConfigEntry>,
    /// Kafka's error at the last attempt.
    pub(super) error_code: i16,
    asked_at: Millis,
}

impl Configs {
    pub(super) fn of(&self, topic: &Uuid) -> Option<&TopicConfigs> {
        self.0.get(topic)
    }

    /// Kafka has neither `cut.order` nor `schema.topic`, so their defaults apply.
    pub(super) fn cut_order(&self, topic: &Uuid, name: &str) -> CutOrder {
        CutOrder::of(name, SCHEMA_TOPIC_DEFAULT, |key| {
            self.of(topic)?.entries.iter().find(|entry| entry.key == key).map(|entry| entry.value.as_str())
        })
    }

    /// Asks about new topics first, and then about those that have waited longest.
    pub(super) fn question(&self, layout: &Layout) -> Option<DescribeConfigsRequest> {
        let mut topics: Vec<_> = layout.topics.iter().collect();
        topics.sort_by_key(|(id, _)| self.of(id).map(|configs| configs.asked_at));
        (!topics.is_empty()).then(|| describe(TOPIC, topics.iter().map(|(_, topic)| topic.name.as_str())))
    }

    pub(super) fn answered(&mut self, layout: &Layout, answer: DescribeConfigsResponse, now: Millis) {
        self.0.retain(|id, _| layout.topics.contains_key(id));
        let ids: BTreeMap<&str, Uuid> = layout.topics.iter().map(|(id, topic)| (topic.name.as_str(), *id)).collect();
        for result in answer.results {
            let Some(id) = ids.get(result.resource_name.as_str()) else { continue };
            let configs = self.0.entry(*id).or_default();
            (configs.error_code, configs.asked_at) = (result.error_code, now);
            if result.error_code == KafkaError::None.code() {
                // A key that Seawall lacks matters only if somebody has set it.
                let matters = |it: &DescribeConfigsResourceResult| {
                    is_copied(&it.name) || (!is_local(&it.name) && it.config_source != BUILT_IN)
                };
                configs.entries = entries(result.configs, matters);
            }
        }
    }
}

fn entries(
    configs: Vec<DescribeConfigsResourceResult>,
    matters: impl Fn(&DescribeConfigsResourceResult) -> bool,
) -> Vec<ConfigEntry> {
    let wanted = configs.into_iter().filter(|config| !config.is_sensitive && matters(config));
    let sorted: BTreeMap<String, String> = wanted.filter_map(|config| Some((config.name, config.value?))).collect();
    sorted.into_iter().map(|(key, value)| ConfigEntry { key, value }).collect()
}

/// Updates the configs that are set for groups. A group keeps its last ones if they cannot be read.
pub(super) fn update_groups(groups: &mut BTreeMap<String, Vec<ConfigEntry>>, answer: DescribeConfigsResponse) {
    for result in answer.results.into_iter().filter(|result| result.error_code == KafkaError::None.code()) {
        groups.insert(result.resource_name, entries(result.configs, |config| config.config_source == SET_FOR_GROUP));
    }
}

pub(super) fn all_acls() -> DescribeAclsRequest {
    DescribeAclsRequest {
        resource_type_filter: ANY,
        pattern_type_filter: ANY,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    }
}

/// What the answer to [`all_acls`] tells about Kafka's authorizer.
pub(super) fn authorization(answer: Option<&DescribeAclsResponse>) -> Authorization {
    match answer.and_then(|answer| KafkaError::from_code(answer.error_code)) {
        Some(KafkaError::None | KafkaError::ClusterAuthorizationFailed) => Authorization::UnknownDefault,
        Some(KafkaError::SecurityDisabled) => Authorization::NoAuthorizer,
        _ => Authorization::Unspecified,
    }
}

/// The error says why the list is missing.
pub(super) fn acls(answer: Result<DescribeAclsResponse, ApiError>) -> Result<Vec<Acl>, String> {
    let answer = answer.map_err(|error| error.message)?;
    // Without an authorizer there are none.
    if answer.error_code == KafkaError::SecurityDisabled.code() {
        return Ok(Vec::new());
    }
    permitted(answer.error_code, "ACLs", "Describe")?;
    let named = |name: Option<&str>, code: i8| name.map_or_else(|| format!("unknown-{code}"), str::to_owned);
    let mut acls = Vec::new();
    for resource in answer.resources {
        acls.extend(resource.acls.into_iter().map(|acl| Acl {
            resource: named(
                ResourceType::from_code(resource.resource_type).map(ResourceType::name),
                resource.resource_type,
            ),
            pattern: named(PatternType::from_code(resource.pattern_type).map(PatternType::name), resource.pattern_type),
            name: resource.resource_name.clone(),
            principal: acl.principal,
            host: acl.host,
            operation: named(Operation::from_code(acl.operation).map(Operation::name), acl.operation),
            effect: named(Effect::from_code(acl.permission_type).map(Effect::name), acl.permission_type),
        }));
    }
    // Kafka's order varies, and the catalog's hash must not.
    acls.sort_by_cached_key(Message::encode_to_vec);
    Ok(acls)
}

/// The error says why the list is missing.
pub(super) fn quotas(answer: Result<DescribeClientQuotasResponse, ApiError>) -> Result<Vec<Quota>, String> {
    let answer = answer.map_err(|error| error.message)?;
    permitted(answer.error_code, "quotas", "DescribeConfigs")?;
    let mut quotas = Vec::new();
    for entry in answer.entries.unwrap_or_default() {
        let Some(entity) = entity(entry.entity) else { continue };
        quotas.extend(entry.values.into_iter().map(|it| Quota {
            entity: Some(entity.clone()),
            kind: it.key,
            value: it.value,
        }));
    }
    quotas.sort_by_cached_key(Message::encode_to_vec);
    Ok(quotas)
}

/// None for a type that Apache Kafka does not have. An empty name stands for the default.
fn entity(parts: Vec<QuotaEntityData>) -> Option<QuotaEntity> {
    let mut entity = QuotaEntity::default();
    for part in parts {
        let name = Some(part.entity_name.unwrap_or_default());
        match part.entity_type.as_str() {
            "user" => entity.user = name,
            "client-id" => entity.client_id = name,
            "ip" => entity.address = name,
            _ => return None,
        }
    }
    Some(entity)
}

/// Explains the error of a request for which the login needs an operation on the cluster.
pub(super) fn permitted(error_code: i16, what: &str, operation: &str) -> Result<(), String> {
    match KafkaError::from_code(error_code) {
        Some(KafkaError::None) => Ok(()),
        Some(KafkaError::ClusterAuthorizationFailed) => {
            Err(format!("the link's login may not read Kafka's {what}; allow it {operation} on the cluster"))
        }
        _ => Err(format!("Kafka does not list its {what}: {}", code_name(error_code))),
    }
}

/// What a catalog is made of.
pub(super) struct Parts<'a> {
    pub(super) layout: &'a Layout,
    pub(super) configs: &'a Configs,
    pub(super) group_configs: &'a BTreeMap<String, Vec<ConfigEntry>>,
    pub(super) authorization: Authorization,
    pub(super) acls: Result<Vec<Acl>, String>,
    pub(super) quotas: Result<Vec<Quota>, String>,
    pub(super) groups_unchecked: &'a str,
    pub(super) size: Size,
}

impl Parts<'_> {
    pub(super) fn catalog(self) -> Catalog {
        let topics = self.layout.topics.iter().map(|(id, topic)| {
            let entries = self.configs.of(id).into_iter().flat_map(|configs| &configs.entries);
            CatalogTopic {
                topic_id: uuid_bytes(*id),
                name: topic.name.clone(),
                leader_epochs: topic.leaders.iter().map(|leader| leader.epoch_or_zero()).collect(),
                configs: entries.filter(|entry| entry.key != TIERED && entry.key != FORMAT).cloned().collect(),
                own_configs: Vec::new(),
                created_ms: 0,
                restored_below: Vec::new(),
                renamed_below: Vec::new(),
            }
        });
        let groups = self.group_configs.iter().filter(|(_, configs)| !configs.is_empty());
        let mut catalog = Catalog {
            topics: topics.collect(),
            group_configs: groups
                .map(|(group, configs)| CatalogGroup { group: group.clone(), configs: configs.clone() })
                .collect(),
            authorization: self.authorization.into(),
            state_topics_left_out: self.layout.state_topics_left_out.iter().cloned().collect(),
            credentials_missing: "Kafka reveals no passwords".to_owned(),
            groups_unchecked: self.groups_unchecked.to_owned(),
            switchover_refusal: self.size.refusal().unwrap_or_default(),
            switchover_warning: self.size.warning().unwrap_or_default(),
            ..Default::default()
        };
        match self.acls {
            Ok(acls) => catalog.acls = acls,
            Err(why) => catalog.acls_missing = why,
        }
        match self.quotas {
            Ok(quotas) => catalog.quotas = quotas,
            Err(why) => catalog.quotas_missing = why,
        }
        hashed(catalog)
    }
}

/// The hash only has to tell one catalog from the next.
pub(super) fn hashed(catalog: Catalog) -> Catalog {
    let mut hasher = FnvHasher::default();
    hasher.write(&catalog.encode_to_vec());
    Catalog { hash: hasher.finish().max(1), ..catalog }
}
