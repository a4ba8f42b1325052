//! What applications ask of a process: produce, read, list offsets, delete records; and what leaves it, when.
//!
//! Invariant: an answer that needs a lease is judged at the moment it leaves.

use super::Process;
use crate::buggify::Point;
use crate::clock::wall;
use crate::laws::Laws;
use crate::outbox::Out;
use crate::plan::TABLE;
use crate::sometimes::Sometimes;
use crate::told::Told;
use crate::wire::{Answer, Ask, InTransaction};
use broker_engine::mailbox::answer::{self, Batches, PartitionAnswer, ReplicaState};
use broker_engine::partition::{FoundOffset, OffsetQuestion};
use broker_replica::effect::ProduceOutcome;
use broker_replica::input::{Acks, Produce, RequestId};
use broker_replica::producers::Sequence;
use broker_replica::read::{FetchQuery, ReadRefusal, WireState};
use broker_replica::transactions::TransactionBatch;
use broker_replica::{Now, RoleName};
use broker_requests::limits::DECOMPRESSED_BYTES_MAX;
use bytes::Bytes;
use protocol::batch::{
    BatchBuilder, Compression, Header, Limits, Record, RecordHeader, RecordRules, Violation, batches, check_records,
    set_transactional,
};
use protocol::error::ErrorCode;
use protocol::ids::{LeaderEpoch, Millis, TopicPartition};
use protocol::metadata::batch::chain;
use std::collections::BTreeSet;

/// Who waits for the answer of a replica.
#[derive(Debug, Clone, Copy)]
pub(super) enum Asker {
    /// A client, by its operation.
    Client(u64),
    /// The coordinator in this partition that has this number.
    Coordinator(u64),
    /// Whoever has asked for the marker of this number.
    Marker(u64),
    /// The mirror's planner, for this job.
    Copy(broker_mirror::planner::JobId),
    Nobody,
}

/// A batch to append.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) bytes: Bytes,
    /// What the laws know its records by.
    pub(super) values: Vec<u64>,
    pub(super) transaction: Option<TransactionBatch>,
    pub(super) is_by_id: bool,
    /// See [`Produce::objection`].
    pub(super) objection: Option<ErrorCode>,
}

/// A request that the replica has and has not answered.
#[derive(Debug)]
pub(super) struct Request {
    asker: Asker,
    what: What,
}

#[derive(Debug)]
enum What {
    Produce {
        acks: Acks,
        epoch: LeaderEpoch,
        values: Vec<u64>,
    },
    Delete {
        epoch: LeaderEpoch,
    },
    /// An answer that names the end of the log waits for a leader check. `acked`: how much was acknowledged before.
    Check {
        epoch: LeaderEpoch,
        answer: Answer,
        end: u64,
        acked: u64,
    },
}

/// An answer that has been made and has not left.
#[derive(Debug)]
pub(super) struct Leaving {
    op: u64,
    at: TopicPartition,
    answer: PartitionAnswer<Made>,
    /// See [`Laws::branch_of`].
    branch: Option<LeaderEpoch>,
}

#[derive(Debug)]
enum Made {
    Records(Read),
    Latest(u64),
    Earliest(u64),
}

/// What a reader gets.
#[derive(Debug)]
struct Read {
    /// By offset.
    records: Vec<(u64, u64)>,
    /// For those that read committed transactions only: the offset that was asked for.
    stable_from: Option<u64>,
    /// Offset after the last batch, and its epoch.
    next: Option<u64>,
    last: Option<LeaderEpoch>,
}

/// A set of keys is in use for this many values, counted over all topics. That takes about as long as a long outage.
const KEYS_LAST: u64 = 300;

/// A producer that breaks rules leaves out the key of one record in so many.
const KEYLESS_EVERY: u64 = 4;

/// The number of bytes that are added to a value, so that segments fill. A topic with `retention.bytes` needs several.
fn padding(value: u64, is_large: bool, has_retention: bool) -> usize {
    let varying = usize::try_from(value % 900).unwrap_or(0);
    match (has_retention, is_large) {
        (true, _) => 2_000 + varying,
        (false, true) => 200 + varying,
        (false, false) => 0,
    }
}

/// The timestamp of the batch that begins with this value. Each mistake lasts long enough to fill segments.
fn misdated(value: u64, now: Millis) -> i64 {
    match value / KEYS_LAST % 4 {
        0 => -1,
        1 => wall(now) / 1_000,
        2 => wall(now) * 1_000,
        _ => wall(now),
    }
}

/// The codec of the batch that begins with this value. Most have none, so that segments still fill.
fn compression(value: u64) -> Compression {
    match value % 17 {
        0 => Compression::Gzip,
        1 => Compression::Snappy,
        2 => Compression::Lz4,
        3 => Compression::Zstd,
        _ => Compression::None,
    }
}

impl Process {
    pub(super) fn ask(
        &mut self,
        op: u64,
        at: TopicPartition,
        ask: Ask,
        now: Millis,
        laws: &mut Laws,
    ) -> Result<(), String> {
        self.touched.insert(at);
        let moment = self.now(now);
        self.show_offer(at, &ask, laws);
        self.show_values(op, at, &ask, now, laws)?;
        match ask {
            Ask::Produce { acks, epoch, values, patience } => {
                let batch = Batch {
                    bytes: self.batch(at, &values, None, now),
                    values,
                    transaction: None,
                    is_by_id: false,
                    objection: None,
                };
                // The free-space check refuses this batch although there is room.
                self.core.io.refuses = self.is(Point::NoRoomNow) && op.is_multiple_of(61);
                self.produce(Asker::Client(op), at, (acks, epoch, patience), batch, now);
                self.core.io.refuses = false;
            }
            Ask::Append { batch, patience } => {
                let InTransaction { producer: (producer, epoch), confirmation, .. } = batch;
                let transaction = Some(TransactionBatch::Records { producer, epoch, confirmation });
                let batch = Batch {
                    bytes: self.batch(at, &batch.values, Some((&batch, true)), now),
                    values: batch.values,
                    transaction,
                    is_by_id: false,
                    objection: None,
                };
                self.produce(Asker::Client(op), at, (Acks::All, None, patience), batch, now);
            }
            Ask::Idempotent { batch, made_at, patience } => {
                let batch = self.idempotent_batch(at, batch, made_at, now);
                self.produce(Asker::Client(op), at, (Acks::All, None, patience), batch, now);
            }
            Ask::BreakingRule { batch, made_at, patience, objection } => {
                let batch =
                    Batch { objection: Some(objection), ..self.idempotent_batch(at, batch, Some(made_at), now) };
                self.produce(Asker::Client(op), at, (Acks::All, None, patience), batch, now);
            }
            Ask::AppendUnderRules { batch, made_at, patience, objection } => {
                let batch = Batch { objection, ..self.transactional_batch(at, batch, made_at) };
                self.produce(Asker::Client(op), at, (Acks::All, None, patience), batch, now);
            }
            Ask::Confirm { producer, bumps_epoch } => {
                let partition = self.core.partition(at).ok_or(ErrorCode::NotLeader);
                let needed = partition.and_then(|it| it.replica().confirmation(producer, bumps_epoch, moment));
                self.answers.push((op, needed.map_or_else(Answer::Refused, Answer::Confirmation)));
            }
            Ask::Delete { before, .. } if self.waits_for_mirror(at, before) => {
                self.seen.push(Sometimes::DeletionWaitedForMirror);
                self.answers.push((op, Answer::Refused(ErrorCode::LagBoundReached)));
            }
            Ask::Delete { before, patience } => self.delete(Asker::Client(op), at, before, patience, now, laws)?,
            Ask::Read { query, max_bytes } => self.read(op, at, (&query, max_bytes), moment, laws),
            Ask::Offset { latest, epoch } => self.find_offset(op, at, latest, epoch, moment, laws),
        }
        Ok(())
    }

    fn idempotent_batch(
        &self,
        at: TopicPartition,
        batch: InTransaction,
        made_at: Option<Millis>,
        now: Millis,
    ) -> Batch {
        let bytes = self.batch(at, &batch.values, Some((&batch, false)), made_at.unwrap_or(now));
        Batch { bytes, values: batch.values, transaction: None, is_by_id: made_at.is_some(), objection: None }
    }

    /// A batch of a transaction, with the records that [`Self::objection`] compares with the rules.
    fn transactional_batch(&self, at: TopicPartition, batch: InTransaction, made_at: Millis) -> Batch {
        let mut bytes = self.batch(at, &batch.values, Some((&batch, false)), made_at).to_vec();
        set_transactional(&mut bytes, false);
        let InTransaction { producer: (producer, epoch), confirmation, values, .. } = batch;
        let transaction = Some(TransactionBatch::Records { producer, epoch, confirmation });
        Batch { bytes: Bytes::from(bytes), values, transaction, is_by_id: false, objection: None }
    }

    /// Compares an idempotent producer's records with the rules of their topic, by this broker's image and clock.
    pub(crate) fn objection(
        &self,
        at: TopicPartition,
        batch: &InTransaction,
        made_at: Millis,
        now: Millis,
    ) -> Option<ErrorCode> {
        if !self.setup.breaks_rules {
            return None;
        }
        let (config, time) = (self.image().topic_config(at.topic), self.wall(now));
        let rules = RecordRules {
            needs_key: config.compaction.is_some(),
            earliest: time.earliest.saturating_sub_unsigned(config.timestamp_before_max_ms),
            latest: time.latest.saturating_add_unsigned(config.timestamp_after_max_ms),
        };
        let bytes = self.batch(at, &batch.values, Some((batch, false)), made_at);
        let header = Header::parse(&bytes).expect("it was built here");
        let findings =
            check_records(&bytes, &header, &rules, DECOMPRESSED_BYTES_MAX).expect("its records were built here");
        let (_, violation) = findings.first_out_of_time.or(findings.violations.first().copied())?;
        Some(if violation == Violation::NoKey { ErrorCode::CorruptMessage } else { ErrorCode::InvalidRequest })
    }

    fn read(
        &mut self,
        op: u64,
        at: TopicPartition,
        (query, max_bytes): (&FetchQuery, usize),
        moment: Now,
        laws: &Laws,
    ) {
        let (read, known) = self.core.read(at, query, max_bytes, moment);
        match read.and_then(|bytes| self.core.with_aborted(at, query, bytes, moment)) {
            Ok(read) => {
                let role = self.core.partition(at).map(|partition| partition.replica().role());
                if matches!(role, Some(RoleName::Follower(..))) && !read.bytes.is_empty() {
                    self.seen.push(Sometimes::FollowerRead);
                }
                self.leave_later(op, at, Made::Records(decoded(&read, query)), known, moment, laws);
            }
            Err(ReadRefusal::Code(code @ ErrorCode::OffsetOutOfRange))
                if self.setup.checks_ends && query.offset > known.log_start =>
            {
                self.check_leader(op, at, Answer::Refused(code), query.offset - 1, moment, laws);
            }
            Err(refusal) => self.refuse_read(op, refusal),
        }
    }

    fn check_leader(&mut self, op: u64, at: TopicPartition, answer: Answer, end: u64, moment: Now, laws: &Laws) {
        let check = What::Check { epoch: self.leader_epoch(at), answer, end, acked: laws.acked_end(at) };
        let id = self.enter(Asker::Client(op), check);
        self.core.check_leader(at, id, None, moment);
    }

    fn find_offset(
        &mut self,
        op: u64,
        at: TopicPartition,
        latest: bool,
        epoch: Option<LeaderEpoch>,
        moment: Now,
        laws: &Laws,
    ) {
        let question = if latest { OffsetQuestion::Latest } else { OffsetQuestion::Earliest };
        let (found, known) = self.core.offset_for(at, question, epoch, moment);
        match found {
            Ok(Some(FoundOffset { offset, .. })) if latest && self.setup.checks_ends => {
                self.check_leader(op, at, Answer::Offset(offset), offset, moment, laws);
            }
            Ok(Some(FoundOffset { offset, .. })) => {
                let made = if latest { Made::Latest(offset) } else { Made::Earliest(offset) };
                self.leave_later(op, at, made, known, moment, laws);
            }
            Ok(None) => self.answers.push((op, Answer::Refused(ErrorCode::OffsetNotAvailable))),
            Err(refusal) => self.refuse_read(op, refusal),
        }
    }

    /// Whether an application of a link or a backup has made this call.
    fn is_from_outside(&self, op: u64) -> bool {
        self.setup.is_linked && op < crate::mixed::CLIENT_NUMBERS
    }

    /// Tells the laws what such an application has sent. Other clients do that themselves.
    fn show_values(&self, op: u64, at: TopicPartition, ask: &Ask, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let values = match ask {
            _ if !self.is_from_outside(op) => return Ok(()),
            Ask::Produce { values, .. } => values,
            Ask::Append { batch, .. } | Ask::Idempotent { batch, .. } => &batch.values,
            _ => return Ok(()),
        };
        laws.observe(now, &Told::Asked { at, to: self.setup.id, acks: Acks::All, values })
    }

    fn show_offer(&self, at: TopicPartition, ask: &Ask, laws: &mut Laws) {
        if let Ask::Append { batch, .. } | Ask::AppendUnderRules { batch, .. } | Ask::Idempotent { batch, .. } = ask
            && let Some(RoleName::Leader(epoch)) = self.core.partition(at).map(|it| it.replica().role())
        {
            laws.offered(at, epoch, batch);
        }
    }

    /// Hands a batch to its partition: with these acks, for this leader epoch, until the patience ends.
    pub(super) fn produce(
        &mut self,
        asker: Asker,
        at: TopicPartition,
        (acks, leader_epoch, patience): (Acks, Option<LeaderEpoch>, Millis),
        Batch { bytes: batch, values, transaction, is_by_id, objection }: Batch,
        now: Millis,
    ) {
        let (moment, header) = (self.now(now), Header::parse(&batch).expect("it was built here"));
        let (offsets, sequence) = (header.last_offset_delta + 1, Sequence::of(&header));
        let id = self.enter(asker, What::Produce { acks, epoch: self.leader_epoch(at), values });
        let (deadline, bytes) = (moment.at + patience, u32::try_from(batch.len()).unwrap_or(u32::MAX));
        let append_time_ms = None;
        let request = Produce {
            id,
            acks,
            deadline,
            leader_epoch,
            is_by_id,
            offsets,
            bytes,
            sequence,
            append_time_ms,
            transaction,
            objection,
        };
        self.core.produce(at, request, batch, moment);
    }

    /// Asks a partition to delete the records before an offset.
    pub(super) fn delete(
        &mut self,
        asker: Asker,
        at: TopicPartition,
        before: Option<u64>,
        patience: Millis,
        now: Millis,
        laws: &mut Laws,
    ) -> Result<(), String> {
        let (moment, id) = (self.now(now), self.enter(asker, What::Delete { epoch: self.leader_epoch(at) }));
        self.core.delete_records(at, id, before, moment.at + patience, moment);
        // A later error leaves the outcome unknown.
        let is_refusal = |out: &Out| matches!(out, Out::DeleteReply(_, other, Err(_)) if *other == id);
        if self.core.partition(at).is_some() && !self.core.io.out.iter().any(is_refusal) {
            laws.observe(now, &Told::DeleteAsked { at, before: before.unwrap_or(u64::MAX) })?;
        }
        Ok(())
    }

    /// Sends a client the answer of a replica.
    fn answer(&mut self, asker: Asker, answer: Answer) {
        if let Asker::Client(op) = asker {
            self.answers.push((op, answer));
        }
    }

    fn leader_epoch(&self, at: TopicPartition) -> LeaderEpoch {
        self.core.partition(at).map(|p| p.replica().wire_state().leader_epoch).unwrap_or_default()
    }

    /// Notes a request to append foreign batches.
    pub(super) fn enter_append(&mut self, asker: Asker, at: TopicPartition) -> RequestId {
        self.enter(asker, What::Produce { acks: Acks::All, epoch: self.leader_epoch(at), values: Vec::new() })
    }

    fn enter(&mut self, asker: Asker, what: What) -> RequestId {
        self.next_request += 1;
        let id = RequestId(self.next_request);
        self.requests.insert(id, Request { asker, what });
        id
    }

    /// `producer`: the batch as its producer has numbered it, and whether it is in a transaction.
    fn batch(
        &self,
        at: TopicPartition,
        values: &[u64],
        producer: Option<(&InTransaction, bool)>,
        now: Millis,
    ) -> Bytes {
        let large = self.is(Point::LargeBatches);
        let config = self.image().topic_config(at.topic);
        let first = values.first().filter(|_| self.is(Point::CompressedBatches));
        let mut builder = BatchBuilder::new(first.map_or(Compression::None, |first| compression(*first)));
        let is_table =
            !self.setup.is_linked && self.image().topics.get(at.topic).is_some_and(|it| it.name.starts_with(TABLE));
        let time = values.first().filter(|_| self.setup.misdates).map_or(wall(now), |first| misdated(*first, now));
        let may_lack_key = self.setup.breaks_rules && matches!(producer, Some((_, false)));
        for value in values {
            // A retry has the same bytes, whatever the topic's policy is by then.
            if may_lack_key && is_table && value.is_multiple_of(KEYLESS_EVERY) {
                builder
                    .push(time, None, Some(&value.to_be_bytes()[..]), &[])
                    .expect("a value of a few bytes fits a batch");
                continue;
            }
            if is_table || config.compaction.is_some() {
                push_keyed(&mut builder, *value, time);
                continue;
            }
            let mut bytes = value.to_be_bytes().to_vec();
            bytes.resize(8 + padding(*value, large, config.retention_bytes.is_some()), 0);
            builder.push(time, None, Some(&bytes), &[]).expect("a value of a few bytes fits a batch");
        }
        if let Some((InTransaction { producer: (id, epoch), sequence, .. }, _)) = producer {
            builder.set_producer(*id, *epoch, *sequence);
        }
        let mut batch = builder.build().expect("a batch of a few values is within the limits");
        if producer.is_some_and(|(_, is_transactional)| is_transactional) {
            set_transactional(&mut batch, false);
        }
        Bytes::from(batch)
    }

    /// A produce is decided: its answer leaves at once, under the lease as it is now.
    pub(super) fn produced(
        &mut self,
        at: TopicPartition,
        id: RequestId,
        outcome: ProduceOutcome,
        now: Millis,
        laws: &mut Laws,
    ) -> Result<(), String> {
        let Some(Request { asker, what }) = self.requests.remove(&id) else { return Ok(()) };
        let (who, outcome) = (self.who(), answer::produced(outcome, &self.now(now)));
        if let What::Check { epoch, answer, end, acked } = what {
            // The check stands in for the lease.
            if outcome.is_ok() && matches!(answer, Answer::Offset(_)) && epoch >= laws.forked_in(at) {
                laws.observe(now, &Told::Latest { who, at, epoch, flagged: true, offset: end })?;
            }
            self.answer(asker, outcome.map_or_else(Answer::Refused, |_| answer));
            return outcome.map_or(Ok(()), |_| laws.end_checked(at, epoch, end, acked));
        }
        let What::Produce { acks, epoch, values } = what else { return Ok(()) };
        match asker {
            Asker::Coordinator(number) => self.appended(at, number, outcome, now),
            Asker::Marker(number) => self.marker_answered(number, at, outcome),
            Asker::Copy(job) => self.copied(job, outcome, now),
            Asker::Client(_) | Asker::Nobody => {}
        }
        let code = match outcome {
            Ok(base) => {
                self.answer(asker, Answer::Written { base });
                match acks {
                    Acks::None => self.seen.push(Sometimes::AcksZero),
                    Acks::Leader => self.seen.push(Sometimes::AcksOne),
                    Acks::All => {}
                }
                return laws.observe(now, &Told::Written { who, at, epoch, acks, base, values: &values });
            }
            Err(code) => code,
        };
        match code {
            ErrorCode::NotEnoughReplicas => self.seen.push(Sometimes::NotEnoughReplicas),
            ErrorCode::Timeout | ErrorCode::OutcomeUnknown => self.seen.push(Sometimes::ProduceTimedOut),
            ErrorCode::LeaseExpired | ErrorCode::LeaseExpiredAfterAppend => {
                self.seen.push(Sometimes::LeaseRefusedAnswer);
            }
            _ => {}
        }
        self.answer(asker, Answer::Refused(code));
        laws.observe(now, &Told::Refused { who, at, acks, values: &values, code })
    }

    pub(super) fn deleted(
        &mut self,
        at: TopicPartition,
        id: RequestId,
        outcome: Result<u64, ErrorCode>,
        now: Millis,
        laws: &mut Laws,
    ) -> Result<(), String> {
        let Some(Request { asker, what: What::Delete { epoch } }) = self.requests.remove(&id) else { return Ok(()) };
        let outcome = answer::deleted(outcome, &self.now(now));
        if let Asker::Coordinator(number) = asker {
            self.trimmed(at, number, outcome, now);
        }
        match outcome {
            Ok(before) => {
                self.seen.extend(matches!(asker, Asker::Client(_)).then_some(Sometimes::RecordsDeleted));
                self.answer(asker, Answer::Offset(before));
                laws.observe(now, &Told::Deleted { who: self.who(), at, epoch, before })
            }
            Err(code) => {
                self.answer(asker, Answer::Refused(code));
                Ok(())
            }
        }
    }

    fn refuse_read(&mut self, op: u64, refusal: ReadRefusal) {
        let answer = match refusal {
            ReadRefusal::Diverged { end, .. } => {
                self.seen.push(Sometimes::DivergedReader);
                Answer::Diverged(end)
            }
            ReadRefusal::Code(code) => {
                if code == ErrorCode::OffsetNotAvailable {
                    self.seen.push(Sometimes::OffsetNotAvailable);
                }
                Answer::Refused(code)
            }
        };
        self.answers.push((op, answer));
    }

    fn leave_later(&mut self, op: u64, at: TopicPartition, made: Made, known: WireState, moment: Now, laws: &Laws) {
        let state = ReplicaState {
            broker: self.setup.id,
            // A mirror shows clients another epoch than the one in which it serves them.
            leader_epoch: self.leader_epoch(at),
            high_watermark: known.high_watermark,
            last_stable: known.last_stable,
            log_start: known.log_start,
            unleased: false,
        };
        let answer = PartitionAnswer { outcome: Ok(made), state: Some(state), lease: moment.lease };
        self.next_leaving += 1;
        let branch = self.core.partition(at).and_then(|partition| laws.branch_of(partition));
        self.leaving.insert(self.next_leaving, Leaving { op, at, answer, branch });
        self.delayed.push(self.next_leaving);
    }

    /// An answer leaves: under the lease, under its grace flagged, else refused.
    pub(super) fn leave(&mut self, number: u64, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let Some(Leaving { op, at, mut answer, branch }) = self.leaving.remove(&number) else { return Ok(()) };
        answer.check_lease(&self.now(now));
        let (who, state) = (self.who(), answer.state.expect("a replica has made it"));
        let made = match answer.outcome {
            Ok(made) => made,
            Err(refusal) => {
                self.seen.push(Sometimes::LeaseRefusedAnswer);
                self.answers.push((op, Answer::Refused(refusal.code)));
                return Ok(());
            }
        };
        let (epoch, upto, flagged) = (state.leader_epoch, state.high_watermark, state.unleased);
        self.seen.push(if flagged { Sometimes::FlaggedRead } else { Sometimes::UnflaggedRead });
        // An answer from a history that has been given up since may have lost records.
        let is_judged = branch == Some(laws.forked_in(at));
        let mut tell =
            |told: &Told<'_>| if is_judged { laws.observe(now, told) } else { laws.observe_astray(now, told) };
        match made {
            Made::Records(Read { records, stable_from, next, last }) => {
                tell(&Told::Read { who, at, epoch, flagged, upto, records: &records })?;
                // An answer without a batch says that there is nothing to read below the last stable offset.
                let reach = next.or(state.last_stable.filter(|stable| stable_from.is_some_and(|from| from < *stable)));
                if let Some((from, next)) = stable_from.zip(reach) {
                    tell(&Told::StableRead { who, at, from, next, records: &records })?;
                }
                let answer =
                    if self.is_from_outside(op) { Answer::Values(records, reach) } else { Answer::Records(next, last) };
                self.answers.push((op, answer));
            }
            Made::Latest(offset) => {
                tell(&Told::Latest { who, at, epoch, flagged, offset })?;
                self.answers.push((op, Answer::Offset(offset)));
            }
            Made::Earliest(offset) => {
                tell(&Told::Earliest { who, at, epoch, flagged, offset })?;
                self.answers.push((op, Answer::Offset(offset)));
            }
        }
        Ok(())
    }
}

/// Decodes a fetch answer as a client does. With `read_committed` it skips markers, and the records of the aborted
/// transactions that the answer lists.
fn decoded(read: &Batches, query: &FetchQuery) -> Read {
    let (mut records, mut next, mut last) = (Vec::new(), None, None);
    let (mut aborted, mut leaves_out) = (read.aborted.iter().peekable(), BTreeSet::new());
    for batch in batches(&read.bytes).filter_map(Result::ok) {
        let Ok(header) = Header::parse(&batch) else { continue };
        (next, last) = (Some(header.next_offset()), header.leader_epoch.map(LeaderEpoch));
        while let Some(one) = aborted.next_if(|one| one.first <= header.last_offset()) {
            leaves_out.insert(one.producer);
        }
        if query.stable_only && header.attributes.is_control() {
            leaves_out.remove(&header.producer_id);
            continue;
        }
        if header.attributes.is_transactional() && leaves_out.contains(&header.producer_id) {
            continue;
        }
        let stored = protocol::batch::records(&batch, &Limits::default()).into_iter().flatten();
        let stored = stored.filter_map(Result::ok).filter(|stored| stored.offset >= query.offset);
        records.extend(stored.map(|stored| (stored.offset, value_of(&stored.record).unwrap_or(u64::MAX))));
    }
    Read { records, stable_from: query.stable_only.then_some(query.offset), next, last }
}

/// Adds a record for a compacted topic. One key is written all the time, the others only for a while. A third of the records
/// are tombstones, so some keys end up deleted.
fn push_keyed(builder: &mut BatchBuilder, value: u64, time: i64) {
    let is_hot = value.is_multiple_of(5);
    let key = if is_hot { "hot".to_owned() } else { format!("{} {}", value / KEYS_LAST, value % 7) };
    // The values are large, so that a few of them fill a segment.
    let content = (!value.is_multiple_of(3)).then(|| vec![b'x'; 1_500 + usize::try_from(value % 800).unwrap_or(0)]);
    let number = RecordHeader { key: "n".into(), value: Some(Bytes::copy_from_slice(&value.to_be_bytes())) };
    let pushed = builder.push(time, Some(key.as_bytes()), content.as_deref(), &[number]);
    pushed.expect("a value of a few bytes fits a batch");
}

/// What the laws know a record by: the number that its producer wrote, or a hash of a coordinator's record, which has a
/// key.
pub(crate) fn value_of(record: &Record) -> Option<u64> {
    let number = record.headers.first().and_then(|header| header.value.as_deref());
    if let Some(number) = number.and_then(|bytes| bytes.first_chunk::<8>()) {
        return Some(u64::from_be_bytes(*number));
    }
    if let Some(key) = &record.key {
        return Some(chain(chain(0, key), record.value.as_deref().unwrap_or_default()));
    }
    record.value.as_deref().and_then(|bytes| bytes.first_chunk::<8>()).map(|bytes| u64::from_be_bytes(*bytes))
}
