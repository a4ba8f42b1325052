//! The drills `node`, `rack` and `dc`: some nodes fail, the cluster goes on without them, and they return.
//!
//! Everything that was acknowledged is also read while they are away, because their return would hide a loss.

use super::forecast::{self, Course, Forecast};
use super::network::Party;
use super::placement;
use super::plan::{Harm, Trial};
use super::read_back::Found;
use super::run::Run;
use super::testbed::Testbed;
use super::wait::{self, require};
use super::workload::{PREFIX, Workload};
use crate::dev::process::{ProcessState, Signal};
use crate::limits::{DRILL_CALM, DRILL_PATIENCE, DRILL_READ_PATIENCE};
use crate::node::{NodeName, Role};
use crate::role::failed;
use ::drill::{Ack, EventKind, predict};
use client::cli::{Failure, counted};
use std::collections::BTreeSet;
use std::time::Duration;

/// A failure while it lasts.
struct Incident<'a> {
    run: &'a Run,
    cluster: &'a Testbed<'a>,
    harm: Harm,
    forecast: Forecast,
}

pub(super) async fn run(run: &Run, trial: &Trial) -> Result<(), Failure> {
    let fault = trial.fault.expect("the plan gives these scenarios a fault");
    let cluster = run.create("")?;
    cluster.start().await?;
    let mut workload = Workload::start(run, &cluster).await?;
    placement::worsen(run, &cluster, trial.scenario).await?;
    cluster.watch_elections();
    cluster
        .await_restored()
        .await
        .map_err(|why| failed(format!("the cluster is not whole even without a failure: {why}")))?;
    let forecast = forecast::take(run, &cluster, trial.scenario, fault).await?;
    let incident = Incident { run, cluster: &cluster, harm: fault.harm(), forecast };
    let outcome = incident.go_through(&workload).await;
    workload.finish(&cluster).await;
    let gone = outcome?;
    run.journal.edit(|recording| {
        for (log, gone) in recording.workload.partitions.iter_mut().zip(gone) {
            for sequences in log.read_back.iter_mut().chain([&mut log.piped]) {
                sequences.retain(|sequence| !gone.contains(sequence));
            }
        }
    });
    Ok(())
}

impl Incident<'_> {
    /// Returns for each partition the acknowledged records that only the return has brought back.
    async fn go_through(&self, workload: &Workload) -> Result<Vec<BTreeSet<u64>>, Failure> {
        let (journal, victim) = (&self.run.journal, &self.forecast.victim);
        let confined = placement::confined(self.cluster, &workload.topics(), &self.forecast.nodes).await?;
        let connections = self.strike().await?;
        let (goes_on, has_controllers) = match &self.forecast.course {
            Course::GoesOn(_) => (true, true),
            Course::Stops { has_controllers, .. } => (false, *has_controllers),
            Course::NeedsFailover { lost, stops } => {
                let has_failed_over =
                    self.fail_over(lost, stops.as_deref()).await.inspect_err(|_| self.prove(connections))?;
                (has_failed_over && stops.is_none(), has_failed_over)
            }
        };
        let is_controller = self.forecast.nodes.iter().all(|name| name.role == Role::Controller);
        if has_controllers && is_controller {
            self.change_metadata().await.inspect_err(|_| self.prove(connections))?;
        }
        // A controller whose disk hangs may stay active, because the disks of the others are a majority.
        if has_controllers && !(is_controller && self.harm == Harm::HangDisk) {
            self.await_notice().await?;
        }
        // What the cluster has said would stop is not waited for long.
        let progress = workload.await_progress(if goes_on { DRILL_PATIENCE } else { 3 * DRILL_CALM }).await;
        let progress = progress.map_err(|seen| match &self.forecast.course {
            Course::Stops { why, .. } | Course::NeedsFailover { stops: Some(why), .. } => {
                format!("{seen}; as predicted, {why}")
            }
            _ => seen,
        });
        journal.outcome(format!("all applications go on without {victim}"), progress);
        tokio::time::sleep(DRILL_CALM).await;
        self.prove(connections);
        self.cluster.command(&["cluster", "health"]).await?;
        let gone = self.read_without_victim(workload, goes_on, &confined).await;
        self.repair().await?;
        if journal
            .outcome(format!("{victim} is back, and all replicas are in sync"), self.cluster.await_restored().await)
        {
            journal.event(EventKind::Note, "all nodes are back, and all replicas are in sync");
        }
        journal.outcome("all applications work after the return", workload.await_progress(DRILL_PATIENCE).await);
        self.cluster.command(&["cluster", "health"]).await?;
        Ok(gone)
    }

    fn describe(&self) -> String {
        let Forecast { victim, nodes, .. } = &self.forecast;
        let is_site = !victim.starts_with(&nodes[0].role.to_string());
        let victim = if is_site || nodes[0].role == Role::Broker {
            victim.clone()
        } else {
            format!("{victim}, the active one,")
        };
        match self.harm {
            Harm::Kill if is_site => format!("{victim} loses power"),
            Harm::Kill => format!("{victim} is killed"),
            Harm::Freeze => format!("{victim} freezes"),
            Harm::Cut => format!("{victim} is cut off"),
            Harm::HalfCut => format!("{victim} is cut off from the other {}s", nodes[0].role),
            Harm::HangDisk => format!("the disk of {victim} hangs"),
        }
    }

    /// Causes the failure. Returns how many connections it has cut.
    async fn strike(&self) -> Result<usize, Failure> {
        let Self { run, cluster, forecast, .. } = self;
        let (nodes, failure) = (&forecast.nodes, self.describe());
        run.journal.edit(|recording| {
            recording.subject.failure.clone_from(&failure);
            recording.loss = forecast.loss.clone();
        });
        let pause = match &forecast.course {
            Course::GoesOn(pause) => pause.clone(),
            Course::Stops { why, .. } => predict::stops(why),
            Course::NeedsFailover { .. } => predict::stops("the controllers have no majority until a failover"),
        };
        run.journal.disruption("the failure", pause);
        let names: Vec<String> = nodes.iter().map(|name| format!("{} {}", name.role, name.id)).collect();
        run.journal.event(
            EventKind::Fault,
            if names.len() > 1 { format!("{failure}: {}", names.join(", ")) } else { failure },
        );
        match self.harm {
            Harm::Kill => cluster.kill(nodes).await?,
            Harm::Freeze => cluster.signal(nodes, Signal::STOP)?,
            Harm::HangDisk => cluster.disks(nodes).iter().try_for_each(|disk| disk.set(true)).map_err(failed)?,
            Harm::Cut => {
                return Ok(
                    cluster.isolate(nodes).await + run.network.cut(&cluster.parties(nodes), &[Party::Applications])
                );
            }
            Harm::HalfCut => {
                let mut peers = run.shape.named(nodes[0].role);
                peers.retain(|name| !nodes.contains(name));
                return Ok(run.network.cut(&cluster.parties(nodes), &cluster.parties(&peers)));
            }
        }
        Ok(0)
    }

    /// The steps of docs/operations/two-data-centres.md. Returns whether the cluster has failed over.
    async fn fail_over(&self, lost: &str, stops: Option<&str>) -> Result<bool, Failure> {
        let Self { run, cluster, .. } = self;
        let mut ran = cluster.command(&["dc", "failover", "--lost", lost, "--dry-run"]).await?;
        if ran.succeeded() {
            let (now, timers) = (run.journal.now(), run.timers());
            run.journal.edit(|recording| {
                let failure = &mut recording.disruptions[0];
                failure.pause = stops.map_or_else(
                    || predict::dc_failover(&timers, now - failure.at, forecast::failure(self.harm)),
                    predict::stops,
                );
            });
            ran = cluster.command(&["dc", "failover", "--lost", lost, "--yes"]).await?;
        }
        Ok(run.journal.outcome("`seawall dc failover` is safe, and succeeds", require(ran.succeeded(), ran.output())))
    }

    /// Records pass no controller, so only a change of the metadata shows whether the controllers work.
    async fn change_metadata(&self) -> Result<(), Failure> {
        let (topic, timeout) = (format!("{PREFIX}probe"), format!("{}s", DRILL_PATIENCE.as_secs()));
        let ran = self.cluster.command(&["topic", "create", &topic, "--if-not-exists", "--timeout", &timeout]).await?;
        self.run.journal.outcome(
            format!("a topic can be created without {}", self.forecast.victim),
            require(ran.succeeded(), ran.output()),
        );
        Ok(())
    }

    /// Waits until the cluster itself says that each victim has failed.
    async fn await_notice(&self) -> Result<(), Failure> {
        let Forecast { victim, nodes, .. } = &self.forecast;
        self.run.journal.step(&format!("waiting until the cluster misses {victim}"));
        let others: Vec<NodeName> = self.cluster.names().into_iter().filter(|name| !nodes.contains(name)).collect();
        let admin = self.cluster.asking(&others)?;
        let noticed = wait::until(DRILL_PATIENCE, async || {
            let cluster = admin.describe_cluster().await.map_err(|error| error.to_string())?;
            let findings = cluster.health.unwrap_or_default().findings;
            let sign = |name: &NodeName| match name.role {
                Role::Controller if cluster.active_controller == name.id => {
                    Err(format!("controller {} is still active", name.id))
                }
                Role::Controller => Ok(format!("controller {} is active", cluster.active_controller)),
                Role::Broker
                    if cluster.brokers.iter().any(|broker| broker.id == name.id && broker.state == "fenced") =>
                {
                    Ok(format!("broker {} is fenced", name.id))
                }
                Role::Broker => {
                    let is_about = |finding: &&client::admin::wire::Finding| {
                        finding.severity != "note" && finding.what.starts_with(&format!("broker {} ", name.id))
                    };
                    let finding = findings.iter().filter(|finding| !finding.kind.contains("full")).find(is_about);
                    finding.map(|finding| finding.what.clone()).ok_or(format!("broker {} counts as well", name.id))
                }
            };
            nodes.iter().map(sign).collect::<Result<BTreeSet<_>, _>>()
        })
        .await;
        let (holds, detail) =
            (noticed.is_ok(), noticed.map_or_else(|why| why, |signs| Vec::from_iter(signs).join(", ")));
        self.run.journal.check(format!("the cluster misses {victim}"), holds, detail);
        Ok(())
    }

    /// Notes what the machine says about the fault, which must still be in effect.
    fn prove(&self, connections: usize) {
        let Self { cluster, forecast: Forecast { victim, nodes, .. }, .. } = self;
        let processes = || {
            if nodes.len() == 1 {
                format!("the process of {victim} is")
            } else {
                format!("the processes of {victim} are")
            }
        };
        let (what, holds, detail) = match self.harm {
            Harm::Kill => (format!("{} gone", processes()), cluster.have_ended(nodes), String::new()),
            Harm::Freeze => {
                (format!("{} stopped", processes()), cluster.are(nodes, ProcessState::Paused), String::new())
            }
            Harm::Cut | Harm::HalfCut => {
                let holds = connections > 0 && cluster.are(nodes, ProcessState::Running);
                (format!("{victim} runs, and its traffic is held up"), holds, counted(connections, "connection"))
            }
            Harm::HangDisk => {
                let holds = cluster.disks(nodes).iter().all(|disk| disk.has_held_a_sync());
                (format!("a sync of {victim} hangs"), holds, String::new())
            }
        };
        self.run.journal.evidence(what, holds, detail);
    }

    /// Reads what has been acknowledged so far. Returns for each partition the records that are missing because it has no leader: they
    /// would be lost if the victim never came back. A partition that has one either has its records, or still lacks them after the return.
    /// `confined` are the partitions that have no replica elsewhere.
    async fn read_without_victim(
        &self,
        workload: &Workload,
        goes_on: bool,
        confined: &[(String, u32)],
    ) -> Vec<BTreeSet<u64>> {
        let victim = &self.forecast.victim;
        self.run.journal.step(&format!("reading everything back without {victim}"));
        let (acks, mut read) = (workload.acks(), Vec::new());
        let missing = |read: &[Found<u64>]| -> Vec<BTreeSet<u64>> {
            acks.iter().zip(read).map(|((_, _, acks), read)| not_among(acks, read)).collect()
        };
        let complete = wait::until(DRILL_CALM, async || {
            read = workload.read(self.cluster, if goes_on { DRILL_PATIENCE } else { Duration::ZERO }).await;
            let lacking: Vec<usize> = missing(&read).iter().map(BTreeSet::len).filter(|count| *count > 0).collect();
            let (records, partitions) =
                (counted(lacking.iter().sum::<usize>(), "record"), counted(lacking.len(), "partition"));
            require(lacking.is_empty(), format!("{records} of {partitions} cannot be read"))
        })
        .await;
        self.run.journal.outcome(format!("every acknowledged record can be read without {victim}"), complete);
        // Without controllers nobody can say, so only the confined partitions count then.
        let topics =
            self.cluster.admin.with_timeout(DRILL_READ_PATIENCE).describe_topics(&workload.topics(), true).await;
        let topics = topics.map(|answer| answer.topics).unwrap_or_default();
        let is_offline = |name: &str, number: u32| {
            let mut partitions = topics.iter().filter(|topic| topic.name == name).flat_map(|topic| &topic.partitions);
            partitions.any(|partition| partition.partition == number && partition.leader_id == 0)
                || confined.contains(&(name.to_owned(), number))
        };
        let gone = |(missing, (topic, partition, _)): (BTreeSet<u64>, &(String, u32, _))| {
            if is_offline(topic, *partition) { missing } else { BTreeSet::new() }
        };
        missing(&read).into_iter().zip(&acks).map(gone).collect()
    }

    async fn repair(&self) -> Result<(), Failure> {
        let Self { run, cluster, forecast: Forecast { victim, nodes, .. }, .. } = self;
        run.journal.disruption("the return", predict::none(&run.timers()));
        let text = match self.harm {
            Harm::Kill => format!("{victim} is started again"),
            Harm::Freeze => format!("{victim} runs again"),
            Harm::Cut | Harm::HalfCut => format!("the network of {victim} is repaired"),
            Harm::HangDisk => format!("the disk of {victim} answers again"),
        };
        run.journal.event(EventKind::Repair, text);
        match self.harm {
            Harm::Kill => cluster.restart(nodes).await?,
            Harm::Freeze => cluster.signal(nodes, Signal::CONT)?,
            Harm::Cut | Harm::HalfCut => run.network.heal(&cluster.parties(nodes)),
            Harm::HangDisk => cluster.disks(nodes).iter().try_for_each(|disk| disk.set(false)).map_err(failed)?,
        }
        Ok(())
    }
}

/// The sequences of the acknowledged records that are not stored.
fn not_among(acks: &[Ack], stored: &Found<u64>) -> BTreeSet<u64> {
    let stored: BTreeSet<&u64> = stored.iter().flat_map(|found| found.values()).collect();
    acks.iter().map(|ack| ack.sequence).filter(|sequence| !stored.contains(sequence)).collect()
}
