//! Names the figures of the simulation, and gives them their units.

use super::simulation::Tally;
use crate::bench::goals::{Bound, Goal};
use protocol::timers::Timers;
use std::time::Duration;

/// Adds the figures about one subject to the result.
pub(super) struct Figures<'a> {
    goals: &'a mut Vec<Goal>,
    subject: &'a str,
}

impl<'a> Figures<'a> {
    pub(super) fn new(goals: &'a mut Vec<Goal>, subject: &'a str) -> Self {
        Self { goals, subject }
    }

    fn push(&mut self, what: &str, measured: f64, unit: &'static str, wanted: Option<Bound>) {
        self.goals.push(Goal::new(format!("{}: {what}", self.subject), measured, unit, wanted));
    }

    pub(super) fn add(&mut self, what: &str, measured: f64, unit: &'static str) {
        self.push(what, measured, unit, None);
    }

    pub(super) fn count(&mut self, what: &str, count: usize) {
        self.add(what, count as f64, "");
    }

    pub(super) fn size(&mut self, what: &str, bytes: usize) {
        self.add(what, bytes as f64 / 1e6, "MB");
    }

    pub(super) fn time(&mut self, what: &str, time: Duration) {
        self.add(what, milliseconds(time), "ms");
    }

    /// What the batches of one event have cost.
    pub(super) fn batches(&mut self, tally: &Tally, timers: Timers) {
        self.count("facts", tally.facts);
        self.count("batches", tally.batches);
        self.size("fed to each broker", tally.bytes);
        self.time("deciding", tally.deciding);
        self.time("applying, on each node", tally.applying);
        self.longest_step(tally, timers);
    }

    /// No heartbeat is answered while a batch is decided, so that must take less than a lease.
    pub(super) fn longest_step(&mut self, tally: &Tally, timers: Timers) {
        let lease = Bound::AtMost(timers.lease_ms as f64);
        self.push("longest step", milliseconds(tally.longest_step), "ms", Some(lease));
    }
}

pub(super) fn milliseconds(time: Duration) -> f64 {
    time.as_secs_f64() * 1000.0
}
