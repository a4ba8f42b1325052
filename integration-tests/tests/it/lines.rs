//! Writes numbered lines with the command line while nodes are killed, and checks that none is missing.

use integration_tests::kit::{TestCluster, eventually, hold_fault, stderr};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Write};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Number of different keys.
const KEYS: u64 = 97;

/// Lines that are written before each pause.
const BURST: u64 = 2_000;

/// That pause, so that writing lasts until the last fault.
const PAUSE: Duration = Duration::from_millis(25);

/// A program that writes numbered lines to the topic `job`.
pub(crate) struct Writer {
    program: Child,
    feeder: JoinHandle<()>,
    sent: Arc<AtomicU64>,
}

impl Writer {
    /// Writes lines while `goes_on` is true for the next number.
    pub(crate) fn start(cluster: &TestCluster, goes_on: impl Fn(u64) -> bool + Send + 'static) -> Self {
        let arguments = ["produce", "job", "--acks", "all", "--key-delimiter", ":"];
        let mut program = cluster.command(&arguments).spawn().expect("the program runs");
        let mut stdin = program.stdin.take().expect("piped by the harness");
        let texts = source_lines();
        let sent = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&sent);
        let feeder = std::thread::spawn(move || {
            let mut first = 0;
            while goes_on(first) {
                let mut burst = String::new();
                for number in first..first + BURST {
                    let text = &texts[usize::try_from(number).expect("fits") % texts.len()];
                    burst.push_str(&format!("k{}:{number} {text}\n", number % KEYS));
                }
                stdin.write_all(burst.as_bytes()).expect("the program reads to the end");
                first += BURST;
                count.store(first, Ordering::Relaxed);
                hold_fault(PAUSE);
            }
        });
        Self { program, feeder, sent }
    }

    /// How many lines the program has read.
    pub(crate) fn sent(&self) -> u64 {
        self.sent.load(Ordering::Relaxed)
    }

    pub(crate) fn wait_until_sent(&self, lines: u64) {
        eventually(&format!("{lines} lines are sent"), || match self.sent() {
            sent if sent >= lines => Ok(()),
            sent => Err(sent.to_string()),
        });
    }

    /// Waits until all lines are written, and checks that none is missing and that each key has its order.
    pub(crate) fn finish(self, cluster: &TestCluster) {
        self.feeder.join().expect("the feeder only writes");
        let output = self.program.wait_with_output().expect("the program ends");
        let said = stderr(&output);
        eprintln!("{said}");
        assert!(output.status.success(), "produce: {}\n{said}", output.status);
        check(cluster, self.sent.load(Ordering::Relaxed));
    }
}

fn check(cluster: &TestCluster, lines: u64) {
    let mut child = cluster
        .command(&["consume", "job", "--from", "earliest", "--until-end", "--format", "%p %k %v\\n"])
        .spawn()
        .expect("the program runs");
    let mut seen = vec![0_u32; usize::try_from(lines).expect("fits")];
    let mut last: BTreeMap<String, u64> = BTreeMap::new();
    let (mut read, mut disorder) = (0_u64, Vec::new());
    for line in BufReader::new(child.stdout.take().expect("piped by the harness")).lines() {
        let line = line.expect("the lines were UTF-8");
        let mut words = line.splitn(4, ' ');
        let (_partition, key) = (words.next(), words.next().unwrap_or_default().to_owned());
        let number: u64 = words.next().and_then(|word| word.parse().ok()).unwrap_or_else(|| panic!("{line:?}"));
        assert_eq!(key, format!("k{}", number % KEYS), "{line:?}");
        read += 1;
        let count = &mut seen[usize::try_from(number).expect("fits")];
        *count += 1;
        if *count == 1 && last.insert(key.clone(), number).is_some_and(|before| before > number) {
            disorder.push(format!("{key}: {number}"));
        }
    }
    assert!(child.wait().expect("the program ends").success());
    let missing: Vec<usize> =
        seen.iter().enumerate().filter(|(_, count)| **count == 0).map(|(n, _)| n).take(10).collect();
    eprintln!("{lines} lines sent, {read} read, {} duplicates", read.saturating_sub(lines));
    assert_eq!(missing, Vec::<usize>::new(), "lines that were acknowledged are missing");
    assert_eq!(disorder, Vec::<String>::new(), "first occurrences out of order");
}

/// Lines of text: the sources of this workspace.
fn source_lines() -> Vec<String> {
    let files = integration_tests::tidy::rust_files(&integration_tests::tidy::root()).expect("the sources are there");
    let lines = files.iter().flat_map(|file| file.source.text.lines());
    let lines: Vec<String> = lines.map(str::to_owned).collect();
    assert!(lines.len() > 10_000);
    lines
}
