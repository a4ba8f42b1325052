//! Apache Kafka as a process of this machine, and the settings that make Seawall comparable with it.

use crate::ask::ask;
use crate::jars;
use kafka::messages::{
    FindCoordinatorRequest, InitProducerIdRequest, MetadataRequest, OffsetFetchRequest, OffsetFetchRequestGroup,
};
use std::fs::File;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

/// How long a server may take to start. A busy machine is slow.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(100);
/// Ports for Kafka, two in a row. Other tests do not use them, and systems do not assign them by themselves.
const KAFKA_PORTS: std::ops::Range<u16> = 19_000..20_000;
/// Bytes of a log that an error shows.
const LOG_SHOWN_BYTES: usize = 3_000;

/// Cluster configs that make Seawall behave like this [`Kafka`].
pub const ALIGNED: [&str; 6] = [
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

/// One broker of Apache Kafka on the loopback interface. It stops when this is dropped, and its data is removed.
#[derive(Debug)]
pub struct Kafka {
    /// The port for clients.
    pub port: u16,
    child: Child,
    _folder: tempfile::TempDir,
}

impl Kafka {
    /// Starts it from the folder `jars`, and waits until it is ready.
    ///
    /// # Errors
    /// Something is missing, or it does not start.
    pub fn start(jars: &Path) -> Result<Self, NotStarted> {
        jars::fetch(jars)?;
        let folder = tempfile::Builder::new().prefix("seawall-kafka-differential-").tempdir()?;
        let log = folder.path().join("kafka.log");
        let (child, port) = start_kafka(jars, folder.path(), &log)?;
        let mut kafka = Self { port, child, _folder: folder };
        let ready = wait_until("Apache Kafka answers", || match kafka.child.try_wait() {
            Ok(None) => Ok(is_ready(port)),
            Ok(Some(status)) => Err(format!("it ended: {status}")),
            Err(error) => Err(error.to_string()),
        });
        ready.map(|()| kafka).map_err(|why| NotStarted::Failed(format!("{why}\n{}", end_of(&log))))
    }
}

impl Drop for Kafka {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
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

/// Whether a server has brokers, coordinates groups and names producers.
pub fn is_ready(port: u16) -> bool {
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
fn start_kafka(jars: &Path, folder: &Path, log: &Path) -> Result<(Child, u16), NotStarted> {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let free = KAFKA_PORTS.step_by(2).find(|port| is_free(*port) && is_free(port + 1));
    let port = free.ok_or_else(|| NotStarted::Failed(format!("no two free ports in a row in {KAFKA_PORTS:?}")))?;
    let config = folder.join("kafka.properties");
    std::fs::write(&config, kafka_config(port, port + 1, &folder.join("kafka")))?;
    let java = |main: &[&str]| -> std::io::Result<Command> {
        let mut java = logged("java", log)?;
        java.args(["-Xmx512m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp"]).arg(jars.join("*")).args(main);
        Ok(java)
    };
    let id = "AAAAAAAAQACAAAAAAAAAAQ";
    let formatted = java(&["kafka.tools.StorageTool", "format", "-t", id, "-c"])?.arg(&config).status();
    match formatted {
        Ok(status) if status.success() => {}
        Ok(_) => return Err(NotStarted::Failed(end_of(log))),
        Err(error) => return Err(NotStarted::Missing(format!("java: {error}"))),
    }
    Ok((java(&["kafka.Kafka"])?.arg(&config).spawn()?, port))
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
