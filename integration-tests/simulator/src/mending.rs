//! The brokers' scrubbers. Once a second each reads its damaged logs, and fetches patches from other replicas. It writes them a
//! round later, so that truncations, compactions and retention come in between. Heartbeats report the damage that has no patch.
//!
//! Never: decides what is damaged, or which bytes a log may take.

use super::buggify::Point;
use super::disks::FIRST_BATCH_AT;
use super::laws::{Law, holds};
use super::scrub_faults::{Kind, ScrubFault, under};
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::wire::{Ask, ToBroker, Wish};
use super::world::World;
use broker_engine::disk::damage::KnownDamage;
use broker_engine::partition::end_of;
use broker_replica::read::FetchQuery;
use log::inspect::SegmentHeader;
use log::storage::memory::MemStorage;
use log::{Flaw, Log, LogError, Patch, Scrubbed};
use protocol::batch::Header;
use protocol::ids::{BrokerId, TopicPartition};
use std::ops::Range;

impl World {
    pub(super) fn scrub(&mut self) -> Result<(), String> {
        if !Point::DamageIsMended.is_on(self.plan.buggify) {
            return Ok(());
        }
        let awake = self.nodes.values().filter(|node| node.frozen_until.max(node.hangs_until) <= self.now);
        for id in awake.map(|node| node.id).collect::<Vec<_>>() {
            self.look_at_half_mended(id)?;
            self.write_patches(id)?;
            let fault = self.draw_scrub_fault(id, 40, &[Kind::BadReads]);
            self.fetch_patches(id, fault.as_ref());
            self.count_scrub_fault(id, fault);
            self.give_scrubber_work(id);
        }
        Ok(())
    }

    /// Flips a bit in the oldest segment of a replica, while all other replicas are sound.
    pub(super) fn rot(&mut self) {
        if !self.plan.twists.contains(&Twist::BitsRot) {
            return;
        }
        let partitions = self.partitions();
        for (at, state) in self.rng.shuffled(&partitions) {
            if state.isr.len() < 2 || state.isr.iter().any(|id| self.nodes.get(id).is_none_or(|node| node.tainted)) {
                continue;
            }
            let id = *self.rng.one_of(&state.isr);
            let Some(node) = self.nodes.get_mut(&id) else { continue };
            let Some(process) = &node.process else { continue };
            let segments = process.log_of(at).map(Log::segments).unwrap_or_default();
            let [oldest, _, ..] = &segments[..] else { continue };
            let path = process.dir_of(at).join(format!("{:020}.log", oldest.base));
            if node.disk.flip(&path, FIRST_BATCH_AT + self.rng.below(oldest.bytes.max(1)), 0).is_ok() {
                self.trace.note(self.now, Some(id), format_args!("a bit flips in {}", path.display()));
                node.latent = true;
                node.damaged.insert(at);
                return self.taint(id);
            }
        }
    }

    /// In a healed cluster, reads the damage that is left, until each such replica is replaced by a copy of a sound one.
    pub(super) fn repair_damage(&mut self) -> Result<(), String> {
        let until = self.now + self.plan.heal_ms;
        while let Some((id, at, offset)) = self.repairable_damage() {
            let what = || format!("{at}: broker {id} stays damaged at {offset}; {}", self.unsettled());
            holds(Law::EverythingHeals, self.now < until, what)?;
            self.laws.tally.sometimes(Sometimes::LatentDamageRead);
            self.nodes.values_mut().flat_map(|node| &mut node.process).for_each(|process| process.stop_mending());
            let query = FetchQuery {
                offset,
                leader_epoch: None,
                last_fetched_epoch: None,
                from_replica: true,
                stable_only: false,
            };
            self.next_op += 1;
            let ask = ToBroker::Ask { op: self.next_op, at, ask: Ask::Read { query, max_bytes: 1 << 20 } };
            self.to_broker(id, self.nodes[&id].life, 1, ask);
            self.go(self.now + 2_000)?;
            while self.now < until && !self.is_settled() {
                self.go(self.now + 200)?;
            }
        }
        Ok(())
    }

    /// A replica and an offset that it cannot read, while a member of the ISR can read everything.
    fn repairable_damage(&self) -> Option<(BrokerId, TopicPartition, u64)> {
        self.partitions().into_iter().find_map(|(at, state)| {
            let mut hit = state.hosts().filter(|id| self.nodes.get(id).is_some_and(|node| node.damaged.contains(&at)));
            let found = hit.find_map(|id| Some((id, at, self.read_log(id, at, first_unreadable)??)))?;
            state.isr.iter().any(|id| self.read_log(*id, at, first_unreadable) == Some(None)).then_some(found)
        })
    }

    /// Looks again where the sync of a patch has failed. A broker forgets a place in which it finds no flaw, so the disk must be sound there.
    fn look_at_half_mended(&mut self, id: BrokerId) -> Result<(), String> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let (mut places, mut waiting) = (std::mem::take(&mut node.half_mended), Vec::new());
        // Otherwise the disk has been replaced.
        places.retain(|_| node.latent);
        for (at, flaw) in places {
            let look = |log: &Log| Some((log.scrub_around(&flaw.damage)?.step().ok()?, log.start_offset()));
            match self.read_log(id, at, look) {
                None => waiting.push((at, flaw)),
                Some(Some((Scrubbed { flaw: None, .. }, start))) => {
                    let what =
                        || format!("broker {id} forgets {}, which is mended only in the page cache", flaw.damage);
                    holds(Law::DurableSurvives, is_on_disk(&self.nodes[&id].disk, &flaw, start), what)?;
                }
                Some(_) => {}
            }
        }
        self.nodes.entry(id).and_modify(|node| node.half_mended = waiting);
        Ok(())
    }

    fn write_patches(&mut self, id: BrokerId) -> Result<(), String> {
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(()) };
        let (life, patches) = (node.life, std::mem::take(&mut node.monitor.patches));
        for (at, flaw, patch) in patches {
            let fault = self.draw_scrub_fault(id, 75, &[Kind::BadWrite, Kind::FailedSync, Kind::PowerFailure]);
            let Some(node) = self.nodes.get_mut(&id) else { break };
            let Some(process) = node.process.as_mut() else { break };
            let outcome = under(fault.as_ref(), &node.disk, || process.mend(at, patch));
            node.half_mended.extend(outcome.is_err().then_some((at, flaw)));
            match (outcome, self.count_scrub_fault(id, fault)) {
                (Err((error, true)), _) => return self.grant(id, life, Wish::Dead(error.to_string())),
                (Ok(_), Some(Kind::PowerFailure)) => return self.strike_aimed(id, true),
                (Ok(true), None) => {
                    self.trace.note(self.now, Some(id), format_args!("has mended {at}"));
                    self.laws.tally.sometimes(Sometimes::DamageMended);
                }
                (Ok(_) | Err((_, false)), _) => {}
            }
        }
        Ok(())
    }

    /// Fetches patches for a broker's next round, and notes for its heartbeats which damage has none.
    fn fetch_patches(&mut self, id: BrokerId, fault: Option<&ScrubFault>) {
        let (mut patches, known) = (Vec::new(), KnownDamage::default());
        for at in self.nodes[&id].damaged.iter().copied() {
            for flaw in self.read_log_under(fault, id, at, flaws).unwrap_or_default() {
                if let Some(patch) = self.find_patch(id, at, &flaw, fault) {
                    patches.push((at, flaw, patch));
                } else if self.read_log(id, at, |log| log.has(&flaw)) == Some(true) {
                    known.note_unmended(at, &flaw.damage);
                }
            }
        }
        let unmended = self.process(id).map(|process| known.summary(process.image())).unwrap_or_default();
        if let Some(node) = self.nodes.get_mut(&id) {
            (node.monitor.patches, node.monitor.unmended_damage) = (patches, unmended);
        }
    }

    fn find_patch(&self, id: BrokerId, at: TopicPartition, flaw: &Flaw, fault: Option<&ScrubFault>) -> Option<Patch> {
        let is_reached = |peer: &&BrokerId| {
            **peer != id && self.net.connects(self.net.broker(id), self.net.broker(**peer), self.now)
        };
        let Some(needs) = flaw.needs() else { return flaw.patch(Vec::new()) };
        let (remains, mut copies) = (flaw.remains(&self.nodes[&id].disk).unwrap_or_default(), Vec::new());
        self.nodes.keys().filter(is_reached).find_map(|peer| {
            let copy = self.read_log_under(fault, *peer, at, |log| stored(log, needs.clone()));
            copies.push(copy.filter(|batches| !batches.is_empty())?);
            flaw.join(&remains, &copies)
        })
    }

    fn read_log<T>(&self, id: BrokerId, at: TopicPartition, read: impl FnOnce(&Log) -> T) -> Option<T> {
        self.read_log_under(None, id, at, read)
    }

    fn read_log_under<T>(
        &self,
        fault: Option<&ScrubFault>,
        id: BrokerId,
        at: TopicPartition,
        read: impl FnOnce(&Log) -> T,
    ) -> Option<T> {
        let (log, node) = (self.process(id)?.partition(at)?.log(), &self.nodes[&id]);
        Some(under(fault.filter(|_| !node.awaits_fault()), &node.disk, || read(log)))
    }
}

/// Whether a power failure would leave the place of a flaw as it reads now. Nobody mends batches below the log's `start`.
fn is_on_disk(disk: &MemStorage, flaw: &Flaw, start: u64) -> bool {
    let [from, header] = [flaw.damage.position, FIRST_BATCH_AT].map(|bytes| usize::try_from(bytes).unwrap_or(0));
    let len = flaw.needs().map_or(header, |(_, bytes)| bytes);
    let seen = disk.contents(&flaw.damage.file).unwrap_or_default();
    let durable = disk.durable_contents(&flaw.damage.file).unwrap_or_default();
    let deleted = if flaw.needs().is_some() { bytes_below(&seen, from, start) } else { 0 };
    seen.iter().zip(&durable).skip(from).take(len).skip(deleted).all(|(seen, durable)| seen == durable)
}

/// The size of a segment's batches from this position on that lie wholly below `offset`.
fn bytes_below(segment: &[u8], from: usize, offset: u64) -> usize {
    let (mut batches, mut size) = (segment.get(from..).unwrap_or_default().to_vec(), 0);
    if let Some(header) = SegmentHeader::parse(segment) {
        header.remove_salt(&mut batches);
    }
    let header_at = |at: usize| Header::parse(batches.get(at..)?).ok();
    while let Some(header) = header_at(size).filter(|header| header.next_offset() <= offset) {
        size += header.total_len();
    }
    size
}

fn first_unreadable(log: &Log) -> Option<u64> {
    let mut next = log.start_offset();
    while next < log.end_offset() {
        let Ok(bytes) = log.read(next, 1 << 20, log.end_offset(), true) else { return Some(next) };
        next = end_of(&bytes)?;
    }
    None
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

/// A replica's batches with these offsets, up to about `bytes`, as far as damage has left them.
fn stored(log: &Log, (mut offsets, bytes): (Range<u64>, usize)) -> Vec<u8> {
    let mut batches = Vec::new();
    while !offsets.is_empty() && batches.len() < bytes {
        let part = match log.read_stored(offsets.start, 1 << 20, offsets.end) {
            Err(LogError::Damaged(_)) => log.read_remains(offsets.start, offsets.end),
            read => read,
        }
        .unwrap_or_default();
        let Some(end) = end_of(&part) else { break };
        offsets.start = end;
        batches.extend_from_slice(&part);
    }
    batches
}
