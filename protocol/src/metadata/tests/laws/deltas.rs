//! Deltas name everything that differs between two images.

use super::histories;
use crate::ids::TopicPartition;
use crate::metadata::delta::Delta;
use crate::metadata::image::MetadataImage;
use crate::testing::applied;
use std::collections::BTreeSet;

fn partitions(image: &MetadataImage) -> BTreeSet<TopicPartition> {
    let of = |t: &crate::metadata::topics::Topic| {
        let id = t.id;
        (0u32..)
            .zip(t.partitions.iter())
            .map(move |(partition, _)| TopicPartition { topic: id, partition })
            .collect::<Vec<_>>()
    };
    image.topics.iter().flat_map(of).collect()
}

/// What differs between two images, found by comparing everything.
fn differences(old: &MetadataImage, new: &MetadataImage) -> Delta {
    let (cluster, access) = (old.cluster != new.cluster, old.access != new.access);
    let mut delta = Delta {
        cluster,
        access,
        group_configs: old.group_configs != new.group_configs,
        links: old.links != new.links,
        backup: old.backup != new.backup,
        ..Delta::default()
    };
    for (resource, key, value) in old.configs.iter().chain(new.configs.iter()) {
        if [old, new].iter().any(|image| image.configs.get(resource, key) != Some(value)) {
            delta.configs.insert(resource);
        }
    }
    for id in old.brokers.iter().chain(new.brokers.iter()).map(|b| b.id) {
        if old.brokers.get(id) != new.brokers.get(id) {
            delta.brokers.insert(id);
        }
    }
    let state =
        |i: &MetadataImage, t| i.topics.get(t).map(|t| (t.state, t.replication_factor, t.follows_goal, t.name.clone()));
    for id in old.topics.iter().chain(new.topics.iter()).map(|t| t.id) {
        if state(old, id) != state(new, id) || old.backup.restoring.get(&id) != new.backup.restoring.get(&id) {
            delta.topics.insert(id);
        }
    }
    for at in partitions(old).union(&partitions(new)) {
        let unlike = old.topics.partition(*at) != new.topics.partition(*at)
            || old.topics.last_unclean(*at) != new.topics.last_unclean(*at)
            || old.links.foreign_log(*at) != new.links.foreign_log(*at)
            || old.links.of_topic(at.topic) != new.links.of_topic(at.topic)
            || old.backup.for_replicas() != new.backup.for_replicas();
        if unlike || delta.topics.contains(&at.topic) {
            delta.partitions.insert(*at);
        }
    }
    delta
}

fn covers(wide: &Delta, narrow: &Delta) -> bool {
    wide.cluster >= narrow.cluster
        && wide.access >= narrow.access
        && wide.links >= narrow.links
        && wide.backup >= narrow.backup
        && wide.configs.is_superset(&narrow.configs)
        && wide.brokers.is_superset(&narrow.brokers)
        && wide.topics.is_superset(&narrow.topics)
        && wide.partitions.is_superset(&narrow.partitions)
}

#[test]
fn between_names_exactly_the_differences_and_batches_touch_all_of_them() {
    histories(5, |history| {
        let to = history.rng.below(history.images.len());
        let from = history.rng.below(to + 1);
        let (old, new) = (&history.images[from], &history.images[to]);
        let between = Delta::between(old, new);
        assert_eq!(between, differences(old, new), "seed {}", history.seed);
        let (_, touched) = applied(old, &history.facts[from..to]);
        assert!(covers(&touched, &between), "seed {}: {touched:?} misses some of {between:?}", history.seed);
        assert!(Delta::between(old, old).is_empty());
    });
}

#[test]
fn the_difference_of_two_images_does_not_depend_on_their_order() {
    histories(6, |history| {
        let (a, b) = (history.rng.below(history.images.len()), history.rng.below(history.images.len()));
        let (old, new) = (&history.images[a], &history.images[b]);
        let (there, back) = (Delta::between(old, new), Delta::between(new, old));
        assert_eq!(there, back, "seed {}", history.seed);
    });
}
