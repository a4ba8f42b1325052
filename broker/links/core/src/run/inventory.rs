//! The link's inventory in `__links`: what a mirror has taken from its source, as far as the metadata does not show it.
//!
//! It has a row for each copied right, and one for each topic with changes that wait or with inherited configs. A mirror sets those
//! on the topic, so that its own defaults cannot delete the copy. Once it is the owner, the topic inherits them again.
//!
//! Invariants: a right has its row before it is copied. A topic inherits a config again only once the cluster has had the same value, so
//! no switch by itself changes how long records are kept.

use bytes::Bytes;
use protocol::ids::{BatchNo, TopicId};
use protocol::metadata::configs::definition;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{ConfigEntry, InheritConfigs, InheritedConfig, change_link_request::Change};
use protocol::rpc::pb::link::v1::Catalog;
use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::{Follower, own_configs, set_hash};
use crate::context::{Cx, Moment};
use crate::lane::Lane;
use crate::limits::CONFIGS_PER_COMMAND;
use crate::store::Kind;
use crate::stored::{ConfigWait, InventoryRow};

/// Begins the name of a topic's row.
const TOPIC: u8 = b't';

type TopicRows = BTreeMap<TopicId, InventoryRow>;

fn name(letter: u8, id: &[u8]) -> Bytes {
    [&[letter][..], id].concat().into()
}

fn topic_rows(cx: &Cx) -> TopicRows {
    let rows = cx.store.named(Kind::Inventory, cx.link.id).into_iter();
    rows.filter_map(|(name, row)| Some((topic_id(name.strip_prefix(&[TOPIC])?).ok()?, row))).collect()
}

fn write(cx: &mut Cx, topics: TopicRows, rights: Vec<Bytes>) {
    let topics = topics.into_iter().filter(|(_, row)| *row != InventoryRow::default());
    let topics = topics.map(|(id, row)| (name(TOPIC, id.0.as_bytes()), row));
    let rows = topics.chain(rights.into_iter().map(|name| (name, InventoryRow::default()))).collect();
    cx.store.replace_all(cx.out, (Kind::Inventory, cx.link.id), &rows);
}

/// A follower that knows what those of earlier coordinators did.
pub(super) fn load(cx: &Cx) -> Follower {
    let (mut follower, rows) = (Follower::default(), cx.store.named::<InventoryRow>(Kind::Inventory, cx.link.id));
    for (letter, seen) in follower.seen.kinds() {
        let stored = rows.iter().filter_map(|(name, _)| name.strip_prefix(&[letter])?.try_into().ok());
        seen.extend(stored.map(u64::from_be_bytes));
    }
    for (id, row) in topic_rows(cx) {
        let read = |wait: ConfigWait| {
            Some(((id, definition(&wait.key)?.key), (wait.value, Moment::of_wall(wait.since_wall, cx.now))))
        };
        follower.waits.extend(row.waits.into_iter().filter_map(read));
    }
    follower
}

/// Stores what a mirror's follower knows after a comparison with this catalog.
pub(super) fn save(cx: &mut Cx, follower: &mut Follower, catalog: &Catalog) {
    if !cx.image.cluster.allows(Feature::LinkInventory) {
        return;
    }
    let (stored, mut topics) = (topic_rows(cx), TopicRows::new());
    for ((id, key), (value, since)) in &follower.waits {
        let known = stored.get(id).and_then(|row| row.waits.iter().find(|old| old.key == *key && old.value == *value));
        let since_wall = known.map_or(cx.now.wall.saturating_sub_unsigned(since.age(cx.now)), |old| old.since_wall);
        topics.entry(*id).or_default().waits.push(ConfigWait {
            key: (*key).to_owned(),
            value: value.clone(),
            since_wall,
        });
    }
    for topic in catalog.topics.iter().filter(|_| catalog.lists_own_configs) {
        let Some(id) = topic_id(&topic.topic_id).ok().filter(|id| is_linked(cx, *id)) else { continue };
        let inherited = own_configs(cx.image, id).filter(|(key, _)| {
            !topic.own_configs.iter().any(|own| own == key) && !follower.waits.contains_key(&(id, key))
        });
        let inherited = inherited.map(|(key, value)| ConfigEntry { key: key.to_owned(), value: value.to_owned() });
        topics.entry(id).or_default().inherited = inherited.collect();
    }
    let mut rights = Vec::new();
    for (letter, seen) in follower.seen.kinds() {
        rights.extend(seen.iter().map(|fingerprint| name(letter, &fingerprint.to_be_bytes())));
    }
    write(cx, topics, rights);
}

fn is_linked(cx: &Cx, topic: TopicId) -> bool {
    cx.image.links.of_topic(topic).is_some_and(|of| of.id == cx.link.id)
}

/// Whether the topic still has the value that the link has set.
fn is_set(image: &MetadataImage, topic: TopicId, config: &ConfigEntry) -> bool {
    image.configs.get(ConfigResource::Topic(topic), &config.key) == Some(config.value.as_str())
}

fn is_cluster_value(image: &MetadataImage, config: &ConfigEntry) -> bool {
    let value = image.configs.get(ConfigResource::Cluster, &config.key);
    value.or_else(|| Some(definition(&config.key)?.default)) == Some(config.value.as_str())
}

/// Keeps an owner's catalog from passing what the link has set for the operator's choice.
pub(super) fn mark_inherited(cx: &Cx, catalog: &mut Catalog) {
    let rows = topic_rows(cx);
    if rows.is_empty() {
        return;
    }
    for topic in &mut catalog.topics {
        let Some((id, row)) = topic_id(&topic.topic_id).ok().and_then(|id| rows.get_key_value(&id)) else { continue };
        topic.own_configs.retain(|key| !row.inherited.iter().any(|set| set.key == *key && is_set(cx.image, *id, set)));
    }
    set_hash(catalog);
}

/// At an owner: lets topics inherit again what the link has set on them.
#[derive(Debug, Default)]
pub(super) struct Inheriting {
    pub(super) lane: Lane,
    /// The image that the inventory was last compared with.
    compared: Option<BatchNo>,
    /// Topic, key and value of the configs to remove. They stay due if the cluster's value changes before that is done.
    due: BTreeSet<(TopicId, String, String)>,
}

impl Inheriting {
    pub(super) fn advance(&mut self, cx: &mut Cx) {
        if self.compared.replace(cx.image.batch_no) != Some(cx.image.batch_no) {
            self.compare(cx);
        }
        if !self.lane.is_ready(cx) {
            return;
        }
        let config = |(id, key, value)| InheritedConfig { topic_id: topic_id_bytes(id), key, value };
        let configs: Vec<_> = self.due.iter().take(CONFIGS_PER_COMMAND).cloned().map(config).collect();
        let change = (!configs.is_empty()).then_some(Change::InheritConfigs(InheritConfigs { configs }));
        self.lane.submit(cx, change.into_iter().collect());
    }

    fn compare(&mut self, cx: &mut Cx) {
        let (mut rows, was_due) = (topic_rows(cx), std::mem::take(&mut self.due));
        for (id, row) in &mut rows {
            row.waits.clear();
            row.inherited.retain(|config| is_linked(cx, *id) && is_set(cx.image, *id, config));
            for config in &row.inherited {
                let entry = (*id, config.key.clone(), config.value.clone());
                if was_due.contains(&entry) || is_cluster_value(cx.image, config) {
                    self.due.insert(entry);
                }
            }
        }
        write(cx, rows, Vec::new());
    }
}
