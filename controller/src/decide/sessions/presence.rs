//! For how long a broker has been active, silent or restarting. These times count from the takeover at the earliest, so a new controller
//! waits again.

use super::Sessions;
use crate::decide::limits::{OUTAGE_GAP_MS, OUTAGES_REDIRECT_MS};
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use std::collections::BTreeMap;

/// For each broker, when its latest series of outages began, and since when it has been back.
#[derive(Debug, Clone, Default)]
pub(in crate::decide) struct Outages(BTreeMap<BrokerId, (Millis, Option<Millis>)>);

impl Outages {
    pub(super) fn of(image: &MetadataImage, now: Millis) -> Self {
        Self(image.brokers.iter().filter(|broker| broker.is_fenced()).map(|broker| (broker.id, (now, None))).collect())
    }

    pub(super) fn forget(&mut self, broker: BrokerId) {
        self.0.remove(&broker);
    }

    fn since(&self, broker: BrokerId, now: Millis) -> Option<Millis> {
        let (since, back) = self.0.get(&broker)?;
        back.is_none_or(|back| now.saturating_sub(back) < OUTAGE_GAP_MS).then_some(*since)
    }

    pub(in crate::decide) fn began(&mut self, broker: BrokerId, now: Millis) {
        self.0.insert(broker, (self.since(broker, now).unwrap_or(now), None));
    }

    pub(in crate::decide) fn ended(&mut self, broker: BrokerId, now: Millis) {
        self.0.entry(broker).and_modify(|(_, back)| *back = Some(now));
    }

    /// Whether the broker has failed to stay active for so long that copies should go elsewhere.
    pub(in crate::decide) fn is_unreliable(&self, broker: BrokerId, now: Millis) -> bool {
        self.since(broker, now).is_some_and(|since| now.saturating_sub(since) >= OUTAGES_REDIRECT_MS)
    }
}

impl Sessions {
    /// For how long the broker has been active without a break. 0 if it is not active, or has not sent a heartbeat yet.
    pub(in crate::decide) fn active_for(&self, broker: &Broker, now: Millis) -> Millis {
        let contact = self.contact(broker.id, broker.epoch).filter(|_| broker.is_active());
        contact.and_then(|contact| contact.active_since).map_or(0, |since| now.saturating_sub(since))
    }

    /// For how long the broker has sent no heartbeat.
    pub(in crate::decide) fn silent_for(&self, broker: &Broker, now: Millis) -> Millis {
        self.last_heard(broker.id).map_or(0, |heard| now.saturating_sub(heard))
    }
}
