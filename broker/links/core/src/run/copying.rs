//! The rounds of a mirror: it queues the owner's cuts, and stores each one that its logs have reached.
//!
//! Invariant: a topic is in the stored cut only if all its partitions have the source's records up to the cut, and have not been
//! rewound since. Every other topic that existed then is named, as left out or as deleted.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::configs::cut_order::{CUT_ORDER, CutOrder};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::{CommittedOffset, GroupOffsets, PartitionEnd};
use protocol::rpc::pb::link::v1::{Catalog, SyncResponse};
use protocol::rpc::pb::links::v1::{CopyState, SwitchKind};
use std::collections::{BTreeMap, BTreeSet};

use super::fence::{Fence, enforces, trust_bound};
use super::following::Following;
use super::shared::Shared;
use super::tombstones::{note_catch_ups, tombstone_ms_at_source};
use super::{adoptions, is_kafka, lost_rewinds, marks, owner_history, partial_cuts, recovery_losses, unshown_groups};
use crate::context::{Cx, Moment, Trouble, name_of, shortened, topics_of};
use crate::effects::Now;
use crate::limits::{JOIN_LAG_MS, JOIN_SHARE, PARTIAL_CUTS_AFTER_MS, ROUND_MS, STANDSTILL_MS};
use crate::pending;
use crate::pending::{Pending, Queue, has_reached};
use crate::stored::{CutTopic, StoredCut};

#[derive(Debug, Default)]
pub(super) struct Copying {
    pub(super) queue: Queue,
    pub(super) no_cut: Trouble,
    /// What keeps the oldest cut from being stored.
    pub(super) behind: Option<String>,
    /// Since when some topic has kept the cuts from being whole.
    failing_since: Option<Millis>,
    /// For each topic, the time up to which the mirror has all of the source's records.
    pub(super) current_at: BTreeMap<TopicId, Moment>,
    /// How long the source keeps the tombstones of its compacted topics.
    pub(super) tombstone_ms: BTreeMap<TopicId, Millis>,
    /// The source's leader epochs from before a compacted topic was created here, until it joins a cut.
    pub(super) first_epochs: BTreeMap<TopicId, Vec<u32>>,
    /// For each topic that is behind, the ends that it is to reach next.
    targets: BTreeMap<TopicId, (Moment, Vec<u64>)>,
    /// The offsets of the stored cut have not been imported.
    pub(super) must_import: bool,
    /// In a switchover from Kafka: since when nothing has moved there, and what moved last.
    pub(super) standstill: Option<Millis>,
    pub(super) moved: Option<String>,
}

/// How the mirror stands with a cut that waits for no partition which is being copied.
#[derive(Debug, Default)]
struct Reached {
    topics: BTreeSet<TopicId>,
    /// Topics that the cut needs, with a partition that is stuck before it.
    failing: BTreeSet<TopicId>,
    why_failing: Option<String>,
}

/// What differs between two cuts of Kafka, or keeps the second from being final.
fn movement(image: &MetadataImage, old: &Pending, new: &Pending) -> Option<String> {
    let has_grown = |at, end: &PartitionEnd| old.end(at).is_none_or(|old| old.high_watermark != end.high_watermark);
    if let Some((at, _)) = new.iter().find(|(at, end)| has_grown(*at, end)) {
        return Some(format!("a producer has written to {}", name_of(image, at)));
    }
    if let Some((at, _)) = new.iter().find(|(_, end)| !end.is_settled) {
        return Some(format!("{} has an open transaction, or records that are not replicated", name_of(image, at)));
    }
    if new.open_transactions > 0 {
        return Some(format!("{} transactions are open", new.open_transactions));
    }
    let committing = new.groups.iter().find(|(group, offsets)| old.groups.get(*group) != Some(*offsets));
    committing.map(|(group, _)| format!("group {group} has committed new offsets"))
}

/// The rewinds that the first `partitions` of a topic have had.
pub(super) fn rewinds(image: &MetadataImage, topic: TopicId, partitions: usize) -> u64 {
    image.outline(topic).partitions.iter().take(partitions).map(|partition| u64::from(partition.rewinds)).sum()
}

/// The stored form of a cut. Topics for which `has` is false are listed as incomplete.
pub(super) fn to_store(image: &MetadataImage, cut: &Pending, has: impl Fn(&TopicId) -> bool) -> StoredCut {
    let topic = |(id, ends): (&TopicId, &Vec<PartitionEnd>)| {
        let rewinds = rewinds(image, *id, ends.len());
        let epochs = ends.iter().map(|end| end.last_epoch.map_or(-1, i64::from)).collect();
        (
            *id,
            CutTopic {
                ends: ends.iter().map(|end| end.high_watermark).collect(),
                epochs,
                rewinds,
                ..CutTopic::default()
            },
        )
    };
    StoredCut {
        head: cut.head.clone(),
        topics: cut.topics.iter().filter(|(id, _)| has(id)).map(topic).collect(),
        groups: cut.groups.clone(),
        unshown_groups: BTreeMap::new(),
        members: BTreeMap::new(),
        transactional_ids: cut.transactional_ids.clone(),
        incomplete: cut.topics.keys().filter(|id| !has(id)).copied().collect(),
        deleted: cut.deleted.iter().filter(|id| !cut.topics.contains_key(*id)).copied().collect(),
    }
}

impl Copying {
    /// Begins with the stored cut, if there is one.
    pub(super) fn resume(shared: &mut Shared, now: Now) -> Self {
        let Some(cut) = &shared.cut else { return Self::default() };
        // A cut from the future is not a fresh one: its age is in doubt by as much as the clocks differ.
        let asked = Moment::ago(now.wall.abs_diff(cut.head.asked_wall), now);
        shared.confirmed = Some(asked);
        shared.grants.set_keep(cut.ends(), cut.held_offsets());
        let current_at = cut.topics.keys().map(|topic| (*topic, Moment::of_wall(cut.wall_of(*topic), now))).collect();
        Self { current_at, must_import: true, ..Self::default() }
    }

    /// Takes the owner's answer. `asked`: when a cut was asked for, if one was.
    pub(super) fn received(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        following: &mut Following,
        response: SyncResponse,
        theirs: Option<&Link>,
        asked: Option<Now>,
    ) {
        let link = cx.link;
        if let Some(catalog) = &response.catalog {
            self.note_compacted(cx.image, catalog);
        }
        let was_set_back = marks::note(cx, shared, &response);
        let deleted = following.received(cx, response.catalog, &theirs.unwrap_or(link).terms);
        if following.catalog.as_ref().is_some_and(|catalog| owner_history::note(cx, shared, catalog, response.batch_no))
            || was_set_back
        {
            self.queue = Queue::default();
            shared.surveys.restart();
        }
        if let Some(stored) = &mut shared.cut
            && note_older_topics(following, stored)
        {
            cx.store.write_cut(cx.out, link.id, stored);
        }
        // No mark stands for the cut of an owner that was set back.
        let Some(asked) = asked.filter(|_| !was_set_back) else { return };
        let read = |cut| {
            Pending::new(cut, asked, &link.terms, theirs.map_or(&link.terms, |theirs| &theirs.terms))
                .map_err(|error| format!("its cut is unsound: {}", error.message))
        };
        let mut cut = match response.cut.ok_or(response.no_cut).and_then(read) {
            Ok(cut) => cut,
            Err(why) => {
                // Kafka may have moved unseen. It refuses a cut, for one, while a transaction has offsets pending.
                self.standstill = None;
                return self.no_cut.note(cx.now, shortened(&why));
            }
        };
        match &cut.why_partial {
            Some(why) => self.no_cut.note(cx.now, why.clone()),
            None => self.no_cut.clear(),
        }
        if let Some(catalog) = &following.catalog {
            recovery_losses::note_cut(cx, shared, catalog, &cut);
        }
        (cut.deleted, cut.head.newest_topic_ms) = (deleted, response.newest_topic_ms);
        cut.denied_groups = response.denied_groups.into_iter().collect();
        cut.enforced = theirs.filter(|theirs| enforces(theirs, link)).map(|_| (link.turn, link.terms.revision));
        cut.head.is_last = response.is_last_cut && !is_kafka(link);
        if is_kafka(link) && link.state == LinkState::TakingOver {
            let moved = self.queue.newest().and_then(|old| movement(cx.image, old, &cut));
            if moved.is_some() {
                (self.standstill, self.moved) = (None, moved);
            }
            // From when this cut arrived, because it may have been read at any time until then.
            cut.head.is_last = asked.mono >= *self.standstill.get_or_insert(cx.now.mono) + STANDSTILL_MS;
        }
        if !self.queue.push(cut, response.history) {
            self.targets.clear();
        }
        shared.surveys.begin_by(0);
    }

    fn note_compacted(&mut self, image: &MetadataImage, catalog: &Catalog) {
        self.tombstone_ms = tombstone_ms_at_source(catalog);
        self.first_epochs.retain(|id, _| self.tombstone_ms.contains_key(id));
        for topic in &catalog.topics {
            let Ok(id) = topic_id(&topic.topic_id) else { continue };
            if self.tombstone_ms.contains_key(&id) && image.topics.get(id).is_none() {
                self.first_epochs.entry(id).or_insert_with(|| topic.leader_epochs.clone());
            }
        }
    }

    /// Takes topics out of the stored cut that have been rewound since.
    pub(super) fn drop_rewound(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let (image, link) = (cx.image, cx.link);
        let Some(cut) = &mut shared.cut else { return };
        lost_rewinds::recount(cx, cut);
        let is_linked = |id: TopicId| image.links.of_topic(id).is_some_and(|of| of.id == link.id);
        let is_void =
            |id: &TopicId, topic: &CutTopic| is_linked(*id) && rewinds(image, *id, topic.ends.len()) != topic.rewinds;
        let void: Vec<_> = cut.topics.iter().filter(|(id, topic)| is_void(id, topic)).map(|(id, _)| *id).collect();
        if void.is_empty() {
            return;
        }
        let mut cut = cut.clone();
        for topic in &void {
            cut.leave_out(*topic);
            self.current_at.remove(topic);
        }
        note_catch_ups(cx, shared, &cut);
        cx.store.write_cut(cx.out, link.id, &mut cut);
        shared.grants.set_keep(cut.ends(), cut.held_offsets());
        shared.cut = Some(cut);
    }

    /// Finds out how far each topic is behind, whatever the others do.
    pub(super) fn update_topic_lags(&mut self, shared: &Shared, newest: &Pending) {
        let seen = &shared.surveys.seen;
        self.current_at.retain(|topic, _| newest.names(topic));
        self.targets.retain(|topic, _| newest.names(topic));
        for (topic, ends) in &newest.topics {
            let has = |partition: u32, end: u64| {
                let log = seen.get(TopicPartition { topic: *topic, partition });
                log.is_some_and(|log| log.state != CopyState::Diverged && log.end.high_watermark >= end)
            };
            let is_reached = |target: &(Moment, Vec<u64>)| (0..).zip(&target.1).all(|(number, end)| has(number, *end));
            let latest = (Moment::at(newest.asked.mono), ends.iter().map(|end| end.high_watermark).collect());
            if is_reached(&latest) {
                self.current_at.insert(*topic, latest.0);
                self.targets.remove(topic);
            } else if self.targets.get(topic).is_none_or(is_reached) {
                self.current_at.extend(self.targets.insert(*topic, latest).map(|(asked, _)| (*topic, asked)));
            }
        }
    }

    pub(super) fn store_reached(
        &mut self,
        cx: &mut Cx,
        shared: &mut Shared,
        following: &Following,
        fence: &mut Fence,
        newest: &Pending,
    ) {
        assert!(cx.link.state.copies(), "no newer cut is stored once the mirror has stopped copying");
        let (mut whole, mut partial, mut behind) = (None, None, None);
        let owed = partial_cuts::owed_topics(cx, shared);
        let is_blocked = |(at, _)| is_stuck(shared, at) || owed.contains(&at.topic);
        let is_failing = newest.why_partial.is_some() || (newest.ties.is_some() && newest.iter().any(is_blocked));
        for cut in self.queue.cuts() {
            match self.reached_topics(cx, shared, following, cut, newest) {
                Ok(Reached { topics, failing, .. }) if failing.is_empty() && cut.why_partial.is_none() => {
                    whole = Some((cut.clone(), topics, None));
                    break;
                }
                Ok(it) if it.failing.is_empty() && partial_cuts::may_be_first(cx, shared, cut, &it.topics) => {
                    partial.get_or_insert_with(|| (cut.clone(), it.topics, None));
                }
                Ok(Reached { topics, failing, why_failing }) => {
                    behind = why_failing.or(behind);
                    let held = || partial_cuts::held_back(cx, shared, cut, failing);
                    partial = partial.or_else(|| Some((cut.clone(), topics, Some(held()?))));
                }
                Err(why) => behind = Some(why),
            }
        }
        self.behind = behind;
        self.failing_since = is_failing.then(|| self.failing_since.unwrap_or(cx.now.mono));
        // A partial cut drops the older ones, which a topic that lags may be about to reach. So a mere election causes one only
        // if the bound leaves no time to wait.
        let is_due = |since| cx.now.mono >= since + PARTIAL_CUTS_AFTER_MS || partial_cuts::are_urgent(cx, shared);
        let partial = partial.filter(|_| self.failing_since.is_some_and(is_due));
        // A whole cut goes first even if it is older, since it may be the last one with the topics that fail.
        let Some((reached, topics, held)) = whole.or(partial) else { return };
        let link = cx.link;
        let mut cut = to_store(cx.image, &reached, |topic| topics.contains(topic));
        self.first_epochs.retain(|id, _| !topics.contains(id));
        note_orders(cx.image, following, &mut cut);
        complete_groups(cx, shared, following, &reached, newest, &mut cut);
        match held.as_ref().zip(shared.cut.as_ref()) {
            Some((held, stored)) => partial_cuts::hold_back(cx, stored, &reached, held, &mut cut),
            None => cut.incomplete.extend(&reached.lacking),
        }
        note_older_topics(following, &mut cut);
        carry_over_rewound_topics(cx, shared, &reached, &mut cut);
        assert!(cut.incomplete.iter().all(|id| !cut.topics.contains_key(id)), "a topic is in a cut or left out");
        note_catch_ups(cx, shared, &cut);
        cx.store.write_cut(cx.out, link.id, &mut cut);
        shared.grants.set_keep(cut.ends(), cut.held_offsets());
        if !is_kafka(link) {
            // During a switchover the owner holds each call for a while. Without a bound, a confirmation must not delay a round.
            let is_bound = link.terms.max_lag_ms.is_some();
            shared.peer.is_urgent |= link.state == LinkState::TakingOver && (cut.head.is_last || is_bound);
            shared.peer.must_confirm = is_bound || cx.now.mono < reached.asked.mono + ROUND_MS / 2;
        }
        (shared.cut, fence.from, self.must_import) = (Some(cut), cx.now.mono, true);
        self.queue.drop_through(&reached);
        if std::mem::take(&mut shared.memo.declines_link) {
            shared.save_memo(cx);
        }
        if held.is_none() {
            trust_bound(cx, shared, &reached);
            shared.has_timed_cut = true;
            shared.note_confirmed(cx, Moment::at(reached.asked.mono));
        }
    }

    /// The topics that have reached a cut, or what the cut has to wait for.
    fn reached_topics(
        &self,
        cx: &Cx,
        shared: &Shared,
        following: &Following,
        cut: &Pending,
        newest: &Pending,
    ) -> Result<Reached, String> {
        let (mut reached, owed) = (Reached::default(), partial_cuts::owed_topics(cx, shared));
        for (topic, ends) in &cut.topics {
            let place = |end: &PartitionEnd| TopicPartition { topic: *topic, partition: end.partition };
            // Equal epochs do not prove equal records. So those are compared before a topic joins the cuts, and before a switchover.
            let joins = shared.cut.as_ref().map_or(cx.link.turn == 1, |stored| !stored.topics.contains_key(topic));
            let needs_comparison = joins || cut.head.is_last;
            let is_behind = |end: &&PartitionEnd| {
                // The queue is emptied when the history changes, so the newest cut vouches for all leaders up to its own.
                let same_until = newest.end(place(end)).map_or(end.leader_epoch, |newest| newest.leader_epoch);
                let is_compared = |state| !needs_comparison || end.high_watermark == 0 || state == CopyState::Agrees;
                !shared
                    .surveys
                    .seen
                    .get(place(end))
                    .is_some_and(|log| has_reached(log, end, same_until) && is_compared(log.state))
            };
            let is_linked = cx.image.links.of_topic(*topic).is_some_and(|of| of.id == cx.link.id);
            let is_void = adoptions::is_to_be_replaced(shared, *topic);
            match ends.iter().find(|end| !is_linked || is_behind(end)).or(ends.first().filter(|_| is_void)) {
                None => _ = reached.topics.insert(*topic),
                Some(end) if owed.contains(topic) || self.is_required(cx, shared, following, cut, *topic) => {
                    let stuck = ends.iter().find(|end| is_behind(end) && is_stuck(shared, place(end)));
                    let stuck = stuck.or((is_void || owed.contains(topic)).then_some(end));
                    let Some(stuck) = stuck.filter(|_| is_linked && cut.ties.is_some()) else {
                        return Err(why_behind(shared, cx.image, place(end), end));
                    };
                    reached.why_failing.get_or_insert_with(|| why_behind(shared, cx.image, place(stuck), stuck));
                    reached.failing.insert(*topic);
                }
                Some(_) => {}
            }
        }
        Ok(reached)
    }

    /// Whether a cut waits for a topic. One that is added with its old records would stall all cuts, and with a bound the source.
    fn is_required(&self, cx: &Cx, shared: &Shared, following: &Following, cut: &Pending, id: TopicId) -> bool {
        let (image, link) = (cx.image, cx.link);
        let is_linked = image.links.of_topic(id).is_some_and(|of| of.id == link.id);
        let Some(topic) = image.topics.get(id).filter(|_| is_linked) else {
            // It is waited for only as long as it may be about to be created.
            return !following.is_catalog_applied && following.catalog_lane.trouble.lasting(cx.now).is_none();
        };
        let lag_max = link.terms.max_lag_ms.map_or(JOIN_LAG_MS, |bound| bound / JOIN_SHARE);
        let is_near = self.current_at.get(&id).is_some_and(|at| at.until(Moment::at(cut.asked.mono)) <= lag_max);
        cut.head.is_last
            || (is_near && !adoptions::is_to_be_replaced(shared, id))
            || shared.cut.as_ref().map_or(link.terms.max_lag_ms.is_none(), |old| old.covers(topic))
    }

    /// The offsets of the stored cut, none of them beyond the records. `end` says where a log ends, if that is known.
    pub(super) fn offsets_within(
        &self,
        cx: &Cx,
        shared: &Shared,
        end: impl Fn(TopicPartition) -> Option<u64>,
    ) -> Vec<GroupOffsets> {
        let Some(cut) = &shared.cut else { return Vec::new() };
        let within = |offset: &CommittedOffset| {
            let at = TopicPartition { topic: topic_id(&offset.topic_id).ok()?, partition: offset.partition };
            cx.image.links.of_topic(at.topic).filter(|of| of.id == cx.link.id)?;
            let end = i64::try_from(end(at).or(cut.end(at))?).ok()?;
            let lowered = || CommittedOffset { offset: end, leader_epoch: -1, ..offset.clone() };
            Some(if offset.offset <= end { offset.clone() } else { lowered() })
        };
        let groups = cut.groups.iter().filter(|(group, _)| cx.link.terms.groups.matches(group));
        // Before a failover, the owner may have opened again and got other members.
        let members =
            (cut.head.is_last && shared.switches.running(SwitchKind::Failover).is_none()).then_some(&cut.members);
        let of_group = |(group, offsets): (&String, &Vec<CommittedOffset>)| GroupOffsets {
            group: group.clone(),
            offsets: offsets.iter().filter_map(within).collect(),
            members: members.and_then(|members| members.get(group)).cloned().unwrap_or_default(),
            is_unchanged: false,
        };
        groups.map(of_group).filter(|group| !group.offsets.is_empty() || !group.members.is_empty()).collect()
    }
}

/// Tells a cut of the topics that have joined the link since, with records from before it. Returns whether there are any.
fn note_older_topics(following: &Following, cut: &mut StoredCut) -> bool {
    let listed = following.catalog.iter().flat_map(|catalog| &catalog.topics);
    let older = listed.filter(|topic| (1..=cut.head.newest_topic_ms).contains(&topic.created_ms));
    let unknown: Vec<_> =
        older.filter_map(|topic| topic_id(&topic.topic_id).ok()).filter(|id| !cut.knows(*id)).collect();
    cut.deleted.extend(&unknown);
    !unknown.is_empty()
}

/// Tells a cut which topics a failover has to take back to it, although their configs here do not say so.
fn note_orders(image: &MetadataImage, following: &Following, cut: &mut StoredCut) {
    let listed = following.catalog.iter().flat_map(|catalog| &catalog.topics);
    let before = listed.filter(|topic| topic.configs.iter().any(|it| it.key == CUT_ORDER && it.value == "before"));
    for topic in before.filter_map(|topic| image.topics.get(topic_id(&topic.topic_id).ok()?)) {
        if let Some(stored) = cut.topics.get_mut(&topic.id) {
            stored.is_read_before = image.cut_order(topic) != CutOrder::Before;
        }
    }
}

/// Tells the next cut which of the topics that it leaves out were rewound.
fn carry_over_rewound_topics(cx: &Cx, shared: &Shared, reached: &Pending, cut: &mut StoredCut) {
    let rewound = partial_cuts::rewound_topics(cx, shared);
    let still_out = rewound.iter().filter(|id| reached.names(id) && cut.incomplete.contains(*id));
    cut.head.rewound_topics = still_out.map(|id| topic_id_bytes(*id)).collect();
}

/// Whether a partition is not being copied at all.
fn is_stuck(shared: &Shared, at: TopicPartition) -> bool {
    let state = shared.surveys.seen.get(at).map(|log| log.state);
    matches!(state, None | Some(CopyState::Diverged | CopyState::Failed | CopyState::Missing))
}

fn why_behind(shared: &Shared, image: &MetadataImage, at: TopicPartition, end: &PartitionEnd) -> String {
    let name = name_of(image, at);
    match shared.surveys.seen.get(at) {
        None if image.topics.partition(at).is_none() => format!("partition {name} has not been created here"),
        None => format!("{name} has no leader that answers"),
        Some(log) if log.state == CopyState::Diverged => format!("{name} has diverged"),
        Some(log) if log.end.high_watermark < end.high_watermark => {
            format!("{name} lacks {} records", end.high_watermark - log.end.high_watermark)
        }
        Some(_) => format!("{name} has not been compared with the source"),
    }
}

/// Gives the next cut its groups' members, and what is known of their offsets in the topics that it lacks.
fn complete_groups(
    cx: &Cx,
    shared: &Shared,
    following: &Following,
    reached: &Pending,
    newest: &Pending,
    cut: &mut StoredCut,
) {
    cut.members.clone_from(&reached.members);
    carry_over_absent_topics(cx, shared, following, reached, cut);
    if let Some(stored) = shared.cut.as_ref().filter(|_| is_kafka(cx.link)) {
        unshown_groups::note(stored, reached, newest, cut);
    }
}

/// Marks the mirror topics that the source's cut lacks as incomplete, and keeps their groups' earlier offsets. They may be missing only
/// because the link's login has lost a permission.
fn carry_over_absent_topics(cx: &Cx, shared: &Shared, following: &Following, reached: &Pending, cut: &mut StoredCut) {
    let (image, link) = (cx.image, cx.link);
    let listed: BTreeSet<&[u8]> =
        following.catalog.iter().flat_map(|catalog| &catalog.topics).map(|topic| &topic.topic_id[..]).collect();
    let is_old = |id: TopicId| {
        let was_there = reached.deleted.contains(&id) || shared.cut.as_ref().is_some_and(|old| old.knows(id));
        was_there || !listed.contains(&id.0.as_bytes()[..])
    };
    let absent = topics_of(image, link.id).map(|topic| topic.id).filter(|id| !reached.topics.contains_key(id));
    let absent: BTreeSet<TopicId> = absent.filter(|id| is_old(*id)).collect();
    cut.incomplete.extend(&absent);
    let is_absent = |offset: &CommittedOffset| topic_id(&offset.topic_id).is_ok_and(|id| absent.contains(&id));
    for (group, old) in
        shared.cut.iter().flat_map(|old| &old.groups).filter(|(group, _)| link.terms.groups.matches(group))
    {
        // Even a group that Kafka no longer has keeps its offsets, since Kafka may have lost it.
        let is_hidden = is_kafka(link) && !reached.groups.contains_key(group);
        let is_kept = |offset: &&CommittedOffset| is_hidden || is_absent(offset);
        if old.iter().any(|offset| is_kept(&offset)) {
            let offsets = cut.groups.entry(group.clone()).or_default();
            offsets.retain(|offset| !is_absent(offset));
            offsets.extend(old.iter().filter(is_kept).cloned());
            pending::sort(offsets);
        }
    }
}
