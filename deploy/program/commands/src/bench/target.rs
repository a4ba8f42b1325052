//! The cluster that a benchmark measures: one that is running, or a new one that is removed afterwards.

use super::cleanup::{self, Temporary};
use super::error::BenchError;
use super::usage::Process;
use crate::dev::cluster::{Cluster, DevError};
use crate::dev::discovery;
use crate::dev::layout::{Setting, Spec, bootstrap};
use crate::dev::{secure, tls};
use crate::limits;
use client::admin::{Admin, NewTopic, wire};
use client::cli::Globals;
use client::{ClientConfig, Producer, ProducerConfig, ProducerRecord};
use futures_util::future::try_join_all;
use protocol::metadata::record::Endpoint;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use tokio::runtime::Runtime;
use transport::channel::{Channel, Dialer, Traffic};
use transport::errln;
use transport::tls::{Credentials, ExpectedPeer, Files, KeyPair, Use};

/// Name of the measuring process in tables.
const CLIENT: &str = "client";

#[derive(Debug, Clone)]
pub(super) struct Target {
    pub(super) config: ClientConfig,
    dialer: Dialer,
    /// This process, and the nodes if they run on this machine.
    pub(super) processes: Vec<Process>,
    /// Folder of the cluster, if it was created for the benchmark.
    pub(super) own: Option<PathBuf>,
}

impl Target {
    /// A dev cluster, all of whose nodes must run.
    pub(super) fn of_cluster(cluster: &Cluster) -> Result<Self, BenchError> {
        let state = cluster.state()?;
        let mut processes = vec![Process::this(CLIENT)];
        for node in &state.nodes {
            let process = state.running(node.name).ok_or(DevError::NotRunning(node.name))?;
            processes.push(Process { name: node.name.to_string(), pid: process.pid.cast_unsigned() });
        }
        let files = state.spec.tls.then(|| Files::from(tls::client(cluster.root())));
        let login = state.spec.secure.then(|| secure::login(cluster.root()));
        let log_in = |config: ClientConfig| match login {
            Some(login) => {
                config.set("user", &login.user)?.set("password.file", &login.password_file.to_string_lossy())
            }
            None => Ok(config),
        };
        Self::new(&bootstrap(&state.nodes).join(","), files, processes, |config| Ok(log_in(config)?))
    }

    /// The cluster given with `--bootstrap`, if any. `SEAWALL_BOOTSTRAP` is ignored: it is often set for other commands, and a benchmark
    /// fills disks. The processes of the nodes are not measured.
    pub(super) fn of_options(globals: &Globals) -> Result<Option<Self>, BenchError> {
        let Some(servers) = globals.bootstrap.as_ref().filter(|_| has_bootstrap(std::env::args())) else {
            return Ok(None);
        };
        say(&format!("measuring {servers}; the written data stays on its disks for delete.grace.ms after each run"));
        let pair = globals.tls_cert.clone().zip(globals.tls_key.clone()).map(|(cert, key)| KeyPair { cert, key });
        let files = globals.tls_ca.clone().map(|ca| Files { ca: Some(ca), pair, ..Files::default() });
        let log_in = |config| globals.log_in(config).map_err(|failure| BenchError::Other(failure.text));
        Self::new(servers, files, vec![Process::this(CLIENT)], log_in).map(Some)
    }

    fn new(
        servers: &str,
        files: Option<Files>,
        processes: Vec<Process>,
        log_in: impl FnOnce(ClientConfig) -> Result<ClientConfig, BenchError>,
    ) -> Result<Self, BenchError> {
        let dialer = match files {
            Some(files) => {
                let credentials = Credentials::load(files, Use::Application);
                Dialer::tls(credentials.map_err(|error| BenchError::Other(format!("certificates: {error}")))?)
            }
            None => Dialer::plain(),
        };
        let config = log_in(ClientConfig::new(servers)?.dialer(dialer))?;
        let dialer = config.connects();
        Ok(Self { config, dialer, processes, own: None })
    }

    /// An admin with a long timeout. Must be called in a runtime.
    pub(super) fn admin(&self) -> Admin {
        Admin::new(self.config.clone()).with_timeout(limits::BENCH_PATIENCE)
    }

    /// The same, which first asks the node at this address.
    pub(super) fn admin_at(&self, address: &str) -> Result<Admin, BenchError> {
        let config = ClientConfig::new(address)?.dialer(self.dialer.clone());
        Ok(Admin::new(config).with_timeout(limits::BENCH_PATIENCE))
    }

    /// Connects to a broker, for requests without a client.
    pub(super) async fn connect(&self, address: &Endpoint) -> Result<Channel, BenchError> {
        let connected = self.dialer.connect(address, ExpectedPeer::Host, Traffic::Data).await;
        connected.map_err(|error| BenchError::Other(format!("connect: {error}")))
    }

    /// Writes a record to each partition of a topic, and waits until all are acknowledged.
    pub(super) async fn write_to_all(&self, topic: &str, partitions: u32) -> Result<(), BenchError> {
        let producer = Producer::new(ProducerConfig::with_client(self.config.clone()).set("linger.ms", "0")?);
        let topic: Arc<str> = topic.into();
        let mut deliveries = Vec::new();
        for partition in 0..partitions {
            let record = ProducerRecord::new(topic.clone(), "x").partition(partition);
            deliveries.push(producer.send(record).await.map_err(|refused| refused.error)?);
        }
        let written = try_join_all(deliveries).await;
        written.map(drop).map_err(|failure| failure.error.into())
    }
}

fn has_bootstrap(mut words: impl Iterator<Item = String>) -> bool {
    words.any(|word| word.starts_with("--bootstrap") || (word.starts_with("-b") && !word.starts_with("--")))
}

/// Creates a topic with default configs.
pub(super) async fn create_topic(admin: &Admin, name: &str, partitions: u32, replicas: u32) -> Result<(), BenchError> {
    let topic = NewTopic { name: name.to_owned(), partitions, replicas, configs: vec![] };
    admin.create_topic(&topic, false).await?;
    Ok(())
}

/// Prints progress to stderr. The benchmark continues if stderr was closed.
pub(super) fn say(line: &str) {
    errln!("{line}");
}

/// Runs `work` with a new cluster in a temporary folder, and removes it afterwards.
pub(super) fn with_new_cluster<T>(
    settings: &[Setting],
    work: impl FnOnce(&Cluster) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let folder = std::env::temp_dir().join(format!("seawall-bench-{}", std::process::id()));
    let own = Cluster::new(&folder, &discovery::program()?)?;
    say(&format!("starting a cluster in {}", folder.display()));
    cleanup::with(Temporary::Cluster(own.clone()), || start(&own, settings).and_then(|()| work(&own)))
}

/// Runs `work` with a temporary folder, and removes it afterwards.
pub(super) fn with_folder<T>(work: impl FnOnce(&Path) -> Result<T, BenchError>) -> Result<T, BenchError> {
    let folder = std::env::temp_dir().join(format!("seawall-ideal-{}", std::process::id()));
    cleanup::with(Temporary::Folder(folder.clone()), || {
        std::fs::create_dir_all(&folder).map_err(BenchError::io(folder.display()))?;
        work(&folder)
    })
}

/// Starts three controllers and three brokers on the first free ports.
fn start(cluster: &Cluster, settings: &[Setting]) -> Result<(), BenchError> {
    let mut port_base = limits::DEV_PORT_BASE;
    loop {
        let spec = Spec {
            controllers: 3,
            brokers: 3,
            dcs: 3,
            layout: None,
            port_base,
            settings: settings.to_vec(),
            tls: false,
            secure: false,
        };
        match cluster.create(spec) {
            Ok(_) => break,
            Err(DevError::PortTaken { .. }) if port_base < limits::DEV_PORT_BASE + 5000 => port_base += 200,
            Err(error) => return Err(error.into()),
        }
    }
    Ok(cluster.start_and_wait(&cluster.names()?, |_| ())?)
}

/// A cluster from [`with_new_cluster`]. It deletes the data of topics immediately, because each run writes gigabytes.
pub(super) fn new_cluster_target(cluster: &Cluster) -> Result<Target, BenchError> {
    let target = Target { own: Some(cluster.root().to_path_buf()), ..Target::of_cluster(cluster)? };
    wait_for(&runtime()?, async {
        let set = [("delete.grace.ms".to_owned(), "0".to_owned())];
        target.admin().alter_configs(wire::ResourceKind::ResourceCluster, "", &set, &[], false).await
    })?;
    Ok(target)
}

/// A runtime with one thread, so that the client costs little.
pub(super) fn runtime() -> Result<Runtime, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(BenchError::io("cannot create a runtime"))
}

/// A runtime with a thread for each processor, for the producer of the client.
pub(super) fn large_runtime() -> Result<Runtime, BenchError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.map_err(BenchError::io("cannot create a runtime"))
}

/// Runs `work` to its end. Boxed, because the runtime's code is compiled anew for each type of future.
pub(super) fn wait_for<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    let work: Pin<Box<dyn Future<Output = T> + '_>> = Box::pin(work);
    runtime.block_on(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_benchmark_uses_another_cluster_only_with_the_bootstrap_option() {
        let names = |line: &str| has_bootstrap(line.split(' ').map(str::to_owned));
        assert!(names("seawall bench produce -b broker-1:9092"));
        assert!(names("seawall --bootstrap=broker-1:9092 bench rounds"));
        assert!(!names("seawall bench produce --batch 1MiB --bytes 1GiB"));
    }
}
