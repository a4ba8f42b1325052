//! What a node gets from its machine: random numbers, threads, and in simulations also clocks and a network.
//!
//! Code that reads a clock or opens a socket asks [`simulated`] first. Without the feature `simulation` that is always `None`, and the
//! compiler drops the branch. On a simulated machine everything runs on one thread.

use std::fmt;
use std::future::Future;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinError;
use uuid::Uuid;

/// A connection of a simulated network.
pub trait Wire: AsyncRead + AsyncWrite + Send + Unpin + fmt::Debug {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin + fmt::Debug> Wire for T {}

/// A boxed future, as the traits of a simulated machine return it.
pub type MachineFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A connection and its peer.
pub type Accepted = io::Result<(Box<dyn Wire>, SocketAddr)>;

/// A bound socket of a simulated network.
pub trait Accept: Send + Sync + fmt::Debug {
    /// Where it is bound.
    fn local_addr(&self) -> SocketAddr;
    /// The next connection and its peer.
    fn accept(self: Arc<Self>) -> MachineFuture<Accepted>;
}

/// What the clocks of a machine show.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Clocks {
    /// Time since boot, including time suspended.
    pub boot: Duration,
    /// Time since boot, without time suspended.
    pub awake: Duration,
    /// Time since 1970.
    pub wall: Duration,
}

/// A simulated machine.
pub trait Machine: Send + Sync {
    fn clocks(&self) -> Clocks;
    /// Random bits from the simulation's seed.
    fn random(&self) -> u128;
    /// How long the next piece of blocking work (a sync, say) takes.
    fn work_time(&self) -> Duration;
    fn bind(&self, address: &str) -> io::Result<Arc<dyn Accept>>;
    /// Connects to a node by name or address.
    fn connect(&self, host: &str, port: u16) -> MachineFuture<io::Result<Box<dyn Wire>>>;
}

/// The machine that the current thread simulates.
#[cfg(not(feature = "simulation"))]
#[inline]
pub const fn simulated() -> Option<Arc<dyn Machine>> {
    None
}

#[cfg(feature = "simulation")]
pub use enabled::{simulate, simulated};

#[cfg(feature = "simulation")]
mod enabled {
    use super::{Arc, Machine};
    use std::cell::RefCell;

    thread_local! {
        static HERE: RefCell<Option<Arc<dyn Machine>>> = const { RefCell::new(None) };
    }

    /// The machine that the current thread simulates.
    pub fn simulated() -> Option<Arc<dyn Machine>> {
        HERE.with_borrow(Clone::clone)
    }

    /// Runs `work` with every node of this thread on `machine`.
    pub fn simulate<T>(machine: Arc<dyn Machine>, work: impl FnOnce() -> T) -> T {
        struct Restore(Option<Arc<dyn Machine>>);
        impl Drop for Restore {
            fn drop(&mut self) {
                HERE.replace(self.0.take());
            }
        }
        let _restore = Restore(HERE.replace(Some(machine)));
        work()
    }
}

pub fn uuid_v4() -> Uuid {
    match simulated() {
        Some(machine) => uuid::Builder::from_random_bytes(machine.random().to_be_bytes()).into_uuid(),
        None => Uuid::new_v4(),
    }
}

/// Unguessable random bytes. They come from version 4 UUIDs, so six bits in every sixteen bytes are fixed.
pub fn secret_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    bytes.chunks_mut(16).for_each(|part| part.copy_from_slice(&uuid_v4().into_bytes()[..part.len()]));
    bytes
}

/// A UUID that begins with the time.
pub fn uuid_v7() -> Uuid {
    match simulated() {
        Some(machine) => {
            let millis = u64::try_from(machine.clocks().wall.as_millis()).unwrap_or(u64::MAX);
            let mut random = [0; 10];
            random.copy_from_slice(&machine.random().to_be_bytes()[..10]);
            uuid::Builder::from_unix_timestamp_millis(millis, &random).into_uuid()
        }
        None => Uuid::now_v7(),
    }
}

/// 64 random bits, for jitter and placement. Not for secrets.
pub fn random() -> u64 {
    if simulated().is_some() {
        // Six bits of a UUID are fixed. None of them are at the same position in both halves.
        let (high, low) = uuid_v4().as_u64_pair();
        return high ^ low;
    }
    // Every client call needs random bits, and a system call each time would be too slow. `RandomState` makes one per
    // thread.
    RandomState::new().build_hasher().finish()
}

/// Runs work that blocks on a thread of its own.
/// Fails if the work panics or the runtime ends.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    if simulated().is_some() {
        pause().await;
        return Ok(work());
    }
    tokio::task::spawn_blocking(work).await
}

/// On a simulated machine, waits for as long as a piece of blocking work takes. Elsewhere it does nothing.
pub async fn pause() {
    if let Some(machine) = simulated() {
        tokio::time::sleep(machine.work_time()).await;
    }
}

/// Work on a thread of its own, which it may block. On a simulated machine it is a task.
#[derive(Debug)]
pub struct Worker(Kind);

#[derive(Debug)]
enum Kind {
    Thread(std::thread::JoinHandle<()>),
    Task(tokio::task::JoinHandle<()>),
}

/// The thread or the runtime of a worker could not be created.
#[derive(Debug, thiserror::Error)]
#[error("thread {name}: {source}")]
pub struct SpawnError {
    pub name: String,
    pub source: io::Error,
}

impl From<SpawnError> for io::Error {
    fn from(error: SpawnError) -> Self {
        Self::new(error.source.kind(), error)
    }
}

impl Worker {
    /// Starts a worker that uses no sockets, which halves the cost of waking it. `begin` runs on the new thread, within its
    /// runtime, and returns the work.
    pub fn start<F, E>(name: &str, begin: impl FnOnce() -> Result<F, E> + Send + 'static) -> Result<Self, E>
    where
        F: Future<Output = ()> + 'static,
        E: From<SpawnError> + Send + 'static,
    {
        Self::on(name, || Builder::new_current_thread().enable_time().build(), begin)
    }

    /// As [`Worker::start`], for a worker that uses sockets.
    pub fn start_with_sockets<F, E>(
        name: &str,
        begin: impl FnOnce() -> Result<F, E> + Send + 'static,
    ) -> Result<Self, E>
    where
        F: Future<Output = ()> + 'static,
        E: From<SpawnError> + Send + 'static,
    {
        Self::on(name, || Builder::new_current_thread().enable_all().build(), begin)
    }

    fn on<F, E>(
        name: &str,
        runtime: fn() -> io::Result<Runtime>,
        begin: impl FnOnce() -> Result<F, E> + Send + 'static,
    ) -> Result<Self, E>
    where
        F: Future<Output = ()> + 'static,
        E: From<SpawnError> + Send + 'static,
    {
        if simulated().is_some() {
            return Ok(Self(Kind::Task(tokio::task::spawn_local(begin()?))));
        }
        // Unoptimised code copies the work in every frame that passes it on, and those frames last as long as the thread.
        let begin: Box<dyn FnOnce() -> _ + Send> = Box::new(move || begin().map(Box::pin));
        let no_thread = |name: &str, source: io::Error| E::from(SpawnError { name: name.to_owned(), source });
        let (begun, beginning) = std::sync::mpsc::sync_channel::<Result<(), E>>(1);
        let thread_name = name.to_owned();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            // Build the runtime on the new thread. If the caller built it and spawning failed, it would be dropped
            // inside the caller's runtime, which panics.
            let runtime = match runtime() {
                Ok(runtime) => runtime,
                Err(error) => return drop(begun.send(Err(no_thread(&thread_name, error)))),
            };
            runtime.block_on(async move {
                match begin() {
                    Ok(work) => {
                        begun.send(Ok(())).ok();
                        work.await;
                    }
                    Err(error) => drop(begun.send(Err(error))),
                }
            });
            runtime.shutdown_background();
        });
        let thread = thread.map_err(|error| no_thread(name, error))?;
        let ended = |_| Err(no_thread(name, io::Error::other("it ended before it began")));
        beginning.recv().unwrap_or_else(ended)?;
        Ok(Self(Kind::Thread(thread)))
    }

    /// A worker on a thread that was started otherwise.
    pub fn thread(thread: std::thread::JoinHandle<()>) -> Self {
        Self(Kind::Thread(thread))
    }

    /// Waits until it ends. False if it panicked.
    pub async fn join(self) -> bool {
        match self.0 {
            Kind::Thread(thread) => {
                tokio::task::spawn_blocking(move || thread.join()).await.is_ok_and(|ended| ended.is_ok())
            }
            Kind::Task(task) => task.await.is_ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn large_work_does_not_overflow_the_stack_of_its_thread() {
        let state: [u8; 112 << 10] = std::array::from_fn(|_| 7);
        let work = async move { assert_eq!(std::hint::black_box(&state).last(), Some(&7)) };
        let worker = Worker::start("large", move || Ok::<_, io::Error>(work)).expect("threads start");
        assert!(worker.join().await);
    }

    #[tokio::test]
    async fn a_worker_runs_until_its_queue_ends_and_is_joined() {
        let (sender, mut queue) = tokio::sync::mpsc::unbounded_channel::<u32>();
        let (done, sum) = tokio::sync::oneshot::channel();
        let worker = Worker::start("sum", move || {
            Ok::<_, io::Error>(async move {
                let mut total = 0;
                while let Some(next) = queue.recv().await {
                    total += next;
                }
                done.send(total).ok();
            })
        });
        let worker = worker.expect("threads start");
        (1..=3).for_each(|n| sender.send(n).expect("it listens"));
        drop(sender);
        assert_eq!(sum.await, Ok(6));
        assert!(worker.join().await);
    }

    #[tokio::test]
    async fn a_worker_that_cannot_begin_returns_its_error() {
        let refused = Worker::start("none", || Err::<std::future::Ready<()>, _>(io::Error::other("no port")));
        assert_eq!(refused.expect_err("it did not begin").to_string(), "no port");
    }

    #[tokio::test]
    async fn a_worker_whose_thread_ends_too_early_is_named() {
        let panics = || -> Result<std::future::Ready<()>, io::Error> { panic!("on purpose") };
        let refused = Worker::start("third", panics).expect_err("it ended");
        assert_eq!(refused.to_string(), "thread third: it ended before it began");
    }

    #[test]
    fn every_bit_of_a_random_number_varies() {
        let (mut zeros, mut ones) = (0_u64, 0_u64);
        for _ in 0..256 {
            let random = random();
            (zeros, ones) = (zeros | !random, ones | random);
        }
        assert_eq!((zeros, ones), (u64::MAX, u64::MAX));
    }
}
