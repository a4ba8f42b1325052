//! Damage that cannot be mended. A fatal error panics in these tests.

use super::lending::{change, diverge, elect, following, run_lent};
use super::recoveries::{recovered_image, reported};
use super::*;
use crate::disk::checkpoints::NoCheckpoints;
use crate::disk::recovery::recover;
use log::registry::Registry;

fn damage(core: &Core, disk: &MemStorage, file: &str, position: u64) {
    let path = core.data.partition_dir(at(10, 0).topic.0, 0).join(file);
    assert!(disk.flip(&path, position, 1).expect("it exists"));
}

fn tick(core: &mut Core) {
    core.finish_turn(NOW);
    core.run_housekeeping(NOW);
}

fn role(core: &Core) -> RoleName {
    core.partition(at(10, 0)).expect("it is placed here").replica().role()
}

fn only(id: u32) -> Option<Vec<BrokerId>> {
    Some(vec![BrokerId(id)])
}

#[test]
fn a_damaged_leader_refuses_requests_and_is_copied_anew_once_another_leads() {
    let (mut core, first) = (following(&MemStorage::new()), at(10, 0));
    change(&mut core, elect(1));
    core.step(first, Input::DamageFound, NOW);
    core.plan_everything(NOW);
    core.check_leader(first, RequestId(1), None, NOW);
    assert_eq!(core.io.replies, [ProduceOutcome::Refused(ErrorCode::NotLeader)]);
    tick(&mut core);
    assert_eq!((&core.io.reports[..], end(&core, first)), (&[first][..], Some(1)));
    change(&mut core, elect(2));
    tick(&mut core);
    assert_eq!((role(&core), end(&core, first)), (RoleName::Idle, Some(1)), "it is still in the ISR");
    change(&mut core, PartitionChange { isr: only(2), ..PartitionChange::default() });
    tick(&mut core);
    assert!(matches!(role(&core), RoleName::Follower(..)));
    assert_eq!((end(&core, first), core.data.strays().expect("lists").len(), reported(&core)), (Some(0), 1, 0));
}

#[test]
fn a_follower_whose_truncation_meets_damage_keeps_its_log_until_the_next_leader_epoch() {
    let (disk, first) = (MemStorage::new(), at(10, 0));
    let mut core = following(&disk);
    change(&mut core, PartitionChange { isr: only(2), ..PartitionChange::default() });
    damage(&core, &disk, "00000000000000000000.log", log::limits::SEGMENT_HEADER_BYTES + 65);
    diverge(&mut core);
    run_lent(&mut core);
    tick(&mut core);
    assert_eq!((role(&core), end(&core, first)), (RoleName::Idle, Some(1)), "its leader may be adding it to the ISR");
    change(&mut core, PartitionChange { bump_leader_epoch: true, ..PartitionChange::default() });
    tick(&mut core);
    assert!(matches!((role(&core), end(&core, first)), (RoleName::Follower(..), Some(0))));
}

/// An earlier start has found the log damaged, and died.
fn after_damaged_start(image: MetadataImage) -> Core {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    write(&core, at(10, 0));
    damage(&core, &disk, "state", 0);
    let mut registry = Registry::open(core.data.storage(), &core.data.registry_dir()).expect("formatted");
    assert!(recover(&core.data, &mut registry, &NoCheckpoints, 1).expect("recovers").partitions[&at(10, 0)].damaged);
    tick(&mut core);
    take(&mut core, image);
    core
}

#[test]
fn a_log_that_a_start_has_found_damaged_is_reported_if_a_recovery_may_have_overruled_it() {
    let mut core = after_damaged_start(recovered_image(None));
    tick(&mut core);
    assert_eq!(reported(&core), 1);
}

#[test]
fn a_damaged_log_is_reported_unless_a_complete_replica_takes_over() {
    let none = PartitionChange { elr: Some(Vec::new()), ..PartitionChange::default() };
    let elected = PartitionChange { isr: only(2), elr: Some(Vec::new()), ..elect(2) };
    for (next, expected) in [(none, 1), (elected, 0)] {
        let mut core = after_damaged_start(image());
        let (leader, isr) = (LeaderChange::Nobody, Some(Vec::new()));
        change(&mut core, PartitionChange { leader, isr, elr: only(2), ..PartitionChange::default() });
        tick(&mut core);
        assert_eq!(reported(&core), 0);
        change(&mut core, next);
        tick(&mut core);
        assert_eq!(reported(&core), expected);
        assert!(crate::partition::damaged_logs::list(&core.data, |_| true).expect("lists").is_empty());
    }
}

#[test]
fn a_retired_log_does_not_come_back_after_a_clean_stop() {
    let mut core = following(&MemStorage::new());
    core.step(at(10, 0), Input::DamageFound, NOW);
    assert!(core.close());
    assert_eq!((core.data.partitions().expect("lists").len(), core.data.strays().expect("lists").len()), (0, 1));
}

#[test]
fn a_retired_replica_without_a_leader_is_replaced_and_the_scrubber_finds_nothing_there() {
    let (mut core, first) = (following(&MemStorage::new()), at(10, 0));
    let file = core.data.partition_dir(first.topic.0, 0).join("00000000000000000000.log");
    let is_there =
        |core: &Core| core.log_of(first).and_then(|log| log.scrub_around(&log::Damage::new(&file, 0, ""))).is_some();
    core.step(first, Input::DamageFound, NOW);
    core.finish_turn(NOW);
    let (leader, isr, elr) = (LeaderChange::Nobody, Some(Vec::new()), Some(vec![BrokerId(1), BrokerId(2)]));
    change(&mut core, PartitionChange { leader, isr, elr, ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!((&core.io.reports[..], is_there(&core)), (&[first][..], true));
    change(&mut core, PartitionChange { elr: only(2), ..PartitionChange::default() });
    tick(&mut core);
    assert_eq!((role(&core), is_there(&core)), (RoleName::Leaderless, false));
}
