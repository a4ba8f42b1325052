//! Batches of transactions that break their topic's rules for timestamps and keys. Every attempt has the same bytes, so a batch can keep
//! the rules at first and break them when it is retried.

use crate::laws::{Law, holds};
use crate::sometimes::Sometimes;
use crate::told::TransactionName;
use crate::twists::Twist;
use crate::wire::{Answer, Ask, Heard};
use crate::world::World;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// An attempt that breaks a rule.
#[derive(Debug)]
struct Objected {
    at: TopicPartition,
    code: ErrorCode,
    /// An earlier attempt was committed by then.
    was_committed: bool,
}

#[derive(Debug, Default)]
pub(super) struct Rules {
    /// When each batch was first sent, by its values.
    made_at: BTreeMap<Vec<u64>, Millis>,
    /// By call.
    objected: BTreeMap<u64, Objected>,
    /// Where the retry of a committed batch was refused once.
    refused: BTreeSet<(TransactionName, TopicPartition)>,
}

impl World {
    /// Gives a batch the time of its first attempt. During the faults, the broker compares it with the rules.
    pub(super) fn apply_rules(&mut self, call: u64, to: BrokerId, at: TopicPartition, ask: Ask) -> Ask {
        if !self.plan.twists.contains(&Twist::TransactionsBreakRules) {
            return ask;
        }
        let Ask::Append { batch, patience } = ask else { return ask };
        let made_at = *self.work.rules.made_at.entry(batch.values.clone()).or_insert(self.now);
        let process = self.process(to).filter(|_| self.faults);
        let objection = process.and_then(|process| process.objection(at, &batch, made_at, self.now));
        if let Some(code) = objection {
            let was_committed = self.laws.was_committed(&batch.values);
            self.work.rules.objected.insert(call, Objected { at, code, was_committed });
        }
        Ask::AppendUnderRules { batch, made_at, patience, objection }
    }

    /// Checks that no leader keeps refusing a committed batch of an open transaction for a rule. The first refusal may be due to an abort
    /// marker that is not committed yet. After that, the producer gets no confirmation for another attempt.
    pub(super) fn judge_objection(
        &mut self,
        call: u64,
        transaction: TransactionName,
        heard: Option<&Heard>,
    ) -> Result<(), String> {
        let Some(Objected { at, code, was_committed }) = self.work.rules.objected.remove(&call) else { return Ok(()) };
        let Some(Heard::Leader(answer)) = heard else { return Ok(()) };
        let is_written = matches!(answer, Answer::Written { .. });
        self.laws.tally.saw_if(is_written, Sometimes::TransactionalRetryRecognisedDespiteRule);
        let is_known = was_committed && !self.laws.may_have_lost(at) && self.laws.transactions.goes_on(transaction, at);
        let is_refused = is_known && *answer == Answer::Refused(code);
        let what = || format!("{at} has committed a batch of {transaction:?}, and refuses its retries with {code:?}");
        holds(Law::RefusedNeverAppears, !is_refused || self.work.rules.refused.insert((transaction, at)), what)
    }
}
