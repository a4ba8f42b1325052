//! The rounds of a mirror: it follows the catalog, and stores each cut that its logs have reached.
//!
//! Invariant: a topic is in the stored cut only if all its partitions have the source's records up to the cut, and have not been
//! rewound since. Every other topic that existed then is named, as left out or as deleted.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, LinkState};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::LinkProblem;
use protocol::rpc::pb::cuts::v1::{CommittedOffset, Cut, GroupOffsets, MemberRecord, PartitionEnd, TopicEnds};
use protocol::rpc::pb::link::v1::{Catalog, SyncResponse};
use protocol::rpc::pb::links::v1::{CopyState, SwitchKind};
use std::collections::{BTreeMap, BTreeSet};

use super::peer::enforces;
use super::{Run, is_kafka};
use crate::catalog::Follower;
use crate::context::{Cx, Moment, Trouble, name_of, shortened, since_wall, topics_of};
use crate::effects::Now;
use crate::lane::Lane;
use crate::limits::{CATCH_UP_POLL_MS, CONFIRMATION_STORED_MS, FOLLOWS_MAX, JOIN_LAG_MS, JOIN_SHARE};
use crate::limits::{PARTITIONS_PER_POLL_MS, POLL_MS, ROUND_MS, STANDSTILL_MS};
use crate::pending::{self, Pending, Queue, has_reached};
use crate::store::Store;
use crate::stored::{CutTopic, StoredCut};

#[derive(Debug, Default)]
pub(super) struct Mirror {
    pub(super) queue: Queue,
    pub(super) no_cut: Trouble,
    /// What keeps the oldest cut from being stored.
    pub(super) behind: Option<String>,
    pub(super) catalog: Option<Catalog>,
    /// How many partitions the owner's topics have, by its directory. A fenced cluster gets no catalog, and Kafka gives no directory.
    pub(super) partition_counts: Option<BTreeMap<TopicId, usize>>,
    /// The names of those topics.
    pub(super) topic_names: BTreeSet<String>,
    follower: Follower,
    follows_left: u8,
    /// The metadata here lacks nothing of the catalog that it can have.
    pub(super) is_catalog_applied: bool,
    pub(super) catalog_lane: Lane,
    pub(super) problems: Vec<LinkProblem>,
    pub(super) delayed: Vec<String>,
    pub(super) delayed_configs: usize,
    /// For each topic, a time at which the source had nothing that the mirror still lacks.
    pub(super) current_at: BTreeMap<TopicId, Moment>,
    /// For each topic that is behind, the ends that it is to reach next.
    targets: BTreeMap<TopicId, (Moment, Vec<u64>)>,
    /// The offsets of the stored cut have not been imported.
    must_import: bool,
    /// The members of the groups in the stored cut. They are not stored with it: if they are lost, they join again.
    members: BTreeMap<String, Vec<MemberRecord>>,
    /// In a switchover from Kafka: since when nothing has moved there, and what moved last.
    pub(super) standstill: Option<Millis>,
    pub(super) moved: Option<String>,
}

impl Mirror {
    /// Begins with a cut that was stored earlier.
    pub(super) fn resume(&mut self, cut: &StoredCut, asked: Moment) {
        self.current_at = cut.topics.keys().map(|topic| (*topic, asked)).collect();
        self.must_import = true;
    }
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
    let of = |partition| u64::from(image.links.foreign_log(TopicPartition { topic, partition }).rewinds());
    (0..).take(partitions).map(of).sum()
}

/// The topics of a link that are deleted here, or at the source if there is a catalog.
pub(super) fn deleted_topics(cx: &Cx, catalog: Option<&Catalog>) -> BTreeSet<TopicId> {
    let here = cx.image.topics.deleted().filter(|topic| cx.link.terms.selects_topic(&topic.name));
    let there = catalog.into_iter().flat_map(|catalog| &catalog.deleted_topics).filter_map(|id| topic_id(id).ok());
    here.map(|topic| topic.id).chain(there).collect()
}

/// A cut with those of its topics that are named.
pub(super) fn to_store(image: &MetadataImage, cut: &Pending, has: impl Fn(&TopicId) -> bool) -> StoredCut {
    let topic = |(id, ends): (&TopicId, &Vec<PartitionEnd>)| {
        let rewinds = rewinds(image, *id, ends.len());
        let epochs = ends.iter().map(|end| end.last_epoch.map_or(-1, i64::from)).collect();
        (*id, CutTopic { ends: ends.iter().map(|end| end.high_watermark).collect(), epochs, rewinds })
    };
    StoredCut {
        head: cut.head.clone(),
        topics: cut.topics.iter().filter(|(id, _)| has(id)).map(topic).collect(),
        groups: cut.groups.clone(),
        transactional_ids: cut.transactional_ids.clone(),
        incomplete: cut.topics.keys().filter(|id| !has(id)).copied().collect(),
        deleted: cut.deleted.iter().filter(|id| !cut.topics.contains_key(*id)).copied().collect(),
    }
}

impl Run {
    /// Takes the owner's answer. `asked`: when a cut was asked for, if one was.
    pub(super) fn received(&mut self, cx: &mut Cx, response: SyncResponse, theirs: Option<&Link>, asked: Option<Now>) {
        let (link, mirror) = (cx.link, &mut self.mirror);
        // The new catalog is younger than the cut, so it may list a topic that was restored in between.
        let mut deleted = deleted_topics(cx, mirror.catalog.as_ref());
        if response.catalog.is_some() {
            deleted.extend(deleted_topics(cx, response.catalog.as_ref()));
            (mirror.catalog, mirror.is_catalog_applied) = (response.catalog, false);
        }
        mirror.follows_left = FOLLOWS_MAX;
        let Some(asked) = asked else { return };
        let read = |cut| {
            Pending::new(cut, asked, &link.terms, theirs.map_or(&link.terms, |theirs| &theirs.terms))
                .map_err(|error| format!("its cut is unsound: {}", error.message))
        };
        let mut cut = match response.cut.ok_or(response.no_cut).and_then(read) {
            Ok(cut) => cut,
            Err(why) => return mirror.no_cut.note(cx.now, shortened(&why)),
        };
        mirror.no_cut.clear();
        cut.deleted = deleted;
        cut.enforced = theirs.filter(|theirs| enforces(theirs, link)).map(|_| (link.turn, link.terms.revision));
        cut.head.is_last = response.is_last_cut && !is_kafka(link);
        if is_kafka(link) && link.state == LinkState::TakingOver {
            let moved = mirror.queue.newest().and_then(|old| movement(cx.image, &old, &cut));
            if moved.is_some() {
                (mirror.standstill, mirror.moved) = (None, moved);
            }
            // From when this cut arrived, because it may have been read at any time until then.
            cut.head.is_last = asked.mono >= *mirror.standstill.get_or_insert(cx.now.mono) + STANDSTILL_MS;
        }
        if !mirror.queue.push(cut, response.history) {
            mirror.targets.clear();
        }
        self.survey_at = 0;
    }

    pub(super) fn follow_catalog(&mut self, cx: &mut Cx) {
        let (link, mirror) = (cx.link, &mut self.mirror);
        if mirror.follows_left == 0 || !link.state.copies() || link.terms.is_paused || !mirror.catalog_lane.is_ready(cx)
        {
            return;
        }
        let Some(catalog) = &mirror.catalog else { return };
        let followed = mirror.follower.follow(cx.image, link, catalog, cx.now.mono);
        (mirror.problems, mirror.delayed, mirror.delayed_configs) =
            (followed.problems, followed.delayed, followed.delayed_configs);
        let was_applied = std::mem::replace(&mut mirror.is_catalog_applied, followed.changes.is_empty());
        mirror.follows_left = if mirror.is_catalog_applied { 0 } else { mirror.follows_left - 1 };
        mirror.catalog_lane.submit(cx, followed.changes);
        if mirror.is_catalog_applied && !was_applied {
            // New topics may be all that a cut waits for, and the catalog all that a switchover waits for.
            self.survey_at = 0;
            self.peer.is_urgent |= link.state == LinkState::TakingOver && self.has_everything();
        }
    }

    /// Whether the mirror could take over without losing anything.
    pub(super) fn has_everything(&self) -> bool {
        let is_whole = |cut: &StoredCut| cut.head.is_last && cut.incomplete.is_empty();
        self.cut.as_ref().is_some_and(is_whole) && self.mirror.is_catalog_applied
    }

    /// The stored cut as the owner is told of it. Topics that it leaves out have no partitions.
    pub(super) fn confirmation(&self) -> Option<Cut> {
        let cut = self.cut.as_ref()?;
        let end = |(partition, high_watermark): (u32, &u64)| PartitionEnd {
            partition,
            high_watermark: *high_watermark,
            ..PartitionEnd::default()
        };
        let complete = cut.topics.iter().map(|(id, topic)| TopicEnds {
            topic_id: topic_id_bytes(*id),
            partitions: (0..).zip(&topic.ends).map(end).collect(),
        });
        let left_out =
            cut.incomplete.iter().map(|id| TopicEnds { topic_id: topic_id_bytes(*id), partitions: Vec::new() });
        let topics = complete.chain(left_out).collect();
        Some(Cut { id: cut.head.id, is_atomic: cut.head.is_atomic, topics, ..Cut::default() })
    }

    pub(super) fn note_confirmed(&mut self, cx: &mut Cx, store: &mut Store, asked: Moment) {
        self.confirmed = self.confirmed.max(Some(asked));
        if since_wall(self.memo.confirmed_wall, cx.now) >= CONFIRMATION_STORED_MS.saturating_add(asked.age(cx.now)) {
            self.memo.confirmed_wall = cx.now.wall.saturating_sub_unsigned(asked.age(cx.now));
            self.remember(cx, store);
        }
    }

    /// Acts on a survey that has just ended.
    pub(super) fn copy(&mut self, cx: &mut Cx, store: &mut Store) {
        let link = cx.link;
        self.drop_rewound(cx, store);
        let is_busy = self.repair(cx, store);
        if let Some(newest) = self.mirror.queue.newest() {
            self.chase(&newest);
            self.store_reached(cx, store, &newest);
        }
        if std::mem::take(&mut self.mirror.must_import) {
            let offsets = self.offsets_within(cx, |at| self.seen.get(at).map(|log| log.end.high_watermark));
            if !link.terms.groups.0.is_empty() {
                self.offsets.want(offsets);
            }
        }
        let is_near = self.mirror.queue.cuts().last().is_some_and(|cut| cx.now.mono < cut.asked.mono + 2 * ROUND_MS);
        let pause = match link.state {
            LinkState::TakingOver => POLL_MS,
            _ if is_near || is_busy => CATCH_UP_POLL_MS,
            _ => return,
        };
        self.survey_at = self.survey_at.min(cx.now.mono + pause + self.seen.partitions / PARTITIONS_PER_POLL_MS);
    }

    /// Takes topics out of the stored cut that have been rewound since.
    pub(super) fn drop_rewound(&mut self, cx: &mut Cx, store: &mut Store) {
        let (image, link) = (cx.image, cx.link);
        let Some(cut) = &self.cut else { return };
        let is_linked = |id: TopicId| image.links.of_topic(id).is_some_and(|of| of.id == link.id);
        let is_void =
            |id: &TopicId, topic: &CutTopic| is_linked(*id) && rewinds(image, *id, topic.ends.len()) != topic.rewinds;
        let void: Vec<_> = cut.topics.iter().filter(|(id, topic)| is_void(id, topic)).map(|(id, _)| *id).collect();
        if void.is_empty() {
            return;
        }
        let mut cut = cut.clone();
        for topic in &void {
            cut.topics.remove(topic);
            cut.incomplete.insert(*topic);
            self.mirror.current_at.remove(topic);
        }
        self.note_catch_ups(cx, store, &cut);
        store.write_cut(cx.out, link.id, &mut cut);
        self.grants.set_keep(cut.ends());
        self.cut = Some(cut);
    }

    /// Finds out how far each topic is behind, whatever the others do.
    fn chase(&mut self, newest: &Pending) {
        let (seen, mirror) = (&self.seen, &mut self.mirror);
        mirror.current_at.retain(|topic, _| newest.topics.contains_key(topic));
        mirror.targets.retain(|topic, _| newest.topics.contains_key(topic));
        for (topic, ends) in &newest.topics {
            let has = |partition: u32, end: u64| {
                let log = seen.get(TopicPartition { topic: *topic, partition });
                log.is_some_and(|log| log.state != CopyState::Diverged && log.end.high_watermark >= end)
            };
            let is_reached = |target: &(Moment, Vec<u64>)| (0..).zip(&target.1).all(|(number, end)| has(number, *end));
            let latest = (Moment::at(newest.asked.mono), ends.iter().map(|end| end.high_watermark).collect());
            if is_reached(&latest) {
                mirror.current_at.insert(*topic, latest.0);
                mirror.targets.remove(topic);
            } else if mirror.targets.get(topic).is_none_or(is_reached) {
                mirror.current_at.extend(mirror.targets.insert(*topic, latest).map(|(asked, _)| (*topic, asked)));
            }
        }
    }

    fn store_reached(&mut self, cx: &mut Cx, store: &mut Store, newest: &Pending) {
        let mut behind = None;
        let reached = self.mirror.queue.cuts().find_map(|cut| match self.reached_topics(cx, cut, newest) {
            Ok(topics) => Some((cut.clone(), topics)),
            Err(why) => {
                behind = Some(why);
                None
            }
        });
        self.mirror.behind = behind;
        let Some((reached, topics)) = reached else { return };
        let link = cx.link;
        let mut cut = to_store(cx.image, &reached, |topic| topics.contains(topic));
        self.keep_the_absent(cx, &reached, &mut cut);
        self.note_catch_ups(cx, store, &cut);
        store.write_cut(cx.out, link.id, &mut cut);
        self.grants.set_keep(cut.ends());
        if !is_kafka(link) {
            // During a switchover the owner holds each call for a while. Without a bound, a confirmation must not delay a round.
            let is_bound = link.terms.max_lag_ms.is_some();
            self.peer.is_urgent |= link.state == LinkState::TakingOver && (cut.head.is_last || is_bound);
            self.peer.must_confirm = is_bound || cx.now.mono < reached.asked.mono + ROUND_MS / 2;
        }
        (self.cut, self.fence_from, self.mirror.must_import) = (Some(cut), cx.now.mono, true);
        self.trust_bound(cx, store, &reached);
        self.mirror.members.clone_from(&reached.members);
        self.mirror.queue.drop_through(&reached);
        self.note_confirmed(cx, store, Moment::at(reached.asked.mono));
    }

    /// The topics that have reached a cut, or what the cut has to wait for.
    fn reached_topics(&self, cx: &Cx, cut: &Pending, newest: &Pending) -> Result<BTreeSet<TopicId>, String> {
        let mut reached = BTreeSet::new();
        for (topic, ends) in &cut.topics {
            let place = |end: &PartitionEnd| TopicPartition { topic: *topic, partition: end.partition };
            // Equal epochs do not prove equal records. So those are compared before a topic joins the cuts, and before a switchover.
            let joins = self.cut.as_ref().map_or(cx.link.turn == 1, |stored| !stored.topics.contains_key(topic));
            let needs_comparison = joins || cut.head.is_last;
            let is_behind = |end: &&PartitionEnd| {
                // The queue is emptied when the history changes, so the newest cut vouches for all leaders up to its own.
                let same_until = newest.end(place(end)).map_or(end.leader_epoch, |newest| newest.leader_epoch);
                let is_compared = |state| !needs_comparison || end.high_watermark == 0 || state == CopyState::Agrees;
                !self
                    .seen
                    .get(place(end))
                    .is_some_and(|log| has_reached(log, end, same_until) && is_compared(log.state))
            };
            let is_linked = cx.image.links.of_topic(*topic).is_some_and(|of| of.id == cx.link.id);
            match ends.iter().find(|end| !is_linked || is_behind(end)) {
                None => _ = reached.insert(*topic),
                Some(end) if self.is_required(cx, cut, *topic) => {
                    return Err(self.why_behind(cx.image, place(end), end));
                }
                Some(_) => {}
            }
        }
        Ok(reached)
    }

    /// Whether a cut waits for a topic. One that is added with its old records would stall all cuts, and with a bound the source.
    fn is_required(&self, cx: &Cx, cut: &Pending, id: TopicId) -> bool {
        let (image, link) = (cx.image, cx.link);
        let is_linked = image.links.of_topic(id).is_some_and(|of| of.id == link.id);
        let Some(topic) = image.topics.get(id).filter(|_| is_linked) else {
            // It is waited for only as long as it may be about to be created.
            return !self.mirror.is_catalog_applied && self.mirror.catalog_lane.trouble.lasting(cx.now).is_none();
        };
        let lag_max = link.terms.max_lag_ms.map_or(JOIN_LAG_MS, |bound| bound / JOIN_SHARE);
        let is_near = self.mirror.current_at.get(&id).is_some_and(|at| at.until(Moment::at(cut.asked.mono)) <= lag_max);
        cut.head.is_last
            || is_near
            || self.cut.as_ref().map_or(link.terms.max_lag_ms.is_none(), |old| old.covers(topic))
    }

    fn why_behind(&self, image: &MetadataImage, at: TopicPartition, end: &PartitionEnd) -> String {
        let name = name_of(image, at);
        match self.seen.get(at) {
            None if image.topics.partition(at).is_none() => format!("partition {name} has not been created here"),
            None => format!("{name} has no leader that answers"),
            Some(log) if log.state == CopyState::Diverged => format!("{name} has diverged"),
            Some(log) if log.end.high_watermark < end.high_watermark => {
                format!("{name} lacks {} records", end.high_watermark - log.end.high_watermark)
            }
            Some(_) => format!("{name} has not been compared with the source"),
        }
    }

    /// Names the topics here that the source has left out of a cut, and keeps offsets that it does not speak of. A lost permission looks like a deletion.
    fn keep_the_absent(&self, cx: &Cx, reached: &Pending, cut: &mut StoredCut) {
        let (image, link) = (cx.image, cx.link);
        let listed: BTreeSet<&[u8]> =
            self.mirror.catalog.iter().flat_map(|catalog| &catalog.topics).map(|topic| &topic.topic_id[..]).collect();
        let is_old = |id: TopicId| {
            let was_there = reached.deleted.contains(&id) || self.cut.as_ref().is_some_and(|old| old.knows(id));
            was_there || !listed.contains(&id.0.as_bytes()[..])
        };
        let absent = topics_of(image, link.id).map(|topic| topic.id).filter(|id| !reached.topics.contains_key(id));
        let absent: BTreeSet<TopicId> = absent.filter(|id| is_old(*id)).collect();
        cut.incomplete.extend(&absent);
        let is_absent = |offset: &CommittedOffset| topic_id(&offset.topic_id).is_ok_and(|id| absent.contains(&id));
        for (group, old) in
            self.cut.iter().flat_map(|old| &old.groups).filter(|(group, _)| link.terms.groups.matches(group))
        {
            // Kafka does not tell a deleted group from a hidden one.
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

    /// The offsets of the stored cut, none of them beyond the records. `end` says where a log ends, if that is known.
    pub(super) fn offsets_within(&self, cx: &Cx, end: impl Fn(TopicPartition) -> Option<u64>) -> Vec<GroupOffsets> {
        let Some(cut) = &self.cut else { return Vec::new() };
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
            (cut.head.is_last && self.running(SwitchKind::Failover).is_none()).then_some(&self.mirror.members);
        let of_group = |(group, offsets): (&String, &Vec<CommittedOffset>)| GroupOffsets {
            group: group.clone(),
            offsets: offsets.iter().filter_map(within).collect(),
            members: members.and_then(|members| members.get(group)).cloned().unwrap_or_default(),
            is_unchanged: false,
        };
        groups.map(of_group).filter(|group| !group.offsets.is_empty()).collect()
    }
}
