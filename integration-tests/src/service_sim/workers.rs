//! Runs the workers of [`crate::chaos::applications`], each on a simulated host. The host is crashed after each
//! incarnation, so that a killed client sends nothing more.

use super::links::Links;
use super::record::{Law, RecordHandle};
use crate::chaos::applications::worker::Worker;
use crate::chaos::applications::{Applications, Setup};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use turmoil::Sim;

struct Host {
    name: String,
    /// Set by its incarnation when that has ended or is to be killed.
    has_exited: Rc<Cell<bool>>,
    is_up: bool,
}

/// The applications of a run, and the hosts of their workers.
pub(super) struct Workers {
    pub(super) applications: Arc<Applications>,
    /// Whether all workers have ended after they were told to stop.
    pub(super) have_stopped: Rc<Cell<bool>>,
    hosts: RefCell<Vec<Host>>,
    log: mpsc::Receiver<String>,
}

impl Workers {
    /// `setup` gets the function that adds a line to the trace of the run.
    pub(super) fn new(setup: impl FnOnce(Box<dyn Fn(String) + Send + Sync>) -> Setup) -> Self {
        let (lines, log) = mpsc::channel();
        // Sending fails only after the run is over, when nobody reads the trace.
        let applications = Applications::new(setup(Box::new(move |line| drop(lines.send(line)))));
        Self { applications, have_stopped: Rc::default(), hosts: RefCell::default(), log }
    }

    /// Adds a host for each worker, which stays down until [`Workers::supervise`] starts it. Returns their names.
    pub(super) fn add_hosts(&self, sim: &mut Sim<'_>, links: &Arc<Links>) -> Vec<String> {
        let hosts = self.applications.workers().into_iter().map(|worker| self.add_host(sim, links, worker));
        self.hosts.replace(hosts.collect());
        self.hosts.borrow().iter().map(|host| host.name.clone()).collect()
    }

    fn add_host(&self, sim: &mut Sim<'_>, links: &Arc<Links>, worker: Worker) -> Host {
        let host = Host { name: worker.name.clone(), has_exited: Rc::default(), is_up: false };
        let (applications, links, has_exited) = (self.applications.clone(), links.clone(), host.has_exited.clone());
        let worker = Rc::new(RefCell::new(worker));
        sim.host(host.name.as_str(), move || {
            let (applications, links) = (applications.clone(), links.clone());
            let (worker, has_exited) = (worker.clone(), has_exited.clone());
            async move {
                links.enter_host(&worker.borrow().name);
                let incarnation = worker.borrow_mut().restart();
                let exit = async {
                    has_exited.set(true);
                    std::future::pending().await
                };
                incarnation.run(&applications, exit).await;
                Ok(())
            }
        });
        sim.crash(host.name.as_str());
        host
    }

    /// Crashes the hosts whose incarnation has exited, and starts those that are down. Call it after each tick, once the
    /// topics exist.
    pub(super) fn supervise(&self, sim: &mut Sim<'_>) {
        let (mut hosts, is_stopping) = (self.hosts.borrow_mut(), self.applications.is_stopping());
        for host in hosts.iter_mut() {
            if host.has_exited.take() {
                sim.crash(host.name.as_str());
                host.is_up = false;
            } else if !host.is_up && !is_stopping {
                sim.bounce(host.name.as_str());
                host.is_up = true;
            }
        }
        self.have_stopped.set(is_stopping && hosts.iter().all(|host| !host.is_up));
    }

    /// Moves the applications' log lines and errors into the record of the run.
    pub(super) fn report(&self, at: Duration, record: &RecordHandle) {
        let mut record = record.borrow_mut();
        for line in self.log.try_iter() {
            record.note(at, &line);
        }
        for error in self.applications.errors() {
            record.violated(Law::ApplicationsKeepWorking, at, error);
        }
    }
}
