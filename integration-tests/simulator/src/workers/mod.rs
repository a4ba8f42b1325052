//! Transactional producers: they start, pause, die, and are replaced while they still run. `worker` has their side of the
//! protocol. This file carries their requests to leaders and coordinators, and tells the laws about the answers.
//!
//! Each producer has one request in flight. Where a broker may have forwarded a request, it can arrive after the producer has
//! given up on it. So can one that adds to a transaction, has its offsets, or ends it.

mod inputs;
mod late_offsets;
mod lost_aborts;
mod offsets;
mod rules;
pub(super) mod worker;

pub(super) use inputs::add_input_groups;
pub(super) use lost_aborts::prepare_lost_aborts;

use super::buggify::Point;
use super::laws::{Law, holds};
use super::linked::outside::Outbound;
use super::plan::{LEDGER, LOOSE, TABLE};
use super::process::{OLD_PRODUCER, partition_of_name};
use super::sometimes::Sometimes;
use super::told::{Told, TransactionName};
use super::twists::Twist;
use super::wire::{Answer, Ask, Asks, Event, Heard, Question, ToBroker};
use super::world::World;
use broker_replica::input::Acks;
use protocol::ids::{BrokerId, ConnectionId, Millis, TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use std::collections::{BTreeMap, VecDeque};
use transactions::{OUTDATED_CONNECTION, Partition};
use worker::{Call, News, Piece, Says, Software, Step, Worker};

/// How long a transaction may be open, ms.
const TIMEOUT_MS: Millis = 4_000;
/// How long a producer waits for an answer, ms.
const PATIENCE_MS: Millis = 1_500;
/// How long a producer waits before it looks for a missing topic again, ms.
const MISSING_TOPIC_PAUSE_MS: Millis = 100;
/// How long each producer may take to commit after the faults, and open transactions to end after the producers stop, ms.
const WORKS_IN_MS: Millis = 60_000;

/// The running producers, and what they have done so far.
#[derive(Debug, Default)]
pub(super) struct Workers {
    all: BTreeMap<u64, Worker>,
    begun: u64,
    transactions: u64,
    /// The run is ending, so no producer or transaction begins.
    are_silent: bool,
    /// Questions to leaders, with who has asked.
    asked: BTreeMap<u64, u64>,
    /// The calls that concern a second offset, with its topic.
    second_topics: BTreeMap<u64, TopicId>,
    rules: rules::Rules,
    /// By call.
    late_offsets: BTreeMap<u64, late_offsets::LateOffsets>,
    lost_abort: Option<lost_aborts::LostAbort>,
    /// How many transactions of each id were committed.
    pub(super) committed: BTreeMap<usize, u64>,
}

impl Workers {
    /// Ends the producers whose input a recovery has lost.
    pub(super) fn end_without_topics(&mut self, image: &MetadataImage) {
        self.all.retain(|_, worker| image.topics.get(TopicId(worker.reads.1)).is_some());
    }

    /// Whether somebody still waits for this call.
    pub(super) fn wait_for(&self, worker: u64, call: u64) -> bool {
        self.all.get(&worker).and_then(|worker| worker.call).is_some_and(|open| open.number == call)
            || self.late_offsets.contains_key(&call)
    }
}

fn name_of(id: usize) -> String {
    if id == 0 { OLD_PRODUCER.to_owned() } else { format!("tx{id}") }
}

/// The inverse of `name_of`.
pub(super) fn id_named(name: &str) -> Option<usize> {
    name.strip_prefix("tx")?.parse().ok()
}

fn closes_connection(heard: &Heard) -> bool {
    match heard {
        Heard::Transactions(Ok(transactions::Response::End(it))) => it.error_code == OUTDATED_CONNECTION.code(),
        Heard::Group(Ok(groups::Response::CommitInTransaction(Ok(response)))) => {
            let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
            results.any(|it| it.error_code == groups::OUTDATED_CONNECTION.code())
        }
        _ => false,
    }
}

fn refuses_member(heard: &Heard) -> bool {
    let Heard::Group(Ok(groups::Response::CommitInTransaction(Ok(response)))) = heard else { return false };
    response.topics.iter().flat_map(|topic| &topic.partitions).any(|it| worker::is_outdated_member(it.error_code))
}

impl World {
    /// Producers come and go. After the faults, only those come who are missing.
    pub(super) fn workers(&mut self) {
        let pause = self.rng.between(300, 1_000);
        self.after(pause, Event::Workers);
        for id in 0..self.plan.load.transactions {
            let newest = self.work.all.values().filter(|worker| worker.name.id == id && !worker.is_replaced);
            let newest = newest.map(|worker| worker.name.worker).next();
            match newest {
                None => {
                    self.begin_worker(id);
                    if self.twists(Twist::ProducersRace, 70) {
                        self.begin_worker(id);
                    }
                }
                Some(worker) if self.faults && self.rng.chance(12) => self.disturb_worker(id, worker),
                Some(_) => {}
            }
        }
    }

    fn begin_worker(&mut self, id: usize) {
        if !self.quorum.image.cluster.allows(Feature::Transactions) {
            return;
        }
        // A group has no position in a deleted topic, so the offsets are those of a topic that cannot be deleted.
        let Some(topic) = self.quorum.image.topics.by_name(OFFSETS_TOPIC).filter(|_| !self.work.are_silent) else {
            return;
        };
        let reads = (topic.name.clone(), topic.id.0);
        // A predecessor that has no epoch yet can get a later one than its successor, and fence that one.
        if !self.twists(Twist::ProducersRace, 100) {
            self.work.all.retain(|_, worker| worker.name.id != id || worker.step != Step::Begin);
        }
        for worker in self.work.all.values_mut().filter(|worker| worker.name.id == id) {
            worker.is_replaced = true;
        }
        self.work.begun += 1;
        let (worker, bumps_epoch) = (self.work.begun, id == 0 || self.rng.chance(60));
        let name = TransactionName { number: 0, id, worker };
        let mut begun = Worker::new(name, name_of(id), bumps_epoch, reads);
        if id > 0 && self.twists(Twist::OldClients, 70) {
            (begun.software, begun.bumps_epoch) = (*self.rng.one_of(&[Software::Librdkafka, Software::KafkaJs]), false);
        }
        if id == lost_aborts::ID && self.plan.twists.contains(&Twist::LostAborts) {
            begun.timeout_ms = lost_aborts::TIMEOUT_MS;
        }
        self.work.all.insert(worker, begun);
        self.after(1, Event::Worker(worker));
    }

    fn disturb_worker(&mut self, id: usize, number: u64) {
        let (kind, pause) = (self.rng.below(4), self.rng.between(300, 7_000));
        let pause = if self.twists(Twist::ShortExpiry, 40) { 2 * pause } else { pause };
        let what = match kind {
            0 => {
                self.work.all.remove(&number);
                "dies"
            }
            1 => {
                self.begin_worker(id);
                "is replaced"
            }
            _ => {
                self.work.all.get_mut(&number).into_iter().for_each(|worker| worker.acts_at = self.now + pause);
                "sleeps"
            }
        };
        self.trace.note(self.now, None, format_args!("producer {number} of id {id} {what}"));
    }

    /// A producer's turn.
    pub(super) fn worker(&mut self, number: u64) -> Result<(), String> {
        let now = self.now;
        let Some(worker) = self.work.all.get(&number) else { return Ok(()) };
        let (call, acts_at) = (worker.call, worker.acts_at);
        let next = self.rng.between(20, 100).max(acts_at.saturating_sub(now));
        self.after(next, Event::Worker(number));
        let life = |id: BrokerId| self.nodes.get(&id).filter(|node| node.process.is_some()).map(|node| node.life);
        match call {
            Some(call) if call.to.is_none_or(|(id, then)| life(id) != Some(then)) => {
                self.worker_hears(number, call.number, None)
            }
            None if acts_at <= now => self.worker_speaks(number),
            _ => Ok(()),
        }
    }

    /// Sends a producer's next request.
    fn worker_speaks(&mut self, number: u64) -> Result<(), String> {
        if self.waits_for_lost_abort(number)? || self.release_late_offsets(number) {
            return Ok(());
        }
        let Some(worker) = self.work.all.get(&number) else { return Ok(()) };
        let (id, name, step) = (worker.id.clone(), worker.name, worker.step);
        let group = worker.group_id();
        let offsets = partition_of_name(&self.quorum.image, OFFSETS_TOPIC, &group);
        let Some(offsets) = offsets.and_then(|at| i32::try_from(at.partition).ok()) else { return Ok(()) };
        let Some(says) = worker.says(&Partition { topic: OFFSETS_TOPIC.to_owned(), topic_id: None, index: offsets })
        else {
            return self.worker_goes_on(number);
        };
        if step == Step::End {
            let told = Told::TransactionEnds { transaction: name, commit: worker.commits };
            self.laws.observe(self.now, &told)?;
        }
        let may_come_late = worker.may_come_late() || matches!(step, Step::Write(_));
        let is_late = self.comes_late(number, step, may_come_late);
        let to = self.whom_it_asks(number, &says);
        self.next_op += 1;
        let call = self.next_op;
        if let Some(worker) = self.work.all.get_mut(&number) {
            worker.call = Some(Call { number: call, to, asked_at: self.now });
        }
        self.after(PATIENCE_MS, Event::WorkerHears { worker: number, call, answer: None });
        let is_lost = self.faults && self.rng.below(1_000) < self.plan.net.loss;
        let Some((broker, life)) = to.filter(|(broker, _)| !is_lost && !self.is_apart(number, *broker)) else {
            return Ok(());
        };
        let slow = if Point::SlowClients.is_on(self.plan.buggify) { 60 } else { 6 };
        let delay = if is_late { self.rng.between(500, 5_000) } else { self.rng.between(1, slow) };
        let asks = if is_late { Asks::Nobody } else { Asks::Worker(number) };
        let connection = self.connection_of(number, (broker, life));
        let client = |version| groups::Client {
            id: format!("w{number}"),
            host: "/10.0.0.2".to_owned(),
            viewer: groups::Viewer::default(),
            sequence: 0,
            connection,
            version,
        };
        let message = match says {
            Says::Leader(at, ask) => {
                self.work.asked.insert(call, number);
                if let Ask::Append { batch, .. } = &ask {
                    let told = Told::Asked { at, to: broker, acks: Acks::All, values: &batch.values };
                    self.laws.observe(self.now, &told)?;
                }
                ToBroker::Ask { op: call, at, ask: self.apply_rules(call, broker, at, ask) }
            }
            Says::Group(version, mut request) => {
                if let groups::Request::CommitInTransaction(commit, _) = &request {
                    let producer = (commit.producer_id, commit.producer_epoch);
                    self.laws.transactions.offsets_sent(name, offsets.unsigned_abs(), producer);
                }
                if group == id {
                    self.add_second_offset(call, &mut request);
                }
                ToBroker::AskGroup(Box::new(Question { asks, call, name: group, client: client(version), request }))
            }
            Says::Transactions(version, request) => {
                ToBroker::AskTransactions(Box::new(Question { asks, call, name: id, client: client(version), request }))
            }
        };
        self.send_for_worker(number, (broker, life), delay, message);
        Ok(())
    }

    fn comes_late(&mut self, number: u64, step: Step, may_come_late: bool) -> bool {
        let (is_late, scene) = match step {
            _ if may_come_late => return self.faults && self.rng.chance(2),
            Step::End => (self.delays(number, Twist::ProducersRace, 20), Sometimes::EndWithSharedEpochDelayed),
            Step::Add => (self.twists(Twist::LateAdditions, 15), Sometimes::AdditionDelayed),
            _ => return false,
        };
        self.laws.tally.saw_if(is_late, scene);
        is_late
    }

    /// Draws whether a twist delays a producer's offsets or the end of its transaction. Nothing is promised for those of KafkaJS.
    fn delays(&mut self, number: u64, twist: Twist, percent: u64) -> bool {
        self.work.all.get(&number).is_some_and(|it| it.software != Software::KafkaJs) && self.twists(twist, percent)
    }

    /// Opens one if the producer has none to this broker.
    fn connection_of(&mut self, number: u64, to: (BrokerId, u64)) -> Option<ConnectionId> {
        let new = ConnectionId::new(self.nodes.get(&to.0)?.clock.shows(self.now), 0);
        let worker = self.work.all.get_mut(&number)?;
        let is_known_to_retry = worker.software == Software::Librdkafka;
        Some(*worker.connections.entry(to).or_insert(ConnectionId { is_known_to_retry, ..new }))
    }

    /// The broker that a question goes to, as some broker's image has it, which may be old. A frozen broker tells nobody what its
    /// image has, but others may still name it.
    fn whom_it_asks(&mut self, number: u64, says: &Says) -> Option<(BrokerId, u64)> {
        let awake = self.nodes.values().filter(|node| node.frozen_until <= self.now);
        let running: Vec<_> = awake.filter_map(|node| node.process.as_ref()).collect();
        if running.is_empty() {
            return None;
        }
        let known = self.rng.one_of(&running);
        let worker = self.work.all.get_mut(&number)?;
        let to = match says {
            Says::Leader(at, _) => known.image().topics.partition(*at)?.leader?,
            Says::Group(..) | Says::Transactions(..) => {
                let of_group = matches!(says, Says::Group(..));
                let (topic, name) =
                    if of_group { (OFFSETS_TOPIC, worker.group_id()) } else { (TRANSACTIONS_TOPIC, worker.id.clone()) };
                let believed = &mut worker.coordinators[usize::from(of_group)];
                *believed = believed.or_else(|| known.coordinator_of(topic, &name));
                (*believed)?
            }
        };
        self.nodes.get(&to).filter(|node| node.process.is_some()).map(|node| (node.id, node.life))
    }

    /// Somebody has answered: the answer travels, and may be lost.
    pub(super) fn worker_answered(&mut self, worker: u64, call: u64, heard: Heard) {
        if self.outside.is_some() {
            return self.send_out(Outbound::Application(call, heard));
        }
        if self.work.late_offsets.contains_key(&call) {
            return self.late_offsets_answered(call, &heard);
        }
        if let Heard::Transactions(Ok(transactions::Response::InitProducerId(granted))) = &heard
            && let Some(name) = self.work.all.get(&worker).map(|worker| worker.name).filter(|_| granted.error_code == 0)
        {
            self.laws.transactions.granted(name, &mut self.laws.tally);
        }
        if self.faults && self.rng.below(1_000) < self.plan.net.loss {
            return;
        }
        // Only the retry of a stored batch has to be recognised in spite of a rule.
        if matches!(heard, Heard::Leader(Answer::Written { .. })) && self.twists(Twist::TransactionsBreakRules, 8) {
            return;
        }
        let slow = if Point::SlowClients.is_on(self.plan.buggify) { 200 } else { 6 };
        let delay = self.rng.between(1, slow);
        self.after(delay, Event::WorkerHears { worker, call, answer: Some(Box::new(heard)) });
    }

    /// Who has asked this of a leader, if it was a producer with transactions.
    pub(super) fn worker_who_asked(&mut self, op: u64) -> Option<u64> {
        self.work.asked.remove(&op)
    }

    /// A producer hears an answer, or gives up waiting for it.
    pub(super) fn worker_hears(&mut self, number: u64, call: u64, answer: Option<Box<Heard>>) -> Result<(), String> {
        let now = self.now;
        if let Some(name) = self.work.all.get(&number).map(|worker| worker.name) {
            self.judge_objection(call, name, answer.as_deref())?;
        }
        let Some(worker) = self.work.all.get_mut(&number) else { return Ok(()) };
        let Some(call) = worker.call.take_if(|open| open.number == call) else { return Ok(()) };
        let (name, step, asked_at) = (worker.name, worker.step, call.asked_at);
        let mut answer = answer.map(|answer| *answer);
        if answer.as_ref().is_none_or(closes_connection) {
            worker.connections.retain(|to, _| Some(*to) != call.to);
        }
        let second = self
            .work
            .second_topics
            .remove(&call.number)
            .and_then(|topic| offsets::take_second(topic, answer.as_mut()?));
        self.laws
            .tally
            .saw_if(answer.as_ref().is_some_and(refuses_member), Sometimes::FormerMemberRefusedInTransaction);
        let group = worker.serves.as_ref().map(|it| it.member.group);
        let news = worker.hear(answer, now, &mut self.rng);
        let (commit, has_ended) = (worker.commits, worker.has_ended);
        if step == Step::Begin && worker.step == Step::Position {
            self.laws.transactions.id_used(name.id, asked_at);
        }
        self.release_member(number, news);
        self.end_lost_abort(name, news);
        match (news, second) {
            (News::OffsetTaken, Some((topic, _))) => self.laws.transactions.second_offset_taken(name, topic),
            (News::Position(first), Some(second)) => {
                self.laws.transactions.second_position(now, first, second, &mut self.laws.tally)?
            }
            _ => {}
        }
        match (news, group) {
            (News::Nothing, _) | (News::OffsetTaken, Some(_)) => {}
            (News::OffsetTaken, None) => self.laws.observe(now, &Told::TransactionOffset { transaction: name })?,
            (News::Position(offset), Some(group)) => self.consume(number, group, offset)?,
            (News::Position(offset), None) => {
                self.laws.observe(now, &Told::TransactionsPosition { id: name.id, offset, asked_at })?;
                self.begin_transaction(number)?;
            }
            (News::Ended, _) => {
                self.laws.tally.saw_if(commit && group.is_some(), Sometimes::MemberCommittedInTransaction);
                self.laws.observe(now, &Told::TransactionEnded { transaction: name, commit })?;
                let what = if commit { Sometimes::TransactionCommitted } else { Sometimes::TransactionAborted };
                self.laws.tally.sometimes(what);
                let is_late = self.laws.tally.seen.get(&Sometimes::ControllersRecovered) > Some(&13);
                self.laws.tally.saw_if(commit && is_late, Sometimes::CommittedAfterManyRecoveries);
                *self.work.committed.entry(name.id).or_default() += u64::from(commit);
                self.worker_goes_on(number)?;
            }
            (News::Fenced, _) => self.laws.tally.sometimes(Sometimes::ProducerFenced),
        }
        if has_ended {
            self.work.all.remove(&number);
        }
        let writes = self.work.all.get(&number).is_some_and(|worker| matches!(worker.step, Step::Write(_)));
        if writes && self.twists(Twist::ProducersRace, 10) {
            let wakes = now + self.rng.between(100, 3_000);
            self.work.all.entry(number).and_modify(|worker| worker.acts_at = wakes);
            self.begin_worker(name.id);
        }
        let speaks = self.work.all.get(&number).is_some_and(|worker| worker.call.is_none() && worker.acts_at <= now);
        if speaks { self.worker_speaks(number) } else { Ok(()) }
    }

    /// A transaction is over.
    fn worker_goes_on(&mut self, number: u64) -> Result<(), String> {
        if self.work.are_silent {
            self.work.all.remove(&number);
            return Ok(());
        }
        let (asks, pause) = (self.rng.chance(20), self.rng.between(20, 400));
        // Without an open transaction, its id can expire meanwhile.
        let pause = if self.twists(Twist::ShortExpiry, 3) { self.rng.between(3_000, 14_000) } else { pause };
        let member = self.free_member(number);
        let Some(worker) = self.work.all.get_mut(&number) else { return Ok(()) };
        worker.acts_at = self.now + pause;
        worker.serve(member);
        if worker.pauses(asks || worker.serves.is_some()) { Ok(()) } else { self.begin_transaction(number) }
    }

    fn begin_transaction(&mut self, number: u64) -> Result<(), String> {
        if self.work.are_silent {
            self.work.all.remove(&number);
            return Ok(());
        }
        let (mut huge, is_loose) = (self.huge_batch(), self.twists(Twist::UnsyncedTransactions, 70));
        let Some(ledger) = self.quorum.image.topics.by_name(LEDGER) else {
            if let Some(worker) = self.work.all.get_mut(&number) {
                (worker.step, worker.acts_at) = (Step::Position, self.now + MISSING_TOPIC_PAUSE_MS);
            }
            return Ok(());
        };
        let table = self.quorum.image.topics.by_name(if is_loose { LOOSE } else { TABLE });
        let mut pieces = VecDeque::new();
        for _ in 0..self.rng.between(1, 3) {
            let topic = table.filter(|_| self.rng.chance(40)).unwrap_or(ledger);
            let partition = u32::try_from(self.rng.below(topic.partitions.len() as u64)).unwrap_or(0);
            let count = huge.take().unwrap_or_else(|| self.rng.between(1, 3));
            let values: Vec<u64> = (0..count).map(|i| self.values + i).collect();
            self.values += values.len() as u64;
            let at = TopicPartition { topic: topic.id, partition };
            pieces.push_back(Piece::Batch { at, topic: topic.name.clone(), values });
        }
        if self.rng.chance(50) || self.work.all.get(&number).is_some_and(|worker| worker.serves.is_some()) {
            pieces.push_back(Piece::Offset);
        }
        let commits = self.rng.chance(75);
        self.work.transactions += 1;
        let transaction = self.work.transactions;
        let Some(worker) = self.work.all.get_mut(&number) else { return Ok(()) };
        worker.begin(transaction, pieces, commits);
        let (transaction, pieces) = (worker.name, worker.pieces.clone());
        for piece in &pieces {
            if let Piece::Batch { at, values, .. } = piece {
                self.laws.observe(self.now, &Told::TransactionWrites { transaction, at: *at, values })?;
            }
        }
        Ok(())
    }

    /// Checks that every producer commits a transaction after the faults. Then they stop, and no transaction may stay open.
    pub(super) fn settle_workers(&mut self) -> Result<(), String> {
        if self.plan.load.transactions == 0 {
            return Ok(());
        }

        let (before, until) = (self.work.committed.clone(), self.now + WORKS_IN_MS);
        let idle = |world: &Self| {
            let gets_on = |id: &usize| world.work.committed.get(id) > before.get(id);
            (0..world.plan.load.transactions).find(|id| !gets_on(id))
        };
        while self.now < until && idle(self).is_some() {
            self.go(self.now + 100)?;
        }
        let what = || {
            let offline: Vec<_> = self.partitions().into_iter().filter(|(_, state)| state.leader.is_none()).collect();
            format!("producer {:?} does not get on; offline: {offline:?}; {:#?}", idle(self), self.work.all)
        };
        holds(
            Law::TransactionsEnd,
            idle(self).is_none() || self.has_lost_for_coordinators() || self.laws.transactions.are_excused,
            what,
        )?;
        self.work.are_silent = true;
        let until = self.now + WORKS_IN_MS;
        while self.now < until && !(self.work.all.is_empty() && self.laws.transactions.open().is_empty()) {
            self.go(self.now + 100)?;
        }
        let what = || format!("open in {:?}, producers {:#?}", self.laws.transactions.open(), self.work.all);
        holds(Law::TransactionsEnd, self.laws.transactions.open().is_empty() || self.has_lost_for_coordinators(), what)
    }
}
