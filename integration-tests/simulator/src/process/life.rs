//! A process in the cluster: effects of its lifecycle, the metadata feed, housekeeping, and its end.

use super::Process;
use crate::buggify::Point;
use crate::laws::{Law, Laws};
use crate::outbox::Out;
use crate::sometimes::Sometimes;
use crate::told::Told;
use crate::wire::Wish;
use broker_engine::limits::HOUSEKEEPING_MS;
use broker_engine::metadata::feed::{Change, FeedFault, FeedReader};
use broker_membership::lifecycle::state::{Effect, ImageSummary, Input as LifeInput};
use broker_replica::{Lease, Now};
use log::registry::Event;
use protocol::ids::{BrokerEpoch, Millis, TopicPartition};
use protocol::metadata::brokers::BrokerView;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::pb::metadata::v1::{FeedItem, feed_item::Item};
use std::sync::Arc;
use uuid::Uuid;

/// Items of the feed that a busy broker leaves lying at most.
const HELD_MAX: usize = 8;

impl Process {
    /// Returns what the next heartbeat reports as `is_rejoining`.
    pub(crate) fn update_rejoining(&mut self, epoch: protocol::ids::BrokerEpoch) -> bool {
        let mut rejoining = std::mem::take(&mut self.rejoining);
        let is_rejoining = rejoining.update(self.image(), self.who().id, epoch);
        self.rejoining = rejoining;
        is_rejoining
    }

    pub(super) fn live(&mut self, input: LifeInput, now: Millis) {
        let mut effects = Vec::new();
        self.lifecycle.step(input, self.setup.clock.shows(now), &mut effects);
        for effect in effects {
            match effect {
                Effect::Register => self.wishes.push(Wish::Register),
                Effect::StoreEpoch(epoch) => self.store_epoch(epoch, now),
                Effect::Prove(_) => self.wishes.push(Wish::Prove),
                Effect::Heartbeat(heartbeat) => self.wishes.push(Wish::Heartbeat(heartbeat)),
                Effect::Lease(lease) => self.lease = lease,
                Effect::ActiveController(_) => self.core.report_log_ends(),
                Effect::ChangeFeedSource => {
                    self.seen.push(Sometimes::FeedBehind);
                    self.change_source(self.feed.stream);
                }
                Effect::Stopped { released } => self.wishes.push(Wish::Stopped { released }),
                Effect::Fatal(reason) => {
                    self.lease = Lease::NONE;
                    self.seen.push(Sometimes::BrokerReplaced);
                    self.wishes.push(Wish::Dead(reason.to_string()));
                }
            }
        }
    }

    /// Partitions that this start can prove, as the image has them.
    pub(crate) fn proved(&self) -> Vec<TopicPartition> {
        if self.admissible { self.restart_state.proof(self.image(), self.setup.id, self.claimed) } else { Vec::new() }
    }

    /// The claim to register with, and what it was chosen by.
    pub(crate) fn claim(&mut self) -> (BrokerEpoch, BrokerView) {
        let seen = self.image().brokers.view(self.setup.id);
        self.claimed = self.restart_state.claim(seen.last_unfenced);
        (self.claimed, seen)
    }

    pub(crate) fn directory(&self) -> Uuid {
        self.data.identity().directory
    }

    pub(crate) fn epoch(&self) -> Option<BrokerEpoch> {
        self.lifecycle.epoch()
    }

    /// One item of the feed, which a busy broker takes later.
    pub(super) fn fed(&mut self, stream: u64, item: FeedItem, now: Millis, laws: &mut Laws) -> Result<(), String> {
        if stream != self.feed.stream {
            return Ok(());
        }
        self.feed.held.push(item);
        let waits = self.is(Point::FeedCoalesces) && self.feed.held.len() < HELD_MAX;
        if waits { Ok(()) } else { self.take_held(now, laws) }
    }

    /// What the feed has sent, judged as the product judges it.
    pub(super) fn take_held(&mut self, now: Millis, laws: &mut Laws) -> Result<(), String> {
        let items = std::mem::take(&mut self.feed.held);
        let (stream, before) = (self.feed.stream, self.image().batch_no);
        let is_snapshot = items.iter().any(|item| matches!(item.item, Some(Item::Snapshot(_))));
        let (folded, fault) = self.feed.reader.take_all(self.core.image(), items.into_iter().map(Ok));
        if let Some((image, change)) = folded {
            let skips = !is_snapshot && image.batch_no > before.next();
            self.seen.extend(is_snapshot.then_some(Sometimes::SnapshotFeed));
            self.seen.extend(skips.then_some(Sometimes::ImagesSkipped));
            self.take_image(*image, &change, now, laws)?;
        }
        match fault {
            Ok(()) => Ok(()),
            Err(FeedFault::Switch(_)) => {
                self.change_source(stream);
                Ok(())
            }
            Err(FeedFault::Halt(why)) => {
                Err(Law::LogIsLegal.broken(format!("broker {} is halted by the feed: {why}", self.setup.id)))
            }
        }
    }

    fn take_image(
        &mut self,
        image: MetadataImage,
        change: &Change,
        now: Millis,
        laws: &mut Laws,
    ) -> Result<(), String> {
        let (before, image) = (self.image().batch_no, Arc::new(image));
        laws.observe(now, &Told::Image { who: self.who(), before, image: &image })?;
        self.core.take_image(image, change, self.now(now));
        self.follow_clocks(now);
        self.follow_leaderships(now);
        self.plan_copying(now);
        self.live(LifeInput::Image(ImageSummary::of(self.image(), self.setup.id)), now);
        self.live(LifeInput::Reconciled(self.image().batch_no), now);
        if !self.may_register && self.image().cluster.is_formed() {
            self.may_register = true;
            self.live(LifeInput::Recovered, now);
        }
        Ok(())
    }

    /// The stream is of no more use: the next controller is asked.
    pub(super) fn change_source(&mut self, stream: u64) {
        if stream != self.feed.stream {
            return;
        }
        self.seen.push(Sometimes::FeedSwitched);
        self.feed.stream += 1;
        self.feed.source += 1;
        self.feed.reader = FeedReader::default();
        self.feed.held.clear();
        self.wishes.push(Wish::FollowLater);
    }

    /// A partition's directory was moved out of its place.
    pub(super) fn removed(&mut self, at: TopicPartition) {
        if self.image().topics.get(at.topic).is_some() {
            self.seen.push(Sometimes::ReplicaRemoved);
        }
        match self.data.sync_partition_names() {
            Ok(()) => self.record(at, Event::Removed),
            Err(error) => self.wishes.push(Wish::Dead(error.to_string())),
        }
    }

    /// What the thread that deletes does whenever it is woken.
    fn delete_removed(&mut self) {
        let deleted = self.data.removed().and_then(|found| {
            if !found.is_empty() {
                self.data.sync_partition_names()?;
            }
            found.iter().try_for_each(|dir| self.data.delete_removed(dir, &mut |_| true))?;
            self.data.spares().prepare()
        });
        if let Some(error) = deleted.err().filter(|error| error.shortage().is_none()) {
            self.wishes.push(Wish::Dead(error.to_string()));
        }
    }

    /// The thread that has a lent partition takes a step, or gives the partition back after one.
    pub(super) fn cut(&mut self, at: TopicPartition, now: Millis) {
        let Some((mut partition, step)) = self.core.io.lent.remove(&at) else { return };
        self.seen.push(Sometimes::PartitionLent);
        let (was_taken, step) = (step.is_some(), step.unwrap_or_else(|| partition.cut_some()));
        if was_taken || partition.log().is_poisoned() {
            return self.core.take_back(partition, step, self.now(now));
        }
        self.core.io.lent.insert(at, (partition, Some(step)));
        self.core.io.out.push(Out::Lent(at));
    }

    /// The end of a clean stop: every log closed, then the marker. True if all of it is on disk.
    pub(crate) fn close(mut self, now: Millis) -> bool {
        while let Some(at) = self.core.io.lent.keys().next().copied() {
            self.cut(at, now);
        }
        self.compactions.clear();
        let clean = self.core.close() && self.waiting.entries.is_empty();
        let marked = self.epoch().is_some_and(|epoch| clean && self.data.mark_clean_shutdown(epoch.0).is_ok());
        self.registry.close().is_ok() && marked
    }

    /// When housekeeping is due, on this node's clock.
    pub(super) fn housekeeping_at(&self) -> Millis {
        let sooner = if self.is(Point::FrequentHousekeeping) { HOUSEKEEPING_MS * 9 / 10 } else { 0 };
        self.core.housekeeping_at().saturating_sub(sooner)
    }

    /// Housekeeping of the shard, and what other threads of a broker do meanwhile.
    pub(super) fn run_housekeeping(&mut self, moment: Now) {
        self.delete_removed();
        if self.data.spares().taken() > 0 {
            self.seen.push(Sometimes::SegmentWrittenOver);
        }
        let starts: Vec<_> = self.core.partitions().map(|p| (p.at(), p.log().start_offset())).collect();
        self.core.run_housekeeping(moment);
        for (at, start) in starts {
            if let Some(log) = self.core.partition(at).map(|p| p.log()).filter(|log| log.start_offset() > start) {
                self.retention.trimmed.insert(at, (log.start_offset(), log.end_offset(), log.size_bytes()));
                self.seen.push(Sometimes::RetentionRan);
                self.seen.extend(self.setup.misdates.then_some(Sometimes::MisdatedLogTrimmed));
            }
            if !self.core.io.credits {
                self.core.touch(at);
            }
        }
    }
}
