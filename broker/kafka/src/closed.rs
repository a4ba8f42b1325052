//! Why the broker closes a Kafka client's connection.

use kafka::frame::RequestHeader;
use kafka::wire::WireError;
use protocol::error::ApiError;
use std::io;
use transport::closures::Reason;

/// Why the broker closes a connection. Kafka's protocol has no other way to report these errors.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("a request claims to have {length} bytes, allowed: {} to {limit}", RequestHeader::LEN_MIN)]
    Length { length: i32, limit: usize },
    #[error("API {key} is not served in version {version}")]
    NotServed { key: i16, version: i16 },
    #[error("a request that cannot be read: {0}")]
    Malformed(#[from] WireError),
    #[error("records for which the client wants no answer were refused with error {code}")]
    Unanswered { code: i16 },
    #[error(transparent)]
    Refused(#[from] ApiError),
    #[error("{method} needs a login")]
    NotLoggedIn { method: &'static str },
    #[error("the login has failed, or has not been made in time")]
    LoginFailed,
    #[error("this broker has no current metadata, so another one has to name the coordinator")]
    LeftBehind,
    #[error("this broker is stopping")]
    Stopping,
}

impl Closed {
    /// The reason under which the closure is logged. None if no limit was reached, or if the connection has already
    /// logged it.
    pub(crate) fn reason(&self) -> Option<Reason> {
        match self {
            Self::Io(_) | Self::Stopping => None,
            Self::Length { .. } => Some(Reason::RequestLength),
            Self::NotServed { .. } | Self::Malformed(_) => Some(Reason::BadRequest),
            _ => Some(Reason::Refusal),
        }
    }
}
