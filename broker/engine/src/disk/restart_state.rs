//! What the last process left, and which partitions provably lost nothing in a restart (docs/design.md, "Restarts").
//!
//! Invariant: if one start could not prove a partition complete, no later start can, however often the process dies in
//! between.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use protocol::ids::{BrokerEpoch, BrokerId, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;

/// What recovery found of one partition's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found {
    /// The flush policy under which its records were acknowledged.
    pub policy: FlushPolicy,
    /// The log has no records, and there is no sign that it ever had any.
    pub empty: bool,
    /// No damage, nothing missing, nothing set aside.
    pub whole: bool,
    /// Recovery truncated at most one unfinished batch at the end, as after a crash of the process alone.
    pub truncated_little: bool,
}

/// What the last process left behind, and what recovery has found since.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RestartState {
    /// Broker epoch of the last process, 0 = none.
    pub epoch: u64,
    /// The broker epoch before that, unless `epoch` is known to have been unfenced.
    pub earlier: Option<u64>,
    /// When `epoch` was stored, no unsynced write of `earlier` had been lost.
    pub continues_earlier: bool,
    /// Epoch in the clean-shutdown marker.
    pub clean: Option<u64>,
    /// The machine has not rebooted since `epoch` was stored, so the page cache is intact. False, too, once a start has
    /// found a reason to doubt it.
    pub same_boot: bool,
    /// Every partition directory that exists or should exist.
    pub found: BTreeMap<TopicPartition, Found>,
}

impl RestartState {
    /// The previous epoch to claim when registering: the last stored one, unless the image does not show it as unfenced. The claim of
    /// that registration is then repeated. It is later than the image's epoch if a recovery has lost registrations.
    pub fn claim(&self, last_unfenced: Option<BrokerEpoch>) -> BrokerEpoch {
        match self.earlier.zip(last_unfenced) {
            Some((earlier, last)) if last.0 == earlier || last.0 < self.epoch => BrokerEpoch(earlier),
            _ => BrokerEpoch(self.epoch),
        }
    }

    /// Whether the process with the claimed epoch was stopped cleanly.
    pub fn is_clean(&self, claimed: BrokerEpoch) -> bool {
        self.clean == Some(claimed.0)
    }

    /// Whether the page cache still has all that the process with the claimed epoch left unsynced.
    pub fn has_page_cache(&self, claimed: BrokerEpoch) -> bool {
        self.same_boot && (claimed.0 == self.epoch || (self.continues_earlier && self.earlier == Some(claimed.0)))
    }

    /// The restart proof of broker `me`: its partitions in this image that have lost nothing.
    pub fn proof(&self, image: &MetadataImage, me: BrokerId, claimed: BrokerEpoch) -> Vec<TopicPartition> {
        let replicas = image.topics.replicas_on(me).chain(image.topics.deleted_replicas_on(me));
        replicas.filter(|at| self.proves(*at, claimed, image.topic_config(at.topic).flush_policy)).collect()
    }

    /// Whether the partition provably has every record that this broker has acknowledged. `policy` is its topic's.
    pub fn proves(&self, at: TopicPartition, claimed: BrokerEpoch, policy: FlushPolicy) -> bool {
        // No directory exists and none is expected, so the partition never had a record.
        let Some(found) = self.found.get(&at) else { return true };
        if !found.whole {
            return false;
        }
        let page_cache = self.has_page_cache(claimed) && found.truncated_little;
        // A disk that knows nothing of the topic's looser policy may be a snapshot from before the change.
        let is_synced = found.policy == FlushPolicy::Sync && policy == FlushPolicy::Sync;
        found.empty || is_synced || self.is_clean(claimed) || page_cache
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::at;

    const WHOLE: Found = Found { policy: FlushPolicy::Sync, empty: false, whole: true, truncated_little: false };
    const CLAIMED: BrokerEpoch = BrokerEpoch(5);

    fn state(found: Found) -> RestartState {
        RestartState { epoch: 5, found: BTreeMap::from([(at(0), found)]), ..RestartState::default() }
    }

    #[test]
    fn a_whole_synced_log_and_one_that_never_existed_are_proved_complete() {
        let state = state(WHOLE);
        assert!(state.proves(at(0), CLAIMED, FlushPolicy::Sync));
        assert!(state.proves(at(1), CLAIMED, FlushPolicy::Sync), "no directory, and none in the registry");
    }

    #[test]
    fn a_synced_log_proves_nothing_after_a_power_failure_if_its_topic_no_longer_syncs() {
        assert!(!state(WHOLE).proves(at(0), CLAIMED, FlushPolicy::Os));
        let intact = Found { truncated_little: true, ..WHOLE };
        assert!(RestartState { same_boot: true, ..state(intact) }.proves(at(0), CLAIMED, FlushPolicy::Os));
        assert!(RestartState { clean: Some(CLAIMED.0), ..state(WHOLE) }.proves(at(0), CLAIMED, FlushPolicy::Os));
    }

    #[test]
    fn a_damaged_missing_or_set_aside_log_is_never_proved() {
        let mut broken = state(Found { whole: false, ..WHOLE });
        (broken.clean, broken.same_boot) = (Some(5), true);
        assert!(!broken.proves(at(0), CLAIMED, FlushPolicy::Sync));
    }

    #[test]
    fn an_unsynced_log_is_proved_by_a_clean_stop_or_by_the_page_cache() {
        for policy in [FlushPolicy::Os, FlushPolicy::Interval] {
            let mut state = state(Found { policy, truncated_little: true, ..WHOLE });
            assert!(!state.proves(at(0), CLAIMED, FlushPolicy::Sync));
            state.same_boot = true;
            assert!(state.proves(at(0), CLAIMED, FlushPolicy::Sync));
            assert!(!state.proves(at(0), BrokerEpoch(4), FlushPolicy::Sync), "the boot belongs to another epoch");
            state.found.insert(at(0), Found { policy, ..WHOLE });
            assert!(!state.proves(at(0), CLAIMED, FlushPolicy::Sync), "more than one batch was cut");
            state.clean = Some(5);
            assert!(state.proves(at(0), CLAIMED, FlushPolicy::Sync));
            state.clean = Some(4);
            assert!(!state.proves(at(0), CLAIMED, FlushPolicy::Sync), "the marker of another incarnation");
        }
    }

    #[test]
    fn a_registration_that_was_never_unfenced_does_not_replace_the_one_before() {
        let state = RestartState { epoch: 6, earlier: Some(5), ..state(WHOLE) };
        assert_eq!(state.claim(Some(BrokerEpoch(5))), BrokerEpoch(5));
        assert_eq!(state.claim(Some(BrokerEpoch(6))), BrokerEpoch(6));
        assert_eq!(state.claim(Some(BrokerEpoch(7))), BrokerEpoch(6), "an old copy of the disk: not admissible");
        assert_eq!(state.claim(None), BrokerEpoch(6));
        assert_eq!(state.claim(Some(BrokerEpoch(3))), BrokerEpoch(5), "a recovery has lost both");
    }
}
