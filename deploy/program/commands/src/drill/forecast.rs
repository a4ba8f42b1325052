//! Chooses what fails in the drills `node`, `rack` and `dc`, and asks the cluster just before what that would cost.
//!
//! It chooses a broker that leads, the active controller, or the site whose loss would cost most. Among sites that would cost the same, it
//! prefers one that has leaders and the active controller.

use super::plan::{Fault, Harm, Scenario};
use super::run::Run;
use super::testbed::Testbed;
use super::wait::{self, require};
use crate::limits::DRILL_PATIENCE;
use crate::node::{NodeName, Role};
use crate::role::failed;
use ::drill::{Loss, Pause, predict};
use client::cli::views::dc::{Affected, Site, SiteLoss, SiteStatus};
use client::cli::{Failure, counted};

/// What is about to fail, and what the cluster says about that.
#[derive(Debug)]
pub(super) struct Forecast {
    /// Such as `broker 2` or `data centre local/dc1`.
    pub(super) victim: String,
    pub(super) nodes: Vec<NodeName>,
    pub(super) course: Course,
    pub(super) loss: Loss,
}

#[derive(Debug)]
pub(super) enum Course {
    /// Everything goes on by itself after this pause.
    GoesOn(Pause),
    /// Everything waits for `dc failover` from this data centre. `stops` says what waits for its return even then.
    NeedsFailover { lost: String, stops: Option<String> },
    /// Something waits until the victim is back. The controllers may be among that.
    Stops { why: String, has_controllers: bool },
}

pub(super) async fn take(
    run: &Run,
    cluster: &Testbed<'_>,
    scenario: Scenario,
    fault: Fault,
) -> Result<Forecast, Failure> {
    let mut forecast = match fault.role() {
        Some(Role::Broker) => of_broker(run, cluster, fault.harm()).await?,
        Some(Role::Controller) => of_controller(run, cluster).await?,
        None => of_site(run, cluster, scenario, fault.harm()).await?,
    };
    let has_brokers = forecast.nodes.iter().any(|name| name.role == Role::Broker);
    if !run.settings.acks_all() && has_brokers {
        forecast.loss = Loss::Possible { why: "with acks=1, a record is acknowledged before it has a copy".to_owned() };
    }
    Ok(forecast)
}

pub(super) fn failure(harm: Harm) -> ::drill::Failure {
    if harm == Harm::Kill { ::drill::Failure::Killed } else { ::drill::Failure::Silent }
}

async fn of_broker(run: &Run, cluster: &Testbed<'_>, harm: Harm) -> Result<Forecast, Failure> {
    let first = &run.shape.topics[0].name;
    cluster.must(&["explain", "partition", &format!("{first}/0")]).await?;
    let id = cluster.admin.explain_partition(first, 0).await?.state.unwrap_or_default().leader_id;
    let (victim, cost) = (format!("broker {id}"), cluster.admin.describe_loss(&[id], &[]).await?);
    let pause_ms = if harm == Harm::Kill { cost.pause_after_kill_ms } else { cost.pause_after_silence_ms };
    let cost = SiteLoss::from(&cost);
    let course = match (stops(&victim, &[&cost.offline, &cost.refused]), harm) {
        (Some(why), _) => Course::Stops { why, has_controllers: true },
        // The cluster forecasts no pause for a broker that still sends heartbeats.
        (None, Harm::HalfCut) => Course::GoesOn(predict::half_cut(&run.timers())),
        (None, Harm::HangDisk) => Course::GoesOn(predict::hanging_disk(&run.timers())),
        (None, _) => Course::GoesOn(predict::broker(&run.timers(), pause_ms, failure(harm))),
    };
    Ok(Forecast { loss: loss(&victim, cost.only_copy.partitions), victim, nodes: vec![NodeName::broker(id)], course })
}

async fn of_controller(run: &Run, cluster: &Testbed<'_>) -> Result<Forecast, Failure> {
    cluster.must(&["quorum", "status"]).await?;
    let quorum = cluster.admin.describe_quorum().await?;
    let victim = format!("controller {}", quorum.leader_id);
    let course = match cluster.admin.describe_loss(&[], &[quorum.leader_id]).await?.controllers_continue {
        true => Course::GoesOn(predict::none(&run.timers())),
        false => {
            Course::Stops { why: format!("the controllers have no majority without {victim}"), has_controllers: false }
        }
    };
    Ok(Forecast { victim, nodes: vec![NodeName::controller(quorum.leader_id)], course, loss: Loss::Nothing })
}

async fn of_site(run: &Run, cluster: &Testbed<'_>, scenario: Scenario, harm: Harm) -> Result<Forecast, Failure> {
    let (level, noun) = if scenario == Scenario::Dc { ("dc", "data centre") } else { ("rack", "rack") };
    cluster.must(&["dc", "status"]).await?;
    let current = wait::until(DRILL_PATIENCE, async || {
        let status = SiteStatus::gather(&cluster.admin, "").await.map_err(|error| error.to_string())?;
        require(status.age_ms == 0, "the cluster has no current forecast").map(|()| status.sites)
    });
    let sites = current.await.map_err(failed)?.into_iter().rev().filter(|site| site.level == level);
    let worst = sites.max_by_key(|site| {
        (site.if_lost.as_ref().map(gravity), site.leaders > 0, site.has_active_controller, site.leaders)
    });
    let Some(Site { name, if_lost: Some(cost), .. }) = worst else {
        return Err(failed(format!("the cluster has no forecast for the loss of a {noun}")));
    };
    let pause_ms = if harm == Harm::Kill { cost.pause_after_kill_ms } else { cost.pause_after_silence_ms };
    let course = match (pause_ms, stops(&name, &[&cost.offline, &cost.refused])) {
        (Some(pause_ms), None) => Course::GoesOn(predict::site(&run.timers(), pause_ms, failure(harm))),
        (Some(_), Some(why)) => Course::Stops { why, has_controllers: true },
        (None, _) if cost.by_hand.as_deref() == Some("dc-failover") => {
            Course::NeedsFailover { lost: name.clone(), stops: stops(&name, &[&cost.stopped_afterwards]) }
        }
        (None, _) => {
            Course::Stops { why: format!("the controllers have no majority without {name}"), has_controllers: false }
        }
    };
    let victim = format!("{noun} {name}");
    Ok(Forecast { loss: loss(&victim, cost.only_copy.partitions), nodes: run.shape.within(&name), victim, course })
}

/// Greater for a worse loss.
fn gravity(cost: &SiteLoss) -> [bool; 3] {
    [cost.only_copy.partitions > 0, !cost.controllers_continue, !cost.survived]
}

/// Says how many partitions would stop, if any would.
fn stops(victim: &str, affected: &[&Affected]) -> Option<String> {
    let count: u32 = affected.iter().map(|affected| affected.partitions).sum();
    (count > 0).then(|| format!("{} cannot do without {victim}", counted(count, "partition")))
}

fn loss(victim: &str, only_copy: u32) -> Loss {
    match only_copy {
        0 => Loss::Nothing,
        _ => Loss::Possible {
            why: format!("{victim} has the only complete copy of {}", counted(only_copy, "partition")),
        },
    }
}
