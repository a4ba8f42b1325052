//! Routes the markers of ended transactions to partition leaders: which broker gets which markers next, and which must
//! be resent. A marker goes to its topic's id, whatever name that has by then, and waits while the topic can be restored.
//!
//! Under `transaction.version` 1, a delayed marker could also end the producer's next transaction. So whenever markers
//! may still be in flight after their call was abandoned, later markers get a higher coordinator epoch. A partition
//! that has written one of the later markers refuses the delayed ones. If no higher epoch is left, the producer is fenced instead.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::{ApiError, Effect};
use protocol::ids::{BatchNo, BrokerId, LeaderEpoch, Millis, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use transactions::{MarkerId, Partition, notes, topic_ids};

use crate::decider::{Marks, TransactionJobDone};
use crate::limits::{MARKER_CALLS_APART, MARKER_CALLS_MAX, MARKER_RETRY_MS, MARKERS_PER_CALL_MAX};

/// Bits of a marker's coordinator epoch that count failed calls. The others are the leader epoch of the coordinator.
const FAILURE_BITS: u32 = 12;

/// From this leader epoch on, only [`LATE_FAILURE_BITS`] count failed calls. Every failover adds tens of thousands to the leader epoch,
/// and a coordinator epoch that no longer rises makes timeouts fence producers. This makes it last for 150 failovers instead of 17.
const LATE_EPOCH: u32 = 3 << 17;
const LATE_FAILURE_BITS: u32 = 7;

/// A partition that lacks its marker.
#[derive(Debug, Clone)]
struct Missing {
    marks: Arc<Marks>,
    /// Its place in `marks.partitions`.
    place: usize,
}

impl Missing {
    fn partition(&self) -> &Partition {
        &self.marks.partitions[self.place]
    }

    /// Its topic, which may be deleted.
    fn topic<'a>(&self, image: &'a MetadataImage) -> Option<&'a Topic> {
        let Partition { topic, topic_id, .. } = self.partition();
        topic_id.map_or_else(|| image.topics.by_name(topic), |id| image.topics.get(id))
    }
}

/// Markers for partitions that one broker leads.
#[derive(Debug)]
pub struct Call {
    /// The broker.
    pub to: BrokerId,
    /// What it is asked.
    pub request: WriteTxnMarkersRequest,
    /// Each with the name that its topic has in the request.
    missing: Vec<(Missing, String)>,
}

impl Call {
    /// The transactions that wait for its answer.
    pub fn transactions(&self) -> impl Iterator<Item = &Marks> {
        by_transaction(&self.missing).map(|of_transaction| &*of_transaction[0].0.marks)
    }
}

/// The markers that one coordinator still has to deliver.
#[derive(Debug)]
pub struct Markers {
    /// The epoch of the coordinator.
    leader_epoch: LeaderEpoch,
    /// The number of abandoned calls whose markers may still be in flight.
    failures: u32,
    /// Partitions whose leader has to be looked up.
    unsorted: VecDeque<Missing>,
    /// Partitions grouped by their leader, according to the image with the batch number `image`.
    sorted: BTreeMap<BrokerId, VecDeque<Missing>>,
    image: BatchNo,
    /// Markers that could not be written, in the order of their retry times.
    later: VecDeque<(Millis, Missing)>,
    /// Markers for deleted topics that can be restored.
    deferred: BTreeMap<TopicId, Vec<Missing>>,
    /// How many calls of each broker are under way.
    calls: BTreeMap<BrokerId, usize>,
    /// Reports for the next call of [`Self::next`].
    unguarded: Vec<TransactionJobDone>,
}

impl Markers {
    /// For the coordinator that leads its partition in this epoch.
    pub fn new(leader_epoch: LeaderEpoch) -> Self {
        Self {
            leader_epoch,
            failures: 0,
            unsorted: VecDeque::new(),
            sorted: BTreeMap::new(),
            image: BatchNo(0),
            later: VecDeque::new(),
            deferred: BTreeMap::new(),
            calls: BTreeMap::new(),
            unguarded: Vec::new(),
        }
    }

    /// Takes the markers of a transaction.
    pub fn add(&mut self, marks: Marks) {
        self.check_guard(&marks, false);
        let marks = Arc::new(marks);
        let missing = (0..marks.partitions.len()).map(|place| Missing { marks: Arc::clone(&marks), place });
        self.unsorted.extend(missing);
    }

    /// Discards all pending markers. Calls in flight are abandoned, which counts as a failure.
    pub fn end(&mut self) {
        *self = Self { failures: self.failures.saturating_add(1), ..Self::new(self.leader_epoch) };
    }

    /// When [`Self::next`] has something to do, if nothing else happens.
    pub fn due(&self) -> Option<Millis> {
        self.later.front().map(|(at, _)| *at)
    }

    /// Whether markers wait for another call or for a restore, so that a new image matters to them.
    pub fn are_waiting(&self) -> bool {
        !self.sorted.is_empty() || !self.deferred.is_empty()
    }

    /// The calls to begin now, the markers that are deferred, and the partitions that need none: they are gone for good, or another
    /// cluster owns them.
    pub fn next(&mut self, image: &MetadataImage, now: Millis) -> (Vec<Call>, Vec<TransactionJobDone>) {
        if std::mem::replace(&mut self.image, image.batch_no) != image.batch_no {
            self.unsorted.extend(std::mem::take(&mut self.sorted).into_values().flatten());
            let due = self.deferred.extract_if(.., |id, _| !image.topics.get(*id).is_some_and(Topic::is_restorable));
            self.unsorted.extend(due.flat_map(|(_, missing)| missing));
        }
        while let Some((_, missing)) = self.later.pop_front_if(|(at, _)| *at <= now) {
            self.unsorted.push_back(missing);
        }
        let (mut gone, mut deferred) = (Vec::new(), Vec::new());
        for missing in std::mem::take(&mut self.unsorted) {
            let (topic, index) = (missing.topic(image), missing.partition().index);
            let restorable = topic.filter(|topic| topic.is_restorable());
            if let Some(topic) = restorable {
                deferred.push(missing.clone());
                self.deferred.entry(topic.id).or_default().push(missing);
                continue;
            }
            // The owner's markers end transactions in a mirror, and a failover aborts the rest.
            let needs_marker = |topic: &&Topic| {
                image
                    .links
                    .of_topic(topic.id)
                    .is_none_or(|link| link.is_unchecked || link.state.needs_marker(missing.marks.commit))
            };
            let topic = topic.filter(|topic| topic.is_live()).filter(needs_marker);
            let partition = topic.zip(u32::try_from(index).ok()).and_then(|(topic, index)| topic.partition(index));
            match partition.map(|partition| partition.leader) {
                None => gone.push(missing),
                Some(None) => self.later.push_back((now + MARKER_RETRY_MS, missing)),
                Some(Some(leader)) => self.sorted.entry(leader).or_default().push_back(missing),
            }
        }
        let mut calls = Vec::new();
        let epoch = self.coordinator_epoch();
        let named = |missing: Missing| {
            let name = missing.topic(image).expect("it was sorted by this image").name.clone();
            (missing, name)
        };
        for (to, missing) in &mut self.sorted {
            let under_way = self.calls.entry(*to).or_default();
            while *under_way < MARKER_CALLS_MAX && !missing.is_empty() {
                let count = if *under_way < MARKER_CALLS_APART { of_first(missing) } else { missing.len() };
                let missing: Vec<_> = missing.drain(..count.min(MARKERS_PER_CALL_MAX)).map(named).collect();
                calls.push(Call { to: *to, request: request(&missing, epoch), missing });
                *under_way += 1;
            }
        }
        self.sorted.retain(|_, missing| !missing.is_empty());
        let unguarded = std::mem::take(&mut self.unguarded);
        (
            calls,
            [unguarded, done(gone, TransactionJobDone::Marked), done(deferred, TransactionJobDone::Deferred)].concat(),
        )
    }

    /// Handles the outcome of a call. Returns the partitions that now have their markers.
    pub fn answered(
        &mut self,
        call: Call,
        outcome: Result<WriteTxnMarkersResponse, ApiError>,
        now: Millis,
    ) -> Vec<TransactionJobDone> {
        if let Some(under_way) = self.calls.get_mut(&call.to) {
            *under_way = under_way.saturating_sub(1);
        }
        let response = outcome.unwrap_or_else(|error| {
            tracing::debug!(broker = %call.to, %error, "markers of transactions are sent again");
            if error.code.effect() == Effect::Unknown {
                self.failures = self.failures.saturating_add(1);
                call.missing.iter().for_each(|(missing, _)| self.check_guard(&missing.marks, true));
            }
            WriteTxnMarkersResponse::default()
        });
        let (written, placed) = (written(&response), placed(&call, &response));
        let is_written = |(missing, topic): &(Missing, String)| {
            written.contains(&(missing.marks.producer, topic.as_str(), missing.partition().index))
        };
        let (marked, left): (Vec<_>, Vec<_>) = call.missing.into_iter().partition(is_written);
        self.later.extend(left.into_iter().map(|(missing, _)| (now + MARKER_RETRY_MS, missing)));
        [placed, done(marked.into_iter().map(|(missing, _)| missing), TransactionJobDone::Marked)].concat()
    }

    /// Reports markers of version 1 whose coordinator epoch may be the same as that of an earlier copy.
    fn check_guard(&mut self, marks: &Marks, is_abandoned: bool) {
        let is_used_up = self.failures > self.failures_max() || self.coordinator_epoch() == i32::MAX;
        if is_used_up && marks.transaction_version < 2 {
            self.unguarded.push(TransactionJobDone::Unguarded { id: marks.id.clone(), is_abandoned });
        }
    }

    fn failures_max(&self) -> u32 {
        (1 << if self.leader_epoch.0 < LATE_EPOCH { FAILURE_BITS } else { LATE_FAILURE_BITS }) - 1
    }

    fn coordinator_epoch(&self) -> i32 {
        let early = self.leader_epoch.0.min(LATE_EPOCH);
        let late = self.leader_epoch.0 - early;
        let first = (u64::from(early) << FAILURE_BITS) + (u64::from(late) << LATE_FAILURE_BITS);
        let epoch = first + u64::from(self.failures.min(self.failures_max()));
        i32::try_from(epoch).unwrap_or(i32::MAX)
    }
}

/// How many entries at the front of the queue belong to the same transaction.
fn of_first(missing: &VecDeque<Missing>) -> usize {
    let first = missing.front().map(|first| &first.marks);
    missing.iter().take_while(|missing| first.is_some_and(|first| Arc::ptr_eq(first, &missing.marks))).count()
}

/// What each marker of a request is for.
fn by_transaction(missing: &[(Missing, String)]) -> impl Iterator<Item = &[(Missing, String)]> {
    missing.chunk_by(|(a, _), (b, _)| Arc::ptr_eq(&a.marks, &b.marks))
}

/// The positions in a response, whose markers are in the order of the request.
fn placed(call: &Call, response: &WriteTxnMarkersResponse) -> Vec<TransactionJobDone> {
    let mut placed = Vec::new();
    for (of_transaction, result) in by_transaction(&call.missing).zip(&response.markers) {
        let written: Vec<_> = notes::positions_in(result).collect();
        if !written.is_empty() {
            placed.push(TransactionJobDone::Placed(of_transaction[0].0.marks.id.clone(), written));
        }
    }
    placed
}

fn request(missing: &[(Missing, String)], coordinator_epoch: i32) -> WriteTxnMarkersRequest {
    let mut markers = Vec::new();
    for of_transaction in by_transaction(missing) {
        let (mut topics, mut ids) = (Vec::new(), Vec::new());
        for of_topic in of_transaction.chunk_by(|(_, a), (_, b)| a == b) {
            let (name, mut partitions) = (&of_topic[0].1, of_topic.iter().map(|(missing, _)| missing.partition()));
            let partition_indexes = partitions.clone().map(|partition| partition.index).collect();
            topics.push(WritableTxnMarkerTopic { name: name.clone(), partition_indexes });
            ids.extend(partitions.find_map(|partition| partition.topic_id).map(|id| topic_ids::for_marker(name, id)));
        }
        topics.extend(ids);
        let marks = &of_transaction[0].0.marks;
        topics.extend(marks.transaction_number.map(notes::for_marker));
        markers.push(WritableTxnMarker {
            producer_id: marks.producer,
            producer_epoch: marks.epoch,
            transaction_result: marks.commit,
            topics,
            coordinator_epoch,
            transaction_version: marks.transaction_version,
        });
    }
    WriteTxnMarkersRequest { markers }
}

/// The partitions in which nothing is left to end, each with its producer.
fn written(response: &WriteTxnMarkersResponse) -> BTreeSet<(i64, &str, i32)> {
    // The two errors mean that a later marker has already ended the transaction.
    let has_ended = [
        KafkaError::None.code(),
        KafkaError::InvalidProducerEpoch.code(),
        KafkaError::TransactionCoordinatorFenced.code(),
    ];
    let mut found = BTreeSet::new();
    for marker in &response.markers {
        for topic in &marker.topics {
            let ended = topic.partitions.iter().filter(|partition| has_ended.contains(&partition.error_code));
            found.extend(ended.map(|partition| (marker.producer_id, topic.name.as_str(), partition.partition_index)));
        }
    }
    found
}

fn done(
    marked: impl IntoIterator<Item = Missing>,
    result: fn(MarkerId, Vec<Partition>) -> TransactionJobDone,
) -> Vec<TransactionJobDone> {
    let mut transactions = BTreeMap::new();
    for missing in marked {
        let partition = missing.partition().clone();
        transactions.entry(missing.marks.id.clone()).or_insert_with(Vec::new).push(partition);
    }
    transactions.into_iter().map(|(id, partitions)| result(id, partitions)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::fake_cluster::answer;
    use broker_engine::testing::{at, image};
    use protocol::error::ErrorCode;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{Fact, TopicDeleted, TopicPurged};

    const ME: BrokerId = BrokerId(1);
    const OTHER: BrokerId = BrokerId(2);

    fn partition(index: i32) -> Partition {
        Partition { topic: "t10".into(), topic_id: None, index }
    }

    fn id(producer: i64) -> MarkerId {
        MarkerId { transactional_id: format!("t{producer}"), number: 1 }
    }

    /// Markers for the transactions of these producers, in these partitions of topic `t10`.
    fn markers(transactions: &[(i64, &[i32])]) -> Markers {
        let mut markers = Markers::new(LeaderEpoch(3));
        for (producer, partitions) in transactions {
            let partitions = partitions.iter().copied().map(partition).collect();
            let (epoch, commit, transaction_version) = (5, true, 0);
            markers.add(Marks {
                id: id(*producer),
                producer: *producer,
                epoch,
                commit,
                transaction_version,
                transaction_number: Some(4),
                partitions,
            });
        }
        markers
    }

    fn receivers(calls: &[Call]) -> Vec<BrokerId> {
        calls.iter().map(|call| call.to).collect()
    }

    #[test]
    fn leaders_get_their_markers_until_each_partition_has_one_or_is_gone() {
        let mut markers = markers(&[(7, &[0, 1, 2, 9])]);
        let (mut calls, gone) = markers.next(&image(), 0);
        assert_eq!(gone, [TransactionJobDone::Marked(id(7), vec![partition(9)])], "the topic has three partitions");
        assert_eq!(receivers(&calls), [ME, OTHER]);
        let topic = WritableTxnMarkerTopic { name: "t10".into(), partition_indexes: vec![0, 2] };
        assert_eq!(calls[0].request.markers[0].topics, [topic, notes::for_marker(4)]);
        let (other, mine) = (calls.remove(1), calls.remove(0));
        let response = answer(&mine.request, KafkaError::None);
        let marked = TransactionJobDone::Marked(id(7), vec![partition(0), partition(2)]);
        assert_eq!(markers.answered(mine, Ok(response), 10), [marked]);
        let response = answer(&other.request, KafkaError::NotLeaderOrFollower);
        assert_eq!(markers.answered(other, Ok(response), 10), []);
        assert!(markers.next(&image(), 10).0.is_empty(), "not at once");
        let due = markers.due().expect("it is tried again");
        let again = markers.next(&image(), due).0.remove(0);
        let response = answer(&again.request, KafkaError::TransactionCoordinatorFenced);
        let marked = TransactionJobDone::Marked(id(7), vec![partition(1)]);
        assert_eq!(markers.answered(again, Ok(response), due), [marked], "nothing is left to end");
        assert_eq!((markers.due(), markers.next(&image(), due).0.len()), (None, 0));
    }

    #[test]
    fn the_coordinator_hears_where_a_marker_is_before_it_lets_go_of_the_partition() {
        let mut markers = markers(&[(7, &[0, 2])]);
        let call = markers.next(&image(), 0).0.remove(0);
        let written = (at(10, 2), transactions::Position { leader_epoch: LeaderEpoch(3), offset: 17 });
        let outcomes = [Err(KafkaError::NotLeaderOrFollower), Ok(Some(written))];
        let response = notes::marker_response(&call.request, outcomes.into_iter());
        let expected =
            [TransactionJobDone::Placed(id(7), vec![written]), TransactionJobDone::Marked(id(7), vec![partition(2)])];
        assert_eq!(markers.answered(call, Ok(response), 0), expected);
    }

    #[test]
    fn a_marker_follows_its_topic_id_and_waits_until_a_deleted_topic_is_purged() {
        let (mut markers, mut image) = (markers(&[]), image());
        let topic = image.topics.by_name("t10").expect("the fixture has it").id;
        let renamed = vec![Partition { topic: "former".into(), topic_id: Some(topic), index: 0 }];
        let partitions = renamed.clone();
        markers.add(Marks {
            id: id(7),
            producer: 7,
            epoch: 0,
            commit: true,
            transaction_version: 0,
            transaction_number: None,
            partitions,
        });
        let call = markers.next(&image, 0).0.remove(0);
        let sent = call.request.markers[0].clone();
        assert!(sent.topics[0].name == "t10" && topic_ids::mismatched_in(&sent, &image.topics).is_empty());
        let response = answer(&call.request, KafkaError::UnknownTopicOrPartition);
        assert_eq!(markers.answered(call, Ok(response), 0), []);
        image.fold(&Fact::TopicDeleted(TopicDeleted { topic, at_ms: 1 }));
        assert_eq!(topic_ids::mismatched_in(&sent, &image.topics), ["t10"].into());
        assert_eq!(markers.next(&image, MARKER_RETRY_MS).1, [TransactionJobDone::Deferred(id(7), renamed.clone())]);
        assert!(markers.are_waiting() && markers.due().is_none(), "nothing is retried meanwhile");
        image.fold(&Fact::TopicPurged(TopicPurged { topic }));
        image.batch_no.0 += 1;
        assert_eq!(markers.next(&image, MARKER_RETRY_MS).1, [TransactionJobDone::Marked(id(7), renamed)]);
    }

    #[test]
    fn markers_that_may_come_late_have_a_lower_epoch_than_those_that_are_sent_afterwards() {
        let mut markers = markers(&[(7, &[0])]);
        let mut epochs = Vec::new();
        for code in [ErrorCode::NotReachable, ErrorCode::Timeout] {
            let due = markers.due().unwrap_or(0);
            let call = markers.next(&image(), due).0.remove(0);
            epochs.push(call.request.markers[0].coordinator_epoch);
            assert_eq!(markers.answered(call, Err(ApiError::new(code, "no answer")), due), []);
        }
        let due = markers.due().expect("it is tried again");
        epochs.push(markers.next(&image(), due).0[0].request.markers[0].coordinator_epoch);
        assert!(epochs[0] == epochs[1] && epochs[1] < epochs[2], "{epochs:?}");
        markers.end();
        assert!(markers.coordinator_epoch() > epochs[2] && markers.due().is_none());
        assert!(markers.coordinator_epoch() < Markers::new(LeaderEpoch(4)).coordinator_epoch());
    }

    #[test]
    fn a_broker_has_a_limited_number_of_calls_and_the_last_of_them_have_several_transactions() {
        let transactions: Vec<(i64, &[i32])> = (0..1_000).map(|producer| (producer, &[0][..])).collect();
        let mut markers = markers(&transactions);
        let mut calls = markers.next(&image(), 0).0;
        assert!(calls.len() <= MARKER_CALLS_MAX && calls.len() > MARKER_CALLS_APART, "{}", calls.len());
        let sent: usize = calls.iter().map(|call| call.request.markers.len()).sum();
        assert_eq!((sent, calls[0].request.markers.len()), (1_000, 1));
        markers.add(Marks { id: id(1_000), producer: 1_000, ..(*calls[0].missing[0].0.marks).clone() });
        let free = MARKER_CALLS_MAX - calls.len();
        assert_eq!(markers.next(&image(), 0).0.len(), free.min(1));
        let call = calls.remove(0);
        let response = answer(&call.request, KafkaError::None);
        assert_eq!(markers.answered(call, Ok(response), 0).len(), 1);
    }

    #[test]
    fn a_marker_that_is_sent_again_has_a_higher_epoch_or_is_reported_first() {
        for (leader, failures, rises) in
            [(LATE_EPOCH, 126, true), (LATE_EPOCH, 127, false), (3, 4_095, false), (1 << 30, 0, false)]
        {
            let mut markers = Markers { leader_epoch: LeaderEpoch(leader), failures, ..markers(&[(7, &[0])]) };
            let call = markers.next(&image(), 0).0.remove(0);
            let first = call.request.markers[0].coordinator_epoch;
            markers.answered(call, Err(ApiError::new(ErrorCode::Timeout, "no answer")), 0);
            let (calls, done) = markers.next(&image(), MARKER_RETRY_MS);
            assert_eq!(calls[0].request.markers[0].coordinator_epoch > first, rises);
            assert_eq!(done.contains(&TransactionJobDone::Unguarded { id: id(7), is_abandoned: true }), !rises);
        }
    }

    #[test]
    fn the_coordinator_epoch_still_rises_after_many_failovers() {
        let epoch = |leader, failures| Markers { failures, ..Markers::new(LeaderEpoch(leader)) }.coordinator_epoch();
        assert_eq!(epoch(3, 5), (3 << 12) + 5, "as released programs have stored it");
        for leader in [0, LATE_EPOCH - 1, LATE_EPOCH, 1 << 19, 150 * 30_000] {
            assert!(epoch(leader, 0) < epoch(leader, 1) && epoch(leader, u32::MAX) < epoch(leader + 1, 0), "{leader}");
        }
    }
}
