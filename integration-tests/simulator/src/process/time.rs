//! What a process knows of the wall time and its gaps. It combines the product's clocks as a broker's `WallClock` does.
//!
//! Never: tells the shard of gaps, which follows the stored readings by itself.

use super::Process;
use crate::clock::Clock;
use broker_engine::time::clocks::{Clocks, WallTime};
use protocol::ids::{ControllerId, Millis};
use protocol::metadata::time::{ClusterClock, Gaps};

#[derive(Debug, Default)]
pub(super) struct KnownTime {
    controllers: Clocks,
    has_heard_controller: bool,
    cluster: ClusterClock,
}

impl KnownTime {
    pub(super) fn gaps(&self) -> Gaps {
        self.cluster.gaps()
    }
}

impl Process {
    /// The time here, by this process's wall clock, those of the controllers that it has heard, and the stored reading.
    pub(super) fn wall(&self, now: Millis) -> WallTime {
        let (own, local) = (self.setup.clock.wall(now), self.setup.clock.shows(now));
        let time = self.time.controllers.middle(own, local).time(own, local);
        self.time.cluster.stored_time(local).map_or(time, |stored| time.reaching(stored))
    }

    /// A controller with this clock has answered a heartbeat. Each has only one address here.
    pub(super) fn hear_clock(&mut self, controller: ControllerId, clock: Clock, now: Millis) {
        let local = self.setup.clock.shows(now);
        self.time.controllers.heard(controller, true, clock.wall(now), local, local);
        self.time.has_heard_controller = true;
        self.follow_clocks(now);
    }

    /// Notes a new reading, or a leap of the clocks. Returns the time.
    pub(super) fn follow_clocks(&mut self, now: Millis) -> WallTime {
        let local = self.setup.clock.shows(now);
        self.time.cluster.take(self.core.image().cluster.clock.as_ref(), local);
        let time = self.wall(now);
        if self.time.has_heard_controller || self.time.cluster.stored_time(local).is_some() {
            self.time.cluster.follow(time.earliest, time.latest, local);
        }
        time
    }
}

#[cfg(test)]
mod tests {
    use crate::clock::wall;
    use crate::testing::calm_world;
    use crate::wire::Event;
    use crate::world::World;
    use protocol::ids::BrokerId;

    const LEAP_MS: i64 = 30 * 86_400_000;

    /// A cluster whose clocks have all just leapt, at 8 s.
    fn after_a_leap() -> World {
        let mut world = calm_world(1);
        assert_eq!(world.go(8_000), Ok(()));
        assert_eq!(world.quorum.image.cluster.clock.as_ref().map(|reading| reading.gaps.len()), Some(0));
        world.quorum.members.iter_mut().for_each(|member| member.clock.wall_error = LEAP_MS);
        for node in world.nodes.values_mut() {
            node.clock.wall_error = LEAP_MS;
            node.process.as_mut().expect("nothing has failed").setup.clock.wall_error = LEAP_MS;
        }
        world
    }

    #[test]
    fn a_broker_that_restarts_after_a_leap_of_all_clocks_knows_what_time_has_passed() {
        let (id, mut world) = (BrokerId(1), after_a_leap());
        assert_eq!((world.go(12_000), world.kill(id, false)), (Ok(()), Ok(())));
        world.after(1, Event::Start(id));
        assert_eq!(world.go(30_000), Ok(()));
        let time = world.process(id).expect("it has restarted").coordinators_time(world.now);
        let age = time.gaps.age(wall(0), time.earliest);
        assert!(time.earliest > wall(0) + LEAP_MS && (20_000..40_000).contains(&age), "{age}");
    }

    #[test]
    fn a_leap_of_all_clocks_causes_only_one_reading() {
        let mut world = after_a_leap();
        assert_eq!(world.go(30_000), Ok(()));
        let mut readings: Vec<_> = world.quorum.history().filter_map(|image| image.cluster.clock.as_ref()).collect();
        readings.dedup();
        assert_eq!(readings.iter().map(|reading| reading.gaps.len()).collect::<Vec<_>>(), [0, 1]);
    }
}
