//! Decides when a broker is fenced. A fenced broker loses its leaderships and leaves every ISR.
//!
//! A session lasts longer than any lease that its last heartbeat may have renewed, so a leader stops serving before it
//! is replaced (docs/design.md, "Leases and fencing").

use crate::decide::changes::Work;
use crate::decide::sessions::Sessions;
use protocol::ids::Millis;
use protocol::metadata::brokers::Broker;
use protocol::metadata::record::{BrokerRef, Fact};

/// Fences brokers whose session has expired, or whose applied batch number has gone backwards.
pub(crate) fn fence_expired(work: &mut Work<'_>) {
    let now = work.now.mono;
    work.sessions.check_own_pause(now);
    if !work.sessions.is_active() || now < work.sessions.fences_from {
        return;
    }
    let expired = |b: &&Broker| {
        let regressed = work.sessions.contact(b.id, b.epoch).is_some_and(|c| c.regressed);
        !b.is_fenced() && (regressed || !is_alive(work.sessions, b, now))
    };
    let expired = work.draft.state().brokers.iter().filter(expired);
    let expired: Vec<_> = expired.map(|b| BrokerRef { broker: b.id, epoch: b.epoch }).collect();
    for at in expired {
        if work.budget.is_spent() {
            return;
        }
        work.push(Fact::BrokerFenced(at));
    }
}

/// Whether the process with this registration may still be running. A newly active controller assumes that every broker
/// is running, because it received few heartbeats as a standby, and its predecessor may just have renewed a lease.
pub(crate) fn is_alive(sessions: &Sessions, broker: &Broker, now: Millis) -> bool {
    let timers = sessions.timers();
    let end = match sessions.contact(broker.id, broker.epoch) {
        Some(contact) if contact.reset => contact.last + timers.fence_after_reset_ms,
        Some(contact) => contact.last + timers.session_timeout_ms,
        None => sessions.active_since().unwrap_or(0) + timers.session_timeout_ms,
    };
    now < end.max(sessions.fences_from)
}
