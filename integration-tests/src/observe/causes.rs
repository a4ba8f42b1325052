//! For each alert a way to cause it, and to repair the cluster afterwards.

use crate::kit::{SmallDisk, TestCluster, hold_fault, within_patience};
use deploy::cert::issue::{Authority, Subject, Wanted};
use deploy::dev::layout::NodeName;
use deploy::dev::process::Signal;
use deploy::dev::tls;
use protocol::identity::{NodeIdentity, NodeRole};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// More connections than the HTTP port of a node accepts.
const SOCKETS: usize = transport::limits::HTTP_CONNECTIONS_MAX + 20;

/// Size of the small disk, and how much of it is filled. The remainder is less than a broker needs to accept records.
const DISK: &str = "1200m";
const FILLED: u64 = 1_100 << 20;

/// How long a broker is frozen at a time: long enough for the alert, too short for the session timeout.
const STALL: Duration = Duration::from_millis(1_600);

/// How long the broker runs between two freezes: long enough to send a heartbeat.
const PAUSE: Duration = Duration::from_millis(150);

/// The name of the group that stops consuming.
const STOPPED: &str = "stopped";

/// Validity of certificates in days: one that is about to expire, and the default.
const ENDS_SOON: u32 = 2;
const VALID_LONG: u32 = deploy::limits::CERT_DAYS_DEFAULT;

/// A cause of alerts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A consumer group reads one record and stops.
    GroupStops,
    /// One broker is killed, which is the only one of its data centre.
    BrokerDies,
    /// The controller in the same data centre is killed as well.
    DataCentreDies,
    /// Another broker is killed, so that one is left.
    SecondBrokerDies,
    /// Another controller is killed, so that there is no majority.
    QuorumDies,
    /// A broker is frozen again and again, each time too briefly to be fenced.
    FollowerStalls,
    /// A broker's disk fills up.
    DiskFills,
    /// All connections to the HTTP port of a broker are taken.
    ConnectionFlood,
    /// The certificate of a broker is about to expire.
    CertificateEnds,
}

/// All causes with the alerts that they must trigger. The last four build on each other and are repaired together.
pub const CAUSES: [(Cause, &[&str], Repair); 9] = [
    (Cause::GroupStops, &["SeawallGroupStuck"], Repair::Now),
    (Cause::CertificateEnds, &["SeawallCertificateExpires"], Repair::Now),
    (Cause::ConnectionFlood, &["SeawallConnectionsRefused"], Repair::Now),
    (Cause::FollowerStalls, &["SeawallProduceSlow"], Repair::Now),
    (Cause::DiskFills, &["SeawallDiskFull", "SeawallDiskLow", "SeawallBrokerUnwell"], Repair::Now),
    (
        Cause::BrokerDies,
        &[
            "SeawallNodeDown",
            "SeawallUnhealthy",
            "SeawallUnderReplicated",
            "SeawallBrokerFenced",
            "SeawallPreferredLeaderImbalance",
            "SeawallOfflinePartitions",
            "SeawallUnderMinIsr",
            "SeawallWithoutDataCentre",
            "SeawallPartitionsDegraded",
            "SeawallSiteLossNotSurvived",
        ],
        Repair::Later,
    ),
    (Cause::DataCentreDies, &["SeawallDataCentreLost", "SeawallQuorumAtRisk"], Repair::Later),
    (Cause::SecondBrokerDies, &["SeawallProduceRefused"], Repair::Later),
    (Cause::QuorumDies, &["SeawallNoActiveController", "SeawallLeaseLost"], Repair::Now),
];

/// When the cluster is repaired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Repair {
    /// Before the next cause.
    Now,
    /// Together with the next cause.
    Later,
}

/// The faults that are currently in effect, so that they can be repaired.
#[derive(Debug, Default)]
pub struct Damage {
    killed: Vec<NodeName>,
    stalls: Option<Stalls>,
    disk: Option<SmallDisk>,
    sockets: Vec<TcpStream>,
    ending: Option<NodeName>,
    /// A group without members that has not read everything.
    group: Option<&'static str>,
}

/// A thread that freezes a broker again and again.
#[derive(Debug)]
struct Stalls {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Result<(), String>>,
}

/// Why this machine cannot mount a small file system, or None if it can.
pub fn refusal() -> Option<String> {
    SmallDisk::refusal(|at| SmallDisk::in_memory(DISK, at))
}

/// Replaces a broker's certificate. The broker loads it while it runs.
fn replace_certificate(cluster: &TestCluster, name: NodeName, days: u32) -> Result<(), String> {
    let (ca, ..) = tls::files(cluster.cluster.root(), name);
    let folder = ca.parent().ok_or("the authority has no folder")?;
    let node = NodeIdentity { cluster: cluster.id(), role: NodeRole::Broker, id: name.id };
    let wanted = Wanted { subject: Subject::Node(node), hosts: vec!["127.0.0.1".to_owned()], days };
    let issued = Authority::open(folder).and_then(|authority| authority.issue(&wanted));
    let written = issued.and_then(|issued| issued.write(folder, &name.to_string(), true));
    written.map(drop).map_err(|error| error.to_string())
}

impl Damage {
    /// Makes a cause happen.
    ///
    /// # Errors
    /// This machine cannot do that.
    pub fn make(&mut self, cause: Cause, cluster: &TestCluster) -> Result<(), String> {
        match cause {
            Cause::GroupStops => {
                cluster.run(&["consume", "events", "--group", STOPPED, "--from", "earliest", "--count", "1"]);
                self.group = Some(STOPPED);
            }
            Cause::BrokerDies => self.kill(cluster, NodeName::broker(1)),
            Cause::DataCentreDies => self.kill(cluster, NodeName::controller(1)),
            Cause::SecondBrokerDies => self.kill(cluster, NodeName::broker(2)),
            Cause::QuorumDies => return self.isolate_active(cluster),
            Cause::FollowerStalls => self.stall(cluster, NodeName::broker(2)),
            Cause::DiskFills => self.fill_disk(cluster, NodeName::broker(3))?,
            Cause::ConnectionFlood => self.flood(cluster, NodeName::broker(1))?,
            Cause::CertificateEnds => {
                self.ending = Some(NodeName::broker(1));
                replace_certificate(cluster, NodeName::broker(1), ENDS_SOON)?;
            }
        }
        Ok(())
    }

    /// Repairs everything and waits until the cluster is ready.
    ///
    /// # Errors
    /// That takes too long.
    pub fn repair(&mut self, cluster: &TestCluster) -> Result<(), String> {
        self.sockets.clear();
        if let Some(group) = self.group.take() {
            cluster.run(&["group", "delete", group, "--yes"]);
        }
        if let Some(name) = self.ending.take() {
            replace_certificate(cluster, name, VALID_LONG)?;
        }
        if let Some(stalls) = self.stalls.take() {
            stalls.stop.store(true, Ordering::Relaxed);
            stalls.thread.join().map_err(|_| "the stalls panicked".to_owned())??;
        }
        self.disk.iter().try_for_each(SmallDisk::free)?;
        cluster.spawn(&std::mem::take(&mut self.killed));
        cluster.wait_ready(&cluster.names())
    }

    fn kill(&mut self, cluster: &TestCluster, name: NodeName) {
        cluster.kill(name);
        self.killed.push(name);
    }

    /// Two controllers are left. Kills the one that is not active, so that the active one has no majority.
    fn isolate_active(&mut self, cluster: &TestCluster) -> Result<(), String> {
        let [left, right] = [NodeName::controller(2), NodeName::controller(3)];
        let (active, other) = within_patience("one of two controllers is active", || {
            for (one, other) in [(left, right), (right, left)] {
                if cluster.page(one, "/metrics")?.body.contains("\nseawall_controller_active_controller_count 1") {
                    return Ok((one, other));
                }
            }
            Err("neither says so".to_owned())
        })?;
        self.kill(cluster, other);
        within_patience(&format!("{active} is not ready without a majority"), || {
            match cluster.page(active, "/readyz")? {
                answer if answer.status == 503 => Ok(()),
                answer => Err(answer.body),
            }
        })
    }

    fn stall(&mut self, cluster: &TestCluster, name: NodeName) {
        let stop = Arc::new(AtomicBool::new(false));
        let (cluster, stopped) = (cluster.cluster.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                for (signal, time) in [(Signal::STOP, STALL), (Signal::CONT, PAUSE)] {
                    cluster.signal(name, signal).map_err(|error| error.to_string())?;
                    hold_fault(time);
                }
            }
            Ok(())
        });
        self.stalls = Some(Stalls { stop, thread });
    }

    /// Moves the broker's data directory to a small disk and fills that.
    fn fill_disk(&mut self, cluster: &TestCluster, name: NodeName) -> Result<(), String> {
        cluster.kill(name);
        let disk = self.disk.insert(SmallDisk::in_memory(DISK, &cluster.data_dir(name))?);
        cluster.start_nodes(&[name]);
        disk.take(FILLED)
    }

    /// Takes all connections of the HTTP port, until one is refused.
    fn flood(&mut self, cluster: &TestCluster, name: NodeName) -> Result<(), String> {
        let address = cluster.node(name).metrics();
        while self.sockets.len() < SOCKETS {
            self.sockets.push(TcpStream::connect(&address).map_err(|error| format!("{address}: {error}"))?);
        }
        // If the node refuses any of the connections, it refuses the last one.
        let last = self.sockets.last().ok_or("no socket was made")?;
        within_patience("a connection is refused", || {
            let mut byte = [0_u8; 1];
            last.set_nonblocking(true).map_err(|error| error.to_string())?;
            match last.peek(&mut byte) {
                Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => Err("it is open".to_owned()),
                _ => Ok(()),
            }
        })?;
        // Prometheus needs a connection to read the metrics.
        self.sockets.clear();
        Ok(())
    }
}
