//! Changes of linked topics: the operator adds, deletes, grows and reconfigures them at the owner, and the mirror has to follow.

use super::Side;
use super::laws::linked_partitions;
use super::pair::Pair;
use super::plan::LATE;
use crate::draw::durable_topic;
use crate::plan::LEDGER;
use crate::sometimes::Sometimes;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::ConfigResource;
use protocol::rpc::pb::admin::v1::{CreatePartitionsRequest, DeleteTopicRequest, ResourceKind, RestoreTopicRequest};
use std::collections::BTreeSet;

/// The config of the ledger that changes. Its values refuse no batch.
const CONFIG: &str = "max.message.bytes";
const PARTITIONS_MAX: u32 = 6;

fn ledger_partitions(image: &MetadataImage) -> Option<u32> {
    u32::try_from(image.topics.by_name(LEDGER)?.partitions.len()).ok()
}

fn ledger_config(image: &MetadataImage) -> Option<&str> {
    image.config_value(ConfigResource::Topic(image.topics.by_name(LEDGER)?.id), CONFIG)
}

impl Pair {
    pub(super) fn add_topic(&mut self) {
        self.worlds[self.laws.owner()].create(&durable_topic(LATE, 1));
    }

    pub(super) fn delete_or_restore_topic(&mut self) {
        let owner = &mut self.worlds[self.laws.owner()];
        let topics = &owner.quorum.image.topics;
        let deleted = topics.deleted().find(|topic| topic.name == LATE && topic.is_restorable()).map(|topic| topic.id);
        match (topics.by_name(LATE).is_some(), deleted) {
            (true, _) => owner.operate(DeleteTopicRequest { name: LATE.to_owned(), ..Default::default() }),
            (false, Some(id)) => owner.operate(RestoreTopicRequest {
                topic: id.to_string(),
                allow_incomplete_copy: true,
                ..Default::default()
            }),
            (false, None) => self.add_topic(),
        }
    }

    pub(super) fn grow_topic(&mut self) {
        let owner = &mut self.worlds[self.laws.owner()];
        if let Some(count) = ledger_partitions(&owner.quorum.image).filter(|count| *count < PARTITIONS_MAX) {
            owner.operate(CreatePartitionsRequest { topic: LEDGER.to_owned(), total: count + 1, ..Default::default() });
        }
    }

    pub(super) fn reconfigure(&mut self) {
        let value = self.rng.between(500_000, 900_000).to_string();
        self.worlds[self.laws.owner()].set(ResourceKind::ResourceTopic, LEDGER, CONFIG, value);
    }

    /// Counts the changes that have reached the mirror.
    pub(super) fn count_topic_changes(&mut self, side: Side, before: &MetadataImage) {
        if side == self.laws.owner() || ledger_partitions(before).is_none() {
            return;
        }
        let (after, tally) = (&self.worlds[side].quorum.image, &mut self.laws.tally);
        let [had, has] = [before, after].map(|image| image.topics.by_name(LATE).is_some());
        tally.saw_if(has && !had, Sometimes::LinkedTopicAdded);
        tally.saw_if(had && !has, Sometimes::LinkedTopicDeleted);
        tally.saw_if(ledger_partitions(before) < ledger_partitions(after), Sometimes::LinkedTopicGrown);
        tally.saw_if(ledger_config(before) != ledger_config(after), Sometimes::LinkedTopicReconfigured);
    }

    pub(super) fn unequal_topics(&self) -> Option<String> {
        let [east, west] = self.worlds.each_ref().map(|world| {
            let image = &world.quorum.image;
            (linked_partitions(image).map(|(at, _)| at).collect::<BTreeSet<_>>(), ledger_config(image))
        });
        (east != west)
            .then(|| format!("the partitions and {CONFIG} are {east:?} in the east, and {west:?} in the west"))
    }
}
