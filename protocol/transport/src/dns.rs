//! Host names and their last known addresses, so that a process goes on reaching its peers while DNS is away.
//!
//! DNS often fails together with a zone, which is just when nodes have to open new connections. So only a newer answer replaces an
//! address. Silence does not, and neither does an error: a name server that has lost its own data also says "no such host".
//!
//! The system's resolver blocks, for many seconds if DNS is silent. It never runs on a runtime's threads, which the disk needs.

use crate::limits::{DNS_HOSTS_MAX, DNS_PATIENCE, DNS_PATIENCE_UNUSED, DNS_REFRESH, DNS_REUSE, DNS_THREADS_MAX};
use crate::machine;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

static SYSTEM: LazyLock<Arc<Resolver>> =
    LazyLock::new(|| Resolver::new(|host| (host, 0).to_socket_addrs().map(Vec::from_iter)));

/// The addresses of a host, with port 0. Only a name that has never been resolved waits for as long as DNS takes.
pub(crate) async fn resolve(host: &str) -> io::Result<Vec<SocketAddr>> {
    SYSTEM.resolve(host).await
}

/// Looks a peer up in the background, unless that was done recently. Nodes keep calling this for every peer that they may have to dial.
pub fn prefetch(host: &str) {
    if machine::simulated().is_none() && host.parse::<IpAddr>().is_err() {
        SYSTEM.prefetch(host);
    }
}

/// All known addresses, one host to a line, for the process that replaces this one.
pub fn export() -> Vec<String> {
    SYSTEM.export()
}

/// Takes over what [`export`] has returned.
pub fn import<'a>(lines: impl Iterator<Item = &'a str>) {
    SYSTEM.import(lines);
}

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

struct Resolver {
    lookup: Box<Lookup>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    hosts: BTreeMap<String, Host>,
    /// Lookups that wait for a thread.
    queue: VecDeque<(String, watch::Sender<Answer>)>,
    threads: usize,
}

#[derive(Default)]
struct Host {
    /// When the latest lookup was asked for.
    asked: Option<Instant>,
    /// How long after that a connection still waits for it.
    patience: Duration,
    answer: watch::Sender<Answer>,
}

#[derive(Default)]
struct Answer {
    /// From the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup failed.
    error: Option<String>,
    is_pending: bool,
}

impl Resolver {
    fn new(lookup: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { lookup: Box::new(lookup), state: Mutex::default() })
    }

    async fn resolve(self: &Arc<Self>, host: &str) -> io::Result<Vec<SocketAddr>> {
        let (deadline, mut answer) =
            self.ask(host, |asked, last| last.addresses.is_empty() || asked.elapsed() >= DNS_REUSE);
        // The waits cannot fail, because a pending lookup holds a sender.
        drop(answer.wait_for(|answer| !answer.is_pending || !answer.addresses.is_empty()).await);
        // A name server that works gets a moment to say that the host has moved.
        let settled = answer.wait_for(|answer| !answer.is_pending || answer.error.is_some());
        drop(timeout_at(deadline, settled).await);
        let answer = answer.borrow();
        match &answer.error {
            Some(error) if answer.addresses.is_empty() => Err(io::Error::other(error.clone())),
            _ => Ok(answer.addresses.clone()),
        }
    }

    fn prefetch(self: &Arc<Self>, host: &str) {
        self.ask(host, |asked, last| {
            asked.elapsed() >= if last.addresses.is_empty() { DNS_REUSE } else { DNS_REFRESH }
        });
    }

    /// Starts a lookup if none is pending and the last one `is_stale`. Returns until when to wait for the latest one, and its answer.
    fn ask(
        self: &Arc<Self>,
        name: &str,
        is_stale: impl Fn(Instant, &Answer) -> bool,
    ) -> (Instant, watch::Receiver<Answer>) {
        let mut state = self.state.lock();
        let host = state.host(name);
        let answer = host.answer.subscribe();
        let suffices = |asked: &Instant| {
            let last = answer.borrow();
            last.is_pending || !is_stale(*asked, &last)
        };
        if let Some(asked) = host.asked.filter(suffices) {
            return (asked + host.patience, answer);
        }
        let is_unused = host.asked.is_some_and(|asked| asked.elapsed() > 2 * DNS_REFRESH);
        host.patience = if is_unused { DNS_PATIENCE_UNUSED } else { DNS_PATIENCE };
        let (deadline, sender) = (*host.asked.insert(Instant::now()) + host.patience, host.answer.clone());
        sender.send_modify(|answer| answer.is_pending = true);
        match self.make_room(&mut state) {
            // Somebody may be waiting for a new name, so it goes first.
            Ok(()) if answer.borrow().addresses.is_empty() => state.queue.push_front((name.to_owned(), sender)),
            Ok(()) => state.queue.push_back((name.to_owned(), sender)),
            Err(error) => sender.send_modify(|answer| answer.settle(name, Err(error))),
        }
        (deadline, answer)
    }

    /// Makes sure that a thread will take one more lookup from the queue.
    fn make_room(self: &Arc<Self>, state: &mut State) -> io::Result<()> {
        if state.queue.len() >= DNS_HOSTS_MAX {
            return Err(io::Error::other(format!("{DNS_HOSTS_MAX} host names are already waiting for DNS")));
        }
        if state.threads < DNS_THREADS_MAX {
            let resolver = Arc::clone(self);
            std::thread::Builder::new().name("dns".to_owned()).spawn(move || resolver.work())?;
            state.threads += 1;
        }
        Ok(())
    }

    /// Runs until the queue is empty.
    fn work(&self) {
        loop {
            let mut state = self.state.lock();
            let Some((name, answer)) = state.queue.pop_front() else {
                state.threads -= 1;
                return;
            };
            drop(state);
            let outcome = (self.lookup)(&name);
            answer.send_modify(|answer| answer.settle(&name, outcome));
        }
    }

    fn export(&self) -> Vec<String> {
        let line = |(name, host): (&String, &Host)| {
            let addresses: Vec<String> = host.answer.borrow().addresses.iter().map(ToString::to_string).collect();
            (!addresses.is_empty()).then(|| format!("{name} {}", addresses.join(" ")))
        };
        self.state.lock().hosts.iter().filter_map(line).collect()
    }

    fn import<'a>(&self, lines: impl Iterator<Item = &'a str>) {
        for (name, addresses) in lines.filter_map(|line| line.split_once(' ')) {
            let addresses = addresses.split(' ').filter_map(|address| address.parse().ok()).collect();
            self.state.lock().host(name).answer.send_modify(|answer| answer.addresses = addresses);
        }
    }
}

impl State {
    /// Adds the host if it is new. In a full table it replaces the one that was asked for longest ago.
    fn host(&mut self, name: &str) -> &mut Host {
        if self.hosts.len() >= DNS_HOSTS_MAX
            && !self.hosts.contains_key(name)
            && let Some(oldest) = self.hosts.iter().min_by_key(|(_, host)| host.asked).map(|(name, _)| name.clone())
        {
            self.hosts.remove(&oldest);
        }
        self.hosts.entry(name.to_owned()).or_default()
    }
}

impl Answer {
    fn settle(&mut self, host: &str, outcome: io::Result<Vec<SocketAddr>>) {
        self.is_pending = false;
        let error = match outcome {
            Ok(addresses) if addresses.is_empty() => "the name has no address".to_owned(),
            Ok(addresses) => {
                (self.addresses, self.error) = (addresses, None);
                return;
            }
            Err(error) => error.to_string(),
        };
        if let (None, Some(last)) = (&self.error, self.addresses.first()) {
            tracing::warn!(host, address = %last.ip(), error, "cannot look up a host name; using its last known address");
        }
        self.error = Some(error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    /// A resolver whose name server is silent until the test sends it an answer.
    fn resolver() -> (Arc<Resolver>, mpsc::Sender<io::Result<Vec<SocketAddr>>>) {
        let (server, answers) = mpsc::channel();
        let answers = Mutex::new(answers);
        (Resolver::new(move |_| answers.lock().recv().map_err(io::Error::other)?), server)
    }

    fn at(last: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last], 0).into()]
    }

    async fn answered(resolver: &Resolver, host: &str) {
        let mut answer = resolver.state.lock().hosts[host].answer.subscribe();
        answer.wait_for(|answer| !answer.is_pending).await.expect("the table has the sender");
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_outlasts_silence_and_errors_until_a_new_one_arrives() {
        let (resolver, server) = resolver();
        resolver.prefetch("peer");
        server.send(Ok(at(1))).expect("it listens");
        answered(&resolver, "peer").await;
        for (answer, expected) in [(Err(io::Error::other("no such host")), 1), (Ok(Vec::new()), 1), (Ok(at(2)), 2)] {
            tokio::time::advance(DNS_REUSE).await;
            assert_eq!(resolver.resolve("peer").await.expect("it is known"), at(1), "while DNS is silent");
            server.send(answer).expect("it listens");
            answered(&resolver, "peer").await;
            assert_eq!(resolver.resolve("peer").await.expect("it is known"), at(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_host_that_was_not_used_for_long_waits_for_a_slow_name_server() {
        for (pause, wait) in [(DNS_REFRESH, DNS_PATIENCE), (3 * DNS_REFRESH, DNS_PATIENCE_UNUSED)] {
            let (resolver, server) = resolver();
            server.send(Ok(at(1))).expect("it listens");
            resolver.resolve("store").await.expect("it exists");
            tokio::time::advance(pause).await;
            assert_eq!(resolver.ask("store", |_, _| true).0, Instant::now() + wait);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unknown_name_fails_with_the_cause_and_is_looked_up_again() {
        let (resolver, server) = resolver();
        server.send(Err(io::Error::other("no such host"))).expect("it listens");
        assert_eq!(resolver.resolve("peer").await.expect_err("it is unknown").to_string(), "no such host");
        server.send(Ok(at(1))).expect("it listens");
        assert_eq!(resolver.resolve("peer").await.expect("it exists now"), at(1));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_costs_one_thread_for_each_name_up_to_a_limit() {
        let (resolver, _silent) = resolver();
        for _ in 0..10 {
            resolver.prefetch("peer");
            tokio::time::advance(DNS_REFRESH).await;
        }
        assert_eq!(resolver.state.lock().threads, 1);
        (0..DNS_HOSTS_MAX + 2 * DNS_THREADS_MAX).for_each(|number| resolver.prefetch(&format!("peer-{number}")));
        let state = resolver.state.lock();
        assert_eq!((state.threads, state.hosts.len()), (DNS_THREADS_MAX, DNS_HOSTS_MAX));
        assert!(state.queue.len() <= DNS_HOSTS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_process_takes_over_the_addresses() {
        let ((old, server), (new, _silent)) = (resolver(), resolver());
        let addresses = [at(1), vec!["[::1]:0".parse().expect("an address")]].concat();
        server.send(Ok(addresses.clone())).expect("it listens");
        old.resolve("peer").await.expect("it exists");
        new.import(old.export().iter().map(String::as_str));
        assert_eq!(new.resolve("peer").await.expect("it is known"), addresses);
    }
}
