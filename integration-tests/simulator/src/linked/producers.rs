//! Idempotent producers. Most follow the owner, sooner or later, and send their last batch again wherever they arrive. Each cluster
//! also has one that never leaves it, so that mirrors and old owners are always offered writes.
//!
//! Each has one batch in flight, with acks=all, and never gives its sequence numbers to other records.

use super::Side;
use super::laws::{link_in, linked_partitions};
use super::pair::{Application, Pair, PairEvent};
use super::plan::POSITIONS;
use super::variations::Variation;
use crate::laws::{Law, holds};
use crate::plan::{INPUT, LEDGER};
use crate::sometimes::Sometimes;
use crate::wire::{Answer, Ask, InTransaction, ToBroker};
use protocol::error::ErrorCode;
use protocol::ids::{Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// How long a leader may take for a batch.
const PATIENCE_MS: Millis = 1_200;

/// The producer that may be a source connector.
const CONNECTOR: usize = 2;

#[derive(Debug)]
pub(super) struct Producer {
    /// For a connector: the owner that it works for, and the input whose offset it writes next.
    connected: ((Side, usize), Option<u64>),
    /// The first value of the batch that was last acknowledged.
    acknowledged: Option<u64>,
    side: Side,
    follows: bool,
    /// By the operator.
    pub(super) is_stopped: bool,
    id: Option<i64>,
    sequences: BTreeMap<TopicPartition, i32>,
    /// Where it has written under this id while the topic was outside the link. One cluster lacks those batches.
    apart: BTreeSet<TopicPartition>,
    batch: Option<(TopicPartition, Vec<u64>)>,
    /// Batches of this id that were unanswered when their topic was deleted. A restored topic may have them.
    postponed: BTreeMap<TopicPartition, Vec<u64>>,
    /// When a batch was last acknowledged.
    pub(super) written_at: Millis,
}

impl Producer {
    /// The first two stay in their clusters.
    pub(super) fn new(number: usize) -> Self {
        let side = if number == 1 { Side::West } else { Side::East };
        Self {
            connected: ((side, 0), None),
            acknowledged: None,
            side,
            follows: number >= 2,
            is_stopped: false,
            id: None,
            sequences: BTreeMap::new(),
            apart: BTreeSet::new(),
            batch: None,
            postponed: BTreeMap::new(),
            written_at: 0,
        }
    }

    /// Whether its writes have to succeed while this cluster is the owner.
    pub(super) fn is_served_by(&self, owner: Side) -> bool {
        self.follows || self.side == owner
    }

    /// Ends its process if it is connected to this cluster. The next one asks for a new id.
    pub(super) fn stop_if_in(&mut self, side: Side) {
        if self.side == side {
            (self.is_stopped, self.id, self.batch) = (true, None, None);
        }
    }

    /// The input whose offset a connector may write now. Its batch may instead have been postponed, replaced or refused for good.
    fn take_acknowledged_input(&mut self) -> Option<u64> {
        self.connected.1.take().filter(|input| self.acknowledged == Some(*input))
    }

    fn postpone_batch_if(&mut self, is_deleted: impl FnOnce(TopicPartition) -> bool) {
        self.postponed.extend(self.batch.take_if(|(at, _)| is_deleted(*at)));
    }

    /// Replaces a new batch with the postponed one of its partition, which has the next sequence numbers.
    fn resume_postponed_batch(&mut self) {
        if let Some((at, values)) = &mut self.batch
            && let Some(postponed) = self.postponed.remove(at)
        {
            *values = postponed;
        }
    }

    fn start_anew(&mut self, id: Option<i64>) {
        self.id = id;
        self.sequences.clear();
        self.apart.clear();
        self.postponed.clear();
    }
}

impl Pair {
    /// A producer sends its next batch, or its last one again.
    pub(super) fn produce(&mut self, number: usize) {
        if self.is_quiet {
            return;
        }
        if self.producers[number].is_stopped {
            return self.after(100, PairEvent::Turn(Application::Producer(number)));
        }
        if self.producers[number].follows {
            self.producers[number].side = self.followed(Application::Producer(number), self.producers[number].side, 5);
        }
        if number == CONNECTOR && self.has(Variation::Connector) && self.prepare_connector().is_none() {
            return self.after(100, PairEvent::Turn(Application::Producer(number)));
        }
        self.prepare_batch(number);
        let Producer { side, id, sequences, batch, .. } = &self.producers[number];
        let (side, Some((id, (at, values)))) = (*side, id.zip(batch.clone())) else {
            return self.after(100, PairEvent::Turn(Application::Producer(number)));
        };
        let sequence = sequences.get(&at).copied().unwrap_or_default();
        let batch = InTransaction { producer: (id, 0), sequence, values, confirmation: None };
        let to = self.ask_around(side, |image| image.topics.partition(at)?.leader);
        let ask = Ask::Idempotent { batch, made_at: None, patience: PATIENCE_MS };
        self.call(Application::Producer(number), (side, to), |op| ToBroker::Ask { op, at, ask });
    }

    /// The connector writes input and offsets in turns, and starts anew under each owner. None: its topics do not exist yet.
    fn prepare_connector(&mut self) -> Option<()> {
        let topics = &self.worlds[Side::East].quorum.image.topics;
        let (input, positions, values) = (topics.by_name(INPUT)?.id, topics.by_name(POSITIONS)?.id, self.new_values());
        let connector = &mut self.producers[CONNECTOR];
        let owner = self.laws.era_of(connector.side);
        if connector.connected.0 != owner {
            // Its last batch may still reach the new owner, which knows nothing of the record.
            let unanswered = connector.batch.take().filter(|_| connector.connected.0.0 == connector.side);
            unanswered.into_iter().for_each(|(_, values)| _ = self.laws.connected.remove(&values[0]));
            (connector.connected, connector.id) = ((owner, None), None);
        }
        if connector.batch.is_none() {
            let written = connector.take_acknowledged_input();
            self.laws.connected.extend(written.map(|record| (values[0], record)));
            connector.connected.1 = written.is_none().then_some(values[0]);
            let topic = if written.is_some() { positions } else { input };
            connector.batch = Some((TopicPartition { topic, partition: 0 }, values));
        }
        Some(())
    }

    fn prepare_batch(&mut self, number: usize) {
        // A resync deletes a topic if the new owner has created another of its name.
        let lacks = |side: Side, at: TopicPartition| {
            self.worlds[side].quorum.image.topics.get(at.topic).is_none_or(|topic| !topic.is_live())
        };
        // The other cluster may be lost for good, and never hear that the owner has deleted a topic.
        let side = self.producers[number].side;
        let is_owner = link_in(&self.worlds[side].quorum.image).is_some_and(|link| link.state.takes_writes());
        self.producers[number].postpone_batch_if(|at| lacks(Side::East, at) || (is_owner && lacks(side, at)));
        if self.producers[number].batch.is_none() {
            let east = &self.worlds[Side::East].quorum.image;
            let all = linked_partitions(east).filter(|(at, topic)| topic.name != LEDGER || at.partition == 0);
            let all: Vec<TopicPartition> = all.map(|(at, _)| at).collect();
            if all.is_empty() {
                return;
            }
            self.producers[number].batch = Some((*self.rng.one_of(&all), self.new_values()));
            if self.rng.chance(3) {
                self.producers[number].id = None;
            }
        }
        if self.producers[number].id.is_none() {
            let id = self.new_producer_id(self.producers[number].side);
            self.producers[number].start_anew(id);
        }
        self.producers[number].resume_postponed_batch();
    }

    pub(super) fn new_producer_id(&mut self, side: Side) -> Option<i64> {
        let broker = self.any_broker(side)?;
        let process = self.worlds[side].nodes.get_mut(&broker)?.process.as_mut()?;
        let (id, without_prefix) = process.prefixed_producer_id()?;
        self.producer_ids[side].insert(without_prefix);
        let is_twin = self.producer_ids[side.other()].contains(&without_prefix);
        self.laws.tally.saw_if(is_twin, Sometimes::ProducerIdsDifferOnlyInPrefix);
        Some(id)
    }

    /// A producer hears an answer, or gives up waiting for it.
    pub(super) fn producer_hears(&mut self, number: usize, answer: Option<Answer>) -> Result<(), String> {
        let pause = self.rng.between(20, self.plan.pause_ms);
        self.after(pause, PairEvent::Turn(Application::Producer(number)));
        let producer = &mut self.producers[number];
        let side = producer.side;
        match answer {
            Some(Answer::Written { .. }) => {
                if let Some((at, values)) = producer.batch.take() {
                    producer.acknowledged = values.first().copied();
                    *producer.sequences.entry(at).or_default() += i32::try_from(values.len()).unwrap_or(0);
                    producer.apart.extend(self.laws.is_apart(at.topic).then_some(at));
                }
                producer.written_at = self.now;
                return Ok(());
            }
            Some(Answer::Refused(ErrorCode::OutOfOrderSequence)) => {
                // That is fatal for a real producer. Only an unclean election may cause it, or a topic that both clusters have written.
                let (at, id) = (producer.batch.take().map(|(at, _)| at), producer.id.take());
                let is_excused = at.is_some_and(|at| self.laws.unclean.contains(&at) || producer.apart.contains(&at));
                let what = || format!("producer {id:?} is told by {side} that its batch for {at:?} is out of order");
                holds(Law::LinkComesToRest, is_excused, what)?;
            }
            Some(Answer::Refused(ErrorCode::LagBoundReached)) => {
                self.laws.tally.sometimes(Sometimes::BoundRefusedWrite)
            }
            Some(Answer::Refused(ErrorCode::LinkClosed)) => {
                let believes = link_in(&self.worlds[side].quorum.image).is_some_and(|link| link.state.takes_writes());
                let is_old = believes && self.laws.has_started_after_failover(side);
                self.laws.tally.saw_if(is_old, Sometimes::RestartedSourceRefusedWrite);
            }
            _ => {}
        }
        if self.producers[number].follows {
            self.producers[number].side = self.followed(Application::Producer(number), side, 50);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::TopicId;

    #[test]
    fn a_connector_writes_the_offset_only_of_acknowledged_input() {
        for (acknowledged, input) in [(None, None), (Some(371), None), (Some(370), Some(370))] {
            let mut connector = Producer::new(CONNECTOR);
            (connector.connected.1, connector.acknowledged) = (Some(370), acknowledged);
            assert_eq!(connector.take_acknowledged_input(), input);
            assert_eq!(connector.take_acknowledged_input(), None);
        }
    }

    #[test]
    fn a_restored_topic_gets_its_unanswered_batch_again_under_the_same_id() {
        let at = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: 0 };
        let other = TopicPartition { partition: 1, ..at };
        for (has_new_id, first) in [(false, 1), (true, 3)] {
            let mut producer = Producer::new(0);
            producer.batch = Some((at, vec![1]));
            producer.postpone_batch_if(|_| true);
            assert_eq!(producer.batch, None);
            if has_new_id {
                producer.start_anew(Some(7));
            }
            for (to, drawn, sent) in [(other, 2, 2), (at, 3, first), (at, 4, 4)] {
                producer.batch = Some((to, vec![drawn]));
                producer.resume_postponed_batch();
                assert_eq!(producer.batch, Some((to, vec![sent])));
            }
        }
    }
}
