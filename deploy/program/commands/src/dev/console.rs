//! The web console of a dev cluster: `seawall console` in a process of its own, which lasts while nodes are killed and ends with the
//! cluster. It listens on the cluster's first port, which no node uses, so clusters that run side by side each have their own.

use super::cluster::{Cluster, wait_until_gone};
use super::error::DevError;
use super::layout::{HOST, bootstrap};
use super::process::{self, ProcessState, Signal};
use super::state::State;
use super::{ports, tls};
use crate::limits;
use std::time::Instant;

/// Its output, in the cluster's folder.
pub(super) const LOG: &str = "console.log";

/// Starts the console, and returns its URL. If another program has its port, it takes any free one.
pub(super) fn start(cluster: &Cluster) -> Result<String, DevError> {
    let (state, log) = (cluster.state()?, cluster.root().join(LOG));
    stop(&state)?;
    let port = if ports::probe(HOST, state.spec.port_base).is_ok() { state.spec.port_base } else { 0 };
    let mut options =
        vec![format!("--listen={HOST}:{port}"), format!("--bootstrap={}", bootstrap(&state.nodes).join(","))];
    if state.spec.tls {
        let files = tls::client(cluster.root());
        let files = [("ca", files.ca), ("cert", files.cert), ("key", files.key)];
        options.extend(files.map(|(name, file)| format!("--tls-{name}={}", file.display())));
    }
    // With TLS alone, a certificate is the only way to log in, and there are no ACLs.
    options.extend((state.spec.tls && !state.spec.secure).then(|| "--as-certificate".to_owned()));
    let arguments: Vec<&str> = ["console"].into_iter().chain(options.iter().map(String::as_str)).collect();
    std::fs::write(&log, "").map_err(DevError::io(log.display()))?;
    let process =
        process::spawn(cluster.program(), &arguments, &log).map_err(DevError::io("cannot start the console"))?;
    State::set_console(cluster.root(), process.clone())?;
    let deadline = Instant::now() + limits::DEV_READY_TIMEOUT;
    loop {
        let text = std::fs::read_to_string(&log).map_err(DevError::io(log.display()))?;
        if let Some(url) = announced(&text) {
            return Ok(url.to_owned());
        }
        if process.state() == ProcessState::Gone || Instant::now() > deadline {
            return Err(DevError::NotReady(format!("the console does not run; see {}", log.display())));
        }
        std::thread::sleep(limits::POLL_INTERVAL);
    }
}

/// The URL of the console, if it runs.
pub(super) fn url(cluster: &Cluster) -> Option<String> {
    cluster.state().ok()?.console.filter(|process| process.state() != ProcessState::Gone)?;
    announced(&std::fs::read_to_string(cluster.root().join(LOG)).ok()?).map(str::to_owned)
}

fn announced(log: &str) -> Option<&str> {
    Some(log.split_once(console::ANNOUNCEMENT)?.1.split_once('\n')?.0)
}

/// Ends the console if it runs. It has nothing to save.
pub(super) fn stop(state: &State) -> Result<(), DevError> {
    if let Some(process) = &state.console {
        process.signal(Signal::KILL).map_err(DevError::io("cannot stop the console"))?;
        wait_until_gone([process]);
    }
    Ok(())
}
