//! A Prometheus server with the shipped rules, on a free port. It is stopped when dropped.
//!
//! Waiting times (`for:`) are removed and all ranges shortened, so that an alert fires after seconds.

use crate::kit::{page_is_ok, sh, within_patience};
use deploy::dev::layout::Node;
use deploy::http;
use serde_json::Value;
use std::fmt::Write as _;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The range that replaces longer ones.
pub const RANGE: &str = "10s";

/// A running server.
#[derive(Debug)]
pub struct Prometheus {
    process: Child,
    address: String,
}

/// Why Prometheus cannot be run on this machine, or None if it can.
pub fn refusal() -> Option<String> {
    sh("prometheus", &["--version"]).err()
}

/// The alert rules without their `for:` delays, and with shortened ranges.
pub fn shortened(rules: &str) -> String {
    let lines = rules.lines().filter(|line| !line.trim_start().starts_with("for:"));
    lines.fold(String::new(), |text, line| text + &line.replace("[5m]", &format!("[{RANGE}]")) + "\n")
}

/// A configuration that scrapes these nodes every second, labelled as the shipped one does.
pub fn configuration(nodes: &[Node]) -> String {
    let mut text =
        "global: {scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s}\nrule_files: [alerts.yaml]\n\
                    scrape_configs:\n  - job_name: seawall\n    static_configs:\n"
            .to_owned();
    for node in nodes {
        let (role, dc) = (node.name.role, &node.dc);
        let labels = format!("{{role: {role}, node: {}, dc: {dc}}}", node.name);
        let _ = writeln!(text, "      - {{targets: [\"{}\"], labels: {labels}}}", node.metrics());
    }
    text
}

impl Prometheus {
    /// Starts the installed `prometheus` program, with its files in `folder`.
    ///
    /// # Errors
    /// When it is not installed, refuses its files, or does not become ready.
    pub fn start(folder: &Path, rules: &str, nodes: &[Node]) -> Result<Self, String> {
        let file = |name: &str, text: &str| {
            let path = folder.join(name);
            std::fs::write(&path, text).map(|()| path.to_string_lossy().into_owned()).map_err(|error| error.to_string())
        };
        file("alerts.yaml", &shortened(rules))?;
        let config = file("prometheus.yaml", &configuration(nodes))?;
        let port = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr()).map_err(|e| e.to_string())?;
        let address = port.to_string();
        let log = std::fs::File::create(folder.join("prometheus.log")).map_err(|error| error.to_string())?;
        let data = folder.join("data").to_string_lossy().into_owned();
        let process = Command::new("prometheus")
            .args([format!("--config.file={config}"), format!("--storage.tsdb.path={data}")])
            .arg(format!("--web.listen-address={address}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .map_err(|error| format!("prometheus: {error}"))?;
        let server = Self { process, address };
        within_patience("prometheus is ready", || page_is_ok(&server.address, "/-/ready"))?;
        Ok(server)
    }

    fn get(&self, path: &str) -> Result<Value, String> {
        let answer = http::get(&self.address, path).map_err(|error| format!("{path}: {error}"))?;
        let value: Value = serde_json::from_str(&answer.body).map_err(|error| format!("{path}: {error}"))?;
        if value["status"] == "success" { Ok(value["data"].clone()) } else { Err(format!("{path}: {}", answer.body)) }
    }

    /// How many series an expression returns.
    ///
    /// # Errors
    /// Prometheus refuses the expression.
    pub fn query(&self, expression: &str) -> Result<usize, String> {
        let found = self.get(&format!("/api/v1/query?query={}", escaped(expression)))?;
        Ok(found["result"].as_array().map_or(0, Vec::len))
    }

    /// The names of the firing alerts.
    ///
    /// # Errors
    /// Prometheus does not answer.
    pub fn firing(&self) -> Result<Vec<String>, String> {
        let found = self.get("/api/v1/alerts")?;
        let alerts = found["alerts"].as_array().cloned().unwrap_or_default();
        let firing = alerts.iter().filter(|alert| alert["state"] == "firing");
        let mut names: Vec<String> =
            firing.filter_map(|a| a["labels"]["alertname"].as_str().map(str::to_owned)).collect();
        names.sort();
        names.dedup();
        Ok(names)
    }

    /// Waits until, of the `watched` alerts, exactly the `expected` ones fire.
    ///
    /// # Errors
    /// That takes too long.
    pub fn await_firing(&self, watched: &[&str], expected: &[&str], when: &str) -> Result<(), String> {
        let what = format!("of {watched:?}, {expected:?} fire {when}");
        within_patience(&what, || {
            let firing = self.firing()?;
            let is_right = |alert: &&str| firing.iter().any(|name| name == alert) == expected.contains(alert);
            if watched.iter().all(is_right) { Ok(()) } else { Err(format!("{firing:?} fire")) }
        })?;
        println!("{what}");
        Ok(())
    }

    /// The names of all loaded rules.
    ///
    /// # Errors
    /// Prometheus does not answer.
    pub fn rules(&self) -> Result<Vec<String>, String> {
        let found = self.get("/api/v1/rules")?;
        let groups = found["groups"].as_array().cloned().unwrap_or_default();
        let rules = groups.iter().flat_map(|group| group["rules"].as_array().cloned().unwrap_or_default());
        Ok(rules.filter_map(|rule| rule["name"].as_str().map(str::to_owned)).collect())
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Escapes a value for a URL.
fn escaped(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    text.bytes().map(|byte| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_are_shortened_and_not_changed_otherwise() {
        let rules =
            "      - alert: A\n        expr: rate(x[5m]) > 0\n        for: 10s\n        labels: {severity: info}\n";
        let short = "      - alert: A\n        expr: rate(x[10s]) > 0\n        labels: {severity: info}\n";
        assert_eq!(shortened(rules), short);
        assert_eq!(escaped("sum(a{b=\"c\"}) > 0"), "sum%28a%7Bb%3D%22c%22%7D%29%20%3E%200");
    }
}
