//! Truncations and rewinds on other threads, which the tests play.

use super::recoveries::find;
use super::*;
use crate::partition::recent_tails::RecentTails;
use crate::partition::set_aside::truncated;

/// Changes partition 0 of topic 10.
pub(super) fn change(core: &mut Core, change: PartitionChange) {
    let mut image = (*core.image).clone();
    image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes: vec![change] }));
    take(core, image);
}

pub(super) fn elect(id: u32) -> PartitionChange {
    PartitionChange { leader: LeaderChange::Broker(BrokerId(id)), ..PartitionChange::default() }
}

/// A shard that follows broker 2, and has one record.
pub(super) fn following(disk: &MemStorage) -> Core {
    let mut core = core(disk);
    core.io.lent = Some(VecDeque::new());
    find(&mut core, at(10, 0));
    take(&mut core, image());
    change(&mut core, elect(2));
    change(&mut core, PartitionChange { bump_leader_epoch: true, ..PartitionChange::default() });
    core
}

/// The leader answers that it lacks the record.
pub(super) fn diverge(core: &mut Core) {
    let FollowerLog { subscription, leader_epoch, .. } = core.io.subscriptions.pop().expect("it follows");
    let answer = ToFollower::Diverged { leader_epoch, epoch: None, end: 0 };
    core.step(at(10, 0), Input::Answered { subscription, answer }, NOW);
}

pub(super) fn run_lent(core: &mut Core) {
    while let Some(mut partition) = core.io.lent.as_mut().and_then(VecDeque::pop_front) {
        let step = partition.cut_some();
        core.take_back(partition, step, NOW);
    }
}

fn without_disk(disk: &MemStorage, work: impl FnOnce()) {
    disk.set_hook(Some(Box::new(|_: &Call<'_>| Some(Fault::Fail(std::io::Error::other("the shard would wait"))))));
    work();
    disk.set_hook(None);
}

#[test]
fn a_shard_leaves_the_disk_alone_during_a_truncation_and_an_election_meanwhile_takes_effect_afterwards() {
    let (disk, first) = (MemStorage::new(), at(10, 0));
    let mut core = following(&disk);
    core.finish_turn(NOW);
    without_disk(&disk, || {
        diverge(&mut core);
        change(&mut core, elect(1));
        core.finish_turn(NOW);
    });
    core.check_busy();
    assert!(core.has_lent() && core.housekeeping.busy.contains(&first));
    run_lent(&mut core);
    assert_eq!((core.has_lent(), end(&core, first)), (false, Some(0)));
    assert!(matches!(core.partition(first).expect("it is back").replica().role(), RoleName::Leader(_)));
    let recent = RecentTails::default().list(&core.data, clock::wall_ms(), 0).expect("a sound disk");
    assert_eq!(truncated(&recent), [(first, 1)].into());
}

#[test]
fn a_lent_partition_that_moves_away_is_removed_once_it_is_back() {
    let mut core = following(&MemStorage::new());
    diverge(&mut core);
    let (other, same) = (Some(vec![BrokerId(2)]), PartitionChange::default);
    change(&mut core, PartitionChange { removing: Some(vec![ME]), isr: other.clone(), ..same() });
    let removing = Some(Vec::new());
    change(&mut core, PartitionChange { replicas: other, removing, bump_leader_epoch: true, ..same() });
    core.run_housekeeping(NOW);
    assert_eq!(core.data.removed().expect("lists").len(), 0);
    run_lent(&mut core);
    core.run_housekeeping(NOW);
    assert_eq!((core.data.removed().expect("lists").len(), end(&core, at(10, 0))), (1, None));
}

#[test]
fn rewinds_run_side_by_side_and_none_begins_once_the_broker_is_stopping() {
    let disk = MemStorage::new();
    let mut core = core(&disk);
    core.io.lent = Some(VecDeque::new());
    take(&mut core, links::mirror());
    without_disk(&disk, || (0..2).for_each(|_| _ = core.finish_turn(NOW)));
    core.stop_rewinds();
    core.finish_turn(NOW);
    run_lent(&mut core);
    let rewound = core.partitions().filter(|partition| partition.log().end_offset() == 7).count();
    assert_eq!((rewound, core.close()), (2 * limits::REWIND_STEPS_PER_TURN, true));
}
