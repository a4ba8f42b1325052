//! Followers that catch up wait for memory, and producers do not.

use super::*;

#[test]
fn large_batches_for_a_follower_that_catches_up_go_one_at_a_time_and_hold_up_no_write() {
    let (mut trio, memory) = (Trio::new(), ReplicationMemory::new(0, 500, 800));
    trio.with(1, |_, _, out| out.memory = Some(memory.clone()));
    trio.cut_off.insert(BrokerId(3));
    trio.produce(1, &"x".repeat(1_000), 1, Acks::All);
    trio.settle();
    for _ in 0..4 {
        trio.wait(400);
    }
    let of_another_stream = memory.take_for_sending(600);
    trio.reconnect();
    trio.produce(1, &"y".repeat(1_000), 1, Acks::All);
    trio.settle();
    let copied = |trio: &Trio| trio.nodes[&BrokerId(3)].partition.log.end_offset();
    assert_eq!((trio.written(1), copied(&trio)), (2, 0));

    drop(of_another_stream);
    for expected in [1, 2] {
        assert!(trio.with(1, |partition, _, _| partition.retry_flush()));
        trio.settle();
        assert_eq!((copied(&trio), memory.sending.free()), (expected, 800));
    }
}
