//! The errors of the API: their kinds, their HTTP statuses and their JSON.

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use client_cli::{Exit, Failure};
use client_core::{ConfigError, Error};
use protocol::error::ErrorCode;
use serde::Serialize;
use std::fmt::Display;

/// What a handler returns.
pub(crate) type Answer<T> = Result<Json<T>, ApiError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Kind {
    Invalid,
    /// A login is needed, has ended, or is wrong.
    Login,
    /// By an ACL of the cluster.
    Denied,
    /// By the console itself.
    Forbidden,
    ReadOnly,
    NotFound,
    /// By a safety rule, or because of the cluster's state.
    Refused,
    Busy,
    Unreachable,
    Internal,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct ApiError {
    pub(crate) kind: Kind,
    pub(crate) message: String,
    /// The name of the cluster's error code.
    code: Option<&'static str>,
    field: Option<String>,
}

impl ApiError {
    pub(crate) fn new(kind: Kind, message: impl Into<String>) -> Self {
        Self { kind, message: message.into(), code: None, field: None }
    }

    pub(crate) fn invalid(field: &str, value: impl Display, limit: impl Display) -> Self {
        Self {
            field: Some(field.to_owned()),
            ..Self::new(Kind::Invalid, format!("{field} is {value}, allowed: {limit}"))
        }
    }

    /// The kinds follow the exit codes of the command line.
    fn of_failure(failure: Failure, refusal: Option<(ErrorCode, String)>) -> Self {
        let (code, field) = refusal.unzip();
        let kind = match (failure.exit, code) {
            (_, Some(ErrorCode::NotLoggedIn)) => Kind::Login,
            (_, Some(ErrorCode::Overloaded)) => Kind::Busy,
            (Exit::Usage, _) => Kind::Invalid,
            (Exit::NotFound, _) => Kind::NotFound,
            (Exit::Denied, _) => Kind::Denied,
            (Exit::Unreachable, _) => Kind::Unreachable,
            (Exit::Refused | Exit::ConditionFalse, _) | (_, Some(_)) => Kind::Refused,
            _ => Kind::Internal,
        };
        Self { kind, message: failure.text, code: code.map(ErrorCode::name), field: field.filter(|f| !f.is_empty()) }
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let refusal = match &error {
            Error::Refused { error, .. } => Some((error.code, error.field.clone())),
            _ => None,
        };
        Self::of_failure(error.into(), refusal)
    }
}

impl From<protocol::error::ApiError> for ApiError {
    fn from(error: protocol::error::ApiError) -> Self {
        let refusal = Some((error.code, error.field.clone()));
        Self::of_failure(error.into(), refusal)
    }
}

impl From<Failure> for ApiError {
    fn from(failure: Failure) -> Self {
        Self::of_failure(failure, None)
    }
}

impl From<ConfigError> for ApiError {
    fn from(error: ConfigError) -> Self {
        Self::new(Kind::Invalid, error.to_string())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = match self.kind {
            Kind::Invalid => StatusCode::BAD_REQUEST,
            Kind::Login => StatusCode::UNAUTHORIZED,
            Kind::Denied | Kind::Forbidden | Kind::ReadOnly => StatusCode::FORBIDDEN,
            Kind::NotFound => StatusCode::NOT_FOUND,
            Kind::Refused => StatusCode::CONFLICT,
            Kind::Busy => StatusCode::TOO_MANY_REQUESTS,
            Kind::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
            Kind::Internal => StatusCode::INTERNAL_SERVER_ERROR,
        };
        (status, Json(serde_json::json!({ "error": self }))).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ended_login_is_told_from_a_missing_permission() {
        let kind = |code| ApiError::from(protocol::error::ApiError::new(code, "no")).kind;
        assert_eq!([kind(ErrorCode::NotLoggedIn), kind(ErrorCode::NotAuthorized)], [Kind::Login, Kind::Denied]);
        assert_eq!([kind(ErrorCode::UnknownTopic), kind(ErrorCode::TopicExists)], [Kind::NotFound, Kind::Refused]);
    }
}
