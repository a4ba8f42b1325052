//! What an exact cut promises across partitions: whole transactions, and groups that are ahead of neither their input nor their output.
//!
//! It is judged from the ends alone, since another law compares the records. The topics of transactions never lose any, so each has
//! one history.

use super::cuts::{is_exact_for, span};
use super::history::committed;
use super::{BackupLaws, COPIER, Transaction};
use crate::backed::plan::INPUT;
use crate::backed::scenes::Scene;
use crate::laws::{Law, holds};
use crate::plan::{LEDGER, TABLE};
use archive::State;
use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::topic_id_bytes;
use std::collections::{BTreeMap, BTreeSet};

/// A committed transaction, with the offsets of its first record and of its marker in each partition.
type Placed<'a> = (&'a Transaction, Vec<(TopicPartition, Option<(u64, u64)>)>);

/// The offset of each group in a partition.
pub(super) fn offsets_in(state: &State, at: TopicPartition) -> BTreeMap<&str, u64> {
    let id = topic_id_bytes(at.topic);
    let found = state.groups().iter().filter_map(|(name, group)| {
        let offset = group.offsets.iter().find(|offset| offset.topic_id == id && offset.partition == at.partition)?;
        Some((name.as_str(), offset.offset.unsigned_abs()))
    });
    found.collect()
}

fn end_of(state: &State, at: TopicPartition) -> u64 {
    span(state, at).map_or(0, |(_, end)| end.offset)
}

/// Whether a cut has a transaction. An error if it has only a part of it.
fn has_whole(state: &State, (transaction, parts): &Placed<'_>) -> Result<bool, String> {
    let has = |(at, place): &&(TopicPartition, Option<(u64, u64)>)| {
        place.is_some_and(|(_, marker)| marker < end_of(state, *at))
    };
    let count = parts.iter().filter(has).count();
    let what = || format!("cut {} has {count} of the markers {parts:?} of {transaction:?}", state.head().number);
    holds(Law::ExactCutsAreConsistent, count == 0 || count == parts.len(), what).map(|()| count > 0)
}

impl BackupLaws {
    pub(super) fn judge_exact_cuts(&mut self, image: &MetadataImage) -> Result<(), String> {
        let ids = [INPUT, LEDGER, TABLE].map(|name| image.topics.by_name(name).map(|topic| topic.id));
        let (Some(newest), [Some(input), Some(ledger), Some(table)]) = (self.cuts.newest(), ids) else { return Ok(()) };
        let mut places = BTreeMap::new();
        for (at, history) in self.histories.iter().filter(|(at, _)| [ledger, table].contains(&at.topic)) {
            let records = committed(history.before(span(newest, *at).map(|(_, end)| end).unwrap_or_default()));
            places.extend(records.into_iter().map(|(record, marker)| (record.value, (record.offset, marker))));
        }
        let place = |(at, value): &(TopicPartition, u64)| (*at, places.get(value).copied());
        let mut placed: Vec<Placed<'_>> =
            self.transactions.iter().map(|it| (it, it.parts.iter().map(place).collect())).collect();
        placed.retain(|(_, parts)| parts.iter().any(|(_, place)| place.is_some()));
        for (state, _) in &self.cuts.written {
            let inexact = state.head().inexact.clone().unwrap_or_default();
            if ![input, ledger, table].iter().all(|topic| is_exact_for(state, *topic)) {
                continue;
            }
            let has: Vec<bool> = placed.iter().map(|placed| has_whole(state, placed)).collect::<Result<_, _>>()?;
            let with = |wanted: bool| placed.iter().zip(&has).filter(move |(_, has)| **has == wanted).map(|(it, _)| it);
            let is_begun = |(at, place): &(TopicPartition, Option<(u64, u64)>)| {
                place.is_some_and(|(first, _)| first < end_of(state, *at))
            };
            let groups: BTreeSet<_> = with(true).map(|(transaction, _)| &transaction.group).collect();
            self.tally.saw_if(with(false).any(|(_, parts)| parts.iter().any(is_begun)), Scene::CutWithinTransaction);
            self.tally.saw_if(groups.len() > 1, Scene::CutWithBothTransactionVersions);
            self.tally.saw_if(!inexact.topic_ids.is_empty(), Scene::OnlyOfflineTopicInexact);
            if !inexact.groups {
                let first = |topic| TopicPartition { topic, partition: 0 };
                self.judge_groups(state, (first(input), first(ledger)), placed.iter().map(|(it, _)| *it).zip(has))?;
            }
        }
        Ok(())
    }

    /// `transactions` are all that were ever committed, each with whether the cut has it.
    fn judge_groups<'a>(
        &self,
        state: &State,
        (input, output): (TopicPartition, TopicPartition),
        transactions: impl Iterator<Item = (&'a Transaction, bool)>,
    ) -> Result<(), String> {
        let (offsets, number) = (offsets_in(state, input), state.head().number);
        for (group, offset) in &offsets {
            let what =
                || format!("cut {number} has {group} at {offset}, and its input ends at {}", end_of(state, input));
            holds(Law::ExactCutsAreConsistent, *offset <= end_of(state, input), what)?;
        }
        if let Some(written) = offsets.get(COPIER).and_then(|offset| self.copied.get(offset)) {
            let what = || {
                format!(
                    "cut {number} ends at {} in the output, and the copier had written to {written}",
                    end_of(state, output)
                )
            };
            holds(Law::ExactCutsAreConsistent, *written <= end_of(state, output), what)?;
        }
        for (transaction, has) in transactions {
            let offset = offsets.get(transaction.group.as_str()).copied().unwrap_or(0);
            let counts_once = transaction.next_position.is_none_or(|next| has == (next <= offset));
            let what = || format!("cut {number} has the offset {offset}, and whether it has {transaction:?} is {has}");
            holds(Law::ExactCutsAreConsistent, counts_once, what)?;
        }
        Ok(())
    }
}
