//! The thread that samples a broker's vitals, probes its peers, and closes its connections while a shard hangs.
//!
//! It must keep running when the disk does not. So it does no disk I/O, and it does not log, because the log may be a
//! file on that disk.

mod link_test;
mod peers;
mod stuck;

use protocol::ids::BrokerId;
use protocol::vitals::Vitals;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use transport::channel::Dialer;
use transport::clock;
use transport::cutoff::Cutoff;
use transport::machine::{SpawnError, Worker};
use transport::socket::Socket;

use crate::limits::VITALS_SAMPLE_MS;
use crate::metadata::images::Images;
use crate::vitals::Monitor;
use crate::vitals::meter::{Meter, Sample};
use peers::Probes;
use stuck::StuckRule;

#[derive(Debug)]
pub struct Watchdog {
    pub me: BrokerId,
    pub monitor: Arc<Monitor>,
    pub images: Arc<Images>,
    pub dialer: Dialer,
    /// The connections that the shards serve. Those of other brokers are included, because a transaction's marker would
    /// otherwise wait here long after its partition has a new leader.
    pub cutoff: Cutoff,
    /// The sockets on which the shards accept them.
    pub sockets: Vec<Arc<Socket>>,
}

impl Watchdog {
    /// Starts the thread. It ends with `stop`.
    pub fn start(self, stop: CancellationToken) -> Result<Worker, SpawnError> {
        let work = async move { _ = stop.run_until_cancelled(self.run()).await };
        Worker::start_with_sockets("watchdog", move || Ok::<_, SpawnError>(work))
    }

    async fn run(self) {
        let mut probes = Probes::new(self.me, self.images.clone(), self.dialer.clone());
        let (mut meter, mut rule, mut refusing) = (Meter::default(), StuckRule::default(), JoinSet::new());
        let mut tick = tokio::time::interval(Duration::from_millis(VITALS_SAMPLE_MS));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let now = clock::now();
            let answers = probes.answers(now);
            probes.test_links(&self.monitor, now);
            let sample = Sample { disk: self.monitor.disk.read(), shards: self.monitor.shards.read(), answers };
            let vitals = meter.measure(now, &sample);
            // A shard that is only busy will come back to its connections.
            let hanging = Vitals { shard_stall_ms: meter.shard_hang_ms(), ..vitals.clone() };
            let is_stuck = rule.judge(&hanging, sample.answers.len(), now);
            if is_stuck && !self.monitor.is_stuck() {
                self.cutoff.cut();
                for socket in &self.sockets {
                    let socket = Arc::clone(socket);
                    refusing.spawn(async move { socket.refuse_connections().await });
                }
            } else if !is_stuck && self.monitor.is_stuck() {
                refusing.shutdown().await;
                self.cutoff.restore();
            }
            self.monitor.publish(vitals, is_stuck);
        }
    }
}
