//! Settings that are kept in the metadata log: keys with their types, ranges and defaults, and the values in force for a topic or broker.
//!
//! A value enters the log only after [`check`], so readers may rely on it. A new key needs a line in [`SCHEMA`], from which
//! docs/reference/settings.md is generated.

pub mod copied;
pub mod cut_order;
pub mod deferred;
pub mod groups;
mod in_force;
pub mod synonyms;
pub mod throttles;

pub use super::config_values::{ConfigsImage, GroupConfigsImage};
use super::features::{Feature, METADATA_VERSION_MIN};
use super::image::MetadataImage;
use super::record::ConfigResource;
use super::survival::observer_entry;
use crate::batch::Compression;
use crate::error::{ApiError, ErrorCode};
use crate::limits::{AREA_OBSERVERS_MAX, AREAS_MAX, SUPER_USERS_BYTES_MAX};
use crate::locality::is_area;
use cut_order::{CUT_ORDER, SCHEMA_TOPIC, SCHEMA_TOPIC_DEFAULT, are_schema_topics};
use throttles::{FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS, LOG_DIRS_RATE, REPLICA_LIST};

/// Type and allowed values of a key.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A whole number in this range.
    Integer { min: i64, max: i64 },
    /// One of these words.
    Word(&'static [&'static str]),
    /// Any other text that `accepts` allows. It has to limit the length, too. `allowed` says the same in words.
    Text { allowed: &'static str, accepts: fn(&str) -> bool },
}

/// A config key.
#[derive(Debug, Clone, Copy)]
pub struct Definition {
    pub key: &'static str,
    pub kind: Kind,
    /// Default, as text.
    pub default: &'static str,
    /// Whether it can be set for a topic.
    pub topic: bool,
    /// Whether it can be set for a broker.
    pub broker: bool,
    /// Whether it can be set for the cluster, as the default of all topics or brokers if it is for those.
    pub cluster: bool,
    /// The feature that introduced it. Older builds do not know the key.
    pub feature: Feature,
    /// The lowest `metadata.version` at which it can be set: that of `feature`.
    pub since: u16,
    /// The smallest and the largest number that builds before [`Feature::KafkaConfigs`] know, if they know fewer than `kind` allows.
    pub older_range: Option<(i64, i64)>,
    /// Its meaning, for operators, without a full stop at the end. It begins with `No effect: ` if the key is only stored.
    pub doc: &'static str,
}

const fn cluster(key: &'static str, kind: Kind, default: &'static str) -> Definition {
    let (feature, since) = (Feature::Base, Feature::Base.since());
    Definition {
        key,
        kind,
        default,
        topic: false,
        broker: false,
        cluster: true,
        feature,
        since,
        older_range: None,
        doc: "",
    }
}

const fn topic(key: &'static str, kind: Kind, default: &'static str) -> Definition {
    Definition { topic: true, ..cluster(key, kind, default) }
}

const fn broker(key: &'static str, kind: Kind, default: &'static str) -> Definition {
    Definition { broker: true, ..cluster(key, kind, default) }
}

/// For single brokers only: a value for all of them would make no sense.
const fn broker_only(key: &'static str, kind: Kind, default: &'static str) -> Definition {
    broker(key, kind, default).without_cluster_default()
}

/// A key that has the same name in Kafka, and can be set from [`Feature::KafkaConfigs`] on.
const fn kafka(definition: Definition) -> Definition {
    definition.needs(Feature::KafkaConfigs)
}

const fn range(min: i64, max: i64) -> Kind {
    Kind::Integer { min, max }
}

fn are_topic_ids(text: &str) -> bool {
    let is_short = text.split(',').count() <= crate::limits::REPLACED_DISK_TOPICS_MAX;
    matches!(text, "" | "*")
        || (is_short && text.split(',').all(|id| id == "deleted" || id.parse::<uuid::Uuid>().is_ok()))
}

const DAY_MS: i64 = 86_400_000;

/// The largest value of a config that has 32 bits in Kafka.
const INT_MAX: i64 = i32::MAX as i64;

const BOOLEAN: Kind = Kind::Word(&["false", "true"]);

/// "Never" and "no limit", as Kafka writes them.
pub const NEVER: &str = "9223372036854775807";

/// A config that Kafka takes but does not list.
pub const INTERNAL_SEGMENT_BYTES: &str = "internal.segment.bytes";

const NO_LEVELS: &str = "No effect: brokers compress at a fixed level";
const NO_INDEX: &str = "No effect: indexes size themselves";
const NO_TIERS: &str = "No effect: there is no tiered storage";

/// How long leaders without a lease answer acks=all.
pub const LEASE_GRACE: &str = "lease.grace.ms";

/// The former value of [`LEASE_GRACE`], as long as a broker may still act on it. Only the controller sets it.
pub const LEASE_GRACE_LOWERED_FROM: &str = "lease.grace.lowered.from.ms";

/// Whether Kafka clients create topics by asking for them.
pub const AUTO_CREATE_TOPICS: &str = "auto.create.topics.enable";

/// Whether a mirror takes a topic that Apache Kafka no longer knows for a deleted one.
pub const FOLLOW_KAFKA_DELETIONS: &str = "link.follow.kafka.deletions";

/// Whether clients need permissions.
pub const AUTHORIZATION: &str = "authorization.enable";
/// Users who may do everything.
pub const SUPER_USERS: &str = "super.users";
/// Whether everybody may use a resource that no ACL names.
pub const ALLOW_WITHOUT_ACL: &str = "allow.everyone.if.no.acl.found";
/// Keys on which [`MetadataImage::access`] depends.
pub const AUTHORIZATION_KEYS: [&str; 3] = [AUTHORIZATION, SUPER_USERS, ALLOW_WITHOUT_ACL];

/// The longest timeout that a producer may choose for its transactions.
pub const TRANSACTION_TIMEOUT_MAX: &str = "transaction.max.timeout.ms";

/// Whether old segments are deleted, and whether logs are compacted.
pub const CLEANUP_POLICY: &str = "cleanup.policy";
const DIRTY_RATIO: &str = "min.cleanable.dirty.ratio";
const COMPACTION_LAG: &str = "min.compaction.lag.ms";
const COMPACTION_LAG_MAX: &str = "max.compaction.lag.ms";
/// Keys after whose change [`check_compaction_lags`] is needed.
pub const COMPACTION_LAG_KEYS: [&str; 2] = [COMPACTION_LAG, COMPACTION_LAG_MAX];
const COMPACTION_RATE: &str = "compaction.bytes.per.second";

const SCRUB_RATE: &str = "scrub.bytes.per.second";

/// Whether a broker gets replicas, and whether it keeps those that it has.
pub const PLACEMENT: &str = "placement";

/// Bytes a second that a leader sends to replicas that are being added, until they are in sync.
pub const REASSIGNMENT_RATE: &str = "reassignment.bytes.per.second";

/// The failure that a topic has to survive.
pub const SURVIVE: &str = "survive";
/// Whether writes go on when a data centre that the durability rule needs is lost.
pub const DC_LOSS_POLICY: &str = "dc.loss.policy";
/// Where a topic's leaders should be.
pub const LEADER_LOCALITY: &str = "leader.locality";
/// Where a topic has observers.
pub const OBSERVERS: &str = "observers";
/// Whether a broker should lead partitions.
pub const LEADERSHIP: &str = "leadership";
/// Whether a broker has yet to catch up after it came back with another disk. Only the controller sets it.
pub const DISK_REPLACED: &str = "disk.replaced";
/// The topics on which that broker has yet to catch up. Only the controller sets it.
pub const DISK_REPLACED_TOPICS: &str = "disk.replaced.topics";
/// What the balancer does.
pub const BALANCE_MODE: &str = "balance.mode";
/// Whether the balancer is paused.
pub const BALANCE_PAUSED: &str = "balance.paused";
/// How long a broker has to be away before its replicas are made again elsewhere.
pub const BROKER_GONE: &str = "broker.gone.ms";
/// Time between the cuts of the backup.
pub const BACKUP_INTERVAL: &str = "backup.interval.ms";
/// Size at which the backup seals a stretch of a partition.
pub const BACKUP_SEAL_BYTES: &str = "backup.seal.bytes";
/// Age at which the backup seals a stretch of a partition.
pub const BACKUP_SEAL_AGE: &str = "backup.seal.ms";
/// Bytes a second that a broker uploads for the backup.
pub const BACKUP_UPLOAD_RATE: &str = "backup.upload.bytes.per.second";
pub const BACKUP_CHECK_RATE: &str = "backup.check.bytes.per.second";
pub const BACKUP_ENABLE: &str = "backup.enable";

pub const SCHEMA: &[Definition] = &[
    topic("min.insync.replicas", range(1, INT_MAX), "2")
        .older_range(1, 32)
        .doc("How many replicas must be in sync for writes with acks=all to be accepted. A number above the topic's \
         replicas counts as all of them"),
    topic("min.insync.dcs", range(1, 16), "1").doc("In how many data centres there must be in-sync replicas for writes with acks=all to be accepted"),
    topic(SURVIVE, Kind::Word(&["none", "auto", "broker", "rack", "dc"]), "none")
        .doc("The loss that a topic must survive: of a broker, a rack or a data centre (dc), or the widest of these that \
         the brokers allow (auto). It decides replicas, placement and the durability rule. New clusters start with auto")
        .needs(Feature::SurvivalGoals),
    topic(DC_LOSS_POLICY, Kind::Word(&["auto", "degrade", "block"]), "auto")
        .doc("What happens when the durability rule needs a data centre that is lost: with block, writes wait for it. \
         With auto they go on in the others, unless min.insync.dcs is set or fewer replicas are left than \
         min.insync.replicas. With degrade both settings are lowered as needed, but never to a single replica")
        .needs(Feature::DataCentreLoss),
    topic(LEADER_LOCALITY, Kind::Text { allowed: "up to 16 areas with commas between them, as eu/dc1,eu/dc2/r1", accepts: are_areas }, "")
        .doc("The regions, data centres or racks in which leaders should be, the most wanted first")
        .needs(Feature::LeaderPlacement),
    topic(OBSERVERS, Kind::Text { allowed: "up to 16 areas, each with 1 to 8 observers, as eu/dc3:1,us:2", accepts: are_observers }, "")
        .doc("Where each partition has observers, and how many. Observers are replicas that acks=all does not wait for")
        .needs(Feature::Observers),
    topic("flush.policy", Kind::Word(&["sync", "interval", "os"]), "sync")
        .doc("When a replica confirms a record: once it is on disk (sync), or once it is in the page cache, to be synced \
         within flush.interval.ms (interval) or by the operating system (os)"),
    topic("flush.interval.ms", range(synonyms::FLUSH_INTERVAL_MS.0, synonyms::FLUSH_INTERVAL_MS.1), "1000")
        .doc("Longest time between syncs under flush.policy=interval"),
    topic("retention.ms", range(-1, i64::MAX), "604800000")
        .doc("A segment is deleted once its newest record is this old; -1 means no limit"),
    topic("retention.bytes", range(i64::MIN, i64::MAX), "-1")
        .older_range(-1, i64::MAX)
        .doc("Size of a partition's committed records above which its oldest segments are deleted; a negative number means no limit"),
    topic("segment.bytes", range(16_384, INT_MAX), "134217728")
        .older_range(16_384, 1 << 30)
        .doc("Size at which a new segment file begins. Retention deletes whole segments only"),
    topic("segment.ms", range(1, i64::MAX), "604800000")
        .older_range(1_000, i64::MAX)
        .doc("Age at which a new segment file begins. It is checked every retention.check.interval.ms"),
    topic("max.message.bytes", range(0, INT_MAX), "1048588")
        .older_range(1_024, 16 << 20)
        .doc("Largest record batch that producers may send, measured after their compression"),
    topic("message.timestamp.after.max.ms", range(0, i64::MAX), "3600000")
        .doc("Records whose timestamp is further ahead of the broker's clock are refused"),
    topic("message.timestamp.before.max.ms", range(0, i64::MAX), "9223372036854775807")
        .doc("Records whose timestamp is further behind the broker's clock are refused; records without one are accepted")
        .needs(Feature::KafkaClientSettings),
    topic("message.timestamp.type", Kind::Word(&["CreateTime", "LogAppendTime"]), "CreateTime")
        .doc("Whether records keep the producer's timestamp (CreateTime), or get the leader's time (LogAppendTime)")
        .needs(Feature::KafkaClientSettings),
    topic("compression.type", Kind::Word(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"]), "producer")
        .doc("How stored batches are compressed. With producer they stay as they were sent; otherwise the leader \
         recompresses those that differ")
        .needs(Feature::KafkaClientSettings),
    topic(
        CLEANUP_POLICY,
        Kind::Text { allowed: "delete, compact, both with a comma, or nothing", accepts: is_policy },
        "delete",
    )
    .doc("With delete, retention removes old segments. With compact, only the latest record of each key is kept")
    .needs(Feature::Compaction),
    topic(DIRTY_RATIO, Kind::Text { allowed: "0 to 1", accepts: is_share }, "0.5")
        .doc("Compaction of a log begins when more than this share of its bytes has not been compacted yet")
        .needs(Feature::Compaction),
    topic(COMPACTION_LAG, range(0, i64::MAX), "0")
        .doc("Compaction never removes records that are younger than this")
        .needs(Feature::Compaction),
    topic(COMPACTION_LAG_MAX, range(1, i64::MAX), "9223372036854775807")
        .doc("Records of this age are compacted even if min.cleanable.dirty.ratio has not been reached")
        .needs(Feature::Compaction),
    topic("delete.retention.ms", range(0, i64::MAX), "86400000")
        .doc("How long a compacted topic keeps tombstones, the records that delete a key; no effect on other topics")
        .needs(Feature::KafkaClientSettings),
    topic("unclean.recovery.policy", Kind::Word(&["auto", "manual", "longest"]), "auto")
        .doc("What happens when no replica is known to have every committed record: the partition waits for an operator \
         (manual), or the replica with the longest log is elected, which can lose records (longest). With auto, \
         only a topic without syncs elects it, and only once all replicas are back and enough of them have their disks. \
         Before metadata.version 6 there is no auto, and the default is manual"),
    topic(CUT_ORDER, Kind::Word(&["auto", "before", "normal", "after"]), "auto")
        .without_cluster_default()
        .doc("Whether the cuts of links and the backup read this topic before or after the others. With before it is never \
         ahead of them, and a failover takes it back to the cut. With auto, compacted topics with offsets in their name \
         come before, and schema.topic after")
        .needs(Feature::CutOrder),
    cluster(SCHEMA_TOPIC, Kind::Text { allowed: "up to 16 different topic names, separated by commas, or nothing", accepts: are_schema_topics }, SCHEMA_TOPIC_DEFAULT)
        .doc("The topics of schema registries. After a restore, a failover or an unclean election each gets a placeholder, so \
         that the ids of lost schemas are not given out again")
        .needs(Feature::CutOrder),
    cluster(FOLLOW_KAFKA_DELETIONS, BOOLEAN, "false")
        .doc("Whether a mirror deletes its copy of a topic that Apache Kafka no longer knows. Kafka does not tell a deleted \
         topic from one that it has lost")
        .needs(Feature::KafkaDeletions),
    broker("replica.lag.max.ms", range(100, 600_000), "5000")
        .doc("A follower that has not caught up with its leader for this long is removed from the in-sync replicas"),
    broker("retention.check.interval.ms", range(100, 3_600_000), "60000").doc("How often a broker looks for segments that retention can delete"),
    broker(REASSIGNMENT_RATE, range(65_536, 1_000_000_000_000), "52428800")
        .doc("Limit on the bytes per second that a broker, as leader, copies to new replicas while partitions move"),
    broker(COMPACTION_RATE, range(1 << 20, 1_000_000_000_000), "104857600")
        .doc("Limit on the bytes per second that a broker reads for compaction; it writes no more than it reads")
        .needs(Feature::Compaction),
    broker(SCRUB_RATE, range(0, 1_000_000_000_000), "4194304")
        .doc("Limit on the bytes per second that a broker reads to find damage in its logs. With 0 it mends only what other \
         reads find")
        .needs(Feature::CheckRates),
    broker_only(PLACEMENT, Kind::Word(&["open", "closed", "drain"]), "open")
        .doc("Whether the broker gets new replicas (open), only keeps those that it has (closed), or has them moved to \
         other brokers (drain)"),
    broker_only(LEADERSHIP, Kind::Word(&["normal", "demoted"]), "normal")
        .doc("With demoted, the broker keeps its replicas but leads only partitions that no other broker can lead")
        .needs(Feature::LeaderPlacement),
    broker_only(DISK_REPLACED, BOOLEAN, "false")
        .doc("Only the controller sets this. The broker came back with another disk, or an old copy of its own, and has \
         not caught up yet. Meanwhile unclean.recovery.policy=auto does not count on its logs")
        .needs(Feature::AutomaticRecovery),
    broker_only(DISK_REPLACED_TOPICS, Kind::Text { allowed: "topic ids and the word deleted, with commas between them, or * for all", accepts: are_topic_ids }, "")
        .doc("Only the controller sets this. The topics, including deleted ones, on which the broker has not caught up since \
         its disk was replaced. While it is set, unclean.recovery.policy=auto counts on the broker's other logs")
        .needs(Feature::ReplacedDiskTopics),
    cluster(BALANCE_MODE, Kind::Word(&["continuous", "repair", "off"]), "off")
        .doc("Whether the balancer only restores survival goals, replaces brokers that are gone and relieves full disks \
         (repair), also evens out the load (continuous), or does nothing (off). New clusters start with continuous")
        .needs(Feature::Balancer),
    cluster(BALANCE_PAUSED, BOOLEAN, "false")
        .doc("Whether the balancer is paused. It then begins no moves, and those in progress finish")
        .needs(Feature::Balancer),
    cluster(BROKER_GONE, range(1_000, 365 * DAY_MS), "900000")
        .doc("How long a broker must be away before the balancer makes its replicas again on other brokers")
        .needs(Feature::Balancer),
    cluster(BACKUP_INTERVAL, range(100, 3_600_000), "5000")
        .doc("Time between the cuts of the backup, which are the moments to which it can restore")
        .needs(Feature::Backup),
    cluster(BACKUP_SEAL_BYTES, range(1_024, 1 << 32), "268435456")
        .doc("The backup gives the newest records of a partition objects of their own and an index once they have this size")
        .needs(Feature::Backup),
    cluster(BACKUP_SEAL_AGE, range(100, 30 * DAY_MS), "86400000")
        .doc("The backup gives the newest records of a partition objects of their own and an index once they are this old")
        .needs(Feature::Backup),
    cluster(BACKUP_UPLOAD_RATE, range(65_536, i64::MAX), NEVER)
        .doc("Limit on the bytes per second that each broker uploads for the backup")
        .needs(Feature::Backup),
    cluster(BACKUP_CHECK_RATE, range(0, 1_000_000_000_000), "1048576")
        .doc("Limit on the bytes per second that each of the two checks of the backup downloads. With 0 the cluster checks \
         that the records are there, but does not read them")
        .needs(Feature::CheckRates),
    topic(BACKUP_ENABLE, BOOLEAN, "true")
        .without_cluster_default()
        .doc("Whether the backup has this topic. What it has stored already stays until those cuts expire. Links do not copy \
         this setting")
        .needs(Feature::BackupExclusion),
    topic(deferred::OF_TOPIC, deferred::LIST, "")
        .without_cluster_default()
        .doc("The replicas and configs for which a restore had too few brokers. The controller gives the topic each of them \
         once it can, unless you have changed that one meanwhile. Unset this to give them up")
        .needs(Feature::DeferredSettings),
    cluster(deferred::OF_CLUSTER, deferred::LIST, "")
        .doc("The settings of the cluster for which a restore had too few brokers. The controller applies each of them once it \
         can, unless you have changed that one meanwhile. Unset this to give them up")
        .needs(Feature::DeferredSettings),
    cluster("default.replication.factor", range(1, 32), "3").doc("Number of replicas of a new topic, if its creator gives none"),
    cluster("num.partitions", range(1, 10_000), "1")
        .doc("Number of partitions of a new topic, if the Kafka client that creates it gives none")
        .needs(Feature::KafkaClientSettings),
    cluster(AUTO_CREATE_TOPICS, BOOLEAN, "false")
        .doc("Whether a missing topic is created when a Kafka client asks for it. Names that begin with a single \
         underscore are excepted")
        .needs(Feature::KafkaClientSettings),
    cluster(LEASE_GRACE, range(0, DAY_MS), "600000")
        .doc("How long a leader that has lost contact with the controllers still serves writes with acks=all and reads of \
         committed records"),
    cluster(LEASE_GRACE_LOWERED_FROM, range(0, DAY_MS), "0")
        .doc("Only the controller sets this. After lease.grace.ms was lowered, it holds the old value for as long as a \
         broker may still be using that"),
    cluster(AUTHORIZATION, BOOLEAN, "false")
        .doc("Whether clients may do only what ACLs permit; otherwise everybody may do everything")
        .needs(Feature::AccessControl),
    cluster(
        SUPER_USERS,
        Kind::Text { allowed: "users with semicolons between them, as User:ann;User:bob", accepts: are_users },
        "",
    )
    .doc("Users who may do everything, whatever the ACLs say")
    .needs(Feature::AccessControl),
    cluster("delete.grace.ms", range(0, 365 * DAY_MS), "86400000").doc("How long a deleted topic can be restored"),
    kafka(cluster(ALLOW_WITHOUT_ACL, BOOLEAN, "false"))
        .doc("Whether everybody may use a resource for which there is no ACL at all"),
    kafka(cluster(TRANSACTION_TIMEOUT_MAX, range(1, INT_MAX), "900000"))
        .doc("Longest timeout that a producer may choose for its transactions"),
    kafka(cluster("transactional.id.expiration.ms", range(1, INT_MAX), "604800000"))
        .doc("How long a transactional id is remembered after its last use"),
    kafka(cluster("transaction.remove.expired.transaction.cleanup.interval.ms", range(1, INT_MAX), "3600000"))
        .doc("Time between searches for expired transactional ids"),
    kafka(cluster("offsets.retention.minutes", range(1, INT_MAX), "10080"))
        .doc("How long committed offsets are kept after their group has become empty"),
    kafka(cluster("offsets.retention.check.interval.ms", range(1, i64::MAX), "600000"))
        .doc("Time between searches for expired offsets"),
    kafka(cluster("offset.metadata.max.bytes", range(0, INT_MAX), "4096"))
        .doc("Longest text that may be committed with an offset; more than 32767 counts as 32767"),
    kafka(cluster("group.initial.rebalance.delay.ms", range(0, INT_MAX), "3000"))
        .doc("How long an empty classic group waits for more members before its first assignment"),
    kafka(cluster("group.min.session.timeout.ms", range(0, INT_MAX), "1000"))
        .doc("Shortest session timeout that a member of a classic group may choose"),
    kafka(cluster("group.max.session.timeout.ms", range(1, INT_MAX), "1800000"))
        .doc("Longest session timeout that a member of a classic group may choose"),
    kafka(cluster("group.consumer.session.timeout.ms", range(1, INT_MAX), "45000"))
        .doc("Time without a heartbeat after which a member is removed, under the consumer protocol (KIP-848)"),
    kafka(cluster("group.consumer.min.session.timeout.ms", range(1, INT_MAX), "45000"))
        .doc("Lowest consumer.session.timeout.ms that a group may have"),
    kafka(cluster("group.consumer.max.session.timeout.ms", range(1, INT_MAX), "60000"))
        .doc("Highest consumer.session.timeout.ms that a group may have"),
    kafka(cluster("group.consumer.heartbeat.interval.ms", range(1, INT_MAX), "5000"))
        .doc("Time between a member's heartbeats under the consumer protocol (KIP-848)"),
    kafka(cluster("group.consumer.min.heartbeat.interval.ms", range(1, INT_MAX), "5000"))
        .doc("Lowest consumer.heartbeat.interval.ms that a group may have"),
    kafka(cluster("group.consumer.max.heartbeat.interval.ms", range(1, INT_MAX), "15000"))
        .doc("Highest consumer.heartbeat.interval.ms that a group may have"),
    kafka(broker(LEADER_RATE, range(0, i64::MAX), NEVER))
        .doc("Limit on the bytes per second that a broker copies to new replicas from the replicas that are named in \
         leader.replication.throttled.replicas"),
    kafka(broker(FOLLOWER_RATE, range(0, i64::MAX), NEVER)).doc(
        "Limit on the bytes per second that a broker receives for the new replicas that are named in \
         follower.replication.throttled.replicas",
    ),
    kafka(broker(LOG_DIRS_RATE, range(0, i64::MAX), NEVER)).doc("No effect: a broker has one data directory"),
    kafka(topic(LEADER_REPLICAS, REPLICA_LIST, ""))
        .without_cluster_default()
        .doc("Replicas to which leader.replication.throttled.rate applies"),
    kafka(topic(FOLLOWER_REPLICAS, REPLICA_LIST, ""))
        .without_cluster_default()
        .doc("Replicas to which follower.replication.throttled.rate applies"),
    kafka(topic("flush.messages", range(1, i64::MAX), "1"))
        .doc("Kafka's way to ask for syncs: any value but 9223372036854775807 sets flush.policy=sync"),
    kafka(topic("flush.ms", range(0, i64::MAX), NEVER)).doc(
        "Kafka's way to ask for syncs by time: sets flush.policy=interval and flush.interval.ms, or flush.policy=sync \
         if it is below 10. flush.messages takes precedence",
    ),
    kafka(topic("unclean.leader.election.enable", BOOLEAN, "false"))
        .doc("Kafka's name for unclean.recovery.policy: false sets manual, and true sets longest"),
    kafka(topic("compression.gzip.level", Kind::Text { allowed: "-1, or 1 to 9", accepts: is_gzip_level }, "-1"))
        .doc(NO_LEVELS),
    kafka(topic("compression.lz4.level", range(1, 17), "9")).doc(NO_LEVELS),
    kafka(topic("compression.zstd.level", range(-131_072, 22), "3")).doc(NO_LEVELS),
    kafka(topic("errors.deadletterqueue.group.enable", BOOLEAN, "false"))
        .without_cluster_default()
        .doc("No effect: there are no share groups"),
    kafka(topic("file.delete.delay.ms", range(0, i64::MAX), "60000"))
        .doc("No effect: a deleted topic keeps its files for delete.grace.ms"),
    kafka(topic("index.interval.bytes", range(0, INT_MAX), "4096")).doc(NO_INDEX),
    kafka(topic("segment.index.bytes", range(4, INT_MAX), "10485760")).doc(NO_INDEX),
    kafka(topic("segment.jitter.ms", range(0, i64::MAX), "0")).doc("No effect: segments begin by segment.ms alone"),
    kafka(topic("preallocate", BOOLEAN, "false")).doc("No effect: brokers decide when to prepare files"),
    kafka(topic("max.decompressed.message.bytes", range(1, INT_MAX - 8), "1073741824"))
        .doc("No effect: the records of a batch may decompress to 1 GiB in every topic"),
    kafka(topic(INTERNAL_SEGMENT_BYTES, range(-INT_MAX - 1, INT_MAX), "0"))
        .without_cluster_default()
        .doc("No effect: Kafka has it for its own tests"),
    kafka(topic("local.retention.bytes", range(-2, i64::MAX), "-2")).doc(NO_TIERS),
    kafka(topic("local.retention.ms", range(-2, i64::MAX), "-2")).doc(NO_TIERS),
    kafka(topic("remote.copy.lag.bytes", range(-1, i64::MAX), "-1")).doc(NO_TIERS),
    kafka(topic("remote.copy.lag.ms", range(-1, i64::MAX), "0")).doc(NO_TIERS),
    kafka(topic("remote.log.copy.disable", BOOLEAN, "false")).without_cluster_default().doc(NO_TIERS),
    kafka(topic("remote.log.delete.on.disable", BOOLEAN, "false")).without_cluster_default().doc(NO_TIERS),
    kafka(topic("remote.storage.enable", Kind::Word(&["false"]), "false"))
        .without_cluster_default()
        .doc("Must be false, as in a Kafka cluster without tiered storage"),
];

fn is_gzip_level(text: &str) -> bool {
    text.len() <= 32 && text.parse::<i32>().is_ok_and(|level| level == -1 || (1..=9).contains(&level))
}

/// Whether a list has nothing but policies. Clients may repeat them.
fn is_policy(list: &str) -> bool {
    list.len() <= 32 && (list.is_empty() || list.split(',').all(|policy| ["delete", "compact"].contains(&policy)))
}

fn are_users(text: &str) -> bool {
    // Commas would make one user of several.
    text.len() <= SUPER_USERS_BYTES_MAX && !text.contains(",User:") && access::super_users(text).is_ok()
}

fn are_areas(list: &str) -> bool {
    list.is_empty() || (list.split(',').count() <= AREAS_MAX && list.split(',').all(is_area))
}

fn are_observers(list: &str) -> bool {
    let is_entry = |item: &str| {
        let entry = observer_entry(item).filter(|(area, _)| item.len() == area.len() + ":1".len());
        entry.is_some_and(|(area, count)| is_area(area) && (1..=AREA_OBSERVERS_MAX).contains(&count))
    };
    list.is_empty() || (list.split(',').count() <= AREAS_MAX && list.split(',').all(is_entry))
}

fn is_share(text: &str) -> bool {
    text.len() <= 32 && text.parse::<f64>().is_ok_and(|share| (0.0..=1.0).contains(&share))
}

pub fn definition(key: &str) -> Option<&'static Definition> {
    SCHEMA.iter().find(|d| d.key == key)
}

impl Definition {
    const fn doc(self, doc: &'static str) -> Self {
        Self { doc, ..self }
    }

    /// The same key, but it can be set only once `metadata.version` allows this feature.
    const fn needs(self, feature: Feature) -> Self {
        Self { feature, since: feature.since(), ..self }
    }

    const fn older_range(self, min: i64, max: i64) -> Self {
        Self { older_range: Some((min, max)), ..self }
    }

    const fn without_cluster_default(self) -> Self {
        Self { cluster: false, ..self }
    }

    /// The lowest `metadata.version` at which the key can have this value.
    pub fn version_for(&self, value: &str) -> u16 {
        match (self.older_range, value.parse::<i64>()) {
            (Some((min, max)), Ok(number)) if !(min..=max).contains(&number) => Feature::KafkaConfigs.since(),
            _ if (self.key, value) == (synonyms::UNCLEAN_POLICY, "auto") => Feature::AutomaticRecovery.since(),
            _ => self.since,
        }
    }

    /// Whether the key can be set for this kind of resource.
    pub fn allowed_on(&self, resource: ConfigResource) -> bool {
        match resource {
            ConfigResource::Cluster => self.cluster,
            ConfigResource::Broker(_) => self.broker,
            ConfigResource::Topic(_) => self.topic,
        }
    }

    /// The allowed values, in words.
    pub fn limit(&self) -> String {
        match self.kind {
            Kind::Integer { min, max } => format!("a whole number from {min} to {max}"),
            Kind::Word(words) => format!("one of {}", words.join(", ")),
            Kind::Text { allowed, .. } => allowed.to_owned(),
        }
    }

    /// A value without what Kafka ignores in it: spaces around numbers, words and the items of lists, and the case of `true` and `false`.
    pub fn normalized(&self, value: &str) -> String {
        let value = value.trim();
        match self.kind {
            Kind::Word(words) if words.contains(&"false") => value.to_ascii_lowercase(),
            _ if [CLEANUP_POLICY, LEADER_REPLICAS, FOLLOWER_REPLICAS, LEADER_LOCALITY, OBSERVERS]
                .contains(&self.key) =>
            {
                value.split(',').map(str::trim).filter(|item| !item.is_empty()).collect::<Vec<_>>().join(",")
            }
            _ => value.to_owned(),
        }
    }

    fn check(&self, value: &str) -> Result<(), ApiError> {
        if self.accepts(value) {
            return Ok(());
        }
        Err(ApiError::bad(ErrorCode::InvalidConfig, self.key, value, self.limit()))
    }

    fn accepts(&self, value: &str) -> bool {
        match self.kind {
            Kind::Integer { min, max } => value.parse::<i64>().is_ok_and(|v| (min..=max).contains(&v)),
            Kind::Word(words) => words.contains(&value),
            Kind::Text { accepts, .. } => accepts(value),
        }
    }
}

/// Checks a value. Errors: `InvalidConfig`, with key, value and what is allowed.
pub fn check(resource: ConfigResource, key: &str, value: &str) -> Result<(), ApiError> {
    let known = definition(key).filter(|d| d.allowed_on(resource));
    let Some(definition) = known else {
        let keys: Vec<_> = SCHEMA.iter().filter(|d| d.allowed_on(resource)).map(|d| d.key).collect();
        return Err(ApiError::bad(ErrorCode::InvalidConfig, "config key", key, format!("one of {}", keys.join(", "))));
    };
    definition.check(value)
}

/// Refuses a least age for compaction above the greatest one. Errors: `InvalidConfig`.
pub fn check_compaction_lags(image: &MetadataImage, resource: ConfigResource) -> Result<(), ApiError> {
    let lag = |key| image.config_number::<i64>(resource, key);
    let (least, most) = (lag(COMPACTION_LAG), lag(COMPACTION_LAG_MAX));
    match (least, most) {
        (Some(least), Some(most)) if least > most => {
            let limit = format!("at most {most}, the value of {COMPACTION_LAG_MAX}");
            Err(ApiError::bad(ErrorCode::InvalidConfig, COMPACTION_LAG, least, limit))
        }
        _ => Ok(()),
    }
}

/// Checks a value for a cluster at this `metadata.version`. Errors: as [`check`], and `UnsupportedVersion` for a key or value that some
/// nodes may not know yet.
pub fn check_at(version: u16, resource: ConfigResource, key: &str, value: &str) -> Result<(), ApiError> {
    check(resource, key, value)?;
    let since = definition(key).map_or(METADATA_VERSION_MIN, |d| d.version_for(value));
    if since <= version {
        return Ok(());
    }
    let mut error =
        ApiError::bad(ErrorCode::UnsupportedVersion, key, value, format!("from metadata.version {since} on"));
    let is_known_key = definition(key).is_some_and(|d| d.since <= version);
    let what = if is_known_key { format!("{key}={value}") } else { key.to_owned() };
    error.message = format!(
        "{what} needs metadata.version {since}, this cluster is at {version}: once every node runs a build that supports it, `seawall cluster upgrade` raises it"
    );
    Err(error)
}

/// When a replica counts a record as held. Data directories store it, so the order of its variants must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum FlushPolicy {
    /// Once it is synced to disk.
    Sync,
    /// Once it is written. It is synced at intervals.
    Interval,
    /// Once it is written. The operating system syncs it at some time.
    Os,
}

impl FlushPolicy {
    /// Its number on the wire.
    pub fn to_wire(self) -> u32 {
        match self {
            Self::Sync => 1,
            Self::Interval => 2,
            Self::Os => 3,
        }
    }

    /// The policy with this number. Unknown numbers count as the strictest policy.
    pub fn from_wire(number: u32) -> Self {
        match number {
            2 => Self::Interval,
            3 => Self::Os,
            _ => Self::Sync,
        }
    }

    /// Its name in configs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sync => "sync",
            Self::Interval => "interval",
            Self::Os => "os",
        }
    }
}

/// Whether a broker gets replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// It does.
    Open,
    /// It keeps those that it has and gets no others.
    Closed,
    /// Those that it has move to other brokers.
    Drain,
}

/// What happens when no replica is known to hold every committed record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UncleanRecoveryPolicy {
    /// Like `Longest` for a topic without syncs whose replicas are all back after a power failure, and otherwise like `Manual`.
    Auto,
    /// The partition waits for an operator.
    Manual,
    /// The replica with the longest log, by last epoch and end, is elected.
    Longest,
}

/// When a topic's logs are compacted, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`, in millionths.
    pub dirty_millionths: u32,
    /// `min.compaction.lag.ms`.
    pub lag_ms: u64,
    /// `max.compaction.lag.ms`.
    pub lag_max_ms: u64,
    /// `delete.retention.ms`.
    pub delete_retention_ms: u64,
}

/// The config values in force for a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicConfig {
    pub min_insync_replicas: u16,
    pub min_insync_dcs: u16,
    pub flush_policy: FlushPolicy,
    pub flush_interval_ms: u64,
    /// Whether `cleanup.policy` has `delete`.
    pub deletes: bool,
    /// None unless `cleanup.policy` has `compact`.
    pub compaction: Option<CompactionConfig>,
    /// `retention.ms`. None: no limit, or `cleanup.policy` does not have `delete`.
    pub retention_ms: Option<u64>,
    /// `retention.bytes`, likewise.
    pub retention_bytes: Option<u64>,
    pub segment_bytes: u64,
    /// `segment.ms`, or `max.compaction.lag.ms` if that is shorter and the topic is compacted.
    pub segment_ms: u64,
    pub max_message_bytes: u32,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: u64,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: u64,
    /// Whether `message.timestamp.type` is `LogAppendTime`.
    pub log_append_time: bool,
    /// `compression.type`. None: as the producer sent it.
    pub compression: Option<Compression>,
    pub unclean_recovery_policy: UncleanRecoveryPolicy,
    /// The cluster's `transaction.max.timeout.ms`.
    pub transaction_timeout_max_ms: u64,
}

#[cfg(test)]
mod tests;
