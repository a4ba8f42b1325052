//! The temporary folder of a drill, and the removal of all processes and files in it, however the drill ends.
//!
//! Each cluster is a dev cluster in a subfolder, so its processes can be found from its files alone. A second process, the sweeper, holds a
//! pipe from the drill. If the drill is killed, the pipe closes, and the sweeper does what the drill no longer can.

use crate::dev::cluster::{Cluster, DevError};
use crate::limits::{DEV_STOP_TIMEOUT, POLL_INTERVAL};
use crate::role::{failed, wrong};
use client::cli::Failure;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use std::ffi::OsStr;
use std::fs::DirBuilder;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use uuid::Uuid;

/// The folder's name is this and a UUID. Nothing else is ever swept.
const PREFIX: &str = "seawall-drill-";

#[derive(Debug)]
pub(super) struct Scratch {
    folder: PathBuf,
    sweeper: Child,
}

impl Scratch {
    pub(super) fn create(parent: &Path, program: &Path) -> Result<Self, Failure> {
        let unusable =
            |error: io::Error| wrong(format!("cannot make the drill's folder in {}: {error}", parent.display()));
        let folder = parent.canonicalize().map_err(unusable)?.join(format!("{PREFIX}{}", Uuid::new_v4().simple()));
        // It starts before the folder exists, and in a process group of its own, so that what kills the drill does not kill it.
        let mut command = Command::new(program);
        command.args(["drill", "sweep"]).arg(&folder).env_clear().process_group(0);
        let sweeper = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
        let sweeper = sweeper.map_err(|error| failed(format!("cannot start {}: {error}", program.display())))?;
        let scratch = Self { folder, sweeper };
        DirBuilder::new().mode(0o700).create(&scratch.folder).map_err(unusable)?;
        Ok(scratch)
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Copies the log of each node into a directory, as `CLUSTER-NODE.log`.
    pub(super) fn copy_logs(&self, to: &Path) -> Result<(), Failure> {
        std::fs::create_dir_all(to).map_err(DevError::io(to.display()))?;
        for cluster in clusters(&self.folder)? {
            let name = cluster.root().file_name().unwrap_or_default().to_string_lossy();
            for node in cluster.state()?.nodes {
                let (log, copy) = (node.log_file(cluster.root()), to.join(format!("{name}-{}.log", node.name)));
                if log.exists() {
                    std::fs::copy(log, &copy).map_err(DevError::io(copy.display()))?;
                }
            }
        }
        Ok(())
    }

    /// Kills all nodes, and deletes the folder.
    pub(super) fn remove(self) -> Result<(), Failure> {
        sweep(&self.folder)
    }
}

impl Drop for Scratch {
    /// Closes the pipe, and waits until the sweeper has removed whatever is left.
    fn drop(&mut self) {
        let _ = self.sweeper.wait();
    }
}

/// The work of the sweeper.
pub(super) fn sweep_when_orphaned(folder: &Path) -> Result<(), Failure> {
    let id = folder.file_name().and_then(|name| name.to_str()?.strip_prefix(PREFIX));
    if id.is_none_or(|id| Uuid::parse_str(id).is_err()) {
        return Err(wrong(format!("{} is not the folder of a drill", folder.display())));
    }
    io::copy(&mut io::stdin(), &mut io::sink()).map_err(failed)?;
    sweep(folder)
}

fn sweep(folder: &Path) -> Result<(), Failure> {
    if !folder.exists() {
        return Ok(());
    }
    kill_unrecorded(folder);
    // One cluster that cannot be removed must not keep the others running.
    let purged: Vec<_> = clusters(folder)?.iter().map(Cluster::purge).collect();
    // A process that was just starting had no command line the first time.
    kill_unrecorded(folder);
    let removed = std::fs::remove_dir_all(folder).map_err(DevError::io(folder.display()));
    // If everything is gone, it does not matter that such a process was in the way.
    Ok(removed.or_else(|error| purged.into_iter().collect::<Result<(), _>>().and(Err(error)))?)
}

/// Kills the processes that no file has to name, and waits for their end: a command of the manual, and a node that had just started when the
/// drill was killed. Either could reach the next cluster on the same ports.
fn kill_unrecorded(folder: &Path) {
    let Ok(processes) = std::fs::read_dir("/proc") else { return };
    let mut killed = Vec::new();
    for process in processes.flatten() {
        // Looked at again once it is open, in case its id has been given to another process.
        if let Some(pid) = process.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?))
            && belongs_to(&process.path(), folder)
            && let Ok(handle) = pidfd_open(pid, PidfdFlags::empty())
            && belongs_to(&process.path(), folder)
        {
            // It may have ended by itself.
            let _ = pidfd_send_signal(&handle, Signal::KILL);
            killed.push(process.path());
        }
    }
    let deadline = Instant::now() + DEV_STOP_TIMEOUT;
    while killed.iter().any(|process| belongs_to(process, folder)) && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Whether the process in this directory of `/proc` is a node with its configuration in the folder, or a command that the drill runs there.
fn belongs_to(process: &Path, folder: &Path) -> bool {
    let line = std::fs::read(process.join("cmdline")).unwrap_or_default();
    let mut from_option = line.split(|byte| *byte == 0).skip_while(|word| *word != b"--config");
    let is_node = from_option.nth(1).is_some_and(|file| Path::new(OsStr::from_bytes(file)).starts_with(folder));
    let is_inside = process.join("cwd").read_link().is_ok_and(|cwd| cwd == folder);
    is_node || (is_inside && process.join("exe").read_link().ok() == Path::new("/proc/self/exe").read_link().ok())
}

fn clusters(folder: &Path) -> Result<Vec<Cluster>, DevError> {
    let mut clusters = Vec::new();
    for entry in std::fs::read_dir(folder).map_err(DevError::io(folder.display()))? {
        // Nothing is started through it, so it needs no program.
        let cluster = Cluster::new(&entry.map_err(DevError::io(folder.display()))?.path(), Path::new(""))?;
        clusters.extend(cluster.state().is_ok().then_some(cluster));
    }
    Ok(clusters)
}
