//! Notices that a pinned or chosen cut was *replaced*: a store that has lost its newest cuts gets others with their numbers.
//!
//! A pin has the hash of its cut. One of release 0.3 has none, and only a cut that is younger than the pin shows the loss. A pin or a pinned cut
//! that is damaged or missing is never reported here, because its readers do that.

use crate::chain::CutHash;
use crate::error::{ArchiveError, Result, tolerate};
use crate::history::{Archive, decode};
use crate::limits::SMALL_OBJECT_BYTES_MAX;
use crate::names::last_part;
use crate::pb;
use crate::rows::time_text;
use crate::state::State;
use crate::witnesses::Pinning;

impl Archive {
    /// The damage, if the cut that this name leads to was replaced.
    pub(crate) async fn replacement(&self, pinning: &Pinning) -> Result<Option<ArchiveError>> {
        let Some(cut) = self.leading_cut(pinning).await? else { return Ok(None) };
        match &pinning.pin {
            Ok(pin) if pin.cut == cut => self.replacement_by_pin(&self.names().pin(&pinning.name), pin).await,
            _ => self.replacement_by_witness(&self.names().witness(&pinning.name, cut)).await,
        }
    }

    pub(crate) async fn replacement_by_witness(&self, object: &str) -> Result<Option<ArchiveError>> {
        let Ok(pin) = tolerate(self.read_pin_object(object).await)? else { return Ok(None) };
        self.replacement_by_pin(object, &pin).await
    }

    pub(crate) async fn replacement_by_pin(&self, object: &str, pin: &pb::Pin) -> Result<Option<ArchiveError>> {
        let Ok(stored) = tolerate(self.read_cut_or_spare(pin.cut).await)? else { return Ok(None) };
        Ok(tolerate(self.expect_pinned(object, pin, &stored.cut, stored.hash).await)?.err())
    }

    /// Reads a pin or a witness.
    pub(crate) async fn read_pin_object(&self, object: &str) -> Result<pb::Pin> {
        decode(object, &self.fetch(object, SMALL_OBJECT_BYTES_MAX).await?.contents)
    }

    /// The intact pins of this cut that are called `name` or `name-...`.
    pub async fn pins_of(&self, name: &str, cut: u64) -> Result<Vec<pb::Pin>> {
        let mut pins = Vec::new();
        for entry in self.pin_entries().await? {
            let own = last_part(&entry.name);
            if own.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('-')) {
                let pin = tolerate(self.read_pin(own).await)?.ok().flatten();
                pins.extend(pin.filter(|pin| pin.cut == cut));
            }
        }
        Ok(pins)
    }

    /// Fails if one of those was made for another cut with the number of this one.
    pub async fn check_pins_of(&self, name: &str, state: &State) -> Result<()> {
        for pin in self.pins_of(name, state.head().number).await? {
            self.expect_pinned(&self.names().pin(&pin.name), &pin, state.head(), state.hash()).await?;
        }
        Ok(())
    }

    /// Fails if the pin, which was read from `object`, was made for another cut.
    pub(crate) async fn expect_pinned(&self, object: &str, pin: &pb::Pin, cut: &pb::Cut, hash: CutHash) -> Result<()> {
        let is_replaced = match &pin.hash {
            Some(pinned) => pinned[..] != hash[..],
            None => self.is_younger(cut, object).await?,
        };
        if !is_replaced {
            return Ok(());
        }
        let (number, time) = (cut.number, time_text(cut.time_ms));
        let reason = format!("the store has lost the pinned cut {number}, and has another with that number, of {time}");
        Err(ArchiveError::damaged(object, reason))
    }

    /// Fails unless the store still has this very cut. Earlier numbers are used again only once it is lost, so it vouches for those too.
    pub(crate) async fn expect_cut(&self, number: u64, hash: CutHash) -> Result<()> {
        if self.read_cut_or_spare(number).await?.hash == hash {
            return Ok(());
        }
        let reason = format!("the store has lost cut {number}, and has another with that number");
        Err(ArchiveError::damaged(&self.names().cut(number), reason))
    }

    /// By two clocks, because the archivist's may be ahead, and objects that are copied get new times in any order.
    async fn is_younger(&self, cut: &pb::Cut, object: &str) -> Result<bool> {
        let Ok(pinned) = tolerate(self.describe(object).await)? else { return Ok(false) };
        let stored = tolerate(self.describe(&self.names().cut(cut.number)).await)?;
        Ok(stored.is_ok_and(|stored| stored.created_ms.min(cut.time_ms) > pinned.created_ms))
    }
}
