//! The finding about areas in `leader.locality` that have no broker. The setting takes them, because their brokers may be yet to come, so a
//! misspelt one would otherwise go unnoticed.

use super::finding::{Finding, Kind};
use crate::decide::limits::HEALTH_NAMED_MAX;
use crate::decide::text::some_of;
use protocol::metadata::configs::LEADER_LOCALITY;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use std::collections::BTreeMap;

pub(super) fn finding(image: &MetadataImage) -> Option<Finding> {
    let live = image.topics.iter().filter(|topic| topic.is_live());
    let topics = live.map(|topic| (ConfigResource::Topic(topic.id), Some(topic.name.as_str())));
    // Each area, with the first topic that names it. None stands for the cluster.
    let mut areas: BTreeMap<&str, Option<&str>> = BTreeMap::new();
    for (resource, name) in std::iter::once((ConfigResource::Cluster, None)).chain(topics) {
        let list = image.configs.get(resource, LEADER_LOCALITY).unwrap_or_default();
        for area in list.split(',').filter(|area| !area.is_empty()) {
            areas.entry(area).or_insert(name);
        }
    }
    areas.retain(|area, _| !image.brokers.iter().any(|broker| broker.locality.is_within(area)));
    let scope = areas.values().next()?.map(|name| format!("--topic {name} ")).unwrap_or_default();
    let named: Vec<_> = areas.keys().take(HEALTH_NAMED_MAX).map(|area| (*area).to_owned()).collect();
    Some(Finding {
        why: "no broker's locality begins with that; an area is written as region, region/dc or region/dc/rack"
            .to_owned(),
        cost: "leaders are placed as if it were not named".to_owned(),
        next: format!("add brokers there, or `seawall config set {scope}{LEADER_LOCALITY}=AREA`"),
        ..Finding::new(Kind::LeaderAreaEmpty, format!("`{LEADER_LOCALITY}` names {}", some_of(&named, areas.len())))
    })
}

#[cfg(test)]
mod tests {
    use crate::decide::tests::scene::*;

    #[test]
    fn an_area_without_brokers_is_noted() {
        let mut scene = Scene::at(&THREE_SITES);
        scene.topic("good", &[1, 2, 3], &[("leader.locality", "eu/dc2,eu")]);
        assert!(scene.findings("leader-area-empty").is_empty());
        scene.topic("typo", &[1, 2, 3], &[("leader.locality", "dc2,eu/dc1,eu/dc7")]);
        let found = scene.findings("leader-area-empty");
        assert_eq!(found[0].what, "`leader.locality` names dc2, eu/dc7");
        assert!(found[0].next.contains("--topic typo"), "{}", found[0].next);
    }
}
