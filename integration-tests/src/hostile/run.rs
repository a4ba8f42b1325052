//! A run: a cluster whose nodes have few file descriptors, a victim, and one attack after the other.
//!
//! The attackers' threads have the lowest priority, because real attackers would run on other machines. Even so,
//! threads that only spin double the victim's p99 latency. So its latency under attack is compared with its latency
//! while such threads run.

use super::attacks::{ATTACKS, Attack, Target};
use super::kafka_victim;
use super::table::{Row, table};
use super::victim::{self, PARTITIONS, TOPIC, Work};
use super::watch::{Watch, resident_kib};
use crate::kit::{Options, TestCluster, hold_fault, page_is_ok, script, sh, within_patience};
use crate::wire;
use broker::limits::{FETCH_BUDGET_BYTES, PRODUCE_BUDGET_BYTES};
use client::ClientConfig;
use deploy::dev::layout::Role;
use deploy::dev::tls;
use protocol::metadata::record::Endpoint;
use protocol::rpc::pb::data::v1::{RoutingRequest, RoutingResponse};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};
use transport::channel::{Dialer, Traffic, data_client};
use transport::limits::{HUGE_RECEIVE_BUDGET_BYTES, NODE_RECEIVE_BUDGET_BYTES, RECEIVE_BUDGET_BYTES};
use transport::tls::{Credentials, ExpectedPeer, Use};

/// A topic whose partition 0 holds more data than fits into one fetch response.
const BULK: &str = "bulk";

/// Its size, MiB.
const BULK_MIB: usize = 24;

/// Longest time for which the victim works without an attack.
const CALM: Duration = Duration::from_secs(5);

/// Threads of the attackers.
const ATTACKERS: usize = 2;

/// The attackers' address, unless they use that of the victim.
const ELSEWHERE: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 66);

/// The size of a test.
#[derive(Debug, Clone, Copy)]
pub struct Size {
    /// How long each attack lasts.
    pub lasts: Duration,
    /// Number of connections of a flood.
    pub connections: u32,
    /// Number of stalled readers, and of announced and incomplete messages.
    pub streams: u32,
    /// How many file descriptors each node may have.
    pub descriptors: u32,
    /// Whether all connections use TLS.
    pub tls: bool,
    /// Whether the attackers use the address of the victim.
    pub same_address: bool,
    /// How often each attack is made.
    pub turns: u32,
    /// Whether the test fails if the victim becomes twice as slow.
    pub strict: bool,
}

/// A cluster, and the records that it has acknowledged to the victim.
pub struct Run {
    pub(super) cluster: TestCluster,
    pub(super) runtime: Runtime,
    pub(super) client: ClientConfig,
    attackers: Runtime,
    dialer: Dialer,
    rows: Vec<Row>,
    acknowledged: BTreeSet<u64>,
    /// Whether the victim is a Kafka client.
    speaks_kafka: bool,
    size: Size,
    folder: tempfile::TempDir,
}

impl Run {
    /// Starts a cluster and writes the records for stalled readers.
    ///
    /// # Errors
    /// It cannot be prepared.
    ///
    /// # Panics
    /// When the cluster does not start.
    pub fn start(program: &str, size: Size) -> Result<Self, String> {
        many_descriptors()?;
        let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
        let body = format!("ulimit -n {} && exec '{program}' \"$@\"", size.descriptors);
        let limited = script(&folder.path().join("seawall-limited"), &body);
        let cluster = TestCluster::start(&limited, &Options { tls: size.tls, ..Options::default() }.alone());
        let count = PARTITIONS.to_string();
        cluster.run(&["topic", "create", TOPIC, "--partitions", &count, "--replicas", "3"]);
        cluster.run(&["topic", "create", BULK, "--partitions", "1", "--replicas", "3"]);
        let runtime = Builder::new_multi_thread().enable_all().build().map_err(|error| error.to_string())?;
        let dialer = if size.tls {
            let files = tls::client(cluster.cluster.root()).into();
            Dialer::tls(Credentials::load(files, Use::Application).map_err(|error| error.to_string())?)
        } else {
            Dialer::plain()
        };
        let client = ClientConfig::new(&cluster.bootstrap()).map_err(|error| error.to_string())?.dialer(dialer.clone());
        runtime.block_on(victim::fill(&client, BULK, 0, BULK_MIB))?;
        let (rows, acknowledged, attackers, speaks_kafka) = (Vec::new(), BTreeSet::new(), attackers()?, false);
        Ok(Self { cluster, runtime, client, attackers, dialer, rows, acknowledged, speaks_kafka, size, folder })
    }

    /// A topic and its leaders, from any broker.
    pub(super) fn routing(&self, topic: &str) -> Result<RoutingResponse, String> {
        let mut last = "there is no broker".to_owned();
        for any in self.cluster.bootstrap().split(',') {
            let at: SocketAddr = any.parse().map_err(|error| format!("{any}: {error}"))?;
            let at = Endpoint { host: at.ip().to_string(), port: at.port() };
            let asked = RoutingRequest { topics: vec![topic.to_owned()], ..Default::default() };
            let answer = self.runtime.block_on(async {
                let channel =
                    self.dialer.lazy(&at, ExpectedPeer::Host, Traffic::Data).map_err(|error| error.to_string())?;
                wire::call(data_client(channel).routing(asked)).await
            });
            match answer {
                Ok(routing) => return Ok(routing),
                Err(why) => last = why,
            }
        }
        Err(last)
    }

    /// Where clients reach the leader of a topic's first partition, and the topic's id.
    pub(super) fn leader_of(&self, topic: &str) -> Result<(SocketAddr, bytes::Bytes), String> {
        let routing = self.routing(topic)?;
        let topic = routing.topics.first().ok_or("the topic is unknown")?;
        let leader = topic.partitions.first().map(|partition| partition.leader_id);
        let leader = routing.brokers.iter().find(|broker| Some(broker.id) == leader).ok_or("no leader")?;
        let at = leader.client.as_ref().ok_or("a broker without an address")?;
        let address = format!("{}:{}", at.host, at.port);
        Ok((address.parse().map_err(|error| format!("{address}: {error}"))?, topic.topic_id.clone()))
    }

    fn target(&self) -> Result<Target, String> {
        let address = |text: &str| text.parse::<SocketAddr>().map_err(|error| format!("{text}: {error}"));
        let (mut rpc, mut pages) = (Vec::new(), Vec::new());
        for node in self.cluster.nodes() {
            rpc.push(address(&node.address())?);
            if let Some(port) = node.internal_port {
                rpc.push(SocketAddr::from(([127, 0, 0, 1], port)));
            }
            pages.push(address(&node.metrics())?);
        }
        let (leader, topic) = self.leader_of(BULK)?;
        Ok(Target {
            rpc,
            pages,
            leader,
            topic,
            connections: self.size.connections,
            streams: self.size.streams,
            from: IpAddr::V4(if self.size.same_address { Ipv4Addr::LOCALHOST } else { ELSEWHERE }),
            until: tokio::time::Instant::now(),
        })
    }

    /// A folder for images of file systems.
    pub(super) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Lets the victim work for so many seconds.
    pub(super) fn work_for(&mut self, seconds: u64) -> Result<Work, String> {
        self.work_until(Instant::now() + Duration::from_secs(seconds))
    }

    fn work_until(&mut self, until: Instant) -> Result<Work, String> {
        let first = self.acknowledged.last().map_or(0, |last| last + 1_000);
        let work = match self.speaks_kafka {
            true => self.runtime.block_on(kafka_victim::work(&self.cluster.bootstrap(), first, until)),
            false => self.runtime.block_on(victim::work(&self.client, first, until))?,
        };
        self.acknowledged.extend(&work.acknowledged);
        Ok(work)
    }

    /// How long the victim works without an attack.
    fn calm_time(&self) -> Duration {
        (self.size.lasts / 2).min(CALM)
    }

    /// Lets the victim work while the attackers' threads only spin.
    fn work_beside_spinning_threads(&mut self) -> Result<Work, String> {
        let until = Instant::now() + self.calm_time();
        for _ in 0..ATTACKERS {
            self.attackers.spawn(async move {
                while Instant::now() < until {
                    std::hint::spin_loop();
                }
            });
        }
        self.work_until(until)
    }

    /// Runs one attack, for as many turns as were asked for. Medians are compared, because single measurements vary
    /// widely.
    ///
    /// # Errors
    /// What was wrong.
    pub fn attack(&mut self, name: &'static str, attack: Attack) -> Result<(), String> {
        let turns = (0..self.size.turns).map(|_| self.turn(name, attack)).collect::<Result<Vec<Row>, _>>()?;
        let Some(row) = Row::of_turns(turns) else { return Ok(()) };
        println!("{name}: {} times, medians: {}", self.size.turns, row.times());
        let slower = row.slower().filter(|_| self.size.strict);
        self.rows.push(row);
        slower.map_or(Ok(()), Err)
    }

    fn turn(&mut self, name: &'static str, attack: Attack) -> Result<Row, String> {
        let before = self.cluster.pids()?;
        self.speaks_kafka = attack.is_over_kafka();
        let calm = self.work_until(Instant::now() + self.calm_time())?;
        let busy = self.work_beside_spinning_threads()?;
        let budgets: BTreeMap<_, _> =
            before.iter().map(|(node, pid)| (*node, budget_kib(node.role, resident_kib(*pid)))).collect();
        let mut target = self.target()?;
        target.until = tokio::time::Instant::now() + self.size.lasts;
        let until = Instant::now() + self.size.lasts;
        let watch = Watch::start(before.clone());
        let attacking = self.attackers.spawn(async move { attack.run(&target).await });
        // Let the attack begin before the victim.
        hold_fault(self.size.lasts / 8);
        let pages = self.check_health();
        let work = self.work_until(until)?;
        let done = self.runtime.block_on(attacking).map_err(|error| error.to_string())?;
        let highest = watch.end();
        let most = |role| highest.iter().filter(|(node, _)| node.role == role).map(|(_, kib)| *kib).max().unwrap_or(0);
        let resident = [most(Role::Broker), most(Role::Controller)];
        let (calm, busy, attacked) = (calm.p99(), busy.p99(), work.p99());
        let row = Row { name, acknowledged: work.acknowledged.len(), calm, busy, attacked, resident, done };
        println!("{name}: {}; {}", row.times(), row.done);
        if self.cluster.pids()? != before {
            return Err(format!("{name}: a node has restarted"));
        }
        for (node, kib) in &highest {
            let limit = budgets.get(node).copied().unwrap_or(0);
            if *kib > limit {
                return Err(format!("{name}: {node} had {kib} KiB resident, its budget is {limit} KiB"));
            }
        }
        if work.acknowledged.is_empty() || work.failed > 0 {
            let done = work.acknowledged.len();
            return Err(format!("{name}: the victim had {done} records acknowledged, {} not", work.failed));
        }
        pages.map_err(|why| format!("{name}: {why}"))?;
        self.wait_until_in_sync()?;
        Ok(row)
    }

    /// Checks that every node answers a health check from another address than the attackers'.
    fn check_health(&self) -> Result<(), String> {
        if self.size.same_address {
            return Ok(());
        }
        for node in self.cluster.nodes() {
            page_is_ok(&node.metrics(), "/healthz").map_err(|why| format!("{}: {why}", node.name))?;
        }
        Ok(())
    }

    /// Waits until every replica of the victim's topic is in sync.
    ///
    /// # Errors
    /// That takes too long.
    pub(super) fn wait_until_in_sync(&self) -> Result<(), String> {
        within_patience("every replica is in sync", || match self.under_replicated()? {
            0 => Ok(()),
            short => Err(format!("{short} partitions lack replicas")),
        })
    }

    /// How many partitions of the victim's topic have a replica that is not in sync.
    pub(super) fn under_replicated(&self) -> Result<usize, String> {
        let routing = self.routing(TOPIC)?;
        let partitions = routing.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.filter(|partition| partition.isr.len() < partition.replicas.len()).count())
    }

    /// Checks that every acknowledged record can be read.
    ///
    /// # Errors
    /// Records are missing.
    pub fn check_acknowledged(&self) -> Result<(), String> {
        let found = self.runtime.block_on(victim::read_all(&self.client, &self.acknowledged))?;
        let missing = self.acknowledged.difference(&found).count();
        println!("{} records acknowledged, {missing} missing", self.acknowledged.len());
        if missing > 0 { Err(format!("{missing} acknowledged records are missing")) } else { Ok(()) }
    }
}

/// The memory that a node may use, in KiB: what it used before, plus the budgets in docs/limits.md, plus 10 %.
pub(super) fn budget_kib(role: Role, before_kib: u64) -> u64 {
    let received = RECEIVE_BUDGET_BYTES + NODE_RECEIVE_BUDGET_BYTES;
    let bytes = match role {
        Role::Broker => FETCH_BUDGET_BYTES + PRODUCE_BUDGET_BYTES + HUGE_RECEIVE_BUDGET_BYTES + received,
        Role::Controller => received,
    };
    (before_kib + bytes as u64 / 1_024) * 11 / 10
}

/// The attackers' runtime, whose threads have the lowest priority.
fn attackers() -> Result<Runtime, String> {
    let lower_priority = || {
        if let Err(why) = lower_priority_of_this_thread() {
            eprintln!("an attacker keeps its priority, so times mean little: {why}");
        }
    };
    let built =
        Builder::new_multi_thread().worker_threads(ATTACKERS).enable_all().on_thread_start(lower_priority).build();
    built.map_err(|error| error.to_string())
}

/// Sets this thread's scheduling policy to `SCHED_IDLE`. The highest nice value is not enough, because such a thread
/// still finishes its time slice before another one can run.
fn lower_priority_of_this_thread() -> Result<(), String> {
    let me = std::fs::read_link("/proc/thread-self").map_err(|error| error.to_string())?;
    let me = me.file_name().ok_or("a thread without a number")?.to_string_lossy();
    sh("chrt", &["--idle", "--pid", "0", &me]).map(drop)
}

/// Raises this process's limit of file descriptors, because all attackers are in it.
fn many_descriptors() -> Result<(), String> {
    let given = getrlimit(Resource::Nofile);
    let most = Rlimit { current: given.maximum, maximum: given.maximum };
    setrlimit(Resource::Nofile, most).map_err(|error| error.to_string())
}

/// Makes the attacks with these names, or all.
///
/// # Errors
/// What was wrong.
///
/// # Panics
/// When the cluster does not start.
pub fn attacks(program: &str, size: Size, names: &[String]) -> Result<(), String> {
    let mut run = Run::start(program, size)?;
    let mut wrong = Vec::new();
    for (name, attack) in ATTACKS {
        let wanted = if names.is_empty() { attack.is_for(size.tls) } else { names.iter().any(|wanted| wanted == name) };
        if !wanted {
            continue;
        }
        if let Err(why) = run.attack(name, attack) {
            eprintln!("{why}");
            wrong.push(why);
        }
    }
    println!("\n{}", table(&run.rows));
    if let Err(why) = run.check_acknowledged() {
        wrong.push(why);
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}
