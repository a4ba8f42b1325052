//! `seawall backup`: starts, stops, shows and pins the backup. `restore` has that command, and `text` the tables. The commands that need no
//! cluster are the program's own, since they read the store themselves.

mod restore;
mod text;

use super::arguments::time_ms;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::output::confirm;
use crate::views::backup::{Backup, BackupPin, BackupStart, BackupStatus, Cut};
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use client_core::admin::Admin;
use client_core::admin::wire_backup::StartBackupRequest;
use client_core::admin::wire_backup::restore_backup_request::Moment;
use client_core::limits::BACKUP_COMMAND_MS;
use std::time::Duration;
use transport::errln;

const START_HELP: &str = "\
Every broker needs the store in its configuration, as store.NAME.url and store.NAME.key.file. A backup that was stopped continues its
history if the store and the encryption are the same.";

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Start the continuous backup of all topics, offsets, configs, users, ACLs and quotas
    #[command(after_help = START_HELP)]
    Start {
        /// The store, as named by store.NAME.url in the brokers' configuration
        #[arg(long, value_name = "NAME")]
        store: String,
        /// Do not encrypt; whoever can read the store then gets all records and password hashes
        #[arg(long)]
        plaintext: bool,
        /// Continue a history that another cluster has written to, and upload everything anew
        #[arg(long)]
        take_over: bool,
    },
    /// Show the age of the newest complete cut, the backup's problems, and the progress of a restore
    Status {
        /// Show each topic
        #[arg(long)]
        topics: bool,
    },
    /// Stop the backup; what it has stored stays
    Stop {
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Wait until all that is committed now is stored, and keep that cut from expiring
    Pin {
        /// A name for the cut, such as before-upgrade
        name: String,
    },
    /// Restore the whole cluster, or chosen topics, groups, users, ACLs, quotas or configs
    Restore(Box<restore::Arguments>),
}

// Which cut to read. A doc comment would become the help text of each command that has these options.
#[derive(Debug, Args)]
#[allow(missing_docs, reason = "see above")]
pub struct MomentArguments {
    /// The last complete cut up to this time, such as 2026-11-21T11:00:00+01:00 or '10m ago'; UTC if it has no offset [default: the newest]
    #[arg(long, value_parser = time_ms, allow_hyphen_values = true, value_name = "TIME")]
    at: Option<u64>,
    /// The cut with this number
    #[arg(long, conflicts_with = "at", value_name = "N")]
    cut: Option<u64>,
    /// The cut with this pin
    #[arg(long, conflicts_with_all = ["at", "cut"], value_parser = NonEmptyStringValueParser::new(), value_name = "NAME")]
    pin: Option<String>,
}

impl MomentArguments {
    /// None: as late as possible.
    pub fn moment(&self) -> Option<Moment> {
        self.at.map(Moment::AtMs).or(self.cut.map(Moment::Cut)).or_else(|| self.pin.clone().map(Moment::Pin))
    }
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::Start { store, plaintext, take_over } => {
            let request = StartBackupRequest { store, plaintext, take_over };
            let view = BackupStart::from(patient_admin(context)?.start_backup(request).await?);
            view.warnings.iter().for_each(|warning| errln!("warning: {warning}"));
            context.done(&view, || text::start(&view))
        }
        Verb::Status { topics } => {
            let view = BackupStatus::gather(&context.admin()?, topics).await?;
            context.done(&view, || text::status(&view))
        }
        Verb::Stop { yes } => {
            let admin = patient_admin(context)?;
            confirm("This stops the backup. What is written or deleted while it is stopped cannot be restored.", yes)?;
            let view = Backup::new(admin.stop_backup().await?.backup.as_ref());
            context.done(&view, || "backup stopped".to_owned())
        }
        Verb::Pin { name } => {
            let answer = patient_admin(context)?.pin_backup(&name).await?;
            let view = BackupPin { name, cut: answer.cut.as_ref().map(Cut::from).unwrap_or_default() };
            context.done(&view, || format!("cut {} is pinned as {}", view.cut, view.name))
        }
        Verb::Restore(arguments) => restore::run(*arguments, context).await,
    }
}

/// For commands that wait for the store.
fn patient_admin(context: &Context) -> Result<Admin, Failure> {
    let timeout_ms = context.globals.timeout.unwrap_or(BACKUP_COMMAND_MS);
    Ok(context.admin()?.with_timeout(Duration::from_millis(timeout_ms)))
}
