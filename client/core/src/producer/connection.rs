//! Sends batches to one broker over a produce stream, which is opened on demand. Every batch is returned to the sender exactly
//! once, with the outcome of its attempt. A batch that was handed to the connection is never reported as certainly not sent.

use super::accumulator::{Batch, Key};
use super::delivery::{Receipt, Ticket};
use super::verdict::AttemptEnd;
use crate::cluster::{Cluster, Refused};
use crate::config::Acks;
use crate::limits;
use crate::nodes::ProduceStream;
use futures_util::StreamExt;
use protocol::error::{ApiError, Effect, ErrorCode, Next};
use protocol::ids::Millis;
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::uuid_bytes;
use protocol::rpc::pb::data::v1::{ProduceRequest, ProduceResponse};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use transport::channel::slow_link_time;
use uuid::Uuid;

/// A batch to send, and its leader as far as known.
#[derive(Debug)]
pub(super) struct Outgoing {
    pub(super) batch: Batch<Ticket>,
    pub(super) topic: Arc<str>,
    /// The leader's cluster. The topic may have moved to another one by the time that the batch is sent.
    pub(super) cluster_id: Option<Uuid>,
    pub(super) topic_id: Uuid,
    pub(super) epoch: u32,
}

/// A batch whose attempt has ended.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) batch: Batch<Ticket>,
    pub(super) topic: Arc<str>,
    pub(super) broker: u32,
    pub(super) end: AttemptEnd,
}

#[derive(Debug, Clone)]
pub(super) struct Connection {
    pub(super) broker: u32,
    pub(super) address: Endpoint,
    pub(super) cluster: Cluster,
    pub(super) acks: Acks,
    /// Empty unless the producer is transactional.
    pub(super) transactional_id: String,
    pub(super) ended: mpsc::UnboundedSender<Ended>,
}

impl Connection {
    /// Runs until the inbox is closed and the attempts of all its batches have ended.
    pub(super) async fn run(self, mut inbox: mpsc::UnboundedReceiver<Outgoing>) {
        while let Some(first) = inbox.recv().await {
            match self.cluster.nodes().produce_stream(&self.address).await {
                Ok(stream) => {
                    self.cluster.record_outcome(&self.address, None);
                    Session::new(&self, first).run(stream, &mut inbox).await;
                }
                Err(error) => {
                    self.cluster.record_outcome(&self.address, Some(&error));
                    self.unsent(first, &error.message);
                    while let Ok(next) = inbox.try_recv() {
                        self.unsent(next, &error.message);
                    }
                }
            }
        }
    }

    /// If a mirror refuses a batch for a topic that is in no link, it is the transactional id that has moved.
    fn redirected(&self, error: ApiError, topic: &str) -> ApiError {
        let is_unlinked = self.cluster.routes().topic(topic).is_some_and(|topic| topic.claim.turn == 0);
        let refused =
            if is_unlinked && !self.transactional_id.is_empty() { Refused::Coordination } else { Refused::Topic };
        self.cluster.redirected(error, refused)
    }

    fn unsent(&self, out: Outgoing, cause: &str) {
        self.end(out, AttemptEnd::Lost { sent: false, cause: cause.to_owned() });
    }

    fn end(&self, out: Outgoing, end: AttemptEnd) {
        // This fails only after the producer was dropped, which settles its batches.
        let _ = self.ended.send(Ended { batch: out.batch, topic: out.topic, broker: self.broker, end });
    }
}

struct Pending {
    out: Outgoing,
    bytes: usize,
    sent: Millis,
    deadline: Millis,
}

/// One stream, from its opening to its end.
struct Session<'a> {
    connection: &'a Connection,
    waiting: VecDeque<Outgoing>,
    /// By correlation id.
    pending: BTreeMap<u64, Pending>,
    /// Size of the pending batches, in bytes.
    pending_bytes: usize,
    next_correlation: u64,
    /// When a refresh was last asked for because of a stall.
    refreshed: Millis,
    answered: bool,
}

impl<'a> Session<'a> {
    fn new(connection: &'a Connection, first: Outgoing) -> Self {
        let (waiting, pending) = (VecDeque::from([first]), BTreeMap::new());
        Self { connection, waiting, pending, pending_bytes: 0, next_correlation: 0, refreshed: 0, answered: false }
    }

    fn take_pending(&mut self, correlation: u64) -> Option<Pending> {
        let pending = self.pending.remove(&correlation)?;
        self.pending_bytes -= pending.bytes;
        Some(pending)
    }

    async fn run(mut self, mut stream: ProduceStream, inbox: &mut mpsc::UnboundedReceiver<Outgoing>) {
        let mut tick = tokio::time::interval(Duration::from_millis(limits::STALL_TICK_MS));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut open = true;
        let cause = loop {
            if !open && self.waiting.is_empty() && self.pending.is_empty() {
                return;
            }
            tokio::select! {
                biased;
                answer = stream.answers.next() => match answer {
                    Some(Ok(answer)) => self.on_answer(answer),
                    Some(Err(error)) => break error,
                    None => break lost("the broker ended the stream"),
                },
                next = inbox.recv(), if open => match next {
                    Some(out) => self.waiting.push_back(out),
                    None => open = false,
                },
                permit = stream.requests.reserve(), if !self.waiting.is_empty() => match permit {
                    Ok(permit) => if let Some(request) = self.request() { permit.send(request) },
                    Err(_) => break lost("the connection is gone"),
                },
                _ = tick.tick(), if !(self.pending.is_empty() && self.waiting.is_empty()) => {
                    if let Some(cause) = self.check() { break lost(&cause) }
                }
            }
        };
        self.lose(&cause);
    }

    /// Makes a request of the next waiting batch, which counts as sent from here on.
    fn request(&mut self) -> Option<ProduceRequest> {
        let mut out = self.waiting.pop_front()?;
        let cluster = &self.connection.cluster;
        let now = cluster.clock().now();
        let batch = match out.batch.bytes() {
            Ok(bytes) => bytes,
            Err(error) => {
                self.connection.end(out, AttemptEnd::Unbuildable(error));
                return None;
            }
        };
        let left = out.batch.progress.deadline.saturating_sub(now).max(1);
        let timeout = cluster.config().request_timeout_ms.min(left);
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let cluster_id = match correlation {
            0 => out.cluster_id.map(uuid_bytes).unwrap_or_default(),
            _ => Default::default(),
        };
        let request = ProduceRequest {
            correlation,
            cluster_id,
            topic_id: uuid_bytes(out.topic_id),
            partition: out.batch.key.partition,
            leader_epoch: i64::from(out.epoch),
            acks: match self.connection.acks {
                Acks::None => 0,
                Acks::Leader => 1,
                Acks::All => -1,
            },
            timeout_ms: u32::try_from(timeout).unwrap_or(u32::MAX),
            transactional_id: self.connection.transactional_id.clone(),
            batch,
        };
        if self.connection.acks == Acks::None {
            self.connection.end(out, AttemptEnd::Written(Receipt::default()));
        } else {
            // The broker's timeout begins when the batch has arrived, on a slow link after all that was sent before it.
            let bytes = request.batch.len();
            self.pending_bytes += bytes;
            let arrival = slow_link_time(self.pending_bytes).as_millis() as u64;
            let deadline = now + timeout.saturating_add(arrival).min(left) + limits::ANSWER_GRACE_MS;
            self.pending.insert(correlation, Pending { out, bytes, sent: now, deadline });
        }
        Some(request)
    }

    fn on_answer(&mut self, answer: ProduceResponse) {
        self.answered = true;
        let Some(pending) = self.take_pending(answer.correlation) else {
            // The attempt was given up, or acks=0. An error means that the routing may be old.
            if let Some(error) = answer.error {
                self.connection.cluster.redirected(error.into(), Refused::Topic);
                self.connection.cluster.refresh_soon();
            }
            return;
        };
        let end = match answer.error.map(ApiError::from) {
            None => {
                let base_offset = Some(answer.base_offset);
                let (leader_epoch, broker) = answer.state.map(|state| (state.leader_epoch, state.node_id)).unzip();
                AttemptEnd::Written(Receipt { base_offset, leader_epoch, broker })
            }
            Some(error) => AttemptEnd::Refused(self.connection.redirected(error, &pending.out.topic)),
        };
        self.connection.end(pending.out, end);
    }

    /// Ends attempts that waited too long, or whose partition has a newer leader. Returns a reason to give up the stream, if any.
    fn check(&mut self) -> Option<String> {
        let now = self.connection.cluster.clock().now();
        let routes = self.connection.cluster.routes();
        let moved = |out: &Outgoing| {
            routes.of(&out.topic).moved_on(&out.topic, out.topic_id, out.batch.key.partition, out.epoch)
        };
        let (leaving, waiting): (VecDeque<_>, _) =
            self.waiting.drain(..).partition(|out| out.batch.progress.deadline <= now || moved(out));
        self.waiting = waiting;
        leaving.into_iter().for_each(|out| self.connection.unsent(out, "the connection accepts no more data"));
        if let Some(overdue) = self.pending.values().find(|p| p.deadline <= now) {
            return Some(format!("no answer within {} ms", now - overdue.sent));
        }
        let stalled = |p: &Pending| now.saturating_sub(p.sent) >= limits::STALL_MS;
        if !self.pending.values().any(stalled) {
            return None;
        }
        if now.saturating_sub(self.refreshed) >= limits::STALL_TICK_MS {
            self.refreshed = now;
            self.connection.cluster.refresh_soon();
        }
        let stuck = self.pending.values().filter(|p| stalled(p) && moved(&p.out));
        let stuck: BTreeSet<Key> = stuck.map(|p| p.out.batch.key).collect();
        // What was sent behind a stalled batch is repeated with it.
        let left = self.pending.iter().filter(|(_, p)| stuck.contains(&p.out.batch.key) && moved(&p.out));
        let left: Vec<u64> = left.map(|(correlation, _)| *correlation).collect();
        for correlation in left {
            if let Some(pending) = self.take_pending(correlation) {
                let cause = format!("no answer within {} ms, and there is a newer leader", now - pending.sent);
                self.connection.end(pending.out, AttemptEnd::Lost { sent: true, cause });
            }
        }
        None
    }

    /// Ends all attempts, because the stream is lost. Pending batches may have been written, unless the broker refused the whole
    /// stream before it answered anything.
    fn lose(self, error: &ApiError) {
        self.connection.cluster.record_outcome(&self.connection.address, Some(error));
        let refused = !self.answered && error.code.next() == Next::GiveUp && error.code.effect() == Effect::None;
        for pending in self.pending.into_values() {
            let end = if refused {
                AttemptEnd::Refused(error.clone())
            } else {
                AttemptEnd::Lost { sent: true, cause: error.message.clone() }
            };
            self.connection.end(pending.out, end);
        }
        for out in self.waiting {
            self.connection.unsent(out, &error.message);
        }
    }
}

fn lost(cause: &str) -> ApiError {
    ApiError::new(ErrorCode::Timeout, cause)
}
