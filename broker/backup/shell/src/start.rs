//! Starts two threads. One moves records to and from the store. The other runs the archivist, because commits wait for the steps of a cut,
//! and must not wait for a pack to be encrypted. Without a backup or a restore, both only wait for images.

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use transport::machine::{SpawnError, Worker};

use crate::limits::{QUEUE_MAX, SIGHTINGS_MAX};
use crate::parts::{Backups, Parts, Work};
use broker_membership::handles::BackupReports;

/// The threads end with `stop`.
pub fn start(
    parts: Parts,
    reports: BackupReports,
    stop: CancellationToken,
) -> Result<(Backups, [Worker; 2]), SpawnError> {
    let ((work, queued), (questions, asked)) = (mpsc::channel(QUEUE_MAX), mpsc::channel(QUEUE_MAX));
    let (sightings, sighted) = mpsc::channel(SIGHTINGS_MAX);
    let backups = Backups::new(parts, work, questions, sightings);
    let (mover, stop_moving) = (backups.clone(), stop.clone());
    let moving = async move {
        stop_moving.run_until_cancelled(async { tokio::join!(run(queued), mover.run_restores()) }).await;
    };
    let archivist = backups.clone();
    let archiving = async move {
        let watching = archivist.watch_for_lost_start(reports.clone());
        let reporting = archivist.report_damage(sighted);
        stop.run_until_cancelled(async { tokio::join!(archivist.run_archivist(asked, reports), watching, reporting) })
            .await;
    };
    let moving = Worker::start_with_sockets("backup", move || Ok::<_, SpawnError>(moving))?;
    let archiving = Worker::start_with_sockets("archivist", move || Ok::<_, SpawnError>(archiving))?;
    Ok((backups, [moving, archiving]))
}

async fn run(mut queued: mpsc::Receiver<Work>) {
    let mut running = JoinSet::new();
    while let Some(work) = queued.recv().await {
        while running.try_join_next().is_some() {}
        running.spawn(work);
    }
}
