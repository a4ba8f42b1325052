//! Faults of whole data centres, and which controllers have a majority meanwhile.
//!
//! With two data centres neither half has a majority. The operator then declares one of them lost, and the other goes on in a new
//! incarnation. The lost half keeps running on its old metadata, if it runs at all, until the outage ends.

use super::clock::wall;
use super::faults::Fault;
use super::network::Site;
use super::sometimes::Sometimes;
use super::told::Told;
use super::twists::Twist;
use super::wire::Event;
use super::world::World;
use protocol::ids::{BrokerId, Millis};
use protocol::locality::DataCentre;
use protocol::metadata::failover::{Sites, fail_over, record_lossless};

/// How long the operator takes to declare a data centre lost. What was sent before the outage has arrived by then.
pub(super) const FAILOVER_AFTER_MS: Millis = 4_000;

/// For how long a TCP connection still delivers in one direction when the other is blocked, before it runs out of acknowledgements.
const WINDOW_LASTS_MS: Millis = 1_000;

/// Data centres from this number on are in a second region.
pub(super) const OTHER_REGION: u32 = 10;

/// A fault of a data centre, or of the route from it to another one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    dc: u32,
    since: Millis,
    until: Millis,
    /// When the operator will declare the data centre lost.
    failover_at: Option<Millis>,
    has_failed_over: bool,
}

/// The name of a data centre in localities and configs.
pub(super) fn area(dc: u32) -> String {
    format!("{}/dc{dc}", if dc < OTHER_REGION { "r" } else { "s" })
}

pub(super) fn data_centre(dc: u32) -> DataCentre {
    area(dc).parse().expect("an area of two parts names a data centre")
}

impl World {
    pub(super) fn brokers_in(&self, dc: u32) -> Vec<BrokerId> {
        self.nodes.keys().copied().filter(|id| self.net.dc(self.net.broker(*id)) == dc).collect()
    }

    /// A broker's rack within its data centre.
    pub(super) fn rack(&self, id: BrokerId) -> u32 {
        self.plan.racks.get(self.net.broker(id).0).copied().unwrap_or(id.0)
    }

    pub(super) fn controllers_in(&self, dc: u32) -> Vec<usize> {
        (0..self.quorum.members.len()).filter(|c| self.net.dc(self.net.controller(*c)) == dc).collect()
    }

    /// Whether a connection has stalled because one of its directions has been blocked for long. Shorter splits let messages through in the
    /// other direction, which is the harder case for safety.
    pub(super) fn has_stalled(&self, a: Site, b: Site) -> bool {
        self.outages.iter().any(|outage| outage.since + WINDOW_LASTS_MS <= self.now)
            && !self.net.connects(a, b, self.now)
    }

    /// Whether the operator has given up a data centre while the time until writes resume is being checked.
    pub(super) fn has_failed_over_in_drill(&self) -> bool {
        self.healed_at == Millis::MAX && self.outages.iter().any(|outage| outage.has_failed_over)
    }

    /// Works out which controllers reach a majority, and deposes an active one that does not.
    pub(super) fn find_majority(&mut self) {
        let (count, now) = (self.quorum.members.len(), self.now);
        let voters = self.quorum.members.iter().filter(|member| member.is_voter).count();
        for a in 0..count {
            let members = &self.quorum.members;
            let connects = |b: usize| self.net.connects(self.net.controller(a), self.net.controller(b), now);
            let answers = |b: &usize| members[*b].is_voter && members[*b].frozen_until <= now && connects(*b);
            let has_majority = members[a].is_voter && 2 * (0..count).filter(answers).count() > voters;
            let is_connected = members[a].is_voter && self.quorum.active.map_or(has_majority, connects);
            let member = &mut self.quorum.members[a];
            (member.has_majority, member.is_connected) = (has_majority, is_connected);
        }
        if self.quorum.active.is_some_and(|active| !self.quorum.members[active].has_majority) {
            self.depose();
        }
    }

    /// Begins an outage, unless another one rules it out or the cluster has one data centre only. Returns whether it counts as a fault already:
    /// a split counts once it has held up a message.
    pub(super) fn begin_outage(&mut self, fault: Fault, dc: u32, until: Millis) -> Result<bool, String> {
        let other_dcs: Vec<u32> = self.plan.first_brokers().iter().copied().filter(|other| *other != dc).collect();
        let is_free = self.outages.is_empty()
            || (self.twists(Twist::OutagesOverlap, 100) && self.outages.iter().all(|it| it.dc != dc));
        if !is_free || other_dcs.is_empty() {
            return Ok(false);
        }
        let failover_at = Some(self.now + FAILOVER_AFTER_MS).filter(|at| *at < until && self.plan.needs_failover());
        self.laws.tally.saw_if(!self.outages.is_empty(), Sometimes::OutagesOverlapped);
        self.outages.push(Outage { dc, since: self.now, until, failover_at, has_failed_over: false });
        failover_at.into_iter().chain([until]).for_each(|at| self.at(at, Event::Outage));
        self.laws.tally.sometimes(Sometimes::SiteOutage);
        self.trace.note(self.now, None, format_args!("{}: {} until {until}", fault.name(), area(dc)));
        let (here, mut there): (Vec<Site>, Vec<Site>) = self.net.sites().partition(|site| self.net.dc(*site) == dc);
        match fault {
            Fault::SiteKilled => {
                self.kill_site(dc, until)?;
                if self.twists(Twist::SitesDestroyed, 60) {
                    self.destroy_disks(dc);
                }
            }
            Fault::SiteFrozen => self.freeze_site(dc, until),
            Fault::SitesSplit | Fault::SitesSplitOneWay => {
                let other = *self.rng.one_of(&other_dcs);
                there.retain(|site| self.net.dc(*site) == other);
            }
            _ => {}
        }
        let is_split = !matches!(fault, Fault::SiteKilled | Fault::SiteFrozen);
        if is_split || failover_at.is_some() {
            self.block_routes(fault, &here, &there, until);
            if fault != Fault::SitesSplitOneWay {
                self.block_routes(fault, &there, &here, until);
            }
        }
        Ok(!is_split && failover_at.is_none())
    }

    fn kill_site(&mut self, dc: u32, until: Millis) -> Result<(), String> {
        for id in self.brokers_in(dc) {
            self.hold_down(id, until)?;
        }
        for which in self.controllers_in(dc) {
            if self.quorum.active == Some(which) {
                self.depose();
            }
            self.quorum.restart(which, self.timers);
            let dead = self.net.controller(which);
            for other in self.net.sites().filter(|site| *site != dead) {
                self.net.block(dead, other, until, 0);
                self.net.block(other, dead, until, 0);
            }
        }
        Ok(())
    }

    /// Keeps a broker without power until then.
    pub(super) fn hold_down(&mut self, id: BrokerId, until: Millis) -> Result<(), String> {
        self.nodes.entry(id).and_modify(|node| node.down_until = until);
        self.strike(id, true).map(drop)
    }

    /// What is frozen already keeps its time to wake, because messages are queued for that moment.
    fn freeze_site(&mut self, dc: u32, until: Millis) {
        let now = self.now;
        for id in self.brokers_in(dc) {
            if let Some(node) = self.nodes.get_mut(&id).filter(|n| n.process.is_some() && n.frozen_until <= now) {
                node.frozen_until = until;
            }
        }
        for which in self.controllers_in(dc) {
            if self.quorum.members[which].frozen_until <= now {
                self.quorum.members[which].frozen_until = until;
            }
            if self.quorum.active == Some(which) {
                self.depose();
            }
        }
    }

    /// Does what is due in the present outages. Nobody fails over to a data centre that has one itself.
    pub(super) fn outage_goes_on(&mut self) -> Result<(), String> {
        self.end_outages(self.now)?;
        let [outage] = &mut self.outages[..] else { return Ok(()) };
        if outage.failover_at.take_if(|at| *at == self.now).is_none() {
            return Ok(());
        }
        outage.has_failed_over = true;
        let Outage { dc, until, .. } = *outage;
        self.fail_over(dc, until)
    }

    /// `seawall dc failover`.
    fn fail_over(&mut self, dc: u32, until: Millis) -> Result<(), String> {
        self.judge_failover(dc)?;
        let (here, there): (Vec<Site>, Vec<Site>) = self.net.sites().partition(|site| self.net.dc(*site) == dc);
        // The halves no longer talk to each other, even in a direction that was open.
        self.block_routes(Fault::SiteIsolated, &there, &here, until);
        let kept = self.plan.controllers.iter().copied().find(|other| *other != dc).unwrap_or(dc);
        let (sites, survivor) = (Sites { lost: data_centre(dc), kept: data_centre(kept) }, &self.quorum.image);
        let (voters, at_ms) =
            (u16::try_from(self.quorum.members.len()).unwrap_or(0), u64::try_from(wall(self.now)).unwrap_or(0));
        let mut first = fail_over(survivor, self.rng.number(), voters, &sites, at_ms);
        record_lossless(&mut first, survivor);
        self.trace.note(self.now, None, format_args!("{} is declared lost", area(dc)));
        let lost = &self.quorum.image;
        self.laws.observe(self.now, &Told::Recovered { lost, newest: lost, first: &first })?;
        self.laws.tally.sometimes(Sometimes::SiteFailedOver);
        self.controllers_in(dc).into_iter().for_each(|which| self.quorum.members[which].is_voter = false);
        let back_at = self.now + self.rng.between(100, 1_500);
        self.quorum.begin_again(first, self.timers, back_at);
        let lost_brokers = self.brokers_in(dc);
        for id in self.nodes.keys().copied().filter(|id| !lost_brokers.contains(id)).collect::<Vec<_>>() {
            self.restart_itself(id)?;
        }
        self.forget_controllers();
        Ok(())
    }

    /// Ends the outages that last no longer than this. After a failover, the controllers of the lost data centre join again, and its
    /// brokers restart in the new incarnation.
    pub(super) fn end_outages(&mut self, by: Millis) -> Result<(), String> {
        let returning = self.outages.iter().find(|outage| outage.until <= by && outage.has_failed_over).copied();
        self.outages.retain(|outage| outage.until > by);
        let Some(Outage { dc, .. }) = returning else { return Ok(()) };
        self.quorum.rejoin(self.timers);
        self.brokers_in(dc).into_iter().try_for_each(|id| self.restart_itself(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::calm_plan;
    use crate::trace::{Detail, Trace};
    use protocol::metadata::configs::BALANCE_PAUSED;
    use protocol::rpc::pb::admin::v1::ResourceKind;

    #[test]
    fn batches_reach_all_brokers_at_once_after_a_failover_in_a_drill() {
        let mut world = World::new(calm_plan(), Trace::new("", Detail::None));
        world.net.calm();
        world.begin();
        assert_eq!(world.go(8_000), Ok(()));
        (world.faults, world.healed_at) = (false, Millis::MAX);
        world.outages.push(Outage { dc: 1, since: world.now, until: 40_000, failover_at: None, has_failed_over: true });
        for is_paused in [true, false, true, false] {
            world.set(ResourceKind::ResourceCluster, "", BALANCE_PAUSED, is_paused.to_string());
            assert_eq!(world.go(world.now + 200), Ok(()));
            let committed = world.quorum.committed();
            assert_eq!(world.go(world.now + 100), Ok(()));
            for id in (1..=3).map(BrokerId) {
                assert!(world.process(id).expect("it runs").image().batch_no >= committed, "broker {id}");
            }
        }
    }
}
