//! Decides when a data centre counts as lost, and when it has returned (docs/design.md, "Losing a data centre").
//!
//! A loss lets partitions go on with copies in fewer places, after which the lost replicas can no longer be elected. So brokers count as
//! gone only while others are demonstrably running. When the whole cluster starts or stops, nothing is lost.

use crate::decide::changes::Work;
use crate::decide::limits::CLUSTER_START_MS;
use crate::decide::sessions::Sessions;
use protocol::ids::{BrokerId, Millis};
use protocol::locality::DataCentre;
use protocol::metadata::brokers::{Broker, BrokerState};
use protocol::metadata::features::Feature;
use protocol::metadata::image::MetadataImage;
use protocol::metadata::record::{DataCentreLost, Fact, LossCause};
use std::collections::{BTreeMap, BTreeSet};

/// When brokers came and went, as far as this controller has seen it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Presence {
    unfenced_at: BTreeMap<BrokerId, Millis>,
    /// The last heartbeat that each broker sent while it was active.
    last_up: BTreeMap<BrokerId, Millis>,
    absent: BTreeSet<BrokerId>,
}

impl Presence {
    pub(crate) fn unfenced(&mut self, broker: BrokerId, now: Millis) {
        self.unfenced_at.insert(broker, now);
    }

    pub(crate) fn forget(&mut self, broker: BrokerId) {
        self.unfenced_at.remove(&broker);
        self.last_up.remove(&broker);
    }

    /// For how long an active broker has been active. One that this controller did not unfence has been so for long.
    pub(crate) fn up_for(&self, broker: BrokerId, now: Millis) -> Millis {
        self.unfenced_at.get(&broker).map_or(Millis::MAX, |at| now.saturating_sub(*at))
    }

    /// The inactive brokers that are gone while the cluster goes on.
    pub(crate) fn absent(&self) -> &BTreeSet<BrokerId> {
        &self.absent
    }

    pub(crate) fn update(&mut self, image: &MetadataImage, sessions: &Sessions, now: Millis) {
        let active = || image.brokers.iter().filter(|b| b.is_active());
        self.last_up.extend(active().filter_map(|b| Some((b.id, sessions.contact(b.id, b.epoch)?.last))));
        let running = active().filter(|b| sessions.is_heard(b, now));
        let longest_up = running.map(|b| self.up_for(b.id, now)).max();
        let is_any_active = active().next().is_some();
        let is_absent = |broker: &&Broker| {
            let away_for = self.last_up.get(&broker.id).map_or(Millis::MAX, |at| now.saturating_sub(*at));
            // Brokers that are told to stop together do not all say so at the same moment.
            let may_be_first = broker.state == BrokerState::ShuttingDown && away_for < sessions.timers().lease_ms;
            let is_outlived = longest_up.is_some_and(|up_for| up_for >= away_for.min(CLUSTER_START_MS));
            (is_outlived && !may_be_first) || (is_any_active && self.absent.contains(&broker.id))
        };
        let inactive = image.brokers.iter().filter(|b| !b.is_active() && b.last_unfenced_epoch.is_some());
        self.absent = inactive.filter(is_absent).map(|b| b.id).collect();
    }
}

/// Writes the facts that make the image say which data centres are lost. `cut_off` is the one that was given up because of a broken link.
pub(crate) fn record_losses(work: &mut Work<'_>, presence: &Presence, cut_off: Option<&DataCentre>) {
    let image = work.draft.state();
    if !image.cluster.allows(Feature::DataCentreLoss) {
        return;
    }
    let mut sites: BTreeMap<(&str, &str), Vec<&Broker>> = BTreeMap::new();
    for loss in &image.cluster.lost_dcs {
        sites.entry((&loss.dc.region, &loss.dc.dc)).or_default();
    }
    for broker in image.brokers.iter() {
        sites.entry(broker.locality.data_centre()).or_default().push(broker);
    }
    let fact = |((region, dc), brokers): ((&str, &str), Vec<&Broker>)| {
        let dc = DataCentre { region: region.to_owned(), dc: dc.to_owned() };
        let recorded = image.cluster.loss_of(&dc);
        let before = recorded.map(|loss| loss.cause);
        let is_cut_off =
            cut_off == Some(&dc) && image.brokers.iter().any(|b| b.is_active() && !dc.contains(&b.locality));
        let cause = loss_cause(work.sessions, presence, &brokers, before, is_cut_off);
        let at_ms = recorded.map_or(work.now.wall, |loss| loss.at_ms);
        (cause != before).then_some(match cause {
            Some(cause) => Fact::DataCentreLost(DataCentreLost { dc, cause, at_ms }),
            None => Fact::DataCentreReturned(dc),
        })
    };
    let facts: Vec<Fact> = sites.into_iter().filter_map(fact).collect();
    for fact in facts {
        if !work.budget.is_spent() {
            work.push(fact);
        }
    }
}

/// Why the data centre with these brokers counts as lost now, if it does.
fn loss_cause(
    sessions: &Sessions,
    presence: &Presence,
    brokers: &[&Broker],
    before: Option<LossCause>,
    is_cut_off: bool,
) -> Option<LossCause> {
    if brokers.is_empty() {
        return None;
    }
    // A controller that has just taken over, or was recovered, may see brokers as active that are long gone.
    if brokers.iter().any(|b| b.is_active() && sessions.contact(b.id, b.epoch).is_some()) {
        return is_cut_off.then_some(LossCause::CutOff);
    }
    let mut have_served = brokers.iter().filter(|b| b.last_unfenced_epoch.is_some()).peekable();
    let is_down = have_served.peek().is_some() && have_served.all(|b| presence.absent.contains(&b.id));
    if is_down && before != Some(LossCause::Failover) { Some(LossCause::Down) } else { before }
}

#[cfg(test)]
mod tests;
