//! How Kafka's clients learn that they create or delete too many partitions (KIP-599).
//!
//! Newer versions of the requests are refused with a time after which to try again. Older ones know no such error: they are carried out,
//! and their connection pauses afterwards.

use access::quotas::QuotaKind;
use kafka::error::KafkaError;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::rpc::commands::AdminRequest;

use crate::service::{Asked, Service};
use broker_requests::Caller;

/// The first version of each request that can be refused for the quota.
const REFUSED_SINCE: [(&str, i16); 3] = [("CreateTopics", 6), ("CreatePartitions", 3), ("DeleteTopics", 5)];

fn is_too_old(asked: &Asked) -> bool {
    REFUSED_SINCE.iter().any(|(name, since)| asked.version < *since && asked.caller.method.name == *name)
}

fn debt_ms(service: &Service, asked: &Asked) -> Millis {
    service.context.quota_usage.debt(&service.context.images.load(), &asked.caller, QuotaKind::Mutations)
}

/// Has the active controller carry out a command that creates or deletes partitions, if the caller's quota permits it.
pub(super) async fn execute<R: AdminRequest + Clone>(
    service: &Service,
    asked: &Asked,
    caller: &Caller,
    request: R,
) -> Result<R::Response, ApiError> {
    let (quotas, image) = (&service.context.quota_usage, service.context.images.load());
    let charged = quotas.begin_mutations(&image, caller, &request.clone().into(), !is_too_old(asked))?;
    service.admin.execute(caller, request).await.inspect_err(|error| quotas.mutations_failed(charged, error))
}

/// The throttle time for a response, ms: when the client may retry if one of `codes` is THROTTLING_QUOTA_EXCEEDED.
pub(super) fn retry_after_ms(service: &Service, asked: &Asked, mut codes: impl Iterator<Item = i16>) -> i32 {
    if !codes.any(|code| code == KafkaError::ThrottlingQuotaExceeded.code()) {
        return 0;
    }
    i32::try_from(debt_ms(service, asked)).unwrap_or(i32::MAX)
}

/// How long to mute a connection after a request whose version is too old to be refused for the quota.
pub(crate) fn pause_ms(service: &Service, asked: &Asked) -> Millis {
    if is_too_old(asked) { debt_ms(service, asked) } else { 0 }
}
