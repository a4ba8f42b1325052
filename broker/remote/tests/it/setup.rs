//! Configurations and requests that the tests share.

use broker_remote::Remotes;
use broker_remote::config::take_peers;
use protocol::error::{ApiError, ErrorCode};
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::admin::v1::LinkTerms;
use protocol::rpc::pb::link::v1::{InspectRequest, PeerRequest, peer_request};
use std::collections::BTreeMap;
use std::fmt::Debug;
use transport::foreign::shown;

/// The keys of the peer `east`.
pub(crate) fn values(keys: &[(&str, &str)]) -> BTreeMap<String, String> {
    keys.iter().map(|(key, value)| (format!("peer.east.{key}"), (*value).to_owned())).collect()
}

/// A broker whose peer `east` is at this address.
pub(crate) fn remotes(address: &Endpoint, keys: &[(&str, &str)]) -> Remotes {
    let mut all = values(&[("bootstrap", shown(address).as_str())]);
    all.extend(values(keys));
    Remotes::new(take_peers(&mut all).expect("the keys are good"), None)
}

/// What `link check` asks.
pub(crate) fn inspect(terms: LinkTerms) -> PeerRequest {
    let request = InspectRequest { name: "dr".to_owned(), terms: Some(terms), ..Default::default() };
    PeerRequest { request: Some(peer_request::Request::Inspect(request)) }
}

#[track_caller]
pub(crate) fn fails<T: Debug>(outcome: Result<T, ApiError>, code: ErrorCode, words: &str) -> ApiError {
    let error = outcome.expect_err(words);
    assert!(error.code == code && error.message.contains(words) && error.message.starts_with("peer "), "{error}");
    error
}
