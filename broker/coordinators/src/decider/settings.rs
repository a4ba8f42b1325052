//! Reads the settings of coordinators from the cluster's configs.

use protocol::metadata::configs::TRANSACTION_TIMEOUT_MAX;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use std::str::FromStr;

use crate::limits::STRING_BYTES_MAX;

fn number<T: FromStr>(image: &MetadataImage, key: &str) -> T {
    image.config_number(ConfigResource::Cluster, key).expect("values were checked before they entered the log")
}

pub(super) fn of_groups(image: &MetadataImage) -> groups::Settings {
    groups::Settings {
        session_timeout_min_ms: number(image, "group.min.session.timeout.ms"),
        session_timeout_max_ms: number(image, "group.max.session.timeout.ms"),
        initial_rebalance_delay_ms: number(image, "group.initial.rebalance.delay.ms"),
        consumer_session_timeout_ms: number(image, "group.consumer.session.timeout.ms"),
        consumer_heartbeat_interval_ms: number(image, "group.consumer.heartbeat.interval.ms"),
        offsets_retention_ms: number::<i64>(image, "offsets.retention.minutes") * 60_000,
        retention_check_interval_ms: number(image, "offsets.retention.check.interval.ms"),
        offset_metadata_bytes_max: number::<usize>(image, "offset.metadata.max.bytes").min(STRING_BYTES_MAX),
        links: image.links.clone(),
        replaces_markers: image.cluster.allows(Feature::TransactionOutcomes),
        tags_expiry: image.cluster.allows(Feature::TaggedExpiry),
    }
}

pub(super) fn of_transactions(image: &MetadataImage) -> transactions::Settings {
    transactions::Settings {
        transaction_timeout_max_ms: number(image, TRANSACTION_TIMEOUT_MAX),
        id_expiration_ms: number(image, "transactional.id.expiration.ms"),
        expiry_check_interval_ms: number(image, "transaction.remove.expired.transaction.cleanup.interval.ms"),
        links: transactions::Links::of(image),
        topics: image.topics.clone(),
        keeps_lineage: image.cluster.allows(Feature::TransactionOutcomes),
        lossless_since: image.cluster.lossless_since,
        lossy_at_ms: image.cluster.lossy_at_ms,
        producer_prefix: image.cluster.producer_prefix(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_defaults_of_the_cluster_are_those_of_the_coordinators() {
        let image = MetadataImage::default();
        assert_eq!(of_groups(&image), groups::Settings::default());
        assert_eq!(of_transactions(&image), transactions::Settings::default());
        assert_eq!(protocol::limits::GROUP_ID_BYTES_MAX, groups::limits::ID_BYTES_MAX);
    }

    #[test]
    fn values_are_read_in_the_units_of_the_coordinators() {
        let set = [("offsets.retention.minutes", "2147483647"), ("offset.metadata.max.bytes", "100000")];
        let set = set.map(|(key, value)| (key.to_owned(), Some(value.to_owned()))).into();
        let settings = of_groups(&MetadataImage::default().with_configs(ConfigResource::Cluster, &set));
        assert_eq!((settings.offsets_retention_ms, settings.offset_metadata_bytes_max), (128_849_018_820_000, 32_767));
    }
}
