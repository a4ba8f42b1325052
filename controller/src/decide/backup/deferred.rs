//! Gives topics and the cluster the replicas and settings for which a restore had too few brokers.
//!
//! Each is decided as the operator's command would be, and leaves its list when either of them sets it. It never lowers a replication
//! factor, and never applies a setting under which a partition would refuse writes.

use crate::decide::batch::check_size;
use crate::decide::changes::Work;
use crate::decide::limits::{DEFERRED_CHECK_MS, DEFERRED_TOPICS_MAX, DRAIN_MOVES_MAX, REPLICATION_CHECK_MS};
use crate::decide::replicas::{moves, placement, replication};
use crate::decide::resources::{configs, topics};
use crate::decide::survival::{goal_settings, goals};
use protocol::metadata::configs::LEADER_LOCALITY;
use protocol::metadata::configs::deferred::{OF_CLUSTER, OF_TOPIC, REPLICAS, parse, text};
use protocol::metadata::draft::Draft;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::metadata::topics::{Partition, Topic};
use protocol::rpc::pb::admin::v1 as wire;

fn list_key(resource: ConfigResource) -> &'static str {
    if resource == ConfigResource::Cluster { OF_CLUSTER } else { OF_TOPIC }
}

/// Takes a key off the list of its resource.
pub(crate) fn forget(draft: &mut Draft<MetadataImage>, resource: ConfigResource, key: &str) {
    let mut values = parse(draft.state().configs.get(resource, list_key(resource)).unwrap_or_default());
    if values.remove(key).is_some() {
        let rest = (!values.is_empty()).then(|| text(&values));
        configs::push(draft, resource, [(list_key(resource).to_owned(), rest)].into_iter().collect());
    }
}

/// Tries the next few lists. A restore that is under way has planned its topics with the present settings, so it waits for that.
pub(in crate::decide) fn apply(work: &mut Work<'_>) {
    let (progress, now) = (&mut work.sessions.progress, work.now.mono);
    if now < progress.deferred_check_at || work.draft.state().backup.running_restore().is_some() {
        return;
    }
    let image = work.draft.state().clone();
    let lists = image.configs.iter().filter(|(resource, key, _)| *key == list_key(*resource));
    let lists: Vec<_> = lists.skip(progress.deferred_passed).take(DEFERRED_TOPICS_MAX).collect();
    (progress.deferred_passed, progress.deferred_check_at) = match lists.len() {
        DEFERRED_TOPICS_MAX => (progress.deferred_passed + lists.len(), now + REPLICATION_CHECK_MS),
        _ => (0, now + DEFERRED_CHECK_MS),
    };
    for (resource, _, list) in lists {
        for (key, value) in parse(list) {
            if !work.budget.is_spent()
                && has_brokers_for(&image, key, value)
                && let Some(draft) = attempt(work, resource, key, value)
                && check_size(draft.facts()).is_ok()
            {
                *work.draft = draft;
                goal_settings::schedule_work(work.sessions, key);
            }
        }
    }
}

/// For the values that an operator may set ahead of their brokers.
fn has_brokers_for(image: &MetadataImage, key: &str, value: &str) -> bool {
    let mut brokers = image.brokers.iter().filter(|broker| topics::takes_replicas(image, broker));
    let is_at_most = |count: usize| value.parse().is_ok_and(|number: usize| number <= count);
    match key {
        REPLICAS | goals::DEFAULT_FACTOR => is_at_most(brokers.count()),
        "min.insync.dcs" => {
            is_at_most(placement::coverage(image, &brokers.map(|broker| broker.id).collect::<Vec<_>>()))
        }
        LEADER_LOCALITY => brokers.any(|broker| value.split(',').any(|area| broker.locality.is_within(area))),
        _ => true,
    }
}

/// The draft with one deferred value. None: it has to wait.
fn attempt(work: &mut Work<'_>, resource: ConfigResource, key: &str, value: &str) -> Option<Draft<MetadataImage>> {
    let (before, mut draft) = (work.draft.state(), work.draft.clone());
    let (kind, topic) = match resource {
        ConfigResource::Topic(id) => {
            (wire::ResourceKind::ResourceTopic, Some(before.topics.get(id).filter(|it| it.is_live())?))
        }
        _ => (wire::ResourceKind::ResourceCluster, None),
    };
    let name = topic.map(|topic| topic.name.clone()).unwrap_or_default();
    if key == REPLICAS {
        let replicas: u32 = value.parse().ok()?;
        // Somebody has chosen the replicas by a reassignment.
        if topic?.partitions.iter().any(|it| it.own_factor.is_some() || replication::count(it) >= replicas as usize) {
            forget(&mut draft, resource, key);
            return Some(draft);
        }
        let request = wire::AlterReplicationRequest { topic: name, replicas, ..Default::default() };
        let has_room = moves::under_way(before) < DRAIN_MOVES_MAX;
        return (has_room && replication::alter(&mut draft, work.sessions, &request).is_ok()).then_some(draft);
    }
    let set = vec![wire::ConfigEntry { key: key.to_owned(), value: value.to_owned() }];
    let request = wire::AlterConfigsRequest { kind: kind.into(), name, set, ..Default::default() };
    configs::alter(&mut draft, work.sessions, work.now.mono, &request).ok()?;
    let after = draft.state();
    let takes_writes =
        |topic: &Topic| topic.partitions.iter().all(|it: &Partition| after.satisfies(topic, it, &it.isr));
    let is_safe = match topic {
        Some(topic) => configs::check_rule(after, topic).is_ok() && takes_writes(topic),
        None => before.topics.iter().filter(|topic| topic.is_live()).all(takes_writes),
    };
    is_safe.then_some(draft)
}
