//! Disk faults. Unless the plan is hopeless, a disk is damaged, replaced or set back only while every acknowledged record has
//! a sound copy elsewhere. So the loss of a record is always a bug.

use super::buggify::Point;
use super::faults::Fault;
use super::laws::Rule;
use super::node::Snapshot;
use super::sometimes::Sometimes;
use super::told::{Told, Who};
use super::twists::Twist;
use super::wire::Event;
use super::world::{World, uuid};
use crate::random::Random;
use log::inspect::SegmentHeader;
use log::storage::memory::{self, Call, Op};
use protocol::batch::Header;
use protocol::ids::{BrokerId, Millis, TopicPartition};
use protocol::metadata::configs::FlushPolicy;
use protocol::metadata::topics::{Partition, Topic};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// The error text of a disk call that the simulation makes fail.
pub(super) const SICK: &str = "this call fails by the plan";

/// The size of a sector in bytes.
pub(super) const SECTOR: u64 = 512;

/// How long a command may take to reach the image, ms. A frozen controller may hold it, or its batch may commit late.
const COMMAND_TAKES_MS: Millis = 10_000;

/// The position of the first batch in a segment file, behind the segment's header and end marks.
pub(super) const FIRST_BATCH_AT: u64 = 4_096;

impl World {
    pub(super) fn hurt_disk(&mut self, fault: Fault, id: BrokerId) -> Result<bool, String> {
        match fault {
            Fault::SickSync | Fault::WriteError => {
                self.sicken(fault, id);
                Ok(false)
            }
            Fault::ReadError | Fault::ReadFlip => {
                self.mislead(fault, id);
                Ok(false)
            }
            Fault::SickSyncEverywhere => {
                let ids: Vec<_> = self.nodes.keys().copied().collect();
                ids.into_iter().for_each(|id| _ = self.sicken(fault, id));
                Ok(false)
            }
            Fault::FullDisk => {
                self.fill(id);
                Ok(false)
            }
            Fault::SlowDisk => {
                let (worst, until) = (self.rng.between(100, 3_000), self.rng.between(500, 8_000));
                let Some(node) = self.nodes.get_mut(&id) else { return Ok(false) };
                node.flush_ms = worst;
                self.after(until, Event::DiskWell(id));
                Ok(true)
            }
            Fault::Damage if self.twists(Twist::AnyFileDamaged, 70) => self.damage_any_file(id),
            Fault::Damage if self.twists(Twist::LastWriteDamaged, 70) => self.damage_last_write(id),
            Fault::Damage | Fault::MisdirectedWrite => self.damage(fault, id),
            Fault::DiskReplaced => self.replace(id),
            _ => self.set_back(id),
        }
    }

    /// One of the next calls of a kind on the disk of a broker that runs goes wrong, and is counted once it has. Of a failed
    /// sync, what it should have written is only in the page cache from then on; the process stops, and starts again on the
    /// same boot.
    fn sicken(&mut self, fault: Fault, id: BrokerId) -> bool {
        let is_of_files = fault == Fault::WriteError && Point::FileCallsFail.is_on(self.plan.buggify);
        let is_of_opens = fault == Fault::WriteError && self.twists(Twist::OpensFail, 70);
        let skip = self.rng.below(if is_of_files || is_of_opens { 6 } else { 20 });
        let bit = self.rng.number();
        let well = |n: &&mut super::node::Node| n.process.is_some() && n.full_until == 0;
        let Some(node) = self.nodes.get_mut(&id).filter(well) else { return false };
        node.failing = true;
        let (left, sprung) = (AtomicU64::new(skip), Arc::new(AtomicBool::new(false)));
        node.armed = Some((fault, sprung.clone()));
        node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            let meant = match fault {
                _ if is_of_opens => matches!(call.op, Op::Open | Op::List),
                _ if is_of_files => call.op.changes_disk() && !matches!(call.op, Op::Write | Op::Sync),
                Fault::WriteError => call.op == Op::Write,
                Fault::ReadError | Fault::ReadFlip => call.op == Op::Read,
                _ => call.op == Op::Sync,
            };
            if !meant || sprung.load(Ordering::Relaxed) {
                return None;
            }
            let before = left.load(Ordering::Relaxed);
            left.store(before.saturating_sub(1), Ordering::Relaxed);
            if before > 0 {
                return None;
            }
            sprung.store(true, Ordering::Relaxed);
            Some(match fault {
                Fault::ReadFlip => memory::Fault::Flip(bit),
                _ => memory::Fault::Fail(io::Error::other(SICK)),
            })
        })));
        true
    }

    /// Makes one of the next reads fail or return a flipped bit. The broker may set the partition aside because of it, so the
    /// disk counts as tainted from now on, and other disks are spared until the broker has restarted and caught up.
    fn mislead(&mut self, fault: Fault, id: BrokerId) {
        if self.may_hurt(id) && self.sicken(fault, id) {
            self.taint(id);
        }
    }

    /// Draws whether the power fails in the start or the stop that follows. If so, the disk takes only some more calls, and
    /// [`Self::cut_power`] has to follow.
    pub(super) fn doom(&mut self, id: BrokerId) -> bool {
        let is_on = self.faults && self.plan.has_plain_clients() && Point::PowerFailsMidway.is_on(self.plan.buggify);
        if !is_on || !self.rng.chance(30) {
            return false;
        }
        let most = *self.rng.one_of(&[20, 100, 400]);
        let (taken, calls) = (self.rng.below(most), AtomicU64::new(0));
        self.nodes[&id].disk.set_hook(Some(Box::new(move |_: &Call<'_>| {
            (calls.fetch_add(1, Ordering::Relaxed) >= taken).then(|| memory::Fault::Fail(io::Error::other(SICK)))
        })));
        true
    }

    /// A machine loses its power, while no process runs on it.
    pub(super) fn cut_power(&mut self, who: Who) -> Result<(), String> {
        let (kept, rng) = (self.rng.between(0, 100), &mut self.rng);
        let Some(node) = self.nodes.get_mut(&who.id) else { return Ok(()) };
        node.disk.crash(&mut || rng.chance(kept));
        (node.topics_to_rejoin, node.former_placement) = (None, 0);
        self.trace.note(self.now, Some(who.id), format_args!("loses power midway"));
        self.struck(Fault::PowerFailure);
        self.laws.observe(self.now, &Told::Ended { who, power: true })
    }

    /// Counts the disk fault, if any, that a process gave as its reason for stopping.
    pub(super) fn disk_told(&mut self, id: BrokerId, reason: &str) {
        if reason.contains(SICK) {
            self.laws.tally.failed_syncs += 1;
            self.laws.tally.sometimes(Sometimes::FailedSync);
            self.trace.note(self.now, Some(id), format_args!("its disk failed it"));
        }
        if reason.contains("damaged") {
            self.laws.tally.sometimes(Sometimes::DamageFound);
        }
    }

    /// No room for anything that grows a partition's log or, if the broker has its reserve, for anything at all.
    fn fill(&mut self, id: BrokerId) {
        let is_long = self.twists(Twist::DisksStayFull, 70);
        let lasts = self.rng.between(200, if is_long { 40_000 } else { 6_000 });
        let (said, now) = (self.rng.chance(50), self.now);
        let Some(node) = self.nodes.get_mut(&id).filter(|n| n.full_until == 0) else { return };
        let Some(process) = node.process.as_mut() else { return };
        node.full_until = now + lasts;
        // The watcher of free space has noticed, or not yet.
        process.full = said;
        // This disk refuses only to grow, so the broker has no reason to stop.
        if process.holds_reserve() {
            node.is_squeezed = self.rng.chance(50);
            node.disk.set_capacity(Some(node.disk.used()));
            self.struck(Fault::FullDisk);
            return self.after(lasts, Event::DiskWell(id));
        }
        node.failing = true;
        let sprung = Arc::new(AtomicBool::new(false));
        node.armed = Some((Fault::FullDisk, sprung.clone()));
        node.disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
            // What was not reserved beforehand is refused as it is written.
            let appends = call.op == Op::Write && call.position >= FIRST_BATCH_AT;
            let grows = appends || call.op == Op::Preallocate;
            let grows = grows && call.path.to_string_lossy().contains("partitions");

            sprung.fetch_or(grows, Ordering::Relaxed);
            grows.then(|| memory::Fault::Fail(io::ErrorKind::StorageFull.into()))
        })));
        self.after(lasts, Event::DiskWell(id));
    }

    pub(super) fn disk_well(&mut self, id: BrokerId, all: bool) {
        let now = self.now;
        let Some(node) = self.nodes.get_mut(&id) else { return };
        node.flush_ms = 0;
        if all || (node.full_until != 0 && node.full_until <= now) {
            (node.full_until, node.is_squeezed) = (0, false);
            node.disk.set_capacity(None);
            node.unhook();
            if let Some(process) = node.process.as_mut() {
                process.full = false;
            }
        }
    }

    /// Whether an operator has asked for a single copy, by `min.insync.replicas` or a move, and that may not be in the image yet.
    fn fewer_copies_are_on_their_way(&self) -> bool {
        self.fewer_asked_at.is_some_and(|at| self.now - at < COMMAND_TAKES_MS)
    }

    fn may_hurt(&self, id: BrokerId) -> bool {
        self.plan.hopeless || self.has_other_copies(id)
    }

    /// Whether the loss of this disk loses no record that must survive: no other disk is tainted, and each synced partition on
    /// it requires two copies and has another member in its ISR.
    pub(super) fn has_other_copies(&self, id: BrokerId) -> bool {
        self.has_other_copies_of(id, |policy| policy == FlushPolicy::Sync)
    }

    /// The same for the partitions with these flush policies.
    pub(super) fn has_other_copies_of(&self, id: BrokerId, counts: impl Fn(FlushPolicy) -> bool) -> bool {
        let is_other_hurt = self.nodes.values().any(|n| n.tainted && n.id != id) || self.misses_a_broker();
        if is_other_hurt || self.fewer_copies_are_on_their_way() {
            return false;
        }
        let image = &self.quorum.image;
        let spared = |p: &Partition, rule: usize| {
            let holds = p.is_electable(id);
            !holds || (rule >= 2 && p.target().len() >= 2 && p.isr.iter().any(|b| *b != id))
        };
        let may_return = |topic: &Topic| topic.is_restorable() && self.unwanted_until.contains_key(&topic.name);
        image.topics.iter().filter(|t| t.is_live() || may_return(t)).all(|topic| {
            let config = image.topic_config(topic.id);
            let strict = counts(config.flush_policy);
            (0..).zip(topic.partitions.iter()).all(|(partition, p)| {
                let rule = Rule::of(image, TopicPartition { topic: topic.id, partition });
                !strict || spared(p, rule.replicas.min(p.replicas.len()))
            })
        })
    }

    /// Clears the taint of each disk whose broker has registered again since the fault, and is back in all its ISRs.
    pub(super) fn untaint(&mut self) {
        let image = &self.quorum.image;
        for node in self.nodes.values_mut().filter(|n| n.tainted && n.process.is_some()) {
            let mut places = image.topics.replicas_on(node.id);
            let is_back = |p: &Partition| p.isr.contains(&node.id) || p.observers.contains(&node.id);
            let whole = places.all(|at| image.topics.partition(at).is_some_and(is_back));
            let admitted = image.brokers.get(node.id).is_some_and(protocol::metadata::brokers::Broker::is_active);
            let epoch = node.process.as_ref().and_then(super::process::Process::epoch);
            let waits = node.armed.as_ref().is_some_and(|(fault, _)| fault.is_of_reads());
            if whole && admitted && !waits && !node.latent && node.hurt_under != epoch && epoch.is_some() {
                (node.tainted, node.is_from_snapshot, node.set_back_to) = (false, false, None);
                node.torn.clear();
                let is_wiped_out =
                    |state: &Partition| state.is_electable(node.id) && state.isr.is_empty() && state.elr.is_empty();
                if image.topics.deleted_replicas_on(node.id).next().is_none()
                    && !image.topics.deleted_partitions_after(None).any(|(_, state)| is_wiped_out(state))
                {
                    self.destroyed.remove(&node.id);
                }
            }
        }
    }

    pub(super) fn taint(&mut self, id: BrokerId) {
        if self.plan.hopeless && !self.has_other_copies(id) {
            self.laws.tally.sometimes(Sometimes::UnprotectedDiskHurt);
        }
        if let Some(node) = self.nodes.get_mut(&id) {
            node.tainted = true;
            node.hurt_under = node.process.as_ref().and_then(super::process::Process::epoch);
        }
    }

    /// An operator replaces a disk by an empty one.
    fn replace(&mut self, id: BrokerId) -> Result<bool, String> {
        if !self.may_hurt(id) || self.nodes.get(&id).is_none_or(|n| n.process.is_none()) {
            return Ok(false);
        }
        self.taint(id);
        self.strike(id, true)?;
        self.format(id);
        Ok(true)
    }

    pub(super) fn format(&mut self, id: BrokerId) {
        let (cluster, directory) = (self.cluster, uuid(&mut self.rng));
        self.nodes.entry(id).and_modify(|node| node.format(cluster, directory));
        self.laws.tally.wiped += 1;
    }

    /// Puts an earlier copy of the disk back, or takes copies of the disks that have none. Half of the time all brokers lose their
    /// power, and this one is back first.
    fn set_back(&mut self, id: BrokerId) -> Result<bool, String> {
        let Some(Snapshot { disk: copy, remembered, under, counter }) =
            self.nodes.get(&id).and_then(|node| node.copy.clone())
        else {
            for node in self.nodes.values_mut().filter(|node| node.copy.is_none() && !node.tainted) {
                node.copy = node.snapshot();
            }
            return Ok(false);
        };
        let unfenced = self.quorum.image.brokers.get(id).and_then(|b| b.last_unfenced_epoch);
        let has_last_epoch = unfenced.is_none_or(|epoch| epoch <= under);
        // Only another replica can show that such a copy is old, whatever the flush policy.
        let passes_proof = has_last_epoch && !self.is_known_as_old((id, under, counter));
        let is_allowed = if passes_proof { self.has_other_copies_of(id, |_| true) } else { self.may_hurt(id) };
        if !is_allowed {
            return Ok(false);
        }
        self.taint(id);
        self.strike(id, true)?;
        if self.rng.chance(50) {
            let others: Vec<_> = self.nodes.keys().copied().filter(|other| *other != id).collect();
            for other in others {
                self.strike(other, true)?;
                let until = self.now + self.rng.between(2_000, 7_000);
                self.nodes.entry(other).and_modify(|node| node.down_until = node.down_until.max(until));
            }
        }
        let rng = &mut self.rng;
        copy.crash(&mut || rng.chance(70));
        copy.set_capacity(None);
        if let Some(node) = self.nodes.get_mut(&id) {
            (node.disk, node.copy, node.latent, node.armed) = (copy, None, false, None);
            (node.remembered, node.is_from_snapshot, node.may_not_start) = (remembered, has_last_epoch, false);
            node.set_back_to = Some(under);
        }
        self.laws.tally.sometimes(Sometimes::OldDiskCameBack);
        Ok(true)
    }

    /// Flips bits in a file of a partition, or overwrites sectors of it with those of another file. Above the end mark, a start
    /// cannot tell damage from an unfinished write, and only another replica shows the loss.
    fn damage(&mut self, fault: Fault, id: BrokerId) -> Result<bool, String> {
        if !self.may_hurt(id) {
            return Ok(false);
        }
        let Some(node) = self.nodes.get(&id) else { return Ok(false) };
        let (Some(process), disk) = (node.process.as_ref(), node.disk.clone()) else { return Ok(false) };
        let places: Vec<_> = self
            .quorum
            .image
            .topics
            .replicas_on(id)
            .filter(|at| process.log_of(*at).is_some_and(|log| self.may_damage(*at, log)))
            .collect();
        if places.is_empty() {
            return Ok(false);
        }
        let at = *self.rng.one_of(&places);
        let mut files = disk.files_below(&process.dir_of(at)).unwrap_or_default();
        files.retain(|path| disk.contents(path).is_ok_and(|bytes| !bytes.is_empty()));
        if !self.plan.has_plain_clients() {
            files.retain(|path| path.extension().is_some_and(|extension| extension == "log"));
            files.sort();
            files.pop();
        }
        if files.is_empty() {
            return Ok(false);
        }
        let source = process.dir_of(*self.rng.one_of(&places));
        let sources = disk.files_below(&source).unwrap_or_default();
        let is_aligned = fault == Fault::MisdirectedWrite && Point::WritesHitOtherLogs.is_on(self.plan.buggify);
        let (path, source) = match is_aligned {
            true => (first_segment(&files), first_segment(&sources)),
            false => (Some(self.rng.one_of(&files)), sources.first()),
        };
        let Some(path) = path.cloned() else { return Ok(false) };
        let Ok(mut bytes) = disk.contents(&path) else { return Ok(false) };
        if fault == Fault::MisdirectedWrite {
            let Some(mut foreign) = source.and_then(|source| disk.contents(source).ok()) else { return Ok(false) };
            if is_aligned {
                share_salt(&bytes, &mut foreign);
            }
            misdirect(&mut self.rng, &mut bytes, &foreign, is_aligned);
        } else {
            for _ in 0..self.rng.between(1, 8) {
                let (position, bit) = (self.rng.below(bytes.len() as u64), self.rng.below(8));
                bytes[usize::try_from(position).unwrap_or(0)] ^= 1 << bit;
            }
        }
        self.store_damage(id, at, &path, bytes)
    }

    /// Flips the last bit of a log whose end mark does not cover that yet, and takes the broker's power.
    fn damage_last_write(&mut self, id: BrokerId) -> Result<bool, String> {
        let Some(process) = self.process(id) else { return Ok(false) };
        let tear = |at: TopicPartition| {
            let (last, tried) = (process.log_of(at)?.segments().pop()?, self.nodes[&id].disk.fork());
            let path = process.dir_of(at).join(format!("{:020}.log", last.base));
            tried.flip(&path, FIRST_BATCH_AT + last.bytes.checked_sub(1)?, 0).ok()?;
            let bytes = tried.contents(&path).ok()?;
            process.would_find(at, &tried).is_ok_and(|end| end < last.next).then_some((at, path, bytes))
        };
        let Some((at, path, bytes)) = self.quorum.image.topics.replicas_on(id).find_map(tear) else { return Ok(false) };
        self.try_last_write(id, at, &path, bytes.clone())?;
        let is_stored = self.store_damage(id, at, &path, bytes)?;
        if is_stored {
            self.strike(id, true)?;
        }
        Ok(is_stored)
    }

    pub(super) fn store_damage(
        &mut self,
        id: BrokerId,
        at: TopicPartition,
        path: &Path,
        bytes: Vec<u8>,
    ) -> Result<bool, String> {
        let is_stored = self.put_damage(id, at, path, bytes);
        if is_stored && self.rng.chance(60) {
            self.strike(id, false)?;
        }
        Ok(is_stored)
    }

    /// The same, and the broker keeps running.
    pub(super) fn put_damage(&mut self, id: BrokerId, at: TopicPartition, path: &Path, bytes: Vec<u8>) -> bool {
        let (Some(process), disk) = (self.process(id), self.nodes[&id].disk.clone()) else { return false };
        let before = process.log_of(at).map_or(0, log::Log::end_offset);
        let tried = disk.fork();
        let written = tried.damage(path, bytes.clone());
        let is_torn = process.would_find(at, &tried).is_ok_and(|end| end < before);
        let may_tear = self.plan.twists.contains(&Twist::LastWriteDamaged) && self.has_other_copies_of(id, |_| true);
        if written.is_err() || (is_torn && !may_tear) {
            return false;
        }
        if disk.contents(path).is_ok_and(|now| now == bytes) || disk.damage(path, bytes).is_err() {
            return false;
        }
        self.taint(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.latent = true;
            node.damaged.insert(at);
            node.torn.extend(is_torn.then_some(at));
        }
        self.laws.tally.saw_if(is_torn, Sometimes::LastWriteDamaged);
        true
    }

    /// With a link or a backup, damage hits last segments and topics without syncs only in mixed runs. The others always come to rest.
    fn may_damage(&self, at: TopicPartition, log: &log::Log) -> bool {
        let syncs = self.quorum.image.topic_config(at.topic).flush_policy == FlushPolicy::Sync;
        self.plan.has_plain_clients() || (syncs && log.segments().len() > 1)
    }

    /// No flush of this disk ends until then.
    pub(super) fn hang_disk(&mut self, id: BrokerId, until: Millis) -> bool {
        let Some(node) = self.nodes.get_mut(&id).filter(|node| node.process.is_some()) else { return false };
        node.hangs_until = node.hangs_until.max(until);
        node.monitor.hang(self.now, until);
        true
    }

    /// How long a flush takes on this disk.
    pub(super) fn flush_delay(&mut self, id: BrokerId) -> Millis {
        if let Some((sync_ms, _)) =
            self.nodes.get(&id).and_then(|n| n.slow_syncs).filter(|(_, until)| *until > self.now)
        {
            return self.rng.between(sync_ms * 3 / 4, sync_ms);
        }
        let slow = self.nodes.get(&id).map_or(0, |n| n.flush_ms);
        let usual = if Point::SlowFlush.is_on(self.plan.buggify) && self.rng.chance(10) { 300 } else { 12 };
        if Point::FlushAtOnce.is_on(self.plan.buggify) && self.rng.chance(30) {
            return 0;
        }
        self.rng.between(1, usual.max(slow))
    }
}

fn first_segment(files: &[PathBuf]) -> Option<&PathBuf> {
    files.iter().find(|path| path.extension().is_some_and(|extension| extension == "log"))
}

/// Gives the batches of another segment the salt of `file`, as far as the end mark of `file` goes. Compacted segments and those of
/// earlier releases share a salt, so only the chain hash tells their batches apart.
fn share_salt(file: &[u8], foreign: &mut [u8]) {
    let Some((own, theirs)) = SegmentHeader::parse(file).zip(SegmentHeader::parse(foreign)) else { return };
    let [mut at, end] = [FIRST_BATCH_AT, own.marked_end].map(|position| usize::try_from(position).unwrap_or(0));
    while let Some(stored) = foreign.get_mut(at..at + Header::LEN) {
        let mut front = stored.to_vec();
        theirs.remove_salt(&mut front);
        let Some(header) = Header::parse(&front).ok().filter(|header| at + header.total_len() <= end) else { return };
        own.add_salt(&mut front);
        stored.copy_from_slice(&front);
        at += header.total_len();
    }
}

/// Overwrites some sectors of a file with sectors of another. If `is_aligned`, they are those of the first batches in both.
fn misdirect(rng: &mut Random, file: &mut [u8], foreign: &[u8], is_aligned: bool) {
    let mut sector_in = |bytes: &[u8]| {
        let position = if is_aligned { FIRST_BATCH_AT } else { rng.below(bytes.len() as u64) / SECTOR * SECTOR };
        usize::try_from(position).unwrap_or(0)
    };
    let (to, from) = (sector_in(file), sector_in(foreign));
    let length = usize::try_from(rng.between(1, 8) * SECTOR).unwrap_or(0);
    for (byte, other) in file.iter_mut().skip(to).zip(foreign.iter().skip(from)).take(length) {
        *byte = *other;
    }
}
