//! What a broker does for transactions besides coordinating them: it asks the leaders of their partitions for markers, and
//! writes those that it is asked for.
//!
//! Never: decides who gets which marker, or whether one comes too late.

use super::Process;
use super::coordinators::{Coordinator, Coordinators, values_of};
use super::serve::{Asker, Batch};
use crate::laws::Laws;
use crate::told::Told;
use crate::wire::{Asks, Caller, CoordinatorAnswer, MarkersAnswer, MarkersCall};
use broker_coordinators::markers::{Call, Markers};
use broker_engine::partition::markers::batch_of;
use broker_replica::input::Acks;
use broker_replica::transactions::{Marker, TransactionBatch};
use bytes::Bytes;
use kafka::error::KafkaError;
use kafka::messages::*;
use kafka::records::{write_key, write_value};
use protocol::batch::{BatchBuilder, Compression};
use protocol::error::{ApiError, ErrorCode};
use protocol::ids::{BrokerId, LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::names::OFFSETS_TOPIC;
use std::collections::BTreeMap;
use transactions::Position;
use transactions::notes::{self, MarkerOutcome};

/// How long the leader of a partition tries to write a marker, and how long the coordinator waits for its answer, ms.
const MARKER_MS: Millis = 2_500;
const PATIENCE_MS: Millis = 3_500;

/// The transactional id whose producer has used up most of its epochs when the run begins.
pub(crate) const OLD_PRODUCER: &str = "tx0";
/// Epochs that it has left.
const EPOCHS_LEFT: i16 = 9;

/// Markers that a coordinator wants to have written.
#[derive(Debug)]
pub(super) struct MarkerJobs {
    pub(super) markers: Markers,
    /// Calls without an answer, and until when each is waited for.
    calls: BTreeMap<u64, (Call, Millis)>,
    begun: u64,
}

impl MarkerJobs {
    pub(super) fn new(epoch: LeaderEpoch) -> Self {
        Self { markers: Markers::new(epoch), calls: BTreeMap::new(), begun: 0 }
    }

    pub(super) fn end(&mut self) {
        self.markers.end();
        self.calls.clear();
    }

    pub(super) fn due(&self) -> Option<Millis> {
        self.calls.values().map(|(_, until)| *until).chain(self.markers.due()).min()
    }
}

/// Markers that somebody has asked this broker to write.
#[derive(Debug)]
struct Marking {
    from: MarkersCall,
    /// For each partition in the request, in order.
    outcomes: Vec<Option<MarkerOutcome>>,
}

/// What a broker has to do with markers.
#[derive(Debug, Default)]
pub(super) struct MarkerWork {
    /// By the number of the first marker.
    open: BTreeMap<u64, Marking>,
    next: u64,
    /// To be sent in this turn.
    pub(super) calls: Vec<(BrokerId, MarkersCall)>,
    pub(super) answers: Vec<MarkersAnswer>,
}

impl Process {
    /// Calls and answers that left in this turn.
    pub(crate) fn take_markers(&mut self) -> (Vec<(BrokerId, MarkersCall)>, Vec<MarkersAnswer>) {
        (std::mem::take(&mut self.marking.calls), std::mem::take(&mut self.marking.answers))
    }

    /// Coordinators ask for the markers that are due.
    pub(super) fn send_markers(&mut self, now: Millis) {
        let (image, who, mono) = (self.core.image().clone(), self.who(), self.setup.clock.shows(now));
        let time = self.coordinators_time(now);
        let Coordinators { running, .. } = transactions::Coordinator::of(self);
        let mut sent = Vec::new();
        for (at, _, hosted) in running.iter_mut() {
            let jobs = &mut hosted.jobs;
            let late: Vec<_> = jobs.calls.extract_if(.., |_, (_, until)| *until <= mono).collect();
            let mut done = Vec::new();
            for (_, (call, _)) in late {
                let error = ApiError::new(ErrorCode::Timeout, "no answer");
                done.extend(jobs.markers.answered(call, Err(error), mono));
            }
            let (calls, gone) = jobs.markers.next(&image, mono);
            done.extend(gone);
            for call in calls {
                jobs.begun += 1;
                let (number, request) = (jobs.begun, call.request.clone());
                sent.push((call.to, MarkersCall { from: who, at, coordinator: hosted.number, number, request }));
                jobs.calls.insert(number, (call, mono + PATIENCE_MS));
            }
            hosted.has_news |= !done.is_empty();
            done.into_iter().for_each(|done| hosted.core.done(done, time));
        }
        self.marking.calls.extend(sent);
    }

    /// All topics of the commits that wait for a call, and how much longer their coordinator waits for its answer.
    pub(crate) fn commits_awaiting(&self, coordinator: u64, call: u64, now: Millis) -> Option<(Vec<String>, Millis)> {
        let (.., hosted) = self.transactions.running.iter().find(|(.., hosted)| hosted.number == coordinator)?;
        let (call, until) = hosted.jobs.calls.get(&call)?;
        let partitions = call.transactions().filter(|marks| marks.commit).flat_map(|marks| &marks.partitions);
        Some((partitions.map(|it| it.topic.clone()).collect(), until.saturating_sub(self.setup.clock.shows(now))))
    }

    /// A coordinator hears what became of a call.
    pub(super) fn markers_written(&mut self, answer: MarkersAnswer, now: Millis) {
        let time = self.coordinators_time(now);
        let MarkersAnswer { to: _, at, coordinator, number, outcome } = answer;
        let Some(hosted) = self.hosted::<transactions::Coordinator>(at, coordinator) else { return };
        let Some((call, _)) = hosted.jobs.calls.remove(&number) else { return };
        let outcome = outcome.map_err(|code| ApiError::new(code, "no answer"));
        for done in hosted.jobs.markers.answered(call, outcome, time.mono) {
            hosted.core.done(done, time);
        }
    }

    /// Writes markers to partitions that this broker leads.
    pub(super) fn write_markers(&mut self, from: MarkersCall, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let mut wanted = Vec::new();
        for marker in &from.request.markers {
            let bumps_epoch = marker.transaction_version >= 2;
            let mismatched = transactions::topic_ids::mismatched_in(marker, &self.image().topics);
            for topic in &marker.topics {
                let name = (!mismatched.contains(topic.name.as_str())).then_some(&topic.name);
                let partitions = topic.partition_indexes.iter();
                wanted.extend(
                    partitions.map(|index| (of(marker), bumps_epoch, notes::number_of(marker), name.cloned(), *index)),
                );
            }
        }
        let (first, count) = (self.marking.next, wanted.len());
        self.marking.next += count as u64;
        self.marking.open.insert(first, Marking { from, outcomes: vec![None; count] });
        for (id, (marker, bumps_epoch, number, topic, index)) in (first..).zip(wanted) {
            let found =
                topic.as_ref().and_then(|name| self.image().topics.by_name(name)).zip(u32::try_from(index).ok());
            let found = found.filter(|(topic, partition)| topic.partition(*partition).is_some());
            let Some(at) = found.map(|(topic, partition)| TopicPartition { topic: topic.id, partition }) else {
                self.marked(id, Err(KafkaError::UnknownTopicOrPartition));
                continue;
            };
            if topic.as_deref() == Some(OFFSETS_TOPIC) {
                let Marker { producer, epoch, coordinator_epoch, commit } = marker;
                let marker = groups::Marker { producer, epoch, coordinator_epoch, commit, bumps_epoch, number };
                self.end_offsets(id, at, marker, now);
                continue;
            }
            let bytes = batch_of(&marker, self.wall(now).ms);
            let values = values_of(&bytes);
            laws.observe(now, &Told::Asked { at, to: self.setup.id, acks: Acks::All, values: &values })?;
            // It may be answered with an earlier one, which another coordinator has sent: that has other bytes.
            let transaction = Some(TransactionBatch::Marker { marker, bumps_epoch });
            let batch = Batch { bytes, values: Vec::new(), transaction, is_by_id: false, objection: None };
            self.produce(Asker::Marker(id), at, (Acks::All, None, MARKER_MS), batch, now);
        }
        Ok(())
    }

    fn end_offsets(&mut self, id: u64, at: TopicPartition, marker: groups::Marker, now: Millis) {
        let client = groups::Client {
            id: String::new(),
            host: String::new(),
            viewer: groups::Viewer::default(),
            sequence: 0,
            connection: None,
            version: 0,
        };
        let caller = Caller { asks: Asks::Marker, call: id, taken_at: now };
        self.ask_partition::<groups::Coordinator>(caller, at, &client, groups::Request::EndTransaction(marker), now);
    }

    pub(super) fn offsets_ended(&mut self, id: u64, answer: CoordinatorAnswer) {
        let outcome = answer.and_then(|response| match response {
            groups::Response::EndTransaction(KafkaError::None) => Ok(None),
            _ => Err(KafkaError::TransactionCoordinatorFenced),
        });
        self.marked(id, outcome);
    }

    /// A replica has answered for a marker.
    pub(super) fn marker_answered(&mut self, id: u64, at: TopicPartition, outcome: Result<u64, ErrorCode>) {
        let epoch = self.core.partition(at).map(|partition| partition.replica().shown_state().leader_epoch);
        let outcome = match (outcome, epoch) {
            (Ok(offset), Some(leader_epoch)) => Ok(Some((at, Position { leader_epoch, offset }))),
            (Err(ErrorCode::InvalidProducerEpoch), _) => Err(KafkaError::InvalidProducerEpoch),
            (Err(ErrorCode::StaleCoordinator), _) => Err(KafkaError::TransactionCoordinatorFenced),
            _ => Err(KafkaError::NotLeaderOrFollower),
        };
        self.marked(id, outcome);
    }

    /// Answers the call once all its markers have an outcome.
    fn marked(&mut self, id: u64, result: MarkerOutcome) {
        let Some((first, marking)) = self.marking.open.range_mut(..=id).next_back() else { return };
        let (first, place) = (*first, usize::try_from(id - first).unwrap_or(usize::MAX));
        if let Some(outcome) = marking.outcomes.get_mut(place) {
            *outcome = Some(result);
        }
        if marking.outcomes.contains(&None) {
            return;
        }
        let Some(Marking { from, outcomes }) = self.marking.open.remove(&first) else { return };
        let MarkersCall { from: to, at, coordinator, number, request } = from;
        let outcome = Ok(notes::marker_response(&request, outcomes.into_iter().flatten()));
        self.marking.answers.push(MarkersAnswer { to, at, coordinator, number, outcome });
    }
}

fn of(marker: &WritableTxnMarker) -> Marker {
    Marker {
        producer: marker.producer_id,
        epoch: marker.producer_epoch,
        coordinator_epoch: marker.coordinator_epoch,
        commit: marker.transaction_result,
    }
}

/// The log of an older cluster: a producer that needs another id soon.
pub(super) fn old_producers() -> Bytes {
    let key = write_key(&TransactionLogKey { transactional_id: OLD_PRODUCER.to_owned() });
    let value = TransactionLogValue {
        producer_id: 1,
        producer_epoch: i16::MAX - EPOCHS_LEFT,
        transaction_timeout_ms: 1_000,
        transaction_last_update_timestamp_ms: crate::clock::wall(0),
        transaction_start_timestamp_ms: -1,
        ..Default::default()
    };
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, Some(&key), Some(&write_value(&value, 1)), &[]).expect("a record of some bytes fits a batch");
    Bytes::from(builder.build().expect("it has one small record"))
}
