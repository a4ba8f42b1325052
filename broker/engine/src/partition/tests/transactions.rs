//! Transactions over real logs, with random power cuts, elections and truncations: each replica, and each start of it,
//! knows what the batches in its log say.

use super::super::markers::{batch_of, step_of};
use super::super::producers::recover;
use super::*;
use crate::limits::TRANSACTION_OVERDUE_MS;
use protocol::batch::{batches, set_transactional};
use protocol::metadata::image::MetadataImage;
use replica::aborted::AbortedTransaction;
use replica::transactions::{Marker, TransactionStep};

/// A batch of a transaction.
fn records(producer: i64, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.set_producer(producer, 0, -1);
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
        let confirmation = self.with(id, |p, _, _| p.replica().confirmation((producer, 0), false));
        let Ok(confirmation) = confirmation else { return };
        let transaction = TransactionBatch::Records { producer, epoch: 0, confirmation };
        self.produce_in(id, records(producer, value), Acks::All, Some(transaction));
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
                p.retain(&config, 0, now, out);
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
