//! The RPO of a backup: when health states it, a restore must bring back everything that was committed before. For a mirror, that is
//! what its owner had committed.

use super::BackupLaws;
use super::cuts::span;
use crate::laws::{Law, holds};
use crate::sometimes::Sometimes;
use archive::State;
use protocol::ids::{Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;

/// When the committed end of each partition has risen, and to where.
#[derive(Debug, Default)]
pub(super) struct Timeline(BTreeMap<TopicPartition, Vec<(Millis, u64)>>);

fn is_backed_up(image: &MetadataImage, at: TopicPartition) -> bool {
    image.topics.get(at.topic).is_some_and(|topic| topic.is_live() && image.is_backed_up(topic))
}

impl Timeline {
    pub(super) fn note(&mut self, image: &MetadataImage, at: TopicPartition, end: u64, now: Millis) {
        let rises = self.0.entry(at).or_default();
        if end > rises.last().map_or(0, |(_, last)| *last) && is_backed_up(image, at) {
            rises.push((now, end));
        }
    }

    /// Forgets the records that a deletion, an unclean election or a link may have given up.
    pub(super) fn follow(&mut self, before: &MetadataImage, after: &MetadataImage) {
        let role = |image: &MetadataImage, at: TopicPartition| {
            image.links.of_topic(at.topic).map(|link| (link.state.owns(), link.state.copies()))
        };
        self.0.retain(|at, rises| {
            if let Some(new) =
                after.topics.last_unclean(*at).filter(|new| Some(*new) != before.topics.last_unclean(*at))
            {
                rises.retain(|(_, end)| *end <= new.log_end);
            }
            is_backed_up(after, *at) && role(before, *at) == role(after, *at)
        });
    }

    pub(super) fn forget(&mut self, at: TopicPartition) {
        self.0.remove(&at);
    }

    /// The last rise of each partition before this time.
    fn before(&self, time: Millis) -> impl Iterator<Item = (TopicPartition, (Millis, u64))> {
        self.0.iter().filter_map(move |(at, rises)| Some((*at, *rises.iter().rfind(|(when, _)| *when < time)?)))
    }

    fn missing_in(&self, state: &State, time: Millis) -> Option<String> {
        self.before(time).find_map(|(at, (when, committed))| {
            let (number, end) = (state.head().number, span(state, at).map_or(0, |(_, end)| end.offset));
            (end < committed)
                .then(|| format!("cut {number} ends {at} at {end}, and {committed} was committed at {when} ms"))
        })
    }
}

impl BackupLaws {
    /// The cluster says that it is healthy, and that what was committed before this time can be restored.
    pub(in crate::backed) fn judge_rpo(&mut self, before: Millis) -> Result<(), String> {
        if self.is_copy || self.cuts.is_shared || self.timeline.before(before).next().is_none() {
            return Ok(());
        }
        let missing = match self.cuts.latest() {
            Ok(state) => self.timeline.missing_in(state, before),
            Err(error) => Some(format!("a restore says: {error}")),
        };
        self.tally.sometimes(Sometimes::BackupRpoFoundTrue);
        holds(Law::HealthIsTrue, missing.is_none(), || {
            format!("the backup's RPO begins at {before} ms, but {}", missing.unwrap_or_default())
        })
    }
}
