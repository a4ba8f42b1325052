//! Gets a token from an issuer with the client credentials grant (RFC 6749, section 4.4).

use crate::config::{Issuer, Secret};
use crate::errors::{quoted, refused, unreachable};
use crate::limits::SECRET_BYTES_MAX;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use protocol::error::ApiError;
use serde_json::Value;
use transport::https::post_form;

/// What is escaped in a form.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A new token, and for how many ms it is valid: 0 if the issuer does not say.
pub(crate) async fn new_token(peer: &str, issuer: &Issuer, secret: &Secret) -> Result<(Secret, u64), ApiError> {
    let escaped = |text: &str| utf8_percent_encode(text, RESERVED).to_string();
    let client = STANDARD.encode(format!("{}:{}", escaped(&issuer.client_id), escaped(&secret.0)));
    let scope = issuer.scope.as_deref().map(|scope| format!("&scope={}", escaped(scope))).unwrap_or_default();
    let (authorization, form) = (format!("Basic {client}"), format!("grant_type=client_credentials{scope}"));
    let lacks = format!("needs a token, and the issuer at {}", issuer.endpoint);
    let answer = post_form(&issuer.endpoint, &authorization, form, SECRET_BYTES_MAX).await;
    let (status, body) =
        answer.map_err(|error| unreachable(peer, format_args!("{lacks} cannot be reached: {error}")))?;
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    match (status, body["access_token"].as_str()) {
        (200, Some(token)) => {
            // Some issuers write the number as text.
            let seconds = body["expires_in"].as_u64().or_else(|| body["expires_in"].as_str()?.parse().ok());
            Ok((Secret(token.to_owned()), seconds.unwrap_or(0).saturating_mul(1_000)))
        }
        (200, None) => Err(refused(peer, format_args!("{lacks} answers without access_token"))),
        (429 | 500.., _) => Err(unreachable(peer, format_args!("{lacks} answers with status {status}"))),
        _ => {
            // Only the code is shown. A description may repeat the request.
            let code = quoted(body["error"].as_str().unwrap_or("no reason"));
            let check = format!("check peer.{peer}.oauth.client.id and its secret");
            Err(refused(peer, format_args!("{lacks} refuses with status {status} ({code}); {check}")))
        }
    }
}
