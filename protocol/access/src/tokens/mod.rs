//! Tokens that somebody else has signed: JSON Web Tokens (RFC 7519), checked by the issuer's public keys.
//!
//! Nothing that a token says is believed before its signature was checked.

pub(crate) mod bearer;
mod keys;

pub use keys::{Keys, KeysError};

use crate::limits::{CLOCK_SKEW_MS, PRINCIPAL_BYTES_MAX, SHOWN_CHARS_MAX};
use crate::login::Session;
use crate::principal::Principal;
use keys::decoded;
use serde::Deserialize;
use serde_json::{Map, Value};

/// Which OAuth tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenRules {
    /// Who has to have issued a token: its claim `iss`.
    pub issuer: String,
    /// The names of this cluster, one of which has to be in a token's claim `aud`. Without any, only tokens without an audience are good
    /// (RFC 7519, section 4.1.3).
    pub audiences: Vec<String>,
    /// The claim that has the user's name, usually `sub`.
    pub user_claim: String,
    pub keys: Keys,
}

/// Why a token is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("it is not a signed JSON Web Token")]
    Form,
    /// The token has critical header fields (`crit`), none of which are supported.
    #[error("it needs extensions that are not supported")]
    Extensions,
    /// The issuer may have new keys.
    #[error("no key of the issuer matches its algorithm and key id")]
    NoKey,
    /// Somebody else has signed it, or it was changed.
    #[error("its signature is wrong")]
    Signature,
    /// A claim is missing or has a wrong value.
    #[error("its claim {claim} is {found}, expected {expected}")]
    Claim {
        claim: String,
        found: String,
        /// What it should be.
        expected: String,
    },
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    crit: Option<Value>,
}

struct Claims(Map<String, Value>);

impl Claims {
    fn wrong(&self, claim: &str, expected: impl ToString) -> TokenError {
        let found = self.0.get(claim).map_or_else(|| "missing".to_owned(), Value::to_string);
        let found = found.chars().take(SHOWN_CHARS_MAX).collect();
        TokenError::Claim { claim: claim.to_owned(), found, expected: expected.to_string() }
    }

    /// A time, ms since 1970. Tokens have seconds, perhaps with a fraction.
    fn time_ms(&self, claim: &str) -> Option<i64> {
        self.0.get(claim)?.as_f64().map(|seconds| (seconds * 1_000.0) as i64)
    }

    fn check_times(&self, now_ms: i64) -> Result<i64, TokenError> {
        let expires = self.time_ms("exp").filter(|at| at.saturating_add(CLOCK_SKEW_MS) > now_ms);
        let expires = expires.ok_or_else(|| self.wrong("exp", format!("a time after {}", now_ms / 1_000)))?;
        let latest = now_ms.saturating_add(CLOCK_SKEW_MS);
        let is_early = |claim: &&str| self.0.contains_key(*claim) && self.time_ms(claim).is_none_or(|at| at > latest);
        match ["nbf", "iat"].into_iter().find(is_early) {
            Some(claim) => Err(self.wrong(claim, format!("a time up to {}", now_ms / 1_000))),
            None => Ok(expires),
        }
    }

    fn check_audience(&self, ours: &[String]) -> Result<(), TokenError> {
        let named = match self.0.get("aud") {
            None | Some(Value::Null) => &[][..],
            Some(Value::Array(several)) => several.as_slice(),
            Some(one) => std::slice::from_ref(one),
        };
        let is_ours = |audience: &Value| ours.iter().any(|ours| audience.as_str() == Some(ours.as_str()));
        match ours {
            [] if named.is_empty() => Ok(()),
            [] => Err(self.wrong("aud", "none, because oauth.audience is not set")),
            _ if named.iter().any(is_ours) => Ok(()),
            _ => Err(self.wrong("aud", format!("one of {ours:?} (oauth.audience)"))),
        }
    }
}

impl TokenError {
    /// Whether the token could be good if the issuer has changed its keys. Some issuers give a new key the id of the old one.
    pub fn may_need_new_keys(&self) -> bool {
        matches!(self, Self::NoKey | Self::Signature)
    }
}

impl TokenRules {
    /// Checks a token. Returns the session of the user whom it names.
    pub fn check(&self, token: &str, now_ms: i64) -> Result<Session, TokenError> {
        let claims = self.signed(token)?;
        if claims.0.get("iss").is_none_or(|issuer| *issuer != self.issuer) {
            return Err(claims.wrong("iss", &self.issuer));
        }
        claims.check_audience(&self.audiences)?;
        let expires = claims.check_times(now_ms)?;
        let user = claims.0.get(&self.user_claim).and_then(Value::as_str);
        let user = user.filter(|user| (1..=PRINCIPAL_BYTES_MAX).contains(&user.len()));
        let user = user.ok_or_else(|| claims.wrong(&self.user_claim, "the name of a user"))?;
        Ok(Session { principal: Principal::user(user), stamp: None, expires_ms: Some(expires) })
    }

    /// The claims of a token that the issuer has signed.
    fn signed(&self, token: &str) -> Result<Claims, TokenError> {
        let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Form)?;
        let (header, claims) = message.split_once('.').ok_or(TokenError::Form)?;
        let read = |part: &str| decoded(part).ok_or(TokenError::Form);
        let header: Header = serde_json::from_slice(&read(header)?).map_err(|_| TokenError::Form)?;
        if header.crit.is_some() {
            return Err(TokenError::Extensions);
        }
        let signature = read(signature)?;
        match self.keys.verify(&header.alg, header.kid.as_deref(), message.as_bytes(), &signature) {
            None => Err(TokenError::NoKey),
            Some(false) => Err(TokenError::Signature),
            Some(true) => serde_json::from_slice(&read(claims)?).map(Claims).map_err(|_| TokenError::Form),
        }
    }
}
