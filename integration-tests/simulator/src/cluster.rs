//! A cluster of a run, with or without a backup around it. It lets the event loop and the link treat both alike.

use super::backed::Backed;
use super::plan::Plan;
use super::tally::Tally;
use super::trace::Trace;
use super::world::World;
use protocol::ids::{BrokerId, Millis};
use std::ops::{Deref, DerefMut};

pub(super) enum Cluster {
    Plain(Box<World>),
    Backed(Box<Backed>),
}

impl Cluster {
    pub(super) fn start(plan: Plan, trace: Trace) -> Self {
        let mut world = World::new(plan, trace);
        world.begin();
        match world.plan.backup.clone() {
            Some(backup) => Self::Backed(Box::new(Backed::start(world, backup))),
            None => Self::Plain(Box::new(world)),
        }
    }

    pub(super) fn backed(&mut self) -> Option<&mut Backed> {
        if let Self::Backed(backed) = self { Some(backed) } else { None }
    }

    /// Lets tasks run until all of them wait, and returns when the next event is due.
    pub(super) fn poll(&mut self) -> Result<Millis, String> {
        match self {
            Self::Plain(world) => Ok(world.next_at()),
            Self::Backed(backed) => backed.poll(),
        }
    }

    /// Lets the next event happen. Returns the broker that it concerns.
    pub(super) fn step(&mut self) -> Result<Option<BrokerId>, String> {
        match self {
            Self::Plain(world) => world.step(),
            Self::Backed(backed) => backed.step(),
        }
    }

    pub(super) fn end_faults(&mut self) -> Result<(), String> {
        self.backed().into_iter().for_each(Backed::end_incidents);
        let world = &mut **self;
        world.faults = false;
        world.outside.iter_mut().for_each(|outside| outside.short_until = 0);
        world.trace.note(world.now, None, format_args!("faults end, everything heals"));
        world.heal()
    }

    /// Moves what it has counted to the run's tally.
    pub(super) fn report_to(&mut self, tally: &mut Tally) {
        if self.trace.is_read() {
            println!("events by kind: {:?}", self.trace.counted());
        }
        tally.add(&Tally { trace: self.trace.hash(), ..std::mem::take(&mut self.laws.tally) });
        self.backed().into_iter().for_each(|backed| tally.add(&std::mem::take(&mut backed.laws.tally)));
    }
}

impl Deref for Cluster {
    type Target = World;

    fn deref(&self) -> &World {
        match self {
            Self::Plain(world) => world,
            Self::Backed(backed) => &backed.world,
        }
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut World {
        match self {
            Self::Plain(world) => world,
            Self::Backed(backed) => &mut backed.world,
        }
    }
}
