//! What must have gone wrong before a data centre counts as lost, or a rule is degraded. Followers that only lag are no reason.
//!
//! Never: asks the controllers which brokers they find unwell.

use super::law::{Law, holds};
use controller::decide::limits::SLOW_SYNC_MS;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::LossCause;
use protocol::metadata::topics::Partition;
use protocol::vitals::Vitals;
use std::collections::BTreeMap;

/// For how long a report counts. The batch that follows from it may wait out the outage of a site.
const COUNTS_MS: Millis = 20_000;

#[derive(Debug, Default)]
pub(crate) struct Troubles {
    /// When each broker last reported a slow, hanging or full disk.
    disks: BTreeMap<BrokerId, Millis>,
    /// When a silence between each broker and a peer was last reported.
    silences: BTreeMap<BrokerId, Millis>,
}

impl Troubles {
    /// A broker's vitals have reached a controller.
    pub(crate) fn hear(&mut self, now: Millis, id: BrokerId, vitals: &Vitals) {
        let is_slow = vitals.sync_ms.max(vitals.disk_stall_ms) >= SLOW_SYNC_MS;
        if is_slow || vitals.is_disk_full {
            self.disks.insert(id, now);
        }
        self.silences.extend(vitals.unreachable.keys().flat_map(|peer| [(id, now), (*peer, now)]));
    }

    fn is_unwell(&self, now: Millis, id: BrokerId) -> bool {
        self.is_cut_off(now, id) || self.disks.get(&id).is_some_and(|at| now < at + COUNTS_MS)
    }

    fn is_cut_off(&self, now: Millis, id: BrokerId) -> bool {
        self.silences.get(&id).is_some_and(|at| now < at + COUNTS_MS)
    }

    pub(super) fn committed(&self, now: Millis, before: &MetadataImage, after: &MetadataImage) -> Result<(), String> {
        let is_up = |id| before.brokers.is_active(id) && after.brokers.is_active(id);
        for loss in after.cluster.lost_dcs.iter().filter(|loss| before.cluster.loss_of(&loss.dc).is_none()) {
            let site = || after.brokers.iter().filter(|it| loss.dc.contains(&it.locality)).map(|it| it.id);
            let is_split = loss.cause == LossCause::CutOff && site().any(|id| self.is_cut_off(now, id));
            let has_cause = is_split || !site().any(is_up);
            holds(Law::DegradedByPolicy, has_cause, || format!("{loss:?}, although it runs and is reached"))?;
        }
        let is_out =
            |id| !is_up(id) || self.is_unwell(now, id) || before.loss_around(id).or(after.loss_around(id)).is_some();
        let site = |id| after.brokers.get(id).map(|broker| broker.locality.data_centre());
        for topic in after.topics.iter() {
            for (partition, new) in (0..).zip(topic.partitions.iter()) {
                let at = TopicPartition { topic: topic.id, partition };
                let old = before.topics.partition(at);
                if new.protection.degraded.is_some() && old.is_none_or(|old| old.protection.degraded.is_none()) {
                    let has_cause = old.into_iter().chain([new]).any(|state| lacks_a_site(state, site, is_out));
                    let what = || format!("{at} is degraded with a working replica in each data centre: {new:?}");
                    holds(Law::DegradedByPolicy, has_cause, what)?;
                }
            }
        }
        Ok(())
    }
}

/// Whether all of a partition's replicas in some data centre are out, or still being copied.
fn lacks_a_site<Site: PartialEq>(
    state: &Partition,
    site: impl Fn(BrokerId) -> Site,
    is_out: impl Fn(BrokerId) -> bool,
) -> bool {
    let works = |id: &&BrokerId| !is_out(**id) && (state.isr.contains(id) || !state.adding.contains(id));
    state.electable().any(|out| is_out(out) && state.replicas.iter().filter(works).all(|id| site(*id) != site(out)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_lacking_only_while_all_its_replicas_are_unwell() {
        let state = Partition { replicas: (1..=4).map(BrokerId).collect(), ..Partition::default() };
        let lacks = |troubles: &Troubles, now| lacks_a_site(&state, |id| id.0 % 2, |id| troubles.is_unwell(now, id));
        let (mut troubles, full) = (Troubles::default(), Vitals { is_disk_full: true, ..Vitals::default() });
        troubles.hear(0, BrokerId(1), &full);
        troubles.hear(0, BrokerId(2), &full);
        troubles.hear(0, BrokerId(3), &Vitals::default());
        assert!(!lacks(&troubles, 0));
        troubles.hear(0, BrokerId(3), &full);
        assert!(lacks(&troubles, 0) && !lacks(&troubles, COUNTS_MS));
    }
}
