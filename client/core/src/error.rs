//! Errors of the client library. Each says whether the request may have had an effect, and whether repeating it can help.
//! An error never claims "not written" if a request was sent and its answer was lost.

use crate::config::ConfigError;
use protocol::batch::BatchError;
use protocol::error::{ApiError, Effect as WireEffect, ErrorCode, Next};
use uuid::Uuid;

/// Whether a failed request may have had an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Certainly nothing was written or changed.
    NotWritten,
    /// It may have taken effect; only reading back can tell.
    Unknown,
}

impl Effect {
    /// The effect of a wire code.
    pub fn of(code: ErrorCode) -> Self {
        match code.effect() {
            WireEffect::None => Effect::NotWritten,
            WireEffect::Unknown => Effect::Unknown,
        }
    }
}

/// Any failure of the client library.
#[derive(Debug, Clone, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
#[non_exhaustive]
pub enum Error {
    /// An option is unknown or out of range.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No node of the cluster answered. Nothing was sent.
    #[error("{}", unreachable_text(asked, *waited_ms, cause))]
    Unreachable { asked: String, waited_ms: u64, cause: String },
    /// A node refused the request.
    #[error("{request}: {node}: {error}")]
    Refused { request: &'static str, node: String, error: Box<ApiError> },
    /// The request did not succeed in time.
    #[error("{request}: no success within {waited_ms} ms; last failure: {last}")]
    Timeout { request: &'static str, waited_ms: u64, effect: Effect, last: String },
    /// The producer's buffer is full.
    #[error("the buffer of {limit} bytes is full; wait for deliveries, or raise buffer.memory")]
    BufferFull { limit: usize },
    /// A record cannot become part of a batch, or a fetched batch cannot be read.
    #[error("{context}: {error}")]
    Batch { context: String, error: BatchError },
    /// Stored records that cannot be decoded, for example because their producer compressed them wrongly. Seek to `next` to
    /// continue after them.
    #[error(
        "{topic}/{partition}: the records from offset {offset} on cannot be decoded ({error}); seek to offset {next} to continue after them"
    )]
    Undecodable { topic: String, partition: u32, offset: u64, next: u64, error: BatchError },
    /// The position is outside the log, and `auto.offset.reset` does not say where to continue. Seek to continue.
    #[error(
        "{topic}/{partition}: offset {offset} is outside the log, which begins at {log_start}{}{}; seek, or set auto.offset.reset",
        high_watermark.map_or(String::new(), |end| format!(" and can be read below {end}")),
        if offset < log_start { format!("; {} records were deleted before they were read", log_start - offset) } else { String::new() }
    )]
    OffsetOutOfRange { topic: String, partition: u32, offset: u64, log_start: u64, high_watermark: Option<u64> },
    /// Records that this consumer has read are no longer in the log, because of an unclean election (KIP-320). Seek to continue.
    ///
    /// If the consumer has fetched nothing yet, it is the records before its starting point that are gone, and `diverged_at` may be
    /// missing.
    #[error(
        "{topic}/{partition}: records read before offset {offset} are no longer in the log{}; seek to continue",
        diverged_at.map_or(String::new(), |at| format!(", which differs from offset {at} on"))
    )]
    LogTruncated { topic: String, partition: u32, offset: u64, diverged_at: Option<u64> },
    /// The leader has changed before the first batch, and has records before the starting point that cannot be compared with those of
    /// the first leader. No loss is known. Seek to `offset` to continue, or further back to read those records too.
    #[error(
        "{topic}/{partition}: a new leader has records before offset {offset} that cannot be compared with the former leader's; seek to that offset to continue, or further back to read them"
    )]
    StartUnverified { topic: String, partition: u32, offset: u64 },
    /// The topic was deleted, and a new one has its name. Offsets of the old topic mean nothing in the new one. Seek to read it.
    #[error(
        "{topic}/{partition}: the topic was deleted and created again (read so far: {was} up to offset {offset}, now: {is}); seek to read the new one"
    )]
    TopicReplaced { topic: String, partition: u32, offset: u64, was: Uuid, is: Uuid },
    /// A node belongs to another cluster than the nodes before it.
    #[error("{node} belongs to cluster {found}, expected {expected}; check the bootstrap addresses")]
    OtherCluster { node: String, expected: String, found: String },
    /// A link has put a transactional id or a group into another cluster than some of its topics. The transaction is refused. A
    /// member of the group goes on with its other topics, and takes these up again when the group returns. If it has subscribed to
    /// no others, it leaves the group.
    #[error(
        "{kind} {name} is in cluster {cluster}, and cannot be used with these topics of another cluster: {}; use them in a separate client, with a {kind} that is in their cluster",
        topics.join(", ")
    )]
    SpansClusters { kind: &'static str, name: String, cluster: Uuid, topics: Vec<String> },
    /// The client has met two clusters, and neither a link nor `home.cluster` says whose topic of this name is meant.
    #[error(
        "topic {topic} may be that of cluster {} or of cluster {}; set home.cluster to the one that you mean, or list only its addresses",
        clusters[0],
        clusters[1]
    )]
    AmbiguousTopic { topic: String, clusters: [Uuid; 2] },
    /// A node's answer does not follow the protocol.
    #[error("{node} sent an invalid answer to {request}: {what}")]
    Malformed { request: &'static str, node: String, what: String },
    /// The consumer has not joined a group, so it cannot commit offsets.
    #[error("the consumer is in no group; call subscribe before commit")]
    NoGroup,
    /// The producer has a `transactional.id`, so its records have to be part of a transaction.
    #[error("a producer with a transactional.id writes in transactions only; begin one with Producer::transaction")]
    NoTransaction,
    /// A partition that the transaction has read from was reassigned to another member, which reads the same records again. Or its
    /// topic was deleted and may be restored, or a link has taken the group away from it. Or the transaction retries records that the
    /// consumer has rewound already.
    #[error(
        "input of the transaction may be read again: its partition went to another member or was rewound, or its topic was deleted or is not in the cluster of the group; read from the consumer to continue"
    )]
    InputLost,
    /// The transaction repeats one whose outcome was unknown, and which has turned out to be committed.
    #[error("an earlier transaction has committed the same input; read from the consumer to continue")]
    InputCommitted,
    /// The producer, consumer or admin was closed.
    #[error("the client is closed")]
    Closed,
}

/// Whether a connection failed because one side does not accept the other's certificate. The gRPC library passes on only the text of
/// the TLS library's error.
fn is_about_certificates(cause: &str) -> bool {
    ["invalid peer certificate", "received fatal alert"].iter().any(|text| cause.contains(text))
}

fn unreachable_text(asked: &str, waited_ms: u64, cause: &str) -> String {
    if is_about_certificates(cause) {
        return format!("a node answers, but the TLS handshake fails: {cause}");
    }
    format!(
        "no node answers at {asked} (tried for {waited_ms} ms): {cause}; check the address, and that the cluster is running"
    )
}

impl Error {
    /// Whether a node answered, but it or this client does not accept the other's certificate.
    pub fn is_tls_failure(&self) -> bool {
        matches!(self, Error::Unreachable { cause, .. } if is_about_certificates(cause))
    }

    /// Whether the failed request may have had an effect.
    pub fn effect(&self) -> Effect {
        match self {
            Error::Refused { error, .. } => Effect::of(error.code),
            Error::Timeout { effect, .. } => *effect,
            Error::Malformed { .. } => Effect::Unknown,
            _ => Effect::NotWritten,
        }
    }

    /// Whether the same request may succeed later without any other change.
    pub fn is_retriable(&self) -> bool {
        match self {
            Error::Refused { error, .. } => error.code.next() != Next::GiveUp,
            Error::Unreachable { .. } | Error::Timeout { .. } | Error::BufferFull { .. } => true,
            _ => false,
        }
    }

    /// The server's error code, if a server answered.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Error::Refused { error, .. } => Some(error.code),
            _ => None,
        }
    }

    /// The node that refused the request or sent an invalid answer, if there is one.
    pub fn node(&self) -> Option<&str> {
        match self {
            Error::Refused { node, .. } | Error::OtherCluster { node, .. } | Error::Malformed { node, .. } => {
                Some(node)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(code: ErrorCode) -> Error {
        Error::Refused { request: "produce", node: "broker 1".into(), error: Box::new(ApiError::new(code, "no")) }
    }

    #[test]
    fn a_refusal_has_the_effect_of_its_code() {
        assert_eq!(refused(ErrorCode::NotLeader).effect(), Effect::NotWritten);
        assert!(refused(ErrorCode::NotLeader).is_retriable());
        assert_eq!(refused(ErrorCode::NotEnoughReplicasAfterAppend).effect(), Effect::Unknown);
        assert!(!refused(ErrorCode::MessageTooLarge).is_retriable());
        assert_eq!(refused(ErrorCode::UnknownTopic).code(), Some(ErrorCode::UnknownTopic));
    }

    #[test]
    fn an_untrusted_certificate_is_not_reported_as_silence() {
        let said =
            |cause: &str| Error::Unreachable { asked: "b:1".into(), waited_ms: 5, cause: cause.into() }.to_string();
        assert!(
            said("no connection: invalid peer certificate: UnknownIssuer").starts_with("a node answers, but the TLS")
        );
        assert!(said("no connection: Connection refused").starts_with("no node answers at b:1"));
    }

    #[test]
    fn an_invalid_answer_leaves_the_effect_unknown() {
        let error = Error::Malformed { request: "produce", node: "b".into(), what: "x".into() };
        assert_eq!(error.effect(), Effect::Unknown);
    }
}
