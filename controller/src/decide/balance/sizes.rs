//! Evens out the bytes and the numbers of replicas on the brokers.
//!
//! It goes through the partitions from the largest to the smallest, and moves one replica of each if that lowers the cost. Moving all
//! replicas of the largest ones instead would split the brokers into groups without common partitions, between which no leader can move.
//! A replica that is planned to move several times is copied only once, to its final place.

use super::gauge::Gauge;
use super::model::{Model, Part};
use crate::decide::limits::BALANCE_SWEEPS_MAX;
use crate::decide::replicas::placement::choose;
use std::cmp::Reverse;

/// Which replicas a pass over the partitions may move.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sweep {
    /// Those that are only planned so far. Changing their target copies nothing more.
    Planned,
    /// Any, but only from or to a broker that was outside the tolerance.
    Any,
}

struct Search<'g> {
    gauge: &'g Gauge,
    /// For each broker, whether the gauge measures it, and whether it was outside the tolerance at first.
    is_member: Vec<bool>,
    was_uneven: Vec<bool>,
    uneven: Vec<usize>,
}

/// Returns whether it has planned moves.
pub(super) fn even_out(model: &mut Model<'_>) -> bool {
    let gauge = model.size_gauge();
    let uneven: Vec<_> = gauge.members.iter().copied().filter(|node| gauge.is_uneven(&model.held, *node)).collect();
    if uneven.is_empty() {
        return false;
    }
    let flags = |set: &[usize]| -> Vec<bool> { (0..model.nodes.len()).map(|node| set.contains(&node)).collect() };
    let search = Search { gauge: &gauge, is_member: flags(&gauge.members), was_uneven: flags(&uneven), uneven };
    let mut order: Vec<_> = (0..model.parts.len()).filter(|index| model.parts[*index].is_free()).collect();
    order.sort_by_key(|index| Reverse(model.parts[*index].weight.bytes));
    let (mark, before) = (model.mark(), model.held.clone());
    for _ in 0..BALANCE_SWEEPS_MAX {
        let changes = model.mark();
        for sweep in [Sweep::Planned, Sweep::Any] {
            for index in &order {
                if let Some(to) = search.best_move(model, &model.parts[*index], sweep) {
                    model.set(*index, to);
                }
            }
        }
        if model.mark() == changes {
            break;
        }
    }
    let is_worth_it = gauge.is_worth_it(&before, &model.held);
    if !is_worth_it {
        model.roll_back(mark);
    }
    is_worth_it
}

impl Search<'_> {
    /// The partition's replicas after the move of one of them that gains the most.
    fn best_move(&self, model: &Model<'_>, part: &Part<'_>, sweep: Sweep) -> Option<Vec<usize>> {
        let mut offers = Vec::new();
        for old in part.to.iter().copied().filter(|old| self.is_member[*old]) {
            let targets = match sweep {
                Sweep::Planned if part.from.contains(&old) => continue,
                Sweep::Any if !self.was_uneven[old] => &self.uneven,
                _ => &self.gauge.members,
            };
            for new in targets.iter().copied() {
                let gain = self.gauge.gain(&model.held, part.weight.bytes, old, new);
                if gain > 0.0 && model.may_even_out(part, old, new) {
                    offers.push((gain, old, new));
                }
            }
        }
        let (_, old, best) = offers.iter().copied().max_by(|one, other| {
            // Leaving a replica where it is beats any copy.
            let stays = |(_, _, new): &(f64, usize, usize)| part.from.contains(new);
            stays(one).cmp(&stays(other)).then(one.0.total_cmp(&other.0))
        })?;
        let new = if part.from.contains(&best) {
            best
        } else {
            let kept: Vec<_> = part.to.iter().filter(|node| **node != old).map(|node| model.id(*node)).collect();
            let targets = offers.iter().filter(|(_, from, _)| *from == old);
            let loads: Vec<_> = targets.map(|(.., new)| (model.id(*new), self.gauge.load(&model.held, *new))).collect();
            model.index(choose(model.image, model.rules(part).goal, &kept, &loads, u64::from(part.at.partition))?)?
        };
        Some(part.replacing(old, new)).filter(|to| model.keeps_survival(part, to))
    }
}
