//! The metadata feed between a controller and a broker: a stream that is in order until it breaks, from a controller that
//! may lag, with batches or a snapshot, as `Feed::next` of the product chooses between them.

use super::buggify::Point;
use super::network::Site;
use super::sometimes::Sometimes;
use super::wire::{Event, ToBroker};
use super::world::World;
use protocol::ids::{BatchNo, BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::snapshot;
use protocol::rpc::pb::metadata::v1::{FeedBatch, FeedItem, FeedPosition, FeedSnapshot, feed_item::Item};

/// The interval at which a broker that is up to date is sent its controller's position.
const POSITION_MS: Millis = 1_000;

/// The controller's end of a broker's feed.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Following {
    /// The process that opened the stream. The controller may go on writing after its end, but nothing reaches its successor.
    life: u64,
    stream: u64,
    source: usize,
    /// Batches sent, counted from the first.
    sent: usize,
    /// The stream brings no batches beyond this many.
    stalls_at: Option<usize>,
    /// When the last item arrives.
    last: Millis,
    told_at: Millis,
    /// A call of `feed_serve` is scheduled for new batches.
    pending: bool,
    /// When the next periodic call of `feed_serve` is scheduled.
    look_at: Millis,
}

impl World {
    /// A broker opens the feed of the controller that it has chosen next.
    pub(super) fn feed_open(&mut self, id: BrokerId, life: u64, stream: u64) {
        let Some(node) = self.nodes.get(&id).filter(|n| n.life == life) else { return };
        let Some(process) = node.process.as_ref().filter(|p| p.feed.stream == stream) else { return };
        let source = process.feed.source % self.quorum.members.len();
        let (batch_no, chain_hash) = (process.image().batch_no, process.image().chain_hash);
        let (from, to) = (self.net.broker(id), self.net.controller(source));
        let frozen = self.quorum.members[source].frozen_until > self.now;
        let blocked = self.net.blocked(from, to, self.now).or(self.net.blocked(to, from, self.now));
        if frozen || blocked.is_some() {
            let message = ToBroker::FeedBroke(stream, "it did not answer");
            return self.to_broker(id, life, self.timers.session_timeout_ms, message);
        }
        let sent = usize::try_from(batch_no.0).unwrap_or(usize::MAX);
        let known = self.quorum.images.get(sent).filter(|_| sent <= self.quorum.members[source].applied);
        if known.is_some_and(|image| image.chain_hash != chain_hash) {
            return self.to_broker(id, life, 5, ToBroker::FeedBroke(stream, "histories parted"));
        }
        let told_at = self.now;
        let stalls = Point::FeedStalls.is_on(self.plan.buggify) && self.faults && self.rng.chance(10);
        let member = &self.quorum.members[source];
        let stalls_at = stalls.then(|| member.applied.saturating_sub(1).max(member.feed_from).max(1));
        let following =
            Following { life, stream, source, sent, stalls_at, last: self.now, told_at, pending: true, look_at: 0 };
        if let Some(node) = self.nodes.get_mut(&id) {
            node.following = following;
        }
        let delay = self.net.delay(from, to, &mut self.rng);
        self.after(delay, Event::FeedServe { id, life, stream });
    }

    /// A controller has applied new batches, so the brokers that follow it are served.
    pub(super) fn feed_news(&mut self, controller: usize) {
        let ids: Vec<_> = self.nodes.keys().copied().collect();
        for id in ids {
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            let (life, following) = (node.life, &mut node.following);
            if following.source == controller && !following.pending && node.process.is_some() {
                following.pending = true;
                let stream = following.stream;
                self.after(1, Event::FeedServe { id, life, stream });
            }
        }
    }

    /// Sends what a follower lacks.
    pub(super) fn feed_serve(&mut self, id: BrokerId, life: u64, stream: u64) {
        let Some(node) = self.nodes.get_mut(&id).filter(|n| n.life == life && n.following.stream == stream) else {
            return;
        };
        node.following.pending = false;
        let following = node.following;
        let (from, to) = (self.net.controller(following.source), self.net.broker(id));
        let frozen = self.quorum.members[following.source].frozen_until;
        let slow = self.slow_feeds.get(&id).copied().unwrap_or(0);
        let wait = self.net.blocked(from, to, self.now).unwrap_or(0).max(frozen).max(slow);
        if wait > self.now {
            // What is written into a way that is closed arrives when it opens, or never.
            if wait > self.now + self.timers.session_timeout_ms || self.rng.chance(10) {
                return self.to_broker(id, following.life, 500, ToBroker::FeedBroke(stream, "it fell silent"));
            }
            return self.look_again(id, life, stream, wait - self.now);
        }
        if Point::FeedBreaks.is_on(self.plan.buggify) && self.faults && self.rng.chance(1) {
            return self.to_broker(id, following.life, 3, ToBroker::FeedBroke(stream, "it ended the stream"));
        }
        let applied = self.quorum.members[following.source].applied.min(following.stalls_at.unwrap_or(usize::MAX));
        if following.sent > applied && Point::OldSnapshots.is_on(self.plan.buggify) && self.faults {
            self.laws.tally.sometimes(Sometimes::OlderSnapshotSent);
            let image = self.quorum.images[applied].clone();
            return self.send_snapshot(id, life, (from, to), &image);
        }
        if following.sent >= applied {
            if self.now >= following.told_at + POSITION_MS {
                let batch_no = self.quorum.images[applied].batch_no.0;
                self.feed_item(id, (from, to), Item::Position(FeedPosition { batch_no }));
                if let Some(node) = self.nodes.get_mut(&id) {
                    node.following.told_at = self.now;
                }
            }
            return self.look_again(id, life, stream, POSITION_MS);
        }
        if following.sent < self.quorum.members[following.source].feed_from {
            let image = self.quorum.images[applied].clone();
            self.send_snapshot(id, life, (from, to), &image);
            self.sent_upto(id, applied);
        } else {
            self.send_batches(id, life, (from, to), following.sent, applied);
        }
    }

    /// Schedules the next call of `feed_serve` for a broker.
    fn look_again(&mut self, id: BrokerId, life: u64, stream: u64, delay: Millis) {
        if delay >= POSITION_MS {
            // A periodic call does not set `pending`, so that new batches are still sent at once.
            let at = self.now + delay;
            let Some(node) = self.nodes.get_mut(&id).filter(|n| n.following.look_at <= self.now) else { return };
            node.following.look_at = at;
            return self.at(at, Event::FeedServe { id, life, stream });
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.following.pending = true;
        }
        self.after(delay, Event::FeedServe { id, life, stream });
    }

    fn sent_upto(&mut self, id: BrokerId, sent: usize) {
        if let Some(node) = self.nodes.get_mut(&id) {
            (node.following.sent, node.following.told_at) = (sent, self.now);
        }
    }

    fn send_batches(&mut self, id: BrokerId, life: u64, way: (Site, Site), sent: usize, applied: usize) {
        let trickles = Point::FeedTrickles.is_on(self.plan.buggify);
        let upto = if trickles { sent + 1 } else { applied };
        for number in sent..upto {
            if Point::FeedSkips.is_on(self.plan.buggify) && self.faults && self.rng.below(200) == 0 {
                continue;
            }
            let times = if Point::FeedRepeats.is_on(self.plan.buggify) && self.rng.below(100) == 0 { 2 } else { 1 };
            for _ in 0..times {
                let (after, data) = (&self.quorum.images[number + 1], self.quorum.log[number].clone());
                let batch = FeedBatch { batch_no: after.batch_no.0, chain_hash: after.chain_hash, data };
                self.feed_item(id, way, Item::Batch(batch));
            }
        }
        self.sent_upto(id, upto);
        let stream = self.nodes.get(&id).map_or(0, |n| n.following.stream);
        let delay = if upto < applied { 15 } else { POSITION_MS };
        self.look_again(id, life, stream, delay);
    }

    fn send_snapshot(&mut self, id: BrokerId, life: u64, way: (Site, Site), image: &MetadataImage) {
        let chunks = snapshot::encode(image);
        let crc32c = chunks.iter().fold(0, |crc, chunk| crc32c::crc32c_append(crc, chunk));
        let count = chunks.len();
        for (number, data) in chunks.into_iter().enumerate() {
            let last = number + 1 == count;
            let (batch_no, chain_hash) = (image.batch_no.0, image.chain_hash);
            let chunk = FeedSnapshot { batch_no, chain_hash, data, last, crc32c: if last { crc32c } else { 0 } };
            self.feed_item(id, way, Item::Snapshot(chunk));
        }
        let stream = self.nodes.get(&id).map_or(0, |n| n.following.stream);
        self.look_again(id, life, stream, POSITION_MS);
    }

    fn feed_item(&mut self, id: BrokerId, (from, to): (Site, Site), item: Item) {
        let arrives = self.now + self.net.delay(from, to, &mut self.rng);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.following.last = node.following.last.max(arrives);
        let Following { life, stream, last: at, .. } = node.following;
        let message = ToBroker::Feed { stream, item: FeedItem { item: Some(item) } };
        self.at(at, Event::Broker { id, life, message });
    }

    /// A broker that wants to register first makes sure that its image is as new as the controllers'.
    pub(super) fn catch_up(&mut self, id: BrokerId, life: u64, goal: BatchNo, until: Millis) {
        let Some(node) = self.nodes.get(&id).filter(|n| n.life == life) else { return };
        let Some(process) = node.process.as_ref() else { return };
        if process.image().batch_no >= goal {
            return self.register(id, life);
        }
        if self.now >= until {
            let late = ToBroker::Registered(Err(protocol::error::ErrorCode::Timeout));
            return self.to_broker(id, life, 1, late);
        }
        self.after(20, Event::CatchUp { id, life, goal, until });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{begun, calm_plan};

    #[test]
    fn a_feed_reaches_only_the_process_that_opened_it() {
        for restarts in [0, 1] {
            let (id, mut world) = (BrokerId(1), begun(calm_plan()));
            assert_eq!(world.go(world.now + 1), Ok(()));
            // The controller that the broker asks first does not answer.
            let asked = world.process(id).expect("it has started").feed.source;
            world.quorum.members[asked % 3].frozen_until = 40_000;
            let (source, node) = ((asked + 1) % 3, world.nodes.get_mut(&id).expect("it is in the plan"));
            node.following = Following { life: node.life - restarts, source, ..Following::default() };
            world.feed_news(source);
            assert_eq!(world.go(world.timers.session_timeout_ms), Ok(()));
            let is_fed = world.process(id).expect("it runs").image().batch_no > BatchNo(0);
            assert_eq!(is_fed, restarts == 0);
        }
    }
}
