//! Stops a cluster whose test has been killed. Nodes have process groups of their own, so Ctrl-C does not reach them.

use super::seawall;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Stdio};

/// A process that waits for its input to close, as it does when this process ends. Dropping it calls it off.
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn start(program: &str, data_dir: &Path) -> Self {
        let mut command = seawall(Path::new("sh"));
        command.args(["-c", r#"read -r _; exec "$0" dev stop --data-dir "$1""#, program]).arg(data_dir);
        command.env("XDG_STATE_HOME", data_dir).process_group(0);
        Self(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("sh starts"))
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
