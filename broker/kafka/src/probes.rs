//! Finds out whether another broker's process has just ended, before the controllers have fenced it.
//!
//! A transactional producer of librdkafka that is told of a dead coordinator dials it with a growing back-off, and
//! does not ask again for seconds. If it is told that there is no coordinator yet, it asks every 500 ms.
//!
//! The verdict only delays an answer. A firewall can refuse connections too, so it proves nothing, and soon expires.

use parking_lot::Mutex;
use protocol::ids::{BrokerEpoch, BrokerId};
use protocol::metadata::brokers::Broker;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use transport::socket::is_closed_port;

use crate::limits::{PROBE_DEADLINE_MS, PROBE_KEPT_MS, PROBE_TRUSTED_MS};

/// The latest probe of one broker.
#[derive(Debug, Clone, Copy)]
struct Probe {
    epoch: BrokerEpoch,
    at: Instant,
    /// Since when all probes of this registration were refused.
    closed_since: Option<Instant>,
}

/// Locked during a probe, so that many clients that ask together share one.
type Slot = Arc<tokio::sync::Mutex<Option<Probe>>>;

/// The latest probe of each broker. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Probes(Arc<Mutex<BTreeMap<BrokerId, Slot>>>);

impl Probes {
    /// Whether the broker's host has begun to refuse connections a moment ago.
    pub(crate) async fn has_just_ended(&self, broker: &Broker) -> bool {
        let deadline = Duration::from_millis(PROBE_DEADLINE_MS);
        self.judge(broker.id, broker.epoch, is_closed_port(&broker.internal.host, broker.internal.port, deadline)).await
    }

    /// `is_closed` is awaited only if there is no recent probe.
    async fn judge(&self, id: BrokerId, epoch: BrokerEpoch, is_closed: impl Future<Output = bool>) -> bool {
        let slot = Arc::clone(self.0.lock().entry(id).or_default());
        let mut latest = slot.lock().await;
        let known = latest.filter(|probe| probe.epoch == epoch);
        let probe = match known.filter(|probe| probe.at.elapsed() < Duration::from_millis(PROBE_KEPT_MS)) {
            Some(recent) => recent,
            None => {
                let (is_closed, at) = (is_closed.await, Instant::now());
                let since = known.and_then(|probe| probe.closed_since).unwrap_or(at);
                Probe { epoch, at, closed_since: is_closed.then_some(since) }
            }
        };
        *latest = Some(probe);
        probe.closed_since.is_some_and(|since| since.elapsed() < Duration::from_millis(PROBE_TRUSTED_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::ready;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn a_refused_connection_counts_only_for_a_while_and_clients_share_a_probe() {
        let probes = Probes::default();
        let steps = [
            (0, 1, false, false),
            (PROBE_KEPT_MS - 1, 1, true, false),
            (1, 1, true, true),
            (PROBE_TRUSTED_MS - 1, 1, true, true),
            (1, 1, true, false),
            (PROBE_KEPT_MS, 1, true, false),
            (0, 2, true, true),
            (PROBE_KEPT_MS, 2, false, false),
        ];
        for (step, (after_ms, epoch, is_closed, has_ended)) in steps.into_iter().enumerate() {
            advance(Duration::from_millis(after_ms)).await;
            assert_eq!(probes.judge(BrokerId(2), BrokerEpoch(epoch), ready(is_closed)).await, has_ended, "step {step}");
        }
    }
}
