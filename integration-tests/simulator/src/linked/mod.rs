//! Two simulated clusters with a link between them. Each is a [`World`](super::world::World) with its own controllers, brokers,
//! clocks and faults. This module adds what lies outside of both: the WAN, applications that follow the owner, an operator, and
//! the laws of links.
//!
//! Runs without a link never come here, so they draw no random number for it.

mod changes;
mod end;
mod laws;
mod members;
mod operator;
pub(super) mod outside;
mod pair;
mod pipelines;
mod plan;
mod producers;
mod reader;
mod rights;
mod terms;
mod throttle;
mod variations;
mod wan;
mod window;

pub(super) use laws::logs::read;
pub(super) use laws::partitions_in;
pub(super) use pair::Pair;
pub(super) use plan::{FAULTS, LinkPlan, POINTS, add_link, add_topic_changes, is_linked};
pub(super) use variations::{VARIED, add_variations, is_drawn};

/// One of the two clusters. The topics are created in the east, and the west begins as the mirror.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    East,
    West,
}

impl Side {
    pub(super) const BOTH: [Self; 2] = [Self::East, Self::West];

    fn other(self) -> Self {
        match self {
            Self::East => Self::West,
            Self::West => Self::East,
        }
    }

    /// Its name in traces, and as a peer.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::East => "east",
            Self::West => "west",
        }
    }
}

impl std::fmt::Display for Side {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.name())
    }
}

impl<T> std::ops::Index<Side> for [T; 2] {
    type Output = T;

    fn index(&self, side: Side) -> &T {
        &self[side as usize]
    }
}

impl<T> std::ops::IndexMut<Side> for [T; 2] {
    fn index_mut(&mut self, side: Side) -> &mut T {
        &mut self[side as usize]
    }
}
