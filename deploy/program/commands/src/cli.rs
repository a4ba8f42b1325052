//! The commands of `seawall`: parses the arguments, and runs the command. `broker` runs a node without a subcommand, and is a client command
//! with one.

use crate::config::check::CheckArgs;
use crate::node::Role;
use crate::role::RoleArgs;
use crate::{backup, bench, cert, dev, docs, format, healthcheck, log_tool, logging, role, standalone};
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use client::cli::{EXIT_CODES, Exit, Failure, Format, Globals};
use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

/// Exit codes of nodes, for `--help`.
const NODE_CODES: &str = "A broker that stops itself to protect its data exits with 65 (bad metadata), 69 (replaced by another \
process), 70 (internal error) or 74 (disk failure). A controller that does so ends with SIGABRT.";

/// A replicated, partitioned log. To try it out, `seawall standalone` runs a single node and `seawall dev` a whole cluster
#[derive(Debug, Parser)]
#[command(name = "seawall", version, after_help = format!("{EXIT_CODES}.\n{NODE_CODES}"))]
#[command(arg_required_else_help = true)]
struct Cli {
    #[command(flatten)]
    globals: Globals,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a single node for tests and laptops: a controller and a broker in one process
    Standalone(standalone::StandaloneArgs),
    /// Run a cluster on this machine, and stop, kill or freeze its nodes
    Dev(dev::DevArgs),
    /// Serve the web console for a cluster
    Console(console::ConsoleArgs),
    #[command(flatten)]
    Client(client::cli::Command),
    /// Run a controller
    Controller(RoleArgs),
    /// Prepare the data directory of a new node
    Format(format::FormatArgs),
    /// Ask a node whether it is ready
    Healthcheck(healthcheck::HealthcheckArgs),
    /// Create and show TLS certificates
    Cert(cert::CertArgs),
    /// Read and check logs on disk
    Log(log_tool::LogArgs),
    /// Rehearse a failure and its recovery on a cluster of its own, and measure what it costs
    Drill(crate::drill::DrillArgs),
    /// Measure throughput, latency and failover
    Bench(bench::BenchArgs),
    /// Print completions for a shell, as in `seawall completions bash > /etc/bash_completion.d/seawall`
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages, or the reference of commands, settings, errors and metrics
    Docs(docs::DocsArgs),
}

/// All commands. Adds `config check` and the commands of `backup` that need no cluster, and makes `broker` also run a node.
fn commands() -> clap::Command {
    let with_check = |config: clap::Command| {
        let check = CheckArgs::augment_args(clap::Command::new(CHECK));
        config.subcommand(check.about("Check a node's configuration file without starting the node"))
    };
    let all = Cli::command().mut_subcommand("backup", backup::Tool::augment_subcommands);
    all.mut_subcommand("config", with_check).mut_subcommand("broker", |broker| {
        RoleArgs::augment_args(broker)
            .about("Run a broker (with --config), or list, drain, shut down and remove brokers")
            .subcommand_required(false)
            .arg_required_else_help(true)
            .args_conflicts_with_subcommands(true)
    })
}

fn completions(shell: clap_complete::Shell) -> Result<Exit, Failure> {
    // Not written to stdout directly, because that would panic if stdout was closed.
    let mut text = Vec::new();
    clap_complete::generate(shell, &mut commands(), "seawall", &mut text);
    std::io::stdout().write_all(&text)?;
    Ok(Exit::Ok)
}

/// The subcommand of `config` that needs no cluster.
const CHECK: &str = "check";

enum Action {
    Check(CheckArgs),
    Broker(RoleArgs),
    Backup(Box<backup::Tool>, Format),
    Command(Box<Globals>, Command),
}

fn parse(matches: &ArgMatches) -> Result<Action, clap::Error> {
    if let Some(("broker", broker)) = matches.subcommand()
        && broker.subcommand_name().is_none()
    {
        return Ok(Action::Broker(RoleArgs::from_arg_matches(broker)?));
    }
    if let Some(("config", config)) = matches.subcommand()
        && let Some((CHECK, check)) = config.subcommand()
    {
        return Ok(Action::Check(CheckArgs::from_arg_matches(check)?));
    }
    if let Some(("backup", verbs)) = matches.subcommand()
        && verbs.subcommand_name().is_some_and(backup::Tool::has_subcommand)
    {
        let tool = Box::new(backup::Tool::from_arg_matches(verbs)?);
        return Ok(Action::Backup(tool, Globals::from_arg_matches(matches)?.output));
    }
    let Cli { globals, command } = Cli::from_arg_matches(matches)?;
    Ok(Action::Command(Box::new(globals), command))
}

/// Parses arguments, of which the first is the program's name.
pub(crate) fn check(arguments: impl IntoIterator<Item = OsString>) -> Result<(), clap::Error> {
    commands().try_get_matches_from(arguments).and_then(|matches| parse(&matches)).map(drop)
}

/// Parses the arguments of this process and runs the command. Errors are printed to stderr.
pub(crate) fn main(version: &'static str) -> ExitCode {
    let action = match commands().version(version).try_get_matches().and_then(|matches| parse(&matches)) {
        Ok(action) => action,
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage.into() } else { Exit::Ok.into() };
        }
    };
    let result = match action {
        Action::Broker(args) => role::run(Role::Broker, &args),
        Action::Check(args) => crate::config::check::run(&args),
        Action::Backup(tool, format) => backup::run(&tool, format),
        Action::Command(globals, command) => match command {
            Command::Controller(args) => role::run(Role::Controller, &args),
            Command::Standalone(args) => standalone::run(&args),
            Command::Format(args) => format::run(&args),
            Command::Healthcheck(args) => healthcheck::run(&args),
            Command::Dev(args) => dev::run(&args, globals.output),
            Command::Console(args) => {
                logging::install_default();
                console::run(&args, &globals, version)
            }
            Command::Cert(args) => cert::run(&args, globals.output),
            Command::Log(args) => log_tool::run(&args, globals.output),
            Command::Bench(args) => bench::run(&args, &globals),
            Command::Drill(args) => crate::drill::run(&args, &globals, version),
            Command::Completions { shell } => completions(shell),
            Command::Docs(args) => docs::run(&args, commands().version(version)),
            Command::Client(command) => {
                if let client::cli::Command::Quorum(verb) = &command
                    && let Some(arguments) = verb.recovery()
                {
                    crate::recover::run(arguments, *globals)
                } else {
                    return client::cli::run(command, *globals);
                }
            }
        },
    };
    let result = result.and_then(|exit| match transport::stdio::stdout_failure() {
        Some(error) => Err(Failure::new(Exit::Other, format!("cannot write to stdout: {error}"))),
        None => Ok(exit),
    });
    let exit = result.unwrap_or_else(|failure| {
        failure.print();
        failure.exit
    });
    exit.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documented_commands_are_accepted() {
        commands().debug_assert();
        for line in [
            "seawall dev --data-dir D --controllers 3 --brokers 3 --dcs 3 --port-base 19090 --detach",
            "seawall dev --tls",
            "seawall dev --brokers 1 --no-kafka-port",
            "seawall dev --no-console",
            "seawall console -b h:1 --listen 0.0.0.0:8443 --host a.example --https-cert C --https-key K --read-only",
            "seawall standalone",
            "seawall standalone --data-dir D --listen 0.0.0.0:9092 --advertise h:9092 -X retention.ms=-1",
            "seawall config import server.properties --dry-run --skip log.segment.bytes --with-authorization -o json",
            "seawall topic list --tls-ca CA --tls-cert C --tls-key K",
            "seawall dev status -o json --data-dir D",
            "seawall dev stop --data-dir D",
            "seawall dev purge",
            "seawall dev --layout 2regions --wan-rtt 80 --no-link",
            "seawall dev kill --region east",
            "seawall dev start broker-1 --region west",
            "seawall dev wan --rtt 300 --bandwidth 10MiB --cut",
            "seawall dev kill broker-2 --data-dir D",
            "seawall dev pause controller-1",
            "seawall dev resume broker-3",
            "seawall dev start broker-3",
            "seawall format --new-id",
            "seawall format broker --config f --cluster-id 01234567-89ab-cdef-0123-456789abcdef",
            "seawall format cluster --record r --controller c1 --controller c2 --broker b1 --replace broker-1",
            "seawall healthcheck",
            "seawall healthcheck http://127.0.0.1:9100/healthz",
            "seawall log dump PATH",
            "seawall log verify PATH -o json",
            "seawall bench failover -n 3 --scenario leader-kill -o json",
            "seawall bench produce --flush sync --batch 64KiB --in-flight 32 -o json",
            "seawall bench rounds --partitions 500 -n 5",
            "seawall bench consume --written 1GiB --seconds 2",
            "seawall bench metadata --clients 1,64 --seconds 2",
            "seawall bench compare --total 5m -n 5 --only os-1mib --only latency-sync -o json",
            "seawall bench startup -n 1",
            "seawall bench large-cluster --brokers 100 --partitions 200000 -o json",
            "seawall drill run all --report F --max-rto 10s --max-rpo 0s -o json",
            "seawall drill run dc --layout 2.5dc,2dc --fault cut -X survive=broker -X acks=1 --keep-logs D",
            "seawall drill run node --like h:1 --fault hang-disk-broker",
            "seawall bench footprint --partitions 10000 -X broker:shards=2",
            "seawall bench produce --single --record 100 --partitions 6 --bootstrap h:1",
            "seawall cert ca --out D",
            "seawall cert node --ca D --cluster-id 01234567-89ab-cdef-0123-456789abcdef --role broker --id 1 --host H --days 30 --out D",
            "seawall cert node --ca D --data-dir E --out D",
            "seawall cert client --ca D --name app --out D --force",
            "seawall cert show F -o json",
            "seawall controller --config f -X a=b",
            "seawall config check f",
            "seawall config list --topic t",
            "seawall topic create NAME --partitions 6 --replicas 3 --config a=b --config c=d",
            "seawall topic list",
            "seawall topic describe NAME",
            "seawall topic alter NAME --config a=b",
            "seawall topic delete NAME",
            "seawall produce TOPIC --acks all --key-delimiter : --compression lz4",
            "seawall consume TOPIC --partition 1 --from earliest --until-end --count 5 --format %v",
            "seawall -b h:1,i:2 cluster status",
            "seawall quorum status -o json",
            "seawall quorum recover --dry-run -b h:1",
            "seawall quorum recover --execute --config f --yes",
            "seawall broker list",
            "seawall partition describe T/0",
            "seawall partition elect T/0 --unclean",
            "seawall explain partition T/0",
            "seawall metadata hash -o json",
            "seawall completions zsh",
            "seawall broker drain 2 --no-wait",
        ] {
            let matches = commands().try_get_matches_from(line.split(' '));
            matches.and_then(|matches| parse(&matches)).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[test]
    fn completions_include_all_commands() {
        for shell in [clap_complete::Shell::Bash, clap_complete::Shell::Zsh, clap_complete::Shell::Fish] {
            let mut text = Vec::new();
            clap_complete::generate(shell, &mut commands(), "seawall", &mut text);
            let text = String::from_utf8(text).expect("UTF-8");
            for word in ["undrain", "failover", "explain", "fewer-dcs", "compression"] {
                assert!(text.contains(word), "{shell}: {word}");
            }
        }
    }

    #[test]
    fn broker_runs_a_node_or_a_client_command() {
        let action = |line: &str| commands().try_get_matches_from(line.split(' ')).and_then(|matches| parse(&matches));
        assert!(matches!(action("seawall broker --config f"), Ok(Action::Broker(_))));
        let client = action("seawall broker shutdown 2");
        assert!(matches!(client, Ok(Action::Command(_, Command::Client(client::cli::Command::Broker(_))))));
        assert!(action("seawall broker --config f list").is_err());
    }
}
