//! Which cluster may acknowledge a write at each moment, and which acknowledged writes a change of the owner may lose.
//!
//! The changes are taken from the controllers' images, and the times from the simulation's own clock.

use crate::laws::{Law, holds};
use crate::linked::Side;
use protocol::ids::{Millis, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// A cluster has become the owner.
#[derive(Debug, Clone, Copy)]
struct Opening {
    side: Side,
    at: Millis,
    is_failover: bool,
    /// The bound that this failover has to keep.
    bound_ms: Option<Millis>,
    /// The last cut that its mirror has confirmed holds some topics back, so the bound runs for each set of tied topics.
    has_partial_cut: bool,
}

/// When an acknowledgement was given.
#[derive(Debug, Clone, Copy)]
pub(super) struct Promise {
    /// How many changes of the owner there had been when its cluster became the owner.
    pub(super) era: usize,
    /// None for the commit of a transaction.
    at: Option<TopicPartition>,
    /// The number of that transaction.
    transaction: Option<u64>,
    /// The cluster took the request no earlier than this.
    taken_at: Millis,
    pub(super) answered_at: Millis,
}

#[derive(Debug)]
pub(super) struct Owners {
    /// In thousandths.
    slowest_clock: u64,
    /// By era, the topics that had not joined the cut at the operator's dry run, and whether they have since. Only then has their
    /// bound begun.
    left_out: BTreeMap<(usize, TopicId), bool>,
    /// The topics that each transaction writes to.
    pub(super) outputs: BTreeMap<u64, BTreeSet<TopicId>>,
    /// The first is the creation of the topics.
    openings: Vec<Opening>,
    /// All brokers of the former owner have been down at once since the last opening.
    has_restarted: bool,
    /// The partitions that transactions tie to each other. They share their bound with the commits.
    pub(super) tied: BTreeSet<TopicPartition>,
    /// By era, the time before which a stated RPO has called a partition's records safe. None stands for commits of transactions.
    safe_before: BTreeMap<(usize, Option<TopicPartition>), Millis>,
    /// The last batch that each partition has acknowledged, by era.
    last_write: BTreeMap<(usize, TopicPartition), Promise>,
}

impl Owners {
    pub(super) fn new(slowest_clock: u64) -> Self {
        Self {
            slowest_clock,
            left_out: BTreeMap::new(),
            outputs: BTreeMap::new(),
            openings: vec![Opening {
                side: Side::East,
                at: 0,
                is_failover: false,
                bound_ms: None,
                has_partial_cut: false,
            }],
            has_restarted: false,
            tied: BTreeSet::new(),
            safe_before: BTreeMap::new(),
            last_write: BTreeMap::new(),
        }
    }

    fn last(&self) -> Opening {
        *self.openings.last().expect("there is a first owner")
    }

    pub(super) fn owner(&self) -> Side {
        self.last().side
    }

    pub(super) fn opened(&mut self, side: Side, at: Millis, is_failover: bool, bound_ms: Option<Millis>) {
        self.openings.push(Opening { side, at, is_failover, bound_ms, has_partial_cut: false });
        self.has_restarted = false;
    }

    /// The old owner has lost its bound before it has heard of the failover.
    pub(super) fn bound_lifted(&mut self) {
        self.openings.last_mut().into_iter().for_each(|last| last.bound_ms = None);
    }

    /// The cut of a failover may leave this partition out. `is_new`: its topic may have been restored since an RPO has covered it.
    pub(super) fn may_be_left_out(&mut self, at: TopicPartition, is_new: bool) {
        if is_new || !self.safe_before.contains_key(&(self.era(), Some(at))) {
            self.left_out.insert((self.era(), at.topic), false);
        }
    }

    pub(super) fn joined_cut(&mut self, topic: TopicId) {
        let era = self.era();
        self.left_out.entry((era, topic)).and_modify(|has_joined| *has_joined = true);
    }

    /// A topic that is deleted or excluded has to join the cut again.
    pub(super) fn follow_topics(&mut self, is_linked: impl Fn(TopicId) -> bool) {
        let now = self.era();
        for ((era, topic), has_joined) in &mut self.left_out {
            *has_joined &= *era != now || is_linked(*topic);
        }
    }

    /// A topic is outside the link, so no bound stops its writes.
    pub(super) fn forget(&mut self, topic: TopicId) {
        self.last_write.retain(|(_, at), _| at.topic != topic);
    }

    /// Whether every failover since an era had to keep a commit of this time.
    pub(super) fn keeps(&self, era: usize, at: Millis) -> bool {
        let is_safe = |era: usize| self.safe_before.get(&(era, None)).is_some_and(|before| at < *before);
        (era..self.era()).all(|era| !self.openings[era + 1].is_failover || is_safe(era))
    }

    /// No broker of this cluster runs, and it knows that it has had a mirror.
    pub(super) fn is_down(&mut self, side: Side) {
        self.has_restarted |= side != self.owner();
    }

    /// Whether this is an old owner whose brokers have all started after a failover.
    pub(super) fn has_started_after_failover(&self, side: Side) -> bool {
        side != self.owner() && self.last().is_failover && self.has_restarted
    }

    /// Checks that a cluster may acknowledge a batch now.
    pub(super) fn may_write(&self, side: Side) -> Result<(), String> {
        let Opening { side: owner, at, is_failover, .. } = self.last();
        if side == owner {
            return Ok(());
        }
        let what = || format!("{side} acknowledges a write, and {owner} has been the owner since {at} ms");
        holds(Law::SwitchoverLosesNothing, is_failover, what)?;
        holds(Law::BoundHolds, self.last().bound_ms.is_none(), what)?;
        holds(Law::OldSourceTakesNoWrite, !self.has_restarted, what)
    }

    pub(super) fn promise(&self, side: Side, taken_at: Millis, answered_at: Millis) -> Promise {
        let era = self.openings.iter().rposition(|opening| opening.side == side).unwrap_or_default();
        Promise { era, at: None, transaction: None, taken_at, answered_at }
    }

    /// A cluster acknowledges the commit of a transaction.
    pub(super) fn committed(&self, side: Side, number: u64, taken_at: Millis, answered_at: Millis) -> Promise {
        Promise { transaction: Some(number), ..self.promise(side, taken_at, answered_at) }
    }

    /// How often the owner has changed.
    pub(super) fn era(&self) -> usize {
        self.openings.len() - 1
    }

    /// A cluster acknowledges a batch.
    pub(super) fn wrote(&mut self, side: Side, at: TopicPartition, now: Millis) -> Promise {
        let promise = Promise { at: Some(at), ..self.promise(side, now, now) };
        self.last_write.insert((promise.era, at), promise);
        promise
    }

    pub(super) fn cut_confirmed(&mut self, is_partial: bool) {
        self.openings.last_mut().into_iter().for_each(|last| last.has_partial_cut = is_partial);
    }

    pub(super) fn rpo_stated(&mut self, at: Option<TopicPartition>, before: Millis) {
        let era = self.era();
        let safe = self.safe_before.entry((era, at)).or_default();
        *safe = before.max(*safe);
    }

    /// The mirror has discarded a deleted topic, because a disk was short of room. Earlier RPOs say nothing of it, should the owner restore it.
    pub(super) fn copy_discarded(&mut self, topic: TopicId) {
        let now = self.era();
        self.safe_before.retain(|(era, at), _| *era != now || at.is_none_or(|at| at.topic != topic));
    }

    /// Checks that no stated RPO has called a lost write safe. Returns whether any was stated.
    pub(super) fn judge_by_rpo(&self, lost: &(Promise, String)) -> Result<bool, String> {
        let (Promise { era, at, answered_at, .. }, name) = lost;
        let Some(safe) = self.safe_before.get(&(*era, *at)) else { return Ok(false) };
        let what = || format!("{name} of {answered_at} ms is lost, and an RPO began at {safe} ms");
        holds(Law::FailoverKeepsItsRpo, answered_at >= safe, what).map(|()| true)
    }

    pub(super) fn has_failed_over(&self) -> bool {
        self.openings.iter().any(|opening| opening.is_failover)
    }

    /// Checks that only failovers have lost what was acknowledged, and each no more than the bound allows.
    pub(super) fn judge_losses(&self, lost: &[(Promise, String)]) -> Result<(), String> {
        let window = |it: &Promise| {
            (
                it.era,
                it.at.filter(|at| self.openings[it.era].has_partial_cut && !self.tied.contains(at)).map(|at| at.topic),
            )
        };
        let is_bound = |it: &Promise| {
            // A commit is lost with its records.
            let outputs = it.transaction.into_iter().flat_map(|number| self.outputs[&number].iter().copied());
            let mut topics = outputs.chain(it.at.map(|at| at.topic));
            topics.all(|topic| self.left_out.get(&(it.era, topic)) != Some(&false))
        };
        let mut first = BTreeMap::new();
        for (promise @ Promise { era, answered_at, .. }, name) in lost {
            let is_by_failover = self.openings.get(era + 1).is_some_and(|opening| opening.is_failover);
            let what = || format!("{name} was acknowledged at {answered_at} ms, and is lost without a failover");
            holds(Law::SwitchoverLosesNothing, is_by_failover, what)?;
            if is_bound(promise) {
                let since = first.entry(window(promise)).or_insert(*answered_at);
                *since = (*since).min(*answered_at);
            }
        }

        for promise in lost.iter().map(|(promise, _)| promise).chain(self.last_write.values()) {
            let (Some(since), last) = (first.get(&window(promise)), promise.taken_at) else { continue };
            let Some(bound_ms) = self.openings[promise.era + 1].bound_ms.filter(|_| is_bound(promise)) else {
                continue;
            };
            let what =
                || format!("a failover under {bound_ms} ms lost a write of {since} ms, and then came {promise:?}");
            holds(Law::BoundHolds, last <= since + (bound_ms * 1_000).div_ceil(self.slowest_clock), what)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broken(outcome: Result<(), String>) -> Option<Law> {
        outcome.err().and_then(|text| Law::named_in(&text))
    }

    #[test]
    fn an_old_owner_may_write_only_after_a_failover_without_a_bound_and_until_it_restarts() {
        let after = |bound_ms, is_failover| {
            let mut owners = Owners::new(1_000);
            owners.opened(Side::West, 100, is_failover, bound_ms);
            owners
        };
        assert_eq!(broken(after(None, false).may_write(Side::East)), Some(Law::SwitchoverLosesNothing));
        assert_eq!(broken(after(Some(5_000), true).may_write(Side::East)), Some(Law::BoundHolds));
        let mut owners = after(None, true);
        assert_eq!(owners.may_write(Side::East), Ok(()));
        owners.is_down(Side::East);
        assert_eq!(broken(owners.may_write(Side::East)), Some(Law::OldSourceTakesNoWrite));
        assert_eq!(owners.may_write(Side::West), Ok(()));
    }

    #[test]
    fn a_failover_may_lose_only_what_is_newer_than_every_stated_rpo() {
        let mut owners = Owners::new(1_000);
        let lost = (owners.promise(Side::East, 2_000, 2_000), String::new());
        owners.rpo_stated(None, 2_000);
        assert_eq!(owners.judge_by_rpo(&lost), Ok(true));
        owners.rpo_stated(None, 2_001);
        owners.rpo_stated(None, 1_000);
        assert_eq!(broken(owners.judge_by_rpo(&lost).map(drop)), Some(Law::FailoverKeepsItsRpo));
    }

    #[test]
    fn commits_are_bound_unless_a_topic_of_theirs_has_not_joined_the_cut() {
        let [output, other] =
            [1, 2].map(|id| TopicPartition { topic: TopicId(uuid::Uuid::from_u128(id)), partition: 0 });
        for (joined, expected) in [(other, None), (output, Some(Law::BoundHolds))] {
            let mut owners = Owners::new(1_000);
            owners.tied.extend([output, other]);
            owners.outputs.insert(7, [output.topic].into());
            owners.may_be_left_out(output, false);
            owners.may_be_left_out(other, false);
            owners.joined_cut(joined.topic);
            let lost = [2_000, 8_000].map(|at| (owners.committed(Side::East, 7, at, at), String::new()));
            owners.opened(Side::West, 20_000, true, Some(5_000));
            assert_eq!(broken(owners.judge_losses(&lost)), expected);
        }
    }

    #[test]
    fn a_topic_that_joins_the_cut_after_the_dry_run_is_bound_until_it_leaves_the_link() {
        let at = TopicPartition { topic: TopicId(uuid::Uuid::from_u128(1)), partition: 0 };
        for (stays, expected) in [(true, Some(Law::BoundHolds)), (false, None)] {
            let mut owners = Owners::new(1_000);
            owners.may_be_left_out(at, true);
            owners.joined_cut(at.topic);
            owners.follow_topics(|_| stays);
            let lost = [2_000, 8_000].map(|now| (owners.wrote(Side::East, at, now), String::new()));
            owners.opened(Side::West, 20_000, true, Some(5_000));
            owners.follow_topics(|_| false);
            assert_eq!(broken(owners.judge_losses(&lost)), expected);
        }
    }

    #[test]
    fn losses_need_a_failover_and_span_at_most_the_bound() {
        let mut owners = Owners::new(960);
        let first = owners.promise(Side::East, 0, 0);
        let lost = |last| [2_000, last].map(|at| (Promise { taken_at: at, answered_at: at, ..first }, String::new()));
        assert_eq!(broken(owners.judge_losses(&lost(2_000))), Some(Law::SwitchoverLosesNothing));
        owners.opened(Side::West, 9_000, true, Some(960));
        assert_eq!(owners.judge_losses(&lost(3_000)), Ok(()));
        assert_eq!(broken(owners.judge_losses(&lost(3_001))), Some(Law::BoundHolds));
    }
}
