//! Apache Kafka and Seawall as processes of this machine, on free ports of the loopback interface and with their data in a temporary folder.

use crate::ask::ask;
use crate::jars;
use kafka::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, OffsetFetchRequest, OffsetFetchRequestGroup,
};
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long a server may take to start. A busy machine is slow.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(100);
/// Ports for Kafka, two in a row. Other tests do not use them, and systems do not assign them by themselves.
const KAFKA_PORTS: std::ops::Range<u16> = 19_000..20_000;
/// First ports for the nodes of `seawall dev`. It chooses where its broker listens for clients, and says so.
const PORT_BASES: std::ops::Range<u16> = 20_000..32_000;
const PORT_STEP: usize = 300;
/// Bytes of a log that an error shows.
const LOG_SHOWN_BYTES: usize = 3_000;

/// Settings that Seawall gets to be like the Kafka of [`kafka_config`].
const ALIGNED: [&str; 6] = [
    "default.replication.factor=1",
    "min.insync.replicas=1",
    "auto.create.topics.enable=false",
    "group.initial.rebalance.delay.ms=0",
    "super.users=User:ANONYMOUS",
    "authorization.enable=true",
];

/// Why there is nothing to compare.
#[derive(Debug)]
pub enum NotStarted {
    /// This machine has no Java, or no jars.
    Missing(String),
    /// A server did not start.
    Failed(String),
}

impl From<std::io::Error> for NotStarted {
    fn from(error: std::io::Error) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Both servers. They stop when this is dropped.
#[derive(Debug)]
pub struct Servers {
    /// The ports for clients: Kafka's, and Seawall's.
    pub ports: [u16; 2],
    _seawall: Seawall,
    _kafka: Process,
    _folder: tempfile::TempDir,
}

impl Servers {
    /// Starts one broker of each. `jars` is a folder with those of Apache Kafka, `program` is `seawall`.
    ///
    /// # Errors
    /// Something is missing, or one of them does not start.
    pub fn start(jars: &Path, program: &Path) -> Result<Self, NotStarted> {
        jars::fetch(jars)?;
        let folder = tempfile::Builder::new().prefix("seawall-kafka-differential-").tempdir()?;
        let (mut kafka, kafka_port) = start_kafka(jars, folder.path())?;
        let (mut seawall, seawall_port) = Seawall::start(program, folder.path())?;
        kafka.wait("Apache Kafka answers", || is_ready(kafka_port))?;
        seawall.process.wait("Seawall answers", || is_ready(seawall_port))?;
        align(program, seawall_port)?;
        Ok(Self { ports: [kafka_port, seawall_port], _seawall: seawall, _kafka: kafka, _folder: folder })
    }
}

/// A process that ends when this is dropped.
#[derive(Debug)]
struct Process {
    child: Child,
    log: PathBuf,
}

impl Drop for Process {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Process {
    fn wait(&mut self, what: &str, is_done: impl Fn() -> bool) -> Result<(), NotStarted> {
        let done = wait_until(what, || match self.child.try_wait() {
            Ok(None) => Ok(is_done()),
            Ok(Some(status)) => Err(format!("it ended: {status}")),
            Err(error) => Err(error.to_string()),
        });
        done.map_err(|why| NotStarted::Failed(format!("{why}\n{}", end_of(&self.log))))
    }
}

/// `seawall dev`, whose nodes are processes of their own.
#[derive(Debug)]
struct Seawall {
    process: Process,
    program: PathBuf,
    data: PathBuf,
}

impl Drop for Seawall {
    fn drop(&mut self) {
        let mut purge = Command::new(&self.program);
        purge.args(["dev", "purge", "--data-dir"]).arg(&self.data).stdout(Stdio::null()).stderr(Stdio::null());
        purge.status().ok();
    }
}

impl Seawall {
    /// Starts it, and says on which port clients find it.
    fn start(program: &Path, folder: &Path) -> Result<(Self, u16), NotStarted> {
        let (log, data) = (folder.join("seawall.log"), folder.join("cluster"));
        for port_base in PORT_BASES.step_by(PORT_STEP) {
            let mut dev = logged(program, &log)?;
            dev.args(["dev", "--controllers", "1", "--brokers", "1", "--port-base", &port_base.to_string()]);
            // Longer leases, since a busy machine may pause a broker.
            dev.args(["-X", "max.inter.dc.rtt.ms=100", "--data-dir"]).arg(&data);
            // It records the cluster for its clients, and must not replace the user's own record.
            dev.env("XDG_STATE_HOME", folder).env("XDG_DATA_HOME", folder);
            let child = dev.spawn().map_err(|error| NotStarted::Failed(format!("{}: {error}", program.display())))?;
            let process = Process { child, log: log.clone() };
            let mut seawall = Self { process, program: program.to_owned(), data: data.clone() };
            let started = seawall.process.wait("Seawall runs", || bootstrap_port(&end_of(&log)).is_some());
            match (started, bootstrap_port(&end_of(&log))) {
                (Ok(()), Some(port)) => return Ok((seawall, port)),
                (Err(_), _) if end_of(&log).contains("is taken") => {}
                (Err(error), _) => return Err(error),
                (Ok(()), None) => return Err(NotStarted::Failed(end_of(&log))),
            }
        }
        Err(NotStarted::Failed(format!("no free ports in a row in {PORT_BASES:?}")))
    }
}

/// The port in the line `bootstrap  127.0.0.1:9092`.
fn bootstrap_port(log: &str) -> Option<u16> {
    let line = log.lines().find(|line| line.trim_start().starts_with("bootstrap "))?;
    line.rsplit_once(':')?.1.trim().parse().ok()
}

/// Waits until the condition is true, or cannot become true any more.
fn wait_until(what: &str, mut condition: impl FnMut() -> Result<bool, String>) -> Result<(), String> {
    let deadline = Instant::now() + START_TIMEOUT;
    while !condition().map_err(|why| format!("waiting until {what}: {why}"))? {
        if Instant::now() > deadline {
            return Err(format!("waiting until {what}: not after {START_TIMEOUT:?}"));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

fn end_of(log: &Path) -> String {
    let bytes = std::fs::read(log).unwrap_or_default();
    String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(LOG_SHOWN_BYTES)..]).into_owned()
}

/// Gives Seawall the settings of [`ALIGNED`].
fn align(program: &Path, port: u16) -> Result<(), NotStarted> {
    let done =
        Command::new(program).args(["-b", &format!("127.0.0.1:{port}"), "config", "set"]).args(ALIGNED).output()?;
    if done.status.success() {
        return Ok(());
    }
    Err(NotStarted::Failed(format!("Seawall keeps its defaults: {}", String::from_utf8_lossy(&done.stderr))))
}

/// Whether a server has brokers, coordinates groups and names producers.
fn is_ready(port: u16) -> bool {
    let brokers = ask(port, 1, &MetadataRequest { topics: Some(Vec::new()), ..Default::default() });
    if brokers.is_none_or(|metadata| metadata.brokers.is_empty()) {
        return false;
    }
    let group = "ready".to_owned();
    ask(port, 1, &FindCoordinatorRequest { key: group.clone(), ..Default::default() });
    let groups = vec![OffsetFetchRequestGroup { group_id: group, ..Default::default() }];
    let offsets = ask(port, 8, &OffsetFetchRequest { groups, ..Default::default() });
    let producer = ask(port, 4, &InitProducerIdRequest { transaction_timeout_ms: 1_000, ..Default::default() });
    let has_groups = offsets.is_some_and(|offsets| offsets.groups.iter().all(|group| group.error_code == 0));
    has_groups && producer.is_some_and(|producer| producer.error_code == 0)
}

/// A program that writes all its output to a file.
fn logged(program: impl AsRef<std::ffi::OsStr>, log: &Path) -> std::io::Result<Command> {
    let log = File::create(log)?;
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

/// Starts Kafka, and says on which port clients find it.
fn start_kafka(jars: &Path, folder: &Path) -> Result<(Process, u16), NotStarted> {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let free = KAFKA_PORTS.step_by(2).find(|port| is_free(*port) && is_free(port + 1));
    let port = free.ok_or_else(|| NotStarted::Failed(format!("no two free ports in a row in {KAFKA_PORTS:?}")))?;
    let config = folder.join("kafka.properties");
    std::fs::write(&config, kafka_config(port, port + 1, &folder.join("kafka")))?;
    let java = |log: &Path, main: &[&str]| -> std::io::Result<Command> {
        let mut java = logged("java", log)?;
        java.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]).arg(jars.join("*")).args(main);
        Ok(java)
    };
    let log = folder.join("kafka.log");
    let id = "AAAAAAAAQACAAAAAAAAAAQ";
    let formatted = java(&log, &["kafka.tools.StorageTool", "format", "-t", id, "-c"])?.arg(&config).status();
    match formatted {
        Ok(status) if status.success() => {}
        Ok(_) => return Err(NotStarted::Failed(end_of(&log))),
        Err(error) => return Err(NotStarted::Missing(format!("java: {error}"))),
    }
    Ok((Process { child: java(&log, &["kafka.Kafka"])?.arg(&config).spawn()?, log }, port))
}

/// One process as controller and broker. Settings that are not Kafka's own defaults are those of a single node, switch ACLs on,
/// save time, or leave old records and empty groups where they are.
fn kafka_config(port: u16, controller: u16, data: &Path) -> String {
    let data = data.display();
    format!(
        "process.roles=broker,controller
node.id=1
broker.rack=local/dc1/r1
controller.quorum.voters=1@127.0.0.1:{controller}
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
log.dirs={data}
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
auto.create.topics.enable=false
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
group.consumer.assignment.interval.ms=0
group.consumer.assignor.offload.enable=false
broker.session.timeout.ms=60000
log.initial.task.delay.ms=86400000
offsets.retention.check.interval.ms=86400000
"
    )
}
