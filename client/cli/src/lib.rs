//! The client commands of `seawall`, with one file for each noun. Data goes to stdout and everything else to stderr; all
//! commands can print JSON, and their exit codes are those of [`Exit`].
//!
//! A command gathers or builds one of the [`views`], and prints it as JSON or as a table.

mod access;
mod arguments;
mod backup;
mod balance;
mod broker;
pub mod changes;
mod cluster;
mod configs;
mod consume;
mod context;
mod dc;
mod dc_dismiss;
mod dc_failover;
mod dc_status;
pub mod discover;
mod events;
mod exit;
mod explain;
pub mod format;
mod group;
mod group_reset;
mod health;
mod lines;
mod link;
mod maintenance;
mod metadata;
mod moves;
mod output;
mod partition;
mod produce;
mod quorum;
pub mod recover;
mod status_line;
pub mod text;
mod topic;
mod transaction;
mod upgrade;
pub mod views;

pub use arguments::rate_or_off;
pub use backup::MomentArguments;
pub use context::Globals;
pub use dc_status::{details as loss_details, verdict as loss_verdict};
pub use exit::{EXIT_CODES, Exit, Failure};
pub use output::{Format, Output, cells, columns, confirm, counted, facts, size};
pub use status_line::StatusLine;

use clap::Subcommand;
use context::Context;
use std::pin::Pin;
use std::process::ExitCode;
use transport::errln;

/// The client commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create, list, describe, change, delete and restore topics
    #[command(subcommand, alias = "topics")]
    Topic(topic::Verb),
    /// Write each line of stdin to a topic as a record
    #[command(after_help = produce::HELP)]
    Produce(produce::Arguments),
    /// Print the records of a topic
    #[command(after_help = consume::help())]
    Consume(consume::Arguments),
    /// List, describe, move and delete consumer groups, and show how far they are behind
    #[command(subcommand, alias = "groups")]
    Group(group::Verb),
    /// List, describe and abort transactions
    #[command(subcommand, alias = "transaction")]
    Txn(transaction::Verb),
    /// Show the state and health of the cluster, and upgrade it
    #[command(subcommand)]
    Cluster(cluster::Verb),
    /// Show the controllers' quorum, change its voters, and recover it
    #[command(subcommand)]
    Quorum(quorum::Verb),
    /// List, demote, drain, shut down and remove brokers
    #[command(subcommand, alias = "brokers")]
    Broker(broker::Verb),
    /// Show what the loss of each data centre and rack would cost, evacuate one, and go on without one
    #[command(subcommand)]
    Dc(dc::Verb),
    /// Mirror topics from another cluster, and switch over or fail over to the mirror
    #[command(subcommand, alias = "links")]
    Link(link::Verb),
    /// Back up the cluster to an object store or a directory, and restore it to a point in time
    #[command(subcommand, alias = "backups")]
    Backup(backup::Verb),
    /// Describe and move partitions, and elect their leaders
    #[command(subcommand, alias = "partitions")]
    Partition(partition::Verb),
    /// Show what the balancer plans and how far it has got, and pause it
    #[command(subcommand)]
    Balance(balance::Verb),
    /// Create and remove users, and change their passwords
    #[command(subcommand, alias = "users")]
    User(access::user::Verb),
    /// Say who may do what with topics, groups, transactional ids and the cluster
    #[command(subcommand, alias = "acls")]
    Acl(access::acl::Verb),
    /// Limit how much users, clients and addresses may use
    #[command(subcommand, alias = "quotas")]
    Quota(access::quota::Verb),
    /// Show and change configs of the cluster, a broker or a topic
    #[command(subcommand, alias = "configs")]
    Config(configs::Verb),
    /// Show what the cluster has decided and why: fencings, elections, failovers, restores
    #[command(after_help = EXIT_CODES)]
    Events(events::Arguments),
    /// Explain the state of a partition, and what the next failure would do to it
    #[command(subcommand)]
    Explain(explain::Verb),
    /// Check that all nodes have the same metadata
    #[command(subcommand)]
    Metadata(metadata::Verb),
}

/// Runs a command on a runtime of its own. Errors are printed to stderr; the exit code is one of [`Exit`].
pub fn run(command: Command, globals: Globals) -> ExitCode {
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            errln!("error: cannot start: {error}");
            return Exit::Other.into();
        }
    };
    // Boxed: the runtime's code is compiled once for each type of future.
    let work: Pin<Box<dyn Future<Output = Exit>>> = Box::pin(perform(command, globals));
    let exit = runtime.block_on(work);
    // A thread may still be reading stdin, which cannot be cancelled.
    runtime.shutdown_background();
    exit.into()
}

/// Runs a command on the current runtime; errors are printed to stderr.
pub async fn perform(command: Command, globals: Globals) -> Exit {
    let out = Output::new(globals.output);
    let context = Context { globals, out };
    let outcome = match command {
        Command::Topic(verb) => topic::run(verb, &context).await,
        Command::Produce(arguments) => produce::run(arguments, &context).await,
        Command::Consume(arguments) => consume::run(arguments, &context).await,
        Command::Group(verb) => group::run(verb, &context).await,
        Command::Txn(verb) => transaction::run(verb, &context).await,
        Command::Cluster(verb) => cluster::run(verb, &context).await,
        Command::Quorum(verb) => quorum::run(verb, &context).await,
        Command::Broker(verb) => broker::run(verb, &context).await,
        Command::Dc(verb) => dc::run(verb, &context).await,
        Command::Link(verb) => link::run(verb, &context).await,
        Command::Backup(verb) => backup::run(verb, &context).await,
        Command::Partition(verb) => partition::run(verb, &context).await,
        Command::Balance(verb) => balance::run(verb, &context).await,
        Command::User(verb) => access::user::run(verb, &context).await,
        Command::Acl(verb) => access::acl::run(verb, &context).await,
        Command::Quota(verb) => access::quota::run(verb, &context).await,
        Command::Config(verb) => configs::run(verb, &context).await,
        Command::Events(arguments) => events::run(arguments, &context).await,
        Command::Explain(verb) => explain::run(verb, &context).await,
        Command::Metadata(verb) => metadata::run(verb, &context).await,
    };
    match outcome {
        Ok(exit) => exit,
        Err(failure) => {
            failure.print();
            failure.exit
        }
    }
}

#[cfg(test)]
mod tests;
