//! Makes Kafka clients refresh their metadata after a broker has gone silent.
//!
//! A client whose request is with a silent broker waits for its own timeout, which is 30 to 60 s by default. Kafka's
//! protocol cannot tell it sooner. But clients ask for metadata whenever they lose a connection, and the response no
//! longer lists the fenced broker. So healthy brokers close their connections, once.

use futures_util::future::{join, join_all};
use parking_lot::Mutex;
use protocol::ids::BrokerId;
use protocol::metadata::brokers::Broker;
use protocol::metadata::image::MetadataImage;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use transport::clock;
use transport::socket::is_closed_port;

use crate::limits::{RECONNECT_DELAY_MS, RECONNECT_PAUSE_MS};
use crate::probes::Probes;
use crate::stranded::Stranded;
use broker_engine::metadata::images::Images;

/// Tells the open connections to close. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Reconnects {
    stop: CancellationToken,
    /// The parent of the signals of all connections that have begun since the last round.
    round: Arc<Mutex<CancellationToken>>,
    /// When a broker was last fenced, for whatever reason. 0: never.
    fenced_at: Arc<AtomicU64>,
    pub(crate) probes: Probes,
}

impl Reconnects {
    pub fn new(stop: CancellationToken) -> Self {
        Self {
            round: Arc::new(Mutex::new(stop.child_token())),
            stop,
            fenced_at: Arc::default(),
            probes: Probes::default(),
        }
    }

    /// The signal for a new connection. It is also cancelled when the broker stops.
    pub(crate) fn signal(&self) -> CancellationToken {
        self.round.lock().child_token()
    }

    /// What tells whether a new connection has to be closed outside the rounds.
    pub(crate) fn stranded(&self) -> Stranded {
        Stranded::new(self.fenced_at.clone())
    }

    /// Starts a round whenever silent brokers were fenced, until this broker stops.
    pub async fn after_fencing(self, me: BrokerId, images: Arc<Images>) {
        let delay = Duration::from_millis(RECONNECT_DELAY_MS);
        let has_ended =
            |broker: Broker| async move { is_closed_port(&broker.internal.host, broker.internal.port, delay).await };
        let both = join(self.follow(me, &images, has_ended), self.time_fencings(me, &images));
        self.stop.run_until_cancelled(both).await;
    }

    /// Keeps `fenced_at` current. Brokers that were killed or shut down count too, because Metadata omits them as well.
    async fn time_fencings(&self, me: BrokerId, images: &Images) {
        let (mut applied, mut known) = (images.subscribe(), Arc::new(MetadataImage::default()));
        applied.mark_changed();
        while applied.changed().await.is_ok() {
            let before = std::mem::replace(&mut known, images.load());
            if shows_fencing(&before, &known, me) {
                self.fenced_at.store(clock::now(), Ordering::Relaxed);
            }
        }
    }

    /// `has_ended`: whether a broker's process has ended while its host runs. Its clients have then noticed by themselves.
    async fn follow<F: Future<Output = bool>>(&self, me: BrokerId, images: &Images, has_ended: impl Fn(Broker) -> F) {
        let (mut applied, mut known) = (images.subscribe(), images.load());
        while applied.changed().await.is_ok() {
            let before = std::mem::replace(&mut known, images.load());
            let fenced = newly_fenced(&before, &known, me);
            if fenced.is_empty() {
                continue;
            }
            let delay = sleep(Duration::from_millis(RECONNECT_DELAY_MS));
            let (ended, ()) = tokio::join!(join_all(fenced.into_iter().map(&has_ended)), delay);
            if ended.contains(&false) {
                tracing::info!(
                    "a silent broker was fenced: closing Kafka connections, so that clients refresh their metadata"
                );
                // This round also covers the brokers that were fenced during the delay.
                known = images.load();
                let round = std::mem::replace(&mut *self.round.lock(), self.stop.child_token());
                round.cancel();
                sleep(Duration::from_millis(RECONNECT_PAUSE_MS)).await;
            }
        }
    }
}

/// Whether clients may just have lost a broker. A broker that starts cannot tell since when another has been fenced, and
/// after a failover all brokers start.
fn shows_fencing(before: &MetadataImage, after: &MetadataImage, me: BrokerId) -> bool {
    let was_listed = |broker: &Broker| match before.brokers.get(broker.id) {
        Some(then) => !then.is_fenced(),
        None => broker.id != me && broker.last_unfenced_epoch.is_some(),
    };
    after.brokers.iter().any(|broker| broker.is_fenced() && was_listed(broker))
}

/// The brokers that were fenced between two images without shutting down or restarting. None if this broker is not
/// active itself, because clients should then not rely on it.
fn newly_fenced(before: &MetadataImage, after: &MetadataImage, me: BrokerId) -> Vec<Broker> {
    let was_active =
        |now: &Broker| before.brokers.get(now.id).is_some_and(|then| then.is_active() && then.epoch == now.epoch);
    let counts = |broker: &&Broker| broker.is_fenced() && was_active(broker) && after.brokers.is_active(me);
    after.brokers.iter().filter(counts).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::{brokers, registered};
    use protocol::ids::BrokerEpoch;
    use protocol::metadata::draft::Fold;
    use protocol::metadata::record::{BrokerRef, Fact};
    use tokio::time::{Instant, timeout};

    const ME: BrokerId = BrokerId(1);

    fn fenced(id: u32) -> MetadataImage {
        let mut image = brokers();
        image.fold(&Fact::BrokerFenced(BrokerRef { broker: BrokerId(id), epoch: BrokerEpoch(id.into()) }));
        image
    }

    #[test]
    fn only_the_fencing_of_another_running_broker_counts() {
        let mut restarted = fenced(2);
        registered(&mut restarted, 2, 3);
        let counts =
            [fenced(2), fenced(1), restarted, brokers()].map(|after| newly_fenced(&brokers(), &after, ME).len());
        assert_eq!(counts, [1, 0, 0, 0]);
        assert!(newly_fenced(&fenced(2), &fenced(2), ME).is_empty());
    }

    #[test]
    fn a_broker_that_starts_takes_the_fencing_of_another_for_recent() {
        let at_start = |image| shows_fencing(&MetadataImage::default(), &image, ME);
        assert_eq!([fenced(2), fenced(1), brokers()].map(at_start), [true, false, false]);
        assert!(shows_fencing(&brokers(), &fenced(2), ME));
        assert!(!shows_fencing(&fenced(2), &fenced(2), ME));
    }

    /// Fences broker 2 twice in a row. Returns when the connections were told to close, in ms from the first time.
    async fn rounds(has_ended: bool) -> Vec<u64> {
        let (reconnects, images, began) =
            (Reconnects::new(CancellationToken::new()), Images::default(), Instant::now());
        let story = async {
            let mut rounds = Vec::new();
            for _ in 0..2 {
                let signal = reconnects.signal();
                images.publish(Arc::new(brokers()));
                timeout(Duration::from_millis(RECONNECT_PAUSE_MS), signal.cancelled()).await.expect_err("all is well");
                images.publish(Arc::new(fenced(2)));
                if timeout(Duration::from_secs(60), signal.cancelled()).await.is_ok() {
                    rounds.push(began.elapsed().as_millis() as u64);
                }
            }
            rounds
        };
        tokio::select! {
            biased;
            () = reconnects.follow(ME, &images, |_| async move { has_ended }) => panic!("the images go on"),
            rounds = story => rounds,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn clients_reconnect_once_for_a_silent_broker_and_never_for_one_that_was_killed() {
        let first = RECONNECT_PAUSE_MS + RECONNECT_DELAY_MS;
        assert_eq!(rounds(false).await, [first, 2 * first]);
        assert_eq!(rounds(true).await, [0; 0]);
    }
}
