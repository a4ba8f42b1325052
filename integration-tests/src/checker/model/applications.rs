//! Makes valid histories of transactions, a group and a pipeline on an ideal cluster. Clients are replaced, answers get
//! lost, and commits with an unknown outcome take effect late or never.

use super::REFUSED;
use crate::checker::event::{
    Answer, Body, Delivered, Event, Header, History, KeyId, NO_ANSWER, Op, Phase, Process, Rules, Source,
};
use crate::random::Random;
use std::collections::{BTreeMap, BTreeSet};

/// The partition that the group and the pipeline read. Each record's value is its offset.
pub const INPUT: KeyId = 0;
/// The partitions that transactions write.
const OUTPUTS: [KeyId; 2] = [1, 2];
/// The name of the group whose members commit their offsets themselves.
pub const GROUP: &str = "group";
const PIPELINE: &str = "pipeline";

const WRITER: Process = (1, 1);
const READER: Process = (2, 1);
const OBSERVER: Process = (3, 1);
const MEMBER: u32 = 4;
/// The client numbers of the two transactional producers. The second one is the pipeline.
const PRODUCERS: [u32; 2] = [5, 6];

/// A transaction that the cluster has not decided yet.
#[derive(Debug, Clone, Copy)]
struct Open {
    number: u64,
    /// The pipeline's offset once this is committed.
    next_input: u64,
    /// Its producer has asked to commit it, and got no answer.
    in_doubt: bool,
}

struct Model {
    random: Random,
    events: Vec<Event>,
    /// The number of records in [`INPUT`].
    inputs: u64,
    /// The records of all outputs, each with its transaction.
    outputs: Vec<(Delivered, u64)>,
    /// Whether each decided transaction was committed.
    decided: BTreeMap<u64, bool>,
    /// For each producer: its incarnation and its transaction.
    producers: [(u32, Option<Open>); 2],
    pipeline_offset: u64,
    /// How many of the committed records of each output the reader has got.
    read: [usize; 2],
    /// The member's incarnation, and its position once it has fetched the group's offset.
    member: (u32, Option<u64>),
    group_offset: u64,
    /// A commit of the group's offset that is still in the network.
    delayed: Option<u64>,
}

/// Makes a valid history with about this many steps.
pub fn valid(seed: u64, steps: usize) -> History {
    let mut model = Model {
        random: Random::new(seed),
        events: Vec::new(),
        inputs: 0,
        outputs: Vec::new(),
        decided: BTreeMap::new(),
        producers: [(1, None); 2],
        pipeline_offset: 0,
        read: [0; 2],
        member: (1, None),
        group_offset: 0,
        delayed: None,
    };
    for (group, pipeline) in [(GROUP, false), (PIPELINE, true)] {
        model.push((0, 0), Body::Subscribed { group: group.to_owned(), key: INPUT, pipeline });
    }
    for _ in 0..steps {
        match model.random.below(10) {
            0 | 1 => model.send(),
            2 | 3 => model.transact(0),
            4 | 5 => model.transact(1),
            6 => model.read(),
            7 => model.consume(),
            8 => model.disturb_the_group(),
            _ => model.fetch(GROUP, model.group_offset),
        }
    }
    model.catch_up();
    model.final_reads();
    let rules = Rules { definite: BTreeSet::from([REFUSED]), ..Rules::default() };
    History { header: Header { run: "model".to_owned(), seed, rules }, events: model.events, torn: false }
}

impl Model {
    fn push(&mut self, (process, incarnation): Process, body: Body) -> u64 {
        let seq = self.events.len() as u64 + 1;
        self.events.push(Event { seq, wall_ns: seq, mono_ns: seq, process, incarnation, body });
        seq
    }

    fn succeed(&mut self, process: Process, op: Op, answer: Answer) -> u64 {
        let of = self.push(process, Body::Invoke(op));
        self.push(process, Body::Ok { of, answer });
        of
    }

    fn send(&mut self) {
        let answer = Answer::Sent { base: Some(self.inputs), source: Source::default() };
        self.succeed(WRITER, Op::Send { key: INPUT, values: vec![self.inputs], acks: -1 }, answer);
        self.inputs += 1;
    }

    fn producer(&self, which: usize) -> Process {
        (PRODUCERS[which], self.producers[which].0)
    }

    /// The next step of a producer.
    fn transact(&mut self, which: usize) {
        let process = self.producer(which);
        let Some(open) = self.producers[which].1 else { return self.begin(which) };
        let end = |commit| Op::End { transaction: open.number, commit };
        if open.in_doubt {
            let committed = self.random.chance(50);
            return self.decide(which, committed);
        }
        match self.random.below(10) {
            0..=2 => self.write(which),
            3..=5 => self.commit(which),
            6 => {
                self.succeed(process, end(false), Answer::Done);
                self.decide(which, false);
            }
            7 => {
                let of = self.push(process, Body::Invoke(end(true)));
                self.push(process, Body::Info { of, code: NO_ANSWER });
                self.producers[which].1 = Some(Open { in_doubt: true, ..open });
            }
            _ => {
                self.decide(which, false);
                self.producers[which].0 += 1;
                self.begin(which);
                // The producer that was replaced is either dead, or tries to commit.
                if self.random.chance(70) {
                    let of = self.push(process, Body::Invoke(end(true)));
                    self.push(process, Body::Fail { of, code: REFUSED });
                }
            }
        }
    }

    fn begin(&mut self, which: usize) {
        let number = self.succeed(self.producer(which), Op::Begin { id: format!("id-{which}") }, Answer::Done);
        self.producers[which].1 = Some(Open { number, next_input: self.pipeline_offset, in_doubt: false });
        self.write(which);
        self.write(which);
    }

    fn write(&mut self, which: usize) {
        let Some(open) = &mut self.producers[which].1 else { return };
        let input = (which == 1).then_some((INPUT, open.next_input));
        if input.is_some() {
            if open.next_input == self.inputs {
                return;
            }
            open.next_input += 1;
        }
        let (transaction, key, value) = (open.number, *self.random.one_of(&OUTPUTS), self.outputs.len() as u64);
        // Offsets have gaps, as markers leave them.
        self.outputs.push((Delivered { key, offset: 2 * value, value }, transaction));
        self.succeed(self.producer(which), Op::Write { transaction, key, value, input }, Answer::Done);
    }

    fn commit(&mut self, which: usize) {
        let Some(open) = self.producers[which].1 else { return };
        self.succeed(self.producer(which), Op::End { transaction: open.number, commit: true }, Answer::Done);
        self.decide(which, true);
    }

    fn decide(&mut self, which: usize, committed: bool) {
        let Some(open) = self.producers[which].1.take() else { return };
        self.decided.insert(open.number, committed);
        if committed && which == 1 {
            self.pipeline_offset = open.next_input;
        }
    }

    /// The committed records of a partition below its last stable offset.
    fn stable(&self, key: KeyId) -> Vec<Delivered> {
        let records = self.outputs.iter().filter(|(record, _)| record.key == key);
        let decided = records.map_while(|(record, transaction)| Some((*record, *self.decided.get(transaction)?)));
        decided.filter_map(|(record, committed)| committed.then_some(record)).collect()
    }

    fn read(&mut self) {
        let which = usize::from(self.random.chance(50));
        let records = self.stable(OUTPUTS[which]).split_off(self.read[which]);
        self.read[which] += records.len();
        self.succeed(READER, Op::ReadCommitted, Answer::Records(records));
    }

    fn consume(&mut self) {
        let from = self.member.1.unwrap_or(self.group_offset);
        let records = (from..self.inputs).map(|offset| Delivered { key: INPUT, offset, value: offset }).collect();
        self.succeed((MEMBER, self.member.0), Op::Consume { group: GROUP.to_owned() }, Answer::Records(records));
        self.member.1 = Some(self.inputs);
        if self.random.chance(70) {
            let is_answered = self.random.chance(70);
            self.commit_offset(is_answered);
        }
    }

    fn commit_offset(&mut self, is_answered: bool) {
        let member = (MEMBER, self.member.0);
        let op = Op::CommitOffsets { group: GROUP.to_owned(), offsets: vec![(INPUT, self.inputs)] };
        if is_answered {
            self.succeed(member, op, Answer::Committed { keys: vec![INPUT], maybe_retried: false });
            self.group_offset = self.inputs;
        } else {
            let of = self.push(member, Body::Invoke(op));
            self.push(member, Body::Info { of, code: NO_ANSWER });
            self.delayed = Some(self.inputs);
        }
    }

    /// A delayed commit arrives, or the member loses its partition to itself or to a new member.
    fn disturb_the_group(&mut self) {
        match self.random.below(3) {
            0 => self.group_offset = self.delayed.take().unwrap_or(self.group_offset),
            1 => self.member.1 = None,
            _ => self.member = (self.member.0 + 1, None),
        }
    }

    fn fetch(&mut self, group: &str, offset: u64) {
        self.succeed(OBSERVER, Op::FetchOffsets { group: group.to_owned() }, Answer::Offsets(vec![(INPUT, offset)]));
    }

    fn catch_up(&mut self) {
        self.send();
        self.consume();
        self.commit_offset(true);
        for which in 0..PRODUCERS.len() {
            self.decide(which, false);
            self.begin(which);
            (0..self.inputs).filter(|_| which == 1).for_each(|_| self.write(which));
            self.commit(which);
        }
    }

    fn final_reads(&mut self) {
        self.push((0, 0), Body::Phase(Phase::FinalReads));
        let records = (0..self.inputs).map(|offset| (offset, offset)).collect();
        let (high_watermark, log_start, source) = (Some(self.inputs), Some(0), Source::default());
        let answer = Answer::Polled { records, high_watermark, log_start, source };
        self.succeed(OBSERVER, Op::Poll { key: INPUT, from: Some(0) }, answer);
        for key in OUTPUTS {
            self.succeed(OBSERVER, Op::ReadCommittedToEnd { key }, Answer::Records(self.stable(key)));
        }
        self.fetch(PIPELINE, self.pipeline_offset);
        self.fetch(GROUP, self.group_offset);
    }
}
