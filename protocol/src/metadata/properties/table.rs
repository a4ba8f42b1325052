//! The properties of a Kafka broker that are not settings of the cluster under the same name: those with another name,
//! those that belong in a node's file, and those without a meaning here. Also Kafka's defaults.

use super::{AUTHORIZER, Outcome};
use crate::metadata::configs::{AUTHORIZATION, CLEANUP_POLICY};

/// How the value of a property becomes that of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Conversion {
    None,
    /// Blanks around the items are dropped.
    List,
    /// To a smaller unit.
    Times(i64),
    /// The same, but every negative number means "no limit".
    Retention(i64),
    /// From the name of a class to whether ACLs count.
    Authorizer,
}

/// A property and the setting that it stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Synonym {
    pub(super) name: &'static str,
    pub(super) key: &'static str,
    pub(super) conversion: Conversion,
}

/// The beginning of the properties that say when Kafka syncs.
pub(super) const FLUSH: &str = "log.flush.";

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;

/// Configs of topics whose default has another name on brokers: the config, that name, and the conversion.
const TOPIC_DEFAULTS: &[(&str, &str, Conversion)] = &[
    (CLEANUP_POLICY, "log.cleanup.policy", Conversion::List),
    ("delete.retention.ms", "log.cleaner.delete.retention.ms", Conversion::None),
    ("file.delete.delay.ms", "log.segment.delete.delay.ms", Conversion::None),
    ("flush.messages", "log.flush.interval.messages", Conversion::None),
    ("flush.ms", "log.flush.interval.ms", Conversion::None),
    ("index.interval.bytes", "log.index.interval.bytes", Conversion::None),
    ("local.retention.bytes", "log.local.retention.bytes", Conversion::None),
    ("local.retention.ms", "log.local.retention.ms", Conversion::None),
    ("max.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms", Conversion::None),
    ("max.message.bytes", "message.max.bytes", Conversion::None),
    ("message.timestamp.after.max.ms", "log.message.timestamp.after.max.ms", Conversion::None),
    ("message.timestamp.before.max.ms", "log.message.timestamp.before.max.ms", Conversion::None),
    ("message.timestamp.type", "log.message.timestamp.type", Conversion::None),
    ("min.cleanable.dirty.ratio", "log.cleaner.min.cleanable.ratio", Conversion::None),
    ("min.compaction.lag.ms", "log.cleaner.min.compaction.lag.ms", Conversion::None),
    ("preallocate", "log.preallocate", Conversion::None),
    ("remote.copy.lag.bytes", "log.remote.copy.lag.bytes", Conversion::None),
    ("remote.copy.lag.ms", "log.remote.copy.lag.ms", Conversion::None),
    ("retention.bytes", "log.retention.bytes", Conversion::Retention(1)),
    ("retention.ms", "log.retention.ms", Conversion::Retention(1)),
    ("segment.bytes", "log.segment.bytes", Conversion::None),
    ("segment.index.bytes", "log.index.size.max.bytes", Conversion::None),
    ("segment.jitter.ms", "log.roll.jitter.ms", Conversion::None),
    ("segment.ms", "log.roll.ms", Conversion::None),
];

/// Further properties with another name here, in the same form. Of several for one setting, the first one wins, and
/// those in [`TOPIC_DEFAULTS`] come before these.
const RENAMED: &[(&str, &str, Conversion)] = &[
    (AUTHORIZATION, AUTHORIZER, Conversion::Authorizer),
    ("replica.lag.max.ms", "replica.lag.time.max.ms", Conversion::None),
    ("retention.check.interval.ms", "log.retention.check.interval.ms", Conversion::None),
    ("retention.ms", "log.retention.minutes", Conversion::Retention(MINUTE_MS)),
    ("retention.ms", "log.retention.hours", Conversion::Retention(HOUR_MS)),
    ("segment.ms", "log.roll.hours", Conversion::Times(HOUR_MS)),
];

/// Kafka's classes that decide by ACLs.
pub(super) const ACL_AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// All synonyms, in the order of their precedence.
pub(super) fn synonyms() -> impl Iterator<Item = Synonym> {
    TOPIC_DEFAULTS.iter().chain(RENAMED).map(|&(key, name, conversion)| Synonym { name, key, conversion })
}

/// What Kafka's brokers call the default of a topic's config, if that is not the config's own name.
pub fn broker_name(topic_config: &str) -> Option<&'static str> {
    TOPIC_DEFAULTS.iter().find(|(config, ..)| *config == topic_config).map(|(_, name, _)| *name)
}

/// Defaults of Kafka 4.4 for properties that are settings of the cluster.
pub(super) const DEFAULTS: &[(&str, &str)] = &[
    ("auto.create.topics.enable", "true"),
    ("compression.type", "producer"),
    ("default.replication.factor", "1"),
    ("group.initial.rebalance.delay.ms", "3000"),
    ("group.max.session.timeout.ms", "1800000"),
    ("group.min.session.timeout.ms", "6000"),
    ("log.cleaner.delete.retention.ms", "86400000"),
    ("log.cleaner.max.compaction.lag.ms", "9223372036854775807"),
    ("log.cleaner.min.cleanable.ratio", "0.5"),
    ("log.cleaner.min.compaction.lag.ms", "0"),
    ("log.cleanup.policy", "delete"),
    ("log.message.timestamp.after.max.ms", "3600000"),
    ("log.message.timestamp.before.max.ms", "9223372036854775807"),
    ("log.message.timestamp.type", "CreateTime"),
    ("log.retention.bytes", "-1"),
    ("log.retention.check.interval.ms", "300000"),
    ("log.retention.hours", "168"),
    ("log.roll.hours", "168"),
    ("log.segment.bytes", "1073741824"),
    ("message.max.bytes", "1048588"),
    ("min.insync.replicas", "1"),
    ("num.partitions", "1"),
    ("offsets.retention.minutes", "10080"),
    ("replica.lag.time.max.ms", "30000"),
    ("transaction.max.timeout.ms", "900000"),
    ("transactional.id.expiration.ms", "604800000"),
    ("unclean.leader.election.enable", "false"),
];

/// Properties that belong in a node's file, with the keys there. A name that ends with a dot stands for all that begin
/// with it. The first row that fits counts.
const IN_NODE_FILE: &[(&[&str], &str)] = &[
    (&["node.id", "broker.id"], "node.id"),
    (&["broker.rack"], "node.locality"),
    (&["log.dirs", "log.dir", "metadata.log.dir"], "data.dir"),
    (&["process.roles"], "one file for `seawall broker`, another for `seawall controller`"),
    (&["listeners", "port", "host.name"], "client.listen, listener.NAME.listen"),
    (&["advertised."], "client.advertise, listener.NAME.advertise"),
    (&["listener.security.protocol.map"], "client.tls.cert, client.authentication"),
    (&["listener.name."], "listener.NAME.tls.cert, listener.NAME.authentication"),
    (&["inter.broker.listener.name"], "internal.listen"),
    (&["security.inter.broker.protocol", "sasl.mechanism."], "tls.ca, tls.cert, tls.key"),
    (&["controller.listener.names"], "listen, for controllers"),
    (
        &["controller.quorum.voters", "controller.quorum.bootstrap.servers"],
        "controllers for brokers, voters for controllers",
    ),
    (&["ssl.client.auth"], "client.tls.client.auth"),
    (&["ssl.truststore."], "client.tls.ca"),
    (&["ssl.keystore.", "ssl.key.password"], "client.tls.cert, client.tls.key"),
    (&["ssl.principal.mapping.rules"], "client.tls.principal.rules"),
    (&["ssl.protocol", "ssl.enabled.protocols"], "tls.min.version"),
    (&["sasl.enabled.mechanisms"], "client.authentication"),
    (&["sasl.oauthbearer."], "oauth.issuer, oauth.audience, oauth.keys, oauth.user.claim"),
    (&["connections.max.reauth.ms"], "login.lifetime.max.ms"),
    (&["num.io.threads", "num.network.threads"], "shards, by default one for each core"),
];

/// Properties without a meaning here, with the reason, in the same form. Settings of the cluster come before them.
const NO_MEANING: &[(&[&str], &str)] = &[
    (&["zookeeper."], "there is no ZooKeeper"),
    (&[FLUSH], "records are on disk before they are acknowledged, unless flush.policy says otherwise"),
    (&["log.cleaner.io.max.bytes.per.second"], "compaction.bytes.per.second limits compaction"),
    (&["log.cleaner.enable"], "topics with cleanup.policy=compact are always compacted"),
    (&["log.cleaner."], "compaction needs no tuning"),
    (
        &["log.message.timestamp.difference.max.ms"],
        "use message.timestamp.before.max.ms and message.timestamp.after.max.ms",
    ),
    (
        &["log.message.", "inter.broker.protocol.version"],
        "there is one format; `seawall cluster upgrade` raises versions",
    ),
    (
        &["remote.", "log.local.", "log.remote.", "rsm.config.", "rlmm.config.", "follower.fetch."],
        "there is no tiered storage",
    ),
    (&["log.", "num.recovery.threads.per.data.dir", "cordoned.log.dirs"], "brokers manage their files themselves"),
    (&["delete.topic.enable"], "topics can always be deleted, and restored for delete.grace.ms; ACLs can forbid it"),
    (
        &["transaction.state.log.min.isr"],
        "min.insync.replicas of the topic __transaction_state decides; `seawall config list --topic` shows it",
    ),
    (&["offsets.topic.", "transaction.state.log."], "internal topics get 50 partitions and up to 3 replicas"),
    (&["group.share.", "share.", "errors.deadletterqueue."], "there are no share groups"),
    (&["group.streams."], "Kafka Streams uses the classic protocol of groups here"),
    (&["group.", "offset.", "offsets.", "transaction.", "producer.id."], "coordinators have a fixed value for this"),
    (&["auto.leader.rebalance.enable", "leader.imbalance."], "the controller balances leaders itself"),
    (&["replica.", "replication.", "num.replica.", "unclean."], "replication works differently here"),
    (
        &["broker.", "controller.", "controlled.", "metadata.", "initial.broker."],
        "timers follow from max.inter.dc.rtt.ms",
    ),
    (&["sasl.jaas.config"], "create users with `seawall user set`"),
    (&["sasl.kerberos."], "there is no Kerberos"),
    (&["delegation.token."], "there are no delegation tokens"),
    (
        &["sasl.", "ssl.", "security.providers", "principal.builder.class"],
        "logins and TLS do not use Java's classes and options",
    ),
    (
        &["create.topic.policy.", "alter.config.policy.", "config.providers", "config.providers."],
        "plugins do not run here",
    ),
    (&["quota.", "client.quota.", "alter.log.dirs."], "quotas are set with `seawall quota`"),
    (
        &["metric.", "metrics.", "kafka.metrics.", "telemetry.", "auto.include.jmx.reporter"],
        "metrics are at metrics.listen",
    ),
    (&["reserved.broker.max.id"], "each node is given its node.id"),
    (
        &["socket.", "connection.", "connections.", "max.", "queued.", "fetch.", "request.", "background.threads"],
        "limits of connections and requests are fixed",
    ),
    (
        &["producer.purgatory.", "delete.records.", "add.partitions.", "early.start.listeners", "server.", "unstable."],
        "it tunes a part of Kafka that does not exist here",
    ),
];

/// What becomes of a property that stands for no setting of the cluster.
pub(super) fn without_setting(name: &str) -> Outcome {
    let fits = |pattern: &&str| if pattern.ends_with('.') { name.starts_with(*pattern) } else { name == *pattern };
    let find =
        |rows: &[(&[&str], &'static str)]| rows.iter().find(|(names, _)| names.iter().any(fits)).map(|row| row.1);
    let known = broker_name(name).map(|on_brokers| Outcome::OfTopics { on_brokers });
    let known = known.or_else(|| find(IN_NODE_FILE).map(Outcome::InNodeFile));
    known.or_else(|| find(NO_MEANING).map(Outcome::NoMeaning)).unwrap_or(Outcome::Unknown)
}
