//! Witnesses: a second object for each lasting pin, in another folder and with the cut in its name.
//!
//! A witness is written after its pin and removed before it, so one without a pin shows that the pin was lost.
//!
//! In a copy, and among the first versions of a bucket, a name that was used again has several cuts. So has one to which an intruder has
//! added a witness. Only `unpin` writes a *release*, where brokers may not, and a name leads past no cut that lacks one.

use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::SMALL_OBJECT_BYTES_MAX;
use crate::names::last_part;
use crate::pb;
use crate::pins::{check_pin_name, no_pin};
use crate::rows::time_text;
use crate::store::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// The witnesses of one name, by their cuts.
pub(crate) type Witnesses = BTreeMap<u64, Entry>;

/// All that the store has under the name of a pin.
#[derive(Debug)]
pub(crate) struct Pinning {
    pub(crate) name: String,
    /// An error is damage.
    pub(crate) pin: Result<pb::Pin>,
    /// The pin as it was listed.
    pub(crate) entry: Option<Entry>,
    pub(crate) witnesses: Witnesses,
}

impl Pinning {
    /// The cuts that stay until the name is unpinned.
    pub(crate) fn lasting_cuts(&self) -> BTreeSet<u64> {
        let own = self.pin.iter().filter(|pin| pin.lasts_ms == 0).map(|pin| pin.cut);
        own.chain(self.witnesses.keys().copied()).collect()
    }
}

impl Archive {
    /// By the names of their pins.
    pub(crate) async fn witnesses(&self) -> Result<BTreeMap<String, Witnesses>> {
        let mut all = BTreeMap::<String, Witnesses>::new();
        for entry in self.list(&self.names().witnesses()).await?.objects {
            if let Some((cut, name)) = last_part(&entry.name).split_once('-')
                && let Some(cut) = cut.parse::<u64>().ok().filter(|cut| (1..=i64::MAX as u64).contains(cut))
                && check_pin_name(name).is_ok()
                && self.names().witness(name, cut) == entry.name
            {
                all.entry(name.to_owned()).or_default().insert(cut, entry);
            }
        }
        Ok(all)
    }

    pub(crate) async fn write_witness(&self, pin: &pb::Pin) -> Result<()> {
        let name = self.names().witness(&pin.name, pin.cut);
        let object = self.encode(&name, self.host().random(), pin, SMALL_OBJECT_BYTES_MAX)?;
        self.create_if_absent(&name, &object).await.map(drop)
    }

    /// For a pin that was read a while ago, and may have been unpinned since.
    pub(crate) async fn add_witness(&self, pin: &pb::Pin) -> Result<()> {
        self.write_witness(pin).await?;
        if tolerate(self.read_pin(&pin.name).await)?.is_ok_and(|now| now.as_ref() != Some(pin)) {
            self.delete(&self.names().witness(&pin.name, pin.cut)).await?;
        }
        Ok(())
    }

    /// Returns whether the name had any.
    pub(crate) async fn delete_witnesses(&self, name: &str) -> Result<bool> {
        let witnesses = self.witnesses().await?.remove(name).unwrap_or_default();
        for witness in witnesses.values() {
            self.delete(&witness.name).await?;
        }
        Ok(!witnesses.is_empty())
    }

    /// One for each name that either folder lists.
    pub(crate) async fn pinnings(&self) -> Result<Vec<Pinning>> {
        let (mut witnesses, mut all) = (self.witnesses().await?, Vec::new());
        for entry in self.pin_entries().await? {
            let name = last_part(&entry.name).to_owned();
            let own = witnesses.remove(&name).unwrap_or_default();
            all.extend(self.pinning(name, Some(entry), own).await?);
        }
        for (name, own) in witnesses {
            all.extend(self.pinning(name, None, own).await?);
        }
        Ok(all)
    }

    /// None: it was unpinned since it was listed.
    pub(crate) async fn pinning(
        &self,
        name: String,
        entry: Option<Entry>,
        mut witnesses: Witnesses,
    ) -> Result<Option<Pinning>> {
        let pin = match (tolerate(self.read_pin(&name).await)?.transpose(), witnesses.last_key_value()) {
            (Some(pin), _) => pin,
            (None, Some((_, last))) if tolerate(self.describe(&last.name).await)?.is_ok() => {
                Err(ArchiveError::Missing { object: self.names().pin(&name) })
            }
            (None, _) => return Ok(None),
        };
        // Release 0.3 leaves the witness when it unpins, and then lets that cut expire. A broker cannot delete a cut.
        let earlier: Vec<u64> = witnesses.range(..pin.as_ref().map_or(0, |pin| pin.cut)).map(|(cut, _)| *cut).collect();
        for cut in earlier {
            if !self.is_present(cut).await? {
                witnesses.remove(&cut);
            }
        }
        Ok(Some(Pinning { name, pin, entry, witnesses }))
    }

    pub(crate) async fn find_pinning(&self, name: &str) -> Result<Option<Pinning>> {
        let witnesses = self.witnesses().await?.remove(name).unwrap_or_default();
        self.pinning(name.to_owned(), None, witnesses).await
    }

    /// The cut that a name keeps until it is unpinned. A pin that is damaged or lost, or whose cut was replaced, is an error.
    pub async fn lasting_cut(&self, name: &str) -> Result<Option<u64>> {
        let Some(pinning) = self.find_pinning(name).await? else { return Ok(None) };
        let cut = self.leading_cut(&pinning).await?;
        self.replacement(&pinning).await?.map_or(Ok(()), Err)?;
        pinning.pin.map(|_| cut)
    }

    /// Likewise, but a witness will do if the pin is damaged or lost.
    pub async fn witnessed_cut(&self, name: &str) -> Result<Option<u64>> {
        let Some(pinning) = self.find_pinning(name).await? else { return Ok(None) };
        let cut = self.leading_cut(&pinning).await?;
        self.replacement(&pinning).await?.map_or(Ok(cut), Err)
    }

    /// The objects that say from which cuts an operator has removed this name.
    pub(crate) async fn releases(&self, pin: &str) -> Result<Vec<String>> {
        let names = self.list(&self.names().releases()).await?.objects.into_iter().map(|entry| entry.name);
        Ok(names.filter(|name| last_part(name).split_once('-').is_some_and(|(_, of)| of == pin)).collect())
    }

    pub(crate) async fn write_release(&self, pin: &str, cut: u64) -> Result<()> {
        let name = self.names().release(pin, cut);
        self.create_if_absent(&name, &self.wrap(&name, self.host().random(), &[])).await.map(drop)
    }

    /// The first of its lasting cuts that was not released, or else the last.
    pub(crate) async fn leading_cut(&self, pinning: &Pinning) -> Result<Option<u64>> {
        let mut cuts = pinning.lasting_cuts();
        let last = cuts.pop_last();
        let releases = if cuts.is_empty() { Vec::new() } else { self.releases(&pinning.name).await? };
        Ok(cuts.into_iter().find(|cut| !releases.contains(&self.names().release(&pinning.name, *cut))).or(last))
    }

    /// The cut that was last pinned under a name, unless it was replaced.
    pub(crate) async fn pinned_cut(&self, name: &str, warnings: &mut Vec<String>) -> Result<u64> {
        let object = self.last_pin_object(name, warnings).await?;
        let pin = self.read_pin_object(&object).await?;
        let stored = self.read_cut_or_spare(pin.cut).await?;
        self.expect_pinned(&object, &pin, &stored.cut, stored.hash).await?;
        if pin.hash.is_none() {
            let time = time_text(stored.cut.time_ms);
            warnings.push(format!(
                "pin {name} is from release 0.3, and has only the number of its cut; check that {time} is the time that you expect"
            ));
        }
        Ok(pin.cut)
    }

    /// The pin or the witness that names that cut.
    async fn last_pin_object(&self, name: &str, warnings: &mut Vec<String>) -> Result<String> {
        check_pin_name(name)?;
        let pinning = self.find_pinning(name).await?.ok_or_else(|| no_pin(name))?;
        let leading = self.leading_cut(&pinning).await?;
        let Some(cut) = pinning.lasting_cuts().pop_last() else { return Ok(self.names().pin(name)) };
        let Pinning { pin, witnesses, .. } = pinning;
        if let Some(witness) = witnesses.get(&cut).filter(|_| !pin.as_ref().is_ok_and(|pin| pin.cut == cut)) {
            // Anybody who may write to the store can make up a name, but only the key gives it contents.
            self.fetch(&witness.name, SMALL_OBJECT_BYTES_MAX).await?;
        }
        // A broker that was taken over has the key too, and an object lock does not keep it from adding a witness or hiding the pin.
        if let Some(first) = leading.filter(|first| *first != cut) {
            return Err(ArchiveError::Conflict(format!(
                "pin {name} names both cut {first} and cut {cut}, and nothing shows that it was unpinned in between, so somebody \
                 may have tampered with the store; choose one with --cut"
            )));
        }
        warnings.push(match pin {
            Ok(pin) if pin.cut == cut => return Ok(self.names().pin(name)),
            Ok(pb::Pin { cut: first, .. }) => {
                format!("pin {name} was set again for cut {cut}; `--cut {first}` chooses the one that it named first")
            }
            Err(damage) => format!("{damage}, but its witness names cut {cut}"),
        });
        Ok(self.names().witness(name, cut))
    }
}
