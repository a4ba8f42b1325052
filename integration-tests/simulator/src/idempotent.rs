//! The idempotent producer of a core run. It has up to five batches of a partition in flight, and gives them up only after a
//! final refusal.
//!
//! Each round stands for a new connection, on which it sends all unanswered batches of one partition in order. Like Kafka's
//! clients, it numbers them by topic name, and so begins at 0 again when a topic was restored under another one.

use super::laws::{Law, holds};
use super::sometimes::Sometimes;
use super::told::{Told, Who};
use super::wire::{Answer, Ask, Event, InTransaction, ToBroker};
use super::world::World;
use broker_replica::input::Acks;
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::features::Feature;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Kafka's `max.in.flight.requests.per.connection`.
const IN_FLIGHT_MAX: u64 = 5;
/// No coordinator of a core run gives out so low an id.
const PRODUCER_ID: i64 = 7;
/// How long a batch may wait for the replicas.
const PATIENCE_MS: Millis = 1_200;

/// The unanswered batches of a partition, and the numbers of the next one.
#[derive(Debug, Default)]
struct Window {
    epoch: i16,
    sequence: i32,
    /// Each with the time at which it was made.
    batches: VecDeque<(InTransaction, Millis)>,
    /// A value of the last batch that was acknowledged in this epoch.
    last_acked: Option<u64>,
    /// Stands for the name of the topic for which the batches are numbered.
    renamed_below: LeaderEpoch,
    /// It has begun at 0 again under a new name, and nothing is acknowledged yet. The leader refuses that as out of order if a batch for
    /// the old name has arrived after the rename.
    may_collide: bool,
    /// The sequence numbers of the batches that have broken a rule in some attempt. A leader lets later batches pass those if it does
    /// not know the producer, or only from before a rename.
    objected: BTreeSet<i32>,
}

impl Window {
    /// Gives up the unanswered batches.
    fn begin_next_epoch(&mut self) {
        *self = Self { epoch: self.epoch + 1, renamed_below: self.renamed_below, ..Self::default() };
    }
}

#[derive(Debug)]
struct Sent {
    at: TopicPartition,
    batch: InTransaction,
    /// All earlier batches were acknowledged by then.
    was_oldest: bool,
    /// An earlier attempt was committed by then.
    was_committed: bool,
    /// What the broker answers because of the topic's rules, unless it has the batch.
    objection: Option<ErrorCode>,
}

#[derive(Debug, Default)]
pub(super) struct Idempotent {
    windows: BTreeMap<TopicPartition, Window>,
    sent: BTreeMap<u64, Sent>,
    answers: Vec<(Sent, Answer)>,
}

impl Idempotent {
    /// Returns whether the answer is for this producer.
    pub(super) fn hears(&mut self, op: u64, answer: &Answer) -> bool {
        let Some(sent) = self.sent.remove(&op) else { return false };
        self.answers.push((sent, answer.clone()));
        true
    }
}

impl World {
    pub(super) fn send_window(&mut self) -> Result<(), String> {
        self.read_answers()?;
        let pause = self.rng.between(100, 400);
        self.after(pause, Event::Idempotent);
        let is_offered = self.quorum.image.cluster.allows(Feature::IdempotentProducers);
        let Some((at, to, renamed_below)) = self.any_leader().filter(|_| is_offered) else { return Ok(()) };
        let mut delay = 1;
        for (place, (batch, made_at)) in self.fill_window(at, renamed_below).into_iter().enumerate() {
            // The connection breaks.
            if self.rng.chance(5) || self.is_apart(0, to.id) {
                break;
            }
            self.laws.observe(self.now, &Told::Asked { at, to: to.id, acks: Acks::All, values: &batch.values })?;
            (self.next_op, delay) = (self.next_op + 1, delay + self.rng.below(15));
            let objection = self.process(to.id).and_then(|process| process.objection(at, &batch, made_at, self.now));
            let was_committed = self.laws.was_committed(&batch.values);
            let sent = Sent { at, batch: batch.clone(), was_oldest: place == 0, was_committed, objection };
            self.idempotent.sent.insert(self.next_op, sent);
            let ask = match objection {
                Some(objection) => {
                    self.idempotent.windows.entry(at).or_default().objected.insert(batch.sequence);
                    Ask::BreakingRule { batch, made_at, patience: PATIENCE_MS, objection }
                }
                None => Ask::Idempotent { batch, made_at: Some(made_at), patience: PATIENCE_MS },
            };
            self.to_broker(to.id, to.life, delay, ToBroker::Ask { op: self.next_op, at, ask });
        }
        Ok(())
    }

    /// Checks that a healed cluster acknowledges the batches that are left.
    pub(super) fn empty_windows(&mut self) -> Result<(), String> {
        let until = self.now + self.plan.heal_ms;
        while let Some((at, sequence)) = self.unanswered_batch() {
            holds(Law::EverythingHeals, self.now < until, || {
                format!("{at} never takes the idempotent batch {sequence}")
            })?;
            self.go(self.now + 200)?;
        }
        Ok(())
    }

    /// A partition that has to take a batch yet, and the sequence number of that.
    pub(super) fn unanswered_batch(&self) -> Option<(TopicPartition, i32)> {
        let oldest = |at| Some((at, self.idempotent.windows.get(&at)?.batches.front()?.0.sequence));
        self.partitions().into_iter().find_map(|(at, _)| oldest(at))
    }

    /// The first partition of some topic with its leader and the epoch of its last rename, by the image of some broker.
    fn any_leader(&mut self) -> Option<(TopicPartition, Who, LeaderEpoch)> {
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        let topics = self.plan.plain_topics();
        let (asked, planned) = (*self.rng.one_of(&ids), self.rng.one_of(&topics));
        let image = self.process(asked)?.image();
        let topic = image.topics.by_name(&planned.name).filter(|topic| !topic.is_internal())?;
        let leader = self.process(topic.partition(0)?.leader?)?;
        let at = TopicPartition { topic: topic.id, partition: 0 };
        Some((at, leader.who(), image.links.foreign_log(at).renamed_below))
    }

    fn fill_window(&mut self, at: TopicPartition, renamed_below: LeaderEpoch) -> VecDeque<(InTransaction, Millis)> {
        let mut huge = self.huge_batch();
        let window = self.idempotent.windows.entry(at).or_insert_with(|| Window { renamed_below, ..Window::default() });
        if renamed_below > window.renamed_below && window.batches.is_empty() {
            *window = Window { epoch: window.epoch, renamed_below, may_collide: true, ..Window::default() };
        }
        // Once it has heard of the new name, it only retries what it has numbered for the old one.
        let goes_on = self.faults && renamed_below <= window.renamed_below;
        let wanted = if goes_on { self.rng.between(1, IN_FLIGHT_MAX) } else { 0 };
        for _ in window.batches.len() as u64..wanted {
            let (producer, sequence, count) = ((PRODUCER_ID, window.epoch), window.sequence, huge.take().unwrap_or(1));
            let values: Vec<_> = (self.values..self.values + count).collect();
            self.laws.numbered(&values);
            window.batches.push_back((InTransaction { producer, sequence, values, confirmation: None }, self.now));
            (window.sequence, self.values) = (sequence + i32::try_from(count).unwrap_or(0), self.values + count);
        }
        window.batches.clone()
    }

    fn read_answers(&mut self) -> Result<(), String> {
        for (Sent { at, batch, was_oldest, was_committed, objection }, answer) in
            std::mem::take(&mut self.idempotent.answers)
        {
            let (window, is_lost) = (self.idempotent.windows.entry(at).or_default(), self.rng.chance(10));
            if is_lost || window.batches.front().is_none_or(|(oldest, _)| *oldest != batch) {
                continue;
            }
            match answer {
                Answer::Written { .. } => {
                    window.batches.pop_front();
                    (window.last_acked, window.may_collide) = (batch.values.last().copied(), false);
                    self.laws.tally.saw_if(!was_oldest, Sometimes::PipelinedBatchStored);
                    self.laws.tally.saw_if(objection.is_some(), Sometimes::RetryRecognisedDespiteRule);
                }
                Answer::Refused(code) if objection == Some(code) => {
                    let what = || format!("{at} has committed {batch:?}, and refuses its retry with {code:?}");
                    holds(Law::RefusedNeverAppears, !was_committed || self.laws.may_have_lost(at), what)?;
                    self.laws.tally.sometimes(match code {
                        ErrorCode::CorruptMessage => Sometimes::BatchRefusedForKey,
                        _ => Sometimes::BatchRefusedForTimestamp,
                    });
                    window.begin_next_epoch();
                }
                Answer::Refused(ErrorCode::OutOfOrderSequence) if was_oldest => {
                    let what = || format!("{at} refuses {batch:?} as out of order");
                    let is_missing = !was_committed || self.laws.may_have_lost(at);
                    let is_renamed = self.quorum.image.links.foreign_log(at).renamed_below != window.renamed_below;
                    let may_be_unknown = window.last_acked.is_none() || is_renamed;
                    let was_passed = is_missing && may_be_unknown && window.objected.contains(&batch.sequence);
                    let has_reason =
                        was_passed || window.may_collide || self.laws.may_have_lost_value(at, window.last_acked);
                    holds(Law::StoredOnceInOrder, has_reason, what)?;
                    window.begin_next_epoch();
                }
                _ => {}
            }
        }
        Ok(())
    }
}
