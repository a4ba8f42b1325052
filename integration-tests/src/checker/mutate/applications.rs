//! Breaks the transactions, the group or the pipeline of a history from [`crate::checker::model::applications`].

use super::Broken;
use crate::checker::event::{Answer, Body, Delivered, NO_ANSWER, Op};
use crate::checker::model::REFUSED;
use crate::checker::model::applications::{GROUP, INPUT};

/// An acknowledged commit of a transaction with at least two records.
struct Commit {
    /// Index of the request. The answer follows it.
    at: usize,
    /// Indexes of the requests that wrote the records.
    writes: Vec<usize>,
}

impl Broken<'_> {
    /// The indexes of the requests that `wanted` accepts. In these histories each is followed by its answer.
    fn requests(&self, wanted: impl Fn(&Op, &Body) -> bool) -> Vec<usize> {
        let pairs = self.history.events.windows(2).enumerate();
        let found = pairs.filter(|(_, two)| matches!(&two[0].body, Body::Invoke(op) if wanted(op, &two[1].body)));
        found.map(|(at, _)| at).collect()
    }

    fn op_at(&mut self, at: usize) -> Option<&mut Op> {
        match &mut self.history.events[at].body {
            Body::Invoke(op) => Some(op),
            _ => None,
        }
    }

    /// The records with which the request at this index was answered.
    fn delivered_to(&mut self, at: usize) -> Option<&mut Vec<Delivered>> {
        match &mut self.history.events[at + 1].body {
            Body::Ok { answer: Answer::Records(records), .. } => Some(records),
            _ => None,
        }
    }

    /// The requests that wrote the records of the transaction that the request at this index ends.
    fn writes_of(&self, end: usize) -> Vec<usize> {
        let Body::Invoke(Op::End { transaction: ended, .. }) = &self.history.events[end].body else { return vec![] };
        self.requests(|op, _| matches!(op, Op::Write { transaction, .. } if transaction == ended))
    }

    fn commits(&self) -> Vec<Commit> {
        let ends = self.requests(|op, end| matches!((op, end), (Op::End { commit: true, .. }, Body::Ok { .. })));
        let commits = ends.into_iter().map(|at| Commit { at, writes: self.writes_of(at) });
        commits.filter(|commit| commit.writes.len() >= 2).collect()
    }

    /// Replaces the answer to the request at this index. `end` gets the number of the request.
    fn end_with(&mut self, at: usize, end: impl FnOnce(u64) -> Body) {
        self.history.events[at + 1].body = end(self.history.events[at].seq);
    }

    /// Removes a record of a committed transaction from the final reads.
    fn hide_a_record(&mut self) -> Option<Commit> {
        let commit = self.one(self.commits())?;
        let write = self.one(commit.writes.clone())?;
        let Op::Write { key, value, .. } = *self.op_at(write)? else { return None };
        let read = self.requests(|op, _| *op == Op::ReadCommittedToEnd { key }).pop()?;
        self.delivered_to(read)?.retain(|record| record.value != value);
        Some(commit)
    }

    pub(super) fn abort_a_visible_transaction(&mut self) -> Option<()> {
        let commit = self.one(self.commits())?;
        self.end_with(commit.at, |of| Body::Fail { of, code: REFUSED });
        Some(())
    }

    pub(super) fn leave_a_visible_transaction_open(&mut self) -> Option<()> {
        let commit = self.one(self.commits())?;
        self.history.events.drain(commit.at..commit.at + 2);
        Some(())
    }

    pub(super) fn hide_a_committed_record(&mut self) -> Option<()> {
        self.hide_a_record().map(drop)
    }

    pub(super) fn tear_a_transaction(&mut self) -> Option<()> {
        let commit = self.hide_a_record()?;
        self.end_with(commit.at, |of| Body::Info { of, code: NO_ANSWER });
        Some(())
    }

    /// The model refuses only the commits of producers that were replaced.
    pub(super) fn accept_a_fenced_commit(&mut self) -> Option<()> {
        let mut refused = self.requests(|op, end| matches!((op, end), (Op::End { .. }, Body::Fail { .. })));
        refused.retain(|at| !self.writes_of(*at).is_empty());
        let at = self.one(refused)?;
        self.end_with(at, |of| Body::Ok { of, answer: Answer::Done });
        Some(())
    }

    /// Gives one input record of the pipeline two outputs, and the next one none.
    pub(super) fn copy_the_wrong_input(&mut self) -> Option<()> {
        let copies = self.requests(|op, _| matches!(op, Op::Write { input: Some(_), .. }));
        let mut commits = self.commits();
        commits.retain(|commit| copies.contains(&commit.writes[0]));
        let commit = self.one(commits)?;
        let Op::Write { input: Some((_, offset)), .. } = self.op_at(commit.writes[1])? else { return None };
        *offset -= 1;
        Some(())
    }

    pub(super) fn change_the_final_offset(&mut self, offset: u64) -> Option<()> {
        // A commit of this offset with an unknown outcome would explain the answer.
        let commits = |op: &Op| matches!(op, Op::CommitOffsets { offsets, .. } if offsets.contains(&(INPUT, offset)));
        if !self.requests(|op, end| commits(op) && matches!(end, Body::Info { .. })).is_empty() {
            return None;
        }
        let at = self.requests(|op, _| matches!(op, Op::FetchOffsets { group } if group == GROUP)).pop()?;
        self.end_with(at, |of| Body::Ok { of, answer: Answer::Offsets(vec![(INPUT, offset)]) });
        Some(())
    }

    pub(super) fn start_beyond_the_log(&mut self) -> Option<()> {
        let at = self.one(self.requests(|op, _| matches!(op, Op::Consume { .. })))?;
        self.delivered_to(at)?.first_mut()?.offset += 1_000_000;
        Some(())
    }

    pub(super) fn withhold_a_record(&mut self) -> Option<()> {
        let reads = self.requests(|op, _| matches!(op, Op::Consume { .. }));
        let at = self.one(reads.clone())?;
        let withheld = *self.delivered_to(at)?.last()?;
        for at in reads {
            self.delivered_to(at)?.retain(|record| *record != withheld);
        }
        Some(())
    }
}
