//! Logs of a broker that has joined controllers without proof that they have not gone back.

use super::recoveries::{find, noticed, reported};
use super::*;
use crate::partition::notices::Kind;
use crate::partition::unconfirmed::{list, mark};
use crate::partition::{damaged_logs, moved_logs};
use protocol::metadata::features::Feature;
use protocol::metadata::record::TopicPurged;

/// The image has a replica of it on this broker.
fn placed() -> TopicPartition {
    at(10, 2)
}

fn deleted(mut image: MetadataImage) -> MetadataImage {
    image.fold(&Fact::TopicDeleted(TopicDeleted { topic: placed().topic, at_ms: 1 }));
    image
}

/// A shard that has found a log of this partition, and has joined controllers with this image.
fn joined(at: TopicPartition, image: MetadataImage) -> Core {
    let mut core = core(&MemStorage::new());
    find(&mut core, at);
    mark(&core.data, &image, ME).expect("room");
    take(&mut core, image);
    core.run_housekeeping(NOW);
    core
}

/// Purges the deleted topic. Returns how many records are reported, and how many logs are deleted.
fn purge(core: &mut Core, mut image: MetadataImage) -> (u64, usize) {
    image.fold(&Fact::TopicPurged(TopicPurged { topic: placed().topic }));
    core.planned = false;
    core.take_image(Arc::new(image), &Change { purged: [placed().topic].into(), ..Change::default() }, NOW);
    (reported(core), core.data.removed().expect("lists").len())
}

#[test]
fn the_purge_of_a_topic_whose_restore_may_be_lost_keeps_and_reports_its_logs() {
    for version in [Feature::DataCentreLoss.since() - 1, Feature::PurgedTopics.since()] {
        let mut image = deleted(image());
        image.cluster.metadata_version = version;
        let mut core = joined(placed(), image.clone());
        assert_eq!(reported(&core), 0, "the topic can still be restored");
        // As after a restart, only the disk knows.
        core.unconfirmed.clear();
        assert_eq!(purge(&mut core, image), (1, 0), "version {version}");
        assert_eq!(noticed(&core).pop().map(|(kind, _)| kind), Some(Kind::TopicPurged));
    }
}

#[test]
fn a_log_whose_move_may_be_lost_is_reported_and_no_leader_can_end_that() {
    let core = joined(at(10, 1), image());
    assert_eq!(noticed(&core).pop().map(|(kind, _)| kind), Some(Kind::Uncompared));
    assert!(moved_logs::list(&core.data).expect("lists").is_empty());
    assert!(list(&core.data).expect("lists").is_empty(), "the mark has gone with the log");
}

#[test]
fn no_leader_can_end_the_report_of_a_damaged_log_whose_move_may_be_lost() {
    let (mut core, moved) = (core(&MemStorage::new()), at(10, 1));
    write(&core, moved);
    damaged_logs::set_aside(&core.data, moved).expect("a sound disk");
    mark(&core.data, &image(), ME).expect("room");
    take(&mut core, image());
    core.run_housekeeping(NOW);
    assert_eq!(noticed(&core).pop().map(|(kind, _)| kind), Some(Kind::Uncompared));
    assert!(moved_logs::list(&core.data).expect("lists").is_empty());
}

#[test]
fn a_topic_that_is_deleted_after_the_broker_has_joined_is_purged_as_usual() {
    let mut core = joined(placed(), image());
    take(&mut core, deleted(image()));
    assert_eq!(purge(&mut core, deleted(image())), (0, 1));
}

#[test]
fn a_topic_that_is_restored_after_the_broker_has_joined_is_no_longer_in_doubt() {
    let mut core = joined(placed(), deleted(image()));
    take(&mut core, image());
    core.run_housekeeping(NOW);
    take(&mut core, deleted(image()));
    assert_eq!(purge(&mut core, deleted(image())), (0, 1));
}
