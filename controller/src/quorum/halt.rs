//! Ends the process when continuing would do harm: after damage on disk, a failed sync, or a fact that this build cannot apply. Tests
//! record the reason instead.

use std::fmt;
use std::io;
use std::sync::Arc;
use transport::errln;

/// Ends the process with a reason.
#[derive(Clone)]
pub struct Halt(Arc<dyn Fn(&str) + Send + Sync>);

impl Halt {
    /// Prints the reason and aborts.
    pub fn abort() -> Self {
        Self(Arc::new(|reason| {
            tracing::error!(reason, "the controller halts");
            // Logging may be off or buffered.
            errln!("seawall controller halts: {reason}");
            std::process::abort();
        }))
    }

    /// Calls `record` instead of aborting, for tests. The caller of [`Halt::now`] then gets an error and has to stop by itself.
    pub fn recording(record: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self(Arc::new(record))
    }

    /// Halts. In tests it returns the reason as an error.
    pub fn now(&self, reason: &dyn fmt::Display) -> io::Error {
        let reason = reason.to_string();
        (self.0)(&reason);
        io::Error::other(reason)
    }
}
