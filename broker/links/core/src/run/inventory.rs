//! The link's inventory in `__links`: what a mirror has taken from its source, as far as the metadata does not show it.
//!
//! It has a row for each copied right, and one for each topic with changes that wait or with inherited configs. A mirror sets those
//! on the topic, so that its own defaults cannot delete the copy. Once it is the owner, the topic inherits them again. After a
//! switchover the changes go on waiting. A failover drops them, since it may be meant to save the records from one.
//!
//! Invariants: a right has its row before it is copied. A topic inherits a config again only once the cluster has had the same value, so
//! no switch by itself changes how long records are kept.

use bytes::Bytes;
use protocol::ids::{BatchNo, Millis, TopicId};
use protocol::metadata::configs::definition;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::admin::v1::{ConfigEntry, InheritConfigs, InheritedConfig, change_link_request::Change};
use protocol::rpc::pb::link::v1::Catalog;
use protocol::rpc::pb::links::v1::SwitchKind;
use std::collections::BTreeMap;

use super::shared::Shared;
use crate::catalog::seen::Seen;
use crate::catalog::{Follower, Waits, own_configs};
use crate::context::{Cx, Moment, surely_since};
use crate::lane::Lane;
use crate::limits::{CONFIGS_PER_COMMAND, FINDINGS_LISTED_MAX};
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

fn right_names(cx: &Cx) -> Vec<Bytes> {
    let rows = cx.store.named::<InventoryRow>(Kind::Inventory, cx.link.id).into_iter();
    rows.map(|(name, _)| name).filter(|name| !name.starts_with(&[TOPIC])).collect()
}

fn write(cx: &mut Cx, topics: TopicRows, rights: impl IntoIterator<Item = Bytes>) {
    let topics = topics.into_iter().filter(|(_, row)| *row != InventoryRow::default());
    let topics = topics.map(|(id, row)| (name(TOPIC, id.0.as_bytes()), row));
    let rows = topics.chain(rights.into_iter().map(|name| (name, InventoryRow::default()))).collect();
    cx.store.replace_all(cx.out, (Kind::Inventory, cx.link.id), &rows);
}

/// A follower that knows what those of earlier coordinators did.
pub(super) fn load(cx: &Cx) -> Follower {
    let mut follower = Follower::default();
    follower.seen.add_named(&right_names(cx));
    for (id, row) in topic_rows(cx) {
        let read = |wait: ConfigWait| {
            let since = Moment::ago(surely_since(wait.since_wall, cx.now), cx.now);
            Some(((id, definition(&wait.key)?.key), (wait.value, since)))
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
        let since_wall = known.map_or(cx.now.latest.saturating_sub_unsigned(since.age(cx.now)), |old| old.since_wall);
        topics.entry(*id).or_default().waits.push(ConfigWait {
            key: (*key).to_owned(),
            value: value.clone(),
            since_wall,
            is_inherited: false,
        });
    }
    for topic in catalog.topics.iter().filter(|_| catalog.lists_own_configs) {
        let Some(id) = topic_id(&topic.topic_id).ok().filter(|id| is_linked(cx, *id)) else { continue };
        let inherited = own_configs(cx.image, id).filter(|(key, _)| {
            !topic.own_configs.iter().any(|own| own == key) && !follower.waits.contains_key(&(id, key))
        });
        let inherited = inherited.map(|(key, value)| ConfigEntry { key: key.to_owned(), value: value.to_owned() });
        let row = topics.entry(id).or_default();
        row.inherited = inherited.collect();
        row.waits.iter_mut().for_each(|wait| wait.is_inherited = !topic.own_configs.contains(&wait.key));
    }
    write(cx, topics, follower.seen.names());
}

fn is_linked(cx: &Cx, topic: TopicId) -> bool {
    cx.image.links.of_topic(topic).is_some_and(|of| of.id == cx.link.id)
}

/// The topic's own value, unless an operator has set it.
fn value_of_link<'i>(image: &'i MetadataImage, topic: TopicId, key: &str) -> Option<&'i str> {
    image.configs.get(ConfigResource::Topic(topic), key).filter(|_| !image.links.is_chosen(topic, key))
}

fn is_cluster_value(image: &MetadataImage, config: &ConfigEntry) -> bool {
    let value = image.configs.get(ConfigResource::Cluster, &config.key);
    value.or_else(|| Some(definition(&config.key)?.default)) == Some(config.value.as_str())
}

/// The rows that still hold at an owner. A change that has been made no longer waits.
fn rows_of_owner(cx: &Cx) -> TopicRows {
    let mut rows = topic_rows(cx);
    rows.retain(|id, _| is_linked(cx, *id));
    for (id, row) in &mut rows {
        let present = |key: &str| value_of_link(cx.image, *id, key);
        row.inherited.retain(|config| present(&config.key) == Some(config.value.as_str()));
        row.waits.retain(|wait| present(&wait.key).is_some());
        let made = row.waits.extract_if(.., |wait| present(&wait.key) == Some(wait.value.as_str()));
        let inherited = made.filter(|wait| wait.is_inherited);
        row.inherited.extend(inherited.map(|wait| ConfigEntry { key: wait.key, value: wait.value }));
    }
    rows
}

/// Makes an owner's catalog show what operators have chosen instead of what the link has set, and which copied rights are gone.
pub(super) fn amend(cx: &Cx, catalog: &mut Catalog) {
    let rows = rows_of_owner(cx);
    for topic in &mut catalog.topics {
        let Some(row) = topic_id(&topic.topic_id).ok().and_then(|id| rows.get(&id)) else { continue };
        topic.own_configs.retain(|key| !row.inherited.iter().any(|set| set.key == *key));
        for wait in &row.waits {
            topic.own_configs.retain(|key| *key != wait.key || !wait.is_inherited);
            topic.configs.retain(|config| config.key != wait.key);
            topic.configs.push(ConfigEntry { key: wait.key.clone(), value: wait.value.clone() });
        }
    }
    catalog.removed_rights = right_names(cx);
    if !catalog.removed_rights.is_empty() {
        let present = Seen::of_image(cx.image).names();
        catalog.removed_rights.retain(|name| !present.contains(name));
    }
}

/// For an owner whose mirror has its catalog, and so knows by itself which rights have come from here.
pub(super) fn forget_rights(cx: &mut Cx) {
    let rows = topic_rows(cx);
    write(cx, rows, Vec::new());
}

/// The changes that have not been made yet, in words.
pub(super) fn describe_waits(image: &MetadataImage, waits: &Waits) -> Vec<String> {
    let mut all = waits.iter().filter_map(|((id, key), (value, _))| {
        let (topic, present) = (image.topics.get(*id)?, value_of_link(image, *id, key)?);
        (present != value).then(|| format!("topic {}: {key} from {present:?} to {value:?}", topic.name))
    });
    let mut listed: Vec<String> = all.by_ref().take(FINDINGS_LISTED_MAX).collect();
    let unlisted = all.count();
    listed.extend((unlisted > 0).then(|| format!("and {unlisted} more")));
    listed
}

/// At an owner: lets topics inherit again what the link has set on them, and makes the changes that were waiting.
#[derive(Debug, Default)]
pub(super) struct Inheriting {
    pub(super) lane: Lane,
    pub(super) delayed: Vec<String>,
    /// The image that the inventory was last compared with.
    compared: Option<BatchNo>,
    /// When the next wait ends, in ms since 1970, and its whole length. Surveys come often enough to notice that.
    next_wall: Option<(i64, Millis)>,
    /// When the last wait began that is not in `ahead`.
    last_since_wall: Option<i64>,
    /// By topic, key and date: when a wait was first seen to lie in the future. It also ends `delete.grace.ms` after that. Its date
    /// stays, since it may be the present clock that is wrong.
    ahead: BTreeMap<(TopicId, String, i64), Millis>,
    /// When the next wait ends in that way.
    next_mono: Option<Millis>,
    /// By topic, key and present value: the new value, or none. A removal stays due if the cluster's value changes before it is done.
    due: BTreeMap<(TopicId, String, String), Option<String>>,
}

impl Inheriting {
    pub(super) fn advance(&mut self, cx: &mut Cx, shared: &Shared) {
        let has_waited =
            self.next_wall.is_some_and(|(ends, grace_ms)| ends <= cx.now.gaps.time_for(grace_ms, cx.now.earliest))
                || self.next_mono.is_some_and(|at| cx.is_due(at));
        let is_misdated = self.last_since_wall > Some(cx.now.latest);
        if self.compared.replace(cx.image.batch_no) != Some(cx.image.batch_no) || has_waited || is_misdated {
            self.compare(cx, shared);
        }
        if !self.lane.is_ready(cx) {
            return;
        }
        let configs = self.due.iter().take(CONFIGS_PER_COMMAND).map(|((id, key, value), new_value)| InheritedConfig {
            topic_id: topic_id_bytes(*id),
            key: key.clone(),
            value: value.clone(),
            new_value: new_value.clone(),
        });
        let change =
            (!self.due.is_empty()).then(|| Change::InheritConfigs(InheritConfigs { configs: configs.collect() }));
        self.lane.submit(cx, change.into_iter().collect());
    }

    fn compare(&mut self, cx: &mut Cx, shared: &Shared) {
        let (mut rows, was_due) = (rows_of_owner(cx), std::mem::take(&mut self.due));
        let keeps_waits =
            shared.switches.latest.as_ref().is_some_and(|switch| switch.report.kind() != SwitchKind::Failover);
        let grace_ms = cx.image.config_number(ConfigResource::Cluster, "delete.grace.ms").unwrap_or(Millis::MAX);
        let reached = cx.now.gaps.time_for(grace_ms, cx.now.earliest);
        (self.next_wall, self.next_mono, self.last_since_wall) = (None, None, None);
        let was_ahead = std::mem::take(&mut self.ahead);
        for (id, row) in &mut rows {
            // The former owner's default counts no longer, unless it is this cluster's too.
            row.waits.retain(|wait| {
                let config = ConfigEntry { key: wait.key.clone(), value: wait.value.clone() };
                keeps_waits && (!wait.is_inherited || is_cluster_value(cx.image, &config))
            });
            for wait in &row.waits {
                let dated = (*id, wait.key.clone(), wait.since_wall);
                let seen_at =
                    was_ahead.get(&dated).copied().or((wait.since_wall > cx.now.latest).then_some(cx.now.mono));
                self.ahead.extend(seen_at.map(|at| (dated, at)));
                self.last_since_wall = self.last_since_wall.max(seen_at.is_none().then_some(wait.since_wall));
                let ends_mono = seen_at.map(|at| at.saturating_add(grace_ms));
                let ends = wait.since_wall.saturating_add_unsigned(grace_ms);
                if ends > reached && ends_mono.is_none_or(|at| !cx.is_due(at)) {
                    self.next_mono = self.next_mono.into_iter().chain(ends_mono).min();
                    self.next_wall = Some(self.next_wall.map_or((ends, grace_ms), |other| other.min((ends, grace_ms))));
                } else if let Some(present) = value_of_link(cx.image, *id, &wait.key) {
                    self.due.insert((*id, wait.key.clone(), present.to_owned()), Some(wait.value.clone()));
                }
            }
            for config in &row.inherited {
                let entry = (*id, config.key.clone(), config.value.clone());
                if was_due.contains_key(&entry) || is_cluster_value(cx.image, config) {
                    self.due.insert(entry, None);
                }
            }
        }
        let rights = right_names(cx);
        write(cx, rows, rights);
        self.delayed = describe_waits(cx.image, &load(cx).waits);
    }
}
