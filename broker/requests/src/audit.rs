//! The audit log: administrative changes, refused requests and failed logins, one JSON object in each line.
//!
//! Requests never wait for the audit log. If its file or topic cannot keep up, lines are dropped and counted. Identical
//! refusals are logged only once a minute, because clients keep retrying.

mod file;
mod queue;

pub use file::File;
pub(crate) use queue::Destination;
pub use queue::Queue;

use access::{Principal, ResourceType};
use parking_lot::Mutex;
use protocol::error::{ApiError, Effect};
use protocol::ids::{BrokerId, Millis};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use transport::clock;

use crate::limits;
use crate::metrics::REQUESTS_DENIED;

/// Writes down who has changed what. Cheap to clone; the default writes nothing.
#[derive(Debug, Clone, Default)]
pub struct Audit(Option<Arc<Log>>);

#[derive(Debug)]
struct Log {
    broker: BrokerId,
    queues: Vec<Queue>,
    repeats: Mutex<Repeats>,
}

/// Whom a line is about.
#[derive(Clone, Copy)]
pub(crate) struct Actor<'a> {
    pub(crate) principal: &'a Principal,
    pub(crate) address: Option<SocketAddr>,
    pub(crate) client_id: Option<&'a str>,
    /// The name of the method that it has called.
    pub(crate) method: &'static str,
}

/// A request that is refused.
pub(crate) struct Denial<'a> {
    pub(crate) actor: Actor<'a>,
    pub(crate) resource: ResourceType,
    pub(crate) name: &'a str,
}

#[derive(Debug, Serialize)]
struct Line<'a> {
    time: String,
    broker: u32,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_id: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    method: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<&'a str>,
    /// What was changed, or why not.
    #[serde(skip_serializing_if = "str::is_empty")]
    details: &'a str,
}

/// The recently logged events, for suppressing duplicates.
#[derive(Debug, Default)]
struct Repeats {
    written: BTreeMap<String, Millis>,
    cleaned_at: Millis,
}

impl Repeats {
    /// Whether to log an event: not if it was logged recently. If the table is full, the event is dropped and counted.
    fn is_new(&mut self, what: String, now: Millis) -> bool {
        let is_recent = |at: &Millis| now.saturating_sub(*at) < limits::AUDIT_REPEAT_MS;
        if self.written.get(&what).is_some_and(is_recent) {
            return false;
        }
        if self.written.len() >= limits::AUDIT_REPEATS_MAX && now >= self.cleaned_at + limits::AUDIT_REPEAT_MS {
            self.cleaned_at = now;
            self.written.retain(|_, at| is_recent(at));
        }
        let has_room = self.written.len() < limits::AUDIT_REPEATS_MAX;
        if has_room {
            self.written.insert(what, now);
        } else {
            queue::count_lost(1);
        }
        has_room
    }
}

/// Truncates a client-chosen name to the length that the log keeps.
fn short(name: &str) -> &str {
    &name[..name.floor_char_boundary(limits::AUDIT_NAME_BYTES_MAX)]
}

/// As much of a text as the log keeps. It says what it lacks, so that a part of a change does not pass for the whole.
fn abridged(text: &str) -> String {
    match text.split_at(text.floor_char_boundary(limits::AUDIT_DETAILS_BYTES_MAX)) {
        (whole, "") => whole.to_owned(),
        (kept, rest) => format!("{kept}... ({} more bytes)", rest.len()),
    }
}

impl Log {
    fn write(&self, line: &Line<'_>) {
        let text = serde_json::to_string(line).expect("texts and numbers can always be written");
        self.queues.iter().for_each(|queue| queue.push(text.clone()));
    }

    fn line<'a>(&self, actor: Actor<'a>, event: &'static str) -> Line<'a> {
        let since_1970 = Duration::from_millis(u64::try_from(clock::wall_ms()).unwrap_or(0));
        Line {
            time: humantime::format_rfc3339_millis(UNIX_EPOCH + since_1970).to_string(),
            broker: self.broker.0,
            event,
            user: Some(actor.principal.to_string()),
            address: actor.address.map(|address| address.to_string()),
            client_id: actor.client_id.map(short),
            method: actor.method,
            resource: None,
            name: None,
            details: "",
        }
    }
}

impl Audit {
    /// A log with these destinations.
    pub fn new(broker: BrokerId, queues: Vec<Queue>) -> Self {
        Self((!queues.is_empty()).then(|| Arc::new(Log { broker, queues, repeats: Mutex::default() })))
    }

    /// Whether anything is written.
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Logs and counts a denied request.
    pub(crate) fn denied(&self, denial: &Denial<'_>) {
        metrics::counter!(REQUESTS_DENIED).increment(1);
        self.write_denial(denial, "denied");
    }

    /// Logs a request that was allowed only because authorization is in dry-run mode.
    pub(crate) fn would_deny(&self, denial: &Denial<'_>) {
        self.write_denial(denial, "would be denied");
    }

    fn write_denial(&self, denial: &Denial<'_>, event: &'static str) {
        let Some(log) = &self.0 else { return };
        let Denial { actor, resource, name } = *denial;
        let name = short(name);
        let what = format!("{event} {} {} {} {name}", actor.principal, actor.method, resource.name());
        if log.repeats.lock().is_new(what, clock::now()) {
            log.write(&Line { resource: Some(resource.name()), name: Some(name), ..log.line(actor, event) });
        }
    }

    /// A login has failed. The user's name is left out: people type passwords into the wrong field.
    pub(crate) fn login_failed(&self, address: Option<SocketAddr>, why: &str) {
        let Some(log) = &self.0 else { return };
        let from = address.map(|address| address.ip().to_string()).unwrap_or_default();
        if log.repeats.lock().is_new(format!("login {from} {why}"), clock::now()) {
            let actor = Actor { principal: &Principal::anonymous(), address, client_id: None, method: "" };
            log.write(&Line { user: None, details: why, ..log.line(actor, "login failed") });
        }
    }
}

/// An administrative change that is under way. It gets its line even if the client hangs up before the outcome is known.
pub struct Change<'a> {
    audit: &'a Audit,
    actor: Actor<'a>,
    event: &'static str,
    details: String,
}

const OUTCOME_UNKNOWN: &str = "outcome unknown";

impl<'a> Change<'a> {
    /// Starts the entry for a requested change. The `Debug` output of requests does not include secrets.
    pub(crate) fn begin(audit: &'a Audit, actor: Actor<'a>, request: &dyn Debug) -> Self {
        let details = if audit.is_on() { abridged(&format!("{request:?}")) } else { String::new() };
        Self { audit, actor, event: OUTCOME_UNKNOWN, details }
    }

    /// Records the outcome: changed, failed or unknown. The line is written on drop.
    pub fn end(mut self, error: Option<&ApiError>) {
        self.event = match error.map(|error| error.code.effect()) {
            None => "changed",
            Some(Effect::Unknown) => OUTCOME_UNKNOWN,
            Some(_) => "failed",
        };
        if let Some(error) = error {
            let why = abridged(&error.to_string());
            self.details = format!("{why}: {}", self.details);
        }
    }
}

impl Drop for Change<'_> {
    fn drop(&mut self) {
        if let Some(log) = &self.audit.0 {
            log.write(&Line { details: &self.details, ..log.line(self.actor, self.event) });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::{Caller, Listener, Method};
    use broker_engine::testing::image;
    use protocol::error::ErrorCode;
    use serde_json::Value;
    use std::path::Path;
    use tokio_util::sync::CancellationToken;
    use transport::machine::Worker;

    /// A client whose audit log is this file. The thread ends with the client.
    fn writing_to(path: &Path) -> (Caller, Worker) {
        let (file, worker) = Queue::start(File(path.to_owned()), CancellationToken::new()).expect("a thread");
        let (audit, method) = (Audit::new(BrokerId(3), vec![file]), Method::of("CreateTopics"));
        (Caller { listener: Listener::Client, method, audit, ..Caller::own() }, worker)
    }

    fn read(path: &Path) -> Vec<Value> {
        let text = std::fs::read_to_string(path).expect("it was written");
        text.lines().map(|line| serde_json::from_str(line).expect("one object in each line")).collect()
    }

    fn events(lines: &[Value]) -> Vec<&str> {
        lines.iter().map(|line| line["event"].as_str().expect("a text")).collect()
    }

    /// The lines that are written while a client does something.
    async fn written(act: impl FnOnce(&Caller)) -> Vec<Value> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("audit.jsonl");
        let (caller, worker) = writing_to(&path);
        act(&caller);
        drop(caller);
        assert!(worker.join().await);
        read(&path)
    }

    #[tokio::test]
    async fn a_change_that_may_have_been_made_is_written_even_if_its_client_has_hung_up() {
        let lines = written(|caller| {
            drop(caller.begin_change(&"orders"));
            for code in [ErrorCode::Timeout, ErrorCode::TopicExists] {
                caller.begin_change(&"orders").end(Some(&ApiError::new(code, "why")));
            }
        });
        let lines = lines.await;
        assert_eq!(events(&lines), ["outcome unknown", "outcome unknown", "failed"]);
        assert!(lines.iter().all(|line| line["details"].as_str().is_some_and(|text| text.contains("orders"))));
    }

    #[tokio::test]
    async fn what_would_be_denied_is_written_once_there_are_super_users() {
        let lines = written(|caller| {
            let mut image = image();
            for (topic, super_users) in [("nobody", &[][..]), ("others", &["admin"]), ("itself", &["ANONYMOUS"])] {
                image.access.authorizer.super_users =
                    Arc::new(super_users.iter().copied().map(Principal::user).collect());
                assert_eq!(caller.check(&image, ResourceType::Topic, topic), Ok(()));
            }
        });
        let lines = lines.await;
        assert_eq!((events(&lines), &lines[0]["name"]), (vec!["would be denied"], &"others".into()));
    }

    #[tokio::test]
    async fn a_change_that_is_cut_off_says_so() {
        let kept = "x".repeat(limits::AUDIT_DETAILS_BYTES_MAX);
        let lines = written(|caller| caller.begin_change(&format_args!("{kept}orders")).end(None)).await;
        assert_eq!(lines[0]["details"], format!("{kept}... (6 more bytes)"));
    }

    #[test]
    fn the_same_refusal_is_written_once_a_minute() {
        let mut repeats = Repeats::default();
        let mut new = |what: &str, now| repeats.is_new(what.to_owned(), now);
        assert_eq!(
            [new("a", 0), new("a", 1), new("b", 1), new("a", limits::AUDIT_REPEAT_MS)],
            [true, false, true, true]
        );
    }

    #[tokio::test]
    async fn lines_have_who_and_what_and_go_to_a_new_file_when_the_old_one_was_moved() {
        let folder = tempfile::tempdir().expect("a folder");
        let (path, moved) = (folder.path().join("audit.jsonl"), folder.path().join("audit.1"));
        let (caller, worker) = writing_to(&path);
        let audit = caller.audit.clone();
        caller.begin_change(&format_args!("orders \"x\"\n")).end(None);
        while !path.exists() {
            tokio::task::yield_now().await;
        }
        std::fs::rename(&path, &moved).expect("it is there");
        let denial = Denial { actor: caller.actor(), resource: ResourceType::Topic, name: "payments" };
        audit.denied(&denial);
        audit.denied(&denial);
        audit.login_failed(None, "a wrong password");
        drop((audit, caller));
        assert!(worker.join().await);
        let lines = [read(&moved), read(&path)].concat();
        assert_eq!(events(&lines), ["changed", "denied", "login failed"]);
        assert_eq!(lines[0]["details"], "orders \"x\"\n");
        assert_eq!((&lines[1]["user"], &lines[1]["name"]), (&"User:ANONYMOUS".into(), &"payments".into()));
    }
}
