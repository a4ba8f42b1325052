//! The clock of one drill, and its recording while it grows. It also shows the latest step on a terminal.

use ::drill::{Check, Disruption, Event, EventKind, Pause, Recording};
use client::cli::StatusLine;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

#[derive(Debug, Clone)]
pub(super) struct Journal(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// When the workload began. Before that, when the drill did.
    zero: Mutex<Instant>,
    recording: Mutex<Recording>,
    /// None once the drill has ended.
    status: Mutex<Option<StatusLine>>,
}

impl Journal {
    pub(super) fn new(recording: Recording) -> Self {
        let (zero, status) = (Mutex::new(Instant::now()), Mutex::new(Some(StatusLine::new())));
        Self(Arc::new(Shared { zero, recording: Mutex::new(recording), status }))
    }

    /// Sets the clock to 0, and moves all earlier events there.
    pub(super) fn begin(&self) {
        *self.0.zero.lock() = Instant::now();
        self.edit(|recording| {
            recording.events.iter_mut().for_each(|event| event.at = Duration::ZERO);
            recording.subject.began = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string();
        });
    }

    pub(super) fn now(&self) -> Duration {
        self.0.zero.lock().elapsed()
    }

    pub(super) fn edit<T>(&self, change: impl FnOnce(&mut Recording) -> T) -> T {
        change(&mut self.0.recording.lock())
    }

    /// Says what the drill is doing, without recording it.
    pub(super) fn step(&self, text: &str) {
        if let Some(status) = &*self.0.status.lock() {
            status.show(&format!("  {text}"));
        }
    }

    pub(super) fn event(&self, kind: EventKind, text: impl Into<String>) {
        let event = Event::new(self.now(), kind, text);
        self.step(&event.text);
        self.edit(|recording| recording.events.push(event));
    }

    /// Notes that something which may pause writes begins now, and returns the time.
    pub(super) fn disruption(&self, name: &str, pause: Pause) -> Duration {
        let at = self.now();
        self.edit(|recording| recording.disruptions.push(Disruption { name: name.to_owned(), at, pause }));
        at
    }

    /// Notes something that shows whether the fault has taken effect.
    pub(super) fn evidence(&self, what: impl Into<String>, holds: bool, detail: impl Into<String>) {
        self.edit(|recording| recording.evidence.push(Check::new(what, holds, detail)));
    }

    /// Notes something that has to hold for the drill to pass, and returns whether it does.
    pub(super) fn check(&self, what: impl Into<String>, holds: bool, detail: impl Into<String>) -> bool {
        self.edit(|recording| recording.checks.push(Check::new(what, holds, detail)));
        holds
    }

    /// The same for the outcome of a wait.
    pub(super) fn outcome(&self, what: impl Into<String>, outcome: Result<(), String>) -> bool {
        self.check(what, outcome.is_ok(), outcome.err().unwrap_or_default())
    }

    pub(super) fn end(&self) -> Recording {
        self.0.status.lock().take();
        let mut recording = self.edit(std::mem::take);
        // A command is noted when it has ended, with the time at which it began.
        recording.events.sort_by_key(|event| event.at);
        recording
    }
}
