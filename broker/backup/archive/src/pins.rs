//! Pins, which keep single cuts from expiring, and the floor, below which all other cuts have expired.
//!
//! Expiry writes the floor and then reads the pins. Whoever pins writes the pin and then reads the floor. So one of them always sees the
//! other: either the cut is kept, or the pin is refused.

use crate::completion::Completion;
use crate::error::{ArchiveError, Result};
use crate::history::{Archive, decode};
use crate::limits::{PIN_NAME_BYTES_MAX, SMALL_OBJECT_BYTES_MAX};
use crate::names::last_part;
use crate::pb;
use crate::state::State;
use crate::store::Entry;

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
    pub async fn pin(&self, pin: &pb::Pin) -> Result<()> {
        check_pin_name(&pin.name)?;
        let name = self.names().pin(&pin.name);
        let object = self.encode(&name, self.host().random(), pin, SMALL_OBJECT_BYTES_MAX)?;
        if let Some(existing) = self.read_pin(&pin.name).await? {
            return self.confirm_pin(pin, &existing).await;
        }
        // Brokers cannot take a pin back, so they leave none behind that is certain to be refused.
        self.check_kept(pin).await?;
        match self.describe(&self.names().cut(pin.cut)).await {
            Ok(_) => {}
            Err(error) if error.is_missing() => {
                return Err(ArchiveError::NotInBackup(format!("the backup has no cut {}", pin.cut)));
            }
            Err(error) => return Err(error),
        }
        self.create_if_absent(&name, &object).await?;
        let stored = self.read_pin(&pin.name).await?.ok_or(ArchiveError::Missing { object: name })?;
        if stored.cut != pin.cut {
            return Err(taken(&stored));
        }
        self.check_kept(pin).await
    }

    /// A pin that is there already may be that of an attempt which has lost the race with an expiry. Then its cut is gone, or about to go.
    async fn confirm_pin(&self, pin: &pb::Pin, existing: &pb::Pin) -> Result<()> {
        if existing.cut != pin.cut {
            return Err(taken(existing));
        }
        let pinned_ms = self.describe(&self.names().pin(&pin.name)).await?.created_ms;
        let floors = self.floors().await?;
        let is_older_than_floors = floors.iter().all(|(cut, entry)| *cut <= pin.cut || entry.created_ms > pinned_ms);
        if is_older_than_floors { Ok(()) } else { self.check_kept(pin).await }
    }

    pub async fn pins(&self) -> Result<Vec<Pinned>> {
        let mut pins = Vec::new();
        for entry in self.pin_entries().await? {
            if let Some(pin) = self.read_pin(last_part(&entry.name)).await? {
                pins.push(Pinned { pin, created_ms: entry.created_ms });
            }
        }
        Ok(pins)
    }

    /// Includes the pins that are damaged.
    pub async fn pin_names(&self) -> Result<Vec<String>> {
        Ok(self.pin_entries().await?.iter().map(|entry| last_part(&entry.name).to_owned()).collect())
    }

    /// The last cut whose uploads a restore of this state needs.
    pub async fn completed_by(&self, state: &State, newest: u64) -> Result<u64> {
        let mut completion = Completion::new(state);
        self.complete(&mut completion, newest).await?.map_or(Ok(completion.through()), Err)
    }

    /// Writes a pin that takes over from one which is about to lapse. The floor may have passed its cut, so it promises nothing by itself.
    pub async fn renew_pin(&self, pin: &pb::Pin) -> Result<()> {
        assert!(pin.lasts_ms > 0, "a lasting pin would vouch for its cut");
        check_pin_name(&pin.name)?;
        self.describe(&self.names().cut(pin.cut)).await?;
        let name = self.names().pin(&pin.name);
        let object = self.encode(&name, self.host().random(), pin, SMALL_OBJECT_BYTES_MAX)?;
        self.create_if_absent(&name, &object).await.map(drop)
    }

    /// Also true for a pin that is damaged.
    pub async fn has_pin(&self, name: &str) -> Result<bool> {
        Ok(self.pin_entries().await?.iter().any(|entry| last_part(&entry.name) == name))
    }

    /// Also removes a pin that is damaged.
    pub async fn unpin(&self, name: &str) -> Result<()> {
        check_pin_name(name)?;
        let object = self.names().pin(name);
        match self.describe(&object).await {
            Ok(_) => self.delete(&object).await,
            Err(error) if error.is_missing() => Err(no_pin(name)),
            Err(error) => Err(error),
        }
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
    async fn check_kept(&self, pin: &pb::Pin) -> Result<()> {
        let floor = self.floor().await?;
        if pin.cut >= floor {
            return Ok(());
        }
        let pins = self.pins().await?;
        if pins.iter().any(|other| other.pin.cut == pin.cut && other.pin.name != pin.name && other.pin.lasts_ms == 0) {
            return Ok(());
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
