//! What a broker measures about itself and reports with its heartbeats, as its monitor thread would: syncs, peers and loads.
//!
//! Never: decides whether a broker is well.

use super::node::Node;
use super::sometimes::Sometimes;
use super::wire::Report;
use super::world::World;
use broker_membership::handles::BackupReports;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::vitals::{Load, Vitals};
use std::collections::{BTreeMap, BTreeSet};

/// How often a broker measures.
const SAMPLE_MS: Millis = 250;
/// How often it reports the loads of its replicas.
const LOADS_MS: Millis = 1_000;
/// After this long without a sync, it syncs a probe file.
const PROBE_MS: Millis = 2_000;
/// `sync_ms` is the median of the syncs that ended within this time.
const SYNCS_MS: Millis = 5_000;
/// A peer is reported after a silence of this length.
const SILENCE_MS: Millis = 1_500;
/// Each byte of a log is reported as this many, or the balancer would find all logs too small to move.
const SIZE_SCALE: u64 = 1_024;
const DISK_BYTES: u64 = 1 << 40;

/// What a broker says about the free space on its disk, unless that is full.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Room {
    #[default]
    Plenty,
    /// A tenth is free.
    Low,
    /// So little is free that the broker asks the controllers to make room.
    Short,
}

/// The measurements of one process.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    /// When each recent sync began, and when it ends.
    syncs: Vec<(Millis, Millis)>,
    /// When each peer last answered.
    heard_at: BTreeMap<BrokerId, Millis>,
    sampled_at: Millis,
    loads_at: Millis,
    vitals: Vitals,
    pub(super) room: Room,
    /// What the scrubber has fetched, and writes in its next round.
    pub(super) patches: Vec<(TopicPartition, log::Flaw, log::Patch)>,
    /// The damage for which it has found no patch, as health names it.
    pub(super) unmended_damage: String,
    /// The last report of an archivist in this process.
    pub(super) backup: BackupReports,
}

impl Monitor {
    pub(super) fn is_disk_short(&self) -> bool {
        self.room == Room::Short
    }

    /// The syncs that are running do not end before `until`.
    pub(super) fn hang(&mut self, now: Millis, until: Millis) {
        self.syncs.iter_mut().filter(|(_, ends)| *ends > now).for_each(|(_, ends)| *ends = until.max(*ends));
    }

    fn measure_disk(&mut self, now: Millis) {
        self.syncs.retain(|(_, ends)| ends + SYNCS_MS > now);
        let running = self.syncs.iter().filter(|(_, ends)| *ends > now);
        self.vitals.disk_stall_ms = running.map(|(began, _)| now - began).max().unwrap_or(0);
        let mut took: Vec<_> =
            self.syncs.iter().filter(|(_, ends)| *ends <= now).map(|(began, ends)| ends - began).collect();
        took.sort_unstable();
        self.vitals.sync_ms = took.get(took.len() / 2).copied().unwrap_or(self.vitals.sync_ms);
    }

    /// `peers` says for each broker that it should reach whether it does.
    fn measure_peers(&mut self, now: Millis, peers: &BTreeMap<BrokerId, bool>) {
        self.heard_at.retain(|id, _| peers.get(id) == Some(&false));
        peers.keys().for_each(|id| _ = self.heard_at.entry(*id).or_insert(now));
        let silences = self.heard_at.iter().map(|(id, at)| (*id, now - at));
        self.vitals.unreachable = silences.filter(|(_, silence)| *silence >= SILENCE_MS).collect();
    }
}

impl World {
    /// A sync begins on a broker's disk. Returns how long it takes, unless the disk hangs.
    pub(super) fn begin_sync(&mut self, id: BrokerId) -> Millis {
        let delay = self.flush_delay(id);
        if let Some(node) = self.nodes.get_mut(&id).filter(|_| self.plan.vitals) {
            node.monitor.syncs.push((self.now, node.hangs_until.max(self.now + delay)));
        }
        let done_at = self.nodes.get(&id).map_or(0, |node| node.hangs_until).max(self.now + delay);
        if done_at > self.now + crate::traffic::STALL_MS {
            let hosted: Vec<_> = self.quorum.image.topics.replicas_on(id).collect();
            for at in hosted {
                self.note_stall(at, id, done_at);
            }
        }
        delay
    }

    /// The unfenced brokers with which a broker shares a partition, and whether it reaches each.
    fn peers_of(&self, id: BrokerId) -> BTreeMap<BrokerId, bool> {
        let Some(process) = self.nodes.get(&id).and_then(|node| node.process.as_ref()) else { return BTreeMap::new() };
        let image = process.image();
        let shared = image.topics.replicas_on(id).filter_map(|at| image.topics.partition(at));
        let hosts: BTreeSet<_> = shared.flat_map(|partition| partition.hosts()).collect();
        let answers = |peer: BrokerId| {
            let runs =
                self.nodes.get(&peer).is_some_and(|node| node.process.is_some() && node.frozen_until <= self.now);
            runs && self.net.connects(self.net.broker(id), self.net.broker(peer), self.now)
        };
        let is_peer =
            |peer: &BrokerId| *peer != id && image.brokers.get(*peer).is_some_and(|broker| !broker.is_fenced());
        hosts.into_iter().filter(is_peer).map(|peer| (peer, answers(peer))).collect()
    }

    fn sample(&mut self, id: BrokerId) {
        let (now, peers) = (self.now, self.peers_of(id));
        let is_busy = |(_, ends): &(Millis, Millis)| ends + PROBE_MS > now;
        if self.nodes.get(&id).is_some_and(|node| !node.monitor.syncs.iter().any(is_busy)) {
            self.begin_sync(id);
        }
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let is_disk_full = node.process.as_ref().is_some_and(|process| process.full);
        let monitor = &mut node.monitor;
        monitor.measure_disk(now);
        monitor.measure_peers(now, &peers);
        (monitor.sampled_at, monitor.vitals.is_disk_full) = (now, is_disk_full);
        monitor.vitals.disk_total_bytes = DISK_BYTES;
        let free_bytes = if monitor.room == Room::Plenty { DISK_BYTES / 2 } else { DISK_BYTES / 10 };
        monitor.vitals.disk_free_bytes = if is_disk_full { 0 } else { free_bytes };
    }

    /// What a broker puts into its next heartbeat.
    pub(super) fn report(&mut self, id: BrokerId) -> Option<Report> {
        if self.plan.vitals && self.nodes.get(&id)?.monitor.sampled_at + SAMPLE_MS <= self.now {
            self.sample(id);
        }
        let node = self.nodes.get_mut(&id)?;
        node.step_counter(self.now);
        let (process, mut loads) = (node.process.as_ref()?, Vec::new());
        if self.plan.vitals && node.monitor.loads_at + LOADS_MS <= self.now {
            node.monitor.loads_at = self.now;
            for at in process.image().topics.replicas_on(id) {
                let size_bytes = SIZE_SCALE * process.log_of(at).map_or(0, log::Log::size_bytes);
                loads.push((at, Load { size_bytes, in_bytes_per_second: size_bytes / 60, out_bytes_per_second: 0 }));
            }
        }
        let Monitor { vitals, backup, unmended_damage, .. } = &node.monitor;
        let is_short_of_room = node.monitor.is_disk_short();
        let (local, reporting) = (node.clock.shows(self.now), &process.links.reporting);
        Some(Report {
            sent_at: self.now,
            disk_counter: node.disk_counter(),
            vitals: self.plan.vitals.then(|| vitals.clone()),
            loads,
            is_short_of_room,
            discardable: is_short_of_room.then(|| process.shard().io.discardable.oldest(1)),
            unmended_damage: unmended_damage.clone(),
            backup: backup.for_heartbeat(local),
            links: reporting.reports.for_heartbeat(local),
            covered: reporting.covered.clone(),
        })
    }

    /// Counts it if a broker is avoided that has reported a fault of its own.
    pub(super) fn count_avoided(&mut self) {
        let is_unwell = |node: &Node| {
            let vitals = &node.monitor.vitals;
            vitals.disk_stall_ms > 0 || vitals.is_disk_full || !vitals.unreachable.is_empty()
        };
        if self.avoided().iter().filter_map(|id| self.nodes.get(id)).any(is_unwell) {
            self.laws.tally.sometimes(Sometimes::BrokerAvoided);
        }
    }

    /// The brokers that the active controller does not want as leaders, although they are active and not demoted.
    pub(super) fn avoided(&self) -> BTreeSet<BrokerId> {
        let Some((sessions, now)) = self.quorum.active_sessions(self.now) else { return BTreeSet::new() };
        let (image, mut avoided) = (&self.quorum.image, sessions.avoided(&self.quorum.image, now.mono));
        avoided.retain(|id| image.brokers.is_active(*id) && !image.is_demoted(*id));
        avoided
    }
}
