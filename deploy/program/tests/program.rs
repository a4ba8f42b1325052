//! Tests of what the built program says about itself: its version, its documentation and its metrics.

use protocol::metrics::{self, Kind};
use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is two levels below the root")
}

/// The program, without the environment variables that would configure it.
fn seawall() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_seawall"));
    command.env_clear();
    command
}

fn stdout_of(command: &mut Command) -> String {
    let output = command.output().expect("the command starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("it prints UTF-8")
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
    entries.map(|entry| entry.expect("the folder is readable").path()).collect()
}

fn name_of(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

#[test]
fn the_version_names_the_commit() {
    let archived = read(&root().join("deploy/program/archived-commit"));
    let commit = if !archived.starts_with('$') {
        archived[..12].to_owned()
    } else if root().join(".git").exists() {
        stdout_of(Command::new("git").current_dir(root()).args(["rev-parse", "HEAD"]))[..12].to_owned()
    } else {
        "unknown".to_owned()
    };
    let version = stdout_of(seawall().arg("--version")).replace(", modified", "");
    assert_eq!(version, format!("seawall {} (commit {commit})\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn the_reference_is_up_to_date() {
    let fresh = tempfile::tempdir().expect("a temporary folder");
    stdout_of(seawall().args(["docs", "reference"]).arg(fresh.path()));
    let committed = root().join("docs/reference");
    let pages = [entries(fresh.path()), entries(&committed)].concat();
    let text = |folder: &Path, name: &str| std::fs::read_to_string(folder.join(name)).ok();
    let stale: BTreeSet<&str> = pages
        .iter()
        .map(|page| name_of(page))
        .filter(|name| text(fresh.path(), name) != text(&committed, name))
        .collect();
    assert!(
        stale.is_empty(),
        "{stale:?} in docs/reference differ from the code. Rewrite them with: cargo run -- docs reference docs/reference"
    );
}

#[test]
fn every_command_has_a_manual_page() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    stdout_of(seawall().args(["docs", "man"]).arg(folder.path()));
    let reference = read(&root().join("docs/reference/commands.md"));
    let headings =
        reference.lines().filter_map(|line| line.strip_prefix("##")).map(|line| line.trim_start_matches(['#', ' ']));
    let commands = headings.filter(|heading| heading.starts_with("seawall ")).chain(["seawall"]);
    let expected: BTreeSet<String> = commands.map(|command| format!("{}.1", command.replace(' ', "-"))).collect();
    assert_eq!(entries(folder.path()).iter().map(|page| name_of(page).to_owned()).collect::<BTreeSet<_>>(), expected);
    assert!(read(&folder.path().join("seawall-topic-create.1")).contains(r"\-\-partitions"));
}

/// Collects the string literals that look like names of metrics, from all code that is neither a test nor the table.
fn collect_metric_names(folder: &Path, found: &mut BTreeSet<String>) {
    for path in entries(folder) {
        let name = name_of(&path);
        if name.starts_with('.') || ["target", "integration-tests", "fuzz", "tests", "tests.rs"].contains(&name) {
            continue;
        }
        if path.is_dir() {
            collect_metric_names(&path, found);
        } else if name.ends_with(".rs") && !path.ends_with("protocol/src/metrics.rs") {
            let text = read(&path);
            let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
            let literals = code.split("\"seawall_").skip(1).filter_map(|rest| rest.split('"').next());
            found.extend(literals.map(|rest| format!("seawall_{rest}")));
        }
    }
}

#[test]
fn the_table_has_exactly_the_metrics_that_the_code_names() {
    let mut in_code = BTreeSet::new();
    collect_metric_names(root(), &mut in_code);
    let in_table: BTreeSet<String> = metrics::all().map(|metric| metric.name.to_owned()).collect();
    assert_eq!(in_table.len(), metrics::all().count(), "a metric is in protocol/src/metrics.rs twice");
    let missing: Vec<_> = in_code.difference(&in_table).collect();
    assert!(missing.is_empty(), "add {missing:?} to protocol/src/metrics.rs");
    let unused: Vec<_> = in_table.difference(&in_code).collect();
    assert!(unused.is_empty(), "protocol/src/metrics.rs has {unused:?}, which no code reports");
}

/// A single node that is killed when the test ends.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_until<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        if let Some(result) = attempt() {
            return result;
        }
        assert!(Instant::now() < deadline, "still waiting for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

#[test]
fn a_node_reports_its_metrics_with_the_help_type_and_labels_of_the_table() {
    let data = tempfile::tempdir().expect("a temporary folder");
    let mut start = seawall();
    start.args(["standalone", "--listen", "127.0.0.1:0", "-X", "metrics.listen=127.0.0.1:0", "-X", "log.level=error"]);
    let mut node = Node(start.arg("--data-dir").arg(data.path()).stdout(Stdio::piped()).spawn().expect("it starts"));
    let mut welcome = BufReader::new(node.0.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let mut printed = |name: &str| {
        let value = welcome.find_map(|line| Some(line.trim().strip_prefix(name)?.trim().to_owned()));
        value.unwrap_or_else(|| panic!("the node ended without printing {name}"))
    };
    let (bootstrap, url) = (printed("bootstrap"), printed("metrics"));
    let address = url.trim_start_matches("http://").trim_end_matches("/metrics");

    stdout_of(seawall().args(["-b", &bootstrap, "topic", "create", "events", "--partitions", "1", "--replicas", "1"]));
    let mut producer =
        seawall().args(["-b", &bootstrap, "produce", "events"]).stdin(Stdio::piped()).spawn().expect("it starts");
    producer.stdin.take().expect("it is piped").write_all(b"one\n").expect("it reads its input");
    assert!(producer.wait().expect("it ends").success());

    // The lag of groups is on the page from the second request on.
    let page = wait_until("the lag of groups", || {
        let page = deploy::http::get(address, "/metrics").ok()?.body;
        page.contains("\nseawall_broker_groups_unmeasured ").then_some(page)
    });
    assert!(page.contains("\nseawall_broker_produce_batches_total{"), "{page}");
    for sample in page.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        check_sample(&page, sample);
    }
}

fn check_sample(page: &str, sample: &str) {
    let (name, rest) = sample.split_at(sample.find(['{', ' ']).expect("a sample has a value"));
    let family = ["_bucket", "_sum", "_count"].iter().find_map(|suffix| metrics::find(name.strip_suffix(suffix)?));
    let family = family.filter(|metric| matches!(metric.kind, Kind::Histogram | Kind::Summary));
    let metric = metrics::find(name).or(family).unwrap_or_else(|| panic!("add {name} to protocol/src/metrics.rs"));
    assert!(page.contains(&metric.header()), "the page lacks these lines:\n{}", metric.header());
    let pairs = rest.trim_start_matches('{').split("\",").filter_map(|pair| pair.split_once("=\""));
    let labels: Vec<&str> = pairs.map(|(label, _)| label).filter(|label| !["le", "quantile"].contains(label)).collect();
    assert_eq!(labels, metric.labels, "{sample}");
}
