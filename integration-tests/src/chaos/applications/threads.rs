//! Runs the applications against real processes. Each worker has a thread, and each of its incarnations a runtime of
//! its own. Dropping that runtime closes the client's connections without a goodbye, as the death of a process does.

use super::worker::Worker;
use super::{Applications, Feature, INPUT, Setup};
use crate::chaos::history::RunHistory;
use crate::chaos::workload::Target;
use crate::kit::{PATIENCE, within_patience};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// What the test's writer of [`INPUT`] writes: about 50 records a second.
pub fn input_target() -> Target {
    Target { pause: Duration::from_millis(20), ..Target::new(INPUT.topic, INPUT.partitions, 4) }
}

/// The applications while their workers run.
pub struct Running {
    applications: Arc<Applications>,
    threads: Vec<JoinHandle<()>>,
}

impl Running {
    /// Prepares the cluster and starts the workers. The topic [`INPUT`] must exist, and `history` must watch it.
    ///
    /// # Errors
    /// The cluster cannot be prepared in time.
    pub fn start(
        runtime: &Runtime,
        history: &RunHistory,
        bootstrap: String,
        features: &[Feature],
        seed: u64,
    ) -> Result<Self, String> {
        let applications = Applications::new(Setup {
            features: features.to_vec(),
            seed,
            bootstrap,
            recorder: Arc::clone(&history.recorder),
            input: INPUT.topic,
            input_keys: (0..INPUT.partitions).map(|partition| history.key(INPUT.topic, partition)).collect(),
            log: Box::new(|line| eprintln!("{line}")),
        });
        in_time(runtime, "the cluster is prepared for the applications", applications.prepare())?;
        let spawn = |worker| {
            let applications = Arc::clone(&applications);
            std::thread::spawn(move || keep_running(worker, &applications))
        };
        let threads = applications.workers().into_iter().map(spawn).collect();
        Ok(Self { applications, threads })
    }

    /// Waits until every application has committed something. Call it after the last fault, while the input is written.
    ///
    /// # Errors
    /// One makes no progress in time.
    pub fn await_progress(&self) -> Result<(), String> {
        self.applications.faults_ended();
        within_patience("every application commits after the last fault", || match self.applications.stalled() {
            stalled if stalled.is_empty() => Ok(()),
            stalled => Err(format!("no progress of {stalled:?}")),
        })
    }

    /// Waits until the groups have handled all input. Call it once the input's writer has stopped.
    ///
    /// # Errors
    /// That takes too long.
    pub fn catch_up(&self, runtime: &Runtime) -> Result<(), String> {
        in_time(runtime, "the groups have committed the end of their input", self.applications.catch_up())
    }

    /// Stops the workers and waits until they have ended.
    ///
    /// # Panics
    /// When a worker panicked.
    pub fn stop(&mut self) {
        self.applications.stop();
        for thread in self.threads.drain(..) {
            thread.join().expect("no worker panics");
        }
    }

    /// Makes the final reads, after [`Running::stop`].
    ///
    /// # Errors
    /// They take too long, or a client has met an error that no fault justifies.
    pub fn read_back(&self, runtime: &Runtime) -> Result<(), String> {
        let read = in_time(runtime, "all transactions have ended and are read", self.applications.read_back());
        let errors: Vec<String> = self.applications.errors().into_iter().chain(read.err()).collect();
        if errors.is_empty() { Ok(()) } else { Err(errors.join("; ")) }
    }
}

impl Drop for Running {
    /// Ends the workers of a test that fails early.
    fn drop(&mut self) {
        self.applications.stop();
    }
}

fn keep_running(mut worker: Worker, applications: &Applications) {
    while !applications.is_stopping() {
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime starts");
        runtime.block_on(worker.restart().run(applications, std::future::ready(())));
    }
}

fn in_time(runtime: &Runtime, what: &str, work: impl Future<Output = ()>) -> Result<(), String> {
    let outcome = runtime.block_on(async { tokio::time::timeout(PATIENCE, work).await });
    outcome.map_err(|_| format!("gave up waiting until {what}"))
}
