//! What happened in a run: the clients' history, violated laws, and the trace.
//!
//! Two runs of a seed must have the same trace. Its hash covers every line with its simulated time.

use super::machine::{EPOCH, simulated_now};
use crate::chaos::history::rules;
use crate::chaos::stamp::Partition;
use crate::checker::anomaly::Class;
use crate::checker::event::{Answer, Body, Fault, KeyId, Op, Phase, Process, Rules, Step};
use crate::checker::recorder::Recorder;
use crate::checker::{Header, file, judge, report};
use fnv::FnvHasher;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::hash::Hasher;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A rule that every run must keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Law {
    /// What clients saw contradicts itself, or what was read at the end. `checker::anomaly` has the kinds.
    History,
    /// No two controllers lead in one Raft term.
    OneLeaderPerTerm,
    /// Up to a batch, all controllers have applied the same metadata.
    OneMetadataHistory,
    /// The image of a controller never goes back while its process runs.
    ImageGoesForward,
    /// A controller does not answer reads while another one is active in a later term.
    OneMayAnswer,
    /// Nobody gets an older answer than anyone had before asking. The number of the newest batch never falls, so it is
    /// checked at once. For the register the checker decides: a write without an answer may still take effect later.
    AnswersAreNotOld,
    /// A consumer can always read on from where it was.
    ReadsStayReadable,
    /// No client of a group or of transactions gets an error that a retry cannot overcome, other than being fenced.
    ApplicationsKeepWorking,
    /// No node halts: disks do not fail in this simulation.
    NobodyHalts,
    /// Every node starts.
    EveryoneStarts,
    /// No task panics.
    NobodyPanics,
    /// No host connects again and again without a pause.
    NobodyDialsInALoop,
    /// After the last fault the cluster works again in time.
    WorksAgain,
}

impl Law {
    /// Its name.
    pub fn name(self) -> String {
        format!("{self:?}")
    }
}

/// A violated law.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The law.
    pub law: Law,
    /// Simulated time.
    pub at: Duration,
    /// What happened.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {:.3} s: {}", self.law.name(), self.at.as_secs_f64(), self.what)
    }
}

/// What happened so far.
#[derive(Debug)]
pub struct Record {
    /// Violations so far.
    pub violations: Vec<Violation>,
    /// How often countable things happened.
    pub counts: BTreeMap<&'static str, u64>,
    /// The history of the clients.
    pub recorder: Arc<Recorder>,
    /// Simulated time of the last tick, ns. The recorder's clocks show it outside of hosts.
    tick: Arc<AtomicU64>,
    rules: Rules,
    keys: BTreeMap<Partition, KeyId>,
    /// Kind of each planned fault, and whether it took effect.
    faults: Vec<(&'static str, bool)>,
    led: BTreeSet<(KeyId, u32, u32)>,
    /// Partitions that accepted a record sent after the last fault.
    accepted: BTreeSet<KeyId>,
    healed: bool,
    hash: u64,
    verbose: bool,
    /// The newest metadata batch that any client has seen.
    newest_batch_seen: u64,
}

/// The [`Record`] of a run, as nodes, clients and the nemesis hold it.
pub type RecordHandle = Rc<RefCell<Record>>;

impl Record {
    /// `verbose` prints the trace. After the faults each partition must accept a record within `liveness`.
    pub fn new(verbose: bool, liveness: Duration) -> RecordHandle {
        let tick = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&tick);
        let clocks = move || {
            let here = simulated_now().unwrap_or_default();
            let at = here.max(Duration::from_nanos(seen.load(Ordering::Relaxed)));
            (EPOCH + at, at)
        };
        Rc::new(RefCell::new(Self {
            violations: Vec::new(),
            counts: BTreeMap::new(),
            recorder: Arc::new(Recorder::in_memory(clocks)),
            tick,
            rules: Rules { liveness_ns: u64::try_from(liveness.as_nanos()).ok(), ..rules() },
            keys: BTreeMap::new(),
            faults: Vec::new(),
            led: BTreeSet::new(),
            accepted: BTreeSet::new(),
            healed: false,
            hash: FnvHasher::default().finish(),
            verbose,
            newest_batch_seen: 0,
        }))
    }

    /// Adds a topic whose records are judged.
    pub fn watch(&mut self, topic: &str, partitions: u32) {
        for partition in 0..partitions {
            let key = self.recorder.key(topic, partition, false);
            self.keys.insert((topic.to_owned(), partition), key);
        }
    }

    /// The key of one of its partitions.
    pub fn key(&self, topic: &str, partition: u32) -> KeyId {
        *self.keys.get(&(topic.to_owned(), partition)).expect("only records of the watched topic are handled")
    }

    /// Sets the simulated time at the end of a tick.
    pub fn ticked(&self, at: Duration) {
        self.tick.store(u64::try_from(at.as_nanos()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, at: Duration, what: &str) {
        let mut hasher = FnvHasher::with_key(self.hash);
        hasher.write(&at.as_micros().to_be_bytes());
        hasher.write(what.as_bytes());
        self.hash = hasher.finish();
        if self.verbose {
            println!("{:>9.3} {what}", at.as_secs_f64());
        }
    }

    /// Counts an event.
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Hash of the trace.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// Records a violation. Only the first of each law counts: others may follow from it.
    pub fn violated(&mut self, law: Law, at: Duration, what: String) {
        self.note(at, &format!("VIOLATED {}: {what}", law.name()));
        if self.violations.iter().all(|known| known.law != law) {
            self.violations.push(Violation { law, at, what });
        }
    }

    /// A client is about to send a request. Returns the number under which its end is recorded.
    pub fn invoke(&self, client: Process, op: Op) -> u64 {
        self.recorder.invoke(client, op)
    }

    /// The request succeeded.
    pub fn ok(&self, client: Process, of: u64, answer: Answer) {
        self.recorder.ok(client, of, answer);
    }

    /// The request failed. The code says whether it certainly had no effect.
    pub fn failed(&self, client: Process, of: u64, code: u16) {
        if self.rules.definite.contains(&code) {
            self.recorder.fail(client, of, code);
        } else {
            self.recorder.info(client, of, code);
        }
    }

    /// Begins a phase of the run.
    pub fn phase(&mut self, phase: Phase) {
        self.healed |= phase == Phase::Healed;
        self.recorder.note(Body::Phase(phase));
    }

    /// A partition acknowledged a record that was sent after the last fault.
    pub fn accepted(&mut self, key: KeyId) {
        self.accepted.insert(key);
    }

    /// Whether the faults are over.
    pub fn is_healed(&self) -> bool {
        self.healed
    }

    /// Whether every partition accepted a record after the last fault.
    pub fn all_accepted(&self) -> bool {
        self.keys.values().all(|key| self.accepted.contains(key))
    }

    /// A committed image shows this leader.
    pub fn leads(&mut self, topic: &str, partition: u32, epoch: u32, node: u32) {
        let Some(key) = self.keys.get(&(topic.to_owned(), partition)).copied() else { return };
        if self.led.insert((key, epoch, node)) {
            self.count("partition leaders");
            self.recorder.note(Body::Led { key, epoch, node });
        }
    }

    /// Plans a fault, which must then take effect. Returns its number.
    pub fn planned(&mut self, at: Duration, class: &'static str, target: &str) -> u32 {
        let id = u32::try_from(self.faults.len()).unwrap_or(u32::MAX);
        self.faults.push((class, false));
        self.note(at, &format!("fault {id}, {class}: {target}"));
        self.recorder.note(Body::Fault(Fault { id, class: class.into(), target: target.into(), step: Step::Planned }));
        id
    }

    /// A fault took effect. Later calls for the same fault do nothing.
    pub fn confirm(&mut self, at: Duration, id: u32, how: &str) {
        let Some((class, false)) = self.faults.get(id as usize).copied() else { return };
        self.faults[id as usize].1 = true;
        self.note(at, &format!("fault {id} took effect: {how}"));
        let step = Step::Confirmed(how.to_owned());
        self.recorder.note(Body::Fault(Fault { id, class: class.into(), target: String::new(), step }));
    }

    /// Whether a fault took effect.
    pub fn is_confirmed(&self, id: u32) -> bool {
        self.faults.get(id as usize).is_some_and(|(_, confirmed)| *confirmed)
    }

    /// Whether all planned faults took effect.
    pub fn all_confirmed(&self) -> bool {
        self.faults.iter().all(|(_, confirmed)| *confirmed)
    }

    /// Number of faults that took effect, by kind.
    pub fn faults(&self) -> BTreeMap<String, u64> {
        let mut taken = BTreeMap::new();
        for (class, _) in self.faults.iter().filter(|(_, confirmed)| *confirmed) {
            *taken.entry((*class).to_owned()).or_default() += 1;
        }
        taken
    }

    /// The oldest metadata batch that a new request may be answered with.
    pub fn newest_batch_seen(&self) -> u64 {
        self.newest_batch_seen
    }

    /// A client saw this metadata batch.
    pub fn saw_batch(&mut self, batch: u64) {
        self.newest_batch_seen = self.newest_batch_seen.max(batch);
    }

    /// Judges the history. Returns why the run proves nothing, if so.
    pub fn judge(&mut self, seed: u64, at: Duration) -> Vec<String> {
        let history =
            self.recorder.history(Header { run: "service simulation".into(), seed, rules: self.rules.clone() });
        // The trace lacks most requests of the applications, and its hash should cover them.
        self.note(at, &format!("the history has the checksum {:08x}", crc32c::crc32c(&file::encode(&history))));
        let findings = judge(&history);
        self.counts.extend(findings.counts.applications.named().into_iter().filter(|(_, count)| *count > 0));
        let mut inconclusive = findings.doubts.clone();
        for anomaly in &findings.anomalies {
            let what = format!("{}: {}", anomaly.class.name(), anomaly.what);
            match anomaly.class {
                Class::FaultUnconfirmed | Class::Malformed => inconclusive.push(what),
                Class::NotLinearizable => self.violated(Law::AnswersAreNotOld, at, what),
                Class::NotLive => self.violated(Law::WorksAgain, at, what),
                _ => self.violated(Law::History, at, what),
            }
        }
        if self.verbose {
            print!("{}", report::text(&history, &findings));
        }
        inconclusive
    }
}
