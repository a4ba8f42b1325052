//! Delays new connections from addresses whose earlier connections were useless: they got no request answered, broke
//! the protocol or flooded. Open connections are not affected.
//!
//! A delay and not a ban, since many clients, or nodes, may share one address (NAT, a proxy): a client that connects once waits once,
//! while a flood waits for each of its connections.

use super::connection_handle::{ConnectionHandle, Progress};
use crate::cutoff::AcceptedStream;
use crate::limits as l;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::time::{Instant, timeout};

/// Connections that were delayed before they were served. Label `listener`.
const CONNECTIONS_HELD_BACK: &str = "seawall_connections_held_back_total";

/// Connections that were closed because they flooded. Label `listener`.
const CONNECTIONS_FLOODED: &str = "seawall_connections_flooded_total";

/// Whom a listener is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// Nodes of the cluster. All of them may come from one address.
    Nodes,
    Everybody,
}

/// What happens to a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Serve,
    /// Serve it after this time. It counts as delayed until [`Reputations::end_delay`].
    Delay(Duration),
    Close,
}

/// What is known of one address.
#[derive(Debug, Clone, Copy)]
struct Reputation {
    /// When all of its useless connections are forgotten: one every [`l::USELESS_FORGOTTEN_MS`].
    clear_at: Instant,
    /// Connections that are delayed at the moment.
    delayed: usize,
}

impl Reputation {
    /// Useless connections that are not forgotten yet.
    fn useless(&self, now: Instant) -> u64 {
        let left = self.clear_at.saturating_duration_since(now).as_millis();
        u64::try_from(left).unwrap_or(u64::MAX).div_ceil(l::USELESS_FORGOTTEN_MS)
    }
}

/// The address to which a connection is attributed. For public IPv6 this is the whole /64 network, which is what one
/// machine gets on the internet. In private networks each machine has a single address.
pub fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(six) if six.is_unique_local() => IpAddr::V6(six),
        IpAddr::V6(six) => IpAddr::V6(Ipv6Addr::from_bits(six.to_bits() >> 64 << 64)),
        four => four,
    }
}

/// The reputations of all addresses that connect to one listener.
///
/// An address may have [`l::USELESS_ALLOWED`] useless connections. Beyond that its new ones are delayed, longer with each useless one. When
/// [`l::DELAYED_MAX`] of them are delayed, the next is closed. Nodes are served at once instead, and their delays are far
/// below the shortest session timeout: a flood from a node's address must not cost a broker its lease.
#[derive(Debug)]
pub(super) struct Reputations {
    listener: &'static str,
    audience: Audience,
    known: BTreeMap<IpAddr, Reputation>,
    /// When an address was last reported.
    reported: Option<Instant>,
}

impl Reputations {
    pub(super) fn new(listener: &'static str, audience: Audience) -> Self {
        for name in [CONNECTIONS_HELD_BACK, CONNECTIONS_FLOODED] {
            metrics::counter!(name, "listener" => listener).increment(0);
        }
        Self { listener, audience, known: BTreeMap::new(), reported: None }
    }

    /// Adds `faults` useless connections to an address. Returns true if a warning should be logged: the address has
    /// just become the only one that is delayed, and there was no recent warning. Warnings are rate-limited because an
    /// address close to the limit crosses it again and again.
    fn record(&mut self, from: IpAddr, faults: u64, now: Instant) -> bool {
        if !self.known.contains_key(&from) && self.known.len() >= l::SOURCES_REMEMBERED_MAX {
            self.known.retain(|_, reputation| reputation.delayed > 0 || reputation.clear_at > now);
            if self.known.len() >= l::SOURCES_REMEMBERED_MAX {
                return false;
            }
        }
        let reputation = self.known.entry(from).or_insert(Reputation { clear_at: now, delayed: 0 });
        let before = reputation.useless(now);
        let useless = (before + faults).min(l::USELESS_REMEMBERED_MAX);
        reputation.clear_at = now + Duration::from_millis(useless * l::USELESS_FORGOTTEN_MS);
        let begins = before <= l::USELESS_ALLOWED && useless > l::USELESS_ALLOWED;
        let is_recent = |reported: Instant| {
            now.saturating_duration_since(reported) < Duration::from_millis(l::DELAYS_REPORTED_EVERY_MS)
        };
        let reports = begins
            && !self.reported.is_some_and(is_recent)
            && self.known.values().filter(|known| known.useless(now) > l::USELESS_ALLOWED).count() == 1;
        if reports {
            self.reported = Some(now);
        }
        reports
    }

    fn admit(&mut self, from: IpAddr, now: Instant) -> Admission {
        let Some(reputation) = self.known.get_mut(&from) else { return Admission::Serve };
        let excess = reputation.useless(now).saturating_sub(l::USELESS_ALLOWED);
        if excess == 0 {
            return Admission::Serve;
        }
        let (longest, otherwise) = match self.audience {
            Audience::Nodes => (l::NODE_DELAY_MS_MAX, Admission::Serve),
            Audience::Everybody => (l::DELAY_MS_MAX, Admission::Close),
        };
        if reputation.delayed >= l::DELAYED_MAX {
            return otherwise;
        }
        reputation.delayed += 1;
        Admission::Delay(Duration::from_millis((excess * l::DELAY_STEP_MS).min(longest)))
    }

    /// A connection is not delayed any more.
    fn end_delay(&mut self, from: IpAddr) {
        if let Some(reputation) = self.known.get_mut(&from) {
            reputation.delayed = reputation.delayed.saturating_sub(1);
        }
    }

    #[cfg(test)]
    pub(super) fn has_faults(&self) -> bool {
        !self.known.is_empty()
    }

    #[cfg(test)]
    pub(super) fn useless_from(&self, from: IpAddr) -> u64 {
        self.known.get(&from).map_or(0, |reputation| reputation.useless(Instant::now()))
    }
}

/// One connection, from accept to its end. Its fault, if it has one, counts against its address when this is dropped.
#[derive(Debug)]
pub(super) struct ConnectionOutcome {
    reputations: Arc<Mutex<Reputations>>,
    from: IpAddr,
    is_delayed: bool,
    pub(super) handle: ConnectionHandle,
}

impl ConnectionOutcome {
    /// `from`: the [`source`] of the connection.
    pub(super) fn new(reputations: &Arc<Mutex<Reputations>>, from: IpAddr) -> Self {
        Self { reputations: Arc::clone(reputations), from, is_delayed: false, handle: ConnectionHandle::default() }
    }

    /// Decides what happens to the connection. After `Delay` it has to [`Self::wait`].
    pub(super) fn admission(&mut self) -> Admission {
        let mut reputations = self.reputations.lock();
        let admission = reputations.admit(self.from, Instant::now());
        if matches!(admission, Admission::Delay(_)) {
            self.is_delayed = true;
            metrics::counter!(CONNECTIONS_HELD_BACK, "listener" => reputations.listener).increment(1);
        }
        admission
    }

    /// Delays the connection. None: its peer has hung up meanwhile.
    pub(super) async fn wait(&mut self, stream: AcceptedStream, delay: Duration) -> Option<AcceptedStream> {
        // This interest becomes ready when the peer hangs up, and not when it sends.
        let hung_up = timeout(delay, stream.ready(Interest::PRIORITY)).await.is_ok();
        self.end_delay();
        if hung_up {
            self.handle.record(Progress::NotServed);
            return None;
        }
        Some(stream)
    }

    fn end_delay(&mut self) {
        if std::mem::take(&mut self.is_delayed) {
            self.reputations.lock().end_delay(self.from);
        }
    }
}

impl Drop for ConnectionOutcome {
    fn drop(&mut self) {
        self.end_delay();
        let (address, progress) = (self.from, self.handle.progress());
        if progress.faults() == 0 {
            return;
        }
        let mut reputations = self.reputations.lock();
        let listener = reputations.listener;
        if progress == Progress::Flooded {
            metrics::counter!(CONNECTIONS_FLOODED, "listener" => listener).increment(1);
        }
        let reports = reputations.record(address, progress.faults(), Instant::now());
        drop(reputations);
        if reports {
            tracing::warn!(listener, %address, "many connections came to nothing: new ones from there wait before they are served");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FLOODER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    fn reputations(audience: Audience) -> (Reputations, Instant) {
        (Reputations::new("test", audience), Instant::now())
    }

    /// What a new connection meets after so many useless ones.
    fn after(reputations: &mut Reputations, useless: u64, now: Instant) -> Admission {
        for _ in 0..useless {
            reputations.record(FLOODER, 1, now);
        }
        reputations.admit(FLOODER, now)
    }

    #[test]
    fn the_delay_grows_with_each_useless_connection_up_to_its_limit() {
        let (mut reputations, now) = reputations(Audience::Everybody);
        assert_eq!(after(&mut reputations, l::USELESS_ALLOWED, now), Admission::Serve);
        let step = Duration::from_millis(l::DELAY_STEP_MS);
        assert_eq!(after(&mut reputations, 1, now), Admission::Delay(step));
        assert_eq!(after(&mut reputations, 1, now), Admission::Delay(step * 2));
        let longest = Duration::from_millis(l::DELAY_MS_MAX);
        assert_eq!(after(&mut reputations, 1_000_000, now), Admission::Delay(longest));
        let other = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));
        assert_eq!(reputations.admit(other, now), Admission::Serve, "another address is not affected");
    }

    #[test]
    fn useless_connections_are_forgotten_in_a_bounded_time() {
        let (mut reputations, now) = reputations(Audience::Everybody);
        assert!(matches!(after(&mut reputations, 1_000_000, now), Admission::Delay(_)));
        reputations.end_delay(FLOODER);
        let most = Duration::from_millis((l::USELESS_REMEMBERED_MAX - l::USELESS_ALLOWED) * l::USELESS_FORGOTTEN_MS);
        assert!(matches!(reputations.admit(FLOODER, now + most - Duration::from_millis(1)), Admission::Delay(_)));
        assert_eq!(reputations.admit(FLOODER, now + most), Admission::Serve);
    }

    #[test]
    fn beyond_the_limit_of_delayed_connections_clients_are_closed_and_nodes_are_served() {
        for (audience, expected) in [(Audience::Everybody, Admission::Close), (Audience::Nodes, Admission::Serve)] {
            let (mut reputations, now) = reputations(audience);
            let _first = after(&mut reputations, 10_000, now);
            for _ in 1..l::DELAYED_MAX {
                assert!(matches!(reputations.admit(FLOODER, now), Admission::Delay(_)), "{audience:?}");
            }
            assert_eq!(reputations.admit(FLOODER, now), expected, "{audience:?}");
            reputations.end_delay(FLOODER);
            assert!(matches!(reputations.admit(FLOODER, now), Admission::Delay(_)), "{audience:?}: one has gone");
        }
    }

    #[test]
    fn the_delay_of_a_node_is_a_fraction_of_the_shortest_session_timeout() {
        let (mut reputations, now) = reputations(Audience::Nodes);
        let Admission::Delay(delay) = after(&mut reputations, 10_000, now) else { panic!("it is not delayed") };
        assert!(delay * 10 <= Duration::from_millis(protocol::limits::SESSION_TIMEOUT_MS_MIN), "{delay:?}");
    }

    #[test]
    fn a_flood_counts_as_many_useless_connections_and_its_beginning_is_reported_once() {
        let (mut reputations, now) = reputations(Audience::Everybody);
        let floods = l::USELESS_ALLOWED / l::FLOOD_COUNTS_AS + 1;
        let reported = (0..floods * 2).filter(|_| reputations.record(FLOODER, l::FLOOD_COUNTS_AS, now)).count();
        assert_eq!(reported, 1);
        assert!(matches!(reputations.admit(FLOODER, now), Admission::Delay(_)));
    }

    #[test]
    fn an_address_around_the_limit_is_reported_once_a_minute() {
        let (mut reputations, now) = reputations(Audience::Everybody);
        assert!(reputations.record(FLOODER, l::USELESS_ALLOWED + 1, now));
        let every = Duration::from_millis(l::USELESS_FORGOTTEN_MS);
        let times = (1..).map(|number| now + every * number);
        let within = times.take_while(|time| *time <= now + Duration::from_millis(2 * l::DELAYS_REPORTED_EVERY_MS));
        assert_eq!(within.filter(|time| reputations.record(FLOODER, 1, *time)).count(), 2);
    }

    #[test]
    fn a_bounded_number_of_addresses_is_remembered_and_forgotten_faults_make_room() {
        let (mut reputations, now) = reputations(Audience::Everybody);
        let numbered = |number: usize| IpAddr::V4(u32::try_from(number).expect("few").into());
        for number in 0..l::SOURCES_REMEMBERED_MAX * 2 {
            reputations.record(numbered(number), 1, now);
        }
        assert_eq!(reputations.known.len(), l::SOURCES_REMEMBERED_MAX);
        let later = now + Duration::from_millis(l::USELESS_FORGOTTEN_MS);
        reputations.record(FLOODER, 1, later);
        assert_eq!(reputations.known.len(), 1);
    }

    #[test]
    fn an_ipv6_network_counts_as_one_address() {
        let parse = |text: &str| source(text.parse().expect("an address"));
        assert_eq!(parse("2001:db8:1:2:3:4:5:6"), parse("2001:db8:1:2:ffff::1"));
        assert_ne!(parse("2001:db8:1:2::1"), parse("2001:db8:1:3::1"));
        assert_ne!(parse("fd00::1"), parse("fd00::2"), "two pods");
        assert_eq!(parse("::ffff:192.0.2.1"), FLOODER);
    }
}
