//! The decisions of the controller: pure functions of (image, sessions, time, command). This file says which module decides what.
//!
//! `decider.rs` collects commands, has [`batch::run_batch`] decide them, writes the facts as one Raft entry, and answers once that was
//! applied. Most heartbeats need no decision and go to [`sessions::Sessions`] directly.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub(crate) mod admin;
mod background;
mod backup;
pub mod balance;
pub mod batch;
mod changes;
pub mod clock_readings;
pub mod command;
pub(crate) mod events;
pub mod health;
pub(crate) mod leaders;
pub mod limits;
mod links;
pub(crate) mod lookup;
pub mod membership;
mod progress;
pub(crate) mod replicas;
mod resources;
pub mod sessions;
pub mod survival;
mod tenures;
mod text;

use command::{Command, Execute, Now, Reply};
use leaders::{isr, unclean};
use membership::brokers;
use protocol::error::ApiError;
use protocol::ids::BatchNo;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::{AdminCommand, AdminOutcome, AdminRequest};
use sessions::Sessions;

/// Decides one command on the draft. After an `Err` the caller drops the facts that were pushed ([`Draft::attempt`]).
///
/// # Errors
/// Why the command is refused.
pub fn decide(
    draft: &mut Draft<MetadataImage>,
    sessions: &mut Sessions,
    now: Now,
    command: &Command,
) -> Result<Reply, ApiError> {
    match command {
        Command::Tick => Ok(Reply::Done),
        Command::Register(c) => brokers::register(draft, sessions, now.mono, c),
        Command::ProveRestart(c) => brokers::prove(draft, sessions, c),
        Command::Heartbeat(c) => brokers::heartbeat(draft, sessions, now.mono, c),
        Command::AlterPartitions(c) => isr::alter(draft, sessions, now, c),
        Command::ReportLogEnds(c) => unclean::report(draft, sessions, now, c),
        Command::Balance(steps) => Ok(balance::begin::begin(draft, sessions, now.mono, steps)),
        Command::Execute(request) => {
            let before = links::uncompared::Before::of(draft);
            let outcome = execute(&mut Deciding { draft, sessions, now, request })?;
            before.suspend_new_rights(draft, &request.command)?;
            Ok(Reply::Executed(outcome))
        }
    }
}

/// Decides one kind of admin command. In this crate, a new kind of command needs only an `impl` of this trait for its
/// request type, in the file that deals with its subject.
trait Decide: AdminRequest {
    /// Refuses fields that are invalid regardless of the image. Called before [`Decide::decide`].
    fn check_fields(&self) -> Result<(), ApiError> {
        Ok(())
    }

    /// Pushes facts to the draft and responds, or refuses.
    fn decide(&self, on: &mut Deciding<'_>) -> Result<Self::Response, ApiError>;
}

/// The context in which an admin command is decided.
struct Deciding<'a> {
    draft: &'a mut Draft<MetadataImage>,
    sessions: &'a mut Sessions,
    now: Now,
    /// The command, and the id, seed and time that came with it.
    request: &'a Execute,
}

macro_rules! dispatch {
    ($($name:ident($request:ident) -> $response:ident;)*) => {
        /// Refuses a command with invalid fields. The service calls this before it queues the command.
        pub(crate) fn check_fields(command: &AdminCommand) -> Result<(), ApiError> {
            match command {
                $(AdminCommand::$name(request) => Decide::check_fields(request),)*
            }
        }

        /// Decides an admin command: every kind that `admin.proto` lists has its [`Decide`].
        fn execute(on: &mut Deciding<'_>) -> Result<AdminOutcome, ApiError> {
            let asked = on.request;
            check_fields(&asked.command)?;
            match &asked.command {
                $(AdminCommand::$name(request) => Decide::decide(request, on).map(AdminOutcome::$name),)*
            }
        }
    };
}

protocol::admin_commands!(dispatch);

/// Runs a decision on the draft. If `only` is set, the request only validates, and the decision runs on a copy that is
/// thrown away. In both cases the response should carry the draft's [`position`].
fn decide_or_validate<T>(
    draft: &mut Draft<MetadataImage>,
    only: bool,
    decision: impl FnOnce(&mut Draft<MetadataImage>) -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    if only { decision(&mut draft.clone()) } else { decision(draft) }
}

/// Batch number of the image that will include everything decided so far.
fn position(draft: &Draft<MetadataImage>) -> BatchNo {
    let base = draft.state().batch_no;
    if draft.facts().is_empty() { base } else { base.next() }
}

#[cfg(test)]
mod tests;
