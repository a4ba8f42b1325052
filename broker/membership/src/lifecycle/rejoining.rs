//! Tracks whether this broker still holds a place in an ISR or ELR on the strength of its restart proof alone. A snapshot of its disk would
//! pass that proof, too. Heartbeats report this, because a controller that became active after the restart cannot tell it from the image.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BatchNo, BrokerEpoch, BrokerId};
use protocol::metadata::image::MetadataImage;

/// The progress of one process. Once it has rejoined, every place that it gets comes from following a leader.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rejoining {
    /// The last image that was examined.
    examined: Option<BatchNo>,
    is_over: bool,
}

impl Rejoining {
    /// Examines an image, and returns whether the process with this registration is still rejoining.
    pub fn update(&mut self, image: &MetadataImage, me: BrokerId, epoch: BrokerEpoch) -> bool {
        if !self.is_over && self.examined.replace(image.batch_no) != Some(image.batch_no) {
            let topics = &image.topics;
            let is_in_elr = |at| topics.partition(at).is_some_and(|state| state.elr.contains(&me));
            // A broker leaves every ISR before it is unfenced, except those of deleted topics.
            let is_member = |at| is_in_elr(at) || topics.partition(at).is_some_and(|state| state.isr.contains(&me));
            self.is_over = image.brokers.get(me).is_some_and(|broker| broker.epoch == epoch && !broker.is_fenced())
                && !topics.deleted_replicas_on(me).any(is_member)
                && !topics.replicas_on(me).any(is_in_elr);
        }
        !self.is_over
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use engine::testing::{at, image};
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
