//! Transactions of a partition against simple models, with random batches, markers, cuts, restarts and failovers.

use super::*;
use crate::input::{Acks, RequestId};

/// Random numbers below a limit.
#[derive(Debug)]
struct Dice(u64);

impl Dice {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % limit
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.below(one_in) == 0
    }
}

/// A log of batches: what each does, its first offset, and the offset after it.
#[derive(Debug, Default, Clone)]
struct Log {
    batches: Vec<(TransactionStep, u64, u64)>,
    committed: u64,
}

impl Log {
    fn end(&self) -> u64 {
        self.batches.last().map_or(0, |(_, _, end)| *end)
    }

    /// Where some batch ends that may be cut off or committed next.
    fn uncommitted_end(&self, dice: &mut Dice) -> u64 {
        let at = dice.below(self.batches.len() as u64 + 1) as usize;
        self.batches.get(at).map_or(0, |(_, _, end)| *end).max(self.committed)
    }

    fn append(&mut self, transactions: &mut Transactions, step: TransactionStep, offsets: u64) -> u64 {
        let base = self.end();
        self.batches.push((step, base, base + offsets));
        transactions.appended(step, base, base + offsets);
        base + offsets
    }

    fn truncate(&mut self, transactions: &mut Transactions, to: u64) {
        assert!(transactions.can_truncate(to), "nothing that is committed is cut");
        self.batches.retain(|(_, _, end)| *end <= to);
        transactions.truncate(to);
    }

    /// What a start derives from it.
    fn derived(&self) -> Transactions {
        let mut derived = Transactions::default();
        self.batches.iter().for_each(|(step, base, end)| derived.appended(*step, *base, *end));
        derived.committed(self.committed);
        derived
    }

    /// The last stable offset and the aborted transactions, without anything clever.
    fn model(&self) -> (u64, Vec<AbortedTransaction>) {
        let (mut open, mut aborted, mut stable) = (BTreeMap::new(), Vec::new(), self.committed);
        for (step, base, end) in &self.batches {
            match step {
                TransactionStep::Records { producer, .. } => _ = open.entry(*producer).or_insert(*base),
                TransactionStep::End(Marker { producer, commit, .. }) => {
                    let Some(first) = open.remove(producer) else { continue };
                    if !commit {
                        aborted.push(AbortedTransaction { first, producer: *producer, marker: *base });
                    }
                    if *end > self.committed {
                        stable = stable.min(first);
                    }
                }
            }
        }
        (open.into_values().fold(stable, u64::min), aborted)
    }
}

#[test]
fn whatever_was_truncated_or_restarted_a_replica_knows_what_its_log_says() {
    let (mut dice, mut truncations, mut with_open) = (Dice(7), 0, 0);
    for _ in 0..100 {
        let (mut log, mut transactions, mut epochs) = (Log::default(), Transactions::default(), [0_i16; 4]);
        for _ in 0..150 {
            let producer = dice.below(4);
            let epoch = &mut epochs[producer as usize];
            let producer = producer as i64;
            match dice.below(10) {
                0 => {
                    let to = log.uncommitted_end(&mut dice);
                    log.truncate(&mut transactions, to);
                    truncations += 1;
                    with_open += u32::from(transactions.known.values().any(|known| known.open.is_some()));
                }
                1 => {
                    let saved = postcard::to_vec(&transactions).expect("it has only numbers");
                    transactions = postcard::from_bytes(&saved).expect("it was written so");
                }
                2 | 3 => {
                    log.committed = log.uncommitted_end(&mut dice);
                    transactions.committed(log.committed);
                }
                4 | 5 => {
                    *epoch += i16::from(dice.chance(2));
                    let marker = Marker { producer, epoch: *epoch, coordinator_epoch: 0, commit: dice.chance(2) };
                    log.append(&mut transactions, TransactionStep::End(marker), 1);
                }
                _ => {
                    let step = TransactionStep::Records { producer, epoch: *epoch };
                    log.append(&mut transactions, step, 1 + dice.below(3));
                }
            }
            assert_eq!(transactions, log.derived(), "{log:?}");
            let aborted: Vec<_> = transactions.aborted().recent_in(0..u64::MAX).copied().collect();
            assert_eq!((transactions.last_stable(log.committed), aborted), log.model(), "{log:?}");
        }
    }
    assert!(
        truncations > 1_000 && with_open > 100,
        "{truncations} cuts, {with_open} with open transactions behind them"
    );
}

/// A request for a batch that has this to do with a transaction.
fn request(transaction: TransactionBatch) -> Produce {
    Produce {
        id: RequestId(1),
        acks: Acks::All,
        deadline: 1_000,
        leader_epoch: None,
        offsets: 1,
        bytes: 100,
        sequence: None,
        append_time_ms: None,
        objection: None,
        is_by_id: false,
        transaction: Some(transaction),
    }
}

/// A batch on its way to the partition.
#[derive(Debug, Clone)]
struct Message {
    client: usize,
    /// Which of the client's transactions it belongs to.
    number: u32,
    epoch: i16,
    /// None: the transaction was open when it was sent.
    confirmation: Option<Confirmation>,
    /// The coordinator was asked and has agreed.
    is_confirmed: bool,
}

/// A client with a transactional id, and its coordinator. If its epoch rises with each transaction, it goes on with the
/// next one before the marker of the last is written.
#[derive(Debug, Clone, Default)]
struct Client {
    bumps_epoch: bool,
    epoch: i16,
    number: u32,
    /// The partition belongs to the transaction.
    is_added: bool,
    /// The transaction that is ending, and its marker. Until that is committed.
    ending: Option<(u32, Marker)>,
    /// Where the marker ends in the log, while its request waits for the commit.
    written: Option<u64>,
}

#[derive(Debug)]
struct World {
    dice: Dice,
    log: Log,
    transactions: Transactions,
    leader_epoch: LeaderEpoch,
    clients: [Client; 4],
    messages: Vec<Message>,
    /// Where the markers of transactions end, by client and number.
    marked: BTreeMap<(usize, u32), u64>,
    /// Markers that were sent twice and arrive late.
    late: Vec<Marker>,
    begun: u32,
}

impl World {
    fn new(seed: u64) -> Self {
        let client = |at: usize| Client { bumps_epoch: at.is_multiple_of(2), ..Client::default() };
        Self {
            dice: Dice(seed),
            log: Log::default(),
            transactions: Transactions::default(),
            leader_epoch: LeaderEpoch(1),
            clients: [0, 1, 2, 3].map(client),
            messages: Vec::new(),
            marked: BTreeMap::new(),
            late: Vec::new(),
            begun: 0,
        }
    }

    /// The client sends a batch, and the leader looks whether the coordinator has to be asked.
    fn send(&mut self, at: usize) {
        let client = &mut self.clients[at];
        if !client.bumps_epoch {
            if client.ending.is_some() {
                return;
            }
            client.is_added = true;
        }
        let Client { bumps_epoch, epoch, number, .. } = *client;
        let producer = (at as i64, epoch);
        let confirmation = self.transactions.confirmation(producer, bumps_epoch, self.leader_epoch, self.log.end());
        self.messages.push(Message { client: at, number, epoch, confirmation, is_confirmed: false });
    }

    /// The coordinator answers the leader's question about a batch.
    fn confirm(&mut self) {
        let Some(at) = self.random_message() else { return };
        let message = &mut self.messages[at];
        let client = &mut self.clients[message.client];
        if message.epoch != client.epoch {
            self.messages.remove(at);
        } else if client.ending.is_none() && (client.bumps_epoch || client.is_added) {
            (client.is_added, message.is_confirmed) = (true, true);
        }
    }

    fn random_message(&mut self) -> Option<usize> {
        let count = self.messages.len() as u64;
        (count > 0).then(|| self.dice.below(count) as usize)
    }

    fn refusal(&self, message: &Message) -> Option<ErrorCode> {
        let Message { client, epoch, confirmation, .. } = *message;
        let batch = TransactionBatch::Records { producer: client as i64, epoch, confirmation };
        self.transactions.refusal(&request(batch), self.leader_epoch)
    }

    fn deliver(&mut self) {
        let Some(at) = self.random_message() else { return };
        if self.messages[at].confirmation.is_some() && !self.messages[at].is_confirmed {
            return;
        }
        let message = self.messages.remove(at);
        if self.refusal(&message).is_some() {
            return;
        }
        let Message { client, number, epoch, .. } = message;
        let is_over = self.marked.contains_key(&(client, number));
        assert!(!is_over || !self.clients[client].bumps_epoch, "{message:?} joins a later transaction");
        let step = TransactionStep::Records { producer: client as i64, epoch };
        self.log.append(&mut self.transactions, step, 2);
        self.begun += 1;
    }

    /// The client or its coordinator ends the transaction.
    fn end(&mut self, at: usize) {
        let commit = self.dice.chance(2);
        let client = &mut self.clients[at];
        if client.is_added && client.ending.is_none() {
            client.epoch += i16::from(client.bumps_epoch);
            let marker = Marker { producer: at as i64, epoch: client.epoch, coordinator_epoch: 3, commit };
            client.ending = Some((client.number, marker));
            (client.number, client.is_added) = (client.number + 1, false);
        }
    }

    /// The coordinator sends the marker, perhaps once more.
    fn mark(&mut self, at: usize) {
        let Client { bumps_epoch, ending: Some((number, marker)), .. } = self.clients[at] else { return };
        let end = match self.transactions.judge_marker(&marker, bumps_epoch, self.log.committed) {
            Verdict::Append => self.log.append(&mut self.transactions, TransactionStep::End(marker), 1),
            Verdict::Marked { end, .. } => {
                assert_eq!(self.marked.get(&(at, number)), Some(&end), "{marker:?} was not written");
                end
            }
            refused => panic!("{marker:?}: {refused:?}"),
        };
        self.marked.insert((at, number), end);
        self.clients[at].written = Some(end);
        self.commit(self.log.committed);
    }

    /// A marker arrives that was sent twice.
    fn mark_late(&mut self) {
        if self.late.is_empty() {
            return;
        }
        let marker = self.late[self.dice.below(self.late.len() as u64) as usize];
        let verdict = self.transactions.judge_marker(&marker, true, self.log.committed);
        assert_ne!(verdict, Verdict::Append, "{marker:?} would end a later transaction");
    }

    /// Another replica leads, which lacks some batches that are not committed.
    fn fail_over(&mut self) {
        let to = self.log.uncommitted_end(&mut self.dice);
        self.log.truncate(&mut self.transactions, to);
        self.transactions = self.log.derived();
        self.marked.retain(|_, end| *end <= to);
        self.clients.iter_mut().for_each(|client| client.written = None);
        self.leader_epoch = LeaderEpoch(self.leader_epoch.0 + 1);
    }

    /// Records are committed, and the requests for markers among them are answered.
    fn commit(&mut self, upto: u64) {
        self.log.committed = upto;
        self.transactions.committed(upto);
        for client in &mut self.clients {
            if client.written.take_if(|end| *end <= upto).is_some() {
                let marker = client.ending.take().map(|(_, marker)| marker);
                self.late.extend(marker.filter(|_| client.bumps_epoch));
            }
        }
    }
}

/// A transaction that nobody ends would keep readers from all that follows (KIP-890).
#[test]
fn no_transaction_stays_open_and_no_batch_joins_a_later_one() {
    let mut begun = 0;
    for seed in 0..200 {
        let mut world = World::new(seed);
        for _ in 0..200 {
            let at = world.dice.below(4) as usize;
            match world.dice.below(16) {
                0..=3 => world.send(at),
                4..=6 => world.confirm(),
                7..=9 => world.deliver(),
                10 => world.end(at),
                11 | 12 => world.mark(at),
                13 => world.mark_late(),
                14 if world.dice.chance(3) => world.fail_over(),
                _ => {
                    let upto = world.log.uncommitted_end(&mut world.dice);
                    world.commit(upto);
                }
            }
        }
        for at in 0..4 {
            world.end(at);
            world.mark(at);
            world.commit(world.log.end());
            // What was ending before has ended, and perhaps the next one has begun.
            world.end(at);
            world.mark(at);
            world.commit(world.log.end());
            assert_eq!(world.clients[at].ending, None);
        }
        assert_eq!(world.transactions.last_stable(world.log.committed), world.log.end(), "seed {seed}");
        for message in world.messages.iter().filter(|message| message.is_confirmed || message.confirmation.is_none()) {
            assert!(world.refusal(message).is_some(), "seed {seed}: {message:?} opens a transaction that has ended");
        }
        begun += world.begun;
    }
    assert!(begun > 500, "only {begun} batches were taken");
}

#[test]
fn the_first_batch_of_a_transaction_needs_a_confirmation_that_no_marker_has_overtaken() {
    let (mut log, mut transactions, leader) = (Log::default(), Transactions::default(), LeaderEpoch(1));
    let refusal = |transactions: &Transactions, epoch, confirmation, leader_epoch| {
        let batch = TransactionBatch::Records { producer: 7, epoch, confirmation };
        transactions.refusal(&request(batch), leader_epoch)
    };
    assert_eq!(refusal(&transactions, 0, None, leader), Some(ErrorCode::UnconfirmedTransaction));
    let asked = transactions.confirmation((7, 0), false, leader, 0);
    assert_eq!(refusal(&transactions, 0, asked, leader), None);
    assert_eq!(refusal(&transactions, 0, asked, LeaderEpoch(2)), Some(ErrorCode::UnconfirmedTransaction));
    log.append(&mut transactions, TransactionStep::Records { producer: 7, epoch: 0 }, 3);
    assert_eq!(transactions.confirmation((7, 0), false, leader, 3), None, "it is open");
    assert_eq!(refusal(&transactions, 0, None, leader), None);

    // The client follows version 1, and its transaction is aborted at its timeout. A batch is still on its way.
    let marker = Marker { producer: 7, epoch: 0, coordinator_epoch: 0, commit: false };
    log.append(&mut transactions, TransactionStep::End(marker), 1);
    assert_eq!(refusal(&transactions, 0, asked, leader), Some(ErrorCode::UnconfirmedTransaction));
    let asked = transactions.confirmation((7, 0), false, leader, 4);
    assert_eq!(refusal(&transactions, 0, asked, leader), None);

    // It follows version 2: the marker of the last transaction comes while the coordinator is asked about the next.
    let asked = transactions.confirmation((7, 1), true, leader, 4);
    log.append(&mut transactions, TransactionStep::End(Marker { epoch: 1, ..marker }), 1);
    assert_eq!(refusal(&transactions, 1, asked, leader), None);
    assert_eq!(refusal(&transactions, 0, asked, leader), Some(ErrorCode::InvalidProducerEpoch));
}

/// An unclean election has lost the marker. The coordinator confirms the next transaction only after it was committed.
#[test]
fn a_producer_goes_on_where_the_end_of_its_last_transaction_was_lost() {
    let (mut log, mut transactions, leader) = (Log::default(), Transactions::default(), LeaderEpoch(2));
    let end = log.append(&mut transactions, TransactionStep::Records { producer: 7, epoch: 5 }, 3);
    for bumps_epoch in [false, true] {
        let asked = transactions.confirmation((7, 6), bumps_epoch, leader, end);
        let refusal = |confirmation| {
            let batch = TransactionBatch::Records { producer: 7, epoch: 6, confirmation };
            transactions.refusal(&request(batch), leader)
        };
        assert_eq!((refusal(None), refusal(asked)), (Some(ErrorCode::UnconfirmedTransaction), None));
    }
    log.append(&mut transactions, TransactionStep::Records { producer: 7, epoch: 6 }, 3);
    let marker = Marker { producer: 7, epoch: 7, coordinator_epoch: 1, commit: true };
    log.committed = log.append(&mut transactions, TransactionStep::End(marker), 1);
    transactions.committed(log.committed);
    assert_eq!(transactions.last_stable(log.committed), log.committed);
}

/// Its client added partitions as under `transaction.version` 2, and another one that knows only version 1 has ended it.
#[test]
fn a_late_batch_opens_no_transaction_that_has_ended_in_its_epoch() {
    let (mut log, mut transactions, leader) = (Log::default(), Transactions::default(), LeaderEpoch(1));
    let asked = transactions.confirmation((7, 1), true, leader, 0);
    let batch = request(TransactionBatch::Records { producer: 7, epoch: 1, confirmation: asked });
    // The last transaction ends while the coordinator is asked about this one.
    let marker = Marker { producer: 7, epoch: 1, coordinator_epoch: 0, commit: true };
    log.append(&mut transactions, TransactionStep::End(marker), 1);
    assert_eq!(transactions.refusal(&batch, leader), None);
    log.append(&mut transactions, TransactionStep::End(marker), 1);
    transactions.epoch_stayed(7);
    assert_eq!(transactions.refusal(&batch, leader), Some(ErrorCode::UnconfirmedTransaction));
}

#[test]
fn markers_of_earlier_producers_and_coordinators_are_refused_and_repeated_ones_are_not_written() {
    let (mut log, mut transactions) = (Log::default(), Transactions::default());
    let marker = Marker { producer: 7, epoch: 4, coordinator_epoch: 2, commit: true };
    let end = log.append(&mut transactions, TransactionStep::Records { producer: 7, epoch: 3 }, 5);
    let is_late = Verdict::Refuse(ErrorCode::InvalidProducerEpoch);
    assert_eq!(transactions.judge_marker(&Marker { epoch: 2, ..marker }, false, 0), is_late);
    assert_eq!(transactions.judge_marker(&Marker { epoch: 3, ..marker }, true, 0), is_late, "of the last transaction");
    assert_eq!(transactions.judge_marker(&marker, true, 0), Verdict::Append);
    transactions.appended(TransactionStep::End(marker), end, end + 1);
    let is_marked = Verdict::Marked { base: end, end: end + 1 };
    assert_eq!(transactions.judge_marker(&marker, true, end + 1), is_marked);
    assert_eq!(transactions.judge_marker(&marker, false, end), is_marked, "it is not committed yet");
    // It may be that of the next transaction, of which no record has come.
    assert_eq!(transactions.judge_marker(&marker, false, end + 1), Verdict::Append);
    let former = Marker { coordinator_epoch: 1, epoch: 9, ..marker };
    assert_eq!(transactions.judge_marker(&former, true, 0), Verdict::Refuse(ErrorCode::StaleCoordinator));
    transactions.appended(TransactionStep::Records { producer: 7, epoch: 4 }, end + 1, end + 2);
    assert_eq!(transactions.judge_marker(&marker, true, end + 1), is_marked, "it ends no later transaction");
}

#[test]
fn of_too_many_producers_those_are_forgotten_whose_transactions_ended_first() {
    let (mut log, mut transactions) = (Log::default(), Transactions::default());
    let count = TRANSACTIONAL_PRODUCERS_MAX as i64;
    log.append(&mut transactions, TransactionStep::Records { producer: -5, epoch: 0 }, 1);
    let asked = transactions.confirmation((0, 0), false, LeaderEpoch(1), log.end());
    for producer in 0..count + 2 {
        log.append(&mut transactions, TransactionStep::Records { producer, epoch: 0 }, 1);
        let marker = Marker { producer, epoch: 0, coordinator_epoch: 0, commit: true };
        log.append(&mut transactions, TransactionStep::End(marker), 1);
        transactions.committed(log.end());
    }
    let known = |producer| transactions.known.contains_key(&producer);
    assert!(known(-5) && known(count + 1) && known(count / 8) && !known(count / 8 - 1));
    let batch = TransactionBatch::Records { producer: 0, epoch: 0, confirmation: asked };
    let refusal = transactions.refusal(&request(batch), LeaderEpoch(1));
    assert_eq!(refusal, Some(ErrorCode::UnconfirmedTransaction), "its marker may be among those that were forgotten");
}

#[test]
fn a_log_is_plain_only_after_the_committed_marker_of_its_last_transaction() {
    let mut transactions = Transactions::default();
    assert_eq!(transactions.plain_from(), Some(0));
    transactions.appended(TransactionStep::Records { producer: 7, epoch: 0 }, 3, 5);
    transactions.appended(
        TransactionStep::End(Marker { producer: 7, epoch: 1, coordinator_epoch: 0, commit: true }),
        5,
        6,
    );
    transactions.committed(5);
    assert_eq!(transactions.plain_from(), None);
    transactions.committed(9);
    assert_eq!(transactions.plain_from(), Some(6));
}

#[test]
fn restored_transactions_neither_fence_nor_end_those_of_a_producer_with_the_same_id() {
    for was_open in [false, true] {
        let (mut log, mut transactions, leader) = (Log::default(), Transactions::default(), LeaderEpoch(1));
        let marker = Marker { producer: 7, epoch: 5, coordinator_epoch: 0, commit: false };
        let last =
            if was_open { TransactionStep::Records { producer: 7, epoch: 5 } } else { TransactionStep::End(marker) };
        transactions.restored_end = log.append(&mut transactions, last, 1);
        for abort in transactions.foreign_aborts(1) {
            assert_eq!(transactions.judge_marker(&abort, false, 1), Verdict::Append);
            log.append(&mut transactions, TransactionStep::End(abort), 1);
        }
        assert_eq!(transactions.judge_marker(&Marker { epoch: 1, ..marker }, true, 9), Verdict::Append);
        let batch = |confirmation| request(TransactionBatch::Records { producer: 7, epoch: 4, confirmation });
        let asked = transactions.confirmation((7, 4), true, leader, log.end());
        assert_eq!(transactions.refusal(&batch(None), leader), Some(ErrorCode::UnconfirmedTransaction));
        assert_eq!(transactions.refusal(&batch(asked), leader), None);
        log.append(&mut transactions, TransactionStep::Records { producer: 7, epoch: 4 }, 1);
        assert_eq!(log.derived().refusal(&batch(None), leader), None, "a follower has the new epoch too");
        assert_eq!(transactions.judge_marker(&marker, true, 9), Verdict::Append, "it is no retry");
        log.append(&mut transactions, TransactionStep::End(marker), 1);
        assert_eq!(transactions.refusal(&batch(asked), leader), Some(ErrorCode::InvalidProducerEpoch));
    }
}
