//! Events: tells operators what was decided, and why (docs/decisions/0025-events.md). Nothing here influences a decision.
//!
//! `facts` and `partitions` put a decided batch into words, and `recorder` makes a bounded number of events of that.

mod facts;
mod partitions;
mod recorder;

pub(crate) use recorder::Recorder;

use super::batch::Plan;
use super::command::{Command, Now};
use super::limits::EVENT_SUBJECTS_MAX;
use super::resources::upgrade;
use super::sessions::Sessions;
use super::text::some_of;
use protocol::error::ApiError;
use protocol::ids::Millis;
use protocol::locality::DataCentre;
use protocol::metadata::events::Event;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::rpc::commands::AdminCommand;
use protocol::rpc::pb::admin::v1 as wire;
use std::collections::BTreeMap;

const QUORUM_RECOVERED: &str = "quorum-recovered";
const DC_FAILOVER: &str = "dc-failover";
pub(crate) const ELECTION_MARKED: &str = "election-marked";

/// What a batch was decided on.
pub(crate) struct Round<'a> {
    /// The image before the batch.
    pub(crate) image: &'a MetadataImage,
    pub(crate) sessions: &'a Sessions,
    pub(crate) now: Now,
    /// The commands that were not refused.
    pub(crate) commands: Vec<&'a Command>,
}

impl<'a> Round<'a> {
    /// The round in which this plan was decided.
    pub(crate) fn of(
        plan: &Plan,
        image: &'a MetadataImage,
        sessions: &'a Sessions,
        now: Now,
        commands: &'a [Command],
    ) -> Self {
        let accepted = commands.iter().zip(&plan.replies).filter(|(_, reply)| reply.is_ok());
        Self { image, sessions, now, commands: accepted.map(|(command, _)| command).collect() }
    }

    /// Whether a batch may consist of nothing but events or a reading of the clock. No command waits for such a write. A controller that
    /// may have started from an old disk must not fork the history for it, and only brokers can tell it that it has.
    pub(super) fn may_write_alone(&self) -> bool {
        matches!(self.commands[..], [Command::Tick])
            && self.sessions.has_all_changes(self.now.mono)
            && self.image.brokers.iter().any(|broker| !broker.is_fenced())
    }

    fn admin_commands(&self) -> impl Iterator<Item = &AdminCommand> {
        self.commands.iter().filter_map(|command| match command {
            Command::Execute(request) => Some(&request.command),
            _ => None,
        })
    }
}

/// The decisions of one batch: an event for each kind and reason, as yet without a time, number or slot.
#[derive(Default)]
struct Decisions(Vec<Event>);

impl Decisions {
    fn info(&mut self, kind: &str, subject: impl ToString, reason: &str) {
        self.add(kind, false, subject, reason);
    }

    fn warn(&mut self, kind: &str, subject: impl ToString, reason: &str) {
        self.add(kind, true, subject, reason);
    }

    fn add(&mut self, kind: &str, is_warning: bool, subject: impl ToString, reason: &str) {
        let index = self.0.iter().position(|event| event.kind == kind && event.reason == reason).unwrap_or_else(|| {
            self.0.push(Event { kind: kind.to_owned(), is_warning, reason: reason.to_owned(), ..Event::default() });
            self.0.len() - 1
        });
        let event = &mut self.0[index];
        event.count += 1;
        if event.subjects.len() < EVENT_SUBJECTS_MAX {
            event.subjects.push(subject.to_string());
        }
    }
}

/// Records how an incarnation began, in its first image. `lost`: the data centre of a failover, or None for a recovery.
pub(crate) fn record_incarnation(first: &mut MetadataImage, lost: Option<&DataCentre>, at_ms: Millis) {
    first.cluster.date_recovery(at_ms);
    if !first.cluster.allows(Feature::Events) {
        return;
    }
    let (kind, subject, command) = match lost {
        Some(dc) => (DC_FAILOVER, format!("data centre {dc}"), "dc failover"),
        None => (QUORUM_RECOVERED, "the controllers".to_owned(), "quorum recover"),
    };
    let cost = match first.cluster.lossless_since {
        Some(_) => "it was provably safe",
        // Only a failover leaves its verdict in the image.
        None if lost.is_none() => "the command's verdict says whether changes of metadata may be missing",
        None => "the latest changes of metadata may be missing",
    };
    let mut reason =
        format!("`seawall {command}` began incarnation {} and fenced all brokers; {cost}", first.cluster.incarnation);
    if first.cluster.lossless_since.is_none() {
        reason = format!("{reason}; {}", first.backup.recovered_state());
    }
    let mut decisions = Decisions::default();
    decisions.warn(kind, subject, &reason);
    for decided in decisions.0 {
        first.events.put(recorder::place(&first.events, decided, at_ms));
    }
}

/// `orders/0, orders/1, orders/2 and 7 more`.
pub(crate) fn subject(event: &Event) -> String {
    some_of(&event.subjects, usize::try_from(event.count).unwrap_or(usize::MAX))
}

/// The events that reach into the time from `since_ms` on, and the kinds of which some are missing.
pub(crate) fn list(image: &MetadataImage, since_ms: Millis) -> Result<wire::ListEventsResponse, ApiError> {
    upgrade::require(image, Feature::Events, "events, which until then are only in the controllers' logs")?;
    let (mut events, mut dropped) = (Vec::new(), BTreeMap::new());
    for event in image.events.iter() {
        if let Some(ms) = event.dropped_ms.filter(|ms| *ms >= since_ms) {
            let until_ms = dropped.entry(event.kind.clone()).or_insert(ms);
            *until_ms = ms.max(*until_ms);
        }
        if event.last_ms >= since_ms {
            let Event { kind, number, is_warning, at_ms, last_ms, count, subjects, reason, .. } = event.clone();
            events.push(wire::ClusterEvent { number, at_ms, last_ms, kind, is_warning, count, subjects, reason });
        }
    }
    events.sort_by_key(|event| event.number);
    let dropped = dropped.into_iter().map(|(kind, until_ms)| wire::DroppedEvents { kind, until_ms }).collect();
    Ok(wire::ListEventsResponse { events, dropped })
}

#[cfg(test)]
mod tests;
