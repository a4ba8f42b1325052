//! Makes a bounded number of events of the active controller's decisions, and keeps track of which are yet to be written and logged.

use super::{DC_FAILOVER, Decisions, QUORUM_RECOVERED, Round, facts};
use crate::decide::limits::{
    BATCH_EVENT_BYTES_MAX, EVENT_PAUSE_MS, EVENT_SUBJECTS_MAX, EVENT_WINDOW_MS, EVENTS_PER_KIND, EVENTS_PER_WINDOW,
};
use crate::decide::tenures::missing_mark;
use protocol::ids::Millis;
use protocol::metadata::events::{Event, EventsImage};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;
use rpds::RedBlackTreeSetSync;
use std::collections::BTreeMap;

const TOO_MANY: &str = "various reasons: there were too many events of this kind to list each";

/// Pairs of kinds that undo each other.
const OPPOSITES: [[&str; 2]; 7] = [
    ["broker-fenced", "broker-unfenced"],
    ["partition-offline", "election"],
    ["partition-offline", "election-marked"],
    ["partition-offline", "election-unclean"],
    ["rule-degraded", "rule-restored"],
    ["dc-lost", "dc-returned"],
    ["topic-deleted", "topic-restored"],
];

/// The events of one term. A round works on a clone, which is dropped unless its batch is applied.
#[derive(Debug, Clone, Default)]
pub(crate) struct Recorder {
    term: Option<u64>,
    /// Those of the image, and those that wait to be written.
    events: EventsImage,
    /// The kinds and slots of the latter.
    unwritten: RedBlackTreeSetSync<(String, u16)>,
    /// Events that were not logged yet, by number.
    unlogged: BTreeMap<u64, Event>,
    /// Events that have grown since they were logged, by number.
    grown: BTreeMap<u64, Event>,
}

impl Recorder {
    /// The controller begins to decide on this image. It may do so again in the same term, after a write has failed.
    pub(crate) fn take_over(&mut self, image: &MetadataImage, controller: u32, term: u64, now_ms: Millis) {
        if self.term == Some(term) {
            // A batch of unknown outcome may have been applied.
            let progress = |event: &Event| (event.number, event.count);
            for event in image.events.iter() {
                if self.events.get(&event.kind, event.slot).map(progress) < Some(progress(event)) {
                    self.keep(event.clone());
                }
            }
            return;
        }
        *self = Self { term: Some(term), events: image.events.clone(), ..Self::default() };
        // No controller was active to log the event with which an incarnation begins.
        let newest = image.events.iter().max_by_key(|event| event.number);
        let origin = newest.filter(|event| [QUORUM_RECOVERED, DC_FAILOVER].contains(&event.kind.as_str()));
        self.unlogged.extend(origin.map(|event| (event.number, event.clone())));

        let mut decisions = Decisions::default();
        let reason = format!("the controllers elected it for term {term}");
        decisions.info("controller-active", format!("controller {controller}"), &reason);
        self.add(decisions, now_ms);
    }

    /// Records the decisions that these facts stand for.
    pub(crate) fn record(&mut self, round: &Round<'_>, facts: &[Fact]) {
        self.add(facts::describe(round, facts), round.sessions.date(round.now));
    }

    fn add(&mut self, decisions: Decisions, now_ms: Millis) {
        for decided in decisions.0 {
            let event = place(&self.events, decided, now_ms);
            self.unwritten.insert_mut((event.kind.clone(), event.slot));
            self.keep(event);
        }
    }

    fn keep(&mut self, event: Event) {
        let is_known = self.events.get(&event.kind, event.slot).is_some_and(|old| old.number == event.number);
        let is_logged = is_known && !self.unlogged.contains_key(&event.number);
        let list = if is_logged { &mut self.grown } else { &mut self.unlogged };
        list.insert(event.number, event.clone());
        self.events.put(event);
    }

    /// Appends events that wait to be written to the facts of a batch.
    pub(crate) fn append_to(&mut self, round: &Round<'_>, facts: &mut Vec<Fact>) {
        if !round.image.cluster.allows(Feature::Events) || (facts.is_empty() && !round.may_write_alone()) {
            return;
        }
        if facts.is_empty() && !self.unwritten.is_empty() {
            facts.extend(missing_mark(round.image, round.sessions, round.now));
        }
        let mut bytes = 0;
        while bytes < BATCH_EVENT_BYTES_MAX
            && let Some(key) = self.unwritten.first().cloned()
        {
            self.unwritten.remove_mut(&key);
            let event = self.events.get(&key.0, key.1).expect("a slot that was filled is never emptied");
            let fact = Fact::EventRecorded(event.clone());
            bytes += fact.encoded_len();
            facts.push(fact);
        }
    }

    /// Takes the events that were not logged yet.
    pub(crate) fn take_new(&mut self) -> Vec<Event> {
        std::mem::take(&mut self.unlogged).into_values().collect()
    }

    /// Takes the events that have grown since they were logged, and cannot grow any more.
    pub(crate) fn take_totals(&mut self, now_ms: Millis) -> Vec<Event> {
        self.grown.extract_if(.., |_, event| !is_recent(event, now_ms)).map(|(_, event)| event).collect()
    }
}

/// The clock may have been set back, or be behind that of the previous controller.
fn is_recent(event: &Event, now_ms: Millis) -> bool {
    now_ms.abs_diff(event.at_ms) < EVENT_WINDOW_MS
}

/// If so, adding to the event could show a subject's history in reverse.
fn is_followed_by_opposite(events: &EventsImage, event: &Event) -> bool {
    let kinds = OPPOSITES.iter().filter(|pair| pair.contains(&event.kind.as_str())).flatten();
    kinds.filter(|kind| **kind != event.kind).any(|kind| events.of_kind(kind).any(|other| other.number > event.number))
}

/// The event that holds these decisions: a recent one with them added, or a new one in the oldest slot of its kind.
pub(super) fn place(events: &EventsImage, mut decided: Event, now_ms: Millis) -> Event {
    let recent: Vec<&Event> = events.of_kind(&decided.kind).filter(|event| is_recent(event, now_ms)).collect();
    let latest = |reason: &str| recent.iter().copied().filter(|event| event.reason == reason).max_by_key(|e| e.number);
    // If the same happens to a subject again, something else has happened to it in between, and the order matters.
    let continues = |event: &&Event| {
        now_ms.abs_diff(event.last_ms) < EVENT_PAUSE_MS && !decided.subjects.iter().any(|s| event.subjects.contains(s))
    };
    let is_flood = recent.len() >= EVENTS_PER_WINDOW;
    let open = match is_flood {
        true => latest(&decided.reason).or_else(|| latest(TOO_MANY)),
        false => latest(&decided.reason).filter(continues).filter(|event| !is_followed_by_opposite(events, event)),
    };
    if let Some(open) = open {
        return Event {
            is_warning: open.is_warning || decided.is_warning,
            last_ms: open.last_ms.max(now_ms),
            count: open.count.saturating_add(decided.count),
            subjects: open.subjects.iter().chain(&decided.subjects).take(EVENT_SUBJECTS_MAX).cloned().collect(),
            ..open.clone()
        };
    }
    if is_flood {
        decided.reason = TOO_MANY.to_owned();
    }
    let newest = events.of_kind(&decided.kind).max_by_key(|event| event.number);
    let slot = newest.map_or(0, |event| event.slot.wrapping_add(1) % EVENTS_PER_KIND);
    let dropped_ms = events.get(&decided.kind, slot).map(|event| event.last_ms);
    let number = events.iter().map(|event| event.number).max().unwrap_or(0).saturating_add(1);
    Event { slot, number, at_ms: now_ms, last_ms: now_ms, dropped_ms, ..decided }
}
