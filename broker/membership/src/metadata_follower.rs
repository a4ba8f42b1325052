//! Keeps the broker's image current: follows the feed of one controller, and switches to another when that one fails or
//! falls behind. An image is published only after every shard has applied it. So a request that is routed by batch n,
//! or served under a lease that waited for batch n, finds shards that have applied batch n.

use futures_util::{FutureExt, Stream, StreamExt};
use log::data_dir::DataDir;
use protocol::ids::BrokerId;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{Endpoint, METADATA_VERSION_MAX};
use protocol::rpc::convert::{cluster_ref, from_status};
use protocol::rpc::pb::metadata::v1::{FeedItem, FollowRequest, feed_item::Item};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};
use transport::channel::{Traffic, metadata_client};
use transport::machine;
use transport::tls::ExpectedPeer;
use uuid::Uuid;

use crate::controllers::Controllers;
use crate::{limits, lineage};
use broker_engine::backoff::jittered;
use broker_engine::fatal::{Fatal, Halt};
use broker_engine::mailbox::Shards;
use broker_engine::metadata::feed::{FeedFault, FeedReader};
use broker_engine::metadata::images::Images;

#[derive(Debug)]
pub struct Follower {
    /// The cluster for which the data directory was formatted.
    pub cluster_id: Uuid,
    pub data: Arc<DataDir>,
    pub node: BrokerId,
    pub controllers: Controllers,
    pub images: Arc<Images>,
    /// Notified when the feed stays behind what is committed.
    pub change_source: Arc<Notify>,
    /// How long a controller may take to answer: one session timeout.
    pub patience: Duration,
    pub shards: Shards,
    pub halt: Halt,
}

impl Follower {
    pub async fn run(self, stop: CancellationToken) {
        let mut turn = usize::try_from(self.node.0).unwrap_or(0);
        let mut pause = Duration::from_millis(broker_engine::limits::RETRY_PAUSE_MS_MIN);
        let mut last = None;
        while !stop.is_cancelled() {
            let sources = self.controllers.all();
            // After a recovery, the controller that has announced it is known to run, while most others are lost.
            let is_new = |active: &Endpoint| !self.images.load().cluster.is_formed() && last.as_ref() != Some(active);
            let announced = self.controllers.active().filter(is_new).or_else(|| self.source_ahead(last.as_ref()));
            let in_turn = sources.get(turn % sources.len().max(1)).cloned();
            turn = turn.wrapping_add(usize::from(announced.is_none()));
            let Some(source) = announced.or(in_turn) else { return };
            last = Some(source.clone());
            let before = self.images.load().batch_no;
            let fault = tokio::select! {
                () = stop.cancelled() => return,
                fault = self.follow(&source) => fault,
            };
            match fault {
                FeedFault::Halt(reason) => {
                    let text = format!("feed of {}:{}: {reason}", source.host, source.port);
                    return self.halt.halt(&Fatal::Metadata(text));
                }
                FeedFault::Switch(reason) => {
                    tracing::info!(controller = %format!("{}:{}", source.host, source.port), %reason, "changing the feed's source");
                }
            }
            if self.images.load().batch_no > before {
                pause = Duration::from_millis(broker_engine::limits::RETRY_PAUSE_MS_MIN);
            }
            tokio::time::sleep(jittered(pause)).await;
            pause = (pause * 2).min(Duration::from_millis(broker_engine::limits::RETRY_PAUSE_MS_MAX));
        }
    }

    /// A controller that is known to have more than the last source. Trying all in turn would take seconds for each one that
    /// is cut off.
    fn source_ahead(&self, last: Option<&Endpoint>) -> Option<Endpoint> {
        let ahead = self.controllers.take_ahead()?;
        // A request to change the source may still be pending, and would end the new feed at once.
        _ = self.change_source.notified().now_or_never();
        Some(ahead).filter(|ahead| Some(ahead) != last)
    }

    async fn open(&self, source: &Endpoint) -> Result<Streaming<FeedItem>, FeedFault> {
        let switch = |text: String| FeedFault::Switch(text);
        let channel = self.controllers.dialer.connect(source, ExpectedPeer::AnyController, Traffic::Control).await;
        let image = self.images.load();
        let request = FollowRequest {
            cluster: Some(cluster_ref(self.cluster_id, self.controllers.history.incarnation())),
            batch_no: image.batch_no.0,
            chain_hash: image.chain_hash,
            node_id: self.node.0,
            supported_version: u32::from(METADATA_VERSION_MAX),
        };
        let mut client = metadata_client(channel.map_err(|e| switch(e.to_string()))?);
        let answer = tokio::time::timeout(self.patience, client.follow(request));
        match answer.await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(self.refusal(&status)),
            Err(_) => Err(switch("it did not answer".into())),
        }
    }

    /// A wrong version or cluster stops the broker; after any other error, it follows another controller. If the
    /// histories differ, the controllers may have lost confirmed changes, so their answers renew no lease either.
    fn refusal(&self, status: &Status) -> FeedFault {
        use protocol::error::ErrorCode as E;
        let error = self.controllers.history.judge(from_status(status));
        match error.code {
            E::FeedDiverged => {
                self.controllers.history.set_diverged(true);
                FeedFault::Switch(error.to_string())
            }
            E::WrongCluster | E::WrongIncarnation | E::UnsupportedVersion => FeedFault::Halt(error.to_string()),
            _ => FeedFault::Switch(error.to_string()),
        }
    }

    async fn follow(&self, source: &Endpoint) -> FeedFault {
        let opened = tokio::select! {
            biased;
            opened = self.open(source) => opened,
            active = self.other_active(source) => {
                self.controllers.set_ahead(Some(active));
                Err(FeedFault::Switch("it did not answer, and another controller is active".into()))
            }
        };
        match opened {
            Ok(stream) => self.take_all(stream).await,
            Err(fault) => fault,
        }
    }

    /// Returns the active controller once `source` has had time to answer, unless that is the active one. When a site has fallen
    /// silent, each of its controllers would otherwise cost the whole patience.
    async fn other_active(&self, source: &Endpoint) -> Endpoint {
        tokio::time::sleep(self.patience / limits::FEED_OPEN_DIVISOR).await;
        self.controllers.active_other_than(source).await
    }

    /// Applies a controller's feed until the stream ends or a fault occurs.
    async fn take_all(&self, stream: impl Stream<Item = Result<FeedItem, Status>> + Unpin) -> FeedFault {
        let mut stream = stream.ready_chunks(limits::FEED_GROUP_MAX);
        let mut reader = FeedReader::default();
        // A controller that is not a member of the quorum never has an image, and sends only positions. A broker
        // without an image cannot ask the active controller whether the feed is behind, so it abandons such a
        // controller after a timeout. A first snapshot may take as long as it needs, provided that chunks keep
        // arriving.
        let mut nothing_came = pin!(tokio::time::sleep(self.patience));
        // The first item may take long: a snapshot has to be encoded, and a large batch has to cross a slow link.
        let mut is_current = false;
        loop {
            let items = tokio::select! {
                biased;
                items = stream.next() => items,
                () = &mut nothing_came, if !self.images.load().cluster.is_formed() => {
                    return FeedFault::Switch("it knows of no cluster".into());
                }
                () = tokio::time::sleep(Duration::from_millis(protocol::limits::FEED_SILENCE_MS)), if is_current => {
                    return FeedFault::Switch("it has fallen silent".into());
                }
                () = self.change_source.notified() => {
                    return FeedFault::Switch("it stays behind another controller".into());
                }
            };
            let Some(items) = items else { return FeedFault::Switch("it ended the stream".into()) };
            let facts = |item: &FeedItem| matches!(item.item, Some(Item::Snapshot(_) | Item::Batch(_)));
            let has_facts = items.iter().flatten().any(facts);
            is_current = matches!(items.last(), Some(Ok(FeedItem { item: Some(Item::Batch(_) | Item::Position(_)) })));
            if let Err(fault) = self.take(&mut reader, items).await {
                return fault;
            }
            if has_facts {
                nothing_came.as_mut().reset(Instant::now() + self.patience);
            }
        }
    }

    /// Applies what has arrived. The shards get one image for all of it, because every image costs them time.
    async fn take(&self, reader: &mut FeedReader, items: Vec<Result<FeedItem, Status>>) -> Result<(), FeedFault> {
        let items = items.into_iter().map(|item| item.map_err(|status| self.refusal(&status)));
        let (folded, outcome) = reader.take_all(&self.images.load(), items);
        if outcome.is_ok() {
            self.controllers.history.set_diverged(false);
        }
        if let Some((image, change)) = folded {
            self.check_cluster(&image)?;
            self.join_lineage(&image).await?;
            let image: Arc<MetadataImage> = Arc::from(image);
            self.shards.take_image(&image, &Arc::new(change)).await;
            self.images.publish(image);
        }
        outcome
    }

    /// A process belongs to one incarnation, so only its first image is checked.
    async fn join_lineage(&self, image: &MetadataImage) -> Result<(), FeedFault> {
        if self.images.load().cluster.is_formed() || image.cluster.lineage().next().is_none() {
            return Ok(());
        }
        let (data, cluster) = (Arc::clone(&self.data), image.cluster.clone());
        let joined = machine::blocking(move || lineage::join(&data, &cluster)).await;
        joined.map_err(|error| FeedFault::Switch(error.to_string()))?
    }

    fn check_cluster(&self, image: &MetadataImage) -> Result<(), FeedFault> {
        if !image.cluster.is_formed() {
            return Ok(());
        }
        if image.cluster.cluster_id == self.cluster_id {
            let incarnation = image.cluster.incarnation;
            let taken = self.controllers.history.takes(incarnation);
            return if taken { Ok(()) } else { Err(FeedFault::Switch(format!("it is of incarnation {incarnation}"))) };
        }
        Err(FeedFault::Halt(format!(
            "this directory belongs to cluster {}, the feed to cluster {}",
            self.cluster_id, image.cluster.cluster_id
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::History;
    use broker_engine::mailbox::ShardSender;
    use protocol::ids::BatchNo;
    use protocol::metadata::batch::MetadataBatch;
    use protocol::metadata::record::{ClusterFormed, Fact};
    use protocol::metadata::snapshot;
    use protocol::rpc::pb::metadata::v1::{FeedPosition, FeedSnapshot};
    use transport::channel::Dialer;

    const PATIENCE: Duration = Duration::from_secs(2);

    fn follower() -> Follower {
        Follower {
            cluster_id: Uuid::from_u128(7),
            data: lineage::tests::formatted(),
            node: BrokerId(1),
            controllers: Controllers::new(Vec::new(), Dialer::plain(), History::default()),
            images: Arc::default(),
            change_source: Arc::default(),
            patience: PATIENCE,
            shards: Shards::new(vec![ShardSender::new().0]),
            halt: Halt::with(|fatal| panic!("{fatal}")),
        }
    }

    /// A snapshot with one byte in each item.
    fn chunks() -> Vec<FeedItem> {
        let formed = ClusterFormed { cluster_id: Uuid::from_u128(7), incarnation: 1, metadata_version: 1 };
        let batch = MetadataBatch { base: BatchNo(0), facts: vec![Fact::ClusterFormed(formed)] };
        let (image, _) = MetadataImage::default().apply(&batch, &batch.encode()).expect("the first fact");
        let data: Vec<u8> = snapshot::encode(&image).concat();
        let (last, crc32c) = (data.len() - 1, crc32c::crc32c(&data));
        let chunk = |(index, byte)| {
            let (batch_no, chain_hash, last) = (image.batch_no.0, image.chain_hash, index == last);
            let chunk = FeedSnapshot { batch_no, chain_hash, data: vec![byte].into(), last, crc32c };
            FeedItem { item: Some(Item::Snapshot(chunk)) }
        };
        data.into_iter().enumerate().map(chunk).collect()
    }

    /// Sends one item after each interval, and then ends.
    fn slow(items: Vec<FeedItem>, every: Duration) -> impl Stream<Item = Result<FeedItem, Status>> + Unpin {
        let ticks = tokio::time::interval_at(Instant::now() + every, every);
        Box::pin(futures_util::stream::unfold((ticks, items.into_iter()), |(mut ticks, mut items)| async move {
            ticks.tick().await;
            Some((Ok(items.next()?), (ticks, items)))
        }))
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_may_take_any_time_for_a_snapshot_while_it_keeps_sending() {
        let (follower, chunks) = (follower(), chunks());
        assert!(chunks.len() > 6, "it takes more than three times the patience");
        let fault = follower.take_all(slow(chunks, PATIENCE / 2)).await;
        assert_eq!(fault, FeedFault::Switch("it ended the stream".into()));
        assert!(follower.images.load().cluster.is_formed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_controller_that_is_ahead_is_followed_next_unless_its_own_feed_has_stalled() {
        let (follower, ahead) = (follower(), Endpoint { host: "c5".to_owned(), port: 9093 });
        follower.controllers.set_ahead(Some(ahead.clone()));
        assert_eq!(follower.source_ahead(Some(&ahead)), None);

        follower.controllers.set_ahead(Some(ahead.clone()));
        follower.change_source.notify_one();
        assert_eq!(follower.source_ahead(None), Some(ahead));
        assert_eq!(follower.source_ahead(None), None, "after it, the others have their turn");
        let fault = follower.take_all(slow(chunks(), PATIENCE / 2)).await;
        assert_eq!(fault, FeedFault::Switch("it ended the stream".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_falls_silent_is_left_before_brokers_are_fenced() {
        let follower = follower();
        let position = FeedItem { item: Some(Item::Position(FeedPosition { batch_no: 1 })) };
        follower.take_all(slow(chunks(), Duration::from_millis(1))).await;
        let begin = Instant::now();
        let items = slow(vec![position; 3], Duration::from_secs(1)).chain(futures_util::stream::pending());
        assert_eq!(follower.take_all(items).await, FeedFault::Switch("it has fallen silent".into()));
        let silence = begin.elapsed() - Duration::from_secs(3);
        assert!(silence.as_millis() < protocol::timers::Timers::default().session_timeout_ms.into(), "{silence:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_does_not_answer_is_left_for_the_active_controller() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
        let at = |port| Endpoint { host: "127.0.0.1".to_owned(), port };
        let (follower, source, active) = (follower(), at(silent.local_addr().expect("it is bound").port()), at(1));
        follower.controllers.set_active(&active);
        let fault = follower.follow(&source).await;
        assert_eq!(fault, FeedFault::Switch("it did not answer, and another controller is active".into()));
        assert_eq!(follower.source_ahead(Some(&source)), Some(active));
    }

    #[tokio::test(start_paused = true)]
    async fn a_source_that_knows_no_cluster_is_left_after_its_patience() {
        let (follower, begin) = (follower(), Instant::now());
        let position = FeedItem { item: Some(Item::Position(FeedPosition { batch_no: 0 })) };
        let fault = follower.take_all(slow(vec![position; 10], PATIENCE / 4)).await;
        assert_eq!(fault, FeedFault::Switch("it knows of no cluster".into()));
        assert_eq!(begin.elapsed(), PATIENCE);
    }
}
