//! Measures how uneven the brokers are, and what moving one replica or leadership would gain.
//!
//! A broker's *level* is what it has, divided by its fair share. The cost of a cluster is the sum of the squared levels. That is lowest
//! when the brokers that can exchange replicas are level with each other, so data centres of different sizes need no special case.

use crate::decide::limits::{
    BALANCE_COUNT_FLOOR, BALANCE_COUNT_WEIGHT, BALANCE_GAIN_MIN, BALANCE_MARGIN, BALANCE_NOISE, BALANCE_TOLERANCE,
};

/// For each broker, an amount and a count: bytes and replicas, or traffic and leaderships.
#[derive(Debug, Clone)]
pub(super) struct Tally {
    pub(super) amounts: Vec<u64>,
    pub(super) counts: Vec<u64>,
}

impl Tally {
    pub(super) fn new(brokers: usize) -> Self {
        Self { amounts: vec![0; brokers], counts: vec![0; brokers] }
    }

    pub(super) fn add(&mut self, node: usize, amount: u64) {
        self.amounts[node] += amount;
        self.counts[node] += 1;
    }

    pub(super) fn remove(&mut self, node: usize, amount: u64) {
        self.amounts[node] -= amount;
        self.counts[node] -= 1;
    }
}

/// A broker's levels by amount and by count.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Levels {
    amount: f64,
    count: f64,
}

/// Turns a [`Tally`] into levels. It stays valid while things move between its members.
#[derive(Debug)]
pub(super) struct Gauge {
    /// The brokers that are evened out.
    pub(super) members: Vec<usize>,
    /// The levels that one unit adds to a broker of average capacity.
    unit: Levels,
    /// The average capacity divided by that of each broker.
    smallness: Vec<f64>,
    /// The levels of every member if all were even. 1, unless the cluster is nearly empty or idle.
    mean: Levels,
}

impl Gauge {
    /// A fair share counts as at least `floor`, so that differences between tiny amounts move nothing.
    pub(super) fn new(tally: &Tally, members: Vec<usize>, capacity: impl Fn(usize) -> u64, floor: u64) -> Self {
        let mean_of = |value: &dyn Fn(usize) -> u64| {
            members.iter().map(|node| value(*node) as f64).sum::<f64>() / members.len().max(1) as f64
        };
        let (amount, count) = (mean_of(&|node| tally.amounts[node]), mean_of(&|node| tally.counts[node]));
        let unit =
            Levels { amount: 1.0 / amount.max(floor as f64), count: 1.0 / count.max(BALANCE_COUNT_FLOOR as f64) };
        let mut smallness = vec![1.0; tally.counts.len()];
        if members.iter().all(|node| capacity(*node) > 0) {
            let mean = mean_of(&capacity);
            members.iter().for_each(|node| smallness[*node] = mean / capacity(*node) as f64);
        }
        Self { members, unit, smallness, mean: Levels { amount: amount * unit.amount, count: count * unit.count } }
    }

    pub(super) fn levels(&self, tally: &Tally, node: usize) -> Levels {
        Levels {
            amount: tally.amounts[node] as f64 * self.unit.amount * self.smallness[node],
            count: tally.counts[node] as f64 * self.unit.count,
        }
    }

    /// Both levels as one number, for `placement::choose`.
    pub(super) fn load(&self, tally: &Tally, node: usize) -> u64 {
        let levels = self.levels(tally, node);
        ((levels.amount + BALANCE_COUNT_WEIGHT * levels.count) * 1e9) as u64
    }

    /// How far the broker's amount is from its fair share.
    pub(super) fn amount_deviation(&self, tally: &Tally, node: usize) -> f64 {
        (self.levels(tally, node).amount - self.mean.amount).abs()
    }

    /// How far the broker's count is from its fair share.
    pub(super) fn count_deviation(&self, tally: &Tally, node: usize) -> f64 {
        (self.levels(tally, node).count - self.mean.count).abs()
    }

    /// Whether the broker is outside the tolerance.
    pub(super) fn is_uneven(&self, tally: &Tally, node: usize) -> bool {
        self.amount_deviation(tally, node).max(self.count_deviation(tally, node)) > BALANCE_TOLERANCE
    }

    /// The cost of the cluster, less the part that no move can change.
    pub(super) fn cost(&self, tally: &Tally) -> f64 {
        let of = |node: &usize| {
            let (amount, count) = (self.amount_deviation(tally, *node), self.count_deviation(tally, *node));
            amount * amount / self.smallness[*node] + BALANCE_COUNT_WEIGHT * count * count
        };
        self.members.iter().map(of).sum()
    }

    /// By how much moving this amount lowers the cost, beyond the margin. Only a positive gain is worth a move.
    ///
    /// The margin grows with the amount and with the gap, because the errors of their measurements do.
    pub(super) fn gain(&self, tally: &Tally, amount: u64, from: usize, to: usize) -> f64 {
        let beyond_margin = |gap: f64, step: f64| gap - step - BALANCE_MARGIN.max(BALANCE_NOISE * step.max(gap.abs()));
        let (high, low) = (self.levels(tally, from), self.levels(tally, to));
        let moved = amount as f64 * self.unit.amount;
        let step = moved * (self.smallness[from] + self.smallness[to]) / 2.0;
        let by_count = self.unit.count * beyond_margin(high.count - low.count, self.unit.count);
        moved * beyond_margin(high.amount - low.amount, step) + BALANCE_COUNT_WEIGHT * by_count
    }

    /// Whether some broker that was outside the tolerance has come clearly closer to its fair share. Otherwise the moves between the two
    /// tallies are not worth starting.
    pub(super) fn is_worth_it(&self, before: &Tally, after: &Tally) -> bool {
        let improves = |old: f64, new: f64, mean: f64| {
            let (was, is) = ((old - mean).abs(), (new - mean).abs());
            let least = if is <= BALANCE_TOLERANCE { BALANCE_MARGIN } else { BALANCE_GAIN_MIN * old.max(1.0) };
            was > BALANCE_TOLERANCE && was - is >= least
        };
        self.members.iter().any(|node| {
            let (old, new) = (self.levels(before, *node), self.levels(after, *node));
            improves(old.amount, new.amount, self.mean.amount) || improves(old.count, new.count, self.mean.count)
        })
    }
}
