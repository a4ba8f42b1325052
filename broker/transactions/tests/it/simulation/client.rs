//! Producers as their libraries behave, under both versions of transactions.

use super::random::Random;
use crate::support::*;
use std::collections::BTreeSet;
use transactions::{Request, RequestId};

pub(super) const PARTITIONS: usize = 5;

/// What it does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Begin,
    Write,
    End,
}

#[derive(Debug)]
pub(super) struct Client {
    /// Counts processes.
    pub(super) number: u64,
    /// Its transactional id.
    pub(super) name: usize,
    /// Whether it follows `transaction.version` 2.
    pub(super) bumps_epoch: bool,
    pub(super) me: Option<Producer>,
    pub(super) next: Next,
    pub(super) call: Option<RequestId>,
    pub(super) act_at: u64,
    pub(super) transaction: u64,
    begun_at: u64,
    /// Partitions that it has yet to write to in this transaction.
    pub(super) left: Vec<usize>,
    /// Partitions that it has added to the transaction, or written to.
    pub(super) added: BTreeSet<usize>,
    pub(super) commits: bool,
    /// Whether a batch may come late, so that it needs a new epoch.
    begins_anew: bool,
    /// The answer to the end of this transaction, if it got lost.
    pub(super) lost: Option<Producer>,
    /// Whether another process has its transactional id.
    pub(super) is_replaced: bool,
    /// Whether an operator may have ended its transaction.
    pub(super) was_aborted: bool,
    pub(super) has_ended: bool,
    /// How many of its transactions have ended.
    pub(super) ended: u64,
}

impl Client {
    pub(super) fn new(number: u64, name: usize, bumps_epoch: bool, now: u64) -> Self {
        Self {
            number,
            name,
            bumps_epoch,
            me: None,
            next: Next::Begin,
            call: None,
            act_at: now,
            transaction: 0,
            begun_at: now,
            left: Vec::new(),
            added: BTreeSet::new(),
            commits: false,
            begins_anew: false,
            lost: None,
            is_replaced: false,
            was_aborted: false,
            has_ended: false,
            ended: 0,
        }
    }

    /// Begins its next transaction, or first gets a new epoch.
    pub(super) fn go_on(&mut self, transaction: u64, now: u64, random: &mut Random) {
        (self.transaction, self.lost, self.next) = (transaction, None, Next::Write);
        if std::mem::take(&mut self.begins_anew) {
            // Its last transaction may still be open.
            self.next = Next::Begin;
        } else {
            (self.begun_at, self.was_aborted) = (now, false);
        }
        self.left = (0..PARTITIONS).filter(|_| random.one_in(3)).collect();
        self.added.clear();
        self.commits = !random.one_in(4);
        self.act_at = now + if random.one_in(4) { random.ms(200) } else { 0 };
    }

    /// The request that it sends to the coordinator. None: it has records for a partition, or there is nothing to end.
    pub(super) fn request(&mut self) -> Option<(i16, Request)> {
        let me = self.me.unwrap_or((-1, -1));
        match self.next {
            Next::Begin => Some((5, init(self.me))),
            Next::Write => {
                let partition = *self.left.last()?;
                let is_added = self.bumps_epoch || self.added.contains(&partition);
                (!is_added).then(|| (3, add(me, i32::try_from(partition).expect("there are few"))))
            }
            // Batches of a transaction that is given up may be on their way.
            Next::End if self.added.is_empty() && (self.commits || !self.bumps_epoch) => None,
            Next::End => Some((if self.bumps_epoch { 5 } else { 4 }, end(me, self.commits))),
        }
    }

    /// Does not wait for its records any longer, and so has to abort.
    pub(super) fn give_up(&mut self) {
        (self.call, self.next, self.commits, self.begins_anew) = (None, Next::End, false, !self.bumps_epoch);
    }

    /// Nobody answers.
    pub(super) fn lose_answers(&mut self, now: u64) {
        if self.call.take().is_some() {
            self.act_at = self.act_at.max(now + 20);
        }
    }

    /// Whether somebody may have ended its transaction for it.
    fn is_late(&self, now: u64) -> bool {
        self.was_aborted || now >= self.begun_at + TIMEOUT_MS
    }

    /// Hears that its transaction was aborted.
    pub(super) fn hear_abort(&mut self, now: u64) {
        assert!(self.is_replaced || self.is_late(now), "its transaction was aborted early: {self:?}");
        assert_eq!(self.lost, None, "it was told something else before: {self:?}");
        (self.next, self.commits) = (Next::End, false);
    }

    /// Hears that it may not go on.
    pub(super) fn hear_refusal(&mut self, error: i16, now: u64) {
        let is_expected = self.is_replaced || !self.bumps_epoch && self.is_late(now);
        assert!(is_expected, "nobody has taken its place, and it got {error}: {self:?}");
        (self.me, self.next, self.has_ended, self.begins_anew) = (None, Next::Begin, self.is_replaced, false);
    }
}
