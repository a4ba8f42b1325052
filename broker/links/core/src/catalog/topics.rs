//! The difference between the topics of a catalog and those of the mirror.
//!
//! A mirror topic is deleted only if the source names its id as deleted, which for Kafka takes `link.follow.kafka.deletions`. Mere
//! absence deletes nothing, because a lost ACL or lost metadata look the same. A topic outside the link is never touched.

use super::configs::{self, Round, Waits, own_configs};
use super::findings::{Findings, Kind, shown};
use crate::context::topics_of;
use crate::limits::MIRROR_TOPIC_PARTITIONS_MAX;
use protocol::ids::{TopicId, TopicPartition};
use protocol::limits::{LINK_EPOCH_GAP, LINKED_EPOCH_MAX};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::{Link, Terms};
use protocol::metadata::names;
use protocol::metadata::topics::Topic;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::change_link_request::Change;
use protocol::rpc::pb::admin::v1::{DeleteMirror, MirrorTopic};
use protocol::rpc::pb::link::v1::{Catalog, CatalogTopic};
use std::collections::{BTreeMap, BTreeSet};

/// One of this cluster's topics, as the other one is told of it.
pub(crate) fn listed(image: &MetadataImage, topic: &Topic) -> CatalogTopic {
    CatalogTopic {
        topic_id: topic_id_bytes(topic.id),
        name: topic.name.clone(),
        leader_epochs: topic.partitions.iter().map(|partition| partition.leader_epoch.0).collect(),
        configs: configs::listed(image, topic.id),
        created_ms: topic.created_ms,
        restored_below: image.restored_epochs(topic),
        renamed_below: image.renamed_epochs(topic),
        own_configs: own_configs(image, topic.id).map(|(key, _)| key.to_owned()).collect(),
    }
}

/// The command by which an owner creates a topic of the former one.
pub(crate) fn recreation(image: &MetadataImage, topic: &CatalogTopic) -> Option<Change> {
    let (id, mut round) = (check(topic).ok()?, Round::new(image, Waits::default(), 0));
    let configs = round.changes(image, (id, topic), false, &mut Findings::default());
    let (name, source_epochs) = (topic.name.clone(), topic.leader_epochs.clone());
    let (topic_id, restored_below, renamed_below) = (topic_id_bytes(id), Vec::new(), Vec::new());
    Some(Change::RecreateTopic(MirrorTopic { topic_id, name, source_epochs, configs, restored_below, renamed_below }))
}

/// The id of a topic that can be mirrored, or why it cannot.
pub(crate) fn check(topic: &CatalogTopic) -> Result<TopicId, String> {
    names::check(&topic.name).map_err(|error| error.message)?;
    let id = topic_id(&topic.topic_id).ok().filter(|id| !id.0.is_nil()).ok_or("the source gives it no id")?;
    let count = topic.leader_epochs.len();
    if !(1..=MIRROR_TOPIC_PARTITIONS_MAX).contains(&count) {
        return Err(format!("it has {count} partitions, allowed: 1 to {MIRROR_TOPIC_PARTITIONS_MAX}"));
    }
    let most = LINKED_EPOCH_MAX - LINK_EPOCH_GAP;
    match topic.leader_epochs.iter().find(|epoch| **epoch > most) {
        Some(epoch) => Err(format!("it has leader epoch {epoch}, allowed: at most {most}")),
        None => Ok(id),
    }
}

/// The topics of a catalog that the terms select and that can be mirrored. The source may know other terms than this cluster.
pub(crate) fn usable<'c>(
    terms: &Terms,
    catalog: &'c Catalog,
    findings: &mut Findings,
) -> Vec<(TopicId, &'c CatalogTopic)> {
    let (mut ids, mut names, mut found) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for topic in catalog.topics.iter().filter(|topic| terms.selects_topic(&topic.name)) {
        let reason = match check(topic) {
            Ok(id) if ids.insert(id) && names.insert(&topic.name) => {
                found.push((id, topic));
                continue;
            }
            Ok(_) => "the source lists its name or id twice".to_owned(),
            Err(reason) => reason,
        };
        findings.add(Kind::UnusableTopic, &format!("topic {}", topic.name), &reason);
    }
    found
}

/// Finds what a link that does not exist yet could not copy of these topics.
pub(crate) fn judge(
    image: &MetadataImage,
    terms: &Terms,
    topics: &[(TopicId, &CatalogTopic)],
    findings: &mut Findings,
) {
    for local in image.topics.iter().filter(|local| local.is_live() && terms.selects_topic(&local.name)) {
        let what = "this cluster has a topic of that name, and a link never adopts one";
        findings.add(Kind::Clash, &format!("topic {}", local.name), what);
    }
    for (id, topic) in topics {
        if let Some(local) = image.topics.get(*id).filter(|local| local.is_live() && !terms.selects_topic(&local.name))
        {
            note_same_id(local, topic, findings);
        }
        if topic.configs.is_empty() {
            note_unknown_configs(topic, findings);
        } else {
            configs::read(*id, topic, findings);
        }
    }
}

/// With this cluster's defaults, retention could delete records that the source keeps.
fn note_unknown_configs(topic: &CatalogTopic, findings: &mut Findings) {
    let what = "it is not copied until the source shows its configs, for which the link's login needs DescribeConfigs";
    findings.add(Kind::UnusableTopic, &format!("topic {}", topic.name), what);
}

fn note_same_id(local: &Topic, topic: &CatalogTopic, findings: &mut Findings) {
    let what =
        format!("it is not copied, because topic {} of this cluster has its id and is not in the link", local.name);
    findings.add(Kind::Clash, &format!("topic {}", topic.name), &what);
}

fn names_by_id(catalog: &Catalog) -> BTreeMap<TopicId, &String> {
    catalog.topics.iter().filter_map(|topic| Some((topic_id(&topic.topic_id).ok()?, &topic.name))).collect()
}

/// The names of the mirror's topics that the source does not list, or lists under another name. Its ACLs for these names are not about them.
pub(super) fn unlisted<'i>(image: &'i MetadataImage, link: &Link, catalog: &Catalog) -> Vec<&'i str> {
    let listed = names_by_id(catalog);
    let absent = topics_of(image, link.id).filter(|topic| listed.get(&topic.id) != Some(&&topic.name));
    absent.map(|topic| topic.name.as_str()).collect()
}

/// Names the first copy that the source has restored under another name, and that has not followed yet.
pub(crate) fn misnamed(image: &MetadataImage, link: &Link, catalog: Option<&Catalog>) -> Option<String> {
    let listed = names_by_id(catalog?);
    let renamed = |topic: &Topic| listed.get(&topic.id).copied().filter(|name| **name != topic.name);
    let mut all = topics_of(image, link.id).filter_map(|topic| Some((&topic.name, renamed(topic)?)));
    let (here, there) = all.next()?;
    let more = match all.count() {
        0 => String::new(),
        count => format!(", and {count} more differ in their names"),
    };
    Some(format!("topic {here} is a copy of what the source now calls {}{more}", shown(there)))
}

/// Whether copies have taken each other's names at the source, beginning with this one. None of them can then be renamed first.
fn is_in_ring_of_names(image: &MetadataImage, listed: &BTreeMap<TopicId, &String>, first: TopicId) -> bool {
    let link_of = |id: TopicId| image.links.of_topic(id).map(|link| link.id);
    let holder = |id: &TopicId| {
        let holder = image.topics.by_name(listed.get(id)?)?.id;
        (holder != *id && link_of(holder) == link_of(first)).then_some(holder)
    };
    std::iter::successors(holder(&first), holder).take(listed.len()).any(|id| id == first)
}

/// The changes that bring the link's topics in line with the catalog.
pub(super) fn changes(
    image: &MetadataImage,
    link: &Link,
    catalog: &Catalog,
    round: &mut Round,
    findings: &mut Findings,
) -> Vec<Change> {
    let is_linked = |topic: &Topic| image.links.of_topic(topic.id).is_some_and(|own| own.id == link.id);
    let deleted: BTreeSet<TopicId> = catalog.deleted_topics.iter().filter_map(|id| topic_id(id).ok()).collect();
    let (mut changes, mut replaced, listed) = (Vec::new(), BTreeSet::new(), names_by_id(catalog));
    for (id, topic) in usable(&link.terms, catalog, findings) {
        let namesake = image.topics.by_name(&topic.name).filter(|local| local.id != id);
        match (namesake, image.topics.get(id).filter(|local| local.is_live() && !is_linked(local))) {
            (Some(local), _) if !is_linked(local) => {
                let what = "it is not copied, because this cluster has another topic of that name";
                findings.add(Kind::Clash, &format!("topic {}", topic.name), what);
            }
            (_, Some(local)) => note_same_id(local, topic, findings),
            // A former owner may have created its topic while it was disconnected, or a recovery at the source has lost it.
            (Some(local), None) if !deleted.contains(&local.id) && !is_in_ring_of_names(image, &listed, id) => {
                let what = "it is not copied, because the link has another topic of that name here, which the source is not known to have deleted";
                findings.add(Kind::Clash, &format!("topic {}", topic.name), what);
            }
            // It was created anew, or has swapped names. The new one is mirrored once the name is free.
            (Some(local), None) => _ = replaced.insert(local.id),
            (None, None) => changes.extend(mirror(image, (id, topic), round, findings)),
        }
    }
    for local in image.links.topics_of(link.id).filter_map(|id| image.topics.get(id)) {
        if replaced.contains(&local.id) || (deleted.contains(&local.id) && !listed.contains_key(&local.id)) {
            changes.push(Change::DeleteMirror(DeleteMirror { topic_id: topic_id_bytes(local.id) }));
        } else if !listed.contains_key(&local.id) {
            findings.add(Kind::MissingTopic, &format!("topic {}", local.name), "the source does not list it");
        }
    }
    changes
}

/// Lists the mirror topics that are deleted and can still be restored.
pub(super) fn note_restorable(image: &MetadataImage, link: &Link, round: &mut Round) {
    let was_mirrored =
        |topic: &&Topic| image.links.foreign_log(TopicPartition { topic: topic.id, partition: 0 }).own_from.0 > 0;
    let kept = image.topics.deleted().filter(|topic| topic.is_restorable() && link.terms.selects_topic(&topic.name));
    for topic in kept.filter(was_mirrored) {
        round.note_delay(|| {
            format!("topic {} ({}) is deleted, and its copy can still be restored", topic.name, topic.id)
        });
    }
}

/// None: the mirror topic is as it should be.
fn mirror(
    image: &MetadataImage,
    (id, topic): (TopicId, &CatalogTopic),
    round: &mut Round,
    findings: &mut Findings,
) -> Option<Change> {
    let local = image.topics.get(id).filter(|local| local.is_live() || local.is_restorable());
    if local.is_none() && topic.configs.is_empty() {
        note_unknown_configs(topic, findings);
        return None;
    }
    let configs = round.changes(image, (id, topic), local.is_some(), findings);
    let (here, there) = (local.map_or(0, |local| local.partitions.len()), topic.leader_epochs.len());
    if here > there {
        let what = format!("the source has {there} partitions, and this cluster has {here}");
        findings.add(Kind::MissingTopic, &format!("topic {}", topic.name), &what);
    }
    // A partition that does not exist yet has no gap at all.
    let lacks_gap = (0..).zip(&topic.leader_epochs).any(|(partition, epoch)| {
        image.links.foreign_log(TopicPartition { topic: id, partition }).raised_for(*epoch).is_some()
    });
    let exists = local.is_some_and(|local| local.is_live() && local.name == topic.name);
    let lacks_restore = image.restore_to_mirror(id, &topic.restored_below, &topic.leader_epochs).is_some();
    let lacks_rename = image.rename_to_mirror(id, &topic.renamed_below, &topic.leader_epochs).is_some();
    (!exists || lacks_gap || lacks_restore || lacks_rename || !configs.is_empty()).then(|| {
        let (name, source_epochs) = (topic.name.clone(), topic.leader_epochs.clone());
        let (restored_below, renamed_below) = (topic.restored_below.clone(), topic.renamed_below.clone());
        Change::MirrorTopic(MirrorTopic {
            topic_id: topic_id_bytes(id),
            name,
            source_epochs,
            configs,
            restored_below,
            renamed_below,
        })
    })
}
