//! Where a cut is inexact. One offline partition must not stop the protection of all others, so nothing discards such a cut.
//!
//! Only what brokers have confirmed counts as exact:
//!
//! * Nothing does unless every transaction coordinator has held throughout, and the cut covers every partition that a broker knew of
//!   when it reported its ends. If only a hold is missing, the cut says so: whoever has an earlier cut can still use the topics that no
//!   transaction has touched since.
//! * A topic does if all its partitions have ends from leaders without a successor, and no commit that lacks a marker touches it.
//! * The groups do if all their coordinators have reported, and no such commit has offsets.

use protocol::ids::{BrokerId, TopicId};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::links::AwaitedCoordinators;
use protocol::metadata::names::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC, coordinator_index};
use protocol::rpc::convert::{topic_id, topic_id_bytes};
use protocol::rpc::pb::cuts::v1::{Coordinated, Cut, CutResponse, Inexact, Step};
use std::collections::{BTreeMap, BTreeSet};

use crate::error::CutError;
use crate::extent::Extent;

/// The coordinators that have carried a step out, by partition. None: two brokers have answered for it, one after the other.
type Coordinators = BTreeMap<u32, Option<Coordinated>>;

#[derive(Debug, Default)]
pub(super) struct Exactness {
    /// Those of the step under way.
    coordinators: Coordinators,
    held: Coordinators,
    reported: Coordinators,
    released: Coordinators,
    /// The fingerprint and the number of each broker's image after it had read its ends.
    extents: Vec<(BrokerId, u64, u64)>,
    is_everything: bool,
    topics: BTreeSet<TopicId>,
    has_groups: bool,
    /// The first thing that went wrong. It need not have made anything inexact.
    reason: Option<String>,
}

impl Exactness {
    pub(super) fn note(&mut self, reason: Option<String>) {
        self.reason = self.reason.take().or(reason);
    }

    pub(super) fn doubt(&mut self, topic: TopicId, why: &CutError) {
        self.topics.insert(topic);
        self.note(Some(why.to_string()));
    }

    pub(super) fn doubt_everything(&mut self, why: &CutError) {
        self.is_everything = true;
        self.note(Some(why.to_string()));
    }

    pub(super) fn take(&mut self, step: Step, broker: BrokerId, response: &CutResponse) {
        for coordinated in &response.coordinators {
            self.coordinators
                .entry(coordinated.partition)
                .and_modify(|twice| *twice = None)
                .or_insert(Some(*coordinated));
        }
        if step == Step::Ends {
            self.extents.push((broker, response.extent, response.batch_no));
        }
        let Some(inexact) = &response.inexact else { return };
        for id in &inexact.topic_ids {
            match topic_id(id) {
                Ok(topic) => _ = self.topics.insert(topic),
                Err(_) => self.is_everything = true,
            }
        }
        self.is_everything |= inexact.everything;
        self.has_groups |= inexact.groups;
        self.note(Some(format!("broker {broker}: {}", inexact.reason)));
    }

    pub(super) fn end_step(&mut self, step: Step) {
        let coordinators = std::mem::take(&mut self.coordinators);
        match step {
            Step::Hold => self.held = coordinators,
            Step::Offsets => self.reported = coordinators,
            Step::Release => self.released = coordinators,
            Step::Ends | Step::Unspecified => {}
        }
    }

    /// The extent in the present image, if some broker has seen another one than the cut began with.
    pub(super) fn newer_extent(&mut self, began_with: u64, image: &MetadataImage) -> Option<Extent> {
        self.extents.retain(|(_, fingerprint, _)| *fingerprint != began_with);
        let extent = (!self.extents.is_empty()).then(|| Extent::of_backup(image))?;
        let present = extent.fingerprint();
        let ahead = self
            .extents
            .iter()
            .find(|(_, fingerprint, batch_no)| *fingerprint != present && *batch_no > image.batch_no.0);
        if let Some(&(broker, ..)) = ahead {
            self.doubt_everything(&CutError::ExtentChanged { broker });
        }
        Some(extent)
    }

    /// Fills in where the cut is inexact, and which group coordinators have reported.
    pub(super) fn judge(
        mut self,
        cut: &mut Cut,
        (extent, covers_groups): (&Extent, bool),
        awaited: &AwaitedCoordinators,
        image: &MetadataImage,
        first_without_end: impl Fn(TopicId, u32) -> Option<u32>,
    ) {
        let epoch = |of: &Coordinators, partition: u32| of.get(&partition).copied().flatten().map(|it| it.leader_epoch);
        let has_held = |at: u32| epoch(&self.held, at).is_some_and(|held| epoch(&self.released, at) == Some(held));
        let needed = |topic: &'static str, count: u32| (0..count).filter(move |at| !awaited.has(topic, *at));
        if let Some(partition) = needed(TRANSACTIONS_TOPIC, extent.transaction_partitions).find(|at| !has_held(*at)) {
            cut.lacks_only_hold = !self.is_everything;
            self.is_everything = true;
            self.note_missing(image, TRANSACTIONS_TOPIC, partition);
        }
        self.has_groups &= covers_groups;
        if covers_groups
            && let Some(partition) =
                needed(OFFSETS_TOPIC, extent.offset_partitions).find(|at| epoch(&self.reported, *at).is_none())
        {
            self.has_groups = true;
            self.note_missing(image, OFFSETS_TOPIC, partition);
            let count = extent.offset_partitions as usize;
            cut.groups.retain(|group| epoch(&self.reported, coordinator_index(&group.group, count)).is_some());
        }
        for (topic, count) in extent.topics() {
            if let Some(partition) = first_without_end(topic, count) {
                self.topics.insert(topic);
                let name = image.topics.get(topic).map_or("a deleted topic", |known| known.name.as_str());
                self.note_missing(image, name, partition);
            }
        }
        cut.group_coordinators = self.reported.into_values().flatten().collect();
        cut.offset_partitions = extent.offset_partitions;
        cut.inexact = (self.is_everything || self.has_groups || !self.topics.is_empty()).then(|| Inexact {
            everything: self.is_everything,
            topic_ids: self.topics.into_iter().map(topic_id_bytes).collect(),
            groups: self.has_groups,
            reason: self.reason.unwrap_or_default(),
        });
    }

    fn note_missing(&mut self, image: &MetadataImage, name: &str, partition: u32) {
        self.reason.get_or_insert_with(|| {
            let is_offline = image
                .topics
                .by_name(name)
                .and_then(|topic| topic.partition(partition))
                .is_some_and(|it| it.leader.is_none());
            let topic = name.to_owned();
            let error = if is_offline {
                CutError::NoLeader { topic, partition, others: 0 }
            } else {
                CutError::NotCovered { topic, partition }
            };
            error.to_string()
        });
    }
}
