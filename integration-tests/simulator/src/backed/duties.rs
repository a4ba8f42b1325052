//! What a broker does by itself, as its image says: it hosts the archivist and the overseer of a restore, and fills its partitions.
//! It also tells the controllers how full its disk is.
//!
//! Never: decides anything about the backup or the restore.

use super::brokers::Broker;
use super::cluster::Backed;
use super::plan::{DISK_LOW_BYTES, DISK_SHORT_BYTES};
use super::reports::Handover;
use crate::clock::wall;
use crate::plan::EVENTS;
use crate::sometimes::Sometimes;
use crate::vitals::Room;
use archive::Host;
use backup::{Archivist, Done, Job};
use futures_util::future::{BoxFuture, Either, join, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use protocol::ids::{BrokerId, HistoryId, Millis, RestoreId, TopicPartition};
use protocol::metadata::backup::Term;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::AdminRequest;
use protocol::rpc::pb::admin::v1::ChangeBackupRequest;
use protocol::rpc::pb::archivist::v1::{RestartCause, Suspect};
use restore::limits::{PIN_ATTEMPT_MS, PIN_RETRY_MS};
use restore::{Overseer, Share};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The longest time until a broker's tasks notice a new image.
const LOOK_MS: Millis = 100;

/// A task that runs as long as the image gives the same reason for it.
struct Duty<K>(Option<(K, u64)>);

pub(super) struct Duties {
    pub(super) broker: Broker,
    archivist: Duty<(Term, HistoryId)>,
    overseer: Duty<(Term, RestoreId)>,
    filling: Duty<Share>,
}

impl<K: PartialEq + Clone> Duty<K> {
    fn follow(
        &mut self,
        run: &mut Backed,
        broker: &Broker,
        wanted: Option<K>,
        work: fn(Broker, K) -> BoxFuture<'static, ()>,
    ) {
        if self.0.as_ref().map(|(reason, _)| reason) != wanted.as_ref() {
            self.0.iter().for_each(|(_, task)| run.tasks.end(*task));
            self.0 = wanted.map(|reason| (reason.clone(), run.tasks.spawn(&broker.port, work(broker.clone(), reason))));
        }
    }
}

impl Backed {
    /// Lets every broker that runs begin and end its duties, now and again and again.
    pub(super) fn follow_images(&mut self) {
        self.after(LOOK_MS, Self::follow_images);
        self.laws.troubles.look(&self.world);
        for id in self.world.nodes.keys().copied().collect::<Vec<_>>() {
            let (known, who) = (self.duties.remove(&id), self.world.process(id).map(|process| process.who()));
            if let Some(dead) = known.as_ref().and_then(|duties| duties.broker.port.who).filter(|old| Some(*old) != who)
            {
                self.tasks.end_all_of(dead);
            }
            let Some(process) = self.world.process(id) else { continue };
            let (image, epoch) = (process.shard().image().clone(), process.epoch());
            let mut duties = known.filter(|duties| duties.broker.port.who == who).unwrap_or_else(|| Duties {
                broker: Broker::new(self, process),
                archivist: Duty(None),
                overseer: Duty(None),
                filling: Duty(None),
            });
            if self.frozen_ms(id) == 0 {
                let term =
                    image.backup.term().copied().filter(|term| (term.broker, Some(term.broker_epoch)) == (id, epoch));
                let (history, restore) = (image.backup.running(), image.backup.running_restore());
                let Duties { broker, archivist, overseer, filling } = &mut duties;
                archivist
                    .follow(self, broker, term.zip(history.map(|it| it.history)), |b, why| archive(b, why).boxed());
                overseer.follow(self, broker, term.zip(restore.map(|it| it.id)), |b, _| {
                    join(oversee(b.clone()), keep_pinned(b)).map(drop).boxed()
                });
                filling.follow(self, broker, Share::of(&image, id), |b, share| fill(b, share).boxed());
            }
            self.duties.insert(id, duties);
            self.measure_disk(id);
        }
    }

    /// A broker's key file has changed. It begins to fill its partitions again, as after any change of the store's settings.
    pub(super) fn reload_keys(&mut self, id: BrokerId) {
        let keys = self.keys_of(id);
        let Some(duties) = self.duties.get_mut(&id) else { return };
        duties.broker.set_keys(keys);
        if let Some((_, task)) = duties.filling.0.take() {
            self.tasks.end(task);
        }
    }

    /// The size of a broker's log of the topic that only retention keeps small. It stands for the whole disk.
    pub(super) fn disk_bytes(&self, id: BrokerId) -> u64 {
        self.growing_log(id).map_or(0, log::Log::size_bytes)
    }

    /// What makes up those sizes, for the text of a failure.
    pub(super) fn segments_on_disks(&self) -> Vec<(BrokerId, Vec<log::retention::SegmentMeta>)> {
        self.world.nodes.keys().filter_map(|id| Some((*id, self.growing_log(*id)?.segments()))).collect()
    }

    fn growing_log(&self, id: BrokerId) -> Option<&log::Log> {
        let topic = self.image().topics.by_name(EVENTS)?.id;
        self.world.process(id)?.log_of(TopicPartition { topic, partition: 0 })
    }

    fn measure_disk(&mut self, id: BrokerId) {
        let room = match self.disk_bytes(id) {
            _ if self.world.now < self.operator.short_until => Room::Short,
            DISK_SHORT_BYTES.. => Room::Short,
            DISK_LOW_BYTES.. => Room::Low,
            _ => Room::Plenty,
        };
        if room != Room::Plenty || self.world.process(id).is_some_and(|process| process.full) {
            self.laws.pressed_at = Some(self.world.now);
        }
        self.world.nodes.get_mut(&id).into_iter().for_each(|node| node.monitor.room = room);
    }
}

async fn fill(broker: Broker, share: Share) {
    broker.port.rest(0, broker.port.with(|run| run.plan.fill_delay_ms).await).await;
    let (id, history) = (broker.id, share.restore.history);
    drop(broker.port.with(move |run| run.endanger_restore(id)));
    let on_damage = |suspect: Suspect| {
        let reader = broker.clone();
        drop(broker.port.with(move |run| run.restore_met_damage(reader, history, suspect)));
    };
    restore::fill(&broker.source(), &broker, &share, &broker.notes, &on_damage).await;
}

/// Waits for a job to end, but not beyond the deadline or the next look at the image.
async fn next_done<D>(
    broker: &Broker,
    jobs: &mut FuturesUnordered<BoxFuture<'static, D>>,
    deadline: Option<Millis>,
) -> Option<D> {
    let pause =
        broker.port.timer(deadline.map_or(LOOK_MS, |due| due.saturating_sub(broker.port.now_ms()).clamp(1, LOOK_MS)));
    if jobs.is_empty() {
        pause.await;
        return None;
    }
    match select(jobs.next(), pause).await {
        Either::Left((done, _)) => done,
        Either::Right(_) => None,
    }
}

async fn image_and_time(broker: &Broker) -> (Arc<MetadataImage>, backup::Now) {
    let error_ms = broker.port.with(|run| run.operator.wall_error_ms).await;
    let both = broker.port.here(move |process, now| {
        let (mono, wall) = (process.setup.clock.shows(now), (wall(now) + error_ms).unsigned_abs());
        (process.shard().image().clone(), backup::Now { mono, wall, has_lease: process.lease_runs(now) })
    });
    both.await
}

async fn archive(broker: Broker, (term, history): (Term, HistoryId)) {
    let ((image, now), id) = (image_and_time(&broker).await, broker.id);
    let mut batch_no = image.batch_no;
    let mut archivist = Archivist::new(term, (*image).clone(), broker.tuning, broker.port.between(0, 1 << 62), now);
    let (mut jobs, mut done) = (FuturesUnordered::new(), None);
    let (reporting, mut reported) = mpsc::unbounded_channel::<Handover>();
    *broker.archivist.lock() = Some(reporting);
    loop {
        let (image, now) = image_and_time(&broker).await;
        if image.backup.term() != Some(&term) || image.backup.running().is_none() {
            return;
        }
        if std::mem::replace(&mut batch_no, image.batch_no) != image.batch_no {
            archivist.set_image((*image).clone());
        }
        let mut begun = done.map_or_else(Vec::new, |done| archivist.done(done, now));
        while let Ok((damage, reply)) = reported.try_recv() {
            reply.send(archivist.take_damage(damage, now)).ok();
        }
        begun.extend(archivist.tick(now));
        jobs.extend(begun.into_iter().map(|job| archivists_job(broker.clone(), history, job).boxed()));
        let report = archivist.report(now);
        broker.port.with(move |run| run.reported(id, report)).await;
        done = next_done(&broker, &mut jobs, archivist.next_deadline()).await;
    }
}

async fn archivists_job(broker: Broker, history: HistoryId, job: Job) -> Done {
    match job {
        Job::AskBroker { id, to, request } => {
            let outcome = broker.ask(to, request).await;
            let uploads = outcome.iter().filter_map(|response| response.uploaded.as_ref());
            let restarts = uploads.flat_map(|uploaded| &uploaded.partitions).filter_map(|one| one.restart.as_ref());
            let events = restarts.filter_map(|restart| match restart.cause() {
                RestartCause::Diverged => Some(Sometimes::CopyDiverged),
                RestartCause::Overtaken => Some(Sometimes::CopyOvertaken),
                RestartCause::Forgotten => Some(Sometimes::CopyMissedTombstones),
                RestartCause::Unspecified => None,
            });
            let events: Vec<_> = events.collect();
            broker.port.with(move |run| events.into_iter().for_each(|event| run.saw_if(true, event))).await;
            Done::Broker(id, outcome)
        }
        Job::AskLinks { id } => Done::Links(id, broker.describe_links().await),
        Job::Store { id, job } => match broker.archive(history).await {
            Ok(archive) => Done::Store(id, backup::run_store_job(&archive, job).await),
            Err(error) => Done::Store(id, Err(error)),
        },
    }
}

async fn oversee(broker: Broker) {
    let Some(mut overseer) = Overseer::new(&*broker.image().await) else { return };
    let (mut jobs, mut done) = (FuturesUnordered::new(), None);
    loop {
        let (image, now) = (broker.image().await, broker.port.now_ms());
        let mut begun = overseer.set_image(&image, now);
        begun.extend(done.map_or_else(Vec::new, |done| overseer.done(done, now)));
        begun.extend(overseer.tick(now));
        jobs.extend(begun.into_iter().map(|job| overseers_job(broker.clone(), job).boxed()));
        let progress = overseer.progress(now);
        broker.port.with(move |run| run.operator.restore_progress = Some(progress)).await;
        done = next_done(&broker, &mut jobs, overseer.next_deadline()).await;
    }
}

async fn keep_pinned(broker: Broker) {
    let Some(restore) = broker.image().await.backup.running_restore().cloned() else { return };
    loop {
        let wall_ms = broker.port.with(|run| wall(run.world.now).unsigned_abs()).await;
        let is_pinned = restore::renew_pin(&broker.source(), &restore, wall_ms).await.is_ok();
        if is_pinned {
            let id = restore.id.to_string();
            broker.port.with(move |run| _ = run.laws.cuts.refused_restore_pins.remove(&id)).await;
        }
        broker.port.timer(if is_pinned { PIN_ATTEMPT_MS } else { PIN_RETRY_MS }).await;
    }
}

async fn overseers_job(broker: Broker, job: restore::Job) -> restore::Done {
    match job {
        restore::Job::AskBroker { id, to, request } => restore::Done::Broker(id, broker.ask(to, request).await),
        restore::Job::Command { id, request } => {
            let response =
                |outcome| ChangeBackupRequest::response(outcome).expect("an outcome is of its command's kind");
            restore::Done::Command(id, broker.command(request.into()).await.map(response))
        }
        restore::Job::Load { id, restore, topics } => {
            restore::Done::Loaded(id, restore::load_goal(&broker.source(), &restore, &topics).await)
        }
    }
}
