//! Names of topics: which are legal, and which belong to the cluster itself.
//!
//! Controllers judge by this when a topic is created, and brokers when a client asks for one that does not exist.

use super::cluster::ClusterImage;
use super::features::Feature;
use crate::error::{ApiError, ErrorCode};
use crate::limits::TOPIC_NAME_MAX;

/// The topic in which consumer groups keep their members and offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// The topic in which the coordinators of transactions keep their producers.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic to which brokers write their audit logs. No coordinator needs it, so it is not among the [`INTERNAL_TOPICS`].
pub const AUDIT_TOPIC: &str = "__audit_log";

/// The topic in which the coordinator of cluster links keeps its cuts. It has one partition. Below [`Feature::ClusterLinks`] the name
/// belongs to applications, so it is not among the [`INTERNAL_TOPICS`]: see [`ClusterImage::is_internal_name`].
pub const LINKS_TOPIC: &str = "__links";

/// The topics that belong to the cluster itself.
pub const INTERNAL_TOPICS: [&str; 2] = [OFFSETS_TOPIC, TRANSACTIONS_TOPIC];

/// Configs that an internal topic gets and keeps. Its coordinators delete what nobody needs.
pub const INTERNAL_CONFIGS: [(&str, &str); 2] = [("retention.ms", "-1"), ("retention.bytes", "-1")];

/// The `cleanup.policy` that tools are shown for internal topics.
pub const INTERNAL_CLEANUP_POLICY: &str = "compact";

/// Names under which Kafka keeps something of the cluster itself, and where its tools look for that. Others that begin
/// with two underscores belong to applications: Debezium, for one, creates `__debezium-heartbeat` topics.
const RESERVED: [&str; 2] = ["__cluster_metadata", "__share_group_state"];

/// Whether a topic with this name belongs to the cluster itself.
pub fn is_internal(name: &str) -> bool {
    INTERNAL_TOPICS.contains(&name)
}

/// Whether only brokers may write to a topic with this name.
pub fn is_written_by_brokers(name: &str) -> bool {
    is_internal(name) || name == AUDIT_TOPIC
}

/// Whether a topic with this name holds the state of a Seawall or Kafka cluster, which makes no sense in another one.
pub fn is_of_a_cluster(name: &str) -> bool {
    is_written_by_brokers(name) || name == LINKS_TOPIC || RESERVED.contains(&name)
}

/// Which of an internal topic's partitions a group or a transactional id belongs to. Clients and tools of Kafka compute it in the
/// same way: by the hash that Java gives the name.
pub fn coordinator_index(name: &str, partitions: usize) -> u32 {
    let hash = name.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(unit.into()));
    // `i32::MIN` has no absolute value, and maps to 0.
    hash.checked_abs().unwrap_or(0).unsigned_abs() % u32::try_from(partitions).unwrap_or(u32::MAX).max(1)
}

/// Checks the name of a new topic. Errors: `InvalidName`.
pub fn check(name: &str) -> Result<(), ApiError> {
    check_form(name)?;
    if RESERVED.contains(&name) {
        let limit = format!("anything but {}: these are reserved", RESERVED.join(", "));
        return Err(ApiError::bad(ErrorCode::InvalidName, "name", name, limit));
    }
    Ok(())
}

/// Checks whether a topic can have this name at all, by Kafka's rule. Errors: `InvalidName`.
pub fn check_form(name: &str) -> Result<(), ApiError> {
    let legal = |b: u8| b.is_ascii_alphanumeric() || b"._-".contains(&b);
    let limit = if name.is_empty() || name.len() > TOPIC_NAME_MAX {
        format!("1 to {TOPIC_NAME_MAX} characters")
    } else if !name.bytes().all(legal) {
        "characters out of a-z A-Z 0-9 . _ -".to_owned()
    } else if name == "." || name == ".." {
        "anything but \".\" and \"..\"".to_owned()
    } else {
        return Ok(());
    };
    let shown: String = name.chars().take(TOPIC_NAME_MAX).collect();
    Err(ApiError::bad(ErrorCode::InvalidName, "name", shown, limit))
}

/// Refuses what would harm an internal topic. Errors: `InvalidName`, with the field.
pub fn refuse_internal(field: &str, name: &str) -> Result<(), ApiError> {
    if !is_internal(name) {
        return Ok(());
    }
    let limit = format!("any topic but {}, which belong to the cluster itself", INTERNAL_TOPICS.join(" and "));
    Err(ApiError::bad(ErrorCode::InvalidName, field, name, limit))
}

impl ClusterImage {
    /// Whether a topic with this name is where this cluster keeps the state of its links.
    pub fn is_links_topic(&self, name: &str) -> bool {
        name == LINKS_TOPIC && self.allows(Feature::ClusterLinks)
    }

    /// Whether a topic with this name belongs to this cluster itself.
    pub fn is_internal_name(&self, name: &str) -> bool {
        is_internal(name) || self.is_links_topic(name)
    }

    /// Like [`refuse_internal`], with all internal topics of this cluster.
    pub fn refuse_internal(&self, field: &str, name: &str) -> Result<(), ApiError> {
        if self.is_links_topic(name) {
            let limit = format!("any topic but {LINKS_TOPIC}, which belongs to the cluster itself");
            return Err(ApiError::bad(ErrorCode::InvalidName, field, name, limit));
        }
        refuse_internal(field, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_of_the_clusters_own_topics_are_reserved() {
        for legal in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC, "__debezium-heartbeat.shop", "__"] {
            assert_eq!(check(legal), Ok(()), "{legal}");
        }
        for reserved in RESERVED {
            assert_eq!(check(reserved).map_err(|e| e.code), Err(ErrorCode::InvalidName), "{reserved}");
            assert_eq!((check_form(reserved), refuse_internal("topic", reserved)), (Ok(()), Ok(())));
        }
        for internal in INTERNAL_TOPICS {
            let refused = refuse_internal("topic", internal).expect_err("it is internal");
            assert_eq!((refused.field.as_str(), refused.value.as_str()), ("topic", internal));
        }
    }
}
