//! Exit codes and error messages of commands. A code means the same for every command, so that scripts can rely on it.

use crate::output::printable_lines;
use crate::views::ItemError;
use crate::views::partition::LookupError;
use client_core::config::ConfigError;
use client_core::{Effect, Error};
use protocol::error::{ApiError, ErrorCode};
use std::process::ExitCode;
use transport::errln;

/// How a command ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// Done.
    Ok = 0,
    /// A failure without a code of its own.
    Other = 1,
    /// The command or a value in it is wrong. Nothing was done.
    Usage = 2,
    /// A check failed: the cluster is not healthy, nodes differ, data is damaged.
    ConditionFalse = 3,
    /// The topic, partition, broker, group, transactional id, link, peer, store or cut does not exist.
    NotFound = 4,
    /// Not authorized.
    Denied = 5,
    /// Refused by a safety rule.
    Refused = 6,
    /// No node answered, or not in time.
    Unreachable = 7,
    /// Only a part was done.
    Partial = 8,
}

/// For `--help`.
pub const EXIT_CODES: &str = "Exit codes: 0 done, 1 other failure, 2 wrong usage or value, 3 check failed, 4 not found, \
5 not authorized, 6 refused by a safety rule, 7 no answer in time, 8 partly done";

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit as u8)
    }
}

/// A failed command: what to print, and the exit code.
#[derive(Debug)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// What failed.
    pub text: String,
    /// What to do next.
    pub advice: Option<String>,
}

impl Failure {
    /// A failure without advice.
    pub fn new(exit: Exit, text: impl Into<String>) -> Self {
        Self { exit, text: text.into(), advice: None }
    }

    /// Adds what to do next.
    pub fn advise(mut self, advice: impl Into<String>) -> Self {
        self.advice = Some(advice.into());
        self
    }

    /// Prefixes the message with what the command had already done when it failed.
    pub(super) fn after(self, done: &str) -> Self {
        Self { text: format!("{done}: {}", self.text), ..self }
    }

    /// No addresses were given, and no dev cluster was found.
    pub(super) fn no_cluster(why: String) -> Self {
        Self::new(Exit::Usage, format!("no cluster to connect to: {why}")).advise(
            "name a broker with -b HOST:PORT or in SEAWALL_BOOTSTRAP, or start a local cluster with `seawall dev`",
        )
    }

    /// Prints it to stderr.
    pub fn print(&self) {
        if self.exit == Exit::Ok {
            return;
        }
        errln!("error: {}", printable_lines(&self.text));
        if let Some(advice) = &self.advice {
            errln!("  hint: {}", printable_lines(advice));
        }
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::new(Exit::Usage, error.to_string())
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        // The program that reads our output has read enough, as `head` does.
        let exit = if error.kind() == std::io::ErrorKind::BrokenPipe { Exit::Ok } else { Exit::Other };
        Self::new(exit, format!("cannot write to stdout: {error}"))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let exit = match &error {
            Error::Config(_) => Exit::Usage,
            Error::Unreachable { .. } | Error::Timeout { .. } => Exit::Unreachable,
            Error::Refused { error, .. } => exit_of(error.code),
            _ => Exit::Other,
        };
        let advice = match &error {
            _ if error.is_tls_failure() => Some(
                "check --tls-ca, that the broker's certificate names the host in -b, and --tls-cert if you use one",
            ),
            Error::Unreachable { .. } => {
                Some("check -b and the network, or run `seawall dev status` for a dev cluster")
            }
            _ if error.effect() == Effect::Unknown => {
                Some("the request may have taken effect: check with describe, list or status before you repeat it")
            }
            Error::Timeout { .. } => Some("`seawall cluster health` says what is wrong"),
            Error::Refused { error, .. } => advice_for(error.code),
            Error::AmbiguousTopic { .. } => {
                Some("give -b the addresses of one cluster; `produce` and `consume` also take -X home.cluster=ID")
            }
            Error::Undecodable { .. } => Some("use --skip-undecodable to skip them with a warning"),
            _ => None,
        };
        Self { exit, text: error.to_string(), advice: advice.map(str::to_owned) }
    }
}

/// For work that the command has done itself.
impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::new(exit_of(error.code), error.to_string())
    }
}

impl From<LookupError> for Failure {
    fn from(error: LookupError) -> Self {
        match error {
            LookupError::Request(error) => error.into(),
            LookupError::NotFound(error) => {
                Self::new(exit_of(error.code), error.to_string()).advise("`seawall topic list` lists the topics")
            }
        }
    }
}

/// The exit code of a refusal.
pub(super) fn exit_of(code: ErrorCode) -> Exit {
    use ErrorCode as E;
    match code {
        E::UnknownTopic
        | E::UnknownPartition
        | E::UnknownBroker
        | E::UnknownGroup
        | E::UnknownTransactionalId
        | E::UnknownUser
        | E::UnknownLink
        | E::UnknownPeer
        | E::UnknownStore
        | E::NotInBackup => Exit::NotFound,
        E::InvalidRequest
        | E::InvalidName
        | E::InvalidReplication
        | E::InvalidConfig
        | E::InvalidPartitions
        | E::MessageTooLarge => Exit::Usage,
        E::VoterLayoutRefused
        | E::VoterNotCaughtUp
        | E::RefusedBySafetyRule
        | E::EligibleLeadersNotAvailable
        | E::GroupInUse
        | E::ReadOnlyMirror
        | E::LinkClash
        | E::WrongLinkState
        | E::WrongBackupState
        | E::UnfitForRestore
        | E::TopicRestoring
        | E::NotBackedUp => Exit::Refused,
        E::NotAuthorized | E::NotLoggedIn | E::PeerRefused | E::StoreRefused | E::WrongBackupKey => Exit::Denied,
        E::BackupDamaged => Exit::ConditionFalse,
        E::Timeout
        | E::OutcomeUnknown
        | E::NotReachable
        | E::NotController
        | E::PeerUnreachable
        | E::StoreUnreachable => Exit::Unreachable,
        _ => Exit::Other,
    }
}

/// The exit code of a command with several results, each of which may be an error. Elections that are not needed do not count as such.
pub(super) fn exit_of_all<'a>(results: impl ExactSizeIterator<Item = Option<&'a ItemError>>) -> Exit {
    let count = results.len();
    let codes = results.flatten().map(|error| error.code);
    let codes: Vec<ErrorCode> = codes.filter(|code| *code != ErrorCode::ElectionNotNeeded).collect();
    match codes.first() {
        None => Exit::Ok,
        Some(first) if codes.len() == count => exit_of(*first),
        Some(_) => Exit::Partial,
    }
}

fn advice_for(code: ErrorCode) -> Option<&'static str> {
    use ErrorCode as E;
    Some(match code {
        E::UnknownTopic => "`seawall topic list` lists the topics",
        E::UnknownPartition => "`seawall topic describe NAME` lists the partitions",
        E::UnknownBroker => "`seawall broker list` lists the brokers",
        E::UnknownGroup => "`seawall group list` lists the groups",
        E::GroupInUse => "`seawall group describe NAME` lists the members; stop them first",
        E::UnknownTransactionalId | E::NotInTransaction => "`seawall txn list` lists the transactions",
        E::TopicExists => "`seawall topic describe NAME` shows it; --if-not-exists accepts an existing topic",
        E::UnknownUser => "`seawall user list` lists the users",
        E::NotAuthorized => "`seawall acl list --of NAME` lists what a user may do",
        E::NotLoggedIn => "give --user and a password, a --token-file, or a client certificate",
        E::InvalidReplication => "use fewer --replicas or add brokers; `seawall broker list` lists them",
        E::InvalidConfig => "`seawall config list` lists the keys, their values and what they mean",
        E::VoterLayoutRefused => "change several voters in one step, or use --force if you accept the risk",
        E::EligibleLeadersNotAvailable => "`seawall explain partition TOPIC/PARTITION` says why",
        E::VoterNotCaughtUp => "start that controller, check its log and its address, then repeat the command",
        E::MembershipInProgress => "wait for the other change; `seawall quorum status` shows it",
        E::UnknownLink | E::LinkClash => "`seawall link list` lists the links",
        E::WrongLinkState => "`seawall link describe NAME` shows its state; check that -b names the right cluster",
        E::ReadOnlyMirror => "use the cluster that owns the link; `seawall link list` names it as the peer",
        E::UnknownPeer => "set peer.NAME.bootstrap in the configuration of every broker; no restart is needed",
        E::PeerUnreachable => {
            "check peer.NAME.bootstrap, and that the brokers here reach the addresses that the peer advertises"
        }
        E::PeerRefused => "check the peer.NAME.* settings of the brokers here, and the ACLs of that login at the peer",
        E::UnknownStore => "set store.NAME.url in the configuration of every broker; no restart is needed",
        E::StoreUnreachable | E::StoreRefused => "check the store.NAME.* settings of the brokers; no restart is needed",
        E::WrongBackupKey => {
            "check store.NAME.key.file on every broker; `seawall backup keygen FILE` makes a key for a new backup"
        }
        E::BackupDamaged => "`seawall backup verify` names all damage; an earlier cut may be sound",
        E::NotInBackup => "`seawall backup list` shows the histories, windows, pins and topics in a store",
        E::WrongBackupState | E::TopicRestoring | E::NotBackedUp => {
            "`seawall backup status` shows the backup and any restore"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::error::ApiError;

    #[test]
    fn errors_have_their_exit_codes_and_all_codes_are_in_the_help() {
        let refused = |code| {
            let error = Box::new(ApiError::new(code, "no"));
            Failure::from(Error::Refused { request: "x", node: "n".into(), error }).exit
        };
        assert_eq!(refused(ErrorCode::UnknownTopic), Exit::NotFound);
        assert_eq!(refused(ErrorCode::InvalidConfig), Exit::Usage);
        assert_eq!(refused(ErrorCode::VoterLayoutRefused), Exit::Refused);
        assert_eq!(refused(ErrorCode::NotAuthorized), Exit::Denied);
        assert_eq!(refused(ErrorCode::TopicExists), Exit::Other);
        for code in 0..=8 {
            assert!(EXIT_CODES.contains(&format!("{code} ")), "{code}");
        }
    }
}
