//! Keeps in `__links` what the image has said about a link, because a recovery of the controllers can set the image back.
//!
//! Invariants: no peer and no broker hears from the coordinator of a record or topic that the witness lacks. After a recovery the link
//! does not run until its record has the witness's owner and turn again. On the way there nothing is rewound or imported, since the
//! logs and groups may have this cluster's own writes by then.

use bytes::Bytes;
use protocol::ids::{TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::links::{AwaitedCoordinators, Link, LinkAccess, LinkState};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{self as wire, change_link_request::Change};
use protocol::rpc::pb::links::v1::SwitchKind;
use std::collections::BTreeMap;

use super::copying::rewinds;
use super::recovery_losses::report;
use super::repairs::wait;
use super::{claims, hand_back, is_kafka, lost_cut, lost_rewinds};
use crate::catalog::suspension;
use crate::context::{Cx, numbered, topics_of};
use crate::lane::Lane;
use crate::limits::{DELETED_TOPICS_MAX, UNHEARD_DELETIONS_MAX};
use crate::store::{Kind, key};
use crate::stored::{Head, Memo, Switch, Witness, WitnessedTopic};

fn stored(cx: &Cx) -> Option<Witness> {
    cx.store.get(&key(Kind::Witness, cx.link.id, &[]))
}

fn stored_topics(cx: &Cx) -> Vec<(TopicId, WitnessedTopic)> {
    let rows = cx.store.named(Kind::WitnessedTopic, cx.link.id).into_iter();
    rows.filter_map(|(name, row)| Some((topic_id(&name).ok()?, row))).collect()
}

fn topic_key(cx: &Cx, topic: TopicId) -> Bytes {
    key(Kind::WitnessedTopic, cx.link.id, topic.0.as_bytes())
}

/// `has_opened`: no partition can have begun to wait since the stored row.
fn row_of(cx: &Cx, topic: &Topic, has_opened: bool) -> WitnessedTopic {
    let all = numbered(topic).map(|(at, _)| at);
    let mut waiting: Vec<u32> =
        all.filter(|at| cx.image.links.foreign_log(*at).is_waiting).map(|at| at.partition).collect();
    if has_opened
        && !waiting.is_empty()
        && let Some(old) = cx.store.get::<WitnessedTopic>(&topic_key(cx, topic.id))
    {
        waiting.retain(|partition| old.waiting.binary_search(partition).is_ok());
    }
    WitnessedTopic {
        name: topic.name.clone(),
        rewinds: rewinds(cx.image, topic.id, topic.partitions.len()),
        waiting,
        deleted_wall: None,
        is_lost: false,
    }
}

/// Stores what a new image says.
pub(crate) fn note(cx: &mut Cx) {
    let (image, link) = (cx.image, cx.link);
    if !image.cluster.allows(Feature::LinkInventory) {
        return;
    }
    let (old, incarnation) = (stored(cx).unwrap_or_default(), image.cluster.incarnation);
    // A mirror remembers a deletion until it purges the topic, because it may take over before that.
    let is_deleted = |id| image.topics.get(id).map_or(!link.state.copies(), |topic| !topic.is_live());
    let mut deleted = stored_topics(cx);
    // A deletion outlasts an exclusion, which the mirror may never hear of. One image can bring both.
    deleted.retain(|(id, row)| {
        let is_certain = row.deleted_wall.is_some() || image.topics.get(*id).is_some();
        is_deleted(*id) && (is_certain || link.terms.selects_topic(&row.name))
    });
    for (_, row) in &mut deleted {
        row.deleted_wall.get_or_insert(cx.now.wall);
    }
    deleted.sort_by_key(|(_, row)| row.deleted_wall);
    let had_opened = old.turn == link.turn && old.has_opened;
    let live = topics_of(image, link.id).map(|topic| (topic.id, row_of(cx, topic, had_opened)));
    let most = if is_kafka(link) { DELETED_TOPICS_MAX } else { UNHEARD_DELETIONS_MAX };
    let rows = deleted.into_iter().rev().take(most).chain(live);
    let rows: BTreeMap<_, _> = rows.map(|(id, row)| (topic_id_bytes(id), row)).collect();
    cx.store.replace_all(cx.out, (Kind::WitnessedTopic, link.id), &rows);
    lost_rewinds::note_image(cx);
    // The link may have been opened by an earlier command than the last one that was noted.
    if link.state != LinkState::Stopping {
        let both = awaited(cx).combine(&link.awaited, |noted, shown| noted && shown);
        note_awaited(cx, &both);
    }
    let Link { step, turn, state, is_mirrored, .. } = *link;
    let has_opened = state.owns() || (claims(state) && had_opened);
    let new = Witness {
        incarnation,
        step,
        turn,
        claims: claims(state),
        has_opened,
        is_mirrored,
        is_fenced: state == LinkState::Fenced,
    };
    cx.store.put(cx.out, key(Kind::Witness, link.id, &[]), &new);
}

/// Whether the present image is noted for all links. After a recovery, it is not for one that has yet to run.
pub(super) fn are_all_current(cx: &Cx) -> bool {
    let of_link = |link: &Link| cx.store.get::<Witness>(&key(Kind::Witness, link.id, &[]));
    cx.image.links.iter().all(|link| of_link(link).is_some_and(|it| it.incarnation == cx.image.cluster.incarnation))
}

/// Call this before the command that opens the link. Brokers may take writes before the coordinator has their image.
pub(super) fn note_opening(cx: &mut Cx) {
    if let Some(old) = stored(cx) {
        cx.store.put(cx.out, key(Kind::Witness, cx.link.id, &[]), &Witness { has_opened: true, ..old });
    }
}

/// Call this before a command that changes which coordinators are awaited.
pub(super) fn note_awaited(cx: &mut Cx, awaited: &AwaitedCoordinators) {
    let key = key(Kind::WitnessedCoordinators, cx.link.id, &[]);
    if awaited.is_empty() {
        cx.store.remove(cx.out, &key);
    } else {
        cx.store.put(cx.out, key, &wire::AwaitedCoordinators::from(awaited.clone()));
    }
}

/// The coordinators for whose release no command has been given.
pub(super) fn awaited(cx: &Cx) -> AwaitedCoordinators {
    let key = key(Kind::WitnessedCoordinators, cx.link.id, &[]);
    cx.store.get::<wire::AwaitedCoordinators>(&key).unwrap_or_default().into()
}

/// Call this before the command that lets waiting partitions take writes. They must be in order.
pub(super) fn note_release(cx: &mut Cx, partitions: &[TopicPartition]) {
    for released in partitions.chunk_by(|one, other| one.topic == other.topic) {
        let key = topic_key(cx, released[0].topic);
        if let Some(mut row) = cx.store.get::<WitnessedTopic>(&key) {
            row.waiting.retain(|partition| released.binary_search_by_key(partition, |at| at.partition).is_err());
            cx.store.put(cx.out, key, &row);
        }
    }
}

/// Whether a partition was offline in the failover, and has not been released since.
pub(super) fn awaits_failover(cx: &Cx, at: TopicPartition) -> bool {
    let row = cx.store.get::<WitnessedTopic>(&topic_key(cx, at.topic));
    row.is_some_and(|row| row.waiting.binary_search(&at.partition).is_ok())
}

/// The link's topics that were deleted here, and that the image has forgotten.
fn purged(cx: &Cx) -> Vec<(TopicId, WitnessedTopic)> {
    let mut rows = stored_topics(cx);
    rows.retain(|(id, row)| row.deleted_wall.is_some() && !row.is_lost && cx.image.topics.get(*id).is_none());
    rows
}

/// Leaves out excluded topics, because the mirror keeps its copies of those.
pub(super) fn purged_topics(cx: &Cx) -> Vec<Bytes> {
    let selected = purged(cx).into_iter().filter(|(_, row)| cx.link.terms.selects_topic(&row.name));
    selected.map(|(id, _)| topic_id_bytes(id)).collect()
}

/// Call once the mirror has followed all deletions. The latest stay, in case a recovery there brings the topics back.
pub(super) fn forget_old_purges(cx: &mut Cx) {
    let mut rows = purged(cx);
    rows.sort_by_key(|(_, row)| (cx.link.terms.selects_topic(&row.name), row.deleted_wall));
    for (id, _) in rows.into_iter().rev().skip(DELETED_TOPICS_MAX) {
        let key = topic_key(cx, id);
        cx.store.remove(cx.out, &key);
    }
}

/// Whether a topic has been in the link here, even if it was purged or a recovery has lost it.
pub(super) fn has_had(cx: &Cx, topic: TopicId) -> bool {
    cx.store.get::<WitnessedTopic>(&topic_key(cx, topic)).is_some()
}

/// Reports what a recovery has lost of a link, and makes a lost switch again. Returns whether the link may run.
pub(crate) fn roll_forward(cx: &mut Cx, lane: &mut Lane) -> bool {
    if has_lost_opening(cx) {
        // Otherwise they would count as released.
        note_awaited(cx, &cx.link.awaited);
        if !lost_cut::is_still_right(cx) {
            lost_cut::note(cx);
        }
    }
    let witness = stored(cx).filter(|witness| witness.incarnation != cx.image.cluster.incarnation);
    let witness = witness.map(|witness| with_ordered_failover(cx, witness));
    if witness.is_none() && !cx.link.is_unchecked {
        return true;
    }
    lane.pump(cx);
    if lane.is_ready(cx) {
        let mut changes = Vec::new();
        if let Some(witness) = &witness {
            note_losses(cx, witness);
            changes = [lost_rewinds::lost_epochs(cx), lost_waits(cx, witness)].concat();
        } else if cx.store.was_deleted(cx.link.id) && stored(cx).is_none() {
            // The witness goes only once a deletion has taken effect.
            changes.extend(lost_deletion(cx));
        }
        if changes.is_empty() {
            let witness = witness.map(|witness| hand_back::amend(cx, witness));
            let Some(next) = witness.and_then(|witness| next_record(cx, &witness)).or_else(|| checked(cx)) else {
                return true;
            };
            changes.push(Change::Set((&next).into()));
        }
        lane.submit(cx, changes);
    }
    lane.set_timers(cx);
    false
}

/// Whether partitions or coordinators wait for a failover whose last records `__links` lacks.
fn has_lost_opening(cx: &Cx) -> bool {
    let (image, link) = (cx.image, cx.link);
    let is_lost = match stored(cx) {
        _ if !image.cluster.allows(Feature::LinkInventory) => false,
        _ if link.state.copies() || link.state == LinkState::Stopping => false,
        // There is no witness either just after the upgrade.
        None => !link.awaited.is_empty() || cx.store.get::<Head>(&key(Kind::Head, link.id, &[])).is_none(),
        Some(old) if old.turn == link.turn => link.state.owns() && old.claims && !old.has_opened,
        Some(old) => old.turn < link.turn && (link.state.owns() || !(old.claims || old.is_fenced)),
    };
    let has_waiting = |topic| image.outline(topic).first_waiting.is_some();
    is_lost && (!link.awaited.is_empty() || image.links.topics_of(link.id).any(has_waiting))
}

/// A failover counts as begun once it is stored. If the link ran as a fenced one first, it would drop its cut and the wait for the bound.
fn with_ordered_failover(cx: &Cx, witness: Witness) -> Witness {
    match cx.store.get::<Switch>(&key(Kind::Switch, cx.link.id, &[])).map(|switch| switch.report) {
        Some(report) if report.kind() == SwitchKind::Failover && !report.has_ended && report.turn > witness.turn => {
            Witness { turn: report.turn, claims: true, is_fenced: false, ..witness }
        }
        _ => witness,
    }
}

/// Deletes a link again if that opens nothing. Otherwise a failover may be lost too, whose rewinds are forgotten, so it only reports.
fn lost_deletion(cx: &mut Cx) -> Option<Change> {
    let (image, link) = (cx.image, cx.link);
    let has_waiting =
        topics_of(image, link.id).flat_map(numbered).any(|(at, _)| image.links.foreign_log(at).is_waiting);
    if link.state == LinkState::Owning && link.awaited.is_empty() && !has_waiting {
        return Some(Change::Remove(wire::RemoveLink {}));
    }
    let key = key(Kind::Memo, link.id, &[]);
    let mut memo = cx.store.get::<Memo>(&key).unwrap_or_default();
    let loss = "the link's deletion, and any rewinds before it; repeat it with --force, which may tear transactions";
    report(&mut memo.own_recovery, image.cluster.incarnation, cx.now, vec![loss.to_owned()]);
    cx.store.put(cx.out, key, &memo);
    None
}

/// The record with which the link runs again, unless it has that. A coordinator that was released must not get the cut again.
fn checked(cx: &Cx) -> Option<Link> {
    let link = cx.link;
    let awaited = match link.is_unchecked {
        true => awaited(cx),
        false => awaited(cx).combine(&link.awaited, |noted, shown| noted && shown),
    };
    Some(Link { is_unchecked: false, awaited, ..link.clone() }).filter(|next| next != link)
}

/// Makes the same partitions wait as before, and those whose rewind was lost.
fn lost_waits(cx: &Cx, witness: &Witness) -> Vec<Change> {
    let (link, mut held, mut released) = (cx.link, Vec::new(), Vec::new());
    if !witness.has_opened || link.turn != witness.turn {
        return Vec::new();
    }
    for topic in topics_of(cx.image, link.id) {
        let Some(row) = cx.store.get::<WitnessedTopic>(&topic_key(cx, topic.id)) else { continue };
        for (at, _) in numbered(topic) {
            let must_wait = row.waiting.binary_search(&at.partition).is_ok() || lost_rewinds::is_lost(cx, at);
            match (cx.image.links.foreign_log(at).is_waiting, must_wait) {
                (true, false) => released.push(at),
                (false, true) if link.is_unchecked => held.push(at),
                _ => {}
            }
        }
    }
    [wait(&held, true), wait(&released, false)].concat()
}

/// The next step from `link` towards the witness. Within one turn, a cluster can only open and then lose the link.
fn next_record(cx: &Cx, witness: &Witness) -> Option<Link> {
    let link = cx.link;
    let (state, turn) = match link.state {
        _ if link.turn > witness.turn => return None,
        state if claims(state) && !witness.claims => (LinkState::Fenced, witness.turn),
        LinkState::Stopping if link.turn == witness.turn && witness.has_opened => {
            let (is_mirrored, holds_back) = (witness.is_mirrored, !is_kafka(link));
            return Some(Link { state: LinkState::Owning, is_mirrored, holds_back, ..link.clone() });
        }
        LinkState::Fenced if is_mirror_of_switchover(cx, witness) => return Some(as_mirror(cx, witness.turn)),
        _ if link.turn == witness.turn => {
            // The mirror relies on this cluster's needing permits, and on its bound.
            let needs_permits = link.state.owns() && witness.is_mirrored && witness.step > link.step;
            return (needs_permits && !link.is_mirrored).then(|| Link { is_mirrored: true, ..link.clone() });
        }
        // The other cluster was the owner in between. Giving the link up would make open transactions foreign, and so abort them.
        state if state.owns() && witness.has_opened => {
            let (turn, is_mirrored) = (witness.turn, witness.is_mirrored);
            return Some(Link { state: LinkState::Owning, turn, is_mirrored, ..link.clone() });
        }
        state if state.owns() => (LinkState::Fenced, link.turn),
        // A mirror can be fenced only by way of `Stopping`.
        state if witness.claims || (witness.is_fenced && state.copies()) => (LinkState::Stopping, witness.turn),
        state => (state, witness.turn),
    };
    Some(Link { state, turn, is_mirrored: false, ..link.clone() })
}

/// Whether this cluster was the mirror, and its last switch a switchover in either direction. The new owner opens only if both copy.
///
/// The one that takes over would open without comparing its logs again, so it stays fenced if it has lost a topic or a rewind.
fn is_mirror_of_switchover(cx: &Cx, witness: &Witness) -> bool {
    let Some(switch) = cx.store.get::<Switch>(&key(Kind::Switch, cx.link.id, &[])) else { return false };
    !witness.claims
        && !witness.is_fenced
        && switch.report.kind() == SwitchKind::Switchover
        && (switch.is_giving || has_all_topics_and_rewinds(cx))
}

pub(super) fn has_all_topics_and_rewinds(cx: &Cx) -> bool {
    stored_topics(cx).iter().all(|(id, row)| {
        let has_rewinds = |topic: &Topic| rewinds(cx.image, *id, topic.partitions.len()) >= row.rewinds;
        row.deleted_wall.is_some() || cx.image.topics.get(*id).is_some_and(has_rewinds)
    })
}

/// Its ACLs may be as old as the image, so it copies no records before it has the owner's.
fn as_mirror(cx: &Cx, turn: u64) -> Link {
    let access = suspension::carried_on(cx.image, cx.link);
    let access = suspension::of_new_mirror(cx.image, LinkAccess { awaits_acls: access.is_guarded, ..access });
    Link { state: LinkState::Mirroring, turn, access, awaited: AwaitedCoordinators::default(), ..cx.link.clone() }
}

/// Marks the topics that the image lacks as lost, and takes them out of the cut. None is purged before its deletion is stored here.
fn note_lost_topics(cx: &mut Cx, witness: &Witness) {
    let mut lost = Vec::new();
    for (id, row) in stored_topics(cx) {
        let has_left = cx.link.step > witness.step && !cx.link.terms.selects_topic(&row.name);
        if row.deleted_wall.is_none() && cx.image.topics.get(id).is_none() && !has_left {
            let key = topic_key(cx, id);
            cx.store.put(cx.out, key, &WitnessedTopic { is_lost: true, ..row });
            lost.push(id);
        }
    }
    if let Some(mut cut) = cx.store.load_cut(cx.out, cx.link.id) {
        lost.retain(|id| cut.topics.contains_key(id));
        if !lost.is_empty() {
            lost.into_iter().for_each(|id| cut.leave_out(id));
            cx.store.write_cut(cx.out, cx.link.id, &mut cut);
        }
    }
}

fn note_losses(cx: &mut Cx, witness: &Witness) {
    let (memo_key, switch_key) = (key(Kind::Memo, cx.link.id, &[]), key(Kind::Switch, cx.link.id, &[]));
    // The link may come to that step again, after further writes.
    if let Some(switch) = cx.store.get::<Switch>(&switch_key).filter(|switch| switch.handed_step > cx.link.step) {
        cx.store.put(cx.out, switch_key, &Switch { handed_step: 0, ..switch });
    }
    let (mut memo, incarnation) = (cx.store.get::<Memo>(&memo_key).unwrap_or_default(), cx.image.cluster.incarnation);
    if memo.compared_incarnation.replace(incarnation) != Some(incarnation) {
        note_lost_topics(cx, witness);
        hand_back::judge(cx, witness, &mut memo);
        report(&mut memo.own_recovery, incarnation, cx.now, losses(cx, witness, memo.declines_link));
        cx.store.put(cx.out, memo_key, &memo);
    }
}

fn losses(cx: &Cx, witness: &Witness, declines_link: bool) -> Vec<String> {
    let (link, mut losses) = (cx.link, Vec::new());
    let lacks_switch = !declines_link
        && next_record(cx, witness).is_some_and(|next| (next.state, next.turn) != (link.state, link.turn));
    if witness.step > link.step {
        losses.push(format!("the last changes of the link's state or terms ({} in all)", witness.step - link.step));
        losses.extend(lacks_switch.then(|| format!("the switch to turn {}, which has been made again", witness.turn)));
    }
    let repeated = |at| {
        let of_resyncs = if witness.has_opened { lost_rewinds::lost_tails(cx, at) } else { 0 };
        of_resyncs + u64::from(lost_rewinds::end_of(cx, at).is_some())
    };
    for (id, old) in stored_topics(cx).into_iter().filter(|(_, old)| old.deleted_wall.is_none()) {
        match cx.image.topics.get(id) {
            None => losses.extend(old.is_lost.then(|| format!("topic {}", old.name))),
            Some(topic) if rewinds(cx.image, id, topic.partitions.len()) < old.rewinds => {
                let lost = old.rewinds - rewinds(cx.image, id, topic.partitions.len());
                let fate = if numbered(topic).map(|(at, _)| repeated(at)).sum::<u64>() >= lost {
                    "is made again where the leader has missed it"
                } else if witness.claims && !declines_link {
                    "is not made again; a replica that has been away since then must not be elected"
                } else {
                    "a resync makes again if the topic is reported to have diverged"
                };
                losses.push(format!("a rewind of topic {}, which {fate}", old.name));
            }
            Some(_) => {}
        }
    }
    losses
}
