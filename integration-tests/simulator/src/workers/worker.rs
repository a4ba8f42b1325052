//! One producer with transactions, as client libraries behave: what it asks next, and what it makes of the answers.
//!
//! It writes some batches and the number of its transaction as the offset of a group, all in one transaction. Where brokers
//! ask each other while they serve it, it asks for them: the replica for what it needs, then the coordinator, then the
//! replica again. Between two questions anything may happen, as in a broker.
//! Never: knows more than it was told.

use super::TIMEOUT_MS;
use crate::members::Membership;
use crate::random::Random;
use crate::told::TransactionName;
use crate::wire::{Answer, Ask, Heard, InTransaction};
use kafka::error::KafkaError;
use kafka::messages::*;
use protocol::error::ErrorCode;
use protocol::ids::{BrokerId, ConnectionId, Millis, TopicPartition};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use transactions::{Partition, topic_ids};

/// How often a batch is sent before its producer may give it up.
const TRIES: u32 = 3;
/// The topic whose offsets its group has, in the first partition.
pub(super) const READ_INDEX: i32 = 0;

/// Whether this error refuses the offsets of a member that may have lost its partition.
pub(super) fn is_outdated_member(code: i16) -> bool {
    matches!(KafkaError::from_code(code), Some(KafkaError::IllegalGeneration | KafkaError::UnknownMemberId))
}

/// Something to write in a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Piece {
    Batch { at: TopicPartition, topic: String, values: Vec<u64> },
    Offset,
}

/// The client library, as far as brokers treat one differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Software {
    Current,
    /// Sends old versions, and is known to repeat a refused request on a new connection.
    Librdkafka,
    /// Sends old versions, and is not known to do that.
    KafkaJs,
}

/// What it does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// Gets an id and an epoch.
    Begin,
    /// Asks how far its group has got.
    Position,
    /// Adds a partition to the transaction, under `transaction.version` 1.
    Add,
    /// Asks the leader what the next batch needs.
    Confirm,
    /// Asks the coordinator of the transaction.
    Verify(broker_replica::transactions::Confirmation),
    Write(Option<broker_replica::transactions::Confirmation>),
    /// Commits its offset.
    Offset(Option<groups::Confirmation>),
    VerifyOffset(groups::Confirmation),
    End,
}

/// A question to somebody.
#[derive(Debug)]
pub(crate) enum Says {
    Transactions(i16, transactions::Request),
    Group(i16, groups::Request),
    Leader(TopicPartition, Ask),
}

/// A call without an answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) number: u64,
    pub(super) to: Option<(BrokerId, u64)>,
    pub(super) asked_at: Millis,
}

/// What the laws have to hear of an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum News {
    Nothing,
    OffsetTaken,
    /// Its group is there.
    Position(i64),
    /// The transaction has ended.
    Ended,
    /// Its epoch is outdated: its transaction timed out, or another process has its transactional id.
    Fenced,
}

#[derive(Debug)]
pub(crate) struct Worker {
    pub(crate) name: TransactionName,
    pub(crate) id: String,
    /// Whether it follows `transaction.version` 2.
    pub(super) bumps_epoch: bool,
    pub(super) software: Software,
    /// How long its transactions may be open.
    pub(super) timeout_ms: Millis,
    me: Option<(i64, i16)>,
    pub(crate) step: Step,
    pub(super) pieces: VecDeque<Piece>,
    pub(crate) commits: bool,
    /// The offset that the transaction commits: its number, unless something else is set after it has begun.
    pub(crate) offset: i64,
    /// Partitions that it has added, or written to.
    added: BTreeSet<(String, i32)>,
    sequences: BTreeMap<TopicPartition, i32>,
    tries: u32,
    /// A batch that it has given up may come late, so that it needs a new epoch.
    begins_anew: bool,
    /// If its call gets no answer, it aborts without asking for a new epoch.
    pub(super) aborts_without_answer: bool,
    pub(super) call: Option<Call>,
    /// To each life of a broker.
    pub(super) connections: BTreeMap<(BrokerId, u64), ConnectionId>,
    /// Whom it believes to coordinate its transactions, and its group.
    pub(super) coordinators: [Option<BrokerId>; 2],
    pub(crate) acts_at: Millis,
    /// Another process has its transactional id.
    pub(super) is_replaced: bool,
    pub(super) has_ended: bool,
    /// How many of its transactions were committed.
    pub(super) committed: u64,
    /// The topic whose offsets it commits.
    pub(super) reads: (String, uuid::Uuid),
    /// The member for whose group it commits them. None: for a group of its own, which has no members.
    pub(super) serves: Option<Membership>,
}

impl Worker {
    pub(crate) fn new(name: TransactionName, id: String, bumps_epoch: bool, reads: (String, uuid::Uuid)) -> Self {
        Self {
            name,
            id,
            bumps_epoch,
            software: Software::Current,
            timeout_ms: TIMEOUT_MS,
            me: None,
            step: Step::Begin,
            pieces: VecDeque::new(),
            commits: true,
            offset: 0,
            added: BTreeSet::new(),
            sequences: BTreeMap::new(),
            tries: 0,
            begins_anew: false,
            aborts_without_answer: false,
            call: None,
            connections: BTreeMap::new(),
            coordinators: [None; 2],
            acts_at: 0,
            is_replaced: false,
            has_ended: false,
            committed: 0,
            reads,
            serves: None,
        }
    }

    pub(super) fn group_id(&self) -> String {
        self.serves.as_ref().map_or(&self.id, |it| &it.group_id).clone()
    }

    pub(super) fn serve(&mut self, member: Option<Membership>) {
        if self.serves.is_some() || member.is_some() {
            (self.serves, self.coordinators[1]) = (member, None);
        }
    }

    /// Begins its next transaction with these pieces.
    pub(crate) fn begin(&mut self, number: u64, pieces: VecDeque<Piece>, commits: bool) {
        (self.name.number, self.pieces, self.commits) = (number, pieces, commits);
        self.offset = i64::try_from(number).unwrap_or(i64::MAX);
        self.added.clear();
        self.step = self.next_piece();
    }

    /// A transaction is over. Whether something else comes before the next one.
    pub(crate) fn pauses(&mut self, asks_for_position: bool) -> bool {
        let begins_anew = std::mem::take(&mut self.begins_anew);
        if begins_anew || asks_for_position {
            self.step = if begins_anew { Step::Begin } else { Step::Position };
        }
        begins_anew || asks_for_position
    }

    fn next_piece(&mut self) -> Step {
        self.tries = 0;
        self.first_step()
    }

    /// With which it begins the next piece, or tries it again.
    fn first_step(&self) -> Step {
        match self.pieces.front() {
            None => Step::End,
            Some(_) if !self.bumps_epoch && !self.partition().is_some_and(|at| self.added.contains(&at)) => Step::Add,
            Some(Piece::Batch { .. }) => Step::Confirm,
            Some(Piece::Offset) => Step::Offset(None),
        }
    }

    /// What the next piece adds to the transaction. For an offset the partition is the coordinator's business.
    fn partition(&self) -> Option<(String, i32)> {
        match self.pieces.front()? {
            Piece::Batch { at, topic, .. } => Some((topic.clone(), i32::try_from(at.partition).unwrap_or(i32::MAX))),
            Piece::Offset => Some((protocol::metadata::names::OFFSETS_TOPIC.to_owned(), READ_INDEX)),
        }
    }

    /// What it says next. `offsets`: the partition of the groups' topic that its group belongs to. None: nothing was
    /// written, so that nothing has to end.
    pub(crate) fn says(&self, offsets: &Partition) -> Option<Says> {
        let (producer_id, producer_epoch) = self.me.unwrap_or((-1, -1));
        let transactional_id = self.id.clone();
        let add = |partition: Partition, verify_only| {
            let id = partition.topic_id.map(|id| topic_ids::for_partitions(&partition.topic, id));
            let mut topics = vec![AddPartitionsToTxnTopic { name: partition.topic, partitions: vec![partition.index] }];
            topics.extend(id);
            transactions::Request::AddPartitions(AddPartitionsToTxnTransaction {
                transactional_id: self.id.clone(),
                producer_id,
                producer_epoch,
                verify_only,
                topics,
            })
        };
        let named = |topic_id| self.partition().map(|(topic, index)| Partition { topic, topic_id, index });
        Some(match (self.step, self.pieces.front()) {
            (Step::Begin, _) => Says::Transactions(5, self.asks_to_begin(producer_id, producer_epoch)),
            (Step::Position, _) => Says::Group(10, self.asks_for_position()),
            (Step::Add, Some(Piece::Offset)) => {
                let group_id = self.group_id();
                let request = AddOffsetsToTxnRequest { transactional_id, producer_id, producer_epoch, group_id };
                Says::Transactions(3, transactions::Request::AddOffsets(request, offsets.clone()))
            }
            (Step::Add, _) => Says::Transactions(3, add(named(None)?, false)),
            (Step::Confirm, Some(Piece::Batch { at, .. })) => {
                let ask = Ask::Confirm { producer: (producer_id, producer_epoch), bumps_epoch: self.bumps_epoch };
                Says::Leader(*at, ask)
            }
            (Step::Verify(_), Some(Piece::Batch { at, .. })) => {
                Says::Transactions(5, add(named(Some(at.topic))?, !self.bumps_epoch))
            }
            (Step::VerifyOffset(_), _) => Says::Transactions(5, add(offsets.clone(), !self.bumps_epoch)),
            (Step::Write(confirmation), Some(Piece::Batch { at, values, .. })) => {
                let sequence = self.sequences.get(at).copied().unwrap_or_default();
                let (producer, values) = ((producer_id, producer_epoch), values.clone());
                let batch = InTransaction { producer, sequence, values, confirmation };
                Says::Leader(*at, Ask::Append { batch, patience: 1_200 })
            }
            (Step::Offset(confirmation), _) => {
                let request = self.offset_to_commit(producer_id, producer_epoch);
                // Old versions cannot name a member.
                let version = self.version(self.serves.is_none());
                Says::Group(version, groups::Request::CommitInTransaction(request, confirmation))
            }
            // Batches of a transaction that it gives up may be on their way.
            (Step::End, _) if self.added.is_empty() && (self.commits || !self.bumps_epoch) => return None,
            (Step::End, _) => {
                let request = EndTxnRequest { transactional_id, producer_id, producer_epoch, committed: self.commits };
                Says::Transactions(self.version(true), transactions::Request::End(request))
            }
            (Step::Confirm | Step::Verify(_) | Step::Write(_), _) => return None,
        })
    }

    /// The version of its EndTxn and TxnOffsetCommit. That of an old client is 0 or 1.
    fn version(&self, may_be_old: bool) -> i16 {
        match self.software {
            Software::Librdkafka | Software::KafkaJs if may_be_old => i16::from(self.name.worker.is_multiple_of(2)),
            _ if self.bumps_epoch => 5,
            _ => 4,
        }
    }

    fn asks_to_begin(&self, producer_id: i64, producer_epoch: i16) -> transactions::Request {
        transactions::Request::InitProducerId(InitProducerIdRequest {
            transactional_id: Some(self.id.clone()),
            transaction_timeout_ms: i32::try_from(self.timeout_ms).unwrap_or(i32::MAX),
            producer_id,
            producer_epoch,
            ..Default::default()
        })
    }

    fn asks_for_position(&self) -> groups::Request {
        let topics = vec![OffsetFetchRequestTopics {
            topic_id: self.reads.1,
            partition_indexes: vec![READ_INDEX],
            ..Default::default()
        }];
        let (group_id, topics) = (self.group_id(), Some(topics));
        let request = OffsetFetchRequestGroup { group_id, member_epoch: -1, topics, ..Default::default() };
        groups::Request::FetchOffsets(request, true)
    }

    fn offset_to_commit(&self, producer_id: i64, producer_epoch: i16) -> TxnOffsetCommitRequest {
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index: READ_INDEX,
            committed_offset: self.offset,
            ..Default::default()
        }];
        let (name, topic_id) = self.reads.clone();
        TxnOffsetCommitRequest {
            transactional_id: self.id.clone(),
            group_id: self.group_id(),
            producer_id,
            producer_epoch,
            member_id: self.serves.as_ref().map(|it| it.member_id.clone()).unwrap_or_default(),
            generation_id_or_member_epoch: self.serves.as_ref().map_or(-1, |it| it.generation),
            topics: vec![TxnOffsetCommitRequestTopic { name, topic_id, partitions }],
            ..Default::default()
        }
    }

    /// Whether a request may come late although nobody waits for it: a broker has sent it on, or the epoch keeps it from
    /// doing harm.
    pub(super) fn may_come_late(&self) -> bool {
        self.bumps_epoch && matches!(self.step, Step::End | Step::Verify(_) | Step::VerifyOffset(_))
    }

    /// Tries the same again, or gives up a batch that is not answered.
    fn again(&mut self, now: Millis, rng: &mut Random) {
        self.acts_at = now + rng.between(10, 80);
        self.tries += 1;
        if matches!(self.step, Step::Begin | Step::Position | Step::End) {
            return;
        }
        if self.tries > TRIES && rng.chance(15) {
            return self.give_up();
        }
        self.step = self.first_step();
    }

    /// Aborts, although a batch may still be on its way.
    fn give_up(&mut self) {
        (self.commits, self.begins_anew, self.step) = (false, !self.bumps_epoch, Step::End);
        self.pieces.clear();
    }

    /// Its transaction cannot be committed any more.
    fn must_abort(&mut self) -> News {
        (self.commits, self.step) = (false, Step::End);
        self.pieces.clear();
        News::Nothing
    }

    /// The producer was fenced. It asks for a new epoch, unless another process has taken over its transactional id.
    fn fenced(&mut self) -> News {
        (self.me, self.step, self.begins_anew, self.has_ended) = (None, Step::Begin, false, self.is_replaced);
        self.pieces.clear();
        self.added.clear();
        self.sequences.clear();
        News::Fenced
    }

    fn use_producer(&mut self, me: (i64, i16)) {
        if self.me.replace(me) != Some(me) {
            self.sequences.clear();
        }
    }

    /// Hears an answer. None: there was none.
    pub(crate) fn hear(&mut self, heard: Option<Heard>, now: Millis, rng: &mut Random) -> News {
        let Some(heard) = heard else {
            self.coordinators = [None; 2];
            if std::mem::take(&mut self.aborts_without_answer) {
                return self.must_abort();
            }
            self.again(now, rng);
            return News::Nothing;
        };
        match heard {
            Heard::Transactions(Ok(response)) => self.hear_coordinator(response, now, rng),
            Heard::Group(Ok(response)) => self.hear_group(response, now, rng),
            Heard::Leader(answer) => self.hear_leader(answer, now, rng),
            Heard::Transactions(Err(_)) | Heard::Group(Err(_)) => {
                self.coordinators = [None; 2];
                self.again(now, rng);
                News::Nothing
            }
        }
    }

    fn hear_coordinator(&mut self, response: transactions::Response, now: Millis, rng: &mut Random) -> News {
        use transactions::Response;
        let mut number = None;
        let (code, me) = match response {
            Response::InitProducerId(r) => (r.error_code, Some((r.producer_id, r.producer_epoch))),
            Response::End(r) => (r.error_code, self.bumps_epoch.then_some((r.producer_id, r.producer_epoch))),
            Response::AddOffsets(r) => (r.error_code, None),
            Response::AddPartitions(r) => {
                number = transactions::notes::confirmed_number(&r);
                let results = r.topic_results.iter().flat_map(|topic| &topic.results_by_partition);
                (results.map(|result| result.partition_error_code).next().unwrap_or_default(), None)
            }
            _ => return News::Nothing,
        };
        if code != KafkaError::None.code() {
            return self.hear_error(code, now, rng);
        }
        let step = self.step;
        me.into_iter().for_each(|me| self.use_producer(me));
        match step {
            Step::Begin => self.step = Step::Position,
            Step::Add => {
                self.added.extend(self.partition());
                self.step = self.first_step();
            }
            Step::Verify(confirmation) => {
                self.added.extend(self.partition());
                self.step = Step::Write(Some(confirmation));
            }
            Step::VerifyOffset(confirmation) => {
                self.added.extend(self.partition());
                self.step = Step::Offset(Some(confirmation.with_number(number)));
            }
            Step::End => {
                self.committed += u64::from(self.commits);
                self.added.clear();
                return News::Ended;
            }
            Step::Position | Step::Confirm | Step::Write(_) | Step::Offset(_) => {}
        }
        News::Nothing
    }

    fn hear_error(&mut self, code: i16, now: Millis, rng: &mut Random) -> News {
        use KafkaError as K;
        match K::from_code(code) {
            Some(K::TransactionAbortable) => self.must_abort(),
            Some(K::InvalidProducerEpoch | K::ProducerFenced | K::InvalidProducerIdMapping | K::InvalidTxnState) => {
                self.fenced()
            }
            _ => {
                self.again(now, rng);
                News::Nothing
            }
        }
    }

    fn hear_group(&mut self, response: groups::Response, now: Millis, rng: &mut Random) -> News {
        match response {
            groups::Response::CommitInTransaction(Err(needed)) => {
                self.step = Step::VerifyOffset(needed);
                News::Nothing
            }
            groups::Response::CommitInTransaction(Ok(response)) => {
                let mut results = response.topics.iter().flat_map(|topic| &topic.partitions);
                match results.next().map(|result| result.error_code) {
                    Some(0) => {
                        self.added.extend(self.partition());
                        self.pieces.pop_front();
                        self.step = self.next_piece();
                        News::OffsetTaken
                    }
                    Some(code) if code == KafkaError::InvalidProducerEpoch.code() || is_outdated_member(code) => {
                        self.must_abort()
                    }
                    _ => {
                        self.again(now, rng);
                        News::Nothing
                    }
                }
            }
            groups::Response::FetchOffsets(response) => {
                let mut found = response.topics.iter().flat_map(|topic| &topic.partitions);
                match found.next().filter(|found| response.error_code == 0 && found.error_code == 0) {
                    Some(found) => News::Position(found.committed_offset),
                    None => {
                        self.again(now, rng);
                        News::Nothing
                    }
                }
            }
            _ => News::Nothing,
        }
    }

    fn hear_leader(&mut self, answer: Answer, now: Millis, rng: &mut Random) -> News {
        match answer {
            Answer::Confirmation(None) => self.step = Step::Write(None),
            Answer::Confirmation(Some(needed)) => self.step = Step::Verify(needed),
            Answer::Written { .. } => {
                self.added.extend(self.partition());
                if let Some(Piece::Batch { at, values, .. }) = self.pieces.pop_front() {
                    *self.sequences.entry(at).or_default() += i32::try_from(values.len()).unwrap_or(0);
                }
                self.step = self.next_piece();
            }
            // Perhaps its time was over, or another process has begun: the coordinator says which.
            Answer::Refused(ErrorCode::NotInTransaction | ErrorCode::InvalidProducerEpoch) => return self.must_abort(),
            _ => self.again(now, rng),
        }
        News::Nothing
    }
}
