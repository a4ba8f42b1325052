//! Begins the steps that the planner hands in. They were planned on an older image, so each is checked again. A step that no longer fits
//! is dropped without an error, because the next plan starts from what has really happened.

use super::snapshot::unfit;
use super::survival::keeps_survival;
use super::{Mode, Reason, Step, is_paused};
use crate::decide::changes::push_changes;
use crate::decide::command::Reply;
use crate::decide::leaders::electorate::Electorate;
use crate::decide::leaders::leader_preference::preferred_leader;
use crate::decide::links::guards;
use crate::decide::lookup::live;
use crate::decide::replicas::moves;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::configs::Placement;
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::PartitionChange;
use protocol::metadata::topics::{Partition, changed};
use std::collections::BTreeSet;

pub(in crate::decide) fn begin(
    draft: &mut Draft<MetadataImage>,
    sessions: &Sessions,
    now: Millis,
    steps: &[Step],
) -> Reply {
    let (avoided, unfit) = (sessions.avoided(draft.state(), now), unfit(draft.state(), sessions, now));
    for step in steps {
        let barred = if step.reason.is_repair() { &unfit } else { &avoided };
        if let Some(change) = change(draft.state(), barred, step) {
            push_changes(draft, vec![(step.at, change)]);
        }
    }
    Reply::Done
}

/// `barred`: the brokers to which this step must give neither a replica nor the leadership.
fn change(image: &MetadataImage, barred: &BTreeSet<BrokerId>, step: &Step) -> Option<PartitionChange> {
    let (topic, old) = live(image, step.at).filter(|_| is_allowed(image, step))?;
    if step.added().any(|broker| barred.contains(&broker) && !old.replicas.contains(&broker)) {
        return None;
    }
    let change = moves::begin(step.at.partition, old, &step.to)?;
    if step.reason != Reason::Leader {
        return Some(change);
    }
    let leader = preferred_leader(image, topic, &changed(old, &change)).filter(|leader| !barred.contains(leader))?;
    let election = Electorate::new(image, topic).prefer(step.at.partition, old, leader);
    Some(election.map_or(change, |election| PartitionChange { replicas: Some(step.to.clone()), ..election }))
}

/// Whether the settings, the partition and the brokers in this image allow the step.
pub(super) fn is_allowed(image: &MetadataImage, step: &Step) -> bool {
    let Some((topic, old)) = live(image, step.at) else { return false };
    if guards::must_stay(image, topic.id) {
        return false;
    }
    let is_current = old.partition_epoch == step.partition_epoch && old.target() == step.from;
    if !is_current || !Mode::of(image).allows(step.reason) || is_paused(image) || !suits_reason(image, old, step) {
        return false;
    }
    if step.reason == Reason::TargetAway {
        return step.to == old.before_move();
    }
    let can_take = |broker: BrokerId| {
        image.brokers.is_active(broker)
            && image.placement(broker) == Placement::Open
            && !old.replicas.contains(&broker)
            && (step.reason.may_take_observer() || !old.observers.contains(&broker))
    };
    let distinct: BTreeSet<_> = step.to.iter().collect();
    old.leader.is_some()
        && [step.to.len(), distinct.len(), old.before_move().len()] == [step.from.len(); 3]
        && step.added().all(can_take)
        && keeps_survival(image, topic, old, &step.to)
}

/// Whether the reason for the step still holds, as far as the image shows.
fn suits_reason(image: &MetadataImage, old: &Partition, step: &Step) -> bool {
    let is_away = |broker: BrokerId| !image.brokers.is_active(broker);
    let is_at_rest = !old.is_pinned && !old.is_moving();
    let is_whole = || old.replicas.iter().all(|broker| old.isr.contains(broker));
    match step.reason {
        Reason::TargetAway => old.adding.iter().copied().any(is_away),
        Reason::BrokerGone => step.removed().all(|broker| is_away(broker) && has_active_neighbour(image, broker)),
        Reason::Goal => is_at_rest && !old.replicas.iter().copied().any(is_away),
        Reason::DiskFull => is_at_rest,
        Reason::Leader => is_at_rest && is_whole() && step.added().next().is_none(),
        Reason::Size | Reason::Traffic => is_at_rest && is_whole(),
    }
}

/// Whether the broker's data centre is still there.
fn has_active_neighbour(image: &MetadataImage, broker: BrokerId) -> bool {
    let dc = image.brokers.get(broker).map(|broker| broker.locality.data_centre());
    image.loss_around(broker).is_none()
        && image.brokers.iter().any(|other| other.is_active() && Some(other.locality.data_centre()) == dc)
}
