//! Notes, in which an expiry tells the cluster that it was held up or has failed. Only an expiry reads enough to know that.
//!
//! * Objects never change and may be locked, so each outcome is a new note, and the highest number counts. An empty one says that all is
//!   well. Notes are deleted oldest first, so an outdated one never becomes the highest.
//! * Expiries that have always gone well write nothing.
//! * Nothing is ever kept or deleted because of a note. Its text comes from the store, so it is bounded and made printable.

use crate::error::{ArchiveError, Result, tolerate};
use crate::history::Archive;
use crate::limits::{NOTE_CHARS_MAX, SMALL_OBJECT_BYTES_MAX};
use crate::names::last_part;
use crate::store::Entry;

/// Begins the note of an expiry that has ended with an error. It is stored.
pub(crate) const FAILED: &str = "it has failed: ";

/// Why the last expiry has not deleted all that had left the window.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holdup {
    /// Since 1970, by the store's clock.
    pub noted_ms: u64,
    pub cause: String,
}

impl Holdup {
    /// Whether the expiry has ended with an error, instead of keeping what damaged objects may need.
    pub fn is_failure(&self) -> bool {
        self.cause.starts_with(FAILED)
    }
}

fn printable(text: &str) -> String {
    text.chars().take(NOTE_CHARS_MAX).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

impl Archive {
    /// It takes one listing, and one small read if there is a note. A damaged note says nothing.
    pub async fn holdup(&self) -> Result<Option<Holdup>> {
        let Some((_, newest)) = self.notes().await?.pop() else { return Ok(None) };
        let cause = tolerate(self.read_note(&newest.name).await)?.ok().filter(|cause| !cause.is_empty());
        Ok(cause.map(|cause| Holdup { noted_ms: newest.created_ms, cause }))
    }

    /// Replaces what earlier expiries have noted. None: this one has gone well.
    pub(crate) async fn note_holdup(&self, cause: Option<&str>) -> Result<()> {
        let notes = self.notes().await?;
        let next = self.names().note(notes.last().map_or(1, |(number, _)| number.saturating_add(1)));
        let mut outdated: Vec<String> = notes.into_iter().map(|(_, entry)| entry.name).collect();
        if let Some(cause) = cause {
            self.write_note(&next, cause).await?;
            return self.delete_notes(&outdated).await.map(drop);
        }
        let Some(newest) = outdated.last() else { return Ok(()) };
        // Otherwise each expiry would add a locked one.
        let is_clear = self.read_note(newest).await.is_ok_and(|cause| cause.is_empty());
        let written = if is_clear { Ok(false) } else { self.write_note(&next, "").await };
        if written == Ok(true) {
            outdated.push(next);
        }
        // Either the empty note or the deletion is enough.
        if self.delete_notes(&outdated).await? { Ok(()) } else { written.map(drop) }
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

    async fn read_note(&self, name: &str) -> Result<String> {
        let fetched = self.fetch(name, SMALL_OBJECT_BYTES_MAX).await?;
        Ok(printable(&String::from_utf8_lossy(&fetched.contents)))
    }

    /// False if the name is taken. The outcome of an expiry that has ended at the same time is as good.
    async fn write_note(&self, name: &str, cause: &str) -> Result<bool> {
        let object = self.wrap(name, self.host().random(), printable(cause).as_bytes());
        self.create_if_absent(name, &object).await
    }

    /// False if the store refuses one, as it does while that is locked. A later expiry tries again.
    async fn delete_notes(&self, names: &[String]) -> Result<bool> {
        for name in names {
            match self.delete(name).await {
                Err(ArchiveError::Refused(_)) => return Ok(false),
                outcome => outcome?,
            }
        }
        Ok(true)
    }
}
