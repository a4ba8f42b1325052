//! The table of differences that are known and wanted, each with its reason. Whatever is not in it is a mistake of Seawall, or a row that
//! somebody has yet to write.

use kafka::value::Value;
use std::collections::{BTreeMap, BTreeSet};

/// What may differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Allowed {
    /// Whatever the two say, or do not say.
    Anything,
    /// Each has its own name for the thing, but always the same one.
    Names,
    /// Both say something, or neither does.
    Something,
    /// Exactly these numbers: Kafka's and Seawall's.
    Numbers(i64, i64),
    /// Two of these errors.
    Errors(&'static [i64]),
    /// Exactly these texts.
    Texts(&'static str, &'static str),
    /// The same value in another spelling, such as `+7` for `7`.
    Spelling,
    /// Only Seawall has this.
    More,
    /// Only Kafka has this.
    Less,
}
use Allowed::{Anything, Errors, Less, More, Names, Numbers, Something, Spelling, Texts};

/// A row of the table.
#[derive(Debug)]
struct Row {
    /// The API, or empty for all.
    api: &'static str,
    /// The end of the path. `configs` also stands for `configs[retention.ms]`, and `refused` before a field for an error beside it.
    field: &'static str,
    allowed: Allowed,
    why: &'static str,
}

const fn row(api: &'static str, field: &'static str, allowed: Allowed, why: &'static str) -> Row {
    Row { api, field, allowed, why }
}

const OWN: &str = "a server chooses it";
const TEXT: &str = "people read it, programs do not";
const MACHINE: &str = "it depends on the machine and on what runs there";
const FEWER: &str = "Seawall has fewer of these, and clients use what both have";
const EPOCHS: &str = "clients only compare epochs; Seawall begins at a random one, and needs fewer";
const DEFAULT: &str = "Seawall's default is another one; docs/reference/settings.md has it";
const SYNONYMS: &str = "the settings behind a default are those of each server";
const UNREAD: &str = "clients read nothing beside this error, or are better off with the true bounds";
const SEVERAL: &str = "the request has several mistakes, and each server names the one that it finds first";
const NICER: &str = "Kafka's answer to this mistake is an unknown error, which tells the client nothing";
const TOGETHER: &str = "Kafka refuses all batches of a request if one has an unknown codec or format";
const TWICE: &str = "the request names it twice, and one answer is enough";
const GONE: &str = "a group that never had members is gone with its last offset, and in Kafka minutes later";
const CONFIGS: &str = "only topics, brokers and groups have configs";
const WHOLE: &str =
    "partitions of one thread are read before those of the next, and the first batch of each answer may be too large";
const LATE: &str = "Kafka's groups hear later of topics and of their partitions";
const TESTED_KAFKA: &str = "the Kafka of this test has another default in its file";
const HIDDEN: &str = "Kafka takes it, but does not list it";
const NO_STREAMS: &str = "there are no streams groups, so it is only stored";
const LATE_REQUEST: &str = "a request that arrives after its producer's abort is refused without fencing the producer";
const REJOIN: &str = "a member whose group is gone has to join again, as after a failover";
const LEVEL: &str = "Seawall shows the metadata.version of Kafka 4.0, whose requests it serves";
const SESSION: &str = "a fetch session ends with its connection";

#[rustfmt::skip]
static TABLE: &[Row] = &[
    row("", "throttle_time_ms", Anything, MACHINE),
    row("", "error_message", Anything, TEXT),
    row("", "batch_index_error_message", Anything, TEXT),
    row("", "documentation", Anything, TEXT),
    row("", "port", Anything, MACHINE),
    row("", "cluster_id", Names, OWN),
    row("", "topic_id", Names, OWN),
    row("", "member_id", Names, OWN),
    row("", "leader", Names, OWN),
    row("", "producer_id", Names, OWN),
    row("", "session_id", Names, OWN),
    row("", "member_epoch", Names, EPOCHS),
    row("", "group_epoch", Names, EPOCHS),
    row("", "assignment_epoch", Names, EPOCHS),
    row("", "refused/authorized_operations", Anything, UNREAD),
    row("", "refused/topic_authorized_operations", Anything, UNREAD),

    row("", "configs/value", Spelling, "each server may show a value as it was set, or in its usual spelling"),
    row("", "configs[consumer.assignment.interval.ms]/config_source", Numbers(4, 5), TESTED_KAFKA),
    row("", "configs[consumer.assignment.interval.ms]/value", Texts("0", "1000"), TESTED_KAFKA),
    row("", "configs[consumer.assignor.offload.enable]/config_source", Numbers(4, 5), TESTED_KAFKA),
    row("", "configs[consumer.assignor.offload.enable]/value", Texts("false", "true"), TESTED_KAFKA),
    row("", "configs[share.assignor.offload.enable]", More, HIDDEN),
    row("", "configs[streams.acceptable.recovery.lag]", More, HIDDEN),
    row("", "configs[streams.assignor.name]/value", Texts("sticky", ""), NO_STREAMS),
    row("", "configs[streams.assignor.offload.enable]", More, HIDDEN),
    row("", "configs[streams.num.warmup.replicas]", More, HIDDEN),
    row("", "configs[streams.rack.aware.assignment.tags]/config_type", Numbers(7, 2), NO_STREAMS),
    row("", "configs[streams.task.offset.interval.ms]", More, HIDDEN),
    row("", "configs[flush.messages]/value", Anything, DEFAULT),
    row("", "configs[max.decompressed.message.bytes]/value", Anything, DEFAULT),
    row("", "configs[min.insync.dcs]", More, "only Seawall has it"),
    row("", "configs[segment.bytes]/value", Anything, DEFAULT),

    row("AddOffsetsToTxn", "error_code", Numbers(47, 48), LATE_REQUEST),
    row("AddOffsetsToTxn", "error_code", Numbers(90, 48), LATE_REQUEST),
    row("AddOffsetsToTxn", "error_code", Numbers(90, 120), LATE_REQUEST),
    row("AlterClientQuotas", "error_code", Numbers(42, 0), "Seawall also takes rates that are too large for Kafka"),
    row("AlterConfigs", "error_code", Errors(&[3, 17, 40, 42]), SEVERAL),
    row("AlterConfigs", "responses", Less, TWICE),
    row("AlterPartitionReassignments", "error_code", Errors(&[3, 38, 39]), SEVERAL),
    row("AlterUserScramCredentials", "error_code", Errors(&[33, 91, 92, 93]), SEVERAL),
    row("AlterUserScramCredentials", "error_code", Numbers(92, 0), "Seawall changes both mechanisms of a user in one request"),
    row("ApiVersions", "api_keys", Less, FEWER),
    row("ApiVersions", "api_keys/max_version", Something, FEWER),
    row("ApiVersions", "error_code", Numbers(42, 0), "Seawall takes any name for the client's program"),
    row("ApiVersions", "finalized_features", Less, FEWER),
    row("ApiVersions", "finalized_features[metadata.version]/max_version_level", Numbers(33, 25), LEVEL),
    row("ApiVersions", "finalized_features[metadata.version]/min_version_level", Numbers(33, 25), LEVEL),
    row("ApiVersions", "finalized_features_epoch", Something, OWN),
    row("ApiVersions", "supported_features", Less, FEWER),
    row("ApiVersions", "supported_features", More, "in version 3, Kafka leaves out those that can be switched off"),
    row("ApiVersions", "supported_features/min_version", Numbers(0, 1), "it cannot be switched off"),
    row("ApiVersions", "supported_features[metadata.version]/max_version", Numbers(33, 25), LEVEL),
    row("ApiVersions", "supported_features[metadata.version]/min_version", Numbers(7, 25), LEVEL),
    row("ConsumerGroupHeartbeat", "assignment", More, LATE),
    row("ConsumerGroupHeartbeat", "assignment/topic_partitions", More, LATE),
    row("ConsumerGroupHeartbeat", "assignment/topic_partitions/partitions", Something, LATE),
    row("ConsumerGroupHeartbeat", "error_code", Numbers(69, 25), REJOIN),
    row("ConsumerGroupHeartbeat", "error_code", Errors(&[25, 42, 69]), SEVERAL),
    row("CreateAcls", "error_code", Numbers(-1, 42), NICER),
    row("CreateAcls", "error_code", Numbers(42, 0), "Seawall also takes * as the name of the cluster"),
    row("CreatePartitions", "error_code", Errors(&[3, 17, 37, 39, 42]), SEVERAL),
    row("CreatePartitions", "results", Less, TWICE),
    row("CreateTopics", "error_code", Errors(&[17, 37, 38, 39, 40, 42]), SEVERAL),
    row("DeleteAcls", "matching_acls", Less, "an ACL that two filters match is listed for the first one only"),
    row("DeleteGroups", "error_code", Numbers(0, 69), GONE),
    row("DeleteRecords", "error_code", Errors(&[1, 3]), SEVERAL),
    row("DeleteRecords", "partitions", More, "the request names it twice, and each has its answer"),
    row("DeleteRecords", "topics", More, "the request names it twice, and each has its answer"),
    row("DescribeClientQuotas", "error_code", Numbers(35, 42), "an unknown type of entity is a mistake, whatever the version"),
    row("DescribeClientQuotas", "error_code", Numbers(42, 0), "no quota is for both an address and a user, so none is found"),
    row("DescribeCluster", "refused/cluster_id", Anything, UNREAD),
    row("DescribeConfigs", "error_code", Numbers(0, 42), CONFIGS),
    row("DescribeConfigs", "synonyms", Anything, SYNONYMS),
    row("DescribeConfigs", "synonyms/value", Anything, SYNONYMS),
    row("DescribeGroups", "error_code", Numbers(0, 69), GONE),
    row("DescribeGroups", "group_state", Texts("Empty", "Dead"), GONE),
    row("DescribeLogDirs", "log_dir", Something, MACHINE),
    row("DescribeLogDirs", "partition_size", Something, "each server compresses in its own way"),
    row("DescribeLogDirs", "total_bytes", Something, "Seawall leaves out what the file system reserves"),
    row("DescribeLogDirs", "usable_bytes", Something, MACHINE),
    row("DescribeQuorum", "high_watermark", Something, OWN),
    row("DescribeQuorum", "last_caught_up_timestamp", Less, "controllers do not note it"),
    row("DescribeQuorum", "last_fetch_timestamp", Less, "controllers do not note it"),
    row("DescribeQuorum", "leader_epoch", Something, OWN),
    row("DescribeQuorum", "log_end_offset", Something, OWN),
    row("DescribeQuorum", "replica_directory_id", Anything, OWN),
    row("DescribeTransactions", "transaction_start_time_ms", Less, "an abort without a transaction has no start"),
    row("DescribeTransactions", "transaction_start_time_ms", Something, MACHINE),
    row("DescribeUserScramCredentials", "error_code", Numbers(92, 0), TWICE),
    row("DescribeUserScramCredentials", "error_code", Numbers(92, 91), TWICE),
    row("Fetch", "error_code", Errors(&[3, 100]), SEVERAL),
    row("Fetch", "error_code", Numbers(-1, 0), "there are no transactions, so a wrong isolation level changes nothing"),
    row("Fetch", "error_code", Numbers(-1, 1), NICER),
    row("Fetch", "error_code", Numbers(0, 70), SESSION),
    row("Fetch", "error_code", Numbers(71, 70), SESSION),
    row("Fetch", "partitions", More, WHOLE),
    row("Fetch", "records", More, WHOLE),
    row("Fetch", "refused/aborted_transactions", Anything, UNREAD),
    row("Fetch", "refused/high_watermark", Anything, UNREAD),
    row("Fetch", "refused/last_stable_offset", Anything, UNREAD),
    row("Fetch", "refused/log_start_offset", Anything, UNREAD),
    row("Heartbeat", "", Texts("answers", "closes the connection"), "acks=0 before it: a leader that is not ready can only say so this way"),
    row("IncrementalAlterConfigs", "error_code", Errors(&[3, 17, 40, 42]), SEVERAL),
    row("IncrementalAlterConfigs", "error_code", Numbers(-1, 3), NICER),
    row("IncrementalAlterConfigs", "error_code", Numbers(-1, 40), NICER),
    row("IncrementalAlterConfigs", "error_code", Numbers(-1, 42), NICER),
    row("IncrementalAlterConfigs", "responses", Less, TWICE),
    row("ListConfigResources", "config_resources", Less, CONFIGS),
    row("ListGroups", "groups", Less, GONE),
    row("ListOffsets", "timestamp", Something, "some topics have the time at which the broker took a record"),
    row("OffsetCommit", "error_code", Numbers(69, 25), REJOIN),
    row("OffsetCommit", "partitions", Less, TWICE),
    row("OffsetCommit", "topics", More, "the request names no partition of it"),
    row("OffsetDelete", "error_code", Numbers(0, 69), GONE),
    row("Produce", "error_code", Errors(&[3, 21, 87, 100]), SEVERAL),
    row("Produce", "error_code", Numbers(-1, 0), TOGETHER),
    row("Produce", "error_code", Numbers(2, 0), TOGETHER),
    row("Produce", "error_code", Numbers(-1, 21), NICER),
    row("Produce", "error_code", Numbers(-1, 87), NICER),
    row("Produce", "error_code", Numbers(0, 45), "the batch of an unknown producer that does not begin with 0 has to come twice"),
    row("Produce", "error_code", Numbers(0, 87), "Kafka compares the offsets of compressed records only"),
    row("Produce", "error_code", Numbers(2, 3), SEVERAL),
    row("Produce", "error_code", Numbers(2, 21), SEVERAL),
    row("Produce", "error_code", Numbers(2, 100), SEVERAL),
    row("Produce", "error_code", Numbers(2, 87), "Kafka takes an unknown format for damage, after which clients send it again"),
    row("Produce", "log_append_time_ms", Less, "for a batch that came twice, Kafka returns the time that the client gave it"),
    row("Produce", "log_append_time_ms", Something, MACHINE),
    row("Produce", "refused/log_start_offset", Anything, UNREAD),
];

/// How often each row was needed, and where for the first time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Uses(BTreeMap<usize, (u64, String)>);

impl Uses {
    pub(crate) fn add(&mut self, more: &Self) {
        more.0.iter().for_each(|(row, (count, path))| self.note(*row, *count, path));
    }

    fn note(&mut self, row: usize, count: u64, path: &str) {
        self.0.entry(row).or_insert_with(|| (0, path.to_owned())).0 += count;
    }

    /// The rows that were needed, for people.
    pub(crate) fn describe(&self) -> Vec<String> {
        let line = |(at, (count, path)): (&usize, &(u64, String))| {
            let Row { api, field, why, .. } = &TABLE[*at];
            let api = if api.is_empty() { "" } else { &format!("{api} ") };
            format!("{count:>8} x {api}{field}: {why}; first at {path}")
        };
        self.0.iter().map(line).collect()
    }
}

/// Whether the path ends with these fields. Where they do not say which element, any will do.
fn ends_with(path: &str, fields: &str) -> bool {
    let (mut path, mut fields) = (path.rsplit('/'), fields.rsplit('/'));
    fields.all(|wanted| path.next().is_some_and(|field| field == wanted || field.split('[').next() == Some(wanted)))
}

fn rows(api: &str, path: &str) -> impl Iterator<Item = (usize, &'static Row)> {
    let rows = TABLE.iter().enumerate();
    rows.filter(move |(_, row)| (row.api.is_empty() || row.api == api) && ends_with(path, row.field))
}

/// Whether each server has its own names in this place.
pub(crate) fn is_name(api: &str, path: &str) -> bool {
    rows(api, path).any(|(_, row)| row.allowed == Names)
}

/// Whether there is anything. Numbers of which there are none are -1.
fn is_there(value: Option<&Value>) -> bool {
    value.is_some_and(|value| ![Value::Null, Value::Number(-1)].contains(value))
}

/// The items of a config's value, without spaces, plus signs, capitals and repetitions. Decimal numbers are written in one way.
fn items(value: &str) -> BTreeSet<String> {
    let plain = |item: &str| match (item.parse::<i64>(), item.parse::<f64>()) {
        (Ok(whole), _) => whole.to_string(),
        (_, Ok(decimal)) => decimal.to_string(),
        _ => item.to_lowercase(),
    };
    value.split(',').map(str::trim).map(plain).collect()
}

/// Whether a difference is in the table. None: that server has nothing there.
pub(crate) fn is_allowed(
    api: &str,
    path: &str,
    kafka: Option<&Value>,
    seawall: Option<&Value>,
    uses: &mut Uses,
) -> bool {
    let found = rows(api, path).find(|(_, row)| match (row.allowed, kafka, seawall) {
        (Anything, ..) => true,
        (Something, ..) => is_there(kafka) == is_there(seawall),
        (More, ..) => !is_there(kafka) && is_there(seawall),
        (Less, ..) => is_there(kafka) && !is_there(seawall),
        (Numbers(ours, theirs), Some(Value::Number(kafka)), Some(Value::Number(seawall))) => {
            (ours, theirs) == (*kafka, *seawall)
        }
        (Errors(errors), Some(Value::Number(kafka)), Some(Value::Number(seawall))) => {
            errors.contains(kafka) && errors.contains(seawall)
        }
        (Texts(ours, theirs), Some(Value::Text(kafka)), Some(Value::Text(seawall))) => {
            (ours, theirs) == (&**kafka, &**seawall)
        }
        (Spelling, Some(Value::Text(kafka)), Some(Value::Text(seawall))) => items(kafka) == items(seawall),
        _ => false,
    });
    if let Some((at, _)) = found {
        uses.note(at, 1, path);
    }
    found.is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_stands_for_the_end_of_a_path() {
        let path = "results[t]/configs[retention.ms]/value";
        assert!(["value", "configs/value", "configs[retention.ms]/value"].into_iter().all(|end| ends_with(path, end)));
        assert!(
            ["lue", "configs", "configs[x]/value", "a/results/configs/value"]
                .into_iter()
                .all(|end| !ends_with(path, end))
        );
    }
}
