//! The drill `outage`: a cluster is lost with all its disks, and a new one is restored from the backup. The commands are those of
//! docs/operations/lose-everything.md.

use super::disaster::Disaster;
use super::run::Run;
use super::testbed::Testbed;
use super::vault::{self, STORE};
use super::workload::Workload;
use crate::limits::{DRILL_CALM, DRILL_PATIENCE};
use crate::role::failed;
use ::drill::{EventKind, Kept, predict};
use client::admin::wire_backup::RestoreBackupRequest;
use client::cli::Failure;

pub(super) async fn run(run: &Run) -> Result<(), Failure> {
    vault::create(run).await?;
    let old = vault::create_cluster(run, "old")?;
    old.start().await?;
    let mut workload = Workload::start(run, &old).await?;
    vault::back_up(run, &old).await?;
    // Just after a cut, hardly anything would be lost.
    tokio::time::sleep(DRILL_CALM).await;
    old.must(&["backup", "status"]).await?;
    let asked = run.journal.now();
    let rpo_ms = old.admin.describe_backup(false).await?.rpo_ms.ok_or_else(|| failed("the backup has no RPO"))?;
    let disaster = Disaster::strike(run, &old, "the cluster is lost with all its disks", (asked, rpo_ms)).await?;
    old.erase()?;
    workload.halt().await;

    run.journal.event(EventKind::Repair, "a new, empty cluster is installed");
    let new = async {
        // Its settings have to come from the backup.
        let new = vault::create_cluster(run, "new")?;
        new.restart(&new.names()).await.map(|()| new)
    }
    .await;
    let outcome = match &new {
        Ok(new) => restore(run, new, &disaster, &mut workload).await,
        Err(_) => Ok(()),
    };
    workload.finish(new.as_ref().unwrap_or(&old)).await;
    new.and(outcome)
}

async fn restore(
    run: &Run,
    new: &Testbed<'_>,
    disaster: &Disaster<'_>,
    workload: &mut Workload,
) -> Result<(), Failure> {
    new.must(&["backup", "restore", "--store", STORE]).await?;
    let plan = new.admin.restore_backup(RestoreBackupRequest { store: STORE.to_owned(), ..Default::default() }).await?;
    // The producers write no transactions, so each offset of their topics is a record.
    let written = workload.topics();
    let kept = plan.topics.iter().filter(|topic| written.contains(&topic.name)).map(|topic| topic.records).sum();
    let bytes = plan.topics.iter().map(|topic| topic.bytes).sum();
    disaster.recovery_begins(workload, Kept::Records(kept), |waited| predict::restore(&run.timers(), waited, bytes));
    new.must(&["backup", "restore", "--store", STORE, "--execute", "--yes"]).await?;
    run.journal.event(EventKind::Repair, "the applications start again, with the new cluster");
    workload.resume(&new.bootstrap())?;
    run.journal.outcome("all applications work with the new cluster", workload.await_progress(DRILL_PATIENCE).await);
    run.journal.outcome("the new cluster has the settings of the old one", new.check_settings().await);
    new.must(&["backup", "start", "--store", STORE]).await?;
    run.journal.outcome("all applications go on with the new backup", workload.await_progress(DRILL_PATIENCE).await);
    Ok(())
}
