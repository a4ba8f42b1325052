//! `seawall dev --backup DIR`: gives the brokers a store in a directory, and starts a backup without encryption. The backup is started only
//! once, so one that was stopped stays so. `seawall dev purge` leaves the directory alone.

use super::admin;
use crate::dev::cluster::Cluster;
use crate::dev::error::DevError;
use crate::dev::layout::{Role, Setting, Spec};
use crate::limits::DEV_BACKUP_TIMEOUT;
use client::admin::wire_backup::StartBackupRequest;
use std::path::{Path, PathBuf};

const STORE: &str = "dev";

/// Reads the argument. Nodes run in other directories, and a URL is text.
pub(super) fn directory(text: &str) -> Result<PathBuf, String> {
    let path = std::path::absolute(text).map_err(|error| error.to_string())?;
    path.to_str().ok_or("its path is not Unicode text")?;
    Ok(path.components().collect())
}

pub(super) fn setting(directory: &Path) -> Setting {
    Setting {
        role: Some(Role::Broker),
        key: format!("store.{STORE}.url"),
        value: format!("file://{}", directory.display()),
    }
}

pub(super) fn is_setting(given: &Setting) -> bool {
    given.key == setting(Path::new("")).key && given.value.starts_with("file://")
}

fn directory_of(spec: &Spec) -> Option<&str> {
    spec.settings.iter().rfind(|setting| is_setting(setting))?.value.strip_prefix("file://")
}

/// The option, the value of the cluster and the argument, if they differ.
pub(super) fn difference(asked: &Path, spec: &Spec) -> Option<(&'static str, String, String)> {
    let has = directory_of(spec);
    (has.map(Path::new) != Some(asked))
        .then(|| ("--backup", has.unwrap_or("none").to_owned(), asked.display().to_string()))
}

/// The backup of a cluster that has this store.
pub(super) struct Backup {
    directory: String,
    is_running: bool,
}

/// Starts the backup unless the cluster has ever had one. Returns `None` for a cluster without this store.
pub(super) async fn start(cluster: &Cluster) -> Result<Option<Backup>, DevError> {
    let state = cluster.state()?;
    let Some(directory) = directory_of(&state.spec) else { return Ok(None) };
    let admin = admin(cluster)?.with_timeout(DEV_BACKUP_TIMEOUT);
    let failed = |error: client::Error| DevError::Other(format!("cannot start the backup to {directory}: {error}"));
    let is_running = match admin.describe_backup(false).await.map_err(failed)?.backup {
        Some(backup) => backup.is_running && backup.store == STORE,
        None => {
            std::fs::create_dir_all(directory).map_err(DevError::io(directory))?;
            let request = StartBackupRequest { store: STORE.to_owned(), plaintext: true, take_over: false };
            admin.start_backup(request).await.map_err(failed)?;
            true
        }
    };
    Ok(Some(Backup { directory: directory.to_owned(), is_running }))
}

impl Backup {
    /// One line about the backup of a region.
    pub(super) fn summary(&self, region: &str) -> String {
        let state = if self.is_running { "running, NOT encrypted" } else { "stopped" };
        format!("The backup of {region} to {} is {state}.\n", self.directory)
    }

    /// What to tell the user of a single cluster.
    pub(super) fn hints(&self, command: &str) -> String {
        let directory = &self.directory;
        if !self.is_running {
            return format!("\nThe backup to {directory} is stopped.\n");
        }
        format!(
            "
It is backed up to {directory}, NOT encrypted. This restores what an earlier cluster has left there:

  {command} backup restore --store {STORE} --execute
  {command} backup status
"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::UpArgs;

    #[test]
    fn a_cluster_keeps_the_directory_that_it_was_created_with() {
        let with = |directory: &str| UpArgs { backup: Some(super::directory(directory).unwrap()), ..UpArgs::default() };
        let settings = vec!["shards=1".parse().unwrap()];
        let spec = UpArgs { settings: settings.clone(), ..with("/a") }.spec();
        assert_eq!(spec.settings[1].value, "file:///a");
        for same in [with("/a/"), UpArgs::default(), UpArgs { settings, ..UpArgs::default() }] {
            assert_eq!(same.difference(&spec), None);
        }
        assert_eq!(with("/b").difference(&spec), Some(("--backup", "/a".to_owned(), "/b".to_owned())));
        assert!(with("/a").difference(&UpArgs::default().spec()).is_some());
    }

    #[test]
    fn each_region_has_a_directory_of_its_own_and_keeps_it() {
        let with = |directory: &str| UpArgs { backup: Some(directory.into()), ..UpArgs::default() };
        let [east, west] = crate::dev::regions::NAMES.map(|name| with("/a").in_region(name).spec());
        assert_eq!([&east, &west].map(super::directory_of), [Some("/a/east"), Some("/a/west")]);
        assert_eq!(with("/a").in_region("east").difference(&east), None);
        assert!(with("/b").in_region("east").difference(&east).is_some());
        assert_eq!(super::directory_of(&UpArgs::default().in_region("east").spec()), None);
    }
}
