//! Why an archive cannot be read or written. A wrong key and a newer format are never reported as damage, since nothing is lost then.

use crate::store::StoreError;
use protocol::error::{ApiError, ErrorCode};

pub(crate) type Result<T, E = ArchiveError> = std::result::Result<T, E>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Refused(String),
    #[error("there is no key to encrypt the backup with")]
    NoKey,
    #[error("object {object} is encrypted with key {key_id:016x}, which is not among the keys that were given")]
    WrongKey { object: String, key_id: u64 },
    #[error("object {object} is missing")]
    Missing { object: String },
    #[error("object {object} is damaged: {reason}")]
    Damaged { object: String, reason: String },
    #[error("object {object} has format version {version}, and this program reads only version 1")]
    UnknownVersion { object: String, version: u16 },
    #[error("{0}")]
    NotInBackup(String),
    #[error("{0}")]
    Conflict(String),
    /// The caller's input.
    #[error("{0}")]
    Invalid(String),
}

impl ArchiveError {
    pub fn is_damage(&self) -> bool {
        matches!(self, ArchiveError::Missing { .. } | ArchiveError::Damaged { .. })
    }

    pub(crate) fn damaged(object: &str, reason: impl Into<String>) -> Self {
        ArchiveError::Damaged { object: object.to_owned(), reason: reason.into() }
    }

    pub(crate) fn is_missing(&self) -> bool {
        matches!(self, ArchiveError::Missing { .. })
    }

    /// The object that is damaged, and how.
    pub(crate) fn into_object_and_reason(self) -> (String, String) {
        match self {
            ArchiveError::Missing { object } => (object, "it is missing".to_owned()),
            ArchiveError::Damaged { object, reason } => (object, reason),
            other => (String::new(), other.to_string()),
        }
    }
}

/// Separates damage, which a reader may work around, from the errors that end its work.
pub(crate) fn tolerate<T>(result: Result<T>) -> Result<Result<T>> {
    match result {
        Err(error) if !error.is_damage() => Err(error),
        other => Ok(other),
    }
}

impl From<StoreError> for ArchiveError {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::NotFound(object) => ArchiveError::Missing { object },
            StoreError::Exists(_) => ArchiveError::Conflict(error.to_string()),
            StoreError::TooLarge { name, size, limit } => {
                ArchiveError::Damaged { object: name, reason: format!("it has {size} bytes, and the limit is {limit}") }
            }
            StoreError::Refused(text) => ArchiveError::Refused(text),
            StoreError::Unreachable(text) => ArchiveError::Unreachable(text),
        }
    }
}

impl From<ArchiveError> for ApiError {
    fn from(error: ArchiveError) -> Self {
        let code = match error {
            ArchiveError::Unreachable(_) => ErrorCode::StoreUnreachable,
            ArchiveError::Refused(_) => ErrorCode::StoreRefused,
            ArchiveError::NoKey | ArchiveError::WrongKey { .. } => ErrorCode::WrongBackupKey,
            ArchiveError::Missing { .. } | ArchiveError::Damaged { .. } | ArchiveError::UnknownVersion { .. } => {
                ErrorCode::BackupDamaged
            }
            ArchiveError::NotInBackup(_) => ErrorCode::NotInBackup,
            ArchiveError::Conflict(_) => ErrorCode::WrongBackupState,
            ArchiveError::Invalid(_) => ErrorCode::InvalidRequest,
        };
        ApiError::new(code, error.to_string())
    }
}
