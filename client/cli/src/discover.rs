//! The file by which commands find the dev cluster that was started last. `seawall dev` writes and removes it. It may be left over
//! from a cluster that no longer runs.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use transport::tls::{Files, KeyPair};

/// The dev cluster started last.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevCluster {
    /// Brokers' client addresses, `HOST:PORT`.
    pub bootstrap: Vec<String>,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// Certificates to connect with; `None`: without TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<DevTls>,
    /// The administrator's login; `None` if the cluster does not check logins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub login: Option<DevLogin>,
    /// For two linked regions, the brokers' addresses by the name of their region. The certificates and the login are the same for both.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub regions: BTreeMap<String, Vec<String>>,
}

/// A user of a dev cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevLogin {
    /// Its name.
    pub user: String,
    /// The file with its password.
    pub password_file: PathBuf,
}

/// The files that a client needs to connect with TLS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DevTls {
    /// Certificate of the CA.
    pub ca: PathBuf,
    /// A client certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl From<DevTls> for Files {
    fn from(tls: DevTls) -> Self {
        let pair = KeyPair { cert: tls.cert, key: tls.key };
        Self { ca: Some(tls.ca), pair: Some(pair), ..Self::default() }
    }
}

/// `$XDG_STATE_HOME/seawall/dev.json`, or below `~/.local/state`. `None` if neither variable is set.
pub fn path() -> Option<PathBuf> {
    path_in(std::env::var_os("XDG_STATE_HOME").map(PathBuf::from), std::env::var_os("HOME").map(PathBuf::from))
}

fn path_in(state: Option<PathBuf>, home: Option<PathBuf>) -> Option<PathBuf> {
    let absolute = |p: &PathBuf| p.is_absolute();
    let state = state.filter(absolute).or_else(|| home.filter(absolute).map(|h| h.join(".local/state")));
    state.map(|state| state.join("seawall").join("dev.json"))
}

/// The file that describes the dev cluster that was stopped last.
fn stopped_path() -> Option<PathBuf> {
    path().map(|path| path.with_file_name("dev-stopped.json"))
}

/// Reads the file. Errors: why there is no such cluster.
pub fn read() -> Result<DevCluster, String> {
    read_from(path())
}

/// The region of the dev cluster that has this name, as a cluster of its own. Addresses always have a port, so none is taken for a name.
pub fn region(name: &str) -> Option<DevCluster> {
    if name.contains(':') {
        return None;
    }
    let mut dev = read().ok()?;
    dev.bootstrap = dev.regions.remove(name)?;
    Some(dev)
}

/// The dev cluster that was stopped last.
pub fn read_stopped() -> Option<DevCluster> {
    read_from(stopped_path()).ok()
}

fn read_from(path: Option<PathBuf>) -> Result<DevCluster, String> {
    let path = path.ok_or("neither XDG_STATE_HOME nor HOME is set")?;
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err("no dev cluster is running".to_owned()),
        Err(error) => return Err(format!("{}: {error}", path.display())),
    };
    serde_json::from_slice(&text).map_err(|error| format!("{}: {error}", path.display()))
}

/// Writes the file, completely or not at all.
pub fn write(dev: &DevCluster) -> io::Result<()> {
    let path = path().ok_or_else(|| io::Error::other("neither XDG_STATE_HOME nor HOME is set"))?;
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let next = path.with_extension(format!("{}.tmp", std::process::id()));
    std::fs::write(&next, serde_json::to_vec_pretty(dev)?)?;
    std::fs::rename(&next, &path)
}

/// Removes the file if it is about the cluster in this data directory. [`read_stopped`] still finds that.
pub fn remove(data_dir: &std::path::Path) -> io::Result<()> {
    match (read(), path(), stopped_path()) {
        (Ok(dev), Some(path), Some(stopped)) if dev.data_dir == data_dir => std::fs::rename(path, stopped),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_in_the_state_directory_of_the_user() {
        let at = |state: Option<&str>, home: Option<&str>| path_in(state.map(Into::into), home.map(Into::into));
        assert_eq!(at(Some("/s"), Some("/h")), Some("/s/seawall/dev.json".into()));
        assert_eq!(at(Some("relative"), Some("/h")), Some("/h/.local/state/seawall/dev.json".into()));
        assert_eq!(at(None, None), None);
    }
}
