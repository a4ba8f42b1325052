//! Finds compacted topics whose source may have removed tombstones that the mirror has not seen, so that deleted keys would stay.
//!
//! A Seawall source says below which offset each log has *forgotten* tombstones. None is missed as long as that offset rises only over
//! records that the mirror is known to have had by then. Kafka and older releases do not say, so their mirrors go by the lag.
//! Each replica forgets on its own, so the mirror gives up what a leader may have served that no cut has shown, and keeps the rest.
//!
//! Invariant: every compacted topic has a time from which its lag is counted, also during its first copy and for the next
//! coordinator. A copy that was ordered here is begun again only if the source holds back, since it might otherwise never end.

use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::configs::{self, CLEANUP_POLICY};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{LinkState, RewindTo};
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::PartitionEnd;
use protocol::rpc::pb::link::v1::{Catalog, CatalogTopic};
use protocol::rpc::pb::links::v1::SwitchKind;
use std::collections::{BTreeMap, BTreeSet};

use super::adoptions;
use super::checks::StoredChecks;
use super::copying::Copying;
use super::problems::first_of;
use super::reports::is_shown;
use super::shared::Shared;
use super::skips;
use crate::context::{Cx, Moment, mix, name_of, numbered, seconds, since_wall, topics_of};
use crate::limits::{CHECKED_PREFIXES_MAX, OUTCOMES_MAX, RECOPY_LAG_MS_MIN, RECOPY_PAUSE_MS, WATCHED_TOPICS_MAX};
use crate::pending::Pending;
use crate::stored::{CatchUp, Checked, Loss, Prefix, Recopy, StoredCut, Watched};

/// Release 0.3's words between a report and the one that it replaces. Stored reports are split at them, so they must not change.
const BEFORE: &str = "; before that, ";
/// Release 0.3's words in a warning of deleted keys, which are all that it stores of one. They must not change, and every stored warning
/// must have them, because that release may rewrite the memo during an upgrade.
pub(super) const DELETED_KEYS_0_3: &str = "may have keys that were deleted";
/// Begins such a warning once a switch has ended it. It is stored, too.
const SWITCHED: &str = "before a switch: ";

/// How long this cluster keeps the tombstones of a topic. None if it is not compacted.
pub(super) fn tombstone_ms(image: &MetadataImage, topic: TopicId) -> Option<Millis> {
    image.topic_config(topic).compaction.map(|compaction| compaction.delete_retention_ms)
}

/// How long the source keeps the tombstones of each compacted topic. The configs here follow a change only after a delay.
pub(super) fn tombstone_ms_at_source(catalog: &Catalog) -> BTreeMap<TopicId, Millis> {
    const KEY: &str = "delete.retention.ms";
    let of_topic = |topic: &CatalogTopic| {
        let value = |key: &str| topic.configs.iter().find(|entry| entry.key == key).map(|entry| entry.value.as_str());
        value(CLEANUP_POLICY).filter(|policy| policy.contains("compact"))?;
        let kept_ms = value(KEY).or_else(|| Some(configs::definition(KEY)?.default))?;
        // A value that cannot be read promises nothing.
        Some((topic_id(&topic.topic_id).ok()?, kept_ms.trim().parse().unwrap_or(0)))
    };
    catalog.topics.iter().filter_map(of_topic).collect()
}

fn catch_up(shared: &Shared, topic: TopicId) -> Option<&CatchUp> {
    shared.memo.catch_ups.iter().find(|noted| noted.topic_id == topic.0.as_bytes()[..])
}

/// The last time at which a topic had certainly missed no tombstone. None if that is not known.
fn safe_at(cx: &Cx, shared: &Shared, copying: &Copying, topic: &Topic) -> Option<Moment> {
    let noted = catch_up(shared, topic.id).map(|noted| Moment::of_wall(noted.wall, cx.now));
    let created = || Moment::of_wall(i64::try_from(topic.created_ms).unwrap_or(i64::MAX), cx.now);
    copying.current_at.get(&topic.id).copied().max(noted).or_else(|| (!is_former_owner(shared)).then(created))
}

/// It counts until now, because the fetchers may only just have passed a tombstone's place.
fn lag(cx: &Cx, shared: &Shared, copying: &Copying, topic: &Topic) -> Millis {
    safe_at(cx, shared, copying, topic).map_or(Millis::MAX, |at| at.age(cx.now))
}

/// What is known of one partition while its source may forget tombstones before they are copied.
#[derive(Debug)]
struct Watch {
    checked: Checked,
    /// The mirror's end at some time. It counts as copied once a cut from after that time has shown no loss.
    mark: (Millis, u64),
    /// When the mirror was last far enough behind to miss a tombstone. None once a later cut has been checked.
    exposed_at: Option<Millis>,
}

impl Watch {
    /// `is_as_noted`: whether the source has forgotten the same as when the topic was last watched, if it was.
    fn begin(
        cx: &Cx,
        shared: &Shared,
        at: TopicPartition,
        theirs: &PartitionEnd,
        is_as_noted: Option<bool>,
    ) -> Option<Self> {
        let (ours, forgotten) = (shared.surveys.seen.get(at)?.end, theirs.forgotten());
        let (forgotten, copied) = match is_as_noted {
            _ if ours.log_start == ours.high_watermark => (forgotten, ours.high_watermark),
            Some(true) => (forgotten, shared.cut_end(at)),
            // Nothing tells how far the mirror was when that changed.
            Some(false) => (0, 0),
            // A full list may have had no room for this topic.
            None if source_holds_back(shared) && shared.memo.watched.len() < WATCHED_TOPICS_MAX => {
                (forgotten, ours.high_watermark)
            }
            None => (0, shared.cut_end(at)),
        };
        let checked = Checked {
            topic_id: topic_id_bytes(at.topic),
            partition: at.partition,
            turn: cx.link.turn,
            rewinds: cx.image.links.foreign_log(at).rewinds(),
            forgotten,
            copied,
            epoch: theirs.leader_epoch,
            was_held: source_holds_back(shared),
            reach: theirs.high_watermark,
            ..Checked::default()
        };
        Some(Self { checked, mark: (0, copied), exposed_at: None })
    }

    /// For a log that was copied without a check: any leader from `epoch` on may have served the records from `end` on.
    fn doubt(&mut self, shared: &Shared, at: TopicPartition, epoch: u32, end: u64) {
        if shared.surveys.seen.get(at).is_some_and(|log| log.end.log_start < log.end.high_watermark) {
            (self.checked.epoch, self.checked.was_held) = (epoch, false);
            self.shorten(end);
        }
    }

    fn shorten(&mut self, end: u64) {
        self.checked.copied = self.checked.copied.min(end);
        self.checked.prefixes.iter_mut().for_each(|prefix| prefix.end = prefix.end.min(end));
        self.mark = (0, self.checked.copied);
    }

    fn heed_rewind(&mut self, cx: &Cx, at: TopicPartition) {
        let checked = &mut self.checked;
        let Some(rewind) = cx.image.links.foreign_log(at).rewind.filter(|last| last.number != checked.rewinds) else {
            return;
        };
        let (RewindTo::End(end) | RewindTo::Empty(end)) = rewind.to;
        let went_back = cx.link.state != LinkState::Resyncing && checked.kept.is_some_and(|kept| kept <= end);
        match rewind.to {
            RewindTo::End(_) if went_back => {}
            RewindTo::End(_) => (checked.forgotten, checked.prefixes) = (checked.forgotten.min(end), Vec::new()),
            RewindTo::Empty(_) => (checked.copied, checked.prefixes, checked.kept) = (end, Vec::new(), None),
        }
        checked.rewinds = rewind.number;
        self.shorten(end);
    }

    /// Takes a cut's leader. Returns whether an earlier one may have served the mirror without tombstones, unseen by any cut.
    fn check_leader(&mut self, theirs: &PartitionEnd, is_held: bool) -> bool {
        let checked = &mut self.checked;
        let stays_held = is_held && checked.was_held;
        if !stays_held {
            checked.reach = theirs.high_watermark;
        }
        // Unless it held back, the last cut's leader may itself have forgotten more before it went.
        let is_unseen = theirs.leader_epoch.saturating_sub(checked.epoch) > u32::from(stays_held);
        (checked.epoch, checked.was_held) = (theirs.leader_epoch, is_held);
        is_unseen && self.exposed_at.is_some() && checked.copied < checked.reach
    }

    /// Takes what a cut's leader has forgotten. If it cannot continue the copy, returns the end of the part that it can continue.
    fn check_forgotten(&mut self, forgotten: u64) -> Option<u64> {
        let checked = &mut self.checked;
        let has_missed = forgotten > checked.forgotten.max(checked.copied);
        let sound = checked.prefixes.iter().rfind(|it| it.forgotten >= forgotten).map_or(0, |it| it.end);
        checked.prefixes.retain(|prefix| prefix.forgotten > forgotten);
        if forgotten < checked.forgotten && checked.prefixes.len() < CHECKED_PREFIXES_MAX {
            checked.prefixes.push(Prefix { forgotten: checked.forgotten, end: checked.copied });
        }
        checked.forgotten = forgotten;
        has_missed.then_some(sound)
    }

    /// Takes when a checked cut was asked for, and the mirror's end now.
    fn advance(&mut self, asked: Millis, now: Millis, end: Option<u64>) {
        self.exposed_at = self.exposed_at.filter(|at| asked <= *at);
        if let Some(end) = end.filter(|_| asked >= self.mark.0) {
            (self.checked.copied, self.mark) = (self.mark.1.min(end), (now, end));
        }
    }

    /// Checks a cut, and orders the copy back to its sound part if it must. If no part can stay, returns why.
    fn check(
        &mut self,
        cx: &Cx,
        shared: &mut Shared,
        at: TopicPartition,
        newest: &Pending,
        is_spared: bool,
    ) -> Option<String> {
        let theirs = newest.end(at)?;
        let (copied, forgotten) = (self.checked.copied, theirs.forgotten());
        // A topic can join the cut with records from a leader that only a later cut shows.
        let is_elected = self.exposed_at.is_some() && theirs.leader_epoch != self.checked.epoch;
        let is_harmless = is_spared && !is_elected && forgotten <= shared.cut_end(at);
        let is_unseen = self.check_leader(theirs, source_holds_back(shared));
        let shown = self.check_forgotten(forgotten).filter(|_| !is_harmless);
        let sound = shown.or(is_unseen.then_some(copied));
        if let Some(end) = sound.filter(|end| may_keep(cx, shared, at, *end)) {
            go_back(cx, shared, at, end);
            self.checked.kept = Some(end);
            self.shorten(end);
            return None;
        }
        let is_going_back = self.checked.kept.is_some() && shared.memo.recopies.iter().any(|it| is_for(it, at));
        let end = shared.surveys.seen.get(at).filter(|_| !is_going_back).map(|log| log.end.high_watermark);
        self.advance(newest.asked.mono, cx.now.mono, end);
        let name = sound.map(|_| name_of(cx.image, at))?;
        let cause = match shown {
            Some(_) => format!("its source has removed tombstones of {name} below offset {forgotten}"),
            None => format!("a former leader at its source may have removed tombstones of {name}"),
        };
        Some(format!("{cause}, and only those below {copied} were surely copied"))
    }
}

/// Whether a log can go back to `end`: no replica here has compacted it for the sake of later records.
pub(super) fn may_keep(cx: &Cx, shared: &Shared, at: TopicPartition, end: u64) -> bool {
    let has = |ours: &PartitionEnd| ours.log_start < end && (ours.compacted_to..=ours.high_watermark).contains(&end);
    let is_held = cx.link.holds_back && shared.cut_end(at) <= end;
    // The rewind waits for a survey that shows the log, and this is then asked again.
    is_held && shared.surveys.seen.get(at).map_or(end > 0, |log| has(&log.end))
}

fn is_for(recopy: &Recopy, at: TopicPartition) -> bool {
    recopy.partition == at.partition && recopy.topic_id == at.topic.0.as_bytes()[..]
}

/// Orders a partition to be copied again from `end`, unless an open order goes back further.
fn go_back(cx: &Cx, shared: &mut Shared, at: TopicPartition, end: u64) {
    let (number, kept) = (cx.image.links.foreign_log(at).rewinds() + 1, Some(end));
    let recopies = &mut shared.memo.recopies;
    match recopies.iter_mut().find(|open| is_for(open, at)) {
        Some(open) => (open.number, open.kept) = (number, open.kept.min(kept)),
        None => recopies.push(Recopy { topic_id: topic_id_bytes(at.topic), partition: at.partition, number, kept }),
    }
}

/// Orders and reports new copies of partitions that can no longer go back. Those of a topic must follow each other.
pub(super) fn keep_nothing(cx: &mut Cx, shared: &mut Shared, partitions: &[TopicPartition]) {
    for of_topic in partitions.chunk_by(|one, other| one.topic == other.topic) {
        let Some(topic) = cx.image.topics.get(of_topic[0].topic) else { continue };
        // Such a warning may be about other partitions, so it must stay.
        let warns = |loss: &Loss| loss.warns_of_deleted_keys && loss.topic_id == topic.id.0.as_bytes()[..];
        if !shared.memo.losses.iter().any(warns) {
            let name = name_of(cx.image, of_topic[0]);
            let why = format!("{name} may have missed tombstones, and cannot go back to the part that was checked");
            copy_anew(cx, shared, topic, of_topic, &why);
        }
    }
    if !partitions.is_empty() {
        shared.save_losses(cx);
    }
}

#[derive(Debug, Default)]
pub(super) struct Watches {
    partitions: BTreeMap<TopicPartition, Watch>,
    /// What [`Watched`] stores.
    noted: BTreeMap<TopicId, u64>,
    /// Topics that were copied under an earlier coordinator, and that this one has yet to check.
    inherited: BTreeSet<TopicId>,
    stored: StoredChecks,
}

impl Watches {
    /// Goes on with what the last coordinator has checked.
    pub(super) fn resume(cx: &Cx, shared: &Shared) -> Self {
        let stored = StoredChecks::load(cx);
        let watch = |(&at, checked): (&TopicPartition, &Checked)| {
            // The metadata shows only the last rewind.
            let is_current =
                matches!(cx.image.links.foreign_log(at).rewinds().checked_sub(checked.rewinds), Some(0 | 1));
            let watch = Watch { checked: checked.clone(), mark: (0, checked.copied), exposed_at: Some(cx.now.mono) };
            (is_current && checked.turn == cx.link.turn).then_some((at, watch))
        };
        // The logs of a former owner are its own.
        let are_copies = shared.cut.is_some() || cx.link.turn == 1;
        Self {
            partitions: stored.iter().filter(|_| shared.memo.has_current_checks).filter_map(watch).collect(),
            inherited: topics_of(cx.image, cx.link.id).filter(|_| are_copies).map(|topic| topic.id).collect(),
            noted: BTreeMap::new(),
            stored,
        }
    }

    fn load(&mut self, cx: &Cx, shared: &Shared, newest: &Pending) {
        let stored = shared.memo.watched.iter().filter(|it| it.turn == cx.link.turn);
        let stored = stored.filter_map(|it| Some((topic_id(&it.topic_id).ok()?, it.forgotten)));
        self.noted = stored.filter(|(topic, _)| newest.names(topic)).collect();
        self.partitions.retain(|at, _| newest.names(&at.topic));
    }

    fn save(&mut self, cx: &mut Cx, shared: &mut Shared) {
        let row = |(topic, hash): (&TopicId, &u64)| Watched {
            topic_id: topic_id_bytes(*topic),
            turn: cx.link.turn,
            forgotten: *hash,
        };
        shared.memo.watched = self.noted.iter().take(WATCHED_TOPICS_MAX).map(row).collect();
        shared.save_losses(cx);
        let exposed = self.partitions.iter().filter(|(_, watch)| watch.exposed_at.is_some());
        self.stored.replace(cx, &exposed.map(|(at, watch)| (*at, &watch.checked)).collect());
        if !std::mem::replace(&mut shared.memo.has_current_checks, true) {
            shared.save_memo(cx);
        }
    }

    /// Decides to copy compacted topics anew if they may have missed tombstones, or else reports that. It must run before the survey
    /// counts as progress: by then the fetchers may have passed the gap.
    pub(super) fn find_missed(&mut self, cx: &mut Cx, shared: &mut Shared, copying: &Copying, newest: &Pending) {
        let (image, link, is_held) = (cx.image, cx.link, source_holds_back(shared));
        self.load(cx, shared, newest);
        adoptions::settle_unproven(cx, shared, newest, &copying.tombstone_ms);
        let due = due_repairs(cx, shared);
        for topic in topics_of(image, link.id) {
            let Some(ends) = newest.topics.get(&topic.id) else { continue };
            let is_whole = |it: &Recopy| it.kept.is_none() && it.topic_id == topic.id.0.as_bytes()[..];
            let is_ordered = shared.memo.recopies.iter().any(is_whole);
            let is_inherited = self.inherited.remove(&topic.id);
            let at_source = copying.tombstone_ms.get(&topic.id).copied();
            let missed = match at_source.into_iter().chain(tombstone_ms(image, topic.id)).min() {
                None => {
                    if self.noted.remove(&topic.id).is_some() {
                        self.partitions.retain(|at, _| at.topic != topic.id);
                    }
                    None
                }
                Some(kept_ms) if ends.iter().all(|end| end.forgotten.is_some()) => {
                    let is_late = !is_held && lag(cx, shared, copying, topic) > kept_ms;
                    self.missed_by_offsets(cx, shared, copying, newest, topic, (is_late, is_inherited))
                }
                Some(_) if is_held || is_ordered => None,
                Some(kept_ms) => missed_by_lag(cx, shared, copying, newest, topic, kept_ms),
            };
            // If an ordinary lag is enough for a miss, it would spoil the next copy, too.
            let is_futile = missed.is_some()
                && ends.iter().any(|end| end.forgotten.is_none())
                && lag(cx, shared, copying, topic) <= RECOPY_LAG_MS_MIN;
            match missed {
                Some((partitions, why)) if is_ordered => copy_anew(cx, shared, topic, &partitions, &why),
                Some((partitions, why)) => copy_anew_or_warn(cx, shared, topic, &partitions, &why, is_futile),
                None if is_held && due.contains(&topic.id) => {
                    copy_anew(cx, shared, topic, &all_partitions(topic), "its last copy may have missed tombstones");
                }
                None => {}
            }
        }
        self.save(cx, shared);
    }

    fn missed_by_offsets(
        &mut self,
        cx: &Cx,
        shared: &mut Shared,
        copying: &Copying,
        newest: &Pending,
        topic: &Topic,
        (is_late, is_inherited): (bool, bool),
    ) -> Option<Missed> {
        let is_held = source_holds_back(shared);
        let is_in_cut = shared.cut.as_ref().is_some_and(|cut| cut.topics.contains_key(&topic.id));
        let is_exposed = is_late || !(is_in_cut || (is_held && is_former_owner(shared)));
        // The source then compacts only below what the mirror has confirmed.
        let is_spared = is_held && is_in_cut;
        if is_spared && self.partitions.is_empty() && self.noted.is_empty() {
            return None;
        }
        let ends = newest.topics.get(&topic.id)?.iter().filter(|end| end.forgotten() > 0);
        let hash = ends.fold(0, |hash, end| mix(mix(hash ^ u64::from(end.partition)) ^ end.forgotten()));
        let is_as_noted = self.noted.get(&topic.id).map(|noted| *noted == hash);
        let (mut missed, mut has_seen_all): (Option<Missed>, _) = (None, true);
        let mut is_watched = false;
        for (at, _) in numbered(topic) {
            let Some(theirs) = newest.end(at) else { continue };
            let known = self.partitions.remove(&at);
            let is_unchecked = known.is_none() && !is_spared;
            let Some(mut watch) = known.or_else(|| Watch::begin(cx, shared, at, theirs, is_as_noted)) else {
                has_seen_all = false;
                continue;
            };
            let first_epoch = copying.first_epochs.get(&topic.id).and_then(|epochs| epochs.get(at.partition as usize));
            if is_unchecked && is_inherited {
                let cut = shared.cut.as_ref();
                let (epoch, end) = (cut.and_then(|cut| cut.last_epoch(at)), cut.and_then(|cut| cut.end(at)));
                watch.doubt(shared, at, epoch.unwrap_or(0), end.unwrap_or(0));
            } else if let Some(epoch) = first_epoch.filter(|epoch| is_unchecked && **epoch < theirs.leader_epoch) {
                watch.doubt(shared, at, *epoch, 0);
            }
            watch.heed_rewind(cx, at);
            watch.exposed_at = is_exposed.then_some(cx.now.mono).or(watch.exposed_at);
            if let Some(why) = watch.check(cx, shared, at, newest, is_spared) {
                missed.get_or_insert((Vec::new(), why)).0.push(at);
            }
            if !is_spared || watch.exposed_at.is_some() {
                is_watched = true;
                self.partitions.insert(at, watch);
            }
        }
        self.inherited.extend((is_inherited && !has_seen_all).then_some(topic.id));
        // A source that holds back forgets only what its former owner has, so a change says nothing.
        if (is_spared && !is_watched) || (is_held && is_former_owner(shared)) {
            self.noted.remove(&topic.id);
        } else if has_seen_all {
            self.noted.insert(topic.id, hash);
        }
        missed
    }
}

/// The partitions of a topic that may have missed tombstones, and why.
type Missed = (Vec<TopicPartition>, String);

fn is_former_owner(shared: &Shared) -> bool {
    shared.switches.running(SwitchKind::Resync).is_some_and(|switch| !switch.uses_cut) && shared.cut.is_none()
}

fn source_holds_back(shared: &Shared) -> bool {
    shared.peer.end.as_ref().is_some_and(|theirs| theirs.holds_back)
}

/// Release 0.3 stores only the words of a warning, and keeps only those when it writes the memo again.
pub(super) fn restore_warning(loss: &mut Loss) {
    let latest = loss.message.split(BEFORE).next().unwrap_or_default();
    loss.warns_of_deleted_keys |= latest.contains(DELETED_KEYS_0_3) && !latest.starts_with(SWITCHED);
}

/// Ends a warning so that [`restore_warning`] does not bring it back.
pub(super) fn end_warning(loss: &mut Loss) {
    if std::mem::take(&mut loss.warns_of_deleted_keys) && !loss.message.is_empty() {
        loss.message.insert_str(0, SWITCHED);
    }
}

/// Whether a loss says that a topic which is still in a link may have deleted keys.
pub(super) fn is_unmended(image: &MetadataImage, loss: &Loss) -> bool {
    loss.warns_of_deleted_keys && topic_id(&loss.topic_id).is_ok_and(|id| image.links.of_topic(id).is_some())
}

/// The warnings for a switch, after which applications would read those keys.
pub(super) fn deleted_keys(cx: &Cx, shared: &Shared) -> Vec<String> {
    let losses = shared.memo.losses.iter().filter(|loss| is_unmended(cx.image, loss));
    let mut waiting = topics_of(cx.image, cx.link.id).filter(|topic| adoptions::is_to_be_replaced(shared, topic.id));
    let waiting = waiting.next().map(|first| {
        let names = first_of(&first.name, 1 + waiting.count());
        format!(
            "topic {names} has yet to be copied anew or compared, and may have other keys and values than its source"
        )
    });
    let (bare, worded): (Vec<&Loss>, Vec<&Loss>) = losses.partition(|loss| loss.message.is_empty());
    let names: Vec<_> = bare.iter().take(OUTCOMES_MAX).map(|loss| name_in(cx.image, loss)).collect();
    let others = (!names.is_empty()).then(|| {
        let names = first_of(&names.join(", "), 1 + bare.len() - names.len());
        format!("these compacted topics may have keys that were deleted: {names}")
    });
    worded.iter().map(|loss| loss.message.clone()).chain(others).chain(waiting).collect()
}

pub(super) fn name_in<'i>(image: &'i MetadataImage, loss: &Loss) -> &'i str {
    topic_id(&loss.topic_id).ok().and_then(|id| image.topics.get(id)).map_or("(purged)", |topic| topic.name.as_str())
}

/// A loss in words, also if it has not kept its own.
pub(super) fn text_of(image: &MetadataImage, loss: &Loss) -> String {
    match (loss.message.is_empty(), loss.warns_of_deleted_keys) {
        (false, _) => loss.message.clone(),
        (true, true) => format!("the compacted topic {} may have keys that were deleted", name_in(image, loss)),
        (true, false) => format!("the copy of topic {} has missed records of its source", name_in(image, loss)),
    }
}

/// The topics that may have deleted keys, and whose pause before the next copy is over.
fn due_repairs(cx: &Cx, shared: &Shared) -> BTreeSet<TopicId> {
    let losses = shared.memo.losses.iter().filter(|_| cx.link.state == LinkState::Mirroring);
    let due = losses.filter(|loss| loss.warns_of_deleted_keys && since_wall(loss.wall, cx.now) >= RECOPY_PAUSE_MS);
    due.filter_map(|loss| topic_id(&loss.topic_id).ok()).collect()
}

fn missed_by_lag(
    cx: &Cx,
    shared: &Shared,
    copying: &Copying,
    newest: &Pending,
    topic: &Topic,
    kept_ms: Millis,
) -> Option<Missed> {
    if lag(cx, shared, copying, topic) <= kept_ms {
        return None;
    }
    let has_moved = |at: &TopicPartition| newest.end(*at).is_some_and(|end| end.high_watermark > shared.cut_end(*at));
    let moved: Vec<_> = numbered(topic).map(|(at, _)| at).filter(has_moved).collect();
    let why = format!("its source keeps tombstones only for {}, and some may have been missed", seconds(kept_ms));
    (!moved.is_empty()).then_some((moved, why))
}

/// Whether it is too soon after a loss to set the topic's logs aside again.
pub(super) fn delays_recopy(cx: &Cx, loss: &Loss) -> bool {
    !loss.allows_recopy && since_wall(loss.wall, cx.now) < RECOPY_PAUSE_MS
}

fn copy_anew_or_warn(
    cx: &Cx,
    shared: &mut Shared,
    topic: &Topic,
    partitions: &[TopicPartition],
    why: &str,
    is_futile: bool,
) {
    let (topic_id, name) = (topic_id_bytes(topic.id), &topic.name);
    let last_loss = shared.memo.losses.iter().find(|loss| loss.topic_id == topic_id);
    let recent = last_loss.filter(|loss| since_wall(loss.wall, cx.now) < RECOPY_PAUSE_MS);
    let is_too_soon = last_loss.is_some_and(|loss| delays_recopy(cx, loss));
    let is_repeated = is_too_soon || catch_up(shared, topic.id).is_some_and(|noted| noted.is_recopy);
    // A source that holds back forgets no more. Its new leader had compacted further than the old one, so the next copy can succeed.
    let skips_pause = source_holds_back(shared) && recent.is_none_or(|loss| !loss.warns_of_deleted_keys);
    if is_futile || (is_repeated && !skips_pause) {
        let warning = format!("the compacted topic {name} {DELETED_KEYS_0_3}: {why}");
        let message = match recent {
            Some(loss) if loss.warns_of_deleted_keys => return,
            // The report about a log that is set aside must stay.
            Some(loss) => format!("{warning}{BEFORE}{}", text_of(cx.image, loss)),
            None => warning + &earlier_skip(cx, shared, topic.id),
        };
        return shared.note_loss(cx, topic.id, message, true);
    }
    // An earlier warning may be about other partitions.
    let all = last_loss.filter(|loss| loss.warns_of_deleted_keys).map(|_| all_partitions(topic));
    copy_anew(cx, shared, topic, all.as_deref().unwrap_or(partitions), why);
}

fn all_partitions(topic: &Topic) -> Vec<TopicPartition> {
    numbered(topic).map(|(at, _)| at).collect()
}

/// Whether some partition of a topic is about to be copied anew.
pub(super) fn is_ordered(shared: &Shared, topic: TopicId) -> bool {
    shared.memo.recopies.iter().any(|recopy| recopy.topic_id == topic.0.as_bytes()[..])
}

/// The clause with which a topic's next report goes on naming its skipped offsets, since nothing brings them back. Empty if none are shown.
fn earlier_skip(cx: &Cx, shared: &Shared, topic: TopicId) -> String {
    let last = shared.memo.losses.iter().find(|loss| loss.topic_id == topic.0.as_bytes()[..] && is_shown(loss.wall));
    let skip = last.and_then(|loss| match loss.skipped {
        Some(skipped) => Some(skips::in_words(cx, topic, skipped)),
        None if loss.warns_of_deleted_keys => None,
        None if loss.allows_recopy => Some(text_of(cx.image, loss)),
        None => loss.message.split_once(BEFORE).map(|(_, skip)| skip.to_owned()),
    });
    skip.map(|skip| format!("{BEFORE}{skip}")).unwrap_or_default()
}

/// The caller stores the order, with [`Shared::save_losses`].
pub(super) fn copy_anew(cx: &Cx, shared: &mut Shared, topic: &Topic, partitions: &[TopicPartition], why: &str) {
    let (topic_id, name) = (topic_id_bytes(topic.id), &topic.name);
    let is_replaced =
        |old: &Recopy| old.topic_id == topic_id && partitions.iter().any(|at| at.partition == old.partition);
    shared.memo.recopies.retain(|old| !is_replaced(old));
    let recopy = |at: &TopicPartition| {
        let number = cx.image.links.foreign_log(*at).rewinds() + 1;
        Recopy { topic_id: topic_id.clone(), partition: at.partition, number, kept: None }
    };
    shared.memo.recopies.extend(partitions.iter().map(recopy));
    shared.memo.catch_ups.retain(|noted| noted.topic_id != topic_id);
    shared.memo.catch_ups.push(CatchUp { topic_id, wall: cx.now.wall, is_recopy: true });
    let kind = if tombstone_ms(cx.image, topic.id).is_some() { "the compacted topic" } else { "topic" };
    let before = earlier_skip(cx, shared, topic.id);
    shared.note_loss(cx, topic.id, format!("{kind} {name} is copied anew: {why}{before}"), false);
}

/// Call before `next` replaces the stored cut, whose time is all that the next coordinator would know about a topic's lag.
pub(super) fn note_catch_ups(cx: &mut Cx, shared: &mut Shared, next: &StoredCut) {
    let (image, memo) = (cx.image, &mut shared.memo);
    let ordered: BTreeSet<_> = memo.recopies.iter().map(|recopy| &recopy.topic_id).collect();
    let is_open = |noted: &CatchUp, id: TopicId| {
        let has_caught_up = next.topics.contains_key(&id) && next.wall_of(id) >= noted.wall;
        image.topics.get(id).is_some() && (!has_caught_up || ordered.contains(&noted.topic_id))
    };
    let open = memo.catch_ups.iter().filter(|noted| topic_id(&noted.topic_id).is_ok_and(|id| is_open(noted, id)));
    let mut catch_ups: Vec<_> = open.cloned().collect();
    if let Some(cut) = &shared.cut {
        let known: BTreeSet<_> = catch_ups.iter().map(|noted| noted.topic_id.clone()).collect();
        let leaving = cut.topics.keys().filter(|id| !next.topics.contains_key(*id));
        let compacted = leaving.filter(|id| image.topics.get(**id).is_some() && tombstone_ms(image, **id).is_some());
        let new = compacted.filter(|id| !known.contains(&topic_id_bytes(**id)));
        catch_ups.extend(new.map(|id| CatchUp {
            topic_id: topic_id_bytes(*id),
            wall: cut.wall_of(*id),
            is_recopy: false,
        }));
    }
    if catch_ups != memo.catch_ups {
        memo.catch_ups = catch_ups;
        shared.save_memo(cx);
    }
}

#[cfg(test)]
mod tests {
    use super::{Loss, restore_warning};

    /// These texts are stored in clusters, so they must not follow a change of the code.
    #[test]
    fn the_warnings_of_release_0_3_are_recognised_by_their_words() {
        let why = "its source keeps tombstones only for 16 s, and some may have been missed";
        let warning = format!("the compacted topic orders may have keys that were deleted: {why}");
        let copied = format!("the compacted topic orders is copied anew: {why}");
        for (message, warns) in [
            (format!("{warning}; before that, {copied}"), true),
            (format!("{copied}; before that, {warning}"), false),
            (format!("before a switch: {warning}"), false),
            (warning, true),
            (copied, false),
        ] {
            let mut loss = Loss { message, ..Loss::default() };
            restore_warning(&mut loss);
            assert_eq!(loss.warns_of_deleted_keys, warns, "{}", loss.message);
        }
    }
}
