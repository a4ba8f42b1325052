//! What a peer's answer to ApiVersions says: what runs there, and in which version to send each request. Pure.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use kafka::frame::Request;
use kafka::messages::*;
use std::collections::BTreeMap;

/// The requests that are sent to peers, each with its first and last version. Kafka 3.1 has all of the first ones.
const SPOKEN: &[(i16, i16, i16)] = &[
    // From these versions on, topics can be named by id.
    (FetchRequest::KEY, 13, 17),
    (MetadataRequest::KEY, 12, 13),
    (ListOffsetsRequest::KEY, 4, 9),
    (OffsetForLeaderEpochRequest::KEY, 2, 4),
    // From version 8 on it takes many groups, and from 10 on no names of topics.
    (OffsetFetchRequest::KEY, 8, 9),
    (FindCoordinatorRequest::KEY, 4, 6),
    (ListGroupsRequest::KEY, 4, 5),
    (ListTransactionsRequest::KEY, 0, 2),
    (DescribeTransactionsRequest::KEY, 0, 0),
    (DescribeProducersRequest::KEY, 0, 0),
    (DescribeClusterRequest::KEY, 0, 2),
    (DescribeConfigsRequest::KEY, 1, 4),
    (DescribeAclsRequest::KEY, 1, 3),
    (DescribeClientQuotasRequest::KEY, 0, 1),
    (DescribeUserScramCredentialsRequest::KEY, 0, 0),
    (DescribeDelegationTokenRequest::KEY, 1, 3),
    (SaslHandshakeRequest::KEY, 1, 1),
    (SaslAuthenticateRequest::KEY, 1, 2),
    (LinkRequest::KEY, 0, 0),
];

/// The version of ApiVersions itself: the first that has the name of the software.
pub(crate) const API_VERSIONS: i16 = 3;

/// Why there can be no link with a peer. Each text goes on from its address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TooOld {
    #[error("runs a Kafka older than 3.1, which cannot fetch by topic id; upgrade it, or move with MirrorMaker")]
    Kafka,
    #[error("runs a Seawall that is too old for cluster links; upgrade it first")]
    Seawall,
}

/// What was agreed with one broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Versions {
    chosen: BTreeMap<i16, i16>,
}

impl Versions {
    pub(crate) fn agree(offer: &ApiVersionsResponse) -> Result<Self, TooOld> {
        let choose = |&(key, first, last): &(i16, i16, i16)| {
            let offered = offer.api_keys.iter().find(|api| api.api_key == key)?;
            let version = last.min(offered.max_version);
            (version >= first.max(offered.min_version)).then_some((key, version))
        };
        let versions = Self { chosen: SPOKEN.iter().filter_map(choose).collect() };
        if !versions.is_seawall() && has_seawalls_features(&offer.supported_features) {
            return Err(TooOld::Seawall);
        }
        if versions.of::<FetchRequest>().is_none() || versions.of::<MetadataRequest>().is_none() {
            return Err(TooOld::Kafka);
        }
        Ok(versions)
    }

    pub(crate) fn of<R: Request>(&self) -> Option<i16> {
        self.chosen.get(&R::KEY).copied()
    }

    pub(crate) fn is_seawall(&self) -> bool {
        self.of::<LinkRequest>().is_some()
    }
}

/// A Kafka that has `group.version` also supports a range of levels of `metadata.version`. Seawall names one level, or none.
fn has_seawalls_features(supported: &[SupportedFeatureKey]) -> bool {
    let levels = |name: &str| supported.iter().find(|it| it.name == name).map(|it| (it.min_version, it.max_version));
    levels("group.version") == Some((1, 1)) && levels("metadata.version").is_none_or(|(min, max)| min == max)
}
