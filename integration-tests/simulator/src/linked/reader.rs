//! A consumer that asks any broker of either cluster for committed records of the output, or for the offset of a pipeline's group.

use super::Side;
use super::laws::{Reading, linked_partitions};
use super::pair::{Application, Pair, PairEvent};
use super::pipelines::PREFIX;
use crate::backed::{fetched_offset, offset_question};
use crate::plan::{INPUT, LEDGER, TABLE};
use crate::wire::{Answer, Ask, Heard, ToBroker};
use crate::workers::worker::Says;
use broker_replica::read::FetchQuery;
use protocol::ids::TopicPartition;

/// What the reader has asked for.
#[derive(Debug)]
pub(super) enum Wanted {
    Records(Reading),
    Offset(Side, TopicPartition),
}

impl Pair {
    pub(super) fn read(&mut self) {
        let side = *self.rng.one_of(&Side::BOTH);
        self.reader = if self.rng.chance(70) { self.ask_for_records(side) } else { self.ask_for_offset(side) };
        if self.reader.is_none() {
            self.after(200, PairEvent::Turn(Application::Reader));
        }
    }

    fn ask_for_records(&mut self, side: Side) -> Option<Wanted> {
        let broker = self.any_broker(side)?;
        let process = self.worlds[side].process(broker)?;
        let output = linked_partitions(process.image()).filter(|(_, it)| [LEDGER, TABLE].contains(&it.name.as_str()));
        let at = self.rng.shuffled(&output.map(|(at, _)| at).collect::<Vec<_>>()).pop()?;
        let log = process.log_of(at)?;
        let offset = self.rng.between(log.start_offset(), log.end_offset());
        let reading = self.laws.read_begins((side, broker), at, offset)?;
        let query =
            FetchQuery { offset, leader_epoch: None, last_fetched_epoch: None, from_replica: true, stable_only: true };
        let ask = Ask::Read { query, max_bytes: 16_384 };
        self.call(Application::Reader, (side, Some(broker)), |op| ToBroker::Ask { op, at, ask });
        Some(Wanted::Records(reading))
    }

    fn ask_for_offset(&mut self, side: Side) -> Option<Wanted> {
        let topic = self.worlds[side].quorum.image.topics.by_name(INPUT)?.id;
        let group = format!("{PREFIX}{}", self.rng.below(self.plan.pipelines as u64));
        let says = Says::Group(10, offset_question(&group, topic));
        self.say(Application::Reader, (side, group), says);
        Some(Wanted::Offset(side, TopicPartition { topic, partition: 0 }))
    }

    pub(super) fn reader_hears(&mut self, heard: Option<Heard>) -> Result<(), String> {
        let pause = self.rng.between(20, 300);
        self.after(pause, PairEvent::Turn(Application::Reader));
        match self.reader.take().zip(heard) {
            Some((Wanted::Records(reading), Heard::Leader(Answer::Values(records, Some(next))))) => {
                self.laws.judge_read(&reading, &records, next)
            }
            Some((Wanted::Offset(side, at), heard)) => {
                fetched_offset(heard).map_or(Ok(()), |offset| self.laws.judge_offset(side, at, offset))
            }
            _ => Ok(()),
        }
    }
}
