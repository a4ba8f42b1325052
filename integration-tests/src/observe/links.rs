//! The alerts and panels of cluster links. They need two clusters, so they get the regions of `seawall dev`. Prometheus watches west.

use super::prometheus::Prometheus;
use crate::kit::Pair;

const RPO_HIGH: &str = "SeawallLinkRpoHigh";
const NEAR_BOUND: &str = "SeawallLinkNearBound";
const FENCED: &str = "SeawallLinkFenced";

/// The alerts that have their causes here.
pub const ALERTS: [&str; 3] = [RPO_HIGH, NEAR_BOUND, FENCED];

/// The end of the rule for a high RPO, and the same with a threshold that a cut reaches within seconds.
const RPO_THRESHOLD: [&str; 2] =
    ["seawall_link_rpo_seconds{job=\"seawall\"}) > 60", "seawall_link_rpo_seconds{job=\"seawall\"}) > 6"];

/// Checks the panels with `dashboard`, and that each alert fires for its cause and stops after the repair.
///
/// # Errors
/// A query without data, or an alert that is silent or fires without its cause.
///
/// # Panics
/// When the regions do not start, or a command fails.
pub fn all(program: &str, rules: &str, dashboard: impl Fn(&Prometheus) -> Result<(), String>) -> Result<(), String> {
    let (pair, regions) = Pair::by_dev(program, &[]);
    let rules = rules.replace(RPO_THRESHOLD[0], RPO_THRESHOLD[1]);
    let prometheus = Prometheus::start(pair.west.folder(), &rules, pair.west.nodes())?;
    regions.run("topic create events -b east");
    regions.run("link alter dr --max-lag 16s -b west");
    dashboard(&prometheus)?;
    prometheus.await_firing(&ALERTS, &[], "while the link mirrors")?;

    regions.run("dev wan --cut");
    prometheus.await_firing(&ALERTS, &[RPO_HIGH, NEAR_BOUND], "while the WAN is cut")?;
    regions.run("dev wan --heal");
    prometheus.await_firing(&ALERTS, &[], "after the WAN has healed")?;

    regions.run("link alter dr --max-lag off -b west");
    regions.run("link switchover dr --yes -b west");
    regions.run("link failover dr --yes -b east");
    prometheus.await_firing(&[FENCED], &[FENCED], "after a failover")?;
    regions.run("link resync dr --yes -b west");
    prometheus.await_firing(&ALERTS, &[], "after the resync")
}
