//! Followers that need records from the leader's disk.

use super::*;

#[test]
fn a_follower_that_is_behind_waits_for_one_prefetch_and_is_then_fed_even_if_memory_is_scarce() {
    let mut trio = Trio::new();
    trio.produce(1, "old", 3, Acks::All);
    trio.settle();
    let disk = trio.nodes[&BrokerId(1)].storage.clone();
    disk.evict();
    trio.with(1, |_, _, out| out.prefetches = Some(Vec::new()));
    trio.commit(|view| view.isr.retain(|id| *id != BrokerId(3)));
    trio.format(BrokerId(3));
    trio.lead(1);
    trio.settle();
    let end = |trio: &Trio| trio.nodes[&BrokerId(3)].partition.log().end_offset();
    assert_eq!((end(&trio), disk.waiting_readers()), (0, vec![]));
    let asked = trio.with(1, |_, _, out| out.prefetches.replace(Vec::new())).expect("set above");
    let [(to, _not_run, true)] = &asked[..] else { panic!("{asked:?}") };
    trio.with(1, |partition, _, _| partition.prefetched(*to));
    trio.settle();
    assert_eq!(end(&trio), 3);
}

#[test]
fn a_prefetch_that_a_commit_waits_for_says_so() {
    let mut trio = Trio::new();
    trio.cut_off.insert(BrokerId(2));
    trio.produce(1, "new", 3, Acks::All);
    trio.settle();
    let disk = trio.nodes[&BrokerId(1)].storage.clone();
    disk.evict();
    trio.with(1, |_, _, out| out.prefetches = Some(Vec::new()));
    trio.cut_off.clear();
    trio.lead(1);
    trio.settle();
    let asked = trio.with(1, |_, _, out| out.prefetches.take()).expect("set above");
    assert!(matches!(asked[..], [(Subscription { follower: BrokerId(2), .. }, _, false)]), "{asked:?}");
}

#[test]
fn a_follower_waits_for_memory_for_each_committed_batch_and_no_write_does() {
    let mut trio = Trio::new();
    for node in trio.nodes.values_mut() {
        node.partition.log.reconfigure(LogConfig { max_batch_bytes: 4 << 20, ..config() });
        node.out.memory = Some(0);
    }
    trio.cut_off.extend([BrokerId(2), BrokerId(3)]);
    trio.commit(|view| {
        view.isr.remove(&BrokerId(3));
        view.config.max_batch_bytes = 4 << 20;
        // In the same epoch, the leader would take it back at once, because it lacks nothing yet.
        view.leader_epoch = view.leader_epoch.next();
    });
    trio.produce(1, "small", 1, Acks::All);
    let limits = protocol::batch::Limits::with_max_batch_bytes(4 << 20);
    let (mut large, value) = (BatchBuilder::with_limits(Compression::None, limits), vec![7; 3 << 20]);
    large.push(1_000, None, Some(&value), &[]).expect("within the limit");
    trio.produce_batch(1, large.build().expect("not empty").into(), Acks::All);
    trio.settle();
    for id in [2, 3] {
        trio.cut_off.remove(&BrokerId(id));
        trio.lead(1);
        trio.settle();
        assert_eq!(trio.nodes[&BrokerId(1)].partition.replica().high_watermark(), 2);
    }
    let end_with = |memory| {
        trio.with(1, |_, _, out| out.memory = Some(memory));
        trio.settle();
        trio.nodes[&BrokerId(3)].partition.log().end_offset()
    };
    assert_eq!([0, 2 << 20, 4 << 20].map(end_with), [0, 1, 2]);
}
