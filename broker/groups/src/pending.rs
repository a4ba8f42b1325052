//! Transactional offset commits. They are pending until the transaction's marker arrives, which commits or discards them.
//!
//! A marker arrives only if the transaction coordinator knows that the transaction has written here. So a transaction's
//! first offsets require a confirmation from that coordinator, and no marker for the producer may have arrived since
//! the confirmation was requested. Markers are tracked only in memory, so after a failover the new group coordinator
//! asks for a new confirmation.
//!
//! Under `transaction.version` 1 the confirmation and the marker have the transaction's number, and the offsets are stored under it. So they
//! never join those of another transaction, whatever either log has lost.
//!
//! A request that its client has given up may still arrive, and would replace newer offsets. Its connection is then older than the producer's
//! newest one, than an abort that has kept the epoch, or than this coordinator. The last two are also true of ordinary requests, so they
//! count only for clients that retry.

use crate::change::Change;
use crate::group::Group;
use crate::limits::MARKERS_MAX;
use crate::step::Step;
use crate::topics::Topic;
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::ids::{ConnectionId, Millis};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use uuid::Uuid;

/// The first version of TxnOffsetCommit that KafkaJS does not send. That client does not retry after `COORDINATOR_NOT_AVAILABLE`.
const RETRIED_SINCE: i16 = 2;
/// The first version of TxnOffsetCommit whose producers have a new epoch for each transaction.
const OWN_EPOCH_SINCE: i16 = 5;

/// Ends a producer's transaction in one partition of `__consumer_offsets`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Marker {
    pub producer: i64,
    pub epoch: i16,
    /// The epoch of the transaction coordinator. Markers with an older one are rejected.
    pub coordinator_epoch: i32,
    /// True for a commit marker, false for an abort marker.
    pub commit: bool,
    /// Whether `epoch` is above that of the transaction, as under `transaction.version` 2.
    pub bumps_epoch: bool,
    /// The number of its transaction, if that has one.
    pub number: Option<u64>,
}

/// A token that permits a transaction's first offset commit. The caller may use it only if it verified the transaction
/// with the transaction coordinator after the token was issued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Confirmation {
    /// Identifies the group coordinator that issued the token.
    coordinator: u64,
    /// The number of markers received when the token was issued. A later marker may have ended the transaction.
    markers: u64,
    pub(crate) number: Option<u64>,
}

impl Confirmation {
    /// Adds the transaction's number from the answer of its coordinator.
    #[must_use]
    pub fn with_number(self, number: Option<u64>) -> Self {
        Self { number, ..self }
    }
}

/// The offsets of one group that wait for the marker of one transaction.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PendingOffsets {
    pub group: String,
    pub producer: i64,
    pub epoch: i16,
    pub number: Option<u64>,
    /// When the newest was sent, ms since 1970. This tells them from those of a later transaction with the same epoch.
    pub sent_ms: i64,
    /// They can no longer be committed, and only wait for that to be reported.
    pub is_discarded: bool,
}

/// Whose pending offsets these are, and of which topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Pending {
    pub(crate) producer: i64,
    pub(crate) epoch: i16,
    pub(crate) number: Option<u64>,
    pub(crate) is_discarded: bool,
    pub(crate) topic: String,
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let number = self.number.map(|number| format!("#{number}")).unwrap_or_default();
        let mark = if self.is_discarded { "!" } else { "" };
        write!(f, "{}:{}{number}{mark}:{}", self.producer, self.epoch, self.topic)
    }
}

impl Pending {
    /// Reads what [`fmt::Display`] writes.
    pub(crate) fn read(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, ':');
        let (producer, transaction) = (parts.next()?.parse().ok()?, parts.next()?);
        let (transaction, is_discarded) =
            transaction.strip_suffix('!').map_or((transaction, false), |rest| (rest, true));
        let (epoch, number) = match transaction.split_once('#') {
            Some((epoch, number)) => (epoch, Some(number.parse().ok()?)),
            None => (transaction, None),
        };
        Some(Self { producer, epoch: epoch.parse().ok()?, number, is_discarded, topic: parts.next()?.to_owned() })
    }

    fn first_of(producer: i64) -> Self {
        Self { producer, epoch: i16::MIN, number: None, is_discarded: false, topic: String::new() }
    }

    fn is_ended_by(&self, marker: &Marker) -> bool {
        let is_of_another = self.number.zip(marker.number).is_some_and(|(own, ended)| own != ended);
        !self.is_discarded
            && !is_of_another
            && (self.epoch < marker.epoch || self.epoch == marker.epoch && !marker.bumps_epoch)
    }
}

#[derive(Debug)]
struct LastMarker {
    /// The marker's position among all markers that this coordinator has received.
    number: u64,
    coordinator_epoch: i32,
}

/// The transactional state of one coordinator's groups: pending offsets and recent markers.
#[derive(Debug)]
pub(crate) struct Transactions {
    coordinator: u64,
    /// Groups with pending offsets, by producer.
    open: BTreeMap<i64, BTreeSet<String>>,
    /// How many markers have come.
    markers: u64,
    last: BTreeMap<i64, LastMarker>,
    /// The newest marker of those that are no longer in `last`.
    forgotten: u64,
    /// Each producer's highest epoch, and when the newest connection was accepted on which it has sent offsets in that epoch.
    connections: BTreeMap<i64, (i16, Millis)>,
    /// The epoch and time of each producer's last abort that has kept its epoch.
    aborts: BTreeMap<i64, (i16, Millis)>,
    /// When this coordinator took over.
    pub(crate) loaded_at: Millis,
}

impl Transactions {
    /// `coordinator`: a random number.
    pub(crate) fn new(coordinator: u64) -> Self {
        Self {
            coordinator,
            open: BTreeMap::new(),
            markers: 0,
            last: BTreeMap::new(),
            forgotten: 0,
            connections: BTreeMap::new(),
            aborts: BTreeMap::new(),
            loaded_at: 0,
        }
    }

    /// Notes the connection on which a producer sends offsets. Returns false if they may be outdated. `is_open`: its transaction has
    /// offsets in the group already.
    pub(crate) fn admit(
        &mut self,
        (producer, epoch): (i64, i16),
        connection: ConnectionId,
        version: i16,
        is_open: bool,
    ) -> bool {
        let at = connection.accepted_at;
        let predates_abort = self.aborts.get(&producer).is_some_and(|&(of, aborted_at)| of == epoch && at < aborted_at);
        // An earlier coordinator may have seen offsets or an abort of this epoch.
        let may_be_inherited = !self.connections.contains_key(&producer) && (is_open || version < OWN_EPOCH_SINCE);
        let retries = version >= RETRIED_SINCE || connection.is_known_to_retry;
        if retries && (predates_abort || (may_be_inherited && at < self.loaded_at)) {
            return false;
        }
        let used = (epoch, at);
        let newest = self.connections.entry(producer).or_insert(used);
        *newest = used.max(*newest);
        // An older epoch is fenced, and must not be told to retry.
        used == *newest || epoch < newest.0
    }

    /// Returns `None` if `confirmation` allows the producer's transaction to start committing offsets. Otherwise
    /// returns a new token to confirm.
    pub(crate) fn needs(&self, producer: i64, confirmation: Option<Confirmation>) -> Option<Confirmation> {
        let last = self.last.get(&producer).map_or(self.forgotten, |last| last.number);
        let holds = |given: Confirmation| given.coordinator == self.coordinator && given.markers >= last;
        let needed = Confirmation { coordinator: self.coordinator, markers: self.markers, number: None };
        (!confirmation.is_some_and(holds)).then_some(needed)
    }

    /// The group may have pending offsets of this producer.
    pub(crate) fn opened(&mut self, producer: i64, group: &str) {
        self.open.entry(producer).or_default().insert(group.to_owned());
    }

    /// The group has no pending offsets of this producer any more.
    pub(crate) fn closed(&mut self, producer: i64, group: &str) {
        if self.open.get_mut(&producer).is_some_and(|groups| groups.remove(group) && groups.is_empty()) {
            self.open.remove(&producer);
        }
    }

    /// Each producer with each group that may have pending offsets of it.
    pub(crate) fn open(&self) -> impl Iterator<Item = (i64, &String)> {
        self.open.iter().flat_map(|(producer, groups)| groups.iter().map(|group| (*producer, group)))
    }

    /// Records a marker, and returns the groups that may have pending offsets of its producer. Fails if the marker is
    /// from a fenced transaction coordinator.
    pub(crate) fn marked(&mut self, marker: &Marker, now: Millis) -> Result<BTreeSet<String>, KafkaError> {
        let Marker { producer, coordinator_epoch, .. } = *marker;
        if self.last.get(&producer).is_some_and(|last| coordinator_epoch < last.coordinator_epoch) {
            return Err(KafkaError::TransactionCoordinatorFenced);
        }
        if !marker.commit && !marker.bumps_epoch {
            // A client can abort while its offsets are under way, and nothing in them tells that transaction from the next.
            let last = self.aborts.entry(producer).or_insert((marker.epoch, now));
            *last = (marker.epoch, now).max(*last);
        }
        self.markers += 1;
        self.last.insert(producer, LastMarker { number: self.markers, coordinator_epoch });
        if self.last.len() > MARKERS_MAX {
            self.forget();
        }
        Ok(self.open.remove(&producer).unwrap_or_default())
    }

    /// Forgets the older half of the markers.
    fn forget(&mut self) {
        let mut numbers = self.last.values().map(|last| last.number).collect::<Vec<_>>();
        let (_, middle, _) = numbers.select_nth_unstable(MARKERS_MAX / 2);
        self.forgotten = *middle;
        self.last.retain(|_, last| last.number > self.forgotten);
        self.connections.retain(|producer, _| self.last.contains_key(producer) || self.open.contains_key(producer));
        self.aborts.retain(|producer, _| self.last.contains_key(producer) || self.open.contains_key(producer));
    }
}

/// Converts a transactional commit into a plain OffsetCommit request, which has the same fields.
pub(crate) fn as_commit(request: TxnOffsetCommitRequest) -> OffsetCommitRequest {
    let partition = |partition: TxnOffsetCommitRequestPartition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    };
    let topic = |topic: TxnOffsetCommitRequestTopic| OffsetCommitRequestTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    OffsetCommitRequest {
        group_id: request.group_id,
        generation_id_or_member_epoch: request.generation_id_or_member_epoch,
        member_id: request.member_id,
        group_instance_id: request.group_instance_id,
        topics: request.topics.into_iter().map(topic).collect(),
        ..Default::default()
    }
}

/// Converts the response to [`as_commit`] back into a TxnOffsetCommit response.
pub(crate) fn as_answer(response: OffsetCommitResponse) -> TxnOffsetCommitResponse {
    let partition = |partition: OffsetCommitResponsePartition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: partition.error_code,
    };
    let topic = |topic: OffsetCommitResponseTopic| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic.partitions.into_iter().map(partition).collect(),
    };
    let topics = response.topics.into_iter().map(topic).collect();
    TxnOffsetCommitResponse { topics, ..Default::default() }
}

impl Group {
    /// The pending offsets of this producer.
    fn pending_of(&self, producer: i64) -> impl Iterator<Item = (&Pending, &BTreeMap<i32, OffsetCommitValue>)> {
        self.pending.range(Pending::first_of(producer)..).take_while(move |(of, _)| of.producer == producer)
    }

    /// Whether it has pending offsets of this producer in this epoch: its transaction is open here. Those with a number do not count,
    /// since only the transaction's coordinator knows whether that is still the current one.
    pub(crate) fn is_in_transaction(&self, producer: i64, epoch: i16) -> bool {
        self.pending_of(producer).any(|(of, _)| of.epoch == epoch && of.number.is_none() && !of.is_discarded)
    }

    /// The producers that have pending offsets.
    pub(crate) fn producers(&self) -> impl Iterator<Item = i64> {
        self.pending.keys().map(|of| of.producer)
    }

    /// Whether an open transaction has a pending offset for the partition.
    pub(crate) fn is_unstable(&self, topic: Topic<'_>, partition: i32) -> bool {
        self.pending_for(topic.id, partition).next().is_some()
    }

    /// Discards the partition's pending offsets when its offset is committed or deleted outside a transaction. The
    /// pending offsets are older, and must not override that later.
    pub(crate) fn supersede(&mut self, step: &mut Step<'_>, topic: &str, partition: i32) {
        let older = step.topics.by_name(topic).into_iter().flat_map(|topic| self.pending_for(topic.id, partition));
        for of in older.map(|(of, _)| of.clone()).collect::<Vec<_>>() {
            self.write(step, Change::Pending(of, partition, None));
        }
    }

    /// The transactions of a producer that have pending offsets, oldest first. `name` is the group's.
    pub(crate) fn list_pending(&self, name: &str, producer: i64) -> Vec<PendingOffsets> {
        let mut newest = BTreeMap::new();
        for (of, offsets) in self.pending_of(producer) {
            let sent_ms = newest.entry((of.epoch, of.number, of.is_discarded)).or_insert(i64::MIN);
            *sent_ms = offsets.values().map(|value| value.commit_timestamp).fold(*sent_ms, i64::max);
        }
        let listed = |((epoch, number, is_discarded), sent_ms)| PendingOffsets {
            group: name.to_owned(),
            producer,
            epoch,
            number,
            sent_ms,
            is_discarded,
        };
        newest.into_iter().map(listed).collect()
    }

    /// The transactions with a pending offset for a partition, each with the timestamp of that.
    pub(crate) fn pending_for(&self, topic: Uuid, partition: i32) -> impl Iterator<Item = (&Pending, i64)> {
        self.pending.iter().filter_map(move |(of, offsets)| {
            offsets.get(&partition).filter(|value| value.topic_id == topic).map(|value| (of, value.commit_timestamp))
        })
    }

    /// Stores a pending offset. The timestamps of a partition's pending offsets show their order, whatever the coordinators' clocks do.
    pub(crate) fn add_pending(
        &mut self,
        step: &mut Step<'_>,
        of: Pending,
        partition: i32,
        mut value: OffsetCommitValue,
    ) {
        let others = self.pending_for(value.topic_id, partition).filter(|(other, _)| **other != of);
        value.commit_timestamp = others.map(|(_, sent)| sent.saturating_add(1)).fold(value.commit_timestamp, i64::max);
        self.write(step, Change::Pending(of, partition, Some(value)));
    }

    /// Lets a pending offset count, and discards those that were sent before it. Their markers may still come, and must not set the group back.
    /// Its retention begins now, however long it was pending.
    fn commit_pending(&mut self, step: &mut Step<'_>, topic: &str, partition: i32, value: OffsetCommitValue) {
        let older = self.pending_for(value.topic_id, partition).filter(|(_, sent)| *sent < value.commit_timestamp);
        for of in older.map(|(of, _)| of.clone()).collect::<Vec<_>>() {
            self.write(step, Change::Pending(of, partition, None));
        }
        let commit_timestamp = value.commit_timestamp.max(step.now.latest);
        self.place(step, topic, partition, OffsetCommitValue { commit_timestamp, ..value });
    }

    fn listed_as(&self, pending: &PendingOffsets) -> Vec<(Pending, BTreeMap<i32, OffsetCommitValue>)> {
        let wanted = (pending.epoch, pending.number, pending.is_discarded);
        let found =
            self.pending_of(pending.producer).filter(|(of, _)| (of.epoch, of.number, of.is_discarded) == wanted);
        found.map(|(of, offsets)| (of.clone(), offsets.clone())).collect()
    }

    /// Rules out that these offsets are ever committed. They stay listed, and their partitions unstable, until they are ended.
    pub(crate) fn discard_pending(&mut self, step: &mut Step<'_>, pending: &PendingOffsets) {
        for (of, offsets) in self.listed_as(pending).into_iter().filter(|(of, _)| !of.is_discarded) {
            for (partition, value) in offsets {
                self.write(step, Change::Pending(Pending { is_discarded: true, ..of.clone() }, partition, Some(value)));
                self.write(step, Change::Pending(of.clone(), partition, None));
                step.may_split();
            }
        }
    }

    /// Ends a transaction whose marker is lost.
    pub(crate) fn end_pending(&mut self, step: &mut Step<'_>, pending: &PendingOffsets, commit: bool) {
        for (of, offsets) in self.listed_as(pending) {
            for (partition, value) in offsets {
                if commit && !of.is_discarded {
                    self.commit_pending(step, &of.topic, partition, value);
                }
                self.write(step, Change::Pending(of.clone(), partition, None));
                step.may_split();
            }
        }
    }

    /// Commits or discards the pending offsets of a transaction.
    pub(crate) fn end_transaction(&mut self, step: &mut Step<'_>, marker: &Marker) {
        let ended = self.pending_of(marker.producer).filter(|(of, _)| of.is_ended_by(marker));
        let ended = ended.flat_map(|(of, offsets)| offsets.iter().map(move |(at, value)| (of, *at, value)));
        let ended = ended.map(|(of, partition, value)| (of.clone(), partition, value.clone())).collect::<Vec<_>>();
        let own_epoch = marker.epoch.saturating_sub(marker.bumps_epoch.into());
        for (of, partition, value) in ended {
            // Offsets of an earlier epoch have lost their own marker. They wait for its replacement, unless these make them obsolete.
            if of.epoch < own_epoch && step.settings.replaces_markers {
                continue;
            }
            if marker.commit && of.epoch == marker.epoch.saturating_sub(marker.bumps_epoch.into()) {
                self.commit_pending(step, &of.topic, partition, value);
            }
            self.write(step, Change::Pending(of, partition, None));
            step.may_split();
        }
    }
}
