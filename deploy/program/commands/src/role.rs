//! `seawall controller` and `seawall broker`: runs a node in this process. Sets up logging, metrics, the runtime and signals, starts the
//! node, and stops it cleanly on SIGTERM or SIGINT.

use crate::config::{self, Settings};
use crate::limits;
use crate::node::Role;
use crate::signals::Signals;
use crate::{logging, metrics};
use clap::Args;
use client::cli::{Exit, Failure};
use log::storage::Storage;
use log::storage::file::FileStorage;
use protocol::ids::TopicId;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use transport::http::Render;

#[derive(Debug, Args)]
pub(crate) struct RoleArgs {
    /// Configuration file (TOML). Environment variables override it: SEAWALL_DATA_DIR sets data.dir
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set or override a configuration key; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

pub(crate) fn wrong(error: impl Display) -> Failure {
    Failure::new(Exit::Usage, error.to_string())
}

pub(crate) fn failed(error: impl Display) -> Failure {
    Failure::new(Exit::Other, error.to_string())
}

/// The variable in which a node passes its peers' addresses on when it restarts itself, because DNS may be lost with the data centre that
/// caused the restart. Without the underscore it would be taken for a setting.
const KNOWN_ADDRESSES: &str = "_SEAWALL_KNOWN_ADDRESSES";
/// The variable in which a broker passes on the ids of the topics that it has yet to rejoin. Without it, that is all of them.
const TOPICS_TO_REJOIN: &str = "_SEAWALL_TOPICS_TO_REJOIN";
/// The variable in which it passes on where `__transaction_state` was, so that the controllers notice if they have lost a move.
const FORMER_PLACEMENT: &str = "_SEAWALL_FORMER_PLACEMENT";

/// Makes the storage that a node uses out of its data directory and the storage of that directory.
pub(crate) type Disk = fn(&Path, Arc<dyn Storage>) -> Arc<dyn Storage>;

pub(crate) fn run(role: Role, args: &RoleArgs) -> Result<Exit, Failure> {
    run_on(|_, storage| storage, role, args)
}

/// Runs a node on a disk that a drill can make fail.
pub(crate) fn run_on(disk: Disk, role: Role, args: &RoleArgs) -> Result<Exit, Failure> {
    let named = |failure: Failure| Failure { text: format!("cannot start the {role}: {}", failure.text), ..failure };
    let settings = config::load(args.config.as_deref(), &args.overrides).map_err(|error| named(wrong(error)))?;
    match start_and_serve(disk, role, args, &settings) {
        Ok(()) => Ok(Exit::Ok),
        Err(failure) => {
            let source = settings.source(&failure.text);
            Err(named(Failure { text: failure.text + &source, ..failure }))
        }
    }
}

fn start_and_serve(disk: Disk, role: Role, args: &RoleArgs, settings: &Settings) -> Result<(), Failure> {
    let render = prepare_process(settings)?;
    block_on(async {
        match role {
            Role::Controller => controller(disk, settings, render).await,
            Role::Broker => broker(disk, args, settings, render).await,
        }
    })
}

/// Sets up logging, metrics and limits for a process that runs a node.
pub(crate) fn prepare_process(settings: &Settings) -> Result<Render, Failure> {
    let get = |key: &str| settings.values.get(key).map(String::as_str);
    let (format, filter) = logging::settings(get("log.format"), get("log.level")).map_err(wrong)?;
    logging::install(format, filter);
    if !settings.ignored.is_empty() {
        let variables = settings.ignored.join(", ");
        tracing::warn!(%variables, "ignored these environment variables: Kubernetes sets them for a Service");
    }
    abort_on_panic();
    let render = metrics::install().map_err(failed)?;
    limit_connections();
    transport::dns::import(std::env::var(KNOWN_ADDRESSES).unwrap_or_default().lines());
    Ok(render)
}

/// Runs nodes on a new runtime.
pub(crate) fn block_on(nodes: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    // One thread is enough for heartbeats, Raft, metadata and admin requests; the shards of a broker have their own threads. With a second
    // one, threads would wake each other for almost every event, and answers would be sent one by one instead of together.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let outcome = runtime.block_on(nodes);
    runtime.shutdown_timeout(limits::RUNTIME_STOP);
    outcome
}

/// Raises the limit of file descriptors, and reserves a share of them for files, so that connections cannot use them all.
fn limit_connections() {
    let given = getrlimit(Resource::Nofile);
    let wanted = given.maximum.map_or(limits::DESCRIPTORS_MAX, |maximum| maximum.min(limits::DESCRIPTORS_MAX));
    let mut descriptors = given.current.unwrap_or(limits::DESCRIPTORS_MAX);
    if descriptors < wanted {
        match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum: given.maximum }) {
            Ok(()) => descriptors = wanted,
            Err(error) => tracing::warn!(%error, descriptors, wanted, "cannot raise the limit of file descriptors"),
        }
    }
    let connections = descriptors / limits::CONNECTIONS_SHARE;
    tracing::info!(descriptors, connections, "limits of file descriptors and connections");
    transport::connections::limit_process(usize::try_from(connections).unwrap_or(usize::MAX));
}

/// The data directory as an absolute path, and its storage. `power_loss`: a storage for tests that can lose unsynced data.
pub(crate) fn storage(dir: &Path, power_loss: bool) -> Result<(PathBuf, Arc<dyn Storage>), Failure> {
    let dir = std::path::absolute(dir).map_err(failed)?;
    if !power_loss {
        let storage = Arc::new(FileStorage::new(dir.clone()));
        return Ok((dir, storage));
    }
    #[cfg(feature = "power-loss")]
    {
        let storage = log::storage::power_loss::PowerLossStorage::new(dir.clone()).map_err(failed)?;
        Ok((dir, Arc::new(storage)))
    }
    #[cfg(not(feature = "power-loss"))]
    Err(wrong("config storage is \"power-loss\", allowed: file (power-loss exists in test builds only)"))
}

async fn controller(disk: Disk, settings: &Settings, render: Render) -> Result<(), Failure> {
    let mut config = config::controller(settings).map_err(wrong)?;
    let (dir, storage) = storage(&config.data_dir, config.power_loss)?;
    let storage = disk(&dir, storage);
    config.data_dir = dir;
    let mut signals = Signals::install().map_err(failed)?;
    loop {
        let starting = controller::node::Controller::start(config.clone(), Arc::clone(&storage), Arc::clone(&render));
        let running = starting.await.map_err(|error| {
            use controller::node::StartError;
            if matches!(error, StartError::Tls(_)) { wrong(error) } else { failed(error) }
        })?;
        let again = tokio::select! {
            () = stop_wanted(&mut signals, || running.reload_certificates()) => false,
            renamed = running.starts_anew() => renamed.map(|()| true).map_err(failed)?,
        };
        let stop = wait_for_stop(&mut signals, Role::Controller, running.stop()).await;
        if !restarts(again, stop)? {
            return Ok(());
        }
    }
}

async fn broker(disk: Disk, args: &RoleArgs, settings: &Settings, render: Render) -> Result<(), Failure> {
    let mut config = config::broker(settings).map_err(wrong)?;
    config.source = config::source(args.config.as_deref(), &args.overrides);
    let parse = |ids: String| ids.lines().map(|id| id.parse().ok().map(TopicId)).collect();
    config.topics_to_rejoin = std::env::var(TOPICS_TO_REJOIN).ok().and_then(parse);
    config.former_placement = std::env::var(FORMER_PLACEMENT).ok().and_then(|hash| hash.parse().ok()).unwrap_or(0);
    let (dir, storage) = storage(&config.data_dir, config.power_loss)?;
    let storage = disk(&dir, storage);
    config.data_dir = dir;
    let mut signals = Signals::install().map_err(failed)?;
    let running = broker::node::Broker::start(config, storage, render).await.map_err(|error| {
        use broker::node::StartError;
        if matches!(error, StartError::Tls(_)) { wrong(error) } else { failed(error) }
    })?;
    let mut again = false;
    tokio::select! {
        () = stop_wanted(&mut signals, || running.reload_certificates()) => {}
        () = running.asked_to_stop() => tracing::info!("stopping: an operator has shut this broker down"),
        () = running.incarnation_ended() => again = true,
    }
    let (topics_to_rejoin, placement) = (running.topics_to_rejoin(), running.coordinator_placement());
    let stopping = async {
        if !running.stop().await {
            tracing::warn!("not everything was closed cleanly: the next start will check more");
        }
    };
    let stop = wait_for_stop(&mut signals, Role::Broker, stopping).await;
    if restarts(again, stop)? { Err(replace_process(topics_to_rejoin, placement)) } else { Ok(()) }
}

/// How a clean stop ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    Clean,
    /// Ended by a second signal.
    Signalled,
    /// Not done within [`limits::STOP_DEADLINE`].
    TooLong,
}

/// Whether a stopped node starts again. `again`: it was stopped to restart. If it could not stop in time, the process fails, so that its
/// supervisor restarts it; after a clean exit it would stay stopped.
fn restarts(again: bool, stop: Stop) -> Result<bool, Failure> {
    match (again, stop) {
        (false, _) | (true, Stop::Signalled) => Ok(false),
        (true, Stop::Clean) => Ok(true),
        (true, Stop::TooLong) => {
            Err(failed("the node has to restart to join the cluster, and could not stop in time: start it again"))
        }
    }
}

/// Runs the program again in this process, with the same arguments and environment: it starts with empty memory, and supervisors see no
/// exit. Returns only if that fails.
fn replace_process(topics_to_rejoin: Option<BTreeSet<TopicId>>, placement: u64) -> Failure {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    let mut addresses = String::new();
    for line in transport::dns::export() {
        if addresses.len() + line.len() < limits::KNOWN_ADDRESSES_BYTES_MAX {
            addresses.extend([&line, "\n"]);
        }
    }
    // The file that this process was started from, even if it was replaced in the meantime.
    let mut command = std::process::Command::new("/proc/self/exe");
    command.arg0(name).args(arguments).env(KNOWN_ADDRESSES, addresses).env_remove(TOPICS_TO_REJOIN);
    command.env(FORMER_PLACEMENT, placement.to_string());
    if let Some(topics) = topics_to_rejoin.filter(|topics| topics.len() <= limits::TOPICS_TO_REJOIN_MAX) {
        command.env(TOPICS_TO_REJOIN, topics.iter().map(|id| id.0.to_string()).collect::<Vec<_>>().join("\n"));
    }
    let error = command.exec();
    failed(format!("cannot restart to join the new incarnation of the cluster: {error}"))
}

/// Waits for SIGTERM or SIGINT, which stop the node. SIGHUP reloads its certificates.
pub(crate) async fn stop_wanted(signals: &mut Signals, reload: impl Fn()) {
    loop {
        match signals.next().await {
            "SIGHUP" => reload(),
            name => return tracing::info!("{name}: stopping"),
        }
    }
}

/// Waits until the node has stopped, there is another signal, or the deadline has passed. Ending the process early is safe, as a crash is.
pub(crate) async fn wait_for_stop(signals: &mut Signals, what: Role, stopping: impl Future<Output = ()>) -> Stop {
    tokio::select! {
        () = stopping => {
            tracing::info!("{what} stopped");
            Stop::Clean
        }
        () = stop_wanted(signals, || {}) => {
            tracing::warn!("another signal: ending without a clean stop");
            Stop::Signalled
        }
        () = tokio::time::sleep(limits::STOP_DEADLINE) => {
            tracing::warn!(seconds = limits::STOP_DEADLINE.as_secs(), "the clean stop takes too long: ending without it");
            Stop::TooLong
        }
    }
}

/// Ends the process after a panic in any thread. Otherwise a node could lose a task and still look healthy. Exception: sled, the checkpoint
/// database, panics on damage; its callers catch that and rebuild it.
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        let caught = info.location().is_some_and(|location| location.file().contains("/sled-"));
        if !caught {
            std::process::abort();
        }
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_has_to_restart_stays_stopped_only_after_a_signal() {
        for (again, stop, expected) in [
            (true, Stop::Clean, Some(true)),
            (true, Stop::TooLong, None),
            (true, Stop::Signalled, Some(false)),
            (false, Stop::Clean, Some(false)),
            (false, Stop::TooLong, Some(false)),
            (false, Stop::Signalled, Some(false)),
        ] {
            assert_eq!(restarts(again, stop).ok(), expected, "{again}, {stop:?}");
        }
    }
}
