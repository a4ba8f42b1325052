//! Errors of benchmarks.

use crate::dev::cluster::DevError;
use crate::limits;
use std::fmt::Display;
use std::io;

#[derive(Debug, thiserror::Error)]
pub(super) enum BenchError {
    #[error(transparent)]
    Dev(#[from] DevError),
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Config(#[from] client::ConfigError),
    #[error("{0}")]
    Other(String),
}

impl BenchError {
    /// Adds the operation or the file to an I/O error.
    pub(super) fn io(what: impl Display) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::Other(format!("{what}: {error}"))
    }

    /// Something did not happen in time.
    pub(super) fn never(what: impl Display) -> Self {
        Self::Other(format!("{what} within {} s", limits::BENCH_PATIENCE.as_secs()))
    }
}
