//! Logs from before a recovery of the cluster that the new incarnation does not place on this broker.

use super::*;
use crate::partition::notices::{Kind, of_set_aside};
use crate::partition::set_aside::{acknowledged, dismiss};
use broker_replica::producers::Producers;
use protocol::ids::LinkId;
use protocol::limits::{LINK_EPOCH_GAP, RECOVERY_GAP};
use protocol::metadata::delta::Delta;
use protocol::metadata::draft::Fold;
use protocol::metadata::features::Feature;
use protocol::metadata::links::{Link, Patterns, Terms};
use protocol::metadata::record::{
    BrokerRef, EpochsRaised, Fact, LeaderChange, METADATA_VERSION_MAX, PartitionChange, PartitionsChanged, RaisedEpoch,
    RecoveryState, TopicDiscarded, TopicLinked, TopicPurged,
};
use protocol::metadata::recovery::{begin_again, next_incarnation};
use std::sync::atomic::{AtomicUsize, Ordering};

/// What the image says after a failover that was provably safe.
const LOSSLESS: Option<LeaderEpoch> = Some(LeaderEpoch(0));

pub(super) fn recovered_image(lossless_since: Option<LeaderEpoch>) -> MetadataImage {
    let mut image = begin_again(&image(), next_incarnation(1, 7), 3);
    image.cluster.metadata_version = METADATA_VERSION_MAX;
    image.cluster.lossless_since = lossless_since;
    image
}

/// Gives the shard a log with one record, as a start after a crash finds it: without a high watermark.
pub(super) fn find(core: &mut Core, at: TopicPartition) {
    write(core, at);
    let (log, _) = core.data.open_partition(at.topic.0, at.partition, LogConfig::default()).expect("a whole log");
    let producers = Some(Producers::default());
    let opened =
        Opened { at, log, saved_policy: None, directory_saved: true, producers, damaged: false, checkpoint: None };
    core.recovered.insert(at, opened);
    core.local.insert(at, Local::Closed);
}

pub(super) fn reported(core: &Core) -> u64 {
    acknowledged(&core.data).expect("a sound disk").values().sum()
}

#[test]
fn a_partition_that_the_image_does_not_know_is_reported_with_or_without_a_recovery() {
    for image in [recovered_image(None), recovered_image(LOSSLESS), image()] {
        let mut core = core(&MemStorage::new());
        find(&mut core, at(12, 0));
        take(&mut core, image);
        assert_eq!((reported(&core), core.data.strays().expect("lists").len()), (1, 1));
    }
}

#[test]
fn a_replica_that_was_moved_away_is_reported_if_a_recovery_may_have_overruled_it() {
    for (image, expected) in [(recovered_image(None), 1), (recovered_image(LOSSLESS), 0), (image(), 0)] {
        let mut core = core(&MemStorage::new());
        find(&mut core, at(10, 1));
        take(&mut core, image);
        assert_eq!(reported(&core), expected);
    }
}

#[test]
fn a_replica_that_is_moved_or_purged_before_a_leader_has_compared_it_is_not_deleted() {
    let ops = [Op::Remove(at(10, 0)), Op::Purge(at(10, 0))];
    let cases = ops.into_iter().flat_map(|op| [(op.clone(), None, (1, 0)), (op, LOSSLESS, (0, 1))]);
    for (op, lossless_since, expected) in cases {
        let mut core = core(&MemStorage::new());
        find(&mut core, at(10, 0));
        take(&mut core, recovered_image(lossless_since));
        core.carry_out(op, EPOCH, NOW).expect("a sound disk");
        assert_eq!((reported(&core), core.data.removed().expect("lists").len()), expected);
    }
}

#[test]
fn a_purge_frees_the_space_at_versions_that_start_new_partitions_at_epoch_zero() {
    let (mut core, mut image) = (core(&MemStorage::new()), recovered_image(None));
    image.cluster.metadata_version = 5;
    find(&mut core, at(10, 0));
    take(&mut core, image);
    core.carry_out(Op::Purge(at(10, 0)), EPOCH, NOW).expect("a sound disk");
    assert_eq!((reported(&core), core.data.removed().expect("lists").len()), (0, 1));
}

#[test]
fn a_log_stays_in_place_or_is_reported_wherever_the_process_dies() {
    let moved = at(10, 1);
    for calls in 0..1_000 {
        let disk = MemStorage::new();
        let mut core = core(&disk);
        find(&mut core, moved);
        core.image = Arc::new(recovered_image(None));
        let made = AtomicUsize::new(0);
        disk.set_hook(Some(Box::new(move |_: &Call<'_>| {
            (made.fetch_add(1, Ordering::Relaxed) >= calls).then(|| Fault::Fail(std::io::Error::other("dead")))
        })));
        let is_done = core.carry_out(Op::SetAside(moved), EPOCH, NOW).is_ok();
        disk.set_hook(None);
        let in_place = core.data.partitions().expect("lists").len() as u64;
        assert_eq!(in_place + reported(&core), 1, "after {calls} calls");
        if is_done {
            assert_eq!(in_place, 0);
            return;
        }
    }
    panic!("the log is never set aside");
}

#[test]
fn a_report_waits_for_room_and_never_replaces_an_earlier_one() {
    let (disk, moved) = (MemStorage::new(), at(10, 1));
    let mut core = core(&disk);
    find(&mut core, moved);
    disk.set_hook(Some(Box::new(|call: &Call<'_>| {
        (call.op == DiskOp::CreateDir).then(|| Fault::Fail(std::io::Error::from_raw_os_error(28)))
    })));
    take(&mut core, recovered_image(None));
    assert_eq!((core.postponed, reported(&core)), (true, 0));
    disk.set_hook(None);
    core.plan_everything(NOW);
    assert_eq!((core.postponed, reported(&core)), (false, 1));

    dismiss(&core.data).expect("a sound disk");
    find(&mut core, moved);
    core.plan_everything(NOW);
    assert_eq!(reported(&core), 1);
    dismiss(&core.data).expect("the name is free");
}

#[test]
fn a_replica_that_is_moved_away_after_an_unconfirmed_election_is_reported() {
    for (recovery, expected) in [(Some(RecoveryState::Recovering), (1, 0)), (None, (0, 1))] {
        let (mut core, mut image) = (core(&MemStorage::new()), image());
        for (leader, recovery) in [(LeaderChange::Nobody, None), (LeaderChange::Broker(BrokerId(2)), recovery)] {
            let changes = vec![PartitionChange { leader, recovery, ..Default::default() }];
            image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes }));
        }
        find(&mut core, at(10, 0));
        take(&mut core, image);
        core.carry_out(Op::Remove(at(10, 0)), EPOCH, NOW).expect("a sound disk");
        assert_eq!((reported(&core), core.data.removed().expect("lists").len()), expected);
    }
}

#[test]
fn a_moved_replica_stays_reported_only_if_its_leader_never_had_the_record() {
    use crate::partition::moved_logs::{History, list};
    for (epoch, high_watermark, expected) in [(1, 5, 0), (0, 5, 1), (2, 5, 1), (1, 0, 1)] {
        let mut core = core(&MemStorage::new());
        find(&mut core, at(10, 1));
        take(&mut core, recovered_image(None));
        let history = History { epochs: vec![log::EpochStart { epoch, start: 0 }], high_watermark, basis: None };
        list(&core.data).expect("lists")[0].compare(&core.data, &core.image, &history).expect("a sound disk");
        assert_eq!((reported(&core), list(&core.data).expect("lists").len()), (expected, 0));
    }
}

#[test]
fn a_moved_replica_that_has_missed_a_salvage_stays_reported_although_its_epochs_agree() {
    use crate::partition::moved_logs::{History, list};
    // The basis of a mirror that has copied a salvaged log ends at 0.
    for (end, edition, expected) in [(5, 2, Some(Kind::Uncompared)), (0, 2, Some(Kind::Uncompared)), (5, 0, None)] {
        let mut core = core(&MemStorage::new());
        find(&mut core, at(10, 1));
        take(&mut core, recovered_image(None));
        let basis = Some(log::Basis { end, epoch: 1, edition, salvaged_in: edition });
        let history = History { epochs: vec![log::EpochStart { epoch: 1, start: 0 }], high_watermark: 5, basis };
        list(&core.data).expect("lists")[0].compare(&core.data, &core.image, &history).expect("a sound disk");
        assert_eq!(noticed(&core).pop().map(|(kind, _)| kind), expected);
    }
}

pub(super) fn noticed(core: &Core) -> Vec<(Kind, String)> {
    let notices = of_set_aside(&core.data, &core.image).expect("a sound disk");
    notices.into_iter().map(|notice| (notice.kind, notice.offsets)).collect()
}

#[test]
fn a_whole_log_is_called_lacking_only_if_its_leader_knows_the_epochs_of_its_offsets() {
    use crate::partition::moved_logs::{History, list};
    for (start, compared) in [(0, Kind::Lacking), (3, Kind::Uncompared)] {
        let mut core = core(&MemStorage::new());
        [at(10, 0), at(10, 1), at(12, 0)].into_iter().for_each(|at| find(&mut core, at));
        take(&mut core, recovered_image(None));
        core.carry_out(Op::Purge(at(10, 0)), EPOCH, NOW).expect("a sound disk");
        let kinds = || noticed(&core).into_iter().map(|(kind, _)| kind).collect::<Vec<_>>();
        assert_eq!(kinds(), [Kind::TopicPurged, Kind::AwaitsLeader, Kind::TopicUnknown]);
        let history = History { epochs: vec![log::EpochStart { epoch: 2, start }], high_watermark: 5, basis: None };
        list(&core.data).expect("lists")[0].compare(&core.data, &core.image, &history).expect("a sound disk");
        assert_eq!(kinds()[1], compared);
    }
}

#[test]
fn a_moved_replica_is_reported_although_a_link_has_raised_the_epochs_since_the_recovery() {
    for (mut image, expected) in [(recovered_image(None), 1), (recovered_image(LOSSLESS), 0), (image(), 0)] {
        image.cluster.metadata_version = METADATA_VERSION_MAX;
        let topic = at(10, 1).topic;
        let id = LinkId(topic.0);
        let terms = Terms { topics: Patterns(vec!["*".to_owned()]), ..Terms::default() };
        image.fold(&Fact::LinkSet(Link { id, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() }));
        image.fold(&Fact::TopicLinked(TopicLinked { topic, link: Some(id) }));
        let partitions = vec![RaisedEpoch { partition: 1, own_from: LeaderEpoch(1 << 20) }];
        image.fold(&Fact::EpochsRaised(EpochsRaised { topic, partitions }));
        let mut core = core(&MemStorage::new());
        find(&mut core, at(10, 1));
        take(&mut core, image);
        assert_eq!(reported(&core), expected);
    }
}

/// A partition that this broker has alone.
fn alone() -> TopicPartition {
    at(10, 2)
}

/// A link has raised the epochs of that partition, and this broker is fit to lead it.
fn raised(mut image: MetadataImage) -> MetadataImage {
    let (topic, id) = (alone().topic, LinkId(Uuid::from_u128(4)));
    let terms = Terms { topics: Patterns(vec!["*".to_owned()]), ..Terms::default() };
    image.fold(&Fact::LinkSet(Link { id, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() }));
    image.fold(&Fact::TopicLinked(TopicLinked { topic, link: Some(id) }));
    let partitions = vec![RaisedEpoch { partition: alone().partition, own_from: LeaderEpoch(2 * LINK_EPOCH_GAP) }];
    image.fold(&Fact::EpochsRaised(EpochsRaised { topic, partitions }));
    image.fold(&Fact::TopicLinked(TopicLinked { topic, link: None }));
    if image.brokers.get(ME).is_some_and(|broker| broker.is_fenced()) {
        let elect = |at: TopicPartition, leader| {
            let changes = vec![PartitionChange { partition: at.partition, leader, ..Default::default() }];
            Fact::PartitionsChanged(PartitionsChanged { topic: at.topic, changes })
        };
        let led: Vec<_> = image.topics.led_by(ME).collect();
        for at in led {
            image.fold(&elect(at, LeaderChange::Nobody));
        }
        image.fold(&Fact::BrokerUnfenced(BrokerRef { broker: ME, epoch: EPOCH }));
        image.fold(&elect(alone(), LeaderChange::Broker(ME)));
    }
    image
}

/// Like [`find`], for a log whose second record has this epoch.
fn find_in_epoch(core: &mut Core, epoch: u32) {
    find(core, alone());
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(0, None, Some(b"new"), &[]).expect("a small record");
    let mut batch = builder.build().expect("a small batch");
    stamp(&mut batch, 1, epoch);
    core.recovered.get_mut(&alone()).expect("it was found").log.append(1, &batch).expect("room");
}

/// The same for a log from a link or a backup.
fn find_copy(core: &mut Core, epoch: u32, topic_created_ms: u64) {
    find_in_epoch(core, epoch);
    core.recovered.get_mut(&alone()).expect("it was found").log.belong_to_topic(topic_created_ms);
}

/// The image after the purge of that partition's topic. One that does not remember it looks as if it had never had the topic.
fn without_topic(mut image: MetadataImage, remembers: bool) -> MetadataImage {
    let (topic, version) = (alone().topic, image.cluster.metadata_version);
    image.cluster.metadata_version = Feature::PurgedTopics.since() - u16::from(!remembers);
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic, at_ms: 1 }));
    image.fold(&Fact::TopicPurged(TopicPurged { topic }));
    image.cluster.metadata_version = version;
    image
}

#[test]
fn a_broker_that_has_missed_a_purge_deletes_the_log_unless_it_is_from_before_a_recovery() {
    let kept = (vec![Kind::TopicPurged], 0);
    for (image, epoch, expected) in [
        (recovered_image(None), 1, kept),
        (recovered_image(None), RECOVERY_GAP, (vec![], 1)),
        (recovered_image(LOSSLESS), 1, (vec![], 1)),
        (image(), 1, (vec![], 1)),
    ] {
        let mut core = core(&MemStorage::new());
        find_in_epoch(&mut core, epoch);
        take(&mut core, without_topic(image, true));
        let kinds: Vec<_> = noticed(&core).into_iter().map(|(kind, _)| kind).collect();
        assert_eq!((kinds, core.data.removed().expect("lists").len()), expected, "epoch {epoch}");
    }
}

#[test]
fn a_log_that_was_set_aside_earlier_is_said_to_be_purged_only_if_the_image_remembers_that() {
    for (remembers, expected) in [(true, Kind::TopicPurged), (false, Kind::TopicUnknown)] {
        let mut core = core(&MemStorage::new());
        find(&mut core, at(10, 1));
        take(&mut core, recovered_image(None));
        take(&mut core, without_topic(recovered_image(None), remembers));
        assert_eq!(noticed(&core).pop().map(|(kind, _)| kind), Some(expected));
    }
}

/// Hands over one image without the topic. Returns how many records are reported, and how many logs are deleted.
fn lose_topic(core: &mut Core, image: MetadataImage, is_purge: bool) -> (u64, usize) {
    let image = without_topic(image, false);
    let purged = is_purge.then_some(alone().topic).into_iter().collect();
    let change = Change { delta: Delta::between(&core.image, &image), purged };
    core.take_image(Arc::new(image), &change, NOW);
    assert!(core.log_of(alone()).is_none());
    (reported(core), core.data.removed().expect("lists").len())
}

#[test]
fn a_copy_from_before_a_recovery_is_reported_whatever_its_epochs_and_however_its_topic_goes() {
    // A raised epoch, and that of a source which has had recoveries of its own.
    for epoch in [LINK_EPOCH_GAP, 3 * RECOVERY_GAP] {
        for is_purge in [false, true] {
            let ordinary = if is_purge { (0, 1) } else { (2, 0) };
            for (image, expected) in
                [(recovered_image(None), (2, 0)), (recovered_image(LOSSLESS), ordinary), (image(), ordinary)]
            {
                let mut core = core(&MemStorage::new());
                find_copy(&mut core, epoch, 0);
                core.image = Arc::new(image.clone());
                assert_eq!(lose_topic(&mut core, image, is_purge), expected, "epoch {epoch}, purge: {is_purge}");
            }
        }
    }
}

#[test]
fn a_copy_that_was_led_since_the_recovery_goes_without_a_report_until_the_next_one() {
    let first = recovered_image(None);
    let second = begin_again(&first, next_incarnation(first.cluster.incarnation, 7), 3);
    for (last, is_purge, expected) in [(&first, true, (0, 1)), (&first, false, (2, 0)), (&second, true, (2, 0))] {
        let mut core = core(&MemStorage::new());
        find_copy(&mut core, LINK_EPOCH_GAP, 0);
        take(&mut core, raised(first.clone()));
        core.finish_turn(NOW);
        // The process dies without closing the log.
        drop(core.take_out(alone(), NOW));
        let (at, producers) = (alone(), Some(Producers::default()));
        let (log, _) = core.data.open_partition(at.topic.0, at.partition, LogConfig::default()).expect("a whole log");
        let opened =
            Opened { at, log, saved_policy: None, directory_saved: true, producers, damaged: false, checkpoint: None };
        core.recovered.insert(at, opened);
        core.local.insert(at, Local::Closed);
        assert_eq!(lose_topic(&mut core, last.clone(), is_purge), expected);
    }
}

#[test]
fn a_purge_deletes_a_copy_that_was_led_since_the_recovery_although_its_age_is_not_stored() {
    let mut core = core(&MemStorage::new());
    find_copy(&mut core, LINK_EPOCH_GAP, 0);
    take(&mut core, raised(recovered_image(None)));
    assert_eq!(lose_topic(&mut core, recovered_image(None), true), (0, 1));
}

#[test]
fn a_copy_from_before_a_recovery_is_reported_if_its_topic_was_created_again() {
    for (image, expected) in [(recovered_image(None), 2), (recovered_image(LOSSLESS), 0), (image(), 0)] {
        let mut core = core(&MemStorage::new());
        find_copy(&mut core, LINK_EPOCH_GAP, 5);
        take(&mut core, raised(image));
        core.finish_turn(NOW);
        assert_eq!((reported(&core), end(&core, alone())), (expected, Some(0)));
    }
}

#[test]
fn a_purge_keeps_a_log_from_before_a_recovery_although_its_partition_has_had_thousands_of_elections() {
    // Each repetition raises the partition's epoch by another gap, and leaves the floor as it is.
    let again = |image: MetadataImage| begin_again(&image, image.cluster.incarnation, 3);
    let recovered = again(again(recovered_image(None)));
    let mut deleted = recovered.clone();
    deleted.fold(&Fact::TopicDeleted(TopicDeleted { topic: alone().topic, at_ms: 1 }));
    for (epoch, seen, expected) in [
        (RECOVERY_GAP - 1, None, (2, 0)),
        (2 * RECOVERY_GAP, Some(&deleted), (2, 0)),
        (3 * RECOVERY_GAP, Some(&deleted), (0, 1)),
    ] {
        let mut core = core(&MemStorage::new());
        find_in_epoch(&mut core, epoch);
        if let Some(image) = seen {
            take(&mut core, image.clone());
        }
        assert_eq!(lose_topic(&mut core, recovered.clone(), true), expected, "epoch {epoch}");
    }
}

#[test]
fn a_log_whose_epochs_have_passed_the_next_floor_is_kept_by_a_broker_that_never_saw_its_topic_again() {
    let again = |image: MetadataImage| begin_again(&image, image.cluster.incarnation, 3);
    let (recovered, topic) = (again(again(recovered_image(None))), alone().topic);
    let mut discarded = recovered.clone();
    discarded.fold(&Fact::TopicDeleted(TopicDeleted { topic, at_ms: 1 }));
    discarded.fold(&Fact::TopicDiscarded(TopicDiscarded { topic }));
    let mut failed_over = begin_again(&recovered, next_incarnation(recovered.cluster.incarnation, 7), 3);
    failed_over.cluster.lossless_since = Some(LeaderEpoch(RECOVERY_GAP));
    for image in [discarded, without_topic(recovered, true), without_topic(failed_over, true)] {
        for (epoch, expected) in [(2 * RECOVERY_GAP, (2, 0)), (3 * RECOVERY_GAP, (0, 1))] {
            let mut core = core(&MemStorage::new());
            find_in_epoch(&mut core, epoch);
            take(&mut core, image.clone());
            assert_eq!((reported(&core), core.data.removed().expect("lists").len()), expected, "epoch {epoch}");
        }
    }
}

#[test]
fn controllers_that_were_set_back_to_a_purge_do_not_delete_the_topic_that_a_link_has_created_since() {
    let mut image = image();
    image.cluster.metadata_version = METADATA_VERSION_MAX;
    let purged_ms = image.topics.get(alone().topic).expect("it was created").created_ms;
    for (created_ms, expected) in [(purged_ms + 1, (2, 0)), (purged_ms, (0, 1))] {
        let mut core = core(&MemStorage::new());
        find_copy(&mut core, LINK_EPOCH_GAP, created_ms);
        take(&mut core, without_topic(image.clone(), true));
        assert_eq!((reported(&core), core.data.removed().expect("lists").len()), expected);
    }
}

/// The image of controllers that remember no purges.
fn before_upgrade() -> MetadataImage {
    let mut image = image();
    image.cluster.metadata_version = Feature::PurgedTopics.since() - 1;
    image
}

#[test]
fn a_log_is_reported_if_the_controllers_know_neither_its_partition_nor_its_purge() {
    for (at, image, expected) in [
        (at(12, 0), image(), Some(Kind::TopicUnknown)),
        (at(12, 0), before_upgrade(), Some(Kind::TopicUnknown)),
        (at(10, 9), image(), Some(Kind::Lacking)),
        // The broker has missed a move, or a purge that is remembered.
        (at(10, 1), image(), None),
        (alone(), without_topic(image(), true), None),
    ] {
        let mut core = core(&MemStorage::new());
        find(&mut core, at);
        take(&mut core, image);
        assert_eq!(noticed(&core).pop().map(|(kind, _)| kind), expected, "{at}");
    }
}

#[test]
fn a_purge_that_only_the_broker_remembers_deletes_the_log_however_long_that_has_to_wait() {
    let mut core = core(&MemStorage::new());
    find(&mut core, alone());
    core.epoch = None;
    let change = Change { purged: [alone().topic].into(), ..Change::default() };
    core.take_image(Arc::new(without_topic(before_upgrade(), false)), &change, NOW);
    core.run_housekeeping(NOW);
    core.register(EPOCH, NOW);
    assert_eq!((reported(&core), core.data.removed().expect("lists").len()), (0, 1));
    core.run_housekeeping(NOW);
    assert!(!core.purges.explains(alone().topic, None), "it is forgotten once it is done");
}

#[test]
fn a_purge_that_only_the_broker_remembers_spares_a_later_topic_with_the_same_id() {
    let purged_ms = image().topics.get(alone().topic).expect("it was created").created_ms;
    for (created_ms, expected) in [(purged_ms + 1, (2, 0)), (purged_ms, (0, 1))] {
        let mut core = core(&MemStorage::new());
        find_copy(&mut core, LINK_EPOCH_GAP, created_ms);
        core.image = Arc::new(before_upgrade());
        assert_eq!(lose_topic(&mut core, before_upgrade(), true), expected);
    }
}
