//! The four messages of a login: attributes with one letter each, in a fixed order, with commas between them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub(super) fn encoded(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

pub(super) fn decoded(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok()
}

/// The value of an attribute, if the part begins with `letter=`.
fn value<'a>(part: Option<&'a str>, letter: &str) -> Option<&'a str> {
    part?.strip_prefix(letter)?.strip_prefix('=')
}

/// Escapes a name for a SCRAM message, in which commas and equals signs are delimiters.
pub(super) fn escaped(name: &str) -> String {
    name.replace('=', "=3D").replace(',', "=2C")
}

fn unescaped(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut whole = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) =
            part.strip_prefix("2C").map(|rest| (',', rest)).or(part.strip_prefix("3D").map(|rest| ('=', rest)))?;
        whole.push(sign);
        whole.push_str(rest);
    }
    (!whole.is_empty()).then_some(whole)
}

/// Whether both sides can use this as a nonce.
fn is_nonce(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

/// The client begins.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFirst<'a> {
    /// The GS2 header. The client-final message repeats it, so that the proof covers it.
    pub(super) header: &'a str,
    pub(super) user: String,
    /// As whom the client wants to act, if it says so.
    pub(super) authorization_id: Option<String>,
    pub(super) nonce: &'a str,
    /// `client-first-message-bare` in RFC 5802.
    pub(super) bare: &'a str,
    /// The client wants to log in with a delegation token, not a password.
    pub(super) is_token: bool,
}

impl<'a> ClientFirst<'a> {
    pub(super) fn read(message: &'a str) -> Option<Self> {
        // `n`: the client has no channel binding. `y`: it thinks that the server has none, which is right.
        let rest = message.strip_prefix("n,").or(message.strip_prefix("y,"))?;
        let (authorization_id, bare) = rest.split_once(',')?;
        let authorization_id = match authorization_id {
            "" => None,
            named => Some(unescaped(value(Some(named), "a")?)?),
        };
        let mut parts = bare.split(',');
        let user = unescaped(value(parts.next(), "n")?)?;
        let nonce = value(parts.next(), "r").filter(|nonce| is_nonce(nonce))?;
        let is_token = parts.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true"));
        Some(Self { header: &message[..message.len() - bare.len()], user, authorization_id, nonce, bare, is_token })
    }
}

/// The server asks for a proof.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ServerFirst<'a> {
    pub(super) nonce: &'a str,
    pub(super) salt: Vec<u8>,
    pub(super) iterations: i64,
}

impl<'a> ServerFirst<'a> {
    pub(super) fn read(message: &'a str) -> Option<Self> {
        let mut parts = message.split(',');
        let nonce = value(parts.next(), "r").filter(|nonce| is_nonce(nonce))?;
        let salt = decoded(value(parts.next(), "s")?)?;
        let iterations = value(parts.next(), "i")?.parse().ok()?;
        Some(Self { nonce, salt, iterations })
    }

    pub(super) fn write(&self) -> String {
        format!("r={},s={},i={}", self.nonce, encoded(&self.salt), self.iterations)
    }
}

/// The client proves that it knows the password.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ClientFinal<'a> {
    /// The header of the first message.
    pub(super) header: Vec<u8>,
    pub(super) nonce: &'a str,
    pub(super) proof: Vec<u8>,
    /// The message up to the proof, which covers it.
    pub(super) without_proof: &'a str,
}

impl<'a> ClientFinal<'a> {
    pub(super) fn read(message: &'a str) -> Option<Self> {
        let (without_proof, proof) = message.rsplit_once(",p=")?;
        let mut parts = without_proof.split(',');
        let header = decoded(value(parts.next(), "c")?)?;
        Some(Self { header, nonce: value(parts.next(), "r")?, proof: decoded(proof)?, without_proof })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_any_characters_passes_a_message() {
        for name in ["a", "a,b", "=", "=2C", "=3D,=", "ü=,"] {
            let message = format!("n,,n={},r=x", escaped(name));
            assert_eq!(ClientFirst::read(&message).map(|first| first.user).as_deref(), Some(name));
        }
    }

    #[test]
    fn messages_that_break_the_form_are_refused() {
        let first = ["", "n", "n,,", "n,,n=a", "n,,n=,r=x", "n,,n=a=b,r=x", "n,,n=a=2c,r=x", "n,,r=x,n=a", "n,,n=a,r="];
        let binding = ["p=tls-unique,,n=a,r=x", "n,b,n=a,r=x", "n,a=,n=a,r=x", "n,,m=1,n=a,r=x", "n,,n=a,r=x y"];
        for message in first.into_iter().chain(binding) {
            assert_eq!(ClientFirst::read(message), None, "{message}");
        }
        for message in ["", "r=x", "r=x,s=?,i=1", "r=x,s=YQ==,i=-", "s=YQ==,r=x,i=1", "m=1,r=x,s=YQ==,i=1", "e=no"] {
            assert_eq!(ServerFirst::read(message), None, "{message}");
        }
        for message in ["", "c=biws,r=x", "c=biws,p=YQ==", "c=?,r=x,p=YQ==", "c=biws,r=x,p=YQ", "r=x,c=biws,p=YQ=="] {
            assert_eq!(ClientFinal::read(message), None, "{message}");
        }
    }
}
