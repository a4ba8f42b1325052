//! From which addresses users have logged in, in the form in which a broker stores it across restarts.
//!
//! It is text. After a line with the version, each line has the hash of a user's name, an address, a fingerprint of the credentials of the
//! last login, the time of that login, and when the credentials were seen to change. `-` stands for an unknown address, or for no change.
//! Nothing in it helps to guess a password.

use super::{Source, User};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use std::str::FromStr;

const HEADER: &str = "seawall known logins 1";

/// What is known of a user at one address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Known {
    /// A fingerprint of the user's credentials when it last logged in from there.
    pub(super) credentials: u64,
    /// When that was, ms since 1970. It may be up to a day too early.
    pub(super) logged_in_at: u64,
    /// When an attempt from there first found that the credentials had changed, for the latest change, ms since 1970.
    pub(super) changed_at: Option<u64>,
}

/// Users, and the addresses from which they have logged in. The most recent login comes last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KnownLogins(pub(super) Vec<((User, Source), Known)>);

/// Why stored logins cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is damaged, or was written by a newer version")]
pub struct KnownLoginsError {
    /// Counted from 1.
    pub line: usize,
}

fn optional_text(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// The outer None: the text is damaged.
fn optional<T: FromStr>(text: &str) -> Option<Option<T>> {
    if text == "-" { Some(None) } else { text.parse().ok().map(Some) }
}

fn entry(line: &str) -> Option<((User, Source), Known)> {
    let [user, from, credentials, logged_in_at, changed_at]: [&str; 5] =
        line.split(' ').collect::<Vec<_>>().try_into().ok()?;
    let user = User::try_from(STANDARD.decode(user).ok()?).ok()?;
    let credentials = u64::from_str_radix(credentials, 16).ok()?;
    let known = Known { credentials, logged_in_at: logged_in_at.parse().ok()?, changed_at: optional(changed_at)? };
    Some(((user, optional(from)?), known))
}

impl KnownLogins {
    /// The text to store.
    pub fn write(&self) -> String {
        let lines = self.0.iter().map(|((user, from), known)| {
            let (user, from, changed_at) =
                (STANDARD.encode(user), optional_text(*from), optional_text(known.changed_at));
            format!("{user} {from} {:016x} {} {changed_at}\n", known.credentials, known.logged_in_at)
        });
        std::iter::once(format!("{HEADER}\n")).chain(lines).collect()
    }

    /// Reads what [`Self::write`] has made.
    pub fn read(text: &str) -> Result<Self, KnownLoginsError> {
        let mut lines = text.lines();
        if lines.next() != Some(HEADER) {
            return Err(KnownLoginsError { line: 1 });
        }
        let entries = (2..).zip(lines).map(|(line, text)| entry(text).ok_or(KnownLoginsError { line }));
        entries.collect::<Result<_, _>>().map(Self)
    }
}
