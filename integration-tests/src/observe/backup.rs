//! The alert and the panels of the backup. They get a small cluster of their own, whose store is a directory that can be taken away.

use super::prometheus::Prometheus;
use crate::kit::{Options, TestCluster};

/// The alert that has its cause here.
pub const ALERT: &str = "SeawallBackupOld";

/// The end of its condition, and the same with a threshold that an outage reaches within seconds.
const THRESHOLD: [&str; 2] =
    ["seawall_backup_interval_seconds{job=\"seawall\"}) < 60", "seawall_backup_interval_seconds{job=\"seawall\"}) < 6"];

/// Checks the panels with `dashboard`, and that the alert fires while the store is away, and only then.
///
/// # Errors
/// A query without data, or an alert that is silent or fires without its cause.
///
/// # Panics
/// When the cluster does not start, or a command fails.
pub fn all(program: &str, rules: &str, dashboard: impl Fn(&Prometheus) -> Result<(), String>) -> Result<(), String> {
    let text = |error: std::io::Error| error.to_string();
    let folder = tempfile::tempdir().map_err(text)?;
    let (store, away) = (folder.path().join("store"), folder.path().join("away"));
    std::fs::create_dir(&store).map_err(text)?;
    let setting = format!("broker:store.near.url=file://{}", store.display());
    let cluster = TestCluster::start(program, &Options { controllers: 1, ..Options::default() }.with(&[&setting]));
    let prometheus = Prometheus::start(folder.path(), &rules.replace(THRESHOLD[0], THRESHOLD[1]), cluster.nodes())?;
    cluster.run("config set backup.interval.ms=500");
    cluster.run("topic create events");
    cluster.produce("events", 0..100);
    cluster.run("backup start --store near --plaintext");
    dashboard(&prometheus)?;
    prometheus.await_firing(&[ALERT], &[], "while the backup runs")?;
    std::fs::rename(&store, &away).map_err(text)?;
    prometheus.await_firing(&[ALERT], &[ALERT], "while the store is away")?;
    std::fs::rename(&away, &store).map_err(text)?;
    prometheus.await_firing(&[ALERT], &[], "after the store has come back")
}
