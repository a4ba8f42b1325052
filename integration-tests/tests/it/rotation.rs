//! Replaces the certificate authority and all certificates as docs/operations/certificates.md describes, while a
//! producer writes.

use crate::program;
use crate::tls::start_with_tls;
use client::{ClientConfig, Producer, ProducerConfig, ProducerRecord};
use deploy::cert::issue::{Authority, CA_CERT, Subject, Wanted};
use deploy::dev::layout::{NodeName, Role};
use deploy::dev::tls;
use integration_tests::kit::{TestCluster, eventually, runtime, seawall, stderr};
use protocol::identity::NodeIdentity;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::task::JoinHandle;

const PARTITIONS: u32 = 3;
const RELOADS: &str = "seawall_tls_reloads_total";

/// A producer that writes to each partition, one record after the other. None may fail.
struct Application {
    stop: Arc<AtomicBool>,
    written: Arc<AtomicU64>,
    writers: Vec<JoinHandle<u32>>,
}

impl Application {
    fn start(cluster: &TestCluster) -> Self {
        let files = tls::client(cluster.cluster.root()).into();
        let config =
            ClientConfig::new(&cluster.bootstrap()).and_then(|config| config.tls(files)).expect("its own files");
        let config = ProducerConfig::with_client(config).set("linger.ms", "0").expect("a known option");
        let producer = Arc::new(Producer::new(config));
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let write = |partition| {
            let (producer, stop, written) = (Arc::clone(&producer), Arc::clone(&stop), Arc::clone(&written));
            tokio::spawn(async move {
                let mut count = 0;
                while !stop.load(Ordering::Relaxed) {
                    let record = ProducerRecord::new("events", format!("{partition} {count}")).partition(partition);
                    let delivery = producer.send(record).await.unwrap_or_else(|e| panic!("{partition} {count}: {e}"));
                    delivery.await.unwrap_or_else(|e| panic!("{partition} {count}: {e}"));
                    count += 1;
                    written.fetch_add(1, Ordering::Relaxed);
                }
                count
            })
        };
        let writers = (0..PARTITIONS).map(write).collect();
        Self { stop, written, writers }
    }

    /// Waits until more records were acknowledged.
    fn wait_for_records(&self) {
        let before = self.written.load(Ordering::Relaxed);
        eventually("more records are acknowledged", || match self.written.load(Ordering::Relaxed) - before {
            0..100 => Err("only a few".to_owned()),
            _ => Ok(()),
        });
    }

    /// Stops, and returns the number of records of each partition.
    async fn end(self) -> Vec<u32> {
        self.stop.store(true, Ordering::Relaxed);
        let mut counts = vec![];
        for writer in self.writers {
            counts.push(writer.await.expect("no record fails"));
        }
        counts
    }
}

/// Replaces a file atomically.
fn replace_file(path: &Path, text: &str) {
    let next = path.with_extension("next");
    std::fs::write(&next, text).expect("the test's own folder");
    std::fs::rename(&next, path).expect("the test's own folder");
}

fn reloads(cluster: &TestCluster) -> BTreeMap<NodeName, f64> {
    cluster.names().into_iter().map(|name| (name, cluster.metric(name, RELOADS))).collect()
}

/// Changes files of all nodes and waits until each has loaded them. A broker loads them for both of its listeners.
fn reload_everywhere(cluster: &TestCluster, change: impl FnOnce()) {
    let before = reloads(cluster);
    change();
    for (name, before) in before {
        let sets = if name.role == Role::Broker { 2.0 } else { 1.0 };
        eventually(&format!("{name} has loaded the new files"), || match cluster.metric(name, RELOADS) - before {
            new if new >= sets => Ok(()),
            new => Err(format!("{new} reloads")),
        });
    }
}

/// Restarts nodes one after the other, so that all connections are new.
fn restart(cluster: &TestCluster, nodes: &[NodeName]) {
    for name in nodes {
        cluster.stop(*name);
        cluster.start_nodes(&[*name]);
        cluster.await_output("cluster health", "healthy", |health| health.starts_with("healthy"));
    }
}

/// Replaces the certificates of all nodes and of the application by those of another authority.
fn replace_certificates(cluster: &TestCluster, authority: &Authority) {
    let (root, folder) = (cluster.cluster.root(), cluster.cluster.root().join("tls"));
    let issue = |subject, hosts, name: &str| {
        let issued = authority.issue(&Wanted { subject, hosts, days: 1 }).expect("legal names");
        issued.write(&folder, name, true).expect("the test's own folder");
    };
    for name in cluster.names() {
        let node = NodeIdentity { cluster: cluster.id(), role: name.role.into(), id: name.id };
        issue(Subject::Node(node), vec!["127.0.0.1".to_owned()], &name.to_string());
    }
    assert_eq!(tls::client(root).cert, folder.join("client.pem"));
    issue(Subject::Client("client".to_owned()), vec![], "client");
}

#[test]
fn a_producer_keeps_writing_while_all_certificates_are_replaced() {
    let cluster = start_with_tls();
    cluster.run("topic create events --partitions 3 --replicas 3");
    let (ca, old_client) = (tls::client(cluster.cluster.root()).ca, cluster.folder().join("old"));
    let read = |path: &Path| std::fs::read_to_string(path).expect("it is there");
    let old = read(&ca);
    copy_client(&cluster, &old_client);
    let folder = cluster.folder().join("new-ca");
    let (authority, issued) = Authority::generate("the next CA", 1).expect("a CA");
    issued.write_ca(&folder, false).expect("the test's own folder");
    let new = read(&folder.join(CA_CERT));

    let runtime = runtime();
    let application = runtime.block_on(async { Application::start(&cluster) });
    application.wait_for_records();
    reload_everywhere(&cluster, || replace_file(&ca, &format!("{old}{new}")));
    restart(&cluster, &cluster.in_dc("dc1"));
    application.wait_for_records();
    reload_everywhere(&cluster, || replace_certificates(&cluster, &authority));
    restart(&cluster, &cluster.in_dc("dc2"));
    application.wait_for_records();
    reload_everywhere(&cluster, || replace_file(&ca, &new));
    restart(&cluster, &cluster.names());
    application.wait_for_records();
    let counts = runtime.block_on(application.end());

    let text = cluster.consume_lines("events");
    // A record may be there twice if its answer was lost with a connection.
    let read: BTreeSet<&str> = text.lines().collect();
    for (partition, count) in (0..PARTITIONS).zip(counts) {
        let missing = (0..count).find(|number| !read.contains(format!("{partition} {number}").as_str()));
        assert_eq!(missing, None, "of {count} acknowledged records of partition {partition}");
    }

    // The old certificate is not accepted.
    let mut late = seawall(program());
    late.args(["topic", "list", "--timeout", "2s", "-b", &cluster.bootstrap(), "--tls-ca"]).arg(&ca);
    late.arg("--tls-cert").arg(old_client.join("client.pem")).arg("--tls-key").arg(old_client.join("client.key"));
    let output = late.output().expect("the program runs");
    assert_eq!(output.status.code(), Some(7), "{}", stderr(&output));
}

fn copy_client(cluster: &TestCluster, to: &Path) {
    let files = tls::client(cluster.cluster.root());
    std::fs::create_dir(to).expect("the test's own folder");
    for (from, name) in [(files.cert, "client.pem"), (files.key, "client.key")] {
        std::fs::copy(from, to.join(name)).expect("the test's own folder");
    }
}
