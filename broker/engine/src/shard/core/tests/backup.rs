//! A shard whose partitions are backed up, driven by real images.

use super::*;
use crate::limits::EXTRACT_STEP_PARTITIONS;
use crate::mailbox::message::Which;
use crate::partition::extract::ExtractRoom;
use crate::testing::{brokers, create};
use protocol::extract::ExtractRequest;
use protocol::metadata::backup::Backup;
use protocol::metadata::configs::cut_order::CutOrder;

const LEASED: Now = Now { at: NOW.at, lease: Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 41 } };

#[test]
fn a_shard_reports_the_ends_of_what_is_backed_up_and_answers_a_long_request_in_steps() {
    let (mut core, mut image) = (core(&MemStorage::new()), brokers());
    create(&mut image, 10, &[&[1_u32] as &[u32]; 3]);
    let counts = |core: &Core, which, now| -> Vec<usize> {
        core.ends(which, now).iter().map(|topic| topic.partitions.len()).collect()
    };
    take(&mut core, image.clone());
    assert!(counts(&core, Which::Backed, LEASED).is_empty(), "no backup runs");
    image.fold(&Fact::BackupSet(Backup { is_running: true, holds_back: true, ..Backup::default() }));
    take(&mut core, image);
    assert_eq!(counts(&core, Which::Backed, LEASED), [3]);
    assert_eq!(counts(&core, Which::Ordered(CutOrder::Normal), LEASED), [3]);
    assert!(counts(&core, Which::Ordered(CutOrder::After), LEASED).is_empty());
    assert!(counts(&core, Which::Restoring, LEASED).is_empty() && counts(&core, Which::Backed, NOW).is_empty());

    let request = |at| ExtractRequest { at, from: 0, upto: 9, max_bytes: 9, checks: Vec::new(), with_aborted: false };
    let mut requests = vec![request(at(10, 0)); 2 * EXTRACT_STEP_PARTITIONS];
    requests[1] = request(at(11, 0));
    let answers = core.extract(&requests, &mut ExtractRoom::new(100), LEASED);
    assert_eq!((answers.len(), answers[0].is_ok()), (EXTRACT_STEP_PARTITIONS, true));
    assert_eq!(answers[1], Err(ErrorCode::UnknownTopic));
}

#[test]
fn a_deletion_of_records_that_the_backup_lacks_is_refused() {
    let (mut core, mut image) = (core(&MemStorage::new()), brokers());
    create(&mut image, 10, &[&[1_u32] as &[u32]]);
    image.fold(&Fact::BackupSet(Backup { is_running: true, holds_back: true, ..Backup::default() }));
    let first = at(10, 0);
    write(&core, first);
    // The log has a batch of epoch 1, and a process leads only in a later one.
    let change = PartitionChange { leader: LeaderChange::Broker(ME), ..PartitionChange::default() };
    for _ in 0..2 {
        image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: first.topic, changes: vec![change.clone()] }));
    }
    take(&mut core, image);
    let instance = core.partition(first).expect("it is placed here").instance();
    core.saved(instance, RegistryEntry::Directory, LEASED);
    for before in [None, Some(1), Some(2)] {
        core.delete_records(first, RequestId(1), before, NOW.at + 100, LEASED);
    }
    let refused = [ErrorCode::NotBackedUp, ErrorCode::NotBackedUp, ErrorCode::OffsetOutOfRange];
    assert_eq!(core.io.deletes, refused.map(Err));
    assert_eq!(core.log_of(first).map(Log::start_offset), Some(0));
}
