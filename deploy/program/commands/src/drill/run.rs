//! One drill while it runs: its folder, its network and its journal, and the commands of the manual that it runs.

use super::journal::Journal;
use super::network::Network;
use super::plan::{self, Harm, Trial};
use super::scratch::Scratch;
use super::settings::{RTT, Settings};
use super::shape::Shape;
use super::testbed::Testbed;
use crate::config::ENV_PREFIX;
use crate::dev::layout::HOST;
use crate::dev::ports;
use crate::limits::{DRILL_CLUSTER_PORTS, DRILL_COMMAND_TIMEOUT, DRILL_PORTS, DRILL_WRITE_INTERVAL};
use crate::role::failed;
use ::drill::{Event, Recording, Subject};
use client::cli::Failure;
use std::cell::RefCell;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;

pub(super) struct Run {
    /// With the settings of the command line.
    pub(super) shape: Shape,
    pub(super) settings: Settings,
    pub(super) journal: Journal,
    pub(super) network: Network,
    /// This program, which also runs the nodes and the commands.
    pub(super) program: PathBuf,
    /// Whether the nodes get disks that can hang.
    pub(super) has_hangable_disks: bool,
    scratch: Scratch,
    /// The first port of each cluster. While it is held, no other drill uses that cluster's ports, not even those of a node that is down.
    reservations: RefCell<Vec<TcpListener>>,
}

/// How a command has ended.
#[derive(Debug)]
pub(super) struct Ran {
    /// None if a signal has ended it.
    pub(super) code: Option<i32>,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Ran {
    pub(super) fn succeeded(&self) -> bool {
        self.code == Some(0)
    }

    /// All that it has printed.
    pub(super) fn output(&self) -> String {
        format!("{}{}", self.stdout, self.stderr).trim_end().to_owned()
    }
}

impl Run {
    pub(super) fn new(
        trial: &Trial,
        settings: &Settings,
        parent: Option<&Path>,
        version: &str,
    ) -> Result<Self, Failure> {
        let program = std::env::current_exe().map_err(|error| failed(format!("cannot find this program: {error}")))?;
        let scratch = Scratch::create(parent.unwrap_or(&std::env::temp_dir()), &program)?;
        let shape = settings.applied_to(trial.shape.clone());
        let configs = shape.configs.iter().map(|(key, value)| format!("{key}={value}"));
        let configs: Vec<_> = configs.chain([format!("{RTT}={}", shape.rtt_ms)]).collect();
        let mut setup = vec![("cluster".to_owned(), shape.describe()), ("settings".to_owned(), configs.join(", "))];
        setup.extend(shape.remarks.iter().cloned());
        let subject = Subject {
            scenario: plan::name(&trial.scenario),
            fault: trial.fault.as_ref().map(plan::name).unwrap_or_default(),
            layout: shape.name.clone(),
            version: version.to_owned(),
            setup,
            ..Subject::default()
        };
        Ok(Self {
            settings: settings.clone(),
            journal: Journal::new(Recording { subject, ..Recording::default() }),
            network: Network::new(shape.distance_ms()),
            has_hangable_disks: trial.fault.is_some_and(|fault| fault.harm() == Harm::HangDisk),
            reservations: RefCell::default(),
            shape,
            program,
            scratch,
        })
    }

    /// A folder that is removed when the drill ends.
    pub(super) fn folder(&self) -> &Path {
        self.scratch.folder()
    }

    pub(super) fn timers(&self) -> ::drill::Timers {
        super::timers::timers(self.shape.rtt_ms, DRILL_WRITE_INTERVAL)
    }

    /// Creates the files of a cluster, and starts nothing. Its name may be empty if the drill has only one.
    pub(super) fn create(&self, name: &str) -> Result<Testbed<'_>, Failure> {
        let ((reservation, port_base), mut reservations) = (reserve_ports()?, self.reservations.borrow_mut());
        reservations.push(reservation);
        Testbed::create(self, name, reservations.len(), port_base)
    }

    /// Runs this program, and adds that to the timeline as `shown`. It gets none of the user's addresses and logins.
    pub(super) async fn execute(&self, arguments: &[&str], shown: String) -> Result<Ran, Failure> {
        let mut command = tokio::process::Command::new(&self.program);
        command.args(arguments).current_dir(self.folder()).stdin(Stdio::null()).kill_on_drop(true);
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with(ENV_PREFIX)) {
            command.env_remove(name);
        }
        self.journal.step(&shown);
        let at = self.journal.now();
        let output = tokio::time::timeout(DRILL_COMMAND_TIMEOUT, command.output()).await;
        let output = output
            .map_err(|_| failed(format!("`{shown}` did not end within {} s", DRILL_COMMAND_TIMEOUT.as_secs())))?;
        let output = output.map_err(|error| failed(format!("cannot run `{shown}`: {error}")))?;
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let ran = Ran { code: output.status.code(), stdout, stderr };
        let event = Event::command(at, shown, self.journal.now().saturating_sub(at), ran.output());
        self.journal.edit(|recording| recording.events.push(event));
        Ok(ran)
    }

    /// Removes all clusters, after it has copied their logs if there is a place for them.
    pub(super) fn end(self, logs: Option<PathBuf>) -> (Recording, Result<(), Failure>) {
        let recording = self.journal.end();
        let copied = logs.map_or(Ok(()), |folder| self.scratch.copy_logs(&folder));
        (recording, self.scratch.remove().and(copied))
    }
}

/// Finds a range of ports that no other program uses, and holds its first one.
fn reserve_ports() -> Result<(TcpListener, u16), Failure> {
    let reserve = |first: u16| {
        let reservation = TcpListener::bind((HOST, first)).ok()?;
        (first + 1..first + DRILL_CLUSTER_PORTS)
            .all(|port| ports::probe(HOST, port).is_ok())
            .then_some((reservation, first))
    };
    let (start, end) = (DRILL_PORTS.start, DRILL_PORTS.end);
    let found = DRILL_PORTS.step_by(DRILL_CLUSTER_PORTS.into()).find_map(reserve);
    found.ok_or_else(|| {
        failed(format!("there are no {DRILL_CLUSTER_PORTS} free ports in a row between {start} and {end}"))
    })
}
