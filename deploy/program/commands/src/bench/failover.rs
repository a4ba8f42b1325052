//! `seawall bench failover`: kills or freezes nodes of a dev cluster, and measures how long writes and topic creation are interrupted. The next
//! fault comes only when all nodes are ready and all replicas are in sync again.

use super::error::BenchError;
use super::probe::Probe;
use super::scenario::{Outcome, Scenario};
use super::target::{Target, create_topic, say};
use crate::dev::cluster::{Cluster, DevError};
use crate::dev::discovery::ClusterDir;
use crate::dev::layout::NodeName;
use crate::dev::process::Signal;
use crate::limits;
use clap::{Args, ValueEnum};
use client::admin::{Admin, wire};
use client::{Producer, ProducerConfig};
use protocol::timers::Timers;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(super) struct FailoverArgs {
    #[command(flatten)]
    pub(super) dir: ClusterDir,
    /// Number of faults of each kind
    #[arg(short = 'n', long, value_name = "N", default_value_t = 20)]
    kills: u32,
    /// Only this kind of fault; can be repeated
    #[arg(long = "scenario", value_enum)]
    scenarios: Vec<Scenario>,
    /// Number of partitions that are written to
    #[arg(long, value_name = "N", default_value_t = 6)]
    partitions: u32,
    /// Number of partitions in the cluster, including idle ones with one replica
    #[arg(long = "standing", value_name = "N", default_value_t = 0)]
    total_partitions: u32,
}

/// Number of partitions of a topic with idle partitions: the most that a topic can have.
const IDLE_TOPIC: u32 = 10_000;

struct Bench<'a> {
    cluster: &'a Cluster,
    target: Target,
    admin: Admin,
    probe: Probe,
    topic: String,
    partitions: u32,
}

pub(super) async fn run(cluster: &Cluster, args: &FailoverArgs) -> Result<Outcome, BenchError> {
    let scenarios: &[Scenario] = if args.scenarios.is_empty() { Scenario::value_variants() } else { &args.scenarios };
    let spec = cluster.state()?.spec;
    for scenario in scenarios {
        if matches!(scenario, Scenario::ControllerKill | Scenario::DcKill) && spec.controllers < 3 {
            return Err(impossible(*scenario, "needs at least 3 controllers"));
        }
        if spec.brokers < 3 {
            return Err(impossible(*scenario, "needs at least 3 brokers"));
        }
    }
    let rtt = spec.settings.iter().rev().find(|setting| setting.key == "max.inter.dc.rtt.ms");
    let timers = rtt.and_then(|rtt| rtt.value.parse().ok()).map_or_else(Timers::default, Timers::from_rtt);
    let session_timeout_ms = u32::try_from(timers.session_timeout_ms).unwrap_or(u32::MAX);
    let bench = Bench::start(cluster, args.partitions.max(1)).await?;
    // Leaves room below the cluster's limit of partitions for the topic that some scenarios create.
    let idle = bench.create_idle(args.total_partitions.saturating_sub(bench.partitions + 1)).await?;
    let mut outcome = Outcome::default();
    for scenario in scenarios {
        let figures = scenario.figures(session_timeout_ms);
        let mut samples: Vec<Vec<Duration>> = vec![Vec::new(); figures.len()];
        for round in 0..args.kills {
            bench.wait_healthy().await?;
            let measured = bench.measure_fault(*scenario, round).await?;
            let shown: Vec<String> = measured.iter().map(|time| format!("{} ms", time.as_millis())).collect();
            say(&format!("{} {}/{}: {}", scenario.name(), round + 1, args.kills, shown.join(", ")));
            samples.iter_mut().zip(measured).for_each(|(all, one)| all.push(one));
        }
        for ((figure, target), times) in figures.into_iter().zip(&samples) {
            outcome.add(*scenario, figure, target, times);
        }
    }
    bench.wait_healthy().await?;
    (outcome.acknowledged, outcome.failed) = bench.probe.counts();
    for topic in idle.iter().chain([&bench.topic]) {
        bench.admin.delete_topic(topic).await?;
    }
    Ok(outcome)
}

impl<'a> Bench<'a> {
    async fn start(cluster: &'a Cluster, partitions: u32) -> Result<Self, BenchError> {
        let target = Target::of_cluster(cluster)?;
        let admin = target.admin();
        let topic = format!("bench-failover-{}", std::process::id());
        create_topic(&admin, &topic, partitions, 3).await?;
        admin.await_leaders(&topic, limits::BENCH_PATIENCE).await?;
        let producer = Producer::new(ProducerConfig::with_client(target.config.clone()).set("linger.ms", "0")?);
        let probe = Probe::start(&Arc::new(producer), &topic, partitions);
        Ok(Self { cluster, target, admin, probe, topic, partitions })
    }

    /// Creates idle partitions, and waits until the brokers know them. Returns their topics.
    async fn create_idle(&self, partitions: u32) -> Result<Vec<String>, BenchError> {
        let mut names = Vec::new();
        for first in (0..partitions).step_by(IDLE_TOPIC as usize) {
            let name = format!("{}-idle-{first}", self.topic);
            create_topic(&self.admin, &name, IDLE_TOPIC.min(partitions - first), 1).await?;
            names.push(name);
        }
        if let Some(last) = names.last() {
            // A separate admin, because each admin keeps asking for the topics that it was used for.
            self.target.admin().await_leaders(last, limits::BENCH_PATIENCE).await?;
            say(&format!("created {partitions} idle partitions"));
        }
        Ok(names)
    }

    /// Causes a fault, measures the figures of the scenario, and restarts the nodes.
    async fn measure_fault(&self, scenario: Scenario, round: u32) -> Result<Vec<Duration>, BenchError> {
        let partition = round % self.partitions;
        let described = self.describe().await?.into_iter().find(|state| state.partition == partition);
        let described = described.ok_or_else(|| BenchError::Other(format!("partition {partition} does not exist")))?;
        let leader = NodeName::broker(described.leader_id);
        match scenario {
            Scenario::LeaderKill => Ok(vec![self.kill(&[leader], partition).await?]),
            Scenario::LeaderPause => {
                self.probe.fault();
                self.cluster.signal(leader, Signal::STOP)?;
                let recovered = self.recovered(partition).await;
                self.cluster.signal(leader, Signal::CONT)?;
                Ok(vec![recovered?])
            }
            Scenario::FollowerKill => {
                let follower = described.isr.iter().find(|broker| **broker != described.leader_id);
                let follower = follower.ok_or_else(|| impossible(scenario, "the partition has no follower in sync"))?;
                self.kill(&[NodeName::broker(*follower)], partition).await?;
                // Measured up to this moment, so that pauses caused by the node's return count, too.
                Ok(vec![self.gap(partition)])
            }
            Scenario::ControllerKill => self.kill_controller().await,
            Scenario::DcKill => {
                let controller = self.active_controller().await?;
                let (broker, partition) = self.leader_in_dc_of(controller).await?;
                Ok(vec![self.kill(&[controller, broker], partition).await?])
            }
        }
    }

    /// Kills nodes, and restarts them when the partition can be written again. Returns how long that took.
    async fn kill(&self, victims: &[NodeName], partition: u32) -> Result<Duration, BenchError> {
        self.probe.fault();
        for victim in victims {
            self.cluster.signal(*victim, Signal::KILL)?;
        }
        let recovered = self.recovered(partition).await?;
        self.restart(victims).await?;
        Ok(recovered)
    }

    async fn kill_controller(&self) -> Result<Vec<Duration>, BenchError> {
        let active = self.active_controller().await?;
        let begin = self.probe.fault();
        self.cluster.signal(active, Signal::KILL)?;
        let name = format!("{}-{}", self.topic, begin.elapsed().as_nanos());
        create_topic(&self.admin, &name, 1, 1).await?;
        let created = begin.elapsed();
        self.restart(&[active]).await?;
        let worst = (0..self.partitions).map(|partition| self.gap(partition)).max().unwrap_or_default();
        self.admin.delete_topic(&name).await?;
        Ok(vec![created, worst])
    }

    fn gap(&self, partition: u32) -> Duration {
        self.probe.window(partition).longest_gap(Instant::now())
    }

    async fn restart(&self, victims: &[NodeName]) -> Result<(), BenchError> {
        for victim in victims {
            // The node has been killed already. This waits until its process has ended and its ports are free.
            match self.cluster.kill(*victim) {
                Ok(()) | Err(DevError::NotRunning(_)) => {}
                Err(error) => return Err(error.into()),
            }
        }
        self.cluster.start(victims)?;
        self.wait_healthy().await
    }

    /// The time from the fault until a write that was sent after it was acknowledged.
    async fn recovered(&self, partition: u32) -> Result<Duration, BenchError> {
        let begin = Instant::now();
        loop {
            if let Some(time) = self.probe.window(partition).recovered {
                return Ok(time);
            }
            if begin.elapsed() > limits::BENCH_PATIENCE {
                return Err(BenchError::never(format!("no write to partition {partition} was acknowledged")));
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    async fn describe(&self) -> Result<Vec<wire::PartitionState>, BenchError> {
        let answer = self.admin.describe_topics(std::slice::from_ref(&self.topic), true).await?;
        Ok(answer.topics.into_iter().flat_map(|topic| topic.partitions).collect())
    }

    async fn active_controller(&self) -> Result<NodeName, BenchError> {
        let cluster = self.admin.describe_cluster().await?;
        Ok(NodeName::controller(cluster.active_controller))
    }

    /// A broker in the controller's data centre, and a partition that it leads.
    async fn leader_in_dc_of(&self, controller: NodeName) -> Result<(NodeName, u32), BenchError> {
        let state = self.cluster.state()?;
        let dc = state.node(controller).map(|node| node.dc.clone()).unwrap_or_default();
        let in_dc = |id: u32| state.node(NodeName::broker(id)).is_some_and(|node| node.dc == dc);
        let partitions = self.describe().await?;
        let led = partitions.iter().find(|partition| in_dc(partition.leader_id));
        let led = led.ok_or_else(|| impossible(Scenario::DcKill, &format!("no broker of {dc} leads a partition")))?;
        Ok((NodeName::broker(led.leader_id), led.partition))
    }

    /// Waits until all nodes are ready, all replicas are in sync, and all partitions are led by their first replica.
    async fn wait_healthy(&self) -> Result<(), BenchError> {
        self.cluster.wait_ready(&self.cluster.names()?, limits::BENCH_PATIENCE, |_| ())?;
        let begin = Instant::now();
        loop {
            let partitions = self.describe().await?;
            let in_sync = partitions.iter().all(|p| p.isr.len() == p.replicas.len());
            let preferred = partitions.iter().all(|p| p.replicas.first() == Some(&p.leader_id));
            if in_sync && preferred && partitions.len() == self.partitions as usize {
                return Ok(());
            }
            if in_sync {
                // Preferred leaders are elected after some time anyway. A request saves that time.
                let request = wire::ElectLeadersRequest {
                    topic: self.topic.clone(),
                    partition: -1,
                    ..wire::ElectLeadersRequest::default()
                };
                self.admin.elect_leaders(request).await?;
            }
            if begin.elapsed() > limits::BENCH_PATIENCE {
                return Err(BenchError::never("the cluster did not become healthy again"));
            }
            tokio::time::sleep(limits::POLL_INTERVAL).await;
        }
    }
}

fn impossible(scenario: Scenario, why: &str) -> BenchError {
    BenchError::Other(format!("scenario {}: {why}", scenario.name()))
}
