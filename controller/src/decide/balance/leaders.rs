//! Evens out the traffic of leaders and their number, by changing which replica comes first. That copies nothing, so replicas move for the
//! sake of traffic only where it is not enough.

use super::gauge::Gauge;
use super::model::{Model, Part};
use super::{Plan, Reason, Timing};
use crate::decide::limits::{
    BALANCE_DETOUR_GAIN_MIN, BALANCE_DETOUR_VISITS_MAX, BALANCE_DETOURS_MAX, BALANCE_GAIN_MIN, BALANCE_HOLD_MS,
    BALANCE_NEARLY_EVEN, BALANCE_SWEEPS_MAX, BALANCE_TOLERANCE, BALANCE_TRAFFIC_FLOOR,
};
use std::cmp::Reverse;

struct Search {
    gauge: Gauge,
    /// The partitions that may change, the busiest first.
    order: Vec<usize>,
}

/// If `replicas_move`, this plan moves replicas anyway, and leaders are evened out along with them. Otherwise an imbalance has to last,
/// because traffic comes in bursts.
pub(super) fn even_out(model: &mut Model<'_>, replicas_move: bool, previous: &Plan, plan: &mut Plan) {
    let members = (0..model.nodes.len()).filter(|node| model.nodes[*node].can_lead()).collect();
    let gauge = Gauge::new(&model.led, members, |_| 1, BALANCE_TRAFFIC_FLOOR);
    if !replicas_move && !gauge.members.iter().any(|node| gauge.is_uneven(&model.led, *node)) {
        return;
    }
    let mut order: Vec<_> = (0..model.parts.len()).filter(|index| model.parts[*index].is_free()).collect();
    order.sort_by_key(|index| Reverse(model.parts[*index].weight.traffic));
    let search = Search { gauge, order };
    let (mark, before) = (model.mark(), model.led.clone());
    search.descend(model, None);
    search.try_detours(model);
    // Copies distort the rates that brokers report.
    let is_quiet = model.image.topics.moving_count() == 0 && previous.left.bytes == 0;
    if replicas_move || is_quiet {
        search.copy_busy_partitions(model);
    }
    if replicas_move {
        return;
    }
    if !search.gauge.is_worth_it(&before, &model.led) {
        return model.roll_back(mark);
    }
    let now = model.snapshot.now;
    let since = previous.leaders_uneven_since.unwrap_or(now);
    let left = (since + BALANCE_HOLD_MS).saturating_sub(now);
    if left > 0 && model.timing == Timing::Patient {
        model.roll_back(mark);
        plan.leaders_uneven_since = Some(since);
        plan.waits_for.push(format!("{} s, to see whether the leaders stay uneven", left.div_ceil(1_000)));
    }
}

/// These replicas with `leader` in front.
fn led_by(replicas: &[usize], leader: usize) -> Vec<usize> {
    [leader].into_iter().chain(replicas.iter().copied().filter(|node| *node != leader)).collect()
}

/// The other replicas that would lead if they came first.
fn alternatives<'m>(model: &'m Model<'_>, part: &'m Part<'_>) -> impl Iterator<Item = usize> + 'm {
    let (leader, ranks) = (model.leader(part), &model.rules(part).leader_ranks);
    let can_lead = model.nodes[leader].can_lead();
    part.to.iter().copied().filter(move |node| can_lead && *node != leader && ranks[*node] == ranks[leader])
}

impl Search {
    /// The largest deviation of any broker's traffic.
    fn worst(&self, model: &Model<'_>) -> f64 {
        self.gauge.members.iter().map(|node| self.gauge.amount_deviation(&model.led, *node)).fold(0.0, f64::max)
    }

    /// Changes one leader after the other, as long as that lowers the cost.
    fn descend(&self, model: &mut Model<'_>, except: Option<usize>) {
        for _ in 0..BALANCE_SWEEPS_MAX {
            let changes = model.mark();
            for index in self.order.iter().copied().filter(|index| Some(*index) != except) {
                let part = &model.parts[index];
                let leader = model.leader(part);
                let gain = |new: usize| (self.gauge.gain(&model.led, part.weight.traffic, leader, new), new);
                let best = alternatives(model, part).map(gain).max_by(|one, other| one.0.total_cmp(&other.0));
                if let Some((_, new)) = best.filter(|(gain, _)| *gain > 0.0) {
                    model.set(index, led_by(&part.to, new));
                }
            }
            if model.mark() == changes {
                return;
            }
        }
    }

    /// A busy partition often fits on another broker only if that one gives up some of its own. So this tries changes that raise the cost
    /// at first, and keeps those after which the others can make up for it.
    fn try_detours(&self, model: &mut Model<'_>) {
        let affordable = BALANCE_DETOUR_VISITS_MAX / self.order.len().max(1);
        let busiest = &self.order[..self.order.len().min(BALANCE_DETOURS_MAX).min(affordable)];
        for index in busiest.iter().chain(busiest).copied() {
            let others: Vec<_> = alternatives(model, &model.parts[index]).collect();
            for new in others {
                if self.worst(model) <= BALANCE_GAIN_MIN {
                    return;
                }
                let (mark, cost) = (model.mark(), self.gauge.cost(&model.led));
                model.set(index, led_by(&model.parts[index].to, new));
                self.descend(model, Some(index));
                if self.gauge.cost(&model.led) > cost - BALANCE_DETOUR_GAIN_MIN {
                    model.roll_back(mark);
                }
            }
        }
    }

    /// Gives brokers that lead too little a replica of a busy partition to lead, as far as the disks stay even.
    fn copy_busy_partitions(&self, model: &mut Model<'_>) {
        let (sizes, mark) = (model.size_gauge(), model.mark());
        for index in self.order.iter().copied() {
            if model.parts[index].weight.traffic == 0 || self.worst(model) <= BALANCE_NEARLY_EVEN {
                break;
            }
            for (old, new) in self.copies(model, &sizes, &model.parts[index]) {
                let (part, attempt) = (&model.parts[index], model.mark());
                let (to, bytes) = (led_by(&part.replacing(old, new), new), part.weight.bytes);
                if !model.keeps_survival(part, &to) {
                    continue;
                }
                if part.is_copied() {
                    model.set(index, to)
                } else {
                    model.set_for(index, to, Reason::Traffic)
                }
                let is_even = |node: usize| {
                    sizes.amount_deviation(&model.held, node) <= BALANCE_NEARLY_EVEN
                        && sizes.count_deviation(&model.held, node) <= BALANCE_TOLERANCE
                };
                // Otherwise evening out the disks would move the replica back.
                if (is_even(old) && is_even(new)) || sizes.gain(&model.held, bytes, new, old) <= 0.0 {
                    break;
                }
                model.roll_back(attempt);
            }
        }
        if model.mark() > mark {
            self.descend(model, None);
        }
    }

    /// Each replica that could make way for a new leader, with that leader. The pairs that gain the most come first.
    fn copies(&self, model: &Model<'_>, sizes: &Gauge, part: &Part<'_>) -> Vec<(usize, usize)> {
        let (leader, ranks) = (model.leader(part), &model.rules(part).leader_ranks);
        let is_uneven = |node: usize| self.gauge.amount_deviation(&model.led, node) > BALANCE_NEARLY_EVEN;
        let mut offers = Vec::new();
        for new in sizes.members.iter().copied().filter(|new| ranks[*new] == ranks[leader]) {
            let gain = self.gauge.gain(&model.led, part.weight.traffic, leader, new);
            if gain > 0.0 && (is_uneven(leader) || is_uneven(new)) {
                let makes_way = |old: &usize| model.nodes[*old].takes_replicas() && model.may_even_out(part, *old, new);
                offers.extend(part.to.iter().copied().filter(makes_way).map(|old| (gain, old, new)));
            }
        }
        offers.sort_by(|one, other| other.0.total_cmp(&one.0));
        offers.into_iter().map(|(_, old, new)| (old, new)).collect()
    }
}
