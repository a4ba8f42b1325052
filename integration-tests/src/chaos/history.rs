//! The history of a run, in a file. It translates error codes for the checker, which uses none of the product's code.

use super::stamp::Partition;
use crate::checker::event::{Body, Fault, KeyId, Phase, Process, Source, Step};
use crate::checker::recorder::Recorder;
use crate::checker::{Findings, Header, History, Rules, Verdict, file, judge, report};
use client::DeliveryFailure;
use protocol::error::{ApiError, Effect, ErrorCode};
use protocol::rpc::pb::data::v1::DataState;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

/// Code for a record that the client library never sent, or that was refused at every attempt.
pub const NOT_WRITTEN: u16 = 65_000;

/// A topic whose records are judged.
#[derive(Debug, Clone, Copy)]
pub struct Watched {
    /// Its name.
    pub topic: &'static str,
    /// Its partitions.
    pub partitions: u32,
    /// Its oldest records may be deleted by retention.
    pub retention: bool,
}

/// The history of a run while it is written.
#[derive(Debug)]
pub struct RunHistory {
    /// Where events go.
    pub recorder: Arc<Recorder>,
    path: PathBuf,
    keys: BTreeMap<Partition, KeyId>,
    faults: AtomicU32,
}

/// What the error codes mean to the checker.
pub fn rules() -> Rules {
    let definite = ErrorCode::ALL.iter().filter(|code| code.effect() == Effect::None).map(|code| *code as u16);
    Rules {
        definite: definite.chain([NOT_WRITTEN]).collect::<BTreeSet<u16>>(),
        exists: ErrorCode::TopicExists as u16,
        absent: ErrorCode::UnknownTopic as u16,
        ..Rules::default()
    }
}

impl RunHistory {
    /// Creates the file.
    ///
    /// # Panics
    /// When it cannot be written.
    pub fn begin(path: &Path, run: &str, seed: u64, rules: Rules, watched: &[Watched]) -> Self {
        let header = Header { run: run.to_owned(), seed, rules };
        let recorder = Recorder::create(path, &header).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let mut keys = BTreeMap::new();
        for topic in watched {
            for partition in 0..topic.partitions {
                let key = recorder.key(topic.topic, partition, topic.retention);
                keys.insert((topic.topic.to_owned(), partition), key);
            }
        }
        Self { recorder: Arc::new(recorder), path: path.to_path_buf(), keys, faults: AtomicU32::new(0) }
    }

    /// The partition's key in the history.
    ///
    /// # Panics
    /// When the topic is not judged.
    pub fn key(&self, topic: &str, partition: u32) -> KeyId {
        let key = self.keys.get(&(topic.to_owned(), partition));
        *key.unwrap_or_else(|| panic!("{topic}/{partition} is not watched"))
    }

    /// Records a leader. Ignores topics that are not judged.
    pub fn led(&self, partition: &Partition, epoch: u32, node: u32) {
        if let Some(key) = self.keys.get(partition) {
            self.recorder.note(Body::Led { key: *key, epoch, node });
        }
    }

    /// Begins a phase of the run.
    pub fn phase(&self, phase: Phase) {
        self.recorder.note(Body::Phase(phase));
    }

    /// Plans a fault and returns its number.
    pub fn planned(&self, class: &str, target: &str) -> u32 {
        let id = self.faults.fetch_add(1, Ordering::Relaxed) + 1;
        self.fault(id, class, target, Step::Planned);
        id
    }

    /// A request failed. The code says whether it certainly had no effect.
    pub fn failed(&self, process: Process, of: u64, error: &ApiError) {
        let code = error.code as u16;
        match error.code.effect() {
            Effect::None => self.recorder.fail(process, of, code),
            Effect::Unknown => self.recorder.info(process, of, code),
        }
    }

    /// Records a step of a fault.
    pub fn fault(&self, id: u32, class: &str, target: &str, step: Step) {
        let (class, target) = (class.to_owned(), target.to_owned());
        self.recorder.note(Body::Fault(Fault { id, class, target, step }));
    }

    /// Reads the file and judges it.
    ///
    /// # Panics
    /// When it cannot be read.
    pub fn judge(&self) -> (History, Findings) {
        self.recorder.flush();
        let bytes = std::fs::read(&self.path).unwrap_or_else(|error| panic!("{}: {error}", self.path.display()));
        let history = file::decode(&bytes).unwrap_or_else(|error| panic!("{}: {error}", self.path.display()));
        let findings = judge(&history);
        (history, findings)
    }

    /// Judges the history, which must be valid. If it is not, the file is kept and its path printed.
    ///
    /// # Panics
    /// When the history is not valid.
    pub fn expect_valid(&self) -> Findings {
        let (history, findings) = self.judge();
        let text = report::text(&history, &findings);
        if findings.verdict() != Verdict::Valid {
            let kept =
                std::env::temp_dir().join(format!("seawall-{}-{}.history", history.header.run, history.header.seed));
            let unknown = findings.verdict() == Verdict::Unknown;
            match std::fs::copy(&self.path, &kept) {
                Ok(_) if unknown => panic!("invalid run: {text}\nthe history is kept in {}", kept.display()),
                Ok(_) => panic!("{text}\nthe history is kept in {}", kept.display()),
                Err(error) => panic!("{text}\nthe history could not be kept: {error}"),
            }
        }
        eprint!("{text}");
        findings
    }
}

/// Whether the checker has found a history valid.
///
/// # Errors
/// Its anomalies and doubts, in short.
pub fn verdict(findings: &Findings) -> Result<(), String> {
    let anomalies = findings.by_class().into_iter().map(|(class, times)| format!("{class} {times} times"));
    let all: Vec<_> = anomalies.chain(findings.doubts.iter().map(|doubt| format!("doubt: {doubt}"))).collect();
    if findings.verdict() == Verdict::Valid { Ok(()) } else { Err(all.join(", ")) }
}

/// Who answered.
pub fn source(state: &DataState) -> Source {
    Source { epoch: Some(state.leader_epoch), node: Some(state.node_id) }
}

/// The code of a failed record in the history, and whether the record was certainly not written.
pub fn code_of(failure: &DeliveryFailure) -> (bool, u16) {
    let code = match &failure.error {
        client::Error::Refused { error, .. } => Some(error.code),
        _ => None,
    };
    let definite = failure.effect == client::Effect::NotWritten;
    match code {
        Some(code) if (code.effect() == Effect::None) == definite => (definite, code as u16),
        _ if definite => (true, NOT_WRITTEN),
        _ => (false, ErrorCode::OutcomeUnknown as u16),
    }
}
