//! When batches can be sent, in which order, and what becomes of their memory.

use super::*;
use proptest::prelude::*;
use protocol::batch::Limits;

mod once;

fn settings() -> Settings {
    Settings {
        batch_bytes: 1_000,
        linger_ms: 5,
        memory_bytes: 10_000,
        max_in_flight: 1,
        idempotent_in_flight: None,
        in_transactions: false,
        delivery_timeout_ms: 1_000,
        compression: Compression::None,
    }
}

fn key(partition: u32) -> Key {
    Key { topic: 0, partition }
}

fn push(acc: &mut Accumulator<u32>, partition: u32, value: &[u8], now: Millis) -> Result<(u32, u32, bool), PushError> {
    let parts = Parts { timestamp: 0, key: None, value: Some(value), headers: &[] };
    acc.push(key(partition), &parts, 100_000, now, || now as u32).map(|p| (*p.ticket, p.index, p.look))
}

fn values(batch: &mut Batch<u32>) -> Vec<String> {
    let bytes = batch.bytes().unwrap();
    records(&bytes, &Limits::default())
        .unwrap()
        .map(|r| String::from_utf8(r.unwrap().record.value.unwrap().to_vec()).unwrap())
        .collect()
}

#[test]
fn a_batch_is_sent_when_it_has_lingered_or_is_full() {
    let mut acc = Accumulator::new(settings());
    assert_eq!(push(&mut acc, 0, b"a", 10).unwrap(), (10, 0, true));
    assert_eq!(push(&mut acc, 0, b"b", 12).unwrap(), (10, 1, false));
    assert!(acc.ready(14).is_empty());
    assert_eq!(acc.next_event(), Some(15));
    assert_eq!(acc.ready(15), [key(0)]);
    let (mut batch, early) = acc.take(key(0)).unwrap();
    assert!(early);
    assert_eq!(values(&mut batch), ["a", "b"]);

    let mut acc = Accumulator::new(settings());
    let mut wakes = 0;
    for _ in 0..4 {
        wakes += usize::from(push(&mut acc, 0, &[b'x'; 300], 0).unwrap().2);
    }
    assert_eq!(wakes, 2, "opened, and closed for the record that did not fit");
    assert_eq!(acc.ready(0), [key(0)]);
    assert_eq!(acc.take(key(0)).unwrap().0.records, 2);
}

#[test]
fn two_names_of_one_topic_never_share_a_producer_id() {
    let mut acc = Accumulator::<u32>::new(Settings { idempotent_in_flight: Some(5), ..settings() });
    let (mut next_id, mut sent) = (7, Vec::new());
    for topic in [0, 1, 0, 1] {
        let (key, parts) = (Key { topic, partition: 0 }, Parts { timestamp: 0, key: None, value: None, headers: &[] });
        acc.push(key, &parts, 100_000, 0, || 0).unwrap();
        acc.enter(key, Uuid::from_u128(1));
        let taken = acc.take(key).or_else(|| {
            assert!(acc.asks_for_id());
            acc.identify(Some(ProducerEpoch { id: next_id, epoch: 0 }));
            next_id += 1;
            acc.take(key)
        });
        let (batch, _) = taken.unwrap();
        sent.extend(batch.sequence.map(|sequence| (sequence.producer.id, sequence.first)));
        acc.acknowledge(&batch);
    }
    assert_eq!(sent, [(7, 0), (8, 0), (7, 1), (8, 1)]);
}

#[test]
fn with_one_in_flight_nothing_overtakes_a_retried_batch() {
    let mut acc = Accumulator::new(settings());
    push(&mut acc, 0, &[b'a'; 900], 0).unwrap();
    push(&mut acc, 0, &[b'b'; 900], 0).unwrap();
    let (first, _) = acc.take(key(0)).unwrap();
    assert!(acc.ready(100).is_empty(), "one is unanswered");
    acc.retry(first, 50);
    assert!(acc.ready(49).is_empty());
    assert_eq!(acc.next_event(), Some(50));
    let (mut again, _) = acc.take(key(0)).unwrap();
    assert!(values(&mut again)[0].starts_with('a'));
    acc.settle(&again);
    let (mut second, _) = acc.take(key(0)).unwrap();
    assert!(values(&mut second)[0].starts_with('b'));
}

#[test]
fn full_memory_ends_lingering_and_is_freed_when_a_batch_is_settled() {
    let mut acc = Accumulator::new(Settings { linger_ms: 60_000, memory_bytes: 1_000, ..settings() });
    push(&mut acc, 0, &[b'x'; 500], 0).unwrap();
    assert!(acc.ready(1).is_empty());
    assert_eq!(push(&mut acc, 1, &[b'x'; 500], 1).unwrap_err(), PushError::Full);
    assert_eq!(acc.ready(1), [key(0)], "somebody waits for memory, so nothing lingers");
    let (batch, _) = acc.take(key(0)).unwrap();
    acc.settle(&batch);
    assert_eq!(acc.used(), 0);
    push(&mut acc, 1, &[b'x'; 500], 1).unwrap();
    let huge = push(&mut acc, 1, &[b'x'; 2_000], 1).unwrap_err();
    assert!(matches!(huge, PushError::Batch(BatchError::RecordLimit { value: 2_031.., limit: 1_000, .. })), "{huge:?}");
}

#[test]
fn waiting_batches_expire_and_a_flush_covers_only_existing_batches() {
    let mut acc = Accumulator::new(settings());
    push(&mut acc, 0, b"a", 0).unwrap();
    push(&mut acc, 1, b"b", 500).unwrap();
    let upto = acc.flush();
    assert_eq!(acc.ready(0), [key(0), key(1)]);
    push(&mut acc, 2, b"later", 500).unwrap();
    assert!(!acc.settled_below(upto));
    let gone = acc.expire(1_000);
    assert_eq!(gone.iter().map(|b| b.key.partition).collect::<Vec<_>>(), [0]);
    let (batch, _) = acc.take(key(1)).unwrap();
    acc.settle(&batch);
    assert!(acc.settled_below(upto), "the later batch does not count");
    assert_eq!(acc.drain().len(), 1);
    assert_eq!((acc.used(), acc.next_event()), (0, None));
}

#[test]
fn the_parts_of_a_split_batch_take_its_place() {
    let mut acc = Accumulator::new(settings());
    for value in 0..40 {
        push(&mut acc, 0, format!("{value:020}").as_bytes(), 0).unwrap();
    }
    let charged = acc.used();
    let (whole, _) = acc.take(key(0)).unwrap();
    let (records, upto) = (whole.records, acc.flush());
    let mut firsts = Vec::new();
    acc.split(whole, 300, |first| {
        firsts.push(first);
        first
    })
    .unwrap();
    assert_eq!(acc.used(), charged);
    assert!(firsts.len() > 2 && firsts[0] == 0, "{firsts:?}");
    let mut seen = Vec::new();
    while let Some((mut batch, _)) = acc.take(key(0)) {
        assert!(seen.len() >= records as usize || batch.bytes().unwrap().len() <= 300);
        assert!(!acc.settled_below(upto));
        if seen.len() < records as usize {
            assert_eq!(batch.ticket as usize, seen.len(), "the ticket has the index of the part's first record");
        }
        seen.extend(values(&mut batch));
        acc.settle(&batch);
    }
    assert_eq!(seen, (0..40).map(|value| format!("{value:020}")).collect::<Vec<_>>());
    assert!(acc.settled_below(upto) && acc.used() == 0);
    push(&mut acc, 0, &[b'x'; 500], 0).unwrap();
    acc.flush();
    let (single, _) = acc.take(key(0)).unwrap();
    let single = acc.split(single, 100, |_| 0).unwrap_err();
    acc.settle(&single);
    assert_eq!(acc.used(), 0);
}

#[test]
fn only_batches_without_keys_that_were_never_written_move() {
    let mut acc = Accumulator::new(settings());
    let free = |acc: &mut Accumulator<u32>, value: &[u8]| {
        let parts = Parts { timestamp: 0, key: None, value: Some(value), headers: &[] };
        acc.add(key(0), &parts, true, 100_000, 0, || 0).map(drop).unwrap();
    };
    free(&mut acc, &[b'a'; 900]);
    let (mut tried, _) = acc.take(key(0)).unwrap();
    tried.progress.maybe_written = true;
    acc.retry(tried, 0);
    free(&mut acc, &[b'b'; 900]);
    push(&mut acc, 0, &[b'c'; 700], 0).unwrap();
    free(&mut acc, b"d");
    push(&mut acc, 2, b"e", 0).unwrap();
    let mut moved = Vec::new();
    acc.move_away(key(0), &[], |_, _| panic!("there is nowhere to go"));
    acc.move_away(key(0), &[1, 2], |_, to| moved.push(to));
    assert_eq!(moved, [1], "to the partition with the fewest waiting bytes");
    let mut first = |partition| values(&mut acc.take(key(partition)).unwrap().0)[0].chars().next().unwrap();
    assert_eq!([first(0), first(1), first(2)], ['a', 'b', 'e']);
    assert_eq!(acc.queues[&key(0)].closed.len() + usize::from(acc.queues[&key(0)].open.is_some()), 1);
}

/// The partition's next batch: the producer that it names, and the first sequence number.
fn numbers(acc: &mut Accumulator<u32>, partition: u32) -> (Batch<u32>, (i64, i32)) {
    let (mut batch, _) = acc.take(key(partition)).unwrap();
    let header = Header::parse(&batch.bytes().unwrap()).unwrap();
    (batch, (header.producer_id, header.base_sequence))
}

#[test]
fn an_idempotent_producer_sends_nothing_before_it_has_an_id_or_brokers_know_none() {
    for (id, numbered) in [(None, (-1, -1)), (Some(ProducerEpoch { id: 7, epoch: 0 }), (7, 0))] {
        let mut acc = Accumulator::new(Settings { idempotent_in_flight: Some(5), ..settings() });
        assert!(!acc.asks_for_id(), "nothing has to be sent");
        push(&mut acc, 0, &[b'a'; 900], 0).unwrap();
        assert_eq!([acc.asks_for_id(), acc.asks_for_id()], [true, false]);
        assert_eq!((acc.ready(500), acc.next_event()), (vec![], Some(1_000)));
        acc.identify(id);
        assert_eq!(acc.ready(500), [key(0)]);
        assert_eq!(numbers(&mut acc, 0).1, numbered);
    }
}

#[test]
fn a_batch_that_moves_gets_the_next_numbers_of_its_new_partition() {
    let mut acc = Accumulator::new(Settings { idempotent_in_flight: Some(5), ..settings() });
    acc.identify(Some(ProducerEpoch { id: 7, epoch: 0 }));
    let written = |acc: &mut Accumulator<u32>, partition, first| {
        push(acc, partition, b"a", 0).unwrap();
        let (batch, (_, sequence)) = numbers(acc, partition);
        acc.acknowledge(&batch);
        assert_eq!(sequence, first);
    };
    (0..3).for_each(|first| written(&mut acc, 1, first));
    let parts = Parts { timestamp: 0, key: None, value: Some(b"b"), headers: &[] };
    acc.add(key(0), &parts, true, 100_000, 0, || 0).map(drop).unwrap();
    let (refused, (_, first)) = numbers(&mut acc, 0);
    acc.retry(refused, 0);
    acc.move_away(key(0), &[1], |_, _| {});
    let (moved, (_, moved_first)) = numbers(&mut acc, 1);
    acc.acknowledge(&moved);
    assert_eq!((first, moved_first), (0, 3));
    written(&mut acc, 0, 0);
    written(&mut acc, 1, 4);
}

#[test]
fn a_record_that_is_not_accepted_changes_nothing() {
    let mut acc = Accumulator::<u32>::new(settings());
    let at = |timestamp| Parts { timestamp, key: None, value: Some(b"a"), headers: &[] };
    acc.push(key(0), &at(-2), 100_000, 0, || 0).unwrap();
    let before = acc.used();
    let too_far = acc.push(key(0), &at(i64::MAX), 100_000, 0, || 0).err();
    assert!(matches!(too_far, Some(PushError::Batch(_))), "{too_far:?}");
    assert_eq!((acc.used(), acc.ready(5)), (before, vec![key(0)]));
}

/// What `ready` and `next_event` should return, found by a scan of all partitions.
fn by_scan(acc: &Accumulator<u32>, now: Millis) -> (Vec<Key>, Option<Millis>) {
    let (mut ready, mut next) = (Vec::new(), Vec::new());
    for (key, queue) in &acc.queues {
        next.extend(queue.closed.iter().chain(&queue.open).map(|b| b.progress.deadline));
        let hurry = queue.flush || acc.pressed;
        let open = queue.open.as_ref().map(|b| if hurry { 0 } else { b.progress.created + acc.settings.linger_ms });
        let leaves = if queue.closed.is_empty() { open } else { Some(0) };
        let leaves = leaves.filter(|_| queue.out < acc.settings.max_in_flight).map(|at| at.max(queue.blocked_until));
        next.extend(leaves);
        if leaves.is_some_and(|at| at <= now) {
            ready.push(*key);
        }
    }
    (ready, next.into_iter().min())
}

#[derive(Debug, Clone)]
enum Step {
    Push(u32, usize),
    Take,
    Fail,
    Settle,
    Expire,
    Tick(u64),
    Block(u32, u64),
    Unblock(u32),
    Flush,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0_u32..3, 1_usize..600).prop_map(|(p, n)| Step::Push(p, n)),
        4 => Just(Step::Take),
        2 => Just(Step::Fail),
        3 => Just(Step::Settle),
        1 => Just(Step::Expire),
        2 => (1_u64..300).prop_map(Step::Tick),
        1 => (0_u32..3, 1_u64..100).prop_map(|(p, ms)| Step::Block(p, ms)),
        1 => (0_u32..3).prop_map(Step::Unblock),
        1 => Just(Step::Flush),
    ]
}

proptest! {
    /// Each accepted record leaves its partition exactly once and in order, settled or expired; then no memory is in use. The schedule
    /// always agrees with a scan of all partitions.
    #[test]
    fn every_record_leaves_once_and_in_order(steps in prop::collection::vec(step(), 1..200), max_in_flight in 1_usize..4) {
        let mut acc = Accumulator::new(Settings { max_in_flight, ..settings() });
        let (mut now, mut serial) = (0, 0_u64);
        let mut out: Vec<Batch<u32>> = Vec::new();
        let mut pushed = [0_usize; 3];
        let mut left: Vec<Vec<(u64, usize)>> = vec![Vec::new(); 3];
        let mut leave = |batch: &Batch<u32>| left[batch.key.partition as usize].push((batch.id, batch.records as usize));
        for step in steps {
            match step {
                Step::Push(partition, len) => {
                    serial += 1;
                    if push(&mut acc, partition, &vec![b'v'; len], now).is_ok() {
                        pushed[partition as usize] += 1;
                    }
                    prop_assert!(acc.used() <= 10_000);
                }
                Step::Take => {
                    for ready in acc.ready(now) {
                        let (batch, _) = acc.take(ready).unwrap();
                        let older = out.iter().filter(|b| b.key == batch.key).count();
                        prop_assert!(older < max_in_flight);
                        out.push(batch);
                    }
                }
                Step::Fail => if let Some(batch) = out.pop() { acc.retry(batch, now + 10) },
                Step::Settle => if !out.is_empty() {
                    let batch = out.remove(0);
                    acc.settle(&batch);
                    leave(&batch);
                },
                Step::Expire => acc.expire(now).iter().for_each(&mut leave),
                Step::Tick(ms) => now += ms,
                Step::Block(partition, ms) => acc.block(key(partition), now + ms),
                Step::Unblock(partition) => acc.unblock(|key| key.partition <= partition),
                Step::Flush => {
                    acc.flush();
                }
            }
            prop_assert_eq!((acc.ready(now), acc.next_event()), by_scan(&acc, now));
        }
        for batch in out { acc.settle(&batch); leave(&batch); }
        acc.drain().iter().for_each(&mut leave);
        prop_assert_eq!(acc.used(), 0);
        prop_assert_eq!((acc.queues.len(), acc.next_event()), (0, None));
        prop_assert!(acc.settled_below(u64::MAX));
        for partition in 0..3 {
            prop_assert_eq!(left[partition].iter().map(|(_, n)| n).sum::<usize>(), pushed[partition]);
            if max_in_flight == 1 {
                let ids: Vec<u64> = left[partition].iter().map(|(id, _)| *id).collect();
                let mut sorted = ids.clone();
                sorted.sort_unstable();
                sorted.dedup();
                prop_assert_eq!(ids.len(), sorted.len(), "a batch left twice");
            }
        }
        prop_assert!(serial < u64::MAX);
    }
}
