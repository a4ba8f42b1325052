//! The thread that runs the planner: it passes images and answers in, and starts the jobs that come out.
//!
//! While the image gives this broker nothing to copy, it has no timer and no connection.

use broker_engine::mailbox::Shards;
use broker_engine::metadata::images::Images;
use broker_remote::Remotes;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use metrics::{Counter, counter};
use parking_lot::Mutex;
use protocol::error::ApiError;
use protocol::ids::{BrokerId, LinkId, Millis};
use protocol::rpc::pb::links::v1::{SurveyResponse, ThrottleGrant};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use transport::clock;
use transport::machine::{SpawnError, Worker};

use crate::exchange::{Exchange, Learned, Line, Route};
use crate::giving_way::GivingWay;
use crate::limits::{CONNECTION_IDLE_MS, CONNECTIONS_SPARE, OVERSIZE_BUDGET_BYTES};
use crate::local::LocalLeaders;
use crate::peer::{LineId, Peer};
use crate::planner::{Ask, Done, Effect, JobId, Lane, Planner};

/// Bytes of batches that were copied and committed. Label `link`: its name.
const COPIED_BYTES: &str = "seawall_link_copied_bytes_total";

/// A broker's copying for all of its links. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Mirrors {
    planner: Arc<Mutex<Planner>>,
}

impl Mirrors {
    /// Starts the thread, which ends with `stop`.
    pub fn start(
        me: BrokerId,
        images: Arc<Images>,
        shards: Shards,
        remotes: Remotes,
        stop: CancellationToken,
    ) -> Result<(Self, Worker), SpawnError> {
        let planner = Planner::with_budget(transport::memory::share(crate::limits::COPY_BUDGET_BYTES));
        let mirrors = Self { planner: Arc::new(Mutex::new(planner)) };
        let planner = mirrors.planner.clone();
        let worker = Worker::start_with_sockets("mirror", move || {
            let shell = Shell {
                giving_way: GivingWay::new(shards.clone(), images.clone()),
                me,
                images,
                remotes,
                planner,
                leaders: LocalLeaders::start(shards),
                peers: BTreeMap::new(),
                copied: BTreeMap::new(),
                oversize: Arc::new(Semaphore::new(OVERSIZE_BUDGET_BYTES)),
                running: FuturesUnordered::new(),
                close_idle_at: 0,
            };
            Ok::<_, SpawnError>(shell.run(stop))
        })?;
        Ok((mirrors, worker))
    }

    pub fn grant_throttle(&self, link: LinkId, grant: Option<ThrottleGrant>) {
        self.planner.lock().grant_throttle(link, grant, clock::now());
    }

    /// Adds what the fetchers know about a link to a survey of its leaders.
    pub fn add_to(&self, link: LinkId, survey: &mut SurveyResponse) {
        self.planner.lock().add_to(link, survey, clock::now());
    }
}

struct Shell {
    me: BrokerId,
    images: Arc<Images>,
    remotes: Remotes,
    planner: Arc<Mutex<Planner>>,
    leaders: LocalLeaders,
    giving_way: GivingWay,
    peers: BTreeMap<LinkId, Peer>,
    copied: BTreeMap<LinkId, Counter>,
    oversize: Arc<Semaphore>,
    running: FuturesUnordered<LocalBoxFuture<'static, Finished>>,
    close_idle_at: Millis,
}

enum Finished {
    Local(JobId, Done),
    Remote { id: JobId, link: LinkId, line: LineId, result: Box<Result<(Done, Learned, Line), ApiError>> },
    Spare { link: LinkId, broker: u32, line: Box<Line> },
    Abandoned,
}

impl Shell {
    async fn run(mut self, stop: CancellationToken) {
        let (mut images, mut changes) = (self.images.subscribe(), self.remotes.changes());
        images.mark_changed();
        loop {
            let deadline = self.carry_out();
            let pause = Duration::from_millis(deadline.unwrap_or(0).saturating_sub(clock::now()));
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Ok(()) = images.changed() => self.take_image(),
                Ok(()) = changes.changed() => self.planner.lock().reconnect(),
                Some(finished) = self.running.next() => {
                    self.finish(finished);
                    // Plan once for all that have finished, so that their partitions share requests.
                    while let Some(Some(finished)) = self.running.next().now_or_never() {
                        self.finish(finished);
                    }
                }
                () = tokio::time::sleep(pause), if deadline.is_some() => {}
            }
        }
    }

    fn take_image(&mut self) {
        let (image, mut planner) = (self.images.load(), self.planner.lock());
        planner.set_image(&image, self.me, clock::now());
        let active = image.links.iter().filter(|link| planner.origin(link.id).is_some());
        self.copied = active.map(|link| (link.id, counter!(COPIED_BYTES, "link" => link.name.clone()))).collect();
    }

    /// Starts the planner's jobs. Returns when to ask it again.
    fn carry_out(&mut self) -> Option<Millis> {
        let now = clock::now();
        let (effects, deadline) = {
            let mut planner = self.planner.lock();
            (planner.effects(now), planner.next_deadline())
        };
        for effect in effects {
            match effect {
                Effect::Ask(ask) => self.ask(ask),
                Effect::Disconnect(link) => drop(self.peers.remove(&link)),
                Effect::Shape { id, at } => {
                    self.running.push(self.leaders.shape(at).map(move |done| Finished::Local(id, done)).boxed_local());
                }
                Effect::Sample { id, request } => {
                    self.running
                        .push(self.leaders.sample(request).map(move |done| Finished::Local(id, done)).boxed_local());
                }
                Effect::SourceEnd { at, found } => self.leaders.note_source_end(at, found),
                Effect::Inherit(inherit) => {
                    let (id, stored) = (inherit.id, self.leaders.inherit(inherit));
                    self.running.push(stored.map(move |done| Finished::Local(id, done)).boxed_local());
                }
                Effect::Append(append) => {
                    let (id, bytes, copied) = (append.id, append.batches.len(), self.copied.get(&append.link).cloned());
                    let finish = move |done| {
                        if let (Done::Committed, Some(copied)) = (&done, copied) {
                            copied.increment(bytes as u64);
                        }
                        Finished::Local(id, done)
                    };
                    self.running.push(self.leaders.append(append).map(finish).boxed_local());
                }
            }
        }
        if now >= self.close_idle_at {
            self.close_idle_at = now + CONNECTION_IDLE_MS;
            self.peers.values_mut().for_each(|peer| peer.close_idle(now));
        }
        deadline.map(|deadline| deadline.min(self.close_idle_at))
    }

    fn ask(&mut self, Ask { id, link, broker, lane, question }: Ask) {
        let peer = self.peers.entry(link).or_insert_with(|| {
            let origin = self.planner.lock().origin(link).cloned().expect("the planner asks only for its own links");
            let (remotes, oversize) = (self.remotes.clone(), self.oversize.clone());
            Peer::new(Route { remotes, peer: origin.peer, cluster: origin.cluster, oversize })
        });
        let (line, turn) = ((broker, lane), self.giving_way.turn(link, lane, &question));
        let exchange = peer.exchange(line, question);
        let dropped = peer.dropped.clone();
        // Copying begins with a comparison, so more connections will be needed when that has been answered.
        if let (Ok(Exchange { line: None, lane: Lane::Check, route, address, .. }), Some(broker)) = (&exchange, broker)
        {
            for (route, address) in std::iter::repeat_n((route.clone(), address.clone()), CONNECTIONS_SPARE) {
                self.run_until(dropped.clone(), async move {
                    // The comparison meets the same error, and reports it.
                    let line = route.connect(address.as_ref()).await;
                    line.map_or(Finished::Abandoned, |line| Finished::Spare { link, broker, line: Box::new(line) })
                });
            }
        }
        self.run_until(dropped, async move {
            let result = match exchange {
                Ok(exchange) => turn.take(exchange.run()).await,
                Err(error) => Err(error),
            };
            Finished::Remote { id, link, line, result: Box::new(result) }
        });
    }

    fn run_until(&self, dropped: CancellationToken, job: impl Future<Output = Finished> + 'static) {
        self.running.push(Box::pin(async move {
            tokio::select! {
                biased;
                () = dropped.cancelled() => Finished::Abandoned,
                finished = job => finished,
            }
        }));
    }

    fn finish(&mut self, finished: Finished) {
        let now = clock::now();
        let (id, done) = match finished {
            Finished::Abandoned => return,
            Finished::Spare { link, broker, line } => {
                if let Some(peer) = self.peers.get_mut(&link) {
                    peer.add_spare(broker, *line, now);
                }
                return;
            }
            Finished::Local(id, done) => (id, done),
            Finished::Remote { id, link, line, result } => {
                let Some(peer) = self.peers.get_mut(&link) else { return };
                match *result {
                    Ok((done, learned, connection)) => {
                        peer.answered(line, connection, learned, now);
                        (id, done)
                    }
                    Err(error) => {
                        tracing::debug!(%link, broker = ?line.0, %error, "a request to the source has failed");
                        peer.failed(line.0);
                        (id, Done::Failed(error))
                    }
                }
            }
        };
        self.planner.lock().done(id, done, now);
    }
}
