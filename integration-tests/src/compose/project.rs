//! An instance of `deploy/compose/three-dc.yaml`, with the commands that docs/operations/compose.md gives to operators.

use super::Failure;
use crate::kit::{sh, stderr, within_patience};
use crate::tidy;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The project. It works with both versions of Docker Compose.
#[derive(Debug, Clone)]
pub struct Project {
    name: String,
    file: PathBuf,
    compose: Vec<String>,
}

/// Why Docker cannot be used, if so.
pub fn refusal() -> Option<Failure> {
    sh("docker", &["version", "--format", "{{.Server.Version}}"]).err()
}

impl Project {
    /// The project with this name. Nothing is started.
    ///
    /// # Errors
    /// Docker Compose is missing.
    pub fn named(name: &str) -> Result<Self, Failure> {
        let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let compose = if sh("docker-compose", &["version"]).is_ok() {
            words(&["docker-compose"])
        } else {
            sh("docker", &["compose", "version"])
                .map_err(|why| format!("neither docker-compose nor its plugin: {why}"))?;
            words(&["docker", "compose"])
        };
        Ok(Self { name: name.to_owned(), file: tidy::root().join("deploy/compose/three-dc.yaml"), compose })
    }

    /// Its name.
    pub fn name(&self) -> &str {
        &self.name
    }

    fn compose(&self, arguments: &[&str]) -> Result<String, Failure> {
        let file = self.file.to_string_lossy();
        let mut words: Vec<&str> = self.compose[1..].iter().map(String::as_str).collect();
        words.extend(["-p", &self.name, "-f", &file]);
        words.extend(arguments);
        sh(&self.compose[0], &words)
    }

    /// Starts everything.
    ///
    /// # Errors
    /// Compose fails, for example because another project uses the same networks.
    pub fn up(&self) -> Result<(), Failure> {
        self.compose(&["up", "-d", "--no-build"]).map(drop)
    }

    /// Removes everything, volumes included.
    ///
    /// # Errors
    /// Compose fails.
    pub fn remove(&self) -> Result<(), Failure> {
        self.compose(&["down", "-v", "-t", "0", "--remove-orphans"]).map(drop)
    }

    /// Kills both containers of a data centre.
    ///
    /// # Errors
    /// Compose fails.
    pub fn kill(&self, dc: u32) -> Result<(), Failure> {
        let [controller, broker] = nodes(dc);
        self.compose(&["kill", &controller, &broker]).map(drop)
    }

    /// Starts both containers of a data centre.
    ///
    /// # Errors
    /// Compose fails.
    pub fn start(&self, dc: u32) -> Result<(), Failure> {
        let [controller, broker] = nodes(dc);
        self.compose(&["start", &controller, &broker]).map(drop)
    }

    /// Cuts a data centre off.
    ///
    /// # Errors
    /// Compose or the router fails.
    pub fn cut(&self, dc: u32) -> Result<(), Failure> {
        self.compose(&["exec", "-T", "wan", "wan", "cut", &format!("dc{dc}")]).map(drop)
    }

    /// Reconnects a data centre.
    ///
    /// # Errors
    /// Compose or the router fails.
    pub fn heal(&self, dc: u32) -> Result<(), Failure> {
        self.compose(&["exec", "-T", "wan", "wan", "heal", &format!("dc{dc}")]).map(drop)
    }

    /// The id of a service's container.
    ///
    /// # Errors
    /// There is none.
    pub fn container(&self, service: &str) -> Result<String, Failure> {
        let filter = |label: &str, value: &str| format!("label=com.docker.compose.{label}={value}");
        let (project, service) = (filter("project", &self.name), filter("service", service));
        let id = sh("docker", &["ps", "-aq", "--no-trunc", "--filter", &project, "--filter", &service])?;
        let id = id.trim();
        if id.is_empty() || id.contains('\n') {
            Err(format!("{service}: containers {id:?}"))
        } else {
            Ok(id.to_owned())
        }
    }

    /// The process id of a service's container, 0 if it is not running.
    ///
    /// # Errors
    /// Docker fails.
    pub fn pid(&self, service: &str) -> Result<u32, Failure> {
        let id = self.container(service)?;
        let pid = sh("docker", &["inspect", "-f", "{{.State.Pid}}", &id])?;
        pid.trim().parse().map_err(|_| format!("{service}: pid {pid:?}"))
    }

    /// Waits until both containers of a data centre have stopped.
    ///
    /// # Errors
    /// That takes too long.
    pub fn is_down(&self, dc: u32) -> Result<(), Failure> {
        within_patience(&format!("dc{dc} is down"), || {
            for node in nodes(dc) {
                match self.pid(&node)? {
                    0 => {}
                    pid => return Err(format!("{node} is still process {pid}")),
                }
            }
            Ok(())
        })
    }

    /// Whether a service reaches the HTTP port of an address. Runs `seawall healthcheck` in its container.
    ///
    /// # Errors
    /// The command cannot be run or has an unexpected result.
    pub fn reaches(&self, service: &str, address: &str) -> Result<bool, Failure> {
        let id = self.container(service)?;
        let url = format!("http://{address}/healthz");
        let probe = Command::new("docker").args(["exec", &id, "seawall", "healthcheck", &url]).output();
        let probe = probe.map_err(|error| format!("docker exec: {error}"))?;
        match probe.status.code() {
            Some(0) => Ok(true),
            Some(7) => Ok(false),
            _ => Err(format!("{service} probes {address}: {}", stderr(&probe))),
        }
    }

    /// Copies a broker's data directory into a folder.
    ///
    /// # Errors
    /// Docker fails.
    pub fn copy_data(&self, dc: u32, into: &Path) -> Result<PathBuf, Failure> {
        let id = self.container(&format!("broker-{dc}"))?;
        let from = format!("{id}:/var/lib/seawall/broker-{dc}");
        sh("docker", &["cp", &from, &into.to_string_lossy()])?;
        Ok(into.join(format!("broker-{dc}")))
    }

    /// The last lines of every log.
    pub fn last_lines(&self) -> String {
        self.compose(&["logs", "--no-color", "--tail=40"]).unwrap_or_else(|why| why)
    }
}

/// The services of a data centre.
pub fn nodes(dc: u32) -> [String; 2] {
    [format!("controller-{dc}"), format!("broker-{dc}")]
}
