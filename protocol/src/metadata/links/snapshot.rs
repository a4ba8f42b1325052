//! The part of a snapshot that is about links. It follows the topics, and is absent from a cluster that has never had a link.

use super::{ForeignLog, Link, LinksImage};
use crate::ids::{TopicId, TopicPartition};
use crate::limits::PURGED_COPIES_MAX;
use crate::metadata::image::MetadataImage;
use crate::metadata::legality::{Verdict, ensure};
use crate::metadata::record::{ConfigChosen, TopicLinked};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct ForeignLogRestored {
    pub at: TopicPartition,
    pub log: ForeignLog,
}

/// The most leader epochs, from `own_from` on, that any partition of a purged topic has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct SpentEpochsRestored {
    pub topic: TopicId,
    pub count: u32,
}

impl LinksImage {
    /// What a snapshot has to store, in the order in which it is restored.
    pub(in crate::metadata) fn stored_parts(
        &self,
    ) -> (impl Iterator<Item = Link>, impl Iterator<Item = TopicLinked>, impl Iterator<Item = ForeignLogRestored>) {
        let Self { links, link_by_topic, foreign, topics_by_link: _, chosen: _, spent_epochs: _ } = self;
        (
            links.values().cloned(),
            link_by_topic.iter().map(|(topic, link)| TopicLinked { topic: *topic, link: Some(*link) }),
            foreign.iter().map(|(at, log)| ForeignLogRestored { at: *at, log: *log }),
        )
    }

    /// The rest of it, which follows those parts.
    pub(in crate::metadata) fn stored_choices(&self) -> impl Iterator<Item = ConfigChosen> {
        self.chosen
            .iter()
            .flat_map(|(topic, keys)| keys.iter().map(move |key| ConfigChosen { topic: *topic, key: key.clone() }))
    }

    pub(in crate::metadata) fn stored_spent_epochs(&self) -> impl Iterator<Item = SpentEpochsRestored> {
        self.spent_epochs.iter().copied()
    }

    pub(in crate::metadata) fn restore_spent_epochs(&mut self, fact: SpentEpochsRestored) -> Verdict {
        let is_first = self.spent_epochs.iter().all(|spent| spent.topic != fact.topic);
        ensure(is_first && self.spent_epochs.len() < PURGED_COPIES_MAX, || format!("{fact:?}"))?;
        Arc::make_mut(&mut self.spent_epochs).push(fact);
        Ok(())
    }
}

impl MetadataImage {
    pub(in crate::metadata) fn restore_link(&mut self, link: Link) -> Verdict {
        ensure(self.links.get(link.id).is_none(), || format!("link {} twice", link.id))?;
        self.check_beside_others(&link)?;
        self.links.links.insert_mut(link.id, link);
        Ok(())
    }

    pub(in crate::metadata) fn restore_membership(&mut self, fact: TopicLinked) -> Verdict {
        ensure(self.links.of_topic(fact.topic).is_none(), || format!("the link of topic {} twice", fact.topic))?;
        self.check_linked(&fact)?;
        self.links.move_topic(fact.topic, fact.link);
        Ok(())
    }

    pub(in crate::metadata) fn restore_choice(&mut self, fact: &ConfigChosen) -> Verdict {
        self.check_chosen(fact)?;
        ensure(self.links.choose(fact), || format!("the choice of {} twice", fact.key))
    }

    pub(in crate::metadata) fn restore_foreign_log(&mut self, fact: ForeignLogRestored) -> Verdict {
        let ForeignLogRestored { at, log } = fact;
        let is_first = log != ForeignLog::default() && !self.links.foreign.contains_key(&at);
        let fits = self
            .topics
            .partition(at)
            .is_some_and(|partition| log.own_from.max(log.renamed_below) <= partition.leader_epoch);
        let fits = fits && log.restored_below <= log.own_from;
        let may_wait = !log.is_waiting || self.links.of_topic(at.topic).is_some();
        ensure(is_first && fits && may_wait, || format!("{log:?} of {at}"))?;
        self.links.foreign.insert_mut(at, log);
        self.topics.outlines.reset(at.topic);
        Ok(())
    }
}
