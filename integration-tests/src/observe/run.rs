//! A run: every query of the dashboard must return data, and every alert must fire for its cause, and only then.

use super::backup;
use super::causes::{self, CAUSES, Damage, Repair};
use super::links;
use super::prometheus::{self, Prometheus, RANGE};
use crate::kit::{Options, TestCluster, hold_fault, runtime, within_patience};
use crate::tidy;
use client::{ClientConfig, Consumer, ConsumerConfig, Producer, ProducerConfig, ProducerRecord};
use deploy::dev::tls;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long no alert may fire in a healthy cluster.
const CALM: Duration = Duration::from_secs(5);

/// Topics with their number of replicas.
const TOPICS: [(&str, &str); 2] = [("events", "3"), ("single", "1")];

/// Why this machine cannot run the test, or None if it can.
pub fn refusal() -> Option<String> {
    prometheus::refusal().or_else(causes::refusal)
}

/// Runs the test with nodes of `program`.
///
/// # Errors
/// A query without data, or an alert that is silent or fires without its cause.
///
/// # Panics
/// When the cluster does not start.
pub fn all(program: &str) -> Result<(), String> {
    one_cluster(program)?;
    let rules = read("deploy/prometheus/alerts.yaml")?;
    links::all(program, &rules, |prometheus| dashboard(prometheus, Some(OF_LINKS)))?;
    backup::all(program, &rules, |prometheus| dashboard(prometheus, Some(OF_BACKUP)))
}

fn one_cluster(program: &str) -> Result<(), String> {
    let cluster = TestCluster::start(program, &Options { tls: true, ..Options::default() }.alone());
    for (topic, replicas) in TOPICS {
        cluster.run(&["topic", "create", topic, "--partitions", "6", "--replicas", replicas]);
    }
    // Its rule needs every data centre, so it is degraded when one is lost.
    let everywhere = ["--config", "min.insync.dcs=3", "--config", "dc.loss.policy=degrade"];
    cluster.run(&[["topic", "create", "everywhere", "--replicas", "3"].as_slice(), &everywhere].concat());
    let folder = cluster.folder().join("prometheus");
    std::fs::create_dir(&folder).map_err(|error| error.to_string())?;
    let rules = read("deploy/prometheus/alerts.yaml")?;
    let prometheus = Prometheus::start(&folder, &rules, cluster.nodes())?;
    every_rule_has_a_cause(&prometheus)?;
    let runtime = runtime();
    let stop = Arc::new(AtomicBool::new(false));
    let config = || {
        let files = tls::client(cluster.cluster.root()).into();
        let config = ClientConfig::new(&cluster.bootstrap()).and_then(|config| config.tls(files));
        config.map_err(|error| error.to_string())
    };
    let load = [runtime.spawn(produce(config()?, stop.clone())), runtime.spawn(consume(config()?, stop.clone()))];
    let outcome = dashboard(&prometheus, None)
        .and_then(|()| no_alert_fires(&prometheus))
        .and_then(|()| alerts(&prometheus, &cluster));
    stop.store(true, Ordering::Relaxed);
    load.into_iter().for_each(|task| task.abort());
    runtime.shutdown_background();
    outcome
}

fn read(path: &str) -> Result<String, String> {
    std::fs::read_to_string(tidy::root().join(path)).map_err(|error| format!("{path}: {error}"))
}

/// Checks that every rule has a cause, and every cause a rule.
fn every_rule_has_a_cause(prometheus: &Prometheus) -> Result<(), String> {
    let loaded: BTreeSet<String> = prometheus.rules()?.into_iter().collect();
    let caused = CAUSES.iter().flat_map(|(_, alerts, _)| *alerts).chain(&links::ALERTS).chain(&[backup::ALERT]);
    let caused: BTreeSet<String> = caused.map(|a| (*a).to_owned()).collect();
    if loaded != caused {
        return Err(format!("the rules are {loaded:?}, but there are causes for {caused:?}"));
    }
    println!("{} alert rules loaded, each has a cause", loaded.len());
    Ok(())
}

/// How the names of metrics begin that an ordinary cluster does not have.
const OF_LINKS: &str = "seawall_link_";
const OF_BACKUP: &str = "seawall_backup_";

/// Checks that every query of the dashboard returns data: those about links, those about the backup, or the others.
fn dashboard(prometheus: &Prometheus, about: Option<&str>) -> Result<(), String> {
    let text = read("deploy/grafana/dashboards/seawall.json")?;
    let dashboard: Value = serde_json::from_str(&text).map_err(|error| error.to_string())?;
    let mut queries = 0;
    for panel in dashboard["panels"].as_array().into_iter().flatten() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            let expression = target["expr"].as_str().ok_or_else(|| format!("no expression: {target}"))?;
            if [OF_LINKS, OF_BACKUP].into_iter().find(|prefix| expression.contains(prefix)) != about {
                continue;
            }
            let expression = expression.replace("$__rate_interval", RANGE);
            within_patience(&format!("{} has data: {expression}", panel["title"]), || {
                match prometheus.query(&expression)? {
                    0 => Err("no series".to_owned()),
                    series => Ok(series),
                }
            })?;
            queries += 1;
        }
    }
    if queries == 0 {
        return Err("the dashboard has no queries".to_owned());
    }
    println!("{queries} queries of the dashboard have data");
    Ok(())
}

/// Checks that no alert fires in a healthy cluster.
fn no_alert_fires(prometheus: &Prometheus) -> Result<(), String> {
    let silent = || match prometheus.firing()? {
        none if none.is_empty() => Ok(()),
        firing => Err(format!("{firing:?} fire")),
    };
    // The load at the start may make writes slow for a moment.
    within_patience("no alert fires in a healthy cluster", || {
        silent()?;
        hold_fault(CALM);
        silent()
    })?;
    println!("no alert fires in a healthy cluster");
    Ok(())
}

/// Checks that every alert fires for its cause, and stops after the repair.
fn alerts(prometheus: &Prometheus, cluster: &TestCluster) -> Result<(), String> {
    let mut damage = Damage::default();
    for (cause, alerts, repair) in CAUSES {
        // An alert that fires already would not show the effect of this cause.
        let before = prometheus.firing()?;
        if let Some(early) = alerts.iter().find(|alert| before.iter().any(|name| name == *alert)) {
            damage.repair(cluster)?;
            return Err(format!("{early} fires before {cause:?}"));
        }
        let fired = damage.make(cause, cluster).and_then(|()| {
            alerts.iter().try_for_each(|alert| prometheus.await_firing(&[alert], &[alert], &format!("after {cause:?}")))
        });
        if repair == Repair::Now || fired.is_err() {
            damage.repair(cluster)?;
        }
        fired?;
        if repair == Repair::Now {
            wait_until_silent(prometheus, cluster)?;
        }
    }
    Ok(())
}

/// Waits until no alert fires. Moves leaders back at once, which the cluster would do later by itself.
fn wait_until_silent(prometheus: &Prometheus, cluster: &TestCluster) -> Result<(), String> {
    within_patience("no alert fires after the repair", || {
        let firing = prometheus.firing()?;
        if firing.is_empty() {
            return Ok(());
        }
        if firing.iter().any(|alert| alert == "SeawallPreferredLeaderImbalance") {
            // The election is refused until the preferred replica is back in the ISR, so its result is ignored.
            cluster.cli("partition elect");
        }
        Err(format!("{firing:?} fire"))
    })
}

/// Writes to all partitions without a pause, whatever the answers are.
async fn produce(config: ClientConfig, stop: Arc<AtomicBool>) {
    let config = ProducerConfig::with_client(config).set("linger.ms", "0");
    let Ok(producer) = config.map(Producer::new) else { return };
    while !stop.load(Ordering::Relaxed) {
        for partition in 0..6 {
            for (topic, _) in TOPICS {
                // Do not wait for the answer: a partition that is offline must not stop the others.
                let record = ProducerRecord::new(Arc::<str>::from(topic), "a record").partition(partition);
                let _ = tokio::time::timeout(Duration::from_millis(50), producer.send(record)).await;
            }
        }
        let _ = tokio::time::timeout(Duration::from_millis(20), std::future::pending::<()>()).await;
    }
}

/// Consumes a topic as a member of a group.
async fn consume(config: ClientConfig, stop: Arc<AtomicBool>) {
    let config = ConsumerConfig::with_client(config).set("auto.commit.interval.ms", "500");
    let Ok(mut consumer) = config.map(Consumer::new) else { return };
    if consumer.subscribe("events", "watched").await.is_err() {
        return;
    }
    while !stop.load(Ordering::Relaxed) {
        let _ = tokio::time::timeout(Duration::from_millis(100), consumer.recv()).await;
    }
}
