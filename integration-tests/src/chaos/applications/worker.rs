//! A worker stands for a client program that is started again whenever it has ended. Each start is an [`Incarnation`],
//! which either shuts down cleanly after a few seconds, or is killed in the middle of whatever it is doing.

use super::{Applications, Feature, RETRY_PAUSE, group, stream, transactions};
use crate::chaos::workload::pause;
use crate::checker::event::Process;
use crate::random::Random;
use client::Consumer;
use std::time::Duration;
use tokio::time::Instant;

/// The client number of the first worker in the history.
const FIRST_CLIENT: u32 = 2_001;

/// The shortest and the longest life of an incarnation, ms.
const LIFETIME_MS: (u64, u64) = (2_000, 9_000);

/// How many incarnations are killed, in percent.
const KILLED_PERCENT: u64 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Member,
    Observer,
    Producer,
    Pipeline,
    Auditor,
}

/// A client program that is started again and again.
#[derive(Debug)]
pub struct Worker {
    /// For example `member2`.
    pub name: String,
    role: Role,
    /// Which worker of its role it is, from 1.
    number: u32,
    /// Its latest incarnation.
    process: Process,
    random: Random,
}

/// One start of a worker.
#[derive(Debug)]
pub struct Incarnation {
    name: String,
    role: Role,
    pub(super) number: u32,
    pub(super) process: Process,
    pub(super) random: Random,
    /// When it shuts down cleanly, if that is planned.
    shuts_down_at: Option<Instant>,
}

impl Applications {
    /// The workers that the test has to run.
    pub fn workers(&self) -> Vec<Worker> {
        let roles = [
            (Role::Member, "member", 2, self.has(Feature::Group)),
            (Role::Observer, "observer", 1, self.has(Feature::Group)),
            (Role::Producer, "producer", 2, self.has(Feature::Transactions)),
            (Role::Pipeline, "pipeline", 2, self.has(Feature::Pipeline)),
            (Role::Auditor, "auditor", 1, self.has_output()),
        ];
        let mut workers = Vec::new();
        for (role, name, count, _) in roles.into_iter().filter(|(.., is_needed)| *is_needed) {
            for number in 1..=count {
                let (name, client) = (format!("{name}{number}"), FIRST_CLIENT + workers.len() as u32);
                let random = stream(self.setup.seed, &name);
                workers.push(Worker { name, role, number, process: (client, 0), random });
            }
        }
        workers
    }
}

impl Worker {
    /// The next start of this worker.
    pub fn restart(&mut self) -> Incarnation {
        self.process.1 += 1;
        Incarnation {
            name: format!("{}.{}", self.name, self.process.1),
            role: self.role,
            number: self.number,
            process: self.process,
            random: Random::new(self.random.number()),
            shuts_down_at: None,
        }
    }
}

impl Incarnation {
    /// Runs until the client has ended or is to be killed, and then awaits `exit`.
    ///
    /// The caller must destroy the runtime without running its tasks any further. Otherwise the client library would
    /// leave the group and abort the transaction in the background, which a killed process cannot do. The client is
    /// dropped only after `exit`, so a caller that cannot stop the runtime from within passes a future that never ends.
    pub async fn run(mut self, applications: &Applications, exit: impl Future<Output = ()>) {
        let lifetime = Duration::from_millis(self.random.between(LIFETIME_MS.0, LIFETIME_MS.1));
        let is_killed = self.random.chance(KILLED_PERCENT);
        self.shuts_down_at = (!is_killed).then(|| Instant::now() + lifetime);
        let name = self.name.clone();
        applications.log(format!("{name} starts as client {:?}", self.process));
        let kill = async {
            pause(lifetime).await;
            if !is_killed || applications.have_faults_ended() {
                std::future::pending::<()>().await;
            }
        };
        let mut work = Box::pin(self.work(applications));
        tokio::select! {
            biased;
            () = kill => applications.log(format!("{name} is killed")),
            outcome = &mut work => {
                if let Err(why) = outcome {
                    applications.errors.lock().push(format!("{name}: {why}"));
                }
                pause(RETRY_PAUSE).await;
            }
        }
        exit.await;
    }

    async fn work(&mut self, applications: &Applications) -> Result<(), String> {
        match self.role {
            Role::Member => group::member(applications, self).await,
            Role::Observer => group::observer(applications, self).await,
            Role::Producer => transactions::producer(applications, self).await,
            Role::Pipeline => transactions::pipeline(applications, self).await,
            Role::Auditor => transactions::auditor(applications, self).await,
        }
    }

    /// False once the client should shut down.
    pub(super) fn goes_on(&self, applications: &Applications) -> bool {
        let is_due = self.shuts_down_at.is_some_and(|at| Instant::now() >= at) && !applications.have_faults_ended();
        !is_due && !applications.is_stopping()
    }

    /// Waits for a random time between these bounds.
    pub(super) async fn pause_ms(&mut self, shortest: u64, longest: u64) {
        pause(Duration::from_millis(self.random.between(shortest, longest))).await;
    }

    pub(super) fn log(&self, applications: &Applications, what: impl std::fmt::Display) {
        applications.log(format!("{}: {what}", self.name));
    }

    /// Joins a group that reads the input topic. None if the client should shut down before that has succeeded.
    pub(super) async fn join(&self, applications: &Applications, group: &str) -> Result<Option<Consumer>, String> {
        let consumer = applications.consumer("read_committed");
        while self.goes_on(applications) {
            match consumer.subscribe(applications.setup.input, group).await {
                Ok(()) => return Ok(Some(consumer)),
                Err(error) if error.is_retriable() => applications.back_off(&format!("{}: {error}", self.name)).await,
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(None)
    }
}
