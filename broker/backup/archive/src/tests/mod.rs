//! Tests of whole archives in a store in memory, and what they share.

mod choosing;
mod copying;
mod damage;
mod expiry;
mod format;
mod maps;
mod mending;
mod notes;
mod reading;

use crate::error::Result;
use crate::store::StoreError;
use crate::testing::{Fault, MemoryStore, Op, Scribe, TestHost, block_on, keys, partition};
use crate::{Archive, ArchiveError, Chosen, Damage, Expired, Expiry, Moment, Part, Topics, Wanted, pb};
use futures_util::stream::StreamExt;
use protocol::ids::TopicPartition;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

type Logs = BTreeMap<TopicPartition, Vec<u8>>;
type Skipped = Vec<(TopicPartition, Range<u64>)>;

/// A history, and what each of its cuts has to restore.
struct Story {
    scribe: Scribe,
    expected: BTreeMap<u64, Logs>,
}

impl Story {
    /// With two partitions of `orders` and one of `users`.
    fn new(is_encrypted: bool) -> Story {
        let mut scribe = Scribe::new(is_encrypted);
        scribe.create_topic(1, "orders", 2);
        scribe.create_topic(2, "users", 1);
        Story { scribe, expected: BTreeMap::new() }
    }

    /// Rounds with seals, retention and late uploads. Every fourth cut is full.
    fn long(cuts: u64) -> Story {
        let mut story = Story::new(true);
        story.go_on(cuts);
        story
    }

    fn go_on(&mut self, cuts: u64) {
        let (busy, slow) = (partition(1, 0), partition(1, 1));
        for _ in 0..cuts {
            let (number, scribe) = (self.expected.len() as u64 + 1, &mut self.scribe);
            scribe.row(busy).start = number.saturating_sub(12) * 2;
            for (at, every) in [(busy, 5), (slow, 10)] {
                if number.is_multiple_of(every) {
                    scribe.seal(at);
                }
            }
            scribe.produce(busy, 2);
            scribe.produce(slow, 1);
            if !number.is_multiple_of(7) {
                scribe.upload();
            }
            self.cut(number % 4 == 1);
        }
    }

    /// Produces a batch in each of these partitions, uploads, and cuts.
    fn round(&mut self, partitions: &[TopicPartition], is_full: bool) {
        partitions.iter().for_each(|at| self.scribe.produce(*at, 3));
        self.scribe.upload();
        self.cut(is_full);
    }

    fn cut(&mut self, is_full: bool) {
        let number = self.scribe.cut(is_full);
        let rows = self.scribe.state.rows().iter();
        let logs = rows.map(|(at, row)| (*at, self.scribe.batches(*at, row.start..row.end.unwrap().offset)));
        self.expected.insert(number, logs.collect());
    }

    fn open(&self, store: &Arc<MemoryStore>) -> Result<Archive> {
        block_on(Archive::open(store.clone(), keys(1), TestHost::new(2), self.scribe.archive.id()))
    }

    /// A store of its own, to be changed.
    fn fork(&self) -> (Arc<MemoryStore>, Archive) {
        let store = self.scribe.store.duplicate();
        let archive = self.open(&store).unwrap();
        (store, archive)
    }

    fn names(&self, folder: &str) -> Vec<String> {
        self.scribe.store.names().into_iter().filter(|name| name.contains(folder)).collect()
    }

    fn pin(&self, name: &str, cut: u64, lasts_ms: u64) {
        block_on(self.scribe.archive.pin(&pb::Pin { name: name.to_owned(), cut, lasts_ms, hash: None })).unwrap();
    }

    #[track_caller]
    fn assert_restores(&self, archive: &Archive, cuts: impl IntoIterator<Item = u64>) {
        for cut in cuts {
            assert_eq!(restore(archive, cut, false), Ok((self.expected[&cut].clone(), Vec::new())), "cut {cut}");
        }
    }
}

fn wanted(moment: Moment) -> Wanted {
    Wanted { moment, topics: Topics::All, groups: true, inexact: false }
}

fn choose(archive: &Archive, wanted: &Wanted) -> Result<Chosen> {
    block_on(archive.choose(wanted))
}

fn restore(archive: &Archive, cut: u64, skip_damaged: bool) -> Result<(Logs, Skipped)> {
    let chosen = choose(archive, &wanted(Moment::Cut(cut)))?;
    read(archive, &chosen, &chosen.spans.keys().map(|at| (*at, 0)).collect(), skip_damaged)
}

fn read(
    archive: &Archive,
    chosen: &Chosen,
    from: &BTreeMap<TopicPartition, u64>,
    skip: bool,
) -> Result<(Logs, Skipped)> {
    let (mut logs, mut skipped): (Logs, Skipped) = (from.keys().map(|at| (*at, Vec::new())).collect(), Vec::new());
    let mut next: BTreeMap<_, _> = from.iter().map(|(at, from)| (*at, chosen.spans[at].start.max(*from))).collect();
    let mut parts = archive.records(chosen, from, skip);
    while let Some(part) = block_on(parts.next()) {
        let (at, offsets) = match part? {
            Part::Piece(piece) => {
                assert_eq!(piece.infos.iter().map(|info| info.len).sum::<usize>(), piece.batches.len());
                logs.get_mut(&piece.at).unwrap().extend_from_slice(&piece.batches);
                (piece.at, piece.from..piece.infos.last().unwrap().header.next_offset())
            }
            Part::Skipped { at, base, end, .. } => {
                skipped.push((at, base..end));
                (at, base..end)
            }
        };
        assert_eq!(next.insert(at, offsets.end), Some(offsets.start), "the parts of {at} follow each other");
    }
    assert!(next.iter().all(|(at, end)| *end == chosen.spans[at].end), "{next:?}");
    Ok((logs, skipped))
}

/// All findings, with the harmless ones last.
fn verify(archive: &Archive, read_data: bool) -> Vec<Damage> {
    let found = block_on(archive.verify(read_data, &|_| {})).unwrap();
    [found.damage, found.harmless].concat()
}

fn expire(archive: &Archive, keep_ms: u64) -> Result<Expired> {
    block_on(archive.expire(&Expiry { keep_ms, is_dry_run: false, lock_until_ms: None }, &|_| {}))
}

fn flip(store: &MemoryStore, name: &str, position: impl Fn(usize) -> usize) {
    let mut bytes = store.get(name).unwrap().to_vec();
    let position = position(bytes.len());
    bytes[position] ^= 4;
    store.put(name, bytes.into());
}

fn unreachable() -> StoreError {
    StoreError::Unreachable("no answer".to_owned())
}

/// The store takes so many changes, loses the answer to the next one, and is gone.
fn fail_after_changes(store: &MemoryStore, changes: u64) {
    let mut seen = 0;
    store.set_faults(move |op, _| {
        let was_gone = seen > changes;
        seen += u64::from(matches!(op, Op::Create | Op::Delete));
        if was_gone {
            Some(Fault::Before(unreachable()))
        } else {
            (seen > changes).then(|| Fault::After(unreachable()))
        }
    });
}

#[track_caller]
fn assert_not_in_backup<T: std::fmt::Debug>(result: Result<T>, words: &str) {
    assert!(matches!(&result, Err(ArchiveError::NotInBackup(text)) if text.contains(words)), "{result:?}");
}
