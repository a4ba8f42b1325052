//! Parsing and conversions that several admin requests and responses share.

use protocol::error::{ApiError, ErrorCode};
use protocol::ids::BrokerId;
use protocol::metadata::configs::groups::check_group_id;
use protocol::rpc::pb::admin::v1 as wire;
use protocol::rpc::pb::common::v1::Error;

/// The resource whose configs a request reads or changes.
pub(crate) enum ConfigTarget<'a> {
    /// Defaults for the whole cluster.
    Cluster,
    Broker(BrokerId),
    Topic(&'a str),
    Group(&'a str),
}

/// Parses the kind and name of the resource in a request about configs.
pub(crate) fn config_target(kind: i32, name: &str) -> Result<ConfigTarget<'_>, ApiError> {
    match wire::ResourceKind::try_from(kind) {
        Ok(wire::ResourceKind::ResourceTopic) => Ok(ConfigTarget::Topic(name)),
        Ok(wire::ResourceKind::ResourceBroker) => match name.parse::<u32>() {
            Ok(id) if id > 0 => Ok(ConfigTarget::Broker(BrokerId(id))),
            _ => Err(ApiError::bad(ErrorCode::InvalidRequest, "name", name, "a broker id, 1 or more")),
        },
        Ok(wire::ResourceKind::ResourceCluster) => Ok(ConfigTarget::Cluster),
        Ok(wire::ResourceKind::ResourceGroup) => check_group_id(name).map(|()| ConfigTarget::Group(name)),
        _ => Err(ApiError::bad(
            ErrorCode::InvalidRequest,
            "kind",
            kind,
            "topic (1), broker (2), cluster (3) or group (4)",
        )),
    }
}

/// Splits the outcome of one item of a request into the error and the text that the response carries for it.
pub(super) fn error_and_text(outcome: Result<String, ApiError>) -> (Option<Error>, String) {
    match outcome {
        Ok(text) => (None, text),
        Err(error) => (Some(error.clone().into()), error.message),
    }
}

/// Converts a count for a response.
pub(crate) fn to_u32(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests;
