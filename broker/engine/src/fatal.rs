//! Stopping the process when going on could lose or falsify data: the reasons, their exit codes, and what happens then.

use std::fmt;
use std::sync::Arc;
use transport::errln;

/// Why the process must not go on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fatal {
    /// A write or sync failed, or a file is damaged where it must not be: what, and on which file.
    #[error("disk: {0}")]
    Disk(String),
    /// A metadata batch cannot be applied here, or this node's history differs from the controllers'.
    #[error("metadata: {0}")]
    Metadata(String),
    /// The cluster gave this broker's id to another process.
    #[error("replaced: {0}")]
    Replaced(String),
    /// A bug.
    #[error("broken invariant: {0}")]
    Invariant(String),
}

impl Fatal {
    /// The process's exit code; documented in the operations guide.
    pub fn exit_code(&self) -> i32 {
        match self {
            Self::Disk(_) => 74,
            Self::Metadata(_) => 65,
            Self::Replaced(_) => 69,
            Self::Invariant(_) => 70,
        }
    }
}

/// What happens on a [`Fatal`]: the process exits, or a test goes on.
#[derive(Clone)]
pub struct Halt(Arc<dyn Fn(&Fatal) + Send + Sync>);

impl fmt::Debug for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Halt")
    }
}

impl Halt {
    /// Logs the reason and ends the process with its exit code, without running anything that could still write.
    pub fn process() -> Self {
        Self::with(|fatal| {
            tracing::error!(exit_code = fatal.exit_code(), "stopping at once: {fatal}");
            errln!("seawall broker: stopping at once: {fatal}");
            std::process::exit(fatal.exit_code());
        })
    }

    /// Another reaction, for tests.
    pub fn with(handler: impl Fn(&Fatal) + Send + Sync + 'static) -> Self {
        Self(Arc::new(handler))
    }

    /// Reports the reason. It may return: callers must then return too, without doing anything else.
    pub fn halt(&self, fatal: &Fatal) {
        (self.0)(fatal);
    }
}
