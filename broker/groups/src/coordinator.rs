//! One coordinator: the groups of one partition of `__consumer_offsets`.

mod link_requests;

use crate::answer;
use crate::backup::Versions;
use crate::change::{Change, Position, ReplayError};
use crate::consumer;
use crate::describe;
use crate::group::Group;
use crate::ids::Ids;
use crate::interests::Interests;
use crate::limits::{EXPIRY_STEP, GROUPS_MAX, MEMBER_RESERVE_BYTES, STATE_BYTES_MAX};
use crate::links::{changes_group, is_frozen};
use crate::order::OUTDATED_CONNECTION;
use crate::pending::{Marker, PendingOffsets, Transactions};
use crate::requests::{Client, Effect, Now, Record, Request, RequestId, Response};
use crate::settings::Settings;
use crate::step::Step;
use crate::topics::Topics;
use bytes::Bytes;
use kafka::error::KafkaError;
use protocol::ids::LinkId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The groups whose ids belong to one partition of `__consumer_offsets`.
///
/// The coordinator updates its state immediately, as if every `Append` had succeeded. If an append fails, or may have
/// failed, drop the coordinator and replay the log.
#[derive(Debug)]
pub struct Coordinator {
    settings: Settings,
    ids: Ids,
    groups: BTreeMap<String, Group>,
    /// Groups by their next deadline.
    timers: BTreeSet<(u64, String)>,
    /// Records of unknown types, and damaged ones. They are kept so that snapshots do not lose them.
    unknown_records: BTreeMap<Bytes, Bytes>,
    /// About how many bytes of memory the groups take.
    bytes: usize,
    interests: Interests,
    transactions: Transactions,
    /// When the next scan for expired offsets is due. `expiry_cursor` is the last group that the running scan has visited.
    next_expiry_at: u64,
    expiry_cursor: Option<String>,
    /// Set after loading: sessions were started with the default timeout, and the next tick has to apply per-group
    /// timeouts.
    needs_group_timeouts: bool,
    /// When the links changed, if the groups have yet to follow.
    links_changed_at: Option<u64>,
    /// When the last import of each link was asked for.
    imports: BTreeMap<LinkId, (u32, u64)>,
    versions: Versions,
}

impl Coordinator {
    /// A coordinator without groups. The seed must be random: with it, ids of members are unique.
    pub fn new(settings: Settings, seed: u64) -> Self {
        Self {
            settings,
            ids: Ids::new(seed),
            groups: BTreeMap::new(),
            timers: BTreeSet::new(),
            unknown_records: BTreeMap::new(),
            bytes: 0,
            interests: Interests::default(),
            transactions: Transactions::new(seed),
            next_expiry_at: u64::MAX,
            expiry_cursor: None,
            needs_group_timeouts: false,
            links_changed_at: None,
            imports: BTreeMap::new(),
            versions: Versions::new(seed),
        }
    }

    /// Takes new settings. Timers that are running keep their time, but the search for expired offsets is brought forward if need be.
    pub fn configure(&mut self, settings: Settings, now: Now) {
        self.next_expiry_at = self.next_expiry_at.min(now.mono.saturating_add(settings.retention_check_interval_ms));
        if !self.settings.links.iter().eq(settings.links.iter()) {
            self.links_changed_at = Some(now.mono);
        }
        self.settings = settings;
    }

    /// Replays one record of the log. An unreadable record is preserved unchanged and has no effect on the state; the
    /// returned error is for the operator.
    pub fn replay(&mut self, record: &Record) -> Result<(), ReplayError> {
        self.unknown_records.remove(&record.key);
        let change = Change::read(record);
        let Ok(Some((id, change))) = change else {
            if let Some(value) = &record.value {
                self.unknown_records.insert(Bytes::copy_from_slice(&record.key), Bytes::copy_from_slice(value));
            }
            return change.map(|_| ());
        };
        let group = self.groups.entry(id.clone()).or_default();
        group.apply(change);
        if group.is_forgotten() {
            self.groups.remove(&id);
        }
        Ok(())
    }

    /// The whole log was replayed: members get a session timeout from now on.
    pub fn begin(&mut self, now: Now) {
        for (id, group) in &mut self.groups {
            if let Some(classic) = &mut group.classic {
                classic.begin(now);
            }
            if let Some(consumer) = &mut group.consumer {
                consumer.begin(&self.settings, now);
            }
            group.distrust_connections(now.mono);
            group.count();
            let (before, after) = group.renew_interests();
            self.interests.update(id, &before, after, None);
        }
        for (id, group) in &self.groups {
            group.producers().for_each(|producer| self.transactions.opened(producer, id));
        }
        self.bytes = self.groups.values().map(Group::bytes).sum();
        self.next_expiry_at = now.mono + self.settings.retention_check_interval_ms;
        self.needs_group_timeouts = true;
        self.transactions.loaded_at = now.mono;
        self.links_changed_at = (!self.settings.links.is_empty()).then_some(now.mono);
        let deadlines = self.groups.iter().map(|(id, group)| (id.clone(), group.next_deadline())).collect::<Vec<_>>();
        deadlines.into_iter().for_each(|(id, deadline)| self.schedule(&id, deadline));
    }

    /// Answers a request, perhaps later.
    pub fn handle(
        &mut self,
        id: RequestId,
        client: &Client,
        request: Request,
        topics: &dyn Topics,
        now: Now,
    ) -> Vec<Effect> {
        if let Request::List(request) = &request {
            let gone = self.groups.iter().filter(|(_, group)| group.is_gone()).map(|(name, _)| name.clone());
            let mut effects = Vec::new();
            for name in gone.collect::<Vec<_>>() {
                effects.extend(self.on_group(&name, topics, now, Group::follow_topics));
            }
            let groups = self.groups.iter().filter(|(_, group)| !group.is_gone());
            let listed = groups.map(|(id, group)| describe::listed(id, group));
            let listed = listed.filter(|group| describe::is_wanted(group, request)).collect();
            effects.push(Effect::Reply(id, Response::List(listed)));
            return effects;
        }
        if let Request::Progress = request {
            let groups = self.groups.iter().filter(|(_, group)| !group.is_gone());
            let progress = groups.map(|(id, group)| describe::progress(id, group, topics)).collect();
            // Nobody resumes from these offsets, and operators need them most while the log cannot be written.
            return vec![Effect::ReplyNow(id, Response::Progress(progress))];
        }
        match &request {
            Request::EndTransaction(marker) => return self.end_transaction(id, marker, topics, now),
            Request::ListPending => return vec![Effect::ReplyNow(id, Response::ListPending(self.list_pending()))],
            Request::EndPending(pending, commit) => return self.end_pending(id, pending, *commit, topics, now),
            Request::DiscardPending(pending) => return self.discard_pending(id, pending, topics, now),
            Request::Link(request) => return self.handle_link_request(id, request, topics, now),
            _ => {}
        }
        if answer::has_invalid_group_id(&request) {
            return vec![Effect::ReplyNow(id, answer::refuse_group_id(request))];
        }
        let name = answer::group_of(&request).to_owned();
        if self.settings.links.awaits_group(&name) {
            return vec![Effect::ReplyNow(id, answer::refuse(request, KafkaError::CoordinatorLoadInProgress))];
        }
        if changes_group(&request) && is_frozen(&self.settings.links, &name) {
            // Clients look for their coordinator again, which leads them to the owner.
            return vec![Effect::ReplyNow(id, answer::refuse(request, KafkaError::NotCoordinator))];
        }
        if let Request::CommitInTransaction(commit, confirmation) = &request {
            let (producer, epoch) = (commit.producer_id, commit.producer_epoch);
            let is_open = self.groups.get(&name).is_some_and(|group| group.is_in_transaction(producer, epoch));
            if let Some(needed) = self.transactions.needs(producer, *confirmation).filter(|_| !is_open) {
                return vec![Effect::ReplyNow(id, Response::CommitInTransaction(Err(needed)))];
            }
            if client
                .connection
                .is_some_and(|on| !self.transactions.admit((producer, epoch), on, client.version, is_open))
            {
                return vec![Effect::ReplyNow(id, answer::refuse(request, OUTDATED_CONNECTION))];
            }
            self.transactions.opened(producer, &name);
        }
        let is_full = self.is_full_for(&name) && !self.has_reserve_for(&name, &request);
        let has_seen_topics = self.interests.has_seen(topics);
        self.on_group(&name, topics, now, |group, step| {
            step.is_full = is_full;
            if misses_restored_topic(group, &request, topics, has_seen_topics) {
                group.follow_topics(step);
            }
            answer::answer(group, step, id, client, request);
        })
    }

    /// Whether there is no room for what this group would add.
    fn is_full_for(&self, id: &str) -> bool {
        self.bytes >= STATE_BYTES_MAX || self.groups.len() >= GROUPS_MAX && !self.groups.contains_key(id)
    }

    /// Whether this request may add a member although the coordinator is full.
    fn has_reserve_for(&self, id: &str, request: &Request) -> bool {
        matches!(request, Request::Join(_) | Request::ConsumerHeartbeat(_))
            && self.bytes < STATE_BYTES_MAX + MEMBER_RESERVE_BYTES
            && self.groups.get(id).is_some_and(|group| !group.offsets.is_empty())
    }

    /// A marker has come: ends the transaction in all groups in which it has offsets.
    fn end_transaction(&mut self, id: RequestId, marker: &Marker, topics: &dyn Topics, now: Now) -> Vec<Effect> {
        let groups = match self.transactions.marked(marker, now.mono) {
            Ok(groups) => groups,
            Err(error) => return vec![Effect::ReplyNow(id, Response::EndTransaction(error))],
        };
        // The marker must not commit offsets that a change of the links has made void.
        let mut effects = self.follow_links(topics, now);
        for name in groups {
            effects.extend(self.on_group(&name, topics, now, |group, step| group.end_transaction(step, marker)));
            let left = self.groups.get(&name).into_iter().flat_map(Group::producers);
            if left.into_iter().any(|producer| producer == marker.producer) {
                self.transactions.opened(marker.producer, &name);
            }
        }
        effects.push(Effect::Reply(id, Response::EndTransaction(KafkaError::None)));
        effects
    }

    fn list_pending(&self) -> Vec<PendingOffsets> {
        self.transactions.open().flat_map(|(producer, name)| self.pending_in(name, producer)).collect()
    }

    /// Empty for a group whose link takes no writes, since the link decides what becomes of its offsets.
    fn pending_in(&self, name: &str, producer: i64) -> Vec<PendingOffsets> {
        let group = self.groups.get(name).filter(|_| !is_frozen(&self.settings.links, name));
        group.map(|group| group.list_pending(name, producer)).unwrap_or_default()
    }

    fn discard_pending(
        &mut self,
        id: RequestId,
        pending: &PendingOffsets,
        topics: &dyn Topics,
        now: Now,
    ) -> Vec<Effect> {
        let mut effects = self.follow_links(topics, now);
        let is_unchanged = self.pending_in(&pending.group, pending.producer).contains(pending);
        if is_unchanged {
            effects
                .extend(self.on_group(&pending.group, topics, now, |group, step| group.discard_pending(step, pending)));
        }
        effects.push(Effect::Reply(id, Response::EndPending(is_unchanged)));
        effects
    }

    fn end_pending(
        &mut self,
        id: RequestId,
        pending: &PendingOffsets,
        commit: bool,
        topics: &dyn Topics,
        now: Now,
    ) -> Vec<Effect> {
        let mut effects = self.follow_links(topics, now);
        let listed = self.pending_in(&pending.group, pending.producer);
        let is_unchanged = listed.contains(pending);
        if is_unchanged {
            effects.extend(
                self.on_group(&pending.group, topics, now, |group, step| group.end_pending(step, pending, commit)),
            );
            if listed.len() == 1 {
                self.transactions.closed(pending.producer, &pending.group);
            }
        }
        effects.push(Effect::Reply(id, Response::EndPending(is_unchanged)));
        effects
    }

    /// Does what is due. Call it at `next_deadline`, and whenever `topics` changed.
    pub fn tick(&mut self, topics: &dyn Topics, now: Now) -> Vec<Effect> {
        if std::mem::take(&mut self.needs_group_timeouts) {
            self.apply_group_timeouts(topics, now);
        }
        let mut effects = self.follow_links(topics, now);
        effects.extend(self.notify_topic_changes(topics, now));
        let due =
            self.timers.iter().take_while(|(time, _)| *time <= now.mono).map(|(_, id)| id.clone()).collect::<Vec<_>>();
        for id in due {
            effects.extend(self.on_group(&id, topics, now, |group, step| {
                if let Some(classic) = &mut group.classic {
                    classic.expire(step);
                }
                let gone = group.consumer.as_ref().map(|consumer| consumer.expired(step.now)).unwrap_or_default();
                consumer::remove(group, step, &gone);
                if let Some(consumer) = &mut group.consumer {
                    consumer.assign(step);
                }
            }));
            let deadline = self.groups.get(&id).and_then(Group::next_deadline);
            self.schedule(&id, deadline);
        }
        effects.extend(self.expire_offsets(topics, now));
        effects
    }

    /// When `tick` has something to do, by the monotonic clock.
    pub fn next_deadline(&self) -> Option<u64> {
        let wake = self.timers.first().map(|(time, _)| *time);
        wake.into_iter().chain(self.links_changed_at).chain([self.next_expiry_at]).filter(|time| *time < u64::MAX).min()
    }

    /// Returns the next part of a snapshot: all live state as records, with which the log can be rewritten. `after` is the last record of
    /// the previous part. A part has at least one record and about `max_bytes` at most. An empty part marks the end.
    pub fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        let position = after.map(|last| Change::read(&Record { key: last.key.clone(), value: None }));
        // A key can have a record that is understood and a later one that is not.
        let unknown_value = after.and_then(|last| self.unknown_records.get(&last.key));
        let is_unknown = unknown_value.is_some() && unknown_value == after.and_then(|last| last.value.as_ref())
            || matches!(position, Some(Ok(None) | Err(_)));
        let (group, position): (String, Option<Position>) = match position {
            Some(Ok(Some((group, change)))) => (group, Some(change.position())),
            _ => (String::new(), None),
        };
        let groups = self.groups.range(group.clone()..).filter(|_| !is_unknown);
        let known = groups.flat_map(move |(id, state)| {
            let after = position.as_ref().filter(|_| *id == group);
            state.changes_after(after).map(move |change| change.record(id))
        });
        let first = after.filter(|_| is_unknown).map_or(Bound::Unbounded, |last| Bound::Excluded(&last.key));
        let unknown_records = self.unknown_records.range::<Bytes, _>((first, Bound::Unbounded));
        let unknown_records =
            unknown_records.map(|(key, value)| Record { key: key.clone(), value: Some(value.clone()) });
        let mut bytes = 0;
        let size = |record: &Record| record.key.len() + record.value.as_ref().map_or(0, Bytes::len);
        let fits = |record: &Record| {
            bytes += size(record);
            bytes <= max_bytes || bytes == size(record)
        };
        known.chain(unknown_records).take_while(fits).collect()
    }

    /// Begins the sessions anew in groups that have a timeout of their own.
    fn apply_group_timeouts(&mut self, topics: &dyn Topics, now: Now) {
        let timed: Vec<_> = self.groups.keys().filter_map(|id| Some((topics.timing_of(id)?, id.clone()))).collect();
        for (timing, id) in timed {
            if let Some(consumer) = self.groups.get_mut(&id).and_then(|group| group.consumer.as_mut()) {
                consumer.begin(&self.settings.with(timing), now);
            }
            let deadline = self.groups.get(&id).and_then(Group::next_deadline);
            self.schedule(&id, deadline);
        }
    }

    /// Runs one step of a group, and returns its effects.
    fn on_group(
        &mut self,
        id: &str,
        topics: &dyn Topics,
        now: Now,
        turn: impl FnOnce(&mut Group, &mut Step<'_>),
    ) -> Vec<Effect> {
        let own = topics.timing_of(id).map(|timing| self.settings.with(timing));
        let mut step = Step::new(own.as_ref().unwrap_or(&self.settings), topics, now, &mut self.ids);
        step.group = id.to_owned();
        let group = self.groups.entry(id.to_owned()).or_default();
        let before = group.bytes();
        turn(group, &mut step);
        group.tidy();
        if step.changed_members {
            group.count();
        }
        if step.changed_offsets {
            group.offsets_version = self.versions.raise();
        }
        if step.changed_topics || group.has_other_topics {
            let (before, after) = group.renew_interests();
            self.interests.update(id, &before, after, Some(topics));
        }
        self.bytes = (self.bytes + group.bytes()).saturating_sub(before);
        let wake = step.wake;
        let effects = step.effects();
        drop_overwritten(&mut self.unknown_records, &effects);
        if group.is_forgotten() {
            self.schedule(id, None);
            self.groups.remove(id);
        } else if let Some(wake) = wake
            && group.wake.is_none_or(|known| wake < known)
        {
            self.schedule(id, Some(wake));
        }
        effects
    }

    /// Replaces the group's entry in the timers.
    fn schedule(&mut self, id: &str, wake: Option<u64>) {
        let Some(group) = self.groups.get_mut(id) else { return };
        if let Some(former) = group.wake.take() {
            self.timers.remove(&(former, id.to_owned()));
        }
        if let Some(wake) = wake {
            self.timers.insert((wake, id.to_owned()));
            group.wake = Some(wake);
        }
    }

    /// Updates the groups that use topics which were created, deleted or given more partitions.
    fn notify_topic_changes(&mut self, topics: &dyn Topics, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        for id in self.interests.see(topics) {
            effects.extend(self.on_group(&id, topics, now, |group, step| {
                group.follow_topics(step);
                if let Some(consumer) = &mut group.consumer {
                    consumer.refresh(step);
                }
            }));
        }
        effects
    }

    /// Deletes expired offsets and groups, a part at a time.
    fn expire_offsets(&mut self, topics: &dyn Topics, now: Now) -> Vec<Effect> {
        if now.mono < self.next_expiry_at {
            return Vec::new();
        }
        let first = self.expiry_cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
        let ids = self.groups.range((first, Bound::Unbounded)).map(|(id, _)| id.clone()).collect::<Vec<_>>();
        let (mut effects, mut seen) = (Vec::new(), 0);
        for id in ids {
            if seen >= EXPIRY_STEP {
                return effects;
            }
            let visit = if is_frozen(&self.settings.links, &id) { Group::renew_offsets } else { Group::expire_offsets };
            effects.extend(self.on_group(&id, topics, now, |group, step| seen += visit(group, step)));
            self.expiry_cursor = Some(id);
        }
        self.expiry_cursor = None;
        self.next_expiry_at = now.mono + self.settings.retention_check_interval_ms;
        effects
    }
}

/// Whether the answer would be wrong about a topic that has been restored since the last tick.
fn misses_restored_topic(group: &Group, request: &Request, topics: &dyn Topics, has_seen_topics: bool) -> bool {
    match request {
        // The group may be back with its topic.
        Request::Describe(_) | Request::Delete(_) | Request::DeleteOffsets(_) => group.is_gone(),
        Request::FetchOffsets(..) => !has_seen_topics && group.has_renamed_topic(topics),
        _ => false,
    }
}

/// Drops the unknown records whose keys these effects overwrite.
fn drop_overwritten(unknown_records: &mut BTreeMap<Bytes, Bytes>, effects: &[Effect]) {
    if unknown_records.is_empty() {
        return;
    }
    for effect in effects {
        if let Effect::Append(records) = effect {
            records.iter().for_each(|record| drop(unknown_records.remove(&record.key)));
        }
    }
}
