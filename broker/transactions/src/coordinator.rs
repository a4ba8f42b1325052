//! One coordinator: the transactional ids of one partition of `__transaction_state`.

mod link_requests;

use crate::answer::{self, PendingRequest, answer};
use crate::change::{self, ReplayError};
use crate::describe;
use crate::fates;
use crate::holds::Holds;
use crate::ids::ProducerIds;
use crate::limits::{ENDING_WAIT_MS_MAX, EXPIRY_STEP, IDLE_BYTES_MIN, IDS_MAX, STATE_BYTES_MAX};
use crate::lineage::LogEpochs;
use crate::marks::Position;
use crate::requests::{Effect, MarkerId, Now, Partition, Record, Request, RequestId, Response};
use crate::settings::Settings;
use crate::step::Step;
use crate::transaction::Transaction;
use bytes::Bytes;
use protocol::ids::{ConnectionId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

/// The transactional ids that belong to one partition of `__transaction_state`.
///
/// The coordinator updates its state immediately, as if every `Append` had succeeded. If an append fails, or may have
/// failed, drop the coordinator and replay the log.
#[derive(Debug)]
pub struct Coordinator {
    settings: Settings,
    ids: ProducerIds,
    transactions: BTreeMap<String, Transaction>,
    /// Transactional ids by their next deadline.
    timers: BTreeSet<(u64, String)>,
    /// Those without an open transaction, by the time of their last use.
    idle: BTreeSet<(i64, String)>,
    /// Those with an open transaction.
    open: BTreeSet<String>,
    /// Those with deferred markers.
    deferring: BTreeSet<String>,
    holds: Holds,
    /// When the links changed, if the transactions have yet to follow.
    links_changed_at: Option<u64>,
    /// When `metadata.version` began to allow lineages, if they have yet to be stored.
    upgraded_at: Option<u64>,
    /// Records of unknown types, and damaged ones. They are kept so that snapshots do not lose them.
    unknown_records: BTreeMap<Bytes, Bytes>,
    /// About how many bytes of memory the transactions take.
    bytes: usize,
    /// The part of `bytes` that the ids in `idle` take.
    idle_bytes: usize,
    /// How many transactions have ended here.
    ended: u64,
    /// The first so many were decided before the log was replayed.
    resumed: u64,
    /// When unused ids are looked for.
    next_expiry_at: u64,
}

impl Coordinator {
    /// A coordinator that knows no transactional ids.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            ids: ProducerIds::default(),
            transactions: BTreeMap::new(),
            timers: BTreeSet::new(),
            idle: BTreeSet::new(),
            open: BTreeSet::new(),
            deferring: BTreeSet::new(),
            holds: Holds::default(),
            links_changed_at: None,
            upgraded_at: None,
            unknown_records: BTreeMap::new(),
            bytes: 0,
            idle_bytes: 0,
            ended: 0,
            resumed: 0,
            next_expiry_at: u64::MAX,
        }
    }

    /// Replays one record of the log. An unreadable record is preserved unchanged and has no effect on the state; the
    /// returned error is for the operator.
    pub fn replay(&mut self, record: &Record) -> Result<(), ReplayError> {
        self.unknown_records.remove(&record.key);
        match change::read(record) {
            Ok(Some((id, Some((metadata, deferred, tied))))) => {
                let transaction = self.transactions.entry(id).or_default();
                (transaction.metadata, transaction.deferred, transaction.tied) = (Some(metadata), deferred, tied);
            }
            Ok(Some((id, None))) => drop(self.transactions.remove(&id)),
            unreadable => {
                if let Some(value) = &record.value {
                    self.unknown_records.insert(Bytes::copy_from_slice(&record.key), Bytes::copy_from_slice(value));
                }
                return unreadable.map(drop);
            }
        }
        Ok(())
    }

    /// Takes new settings. Producers keep the timeouts that they have.
    pub fn configure(&mut self, settings: Settings, now: Now) {
        self.next_expiry_at = self.next_expiry_at.min(now.mono.saturating_add(settings.expiry_check_interval_ms));
        if !self.settings.links.all.iter().eq(settings.links.all.iter()) {
            self.links_changed_at = Some(now.mono);
        }
        if settings.keeps_lineage && !self.settings.keeps_lineage {
            self.upgraded_at = Some(now.mono);
        }
        // A cluster leaves a prefix because another one has given out the same ids.
        if settings.producer_prefix != self.settings.producer_prefix {
            self.ids.discard();
        }
        self.settings = settings;
    }

    /// Call this once the whole log has been replayed. Resumes the timeouts of ongoing transactions, and resends the
    /// markers of prepared ones.
    pub fn begin(&mut self, now: Now) -> Vec<Effect> {
        self.next_expiry_at = now.mono.saturating_add(self.settings.expiry_check_interval_ms);
        let mut outdated = Vec::new();
        for (id, transaction) in &mut self.transactions {
            let epochs = LogEpochs::of(&self.settings, id);
            if transaction.metadata.as_ref().zip(epochs).is_some_and(|(it, epochs)| it.lineage.needs_record(epochs)) {
                outdated.push(id.clone());
            }
            transaction.check_lineage(epochs);
        }
        self.bytes = self.transactions.iter().map(|(id, transaction)| transaction.bytes(id)).sum();
        let idle =
            self.transactions.iter().filter_map(|(id, transaction)| Some((transaction.idle_since()?, id.clone())));
        self.idle = idle.collect();
        self.idle_bytes = self.idle.iter().filter_map(|(_, id)| Some(self.transactions.get(id)?.bytes(id))).sum();
        let open = self.transactions.iter().filter(|(_, transaction)| transaction.is_open());
        let open = open.map(|(id, _)| id.clone()).collect::<Vec<_>>();
        let mut effects = open.iter().flat_map(|id| self.run_step(id, now, Transaction::resume)).collect::<Vec<_>>();
        self.open = open.into_iter().filter(|id| self.transactions.get(id).is_some_and(Transaction::is_open)).collect();
        let deferring = self.transactions.iter().filter(|(_, transaction)| !transaction.deferred.is_empty());
        for id in deferring.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            effects.extend(self.run_step(&id, now, Transaction::send_deferred_markers));
        }
        self.resumed = self.ended;
        effects.extend(self.store_lineages(&outdated, now));
        effects.extend(self.follow_links(true, now));
        effects.extend(self.ids.should_request_more().then_some(Effect::NeedProducerIds));
        effects
    }

    fn store_lineages(&mut self, ids: &[String], now: Now) -> Vec<Effect> {
        ids.iter().flat_map(|id| self.run_step(id, now, |_, step| _ = step.changed())).collect()
    }

    /// Answers a request of this version, perhaps later.
    pub fn handle(&mut self, id: RequestId, version: i16, request: Request, now: Now) -> Vec<Effect> {
        self.handle_on(None, id, version, request, now)
    }

    /// Like [`Self::handle`]. Clients of `transaction.version` 1 need their connection named: see [`crate::OUTDATED_CONNECTION`].
    pub fn handle_on(
        &mut self,
        connection: Option<ConnectionId>,
        id: RequestId,
        version: i16,
        request: Request,
        now: Now,
    ) -> Vec<Effect> {
        if let Request::List(request) = &request {
            let listed = describe::list(self.transactions.iter(), request, now);
            return vec![Effect::Reply(id, Response::List(listed))];
        }
        if let Request::Inquire(inquiries) = &request {
            let (fates, to_fence) = fates::answer(&self.transactions, inquiries);
            let fencing = to_fence.iter().flat_map(|name| self.run_step(name, now, Transaction::fence));
            return fencing.chain([Effect::Reply(id, Response::Inquire(fates))]).collect();
        }
        if let Request::Link(request) = request {
            return self.handle_link_request(id, request, now);
        }
        let refusal = answer::check(&request, &self.settings).err();
        let pending =
            PendingRequest { id, version, connection, request, deadline: now.mono.saturating_add(ENDING_WAIT_MS_MAX) };
        if let Some(error) = refusal {
            return vec![Effect::ReplyNow(id, pending.response(Err(error)))];
        }
        let name = answer::transactional_id(&pending.request).to_owned();
        let mut effects =
            if answer::adds_state(&pending.request) { self.evict_idle_ids(&name, now) } else { Vec::new() };
        effects.extend(self.run_step(&name, now, |transaction, step| answer(transaction, step, pending)));
        effects
    }

    /// Adds a block of producer ids that have never been used.
    pub fn producer_ids(&mut self, ids: Range<i64>) {
        self.ids.add(ids);
    }

    /// Reports where a transaction's markers are committed. Call it before [`Self::markers_written`].
    pub fn markers_placed(&mut self, id: &MarkerId, written: &[(TopicPartition, Position)], now: Now) -> Vec<Effect> {
        self.run_step(&id.transactional_id, now, |transaction, step| {
            transaction.markers_placed(step, id.number, written)
        })
    }

    /// Reports that a transaction's markers are committed in these partitions, or that the partitions no longer exist.
    pub fn markers_written(&mut self, id: &MarkerId, partitions: &[Partition], now: Now) -> Vec<Effect> {
        if !self.transactions.contains_key(&id.transactional_id) {
            return Vec::new();
        }
        let mut effects = self.run_step(&id.transactional_id, now, |transaction, step| {
            transaction.deferred_markers_written(step, id.number, partitions);
            transaction.markers_written(step, id.number, partitions);
        });
        effects.extend(self.answer_holds(&id.transactional_id));
        effects
    }

    /// Reports that these partitions cannot take their markers until their topics are restored.
    pub fn markers_deferred(&mut self, id: &MarkerId, partitions: &[Partition], now: Now) -> Vec<Effect> {
        let mut effects = self.run_step(&id.transactional_id, now, |transaction, step| {
            transaction.defer_markers(step, id.number, partitions);
        });
        effects.extend(self.answer_holds(&id.transactional_id));
        effects
    }

    /// Reports that no coordinator epoch is left with which these markers could outrank earlier copies. If one may be in flight, it
    /// could end the producer's next transaction, so the producer is fenced. `is_abandoned`: this coordinator has given up on a copy.
    pub fn markers_unguarded(&mut self, id: &MarkerId, is_abandoned: bool, now: Now) -> Vec<Effect> {
        if !is_abandoned && id.number > self.resumed {
            return Vec::new();
        }
        self.run_step(&id.transactional_id, now, Transaction::fence)
    }

    /// Handles timeouts and expires unused ids. Call it at `next_deadline`.
    pub fn tick(&mut self, now: Now) -> Vec<Effect> {
        let mut effects = self.expire_holds(now);
        if self.upgraded_at.take().is_some() {
            let all: Vec<_> = self.transactions.keys().cloned().collect();
            effects.extend(self.store_lineages(&all, now));
        }
        if self.links_changed_at.is_some() {
            effects.extend(self.follow_links(false, now));
        }
        let due = self.timers.iter().take_while(|(time, _)| *time <= now.mono);
        let due = due.map(|(_, id)| id.clone()).collect::<Vec<_>>();
        effects.extend(due.iter().flat_map(|id| self.run_step(id, now, Transaction::tick)));
        effects.extend(self.expire_ids(now));
        effects
    }

    /// When `tick` has something to do, by the monotonic clock.
    pub fn next_deadline(&self) -> Option<u64> {
        let wake = self.timers.first().map(|(time, _)| *time);
        let of_links = self.holds.next_deadline().into_iter().chain(self.links_changed_at);
        wake.into_iter()
            .chain(of_links)
            .chain(self.upgraded_at)
            .chain([self.next_expiry_at])
            .filter(|time| *time < u64::MAX)
            .min()
    }

    /// Returns the next part of a snapshot: all live state as records, with which the log can be rewritten. `after` is the last record of
    /// the previous part. A part has at least one record and about `max_bytes` at most. An empty part marks the end.
    pub fn snapshot(&self, after: Option<&Record>, max_bytes: usize) -> Vec<Record> {
        let id = after.map(|last| change::id(&last.key));
        // An id can have a record that is understood and a later one that is not.
        let unknown_value = after.and_then(|last| self.unknown_records.get(&last.key));
        let is_unknown = unknown_value.is_some() && unknown_value == after.and_then(|last| last.value.as_ref())
            || matches!(id, Some(Ok(None) | Err(_)));
        let first = match id {
            Some(Ok(Some(id))) => Bound::Excluded(id),
            _ => Bound::Unbounded,
        };
        let known = self.transactions.range((first, Bound::Unbounded)).take_while(|_| !is_unknown);
        let known = known.map(|(id, transaction)| change::record_of(id, transaction));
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

    /// Runs `action` on a transactional id, and updates the timers, the memory accounting and the lists of idle and open ids.
    fn run_step(&mut self, id: &str, now: Now, action: impl FnOnce(&mut Transaction, &mut Step<'_>)) -> Vec<Effect> {
        let is_full = self.is_full_for(id);
        let rules = (&self.settings, &self.holds);
        let mut step = Step::new(id, now, is_full, rules, &mut self.ids, &mut self.ended);
        let transaction = self.transactions.entry(id.to_owned()).or_default();
        let (bytes, idle_since) = (transaction.bytes(id), transaction.idle_since());
        let idle_bytes = |transaction: &Transaction| transaction.idle_since().map_or(0, |_| transaction.bytes(id));
        let (idle_before, was_open) = (idle_bytes(transaction), transaction.is_open());
        transaction.check_lineage(step.epochs);
        transaction.report_unconfirmed(&mut step, false);
        action(transaction, &mut step);
        transaction.report_unconfirmed(&mut step, true);
        match (was_open, transaction.is_open()) {
            (false, true) => _ = self.open.insert(id.to_owned()),
            (true, false) => _ = self.open.remove(id),
            _ => {}
        }
        match transaction.deferred.is_empty() {
            true => _ = self.deferring.remove(id),
            false => _ = self.deferring.insert(id.to_owned()),
        }
        self.bytes = (self.bytes + transaction.bytes(id)).saturating_sub(bytes);
        self.idle_bytes = (self.idle_bytes + idle_bytes(transaction)).saturating_sub(idle_before);
        if transaction.idle_since() != idle_since {
            idle_since.map(|since| self.idle.remove(&(since, id.to_owned())));
            self.idle.extend(transaction.idle_since().map(|since| (since, id.to_owned())));
        }
        let mut effects = step.effects(transaction);
        let (wake, is_known) = (transaction.next_deadline(), transaction.metadata.is_some());
        if let Some(former) = std::mem::replace(&mut transaction.wake, wake) {
            self.timers.remove(&(former, id.to_owned()));
        }
        self.timers.extend(wake.map(|wake| (wake, id.to_owned())));
        if !is_known {
            self.transactions.remove(id);
        }
        if let (false, Some(Effect::Append(records))) = (self.unknown_records.is_empty(), effects.first()) {
            records.iter().for_each(|record| drop(self.unknown_records.remove(&record.key)));
        }
        effects.extend(self.ids.should_request_more().then_some(Effect::NeedProducerIds));
        effects
    }

    /// Whether there is no room for what this transactional id would add.
    fn is_full_for(&self, id: &str) -> bool {
        self.bytes >= STATE_BYTES_MAX || self.transactions.len() >= IDS_MAX && !self.transactions.contains_key(id)
    }

    /// Evicts the least recently used idle ids until there is room for `id`. Some applications use a new id for each transaction. A
    /// producer whose id was evicted cannot write with it, because leaders check with the coordinator first.
    fn evict_idle_ids(&mut self, id: &str, now: Now) -> Vec<Effect> {
        let mut effects = Vec::new();
        // If open transactions take most of the memory, evicting idle ids would not help.
        while self.is_full_for(id) && (self.bytes < STATE_BYTES_MAX || self.idle_bytes > IDLE_BYTES_MIN) {
            let Some((_, unused)) = self.idle.iter().find(|(_, idle)| idle != id) else { break };
            effects.extend(self.run_step(&unused.clone(), now, Transaction::forget));
        }
        merge_appends(effects)
    }

    /// Forgets unused transactional ids, a part at a time.
    fn expire_ids(&mut self, now: Now) -> Vec<Effect> {
        if now.mono < self.next_expiry_at {
            return Vec::new();
        }
        let is_unused = |since: i64| now.age(since) >= self.settings.id_expiration_ms;
        let unused = self.idle.iter().take_while(|(since, _)| is_unused(*since)).take(EXPIRY_STEP);
        let unused = unused.map(|(_, id)| id.clone()).collect::<Vec<_>>();
        if unused.len() < EXPIRY_STEP {
            self.next_expiry_at = now.mono.saturating_add(self.settings.expiry_check_interval_ms);
        }
        merge_appends(unused.iter().flat_map(|id| self.run_step(id, now, Transaction::forget)).collect())
    }
}

/// Merges the tombstones of ids that expire together into few appends, because requests are rejected while too many appends are pending.
fn merge_appends(effects: Vec<Effect>) -> Vec<Effect> {
    let (mut appends, mut others) = (Vec::<Vec<Record>>::new(), Vec::new());
    for effect in effects {
        match effect {
            Effect::Append(records) => match appends.last_mut().filter(|last| last.len() < EXPIRY_STEP) {
                Some(last) => last.extend(records),
                None => appends.push(records),
            },
            other => others.push(other),
        }
    }
    appends.into_iter().map(Effect::Append).chain(others).collect()
}
