//! A shard whose partitions mirror another cluster's, driven by real images.

use super::*;
use crate::limits::REWIND_STEPS_PER_TURN;
use crate::partition::end_search::EndSearch;
use crate::partition::set_aside;
use crate::testing::{brokers, create};
use protocol::ids::{HistoryId, LinkId};
use protocol::limits::LINK_EPOCH_GAP;
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::links::{Link, LinkState, Patterns, Rewind, RewindTo, Terms};
use protocol::metadata::record::{
    EpochsRaised, METADATA_VERSION_MAX, PartitionsRewound, RaisedEpoch, RewoundPartition, TopicLinked,
};

const LINK: LinkId = LinkId(Uuid::from_u128(4));
const LEASED: Now = Now { at: NOW.at, lease: Lease { valid_from: 0, valid_until: 1 << 40, grace_until: 1 << 41 } };
const PARTITIONS: u32 = 10;

/// Topic 10 is a mirror that this broker has alone.
pub(super) fn unrewound_mirror() -> MetadataImage {
    let (mut image, topic) = (brokers(), at(10, 0).topic);
    create(&mut image, 10, &[&[1_u32] as &[u32]; PARTITIONS as usize]);
    let terms = Terms { topics: Patterns(vec!["t*".to_owned()]), ..Terms::default() };
    image.fold(&Fact::LinkSet(Link { id: LINK, name: "dr".to_owned(), terms, turn: 1, step: 1, ..Link::default() }));
    image.fold(&Fact::TopicLinked(TopicLinked { topic, link: Some(LINK) }));
    let raised = |partition| RaisedEpoch { partition, own_from: LeaderEpoch(LINK_EPOCH_GAP + 3) };
    image.fold(&Fact::EpochsRaised(EpochsRaised { topic, partitions: (0..PARTITIONS).map(raised).collect() }));
    image
}

/// That mirror, whose logs are to begin at offset 7.
pub(super) fn mirror() -> MetadataImage {
    let (mut image, topic) = (unrewound_mirror(), at(10, 0).topic);
    let rewound = |partition| RewoundPartition { partition, rewind: Rewind { number: 1, to: RewindTo::Empty(7) } };
    let partitions = (0..PARTITIONS).map(rewound).collect();
    image.fold(&Fact::PartitionsRewound(PartitionsRewound { topic, partitions }));
    image
}

fn surveyed(core: &Core, now: Now) -> Vec<(u64, u32)> {
    let partitions = core.survey(LINK, now).into_iter().flat_map(|topic| topic.partitions);
    partitions.map(|partition| (partition.end.expect("an end").high_watermark, partition.rewinds)).collect()
}

#[test]
fn a_shard_rewinds_a_few_partitions_in_each_turn_and_reports_only_those_that_are_done() {
    let mut core = core(&MemStorage::new());
    take(&mut core, mirror());
    core.run_housekeeping(LEASED);
    assert_eq!(surveyed(&core, LEASED), []);
    core.finish_turn(LEASED);
    assert_eq!(surveyed(&core, LEASED).len(), REWIND_STEPS_PER_TURN);
    assert_eq!(core.next_deadline(), NOW.at);
    (0..PARTITIONS).for_each(|_| _ = core.finish_turn(LEASED));
    assert_eq!(surveyed(&core, LEASED), [(7, 1); PARTITIONS as usize]);
    assert!(core.next_deadline() > NOW.at);
    assert_eq!(surveyed(&core, NOW), [], "without a lease");
}

#[test]
fn a_replica_that_is_moved_away_before_its_rewind_keeps_what_that_would_remove() {
    let moved = at(10, 0);
    for (number, to, expected) in [
        (1, RewindTo::End(0), (1, 0)),
        (1, RewindTo::End(1), (0, 1)),
        (1, RewindTo::Empty(7), (1, 0)),
        (2, RewindTo::End(1), (1, 0)),
    ] {
        let (mut core, mut image) = (core(&MemStorage::new()), unrewound_mirror());
        for number in 1..=number {
            let partitions = vec![RewoundPartition { partition: 0, rewind: Rewind { number, to } }];
            image.fold(&Fact::PartitionsRewound(PartitionsRewound { topic: moved.topic, partitions }));
        }
        super::recoveries::find(&mut core, moved);
        take(&mut core, image);
        core.carry_out(Op::Remove(moved), EPOCH, NOW).expect("a sound disk");
        let found = (core.data.strays().expect("lists").len(), core.data.removed().expect("lists").len());
        assert_eq!(found, expected, "rewind {number} to {to:?}");
    }
}

/// The mirror, after its first partition was rewound to `end` while the link was in this state.
fn rewound_while(state: LinkState, end: u64) -> MetadataImage {
    let mut image = unrewound_mirror();
    image.cluster.metadata_version = METADATA_VERSION_MAX;
    let link = image.links.get(LINK).cloned().expect("it was set");
    image.fold(&Fact::LinkSet(Link { state, step: link.step + 1, ..link.clone() }));
    let partitions = vec![RewoundPartition { partition: 0, rewind: Rewind { number: 1, to: RewindTo::End(end) } }];
    image.fold(&Fact::PartitionsRewound(PartitionsRewound { topic: at(10, 0).topic, partitions }));
    image.fold(&Fact::LinkSet(Link { step: link.step + 2, ..link }));
    image
}

#[test]
fn a_damaged_log_that_has_missed_the_rewind_of_a_resync_is_reported() {
    for (state, end, expected) in
        [(LinkState::Resyncing, 0, 1), (LinkState::Resyncing, 1, 1), (LinkState::Mirroring, 0, 0)]
    {
        let mut core = core(&MemStorage::new());
        write(&core, at(10, 0));
        crate::partition::damaged_logs::set_aside(&core.data, at(10, 0)).expect("a sound disk");
        take(&mut core, rewound_while(state, end));
        core.run_housekeeping(NOW);
        assert_eq!(super::recoveries::reported(&core), expected, "{state:?}, to {end}");
    }
}

#[test]
fn the_old_log_of_a_damaged_copy_that_has_missed_the_rewind_of_a_resync_is_reported() {
    let (mut core, first) = (core(&MemStorage::new()), at(10, 0));
    write(&core, first);
    let (mut log, _) = core.data.open_partition(first.topic.0, 0, LogConfig::default()).expect("a whole log");
    log.set_aside_for_copy(0, 4).expect("room");
    log.close_clean().expect("a sound disk");
    crate::partition::damaged_logs::set_aside(&core.data, first).expect("a sound disk");
    take(&mut core, rewound_while(LinkState::Resyncing, 0));
    core.run_housekeeping(NOW);
    let reported = core.data.storage().list(&set_aside::acknowledged_dir(&core.data)).expect("lists");
    assert!(reported.iter().any(|entry| entry.name.ends_with(set_aside::MOVED)));
}

#[test]
fn a_replica_that_is_moved_away_before_the_rewind_of_a_resync_reports_what_that_would_remove() {
    let moved = at(10, 0);
    for (state, end, expected) in
        [(LinkState::Resyncing, 0, 1), (LinkState::Resyncing, 1, 0), (LinkState::Mirroring, 0, 0)]
    {
        for op in [Op::Remove(moved), Op::SetAside(moved)] {
            let (mut core, image) = (core(&MemStorage::new()), rewound_while(state, end));
            super::recoveries::find(&mut core, moved);
            take(&mut core, image);
            core.carry_out(op, EPOCH, NOW).expect("a sound disk");
            assert_eq!(super::recoveries::reported(&core), expected, "{state:?}, to {end}");
        }
    }
}

#[test]
fn a_mirror_is_trimmed_by_its_link_and_not_by_clients() {
    let (mut core, first, absent) = (core(&MemStorage::new()), at(10, 0), at(11, 0));
    take(&mut core, mirror());
    core.finish_turn(LEASED);
    core.delete_records(first, RequestId(1), None, NOW.at + 100, LEASED);
    assert_eq!(core.io.deletes, [Err(ErrorCode::ReadOnlyMirror)]);
    assert_eq!(core.trim(&[(first, 100)], None, LEASED), Ok(()));
    assert_eq!(core.trim(&[(absent, 1), (first, 1)], None, LEASED), Err((absent, ErrorCode::UnknownTopic)));
    let found = core.find_ends(&mut vec![EndSearch::new(first, 0)], LEASED).expect("it is led here");
    assert_eq!(found.iter().map(|found| found.end).collect::<Vec<_>>(), [7]);
    let (_, state) = core.offset_for(first, OffsetQuestion::Earliest, Some(LeaderEpoch(99)), LEASED);
    assert_eq!((state.leader_epoch, state.log_start), (LeaderEpoch(3), 7));
}

#[test]
fn idle_partitions_are_not_visited_but_a_change_or_the_end_of_the_lease_shows_at_once() {
    let (mut core, mut image) = (core(&MemStorage::new()), mirror());
    take(&mut core, image.clone());
    (0..PARTITIONS).for_each(|_| _ = core.finish_turn(LEASED));
    core.run_housekeeping(LEASED);
    assert_eq!(core.partitions.measure_next(None, NOW.at), None);
    assert_eq!(surveyed(&core, LEASED), [(7, 1); PARTITIONS as usize]);
    assert_eq!(surveyed(&core, NOW), []);
    let before = core.led_logs(LINK, LEASED);
    core.keep_stored(HistoryId(Uuid::nil()), &[(at(10, 3), Default::default())]);
    assert!(Arc::ptr_eq(&before[0].1, &core.led_logs(LINK, LEASED)[0].1));
    core.withdraw(at(10, 3), LEASED);
    assert_eq!(surveyed(&core, LEASED).len(), PARTITIONS as usize - 1);
    assert_eq!(core.partitions.measure_next(None, NOW.at), Some((at(10, 3), None)));
    let partitions = vec![RewoundPartition { partition: 0, rewind: Rewind { number: 2, to: RewindTo::Empty(9) } }];
    image.fold(&Fact::PartitionsRewound(PartitionsRewound { topic: at(10, 0).topic, partitions }));
    take(&mut core, image);
    core.finish_turn(LEASED);
    assert_eq!(surveyed(&core, LEASED)[0], (9, 2));
}

#[test]
fn a_link_can_finish_a_trim_at_its_new_owner_but_not_at_a_fenced_one() {
    let (mut core, mut image, first) = (core(&MemStorage::new()), mirror(), at(10, 0));
    for (state, expected) in [(LinkState::Owning, Ok(())), (LinkState::Fenced, Err((first, ErrorCode::WrongLinkState)))]
    {
        let link = image.links.get(LINK).expect("it has the link").clone();
        image.fold(&Fact::LinkSet(Link { state, step: link.step + 1, ..link }));
        image.batch_no = image.batch_no.next();
        take(&mut core, image.clone());
        (0..PARTITIONS).for_each(|_| _ = core.finish_turn(LEASED));
        assert_eq!(core.trim(&[(first, 100)], None, LEASED), expected);
    }
}

#[test]
fn a_trim_that_arrives_a_switchover_late_is_refused() {
    let (mut core, mut image, first) = (core(&MemStorage::new()), mirror(), at(10, 0));
    let link = image.links.get(LINK).expect("it has the link").clone();
    for (state, turn, step) in [(LinkState::Owning, 2, 2), (LinkState::Fenced, 2, 3), (link.state, 3, 4)] {
        image.fold(&Fact::LinkSet(Link { state, turn, step, ..link.clone() }));
        image.batch_no = image.batch_no.next();
        take(&mut core, image.clone());
        (0..PARTITIONS).for_each(|_| _ = core.finish_turn(LEASED));
    }
    assert_eq!(core.trim(&[(first, 100)], Some(2), LEASED), Err((first, ErrorCode::WrongLinkState)));
    assert_eq!(core.trim(&[(first, 100)], Some(3), LEASED), Ok(()));
}

#[test]
fn a_link_does_not_trim_what_the_owner_has_written_itself() {
    let (mut core, mut image, first) = (core(&MemStorage::new()), mirror(), at(10, 0));
    let link = image.links.get(LINK).expect("it has the link").clone();
    image.fold(&Fact::LinkSet(Link { state: LinkState::Owning, step: 2, ..link }));
    let (resource, key, value) = (ConfigResource::Topic(first.topic), "flush.policy".to_owned(), "os".to_owned());
    image.fold(&Fact::ConfigSet(ConfigSet { resource, key, value }));
    // Outside the link, a write needs no permit.
    for link in [None, Some(LINK)] {
        image.fold(&Fact::TopicLinked(TopicLinked { topic: first.topic, link }));
        image.batch_no = image.batch_no.next();
        take(&mut core, image.clone());
        (0..PARTITIONS).for_each(|_| _ = core.finish_turn(LEASED));
        if link.is_none() {
            produce_one(&mut core, first);
            let instance = core.partition(first).expect("it is placed here").instance();
            for entry in [RegistryEntry::Directory, RegistryEntry::Policy(FlushPolicy::Os)] {
                core.saved(instance, entry, LEASED);
            }
            core.finish_turn(LEASED);
        }
    }
    assert_eq!(core.trim(&[(first, 100)], None, LEASED), Ok(()));
    let log = core.survey(LINK, LEASED).remove(0).partitions.remove(0);
    assert_eq!((log.end.map(|end| end.log_start..end.high_watermark), log.own_start), (Some(7..8), Some(7)));
}
