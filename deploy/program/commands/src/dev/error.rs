//! Errors of dev clusters.

use crate::node::NodeName;
use client::cli::{Exit, Failure};
use std::fmt::Display;
use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum DevError {
    /// A number or setting is wrong.
    #[error("{0}")]
    Usage(String),
    #[error("there is no dev cluster in {}; `seawall dev` creates one", .0.display())]
    NoCluster(PathBuf),
    #[error("there is no node {0}; the nodes are {1}")]
    NoNode(NodeName, String),
    #[error("port {0} of {1} is taken ({2}); nothing was started; use other ports with --port-base")]
    PortTaken(u16, NodeName, io::Error),
    #[error("{0} is not running; `seawall dev start {0}` starts it")]
    NotRunning(NodeName),
    #[error("{0} is already running")]
    RunsAlready(NodeName),
    /// The folder has other files, or a cluster that runs or has other settings.
    #[error("{0}")]
    Refused(String),
    #[error("{0}")]
    NotReady(String),
    /// Anything else, such as a file that cannot be written.
    #[error("{0}")]
    Other(String),
}

impl DevError {
    /// Adds the operation or the file to an I/O error.
    pub(crate) fn io(what: impl Display) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Other(format!("{what}: {error}"))
    }
}

impl From<DevError> for Failure {
    fn from(error: DevError) -> Self {
        let exit = match error {
            DevError::Usage(_) => Exit::Usage,
            DevError::NoCluster(_) | DevError::NoNode(..) => Exit::NotFound,
            DevError::Refused(_) => Exit::Refused,
            DevError::NotRunning(_) | DevError::RunsAlready(_) => Exit::ConditionFalse,
            DevError::NotReady(_) => Exit::Unreachable,
            DevError::PortTaken(..) | DevError::Other(_) => Exit::Other,
        };
        Failure::new(exit, error.to_string())
    }
}
