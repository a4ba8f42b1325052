//! Why a request to a bucket has failed, and what that means for the caller and for the operator.
//!
//! Only the store's own "no such object" may become [`StoreError::NotFound`]: a missing bucket, or a 404 from a proxy or the source of
//! credentials, would otherwise look like an empty backup.
//! Of a store's answer, only its code and message are repeated, since the rest may quote the signed request.

use crate::limits::EXPLANATION_CHARS_MAX;
use crate::xml::element;
use archive::store::StoreError;
use std::error::Error;
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0} is not among the hosts that the settings of the store imply, and was not connected to")]
    Foreign(String),
    #[error("{0}")]
    Network(String),
    #[error("the answer has {size} bytes, and the limit is {limit}")]
    TooLarge { size: u64, limit: u64 },
    /// From the source of credentials.
    #[error("{origin} has given no credentials (status {status} {code})")]
    Login { origin: String, status: u16, code: String },
    #[error("{0}")]
    Answer(Answer),
}

/// An answer of the store whose status is not 2xx.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) code: String,
    pub(crate) message: String,
    /// Where the bucket is, if the store says so.
    pub(crate) region: String,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "status {}", self.status)?;
        [&self.code, &self.message]
            .into_iter()
            .filter(|text| !text.is_empty())
            .try_for_each(|text| write!(f, ", {text}"))
    }
}

/// What a request was for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Create,
    Read,
    List,
    Delete,
    Lock,
}

impl Action {
    pub(crate) const fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Read => "read",
            Self::List => "list",
            Self::Delete => "delete",
            Self::Lock => "lock",
        }
    }
}

/// The beginning of a text from outside, fit for a terminal.
fn printable(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().filter(|c| !c.is_control()).take(EXPLANATION_CHARS_MAX).collect()
}

impl Answer {
    pub(crate) fn new(status: u16, body: &[u8], region: &str) -> Self {
        let xml = String::from_utf8_lossy(body);
        // Azure has one code for a wrong key and for a wrong clock.
        let is_late = element(&xml, "AuthenticationErrorDetail").starts_with("Request date header too");
        let code = if is_late { "RequestTimeTooSkewed".to_owned() } else { printable(&element(&xml, "Code")) };
        let named = element(&xml, "Region");
        let region = printable(if region.is_empty() { &named } else { region });
        Self { status, code, message: printable(&element(&xml, "Message")), region }
    }

    /// The cause in the operator's terms. None: trying again may help.
    fn cause(&self) -> Option<String> {
        let cause = match (self.status, self.code.as_str()) {
            (_, "RequestTimeout" | "ExpiredToken" | "BadDigest" | "IncompleteBody" | "ConditionalRequestConflict") => {
                return None;
            }
            (_, "NoSuchBucket" | "ContainerNotFound") => "the bucket does not exist",
            (_, "RequestTimeTooSkewed") => "the clocks of this machine and of the store differ too much",
            (_, "InvalidAccessKeyId") => "the store does not know the access key id",
            (_, "SignatureDoesNotMatch" | "AuthenticationFailed") => "the secret key is wrong",
            (301, _) | (_, "AuthorizationHeaderMalformed" | "IllegalLocationConstraintException")
                if !self.region.is_empty() =>
            {
                return Some(format!("the bucket is in the region {}, and the settings name another", self.region));
            }
            (300..=399, _) => "the store redirects to another address, and no redirect is followed; check the endpoint",
            (401, _) => "the store does not accept the credentials",
            (403, _) => "access is denied",
            (501, _) => "the store does not support this request",
            (408 | 409 | 429 | 500.., _) => return None,
            _ => "the store refuses the request",
        };
        Some(cause.to_owned())
    }
}

impl Failure {
    /// The failure that the connector has put into an error of `object_store`, or else the text of that error.
    pub(crate) fn within(error: &(dyn Error + 'static)) -> Self {
        let mut causes = std::iter::successors(Some(error), |cause| (*cause).source());
        let own = causes.find_map(|cause| cause.downcast_ref::<Self>().cloned());
        own.unwrap_or_else(|| Self::Network(printable(&error.to_string())))
    }

    pub(crate) fn has_status(&self, status: u16) -> bool {
        matches!(self, Self::Answer(answer) if answer.status == status)
    }

    /// `url` is that of the store, and `name` is relative to it.
    pub(crate) fn into_error(self, action: Action, url: &str, name: &str) -> StoreError {
        let about = format!("cannot {} {url}/{name}", action.verb());
        let is_about_object = !matches!(action, Action::Create | Action::List);
        match &self {
            Self::TooLarge { size, limit } if action == Action::Read => {
                StoreError::TooLarge { name: name.to_owned(), size: *size, limit: *limit }
            }
            Self::Network(_) | Self::Login { status: 408 | 429 | 500.., .. } => {
                StoreError::Unreachable(format!("{about}: {self}"))
            }
            Self::Foreign(_) | Self::TooLarge { .. } | Self::Login { .. } => {
                StoreError::Refused(format!("{about}: {self}"))
            }
            Self::Answer(answer) => match (answer.status, answer.code.as_str()) {
                (404, "NoSuchKey" | "NoSuchVersion" | "BlobNotFound") if is_about_object => {
                    StoreError::NotFound(name.to_owned())
                }
                (404, "") => StoreError::Unreachable(format!(
                    "{about}: {answer} without an error code, so it is not from the store; check the endpoint and any proxy"
                )),
                (304 | 412, _) | (409, "BlobAlreadyExists" | "BlobImmutableDueToPolicy")
                    if action == Action::Create =>
                {
                    StoreError::Exists(name.to_owned())
                }
                _ => match answer.cause() {
                    Some(cause) => StoreError::Refused(format!("{about}: {cause} ({answer})")),
                    None => StoreError::Unreachable(format!("{about}: {answer}")),
                },
            },
        }
    }
}
