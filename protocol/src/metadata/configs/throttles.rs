//! Kafka's replication throttles (KIP-73): rates of brokers, and lists in which topics name the replicas that the rates apply to.

use super::Kind;
use crate::ids::BrokerId;

/// Bytes a second that a broker sends from its throttled replicas.
pub const LEADER_RATE: &str = "leader.replication.throttled.rate";
/// Bytes a second that a broker receives for its throttled replicas.
pub const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
/// Kafka's limit on moves between the data directories of one broker.
pub const LOG_DIRS_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
/// The replicas of a topic that [`LEADER_RATE`] applies to.
pub const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
/// The replicas of a topic that [`FOLLOWER_RATE`] applies to.
pub const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The longest list of replicas. Kafka stores no longer config value, and older versions of its messages cannot carry one.
const LIST_BYTES_MAX: usize = i16::MAX as usize;

pub(super) const REPLICA_LIST: Kind = Kind::Text {
    allowed: "* or PARTITION:BROKER,PARTITION:BROKER,... in at most 32767 bytes",
    accepts: is_replica_list,
};

fn is_replica_list(list: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let is_replica = |item: &str| item.split_once(':').is_some_and(|(left, right)| is_number(left) && is_number(right));
    list.len() <= LIST_BYTES_MAX && (list == "*" || list.split(',').all(|item| item.is_empty() || is_replica(item)))
}

/// Whether a list of replicas names the replica of this partition on this broker.
pub fn names_replica(list: &str, partition: u32, broker: BrokerId) -> bool {
    let is_wanted = |(left, right): (&str, &str)| left.parse() == Ok(partition) && right.parse() == Ok(broker.0);
    list == "*" || list.split(',').filter_map(|item| item.split_once(':')).any(is_wanted)
}
