//! The options that all client commands have, and how commands connect with them.

use super::discover::DevLogin;
use super::exit::{Exit, Failure};
use super::output::{Format, Output};
use super::{arguments, discover};
use clap::Args;
use client_core::admin::Admin;
use client_core::config::ClientConfig;
use client_core::limits::CLI_TIMEOUT_MS;
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use transport::tls::{Files, KeyPair};

/// The environment variable with the password of `--user`. There is no option for it, because other users can see a process's
/// arguments.
const PASSWORD: &str = "SEAWALL_BOOTSTRAP_PASSWORD";

/// Keeps these options apart from those of the command in `--help`.
const HEADING: &str = "Global options";

/// Options that all client commands have.
#[derive(Debug, Clone, Args)]
pub struct Globals {
    /// Brokers to connect to first, or a region of `seawall dev` [default: those of the running `seawall dev` cluster]
    #[arg(short, long, env = "SEAWALL_BOOTSTRAP", global = true, value_name = "HOST:PORT,...", help_heading = HEADING)]
    pub bootstrap: Option<String>,
    /// Connect with TLS, and trust brokers whose certificate is signed by this CA (PEM)
    #[arg(long, env = "SEAWALL_BOOTSTRAP_TLS_CA", global = true, value_name = "FILE", help_heading = HEADING)]
    pub tls_ca: Option<PathBuf>,
    /// Client certificate (PEM), if brokers ask for one
    #[arg(long, env = "SEAWALL_BOOTSTRAP_TLS_CERT", global = true, value_name = "FILE", help_heading = HEADING)]
    pub tls_cert: Option<PathBuf>,
    /// Private key (PEM) of the client certificate
    #[arg(long, env = "SEAWALL_BOOTSTRAP_TLS_KEY", global = true, value_name = "FILE", help_heading = HEADING)]
    pub tls_key: Option<PathBuf>,
    /// User to log in as; its password is in SEAWALL_BOOTSTRAP_PASSWORD or in a file
    #[arg(long, env = "SEAWALL_BOOTSTRAP_USER", global = true, value_name = "NAME", help_heading = HEADING)]
    pub user: Option<String>,
    /// File with the user's password
    #[arg(long, env = "SEAWALL_BOOTSTRAP_PASSWORD_FILE", global = true, value_name = "FILE", help_heading = HEADING)]
    pub password_file: Option<PathBuf>,
    /// File with a token to log in with, instead of a user and a password
    #[arg(long, env = "SEAWALL_BOOTSTRAP_TOKEN_FILE", global = true, value_name = "FILE", help_heading = HEADING)]
    pub token_file: Option<PathBuf>,
    /// Output format: table or json
    // If values with a help text were shown, clap would spread every option of `--help` over several lines.
    #[arg(short, long, global = true, value_enum, default_value_t = Format::Table, value_name = "FORMAT",
        hide_possible_values = true, help_heading = HEADING)]
    pub output: Format,
    /// Longest wait for an answer, such as 10s or 2m [default: 10s, for voter changes 2m, for backup changes 130s, for consume and link changes 30s]
    #[arg(long, global = true, value_parser = arguments::duration_ms, value_name = "TIME", help_heading = HEADING)]
    pub timeout: Option<u64>,
}

impl Globals {
    /// Whether a user, a password or a token is given.
    pub fn has_login(&self) -> bool {
        self.user.is_some() || self.password_file.is_some() || self.token_file.is_some()
    }

    /// The cluster that `--bootstrap` or its variable names, or else the dev cluster: its addresses, the certificates to connect with, and
    /// the administrator of a dev cluster with logins.
    pub fn destination(&self) -> Result<(String, Option<Files>, Option<DevLogin>), Failure> {
        let (bootstrap, found, login) = match &self.bootstrap {
            Some(list) => match discover::region(list) {
                Some(dev) => (dev.bootstrap.join(","), dev.tls, dev.login),
                None => (list.clone(), None, None),
            },
            None => {
                let dev = discover::read().map_err(Failure::no_cluster)?;
                (dev.bootstrap.join(","), dev.tls, dev.login)
            }
        };
        Ok((bootstrap, self.tls()?.or_else(|| found.map(Into::into)), login))
    }

    /// Options for a producer, consumer or admin of the [destination](Self::destination).
    pub fn client_config(&self) -> Result<ClientConfig, Failure> {
        let (bootstrap, tls, login) = self.destination()?;
        let mut config = ClientConfig::new(&bootstrap)?.set("client.id", "seawall-cli")?;
        if let Some(files) = tls {
            config = config.tls(files)?;
        }
        config = match login {
            Some(DevLogin { user, password_file }) if !self.has_login() => {
                config.set("user", &user)?.set("password.file", &password_file.display().to_string())?
            }
            _ => self.log_in(config)?,
        };
        if let Some(timeout_ms) = self.timeout {
            config = config.set("request.timeout.ms", &timeout_ms.to_string())?;
        }
        Ok(config)
    }

    /// Adds the login from the options or environment variables to a config, if one is given.
    pub fn log_in(&self, config: ClientConfig) -> Result<ClientConfig, Failure> {
        let usage = |text: String| Err(Failure::new(Exit::Usage, text));
        let path = |file: &Path| file.display().to_string();
        match (&self.user, &self.password_file, &self.token_file) {
            (None, None, None) => Ok(config),
            (None, Some(_), _) => usage("--password-file needs --user".to_owned()),
            (Some(_), _, Some(_)) => usage("log in with --user or with --token-file, not with both".to_owned()),
            (None, None, Some(file)) => match std::fs::read_to_string(file) {
                Ok(text) if !text.trim().is_empty() => Ok(config.set("token.file", &path(file))?),
                Ok(_) => usage(format!("{} is empty", file.display())),
                Err(error) => usage(format!("{}: {error}", file.display())),
            },
            (Some(user), Some(file), None) => Ok(config.set("user", user)?.set("password.file", &path(file))?),
            (Some(user), None, None) => match std::env::var(PASSWORD) {
                Ok(password) => Ok(config.set("user", user)?.set("password", &password)?),
                Err(_) => usage(format!("--user also needs --password-file or {PASSWORD}")),
            },
        }
    }

    /// The certificates that options or variables name.
    fn tls(&self) -> Result<Option<Files>, Failure> {
        let missing = |given: &str, other: &str| Failure::new(Exit::Usage, format!("{given} also needs {other}"));
        let pair = match (&self.tls_cert, &self.tls_key) {
            (Some(cert), Some(key)) => Some(KeyPair { cert: cert.clone(), key: key.clone() }),
            (None, None) => None,
            (Some(_), None) => return Err(missing("--tls-cert", "--tls-key")),
            (None, Some(_)) => return Err(missing("--tls-key", "--tls-cert")),
        };
        match (&self.tls_ca, &pair) {
            (None, Some(_)) => Err(missing("--tls-cert", "--tls-ca")),
            (None, None) => Ok(None),
            (Some(ca), _) => Ok(Some(Files { ca: Some(ca.clone()), pair, ..Files::default() })),
        }
    }
}

pub(super) struct Context {
    pub(super) globals: Globals,
    pub(super) out: Output,
}

impl Context {
    pub(super) fn client_config(&self) -> Result<ClientConfig, Failure> {
        self.globals.client_config()
    }

    /// Prints the result of a command that has succeeded.
    pub(super) fn done(&self, view: &impl Serialize, text: impl FnOnce() -> String) -> Result<Exit, Failure> {
        self.out.show(view, text)?;
        Ok(Exit::Ok)
    }

    pub(super) fn admin(&self) -> Result<Admin, Failure> {
        let admin = Admin::new(self.client_config()?);
        Ok(match self.globals.timeout {
            Some(_) => admin,
            None => admin.with_timeout(Duration::from_millis(CLI_TIMEOUT_MS)),
        })
    }
}
