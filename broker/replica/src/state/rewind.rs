//! Rewinds: the image orders all replicas of a partition to give up committed records.
//!
//! Invariant: a replica whose log lacks the latest rewind has no role. It neither leads nor follows, serves no reader and reports no
//! log end. A rewind comes with a new leader epoch, so all logs that are compared in that epoch have been rewound.

use super::{Replica, Role};
use crate::effect::{Effect, FatalReason};
use crate::foreign::RewindOrder;
use crate::input::RewoundLog;
use crate::lease::Now;

impl Replica {
    /// What the caller has to do to the log, in as many steps as it likes, before it reports [`crate::Input::Rewound`]. A newer image
    /// may change the order.
    pub fn rewind_due(&self) -> Option<RewindOrder> {
        let Role::Rewinding(view) = &self.role else { return None };
        view.foreign.rewind_for(self.own.log.provenance)
    }

    /// When the topic of this log was created, if the log has stored that or an image has said it.
    pub fn topic_created_ms(&self) -> Option<u64> {
        self.own.log.provenance.topic_created_ms
    }

    pub(super) fn rewound(&mut self, log: RewoundLog, now: Now, effects: &mut Vec<Effect>) {
        let Role::Rewinding(view) = std::mem::replace(&mut self.role, Role::Idle) else {
            return effects.push(Effect::Fatal(FatalReason::Invariant("a rewind that nobody asked for")));
        };
        let RewoundLog { start, end, epochs, producers, forgotten, provenance } = log;
        let own = &mut self.own;
        own.log.rewound(start, end, epochs);
        (own.log.forgotten, own.log.provenance) = (forgotten, provenance);
        own.producers = producers;
        own.high_watermark.overrule(end);
        own.high_watermark.advance(start);
        effects.push(own.moved());
        self.assign(*view, now, effects);
    }
}
