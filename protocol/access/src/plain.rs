//! Logins with a plain password: SASL's PLAIN (RFC 4616), and what gRPC clients send.

use crate::credentials::{Credentials, Found};
use crate::login::{LoginError, Session};
use crate::principal::Principal;

/// The one message of PLAIN.
#[derive(PartialEq, Eq)]
pub(crate) struct Plain<'a> {
    pub(crate) user: &'a str,
    pub(crate) password: &'a str,
}

impl<'a> Plain<'a> {
    pub(crate) fn read(message: &'a [u8]) -> Result<Self, LoginError> {
        let text = std::str::from_utf8(message).map_err(|_| LoginError::Malformed)?;
        let mut parts = text.split('\0');
        match (parts.next(), parts.next(), parts.next(), parts.next()) {
            (Some(authorization_id), Some(user), Some(password), None) if !user.is_empty() && !password.is_empty() => {
                if authorization_id.is_empty() || authorization_id == user {
                    Ok(Self { user, password })
                } else {
                    Err(LoginError::AnotherUser)
                }
            }
            _ => Err(LoginError::Malformed),
        }
    }
}

/// Checks a password. Takes as long for a user that does not exist, some milliseconds.
pub(crate) fn check(credentials: &Credentials, user: &str, password: &str) -> Result<Session, LoginError> {
    let Found { credential, is_known } = credentials.for_password(user);
    if !(credential.accepts_password(password) & is_known) {
        return Err(LoginError::Password);
    }
    Ok(Session { principal: Principal::user(user), stamp: Some(credential.stamp()), expires_ms: None })
}
