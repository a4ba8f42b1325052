//! Chooses the open transactions that the coordinators are asked about. Every coordinator has to search all its ids for them, so a
//! transaction that makes progress is left alone.
#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

use groups::PendingOffsets;
use protocol::ids::{Millis, TopicPartition};
use std::collections::BTreeSet;
use transactions::{Inquiry, Place, Position};

use broker_coordinators::limits::INQUIRY_AFTER_MS;
use broker_replica::transactions::OpenTransaction;

/// What waits for a marker in a partition that this broker leads.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unmarked {
    Records(TopicPartition, OpenTransaction),
    Offsets(TopicPartition, PendingOffsets),
}

impl Unmarked {
    pub fn inquiry(&self) -> Inquiry {
        match *self {
            Self::Records(at, OpenTransaction { producer, epoch, position, previous_marker, is_suspect, .. }) => {
                let of = |(leader_epoch, offset)| Position { leader_epoch, offset };
                let (position, previous_marker) = (of(position), previous_marker.map(of));
                Inquiry { at, producer, epoch, place: Place::Log { position, previous_marker, is_suspect } }
            }
            Self::Offsets(at, PendingOffsets { producer, epoch, number, .. }) => {
                Inquiry { at, producer, epoch, place: Place::Group(number) }
            }
        }
    }
}

#[derive(Debug, Default)]
pub struct Schedule {
    /// What the last full round has found.
    seen: BTreeSet<Unmarked>,
    next_full_at: Millis,
}

impl Schedule {
    /// Whether this round considers everything, and not only suspects.
    pub fn is_full(&self, now: Millis) -> bool {
        now >= self.next_full_at
    }

    /// Takes what is open now, each with whether it is a suspect. Returns what to ask about.
    pub fn choose(&mut self, found: Vec<(Unmarked, bool)>, now: Millis) -> Vec<Unmarked> {
        let mut before = BTreeSet::new();
        if self.is_full(now) {
            self.next_full_at = now + INQUIRY_AFTER_MS;
            before = std::mem::replace(&mut self.seen, found.iter().map(|(open, _)| open.clone()).collect());
        }
        found
            .into_iter()
            .filter(|(open, is_suspect)| *is_suspect || before.contains(open))
            .map(|(open, _)| open)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use broker_engine::testing::at;

    #[test]
    fn suspects_are_asked_about_at_once_and_others_when_they_have_stood_still() {
        let mut schedule = Schedule::default();
        let open = |producer, sent_ms| {
            Unmarked::Offsets(
                at(10, 0),
                PendingOffsets {
                    group: "g".to_owned(),
                    producer,
                    epoch: 0,
                    number: None,
                    sent_ms,
                    is_discarded: false,
                },
            )
        };
        for (now, expected) in [(0, &[1][..]), (1, &[1]), (INQUIRY_AFTER_MS, &[1, 2]), (INQUIRY_AFTER_MS + 1, &[1])] {
            let found = vec![(open(1, 0), true), (open(2, 0), false), (open(3, now.cast_signed()), false)];
            let chosen: Vec<_> = schedule.choose(found, now).iter().map(|open| open.inquiry().producer).collect();
            assert_eq!(chosen, expected);
        }
    }
}
