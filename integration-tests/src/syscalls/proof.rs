//! Judges claims that something is durable: its bytes must have been written, and synced after that, before the claim
//! was sent. A synced copy in the flush journal counts, too. Pure.

use super::Moment;
use super::line::Effect;
use super::trace::Call;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

/// A range of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileRange {
    /// The file.
    pub path: PathBuf,
    /// Position of the first byte.
    pub from: u64,
    /// Position after the last byte.
    pub to: u64,
}

/// A node's message that something is durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claim {
    /// A description of the claim, for error messages.
    pub what: String,
    /// When it was sent.
    pub sent: Moment,
    /// Where the bytes are stored, one range for each node that has them.
    pub ranges: Vec<FileRange>,
    /// On how many nodes they must be durable.
    pub needed: usize,
}

/// Why a range is not durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gap {
    /// Not all bytes were written.
    NotWritten,
    /// No sync began after the last write and ended in time.
    NotSynced,
    /// The directory of this file or directory was not synced.
    NameNotSynced(PathBuf),
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotWritten => write!(f, "not all written"),
            Self::NotSynced => write!(f, "written, but not synced since"),
            Self::NameNotSynced(path) => write!(f, "the directory of {} was not synced", path.display()),
        }
    }
}

/// All writes and syncs of all nodes.
#[derive(Debug, Default)]
pub struct Disks {
    writes: BTreeMap<PathBuf, Vec<(Moment, Moment, u64, u64)>>,
    /// By segment: when which of its bytes were copied into which journal file.
    copies: BTreeMap<PathBuf, Vec<(Moment, Moment, FileRange)>>,
    syncs: BTreeMap<PathBuf, Vec<(Moment, Moment)>>,
    created: BTreeMap<PathBuf, Moment>,
}

/// The result for many claims.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Proof {
    /// Claims judged.
    pub claims: usize,
    /// Durable ranges.
    pub ranges: usize,
    /// Claims with too few durable ranges, and why.
    pub mismatches: Vec<String>,
}

impl Disks {
    /// Adds the effect of a call.
    pub fn add(&mut self, call: &Call) {
        match &call.effect {
            Effect::Write { path, from, to } => {
                self.writes.entry(path.clone()).or_default().push((call.begin, call.end, *from, *to));
            }
            Effect::Journal { path, copied } => {
                for FileRange { path: segment, from, to } in copied {
                    let copy = FileRange { path: path.clone(), from: *from, to: *to };
                    self.copies.entry(segment.clone()).or_default().push((call.begin, call.end, copy));
                }
            }
            Effect::Sync(path) => self.syncs.entry(path.clone()).or_default().push((call.begin, call.end)),
            Effect::Create(path) => {
                // Only the first time counts, because an existing file may be opened with `O_CREAT` again.
                self.created.entry(path.clone()).or_insert(call.end);
            }
            Effect::Send { .. } | Effect::Nothing => {}
        }
    }

    /// Number of successful syncs.
    pub fn syncs(&self) -> usize {
        self.syncs.values().map(Vec::len).sum()
    }

    /// Number of ranges that were copied into journals.
    pub fn copies(&self) -> usize {
        self.copies.values().map(Vec::len).sum()
    }

    /// Checks that a range was durable at time `at`, and so were the names of the file and of its directories.
    ///
    /// # Errors
    /// What was missing.
    pub fn durable(&self, range: &FileRange, at: Moment) -> Result<(), Gap> {
        let overlaps = |from: u64, to: u64| from < range.to && to > range.from;
        let writes = self.writes.get(&range.path).map(Vec::as_slice).unwrap_or_default();
        let mut writes: Vec<_> =
            writes.iter().filter(|(begin, _, from, to)| *begin < at && overlaps(*from, *to)).collect();
        writes.sort_by_key(|(_, _, from, _)| *from);
        let reach = writes
            .iter()
            .fold(range.from, |reach, (_, _, from, to)| if *from <= reach { reach.max(*to) } else { reach });
        let written = writes.iter().map(|(_, end, ..)| *end).max();
        let Some(written) = written.filter(|_| reach >= range.to) else { return Err(Gap::NotWritten) };
        if !self.synced(&range.path, written, at) && !self.journaled(range, written, at) {
            return Err(Gap::NotSynced);
        }
        let mut name = range.path.as_path();
        while let (Some(created), Some(parent)) = (self.created.get(name), name.parent()) {
            if !self.synced(parent, *created, at) {
                return Err(Gap::NameNotSynced(name.to_owned()));
            }
            name = parent;
        }
        Ok(())
    }

    fn journaled(&self, range: &FileRange, since: Moment, at: Moment) -> bool {
        self.copies.get(&range.path).into_iter().flatten().any(|(begin, end, copy)| {
            *begin >= since && copy.from <= range.from && copy.to >= range.to && self.synced(&copy.path, *end, at)
        })
    }

    fn synced(&self, path: &Path, since: Moment, at: Moment) -> bool {
        self.syncs.get(path).is_some_and(|syncs| syncs.iter().any(|(begin, end)| *begin >= since && *end <= at))
    }

    /// Judges all claims.
    pub fn prove(&self, claims: &[Claim]) -> Proof {
        let mut proof = Proof { claims: claims.len(), ..Proof::default() };
        for claim in claims {
            let gaps: Vec<_> =
                claim.ranges.iter().filter_map(|p| self.durable(p, claim.sent).err().map(|gap| (p, gap))).collect();
            let held = claim.ranges.len() - gaps.len();
            proof.ranges += held;
            if held < claim.needed {
                let gaps: Vec<_> =
                    gaps.iter().map(|(p, gap)| format!("{} at {}: {gap}", p.path.display(), p.from)).collect();
                proof.mismatches.push(format!(
                    "{}: {held} of {} hold it; {}",
                    claim.what,
                    claim.needed,
                    gaps.join("; ")
                ));
            }
        }
        proof
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disks(calls: &[(Moment, Moment, Effect)]) -> Disks {
        let mut disks = Disks::default();
        for (begin, end, effect) in calls {
            disks.add(&Call { begin: *begin, end: *end, effect: effect.clone() });
        }
        disks
    }

    fn write(from: u64, to: u64) -> Effect {
        Effect::Write { path: "/d/f".into(), from, to }
    }

    fn range() -> FileRange {
        FileRange { path: "/d/f".into(), from: 10, to: 20 }
    }

    fn sync(path: &str) -> Effect {
        Effect::Sync(path.into())
    }

    #[test]
    fn bytes_are_durable_after_a_sync_that_began_after_their_write() {
        let good = disks(&[(1, 2, write(10, 20)), (2, 5, sync("/d/f"))]);
        assert_eq!(good.durable(&range(), 5), Ok(()));
        assert_eq!(good.durable(&range(), 4), Err(Gap::NotSynced));
        let early = disks(&[(1, 3, write(10, 20)), (2, 5, sync("/d/f"))]);
        assert_eq!(early.durable(&range(), 9), Err(Gap::NotSynced));
        let other = disks(&[(1, 2, write(10, 20)), (2, 5, sync("/d/g"))]);
        assert_eq!(other.durable(&range(), 9), Err(Gap::NotSynced));
        let again = disks(&[(1, 2, write(10, 20)), (2, 5, sync("/d/f")), (6, 7, write(19, 25))]);
        assert_eq!(again.durable(&range(), 9), Err(Gap::NotSynced));
    }

    #[test]
    fn a_copy_in_the_journal_counts_if_it_is_complete_and_synced() {
        let judged = |to, synced| {
            let copy = Effect::Journal { path: "/j".into(), copied: vec![FileRange { to, ..range() }] };
            disks(&[(1, 2, write(10, 20)), (3, 4, copy), (synced, 6, sync("/j"))]).durable(&range(), 9)
        };
        assert_eq!(judged(20, 4), Ok(()));
        assert_eq!(judged(19, 4), Err(Gap::NotSynced));
        assert_eq!(judged(20, 3), Err(Gap::NotSynced));
    }

    #[test]
    fn every_byte_must_have_been_written() {
        let hole = disks(&[(1, 2, write(10, 14)), (1, 2, write(15, 20)), (3, 4, sync("/d/f"))]);
        assert_eq!(hole.durable(&range(), 9), Err(Gap::NotWritten));
        let pieces = disks(&[(1, 2, write(14, 20)), (1, 2, write(0, 15)), (3, 4, sync("/d/f"))]);
        assert_eq!(pieces.durable(&range(), 9), Ok(()));
        let late = disks(&[(5, 6, write(10, 20)), (6, 7, sync("/d/f"))]);
        assert_eq!(late.durable(&range(), 5), Err(Gap::NotWritten));
        assert_eq!(Disks::default().durable(&range(), 5), Err(Gap::NotWritten));
    }

    #[test]
    fn the_directories_of_a_new_file_must_be_synced() {
        let created = [(0, 0, Effect::Create("/d".into())), (0, 1, Effect::Create("/d/f".into()))];
        let bytes = [(1, 2, write(10, 20)), (2, 5, sync("/d/f"))];
        let upto = |syncs: &[&str]| {
            let syncs = syncs.iter().map(|path| (5, 6, sync(path)));
            disks(&created.iter().chain(&bytes).cloned().chain(syncs).collect::<Vec<_>>()).durable(&range(), 9)
        };
        assert_eq!(upto(&["/d", "/"]), Ok(()));
        assert_eq!(upto(&["/d"]), Err(Gap::NameNotSynced("/d".into())));
        assert_eq!(upto(&["/"]), Err(Gap::NameNotSynced("/d/f".into())));
    }

    #[test]
    fn a_claim_needs_enough_durable_ranges() {
        let one = disks(&[(1, 2, write(10, 20)), (2, 5, sync("/d/f"))]);
        let elsewhere = FileRange { path: "/e/f".into(), ..range() };
        let claim = |needed| Claim { what: "x".to_owned(), sent: 9, ranges: vec![range(), elsewhere.clone()], needed };
        let proof = one.prove(&[claim(1), claim(2)]);
        assert_eq!((proof.claims, proof.ranges, proof.mismatches.len()), (2, 2, 1));
        assert!(proof.mismatches[0].contains("1 of 2 hold it; /e/f at 10: not all written"), "{proof:?}");
        // The record is in no file.
        assert_eq!(one.prove(&[Claim { ranges: vec![], ..claim(1) }]).mismatches.len(), 1);
    }
}
