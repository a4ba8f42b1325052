//! One heartbeat stream to each controller, opened again when it breaks.
//!
//! A heartbeat for which there is no stream is dropped, never queued: if it were sent later, it would make the broker
//! look alive when it may not be.

use protocol::error::ErrorCode;
use protocol::ids::{BatchNo, BrokerId, ControllerId, TopicPartition};
use protocol::metadata::record::Endpoint;
use protocol::rpc::convert::{from_status, topic_id};
use protocol::rpc::pb::lifecycle::v1 as wire;
use protocol::vitals::SlowLinkOrder;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use transport::channel::{Traffic, lifecycle_client};
use transport::clock;
use transport::tls::ExpectedPeer;

use super::parts::{Event, LifecycleParts};
use super::state::{HeartbeatAnswer, Input};
use broker_engine::backoff::jittered;

pub(super) struct HeartbeatStreams {
    parts: Arc<LifecycleParts>,
    events: mpsc::Sender<Event>,
    /// The stream to each controller, by the number that this broker assigns to the controller locally.
    streams: BTreeMap<ControllerId, (Endpoint, mpsc::Sender<wire::HeartbeatRequest>)>,
    /// The streams' tasks. Each ends when its stream is removed, and all are aborted on drop.
    tasks: JoinSet<()>,
}

impl HeartbeatStreams {
    pub(super) fn new(parts: Arc<LifecycleParts>, events: mpsc::Sender<Event>) -> Self {
        Self { parts, events, streams: BTreeMap::new(), tasks: JoinSet::new() }
    }

    /// Sends a heartbeat to one controller or to all. Opens streams to controllers that have none, and closes those to forgotten ones.
    pub(super) fn send(&mut self, request: &wire::HeartbeatRequest, only: Option<ControllerId>) {
        let known = self.parts.handles.controllers.all();
        for endpoint in &known {
            if self.number(endpoint).is_none() {
                self.open(endpoint.clone());
            }
        }
        // A controller is forgotten only for a newer one, which has a higher number by now. So no number is used twice.
        self.streams.retain(|_, (endpoint, _)| known.contains(endpoint));
        while self.tasks.try_join_next().is_some() {}
        for (_, (_, queue)) in self.streams.iter().filter(|(number, _)| only.is_none_or(|only| only == **number)) {
            // If the queue is full, the stream is not open yet or is stuck.
            queue.try_send(request.clone()).ok();
        }
    }

    pub(super) fn endpoint(&self, number: ControllerId) -> Option<&Endpoint> {
        self.streams.get(&number).map(|(endpoint, _)| endpoint)
    }

    /// The number by which a controller is known here; None if no heartbeat went there yet.
    pub(super) fn number(&self, endpoint: &Endpoint) -> Option<ControllerId> {
        self.streams.iter().find(|(_, (known, _))| known == endpoint).map(|(number, _)| *number)
    }

    fn open(&mut self, endpoint: Endpoint) {
        let (sender, queue) = mpsc::channel(1);
        let number = ControllerId(self.streams.last_key_value().map_or(1, |(last, _)| last.0 + 1));
        self.streams.insert(number, (endpoint.clone(), sender));
        let stream = Stream { endpoint, number, parts: self.parts.clone(), events: self.events.clone() };
        self.tasks.spawn(stream.run(queue));
    }
}

struct Stream {
    endpoint: Endpoint,
    number: ControllerId,
    parts: Arc<LifecycleParts>,
    events: mpsc::Sender<Event>,
}

impl Stream {
    async fn run(self, mut queue: mpsc::Receiver<wire::HeartbeatRequest>) {
        let first = Duration::from_millis(broker_engine::limits::RETRY_PAUSE_MS_MIN);
        let longest = Duration::from_millis(self.parts.timers.broker_heartbeat_ms).max(first);
        let mut pause = first;
        while !queue.is_closed() {
            if self.run_once(&mut queue).await.is_ok() {
                pause = first;
            }
            tokio::time::sleep(jittered(pause)).await;
            pause = (pause * 2).min(longest);
            // Discard the heartbeats that were queued during the pause, because they are stale.
            while queue.try_recv().is_ok() {}
        }
    }

    /// Runs one stream until it ends. Returns `Ok` if a heartbeat was answered. Otherwise the pause before the next
    /// stream grows, for example for a controller of another incarnation, which refuses them all.
    async fn run_once(&self, queue: &mut mpsc::Receiver<wire::HeartbeatRequest>) -> Result<(), ()> {
        let controllers = &self.parts.handles.controllers;
        let channel = controllers.dialer.connect(&self.endpoint, ExpectedPeer::AnyController, Traffic::Control).await;
        let (sender, requests) = mpsc::channel(2);
        let mut client = lifecycle_client(channel.map_err(|_| ())?);
        let answers = client.heartbeat(ReceiverStream::new(requests)).await;
        let mut answers = answers.map_err(|_| ())?.into_inner();
        self.events.send(Event::Input(Input::Connected)).await.ok();
        // Number and send time of the last heartbeat.
        let mut last = (0, 0);
        let mut outcome = Err(());
        loop {
            tokio::select! {
                answer = answers.message() => {
                    let code = match answer {
                        Ok(Some(mut answer)) => {
                            outcome = Ok(());
                            if answer.seq == last.0 {
                                let votes = controllers.is_voter(&self.endpoint);
                                self.parts.handles.wall.heard(self.number, votes, answer.wall_clock_ms, last.1);
                                self.parts.handles.wall.follow(&self.parts.handles.images.load());
                            }
                            if answer.active && answer.error_code == 0 {
                                self.parts.handles.vitals.take_order(answer.slow_links.take().map(slow_link_order));
                            }
                            let findings = std::mem::take(&mut answer.findings);
                            self.events.send(Event::Answer(read(self.number, &answer), findings)).await.ok();
                            continue;
                        }
                        Ok(None) => ErrorCode::NotReachable,
                        Err(status) => controllers.history.judge(from_status(&status)).code,
                    };
                    let refusal = HeartbeatAnswer { error: Some(code), ..read(self.number, &Default::default()) };
                    self.events.send(Event::Answer(refusal, Vec::new())).await.ok();
                    return outcome;
                }
                request = queue.recv() => {
                    let Some(request) = request else { return Ok(()) };
                    last = (request.seq, clock::now());
                    if sender.try_send(request).is_err() && sender.is_closed() {
                        return outcome;
                    }
                }
            }
        }
    }
}

fn slow_link_order(order: wire::SlowLinkOrder) -> SlowLinkOrder {
    let at = |named: &wire::DrainingPartition| {
        Some(TopicPartition { topic: topic_id(&named.topic_id).ok()?, partition: named.partition })
    };
    let rate = |rate: &wire::LinkRate| (BrokerId(rate.broker_id), rate.bytes_per_second);
    let (traffic, is_test_due) = (order.traffic.iter().map(rate).collect(), order.is_test_due);
    SlowLinkOrder { draining: order.draining.iter().filter_map(at).collect(), traffic, is_test_due }
}

fn read(number: ControllerId, answer: &wire::HeartbeatResponse) -> HeartbeatAnswer {
    HeartbeatAnswer {
        controller: number,
        seq: answer.seq,
        active: answer.active,
        committed: BatchNo(answer.committed_batch_no),
        renews_at: BatchNo(answer.renews_at_batch_no.max(answer.committed_batch_no)),
        fenced: answer.fenced,
        may_stop: answer.may_stop,
        rtt_ms: answer.max_inter_dc_rtt_ms,
        error: (answer.error_code != 0).then(|| ErrorCode::from_wire(answer.error_code)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_batch_that_a_lease_waits_for_is_read_from_the_answer() {
        let given = wire::HeartbeatResponse {
            seq: 7,
            active: true,
            committed_batch_no: 20,
            renews_at_batch_no: 21,
            ..wire::HeartbeatResponse::default()
        };
        let answer = read(ControllerId(2), &given);
        assert_eq!((answer.committed, answer.renews_at), (BatchNo(20), BatchNo(21)));
    }
}
