//! Keeps across restarts from which addresses users have logged in. Without that, a restart would make clients with the right password
//! queue behind those that retry an old one.
//!
//! The file is a cache. If it is missing or damaged, the broker learns again.

use access::guesses::{KnownLogins, LoginThrottle};
use parking_lot::Mutex;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use transport::machine;

use crate::limits::KNOWN_LOGINS_STORE_MS;

/// What a broker knows of logins with passwords.
#[derive(Debug, Default)]
pub struct LoginHistory {
    pub(super) guesses: Mutex<LoginThrottle>,
    /// A password was checked, so there may be something to store.
    pub(super) checked: Notify,
}

fn read(path: &Path) -> io::Result<KnownLogins> {
    KnownLogins::read(&std::fs::read_to_string(path)?).map_err(io::Error::other)
}

/// Replaces the file as a whole. It is not synced: after a power loss it may be old or empty.
fn write(path: &Path, known: &KnownLogins) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let new = path.with_extension("new");
    std::fs::write(&new, known.write())?;
    std::fs::rename(new, path)
}

impl LoginHistory {
    /// Reads the file, and keeps it up to date until `stop`.
    pub fn open(path: PathBuf, stop: CancellationToken) -> Arc<Self> {
        // A simulated machine has no real files.
        if machine::simulated().is_some() {
            return Arc::default();
        }
        let known = read(&path).unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "the addresses of earlier logins cannot be read");
            }
            KnownLogins::default()
        });
        let memory = Arc::new(Self { guesses: Mutex::new(LoginThrottle::restored(known)), checked: Notify::new() });
        let storing = Arc::clone(&memory).store(path);
        tokio::spawn(async move { stop.run_until_cancelled(storing).await });
        memory
    }

    async fn store(self: Arc<Self>, path: PathBuf) {
        loop {
            self.checked.notified().await;
            let Some(known) = self.guesses.lock().known_to_store() else { continue };
            let target = path.clone();
            if let Ok(Err(error)) = machine::blocking(move || write(&target, &known)).await {
                tracing::warn!(path = %path.display(), %error, "the addresses of logins cannot be stored");
            }
            tokio::time::sleep(Duration::from_millis(KNOWN_LOGINS_STORE_MS)).await;
        }
    }
}
