//! Rewinds over real logs, with power failures, full disks and replicas that were away.

use super::super::set_aside::{acknowledged_dir, dismissed_dir};
use super::foreign::{in_transaction, marker, plain};
use super::*;
use crate::limits::TAIL_COPY_STEP_BYTES;
use protocol::metadata::links::{LinkState, Rewind, RewindTo};
use std::sync::atomic::AtomicU64;

impl Trio {
    /// Commits the next rewind. No replica has begun it yet.
    fn order(&mut self, to: RewindTo) {
        self.commit(|view| {
            view.foreign.log.rewind = Some(Rewind { number: view.foreign.log.rewinds() + 1, to });
            view.leader_epoch = view.leader_epoch.next();
        });
    }

    pub(super) fn rewind_to(&mut self, to: RewindTo) {
        self.order(to);
        self.settle();
    }

    /// A mirror with ten batches of two records, in several segments.
    fn filled() -> Self {
        let mut trio = Self::mirror();
        trio.copy(&ten());
        trio
    }

    pub(super) fn put_to_sleep(&mut self, id: u32) {
        self.cut_off = [BrokerId(id)].into();
        self.commit(|view| _ = view.isr.remove(&BrokerId(id)));
    }

    /// The batches that a broker has set aside, in files or in whole logs.
    pub(super) fn aside(&self, id: u32) -> Vec<u8> {
        let data = &self.nodes[&BrokerId(id)].partition.data;
        let (storage, mut bytes) = (&self.nodes[&BrokerId(id)].storage, Vec::new());
        for dir in [dismissed_dir(data), acknowledged_dir(data)] {
            let mut entries = storage.list(&dir).unwrap_or_default();
            entries.sort_by_key(|entry| entry.name.split('.').nth(1)?.split('-').next()?.parse::<u64>().ok());
            for entry in entries {
                let path = dir.join(&entry.name);
                if entry.is_dir {
                    let mut add = |batch: &log::inspect::StoredBatch<'_>| bytes.extend_from_slice(batch.bytes);
                    assert_eq!(log::inspect::inspect(data.storage(), &path, &mut add).expect("readable").damage, None);
                } else {
                    bytes.extend(storage.contents(&path).expect("readable"));
                }
            }
        }
        bytes
    }

    /// Lets broker 2 rewind until its disk has made so many changes, and cuts its power. False: the rewind was done by then.
    fn rewind_until_power_fails(&mut self, changes: u64, keep: &mut dyn FnMut() -> bool) -> bool {
        let made = AtomicU64::new(0);
        self.nodes[&BrokerId(2)].storage.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let is_dead = call.op.changes_disk() && made.fetch_add(1, Ordering::Relaxed) >= changes;
            is_dead.then(|| Fault::Fail(std::io::Error::other("no power")))
        })));
        while self.with(2, |p, now, out| p.rewind(now, out)) == RewindProgress::Working {}
        let Node { storage, partition, policy, directory, out, .. } = self.nodes.remove(&BrokerId(2)).expect("there");
        drop(partition);
        storage.set_hook(None);
        storage.crash(keep);
        self.view.members.get_mut(&BrokerId(2)).expect("a member").broker_epoch = Some(BrokerEpoch(9));
        self.start(BrokerId(2), storage, policy, directory);
        self.commit(|_| {});
        self.settle();
        self.wait(100);
        out.fatal.is_some()
    }
}

fn ten() -> Vec<Vec<u8>> {
    (0..10).map(|n| plain(2 * n, 2, 2_000)).collect()
}

#[test]
fn a_power_failure_at_any_call_of_a_rewind_loses_no_record() {
    for (to, start, end, kept) in [(RewindTo::End(6), 0, 6, 3), (RewindTo::Empty(40), 40, 40, 0)] {
        let mut changes = 0;
        loop {
            let mut failed = false;
            for every in [1, 2, 3, usize::MAX] {
                let (mut trio, mut asked) = (Trio::filled(), 0);
                trio.order(to);
                failed = trio.rewind_until_power_fails(changes, &mut || {
                    asked += 1;
                    asked % every == 0
                });
                trio.assert_equal(end);
                assert_eq!(trio.log(2).0, start);
                assert!(
                    trio.aside(2) == ten()[kept..].concat(),
                    "{to:?} after {changes} changes, keeping 1 in {every}"
                );
            }
            if !failed {
                break;
            }
            changes += 1;
        }
        assert!(changes > 10, "{changes}");
    }
}

#[test]
fn a_restart_does_not_repeat_a_rewind() {
    let mut trio = Trio::filled();
    trio.rewind_to(RewindTo::End(6));
    trio.link(|link| link.state = LinkState::Owning);
    trio.produce(1, "own", 3, Acks::All);
    trio.settle();
    (1..=3).for_each(|id| trio.power_cycle(id));
    trio.lead(2);
    trio.wait(1_000);
    trio.assert_equal(9);
    assert_eq!(trio.kept(2), (0, 1), "records of the other cluster are kept, but not reported");
}

#[test]
fn no_replica_waits_for_a_transaction_whose_records_are_deleted_and_whose_marker_is_rewound() {
    for restarts in [false, true] {
        let mut trio = Trio::mirror();
        trio.copy(&[in_transaction(0, 7, 0), in_transaction(1, 8, 0), in_transaction(2, 8, 1)]);
        trio.put_to_sleep(3);
        trio.copy(&[marker(3, 7, true)]);
        trio.with(1, |p, now, out| p.step(Input::Retain { upto: 2 }, now, out));
        trio.settle();
        // The leader reads what is left of its log, and finds nothing of producer 7.
        trio.rewind_to(RewindTo::End(3));
        trio.reconnect();
        if restarts {
            trio.power_cycle(3);
            trio.reconnect();
        }
        trio.link(|link| link.state = LinkState::Owning);
        trio.wait(1_000);
        trio.assert_equal(4);
        for (id, node) in &trio.nodes {
            let replica = &node.partition.replica;
            let aborted = replica.producers().transactions().aborted().recent_in(2..4).map(|one| one.producer);
            assert_eq!((replica.last_stable_offset(), aborted.collect::<Vec<_>>()), (4, vec![8]), "broker {id}");
        }
    }
}

#[test]
fn a_replica_that_missed_one_rewind_applies_it_and_one_that_missed_two_begins_again() {
    for (ends, kept) in [(&[12][..], 6), (&[12, 16][..], 0)] {
        let mut trio = Trio::filled();
        trio.put_to_sleep(3);
        for end in ends {
            trio.rewind_to(RewindTo::End(*end));
            // Other records, in the same epoch and at the same offsets.
            trio.copy(&[plain(*end, 4, 10), plain(*end + 4, 6, 10)]);
        }
        assert_eq!(trio.with(3, |p, _, _| p.replica().role()), RoleName::Idle);
        trio.reconnect();
        trio.assert_equal(ends[ends.len() - 1] + 10);
        assert!(trio.aside(3) == ten()[kept..].concat());
        assert_eq!(trio.view.isr.len(), 3);
    }
}

#[test]
fn a_new_replica_takes_the_number_and_keeps_what_it_copies() {
    let mut trio = Trio::filled();
    trio.rewind_to(RewindTo::End(6));
    trio.copy(&[plain(6, 4, 10)]);
    trio.commit(|view| {
        view.isr.remove(&BrokerId(3));
        view.members.get_mut(&BrokerId(3)).expect("a member").broker_epoch = Some(BrokerEpoch(9));
    });
    trio.format(BrokerId(3));
    trio.assign_all();
    trio.wait(100);
    trio.power_cycle(3);
    trio.commit(|_| {});
    assert_eq!((trio.with(3, |p, _, _| p.replica().rewind_due()), trio.log(3).1), (None, 10));
    assert!(trio.aside(3).is_empty());
}

#[test]
fn what_a_resync_has_ordered_is_reported_though_the_rewind_comes_after_its_end() {
    let mut trio = Trio::filled();
    trio.order(RewindTo::End(6));
    trio.commit(|view| view.foreign.log.reported_rewind = 1);
    trio.settle();
    trio.assert_equal(6);
    assert_eq!([1, 2, 3].map(|id| trio.kept(id)), [(14, 0); 3]);
    trio.rewind_to(RewindTo::End(2));
    assert_eq!(trio.kept(2), (14, 1), "a later rewind is the mirror's own business");
}

#[test]
fn a_resync_reports_only_the_lost_part_of_an_old_log_that_is_kept_for_a_copy() {
    for (end, is_after_unclean_election, reported) in [(20, false, 0), (6, false, 14), (20, true, 20)] {
        let mut trio = Trio::filled();
        trio.put_to_sleep(2);
        trio.with(2, |p, _, _| {
            let agreement = super::super::former::Agreement { epoch: LeaderEpoch(1), offsets: 0..20 };
            agreement.store(&mut p.log).expect("room");
            p.log.set_aside_for_copy(0, 0).expect("room");
        });
        trio.power_cycle(2);
        trio.link(|link| link.state = LinkState::Resyncing);
        trio.commit(|view| view.unclean.epoch = is_after_unclean_election.then_some(view.leader_epoch));
        trio.order(RewindTo::End(end));
        while trio.with(2, |p, now, out| p.rewind(now, out)) == RewindProgress::Working {}
        assert_eq!(trio.with(2, |p, _, _| p.log.provenance().rewinds), 1);
        let is_kept = trio.with(2, |p, _, _| p.log.former().is_some());
        assert_eq!((trio.kept(2), is_kept), ((reported, 0), reported == 0), "to {end}");
    }
}

#[test]
fn a_rewind_below_the_log_start_sets_the_whole_log_aside_and_a_resync_reports_it() {
    let mut trio = Trio::filled();
    trio.with(1, |p, now, out| p.step(Input::Retain { upto: 12 }, now, out));
    trio.link(|link| link.state = LinkState::Resyncing);
    trio.rewind_to(RewindTo::End(4));
    trio.assert_equal(4);
    assert_eq!((trio.log(1).0, trio.kept(1)), (4, (8, 0)));
    assert_eq!(trio.copy(&[plain(4, 1, 10)]), Some(Ok(5)));
    trio.assert_equal(5);
}

#[test]
fn replicas_that_have_compacted_differently_end_at_the_same_offset_even_after_a_power_failure() {
    let mut changes = 0;
    loop {
        let mut trio = Trio::compacted();
        (0..6).for_each(|n| trio.put("key", Some(&n.to_string())));
        trio.finalize_segment();
        trio.compact(2, 1_000);
        // Otherwise the ISR could spare broker 2, which would copy the log anew.
        trio.put_to_sleep(3);
        trio.order(RewindTo::End(4));
        let failed = trio.rewind_until_power_fails(changes, &mut || false);
        // A gap, and not the record that broker 2 would copy if its log had ended earlier.
        assert_eq!(trio.with(2, |p, _, _| p.log.read(3, 1, 4, true)).expect("readable").len(), Header::LEN);
        trio.lead(2);
        trio.reconnect();
        for node in trio.nodes.values() {
            assert_eq!(
                (node.partition.replica.high_watermark(), &node.out.fatal),
                (4, &None),
                "after {changes} changes"
            );
        }
        if !failed {
            return;
        }
        changes += 1;
    }
}

#[test]
fn a_rewind_reopens_the_transactions_whose_markers_it_removes() {
    let mut trio = Trio::mirror();
    let mut all = vec![in_transaction(0, 7, 0), in_transaction(1, 8, 0), marker(2, 7, true), marker(3, 8, false)];
    all.extend((1..9_u8).map(|sequence| in_transaction(3 + u64::from(sequence), 7, sequence.into())));
    trio.copy(&all);
    (1..=3).for_each(|id| trio.with(id, |p, _, _| p.renew_snapshot(0)).expect("room"));
    trio.rewind_to(RewindTo::End(2));
    trio.power_cycle(3);
    trio.commit(|_| {});
    for node in trio.nodes.values() {
        let producers = node.partition.replica.producers();
        assert_eq!(producers.transactions().open_below(2), BTreeSet::from([7, 8]));
        assert!(producers.transactions().aborted().is_empty());
        assert_eq!(producers.batches().iter().map(|batch| batch.base).collect::<Vec<_>>(), [0, 1]);
    }
    trio.link(|link| link.state = LinkState::Owning);
    trio.wait(100);
    trio.assert_equal(4);
}

#[test]
fn a_long_tail_is_copied_in_steps_and_a_full_disk_only_delays_the_rewind() {
    let mut trio = Trio::mirror();
    let bytes = usize::try_from(TAIL_COPY_STEP_BYTES / 8).expect("small");
    let all: Vec<_> = (0..20).map(|base| plain(base, 1, bytes)).collect();
    trio.copy(&all);
    trio.nodes[&BrokerId(1)].storage.set_free_space(1 << 20);
    trio.order(RewindTo::End(1));
    let step = |trio: &mut Trio| trio.with(1, |p, now, out| p.rewind(now, out));
    assert_eq!((step(&mut trio), trio.log(1).1), (RewindProgress::NoRoom, 20));
    trio.nodes[&BrokerId(1)].storage.set_free_space(1 << 40);
    for _ in 0..2 {
        assert_eq!((step(&mut trio), trio.log(1).1), (RewindProgress::Working, 20));
        assert_eq!(trio.with(1, |p, _, _| p.replica().log_shape()), Err(ErrorCode::NotLeader));
    }
    assert_eq!(step(&mut trio), RewindProgress::Done);
    trio.settle();
    trio.assert_equal(1);
    assert!(trio.aside(1) == all[1..].concat());
}

#[test]
fn the_log_of_a_purged_topic_is_set_aside_when_its_id_returns() {
    for restarts in [true, false] {
        let mut trio = Trio::filled();
        if restarts {
            (1..=3).for_each(|id| trio.power_cycle(id));
        }
        trio.view.foreign.topic_created_ms += 1;
        trio.lead(1);
        trio.settle();
        trio.assert_equal(0);
        assert!(trio.aside(1) == ten().concat());
    }
}

#[test]
fn a_rewind_that_a_recovery_has_lost_does_not_hide_the_next_one() {
    let mut trio = Trio::filled();
    trio.rewind_to(RewindTo::End(12));
    trio.view.foreign.log.rewind = None;
    trio.lead(1);
    trio.settle();
    trio.assert_equal(12);
    trio.rewind_to(RewindTo::End(6));
    trio.assert_equal(6);
}

#[test]
fn a_copy_takes_all_its_space_at_once_and_keeps_it_through_a_power_failure() {
    let mut trio = Trio::mirror();
    let bytes = usize::try_from(TAIL_COPY_STEP_BYTES / 8).expect("small");
    let all: Vec<_> = (0..20).map(|base| plain(base, 1, bytes)).collect();
    trio.copy(&all);
    trio.order(RewindTo::End(1));
    assert_eq!(trio.with(2, |p, now, out| p.rewind(now, out)), RewindProgress::Working);
    assert!(trio.aside(2).len() >= all[1..].concat().len());
    let node = &trio.nodes[&BrokerId(2)];
    node.storage.sync_dir(&dismissed_dir(&node.partition.data)).expect("a sound disk");
    trio.power_cycle(2);
    trio.nodes[&BrokerId(2)].storage.set_free_space(0);
    trio.reconnect();
    trio.assert_equal(1);
    assert!(trio.aside(2) == all[1..].concat());
}

#[test]
fn a_tail_that_is_larger_than_the_free_space_is_rewound_in_pieces_and_kept_once_through_a_power_failure() {
    let all: Vec<_> = (0..9).map(|base| plain(base, 1, 400_000)).collect();
    for changes in (0..).step_by(3) {
        let mut trio = Trio::mirror();
        trio.copy(&all);
        trio.leave_free(2, 3 << 20);
        trio.order(RewindTo::End(1));
        let failed = trio.rewind_until_power_fails(changes, &mut || changes % 2 == 0);
        trio.assert_equal(1);
        assert!(trio.aside(2) == all[1..].concat(), "after {changes} changes");
        if !failed {
            return assert!(trio.kept(2).1 > 2);
        }
    }
}

#[test]
fn a_resync_also_sets_aside_the_earlier_records_of_a_commit_that_it_removes() {
    // Only producer 7 loses a commit with records before the rewind. Its first transaction stays, and 8 has aborted anyway.
    let shared = [in_transaction(0, 7, 0), marker(1, 7, true), in_transaction(2, 7, 1), in_transaction(3, 8, 0)];
    let (last, tail) = (in_transaction(4, 7, 2), [marker(5, 8, false), marker(6, 7, true)]);
    for changes in 0.. {
        let mut trio = Trio::mirror();
        trio.copy(&[&shared[..], std::slice::from_ref(&last), &tail[..]].concat());
        trio.link(|link| link.state = LinkState::Resyncing);
        trio.order(RewindTo::End(5));
        let has_failed = trio.rewind_until_power_fails(changes, &mut || false);
        trio.assert_equal(5);
        assert!(trio.aside(2) == [shared[2].clone(), last.clone(), tail.concat()].concat(), "after {changes} changes");
        let reported = super::super::set_aside::acknowledged(&trio.nodes[&BrokerId(2)].partition.data);
        assert_eq!(reported.expect("readable").values().sum::<u64>(), 4);
        if !has_failed {
            break;
        }
    }
}

#[test]
fn a_second_resync_does_not_write_over_the_lost_commits_of_the_first() {
    let bytes = usize::try_from(TAIL_COPY_STEP_BYTES / 8).expect("small");
    // With many batches in between, the files begin to differ only in a later step of the copy.
    for last in [1, 10] {
        let (mut trio, first) = (Trio::mirror(), in_transaction(0, 7, 0));
        let (earlier, later) = (in_transaction(last, 7, 1), in_transaction(last, 8, 0));
        let mut all = vec![first.clone()];
        all.extend((1..last).map(|base| plain(base, 1, bytes)));
        all.extend([earlier.clone(), marker(last + 1, 7, true)]);
        assert_eq!(trio.copy(&all), Some(Ok(last + 2)));
        trio.link(|link| link.state = LinkState::Resyncing);
        trio.rewind_to(RewindTo::End(last + 1));
        trio.rewind_to(RewindTo::End(last));
        // Another record in the same epoch and at the same offset, so the second file gets the same name.
        let again = [later.clone(), marker(last + 1, 7, true), marker(last + 2, 8, true)];
        assert_eq!(trio.copy(&again), Some(Ok(last + 3)));
        trio.rewind_to(RewindTo::End(last + 1));
        trio.assert_equal(last + 1);

        let node = &trio.nodes[&BrokerId(2)];
        let files = node.storage.files_below(&acknowledged_dir(&node.partition.data)).expect("listable");
        let files = files.iter().filter(|path| path.to_string_lossy().contains("-commits."));
        let mut kept: Vec<_> = files.map(|path| node.storage.contents(path).expect("readable")).collect();
        let mut expected = [earlier, later].map(|second| [first.clone(), second].concat());
        kept.sort();
        expected.sort();
        assert_eq!(kept, expected, "up to offset {last}");
    }
}
