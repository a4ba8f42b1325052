//! Copies a history to another store, once or continuously. Objects stay as they are, so the same keys open them.
//!
//! Each cut is written after everything that it needs, and a pin after its cut. So the copy is a usable archive at every moment, and its
//! newest cut tells where to continue. Nothing is deleted, and only the first floor is copied: the copy has a window of its own, which no
//! expiry of the source can shorten. Its own expiry spares a cut only once the pin has arrived, so what that cut lacks then is copied again.
//!
//! The pin of a [`Rival`] is written before any cut after its own, so that an unfinished copy does not offer those as undisputed. One that
//! disputes its own cut and those before is the only pin that precedes its cut. Its witness still follows.

use crate::calls::concurrently;
use crate::chain::Link;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{FINDINGS_MAX, OBJECT_BYTES_MAX, PACKS_IN_FLIGHT};
use crate::names::{Kind, Original, last_part};
use crate::pb;
use crate::rivals::Rival;
use crate::stand_ins::COPIES;
use crate::store::Store;
use crate::walk::{Amount, OnProgress, Step, Subject, Walk};
use bytes::Bytes;
use futures_util::future::FutureExt;
use futures_util::stream::{BoxStream, StreamExt};
use protocol::ids::TopicPartition;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// What one pass has done.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copied {
    /// The newest cut that the copy has.
    pub newest: Option<u64>,
    pub cuts: u64,
    pub copied: Amount,
    /// Of the source. What is left of a damaged object is copied.
    pub damage: Vec<String>,
}

impl Copied {
    fn note(&mut self, damage: &ArchiveError) {
        let text = damage.to_string();
        if self.damage.len() < FINDINGS_MAX && !self.damage.contains(&text) {
            self.damage.push(text);
        }
    }

    fn add(&mut self, outcome: Outcome) {
        outcome.written.into_iter().for_each(|bytes| self.copied.count(bytes));
        outcome.damage.iter().for_each(|damage| self.note(damage));
    }
}

pub struct Copier {
    stores: Stores,
    /// Where the last pass has ended, unless it has failed.
    position: Option<Position>,
    /// The objects of pins and witnesses that need no more attention.
    pins: BTreeSet<String>,
    /// Whether the copy has had the history's first object. If that is gone, the copy may be on a share that is unmounted.
    has_begun: bool,
    /// The maps up to this cut are copied.
    mapped: u64,
}

impl fmt::Debug for Copier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "copier of history {}", self.stores.from.id())
    }
}

struct Position {
    walk: Walk,
    /// The first cut of the window that is still to be copied.
    next: u64,
}

impl Archive {
    pub fn copier(&self, to: Arc<dyn Store>) -> Copier {
        let stores = Stores { from: self.clone(), to: self.in_store(to) };
        Copier { stores, position: None, pins: BTreeSet::new(), has_begun: false, mapped: 0 }
    }
}

impl Copier {
    /// Copies everything up to the newest cut. To follow a backup, call it again, also after an error: it reads only what is new.
    pub async fn catch_up(&mut self, progress: OnProgress<'_>) -> Result<Copied> {
        let mut copied = Copied::default();
        let outcome = self.pass(&mut copied, progress).await;
        let Err(mut error) = outcome else { return Ok(copied) };
        // The next pass may begin after this damage, and would never tell of it.
        if let ArchiveError::Unreachable(text) | ArchiveError::Refused(text) = &mut error
            && let Some(damage) = copied.damage.first()
        {
            *text = format!("{text}. Verify the copy once it is finished, because the source has damage: {damage}");
        }
        Err(error)
    }

    async fn pass(&mut self, copied: &mut Copied, progress: OnProgress<'_>) -> Result<()> {
        let position = self.position.take();
        if self.has_begun && !self.stores.to.is_present(0).await? {
            return Err(ArchiveError::Refused(format!("the copy no longer has history {}", self.stores.to.id())));
        }
        // A store that has failed over may have lost its newest objects.
        let has_last = match position.as_ref().map(|position| position.next - 1) {
            Some(last) => self.stores.to.is_present(last).await?,
            None => false,
        };
        if !has_last {
            self.pins.clear();
        }
        let position = position.filter(|_| has_last);
        let mut pins = self.new_pins(copied).await?;
        let stores = &self.stores;
        let newest = stores.from.newest_cut().await?.unwrap_or(0);
        let mut position = match position.and_then(|mut position| position.walk.extend(newest).then_some(position)) {
            Some(position) if pins.is_empty() && newest + 1 == position.next => position,
            Some(position) => {
                stores.expect_same_cut(newest.min(position.next - 1)).await?;
                position
            }
            None => match stores.begin(newest, copied).await? {
                Some(position) => position,
                None => return Ok(()),
            },
        };
        self.has_begun = true;
        for pin in &pins {
            stores.copy_pinned(pin.cut, copied).await?;
        }
        for pin in pins.iter().filter(|pin| pin.rival.is_some_and(|rival| rival.last_own < pin.cut)) {
            if let Some(name) = pin.objects.first() {
                copied.add(stores.copy_object(name).await?);
            }
        }
        let first = position.next;
        while let Some(cuts) = stores.copy_needs(&mut position.walk, Some(position.next), copied).await? {
            for link in cuts {
                let number = *link.numbers.start();
                while let Some(index) = pins.iter().position(|pin| pin.rival.is_some() && pin.cut < number) {
                    let pin = pins.remove(index);
                    stores.copy_pin(&pin, copied).await?;
                    self.pins.extend(pin.objects);
                }
                stores.copy_cut(&link, copied).await?;
                position.next = position.next.max(link.numbers.end() + 1);
            }
            progress(copied.copied.progress(position.next - first, (newest + 1).saturating_sub(first)));
        }
        for pin in pins {
            stores.copy_pin(&pin, copied).await?;
            self.pins.extend(pin.objects);
        }
        if self.mapped < position.walk.mapped {
            stores.copy_maps(self.mapped + 1..=position.walk.mapped, copied).await?;
            self.mapped = position.walk.mapped;
        }
        copied.newest = Some(position.next - 1);
        self.position = Some(position);
        Ok(())
    }

    /// The lasting pins that the copy lacks. The others belong to restores from the source.
    async fn new_pins(&mut self, copied: &mut Copied) -> Result<Vec<NewPin>> {
        let (from, mut pins) = (&self.stores.from, Vec::new());
        let mut names = from.witnesses().await?;
        for entry in from.pin_entries().await? {
            names.entry(last_part(&entry.name).to_owned()).or_default();
        }
        for (name, witnesses) in names {
            let own = from.names().pin(&name);
            if self.pins.contains(&own) && witnesses.values().all(|witness| self.pins.contains(&witness.name)) {
                continue;
            }
            let mut settled: BTreeSet<String> = witnesses.values().map(|witness| witness.name.clone()).collect();
            settled.insert(own.clone());
            let Some(pinning) = from.pinning(name, None, witnesses).await? else { continue };
            pinning.pin.as_ref().err().into_iter().for_each(|damage| copied.note(damage));
            if let Some(damage) = from.replacement(&pinning).await? {
                copied.note(&damage);
            }
            for cut in pinning.lasting_cuts() {
                let mut objects =
                    Vec::from_iter(pinning.pin.as_ref().is_ok_and(|pin| pin.cut == cut).then(|| own.clone()));
                objects.extend(pinning.witnesses.get(&cut).map(|witness| witness.name.clone()));
                // The pin of a rival may have preceded its cut, and the copy's expiry may have added the witness.
                let rival = Rival::of_pin(&pinning.name);
                let mut is_copied = rival.is_none() || self.stores.to.is_present(cut).await?;
                for name in &objects {
                    is_copied &= self.stores.is_copied(name).await?;
                }
                if !is_copied {
                    settled.retain(|name| !objects.contains(name));
                    let released = from.releases(&pinning.name).await?;
                    pins.push(NewPin { cut, rival, released, objects });
                }
            }
            self.pins.extend(settled);
        }
        Ok(pins)
    }
}

/// A pinned cut, with the releases of its name.
struct NewPin {
    cut: u64,
    rival: Option<Rival>,
    released: Vec<String>,
    /// Its pin and then its witness.
    objects: Vec<String>,
}

struct Stores {
    from: Archive,
    to: Archive,
}

#[derive(Default)]
struct Outcome {
    /// The sizes of the object and its stand-ins, unless the copy had them.
    written: Vec<u64>,
    damage: Option<ArchiveError>,
}

/// An object that steps name.
struct Named<'a> {
    reference: &'a pb::ObjectRef,
    /// Empty unless it is a pack.
    places: Vec<(TopicPartition, pb::Place)>,
    is_needed: bool,
}

impl Stores {
    /// Finds out where the copy ends. None if there is no cut to copy.
    async fn begin(&self, newest: u64, copied: &mut Copied) -> Result<Option<Position>> {
        let names = self.from.names();
        let history = self.from.fetch(&names.history(), OBJECT_BYTES_MAX).await?.object;
        if !self.is_copied(&names.history()).await? {
            copied.copied.count(history.len() as u64);
        }
        self.to.write_object(&names.history(), &history).await?;
        let (floor, own_floor) = (self.from.floor().await?, self.to.floor().await?);
        let Some(done) = self.to.newest_cut().await?.filter(|done| *done >= own_floor) else {
            let first = floor.max(own_floor);
            if newest < first {
                return Ok(None);
            }
            // The cuts before the floor are written first, and must not pass for a window.
            if floor > own_floor {
                copied.add(self.copy_object(&names.floor(floor)).await?);
                self.to.write_floor(floor).await?;
            }
            return Ok(Some(Position { walk: Walk::begin(&self.from, first..=newest, 0).await?, next: first }));
        };
        let conflict = |why: String| Err(ArchiveError::Conflict(format!("the copy ends at cut {done}, {why}")));
        if done > newest {
            return conflict(format!("but the source at cut {newest}"));
        }
        if done + 1 < floor {
            return conflict(format!("and the source has expired the cuts before {floor}; copy to an empty place"));
        }
        self.expect_same_cut(done).await?;
        Ok(Some(Position { walk: Walk::begin(&self.from, done.max(floor)..=newest, done).await?, next: done + 1 }))
    }

    /// A source that has lost its newest cuts gets others with their numbers. Its later cuts and pins do not fit the copy.
    async fn expect_same_cut(&self, number: u64) -> Result<()> {
        let (ours, theirs) = (tolerate(self.to.read_cut(number).await)?, tolerate(self.from.read_cut(number).await)?);
        if ours.is_ok_and(|ours| theirs.is_ok_and(|theirs| ours.hash != theirs.hash)) {
            return Err(ArchiveError::Conflict(format!(
                "the copy has cut {number}, and the source has another cut with this number; copy to an empty place"
            )));
        }
        Ok(())
    }

    /// Copies what a pinned cut needs from before the copy's window.
    async fn copy_pinned(&self, cut: u64, copied: &mut Copied) -> Result<()> {
        let floor = self.to.floor().await?;
        if cut >= floor {
            return Ok(());
        }
        let (needed, damage) = self.from.cuts_of_pin(cut, floor - 1).await?;
        let mut walk = Walk::begin(&self.from, needed.clone(), 0).await?;
        while let Some(cuts) = self.copy_needs(&mut walk, None, copied).await? {
            for link in cuts {
                self.copy_cut(&link, copied).await?;
            }
        }
        // It has the spare of the last one, unless release 0.3 has expired it.
        if needed.end() + 1 < floor {
            let outcome = self.copy_object(&self.from.names().cut(needed.end() + 1)).await?;
            copied.add(Outcome { damage: None, ..outcome });
        }
        self.from.confirm_damage(needed, floor - 1, damage).await
    }

    /// Like whoever pins, it reads the floor after writing the pin. The witness comes last, so a pass that fails in between is repeated.
    async fn copy_pin(&self, pin: &NewPin, copied: &mut Copied) -> Result<()> {
        for name in &pin.released {
            copied.add(self.copy_object(name).await?);
        }
        let mut is_kept = false;
        for name in &pin.objects {
            let outcome = self.copy_object(name).await?;
            // A pin that the copy had already may be for an earlier use of the name. Then only the witness keeps this cut.
            let is_new = !outcome.written.is_empty();
            copied.add(outcome);
            if !is_kept {
                self.copy_pinned(pin.cut, copied).await?;
            }
            is_kept |= is_new;
        }
        Ok(())
    }

    /// Copies what the next few steps need, and returns the cuts among them, which can then be written. `window` is the cut that they are
    /// copied for, unless a pin keeps them.
    async fn copy_needs(&self, walk: &mut Walk, window: Option<u64>, copied: &mut Copied) -> Result<Option<Vec<Link>>> {
        let steps = walk.next_steps().await?;
        if steps.is_empty() {
            return Ok(None);
        }
        let (mut is_damaged, mut outcomes) = (false, self.copy_named(&steps));
        while let Some(outcome) = outcomes.next().await {
            let outcome = outcome?;
            is_damaged |= outcome.damage.is_some();
            copied.add(outcome);
        }
        drop(outcomes);
        let mut cuts = Vec::new();
        for step in steps {
            if let Subject::Cut(cut) = step.subject {
                is_damaged |= cut.link.cut.is_err() || cut.link.flaw.is_some();
                cuts.push(cut.link);
            }
        }
        if let Some(cut) = window.filter(|_| is_damaged)
            && self.from.floor().await? > cut
        {
            return Err(ArchiveError::Conflict(format!("cut {cut} has expired while it was copied; copy again")));
        }
        Ok(Some(cuts))
    }

    async fn copy_cut(&self, link: &Link, copied: &mut Copied) -> Result<()> {
        let name = self.from.names().cut(*link.numbers.start());
        let written = match &link.object {
            Some(object) => Vec::from_iter(self.write(&name, object).await?),
            None => {
                let stand_ins = self.copy_stand_ins(&Original::cut(*link.numbers.start()), usize::MAX).await?.1;
                [stand_ins, self.copy_object(&name).await?.written].concat()
            }
        };
        copied.cuts += u64::from(!written.is_empty());
        copied.add(Outcome {
            written,
            damage: link.fork.as_ref().or(link.cut.as_ref().err()).or(link.flaw.as_ref()).cloned(),
        });
        Ok(())
    }

    /// Copies the maps that end at these cuts. They are not checked, since nothing depends on them.
    async fn copy_maps(&self, cuts: RangeInclusive<u64>, copied: &mut Copied) -> Result<()> {
        for map in self.from.list_maps(cuts).await? {
            let name = &map.entry.name;
            if self.is_copied(name).await? || !self.to.is_present(map.round).await? {
                continue;
            }
            let object = match self.from.read_object(name, OBJECT_BYTES_MAX).await {
                Ok(object) => object,
                Err(error @ ArchiveError::Unreachable(_)) => return Err(error),
                // `verify` warns that the copy lacks it.
                Err(_) => continue,
            };
            if self.to.create_if_absent(name, &object).await? {
                copied.copied.count(object.len() as u64);
            }
        }
        Ok(())
    }

    /// Copies the packs, indexes and catalogs that the steps name.
    fn copy_named<'a>(&'a self, steps: &'a [Step]) -> BoxStream<'a, Result<Outcome>> {
        let mut objects: BTreeMap<String, Named<'a>> = BTreeMap::new();
        for step in steps {
            let own = match &step.subject {
                Subject::Index(index) => Some((Kind::Index, &index.sealed.index)),
                Subject::Cut(cut) => cut.catalog.as_ref().map(|catalog| (Kind::Catalog, catalog)),
            };
            let places = step
                .needs
                .iter()
                .filter_map(|need| Some(((Kind::Pack, need.pack()?), Some((need.at, need.place.clone().ok()?)))));
            for ((kind, reference), place) in places.chain(own.map(|own| (own, None))) {
                let new = Named { reference, places: Vec::new(), is_needed: false };
                let named = objects.entry(self.from.name_of(kind, reference)).or_insert(new);
                named.is_needed |= step.is_needed();
                named.places.extend(place);
            }
        }
        let copies = objects.into_iter().map(|(name, named)| self.copy_with_stand_ins(name, named).boxed()).collect();
        concurrently(copies, PACKS_IN_FLIGHT)
    }

    /// The object itself is written last, because a copy that has it is not looked at again. Damage that is mended does not count.
    async fn copy_with_stand_ins(&self, name: String, named: Named<'_>) -> Result<Outcome> {
        let (Named { reference, places, is_needed }, mut written) = (named, Vec::new());
        if self.is_copied(&name).await? {
            return Ok(Outcome::default());
        }
        let (object, mut damage) = self.read(&name, (!places.is_empty()).then_some(reference)).await?;
        if places.is_empty() {
            let wanted = COPIES - usize::from(damage.is_none());
            let (found, sizes) = self.copy_stand_ins(&Original::whole(reference), wanted).await?;
            (damage, written) = (damage.filter(|_| found < wanted), sizes);
        } else if damage.is_some() {
            let mended = self.from.mended_places(reference).await?;
            for (position, _) in &mended {
                written.extend(self.copy_stand_ins(&Original::place(reference, *position), 1).await?.1);
            }
            if !mended.is_empty() && self.from.check_places(reference, &places, true).await?.1.is_empty() {
                damage = None;
            }
        }
        if let Some(object) = object {
            written.extend(self.write(&name, &object).await?);
        }
        Ok(Outcome { written, damage: damage.filter(|_| is_needed) })
    }

    /// Returns how many the source has, and the sizes of those that the copy lacked.
    async fn copy_stand_ins(&self, of: &Original, wanted: usize) -> Result<(usize, Vec<u64>)> {
        let (found, mut written) = (self.from.stand_ins(of, wanted).await?, Vec::new());
        for (name, _) in &found {
            written.extend(self.copy_object(name).await?.written);
        }
        Ok((found.len(), written))
    }

    async fn copy_object(&self, name: &str) -> Result<Outcome> {
        if self.is_copied(name).await? {
            return Ok(Outcome::default());
        }
        let (object, damage) = self.read(name, None).await?;
        let written = match &object {
            Some(object) => self.write(name, object).await?,
            None => None,
        };
        Ok(Outcome { written: Vec::from_iter(written), damage })
    }

    /// The object is checked on the way, so that no damage is added that the source does not have.
    async fn read(&self, name: &str, pack: Option<&pb::ObjectRef>) -> Result<(Option<Bytes>, Option<ArchiveError>)> {
        let read = match pack {
            Some(pack) => self.from.inspect(pack).await.map(|inspected| (inspected.object, inspected.flaw)),
            None => self.from.fetch(name, OBJECT_BYTES_MAX).await.map(|fetched| (fetched.object, None)),
        };
        Ok(match tolerate(read)? {
            Ok((object, flaw)) => (Some(object), flaw),
            Err(damage) => (tolerate(self.from.read_object(name, OBJECT_BYTES_MAX).await)?.ok(), Some(damage)),
        })
    }

    /// Returns the size, unless the copy had the object.
    async fn write(&self, name: &str, object: &Bytes) -> Result<Option<u64>> {
        if self.to.create_if_absent(name, object).await? {
            return Ok(Some(object.len() as u64));
        }
        self.to.write_object(name, object).await?;
        Ok(None)
    }

    async fn is_copied(&self, name: &str) -> Result<bool> {
        Ok(tolerate(self.to.describe(name).await)?.is_ok())
    }
}
