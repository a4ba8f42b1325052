//! What all requests share: the settings, the sessions, and the observer for people who have not logged in.

use crate::error::ApiError;
use crate::guard::Policy;
use crate::limits::HISTORY_STEP_MS;
use crate::observe::{Identity, Observer};
use crate::sessions::Sessions;
use crate::throttle::Throttle;
use client_core::ClientConfig;
use parking_lot::Mutex;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::MissedTickBehavior;
use transport::clock;

pub(crate) struct Settings {
    /// How to reach the cluster. It has no login.
    pub(crate) client: ClientConfig,
    /// The options with which a command connects to the same cluster, apart from its address.
    pub(crate) command_options: Vec<String>,
    pub(crate) policy: Arc<Policy>,
    /// Whether a password that is typed into the console is safe from the network.
    pub(crate) is_private: bool,
    pub(crate) certificate: Certificate,
    pub(crate) is_behind_proxy: bool,
    /// The name of the session's cookie.
    pub(crate) cookie: String,
    pub(crate) version: &'static str,
}

/// The client certificate with which the console connects to brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Certificate {
    None,
    /// It is used only together with a login, which takes precedence over it.
    Withheld,
    /// Visitors act as the user that it names.
    Lent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Entry {
    Open {
        has_logins: bool,
    },
    AfterLogin,
    /// The certificate is withheld, and the cluster has no logins.
    Closed,
}

impl Entry {
    /// `identity`: as whom one broker serves the console without a login. Another broker may take the certificate for a user even if this
    /// one does not, such as during a rolling restart.
    fn of(identity: &Identity, certificate: Certificate) -> Self {
        match (identity, certificate) {
            (Identity::Anonymous { has_logins: false }, Certificate::Withheld) => Self::Closed,
            (Identity::Anonymous { has_logins }, Certificate::None | Certificate::Lent) => {
                Self::Open { has_logins: *has_logins }
            }
            (Identity::User(_), Certificate::Lent) => Self::Open { has_logins: false },
            _ => Self::AfterLogin,
        }
    }
}

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Console(Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) settings: Settings,
    /// For people who have not logged in. It is used only as [`Console::entry`] permits.
    pub(crate) anonymous: Arc<Observer>,
    pub(crate) sessions: Mutex<Sessions<Arc<Observer>>>,
    pub(crate) throttle: Mutex<Throttle>,
}

impl Deref for Console {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.0
    }
}

impl Console {
    /// Must be called in a runtime.
    pub(crate) fn new(settings: Settings) -> Self {
        let anonymous = Arc::new(Observer::new(settings.client.clone()));
        Self(Arc::new(Shared { settings, anonymous, sessions: Mutex::default(), throttle: Mutex::default() }))
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.settings.policy.is_read_only
    }

    /// Whether people have to log in. Fails only if the cluster has never answered.
    pub(crate) async fn entry(&self) -> Result<Entry, ApiError> {
        Ok(Entry::of(&self.anonymous.identity().await?, self.settings.certificate))
    }

    /// Ends the sessions whose credentials the cluster no longer accepts.
    pub(crate) fn end_sessions_of(&self, observer: &Arc<Observer>) {
        self.sessions.lock().end_all(|other| Arc::ptr_eq(other, observer));
    }

    /// Adds a point to everybody's charts at each step, and forgets sessions that are over. Runs until it is dropped.
    pub(crate) async fn keep_history(self) {
        let mut steps = tokio::time::interval(Duration::from_millis(HISTORY_STEP_MS));
        steps.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            steps.tick().await;
            self.sessions.lock().expire(clock::now());
            let logged_in: Vec<_> = self.sessions.lock().values().cloned().collect();
            for observer in logged_in {
                let console = self.clone();
                tokio::spawn(async move {
                    match observer.identity().await {
                        Ok(Identity::User(_)) => observer.step().await,
                        Ok(_) => console.end_sessions_of(&observer),
                        Err(_) => {}
                    }
                });
            }
            let console = self.clone();
            tokio::spawn(async move {
                if let Ok(Entry::Open { .. }) = console.entry().await {
                    console.anonymous.step().await;
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rights_of_the_consoles_certificate_are_not_lent_unless_that_is_asked_for() {
        let (named, refused) = (Identity::User("CN=console".into()), Identity::Refused(String::new()));
        let anonymous = |has_logins| Identity::Anonymous { has_logins };
        let withheld = [&named, &anonymous(true), &anonymous(false)].map(|who| Entry::of(who, Certificate::Withheld));
        assert_eq!(withheld, [Entry::AfterLogin, Entry::AfterLogin, Entry::Closed]);
        assert_eq!(Entry::of(&refused, Certificate::Lent), Entry::AfterLogin);
        assert_eq!(Entry::of(&named, Certificate::Lent), Entry::Open { has_logins: false });
        assert_eq!(Entry::of(&anonymous(true), Certificate::None), Entry::Open { has_logins: true });
    }
}
