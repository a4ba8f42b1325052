//! `seawall broker`: lists, demotes, drains, shuts down and removes brokers; also how other commands print them. A drain is the broker's
//! config `placement`: the commands set it, and the controllers carry it out.

use super::arguments::duration_ms;
use super::context::Context;
use super::exit::{EXIT_CODES, Exit, Failure};
use super::maintenance::{self, Demote};
use super::moves::{await_moves, blocked_text, cancel_moves};
use super::output::{cells, confirm, counted, known, table};
use crate::views::broker::{Broker, BrokerChange, BrokerList, DrainResult, UndrainResult};
use clap::{Args, Subcommand};
use client_core::Error;
use client_core::admin::{Admin, wire};
use client_core::limits::POLL_PAUSE_MS;
use protocol::error::{ApiError, ErrorCode};
use std::time::Duration;
use tokio::time::Instant;

#[derive(Debug, Subcommand)]
#[command(after_help = EXIT_CODES)]
pub enum Verb {
    /// List brokers, and why some are not active
    #[command(alias = "ls")]
    List,
    /// Move the leaderships of a broker to other brokers, for maintenance
    Demote(Demote),
    /// Let a demoted broker lead again
    #[command(alias = "undemote")]
    Promote {
        /// Broker id
        id: u32,
    },
    /// Move all replicas of a broker to other brokers
    Drain(Drain),
    /// End a drain, so that the broker gets replicas again
    Undrain(Undrain),
    /// Stop a broker after its leaders have moved to other brokers
    Shutdown {
        /// Broker id
        id: u32,
        /// Wait until it has stopped, for at most TIME (60s if not given)
        #[arg(long, value_parser = duration_ms, value_name = "TIME", num_args = 0..=1, default_missing_value = "60s")]
        wait: Option<u64>,
        /// Stop it even if partitions become unavailable
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Remove a drained and stopped broker from the cluster
    Remove {
        /// Broker id
        id: u32,
        /// Remove it even if it has the only copy of deleted topics, which can then no longer be restored
        #[arg(long)]
        force: bool,
        /// Do not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

const PLACEMENT: &str = protocol::metadata::configs::PLACEMENT;

#[derive(Debug, Args)]
#[command(
    after_help = "The replicas are copied to other brokers, in the same data centre if possible, at the speed that the config
reassignment.bytes.per.second permits. Ctrl-C ends only the command; the drain continues. To take the broker out of the
cluster afterwards, use `seawall broker shutdown ID` and `seawall broker remove ID`."
)]
pub struct Drain {
    /// Broker id
    id: u32,
    /// Do not wait until all replicas have moved
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Wait for at most this long
    #[arg(long, value_parser = duration_ms, value_name = "TIME", default_value = "24h")]
    wait: u64,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Unfinished moves of single replicas from this broker are cancelled, even if somebody started them with
`seawall partition move`. Moves of several replicas of a partition continue."
)]
pub struct Undrain {
    /// Broker id
    id: u32,
    /// Do not cancel unfinished moves
    #[arg(long)]
    keep_moves: bool,
}

pub(super) async fn run(verb: Verb, context: &Context) -> Result<Exit, Failure> {
    match verb {
        Verb::List => {
            let view = BrokerList::gather(&context.admin()?).await?;
            context.done(&view, || text(&view.brokers))
        }
        Verb::Demote(arguments) => maintenance::demote(arguments, context).await,
        Verb::Promote { id } => maintenance::promote(id, context).await,
        Verb::Drain(arguments) => drain(arguments, context).await,
        Verb::Undrain(arguments) => undrain(arguments, context).await,
        Verb::Shutdown { id, wait, force, yes } => shutdown(id, wait, force, yes, context).await,
        Verb::Remove { id, force, yes } => remove(id, force, yes, context).await,
    }
}

async fn remove(id: u32, force: bool, yes: bool, context: &Context) -> Result<Exit, Failure> {
    let plan = format!("This removes broker {id} from the cluster. If it starts again, it is a new, empty broker.");
    confirm(&plan, yes)?;
    let answer = context.admin()?.remove_broker(id, force).await?;
    let view = BrokerChange { broker: id, state: "removed", batch_no: answer.batch_no };
    context.done(&view, || format!("broker {id} removed"))
}

async fn shutdown(id: u32, wait: Option<u64>, force: bool, yes: bool, context: &Context) -> Result<Exit, Failure> {
    let admin = context.admin()?;
    let before = admin.describe_cluster().await?;
    let broker = before.brokers.iter().find(|b| b.id == id).ok_or_else(|| unknown("shut down broker", id))?;
    let plan = format!(
        "This stops broker {id}. Other brokers take over the {} that it leads.",
        counted(broker.leaders, "partition")
    );
    confirm(&plan, yes)?;
    let answer = match force {
        false => admin.shutdown_broker(id).await?,
        true => admin.force_shutdown_broker(id).await.map_err(not_forced)?,
    };
    let mut state = "shutting down";
    if let Some(wait_ms) = wait {
        let deadline = Instant::now() + Duration::from_millis(wait_ms);
        loop {
            let cluster = admin.describe_cluster().await?;
            match cluster.brokers.iter().find(|b| b.id == id) {
                None => break,
                Some(broker) if broker.state == "fenced" => break,
                Some(broker) if Instant::now() >= deadline => {
                    let text = format!(
                        "broker {id} is still {} and leads {}",
                        broker.state,
                        counted(broker.leaders, "partition")
                    );
                    return Err(Failure::new(Exit::Unreachable, text).advise("`seawall broker list` says why"));
                }
                Some(_) => tokio::time::sleep(Duration::from_millis(POLL_PAUSE_MS)).await,
            }
        }
        state = "stopped";
    }
    let view = BrokerChange { broker: id, state, batch_no: answer.batch_no };
    context.done(&view, || format!("broker {id} {state}"))
}

/// Explains a refusal in spite of `--force`: brokers of older builds drop the flag when they forward the command.
fn not_forced(error: Error) -> Failure {
    let refused = error.code() == Some(ErrorCode::RefusedBySafetyRule);
    let failure = Failure::from(error);
    if refused {
        return failure.advise("an older broker does not know --force: use -b to name a newer one, or a controller");
    }
    failure
}

fn unknown(request: &'static str, id: u32) -> Error {
    let error = Box::new(ApiError::bad(ErrorCode::UnknownBroker, "broker", id, "a registered broker"));
    Error::Refused { request, node: "the cluster".to_owned(), error }
}

/// Sets the broker's `placement`, or resets it.
async fn set_placement(admin: &Admin, id: u32, value: Option<&str>) -> Result<(), Failure> {
    let set: Vec<_> = value.iter().map(|value| (PLACEMENT.to_owned(), (*value).to_owned())).collect();
    let unset: Vec<_> = if value.is_none() { vec![PLACEMENT.to_owned()] } else { Vec::new() };
    admin.alter_configs(wire::ResourceKind::ResourceBroker, &id.to_string(), &set, &unset, false).await?;
    Ok(())
}

/// The number of replicas that a broker has.
pub async fn replicas_of(admin: &Admin, id: u32) -> Result<u32, Failure> {
    let cluster = admin.describe_cluster().await?;
    let broker = cluster.brokers.iter().find(|b| b.id == id).ok_or_else(|| unknown("drain broker", id))?;
    Ok(broker.replicas)
}

/// Has the controllers move all replicas of a broker to others, and does not wait for that.
pub async fn begin_drain(admin: &Admin, id: u32) -> Result<(), Failure> {
    set_placement(admin, id, Some("drain")).await
}

async fn drain(arguments: Drain, context: &Context) -> Result<Exit, Failure> {
    let Drain { id, no_wait, wait, yes } = arguments;
    let admin = context.admin()?;
    let before = replicas_of(&admin, id).await?;
    confirm(&format!("This moves the {} of broker {id} to other brokers.", counted(before, "replica")), yes)?;
    begin_drain(&admin, id).await?;
    if !no_wait {
        let leaves = |m: &wire::Moving| m.state.as_ref().is_some_and(|s| s.removing.contains(&id));
        // Do not wait for replicas that no other broker can take: a broker has to be added first.
        let expects_more = |answer: &wire::ListReassignmentsResponse| {
            let drain = answer.draining.iter().find(|d| d.broker_id == id);
            drain.is_some_and(|d| d.replicas > d.blocked_total)
        };
        await_moves(&admin, wait, leaves, expects_more).await?;
    }
    let moves = admin.list_reassignments().await?;
    let left = replicas_of(&admin, id).await?;
    let view = DrainResult::new(id, before, left, &moves);
    context.out.show(&view, || {
        let text = match (left, no_wait) {
            (0, _) => format!("broker {id} has no replicas left; `seawall broker shutdown {id}` stops it"),
            (_, true) => {
                let moving = if left == 1 { "is" } else { "are" };
                format!(
                    "{} of broker {id} {moving} being moved; `seawall partition status` shows the progress",
                    counted(left, "replica")
                )
            }
            _ => format!("broker {id} still has {}", counted(left, "replica")),
        };
        text + &blocked_text(&view.blocked)
    })?;
    Ok(if no_wait || left == 0 { Exit::Ok } else { Exit::Partial })
}

/// Whether a drain of the broker may have started this move: one replica moves from it to one other broker.
fn drains(state: &wire::PartitionState, id: u32) -> bool {
    state.removing == [id] && state.adding.len() == 1
}

/// Lets a broker get replicas again. Unless `keep_moves` is set, the moves that its drain may have started are cancelled.
pub async fn end_drain(admin: &Admin, id: u32, keep_moves: bool) -> Result<UndrainResult, Failure> {
    replicas_of(admin, id).await?;
    set_placement(admin, id, None).await?;
    let cancelled = if keep_moves {
        0
    } else {
        // A move that has ended in the meantime is an error here, and does not count.
        cancel_moves(admin, |state| drains(state, id)).await?.iter().filter(|r| r.error.is_none()).count()
    };
    Ok(UndrainResult { broker: id, replicas: replicas_of(admin, id).await?, cancelled_moves: cancelled })
}

async fn undrain(arguments: Undrain, context: &Context) -> Result<Exit, Failure> {
    let view = end_drain(&context.admin()?, arguments.id, arguments.keep_moves).await?;
    let UndrainResult { broker: id, replicas: left, cancelled_moves: cancelled } = view;
    context
        .done(&view, || format!("broker {id} gets replicas again; it has {left}, and {cancelled} moves were cancelled"))
}

/// A table of brokers, followed by the reasons why some are not active.
pub(super) fn text(brokers: &[Broker]) -> String {
    let row = |b: &Broker| {
        let contact = known(b.last_contact_ms);
        let state = if b.demoted { format!("{},demoted", b.state) } else { b.state.clone() };
        cells(&[&b.id, &state, &b.locality, &b.client, &b.leaders, &b.replicas, &b.epoch, &contact])
    };
    let columns = ["id", "state", "locality", "address", "leaders", "replicas", "epoch", "contact ms"];
    let mut text = table(&columns, brokers.iter().map(row));
    for broker in brokers.iter().filter(|b| !b.why.is_empty()) {
        text.push_str(&format!("\n\nbroker {} is {}:", broker.id, broker.state));
        broker.why.iter().for_each(|why| text.push_str(&format!("\n  {why}")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_moves_one_replica_to_one_broker() {
        let state = |adding: &[u32], removing: &[u32]| wire::PartitionState {
            adding: adding.to_vec(),
            removing: removing.to_vec(),
            ..wire::PartitionState::default()
        };
        assert!(drains(&state(&[4], &[1]), 1));
        for others in [state(&[4, 5], &[1, 2]), state(&[4], &[2]), state(&[], &[1])] {
            assert!(!drains(&others, 1), "{others:?}");
        }
    }
}
