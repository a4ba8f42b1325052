//! Who is logged in. Sessions with the same credentials share one value, such as their connections; sessions with different ones never
//! do, even under the same user name. Only hashes of cookies are kept. Pure: times are arguments.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use crate::limits::{LOGINS_MAX, SESSION_IDLE_MS, SESSION_MS_MAX, SESSIONS_PER_USER_MAX};
use protocol::ids::Millis;
use std::collections::BTreeMap;

/// The SHA-256 of a cookie or of credentials.
pub(crate) type Hash = [u8; 32];

struct Session {
    user: String,
    credentials: Hash,
    began: Millis,
    used: Millis,
}

impl Session {
    fn is_valid(&self, now: Millis) -> bool {
        now < self.used + SESSION_IDLE_MS && now < self.began + SESSION_MS_MAX
    }
}

/// [`LOGINS_MAX`] other credentials are logged in.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Full;

pub(crate) struct Sessions<V> {
    by_cookie: BTreeMap<Hash, Session>,
    /// Exactly the credentials that have a session.
    shared: BTreeMap<Hash, V>,
}

impl<V> Default for Sessions<V> {
    fn default() -> Self {
        Self { by_cookie: BTreeMap::new(), shared: BTreeMap::new() }
    }
}

impl<V> Sessions<V> {
    /// Begins a session for credentials that the cluster has just accepted. `value` is used unless they have one already.
    pub(crate) fn begin(
        &mut self,
        cookie: Hash,
        user: &str,
        credentials: Hash,
        value: V,
        now: Millis,
    ) -> Result<(), Full> {
        let own = self.by_cookie.iter().filter(|(_, session)| session.user == user);
        if own.clone().count() >= SESSIONS_PER_USER_MAX
            && let Some(oldest) = own.min_by_key(|(_, session)| session.used).map(|(cookie, _)| *cookie)
        {
            self.by_cookie.remove(&oldest);
        }
        self.expire(now);
        if self.shared.len() >= LOGINS_MAX && !self.shared.contains_key(&credentials) {
            return Err(Full);
        }
        self.shared.entry(credentials).or_insert(value);
        self.by_cookie.insert(cookie, Session { user: user.to_owned(), credentials, began: now, used: now });
        Ok(())
    }

    /// The value of a session that is valid. This counts as a use.
    pub(crate) fn find(&mut self, cookie: &Hash, now: Millis) -> Option<&V> {
        let session = self.by_cookie.get_mut(cookie).filter(|session| session.is_valid(now))?;
        session.used = now;
        self.shared.get(&session.credentials)
    }

    pub(crate) fn end(&mut self, cookie: &Hash, now: Millis) {
        self.by_cookie.remove(cookie);
        self.expire(now);
    }

    /// Ends all sessions with these values, because the cluster no longer accepts their credentials.
    pub(crate) fn end_all(&mut self, is_meant: impl Fn(&V) -> bool) {
        self.shared.retain(|_, value| !is_meant(value));
        self.by_cookie.retain(|_, session| self.shared.contains_key(&session.credentials));
    }

    /// Forgets the sessions that are over, and the values that no session has any more.
    pub(crate) fn expire(&mut self, now: Millis) {
        self.by_cookie.retain(|_, session| session.is_valid(now));
        self.shared.retain(|hash, _| self.by_cookie.values().any(|session| session.credentials == *hash));
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.shared.values()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(number: usize) -> Hash {
        [u8::try_from(number).expect("small"); 32]
    }

    #[test]
    fn only_the_same_credentials_share_what_was_fetched() {
        let mut sessions = Sessions::default();
        for (cookie, credentials, value) in [(1, 10, "first"), (2, 10, "unused"), (3, 11, "other password")] {
            sessions.begin(hash(cookie), "ann", hash(credentials), value, 0).expect("there is room");
        }
        let found = [1, 2, 3, 4, 10].map(|cookie| sessions.find(&hash(cookie), 1).copied());
        assert_eq!(found, [Some("first"), Some("first"), Some("other password"), None, None]);
        sessions.end_all(|value| *value == "first");
        sessions.begin(hash(4), "ann", hash(10), "again", 0).expect("there is room");
        assert_eq!([1, 2].map(|cookie| sessions.find(&hash(cookie), 1).copied()), [None; 2]);
        sessions.end(&hash(3), 1);
        assert_eq!(Vec::from_iter(sessions.values()), [&"again"], "the credentials go with their last session");
    }

    #[test]
    fn a_session_ends_when_it_is_idle_and_at_the_latest_after_its_time() {
        let mut sessions = Sessions::default();
        for cookie in [1, 2] {
            sessions.begin(hash(cookie), "ann", hash(10), (), 0).expect("there is room");
        }
        for now in (0..SESSION_MS_MAX).step_by(SESSION_IDLE_MS as usize - 1) {
            assert!(sessions.find(&hash(1), now).is_some());
        }
        assert!(sessions.find(&hash(2), SESSION_IDLE_MS).is_none());
        assert!(sessions.find(&hash(1), SESSION_MS_MAX).is_none());
        sessions.expire(SESSION_MS_MAX);
        assert_eq!(sessions.values().count(), 0);
    }

    #[test]
    fn one_user_cannot_crowd_out_others() {
        let mut sessions = Sessions::default();
        sessions.begin(hash(200), "bob", hash(200), (), 0).expect("there is room");
        for token in 0..2 * LOGINS_MAX {
            sessions.begin(hash(token), "ann", hash(token), (), token as u64).expect("her oldest session ends");
        }
        assert_eq!(sessions.values().count(), SESSIONS_PER_USER_MAX + 1);
        assert!(sessions.find(&hash(200), 200).is_some());
        let others = (100..200).map(|user| sessions.begin(hash(user), &user.to_string(), hash(user), (), 200));
        assert_eq!(others.filter(Result::is_ok).count(), LOGINS_MAX - SESSIONS_PER_USER_MAX - 1);
    }
}
