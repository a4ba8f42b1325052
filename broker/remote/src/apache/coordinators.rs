//! The lookups that show whether all of Kafka's group coordinators are online, since nobody lists the groups of one that is not. Pure.
//!
//! Metadata shows that too, but only to a login that may describe `__consumer_offsets`. Any other login looks up *probes*: names of
//! groups that need not exist, chosen so that each partition of that topic gets some.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::layout::{self, Groups};
use crate::errors::{code_name, quoted};
use crate::limits::{OFFSETS_PARTITIONS_MAX, TRIAL_GROUPS_MAX};
use kafka::error::KafkaError;
use kafka::messages::{FindCoordinatorResponse, MetadataRequest, MetadataRequestTopic, MetadataResponse};
use protocol::metadata::links::Terms;
use protocol::metadata::names::OFFSETS_TOPIC;

/// What a probe has after its prefix. The prefix decides whether Kafka's ACLs allow the lookup.
const PROBE: &str = "seawall-probe";

/// The multiplier of Java's `String.hashCode`, by which Kafka assigns groups to partitions.
const HASH_BASE: u32 = 31;

pub(super) const UNCHECKED: &str = "the link's login cannot see whether Kafka has groups in offline partitions of __consumer_offsets; \
                                    allow it Describe on that topic, or take the groups out of the link";

/// Kafka denies this request to a login without the permission, whether the topic exists or not.
pub(super) fn about_offsets_topic() -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(OFFSETS_TOPIC.to_owned()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation: false, ..Default::default() }
}

pub(super) fn is_denied(answer: &MetadataResponse) -> bool {
    answer.topics.iter().any(|topic| topic.error_code == KafkaError::TopicAuthorizationFailed.code())
}

/// The groups that the terms name in full, and that nobody has listed.
pub(super) fn unlisted(groups: &Groups, terms: &Terms) -> Vec<String> {
    terms.groups.0.iter().filter(|name| !name.ends_with('*') && !groups.contains_key(*name)).cloned().collect()
}

/// One probe for each prefix that the login may be allowed to use. None are needed if the terms name all their groups in full.
pub(super) fn trial_probes(groups: &Groups, terms: &Terms) -> Vec<String> {
    let mut prefixes: Vec<&str> = terms.groups.0.iter().filter_map(|pattern| pattern.strip_suffix('*')).collect();
    if !prefixes.is_empty() {
        // The ACL may be for a longer prefix than the pattern's.
        prefixes.extend(layout::selected(groups, terms).take(TRIAL_GROUPS_MAX).map(|(name, _)| name.as_str()));
    }
    prefixes.into_iter().map(|prefix| format!("{prefix}{PROBE}")).collect()
}

/// The names whose lookup Kafka has allowed and answered.
pub(super) fn found(answer: &FindCoordinatorResponse) -> impl Iterator<Item = &str> {
    answer.coordinators.iter().filter(|it| it.error_code == KafkaError::None.code()).map(|it| it.key.as_str())
}

/// The names that the login may not describe. Kafka says so whether such a group exists or not.
pub(super) fn denied(answer: FindCoordinatorResponse) -> Vec<String> {
    let code = KafkaError::GroupAuthorizationFailed.code();
    answer.coordinators.into_iter().filter(|it| it.error_code == code).map(|it| it.key).collect()
}

/// Probes for all partitions, which begin like this one. Their hashes are consecutive. There are two for each partition, because Kafka
/// takes the absolute value, which folds a run that changes its sign.
pub(super) fn all_probes(trial: &str) -> Vec<String> {
    let digit = |value: u32| char::from_u32(u32::from('A') + value).unwrap_or_default();
    let probe = |number: u32| format!("{trial}{}{}", digit(number / HASH_BASE), digit(number % HASH_BASE));
    (0..=2 * OFFSETS_PARTITIONS_MAX).map(probe).collect()
}

/// Fails if one of the groups that were looked up lacks a coordinator. One that the login may not see is no failure.
pub(super) fn check(answer: &FindCoordinatorResponse) -> Result<(), String> {
    let settled = [KafkaError::None.code(), KafkaError::GroupAuthorizationFailed.code()];
    let Some(failed) = answer.coordinators.iter().find(|it| !settled.contains(&it.error_code)) else { return Ok(()) };
    let groups = match failed.key.contains(PROBE) {
        true => "some groups".to_owned(),
        false => format!("group {}", quoted(&failed.key)),
    };
    Err(format!("Kafka has no coordinator for {groups}: {}", code_name(failed.error_code)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::metadata::names::coordinator_index;
    use std::collections::BTreeSet;

    #[test]
    fn every_partition_gets_a_probe_even_if_their_hashes_change_their_sign() {
        // The hashes of the second trial's probes pass 0 halfway, and those of the third overflow there.
        for trial in ["shop.seawall-probe", "ETAK\\[D", "CGAA]OB"] {
            let probes = all_probes(trial);
            for partitions in 1..=OFFSETS_PARTITIONS_MAX as usize {
                let reached: BTreeSet<_> = probes.iter().map(|name| coordinator_index(name, partitions)).collect();
                assert_eq!(reached.len(), partitions, "{trial}");
            }
        }
    }
}
