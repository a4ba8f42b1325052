//! Sends the loads of replicas to the active controller, a few with each heartbeat. Heartbeats may be dropped, so loads
//! count as delivered only once that controller has answered the heartbeat that carried them.

use protocol::ids::{ControllerId, Millis, TopicPartition};
use protocol::rpc::convert::topic_id_bytes;
use protocol::rpc::pb::lifecycle::v1 as wire;
use protocol::vitals::Load;
use std::sync::Arc;

use super::state::{Heartbeat, HeartbeatAnswer};
use crate::limits::{LOADS_PER_HEARTBEAT, LOADS_REPEATED_MS};
use broker_engine::vitals::Monitor;

pub(super) struct LoadReports {
    monitor: Arc<Monitor>,
    /// The controller that has the loads sent so far, and when it is sent all of them again.
    receiver: Option<(ControllerId, Millis)>,
    /// The number of the last heartbeat with loads, and their partitions until it is answered.
    in_flight: (u64, Vec<TopicPartition>),
}

impl LoadReports {
    pub(super) fn new(monitor: Arc<Monitor>) -> Self {
        Self { monitor, receiver: None, in_flight: (0, Vec::new()) }
    }

    /// The loads for a heartbeat. One that also goes to standbys carries none.
    pub(super) fn for_heartbeat(&mut self, heartbeat: &Heartbeat, now: Millis) -> Vec<wire::TopicLoads> {
        let (Some(active), table) = (heartbeat.only, &self.monitor.loads) else { return Vec::new() };
        if self.receiver.is_none_or(|(receiver, repeat_at)| receiver != active || now >= repeat_at) {
            self.receiver = Some((active, now + LOADS_REPEATED_MS));
            table.send_all_again();
        }
        table.send_again(std::mem::take(&mut self.in_flight.1));
        let loads = table.take(LOADS_PER_HEARTBEAT);
        self.in_flight = (heartbeat.seq, loads.iter().map(|(at, _)| *at).collect());
        loads.chunk_by(|(one, _), (next, _)| one.topic == next.topic).map(topic_loads).collect()
    }

    pub(super) fn on_answer(&mut self, answer: &HeartbeatAnswer) {
        if self.receiver.is_none_or(|(receiver, _)| receiver != answer.controller) {
            return;
        }
        if !answer.active || answer.error.is_some() {
            // If it becomes active again, it may have been restarted in between.
            self.receiver = None;
        } else if answer.seq == self.in_flight.0 {
            self.in_flight.1.clear();
        }
    }
}

/// `loads` are those of one topic, and at least one.
fn topic_loads(loads: &[(TopicPartition, Load)]) -> wire::TopicLoads {
    let replica = |(at, load): &(TopicPartition, Load)| wire::ReplicaLoad {
        partition: at.partition,
        size_bytes: load.size_bytes,
        in_bytes_per_second: load.in_bytes_per_second,
        out_bytes_per_second: load.out_bytes_per_second,
    };
    wire::TopicLoads { topic_id: topic_id_bytes(loads[0].0.topic), replicas: loads.iter().map(replica).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::at;
    use protocol::ids::{BatchNo, BrokerEpoch};

    fn reports(replicas: usize) -> LoadReports {
        let monitor = Arc::new(Monitor::default());
        (0..replicas as u32)
            .for_each(|number| monitor.loads.set(at((number % 3).into(), number), Some(Load::default())));
        LoadReports::new(monitor)
    }

    /// Sends a heartbeat, which the controller may answer as the active one or not. Returns how many loads it carried.
    fn send(reports: &mut LoadReports, to: u32, answered_as_active: Option<bool>) -> usize {
        let (controller, seq, applied) = (ControllerId(to), reports.in_flight.0 + 1, BatchNo(0));
        let (only, epoch) = (Some(controller), BrokerEpoch(1));
        let heartbeat = Heartbeat { only, epoch, seq, applied, wants_unfence: false, wants_shutdown: false };
        let sent = reports.for_heartbeat(&heartbeat, 0);
        if let Some(active) = answered_as_active {
            reports.on_answer(&HeartbeatAnswer {
                controller,
                seq,
                active,
                committed: applied,
                renews_at: applied,
                fenced: false,
                may_stop: false,
                rtt_ms: 0,
                error: None,
            });
        }
        sent.iter().map(|topic| topic.replicas.len()).sum()
    }

    #[test]
    fn each_active_controller_gets_all_loads_once_and_a_few_at_a_time() {
        let mut reports = reports(LOADS_PER_HEARTBEAT + 7);
        for controller in [1, 2] {
            assert_eq!([(); 3].map(|()| send(&mut reports, controller, Some(true))), [LOADS_PER_HEARTBEAT, 7, 0]);
        }
    }

    #[test]
    fn loads_are_sent_again_after_a_lost_heartbeat_and_to_a_controller_that_was_not_active_for_a_while() {
        let mut reports = reports(7);
        let answers = [None, Some(true), Some(false), Some(true), Some(true)];
        assert_eq!(answers.map(|answer| send(&mut reports, 1, answer)), [7, 7, 0, 7, 0]);
    }
}
