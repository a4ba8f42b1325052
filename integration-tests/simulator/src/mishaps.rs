//! Faults that strike a broker between two calls to its disk, while it starts, or while it is stopped.

use super::disks::SICK;
use super::faults::Fault;
use super::node::ROOT;
use super::only_copies::marked_bytes;
use super::process::{Process, Setup};
use super::sometimes::Sometimes;
use super::told::Who;
use super::twists::Twist;
use super::world::World;
use log::limits::JOURNAL_GROUP_ALIGN;
use log::storage::Storage;
use log::storage::memory::{self, Call, MemStorage, Op};
use protocol::ids::{BrokerId, TopicPartition};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Lets a disk take so many more changes, and none after them. Returns a flag that says when one was refused.
///
/// Unless the power fails, syncs go on: the kernel writes a dead process's pages, whereas a failed sync would discard them.
fn stop_changes(disk: &MemStorage, taken: u64, power: bool) -> Arc<AtomicBool> {
    let (calls, sprung) = (AtomicU64::new(0), Arc::new(AtomicBool::new(false)));
    let flag = sprung.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let counts = call.op.changes_disk() && (power || !matches!(call.op, Op::Sync | Op::SyncDir));
        let fails = counts && calls.fetch_add(1, Ordering::Relaxed) >= taken;
        sprung.fetch_or(fails, Ordering::Relaxed);
        fails.then(|| memory::Fault::Fail(io::Error::other(SICK)))
    })));
    flag
}

/// Makes one later call fail or, given a bit, one later read flip it. Returns a cell that gets the path of that call.
fn spoil_one(disk: &MemStorage, skip: u64, bit: Option<u64>) -> Arc<OnceLock<PathBuf>> {
    let (calls, sprung) = (AtomicU64::new(0), Arc::new(OnceLock::new()));
    let flag = sprung.clone();
    disk.set_hook(Some(Box::new(move |call: &Call<'_>| {
        let strikes = (bit.is_none() || call.op == Op::Read) && calls.fetch_add(1, Ordering::Relaxed) == skip;
        if strikes {
            sprung.get_or_init(|| call.path.to_owned());
        }
        strikes.then(|| bit.map_or_else(|| memory::Fault::Fail(io::Error::other(SICK)), memory::Fault::Flip))
    })));
    flag
}

/// Whether a start may take damage at this position of a file for an unfinished write of a partition. None: the file is removed.
/// `upgrades`: the run began at a `metadata.version` at which nothing lists the journal's files.
fn hits_last_write(
    disk: &MemStorage,
    (path, position): (&Path, Option<u64>),
    at: TopicPartition,
    upgrades: bool,
) -> bool {
    let synced = || {
        let copy = disk.fork();
        copy.crash(&mut || false);
        copy
    };
    let journal = Path::new(ROOT).join("journal");
    if path.starts_with(&journal) {
        let is_in_last_group =
            |position| last_group(&synced(), &journal).is_some_and(|(file, from)| file == path && position >= from);
        return position.map_or(upgrades, is_in_last_group);
    }
    let is_segment = |path: &Path| path.extension().is_some_and(|extension| extension == "log");
    let dir = path.parent().filter(|dir| dir.ends_with(format!("{}-{}", at.topic, at.partition)));
    let is_last =
        |dir| disk.files_below(dir).unwrap_or_default().iter().all(|it| !is_segment(it) || it.as_path() <= path);
    is_segment(path) && dir.is_some_and(is_last) && position.unwrap_or(0) >= marked_bytes(synced(), path)
}

/// The file and the position of the journal's newest group. The fourth word of a group's head is its number.
fn last_group(disk: &MemStorage, journal: &Path) -> Option<(PathBuf, u64)> {
    let mut last = None;
    for path in disk.files_below(journal).ok()? {
        let bytes = disk.contents(&path).ok()?;
        for position in (0..bytes.len()).step_by(JOURNAL_GROUP_ALIGN).filter(|at| bytes[*at..].starts_with(b"SEAWJRNL"))
        {
            let number = bytes[position..].as_chunks().0.get(3).copied().map(u64::from_le_bytes);
            last = last.max(Some((number, path.clone(), position as u64)));
        }
    }
    last.map(|(_, path, position)| (path, position))
}

impl World {
    /// Draws whether a twist acts now.
    pub(super) fn twists(&mut self, twist: Twist, percent: u64) -> bool {
        self.faults && self.plan.twists.contains(&twist) && self.rng.chance(percent)
    }

    /// Makes a kill or a power failure wait for one of the broker's next changes to its disk.
    pub(super) fn strike_midway(&mut self, fault: Fault, id: BrokerId) -> bool {
        if let Some(node) = self.nodes.get_mut(&id).filter(|node| node.process.is_some() && node.full_until == 0) {
            let sprung = stop_changes(&node.disk, self.rng.below(60), fault == Fault::PowerFailure);
            (node.armed, node.failing) = (Some((fault, sprung)), true);
        }
        false
    }

    /// Ends a process if such a fault has struck in its turn. Nothing that it wanted to send in that turn leaves it.
    pub(super) fn was_struck_midway(&mut self, id: BrokerId) -> Result<bool, String> {
        let Some((fault @ (Fault::Kill | Fault::PowerFailure), sprung)) = &self.nodes[&id].armed else {
            return Ok(false);
        };
        let (power, is_struck) = (*fault == Fault::PowerFailure, sprung.load(Ordering::Relaxed));
        self.laws.tally.saw_if(is_struck, Sometimes::StruckInTurn);
        Ok(is_struck && self.strike(id, power)?)
    }

    /// Draws whether the process is killed in the start or the stop that follows.
    pub(super) fn kill_midway(&mut self, id: BrokerId) -> Option<Arc<AtomicBool>> {
        self.twists(Twist::StrikesMidway, 30).then(|| stop_changes(&self.nodes[&id].disk, self.rng.below(20), false))
    }

    /// Starts a process, as often as faults make that necessary.
    pub(super) fn start_process(&mut self, setup: Setup) -> Result<Process, String> {
        let id = setup.id;
        let start = |world: &Self| Process::start(setup, &world.nodes[&id].disk, world.nodes[&id].remembered.clone());
        while self.doom(id) {
            let has_failed = start(self).is_err();
            self.laws.tally.saw_if(has_failed, Sometimes::PowerFailedInStart);
            self.cut_power(Who { id, life: setup.life })?;
        }
        while let Some(sprung) = self.kill_midway(id) {
            drop(start(self));
            self.laws.tally.saw_if(sprung.load(Ordering::Relaxed), Sometimes::KilledInStartOrStop);
            self.nodes[&id].disk.kill_process();
        }
        let bit = self.twists(Twist::StartsMisread, 50).then(|| self.rng.number());
        if (bit.is_some() || self.twists(Twist::OpensFail, 50)) && self.has_other_copies_of(id, |_| true) {
            let sprung = spoil_one(&self.nodes[&id].disk, self.rng.below(if bit.is_some() { 60 } else { 200 }), bit);
            let started = start(self);
            self.nodes[&id].disk.set_hook(None);
            if let Some(path) = sprung.get() {
                self.spoiled_start(id, path, bit.is_some());
            }
            match started {
                Err(_) if sprung.get().is_some() || self.nodes[&id].may_not_start || self.nodes[&id].is_squeezed => {
                    self.nodes[&id].disk.kill_process()
                }
                started => return started,
            }
        }
        let mut started = start(self);
        if let Some(why) = started.as_ref().err().filter(|why| self.nodes[&id].is_squeezed && why.contains("space")) {
            self.trace.note(self.now, Some(id), format_args!("gets room: {why}"));
            self.nodes[&id].disk.kill_process();
            self.disk_well(id, true);
            started = start(self);
        }
        match started {
            Err(why) if self.nodes[&id].may_not_start => {
                self.trace.note(self.now, Some(id), format_args!("gets a new disk: {why}"));
                self.format(id);
                start(self)
            }
            started => started,
        }
    }

    fn spoiled_start(&mut self, id: BrokerId, path: &Path, is_flip: bool) {
        let what = if is_flip { Sometimes::StartMisread } else { Sometimes::CallFailedInStart };
        self.trace.note(self.now, Some(id), format_args!("{what:?} in {}", path.display()));
        self.laws.tally.sometimes(what);
        self.taint(id);
    }

    /// Stops a broker, and then flips a bit in one of its files, shortens it or removes it.
    pub(super) fn damage_any_file(&mut self, id: BrokerId) -> Result<bool, String> {
        if !self.has_other_copies_of(id, |_| true) {
            return Ok(false);
        }
        self.taint(id);
        let (power, is_of_log) = (self.rng.chance(50), self.rng.chance(50));
        self.strike(id, power)?;
        let Some(node) = self.nodes.get_mut(&id) else { return Ok(false) };
        let mut files = node.disk.files_below(Path::new(ROOT)).unwrap_or_default();
        files.retain(|path| path.starts_with(Path::new(ROOT).join("partitions")) == is_of_log);
        let Some(path) = self.rng.shuffled(&files).pop() else { return Ok(false) };
        let mut bytes = node.disk.contents(&path).unwrap_or_default();
        let position = self.rng.below(bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64 + 1);
        bytes.truncate(usize::try_from(position).unwrap_or(0));
        let (kind, topics) = (self.rng.below(3), &self.quorum.image.topics);
        node.damaged.extend(topics.replicas_on(id).chain(topics.deleted_replicas_on(id)));
        let place = (path.as_path(), (kind > 0).then_some(position));
        let upgrades = self.plan.twists.contains(&Twist::Upgrades);
        node.torn.extend(node.damaged.iter().filter(|at| hits_last_write(&node.disk, place, **at, upgrades)));
        let (what, done) = match kind {
            0 => ("removed", node.disk.remove(&path)),
            1 => ("shortened", node.disk.damage(&path, bytes)),
            _ => ("flipped", node.disk.flip(&path, position, 0).map(drop)),
        };
        (node.latent, node.may_not_start) = (true, node.may_not_start || !is_of_log);
        self.trace.note(self.now, Some(id), format_args!("{} is {what} at {position}", path.display()));
        self.laws.tally.saw_if(done.is_ok(), Sometimes::StoppedBrokerDamaged);
        Ok(done.is_ok())
    }
}
