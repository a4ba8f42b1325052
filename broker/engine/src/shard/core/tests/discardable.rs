//! The deleted topics that a shard offers for discarding, compared with what it does when they are discarded.

use super::recoveries::{find, recovered_image, reported};
use super::*;
use crate::partition::unconfirmed::mark;
use protocol::metadata::features::Feature;
use protocol::metadata::record::TopicDiscarded;

fn placed() -> TopicPartition {
    at(10, 2)
}

fn deleted(mut image: MetadataImage) -> MetadataImage {
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: placed().topic, at_ms: 1 }));
    image
}

/// What the shard names while its disk is short of room.
fn offered(core: &mut Core) -> Option<Vec<TopicId>> {
    core.io.is_full = true;
    core.report_discardable(core.housekeeping.discardable_at);
    core.io.is_full = false;
    core.io.discardable.as_ref().map(|topics| topics.iter().map(|topic| topic.id).collect())
}

#[test]
fn a_deleted_topic_is_offered_exactly_if_discarding_it_deletes_its_log() {
    let lossless = recovered_image(Some(LeaderEpoch(0)));
    for (image, is_marked, makes_room) in
        [(image(), false, true), (image(), true, false), (recovered_image(None), false, false), (lossless, false, true)]
    {
        let (mut core, mut image) = (core(&MemStorage::new()), deleted(image));
        find(&mut core, placed());
        if is_marked {
            mark(&core.data, &image, ME).expect("room");
        }
        take(&mut core, image.clone());
        assert_eq!(offered(&mut core), Some(Vec::from_iter(makes_room.then_some(placed().topic))));
        assert!(core.image.topics.get(placed().topic).is_some_and(|topic| topic.is_restorable()));
        image.fold(&Fact::TopicDiscarded(TopicDiscarded { topic: placed().topic }));
        take(&mut core, image);
        assert_eq!(core.data.removed().expect("lists").len(), usize::from(makes_room));
        assert_eq!(offered(&mut core), Some(Vec::new()));
    }
}

#[test]
fn an_old_log_whose_copy_has_not_begun_is_offered_unless_it_would_be_kept() {
    for (image, makes_room) in [(image(), true), (recovered_image(None), false)] {
        let (mut core, mut image) = (core(&MemStorage::new()), deleted(image));
        find(&mut core, placed());
        core.recovered.get_mut(&placed()).expect("it was found").log.set_aside_for_copy(0, 4).expect("room");
        take(&mut core, image.clone());
        assert_eq!(offered(&mut core), Some(Vec::from_iter(makes_room.then_some(placed().topic))));
        image.fold(&Fact::TopicDiscarded(TopicDiscarded { topic: placed().topic }));
        take(&mut core, image);
        assert_eq!(reported(&core), u64::from(!makes_room));
    }
}

#[test]
fn a_kept_log_does_not_hide_one_that_would_be_deleted() {
    let mut core = core(&MemStorage::new());
    find(&mut core, placed());
    find(&mut core, at(10, 0));
    take(&mut core, deleted(image()));
    core.unconfirmed.insert(at(10, 0));
    assert_eq!(offered(&mut core), Some(vec![placed().topic]));
    core.unconfirmed.insert(placed());
    assert_eq!(offered(&mut core), Some(Vec::new()));
}

#[test]
fn a_topic_is_offered_at_a_version_that_can_only_purge_it() {
    let (mut core, mut image) = (core(&MemStorage::new()), deleted(image()));
    image.cluster.metadata_version = Feature::TopicRestore.since() - 1;
    find(&mut core, placed());
    take(&mut core, image);
    assert_eq!(offered(&mut core), Some(vec![placed().topic]));
}

#[test]
fn nothing_is_offered_before_the_first_plan_or_without_data_or_with_enough_room() {
    let mut core = core(&MemStorage::new());
    find(&mut core, at(12, 0));
    assert_eq!(offered(&mut core), None);
    take(&mut core, image());
    take(&mut core, deleted(image()));
    assert_eq!(offered(&mut core), Some(Vec::new()));
    core.run_housekeeping(NOW);
    assert_eq!(core.io.discardable, None);
}

#[test]
fn a_shard_without_partitions_answers_before_the_disk_is_short() {
    let mut core = core(&MemStorage::new());
    core.run_housekeeping(NOW);
    assert_eq!(core.io.discardable, Some(Vec::new()));
}
