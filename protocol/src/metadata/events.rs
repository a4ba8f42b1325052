//! Events: what the controllers have decided and why, kept in the image for operators (docs/decisions/0025-events.md).
//!
//! No decision depends on them. The active controller chooses what is recorded and what is replaced, so none of that is part of the format.

use rpds::RedBlackTreeMapSync;

/// One decision, or a burst of decisions with the same kind and reason.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[cfg_attr(feature = "testing", derive(serde::Serialize, serde::Deserialize))]
pub struct Event {
    /// Such as `broker-fenced`.
    pub kind: String,
    /// It replaces the event with the same kind and slot.
    pub slot: u16,
    /// Orders the events of all kinds, whatever the clocks say.
    pub number: u64,
    pub is_warning: bool,
    /// The time of the first decision, ms since 1970.
    pub at_ms: u64,
    /// The time of the last one.
    pub last_ms: u64,
    /// The number of decisions.
    pub count: u64,
    /// What the first few were about.
    pub subjects: Vec<String>,
    pub reason: String,
    /// The `last_ms` of the event that was dropped to make room for this one.
    pub dropped_ms: Option<u64>,
}

/// The events that are kept.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventsImage(RedBlackTreeMapSync<(String, u16), Event>);

impl EventsImage {
    /// All events, ordered by kind and slot.
    pub fn iter(&self) -> impl Iterator<Item = &Event> {
        self.0.values()
    }

    pub fn of_kind(&self, kind: &str) -> impl Iterator<Item = &Event> {
        self.0.range((kind.to_owned(), 0)..=(kind.to_owned(), u16::MAX)).map(|(_, event)| event)
    }

    pub fn get(&self, kind: &str, slot: u16) -> Option<&Event> {
        self.0.get(&(kind.to_owned(), slot))
    }

    /// Puts an event into its slot.
    pub fn put(&mut self, event: Event) {
        self.0.insert_mut((event.kind.clone(), event.slot), event);
    }
}
