//! What this side sends to log in: the `authorization` metadata of each call.

use parking_lot::Mutex;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tonic::codegen::http::HeaderValue;

/// How long a token is used before its file is read again.
const TOKEN_KEPT: Duration = Duration::from_secs(10);

/// A password, or a token in a file that another program renews. Cheap to clone, and never printed.
#[derive(Clone)]
pub struct Login(Arc<Kind>);

enum Kind {
    Fixed(HeaderValue),
    Token { file: PathBuf, last: Mutex<Option<(Instant, HeaderValue)>> },
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login")
    }
}

/// The text is not a valid header value. The error does not show it, since it is a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("printable ASCII without line breaks")]
pub struct LoginError;

fn secret(text: &str) -> Result<HeaderValue, LoginError> {
    let mut value = HeaderValue::from_str(text).map_err(|_| LoginError)?;
    value.set_sensitive(true);
    Ok(value)
}

impl Login {
    /// Sends this text with every call, such as `Basic ...`.
    pub fn fixed(authorization: &str) -> Result<Self, LoginError> {
        Ok(Self(Arc::new(Kind::Fixed(secret(authorization)?))))
    }

    /// Sends the token in this file.
    pub fn token_file(file: PathBuf) -> Self {
        Self(Arc::new(Kind::Token { file, last: Mutex::default() }))
    }

    /// The header value to send. `None` if there is no token, in which case the server's error says what it needs.
    pub(crate) fn value(&self) -> Option<HeaderValue> {
        let (file, last) = match &*self.0 {
            Kind::Fixed(value) => return Some(value.clone()),
            Kind::Token { file, last } => (file, last),
        };
        let mut last = last.lock();
        if let Some((_, value)) = last.as_ref().filter(|(read, _)| read.elapsed() < TOKEN_KEPT) {
            return Some(value.clone());
        }
        match std::fs::read_to_string(file) {
            // The file is empty while a new token is being written, so keep the previous token.
            Ok(text) if text.trim().is_empty() => {}
            Ok(text) => match secret(&format!("Bearer {}", text.trim())) {
                Ok(value) => *last = Some((Instant::now(), value)),
                Err(error) => tracing::warn!(file = %file.display(), allowed = %error, "the token cannot be used"),
            },
            Err(error) => tracing::warn!(%error, file = %file.display(), "the token cannot be read"),
        }
        last.as_ref().map(|(_, value)| value.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_comes_from_its_file_and_nothing_shows_it() {
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("token");
        let login = Login::token_file(file.clone());
        assert_eq!(login.value(), None);
        std::fs::write(&file, "e30.e30.AA\n").expect("a file");
        let value = login.value().expect("it is there");
        assert_eq!(value, "Bearer e30.e30.AA");
        assert!(!format!("{login:?} {value:?}").contains("e30"));
        let (file, last) =
            (folder.path().join("token"), Mutex::new(Some((Instant::now() - TOKEN_KEPT, value.clone()))));
        std::fs::write(&file, "").expect("a file");
        assert_eq!(Login(Arc::new(Kind::Token { file, last })).value(), Some(value));
        assert!(Login::fixed("Basic a\nb").is_err());
    }
}
