//! Tracks whether this broker still holds a place in an ISR or ELR on the strength of its restart proof alone. A snapshot of its disk would
//! pass that proof, too. Heartbeats report this, because a controller that became active after the restart cannot tell it from the image.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BatchNo, BrokerEpoch, BrokerId, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::topics::Topic;

/// The progress of one process.
#[derive(Debug, Clone, Default)]
pub struct Rejoining {
    /// The partitions in which it has such a place. None until it is unfenced; after that the list only shrinks.
    places: Option<Vec<TopicPartition>>,
    /// The last image that was examined, and the result.
    examined: Option<(BatchNo, bool)>,
}

impl Rejoining {
    /// Examines an image, and returns whether the process with this registration has yet to rejoin a partition of a live topic.
    pub fn update(&mut self, image: &MetadataImage, me: BrokerId, epoch: BrokerEpoch) -> bool {
        if let Some((_, result)) = self.examined.filter(|(batch_no, _)| *batch_no == image.batch_no) {
            return result;
        }
        let topics = &image.topics;
        if self.places.is_none() && image.brokers.get(me).is_some_and(|b| b.epoch == epoch && !b.is_fenced()) {
            self.places = Some(topics.replicas_on(me).chain(topics.deleted_replicas_on(me)).collect());
        }
        let Some(places) = &mut self.places else { return true };
        let is_live = |at: &TopicPartition| topics.get(at.topic).is_some_and(Topic::is_live);
        // A broker leaves every ISR before it is unfenced, except those of deleted topics. These are restored without a leader.
        places.retain(|at| {
            topics.partition(*at).is_some_and(|state| {
                state.elr.contains(&me) || (state.isr.contains(&me) && (state.leader.is_none() || !is_live(at)))
            })
        });
        let result = places.iter().any(is_live);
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
        }
    }
}
