//! `seawall dc`: the commands for data centres and racks.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::{dc_dismiss, dc_failover, dc_status, maintenance};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show each data centre and rack, and what its loss would cost now
    Status(dc_status::Arguments),
    /// Move all leaders out of a data centre or rack, for maintenance
    Evacuate(maintenance::Evacuate),
    /// Go on without one of two data centres, when half of the controllers were lost with it
    Failover(dc_failover::Arguments),
    /// Stop reporting the acknowledged records that a recovery has set aside; they stay on disk
    Dismiss(dc_dismiss::Arguments),
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::Status(arguments) => dc_status::run(arguments, context).await,
        Verb::Failover(arguments) => dc_failover::run(arguments, context).await,
        Verb::Dismiss(arguments) => dc_dismiss::run(arguments, context).await,
        Verb::Evacuate(arguments) => maintenance::evacuate(arguments, context).await,
    }
}
