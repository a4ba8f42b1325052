//! Formats the data directory of one node: gives it an identity, and for controllers the first voters.

use crate::node::{NodeName, Role};
use client::cli::{Exit, Failure};
use controller::format::format_controller;
use controller::quorum::VoterSpec;
use log::data_dir::{DataDir, Identity};
use log::storage::Storage;
use log::storage::file::FileStorage;
use protocol::ids::ControllerId;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

/// Formats the data directory of a node. `voters` are the first voters of the quorum: none for a controller that joins a running quorum.
/// Brokers ignore them.
pub(crate) fn format_node(
    dir: &Path,
    cluster_id: Uuid,
    name: NodeName,
    directory: Uuid,
    voters: &[VoterSpec],
) -> Result<(), Failure> {
    let dir = absolute(dir);
    let (storage, node_id) = (storage(&dir), name.id);
    let formatted = match name.role {
        Role::Broker => {
            let identity = Identity { cluster_id, node_id, role: log::data_dir::Role::Broker, directory };
            DataDir::format(&storage, &dir, &identity).map_err(|error| error.to_string())
        }
        Role::Controller => format_controller(&storage, &dir, cluster_id, ControllerId(node_id), directory, voters)
            .map_err(|error| error.to_string()),
    };
    formatted.map_err(|error| Failure::new(Exit::Refused, error))
}

/// Parses voters, each written `ID@HOST:PORT@REGION/DC/RACK#DIRECTORY-ID`.
pub(crate) fn parse_voters<'a>(voters: impl IntoIterator<Item = &'a str>) -> Result<Vec<VoterSpec>, Failure> {
    let wrong = |text: &str| wrong_key("voters", text, "ID@HOST:PORT@REGION/DC/RACK#DIRECTORY-ID");
    voters.into_iter().map(|text| text.parse().map_err(|_| wrong(text))).collect()
}

pub(super) fn wrong_key(key: &str, value: &str, allowed: &str) -> Failure {
    Failure::new(Exit::Usage, format!("config {key} is {value}, allowed: {allowed}"))
}

pub(super) fn storage(dir: &Path) -> Arc<dyn Storage> {
    Arc::new(FileStorage::new(dir))
}

pub(super) fn absolute(dir: &Path) -> PathBuf {
    std::path::absolute(dir).unwrap_or_else(|_| dir.to_path_buf())
}
