//! `seawall dev` without a subcommand: creates a cluster if there is none, starts it, and stays in the foreground unless `--detach` is
//! given. If anything fails before the cluster is ready, all nodes are stopped again.

mod backup;
mod linked;

use super::cluster::Cluster;
use super::discovery::{self, ClusterDir};
use super::error::DevError;
use super::layout::{HOST, Layout, Node, NodeName, Role, Setting, Spec, bootstrap};
use super::regions::Regions;
use super::state::State;
use super::{console, ports, secure};
use crate::signals::Signals;
use crate::{few_brokers, limits};
use clap::Args;
use client::admin::Admin;
use client::admin::wire::ResourceKind;
use client::cli::Exit;
use client::{ClientConfig, ConfigError};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use transport::{errln, out, outln};

#[derive(Debug, Clone, Default, Args)]
pub(super) struct UpArgs {
    #[command(flatten)]
    dir: ClusterDir,
    /// Use one of the manual's layouts, with its numbers of nodes, data centres and racks
    #[arg(long, value_enum, conflicts_with_all = ["controllers", "brokers", "dcs"])]
    layout: Option<Layout>,
    /// Number of controllers [default: 3]
    #[arg(long, value_name = "N")]
    controllers: Option<u32>,
    /// Number of brokers; with 1 or 2, topics get as many replicas and are created on use [default: 3]
    #[arg(long, value_name = "N")]
    brokers: Option<u32>,
    /// Number of simulated data centres, over which the nodes are spread [default: 3]
    #[arg(long, value_name = "N")]
    dcs: Option<u32>,
    /// First port P: controller i uses P+10*i, broker i uses P+100+10*i, the last one 9092 if that is free [default: 19090]
    #[arg(long, value_name = "PORT")]
    port_base: Option<u16>,
    /// Do not use port 9092, even if it is free
    #[arg(long)]
    no_kafka_port: bool,
    /// Do not start the web console, which otherwise uses port P
    #[arg(long)]
    no_console: bool,
    /// Return once the cluster is ready, and leave it running
    #[arg(long)]
    detach: bool,
    /// Use TLS for all connections; other commands find the certificates by themselves
    #[arg(long)]
    tls: bool,
    /// Use TLS, require passwords, and enforce ACLs
    #[arg(long)]
    secure: bool,
    /// Back up to this directory, unencrypted; a new cluster with the same directory can be restored from it. Two regions use DIR/east and DIR/west
    #[arg(long, value_parser = backup::directory, value_name = "DIR")]
    backup: Option<PathBuf>,
    /// With --layout 2regions: the round trip between them, in ms [default: 150]
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(u64).range(..=limits::DEV_WAN_RTT_MS_MAX))]
    wan_rtt: Option<u64>,
    /// With --layout 2regions: make them peers, but create no link
    #[arg(long)]
    no_link: bool,
    /// Set a configuration key of all nodes, or of one role as in broker:KEY=VALUE; can be repeated
    #[arg(short = 'X', value_name = "KEY=VALUE")]
    settings: Vec<Setting>,
}

impl UpArgs {
    /// The cluster to create, with default values for all that is not given.
    fn spec(&self) -> Spec {
        let (controllers, brokers) = (self.controllers.unwrap_or(3), self.brokers.unwrap_or(3));
        let dcs = self.dcs.unwrap_or(3.min(controllers.max(brokers)));
        let (controllers, brokers, dcs) = self.layout.map_or((controllers, brokers, dcs), Layout::size);
        Spec {
            controllers,
            brokers,
            dcs,
            layout: self.layout,
            port_base: self.port_base.unwrap_or(limits::DEV_PORT_BASE),
            settings: self.settings.iter().cloned().chain(self.backup.as_deref().map(backup::setting)).collect(),
            tls: self.tls || self.secure,
            secure: self.secure,
        }
    }

    /// The arguments for one of two regions. Each has its own store, so that a restore need not choose between their histories.
    fn in_region(&self, name: &str) -> Self {
        Self { backup: self.backup.as_ref().map(|directory| directory.join(name)), ..self.clone() }
    }

    /// The first argument that differs from an existing cluster: the option, the value of the cluster, and the argument.
    fn difference(&self, spec: &Spec) -> Option<(&'static str, String, String)> {
        let differs = |flag, has: u64, asked: Option<u64>| {
            asked.filter(|asked| *asked != has).map(|asked| (flag, has.to_string(), asked.to_string()))
        };
        let own =
            spec.settings.iter().filter(|setting| !backup::is_setting(setting) || self.settings.contains(setting));
        let settings = (!self.settings.is_empty() && !self.settings.iter().eq(own))
            .then(|| ("-X", format!("{} settings", spec.settings.len()), "others".to_owned()));
        let layout = self
            .layout
            .filter(|asked| spec.layout != Some(*asked))
            .map(|asked| ("--layout", spec.layout.map_or("none", Layout::name).to_owned(), asked.name().to_owned()));
        differs("--controllers", spec.controllers.into(), self.controllers.map(Into::into))
            .or_else(|| differs("--brokers", spec.brokers.into(), self.brokers.map(Into::into)))
            .or_else(|| differs("--dcs", spec.dcs.into(), self.dcs.map(Into::into)))
            .or_else(|| differs("--port-base", spec.port_base.into(), self.port_base.map(Into::into)))
            .or(layout)
            .or(settings)
            .or_else(|| backup::difference(self.backup.as_deref()?, spec))
            .or((self.tls && !spec.tls).then(|| ("--tls", "plain text".to_owned(), "TLS".to_owned())))
            .or((self.secure && !spec.secure).then(|| ("--secure", "no users".to_owned(), "users".to_owned())))
    }
}

/// Runs the command. If it fails, no node is left running.
pub(super) fn run(args: &UpArgs) -> Result<Exit, DevError> {
    let cluster = args.dir.to_start()?;
    let is_new = matches!(cluster.state(), Err(DevError::NoCluster(_)));
    let has_regions = Regions::at(&cluster).is_some() || (is_new && args.layout == Some(Layout::TwoRegions));
    if args.layout != Some(Layout::TwoRegions) && !has_regions && (args.wan_rtt.is_some() || args.no_link) {
        return Err(DevError::Usage("--wan-rtt and --no-link need --layout 2regions".to_owned()));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_wait)?;
    runtime.block_on(async {
        // Installed before the first node starts, so that a signal always stops all of them.
        let mut signals = Signals::install().map_err(cannot_wait)?;
        if has_regions {
            return linked::run(&cluster, args, &mut signals).await;
        }
        prepare(&cluster, args)?;
        let starting = async {
            let state = start(&cluster, "").await?;
            let hints = backup::start(&cluster).await?.map(|backup| backup.hints(&command_name()));
            Ok::<_, DevError>((hints.unwrap_or_default(), state))
        };
        let outcome = tokio::select! {
            outcome = starting => outcome,
            _ = signals.next() => {
                stop(&cluster)?;
                return Ok(Exit::Other);
            }
        };
        let (about_backup, state) = match outcome {
            Ok(started) => started,
            Err(error) => {
                let _ = cluster.stop();
                return Err(error);
            }
        };
        let other = announce(&cluster);
        let console =
            start_console(&cluster, args).map(|url| format!("  console    {url}{}\n", console_login(&cluster, &state)));
        out!("{}", welcome(&cluster, &state, &console.unwrap_or_default(), &command_name(), other.as_deref()));
        if args.detach {
            outln!("  {} dev stop{}", command_name(), data_dir_option(&cluster, other.is_some()));
        }
        out!("{about_backup}");
        if args.detach {
            return Ok(Exit::Ok);
        }
        errln!("Ctrl-C stops the cluster.");
        watch(&cluster, &mut signals).await?;
        discovery::remove(cluster.root());
        Ok(Exit::Ok)
    })
}

/// Starts the console unless the arguments forbid that, and returns its URL. A cluster is of use without one, so a failure is only reported.
fn start_console(cluster: &Cluster, args: &UpArgs) -> Option<String> {
    let started = (!args.no_console).then(|| console::start(cluster))?;
    started.inspect_err(|error| errln!("seawall dev: {error}")).ok()
}

/// How to log in to the console, if that is needed.
fn console_login(cluster: &Cluster, state: &State) -> String {
    let login = secure::login(cluster.root());
    let text = format!(" (log in as {}, with the password in {})", login.user, login.password_file.display());
    if state.spec.secure { text } else { String::new() }
}

/// Lets other commands find the cluster. If they already find another one that runs, returns its folder instead.
fn announce(place: &Cluster) -> Option<PathBuf> {
    let other = discovery::other_than(place);
    if other.is_none()
        && let Err(error) = discovery::announce(place)
    {
        errln!("seawall dev: other commands will need --bootstrap to find this cluster: {error}");
    }
    other
}

/// Starts all nodes, and creates the users. A new cluster with few brokers gets its settings before they start, so that no client comes too
/// early. `prefix` goes before the names of nodes.
async fn start(cluster: &Cluster, prefix: &str) -> Result<State, DevError> {
    let (state, mut names) = (cluster.state()?, cluster.names()?);
    let settings = few_brokers::settings(state.spec.brokers);
    if state.lacks_settings && !settings.is_empty() {
        start_nodes(cluster, names.extract_if(.., |name| name.role == Role::Controller).collect(), prefix).await?;
        let admin = admin_of_controllers(cluster.root(), &state)?;
        let set = admin.alter_configs(ResourceKind::ResourceCluster, "", &settings, &[], false).await;
        set.map_err(|error| DevError::Other(format!("cannot give the cluster its settings: {error}")))?;
        State::add_settings(cluster.root())?;
    }
    start_nodes(cluster, names, prefix).await?;
    if state.spec.secure && !state.has_users {
        secure::set_up(cluster.root(), &state.nodes).await?;
        State::add_users(cluster.root())?;
    }
    cluster.state()
}

async fn start_nodes(cluster: &Cluster, names: Vec<NodeName>, prefix: &str) -> Result<(), DevError> {
    let (cluster, prefix) = (cluster.clone(), prefix.to_owned());
    let start = move || cluster.start_and_wait(&names, |name| errln!("{prefix}{name} is ready"));
    tokio::task::spawn_blocking(start).await.unwrap_or_else(|error| Err(cannot_wait(std::io::Error::other(error))))
}

fn admin(cluster: &Cluster) -> Result<Admin, DevError> {
    let state = cluster.state()?;
    let config = || -> Result<ClientConfig, ConfigError> {
        let mut config = ClientConfig::new(&bootstrap(&state.nodes).join(","))?;
        if state.spec.tls {
            config = config.tls(super::tls::client(cluster.root()).into())?;
        }
        if state.spec.secure {
            let login = secure::login(cluster.root());
            config = config.set("user", &login.user)?.set("password.file", &login.password_file.to_string_lossy())?;
        }
        Ok(config)
    };
    config().map(Admin::new).map_err(|error| DevError::Other(error.to_string()))
}

fn admin_of_controllers(root: &Path, state: &State) -> Result<Admin, DevError> {
    let controllers = state.nodes.iter().filter(|node| node.name.role == Role::Controller);
    let mut config = ClientConfig::new(&controllers.map(Node::address).collect::<Vec<_>>().join(","));
    if state.spec.tls {
        config = config.and_then(|config| config.tls(super::tls::client(root).into()));
    }
    config.map(Admin::new).map_err(|error| DevError::Other(error.to_string()))
}

fn cannot_wait(error: std::io::Error) -> DevError {
    DevError::io("cannot wait for signals")(error)
}

fn stop(cluster: &Cluster) -> Result<(), DevError> {
    errln!("stopping the cluster");
    print_killed(&cluster.stop()?);
    Ok(())
}

/// Prints the nodes that did not stop in time.
pub(super) fn print_killed(names: &[NodeName]) {
    for name in names {
        errln!("{name} did not stop within {} s and was killed", limits::DEV_STOP_TIMEOUT.as_secs());
    }
}

/// Creates a cluster, or checks that the existing one fits the arguments, and offers it Kafka's port unless they forbid that.
fn prepare(cluster: &Cluster, args: &UpArgs) -> Result<(), DevError> {
    match cluster.existing()? {
        Some(state) => check_existing(cluster, &state, args)?,
        None => drop(cluster.create(args.spec())?),
    }
    if args.no_kafka_port { ports::withdraw(cluster.root()) } else { cluster.offer_port(limits::KAFKA_PORT) }
}

fn check_existing(cluster: &Cluster, state: &State, args: &UpArgs) -> Result<(), DevError> {
    let place = format!("the dev cluster in {}", cluster.root().display());
    let running = cluster.running()?;
    if running > 0 {
        let text = format!("{place} is already running ({running} processes); `seawall dev stop` stops it");
        return Err(DevError::Refused(text));
    }
    if let Some((flag, has, asked)) = args.difference(&state.spec) {
        let text = format!("{place} has {flag} {has}, not {asked}; `seawall dev purge` deletes it");
        return Err(DevError::Refused(text));
    }
    // It outlives nodes that were killed one by one.
    console::stop(state)?;
    errln!("starting the existing dev cluster in {}", cluster.root().display());
    Ok(())
}

/// Waits for a signal, or until no node runs. Prints which nodes stop or start.
async fn watch(cluster: &Cluster, signals: &mut Signals) -> Result<(), DevError> {
    let mut interval = tokio::time::interval(limits::DEV_CHECK_INTERVAL);
    let mut stopped = BTreeSet::new();
    loop {
        tokio::select! {
            _ = signals.next() => return stop(cluster),
            _ = interval.tick() => {
                if !print_changes(cluster, "", &mut stopped) {
                    errln!("all nodes have stopped");
                    return cluster.state().map_or(Ok(()), |state| console::stop(&state));
                }
            }
        }
    }
}

/// Prints which nodes have stopped or started since the last call. False if none runs.
fn print_changes(cluster: &Cluster, prefix: &str, stopped: &mut BTreeSet<NodeName>) -> bool {
    let Ok(state) = cluster.state() else { return false };
    let mut any = false;
    for node in &state.nodes {
        let runs = state.running(node.name).is_some();
        any |= runs;
        if runs && stopped.remove(&node.name) {
            errln!("{prefix}{} is running again", node.name);
        }
        if !runs && stopped.insert(node.name) {
            errln!("{prefix}{} has stopped; its log is {}", node.name, node.log_file(cluster.root()).display());
        }
    }
    any
}

/// This program, as the user has called it.
fn command_name() -> String {
    std::env::args().next().unwrap_or_else(|| "seawall".to_owned())
}

/// ` --data-dir DIR` if commands without it would use another cluster.
fn data_dir_option(cluster: &Cluster, needed: bool) -> String {
    if needed { format!(" --data-dir {}", cluster.root().display()) } else { String::new() }
}

/// How Kafka programs reach the cluster, with a command to try.
fn for_kafka(cluster: &Cluster, state: &State) -> String {
    let addresses = bootstrap(&state.nodes);
    let address = match addresses.contains(&format!("{HOST}:{}", limits::KAFKA_PORT)) {
        true => format!("localhost:{}", limits::KAFKA_PORT),
        false => addresses.join(","),
    };
    if !state.spec.tls {
        return format!("Point your Kafka program at {address}, or try:\n\n  kcat -b {address} -L\n");
    }
    let files = super::tls::client(cluster.root());
    if state.spec.secure {
        return secure::for_kafka(cluster.root(), &address);
    }
    let mut text = format!(
        "Point your Kafka program at {address}, with TLS and a client certificate, or try:\n\n  kcat -b {address} -L -X security.protocol=ssl"
    );
    for (name, file) in [("ca", files.ca), ("certificate", files.cert), ("key", files.key)] {
        text.push_str(&format!(" \\\n    -X ssl.{name}.location={}", file.display()));
    }
    text + "\n"
}

/// The lines that give a shell the cluster's certificates and login.
fn credentials(cluster: &Cluster, state: &State) -> String {
    let mut text = String::new();
    if state.spec.tls {
        let files = super::tls::client(cluster.root());
        for (name, file) in [("CA", files.ca), ("CERT", files.cert), ("KEY", files.key)] {
            text.push_str(&format!("  export SEAWALL_BOOTSTRAP_TLS_{name}={}\n", file.display()));
        }
    }
    if state.spec.secure {
        let login = secure::login(cluster.root());
        let (user, file) = (login.user, login.password_file.display().to_string());
        text.push_str(&format!(
            "  export SEAWALL_BOOTSTRAP_USER={user}\n  export SEAWALL_BOOTSTRAP_PASSWORD_FILE={file}\n"
        ));
    }
    text
}

/// What to try with a new cluster. `console` is a line about it, or empty. `other` is the folder of another one that commands without options use.
fn welcome(cluster: &Cluster, state: &State, console: &str, command: &str, other: Option<&Path>) -> String {
    let Spec { controllers, brokers, dcs, .. } = state.spec;
    let count = |number: u32, noun: &str| format!("{number} {noun}{}", if number == 1 { "" } else { "s" });
    let addresses = bootstrap(&state.nodes).join(",");
    let intro = match other {
        None => "Seawall's own commands find the cluster by themselves:\n".to_owned(),
        Some(other) => format!(
            "Another dev cluster is running in {}, and commands will find that one. To use this one:\n\n  export SEAWALL_BOOTSTRAP={addresses}\n{}",
            other.display(),
            credentials(cluster, state)
        ),
    };
    let option = data_dir_option(cluster, other.is_some());
    format!(
        "Seawall is running. {}
The cluster has {} and {} in {}.

  bootstrap  {addresses}
{console}  data       {}

{intro}
  {command} topic create events --partitions {}
  seq 1 100000 | {command} produce events
  {command} consume events --from earliest --until-end | wc -l
  {command} dev kill broker-1{option}
  {command} explain partition events/0
  {command} dev start broker-1{option}
  {command} dev status{option}
",
        for_kafka(cluster, state),
        count(controllers, "controller"),
        count(brokers, "broker"),
        count(dcs, "data centre"),
        cluster.root().display(),
        brokers * 2,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    /// What is printed for a cluster whose last broker uses `port`.
    fn welcome_with(port: u16, args: &UpArgs) -> String {
        let spec = args.spec();
        let mut nodes = spec.nodes(Uuid::new_v4).expect("in range");
        nodes.last_mut().expect("there are brokers").port = port;
        let cluster = Cluster::new(Path::new("/d"), Path::new("seawall")).expect("an absolute path");
        welcome(&cluster, &State::new(Uuid::new_v4(), spec, nodes), "", "seawall", None)
    }

    #[test]
    fn the_first_thing_printed_is_how_kafka_programs_reach_the_cluster() {
        let text = welcome_with(limits::KAFKA_PORT, &UpArgs::default());
        let first = "Seawall is running. Point your Kafka program at localhost:9092, or try:\n\n  kcat -b localhost:9092 -L\n\n";
        assert!(text.starts_with(first), "{text}");
        let text = welcome_with(19220, &UpArgs::default());
        assert!(text.contains("kcat -b 127.0.0.1:19200,127.0.0.1:19210,127.0.0.1:19220 -L\n"), "{text}");
        assert!(!text.contains("9092"), "{text}");
    }

    #[test]
    fn with_tls_the_command_for_kafka_programs_has_the_certificates() {
        let text = welcome_with(limits::KAFKA_PORT, &UpArgs { tls: true, ..UpArgs::default() });
        for part in
            ["with TLS", "-X security.protocol=ssl", "-X ssl.ca.location=/d/tls/", "-X ssl.key.location=/d/tls/"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn with_users_the_command_for_kafka_programs_logs_in() {
        let text = welcome_with(limits::KAFKA_PORT, &UpArgs { secure: true, ..UpArgs::default() });
        for part in ["-X sasl.username=app", "$(cat /d/users/app.password)", "--command-config /d/users/app.properties"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn arguments_that_are_not_given_have_defaults_or_the_values_of_the_cluster() {
        let spec = UpArgs::default().spec();
        assert_eq!((spec.controllers, spec.brokers, spec.dcs, spec.port_base), (3, 3, 3, 19090));
        assert_eq!(UpArgs { controllers: Some(1), brokers: Some(1), ..UpArgs::default() }.spec().dcs, 1);
        assert_eq!(UpArgs::default().difference(&spec), None);
        let five = UpArgs { brokers: Some(5), ..UpArgs::default() };
        assert_eq!(five.difference(&spec), Some(("--brokers", "3".to_owned(), "5".to_owned())));
        let with_tls = UpArgs { tls: true, ..UpArgs::default() };
        assert_eq!(with_tls.difference(&spec), Some(("--tls", "plain text".to_owned(), "TLS".to_owned())));
        assert_eq!(with_tls.difference(&with_tls.spec()), None);
        assert_eq!(UpArgs::default().difference(&with_tls.spec()), None, "the cluster keeps its TLS");
    }
}
