//! ApiVersions: what a client may ask of this broker.

use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::frame::{self, Request};
use kafka::messages::{
    ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey, LINK_SOFTWARE, LinkRequest,
    SupportedFeatureKey,
};
use protocol::metadata::image::MetadataImage;
use std::ops::RangeInclusive;

use crate::service::{Asked, Service};
use crate::table::{ROWS, Row};
use broker_requests::transactions::expect_transactions;

/// A feature flag that clients use, besides API versions, to choose their requests.
#[derive(Debug)]
struct Feature {
    name: &'static str,
    /// The supported levels. The highest one is reported as finalized.
    levels: RangeInclusive<i16>,
}

/// Tools take this for the version of Kafka, and choose their requests by it. 25 is 4.0-IV3: the first release with the
/// two features below, and the last one without share groups and streams groups. It has nothing to do with Seawall's own
/// `metadata.version`.
const METADATA: Feature = Feature { name: "metadata.version", levels: 25..=25 };
/// Groups can assign partitions to their consumers (KIP-848).
const GROUPS: Feature = Feature { name: "group.version", levels: 1..=1 };
/// From level 2 on, producers' epochs rise with each transaction, and brokers add partitions to it (KIP-890).
const TRANSACTIONS: Feature = Feature { name: "transaction.version", levels: 1..=2 };

impl Feature {
    fn supported(&self) -> SupportedFeatureKey {
        let (min_version, max_version) = (*self.levels.start(), *self.levels.end());
        SupportedFeatureKey { name: self.name.to_owned(), min_version, max_version }
    }

    fn finalized(&self) -> FinalizedFeatureKey {
        let level = *self.levels.end();
        FinalizedFeatureKey { name: self.name.to_owned(), max_version_level: level, min_version_level: level }
    }
}

fn offered(row: &Row) -> ApiVersion {
    ApiVersion { api_key: row.key, min_version: *row.versions.start(), max_version: *row.versions.end() }
}

pub(crate) async fn api_versions(service: &Service, _: &Asked, request: ApiVersionsRequest) -> ApiVersionsResponse {
    let mut response = told(&service.context.images.load());
    // Tools would show Seawall's own request as an unknown one.
    response.api_keys.retain(|api| api.api_key != LinkRequest::KEY || request.client_software_name == LINK_SOFTWARE);
    response
}

fn told(image: &MetadataImage) -> ApiVersionsResponse {
    let features = [Some(METADATA), Some(GROUPS), expect_transactions(image).is_ok().then_some(TRANSACTIONS)];
    ApiVersionsResponse {
        api_keys: ROWS.iter().map(offered).collect(),
        supported_features: features.iter().flatten().map(Feature::supported).collect(),
        // Clients ignore features whose epoch is lower than the last one that they saw.
        finalized_features_epoch: i64::try_from(image.batch_no.0).unwrap_or(i64::MAX),
        finalized_features: features.iter().flatten().map(Feature::finalized).collect(),
        ..Default::default()
    }
}

/// The answer to an ApiVersions request of a version that is not served. Clients read it as version 0, and ask again in
/// one that it names.
pub(crate) fn unsupported(correlation_id: i32) -> Vec<Bytes> {
    let own = ROWS.iter().filter(|row| row.key == ApiVersionsRequest::KEY).map(offered).collect();
    let error_code = KafkaError::UnsupportedVersion.code();
    let response = ApiVersionsResponse { error_code, api_keys: own, ..Default::default() };
    frame::response::<ApiVersionsRequest>(0, correlation_id, &response)
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::image;

    #[test]
    fn producers_learn_of_the_newest_transactions_once_every_broker_has_them() {
        let mut image = image();
        let mut level = |version| {
            image.cluster.metadata_version = version;
            let features = told(&image).finalized_features;
            let found = features.iter().find(|feature| feature.name == "transaction.version");
            found.map(|feature| feature.max_version_level)
        };
        assert_eq!([level(2), level(3)], [None, Some(2)]);
    }

    #[test]
    fn tools_find_the_metadata_version_of_kafka_4_0() {
        let response = told(&image());
        let supported = response.supported_features.iter().find(|feature| feature.name == "metadata.version");
        let finalized = response.finalized_features.iter().find(|feature| feature.name == "metadata.version");
        assert_eq!(supported.map(|feature| (feature.min_version, feature.max_version)), Some((25, 25)));
        assert_eq!(finalized.map(|feature| feature.max_version_level), Some(25));
    }

    #[test]
    fn a_client_that_is_too_new_learns_the_versions_of_this_api() {
        let expected: [&[u8]; 7] =
            [&16_i32.to_be_bytes(), &7_i32.to_be_bytes(), &[0, 35], &1_i32.to_be_bytes(), &[0, 18], &[0, 0], &[0, 4]];
        assert_eq!(unsupported(7).concat(), expected.concat());
    }
}
