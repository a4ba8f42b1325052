//! What an exact cut promises across partitions: whole transactions, and groups that are ahead of neither their input nor their output.
//!
//! It is judged from the ends alone, since another law compares the records. Each cut is judged in the history that leads to its
//! ends, because a failover of a link may abandon that history later.

use super::cuts::{is_exact_for, span};
use super::history::committed;
use super::{BackupLaws, COPIER, Transaction};
use crate::backed::plan::SINGLE;
use crate::laws::{Law, holds};
use crate::plan::{INPUT, LEDGER, LOOSE, TABLE};
use crate::sometimes::Sometimes;
use archive::State;
use protocol::extract::Position;
use protocol::ids::TopicPartition;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::convert::topic_id_bytes;
use std::collections::{BTreeMap, BTreeSet};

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

/// Moves the groups past the transactions whose output is visible. Those have to be whole, and each has to go beyond the one before.
fn advanced(
    mut positions: BTreeMap<String, u64>,
    transactions: &[Transaction],
    visible: &BTreeSet<u64>,
) -> Result<BTreeMap<String, u64>, String> {
    let is_visible = |(_, value): &(TopicPartition, u64)| visible.contains(value);
    for transaction in transactions.iter().filter(|it| it.parts.iter().any(is_visible)) {
        let law = Law::RestoredTopicEqualsItsCut;
        holds(law, transaction.parts.iter().all(is_visible), || format!("{transaction:?} is torn"))?;
        if let Some(next) = transaction.next_position {
            let before = positions.insert(transaction.group.clone(), next);
            holds(law, before < Some(next), || format!("{transaction:?} repeats inputs from before {before:?}"))?;
        }
    }
    Ok(positions)
}

impl BackupLaws {
    pub(super) fn judge_exact_cuts(&mut self, image: &MetadataImage) -> Result<(), String> {
        let ids = [INPUT, LEDGER, TABLE].map(|name| image.topics.by_name(name).map(|topic| topic.id));
        let [Some(input), Some(ledger), _] = ids else { return Ok(()) };
        let [input, ledger] = [input, ledger].map(|topic| TopicPartition { topic, partition: 0 });
        let written: BTreeSet<_> = self.transactions.iter().flat_map(|it| &it.parts).map(|(at, _)| *at).collect();
        let outputs: Vec<_> = self.histories.iter().filter(|(at, _)| written.contains(*at)).collect();
        let mut last_ends: BTreeMap<TopicPartition, Position> = BTreeMap::new();
        for (state, _) in self.cuts.written.iter().filter(|(it, _)| !self.cuts.of_clone.contains(&it.head().number)) {
            let inexact = state.head().inexact.clone().unwrap_or_default();
            let (mut visible, mut is_within) = (BTreeSet::new(), false);
            for (at, history) in &outputs {
                let (start, end) = span(state, **at).unwrap_or_default();
                // A mirror's log that began anew and is still empty has no epoch. An earlier cut says which history has led there.
                let last = last_ends.entry(**at).or_default();
                if end.epoch.is_some() || end.offset != last.offset {
                    *last = end;
                }
                let batches = history.before_with_deleted((start, *last));
                is_within |=
                    batches.last().is_some_and(|it| it.header.attributes.is_transactional() && it.commits.is_none());
                visible.extend(committed(batches).into_iter().map(|record| record.value));
            }
            let positions = self.judge_transactions(state, &visible)?;
            let is_exact = ids.iter().flatten().all(|topic| is_exact_for(state, *topic));
            if !inexact.groups && !inexact.everything {
                self.judge_groups(state, (input, ledger), &positions, is_exact)?;
            }
            if !is_exact {
                continue;
            }
            let is_of_mirror = self.cuts.of_mirror.contains(&state.head().number);
            self.tally.saw_if(is_of_mirror && !positions.is_empty(), Sometimes::MirrorBackedUp);
            self.tally.saw_if(is_within, Sometimes::CutWithinTransaction);
            self.tally.saw_if(positions.len() > 1, Sometimes::CutWithBothTransactionVersions);
            self.tally.saw_if(!inexact.topic_ids.is_empty(), Sometimes::OnlyOfflineTopicInexact);
        }
        Ok(())
    }

    /// In the successor of a lost cluster, at rest: the offset that each pipeline must have, given its output there.
    pub(in crate::backed) fn positions_after_restore(&self) -> Result<BTreeMap<String, u64>, String> {
        let outputs: BTreeSet<_> = self.transactions.iter().flat_map(|it| &it.parts).map(|(at, _)| at).collect();
        // Pipelines run only after the faults, so no log has given up any of their records.
        let records = outputs
            .into_iter()
            .filter_map(|at| self.histories.get(at))
            .flat_map(|history| committed(history.batches()));
        let input = self.image.topics.by_name(INPUT).map(|topic| TopicPartition { topic: topic.id, partition: 0 });
        let origin = input.and_then(|at| self.restored.get(&at));
        let restored = origin.into_iter().flat_map(|origin| self.input_offsets(origin.cut));
        let of_pipelines = restored.filter(|(group, _)| group != COPIER).collect();
        advanced(of_pipelines, &self.transactions, &records.map(|record| record.value).collect())
    }

    /// Checks that the values which a cut has committed make whole transactions, within its exact topics.
    /// Returns how far those have read each group's input.
    fn judge_transactions(&self, state: &State, visible: &BTreeSet<u64>) -> Result<BTreeMap<String, u64>, String> {
        let mut positions = BTreeMap::new();
        for transaction in
            self.transactions.iter().filter(|it| it.parts.iter().any(|(_, value)| visible.contains(value)))
        {
            // The log that an unclean election has chosen lacked the part or its marker.
            let is_given_up = |at: &TopicPartition, value: &u64| {
                !visible.contains(value)
                    && state.topic(at.topic).is_some_and(|topic| [LOOSE, SINGLE].contains(&topic.name.as_str()))
                    && self.unclean.get(at).into_iter().flatten().any(|it| {
                        state.head().number > it.cuts
                            && end_of(state, *at) >= it.log_end
                            && self.histories.get(at).is_some_and(|history| {
                                history.has_lost(span(state, *at).unwrap_or_default(), *value, it.epoch)
                            })
                    })
            };
            let exact = || {
                transaction.parts.iter().filter(|(at, value)| is_exact_for(state, at.topic) && !is_given_up(at, value))
            };
            let count = exact().filter(|(_, value)| visible.contains(value)).count();
            let what = || format!("cut {} has committed {count} of the parts of {transaction:?}", state.head().number);
            holds(Law::ExactCutsAreConsistent, count == 0 || count == exact().count(), what)?;
            positions
                .extend(transaction.next_position.filter(|_| count > 0).map(|next| (transaction.group.clone(), next)));
        }
        Ok(positions)
    }

    /// `positions` are of all outputs only if `is_exact`.
    fn judge_groups(
        &self,
        state: &State,
        (input, output): (TopicPartition, TopicPartition),
        positions: &BTreeMap<String, u64>,
        is_exact: bool,
    ) -> Result<(), String> {
        let (mut offsets, number) = (offsets_in(state, input), state.head().number);
        for (group, offset) in offsets.iter().filter(|_| is_exact_for(state, input.topic)) {
            let what =
                || format!("cut {number} has {group} at {offset}, and its input ends at {}", end_of(state, input));
            holds(Law::ExactCutsAreConsistent, *offset <= end_of(state, input), what)?;
        }
        if let Some(written) = offsets.get(COPIER).and_then(|offset| self.copied.get(offset))
            && is_exact_for(state, output.topic)
        {
            let what = || {
                format!(
                    "cut {number} ends at {} in the output, and the copier had written to {written}",
                    end_of(state, output)
                )
            };
            holds(Law::ExactCutsAreConsistent, *written <= end_of(state, output), what)?;
        }
        offsets.remove(COPIER);
        let counts_once = offsets
            .iter()
            .map(|(group, offset)| (*group, offset))
            .eq(positions.iter().map(|(group, at)| (group.as_str(), at)));
        let what = || format!("cut {number} has the offsets {offsets:?}, and the output of inputs up to {positions:?}");
        let repeats_nothing = positions.iter().all(|(group, at)| offsets.get(group.as_str()) >= Some(at));
        holds(Law::ExactCutsAreConsistent, if is_exact { counts_once } else { repeats_nothing }, what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use archive::testing::partition;

    #[test]
    fn a_pipeline_goes_on_from_its_restored_offset_in_whole_transactions() {
        let parts = vec![(partition(1, 0), 1), (partition(1, 1), 2)];
        let all = [Transaction { group: "g".to_owned(), next_position: Some(8), parts }];
        let position = |(restored, visible): (u64, Vec<u64>)| {
            advanced([("g".to_owned(), restored)].into(), &all, &visible.into_iter().collect()).ok().map(|it| it["g"])
        };
        let cases = [(5, vec![]), (5, vec![1, 2]), (5, vec![1]), (8, vec![1, 2])];
        assert_eq!(cases.map(position), [Some(5), Some(8), None, None]);
    }
}
