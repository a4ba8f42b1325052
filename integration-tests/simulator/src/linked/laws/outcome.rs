//! The laws about the histories that have survived all changes of the owner: transactions are whole, each batch is stored once, and
//! every pipeline has counted each surviving input once.
//!
//! They read the histories as a `read_committed` consumer would, and use nothing that a coordinator or a replica has derived.

use super::logs::{Tree, Written};
use super::owners::Promise;
use crate::laws::{Law, holds};
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};

/// A transaction of a pipeline.
#[derive(Debug, Default)]
pub(in crate::linked) struct Transaction {
    pub(in crate::linked) pipeline: usize,
    /// The records that it has read, as offsets and values.
    pub(in crate::linked) inputs: Vec<(u64, u64)>,
    /// Everything that it has to write before it may commit.
    pub(in crate::linked) values: Vec<u64>,
}

impl Transaction {
    fn repeats(&self, other: &Self) -> bool {
        self.pipeline == other.pipeline && self.inputs.iter().any(|input| other.inputs.contains(input))
    }
}

#[derive(Debug, Default)]
pub(super) struct Transactions {
    all: BTreeMap<u64, Transaction>,
    by_value: BTreeMap<u64, u64>,
    pub(super) asked_to_commit: BTreeSet<u64>,
    pub(super) acknowledged: BTreeMap<u64, Promise>,
}

/// What a reader finds in the surviving histories.
#[derive(Debug, Default)]
pub(super) struct Surviving {
    /// Values outside of transactions, and in committed ones.
    pub(super) visible: BTreeSet<u64>,
    /// Values that a mirror has skipped or dropped, because its source had removed them.
    pub(super) skipped: BTreeSet<u64>,
}

impl Surviving {
    /// Reads one partition's history, first batch first.
    pub(super) fn read<'a>(
        &mut self,
        at: TopicPartition,
        history: impl Iterator<Item = &'a Written>,
    ) -> Result<(), String> {
        let (mut open, mut stored) = (BTreeMap::<i64, Vec<u64>>::new(), BTreeMap::new());
        for batch in history {
            for (offset, value) in &batch.values {
                let before = stored.insert(*value, *offset).filter(|before| *before >= batch.forgotten_below);
                let what = || format!("{at}: {value} is stored at {before:?} and at {offset}");
                holds(Law::SwitchoverLosesNothing, before.is_none(), what)?;
            }
            let (producer, values) = (batch.header.producer_id, batch.values.iter().map(|(_, value)| *value));
            self.skipped.extend(values.clone().filter(|_| batch.is_skipped));
            match batch.commits {
                Some(commits) => self.visible.extend(open.remove(&producer).filter(|_| commits).unwrap_or_default()),
                None if batch.header.attributes.is_transactional() => open.entry(producer).or_default().extend(values),
                None => self.visible.extend(values),
            }
        }
        Ok(())
    }
}

impl Transactions {
    pub(super) fn begin(&mut self, number: u64, transaction: Transaction) {
        self.by_value.extend(transaction.values.iter().map(|value| (*value, number)));
        self.all.insert(number, transaction);
    }

    /// Checks that each transaction is whole or absent. Returns those that are whole.
    pub(super) fn judge_wholeness(
        &self,
        surviving: &Surviving,
        has_failed_over: bool,
    ) -> Result<BTreeSet<u64>, String> {
        let mut whole = BTreeSet::new();
        for (number, Transaction { values, .. }) in &self.all {
            let (there, missing): (Vec<u64>, Vec<u64>) = values.iter().partition(|v| surviving.visible.contains(*v));
            if there.is_empty() {
                continue;
            }
            let what = || format!("transaction {number} with {there:?} is committed, and nobody asked for that");
            holds(Law::FailoverKeepsTransactionsWhole, self.asked_to_commit.contains(number), what)?;
            // A log that has skipped records can begin beyond the cut. A failover then keeps no part of their transaction.
            if has_failed_over && !missing.is_empty() && there.iter().all(|value| surviving.skipped.contains(value)) {
                continue;
            }
            let what = || format!("of transaction {number}, {there:?} are committed and {missing:?} are not");
            holds(Law::FailoverKeepsTransactionsWhole, missing.is_empty(), what)?;
            whole.insert(*number);
        }
        // One that has only such records lay beyond the cut if its pipeline has read its input again.
        let is_skipped = |it: &Transaction| has_failed_over && it.values.iter().all(|v| surviving.skipped.contains(v));
        let is_repeated =
            |number: &u64| whole.range(number + 1..).any(|later| self.all[later].repeats(&self.all[number]));
        let beyond: Vec<u64> =
            whole.iter().copied().filter(|it| is_skipped(&self.all[it]) && is_repeated(it)).collect();
        whole.retain(|number| !beyond.contains(number));
        Ok(whole)
    }

    /// Checks that the whole transactions of each pipeline have read the surviving input once and in order.
    pub(super) fn judge_pipelines(&self, whole: &BTreeSet<u64>, input: &[(u64, u64)]) -> Result<(), String> {
        let mut counted = BTreeMap::<usize, usize>::new();
        for (number, Transaction { pipeline, inputs, .. }) in self.all.iter().filter(|(n, _)| whole.contains(*n)) {
            let done = counted.entry(*pipeline).or_default();
            let next = input.get(*done..*done + inputs.len());
            let what = || format!("transaction {number} of pipeline {pipeline} counts {inputs:?}; next is {next:?}");
            holds(Law::OffsetsMatchTheOutput, next == Some(&inputs[..]), what)?;
            *done += inputs.len();
        }
        Ok(())
    }

    /// The acknowledged commits that have not survived, each with the last era that had one of its values.
    pub(super) fn lost(
        &self,
        whole: &BTreeSet<u64>,
        eras: &BTreeMap<u64, usize>,
        tally: &mut Tally,
    ) -> Vec<(Promise, String)> {
        let mut lost = Vec::new();
        for (number, promise) in self.acknowledged.iter().filter(|(number, _)| !whole.contains(*number)) {
            let (transaction, mut promise) = (&self.all[number], *promise);
            promise.era =
                transaction.values.iter().filter_map(|value| eras.get(value).copied()).fold(promise.era, usize::max);
            let is_repeated = whole.iter().any(|other| self.all[other].repeats(transaction));
            tally.saw_if(is_repeated, Sometimes::PipelineRepeatedLostWork);
            lost.push((promise, format!("the commit of transaction {number}")));
        }
        lost
    }

    /// Counts the absent transactions of which the mirror had got some commit markers, but not all.
    pub(super) fn count_torn<'a>(
        &self,
        trees: impl Iterator<Item = &'a Tree>,
        whole: &BTreeSet<u64>,
        tally: &mut Tally,
    ) {
        let mut copied = BTreeMap::<u64, BTreeSet<bool>>::new();
        for tree in trees {
            for marker in tree.batches.iter().filter(|b| b.commits == Some(true) && b.is_committed[b.writer]) {
                let mut before = tree.back_from(marker.parent).map(|number| &tree.batches[number]);
                let last = before.find(|batch| batch.header.producer_id == marker.header.producer_id);
                let number = last.and_then(|batch| self.by_value.get(&batch.values.first()?.1));
                if let Some(number) = number.filter(|number| !whole.contains(*number)) {
                    copied.entry(*number).or_default().insert(marker.is_committed[marker.writer.other()]);
                }
            }
        }
        copied.values().for_each(|kinds| tally.saw_if(kinds.len() == 2, Sometimes::TornCommitAborted));
    }
}
