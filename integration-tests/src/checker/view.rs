//! Sorts a history by partition, topic, register and group, and pairs requests with their answers.

use super::anomaly::{Class, Findings};
use super::event::{Answer, Body, Delivered, Event, History, KeyId, Op, Phase, Source};
use std::collections::BTreeMap;

/// A request and how it ended.
#[derive(Debug, Clone, Copy)]
pub struct Done<'a> {
    /// The event of the request.
    pub invoke: &'a Event,
    /// The request.
    pub op: &'a Op,
    /// The event that ended it, if there is one.
    pub end: Option<&'a Event>,
}

/// An answered poll.
#[derive(Debug, Clone, Copy)]
pub struct Polled<'a> {
    /// The event of the request.
    pub invoke: &'a Event,
    /// The event of the answer.
    pub end: &'a Event,
    /// The offset asked for, if there was one.
    pub from: Option<u64>,
    /// Offsets and values.
    pub records: &'a [(u64, u64)],
    /// The high watermark in the answer.
    pub high_watermark: Option<u64>,
    /// The first offset in the answer.
    pub log_start: Option<u64>,
    /// Who answered.
    pub source: Source,
}

/// A batch that was sent.
#[derive(Debug, Clone, Copy)]
pub struct Sent<'a> {
    /// The event of the request.
    pub invoke: &'a Event,
    /// The event that ended it, if there is one.
    pub end: Option<&'a Event>,
    /// Its values.
    pub values: &'a [u64],
    /// Acknowledgement level; -1 for all.
    pub acks: i8,
    /// If it was acknowledged: the offset of the first value, if known, and who answered.
    pub ok: Option<(Option<u64>, Source)>,
    /// It was certainly not written.
    pub failed: bool,
}

impl Sent<'_> {
    /// Number of its last event.
    pub fn last_seq(&self) -> u64 {
        self.end.map_or(self.invoke.seq, |end| end.seq)
    }
}

/// Records that an election was allowed to lose.
#[derive(Debug, Clone, Copy)]
pub struct Truncation {
    /// The first offset.
    pub from: u64,
    /// The leader epoch that began with the election.
    pub epoch: u32,
}

/// All events of a partition.
#[derive(Debug, Default)]
pub struct KeyView<'a> {
    /// Whether retention may delete its oldest records.
    pub retention: bool,
    /// Batches in the order of the requests.
    pub sends: Vec<Sent<'a>>,
    /// Answered polls in the order of the requests.
    pub polls: Vec<Polled<'a>>,
    /// Requests for offsets and deletions, in order.
    pub others: Vec<Done<'a>>,
    /// Records that elections were allowed to lose.
    pub truncations: Vec<Truncation>,
    /// Leaders that were seen: epoch, node, event.
    pub led: Vec<(u32, u32, u64)>,
}

/// A partition that a group has to read.
#[derive(Debug, Clone, Copy)]
pub struct Subscription<'a> {
    /// The number of the event that says so.
    pub seq: u64,
    /// The group's name.
    pub group: &'a str,
    /// The partition.
    pub key: KeyId,
    /// Whether the group is a pipeline.
    pub pipeline: bool,
}

/// A sorted history.
#[derive(Debug)]
pub struct View<'a> {
    /// The whole history.
    pub history: &'a History,
    /// By partition.
    pub keys: BTreeMap<KeyId, KeyView<'a>>,
    /// Requests for topics, by name.
    pub admin: BTreeMap<&'a str, Vec<Done<'a>>>,
    /// Requests for registers, by name.
    pub registers: BTreeMap<&'a str, Vec<Done<'a>>>,
    /// Requests of transactional producers and of `read_committed` consumers, in order.
    pub transactional: Vec<Done<'a>>,
    /// Requests of groups in order, by the group's name.
    pub groups: BTreeMap<&'a str, Vec<Done<'a>>>,
    /// What the groups have to read.
    pub subscriptions: Vec<Subscription<'a>>,
    /// The phases.
    pub phases: Vec<(&'a Event, Phase)>,
}

impl<'a> View<'a> {
    /// Sorts a history. Contradictions in it become anomalies.
    pub fn of(history: &'a History, findings: &mut Findings) -> Self {
        let mut view = View {
            history,
            keys: BTreeMap::new(),
            admin: BTreeMap::new(),
            registers: BTreeMap::new(),
            transactional: Vec::new(),
            groups: BTreeMap::new(),
            subscriptions: Vec::new(),
            phases: Vec::new(),
        };
        let (mut ops, mut places): (Vec<Done<'a>>, Vec<u64>) = (Vec::new(), Vec::new());
        for event in &history.events {
            if let Body::Invoke(op) = &event.body {
                ops.push(Done { invoke: event, op, end: None });
                places.push(event.seq);
            } else if let Some(of) = event.body.completes() {
                let place = places.binary_search(&of).ok();
                if let Some(why) = view.completion(event, place.map(|at| &mut ops[at])) {
                    findings.add_anomaly(Class::Malformed, None, event.seq, &[of, event.seq], why);
                }
            } else {
                view.other(event);
            }
        }
        findings.counts.operations = ops.len() as u64;
        ops.into_iter().for_each(|op| view.sort(op));
        view
    }

    /// Pairs an answer with its request. Returns what is wrong with it, if anything.
    fn completion(&self, event: &'a Event, op: Option<&mut Done<'a>>) -> Option<String> {
        let Some(op) = op else { return Some("the end of an operation that never began".to_owned()) };
        if op.end.is_some() {
            return Some("a second end of one operation".to_owned());
        }
        if op.invoke.process() != event.process() {
            return Some("an operation that another client ends".to_owned());
        }
        op.end = Some(event);
        match &event.body {
            Body::Fail { code, .. } if !self.history.header.rules.definite.contains(code) => {
                Some(format!("code {code} does not say that nothing happened"))
            }
            Body::Ok { answer, .. } if !fits(op.op, answer) => Some("an answer to another question".to_owned()),
            _ => None,
        }
    }

    fn other(&mut self, event: &'a Event) {
        match &event.body {
            Body::Key { key, retention, .. } => self.keys.entry(*key).or_default().retention = *retention,
            Body::Truncated { key, from, epoch } => {
                self.keys.entry(*key).or_default().truncations.push(Truncation { from: *from, epoch: *epoch });
            }
            Body::Led { key, epoch, node } => {
                self.keys.entry(*key).or_default().led.push((*epoch, *node, event.seq));
            }
            Body::Subscribed { group, key, pipeline } => {
                self.subscriptions.push(Subscription { seq: event.seq, group, key: *key, pipeline: *pipeline });
            }
            Body::Phase(phase) => self.phases.push((event, *phase)),
            _ => {}
        }
    }

    fn sort(&mut self, op: Done<'a>) {
        match op.op {
            Op::Admin { topic, .. } => self.admin.entry(topic).or_default().push(op),
            Op::Put { register, .. } | Op::Get { register } => self.registers.entry(register).or_default().push(op),
            Op::Begin { .. }
            | Op::Write { .. }
            | Op::End { .. }
            | Op::ReadCommitted
            | Op::ReadCommittedToEnd { .. } => {
                self.transactional.push(op);
            }
            Op::Consume { group } | Op::CommitOffsets { group, .. } | Op::FetchOffsets { group } => {
                self.groups.entry(group).or_default().push(op);
            }
            Op::Send { .. } | Op::Poll { .. } | Op::ListOffset { .. } | Op::DeleteRecords { .. } => {}
        }
        let Some(key) = op.op.key() else { return };
        let view = self.keys.entry(key).or_default();
        if let Some(source) = op.source()
            && let (Some(epoch), Some(node), Some(end)) = (source.epoch, source.node, op.end)
        {
            view.led.push((epoch, node, end.seq));
        }
        match op.op {
            Op::Send { values, acks, .. } => {
                let ok = match op.answer() {
                    Some(Answer::Sent { base, source }) => Some((*base, *source)),
                    _ => None,
                };
                let failed = op.failed();
                view.sends.push(Sent { invoke: op.invoke, end: op.end, values, acks: *acks, ok, failed });
            }
            Op::Poll { from, .. } => {
                if let (Some(Answer::Polled { records, high_watermark, log_start, source }), Some(end)) =
                    (op.answer(), op.end)
                {
                    let (high_watermark, log_start, source) = (*high_watermark, *log_start, *source);
                    let (invoke, from) = (op.invoke, *from);
                    view.polls.push(Polled { invoke, end, from, records, high_watermark, log_start, source });
                }
            }
            _ => view.others.push(op),
        }
    }

    /// When the final reads began.
    pub fn final_reads(&self) -> Option<u64> {
        self.phases.iter().find(|(_, phase)| *phase == Phase::FinalReads).map(|(event, _)| event.seq)
    }
}

impl<'a> Done<'a> {
    /// The answer, if the request succeeded.
    pub fn answer(&self) -> Option<&'a Answer> {
        match &self.end?.body {
            Body::Ok { answer, .. } => Some(answer),
            _ => None,
        }
    }

    /// Whether the request certainly had no effect.
    pub fn failed(&self) -> bool {
        matches!(self.end.map(|end| &end.body), Some(Body::Fail { .. }))
    }

    /// The number of the event that ended the request, or of the request itself if nothing did.
    pub fn last_seq(&self) -> u64 {
        self.end.unwrap_or(self.invoke).seq
    }

    /// The records that a consumer returned. Empty for other requests.
    pub fn delivered(&self) -> &'a [Delivered] {
        match self.answer() {
            Some(Answer::Records(records)) => records,
            _ => &[],
        }
    }

    /// Who answered.
    fn source(&self) -> Option<Source> {
        match self.answer()? {
            Answer::Sent { source, .. } | Answer::Polled { source, .. } => Some(*source),
            Answer::Offset { source, .. } | Answer::Deleted { source, .. } => Some(*source),
            _ => None,
        }
    }
}

fn fits(op: &Op, answer: &Answer) -> bool {
    use super::event::Change;
    matches!(
        (op, answer),
        (Op::Send { .. }, Answer::Sent { .. })
            | (Op::Poll { .. }, Answer::Polled { .. })
            | (Op::ListOffset { .. }, Answer::Offset { .. })
            | (Op::DeleteRecords { .. }, Answer::Deleted { .. })
            | (Op::Admin { change: Change::Describe, .. }, Answer::Exists(_))
            | (Op::Admin { change: Change::Create | Change::Delete, .. } | Op::Put { .. }, Answer::Done)
            | (Op::Get { .. }, Answer::Holds(_))
            | (Op::Begin { .. } | Op::Write { .. } | Op::End { .. }, Answer::Done)
            | (Op::ReadCommitted | Op::ReadCommittedToEnd { .. } | Op::Consume { .. }, Answer::Records(_))
            | (Op::CommitOffsets { .. }, Answer::Committed { .. })
            | (Op::FetchOffsets { .. }, Answer::Offsets(_))
    )
}
