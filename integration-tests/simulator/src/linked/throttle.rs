//! A stage under a throttle. The operator measures the load, sets the throttle below it, and then raises it until the mirror can keep up.
//! The mirror must neither exceed the first throttle nor stay behind under the second.
//!
//! Never: blames the throttle for a mirror that is too slow without one, as it may be with tiny segments and a slow WAN.

use super::end::WRITERS_END_MS;
use super::laws::{link_in, linked_partitions};
use super::pair::Pair;
use super::variations::Variation;
use crate::laws::{Law, holds};
use crate::process::Process;
use crate::simulation::Simulation;
use crate::sometimes::Sometimes;
use broker_mirror::limits::{THROTTLE_BURST_MS, THROTTLE_POLL_CREDIT_MS};
use links::limits::SWITCHOVER_RPO_MS_MAX;
use protocol::ids::Millis;
use protocol::rpc::pb::links::v1::LinkDescription;

const LAW: Law = Law::LinkComesToRest;
/// The mirror states an average over five seconds, which can be three seconds old.
const MEASURES_MS: Millis = 8_000;
/// The least load that the operator plans for, in bytes per second.
const LOAD_MIN: u64 = 1_024;
/// How long brokers may take to hear of a throttle that their controllers have.
const SPREADS_MS: Millis = 3_000;
/// For how long the throttle is too low after that. The lag grows by half of it, which is twice what a switchover tolerates.
const STARVES_MS: Millis = 20_000;
/// The same by the fastest clock that a broker can have.
const STARVES_MS_MAX: Millis = STARVES_MS * 104 / 100;
/// For how long the raised one applies before the mirror's lag counts, and how much longer the mirror may take to catch up.
const HOLDS_MS: Millis = 15_000;
const CATCHES_UP_MS: Millis = 60_000;
const LOOK_MS: Millis = 250;

impl Simulation {
    /// Applications run once more. Afterwards the throttle is off, and the link has to come to rest again.
    pub(super) fn throttle_link(&mut self) -> Result<(), String> {
        if !self.link.as_ref().is_some_and(|pair| pair.has(Variation::Throttled)) {
            return Ok(());
        }
        self.go(self.now + WRITERS_END_MS)?;
        self.link.iter_mut().for_each(Pair::start_writers);
        self.set_throttle(0)?;
        let since = self.now;
        self.wait_for_link(LAW, |pair| pair.idle_application(since))?;
        self.go(self.now + MEASURES_MS)?;
        if let Some((load, partitions)) = self.link.as_ref().and_then(Pair::copied_load) {
            self.starve(load / 2)?;
            let age_ms = self.link.as_ref().and_then(|pair| pair.said_by_mirror()?.cut_age_ms);
            let has_fallen_behind = age_ms.is_some_and(|age_ms| age_ms > SWITCHOVER_RPO_MS_MAX);
            // A broker's share depends on the number of its partitions, and one of them may have all the load.
            if self.keeps_up(2 * load * partitions)? && has_fallen_behind {
                self.tally.sometimes(Sometimes::MirrorKeptUpUnderThrottle);
            }
            self.set_throttle(0)?;
        }
        self.finish_link()
    }

    /// The last answers that each broker gets do not count, because it cannot know their size when it asks.
    fn starve(&mut self, throttle: u64) -> Result<(), String> {
        self.set_throttle(throttle)?;
        self.go(self.now + SPREADS_MS)?;
        let brokers = self.link.iter().flat_map(Pair::brokers_of_mirror);
        let before: Vec<_> = brokers.map(|process| (process.who(), process.links.fetched_bytes)).collect();
        self.go(self.now + STARVES_MS)?;
        let mut fetched = 0;
        for process in self.link.iter().flat_map(Pair::brokers_of_mirror) {
            let earlier = before.iter().find(|(who, _)| *who == process.who()).map_or(0, |(_, bytes)| *bytes);
            fetched += process.links.allowed_bytes.saturating_sub(earlier);
        }
        // Each broker may have been lent nearly all of the throttle when it got ahead.
        let ahead_ms = before.len() as u64 * (THROTTLE_BURST_MS + THROTTLE_POLL_CREDIT_MS);
        let most = throttle * (STARVES_MS_MAX + ahead_ms) / 1_000;
        holds(LAW, fetched <= most, || {
            format!("the mirror has fetched {fetched} bytes in {STARVES_MS} ms, and {throttle} per second allow {most}")
        })
    }

    /// False: the mirror is too slow even without the throttle.
    fn keeps_up(&mut self, throttle: u64) -> Result<bool, String> {
        self.set_throttle(throttle)?;
        self.go(self.now + HOLDS_MS)?;
        if self.catches_up_within(CATCHES_UP_MS)? {
            return Ok(true);
        }
        let said = self.link.as_ref().and_then(Pair::said_by_mirror).cloned();
        self.set_throttle(0)?;
        holds(LAW, !self.catches_up_within(CATCHES_UP_MS)?, || {
            format!("the mirror keeps up only without a throttle of {throttle} bytes per second: {said:?}")
        })?;
        Ok(false)
    }

    /// Waits until both clusters have it. 0 lifts it.
    fn set_throttle(&mut self, throttle: u64) -> Result<(), String> {
        self.link.iter_mut().for_each(|pair| pair.throttle = Some(throttle));
        self.wait_for_link(LAW, |pair| {
            let found = pair.worlds.each_ref().map(|it| link_in(&it.quorum.image).and_then(|link| link.terms.throttle));
            let is_set = found.iter().all(|it| it.unwrap_or(0) == throttle);
            (!is_set).then(|| format!("the clusters have the throttles {found:?}, and not {throttle}"))
        })
    }

    /// Whether the mirror gets close enough for a switchover.
    fn catches_up_within(&mut self, patience_ms: Millis) -> Result<bool, String> {
        let until = self.now + patience_ms;
        while self.now < until {
            if self.link.as_ref().is_some_and(|pair| pair.lags_at_most(SWITCHOVER_RPO_MS_MAX)) {
                return Ok(true);
            }
            self.go(self.now + LOOK_MS)?;
        }
        Ok(false)
    }
}

impl Pair {
    fn brokers_of_mirror(&self) -> impl Iterator<Item = &Process> {
        self.worlds[self.laws.owner().other()].nodes.values().filter_map(|node| node.process.as_ref())
    }

    fn said_by_mirror(&self) -> Option<&LinkDescription> {
        self.operator.described[self.laws.owner().other()].as_ref().map(|(_, said)| said)
    }

    fn lags_at_most(&self, lag_ms: Millis) -> bool {
        self.said_by_mirror().and_then(|said| said.cut_age_ms).is_some_and(|age_ms| age_ms <= lag_ms)
    }

    /// The bytes per second that the mirror copies, and the number of partitions. None: it is behind, so the load may be higher.
    fn copied_load(&self) -> Option<(u64, u64)> {
        let said = self.said_by_mirror().filter(|_| self.lags_at_most(SWITCHOVER_RPO_MS_MAX / 2))?;
        let partitions = linked_partitions(&self.worlds[self.laws.owner()].quorum.image).count();
        Some((said.bytes_per_second.max(LOAD_MIN), partitions as u64))
    }
}
