//! Tests with padded probes whether the links to some brokers carry given rates, all at once, because they may share one way out.
//!
//! Heartbeats and acknowledgements take the same way. So the rounds begin small and double, and the first late one ends the test.

use futures_util::future::join_all;
use protocol::ids::BrokerId;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, timeout};

use crate::limits::{LINK_TEST_FULL_ROUNDS, LINK_TEST_PROBES, LINK_TEST_ROUND_MS, PEER_PADDING_BYTES, PUSH_BYTES};

/// None if a broker cannot be reached. `probe` sends so many bytes over a connection or a new one, and returns that once they have arrived.
pub(super) async fn run<C: Clone, F: Future<Output = Option<C>>>(
    rates: BTreeMap<BrokerId, u64>,
    probe: impl Fn(BrokerId, Option<C>, usize) -> F,
) -> Option<bool> {
    let (mut links, mut round_trip) = (Vec::new(), Duration::ZERO);
    for (peer, rate) in rates {
        let (channel, began) = (probe(peer, None, 0).await?, Instant::now());
        links.push((peer, probe(peer, Some(channel), 0).await?, rate));
        round_trip = round_trip.max(began.elapsed());
    }
    // A round lasts a round trip longer, in which the window of TCP can double with it.
    let length = Duration::from_millis(LINK_TEST_ROUND_MS) + round_trip;
    let bytes_at = |rate: u64| (rate as f64 * length.as_secs_f64()) as u64;
    let largest = links.iter().map(|(.., rate)| bytes_at(*rate)).max().unwrap_or(0);
    let doublings = (largest / PEER_PADDING_BYTES as u64).max(1).ilog2();
    for round in 0..doublings + LINK_TEST_FULL_ROUNDS {
        let mut sending = Vec::new();
        for (peer, channel, rate) in &links {
            let share = (bytes_at(*rate) >> doublings.saturating_sub(round)) / LINK_TEST_PROBES;
            sending.extend((0..LINK_TEST_PROBES).map(|_| send(&probe, *peer, channel.clone(), share)));
        }
        if !timeout(length + round_trip, join_all(sending)).await.is_ok_and(|sent| sent.iter().all(Option::is_some)) {
            return Some(false);
        }
    }
    Some(true)
}

async fn send<C, F: Future<Output = Option<C>>>(
    probe: &impl Fn(BrokerId, Option<C>, usize) -> F,
    peer: BrokerId,
    mut channel: C,
    mut bytes: u64,
) -> Option<()> {
    while bytes > 0 {
        let padding = bytes.min(PUSH_BYTES as u64);
        channel = probe(peer, Some(channel), padding as usize).await?;
        bytes -= padding;
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::vitals::Monitor;
    use protocol::vitals::{SlowLinkOrder, Vitals};
    use std::cell::Cell;

    #[tokio::test(start_paused = true)]
    async fn links_pass_only_if_they_carry_all_rates_together_and_a_slow_one_is_not_flooded() {
        for (bytes_per_second, passes) in [(21e6, true), (19e6, false), (1e5, false)] {
            let busy_until = Cell::new(Instant::now());
            let way_out = |_, _, bytes: usize| {
                let sent =
                    busy_until.get().max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / bytes_per_second);
                busy_until.set(sent);
                async move {
                    tokio::time::sleep_until(sent + Duration::from_millis(20)).await;
                    Some(())
                }
            };
            let rates = [(BrokerId(2), 10_000_000), (BrokerId(3), 10_000_000)].into();
            assert_eq!(run(rates, way_out).await, Some(passes), "{bytes_per_second}");
            assert!(busy_until.get() < Instant::now() + Duration::from_millis(2 * LINK_TEST_ROUND_MS));
        }
    }

    #[test]
    fn a_verdict_is_reported_until_the_test_is_passed() {
        let monitor = Monitor::default();
        let after = |order| {
            monitor.take_order(order);
            monitor.publish(Vitals::default(), false);
            (monitor.latest().has_slow_links, monitor.due_test(0).is_some())
        };
        let test = Some(SlowLinkOrder { is_test_due: true, ..SlowLinkOrder::default() });
        let orders = [None, Some(SlowLinkOrder::default()), None, test.clone()];
        assert_eq!(orders.map(after), [(false, false), (true, false), (true, false), (true, true)]);
        monitor.link_trial.lock().tested(true, 0);
        assert_eq!(after(test), (false, false));
    }
}
