//! What became of each value, as its producer was told: a value of which every attempt was definitely refused must not be
//! in any history. Those of the idempotent producer must be there at most once, and in order.

use super::law::{Law, holds};
use protocol::error::{Effect, ErrorCode};
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;

#[derive(Debug, Default, Clone, Copy)]
struct Fate {
    asked: u64,
    refused: u64,
    committed: bool,
    is_numbered: bool,
}

#[derive(Debug, Default)]
pub(super) struct Values {
    fates: BTreeMap<u64, Fate>,
    /// The last committed value of the idempotent producer, whose values rise.
    last_numbered: BTreeMap<TopicPartition, u64>,
}

impl Values {
    /// A producer sends these, for the first time or again.
    pub(super) fn asked(&mut self, values: &[u64]) {
        values.iter().for_each(|value| self.fates.entry(*value).or_default().asked += 1);
    }

    pub(super) fn numbered(&mut self, values: &[u64]) {
        values.iter().for_each(|value| self.fates.entry(*value).or_default().is_numbered = true);
    }

    /// Whether the value has ever been committed.
    pub(super) fn was_committed(&self, value: u64) -> bool {
        self.fates.get(&value).is_some_and(|fate| fate.committed)
    }

    /// A partition has lost records, and has these values left.
    pub(super) fn forked(&mut self, at: TopicPartition, left: impl Iterator<Item = u64>) {
        let numbered = left.filter(|value| self.fates.get(value).is_some_and(|fate| fate.is_numbered));
        self.last_numbered.insert(at, numbered.max().unwrap_or(0));
    }

    /// An attempt was refused.
    pub(super) fn refused(&mut self, at: TopicPartition, values: &[u64], code: ErrorCode) -> Result<(), String> {
        if code.effect() != Effect::None {
            return Ok(());
        }
        values.iter().try_for_each(|value| {
            let fate = self.fates.entry(*value).or_default();
            fate.refused += 1;
            judge(at, *value, *fate)
        })
    }

    /// This is committed in a partition whose order other laws check. It may be told more than once.
    pub(super) fn appeared(&mut self, at: TopicPartition, value: u64) -> Result<(), String> {
        let Some(fate) = self.fates.get_mut(&value) else { return Ok(()) };
        fate.committed = true;
        judge(at, value, *fate)
    }

    /// These are committed.
    pub(super) fn committed(&mut self, at: TopicPartition, values: &[u64]) -> Result<(), String> {
        values.iter().try_for_each(|value| {
            let fate = self.fates.entry(*value).or_default();
            fate.committed = true;
            if fate.is_numbered {
                let last = self.last_numbered.insert(at, *value);
                holds(Law::StoredOnceInOrder, last < Some(*value), || {
                    format!("{at}: {value} is stored after {last:?}")
                })?;
            }
            judge(at, *value, *fate)
        })
    }
}

fn judge(at: TopicPartition, value: u64, fate: Fate) -> Result<(), String> {
    let open = !fate.committed || fate.refused < fate.asked;
    holds(Law::RefusedNeverAppears, open, || format!("{at}: value {value} is committed, and its producer was told no"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::ids::TopicId;

    #[test]
    fn only_the_idempotent_producer_must_be_stored_once_and_in_order() {
        let at = TopicPartition { topic: TopicId(uuid::Uuid::nil()), partition: 0 };
        for (stored, is_right) in [([1, 3, 3, 2], true), ([1, 2, 3, 2], false), ([2, 3, 3, 1], false)] {
            let mut values = Values::default();
            values.numbered(&[1, 2]);
            values.asked(&[1, 2, 3]);
            assert_eq!(values.committed(at, &stored).is_ok(), is_right, "{stored:?}");
        }
    }
}
