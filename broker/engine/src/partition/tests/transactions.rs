//! Transactions over real logs, with random power failures, elections and truncations: each replica, and each start of it,
//! knows what the batches in its log say.

use super::super::markers::{batch_of, step_of};
use super::super::producers::{DELETED_PAGE, encode_deleted, recover};
use super::super::set_aside::{acknowledged, dismiss};
use super::super::unknown_outcomes::UnknownOutcome;
use super::foreign::{numbered, plain};
use super::*;
use crate::limits::TRANSACTION_OVERDUE_MS;
use broker_replica::aborted::AbortedTransaction;
use broker_replica::transactions::{Marker, OpenTransaction, Ruling, TransactionStep};
use protocol::batch::{batches, set_transactional};
use protocol::metadata::image::MetadataImage;

/// A batch of a transaction.
fn records((producer, epoch): (i64, i16), value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(producer, epoch, -1);
    builder.push(1_000, None, Some(value.as_bytes()), &[]).expect("small");
    builder.push(1_000, None, Some(value.as_bytes()), &[]).expect("small");
    let mut batch = builder.build().expect("not empty");
    set_transactional(&mut batch, false);
    batch.into()
}

/// The last stable offset of a log in which all is committed, and its aborted transactions.
fn model(log: &Bytes, end: u64) -> (u64, Vec<AbortedTransaction>) {
    let (mut open, mut aborted) = (BTreeMap::new(), Vec::new());
    for batch in batches(log) {
        let batch = batch.expect("a whole batch");
        let header = Header::parse(&batch).expect("a whole batch");
        match step_of(&header, &batch) {
            Some(TransactionStep::Records { producer, .. }) => {
                open.entry(producer).or_insert(header.base_offset);
            }
            Some(TransactionStep::End(Marker { producer, commit, .. })) => {
                let first = open.remove(&producer).filter(|_| !commit);
                aborted.extend(first.map(|first| AbortedTransaction { first, producer, marker: header.base_offset }));
            }
            None => {}
        }
    }
    aborted.sort_unstable();
    (open.into_values().min().unwrap_or(end), aborted)
}

impl Trio {
    pub(super) fn write(&mut self, id: u32, producer: i64, value: &str) {
        let confirmation = self.with(id, |p, now, _| p.replica().confirmation((producer, 0), false, now));
        let Ok(confirmation) = confirmation else { return };
        let transaction = TransactionBatch::Records { producer, epoch: 0, confirmation };
        self.produce_in(id, records((producer, 0), value), Acks::All, Some(transaction));
    }

    pub(super) fn mark(&mut self, id: u32, producer: i64, commit: bool) {
        let marker = Marker { producer, epoch: 0, coordinator_epoch: 0, commit };
        let transaction = TransactionBatch::Marker { marker, bumps_epoch: false };
        self.produce_in(id, batch_of(&marker, 1_000), Acks::All, Some(transaction));
    }

    /// Compares what each replica knows, and what a start of it would know, with what is in its log. Returns how many
    /// transactions were aborted.
    fn check_transactions(&mut self, what: &str) -> usize {
        let mut count = 0;
        for id in 1..=3 {
            let (_, end, bytes) = self.log(id);
            let expected = model(&bytes, end);
            let node = &self.nodes[&BrokerId(id)];
            assert_eq!(node.partition.replica.high_watermark(), end, "{what}: broker {id}");
            let disk: Arc<dyn Storage> = Arc::new(node.storage.fork());
            let (mut log, _) = Log::open(disk, node.partition.log.dir(), config()).expect("a whole log");
            let mut found = recover(&mut log, AT).expect("a sound disk");
            found.transactions_mut().committed(end);
            assert_eq!(found.transactions().last_stable(end), expected.0, "{what}: a start of broker {id}");
            let known = self.with(id, |p, now, out| {
                (p.replica().last_stable_offset(), p.aborted_among(&bytes, now, out).expect("a sound disk"))
            });
            assert_eq!(known, expected, "{what}: broker {id}");
            let recent = found.transactions().aborted().recent_in(0..end).count();
            assert_eq!(recent, known.1.len(), "{what}: a start of broker {id}");
            count = recent;
        }
        count
    }
}

#[test]
fn all_replicas_know_the_transactions_in_their_logs_whatever_happens_to_these() {
    let mut aborted = 0;
    for seed in 0..8_u64 {
        let (mut trio, mut leader, mut state) = (Trio::new(), 1, seed);
        let mut below = |limit: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % limit
        };
        for turn in 0..40 {
            let (producer, next) = (below(3) as i64, 1 + below(3) as u32);
            match below(14) {
                0 => {
                    (1..=3).for_each(|id| trio.power_cycle(id));
                    leader = next;
                    trio.lead(leader);
                }
                1 if next != leader => {
                    // Nobody else has these.
                    trio.cut_off = [BrokerId(leader)].into();
                    trio.write(leader, producer, "lost");
                    trio.mark(leader, below(3) as i64, below(2) == 0);
                    trio.settle();
                    leader = next;
                    trio.lead(leader);
                    trio.reconnect();
                }
                2 => {
                    (1..=3).for_each(|id| _ = trio.with(id, |p, _, out| p.become_idle(out)));
                }
                3..=6 => trio.mark(leader, producer, below(2) == 0),
                _ => trio.write(leader, producer, "kept"),
            }
            trio.settle();
            trio.wait(1_000);
            aborted = aborted.max(trio.check_transactions(&format!("seed {seed}, turn {turn}")));
        }
    }
    assert!(aborted > 2, "no more than {aborted} transactions were aborted");
}

#[test]
fn a_log_without_room_for_its_snapshot_takes_no_batch_of_a_transaction() {
    let mut trio = Trio::new();
    let full = |call: &Call<'_>| {
        let is_snapshot = call.op == Op::Create && call.path.ends_with("note.tmp");
        is_snapshot.then(|| Fault::Fail(std::io::ErrorKind::StorageFull.into()))
    };
    trio.nodes[&BrokerId(1)].storage.set_hook(Some(Box::new(full)));
    trio.write(1, 7, "refused");
    trio.settle();
    assert_eq!(trio.log(1).1, 0, "a start would not know that a transaction is open");
    trio.nodes[&BrokerId(1)].storage.set_hook(None);
    trio.write(1, 7, "taken");
    trio.settle();
    assert_eq!(trio.log(1).1, 2);
    assert_eq!(trio.check_transactions("one is open"), 0);
}

#[test]
fn a_transaction_that_nobody_ends_is_reported() {
    let mut trio = Trio::new();
    trio.write(1, 7, "left");
    trio.settle();
    let mut config = MetadataImage::default().topic_config(AT.topic);
    config.transaction_timeout_max_ms = 3_600_000;
    let stalled = |trio: &mut Trio| {
        [1, 2].map(|id| {
            trio.with(id, |p, now, out| {
                p.retain(&config, ExpiryTime::exactly(0), now, out);
                p.count().stalled
            })
        })
    };
    assert_eq!(stalled(&mut trio), [0, 0]);
    trio.now.at += config.transaction_timeout_max_ms;
    assert_eq!(stalled(&mut trio), [0, 0], "its producer may have chosen the longest timeout");
    trio.now.at += TRANSACTION_OVERDUE_MS;
    assert_eq!(stalled(&mut trio), [1, 0], "only its leader counts it");
    trio.mark(1, 7, false);
    trio.settle();
    assert_eq!(stalled(&mut trio), [0, 0]);
}

impl Trio {
    /// Producer 7 has a transaction open at offsets 0 and 1, and then broker 2 is elected.
    fn elected_in_transaction(is_unclean: bool) -> Self {
        let mut trio = Self::new();
        trio.write(1, 7, "older");
        trio.settle();
        trio.lead(2);
        trio.commit(|view| {
            view.unclean.epoch = Some(view.leader_epoch);
            view.unclean.given_up_from = is_unclean.then_some(u64::MAX);
        });
        trio.settle();
        trio
    }

    /// Commits with a marker of this epoch. Returns where aborted transactions begin, and where their markers are.
    fn aborted_after_commit(&mut self, epoch: i16, bumps_epoch: bool) -> Vec<(u64, u64)> {
        let marker = Marker { producer: 7, epoch, coordinator_epoch: 5, commit: true };
        self.produce_in(2, batch_of(&marker, 1_000), Acks::All, Some(TransactionBatch::Marker { marker, bumps_epoch }));
        self.settle();
        let (_, end, bytes) = self.log(3);
        let (stable, aborted) = model(&bytes, end);
        assert_eq!(stable, end);
        aborted.iter().map(|aborted| (aborted.first, aborted.marker)).collect()
    }
}

#[test]
fn a_transaction_that_lost_its_marker_is_aborted_before_the_next_one_begins() {
    let mut trio = Trio::elected_in_transaction(true);
    let confirmed = trio.with(2, |p, now, _| p.replica().confirmation((7, 1), true, now)).expect("it leads");
    for (confirmation, end) in [(None, 2), (confirmed, 5)] {
        let transaction = TransactionBatch::Records { producer: 7, epoch: 1, confirmation };
        trio.produce_in(2, records((7, 1), "next"), Acks::All, Some(transaction));
        trio.settle();
        trio.assert_equal(end);
    }
    assert_eq!(trio.aborted_after_commit(2, true), [(0, 2)]);
}

#[test]
fn a_marker_commits_only_a_transaction_that_is_certainly_its_own() {
    for (is_unclean, epoch, bumps_epoch, is_own) in [
        (true, 1, true, true),
        (true, 2, true, false),
        (true, 0, false, false),
        (false, 0, false, true),
        (false, 1, false, false),
    ] {
        let aborted = Trio::elected_in_transaction(is_unclean).aborted_after_commit(epoch, bumps_epoch);
        assert_eq!(aborted.is_empty(), is_own, "unclean: {is_unclean}, epoch {epoch}, bumps: {bumps_epoch}");
    }
}

#[test]
fn a_new_leader_does_not_assume_that_a_batch_of_version_1_continues_the_open_transaction() {
    for (is_unclean, expected) in [(false, Ok(true)), (true, Err(ErrorCode::NotInTransaction))] {
        let mut trio = Trio::elected_in_transaction(is_unclean);
        let asks = |trio: &mut Trio, bumps_epoch| {
            trio.with(2, |p, now, _| p.replica().confirmation((7, 0), bumps_epoch, now)).map(|needed| needed.is_some())
        };
        assert_eq!([asks(&mut trio, false), asks(&mut trio, true)], [expected, Ok(true)]);
        trio.mark(2, 7, false);
        trio.write(2, 7, "next");
        assert_eq!(asks(&mut trio, false), Ok(false));
        assert_eq!(trio.aborted_after_commit(0, false), [(0, 2)]);
    }
}

#[test]
fn a_lost_marker_is_replaced_while_the_next_transaction_waits_and_never_ends_that_one() {
    for (ruling, aborted) in [(Ruling::Commit, vec![]), (Ruling::Abort, vec![(0, 2)])] {
        let mut trio = Trio::elected_in_transaction(false);
        trio.commit(|view| (view.config.replaces_markers, view.unclean.epoch) = (true, None));
        let listed = |trio: &mut Trio, id| trio.with(id, |p, _, _| p.open_transactions().next());
        let write_next = |trio: &mut Trio| {
            let confirmation = trio.with(2, |p, now, _| p.replica().confirmation((7, 1), true, now)).expect("it leads");
            let transaction = TransactionBatch::Records { producer: 7, epoch: 1, confirmation };
            trio.produce_in(2, records((7, 1), "next"), Acks::All, Some(transaction));
        };
        let (open, is_suspect) = listed(&mut trio, 2).expect("it is open");
        assert!(!is_suspect && listed(&mut trio, 1).is_none());
        write_next(&mut trio);
        trio.now.at += 10_000;
        write_next(&mut trio);
        assert_eq!(listed(&mut trio, 2), Some((open, true)));
        trio.with(2, |p, now, out| p.replace_marker(&open, ruling, now, out));
        write_next(&mut trio);
        trio.with(2, |p, now, out| p.replace_marker(&open, ruling, now, out));
        trio.settle();
        trio.assert_equal(5);
        assert_eq!(trio.aborted_after_commit(2, true), aborted);
    }
}

#[test]
fn a_replica_that_begins_after_the_records_of_an_open_transaction_ends_it_before_the_next_one() {
    for loses_power in [false, true] {
        let mut trio = Trio::new();
        trio.commit(|view| view.config.replaces_markers = true);
        let write = |trio: &mut Trio, id: u32, epoch: i16, batch: Bytes| {
            let asked = trio.with(id, |p, now, _| p.replica().confirmation((7, epoch), true, now));
            let transaction = TransactionBatch::Records { producer: 7, epoch, confirmation: asked.expect("it leads") };
            trio.produce_in(id, batch, Acks::All, Some(transaction));
            trio.settle();
        };
        let mut batch = numbered(7, 0);
        set_transactional(&mut batch, false);
        write(&mut trio, 1, 0, batch.into());
        trio.produce(1, "later", 2, Acks::All);
        trio.wait(100);
        trio.with(1, |p, now, out| p.step(Input::Retain { upto: 1 }, now, out));
        trio.settle();
        trio.replace_disk(3);
        if loses_power {
            trio.power_cycle(3);
        }
        trio.lead(3);
        trio.wait(1_000);
        let stable = |trio: &mut Trio| [1, 2, 3].map(|id| trio.with(id, |p, _, _| p.replica().last_stable_offset()));
        assert_eq!((trio.log(3).0, stable(&mut trio)), (1, [1; 3]));
        write(&mut trio, 3, 1, records((7, 1), "next"));
        assert_eq!(trio.log(3).1, 3, "the next transaction waits");
        let (open, _) = trio.with(3, |p, _, _| p.open_transactions().next()).expect("it is open");
        assert_eq!((open.producer, open.epoch, open.first), (7, 0, 0));
        trio.with(3, |p, now, out| p.replace_marker(&open, Ruling::Abort, now, out));
        trio.settle();
        trio.wait(1_000);
        assert_eq!(stable(&mut trio), [4; 3]);
    }
}

impl Trio {
    /// Producer 7 opens a transaction with one record, which two others follow.
    fn open_numbered(&mut self, leader: u32) {
        let mut batch = numbered(7, 0);
        set_transactional(&mut batch, false);
        let asked = self.with(leader, |p, now, _| p.replica().confirmation((7, 0), true, now));
        let transaction = TransactionBatch::Records { producer: 7, epoch: 0, confirmation: asked.expect("it leads") };
        self.produce_in(leader, batch.into(), Acks::All, Some(transaction));
        self.produce(leader, "later", 2, Acks::All);
        self.settle();
    }

    fn delete_below(&mut self, leader: u32, upto: u64) {
        self.with(leader, |p, now, out| p.step(Input::Retain { upto }, now, out));
        self.settle();
    }

    /// Elects the broker that was cut off, and lets the others catch up with it.
    fn fall_back_to(&mut self, id: u32) {
        self.commit(|view| {
            (view.leader, view.leader_epoch) = (Some(BrokerId(id)), view.leader_epoch.next());
            (view.isr, view.unclean.epoch) = ([BrokerId(id)].into(), Some(view.leader_epoch));
        });
        self.reconnect();
        (0..3).for_each(|_| self.wait(1_000));
    }

    fn have_open_transactions(&mut self) -> [bool; 3] {
        [1, 2, 3].map(|id| self.with(id, |p, _, _| p.replica().producers().transactions().are_open()))
    }
}

#[test]
fn a_former_mirror_keeps_its_own_open_transaction_when_all_its_records_are_deleted() {
    for start in [2, 4] {
        let mut trio = Trio::mirror();
        trio.copy(&[plain(0, 1, 10)]);
        trio.commit(|view| (view.foreign.link, view.foreign.shown_epoch) = (None, None));
        trio.open_numbered(1);
        trio.delete_below(1, start);
        trio.replace_disk(3);
        trio.power_cycle(3);
        trio.lead(3);
        trio.wait(1_000);
        assert_eq!((trio.log(3).0, trio.log(3).1, trio.have_open_transactions()), (start, 4, [true; 3]));
        assert_eq!(trio.end_transaction(7), Some(Ok(4)));
        assert_eq!(trio.have_open_transactions(), [false; 3]);
    }
}

#[test]
fn an_empty_replica_drops_what_it_has_inherited_from_a_history_that_was_given_up() {
    for loses_power in [false, true] {
        let mut trio = Trio::new();
        trio.cut_off = [BrokerId(1)].into();
        trio.produce(1, "nobody else has these", 4, Acks::All);
        trio.settle();
        trio.lead(2);
        trio.put_to_sleep(1);
        trio.settle();
        trio.open_numbered(2);
        trio.delete_below(2, 3);
        trio.replace_disk(3);
        if loses_power {
            trio.power_cycle(3);
        }
        assert_eq!((trio.log(3).0, trio.have_open_transactions()), (3, [false, true, true]));
        trio.fall_back_to(1);
        trio.assert_equal(4);
        assert_eq!(trio.have_open_transactions(), [false; 3]);
        for id in [2, 3] {
            let page = trio.with(id, |p, _, _| p.log.load_durable_page(DELETED_PAGE)).expect("a sound disk");
            assert_eq!(page, Some(encode_deleted(0, &[], &[], &[])), "broker {id}");
        }
    }
}

#[test]
fn a_replica_keeps_the_open_transactions_of_the_history_that_it_shares_with_an_unclean_leader() {
    // Broker 3 has inherited the whole history, or has deleted more than the new leader ever had.
    for start in [3, 5] {
        let mut trio = Trio::new();
        trio.open_numbered(1);
        trio.put_to_sleep(2);
        if start == 5 {
            trio.produce(1, "lost", 2, Acks::All);
            trio.settle();
        }
        trio.delete_below(1, start);
        if start == 3 {
            trio.replace_disk(3);
        }
        trio.fall_back_to(2);
        assert_eq!((trio.log(3).0, trio.have_open_transactions()), (3, [true; 3]), "from {start}");
    }
}

#[test]
fn a_transaction_whose_records_are_deleted_is_suspect_and_keeps_its_position_after_an_unclean_election() {
    for is_inherited in [false, true] {
        let mut trio = Trio::new();
        trio.commit(|view| view.config.replaces_markers = true);
        trio.open_numbered(1);
        let (before, _) = trio.with(1, |p, _, _| p.open_transactions().next()).expect("it is open");
        trio.delete_below(1, 3);
        if is_inherited {
            trio.replace_disk(3);
        }
        trio.fall_back_to(3);
        let (open, is_suspect) = trio.with(3, |p, _, _| p.open_transactions().next()).expect("it is still open");
        assert_eq!((open.position, is_suspect), (before.position, true), "inherited: {is_inherited}");
        trio.write(3, 7, "next");
        trio.settle();
        assert_eq!(trio.log(3).1, 3, "the next transaction waits");
    }
}

impl Trio {
    /// After an election that may have lost the marker of producer 7, whose next batch and markers have all been refused.
    fn with_suspect(is_unclean: bool) -> (Self, OpenTransaction) {
        let mut trio = Self::elected_in_transaction(is_unclean);
        trio.commit(|view| view.config.replaces_markers = true);
        let (open, is_suspect) = trio.with(2, |p, _, _| p.open_transactions().next()).expect("it is open");
        assert!(is_suspect && open.position.0 < open.leader_epoch);
        trio.write(2, 7, "next");
        for (epoch, commit) in [(0, true), (0, false), (1, false)] {
            let marker = Marker { producer: 7, epoch, coordinator_epoch: 0, commit };
            let transaction = TransactionBatch::Marker { marker, bumps_epoch: epoch > 0 };
            trio.produce_in(2, batch_of(&marker, 1_000), Acks::All, Some(transaction));
        }
        trio.settle();
        trio.assert_equal(2);
        (trio, open)
    }
}

#[test]
fn under_version_1_nothing_joins_a_transaction_that_may_have_lost_its_marker_until_its_coordinator_has_answered() {
    for is_unclean in [false, true] {
        for (ruling, aborted) in
            [(Ruling::Open, vec![(0, 4)]), (Ruling::Commit, vec![(3, 5)]), (Ruling::Abort, vec![(0, 2), (3, 5)])]
        {
            let (mut trio, open) = Trio::with_suspect(is_unclean);
            trio.with(2, |p, now, out| p.replace_marker(&open, ruling, now, out));
            trio.write(2, 7, "next");
            trio.mark(2, 7, false);
            assert_eq!(trio.aborted_after_commit(0, false), aborted, "{ruling:?}");
            assert_eq!(UnknownOutcome::reported(&trio.nodes[&BrokerId(2)].partition.data).expect("a sound disk"), []);
        }
    }
}

#[test]
fn a_transaction_whose_outcome_nobody_knows_is_aborted_and_reported_until_that_is_dismissed() {
    let (mut trio, open) = Trio::with_suspect(true);
    trio.with(2, |p, now, out| p.replace_marker(&open, Ruling::Unknown, now, out));
    assert_eq!(trio.aborted_after_commit(0, false), [(0, 2)]);
    let data = Arc::clone(&trio.nodes[&BrokerId(2)].partition.data);
    let reported = || UnknownOutcome::reported(&data).expect("a sound disk");
    assert_eq!(reported(), [UnknownOutcome { at: AT, producer: 7, offsets: 0..2 }]);
    assert!(acknowledged(&data).expect("a sound disk").is_empty());
    dismiss(&data).expect("a sound disk");
    trio.with(2, |p, now, out| p.replace_marker(&open, Ruling::Unknown, now, out));
    assert_eq!(reported(), [], "a late answer reports nothing");
}
