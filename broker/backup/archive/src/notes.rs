//! Notes, in which each expiry tells the cluster its window, how far it has got, and what has held it up. Only an expiry knows those.
//!
//! * Objects never change and may be locked, so each outcome is a new note, and the highest number counts. Notes are deleted oldest
//!   first, and only once a later one is there, so an outdated one never becomes the highest.
//! * A note is written last. The floor proves nothing, since it is written before the first deletion.
//! * Nothing is ever kept or deleted because of a note. Its text comes from the store, so it is bounded and made printable.

use crate::error::{ArchiveError, Result};
use crate::history::Archive;
use crate::limits::{NOTE_CHARS_MAX, SMALL_OBJECT_BYTES_MAX};
use crate::names::last_part;
use crate::store::Entry;
use bytes::Buf;

/// Begins the holdup of an expiry that has ended with an error. It is stored.
pub(crate) const FAILED: &str = "it has failed: ";

/// What the last expiry has left in the store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Note {
    /// Since 1970, by the store's clock.
    pub noted_ms: u64,
    /// The window that it was given.
    pub keep_ms: u64,
    /// The [`reached_ms`](crate::Expired::reached_ms) of the last expiry that had one, or else 0.
    pub reached_ms: u64,
    /// Why it has not deleted all that had left the window, if that was damage or an error.
    pub holdup: Option<String>,
}

impl Note {
    /// Whether the expiry has ended with an error, instead of keeping what damaged objects may need.
    pub fn is_failure(&self) -> bool {
        self.holdup.as_ref().is_some_and(|holdup| holdup.starts_with(FAILED))
    }
}

fn printable(text: &str) -> String {
    text.chars().take(NOTE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl Archive {
    /// It takes one listing, and one small read if there is a note.
    pub async fn last_note(&self) -> Result<Option<Note>> {
        let Some((_, newest)) = self.notes().await?.pop() else { return Ok(None) };
        let mut contents = self.fetch(&newest.name, SMALL_OBJECT_BYTES_MAX).await?.contents;
        if contents.len() < 2 * size_of::<u64>() {
            return Err(ArchiveError::damaged(&newest.name, "it is too short for a note"));
        }
        let (keep_ms, reached_ms) = (contents.get_u64(), contents.get_u64());
        let holdup = (!contents.is_empty()).then(|| printable(&String::from_utf8_lossy(&contents)));
        Ok(Some(Note { noted_ms: newest.created_ms, keep_ms, reached_ms, holdup }))
    }

    /// Replaces what earlier expiries have noted.
    pub(crate) async fn write_note(&self, keep_ms: u64, reached_ms: u64, holdup: Option<&str>) -> Result<()> {
        let outdated = self.notes().await?;
        let name = self.names().note(outdated.last().map_or(1, |(number, _)| number.saturating_add(1)));
        let mut contents = [keep_ms.to_be_bytes(), reached_ms.to_be_bytes()].concat();
        contents.extend_from_slice(printable(holdup.unwrap_or_default()).as_bytes());
        let object = self.wrap(&name, self.host().random(), &contents);
        // If the name is taken, the outcome of an expiry that has ended at the same time is as good.
        self.create_if_absent(&name, &object).await?;
        for (_, entry) in outdated {
            match self.delete(&entry.name).await {
                // It may be locked. A later expiry tries again.
                Err(ArchiveError::Refused(_)) => break,
                outcome => outcome?,
            }
        }
        Ok(())
    }

    /// Lowest first.
    async fn notes(&self) -> Result<Vec<(u64, Entry)>> {
        let entries = self.list(&self.names().notes()).await?.objects;
        let note = |entry: Entry| {
            let number = last_part(&entry.name).parse::<u64>().ok()?;
            (self.names().note(number) == entry.name).then_some((number, entry))
        };
        let mut notes: Vec<(u64, Entry)> = entries.into_iter().filter_map(note).collect();
        notes.sort_by_key(|(number, _)| *number);
        Ok(notes)
    }
}
