//! The brokers' scrubbers. Once a second each reads its damaged logs, and fetches patches from other replicas. It writes them a
//! round later, so that truncations, compactions and retention come in between.
//!
//! Never: decides what is damaged, or which bytes a log may take.

use super::buggify::Point;
use super::sometimes::Sometimes;
use super::world::World;
use broker_engine::partition::end_of;
use log::{Flaw, Log, Patch};
use protocol::ids::{BrokerId, TopicPartition};
use std::ops::Range;

impl World {
    pub(super) fn scrub(&mut self) {
        if !Point::DamageIsMended.is_on(self.plan.buggify) {
            return;
        }
        let awake = self.nodes.values().filter(|node| node.frozen_until.max(node.hangs_until) <= self.now);
        for id in awake.map(|node| node.id).collect::<Vec<_>>() {
            self.nodes[&id].disk.clone().unhooked(|| self.write_patches(id));
            let patches = self.nodes[&id].damaged.iter().flat_map(|at| self.fetch_patches(id, *at)).collect();
            self.nodes.entry(id).and_modify(|node| node.monitor.patches = patches);
        }
    }

    fn write_patches(&mut self, id: BrokerId) {
        let Some(node) = self.nodes.get_mut(&id) else { return };
        for (at, patch) in std::mem::take(&mut node.monitor.patches) {
            if node.process.as_mut().is_some_and(|process| process.mend(at, patch)) {
                self.trace.note(self.now, Some(id), format_args!("has mended {at}"));
                self.laws.tally.sometimes(Sometimes::DamageMended);
            }
        }
    }

    fn fetch_patches(&self, id: BrokerId, at: TopicPartition) -> Vec<(TopicPartition, Patch)> {
        let is_reached = |peer: &&BrokerId| {
            **peer != id && self.net.connects(self.net.broker(id), self.net.broker(**peer), self.now)
        };
        let patch = |flaw: Flaw| {
            let Some(needs) = flaw.needs() else { return flaw.patch(Vec::new()) };
            let mut peers = self.nodes.keys().filter(is_reached);
            peers.find_map(|peer| flaw.patch(self.read_log(*peer, at, |log| stored(log, needs.clone()))??))
        };
        self.read_log(id, at, flaws).into_iter().flatten().filter_map(patch).map(|patch| (at, patch)).collect()
    }

    fn read_log<T>(&self, id: BrokerId, at: TopicPartition, read: impl FnOnce(&Log) -> T) -> Option<T> {
        let log = self.process(id)?.partition(at)?.log();
        Some(self.nodes[&id].disk.unhooked(|| read(log)))
    }
}

fn flaws(log: &Log) -> Vec<Flaw> {
    let (mut from, mut found) = (0, Vec::new());
    while let Some(mut scrub) = log.scrub(from).filter(|scrub| scrub.end_offset() > from) {
        from = scrub.end_offset();
        while !scrub.is_done() {
            let Ok(scrubbed) = scrub.step() else { break };
            found.extend(scrubbed.flaw);
        }
    }
    found
}

/// A replica's batches with these offsets, up to about `bytes`.
fn stored(log: &Log, (mut offsets, bytes): (Range<u64>, usize)) -> Option<Vec<u8>> {
    let mut batches = Vec::new();
    while !offsets.is_empty() && batches.len() < bytes {
        let part = log.read_stored(offsets.start, 1 << 20, offsets.end).ok()?;
        offsets.start = end_of(&part)?;
        batches.extend_from_slice(&part);
    }
    Some(batches)
}
