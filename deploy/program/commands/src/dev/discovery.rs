//! Finds the folder of a dev cluster. A running cluster is announced in a file, so that other commands need no options to find it.

use super::cluster::Cluster;
use super::error::DevError;
use super::layout::bootstrap;
use super::regions::Regions;
use super::state::State;
use clap::Args;
use client::cli::discover::{self, DevCluster};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use transport::errln;

/// Which dev cluster a command is for.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct ClusterDir {
    /// Folder of the cluster [default: $XDG_DATA_HOME/seawall/dev]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
}

impl ClusterDir {
    /// The cluster of [`ClusterDir::place`], or the first region if there are two.
    pub(crate) fn cluster(&self) -> Result<Cluster, DevError> {
        let place = self.place()?;
        Ok(Regions::at(&place).map_or(place, |regions| regions.clusters()[0].clone()))
    }

    /// The cluster in the folder. Without a folder, the running cluster that was started last. If none runs, the one that was stopped last, or
    /// the one in the default folder. It may stand for two [`Regions`].
    pub(super) fn place(&self) -> Result<Cluster, DevError> {
        match (&self.data_dir, announced()) {
            (None, Some(root)) => Cluster::new(&root, &program()?),
            (None, None) => {
                let default = self.to_start()?;
                let stopped = discover::read_stopped().map(|stopped| stopped.data_dir);
                instead_of(&default, stopped).map_or(Ok(default), |root| Cluster::new(&root, &program()?))
            }
            _ => self.to_start(),
        }
    }

    /// The cluster to start, in the folder or the default folder.
    pub(crate) fn to_start(&self) -> Result<Cluster, DevError> {
        let root = self.data_dir.clone().map_or_else(default_root, Ok)?;
        Cluster::new(&root, &program()?)
    }
}

/// The folder of the cluster that was stopped last, if commands mean it and not the default one: `seawall dev purge` must not delete the
/// wrong cluster.
fn instead_of(default: &Cluster, stopped: Option<PathBuf>) -> Option<PathBuf> {
    let has_regions =
        |root: &Path| Cluster::new(root, default.program()).is_ok_and(|place| Regions::at(&place).is_some());
    stopped.filter(|root| (State::load(root).is_ok() || has_regions(root)) && !is_running(default))
}

fn is_running(place: &Cluster) -> bool {
    Regions::at(place).map_or_else(|| place.running(), |regions| regions.running()).is_ok_and(|nodes| nodes > 0)
}

/// This program, which also runs the nodes.
pub(crate) fn program() -> Result<PathBuf, DevError> {
    std::env::current_exe().map_err(DevError::io("cannot find the program file"))
}

/// `$XDG_DATA_HOME/seawall/dev`, or `~/.local/share/seawall/dev`.
fn default_root() -> Result<PathBuf, DevError> {
    let set = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = set("XDG_DATA_HOME").or_else(|| Some(set("HOME")?.join(".local/share")));
    let missing = || DevError::Other("neither XDG_DATA_HOME nor HOME is set; use --data-dir".to_owned());
    let folder = folder.ok_or_else(missing)?;
    Ok(folder.join("seawall").join("dev"))
}

/// The folder of another running cluster, which commands without options use.
pub(super) fn other_than(cluster: &Cluster) -> Option<PathBuf> {
    let root = announced().filter(|root| root != cluster.root())?;
    let other = Cluster::new(&root, cluster.program()).ok()?;
    is_running(&other).then_some(root)
}

/// Announces a running cluster, or two regions. Commands without `--bootstrap` then use the first.
pub(super) fn announce(place: &Cluster) -> Result<(), DevError> {
    let regions = Regions::at(place);
    let first = regions.as_ref().map_or(place, |regions| &regions.clusters()[0]);
    let state = first.state()?;
    let mut dev = DevCluster {
        bootstrap: bootstrap(&state.nodes),
        data_dir: place.root().to_path_buf(),
        tls: state.spec.tls.then(|| super::tls::client(first.root())),
        login: state.spec.secure.then(|| super::secure::login(first.root())),
        regions: BTreeMap::new(),
    };
    for (name, cluster) in regions.iter().flat_map(Regions::named) {
        dev.regions.insert(name.to_owned(), bootstrap(&cluster.state()?.nodes));
    }
    discover::write(&dev).map_err(DevError::io("cannot announce the cluster"))
}

/// Announces a cluster again if it is the announced one: a broker may have another address since it was restarted.
pub(super) fn refresh(place: &Cluster) -> Result<(), DevError> {
    if announced().is_some_and(|root| root == place.root()) { announce(place) } else { Ok(()) }
}

/// Removes the announcement of a cluster, if there is one.
pub(super) fn remove(root: &Path) {
    if let Err(error) = discover::remove(root) {
        errln!("seawall dev: {error}");
    }
}

/// The folder of the cluster that was announced last.
fn announced() -> Option<PathBuf> {
    discover::read().ok().map(|announced| announced.data_dir)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dev::layout::Spec;

    #[test]
    fn the_cluster_that_was_stopped_last_is_meant_until_it_is_deleted() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let cluster = |name: &str| Cluster::new(&folder.path().join(name), Path::new("seawall")).expect("a path");
        let (default, other) = (cluster("default"), cluster("other"));
        let meant = || instead_of(&default, Some(other.root().to_path_buf()));
        assert_eq!(meant(), None, "there is no other cluster");
        std::fs::create_dir(other.root()).expect("a new folder");
        let spec = Spec {
            controllers: 1,
            brokers: 1,
            dcs: 1,
            layout: None,
            port_base: 1,
            settings: Vec::new(),
            tls: false,
            secure: false,
        };
        State::new(uuid::Uuid::nil(), spec, Vec::new()).save(other.root()).expect("a new file");
        assert_eq!(meant().as_deref(), Some(other.root()));
    }
}
