//! Pins, which keep single cuts from expiring, and the floor, below which all other cuts have expired.
//!
//! Expiry writes the floor and then reads the pins. Whoever pins writes the pin and then reads the floor. So one of them always sees the
//! other: either the cut is kept, or the pin is refused. A refused pin stays in the store, but gets no witness unless its cut is whole.

use crate::completion::Completion;
use crate::error::{ArchiveError, Result};
use crate::history::{Archive, decode};
use crate::limits::{PIN_NAME_BYTES_MAX, SMALL_OBJECT_BYTES_MAX};
use crate::names::last_part;
use crate::pb;
use crate::state::State;
use crate::store::Entry;
use crate::witnesses::Pinning;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

#[derive(Debug, Clone, PartialEq)]
pub struct Pinned {
    pub pin: pb::Pin,
    /// Since 1970, by the store's clock.
    pub created_ms: u64,
}

pub fn check_pin_name(name: &str) -> Result<()> {
    let has_plain_characters = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if has_plain_characters && (1..=PIN_NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with('.') {
        return Ok(());
    }
    let shown: String = name.chars().take(PIN_NAME_BYTES_MAX + 1).collect();
    Err(ArchiveError::Invalid(format!(
        "the name of the pin is {shown:?}, allowed: 1 to {PIN_NAME_BYTES_MAX} letters, digits, dots, dashes and underscores, \
         and no dot at the beginning"
    )))
}

impl Archive {
    /// The first cut of the window.
    pub async fn floor(&self) -> Result<u64> {
        Ok(self.floors().await?.last().map_or(1, |(cut, _)| *cut))
    }

    /// Once this has succeeded, no expiry deletes what the cut needs. Pinning the same cut again does not renew the pin.
    /// A pin without a hash gets that of the cut that the store has now.
    pub async fn pin(&self, pin: &pb::Pin) -> Result<()> {
        let stored = self.write_pin(pin).await?;
        if stored.lasts_ms == 0 { self.write_witness(&stored).await } else { Ok(()) }
    }

    /// Finishes what an earlier attempt at a lasting pin has left under this name. False if that is nothing, and true only once a
    /// witness keeps the cut. Fails like [`Archive::pin`] if the cut has expired or was replaced, or only a damaged pin is left.
    pub async fn finish_pin(&self, name: &str) -> Result<bool> {
        let Some(pinning) = self.find_pinning(name).await? else { return Ok(false) };
        self.replacement(&pinning).await?.map_or(Ok(()), Err)?;
        let Pinning { pin, witnesses, .. } = pinning;
        match pin {
            Ok(pin) if !witnesses.contains_key(&pin.cut) => self.pin(&pin).await.map(|()| true),
            Err(damage) if witnesses.is_empty() => Err(damage),
            _ => Ok(true),
        }
    }

    /// Returns the pin that the store has.
    async fn write_pin(&self, pin: &pb::Pin) -> Result<pb::Pin> {
        check_pin_name(&pin.name)?;
        let name = self.names().pin(&pin.name);
        if let Some(existing) = self.read_pin(&pin.name).await? {
            return self.confirm_pin(pin, &existing).await.map(|()| existing);
        }
        // A new pin would end the protection that the witness of a lost one still gives.
        let witnesses = self.witnesses().await?.remove(&pin.name).unwrap_or_default();
        if let Some(cut) = witnesses.keys().copied().find(|cut| *cut != pin.cut) {
            return Err(taken(&pb::Pin { cut, ..pin.clone() }));
        }
        if let Some(witness) = witnesses.get(&pin.cut) {
            self.replacement_by_witness(&witness.name).await?.map_or(Ok(()), Err)?;
        }
        // Brokers cannot take a pin back, so they leave none behind that is certain to be refused.
        self.check_kept(pin).await?;
        let object = match self.encode_pin(pin).await {
            Ok(object) => object,
            Err(error) if error.is_missing() => {
                return Err(ArchiveError::NotInBackup(format!("the backup has no cut {}", pin.cut)));
            }
            Err(error) => return Err(error),
        };
        self.create_if_absent(&name, &object).await?;
        let stored = self.read_pin(&pin.name).await?.ok_or(ArchiveError::Missing { object: name })?;
        if stored.cut != pin.cut {
            return Err(taken(&stored));
        }
        self.check_kept(pin).await.map(|()| stored)
    }

    async fn encode_pin(&self, pin: &pb::Pin) -> Result<Bytes> {
        let hash = Bytes::copy_from_slice(&self.read_cut_or_spare(pin.cut).await?.hash);
        let pin = pb::Pin { hash: pin.hash.clone().or(Some(hash)), ..pin.clone() };
        self.encode(&self.names().pin(&pin.name), self.host().random(), &pin, SMALL_OBJECT_BYTES_MAX)
    }

    /// A pin that is there already may be that of an attempt which has lost the race with an expiry. Then its cut is gone, or about to go.
    async fn confirm_pin(&self, pin: &pb::Pin, existing: &pb::Pin) -> Result<()> {
        if existing.cut != pin.cut {
            return Err(taken(existing));
        }
        let object = self.names().pin(&pin.name);
        self.replacement_by_pin(&object, existing).await?.map_or(Ok(()), Err)?;
        let entry = self.describe(&object).await?;
        let is_kept = if existing.lasts_ms > 0 || existing.hash.is_none() {
            self.is_older_than_floors(pin.cut, &entry).await?
        } else {
            let witnesses = self.witnesses().await?.remove(&pin.name).unwrap_or_default();
            let own = Pinning { name: pin.name.clone(), pin: Ok(existing.clone()), entry: Some(entry), witnesses };
            pin.cut >= self.floor().await? || self.has_kept(&own, pin.cut).await?
        };
        if is_kept { Ok(()) } else { self.check_kept(pin).await }
    }

    async fn is_older_than_floors(&self, cut: u64, pin: &Entry) -> Result<bool> {
        Ok(self.floors().await?.iter().all(|(floor, entry)| *floor <= cut || entry.created_ms > pin.created_ms))
    }

    /// Whether a lasting pin has kept this cut, which is below the floor. One without a witness may have been refused. If it is older
    /// than the floors, the expiry that may have missed it has ended, and what is left of the cut tells.
    async fn has_kept(&self, pinning: &Pinning, cut: u64) -> Result<bool> {
        if pinning.witnesses.contains_key(&cut) {
            return Ok(true);
        }
        let (Ok(pin), Some(entry)) = (&pinning.pin, &pinning.entry) else { return Ok(false) };
        if pin.cut != cut || pin.lasts_ms > 0 {
            return Ok(false);
        }
        // Release 0.3 writes neither hashes nor witnesses.
        Ok(pin.hash.is_none() || (self.is_older_than_floors(cut, entry).await? && Box::pin(self.is_whole(cut)).await?))
    }

    /// Each name with the cut that it leads to.
    pub async fn pins(&self) -> Result<Vec<Pinned>> {
        let mut pins = Vec::new();
        for pinning in self.pinnings().await? {
            let leading = self.leading_cut(&pinning).await?;
            let Pinning { name, pin, entry, mut witnesses } = pinning;
            let is_own = |cut: u64| entry.is_some() && pin.as_ref().is_ok_and(|pin| pin.cut == cut);
            let (pin, entry) =
                match leading.and_then(|cut| witnesses.remove_entry(&cut)).filter(|(cut, _)| !is_own(*cut)) {
                    Some((cut, witness)) => (pb::Pin { name, cut, lasts_ms: 0, hash: None }, Some(witness)),
                    None => (pin?, entry),
                };
            pins.extend(entry.map(|entry| Pinned { pin, created_ms: entry.created_ms }));
        }
        Ok(pins)
    }

    /// Includes the pins that are damaged or lost.
    pub async fn pin_names(&self) -> Result<Vec<String>> {
        let mut names: BTreeSet<String> = self.witnesses().await?.into_keys().collect();
        let entries = self.pin_entries().await?;
        names.extend(entries.iter().map(|entry| last_part(&entry.name).to_owned()));
        Ok(names.into_iter().collect())
    }

    /// The last cut that a restore of this state reads. It may have no uploads, and only show that none will come.
    pub async fn completed_by(&self, state: &State, newest: u64) -> Result<u64> {
        let mut completion = Completion::new(state);
        self.complete(&mut completion, newest).await?.map_or(Ok(completion.last()), Err)
    }

    /// Writes a pin that takes over from one which is about to lapse. The floor may have passed its cut, so it promises nothing by itself.
    pub async fn renew_pin(&self, pin: &pb::Pin) -> Result<()> {
        assert!(pin.lasts_ms > 0, "a lasting pin would vouch for its cut");
        check_pin_name(&pin.name)?;
        let object = self.encode_pin(pin).await?;
        self.create_if_absent(&self.names().pin(&pin.name), &object).await.map(drop)
    }

    /// Whether the cut has left the window, and no pin names it.
    pub async fn has_expired(&self, cut: u64) -> Result<bool> {
        Ok(cut < self.floor().await? && self.pins().await?.iter().all(|pinned| pinned.pin.cut != cut))
    }

    /// Also true for a pin that is damaged or lost.
    pub async fn has_pin(&self, name: &str) -> Result<bool> {
        Ok(self.pin_names().await?.iter().any(|known| known == name))
    }

    /// Also removes a pin that is damaged or lost.
    pub async fn unpin(&self, name: &str) -> Result<()> {
        check_pin_name(name)?;
        let cuts = match self.find_pinning(name).await {
            Err(ArchiveError::WrongKey { .. } | ArchiveError::UnknownVersion { .. }) => BTreeSet::new(),
            found => found?.map(|pinning| pinning.lasting_cuts()).unwrap_or_default(),
        };
        // They come first, since an attempt that is repeated after the deletion no longer knows the cuts.
        for cut in cuts {
            match self.write_release(name, cut).await {
                // The right to delete is enough to unpin. If the name is used again, a reader that sees both cuts asks which is meant.
                Err(ArchiveError::Refused(_)) => break,
                outcome => outcome?,
            }
        }
        let object = self.names().pin(name);
        let had_witness = self.delete_witnesses(name).await?;
        match self.describe(&object).await {
            Ok(_) => self.delete(&object).await?,
            Err(error) if error.is_missing() => return if had_witness { Ok(()) } else { Err(no_pin(name)) },
            Err(error) => return Err(error),
        }
        // An expiry may have written one meanwhile.
        self.delete_witnesses(name).await.map(drop)
    }

    pub(crate) async fn pin_entries(&self) -> Result<Vec<Entry>> {
        let mut entries = self.list(&self.names().pins()).await?.objects;
        entries.retain(|entry| check_pin_name(last_part(&entry.name)).is_ok());
        Ok(entries)
    }

    pub async fn read_pin(&self, name: &str) -> Result<Option<pb::Pin>> {
        let object = self.names().pin(name);
        match self.fetch(&object, SMALL_OBJECT_BYTES_MAX).await {
            Ok(fetched) => Ok(Some(pb::Pin { name: name.to_owned(), ..decode(&object, &fetched.contents)? })),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// The floors that are stored, lowest first. Only their names count.
    pub(crate) async fn floors(&self) -> Result<Vec<(u64, Entry)>> {
        let entries = self.list(&self.names().floors()).await?.objects;
        let floor = |entry: Entry| {
            let cut = last_part(&entry.name).parse::<u64>().ok().filter(|cut| (1..=i64::MAX as u64).contains(cut))?;
            (self.names().floor(cut) == entry.name).then_some((cut, entry))
        };
        let mut floors: Vec<(u64, Entry)> = entries.into_iter().filter_map(floor).collect();
        floors.sort_by_key(|(cut, _)| *cut);
        Ok(floors)
    }

    pub(crate) async fn write_floor(&self, cut: u64) -> Result<()> {
        let name = self.names().floor(cut);
        self.create_if_absent(&name, &self.wrap(&name, self.host().random(), &[])).await.map(drop)
    }

    /// A cut below the floor is still there if a lasting pin has kept it. The pin of a restore proves nothing: it may have lapsed, or
    /// have lost the race with an expiry, and its broker cannot take it back.
    fn check_kept<'a>(&'a self, pin: &'a pb::Pin) -> BoxFuture<'a, Result<()>> {
        // Boxed, so that it is compiled once.
        Box::pin(self.check_kept_unboxed(pin))
    }

    async fn check_kept_unboxed(&self, pin: &pb::Pin) -> Result<()> {
        let floor = self.floor().await?;
        if pin.cut >= floor {
            return Ok(());
        }
        for other in self.pinnings().await? {
            if other.name == pin.name || !other.lasting_cuts().contains(&pin.cut) {
                continue;
            }
            // A restore finds out by itself if objects are missing, and must not wait for a witness that a copy has never got.
            if pin.lasts_ms > 0 || self.has_kept(&other, pin.cut).await? {
                return Ok(());
            }
        }
        Err(ArchiveError::NotInBackup(format!("cut {} has expired; the window begins at cut {floor}", pin.cut)))
    }
}

fn taken(pin: &pb::Pin) -> ArchiveError {
    ArchiveError::Conflict(format!("there is a pin {} already, for cut {}", pin.name, pin.cut))
}

pub(crate) fn no_pin(name: &str) -> ArchiveError {
    ArchiveError::NotInBackup(format!("the backup has no pin {name}"))
}
