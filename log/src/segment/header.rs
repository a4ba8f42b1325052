//! The first page of a segment file: its identity, its owner and two end marks.
//!
//! The identity is written once. End marks carry a growing sequence number and alternate between two slots, so that the
//! slot being rewritten is never the only good one. A mark describes only bytes that a completed sync covers.

use std::num::NonZeroU64;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::chain::mix;
use super::salt::{Owner, Salt};
use super::times::Times;
use crate::limits::{
    COMPACTED_SEGMENT_VERSION, COVERED_EPOCHS_SEGMENT_VERSION, FORMAT_VERSION, SALTED_SEGMENT_VERSION,
    SEGMENT_HEADER_BYTES, SLOT_A_AT, SLOT_B_AT,
};

const IDENTITY_MAGIC: u64 = u64::from_le_bytes(*b"SEAWSEGM");
const SLOT_MAGIC: u64 = u64::from_le_bytes(*b"SEAWMARK");
const SPARE_MAGIC: u64 = u64::from_le_bytes(*b"SEAWSPAR");
const DATES_MAGIC: u64 = u64::from_le_bytes(*b"SEAWDATE");
/// The digit is the version of what follows.
const TIMES_MAGIC: u64 = u64::from_le_bytes(*b"SEAWTIM1");
const OWNER_MAGIC: u64 = u64::from_le_bytes(*b"SEAWOWN1");
/// In the identity's sector, so that a power failure keeps both or neither.
const OWNER_AT: usize = 128;
const SLOT_BYTES: usize = 8 * 9 + 4;
/// Position of a mark's [`Times`] relative to the start of its slot. They follow the mark's dates.
const TIMES_AT: usize = SLOT_BYTES + 8 * 5 + 4;
const FLAG_FINALIZED: u64 = 1;
const FLAG_CLOSED: u64 = 2;

/// Sequence number of the mark that a new segment is created with. The other slot is empty then.
pub(super) const FIRST_SEQ: u64 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Identity {
    /// How often the log had been reset when the segment began.
    pub(crate) reset_count: u64,
    /// Offset of the first batch.
    pub(crate) base: u64,
    /// Chain hash before the first batch.
    pub(crate) chain: u64,
    /// Leader epoch of the batch before the first one.
    pub(crate) epoch: Option<u32>,
    /// XORed into the segment's batch headers.
    pub(crate) salt: Salt,
    /// `None` if it is unknown, as in segments of releases up to 0.3.
    pub(crate) owner: Option<Owner>,
    /// Set if compaction wrote the segment, which may then have offset gaps and has its own chain hash.
    pub(crate) compacted: Option<Compacted>,
}

/// What compaction records in the header of a segment that it writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Compacted {
    /// The segment's records have been deduplicated against all records below this offset.
    pub(crate) upto: u64,
    /// Chain hash after the last batch. An end mark with a different hash shows that the segment has since been
    /// truncated.
    pub(crate) chain: u64,
}

/// An end mark: every byte up to here was synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct EndMark {
    /// File position after the last durable batch.
    pub(crate) end: u64,
    /// Offset after the last durable batch.
    pub(crate) next: u64,
    /// Chain hash after the last durable batch.
    pub(crate) chain: u64,
    /// Leader epoch of the last durable batch.
    pub(crate) epoch: Option<u32>,
    /// Largest timestamp of the durable batches, or `i64::MIN` if there are none.
    pub(crate) max_timestamp: i64,
    /// The segment is complete, and the next one exists durably.
    pub(crate) finalized: bool,
    /// Written by a clean stop, and synced.
    pub(crate) closed: bool,
    /// `None` if unknown.
    pub(crate) dates: Option<Dates>,
    /// Whether `max_timestamp` can be trusted. Stored after the dates; builds c2f7606 and 54e2009 do not write it.
    pub(crate) times: Times,
}

impl EndMark {
    /// The dates that retention and compaction use.
    pub(crate) fn trusted_dates(&self) -> Option<Dates> {
        self.dates.map(|dates| dates.believed(self.times))
    }
}

/// The wall times, in ms, from which a segment's age is measured. Stored right after an end mark's slot; build c2f7606
/// does not write them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Dates {
    /// When its first record arrived.
    pub(crate) began: i64,
    /// The latest time from which the age of any of its records is measured, see [`crate::retention::counts_from`].
    pub(crate) newest: i64,
}

impl Dates {
    /// `newest` is derived from batch headers. If the headers may be wrong, `newest` is raised to at least the arrival
    /// of the first record, so that they cannot make the segment look older than that.
    pub(crate) fn believed(self, times: Times) -> Dates {
        if times == Times::InHeaders { self } else { Dates { newest: self.newest.max(self.began), ..self } }
    }
}

/// An end mark together with its segment's base offset. Stored in the log's state file during a truncation, and in the
/// flush journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SegmentEnd {
    pub(crate) base: u64,
    pub(crate) end: u64,
    pub(crate) next: u64,
    pub(crate) chain: u64,
    pub(crate) epoch: Option<u32>,
    pub(crate) max_timestamp: i64,
}

impl SegmentEnd {
    pub(crate) fn new(base: u64, mark: &EndMark) -> SegmentEnd {
        let EndMark { end, next, chain, epoch, max_timestamp, .. } = *mark;
        SegmentEnd { base, end, next, chain, epoch, max_timestamp }
    }

    pub(crate) fn mark(&self) -> EndMark {
        let SegmentEnd { end, next, chain, epoch, max_timestamp, .. } = *self;
        let (dates, times) = (None, Times::Unchecked);
        EndMark { end, next, chain, epoch, max_timestamp, finalized: false, closed: false, dates, times }
    }
}

/// The whole first page of a segment that has this end mark.
pub(crate) fn finalized_page(identity: &Identity, mark: &EndMark) -> Vec<u8> {
    let mut page = identity.first_page();
    for seq in [FIRST_SEQ + 1, FIRST_SEQ + 2] {
        let (at, slot) = (slot_at(seq) as usize, encode_slot(identity, seq, mark));
        page[at..at + slot.len()].copy_from_slice(&slot);
    }
    page
}

fn epoch_word(epoch: Option<u32>) -> u64 {
    epoch.map_or(u64::MAX, u64::from)
}

/// Returns `None` for an epoch that no batch can have, since batches store the epoch as an `i32`.
fn word_epoch(word: u64) -> Option<Option<u32>> {
    if word == u64::MAX { Some(None) } else { i32::try_from(word).ok().map(|epoch| Some(epoch.cast_unsigned())) }
}

/// Little-endian words and their checksum.
pub(crate) fn encode(words: &[u64]) -> Vec<u8> {
    let mut out: Vec<u8> = words.iter().flat_map(|w| w.to_le_bytes()).collect();
    let crc = crc32c::crc32c(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

/// The words at the front of `bytes`, if their checksum is right.
pub(crate) fn decode<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (words, crc) = bytes.get(..N * 8 + 4)?.split_at(N * 8);
    if crc32c::crc32c(words).to_le_bytes() != crc {
        return None;
    }
    let mut out = [0; N];
    for (word, chunk) in out.iter_mut().zip(words.as_chunks().0) {
        *word = u64::from_le_bytes(*chunk);
    }
    Some(out)
}

impl Identity {
    fn encode(&self) -> Vec<u8> {
        let Identity { reset_count, base, chain, epoch, salt, compacted, .. } = *self;
        let words = |version: u32| [IDENTITY_MAGIC, version.into(), reset_count, base, chain, epoch_word(epoch)];
        match compacted {
            Some(Compacted { upto, chain }) => {
                encode(&[&words(COMPACTED_SEGMENT_VERSION)[..], &[upto, chain]].concat())
            }
            None if salt.is_none() => encode(&words(FORMAT_VERSION)),
            None => {
                let version =
                    if salt.covers_epochs() { COVERED_EPOCHS_SEGMENT_VERSION } else { SALTED_SEGMENT_VERSION };
                encode(&[&words(version)[..], &[salt.seed]].concat())
            }
        }
    }

    /// The first page of an empty segment.
    pub(super) fn first_page(&self) -> Vec<u8> {
        self.page(&self.initial_mark(), 1)
    }

    /// The first page of a segment that was written in one go. Both slots hold the end mark, so damage to either slot
    /// is harmless.
    pub(crate) fn complete_page(&self, mark: &EndMark) -> Vec<u8> {
        self.page(mark, 2)
    }

    fn page(&self, mark: &EndMark, slots: u64) -> Vec<u8> {
        let mut page = vec![0; SEGMENT_HEADER_BYTES as usize];
        let mut put = |at: u64, bytes: Vec<u8>| page[at as usize..at as usize + bytes.len()].copy_from_slice(&bytes);
        put(0, self.encode());
        if let Some(Owner(owner)) = self.owner {
            put(OWNER_AT as u64, encode(&[OWNER_MAGIC, owner.get()]));
        }
        (FIRST_SEQ..FIRST_SEQ + slots).for_each(|seq| put(slot_at(seq), encode_slot(self, seq, mark)));
        page
    }

    /// Whether the file held another segment before this one. Assumed if the owner is damaged, which is the safe side.
    pub(crate) fn is_reused(&self) -> bool {
        !self.salt.is_none() && self.owner.is_none_or(|owner| !self.salt.is_of_new_file(owner))
    }

    /// Whether compaction wrote the segment, and nothing was cut off since. `mark` is its end mark.
    pub(crate) fn is_as_compacted(&self, mark: &EndMark) -> bool {
        mark.finalized && self.compacted.is_some_and(|compacted| compacted.chain == mark.chain)
    }

    /// The offset below which all records have been deduplicated against this segment, or the base offset if the
    /// segment is not as compaction left it.
    pub(crate) fn compacted_upto(&self, mark: &EndMark) -> u64 {
        self.compacted.filter(|_| self.is_as_compacted(mark)).map_or(self.base, |compacted| compacted.upto)
    }

    pub(crate) fn initial_mark(&self) -> EndMark {
        EndMark {
            end: SEGMENT_HEADER_BYTES,
            next: self.base,
            chain: self.chain,
            epoch: self.epoch,
            max_timestamp: i64::MIN,
            finalized: false,
            closed: false,
            dates: None,
            times: Times::Unchecked,
        }
    }

    /// Ties an end mark to its segment, so that one written into the wrong file is not believed.
    fn word(&self) -> u64 {
        mix(self.reset_count, self.base)
    }
}

/// The identity in a segment's first page, or what is wrong with it.
pub(crate) fn identity_of(page: &[u8]) -> Result<Identity, String> {
    // A longer format has an extra field where a shorter format has its checksum, so the version decides which one
    // applies.
    let [salted, compacted, covered] =
        [SALTED_SEGMENT_VERSION, COMPACTED_SEGMENT_VERSION, COVERED_EPOCHS_SEGMENT_VERSION].map(u64::from);
    let shortest = decode::<6>(page).filter(|words| ![salted, compacted, covered].contains(&words[1]));
    let (words, expected, salt, compacted) = if let Some(words) = shortest {
        (words, u64::from(FORMAT_VERSION), Salt::NONE, None)
    } else if let Some([words @ .., salt]) = decode::<7>(page).filter(|words| words[1] != compacted) {
        let covers_epochs = words[1] == covered;
        (words, if covers_epochs { covered } else { salted }, Salt::new(salt).covering_epochs(covers_epochs), None)
    } else {
        let [words @ .., upto, chain] = decode::<8>(page).ok_or("segment identity does not match its checksum")?;
        (words, compacted, Salt::NONE, Some(Compacted { upto, chain }))
    };
    let [magic, version, reset_count, base, chain, epoch] = words;
    if magic != IDENTITY_MAGIC {
        return Err("no segment begins here".into());
    }
    if version != expected {
        return Err(format!(
            "segment has format version {version}, this build reads up to {COVERED_EPOCHS_SEGMENT_VERSION}"
        ));
    }
    let epoch = word_epoch(epoch).ok_or("segment identity has an impossible epoch")?;
    let owner = page.get(OWNER_AT..).and_then(decode).filter(|[magic, _]| *magic == OWNER_MAGIC);
    let owner = owner.and_then(|[_, owner]| NonZeroU64::new(owner)).map(Owner);
    Ok(Identity { reset_count, base, chain, epoch, salt, owner, compacted })
}

/// Like [`identity_of`], but refuses the page of another log than the one that `path` is in.
pub(crate) fn own_identity_of(page: &[u8], path: &Path) -> Result<Identity, String> {
    let identity = identity_of(page)?;
    match identity.owner.zip(Owner::of_segment(path)) {
        Some((found, expected)) if found != expected => Err("segment header belongs to another log".into()),
        _ => Ok(identity),
    }
}

pub(crate) fn spare_page() -> Vec<u8> {
    let mut page = encode(&[SPARE_MAGIC]);
    page.resize(SEGMENT_HEADER_BYTES as usize, 0);
    page
}

pub(crate) fn is_spare(page: &[u8]) -> bool {
    decode(page) == Some([SPARE_MAGIC])
}

/// Position of the slot for the mark with this sequence number.
pub(super) fn slot_at(seq: u64) -> u64 {
    if seq % 2 == 1 { SLOT_A_AT } else { SLOT_B_AT }
}

pub(super) fn encode_slot(identity: &Identity, seq: u64, mark: &EndMark) -> Vec<u8> {
    let finalized = if mark.finalized { FLAG_FINALIZED } else { 0 };
    let closed = if mark.closed { FLAG_CLOSED } else { 0 };
    let words = [
        SLOT_MAGIC,
        seq,
        identity.word(),
        mark.end,
        mark.next,
        mark.chain,
        epoch_word(mark.epoch),
        mark.max_timestamp as u64,
        finalized | closed,
    ];
    let mut slot = encode(&words);
    if let Some(Dates { began, newest }) = mark.dates {
        slot.extend(encode(&[DATES_MAGIC, seq, identity.word(), began as u64, newest as u64]));
    }
    if let Some([kind, newest]) = mark.times.to_words() {
        slot.resize(TIMES_AT, 0);
        slot.extend(encode(&[TIMES_MAGIC, seq, identity.word(), kind, newest]));
    }
    slot
}

/// Decodes the times stored after a slot. Leftovers from an earlier mark in the same slot have a different sequence
/// number, and are ignored.
fn times_behind(slot: &[u8], seq: u64, identity: &Identity) -> Times {
    match slot.get(TIMES_AT..).and_then(decode::<5>) {
        Some([TIMES_MAGIC, of, segment, kind, newest]) if (of, segment) == (seq, identity.word()) => {
            Times::from_words([kind, newest])
        }
        _ => Times::Unchecked,
    }
}

/// Decodes the dates stored after a slot. Leftovers from before build c2f7606 overwrote the slot have a different
/// sequence number, and are ignored.
fn dates_behind(slot: &[u8], seq: u64, identity: &Identity) -> Option<Dates> {
    let [magic, of, segment, began, newest] = decode::<5>(slot.get(SLOT_BYTES..)?)?;
    let ours = (magic, of, segment) == (DATES_MAGIC, seq, identity.word());
    ours.then_some(Dates { began: began as i64, newest: newest as i64 })
}

/// The valid end marks of a segment's first page with their sequence numbers, newest first.
pub(crate) fn marks_of(page: &[u8], identity: &Identity) -> Vec<(u64, EndMark)> {
    let mut found = Vec::new();
    for at in [SLOT_A_AT, SLOT_B_AT] {
        let Some(slot) = page.get(at as usize..) else { continue };
        let Some(words) = decode::<9>(slot) else { continue };
        let [magic, seq, segment, end, next, chain, epoch, max_timestamp, flags] = words;
        let ours = magic == SLOT_MAGIC && slot_at(seq) == at && segment == identity.word() && flags <= 3;
        let Some(epoch) = word_epoch(epoch).filter(|_| ours) else {
            continue;
        };
        let max_timestamp = max_timestamp as i64;
        let (finalized, closed) = (flags & FLAG_FINALIZED != 0, flags & FLAG_CLOSED != 0);
        let (dates, times) = (dates_behind(slot, seq, identity), times_behind(slot, seq, identity));
        found.push((seq, EndMark { end, next, chain, epoch, max_timestamp, finalized, closed, dates, times }));
    }
    found.sort_by_key(|(seq, _)| std::cmp::Reverse(*seq));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Identity =
        Identity { reset_count: 3, base: 70, chain: 5, epoch: Some(2), salt: Salt::NONE, owner: None, compacted: None };

    /// The file also fixes how an owner is derived from a directory's name.
    #[test]
    fn the_owner_is_stored_as_in_the_golden_file_and_without_it_the_file_counts_as_reused() {
        let owner = Owner::of_dir(Path::new("00000000-0000-0001-0000-000000000002-3"));
        let identity = Identity { salt: Salt::of_new_file(owner.expect("a partition"), 0), owner, ..PLAIN };
        let mut page = identity.first_page();
        let hex: String = page[..OWNER_AT + 20].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, include_str!("../../tests/golden/segment-owner-1.hex").trim());
        assert_eq!((identity_of(&page), identity.is_reused()), (Ok(identity), false));
        page[OWNER_AT + 9] ^= 1;
        assert_eq!(identity_of(&page).map(|it| (it.salt, it.is_reused())), Ok((identity.salt, true)));
    }

    #[test]
    fn dates_are_read_only_with_the_mark_they_were_written_with() {
        let identity = PLAIN;
        let mut page = identity.first_page();
        let mut write = |seq: u64, mark: &EndMark| {
            let (at, slot) = (slot_at(seq) as usize, encode_slot(&identity, seq, mark));
            page[at..at + slot.len()].copy_from_slice(&slot);
            marks_of(&page, &identity).first().map(|(seq, mark)| (*seq, mark.dates))
        };
        let undated = identity.initial_mark();
        let dates = Some(Dates { began: -1, newest: i64::MAX });
        assert_eq!(write(2, &EndMark { dates, ..undated }), Some((2, dates)));
        assert_eq!(write(4, &undated), Some((4, None)), "c2f7606 overwrites the slot, but not the dates behind it");
    }

    /// The salt is where the shorter form has its checksum.
    #[test]
    fn an_identity_is_read_back_whatever_its_salt() {
        for covers_epochs in [false, true] {
            let identity = |salt| Identity { salt: Salt::new(salt).covering_epochs(covers_epochs), ..PLAIN };
            let words = identity(1).encode();
            let unlucky = u64::from(crc32c::crc32c(&words[..6 * 8]));
            for salt in [0, 1, unlucky, unlucky | (9 << 32), u64::MAX] {
                assert_eq!(identity_of(&identity(salt).encode()), Ok(identity(salt)), "{salt:#x}");
            }
        }
    }

    /// The file has the identity, and then the front of a batch.
    #[test]
    fn a_segment_that_covers_epochs_is_stored_as_in_the_golden_file() {
        let salt = Salt::new(7).covering_epochs(true);
        let mut front: Vec<u8> = (1..=21).collect();
        salt.add_to(&mut front);
        let identity = Identity { salt, ..PLAIN }.encode();
        let hex: String = identity.iter().chain(&front).map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, include_str!("../../tests/golden/segment-4.hex").trim());
    }

    /// Its two last fields are where the shorter forms have their checksums.
    #[test]
    fn an_identity_is_read_back_whatever_compaction_has_noted() {
        let identity = |upto, chain| {
            let compacted = Some(Compacted { upto, chain });
            Identity { compacted, ..PLAIN }
        };
        let checksum = |words: &[u8]| u64::from(crc32c::crc32c(words));
        let first = checksum(&identity(0, 0).encode()[..6 * 8]);
        for upto in [0, 71, first, u64::MAX] {
            for chain in [0, checksum(&identity(upto, 0).encode()[..7 * 8])] {
                assert_eq!(identity_of(&identity(upto, chain).encode()), Ok(identity(upto, chain)), "{upto}, {chain}");
            }
        }
    }

    #[test]
    fn times_are_stored_as_in_the_golden_file_and_read_only_with_their_mark() {
        let identity = PLAIN;
        let in_records = Times::InRecords { newest: 1_700_000_000_000 };
        let slot = encode_slot(&identity, 2, &EndMark { times: in_records, ..identity.initial_mark() });
        let hex: String = slot[TIMES_AT..].iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, include_str!("../../tests/golden/mark-times-1.hex").trim());
        let mut page = identity.first_page();
        for (seq, times) in [(2, in_records), (4, Times::Doubtful), (6, Times::InHeaders), (8, Times::Unchecked)] {
            let (at, mark) = (slot_at(seq) as usize, EndMark { times, ..identity.initial_mark() });
            let slot = encode_slot(&identity, seq, &mark);
            page[at..at + slot.len()].copy_from_slice(&slot);
            assert_eq!(marks_of(&page, &identity).first(), Some(&(seq, mark)));
        }
    }
}
