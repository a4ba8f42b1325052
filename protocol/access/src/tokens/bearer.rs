//! The messages of OAUTHBEARER (RFC 7628). A client sends its token in the first one.

use crate::login::LoginError;

/// What a client is told if its token is refused. It confirms that before the login ends.
pub(crate) const REFUSAL: &[u8] = br#"{"status":"invalid_token"}"#;

const SEPARATOR: char = '\u{1}';

/// What a client presents.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InitialResponse<'a> {
    /// As whom it wants to act, if it says so.
    pub(crate) authorization_id: Option<&'a str>,
    pub(crate) token: &'a str,
}

/// Reads the first message: `n,a=USER,`, then fields between separators, of which one has the token.
pub(crate) fn read(message: &[u8]) -> Result<InitialResponse<'_>, LoginError> {
    let text = std::str::from_utf8(message).map_err(|_| LoginError::Malformed)?;
    presented(text).ok_or(LoginError::Malformed)
}

fn presented(text: &str) -> Option<InitialResponse<'_>> {
    let (header, fields) = text.split_once(SEPARATOR)?;
    let authorization_id = header.strip_prefix("n,").or(header.strip_prefix("y,"))?.strip_suffix(',')?;
    let authorization_id = if authorization_id.is_empty() { None } else { Some(authorization_id.strip_prefix("a=")?) };
    let fields = fields.strip_suffix(SEPARATOR)?;
    let value = fields.split(SEPARATOR).find_map(|field| field.strip_prefix("auth="))?;
    let (scheme, token) = value.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| InitialResponse { authorization_id, token: token.trim() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_found_among_other_fields() {
        let message = b"n,a=ann,\x01host=b1\x01port=9092\x01auth=Bearer e30.e30.AA\x01\x01";
        assert_eq!(read(message), Ok(InitialResponse { authorization_id: Some("ann"), token: "e30.e30.AA" }));
        assert_eq!(read(b"n,,\x01auth=bearer  x\x01\x01"), Ok(InitialResponse { authorization_id: None, token: "x" }));
    }

    #[test]
    fn messages_that_break_the_form_are_refused() {
        let wrong: [&[u8]; 7] = [
            b"",
            b"\x01",
            b"n,,\x01\x01",
            b"n,,auth=Bearer x\x01\x01",
            b"p=x,,\x01auth=Bearer x\x01\x01",
            b"n,,\x01auth=Basic x\x01\x01",
            b"n,,\x01auth=Bearer \xff\x01\x01",
        ];
        for message in wrong {
            assert_eq!(read(message), Err(LoginError::Malformed), "{message:?}");
        }
    }
}
