//! Who a client is: the name by which ACLs and quotas know it.

use crate::limits::PRINCIPAL_BYTES_MAX;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// A user. Cheap to clone, since every request has one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub struct Principal(Arc<str>);

/// What stands before the name in ACLs and settings. Kafka permits other kinds, but no client gets one.
const KIND: &str = "User:";

/// Why a text names no user.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PrincipalError {
    /// It does not begin as it should, or has no name.
    #[error("principal {value:?} is not of the form User:NAME")]
    Form { value: String },
    #[error("a principal's name has {bytes} bytes, at most {PRINCIPAL_BYTES_MAX} are allowed")]
    Length { bytes: usize },
}

impl Principal {
    /// The user of this name.
    pub fn user(name: &str) -> Self {
        Self(name.into())
    }

    /// Whoever has not logged in, on a listener that permits it.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// In ACLs: every user.
    pub fn everyone() -> Self {
        Self::user("*")
    }

    /// The name without its kind.
    pub fn name(&self) -> &str {
        &self.0
    }
}

impl From<String> for Principal {
    fn from(name: String) -> Self {
        Self::user(&name)
    }
}

impl From<Principal> for String {
    fn from(principal: Principal) -> Self {
        principal.name().to_owned()
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{KIND}{}", self.0)
    }
}

impl FromStr for Principal {
    type Err = PrincipalError;

    fn from_str(text: &str) -> Result<Self, PrincipalError> {
        match text.strip_prefix(KIND) {
            Some(name) if name.len() > PRINCIPAL_BYTES_MAX => Err(PrincipalError::Length { bytes: name.len() }),
            Some(name) if !name.is_empty() => Ok(Self::user(name)),
            _ => Err(PrincipalError::Form { value: text.chars().take(PRINCIPAL_BYTES_MAX).collect() }),
        }
    }
}
