//! The drill `region`: the owner of a cluster link is lost, its mirror takes over, and the old owner returns and becomes the owner again. The
//! commands are those of docs/operations/lose-region.md.
//!
//! The applications know the brokers of both regions, and the drill never moves them: they have to follow by themselves.

use super::disaster::Disaster;
use super::run::Run;
use super::testbed::Testbed;
use super::wait::{self, require};
use super::workload::{PREFIX, Workload};
use crate::limits::{DEV_WAN_RTT_MS, DRILL_CALM, DRILL_PATIENCE};
use crate::role::failed;
use ::drill::{Ack, EventKind, Kept, predict};
use client::admin::wire_links::{SwitchKind, SwitchLinkRequest, SwitchReport};
use client::cli::Failure;
use std::collections::BTreeMap;
use std::time::Duration;

const LINK: &str = "dr";

pub(super) async fn run(run: &Run) -> Result<(), Failure> {
    let (east, west) = (run.create("east")?, run.create("west")?);
    east.configure_brokers(&[("peer.west.bootstrap", &west.bootstrap())])?;
    west.configure_brokers(&[("peer.east.bootstrap", &east.bootstrap())])?;
    // Both run to their end, so that neither is still starting nodes when all are removed.
    let (eastern, western) = tokio::join!(east.start(), west.start());
    eastern.and(western)?;
    let regions = format!("east and west, each such a cluster, with a round trip of {DEV_WAN_RTT_MS} ms between them");
    run.journal.edit(|recording| recording.subject.setup.push(("regions".to_owned(), regions)));
    let all = format!("{PREFIX}*");
    let patterns = ["--topics", &all, "--groups", &all, "--transactional-ids", &all];
    west.must(&[&["link", "create", LINK, "--peer", "east", "--redirect"], &patterns[..]].concat()).await?;

    let mut workload = Workload::start_with(run, &east, &format!("{},{}", east.bootstrap(), west.bootstrap())).await?;
    west.watch_elections();
    // A link that could be switched over has all topics in its cuts, and is not far behind.
    plan(&west, SwitchKind::Switchover).await?;
    workload.await_commits(&west).await?;
    west.must(&["link", "describe", LINK]).await?;
    let asked = run.journal.now();
    let rpo_ms = west.admin.describe_link(LINK, false).await?.rpo_ms.ok_or_else(|| failed("the link has no RPO"))?;
    let disaster = Disaster::strike(run, &east, "region east loses power", (asked, rpo_ms)).await?;

    let mut owner = &west;
    let outcome = async {
        fail_over(run, &west, &disaster, &workload).await?;
        come_back(run, &east, &workload).await?;
        owner = &east;
        run.journal.outcome("all applications follow back to east", workload.await_progress(DRILL_PATIENCE).await);
        Ok(())
    }
    .await;
    workload.finish(owner).await;
    outcome
}

async fn fail_over(run: &Run, west: &Testbed<'_>, disaster: &Disaster<'_>, workload: &Workload) -> Result<(), Failure> {
    west.must(&["link", "failover", LINK, "--dry-run"]).await?;
    let outcomes = plan(west, SwitchKind::Failover).await?.outcomes;
    let ends: BTreeMap<_, _> =
        outcomes.iter().map(|log| (format!("{}/{}", log.topic, log.partition), log.end)).collect();
    let pause = |waited| predict::link_failover(&run.timers(), waited);
    disaster.recovery_begins(workload, Kept::Before(ends.clone()), pause);
    west.must(&["link", "failover", LINK, "--yes"]).await?;
    run.journal.outcome("all applications follow to west", workload.await_progress(DRILL_PATIENCE).await);
    // The last reading is from east, whose own copy of these records would hide what west lacks.
    let is_kept = |partition: &str, ack: &Ack| ends.get(partition).is_some_and(|end| ack.offset < *end);
    run.journal.outcome("west has all records that the failover has kept", workload.check_copy(west, is_kept).await);
    tokio::time::sleep(DRILL_CALM).await;
    Ok(())
}

async fn come_back(run: &Run, east: &Testbed<'_>, workload: &Workload) -> Result<(), Failure> {
    run.journal.disruption("the return", predict::none(&run.timers()));
    run.journal.event(EventKind::Repair, "all nodes of east start again");
    east.restart(&east.names()).await?;
    plan(east, SwitchKind::Resync).await?;
    east.must(&["link", "resync", LINK, "--yes"]).await?;
    run.journal.outcome("east has all replicas in sync again", east.await_restored().await);
    run.journal.outcome("west goes on while east returns", workload.await_progress(DRILL_PATIENCE).await);
    plan(east, SwitchKind::Switchover).await?;
    let pause = predict::link_switchover(&run.timers(), Duration::from_millis(DEV_WAN_RTT_MS));
    run.journal.disruption("the switchover", pause);
    east.must(&["link", "switchover", LINK, "--yes"]).await.map(drop)
}

/// Waits until the cluster could make this switch, and returns its plan.
async fn plan(cluster: &Testbed<'_>, kind: SwitchKind) -> Result<SwitchReport, Failure> {
    let request = SwitchLinkRequest { name: LINK.to_owned(), kind: kind.into(), dry_run: true, ..Default::default() };
    let planned = wait::until(DRILL_PATIENCE, async || {
        let report = cluster.admin.switch_link(request.clone()).await.map_err(|error| error.to_string())?;
        require(report.failure.is_empty(), &report.failure).map(|()| report)
    });
    planned.await.map_err(failed)
}
