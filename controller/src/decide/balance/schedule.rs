//! Picks the steps of a plan that may begin now. Few copies run at a time, so that each ends soon, producers hardly notice them, and a plan
//! that changes wastes little.
//!
//! Every step briefly interrupts its partition's producers. So evening out rests after each one, long enough that far fewer than one record
//! in a hundred is delayed. Repairs never rest.

use super::begin::is_allowed;
use super::{Plan, Reason, Step, is_paused};
use crate::decide::command::Command;
use crate::decide::limits::{
    BALANCE_COPIES_PER_BROKER, BALANCE_CREDIT_MS, BALANCE_LEADER_CHANGES_MAX, BALANCE_MOVES_MAX,
    BALANCE_REPAIRS_PER_BROKER,
};
use crate::decide::lookup::live;
use crate::decide::replicas::moves::cannot_copy;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;

/// The moves in progress, whoever began them.
#[derive(Default)]
struct Copies {
    moves: usize,
    sending: BTreeMap<BrokerId, usize>,
    receiving: BTreeMap<BrokerId, usize>,
}

impl Copies {
    fn of(image: &MetadataImage) -> Self {
        let mut copies = Self::default();
        let moving = image.topics.moving().filter_map(|at| live(image, at));
        // A stuck move copies nothing, and must not keep the others from beginning.
        for (_, partition) in
            moving.filter(|(_, p)| !cannot_copy(image, p) && p.adding.iter().any(|b| p.is_copying(*b)))
        {
            copies.add(partition.leader, partition.adding.iter().copied());
        }
        copies
    }

    fn add(&mut self, leader: Option<BrokerId>, targets: impl Iterator<Item = BrokerId>) {
        self.moves += 1;
        for target in targets {
            *self.receiving.entry(target).or_default() += 1;
            *self.sending.entry(leader.unwrap_or_default()).or_default() += 1;
        }
    }
}

fn signed(ms: Millis) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

impl Plan {
    /// The credit that is left after the steps that have begun in this image.
    fn credit_left(&self, image: &MetadataImage) -> i64 {
        let has_begun = |step: &&Step| {
            step.rest_ms > 0 && image.topics.partition(step.at).is_some_and(|partition| partition.target() == step.to)
        };
        self.credit_ms - signed(self.steps.iter().filter(has_begun).map(|step| step.rest_ms).sum())
    }

    /// The credit of the plan that follows this one. Only little can be saved up, or many steps would begin at once.
    pub(super) fn credit_at(&self, image: &MetadataImage, now: Millis) -> i64 {
        let passed = now.saturating_sub(self.made_at);
        let most = if self.steps.is_empty() { BALANCE_CREDIT_MS } else { passed.max(BALANCE_CREDIT_MS) };
        self.credit_left(image).saturating_add(signed(passed)).min(signed(most))
    }

    /// The command that begins the next steps, if any may begin in this image. Ask again when moves have ended: steps that have begun are
    /// not returned twice.
    pub fn next_command(&self, image: &MetadataImage) -> Option<Command> {
        if self.steps.is_empty() || is_paused(image) {
            return None;
        }
        let (mut copies, mut changes, mut chosen) = (Copies::of(image), 0, Vec::new());
        let mut credit_ms = self.credit_left(image);
        for step in &self.steps {
            let copies_nothing = matches!(step.reason, Reason::Leader | Reason::TargetAway);
            let limit = if step.reason.is_repair() { BALANCE_REPAIRS_PER_BROKER } else { BALANCE_COPIES_PER_BROKER };
            let is_free =
                |busy: &BTreeMap<BrokerId, usize>, broker: BrokerId| busy.get(&broker).is_none_or(|n| *n < limit);
            let has_turn = match copies_nothing {
                true => changes < BALANCE_LEADER_CHANGES_MAX,
                false => {
                    copies.moves < BALANCE_MOVES_MAX && step.added().all(|broker| is_free(&copies.receiving, broker))
                }
            };
            if !has_turn || (step.rest_ms > 0 && credit_ms <= 0) {
                continue;
            }
            let leader = image.topics.partition(step.at).and_then(|partition| partition.leader);
            let can_send = copies_nothing || leader.is_some_and(|leader| is_free(&copies.sending, leader));
            if !can_send || !is_allowed(image, step) {
                continue;
            }
            if copies_nothing {
                changes += 1
            } else {
                copies.add(leader, step.added())
            }
            credit_ms -= signed(step.rest_ms);
            chosen.push(step.clone());
        }
        (!chosen.is_empty()).then_some(Command::Balance(chosen))
    }
}
