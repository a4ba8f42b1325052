//! Checks what `read_committed` consumers see: all of a committed transaction, nothing of one that is aborted or still
//! open, and all or nothing of one whose outcome is unknown. Also checks that a replaced producer commits nothing.
//!
//! Markers and aborted records take up offsets, so gaps mean nothing here. Consumers are compared with the final reads
//! instead.

use crate::checker::anomaly::{Class, Findings};
use crate::checker::event::{Delivered, KeyId, Op, Process, Value};
use crate::checker::view::{Done, View};
use std::collections::{BTreeMap, BTreeSet};

/// How a transaction ended, as far as its producer knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Committed,
    /// The producer aborted it, was told that the commit had failed, or never asked for a commit.
    Aborted,
    Unknown,
}

/// A record that a producer added to a transaction.
#[derive(Debug, Clone, Copy)]
pub struct Written<'a> {
    /// The request that added it.
    pub request: Done<'a>,
    /// In a pipeline: partition and offset of the record from which it was made.
    pub input: Option<(KeyId, u64)>,
    transaction: u64,
}

#[derive(Debug, Default)]
struct Transaction<'a> {
    /// The transactional id.
    id: Option<&'a str>,
    /// The records that the producer accepted.
    records: Vec<(KeyId, Value)>,
    end: Option<Done<'a>>,
}

impl<'a> Transaction<'a> {
    /// The request to commit it, if there was one.
    fn commit(&self) -> Option<Done<'a>> {
        self.end.filter(|end| matches!(end.op, Op::End { commit: true, .. }))
    }

    fn outcome(&self) -> Outcome {
        match self.commit() {
            Some(commit) if commit.answer().is_some() => Outcome::Committed,
            Some(commit) if !commit.failed() => Outcome::Unknown,
            _ => Outcome::Aborted,
        }
    }
}

/// All transactions of a history, and what was read of them.
#[derive(Debug, Default)]
pub struct Transactions<'a> {
    /// By the number of the event that began them.
    transactions: BTreeMap<u64, Transaction<'a>>,
    written: BTreeMap<(KeyId, Value), Written<'a>>,
    /// For each transactional id and producer, the first transaction that it began with success.
    first_begins: BTreeMap<&'a str, BTreeMap<Process, Done<'a>>>,
    reads: Vec<Done<'a>>,
    final_reads: BTreeMap<KeyId, Done<'a>>,
    /// The records of the final reads.
    visible: BTreeSet<(KeyId, Value)>,
}

impl<'a> Transactions<'a> {
    /// Sorts the requests by transaction.
    pub fn of(view: &View<'a>) -> Self {
        let mut all = Self::default();
        let is_final = |done: &Done| view.final_reads().is_some_and(|begin| done.invoke.seq > begin);
        for done in view.transactional.iter().copied() {
            let succeeded = done.answer().is_some();
            match done.op {
                Op::Begin { id } if succeeded => {
                    all.transactions.entry(done.invoke.seq).or_default().id = Some(id);
                    all.first_begins.entry(id).or_default().entry(done.invoke.process()).or_insert(done);
                }
                &Op::Write { transaction, key, value, input } => {
                    all.written.insert((key, value), Written { request: done, input, transaction });
                    all.transactions.entry(transaction).or_default().records.extend(succeeded.then_some((key, value)));
                }
                Op::End { transaction, .. } => all.transactions.entry(*transaction).or_default().end = Some(done),
                Op::ReadCommittedToEnd { key } if succeeded && is_final(&done) => {
                    all.final_reads.insert(*key, done);
                    all.reads.push(done);
                }
                Op::ReadCommitted | Op::ReadCommittedToEnd { .. } => all.reads.push(done),
                _ => {}
            }
        }
        let records = all.final_reads.values().flat_map(Done::delivered);
        all.visible = records.map(|record| (record.key, record.value)).collect();
        all
    }

    /// The records that the final reads returned.
    pub fn visible(&self) -> impl Iterator<Item = &Written<'a>> {
        self.visible.iter().filter_map(|record| self.written.get(record))
    }

    /// The partitions to which transactions wrote, and which were not read at the end.
    pub fn unread(&self) -> BTreeSet<KeyId> {
        self.written.keys().map(|(key, _)| *key).filter(|key| !self.final_reads.contains_key(key)).collect()
    }

    /// Makes all checks.
    pub fn check(&self, findings: &mut Findings) {
        for key in self.unread() {
            findings.doubts.push(format!("key {key}: its committed records were not read at the end"));
        }
        self.only_committed_records_are_read(findings);
        self.stored_once(findings);
        self.consumers_agree_with_final_reads(findings);
        for (number, transaction) in self.transactions.iter().filter(|(_, one)| !one.records.is_empty()) {
            let counts = &mut findings.counts.applications;
            match transaction.outcome() {
                Outcome::Committed => counts.committed += 1,
                Outcome::Aborted => counts.aborted += 1,
                Outcome::Unknown => counts.in_doubt += 1,
            }
            self.atomic(*number, transaction, findings);
            self.fenced(*number, transaction, findings);
        }
        if !self.transactions.is_empty() && findings.counts.applications.committed == 0 {
            findings.doubts.push("no transaction was ever committed".to_owned());
        }
    }

    fn only_committed_records_are_read(&self, findings: &mut Findings) {
        let mut reported = BTreeSet::new();
        for read in &self.reads {
            for record in read.delivered() {
                if let Some((class, mut events, why)) = self.why_invisible(record, read.last_seq())
                    && reported.insert((class, record.key, record.value))
                {
                    events.push(read.last_seq());
                    let what = format!("{} was read at offset {}, although {why}", record.value, record.offset);
                    findings.add_anomaly(class, Some(record.key), record.value, &events, what);
                }
            }
        }
    }

    /// Why no consumer may have got this record by the event `read`, with the events that show it.
    fn why_invisible(&self, record: &Delivered, read: u64) -> Option<(Class, Vec<u64>, &'static str)> {
        let written = self.written.get(&(record.key, record.value));
        let Some(written) = written.filter(|written| written.request.invoke.seq < read) else {
            return Some((Class::Phantom, Vec::new(), "nobody had written it"));
        };
        let write = written.request.invoke.seq;
        if written.request.failed() {
            return Some((Class::FailedSendSeen, vec![write], "its producer had refused it"));
        }
        let transaction = &self.transactions[&written.transaction];
        match transaction.end.filter(|end| end.invoke.seq < read) {
            None => Some((Class::UncommittedRead, vec![write], "its producer had not ended its transaction")),
            Some(end) if transaction.outcome() == Outcome::Aborted => {
                Some((Class::AbortedRead, vec![write, end.invoke.seq, end.last_seq()], "its transaction was aborted"))
            }
            Some(_) => None,
        }
    }

    /// Transactional producers are idempotent, so retries never store a record twice.
    fn stored_once(&self, findings: &mut Findings) {
        for read in self.final_reads.values() {
            let mut offsets = BTreeMap::new();
            for Delivered { key, offset, value } in read.delivered() {
                if let Some(first) = offsets.insert(value, offset) {
                    let what = format!("{value} stands at offsets {first} and {offset}");
                    findings.add_anomaly(Class::Duplicate, Some(*key), *value, &[read.last_seq()], what);
                }
            }
        }
    }

    /// What a consumer gets from a partition must be a prefix of what the final read gets.
    fn consumers_agree_with_final_reads(&self, findings: &mut Findings) {
        // How many records of the final read each consumer has passed.
        let mut passed: BTreeMap<(Process, KeyId), usize> = BTreeMap::new();
        for read in self.reads.iter().filter(|read| *read.op == Op::ReadCommitted) {
            for record in read.delivered() {
                let Some(last) = self.final_reads.get(&record.key) else { continue };
                let (all, offset) = (last.delivered(), record.offset);
                let next = passed.entry((read.invoke.process(), record.key)).or_default();
                let at = all.partition_point(|one| one.offset < offset);
                let mut report = |class, offset, what| {
                    findings.add_anomaly(class, Some(record.key), offset, &[read.last_seq(), last.last_seq()], what);
                };
                if all.get(at) != Some(record) {
                    let what = format!("{} was read at offset {offset}, and is not there at the end", record.value);
                    report(Class::LostRead, offset, what);
                    continue;
                }
                if at < *next {
                    report(Class::NonmonotonicPoll, offset, format!("the consumer went back to offset {offset}"));
                } else if at > *next {
                    let missed = all[*next].offset;
                    report(Class::PollSkip, missed, format!("the consumer missed offset {missed} and got {offset}"));
                }
                *next = at + 1;
            }
        }
    }

    fn atomic(&self, number: u64, transaction: &Transaction, findings: &mut Findings) {
        let Some(commit) = transaction.commit() else { return };
        let is_missing =
            |record: &&(KeyId, Value)| self.final_reads.contains_key(&record.0) && !self.visible.contains(*record);
        let Some(missing @ (key, value)) = transaction.records.iter().find(is_missing) else { return };
        let (class, why) = match (transaction.outcome(), self.any_visible(transaction)) {
            (Outcome::Committed, _) => (Class::LostTransaction, "its transaction was committed".to_owned()),
            (Outcome::Unknown, Some(other)) => (Class::TornTransaction, format!("{other} of its transaction is there")),
            _ => return,
        };
        let events = [self.written[missing].request.invoke.seq, commit.last_seq(), self.final_reads[key].last_seq()];
        findings.add_anomaly(class, Some(*key), number, &events, format!("{value} is missing at the end, but {why}"));
    }

    fn any_visible(&self, transaction: &Transaction) -> Option<Value> {
        transaction.records.iter().find(|record| self.visible.contains(*record)).map(|(_, value)| *value)
    }

    /// A producer is certainly fenced once another one has begun a transaction, if that one started after this one.
    fn fenced(&self, number: u64, transaction: &Transaction, findings: &mut Findings) {
        let (Some(id), Some(commit)) = (transaction.id, transaction.commit()) else { return };
        let producers = &self.first_begins[id];
        let Some(own) = producers.get(&commit.invoke.process()) else { return };
        let replaces = |other: &&Done| own.last_seq() < other.invoke.seq && other.last_seq() < commit.invoke.seq;
        let Some(successor) = producers.values().find(replaces) else { return };
        findings.counts.applications.fenced += 1;
        if transaction.outcome() == Outcome::Committed || self.any_visible(transaction).is_some() {
            let events = [own.last_seq(), successor.last_seq(), commit.invoke.seq, commit.last_seq()];
            let what = format!("a producer committed a transaction after another one had taken the id {id}");
            findings.add_anomaly(Class::FencedCommit, None, number, &events, what);
        }
    }
}
