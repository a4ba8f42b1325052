//! Random kills, freezes and power failures. No acknowledged record may be lost, no epoch may have two leaders, and the
//! replicas on disk must be equal below the high watermark. A consumer group, transactional producers and a pipeline
//! run as well, and must keep their promises.
//!
//! Unsynced data dies with a process, so every kill is a power failure. `SEAWALL_TEST_SEED` repeats the faults of a seed,
//! which each run prints. `SEAWALL_TEST_CHAOS=full` makes the run large.

use crate::{POWER_LOSS, size};
use deploy::dev::layout::Role;
use deploy::http;
use integration_tests::chaos::applications::threads::{Running, input_target};
use integration_tests::chaos::applications::{Feature, INPUT};
use integration_tests::chaos::history::{self, RunHistory, Watched};
use integration_tests::chaos::metadata::{self, MetadataSummary, Watch};
use integration_tests::chaos::nemesis::{self, Done};
use integration_tests::chaos::observe::Counters;
use integration_tests::chaos::plan::{Size, plan};
use integration_tests::chaos::read_back::ReadBack;
use integration_tests::chaos::workload::{self, ClientState, Target};
use integration_tests::chaos::{read_back, replicas};
use integration_tests::checker::Findings;
use integration_tests::checker::event::{Phase, Step};
use integration_tests::kit::{Options, TestCluster, eventually, hold_fault, runtime};
use integration_tests::random::Random;
use planted::Bug;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Partitions of the main topic.
const PARTITIONS: u32 = 6;

/// How often counters are read. Those of a process that lived shorter are missed.
const SCRAPE: Duration = Duration::from_millis(150);

/// The topics that are judged. Retention deletes the oldest records of the second one all the time.
const CHECKED: [Watched; 3] = [
    Watched { topic: "checked", partitions: PARTITIONS, retention: false },
    Watched { topic: "trimmed", partitions: 2, retention: true },
    INPUT,
];

/// This topic may lose records in a power failure, so it is recorded but not judged.
const UNCHECKED: [Watched; 1] = [Watched { topic: "unsynced", partitions: 2, retention: false }];

pub(crate) struct Run {
    pub(crate) seed: u64,
    /// The applications that run besides the plain producers.
    pub(crate) features: &'static [Feature],
    size: Size,
    acks: u64,
    full: bool,
}

pub(crate) fn options() -> Run {
    let full = std::env::var("SEAWALL_TEST_CHAOS").is_ok_and(|mode| mode == "full");
    let seed = size("SEAWALL_TEST_SEED", u64::from(std::process::id()));
    if full {
        let size = Size { kills: 30, kills_of_role: 5, power_losses: 2, directed: 2, pauses: 5 };
        return Run { seed, features: &Feature::ALL, size, acks: 100_000, full };
    }
    let size = Size { kills: 8, kills_of_role: 2, power_losses: 1, directed: 0, pauses: 1 };
    Run { seed, features: &Feature::ALL, size, acks: 10_000, full }
}

#[test]
fn acknowledged_records_survive_power_loss_anywhere() {
    let run = options();
    go(&run, &start(&run, None));
}

/// The first words of a failure: the logs of replicas differ.
pub(crate) const DIFFER: &str = "replicas differ:";

/// The first words of a failure: the committed facts contradict each other.
pub(crate) const RULE_VIOLATED: &str = "the committed metadata violated a rule";

pub(crate) fn start(run: &Run, planted: Option<Bug>) -> TestCluster {
    eprintln!("seed {} (SEAWALL_TEST_SEED repeats the plan)", run.seed);
    let settings = [
        "storage=power-loss",
        "broker:shards=2",
        "controller:snapshot.every=200",
        "controller:raft.segment.bytes=65536",
    ];
    let options = Options { planted, ..Options::default() }.with(&settings);
    let cluster = TestCluster::start(POWER_LOSS, &options.alone());
    create_topics(&cluster);
    // By default retention runs once a minute, which is too seldom for this test.
    let often = [("retention.check.interval.ms", "300")];
    runtime().block_on(workload::set_for_cluster(&cluster.bootstrap(), &often));
    cluster
}

pub(crate) fn go(run: &Run, cluster: &TestCluster) {
    let runtime = runtime();
    let background = Background::start(cluster, &runtime, run);
    let done = background.run(cluster, &runtime, run);
    let results = background.finish(cluster, &runtime);
    judge(run, &done, &results);
}

fn create_topics(cluster: &TestCluster) {
    let small = ["--config", "segment.bytes=16384"];
    let partitions = PARTITIONS.to_string();
    let checked = ["topic", "create", "checked", "--partitions", &partitions, "--replicas", "3"];
    cluster.run(&[&checked[..], &small].concat());
    // Retention deletes its oldest records all the time.
    let trimmed =
        ["topic", "create", "trimmed", "--partitions", "2", "--replicas", "3", "--config", "retention.bytes=65536"];
    cluster.run(&[&trimmed[..], &small].concat());
    // It may lose records in a power failure, so its replicas have no restart proof.
    let unsynced =
        ["topic", "create", "unsynced", "--partitions", "2", "--replicas", "3", "--config", "flush.policy=os"];
    cluster.run(&[&unsynced[..], &small].concat());
    cluster.run(&["topic", "create", INPUT.topic, "--partitions", &INPUT.partitions.to_string(), "--replicas", "3"]);
}

/// Clients and readers of metrics that run during the faults.
struct Background {
    shared: Arc<ClientState>,
    unchecked: Arc<ClientState>,
    watch: Arc<Mutex<Watch>>,
    counters: Arc<Mutex<Counters>>,
    scraping: Arc<AtomicBool>,
    scraper: std::thread::JoinHandle<()>,
    writers: Vec<tokio::task::JoinHandle<()>>,
    others: Vec<tokio::task::JoinHandle<()>>,
    applications: Running,
}

/// What a run has shown.
struct Results {
    findings: Findings,
    summary: MetadataSummary,
    counters: Counters,
    acks: u64,
    segments: usize,
    head_deleted: bool,
    unknown: u64,
    changes: u64,
}

impl Background {
    fn start(cluster: &TestCluster, runtime: &tokio::runtime::Runtime, run: &Run) -> Self {
        let Run { seed, features, .. } = *run;
        let _inside = runtime.enter();
        let begin = |run: &str, watched: &[Watched]| {
            let path = cluster.folder().join(format!("{run}.history"));
            Arc::new(ClientState::new(RunHistory::begin(&path, run, seed, history::rules(), watched)))
        };
        let (shared, unchecked) = (begin("chaos", &CHECKED), begin("unsynced", &UNCHECKED));
        let bootstrap = cluster.bootstrap();
        let mut writers = Vec::new();
        let mut write = |shared: &Arc<ClientState>, topic: &str, partitions: u32, writer: u32| {
            let target = Target::new(topic, partitions, 64);
            let producer = target.producer(&bootstrap);
            writers.push(runtime.spawn(workload::write(shared.clone(), producer, target, writer)));
        };
        for writer in 0..3 {
            write(&shared, "checked", PARTITIONS, writer);
        }
        write(&shared, "trimmed", 2, 3);
        let target = input_target();
        writers.push(runtime.spawn(workload::write(shared.clone(), target.producer(&bootstrap), target, 5)));
        let applications = Running::start(runtime, &shared.history, bootstrap.clone(), features, seed);
        let applications = applications.unwrap_or_else(|why| panic!("{why}"));
        // Its partitions go offline for good, so its writer is aborted at the end.
        let target = Target::new("unsynced", 2, 16);
        let producer = target.producer(&bootstrap);
        let unsynced = runtime.spawn(workload::write(unchecked.clone(), producer, target, 4));

        let watch = Arc::new(Mutex::new(Watch::default()));
        let follower = runtime.spawn(metadata::follow(watch.clone(), cluster.controllers(), cluster.id()));
        let administrator = runtime.spawn(workload::administer(shared.clone(), bootstrap.clone()));

        let counters = Arc::new(Mutex::new(Counters::default()));
        let scraping = Arc::new(AtomicBool::new(true));
        let scraper = scraper(cluster, counters.clone(), scraping.clone());
        let others = vec![unsynced, follower, administrator];
        Self { shared, unchecked, watch, counters, scraping, scraper, writers, others, applications }
    }

    fn run(&self, cluster: &TestCluster, runtime: &tokio::runtime::Runtime, run: &Run) -> Done {
        let mut done = Done::default();
        let behind = || self.shared.changes.load(Ordering::Relaxed);
        // A log that was never written has nothing to lose, so its restart would be proved.
        eventually("the topic without syncs has records", || {
            if self.unchecked.acks() > 0 { Ok(()) } else { Err("no acknowledgement".to_owned()) }
        });
        for round in plan(&mut Random::new(run.seed), &cluster.names(), run.size) {
            // Each fault must hit a cluster at work.
            let begin = self.shared.acks();
            eventually("records are written between two faults", || {
                let acks = self.shared.acks() - begin;
                if acks >= 200 { Ok(()) } else { Err(format!("{acks} acknowledgements")) }
            });
            let changes = behind();
            let (class, target) = (round.class(), format!("{round:?}"));
            let history = &self.shared.history;
            let fault = history.planned(class, &target);
            history.fault(fault, class, &target, Step::Begins);
            let before = done.clone();
            nemesis::run(cluster, &round, &mut done, &|| behind() - changes);
            if done != before {
                history.fault(fault, class, &target, Step::Confirmed(format!("{done:?}")));
            }
            history.fault(fault, class, &target, Step::Ends);
            runtime.block_on(read_back::whole_topic(&cluster.bootstrap(), "checked"));
        }
        eventually("enough was acknowledged", || {
            let acks = self.shared.acks();
            if acks >= run.acks { Ok(()) } else { Err(format!("{acks} of {}", run.acks)) }
        });
        done
    }

    fn finish(mut self, cluster: &TestCluster, runtime: &tokio::runtime::Runtime) -> Results {
        let progress = self.applications.await_progress();
        self.shared.stop.store(true, Ordering::Relaxed);
        self.unchecked.stop.store(true, Ordering::Relaxed);
        runtime.block_on(async {
            for writer in self.writers {
                writer.await.expect("no writer panics");
            }
        });
        let caught_up = progress.and_then(|()| self.applications.catch_up(runtime));
        self.applications.stop();
        let bootstrap = cluster.bootstrap();
        self.shared.history.phase(Phase::FinalReads);
        let read_back = self.applications.read_back(runtime);
        let failures: Vec<String> = [caught_up.err(), read_back.err()].into_iter().flatten().collect();
        // The checker may fail first, and these would help to understand why.
        failures.iter().for_each(|why| eprintln!("{why}"));
        let mut read: BTreeMap<_, ReadBack> = BTreeMap::new();
        for topic in CHECKED.map(|watched| watched.topic) {
            read.extend(runtime.block_on(read_back::read_topic(&self.shared.history, &bootstrap, topic)));
        }

        self.scraping.store(false, Ordering::Relaxed);
        self.scraper.join().expect("the scraper only reads");
        self.others.iter().for_each(tokio::task::JoinHandle::abort);
        cluster.kill_all();

        let watch = self.watch.lock().expect("the watch is not poisoned");
        for (partition, epoch, leader) in watch.leaders() {
            self.shared.history.led(&partition, epoch, leader);
        }
        let dirs: Vec<_> = cluster.of_role(Role::Broker).into_iter().map(|broker| cluster.data_dir(broker)).collect();
        let compared = replicas::compare(&dirs, &read, &["trimmed"]).unwrap_or_else(|why| panic!("{DIFFER} {why}"));
        let findings = self.shared.history.expect_valid();
        assert_eq!(failures, Vec::<String>::new(), "the applications failed");
        Results {
            acks: self.shared.acks(),
            findings,
            summary: watch.summary().clone(),
            counters: self.counters.lock().expect("the scraper did not panic").clone(),
            segments: compared.segments,
            head_deleted: read.values().any(|back| back.log_start > 0),
            unknown: self.shared.unknown.load(Ordering::Relaxed),
            changes: self.shared.changes.load(Ordering::Relaxed),
        }
    }
}

/// Reads the counters of all processes until `go_on` is false.
fn scraper(
    cluster: &TestCluster,
    counters: Arc<Mutex<Counters>>,
    go_on: Arc<AtomicBool>,
) -> std::thread::JoinHandle<()> {
    let cluster = cluster.cluster.clone();
    std::thread::spawn(move || {
        while go_on.load(Ordering::Relaxed) {
            let Ok(state) = cluster.state() else { continue };
            for node in &state.nodes {
                let Some(process) = state.process(node.name) else { continue };
                if let Ok(answer) = http::get(&node.metrics(), "/metrics") {
                    counters.lock().expect("nothing panics here").page(node.name, process.pid, &answer.body);
                }
            }
            hold_fault(SCRAPE);
        }
    })
}

fn judge(run: &Run, done: &Done, results: &Results) {
    let Results { findings, summary, counters, .. } = results;
    let sum = |name: &str| counters.sum(name);
    eprintln!(
        "{} acknowledged, {} read and checked, {} removed by retention, {} duplicates, {} with unknown outcome; {done:?}",
        results.acks, findings.counts.checked, findings.counts.removed, findings.counts.duplicates, results.unknown
    );
    eprintln!(
        "{} metadata changes; facts: {} batches, {} snapshots, {} ELR elections, {} unproved and {} proved restarts, {} unclean",
        results.changes,
        summary.batches,
        summary.snapshots,
        summary.elr_elections,
        summary.unproved_restarts,
        summary.proved_restarts,
        summary.unclean_elections
    );
    eprintln!(
        "{} segments, oldest records deleted {}, truncations {}, raft snapshots installed {}, {} processes seen",
        results.segments,
        results.head_deleted,
        sum("seawall_broker_log_truncations_total"),
        sum("seawall_controller_raft_snapshots_installed_total"),
        counters.processes()
    );
    assert_eq!(summary.violations, Vec::<String>::new(), "{RULE_VIOLATED}");
    valid(run, done, results);
}

/// The first words of a failure: no rule was violated, but the run proves nothing.
pub(crate) const INVALID: &str = "invalid run:";

fn valid(run: &Run, done: &Done, results: &Results) {
    let Results { findings, summary, counters, .. } = results;
    let must = |holds: bool, what: &str| assert!(holds, "{INVALID} {what}");
    must(results.acks >= run.acks, "too few acknowledgements");
    must(findings.counts.checked + findings.counts.removed == results.acks, "some acknowledgements were not checked");
    must(done.kills >= run.size.kills && done.power_losses >= run.size.power_losses, "too few kills");
    let of_role = done.controllers.min(done.brokers);
    must(of_role >= run.size.kills_of_role, "too few kills of controllers or brokers");
    must(
        results.segments > 3 * CHECKED.iter().map(|topic| topic.partitions as usize).sum::<usize>(),
        "no log got a second segment",
    );
    must(results.head_deleted, "no record was deleted by retention");
    must(summary.unproved_restarts > 0, "every restart was proved");
    if run.full {
        must(summary.elr_elections > 0, "no leader was elected from an ELR");
        must(counters.sum("seawall_broker_log_truncations_total") > 0.0, "no log was truncated");
        let installed = counters.sum("seawall_controller_raft_snapshots_installed_total");
        must(installed > 0.0, "no snapshot was installed");
    }
}
