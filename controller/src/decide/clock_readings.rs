//! Stores the cluster's clock now and then, and at once after a leap, so that a node that restarts knows which time has really passed.
//!
//! No decision waits for that write: a node notices by itself that the wall time has run away from the last reading.

use super::batch::Plan;
use super::command::{Command, Now};
use super::events::Round;
use super::sessions::Sessions;
use super::tenures::missing_mark;
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::Fact;

/// Appends a reading to the plan that was decided with these arguments, if one is due. It fits into the room that every batch leaves free.
pub fn append_to(plan: &mut Plan, image: &MetadataImage, sessions: &Sessions, now: Now, commands: &[Command]) {
    let Some(reading) = due(image, sessions, now) else { return };
    if plan.facts.is_empty() {
        if !Round::of(plan, image, sessions, now, commands).may_write_alone() {
            return;
        }
        plan.facts.extend(missing_mark(image, sessions, now));
    }
    plan.facts.push(reading);
}

/// The reading to store, if one is due.
pub(super) fn due(image: &MetadataImage, sessions: &Sessions, now: Now) -> Option<Fact> {
    sessions.clocks.reading_due(now).filter(|_| image.cluster.allows(Feature::ClockReadings)).map(Fact::ClockRead)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decide::batch::{fits_on_full_disk, run_batch, run_on_full_disk};
    use crate::decide::sessions::ClockOwner;
    use crate::decide::tests::world::{World, b, delete, execute, timers};
    use protocol::error::{ApiError, ErrorCode};
    use protocol::ids::Millis;

    const DAY_MS: Millis = 86_400_000;

    /// A round without commands, while all clocks are ahead by so much. Returns whether it has stored a reading.
    fn tick(world: &mut World, ahead_ms: Millis) -> bool {
        let now = Now { wall: world.now().wall + ahead_ms, ..world.now() };
        world.sessions.on_clock(ClockOwner::Broker(b(1)), now.wall, now.mono);
        let tick = [Command::Tick];
        let mut plan = run_batch(&world.image, &mut world.sessions, now, &tick);
        append_to(&mut plan, &world.image, &world.sessions, now, &tick);
        let facts = plan.facts;
        let has_read = facts.iter().any(|fact| matches!(fact, Fact::ClockRead(_)));
        if !facts.is_empty() {
            world.apply(facts);
        }
        world.sessions.batch_finished(true);
        has_read
    }

    fn restart(world: &mut World) {
        world.sessions = Sessions::new(timers());
        world.sessions.takeover(&world.image, world.mono);
    }

    #[test]
    fn a_topic_that_is_deleted_on_a_full_disk_outlasts_the_correction_of_clocks_that_were_behind() {
        let (mut world, right_ms) = (World::of(1), 30 * DAY_MS);
        let at = world.topic("t", 1, 1, &[]);
        restart(&mut world);
        world.mono += timers().session_timeout_ms;
        assert!(tick(&mut world, right_ms));
        let (behind, full) = (world.now(), ApiError::new(ErrorCode::DiskFull, "full"));
        world.sessions.on_clock(ClockOwner::Broker(b(1)), behind.wall, behind.mono);
        let idle = run_on_full_disk(&world.image, &mut world.sessions, behind, &[Command::Tick], &full);
        assert_eq!(idle.facts, [], "a reading alone frees no space");
        let plan = run_on_full_disk(&world.image, &mut world.sessions, behind, &[execute(delete("t"))], &full);
        assert!(fits_on_full_disk(&plan.facts));
        world.apply(plan.facts);
        restart(&mut world);
        for (passed_ms, is_kept) in [(timers().session_timeout_ms, true), (2 * DAY_MS, false)] {
            world.mono += passed_ms;
            tick(&mut world, right_ms);
            assert!(!tick(&mut world, right_ms), "one reading is enough");
            assert_eq!(world.image.topics.get(at.topic).is_some(), is_kept, "after {passed_ms} ms more");
        }
    }

    #[test]
    fn a_deleted_topic_outlasts_a_leap_of_all_clocks_during_a_restart() {
        let mut world = World::of(1);
        let at = world.topic("t", 1, 1, &[]);
        world.delete("t");
        world.pass(timers().session_timeout_ms, &[1]);
        assert_eq!([tick(&mut world, 0), tick(&mut world, 0)], [true, false]);
        restart(&mut world);
        for (passed_ms, is_kept) in [(timers().session_timeout_ms, true), (DAY_MS / 2, true), (DAY_MS, false)] {
            world.mono += passed_ms;
            tick(&mut world, 30 * DAY_MS);
            assert!(!tick(&mut world, 30 * DAY_MS), "one reading is enough");
            assert_eq!(world.image.topics.get(at.topic).is_some(), is_kept, "after {passed_ms} ms more");
        }
    }
}
