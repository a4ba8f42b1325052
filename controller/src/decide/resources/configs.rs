//! Config changes. A durability rule that the replicas of some partition could never satisfy is refused.

use super::access;
use crate::decide::admin::{ConfigTarget, config_target};
use crate::decide::backup::deferred;
use crate::decide::leaders::grace;
use crate::decide::links::guards;
use crate::decide::replicas::placement;
use crate::decide::sessions::Sessions;
use crate::decide::survival::goal_settings;
use crate::decide::{Decide, Deciding, decide_or_validate, lookup, position};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::Millis;
use protocol::metadata::configs::groups::check_group_settings;
use protocol::metadata::configs::synonyms::{Changes, resolve};
use protocol::metadata::configs::{CLEANUP_POLICY, COMPACTION_LAG_KEYS, LEASE_GRACE, check_compaction_lags};
use protocol::metadata::draft::Draft;
use protocol::metadata::durability::RULE_KEYS;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names;
use protocol::metadata::record::{ConfigResource, ConfigSet, ConfigUnset, Fact};
use protocol::metadata::topics::Topic;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeSet;

mod flush_policy;
mod groups;

/// Sets and unsets configs of one resource, all or none.
impl Decide for wire::AlterConfigsRequest {
    fn check_fields(&self) -> Result<(), ApiError> {
        config_target(self.kind, &self.name).map(drop)
    }

    fn decide(&self, on: &mut Deciding<'_>) -> Result<wire::AlterConfigsResponse, ApiError> {
        decide_or_validate(on.draft, self.validate_only, |draft| alter(draft, on.sessions, on.now.mono, self))?;
        if !self.validate_only && keys(self).any(|key| key == LEASE_GRACE) {
            grace::restart_wait(on.sessions, on.draft.state().batch_no);
        }
        keys(self).for_each(|key| goal_settings::schedule_work(on.sessions, key));
        Ok(wire::AlterConfigsResponse { batch_no: position(on.draft).0 })
    }
}

fn keys(request: &wire::AlterConfigsRequest) -> impl Iterator<Item = &String> {
    request.set.iter().map(|entry| &entry.key).chain(&request.unset)
}

/// The changes that a request asks for. Errors: `InvalidConfig` for a key that is named twice.
pub(crate) fn asked(set: &[wire::ConfigEntry], unset: &[String]) -> Result<Changes, ApiError> {
    check_distinct(set.iter().map(|entry| &entry.key).chain(unset))?;
    let set = set.iter().map(|entry| (entry.key.clone(), Some(entry.value.clone())));
    Ok(set.chain(unset.iter().map(|key| (key.clone(), None))).collect())
}

/// Pushes a fact for each validated change that differs from the current value.
pub(crate) fn push(draft: &mut Draft<MetadataImage>, resource: ConfigResource, changes: Changes) {
    for (key, value) in changes {
        if draft.state().configs.get(resource, &key) != value.as_deref() {
            draft.push(match value {
                Some(value) => Fact::ConfigSet(ConfigSet { resource, key, value }),
                None => Fact::ConfigUnset(ConfigUnset { resource, key }),
            });
        }
    }
}

pub(crate) fn alter(
    draft: &mut Draft<MetadataImage>,
    sessions: &Sessions,
    now: Millis,
    request: &wire::AlterConfigsRequest,
) -> Result<(), ApiError> {
    let image = &draft.state().clone();
    let resource = match config_target(request.kind, &request.name)? {
        ConfigTarget::Cluster => ConfigResource::Cluster,
        ConfigTarget::Topic(name) => ConfigResource::Topic(lookup::topic(image, name)?.id),
        ConfigTarget::Broker(id) => ConfigResource::Broker(lookup::broker(image, id)?.id),
        ConfigTarget::Group(group) => return groups::alter(draft, group, asked(&request.set, &request.unset)?),
    };
    let changes = asked(&request.set, &request.unset)?;
    let policy = image.shown_config(resource, CLEANUP_POLICY).unwrap_or_default();
    if let Some(expected) = request.expected_cleanup_policy.as_deref().filter(|expected| *expected != policy) {
        let limit = format!("{expected}, which another request has changed meanwhile; try again");
        return Err(ApiError::bad(ErrorCode::InvalidRequest, CLEANUP_POLICY, policy, limit));
    }
    check_internal(image, &request.name, &request.set, &request.unset)?;
    if let ConfigResource::Topic(topic) = resource {
        keys(request).try_for_each(|key| guards::check_config(image, topic, key))?;
        request.set.iter().for_each(|entry| guards::note_choice(draft, topic, &entry.key));
    }
    keys(request).try_for_each(|key| grace::check_key(key))?;
    keys(request).try_for_each(|key| crate::decide::membership::replaced_disks::check_key(key))?;
    let (grace_before, changes) = (grace::current(image), resolve(image, resource, changes)?);
    keys(request).for_each(|key| deferred::forget(draft, resource, key));
    push(draft, resource, changes);
    flush_policy::check(image, draft.state(), resource, sessions, now)?;
    grace::keep_larger(draft, grace_before);
    goal_settings::adopt_internal_topics(image, draft);
    goal_settings::check(image, draft.state(), resource)?;
    if keys(request).any(|key| COMPACTION_LAG_KEYS.contains(&key.as_str())) {
        check_compaction_lags(draft.state(), resource)?;
    }
    if resource == ConfigResource::Cluster {
        check_group_settings(draft.state())?;
    }
    access::check_super_users(draft.state())?;
    if !keys(request).any(|key| RULE_KEYS.contains(&key.as_str())) {
        return Ok(());
    }
    let image = draft.state();
    let concerned = |t: &&Topic| resource == ConfigResource::Cluster || resource == ConfigResource::Topic(t.id);
    let mut topics = image.topics.iter().filter(|t| t.is_live()).filter(concerned);
    topics.try_for_each(|topic| check_data_centres(image, topic))
}

/// Refuses a key that is named twice.
fn check_distinct<'k>(keys: impl Iterator<Item = &'k String>) -> Result<(), ApiError> {
    let mut seen = BTreeSet::new();
    for key in keys {
        if !seen.insert(key) {
            return Err(ApiError::bad(ErrorCode::InvalidConfig, "config key", key, "each key once"));
        }
    }
    Ok(())
}

/// Refuses to change or unset the configs that an internal topic must keep.
pub(crate) fn check_internal(
    image: &MetadataImage,
    topic: &str,
    set: &[wire::ConfigEntry],
    unset: &[String],
) -> Result<(), ApiError> {
    let policy = (CLEANUP_POLICY, names::INTERNAL_CLEANUP_POLICY);
    let unset = |key: &str| key != CLEANUP_POLICY && unset.iter().any(|k| k == key);
    for (key, value) in
        names::INTERNAL_CONFIGS.into_iter().chain([policy]).filter(|_| image.cluster.is_internal_name(topic))
    {
        let other = set.iter().find(|entry| entry.key == key && entry.value != value);
        let other = other.map(|entry| entry.value.as_str()).or(unset(key).then_some("unset"));
        if let Some(other) = other {
            let limit = format!("{value} for {topic}, because its coordinators remove obsolete records themselves");
            return Err(ApiError::bad(ErrorCode::InvalidConfig, key, other, limit));
        }
    }
    Ok(())
}

/// Refuses a replication factor below the topic's own `min.insync.replicas`, and whatever [`check_data_centres`]
/// refuses. The cluster-wide default of `min.insync.replicas` may exceed the factor: it then means all replicas.
pub(crate) fn check_rule(image: &MetadataImage, topic: &Topic) -> Result<(), ApiError> {
    let own = image.configs.get(ConfigResource::Topic(topic.id), "min.insync.replicas");
    let asked = own.and_then(|v| v.parse::<u16>().ok());
    if let Some(asked) = asked.filter(|asked| *asked > topic.replication_factor) {
        let limit = format!("at most {}, the replicas of topic {}", topic.replication_factor, topic.name);
        return Err(ApiError::bad(ErrorCode::InvalidConfig, "min.insync.replicas", asked, limit));
    }
    check_data_centres(image, topic)
}

/// Refuses a topic if its durability rule requires more data centres than the replicas of one of its partitions span.
pub(crate) fn check_data_centres(image: &MetadataImage, topic: &Topic) -> Result<(), ApiError> {
    let min_dcs = image.rule_of(topic).min_dcs;
    if min_dcs <= 1 {
        return Ok(());
    }
    for (number, partition) in topic.partitions.iter().enumerate() {
        let covered = placement::coverage(image, &partition.replicas);
        if covered < min_dcs {
            let limit = format!("at most {covered}: the data centres that hold replicas of {}/{number}", topic.name);
            return Err(ApiError::bad(ErrorCode::InvalidConfig, "min.insync.dcs", min_dcs, limit));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
