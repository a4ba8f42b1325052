//! The store: a bucket in memory, behind calls that take time, fail, stall, lose their answers, take effect late, and flip bits.
//!
//! Never: damages what is stored. Invariant: every call ends within [`PATIENCE_MS`], although its write may come later.

use super::cluster::Backed;
use super::mending::cut_number;
use super::tasks::Port;
use super::variations::Variation;
use crate::clock::wall;
use crate::laws::Law;
use crate::sometimes::Sometimes;
use crate::told::Who;
use archive::store::{Call, Entry, Listing, Store, StoreError};
use archive::testing::{MemoryStore, block_on};
use bytes::Bytes;
use futures_util::FutureExt;
use protocol::ids::{BrokerId, Millis};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// After this long, the store's client gives a call up.
const PATIENCE_MS: Millis = 3_000;
/// How much later a write that was given up may still take effect.
const LATE_MS: Millis = 9_000;
/// A map's table begins before this byte, and its sections after it.
const MAP_FRONT_BYTES: usize = 64;

#[derive(Debug)]
pub(super) struct Bucket {
    /// The objects. The laws read them here, without faults.
    pub(super) objects: Arc<MemoryStore>,
    pub(super) away_until: Millis,
    /// How far the store's clock is ahead.
    pub(super) ahead_ms: u64,
    /// How far it has been set back from there.
    pub(super) behind_ms: u64,
    /// What clients get instead of these objects, and how often they have.
    pub(super) damaged: BTreeMap<String, Option<Bytes>>,
    pub(super) damaged_reads: u64,
    /// All objects that they have found damaged.
    pub(super) found_damaged: BTreeSet<String>,
    /// The broker for which the next pack that it reads goes missing.
    pub(super) misses_next_pack: Option<BrokerId>,
    pub(super) is_full: bool,
    /// How many bits have been flipped, and how many listings were stale.
    pub(super) flips: u64,
    /// When each broker, or the operator, last got a wrong answer, and when none.
    pub(super) misled_at: BTreeMap<Option<BrokerId>, Millis>,
    pub(super) failed_at: BTreeMap<Option<BrokerId>, Millis>,
    /// Whether a broker has created an object since the last cut, which no cut can name yet.
    has_unnamed: bool,
}

impl Bucket {
    pub(super) fn new() -> Self {
        Self {
            objects: MemoryStore::new(),
            away_until: 0,
            ahead_ms: 0,
            behind_ms: 0,
            damaged: BTreeMap::new(),
            damaged_reads: 0,
            found_damaged: BTreeSet::new(),
            misses_next_pack: None,
            is_full: false,
            flips: 0,
            misled_at: BTreeMap::new(),
            failed_at: BTreeMap::new(),
            has_unnamed: false,
        }
    }

    pub(super) fn time(&self, now: Millis) -> u64 {
        wall(now).unsigned_abs() + self.ahead_ms - self.behind_ms
    }
}

/// What becomes of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fate {
    Answered,
    /// Like `Answered`, with one wrong bit if it is a read.
    Flipped,
    Failed,
    Unheard,
    AnswerLost,
    Late,
}

impl Backed {
    /// The fate of a call, and the time until it reaches the store.
    fn draw_fate(&mut self) -> (Fate, Millis) {
        let (rng, delay) = (&mut self.rng, self.plan.store_delay_ms);
        let delay = rng.between(1, delay);
        if self.world.now < self.bucket.away_until {
            return (*rng.one_of(&[Fate::Failed, Fate::Unheard]), delay);
        }
        if !self.world.faults || rng.below(1_000) >= self.plan.store_faults {
            return (Fate::Answered, delay);
        }
        let (class, fate, delay) = match rng.below(6) {
            0 => ("store stalled", Fate::Answered, rng.between(delay, PATIENCE_MS - self.plan.store_delay_ms)),
            1 => ("store flipped a bit", Fate::Flipped, delay),
            2 => ("store failed", Fate::Failed, delay),
            3 => ("store did not answer", Fate::Unheard, delay),
            4 => ("store's answer lost", Fate::AnswerLost, delay),
            _ => ("store acted late", Fate::Late, rng.between(PATIENCE_MS, PATIENCE_MS + LATE_MS)),
        };
        self.world.laws.tally.fault(class);
        (fate, delay)
    }
}

/// The store as one client reaches it.
#[derive(Debug, Clone)]
pub(super) struct Remote(pub(super) Port);

impl Remote {
    /// `act` gets the run, and whether to flip a bit.
    fn call<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Backed, bool) -> Result<T, StoreError> + Send + 'static,
    ) -> Call<'static, T> {
        let client = self.0.who.map(|who| who.id);
        let answer = self.0.ask(move |run, reply| {
            let (fate, delay) = run.draw_fate();
            if !matches!(fate, Fate::Answered | Fate::Flipped) {
                run.bucket.failed_at.insert(client, run.world.now);
            }
            let act = move |run: &mut Backed| {
                run.bucket.objects.set_time(run.bucket.time(run.world.now));
                let wrong = run.bucket.flips + run.bucket.damaged_reads;
                let outcome = act(run, fate == Fate::Flipped);
                if run.bucket.flips + run.bucket.damaged_reads != wrong {
                    run.bucket.misled_at.insert(client, run.world.now);
                }
                outcome
            };
            match fate {
                Fate::Answered | Fate::Flipped => run.after(delay, move |run| {
                    let (outcome, back) = (act(run), run.rng.between(1, run.plan.store_delay_ms));
                    run.after(back, move |_| drop(reply.send(outcome)));
                }),
                Fate::Failed => run.after(delay, move |_| drop(reply)),
                Fate::Unheard => run.after(PATIENCE_MS, move |_| drop(reply)),
                Fate::AnswerLost | Fate::Late => {
                    run.after(delay, move |run| drop(act(run)));
                    run.after(PATIENCE_MS, move |_| drop(reply));
                }
            }
        });
        answer.map(|answer| answer.unwrap_or_else(|| Err(StoreError::Unreachable("no answer".to_owned())))).boxed()
    }

    /// Only the operator may delete and lock.
    fn expect_operator(&self, name: &str) {
        if let Some(who) = self.0.who {
            let broken = Law::NothingNeededExpires.broken(format!("broker {} deletes or locks {name}", who.id));
            drop(self.0.with(move |run| run.check(Err(broken))));
        }
    }
}

pub(super) fn flipped(run: &mut Backed, flips: bool, bytes: Bytes) -> Bytes {
    if !flips || bytes.is_empty() {
        return bytes;
    }
    run.bucket.flips += 1;
    let (mut bytes, at) = (bytes.to_vec(), run.rng.below(bytes.len() as u64));
    bytes[usize::try_from(at).unwrap_or(0)] ^= 1 << run.rng.below(8);
    bytes.into()
}

impl Store for Remote {
    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> Call<'a, ()> {
        let (name, who) = (name.to_owned(), self.0.who);
        self.call(move |run, _| {
            if run.bucket.is_full && run.world.faults {
                run.laws.tally.fault("store full");
                run.laws
                    .cuts
                    .refused_restore_pins
                    .extend(name.split_once("/pins/restore-").map(|(_, id)| id.to_owned()));
                return Err(StoreError::Refused("the store is full".to_owned()));
            }
            if run.bucket.damaged.get(&name) == Some(&None) {
                run.bucket.damaged.remove(&name);
                run.bucket.objects.remove(&name);
                if let Some(number) = cut_number(&name) {
                    run.laws.cuts.forget_if_newest(number);
                }
            }
            let created = block_on(run.bucket.objects.create(&name, parts));
            run.created(who, &name, created.is_ok());
            created
        })
    }

    fn read<'a>(&'a self, name: &'a str, max_bytes: u64) -> Call<'a, Bytes> {
        let name = name.to_owned();
        self.call(move |run, flips| {
            let bytes = block_on(run.bucket.objects.read(&name, max_bytes))?;
            let bytes = run.damaged_object(&name)?.unwrap_or(bytes);
            Ok(flipped(run, flips, bytes))
        })
    }

    fn read_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> Call<'a, Bytes> {
        let (name, reader) = (name.to_owned(), self.0.who.map(|who| who.id));
        self.call(move |run, flips| {
            run.saw_if(name.contains("/maps/") && run.image().backup.running_restore().is_some(), Sometimes::MapRead);
            let from = usize::try_from(range.start).unwrap_or(usize::MAX);
            let bytes = block_on(run.bucket.objects.read_range(&name, range))?;
            let map = run.bucket.objects.get(&name).filter(|_| name.contains("/maps/") && from > MAP_FRONT_BYTES);
            run.saw_if(map.is_some_and(|map| from + bytes.len() < map.len()), Sometimes::MapSectionSkipped);
            run.lose_pack_if_due(reader, &name);
            let damaged = run.damaged_object(&name)?.filter(|_| !bytes.is_empty());
            let bytes = damaged.map(|whole| whole.slice(from..from + bytes.len())).unwrap_or(bytes);
            Ok(flipped(run, flips, bytes))
        })
    }

    fn describe<'a>(&'a self, name: &'a str) -> Call<'a, Entry> {
        let name = name.to_owned();
        self.call(move |run, _| run.damaged_object(&name).and_then(|_| block_on(run.bucket.objects.describe(&name))))
    }

    fn list<'a>(&'a self, folder: &'a str) -> Call<'a, Listing> {
        let folder = folder.to_owned();
        self.call(move |run, _| {
            let mut listing = block_on(run.bucket.objects.list(&folder))?;
            listing.objects.retain(|entry| run.bucket.damaged.get(&entry.name) != Some(&None));
            if run.world.faults && run.plan.has(Variation::StaleListings) && run.rng.chance(3) {
                let newest = listing.objects.iter().map(|entry| entry.created_ms).max();
                listing.objects.retain(|entry| Some(entry.created_ms) != newest);
                run.bucket.flips += 1;
                run.laws.tally.fault("store's listing stale");
            }
            Ok(listing)
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> Call<'a, ()> {
        self.expect_operator(name);
        let name = name.to_owned();
        self.call(move |run, _| {
            let deleted = block_on(run.bucket.objects.delete(&name));
            run.saw_if(deleted.is_err(), Sometimes::LockKeptObject);
            if deleted.is_ok() && name.contains("/notes/") {
                // No cut needs a note, so nothing has expired with it.
                run.bucket.damaged.remove(&name);
            } else if deleted.is_ok() {
                run.saw_if(run.bucket.has_unnamed, Sometimes::ExpiredDuringUpload);
                run.saw_if(run.image().backup.running_restore().is_some(), Sometimes::ExpiredDuringRestore);
                run.saw_if(run.bucket.ahead_ms > 0, Sometimes::ExpiredByWrongClock);
                run.bucket.damaged.remove(&name);
                run.laws.cuts.deleted.insert(name);
            }
            deleted
        })
    }

    fn lock<'a>(&'a self, name: &'a str, until_ms: u64) -> Call<'a, ()> {
        self.expect_operator(name);
        let name = name.to_owned();
        self.call(move |run, _| block_on(run.bucket.objects.lock(&name, until_ms)))
    }
}

impl Backed {
    /// None if the object is sound.
    fn damaged_object(&mut self, name: &str) -> Result<Option<Bytes>, StoreError> {
        let Some(found) = self.bucket.damaged.get(name).cloned() else { return Ok(None) };
        self.bucket.damaged_reads += 1;
        self.bucket.found_damaged.insert(name.to_owned());
        self.laws.tally.sometimes(Sometimes::DamagedObjectRead);
        found.map(Some).ok_or_else(|| StoreError::NotFound(name.to_owned()))
    }

    /// Somebody has tried to create an object.
    fn created(&mut self, by: Option<Who>, name: &str, is_new: bool) {
        let is_cut = name.contains("cuts/");
        if is_new && by.is_some() {
            self.bucket.has_unnamed = !is_cut;
        }
        if let Some((_, pin)) = name.split_once("/pins/").filter(|_| is_new) {
            let verdict = self.laws.pin_written(pin);
            self.check(verdict);
        }
        if !is_cut {
            return;
        }
        let archivist = self.image().backup.term().map(|term| term.broker);
        let is_former = by.is_some_and(|who| Some(who.id) != archivist);
        self.saw_if(is_former, Sometimes::FormerArchivistOfferedCut);
        if is_new {
            self.saw_if(by.is_some_and(|who| self.operator.has_new_key.contains(&who.id)), Sometimes::CutWithNewKey);
            let verdict = self.laws.cut_written(&mut self.world);
            self.check(verdict);
            let inexact = self.laws.cuts.newest().and_then(|state| state.head().inexact.as_ref());
            let is_inexact = inexact.is_some_and(|it| it.everything || (it.groups && !it.topic_ids.is_empty()));
            let is_hold_broken = std::mem::take(&mut self.operator.is_hold_broken);
            self.saw_if(is_hold_broken && is_inexact, Sometimes::BrokenHoldMadeCutInexact);
        }
    }
}
