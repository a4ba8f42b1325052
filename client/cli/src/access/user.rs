//! `seawall user`: users with passwords. This program hashes a password, so the cluster never learns it.

use crate::context::Context;
use crate::exit::{EXIT_CODES, Exit, Failure};
use crate::output::{cells, table};
use crate::views::user::{PasswordChange, RemovedUsers, UserList};
use access::scram::ScramMechanism;
use clap::{Args, Subcommand};
use client_core::admin::wire;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use transport::err;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List users, and the ways in which they can log in
    #[command(alias = "ls")]
    List,
    /// Create a user, or change its password; it is read from a file or from stdin
    #[command(alias = "create", alias = "add")]
    Set(Set),
    /// Remove users; their connections end within seconds
    #[command(alias = "rm", alias = "delete")]
    Remove {
        /// Names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub struct Set {
    /// Name
    #[arg(value_name = "NAME")]
    name: String,
    /// File with the new password [default: stdin]
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// Only for this way to log in: SCRAM-SHA-256 or SCRAM-SHA-512 [default: both]
    #[arg(long, value_parser = mechanism, value_name = "NAME")]
    mechanism: Option<ScramMechanism>,
}

fn mechanism(text: &str) -> Result<ScramMechanism, String> {
    let known = ScramMechanism::ALL.into_iter().find(|known| known.name().eq_ignore_ascii_case(text));
    known.ok_or_else(|| "it must be SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
}

pub(crate) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List => list(context).await,
        Verb::Set(arguments) => set(arguments, context).await,
        Verb::Remove { names } => remove(names, context).await,
    }
}

async fn list(context: &Context) -> Result<Exit, Failure> {
    let view = UserList::gather(&context.admin()?).await?;
    context.done(&view, || {
        let lines = view.users.iter().map(|user| cells(&[&user.name, &user.mechanisms.join(", ")]));
        table(&["name", "logs in with"], lines)
    })
}

/// Reads a line with the terminal's echo switched off.
fn without_echo(read: impl FnOnce(&mut String) -> io::Result<usize>) -> io::Result<String> {
    let (terminal, mut line) = (std::io::stdin(), String::new());
    let before = tcgetattr(&terminal)?;
    let mut hidden = before.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&terminal, OptionalActions::Now, &hidden)?;
    let outcome = read(&mut line);
    tcsetattr(&terminal, OptionalActions::Now, &before)?;
    outcome.map(|_| line)
}

/// The password without the line break at its end. A person at a terminal is asked for it.
fn read_password(file: Option<&Path>) -> Result<String, Failure> {
    let text = match file {
        Some(path) => std::fs::read_to_string(path)
            .map_err(|error| Failure::new(Exit::Usage, format!("{}: {error}", path.display())))?,
        None if std::io::stdin().is_terminal() => {
            err!("New password: ");
            let line = without_echo(|line| std::io::stdin().read_line(line))?;
            err!("\n");
            line
        }
        None => {
            let mut text = String::new();
            std::io::stdin().read_to_string(&mut text)?;
            text
        }
    };
    let password = text.trim_end_matches(['\r', '\n']);
    if password.is_empty() {
        return Err(Failure::new(Exit::Usage, "the new password is empty; --new-password-file names a file with it"));
    }
    Ok(password.to_owned())
}

/// Fails if nobody could log in under this name.
pub fn check_user_name(name: &str) -> Result<(), Failure> {
    if name.contains(':') {
        return Err(Failure::new(
            Exit::Usage,
            format!("name is {name:?}, allowed: no colon, which logins have behind it"),
        ));
    }
    Ok(())
}

async fn set(arguments: Set, context: &Context) -> Result<Exit, Failure> {
    let Set { name, new_password_file, mechanism } = arguments;
    check_user_name(&name)?;
    let password = read_password(new_password_file.as_deref())?;
    let mechanisms = mechanism.map_or(ScramMechanism::ALL.to_vec(), |mechanism| vec![mechanism]);
    context.admin()?.set_password(&name, &password, &mechanisms).await?;
    let view = PasswordChange { name };
    context.done(&view, || format!("{} can log in with the new password", view.name))
}

async fn remove(names: Vec<String>, context: &Context) -> Result<Exit, Failure> {
    let named = |user: &String| wire::Credential { user: user.clone(), ..Default::default() };
    let remove = names.iter().map(named).collect();
    context.admin()?.alter_users(wire::AlterUsersRequest { remove, ..Default::default() }).await?;
    let view = RemovedUsers { removed: names };
    context.done(&view, || format!("removed {}", view.removed.join(", ")))
}
