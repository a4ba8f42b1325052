//! Replicas move while records are written and nodes die. `SEAWALL_TEST_REPLICAS` sets how many replicas the drained
//! broker has.

use crate::health::wait_for_health;
use crate::{program, size};
use deploy::dev::layout::{NodeName, Role};
use integration_tests::kit::{Options, TestCluster, eventually, hold_fault, stderr};
use serde_json::Value;
use std::io::Write;
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Lines that are written before each pause.
const BURST: u64 = 200;

/// That pause.
const PAUSE: Duration = Duration::from_millis(50);

fn replicas_of(cluster: &TestCluster, broker: u64) -> u64 {
    let listed = cluster.json("broker list");
    let brokers = listed["brokers"].as_array().expect("a list");
    let found = brokers.iter().find(|b| b["id"].as_u64() == Some(broker)).expect("it is registered");
    found["replicas"].as_u64().expect("a number")
}

/// The partitions of a topic that cannot accept acks=all.
fn below_min_isr(cluster: &TestCluster, topic: &str) -> Vec<String> {
    let described = cluster.json(&["topic", "describe", topic]);
    let mut below = Vec::new();
    visit_all(&described, &mut |value| {
        if value["satisfies"].as_bool() == Some(false) {
            below.push(value.to_string());
        }
    });
    below
}

/// Waits until every partition of a topic could lose a replica. A broker that has just started is not in its ISRs yet.
fn wait_for_three_in_sync(cluster: &TestCluster, topic: &str) {
    eventually("every partition has three replicas in sync", || {
        let mut short = 0;
        visit_all(&cluster.json(&["topic", "describe", topic]), &mut |value| {
            short += usize::from(value["isr"].as_array().is_some_and(|isr| isr.len() < 3));
        });
        if short == 0 { Ok(()) } else { Err(format!("{short} have fewer")) }
    });
}

fn visit_all(value: &Value, visit: &mut dyn FnMut(&Value)) {
    visit(value);
    match value {
        Value::Array(items) => items.iter().for_each(|item| visit_all(item, visit)),
        Value::Object(fields) => fields.values().for_each(|field| visit_all(field, visit)),
        _ => {}
    }
}

/// Writes numbered lines until it is stopped.
struct Feeder {
    child: Child,
    thread: std::thread::JoinHandle<()>,
    sent: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
}

impl Feeder {
    fn start(cluster: &TestCluster, topic: &str) -> Self {
        let mut child = cluster.command(&["produce", topic, "--acks", "all"]).spawn().expect("the program runs");
        let mut stdin = child.stdin.take().expect("piped by the harness");
        let (sent, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let (count, stopped) = (sent.clone(), stop.clone());
        let thread = std::thread::spawn(move || {
            while !stopped.load(Ordering::Relaxed) {
                let first = count.load(Ordering::Relaxed);
                let burst: String = (first..first + BURST).map(|n| format!("{n}\n")).collect();
                stdin.write_all(burst.as_bytes()).expect("the program reads to the end");
                count.store(first + BURST, Ordering::Relaxed);
                hold_fault(PAUSE);
            }
        });
        Self { child, thread, sent, stop }
    }

    fn wait_until_sent(&self, more: u64) {
        let goal = self.sent.load(Ordering::Relaxed) + more;
        eventually(&format!("{goal} lines are sent"), || {
            let now = self.sent.load(Ordering::Relaxed);
            if now >= goal { Ok(()) } else { Err(format!("{now}")) }
        });
    }

    /// Checks that every line was acknowledged and can be read. Returns how many.
    fn finish(self, cluster: &TestCluster, topic: &str) -> u64 {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.join().expect("the feeder only writes");
        let output = self.child.wait_with_output().expect("the program ends");
        assert!(output.status.success(), "produce: {}", stderr(&output));
        let sent = self.sent.load(Ordering::Relaxed);
        let seen = cluster.consume(topic);
        let missing: Vec<u64> = (0..sent).filter(|n| !seen.contains(n)).take(10).collect();
        assert_eq!(missing, Vec::<u64>::new(), "acknowledged lines that are missing, of {sent}");
        sent
    }
}

/// The rate that [`hold_up_drain`] sets.
const THROTTLE: &str = "leader.replication.throttled.rate";

/// Gives broker 1 a replica that takes a quarter of an hour to copy, so that its drain lasts until [`THROTTLE`] is unset.
fn hold_up_drain(cluster: &TestCluster) {
    cluster.run("topic create anchor --partitions 1 --replicas 3");
    cluster.run("partition move anchor/0 --to 3,2,1 --wait 1m");
    cluster.run("partition move anchor/0 --unpin");
    // Each new leader sends a megabyte at once, and the throttle begins after that.
    cluster.produce_lines("anchor", &format!("{}\n", "x".repeat(999)).repeat(10_000), &[]);
    cluster.run("config set --topic anchor leader.replication.throttled.replicas=*");
    cluster.run(&["config", "set", &format!("{THROTTLE}=10000")]);
}

#[test]
fn a_broker_is_drained_under_load_while_others_die() {
    // Many more than a drain moves at once.
    let wanted = size("SEAWALL_TEST_REPLICAS", 300);
    let cluster = TestCluster::start(program(), &Options { brokers: 6, ..Options::default() });
    hold_up_drain(&cluster);
    let partitions = (wanted * 2).to_string();
    let configs = ["--config", "min.insync.replicas=2", "--config", "min.insync.dcs=2"];
    let create = ["topic", "create", "moves", "--partitions", &partitions, "--replicas", "3", "--timeout", "2m"];
    cluster.run(&[&create[..], &configs].concat());
    let had = replicas_of(&cluster, 1);
    assert!(had >= wanted * 9 / 10, "{had}");
    let feeder = Feeder::start(&cluster, "moves");
    feeder.wait_until_sent(4_000);

    let began = Instant::now();
    let mut drain = cluster.command("broker drain 1 --yes --wait 20m").spawn().expect("the program runs");
    // Killed one after the other during the drain: the active controller, a broker that gets replicas, and one that leads.
    let victims = [cluster.active_controller(), NodeName::broker(4), NodeName::broker(2)];
    let mut deaths = Vec::new();
    for (turn, victim) in (1..).zip(victims) {
        eventually(&format!("{turn} quarters of the replicas are gone"), || {
            let left = replicas_of(&cluster, 1);
            if left <= had * (4 - turn) / 4 { Ok(()) } else { Err(format!("{left} of {had}")) }
        });
        wait_for_three_in_sync(&cluster, "moves");
        let left = replicas_of(&cluster, 1);
        cluster.kill(victim);
        deaths.push((victim.to_string(), left));
        feeder.wait_until_sent(1_000);
        let below = below_min_isr(&cluster, "moves");
        cluster.start_nodes(&[victim]);
        assert_eq!(below, Vec::<String>::new(), "one killed node must not take an ISR below two of three");
    }
    cluster.run(&["config", "unset", THROTTLE]);
    eventually("the drain ends", || match drain.try_wait().expect("it can be asked") {
        Some(_) => Ok(()),
        None => Err(format!("{} replicas are left", replicas_of(&cluster, 1))),
    });
    let output = drain.wait_with_output().expect("it has ended");
    eprintln!("{had} replicas drained in {:?}; killed, with what was left: {deaths:?}", began.elapsed());
    assert!(deaths.iter().all(|(_, left)| *left > 0), "the run is invalid: a node was killed after the drain");
    assert!(output.status.success(), "{}", stderr(&output));
    assert_eq!(replicas_of(&cluster, 1), 0);
    wait_for_three_in_sync(&cluster, "moves");
    let sent = feeder.finish(&cluster, "moves");
    eprintln!("{sent} lines, none missing");

    // Killing a broker without replicas affects no partition, and its directories are gone.
    cluster.kill(NodeName::broker(1));
    let stays = cluster.json("partition status");
    assert_eq!((stays["total"].as_u64(), stays["draining"][0]["replicas"].as_u64()), (Some(0), Some(0)));
    let left = std::fs::read_dir(cluster.data_dir(NodeName::broker(1)).join("partitions"));
    let left = left.map_or(0, Iterator::count);
    assert_eq!(left, 0, "data of replicas that were moved away");
}

#[test]
fn a_drain_can_be_cancelled_at_any_time() {
    let cluster = TestCluster::start(program(), &Options { brokers: 6, ..Options::default() });
    cluster.run("topic create back --partitions 60 --replicas 3");
    // At the slowest rate this takes a while. A leader sends the first megabyte at once, so every partition has more
    // than two.
    cluster.run("topic create weight --partitions 6 --replicas 3");
    let lines = format!("{}\n", "x".repeat(999)).repeat(2_500);
    for partition in ["0", "1", "2", "3", "4", "5"] {
        cluster.produce_lines("weight", &lines, &["--partition", partition]);
    }
    cluster.run("config set reassignment.bytes.per.second=65536");
    let feeder = Feeder::start(&cluster, "back");
    feeder.wait_until_sent(2_000);
    for broker in ["2", "3", "5"] {
        cluster.run(&["broker", "drain", broker, "--yes", "--no-wait"]);
        eventually("a replica moves", || {
            let moving = cluster.json("partition status")["total"].as_u64();
            if moving > Some(0) { Ok(()) } else { Err(format!("{moving:?}")) }
        });
        if broker == "3" {
            let active = cluster.active_controller();
            cluster.kill(active);
            cluster.start_nodes(&[active]);
        }
        cluster.run(&["broker", "undrain", broker]);
        assert_eq!(below_min_isr(&cluster, "back"), Vec::<String>::new());
    }
    cluster.run("config unset reassignment.bytes.per.second");
    eventually("nothing moves and all replicas are in sync", || {
        let status = cluster.status();
        let moving = cluster.json("partition status")["total"].as_u64();
        let missing = status["under_replicated"].as_u64();
        if (moving, missing) == (Some(0), Some(0)) { Ok(()) } else { Err(format!("{moving:?}, {missing:?}")) }
    });
    let sent = feeder.finish(&cluster, "back");
    eprintln!("{sent} lines, none missing");
    wait_for_health(&cluster, "after all moves", &[]);
}

/// How many bytes all brokers have sent to new replicas.
fn bytes_moved(cluster: &TestCluster) -> u64 {
    let brokers = cluster.of_role(Role::Broker).into_iter();
    brokers.map(|name| cluster.metric(name, "seawall_broker_reassignment_bytes_out_total")).sum::<f64>() as u64
}

#[test]
fn a_move_stays_below_its_rate_limit() {
    const RATE: u64 = 2_000_000;
    let cluster = TestCluster::start(program(), &Options { brokers: 6, ..Options::default() });
    cluster.run("topic create big --partitions 1 --replicas 3");
    let line = format!("{}\n", "x".repeat(999));
    cluster.produce_lines("big", &line.repeat(12_000), &[]);
    cluster.run(&["config", "set", &format!("reassignment.bytes.per.second={RATE}")]);
    let replicas = cluster.json("partition describe big/0")["replicas"].clone();
    let replicas: Vec<u64> = replicas.as_array().expect("a list").iter().filter_map(Value::as_u64).collect();
    // Each moves to the other broker of its data centre.
    let to: Vec<String> = replicas.iter().map(|b| if *b > 3 { b - 3 } else { b + 3 }.to_string()).collect();
    let began = Instant::now();
    cluster.run(&["partition", "move", "big/0", "--to", &to.join(","), "--wait", "5m"]);
    let (took, bytes) = (began.elapsed(), bytes_moved(&cluster));
    let now = cluster.json("partition describe big/0")["replicas"].clone();
    let now: Vec<String> = now.as_array().expect("a list").iter().map(ToString::to_string).collect();
    assert_eq!(now, to);
    let rate = bytes as f64 / took.as_secs_f64();
    eprintln!("{bytes} bytes in {took:?}: {:.3} of the rate", rate / RATE as f64);
    assert!(bytes >= 3 * 11_000_000, "three new replicas received only {bytes} bytes");
    assert!(rate <= 1.2 * RATE as f64, "{rate} bytes a second");
    assert_eq!(cluster.consume_lines("big").lines().count(), 12_000);
}
