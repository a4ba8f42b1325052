//! Checks that groups handle all of their input: some member gets each record, and a pipeline has exactly one output
//! for it.
//!
//! A test lets its groups catch up before the final reads. So they must have handled every acknowledged record, and
//! every other record below their final committed offset.

use super::offsets::{Seen, observations};
use super::transactions::Transactions;
use crate::checker::anomaly::{Class, Findings};
use crate::checker::event::Answer;
use crate::checker::view::{Done, Subscription, View};
use std::collections::BTreeMap;

/// The records that the group must have handled, by offset. Adds a doubt if its final offset is not known.
fn required(view: &View, subscription: &Subscription, findings: &mut Findings) -> BTreeMap<u64, Seen> {
    let Subscription { group, key, .. } = *subscription;
    let begin = view.final_reads().unwrap_or(u64::MAX);
    let at_the_end = view.groups.get(group).into_iter().flatten().filter(|request| request.invoke.seq > begin);
    let mut offsets = at_the_end.filter_map(|request| match request.answer()? {
        Answer::Offsets(offsets) => offsets.iter().find(|(of, _)| *of == key),
        _ => None,
    });
    let Some((_, committed)) = offsets.next_back() else {
        findings.doubts.push(format!("key {key}: the offset of group {group} was not fetched at the end"));
        return BTreeMap::new();
    };
    let seen = view.keys.get(&key).map(observations).unwrap_or_default();
    let is_required = |record: &Seen| !record.read || record.offset < *committed;
    seen.into_iter().filter(is_required).map(|record| (record.offset, record)).collect()
}

/// Checks that some member of a group got each record.
pub fn none_skipped(view: &View, subscription: &Subscription, findings: &mut Findings) {
    let Subscription { seq, group, key, .. } = *subscription;
    let required = required(view, subscription, findings);
    let mut skipped = required.clone();
    for request in view.groups.get(group).into_iter().flatten() {
        for record in Done::delivered(request).iter().filter(|record| record.key == key) {
            skipped.remove(&record.offset);
            if let Some(stored) = required.get(&record.offset).filter(|stored| stored.value != record.value) {
                let what =
                    format!("offset {} holds {}, and a member got {}", record.offset, stored.value, record.value);
                let events = [stored.seq, request.last_seq()];
                findings.add_anomaly(Class::InconsistentOffsets, Some(key), record.offset, &events, what);
            }
        }
    }
    for (offset, record) in skipped {
        let what = format!("no member of group {group} got {} at offset {offset}", record.value);
        findings.add_anomaly(Class::GroupSkip, Some(key), offset, &[seq, record.seq], what);
    }
}

/// Checks that the final reads show exactly one output of a pipeline for each input record.
pub fn copied_once(view: &View, subscription: &Subscription, transactions: &Transactions, findings: &mut Findings) {
    let Subscription { seq, group, key, .. } = *subscription;
    // By the input's offset: the events that wrote its outputs.
    let mut outputs: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for output in transactions.visible() {
        if let Some((_, offset)) = output.input.filter(|(of, _)| *of == key) {
            outputs.entry(offset).or_default().push(output.request.invoke.seq);
        }
    }
    for (offset, writes) in &outputs {
        if writes.len() == 1 {
            findings.counts.applications.copied += 1;
        } else {
            let what = format!("pipeline {group} has {} outputs for offset {offset}", writes.len());
            findings.add_anomaly(Class::DuplicateEffect, Some(key), *offset, writes, what);
        }
    }
    if outputs.is_empty() {
        findings.doubts.push(format!("key {key}: pipeline {group} has no output at all"));
    }
    // An output may be in a partition that was not read. The check of transactions reports that as a doubt.
    if !transactions.unread().is_empty() {
        return;
    }
    for (offset, record) in required(view, subscription, findings) {
        if !outputs.contains_key(&offset) {
            let what = format!("pipeline {group} has no output for {} at offset {offset}", record.value);
            findings.add_anomaly(Class::LostEffect, Some(key), offset, &[seq, record.seq], what);
        }
    }
}
