//! Probes the brokers that share a partition with this one, whichever of them leads.
//!
//! A probe opens a replication stream and ends it after the welcome. So it fails for the reasons that stop replication
//! from starting (the network, a wrong address, a certificate, a shard that hangs), and every release answers it. The
//! real streams would not do: they exist in one direction only, and vanish when the leaderships move away from a fault.
//! Some probes are padded, because a link with a wrong MTU drops only large packets.

use protocol::ids::{BatchNo, BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::replication::v1::{self as wire, follower_message, leader_message};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, timeout};
use transport::bulk::{self, Messages, REPLICATE, SplitLeaderMessage};
use transport::channel::{Channel, Dialer, Traffic};
use transport::limits::DATA_REQUEST_BYTES_MAX;
use transport::tls::ExpectedPeer;

use super::link_test;
use crate::limits::{
    LINK_TEST_PAUSE_MS, PEER_PADDING_BYTES, PEER_PATIENCE_MS, PEER_PROBE_MS, PEER_PROBES_PER_PADDING, PEERS_SEARCH_MS,
};
use crate::metadata::images::Images;
use crate::vitals::Monitor;

/// Keeps a task running for each peer.
pub(super) struct Probes {
    prober: Prober,
    /// The brokers that share a partition with this one.
    sharing: BTreeSet<BrokerId>,
    /// In which image they were searched for, and when that may be done again.
    searched: (BatchNo, Millis),
    /// The number of each peer's answers, and its task, which ends when it is dropped.
    running: BTreeMap<BrokerId, (Arc<AtomicU64>, JoinSet<()>)>,
    /// A test of the links, and the pause after it.
    testing: JoinSet<()>,
}

impl Probes {
    pub(super) fn new(me: BrokerId, images: Arc<Images>, dialer: Dialer) -> Self {
        let prober = Prober { me, images, dialer };
        Self {
            prober,
            sharing: BTreeSet::new(),
            searched: (BatchNo(0), 0),
            running: BTreeMap::new(),
            testing: JoinSet::new(),
        }
    }

    /// Starts a test of the links if one is due.
    pub(super) fn test_links(&mut self, monitor: &Arc<Monitor>, now: Millis) {
        self.testing.try_join_next();
        let Some(rates) = monitor.due_test(now).filter(|_| self.testing.is_empty()) else { return };
        let (prober, monitor) = (self.prober.clone(), monitor.clone());
        self.testing.spawn(async move {
            let outcome = link_test::run(rates, |peer, channel, padding| prober.probe(peer, channel, padding)).await;
            if let Some(has_passed) = outcome {
                monitor.link_trial.lock().tested(has_passed, now);
            }
            tokio::time::sleep(Duration::from_millis(LINK_TEST_PAUSE_MS)).await;
        });
    }

    /// Follows the image, and returns how many probes each peer has answered. Fenced brokers are no peers.
    pub(super) fn answers(&mut self, now: Millis) -> BTreeMap<BrokerId, u64> {
        let (image, me) = (self.prober.images.load(), self.prober.me);
        if image.batch_no != self.searched.0 && now >= self.searched.1 {
            self.searched = (image.batch_no, now + PEERS_SEARCH_MS);
            self.sharing = sharing(&image, me);
        }
        let is_peer = |id: &BrokerId| self.sharing.contains(id) && image.brokers.is_active(*id);
        self.running.retain(|id, _| is_peer(id));
        for peer in self.sharing.iter().copied().filter(is_peer) {
            self.running.entry(peer).or_insert_with(|| {
                let (answers, mut task) = (Arc::new(AtomicU64::new(0)), JoinSet::new());
                task.spawn(self.prober.clone().run(peer, answers.clone()));
                (answers, task)
            });
        }
        self.running.iter().map(|(id, (answers, _))| (*id, answers.load(Ordering::Relaxed))).collect()
    }
}

fn sharing(image: &MetadataImage, me: BrokerId) -> BTreeSet<BrokerId> {
    let (mut hosts, brokers) = (BTreeSet::new(), image.brokers.iter().count());
    for partition in image.topics.replicas_on(me).filter_map(|at| image.topics.partition(at)) {
        hosts.extend(partition.hosts());
        if hosts.len() == brokers {
            break;
        }
    }
    hosts.remove(&me);
    hosts
}

#[derive(Clone)]
struct Prober {
    me: BrokerId,
    images: Arc<Images>,
    dialer: Dialer,
}

impl Prober {
    async fn run(self, peer: BrokerId, answers: Arc<AtomicU64>) {
        keep_probing(|channel, padding| self.probe(peer, channel, padding), &answers).await;
    }

    /// Probes a peer over this connection or a new one. Returns the connection if the peer has answered.
    async fn probe(&self, peer: BrokerId, channel: Option<Channel>, padding: usize) -> Option<Channel> {
        let (address, hello) = {
            let image = self.images.load();
            let hello = wire::Hello {
                cluster: Some(self.images.cluster()),
                broker_id: self.me.0,
                broker_epoch: image.brokers.get(self.me)?.epoch.0,
                leader_id: peer.0,
                credit_bytes: 0,
                has_account: false,
                padding: vec![0; padding].into(),
            };
            (image.brokers.get(peer)?.internal.clone(), hello)
        };
        let channel = match channel {
            Some(channel) => channel,
            None => self.dialer.connect(&address, ExpectedPeer::Broker(peer), Traffic::Control).await.ok()?,
        };
        timeout(Duration::from_millis(PEER_PATIENCE_MS), greet(channel.clone(), hello)).await.ok()??;
        Some(channel)
    }
}

/// Probes without end. The first probe of each connection is padded, so once a large one is lost, no small one hides that.
async fn keep_probing<C, F: Future<Output = Option<C>>>(probe: impl Fn(Option<C>, usize) -> F, answers: &AtomicU64) {
    let mut tick = tokio::time::interval(Duration::from_millis(PEER_PROBE_MS));
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut channel, mut turn) = (None, 0);
    loop {
        tick.tick().await;
        channel = probe(channel, if turn == 0 { PEER_PADDING_BYTES } else { 0 }).await;
        turn = if channel.is_some() { (turn + 1) % PEER_PROBES_PER_PADDING } else { 0 };
        answers.fetch_add(channel.is_some().into(), Ordering::Relaxed);
    }
}

/// None unless the peer answers with a welcome.
async fn greet(channel: Channel, hello: wire::Hello) -> Option<()> {
    let hello = wire::FollowerMessage { message: Some(follower_message::Message::Hello(hello)) };
    let call = bulk::call(channel, REPLICATE, futures_util::stream::iter([hello]), DATA_REQUEST_BYTES_MAX);
    let mut incoming: Messages<SplitLeaderMessage> = call.await.ok()?;
    let first = incoming.message().await.ok()??;
    // Read to the end. Otherwise the stream would be reset, and servers limit the resets on a connection.
    incoming.message().await.ok()?;
    matches!(first.message, leader_message::Message::Welcome(_)).then_some(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{image, register};
    use protocol::ids::BrokerEpoch;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{BrokerRef, Fact};

    #[tokio::test(start_paused = true)]
    async fn a_link_that_begins_to_drop_large_packets_falls_silent_for_good() {
        let answers = AtomicU64::new(0);
        let link = |_, padding: usize| {
            std::future::ready((answers.load(Ordering::Relaxed) == 0 || padding < 9_000).then_some(()))
        };
        timeout(Duration::from_secs(60), keep_probing(link, &answers)).await.expect_err("it goes on");
        assert_eq!(answers.load(Ordering::Relaxed), PEER_PROBES_PER_PADDING);
    }

    #[tokio::test]
    async fn only_unfenced_brokers_that_share_a_partition_are_probed() {
        let (images, mut image) = (Arc::new(Images::default()), image());
        register(&mut image, 3, 3);
        image.batch_no = BatchNo(1);
        images.publish(Arc::new(image.clone()));
        // The test never yields, so no probe is sent.
        let mut probes = Probes::new(BrokerId(1), images.clone(), Dialer::plain());
        assert_eq!(probes.answers(0), [(BrokerId(2), 0)].into());
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: BrokerId(2), epoch: BrokerEpoch(2) }));
        images.publish(Arc::new(image));
        assert_eq!(probes.answers(1), [].into());
    }
}
