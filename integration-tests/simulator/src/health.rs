//! Asks the active controller for its health twice a second. Whatever it states while it says "healthy" goes to the laws.
//! Damaged records excuse no statement, so the same holds while they are its only trouble.
//!
//! Never: draws a random number or schedules an event, so asking does not change a run.

use super::faults::Fault;
use super::laws::Goals;
use super::wire::Report;
use super::world::World;
use controller::decide::health::LinksHeard;
use protocol::ids::{BrokerId, Millis};
use protocol::metadata::image::MetadataImage;
use protocol::metadata::names::LINKS_TOPIC;
use std::collections::BTreeMap;
use std::sync::Arc;

const ASKS_EVERY_MS: Millis = 500;

/// An age passes through several clocks, each of which counts whole milliseconds.
const ROUNDING_MS: Millis = 5;
/// How far two wall clocks may differ without being noticed. A successor takes the age of a cut from the wall clock.
const WALL_CLOCKS_DIFFER_MS: Millis = 400;

/// What a controller has heard about the link, the backup and damaged records.
#[derive(Debug, Default)]
pub(super) struct Heard {
    pub(super) links: LinksHeard,
    pub(super) damage: BTreeMap<BrokerId, String>,
    /// The topics that were in the link's cut. The promises leave the others out of the RPO.
    covered: Arc<[String]>,
    /// For how long the last reports were on their way, which no controller can know.
    link_transit_ms: Millis,
    backup_transit_ms: Millis,
}

impl Heard {
    /// `local` is the time on the controller's clock.
    pub(super) fn take(&mut self, image: &MetadataImage, from: BrokerId, report: &Report, now: Millis, local: Millis) {
        self.links.record(image, from, &report.links, local);
        self.damage.insert(from, report.unmended_damage.clone());
        if links_coordinator(image) == Some(from) && !report.links.is_empty() {
            (self.covered, self.link_transit_ms) = (report.covered.clone(), now - report.sent_at);
        }
        if report.backup.as_ref().zip(image.backup.term()).is_some_and(|(report, term)| report.term == term.number) {
            self.backup_transit_ms = now - report.sent_at;
        }
    }
}

pub(super) fn links_coordinator(image: &MetadataImage) -> Option<BrokerId> {
    image.topics.by_name(LINKS_TOPIC)?.partition(0)?.leader
}

/// The latest statements, until the laws of links and backups take them.
#[derive(Debug, Default)]
pub(super) struct Health {
    asked_at: Millis,
    goals: Goals,
    /// What was wrong, for the report of a run that does not heal. None: no controller has answered.
    pub(super) troubles: Option<Vec<String>>,
    /// The mirror has what these topics had acknowledged before this time.
    pub(super) mirrored_before: Option<(Millis, Arc<[String]>)>,
    /// What was committed before this time can be restored.
    pub(super) stored_before: Option<Millis>,
    /// The rate of the slowest clock of both linked clusters, in thousandths.
    pub(super) slowest_clock: Option<u64>,
}

impl World {
    pub(super) fn ask_for_health(&mut self) -> Result<(), String> {
        if self.now < self.health.asked_at + ASKS_EVERY_MS {
            return Ok(());
        }
        self.health.asked_at = self.now;
        let answer = self.quorum.health(self.now);
        self.health.troubles = answer.as_ref().map(|(_, summary)| summary.troubles.clone());
        let Some((active, summary)) = answer.filter(|(_, summary)| summary.is_healthy_but_for_damage) else {
            self.health.goals = Goals::default();
            return Ok(());
        };
        if self.trace.is_read() {
            self.trace.line(self.now, None, &format!("health: {summary:?}"));
        }
        let heard = &self.quorum.members[active].heard;
        let link_rpo_ms = summary.links.first().and_then(|link| link.rpo_ms);
        self.health.mirrored_before =
            link_rpo_ms.map(|ms| (self.start_of_rpo(self.now - heard.link_transit_ms, ms), heard.covered.clone()));
        self.health.stored_before =
            summary.backup_rpo_ms.map(|ms| self.start_of_rpo(self.now - heard.backup_transit_ms, ms));
        let mut goals = std::mem::take(&mut self.health.goals);
        let verdict = goals.judge(self, &summary.overridden_goals);
        self.health.goals = goals;
        verdict
    }

    /// The time before which everything is safe, by an RPO that was stated at `stated_at`.
    pub(super) fn start_of_rpo(&self, stated_at: Millis, rpo_ms: Millis) -> Millis {
        let west = self.plan.link.as_ref().map(|link| &link.west.faults);
        let may_differ = west.into_iter().chain([&self.plan.faults]).any(|it| it.contains_key(&Fault::WallClockJump));
        let slack_ms = ROUNDING_MS + if may_differ { WALL_CLOCKS_DIFFER_MS } else { 0 };
        let slowest = self.health.slowest_clock.unwrap_or_else(|| self.plan.slowest_clock());
        stated_at.saturating_sub(rpo_ms.saturating_mul(1_000).div_ceil(slowest) + slack_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::calm_world;

    #[test]
    fn health_names_the_damage_that_a_scrubber_has_left_until_it_is_gone() {
        let mut world = calm_world(1);
        let mut is_named = |damage: &str, until: Millis| {
            world.nodes.get_mut(&BrokerId(2)).expect("planned").monitor.unmended_damage = damage.to_owned();
            assert_eq!(world.go(until), Ok(()));
            let troubles = world.health.troubles.as_ref().expect("a controller has answered");
            troubles.iter().any(|trouble| trouble.starts_with("broker 2 has damaged records"))
        };
        assert!(!is_named("", 8_000));
        assert!(is_named("main/0 from byte 4096 of 0.log", 11_000));
        assert!(!is_named("", 14_000));
    }
}
