//! Exactly-once pipelines. Each reads the input from its group's offset on, and in one transaction writes to several partitions and
//! commits its new offset. `workers::worker` has its side of the protocol.
//!
//! A pipeline keeps its position and its producer when it follows the owner. It starts over only when it is told to, or when it dies.

use super::Side;
use super::laws::{Transaction, linked_partitions};
use super::pair::{Application, Pair, PairEvent};
use super::variations::Variation;
use crate::cluster::Cluster;
use crate::laws::{Law, holds};
use crate::plan::{INPUT, LEDGER, TABLE};
use crate::process::partition_of_name;
use crate::sometimes::Sometimes;
use crate::told::TransactionName;
use crate::wire::{Answer, Ask, Asks, Heard, Question, ToBroker};
use crate::workers::worker::{News, Piece, Says, Step, Worker};
use broker_replica::read::FetchQuery;
use protocol::error::ErrorCode;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::collections::{BTreeSet, VecDeque};
use transactions::Partition;

/// What the names of the pipelines' groups and transactional ids begin with.
pub(super) const PREFIX: &str = "pipeline-";

/// The most inputs that one transaction takes.
const INPUTS_MAX: usize = 6;

#[derive(Debug)]
pub(super) struct Pipeline {
    side: Side,
    input: TopicPartition,
    worker: Worker,
    /// The offset of its next input, and what that will be once the open transaction is committed.
    position: u64,
    next_position: u64,
    /// It is between two transactions, and reads.
    reads: bool,
    asked_at: Millis,
    asked_a_mirror: bool,
    /// When a commit was last acknowledged.
    pub(super) committed_at: Millis,
    /// It has ended its last transaction, and begins no other.
    pub(super) has_stopped: bool,
    /// For a predecessor: the era in which the owner gave its successor an epoch, and its own transaction at that time.
    replaced: Option<(usize, u64)>,
}

impl Pair {
    fn new_pipeline(&mut self, number: usize, side: Side) -> Option<Pipeline> {
        let input = self.worlds[Side::East].quorum.image.topics.by_name(INPUT)?.id;
        let name = TransactionName { number: 0, id: number, worker: 0 };
        let worker = Worker::new(name, format!("{PREFIX}{number}"), self.rng.chance(50), (INPUT.to_owned(), input.0));
        Some(Pipeline {
            side,
            input: TopicPartition { topic: input, partition: 0 },
            worker,
            position: 0,
            next_position: 0,
            reads: false,
            asked_at: 0,
            asked_a_mirror: false,
            committed_at: 0,
            has_stopped: false,
            replaced: None,
        })
    }

    /// Lets a pipeline run on under a higher number, while another one starts with its transactional id. Otherwise returns it.
    fn may_replace(&mut self, number: usize, pipeline: Pipeline) -> Option<Pipeline> {
        let aside = number + self.plan.pipelines;
        let is_free =
            self.has(Variation::Predecessors) && number < self.plan.pipelines && !self.pipelines.contains_key(&aside);
        if !(is_free && self.has_faults && self.rng.chance(2)) {
            return Some(pipeline);
        }
        self.pipelines.insert(aside, pipeline);
        let pause = *self.rng.one_of(&[1, 100, 2_000, 6_000]);
        self.after(pause, PairEvent::Turn(Application::Pipeline(aside)));
        None
    }

    /// A pipeline has been given an epoch, which ends that of its predecessor.
    fn has_begun(&mut self, number: usize, side: Side) {
        if let Some(predecessor) = self.pipelines.get_mut(&(number + self.plan.pipelines)) {
            predecessor.replaced = self.laws.era_if_owner(side).map(|era| (era, predecessor.worker.name.number));
        }
    }

    fn has_committed(&mut self, pipeline: &mut Pipeline) -> Result<(), String> {
        let (side, number) = (pipeline.side, pipeline.worker.name.number);
        let is_zombie = pipeline.replaced.is_some_and(|(era, last)| {
            number > last && self.laws.era_if_owner(side).is_some() && !self.laws.has_failed_over_since(era)
        });
        holds(Law::ZombiesStayOut, !is_zombie, || format!("this commits after its successor has begun: {pipeline:?}"))?;
        (pipeline.position, pipeline.committed_at) = (pipeline.next_position, self.now);
        self.laws.commit_acknowledged(side, number, pipeline.asked_at, self.now)
    }

    /// A pipeline sends its next request. Now and then it dies instead, and starts again.
    pub(super) fn pipe(&mut self, number: usize) {
        let (application, known) = (Application::Pipeline(number), self.pipelines.remove(&number));
        let side = self.followed(application, known.as_ref().map_or(Side::East, |pipeline| pipeline.side), 3);
        let known = known.filter(|_| !(self.has_faults && self.rng.below(300) == 0));
        let known = known.and_then(|pipeline| self.may_replace(number, pipeline));
        // A predecessor does not start again.
        if number >= self.plan.pipelines
            && known.as_ref().is_none_or(|it| it.worker.step == Step::Begin || !self.has_faults)
        {
            return;
        }
        let Some(mut pipeline) = known.or_else(|| self.new_pipeline(number, side)) else {
            return self.after(500, PairEvent::Turn(application));
        };
        (pipeline.side, pipeline.asked_at, pipeline.asked_a_mirror) = (side, self.now, self.is_mirror(side));
        let offsets = partition_of_name(&self.worlds[side].quorum.image, OFFSETS_TOPIC, &pipeline.worker.id);
        let index = offsets.and_then(|at| i32::try_from(at.partition).ok()).unwrap_or_default();
        let says = pipeline.worker.says(&Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index });
        match says.filter(|_| !pipeline.reads) {
            Some(says) => {
                if pipeline.worker.step == Step::End && pipeline.worker.commits {
                    self.laws.commit_asked(side, pipeline.worker.name.number);
                }
                self.say(application, (side, pipeline.worker.id.clone()), says);
            }
            None if self.is_quiet => pipeline.has_stopped = true,
            None => {
                pipeline.reads = true;
                let (offset, from_replica, stable_only) = (pipeline.position, false, true);
                let query =
                    FetchQuery { offset, leader_epoch: None, last_fetched_epoch: None, from_replica, stable_only };
                let says = Says::Leader(pipeline.input, Ask::Read { query, max_bytes: 8_192 });
                self.say(application, (side, String::new()), says);
            }
        }
        self.pipelines.insert(number, pipeline);
    }

    fn is_mirror(&self, side: Side) -> bool {
        self.state(side).is_some_and(|state| !state.owns())
    }

    pub(super) fn say(&mut self, application: Application, (side, name): (Side, String), says: Says) {
        let to = self.ask_around(side, |image| {
            let at = match &says {
                Says::Leader(at, _) => *at,
                Says::Group(..) => partition_of_name(image, OFFSETS_TOPIC, &name)?,
                Says::Transactions(..) => partition_of_name(image, TRANSACTIONS_TOPIC, &name)?,
            };
            image.topics.partition(at)?.leader
        });
        let number = if let Application::Pipeline(number) = application { number } else { self.plan.pipelines };
        let asks = Asks::Worker(number as u64);
        let client = |version| groups::Client {
            id: format!("{PREFIX}{number}"),
            host: "/10.0.0.2".to_owned(),
            viewer: groups::Viewer::default(),
            sequence: 0,
            connection: None,
            version,
        };
        self.call(application, (side, to), |call| match says {
            Says::Leader(at, ask) => ToBroker::Ask { op: call, at, ask },
            Says::Group(version, request) => {
                ToBroker::AskGroup(Box::new(Question { asks, call, name, client: client(version), request }))
            }
            Says::Transactions(version, request) => {
                ToBroker::AskTransactions(Box::new(Question { asks, call, name, client: client(version), request }))
            }
        });
    }

    /// A pipeline hears an answer, or gives up waiting for it.
    pub(super) fn pipeline_hears(&mut self, number: usize, heard: Option<Heard>) -> Result<(), String> {
        let Some(mut pipeline) = self.pipelines.remove(&number) else { return Ok(()) };
        let (side, now) = (pipeline.side, self.now);
        let (mut pause, mut has_failed) = (1, false);
        match (pipeline.reads, heard) {
            (true, Some(Heard::Leader(Answer::Values(inputs, _)))) => self.begin_transaction(&mut pipeline, inputs),
            (true, Some(Heard::Leader(Answer::Refused(ErrorCode::OffsetOutOfRange)))) => {
                // It has read records that a failover has lost. It starts over, as a member that has lost its group does.
                pipeline = self.new_pipeline(number, side).unwrap_or(pipeline);
            }
            (true, _) => has_failed = true,
            (false, heard) => {
                let was_beginning = pipeline.worker.step == Step::Begin;
                match pipeline.worker.hear(heard, now, &mut self.rng) {
                    // A real pipeline asks once it has joined its group, which a mirror does not allow.
                    News::Position(offset) if pipeline.asked_a_mirror || self.is_mirror(side) => {
                        self.laws.judge_offset(side, pipeline.input, offset)?;
                        pipeline.worker.acts_at = now + 1
                    }
                    News::Position(offset) => {
                        (pipeline.position, pipeline.reads) = (u64::try_from(offset).unwrap_or_default(), true);
                        self.laws.position(side, &self.worlds[side], pipeline.input, pipeline.position)?;
                    }
                    News::Ended => {
                        if pipeline.worker.commits {
                            self.has_committed(&mut pipeline)?;
                        }
                        pipeline.reads = !pipeline.worker.pauses(self.rng.chance(10));
                        pause = self.rng.between(20, self.plan.pause_ms);
                    }
                    News::Fenced => self.laws.tally.saw_if(pipeline.replaced.is_some(), Sometimes::PredecessorFenced),
                    News::Nothing if was_beginning && pipeline.worker.step == Step::Position => {
                        self.has_begun(number, side)
                    }
                    News::Nothing | News::OffsetTaken => {}
                }
                has_failed = pipeline.worker.acts_at > now;
            }
        }
        if has_failed {
            (pipeline.side, pause) =
                (self.followed(Application::Pipeline(number), side, 50), self.rng.between(20, 200));
        } else if self.has_faults && self.rng.below(200) == 0 {
            pause = self.rng.between(300, 5_000);
        }
        self.pipelines.insert(number, pipeline);
        self.after(pause, PairEvent::Turn(Application::Pipeline(number)));
        Ok(())
    }

    fn begin_transaction(&mut self, pipeline: &mut Pipeline, mut inputs: Vec<(u64, u64)>) {
        let east = &self.worlds[Side::East].quorum.image;
        let outputs = linked_partitions(east).filter(|(_, topic)| [LEDGER, TABLE].contains(&topic.name.as_str()));
        let outputs: Vec<_> = outputs.map(|(at, topic)| (at, topic.name.clone())).collect();
        if outputs.is_empty() {
            return;
        }
        inputs.truncate(INPUTS_MAX);
        pipeline.next_position = inputs.last().map_or(pipeline.position, |(offset, _)| offset + 1);
        let (mut pieces, mut all, mut topics) = (VecDeque::new(), Vec::new(), BTreeSet::new());
        let count = *self.rng.one_of(&[1, 2, 2, 3]);
        for (at, topic) in self.rng.shuffled(&outputs).into_iter().take(count) {
            let values = self.new_values();
            all.extend(values.iter().copied());
            topics.insert(at.topic);
            pieces.push_back(Piece::Batch { at, topic, values });
        }
        pieces.extend((!inputs.is_empty()).then_some(Piece::Offset));
        for backed in self.worlds.iter_mut().filter_map(Cluster::backed) {
            let next_position = (!inputs.is_empty()).then_some(pipeline.next_position);
            backed.laws.transaction_begins(pipeline.worker.id.clone(), next_position, &pieces);
        }
        // Its first value is as good a number as any: it is unique, and rises.
        let number = all[0];
        pipeline.worker.begin(number, pieces, self.rng.chance(85));
        (pipeline.worker.offset, pipeline.reads) = (i64::try_from(pipeline.next_position).unwrap_or(i64::MAX), false);
        let transaction = Transaction { pipeline: pipeline.worker.name.id, inputs, values: all };
        self.laws.transaction_begins(number, transaction, topics);
    }
}
