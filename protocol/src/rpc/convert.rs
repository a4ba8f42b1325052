//! Conversions between gRPC messages and the crate's own types. They are only here, so that no two services read a field differently.
//!
//! A failure after which the request may have taken effect never becomes an error that says it has not.

use super::details;
use super::pb::common::v1 as wire;
use crate::error::{ApiError, ErrorCode, Hint};
use crate::ids::{BrokerId, LeaderEpoch, TopicId};
use crate::limits::{ERROR_TEXT_BYTES_MAX, HOST_BYTES_MAX};
use crate::metadata::record::Endpoint;
use bytes::Bytes;
use std::error::Error as _;
use tonic::{Code, Status};
use uuid::Uuid;

impl From<Hint> for wire::LeaderHint {
    fn from(hint: Hint) -> Self {
        let known = !hint.host.is_empty();
        Self {
            node_id: hint.node_id,
            endpoint: known.then(|| wire::Endpoint { host: hint.host, port: u32::from(hint.port) }),
            leader_epoch: hint.leader_epoch.map_or(-1, i64::from),
        }
    }
}

impl From<wire::LeaderHint> for Hint {
    fn from(hint: wire::LeaderHint) -> Self {
        let endpoint = hint.endpoint.and_then(|e| Endpoint::try_from(e).ok());
        let (host, port) = endpoint.map_or((String::new(), 0), |e| (e.host, e.port));
        Self { node_id: hint.node_id, host, port, leader_epoch: u32::try_from(hint.leader_epoch).ok() }
    }
}

impl From<ApiError> for wire::Error {
    fn from(error: ApiError) -> Self {
        Self {
            code: u32::from(error.code as u16),
            message: error.message,
            field: error.field,
            value: error.value,
            limit: error.limit,
            hint: error.hint.map(|hint| (*hint).into()),
        }
    }
}

impl From<wire::Error> for ApiError {
    fn from(error: wire::Error) -> Self {
        Self {
            code: ErrorCode::from_wire(error.code),
            message: error.message,
            field: error.field,
            value: error.value,
            limit: error.limit,
            hint: error.hint.map(|hint| Box::new(hint.into())),
        }
    }
}

/// The outcome of one item of an answer. Without an error it was done.
pub fn outcome(error: Option<wire::Error>) -> Result<(), ApiError> {
    error.map_or(Ok(()), |e| Err(e.into()))
}

/// The status that fails a call with this error. Texts are cut to [`ERROR_TEXT_BYTES_MAX`], since the size of trailers is limited.
pub fn status(error: ApiError) -> Status {
    let mut error = error;
    for text in [&mut error.message, &mut error.field, &mut error.value, &mut error.limit] {
        cut(text);
    }
    let (code, mut message) = (grpc_code(error.code), error.to_string());
    cut(&mut message);
    let details = details::encode(code, &message, &error.into());
    Status::with_details(code, message, details)
}

impl From<ApiError> for Status {
    fn from(error: ApiError) -> Self {
        status(error)
    }
}

fn cut(text: &mut String) {
    if text.len() > ERROR_TEXT_BYTES_MAX {
        let mut end = ERROR_TEXT_BYTES_MAX - 3;
        while !text.is_char_boundary(end) {
            end -= 1;
        }
        text.truncate(end);
        text.push_str("...");
    }
}

/// Converts the status of a failed call. The error says "no effect" only if the peer itself said so, if there was no connection, if the
/// call was shed for overload before it was read, or if the service does not exist.
pub fn from_status(status: &Status) -> ApiError {
    if let Some(error) = details::decode(status) {
        return error.into();
    }
    let text = |what: &str| format!("{what}: {} ({:?})", status.message(), status.code());
    if never_connected(status) || status.message().starts_with(NOT_READY) {
        return ApiError::new(ErrorCode::NotReachable, format!("{}: {}", text("no connection"), innermost(status)));
    }
    match status.code() {
        Code::Unimplemented => ApiError::new(ErrorCode::InvalidRequest, text("this listener has no such service")),
        Code::ResourceExhausted if status.message() == SHED => ApiError::new(ErrorCode::Overloaded, text("refused")),
        Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded => {
            ApiError::new(ErrorCode::Timeout, text("no answer"))
        }
        _ => ApiError::new(ErrorCode::Internal, text("the call failed")),
    }
}

/// The beginning of tonic's message for a call without a connection, for which nothing was sent. A test checks that tonic uses it.
const NOT_READY: &str = "Service was not ready";

/// The message with which tonic's server refuses a call for overload, before any handler runs. A test checks that tonic uses it.
const SHED: &str = "Too many active requests for the connection";

fn never_connected(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The cause at the end of a chain of errors.
fn innermost(error: &(dyn std::error::Error + 'static)) -> String {
    let mut last = error;
    while let Some(inner) = last.source() {
        last = inner;
    }
    last.to_string()
}

/// The error for a node without a connection. Nothing was sent.
pub fn unreachable(address: &Endpoint, error: &tonic::transport::Error) -> ApiError {
    let text = format!("no connection to {}:{}: {}", address.host, address.port, innermost(error));
    ApiError::new(ErrorCode::NotReachable, text)
}

/// The gRPC code, for tools that do not know our codes.
fn grpc_code(code: ErrorCode) -> Code {
    use ErrorCode as E;
    match code {
        E::Internal => Code::Internal,
        E::InvalidRequest | E::InvalidName | E::InvalidReplication | E::InvalidConfig => Code::InvalidArgument,
        E::InvalidPartitions | E::MessageTooLarge | E::UnsupportedBatch => Code::InvalidArgument,
        E::NotAuthorized => Code::PermissionDenied,
        E::NotLoggedIn => Code::Unauthenticated,
        E::OffsetOutOfRange => Code::OutOfRange,
        E::CorruptMessage | E::LogDamaged => Code::DataLoss,
        E::UnknownTopic | E::UnknownPartition | E::UnknownBroker | E::UnknownGroup => Code::NotFound,
        E::UnknownTransactionalId | E::UnknownUser | E::UnknownLink | E::UnknownPeer => Code::NotFound,
        E::TopicExists | E::DuplicateBroker | E::LinkClash => Code::AlreadyExists,
        E::OutcomeUnknown | E::NotEnoughReplicasAfterAppend | E::LeaseExpiredAfterAppend => Code::Unknown,
        E::Timeout => Code::DeadlineExceeded,
        E::Overloaded | E::DiskFull | E::GroupFull => Code::ResourceExhausted,
        E::LinkClosed | E::LagBoundReached => Code::Unavailable,
        E::ReadOnlyMirror | E::WrongLinkState | E::PeerUnreachable | E::PeerRefused => Code::FailedPrecondition,
        E::UnknownStore | E::NotInBackup => Code::NotFound,
        E::StoreUnreachable | E::StoreRefused | E::WrongBackupKey => Code::FailedPrecondition,
        E::WrongBackupState | E::UnfitForRestore => Code::FailedPrecondition,
        E::BackupDamaged => Code::DataLoss,
        E::TopicRestoring | E::NotBackedUp => Code::Unavailable,
        E::NotController
        | E::NotLeader
        | E::NotReachable
        | E::LeaderNotAvailable
        | E::NotEnoughReplicas
        | E::LeaseExpired
        | E::OffsetNotAvailable
        | E::ShuttingDown
        | E::UnknownLeaderEpoch
        | E::UnknownFollower
        | E::NotCoordinator
        | E::CoordinatorLoading => Code::Unavailable,
        E::FencedLeaderEpoch
        | E::StaleBrokerEpoch
        | E::StaleBrokerView
        | E::InvalidUpdateVersion
        | E::NewLeaderElected
        | E::OperationNotAttempted
        | E::SubscriptionReplaced
        | E::MembershipInProgress
        | E::OutOfOrderSequence
        | E::UnknownProducer
        | E::UnconfirmedTransaction
        | E::TransactionEnding
        | E::UnknownMember
        | E::StaleMember => Code::Aborted,
        E::WrongCluster
        | E::WrongIncarnation
        | E::UnsupportedVersion
        | E::IneligibleReplica
        | E::EligibleLeadersNotAvailable
        | E::ElectionNotNeeded
        | E::VoterLayoutRefused
        | E::VoterNotCaughtUp
        | E::RefusedBySafetyRule
        | E::FeedDiverged
        | E::NoReassignment
        | E::InvalidProducerEpoch
        | E::NotInTransaction
        | E::ProducerFenced
        | E::UnassignedProducer
        | E::StaleCoordinator
        | E::GroupInUse
        | E::InstanceInUse => Code::FailedPrecondition,
    }
}

/// 16 bytes on the wire.
pub fn uuid_bytes(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

/// Reads a uuid. Errors: `InvalidRequest`, with the field, unless there are exactly 16 bytes.
pub fn uuid(field: &str, bytes: &[u8]) -> Result<Uuid, ApiError> {
    Uuid::from_slice(bytes)
        .map_err(|_| ApiError::bad(ErrorCode::InvalidRequest, field, format!("{} bytes", bytes.len()), "16 bytes"))
}

/// A topic id on the wire.
pub fn topic_id_bytes(topic: TopicId) -> Bytes {
    uuid_bytes(topic.0)
}

/// Reads the field `topic_id`. Errors: those of [`uuid()`].
pub fn topic_id(bytes: &[u8]) -> Result<TopicId, ApiError> {
    uuid("topic_id", bytes).map(TopicId)
}

/// Reads the id of a broker. Errors: `InvalidRequest`, with the field, for 0.
pub fn broker_id(field: &str, id: u32) -> Result<BrokerId, ApiError> {
    maybe_broker(id).ok_or_else(|| ApiError::bad(ErrorCode::InvalidRequest, field, id, "1 or more"))
}

/// Reads the id of a broker. 0 means none.
pub fn maybe_broker(id: u32) -> Option<BrokerId> {
    (id != 0).then_some(BrokerId(id))
}

/// A broker or none, on the wire.
pub fn broker_wire(broker: Option<BrokerId>) -> u32 {
    broker.map_or(0, |b| b.0)
}

/// Broker ids on the wire.
pub fn brokers_wire(brokers: &[BrokerId]) -> Vec<u32> {
    brokers.iter().map(|b| b.0).collect()
}

/// A number that may be unknown, on the wire: -1 means unknown, any or none.
pub fn known_or_minus_one(number: Option<u64>) -> i64 {
    number.and_then(|n| i64::try_from(n).ok()).unwrap_or(-1)
}

/// Reads a number from [`known_or_minus_one`]. Errors: `InvalidRequest`, with the field, for less than -1.
pub fn maybe_number(field: &str, number: i64) -> Result<Option<u64>, ApiError> {
    match number {
        -1 => Ok(None),
        _ => u64::try_from(number)
            .map(Some)
            .map_err(|_| ApiError::bad(ErrorCode::InvalidRequest, field, number, "-1 or more")),
    }
}

/// Reads a leader epoch that may be unknown (-1). Errors: `InvalidRequest`, with the field, if it is out of range.
pub fn maybe_epoch(field: &str, number: i64) -> Result<Option<LeaderEpoch>, ApiError> {
    let wide = maybe_number(field, number)?;
    let narrow = |n: u64| {
        u32::try_from(n)
            .map(LeaderEpoch)
            .map_err(|_| ApiError::bad(ErrorCode::InvalidRequest, field, n, format!("-1 to {}", u32::MAX)))
    };
    wide.map(narrow).transpose()
}

impl From<Endpoint> for wire::Endpoint {
    fn from(endpoint: Endpoint) -> Self {
        Self { host: endpoint.host, port: u32::from(endpoint.port) }
    }
}

impl From<&Endpoint> for wire::Endpoint {
    fn from(endpoint: &Endpoint) -> Self {
        endpoint.clone().into()
    }
}

impl TryFrom<wire::Endpoint> for Endpoint {
    type Error = ApiError;

    fn try_from(endpoint: wire::Endpoint) -> Result<Self, ApiError> {
        let wire::Endpoint { host, port } = endpoint;
        let legal = |b: u8| b.is_ascii_alphanumeric() || b".-_:%".contains(&b);
        if host.is_empty() || host.len() > HOST_BYTES_MAX || !host.bytes().all(legal) {
            let limit = format!("a host name or address of 1 to {HOST_BYTES_MAX} bytes");
            return Err(ApiError::bad(ErrorCode::InvalidRequest, "host", host, limit));
        }
        match u16::try_from(port) {
            Ok(port) if port > 0 => Ok(Self { host, port }),
            _ => Err(ApiError::bad(ErrorCode::InvalidRequest, "port", port, "1 to 65535")),
        }
    }
}

/// Reads an endpoint that must be there. Errors: `InvalidRequest`, with the field if it is missing, or else with the host or port that is
/// illegal.
pub fn endpoint(field: &str, endpoint: Option<wire::Endpoint>) -> Result<Endpoint, ApiError> {
    endpoint
        .ok_or_else(|| ApiError::bad(ErrorCode::InvalidRequest, field, "missing", "a host and a port"))
        .and_then(Endpoint::try_from)
}

/// A cluster and its incarnation, on the wire.
pub fn cluster_ref(cluster_id: Uuid, incarnation: u64) -> wire::ClusterRef {
    wire::ClusterRef { cluster_id: uuid_bytes(cluster_id), incarnation }
}

/// Checks that a message between nodes is for this cluster. Nothing else in the message is read before. Errors: `WrongCluster`,
/// `WrongIncarnation`, or `InvalidRequest` if the message does not name a cluster.
pub fn check_cluster(given: Option<&wire::ClusterRef>, cluster_id: Uuid, incarnation: u64) -> Result<(), ApiError> {
    let given = given.ok_or_else(|| {
        ApiError::bad(ErrorCode::InvalidRequest, "cluster", "missing", "a cluster id and incarnation")
    })?;
    let theirs = uuid("cluster.cluster_id", &given.cluster_id)?;
    if theirs != cluster_id {
        return Err(ApiError::bad(ErrorCode::WrongCluster, "cluster_id", theirs, cluster_id));
    }
    if given.incarnation != incarnation {
        return Err(ApiError::bad(ErrorCode::WrongIncarnation, "incarnation", given.incarnation, incarnation));
    }
    Ok(())
}

#[cfg(test)]
mod tests;
