//! Disk faults that strike a scrubber: its reads and those of its peers go wrong, and so do the write and the sync of a patch.
//!
//! Never: replaces another fault that waits on a disk.

use super::disks::{FIRST_BATCH_AT, SECTOR, SICK};
use super::faults::Fault;
use super::node::Node;
use super::sometimes::Sometimes;
use super::twists::Twist;
use super::world::World;
use crate::random::Random;
use log::inspect::SegmentHeader;
use log::storage::memory::{self, Call, Hook, MemStorage, Op};
use parking_lot::Mutex;
use protocol::ids::{BrokerId, TopicPartition};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The chance that a call goes wrong in a round with bad reads, in percent. It takes two in a row to make sound bytes look damaged.
const BAD_READ_PERCENT: u64 = 30;

/// What goes wrong in one step of a scrubber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Opens and reads fail, or return a flipped bit.
    BadReads,
    /// The write of a patch fails after some sectors, or is lost without an error.
    BadWrite,
    FailedSync,
    /// The power fails between the write and its sync.
    PowerFailure,
}

#[derive(Debug, Clone)]
pub(super) struct ScrubFault {
    kind: Kind,
    rng: Arc<Mutex<Random>>,
    sprung: Arc<AtomicBool>,
}

impl ScrubFault {
    fn instead_of(&self, op: Op) -> Option<memory::Fault> {
        let (mut rng, error) = (self.rng.lock(), || io::Error::other(SICK));
        let fault = match (self.kind, op) {
            (Kind::BadReads, _) if !rng.chance(BAD_READ_PERCENT) => return None,
            (Kind::BadReads, Op::Read) if rng.chance(50) => memory::Fault::Flip(rng.number()),
            (Kind::BadReads, Op::Read | Op::Open) | (Kind::FailedSync, Op::Sync) => memory::Fault::Fail(error()),
            (Kind::BadWrite, Op::Write) if rng.chance(70) => {
                memory::Fault::Short(usize::try_from(rng.below(8) * SECTOR).unwrap_or(0), error())
            }
            (Kind::BadWrite, Op::Write) | (Kind::PowerFailure, Op::Sync) => memory::Fault::Lost,
            _ => return None,
        };
        self.sprung.store(true, Ordering::Relaxed);
        Some(fault)
    }

    fn hook(&self) -> Hook {
        let fault = self.clone();
        Box::new(move |call: &Call<'_>| fault.instead_of(call.op))
    }
}

/// Makes calls to a disk that meet this fault, and no other.
pub(super) fn under<T>(fault: Option<&ScrubFault>, disk: &MemStorage, work: impl FnOnce() -> T) -> T {
    let Some(fault) = fault else { return disk.unhooked(work) };
    disk.set_hook(Some(fault.hook()));
    let outcome = work();
    disk.set_hook(None);
    outcome
}

impl Node {
    /// Whether the disk's only hook is in use.
    pub(super) fn awaits_fault(&self) -> bool {
        self.armed.is_some() || self.full_until != 0
    }
}

impl World {
    /// Draws whether the next step of a damaged broker's scrubber meets a fault, and which of these.
    pub(super) fn draw_scrub_fault(&mut self, id: BrokerId, percent: u64, kinds: &[Kind]) -> Option<ScrubFault> {
        let is_exposed = self.nodes.get(&id).is_some_and(|node| node.latent && !node.awaits_fault());
        (is_exposed && self.twists(Twist::ScrubsFail, percent)).then(|| ScrubFault {
            kind: *self.rng.one_of(kinds),
            rng: Arc::new(Mutex::new(Random::new(self.rng.number()))),
            sprung: Arc::default(),
        })
    }

    /// Counts a fault if it has struck, and returns its kind then.
    pub(super) fn count_scrub_fault(&mut self, id: BrokerId, fault: Option<ScrubFault>) -> Option<Kind> {
        let kind = fault.filter(|fault| fault.sprung.load(Ordering::Relaxed))?.kind;
        self.trace.note(self.now, Some(id), format_args!("its scrubber meets {kind:?}"));
        self.laws.tally.sometimes(match kind {
            Kind::BadReads => Sometimes::ScrubMisread,
            Kind::BadWrite => Sometimes::PatchWriteFailed,
            Kind::FailedSync => Sometimes::PatchSyncFailed,
            Kind::PowerFailure => Sometimes::PowerFailedInPatch,
        });
        Some(kind)
    }

    /// Now and then flips a bit among the batches of a log's oldest segment. Other damage is seldom of a kind that a scrubber mends.
    ///
    /// That segment may be open, since logs fill their first one late in the faults, if at all. The broker is not killed, because its
    /// start would set such a log aside.
    pub(super) fn give_scrubber_work(&mut self, id: BrokerId) {
        if self.now < self.plan.faults_from_ms || !self.twists(Twist::ScrubsFail, 20) || !self.has_other_copies(id) {
            return;
        }
        let Some(process) = self.process(id) else { return };
        let oldest_of = |at: TopicPartition| {
            let oldest = process.log_of(at)?.segments().into_iter().find(|segment| segment.bytes > 0)?;
            Some((at, process.dir_of(at).join(format!("{:020}.log", oldest.base)), oldest.bytes))
        };
        let places: Vec<_> = self.quorum.image.topics.replicas_on(id).filter_map(oldest_of).collect();
        let Some((at, path, size)) = self.rng.shuffled(&places).pop() else { return };
        let mut bytes = self.nodes[&id].disk.contents(&path).unwrap_or_default();
        let position = FIRST_BATCH_AT + self.rng.below(size);
        // Above the end mark, a flip may count as damage to the last write. Only a trial start shows that, and earlier damage would
        // make it fail, although that may be mended before the real one.
        let is_marked = SegmentHeader::parse(&bytes).is_some_and(|header| position < header.marked_end);
        let starts = || self.process(id).is_some_and(|it| it.would_find(at, &self.nodes[&id].disk.fork()).is_ok());
        if !is_marked && !starts() {
            return;
        }
        let Some(byte) = bytes.get_mut(usize::try_from(position).unwrap_or(usize::MAX)) else { return };
        *byte ^= 1;
        if self.put_damage(id, at, &path, bytes) {
            self.trace.note(self.now, Some(id), format_args!("a bit has flipped in {}", path.display()));
            self.struck(Fault::Damage);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use log::storage::Storage;
    use std::path::Path;

    /// That runs get this far is checked over many seeds, by [`Sometimes::PowerFailedInPatch`].
    #[test]
    fn the_power_fails_after_the_write_of_a_patch_and_before_its_sync() {
        let (disk, path, rng) = (MemStorage::new(), Path::new("/segment"), Arc::new(Mutex::new(Random::new(1))));
        let fault = ScrubFault { kind: Kind::PowerFailure, rng, sprung: Arc::default() };
        let file = disk.create(path).expect("a new name");
        under(Some(&fault), &disk, || file.write_at(0, b"patch").and_then(|()| file.sync())).expect("nothing fails");
        assert!(fault.sprung.load(Ordering::Relaxed));
        assert_eq!(disk.contents(path).expect("a file"), b"patch");
        assert!(disk.durable_contents(path).expect("a file").is_empty());
    }
}
