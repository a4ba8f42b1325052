//! A replica returns after a recovery of the cluster, with records that the new leader lacks.

use super::super::recent_tails::RecentTails;
use super::super::set_aside::{acknowledged, acknowledged_dir, dismiss, dismissed_dir, truncated};
use super::*;
use crate::limits::DISK_FLOOR_BYTES;
use protocol::limits::RECOVERY_GAP;

/// What the image says after a failover that was provably safe.
const LOSSLESS: Option<LeaderEpoch> = Some(LeaderEpoch(0));

impl Trio {
    /// Broker 1 leads, and writes two more records while broker 3 is cut off.
    fn split(commits: bool) -> Self {
        let mut trio = Self::new();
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
        trio
    }

    /// A recovery makes broker 3 the leader. It goes on alone.
    pub(super) fn recover_with_3(&mut self, lossless_since: Option<LeaderEpoch>) {
        self.cut_off = [BrokerId(1), BrokerId(2)].into();
        self.commit(|view| {
            view.leader = Some(BrokerId(3));
            view.leader_epoch.0 += RECOVERY_GAP;
            (view.isr, view.elr) = ([BrokerId(3)].into(), [].into());
            (view.rule.min_replicas, view.lossless_since) = (1, lossless_since);
        });
    }

    /// Broker 3 writes up to offset 8, and its retention deletes everything below 7.
    fn outrun(&mut self) {
        self.produce(3, "deleted", 4, Acks::All);
        self.produce(3, "newest", 1, Acks::All);
        self.settle();
        self.with(3, |p, now, out| p.step(Input::Retain { upto: 7 }, now, out));
        assert_eq!(self.log(3).0, 7);
    }

    /// The batches of broker 1 from this offset on.
    fn records_from(&self, mut from: u64) -> Vec<u8> {
        let (log, mut all) = (&self.nodes[&BrokerId(1)].partition.log, Vec::new());
        while from < log.end_offset() {
            let read = log.read(from, 1, u64::MAX, true).expect("readable");
            from = end_of(&read).expect("a batch");
            all.extend_from_slice(&read);
        }
        all
    }

    pub(super) fn leave_free(&self, id: u32, bytes: u64) {
        let storage = &self.nodes[&BrokerId(id)].storage;
        storage.set_capacity(Some(storage.used() + bytes));
    }

    fn data(&self, id: u32) -> &DataDir {
        &self.nodes[&BrokerId(id)].partition.data
    }

    /// How many offsets this broker reports, and how many files it keeps without a report.
    pub(super) fn kept(&self, id: u32) -> (u64, usize) {
        let data = self.data(id);
        let unreported = data.storage().list(&dismissed_dir(data)).map_or(0, |files| files.len());
        (acknowledged(data).expect("a sound disk").values().sum(), unreported)
    }

    /// The batches that this broker reports.
    fn reported(&self, id: u32) -> Vec<u8> {
        let storage = &self.nodes[&BrokerId(id)].storage;
        let files = storage.files_below(&acknowledged_dir(self.data(id))).expect("listable");
        files.into_iter().flat_map(|file| storage.contents(&file).expect("readable")).collect()
    }
}

#[test]
fn acknowledged_records_that_a_recovery_overrules_are_reported_until_dismissed() {
    let mut trio = Trio::split(true);
    trio.recover_with_3(None);
    trio.reconnect();
    trio.assert_equal(3);
    assert_eq!(acknowledged(trio.data(1)).expect("a sound disk"), [(AT, 2)].into());
    dismiss(trio.data(1)).expect("a sound disk");
    assert_eq!(trio.kept(1), (0, 1));
}

#[test]
fn a_tail_that_was_not_acknowledged_is_kept_without_an_alarm() {
    let mut trio = Trio::split(false);
    trio.power_cycle(1);
    trio.recover_with_3(LOSSLESS);
    trio.reconnect();
    trio.assert_equal(3);
    assert_eq!([trio.kept(1), trio.kept(2)], [(0, 1); 2]);
}

#[test]
fn a_broker_that_lost_its_high_watermark_reports_what_may_have_been_acknowledged() {
    let mut trio = Trio::split(true);
    trio.power_cycle(1);
    trio.recover_with_3(None);
    trio.reconnect();
    trio.assert_equal(3);
    assert_eq!(trio.kept(1), (2, 0));
}

#[test]
fn overruled_records_are_reported_though_the_leaders_retention_has_passed_them() {
    // Broker 2 has never had the deleted records.
    for (leader, commits) in [(3, true), (2, true), (3, false)] {
        let mut trio = Trio::split(commits);
        let overruled = trio.records_from(3);
        trio.recover_with_3(None);
        trio.outrun();
        trio.cut_off = [BrokerId(1)].into();
        trio.replace_disk(2);
        trio.power_cycle(leader);
        trio.lead(leader);
        trio.reconnect();
        trio.assert_equal(8);
        assert_eq!((trio.kept(1), trio.reported(1)), ((2, 0), overruled));
        let noticed = notices::of_set_aside(trio.data(1), &Default::default()).expect("a sound disk");
        assert_eq!((noticed[0].kind, &noticed[0].offsets[..]), (notices::Kind::Lacking, "offsets 3 to 4"));
    }
}

#[test]
fn a_log_that_has_lost_nothing_is_not_reported_when_retention_has_passed_it() {
    let mut trio = Trio::new();
    trio.produce(1, "shared", 3, Acks::All);
    trio.settle();
    trio.recover_with_3(None);
    trio.outrun();
    trio.reconnect();
    trio.assert_equal(8);
    assert_eq!(trio.kept(1), (0, 0));
}

#[test]
fn a_log_without_writes_since_a_recovery_still_agrees_with_the_leader_after_a_restart() {
    let mut trio = Trio::split(true);
    trio.recover_with_3(None);
    trio.reconnect();
    let Node { storage, partition, policy, directory, .. } = trio.nodes.remove(&BrokerId(1)).expect("there");
    partition.close().expect("a sound disk");
    trio.start(BrokerId(1), storage, policy, directory);
    assert_eq!(trio.with(1, |p, _, _| p.replica.agreed_epoch()), Some(trio.view.leader_epoch));
}

#[test]
fn a_tail_that_is_larger_than_the_free_space_is_set_aside_also_before_a_reset() {
    for is_outrun in [false, true] {
        let mut trio = Trio::split(true);
        (0..20).for_each(|_| trio.produce(1, &"x".repeat(200_000), 1, Acks::All));
        trio.settle();
        let overruled = trio.records_from(3);
        trio.recover_with_3(None);
        if is_outrun {
            trio.outrun();
        }
        trio.leave_free(1, 3 << 20);
        trio.reconnect();
        trio.assert_equal(if is_outrun { 8 } else { 3 });
        assert_eq!(trio.kept(1), (22, 0));
        assert!(trio.aside(1).ends_with(&overruled));
    }
}

#[test]
fn a_claimed_former_log_is_reported_after_a_power_failure_and_not_deleted() {
    let mut trio = Trio::split(true);
    trio.with(2, |p, _, _| {
        former::claim(&mut p.log, 3, 3, set_aside::Label::None).and_then(|()| p.log.set_aside_for_copy(0, 0))
    })
    .expect("room");
    trio.power_cycle(2);
    trio.reconnect();
    trio.with(2, |p, _, _| p.remove_former()).expect("a sound disk");
    assert_eq!(trio.kept(2), (2, 0));
}

#[test]
fn a_whole_log_is_not_copied_aside_until_the_copy_fits() {
    let mut trio = Trio::split(true);
    trio.recover_with_3(None);
    trio.outrun();
    trio.nodes[&BrokerId(1)].storage.set_free_space(2);
    trio.reconnect();
    assert_eq!((trio.log(1).1, trio.kept(1)), (5, (0, 0)));
    trio.nodes[&BrokerId(1)].storage.set_free_space(1 << 30);
    trio.wait(broker_replica::limits::NO_ROOM_PAUSE_MS);
    assert_eq!((trio.log(1).1, trio.kept(1)), (8, (2, 0)));
}

#[test]
fn a_short_tail_waits_for_room_but_may_be_copied_to_a_disk_that_refuses_records() {
    for (commits, lossless_since, kept) in [(true, None, (2, 0)), (false, LOSSLESS, (0, 1))] {
        let mut trio = Trio::split(commits);
        trio.recover_with_3(lossless_since);
        trio.nodes[&BrokerId(1)].storage.set_free_space(1);
        trio.reconnect();
        assert_eq!((trio.log(1).1, trio.kept(1)), (5, (0, 0)), "nothing is copied, so nothing is cut");
        trio.nodes[&BrokerId(1)].storage.set_free_space(DISK_FLOOR_BYTES / 2);
        trio.wait(broker_replica::limits::NO_ROOM_PAUSE_MS);
        assert_eq!((trio.log(1).1, trio.kept(1)), (3, kept));
    }
}

#[test]
fn a_log_that_retention_has_passed_after_a_lossless_failover_raises_no_alarm() {
    let mut trio = Trio::split(false);
    trio.recover_with_3(LOSSLESS);
    trio.outrun();
    trio.reconnect();
    trio.assert_equal(8);
    assert_eq!(trio.kept(1), (0, 1), "the tail that was never committed is kept");
}

/// Both sides have added a partition with the same number.
#[test]
fn a_log_that_shares_no_epoch_with_the_leaders_is_reported_as_a_whole() {
    let mut trio = Trio::new();
    trio.produce(1, "old side", 2, Acks::All);
    trio.settle();
    let before = trio.log(1).2;
    trio.power_cycle(1);
    trio.format(BrokerId(3));
    trio.view.leader_epoch.0 = 2_000_000_000;
    trio.recover_with_3(None);
    trio.produce(3, "new side", 4, Acks::All);
    trio.settle();
    trio.reconnect();
    trio.assert_equal(4);
    for id in [1, 2] {
        assert_eq!((trio.kept(id), trio.reported(id)), ((2, 0), before.to_vec()), "broker {id}");
    }
}

#[test]
fn records_that_a_leader_with_an_old_disk_lacks_are_reported_with_or_without_a_high_watermark() {
    for (is_marked, given_up_from, kept) in [(false, None, (2, 0)), (true, None, (2, 0)), (true, Some(3), (0, 1))] {
        let mut trio = Trio::split(true);
        if is_marked {
            trio.power_cycle(1);
        }
        trio.commit(|view| {
            (view.leader, view.leader_epoch) = (Some(BrokerId(3)), view.leader_epoch.next());
            (view.isr, view.elr) = ([BrokerId(3)].into(), [BrokerId(1), BrokerId(2)].into());
            view.unclean = broker_replica::view::Unclean {
                epoch: is_marked.then_some(view.leader_epoch),
                given_up_from,
                ..Default::default()
            };
        });
        trio.reconnect();
        assert_eq!((trio.log(1).1, trio.kept(1)), (3, kept));
    }
}

#[test]
fn an_earlier_unclean_election_does_not_explain_the_loss_of_later_records() {
    for is_marked in [false, true] {
        let mut trio = Trio::split(true);
        trio.commit(|view| {
            let (elected_in, next) = (view.leader_epoch, view.leader_epoch.next());
            let epoch = Some(if is_marked { next } else { elected_in });
            view.unclean = broker_replica::view::Unclean {
                epoch,
                given_up_from: Some(3),
                given_up_in: Some(elected_in),
                of_coordinators: 0,
            };
            (view.leader, view.leader_epoch) = (Some(BrokerId(3)), next);
            (view.isr, view.elr) = ([BrokerId(3)].into(), [BrokerId(1), BrokerId(2)].into());
        });
        trio.reconnect();
        assert_eq!((trio.log(1).1, trio.kept(1)), (3, (2, 0)));
    }
}

#[test]
fn records_that_only_their_leader_has_acknowledged_are_kept_after_a_clean_election() {
    let mut trio = Trio::new();
    trio.produce(1, "shared", 3, Acks::All);
    trio.settle();
    trio.cut_off = [BrokerId(2), BrokerId(3)].into();
    trio.produce(1, "not sent", 2, Acks::Leader);
    trio.settle();
    assert_eq!(trio.written(1), 2);
    trio.commit(|view| (view.leader, view.leader_epoch) = (Some(BrokerId(3)), view.leader_epoch.next()));
    trio.reconnect();
    trio.assert_equal(3);
    assert_eq!(trio.kept(1), (0, 1));
}

/// Two snapshots confirm each other, and a failover takes its replicas for complete. So neither election is marked.
#[test]
fn records_above_a_lost_high_watermark_are_reported_for_a_day_after_an_election_that_seemed_clean() {
    for is_failover in [false, true] {
        let mut trio = Trio::split(true);
        trio.power_cycle(1);
        if is_failover {
            trio.recover_with_3(LOSSLESS);
        } else {
            trio.commit(|view| {
                (view.leader, view.leader_epoch) = (Some(BrokerId(3)), view.leader_epoch.next());
                (view.isr, view.elr) = ([BrokerId(3)].into(), [BrokerId(1), BrokerId(2)].into());
            });
        }
        trio.reconnect();
        trio.power_cycle(1);
        let after = |hours: i64| {
            truncated(&RecentTails::default().list(trio.data(1), hours * 3_600_000, 0).expect("a sound disk"))
        };
        assert_eq!([after(0), after(24), after(48)], [[(AT, 2)].into(), [(AT, 2)].into(), [].into()]);
        assert_eq!(trio.kept(1), (0, 1));
    }
}

#[test]
fn records_that_an_old_disk_lacks_are_reported_though_its_retention_has_passed_them() {
    let mut trio = Trio::split(true);
    let overruled = trio.records_from(3);
    trio.cut_off = [BrokerId(1), BrokerId(2)].into();
    trio.commit(|view| {
        (view.leader, view.leader_epoch) = (Some(BrokerId(3)), view.leader_epoch.next());
        (view.isr, view.elr) = ([BrokerId(3)].into(), [].into());
        (view.rule.min_replicas, view.unclean.epoch) = (1, Some(view.leader_epoch));
    });
    trio.outrun();
    trio.reconnect();
    trio.assert_equal(8);
    assert_eq!(trio.reported(1), overruled);
}
