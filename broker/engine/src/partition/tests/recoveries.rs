//! A replica returns after a recovery of the cluster, with records that the new leader lacks.

use super::super::set_aside::{acknowledged, dismiss, dismissed_dir};
use super::*;
use protocol::limits::RECOVERY_GAP;

/// Broker 1 leads, and writes two more records while broker 3 is cut off. A recovery then makes broker 3 the leader, and leaves broker 1 in
/// the ELR. Returns the data directory of broker 1 once it has followed.
fn overrule(commits: bool) -> Arc<DataDir> {
    let mut trio = Trio::new();
    trio.produce(1, "shared", 3, Acks::All);
    trio.settle();
    trio.cut_off = [BrokerId(3)].into();
    trio.produce(1, "old side", 2, Acks::All);
    trio.settle();
    if commits {
        // Broker 3 leaves the ISR.
        trio.wait(600);
    }
    assert_eq!(trio.written(1), 1 + usize::from(commits));
    trio.commit(|view| {
        view.leader = Some(BrokerId(3));
        view.leader_epoch.0 += RECOVERY_GAP;
        (view.isr, view.elr) = ([BrokerId(3)].into(), [BrokerId(1), BrokerId(2)].into());
    });
    trio.reconnect();
    trio.assert_equal(3);
    trio.with(1, |partition, _, _| Arc::clone(&partition.data))
}

fn dismissed_files(data: &DataDir) -> usize {
    data.storage().list(&dismissed_dir(data)).map_or(0, |files| files.len())
}

#[test]
fn acknowledged_records_that_a_recovery_overrules_are_reported_until_dismissed() {
    let data = overrule(true);
    assert_eq!(acknowledged(&data).expect("a sound disk"), [(AT, 2)].into());
    dismiss(&data).expect("a sound disk");
    assert_eq!((acknowledged(&data).expect("a sound disk").len(), dismissed_files(&data)), (0, 1));
}

#[test]
fn a_tail_that_was_not_acknowledged_is_kept_without_an_alarm() {
    let data = overrule(false);
    assert_eq!((acknowledged(&data).expect("a sound disk").len(), dismissed_files(&data)), (0, 1));
}
