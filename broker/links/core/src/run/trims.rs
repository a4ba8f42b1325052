//! Deletes the records that the source has deleted, once `delete.grace.ms` has passed, and reports those that a switch brings back.
//!
//! After a switchover the new owner goes on waiting, and then deletes them. A failover drops the wait, since it may be meant to save them.
//!
//! Invariants: no switch shortens a wait. The log starts of a switchover's last cut are stored before that cut. An owner's
//! offsets only fall, and stay below its own batches.

use bytes::Bytes;
use protocol::ids::{Millis, TopicId, TopicPartition};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::links::v1::{PartitionOutcome, SwitchKind, Trim, broker_request::Request};
use std::collections::BTreeMap;

use super::shared::Shared;
use crate::context::{Cx, numbered, surely_since, topics_of};
use crate::limits::{FINDINGS_NAMED_MAX, ROUND_MS};
use crate::pending::Pending;
use crate::store::{Kind, key};
use crate::stored::Starts;
use crate::survey::by_leader;

type Rows = BTreeMap<Bytes, Starts>;

#[derive(Debug, Default)]
pub(super) struct Trims {
    /// The topics with records that wait for their deletion.
    waiting: Vec<TopicId>,
    next_at: Millis,
    /// The id of the cut whose log starts are stored.
    noted_cut: Option<u64>,
    /// By topic and date: when a wait was first seen to lie in the future. It also ends `delete.grace.ms` after that.
    ahead: BTreeMap<(TopicId, i64), Millis>,
}

impl Trims {
    /// Acts on a mirror's survey, before that stores a cut.
    pub(super) fn follow_source(&mut self, cx: &mut Cx, shared: &Shared, newest: Option<&Pending>) {
        let is_urgent = newest.is_some_and(|cut| cut.head.is_last || Some(cut.head.id) != self.noted_cut);
        if !is_urgent && !cx.is_due(self.next_at) {
            return;
        }
        self.noted_cut = newest.map(|cut| cut.head.id);
        let is_in_touch = !cx.link.terms.is_paused && shared.peer.is_present(cx.now) && shared.peer.is_owner(cx.link);
        // Groups that a partial cut holds back may need what the source has deleted.
        let is_whole = shared.cut.as_ref().is_some_and(|cut| cut.head.advance.is_none());
        let rows = stored(cx);
        self.update(cx, shared, newest, rows, newest.is_some() && is_in_touch && is_whole);
    }

    /// Goes on with what was waiting when this cluster became the owner. Surveys come often enough, so it needs no timer.
    pub(super) fn finish_as_owner(&mut self, cx: &mut Cx, shared: &Shared) {
        if !cx.is_due(self.next_at) || cx.link.is_unchecked {
            return;
        }
        // `__links` may have lost the record of a later failover.
        let latest = shared.switches.latest.as_ref().filter(|switch| switch.report.turn >= cx.link.turn);
        let keeps_waits = latest.is_some_and(|switch| carries(cx, switch.report.kind()));
        let mut rows = stored(cx);
        rows.retain(|_, row| {
            row.is_wanted &= keeps_waits;
            // Partitions that were offline in a failover have yet to be reported.
            row.is_wanted || shared.cut.is_some()
        });
        let is_done = rows.is_empty();
        self.update(cx, shared, None, rows, shared.may_write(cx.image, cx.link));
        if is_done {
            self.next_at = Millis::MAX;
        }
    }

    fn update(&mut self, cx: &mut Cx, shared: &Shared, newest: Option<&Pending>, mut old: Rows, may_trim: bool) {
        let (image, link) = (cx.image, cx.link);
        let grace_ms = image.config_number(ConfigResource::Cluster, "delete.grace.ms").unwrap_or(Millis::MAX);
        let (mut rows, mut due) = (Rows::new(), Vec::new());
        self.waiting.clear();
        let was_ahead = std::mem::take(&mut self.ahead);
        for topic in topics_of(image, link.id) {
            let name = topic_id_bytes(topic.id);
            let mut row = old.remove(&name).unwrap_or_default();
            if row.created_ms.replace(topic.created_ms).is_some_and(|old| old != topic.created_ms) {
                row = Starts { created_ms: row.created_ms, ..Starts::default() };
            }
            // What the source no longer shows could be about another history.
            let is_confirmed = link.state.owns() || newest.is_some_and(|cut| cut.topics.contains_key(&topic.id));
            row.note(cx, shared, newest, topic);
            let open = row.wait(cx, shared, topic);
            self.waiting.extend((!open.is_empty()).then_some(topic.id));
            // The date stays, since it may be the present clock that is wrong.
            let dated = (topic.id, row.wall);
            let seen_at = was_ahead.get(&dated).copied().or((row.wall > cx.now.latest).then_some(cx.now.mono));
            self.ahead.extend(seen_at.map(|at| (dated, at)));
            let has_waited = surely_since(row.wall, cx.now) >= grace_ms
                || seen_at.is_some_and(|at| cx.is_due(at.saturating_add(grace_ms)));
            if may_trim && is_confirmed && has_waited {
                due.extend(open.into_iter().filter(|(at, _)| shared.surveys.seen.get(*at).is_some()));
            }
            if (0..).zip(&row.latest).any(|(partition, latest)| row.start_here(partition).unwrap_or(0) < *latest) {
                rows.insert(name, row);
            }
        }
        // A deleted topic can be restored.
        old.retain(|name, _| topic_id(name).ok().and_then(|id| image.topics.get(id)).is_some_and(|it| !it.is_live()));
        rows.append(&mut old);
        cx.store.replace_all(cx.out, (Kind::Starts, link.id), &rows);
        self.next_at = cx.now.mono + ROUND_MS;
        // The next survey shows whether they have worked. A switchover makes too many surveys to ask after each.
        if newest.is_none_or(|cut| !cut.head.is_last) {
            for (leader, before) in by_leader(image, due) {
                cx.ask_broker(leader, Request::Trim(Trim { before, turn: Some(link.turn) }));
            }
        }
    }

    pub(super) fn delayed(&self, image: &MetadataImage) -> Vec<String> {
        let topics = self.waiting.iter().filter_map(|id| image.topics.get(*id));
        topics.map(|topic| format!("the source has deleted old records of topic {}", topic.name)).collect()
    }
}

fn stored(cx: &Cx) -> Rows {
    cx.store.named(Kind::Starts, cx.link.id).into_iter().collect()
}

/// Whether waits go on after a switch of this kind. Brokers of release 0.3 trim only mirrors.
fn carries(cx: &Cx, kind: SwitchKind) -> bool {
    kind == SwitchKind::Switchover && cx.image.cluster.allows(Feature::LinkInventory)
}

impl Starts {
    pub(super) fn of(cx: &Cx, topic: TopicId) -> Self {
        cx.store.get(&key(Kind::Starts, cx.link.id, topic.0.as_bytes())).unwrap_or_default()
    }

    fn start_there(&self, partition: u32) -> u64 {
        let index = partition as usize;
        self.latest.get(index).or(self.offsets.get(index)).copied().unwrap_or(0)
    }

    fn start_here(&self, partition: u32) -> Option<u64> {
        u64::try_from(*self.here.get(partition as usize)?).ok()
    }

    /// Takes the log starts of both clusters, as far as they are known.
    fn note(&mut self, cx: &Cx, shared: &Shared, newest: Option<&Pending>, topic: &Topic) {
        let (mut latest, mut here) = (Vec::new(), Vec::new());
        for (at, _) in numbered(topic) {
            let log = shared.surveys.seen.get(at);
            let theirs = newest.and_then(|cut| cut.end(at)).map_or(self.start_there(at.partition), |end| end.log_start);
            // After an unclean election, an owner may have records of its own at the offsets that its source had deleted.
            let fork = log.and_then(|log| if cx.link.state.owns() { log.copy.own_start } else { log.copy.diverges_at });
            latest.push(log.map_or(theirs, |log| theirs.min(fork.unwrap_or(log.end.high_watermark))));
            let ours = log.map(|log| log.end.log_start).or(self.start_here(at.partition));
            here.push(ours.and_then(|start| i64::try_from(start).ok()).unwrap_or(-1));
        }
        // Other records that come to have these offsets get a wait of their own.
        for (offset, latest) in self.offsets.iter_mut().zip(&latest) {
            *offset = (*offset).min(*latest);
        }
        (self.latest, self.here) = (latest, here);
    }

    /// The trims that wait. One set of them does at a time, and the next begins when that is done.
    fn wait(&mut self, cx: &Cx, shared: &Shared, topic: &Topic) -> Vec<(TopicPartition, u64)> {
        let owns = cx.link.state.owns();
        self.is_wanted |= !owns;
        let limit = |at: TopicPartition| match (self.is_wanted, owns) {
            (false, _) => 0,
            (true, true) => self.start_there(at.partition),
            (true, false) => self.start_there(at.partition).min(shared.cut_end(at)),
        };
        let limits: Vec<_> = numbered(topic).map(|(at, _)| (at, limit(at))).collect();
        let old = limits.iter().zip(&self.offsets).map(|(&(at, limit), &offset)| (at, limit.min(offset)));
        let mut open: Vec<_> = old.filter(|(at, to)| self.start_here(at.partition).unwrap_or(0) < *to).collect();
        if open.is_empty() {
            let new = limits.iter().copied();
            open.extend(new.filter(|(at, to)| self.start_here(at.partition).is_some_and(|start| start < *to)));
            (self.wall, self.offsets) = if open.is_empty() {
                (0, Vec::new())
            } else {
                (cx.now.latest, limits.iter().map(|(_, limit)| *limit).collect())
            };
        }
        open
    }

    /// Says in an outcome which of its records the source has deleted. `start`: that of the log here, if it has just been surveyed.
    pub(super) fn add_to(&self, mut outcome: PartitionOutcome, start: Option<u64>) -> PartitionOutcome {
        let before = self.start_there(outcome.partition).min(outcome.end);
        let start = start.or(self.start_here(outcome.partition));
        if !outcome.is_waiting && start.unwrap_or(0) < before {
            (outcome.trimmed_before, outcome.revived_records) = (before, start.map_or(0, |start| before - start));
        }
        outcome
    }
}

/// The warning of a switch that brings back records.
pub(super) fn warning(cx: &Cx, kind: SwitchKind, outcomes: &[PartitionOutcome]) -> Option<String> {
    let all: Vec<_> = outcomes.iter().filter(|of| of.trimmed_before > 0).collect();
    let count = all.iter().map(|of| of.revived_records).reduce(u64::saturating_add)?;
    let named = all.iter().take(FINDINGS_NAMED_MAX);
    let mut places: Vec<_> =
        named.map(|of| format!("{}/{} before offset {}", of.topic, of.partition, of.trimmed_before)).collect();
    let others = all.len() - places.len();
    places.extend((others > 0).then(|| format!("and {others} more partitions (see trimmed_before in the JSON)")));
    let at_least = if all.iter().any(|of| of.revived_records == 0) { "at least " } else { "" };
    let fate = if carries(cx, kind) {
        "the link deletes them after delete.grace.ms, if it still exists then"
    } else {
        "they stay until you trim them or they expire"
    };
    Some(format!(
        "{at_least}{count} records that the source has deleted can be read here: {}; {fate}",
        places.join(", ")
    ))
}
