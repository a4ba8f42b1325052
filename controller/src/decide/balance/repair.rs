//! Plans repairs: replaces replicas on brokers that are gone, restores survival goals, and relieves disks that are too full. It also
//! cancels moves to brokers that have died or keep restarting, so that they are planned again.

use super::gauge::Gauge;
use super::model::{Model, Part, Pool};
use super::waits::{is_expected_back, is_gone, spare_wait_ms, unsteady_brokers};
use super::{Plan, Reason, Stuck};
use crate::decide::limits::{
    BALANCE_DISK_MAX_PERCENT, BALANCE_DISK_TARGET_PERCENT, BALANCE_NAMED_MAX, BALANCE_RELIEF_BYTES_MIN,
    BALANCE_REPAIR_SETTLE_MS, BALANCE_SPARE_STUCK_MS, MOVE_REDIRECT_MS,
};
use crate::decide::replicas::placement::{choose, spread_rank};
use crate::decide::text::{counted, some_of};
use protocol::ids::BrokerId;
use protocol::metadata::configs::Placement;
use protocol::metadata::survival::Goal;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Why a replica cannot be replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    NoLeader,
    NoBroker,
    NoRoom,
    /// The partition's size is not known yet, or the brokers that could take it have only just become active or are expected back.
    TooEarly,
}

impl Obstacle {
    /// None if waiting is all that it takes.
    fn stuck(self, what: String) -> Option<Stuck> {
        let (why, next) = match self {
            Self::NoLeader => {
                ("there is no leader to copy from".to_owned(), "`seawall explain partition` says how to get one")
            }
            Self::NoBroker => (
                "no other broker can take them without lowering what they survive".to_owned(),
                "add a broker in the same rack or data centre",
            ),
            Self::NoRoom => (
                format!("the other disks would come too close to being {BALANCE_DISK_MAX_PERCENT} % full"),
                "add brokers or disk space, or shorten the retention",
            ),
            Self::TooEarly => return None,
        };
        Some(Stuck { what, why, next: next.to_owned() })
    }
}

/// Partitions that cannot be repaired, by the broker that is gone (None for a survival goal) and by what is in the way.
type Blocked = BTreeMap<(Option<BrokerId>, Obstacle), Vec<usize>>;

pub(super) fn repair(model: &mut Model<'_>, previous: &Plan, plan: &mut Plan) {
    let gauge = model.size_gauge();
    let mut blocked = Blocked::new();
    let (now, wait_ms) = (model.snapshot.now, spare_wait_ms(model));
    let overdue = previous.spare_awaited_since.iter().filter(|(_, since)| now.saturating_sub(**since) >= wait_ms);
    model.overdue = overdue.map(|(gone, _)| *gone).collect();
    cancel_moves_to_dead_brokers(model);
    // Gone brokers come first: goals are restored only for partitions whose brokers are all active.
    for node in 0..model.nodes.len() {
        if is_gone(model, &model.nodes[node]) {
            replace_broker(model, &gauge, node, &mut blocked);
        }
    }
    let mut pinned = Vec::new();
    for index in 0..model.parts.len() {
        restore_goal(model, &gauge, index, &mut blocked, &mut pinned);
    }
    time_waits(model, &blocked, previous, plan);
    report(model, blocked, &pinned, plan);
    for step in previous.steps.iter().filter(|step| step.reason == Reason::DiskFull) {
        let sources = step.removed().filter_map(|broker| model.index(broker));
        if sources.map(|node| model.nodes[node].excess(BALANCE_DISK_TARGET_PERCENT)).sum::<u64>() > 0 {
            model.keep_step(step);
        }
    }
    for node in 0..model.nodes.len() {
        if model.nodes[node].broker.is_active() && model.nodes[node].excess(BALANCE_DISK_MAX_PERCENT) > 0 {
            relieve_disk(model, &gauge, node, plan);
        }
    }
}

/// Records since when repairs have waited for a spare broker. An overdue repair stays so until all its steps have begun, or each
/// handful of them would wait again.
fn time_waits(model: &Model<'_>, blocked: &Blocked, previous: &Plan, plan: &mut Plan) {
    let has_steps = |gone: Option<BrokerId>| {
        model.parts.iter().any(|part| match gone {
            Some(broker) => part.reason == Some(Reason::BrokerGone) && part.state.replicas.contains(&broker),
            None => part.reason == Some(Reason::Goal),
        })
    };
    let waiting = blocked.iter().filter(|((_, obstacle), indexes)| awaits_spare(model, *obstacle, indexes));
    let overdue = model.overdue.iter().copied().filter(|gone| has_steps(*gone));
    for gone in waiting.map(|((gone, _), _)| *gone).chain(overdue) {
        let since = previous.spare_awaited_since.get(&gone).copied().unwrap_or(model.snapshot.now);
        plan.spare_awaited_since.insert(gone, since);
    }
}

/// Whether some of these partitions wait for a broker, and not for a report of their size.
fn awaits_spare(model: &Model<'_>, obstacle: Obstacle, indexes: &[usize]) -> bool {
    obstacle == Obstacle::TooEarly && indexes.iter().any(|index| model.parts[*index].is_weighed)
}

fn stuck_on_spare(model: &Model<'_>, what: String) -> Stuck {
    let why = format!(
        "for more than {} s, no broker that could take them has stayed up and well; away or only just back: {}",
        BALANCE_SPARE_STUCK_MS / 1_000,
        unsteady_brokers(model)
    );
    let next = format!(
        "see in their logs why those brokers stop, or add another; after {} s of waiting, an observer is taken if there is one",
        spare_wait_ms(model) / 1_000
    );
    Stuck { what, why, next }
}

fn keeps_count(part: &Part<'_>) -> bool {
    !part.state.is_moving() || part.state.before_move().len() == part.from.len()
}

/// Drains and changes of the replication factor redirect their own moves, and moves that somebody asked for are left to them.
fn cancel_moves_to_dead_brokers(model: &mut Model<'_>) {
    for index in 0..model.parts.len() {
        let (part, image) = (&model.parts[index], model.image);
        let is_dead = |broker: &BrokerId| {
            let is_silent = |node: usize| model.nodes[node].presence.silent_for >= MOVE_REDIRECT_MS;
            !image.brokers.is_active(*broker) && model.index(*broker).is_some_and(is_silent)
        };
        let is_given_up = |broker: &BrokerId| is_dead(broker) || has_better_target(model, part, *broker);
        if !part.state.adding.iter().any(is_given_up) || !keeps_count(part) {
            continue;
        }
        let is_drain = part.state.removing.iter().any(|broker| image.placement(*broker) == Placement::Drain);
        let is_own = !part.state.is_pinned || part.state.removing.iter().any(is_dead);
        if let Some(before) = model.indexes(&part.state.before_move()).filter(|_| is_own && !is_drain) {
            model.set_for(index, before, Reason::TargetAway);
        }
    }
}

/// Whether the target of a move keeps restarting, and another broker would do as well. Otherwise it keeps what it has copied.
fn has_better_target(model: &Model<'_>, part: &Part<'_>, target: BrokerId) -> bool {
    let is_unreliable = |node: &usize| model.nodes[*node].presence.is_unreliable;
    let Some(old) = model.index(target).filter(is_unreliable) else { return false };
    let for_observers = &model.rules(part).is_for_observers;
    let would_do = |new: usize| {
        !is_unreliable(&new)
            && model.is_candidate(part, new, Pool::Usual)
            && model.may_keep_spread(part, old, new)
            && (!for_observers[new] || for_observers[old])
            && model.nodes[new].has_room(part.weight.bytes, BALANCE_DISK_MAX_PERCENT)
    };
    !model.image.brokers.is_active(target) && (0..model.nodes.len()).any(would_do)
}

/// The partitions that are planned to have a replica on this broker, the largest first.
fn largest_on(model: &Model<'_>, node: usize) -> Vec<usize> {
    let mut found: Vec<_> = (0..model.parts.len()).filter(|index| model.parts[*index].to.contains(&node)).collect();
    found.sort_by_key(|index| Reverse(model.parts[*index].weight.bytes));
    found
}

/// The partition's replicas with `old` replaced by one of the brokers that `is_wanted` accepts. A demoted broker, and after that an
/// observer of the partition, is taken only if no other broker can have the replica, or if no other meets the goal.
fn replacement(
    model: &Model<'_>,
    gauge: &Gauge,
    part: &Part<'_>,
    (old, reason): (usize, Reason),
    is_wanted: impl Fn(usize) -> bool,
) -> Result<Vec<usize>, Obstacle> {
    part.state.leader.ok_or(Obstacle::NoLeader)?;
    let percent = if reason == Reason::DiskFull { BALANCE_DISK_TARGET_PERCENT } else { BALANCE_DISK_MAX_PERCENT };
    let among = |pool: Pool| {
        let nodes = (0..model.nodes.len()).filter(|new| is_wanted(*new) && model.is_candidate(part, *new, pool));
        replacement_among(model, gauge, part, (old, percent), nodes.collect())
    };
    let will_do_soon = |new: usize| {
        let is_free = part.state.hosts().all(|host| host != model.id(new));
        is_expected_back(model, &model.nodes[new]) && is_free && is_wanted(new) && model.may_keep_spread(part, old, new)
    };
    let gone = (reason == Reason::BrokerGone).then_some(model.id(old));
    let is_overdue = reason.may_take_observer() && model.overdue.contains(&gone);
    let mut best = among(Pool::Usual);
    for pool in [Pool::Demoted].into_iter().chain(reason.may_take_observer().then_some(Pool::Observers)) {
        // Nothing turns a replica back into an observer, so the restart of another broker must not decide this.
        if pool == Pool::Observers && !is_overdue && (0..model.nodes.len()).any(will_do_soon) {
            let has_observer = |obstacle: Obstacle| obstacle == Obstacle::NoBroker && among(pool).is_ok();
            return best.map_err(|obstacle| if has_observer(obstacle) { Obstacle::TooEarly } else { obstacle });
        }
        best = match best {
            Ok(to) if !meets_goal(model, part, &to) => {
                Ok(among(pool).ok().filter(|other| meets_goal(model, part, other)).unwrap_or(to))
            }
            Err(Obstacle::NoBroker) => among(pool),
            Err(Obstacle::TooEarly) if is_overdue => among(pool),
            // An observer that became a replica would be replaced, on one of the very disks that have no room.
            Err(Obstacle::NoRoom) if pool == Pool::Demoted => among(pool),
            settled => return settled,
        };
    }
    best
}

/// The partition's replicas with `old` replaced by one of these brokers, whose disk stays below `percent`.
fn replacement_among(
    model: &Model<'_>,
    gauge: &Gauge,
    part: &Part<'_>,
    (old, percent): (usize, u64),
    mut nodes: Vec<usize>,
) -> Result<Vec<usize>, Obstacle> {
    let mut narrow = |obstacle: Obstacle, keeps: &dyn Fn(usize) -> bool| {
        nodes.retain(|new| keeps(*new));
        if nodes.is_empty() { Err(obstacle) } else { Ok(()) }
    };
    narrow(Obstacle::NoBroker, &|new| model.may_keep_spread(part, old, new))?;
    narrow(Obstacle::TooEarly, &|new| {
        part.is_weighed && model.has_settled(&model.nodes[new], BALANCE_REPAIR_SETTLE_MS)
    })?;
    narrow(Obstacle::NoRoom, &|new| {
        model.observes(part, new) || model.nodes[new].has_room(part.weight.bytes, percent)
    })?;
    let rules = model.rules(part);
    let kept: Vec<_> = part.to.iter().filter(|node| **node != old).map(|node| model.id(*node)).collect();
    let load =
        |new: usize| if model.nodes[new].presence.is_unreliable { u64::MAX } else { gauge.load(&model.held, new) };
    let pick = |beside_observers: bool| {
        let allowed = nodes.iter().filter(|new| beside_observers || !rules.is_for_observers[**new]);
        let loads: Vec<_> = allowed.map(|new| (model.id(*new), load(*new))).collect();
        let new = choose(model.image, rules.goal, &kept, &loads, u64::from(part.at.partition))?;
        Some(part.replacing(old, model.index(new)?)).filter(|to| model.keeps_survival(part, to))
    };
    // An area for observers gets a replica only if there is no other way to meet the goal.
    match pick(false) {
        Some(to) if meets_goal(model, part, &to) => Ok(to),
        Some(to) => Ok(pick(true).filter(|other| meets_goal(model, part, other)).unwrap_or(to)),
        None => pick(true).ok_or(Obstacle::NoBroker),
    }
}

fn meets_goal(model: &Model<'_>, part: &Part<'_>, replicas: &[usize]) -> bool {
    let localities = replicas.iter().map(|node| &model.nodes[*node].broker.locality);
    model.rules(part).goal.is_none_or(|goal| goal.is_met_by(localities))
}

/// Makes the replicas of a broker that is gone again elsewhere. If together they would fill the other disks, none is copied.
fn replace_broker(model: &mut Model<'_>, gauge: &Gauge, gone: usize, blocked: &mut Blocked) {
    let attempt = |model: &Model<'_>, index: usize| {
        replacement(model, gauge, &model.parts[index], (gone, Reason::BrokerGone), |_| true)
    };
    let id = model.id(gone);
    let mut block = |obstacle, index| blocked.entry((Some(id), obstacle)).or_default().push(index);
    let mut possible = largest_on(model, gone);
    possible
        .retain(|index| model.parts[*index].reason != Some(Reason::TargetAway) && keeps_count(&model.parts[*index]));
    // A partition that fits nowhere even by itself does not hold up the others.
    possible.retain(|index| attempt(model, *index).map_err(|obstacle| block(obstacle, *index)).is_ok());
    let mark = model.mark();
    for index in &possible {
        match attempt(model, *index) {
            Ok(to) => model.set_for(*index, to, Reason::BrokerGone),
            Err(Obstacle::NoRoom) => {
                model.roll_back(mark);
                return possible.iter().for_each(|index| block(Obstacle::NoRoom, *index));
            }
            Err(obstacle) => block(obstacle, *index),
        }
    }
}

/// Spreads a partition that is short of its goal as well as the brokers allow.
fn restore_goal(model: &mut Model<'_>, gauge: &Gauge, index: usize, blocked: &mut Blocked, pinned: &mut Vec<usize>) {
    let part = &model.parts[index];
    let is_here =
        |node: &usize| model.nodes[*node].broker.is_active() && model.nodes[*node].placement != Placement::Drain;
    // The goal `broker` asks only for a number of replicas, which no move changes.
    let needs_spread = model.rules(part).goal > Some(Goal::Broker);
    if !needs_spread || part.state.is_moving() || part.reason.is_some() || !part.to.iter().all(is_here) {
        return;
    }
    while !meets_goal(model, &model.parts[index], &model.parts[index].to) {
        match better_spread(model, gauge, &model.parts[index]) {
            Ok(_) if model.parts[index].state.is_pinned => return pinned.push(index),
            Ok(to) => model.set_for(index, to, Reason::Goal),
            // Health reports goals that the brokers do not allow, and partitions without a leader.
            Err(Obstacle::NoBroker | Obstacle::NoLeader) => return,
            Err(_) if model.parts[index].state.is_pinned => return,
            Err(obstacle) => return blocked.entry((None, obstacle)).or_default().push(index),
        }
    }
}

/// The replicas with one of them replaced, so that they are spread better. The one with the most neighbours is tried first.
fn better_spread(model: &Model<'_>, gauge: &Gauge, part: &Part<'_>) -> Result<Vec<usize>, Obstacle> {
    let mut crowded: Vec<_> = part.to.iter().map(|old| (model.neighbours(part, *old, *old), *old)).collect();
    crowded.retain(|(neighbours, _)| *neighbours > (0, 0));
    crowded.sort_by_key(|(neighbours, old)| Reverse((*neighbours, gauge.load(&model.held, *old))));
    let rank = |replicas: &[usize]| spread_rank(model.image, &model.ids(replicas));
    let mut obstacle = Obstacle::NoBroker;
    for (neighbours, old) in crowded {
        let is_lonelier = |new: usize| model.neighbours(part, old, new) < neighbours;
        match replacement(model, gauge, part, (old, Reason::Goal), is_lonelier) {
            Ok(to) if rank(&to) > rank(&part.to) => return Ok(to),
            Ok(_) => {}
            Err(other) => obstacle = obstacle.max(other),
        }
    }
    Err(obstacle)
}

/// Moves replicas off a disk until it is clearly below the limit, so that it does not cross the limit again at once.
fn relieve_disk(model: &mut Model<'_>, gauge: &Gauge, node: usize, plan: &mut Plan) {
    let id = model.id(node);
    let what = format!("the disk of broker {id} is more than {BALANCE_DISK_MAX_PERCENT} % full");
    if model.nodes[node].shares_disk {
        return plan.notes.push(format!("{what}, but other brokers use the same file system, so moving does not help"));
    }
    if plan.shrank_at.contains_key(&id) {
        return plan.waits_for.push(format!("broker {id} to delete the replicas that have moved away"));
    }
    let is_movable = |part: &Part<'_>| {
        !part.state.is_pinned && !part.state.is_moving() && part.weight.bytes >= BALANCE_RELIEF_BYTES_MIN
    };
    let mut movable = largest_on(model, node);
    let mut obstacle = movable.iter().any(|index| model.parts[*index].lacks_report()).then_some(Obstacle::TooEarly);
    movable.retain(|index| is_movable(&model.parts[*index]) && model.parts[*index].reason.is_none());
    // First the largest replicas that do not overshoot, then the smallest one that is enough.
    let order = movable.iter().map(|index| (*index, false)).chain(movable.iter().rev().map(|index| (*index, true)));
    for (index, may_overshoot) in order {
        let (part, excess) = (&model.parts[index], model.nodes[node].excess(BALANCE_DISK_TARGET_PERCENT));
        if excess > 0 && part.reason.is_none() && (may_overshoot || part.weight.bytes <= excess) {
            match replacement(model, gauge, part, (node, Reason::DiskFull), |_| true) {
                Ok(to) => model.set_for(index, to, Reason::DiskFull),
                Err(other) => obstacle = obstacle.max(Some(other)),
            }
        }
    }
    let excess = model.nodes[node].excess(BALANCE_DISK_MAX_PERCENT);
    let staying = movable.iter().map(|index| &model.parts[*index]).filter(|part| part.reason.is_none());
    let would_suffice = staying.map(|part| part.weight.bytes).sum::<u64>() >= excess;
    match obstacle {
        _ if excess == 0 => {}
        Some(Obstacle::TooEarly) => plan.waits_for.push(format!("brokers to settle and report, because {what}")),
        Some(obstacle) if would_suffice => {
            plan.stuck.extend(obstacle.stuck(format!("{what}, and its replicas cannot move")))
        }
        _ => plan.notes.push(format!("{what} of pinned or tiny replicas, or of other files")),
    }
}

fn report(model: &Model<'_>, blocked: Blocked, pinned: &[usize], plan: &mut Plan) {
    let named = |indexes: &[usize]| {
        let name = |index: &usize| format!("{}/{}", model.parts[*index].topic.name, model.parts[*index].at.partition);
        let names: Vec<_> = indexes.iter().take(BALANCE_NAMED_MAX).map(name).collect();
        format!("{} ({})", counted(indexes.len(), "partition"), some_of(&names, indexes.len()))
    };
    for ((gone, obstacle), mut indexes) in blocked {
        // Otherwise the text would change whenever the sizes do.
        indexes.sort_unstable();
        let what = match gone {
            Some(broker) => {
                format!("broker {broker} is gone, and the replicas of {} cannot be made again", named(&indexes))
            }
            None => format!("the replicas of {} cannot be spread as the survival goal asks", named(&indexes)),
        };
        let waited = plan.spare_awaited_since.get(&gone).map_or(0, |since| model.snapshot.now.saturating_sub(*since));
        if waited > BALANCE_SPARE_STUCK_MS && awaits_spare(model, obstacle, &indexes) {
            plan.stuck.push(stuck_on_spare(model, what));
            continue;
        }
        match obstacle.stuck(what) {
            Some(stuck) => plan.stuck.push(stuck),
            None => plan.waits_for.push(format!("brokers to settle and report, to repair {}", named(&indexes))),
        }
    }
    if !pinned.is_empty() {
        plan.notes.push(format!("{} stay short of the survival goal, because they were placed by hand", named(pinned)));
    }
}
