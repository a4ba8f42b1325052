//! A shard's event loop: receives messages, passes them to the partitions, sends their answers, and sleeps until the
//! next deadline.

use protocol::ids::Millis;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};
use transport::clock;

use super::core::{CoreParts, ShardCore};
use super::io::{Open, Services, ShardIo};
use super::strain::Sample;
use crate::limits;
use crate::mailbox::message::{
    Append, BackupOrder, Confirm, Control, DeleteRecords, DescribedReplica, LinkOrder, Mirror, ProducersOrder, Reading,
    Request,
};
use crate::mailbox::{ShardQueues, ShardSender};
use crate::partition::foreign::ForeignAppend;
use broker_replica::RoleName;
use broker_replica::input::{Inheritance, Produce};
use broker_replica::lease::Now;
use broker_replica::producers::Sequence;

/// A timer that fires at or before the earliest deadline. It is not reset for a later deadline, because setting a timer
/// costs a system call, and under load deadlines move with every batch.
struct Alarm {
    sleep: Pin<Box<Sleep>>,
    set_to: Option<Millis>,
}

impl Alarm {
    fn new() -> Self {
        Self { sleep: Box::pin(tokio::time::sleep(Duration::ZERO)), set_to: None }
    }

    fn set(&mut self, due: Millis, now: Millis) {
        // Also reset an alarm that is overdue but has not fired, which happens after the machine was suspended.
        if self.set_to.is_none_or(|set_to| due < set_to || set_to <= now) {
            self.set_to = Some(due);
            self.sleep.as_mut().reset(Instant::now() + Duration::from_millis(due.saturating_sub(now)));
        }
    }

    async fn rung(&mut self) {
        self.sleep.as_mut().await;
        self.set_to = None;
    }
}

pub struct ShardParts {
    pub services: Services,
    pub core: CoreParts,
    pub sender: ShardSender,
    pub queues: ShardQueues,
}

pub struct Shard {
    pub(super) core: ShardCore<ShardIo>,
    queues: ShardQueues,
    /// The order to stop, while it waits for lent partitions.
    stopping: Option<oneshot::Sender<bool>>,
    stopped: bool,
    pub(super) strain: Sample,
}

impl Shard {
    pub fn new(parts: ShardParts) -> Self {
        let io = ShardIo::new(parts.services, parts.sender);
        Self {
            core: ShardCore::new(parts.core, io, clock::now()),
            queues: parts.queues,
            stopping: None,
            stopped: false,
            strain: Sample::default(),
        }
    }

    /// Runs until told to stop. To be driven on the shard's own thread.
    pub async fn run(mut self) {
        let mut requests = Vec::with_capacity(limits::SHARD_TURN);
        let mut alarm = Alarm::new();
        while !self.stopped {
            let due = self.next_deadline();
            alarm.set(due, clock::now());
            self.core.io.progress.idle_until(due);
            tokio::select! {
                biased;
                message = self.queues.control.recv() => match message {
                    Some(message) => self.on_control(message),
                    None => return,
                },
                count = self.queues.requests.recv_many(&mut requests, limits::SHARD_TURN) => {
                    if count == 0 {
                        return;
                    }
                    for request in requests.drain(..) {
                        self.on_request(request);
                    }
                }
                () = std::future::ready(()), if self.core.is_busy() => {}
                () = alarm.rung() => {}
            }
            for _ in 0..limits::SHARD_TURN {
                let Ok(message) = self.queues.control.try_recv() else { break };
                self.on_control(message);
            }
            self.finish_turn();
            // Yield so that the connections on this thread can send this turn's answers. An idle shard need not yield:
            // it is about to wait anyway, and the runtime is spared a poll of the sockets.
            let is_idle = !self.core.is_busy() && self.queues.requests.is_empty() && self.queues.control.is_empty();
            if !is_idle {
                tokio::task::yield_now().await;
            }
        }
    }

    pub(super) fn now(&self) -> Now {
        self.core.io.services.lease.now()
    }

    fn next_deadline(&self) -> Millis {
        self.core.next_deadline().min(self.core.io.next_deadline().unwrap_or(Millis::MAX))
    }

    fn finish_turn(&mut self) {
        self.core.io.progress.step();
        let now = self.now();
        if let Some(at) = self.core.io.copy_turns.take_turn(now.at) {
            self.core.touch(at);
        }
        self.core.finish_turn(now);
        self.core.io.submit_flushes();
        self.core.io.release_advances(now.at);
        self.dial_leaders();
        if now.at >= self.core.housekeeping_at() {
            self.core.run_housekeeping(now);
            self.core.io.submit_flushes();
            self.core.io.run_housekeeping(now.at);
        }
    }

    fn on_control(&mut self, message: Control) {
        self.core.io.progress.step();
        let now = self.now();
        match message {
            Control::Image { image, change, done } => {
                self.core.io.take_image(image.clone());
                self.core.take_image(image, &change, now);
                done.send(()).ok();
            }
            Control::Registered(epoch) => self.core.register(epoch, now),
            Control::Flushed(outcomes) => {
                for (instance, outcome) in outcomes {
                    self.core.flushed(instance, outcome, now);
                }
            }
            Control::Saved { instance, entry } => self.core.saved(instance, entry, now),
            Control::Isr { instance, attempt, outcome } => self.core.isr_result(instance, attempt, outcome, now),
            Control::Switch { instance, mut compaction, back } => {
                let goes_on = self.core.switch(instance, &mut compaction, now);
                back.send((compaction, goes_on)).ok();
            }
            Control::Compacted { instance, outcome } => self.core.compacted(instance, outcome, now),
            Control::ActiveControllerChanged => self.core.report_log_ends(),
            Control::Returned(partition, step) => self.core.take_back(partition, step, now),
            Control::Stop { done } => {
                self.core.stop_rewinds();
                self.stopping = Some(done);
            }
        }
        if let Some(done) = self.stopping.take_if(|_| !self.core.has_lent()) {
            let is_clean = self.core.close();
            self.core.io.save_checkpoints();
            done.send(is_clean).ok();
            self.stopped = true;
        }
    }

    fn on_request(&mut self, request: Request) {
        self.core.io.progress.step();
        match request {
            Request::Append(append) => self.append(append),
            Request::Read(read) => self.read(read),
            Request::Prefetched(work) => self.prefetched(*work),
            Request::ListOffset(list) => self.begin(Reading::Offset(list)),
            Request::CheckLeader { at, shown_epoch, reply } => {
                let id = self.core.io.enter(Open::LeaderCheck(reply));
                self.core.check_leader(at, id, shown_epoch, self.now());
            }
            Request::DeleteRecords(delete) => self.delete_records(delete),
            Request::Describe { at, reply } => {
                let described = self.core.partition(at).map(|partition| DescribedReplica {
                    replica: partition.replica().describe(clock::now()),
                    log_bytes: partition.log().size_bytes(),
                });
                reply.send(described.ok_or_else(|| self.core.io.refusal(at, self.core.why_absent(at)))).ok();
            }
            Request::Expiring { at, retention, wall_ms, reply } => {
                reply.send(self.core.partition(at).map(|partition| partition.expiring(retention, wall_ms))).ok();
            }
            Request::Producers { at, reply } => {
                let described = match self.core.partition(at) {
                    Some(partition) => partition.replica().describe_producers(clock::now()),
                    None => Err(self.core.why_absent(at)),
                };
                reply.send(described.map_err(|code| self.core.io.refusal(at, code))).ok();
            }
            Request::Measure { reply } => {
                let led =
                    self.core.partitions().filter_map(|partition| Some((partition.at().topic, partition.figures()?)));
                reply.send(led.collect()).ok();
            }
            Request::Confirm(confirm) => self.confirm(confirm),
            Request::OpenTransactions { reply } => _ = reply.send(self.core.open_transactions()),
            Request::ReplaceMarker { at, open, ruling } => self.core.replace_marker(at, &open, ruling, self.now()),
            Request::AboutProducers(order) => self.on_producers_order(order),
            Request::Mirror(mirror) => self.mirror(mirror),
            Request::SourceEnd { at, found } => self.core.note_source_end(at, found),
            Request::LogShape { at, reply } => {
                reply.send(self.core.log_shape(at).map_err(|code| self.core.io.refusal(at, code))).ok();
            }
            Request::Link(order) => self.on_link_order(order),
            Request::Repair(order) => self.repair(order),
            Request::Backup(order) => self.on_backup_order(order),
            Request::FromFollower { stream, event } => self.from_follower(&stream, event),
            Request::FromLeader { leader, event } => self.from_leader(leader, event),
        }
    }

    fn append(&mut self, append: Append) {
        let Append { at, acks, deadline, leader_epoch, is_by_id, info, batch, transaction, objection, budget, reply } =
            append;
        let (now, bytes) = (self.now(), batch.len());
        let code = objection.as_ref().map(|refusal| refusal.error.code);
        let open = Open::Produce { reply, objection, budget, began: now.at, bytes: bytes as u64 };
        let id = self.core.io.enter(open);
        let offsets = info.header.last_offset_delta.saturating_add(1);
        let (bytes, sequence) = (u32::try_from(bytes).unwrap_or(u32::MAX), Sequence::of(&info.header));
        let append_time_ms = None;
        let request = Produce {
            id,
            acks,
            deadline,
            leader_epoch,
            is_by_id,
            offsets,
            bytes,
            sequence,
            append_time_ms,
            transaction,
            objection: code,
        };
        self.core.produce(at, request, batch, now);
        self.measure_strain(at, now.at);
    }

    fn mirror(&mut self, mirror: Mirror) {
        let Mirror { at, leader_epoch, from, batches, infos, salvaged_in, reply, .. } = mirror;
        let (id, now) = (self.core.io.enter(Open::Mirror(reply)), self.now());
        let deadline = now.at.saturating_add(limits::FOREIGN_APPEND_MS);
        self.core.append_foreign(
            at,
            ForeignAppend { id, deadline, leader_epoch, from, batches, infos, salvaged_in },
            now,
        );
    }

    fn on_producers_order(&mut self, order: ProducersOrder) {
        match order {
            ProducersOrder::Deleted { at, shown_epoch, start, reply } => {
                reply
                    .send(self.core.partition(at).and_then(|it| it.replica().batches_for_mirror(shown_epoch, start)))
                    .ok();
            }
            ProducersOrder::Inherit { at, leader_epoch, start, batches, reply } => {
                let id = self.core.io.enter(Open::Mirror(reply));
                self.core.inherit(at, Inheritance { id, leader_epoch, start, batches }, self.now());
            }
            ProducersOrder::Trace { producer, epoch, reply } => {
                let led = self.core.partitions().filter(|it| matches!(it.replica().role(), RoleName::Leader(_)));
                let traces = led
                    .filter_map(|it| Some((it.at(), it.replica().producers().transactions().trace(producer, epoch)?)));
                reply.send(traces.collect()).ok();
            }
        }
    }

    fn on_link_order(&mut self, order: LinkOrder) {
        let now = self.now();
        match order {
            LinkOrder::Survey { link, reply } => {
                reply.send(self.core.led_logs(link, now)).ok();
            }
            LinkOrder::FindEnds { searches, reply } => self.begin(Reading::Ends(searches, reply)),
            LinkOrder::Keep { holder, offsets } => self.core.keep(holder, &offsets),
            LinkOrder::Trim { before, turn, reply } => {
                let trimmed = self.core.trim(&before, turn, now);
                reply.send(trimmed.map_err(|(at, code)| self.core.io.refusal(at, code))).ok();
            }
        }
    }

    fn on_backup_order(&mut self, order: BackupOrder) {
        let now = self.now();
        match order {
            BackupOrder::Extract(order) => self.begin(Reading::Extract(order)),
            BackupOrder::Keep { history, stored } => self.core.keep_stored(history, &stored),
            BackupOrder::Ends { which, reply } => {
                reply.send(self.core.ends(which, now)).ok();
            }
        }
    }

    fn confirm(&mut self, confirm: Confirm) {
        let Confirm { at, producer, bumps_epoch, reply } = confirm;
        let needed = match self.core.partition(at) {
            // The link's refusal says more than whatever the coordinator would answer.
            Some(partition) => partition.replica().confirmation(producer, bumps_epoch, self.now()).and_then(|needed| {
                let refusal = needed.and_then(|_| partition.link_refusal(self.now(), &self.core.io));
                refusal.map_or(Ok(needed), Err)
            }),
            None => Err(self.core.why_absent(at)),
        };
        reply.send(needed.map_err(|code| self.core.io.refusal(at, code))).ok();
    }

    fn delete_records(&mut self, delete: DeleteRecords) {
        let DeleteRecords { at, before, deadline, reply, spares_mirror } = delete;
        if let Some((partition, link)) = self.core.partition(at).zip(self.core.image().links.of_topic(at.topic))
            && spares_mirror
            && let Err(error) = partition.expect_mirrored(link, before)
        {
            reply.send(Err(error)).ok();
            return;
        }
        let (id, now) = (self.core.io.enter(Open::Delete(reply)), self.now());
        self.core.delete_records(at, id, before, deadline, now);
    }
}
