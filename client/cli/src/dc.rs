//! `seawall dc`: the commands for data centres and racks.

use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::{dc_status, maintenance};
use clap::Subcommand;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// Show each data centre and rack, and what its loss would cost now
    Status(dc_status::Arguments),
    /// Move all leaders out of a data centre or rack, for maintenance
    Evacuate(maintenance::Evacuate),
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::Status(arguments) => dc_status::run(arguments, context).await,
        Verb::Evacuate(arguments) => maintenance::evacuate(arguments, context).await,
    }
}
