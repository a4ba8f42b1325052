//! The laws of transactions, checked against what is committed in the partitions and what the producers were told.
//!
//! They use neither the decisions of coordinators nor the producer state of replicas. After a loss of records, a partition
//! may abort a committed transaction only if its leader has reported that.

use super::history::History;
use super::law::{Law, holds};
use crate::expiry::Expiry;
use crate::sometimes::Sometimes;
use crate::tally::Tally;
use crate::told::{Told, TransactionName, Who};
use broker_engine::partition::Partition;
use broker_engine::partition::unknown_outcomes::UnknownOutcome;
use bytes::Bytes;
use kafka::records::EndTransactionMarker;
use protocol::batch::{Header, Limits, records};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicId, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The member for which a transaction consumes. The epochs are those of its group's partition of `__consumer_offsets`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Consumer {
    /// Its number and its generation.
    pub(crate) member: (u64, i32),
    /// When it asked for that generation.
    pub(crate) joined_in: Option<LeaderEpoch>,
    /// When the producer took it over, before asking for the group's offset.
    pub(crate) began_in: Option<LeaderEpoch>,
    /// When the producer heard that offset, the group's offsets could only have expired before this time.
    pub(crate) expired_before: Option<Millis>,
}

/// What became of a transaction.
#[derive(Debug, Default)]
struct Fate {
    /// When its producer first asked to commit it.
    commit_asked_at: Option<Millis>,
    /// What a marker, an answer or an offset says.
    outcome: Option<bool>,
    /// Since when somebody outside of the cluster can know that it is committed.
    committed_at: Option<Millis>,
    has_offset: bool,
    /// The partition of `__consumer_offsets` that it has sent offsets to, and its producer's id and epoch then.
    offsets_sent: Option<(u32, (i64, i16))>,
    /// `__transaction_state` has lost records since its offsets were taken.
    may_be_forgotten: bool,
    /// The group for whose member it consumes, and the offset from which it does.
    input: Option<(usize, i64)>,
    consumer: Consumer,
    /// The topic of its second offset.
    second_topic: Option<TopicId>,
    /// How many epochs had been granted when its producer got its own.
    tenure: u64,
    values: Vec<(TopicPartition, u64)>,
}

/// A transaction without a marker, in one partition.
#[derive(Debug, Default)]
struct Open {
    first: u64,
    records: Vec<(u64, u64)>,
}

/// What is committed in a partition.
#[derive(Debug, Default)]
struct Committed {
    /// History is known up to here.
    next: u64,

    is_compacted: bool,
    /// By producer.
    open: BTreeMap<i64, Open>,
    /// First offset of each transaction that has ended, and the offset after its marker.
    ended: Vec<(u64, u64)>,
    /// What readers of committed transactions get at each offset; None: nothing. Records of open ones are missing.
    readable: BTreeMap<u64, Option<u64>>,
    /// In a compacted partition, the key at each offset, and whether it has a value there.
    keys: BTreeMap<u64, (Bytes, bool)>,
    /// Values of transactions, each with the offset after its batch.
    stored: BTreeMap<u64, u64>,
    /// The newest tenure of each transactional id, and its last value.
    newest: BTreeMap<usize, (u64, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct Transactions {
    /// There are any in this run.
    pub(crate) are_on: bool,
    pub(super) expiry: Option<Expiry>,
    /// When each transactional id was last asked for an epoch or a commit that it then gave.
    used_at: BTreeMap<usize, Millis>,
    /// Topics that are deleted now. What is known of them is kept, and has to hold again once they are restored.
    pub(super) deleted: BTreeSet<TopicId>,
    all: BTreeMap<TransactionName, Fate>,
    by_value: BTreeMap<u64, TransactionName>,
    partitions: BTreeMap<TopicPartition, Committed>,
    /// High watermarks and last stable offsets of replicas, by process and slot.
    stable: BTreeMap<(BrokerId, TopicPartition), (Who, u32, u64, u64)>,
    /// Partitions whose logs may have foreign batches.
    foreign: BTreeSet<TopicPartition>,
    pub(super) once_deleted: BTreeSet<TopicId>,
    /// The process that each answer to `InitProducerId` was for, in the order in which they left the coordinators.
    grants: Vec<TransactionName>,
    /// The values that were sent, and whether another process had taken over before the first attempt.
    is_from_zombie: BTreeMap<u64, bool>,
    /// The aborts that leaders have reported because nobody knew the outcome.
    pub(super) reported: Vec<UnknownOutcome>,
    /// Partitions that may have lost markers before `metadata.version` let anybody write them again.
    pub(super) unmarked: BTreeSet<TopicPartition>,
    /// The same for the records of coordinators. Nothing is promised then.
    pub(crate) are_excused: bool,
    /// `__transaction_state` has lost committed records.
    pub(crate) coordinators_went_back: bool,
    tenures_before_loss: u64,
    /// The committed transactions that have consumed each input.
    consumed: BTreeMap<(usize, i64), BTreeSet<TransactionName>>,
    /// The leader epoch in which each partition of `__consumer_offsets` has last lost records.
    offsets_lost_in: BTreeMap<u32, LeaderEpoch>,
}

impl Committed {
    /// The lowest and the highest correct last stable offset of a replica with this high watermark. The lowest counts only
    /// markers below the high watermark, the highest all committed ones. Readers may go as far as an open transaction's first record
    /// that is left. One without any keeps them at the log start, unless `may_forget` says so of its producer and first offset.
    fn stable(&self, start: u64, high_watermark: u64, may_forget: impl Fn(i64, u64) -> bool) -> (u64, u64) {
        let open = self.open.values().map(|open| open.first).min().unwrap_or(u64::MAX).min(high_watermark);
        let later = self.ended.iter().rev().take_while(|(_, end)| *end > high_watermark);
        let least = later.map(|(first, _)| *first).min().unwrap_or(u64::MAX).min(open);
        let limit = |(producer, open): (&i64, &Open)| {
            let first_left = open.records.iter().map(|(offset, _)| *offset).find(|offset| *offset >= start);
            first_left.or_else(|| (!may_forget(*producer, open.first)).then_some(start))
        };
        let most = self.open.iter().filter_map(limit).min().unwrap_or(u64::MAX).min(high_watermark);
        (least.max(start), most.max(start))
    }

    /// Whether compaction has to keep this offset: it has a value, and no later record of its key is committed.
    fn is_latest_value(&self, offset: u64) -> bool {
        let counts = |offset: &u64| self.readable.get(offset).is_some_and(Option::is_some);
        let Some((key, true)) = self.keys.get(&offset).filter(|_| counts(&offset)) else { return false };
        !self.keys.range(offset + 1..).any(|(later, (other, _))| other == key && counts(later))
    }

    /// Compaction may have removed the values of `lost` keys.
    fn note_keys(&mut self, batch: &Bytes, lost: &BTreeSet<Bytes>) {
        let stored = records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok);
        let keys = stored.filter_map(|it| Some((it.offset, (it.record.key?, it.record.value.is_some()))));
        self.keys.extend(keys.filter(|(_, (key, _))| !lost.contains(key)));
    }

    /// Takes in a value of a transaction, in a batch that ends at `end`.
    fn store(&mut self, name: TransactionName, tenure: u64, value: u64, end: u64) -> Result<(), String> {
        let newest = self.newest.entry(name.id).or_default();
        let what = || format!("{name:?} writes {value} below {end} after tenure {}", newest.0);
        holds(Law::ZombiesStayOut, tenure >= newest.0, what)?;
        let before = self.stored.insert(value, end);
        let may_come = before.is_none() && *newest < (tenure, value);
        let what = || format!("{value} of {name:?} is below {end}, and {newest:?} came before");
        holds(Law::StoredOnceInOrder, may_come, what)?;
        *newest = (tenure, value).max(*newest);
        Ok(())
    }
}

impl Transactions {
    /// A coordinator tells a process its epoch.
    pub(crate) fn granted(&mut self, to: TransactionName, tally: &mut Tally) {
        tally.saw_if(self.holder(to.id) > Some(to.worker), Sometimes::ProducerOvertookSuccessor);
        self.grants.push(to);
    }

    /// A request of that time has changed a transactional id.
    pub(crate) fn id_used(&mut self, id: usize, asked_at: Millis) {
        let used_at = self.used_at.entry(id).or_default();
        *used_at = asked_at.max(*used_at);
    }

    /// Checks that an id which is forgotten, and so fences nobody any more, was unused for long enough.
    pub(super) fn judge_expiry(&self, now: Millis, id: usize) -> Result<(), String> {
        let used_at = self.used_at.get(&id).copied().filter(|_| !self.coordinators_went_back && !self.are_excused);
        let what = || format!("transactional id {id} expires, and was used at {used_at:?} ms");
        holds(Law::ZombiesStayOut, used_at.is_none_or(|since| self.may_expire(since, now)), what)
    }

    fn may_expire(&self, since: Millis, now: Millis) -> bool {
        self.expiry.is_some_and(|expiry| expiry.may_expire(since, now))
    }

    /// Whether the offsets that a transaction has committed for a group without members may be gone.
    fn may_lack_offsets(&self, fate: &Fate, now: Millis) -> bool {
        fate.commit_asked_at.is_some_and(|since| self.may_expire(since, now))
    }

    /// Some partition has lost committed records.
    pub(super) fn records_lost(&mut self) {
        self.tenures_before_loss = self.grants.len() as u64;
    }

    /// A partition or the coordinators may have lost the ends of transactions from the tenures below this one.
    fn forgotten_below(&self, history: &History) -> u64 {
        if self.coordinators_went_back || !history.lost.is_empty() { self.tenures_before_loss } else { 0 }
    }

    /// The process that was last given an epoch for a transactional id.
    fn holder(&self, id: usize) -> Option<u64> {
        self.grants.iter().rfind(|name| name.id == id).map(|name| name.worker)
    }

    pub(super) fn sent(&mut self, values: &[u64], tally: &mut Tally) {
        let Some(name) = values.first().and_then(|value| self.by_value.get(value)) else { return };
        let is_zombie = self.holder(name.id) != Some(name.worker);
        tally.saw_if(is_zombie, Sometimes::FormerProducerWrote);
        self.is_from_zombie.entry(values[0]).or_insert(is_zombie);
    }

    pub(crate) fn second_offset_taken(&mut self, name: TransactionName, topic: TopicId) {
        self.all.entry(name).or_default().second_topic = Some(topic);
    }

    /// Checks that a group's second offset is a committed one, and has moved with the first unless its topic was deleted or it has expired.
    pub(crate) fn second_position(
        &mut self,
        now: Millis,
        first: i64,
        (topic, second): (TopicId, i64),
        tally: &mut Tally,
    ) -> Result<(), String> {
        let sender = |offset: i64| self.all.iter().find(|(name, _)| Ok(name.number) == u64::try_from(offset));
        let has_both = sender(first).is_some_and(|(_, fate)| fate.second_topic == Some(topic))
            && !self.once_deleted.contains(&topic);
        tally.saw_if(has_both, Sometimes::SecondOffsetCompared);
        let has_expired = second < 0 && sender(first).is_some_and(|(_, fate)| self.may_lack_offsets(fate, now));
        let what = || format!("a group is at {first} in one topic and at {second} in {topic}");
        holds(Law::TransactionsAreWhole, first == second || !has_both || has_expired || self.are_excused, what)?;
        sender(second)
            .map(|(name, _)| *name)
            .map_or(Ok(()), |name| self.decided(now, name, true, "its second offset counts"))
    }

    /// Records the events of transactions, and ignores all others.
    pub(super) fn observe(&mut self, now: Millis, told: &Told<'_>) -> Result<(), String> {
        match *told {
            _ if self.are_excused => Ok(()),
            Told::TransactionWrites { transaction, at, values } => {
                let fate = self.all.entry(transaction).or_default();
                fate.tenure =
                    self.grants.iter().rposition(|name| name.worker == transaction.worker).unwrap_or(0) as u64;
                fate.values.extend(values.iter().map(|value| (at, *value)));
                self.by_value.extend(values.iter().map(|value| (*value, transaction)));
                Ok(())
            }
            Told::TransactionOffset { transaction } => {
                self.all.entry(transaction).or_default().has_offset = true;
                Ok(())
            }
            Told::TransactionEnds { transaction, commit } => {
                let fate = self.all.entry(transaction).or_default();
                fate.commit_asked_at = fate.commit_asked_at.or(commit.then_some(now));
                Ok(())
            }
            Told::TransactionEnded { transaction, commit } => {
                self.decided(now, transaction, commit, "its producer was told")
            }
            Told::TransactionsPosition { id, offset, asked_at } => self.position(now, id, offset, asked_at),
            Told::StableRead { who, at, from, next, records } => self.read(who, at, from..next, records),
            _ => Ok(()),
        }
    }

    /// Checks that markers, offsets and the producer's answer all agree on a transaction's outcome.
    fn decided(&mut self, now: Millis, name: TransactionName, commit: bool, by: &str) -> Result<(), String> {
        let fate = self.all.entry(name).or_default();
        let what = || format!("{name:?} ends with commit {commit}: {by}. Known before: {fate:?}");
        let may = fate.outcome.is_none_or(|outcome| outcome == commit) && (fate.commit_asked_at.is_some() || !commit);
        holds(Law::TransactionsAreWhole, may || self.are_excused, what)?;
        fate.outcome = Some(commit);
        if commit {
            fate.committed_at.get_or_insert(now);
        }
        let input = fate.input.filter(|_| commit && !self.are_excused);
        if let Some(asked_at) = fate.commit_asked_at.filter(|_| commit) {
            self.id_used(name.id, asked_at);
        }
        let Some(input) = input else { return Ok(()) };
        self.consumed.entry(input).or_default().insert(name);
        let rival = self.consumed[&input].iter().find(|other| **other != name && !self.may_repeat(**other, name));
        let what = || format!("{rival:?} and {name:?} have both consumed offset {} of group {}", input.1, input.0);
        holds(Law::TransactionsAreWhole, rival.is_none(), what)
    }

    /// Whether a loss lets two transactions commit the same input. It may have taken the offset that one has read or sent, or the
    /// generation that keeps their members apart. Or one has found no offset, long enough after the other has committed.
    fn may_repeat(&self, one: TransactionName, other: TransactionName) -> bool {
        let fates = [&self.all[&one], &self.all[&other]];
        let follows_expiry = |earlier: &Fate, later: &Fate| {
            later.input.is_some_and(|(_, offset)| offset < 0)
                && later.consumer.expired_before.is_some_and(|until| self.may_lack_offsets(earlier, until))
        };
        if follows_expiry(fates[0], fates[1]) || follows_expiry(fates[1], fates[0]) {
            return true;
        }
        let are_rivals = fates[0].consumer.member != fates[1].consumer.member;
        fates.iter().any(|fate| {
            let lost_in = fate.offsets_sent.and_then(|(partition, _)| self.offsets_lost_in.get(&partition).copied());
            let Consumer { joined_in, began_in, .. } = fate.consumer;
            fate.input.is_none() || began_in < lost_in || (are_rivals && joined_in < lost_in)
        })
    }

    /// Checks that a group's offset is that of a committed transaction, and not older than the last one known to be committed.
    fn position(&mut self, now: Millis, id: usize, offset: i64, asked_at: Millis) -> Result<(), String> {
        let is_known = |fate: &Fate| fate.has_offset && fate.committed_at.is_some_and(|at| at < asked_at);
        let known = self.all.iter().rfind(|(name, fate)| name.id == id && is_known(fate));
        let has_expired = offset < 0 && known.is_some_and(|(_, fate)| self.may_lack_offsets(fate, now));
        let newest = known.map_or(0, |(name, _)| name.number);
        let number = u64::try_from(offset).unwrap_or_default();
        let what = || format!("the group of id {id} is at {offset}, and transaction {newest} was committed before");
        holds(Law::TransactionsAreWhole, number >= newest || has_expired, what)?;
        self.offset_counts(now, offset)
    }

    /// A transaction goes on from the offset of a member's group. At most one that does so may commit.
    pub(crate) fn consumes(
        &mut self,
        now: Millis,
        name: TransactionName,
        (group, offset): (usize, i64),
        consumer: Consumer,
    ) -> Result<(), String> {
        let fate = self.all.entry(name).or_default();
        (fate.input, fate.consumer) = (Some((group, offset)), consumer);
        self.offset_counts(now, offset)
    }

    fn offset_counts(&mut self, now: Millis, offset: i64) -> Result<(), String> {
        let number = u64::try_from(offset).unwrap_or_default();
        match self.all.keys().find(|name| name.number == number).copied() {
            Some(name) => self.decided(now, name, true, "its offset counts"),
            None => holds(Law::TransactionsAreWhole, number == 0, || format!("nobody has sent offset {offset}")),
        }
    }

    /// No aborted record is read, even in a partition that has lost records and markers.
    pub(super) fn judge_aborted(&self, who: Who, at: TopicPartition, records: &[(u64, u64)]) -> Result<(), String> {
        let mut fates = records.iter().filter_map(|(_, value)| self.all.get_key_value(self.by_value.get(value)?));
        let aborted = fates.find(|(_, fate)| fate.outcome == Some(false) || fate.commit_asked_at.is_none());
        let what = || format!("{at}: broker {} served records of {aborted:?}", who.id);
        holds(Law::ReadersGetTheCommitted, aborted.is_none() || self.are_excused, what)
    }

    fn read(
        &self,
        who: Who,
        at: TopicPartition,
        range: std::ops::Range<u64>,
        records: &[(u64, u64)],
    ) -> Result<(), String> {
        self.judge_aborted(who, at, records)?;
        let Some(known) = self.partitions.get(&at) else { return Ok(()) };

        if known.is_compacted {
            let mut left_out = range.clone().filter(|offset| records.iter().all(|(served, _)| served != offset));
            let missing = left_out.find(|offset| known.is_latest_value(*offset));
            let what = || format!("{at}: broker {} served {range:?} without the latest value at {missing:?}", who.id);
            holds(Law::ReadersGetTheCommitted, missing.is_none(), what)?;
            let wrong = records.iter().find(|(offset, value)| known.readable.get(offset) != Some(&Some(*value)));
            let what = || format!("{at}: broker {} served {wrong:?}, which is aborted or not stable", who.id);
            return holds(Law::ReadersGetTheCommitted, wrong.is_none(), what);
        }
        let mut found = records.iter().copied();
        for offset in range.clone() {
            let expected = known.readable.get(&offset);
            let what = || format!("{at}: broker {} served {offset} of {range:?}, which is not stable", who.id);
            holds(Law::ReadersGetTheCommitted, expected.is_some(), what)?;
            let Some(Some(value)) = expected else { continue };
            let next = found.next();
            let what =
                || format!("{at}: broker {} served {next:?}, and {value} at {offset} comes next in {range:?}", who.id);
            holds(Law::ReadersGetTheCommitted, next == Some((offset, *value)), what)?;
        }
        let more = found.next();
        let what = || format!("{at}: broker {} served {more:?}, which does not count", who.id);
        holds(Law::ReadersGetTheCommitted, more.is_none(), what)
    }

    /// Takes in what was committed since.
    pub(super) fn follow(
        &mut self,
        now: Millis,
        at: TopicPartition,
        history: &History,
        tally: &mut Tally,
    ) -> Result<(), String> {
        let known = self.partitions.entry(at).or_default();
        if known.next >= history.end() {
            return Ok(());
        }
        known.is_compacted = history.is_compacted;
        let lost = super::tables::keys_in(history.lost.iter().filter(|_| known.next == 0));
        let mut ends = Vec::new();
        for batch in history.batches_from(known.next) {
            let Ok(header) = Header::parse(batch) else { continue };

            known.next = header.next_offset();
            if header.attributes.is_control() {
                known.readable.insert(header.base_offset, None);
                let Some(commit) = is_commit(batch) else { continue };
                let Some(open) = known.open.remove(&header.producer_id) else { continue };
                known.ended.push((open.first, header.next_offset()));
                known.readable.extend(open.records.iter().map(|(offset, value)| (*offset, commit.then_some(*value))));
                ends.push((header.producer_id, open, commit));
                continue;
            }
            if known.is_compacted {
                known.note_keys(batch, &lost);
            }
            let stored = records(batch, &Limits::default()).into_iter().flatten().filter_map(Result::ok);
            let stored = stored.map(|stored| {
                let value = crate::process::value_of(&stored.record).unwrap_or(u64::MAX);
                (stored.offset, value)
            });
            if !header.attributes.is_transactional() {
                known.readable.extend(stored.map(|(offset, value)| (offset, Some(value))));
                continue;
            }
            let first = header.base_offset;
            for (offset, value) in stored {
                let open = known.open.entry(header.producer_id).or_insert(Open { first, records: Vec::new() });
                open.records.push((offset, value));
                let Some(name) = self.by_value.get(&value) else { continue };
                let (tenure, is_zombie) = (self.all[name].tenure, self.is_from_zombie.get(&value) == Some(&true));
                let what =
                    || format!("{at}: {value} of {name:?} is stored, and was sent after its successor had begun");
                holds(Law::ZombiesStayOut, !is_zombie, what)?;
                known.store(*name, tenure, value, header.next_offset()).map_err(|e| format!("{e}, in {at}"))?;
            }
        }
        self.judge_markers(now, at, history, ends, tally)
    }

    /// `ends` has the producer, the records and the outcome of each.
    fn judge_markers(
        &mut self,
        now: Millis,
        at: TopicPartition,
        history: &History,
        ends: Vec<(i64, Open, bool)>,
        tally: &mut Tally,
    ) -> Result<(), String> {
        for (producer, open, commit) in ends {
            let names_it = |it: &UnknownOutcome| {
                let mut left = open.records.iter().filter(|(offset, _)| *offset >= history.trimmed_to);
                (it.at, it.producer) == (at, producer) && left.all(|(offset, _)| it.offsets.contains(offset))
            };
            let mut writers = open.records.iter().filter_map(|(_, value)| self.by_value.get(value));
            let may_be_forgotten = writers.all(|name| self.all[name].tenure < self.forgotten_below(history));
            if !commit && may_be_forgotten && self.reported.iter().any(names_it) {
                continue;
            }
            if open.first < history.trimmed_to {
                tally.sometimes(Sometimes::OpenTransactionTrimmed);
            }
            if history.is_compacted {
                tally.sometimes(Sometimes::TransactionInCompactedTopic);
            }
            let names = open.records.iter().filter_map(|(_, value)| self.by_value.get(value).copied());
            let names: BTreeSet<_> = names.collect();
            let what = || format!("{at}: one marker ends {names:?}");
            holds(Law::TransactionsAreWhole, names.len() <= 1, what)?;
            for name in names {
                self.decided(now, name, commit, &format!("its marker in {at}"))?;
            }
        }
        Ok(())
    }

    /// Looks at the last stable offset of a replica.
    pub(super) fn look(&mut self, who: Who, partition: &Partition, history: &History) -> Result<(), String> {
        let (at, slot, replica) = (partition.at(), partition.instance().slot, partition.replica());
        self.foreign.extend(replica.foreign().has_foreign_epochs().then_some(at));
        // If a cut or a reset fails halfway, the replica never learns of it, and the log no longer tells whether the replica is astray.
        let is_poisoned = partition.log().is_poisoned();
        if is_poisoned && history.fork.is_some() && !self.stable.contains_key(&(who.id, at)) {
            return Ok(());
        }
        let start = if is_poisoned { replica.wire_state().log_start } else { partition.log().start_offset() };
        if replica.lacks_producers() {
            let what = || format!("{at}: broker {} has a last stable offset without its transactions", who.id);
            return holds(Law::StableOffsetIsRight, replica.wire_state().last_stable.is_none(), what);
        }
        let (high_watermark, found) = (replica.high_watermark(), replica.last_stable_offset());
        let before = self.stable.insert((who.id, at), (who, slot, high_watermark, found));

        // An empty log may begin anew a little lower.
        let before = before.filter(|before| (before.0, before.1) == (who, slot) && before.2 <= high_watermark);
        let before = before.map_or(0, |before| before.3);
        let what = || format!("{at}: the last stable offset of broker {} went from {before} to {found}", who.id);
        holds(Law::StableOffsetIsRight, found >= before, what)?;

        let Some(known) = self.partitions.get(&at) else { return Ok(()) };
        let may_forget = |producer: i64, first: u64| {
            let mut lost = history.lost.iter().filter_map(|batch| Header::parse(batch).ok());
            self.foreign.contains(&at) || lost.any(|lost| lost.producer_id == producer && lost.base_offset > first)
        };
        let (least, most) = known.stable(start, high_watermark, may_forget);

        let what =
            || format!("{at}: the last stable offset of broker {} is {found}, right is {least} to {most}", who.id);
        holds(Law::StableOffsetIsRight, (least..=most).contains(&found), what)
    }

    /// Stops checking a partition, and the records that transactions have written to it.
    pub(super) fn give_up(&mut self, at: TopicPartition) {
        self.partitions.remove(&at);
        self.forget_values(at, |_| true);
    }

    /// Transactions may commit without these values.
    pub(super) fn forget_values(&mut self, at: TopicPartition, is_lost: impl Fn(u64) -> bool) {
        self.all.values_mut().for_each(|fate| fate.values.retain(|(there, value)| *there != at || !is_lost(*value)));
    }

    /// A partition's history has forked, and is taken in anew.
    pub(super) fn forked(&mut self, at: TopicPartition) {
        self.partitions.remove(&at);
        self.stable.retain(|(_, there), _| *there != at);
    }

    pub(crate) fn offsets_sent(&mut self, name: TransactionName, partition: u32, producer: (i64, i16)) {
        self.all.entry(name).or_default().offsets_sent = Some((partition, producer));
    }

    /// This partition of `__consumer_offsets` has lost records, so its groups may lack the offsets that were sent so far.
    pub(super) fn forget_offsets(&mut self, partition: u32, epoch: LeaderEpoch) {
        self.offsets_lost_in.insert(partition, epoch);
        for fate in self.all.values_mut().filter(|fate| fate.offsets_sent.is_some_and(|(to, _)| to == partition)) {
            (fate.has_offset, fate.second_topic) = (false, None);
        }
    }

    /// `__transaction_state` has lost committed records.
    pub(super) fn outcomes_lost(&mut self) {
        self.coordinators_went_back = true;
        self.all.values_mut().for_each(|fate| fate.may_be_forgotten = fate.has_offset);
    }

    /// A broker reports that it discards the pending offsets of this producer epoch. That is an excuse only if outcomes were lost.
    pub(crate) fn offsets_discarded(&mut self, producer: (i64, i16)) {
        let is_named = |fate: &Fate| fate.offsets_sent.is_some_and(|(_, by)| by == producer);
        for fate in self.all.values_mut().filter(|fate| self.coordinators_went_back && is_named(fate)) {
            fate.input = None;
            if fate.may_be_forgotten {
                (fate.has_offset, fate.second_topic) = (false, None);
            }
        }
    }

    /// Whether a transaction may still commit, and its partition has no reason to forget its batches.
    pub(crate) fn goes_on(&self, name: TransactionName, at: TopicPartition) -> bool {
        self.holder(name.id) == Some(name.worker)
            && self.all.get(&name).is_some_and(|fate| fate.outcome.is_none())
            && self.are_judged_in(at)
            && !self.once_deleted.contains(&at.topic)
    }

    /// Whether transactions have to end in this partition, with their own outcomes.
    pub(crate) fn are_judged_in(&self, at: TopicPartition) -> bool {
        !self.are_excused && !self.unmarked.contains(&at)
    }

    fn live(&self) -> impl Iterator<Item = (&TopicPartition, &Committed)> {
        self.partitions.iter().filter(|(at, _)| !self.deleted.contains(&at.topic) && self.are_judged_in(**at))
    }

    /// Everything has healed and nobody writes any more.
    /// `is_stuck`: coordinators need a partition that has no sound copy.
    pub(crate) fn settled(&self, is_stuck: bool) -> Result<(), String> {
        for (at, known) in self.live() {
            let what = || format!("{at}: nobody ends {:?}", known.open);
            holds(Law::TransactionsEnd, is_stuck || known.open.is_empty(), what)?;
        }
        for (name, fate) in &self.all {
            for (at, value) in fate.values.iter().filter(|(at, _)| !self.deleted.contains(&at.topic)) {
                let Some(known) = self.partitions.get(at).filter(|_| self.are_judged_in(*at)) else { continue };
                let (commit, stored) = (fate.outcome == Some(true), known.stored.contains_key(value));
                let what = || format!("{at}: {value} of {name:?} is missing, and that is committed");
                holds(Law::TransactionsAreWhole, stored || !commit, what)?;
            }
        }
        Ok(())
    }

    /// Partitions in which a transaction is open.
    pub(crate) fn open(&self) -> Vec<TopicPartition> {
        let open = self.live().filter(|(_, known)| !known.open.is_empty());
        open.map(|(at, _)| *at).collect()
    }
}

/// Whether a marker commits or aborts its transaction. None: the batch holds no marker.
pub(crate) fn is_commit(batch: &Bytes) -> Option<bool> {
    let record = records(batch, &Limits::default()).ok()?.next()?.ok()?.record;
    EndTransactionMarker::read(&record.key?, &record.value?).ok()?.map(|marker| marker.commit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_a_group_commit_each_input_once() {
        let mut laws = Transactions::default();
        let mut run = |number, from, commit| {
            let transaction = TransactionName { number, id: 0, worker: number };
            laws.consumes(0, transaction, (0, from), Consumer::default())?;
            laws.observe(0, &Told::TransactionEnds { transaction, commit })?;
            laws.observe(0, &Told::TransactionEnded { transaction, commit })
        };
        assert_eq!([run(1, -1, false), run(2, -1, true), run(3, 2, true)], [Ok(()), Ok(()), Ok(())]);
        assert!(run(4, 2, true).is_err_and(|error| error.contains("both consumed")));
        assert!(run(5, 1, false).is_err_and(|error| error.contains("its offset counts")));
    }

    #[test]
    fn an_id_and_its_offset_may_expire_only_long_enough_after_the_last_commit() {
        let expiry = Some(Expiry { after_ms: 3_000, drift: 0 });
        let mut laws = Transactions { expiry, ..Transactions::default() };
        let transaction = TransactionName { number: 1, id: 0, worker: 1 };
        assert_eq!(laws.observe(0, &Told::TransactionOffset { transaction }), Ok(()));
        assert_eq!(laws.observe(1_000, &Told::TransactionEnds { transaction, commit: true }), Ok(()));
        assert_eq!(laws.observe(1_500, &Told::TransactionEnded { transaction, commit: true }), Ok(()));
        for (now, is_due) in [(3_900, false), (4_000, true)] {
            assert_eq!([laws.judge_expiry(now, 0).is_ok(), laws.position(now, 0, -1, now).is_ok()], [is_due; 2]);
        }
    }

    #[test]
    fn a_group_begins_anew_only_if_its_offsets_may_have_expired_long_enough_after_the_first_commit() {
        for (expired_before, is_excused) in [(None, false), (Some(3_900), false), (Some(4_000), true)] {
            let expiry = Some(Expiry { after_ms: 3_000, drift: 0 });
            let mut laws = Transactions { expiry, ..Transactions::default() };
            let passes = [(1, 1_000, None), (2, 9_000, expired_before)].map(|(number, now, expired_before)| {
                let transaction = TransactionName { number, id: 0, worker: number };
                let consumer = Consumer { expired_before, ..Consumer::default() };
                assert_eq!(laws.consumes(now, transaction, (0, -1), consumer), Ok(()));
                assert_eq!(laws.observe(now, &Told::TransactionEnds { transaction, commit: true }), Ok(()));
                laws.observe(now, &Told::TransactionEnded { transaction, commit: true }).is_ok()
            });
            assert_eq!(passes, [true, is_excused], "{expired_before:?}");
        }
    }

    #[test]
    fn a_loss_of_offsets_excuses_only_transactions_and_rival_generations_from_before_it() {
        // Each has its member, and the epochs in which that joined and in which it began.
        for (first, second, is_excused) in [
            ((1, 0, 0), (1, 0, 1), true),
            ((1, 0, 1), (2, 1, 1), true),
            ((1, 0, 1), (1, 0, 1), false),
            ((1, 1, 1), (2, 1, 1), false),
        ] {
            let mut laws = Transactions::default();
            laws.forget_offsets(0, LeaderEpoch(1));
            let passes = [(1, first), (2, second)].map(|(number, (member, joined, began))| {
                let transaction = TransactionName { number, id: 0, worker: number };
                let (joined_in, began_in) = (Some(LeaderEpoch(joined)), Some(LeaderEpoch(began)));
                let consumer = Consumer { member: (member, 1), joined_in, began_in, expired_before: None };
                assert_eq!(laws.consumes(0, transaction, (0, -1), consumer), Ok(()));
                laws.offsets_sent(transaction, 0, (7, 0));
                assert_eq!(laws.observe(0, &Told::TransactionEnds { transaction, commit: true }), Ok(()));
                laws.observe(0, &Told::TransactionEnded { transaction, commit: true }).is_ok()
            });
            assert_eq!(passes, [true, is_excused], "{first:?}, {second:?}");
        }
    }

    #[test]
    fn a_committed_offset_is_lost_only_with_its_own_partition_or_by_a_reported_discard_after_a_loss() {
        for (forked, loses_outcomes, reported, is_excused) in
            [(0, false, 8, true), (1, true, 7, true), (1, true, 8, false), (1, false, 7, false)]
        {
            let (mut laws, transaction) = (Transactions::default(), TransactionName { number: 1, id: 0, worker: 1 });
            laws.offsets_sent(transaction, 0, (7, 0));
            assert_eq!(laws.observe(0, &Told::TransactionOffset { transaction }), Ok(()));
            assert_eq!(laws.observe(0, &Told::TransactionEnds { transaction, commit: true }), Ok(()));
            assert_eq!(laws.observe(0, &Told::TransactionEnded { transaction, commit: true }), Ok(()));
            laws.forget_offsets(forked, LeaderEpoch(1));
            if loses_outcomes {
                laws.outcomes_lost();
            }
            laws.offsets_discarded((reported, 0));
            assert_eq!(laws.position(2, 0, -1, 1).is_ok(), is_excused);
        }
    }
}
