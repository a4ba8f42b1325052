//! Tracks whether this broker still holds a place in an ISR or ELR on the strength of its restart proof alone. A snapshot of its disk would
//! pass that proof, too. Heartbeats report this, because a controller that became active after the restart cannot tell it from the image.
//!
//! A broker that restarts itself to join a new incarnation keeps its disk, so that restart adds no doubt.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, TopicId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;
use std::collections::BTreeSet;

/// The progress of one process.
#[derive(Debug, Clone, Default)]
pub struct Rejoining {
    /// The only topics in which it can have such a place. None: any.
    inherited: Option<BTreeSet<TopicId>>,
    /// The partitions in which it has such a place. None until it is unfenced; after that the list only shrinks.
    places: Option<Vec<TopicPartition>>,
    /// The last image that was examined, and the result.
    examined: Option<(BatchNo, bool)>,
    /// The [`MetadataImage::coordinator_placement`] with which it left the former incarnation. 0 unless it has restarted itself.
    pub former_placement: u64,
}

impl Rejoining {
    /// `inherited`: the [`Self::topics_left`] of a broker that has restarted itself. None after any other start.
    pub fn new(inherited: Option<BTreeSet<TopicId>>, former_placement: u64) -> Self {
        Self { inherited, former_placement, ..Self::default() }
    }

    /// The topics that it has yet to rejoin, including deleted ones. None: all.
    pub fn topics_left(&self) -> Option<BTreeSet<TopicId>> {
        match &self.places {
            Some(places) => Some(places.iter().map(|at| at.topic).collect()),
            None => self.inherited.clone(),
        }
    }

    /// Examines an image, and returns whether the process with this registration has yet to rejoin a partition of a live topic.
    pub fn update(&mut self, image: &MetadataImage, me: BrokerId, epoch: BrokerEpoch) -> bool {
        if let Some((_, result)) = self.examined.filter(|(batch_no, _)| *batch_no == image.batch_no) {
            return result;
        }
        let topics = &image.topics;
        if self.places.is_none() && image.brokers.get(me).is_some_and(|b| b.epoch == epoch && !b.is_fenced()) {
            let is_left = |at: &TopicPartition| self.inherited.as_ref().is_none_or(|left| left.contains(&at.topic));
            self.places = Some(topics.replicas_on(me).chain(topics.deleted_replicas_on(me)).filter(is_left).collect());
        }
        let is_live = |topic: TopicId| topics.get(topic).is_some_and(Topic::is_live);
        let Some(places) = &mut self.places else {
            return self.inherited.as_ref().is_none_or(|left| left.iter().copied().any(is_live));
        };
        // A broker leaves every ISR before it is unfenced, except those of deleted topics. These are restored without a leader.
        places.retain(|at| {
            topics.partition(*at).is_some_and(|state| {
                state.elr.contains(&me) || (state.isr.contains(&me) && (state.leader.is_none() || !is_live(at.topic)))
            })
        });
        let result = places.iter().any(|at| is_live(at.topic));
        self.examined = Some((image.batch_no, result));
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{at, image};
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{Fact, PartitionChange, PartitionsChanged};

    #[test]
    fn only_a_place_in_an_elr_from_before_the_restart_counts() {
        let (mut image, me) = (image(), BrokerId(2));
        let epoch = image.brokers.get(me).expect("registered").epoch;
        assert!(
            Rejoining::default().update(&image, me, BrokerEpoch(epoch.0 + 1)),
            "the image is from before the restart"
        );
        let mut rejoining = Rejoining::default();
        for (is_in_sync, expected) in [(false, true), (true, false), (false, false)] {
            let (isr, elr) = if is_in_sync { (vec![BrokerId(1), me], vec![]) } else { (vec![BrokerId(1)], vec![me]) };
            let changes = vec![PartitionChange { isr: Some(isr), elr: Some(elr), ..PartitionChange::default() }];
            image.fold(&Fact::PartitionsChanged(PartitionsChanged { topic: at(10, 0).topic, changes }));
            image.batch_no.0 += 1;
            assert_eq!(rejoining.update(&image, me, epoch), expected);
            // It restarts itself twice: before and after it is unfenced, the answer stays the same.
            let mut next = rejoining.clone();
            for epoch in [BrokerEpoch(epoch.0 + 1), epoch] {
                next = Rejoining::new(next.topics_left(), 0);
                assert_eq!(next.update(&image, me, epoch), expected);
            }
        }
    }
}
