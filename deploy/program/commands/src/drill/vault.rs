//! The backup of the drills `outage` and `mistake`: encrypted, in a directory of the drill, and set up as docs/operations/backup.md says.

use super::run::Run;
use super::testbed::Testbed;
use super::wait::{self, require};
use crate::limits::DRILL_PATIENCE;
use crate::role::failed;
use client::cli::Failure;

/// The name of the store, and of its directory.
pub(super) const STORE: &str = "vault";

const KEY_FILE: &str = "backup.key";

/// Makes the directory and the key.
pub(super) async fn create(run: &Run) -> Result<(), Failure> {
    let directory = run.folder().join(STORE);
    std::fs::create_dir(&directory)
        .map_err(|error| failed(format!("cannot create {}: {error}", directory.display())))?;
    let ran = run.execute(&["backup", "keygen", KEY_FILE], format!("seawall backup keygen {KEY_FILE}")).await?;
    run.journal
        .edit(|recording| recording.subject.setup.push(("backup".to_owned(), "encrypted, in a directory".to_owned())));
    require(ran.succeeded(), ran.output()).map_err(failed)
}

/// Creates a new cluster whose brokers have the store and its key.
pub(super) fn create_cluster<'a>(run: &'a Run, name: &str) -> Result<Testbed<'a>, Failure> {
    let [directory, key] = [STORE, KEY_FILE].map(|name| run.folder().join(name).display().to_string());
    let cluster = run.create(name)?;
    let [url_key, key_key] = ["url", "key.file"].map(|key| format!("store.{STORE}.{key}"));
    cluster.configure_brokers(&[(&url_key, &format!("file://{directory}")), (&key_key, &key)])?;
    Ok(cluster)
}

/// Starts the backup, and waits until it has all that was acknowledged before.
pub(super) async fn back_up(run: &Run, cluster: &Testbed<'_>) -> Result<(), Failure> {
    cluster.must(&["backup", "start", "--store", STORE]).await?;
    run.journal.step("waiting for the first complete cut");
    let complete = wait::until(DRILL_PATIENCE, async || {
        let status = cluster.admin.describe_backup(false).await.map_err(|error| error.to_string())?;
        require(status.complete.is_some() && status.rpo_ms.is_some(), "the backup has no complete cut")
    });
    complete.await.map_err(failed)
}
