//! For how long a broker has been active or silent. Both times count from the takeover at the earliest, so a new controller waits again.

use super::Sessions;
use protocol::ids::Millis;
use protocol::metadata::brokers::Broker;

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
