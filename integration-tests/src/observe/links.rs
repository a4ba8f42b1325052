//! The alerts and panels of cluster links. They need two clusters, so they get the regions of `seawall dev`. Prometheus watches west.

use super::prometheus::Prometheus;
use crate::kit::regions::TestRegions;
use crate::kit::wait::within_patience;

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
    let regions = TestRegions::start(program, &[]);
    let folder = tempfile::tempdir().map_err(|error| error.to_string())?;
    let west = regions.regions.clusters()[1].state().map_err(|error| error.to_string())?;
    let prometheus = Prometheus::start(folder.path(), &rules.replace(RPO_THRESHOLD[0], RPO_THRESHOLD[1]), &west.nodes)?;
    regions.run("topic create events -b east");
    regions.run("link alter dr --max-lag 16s -b west");
    dashboard(&prometheus)?;
    exactly(&prometheus, &[], "while the link mirrors")?;

    regions.run("dev wan --cut");
    exactly(&prometheus, &[RPO_HIGH, NEAR_BOUND], "while the WAN is cut")?;
    regions.run("dev wan --heal");
    exactly(&prometheus, &[], "after the WAN has healed")?;

    regions.run("link alter dr --max-lag off -b west");
    regions.run("link switchover dr --yes -b west");
    regions.run("link failover dr --yes -b east");
    within_patience(&format!("{FENCED} fires after a failover"), || match firing(&prometheus)? {
        firing if firing.contains(&FENCED) => Ok(()),
        firing => Err(format!("{firing:?} fire")),
    })?;
    println!("{FENCED} fires after a failover");
    regions.run("link resync dr --yes -b west");
    exactly(&prometheus, &[], "after the resync")
}

/// The alerts of links that fire, in the order of [`ALERTS`]. Others do, too, in a region with a single controller.
fn firing(prometheus: &Prometheus) -> Result<Vec<&'static str>, String> {
    let firing = prometheus.firing()?;
    Ok(ALERTS.into_iter().filter(|alert| firing.iter().any(|name| name == alert)).collect())
}

fn exactly(prometheus: &Prometheus, expected: &[&str], when: &str) -> Result<(), String> {
    let what = format!("of the alerts of links, {expected:?} fire {when}");
    within_patience(&what, || match firing(prometheus)? {
        firing if firing == expected => Ok(()),
        firing => Err(format!("{firing:?} fire")),
    })?;
    println!("{what}");
    Ok(())
}
