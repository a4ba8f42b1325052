//! Starts, finds and signals the processes of a dev cluster. Process ids are reused, so a process is identified by its start time and the boot
//! of the machine, too: no other process is ever signalled.

pub use rustix::process::Signal;
use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

/// Identifies a process, also after it has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessId {
    pub pid: i32,
    /// Start time, in clock ticks since boot.
    pub start_ticks: u64,
    pub boot_id: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    Running,
    /// It was stopped by SIGSTOP.
    Paused,
    Gone,
}

/// Starts a program in its own process group, and appends its output to `log`. Environment variables that configure nodes are not passed
/// on.
pub fn spawn(program: &Path, arguments: &[&str], log: &Path) -> io::Result<ProcessId> {
    let output = File::options().create(true).append(true).open(log)?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        .env("RUST_BACKTRACE", "1")
        .process_group(0);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with(crate::config::ENV_PREFIX) {
            command.env_remove(name);
        }
    }
    let mut child = command.spawn()?;
    let pid = i32::try_from(child.id()).map_err(|_| io::Error::other("the process id is out of range"))?;
    // The child's entry in /proc exists until the thread below has reaped it, even if the child ends at once.
    let stat = read_stat(pid)?.ok_or_else(|| io::Error::other("the process has no entry in /proc"))?;
    std::thread::Builder::new().name(format!("reap-{pid}")).spawn(move || child.wait())?;
    Ok(ProcessId { pid, start_ticks: stat.start_ticks, boot_id: boot_id()? })
}

impl ProcessId {
    pub fn state(&self) -> ProcessState {
        if !boot_id().is_ok_and(|boot| boot == self.boot_id) {
            return ProcessState::Gone;
        }
        match read_stat(self.pid) {
            Ok(Some(stat)) if stat.start_ticks == self.start_ticks => match stat.state {
                'T' | 't' => ProcessState::Paused,
                // The first thread may have ended while others still run and use the ports.
                'Z' | 'X' | 'x' if threads(self.pid) > 1 => ProcessState::Running,
                'Z' | 'X' | 'x' => ProcessState::Gone,
                _ => ProcessState::Running,
            },
            _ => ProcessState::Gone,
        }
    }

    /// Sends a signal; false if the process has ended. Errors: the signal is not permitted.
    pub fn signal(&self, signal: Signal) -> io::Result<bool> {
        let Some(pid) = Pid::from_raw(self.pid) else { return Ok(false) };
        // Opened before the start time is compared: it still refers to the same process if the id is reused afterwards.
        let handle = match pidfd_open(pid, PidfdFlags::empty()) {
            Ok(handle) => handle,
            Err(rustix::io::Errno::SRCH) => return Ok(false),
            Err(error) => return Err(error.into()),
        };
        if self.state() == ProcessState::Gone {
            return Ok(false);
        }
        match pidfd_send_signal(&handle, signal) {
            Ok(()) => Ok(true),
            Err(rustix::io::Errno::SRCH) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

struct Stat {
    state: char,
    start_ticks: u64,
}

fn threads(pid: i32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, |tasks| tasks.count())
}

/// Reads `/proc/PID/stat`; None if there is no such process.
fn read_stat(pid: i32) -> io::Result<Option<Stat>> {
    match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
        Ok(text) => parse_stat(&text).map(Some).ok_or_else(|| io::Error::other("cannot parse /proc/PID/stat")),
        Err(error) if error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(3) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Parses the fields after the name of the command, which may contain spaces and parentheses (proc(5)).
fn parse_stat(text: &str) -> Option<Stat> {
    let (_, rest) = text.rsplit_once(')')?;
    let mut fields = rest.split_whitespace();
    let state = fields.next()?.chars().next()?;
    // The start time is field 22 of the line, and the state that was read above is field 3.
    let start_ticks = fields.nth(18)?.parse().ok()?;
    Some(Stat { state, start_ticks })
}

fn boot_id() -> io::Result<String> {
    Ok(std::fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::{Duration, Instant};

    fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(20);
        while !condition() {
            assert!(Instant::now() < deadline, "not {what} in time");
            std::thread::sleep(crate::limits::POLL_INTERVAL);
        }
    }

    #[test]
    fn a_process_is_paused_resumed_and_killed() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let process = spawn(Path::new("/bin/sleep"), &["600"], &dir.path().join("log")).expect("sleep starts");
        assert_eq!(process.state(), ProcessState::Running);
        assert!(process.signal(Signal::STOP).expect("permitted"));
        wait_until("paused", || process.state() == ProcessState::Paused);
        assert!(process.signal(Signal::CONT).expect("permitted"));
        wait_until("running", || process.state() == ProcessState::Running);
        assert!(process.signal(Signal::KILL).expect("permitted"));
        wait_until("gone", || process.state() == ProcessState::Gone);
        assert!(!process.signal(Signal::KILL).expect("no error"));
    }

    #[test]
    fn a_reused_process_id_is_recognized() {
        let pid = i32::try_from(std::process::id()).expect("a pid");
        let me = ProcessId { pid, start_ticks: 1, boot_id: boot_id().expect("Linux") };
        assert_eq!(me.state(), ProcessState::Gone);
        assert!(!me.signal(Signal::KILL).expect("no error"), "no signal is sent");
    }

    #[test]
    fn a_command_name_may_contain_parentheses() {
        let line = "7 (a) R (b) S 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16 17 18 4242 20";
        let stat = parse_stat(line).expect("a valid line");
        assert_eq!((stat.state, stat.start_ticks), ('S', 4242));
        assert!(parse_stat("7 (a").is_none());
    }
}
