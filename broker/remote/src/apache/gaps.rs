//! What a Kafka cluster uses that Seawall lacks or a link cannot carry, and what the link's login may not read there. Pure.
//!
//! A gap blocks the link only if topics could not be copied faithfully. What could not be checked is a gap, too, so that a short report
//! never just means a login with few permissions. Configs and ACLs that Seawall refuses are found by the mirror, in the catalog.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use super::catalog::{BUILT_IN, Configs, FORMAT, TIERED, permitted};
use super::layout::{Groups, Layout, Topic};
use crate::errors::{code_name, quoted};
use crate::limits::{CONFIGS_READ_MAX, GAPS_PER_KIND_MAX};
use access::Operation;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::limits::GROUP_ID_BYTES_MAX;
use protocol::metadata::links::{Patterns, Terms};
use protocol::rpc::pb::link::v1::{Catalog, Gap};
use std::collections::BTreeMap;

/// Message formats before Kafka 0.11.
const OLD_FORMATS: [&str; 3] = ["0.8", "0.9", "0.10"];

/// Configs of a broker that name a plugin.
const PLUGINS: [&str; 5] = [
    "authorizer.class.name",
    "principal.builder.class",
    "client.quota.callback.class",
    "create.topic.policy.class.name",
    "alter.config.policy.class.name",
];

/// The classes for those that come with Kafka, and whose work Seawall does itself.
const KAFKAS_OWN: [&str; 3] = ["StandardAuthorizer", "AclAuthorizer", "DefaultKafkaPrincipalBuilder"];

/// Asks about the topics that the terms name in full and Kafka has not listed. It says of each whether an ACL hides it.
pub(super) fn unlisted_names(layout: &Layout, terms: &Terms) -> Option<MetadataRequest> {
    let names = unmatched(layout, terms).filter(|pattern| !pattern.ends_with('*'));
    let topics: Vec<_> =
        names.map(|name| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() }).collect();
    (!topics.is_empty()).then(|| MetadataRequest {
        topics: Some(topics),
        allow_auto_topic_creation: false,
        ..Default::default()
    })
}

/// The patterns that match no topic.
fn unmatched<'a>(layout: &'a Layout, terms: &'a Terms) -> impl Iterator<Item = &'a String> {
    terms.topics.0.iter().filter(|pattern| {
        let alone = Patterns(vec![(*pattern).clone()]);
        !terms.excluded_topics.matches(pattern) && !layout.topics.values().any(|topic| alone.matches(&topic.name))
    })
}

/// All that a check has found out. Each error says why that part is not known.
pub(super) struct Evidence<'a> {
    pub(super) terms: &'a Terms,
    pub(super) layout: &'a Layout,
    pub(super) configs: &'a Configs,
    pub(super) groups: &'a Result<Groups, String>,
    pub(super) catalog: &'a Catalog,
    /// How a cut has ended.
    pub(super) trial: Result<(), String>,
    /// The answer to [`unlisted_names`].
    pub(super) named: MetadataResponse,
    pub(super) users: Result<DescribeUserScramCredentialsResponse, String>,
    /// Delegation tokens that the login may see.
    pub(super) tokens: usize,
    /// The configs of one broker.
    pub(super) broker: Result<Vec<DescribeConfigsResult>, String>,
}

/// Gaps, with a count of those that are left out because their kind has too many.
#[derive(Default)]
struct Report {
    gaps: Vec<Gap>,
    counts: BTreeMap<(&'static str, bool), usize>,
}

impl Report {
    fn add(&mut self, kind: &'static str, subject: &str, message: String, is_blocking: bool) {
        let count = self.counts.entry((kind, is_blocking)).or_default();
        *count += 1;
        if *count <= GAPS_PER_KIND_MAX {
            self.gaps.push(Gap { kind: kind.to_owned(), subject: quoted(subject), message, is_blocking });
        }
    }

    fn note(&mut self, kind: &'static str, subject: &str, message: impl Into<String>) {
        self.add(kind, subject, message.into(), false);
    }

    fn block(&mut self, subject: &str, message: impl Into<String>) {
        self.add("permission", subject, message.into(), true);
    }

    fn finish(mut self) -> Vec<Gap> {
        for ((kind, is_blocking), count) in self.counts.into_iter().filter(|(_, count)| *count > GAPS_PER_KIND_MAX) {
            let (subject, message) = (format!("{} more", count - GAPS_PER_KIND_MAX), "like those before".to_owned());
            self.gaps.push(Gap { kind: kind.to_owned(), subject, message, is_blocking });
        }
        self.gaps.sort_by(|a, b| (!a.is_blocking, &a.kind).cmp(&(!b.is_blocking, &b.kind)));
        self.gaps
    }
}

impl Evidence<'_> {
    /// Those that block come first.
    pub(super) fn gaps(&self) -> Vec<Gap> {
        let mut report = Report::default();
        self.of_patterns(&mut report);
        self.of_topics(&mut report);
        self.of_groups(&mut report);
        self.of_access(&mut report);
        self.of_brokers(&mut report);
        if let Err(why) = &self.trial {
            report.note(
                "offsets",
                "cluster",
                format!("{why}; until that ends, groups do not follow and a switchover is refused"),
            );
        }
        if !self.terms.transactional_ids.0.is_empty() {
            let message = "Kafka does not reveal their state, so transactional producers start anew after the switchover; a failover from \
                           Kafka can tear transactions";
            report.note("transactional-id", &self.terms.transactional_ids.0.join(", "), message);
        }
        report.finish()
    }

    fn of_patterns(&self, report: &mut Report) {
        let hidden =
            self.named.topics.iter().filter(|topic| topic.error_code == KafkaError::TopicAuthorizationFailed.code());
        let hidden: Vec<&String> = hidden.filter_map(|topic| topic.name.as_ref()).collect();
        for pattern in unmatched(self.layout, self.terms) {
            if hidden.contains(&pattern) {
                report
                    .block(pattern, "the link's login may not see this topic; allow it Read and DescribeConfigs there");
            } else if !self.layout.topics.is_empty() {
                // The mirror says so itself if no pattern matches.
                report.note("no-topic", pattern, "no topic matches, or the link's login may not see those that do");
            }
        }
    }

    fn of_topics(&self, report: &mut Report) {
        let mut unread = 0;
        for (id, Topic { name, operations, .. }) in &self.layout.topics {
            if operations.is_some_and(|bits| bits & (1 << Operation::Read.code()) == 0) {
                report.block(name, "the link's login may not read this topic; allow it Read there");
            }
            let Some(configs) = self.configs.of(id) else {
                unread += 1;
                continue;
            };
            match KafkaError::from_code(configs.error_code) {
                Some(KafkaError::None) => {}
                Some(KafkaError::TopicAuthorizationFailed) => report.block(
                    name,
                    "the link's login may not read this topic's configs, without which the mirror could delete records early; \
                     allow it DescribeConfigs there",
                ),
                _ => report.note("unchecked", name, format!("Kafka does not tell its configs: {}", code_name(configs.error_code))),
            }
            let value =
                |key: &str| configs.entries.iter().find(|entry| entry.key == key).map(|entry| entry.value.as_str());
            if value(TIERED) == Some("true") {
                let message = "Seawall has no tiered storage: the link reads the remote segments through Kafka, and the mirror needs room \
                               for all of retention.ms and retention.bytes on its disks";
                report.note("tiered-storage", name, message);
            }
            if let Some(format) = value(FORMAT).filter(|format| OLD_FORMATS.iter().any(|old| format.starts_with(old))) {
                let effect =
                    "a partition stops at its first batch in a format before 0.11; move such a topic with MirrorMaker";
                report.note("message-format", name, format!("{FORMAT} is {}: {effect}", quoted(format)));
            }
        }
        if unread > 0 {
            let message = format!(
                "their configs were not checked: Kafka has not answered, or there are more than {CONFIGS_READ_MAX}"
            );
            report.note("unchecked", &format!("{unread} topics"), message);
        }
    }

    fn of_groups(&self, report: &mut Report) {
        let groups = match self.groups {
            Ok(groups) => groups,
            Err(why) => return report.note("unchecked", "groups", why),
        };
        for why in [&self.catalog.groups_unchecked, &self.catalog.switchover_refusal] {
            if !why.is_empty() {
                report.note("permission", "groups", format!("{why}; until then a switchover is refused"));
            }
        }
        if !self.catalog.switchover_warning.is_empty() {
            report.note("offsets", "groups", &self.catalog.switchover_warning);
        }
        for (name, group) in groups {
            if name.len() > GROUP_ID_BYTES_MAX {
                let message = format!("its id has more than {GROUP_ID_BYTES_MAX} bytes, so its offsets are not copied");
                report.note("group-id", name, message);
            }
            match group.kind.as_str() {
                "share" => report.note("share-group", name, "Seawall has no share groups; their consumers cannot move"),
                "streams" => {
                    report.note(
                        "streams-group",
                        name,
                        "Seawall has no streams groups; run the application with group.protocol=classic",
                    );
                }
                _ => {}
            }
        }
        for pattern in &self.terms.groups.0 {
            let alone = Patterns(vec![pattern.clone()]);
            if !groups.keys().any(|name| alone.matches(name)) {
                report.note(
                    "no-group",
                    pattern,
                    "no group matches, or the link's login lacks Describe on those that do",
                );
            }
        }
    }

    fn of_access(&self, report: &mut Report) {
        for (subject, why) in [("ACLs", &self.catalog.acls_missing), ("quotas", &self.catalog.quotas_missing)] {
            if !why.is_empty() {
                report.note("permission", subject, format!("{why}; until then they are not copied"));
            }
        }
        let users = self.users.as_ref().map_err(String::clone);
        match users.and_then(|answer| permitted(answer.error_code, "users", "Describe").map(|()| &answer.results)) {
            Ok(users) => {
                let wanted = &self.terms.users;
                for user in users.iter().filter(|user| wanted.0.is_empty() || wanted.matches(&user.user)) {
                    report.note(
                        "user",
                        &user.user,
                        "Kafka reveals no passwords; set this one again with `seawall user set`",
                    );
                }
            }
            Err(why) => report.note("unchecked", "users", why),
        }
        if self.tokens > 0 {
            let message =
                "Seawall has no delegation tokens; their clients need a password, a certificate or an OAuth token";
            report.note("delegation-token", &format!("{} tokens", self.tokens), message);
        }
    }

    fn of_brokers(&self, report: &mut Report) {
        let results = match &self.broker {
            Ok(results) => results,
            Err(why) => return report.note("unchecked", "brokers", why),
        };
        for result in results {
            if let Err(why) = permitted(result.error_code, "configs", "DescribeConfigs") {
                report.note("unchecked", "brokers", why);
            }
        }
        for config in
            results.iter().flat_map(|result| &result.configs).filter(|config| config.config_source != BUILT_IN)
        {
            let (key, value) = (config.name.as_str(), config.value.as_deref().unwrap_or_default());
            if key == "transaction.two.phase.commit.enable" && value == "true" {
                report.note(
                    "two-phase-commit",
                    key,
                    "Seawall has no two-phase commit; producers that use it cannot move",
                );
            } else if key.ends_with("sasl.enabled.mechanisms") && value.contains("GSSAPI") {
                report.note(
                    "kerberos",
                    key,
                    "Seawall has no Kerberos; its clients need a password, a certificate or an OAuth token",
                );
            } else if PLUGINS.contains(&key)
                && !value.is_empty()
                && !KAFKAS_OWN.contains(&value.rsplit('.').next().unwrap_or(value))
            {
                report.note(
                    "plugin",
                    key,
                    format!("Seawall runs no plugins, so what {} does will not be done", quoted(value)),
                );
            }
        }
    }
}
