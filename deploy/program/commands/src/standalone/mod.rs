//! `seawall standalone`: a controller and a broker in one process, for tests and laptops. The controller starts first and gets the
//! cluster's settings, so that they are in force before the broker listens. It stops last, so that the broker can sign off.

mod directory;
mod kafka_listeners;
mod kafka_setup;
mod plan;
mod settings;

use crate::config::{self, CONTAINER_VARIABLE};
use crate::limits;
use crate::node::Role;
use crate::role::{self, failed, stop_wanted, wait_for_stop, wrong};
use crate::signals::Signals;
use broker::lifecycle::state::Phase;
use broker::node::{Broker, RunningBroker};
use clap::Args;
use client::ClientConfig;
use client::admin::{Admin, wire, wire_common};
use client::cli::{Exit, Failure, text};
use controller::node::{Controller, RunningController};
use controller::quorum::VoterNode;
use directory::Directory;
use plan::{Machine, Plan};
use std::net::TcpListener;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;
use transport::http::Render;
use transport::out;

/// The controller and the broker's listener for nodes have no TLS and no logins, so only this machine may reach them.
const LOOPBACK: &str = "127.0.0.1";

#[derive(Debug, Default, Args)]
#[command(
    after_help = "The KAFKA_* variables of Kafka's images are understood, too. Seawall's own variables and these options win."
)]
pub(crate) struct StandaloneArgs {
    /// Folder for all data; it is created on first use [default: $XDG_DATA_HOME/seawall/standalone]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Address to serve clients on [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT")]
    listen: Option<String>,
    /// Address at which clients are told to find the broker [default: the one it listens on, with localhost for 0.0.0.0]
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Option<String>,
    /// Configuration file (TOML) with keys of a broker and settings of the cluster
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// A server.properties of Kafka to take listeners and settings from
    #[arg(long, value_name = "FILE")]
    kafka_properties: Option<PathBuf>,
    /// Set a key of the broker or a setting of the cluster; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Use the defaults for containers: listen on all addresses, and keep data in /var/lib/seawall
    #[arg(long, env = CONTAINER_VARIABLE)]
    container: bool,
}

pub(crate) fn run(args: &StandaloneArgs) -> Result<Exit, Failure> {
    let began = Instant::now();
    let named = |failure: Failure| Failure { text: format!("cannot start: {}", failure.text), ..failure };
    let plan = read_plan(args).map_err(wrong).map_err(named)?;
    let outcome = role::prepare_process(&plan.broker).and_then(|render| {
        plan.notes.iter().for_each(|note| tracing::warn!("{note}"));
        role::block_on(serve(args, &plan, render, began))
    });
    outcome.map(|()| Exit::Ok).map_err(|failure| {
        let source = plan.broker.source(&failure.text);
        named(Failure { text: failure.text + &source, ..failure })
    })
}

fn read_plan(args: &StandaloneArgs) -> Result<Plan, String> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let lossy = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
    let machine = Machine {
        variables: std::env::vars_os().map(|(name, value)| (lossy(name), lossy(value))).collect(),
        host_name: read("/proc/sys/kernel/hostname").trim().to_owned(),
        mounts: read("/proc/self/mounts")
            .lines()
            .filter_map(|line| line.split(' ').nth(1))
            .map(str::to_owned)
            .collect(),
    };
    let file = args.kafka_properties.as_deref().map(text::read_properties).transpose()?.unwrap_or_default();
    Plan::new(args, config::load(args.config.as_deref(), &args.overrides)?, file, &machine)
}

async fn serve(args: &StandaloneArgs, plan: &Plan, render: Render, began: Instant) -> Result<(), Failure> {
    let mut signals = Signals::install().map_err(failed)?;
    // The port is a new one at each start, so that any number of nodes can run on a machine.
    let port = TcpListener::bind((LOOPBACK, 0)).and_then(|socket| socket.local_addr()).map_err(failed)?.port();
    let address = format!("{LOOPBACK}:{port}");
    let (mut broker_config, mut controller_config) = plan.configs(&address).map_err(wrong)?;
    let node = VoterNode { host: LOOPBACK.to_owned(), port, locality: controller_config.locality.to_string() };
    let mut directory = Directory::open(&broker_config.data_dir, plan.cluster_id, plan.broker_id, &node)?;
    broker_config.node_id.0 = directory.broker_id();
    let (dir, controller_storage) = role::storage(&directory.of(Role::Controller), false)?;
    controller_config.data_dir = dir;
    let (dir, broker_storage) = role::storage(&directory.of(Role::Broker), broker_config.power_loss)?;
    broker_config.data_dir = dir;
    // Some tools take an open port for readiness, and a broker that is not active yet cannot create their topics.
    let (open_to_clients, opens) = tokio::sync::watch::channel(false);
    broker_config.opens_to_clients = Some(opens);
    broker_config.source = config::source(args.config.as_deref(), &args.overrides);

    let controller =
        Controller::start(controller_config, controller_storage, Arc::clone(&render)).await.map_err(failed)?;
    let starting = async {
        let admin = Admin::new(ClientConfig::new(&address)?).with_timeout(limits::STANDALONE_READY_TIMEOUT);
        activate(&controller, &admin, node).await?;
        settings::apply(&admin, &plan.cluster, &mut directory).await?;
        let first = broker_config.clients[0].advertise.clone();
        let started = Broker::start(broker_config, broker_storage, render).await.map_err(|error| match error {
            broker::node::StartError::Tls(_) => wrong(error),
            _ => failed(error),
        });
        started.map(|broker| (broker, first))
    };
    let started = tokio::select! {
        started = starting => started.map(Some),
        () = stop_wanted(&mut signals, || {}) => Ok(None),
    };
    let (broker, advertised) = match started {
        Ok(Some(started)) => started,
        other => {
            wait_for_stop(&mut signals, Role::Controller, controller.stop()).await;
            return other.map(drop);
        }
    };
    let announce = async {
        let is_active = async || broker.phase().wait_for(|phase| *phase == Phase::Active).await.is_ok();
        // On a full disk the broker cannot register, and the operator needs its port to delete topics.
        tokio::time::timeout(limits::STANDALONE_CLIENTS_WAIT, is_active()).await.ok();
        open_to_clients.send_replace(true);
        if is_active().await {
            let clients =
                advertised.map_or(broker.addresses().client.to_string(), |at| format!("{}:{}", at.host, at.port));
            let text = welcome(&broker, &clients, &directory, began.elapsed().as_millis(), args.container);
            out!("{text}");
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = announce => {}
        () = stop_wanted(&mut signals, || broker.reload_certificates()) => {}
        () = broker.asked_to_stop() => tracing::info!("stopping: an operator has shut this broker down"),
    }
    wait_for_stop(&mut signals, Role::Broker, stop(broker, controller)).await;
    Ok(())
}

/// Waits until the controller takes commands, and puts its present address into the list of voters, where the broker reads it.
async fn activate(controller: &RunningController, admin: &Admin, node: VoterNode) -> Result<(), Failure> {
    let deadline = Instant::now() + limits::STANDALONE_READY_TIMEOUT;
    while !controller.is_active() {
        if Instant::now() > deadline {
            let seconds = limits::STANDALONE_READY_TIMEOUT.as_secs();
            return Err(Failure::new(Exit::Unreachable, format!("the controller is not active after {seconds} s")));
        }
        tokio::time::sleep(limits::POLL_INTERVAL).await;
    }
    let me = controller.quorum().me();
    let voter = wire::VoterSpec {
        id: me.id,
        directory: me.directory.as_bytes().to_vec().into(),
        endpoint: Some(wire_common::Endpoint { host: node.host, port: node.port.into() }),
        locality: node.locality,
    };
    admin.change_voters(wire::ChangeVotersRequest { add: vec![voter], ..Default::default() }).await?;
    Ok(())
}

async fn stop(broker: RunningBroker, controller: RunningController) {
    if !broker.stop().await {
        tracing::warn!("not everything was closed cleanly: the next start will check more");
    }
    controller.stop().await;
}

/// What is printed once clients are served.
fn welcome(broker: &RunningBroker, clients: &str, directory: &Directory, took_ms: u128, is_container: bool) -> String {
    let (data, metrics) = (directory.root().display(), broker.addresses().metrics);
    let mut text = format!(
        "Seawall is ready after {took_ms} ms. Point your Kafka program at {clients}.\n\n  bootstrap  {clients}\n  data       {data}\n  metrics    http://{metrics}/metrics\n\n"
    );
    if is_container {
        let id = broker.id();
        text.push_str(&format!(
            "For tools that wait for one of Kafka's log lines: Transitioning from RECOVERY to RUNNING; [KafkaServer id={id}] started; Kafka Server started\n"
        ));
    }
    text
}
